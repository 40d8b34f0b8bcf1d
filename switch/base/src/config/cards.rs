//! The keys that only a card channel's entry has (docs/reference/configuration.md).
//!
//! These keys hold all that the engine relies on. The acquirer's message dialect is in the card
//! profile, which only the channel's link reads.

use super::{AccessUrl, ChannelSection, Config, Problem};
use crate::channel::iso8583;
use crate::engine::TRACE_MAX;
use crate::engine::config::{CardConfig, CardRefunds, TracePeriod, TraceRange, matches_pattern};
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::path::PathBuf;
use toml::{Table, Value};

/// The keys of native channels that a card channel may also set.
pub(super) const SHARED_KEYS: [&str; 4] = ["cert", "key", "fence_on_cancel", "max_msg_life_ms"];
pub(super) const CARD_KEYS: [&str; 6] =
    ["terminals", "currencies", "vault", "refunds", "trace_unique", "trace_range"];

/// A card channel's own keys.
#[derive(Clone, Debug, Deserialize)]
pub struct CardSection {
    /// The channel's accounts, as `MERCHANT/TERMINAL`. A trailing `*` matches any suffix.
    pub terminals: Vec<String>,
    /// The currencies that the acquirer accepts, with their ISO 4217 numeric codes.
    pub currencies: BTreeMap<String, u16>,
    /// Where card numbers come from.
    pub vault: VaultSection,
    /// How the acquirer accepts refunds.
    #[serde(deserialize_with = "refunds")]
    pub refunds: CardRefunds,
    /// The period in which no trace number may repeat.
    #[serde(deserialize_with = "period")]
    pub trace_unique: TracePeriod,
    /// The range of trace numbers for purchases and refunds.
    #[serde(default, deserialize_with = "range")]
    pub trace_range: TraceRange,
}

/// A card channel's `vault`. A path that is not given is empty.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VaultSection {
    /// The vault's URL.
    pub access: String,
    /// The CAs of the vault's certificate, PEM.
    #[serde(default)]
    pub ca: PathBuf,
    /// Our certificate chain, PEM.
    #[serde(default)]
    pub cert: PathBuf,
    /// Our private key, PEM.
    #[serde(default)]
    pub key: PathBuf,
    /// Whether requests also carry the order ID, amount, currency and scene.
    #[serde(default)]
    pub details: bool,
}

impl CardSection {
    /// The engine's card settings for a cluster with `shards` shards.
    pub fn engine(&self, shards: u16) -> CardConfig {
        let terminals = self.terminals.clone();
        CardConfig {
            shards,
            period: self.trace_unique,
            range: self.trace_range,
            refunds: self.refunds,
            terminals,
        }
    }

    /// An entry of `terminals` that names a terminal of the other channel.
    pub fn shared_with(&self, other: &Self) -> Option<&str> {
        let is_shared = |own: &&str| {
            other.terminals.iter().any(|it| matches_pattern(own, it) || matches_pattern(it, own))
        };
        self.terminals.iter().map(String::as_str).find(is_shared)
    }

    pub(super) fn paths(&mut self) -> [&mut PathBuf; 3] {
        [&mut self.vault.ca, &mut self.vault.cert, &mut self.vault.key]
    }
}

/// Removes the card keys from a channel's entry, and adds default timings for acquirers.
pub(super) fn extract(entry: &mut Table) -> Result<Option<CardSection>, String> {
    if entry.get("kind").and_then(Value::as_str) != Some(iso8583::KIND) {
        return Ok(None);
    }
    let defaults: [(&str, Value); 4] = [
        ("trace_unique", "day".into()),
        ("reply_timeout_ms", 30_000.into()),
        ("first_query_after_ms", 1.into()),
        // Without `fence_on_cancel`, a reversal takes a minute and a half.
        ("in_doubt_alarm_ms", alarm_ms(entry).into()),
    ];
    for (key, value) in defaults {
        entry.entry(key).or_insert(value);
    }
    let own: Table =
        CARD_KEYS.iter().filter_map(|key| Some((key.to_string(), entry.remove(*key)?))).collect();
    own.try_into().map(Some).map_err(|error| error.to_string().trim().replace('\n', " "))
}

