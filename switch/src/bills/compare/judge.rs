//! The rules: what the lines of one payment say about one day.
//!
//! A line of a bill is judged on its own day. A line of the books is judged on the last day whose
//! bill may have it. So no difference is reported on two days.

use super::external::billed_total;
use super::number::Tail;
use super::sides::{Billed, Booked, Payment};
use super::{SLACK_MS, Scope};
use crate::bills::days;
use crate::channel::bill::Kind;
use books::Day;
use std::collections::BTreeSet;

/// No payment has so many numbers. The limit keeps a bill that says otherwise quick to judge.
pub(super) const ENTRIES_MAX: usize = 1_024;

/// Why a line is listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Why {
    /// No line here counts this charge.
    ChargeUnknown,
    /// No refund here has this number, or money went back without a number of ours.
    RefundUnknown,
    /// No bill has this line of the books.
    Unbilled,
    /// The amounts differ.
    Amount,
    /// More went back than was charged.
    Excess,
    /// The money moved there, and the same number failed here.
    FailedHere,
    /// The money stands here, and was undone or failed there.
    UndoneThere,
    /// It undoes a charge that an earlier day has reported as not reversed.
    ReversedLate,
    /// The number stands on an earlier line too.
    Twice,
    /// Another account got the money.
    Account,
    /// Several records have this reference.
    Ambiguous,
    /// It is not final here.
    Open,
    /// The bill of this day would tell.
    Lacks(Day),
    /// The charge was undone. That is in order, unless a line of another day counts it.
    Unclaimed,
    /// It is unknown here, and this cell never had its sub-merchant.
    Foreign,
}

/// A line that is listed, by places in the sides.
#[derive(Clone, Copy, Debug)]
pub(super) struct Verdict {
    pub(super) why: Why,
    pub(super) billed: Option<u32>,
    pub(super) booked: Option<u32>,
}

/// A reason, and the place of the payment's line in the books that it concerns.
type Objection = Option<(Why, Option<usize>)>;

pub(super) struct Judge<'a> {
    pub(super) scope: &'a Scope,
    pub(super) day: Day,
    /// The days whose whole bills have been read.
    pub(super) read: &'a BTreeSet<Day>,
}

