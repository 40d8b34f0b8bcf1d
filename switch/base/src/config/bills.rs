//! `[[bills]]`: the channels that are reconciled from CSV files.

use super::{ChannelSection, Config, Problem};
use crate::channel::bill::{Layout, UTC_OFFSET_MIN};
use books::{Day, Zone};
use protocol::money::Currency;
use serde::{Deserialize, Deserializer};
use std::ops::Range;

/// The limit of `clearing_days`. Reconciliation holds that many days of books in memory.
const CLEARING_DAYS_MAX: u8 = 14;

/// One provider's daily files.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BillSection {
    /// With a currency appended, this is the *holder*: the name that the bills are filed under.
    pub name: String,
    /// The channels that the bills cover.
    pub channels: Vec<u16>,
    /// Limits the bills to this account and its sub-accounts. `None` covers all accounts.
    pub account: Option<String>,
    /// The currencies, each of which has its own files.
    pub currencies: Vec<String>,
    /// The first day that needs a bill.
    pub from: Day,
    /// The last day that needs a bill, once the provider is retired.
    pub to: Option<Day>,
    /// How many days later a transaction may be billed.
    pub clearing_days: u8,
    /// The time zone of the provider's days. If it is unknown, Beijing's applies with a margin.
    #[serde(default, deserialize_with = "zone")]
    pub time_zone: Option<Zone>,
}

fn zone<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Zone>, D::Error> {
    let zone = String::deserialize(from)?.parse().map(Some);
    zone.map_err(|why| serde::de::Error::custom(format_args!("time_zone: {why}")))
}

impl BillSection {
    /// The holder name of the bills in one currency.
    pub fn holder(&self, currency: &str) -> String {
        format!("{}{currency}", self.name)
    }

    /// The holder names for all currencies.
    pub fn holders(&self) -> impl Iterator<Item = String> {
        self.currencies.iter().map(|currency| self.holder(currency))
    }

    /// Whether this day needs a bill.
    pub fn includes(&self, day: Day) -> bool {
        self.from <= day && self.to.is_none_or(|last| day <= last)
    }

    /// How many days after a wallet's bill this bill is due. Days west of Beijing end later.
    pub fn due_days(&self) -> u8 {
        let start_ms = self.time_zone.as_ref().map(|it| it.start_ms(self.from));
        self.clearing_days + u8::from(start_ms > Some(self.from.local_start_ms(UTC_OFFSET_MIN)))
    }

    /// The part of a Beijing day that lies before the first bill begins or after the last one ends,
    /// in Unix milliseconds.
    pub fn unbilled_hours(&self, day: Day) -> Option<Range<u64>> {
        let (zone, next) = (self.time_zone.as_ref()?, day.plus(1));
        let before = day.local_start_ms(UTC_OFFSET_MIN)..zone.start_ms(day);
        let after = zone.start_ms(next)..next.local_start_ms(UTC_OFFSET_MIN);
        let both = [(day == self.from).then_some(before), (Some(day) == self.to).then_some(after)];
        both.into_iter().flatten().find(|it| !it.is_empty())
    }

    /// Whether the bills cover this account of their channels.
    pub fn covers(&self, account: Option<&str>) -> bool {
        self.account.as_deref().is_none_or(|own| {
            let rest = account.and_then(|it| it.strip_prefix(own));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
    }

    fn overlaps(&self, other: &Self) -> bool {
        let shares_records = self.channels.iter().any(|it| other.channels.contains(it))
            && (self.covers(other.account.as_deref()) || other.covers(self.account.as_deref()));
        (shares_records || self.name == other.name)
            && self.currencies.iter().any(|it| other.currencies.contains(it))
    }
}

impl ChannelSection {
    /// The format of the provider's bills that have this channel's payments. WeChat Pay's bills
    /// have only those of mainland accounts.
    pub fn bill_layout(&self) -> Option<&'static Layout> {
        Layout::of(self.product().filter(|it| !it.is_global())?.kind)
    }
}

impl Config {
    /// The IDs of the channels that have a [`ChannelSection::bill_layout`].
    pub fn billed_channels(&self) -> Vec<u16> {
        self.channels.iter().filter(|it| it.bill_layout().is_some()).map(|it| it.id).collect()
    }
}

pub(super) fn check(config: &Config, problems: &mut Vec<Problem>) {
    let unbilled = || config.channels.iter().filter(|it| it.bill_layout().is_none());
    let kind = |id: &u16| Some(&unbilled().find(|it| it.id == *id)?.kind);
    let exponent = |it: &String| Currency::new(it.as_bytes().try_into().ok()?)?.exponent();
    for (at, bill) in config.bills.iter().enumerate() {
        let mut require = |holds: bool, key: &str, message: &str| {
            let key = format!("bills[{at}].{key}");
            problems.extend((!holds).then(|| Problem { key, message: message.into() }));
        };
        let BillSection { name, channels, account, currencies, clearing_days, .. } = bill;
        let is_plain = name.bytes().all(|it| it.is_ascii_alphanumeric());
        require(
            is_plain && (1..=29).contains(&name.len()),
            "name",
            "expected 1 to 29 letters and digits",
        );
        let first = channels.first().and_then(kind);
        let are_alike = first.is_some() && channels.iter().all(|it| kind(it) == first);
        let message = "expected ascending IDs of channels of one kind: iso8583, http, native, \
                       qfpay, or wechatpay with a global product";
        require(are_alike && channels.is_sorted_by(|a, b| a < b), "channels", message);
        let is_account = account.as_ref().is_none_or(|it| !it.split('/').any(str::is_empty));
        require(is_account, "account", "expected an account, or its part before a slash");
        let are_known = currencies.iter().all(|it| exponent(it).is_some());
        require(are_known && !currencies.is_empty(), "currencies", "expected codes such as EUR");
        let message = format!("allowed: 0 to {CLEARING_DAYS_MAX}");
        require(*clearing_days <= CLEARING_DAYS_MAX, "clearing_days", &message);
        require(bill.includes(bill.from), "to", "must not be before from");
        let is_new = !config.bills[..at].iter().any(|it| it.overlaps(bill));
        require(is_new, "name", "an earlier entry has this name, or covers the same payments");
    }
}
