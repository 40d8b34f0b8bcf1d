//! Matches the rows of a CSV bill that have only the provider's reference.
//!
//! Such a row enters the comparison under a hash of its reference, and gets our ID once exactly one
//! record has that reference. The rest keep the hash, so a charge and its reversal still cancel out.

use super::judge::Why;
use super::number::{self, Digest, Tail};
use super::sides::{Billed, Booked};
use super::voids::Captures;
use super::{Comparison, LOOKUPS_MAX, Ledger, OLDER_LOOKUPS_MAX, OtherBills, SLACK_MS, span};
use crate::bills::{DAYS_BACK, HOUR_MS, days};
use crate::channel::bill::{Kind, printable};
use crate::channel::iso8583::Stamp;
use crate::config::bills::BillSection;
use books::{Filter, Line};
use protocol::id::ShortText;
use std::collections::{BTreeMap, HashSet};

/// Most failed card records without a reference that are held in memory.
const UNANSWERED_MAX: usize = 100_000;
/// Records that stay open for longer are only looked up one by one.
const OPEN_DAYS_MAX: i32 = 7;

/// What a `[[bills]]` entry adds to a scope.
#[derive(Clone, Debug)]
pub struct CsvScope {
    /// The entry.
    pub section: BillSection,
    /// Whether its channels speak ISO 8583, whose records have `APPROVAL/REFERENCE`.
    pub is_cards: bool,
    /// `false`: as in version 0.6.0, voids, fee rows and negative fees are not checked.
    pub checks_all_rows: bool,
}

impl CsvScope {
    /// Spreadsheets drop the leading zeros of numbers, so they do not count.
    pub(super) fn key(&self, reference: &[u8]) -> Digest {
        let slash = reference.iter().position(|it| *it == b'/').filter(|_| self.is_cards);
        let stored = &reference[..reference.len().min(ShortText::MAX)];
        let text = slash.map_or(stored, |at| &reference[at + 1..]).trim_ascii();
        let is_number = text.iter().all(u8::is_ascii_digit);
        Digest::of(&text[text.iter().take_while(|it| is_number && **it == b'0').count()..])
    }

    /// The keys of a record. A declined card has a response code instead of a reference.
    pub(super) fn keys(&self, line: &Line) -> [Option<Digest>; 2] {
        let is_reference = |it: &ShortText| {
            !self.is_cards || it.as_str().split_once('/').is_some_and(|it| !it.1.is_empty())
        };
        let both = [line.channel_ref, line.capture_ref];
        both.map(|it| it.filter(is_reference).map(|it| self.key(it.as_bytes())))
    }

    /// The filters that find the records with a row's reference or ID.
    pub(super) fn searches(&self, text: &str, from: u64) -> Vec<Filter> {
        let is_part =
            self.is_cards && !text.contains('/') && number::parse(text.as_bytes()).is_none();
        let filter = |text| match is_part {
            true => Filter { card_ref: Some(text), from: Some(from), ..Filter::default() },
            false => Filter { reference: Some(text), from: Some(from), ..Filter::default() },
        };
        let padded = (text.len() < 12).then(|| format!("{text:0>12}"));
        let texts = padded.as_deref().into_iter().chain([text]);
        texts.filter_map(|it| ShortText::truncated(it.as_bytes())).map(filter).collect()
    }
}

/// A payment, a charge and a refund.
type Ids = (Digest, Tail, Tail);

/// Our IDs by the keys of their references.
#[derive(Default)]
pub(super) struct Index {
    sorted: Vec<(Digest, Ids)>,
    /// Takes effect with [`Self::sort`].
    added: Vec<(Digest, Ids)>,
    /// Card records that got no reference, because they failed or operators decided them.
    unanswered: Vec<Line>,
    pub(super) captures: Captures,
}

impl Index {
    pub(super) fn add(&mut self, key: Digest, record: &Booked) {
        let refund = if record.refund.is_external() { Tail::NONE } else { record.refund };
        self.added.push((key, (record.payment, record.charge, refund)));
    }

