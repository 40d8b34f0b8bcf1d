//! The log records of a shard (docs/internals/state-machine.md, C2) and their bytes.
//!
//! A block is a wall stamp (u64, Unix microseconds) and a sequence of records:
//!
//! | offset | field | type |
//! |---|---|---|
//! | 0 | kind | u8 |
//! | 1 | flags | u8 |
//! | 2 | body length | u16 |
//! | 4 | microseconds since the block's stamp | u32 |
//! | 8 | body | |
//!
//! Everything is little endian; texts carry a length byte. Knows nothing of
//! the state they change. Tested by round trips over random records, by
//! truncation at every byte and by random bytes.

mod dump;
mod evidence;
mod read;
mod settings;
mod staff;
mod write;

pub use evidence::{read_evidence, write_evidence};
pub(crate) use read::{
    Body, Sequences, read_channel_name, read_limits, read_merchant, read_own_limits,
};
pub use read::{Records, is_members};
pub use settings::{EDIT_ITEMS_MAX, SettingsPut};
pub use staff::{PastEvent, StaffRecord};
pub use write::{append, split_off};
pub(crate) use write::{
    put_text, put_u16, put_u64, write_channel_name, write_limits, write_merchant, write_own_limits,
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

/// A committed block that cannot be read. The replica must stop: the log said
/// it was whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The block ends inside its stamp, a header or a body.
    #[error("the log block is truncated inside the record at offset {offset}")]
    Truncated {
        /// Offset of the record in the block.
        offset: usize,
    },
    /// No such kind.
    #[error("unknown record kind {kind} at offset {offset}")]
    UnknownKind {
        /// Offset of the record in the block.
        offset: usize,
        /// Kind found.
        kind: u8,
    },
    /// A field is outside its table or range, or the body has bytes left over.
    #[error("record of kind {kind} at offset {offset} has an invalid body")]
    InvalidBody {
        /// Offset of the record in the block.
        offset: usize,
        /// Kind of the record.
        kind: u8,
    },
}

/// B: an order accepted and its first attempt started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Begin<'a> {
    /// Payment sequence.
    pub sequence: u64,
    /// Ordinal of the attempt: 1, unless the payment is adopted.
    pub ordinal: u8,
    /// Merchant.
    pub mch_id: MchId,
    /// The merchant's number.
    pub out_trade_no: OutTradeNo,
    /// Order digest.
    pub digest: [u8; 16],
    /// Content fingerprint.
    pub fingerprint: [u8; 16],
    /// Amount.
    pub amount: Amount,
    /// Currency.
    pub currency: Currency,
    /// Method.
    pub method: Method,
    /// Scene.
    pub scene: Scene,
    /// Channel of the first attempt.
    pub channel: u16,
    /// Gateway that brought it.
    pub gateway: u16,
    /// Expiry, Unix milliseconds.
    pub time_expire_ms: u64,
    /// Hash of the payer token.
    pub payer_hash: u64,
    /// Hash of the device id.
    pub device_hash: u64,
    /// Outcome events wanted.
    pub notify: bool,
    /// A second signature was given.
    pub second_signature: bool,
    /// Its number was shut for an earlier pay, but this pay was signed after the cancel.
    pub behind_cancel: bool,
    /// The numbers of the attempt's refunds follow from the merchant's. From level 5 on.
    pub hashed_refunds: bool,
    /// What sets it apart from an ordinary payment. From level 8 on.
    pub flags: PayFlags,
    /// Set where a payment service may charge it, or a risk rule needs the address. From level 3 on.
    pub service: Option<ForService<'a>>,
    /// Remaining content, opaque.
    pub content: &'a [u8],
}

/// The data that a payment service needs about a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForService<'a> {
    /// The account that the first attempt charges; empty: its channel has no accounts.
    pub account: &'a str,
    /// The payer's address, IPv4 mapped into IPv6; all zero when unknown.
    pub client_ip: [u8; 16],
    /// The trace number of the first attempt, at a card channel. From level 7 on.
    pub trace: Option<u32>,
}

/// A: a further attempt started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextAttempt<'a> {
    /// Payment sequence.
    pub sequence: u64,
    /// Ordinal of the attempt.
    pub ordinal: u8,
    /// Its channel.
    pub channel: u16,
    /// The account that it charges; empty: the channel has no accounts. From level 3 on.
    pub account: &'a str,
    /// As [`Begin::hashed_refunds`].
    pub hashed_refunds: bool,
    /// At a card channel: the trace number and the vault's token. From level 7 on.
    pub purchase: Option<(u32, &'a str)>,
}

