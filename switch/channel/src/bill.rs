//! Bills: a provider's list of the transactions of one account on one day.
//!
//! Each provider's folder has the reader for its layout, and this module has the shared code. A
//! reader streams, and emits each entry before it has seen the summary. So the entries are valid
//! only if reading ends without an [`InvalidBill`] error.

pub mod csv;
mod download;
pub(super) mod table;
#[cfg(test)]
mod tests;
pub(super) mod unpack;
pub(super) mod value;
mod zip_limits;

pub use download::{Delivery, Downloads, EnclosedDelivery, Holder, NoBill, Ticket, TicketDelivery};
pub use value::{PARTS, Rate, rounded_fen, yuan};

use books::Day;
use protocol::money::Currency;
use serde::Serialize;
use std::borrow::Cow;
use std::fmt::{self, Display};
use std::io::{Read, Seek};

/// The currency of the wallets' bills.
pub const CURRENCY: &str = "CNY";
/// The time zone of the wallets' bills (Beijing), in minutes east of UTC.
pub const UTC_OFFSET_MIN: i16 = 8 * 60;

/// Returns the currency of a holder's bills. The name of a [`csv`] holder ends with its currency,
/// so that stored sums keep their meaning whatever happens to the configuration.
pub fn currency_of(provider: &str, holder: &str) -> Currency {
    let at_end = |text: &str| Currency::new(*text.as_bytes().last_chunk()?);
    let named = at_end(holder).filter(|_| provider == csv::KIND);
    named.or_else(|| at_end(CURRENCY)).expect("CNY is a currency")
}

/// The format of a provider's bills.
#[derive(Debug)]
pub struct Layout {
    /// The provider's `kind`.
    pub kind: &'static str,
    /// The provider's display name.
    pub title: &'static str,
    /// How long before midnight the billing day begins, in milliseconds.
    pub early_ms: u64,
    /// Whether one of a file's first lines identifies it as this provider's bill.
    pub(super) recognises: fn(&str) -> bool,
    pub(super) read: fn(&mut dyn Source, &Expected<'_>, &mut Tally<'_>) -> Result<(), InvalidBill>,
}

impl Layout {
    /// Returns the layouts of all providers that have bills.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        super::PROVIDERS.iter().filter_map(|provider| provider.bill)
    }

    /// Returns the layout of the provider with this `kind`.
    pub fn of(kind: &str) -> Option<&'static Self> {
        if kind == csv::KIND { Some(&csv::LAYOUT) } else { super::provider(kind)?.bill }
    }

    /// Returns the start of a billing day, in Unix milliseconds.
    pub fn start_ms(&self, day: Day) -> u64 {
        day.local_start_ms(UTC_OFFSET_MIN).saturating_sub(self.early_ms)
    }

    /// Returns the end of a billing day, in Unix milliseconds.
    pub fn end_ms(&self, day: Day) -> u64 {
        self.start_ms(day.plus(1))
    }

    /// Returns the day whose bill covers the given time.
    pub fn day_of(&self, unix_ms: u64) -> Day {
        Day::local(unix_ms + self.early_ms, UTC_OFFSET_MIN)
    }

    /// Reads a bill, which may be as delivered, unpacked, repacked, or saved by a spreadsheet.
    ///
    /// # Errors
    /// [`InvalidBill`]. The caller must then discard all the entries.
    pub fn read(
        &self,
        file: &mut dyn Source,
        expected: &Expected<'_>,
        each: &mut dyn FnMut(&Entry<'_>),
    ) -> Result<Totals, InvalidBill> {
        let mut tally = Tally { totals: Totals::default(), each };
        (self.read)(file, expected, &mut tally)?;
        tally.totals.fees = rounded_fen(tally.totals.fee_parts) as i64;
        Ok(tally.totals)
    }

    /// Rejects a line that identifies the file as another provider's bill.
    pub(super) fn check_provider(&self, line: &str) -> Result<(), String> {
        let is_match = |other: &&Self| other.kind != self.kind && (other.recognises)(line);
        match Self::all().find(is_match) {
            Some(other) => Err(format!("this is a bill of {}, not of {}", other.title, self.title)),
            None => Ok(()),
        }
    }
}

/// A bill's bytes. `Seek` is needed because a zip file's directory is at its end.
pub trait Source: Read + Seek {}

impl<T: Read + Seek> Source for T {}

