//! Receives outcome events. The driver subscribes at every site, writes each event to the
//! acknowledgement log, and only then acknowledges it.
//!
//! It stores one byte per request and nothing per event. The audit checks the events later.

use super::state::State;
use crate::acks::{Ack, flag};
use crate::plan::Op;
use bytes::Bytes;
use loadgen_common::outbound_id::{OutboundId, REVERSAL_ORDINAL};
use protocol::code::RefundState;
use protocol::frame::{Header, Splitter};
use protocol::message::{self, Event, Subscribe, kind};
use std::cell::RefCell;
use std::rc::Weak;

/// The subscription's correlation id: it is the only request of its stream.
const CORRELATION: u64 = 1;

/// Set once a response has reported a final outcome, so that an event is expected.
const DUE: u8 = 1;
/// Set once the event has arrived.
const ARRIVED: u8 = 2;

/// Tracks which events are due and which have arrived.
#[derive(Default)]
pub(super) struct Events {
    /// The `DUE` and `ARRIVED` bits of each request, by its index in the plan.
    requests: Vec<u8>,
    counts: EventCounts,
}

/// Whether the switch has derived this refund ID for a reversal. Its digest depends on the log's
/// namespace, which a gateway does not know.
fn is_reversal(id: &[u8]) -> bool {
    OutboundId::parse_text(id).is_some_and(|it| (it.kind, it.ordinal) == (b'V', REVERSAL_ORDINAL))
}

/// Counts of a session's events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct EventCounts {
    /// Events of the session's payments, repeated ones included.
    pub received: u64,
    /// Events of other runs of this gateway.
    pub(crate) others: u64,
    /// Frames that could not be read.
    pub malformed: u64,
    /// Outcomes that a response has reported, but whose event has not arrived.
    pub missing: u64,
}

impl std::fmt::Display for EventCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { received, others, malformed, missing } = self;
        write!(
            f,
            "{received} received, {missing} missing, {others} from other runs, {malformed} \
             malformed"
        )
    }
}

impl Events {
    /// The bits of planned request `n`. The table grows as needed.
    fn bits(&mut self, n: u64) -> &mut u8 {
        let at = n as usize;
        if self.requests.len() <= at {
            self.requests.resize(at + 1, 0);
        }
        &mut self.requests[at]
    }

    /// Records that a response gave the final outcome of request `n`.
    pub(super) fn mark_due(&mut self, n: u64) {
        let bits = self.bits(n);
        let new = *bits == 0;
        *bits |= DUE;
        self.counts.missing += u64::from(new);
    }

    fn mark_arrived(&mut self, n: u64) {
        let bits = self.bits(n);
        let waited = *bits == DUE;
        *bits |= ARRIVED;
        self.counts.missing -= u64::from(waited);
    }

    pub(super) fn counts(&self) -> EventCounts {
        self.counts
    }
}

impl State {
    /// Handles a frame of the subscription. Appends an event's acknowledgement to `out`, which the
    /// caller sends after the event is written to the log.
    fn on_event_frame(&mut self, header: Header, body: &[u8], now_ns: u64, out: &mut Vec<u8>) {
        if header.kind != kind::EVENT {
            // The subscription's reply, or a frame kind of a later version.
            return;
        }
        let Ok(event) = Event::decode(body) else {
            self.count_event(|counts| counts.malformed += 1);
            return;
        };
        message::Ack { event_id: event.event_id }.encode_frame(header.correlation, out);
        // An event for an order ID of this run that was never sent is recorded for the audit.
        match self.plan.request_of(event.out_trade_no.as_bytes()) {
            Some(k) => self.record_event(k, &event, now_ns),
            None => self.count_event(|counts| counts.others += 1),
        }
    }

    fn record_event(&mut self, k: u64, event: &Event, now_ns: u64) {
        let about_refund = event.refund_state != RefundState::None;
        let refund_id = event.out_refund_no.as_bytes();
        let request =
            refund_id.strip_prefix(b"R").and_then(|refund_id| self.plan.request_of(refund_id));
        let refund_fits = match request {
            Some(n) => self.plan.target(n) == k,
            None if about_refund => is_reversal(refund_id),
            None => refund_id.is_empty(),
        };
        let merchant = self.encoder.merchant(self.plan.merchant(k)).id;
        let mismatch = event.mch_id != merchant
            || event.currency != self.plan.currency()
            || self.plan.op(k) != Op::Pay
            || request.is_some() && !about_refund
            || !refund_fits;
        let mut flags = flag::EVENT;
        flags |= if about_refund { flag::REFUND } else { 0 };
        flags |= if mismatch { flag::MISMATCH } else { 0 };
        let state = match about_refund {
            true => event.refund_state.wire(),
            false => event.state.wire(),
        };
        if let Some(acks) = &mut self.acks {
            acks.push(&Ack {
                n: request.filter(|_| !mismatch).unwrap_or(k),
                transaction: event.transaction_id.as_u64(),
                amount: event.amount,
                refunded: event.event_id as i64,
                at_us: now_ns / 1_000,
                code: u16::try_from(event.sequence).unwrap_or(u16::MAX),
                state,
                flags,
            });
        }
        // A reversal's refund event is not awaited: the request that caused it is unknown.
        let awaited = if about_refund { request } else { Some(k) };
        let awaited = awaited.filter(|n| *n < self.next_n);
        let Some(events) = &mut self.events else { return };
        events.counts.received += 1;
        awaited.into_iter().for_each(|n| events.mark_arrived(n));
    }

    fn count_event(&mut self, count: impl FnOnce(&mut EventCounts)) {
        if let Some(events) = &mut self.events {
            count(&mut events.counts);
        }
    }

    /// Counts of the events, when they are subscribed to.
    pub(super) fn event_counts(&self) -> Option<EventCounts> {
        self.events.as_ref().map(Events::counts)
    }
}

/// Subscribes on a connection and receives events until it ends.
pub(super) async fn listen(state: Weak<RefCell<State>>, quic: quinn::Connection) {
    let Ok((mut send, mut recv)) = quic.open_bi().await else { return };
    let (mut out, mut splitter) = (Vec::new(), Splitter::new());
    let mut chunks: [Bytes; 64] = std::array::from_fn(|_| Bytes::new());
    Subscribe.encode_frame(CORRELATION, &mut out);
    while send.write_all(&out).await.is_ok() {
        let Ok(Some(count)) = recv.read_chunks(&mut chunks).await else { return };
        let Some(state) = state.upgrade() else { return };
        out.clear();
        let mut state = state.borrow_mut();
        let now_ns = state.now_ns();
        for chunk in &mut chunks[..count] {
            let bytes = std::mem::take(chunk);
            let take = |header, body: &[u8]| state.on_event_frame(header, body, now_ns, &mut out);
            if splitter.push(&bytes, take).is_err() {
                quic.close(2_u32.into(), b"not a frame of this protocol");
                return;
            }
        }
        // An event must be written to the log before it is acknowledged.
        if !state.try_flush() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_may_precede_the_response_and_repeat() {
        let mut events = Events::default();
        events.mark_due(5);
        events.mark_due(5);
        events.mark_arrived(2);
        assert_eq!(events.counts().missing, 1);
        events.mark_due(2);
        events.mark_arrived(2);
        assert_eq!(events.counts().missing, 1);
        events.mark_arrived(5);
        events.mark_arrived(5);
        events.mark_due(5);
        assert_eq!(events.counts().missing, 0);
    }
}
