//! The body of `GET /v1/routes`.

use super::DrainStatus;
use serde::{Deserialize, Serialize};

/// A site's rules, and the channels as all sites see them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RoutesOverview {
    /// The site whose rules these are.
    pub site: u16,
    /// Their digest, as in `GET /status`.
    pub digest: String,
    /// The period that each channel's `recent` covers, in seconds.
    pub seconds: u64,
    /// The rules in their order; the last is `default_route`.
    pub rules: Vec<RuleOverview>,
    /// Every channel.
    pub channels: Vec<ChannelOverview>,
    /// Sites that have other rules.
    pub other_routes: Vec<u16>,
    /// Sites whose statistics are missing.
    pub silent: Vec<SilentSite>,
}

/// A rule. An empty list and an amount of 0 match everything.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RuleOverview {
    /// Its index in `[[routes]]`, from 0; absent: `default_route`.
    pub index: Option<usize>,
    /// Methods.
    pub methods: Vec<String>,
    /// Scenes.
    pub scenes: Vec<String>,
    /// ISO 4217 codes.
    pub currencies: Vec<String>,
    /// Smallest amount, minor units.
    pub amount_min: i64,
    /// Largest amount, minor units.
    pub amount_max: i64,
    /// Merchants.
    pub merchants: Vec<String>,
    /// Whether any wallet may serve.
    pub any_wallet: bool,
    /// Its channels in their order.
    pub channels: Vec<RuleChannel>,
}

/// A channel in a rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RuleChannel {
    /// Channel ID.
    pub number: u16,
    /// Its weight; 0 also where the rule has none.
    pub weight: u16,
    /// Its current share, from 0 to 1, of the payments that all the rule's channels can accept.
    pub share: f64,
}

/// A channel at all sites.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChannelOverview {
    /// Channel ID.
    pub number: u16,
    /// Name.
    pub name: String,
    /// Whether the serving sites reach it.
    pub health: ChannelHealth,
    /// The sites that cannot reach the channel.
    pub down_at: Vec<u16>,
    /// Present while the channel is drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drained: Option<DrainStatus>,
    /// Attempts that finished in the last `seconds`.
    pub recent: ApprovalCount,
    /// Attempts that finished in the hour before `recent`.
    pub hour_before: ApprovalCount,
    /// Its share of all channels' recent attempts, from 0 to 1.
    pub share: f64,
    /// The indexes of the rules that have no other channel left.
    pub last_of: Vec<Option<usize>>,
}

/// Whether the serving sites reach a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ChannelHealth {
    /// All serving sites reach the channel.
    Up,
    /// Only some serving sites reach the channel.
    PartlyDown,
    /// No serving site reaches the channel.
    Down,
}

/// Finished attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ApprovalCount {
    /// The number of approved attempts.
    pub approved: u64,
    /// The number of finished attempts.
    pub finished: u64,
}

/// A site that did not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SilentSite {
    /// Site ID.
    pub site: u16,
    /// The cause, as text.
    pub why: String,
}
