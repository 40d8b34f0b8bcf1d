//! `payswitch restore` builds a new cluster from a backup, and `payswitch backup verify` rehearses
//! that.

use std::fs::{self, Permissions};
use std::io::{self, BufRead, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::backup::RemoteArgs;
use super::duration::duration_ms;
use super::progress_line::ProgressLine;
use super::recover::{NewIds, confirm};
use super::{Exit, Failure, init, print, print_err};
use crate::backup::{Backup, Destination, Error, Selection, require_empty};
use crate::clock;
use crate::config::{Config, HISTORY};
use crate::init::RestoredFiles;
use crate::inspect::offline;
use crate::progress::{self, Unit};
use crate::secret::{RestoreKeys, User};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
pub(super) struct Source {
    /// The directory of the backups.
    #[arg(value_name = "DIR")]
    backups: PathBuf,
    /// The number of an older backup; default: the newest, or the last before --until.
    #[arg(long, value_name = "NUMBER")]
    manifest: Option<u64>,
    /// Stop at the first continuous-backup file that reaches this time (RFC 3339). Later changes
    /// are lost.
    #[arg(long, value_name = "TIME")]
    until: Option<jiff::Timestamp>,
    /// Fail if the backup ends longer ago than this, such as 90m or 1d.
    #[arg(long = "max-age", value_name = "DURATION", value_parser = duration_ms)]
    max_age_ms: Option<u64>,
    #[command(flatten)]
    remote: RemoteArgs,
}

#[derive(Args, Debug)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    source: Source,
    /// First download the off-site backup into DIR.
    #[arg(long)]
    fetch: bool,
    /// The saved directory of a lost site, or its configuration with the key files beside it.
    #[arg(long, value_name = "SAVED")]
    like: PathBuf,
    /// An empty directory for the new configuration.
    #[arg(long, value_name = "NEW")]
    dir: PathBuf,
    /// New IP addresses or names, one for each [[sites]] entry; default: the old ones.
    #[arg(long, value_delimiter = ',')]
    hosts: Vec<String>,
    /// An empty directory for the data; default: the saved data_dir.
    #[arg(long, value_name = "DATA")]
    data_dir: Option<PathBuf>,
    /// The directory with ca.pem and ca.key. Also writes each other site's files to ./site-N, and
    /// renews this site's certificate for --hosts.
    #[arg(long, value_name = "CA_DIR")]
    ca: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    source: Source,
    /// First download the off-site backup into DIR.
    #[arg(long)]
    fetch: bool,
    /// A directory with room for a temporary copy of the history and books.
    #[arg(long, value_name = "SCRATCH", default_value = "/var/tmp")]
    scratch: PathBuf,
}

impl Source {
    fn find(&self, saved: &Config, fetch: bool) -> Result<Backup, Failure> {
        let until_ms = self.until.map(|time| u64::try_from(time.as_millisecond()).unwrap_or(0));
        let (cluster, number) = (saved.cluster, self.manifest);
        if fetch {
            let wanted = Selection { cluster, number, until_ms, folder: None };
            self.remote.fetch(&saved.path, &self.backups, wanted)?;
        } else if self.remote.is_given() {
            return Err(Failure::new(Exit::Usage, "--folder and --ship need --fetch"));
        }
        let backup = Backup::open_until(&self.backups, number, until_ms)?;
        if self.max_age_ms.is_some_and(|max_ms| age_ms(&backup) > max_ms) {
            let text = format!("the backup is {} old, which exceeds --max-age", age(&backup));
            return Err(Failure::new(Exit::Failed, text));
        }
        Ok(backup)
    }

    fn open(&self, saved: &Config, fetch: bool) -> Result<(Backup, RestoreKeys), Failure> {
        let backup = self.find(saved, fetch)?;
        let keys = RestoreKeys::load(&saved.keys.kek, backup.kek_check());
        let keys = keys.map_err(|error| Failure::new(Exit::Usage, error))?;
        backup.check(saved, &keys.check_value)?;
        Ok((backup, keys))
    }
}

