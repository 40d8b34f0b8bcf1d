//! The file that says up to which block a store has each shard's payments. It tells an older
//! copy of a store from the one that a log needs, which the number of rows cannot: a refund
//! changes a row and adds none. Tested by `tests/model.rs` and `tests/damage.rs`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Damage, HistoryError};
use crate::files;

const NAME: &str = "covered";

/// Shards and their blocks.
pub(crate) fn read(store: &Path) -> Result<Vec<(u16, u64)>, HistoryError> {
    let file = store.join(NAME);
    let bytes = files::read(&file)?;
    let sound = bytes.split_last_chunk().filter(|(body, sum)| xxh3_64(body).to_le_bytes() == **sum);
    let (body, _) = sound.ok_or(Damage::Checksum(file))?;
    let entry = |&[low, high, ref block @ ..]: &[u8; 10]| {
        (u16::from_le_bytes([low, high]), u64::from_le_bytes(*block))
    };
    Ok(body.as_chunks().0.iter().map(entry).collect())
}

/// Replaces the file, durably and at once.
pub(crate) fn write(store: &Path, all: impl Iterator<Item = (u16, u64)>) -> io::Result<()> {
    let mut bytes = Vec::new();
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
