//! What the bills of all services share: their days, their lines, and the addresses they wait at.
//!
//! A bill is drawn from the book at each request. `planted` falsifies it, and each service gives it
//! its layout. Pure but for tokens and for telling what was planted. Tested through the services.

mod planted;
pub(crate) mod zip;

use super::book::{Book, Order, Returned, Terms};
use super::entry::State;
use super::frame::Frame;
use super::keys::random_hex;
use super::time;
use clap::Args;
use loadgen_common::units::{SECONDS, whole};
use planted::Fault;
use std::collections::VecDeque;
use std::fmt;

const DAY_MS: u64 = 86_400_000;
/// A day's bill is ready so long after the day's end.
const READY_AFTER_MS: u64 = 10 * 3_600_000;
/// How long the address of a bill works.
const ADDRESS_MS: u64 = 30_000;
/// Most bills that wait for their download. A further one ends the oldest address.
const WAITING_MAX: usize = 16;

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

/// A day of bills, named by the date in Beijing on which it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Day {
    /// Unix milliseconds.
    pub(crate) begins_ms: u64,
}

impl Day {
    /// Reads `2026-01-01`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        time::parse(&format!("{text}T00:00:00+08:00")).map(|begins_ms| Self { begins_ms })
    }

    pub(crate) const fn ends_ms(self) -> u64 {
        self.begins_ms + DAY_MS
    }

    /// When its bill is made.
    pub(crate) const fn ready_ms(self) -> u64 {
        self.ends_ms() + READY_AFTER_MS
    }
}

impl fmt::Display for Day {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&time::text(self.ends_ms() - 1)[..10])
    }
}

/// What a line says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moved {
    Paid,
    /// A paid charge went back as a whole.
    Undone,
    /// The refund at this place of the book.
    Refunded(u32),
}

/// A line of a bill.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) moved: Moved,
    /// The order in the book that gives it its details.
    pub(crate) order: u32,
    /// Makes the service's own number. It is `order`, unless the charge is made up.
    pub(crate) serial: u32,
    /// The merchant's number of the charge.
    pub(crate) number: String,
    /// Fen, never negative.
    pub(crate) amount: i64,
    /// Fen that a fault adds to its fee.
    pub(crate) surcharge: i64,
    pub(crate) at_ms: u64,
}

/// An account's day.
#[derive(Debug)]
pub(crate) struct Bill {
    pub(crate) day: Day,
    /// In no order of time.
    pub(crate) lines: Vec<Line>,
    /// The summary counts so many lines that are not there.
    pub(crate) miscounted: usize,
    /// The file differs from its hash.
    pub(crate) is_corrupt: bool,
}

/// Why there is no bill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absent {
    DayNotOver,
    NotReady,
    NoLines,
}

/// The bill that is asked for.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    /// With the one sub-merchant of a partner; `None`: all of them.
    pub(crate) account: (&'a str, Option<&'a str>),
    pub(crate) day: Day,
    /// When the service bills a refund; `None`: not yet, or never.
    pub(crate) refund_ms: fn(&Returned) -> Option<u64>,
}

impl Wanted<'_> {
    pub(super) fn covers<T: Terms>(&self, order: &Order<T>) -> bool {
        let ((account, sub), (wanted, wanted_sub)) = (order.terms.account(), self.account);
        account == wanted && (wanted_sub.is_none() || sub == wanted_sub)
    }
}

impl<T: Terms> Frame<T> {
    /// Draws a bill from the book, plants the plan's faults, and prints what it did.
    pub(crate) fn bill(&self, wanted: Wanted<'_>, now_ms: u64) -> Result<Bill, Absent> {
        let (plan, day) = (&self.args.bills, wanted.day);
        let is_early = plan.bill_early && day.begins_ms <= now_ms;
        match now_ms {
            _ if is_early || now_ms >= day.ready_ms() => {}
            _ if now_ms < day.ends_ms() => return Err(Absent::DayNotOver),
            _ => return Err(Absent::NotReady),
        }
        let stamp = |at_ms: u64| {
            let at_ms = at_ms.saturating_add_signed(i64::from(plan.bill_skew) * 1_000);
            (day.begins_ms..day.ends_ms()).contains(&at_ms).then_some(at_ms)
        };
        let stamped = |line: Line| Some(Line { at_ms: stamp(line.at_ms)?, ..line });
        let lines = lines(&self.book, wanted).filter_map(stamped).collect();
        let mut bill = Bill { day, lines, miscounted: 0, is_corrupt: false };
        if bill.lines.is_empty() {
            return Err(Absent::NoLines);
        }
        let unpaid = unpaid(&self.book, wanted).filter_map(stamped).collect();
        let faults = (plan.bill_fault.as_slice(), self.faults.seed);
        let planted = planted::plant(&mut bill, &self.book, unpaid, faults);
        let account = wanted.account.0;
        println!("bill {account} {day}: {} lines", bill.lines.len());
        for (fault, number) in plan.bill_fault.iter().zip(planted) {
            match number {
                Some(number) => println!("planted {account} {day} {fault} {number}"),
                None => {
                    println!("not planted {account} {day} {fault}: the bill has no suitable record")
                }
            }
        }
        Ok(bill)
    }
}