/// The bill that a file is expected to contain.
#[derive(Clone, Copy, Debug)]
pub struct Expected<'a> {
    /// See [`Holder::name`].
    pub account: &'a str,
    /// The bill's day.
    pub day: Day,
    /// Whether the provider delivered the file for this account and day. If not, an empty bill that
    /// names neither its account nor its day is rejected.
    pub is_delivered: bool,
}

/// One transaction in a bill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The line number in the file, starting at 1.
    pub line: u32,
    /// Seconds since the bill's day began.
    pub second: u32,
    /// The type of transaction.
    pub kind: Kind,
    /// The step of an authorised payment. Only CSV bills report it.
    pub step: Option<Step>,
    /// The sub-merchant in partner mode, or empty if the money is the account's own.
    pub sub_merchant: &'a [u8],
    /// The ID under which the charge was sent to the provider, or empty if the line has none.
    pub charge_no: &'a [u8],
    /// The ID under which the refund was sent to the provider, or empty if there is none.
    pub refund_no: &'a [u8],
    /// The order ID at WeChat Pay, and the subject at Alipay, which by default contains it. Empty
    /// elsewhere.
    pub order: &'a [u8],
    /// UnionPay's `queryId`, without which it refunds no charge, or a CSV row's reference.
    pub reference: &'a [u8],
    /// The gross amount in fen, never negative.
    pub fen: i64,
    /// The provider's fee.
    pub fee: Fee,
}

/// The fee of a line. Amounts are in [`PARTS`] of a fen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fee {
    /// The amount of the fee, which is negative if the provider returns it.
    pub parts: i64,
    /// The amount that the merchant receives or refunds: the gross amount less its own discounts. A
    /// charge's fee rate applies to it.
    pub base: i64,
    /// The rate that the line states, to two decimals of a percent.
    pub rate: Option<Rate>,
}

/// What a line of a bill reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A payer was charged.
    Charge,
    /// Money was refunded.
    Refund,
    /// A refund was accepted. No later bill reports its outcome.
    RefundAccepted,
    /// A refund failed and moved no money.
    RefundFailed,
    /// A whole charge was undone, whatever the line's amount.
    Reversal,
    /// A type of transaction that the switch never makes.
    Other,
}

/// A step of a payment that is authorised first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Reserves an amount.
    Authorisation,
    /// Charges the reserved amount.
    Capture,
    /// Releases the reserved amount, or cancels a purchase. The row does not show which.
    Void,
}

/// The sums of a bill, in fen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// The number of entries.
    pub lines: u64,
    /// The number of charges.
    pub payments: u64,
    /// The gross amount of the charges.
    pub paid: i64,
    /// The number of refunds and reversals.
    pub refunds: u64,
    /// The gross amount of the refunds and reversals.
    pub refunded: i64,
    /// The fees that the provider kept, less those that it returned, rounded to fen.
    pub fees: i64,
    /// Notes about the file, for staff.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
    /// The fees in [`value::PARTS`] of a fen.
    #[serde(skip)]
    fee_parts: i128,
}

/// The limit on a bill's entries. With [`value::FEN_MAX`], it keeps every sum within 63 bits.
const ENTRIES_MAX: u64 = 50_000_000;
/// The maximum ID length in bytes. Providers allow 64, and reconciliation keeps IDs in memory.
const ID_MAX: usize = 128;

/// Adds each entry to the totals, and passes it on to the caller.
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
        (self.each)(entry);
        Ok(())
    }
}

/// Why a file is not the bill that was expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidBill {
    /// The name of the file at fault, if it is inside a zip file.
    pub part: Option<String>,
    /// The number of the line at fault, starting at 1.
    pub line: Option<u32>,
    /// A human-readable cause.
    pub cause: String,
}

impl InvalidBill {
    pub(super) fn of_file(cause: impl Display) -> Self {
        Self { part: None, line: None, cause: cause.to_string() }
    }

    pub(super) fn at(line: u32, cause: impl Display) -> Self {
        Self { line: Some(line), ..Self::of_file(cause) }
    }
}

impl Display for InvalidBill {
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

impl std::error::Error for InvalidBill {}

/// Decodes UTF-8, or else GBK. The words that readers look for are never valid in both.
pub(super) fn decode(bytes: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => encoding_rs::GBK.decode_without_bom_handling(bytes).0,
    }
}

/// Makes text from a bill safe to print: truncates it and replaces control characters.
pub fn printable(bytes: &[u8]) -> String {
    const CHARACTERS_MAX: usize = 80;
    let text = decode(bytes);
    let is_control = |it: char| {
        it.is_control() || matches!(it, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars().take(CHARACTERS_MAX).map(|it| if is_control(it) { '?' } else { it }).collect()
}
