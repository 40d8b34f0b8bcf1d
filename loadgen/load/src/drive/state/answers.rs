//! Matches answers to their requests, counts them and writes them to the acknowledgement log.

use super::State;
use crate::acks::flag;
use crate::drive::answer::{Answer, Arrived, decode};
use crate::drive::link::Link;
use crate::drive::slots::{Attempt, NO_LINK, Slot, uncorrelate};
use crate::measure::Business;
use crate::measure::sales::Sale;
use crate::measure::trace::End;
use crate::plan::Op;
use protocol::code::{Code, OrderState, RefundState};
use protocol::frame::Header;

/// Pause before a request goes to another site, or to the same once more.
const REDIRECT_NS: u64 = 5_000_000;

impl State {
    /// Takes one answer in; it counts at the next [`State::count_answers`].
    pub(in crate::drive) fn take(&mut self, header: Header, body: &[u8]) {
        let (index, n) = uncorrelate(header.correlation);
        match decode(header.kind, body) {
            Some(answer) => self.arrived.push(Arrived { index, n, answer }),
            None => self.measure.malformed += 1,
        }
    }

    /// Counts the answers that were taken from a link.
    pub(in crate::drive) fn count_answers(&mut self, link: &Link, now_ns: u64) {
        let mut arrived = std::mem::take(&mut self.arrived);
        arrived.drain(..).for_each(|arrived| self.answer(link, &arrived, now_ns));
        self.arrived = arrived;
    }

    fn answer(&mut self, link: &Link, arrived: &Arrived, now_ns: u64) {
        let &Arrived { index, n, ref answer } = arrived;
        let Some(slot) = self.slots.get_mut(index, n).map(|slot| *slot) else {
            if self.echoed(link, n, answer, now_ns) {
                return;
            }
            self.measure.late_replies += 1;
            // Late, and an acknowledgement all the same.
            if n < self.next_n {
                self.record(n, answer, now_ns, 0);
            }
            return;
        };
        // A followed payment keeps its slot, so another copy's response still finds it.
        if slot.attempt == Attempt::Follow && self.echoed(link, n, answer, now_ns) {
            return;
        }
        // In a plan only a pay is about the payment of its own number.
        let requery = slot.own && slot.op == Op::Query;
        let flags = if requery { flag::REQUERY } else { 0 };
        if self.sites.is_some() {
            if self.answer_of_several(link, (index, &slot), answer, flags, now_ns) {
                return;
            }
        } else if slot.link != NO_LINK {
            link.in_flight.set(link.in_flight.get().saturating_sub(1));
        }
        if matches!(answer.code, Code::NotLeader | Code::NoLeader) && now_ns < self.deadline(&slot)
        {
            self.send_later(index, &slot, now_ns + REDIRECT_NS);
            return;
        }
        // A payer cannot pay by QR code unless the answer carries the code, until that ends.
        let waits = answer.state == Business::Order(OrderState::WaitPayer);
        if waits
            && !answer.offers
            && self.plan.method(self.payment(&slot)) == protocol::code::Method::QrCode
        {
            self.measure.malformed += 1;
        }
        if slot.attempt == Attempt::Follow {
            return self.followed(index, &slot, answer, now_ns);
        }
        self.record(n, answer, now_ns, flags);
        if slot.own && slot.op != Op::BadSignature {
            self.learn(n, answer, requery);
        }
        if slot.own && slot.op != Op::BadSignature || slot.op == Op::Refund {
            self.expect_event(n, answer);
        }
        self.measure.hint(answer.code, answer.retry_after_ms);
        let response = (answer, slot.attempt == Attempt::Retry);
        let is_open = self.measure.responded(slot.sample(), response, link.site, now_ns);
        let end = End::Answered(answer.code);
        let is_payable = waits || answer.state == Business::Order(OrderState::Paid);
        self.trace(slot.op, self.payment(&slot), slot.planned_ns, end, is_payable, now_ns);
        if is_open {
            self.follow(index, &slot, answer, now_ns);
        } else {
            self.slots.remove(index);
        }
    }

    /// Retries a payment that has no outcome yet. Unlike a query, a retry uses no rate limit.
    fn follow(&mut self, index: u32, slot: &Slot, answer: &Answer, now_ns: u64) {
        let slot = Slot { attempt: Attempt::Follow, link: NO_LINK, ..*slot };
        let due_ns = now_ns + answer.follow_pause().as_nanos() as u64;
        if due_ns >= self.deadline(&slot) {
            return self.give_up(index, &slot, now_ns);
        }
        if let Some(stored) = self.slots.get_mut(index, slot.n) {
            *stored = slot;
        }
        self.send_later(index, &slot, due_ns);
    }

    /// Handles the response to such a retry.
    fn followed(&mut self, index: u32, slot: &Slot, answer: &Answer, now_ns: u64) {
        let Some(sale) = Sale::of(answer) else { return self.follow(index, slot, answer, now_ns) };
        self.record(slot.n, answer, now_ns, 0);
        self.learn(slot.n, answer, false);
        self.expect_event(slot.n, answer);
        self.measure.end_sale(slot.planned_ns, sale, now_ns);
        self.slots.remove(index);
    }

    /// An outcome of a payment or refund that was told has its event.
    fn expect_event(&mut self, n: u64, answer: &Answer) {
        let Some(events) = &mut self.events else { return };
        let is_final = match answer.state {
            // Cancelled before it came, it has neither payment nor event.
            Business::Order(OrderState::Closed) => answer.transaction != 0,
            Business::Order(state) => state.is_final(),
            Business::Refund(state) => state == RefundState::Success,
        };
        if answer.code == Code::Ok && is_final {
            events.due(n);
        }
    }

    fn learn(&mut self, k: u64, answer: &Answer, requery: bool) {
        let Some(known) = self.known.get_mut(k as usize) else { return };
        known.learn((answer.code, answer.state), requery);
    }

    pub(in crate::drive) fn record(&mut self, n: u64, answer: &Answer, now_ns: u64, flags: u8) {
        let Some(acks) = &mut self.acks else { return };
        acks.push(&answer.ack(n, now_ns, flags));
    }
}
