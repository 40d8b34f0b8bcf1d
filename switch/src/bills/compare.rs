//! Compares one day's bill with the books, without using files, sockets or the clock.
//!
//! That day's bill and records explain nearly every payment, and those payments are dropped from
//! memory. Only the rest are searched for in the books and bills of other days.

mod bridge;
mod external;
mod fee_rows;
mod fees;
mod finding;
mod foreign;
mod hashed;
mod ids;
mod labels;
mod late;
mod lost;
mod references;
mod rules;
mod sides;
mod sorted;
#[cfg(test)]
pub(super) mod tests;
mod voids;

pub use bridge::{Adjustment, Cause};
pub use finding::{Class, Finding};
pub use foreign::sub_merchant;
pub use ids::namespace_of;
pub use lost::{ListedRows, LostFile};
pub use references::CsvScope;

use crate::admin::api::ExactSums;
use crate::channel::bill::{Entry, Kind, Layout, Totals, currency_of, printable};
use crate::config::fees::FeeSection;
use crate::engine::Namespace;
use crate::progress;
use books::{BookRecord, Day, Filter, StateFilter, Zone};
use bridge::Bridge;
use fees::Fees;
use foreign::ForeignOwners;
use hashed::FastSet;
use ids::{Digest, Tail};
use protocol::id::ShortText;
use protocol::money::Currency;
use rules::{Checker, Issue, Verdict};
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use sides::{Billed, Payment, Sides};
use std::collections::{BTreeMap, BTreeSet};

/// The largest tolerated difference between the provider's clock and ours.
pub(super) const MAX_SKEW_MS: u64 = 5 * 60_000;
/// The most payments to look up one by one. Beyond that, reading whole days is cheaper.
const LOOKUPS_MAX: usize = 100;
/// The most additional lookups for payments charged on some unknown day before the bill's.
const OLDER_LOOKUPS_MAX: usize = 1_000;
/// The most foreign rows (sales that this cell did not make) to list. All are counted.
const FOREIGN_MAX: usize = 10_000;

/// The books, at a site or in a directory. Errors are sentences for people.
pub trait Ledger {
    /// The time up to which everything is booked or listed as open, Unix milliseconds.
    ///
    /// # Errors
    /// The time is not available.
    fn as_of(&mut self) -> Result<u64, String>;

    /// The namespace of the log behind the books.
    ///
    /// # Errors
    /// It cannot be read.
    fn namespace(&mut self) -> Result<Namespace, String>;

    /// Returns the cluster's records of staff accepting a day's differences.
    ///
    /// # Errors
    /// They cannot be read.
    fn acceptances(&mut self, _: Day) -> Result<Vec<crate::admin::api::AcceptedDay>, String> {
        Ok(Vec::new())
    }

    /// Every account that this cell has or had, if known.
    ///
    /// # Errors
    /// They cannot be read.
    fn accounts(&mut self) -> Result<Option<BTreeSet<String>>, String> {
        Ok(None)
    }

    /// The retrieval reference number that was sent for a card record, if known.
    ///
    /// # Errors
    /// It cannot be read.
    fn sent_rrn(&mut self, _: &BookRecord) -> Result<Option<String>, String> {
        Ok(None)
    }

    /// A time before the cluster's first payment, if known, Unix milliseconds.
    fn start_ms(&mut self) -> Option<u64> {
        None
    }

    /// Calls `each` for every record that matches, in any order. Its tags may be missing.
    ///
    /// # Errors
    /// Not all records could be read.
    fn records(&mut self, filter: &Filter, each: &mut dyn FnMut(&BookRecord))
    -> Result<(), String>;
}

