//! API bodies for statements: merchants' totals and fees, taken from the providers' bills. A
//! *holder* is the account for which a provider issues a bill, which may cover several accounts.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// `GET /v1/statement`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MerchantStatement {
    /// The merchant.
    pub mch: String,
    /// The first day of bills.
    pub from: String,
    /// The last.
    pub to: String,
    /// The currency of `total`, `rows` and `from_books`.
    pub currency: String,
    /// Whether it has no gaps, no silent sites and no `books_error`.
    pub complete: bool,
    /// The sum of the rows. Missing days are not in it.
    pub total: StatementSums,
    /// The bills in which the merchant appears, by day.
    pub rows: Vec<StatementRow>,
    /// With `accepted_from_books`: the accepted days without a bill. They are not in `total`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from_books: Vec<BookedRow>,
    /// The same for CSV bills in other currencies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_currencies: Vec<InCurrency<StatementRow>>,
    /// The bills that are missing or in question, by day.
    pub gaps: Vec<StatementGap>,
    /// The sites that did not respond, and may have more bills.
    pub silent_sites: Vec<u16>,
    /// Why the books could not be searched for the merchant's former accounts.
    pub books_error: Option<String>,
}

/// `GET /v1/books/merchants/{mch_id}/statement`: what a merchant may see of its own statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MonthlyStatement {
    /// The merchant.
    pub mch_id: String,
    /// The month, such as 2026-12.
    pub month: String,
    /// The first day of bills.
    pub from: String,
    /// The month's last day, or yesterday if that is earlier.
    pub to: String,
    /// Whether it has no incomplete days, and every site has responded.
    pub complete: bool,
    /// Whether a site did not respond, so that bills may seem to be missing. Ask again later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The bills that are missing or not final. Missing ones are not in the sums.
    pub incomplete_days: Vec<ProviderDay>,
    /// One entry for each currency that has rows.
    pub currencies: Vec<MonthlyPart>,
}

/// One day at one provider.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProviderDay {
    /// The bills' day.
    pub day: String,
    /// The provider, `other` for CSV bills, or `unknown` for a removed channel.
    pub provider: String,
}

/// A merchant's month in one currency.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MonthlyPart {
    /// ISO 4217.
    pub currency: String,
    /// The sum of `rows`. Its fees are rounded only once.
    pub total: MonthlySums,
    /// By day and provider.
    pub rows: Vec<MonthlyRow>,
}

/// A merchant's share of one provider's bills of one day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MonthlyRow {
    /// The day and the provider.
    #[serde(flatten)]
    pub bill: ProviderDay,
    /// The amounts.
    #[serde(flatten)]
    pub sums: MonthlySums,
}

/// Billed amounts in minor units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MonthlySums {
    /// The number of charges.
    pub payments: u64,
    /// Their gross amount.
    pub paid: i64,
    /// The number of refunds and reversals.
    pub refunds: u64,
    /// Their gross amount.
    pub refunded: i64,
    /// The merchant's own discounts, less those that refunds returned; null: unknown.
    pub discounts: Option<i64>,
    /// The billed fees, less those returned.
    pub fees: i64,
    /// `paid`, less `refunded`, `fees` and the known discounts.
    pub net: i64,
}

/// `GET /v1/statements`: all merchants, for closing a month.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlatformStatement {
    /// The first day of bills.
    pub from: String,
    /// The last.
    pub to: String,
    /// The currency of `total` and `rows`.
    pub currency: String,
    /// Whether it has no gaps, no silent sites and no `books_error`.
    pub complete: bool,
    /// The sum of `rows`. Missing days are not in it.
    pub total: StatementSums,
    /// By merchant, provider and account.
    pub rows: Vec<MerchantRow>,
    /// With `accepted_from_books`: the accepted days without a bill. They are not in `total`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from_books: Vec<BookedRow>,
    /// The same for CSV bills in other currencies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_currencies: Vec<InCurrency<MerchantRow>>,
    /// The books' sums for channels that have no bills.
    pub unbilled: Vec<UnbilledRow>,
    /// The merchants' names, by ID.
    pub names: BTreeMap<String, String>,
    /// The bills that are missing or in question, by day.
    pub gaps: Vec<StatementGap>,
    /// The sites that did not respond, and may have more bills.
    pub silent_sites: Vec<u16>,
    /// Why the books could not be read.
    pub books_error: Option<String>,
}

