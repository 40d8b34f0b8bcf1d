//! The records of payments, attempts and refunds.
//!
//! An order is one fixed-size record. Fields under `live` are the leader's view of what is
//! proposed or under way: they are volatile, never hashed and never decide how a record is applied.

use super::context::ContextFlags;
use super::store::slab::NIL;
use protocol::code::{Method, OrderState, Reason, RefundState, Scene};
use protocol::id::{OutRefundNo, OutTradeNo, ShortText};
use protocol::money::Currency;
use std::sync::Arc;

pub use super::follow_up::FollowUpKind;
pub(super) use super::follow_up::REVERSAL_ORDINAL;
pub use super::pay_flags::PayFlags;

/// States of an attempt (docs/internals/state-machine.md, C3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum AttemptState {
    /// Durable; may have been sent.
    Started = 1,
    /// The payer must act.
    Awaiting = 2,
    /// Charged. Definitive.
    Succeeded = 3,
    /// Declined. Definitive.
    Declined = 4,
    /// Proven not to stand and never to stand. Definitive.
    Void = 5,
    /// In doubt: the outcome is not known here.
    Unknown = 6,
    /// Being undone.
    Reversing = 7,
    /// Waits for operators to decide.
    Manual = 8,
}

impl AttemptState {
    /// Every state.
    pub const ALL: [Self; 8] = [
        Self::Started,
        Self::Awaiting,
        Self::Succeeded,
        Self::Declined,
        Self::Void,
        Self::Unknown,
        Self::Reversing,
        Self::Manual,
    ];

    /// Whether the state is never left.
    pub fn is_definitive(self) -> bool {
        matches!(self, Self::Succeeded | Self::Declined | Self::Void)
    }

    /// Reads the state from a record.
    pub fn from_wire(raw: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|state| *state as u8 == raw)
    }

    /// Name as logs and JSON print it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Started => "STARTED",
            Self::Awaiting => "AWAITING",
            Self::Succeeded => "SUCCEEDED",
            Self::Declined => "DECLINED",
            Self::Void => "VOID",
            Self::Unknown => "UNKNOWN",
            Self::Reversing => "REVERSING",
            Self::Manual => "MANUAL",
        }
    }
}

/// The classification of a channel statement, or of its absence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Class {
    /// Money moved, amount and currency as asked.
    Success = 1,
    /// Declined for good.
    Declined = 2,
    /// The payer must act, or the channel works on it.
    Pending = 3,
    /// No such number.
    NotFound = 4,
    /// Reversed; the number is fenced.
    Reversed = 5,
    /// Says nothing about money: busy, broken, lost, timed out.
    Silent = 6,
    /// Proof that nothing was handed to the transport.
    NotSent = 7,
    /// Money moved, but amount, currency or number differ.
    Integrity = 8,
    /// No definite answer within the budget.
    BudgetSpent = 9,
    /// No statement: the route is over, and the order ends with its attempts as they are.
    RouteEnded = 10,
    /// Contradicts a definitive state: noted, nothing changes.
    Noted = 11,
}

impl Class {
    /// Every class.
    pub const ALL: [Self; 11] = [
        Self::Success,
        Self::Declined,
        Self::Pending,
        Self::NotFound,
        Self::Reversed,
        Self::Silent,
        Self::NotSent,
        Self::Integrity,
        Self::BudgetSpent,
        Self::RouteEnded,
        Self::Noted,
    ];

    /// Reads the class from a record.
    pub fn from_wire(raw: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|class| *class as u8 == raw)
    }

    /// Name as logs and JSON print it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Success => "SUCCESS",
            Self::Declined => "DECLINED",
            Self::Pending => "PENDING",
            Self::NotFound => "NOT_FOUND",
            Self::Reversed => "REVERSED",
            Self::Silent => "SILENT",
            Self::NotSent => "NOT_SENT",
            Self::Integrity => "INTEGRITY",
            Self::BudgetSpent => "BUDGET_SPENT",
            Self::RouteEnded => "ROUTE_ENDED",
            Self::Noted => "NOTED",
        }
    }
}

/// The cause of an order's cancel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum CancelCause {
    /// No cancel.
    None = 0,
    /// The merchant, by close or reverse.
    Merchant = 1,
    /// `time_expire` passed.
    Expired = 2,
    /// The resolver gave up waiting for this attempt; the order itself is not cancelled.
    GaveUp = 3,
    /// Operators decided to give the money back. Never appears in an X record.
    Operators = 4,
}