/// The account's bills of other days.
pub trait OtherBills {
    /// Calls `each` for a day's entries. Returns `false` if the bill is unavailable; the caller
    /// then discards them. The bill is downloaded only if it `is_needed`.
    fn read(&mut self, day: Day, is_needed: bool, each: &mut dyn FnMut(&Entry<'_>)) -> bool;
}

/// Selects the records that belong in an account's bills.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The provider's bill format.
    pub layout: &'static Layout,
    /// The account to which the bill is issued: its holder.
    pub name: String,
    /// The accounts as records name them, without a WeChat Pay partner's sub-merchants.
    pub signers: Vec<String>,
    /// If not empty, selects only these channels' records, including those without an account.
    pub channels: Vec<u16>,
    /// Set for a configured CSV bill.
    pub csv: Option<CsvScope>,
}

impl Scope {
    /// The currency of its bills.
    pub fn currency(&self) -> Currency {
        currency_of(self.layout.kind, &self.name)
    }

    pub(super) fn has_bill(&self, day: Day) -> bool {
        self.csv.as_ref().is_none_or(|it| it.section.includes(day))
    }

    fn checks_all_rows(&self) -> bool {
        self.csv.as_ref().is_some_and(|it| it.checks_all_rows)
    }

    fn zone(&self) -> Option<&Zone> {
        self.csv.as_ref()?.section.time_zone.as_ref()
    }

    pub(super) fn start_ms(&self, day: Day) -> u64 {
        self.zone().map_or_else(|| self.layout.start_ms(day), |zone| zone.start_ms(day))
    }

    pub(super) fn end_ms(&self, day: Day) -> u64 {
        self.start_ms(day.plus(1))
    }

    pub(super) fn day_of(&self, unix_ms: u64) -> Day {
        self.zone().map_or_else(|| self.layout.day_of(unix_ms), |zone| zone.day_of(unix_ms))
    }

    /// Whether statements take this record's amount from the bills. They use the books instead if
    /// its day, in either Beijing's or the provider's time zone, has no bill.
    fn is_stated_from_bills(&self, record: &BookRecord) -> bool {
        self.has_bill(self.day_of(record.at)) && self.has_bill(self.layout.day_of(record.at))
    }

    /// How many days late a record may be billed.
    pub(super) fn clearing_days(&self) -> i32 {
        self.csv.as_ref().map_or(0, |it| it.section.clearing_days.into())
    }

    /// How early a record may be billed: a CSV bill follows its provider's time zone, which may be
    /// unknown.
    fn lead_ms(&self) -> u64 {
        if self.csv.is_some() && self.zone().is_none() { 20 * super::HOUR_MS } else { MAX_SKEW_MS }
    }

    /// The first and the last day whose bill may have a record.
    fn bill_days(&self, record: &BookRecord) -> (Day, Day) {
        let first = self.day_of(record.created_at.saturating_sub(self.lead_ms()));
        let last = self.day_of(record.at + MAX_SKEW_MS).plus(self.clearing_days());
        let end = self.csv.as_ref().and_then(|it| it.section.to);
        (first, end.map_or(last, |end| end.clamp(self.day_of(record.at), last)))
    }

    /// The earliest day whose bill can normally list a record that `day`'s bill lists.
    fn earliest_related(&self, day: Day) -> Day {
        day.plus(-self.clearing_days() - i32::from(self.csv.is_some()))
    }

    fn covers(&self, record: &BookRecord) -> bool {
        if let Some(CsvScope { section, .. }) = &self.csv {
            return record.channel.is_some_and(|it| section.channels.contains(&it))
                && section.covers(record.account.as_deref());
        }
        let is_signer = record.account.as_deref().map(|account| {
            let signer = account.split('/').next().unwrap_or(account);
            self.signers.iter().any(|known| known == signer || known == account)
        });
        match &self.channels[..] {
            [] => is_signer == Some(true),
            some => is_signer != Some(false) && record.channel.is_some_and(|it| some.contains(&it)),
        }
    }

