//! The tables of a store, and the layout of payments in them.
//!
//! | keyspace | key behind the epoch | value |
//! |---|---|---|
//! | `pages` | shard, sequence / 64 | states of a shard's payments in the order they came |
//! | `late` | shard, sequence | state of a payment that settled late, or changed later |
//! | `keys` | digest | shard, sequence |
//! | `saved` | (no epoch) | the filter, and which keys it holds |
//!
//! A shard's border is the highest sequence in its pages. Rows up to it are late, and rows above it
//! go into pages, so a complete page is never rewritten. A payment's newest late row overrides its
//! other late rows, and any late row overrides the page.
//!
//! A put makes keys durable before states. So every stored state has its digest in the filter, even
//! after a crash in between. A digest that the filter does not know belongs to a payment without a
//! row, so counting payments needs no disk read for most of them.

use std::collections::HashMap;
use std::iter::Peekable;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use fjall::compaction::Leveled;
use fjall::config::{CompressionPolicy, PartitioningPolicy};
use fjall::{CompressionType, Database, Keyspace, KeyspaceCreateOptions, PersistMode, Slice};

use crate::epochs::{Epochs, Writer, row_key, sink};
use crate::error::{Damage, HistoryError};
use crate::filter::Filter;
use crate::page::{self, PAGE};
use crate::{Extent, Row, check};

const CACHE_BYTES: u64 = 64 << 20;
/// Tables that stay open. Many systems let a process open 1,024 files, and the log needs some.
const FILES_MAX: usize = 256;
/// Added to the nice value of the thread that merges: it gets a tenth of what others get.
const MERGE_NICE: i32 = 10;
/// Number of waiting tables at which a keyspace is merged. Each merge rewrites its whole epoch, so
/// few merges of many tables cost least.
pub(crate) const MERGED_AT: u8 = 64;
/// Waiting tables at which a put blocks. The library never blocks, and its format ends at 255.
const WAITING_MAX: usize = 160;
/// Size at which an epoch ends: 6 million keys. Smaller ones cost less to merge; larger ones are
/// fewer to search.
pub(crate) const EPOCH_BYTES: u64 = 128 << 20;
/// A put that announces this many rows gets pages that are not merged with others.
const LARGE_ROWS: usize = if cfg!(test) { 150 } else { 1 << 15 };
/// Epochs of late rows are this many times larger, because every state lookup searches them.
const LATE: u64 = 2;
/// Epochs of keys by which a large saved filter may lag. Start-up adds their keys.
const UNSAVED_MAX: u64 = 2;

/// Approximate size of a row in `keys`: digest, shard, and a sequence without leading zeros.
const KEY_BYTES: u64 = 21;

/// Key in `saved` of the note that describes the saved filter.
const NOTE: [u8; 1] = [0];

pub(crate) struct Store {
    pages: Epochs,
    late: Epochs,
    keys: Epochs,
    saved: Keyspace,
    /// The failure of a merge has been reported.
    reported: AtomicBool,
    /// Last, because its threads end with it.
    db: Database,
}

fn options() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .compaction_strategy(Arc::new(Leveled::default().with_l0_threshold(MERGED_AT)))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .data_block_compression_policy(CompressionPolicy::disabled())
}

/// Each saved filter is large, and keeps its space until it is merged with the next.
fn saved_options() -> KeyspaceCreateOptions {
    options().compaction_strategy(Arc::new(Leveled::default().with_l0_threshold(2)))
}

fn page_options() -> KeyspaceCreateOptions {
    options().data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
}

/// Where a payment, or a page, lies in `pages` and `late`.
fn place(shard: u16, number: u64) -> [u8; 10] {
    let mut place = [0; 10];
    place[..2].copy_from_slice(&shard.to_be_bytes());
    place[2..].copy_from_slice(&number.to_be_bytes());
    place
}

/// The sequence, or the number of the page.
fn number(place: &[u8]) -> Result<u64, Damage> {
    place.last_chunk().map(|number| u64::from_be_bytes(*number)).ok_or(Damage::Row)
}

/// A row of `keys`: shard, then the sequence without the zeros before it.
fn encode_found(shard: u16, sequence: u64, bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.extend(shard.to_be_bytes());
    bytes.extend(&sequence.to_be_bytes()[sequence.leading_zeros() as usize / 8..]);
}

fn decode_found(bytes: &[u8]) -> Result<(u16, u64), Damage> {
    let (shard, sequence) = bytes.split_first_chunk().ok_or(Damage::Row)?;
    let sequence = sequence.iter().fold(0, |sequence, byte| sequence << 8 | u64::from(*byte));
    Ok((u16::from_be_bytes(*shard), sequence))
}

