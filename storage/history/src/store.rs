//! The store's keyspaces in fjall (an LSM tree), and the layout of payments in them.
//!
//! | keyspace | key after the epoch | value |
//! |---|---|---|
//! | `pages` | shard, sequence / 64 | states of a shard's payments in sequence order |
//! | `late` | shard, sequence | state of a payment that became final late, or changed later |
//! | `keys` | digest | shard, sequence |
//! | `saved` | (no epoch) | the legacy filter, and a note on it and on the deleted epochs of `keys` |
//!
//! A shard's *border* is the highest sequence in its pages. Rows up to it are late, and rows above
//! it go into pages, so a complete page is never rewritten. A payment's newest late row overrides
//! its other late rows, and any late row overrides the page.
//!
//! A put (a batch write) makes keys durable before states. So every stored state has its digest in
//! the filter, even after a crash in between. A digest that the filter does not know belongs to a
//! payment without a row, so counting payments needs no disk read for most of them.

use std::collections::HashMap;
use std::iter::Peekable;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::thread;
use std::time::Duration;

use fjall::compaction::Leveled;
use fjall::config::{CompressionPolicy, PartitioningPolicy};
use fjall::{
    AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions, PersistMode, SeqNo,
    Slice,
};
use storage::pace::pausing;
use xxhash_rust::xxh3::xxh3_128;

use crate::epochs::{Epochs, Writer, row_key, sink};
use crate::error::{Damage, HistoryError};
use crate::filter::Filter;
use crate::generations::Generations;
use crate::index::Index;
use crate::manifest::Kind;
use crate::packing::{self, StateKind, VolumeMeta};
use crate::page::{self, PAGE};
use crate::progress::{self, Progress};
use crate::run::{self, Entry};
use crate::sizes::Sizes;
use crate::{Extent, Row, check_row, crash_point};

/// The maximum open tables. Many systems allow a process 1,024 files, and the log needs some.
const FILES_MAX: usize = 256;
/// Added to the merge thread's nice value, giving it a tenth of another thread's CPU share.
const MERGE_NICE: i32 = 10;
/// The number of level-0 tables that triggers a merge. Each merge rewrites its whole epoch, so a
/// few merges of many tables cost least.
pub(crate) const L0_MERGE_AT: u8 = 64;
/// A put blocks above this many level-0 tables. fjall never blocks, but its limit is 255.
const L0_TABLES_MAX: usize = 160;
/// A put whose size hint reaches this many rows gets its own epoch of pages.
const LARGE_ROWS: usize = if cfg!(test) { 150 } else { 1 << 15 };
/// Legacy epochs of late rows are this many times larger, because every state lookup searches them.
const LATE_FACTOR: u64 = 2;
/// The most epochs of `keys` that a large saved filter may lack. Start-up inserts their keys.
const UNSAVED_MAX: u64 = 2;

const ALL_EPOCHS: Range<u32> = 0..u32::MAX;

/// Key in `saved` of the note that describes the saved filter.
const NOTE: [u8; 1] = [0];

pub(crate) struct Store {
    pages: Epochs,
    late: Epochs,
    keys: Epochs,
    saved: Keyspace,
    /// Held for reading during state lookups, so that no volume replaces their epochs meanwhile.
    layout: RwLock<()>,
    /// Whether the failure of a merge has been reported.
    reported: AtomicBool,
    /// The database. It is declared last, because dropping it stops its threads.
    db: Database,
}

fn options() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .compaction_strategy(Arc::new(Leveled::default().with_l0_threshold(L0_MERGE_AT)))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .data_block_compression_policy(CompressionPolicy::disabled())
}

/// Merges early, because an outdated saved filter is large and keeps its space until a merge.
fn saved_options() -> KeyspaceCreateOptions {
    options().compaction_strategy(Arc::new(Leveled::default().with_l0_threshold(2)))
}

fn page_options() -> KeyspaceCreateOptions {
    options().data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
}

/// Returns the key of a page in `pages`, or of a payment in `late`.
fn state_key(shard: u16, index: u64) -> [u8; 10] {
    let mut key = [0; 10];
    key[..2].copy_from_slice(&shard.to_be_bytes());
    key[2..].copy_from_slice(&index.to_be_bytes());
    key
}