    /// Returns filters that together match each record in scope exactly once.
    fn filters(&self, base: &Filter) -> Vec<Filter> {
        let of_signer = |it: &String| Filter { account: Some(it.clone()), ..base.clone() };
        let account = || self.csv.as_ref()?.section.account.clone();
        let of_channel =
            |it: &u16| Filter { channel: Some(*it), account: account(), ..base.clone() };
        match &self.channels[..] {
            [] => self.signers.iter().map(of_signer).collect(),
            some => some.iter().map(of_channel).collect(),
        }
    }

    /// The command that reconciles a day.
    pub fn command(&self, day: Day) -> String {
        let (kind, name) = (self.layout.kind, &self.name);
        format!("payswitch reconcile --service {kind} --account {name} --day {day}")
    }
}

/// A day's totals in the books, in fen. Records near midnight may be in another day's bill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct BookTotals {
    /// How many payments moved money.
    pub payments: u64,
    /// The sum of those payments.
    pub paid: i128,
    /// How many refunds of any kind moved money.
    pub refunds: u64,
    /// The sum of those refunds.
    pub refunded: i128,
}

/// The comparison of one bill. It takes the bill's entries, and then [runs](Self::run).
pub struct Comparison {
    scope: Scope,
    day: Day,
    sides: Sides,
    /// The rows without an ID of ours: line number, kind, ID and amount.
    foreign: Vec<(u32, Kind, String, i64)>,
    foreign_owners: ForeignOwners,
    counts: BTreeMap<Class, u64>,
    /// The time of the latest entry, in seconds since the start of the day.
    last_second: u32,
    bridge: Bridge,
    /// The days whose whole bills have been read.
    days_read: BTreeSet<Day>,
    verdicts: Vec<Verdict>,
    /// How many unknown payments were not looked up because of the limits.
    skipped_lookups: usize,
    fees: Fees,
    /// The number and the sum of the bill's voids that returned money.
    voided: (u64, i64),
    /// The line numbers of the dropped voids that match nothing, or have the captured amount.
    doubtful_voids: BTreeSet<u32>,
    /// Whether [`CsvScope::checks_all_rows`] might change the result.
    has_unchecked_rows: bool,
}

/// A payment with entries that the books of another day may explain.
struct Unresolved {
    payment: Digest,
    /// The ID suffixes of those entries, charges first; never empty.
    tails: Vec<Tail>,
    /// Whether the payment's own record has been found.
    is_known: bool,
    /// Whether all its charges were undone. Such a payment is the last to be looked up.
    is_undone: bool,
    /// Whether the bill has none of its charges, so that it was charged on an earlier day.
    is_older: bool,
    /// Whether it seems to be another cell's. Such payments are looked up after all of ours.
    is_foreign: bool,
}

impl Unresolved {
    /// Whether a finding would say that the books have no such payment.
    fn is_unknown(&self) -> bool {
        !self.is_known && !self.is_undone
    }
}

impl Comparison {
    /// Creates a comparison with an empty bill.
    pub fn new(scope: Scope, day: Day) -> Self {
        Self {
            scope,
            day,
            sides: Sides::default(),
            foreign: Vec::new(),
            foreign_owners: ForeignOwners::default(),
            counts: BTreeMap::new(),
            last_second: 0,
            bridge: Bridge::default(),
            days_read: BTreeSet::new(),
            verdicts: Vec::new(),
            skipped_lookups: 0,
            fees: Fees::default(),
            voided: (0, 0),
            doubtful_voids: BTreeSet::new(),
            has_unchecked_rows: false,
        }
    }

