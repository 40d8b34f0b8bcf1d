//! Finds the merchants of *fee rows*: rows of a CSV bill of which only the fee counts.
//!
//! Such a row belongs to the merchant whose records have its ID or reference, in any state. Records
//! that are read only for this stay out of the comparison.

use super::ids::{self, Digest};
use super::{Comparison, CsvScope, LOOKUPS_MAX, Ledger, span};
use crate::bills::LOOKBACK_DAYS;
use crate::channel::bill::{Entry, Kind, printable};
use books::{BookRecord, Filter};
use protocol::id::MchId;
use std::collections::BTreeMap;

/// How many earlier days may be read in full. Some providers bill a month's fees at once.
const DAYS_READ_MAX: i32 = 35;

pub(super) fn is_fee_row(entry: &Entry<'_>) -> bool {
    entry.kind == Kind::Other && entry.fee.parts != 0 && !entry.reference.is_empty()
}

#[derive(Default)]
pub(super) struct FeeRows {
    /// Each row's lookup key, by its line number in the bill.
    keys: BTreeMap<u32, Digest>,
    merchants: BTreeMap<Digest, Merchant>,
}

enum Merchant {
    /// Not found yet. Holds the ID or reference to search for.
    Unknown(String),
    One(MchId),
    Several,
}

impl FeeRows {
    pub(super) fn add(&mut self, entry: &Entry<'_>, key: Digest) {
        let text = ids::parse(entry.charge_no).map_or(entry.reference, |_| entry.charge_no);
        self.keys.insert(entry.line, key);
        self.merchants.insert(key, Merchant::Unknown(printable(text)));
    }

    pub(super) fn note(&mut self, csv: &CsvScope, record: &BookRecord) {
        if self.keys.is_empty() {
            return;
        }
        let id = record.charge_no.and_then(|it| Some(ids::parse(it.as_bytes())?.0));
        for key in csv.keys(record).into_iter().flatten().chain(id) {
            self.merchants.entry(key).and_modify(|known| match known {
                Merchant::Unknown(_) => *known = Merchant::One(record.mch_id),
                Merchant::One(mch_id) if *mch_id == record.mch_id => {}
                _ => *known = Merchant::Several,
            });
        }
    }

    pub(super) fn merchant(&self, line: u32) -> Option<MchId> {
        let Merchant::One(mch_id) = self.merchants[self.keys.get(&line)?] else { return None };
        Some(mch_id)
    }

    fn unknown(&self) -> impl Iterator<Item = &String> {
        self.merchants.values().filter_map(|it| match it {
            Merchant::Unknown(text) => Some(text),
            _ => None,
        })
    }
}

impl Comparison {
    /// Reads earlier days while many rows lack a merchant, and then looks up the rest.
    pub(super) fn attribute_fee_rows(&mut self, ledger: &mut dyn Ledger) -> Result<(), String> {
        let (scope, rows) = (&self.scope, &mut self.sides.fees.fee_rows);
        let Some(csv) = &scope.csv else { return Ok(()) };
        let mut read = |rows: &mut FeeRows, filter: Filter| {
            let mut filters = scope.filters(&filter).into_iter();
            filters.try_for_each(|it| ledger.records(&it, &mut |record| rows.note(csv, record)))
        };
        for day in (scope.clearing_days() + 1..=DAYS_READ_MAX).map(|back| self.day.plus(-back)) {
            if rows.unknown().nth(LOOKUPS_MAX).is_some() {
                read(rows, span(scope.start_ms(day), scope.end_ms(day)))?;
            }
        }
        let from = scope.start_ms(self.day.plus(-LOOKBACK_DAYS));
        let searches = rows.unknown().take(LOOKUPS_MAX).flat_map(|it| csv.searches(it, from));
        Vec::from_iter(searches).into_iter().try_for_each(|filter| read(rows, filter))
    }
}
