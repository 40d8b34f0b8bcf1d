//! The reconciliation rules, which compare one payment's bill rows with its records in the books.
//!
//! A row is checked on its bill's day, and a record on the last day whose bill may list it. So no
//! difference is reported on two days.

use super::external::billed_total;
use super::ids::Tail;
use super::sides::{Billed, Booked, Payment};
use super::{MAX_SKEW_MS, Scope};
use crate::bills::days;
use crate::channel::bill::Kind;
use books::Day;
use std::collections::BTreeSet;

/// The most rows compared per payment. No real payment has this many; it bounds the work.
pub(super) const ENTRIES_MAX: usize = 1_024;

/// The reason for which a row or record is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Issue {
    /// No record in the books accounts for this charge.
    ChargeUnknown,
    /// No booked refund has this ID, or money was returned without an ID of ours.
    RefundUnknown,
    /// No bill lists this record.
    Unbilled,
    /// The amounts differ.
    Amount,
    /// More was returned than was charged.
    Excess,
    /// The provider moved the money, but the record with the same ID failed.
    FailedInBooks,
    /// The books say that money moved, but the bill shows it as undone or failed.
    UndoneInBill,
    /// The row undoes a charge that an earlier day has reported as not reversed.
    ReversedLate,
    /// An earlier row has the same ID.
    Duplicate,
    /// Another account got the money.
    Account,
    /// Several records have this reference.
    Ambiguous,
    /// The record is not final yet.
    Open,
    /// Undecided until the bill of this day has been read.
    NeedsBill(Day),
    /// The bill has a charge and its undoing, and no record was found. That is no difference,
    /// unless another day's record counts the charge as paid.
    Unclaimed,
    /// The books lack the payment, and this cell never had its sub-merchant.
    Foreign,
}

/// A row or record to report. `billed` and `booked` are indexes into `Sides`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Verdict {
    pub(super) issue: Issue,
    pub(super) billed: Option<u32>,
    pub(super) booked: Option<u32>,
}

/// An issue, and the index of the affected record among the payment's records.
type Mismatch = Option<(Issue, Option<usize>)>;

pub(super) struct Checker<'a> {
    pub(super) scope: &'a Scope,
    pub(super) day: Day,
    /// The days whose whole bills have been read.
    pub(super) days_read: &'a BTreeSet<Day>,
}

