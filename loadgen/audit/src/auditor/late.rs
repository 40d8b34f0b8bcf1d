//! Checks slow operations: payers who must act, refunds pending at the service, and cancels that
//! were confirmed before they were carried out.
//!
//! Pure. Tested with the books.

use super::{Auditor, ORPHAN_ORDINAL};
use crate::rule::Rule;
use crate::table::{Attempt, Cancel, Charge, State};
use loadgen_common::number::REVERSAL_ORDINAL;
use loadgen_load::acks::Ack;
use loadgen_load::plan::Op;
use protocol::channel::ChannelStatus;
use protocol::code::RefundState;
use std::collections::{HashMap, HashSet};

/// Extra state for the few payments with slow operations.
#[derive(Default)]
pub(crate) struct Late {
    /// The latest time seen in the log or ledger, Unix milliseconds.
    now_ms: u64,
    /// By the log, the payer had to act, from this attempt on.
    awaited: HashMap<u32, u8>,
    /// The attempts that had an offer.
    offered: HashSet<(u32, u8)>,
    /// Charged before `time_expire`, and not paid by the log.
    charged: HashSet<u32>,
    /// A close or reverse was confirmed that had to undo something.
    confirmed: HashSet<u32>,
}

impl Late {
    /// Advances the latest time seen.
    pub(crate) fn passes(&mut self, at_ms: u64) {
        self.now_ms = self.now_ms.max(at_ms);
    }
}

impl Auditor {
    /// The log says that the payer must act.
    pub(super) fn awaits(&mut self, at: u32) {
        self.checked.waited += u64::from(!self.was_awaited(at));
        self.late.awaited.entry(at).or_insert(self.table.newest(at));
        self.reopen(at, self.table.newest(at));
    }

    /// The log says that the payer must act on an offer.
    pub(super) fn offers(&mut self, at: u32) {
        self.late.offered.insert((at, self.table.newest(at)));
        self.awaits(at);
    }

    /// Whether operators' "moved" pays an order although it has expired: from level 5 on.
    pub(super) fn had_only_expired(&self, at: u32, attempt: u8) -> bool {
        let payment = self.table.get(at);
        payment.cancel == Cancel::Expired
            && self.late.offered.contains(&(at, attempt))
            && self.merchants.level_of(payment.shard) >= 5
    }

    /// Whether the log says that the payer had to act.
    pub(super) fn was_awaited(&self, at: u32) -> bool {
        self.late.awaited.contains_key(&at)
    }

    /// Whether the payer had to act on this attempt or an earlier one.
    pub(super) fn was_awaited_by(&self, at: u32, attempt: u8) -> bool {
        self.late.awaited.get(&at).is_some_and(|first| *first <= attempt)
    }

    /// Reopens an attempt that waited for an operator, because the channel has answered again.
    pub(super) fn reopen(&mut self, at: u32, attempt: u8) {
        if self.table.attempt(at, attempt) == Attempt::Manual {
            self.table.set_attempt(at, attempt, Attempt::Open);
            self.table.get_mut(at).state = State::Processing;
        }
    }

    /// Notes a charge at the service. A payer who acted before expiry counts as having paid.
    pub(crate) fn charged(&mut self, at: u32, at_ms: u64) {
        let payment = self.table.get(at);
        if payment.state != State::Paid && !payment.expired(at_ms * 1_000) {
            self.late.charged.insert(at);
        }
    }

    /// Notes the answer to a close or reverse. Confirming it for an open payment, or confirming the
    /// reverse of a paid one, promises that no charge will remain.
    pub(super) fn confirm(&mut self, at: u32, op: Op, ack: &Ack, told: State) {
        let promises = match op {
            Op::Close => told == State::None,
            Op::Reverse => matches!(told, State::None | State::Paid),
            _ => false,
        };
        if promises && ack.is_ok() {
            self.checked.cancels += u64::from(self.late.confirmed.insert(at));
        }
    }

    /// Whether a payment may still be open: its payer has time left, or its reversal is pending at
    /// the service.
    pub(super) fn may_wait(&self, at: u32) -> bool {
        let payment = self.table.get(at);
        let wanted = !payment.cancelled() && !self.late.confirmed.contains(&at);
        let waits = self.table.charge(at, self.table.newest(at)) == Charge::Waits;
        waits && wanted && !payment.expired(self.late.now_ms * 1_000)
            || self.is_worked_on(at, REVERSAL_ORDINAL)
    }

    /// Whether the service has a refund and has not ended it.
    pub(super) fn is_worked_on(&self, at: u32, ordinal: u8) -> bool {
        let refund = self.refunds.get(&(at, ordinal));
        refund.is_some_and(|line| line.channel == Some(ChannelStatus::Pending))
    }

    /// Checks the slow operations once everything had time to end.
    pub(super) fn finish_late(&mut self) {
        let late = std::mem::take(&mut self.late);
        let mut broken = Vec::new();
        for at in &late.charged {
            let payment = self.table.get(*at);
            let taken_away = match payment.cancel {
                Cancel::Merchant | Cancel::Operators => false,
                Cancel::Expired => payment.state.is_final(),
                // A payment that waits for its payer is not in doubt, so must not be given up.
                Cancel::GaveUp => payment.state.is_final() && late.awaited.contains_key(at),
                Cancel::None => payment.state == State::Closed,
            };
            if taken_away && !late.confirmed.contains(at) && payment.state != State::Paid {
                let detail =
                    format!("the payer paid in time, but the payment is {:?}", payment.state);
                broken.push((Rule::PaidInTime, *at, detail));
            }
        }
        for at in &late.confirmed {
            let standing = self.standing(*at);
            let reversal = self.refunds.get(&(*at, REVERSAL_ORDINAL)).map(|line| line.state);
            // A refused reversal was reported later. An open one is checked as an open refund.
            let undone = reversal.is_some_and(|state| state != RefundState::Success);
            if standing > 0 && !undone && self.table.get(*at).state.is_final() {
                let detail =
                    format!("a cancellation was confirmed, but {standing} is still charged");
                broken.push((Rule::CancelHolds, *at, detail));
            }
        }
        for (at, attempt) in &late.offered {
            let is_payable = self.table.charge(*at, *attempt) == Charge::Waits;
            let orphan = (*at, ORPHAN_ORDINAL.saturating_add(*attempt));
            let ended = self.table.attempt(*at, *attempt);
            if ended.clear() && (is_payable || self.refunds.contains_key(&orphan)) {
                let detail = format!(
                    "attempt {attempt} became {ended:?} while the payer could still pay it"
                );
                broken.push((Rule::OfferEnds, *at, detail));
            }
        }
        broken.sort();
        broken.into_iter().for_each(|(rule, at, detail)| self.about(rule, at, detail));
    }

    /// The amount charged at the channel and not refunded, minor units.
    fn standing(&self, at: u32) -> i64 {
        let stands = self.table.attempts(at).filter(|(_, _, charge)| *charge == Charge::Stands);
        let charged: i64 = stands.map(|(attempt, ..)| self.due_of(at, attempt)).sum();
        let back = self.totals.get(&at).map_or(0, |totals| totals.channel_refunded);
        charged - back
    }
}
