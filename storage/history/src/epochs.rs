//! A keyspace whose keys are prefixed with an *epoch*, a counter that advances whenever enough data
//! has been written. Tables are merged only within their epoch, so the cost of writing a payment
//! does not depend on how many are stored.
//!
//! Each put (a batch write) ends with an *end row*, which sorts after all other rows of the epoch
//! and holds the shard's totals. It becomes durable with the put's rows. It also makes any two
//! tables of an epoch overlap: fjall never merges tables that do not overlap, so many small puts
//! would leave as many files. Conversely, a large put gets its own epoch, so that its table
//! overlaps no other and is not rewritten until it is packed into a volume.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use fjall::{AbstractTree, Guard, Keyspace, Slice};

use crate::error::{Damage, HistoryError};
use crate::packing::VolumeMeta;
use crate::progress;
use crate::sections::take;
use crate::tables::EarlySync;
use crate::volume::Volume;

/// The end row's key, followed by the shard. It sorts after the key of any row.
const END: [u8; 16] = [0xff; 16];
const EPOCH_BYTES: usize = 4;

/// A shard's totals at the end of a put.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ShardTotals {
    /// The highest sequence written, if the writer of this keyspace tracks it.
    pub(crate) last_sequence: u64,
    /// The number of payments whose first row is in this keyspace, across all epochs.
    pub(crate) payments: u64,
    /// The newest log block of any row in this epoch or an earlier one.
    pub(crate) block: u64,
    /// Bytes of all shards in this epoch.
    bytes: u64,
}

impl ShardTotals {
    pub(crate) fn encode(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        let numbers = [self.last_sequence, self.payments, self.block, self.bytes];
        let slots = bytes.as_chunks_mut::<8>().0.iter_mut();
        slots.zip(numbers).for_each(|(slot, number)| *slot = number.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<ShardTotals> {
        let numbers = [take(rest)?, take(rest)?, take(rest)?, take(rest)?];
        let [last_sequence, payments, block, bytes] = numbers.map(u64::from_le_bytes);
        Some(ShardTotals { last_sequence, payments, block, bytes })
    }
}

/// What a keyspace's rows rely on elsewhere in the store. Once folding is allowed, this is written
/// into the end rows, so any copy of the rows includes it. Neither field ever decreases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Dependencies {
    /// The write position that the keyspace `keys` must have reached.
    pub(crate) keys: u64,
    /// The number of epochs that are packed into volumes. Their tables may be deleted.
    pub(crate) packed: u32,
}

fn encode_end_row(end: ShardTotals, deps: Option<Dependencies>) -> Vec<u8> {
    let mut bytes = end.encode().to_vec();
    if let Some(deps) = deps {
        bytes.extend(deps.keys.to_le_bytes());
        bytes.extend(deps.packed.to_le_bytes());
    }
    bytes
}

fn decode_end_row(mut bytes: &[u8]) -> Option<(ShardTotals, Option<Dependencies>)> {
    let rest = &mut bytes;
    let end = ShardTotals::decode(rest)?;
    if rest.is_empty() {
        return Some((end, None));
    }
    let (keys, packed) = (u64::from_le_bytes(take(rest)?), u32::from_le_bytes(take(rest)?));
    rest.is_empty().then_some((end, Some(Dependencies { keys, packed })))
}

#[derive(Default)]
struct EpochState {
    /// The newest epoch and its size.
    newest: (u32, u64),
    /// Size at which an epoch ends.
    bytes_max: u64,
    /// Each shard's totals, for the epochs in which it has rows.
    shards: HashMap<u16, Vec<(u32, ShardTotals)>>,
    /// The volumes, oldest first, each with the end of its epoch range.
    volumes: Vec<(u32, Volume)>,
    deps: Option<Dependencies>,
}

impl EpochState {
    fn packed(&self) -> u32 {
        self.volumes.last().map_or(0, |(end, _)| *end)
    }

    fn add_volume(&mut self, VolumeMeta { epochs, shard_totals: ends, volume }: VolumeMeta) {
        for (shard, end) in ends {
            let ends = self.shards.entry(shard).or_default();
            let replaced = within(ends, &epochs);
            ends.splice(replaced, [(epochs.start, end)]);
        }
        self.volumes.push((epochs.end, volume));
    }

    /// The totals of the epochs in which a shard's highest sequence is at least this one.
    fn reaching(&self, shard: u16, sequence: u64) -> &[(u32, ShardTotals)] {
        let ends = self.shards.get(&shard).map_or(&[][..], Vec::as_slice);
        &ends[ends.partition_point(|(_, end)| end.last_sequence < sequence)..]
    }