impl Checker<'_> {
    pub(super) fn check(&self, payment: Payment<'_>, verdicts: &mut Vec<Verdict>) {
        let index =
            |side: usize, at: Option<usize>| at.map(|at| (payment.starts[side] + at) as u32);
        let mut report = |billed, mismatch: Mismatch| {
            let Some((issue, booked)) = mismatch else { return };
            verdicts.push(Verdict { issue, billed: index(0, billed), booked: index(1, booked) });
        };
        let all = payment.billed;
        let payment = Payment { billed: &all[..all.len().min(ENTRIES_MAX)], ..payment };
        for (at, entry) in all.iter().enumerate().filter(|(_, it)| it.day == self.day) {
            let earlier = &all[..at];
            let mismatch = match entry.kind {
                _ if entry.charge == Tail::AMBIGUOUS => Some((Issue::Ambiguous, None)),
                _ if at >= ENTRIES_MAX => Some((Issue::Duplicate, None)),
                Kind::Charge => self.check_charge(payment, entry, earlier),
                // If the books say that it moved money, its record is reported below.
                Kind::RefundFailed => None,
                _ if entry.refund != Tail::NONE => self.check_refund(payment, entry, earlier),
                _ if is_recorded(payment, entry, &all[..=at]) => None,
                _ => check_return(payment, entry, earlier)
                    .or_else(|| self.uncharged(payment, entry))
                    .or_else(|| self.reversed_late(payment, entry)),
            };
            report(Some(at), mismatch);
        }
        for (at, record) in payment.booked.iter().enumerate().filter(|(_, it)| self.is_due(it)) {
            if record.refund.is_external() {
                let since = payment.totals_since().unwrap_or(record.first);
                let issue = self.missing_bill(since, record.last).unwrap_or(Issue::Unbilled);
                report(None, (!payment.is_billed(record)).then_some((issue, Some(at))));
                continue;
            }
            let mut entries =
                payment.billed.iter().filter(|entry| has_same_id(entry, record)).peekable();
            let issue =
                if entries.peek().is_some() { Issue::UndoneInBill } else { Issue::Unbilled };
            if entries.all(|entry| entry.kind == Kind::RefundFailed) {
                report(
                    None,
                    Some((self.missing_bill(record.first, record.last).unwrap_or(issue), Some(at))),
                );
            }
        }
    }

    /// Whether a record moved money, and this is the last bill that may list it.
    fn is_due(&self, record: &Booked) -> bool {
        record.day().is_some_and(|day| self.scope.has_bill(day))
            && moved_money(record)
            && record.last == self.day
    }

    /// The days whose bills may have a row that explains this payment, or a duplicate row.
    pub(super) fn related_days(&self, payment: Payment<'_>) -> impl Iterator<Item = Day> {
        let booked = payment.booked.iter().filter(|record| record.state.is_final());
        let billed = payment
            .billed
            .iter()
            .map(|entry| (self.scope.earliest_related(entry.day), self.last_related_day(entry)));
        let totals = payment.totals_since().map(|since| (since, self.day));
        booked
            .map(|record| (record.first, record.last))
            .chain(billed)
            .chain(totals)
            .flat_map(|it| days(it.0, it.1))
    }

    fn last_related_day(&self, entry: &Billed) -> Day {
        let at_ms = self.scope.start_ms(entry.day) + u64::from(entry.second_of_day) * 1_000;
        self.scope.day_of(at_ms + MAX_SKEW_MS).plus(self.scope.clearing_days())
    }

    fn missing_bill(&self, first: Day, last: Day) -> Option<Issue> {
        days(first, last)
            .filter(|day| self.scope.has_bill(*day))
            .find(|day| !self.days_read.contains(day))
            .map(Issue::NeedsBill)
    }

    fn check_charge(&self, payment: Payment<'_>, entry: &Billed, earlier: &[Billed]) -> Mismatch {
        let own = payment.own_record();
        if earlier.iter().any(|it| it.kind == Kind::Charge && it.charge == entry.charge) {
            return Some((Issue::Duplicate, own));
        }
        if let Some(at) = payment.paid_by(entry.charge) {
            return Some((self.difference(entry, &payment.booked[at])?, Some(at)));
        }
        if let Some(at) = payment.orphan(entry.charge, moved_money) {
            return (payment.booked[at].moved != entry.fen).then_some((Issue::Amount, Some(at)));
        }
        let open = own.filter(|at| is_open(&payment.booked[*at]));
        if let Some(at) = open.or_else(|| payment.orphan(entry.charge, is_open)) {
            return Some((Issue::Open, Some(at)));
        }
        if total_returned(payment.billed, entry) >= entry.fen {
            return own.is_none().then_some((Issue::Unclaimed, None));
        }
        // The reversal may be in any bill up to the day on which the payment became final.
        let record = own.map(|at| &payment.booked[at]);
        let last = record.map_or_else(|| self.last_related_day(entry), |record| record.last);
        let is_same = record.is_some_and(|record| record.charge == entry.charge);
        let issue = if is_same { Issue::FailedInBooks } else { Issue::ChargeUnknown };
        Some((self.missing_bill(self.day.plus(1), last).unwrap_or(issue), own))
    }

    fn check_refund(&self, payment: Payment<'_>, entry: &Billed, earlier: &[Billed]) -> Mismatch {
        let found = payment.find(|record| record.refund == entry.refund);
        // A refund that has failed may be sent again under the same ID.
        if earlier.iter().any(|it| it.refund == entry.refund && it.kind != Kind::RefundFailed) {
            return Some((Issue::Duplicate, found));
        }
        let Some(record) = found.map(|at| &payment.booked[at]) else {
            return Some((Issue::RefundUnknown, payment.own_record()));
        };
        let issue = match entry.kind {
            _ if is_open(record) => Issue::Open,
            _ if moved_money(record) => self.difference(entry, record)?,
            Kind::RefundAccepted => return None,
            _ => Issue::FailedInBooks,
        };
        Some((issue, found))
    }

    /// Unlike a wallet's, a CSV bill's reversal always returns money, so it needs a charge.
    fn uncharged(&self, payment: Payment<'_>, entry: &Billed) -> Mismatch {
        let at = payment.own_record().filter(|_| self.scope.csv.is_some() && entry.fen > 0)?;
        let Booked { first, last, .. } = payment.booked[at];
        let is_charge = |it: &Billed| it.kind == Kind::Charge && it.charge == entry.charge;
        (self.scope.has_bill(first) && !payment.billed.iter().any(is_charge))
            .then(|| (self.missing_bill(first, last).unwrap_or(Issue::RefundUnknown), Some(at)))
    }

    /// Reports a CSV reversal that was billed too late. Its charge was already reported as a
    /// difference, so staff may be about to repay it by hand.
    fn reversed_late(&self, payment: Payment<'_>, entry: &Billed) -> Mismatch {
        let is_charge = |it: &&Billed| it.kind == Kind::Charge && it.charge == entry.charge;
        let (charge, own) = (payment.billed.iter().find(is_charge)?, payment.own_record());
        let record = own.map(|at| &payment.booked[at]);
        let last = record.map_or_else(|| self.last_related_day(charge), |record| record.last);
        let is_late = entry.day > last.max(charge.day) && !record.is_some_and(is_open);
        (self.scope.csv.is_some() && is_late).then_some((Issue::ReversedLate, own))
    }

    /// Returns what differs between a row and the record that moved money under the same ID.
    fn difference(&self, entry: &Billed, record: &Booked) -> Option<Issue> {
        if entry.owner != record.owner {
            Some(Issue::Account)
        } else if entry.fen != record.moved || !record.is_in_currency {
            Some(Issue::Amount)
        } else if (record.first..=record.last).contains(&entry.day) {
            None
        } else {
            // The bills of the record's own days may list it too.
            self.missing_bill(record.first, record.last)
        }
    }
}

