//! The common part of the simulators' daily bills: their days, records and download URLs.
//!
//! A bill is built from the book on each request. `faults` injects faults into it, and each
//! provider formats it.

mod faults;
pub(crate) mod zip;

use super::base::SimBase;
use super::book::{Book, BookRefund, Order, Terms};
use super::entry::State;
use super::keys::random_hex;
use super::time;
use clap::Args;
use faults::Fault;
use loadgen_common::units::{SECONDS, whole};
use std::collections::VecDeque;
use std::fmt;

const DAY_MS: u64 = 86_400_000;
/// How long after a day's end its bill is ready.
const READY_AFTER_MS: u64 = 10 * 3_600_000;
/// How long a bill's download URL is valid.
const URL_TTL_MS: u64 = 30_000;
/// The maximum number of bills awaiting download. One more invalidates the oldest URL.
const DOWNLOADS_MAX: usize = 16;

/// How the bills differ from the real ones.
#[derive(Args, Clone, Debug, PartialEq)]
#[command(next_help_heading = "Bills of HTTPS providers")]
pub(crate) struct BillFaults {
    /// Serve a bill before it is due, in its current state: today's, and yesterday's before 10:00.
    #[arg(long)]
    bill_early: bool,
    /// Shift the time of every bill record by this many seconds. Near midnight, this moves it to
    /// another day.
    #[arg(long, value_name = "SECONDS", default_value_t = 0, allow_hyphen_values = true)]
    #[arg(value_parser = whole(SECONDS, i32::MIN..=i32::MAX))]
    bill_skew: i32,
    /// Inject these faults into every bill, each into a different record, and print where.
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    bill_fault: Vec<Fault>,
}

/// A billing day, named by the date in Beijing on which it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Day {
    /// Unix milliseconds.
    pub(crate) begins_ms: u64,
}

impl Day {
    /// Reads `2026-01-01`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        time::parse_beijing("%F", text).map(|begins_ms| Self { begins_ms })
    }

    pub(crate) const fn ends_ms(self) -> u64 {
        self.begins_ms + DAY_MS
    }

    /// Returns when the day's bill is ready.
    pub(crate) const fn ready_ms(self) -> u64 {
        self.ends_ms() + READY_AFTER_MS
    }
}

impl fmt::Display for Day {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&time::text(self.ends_ms() - 1)[..10])
    }
}

/// The kind of money movement that a bill record reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordKind {
    Paid,
    /// A paid charge was reversed in full.
    Reversed,
    /// The refund at this book index.
    Refunded(u32),
}

#[derive(Clone, Debug)]
pub(crate) struct BillRecord {
    pub(crate) kind: RecordKind,
    /// The book index of the order that supplies the record's details.
    pub(crate) order: u32,
    /// The serial in the provider's transaction ID. Equals `order` unless the charge is fabricated.
    pub(crate) serial: u32,
    /// The merchant's ID of the charge.
    pub(crate) id: String,
    /// The amount in fen, which is never negative.
    pub(crate) amount: i64,
    /// Fen that a fault adds to its fee.
    pub(crate) surcharge: i64,
    pub(crate) at_ms: u64,
}

/// One account's bill for one day.
#[derive(Debug)]
pub(crate) struct Bill {
    pub(crate) day: Day,
    /// The records, not sorted by time.
    pub(crate) records: Vec<BillRecord>,
    /// How many records too many the summary counts.
    pub(crate) miscounted: usize,
    /// Whether the file is to differ from its hash.
    pub(crate) is_corrupt: bool,
}

/// Why there is no bill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoBill {
    DayNotOver,
    NotReady,
    NoRecords,
}

#[derive(Clone, Copy)]
pub(crate) struct BillQuery<'a> {
    /// The account, and one sub-merchant of a partner or `None` for all of them.
    pub(crate) account: (&'a str, Option<&'a str>),
    pub(crate) day: Day,
    /// Returns the time at which the provider bills a refund, or `None` if it has not done so.
    pub(crate) refund_ms: fn(&BookRefund) -> Option<u64>,
}

impl BillQuery<'_> {
    pub(super) fn covers<T: Terms>(&self, order: &Order<T>) -> bool {
        let ((account, sub), (wanted, wanted_sub)) = (order.terms.account(), self.account);
        account == wanted && (wanted_sub.is_none() || sub == wanted_sub)
    }
}

