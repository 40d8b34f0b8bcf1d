//! The body of `GET /status`. Load generators and scripts read it: fields are only ever added.

use super::{DrainStatus, ReachStatus, RestoreStatus, RiskStatus, RoutesStatus};
use serde::{Deserialize, Serialize};

/// `GET /status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Status {
    /// This site.
    pub site: u16,
    /// The cluster's id, 16 hex digits; absent: its version does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The check values of its key-encryption keys, with commas; absent: its version does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kek_check: Option<String>,
    /// The namespace of its provider IDs, 32 hex digits; absent: its log has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Version of the binary.
    pub version: String,
    /// Seconds since start.
    pub uptime_s: u64,
    /// Whether it serves.
    pub ready: bool,
    /// Why not; empty when it does.
    pub reason: String,
    /// Raised alarms, the most urgent first; absent: its version does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarms: Option<Vec<RaisedAlarm>>,
    /// Merchants that keep hitting a limit, in the shards that this site leads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limited_merchants: Vec<LimitedMerchant>,
    /// Log lines that were dropped because their reader was too slow.
    #[serde(default)]
    pub messages_lost: u64,
    /// Sites that shall not lead.
    #[serde(default)]
    pub drained: Vec<u16>,
    /// Every site of the configuration, as this one sees it.
    #[serde(default)]
    pub sites: Vec<SiteStatus>,
    /// Who reaches whom: one entry for each member that has reported recently.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reach: Vec<ReachStatus>,
    /// Every shard.
    pub shards: Vec<ShardStatus>,
    /// Every channel.
    pub channels: Vec<ChannelStatus>,
    /// Its routes; absent: its version does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routes: Option<RoutesStatus>,
    /// The digest of its `[[tokens]]`; absent: it serves no HTTP API, or its version does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens_digest: Option<String>,
    /// The digest of its passkey settings; absent: its version does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passkeys_digest: Option<String>,
    /// The certificates that it shows.
    #[serde(default)]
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
    #[serde(default)]
    pub level: LevelStatus,
    /// Gateway connections.
    pub connections: u64,
    /// Unanswered requests.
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

/// How a site's books stand.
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
    /// Shards whose old lines are being filled in.
    pub filling: u64,
    /// Lines booked since the start.
    pub lines: u64,
    /// Why they have stopped; empty: they have not.
    pub problem: String,
}

/// An alarm that is raised: docs/RUNBOOK.md has a heading for each name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RaisedAlarm {
    /// Its name, as in the alert rules behind `Payswitch`.
    pub name: String,
    /// `page`: a person must look at once; `ticket`: on the next working day.
    pub severity: String,
    /// The problem, as text.
    pub text: String,
    /// Since when, Unix milliseconds.
    pub since_ms: u64,
    /// The command to run first.
    pub command: String,
    /// The values in the text by name, such as `site` or `channel`. Absent before version 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<std::collections::BTreeMap<String, String>>,
    /// The end of the text, which may change while the alarm is active: a reason or a count.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// A site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SiteStatus {
    /// Number.
    pub site: u16,
    /// Its state.
    pub state: SiteState,
    /// Since when it is away, Unix milliseconds; absent: it is not, or was not seen since
    /// the asked site started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away_since_ms: Option<u64>,
    /// Shards that it leads.
    pub leads: u64,
    /// Its leadership priority in force.
    #[serde(default)]
    pub leader_priority: u8,
}

/// The state of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SiteState {
    /// It leads shards, or may.
    Serves,
    /// It is there and shall not lead.
    Drained,
    /// It only votes.
    Witness,
    /// The asked site does not reach it.
    Away,
    /// It holds no shard.
    NoMember,
}

/// A shard at this site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ShardStatus {
    /// Number.
    pub shard: u16,
    /// `leader`, `follower`, `candidate`, `learner`, or `none`: this site is no
    /// member.
    pub role: String,
    /// Leading site; 0: none known.
    pub leader: u16,
    /// Sites that vote.
    #[serde(default)]
    pub voters: Vec<u16>,
    /// Sites that get the log without a vote.
    #[serde(default)]
    pub learners: Vec<u16>,
    /// Whether a change of voters is under way.
    #[serde(default)]
    pub joint: bool,
    /// Format level.
    #[serde(default)]
    pub level: u16,
    /// Raft term.
    pub term: u64,
    /// Highest committed index.
    pub commit: u64,
    /// Highest applied index.
    pub applied: u64,
    /// Last block in its newest checkpoint; 0: none.
    #[serde(default)]
    pub checkpoint: u64,
    /// Payments held.
    pub orders: u64,
    /// Payments without a final state.
    pub open: u64,
    /// Payments in doubt.
    pub in_doubt: u64,
    /// Payments in front of an operator.
    pub manual: u64,
    /// Events that no gateway has taken over yet.
    #[serde(default)]
    pub events: u64,
    /// Seconds since the oldest of them waits.
    #[serde(default)]
    pub events_age_s: u64,
    /// Events that were given up, and not sent again since.
    #[serde(default)]
    pub events_given_up: u64,
}

/// Format levels, as this site sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LevelStatus {
    /// The one in force.
    pub in_force: u16,
    /// The highest one that all members can read.
    pub possible: u16,
    /// When it rises by itself, seconds from now; absent: it does not.
    pub rises_in_s: Option<u64>,
    /// Members that have not said of late that they can read the newest one.
    pub held_up_by: Vec<u16>,
    /// All of that as a sentence.
    pub text: String,
}

/// A channel's link.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChannelStatus {
    /// Number.
    pub number: u16,
    /// Name.
    pub name: String,
    /// Whether it can take requests.
    pub up: bool,
    /// Operations without answer.
    pub in_flight: u64,
    /// Requests sent since start.
    pub sent: u64,
    /// Answers since start.
    pub answered: u64,
    /// Operations lost or timed out since start.
    pub unanswered: u64,
    /// Why nothing goes over it, when the log means another service by its number.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub misfit: String,
    /// Set while operators keep new charges from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drained: Option<DrainStatus>,
}

/// A certificate that a site shows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CertificateStatus {
    /// `gateways`, `other sites`, `operators`, or `channel` and its name.
    pub shown_to: String,
    /// Its file.
    pub file: String,
    /// When it ends, Unix milliseconds.
    pub ends_at_ms: Option<i64>,
    /// When the next of the authorities ends by which the other side is judged, Unix
    /// milliseconds.
    pub authority_ends_at_ms: Option<i64>,
    /// Why the site does not use it and keeps its endpoint closed; empty: it is in use.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub refused: String,
}

/// The log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LogStatus {
    /// `uring` or `blocking`.
    pub backend: String,
    /// Segment files.
    pub segments: u64,
    /// Bytes of the segments.
    pub bytes: u64,
    /// Free bytes of the file system.
    pub disk_free_bytes: u64,
    /// Whether only the reserve is left: no new payment is admitted.
    #[serde(default)]
    pub disk_full: bool,
    /// Median of write and fdatasync, microseconds; absent before the first.
    pub fsync_us_p50: Option<u64>,
    /// 99th percentile.
    pub fsync_us_p99: Option<u64>,
}