    /// Adds an entry of the bill.
    pub fn add(&mut self, entry: &Entry<'_>) {
        progress::add(1);
        self.last_second = self.last_second.max(entry.second);
        if self.scope.csv.as_ref().is_some_and(|it| !it.checks_all_rows) {
            self.has_unchecked_rows |=
                entry.kind == Kind::Other || entry.kind == Kind::Charge && entry.fee.parts < 0;
        }
        let billed = self.sides.convert_entry(&self.scope, self.day, entry);
        self.sides.fees.add(entry, billed);
        if let Some(billed) = billed.filter(|it| it.kind != Kind::Other) {
            self.sides.labels.add(billed.payment, entry.order);
            if entry.kind == Kind::Charge || billed.charge == Tail::UNKNOWN {
                self.sides.references.add(billed.payment, entry.reference);
            }
            return self.sides.billed.push(billed);
        }
        if self.scope.csv.is_some() {
            // Only its fee counts.
            return;
        }
        self.bridge.add_foreign(entry.kind, entry.fen);
        *self.counts.entry(Class::Foreign).or_default() += 1;
        if self.foreign.len() < FOREIGN_MAX {
            let id = if entry.refund_no.is_empty() { entry.charge_no } else { entry.refund_no };
            self.foreign.push((entry.line, entry.kind, printable(id), entry.fen));
        }
    }

    /// The time of the bill's latest entry, Unix milliseconds.
    pub fn last_entry_ms(&self) -> u64 {
        self.scope.start_ms(self.day) + u64::from(self.last_second) * 1_000
    }

    /// Compares the bill with the books, which are complete up to `as_of`. Unless the day
    /// `is_over`, a row that is missing from the bill proves nothing.
    ///
    /// # Errors
    /// The books cannot be read.
    pub fn run(
        &mut self,
        ledger: &mut dyn Ledger,
        as_of: u64,
        is_over: bool,
        bills: &mut dyn OtherBills,
    ) -> Result<(), String> {
        self.days_read.extend(is_over.then_some(self.day));
        self.sides.fees.sort();
        // Most rows have one record, and growing would copy them all.
        self.sides.booked.reserve(self.sides.billed.len() / 8 * 9);
        // Open records come first, so that one that becomes final meanwhile is not missed.
        self.load(ledger, &Filter { state: Some(StateFilter::Open), ..Filter::default() }, None)?;
        let from = self
            .scope
            .start_ms(self.day.plus(-self.scope.clearing_days()))
            .saturating_sub(MAX_SKEW_MS);
        let mut to = self.scope.end_ms(self.day) + self.scope.lead_ms();
        self.load(ledger, &span(from, to), None)?;
        self.match_references(ledger, bills)?;
        self.foreign_owners = ForeignOwners::find(&self.sides, ledger)?;
        let records_per_day = self.sides.booked.len();
        let kept = self.drop_matched();
        let mut unresolved = self.unresolved();
        if !unresolved.is_empty() {
            self.sides.namespace = ledger.namespace()?;
        }
        while unresolved.iter().filter(|it| !it.is_foreign).count() > LOOKUPS_MAX && to <= as_of {
            let next = span(to, to + 24 * super::HOUR_MS);
            self.load(ledger, &next, Some(&kept))?;
            (to, unresolved) = (next.to.unwrap_or(u64::MAX), self.unresolved());
        }
        if unresolved.iter().filter(|it| it.is_unknown()).count() > LOOKUPS_MAX {
            let near = span(from, self.scope.end_ms(self.day.plus(1)));
            self.load_from_all_accounts(ledger, near, &kept)?;
            unresolved = self.unresolved();
        }
        let explained = self.load_late_refunds(ledger, &unresolved, to..as_of, records_per_day)?;
        self.look_up_some(ledger, &unresolved, &explained)?;
        self.sides.merchants.keep(&kept);
        self.read_other_bills(bills, &kept);
        if self.drop_releases() {
            // A charge that seemed reversed may now need later bills.
            self.read_other_bills(bills, &kept);
            self.drop_releases();
        }
        self.conclude();
        self.find_unbilled(bills);
        self.attribute_fee_rows(ledger)
    }

    /// After [`Self::run`], checks the fees and sums the bill by merchant. Returns how many of the
    /// merchants' charges have no rate.
    pub fn check_fees(&mut self, rates: &[FeeSection]) -> u64 {
        self.fees = std::mem::take(&mut self.sides.fees).check(rates, &self.scope, self.day);
        if !self.fees.findings.is_empty() {
            self.counts.insert(Class::Fee, self.fees.findings.len() as u64);
        }
        self.fees.unchecked
    }

