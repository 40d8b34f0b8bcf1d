//! Checks the final state of every payment and refund, once all evidence has been read.

use super::{Auditor, ORPHAN_ORDINAL, Sums};
use crate::EventsDue;
use crate::rule::Rule;
use crate::table::{Attempt, Charge, State};
use protocol::channel::ChannelStatus;
use protocol::code::RefundState;

impl Auditor {
    /// Checks every payment's end. If `drained`, everything had time to end, so nothing may be open
    /// or waiting for an operator. `events` says which events must have arrived.
    pub(crate) fn finish(&mut self, drained: bool, events: EventsDue) -> Sums {
        // A restore may have lost the records of card bookings. Match those bookings to imported
        // purchases and retried refunds first, so that the checks below count their money.
        self.match_lost_cards();
        let mut sums = Sums::default();
        for row in 0..self.table.len() as u32 {
            self.finish_payment(row, drained, &mut sums);
        }
        let mut violations = Vec::new();
        for ((row, ordinal), refund) in &self.refunds {
            let ended = matches!(refund.state, RefundState::Success | RefundState::Failed);
            if drained && !ended && !self.is_refund_pending(*row, *ordinal) {
                violations.push((
                    Rule::RefundEnds,
                    *row,
                    format!("refund {ordinal} is still {:?}", refund.state),
                ));
            }
            let moved = refund.booked == Some(ChannelStatus::Success);
            if ended && moved != (refund.state == RefundState::Success) {
                let channel = refund.booked;
                let detail = format!(
                    "refund {ordinal} is {:?} in the log but {channel:?} at the provider",
                    refund.state
                );
                violations.push((Rule::RefundOnce, *row, detail));
            }
        }
        if drained {
            self.finish_slow();
        }
        self.finish_cards();
        self.finish_authorisations();
        self.finish_shares(drained);
        self.finish_events(events);
        violations.sort();
        for (invariant, row, detail) in violations {
            self.report(invariant, row, detail);
        }
        sums
    }

    /// Whether the refund of an attempt's orphan charge is in progress.
    fn is_refunding(&self, row: u32, attempt: u8) -> bool {
        let refund = self.refunds.get(&(row, ORPHAN_ORDINAL.saturating_add(attempt)));
        refund.is_some_and(|it| matches!(it.state, RefundState::Processing | RefundState::Manual))
    }

    /// Whether a simulated payer paid an offer that was never shown, as no real payer could, and
    /// the switch has not begun to refund that charge. A direct payment (by barcode or agreement)
    /// is charged without an offer, so it is never excused from the orphan check in this way.
    fn is_phantom_charge(&self, row: u32, attempt: u8) -> bool {
        self.is_unseen_offer(row, attempt)
            && !self.is_direct[row as usize]
            && !self.refunds.contains_key(&(row, ORPHAN_ORDINAL.saturating_add(attempt)))
    }

    fn finish_payment(&mut self, row: u32, drained: bool, sums: &mut Sums) {
        let payment = *self.table.get(row);
        let totals = self.totals.get(&row).copied().unwrap_or_default();
        let (mut active, mut charged, mut won, mut broken) = (0, 0, false, Vec::new());
        for (ordinal, attempt, charge) in self.table.attempts(row) {
            won |= attempt == Attempt::Succeeded;
            let orphan = attempt.is_unpaid() && charge == Charge::Active;
            let is_refunding = !drained && self.is_refunding(row, ordinal);
            if orphan && (is_refunding || self.is_phantom_charge(row, ordinal)) {
                continue;
            }
            if charge == Charge::Active {
                (active, charged) = (active + 1, charged + self.amount_due(row, ordinal));
            }
            if orphan {
                let detail =
                    format!("attempt {ordinal} is {attempt:?}, but the payer is still charged");
                broken.push((Rule::NoOrphan, detail));
            }
            let open = matches!(attempt, Attempt::Open | Attempt::Manual);
            if drained && open && payment.state.is_final() {
                let detail = format!(
                    "attempt {ordinal} is {attempt:?}, but the payment is {:?}",
                    payment.state
                );
                broken.push((Rule::AttemptEnds, detail));
            }
        }
        broken.into_iter().for_each(|(invariant, detail)| self.report(invariant, row, detail));
        if drained && !payment.state.is_final() && !self.may_stay_open(row) {
            self.report(
                Rule::PaymentEnds,
                row,
                format!("the payment is still {:?}", payment.state),
            );
        }
        if totals.unbooked > 0 {
            let detail = format!("external refunds of {} are not in the ledger", totals.unbooked);
            self.report(Rule::RefundOnce, row, detail);
        }
        if active > 1 {
            let detail = format!("the provider has {active} active charges for this payment");
            self.report(Rule::OneCharge, row, detail);
        }
        let paid = if won { self.amount_of(row) } else { 0 };
        let acked = if payment.acked == payment.state { State::None } else { payment.acked };
        for state in [payment.state, acked] {
            let wrong = match state {
                State::Paid => active != 1,
                State::Failed | State::Closed => charged != totals.channel_refunded,
                _ => false,
            };
            if wrong {
                let source = if state == payment.acked { "acknowledged" } else { "logged" };
                let detail =
                    format!("{state:?} was {source}, but the provider has {active} active charges");
                self.report(Rule::Outcome, row, detail);
            }
        }
        sums.log_paid += paid;
        sums.log_refunded += totals.refunded;
        sums.channel_charged += charged;
        sums.channel_refunded += totals.channel_refunded;
        // While anything is open, the log and the provider may legitimately differ.
        let open = !payment.state.is_final() || totals.reserved != 0;
        let (log, channel) = (paid - totals.refunded, charged - totals.channel_refunded);
        if !open && log != channel {
            let detail =
                format!("the net amount is {log} in the log but {channel} at the provider");
            self.report(Rule::AmountsAgree, row, detail);
        }
    }
}
