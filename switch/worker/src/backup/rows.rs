//! Backs up the history's rows (final payments). They are requested from the running site, because
//! no other process can open its history.
//!
//! A backup needs only the rows that have changed since the previous one. But the history dates
//! rows only by epoch (a group of rows written in one period), so a query also returns up to
//! millions of older rows. Fingerprints of the previous query's rows filter those out.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use history::{DiskHistory, History};

use super::create::Site;
use super::manifest::{Sha, Shard};
use super::repository::{OBJECT_BYTES, Repository, Store, read_from_disk};
use super::{Error, crash_point, write_file};
use crate::engine::{put_row, rows};
use crate::worker::{Gap, RowWriter, read_chunk, split_chunk};

/// The most fingerprints kept per shard. This exceeds the rows of the history's open epochs.
const FINGERPRINTS_MAX: usize = 1 << 22;

/// A row's sequence and the hash of its state. Big endian, so that bytes sort by sequence.
type Fingerprint = [u8; 16];

/// A request for the next final payments of a shard.
#[derive(Clone, Copy, Debug)]
pub struct RowQuery {
    /// The shard.
    pub shard: u16,
    /// The block of the previous backup's checkpoint.
    pub since: u64,
    /// The block of this backup's checkpoint.
    pub through: u64,
    /// The number of final payments that are in the history instead of this checkpoint.
    pub payments: u64,
    /// The sequence number of the first payment to return.
    pub from: u64,
}

/// The site's response to a query; empty after the last row.
///
/// # Errors
/// The history is incomplete or unreadable.
pub fn read_rows(history: &dyn History, query: RowQuery) -> Result<Bytes, Error> {
    let RowQuery { shard, since, through, payments, from } = query;
    if Gap::of(history.extent(shard), through, payments).is_some() {
        return Err(Error::unavailable(format_args!("the history of shard {shard} is incomplete")));
    }
    Ok(read_chunk(history, shard, since, from).map_err(Error::unavailable)?.0)
}

/// Adds the rows that are new or have changed.
pub(super) fn copy(
    repository: &Repository,
    site: &dyn Site,
    mut query: RowQuery,
    shard: &mut Shard,
) -> Result<(), Error> {
    let cache_path = repository.cache_path(query.shard);
    let cache = read_from_disk(&cache_path, (FINGERPRINTS_MAX * size_of::<Fingerprint>()) as u64);
    let cache = cache.ok().filter(|it| Some(Sha::of(it)) == shard.fingerprints).unwrap_or_default();
    let stored: &[Fingerprint] = cache.as_chunks().0;
    let (mut seen, mut buffer) = (VecDeque::new(), Vec::new());
    loop {
        let chunk = site.rows(query)?;
        if chunk.is_empty() {
            break;
        }
        let advances =
            |body: &[u8]| rows(body).next().is_some_and(|(first, _)| first >= query.from);
        let parts = split_chunk(&chunk).filter(|(_, body)| advances(body));
        let (newest, body) =
            parts.ok_or_else(|| Error::unavailable("the site sent invalid history rows"))?;
        shard.newest_row = shard.newest_row.max(newest);
        for (sequence, state) in rows(body) {
            let fingerprint = fingerprint(sequence, state);
            if stored.binary_search(&fingerprint).is_err() {
                put_row(&mut buffer, sequence, state);
            }
            if seen.len() == FINGERPRINTS_MAX {
                seen.pop_front();
            }
            seen.push_back(fingerprint);
            query.from = sequence + 1;
        }
        if buffer.len() >= OBJECT_BYTES {
            repository.flush(&mut buffer, &mut shard.rows)?;
        }
    }
    repository.flush(&mut buffer, &mut shard.rows)?;
    let cache = seen.make_contiguous().as_flattened();
    shard.fingerprints = Some(Sha::of(cache));
    write_file(&cache_path, cache)
}

/// Fingerprints a row. If another Rust version hashes differently, rows are merely stored twice.
fn fingerprint(sequence: u64, state: &[u8]) -> Fingerprint {
    let mut hasher = DefaultHasher::new();
    hasher.write(state);
    (u128::from(sequence) << 64 | u128::from(hasher.finish())).to_be_bytes()
}

pub(super) fn load(
    repository: &Repository,
    shard_id: u16,
    shard: &Shard,
    disk: &Arc<DiskHistory>,
) -> Result<(), Error> {
    let history: Arc<dyn History> = disk.clone();
    let mut rows = RowWriter::new(&history, shard_id, shard.end.index);
    for object in &shard.rows {
        let content = repository.get(object)?;
        crash_point()?;
        // Each object is written separately, because sequences ascend only within an object.
        rows.add(content).and_then(|()| rows.write()).map_err(Error::unavailable)?;
        while disk.merge_step().map_err(Error::unavailable)? {}
    }
    Ok(())
}
