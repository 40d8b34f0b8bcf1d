//! The log records of a shard (docs/internals/state-machine.md, C2) and their encoding.
//!
//! A block is one Raft entry: a timestamp (u64, Unix microseconds) and a sequence of records:
//!
//! | offset | field | type |
//! |---|---|---|
//! | 0 | kind | u8 |
//! | 1 | flags | u8 |
//! | 2 | body length | u16 |
//! | 4 | microseconds since the block's timestamp | u32 |
//! | 8 | body | |
//!
//! Integers are little endian, and texts begin with a length byte. A record's kind is an ASCII
//! letter, by which comments name it ("record B"). "Level" means the format level, and an ordinal
//! numbers an attempt or refund within its payment. "Order" and "payment" mean the same.

mod dump;
mod evidence;
mod read;
mod settings;
mod staff;
mod write;

pub use evidence::{read_evidence, write_evidence};
pub(crate) use read::{
    Body, Sequences, read_channel_name, read_extra_limits, read_limits, read_merchant,
};
pub use read::{Records, is_members};
pub use settings::{EDIT_ITEMS_MAX, SettingsPut};
pub use staff::{PastEvent, StaffRecord};
pub use write::{append, split_off};
pub(crate) use write::{
    put_text, put_u16, put_u64, write_channel_name, write_extra_limits, write_limits,
    write_merchant,
};

use crate::config::TraceRange;
use crate::input::Discount;
use crate::merchant::{Limits, LimitsChange, Merchant};
use crate::order::{AttemptState, CancelCause, Class, FollowUpKind, PayFlags};
use crate::text::Note;
use crate::{ChannelName, Namespace, Period, RestoreRecord};
use protocol::code::{Method, OrderState, Reason, RefundState, Scene};
use protocol::id::{ChannelNo, MchId, OutRefundNo, OutTradeNo, ShortText};
use protocol::message::Offer;
use protocol::money::{Amount, Currency};
use std::sync::Arc;

/// Why a committed block cannot be decoded. The log held it intact, so the replica must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The block ends inside its timestamp, a header or a body.
    #[error("the log block is truncated inside the record at offset {offset}")]
    Truncated {
        /// Offset of the record in the block.
        offset: usize,
    },
    /// The record's kind is unknown.
    #[error("unknown record kind {kind} at offset {offset}")]
    UnknownKind {
        /// Offset of the record in the block.
        offset: usize,
        /// Kind found.
        kind: u8,
    },
    /// A field has an unknown or out-of-range value, or the body has bytes left over.
    #[error("record of kind {kind} at offset {offset} has an invalid body")]
    InvalidBody {
        /// Offset of the record in the block.
        offset: usize,
        /// Kind of the record.
        kind: u8,
    },
}

/// Record B: an order was accepted, and its first attempt starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Begin<'a> {
    /// The payment's sequence number in its shard.
    pub sequence: u64,
    /// The attempt's ordinal: 1, unless this record recreates a payment that a restore lost.
    pub ordinal: u8,
    /// Merchant.
    pub mch_id: MchId,
    /// The order ID.
    pub out_trade_no: OutTradeNo,
    /// The hash of the merchant ID and order ID, by which payments are indexed.
    pub digest: [u8; 16],
    /// The hash of the request's immutable content, which a retry must match.
    pub fingerprint: [u8; 16],
    /// Amount.
    pub amount: Amount,
    /// Currency.
    pub currency: Currency,
    /// How the payer pays.
    pub method: Method,
    /// Where the payer pays.
    pub scene: Scene,
    /// Channel of the first attempt.
    pub channel: u16,
    /// The gateway that sent the request.
    pub gateway: u16,
    /// Expiry, Unix milliseconds.
    pub time_expire_ms: u64,
    /// Hash of the payer token.
    pub payer_hash: u64,
    /// Hash of the device id.
    pub device_hash: u64,
    /// Whether the payment's outcomes produce events.
    pub notify: bool,
    /// Whether the request had a valid second signature.
    pub second_signature: bool,
    /// Whether the order ID was cancelled before this request came, but the cancel does not apply
    /// because the request was signed later.
    pub after_cancel: bool,
    /// Whether the refund IDs sent to the provider derive from the merchant's. From level 5 on.
    pub hashed_refunds: bool,
    /// Marks special payments, such as authorisations. From level 8 on.
    pub flags: PayFlags,
    /// Set if a provider may charge the payment, or a risk rule needs the payer's IP address. From
    /// level 3 on.
    pub provider: Option<ProviderData<'a>>,
    /// The request's remaining fields, still encoded.
    pub content: &'a [u8],
}

