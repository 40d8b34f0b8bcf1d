//! Finished payments and refunds as Parquet files. This crate knows no log and no engine.
//!
//! A writer collects [`Line`]s in a [`Growing`] file, and has [`Books`] write and seal it. A reader
//! takes a [`View`] of the files and the growing lines, and asks it for a page, totals, an export
//! or a receipt. An answer that meets a damaged or missing file is an [`Error`] that names it.
//!
//! `docs/reference/books-format.md` describes the files. The tests compare every answer with a
//! naive model.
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
mod line;
mod lost;
mod name;
mod page;
mod query;
mod receipt;
mod seal;
mod search;
mod tags;
#[cfg(test)]
mod tests;
mod totals;
mod view;
mod zone;

pub use books::{Books, Listed, write_atomically, write_parts_atomically};
pub use calendar::{Day, parse_time, rfc3339};
pub use error::{Error, GROUPS_MAX};
pub use export::{Export, spreadsheet_cell};
pub use filter::{Filter, States};
pub use growing::{FILE_LINES, Growing};
pub use jws::{JwsError, KeyError, KeySet, ReceiptKey};
pub use line::{Key, Kind, Line, Position, State};
pub use lost::Losing;
pub use name::{FileName, Part};
pub use page::{Days, Page};
pub use query::{
    By, Defaults, ExportQuery, Format, LIMIT_DEFAULT, LIMIT_MAX, ListQuery, QueryError,
    TOTALS_DAYS_MAX, TotalsQuery,
};
pub use receipt::{Draft, Receipt, Wanted};
pub use seal::{Chain, Verified};
pub use tags::Tags;
pub use totals::{Group, Totalling, Totals};
pub use view::{Live, Scan, View};
pub use zone::Zone;

/// Makes a type a JSON string, by its `Display` and `FromStr`.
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
