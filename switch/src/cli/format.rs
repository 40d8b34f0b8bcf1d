//! `payswitch format`: creates the empty log of a new site.

use std::io::Write;
use std::path::Path;

use storage::{Log, Notify};

use super::{Exit, Failure, as_owner, print};
use crate::config::{Config, HISTORY};
use crate::serve::empty_volume;

pub(super) fn run(out: &mut impl Write, path: &Path) -> Result<(), Failure> {
    let config = Config::load(path)?;
    as_owner(&config.data_dir, || create_log(&config))?;
    let (site, dir) = (config.site, config.data_dir.display());
    print(out, format_args!("created an empty log for site {site} in {dir}\n"))
}

fn create_log(config: &Config) -> Result<(), Failure> {
    // Every start creates the history, so one without a log means that the log was lost.
    let has_run = config.data_dir.join(HISTORY).try_exists().map_err(environment)?;
    if has_run || empty_volume::has_log(config).map_err(environment)? {
        let dir = config.data_dir.display();
        let text = format_args!("{dir} already holds a site's data: nothing was changed");
        return Err(Failure::new(Exit::Usage, text));
    }
    let notify = Notify::new().map_err(environment)?;
    let (log, _) = Log::open(config.worker_log(), notify, &mut |_| Ok(()))?;
    Ok(log.close()?)
}

fn environment(error: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Environment, error)
}