impl CancelCause {
    /// Reads the cause from a record.
    pub fn from_wire(raw: u8) -> Option<Self> {
        [Self::None, Self::Merchant, Self::Expired, Self::GaveUp, Self::Operators]
            .into_iter()
            .find(|cause| *cause as u8 == raw)
    }

    /// Name as logs and JSON print it.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Merchant => "merchant",
            Self::Expired => "expired",
            Self::GaveUp => "gave_up",
            Self::Operators => "operators",
        }
    }

    /// Whether the order is no longer wanted.
    pub(super) fn is_cancel(self) -> bool {
        matches!(self, Self::Merchant | Self::Expired | Self::Operators)
    }

    /// The reason of a closed order.
    pub(super) fn reason(self) -> Reason {
        match self {
            Self::Expired => Reason::Expired,
            Self::Operators => Reason::Operator,
            _ => Reason::Cancelled,
        }
    }
}

/// One attempt.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    /// Index of the charged account; 0: the channel has no accounts.
    pub(super) account: u32,
    /// Unix milliseconds; 0: begun before the log kept it.
    pub(super) began_ms: u64,
    /// The amount charged, minor units; 0: nothing, or ended before the log kept it. While MANUAL:
    /// the amount that the channel reports.
    pub(super) charged: i64,
    pub(super) channel_ref: ShortText,
    pub(super) channel: u16,
    pub(super) reason: Reason,
    pub(super) ordinal: u8,
    pub(super) state: AttemptState,
    /// The class of the deciding statement; distinguishes a reversal from a "not found".
    pub(super) class: Class,
    /// A contradiction was logged.
    pub(super) noted: bool,
    /// A reversal was started: its request may stay in transit for long.
    pub(super) reversal_started: bool,
    /// The numbers of its refunds follow from the merchant's. The form never changes, or a lost
    /// refund that is sent again would get another number.
    pub(super) hashed_refunds: bool,
}

/// An attempt that a later one replaced.
pub(super) struct EarlierAttempt {
    pub(super) attempt: Attempt,
    pub(super) next: u32,
}

/// The leader's volatile view of an order.
#[derive(Clone, Copy)]
pub(super) struct Live {
    /// Reserved by refunds that are proposed.
    pub(super) reserving: i64,
    /// First waiter.
    pub(super) waiters: u32,
    /// Open case of the newest attempt.
    pub(super) case: u32,
    pub(super) waiter_count: u8,
    /// Cancel that is proposed.
    pub(super) cancelling: CancelCause,
    /// A proposed cancel reverses the newest attempt.
    pub(super) reversing: bool,
    /// A waiter is to be answered as soon as BEGIN is durable.
    pub(super) overdue: bool,
    /// An outcome is proposed.
    pub(super) ending: bool,
    /// That outcome ends the order.
    pub(super) settling: bool,
    /// The attempt's state in that outcome, unless operators have decided it.
    pub(super) becomes: Option<AttemptState>,
    /// A next attempt is proposed.
    pub(super) starting: bool,
    /// The charge is without answer and inside its time-out.
    pub(super) in_flight: bool,
}

impl Live {
    pub(super) const NONE: Self = Self {
        reserving: 0,
        waiters: NIL,
        case: NIL,
        waiter_count: 0,
        cancelling: CancelCause::None,
        reversing: false,
        overdue: false,
        ending: false,
        settling: false,
        becomes: None,
        starting: false,
        in_flight: false,
    };
}

/// One payment.
pub(super) struct Order {
    pub(super) digest: [u8; 16],
    pub(super) fingerprint: [u8; 16],
    /// The amount requested. [`Order::counted`] is the effective amount.
    pub(super) amount: i64,
    pub(super) refunded: i64,
    pub(super) reserved: i64,
    pub(super) time_expire_ms: u64,
    pub(super) created_ms: u64,
    pub(super) finished_ms: u64,
    /// Merchant's index in the directory.
    pub(super) merchant: u32,
    /// First of the earlier attempts, newest first.
    pub(super) earlier: u32,
    /// First refund, newest first.
    pub(super) refunds: u32,
    /// Events created.
    pub(super) events: u32,
    pub(super) gateway: u16,
    pub(super) reason: Reason,
    pub(super) out_trade_no: OutTradeNo,
    pub(super) currency: Currency,
    pub(super) method: Method,
    pub(super) scene: Scene,
    pub(super) state: OrderState,
    pub(super) cancel: CancelCause,
    pub(super) notify: bool,
    pub(super) flags: PayFlags,
    pub(super) context: ContextFlags,
    /// Follow-ups to which the merchant gave an ID.
    pub(super) refund_count: u8,
    pub(super) attempt: Attempt,
    pub(super) live: Live,
}

