//! Checks the outcome events that gateways received against the log.
//!
//! Delivery is at least once and unordered, so an identical repetition is no violation. Needs about
//! 16 bytes per event. Pure. Tested with the books.
//!
//! Every final payment has an event. So does every final refund that a gateway requested, by a
//! refund or by the reverse of a paid payment. The refund that undoes the charge of a cancelled
//! payment has none, whatever its result: it is a step of the cancel, and the payment's event
//! reports the outcome. An orphan's refund has none either. An event may be missing if the log says
//! that the switch gave it up.

use super::told::{Run, Told, final_state};
use super::{Auditor, refund_key};
use crate::EventsDue;
use crate::rule::Rule;
use crate::table::State;
use loadgen_common::number::REVERSAL_ORDINAL;
use loadgen_load::acks::flag;
use loadgen_load::plan::Op;
use protocol::code::RefundState;
use std::collections::BTreeSet;

/// An event that came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Noticed {
    id: u64,
    /// The payment.
    at: u32,
    /// Within the payment, from 1.
    sequence: u16,
    /// Its subject: the payment, or the refund with this ordinal.
    about: u8,
}

/// An event tells of the payment itself.
const OF_PAYMENT: u8 = 0;
/// The event is about a refund that the log does not have.
const OF_NOTHING: u8 = u8::MAX;

impl Auditor {
    /// Takes an event of a run.
    pub(crate) fn event(&mut self, run: &Run, told: &Told) {
        self.checked.events += 1;
        let ack = &told.ack;
        let (id, sequence) = (ack.refunded as u64, ack.code);
        let Some(at) = self.table.find(&told.digest) else {
            let detail = format!("event {id:x} is about a payment that the log does not have");
            return self.violation(Rule::Events, Some(told.digest), detail);
        };
        let about = self.subject(at, run, told);
        self.events.push(Noticed { id, at, sequence, about });
        if ack.flags & flag::ODD != 0 {
            let detail =
                format!("event {id:x}: merchant, currency or refund does not match the payment");
            self.about(Rule::Events, at, detail);
        }
        let transaction = self.transaction(at);
        if ack.transaction != transaction {
            let detail =
                format!("event {id:x}: transaction {}, not {transaction}", ack.transaction);
            self.about(Rule::Events, at, detail);
        }
        match about {
            OF_PAYMENT => self.payment_event(at, told),
            _ => self.refund_event(at, about, told),
        }
    }

    fn subject(&self, at: u32, run: &Run, told: &Told) -> u8 {
        let n = told.ack.n;
        if told.ack.flags & flag::REFUND == 0 {
            return OF_PAYMENT;
        }
        if run.plan.op(n) != Op::Refund {
            return REVERSAL_ORDINAL;
        }
        let key = refund_key(&told.digest, run.plan.out_refund_no(n).as_bytes());
        let place = self.refund_requests.get(&key).filter(|place| place.0 == at);
        place.map_or(OF_NOTHING, |(_, ordinal)| *ordinal)
    }

    fn payment_event(&mut self, at: u32, told: &Told) {
        let ack = &told.ack;
        let payment = self.table.get(at);
        let (amount, state) = (self.counted(at), payment.state);
        let said = final_state(ack);
        if said != state {
            let detail = format!("an event reports {said:?}, but the log has {state:?}");
            self.about(Rule::Events, at, detail);
        }
        if ack.amount != amount {
            let detail =
                format!("an event reports the amount {}, but the log has {amount}", ack.amount);
            self.about(Rule::Events, at, detail);
        }
    }

    fn refund_event(&mut self, at: u32, about: u8, told: &Told) {
        let ack = &told.ack;
        let line = self.refunds.get(&(at, about));
        let Some((state, amount)) = line.map(|line| (line.state, line.amount)) else {
            let detail = "an event is about a refund that the log does not have".to_owned();
            return self.about(Rule::Events, at, detail);
        };
        if about == REVERSAL_ORDINAL && self.table.get(at).cancelled() {
            let detail =
                "an event was sent for the internal refund of a cancelled payment".to_owned();
            self.about(Rule::Events, at, detail);
        }
        let said = RefundState::from_wire(ack.state);
        if said != Some(state) || ack.amount != amount {
            let detail = format!(
                "a refund event reports {said:?} {}, but the log has {state:?} {amount}",
                ack.amount
            );
            self.about(Rule::Events, at, detail);
        }
    }

