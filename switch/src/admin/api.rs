//! Bodies of the admin API, shared by server and command line. `GET /status`
//! is also read by load generators and scripts: fields are only ever added.

use crate::config::Problem;
use crate::config::merchants::{
    AmountsSpec, KindSpec, LimitsSpec, MerchantSpec, StatusSpec, format_range, parse_currency,
    parse_offset,
};
use crate::engine::merchant::{LimitsChange, Merchant};
use serde::{Deserialize, Serialize};

/// `GET /status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// This site.
    pub site: u16,
    /// Version of the binary.
    pub version: String,
    /// Seconds since start.
    pub uptime_s: u64,
    /// Whether it serves.
    pub ready: bool,
    /// Why not; empty when it does.
    pub reason: String,
    /// What is wrong, the most urgent first; absent: its version does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarms: Option<Vec<RaisedAlarm>>,
    /// Lines of its messages that nobody took.
    #[serde(default)]
    pub messages_lost: u64,
    /// Sites that shall not lead.
    #[serde(default)]
    pub drained: Vec<u16>,
    /// Every site of the configuration, as this one sees it.
    #[serde(default)]
    pub sites: Vec<SiteStatus>,
    /// Every shard.
    pub shards: Vec<ShardStatus>,
    /// Every channel.
    pub channels: Vec<ChannelStatus>,
    /// The certificates that it shows.
    #[serde(default)]
    pub certificates: Vec<CertificateStatus>,
    /// The log.
    pub log: LogStatus,
    /// Format levels.
    #[serde(default)]
    pub level: LevelStatus,
    /// Gateway connections.
    pub connections: u64,
    /// Unanswered requests.
    pub in_flight: u64,
}

/// An alarm that is raised: docs/RUNBOOK.md has a heading for each name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaisedAlarm {
    /// Its name, as in the alert rules behind `Payswitch`.
    pub name: String,
    /// `page`: a person must look at once; `ticket`: on the next working day.
    pub severity: String,
    /// What is wrong.
    pub text: String,
    /// Since when, Unix milliseconds.
    pub since_ms: u64,
    /// What to run first.
    pub command: String,
}

/// A site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteStatus {
    /// Number.
    pub site: u16,
    /// What it does.
    pub state: SiteState,
    /// Since when it is away, Unix milliseconds; absent: it is not, or was not seen since
    /// the asked site started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away_since_ms: Option<u64>,
    /// Shards that it leads.
    pub leads: u64,
}

/// What a site does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Events that were given up.
    #[serde(default)]
    pub events_given_up: u64,
}

/// Format levels: what is written to disk, as this site sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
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
}

/// A certificate that a site shows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Why it is not shown, and what it is for is shut; empty: it is.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub refused: String,
}

/// The log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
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

/// A payment in doubt or in front of an operator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct InDoubt {
    /// Merchant.
    pub mch_id: String,
    /// Its number.
    pub out_trade_no: String,
    /// Our number.
    pub transaction_id: String,
    /// Shard.
    pub shard: u16,
    /// State of the attempt or refund.
    pub state: String,
    /// Channel's number.
    pub channel: String,
    /// Amount asked, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: String,
    /// Seconds since it began.
    pub age_s: u64,
    /// The refund that it is about; absent: the payment itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
    /// What is known of the money.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub said: Option<Said>,
    /// The channel's name in the log or in the site's configuration.
    #[serde(default)]
    pub channel_name: String,
    /// Why it waits.
    #[serde(default)]
    pub why: String,
    /// What an operator has proposed; only the site that leads the shard knows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proposed: Option<Proposed>,
}

/// A decision that waits for a second operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposed {
    /// Who proposed it.
    pub operator: String,
    /// What, as the options of `payswitch admin decide`.
    pub word: String,
    /// Their evidence.
    pub note: String,
    /// Until when another operator can agree, Unix milliseconds.
    pub until_ms: u64,
}

/// The last word about a charge or a refund that counted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Said {
    /// The statement, as the record in the log names its class; `OPERATORS`: theirs.
    pub statement: String,
    /// How much moved by it, minor units; absent: nothing, or the log does not know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<i64>,
    /// The channel's own number; may be empty.
    #[serde(default)]
    pub channel_ref: String,
}

/// An outcome event that was given up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GivenUpEvent {
    /// Its id: a text, because JavaScript's numbers do not hold it.
    pub event_id: String,
    /// Merchant.
    pub mch_id: String,
    /// The merchant's number of the payment.
    pub out_trade_no: String,
    /// The number of the refund that it tells of; empty: it tells of the payment.
    pub out_refund_no: String,
    /// Our number.
    pub transaction_id: String,
    /// Shard.
    pub shard: u16,
    /// Its number within the payment, from 1.
    pub sequence: u32,
    /// State of the payment.
    pub state: String,
    /// State of the refund; `NONE`: it tells of the payment.
    pub refund_state: String,
    /// Why it is so.
    pub reason: String,
    /// Amount of the payment or refund, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: String,
    /// When the payment or refund ended, Unix milliseconds.
    pub at_ms: u64,
    /// When the event was given up, Unix milliseconds.
    pub given_up_at_ms: u64,
}