/// E or Y: evidence, and the resulting states of attempt and order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Payment sequence.
    pub sequence: u64,
    /// Attempt.
    pub attempt: u8,
    /// Whether it ends a reversal (Y).
    pub cancel_result: bool,
    /// Class of the evidence.
    pub class: Class,
    /// The attempt's state from now on.
    pub attempt_state: AttemptState,
    /// The order's state from now on.
    pub order_state: OrderState,
    /// Why.
    pub reason: Reason,
    /// Amount the channel named, minor units.
    pub amount: i64,
    /// The channel's own number.
    pub channel_ref: ShortText,
    /// The offer that the payer must act on. From level 3 on.
    pub offer: Option<Arc<Offer>>,
    /// Of a success, if the provider reported it. From level 9 on.
    pub discount: Option<Discount>,
}

/// X: a cancel started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CancelStart {
    /// Payment sequence.
    pub sequence: u64,
    /// Attempt.
    pub attempt: u8,
    /// The cause of the cancel.
    pub cause: CancelCause,
    /// The attempt is being reversed from now on; else only the cancel is recorded.
    pub reversing: bool,
    /// It counts in the merchant's refund rate.
    pub counted: bool,
}

/// Z: a number was cancelled before its payment came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shut {
    /// Merchant.
    pub mch_id: MchId,
    /// The merchant's number.
    pub out_trade_no: OutTradeNo,
    /// When the cancel was signed, Unix milliseconds; 0: it was not.
    pub signed_ms: u64,
    /// When the number is free again, Unix milliseconds.
    pub until_ms: u64,
}

/// F: a refund accepted, its amount reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefundStart<'a> {
    /// Payment sequence.
    pub sequence: u64,
    /// Ordinal of the refund within the payment.
    pub ordinal: u8,
    /// The refund's purpose.
    pub kind: FollowUpKind,
    /// Attempt whose money goes back.
    pub attempt: u8,
    /// Amount.
    pub amount: Amount,
    /// The merchant's number, or the channel number of a refund of our own.
    pub out_refund_no: OutRefundNo,
    /// It counts in the merchant's refund rate.
    pub counted: bool,
    /// The channel's number of the refund, if it follows from the merchant's; for readers of the
    /// log. From level 5 on.
    pub refund_no: Option<ChannelNo>,
    /// The merchant's reason, as written; may be empty. From level 6 on.
    pub reason_text: &'a str,
    /// The receiver of a share; empty for every other kind.
    pub receiver: &'a str,
    /// At a card channel: its number and the trace number. From level 7 on.
    pub trace: Option<(u16, u32)>,
    /// Set if staff requested it. From level 8 on.
    pub by: Option<RefundedBy<'a>>,
    /// A copy of the payment, for replicas that do not have it in memory; empty if the payment was
    /// open. From level 4 on.
    pub state: &'a [u8],
}

/// Who requested a refund. It names the payment too, because the change history is written where
/// the payment may have left memory.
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
    /// Set for an external refund, which takes two operators. From level 9 on.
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
    /// Its flag in record F.
    const FLAG: u8 = 1 << 6;

    fn read(b: &mut Body<'a>) -> Option<Self> {
        let mut text = || str::from_utf8(b.text()?).ok();
        Some(Self { second: text()?, notes: [text()?, text()?] })
    }
}

impl<'a> RefundedBy<'a> {
    /// Its flag in record F.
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

/// G: a refund's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefundOutcome {
    /// Payment sequence.
    pub sequence: u64,
    /// Ordinal of the refund.
    pub ordinal: u8,
    /// Class of the evidence.
    pub class: Class,
    /// The refund's state from now on.
    pub state: RefundState,
    /// Why.
    pub reason: Reason,
    /// The channel's own number.
    pub channel_ref: ShortText,
}

/// M: an operator's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Payment sequence.
    pub sequence: u64,
    /// Attempt or refund ordinal.
    pub ordinal: u8,
    /// It is about a refund.
    pub refund: bool,
    /// The money moved.
    pub success: bool,
    /// Operator.
    pub operator: ShortText,
    /// Second operator; empty only in old logs, where not every decision needed two.
    pub second: ShortText,
    /// Evidence in their words.
    pub note: Note,
    /// The money, from level 2 on.
    pub money: Option<Money>,
    /// The second operator's evidence, from level 2 on.
    pub second_note: Note,
}

/// The amounts of a decision, as reported and as decided; minor units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Money {
    /// The amount that the channel reported; 0: none, or unknown.
    pub said: i64,
    /// The amount that moved according to the operators; 0: nothing.
    pub moved: i64,
    /// It goes back, and the payment is closed.
    pub give_back: bool,
}

