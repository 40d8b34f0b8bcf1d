//! Closes the books: checks the final state of every payment and refund, once all evidence is read.
//!
//! Pure. Tested with the books.

use super::{Auditor, ORPHAN_ORDINAL, Sums};
use crate::EventsDue;
use crate::rule::Rule;
use crate::table::{Attempt, Charge, State};
use protocol::channel::ChannelStatus;
use protocol::code::RefundState;

impl Auditor {
    /// Checks every payment's end. If `settled`, everything had time to end, so nothing may be open
    /// or waiting for an operator. `events` says which events must have arrived.
    pub(crate) fn finish(&mut self, settled: bool, events: EventsDue) -> Sums {
        self.match_lost_cards();
        let mut sums = Sums::default();
        for at in 0..self.table.len() as u32 {
            self.finish_payment(at, settled, &mut sums);
        }
        let mut open = Vec::new();
        for ((at, ordinal), line) in &self.refunds {
            let ended = matches!(line.state, RefundState::Success | RefundState::Failed);
            if settled && !ended && !self.is_worked_on(*at, *ordinal) {
                open.push((
                    Rule::RefundEnds,
                    *at,
                    format!("refund {ordinal} is still {:?}", line.state),
                ));
            }
            let moved = line.channel == Some(ChannelStatus::Success);
            if ended && moved != (line.state == RefundState::Success) {
                let channel = line.channel;
                let detail = format!(
                    "refund {ordinal} is {:?} in the log but {channel:?} at the provider",
                    line.state
                );
                open.push((Rule::RefundOnce, *at, detail));
            }
        }
        if settled {
            self.finish_late();
        }
        self.finish_cards();
        self.finish_authorisations();
        self.finish_shares(settled);
        self.finish_events(events);
        open.sort();
        for (invariant, at, detail) in open {
            self.about(invariant, at, detail);
        }
        sums
    }

    /// An orphan's refund is under way: its charge stands and will not for long.
    fn goes_back(&self, at: u32, attempt: u8) -> bool {
        let refund = self.refunds.get(&(at, ORPHAN_ORDINAL.saturating_add(attempt)));
        refund
            .is_some_and(|line| matches!(line.state, RefundState::Processing | RefundState::Manual))
    }

    /// A charge that no real payer could have made, and of which the switch has not heard yet.
    fn is_unheard_of(&self, at: u32, attempt: u8) -> bool {
        self.is_unseen(at, attempt)
            && !self.is_direct[at as usize]
            && !self.refunds.contains_key(&(at, ORPHAN_ORDINAL.saturating_add(attempt)))
    }

    fn finish_payment(&mut self, at: u32, settled: bool, sums: &mut Sums) {
        let payment = *self.table.get(at);
        let totals = self.totals.get(&at).copied().unwrap_or_default();
        let (mut standing, mut charged, mut won, mut broken) = (0, 0, false, Vec::new());
        for (number, attempt, charge) in self.table.attempts(at) {
            won |= attempt == Attempt::Succeeded;
            let orphan = attempt.clear() && charge == Charge::Stands;
            let goes_back = !settled && self.goes_back(at, number);
            if orphan && (goes_back || self.is_unheard_of(at, number)) {
                continue;
            }
            if charge == Charge::Stands {
                (standing, charged) = (standing + 1, charged + self.due_of(at, number));
            }
            if orphan {
                let detail =
                    format!("attempt {number} is {attempt:?}, but the payer is still charged");
                broken.push((Rule::NoOrphan, detail));
            }
            let open = matches!(attempt, Attempt::Open | Attempt::Manual);
            if settled && open && payment.state.is_final() {
                let detail = format!(
                    "attempt {number} is {attempt:?}, but the payment is {:?}",
                    payment.state
                );
                broken.push((Rule::AttemptEnds, detail));
            }
        }
        broken.into_iter().for_each(|(invariant, detail)| self.about(invariant, at, detail));
        if settled && !payment.state.is_final() && !self.may_wait(at) {
            self.about(Rule::PaymentEnds, at, format!("the payment is still {:?}", payment.state));
        }
        if totals.unbooked > 0 {
            let detail = format!("external refunds of {} are not in the ledger", totals.unbooked);
            self.about(Rule::RefundOnce, at, detail);
        }
        if standing > 1 {
            let detail = format!("the provider has {standing} active charges for this payment");
            self.about(Rule::OneCharge, at, detail);
        }
        let paid = if won { self.counted(at) } else { 0 };
        let acked = if payment.acked == payment.state { State::None } else { payment.acked };
        for state in [payment.state, acked] {
            let wrong = match state {
                State::Paid => standing != 1,
                State::Failed | State::Closed => charged != totals.channel_refunded,
                _ => false,
            };
            if wrong {
                let word = if state == payment.acked { "acknowledged" } else { "logged" };
                let detail =
                    format!("{state:?} was {word}, but the provider has {standing} active charges");
                self.about(Rule::Outcome, at, detail);
            }
        }
        sums.log_paid += paid;
        sums.log_refunded += totals.refunded;
        sums.channel_charged += charged;
        sums.channel_refunded += totals.channel_refunded;
        // While something is open the two sides may rightly differ.
        let open = !payment.state.is_final() || totals.reserved != 0;
        let (log, channel) = (paid - totals.refunded, charged - totals.channel_refunded);
        if !open && log != channel {
            let detail =
                format!("the net amount is {log} in the log but {channel} at the provider");
            self.about(Rule::AmountsAgree, at, detail);
        }
    }
}
