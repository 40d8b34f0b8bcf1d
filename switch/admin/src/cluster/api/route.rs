//! Request and response bodies for channels and routes.

use serde::{Deserialize, Serialize};

/// `POST /v1/channel/drain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ChannelDrainRequest {
    /// Channel ID.
    pub channel: u16,
    /// `true` stops new charges on the channel; `false` resumes them.
    pub drained: bool,
    /// Schedules these maintenance windows instead, or cancels them if `drained` is `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub windows: Option<Vec<MaintenanceWindow>>,
}

/// A period in which a channel gets no new charges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MaintenanceWindow {
    /// Its start, Unix milliseconds.
    pub since_ms: u64,
    /// Its end, at most 7 days later.
    pub until_ms: u64,
}

/// `POST /v1/route`: a hypothetical payment. POST keeps its data out of logged URLs.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RouteRequest {
    /// Merchant.
    pub mch: String,
    /// Name of the method.
    pub method: String,
    /// Name of the scene.
    pub scene: String,
    /// Minor units.
    pub amount: i64,
    /// ISO 4217.
    pub currency: String,
    /// The payer's token, or its beginning.
    #[serde(default)]
    pub payer: String,
    /// The tag `wallets`.
    #[serde(default)]
    pub wallets: String,
    /// The payer's IP address.
    #[serde(default)]
    pub client_ip: Option<std::net::IpAddr>,
}

/// Where a payment would go.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Route {
    /// The site that leads the merchant's shard, and whose routing rules apply.
    pub site: u16,
    /// Index of the rule in `[[routes]]`, from 0; absent: `default_route`.
    pub rule: Option<usize>,
    /// The route's channels in their order.
    pub channels: Vec<RouteChannel>,
    /// The error code that the payment would be rejected with.
    #[serde(rename = "refused")]
    pub rejected: Option<String>,
    /// The field that causes the rejection.
    pub field: Option<String>,
}

/// How routing treats one channel for this payment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RouteChannel {
    /// Channel ID.
    pub number: u16,
    /// Name.
    pub name: String,
    /// The wallet app that the payer needs.
    pub wallet: Option<String>,
    /// The channel's share of such payments, from 0 to 1.
    pub share: f64,
    /// Why routing skips or avoids the channel, as in `why` of `payswitch_route_passed_total`.
    pub why: Option<String>,
    /// The payment's field that the channel cannot accept.
    pub field: Option<String>,
    /// The open breaker, with `unhealthy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breaker: Option<crate::api::Breaker>,
}

/// The routes that a site uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RoutesStatus {
    /// 8 hex digits, equal at sites with equal `[[routes]]` and `default_route`.
    pub digest: String,
    /// Channel IDs with their `charges_per_second`, such as `2=30,3=100`.
    pub rates: String,
    /// Changed configuration keys that the last reload could not apply. They need a restart.
    pub wait_for_restart: Vec<String>,
}

/// Who drained a channel, and when.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrainStatus {
    /// The operator.
    pub operator: String,
    /// Unix milliseconds.
    pub since_ms: u64,
    /// The end, if this is a maintenance window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

impl DrainStatus {
    /// Its period, if it is a maintenance window.
    pub fn window(&self) -> Option<MaintenanceWindow> {
        Some(MaintenanceWindow { since_ms: self.since_ms, until_ms: self.until_ms? })
    }
}

/// `POST /v1/channel`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ChannelRequest {
    /// Channel ID.
    pub channel: u16,
    /// The channel's new name.
    pub name: String,
}

/// `GET /v1/channel`: a channel recorded in the log, even if this site's configuration lacks it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KnownChannel {
    /// Channel ID.
    pub channel: u16,
    /// Name in the log, or in this site's configuration where the log has none.
    pub name: String,
    /// The number of its payments and refunds that are not final.
    pub open: u64,
}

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
    /// `unhealthy`, or `unusable` if it lacks the accounts, methods or currencies for the rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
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
    /// The sites that have open breakers for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub breakers: Vec<crate::api::BreakerList>,
    /// Present while the channel is drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drained: Option<DrainStatus>,
    /// Its active and future maintenance windows, earliest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub maintenance: Vec<DrainStatus>,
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
