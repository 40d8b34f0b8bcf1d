//! Packs old epochs of `pages` and `late` into volumes (immutable files), to keep few fjall tables.
//!
//! fjall holds each table's index in memory, and both startup and every put take time that is
//! quadratic in their number. A volume replaces many epochs, and then counts as the first of them.
//!
//! The volume is written, then listed, and then readers switch to it. The tables are deleted only
//! after a later put has recorded that in the keyspace itself, so a lost or outdated list is always
//! detected.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::epochs::ShardTotals;
use crate::error::{Damage, HistoryError};
use crate::files;
use crate::sections::take;
use crate::store::Store;
use crate::volume::{NodeRef, Volume, VolumeWriter};

const LIST: &str = "list";
const MAGIC: &[u8] = b"VOL\x01";
/// Rows that are copied at once. The store cannot be reopened meanwhile.
const SLICE_ROWS: usize = if cfg!(test) { 50 } else { 1 << 16 };

/// One of the two keyspaces that hold payments' states.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StateKind {
    Pages,
    Late,
}

impl StateKind {
    pub(crate) const ALL: [StateKind; 2] = [StateKind::Pages, StateKind::Late];

    /// The directory of its volumes.
    pub(crate) fn dir(self, store: &Path) -> PathBuf {
        store.join(match self {
            StateKind::Pages => "volumes-pages",
            StateKind::Late => "volumes-late",
        })
    }
}

/// An entry in the list of volumes.
pub(crate) struct VolumeMeta {
    pub(crate) epochs: Range<u32>,
    /// The totals of each shard that has rows in the volume.
    pub(crate) shard_totals: Vec<(u16, ShardTotals)>,
    pub(crate) volume: Volume,
}

pub(crate) fn name(epochs: &Range<u32>) -> String {
    format!("{}-{}", epochs.start, epochs.end)
}

impl VolumeMeta {
    fn encode(&self, bytes: &mut Vec<u8>) {
        let numbers = [self.epochs.start, self.epochs.end, self.shard_totals.len() as u32];
        bytes.extend(numbers.map(u32::to_le_bytes).as_flattened());
        for (shard, end) in &self.shard_totals {
            bytes.extend(shard.to_le_bytes());
            bytes.extend(end.encode());
        }
        self.volume.root.encode(bytes);
        bytes.extend(self.volume.checksum.to_le_bytes());
    }

    fn decode(dir: &Path, rest: &mut &[u8]) -> Option<VolumeMeta> {
        let [start, end, shards] = [take(rest)?, take(rest)?, take(rest)?].map(u32::from_le_bytes);
        let of_shard = |_| Some((u16::from_le_bytes(take(rest)?), ShardTotals::decode(rest)?));
        let shard_totals = (0..shards).map(of_shard).collect::<Option<_>>()?;
        let (root, checksum) = (NodeRef::decode(rest)?, u128::from_le_bytes(take(rest)?));
        let volume = Volume { path: dir.join(name(&(start..end))), root, checksum };
        Some(VolumeMeta { epochs: start..end, shard_totals, volume })
    }

    /// Adds the volume to its directory's list. This can be repeated after a failure.
    pub(crate) fn commit(&self, dir: &Path) -> Result<(), HistoryError> {
        let mut earlier = list(dir)?;
        earlier.retain(|packed| packed.epochs != self.epochs);
        if earlier.last().map_or(0, |packed| packed.epochs.end) != self.epochs.start {
            return Err(Damage::Outdated(dir.to_owned()).into());
        }
        let mut bytes = header(dir);
        earlier.iter().chain([self]).for_each(|packed| packed.encode(&mut bytes));
        Ok(files::write_checksummed(&dir.join(LIST), bytes)?)
    }
}

/// Returns the list's header. It names the keyspace, so that swapped lists are rejected.
fn header(dir: &Path) -> Vec<u8> {
    [MAGIC, dir.file_name().unwrap_or_default().as_encoded_bytes()].concat()
}

