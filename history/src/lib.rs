//! A site's store of settled payments: rows in by shard and sequence, found again by
//! sequence or by the digest of merchant and number.
//!
//! Payments that are settled leave memory through [`History::put`]. Each site writes its
//! own store and decides itself when; nothing about it is agreed upon.
//!
//! This crate never knows what a state means: no payments, no log, no network.
//!
//! Tested by `tests/model.rs`, which runs both implementations against a plain map, and where
//! each module says.

mod covered;
mod disk;
mod epochs;
mod error;
mod files;
mod filter;
mod hints;
mod memory;
mod page;
mod store;
#[cfg(test)]
mod tests;

pub use disk::DiskHistory;
pub use error::{Damage, HistoryError};
pub use memory::MemoryHistory;
pub use store::Scrub;

/// Longest state of a payment in bytes.
pub const STATE_BYTES_MAX: usize = u16::MAX as usize;

/// A settled payment on its way to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// Its place in its shard.
    pub sequence: u64,
    /// Of its merchant and number, as good as random: the filter relies on that.
    pub digest: [u8; 16],
    /// The payment, packed: 1 to [`STATE_BYTES_MAX`] bytes, not looked at.
    pub state: Vec<u8>,
}

/// What a store has of a shard. Blocks are those of the shard's log; here they are only numbers
/// that grow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Extent {
    /// Payments that have a row.
    pub payments: u64,
    /// What [`History::cover`] said last.
    pub covered: u64,
    /// No row is newer than this block.
    pub newest: u64,
}

/// A store of settled payments.
///
/// One thread writes. Any number of others read meanwhile, and find either the old or the
/// new row of a payment.
pub trait History: Send + Sync {
    /// Writes rows of one shard, in ascending order of their sequences, none of them newer than
    /// `block`. A row takes the place of an earlier one. When this returns `Ok`,
    /// all of them are durable and are found.
    ///
    /// # Errors
    /// [`HistoryError`]. Some rows may be there then, as after a crash: put all of them again.
    fn put(
        &self,
        shard: u16,
        block: u64,
        rows: &mut dyn Iterator<Item = Row>,
    ) -> Result<(), HistoryError>;

    /// Notes durably that the store has all payments that were settled at this block.
    ///
    /// # Errors
    /// [`HistoryError`].
    fn cover(&self, shard: u16, block: u64) -> Result<(), HistoryError>;

    /// The newest state of a payment; `None` when the payment has no row.
    ///
    /// # Errors
    /// [`HistoryError`] when the store cannot tell.
    fn state(&self, shard: u16, sequence: u64) -> Result<Option<Vec<u8>>, HistoryError>;

    /// Shard and sequence of the payment that was stored under a digest. While a put runs, and
    /// after one that failed, a payment may be found before its state is.
    ///
    /// # Errors
    /// [`HistoryError`] when the store cannot tell.
    fn find(&self, digest: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError>;

    /// `false`: nothing was ever stored under this digest. Asks no disk and waits for nobody:
    /// the payment path calls it for every new payment.
    fn perhaps(&self, digest: &[u8; 16]) -> bool;

    /// Asks for the memory that [`Self::perhaps`] will read, without waiting for it.
    fn warm(&self, _digest: &[u8; 16]) {}

    /// Whether anybody has met damage in it.
    fn is_damaged(&self) -> bool {
        false
    }

    /// What the store has of a shard. Asks no disk.
    fn extent(&self, shard: u16) -> Extent;

    /// The shard's rows from a sequence on, in ascending order, until `take` says `false`.
    /// Rows that are no newer than the block `since` may be left out, and so may those that are
    /// written meanwhile. `take` must not use the store.
    ///
    /// # Errors
    /// [`HistoryError`]; what `take` was given until then is right.
    fn rows(
        &self,
        shard: u16,
        since: u64,
        from: u64,
        take: &mut dyn FnMut(u64, &[u8]) -> bool,
    ) -> Result<(), HistoryError>;
}

/// Refuses a row that is not behind the last one of its put, or whose state has a wrong size.
fn check(shard: u16, last: Option<u64>, row: &Row) -> Result<(), HistoryError> {
    let sized = (1..=STATE_BYTES_MAX).contains(&row.state.len());
    if sized && last.is_none_or(|last| last < row.sequence) {
        return Ok(());
    }
    Err(HistoryError::Row { shard, sequence: row.sequence })
}