/// The data that a provider needs about a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProviderData<'a> {
    /// The first attempt's receiving account, or empty if its channel has no accounts.
    pub account: &'a str,
    /// The payer's address, IPv4 mapped into IPv6; all zero when unknown.
    pub client_ip: [u8; 16],
    /// The first attempt's ISO 8583 trace number (STAN), at a card channel. From level 7 on.
    pub trace: Option<u32>,
}

/// Record A: a further attempt starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextAttempt<'a> {
    /// Payment sequence.
    pub sequence: u64,
    /// Ordinal of the attempt.
    pub ordinal: u8,
    /// The attempt's channel.
    pub channel: u16,
    /// The receiving account, or empty if the channel has no accounts. From level 3 on.
    pub account: &'a str,
    /// As [`Begin::hashed_refunds`].
    pub hashed_refunds: bool,
    /// At a card channel: the trace number and the vault's token. From level 7 on.
    pub purchase: Option<(u32, &'a str)>,
}

/// Record E or Y: a channel's response, and the resulting states of attempt and order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Payment sequence.
    pub sequence: u64,
    /// The attempt's ordinal.
    pub attempt: u8,
    /// Whether this is the result of a reversal (record Y).
    pub is_reversal: bool,
    /// The classification of the response.
    pub class: Class,
    /// The attempt's state from now on.
    pub attempt_state: AttemptState,
    /// The order's state from now on.
    pub order_state: OrderState,
    /// The reason for the new state.
    pub reason: Reason,
    /// The amount that the channel reported, in minor units.
    pub amount: i64,
    /// The provider's transaction ID or result code.
    pub channel_ref: ShortText,
    /// The offer that the payer must act on. From level 3 on.
    pub offer: Option<Arc<Offer>>,
    /// The discount on a successful charge, if the provider reported it. From level 9 on.
    pub discount: Option<Discount>,
}

/// Record X: a cancellation starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CancelStart {
    /// Payment sequence.
    pub sequence: u64,
    /// The attempt's ordinal.
    pub attempt: u8,
    /// The cause of the cancel.
    pub cause: CancelCause,
    /// Whether the attempt's reversal starts. Otherwise only the cancel is recorded.
    pub reversing: bool,
    /// Whether the cancel counts towards the merchant's refund rate limit.
    pub counted: bool,
}

/// Record Z: an order ID is blocked, because it was cancelled before its payment arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TombstonePut {
    /// Merchant.
    pub mch_id: MchId,
    /// The order ID.
    pub out_trade_no: OutTradeNo,
    /// When the cancel was signed, in Unix milliseconds, or 0 to block pays signed at any time.
    pub signed_ms: u64,
    /// When the order ID is free again, in Unix milliseconds.
    pub until_ms: u64,
}

/// Record F: a *follow-up* (refund, capture or profit share) starts. A refund reserves its amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowUpStart<'a> {
    /// Payment sequence.
    pub sequence: u64,
    /// Ordinal of the refund within the payment.
    pub ordinal: u8,
    /// The refund's purpose.
    pub kind: FollowUpKind,
    /// The ordinal of the attempt whose charge is refunded.
    pub attempt: u8,
    /// Amount.
    pub amount: Amount,
    /// The merchant's refund ID or, if payswitch started the refund, the ID that it sends.
    pub out_refund_no: OutRefundNo,
    /// Whether the refund counts towards the merchant's refund rate limit.
    pub counted: bool,
    /// The refund ID sent to the channel, if it derives from the merchant's. It is stored for
    /// readers of the log, from level 5 on.
    pub refund_no: Option<ChannelNo>,
    /// The merchant's reason, as written; may be empty. From level 6 on.
    pub reason_text: &'a str,
    /// The receiver of a share; empty for every other kind.
    pub receiver: &'a str,
    /// The channel ID and trace number, at a card channel. From level 7 on.
    pub trace: Option<(u16, u32)>,
    /// Set if staff requested the refund. From level 8 on.
    pub by: Option<RefundedBy<'a>>,
    /// A copy of the payment, for replicas that do not have it in memory; empty if the payment was
    /// open. From level 4 on.
    pub payment_copy: &'a [u8],
}