/// The part of a statement in one currency. Amounts are in its minor units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "{Row}sInCurrency"))]
pub struct InCurrency<Row> {
    /// ISO 4217.
    pub currency: String,
    /// The sum of `rows`.
    pub total: StatementSums,
    /// The shares of bills.
    pub rows: Vec<Row>,
}

/// A merchant's share of one account's bills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MerchantRow {
    /// The merchant; empty: billed entries that belong to none.
    pub mch: String,
    /// The provider.
    #[serde(rename = "service")]
    pub provider: String,
    /// The bills' holder.
    pub account: String,
    /// Whether these bills differ from the books, for any merchant. Accepted differences count.
    pub differs: bool,
    /// The amounts.
    #[serde(flatten)]
    pub sums: StatementSums,
}

/// A merchant's sums on a channel without bills, in minor units. The fees are unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnbilledRow {
    /// The merchant.
    pub mch: String,
    /// The channel's ID.
    pub channel: u16,
    /// Its name, or its ID if it is no longer configured.
    pub channel_name: String,
    /// ISO 4217.
    pub currency: String,
    /// The number of paid payments.
    pub payments: u64,
    /// Their gross amount.
    pub paid: i64,
    /// The number of refunds and reversals.
    pub refunds: u64,
    /// Their amount.
    pub refunded: i64,
}

/// A merchant's sums by the books, for an accepted day without a bill. The fees are unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BookedRow {
    /// The merchant.
    pub mch: String,
    /// The day of the missing bill.
    pub day: String,
    /// The provider.
    #[serde(rename = "service")]
    pub provider: String,
    /// The bill's holder.
    pub account: String,
    /// The number of paid payments.
    pub payments: u64,
    /// Their gross amount, fen.
    pub paid: i64,
    /// The number of refunds and reversals.
    pub refunds: u64,
    /// Their amount, fen.
    pub refunded: i64,
}

/// The version of each of a site's bundles, by name: `holders`, or a day.
pub type BundleVersions = BTreeMap<String, String>;

/// Files of one kind that sites copy from each other: their text, by `SERVICE-ACCOUNT`.
pub type Bundle = BTreeMap<String, String>;

/// What one site knows of all merchants in one holder's bills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HolderSums {
    /// The holder and the state of its days, without sums.
    pub holder: HolderPart,
    /// From this day on, its bills are needed even without payments; null: it is closed.
    pub expected_from: Option<String>,
    /// The sums of those days, by merchant.
    pub merchants: BTreeMap<String, ExactSums>,
}

/// `GET /v1/books/start`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BooksStart {
    /// The cluster has no payment from before this time, Unix milliseconds; null: unknown.
    pub start_ms: Option<u64>,
}

/// Amounts in minor units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StatementSums {
    /// The number of charges.
    pub payments: u64,
    /// Their gross amount.
    pub paid: i64,
    /// The number of refunds and reversals.
    pub refunds: u64,
    /// Their gross amount.
    pub refunded: i64,
    /// The merchant's own discounts, less those that refunds returned; null if a bill was last
    /// reconciled by a version that did not sum them.
    pub discounts: Option<i64>,
    /// The billed fees, less those returned.
    pub fees: i64,
    /// The same by the configured rates; null if a charge has no rate.
    pub expected_fees: Option<i64>,
    /// Net of fees: `paid`, less `refunded`, `fees` and the known discounts.
    pub net: i64,
    /// Payments less refunds that became final on the same days, by the books; null if a bill was
    /// last reconciled by a version that did not sum them.
    #[serde(default)]
    pub books_net: Option<i64>,
    /// How much `books_net` exceeds `paid` less `refunded`.
    #[serde(default)]
    pub difference: Option<i64>,
}

