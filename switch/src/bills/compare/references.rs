//! Matches the rows of a CSV bill that have only the provider's reference.
//!
//! Such a row enters the comparison under a hash of its reference, and gets our ID once exactly one
//! record has that reference. The rest keep the hash, so a charge and its reversal still cancel out.

use super::hashed::FastSet;
use super::ids::{self, Digest, Tail};
use super::rules::Issue;
use super::sides::{Billed, Booked};
use super::sorted::{Buckets, sort_grown};
use super::voids::Captures;
use super::{Comparison, LOOKUPS_MAX, Ledger, MAX_SKEW_MS, OLDER_LOOKUPS_MAX, OtherBills, span};
use crate::bills::{HOUR_MS, LOOKBACK_DAYS, days};
use crate::channel::bill::{Kind, printable};
use crate::channel::iso8583::Stamp;
use crate::config::bills::BillSection;
use books::{BookRecord, Filter};
use protocol::id::ShortText;
use std::collections::{BTreeMap, HashSet};

/// The most failed card records without a reference that are held in memory.
const UNREFERENCED_MAX: usize = 100_000;
/// Records that stay open for longer are only looked up one by one.
pub(super) const OPEN_DAYS_MAX: i32 = 7;

/// What a `[[bills]]` entry adds to a scope.
#[derive(Clone, Debug)]
pub struct CsvScope {
    /// The `[[bills]]` entry.
    pub section: BillSection,
    /// Whether its channels speak ISO 8583, whose records have `APPROVAL/REFERENCE`.
    pub is_cards: bool,
    /// Whether voids, fee rows and negative fees are checked. An accepted day may skip them.
    pub checks_all_rows: bool,
}

impl CsvScope {
    /// Hashes a reference. A number's leading zeros are ignored, as spreadsheets drop them.
    pub(super) fn key(&self, reference: &[u8]) -> Digest {
        let slash = reference.iter().position(|it| *it == b'/').filter(|_| self.is_cards);
        let stored = &reference[..reference.len().min(ShortText::MAX)];
        let text = slash.map_or(stored, |at| &reference[at + 1..]).trim_ascii();
        let is_number = text.iter().all(u8::is_ascii_digit);
        Digest::of_reference(
            &text[text.iter().take_while(|it| is_number && **it == b'0').count()..],
        )
    }

    /// The keys of a record. A declined card has a response code instead of a reference.
    pub(super) fn keys(&self, record: &BookRecord) -> [Option<Digest>; 2] {
        let is_reference = |it: &ShortText| {
            !self.is_cards || it.as_str().split_once('/').is_some_and(|it| !it.1.is_empty())
        };
        let both = [record.channel_ref, record.capture_ref];
        both.map(|it| it.filter(is_reference).map(|it| self.key(it.as_bytes())))
    }

    /// The filters that find the records with a row's reference or ID.
    pub(super) fn searches(&self, text: &str, from: u64) -> Vec<Filter> {
        let is_part = self.is_cards && !text.contains('/') && ids::parse(text.as_bytes()).is_none();
        let filter = |text| match is_part {
            true => Filter { card_ref: Some(text), from: Some(from), ..Filter::default() },
            false => Filter { reference: Some(text), from: Some(from), ..Filter::default() },
        };
        let padded = (text.len() < 12).then(|| format!("{text:0>12}"));
        let texts = padded.as_deref().into_iter().chain([text]);
        texts.filter_map(|it| ShortText::truncated(it.as_bytes())).map(filter).collect()
    }
}

/// A payment's digest, and the tails of a charge ID and a refund ID.
type Ids = (Digest, Tail, Tail);

/// Our IDs by the keys of their references.
#[derive(Default)]
pub(super) struct Index {
    sorted: Vec<(Digest, Ids)>,
    buckets: Buckets,
    /// New entries, which are searchable after [`Self::sort`].
    added: Vec<(Digest, Ids)>,
    /// Card records that got no reference, because they failed or operators decided them.
    unreferenced: Vec<BookRecord>,
    pub(super) captures: Captures,
}

impl Index {
    pub(super) fn add(&mut self, key: Digest, record: &Booked) {
        let refund = if record.refund.is_external() { Tail::NONE } else { record.refund };
        self.added.push((key, (record.payment, record.charge, refund)));
    }

    pub(super) fn add_unreferenced(&mut self, record: &BookRecord) {
        // A purchase that was reversed after an inconclusive response code looks like a decline, so
        // declines are kept too. They are common, so half the space is left for timeouts.
        let limit =
            if record.channel_ref.is_some() { UNREFERENCED_MAX / 2 } else { UNREFERENCED_MAX };
        if record.moved > 0 || self.unreferenced.len() < limit {
            self.unreferenced.push(record.clone());
        }
    }