/// The member of staff who requested a refund. The payment is identified too, because it may have
/// left memory when the audit trail of staff actions is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefundedBy<'a> {
    /// The member of staff.
    pub operator: &'a str,
    /// The merchant.
    pub mch_id: &'a str,
    /// The order ID.
    pub out_trade_no: &'a str,
    /// The payment's currency.
    pub currency: Currency,
    /// Set for a refund made outside payswitch, which takes two operators. From level 9 on.
    pub confirmation: Option<Confirmation<'a>>,
}

/// The second operator of an external refund, and the evidence of both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation<'a> {
    /// The second operator.
    pub second: &'a str,
    /// The first operator's note, and the second's.
    pub notes: [&'a str; 2],
}

impl<'a> Confirmation<'a> {
    /// The flag in record F that announces these fields.
    const FLAG: u8 = 1 << 6;

    fn read(b: &mut Body<'a>) -> Option<Self> {
        let mut text = || str::from_utf8(b.text()?).ok();
        Some(Self { second: text()?, notes: [text()?, text()?] })
    }
}

impl<'a> RefundedBy<'a> {
    /// The flag in record F that announces these fields.
    const FLAG: u8 = 1 << 7;

    fn flags(&self) -> u8 {
        Self::FLAG | self.confirmation.map_or(0, |_| Confirmation::FLAG)
    }

    fn write(&self, b: &mut Vec<u8>) {
        for text in [self.operator, self.mch_id, self.out_trade_no, self.currency.as_str()] {
            put_text(b, text.as_bytes());
        }
        for text in self.confirmation.iter().flat_map(|it| [it.second, it.notes[0], it.notes[1]]) {
            put_text(b, text.as_bytes());
        }
    }

    fn read(b: &mut Body<'a>, flags: u8) -> Option<Self> {
        Some(Self {
            operator: str::from_utf8(b.text()?).ok()?,
            mch_id: str::from_utf8(b.text()?).ok()?,
            out_trade_no: str::from_utf8(b.text()?).ok()?,
            currency: Currency::new(b.text()?.try_into().ok()?)?,
            confirmation: match flags & Confirmation::FLAG {
                0 => None,
                _ => Some(Confirmation::read(b)?),
            },
        })
    }
}

/// Record G: a refund's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowUpOutcome {
    /// Payment sequence.
    pub sequence: u64,
    /// Ordinal of the refund.
    pub ordinal: u8,
    /// The classification of the response.
    pub class: Class,
    /// The refund's state from now on.
    pub state: RefundState,
    /// The reason for the new state.
    pub reason: Reason,
    /// The provider's transaction ID or result code.
    pub channel_ref: ShortText,
}

/// Record M: the operators' decision on a MANUAL attempt or refund.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Payment sequence.
    pub sequence: u64,
    /// Attempt or refund ordinal.
    pub ordinal: u8,
    /// Whether the decision is about a refund rather than an attempt.
    pub is_refund: bool,
    /// Whether the money moved.
    pub success: bool,
    /// Operator.
    pub operator: ShortText,
    /// Second operator; empty only in old logs, where not every decision needed two.
    pub second: ShortText,
    /// The first operator's evidence.
    pub note: Note,
    /// The amounts, from level 2 on.
    pub money: Option<Money>,
    /// The second operator's evidence, from level 2 on.
    pub second_note: Note,
}

/// The amounts of a decision, as reported and as decided; minor units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Money {
    /// The amount that the channel reported, or 0 if there is none or it is unknown.
    pub reported: i64,
    /// The amount that moved according to the operators, which may be 0.
    pub moved: i64,
    /// Whether that amount is refunded and the payment closed.
    pub refund_payer: bool,
}

/// Record P: a merchant is created or replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MerchantPut {
    /// Operator.
    pub operator: ShortText,
    /// The merchant's new entry.
    pub merchant: Merchant,
}

/// Record L at level 1: a merchant's complete new limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitsPut {
    /// Operator.
    pub operator: ShortText,
    /// Merchant.
    pub mch_id: MchId,
    /// New limits.
    pub limits: Limits,
    /// When the previous limits return, in Unix milliseconds, or 0 for never.
    pub until_ms: u64,
}

/// Record L from level 2 on: a change to some of a merchant's limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitsEdit {
    /// Operator.
    pub operator: ShortText,
    /// Merchant.
    pub mch_id: MchId,
    /// The changes.
    pub change: LimitsChange,
    /// When the change ends, in Unix milliseconds, or 0 for never.
    pub until_ms: u64,
}

