//! The file that records a store's cluster, and the block up to which the store has each shard's
//! payments. It distinguishes an older copy of a store from the one that a log needs. The number of
//! rows cannot: a refund changes a row and adds none. Tested by `tests/model.rs` and
//! `tests/damage.rs`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Damage, HistoryError};
use crate::files;

const NAME: &str = "covered";

/// Shards and their blocks.
pub(crate) fn read(store: &Path, cluster: u64) -> Result<Vec<(u16, u64)>, HistoryError> {
    let file = store.join(NAME);
    let bytes = files::read(&file)?;
    let sound = bytes.split_last_chunk().filter(|(body, sum)| xxh3_64(body).to_le_bytes() == **sum);
    let parts = sound.and_then(|(body, _)| body.split_first_chunk());
    let (owner, body) = parts.ok_or(Damage::Checksum(file))?;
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
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    let new = store.join(NAME).with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(&bytes)?;
    file.sync_data()?;
    fs::rename(new, store.join(NAME))?;
    File::open(store)?.sync_all()
}
