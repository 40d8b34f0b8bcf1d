//! Matches responses to their requests, counts them and writes them to the acknowledgement log.

use super::State;
use crate::acks::flag;
use crate::drive::link::SiteLink;
use crate::drive::response::{Received, SiteResponse, decode};
use crate::drive::slots::{Attempt, NO_LINK, Slot, split_correlation};
use crate::measure::BusinessState;
use crate::measure::sales::Sale;
use crate::measure::trace::End;
use crate::plan::Op;
use protocol::code::{Code, OrderState, RefundState};
use protocol::frame::Header;

/// The pause before a request is resent after `NOT_LEADER` or `NO_LEADER`.
const REDIRECT_NS: u64 = 5_000_000;

impl State {
    /// Decodes a response, and buffers it until [`State::process_responses`].
    pub(in crate::drive) fn receive(&mut self, header: Header, body: &[u8]) {
        let (index, n) = split_correlation(header.correlation);
        match decode(header.kind, body) {
            Some(response) => self.received.push(Received { index, n, response }),
            None => self.measure.malformed += 1,
        }
    }

    /// Processes the responses that were buffered from a link.
    pub(in crate::drive) fn process_responses(&mut self, link: &SiteLink, now_ns: u64) {
        let mut received = std::mem::take(&mut self.received);
        received.drain(..).for_each(|received| self.on_response(link, &received, now_ns));
        self.received = received;
    }

    fn on_response(&mut self, link: &SiteLink, received: &Received, now_ns: u64) {
        let &Received { index, n, ref response } = received;
        let Some(slot) = self.slots.get_mut(index, n).map(|slot| *slot) else {
            if self.on_duplicate(link, n, response, now_ns) {
                return;
            }
            self.measure.late_replies += 1;
            // A late response is still an acknowledgement, so the audit must see it.
            if n < self.next_n {
                self.record(n, response, now_ns, 0);
            }
            return;
        };
        // A followed payment keeps its slot, so another copy's response still finds it.
        if slot.attempt == Attempt::Follow && self.on_duplicate(link, n, response, now_ns) {
            return;
        }
        // Planned queries are about earlier payments, so this one was made after the run.
        let requery = slot.own && slot.op == Op::Query;
        let flags = if requery { flag::REQUERY } else { 0 };
        if self.sites.is_some() {
            if self.update_routing(link, index, &slot, response, flags, now_ns) {
                return;
            }
        } else if slot.link != NO_LINK {
            link.in_flight.set(link.in_flight.get().saturating_sub(1));
        }
        if matches!(response.code, Code::NotLeader | Code::NoLeader)
            && now_ns < self.deadline(&slot)
        {
            self.send_later(index, &slot, now_ns + REDIRECT_NS);
            return;
        }
        // A waiting QR code payment must carry its offer until that expires.
        let waits = response.state == BusinessState::Order(OrderState::WaitPayer);
        if waits
            && !response.has_offer
            && self.plan.method(self.payment(&slot)) == protocol::code::Method::QrCode
        {
            self.measure.malformed += 1;
        }
        if slot.attempt == Attempt::Follow {
            return self.on_follow_response(index, &slot, response, now_ns);
        }
        self.record(n, response, now_ns, flags);
        if slot.own && slot.op != Op::BadSignature {
            self.update_known(n, response, requery);
        }
        if slot.own && slot.op != Op::BadSignature || slot.op == Op::Refund {
            self.expect_event(n, response);
        }
        self.measure.hint(response.code, response.retry_after_ms);
        let reply = (response, slot.attempt == Attempt::Retry);
        let is_open = self.measure.first_response(slot.sample(), reply, link.site, now_ns);
        let end = End::Responded(response.code);
        let is_payable = waits || response.state == BusinessState::Order(OrderState::Paid);
        self.trace(slot.op, self.payment(&slot), slot.planned_ns, end, is_payable, now_ns);
        if is_open {
            self.follow(index, &slot, response, now_ns);
        } else {
            self.slots.remove(index);
        }
    }

    /// Retries a payment that has no outcome yet. Unlike a query, a retry uses no rate limit.
    fn follow(&mut self, index: u32, slot: &Slot, response: &SiteResponse, now_ns: u64) {
        let slot = Slot { attempt: Attempt::Follow, link: NO_LINK, ..*slot };
        let due_ns = now_ns + response.follow_pause().as_nanos() as u64;
        if due_ns >= self.deadline(&slot) {
            return self.abandon(index, &slot, now_ns);
        }
        if let Some(stored) = self.slots.get_mut(index, slot.n) {
            *stored = slot;
        }
        self.send_later(index, &slot, due_ns);
    }

    /// Handles the response to a retry that [`State::follow`] sent.
    fn on_follow_response(
        &mut self,
        index: u32,
        slot: &Slot,
        response: &SiteResponse,
        now_ns: u64,
    ) {
        let Some(sale) = Sale::of(response) else {
            return self.follow(index, slot, response, now_ns);
        };
        self.record(slot.n, response, now_ns, 0);
        self.update_known(slot.n, response, false);
        self.expect_event(slot.n, response);
        self.measure.end_sale(slot.planned_ns, sale, now_ns);
        self.slots.remove(index);
    }

    /// Expects an event if the response reports the final outcome of a payment or refund.
    fn expect_event(&mut self, n: u64, response: &SiteResponse) {
        let Some(events) = &mut self.events else { return };
        let is_final = match response.state {
            // An order that was closed before it arrived has no payment and no event.
            BusinessState::Order(OrderState::Closed) => response.transaction != 0,
            BusinessState::Order(state) => state.is_final(),
            BusinessState::Refund(state) => state == RefundState::Success,
        };
        if response.code == Code::Ok && is_final {
            events.mark_due(n);
        }
    }

    fn update_known(&mut self, k: u64, response: &SiteResponse, requery: bool) {
        let Some(known) = self.known.get_mut(k as usize) else { return };
        known.update((response.code, response.state), requery);
    }

    pub(in crate::drive) fn record(
        &mut self,
        n: u64,
        response: &SiteResponse,
        now_ns: u64,
        flags: u8,
    ) {
        let Some(acks) = &mut self.acks else { return };
        acks.push(&response.ack(n, now_ns, flags));
    }
}