/// Record H: a merchant is suspended or resumed. From level 2 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspend {
    /// Operator.
    pub operator: ShortText,
    /// Merchant.
    pub mch_id: MchId,
    /// The operator's reason.
    pub note: Note,
    /// Whether the merchant is barred from new payments.
    pub suspended: bool,
}

/// Record W: sets a merchant's account at a kind of provider. From level 3 on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountPut {
    /// Operator.
    pub operator: ShortText,
    /// The merchant, or `None` to set the default account.
    pub mch_id: Option<MchId>,
    /// The kind of provider.
    pub kind: ShortText,
    /// The account, or empty to remove it.
    pub account: Box<str>,
}

/// Record S: whether a site may lead shards. Shard 0 logs it for all shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteDrain {
    /// Operator.
    pub operator: ShortText,
    /// Site, from 1 and below 64.
    pub site: u8,
    /// Whether the site is barred from leading.
    pub drained: bool,
}

/// Record D: whether a channel gets new charges. Shard 0 logs it for all. From level 6 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelDrain {
    /// Operator.
    pub operator: ShortText,
    /// Channel, from 1.
    pub channel: u16,
    /// Whether the channel is barred from new charges.
    pub drained: bool,
}

/// Record d: schedules or cancels maintenance windows. Only in shard 0, from level 11 on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChannelMaintenance {
    /// Operator.
    pub operator: ShortText,
    /// Channel, from 1.
    pub channel: u16,
    /// `true` schedules the windows, and `false` cancels them.
    pub scheduled: bool,
    /// The windows.
    pub periods: Vec<Period>,
}

/// Record J: an operator's request to add a site to the cluster, or to remove it. Only in the log
/// of shard 0; the changes themselves are [`Members`] records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteMember {
    /// Operator.
    pub operator: ShortText,
    /// Site, from 1 and below 64.
    pub site: u8,
    /// `true` adds the site, and `false` removes it.
    pub member: bool,
}

/// Record C: a change of the shard's Raft membership. It is alone in its block, and does not affect
/// payments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Members<'a> {
    /// The requesting operator, or empty if the replicas are completing a change themselves.
    pub operator: ShortText,
    /// Made by `recover --force-quorum`, without a majority.
    pub forced: bool,
    /// The Raft transition: 0 automatic, 1 joint consensus that ends by itself, 2 joint consensus
    /// that a record ends.
    pub transition: u8,
    /// Pairs of a site's new role (one of [`members`]) and the site.
    pub changes: &'a [[u8; 2]],
}

/// A site's new role in a [`Members`] record.
pub mod members {
    /// The site is a voter.
    pub const VOTER: u8 = 0;
    /// The site is no longer a member.
    pub const REMOVED: u8 = 1;
    /// The site receives the log but has no vote.
    pub const LEARNER: u8 = 2;

    /// Returns the role's name in dumps.
    pub fn name(kind: u8) -> &'static str {
        match kind {
            VOTER => "voter",
            REMOVED => "removed",
            _ => "learner",
        }
    }
}

/// Record K: binds a channel ID to a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelNamed {
    /// The operator who renamed the channel, or empty if the leader logged the name by itself.
    pub operator: ShortText,
    /// The channel's ID and name.
    pub name: ChannelName,
}

