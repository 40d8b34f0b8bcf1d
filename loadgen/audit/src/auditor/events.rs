//! Checks the outcome events that gateways received against the log.
//!
//! Delivery is at least once and unordered, so an identical repetition is not a violation. Needs
//! about 16 bytes per event.
//!
//! Every final payment has an event. So does every final refund that a gateway requested, by a
//! refund or by the reverse of a paid payment. The refund that undoes the charge of a cancelled
//! payment has none, whatever its result: it is a step of the cancel, and the payment's event
//! reports the outcome. An orphan's refund has none either. An event may be missing if the log says
//! that the switch abandoned its delivery.

use super::responses::{ResolvedAck, Run, final_state};
use super::{Auditor, refund_key};
use crate::EventsDue;
use crate::rule::Rule;
use crate::table::State;
use loadgen_common::outbound_id::REVERSAL_ORDINAL;
use loadgen_load::acks::flag;
use loadgen_load::plan::Op;
use protocol::code::RefundState;
use std::collections::BTreeSet;

/// An event that a gateway received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SeenEvent {
    id: u64,
    /// The payment's row in the table.
    row: u32,
    /// The event's position among those of its payment, from 1.
    sequence: u16,
    /// [`OF_PAYMENT`], or the ordinal of the refund that the event is about.
    subject: u8,
}

/// The subject of an event about the payment itself.
const OF_PAYMENT: u8 = 0;
/// The subject of an event about a refund that the log does not have.
const UNKNOWN_REFUND: u8 = u8::MAX;

impl Auditor {
    /// Checks an event that was received during a load run.
    pub(crate) fn check_event(&mut self, run: &Run, event: &ResolvedAck) {
        self.checked.events += 1;
        let ack = &event.ack;
        let (id, sequence) = (ack.refunded as u64, ack.code);
        let Some(row) = self.table.find(&event.digest) else {
            let detail = format!("event {id:x} is about a payment that the log does not have");
            return self.violation(Rule::Events, Some(event.digest), detail);
        };
        let subject = self.subject(row, run, event);
        self.events.push(SeenEvent { id, row, sequence, subject });
        if ack.flags & flag::MISMATCH != 0 {
            let detail =
                format!("event {id:x}: merchant, currency or refund does not match the payment");
            self.report(Rule::Events, row, detail);
        }
        let transaction = self.transaction(row);
        if ack.transaction != transaction {
            let detail =
                format!("event {id:x}: transaction {}, not {transaction}", ack.transaction);
            self.report(Rule::Events, row, detail);
        }
        match subject {
            OF_PAYMENT => self.payment_event(row, event),
            _ => self.refund_event(row, subject, event),
        }
    }

    fn subject(&self, row: u32, run: &Run, event: &ResolvedAck) -> u8 {
        let n = event.ack.n;
        if event.ack.flags & flag::REFUND == 0 {
            return OF_PAYMENT;
        }
        if run.plan.op(n) != Op::Refund {
            return REVERSAL_ORDINAL;
        }
        let key = refund_key(&event.digest, run.plan.out_refund_no(n).as_bytes());
        let refund = self.refund_requests.get(&key).filter(|refund| refund.0 == row);
        refund.map_or(UNKNOWN_REFUND, |(_, ordinal)| *ordinal)
    }

    fn payment_event(&mut self, row: u32, event: &ResolvedAck) {
        let ack = &event.ack;
        let payment = self.table.get(row);
        let (amount, state) = (self.amount_of(row), payment.state);
        let reported = final_state(ack);
        if reported != state {
            let detail = format!("an event reports {reported:?}, but the log has {state:?}");
            self.report(Rule::Events, row, detail);
        }
        if ack.amount != amount {
            let detail =
                format!("an event reports the amount {}, but the log has {amount}", ack.amount);
            self.report(Rule::Events, row, detail);
        }
    }

    fn refund_event(&mut self, row: u32, subject: u8, event: &ResolvedAck) {
        let ack = &event.ack;
        let refund = self.refunds.get(&(row, subject));
        let Some((state, amount)) = refund.map(|refund| (refund.state, refund.amount)) else {
            let detail = "an event is about a refund that the log does not have".to_owned();
            return self.report(Rule::Events, row, detail);
        };
        if subject == REVERSAL_ORDINAL && self.table.get(row).cancelled() {
            let detail =
                "an event was sent for the internal refund of a cancelled payment".to_owned();
            self.report(Rule::Events, row, detail);
        }
        let reported = RefundState::from_wire(ack.state);
        if reported != Some(state) || ack.amount != amount {
            let detail = format!(
                "a refund event reports {reported:?} {}, but the log has {state:?} {amount}",
                ack.amount
            );
            self.report(Rule::Events, row, detail);
        }
    }

