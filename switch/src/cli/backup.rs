//! `payswitch backup`: creates, uploads, verifies, fetches and prunes backups.

mod follow;
mod offsite;
mod program;
mod site;

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand};

use super::progress_line::ProgressLine;
use super::restore::{self, Source, VerifyArgs, timestamp};
use super::{Exit, Failure, print, print_err};
use crate::backup::{self, CreatedBackup, Error};
use crate::config::Config;
use crate::progress::Unit;
use crate::secret::User;
use crate::serve::backup::{loss_path, stamp_path};
use offsite::PruneArgs;
pub(super) use offsite::RemoteArgs;
use program::Program;
use site::RunningSite;

const NOT_SHIPPED: &str = "without --ship, the off-site copy and the backup's age are not updated";

#[derive(Args, Debug)]
#[command(subcommand_negates_reqs = true)]
pub(super) struct BackupArgs {
    /// The directory of this site's backups. Only new data is added to it.
    #[arg(required = true)]
    dir: Option<PathBuf>,
    /// Keep running beside the full backups, and save new changes every second.
    #[arg(long)]
    follow: bool,
    /// Upload the new files with this program, such as payswitch-ship.
    #[arg(long, value_name = "PROGRAM")]
    ship: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<BackupCommand>,
}

#[derive(Subcommand, Debug)]
enum BackupCommand {
    /// Rehearse a restore in scratch space, and check every file. Opens no socket.
    Verify(VerifyArgs),
    /// Download what a restore needs from the off-site backup, and nothing else.
    Fetch(Source),
    /// Delete old backups at the remote. It needs no site, and can run during uploads.
    Prune(PruneArgs),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match error {
            Error::Gap { until_ms, .. } => {
                let time = exact_time(until_ms);
                let text = format!("{error}. To accept the loss of later data, use --until {time}");
                return Self::new(Exit::Usage, text);
            }
            Error::Damaged { .. } | Error::Mismatch { .. } => Exit::Usage,
            Error::Io { .. } | Error::Unavailable(_) => Exit::Environment,
        };
        Self::new(exit, error)
    }
}

pub(super) fn run(
    out: &mut impl Write,
    config: Result<PathBuf, Failure>,
    args: BackupArgs,
) -> Result<(), Failure> {
    // Bulk work yields to the site. `--follow` must not, or it would starve when payments peak.
    if !args.follow {
        storage::disk::become_background();
    }
    match (args.dir, args.command) {
        (Some(dir), None) => {
            let (config, dir) = (&Config::load(&config?)?, dir.as_path());
            let program = |path| Program { path, rclone_config: None, is_timed: true };
            let remote = args.ship.as_deref().map(program);
            if args.follow {
                as_site_user(config, dir, || follow::run(config, dir, remote.as_ref()))?
            } else {
                create(out, config, dir, remote.as_ref())
            }
        }
        (None, Some(BackupCommand::Verify(args))) => restore::verify(out, &config?, &args),
        (None, Some(BackupCommand::Fetch(args))) => restore::fetch(out, &config?, &args),
        (None, Some(BackupCommand::Prune(args))) => offsite::prune(out, &args),
        _ => Err(Failure::new(
            Exit::Usage,
            "use `backup DIR`, or a subcommand without DIR before it",
        )),
    }
}

/// Runs `work` as the site's user, who could not add to directories that root has created.
fn as_site_user<T: Send>(
    config: &Config,
    dir: &Path,
    work: impl FnOnce() -> T + Send,
) -> Result<T, Error> {
    match User::owner_of(dir).filter(|it| User::owner_of(&config.data_dir).as_ref() == Some(it)) {
        Some(user) => user.run(work).map_err(Error::io(dir)),
        None => Ok(work()),
    }
}

/// Lets the alarm be raised if no backup ever succeeds. Later writes of the file report errors.
fn start_alarm_clock(config: &Config, stamp: &Path) {
    if crate::inspect::offline::has_log(config) {
        drop(File::create_new(stamp));
    }
}

/// Raises the alarm for lost remote backups. A full data disk must not prevent the repair.
fn report_loss(config: &Config, folder: &str) {
    print_err(format_args!(
        "warning: the remote has lost backups in {folder}: replacing the missing data"
    ));
    let path = loss_path(config);
    if let Err(error) = books::write_atomically(&path, folder.as_bytes()) {
        print_err(format_args!("warning: cannot raise the alarm: {}: {error}", path.display()));
    }
}

fn exact_time(ms: u64) -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(ms as i64).unwrap_or_default()
}

fn create(
    out: &mut impl Write,
    config: &Config,
    dir: &Path,
    remote: Option<&Program<'_>>,
) -> Result<(), Failure> {
    let stamp = stamp_path(config);
    start_alarm_clock(config, &stamp);
    let site = RunningSite::new(config)?;
    let CreatedBackup { number, time_ms, added_bytes, total_bytes, prune_error: not_pruned } =
        ProgressLine::show("preparing the backup", Unit::Bytes)
            .during(|| as_site_user(config, dir, || backup::create(config, &site, dir)))??;
    if let Some(error) = not_pruned {
        print_err(format_args!("warning: old files were not deleted: {error}"));
    }
    let [added, total] = [added_bytes, total_bytes].map(|bytes| bytes as f64 / 1e6);
    let line = format!(
        "backup {number} has everything acknowledged before {}: {added:.1} MB added, {total:.1} MB \
         in total\n",
        timestamp(time_ms)
    );
    print(out, format_args!("{line}"))?;
    if let Some(remote) = remote {
        let new = format!("{}-site-{}", exact_time(time_ms), config.site).replace(':', "");
        let ship = || backup::ship(dir, number, remote, &new, &|it| report_loss(config, it));
        let folder = as_site_user(config, dir, ship)??;
        print(out, format_args!("shipped to {folder}\n"))?;
    } else if backup::is_shipped(dir) {
        print_err(format_args!("warning: {NOT_SHIPPED}"));
        return Ok(());
    }
    books::write_atomically(&stamp, line.as_bytes())
        .and_then(|()| {
            File::open(&stamp)?.set_modified(UNIX_EPOCH + Duration::from_millis(time_ms))
        })
        .map_err(Error::io(&stamp))?;
    Ok(())
}
