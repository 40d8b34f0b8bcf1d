//! Bills: what a service says that it has moved for one account on one day.
//!
//! Each service's folder has the reader of its layout, and this module has what they share. A
//! reader streams, and hands out each entry before it has seen the summary. So entries count only
//! if it ends without a [`Refusal`].

pub mod csv;
mod download;
pub(super) mod table;
#[cfg(test)]
mod tests;
pub(super) mod unpack;
pub(super) mod value;
mod zip_limits;

pub use download::{Delivery, Downloads, Enclosures, Holder, NoTicket, Ticket, Tickets};
pub use value::{PARTS, Rate, rounded_fen, yuan};

use books::Day;
use protocol::money::Currency;
use serde::Serialize;
use std::borrow::Cow;
use std::fmt::{self, Display};
use std::io::{Read, Seek};

/// The currency of the wallets' bills.
pub const CURRENCY: &str = "CNY";
/// Their clock is Beijing's: minutes east of UTC.
pub const UTC_OFFSET_MIN: i16 = 8 * 60;

/// The currency of a holder's bills. The name of a [`csv`] holder ends with it, so that stored sums
/// keep their meaning whatever happens to the configuration.
pub fn currency_of(service: &str, holder: &str) -> Currency {
    let at_end = |text: &str| Currency::new(*text.as_bytes().last_chunk()?);
    let named = at_end(holder).filter(|_| service == csv::KIND);
    named.or_else(|| at_end(CURRENCY)).expect("CNY is a currency")
}

/// How a service writes its bills.
#[derive(Debug)]
pub struct Layout {
    /// The service's `kind`.
    pub kind: &'static str,
    /// Its name for people.
    pub title: &'static str,
    /// How long before midnight its day begins, milliseconds.
    pub early_ms: u64,
    /// Whether a line among the first of a file marks it as this service's.
    pub(super) is_marked_by: fn(&str) -> bool,
    pub(super) read: fn(&mut dyn Source, &Expected<'_>, &mut Tally<'_>) -> Result<(), Refusal>,
}

impl Layout {
    /// The layouts of all services that have bills.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        super::SERVICES.iter().filter_map(|service| service.bill)
    }

    /// The layout of the service with this name.
    pub fn of(kind: &str) -> Option<&'static Self> {
        if kind == csv::KIND { Some(&csv::LAYOUT) } else { super::service(kind)?.bill }
    }

    /// When a bill's day begins, Unix milliseconds.
    pub fn start_ms(&self, day: Day) -> u64 {
        day.local_start_ms(UTC_OFFSET_MIN).saturating_sub(self.early_ms)
    }

    /// When it ends.
    pub fn end_ms(&self, day: Day) -> u64 {
        self.start_ms(day.plus(1))
    }

    /// The day whose bill covers a moment.
    pub fn day_of(&self, unix_ms: u64) -> Day {
        Day::local(unix_ms + self.early_ms, UTC_OFFSET_MIN)
    }

    /// Reads a bill: as the service delivers it, unpacked, packed again, or saved by a spreadsheet.
    ///
    /// # Errors
    /// [`Refusal`]: none of the entries counts.
    pub fn read(
        &self,
        file: &mut dyn Source,
        expected: &Expected<'_>,
        each: &mut dyn FnMut(&Entry<'_>),
    ) -> Result<Totals, Refusal> {
        let mut tally = Tally { totals: Totals::default(), each };
        (self.read)(file, expected, &mut tally)?;
        Ok(tally.totals)
    }

    /// Refuses a line that marks the file as another service's.
    pub(super) fn check_is_not_anothers(&self, line: &str) -> Result<(), String> {
        let is_its = |other: &&Self| other.kind != self.kind && (other.is_marked_by)(line);
        match Self::all().find(is_its) {
            Some(other) => Err(format!("this is a bill of {}, not of {}", other.title, self.title)),
            None => Ok(()),
        }
    }
}

/// A bill's bytes. The table of contents of a zip file stands at its end.
pub trait Source: Read + Seek {}

impl<T: Read + Seek> Source for T {}

/// Which bill a file must be.
#[derive(Clone, Copy, Debug)]
pub struct Expected<'a> {
    /// See [`Holder::name`].
    pub account: &'a str,
    /// The bill's day.
    pub day: Day,
    /// Whether the service delivered the file for this account and day. Only then may a file that
    /// names neither say that nothing moved.
    pub is_delivered: bool,
}

/// A line of a bill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// Its place in the file, from 1.
    pub line: u32,
    /// Seconds since the bill's day began.
    pub second: u32,
    /// What happened.
    pub kind: Kind,
    /// What a CSV row says beyond its kind.
    pub step: Option<Step>,
    /// The partner's merchant; empty if the money is the account's own.
    pub sub_merchant: &'a [u8],
    /// The number that the merchant gave the charge; empty if the line does not say.
    pub charge_no: &'a [u8],
    /// The number that the merchant gave the refund; empty if there is none.
    pub refund_no: &'a [u8],
    /// The order ID at WeChat Pay, and the subject at Alipay, which by default contains it. Empty
    /// elsewhere.
    pub order: &'a [u8],
    /// UnionPay's `queryId`, without which it refunds no charge, or a CSV row's reference.
    pub reference: &'a [u8],
    /// The gross amount in fen, never negative.
    pub fen: i64,
    /// What the provider has kept.
    pub fee: Fee,
}