/// Runs `restore`; the confirmation comes from `input`.
pub(super) fn run(
    out: &mut impl Write,
    input: &mut impl BufRead,
    args: &RestoreArgs,
) -> Result<(), Failure> {
    let like = if args.like.is_dir() { args.like.join("site.toml") } else { args.like.clone() };
    let saved = Config::load(&like)?;
    let files = RestoredFiles::plan(&saved, &args.dir, &args.hosts, args.data_dir.as_deref())?;
    let config = files.config();
    require_stopped(&saved)?;
    Destination::check(config)?;
    if !Destination::is_interrupted(config) {
        require_empty(&args.dir)?;
    }
    args.ca.iter().try_for_each(|ca| init::check_other_sites(config, ca))?;
    // This follows the checks above, because a download can take hours.
    let (backup, keys) = args.source.open(&saved, args.fetch)?;
    print(out, format_args!("{}", warning(&backup)))?;
    confirm(out, input, &saved, "nothing was restored")?;

    let parents = missing_parents(config);
    let destination = Destination::prepare(config)?;
    files.copy_keys()?;
    keys.install(&config.keys.kek).map_err(Error::io(&config.keys.kek))?;
    let (payments, ids) = rebuild(&backup, config)?;
    files.write_configurations()?;
    chown_to_site_user(config, &parents).map_err(Error::io(&config.data_dir))?;
    destination.complete()?;
    let (warning, site, cluster) = (ids.warning(), config.site, config.cluster);
    let restored = format!("restored {payments} payments to site {site} of the new cluster");
    print(out, format_args!("{warning}{restored} {cluster:016x}\n"))?;
    if let Some(ca) = &args.ca {
        init::write_other_sites(out, config, ca, !args.hosts.is_empty())?;
    }
    print(out, format_args!("{}", next_steps(config, args)))
}

/// Runs `backup fetch`.
pub(super) fn fetch(out: &mut impl Write, path: &Path, source: &Source) -> Result<(), Failure> {
    let backup = source.find(&Config::load(path)?, true)?;
    let (number, time) = (backup.number(), timestamp(backup.time_ms()));
    print(out, format_args!("backup {number} of {time} is in {}\n", source.backups.display()))
}

/// Runs `backup verify`.
pub(super) fn verify(out: &mut impl Write, path: &Path, args: &VerifyArgs) -> Result<(), Failure> {
    let mut config = Config::load(path)?;
    let (backup, _) = args.source.open(&config, args.fetch)?;
    let scratch = tempfile::Builder::new()
        .prefix("payswitch-verify-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(&args.scratch)
        .map_err(Error::io(&args.scratch))?;
    config.data_dir = scratch.path().to_owned();
    config.books.iter_mut().for_each(|books| books.dir = scratch.path().join("books"));
    config.sites.iter_mut().for_each(|site| site.voter = site.id == config.site);
    // The destination is never completed, so what a killed rehearsal leaves behind cannot start.
    let _destination = Destination::prepare(&config)?;
    let (payments, _) = rebuild(&backup, &config)?;
    verify_books(&scratch.path().join("books")).map_err(|error| {
        let why = "the payments are intact, but the site's books were damaged before the backup";
        Failure::new(Exit::Usage, format_args!("{why}: {error}"))
    })?;
    let (number, time) = (backup.number(), timestamp(backup.time_ms()));
    print(out, format_args!("backup {number} of {time} is intact: {payments} payments\n"))?;
    print(out, format_args!("it is {} old\n", age(&backup)))
}

/// Fills the directories of `config`. Returns the number of payments, and the changes made.
fn rebuild(backup: &Backup, config: &Config) -> Result<(u64, NewIds), Failure> {
    let now_us = clock::now().wall_us;
    if now_us / 1000 < backup.time_ms() {
        let text = "this host's clock is earlier than the backup, and new IDs depend on it: \
                    correct the clock";
        return Err(Failure::new(Exit::Environment, text));
    }
    let _line = ProgressLine::show("loading the books", Unit::Bytes);
    let restored = backup.load(config)?;
    progress::begin("writing and checking the checkpoints", Unit::None);
    let payments = restored.engines().map(|engine| engine.stats().orders).sum();
    let ids = NewIds::for_new_cluster(now_us, backup.time_ms(), config, restored.engines())?;
    restored.finish(config, |shard| ids.blocks(shard))?;
    // Reads the result as the first start will.
    let replayed = offline::replay(config).map_err(Error::unavailable)?;
    if replayed.restored() != (usize::from(config.shards), payments) {
        let why = format!("the checkpoints in {} cannot be read back", config.data_dir.display());
        return Err(Failure::new(Exit::Environment, why));
    }
    Ok((payments, ids))
}

fn verify_books(dir: &Path) -> Result<(), books::Error> {
    if !dir.join("lines").exists() {
        return Ok(());
    }
    let books = books::Books::open(dir)?;
    let keys = books.keys()?;
    let line = ProgressLine::show("verifying the books", Unit::None);
    for problem in line.during(|| books.verify(&keys))?.problems {
        // A file is written before its seal, and the backup may fall between the two.
        let books::Error::Unsealed { file } = problem else { return Err(problem) };
        let name = file.strip_prefix(dir).unwrap_or(&file).display();
        print_err(format_args!(
            "note: {name} was backed up before it was signed; the restored site will sign it"
        ));
    }
    Ok(())
}

/// Fails if an old site accepts connections. It need not respond: a frozen one may still wake up.
fn require_stopped(saved: &Config) -> Result<(), Failure> {
    let sites = saved.sites.iter().map(|it| (it.id, it.admin.as_ref().unwrap_or(&it.peer)));
    let sites = sites.map(|(site, address)| (site, address.to_string()));
    for (site, address) in sites.chain([(saved.site, saved.admin.listen.to_string())]) {
        let mut resolved = address.to_socket_addrs().into_iter().flatten();
        if resolved.any(|at| TcpStream::connect_timeout(&at, CONNECT_TIMEOUT).is_ok()) {
            let text = format!(
                "site {site} still accepts connections at {address}. If its data is intact, a \
                 forced quorum loses less (docs/operate/sites.md#lost-majority). Otherwise stop it"
            );
            return Err(Failure::new(Exit::Failed, text));
        }
    }
    Ok(())
}

/// The folders that a restore creates on the way to the configuration, the data and the books.
fn missing_parents(config: &Config) -> Vec<&Path> {
    let books = config.books.iter().map(|it| &it.dir);
    let all = [&config.path, &config.data_dir].into_iter().chain(books);
    let parents = all.flat_map(|it| it.ancestors().skip(1));
    parents.filter(|it| !it.as_os_str().is_empty() && !it.exists()).collect()
}

/// When run as root, gives the data to the owner of `data_dir`, or else of the key-encryption key.
/// Its group gets the new `parents`, which are closed to other users.
fn chown_to_site_user(config: &Config, parents: &[&Path]) -> io::Result<()> {
    let owners = [&config.data_dir, &config.keys.kek].map(|path| User::owner_of(path));
    let user = owners.into_iter().flatten().find(|owner| owner.id != 0);
    let Some(user) = user.filter(|_| rustix::process::geteuid().is_root()) else {
        return Ok(());
    };
    for dir in parents.iter().filter(|it| it.exists()) {
        chown(dir, None, Some(user.group))?;
    }
    let give = |path: &Path| chown(path, Some(user.id), Some(user.group));
    let mut pending = vec![config.worker_log().dir, config.data_dir.join(HISTORY)];
    pending.extend(config.books.iter().map(|it| it.dir.clone()).filter(|dir| dir.exists()));
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.extend(Some(entry?.path()).filter(|path| !path.is_symlink()));
            }
        }
        give(&path)?;
    }
    give(&config.data_dir)
}

