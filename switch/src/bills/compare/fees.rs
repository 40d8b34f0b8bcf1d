//! Checks a bill's fees against the configured rates, and sums the bill by merchant.

use super::fee_rows::{FeeRows, is_fee_row};
use super::finding::own_tail;
use super::hashed::{FastMap, FastSet};
use super::ids::{Digest, Tail, format_id};
use super::references::Index;
use super::sides::{Billed, Booked};
use super::sorted::Buckets;
use super::{Class, Finding, Scope};
use crate::admin::api::ExactSums;
use crate::channel::bill::{Entry, Fee, Kind, PARTS, Rate, Step, rounded_fen};
use crate::config::fees::FeeSection;
use books::{BookRecord, Day};
use protocol::id::MchId;
use protocol::money::Currency;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Exact fees use a finer unit, so that no line is rounded. `PART` is one of a bill's fee parts
/// (fractions of a fen) in that unit, and `FEN` is one fen.
const PART: i128 = Rate::WHOLE as i128;
const FEN: i128 = PART * PARTS as i128;
/// The precision of the rate that a bill states: 0.01 %.
const STATED_STEP: u32 = Rate::WHOLE / 10_000;
const EXAMPLES_MAX: usize = 3;
const MERCHANTS_LISTED: usize = 20;
const NO_PARTY: u32 = u32::MAX;

/// The lines of the day's bill, kept until the books have identified their merchants.
#[derive(Default)]
pub(super) struct FeeLines {
    lines: Vec<FeeLine>,
    buckets: Buckets,
    pub(super) fee_rows: FeeRows,
    parties: FastMap<Party, u32>,
    /// The lines that belong to no merchant.
    unmatched: MerchantTotals,
    /// Each merchant's payments less refunds of the day, according to the books.
    booked: FastMap<MchId, i64>,
    /// The records of days without a bill: the ID, whether it is a charge, and the amount.
    excluded: BTreeSet<(Digest, Tail, bool, i64)>,
}

#[derive(Clone, Copy)]
struct FeeLine {
    payment: Digest,
    tail: Tail,
    fen: i64,
    fee: Fee,
    line: u32,
    party: u32,
    kind: Kind,
    step: Option<Step>,
}

/// The merchant under which a line is summed, and the account and channel that select its rate.
#[derive(PartialEq, Eq, Hash)]
struct Party {
    mch_id: MchId,
    account: Option<Arc<str>>,
    channel: Option<u16>,
}

/// The result of checking one bill's fees.
#[derive(Default)]
pub(super) struct Fees {
    /// Sums by merchant, with unmatched lines under an empty ID. They equal the bill, less excluded
    /// amounts.
    pub(super) sums: BTreeMap<String, ExactSums>,
    /// One for each rate that some charges deviate from, and one for negative fees.
    pub(super) findings: Vec<Finding>,
    /// The merchants' charges to which no rate applies.
    pub(super) unchecked: u64,
    /// The lines of the fee rows whose reference leads to no single merchant.
    unattributed: Vec<u32>,
}

impl Fees {
    pub(super) fn remark(&self) -> Option<String> {
        let (count, line) = (self.unattributed.len(), self.unattributed.iter().min()?);
        Some(format!("No merchant was found for {count} of the fee rows, first on line {line}."))
    }
}

impl FeeLines {
    pub(super) fn add(&mut self, entry: &Entry<'_>, billed: Option<Billed>) {
        let &Entry { line, kind, step, fen, fee, .. } = entry;
        // The bill's totals include a failed refund, but no merchant has lost that money.
        match billed.filter(|_| kind != Kind::RefundFailed) {
            Some(Billed { payment, charge, refund, kind, .. }) => {
                if is_fee_row(entry) {
                    self.fee_rows.add(entry, payment);
                }
                let (tail, party) = (own_tail(charge, refund), NO_PARTY);
                self.lines.push(FeeLine { payment, tail, fen, fee, line, party, kind, step });
            }
            None => self.unmatched.add(kind, fen, fee, None),
        }
    }

    /// Counts a record that became final on the bill's day.
    pub(super) fn add_booked(&mut self, record: &BookRecord) {
        if record.net != 0 {
            *self.booked.entry(record.mch_id).or_default() += record.net;
        }
    }

    /// Counts only the fee of a record's row, because statements take its amount from the books.
    pub(super) fn exclude(&mut self, &Booked { payment, charge, refund, moved, .. }: &Booked) {
        self.excluded.insert((payment, own_tail(charge, refund), refund == Tail::NONE, moved));
    }