    fn add(&mut self, shard: u16, epoch: u32, end: ShardTotals) {
        self.newest = (epoch, end.bytes).max(self.newest);
        let ends = self.shards.entry(shard).or_default();
        match ends.last_mut() {
            Some(last) if last.0 == epoch => last.1 = end,
            _ => ends.push((epoch, end)),
        }
    }
}

/// Returns the index range of a shard's totals for these epochs.
fn within(ends: &[(u32, ShardTotals)], epochs: &Range<u32>) -> Range<usize> {
    let at = |epoch: u32| ends.partition_point(|(of, _)| *of < epoch);
    at(epochs.start)..at(epochs.end)
}

pub(crate) struct Epochs {
    pub(crate) keyspace: Keyspace,
    state: RwLock<EpochState>,
}

impl Epochs {
    /// Ignores the tables of the first `retired` epochs, and of those that are in volumes.
    pub(crate) fn open(
        keyspace: Keyspace,
        retired: u32,
        volumes: Vec<VolumeMeta>,
        bytes_max: u64,
    ) -> Result<Epochs, HistoryError> {
        let mut ends = EpochState { bytes_max, ..EpochState::default() };
        volumes.into_iter().for_each(|packed| ends.add_volume(packed));
        let newest = keyspace.last_key_value().map(Guard::key).transpose()?;
        let newest = newest.map(|key| epoch_of(&key)).transpose()?;
        for epoch in retired.max(ends.packed())..newest.map_or(0, |newest| newest + 1) {
            for row in keyspace.prefix(key(epoch, &END)) {
                let (key, end) = row.into_inner()?;
                let shard = key.last_chunk().ok_or(Damage::Row)?;
                let (end, deps) = decode_end_row(&end).ok_or(Damage::Row)?;
                ends.add(u16::from_be_bytes(*shard), epoch, end);
                ends.deps = ends.deps.max(deps);
            }
        }
        Ok(Epochs { keyspace, state: RwLock::new(ends) })
    }

    fn state(&self) -> RwLockReadGuard<'_, EpochState> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, EpochState> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the dependencies that the last put recorded.
    pub(crate) fn deps(&self) -> Option<Dependencies> {
        self.state().deps
    }

    /// Returns the number of epochs that are packed into volumes.
    pub(crate) fn packed(&self) -> u32 {
        self.state().packed()
    }

    /// The volume that has replaced an epoch.
    pub(crate) fn volume(&self, epoch: u32) -> Option<Volume> {
        let ends = self.state();
        let at = ends.volumes.partition_point(|(end, _)| *end <= epoch);
        ends.volumes.get(at).map(|(_, volume)| volume.clone())
    }

    /// Adds a volume, unless reopening the store has already loaded it.
    pub(crate) fn add_volume(&self, packed: VolumeMeta) {
        let mut ends = self.state_mut();
        if ends.packed() == packed.epochs.start {
            ends.add_volume(packed);
        }
    }

    /// Frees the totals of deleted epochs, except each shard's last.
    pub(crate) fn forget_before(&self, epoch: u32) {
        for ends in self.state_mut().shards.values_mut() {
            let count = within(ends, &(0..epoch)).end.min(ends.len() - 1);
            ends.drain(..count);
        }
    }

    /// The last totals of each shard that has rows in these epochs, in the order of the shards.
    pub(crate) fn totals_in(&self, epochs: &Range<u32>) -> Vec<(u16, ShardTotals)> {
        let mut found = Vec::new();
        for (shard, ends) in &self.state().shards {
            found.extend(ends[within(ends, epochs)].last().map(|(_, end)| (*shard, *end)));
        }
        found.sort_unstable_by_key(|(shard, _)| *shard);
        found
    }

    /// The size of the tables that have rows of earlier epochs.
    pub(crate) fn table_bytes_before(&self, epoch: u32) -> u64 {
        let (version, end) = (self.keyspace.tree.current_version(), epoch.to_be_bytes());
        let tables = version.iter_tables().map(|table| &table.metadata);
        tables.filter(|it| it.key_range.min()[..] < end[..]).map(|it| it.file_size).sum()
    }

    /// The epoch that is being written.
    pub(crate) fn newest(&self) -> u32 {
        self.state().newest.0
    }

