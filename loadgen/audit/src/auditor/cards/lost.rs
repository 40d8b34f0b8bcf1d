//! Matches the acquirer's bookings whose trace numbers a restore has lost to the purchases that
//! were imported afterwards (*adopted*), and to retried refunds. They are matched by terminal and
//! amount, and each log record can match only one booking.

use super::{Attempt, Auditor, BookingKind, CLOCK_SLACK_MS, Cards, Terms, Traced};
use crate::rule::Rule;
use crate::table::Charge;
use protocol::code::RefundState;
use std::collections::HashMap;

impl Cards {
    pub(super) fn note_lost(&mut self, at_ms: u64, action: BookingKind, terms: &Terms) {
        match action {
            BookingKind::Approved | BookingKind::PartlyApproved => {
                self.lost.push((at_ms, action, terms.clone()))
            }
            BookingKind::Reversed => self.lost.retain(|(.., it)| {
                (&it.terminal, it.purchase, it.refund)
                    != (&terms.terminal, terms.purchase, terms.refund)
            }),
            BookingKind::Received | BookingKind::Declined | BookingKind::Unmatched => {}
        }
    }
}

impl Auditor {
    pub(super) fn may_be_lost(&self, terms: &Terms, at_ms: u64) -> bool {
        self.restored.since_ms.is_some_and(|since_ms| at_ms <= since_ms + CLOCK_SLACK_MS)
            && !terms.is_authorisation
            && !terms.is_capture
    }

    pub(in crate::auditor) fn match_lost_cards(&mut self) {
        let mut adopted = HashMap::new();
        for (at_ms, action, terms) in std::mem::take(&mut self.cards.lost) {
            let key = (terms.terminal.clone(), terms.purchase.trace, terms.purchase.time);
            let traced = if terms.refund.is_some() {
                let saved = self.find_traced(&Terms { refund: None, ..terms.clone() }, at_ms);
                let purchase = adopted.get(&key).copied().or(saved);
                purchase.and_then(|it| self.claim_retried_refund(it, terms.amount))
            } else {
                let purchase = self.adopted_purchase(&terms);
                adopted.extend(purchase.map(|it| (key, it)));
                purchase
            };
            match traced {
                Some(traced) => self.check_host_booking(traced, at_ms, action, &terms),
                None => self.report_log(
                    Rule::LoggedFirst,
                    format!("the acquirer's {terms:?} was not imported into the log"),
                ),
            }
        }
    }

    fn adopted_purchase(&self, terms: &Terms) -> Option<Traced> {
        let all = self.restored.adopted.iter().map(|(row, attempt)| (*row, *attempt));
        let (row, attempt) = all
            .filter(|&(row, attempt)| {
                self.has_terminal(row, attempt, terms)
                    && self.table.get(row).amount == terms.amount
                    && self.table.charge(row, attempt) == Charge::None
            })
            .min_by_key(|&(row, attempt)| {
                let state = self.table.attempt(row, attempt);
                (state != Attempt::Succeeded, state != Attempt::Manual, row)
            })?;
        Some(Traced { row, attempt, refund: None, begun_ms: 0 })
    }

    /// Claims a logged refund of this amount that has no booking under its own trace number.
    fn claim_retried_refund(&mut self, purchase: Traced, amount: i64) -> Option<Traced> {
        let (key, refund) = self
            .refunds
            .iter_mut()
            .filter(|(key, it)| key.0 == purchase.row && it.amount == amount && it.booked.is_none())
            .min_by_key(|(key, it)| (it.state != RefundState::Success, key.1))?;
        // The money moved before its record.
        refund.begun_ms = 0;
        Some(Traced { refund: Some(key.1), ..purchase })
    }
}
