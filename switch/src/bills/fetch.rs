//! A site downloads a bill for `payswitch reconcile`, which cannot read stored keys.
//!
//! The command has a viewer's certificate, and viewers may not read bills. So it proves its right
//! by creating two files in the data directory, which only the site's OS user can do. The site
//! opens and unlinks them, writes the bill into one, and keeps the other locked until it holds the
//! outcome. A crash of either side leaves no bill behind, and no request lasts as long as the
//! download.

use super::account::Channel;
use super::files::{self, DRAFT};
use crate::admin::api::{Done, FetchRequest};
use crate::admin::client::Client;
use crate::channel::Adapter;
use crate::channel::bill::NoBill;
use crate::config::{ChannelSection, Config};
use books::Day;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tempfile::NamedTempFile;

/// A download's result: the SHA-1, if any, that the bill must have when unpacked.
pub(super) type Outcome = Result<Option<Vec<u8>>, NoBill>;

/// Has the site download a bill, and copies it to `out`. This runs in the command.
pub(super) fn request(
    config: &Config,
    channel: u16,
    account: &str,
    token: &str,
    day: Day,
    out: &mut File,
) -> io::Result<Outcome> {
    let (mut bill, bill_file) = create(&config.data_dir)?;
    let (outcome, outcome_file) = create(&config.data_dir)?;
    let request = FetchRequest {
        channel,
        account: account.to_owned(),
        app_auth_token: token.to_owned(),
        day: day.to_string(),
        bill_file,
        outcome_file,
    };
    let started = Client::new(config).and_then(|it| it.post::<Done>("/v1/bills/fetch", &request));
    started.map_err(io::Error::other)?;
    outcome.as_file().lock()?;
    io::copy(bill.as_file_mut(), out)?;
    serde_json::from_reader(outcome)
        .map_err(|_| io::Error::other("it has stopped, or its disk is full"))
}

/// Starts the download at the site. Returns once the outcome's file is locked.
pub(crate) fn serve(
    data_dir: &Path,
    section: ChannelSection,
    adapter: Arc<dyn Adapter>,
    request: FetchRequest,
) -> Result<(), String> {
    let day: Day = request.day.parse().map_err(|why| format!("day: {why}"))?;
    let open = |name: &str| claim(data_dir, name).map_err(|it| format!("the caller's file: {it}"));
    let (mut bill, outcome) = (open(&request.bill_file)?, open(&request.outcome_file)?);
    let download = move || {
        storage::disk::become_background();
        let local = Channel::Local(Box::new(section), adapter);
        let result = local.download(&request.account, &request.app_auth_token, day, &mut bill);
        // The command reports a missing outcome.
        drop(serde_json::to_writer(outcome, &result));
    };
    let thread = std::thread::Builder::new().name("provider-call".to_owned());
    thread.spawn(download).map(drop).map_err(|error| error.to_string())
}

/// Creates a file for [`claim`], and returns it with its name.
pub(crate) fn create(data_dir: &Path) -> io::Result<(NamedTempFile, String)> {
    let file = files::draft(data_dir)?;
    let name = file.path().file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok((file, name))
}

pub(crate) fn claim(data_dir: &Path, name: &str) -> io::Result<File> {
    if !name.starts_with(DRAFT) || name.contains('/') {
        return Err(io::ErrorKind::InvalidFilename.into());
    }
    let path = data_dir.join(name);
    let file = File::options().write(true).open(&path)?;
    file.try_lock()?;
    fs::remove_file(path).map(|()| file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_site_writes_only_to_a_draft_and_only_once() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(".draft-dir")).unwrap();
        for name in ["log", ".draft-1"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        let callers = File::open(dir.path().join(".draft-1")).unwrap();
        let _taken = claim(dir.path(), ".draft-1").unwrap();
        assert!(callers.try_lock().is_err());
        for name in ["log", ".draft-dir/../log", ".draft-1"] {
            assert!(claim(dir.path(), name).is_err(), "{name}");
        }
    }
}
