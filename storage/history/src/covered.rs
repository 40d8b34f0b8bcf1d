//! The file `covered`, which records a store's cluster, and the log block up to which the store has
//! each shard's payments. It reveals a copy of the store that is too old for the log. A row count
//! would not, because a refund changes a row without adding one.
//!
//! It also records the store's [`Progress`], as entries of shards that no cluster has. Earlier
//! versions keep those entries unchanged, and they remain valid as lower bounds.

use std::io;
use std::path::Path;

use crate::error::{Damage, HistoryError};
use crate::files;
use crate::progress::Progress;

const NAME: &str = "covered";
/// The shard IDs whose entries hold the [`Progress`].
const RESERVED: [u16; 3] = [0xfff0, 0xfff1, 0xfff2];

/// Returns each shard's covered block, and the progress that was recorded with them.
pub(crate) fn read(
    store: &Path,
    cluster: u64,
) -> Result<(Vec<(u16, u64)>, Progress), HistoryError> {
    let file = store.join(NAME);
    let bytes = files::read_checksummed(&file)?;
    let (owner, body) = bytes.split_first_chunk().ok_or(Damage::Checksum(file))?;
    if *owner != cluster.to_le_bytes() {
        return Err(HistoryError::OtherCluster(u64::from_le_bytes(*owner)));
    }
    let entry = |&[low, high, ref block @ ..]: &[u8; 10]| {
        (u16::from_le_bytes([low, high]), u64::from_le_bytes(*block))
    };
    let (mut shards, mut progress) = (Vec::new(), Progress::default());
    for (shard, value) in body.as_chunks().0.iter().map(entry) {
        match RESERVED.iter().position(|reserved| *reserved == shard) {
            Some(at) => progress.0[at] = value,
            None => shards.push((shard, value)),
        }
    }
    Ok((shards, progress))
}

/// Replaces the file, durably and atomically.
pub(crate) fn write(
    store: &Path,
    cluster: u64,
    all: impl Iterator<Item = (u16, u64)>,
    progress: Progress,
) -> io::Result<()> {
    let mut bytes = cluster.to_le_bytes().to_vec();
    let all = all.inspect(|(shard, _)| assert!(!RESERVED.contains(shard), "a reserved shard"));
    for (shard, block) in all.chain(RESERVED.into_iter().zip(progress.0)) {
        bytes.extend(shard.to_le_bytes());
        bytes.extend(block.to_le_bytes());
    }
    files::write_checksummed(&store.join(NAME), bytes)
}