impl Judge<'_> {
    pub(super) fn judge(&self, payment: Payment<'_>, verdicts: &mut Vec<Verdict>) {
        let place =
            |side: usize, at: Option<usize>| at.map(|at| (payment.starts[side] + at) as u32);
        let mut list = |billed, objection: Objection| {
            let Some((why, booked)) = objection else { return };
            verdicts.push(Verdict { why, billed: place(0, billed), booked: place(1, booked) });
        };
        let all = payment.billed;
        let payment = Payment { billed: &all[..all.len().min(ENTRIES_MAX)], ..payment };
        for (at, entry) in all.iter().enumerate().filter(|(_, it)| it.day == self.day) {
            let earlier = &all[..at];
            let objection = match entry.kind {
                _ if entry.charge == Tail::AMBIGUOUS => Some((Why::Ambiguous, None)),
                _ if at >= ENTRIES_MAX => Some((Why::Twice, None)),
                Kind::Charge => self.charge(payment, entry, earlier),
                // If it moved money here, its line in the books is listed.
                Kind::RefundFailed => None,
                _ if entry.refund != Tail::NONE => self.refund(payment, entry, earlier),
                _ if is_recorded(payment, entry, &all[..=at]) => None,
                _ => undoing(payment, entry, earlier)
                    .or_else(|| self.uncharged(payment, entry))
                    .or_else(|| self.reversed_late(payment, entry)),
            };
            list(Some(at), objection);
        }
        for (at, line) in payment.booked.iter().enumerate().filter(|(_, it)| self.is_due(it)) {
            if line.refund.is_external() {
                let since = payment.totals_since().unwrap_or(line.first);
                let why = self.lacking(since, line.last).unwrap_or(Why::Unbilled);
                list(None, (!payment.is_billed(line)).then_some((why, Some(at))));
                continue;
            }
            let mut entries = payment.billed.iter().filter(|entry| is_of(entry, line)).peekable();
            let why = if entries.peek().is_some() { Why::UndoneThere } else { Why::Unbilled };
            if entries.all(|entry| entry.kind == Kind::RefundFailed) {
                list(None, Some((self.lacking(line.first, line.last).unwrap_or(why), Some(at))));
            }
        }
    }

    /// Whether money moved by a line, and this is the last bill that may have it.
    fn is_due(&self, line: &Booked) -> bool {
        line.day().is_some_and(|day| self.scope.has_bill(day))
            && has_moved(line)
            && line.last == self.day
    }

    /// The days whose bills may have a line that explains this payment, or that doubles one.
    pub(super) fn days_of(&self, payment: Payment<'_>) -> impl Iterator<Item = Day> {
        let booked = payment.booked.iter().filter(|line| line.state.is_final());
        let billed = payment
            .billed
            .iter()
            .map(|entry| (self.scope.earliest_related(entry.day), self.soon_after(entry)));
        let totals = payment.totals_since().map(|since| (since, self.day));
        booked
            .map(|line| (line.first, line.last))
            .chain(billed)
            .chain(totals)
            .flat_map(|it| days(it.0, it.1))
    }

    fn soon_after(&self, entry: &Billed) -> Day {
        let at_ms = self.scope.start_ms(entry.day) + u64::from(entry.second) * 1_000;
        self.scope.day_of(at_ms + SLACK_MS).plus(self.scope.delay())
    }

    fn lacking(&self, first: Day, last: Day) -> Option<Why> {
        days(first, last)
            .filter(|day| self.scope.has_bill(*day))
            .find(|day| !self.read.contains(day))
            .map(Why::Lacks)
    }

    fn charge(&self, payment: Payment<'_>, entry: &Billed, earlier: &[Billed]) -> Objection {
        let own = payment.own_line();
        if earlier.iter().any(|it| it.kind == Kind::Charge && it.charge == entry.charge) {
            return Some((Why::Twice, own));
        }
        if let Some(at) = payment.counting(entry.charge) {
            return Some((self.misfit(entry, &payment.booked[at])?, Some(at)));
        }
        if let Some(at) = payment.orphan(entry.charge, has_moved) {
            return (payment.booked[at].moved != entry.fen).then_some((Why::Amount, Some(at)));
        }
        let open = own.filter(|at| is_open(&payment.booked[*at]));
        if let Some(at) = open.or_else(|| payment.orphan(entry.charge, is_open)) {
            return Some((Why::Open, Some(at)));
        }
        if undone(payment.billed, entry) >= entry.fen {
            return own.is_none().then_some((Why::Unclaimed, None));
        }
        // Its reversal may stand in any bill until the payment's end.
        let line = own.map(|at| &payment.booked[at]);
        let last = line.map_or_else(|| self.soon_after(entry), |line| line.last);
        let is_same = line.is_some_and(|line| line.charge == entry.charge);
        let why = if is_same { Why::FailedHere } else { Why::ChargeUnknown };
        Some((self.lacking(self.day.plus(1), last).unwrap_or(why), own))
    }

    fn refund(&self, payment: Payment<'_>, entry: &Billed, earlier: &[Billed]) -> Objection {
        let found = payment.find(|line| line.refund == entry.refund);
        // A refund that has failed may be sent again under its number.
        if earlier.iter().any(|it| it.refund == entry.refund && it.kind != Kind::RefundFailed) {
            return Some((Why::Twice, found));
        }
        let Some(line) = found.map(|at| &payment.booked[at]) else {
            return Some((Why::RefundUnknown, payment.own_line()));
        };
        let why = match entry.kind {
            _ if is_open(line) => Why::Open,
            _ if has_moved(line) => self.misfit(entry, line)?,
            Kind::RefundAccepted => return None,
            _ => Why::FailedHere,
        };
        Some((why, found))
    }

    /// Unlike a wallet's, a CSV bill's reversal always returns money, so it needs a charge.
    fn uncharged(&self, payment: Payment<'_>, entry: &Billed) -> Objection {
        let at = payment.own_line().filter(|_| self.scope.csv.is_some() && entry.fen > 0)?;
        let Booked { first, last, .. } = payment.booked[at];
        let is_charge = |it: &Billed| it.kind == Kind::Charge && it.charge == entry.charge;
        (self.scope.has_bill(first) && !payment.billed.iter().any(is_charge))
            .then(|| (self.lacking(first, last).unwrap_or(Why::RefundUnknown), Some(at)))
    }

    /// Staff may be about to repay the charge, so they must learn of its reversal.
    fn reversed_late(&self, payment: Payment<'_>, entry: &Billed) -> Objection {
        let is_charge = |it: &&Billed| it.kind == Kind::Charge && it.charge == entry.charge;
        let (charge, own) = (payment.billed.iter().find(is_charge)?, payment.own_line());
        let line = own.map(|at| &payment.booked[at]);
        let last = line.map_or_else(|| self.soon_after(charge), |line| line.last);
        let is_late = entry.day > last.max(charge.day) && !line.is_some_and(is_open);
        (self.scope.csv.is_some() && is_late).then_some((Why::ReversedLate, own))
    }

    /// What differs between an entry and the line by which the same number moved money.
    fn misfit(&self, entry: &Billed, line: &Booked) -> Option<Why> {
        if entry.owner != line.owner {
            Some(Why::Account)
        } else if entry.fen != line.moved || !line.is_in_currency {
            Some(Why::Amount)
        } else if (line.first..=line.last).contains(&entry.day) {
            None
        } else {
            // It may stand in the bills of its own days too.
            self.lacking(line.first, line.last)
        }
    }
}

