//! Checks a site's books: each final payment and refund must have exactly one record, with the
//! content that the audit derives from the log.
//!
//! A log dump has no tags. So tags are compared with what the gateway sent or, if no load run made
//! the payment, with its other records at all sites. Needs 33 bits per payment.

use super::{Auditor, ORPHAN_ORDINAL, refund_key};
use crate::rule::Rule;
use crate::table::{Attempt, State};
use loadgen_common::outbound_id::REVERSAL_ORDINAL;
use loadgen_simulators::web::hash64;
use protocol::channel::order_digest;
use protocol::code::RefundState;
use protocol::id::{MchId, OutTradeNo, TransactionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;

/// The ordinal of a payment's own record.
const PAYMENT: u8 = 0;

/// The checked fields of a record, as `payswitch books export` prints it.
#[derive(Debug, Deserialize)]
pub(crate) struct BookRecord<'a> {
    kind: &'a str,
    transaction_id: &'a str,
    ordinal: u8,
    mch_id: &'a str,
    out_trade_no: &'a str,
    #[serde(default)]
    out_refund_no: &'a str,
    #[serde(default)]
    receiver: &'a str,
    state: &'a str,
    currency: &'a str,
    amount: i64,
    moved: i64,
    net: i64,
    /// The tags, or `None` if the site does not know them.
    tags: Option<BTreeMap<String, String>>,
    /// The log block, or `None` if the record was backfilled.
    block: Option<u64>,
}

/// The fields of a record that concern money.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Outcome<'a> {
    kind: &'a str,
    state: &'a str,
    currency: &'a [u8],
    amount: i64,
    moved: i64,
    net: i64,
}

impl fmt::Display for Outcome<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, state, amount, moved, net, .. } = self;
        let currency = String::from_utf8_lossy(self.currency);
        write!(out, "{kind} {state} for {amount} {currency}, moved {moved}, net {net}")
    }
}

/// The totals of one currency's records, in minor units.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Total {
    pub(crate) lines: u64,
    pub(crate) paid: i64,
    pub(crate) refunded: i64,
    pub(crate) net: i64,
}

/// The result of checking one site's books.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct SiteReport {
    pub(crate) site: String,
    /// The number of records that were compared with the log.
    pub(crate) lines: u64,
    /// How many of those records have unknown tags.
    pub(crate) tags_unknown: u64,
    /// The number of outcomes in the log that the site has legitimately not written yet.
    pub(crate) unwritten: u64,
    /// Why the books were not checked.
    pub(crate) not_checked: Option<String>,
}

/// What the audit remembers for the sites' books.
#[derive(Default)]
pub(super) struct ExpectedBooks {
    /// For each shard, the last block that may have finished a payment or refund.
    last_end: HashMap<u16, u64>,
    /// A hash of each payment's tags, or 0 if they have not been seen yet.
    tags: Vec<u32>,
}

/// The state of checking one site's books.
pub(crate) struct BooksCheck {
    report: SiteReport,
    /// For each shard, the last block that the site claims to have booked, if it makes a claim.
    booked: Option<Vec<u64>>,
    /// A bit for each payment, set once its record has been seen.
    payments: Vec<u64>,
    refunds: HashSet<(u32, u8)>,
}

impl BooksCheck {
    /// Notes a record. Returns `false` if it was seen before.
    fn note(&mut self, row: u32, ordinal: u8) -> bool {
        if ordinal != PAYMENT {
            return self.refunds.insert((row, ordinal));
        }
        let is_new = !self.has(row, ordinal);
        self.payments[row as usize / 64] |= 1 << (row % 64);
        is_new
    }

    fn has(&self, row: u32, ordinal: u8) -> bool {
        match ordinal {
            PAYMENT => self.payments[row as usize / 64] >> (row % 64) & 1 == 1,
            _ => self.refunds.contains(&(row, ordinal)),
        }
    }
}

impl ExpectedBooks {
    /// Notes that a log block may have finished a payment or refund.
    pub(super) fn note_possible_end(&mut self, shard: u16, block: u64) {
        self.last_end.insert(shard, block);
    }

