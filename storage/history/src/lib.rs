//! The history: a site's store of final payments. Rows are written by shard and sequence, and
//! looked up by sequence or by the digest of merchant and order ID. Their content is opaque here.
//!
//! Final payments leave memory in batches called *puts* ([`History::put`]). Each site writes its
//! own store on its own schedule, without consensus.
//!
//! Rows are first written to fjall, an LSM tree, in size-limited *epochs*. A finished epoch's keys
//! are *sealed* into a *run*, a sorted file with a Bloom filter. Runs merge into full-size
//! *generations*, and the oldest are *folded* into the *cold run*, which has no filter. The states
//! of old epochs are *packed* into immutable files called *volumes*. A *late row* is the state of a
//! payment that changed, or became final, after later payments were stored.

mod bloom;
mod cold;
mod covered;
mod disk;
mod epochs;
mod error;
mod files;
mod filter;
mod foreign;
mod generations;
mod hints;
mod index;
mod manifest;
mod memory;
mod output;
mod packing;
mod page;
mod progress;
mod run;
mod scrub;
mod sections;
mod sizes;
mod store;
mod tables;
#[cfg(test)]
mod tests;
mod volume;

pub use disk::{DiskHistory, HistoryLoader};
pub use error::{Damage, HistoryError, HistoryWarning};
pub use memory::MemoryHistory;
pub use scrub::Scrub;
pub use sizes::{GENERATION_KEYS, KEYS_PER_FILTER_MIB};

/// The maximum size of a payment's state.
pub const STATE_BYTES_MAX: usize = u16::MAX as usize;

/// A final payment to be stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The payment's position in its shard.
    pub sequence: u64,
    /// The digest of merchant and order ID. The filter relies on it being uniformly random.
    pub digest: [u8; 16],
    /// The packed payment: 1 to [`STATE_BYTES_MAX`] opaque bytes.
    pub state: Vec<u8>,
}

/// How much of a shard a store holds. Blocks are those of the shard's log; here they are only
/// increasing numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Extent {
    /// The number of payments that have a row.
    pub payments: u64,
    /// The block last passed to [`History::cover`].
    pub covered: u64,
    /// The newest log block of any row.
    pub newest: u64,
}

/// The size of a store's indexes, and how far its background work is behind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Status {
    /// The memory used by all Bloom filters and fences (sparse block indexes).
    pub filter_bytes: u64,
    /// Keys without a filter. If there are any, every new payment needs a read.
    pub cold_keys: u64,
    /// The approximate number of keys that pending seals, merges and folds have to write.
    pub backlog_keys: u64,
    /// Ended epochs that are in no run yet.
    pub unsealed_epochs: u64,
    /// The number of fjall tables, all of which are opened at startup.
    pub tables: u64,
}

/// A store of final payments.
///
/// One thread writes. Any number of others read meanwhile, and find either the old or the
/// new row of a payment.
pub trait History: Send + Sync {
    /// Writes rows of one shard, in ascending order of their sequences, none of them newer than
    /// `block`. A row replaces an earlier one. When this returns `Ok`, all of them are durable and
    /// visible.
    ///
    /// # Errors
    /// [`HistoryError`]. As after a crash, some rows may have been stored. Put all of them again.
    fn put(
        &self,
        shard: u16,
        block: u64,
        rows: &mut dyn Iterator<Item = Row>,
    ) -> Result<(), HistoryError>;

    /// Durably records that the store has all payments that were final at this block.
    ///
    /// # Errors
    /// [`HistoryError`].
    fn cover(&self, shard: u16, block: u64) -> Result<(), HistoryError>;

    /// The newest state of a payment; `None` when the payment has no row.
    ///
    /// # Errors
    /// [`HistoryError`] if the store cannot be read.
    fn state(&self, shard: u16, sequence: u64) -> Result<Option<Vec<u8>>, HistoryError>;

    /// Shard and sequence of the payment that was stored under a digest. While a put runs, and
    /// after one that failed, a payment may be found before its state is.
    ///
    /// # Errors
    /// [`HistoryError`] if the store cannot be read.
    fn find(&self, digest: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError>;

    /// Returns `false` only if this digest was never stored, and always `true` once there are cold
    /// keys. Never reads the disk or blocks, since it runs for every new payment.
    fn may_contain(&self, digest: &[u8; 16]) -> bool;

    /// Prefetches the memory that [`Self::may_contain`] will read.
    fn prefetch(&self, _digest: &[u8; 16]) {}

    /// Lets the store use a format that versions without generations cannot open. Never blocks.
    fn allow_generations(&self) {}

    /// Lets a store with generations write a cold run and volumes, which earlier versions cannot
    /// open. Never blocks.
    fn allow_folding(&self) {}

    /// Whether any operation has found damage in the store.
    fn is_damaged(&self) -> bool {
        false
    }

    /// How much of a shard the store holds. Does not read the disk.
    fn extent(&self, shard: u16) -> Extent;

    /// Visits the shard's rows from a sequence on, in ascending order, until `take` returns
    /// `false`. Rows that are no newer than the block `since` may be left out, and so may those
    /// that are written meanwhile. `take` must not use the store.
    ///
    /// # Errors
    /// [`HistoryError`]; the rows passed to `take` before the error are valid.
    fn rows(
        &self,
        shard: u16,
        since: u64,
        from: u64,
        take: &mut dyn FnMut(u64, &[u8]) -> bool,
    ) -> Result<(), HistoryError>;
}

/// Rejects a row that is out of order in its put, or whose state has an invalid size.
fn check_row(shard: u16, last: Option<u64>, row: &Row) -> Result<(), HistoryError> {
    let sized = (1..=STATE_BYTES_MAX).contains(&row.state.len());
    if sized && last.is_none_or(|last| last < row.sequence) {
        return Ok(());
    }
    Err(HistoryError::Row { shard, sequence: row.sequence })
}

/// Marks a point between two changes on disk. Tests kill the process at each one in turn.
fn crash_point() {
    #[cfg(test)]
    tests::conversion::count_down();
}