fn alarm_ms(entry: &Table) -> i64 {
    entry.get("manual_after_ms").and_then(Value::as_integer).unwrap_or(i64::MAX).min(300_000)
}

/// Validates the card channels.
pub(super) fn check(config: &Config, problems: &mut Vec<Problem>) {
    for (at, channel) in config.channels.iter().enumerate() {
        let Some(cards) = &channel.cards else { continue };
        let mut reject = |key: &str, message: String| {
            problems.push(Problem { key: format!("channels[{at}].{key}"), message });
        };
        check_endpoints(channel, &cards.vault, &mut reject);
        if cards.terminals.is_empty() || !cards.terminals.iter().all(|it| is_pattern(it)) {
            let allowed =
                "MERCHANT/TERMINAL of up to 15 and 16 characters, or a prefix followed by *";
            reject(
                "terminals",
                format!("{:?}; allowed: one or more of {allowed}", cards.terminals),
            );
        }
        for other in &config.channels[..at] {
            if let Some(shared) = other.cards.as_ref().and_then(|it| cards.shared_with(it)) {
                let why = "the acquirer would receive duplicate trace numbers";
                reject(
                    "terminals",
                    format!("{shared:?} is also used by channel {}: {why}", other.name),
                );
            }
        }
        let is_currency = |(code, number): (&String, &u16)| {
            super::engine::currency(code).is_some() && (1..=999).contains(number)
        };
        if cards.currencies.is_empty() || !cards.currencies.iter().all(is_currency) {
            let allowed = "ISO 4217 codes with their numbers, for example { EUR = 978 }";
            reject("currencies", format!("{:?}; allowed: {allowed}", cards.currencies));
        }
        if channel.max_msg_life_ms == 0 {
            reject("max_msg_life_ms", "0; a card channel requires a value above 0".to_owned());
        }
    }
}

fn check_endpoints(
    channel: &ChannelSection,
    vault: &VaultSection,
    reject: &mut impl FnMut(&str, String),
) {
    let is_given = |path: &PathBuf| !path.as_os_str().is_empty();
    for url in channel.access.iter().filter(|url| AccessUrl::parse_stream(url).is_none()) {
        reject("access", format!("{url:?}; allowed: tls://NAME:PORT; tcp:// on loopback"));
    }
    if is_given(&channel.cert) != is_given(&channel.key) {
        reject("cert", "set both cert and key, or neither".to_owned());
    }
    match AccessUrl::parse(&vault.access) {
        None => {
            let allowed = "https://NAME or https://NAME:PORT; http:// on loopback";
            reject("vault.access", format!("{:?}; allowed: {allowed}", vault.access));
        }
        Some(access) if access.is_plain || is_given(&vault.cert) && is_given(&vault.key) => {}
        Some(_) => reject(
            "vault",
            "needs cert and key, so that the vault can authenticate this site".to_owned(),
        ),
    }
}

fn is_pattern(text: &str) -> bool {
    match text.strip_suffix('*') {
        Some(start) => {
            ["", "T", "/T", "M/T"].iter().any(|rest| iso8583::is_terminal(&[start, rest].concat()))
        }
        None => iso8583::is_terminal(text),
    }
}

fn refunds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<CardRefunds, D::Error> {
    let value = Value::deserialize(deserializer)?;
    match (value.as_str(), value.as_bool()) {
        (Some("advice"), _) => Ok(CardRefunds::Advice),
        (Some("request"), _) => Ok(CardRefunds::Request),
        (_, Some(false)) => Ok(CardRefunds::Off),
        _ => Err(D::Error::custom("expected \"advice\", \"request\" or false")),
    }
}

fn period<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TracePeriod, D::Error> {
    match String::deserialize(deserializer)?.as_str() {
        "hour" => Ok(TracePeriod::Hour),
        "day" => Ok(TracePeriod::Day),
        other => Err(D::Error::unknown_variant(other, &["hour", "day"])),
    }
}

fn range<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TraceRange, D::Error> {
    let [first, last] = <[u32; 2]>::deserialize(deserializer)?;
    let size = TraceRange::SIZE_MIN;
    TraceRange::new(first, last).ok_or_else(|| {
        D::Error::custom(format!(
            "expected [first, last]: a range of {size} or more numbers within 1 to {TRACE_MAX}"
        ))
    })
}