    /// Must come between the last [`Self::add`] and the first [`Self::attribute`].
    pub(super) fn sort(&mut self) {
        self.lines.sort_unstable_by_key(|it| (it.payment, it.kind != Kind::Charge));
        self.buckets = Buckets::new(self.lines.iter().map(|it| it.payment));
    }

    /// Assigns a payment's lines to the merchant of a record of this account.
    pub(super) fn attribute(&mut self, payment: Digest, record: &BookRecord, skips_charges: bool) {
        let start = (payment, skips_charges);
        let bucket = &mut self.lines[self.buckets.range(payment)];
        let first = bucket.partition_point(|it| (it.payment, it.kind != Kind::Charge) < start);
        let lines = bucket[first..].iter_mut();
        for line in lines.take_while(|it| it.payment == payment && it.party == NO_PARTY) {
            let party = Party {
                mch_id: record.mch_id,
                account: record.account.clone(),
                channel: record.channel,
            };
            let next = self.parties.len() as u32;
            line.party = *self.parties.entry(party).or_insert(next);
        }
    }

    /// Replaces references by our IDs. A row without exactly one record belongs to no merchant.
    pub(super) fn resolve(&mut self, index: &Index) {
        for line in self.lines.iter_mut().filter(|it| it.tail == Tail::UNKNOWN) {
            let kind = if line.kind == Kind::Other { Kind::Charge } else { line.kind };
            let (payment, charge, refund) = index.find(line.payment, kind);
            (line.payment, line.tail) = (payment, own_tail(charge, refund));
            if line.tail.is_unmatched() {
                line.party = NO_PARTY;
            }
        }
        self.sort();
    }

    /// Marks the voids that only release an authorisation, so that only their fees count. Returns
    /// the number and the sum of the other voids.
    pub(super) fn resolve_voids(&mut self, is_release: impl Fn(u32) -> bool) -> (u64, i64) {
        let (mut count, mut sum) = (0, 0);
        for void in self.lines.iter_mut().filter(|it| it.step == Some(Step::Void)) {
            if is_release(void.line) {
                void.kind = Kind::Other;
            } else if void.kind == Kind::Refund {
                (count, sum) = (count + 1, sum + void.fen);
            }
        }
        (count, sum)
    }

    pub(super) fn check(mut self, rates: &[FeeSection], scope: &Scope, day: Day) -> Fees {
        for lines in self.lines.chunk_by_mut(|a, b| a.payment == b.payment) {
            complete_reversals(lines, &mut self.unmatched.sums);
            merge_fee_rows(lines);
            // Of a payment's equal lines, the first is the one that may be excluded.
            lines.sort_unstable_by_key(|it| it.line);
        }
        let parties =
            self.parties.iter().map(|(it, at)| (*at, (it.mch_id, it.rate(rates, scope, day))));
        let parties: FastMap<_, _> = parties.collect();
        let mut rows = FastMap::<MchId, MerchantTotals>::default();
        let mut wrong = BTreeMap::<usize, Deviations>::new();
        let (mut negative, mut unattributed) = (Deviations::default(), Vec::new());
        for line in &self.lines {
            if line.kind == Kind::Other {
                let mch_id = self.fee_rows.merchant(line.line).filter(|_| line.fee.parts != 0);
                unattributed.extend((mch_id.is_none() && line.fee.parts != 0).then_some(line.line));
                let row = mch_id.map_or(&mut self.unmatched, |it| rows.entry(it).or_default());
                row.add(Kind::Other, 0, line.fee, None);
                continue;
            }
            if line.kind == Kind::Charge && line.fee.parts < 0 && scope.checks_all_rows() {
                negative.add(line, parties.get(&line.party).map(|it| it.0), 0);
            }
            let key = (line.payment, line.tail, line.kind == Kind::Charge, line.fen);
            if self.excluded.remove(&key) {
                self.unmatched.add(Kind::Other, 0, line.fee, None);
                continue;
            }
            let Some(&(mch_id, rate)) = parties.get(&line.party) else {
                self.unmatched.add(line.kind, line.fen, line.fee, None);
                continue;
            };
            let rate = rate.filter(|_| line.kind == Kind::Charge);
            let expected = rate.map(|at| exact_fee(&rates[at], line.fee.base));
            rows.entry(mch_id).or_default().add(line.kind, line.fen, line.fee, expected);
            if let Some((at, expected)) = rate.zip(expected)
                && deviates(line.fee, expected, rates[at].percent)
            {
                wrong.entry(at).or_default().add(line, Some(mch_id), expected);
            }
        }
        for (mch_id, net) in &self.booked {
            rows.entry(*mch_id).or_default().sums.books_net = *net;
        }
        let unchecked = rows.values().map(|row| row.sums.unchecked).sum();
        let rows = rows.into_iter().map(|(mch_id, row)| (mch_id.to_string(), row.finish()));
        Fees {
            sums: rows.chain([(String::new(), self.unmatched.finish())]).collect(),
            findings: wrong
                .iter()
                .map(|(at, wrong)| wrong.finding(&rates[*at], scope.currency()))
                .chain(negative.negative_fee_finding(scope.currency()))
                .collect(),
            unchecked,
            unattributed,
        }
    }
}

