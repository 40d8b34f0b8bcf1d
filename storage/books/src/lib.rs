//! The books: final payments and refunds as Parquet files, independent of the log and the engine.
//!
//! A writer collects [`BookRecord`]s in a [`GrowingFile`], which [`Books`] writes and seals
//! (signs). A reader takes a [`View`] of the files and the records in memory, and queries it for a
//! page, totals, an export or a receipt. A damaged or missing file fails the query with an
//! [`Error`].
//!
//! `docs/reference/books-format.md` describes the files.
#![forbid(unsafe_code)]

mod books;
mod calendar;
mod chunk;
mod column;
mod error;
mod export;
mod filter;
mod format;
mod growing;
mod jws;
mod lost;
mod name;
mod page;
mod provider;
mod query;
mod receipt;
mod record;
mod seal;
mod search;
mod tags;
#[cfg(test)]
mod tests;
mod totals;
mod view;
mod zone;

pub use books::{Books, ListedFile, write_atomically, write_parts_atomically};
pub use calendar::{Day, local_time, offset_text, parse_time, rfc3339};
pub use error::{Error, GROUPS_MAX};
pub use export::{Export, spreadsheet_cell};
pub use filter::{Filter, MajorUnits, StateFilter};
pub use format::read_export;
pub use growing::{FILE_RECORDS, GrowingFile};
pub use jws::{JwsError, KeyError, KeySet, ReceiptKey};
pub use lost::LossScope;
pub use name::{FileName, Part};
pub use page::{Days, Page, PageScan};
pub use provider::{Provider, Providers};
pub use query::{
    Defaults, ExportQuery, Format, GroupBy, LIMIT_DEFAULT, LIMIT_MAX, ListQuery, QueryError,
    TOTALS_DAYS_MAX, TotalsQuery,
};
pub use receipt::{Receipt, ReceiptDraft, ReceiptQuery};
pub use record::{BookRecord, Key, Kind, Position, State};
pub use seal::{ChainPosition, Verified};
pub use tags::Tags;
pub use totals::{Group, Totals, TotalsCache, TotalsScan};
pub use view::{LiveState, Scan, View};
pub use zone::Zone;

/// Serialises a type as a string, using its `Display` and `FromStr`.
macro_rules! text_serde {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = <String as serde::Deserialize>::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}
use text_serde;