    /// Whether these tags, sorted by name, equal the first ones that were seen for the payment.
    pub(super) fn check_tags<'a>(
        &mut self,
        row: u32,
        tags: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> bool {
        let texts = tags.into_iter().flat_map(|(name, value)| [name, value]);
        let hash = texts.fold(0, |hash: u64, text| hash.rotate_left(7) ^ hash64(text.as_bytes()));
        let hash = hash as u32 | 1;
        self.tags.resize(self.tags.len().max(row as usize + 1), 0);
        let known = &mut self.tags[row as usize];
        if *known == 0 {
            *known = hash;
        }
        *known == hash
    }
}

impl Auditor {
    /// Starts to check a site's books, after all other evidence. `booked` has each shard's last
    /// block whose records the site claims to have written.
    pub(crate) fn begin_books(&self, site: &str, booked: Option<Vec<u64>>) -> BooksCheck {
        BooksCheck {
            report: SiteReport { site: site.to_owned(), ..SiteReport::default() },
            booked,
            payments: vec![0; self.table.len().div_ceil(64)],
            refunds: HashSet::new(),
        }
    }

    /// Checks a record of the books.
    pub(crate) fn check_booked(&mut self, check: &mut BooksCheck, record: &BookRecord<'_>) {
        if check.booked.is_none() && self.is_ahead(record) {
            return;
        }
        check.report.lines += 1;
        check.report.tags_unknown += u64::from(record.tags.is_none());
        let ids = MchId::parse(record.mch_id.as_bytes())
            .ok()
            .zip(OutTradeNo::parse(record.out_trade_no.as_bytes()).ok());
        let digest = ids.map(|(mch_id, out_trade_no)| order_digest(&mch_id, &out_trade_no));
        let fault = match digest.and_then(|digest| self.table.find(&digest)) {
            None => Some("refers to a payment that the log does not have".to_owned()),
            Some(row) if !check.note(row, record.ordinal) => Some("appears twice".to_owned()),
            Some(row) => self.fault(row, record),
        };
        if let Some(fault) = fault {
            let (site, id, ordinal) = (&check.report.site, record.transaction_id, record.ordinal);
            self.violation(
                Rule::Books,
                digest,
                format!("books of {site}: record {id}/{ordinal} {fault}"),
            );
        }
    }

    /// Whether a running site has booked the record after its log was read.
    fn is_ahead(&self, record: &BookRecord<'_>) -> bool {
        let id = record.transaction_id.parse().ok().and_then(TransactionId::from_u64);
        id.zip(record.block).is_some_and(|(id, block)| block > self.last_block(id.shard()))
    }

    /// What is wrong with a record of this payment, if anything.
    fn fault(&mut self, row: u32, record: &BookRecord<'_>) -> Option<String> {
        let transaction = self.transaction(row);
        if record.transaction_id.parse() != Ok(transaction) {
            return Some(format!("belongs to payment {transaction}"));
        }
        let BookRecord { kind, state, amount, moved, net, .. } = *record;
        let booked =
            Outcome { kind, state, currency: record.currency.as_bytes(), amount, moved, net };
        match self.outcome(row, record.ordinal) {
            None => return Some(format!("says {booked}, but the log has no such outcome")),
            Some(due) if due != booked => {
                return Some(format!("says {booked}, but the log has {due}"));
            }
            Some(_) => {}
        }
        if (1..REVERSAL_ORDINAL).contains(&record.ordinal) {
            let key = refund_key(&self.table.get(row).digest, record.out_refund_no.as_bytes());
            if self.refund_requests.get(&key) != Some(&(row, record.ordinal)) {
                return Some(format!("does not match refund {:?}", record.out_refund_no));
            }
        }
        if record.receiver
            != self.share(row, record.ordinal).map_or("", |share| share.receiver.as_str())
        {
            return Some(format!("names the receiver {:?}", record.receiver));
        }
        let tags = record.tags.as_ref()?;
        let pairs = tags.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        (!self.books.check_tags(row, pairs))
            .then(|| format!("has the tags {tags:?}, which differ from its payment's"))
    }

