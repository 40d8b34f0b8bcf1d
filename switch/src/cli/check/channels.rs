//! Compares a configuration with the payments that a site already has. It reports whether a start
//! would fail, whether an ID in `[[channels]]` would come to mean another provider, and which
//! payments would be left without a provider.
//!
//! If the site runs, the check queries it, because its log may be larger than the free memory.
//! Otherwise the check reads the log as a start would, and writes nothing.

use super::{Exit, Failure};
use crate::admin::api::{KekUsage, KnownChannel, Status};
use crate::admin::client::{Client, ClientError};
use crate::config::Config;
use crate::engine::{ChannelMismatch, ChannelNames};
use crate::inspect::offline::{LogContents, ReadLogError, has_log, read_log};
use crate::merchants::{KekStats, SecretState};
use crate::metrics::alarms::Alarm;
use crate::secret::{Kek, has_keys};
use crate::serve::LogMismatch;
use protocol::id::ShortText;

/// The warnings about `config`, one line each.
///
/// # Errors
/// The site would fail to start.
pub(super) fn warnings(config: &Config, kek: &Kek) -> Result<Vec<String>, Failure> {
    // Without a log there is nothing to compare, and no running site to query.
    if !has_log(config) {
        return Ok(Vec::new());
    }
    let response = Client::new(config)
        .and_then(|client| Ok((client.get("/status")?, client.get::<Vec<_>>("/v1/channel")?)));
    let warnings = match response {
        Ok((status, channels)) => of_running_site(config, kek, &status, &channels),
        Err(ClientError::Unreachable { .. } | ClientError::NotConfigured(_)) => of_log(config, kek),
        Err(error) => Err(ReadLogError::Unreadable(error.to_string())),
    };
    match warnings {
        Ok(warnings) => Ok(warnings),
        Err(ReadLogError::Mismatch(reason)) => Err(Failure::new(Exit::Usage, reason)),
        Err(ReadLogError::Unreadable(error)) => {
            Ok(vec![format!("channels were not compared with the log: {error}")])
        }
    }
}

fn of_log(config: &Config, kek: &Kek) -> Result<Vec<String>, ReadLogError> {
    let LogContents { channels, merchants } = read_log(config)?;
    let mut warnings = compare(config, &channels);
    let mut keyed = KekStats::default();
    for merchant in &merchants {
        keyed.replace(SecretState::Absent, SecretState::of(merchant, kek));
    }
    if keyed.locked_out > 0 {
        warnings.push(keyed.describe(&config.keys.kek));
    }
    Ok(warnings)
}

fn of_running_site(
    config: &Config,
    kek: &Kek,
    status: &Status,
    channels: &[KnownChannel],
) -> Result<Vec<String>, ReadLogError> {
    let (configured, made) = (config.shards, status.shards.len() as u16);
    if made > 0 && made != configured {
        return Err(ReadLogError::Mismatch(LogMismatch::Shards { configured, made }.to_string()));
    }
    let found = u64::from_str_radix(&status.cluster, 16).ok();
    if let Some(found) = found.filter(|found| *found != config.cluster) {
        let cause = storage::DamageCause::Cluster { found, configured: config.cluster };
        return Err(ReadLogError::Mismatch(format!("the running site {cause}")));
    }
    let mut warnings = compare(config, channels);
    warnings.extend(key_warning(config, kek, status));
    Ok(warnings)
}

/// Whether the file keeps one of the running site's keys, and all that are still needed.
fn is_safe_rotation(config: &Config, running: &str, file: &str) -> bool {
    let usage = || Client::new(config)?.get::<Vec<KekUsage>>("/v1/kek");
    running.split(',').any(|key| has_keys(file, key))
        && usage().is_ok_and(|keys| keys.iter().all(|key| key.missing_from(file).is_none()))
}

