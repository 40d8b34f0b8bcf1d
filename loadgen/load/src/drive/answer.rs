//! Decodes the answer to any operation into the few fields that the driver needs.
//!
//! Pure. Tested by the driver's tests, which answer every operation.

use crate::acks::{Ack, flag};
use crate::measure::Business;
use protocol::code::{Code, OrderState, Reason};
use protocol::message::{ErrorFrame, OrderReply, RefundReply, kind, part};
use std::time::Duration;

/// An answer with the request that it names.
pub(super) struct Arrived {
    /// Index in the table of requests in flight.
    pub(super) index: u32,
    /// Number of the request.
    pub(super) n: u64,
    /// The answer.
    pub(super) answer: Answer,
}

/// Fields of an answer that matter here.
pub struct Answer {
    /// Result code.
    pub code: Code,
    /// State of the payment or refund.
    pub state: Business,
    /// Why it has that state.
    pub reason: Reason,
    /// Transaction id; 0 if the answer had none.
    pub transaction: u64,
    /// Minor units.
    pub amount: i64,
    /// Total refunded amount, minor units.
    pub refunded: i64,
    /// The answer is a replay of a stored one.
    pub replayed: bool,
    /// When to try again, milliseconds; 0: no hint.
    pub retry_after_ms: u32,
    /// Site that leads the shard; 0: the one that answered, or unknown.
    pub leader_hint: u8,
    /// There is something for the payer to act on, or the answer says that it has ended.
    pub offers: bool,
}

impl Answer {
    /// An answer with only a code.
    pub fn bare(code: Code) -> Self {
        Self {
            code,
            state: Business::Order(OrderState::None),
            reason: Reason::None,
            transaction: 0,
            amount: 0,
            refunded: 0,
            replayed: false,
            retry_after_ms: 0,
            leader_hint: 0,
            offers: false,
        }
    }

    /// The pause before a payment without an outcome is retried. The site holds that retry until
    /// the outcome, so a longer pause after `PROCESSING` would only blur the latency.
    pub(crate) fn follow_pause(&self) -> Duration {
        let ms = if self.code == Code::Ok { 20 } else { self.retry_after_ms.max(250) };
        Duration::from_millis(ms.into())
    }

    /// Its record in the acknowledgement log, as the response to request `n`.
    pub fn ack(&self, n: u64, now_ns: u64, flags: u8) -> Ack {
        Ack {
            n,
            transaction: self.transaction,
            amount: self.amount,
            refunded: self.refunded,
            at_us: now_ns / 1_000,
            code: self.code.wire(),
            state: match self.state {
                Business::Order(state) => state.wire(),
                Business::Refund(state) => state.wire(),
            },
            flags: flags | if self.replayed { flag::REPLAYED } else { 0 },
        }
    }
}

/// Reads an answer; `None` when it is none.
pub(super) fn decode(frame_kind: u8, body: &[u8]) -> Option<Answer> {
    const PAY: u8 = kind::PAY | kind::REPLY;
    const QUERY: u8 = kind::QUERY | kind::REPLY;
    const REFUND: u8 = kind::REFUND | kind::REPLY;
    const CLOSE: u8 = kind::CLOSE | kind::REPLY;
    const REVERSE: u8 = kind::REVERSE | kind::REPLY;
    match frame_kind {
        PAY | QUERY | CLOSE | REVERSE => {
            let (reply, parts) = OrderReply::decode_with_parts(body).ok()?;
            Some(Answer {
                code: reply.code,
                state: Business::Order(reply.state),
                reason: reply.reason,
                transaction: reply.transaction_id.map_or(0, |id| id.as_u64()),
                amount: reply.amount,
                refunded: reply.refunded,
                replayed: reply.replayed,
                retry_after_ms: reply.retry_after_ms,
                leader_hint: reply.leader_hint,
                offers: parts.find(part::OFFER).is_some() || reply.reason == Reason::Expired,
            })
        }
        REFUND => {
            let reply = RefundReply::decode(body).ok()?;
            Some(Answer {
                code: reply.code,
                state: Business::Refund(reply.state),
                reason: reply.reason,
                transaction: reply.transaction_id.map_or(0, |id| id.as_u64()),
                amount: reply.amount,
                refunded: reply.refunded,
                replayed: reply.replayed,
                retry_after_ms: reply.retry_after_ms,
                leader_hint: reply.leader_hint,
                offers: false,
            })
        }
        kind::ERROR => {
            let error = ErrorFrame::decode(body).ok()?;
            Some(Answer { retry_after_ms: error.retry_after_ms, ..Answer::bare(error.code) })
        }
        _ => None,
    }
}