/// The fee of a line. Amounts are in [`PARTS`] of a fen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fee {
    /// Negative if the provider returns it.
    pub parts: i64,
    /// What the merchant receives or gives back: the gross amount without its own discounts. A
    /// charge's rate applies to it.
    pub base: i64,
    /// The rate that the line states, to two decimals of a percent.
    pub rate: Option<Rate>,
}

/// What a line of a bill reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A payer was charged.
    Charge,
    /// Money went back.
    Refund,
    /// A refund was accepted. No later bill tells its outcome.
    RefundAccepted,
    /// A refund moved nothing.
    RefundFailed,
    /// A whole charge was undone, whatever the line's amount.
    Reversal,
    /// Business that the switch never does.
    Other,
}

/// A step of a payment that is authorised first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It reserves an amount.
    Authorisation,
    /// It charges that.
    Capture,
    /// It releases that, or cancels a purchase. The row alone does not tell which.
    Void,
}

/// The sums of a bill, in fen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// All its entries.
    pub lines: u64,
    /// How many are charges.
    pub payments: u64,
    /// Their gross amount.
    pub paid: i64,
    /// How many are refunds and reversals.
    pub refunds: u64,
    /// Their gross amount.
    pub refunded: i64,
    /// What the service kept, less what it gave back, rounded to fen.
    pub fees: i64,
    /// What people should know about the file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
    /// The fees in [`value::PARTS`] of a fen.
    #[serde(skip)]
    fee_parts: i128,
}

/// Most entries of a bill. With [`value::FEN_MAX`] it keeps every sum within 63 bits.
const ENTRIES_MAX: u64 = 50_000_000;
/// Longest ID in a bill, bytes. Providers allow 64, and a comparison keeps IDs in memory.
const ID_MAX: usize = 128;

/// Sums entries up, and hands them on.
pub(super) struct Tally<'a> {
    pub(super) totals: Totals,
    each: &'a mut dyn FnMut(&Entry<'_>),
}

impl Tally<'_> {
    pub(super) fn add(&mut self, entry: &Entry<'_>) -> Result<(), String> {
        let totals = &mut self.totals;
        if totals.lines == ENTRIES_MAX {
            return Err(format!("a bill may have at most {ENTRIES_MAX} lines"));
        }
        let ids = [entry.sub_merchant, entry.charge_no, entry.refund_no];
        if let Some(length) = ids.iter().map(|id| id.len()).find(|length| *length > ID_MAX) {
            return Err(format!("it has an ID of {length} bytes; the limit is {ID_MAX}"));
        }
        if entry.fee.parts.abs().max(entry.fee.base.abs()) > value::FEN_MAX * PARTS {
            return Err("its fee or settled amount is too large for a payment".to_owned());
        }
        totals.lines += 1;
        match entry.kind {
            Kind::Other => {}
            Kind::Charge => {
                totals.payments += 1;
                totals.paid += entry.fen;
            }
            Kind::Refund | Kind::RefundAccepted | Kind::RefundFailed | Kind::Reversal => {
                totals.refunds += 1;
                totals.refunded += entry.fen;
            }
        }
        totals.fee_parts += i128::from(entry.fee.parts);
        totals.fees = value::rounded_fen(totals.fee_parts) as i64;
        (self.each)(entry);
        Ok(())
    }
}

/// Why a file is not the bill that was expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The file inside a zip file.
    pub part: Option<String>,
    /// The line at fault, from 1.
    pub line: Option<u32>,
    /// The cause, for people.
    pub cause: String,
}

impl Refusal {
    pub(super) fn of_file(cause: impl Display) -> Self {
        Self { part: None, line: None, cause: cause.to_string() }
    }

    pub(super) fn at(line: u32, cause: impl Display) -> Self {
        Self { line: Some(line), ..Self::of_file(cause) }
    }
}

impl Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(part) = &self.part {
            write!(f, "{part}: ")?;
        }
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        f.write_str(&self.cause)
    }
}

impl std::error::Error for Refusal {}

/// Decodes UTF-8, or else GBK. The words that readers look for are never valid in both.
pub(super) fn decode(bytes: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => encoding_rs::GBK.decode_without_bom_handling(bytes).0,
    }
}

/// A piece of a bill as it may be printed: short, and without characters that steer a terminal.
pub fn shown(bytes: &[u8]) -> String {
    const CHARACTERS_MAX: usize = 80;
    let text = decode(bytes);
    let steers = |it: char| {
        it.is_control() || matches!(it, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars().take(CHARACTERS_MAX).map(|it| if steers(it) { '?' } else { it }).collect()
}
