//! A payment's events, for subscribers and operators. The *outbox* holds the events that no
//! subscriber has acknowledged.

use crate::Engine;
use crate::leader::events::webhooks::Audience;
use crate::output::EventParts;
use crate::state::{Stage, UndeliveredEvent, event_id, oldest_held};
use protocol::code::OrderState;
use protocol::id::{MchId, OutRefundNo, ShortText};
use protocol::message::{Event, Moved, PayerAmount, PayerWallet};

/// A past or pending event of a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventView {
    /// The event's position among the payment's events, from 1.
    pub number: u32,
    /// The event's ID in log records.
    pub logged_id: u64,
    /// The ID that gateways see. After a restore, it is known only while the outbox has the event.
    pub shown_id: Option<u64>,
    /// The event's refund ID, if that can be derived from the payment's state.
    pub refund: Option<OutRefundNo>,
    /// The delivery state, or `None` if the event has left the outbox.
    pub held: Option<HeldEvent>,
}

/// An event that the outbox holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldEvent {
    /// Whether delivery was abandoned, so that only an operator can resend the event.
    pub is_given_up: bool,
    /// The refund that the event reports.
    pub out_refund_no: Option<OutRefundNo>,
    /// When this leader retries the delivery, in Unix milliseconds.
    pub next_retry_ms: Option<u64>,
}

impl Engine {
    /// The events of a committed payment in memory, oldest first.
    pub fn event_views(&self, sequence: u64) -> Vec<EventView> {
        let events = self.state.orders.committed(sequence).map_or(0, |order| order.events);
        (oldest_held(events)..=events).map(|number| self.event_view(sequence, number)).collect()
    }

    fn event_view(&self, sequence: u64, number: u32) -> EventView {
        let outbox = &self.state.outbox;
        let logged_id = event_id(outbox.prefix, sequence, number);
        let event = outbox.slots.get(&logged_id).and_then(|slot| outbox.events.get(*slot));
        let held = event.map(|event| {
            let refund = event.refund.and_then(|slot| self.state.orders.follow_ups.get(slot));
            HeldEvent {
                next_retry_ms: self.next_retry_ms(event),
                is_given_up: event.stage == Stage::GivenUp,
                out_refund_no: refund.map(|refund| refund.out_refund_no),
            }
        });
        let plain_id = (!self.state.ids.has_lost_log()).then_some(logged_id);
        let shown_id = event.map(|event| outbox.external_id(event)).or(plain_id);
        let refund = number.checked_sub(2).and_then(|at| {
            Some(self.refunds_with_events(sequence)?.get(at as usize)?.out_refund_no)
        });
        EventView { number, logged_id, shown_id, refund, held }
    }

    pub(crate) fn event_parts(&self, event: &UndeliveredEvent, audience: Audience) -> EventParts {
        let order = &self.state.orders[event.payment];
        let refund = event.refund.and_then(|slot| self.state.orders.follow_ups.get(slot));
        let wallet = self.wallet(order.attempt.channel).filter(|_| event.state == OrderState::Paid);
        EventParts {
            moved: order.other_amount().filter(|_| event.refund.is_none()).map(Moved),
            channel_ref: refund.map_or_else(|| order.attempt.reference().0, |it| it.channel_ref),
            origin: refund.and_then(|it| it.kind.origin()),
            needs_endpoint: audience == Audience::Webhooks,
            labels: self.state.orders.labels(event.payment),
            link_id: order.link_id(),
            refunded: event.refunded,
            payer_amount: self.state.orders.payer_amount(event.payment).map(PayerAmount),
            wallet: wallet.map(PayerWallet),
        }
    }

    pub(crate) fn event_of(&self, event: &UndeliveredEvent) -> Event {
        let order = &self.state.orders[event.payment];
        let refund = event.refund.and_then(|slot| self.state.orders.follow_ups.get(slot));
        Event {
            event_id: self.state.outbox.external_id(event),
            sequence: event.ordinal,
            mch_id: self.state.merchants.at(order.merchant).merchant.mch_id,
            out_trade_no: order.out_trade_no,
            transaction_id: self.transaction_id(event.payment),
            state: event.state,
            reason: event.reason,
            out_refund_no: refund
                .map(|refund| ShortText::from(refund.out_refund_no))
                .unwrap_or_default(),
            refund_state: event.refund_state,
            amount: refund.map_or(order.effective_amount(), |refund| refund.amount),
            currency: order.currency,
            // An event is created when its payment or refund ends.
            at_ms: refund.map_or(order.finished_ms, |refund| refund.finished_ms),
        }
    }

    /// The given-up events and when each was given up (Unix milliseconds), newest first.
    pub fn given_up_events(&self, of: Option<&MchId>, limit: usize) -> Vec<(Event, u64)> {
        let merchant = of.map(|mch_id| self.state.merchants.find(mch_id));
        let wanted = |event: &&UndeliveredEvent| {
            merchant.is_none_or(|merchant| merchant == Some(event.merchant))
        };
        let events = self.state.outbox.given_up().filter(wanted).take(limit);
        events.map(|event| (self.event_of(event), event.since_ms)).collect()
    }
}