/// A log record. Each variant's comment begins with the letter that encodes its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record<'a> {
    /// B: a new payment and its first attempt.
    Begin(Begin<'a>),
    /// A: a further attempt.
    NextAttempt(NextAttempt<'a>),
    /// E or Y: the outcome of an attempt or of its reversal.
    Outcome(Outcome),
    /// X: the start of a cancellation.
    CancelStart(CancelStart),
    /// F: the start of a refund or other follow-up.
    FollowUpStart(FollowUpStart<'a>),
    /// G: the outcome of a follow-up.
    FollowUpOutcome(FollowUpOutcome),
    /// U: an attempt is in doubt.
    Doubt {
        /// Payment sequence.
        sequence: u64,
        /// Attempt.
        attempt: u8,
    },
    /// e: a provider's order whose offer was never shown needs no more closes. From level 12 on.
    TradeEnd {
        /// Payment sequence.
        sequence: u64,
        /// Attempt.
        attempt: u8,
    },
    /// N: an event was acknowledged, or given up.
    Delivered {
        /// Event.
        event_id: u64,
        /// Whether a subscriber acknowledged the event.
        acked: bool,
    },
    /// R: an event that was given up is sent again.
    Resent {
        /// Event.
        event_id: u64,
        /// The requesting operator; empty in all but the last record of a command.
        operator: ShortText,
    },
    /// a: staff closed a payment or resent its event.
    Staff(StaffRecord<'a>),
    /// M: the operators' decision.
    Decision(Box<Decision>),
    /// P: a merchant's entry.
    MerchantPut(Box<MerchantPut>),
    /// L: a merchant's complete limits.
    LimitsPut(LimitsPut),
    /// L: changes to a merchant's limits.
    LimitsEdit(LimitsEdit),
    /// H: a merchant is suspended or resumed.
    Suspend(Suspend),
    /// W: a merchant's account.
    AccountPut(AccountPut),
    /// O: changes to settings and accounts.
    SettingsPut(Box<SettingsPut>),
    /// S: a site is drained or undrained.
    SiteDrain(SiteDrain),
    /// J: a request to change the membership.
    SiteMember(SiteMember),
    /// C: a change of the membership.
    Members(Members<'a>),
    /// K: a channel's name.
    ChannelNamed(ChannelNamed),
    /// D: a channel is drained or undrained.
    ChannelDrain(ChannelDrain),
    /// d: a channel's maintenance windows.
    ChannelMaintenance(ChannelMaintenance),
    /// T: later records take their trace numbers from another range. From level 8 on.
    TraceRange {
        /// The card channel.
        channel: u16,
        /// Its new range.
        range: TraceRange,
    },
    /// V: this format level applies from here on. The record is alone in its block. From level 9
    /// on, it may set a new log's namespace: the mask of the IDs that providers see.
    Level(u16, Namespace),
    /// Z: a blocked order ID.
    Tombstone(TombstonePut),
    /// I: a part of the log may be lost, so the IDs of later payments and events count from this
    /// value. From level 5 on.
    FirstId(u64),
    /// Q: a step of a restore. From level 9 on.
    Restore(RestoreRecord),
}

/// A record with its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamped<'a> {
    /// Unix microseconds.
    pub at_us: u64,
    /// The record.
    pub record: Record<'a>,
}

const STAMP_LEN: usize = 8;
const HEADER_LEN: usize = 8;

mod kind {
    pub(super) const BEGIN: u8 = b'B';
    pub(super) const NEXT_ATTEMPT: u8 = b'A';
    pub(super) const EVIDENCE: u8 = b'E';
    pub(super) const CANCEL_START: u8 = b'X';
    pub(super) const CANCEL_RESULT: u8 = b'Y';
    pub(super) const REFUND_START: u8 = b'F';
    pub(super) const REFUND_OUTCOME: u8 = b'G';
    pub(super) const DOUBT: u8 = b'U';
    pub(super) const TRADE_END: u8 = b'e';
    pub(super) const DELIVERED: u8 = b'N';
    pub(super) const RESENT: u8 = b'R';
    pub(super) const STAFF: u8 = b'a';
    pub(super) const DECISION: u8 = b'M';
    pub(super) const MERCHANT_PUT: u8 = b'P';
    pub(super) const LIMITS_PUT: u8 = b'L';
    pub(super) const SUSPEND: u8 = b'H';
    pub(super) const ACCOUNT_PUT: u8 = b'W';
    pub(super) const SETTINGS_PUT: u8 = b'O';
    pub(super) const SITE_DRAIN: u8 = b'S';
    pub(super) const SITE_MEMBER: u8 = b'J';
    pub(super) const MEMBERS: u8 = b'C';
    pub(super) const LEVEL: u8 = b'V';
    pub(super) const TRACE_RANGE: u8 = b'T';
    pub(super) const TOMBSTONE: u8 = b'Z';
    pub(super) const RESTORE: u8 = b'Q';
    pub(super) const FIRST_ID: u8 = b'I';
    pub(super) const CHANNEL_NAMED: u8 = b'K';
    pub(super) const CHANNEL_DRAIN: u8 = b'D';
    pub(super) const CHANNEL_MAINTENANCE: u8 = b'd';
    pub(super) const ALL: &[u8] = b"BAEXYFGUeNRaMPLHWOSJCVTZQIKDd";
}

/// The exclusive upper bound of site IDs, so that a set of sites fits into a `u64`.
pub const SITES_END: u8 = 64;

/// The maximum number of keys per merchant.
pub const KEYS_MAX: usize = 2;
/// The maximum length of key material, in bytes.
pub const KEY_MATERIAL_MAX: usize = 128;
/// The maximum number of gateway names, and of address ranges, per merchant.
pub const RANGES_MAX: usize = 16;

impl Record<'_> {
    /// Returns the channel and the trace number that this record allocates, if any.
    #[inline]
    pub fn trace(&self) -> Option<(u16, u32)> {
        match self {
            Self::Begin(r) => Some((r.channel, r.provider.as_ref()?.trace?)),
            Self::NextAttempt(r) => Some((r.channel, r.purchase?.0)),
            Self::FollowUpStart(r) => r.trace,
            _ => None,
        }
    }

    /// Appends the record, made at `wall_us`, to an open block.
    pub fn append(&self, wall_us: u64, block: &mut Vec<u8>) {
        append(block, wall_us, self);
    }

    /// The record's name in dumps and timelines.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Begin(r) if r.is_marker() && r.time_expire_ms == 0 => "link_closed",
            Self::Begin(r) if r.is_marker() => "link",
            Self::Begin(_) => "begin",
            Self::NextAttempt(_) => "attempt",
            Self::Outcome(r) if r.class == Class::Noted => "noted",
            Self::Outcome(r) if r.attempt_state == AttemptState::Awaiting => "awaiting",
            Self::Outcome(r) if r.class == Class::RouteEnded => "route_end",
            // The attempt was MANUAL, and the channel responds again.
            Self::Outcome(r)
                if matches!(r.attempt_state, AttemptState::Unknown | AttemptState::Reversing) =>
            {
                "reopened"
            }
            Self::Outcome(_) => "end",
            Self::CancelStart(_) => "cancel",
            Self::FollowUpStart(_) => "refund",
            Self::FollowUpOutcome(r) if r.state == RefundState::Processing => "refund_reopened",
            Self::FollowUpOutcome(_) => "refund_end",
            Self::Doubt { .. } => "doubt",
            Self::TradeEnd { .. } => "trade_end",
            Self::Delivered { .. } => "delivered",
            Self::Resent { .. } => "sent_again",
            Self::Staff(r) if r.event.is_some() => "staff_resend",
            Self::Staff(_) => "staff_close",
            Self::Decision(_) => "decided",
            Self::MerchantPut(_) => "merchant",
            Self::LimitsPut(_) => "limits",
            Self::LimitsEdit(_) => "limits_change",
            Self::Suspend(r) if r.suspended => "suspended",
            Self::Suspend(_) => "resumed",
            Self::AccountPut(_) => "account",
            Self::SettingsPut(r) if r.entry.is_some() => "merchant",
            Self::SettingsPut(_) => "settings",
            Self::SiteDrain(_) => "site",
            Self::SiteMember(_) => "member",
            Self::Members(_) => "members",
            Self::ChannelNamed(_) => "channel",
            Self::ChannelDrain(_) => "channel_drain",
            Self::ChannelMaintenance(_) => "channel_maintenance",
            Self::TraceRange { .. } => "trace_range",
            Self::Level(..) => "level",
            Self::Tombstone(_) => "shut",
            Self::FirstId(_) => "ids",
            Self::Restore(_) => "restore",
        }
    }

    /// The payment the record is about.
    pub fn sequence(&self) -> Option<u64> {
        match self {
            Self::Begin(r) => Some(r.sequence),
            Self::NextAttempt(r) => Some(r.sequence),
            Self::Outcome(r) => Some(r.sequence),
            Self::CancelStart(r) => Some(r.sequence),
            Self::FollowUpStart(r) => Some(r.sequence),
            Self::FollowUpOutcome(r) => Some(r.sequence),
            Self::Staff(r) => Some(r.sequence),
            Self::Decision(r) => Some(r.sequence),
            Self::Doubt { sequence, .. } | Self::TradeEnd { sequence, .. } => Some(*sequence),
            Self::Delivered { event_id, .. } | Self::Resent { event_id, .. } => {
                Some(crate::state::outbox::event_payment(*event_id))
            }
            Self::MerchantPut(_)
            | Self::LimitsPut(_)
            | Self::LimitsEdit(_)
            | Self::Suspend(_)
            | Self::AccountPut(_)
            | Self::SettingsPut(_)
            | Self::SiteDrain(_)
            | Self::SiteMember(_)
            | Self::Members(_)
            | Self::ChannelNamed(_)
            | Self::ChannelDrain(_)
            | Self::ChannelMaintenance(_)
            | Self::TraceRange { .. }
            | Self::Level(..)
            | Self::FirstId(_)
            | Self::Restore(_)
            | Self::Tombstone(_) => None,
        }
    }
}