    fn sort(&mut self) {
        match std::mem::take(&mut self.added) {
            added if self.sorted.is_empty() => self.sorted = added,
            added => self.sorted.extend(added),
        }
        sort_grown(&mut self.sorted, |it| *it);
        self.sorted.dedup();
        self.buckets = Buckets::new(self.sorted.iter().map(|it| it.0));
    }

    /// The IDs for a row. Money that returns under a charge's reference undoes that charge.
    pub(super) fn find(&self, key: Digest, kind: Kind) -> Ids {
        let bucket = &self.sorted[self.buckets.range(key)];
        let rest = &bucket[bucket.partition_point(|it| it.0 < key)..];
        let records = rest.iter().take_while(|it| it.0 == key).map(|it| it.1);
        let mut refunds = records.clone().filter(|it| kind != Kind::Charge && it.2 != Tail::NONE);
        if records.clone().any(|it| it.0 != rest[0].1.0) || refunds.clone().nth(1).is_some() {
            return (key, Tail::AMBIGUOUS, Tail::NONE);
        }
        let found = refunds.next().or_else(|| records.clone().find(|it| it.2 == Tail::NONE));
        found.unwrap_or((key, Tail::UNKNOWN, Tail::NONE))
    }

    pub(super) fn resolve(&self, entry: &mut Billed) {
        if entry.charge == Tail::UNKNOWN {
            self.captures.confirm(entry);
            (entry.payment, entry.charge, entry.refund) = self.find(entry.payment, entry.kind);
        }
    }
}

impl Comparison {
    /// Gives rows our IDs. Also loads the bills within the clearing delay, which most records need.
    pub(super) fn match_references(
        &mut self,
        ledger: &mut dyn Ledger,
        bills: &mut dyn OtherBills,
    ) -> Result<(), String> {
        let Some(csv) = self.scope.csv.clone() else { return Ok(()) };
        for day in days(self.scope.earliest_related(self.day), self.day.plus(-1)) {
            self.read_other_bill(bills, (day, false), |_| true);
        }
        self.resolve();
        self.load_reversed_later(ledger, &csv)?;
        // This includes rows that cancel out: operators may have decided that the purchase was
        // paid.
        if self.sides.billed.iter().any(|it| it.day == self.day && it.charge == Tail::UNKNOWN) {
            self.load_ended_later(ledger)?;
        }
        let mut unknown = self.unknown_references();
        self.fetch_sent_rrns(ledger, &csv, &mut unknown)?;
        // These lookups find rows that cleared late, and the payments of external refunds.
        let from = self.scope.start_ms(self.day.plus(-LOOKBACK_DAYS));
        for filter in unknown.values().take(LOOKUPS_MAX).flat_map(|it| csv.searches(it, from)) {
            self.load_if(ledger, &filter, |_| true)?;
        }
        self.skipped_lookups = unknown.len().saturating_sub(LOOKUPS_MAX);
        self.resolve();
        self.sides.fees.resolve(&self.sides.index);
        Ok(())
    }

    fn resolve(&mut self) {
        if self.sides.index.added.is_empty() {
            return;
        }
        self.sides.index.sort();
        // Searching in the order of the index is cache-friendly.
        self.sides.billed.sort_unstable_by_key(|it| it.payment);
        self.sides.billed.iter_mut().for_each(|entry| self.sides.index.resolve(entry));
    }

    /// Loads the records of charges that an earlier bill lists and this bill reverses. The two rows
    /// cancel out only if the books do not count the charge as paid.
    fn load_reversed_later(
        &mut self,
        ledger: &mut dyn Ledger,
        csv: &CsvScope,
    ) -> Result<(), String> {
        self.sides.sort();
        let is_reversal = |it: &Billed| it.kind != Kind::Charge && it.refund == Tail::NONE;
        let pairs = self.sides.payments().filter(|it| {
            it.billed.iter().any(|it| it.day == self.day && is_reversal(it))
                && it.billed[0].day < self.day
                && it.own_record().is_none()
        });
        let wanted: FastSet<_> = pairs.map(|it| it.digest).collect();
        if wanted.is_empty() {
            return Ok(());
        }
        let [from, to] = [self.scope.earliest_related(self.day), self.day]
            .map(|day| self.scope.start_ms(day.plus(-self.scope.clearing_days())));
        self.load_if(ledger, &span(from.saturating_sub(MAX_SKEW_MS), to), |record| {
            let id = record.charge_no.and_then(|it| Some(ids::parse(it.as_bytes())?.0));
            let keys = csv.keys(record);
            csv.is_cards && keys == [None; 2] && record.moved > 0
                || keys.into_iter().flatten().chain(id).any(|it| wanted.contains(&it))
        })?;
        self.resolve();
        Ok(())
    }

