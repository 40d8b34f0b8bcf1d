//! The file that records a store's cluster, and the block up to which the store has each shard's
//! payments. It distinguishes an older copy of a store from the one that a log needs. The number of
//! rows cannot: a refund changes a row and adds none. Tested by `tests/model.rs` and
//! `tests/damage.rs`.

use std::io;
use std::path::Path;

use crate::error::{Damage, HistoryError};
use crate::files;

const NAME: &str = "covered";

/// Shards and their blocks.
pub(crate) fn read(store: &Path, cluster: u64) -> Result<Vec<(u16, u64)>, HistoryError> {
    let file = store.join(NAME);
    let bytes = files::read_summed(&file)?;
    let (owner, body) = bytes.split_first_chunk().ok_or(Damage::Checksum(file))?;
    if *owner != cluster.to_le_bytes() {
        return Err(HistoryError::Foreign(u64::from_le_bytes(*owner)));
    }
    let entry = |&[low, high, ref block @ ..]: &[u8; 10]| {
        (u16::from_le_bytes([low, high]), u64::from_le_bytes(*block))
    };
    Ok(body.as_chunks().0.iter().map(entry).collect())
}

/// Replaces the file, durably and atomically.
pub(crate) fn write(
    store: &Path,
    cluster: u64,
    all: impl Iterator<Item = (u16, u64)>,
) -> io::Result<()> {
    let mut bytes = cluster.to_le_bytes().to_vec();
    for (shard, block) in all {
        bytes.extend(shard.to_le_bytes());
        bytes.extend(block.to_le_bytes());
    }
    files::write_summed(&store.join(NAME), bytes)
}