/// A merchant's share of one bill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StatementRow {
    /// The bill's day.
    pub day: String,
    /// The provider.
    #[serde(rename = "service")]
    pub provider: String,
    /// The bill's holder.
    pub account: String,
    /// The site that reconciled it, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<u16>,
    /// The amounts.
    #[serde(flatten)]
    pub sums: StatementSums,
}

/// A bill that keeps a statement from being final.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StatementGap {
    /// The bill's day.
    pub day: String,
    /// The provider.
    #[serde(rename = "service")]
    pub provider: String,
    /// The bill's holder.
    pub account: String,
    /// The site that reconciled it, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<u16>,
    /// The cause.
    pub why: GapCause,
    /// Whether the bill is missing and somebody has accepted that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepted: bool,
}

/// Why a day is a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum GapCause {
    /// The bill has not been reconciled.
    Missing,
    /// It has unaccepted differences.
    Differs,
    /// It will be reconciled again.
    Unfinished,
}

/// What one site knows of a merchant in one holder's bills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HolderPart {
    /// The provider.
    #[serde(rename = "service")]
    pub provider: String,
    /// The bills' holder.
    pub account: String,
    /// The accounts that its bills cover.
    pub signers: BTreeSet<String>,
    /// The days that have or need a bill.
    pub days: BTreeMap<String, HolderDay>,
}

/// One of those days.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HolderDay {
    /// When it was last reconciled, Unix milliseconds, or 0 if it never was.
    pub compared_ms: u64,
    /// The merchant's share, if any.
    pub sums: Option<ExactSums>,
    /// Why it is not final.
    pub gap: Option<GapCause>,
    /// The number of its differences, accepted or not.
    #[serde(default)]
    pub differences: u64,
    /// The channels without accounts that it covers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub channels: Vec<u16>,
    /// Whether its sums include those of the books.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_books: bool,
    /// Whether the bill is missing and somebody has accepted that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepted: bool,
    /// Whether the site has only a copy of the sums, and no findings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copied: bool,
    /// The site that reconciled it. The receiver fills it in.
    #[serde(skip)]
    pub site: Option<u16>,
}

impl HolderDay {
    /// A day that has not been reconciled.
    pub const MISSING: Self = Self {
        compared_ms: 0,
        sums: None,
        gap: Some(GapCause::Missing),
        differences: 0,
        channels: Vec::new(),
        has_books: false,
        accepted: false,
        copied: false,
        site: None,
    };

    /// Whether statements take amounts from it.
    pub fn has_bill(&self) -> bool {
        self.gap != Some(GapCause::Missing)
    }

    /// Orders the sites' versions of a day. An acceptance changes only the gap.
    pub fn recency(&self) -> (u64, bool, bool) {
        (self.compared_ms, self.gap.is_none(), !self.copied)
    }
}

/// Sums whose fees are not rounded yet. Reconciliation also stores them in this form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExactSums {
    /// The number of charges.
    pub payments: u64,
    /// Their gross amount, fen.
    pub paid: i64,
    /// The number of refunds and reversals.
    pub refunds: u64,
    /// Their gross amount, fen.
    pub refunded: i64,
    /// The merchant's own discounts, less those that refunds returned, fen; null: unknown.
    pub discounts: Option<i64>,
    /// The billed fees, in thousandths of a fen.
    pub fee_parts: i64,
    /// The same by the configured rates.
    pub expected_parts: i64,
    /// The number of charges without a rate.
    pub unchecked: u64,
    /// Payments less refunds by the books, fen. It is valid only if the day `has_books`.
    #[serde(default)]
    pub books_net: i64,
}

impl ExactSums {
    /// Adds another bill's sums.
    pub fn include(&mut self, other: &Self) {
        self.payments += other.payments;
        self.paid += other.paid;
        self.refunds += other.refunds;
        self.refunded += other.refunded;
        self.discounts = self.discounts.zip(other.discounts).map(|(a, b)| a.saturating_add(b));
        self.fee_parts = self.fee_parts.saturating_add(other.fee_parts);
        self.expected_parts = self.expected_parts.saturating_add(other.expected_parts);
        self.unchecked += other.unchecked;
        self.books_net += other.books_net;
    }
}