fn key_warning(config: &Config, kek: &Kek, status: &Status) -> Option<String> {
    let (file, running) = (config.keys.kek.display(), &status.kek_check);
    let name = Alarm::MerchantsLockedOut.row().name;
    let is_locked_out = status.alarms.iter().any(|alarm| alarm.name == name);
    match (*running == kek.check_value(), is_locked_out) {
        (true, false) => None,
        (true, true) => Some(format!(
            "some merchants have no key that {file} can decrypt: see `payswitch admin status`"
        )),
        (false, false) if is_safe_rotation(config, running, &kek.check_value()) => None,
        (false, false) => Some(format!(
            "{file} is not the key that the running site uses: restore that key, or merchants' \
             signed requests will be rejected after a restart"
        )),
        (false, true) => Some(format!(
            "{file} differs from the running site's key, which cannot decrypt some merchants' \
             keys. Stop the site and check again, to test the new key against the log"
        )),
    }
}

fn compare(config: &Config, known: &[KnownChannel]) -> Vec<String> {
    let names = known.iter().filter_map(named).collect::<ChannelNames>();
    let mut warnings = Vec::new();
    for channel in &config.channels {
        if let Some(misfit) = names.mismatch(channel.id, &channel.logged_name()) {
            let open = match misfit {
                ChannelMismatch::OtherName(_)
                | ChannelMismatch::Api
                | ChannelMismatch::AccountSet(_) => open_at(known, channel.id),
                ChannelMismatch::OtherId(id) => open_at(known, id),
            };
            let what = misfit.describe(channel.id, &channel.name);
            warnings.push(format!("{what}. Open operations: {open}"));
        }
    }
    let is_gone = |of: &&KnownChannel| usize::from(of.channel) > config.channels.len();
    for KnownChannel { channel, name, open } in known.iter().filter(is_gone) {
        warnings.push(format!(
            "channel {channel} {name} is not in this configuration: its open operations ({open}) \
             will need manual decisions, and its payments cannot be refunded. To retire it, keep \
             its [[channels]] entry and remove it from the routes"
        ));
    }
    warnings
}

fn open_at(known: &[KnownChannel], id: u16) -> u64 {
    known.iter().find(|of| of.channel == id).map_or(0, |of| of.open)
}

fn named(known: &KnownChannel) -> Option<(u16, ShortText)> {
    let name = ShortText::new(known.name.as_bytes()).filter(|name| !name.is_empty())?;
    Some((known.channel, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::init::{InitOptions, init};

    fn config(channels: &[&str]) -> Config {
        let dir = tempfile::tempdir().unwrap();
        init(&InitOptions::for_test(dir.path(), 1)).unwrap();
        let mut config = Config::load(&dir.path().join("site-1.toml")).unwrap();
        let table = config.channels[0].clone();
        config.channels = (1..)
            .zip(channels)
            .map(|(id, name)| {
                let mut channel = table.clone();
                (channel.id, channel.name) = (id, (*name).to_owned());
                channel
            })
            .collect();
        config
    }

    fn known(channel: u16, name: &str, open: u64) -> KnownChannel {
        KnownChannel { channel, name: name.to_owned(), open }
    }

    #[test]
    fn removed_and_renamed_channels_are_reported() {
        let log = [known(1, "wallet", 0), known(2, "cards", 7)];
        let warnings = |channels: &[&str]| compare(&config(channels), &log);
        assert_eq!(warnings(&["wallet", "cards"]), [""; 0]);
        assert_eq!(warnings(&["wallet", "cards", "bank"]), [""; 0]);
        let swapped = warnings(&["cards", "wallet"]);
        assert_eq!(swapped.len(), 2);
        assert!(swapped[1].contains("cards in the log") && swapped[1].ends_with(": 7"));
        let removed = warnings(&["wallet"]);
        assert_eq!(removed.len(), 1);
        assert!(removed[0].starts_with("channel 2 cards is not in"), "{removed:?}");
        assert!(removed[0].contains("(7)"), "{removed:?}");
    }

    /// Without a log there is nothing to compare, so the check does not contact the admin port.
    #[test]
    fn a_new_site_has_nothing_to_compare() {
        let config = config(&["wallet"]);
        assert_eq!(warnings(&config, &Kek::new(&[1; 32])), Ok(Vec::new()));
    }
}
