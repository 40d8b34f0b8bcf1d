//! Decodes the response to any operation into the few fields that the driver needs.

use crate::acks::{Ack, flag};
use crate::measure::BusinessState;
use protocol::code::{Code, OrderState, Reason};
use protocol::message::{ErrorFrame, OrderReply, RefundReply, kind, part};
use std::time::Duration;

/// A response, with the request that its correlation ID identifies.
pub(super) struct Received {
    /// Index in the table of requests in flight.
    pub(super) index: u32,
    /// The request's index in the plan.
    pub(super) n: u64,
    pub(super) response: SiteResponse,
}

/// The fields of a response that the load generator uses.
pub struct SiteResponse {
    /// Result code.
    pub code: Code,
    /// State of the payment or refund.
    pub state: BusinessState,
    /// The reason for that state.
    pub reason: Reason,
    /// The transaction ID, or 0 if the response had none.
    pub transaction: u64,
    /// The amount in minor units.
    pub amount: i64,
    /// The total refunded amount in minor units.
    pub refunded: i64,
    /// Whether this is a replay of a stored response.
    pub replayed: bool,
    /// How long to wait before a retry, or 0 if there is no hint.
    pub retry_after_ms: u32,
    /// The shard's leader, or 0 if it is the responding site or unknown.
    pub leader_hint: u8,
    /// Whether the response has an offer for the payer, or says that the offer has expired.
    pub has_offer: bool,
}

impl SiteResponse {
    /// Creates a response that has only a result code.
    pub fn bare(code: Code) -> Self {
        Self {
            code,
            state: BusinessState::Order(OrderState::None),
            reason: Reason::None,
            transaction: 0,
            amount: 0,
            refunded: 0,
            replayed: false,
            retry_after_ms: 0,
            leader_hint: 0,
            has_offer: false,
        }
    }

    /// The pause before a payment without an outcome is retried. The site holds that retry until
    /// the outcome, so a longer pause after `PROCESSING` would only blur the latency.
    pub(crate) fn follow_pause(&self) -> Duration {
        let ms = if self.code == Code::Ok { 20 } else { self.retry_after_ms.max(250) };
        Duration::from_millis(ms.into())
    }

    /// Returns the acknowledgement log's record of this response to request `n`.
    pub fn ack(&self, n: u64, now_ns: u64, flags: u8) -> Ack {
        Ack {
            n,
            transaction: self.transaction,
            amount: self.amount,
            refunded: self.refunded,
            at_us: now_ns / 1_000,
            code: self.code.wire(),
            state: match self.state {
                BusinessState::Order(state) => state.wire(),
                BusinessState::Refund(state) => state.wire(),
            },
            flags: flags | if self.replayed { flag::REPLAYED } else { 0 },
        }
    }
}

/// Decodes a frame. Returns `None` if it is malformed or not a response.
pub(super) fn decode(frame_kind: u8, body: &[u8]) -> Option<SiteResponse> {
    const PAY: u8 = kind::PAY | kind::REPLY;
    const QUERY: u8 = kind::QUERY | kind::REPLY;
    const REFUND: u8 = kind::REFUND | kind::REPLY;
    const CLOSE: u8 = kind::CLOSE | kind::REPLY;
    const REVERSE: u8 = kind::REVERSE | kind::REPLY;
    match frame_kind {
        PAY | QUERY | CLOSE | REVERSE => {
            let (reply, parts) = OrderReply::decode_with_parts(body).ok()?;
            Some(SiteResponse {
                code: reply.code,
                state: BusinessState::Order(reply.state),
                reason: reply.reason,
                transaction: reply.transaction_id.map_or(0, |id| id.as_u64()),
                amount: reply.amount,
                refunded: reply.refunded,
                replayed: reply.replayed,
                retry_after_ms: reply.retry_after_ms,
                leader_hint: reply.leader_hint,
                has_offer: parts.find(part::OFFER).is_some() || reply.reason == Reason::Expired,
            })
        }
        REFUND => {
            let reply = RefundReply::decode(body).ok()?;
            Some(SiteResponse {
                code: reply.code,
                state: BusinessState::Refund(reply.state),
                reason: reply.reason,
                transaction: reply.transaction_id.map_or(0, |id| id.as_u64()),
                amount: reply.amount,
                refunded: reply.refunded,
                replayed: reply.replayed,
                retry_after_ms: reply.retry_after_ms,
                leader_hint: reply.leader_hint,
                has_offer: false,
            })
        }
        kind::ERROR => {
            let error = ErrorFrame::decode(body).ok()?;
            Some(SiteResponse {
                retry_after_ms: error.retry_after_ms,
                ..SiteResponse::bare(error.code)
            })
        }
        _ => None,
    }
}