/// Whether the books' external refunds cover these entries, of which `entry` is the last.
fn is_recorded(payment: Payment<'_>, entry: &Billed, entries: &[Billed]) -> bool {
    let total = payment.paid_by(entry.charge).map(|at| billed_total(entries, &payment.booked[at]));
    total.is_some_and(|total| (1..=payment.recorded_externally(Tail::NONE)).contains(&total))
}

/// Checks money returned without a refund of ours: by a reversal, or in the provider's console.
fn check_return(payment: Payment<'_>, entry: &Billed, earlier: &[Billed]) -> Mismatch {
    let own = payment.own_record();
    if let Some(at) = payment.paid_by(entry.charge) {
        let is_whole = entry.kind == Kind::Reversal || entry.fen == payment.booked[at].moved;
        return Some((if is_whole { Issue::UndoneInBill } else { Issue::RefundUnknown }, Some(at)));
    }
    if payment.orphan(entry.charge, moved_money).is_some() {
        return Some((Issue::RefundUnknown, own));
    }
    let charge =
        payment.billed.iter().find(|it| it.kind == Kind::Charge && it.charge == entry.charge);
    // Without its charge, the entry's own amount is all that is known of it.
    let whole = charge.unwrap_or(entry);
    let before = total_returned(earlier, whole);
    match (charge, own) {
        _ if before > 0 && before >= whole.fen => Some((Issue::Duplicate, own)),
        (Some(_), _) => {
            (before + amount_returned(entry, whole) > whole.fen).then_some((Issue::Excess, own))
        }
        (None, Some(at)) => is_open(&payment.booked[at]).then_some((Issue::Open, own)),
        (None, None) => Some((Issue::RefundUnknown, None)),
    }
}

/// Returns how much of a charge these rows return without a refund of ours.
pub(super) fn total_returned(entries: &[Billed], charge: &Billed) -> i64 {
    entries.iter().map(|entry| amount_returned(entry, charge)).sum()
}

fn amount_returned(entry: &Billed, charge: &Billed) -> i64 {
    match entry.kind {
        _ if entry.charge != charge.charge || entry.refund != Tail::NONE => 0,
        Kind::Reversal => charge.fen,
        Kind::Refund | Kind::RefundAccepted => entry.fen,
        Kind::Charge | Kind::RefundFailed | Kind::Other => 0,
    }
}

pub(super) fn has_same_id(entry: &Billed, record: &Booked) -> bool {
    match record.refund {
        Tail::NONE => entry.kind == Kind::Charge && entry.charge == record.charge,
        refund => entry.refund == refund,
    }
}

fn is_open(record: &Booked) -> bool {
    !record.state.is_final()
}

pub(super) fn moved_money(record: &Booked) -> bool {
    record.state.is_final() && record.moved > 0
}

impl Payment<'_> {
    fn find(&self, matches: impl Fn(&Booked) -> bool) -> Option<usize> {
        self.booked.iter().position(matches)
    }

    /// The index of the payment's own record, as opposed to those of its refunds.
    pub(super) fn own_record(&self) -> Option<usize> {
        self.find(|record| record.refund == Tail::NONE)
    }

    /// The index of the payment's own record, if it was paid by this charge.
    pub(super) fn paid_by(&self, charge: Tail) -> Option<usize> {
        self.find(|record| {
            record.refund == Tail::NONE && record.charge == charge && moved_money(record)
        })
    }

    /// The index of the refund of an orphan charge: one that succeeded after it was given up.
    fn orphan(&self, charge: Tail, matches: fn(&Booked) -> bool) -> Option<usize> {
        self.find(|record| {
            record.kind == books::Kind::Orphan && record.charge == charge && matches(record)
        })
    }
}