/// `POST /v1/events/resend`: which events that were given up are sent again. Exactly one
/// field says it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResendRequest {
    /// The event with this id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_id: Option<String>,
    /// All events of this merchant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mch: Option<String>,
    /// All events of this shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u16>,
}

/// A payment's time line.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Explain {
    /// Merchant.
    pub mch_id: String,
    /// Its number.
    pub out_trade_no: String,
    /// Our number.
    pub transaction_id: String,
    /// Shard.
    pub shard: u16,
    /// State.
    pub state: String,
    /// Why it is so.
    pub reason: String,
    /// Amount asked, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: String,
    /// Given back, minor units.
    pub refunded: i64,
    /// Reserved by refunds under way, minor units.
    pub reserved: i64,
    /// What is known of the newest attempt's money.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub said: Option<Said>,
    /// There is no payment: the number was cancelled before its pay came. A pay that was signed
    /// before the cancel is answered CLOSED until then, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shut_until_ms: Option<u64>,
    /// Records of the payment, in log order.
    pub records: Vec<ExplainRecord>,
    /// The log no longer reaches back to the payment's beginning: records are
    /// missing, the state is not.
    #[serde(default)]
    pub beginning_gone: bool,
    /// The log is long: only records from around the payment's own times are here.
    #[serde(default)]
    pub excerpt: bool,
}

/// One record of a time line.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ExplainRecord {
    /// Log index of its block.
    pub index: u64,
    /// Term.
    pub term: u64,
    /// Unix milliseconds, as the leader stamped it.
    pub at_ms: u64,
    /// Kind.
    pub kind: String,
    /// What it says.
    pub text: String,
}

/// `GET /v1/merchant`: keys without their material.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MerchantView {
    /// Id.
    pub id: String,
    /// What it may do at present.
    pub status: StatusSpec,
    /// Who suspended it, if somebody did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<SuspendedBy>,
    /// Keys.
    pub keys: Vec<KeyView>,
    /// Gateways that may speak for it; empty: all.
    pub gateways: Vec<String>,
    /// Ranges; empty: all.
    pub addresses: Vec<String>,
    /// Limits in force.
    pub limits: LimitsSpec,
    /// What follows when temporary limits end, the next first; the last stays.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later: Vec<LaterLimits>,
}

/// An operator has suspended a merchant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspendedBy {
    /// Who.
    pub operator: String,
    /// Why.
    pub note: String,
    /// Since when, Unix milliseconds.
    pub since_ms: u64,
}

/// Limits that hold from a moment on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LaterLimits {
    /// Unix milliseconds.
    pub from_ms: u64,
    /// The limits.
    pub limits: LimitsSpec,
}

/// A key without its material.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyView {
    /// Id on the wire.
    pub key_id: u32,
    /// Kind.
    pub kind: KindSpec,
}

impl MerchantView {
    /// A merchant as it is at a moment.
    pub fn at(merchant: &Merchant, now_ms: u64) -> Self {
        let key = |key: &crate::engine::merchant::MerchantKey| KeyView {
            key_id: key.key_id,
            kind: key.kind.into(),
        };
        let ends = merchant.temporary.iter().map(|temporary| temporary.until_ms);
        let ends = ends.filter(|end| *end > now_ms);
        Self {
            id: merchant.mch_id.to_string(),
            status: merchant.status_now().into(),
            suspended: merchant.suspended.as_ref().map(|by| SuspendedBy {
                operator: by.operator.to_string(),
                note: by.note.to_string(),
                since_ms: by.since_ms,
            }),
            keys: merchant.keys.iter().map(key).collect(),
            gateways: merchant.gateways.iter().map(ToString::to_string).collect(),
            addresses: merchant.addresses.iter().map(format_range).collect(),
            limits: merchant.limits_at(now_ms).into(),
            later: ends
                .map(|from_ms| LaterLimits { from_ms, limits: merchant.limits_at(from_ms).into() })
                .collect(),
        }
    }
}

/// `POST /v1/merchants`: entries as `POST /v1/merchant` takes them, many at once.
#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MerchantsRequest {
    /// The entries.
    pub merchants: Vec<MerchantSpec>,
}

/// What became of one entry: either of the two.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryAnswer {
    /// Merchant.
    pub id: String,
    /// What was done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub done: Option<String>,
    /// Why nothing was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorDetail>,
}

/// `POST /v1/merchant/suspend`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SuspendRequest {
    /// Merchant.
    pub mch: String,
    /// It shall make no new payments from now on, or may again.
    pub suspended: bool,
    /// Why, at most 32 characters; may only be empty when the suspension ends.
    #[serde(default)]
    pub note: String,
}

/// `POST /v1/level/raise`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RaiseRequest {}

