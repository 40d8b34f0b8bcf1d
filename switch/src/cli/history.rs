//! `payswitch history`: copies a single site's history, the on-disk store of final payments.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Subcommand;

use super::{Exit, Failure, print_err};
use crate::config::Config;
use crate::worker::{CopyError, copy_history};

#[derive(Subcommand, Debug)]
pub(super) enum HistoryCommand {
    /// Create or update a copy of the history from the log, and verify it. This works while the
    /// site runs, and even if its own history is damaged or missing.
    Copy {
        /// The directory of the copy, preferably on another disk.
        dir: PathBuf,
    },
}

pub(super) fn run(
    out: &mut impl Write,
    config: &Path,
    HistoryCommand::Copy { dir }: HistoryCommand,
) -> Result<(), Failure> {
    let config = Config::load(config)?;
    let warn = |warning| print_err(format_args!("warning: {warning}"));
    let payments = copy_history(&config, &dir, warn).map_err(|error| {
        let (exit, state) = match &error {
            CopyError::Checkpoint(_) | CopyError::Directory(_) | CopyError::History(_) => {
                (Exit::Environment, "up to date")
            }
            CopyError::Damaged(_) => (Exit::Usage, "a valid copy"),
            _ => (Exit::Usage, "up to date"),
        };
        Failure::new(exit, format_args!("{} is not {state}: {error}", dir.display()))
    })?;
    let dir = dir.display();
    writeln!(out, "{dir} has {payments} final payments; newer ones are in the site's log")
        .map_err(|error| Failure::new(Exit::Environment, error))
}