    /// The bill's and the books' sums by merchant. Those of unmatched rows have an empty ID.
    pub fn sums(&self) -> &BTreeMap<String, ExactSums> {
        &self.fees.sums
    }

    /// Loads the account's records that match: all, or `only` those of some payments.
    fn load(
        &mut self,
        ledger: &mut dyn Ledger,
        filter: &Filter,
        only: Option<&FastSet<Digest>>,
    ) -> Result<(), String> {
        for filter in self.scope.filters(filter) {
            ledger.records(&filter, &mut |record| {
                progress::add(1);
                let Some(booked) = self.sides.convert_record(&self.scope, record) else { return };
                if only.is_none_or(|only| only.contains(&booked.payment)) {
                    self.sides.add_record(booked, record);
                }
                // The first pass has each final record of the day exactly once.
                let counts = booked.day() == Some(self.day)
                    && booked.is_in_currency
                    && self.scope.is_stated_from_bills(record);
                if only.is_none() && counts && record.state.is_final() {
                    self.sides.fees.add_booked(record);
                }
            })?;
        }
        Ok(())
    }

    /// Loads the open and the matching records of some payments, whichever account has them.
    fn load_from_all_accounts(
        &mut self,
        ledger: &mut dyn Ledger,
        filter: Filter,
        only: &FastSet<Digest>,
    ) -> Result<(), String> {
        for filter in [Filter { state: Some(StateFilter::Open), ..Filter::default() }, filter] {
            ledger.records(&filter, &mut |record| {
                let booked = self.sides.convert_record(&self.scope, record);
                if let Some(booked) = booked.filter(|it| only.contains(&it.payment)) {
                    self.sides.add_record(booked, record);
                }
            })?;
        }
        Ok(())
    }

