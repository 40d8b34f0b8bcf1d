//! Downloads and prunes the off-site backup. Each *folder* of the remote storage holds the uploads
//! of one local backup directory: full backups (manifests and objects), and *tails* of newer
//! changes.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;

use super::program::Program;
use crate::backup::{self, Error, Pruned, Selection};
use crate::cli::duration::{DAYS, whole};
use crate::cli::restore::timestamp;
use crate::cli::{Exit, Failure, finish, print, print_err};
use crate::clock;

const DAY_MS: u64 = 24 * 3600 * 1000;

#[derive(Args, Debug)]
pub(in crate::cli) struct RemoteArgs {
    /// Use only this remote folder; default: all.
    #[arg(long, value_name = "NAME")]
    folder: Option<String>,
    /// The program that reaches the remote; default: payswitch-ship.
    #[arg(long, value_name = "PROGRAM")]
    ship: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(super) struct PruneArgs {
    /// Keep every moment of so many days restorable. Three complete backups always remain.
    #[arg(long, value_name = "DAYS", value_parser = whole(DAYS, 0..=u16::MAX))]
    keep_days: u16,
    #[command(flatten)]
    remote: RemoteArgs,
    /// A directory for temporary copies of the manifests.
    #[arg(long, value_name = "SCRATCH", default_value = "/var/tmp")]
    scratch: PathBuf,
}

impl RemoteArgs {
    pub(in crate::cli) fn is_given(&self) -> bool {
        self.folder.is_some() || self.ship.is_some()
    }

    fn program(&self, default_config: Option<PathBuf>) -> Program<'_> {
        let named = std::env::var_os("RCLONE_CONFIG").map(PathBuf::from).or(default_config);
        Program {
            path: self.ship.as_deref().unwrap_or(Path::new("payswitch-ship")),
            // The program runs in another directory.
            rclone_config: named.and_then(|path| std::path::absolute(path).ok()),
            is_timed: false,
        }
    }

    /// Downloads into `dir`, by default with the `rclone.conf` beside the configuration `saved`.
    pub(in crate::cli) fn fetch(
        &self,
        saved: &Path,
        dir: &Path,
        wanted: Selection<'_>,
    ) -> Result<(), Error> {
        let program =
            self.program(Some(saved.with_file_name("rclone.conf")).filter(|it| it.exists()));
        let wanted = Selection { folder: self.folder.as_deref(), ..wanted };
        let folder =
            backup::fetch(&program, dir, wanted, &mut |line| print_err(format_args!("{line}")))?;
        print_err(format_args!("fetched from {folder}"));
        Ok(())
    }
}

pub(super) fn prune(out: &mut impl Write, args: &PruneArgs) -> Result<(), Failure> {
    let scratch = tempfile::Builder::new().prefix("payswitch-prune-").tempdir_in(&args.scratch);
    let (scratch, program) =
        (scratch.map_err(Error::io(&args.scratch))?, args.remote.program(None));
    let (period_ms, now_ms) = (u64::from(args.keep_days) * DAY_MS, clock::host().wall_us / 1000);
    let mut damaged = Vec::new();
    for name in backup::folders(&program, scratch.path(), args.remote.folder.as_deref())? {
        let pruned = backup::prune(&program, &name, scratch.path(), period_ms, now_ms)?;
        let Some(Pruned { kept, since_ms, incomplete, deleted }) = pruned else {
            print(out, format_args!("{name}: skipped until it has a full backup with an index\n"))?;
            continue;
        };
        let ([manifests, objects, tails], since) = (deleted, timestamp(since_ms));
        let kept = format!("kept {} backups since {since}", kept.len());
        let deleted = format!("deleted {manifests} backups, {objects} objects and {tails} tails");
        print(out, format_args!("{name}: {kept}; {deleted}\n"))?;
        finish(out)?;
        damaged.extend(incomplete.first().map(|number| format!("backup {number} of {name}")));
    }
    if damaged.is_empty() {
        return Ok(());
    }
    let advice = "see docs/operate/offsite-backup.md#prune";
    Err(Failure::new(
        Exit::Failed,
        format_args!("objects are missing in {}: {advice}", damaged.join(", ")),
    ))
}
