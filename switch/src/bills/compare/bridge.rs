//! The *bridge*: the adjustments that lead from a bill's totals to the books' totals.
//!
//! Every bill entry and book record of the day either has an equal counterpart on that day, or is
//! counted under a cause. No adjustment is computed as a remainder.

use super::finding::own_tail;
use super::ids::{Digest, Tail};
use super::rules::{Issue, Verdict, has_same_id, moved_money};
use super::sides::{Billed, Booked, Payment};
use super::{BookTotals, Class, Comparison, OtherBills};
use crate::bills::days;
use crate::channel::bill::Kind;
use books::Day;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Why an amount is in only one of the two totals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The transaction is in this bill, and became final on another day.
    BookedOnAnotherDay,
    /// The transaction became final on this day, and is in another day's bill or is expected in the
    /// next.
    BilledOnAnotherDay,
    /// The transaction became final on this day, and no CSV bill has it so far.
    NotBilledYet,
    /// A charge that never counted as a payment, or its reversal.
    Reversed,
    /// The bill lists a refund that moved no money.
    FailedRefunds,
    /// A refund at the provider was billed and recorded on different days.
    ExternalRefunds,
    /// See [`Class::Foreign`].
    Foreign,
    /// See [`Class::Open`].
    Open,
    /// See [`Class::Undecided`].
    Undecided,
    /// It is listed as a difference.
    Differences,
}

impl Cause {
    /// A description of the cause.
    pub fn text(self) -> &'static str {
        match self {
            Self::BookedOnAnotherDay => "in the books of another day",
            Self::BilledOnAnotherDay => "in the bill of another day",
            Self::NotBilledYet => "missing so far",
            Self::Reversed => "charged and reversed",
            Self::FailedRefunds => "failed refunds",
            Self::ExternalRefunds => "external refunds recorded on another day",
            Self::Foreign => "made by another system",
            Self::Open => "not final yet",
            Self::Undecided => "waiting for a missing bill",
            Self::Differences => "listed below",
        }
    }

    fn of(verdict: &Verdict) -> Self {
        match Class::of(verdict.issue) {
            _ if verdict.issue == Issue::Unclaimed => Self::Reversed,
            Class::Open => Self::Open,
            Class::Foreign => Self::Foreign,
            Class::Undecided => Self::Undecided,
            _ => Self::Differences,
        }
    }
}

/// What one cause adds to the bill's totals to reach the books' totals, in fen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Adjustment {
    /// The reason for the adjustment.
    pub cause: Cause,
    /// Added to the payments.
    pub paid: i128,
    /// Added to the refunds.
    pub refunded: i128,
}

/// The books' totals of a day, and the adjustments that lead to them.
#[derive(Default)]
pub(super) struct Bridge {
    pub(super) books: BookTotals,
    adjustments: BTreeMap<Cause, Adjustment>,
    /// The day's records that have neither an entry nor a finding.
    unbilled: BTreeMap<(Digest, Tail), Booked>,
}

impl Comparison {
    /// Whether some of the day's records are in no CSV bill so far.
    pub fn has_unbilled(&self) -> bool {
        !self.bridge.unbilled.is_empty()
    }

    /// Separates the records that no stored CSV bill has from those that another day's has.
    pub(super) fn find_unbilled(&mut self, bills: &mut dyn OtherBills) {
        let mut unbilled = std::mem::take(&mut self.bridge.unbilled);
        unbilled.retain(|_, _| self.scope.csv.is_some());
        let searched = self.scope.earliest_related(self.day)..=self.day;
        let periods = BTreeSet::from_iter(unbilled.values().map(|it| (it.first, it.last)));
        let all = periods.into_iter().flat_map(|it| days(it.0, it.1));
        for day in BTreeSet::from_iter(all.filter(|it| !searched.contains(it))) {
            bills.read(day, false, &mut |entry| {
                let Some(mut row) = self.sides.convert_entry(&self.scope, day, entry) else {
                    return;
                };
                self.sides.index.resolve(&mut row);
                let key = (row.payment, own_tail(row.charge, row.refund));
                if row.kind != Kind::Other
                    && unbilled.get(&key).is_some_and(|it| has_same_id(&row, it))
                {
                    unbilled.remove(&key);
                }
            });
        }
        for record in unbilled.values() {
            let is_payment = record.kind == books::Kind::Payment;
            self.bridge.adjust(Some(Cause::BilledOnAnotherDay), is_payment, -record.moved);
            self.bridge.adjust(Some(Cause::NotBilledYet), is_payment, record.moved);
        }
        self.bridge.unbilled = unbilled;
    }
}