/// Gives a payment's reversals the amounts of its charge. A reversal undoes the whole charge, and
/// bills differ on which of its amounts they fill in.
fn complete_reversals(lines: &mut [FeeLine], unmatched: &mut ExactSums) {
    let charge = lines.iter().find(|it| it.kind == Kind::Charge);
    let Some((fen, base)) = charge.map(|it| (it.fen, it.fee.base)) else { return };
    for reversal in lines.iter_mut().filter(|it| it.kind == Kind::Reversal) {
        // The rows must still add up to the bill.
        unmatched.refunded += reversal.fen - fen;
        (reversal.fen, reversal.fee.base) = (fen, base);
    }
}

/// Adds the fees of a payment's `other` rows to that of its charge. If the payment has a refund,
/// negative fees stay separate.
fn merge_fee_rows(lines: &mut [FeeLine]) {
    let [charge @ FeeLine { kind: Kind::Charge, .. }, rest @ ..] = lines else { return };
    let has_refund = rest.iter().any(|it| it.kind == Kind::Refund);
    for FeeLine { kind, step, tail, fee, .. } in rest {
        let is_returned = has_refund && fee.parts < 0;
        if (*kind, *step, *tail) == (Kind::Other, None, charge.tail) && !is_returned {
            charge.fee.parts = charge.fee.parts.saturating_add(std::mem::take(&mut fee.parts));
        }
    }
}

impl Party {
    /// The index of the most specific rate, and among those of the newest.
    fn rate(&self, rates: &[FeeSection], scope: &Scope, day: Day) -> Option<usize> {
        let account = self.account.as_deref().unwrap_or_default();
        let rank = |rate: &FeeSection| {
            let is_prefix =
                account.strip_prefix(&*rate.account).is_some_and(|it| it.starts_with('/'));
            let is_own = account == rate.account || is_prefix && rate.account.contains('/');
            let (is_holders, is_narrowed) = (rate.account == scope.name, !rate.channels.is_empty());
            let applies = (is_own || is_holders || is_prefix)
                && rate.provider == scope.layout.kind
                && rate.from <= day
                && (!is_narrowed || self.channel.is_some_and(|it| rate.channels.contains(&it)));
            applies.then_some((is_own, is_holders, is_narrowed, rate.from))
        };
        let ranked = rates.iter().enumerate().filter_map(|(at, rate)| Some((rank(rate)?, at)));
        ranked.max().map(|(_, at)| at)
    }
}

fn exact_fee(rate: &FeeSection, base: i64) -> i128 {
    let [min, max] = [rate.min, rate.max].map(|fen| fen.map(|fen| i128::from(fen) * FEN));
    let fee = i128::from(base) * i128::from(rate.percent.units());
    fee.max(min.unwrap_or(0)).min(max.unwrap_or(i128::MAX))
}

/// Whether a fee is off by a fen or more, which rounding cannot explain, or states another rate. On
/// a small amount, only the stated rate reveals a wrong one.
fn deviates(fee: Fee, expected: i128, rate: Rate) -> bool {
    (i128::from(fee.parts) * PART - expected).abs() >= FEN
        || fee.rate.is_some_and(|stated| stated.units().abs_diff(rate.units()) >= STATED_STEP)
}

#[derive(Default)]
struct MerchantTotals {
    sums: ExactSums,
    expected: i128,
    discounts: i64,
}

