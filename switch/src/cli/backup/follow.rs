//! `payswitch backup --follow`: saves a *tail*, the log's newest changes, every second.
//!
//! To *ship* is to upload off-site. The modification time of the *stamp* file tells the site how
//! far the tails reach, so that it can raise an alarm when they lag.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use super::program::Program;
use super::site::RunningSite;
use crate::backup::{Error, TailWriter, is_shipped};
use crate::cli::{Failure, print, print_err};
use crate::config::Config;
use crate::serve::backup::tail_stamp_path;

const INTERVAL: Duration = Duration::from_secs(1);
/// Rounds after which new channels and renewed certificates are loaded.
const RELOAD_ROUNDS: u32 = 30;

/// Runs until it is killed, or an error needs an operator.
pub(super) fn run(
    config: &Config,
    dir: &Path,
    remote: Option<&Program<'_>>,
) -> Result<(), Failure> {
    let stamp = tail_stamp_path(config);
    super::start_alarm_clock(config, &stamp);
    let (mut follower, mut reported) = (TailWriter::open(dir)?, None);
    let (mut site, mut config) = (RunningSite::new(config)?, config.clone());
    loop {
        for _ in 0..RELOAD_ROUNDS {
            let started = Instant::now();
            let written = follower.write(&config, &site);
            // Upload even after an error: the last tails matter most when the site has just failed.
            let shipped = match remote {
                Some(remote) => follower.ship(remote),
                None if is_shipped(dir) => Err(Error::unavailable(super::NOT_SHIPPED)),
                None => Ok(()),
            };
            let state = match written.and_then(|time_ms| shipped.map(|()| time_ms)) {
                // A full data disk must not stop the backup.
                Ok(time_ms) => touch(&config.data_dir, &stamp, time_ms)
                    .map_err(|error| format!("{}: {error}", stamp.display())),
                Err(Error::Unavailable(why)) => Err(why),
                Err(error) => return Err(error.into()),
            };
            if reported.as_ref() != Some(&state) {
                report(reported.insert(state), config.site)?;
            }
            std::thread::sleep(INTERVAL.saturating_sub(started.elapsed()));
        }
        match reload(&config.path) {
            Ok(new) => (site, config) = new,
            Err(failure) => print_err(format_args!("warning: reload failed: {}", failure.message)),
        }
    }
}

fn reload(path: &Path) -> Result<(RunningSite, Config), Failure> {
    let config = Config::load(path)?;
    Ok((RunningSite::new(&config)?, config))
}

fn report(state: &Result<(), String>, site: u16) -> Result<(), Failure> {
    match state {
        Ok(()) => print(&mut io::stdout(), format_args!("following site {site}\n"))?,
        Err(why) => print_err(format_args!("warning: {why}")),
    }
    Ok(())
}

/// Replaces the stamp file, whoever owns it. It skips fsync, which would compete with the log's.
fn touch(dir: &Path, stamp: &Path, time_ms: u64) -> io::Result<()> {
    let file = tempfile::NamedTempFile::new_in(dir)?;
    file.as_file().set_modified(UNIX_EPOCH + Duration::from_millis(time_ms))?;
    file.persist(stamp)?;
    Ok(())
}
