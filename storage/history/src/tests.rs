//! Test payments. Each is fully determined by its shard and sequence.

mod cold;
pub(crate) mod conversion;
mod damage;
mod foreign;
mod full;
mod generations;
mod kill;
mod merge;
mod model;
mod parts;
mod scrub;
mod torn;
mod volumes;

use crate::sizes::Sizes;
use crate::{DiskHistory, History, Row};

const CLUSTER: u64 = 7;
/// Sizes with which an epoch ends after a few small puts.
const SMALL: Sizes = Sizes {
    epoch_bytes: 2048,
    epoch_rows: 100,
    generation_keys: 400,
    cache_bytes: 64 << 20,
    filter_bytes: 1_000,
    volume_epochs: [4, 2],
};

fn open(dir: &std::path::Path) -> DiskHistory {
    DiskHistory::open_with(dir, CLUSTER, SMALL).unwrap()
}

fn merge_all(history: &DiskHistory) {
    history.allow_generations();
    while history.merge_step().unwrap() {}
}

fn fold_all(history: &DiskHistory) {
    history.allow_folding();
    merge_all(history);
}

/// Creates a temporary directory, in memory if possible: each put syncs about 20 times.
fn dir() -> tempfile::TempDir {
    let memory = tempfile::tempdir_in("/dev/shm");
    memory.or_else(|_| tempfile::tempdir()).unwrap()
}

fn mix(x: u64) -> u64 {
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

fn digest(shard: u16, sequence: u64) -> [u8; 16] {
    let seed = mix(mix(u64::from(shard) + 1) ^ sequence);
    (u128::from(mix(seed)) << 64 | u128::from(mix(!seed))).to_be_bytes()
}

/// A state of some 70 bytes that names its payment and its version.
fn state(shard: u16, sequence: u64, version: u64) -> Vec<u8> {
    let numbers = [u64::from(shard), sequence, version, mix(sequence)];
    let length = 60 + mix(sequence ^ version) as usize % 20;
    numbers.iter().flat_map(|number| number.to_be_bytes()).cycle().take(length).collect()
}

fn row(shard: u16, sequence: u64, version: u64) -> Row {
    let digest = digest(shard, sequence);
    Row { sequence, digest, state: state(shard, sequence, version) }
}