/// A merge takes a core for seconds, and can wait while payments need it. Its thread inherits
/// the priority of the one that opens the database.
fn open_database(dir: &Path) -> Result<Database, HistoryError> {
    let open = || {
        // Best effort: the lower priority only helps other threads.
        let _ = rustix::process::nice(MERGE_NICE);
        // With more threads than one, the first spins while another one merges.
        let db = Database::builder(dir).worker_threads(1).cache_size(CACHE_BYTES);
        db.max_cached_files(Some(FILES_MAX)).open()
    };
    std::thread::scope(|scope| {
        let opening = std::thread::Builder::new().spawn_scoped(scope, open)?;
        Ok(opening.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
    })
}

impl Store {
    pub(crate) fn open(dir: &Path, epoch_bytes: u64) -> Result<Store, HistoryError> {
        let db = open_database(dir)?;
        Ok(Store {
            pages: Epochs::open(&db, "pages", page_options, epoch_bytes)?,
            late: Epochs::open(&db, "late", options, LATE * epoch_bytes)?,
            keys: Epochs::open(&db, "keys", options, epoch_bytes)?,
            saved: db.keyspace("saved", saved_options)?,
            reported: AtomicBool::new(false),
            db,
        })
    }

    /// Checks that merging runs. `Err`: it has stopped, and restarts when the store is reopened.
    pub(crate) fn merges(&self) -> Result<(), HistoryError> {
        Ok(self.db.persist(PersistMode::Buffer)?)
    }

    /// Whether merging has stopped. `true` only once.
    pub(crate) fn take_failed_merge(&self) -> bool {
        self.merges().is_err() && !self.reported.swap(true, Ordering::Relaxed)
    }

    fn keyspaces(&self) -> [&Keyspace; 4] {
        [&self.pages.keyspace, &self.late.keyspace, &self.keys.keyspace, &self.saved]
    }

    /// The most tables that wait for a merge in any keyspace.
    pub(crate) fn waiting(&self) -> usize {
        self.keyspaces().into_iter().map(Keyspace::l0_table_count).max().unwrap_or(0)
    }

    /// Waits until merging has caught up.
    fn wait(&self) -> Result<(), HistoryError> {
        while self.waiting() > WAITING_MAX {
            self.merges()?;
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    pub(crate) fn count(&self, shard: u16) -> u64 {
        let payments = |epochs: &Epochs| epochs.end(shard).map_or(0, |end| end.payments);
        payments(&self.pages) + payments(&self.late)
    }

    /// Of each shard, as far as the tables tell.
    pub(crate) fn extents(&self) -> HashMap<u16, Extent> {
        let extent = |shard| {
            let block = |epochs: &Epochs| epochs.end(shard).map_or(0, |end| end.block);
            let newest = block(&self.pages).max(block(&self.late));
            (shard, Extent { payments: self.count(shard), covered: 0, newest })
        };
        self.pages.shards().into_iter().map(extent).collect()
    }

    pub(crate) fn state(&self, shard: u16, sequence: u64) -> Result<Option<Vec<u8>>, HistoryError> {
        let late = self.late.of_shard(shard, sequence).into_iter();
        if let Some(state) = self.late.newest_of(late, &place(shard, sequence))? {
            return Ok(Some(state.to_vec()));
        }
        let Some(&epoch) = self.pages.of_shard(shard, sequence).first() else { return Ok(None) };
        let page = self.pages.get(epoch, &place(shard, sequence / PAGE))?.unwrap_or_default();
        Ok(page::state(&page, sequence)?)
    }

    pub(crate) fn find(&self, digest: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError> {
        let found = self.keys.newest_of(0..self.keys.newest() + 1, digest)?;
        Ok(found.map(|found| decode_found(&found)).transpose()?)
    }

    pub(crate) fn put(
        &self,
        shard: u16,
        block: u64,
        rows: &mut dyn Iterator<Item = Row>,
        filter: &Filter,
    ) -> Result<(), HistoryError> {
        self.wait()?;
        let border = self.pages.end(shard).map(|end| end.last);
        let is_large = rows.size_hint().0 >= LARGE_ROWS;
        let mut pages = Pages::new(self.pages.writer(shard, block, is_large), shard, border);
        let mut late = self.late.writer(shard, block, false);
        let mut keys = Vec::new();
        let mut last = None;
        for row in rows {
            check(shard, last, &row)?;
            last = Some(row.sequence);
            keys.push((row.digest, row.sequence));
            if border.is_none_or(|border| border < row.sequence) {
                pages.push(row.sequence, &row.state)?;
                continue;
            }
            late.end.payments += u64::from(self.is_new(shard, &row, filter)?);
            late.end.last = late.end.last.max(row.sequence);
            late.write(&place(shard, row.sequence), &row.state)?;
        }
        self.put_keys(shard, keys, filter)?;
        late.finish()?;
        pages.finish()?;
        self.save(filter)
    }

    /// Whether a late row is the payment's first row.
    fn is_new(&self, shard: u16, row: &Row, filter: &Filter) -> Result<bool, HistoryError> {
        Ok(!filter.contains(&row.digest) || self.state(shard, row.sequence)?.is_none())
    }

    fn put_keys(
        &self,
        shard: u16,
        mut keys: Vec<([u8; 16], u64)>,
        filter: &Filter,
    ) -> Result<(), HistoryError> {
        keys.sort_unstable_by_key(|(digest, sequence)| (u128::from_be_bytes(*digest), *sequence));
        keys.dedup_by(|next, kept| {
            let same = next.0 == kept.0;
            kept.1 = if same { next.1 } else { kept.1 };
            same
        });
        filter.reserve(keys.len() as u64);
        keys.iter().for_each(|(digest, _)| filter.insert(digest));
        let mut writer = self.keys.writer(shard, 0, false);
        let mut found = Vec::new();
        for (digest, sequence) in keys {
            encode_found(shard, sequence, &mut found);
            writer.write(&digest, &found)?;
        }
        Ok(writer.finish()?)
    }

    /// Saves the filter once the unsaved keys reach about its size, or `UNSAVED_MAX` epochs.
    fn save(&self, filter: &Filter) -> Result<(), HistoryError> {
        let newest = self.keys.newest();
        let note = self.note()?;
        let unsaved = (filter.newest_bytes() / self.keys.bytes_max).min(UNSAVED_MAX) as u32;
        if newest <= note.epoch + unsaved {
            return Ok(());
        }
        let mut rows = sink(&self.saved);
        let parts = filter.part_count();
        let digests = filter.digests(parts - 1);
        let saved = Note { epoch: newest, parts: parts as u32, digests };
        rows(Some((&NOTE, &saved.encode())))?;
        // Parts before the one that was being filled last time have not changed since.
        for part in (note.parts as usize).saturating_sub(1)..parts {
            for (number, chunk) in filter.chunks(part).enumerate() {
                rows(Some((&chunk_key(part, number), &chunk)))?;
            }
        }
        Ok(rows(None)?)
    }

    fn note(&self) -> Result<Note, HistoryError> {
        let note = self.saved.get(NOTE)?;
        Ok(note.map_or(Ok(Note::default()), |note| Note::decode(&note))?)
    }

    /// The filter as it was saved, and all digests since.
    pub(crate) fn filter(&self) -> Result<Filter, HistoryError> {
        let filter = Filter::new();
        let note = self.note()?;
        for part in 0..note.parts as usize {
            let chunk = |number| self.saved.get(chunk_key(part, number));
            let newest = part + 1 == note.parts as usize;
            if !filter.restore(part, if newest { note.digests } else { u64::MAX }, chunk)? {
                return Err(Damage::Row.into());
            }
        }
        for epoch in note.epoch..self.keys.newest() + 1 {
            filter.reserve(self.keys.bytes(epoch) / KEY_BYTES);
            for row in self.keys.all(epoch) {
                let (key, _) = row?;
                filter.insert(row_key(&key).try_into().map_err(|_| Damage::Row)?);
            }
        }
        Ok(filter)
    }

    /// A shard's rows from a sequence on, in ascending order, without those of epochs that have
    /// nothing newer than `since`.
    pub(crate) fn rows(&self, shard: u16, since: u64, from: u64) -> impl Iterator<Item = Found> {
        let old_pages_end = self.pages.until(shard, since).map(|(_, end)| end.last);
        let new_epoch = self.late.until(shard, since).map_or(0, |(epoch, _)| epoch + 1);
        let changed = old_pages_end.filter(|end| from <= *end);
        let changed = changed.map(|end| Rows(self.late_rows(shard, new_epoch, from..=end)));
        let first = old_pages_end.map_or(Some(from), |end| Some(end.checked_add(1)?.max(from)));
        // A late row of an old epoch may override a row of a new page.
        let new = first.into_iter().flat_map(move |first| {
            let mut sources = self.late_rows(shard, 0, first..=u64::MAX);
            sources.push(self.paged_rows(shard, first).peekable());
            Rows(sources)
        });
        changed.into_iter().flatten().chain(new)
    }

    /// Those of each epoch from `oldest` on, the newest epoch first.
    fn late_rows(
        &self,
        shard: u16,
        oldest: u32,
        of: RangeInclusive<u64>,
    ) -> Vec<Peekable<Source<'_>>> {
        let (first, last) = (place(shard, *of.start()), place(shard, *of.end()));
        let source = |epoch| {
            let rows = self.late.range(epoch, &first, &last).map(|row| {
                let (key, state) = row?;
                Ok((number(&key)?, state.to_vec()))
            });
            (Box::new(rows) as Source).peekable()
        };
        let epochs = self.late.of_shard(shard, *of.start()).into_iter().rev();
        epochs.filter(|epoch| *epoch >= oldest).map(source).collect()
    }

    fn paged_rows(&self, shard: u16, from: u64) -> Source<'_> {
        let (first, last) = (place(shard, from / PAGE), place(shard, u64::MAX));
        let epochs = self.pages.of_shard(shard, from).into_iter();
        let pages = epochs.flat_map(move |epoch| self.pages.range(epoch, &first, &last));
        Box::new(pages.flat_map(move |page| page_rows(page, from)))
    }
}

/// Packs a put's rows into pages.
struct Pages<'a> {
    writer: Writer<'a>,
    shard: u16,
    border: Option<u64>,
    /// The page that is being filled.
    number: u64,
    page: Vec<u8>,
}

impl<'a> Pages<'a> {
    fn new(writer: Writer<'a>, shard: u16, border: Option<u64>) -> Pages<'a> {
        Pages { writer, shard, border, number: 0, page: Vec::new() }
    }

    fn push(&mut self, sequence: u64, state: &[u8]) -> Result<(), HistoryError> {
        let number = sequence / PAGE;
        if number != self.number {
            self.write()?;
            self.number = number;
        }
        if self.page.is_empty() && self.border.is_some_and(|border| border / PAGE == number) {
            // An earlier put began this page.
            self.page = self.writer.get(&place(self.shard, number))?.unwrap_or_default().to_vec();
        }
        page::push(&mut self.page, sequence, state);
        self.writer.end.last = sequence;
        self.writer.end.payments += 1;
        Ok(())
    }

    fn write(&mut self) -> fjall::Result<()> {
        if self.page.is_empty() {
            return Ok(());
        }
        self.writer.write(&place(self.shard, self.number), &self.page)?;
        self.page.clear();
        Ok(())
    }

    fn finish(mut self) -> fjall::Result<()> {
        self.write()?;
        self.writer.finish()
    }
}

/// Describes the saved filter.
#[derive(Default)]
struct Note {
    /// The filter holds all keys of the epochs before this one.
    epoch: u32,
    parts: u32,
    /// Digests of its last part.
    digests: u64,
}

impl Note {
    fn encode(&self) -> [u8; 16] {
        let numbers = [u128::from(self.epoch) << 96, u128::from(self.parts) << 64];
        (numbers[0] | numbers[1] | u128::from(self.digests)).to_be_bytes()
    }

    fn decode(bytes: &[u8]) -> Result<Note, Damage> {
        let numbers = u128::from_be_bytes(bytes.try_into().map_err(|_| Damage::Row)?);
        let (epoch, parts) = ((numbers >> 96) as u32, (numbers >> 64) as u32);
        Ok(Note { epoch, parts, digests: numbers as u64 })
    }
}

/// Key in `saved` of a chunk of the filter: behind [`NOTE`].
fn chunk_key(part: usize, chunk: usize) -> [u8; 9] {
    let mut key = [1; 9];
    key[1..].copy_from_slice(&((part as u64) << 32 | chunk as u64).to_be_bytes());
    key
}

/// A sequence and its state.
type Found = Result<(u64, Vec<u8>), HistoryError>;
type Source<'a> = Box<dyn Iterator<Item = Found> + 'a>;

/// Merges rows of several sources, each in ascending order. Of those with the same sequence the
/// first source's counts.
struct Rows<'a>(Vec<Peekable<Source<'a>>>);

impl Iterator for Rows<'_> {
    type Item = Found;

    fn next(&mut self) -> Option<Self::Item> {
        // An error comes before all rows.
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
fn page_rows(page: fjall::Result<(Slice, Slice)>, from: u64) -> Vec<Found> {
    let rows = || {
        let (key, page) = page?;
        let first = number(&key)? * PAGE;
        let rows =
            page::states(&page).map(|row| row.map(|(slot, state)| (first + slot, state.to_vec())));
        Ok(rows.collect::<Result<Vec<_>, _>>()?)
    };
    match rows() {
        Ok(rows) => rows.into_iter().filter(|(sequence, _)| *sequence >= from).map(Ok).collect(),
        Err(error) => vec![Err(error)],
    }
}