/// Rounds down to a second.
pub(super) fn timestamp(ms: u64) -> jiff::Timestamp {
    jiff::Timestamp::from_second((ms / 1000) as i64).unwrap_or_default()
}

fn age_ms(backup: &Backup) -> u64 {
    (clock::host().wall_us / 1000).saturating_sub(backup.time_ms())
}

fn age(backup: &Backup) -> String {
    match age_ms(backup) / 1000 {
        seconds @ ..172_800 => format!("{:#}", jiff::SignedDuration::from_secs(seconds as i64)),
        seconds => format!("{} days", seconds / 86_400),
    }
}

fn warning(backup: &Backup) -> String {
    format!(
        "Backup {} ends at {}. It is {} old. Later payments, refunds and changes are lost.\n\
         The old sites could still move money if they returned. Destroy them, block their\n\
         outbound traffic, or replace the providers' credentials.\n",
        backup.number(),
        timestamp(backup.time_ms()),
        age(backup)
    )
}

fn next_steps(config: &Config, args: &RestoreArgs) -> String {
    let others = match args.ca {
        Some(_) => "Copy each other site's directory to its machine".to_owned(),
        None => format!(
            "Create each other site with `payswitch init --production --site N --like {} \
             --ca CA_DIR --dir site-N`",
            args.dir.display()
        ),
    };
    format!(
        "Next, with {} (docs/operate/backup.md#restore):\n\
         1. Start the site and its backups, and restart gateways and HTTP API servers.\n\
         2. {others}, and start it.\n\
         3. Save this configuration beside the old one: each restores only its own backups.\n\
         Then, with an operator's profile (--config NAME/admin.toml):\n\
         4. Run `payswitch admin level raise` if `admin status` offers a higher level, and then\n   \
         `payswitch admin member add N` for each other site.\n\
         5. Repeat lost suspensions, revocations, resets and removals of portal links, staff\n   \
         changes, receivers of shares and every account assignment.\n\
         6. Run `payswitch admin restore resume`, then `payswitch admin restore bills`.\n\
         7. Import and finish each card or native channel.\n",
        config.path.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use books::{Books, Day, FileName, GrowingFile, Part, ReceiptKey};

    #[test]
    fn a_file_that_was_copied_just_before_its_seal_is_not_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let name = FileName { day: Day::of(1_800_000_000_000), shard: 0, part: Part::Backfill(1) };
        let day = dir.path().join(format!("lines/day={}", name.day));
        fs::create_dir_all(&day).unwrap();
        let books = Books::open(dir.path()).unwrap();
        books.register_key(&ReceiptKey::from_seed([1; 32])).unwrap();
        books.write(&GrowingFile::new(name)).unwrap();
        verify_books(dir.path()).unwrap();
        fs::write(day.join(format!("_{}.jws", name.file())), "invalid").unwrap();
        assert!(verify_books(dir.path()).is_err());
    }
}