    /// Finishes a site's books, which must contain every final payment and refund.
    pub(crate) fn finish_books(&mut self, check: BooksCheck) -> SiteReport {
        let is_due = |row: u32| {
            let shard = self.table.get(row).shard;
            let booked = check.booked.as_ref().and_then(|all| all.get(usize::from(shard)));
            booked >= self.books.last_end.get(&shard)
        };
        let missing = self.finished().filter(|(row, ordinal, _)| !check.has(*row, *ordinal));
        let (mut lost, mut unwritten) = (Vec::new(), 0);
        for (row, ordinal, _) in missing {
            if is_due(row) { lost.push((row, ordinal)) } else { unwritten += 1 }
        }
        lost.sort_unstable();
        for (row, ordinal) in lost {
            let (site, id) = (&check.report.site, self.transaction(row));
            let detail = format!("books of {site}: record {id}/{ordinal} is missing");
            self.report(Rule::Books, row, detail);
        }
        SiteReport { unwritten, ..check.report }
    }

    /// What complete books add up to, by currency.
    pub(crate) fn expected_totals(&self) -> BTreeMap<String, Total> {
        let mut totals: BTreeMap<&[u8], Total> = BTreeMap::new();
        for (_, _, Outcome { currency, net, .. }) in self.finished() {
            let total = totals.entry(currency).or_default();
            total.lines += 1;
            total.paid += net.max(0);
            total.refunded -= net.min(0);
            total.net += net;
        }
        let named = |(letters, total)| (String::from_utf8_lossy(letters).into_owned(), total);
        totals.into_iter().map(named).collect()
    }

    /// Every finished payment and refund, with its ordinal.
    fn finished(&self) -> impl Iterator<Item = (u32, u8, Outcome<'_>)> {
        let payments = (0..self.table.len() as u32).map(|row| (row, PAYMENT));
        let shares =
            self.shares.iter().flat_map(|(row, all)| all.iter().map(move |it| (*row, it.ordinal)));
        let all = payments.chain(self.refunds.keys().copied()).chain(shares);
        all.filter_map(|(row, ordinal)| Some((row, ordinal, self.outcome(row, ordinal)?)))
    }

    /// Returns the expected content of a payment's or refund's record, if it should have one.
    fn outcome(&self, row: u32, ordinal: u8) -> Option<Outcome<'_>> {
        let payment = self.table.get(row);
        let (currency, is_paid) = (&payment.currency[..], payment.state == State::Paid);
        if ordinal == PAYMENT {
            let state = match payment.state {
                State::Paid => "PAID",
                State::Failed => "FAILED",
                State::Closed => "CLOSED",
                State::None | State::Processing | State::Manual => return None,
            };
            let won = self.table.attempts(row).any(|(_, attempt, _)| attempt == Attempt::Succeeded);
            let moved = if won { self.amount_of(row) } else { 0 };
            let (amount, net) = (payment.amount, if is_paid { moved } else { 0 });
            return Some(Outcome { kind: "payment", state, currency, amount, moved, net });
        }
        if let Some(share) = self.share(row, ordinal) {
            let (kind, amount) = (if share.is_finish() { "finish" } else { "share" }, share.amount);
            let (state, moved) = if share.succeeded? { ("SUCCESS", amount) } else { ("FAILED", 0) };
            return Some(Outcome { kind, state, currency, amount, moved, net: 0 });
        }
        let refund = self.refunds.get(&(row, ordinal))?;
        let (state, moved) = match refund.state {
            RefundState::Success => ("SUCCESS", refund.amount),
            RefundState::Failed => ("FAILED", 0),
            _ => return None,
        };
        let kind = match ordinal {
            ..REVERSAL_ORDINAL => "refund",
            REVERSAL_ORDINAL => "reversal",
            _ => "orphan",
        };
        // An orphan charge, or a closed payment's charge, never counted as revenue.
        let net = if is_paid && ordinal <= ORPHAN_ORDINAL { -moved } else { 0 };
        Some(Outcome { kind, state, currency, amount: refund.amount, moved, net })
    }
}
