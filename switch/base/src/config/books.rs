//! `[books]`: the site keeps Parquet files of final payments and refunds
//! (docs/reference/books-format.md).

use super::merchants::parse_offset;
use super::{Config, Problem};
use serde::{Deserialize, Deserializer};
use std::path::{Path, PathBuf};

/// The limit of `keep_days`: a hundred years.
const KEEP_DAYS_MAX: u32 = 36_500;

/// The `[books]` section.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BooksSection {
    /// The books' directory. The default is `books` in `data_dir`.
    #[serde(default)]
    pub dir: PathBuf,
    /// How many UTC days before today are kept. `None` keeps all.
    #[serde(default)]
    pub keep_days: Option<u32>,
    /// For how many days after its date a provider's bill is kept. `None` keeps all.
    #[serde(default)]
    pub keep_bills_days: Option<u32>,
    /// The Ed25519 key that signs files and receipts, PEM. It is the same at all sites.
    pub receipt_key: PathBuf,
    /// The UTC offset of totals over all merchants, and the default of new ones, in minutes.
    #[serde(default, rename = "utc_offset", deserialize_with = "offset")]
    pub utc_offset_min: i16,
}

impl BooksSection {
    /// Resolves paths against the configuration's `directory`. `data_dir` is resolved already.
    pub(super) fn resolve_paths(&mut self, directory: &Path, data_dir: &Path) {
        self.receipt_key = directory.join(&self.receipt_key);
        self.dir = match self.dir.as_os_str().is_empty() {
            true => data_dir.join("books"),
            false => directory.join(&self.dir),
        };
    }
}

fn offset<'de, D: Deserializer<'de>>(from: D) -> Result<i16, D::Error> {
    let mut problems = Vec::new();
    let minutes = parse_offset("utc_offset", &String::deserialize(from)?, &mut problems);
    let message = problems.pop().map(|problem| problem.message).unwrap_or_default();
    minutes.ok_or_else(|| serde::de::Error::custom(message))
}

pub(super) fn check(config: &Config, problems: &mut Vec<Problem>) {
    let Some(books) = &config.books else { return };
    let mut reject = |key: &str, message| problems.push(Problem { key: key.to_owned(), message });
    for (key, days) in
        [("books.keep_days", books.keep_days), ("books.keep_bills_days", books.keep_bills_days)]
    {
        if let Some(days) = days.filter(|days| !(1..=KEEP_DAYS_MAX).contains(days)) {
            let allowed = format!("1 to {KEEP_DAYS_MAX}; omit the key to keep all days");
            reject(key, format!("{days}; allowed: {allowed}"));
        }
    }
    // The books are copied to other places, and must not take the log or keys with them.
    if !books.dir.as_os_str().is_empty() && config.data_dir.starts_with(&books.dir) {
        reject(
            "books.dir",
            format!(
                "{:?}; allowed: a separate directory that does not contain data_dir",
                books.dir
            ),
        );
    }
}