/// Whether the books' external refunds cover these entries, of which `entry` is the last.
fn is_recorded(payment: Payment<'_>, entry: &Billed, entries: &[Billed]) -> bool {
    let total = payment.counting(entry.charge).map(|at| billed_total(entries, &payment.booked[at]));
    total.is_some_and(|total| (1..=payment.recorded_externally(Tail::NONE)).contains(&total))
}

/// Money went back without a refund of ours: by a reversal, or because somebody at the service's
/// console gave it back.
fn undoing(payment: Payment<'_>, entry: &Billed, earlier: &[Billed]) -> Objection {
    let own = payment.own_line();
    if let Some(at) = payment.counting(entry.charge) {
        let is_whole = entry.kind == Kind::Reversal || entry.fen == payment.booked[at].moved;
        return Some((if is_whole { Why::UndoneThere } else { Why::RefundUnknown }, Some(at)));
    }
    if payment.orphan(entry.charge, has_moved).is_some() {
        return Some((Why::RefundUnknown, own));
    }
    let charge =
        payment.billed.iter().find(|it| it.kind == Kind::Charge && it.charge == entry.charge);
    // Without its charge, the entry's own amount is all that is known of it.
    let whole = charge.unwrap_or(entry);
    let before = undone(earlier, whole);
    match (charge, own) {
        _ if before > 0 && before >= whole.fen => Some((Why::Twice, own)),
        (Some(_), _) => {
            (before + gives_back(entry, whole) > whole.fen).then_some((Why::Excess, own))
        }
        (None, Some(at)) => is_open(&payment.booked[at]).then_some((Why::Open, own)),
        (None, None) => Some((Why::RefundUnknown, None)),
    }
}

/// How much of a charge these entries give back without a refund of ours.
pub(super) fn undone(entries: &[Billed], charge: &Billed) -> i64 {
    entries.iter().map(|entry| gives_back(entry, charge)).sum()
}

fn gives_back(entry: &Billed, charge: &Billed) -> i64 {
    match entry.kind {
        _ if entry.charge != charge.charge || entry.refund != Tail::NONE => 0,
        Kind::Reversal => charge.fen,
        Kind::Refund | Kind::RefundAccepted => entry.fen,
        Kind::Charge | Kind::RefundFailed | Kind::Other => 0,
    }
}

/// Whether an entry has the number of a line.
pub(super) fn is_of(entry: &Billed, line: &Booked) -> bool {
    match line.refund {
        Tail::NONE => entry.kind == Kind::Charge && entry.charge == line.charge,
        refund => entry.refund == refund,
    }
}

fn is_open(line: &Booked) -> bool {
    !line.state.is_final()
}

pub(super) fn has_moved(line: &Booked) -> bool {
    line.state.is_final() && line.moved > 0
}

impl Payment<'_> {
    fn find(&self, is: impl Fn(&Booked) -> bool) -> Option<usize> {
        self.booked.iter().position(is)
    }

    /// The line of the payment itself, as against those of its refunds.
    pub(super) fn own_line(&self) -> Option<usize> {
        self.find(|line| line.refund == Tail::NONE)
    }

    /// That line, if it counts this charge.
    pub(super) fn counting(&self, charge: Tail) -> Option<usize> {
        self.find(|line| line.refund == Tail::NONE && line.charge == charge && has_moved(line))
    }

    /// The refund of a charge that came after its attempt was given up.
    fn orphan(&self, charge: Tail, is: fn(&Booked) -> bool) -> Option<usize> {
        self.find(|line| line.kind == books::Kind::Orphan && line.charge == charge && is(line))
    }
}