/// Hashes a key of `late` into the digest under which filters and runs store it.
fn late_digest(key: &[u8]) -> [u8; 16] {
    xxh3_128(key).to_be_bytes()
}

/// Deletes the tables that have only keys before `end`. A running read keeps its files.
fn drop_tables(keyspace: &Keyspace, end: &[u8]) -> fjall::Result<()> {
    keyspace.tree.drop_range::<&[u8], _>(..end)?;
    crash_point();
    // Older table lists keep the files alive until fjall's next merge, which may never come.
    keyspace.tree.get_version_history_lock().maintenance(keyspace.path(), SeqNo::MAX)?;
    crash_point();
    Ok(())
}

/// Returns the sequence or page index in a key.
fn key_index(key: &[u8]) -> Result<u64, Damage> {
    key.last_chunk().map(|number| u64::from_be_bytes(*number)).ok_or(Damage::Row)
}

/// Encodes a value of `keys`: the shard, then the sequence without leading zero bytes.
fn encode_location(shard: u16, sequence: u64, bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.extend(shard.to_be_bytes());
    bytes.extend(&sequence.to_be_bytes()[sequence.leading_zeros() as usize / 8..]);
}

fn decode_location(bytes: &[u8]) -> Result<(u16, u64), Damage> {
    let (shard, sequence) = bytes.split_first_chunk().ok_or(Damage::Row)?;
    let sequence = sequence.iter().fold(0, |sequence, byte| sequence << 8 | u64::from(*byte));
    Ok((u16::from_be_bytes(*shard), sequence))
}

