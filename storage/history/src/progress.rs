//! How far each keyspace has been written.
//!
//! Each keyspace has its own table list. A copy of a running store can therefore combine keyspaces
//! of different ages, and still pass every checksum. Older keys would make used order IDs look new,
//! and older late rows (updates) would undo refunds.

use crate::error::Damage;

/// The names of the keyspaces `pages`, `late` and `keys` in messages to operators.
pub(crate) const NAMES: [&str; 3] = [PAGES, LATE, KEYS];
pub(crate) const PAGES: &str = "pages";
pub(crate) const LATE: &str = "updates";
pub(crate) const KEYS: &str = "keys";

/// A [`position`] for each of `pages`, `late` and `keys`. None of them ever decreases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress(pub(crate) [u64; 3]);

/// A number that grows with every row written to a keyspace. Epochs end far below 4 GiB.
pub(crate) fn position(epoch: u32, bytes: u64) -> u64 {
    u64::from(epoch) << 32 | bytes.min(u32::MAX.into())
}

impl Progress {
    /// Counts the epochs of keys that runs have replaced, whose tables may be deleted.
    pub(crate) fn with_sealed_keys(self, epochs: u32) -> Progress {
        let [pages, late, keys] = self.0;
        Progress([pages, late, keys.max(position(epochs, 0))])
    }

    /// Fails if a keyspace lacks rows that it had when `recorded` was taken.
    pub(crate) fn check(self, recorded: Progress) -> Result<(), Damage> {
        let behind = (0..NAMES.len()).find(|at| self.0[*at] < recorded.0[*at]);
        behind.map_or(Ok(()), |at| Err(Damage::Torn(NAMES[at])))
    }
}