/// A merchant created or replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MerchantPut {
    /// Operator.
    pub operator: ShortText,
    /// The record.
    pub merchant: Merchant,
}

/// A merchant's complete new limits. Level 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitsPut {
    /// Operator.
    pub operator: ShortText,
    /// Merchant.
    pub mch_id: MchId,
    /// New limits.
    pub limits: Limits,
    /// When the previous ones come back, Unix milliseconds; 0: never.
    pub until_ms: u64,
}

/// A change to some of a merchant's limits. From level 2 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitsEdit {
    /// Operator.
    pub operator: ShortText,
    /// Merchant.
    pub mch_id: MchId,
    /// The changes.
    pub change: LimitsChange,
    /// When the change ends, Unix milliseconds; 0: never.
    pub until_ms: u64,
}

/// H: a merchant is suspended or resumed. From level 2 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspend {
    /// Operator.
    pub operator: ShortText,
    /// Merchant.
    pub mch_id: MchId,
    /// Why.
    pub note: Note,
    /// It makes no new payments from now on.
    pub suspended: bool,
}

/// W: a merchant's account at a kind of payment service. From level 3 on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountPut {
    /// Operator.
    pub operator: ShortText,
    /// The merchant; `None`: all that have none of their own.
    pub mch_id: Option<MchId>,
    /// Kind of the service.
    pub kind: ShortText,
    /// The account; empty: none.
    pub account: Box<str>,
}

/// Whether a site may lead shards. Only in the log of shard 0, valid for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteDrain {
    /// Operator.
    pub operator: ShortText,
    /// Site, from 1 and below 64.
    pub site: u8,
    /// It shall not lead from now on.
    pub drained: bool,
}

/// D: whether a channel gets new charges. Only in the log of shard 0, valid for all. From level 6 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelDrain {
    /// Operator.
    pub operator: ShortText,
    /// Channel, from 1.
    pub channel: u16,
    /// It gets none from now on.
    pub drained: bool,
}

/// d: schedules or cancels maintenance windows. Only in the log of shard 0. From level 11 on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChannelMaintenance {
    /// Operator.
    pub operator: ShortText,
    /// Channel, from 1.
    pub channel: u16,
    /// `false` cancels them.
    pub scheduled: bool,
    /// The windows.
    pub periods: Vec<Period>,
}

/// An operator asked to add a site to the cluster, or to remove it. Only in the log of shard 0; the
/// changes themselves are [`Members`] records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteMember {
    /// Operator.
    pub operator: ShortText,
    /// Site, from 1 and below 64.
    pub site: u8,
    /// It shall be a member.
    pub member: bool,
}

/// C: a change of the sites that hold the shard. Alone in its block, which is
/// an entry of consensus and means nothing to payments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Members<'a> {
    /// The operator who asked for it; empty: the replicas themselves, ending a change.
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
    /// It votes.
    pub const VOTER: u8 = 0;
    /// It is no longer a member.
    pub const REMOVED: u8 = 1;
    /// It gets the log and has no vote.
    pub const LEARNER: u8 = 2;

    /// The name in dumps.
    pub fn name(kind: u8) -> &'static str {
        match kind {
            VOTER => "voter",
            REMOVED => "removed",
            _ => "learner",
        }
    }
}

/// K: the service name of a channel number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelNamed {
    /// The operator who renamed it; empty: the leader logged the name by itself.
    pub operator: ShortText,
    /// The number and the name.
    pub name: ChannelName,
}