/// Opens fjall on a low-priority thread, whose priority its merge thread inherits. A merge takes a
/// core for seconds, and can wait while payments need it.
fn open_database(dir: &Path, cache_bytes: u64) -> Result<Database, HistoryError> {
    let open = || {
        // Best effort: the lower priority only helps other threads.
        let _ = rustix::process::nice(MERGE_NICE);
        // With more threads than one, the first spins while another one merges.
        let db = Database::builder(dir).worker_threads(1).cache_size(cache_bytes);
        db.max_cached_files(Some(FILES_MAX)).open()
    };
    std::thread::scope(|scope| {
        let opening = std::thread::Builder::new().spawn_scoped(scope, open)?;
        Ok(opening.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
    })
}

/// Opens `pages` or `late`. Fails if its volumes and tables are of different ages.
fn open_states(
    store: &Path,
    states: StateKind,
    keyspace: Keyspace,
    epoch_bytes: u64,
) -> Result<Epochs, HistoryError> {
    let dir = states.dir(store);
    let epochs = Epochs::open(keyspace, 0, packing::open(&dir)?, epoch_bytes)?;
    if epochs.deps().unwrap_or_default().packed > epochs.packed() {
        return Err(Damage::Outdated(dir).into());
    }
    // The newest epoch is never packed.
    if epochs.newest() < epochs.packed() {
        return Err(Damage::Torn(progress::NAMES[states as usize]).into());
    }
    Ok(epochs)
}

impl Store {
    pub(crate) fn open(dir: &Path, sizes: Sizes) -> Result<Store, HistoryError> {
        let (db, epoch_bytes) = (open_database(dir, sizes.cache_bytes)?, sizes.epoch_bytes);
        // This order determines the keyspace IDs of a new store.
        let (pages, late) = (db.keyspace("pages", page_options)?, db.keyspace("late", options)?);
        let (keys, saved) = (db.keyspace("keys", options)?, db.keyspace("saved", saved_options)?);
        let retired = Note::read(&saved)?.retired.unwrap_or(0);
        Ok(Store {
            pages: open_states(dir, StateKind::Pages, pages, epoch_bytes)?,
            late: open_states(dir, StateKind::Late, late, LATE_FACTOR * epoch_bytes)?,
            keys: Epochs::open(keys, retired, Vec::new(), epoch_bytes)?,
            saved,
            layout: RwLock::new(()),
            reported: AtomicBool::new(false),
            db,
        })
    }

    pub(crate) fn states(&self, states: StateKind) -> &Epochs {
        match states {
            StateKind::Pages => &self.pages,
            StateKind::Late => &self.late,
        }
    }

    pub(crate) fn hold_layout(&self) -> RwLockReadGuard<'_, ()> {
        self.layout.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Switches the readers over to a listed volume.
    pub(crate) fn add_volume(&self, states: StateKind, packed: VolumeMeta) {
        let _lock = self.layout.write().unwrap_or_else(PoisonError::into_inner);
        self.states(states).add_volume(packed);
    }

    /// Deletes the tables that volumes replaced. Returns `false` if no put has recorded that yet.
    pub(crate) fn drop_packed(&self, states: StateKind) -> Result<bool, HistoryError> {
        let epochs = self.states(states);
        let is_recorded = epochs.deps().unwrap_or_default().packed == epochs.packed();
        if is_recorded {
            drop_tables(&epochs.keyspace, &epochs.packed().to_be_bytes())?;
        }
        Ok(is_recorded)
    }

    /// Returns the position of `keys` that the states depend on, if a put has recorded it.
    pub(crate) fn needed_keys(&self) -> Option<u64> {
        self.pages.deps().max(self.late.deps()).map(|deps| deps.keys)
    }

    /// Whether late rows lie above a border. They would override the newer states in future pages.
    pub(crate) fn late_is_ahead(&self) -> bool {
        let last = |epochs: &Epochs, shard| epochs.totals(shard).map(|end| end.last_sequence);
        self.late
            .shards()
            .into_iter()
            .any(|shard| last(&self.late, shard) > last(&self.pages, shard))
    }

    pub(crate) fn tables(&self) -> usize {
        self.keyspaces().into_iter().map(|keyspace| keyspace.tree.table_count()).sum()
    }

    /// Fails if background merging has stopped. Reopening the store restarts it.
    pub(crate) fn check_merging(&self) -> Result<(), HistoryError> {
        Ok(self.db.persist(PersistMode::Buffer)?)
    }

    /// Returns `true` the first time that it is called after merging has stopped.
    pub(crate) fn take_failed_merge(&self) -> bool {
        self.check_merging().is_err() && !self.reported.swap(true, Ordering::Relaxed)
    }

    fn keyspaces(&self) -> [&Keyspace; 4] {
        [&self.pages.keyspace, &self.late.keyspace, &self.keys.keyspace, &self.saved]
    }

    /// Returns the highest count of unmerged (level-0) tables in any keyspace.
    pub(crate) fn l0_tables(&self) -> usize {
        self.keyspaces().into_iter().map(Keyspace::l0_table_count).max().unwrap_or(0)
    }

    fn wait_for_merges(&self) -> Result<(), HistoryError> {
        while self.l0_tables() > L0_TABLES_MAX {
            self.check_merging()?;
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    pub(crate) fn count(&self, shard: u16) -> u64 {
        let payments = |epochs: &Epochs| epochs.totals(shard).map_or(0, |end| end.payments);
        payments(&self.pages) + payments(&self.late)
    }

    /// Returns each shard's extent. `covered` is left at 0, because the tables do not record it.
    pub(crate) fn extents(&self) -> HashMap<u16, Extent> {
        let extent = |shard| {
            let block = |epochs: &Epochs| epochs.totals(shard).map_or(0, |end| end.block);
            let newest = block(&self.pages).max(block(&self.late));
            (shard, Extent { payments: self.count(shard), covered: 0, newest })
        };
        self.pages.shards().into_iter().map(extent).collect()
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress([&self.pages, &self.late, &self.keys].map(Epochs::position))
    }

    /// The row that each shard's pages end with.
    pub(crate) fn border_rows(&self) -> impl Iterator<Item = RowResult> {
        let row = |shard| {
            self.paged_rows(shard, ALL_EPOCHS, self.pages.totals(shard)?.last_sequence).next()
        };
        self.pages.shards().into_iter().filter_map(row)
    }

    /// The late rows of each shard's newest epoch.
    pub(crate) fn newest_late_rows(&self) -> impl Iterator<Item = RowResult> {
        self.late.shards().into_iter().flat_map(|shard| {
            let newest = self.late.last_up_to(shard, u64::MAX).map_or(0, |(epoch, _)| epoch);
            self.late_rows(shard, newest..u32::MAX, 0..=u64::MAX).into_iter().flatten()
        })
    }

    pub(crate) fn epochs(&self, kind: Kind) -> &Epochs {
        match kind {
            Kind::Keys => &self.keys,
            Kind::Late => &self.late,
        }
    }

    /// Calls `take` with a run entry for each row of an epoch.
    pub(crate) fn entries(
        &self,
        kind: Kind,
        epoch: u32,
        mut take: impl FnMut(Entry),
    ) -> Result<(), HistoryError> {
        for row in pausing(self.epochs(kind).all(epoch)) {
            let (key, value) = row?;
            let key = row_key(&key);
            take(match kind {
                Kind::Keys => {
                    let (shard, sequence) = decode_location(&value)?;
                    run::entry(key.try_into().map_err(|_| Damage::Row)?, shard, sequence)
                }
                Kind::Late => run::entry(&late_digest(key), 0, epoch.into()),
            });
        }
        Ok(())
    }

    pub(crate) fn state(
        &self,
        shard: u16,
        sequence: u64,
        generations: &Generations,
    ) -> Result<Option<Vec<u8>>, HistoryError> {
        let _layout = self.hold_layout();
        if let Some(state) = self.late_state(shard, sequence, generations.index(Kind::Late))? {
            return Ok(Some(state));
        }
        let Some(epoch) = self.pages.first_of_shard(shard, sequence) else { return Ok(None) };
        if let Some(volume) = self.pages.volume(epoch) {
            return volume.state(shard, sequence);
        }
        let page = self.pages.get(epoch, &state_key(shard, sequence / PAGE))?.unwrap_or_default();
        Ok(page::state(&page, sequence)?)
    }

    fn late_state(
        &self,
        shard: u16,
        sequence: u64,
        index: &Index,
    ) -> Result<Option<Vec<u8>>, HistoryError> {
        let (key, epochs) = (state_key(shard, sequence), self.late.of_shard(shard, sequence));
        let Some(&oldest) = epochs.first() else { return Ok(None) };
        let (digest, view) = (late_digest(&key), index.view());
        let unsealed = epochs.into_iter().filter(|epoch| view.must_search(*epoch, &digest));
        if let Some(state) = self.late.newest_of(unsealed, &key)? {
            return Ok(Some(state.to_vec()));
        }
        let Some((_, epoch)) = view.find(&digest, oldest)? else { return Ok(None) };
        let state = match self.late.volume(epoch as u32) {
            Some(volume) => volume.state(shard, sequence)?,
            None => self.late.get(epoch as u32, &key)?.map(|state| state.to_vec()),
        };
        Ok(Some(state.ok_or(Damage::Row)?))
    }

    pub(crate) fn find(
        &self,
        digest: &[u8; 16],
        generations: &Generations,
    ) -> Result<Option<(u16, u64)>, HistoryError> {
        // Holding the view keeps the tables of its unsealed epochs from being deleted.
        let (count, view) = (self.keys.count(), generations.index(Kind::Keys).view());
        let unsealed = (view.sealed()..count).filter(|epoch| view.must_search(*epoch, digest));
        match self.keys.newest_of(unsealed, digest)? {
            Some(found) => Ok(Some(decode_location(&found)?)),
            None => view.find(digest, 0),
        }
    }

    pub(crate) fn put(
        &self,
        shard: u16,
        block: u64,
        rows: &mut dyn Iterator<Item = Row>,
        generations: &Generations,
        may_fold: bool,
    ) -> Result<(), HistoryError> {
        self.wait_for_merges()?;
        let border = self.pages.totals(shard).map(|end| end.last_sequence);
        let is_large = rows.size_hint().0 >= LARGE_ROWS;
        let mut pages = PageWriter::new(self.pages.writer(shard, block, is_large), shard, border);
        let mut late = self.late.writer(shard, block, false);
        let mut add_to_filter = generations.index(Kind::Late).inserter();
        let mut keys = Vec::with_capacity(rows.size_hint().0);
        let mut last = None;
        for row in pausing(rows) {
            check_row(shard, last, &row)?;
            last = Some(row.sequence);
            keys.push((u128::from_be_bytes(row.digest), row.sequence));
            if border.is_none_or(|border| border < row.sequence) {
                pages.push(row.sequence, &row.state)?;
                continue;
            }
            late.totals.payments += u64::from(self.is_new(shard, &row, generations)?);
            late.totals.last_sequence = late.totals.last_sequence.max(row.sequence);
            let key = state_key(shard, row.sequence);
            add_to_filter(late.epoch, &late_digest(&key));
            late.write(&key, &row.state)?;
        }
        let index = generations.index(Kind::Keys);
        let legacy = index.view().legacy.clone().filter(|_| generations.sealed_keys().is_none());
        legacy.iter().for_each(|filter| filter.reserve(keys.len() as u64));
        self.put_keys(shard, keys, index)?;
        let needed = may_fold.then(|| self.keys.position());
        late.finish(needed)?;
        pages.finish(needed)?;
        legacy.map_or(Ok(()), |filter| self.save_filter(&filter))
    }

    /// Whether a late row is the payment's first row.
    fn is_new(
        &self,
        shard: u16,
        row: &Row,
        generations: &Generations,
    ) -> Result<bool, HistoryError> {
        let is_known = generations.index(Kind::Keys).view().contains(&row.digest);
        Ok(!is_known || self.state(shard, row.sequence, generations)?.is_none())
    }

    fn put_keys(
        &self,
        shard: u16,
        mut keys: Vec<(u128, u64)>,
        index: &Index,
    ) -> Result<(), HistoryError> {
        keys.sort_unstable_by_key(|(digest, _)| *digest);
        keys.dedup_by(|next, kept| {
            let same = next.0 == kept.0;
            kept.1 = if same { next.1.max(kept.1) } else { kept.1 };
            same
        });
        let mut writer = self.keys.writer(shard, 0, false);
        let (mut value, mut add_to_filter) = (Vec::new(), index.inserter());
        for (digest, sequence) in pausing(keys) {
            let digest = digest.to_be_bytes();
            encode_location(shard, sequence, &mut value);
            add_to_filter(writer.epoch, &digest);
            writer.write(&digest, &value)?;
        }
        Ok(writer.finish(None)?)
    }

    /// Saves the filter once the unsaved keys reach about its size, or `UNSAVED_MAX` epochs.
    fn save_filter(&self, filter: &Filter) -> Result<(), HistoryError> {
        let newest = self.keys.newest();
        let note = Note::read(&self.saved)?;
        let unsaved = (filter.newest_bytes() / self.keys.bytes_max()).min(UNSAVED_MAX) as u32;
        if newest <= note.epoch + unsaved {
            return Ok(());
        }
        let mut rows = sink(&self.saved);
        let parts = filter.part_count();
        let digests = filter.digests(parts - 1);
        let saved = Note { epoch: newest, parts: parts as u32, digests, retired: None };
        rows(Some((&NOTE, &saved.encode())))?;
        // Parts before the one that was being filled last time have not changed since.
        for part in (note.parts as usize).saturating_sub(1)..parts {
            for (index, chunk) in filter.chunks(part).enumerate() {
                rows(Some((&chunk_key(part, index), &chunk)))?;
            }
        }
        Ok(rows(None)?)
    }

    /// Returns how many epochs of `keys` were replaced by runs, or `None` before the conversion.
    pub(crate) fn retired(&self) -> Result<Option<u32>, HistoryError> {
        Ok(Note::read(&self.saved)?.retired)
    }

    /// Deletes the sealed epochs of `keys`, and the saved filter once the store is converted. The
    /// note is written first, so that a store that loses its runs never appears complete.
    pub(crate) fn retire(&self, sealed: u32, is_converted: bool) -> Result<(), HistoryError> {
        let mut note = Note::read(&self.saved)?;
        if is_converted && note.parts > 0 {
            drop_tables(&self.saved, &[u8::MAX])?;
            note = Note::default();
        }
        if note.retired != Some(sealed) {
            let mut rows = sink(&self.saved);
            rows(Some((&NOTE, &Note { retired: Some(sealed), ..note }.encode())))?;
            crash_point();
            rows(None)?;
            crash_point();
        }
        if sealed > 0 {
            drop_tables(&self.keys.keyspace, &sealed.to_be_bytes())?;
            self.keys.forget_before(sealed);
        }
        Ok(())
    }

    /// Loads the saved filter, and adds the digests that these epochs have gained since.
    pub(crate) fn legacy_filter(&self, epochs: Range<u32>) -> Result<Filter, HistoryError> {
        let filter = Filter::new();
        let note = Note::read(&self.saved)?;
        for part in 0..note.parts as usize {
            let chunk = |index| self.saved.get(chunk_key(part, index));
            let newest = part + 1 == note.parts as usize;
            if !filter.restore(part, if newest { note.digests } else { u64::MAX }, chunk)? {
                return Err(Damage::Row.into());
            }
        }
        for epoch in epochs.start.max(note.epoch)..epochs.end {
            filter.reserve(self.keys.bytes(epoch) / Sizes::row_bytes(Kind::Keys));
            self.entries(Kind::Keys, epoch, |entry| filter.insert(run::digest(&entry)))?;
        }
        Ok(filter)
    }

    /// A shard's rows from a sequence on, in ascending order, without those of epochs that have
    /// nothing newer than `since`. The caller must hold the layout lock.
    pub(crate) fn rows(
        &self,
        shard: u16,
        since: u64,
        from: u64,
    ) -> impl Iterator<Item = RowResult> {
        let old_pages_end = self.pages.last_up_to(shard, since).map(|(_, end)| end.last_sequence);
        let new_epoch = self.late.last_up_to(shard, since).map_or(0, |(epoch, _)| epoch + 1);
        let changed = old_pages_end.filter(|end| from <= *end);
        let changed =
            changed.map(|end| MergedRows(self.late_rows(shard, new_epoch..u32::MAX, from..=end)));
        let first = old_pages_end.map_or(Some(from), |end| Some(end.checked_add(1)?.max(from)));
        // A late row of an old epoch may override a row of a new page.
        let new = first.into_iter().flat_map(move |first| {
            let mut sources = self.late_rows(shard, ALL_EPOCHS, first..=u64::MAX);
            sources.push(self.paged_rows(shard, ALL_EPOCHS, first).peekable());
            MergedRows(sources)
        });
        changed.into_iter().flatten().chain(new)
    }

    /// A shard's newest rows within some epochs of one keyspace, from a sequence on.
    pub(crate) fn rows_in(
        &self,
        states: StateKind,
        shard: u16,
        epochs: Range<u32>,
        from: u64,
    ) -> Source<'_> {
        match states {
            StateKind::Pages => self.paged_rows(shard, epochs, from),
            StateKind::Late => Box::new(MergedRows(self.late_rows(shard, epochs, from..=u64::MAX))),
        }
    }

    /// Returns a source of late rows for each of these epochs, newest first.
    fn late_rows(
        &self,
        shard: u16,
        within: Range<u32>,
        range: RangeInclusive<u64>,
    ) -> Vec<Peekable<Source<'_>>> {
        let (first, last) = (state_key(shard, *range.start()), state_key(shard, *range.end()));
        let source = |epoch| {
            if let Some(volume) = self.late.volume(epoch) {
                return (Box::new(volume.rows(shard, range.clone())) as Source).peekable();
            }
            let rows = self.late.range(epoch, &first, &last).map(|row| {
                let (key, state) = row?;
                Ok((key_index(&key)?, state.to_vec()))
            });
            (Box::new(rows) as Source).peekable()
        };
        let epochs = self.late.of_shard(shard, *range.start()).into_iter().rev();
        epochs.filter(|epoch| within.contains(epoch)).map(source).collect()
    }

    fn paged_rows(&self, shard: u16, within: Range<u32>, from: u64) -> Source<'_> {
        let (first, last) = (state_key(shard, from / PAGE), state_key(shard, u64::MAX));
        let epochs = self.pages.of_shard(shard, from).into_iter();
        let source = move |epoch: u32| -> Source<'static> {
            if let Some(volume) = self.pages.volume(epoch) {
                return Box::new(volume.rows(shard, from..=u64::MAX));
            }
            let pages = self.pages.range(epoch, &first, &last);
            Box::new(pages.flat_map(move |page| page_rows(page, from)))
        };
        Box::new(epochs.filter(move |epoch| within.contains(epoch)).flat_map(source))
    }
}