    fn checker(&self) -> Checker<'_> {
        Checker { scope: &self.scope, day: self.day, days_read: &self.days_read }
    }

    /// Calls `each` for every payment with its verdicts.
    fn each_payment(&mut self, mut each: impl FnMut(&Checker<'_>, Payment<'_>, &[Verdict])) {
        self.sides.sort();
        let (checker, mut verdicts) = (self.checker(), Vec::new());
        for payment in self.sides.payments() {
            verdicts.clear();
            checker.check(payment, &mut verdicts);
            if self.foreign_owners.owns(payment) {
                let listed = verdicts.iter_mut().filter(|it| it.issue != Issue::Unclaimed);
                listed.for_each(|it| it.issue = Issue::Foreign);
            }
            each(&checker, payment, &verdicts);
        }
    }

    /// Drops the payments that match and that no earlier bill can list. Returns the rest.
    fn drop_matched(&mut self) -> FastSet<Digest> {
        let (mut kept, day) = (FastSet::default(), self.day);
        let earliest = self.scope.earliest_related(day);
        let mut bridge = std::mem::take(&mut self.bridge);
        self.each_payment(|_, payment, verdicts| {
            let began_earlier = payment.booked.iter().any(|record| record.first < earliest);
            let has_void = payment.billed.iter().any(Billed::is_void);
            if !verdicts.is_empty() || has_void || began_earlier && !payment.billed.is_empty() {
                kept.insert(payment.digest);
            } else {
                bridge.add(day, payment, verdicts);
            }
        });
        self.bridge = bridge;
        self.sides.labels.keep(&kept);
        self.sides.references.keep(&kept);
        self.sides.merchants.keep(&kept);
        // Other days' bills are read again for the payments that are left.
        self.days_read.retain(|it| *it == day);
        self.sides.billed.retain(|it| it.day == day && kept.contains(&it.payment));
        self.sides.booked.retain(|it| kept.contains(&it.payment));
        kept
    }

    fn unresolved(&mut self) -> Vec<Unresolved> {
        let (mut unresolved, foreign) = (Vec::new(), self.foreign_owners.clone());
        let captures = std::mem::take(&mut self.sides.index.captures);
        self.each_payment(|_, payment, verdicts| {
            let unexplained = verdicts.iter().filter(|it| {
                use Issue::{ChargeUnknown, FailedInBooks, NeedsBill, RefundUnknown, Unclaimed};
                matches!(
                    it.issue,
                    ChargeUnknown | RefundUnknown | FailedInBooks | NeedsBill(_) | Unclaimed
                ) || matches!(it.issue, Issue::UndoneInBill | Issue::Foreign)
            });
            let entries = unexplained.filter_map(|it| it.billed);
            let entries = entries.map(|at| &payment.billed[at as usize - payment.starts[0]]);
            // Releases of authorisations are common, and a lookup would add nothing to their
            // record.
            let is_released =
                |it: &Billed| payment.own_record().is_some() && captures.is_release(payment, it);
            let entries = entries.filter(|it| !is_released(it));
            let mut tails: Vec<_> = entries.flat_map(|it| [it.charge, it.refund]).collect();
            // The totals of external refunds begin with the charge, which may be of any day.
            let records = verdicts.iter().filter_map(|it| it.booked);
            let records = records.map(|at| &payment.booked[at as usize - payment.starts[1]]);
            tails.extend(records.filter(|it| it.refund.is_external()).map(|it| it.charge));
            tails.sort_unstable();
            tails.dedup();
            tails.retain(|tail| *tail != Tail::NONE && !tail.is_unmatched());
            if !tails.is_empty() {
                let is_known = payment.own_record().is_some();
                let is_undone = verdicts.iter().all(|it| it.issue == Issue::Unclaimed);
                let is_older = payment.billed.iter().all(|it| it.kind != Kind::Charge);
                let (is_foreign, payment) = (foreign.owns(payment), payment.digest);
                unresolved.push(Unresolved {
                    payment,
                    tails,
                    is_known,
                    is_undone,
                    is_older,
                    is_foreign,
                });
            }
        });
        self.sides.index.captures = captures;
        unresolved.sort_by_key(|item| (item.is_foreign, item.is_undone, item.is_known));
        unresolved
    }

    /// Looks up as many payments as the limits allow, except those that are `explained` by now.
    fn look_up_some(
        &mut self,
        ledger: &mut dyn Ledger,
        unresolved: &[Unresolved],
        explained: &FastSet<Digest>,
    ) -> Result<(), String> {
        let (first, rest) = unresolved.split_at(unresolved.len().min(LOOKUPS_MAX));
        let unknown = rest.iter().filter(|it| it.is_unknown());
        let older = unknown.clone().filter(|it| it.is_older).take(OLDER_LOOKUPS_MAX);
        let is_own = |it: &&Unresolved| !it.is_foreign;
        self.skipped_lookups +=
            unknown.filter(is_own).count() - older.clone().filter(is_own).count();
        let first = first.iter().filter(|it| !explained.contains(&it.payment));
        first.chain(older).try_for_each(|item| self.look_up(ledger, item))
    }

    /// Loads the records with the payment's unexplained IDs, of any day and account.
    fn look_up(&mut self, ledger: &mut dyn Ledger, item: &Unresolved) -> Result<(), String> {
        let Unresolved { payment, mut is_known, .. } = *item;
        for tail in &item.tails {
            is_known |= self.load_by_id(ledger, payment, payment, *tail, None)?;
        }
        // A payment's record has only its last attempt, which another account may have made.
        let since = self.scope.start_ms(self.day).saturating_sub(MAX_SKEW_MS);
        let native = Some(payment.masked(self.sides.namespace)).filter(|it| *it != payment);
        for tail in item.tails[0].later_charges().filter(|_| !item.is_foreign) {
            for digest in std::iter::once(payment).chain(native) {
                is_known =
                    is_known || self.load_by_id(ledger, payment, digest, tail, Some(since))?;
            }
        }
        Ok(())
    }

    /// Loads the records with one ID. Returns whether the payment's own is among them.
    fn load_by_id(
        &mut self,
        ledger: &mut dyn Ledger,
        payment: Digest,
        digest: Digest,
        tail: Tail,
        from: Option<u64>,
    ) -> Result<bool, String> {
        let (reference, mut is_known) =
            (ShortText::new(ids::format_id(digest, tail).as_bytes()), false);
        let open = Filter { reference, state: Some(StateFilter::Open), ..Filter::default() };
        for filter in [open, Filter { reference, from, ..Filter::default() }] {
            ledger.records(&filter, &mut |record| {
                let booked = self
                    .sides
                    .convert_record(&self.scope, record)
                    .filter(|it| it.payment == payment);
                if tail.is_charge()
                    && record.charge_no.is_some_and(|it| ShortText::new(it.as_bytes()) == reference)
                {
                    self.sides.orders.note(payment, record);
                }
                is_known |= booked.is_some_and(|it| it.refund == Tail::NONE);
                if let Some(booked) = booked {
                    self.sides.add_record(booked, record);
                }
            })?;
        }
        Ok(is_known)
    }

    /// Loads the rows of the `kept` payments from other days' bills.
    fn read_other_bills(&mut self, bills: &mut dyn OtherBills, kept: &FastSet<Digest>) {
        let (mut wanted, today) = (BTreeMap::<_, bool>::new(), self.day);
        self.each_payment(|checker, payment, verdicts| {
            let is_needed = verdicts.iter().any(|it| matches!(it.issue, Issue::NeedsBill(_)));
            // A duplicate in a later bill is reported when that bill is compared.
            for day in checker
                .related_days(payment)
                .filter(|day| *day < today || *day > today && is_needed)
            {
                *wanted.entry(day).or_default() |= is_needed;
            }
        });
        wanted.retain(|day, _| !self.days_read.contains(day));
        for bill in wanted {
            self.read_other_bill(bills, bill, |payment| kept.contains(payment));
        }
    }

    fn read_other_bill(
        &mut self,
        bills: &mut dyn OtherBills,
        (day, is_needed): (Day, bool),
        is_wanted: impl Fn(&Digest) -> bool,
    ) {
        let before = self.sides.billed.len();
        let is_read = bills.read(day, is_needed, &mut |entry| {
            let Some(mut billed) = self.sides.convert_entry(&self.scope, day, entry) else {
                return;
            };
            self.sides.index.resolve(&mut billed);
            let counts = billed.kind != Kind::Other && is_wanted(&billed.payment);
            self.sides.billed.extend(counts.then_some(billed));
        });
        match is_read {
            true => drop(self.days_read.insert(day)),
            false => self.sides.billed.truncate(before),
        }
    }

    fn conclude(&mut self) {
        let (mut all, mut bridge) = (Vec::new(), std::mem::take(&mut self.bridge));
        self.each_payment(|checker, payment, verdicts| {
            bridge.add(checker.day, payment, verdicts);
            all.extend_from_slice(verdicts);
        });
        self.bridge = bridge;
        all.retain(|verdict| verdict.issue != Issue::Unclaimed);
        let Sides { billed, booked, .. } = &self.sides;
        all.sort_unstable_by_key(|it| {
            let line = it.billed.map(|at| billed[at as usize].line);
            (Class::of(it.issue), line, it.booked.map(|at| booked[at as usize].transaction_id))
        });
        for verdict in &all {
            *self.counts.entry(Class::of(verdict.issue)).or_default() += 1;
        }
        self.verdicts = all;
    }

    /// Returns the findings, sorted by class and then by line number.
    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        let finding = |it: &Verdict| Finding::new(it, &self.sides, &self.scope, self.day);
        let fees_at = self.verdicts.partition_point(|it| Class::of(it.issue) < Class::Fee);
        let foreign_at = self.verdicts.partition_point(|it| it.issue != Issue::Foreign);
        let end = self.verdicts.len().min(foreign_at + FOREIGN_MAX - self.foreign.len());
        let (before, after) = self.verdicts[..end].split_at(fees_at);
        let fees = self.fees.findings.iter().cloned();
        let own = before.iter().map(finding).chain(fees).chain(after.iter().map(finding));
        let foreign = self.foreign.iter();
        own.chain(
            foreign
                .map(|(line, kind, id, fen)| Finding::foreign(*line, *kind, id, *fen, &self.scope)),
        )
    }

    /// How many findings there are of each kind.
    pub fn counts(&self) -> &BTreeMap<Class, u64> {
        &self.counts
    }

    /// How many findings are differences.
    pub fn differences(&self) -> u64 {
        self.counts.iter().filter(|(class, _)| class.is_difference()).map(|(_, count)| count).sum()
    }

    /// Whether a later run may find more, because something is open or undecided.
    pub fn is_unfinished(&self) -> bool {
        [Class::Open, Class::Undecided].iter().any(|class| self.counts.contains_key(class))
    }

    /// See [`CsvScope::checks_all_rows`].
    pub fn checks_all_rows(&self) -> bool {
        self.scope.checks_all_rows()
    }

    /// Adds the voids and remarks that the bill's parser could not know.
    pub fn complete(&self, totals: &mut Totals) {
        totals.refunds += self.voided.0;
        totals.refunded += self.voided.1;
        totals.remarks.extend(self.remark().into_iter().chain(self.bridge.remark()));
        if let Some(line) = self.doubtful_voids.first() {
            totals.remarks.push(format!(
                "No purchase was found for {} of the voids, first on line {line}. If one returned \
                 money, write it as a reversal with the reference of its charge.",
                self.doubtful_voids.len()
            ));
        }
        totals.remarks.extend(self.fees.remark());
        if self.has_unchecked_rows {
            let remark = "An earlier release reconciled this accepted day. To check its voids and \
                          fees, specify its file with --bill.";
            totals.remarks.push(remark.to_owned());
        }
    }

    /// Returns a warning if some unknown payments were not looked up.
    pub fn remark(&self) -> Option<String> {
        (self.skipped_lookups > 0 && self.counts.contains_key(&Class::OnlyThere)).then(|| {
            format!(
                "Too many unknown payments: {} of them were not searched for in earlier days. \
                 Check each finding with its suggested command before you act on it.",
                self.skipped_lookups
            )
        })
    }

    /// The day's totals according to the books.
    pub fn book_totals(&self) -> BookTotals {
        self.bridge.books
    }

    /// The adjustments that lead from the bill's totals to [`Self::book_totals`].
    pub fn bridge(&self) -> impl Iterator<Item = Adjustment> {
        self.bridge.adjustments()
    }

    /// The earliest day whose missing bill leaves a finding undecided.
    pub fn missing_bill(&self) -> Option<Day> {
        let missing =
            |it: &Verdict| if let Issue::NeedsBill(day) = it.issue { Some(day) } else { None };
        self.verdicts.iter().filter_map(missing).min()
    }

    /// Hashes the differences, whatever the order of the bill's rows. Once the day `is_overdue`,
    /// undecided findings count too, so that an earlier acceptance does not cover them.
    pub fn fingerprint(&self, is_overdue: bool) -> String {
        let hash = |it: Finding| {
            let text = format!("{} {} {:?} {:?}", it.class.name(), it.id, it.billed, it.booked);
            let hash = Sha256::digest(text);
            u128::from_be_bytes(std::array::from_fn(|at| hash[at]))
        };
        let counts =
            |class: Class| class.is_difference() || is_overdue && class == Class::Undecided;
        let differences = self.findings().filter(|it| counts(it.class));
        format!("{:032x}", differences.map(hash).fold(0, u128::wrapping_add))
    }
}

fn span(from: u64, to: u64) -> Filter {
    Filter { from: Some(from), to: Some(to), ..Filter::default() }
}