    /// Returns the number of epochs, not counting a newest one that is still empty.
    pub(crate) fn count(&self) -> u32 {
        let (newest, bytes) = self.state().newest;
        newest + u32::from(bytes > 0)
    }

    /// The position of the last durable row.
    pub(crate) fn position(&self) -> u64 {
        let ends = self.state();
        let newest = ends.shards.values().filter_map(|ends| ends.last());
        newest.map(|(epoch, end)| progress::position(*epoch, end.bytes)).max().unwrap_or(0)
    }

    pub(crate) fn bytes_max(&self) -> u64 {
        self.state().bytes_max
    }

    /// Ends the epochs before `first`, and sets the size of the others. No put may run meanwhile.
    pub(crate) fn continue_from(&self, first: u32, bytes_max: u64) {
        let mut ends = self.state_mut();
        ends.newest = ends.newest.max((first, 0));
        ends.bytes_max = bytes_max;
    }

    pub(crate) fn totals(&self, shard: u16) -> Option<ShardTotals> {
        self.state().shards.get(&shard)?.last().map(|(_, end)| *end)
    }

    /// Returns the size of an epoch.
    pub(crate) fn bytes(&self, epoch: u32) -> u64 {
        let ends = self.state();
        let ends = ends.shards.values().flat_map(|ends| &ends[within(ends, &(epoch..epoch + 1))]);
        ends.map(|(_, end)| end.bytes).max().unwrap_or(0)
    }

    pub(crate) fn shards(&self) -> Vec<u16> {
        self.state().shards.keys().copied().collect()
    }

    /// The epochs in which a shard's highest sequence is at least this one, oldest first.
    pub(crate) fn of_shard(&self, shard: u16, sequence: u64) -> Vec<u32> {
        self.state().reaching(shard, sequence).iter().map(|(epoch, _)| *epoch).collect()
    }

    /// The first of [`Self::of_shard`].
    pub(crate) fn first_of_shard(&self, shard: u16, sequence: u64) -> Option<u32> {
        self.state().reaching(shard, sequence).first().map(|(epoch, _)| *epoch)
    }

    /// The last epoch in which a shard has nothing newer than this block.
    pub(crate) fn last_up_to(&self, shard: u16, block: u64) -> Option<(u32, ShardTotals)> {
        self.state().shards.get(&shard)?.iter().rfind(|(_, end)| end.block <= block).copied()
    }

    pub(crate) fn get(&self, epoch: u32, row: &[u8]) -> fjall::Result<Option<Slice>> {
        self.keyspace.get(key(epoch, row))
    }

    /// The row that was written last under a key.
    pub(crate) fn newest_of(
        &self,
        epochs: impl DoubleEndedIterator<Item = u32>,
        row: &[u8],
    ) -> fjall::Result<Option<Slice>> {
        epochs.rev().find_map(|epoch| self.get(epoch, row).transpose()).transpose()
    }

    /// An epoch's rows from one key to another.
    pub(crate) fn range(
        &self,
        epoch: u32,
        from: &[u8],
        to: &[u8],
    ) -> impl Iterator<Item = fjall::Result<(Slice, Slice)>> + use<> {
        self.keyspace.range(key(epoch, from)..=key(epoch, to)).map(Guard::into_inner)
    }

    /// All rows of an epoch.
    pub(crate) fn all(
        &self,
        epoch: u32,
    ) -> impl Iterator<Item = fjall::Result<(Slice, Slice)>> + use<> {
        self.keyspace.range(key(epoch, &[])..=key(epoch, &END)).map(Guard::into_inner)
    }

    /// Starts to write a shard's rows. Only one writer may exist at a time. With `own_epoch`, the
    /// rows share their epoch with no others.
    pub(crate) fn writer(&self, shard: u16, block: u64, own_epoch: bool) -> Writer<'_> {
        let (newest, bytes) = self.state().newest;
        let bytes_max = self.bytes_max();
        let full = bytes >= bytes_max || own_epoch && bytes > 0;
        let end = self.totals(shard).unwrap_or_default();
        Writer {
            epochs: self,
            shard,
            sink: sink(&self.keyspace),
            epoch: newest + u32::from(full),
            totals: ShardTotals {
                bytes: if full { 0 } else { bytes },
                block: end.block.max(block),
                ..end
            },
            bytes_max,
            ended: Vec::new(),
            pending_end: None,
            deps: self.deps(),
            own_epoch,
            has_rows: false,
            key: Vec::new(),
        }
    }
}