/// One record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record<'a> {
    /// B, first attempt.
    Begin(Begin<'a>),
    /// B, further attempt.
    NextAttempt(NextAttempt<'a>),
    /// E and Y.
    Outcome(Outcome),
    /// X.
    CancelStart(CancelStart),
    /// F.
    RefundStart(RefundStart<'a>),
    /// G.
    RefundOutcome(RefundOutcome),
    /// U: an attempt is in doubt.
    Doubt {
        /// Payment sequence.
        sequence: u64,
        /// Attempt.
        attempt: u8,
    },
    /// e: an abandoned attempt's trade needs no further close. From level 12 on.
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
        /// Acknowledged by a subscriber.
        taken: bool,
    },
    /// R: an event that was given up is sent again.
    SentAgain {
        /// Event.
        event_id: u64,
        /// The operator who asked for it; empty in all but the last record of a command.
        operator: ShortText,
    },
    /// a.
    Staff(StaffRecord<'a>),
    /// M.
    Decision(Box<Decision>),
    /// Merchant record.
    MerchantPut(Box<MerchantPut>),
    /// Limits record.
    LimitsPut(LimitsPut),
    /// Limits record that holds only the changes.
    LimitsEdit(LimitsEdit),
    /// H.
    Suspend(Suspend),
    /// W.
    AccountPut(AccountPut),
    /// O.
    SettingsPut(Box<SettingsPut>),
    /// Site record.
    SiteDrain(SiteDrain),
    /// Membership request.
    SiteMember(SiteMember),
    /// C.
    Members(Members<'a>),
    /// K.
    ChannelNamed(ChannelNamed),
    /// D.
    ChannelDrain(ChannelDrain),
    /// d.
    ChannelMaintenance(ChannelMaintenance),
    /// T: later records take their trace numbers from another range. From level 8 on.
    TraceRange {
        /// The card channel.
        channel: u16,
        /// Its new range.
        range: TraceRange,
    },
    /// V: the rules of this level hold from here on. Alone in its block. From level 9 on, a new
    /// log's may bring a namespace.
    Level(u16, Namespace),
    /// Z.
    Shut(Shut),
    /// I: a part of the log may be lost, so the ids of later payments and events count from this
    /// number. From level 5 on.
    FirstId(u64),
    /// Q. From level 9 on.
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
    pub(super) const SENT_AGAIN: u8 = b'R';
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
    pub(super) const SHUT: u8 = b'Z';
    pub(super) const RESTORE: u8 = b'Q';
    pub(super) const FIRST_ID: u8 = b'I';
    pub(super) const CHANNEL_NAMED: u8 = b'K';
    pub(super) const CHANNEL_DRAIN: u8 = b'D';
    pub(super) const CHANNEL_MAINTENANCE: u8 = b'd';
}

/// Most sites of a cluster, plus one: a bit each in a word.
pub const SITES_END: u8 = 64;

/// Most keys of a merchant.
pub const KEYS_MAX: usize = 2;
/// Longest key material, bytes.
pub const KEY_MATERIAL_MAX: usize = 128;
/// Most gateway names, and most address ranges, of a merchant.
pub const RANGES_MAX: usize = 16;

impl Record<'_> {
    /// The channel and the trace number that it takes there.
    #[inline]
    pub fn trace(&self) -> Option<(u16, u32)> {
        match self {
            Self::Begin(r) => Some((r.channel, r.service.as_ref()?.trace?)),
            Self::NextAttempt(r) => Some((r.channel, r.purchase?.0)),
            Self::RefundStart(r) => r.trace,
            _ => None,
        }
    }

    /// Appends the record, made at `wall_us`, to an open block.
    pub fn append(&self, wall_us: u64, block: &mut Vec<u8>) {
        append(block, wall_us, self);
    }

    /// The record's name in dumps and time lines.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Begin(r) if r.is_marker() && r.time_expire_ms == 0 => "link_closed",
            Self::Begin(r) if r.is_marker() => "link",
            Self::Begin(_) => "begin",
            Self::NextAttempt(_) => "attempt",
            Self::Outcome(r) if r.class == Class::Noted => "noted",
            Self::Outcome(r) if r.attempt_state == AttemptState::Awaiting => "awaiting",
            Self::Outcome(r) if r.class == Class::RouteEnded => "route_end",
            // The attempt was MANUAL, and the channel answers again.
            Self::Outcome(r)
                if matches!(r.attempt_state, AttemptState::Unknown | AttemptState::Reversing) =>
            {
                "reopened"
            }
            Self::Outcome(_) => "end",
            Self::CancelStart(_) => "cancel",
            Self::RefundStart(_) => "refund",
            Self::RefundOutcome(r) if r.state == RefundState::Processing => "refund_reopened",
            Self::RefundOutcome(_) => "refund_end",
            Self::Doubt { .. } => "doubt",
            Self::TradeEnd { .. } => "trade_end",
            Self::Delivered { .. } => "delivered",
            Self::SentAgain { .. } => "sent_again",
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
            Self::Shut(_) => "shut",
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
            Self::RefundStart(r) => Some(r.sequence),
            Self::RefundOutcome(r) => Some(r.sequence),
            Self::Staff(r) => Some(r.sequence),
            Self::Decision(r) => Some(r.sequence),
            Self::Doubt { sequence, .. } | Self::TradeEnd { sequence, .. } => Some(*sequence),
            Self::Delivered { event_id, .. } | Self::SentAgain { event_id, .. } => {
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
            | Self::Shut(_) => None,
        }
    }
}