    pub(super) fn add_unanswered(&mut self, line: &Line) {
        // A purchase that was reversed after an inconclusive code looks like a decline. Declines are
        // many, so they must leave room for the timeouts.
        let most = if line.channel_ref.is_some() { UNANSWERED_MAX / 2 } else { UNANSWERED_MAX };
        if line.moved > 0 || self.unanswered.len() < most {
            self.unanswered.push(line.clone());
        }
    }

    fn sort(&mut self) {
        match std::mem::take(&mut self.added) {
            added if self.sorted.is_empty() => self.sorted = added,
            added => self.sorted.extend(added),
        }
        self.sorted.sort_unstable();
        self.sorted.dedup();
    }

    /// The IDs for a row. Money that returns under a charge's reference undoes that charge.
    pub(super) fn find(&self, key: Digest, kind: Kind) -> Ids {
        let rest = &self.sorted[self.sorted.partition_point(|it| it.0 < key)..];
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
    /// Gives rows our IDs. It adds the bills within the clearing delay, which most records need.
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
        self.book_reversed_later(ledger, &csv)?;
        // Also for rows that cancel out: operators may have decided that the purchase was paid.
        if self.sides.billed.iter().any(|it| it.day == self.day && it.charge == Tail::UNKNOWN) {
            self.book_ended_later(ledger)?;
        }
        let mut unknown = self.unknown_references();
        self.ask_for_sent_references(ledger, &csv, &mut unknown)?;
        // For rows that cleared late, and the payments of external refunds.
        let from = self.scope.start_ms(self.day.plus(-DAYS_BACK));
        for filter in unknown.values().take(LOOKUPS_MAX).flat_map(|it| csv.searches(it, from)) {
            self.book_if(ledger, &filter, |_| true)?;
        }
        self.unsought = unknown.len().saturating_sub(LOOKUPS_MAX);
        self.resolve();
        self.sides.fees.resolve(&self.sides.index);
        Ok(())
    }

    fn resolve(&mut self) {
        if self.sides.index.added.is_empty() {
            return;
        }
        self.sides.index.sort();
        // In the order of the index, which keeps the searches in the cache.
        self.sides.billed.sort_unstable_by_key(|it| it.payment);
        self.sides.billed.iter_mut().for_each(|entry| self.sides.index.resolve(entry));
    }

    /// A reversal cancels an earlier bill's charge only if the books of that bill do not count it.
    fn book_reversed_later(
        &mut self,
        ledger: &mut dyn Ledger,
        csv: &CsvScope,
    ) -> Result<(), String> {
        self.sides.sort();
        let is_reversal = |it: &Billed| it.kind != Kind::Charge && it.refund == Tail::NONE;
        let pairs = self.sides.payments().filter(|it| {
            it.billed.iter().any(|it| it.day == self.day && is_reversal(it))
                && it.billed[0].day < self.day
                && it.own_line().is_none()
        });
        let wanted: HashSet<_> = pairs.map(|it| it.digest).collect();
        if wanted.is_empty() {
            return Ok(());
        }
        let [from, to] = [self.scope.earliest_related(self.day), self.day]
            .map(|day| self.scope.start_ms(day.plus(-self.scope.delay())));
        self.book_if(ledger, &span(from.saturating_sub(SLACK_MS), to), |line| {
            let id = line.charge_no.and_then(|it| Some(number::parse(it.as_bytes())?.0));
            let keys = csv.keys(line);
            csv.is_cards && keys == [None; 2] && line.moved > 0
                || keys.into_iter().flatten().chain(id).any(|it| wanted.contains(&it))
        })?;
        self.resolve();
        Ok(())
    }

    /// Takes the records that were still open when the day ended, such as slow refunds.
    fn book_ended_later(&mut self, ledger: &mut dyn Ledger) -> Result<(), String> {
        let from = self.scope.end_ms(self.day) + self.scope.lead_ms();
        let to = self.scope.end_ms(self.day.plus(OPEN_DAYS_MAX));
        self.book_if(ledger, &span(from, to), |line| line.created_at < from)?;
        self.resolve();
        Ok(())
    }