fn key(epoch: u32, row: &[u8]) -> Vec<u8> {
    [&epoch.to_be_bytes(), row].concat()
}

fn epoch_of(key: &[u8]) -> Result<u32, Damage> {
    key.first_chunk::<EPOCH_BYTES>().map(|epoch| u32::from_be_bytes(*epoch)).ok_or(Damage::Row)
}

/// The part of a key after its epoch.
pub(crate) fn row_key(key: &[u8]) -> &[u8] {
    key.get(EPOCH_BYTES..).unwrap_or_default()
}

/// Takes rows in ascending order; `None` makes them durable and visible, atomically.
type Sink<'a> = Box<dyn FnMut(Option<(&[u8], &[u8])>) -> fjall::Result<()> + 'a>;

/// Returns a closure, because fjall does not export its ingestion type. The ingestion starts with
/// the first row, since an empty one would leave a file behind.
pub(crate) fn sink(keyspace: &Keyspace) -> Sink<'_> {
    let (mut ingestion, mut sync) = (None, EarlySync::default());
    Box::new(move |row| match (row, ingestion.take()) {
        (Some((key, value)), started) => {
            let started = started.map_or_else(|| keyspace.start_ingestion(), Ok)?;
            ingestion.insert(started).write(key, value)?;
            Ok(sync.on_write(keyspace, key.len() + value.len())?)
        }
        (None, Some(started)) => started.finish(),
        (None, None) => Ok(()),
    })
}

/// A put in progress. If it is dropped before it is finished, none of its rows are stored.
pub(crate) struct Writer<'a> {
    epochs: &'a Epochs,
    shard: u16,
    sink: Sink<'a>,
    /// The epoch of the next row.
    pub(crate) epoch: u32,
    bytes_max: u64,
    /// The shard's totals so far. The caller updates them before it writes a row.
    pub(crate) totals: ShardTotals,
    /// Epochs that ended with this put.
    ended: Vec<(u32, ShardTotals)>,
    /// An end row that is held back, because the put's last one needs the final dependencies.
    pending_end: Option<(u32, ShardTotals)>,
    deps: Option<Dependencies>,
    own_epoch: bool,
    /// Whether this put has written rows in the current epoch.
    has_rows: bool,
    key: Vec<u8>,
}

impl Writer<'_> {
    /// A row of this epoch from an earlier put.
    pub(crate) fn get(&self, row: &[u8]) -> fjall::Result<Option<Slice>> {
        self.epochs.get(self.epoch, row)
    }

    pub(crate) fn write(&mut self, row: &[u8], value: &[u8]) -> fjall::Result<()> {
        self.write_end_row()?;
        self.sink(self.epoch, row, value)?;
        self.has_rows = true;
        self.totals.bytes += (row.len() + value.len()) as u64;
        if self.totals.bytes >= self.bytes_max {
            self.end_epoch();
        }
        Ok(())
    }

    fn sink(&mut self, epoch: u32, row: &[u8], value: &[u8]) -> fjall::Result<()> {
        self.key.clear();
        self.key.extend(epoch.to_be_bytes());
        self.key.extend(row);
        (self.sink)(Some((&self.key, value)))
    }

    fn end_epoch(&mut self) {
        self.pending_end = Some((self.epoch, self.totals));
        self.epoch += 1;
        self.totals.bytes = 0;
        self.has_rows = false;
    }

    fn write_end_row(&mut self) -> fjall::Result<()> {
        let Some((epoch, end)) = self.pending_end.take() else { return Ok(()) };
        let end_key = [&END[..], &self.shard.to_be_bytes()].concat();
        self.ended.push((epoch, end));
        self.sink(epoch, &end_key, &encode_end_row(end, self.deps))
    }

    /// Makes the rows durable and visible. If given the position of the keyspace `keys`, it also
    /// records their [`Dependencies`].
    pub(crate) fn finish(mut self, keys: Option<u64>) -> fjall::Result<()> {
        self.deps = keys.map(|keys| Dependencies { keys, packed: self.epochs.packed() });
        if self.own_epoch {
            self.totals.bytes = self.bytes_max;
        }
        if self.has_rows {
            self.end_epoch();
        }
        self.write_end_row()?;
        (self.sink)(None)?;
        let mut ends = self.epochs.state_mut();
        if !self.ended.is_empty() {
            ends.deps = self.deps;
        }
        self.ended.iter().for_each(|(epoch, end)| ends.add(self.shard, *epoch, *end));
        Ok(())
    }
}