/// `POST /v1/limit`. Absent limits stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LimitRequest {
    /// Merchant.
    pub mch: String,
    /// When the previous limits come back, Unix milliseconds; 0: never.
    #[serde(default)]
    pub until_ms: u64,
    /// Pays per minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pay_per_minute: Option<u32>,
    /// Queries per minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query_per_minute: Option<u32>,
    /// Refunds per minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refund_per_minute: Option<u32>,
    /// Operations at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<u32>,
    /// Sum per day, minor units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daily_cap: Option<i64>,
    /// Largest single payment, minor units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub single_max: Option<i64>,
    /// Second signature from this amount, minor units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_signature_from: Option<i64>,
    /// The currency that the three amounts are for; absent: each that has none of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// The currency first loses the amounts of its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forget: bool,
    /// How far the merchant's clocks are ahead of UTC, as `+08:00`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub utc_offset: Option<String>,
}

impl LimitRequest {
    /// The engine's change.
    ///
    /// # Errors
    /// Every value that is not allowed.
    pub fn parse(&self) -> Result<LimitsChange, Vec<Problem>> {
        let mut problems = Vec::new();
        let problem =
            |key: &str, message: &str| Problem { key: key.into(), message: message.into() };
        if self.burst == Some(0) {
            problems.push(problem("burst", "0; allowed: from 1"));
        }
        if self.forget && self.currency.is_none() {
            problems.push(problem("forget", "only with currency"));
        }
        let amounts = AmountsSpec {
            daily_cap: self.daily_cap,
            single_max: self.single_max,
            second_signature_from: self.second_signature_from,
        };
        let code = self.currency.as_deref();
        let offset = self.utc_offset.as_deref();
        let change = LimitsChange {
            pay_per_minute: self.pay_per_minute,
            query_per_minute: self.query_per_minute,
            refund_per_minute: self.refund_per_minute,
            burst: self.burst,
            amounts: amounts.parse("limits", &mut problems),
            currency: code.and_then(|code| parse_currency("currency", code, &mut problems)),
            forget: self.forget,
            utc_offset_min: offset
                .and_then(|offset| parse_offset("utc_offset", offset, &mut problems)),
        };
        if problems.is_empty() { Ok(change) } else { Err(problems) }
    }
}

/// `POST /v1/decide`. The first operator's request is a proposal (status 202);
/// it is carried out when another operator sends the same decision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DecideRequest {
    /// Merchant.
    pub mch: String,
    /// Payment.
    pub out_trade_no: String,
    /// Refund, when the decision is about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
    /// Whether the money moved.
    pub success: bool,
    /// How much moved, minor units; absent: as much as the channel said, or else as
    /// was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub amount: Option<i64>,
    /// It goes back to the payer, and the payment is closed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub give_back: bool,
    /// Evidence, at most 32 characters (a ticket or file number).
    pub note: String,
}

/// `POST /v1/account`: the account that a payment service charges.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccountRequest {
    /// For this merchant's payments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mch: Option<String>,
    /// For those of all merchants of this shard that have no account of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u16>,
    /// Kind of the service.
    pub service: String,
    /// The account; empty: none.
    pub account: String,
}

/// `POST /v1/drain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// Site.
    pub site: u16,
    /// It shall not lead any shard from now on, or may again.
    pub drained: bool,
}

/// `POST /v1/ask`: ask a channel about everything that is open there.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AskRequest {
    /// Number of the channel.
    pub channel: u16,
}

/// `POST /v1/channel`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChannelRequest {
    /// Its number.
    pub channel: u16,
    /// The name that its service has from now on.
    pub name: String,
}

/// `GET /v1/channel`: a number that the log knows, whether this site has it or not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownChannel {
    /// Number.
    pub channel: u16,
    /// Name in the log, or in this site's configuration where the log has none.
    pub name: String,
    /// Payments and refunds at it that have no final state.
    pub open: u64,
}

/// `POST /v1/transfer`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Shard.
    pub shard: u16,
    /// The site that is to lead it.
    pub site: u16,
}

/// `POST /v1/member`: notes in the log who asked for what; the change itself is
/// made with `POST /v1/member/step`, shard by shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberRequest {
    /// Site.
    pub site: u16,
    /// It shall be a member that votes, or none at all.
    pub member: bool,
}

/// `POST /v1/member/step`: to be repeated until the answer says `done`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberStep {
    /// Shard.
    pub shard: u16,
    /// Site.
    pub site: u16,
    /// It shall be a member that votes, or none at all.
    pub member: bool,
}

/// The answer to a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProgress {
    /// Shard.
    pub shard: u16,
    /// It is so, and the change has ended.
    pub done: bool,
    /// How far it is.
    pub text: String,
}

/// The answer to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {
    /// What was done.
    pub done: String,
}

/// Every answer that is not a success.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    /// What went wrong.
    pub error: ErrorDetail,
}

/// Code to branch on, text to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorDetail {
    /// Code in snake_case.
    pub code: String,
    /// With the code `not_leader`: the site to ask.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<u16>,
    /// Why, and what to do.
    pub message: String,
}
