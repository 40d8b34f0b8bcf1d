//! Remembers which accounts a row group has. The files have no such index, and without one each
//! account's reconciliation would read the records of all accounts.

use super::Cells;
use crate::column::Cell;
use parquet::bloom_filter::Sbbf;
use std::collections::HashSet;

/// With 16 bits for each account, about one search in a thousand reads a row group in vain.
const BYTES_PER_ACCOUNT: usize = 2;
/// The filters stay in the cache of footers. This limit lets them at most double its size.
const BYTES_MAX: usize = 1_024;

/// A Bloom filter of every value of [`crate::Filter::account`] that matches a row.
pub(super) struct AccountFilter(Sbbf);

impl AccountFilter {
    pub(super) fn new(accounts: &Cells, count: usize) -> Self {
        let (mut names, mut previous) = (HashSet::<&[u8]>::new(), Cell::Null);
        for cell in (0..count).map(|index| accounts.get(index)) {
            if let Cell::Text(account) = cell
                && cell != previous
            {
                let slashes = (0..account.len()).filter(|at| account[*at] == b'/');
                names.extend(slashes.chain([account.len()]).map(|end| &account[..end]));
                previous = cell;
            }
        }
        let mut filter =
            Sbbf::new_with_num_of_bytes(BYTES_MAX.min(BYTES_PER_ACCOUNT * names.len()));
        for name in names {
            filter.insert(name);
        }
        Self(filter)
    }

    pub(super) fn may_have(&self, account: &str) -> bool {
        self.0.check(account.as_bytes())
    }
}