    /// Loads the records that were still open when the day ended, such as slow refunds.
    fn load_ended_later(&mut self, ledger: &mut dyn Ledger) -> Result<(), String> {
        let from = self.scope.end_ms(self.day) + self.scope.lead_ms();
        let to = self.scope.end_ms(self.day.plus(OPEN_DAYS_MAX));
        self.load_if(ledger, &span(from, to), |record| record.created_at < from)?;
        self.resolve();
        Ok(())
    }

    pub(super) fn load_if(
        &mut self,
        ledger: &mut dyn Ledger,
        filter: &Filter,
        is_wanted: impl Fn(&BookRecord) -> bool,
    ) -> Result<(), String> {
        self.scope.filters(filter).iter().try_for_each(|filter| {
            ledger.records(filter, &mut |record| {
                if is_wanted(record)
                    && let Some(booked) = self.sides.convert_record(&self.scope, record)
                {
                    self.sides.add_record(booked, record);
                }
            })
        })
    }

    /// The references under which money moved on this day, and that no record has.
    fn unknown_references(&mut self) -> BTreeMap<Digest, String> {
        let mut keys = FastSet::default();
        self.each_payment(|checker, payment, verdicts| {
            // Only the record tells whether the reversal of an earlier bill's charge is late.
            let spans_bills =
                matches!(payment.billed, [a, .., z] if a.day < z.day && z.day == checker.day);
            // The same goes for whether a void returns money.
            let has_void = payment.billed.iter().any(Billed::is_void);
            if (spans_bills || has_void || verdicts.iter().any(|it| it.issue != Issue::Unclaimed))
                && payment.billed.iter().any(|it| it.charge == Tail::UNKNOWN)
            {
                keys.insert(payment.digest);
            }
        });
        let found = self.sides.references.added().filter(|it| keys.contains(&it.0));
        found.map(|(key, text)| (key, printable(text))).collect()
    }

    /// Fetches the retrieval reference numbers (RRNs) that we sent in requests without a response;
    /// the acquirer bills by them. Each costs a request to the site, so a failed record is tried
    /// only if an unmatched row's RRN encodes the same hour.
    fn fetch_sent_rrns(
        &mut self,
        ledger: &mut dyn Ledger,
        csv: &CsvScope,
        unknown: &mut BTreeMap<Digest, String>,
    ) -> Result<(), String> {
        let hour = |rrn: &str| Some(rrn.parse::<u64>().ok()? / 1_000_000);
        let hours: HashSet<_> = unknown.values().map(|it| hour(it)).collect();
        let is_suspect = |unix_ms| hours.contains(&hour(&Stamp { trace: 0, unix_ms }.rrn()));
        // A row that cleared late is of an hour whose records have not been read.
        let start = self.scope.start_ms(self.day.plus(-self.scope.clearing_days()));
        let older =
            (1..=24 * LOOKBACK_DAYS as u64).map(|back| start.saturating_sub(back * HOUR_MS));
        for from in older.filter(|it| csv.is_cards && is_suspect(*it)).take(LOOKUPS_MAX) {
            self.load_if(ledger, &span(from, from + 2 * HOUR_MS), |record| record.moved == 0)?;
        }
        let rows = self.sides.billed.iter().filter(|it| unknown.contains_key(&it.payment));
        let amounts: HashSet<_> = rows.map(|it| it.fen).collect();
        let mut records = std::mem::take(&mut self.sides.index.unreferenced);
        let end = self.scope.end_ms(self.day) + self.scope.lead_ms();
        let may_count =
            |it: &BookRecord| it.moved > 0 || !it.state.is_final() && it.created_at < end;
        records.retain(|it| may_count(it) || is_suspect(it.created_at) || is_suspect(it.at));
        records.sort_by_key(|it| {
            (it.moved == 0, !may_count(it), !amounts.contains(&it.amount), it.channel_ref.is_some())
        });
        for mut record in records.into_iter().take(OLDER_LOOKUPS_MAX) {
            if !may_count(&record) && unknown.is_empty() {
                break;
            }
            let Some(rrn) = ledger.sent_rrn(&record)? else { continue };
            unknown.remove(&csv.key(rrn.as_bytes()));
            record.channel_ref = ShortText::new(format!("/{rrn}").as_bytes());
            // The record is loaded already. This call only indexes it.
            self.sides.convert_record(&self.scope, &record);
        }
        Ok(())
    }
}
