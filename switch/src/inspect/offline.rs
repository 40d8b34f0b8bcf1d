//! Reads channels and merchants from a site's log without starting the site.

use crate::admin::api::KnownChannel;
use crate::config::Config;
use crate::engine::merchant::Merchant;
use crate::engine::{ChannelUse, Engine};

use crate::cluster::peer;
use crate::worker::{Recovering, WorkerError, WorkerSettings};

/// Whether the site has a log.
pub fn has_log(config: &Config) -> bool {
    config.worker_log().dir.is_dir()
}

/// The contents of a stopped site's log.
#[derive(Default)]
pub struct LogContents {
    /// The channels recorded in the log.
    pub channels: Vec<KnownChannel>,
    /// The merchants.
    pub merchants: Vec<Merchant>,
}

/// Why a log was not read.
#[derive(Debug, thiserror::Error)]
pub enum ReadLogError {
    /// The configuration or the program does not match the log, so the site would not start.
    #[error("{0}")]
    Mismatch(String),
    /// The log cannot be read.
    #[error("{0}")]
    Unreadable(String),
}

/// Returns the channels and merchants that [`replay`] finds.
///
/// # Errors
/// [`ReadLogError`].
pub fn read_log(config: &Config) -> Result<LogContents, ReadLogError> {
    let recovering = replay(config)?;
    Ok(LogContents {
        channels: merge(recovering.engines().map(Engine::channel_uses)),
        merchants: recovering.engines().flat_map(Engine::merchants).cloned().collect(),
    })
}

/// Replays the log of a stopped site as a start would, with the same memory use, and checks the
/// configuration against it. Writes nothing.
///
/// # Errors
/// [`ReadLogError`].
pub fn replay(config: &Config) -> Result<Recovering, ReadLogError> {
    let unreadable = |error: &dyn std::fmt::Display| ReadLogError::Unreadable(error.to_string());
    let convert = |error| match error {
        WorkerError::Mismatch(mismatch) => ReadLogError::Mismatch(mismatch.to_string()),
        error => unreadable(&error),
    };
    let known_sites =
        peer::known_peers(config).map_err(|error| ReadLogError::Mismatch(error.to_string()))?;
    let dir = config.worker_log().dir;
    let checkpoints = storage::checkpoints(&dir).map_err(|error| unreadable(&error))?;
    let (found, configured) = (checkpoints.cluster(), config.cluster);
    if found != configured {
        let cause = storage::DamageCause::Cluster { found, configured };
        return Err(ReadLogError::Mismatch(format!("the log in {} {cause}", dir.display())));
    }
    let recovering = Recovering::new(&WorkerSettings::of(config), Some(&checkpoints));
    let mut recovering = recovering.map_err(convert)?.with_known_sites(known_sites);
    let mut failed = None;
    let read = storage::read(&dir, &mut |at| {
        if failed.is_none() {
            failed = recovering.frame(&at.frame).err();
        }
    });
    let report = read.map_err(|error| unreadable(&error))?;
    failed.map_or_else(|| recovering.check(&report.shards), Err).map_err(convert)?;
    Ok(recovering)
}

/// Adds the channels and names that are configured but not yet in the log.
pub fn with_configured(mut known: Vec<KnownChannel>, names: &[String]) -> Vec<KnownChannel> {
    for (channel, name) in (1..).zip(names) {
        let at = find_or_insert(&mut known, channel);
        if known[at].name.is_empty() {
            known[at].name = name.clone();
        }
    }
    known
}

/// Merges the channel lists of several shards by channel ID.
pub fn merge(shards: impl IntoIterator<Item = Vec<ChannelUse>>) -> Vec<KnownChannel> {
    let mut all: Vec<KnownChannel> = Vec::new();
    for ChannelUse { channel, name, open } in shards.into_iter().flatten() {
        let at = find_or_insert(&mut all, channel);
        all[at].open += open;
        if all[at].name.is_empty() {
            all[at].name = name.as_str().to_owned();
        }
    }
    all
}

/// Returns the index of a channel in `known`. Inserts the channel if it is new.
fn find_or_insert(known: &mut Vec<KnownChannel>, channel: u16) -> usize {
    known.binary_search_by_key(&channel, |of| of.channel).unwrap_or_else(|at| {
        known.insert(at, KnownChannel { channel, ..KnownChannel::default() });
        at
    })
}
