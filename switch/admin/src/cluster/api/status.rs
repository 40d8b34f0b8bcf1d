//! The body of `GET /status`. Load generators and scripts read it: fields are only ever added.

use crate::api::{BreakerList, DrainStatus, RestoreStatus, RiskStatus, RoutesStatus};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `GET /status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Status {
    /// This site.
    pub site: u16,
    /// Cluster ID, 16 hex digits.
    pub cluster: String,
    /// The check values of its key-encryption keys, comma-separated.
    pub kek_check: String,
    /// The namespace of its provider IDs, 32 hex digits; absent: its log has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Version of the binary.
    pub version: String,
    /// Seconds since start.
    pub uptime_s: u64,
    /// The age of the figures of shards, channels and the log.
    pub sample_age_ms: u64,
    /// Whether the site is ready for payments.
    pub ready: bool,
    /// Why the site is not ready; empty if it is.
    pub reason: String,
    /// Active alarms, the most urgent first.
    pub alarms: Vec<RaisedAlarm>,
    /// Merchants that keep hitting a limit, in the shards that this site leads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limited_merchants: Vec<LimitedMerchant>,
    /// Log lines that were dropped because their reader was too slow.
    pub messages_lost: u64,
    /// Payments that the site's own HTTP API server has rejected because it was overloaded.
    pub http_shed: u64,
    /// The IDs of drained sites.
    pub drained: Vec<u16>,
    /// Every site of the configuration, as this one sees it.
    pub sites: Vec<SiteStatus>,
    /// Connectivity, with one entry for each member that has reported recently.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reach: Vec<ReachStatus>,
    /// Every shard.
    pub shards: Vec<ShardStatus>,
    /// Every channel.
    pub channels: Vec<ChannelStatus>,
    /// The payments that are rejected, because their channels are drained or down at all sites.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unserved: Vec<Unserved>,
    /// The state of its routing rules.
    pub routes: RoutesStatus,
    /// The digest of its `[[tokens]]`. Absent without an HTTP API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens_digest: Option<String>,
    /// The digest of its passkey settings.
    pub passkeys_digest: String,
    /// The certificates that the site presents.
    pub certificates: Vec<CertificateStatus>,
    /// The log.
    pub log: LogStatus,
    /// Its books; absent: it keeps none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub books: Option<BooksStatus>,
    /// Its risk rules; absent: it applies none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub risk: Option<RiskStatus>,
    /// The newest restore; absent: there was none with a hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreStatus>,
    /// Format levels.
    pub level: LevelStatus,
    /// Gateway connections.
    pub connections: u64,
    /// Requests in progress.
    pub in_flight: u64,
}

/// A merchant whose requests a limit has rejected repeatedly in the last five minutes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LimitedMerchant {
    /// The merchant.
    pub mch: String,
    /// The limit of the latest rejection, such as `pay_per_minute`.
    pub limit: String,
    /// The latest rejection, Unix milliseconds.
    pub at_ms: u64,
}

/// The state of a site's books.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BooksStatus {
    /// `starting`, `current`, `behind`, `filling`, `short_of_disk` or `stopped`.
    pub state: String,
    /// Everything that was final by this time is booked, Unix milliseconds; absent: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<u64>,
    /// The age of `as_of`, or else the time since the start, milliseconds.
    pub lag_ms: u64,
    /// Shards whose older records are being backfilled.
    pub filling: u64,
    /// Records added to the books since the site started.
    pub lines: u64,
    /// Why the books have stopped updating; otherwise empty.
    pub problem: String,
}

/// An alarm that is raised: docs/RUNBOOK.md has a heading for each name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RaisedAlarm {
    /// The alarm's name. Its Prometheus alert has the prefix `Payswitch`.
    pub name: String,
    /// `page`: a person must look at once; `ticket`: on the next working day.
    pub severity: String,
    /// The problem, as text.
    pub text: String,
    /// Since when, Unix milliseconds.
    pub since_ms: u64,
    /// The command to run first.
    pub command: String,
    /// The values in the text by name, such as `site` or `channel`.
    pub labels: BTreeMap<String, String>,
    /// The end of the text, which may change while the alarm is active: a reason or a count.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// A site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SiteStatus {
    /// Site ID.
    pub site: u16,
    /// Its state.
    pub state: SiteState,
    /// When the site became unreachable, Unix milliseconds. Absent if it is reachable, or has not
    /// been seen since the responding site started.
    #[serde(rename = "away_since_ms", default, skip_serializing_if = "Option::is_none")]
    pub unreachable_since_ms: Option<u64>,
    /// Shards that it leads.
    pub leads: u64,
    /// Its leadership priority in force.
    pub leader_priority: u8,
    /// Whether a log write there has taken over 5 seconds.
    pub disk_hung: bool,
    /// The age of the oldest committed change that it lacks, in whole seconds; absent if unknown.
    /// A site that is cut off reports an upper bound for itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_s: Option<u32>,
}

/// The state of a site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SiteState {
    /// The site can lead shards.
    #[default]
    Serves,
    /// The site is reachable, but drained.
    Drained,
    /// It only votes.
    Witness,
    /// The responding site cannot reach it.
    #[serde(rename = "away")]
    Unreachable,
    /// The site is not a member of any shard.
    NoMember,
}

/// A shard at this site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ShardStatus {
    /// Shard ID.
    pub shard: u16,
    /// `leader`, `follower`, `candidate`, `learner`, or `none` if this site is not a member.
    pub role: String,
    /// Leading site, or 0 if none is known.
    pub leader: u16,
    /// Sites that vote.
    pub voters: Vec<u16>,
    /// Sites that get the log without a vote.
    pub learners: Vec<u16>,
    /// Only at the leader: sites that decline to lead, or would fail some of the shard's payments.
    pub unfit_successors: Vec<u16>,
    /// Whether a change of voters is under way.
    pub joint: bool,
    /// Format level.
    pub level: u16,
    /// Raft term.
    pub term: u64,
    /// Highest committed index.
    pub commit: u64,
    /// Highest applied index.
    pub applied: u64,
    /// Last block in its newest checkpoint, or 0 if there is none.
    pub checkpoint: u64,
    /// Payments in memory.
    pub orders: u64,
    /// Payments without a final state.
    pub open: u64,
    /// Payments in doubt, including unpaid orders.
    pub in_doubt: u64,
    /// Those of them that merely wait for their payer, or for a delayed charge to execute.
    pub unpaid: u64,
    /// Those of `unpaid` that wait for a delayed charge.
    pub delayed: u64,
    /// Payments that need a manual decision.
    pub manual: u64,
    /// Events that no gateway has acknowledged yet.
    pub events: u64,
    /// The age of the oldest unacknowledged event, in seconds.
    pub events_age_s: u64,
    /// Abandoned events that have not been resent.
    pub events_given_up: u64,
}

/// Format levels, as this site sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LevelStatus {
    /// The current format level.
    pub in_force: u16,
    /// The highest level that all members support.
    pub possible: u16,
    /// Seconds until the level is raised automatically; absent if that is not scheduled.
    pub rises_in_s: Option<u64>,
    /// Members that have not recently reported support for the newest level.
    pub held_up_by: Vec<u16>,
    /// A summary, as text.
    pub text: String,
}

/// Payments for which a routing rule has no available channel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Unserved {
    /// The wallet, if the channels have one.
    pub wallet: Option<String>,
    /// The payment methods.
    pub methods: Vec<String>,
}

/// A channel's link.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChannelStatus {
    /// Channel ID.
    pub number: u16,
    /// Name.
    pub name: String,
    /// `KIND:SET`, if it has a named set of accounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account_set: Option<String>,
    /// Whether it can take requests.
    pub up: bool,
    /// Whether no route has it, so that it gets no new payments.
    pub unrouted: bool,
    /// The highest failure rate of its accounts and merchants, or 0 if it is healthy.
    pub failing_percent: u8,
    /// Its open breakers. Absent while the site starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breakers: Option<BreakerList>,
    /// For a native channel, the first 16 hex digits of its newest connection's `tls-exporter`
    /// binding (RFC 9266). With it, a provider can verify that it is the other end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_binding: Option<String>,
    /// Requests that await a response.
    pub in_flight: u64,
    /// Requests sent since start.
    pub sent: u64,
    /// Responses received since start.
    #[serde(rename = "answered")]
    pub responses: u64,
    /// Operations lost or timed out since start.
    #[serde(rename = "unanswered")]
    pub no_response: u64,
    /// Whether this site knows of a payment or refund that needed it in about the last hour.
    pub recently_used: bool,
    /// Why the channel is disabled, if the log records a different provider under its ID.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub misfit: String,
    /// Up to 20 accounts whose newest keys are pending or ignored, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub key_notes: Vec<String>,
    /// Every account that cannot take payments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accounts_out: Vec<String>,
    /// The accounts whose API v3 key did not decrypt their last callback at this site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undecryptable_accounts: Vec<String>,
    /// The accounts whose AppSecret WeChat rejects at this site, each with the `errcode`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rejected_app_secrets: BTreeMap<String, i64>,
    /// Present while the channel is drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drained: Option<DrainStatus>,
    /// Its active and future maintenance windows, earliest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub maintenance: Vec<DrainStatus>,
    /// Whether one is active. The channel then counts as drained.
    pub in_maintenance: bool,
    /// How full it is at this site; absent if nothing limits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<LoadStatus>,
}

/// How full a channel is at one site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LoadStatus {
    /// The limit that rejects payments, or else the closest one: `connections`, `signing`, `quota`,
    /// `rate` or `provider`.
    pub limit: String,
    /// With the limit `provider`, the requests that it completes per second for this site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_per_second: Option<u32>,
    /// Whether the site has tightened that limit, because the provider seems to queue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub provider_queues: bool,
    /// How much of the closest limit is in use.
    pub percent: u32,
    /// Whether it has lacked capacity in the last 10 seconds.
    pub full: bool,
    /// The busiest accounts that the provider throttles.
    pub quotas: Vec<AccountQuota>,
    /// Accounts whose quota is suspended, because the provider throttles at any rate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspended_quotas: Vec<String>,
    /// The busiest merchants.
    pub merchants: Vec<MerchantLoad>,
}

impl LoadStatus {
    /// Describes the limit, to complete the phrase "limited by".
    pub fn limit_text(&self) -> String {
        let Some(rate) = self.provider_per_second else { return self.limit.clone() };
        let key = match self.provider_queues {
            true => "seems to queue, so consider setting queue_budget_ms (to 0 if it is only slow)",
            false => "may be slow or may queue; see queue_budget_ms",
        };
        format!(
            "open requests, which payswitch itself limits: the provider completes {rate}/s and {key}"
        )
    }

    /// Whether the provider has recently throttled an account.
    pub fn is_throttled(&self) -> bool {
        !(self.quotas.is_empty() && self.suspended_quotas.is_empty())
    }
}

/// A quota that was learnt from the provider's throttling.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountQuota {
    /// The provider account.
    pub account: String,
    /// The charges per second that this site admits.
    pub per_second: u32,
}

/// A merchant's use of a channel.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MerchantLoad {
    /// Merchant ID.
    pub mch: String,
    /// New payments per second that request the channel.
    pub requested: u32,
    /// Those of them that it takes.
    pub admitted: u32,
}

/// A certificate that a site presents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CertificateStatus {
    /// `gateways`, `other sites`, `operators`, or `channel` and its name.
    pub shown_to: String,
    /// Its file.
    pub file: String,
    /// When the certificate expires, Unix milliseconds.
    pub ends_at_ms: Option<i64>,
    /// The next expiry of a trusted CA, Unix milliseconds.
    #[serde(rename = "authority_ends_at_ms")]
    pub ca_ends_at_ms: Option<i64>,
    /// Why the site does not use it and keeps its endpoint closed; empty: it is in use.
    #[serde(rename = "refused", default, skip_serializing_if = "String::is_empty")]
    pub rejected: String,
}

/// The log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LogStatus {
    /// `uring` or `blocking`.
    pub backend: String,
    /// Its directory.
    pub dir: String,
    /// Segment files.
    pub segments: u64,
    /// Bytes of the segments.
    pub bytes: u64,
    /// Free bytes of the file system.
    pub disk_free_bytes: u64,
    /// Whether only the reserve is left: no new payment is admitted.
    pub disk_full: bool,
    /// Whether writes repeatedly take over 250 ms.
    pub disk_slow: bool,
    /// Median latency of a write with fdatasync, microseconds; absent before the first write.
    pub fsync_us_p50: Option<u64>,
    /// The 99th percentile of that latency, microseconds.
    pub fsync_us_p99: Option<u64>,
}

/// What one site reaches, by its own report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReachStatus {
    /// The reporting site.
    pub site: u16,
    /// Its links to the other members.
    pub links: Vec<LinkStatus>,
    /// The names of the routed channels that it cannot reach. Empty for a witness.
    pub unreachable_channels: Vec<String>,
    /// Its gateway connections.
    pub gateways: u64,
    /// Gateways reach other sites, but not this one.
    pub gateways_missing: bool,
}

/// A link from one site to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinkStatus {
    /// The other site.
    pub to: u16,
    /// Whether there is a connection, direct or relayed.
    pub up: bool,
    /// The site that relays it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<u16>,
    /// `cut`, `udp_blocked`, `tcp_blocked`, `packet_loss` or `rejected`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// A summary, as text.
    pub text: String,
}