/// Packs a put's rows into pages.
struct PageWriter<'a> {
    writer: Writer<'a>,
    shard: u16,
    border: Option<u64>,
    /// The index of the page that is being filled.
    index: u64,
    page: Vec<u8>,
}

impl<'a> PageWriter<'a> {
    fn new(writer: Writer<'a>, shard: u16, border: Option<u64>) -> PageWriter<'a> {
        PageWriter { writer, shard, border, index: 0, page: Vec::new() }
    }

    fn push(&mut self, sequence: u64, state: &[u8]) -> Result<(), HistoryError> {
        let index = sequence / PAGE;
        if index != self.index {
            self.write()?;
            self.index = index;
        }
        if self.page.is_empty() && self.border.is_some_and(|border| border / PAGE == index) {
            // An earlier put began this page.
            self.page =
                self.writer.get(&state_key(self.shard, index))?.unwrap_or_default().to_vec();
        }
        page::push(&mut self.page, sequence, state);
        self.writer.totals.last_sequence = sequence;
        self.writer.totals.payments += 1;
        Ok(())
    }

    fn write(&mut self) -> fjall::Result<()> {
        if self.page.is_empty() {
            return Ok(());
        }
        self.writer.write(&state_key(self.shard, self.index), &self.page)?;
        self.page.clear();
        Ok(())
    }

    fn finish(mut self, keys: Option<u64>) -> fjall::Result<()> {
        self.write()?;
        self.writer.finish(keys)
    }
}

/// Describes the saved filter.
#[derive(Default)]
struct Note {
    /// The filter holds all keys of the epochs before this one.
    epoch: u32,
    parts: u32,
    /// The number of digests in the filter's last part.
    digests: u64,
    /// See [`Store::retired`]. Versions without generations reject a note that has it.
    retired: Option<u32>,
}

impl Note {
    fn read(saved: &Keyspace) -> Result<Note, HistoryError> {
        Ok(saved.get(NOTE)?.map_or(Ok(Note::default()), |note| Note::decode(&note))?)
    }

