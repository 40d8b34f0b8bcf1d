//! A payment's events, for operators.

use super::{Stage, event_id, oldest_held};
use crate::Engine;
use protocol::id::OutRefundNo;

/// An event that a payment has had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventView {
    /// Its number within the payment, from 1.
    pub number: u32,
    /// Its id in records.
    pub logged_id: u64,
    /// Its id for gateways. After a restore that is known only while the outbox holds the event.
    pub shown_id: Option<u64>,
    /// Its refund, if that follows from the state of the payment.
    pub refund: Option<OutRefundNo>,
    /// `None`: it has left the outbox.
    pub held: Option<HeldEvent>,
}

/// An event that the outbox holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldEvent {
    /// It waits for an operator to send it again.
    pub is_given_up: bool,
    /// The refund that it tells of.
    pub out_refund_no: Option<OutRefundNo>,
    /// When this leader offers it again, Unix milliseconds.
    pub next_retry_ms: Option<u64>,
}

impl Engine {
    /// The events of a committed payment in memory, oldest first.
    pub fn event_views(&self, sequence: u64) -> Vec<EventView> {
        let events = self.orders.committed(sequence).map_or(0, |order| order.events);
        (oldest_held(events)..=events).map(|number| self.event_view(sequence, number)).collect()
    }

    fn event_view(&self, sequence: u64, number: u32) -> EventView {
        let outbox = &self.outbox;
        let logged_id = event_id(outbox.prefix, sequence, number);
        let event = outbox.places.get(&logged_id).and_then(|place| outbox.events.get(*place));
        let held = event.map(|event| {
            let refund = event.refund.and_then(|place| self.orders.refunds.get(place));
            HeldEvent {
                next_retry_ms: self.next_retry_ms(event),
                is_given_up: event.stage == Stage::GivenUp,
                out_refund_no: refund.map(|refund| refund.out_refund_no),
            }
        });
        let plain_id = Some(logged_id).filter(|_| !self.ids.have_moved());
        let shown_id = event.map(|event| outbox.shown_id(event)).or(plain_id);
        let refund = number.checked_sub(2).and_then(|at| {
            Some(self.refunds_with_events(sequence)?.get(at as usize)?.out_refund_no)
        });
        EventView { number, logged_id, shown_id, refund, held }
    }
}