    /// Checks the events against each other, and checks that all due events arrived.
    pub(super) fn finish_events(&mut self, due: EventsDue) {
        let mut events = std::mem::take(&mut self.events);
        let position = |event: &SeenEvent| (event.row, event.sequence);
        events.sort_unstable_by_key(|event| (event.id, position(event), event.subject));
        events.dedup();
        for pair in events.windows(2) {
            if pair[0].id == pair[1].id {
                let detail = format!("event ID {:x} was used for two outcomes", pair[1].id);
                self.report(Rule::Events, pair[1].row, detail);
            }
        }
        events.sort_unstable_by_key(|event| (position(event), event.id));
        let mut last = (u32::MAX, 0);
        for event in &events {
            let before = if last.0 == event.row { last.1 } else { 0 };
            last = position(event);
            if event.sequence == before {
                let detail = format!("event {before} of the payment has two ids");
                self.report(Rule::Events, event.row, detail);
            } else if due != EventsDue::None {
                let missing =
                    |sequence: &u16| !self.abandoned_events.contains(&(event.row, *sequence));
                if let Some(sequence) = (before + 1..event.sequence).find(missing) {
                    let detail =
                        format!("event {} arrived, but event {sequence} did not", event.sequence);
                    self.report(Rule::Events, event.row, detail);
                }
            }
        }
        events.sort_unstable_by_key(|event| (event.row, event.subject, event.sequence));
        for pair in events.windows(2) {
            let outcome = |event: &SeenEvent| (event.row, event.subject);
            if outcome(&pair[0]) == outcome(&pair[1]) && pair[0].sequence != pair[1].sequence {
                let (first, second) = (pair[0].sequence, pair[1].sequence);
                let detail = format!("events {first} and {second} report the same outcome");
                self.report(Rule::Events, pair[1].row, detail);
            }
        }
        if due != EventsDue::None {
            self.check_payment_events(&events, due);
        }
        if due == EventsDue::All {
            self.check_refund_events(&events);
        }
    }

    /// Checks that every final payment of a subscribed run has its event, if that is due. `events`
    /// must be sorted by payment and subject, as for `check_refund_events`.
    fn check_payment_events(&mut self, events: &[SeenEvent], due: EventsDue) {
        let about_payments = events.iter().filter(|event| event.subject == OF_PAYMENT);
        let mut received = about_payments.map(|event| event.row).peekable();
        for row in 0..self.table.len() as u32 {
            let mut has_event = false;
            while received.next_if_eq(&row).is_some() {
                has_event = true;
            }
            let payment = self.table.get(row);
            let in_time = due == EventsDue::All || payment.acked_in_run;
            // A payment's own event is its first.
            let excused = has_event || self.abandoned_events.contains(&(row, 1));
            if payment.event_wanted && payment.state.is_final() && in_time && !excused {
                let state = payment.state;
                let detail = format!("no event reported that the payment is {state:?}");
                self.report(Rule::Events, row, detail);
            }
        }
    }

    /// Checks that every final refund of a paid payment has its event.
    fn check_refund_events(&mut self, events: &[SeenEvent]) {
        let mut missing = Vec::new();
        for ((row, ordinal), refund) in &self.refunds {
            let payment = self.table.get(*row);
            let ended = matches!(refund.state, RefundState::Success | RefundState::Failed);
            let requested =
                *ordinal < REVERSAL_ORDINAL || *ordinal == REVERSAL_ORDINAL && !payment.cancelled();
            let due = payment.event_wanted
                && payment.state == State::Paid
                && ended
                && requested
                && !refund.is_external;
            let outcome = |event: &SeenEvent| (event.row, event.subject);
            if due && events.binary_search_by_key(&(*row, *ordinal), outcome).is_err() {
                missing.push((*row, *ordinal));
            }
        }
        missing.sort_unstable();
        // The log does not say which refund an abandoned event was about, so each such event
        // excuses one missing refund event of its payment.
        let received: BTreeSet<_> =
            events.iter().map(|event| (event.row, event.sequence)).collect();
        let mut excused: Vec<u32> = self
            .abandoned_events
            .difference(&received)
            .filter(|(_, sequence)| *sequence > 1)
            .map(|of| of.0)
            .collect();
        for (row, ordinal) in missing {
            if let Ok(found) = excused.binary_search(&row) {
                excused.remove(found);
                continue;
            }
            let detail = format!("no event reported the outcome of refund {ordinal}");
            self.report(Rule::Events, row, detail);
        }
    }
}