    /// Checks the events against each other, and checks that all due events arrived.
    pub(super) fn finish_events(&mut self, due: EventsDue) {
        let mut events = std::mem::take(&mut self.events);
        let place = |event: &Noticed| (event.at, event.sequence);
        events.sort_unstable_by_key(|event| (event.id, place(event), event.about));
        events.dedup();
        for pair in events.windows(2) {
            if pair[0].id == pair[1].id {
                let detail = format!("event ID {:x} was used for two outcomes", pair[1].id);
                self.about(Rule::Events, pair[1].at, detail);
            }
        }
        events.sort_unstable_by_key(|event| (place(event), event.id));
        let mut last = (u32::MAX, 0);
        for event in &events {
            let before = if last.0 == event.at { last.1 } else { 0 };
            last = place(event);
            if event.sequence == before {
                let detail = format!("event {before} of the payment has two ids");
                self.about(Rule::Events, event.at, detail);
            } else if due != EventsDue::None {
                let missing = |number: &u16| !self.given_up.contains(&(event.at, *number));
                if let Some(number) = (before + 1..event.sequence).find(missing) {
                    let detail =
                        format!("event {} arrived, but event {number} did not", event.sequence);
                    self.about(Rule::Events, event.at, detail);
                }
            }
        }
        events.sort_unstable_by_key(|event| (event.at, event.about, event.sequence));
        for pair in events.windows(2) {
            let outcome = |event: &Noticed| (event.at, event.about);
            if outcome(&pair[0]) == outcome(&pair[1]) && pair[0].sequence != pair[1].sequence {
                let (first, second) = (pair[0].sequence, pair[1].sequence);
                let detail = format!("events {first} and {second} report the same outcome");
                self.about(Rule::Events, pair[1].at, detail);
            }
        }
        if due != EventsDue::None {
            self.judge_missing_payments(&events, due);
        }
        if due == EventsDue::All {
            self.judge_missing_refunds(&events);
        }
    }

    /// Checks that every final payment of a subscribed run has its event, if that is due. `events`
    /// must be sorted by payment and subject, as for `judge_missing_refunds`.
    fn judge_missing_payments(&mut self, events: &[Noticed], due: EventsDue) {
        let about_payments = events.iter().filter(|event| event.about == OF_PAYMENT);
        let mut came = about_payments.map(|event| event.at).peekable();
        for at in 0..self.table.len() as u32 {
            let mut told = false;
            while came.next_if_eq(&at).is_some() {
                told = true;
            }
            let payment = self.table.get(at);
            let in_time = due == EventsDue::All || payment.told_in_run;
            // A payment's own event is its first.
            let excused = told || self.given_up.contains(&(at, 1));
            if payment.event_wanted && payment.state.is_final() && in_time && !excused {
                let state = payment.state;
                let detail = format!("no event reported that the payment is {state:?}");
                self.about(Rule::Events, at, detail);
            }
        }
    }

    /// Checks that every final refund of a paid payment has its event.
    fn judge_missing_refunds(&mut self, events: &[Noticed]) {
        let mut missing = Vec::new();
        for ((at, ordinal), line) in &self.refunds {
            let payment = self.table.get(*at);
            let ended = matches!(line.state, RefundState::Success | RefundState::Failed);
            let asked =
                *ordinal < REVERSAL_ORDINAL || *ordinal == REVERSAL_ORDINAL && !payment.cancelled();
            let due = payment.event_wanted
                && payment.state == State::Paid
                && ended
                && asked
                && !line.is_foreign;
            let outcome = |event: &Noticed| (event.at, event.about);
            if due && events.binary_search_by_key(&(*at, *ordinal), outcome).is_err() {
                missing.push((*at, *ordinal));
            }
        }
        missing.sort_unstable();
        // The log does not say which refund an abandoned event was about, so each such event
        // excuses one missing refund event of its payment.
        let came: BTreeSet<_> = events.iter().map(|event| (event.at, event.sequence)).collect();
        let mut excused: Vec<u32> = self
            .given_up
            .difference(&came)
            .filter(|(_, number)| *number > 1)
            .map(|of| of.0)
            .collect();
        for (at, ordinal) in missing {
            if let Ok(found) = excused.binary_search(&at) {
                excused.remove(found);
                continue;
            }
            let detail = format!("no event reported the outcome of refund {ordinal}");
            self.about(Rule::Events, at, detail);
        }
    }
}