impl<T: Terms> SimBase<T> {
    /// Builds a bill from the book, injects the planned faults, and prints them.
    pub(crate) fn bill(&self, wanted: BillQuery<'_>, now_ms: u64) -> Result<Bill, NoBill> {
        let (plan, day) = (&self.args.bills, wanted.day);
        let is_early = plan.bill_early && day.begins_ms <= now_ms;
        match now_ms {
            _ if is_early || now_ms >= day.ready_ms() => {}
            _ if now_ms < day.ends_ms() => return Err(NoBill::DayNotOver),
            _ => return Err(NoBill::NotReady),
        }
        let stamp = |at_ms: u64| {
            let at_ms = at_ms.saturating_add_signed(i64::from(plan.bill_skew) * 1_000);
            (day.begins_ms..day.ends_ms()).contains(&at_ms).then_some(at_ms)
        };
        let stamped =
            |record: BillRecord| Some(BillRecord { at_ms: stamp(record.at_ms)?, ..record });
        let records = records(&self.book, wanted).filter_map(stamped).collect();
        let mut bill = Bill { day, records, miscounted: 0, is_corrupt: false };
        if bill.records.is_empty() {
            return Err(NoBill::NoRecords);
        }
        let unpaid = unpaid(&self.book, wanted).filter_map(stamped).collect();
        let faults = (plan.bill_fault.as_slice(), self.faults.seed);
        let injected = faults::inject(&mut bill, &self.book, unpaid, faults);
        let account = wanted.account.0;
        println!("bill {account} {day}: {} lines", bill.records.len());
        for (fault, id) in plan.bill_fault.iter().zip(injected) {
            match id {
                Some(id) => println!("planted {account} {day} {fault} {id}"),
                None => {
                    println!("not planted {account} {day} {fault}: the bill has no suitable record")
                }
            }
        }
        Ok(bill)
    }
}

/// Returns the account's orders with their book indexes.
fn orders<'a, T: Terms>(
    book: &'a Book<T>,
    wanted: BillQuery<'a>,
) -> impl Iterator<Item = (u32, &'a Order<T>)> {
    let all = (0..book.len().0 as u32).map(|at| (at, book.order(at)));
    all.filter(move |(_, order)| wanted.covers(order))
}

fn record<T: Terms>(kind: RecordKind, (at, order): (u32, &Order<T>), at_ms: u64) -> BillRecord {
    let (id, amount) = (order.terms.id().to_owned(), order.terms.total());
    BillRecord { kind, order: at, serial: at, id, amount, surcharge: 0, at_ms }
}

/// Returns the account's records of all days. Refunds come first, so parsers cannot rely on order.
fn records<'a, T: Terms>(
    book: &'a Book<T>,
    wanted: BillQuery<'a>,
) -> impl Iterator<Item = BillRecord> {
    let refunds = (0..book.len().1 as u32).filter_map(move |at| {
        let refund = book.refund(at);
        let order = Some(book.order(refund.order)).filter(|order| wanted.covers(order))?;
        let record =
            record(RecordKind::Refunded(at), (refund.order, order), (wanted.refund_ms)(refund)?);
        Some(BillRecord { amount: refund.terms.amount, ..record })
    });
    let paid = move || orders(book, wanted).filter(|(_, order)| order.paid_ms > 0);
    let reversed = paid().filter(|(_, order)| order.state == State::Revoked);
    refunds
        .chain(reversed.map(|order| record(RecordKind::Reversed, order, order.1.since_ms)))
        .chain(paid().map(|order| record(RecordKind::Paid, order, order.1.paid_ms)))
}

/// Returns false "paid" records for the account's charges that ended unpaid.
fn unpaid<'a, T: Terms>(
    book: &'a Book<T>,
    wanted: BillQuery<'a>,
) -> impl Iterator<Item = BillRecord> {
    let ended = orders(book, wanted).filter(|(_, it)| it.paid_ms == 0 && !it.state.is_open());
    ended.map(|order| record(RecordKind::Paid, order, order.1.since_ms))
}

/// Files that wait for their download, oldest first.
#[derive(Default)]
pub(crate) struct Downloads(VecDeque<Download>);

/// A file behind a download URL.
pub(crate) struct Download {
    token: String,
    until_ms: u64,
    pub(crate) account: String,
    pub(crate) file: Vec<u8>,
}

impl Downloads {
    /// Keeps a file for a short time, and returns its token.
    pub(crate) fn add(&mut self, account: &str, file: Vec<u8>, now_ms: u64) -> String {
        self.0.retain(|download| now_ms < download.until_ms);
        if self.0.len() == DOWNLOADS_MAX {
            self.0.pop_front();
        }
        let (token, account) = (random_hex::<16>(), account.to_owned());
        let until_ms = now_ms + URL_TTL_MS;
        self.0.push_back(Download { token: token.clone(), until_ms, account, file });
        token
    }

    /// Returns the file of an unexpired token.
    pub(crate) fn find(&self, token: &str, now_ms: u64) -> Option<&Download> {
        self.0.iter().find(|download| download.token == token && now_ms < download.until_ms)
    }
}

/// Formats fen as yuan, such as `12.50` or `-0.05`.
pub fn yuan(fen: i64) -> String {
    let sign = if fen < 0 { "-" } else { "" };
    format!("{sign}{}.{:02}", fen.abs() / 100, fen.abs() % 100)
}

/// The provider's fee for an amount: 0.6 %, rounded to fen.
pub const fn fee(fen: i64) -> i64 {
    (fen * 6 + 500) / 1_000
}