/// The account's orders, with their places.
fn orders<'a, T: Terms>(
    book: &'a Book<T>,
    wanted: Wanted<'a>,
) -> impl Iterator<Item = (u32, &'a Order<T>)> {
    let all = (0..book.len().0 as u32).map(|at| (at, book.order(at)));
    all.filter(move |(_, order)| wanted.covers(order))
}

fn line<T: Terms>(moved: Moved, (at, order): (u32, &Order<T>), at_ms: u64) -> Line {
    let (number, amount) = (order.terms.number().to_owned(), order.terms.total());
    Line { moved, order: at, serial: at, number, amount, surcharge: 0, at_ms }
}

/// The account's lines of all days. Refunds come first, so that no reader relies on their order.
fn lines<'a, T: Terms>(book: &'a Book<T>, wanted: Wanted<'a>) -> impl Iterator<Item = Line> {
    let refunds = (0..book.len().1 as u32).filter_map(move |at| {
        let refund = book.refund(at);
        let order = Some(book.order(refund.order)).filter(|order| wanted.covers(order))?;
        let line = line(Moved::Refunded(at), (refund.order, order), (wanted.refund_ms)(refund)?);
        Some(Line { amount: refund.terms.amount, ..line })
    });
    let paid = move || orders(book, wanted).filter(|(_, order)| order.paid_ms > 0);
    let undone = paid().filter(|(_, order)| order.state == State::Revoked);
    refunds
        .chain(undone.map(|order| line(Moved::Undone, order, order.1.since_ms)))
        .chain(paid().map(|order| line(Moved::Paid, order, order.1.paid_ms)))
}

/// The lines that the account's charges would have which have ended unpaid.
fn unpaid<'a, T: Terms>(book: &'a Book<T>, wanted: Wanted<'a>) -> impl Iterator<Item = Line> {
    let ended = orders(book, wanted).filter(|(_, it)| it.paid_ms == 0 && !it.state.is_open());
    ended.map(|order| line(Moved::Paid, order, order.1.since_ms))
}

/// Files that wait for their download, oldest first.
#[derive(Default)]
pub(crate) struct Downloads(VecDeque<Download>);

/// A file behind an address.
pub(crate) struct Download {
    token: String,
    until_ms: u64,
    pub(crate) account: String,
    pub(crate) file: Vec<u8>,
}

impl Downloads {
    /// Keeps a file for a short time, and returns its token.
    pub(crate) fn offer(&mut self, account: &str, file: Vec<u8>, now_ms: u64) -> String {
        self.0.retain(|download| now_ms < download.until_ms);
        if self.0.len() == WAITING_MAX {
            self.0.pop_front();
        }
        let (token, account) = (random_hex::<16>(), account.to_owned());
        let until_ms = now_ms + ADDRESS_MS;
        self.0.push_back(Download { token: token.clone(), until_ms, account, file });
        token
    }

    /// The file of a token that still works.
    pub(crate) fn find(&self, token: &str, now_ms: u64) -> Option<&Download> {
        self.0.iter().find(|download| download.token == token && now_ms < download.until_ms)
    }
}

/// `12.50`, or `-0.05`
pub fn yuan(fen: i64) -> String {
    let sign = if fen < 0 { "-" } else { "" };
    format!("{sign}{}.{:02}", fen.abs() / 100, fen.abs() % 100)
}

/// The service's fee for an amount: 0.6 %, rounded to fen.
pub const fn fee(fen: i64) -> i64 {
    (fen * 6 + 500) / 1_000
}