impl Bridge {
    pub(super) fn adjustments(&self) -> impl Iterator<Item = Adjustment> {
        self.adjustments.values().copied().filter(|it| (it.paid, it.refunded) != (0, 0))
    }

    pub(super) fn remark(&self) -> Option<String> {
        let mut counts = BTreeMap::<Day, u64>::new();
        self.unbilled.values().for_each(|it| *counts.entry(it.last).or_default() += 1);
        let due = counts.iter().map(|(day, count)| format!("{count} due by the bill of {day}"));
        let due = Vec::from_iter(due).join(", ");
        (!due.is_empty()).then(|| format!("Payments and refunds missing so far: {due}."))
    }

    pub(super) fn add_foreign(&mut self, kind: Kind, fen: i64) {
        if kind != Kind::Other {
            self.adjust(Some(Cause::Foreign), kind == Kind::Charge, -fen);
        }
    }

    /// Call this once for each payment, with its final verdicts: those of bill entries first.
    pub(super) fn add(&mut self, day: Day, payment: Payment<'_>, verdicts: &[Verdict]) {
        let (of_entries, of_records) =
            verdicts.split_at(verdicts.partition_point(|it| it.billed.is_some()));
        let index = |side: usize, at: usize| Some((payment.starts[side] + at) as u32);
        let cause_of =
            |(at, entry)| match of_entries.binary_search_by_key(&index(0, at), |it| it.billed) {
                Ok(found) => Some(Cause::of(&of_entries[found])),
                Err(_) => cause_of_correct(entry, payment),
            };
        let entries = || payment.billed.iter().enumerate().filter(|(_, it)| it.day == day);
        for (at, entry) in entries() {
            self.adjust(cause_of((at, entry)), entry.kind == Kind::Charge, -entry.fen);
        }
        let records = payment.booked.iter().enumerate();
        for (at, record) in records.filter(|(_, it)| moved_money(it) && it.day() == Some(day)) {
            let entry =
                entries().find(|(_, it)| it.kind != Kind::RefundFailed && has_same_id(it, record));
            let listed = of_records.iter().find(|it| it.booked == index(1, at));
            let elsewhere = match record.refund.is_external() {
                true => Cause::ExternalRefunds,
                false => Cause::BilledOnAnotherDay,
            };
            let unbilled = listed.map_or(elsewhere, Cause::of);
            if unbilled == Cause::BilledOnAnotherDay
                && !payment.billed.iter().any(|it| has_same_id(it, record))
            {
                self.unbilled
                    .insert((record.payment, own_tail(record.charge, record.refund)), *record);
            }
            let is_payment = record.kind == books::Kind::Payment;
            self.adjust(entry.map_or(Some(unbilled), cause_of), is_payment, record.moved);
            let BookTotals { payments, paid, refunds, refunded } = &mut self.books;
            let (count, sum) = if is_payment { (payments, paid) } else { (refunds, refunded) };
            (*count, *sum) = (*count + 1, *sum + i128::from(record.moved));
        }
    }

    fn adjust(&mut self, cause: Option<Cause>, is_payment: bool, fen: i64) {
        let Some(cause) = cause else { return };
        let sums =
            self.adjustments.entry(cause).or_insert(Adjustment { cause, paid: 0, refunded: 0 });
        *(if is_payment { &mut sums.paid } else { &mut sums.refunded }) += i128::from(fen);
    }
}

/// The cause for an entry without a finding. `None`: the books count it on the same day.
fn cause_of_correct(entry: &Billed, payment: Payment<'_>) -> Option<Cause> {
    match payment.booked.iter().find(|record| moved_money(record) && has_same_id(entry, record)) {
        _ if entry.kind == Kind::RefundFailed => Some(Cause::FailedRefunds),
        Some(record) => (record.day() != Some(entry.day)).then_some(Cause::BookedOnAnotherDay),
        None if payment.is_external(entry) => Some(Cause::ExternalRefunds),
        None if entry.refund == Tail::NONE => Some(Cause::Reversed),
        None => Some(Cause::FailedRefunds),
    }
}