    fn encode(&self) -> Vec<u8> {
        let numbers = [u128::from(self.epoch) << 96, u128::from(self.parts) << 64];
        let filter = (numbers[0] | numbers[1] | u128::from(self.digests)).to_be_bytes();
        filter.into_iter().chain(self.retired.into_iter().flat_map(u32::to_be_bytes)).collect()
    }

    fn decode(bytes: &[u8]) -> Result<Note, Damage> {
        let (filter, rest) = bytes.split_first_chunk().ok_or(Damage::Row)?;
        let retired = match rest {
            [] => None,
            _ => Some(u32::from_be_bytes(rest.try_into().map_err(|_| Damage::Row)?)),
        };
        let numbers = u128::from_be_bytes(*filter);
        let (epoch, parts) = ((numbers >> 96) as u32, (numbers >> 64) as u32);
        Ok(Note { epoch, parts, digests: numbers as u64, retired })
    }
}

/// Returns the key of a filter chunk in `saved`. It sorts after [`NOTE`].
fn chunk_key(part: usize, chunk: usize) -> [u8; 9] {
    let mut key = [1; 9];
    key[1..].copy_from_slice(&((part as u64) << 32 | chunk as u64).to_be_bytes());
    key
}

/// A sequence and its state.
pub(crate) type RowResult = Result<(u64, Vec<u8>), HistoryError>;
type Source<'a> = Box<dyn Iterator<Item = RowResult> + 'a>;

/// Merges ascending sources of rows. For equal sequences, the first source wins.
struct MergedRows<'a>(Vec<Peekable<Source<'a>>>);

impl Iterator for MergedRows<'_> {
    type Item = RowResult;

    fn next(&mut self) -> Option<Self::Item> {
        // Errors sort before all rows.
        let sequence =
            |row: &Self::Item| row.as_ref().map_or(None, |(sequence, _)| Some(*sequence));
        let next = self.0.iter_mut().filter_map(Peekable::peek).map(sequence).min()?;
        let same = |row: &Self::Item| sequence(row) == next;
        let mut rows = self.0.iter_mut().filter_map(|source| source.next_if(same));
        let newest = rows.next();
        rows.for_each(drop);
        newest
    }
}

/// The rows of a page from a sequence on.
fn page_rows(page: fjall::Result<(Slice, Slice)>, from: u64) -> Vec<RowResult> {
    let rows = || {
        let (key, page) = page?;
        let first = key_index(&key)? * PAGE;
        let rows =
            page::states(&page).map(|row| row.map(|(slot, state)| (first + slot, state.to_vec())));
        Ok(rows.collect::<Result<Vec<_>, _>>()?)
    };
    match rows() {
        Ok(rows) => rows.into_iter().filter(|(sequence, _)| *sequence >= from).map(Ok).collect(),
        Err(error) => vec![Err(error)],
    }
}