impl MerchantTotals {
    fn add(&mut self, kind: Kind, fen: i64, fee: Fee, expected: Option<i128>) {
        let sums = &mut self.sums;
        let discount = fen - rounded_fen(fee.base.into()) as i64;
        match kind {
            Kind::Other => {}
            Kind::Charge => {
                sums.payments += 1;
                sums.paid += fen;
                self.discounts = self.discounts.saturating_add(discount);
                sums.unchecked += u64::from(expected.is_none());
            }
            Kind::Refund | Kind::RefundAccepted | Kind::RefundFailed | Kind::Reversal => {
                sums.refunds += 1;
                sums.refunded += fen;
                self.discounts = self.discounts.saturating_sub(discount);
            }
        }
        sums.fee_parts = sums.fee_parts.saturating_add(fee.parts);
        // A refund's fee depends on the contract and on the charge's day, so it is not checked.
        self.expected += expected.unwrap_or(i128::from(fee.parts) * PART);
    }

    fn finish(self) -> ExactSums {
        ExactSums {
            expected_parts: (self.expected / PART) as i64,
            discounts: Some(self.discounts),
            ..self.sums
        }
    }
}

/// The charges that deviate from one rate, or whose fees are negative.
#[derive(Default)]
struct Deviations {
    total: MerchantTotals,
    /// The first ones in the bill, in its order.
    examples: Vec<FeeLine>,
    merchants: FastSet<MchId>,
}

impl Deviations {
    fn add(&mut self, charge: &FeeLine, mch_id: Option<MchId>, expected: i128) {
        self.merchants.extend(mch_id);
        self.total.add(charge.kind, charge.fen, charge.fee, Some(expected));
        let rank = self.examples.partition_point(|it| it.line <= charge.line);
        self.examples.insert(rank, *charge);
        self.examples.truncate(EXAMPLES_MAX);
    }

    fn finding(&self, rate: &FeeSection, currency: Currency) -> Finding {
        let MerchantTotals { sums, expected, .. } = &self.total;
        let [billed, expected] =
            [sums.fee_parts.into(), expected / PART].map(|it| rounded_fen(it) as i64);
        let (count, noun) = (sums.payments, if sums.payments == 1 { "charge" } else { "charges" });
        let text = format!(
            "The bill deviates from {} in {count} {noun}, with fees of {} instead of {}",
            rate.percent,
            currency.decimal(billed),
            currency.display(expected),
        );
        let id = format!("{} from {}", rate.account, rate.from);
        self.with_examples(id, Some(expected), &text, currency)
    }

    fn negative_fee_finding(&self, currency: Currency) -> Option<Finding> {
        let count = self.total.sums.payments;
        let text = format!(
            "The column fee must be positive if the provider keeps it, but is negative for {count} \
             of the charges"
        );
        (count > 0).then(|| self.with_examples("negative fees".to_owned(), None, &text, currency))
    }

    fn with_examples(
        &self,
        id: String,
        booked: Option<i64>,
        text: &str,
        currency: Currency,
    ) -> Finding {
        let merchants = BTreeSet::from_iter(self.merchants.iter().map(MchId::as_str));
        let examples = Vec::from_iter(self.examples.iter().map(|it| it.describe(currency)));
        let matched = self.examples.iter().filter(|it| !it.tail.is_unmatched());
        Finding {
            class: Class::Fee,
            id,
            line: None,
            billed: Some(rounded_fen(self.total.sums.fee_parts.into()) as i64),
            booked,
            transaction_id: None,
            mch: merchants.first().filter(|_| merchants.len() == 1).map(|it| (*it).to_owned()),
            order: None,
            examples: matched.map(|it| format_id(it.payment, it.tail)).collect(),
            text: format!("{text}: {}.{}", examples.join("; "), several_merchants(&merchants)),
            next: None,
        }
    }
}

impl FeeLine {
    fn describe(&self, currency: Currency) -> String {
        let Self { fee, line, .. } = self;
        let [billed, base] =
            [fee.parts, fee.base].map(|parts| currency.decimal(rounded_fen(parts.into()) as i64));
        let stated = fee.rate.map(|rate| format!(" at {rate}")).unwrap_or_default();
        format!("line {line} has {billed} on {base}{stated}")
    }
}

fn several_merchants(merchants: &BTreeSet<&str>) -> String {
    let listed = Vec::from_iter(merchants.iter().copied().take(MERCHANTS_LISTED)).join(", ");
    match merchants.len() {
        ..=1 => String::new(),
        2..=MERCHANTS_LISTED => format!(" Merchants: {listed}."),
        count => format!(" Merchants: {listed}, and {} more.", count - MERCHANTS_LISTED),
    }
}
