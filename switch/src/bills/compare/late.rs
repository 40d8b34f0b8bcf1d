//! Finds *late refunds*, which are billed on their payment's day and become final on a later one.
//!
//! A lookup by ID probes the row groups of all accounts. A query for one account skips most of
//! them, so one such query replaces a small account's lookups.

use super::hashed::FastSet;
use super::ids::{self, Digest, Tail};
use super::references::OPEN_DAYS_MAX;
use super::rules::{Issue, Verdict};
use super::sides::Billed;
use super::{Comparison, LOOKUPS_MAX, Ledger, Unresolved, span};
use crate::bills::HOUR_MS;
use crate::channel::bill::Kind;
use books::Filter;
use std::ops::Range;

/// Searching this many records for refunds costs no more than looking up one payment.
pub(super) const RECORDS_PER_LOOKUP: usize = 5_000;

impl Comparison {
    /// Loads the late refunds of unresolved payments from the first days of `period`, and returns
    /// payments that need no lookup. It reads only as many days as the lookups would cost, if each
    /// has `records_per_day`.
    pub(super) fn load_late_refunds(
        &mut self,
        ledger: &mut dyn Ledger,
        unresolved: &[Unresolved],
        period: Range<u64>,
        records_per_day: usize,
    ) -> Result<FastSet<Digest>, String> {
        // A query for a channel reads the row groups of all accounts.
        if !self.scope.channels.is_empty() {
            return Ok(FastSet::default());
        }
        let refunded =
            self.plain_payments(|all| all.iter().any(|it| it.issue == Issue::RefundUnknown));
        let due = unresolved.iter().take(LOOKUPS_MAX).map(|it| it.payment);
        let wanted: FastSet<_> = due.filter(|it| refunded.contains(it)).collect();
        let days = (wanted.len() * RECORDS_PER_LOOKUP / records_per_day.max(1)) as u64;
        let to = period.end.min(period.start + days.min(OPEN_DAYS_MAX as u64) * 24 * HOUR_MS);
        if to <= period.start {
            return Ok(FastSet::default());
        }
        let refunds = Filter { kind: Some(books::Kind::Refund), ..span(period.start, to) };
        self.load_if(ledger, &refunds, |record| {
            let id = record.refund_no.and_then(|it| ids::parse(it.as_bytes()));
            id.is_some_and(|(payment, _)| wanted.contains(&payment))
        })?;
        Ok(self.plain_payments(|verdicts| verdicts.is_empty()))
    }

    /// The payments whose verdicts pass, and whose rows are only the charge that a loaded record
    /// counts as paid, and our refunds of it. If such a payment has no verdict, a lookup would add
    /// only refunds that no row lists, and no earlier bill to read.
    fn plain_payments(&mut self, passes: impl Fn(&[Verdict]) -> bool) -> FastSet<Digest> {
        let mut found = FastSet::default();
        self.each_payment(|_, payment, verdicts| {
            let is_plain = |row: &Billed| {
                payment.paid_by(row.charge).is_some()
                    && (row.kind == Kind::Charge || row.refund != Tail::NONE)
            };
            if passes(verdicts) && payment.billed.iter().all(is_plain) {
                found.insert(payment.digest);
            }
        });
        found
    }
}
