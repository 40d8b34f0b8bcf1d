//! Packs old epochs of `pages` and `late` into volumes, so that the library keeps few tables.
//!
//! The library holds each table's index in memory, and both a start and every put take time that is
//! quadratic in their number. A volume replaces many epochs, and then counts as the first of them.
//!
//! The volume is written, then listed, and then readers switch to it. The tables are deleted only
//! after a later put has recorded that in the keyspace itself, so a lost or outdated list is always
//! detected. Tested by `tests/volumes.rs`.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::epochs::End;
use crate::error::{Damage, HistoryError};
use crate::files;
use crate::sections::take;
use crate::store::Store;
use crate::volume::{Link, Volume, VolumeWriter};

const LIST: &str = "list";
const MAGIC: &[u8] = b"VOL\x01";
/// Rows that are copied at once. The store cannot be reopened meanwhile.
const SLICE_ROWS: usize = if cfg!(test) { 50 } else { 1 << 16 };

/// A keyspace that holds states.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum States {
    Pages,
    Late,
}

impl States {
    pub(crate) const ALL: [States; 2] = [States::Pages, States::Late];

    /// The directory of its volumes.
    pub(crate) fn dir(self, store: &Path) -> PathBuf {
        store.join(match self {
            States::Pages => "volumes-pages",
            States::Late => "volumes-late",
        })
    }
}

/// An entry in the list of volumes.
pub(crate) struct Packed {
    pub(crate) epochs: Range<u32>,
    /// The totals of the shards that have rows in it.
    pub(crate) ends: Vec<(u16, End)>,
    pub(crate) volume: Volume,
}

pub(crate) fn name(epochs: &Range<u32>) -> String {
    format!("{}-{}", epochs.start, epochs.end)
}

impl Packed {
    fn encode(&self, bytes: &mut Vec<u8>) {
        let numbers = [self.epochs.start, self.epochs.end, self.ends.len() as u32];
        bytes.extend(numbers.map(u32::to_le_bytes).as_flattened());
        for (shard, end) in &self.ends {
            bytes.extend(shard.to_le_bytes());
            bytes.extend(end.encode());
        }
        self.volume.root.encode(bytes);
        bytes.extend(self.volume.sum.to_le_bytes());
    }

    fn decode(dir: &Path, rest: &mut &[u8]) -> Option<Packed> {
        let [start, end, shards] = [take(rest)?, take(rest)?, take(rest)?].map(u32::from_le_bytes);
        let of_shard = |_| Some((u16::from_le_bytes(take(rest)?), End::decode(rest)?));
        let ends = (0..shards).map(of_shard).collect::<Option<_>>()?;
        let (root, sum) = (Link::decode(rest)?, u128::from_le_bytes(take(rest)?));
        let volume = Volume { path: dir.join(name(&(start..end))), root, sum };
        Some(Packed { epochs: start..end, ends, volume })
    }

    /// Adds the volume to its directory's list, unless an attempt that failed has done so.
    pub(crate) fn commit(&self, dir: &Path) -> Result<(), HistoryError> {
        let mut earlier = list(dir)?;
        earlier.retain(|packed| packed.epochs != self.epochs);
        if earlier.last().map_or(0, |packed| packed.epochs.end) != self.epochs.start {
            return Err(Damage::Outdated(dir.to_owned()).into());
        }
        let mut bytes = header(dir);
        earlier.iter().chain([self]).for_each(|packed| packed.encode(&mut bytes));
        Ok(files::write_summed(&dir.join(LIST), bytes)?)
    }
}

/// Names the keyspace, so that the other one's list is rejected.
fn header(dir: &Path) -> Vec<u8> {
    [MAGIC, dir.file_name().unwrap_or_default().as_encoded_bytes()].concat()
}

/// The volumes of a directory. They cover the epochs from 0 on, without a gap.
pub(crate) fn list(dir: &Path) -> Result<Vec<Packed>, HistoryError> {
    let (file, mut all) = (dir.join(LIST), Vec::new());
    if !dir.try_exists()? {
        return Ok(all);
    }
    let (bytes, damaged) = (files::read_summed(&file)?, || Damage::Checksum(file.clone()));
    let mut rest = bytes.strip_prefix(&header(dir)[..]).ok_or_else(damaged)?;
    while !rest.is_empty() {
        all.push(Packed::decode(dir, &mut rest).ok_or_else(damaged)?);
    }
    Ok(all)
}

/// As [`list`], for a store that is going to rely on the volumes.
pub(crate) fn open(dir: &Path) -> Result<Vec<Packed>, HistoryError> {
    let all = list(dir)?;
    all.iter().try_for_each(|packed| packed.volume.check_length())?;
    if !all.is_empty() {
        // The list may be that of a process that died before it was durable.
        files::sync_parent(&dir.join(LIST))?;
    }
    Ok(all)
}

/// The directory appears together with an empty list, so one missing later was lost.
fn create(dir: &Path) -> io::Result<()> {
    if dir.try_exists()? {
        return files::sync_parent(dir);
    }
    let new = dir.with_extension("new");
    fs::create_dir_all(&new)?;
    files::write_summed(&new.join(LIST), header(dir))?;
    files::rename(&new, dir)
}

/// A volume that is being written.
pub(crate) struct Packing {
    states: States,
    epochs: Range<u32>,
    ends: Vec<(u16, End)>,
    /// The next row: an index into `ends`, and a sequence.
    next: (usize, u64),
    /// Payments that have their first row in these epochs, less the rows copied so far.
    missing: u64,
    writer: VolumeWriter,
}

impl Packing {
    pub(crate) fn begin(
        dir: &Path,
        store: &Store,
        states: States,
        epochs: Range<u32>,
    ) -> Result<Packing, HistoryError> {
        create(dir)?;
        let source = store.states(states);
        let payments = |before: u32| -> u64 {
            source.ends_in(&(0..before)).iter().map(|(_, end)| end.payments).sum()
        };
        let missing = payments(epochs.end) - payments(epochs.start);
        // Twice its size, so that the log keeps some space.
        let writer = VolumeWriter::new(dir, 2 * source.table_bytes_before(epochs.end))?;
        Ok(Packing { states, ends: source.ends_in(&epochs), epochs, next: (0, 0), missing, writer })
    }

    /// Copies some more rows. `false`: none were left.
    pub(crate) fn copy_slice(&mut self, store: &Store) -> Result<bool, HistoryError> {
        let (at, from) = self.next;
        let Some(&(shard, _)) = self.ends.get(at) else { return Ok(false) };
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

    pub(crate) fn finish(self) -> Result<Packed, HistoryError> {
        if self.missing > 0 {
            return Err(Damage::Row.into());
        }
        let volume = self.writer.finish(&name(&self.epochs))?;
        Ok(Packed { epochs: self.epochs, ends: self.ends, volume })
    }
}