    fn book_if(
        &mut self,
        ledger: &mut dyn Ledger,
        filter: &Filter,
        is_wanted: impl Fn(&Line) -> bool,
    ) -> Result<(), String> {
        self.scope.filters(filter).iter().try_for_each(|filter| {
            ledger.lines(filter, &mut |line| {
                if is_wanted(line)
                    && let Some(booked) = self.sides.of_line(&self.scope, line)
                {
                    self.sides.book(booked, line);
                }
            })
        })
    }

    /// The references under which money moved on this day, and that no record has.
    fn unknown_references(&mut self) -> BTreeMap<Digest, String> {
        let mut keys = HashSet::new();
        self.each_payment(|judge, payment, verdicts| {
            // Only the record tells whether the reversal of an earlier bill's charge is late.
            let spans_bills =
                matches!(payment.billed, [a, .., z] if a.day < z.day && z.day == judge.day);
            // And whether a void returns money.
            let has_void = payment.billed.iter().any(Billed::is_void);
            if (spans_bills || has_void || verdicts.iter().any(|it| it.why != Why::Unclaimed))
                && payment.billed.iter().any(|it| it.charge == Tail::UNKNOWN)
            {
                keys.insert(payment.digest);
            }
        });
        let found = self.sides.references.added().filter(|it| keys.contains(&it.0));
        found.map(|(key, text)| (key, printable(text))).collect()
    }

    /// The acquirer knows an unanswered request by the RRN that we sent, which only the site has.
    /// Each takes a request, so a failed record is tried only if an unknown RRN is of its hour.
    fn ask_for_sent_references(
        &mut self,
        ledger: &mut dyn Ledger,
        csv: &CsvScope,
        unknown: &mut BTreeMap<Digest, String>,
    ) -> Result<(), String> {
        let hour = |rrn: &str| Some(rrn.parse::<u64>().ok()? / 1_000_000);
        let hours: HashSet<_> = unknown.values().map(|it| hour(it)).collect();
        let is_suspect = |unix_ms| hours.contains(&hour(&Stamp { trace: 0, unix_ms }.rrn()));
        // A row that cleared late is of an hour whose records have not been read.
        let start = self.scope.start_ms(self.day.plus(-self.scope.delay()));
        let older = (1..=24 * DAYS_BACK as u64).map(|back| start.saturating_sub(back * HOUR_MS));
        for from in older.filter(|it| csv.is_cards && is_suspect(*it)).take(LOOKUPS_MAX) {
            self.book_if(ledger, &span(from, from + 2 * HOUR_MS), |line| line.moved == 0)?;
        }
        let rows = self.sides.billed.iter().filter(|it| unknown.contains_key(&it.payment));
        let amounts: HashSet<_> = rows.map(|it| it.fen).collect();
        let mut lines = std::mem::take(&mut self.sides.index.unanswered);
        let end = self.scope.end_ms(self.day) + self.scope.lead_ms();
        let may_count = |it: &Line| it.moved > 0 || !it.state.is_final() && it.created_at < end;
        lines.retain(|it| may_count(it) || is_suspect(it.created_at) || is_suspect(it.at));
        lines.sort_by_key(|it| {
            (it.moved == 0, !may_count(it), !amounts.contains(&it.amount), it.channel_ref.is_some())
        });
        for mut line in lines.into_iter().take(OLDER_LOOKUPS_MAX) {
            if !may_count(&line) && unknown.is_empty() {
                break;
            }
            let Some(rrn) = ledger.sent_rrn(&line)? else { continue };
            unknown.remove(&csv.key(rrn.as_bytes()));
            line.channel_ref = ShortText::new(format!("/{rrn}").as_bytes());
            // This indexes it. It is booked already.
            self.sides.of_line(&self.scope, &line);
        }
        Ok(())
    }
}