/// The volumes of a directory. They cover the epochs from 0 on, without a gap.
pub(crate) fn list(dir: &Path) -> Result<Vec<VolumeMeta>, HistoryError> {
    let (file, mut all) = (dir.join(LIST), Vec::new());
    if !dir.try_exists()? {
        return Ok(all);
    }
    let (bytes, damaged) = (files::read_checksummed(&file)?, || Damage::Checksum(file.clone()));
    let mut rest = bytes.strip_prefix(&header(dir)[..]).ok_or_else(damaged)?;
    while !rest.is_empty() {
        all.push(VolumeMeta::decode(dir, &mut rest).ok_or_else(damaged)?);
    }
    Ok(all)
}

/// As [`list`], but also checks the volumes' lengths and syncs the list.
pub(crate) fn open(dir: &Path) -> Result<Vec<VolumeMeta>, HistoryError> {
    let all = list(dir)?;
    all.iter().try_for_each(|packed| packed.volume.check_length())?;
    if !all.is_empty() {
        // The process that wrote the list may have died before syncing it.
        files::sync_parent(&dir.join(LIST))?;
    }
    Ok(all)
}

/// Creates the directory together with an empty list, so a missing list means damage.
fn create(dir: &Path) -> io::Result<()> {
    if dir.try_exists()? {
        return files::sync_parent(dir);
    }
    let new = dir.with_extension("new");
    fs::create_dir_all(&new)?;
    files::write_checksummed(&new.join(LIST), header(dir))?;
    files::rename(&new, dir)
}

/// A volume that is being written.
pub(crate) struct Packing {
    states: StateKind,
    epochs: Range<u32>,
    shard_totals: Vec<(u16, ShardTotals)>,
    /// The next row: an index into `shard_totals`, and a sequence.
    next: (usize, u64),
    /// Payments that have their first row in these epochs, less the rows copied so far.
    missing: u64,
    writer: VolumeWriter,
}

impl Packing {
    pub(crate) fn begin(
        dir: &Path,
        store: &Store,
        states: StateKind,
        epochs: Range<u32>,
    ) -> Result<Packing, HistoryError> {
        create(dir)?;
        let source = store.states(states);
        let payments = |before: u32| -> u64 {
            source.totals_in(&(0..before)).iter().map(|(_, end)| end.payments).sum()
        };
        let missing = payments(epochs.end) - payments(epochs.start);
        // Require twice the volume's size, so that the log keeps some free space.
        let writer = VolumeWriter::new(dir, 2 * source.table_bytes_before(epochs.end))?;
        Ok(Packing {
            states,
            shard_totals: source.totals_in(&epochs),
            epochs,
            next: (0, 0),
            missing,
            writer,
        })
    }

    /// Copies the next slice of rows. Returns `false` if none were left.
    pub(crate) fn copy_slice(&mut self, store: &Store) -> Result<bool, HistoryError> {
        let (at, from) = self.next;
        let Some(&(shard, _)) = self.shard_totals.get(at) else { return Ok(false) };
        self.next = (at + 1, 0);
        let rows = store.rows_in(self.states, shard, self.epochs.clone(), from);
        for (count, row) in storage::pace::pausing(rows).enumerate() {
            let (sequence, state) = row?;
            if count == SLICE_ROWS {
                self.next = (at, sequence);
                break;
            }
            self.writer.push(shard, sequence, &state)?;
            self.missing = self.missing.saturating_sub(1);
        }
        Ok(true)
    }

    pub(crate) fn finish(self) -> Result<VolumeMeta, HistoryError> {
        if self.missing > 0 {
            return Err(Damage::Row.into());
        }
        let volume = self.writer.finish(&name(&self.epochs))?;
        Ok(VolumeMeta { epochs: self.epochs, shard_totals: self.shard_totals, volume })
    }
}