impl Order {
    /// The placeholder for slot 0, which no payment uses.
    pub(super) fn nothing() -> Self {
        let text = |raw: &[u8]| OutTradeNo::parse(raw);
        let Ok(out_trade_no) = text(b"-") else { unreachable!("a valid number") };
        let Some(currency) = Currency::new(*b"XXX") else { unreachable!("three letters") };
        Self {
            digest: [0; 16],
            fingerprint: [0; 16],
            amount: 0,
            refunded: 0,
            reserved: 0,
            time_expire_ms: 0,
            created_ms: 0,
            finished_ms: 0,
            merchant: NIL,
            earlier: NIL,
            refunds: NIL,
            events: 0,
            gateway: 0,
            reason: Reason::None,
            out_trade_no,
            currency,
            method: Method::Wallet,
            scene: Scene::Pos,
            state: OrderState::None,
            cancel: CancelCause::None,
            notify: false,
            flags: PayFlags::NONE,
            context: ContextFlags::default(),
            refund_count: 0,
            attempt: super::admit::new_attempt(0, 0),
            live: Live::NONE,
        }
    }

    /// The effective amount: the amount charged if operators decided a different one, else the
    /// amount requested. Refunds never exceed it.
    #[inline]
    pub(super) fn counted(&self) -> i64 {
        let charged = self.attempt.charged;
        if self.attempt.state == AttemptState::Succeeded && charged > 0 {
            charged
        } else {
            self.amount
        }
    }

    /// The effective amount, if it differs from the amount requested.
    pub(super) fn other_amount(&self) -> Option<i64> {
        Some(self.counted()).filter(|counted| *counted != self.amount)
    }

    /// The cancel cause as it will be once all proposals are applied.
    pub(super) fn cancel_wish(&self) -> CancelCause {
        let outranked = self.live.cancelling == CancelCause::Merchant;
        if self.cancel.is_cancel() && !outranked { self.cancel } else { self.live.cancelling }
    }

    pub(super) fn expired(&self, wall_us: u64) -> bool {
        wall_us / 1000 >= self.time_expire_ms
    }
}

/// One refund, capture, share or finish.
pub(super) struct FollowUp {
    pub(super) sequence: u64,
    pub(super) amount: i64,
    pub(super) created_ms: u64,
    pub(super) finished_ms: u64,
    pub(super) out_refund_no: OutRefundNo,
    /// The merchant's reason, as written; from level 6 on.
    pub(super) reason_text: Option<Arc<str>>,
    /// Who is paid; set exactly for a share.
    pub(super) receiver: Option<Arc<str>>,
    /// Its trace number, at a card channel.
    pub(super) trace: Option<u32>,
    pub(super) channel_ref: ShortText,
    pub(super) reason: Reason,
    pub(super) kind: FollowUpKind,
    pub(super) state: RefundState,
    /// The class of the channel's last statement, from level 2 on.
    pub(super) class: Class,
    pub(super) ordinal: u8,
    /// Ordinal of the attempt whose money goes back.
    pub(super) attempt: u8,
    pub(super) next: u32,
    /// Volatile: not committed yet.
    pub(super) proposed: bool,
    /// Volatile: an outcome is proposed.
    pub(super) ending: bool,
    /// Volatile: its state in that outcome, unless operators have decided it.
    pub(super) becomes: Option<RefundState>,
    /// Volatile: open case.
    pub(super) case: u32,
    /// Volatile: first waiter.
    pub(super) waiters: u32,
    pub(super) waiter_count: u8,
}

impl FollowUp {
    /// Its amount in responses and books. That in a finish's record is a placeholder.
    pub(super) fn reported_amount(&self) -> i64 {
        if self.kind == FollowUpKind::Finish { 0 } else { self.amount }
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.state, RefundState::Processing | RefundState::Manual)
    }
}
