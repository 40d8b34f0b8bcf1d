//! A run: an immutable file with the keys of consecutive epochs, sorted by digest.
//!
//! | part | content |
//! |---|---|
//! | blocks | 4 KiB each: a count, up to 157 entries, and a checksum seeded with the block's number |
//! | fences | the first digest of each block |
//! | filter | a Bloom filter of exactly these keys |
//!
//! Fences and filter stay in memory, so a lookup is one read. fjall's tables cannot guarantee that,
//! because fjall pins neither the index nor the filter of an ingested table.
//!
//! A part of the cold run has no filter, and a fence for only some blocks. Digests are uniform, so a
//! lookup interpolates between the fences.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io;
use std::ops::{Range, RangeInclusive};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64_with_seed};

use crate::bloom::Bloom;
use crate::error::{Damage, HistoryError};
use crate::files;
use crate::manifest::{Kind, Part, RunMeta, UNFINISHED};
use crate::output::Output;

const BLOCK_BYTES: usize = 4096;
/// A block without its checksum.
const BODY_BYTES: usize = BLOCK_BYTES - 8;
pub(crate) const BLOCK_ENTRIES: usize = (BODY_BYTES - 1) / size_of::<Entry>();
const _: () = assert!(BLOCK_ENTRIES <= u8::MAX as usize);
/// Blocks that a merge reads from a run at once.
const READ_BLOCKS: usize = if cfg!(test) { 2 } else { 64 };
/// The maximum number of blocks that a lookup reads at once.
const WINDOW_BLOCKS: usize = 4;
/// Reads after which a lookup bisects: merchants can choose order IDs whose digests cluster.
const INTERPOLATIONS: usize = 3;
/// The free bytes required per key of a new run: twice its size, to leave space for the log.
const SPACE_PER_KEY: u64 = 60;

type Block = [u8; BLOCK_BYTES];

/// A digest, a shard, and a sequence or an epoch, depending on the [`Kind`].
pub(crate) type Entry = [u8; 26];

pub(crate) fn entry(digest: &[u8; 16], shard: u16, value: u64) -> Entry {
    let mut entry = [0; _];
    entry[..16].copy_from_slice(digest);
    entry[16..18].copy_from_slice(&shard.to_le_bytes());
    entry[18..].copy_from_slice(&value.to_le_bytes());
    entry
}

pub(crate) fn digest(entry: &Entry) -> &[u8; 16] {
    entry.first_chunk().expect("an entry is longer")
}

pub(crate) fn sort_key(entry: &Entry) -> u128 {
    u128::from_be_bytes(*digest(entry))
}

fn value(entry: &Entry) -> (u16, u64) {
    let bytes = entry.last_chunk().expect("an entry is longer");
    (u16::from_le_bytes([entry[16], entry[17]]), u64::from_le_bytes(*bytes))
}

pub(crate) struct Run {
    pub(crate) meta: RunMeta,
    /// The Bloom filter, or `None` in the cold run.
    pub(crate) filter: Option<Bloom>,
    fences: Vec<[u8; 16]>,
    path: PathBuf,
    file: File,
}

impl Run {
    /// Loads fences and filter.
    pub(crate) fn open(dir: &Path, meta: &RunMeta) -> Result<Run, HistoryError> {
        let path = dir.join(meta.name());
        let file = File::open(&path).map_err(|error| files::read_error(&path, error))?;
        let (mut offset, mut sum) = (meta.blocks * BLOCK_BYTES as u64, Xxh3Default::new());
        let mut read = |bytes: &mut [u8]| {
            file.read_exact_at(bytes, offset).map_err(|error| files::read_error(&path, error))?;
            offset += bytes.len() as u64;
            sum.update(bytes);
            Ok::<_, HistoryError>(())
        };
        let mut fences = vec![[0; 16]; (meta.blocks as usize).div_ceil(stride(meta.part))];
        read(fences.as_flattened_mut())?;
        let filter = meta.part.is_none().then(|| Bloom::for_digests(meta.keys));
        let mut saved = Vec::new();
        for chunk in filter.iter().flat_map(Bloom::chunks) {
            saved.resize(chunk.bytes(), 0);
            read(&mut saved)?;
            chunk.restore(&saved);
        }
        if sum.digest128() != meta.tail_checksum {
            return Err(Damage::Checksum(path).into());
        }
        Ok(Run { meta: meta.clone(), filter, fences, path, file })
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.filter.as_ref().map_or(0, Bloom::bytes) + size_of_val(&*self.fences) as u64
    }

    /// The blocks that may have these digests.
    pub(crate) fn blocks_of(&self, digests: &RangeInclusive<u128>) -> Range<usize> {
        let after = |key: u128| self.fences.partition_point(|at| u128::from_be_bytes(*at) <= key);
        let stride = stride(self.meta.part);
        let end = (after(*digests.end()) * stride).min(self.meta.blocks as usize);
        after(*digests.start()).saturating_sub(1) * stride..end
    }

    pub(crate) fn find(&self, wanted: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError> {
        if self.filter.as_ref().is_some_and(|filter| !filter.contains(wanted)) {
            return Ok(None);
        }
        self.search(u128::from_be_bytes(*wanted))
    }

    /// Only verified fences and blocks narrow the search, so damage never looks like absence.
    fn search(&self, wanted: u128) -> Result<Option<(u16, u64)>, HistoryError> {
        let (mut blocks, stride) = (self.blocks_of(&(wanted..=wanted)), stride(self.meta.part));
        let fence = |at: usize| self.fences.get(at).copied().map(u128::from_be_bytes);
        let mut low = fence(blocks.start / stride).unwrap_or(0);
        let mut high = fence(blocks.start / stride + 1);
        // Interpolation errs by about a block at a stride of 600, growing with its square root.
        let window = if stride <= 64 { WINDOW_BLOCKS / 2 } else { WINDOW_BLOCKS };
        let (mut buffer, mut reads) = ([[0; BLOCK_BYTES]; WINDOW_BLOCKS], 0);
        while !blocks.is_empty() {
            let fraction = high.filter(|_| reads < INTERPOLATIONS);
            let fraction = fraction.map_or(0.5, |high| (wanted - low) as f64 / (high - low) as f64);
            let indexes = around(&blocks, fraction, window);
            let read = &mut buffer[..indexes.len()];
            self.read(indexes.start, read)?;
            reads += 1;
            for (index, block) in indexes.zip(read.iter()) {
                let entries = self.verify(index, block)?;
                match entries.binary_search_by_key(&wanted, sort_key) {
                    Ok(at) => return Ok(Some(value(&entries[at]))),
                    Err(0) => {
                        (blocks.end, high) = (index, Some(sort_key(&entries[0])));
                        break;
                    }
                    Err(at) if at < entries.len() => return Ok(None),
                    Err(at) => (blocks.start, low) = (index + 1, sort_key(&entries[at - 1])),
                }
            }
        }
        Ok(None)
    }

    fn read(&self, first: usize, blocks: &mut [Block]) -> Result<(), HistoryError> {
        let read = self.file.read_exact_at(blocks.as_flattened_mut(), (first * BLOCK_BYTES) as u64);
        read.map_err(|error| files::read_error(&self.path, error))
    }

    /// Verifies a block and returns its entries, of which there is at least one.
    fn verify<'a>(&self, index: usize, block: &'a Block) -> Result<&'a [Entry], HistoryError> {
        let ((body, sum), part) = (block.split_at(BODY_BYTES), self.meta.part);
        // An intact block from another run is detected by the seed or the fence.
        let is_own = |first: &Entry| part.is_some() || *digest(first) == self.fences[index];
        let is_valid = |found: &&[Entry]| {
            sum == checksum(body, index, part) && found.first().is_some_and(is_own)
        };
        let found = body[1..].as_chunks().0.get(..usize::from(body[0]));
        found.filter(is_valid).ok_or_else(|| Damage::Checksum(self.path.clone()).into())
    }

    /// Merges consecutive runs, given oldest first.
    pub(crate) fn merge(dir: &Path, runs: &[Arc<Run>]) -> Result<Run, HistoryError> {
        let (first, last) = (&runs[0].meta, &runs[runs.len() - 1].meta);
        let mut writer = RunWriter::new(dir, runs.iter().map(|run| run.meta.keys).sum())?;
        writer.push_merged(runs, &(0..=u128::MAX))?;
        writer.finish(first.kind, first.epochs.start..last.epochs.end)
    }
}

/// Up to `count` of these blocks, centred on a point between 0 and 1.
fn around(blocks: &Range<usize>, fraction: f64, count: usize) -> Range<usize> {
    let count = count.min(blocks.len());
    let skipped = (fraction * blocks.len() as f64 - count as f64 / 2.0).round() as usize;
    let first = blocks.start + skipped.min(blocks.len() - count);
    first..first + count
}

fn stride(part: Option<Part>) -> usize {
    part.map_or(1, |part| part.stride as usize)
}

fn checksum(body: &[u8], index: usize, part: Option<Part>) -> [u8; 8] {
    xxh3_64_with_seed(body, index as u64 ^ part.map_or(0, |part| part.seed)).to_le_bytes()
}

/// A position in a run that is being merged.
struct Cursor<'a> {
    run: &'a Run,
    unread: Range<usize>,
    entries: Vec<Entry>,
    at: usize,
}

impl Cursor<'_> {
    /// Moves to the next entry, and returns its sort key.
    #[inline]
    fn advance(&mut self, buffer: &mut [Block]) -> Result<Option<u128>, HistoryError> {
        self.at += 1;
        if self.at >= self.entries.len() {
            self.refill(buffer)?;
        }
        Ok(self.entries.get(self.at).map(sort_key))
    }

    fn refill(&mut self, buffer: &mut [Block]) -> Result<(), HistoryError> {
        let blocks = &mut buffer[..self.unread.len().min(READ_BLOCKS)];
        self.run.read(self.unread.start, blocks)?;
        self.entries.clear();
        self.at = 0;
        for block in blocks.iter() {
            self.entries.extend_from_slice(self.run.verify(self.unread.start, block)?);
            self.unread.start += 1;
        }
        Ok(())
    }
}

/// Writes a run. Only one writer may exist at a time.
pub(crate) struct RunWriter {
    output: Output,
    keys: u64,
    part: Option<Part>,
    filter: Option<Bloom>,
    fences: Vec<[u8; 16]>,
    blocks: usize,
    block: Vec<Entry>,
    last: Option<u128>,
}

impl RunWriter {
    /// Begins a run of at most `keys` keys.
    pub(crate) fn new(dir: &Path, keys: u64) -> Result<RunWriter, HistoryError> {
        RunWriter::begin(dir, keys, None)
    }

    /// Begins a part of the cold run of at most `keys` keys.
    pub(crate) fn cold(dir: &Path, keys: u64, part: Part) -> Result<RunWriter, HistoryError> {
        RunWriter::begin(dir, keys, Some(part))
    }

    fn begin(dir: &Path, keys: u64, part: Option<Part>) -> Result<RunWriter, HistoryError> {
        Ok(RunWriter {
            output: Output::create(dir, UNFINISHED, keys * SPACE_PER_KEY)?,
            keys,
            part,
            filter: part.is_none().then(|| Bloom::for_digests(keys)),
            fences: Vec::with_capacity((keys as usize).div_ceil(BLOCK_ENTRIES * stride(part))),
            blocks: 0,
            block: Vec::with_capacity(BLOCK_ENTRIES),
            last: None,
        })
    }

    /// Appends an entry. Entries must come in ascending order.
    #[inline]
    pub(crate) fn push(&mut self, entry: &Entry) -> io::Result<()> {
        let key = sort_key(entry);
        assert!(self.last.replace(key) < Some(key), "a run is sorted");
        self.block.push(*entry);
        if self.block.len() < BLOCK_ENTRIES { Ok(()) } else { self.end_block() }
    }

    /// Merges this digest range from runs, given oldest first. A digest's newest entry wins.
    pub(crate) fn push_merged(
        &mut self,
        runs: &[Arc<Run>],
        digests: &RangeInclusive<u128>,
    ) -> Result<(), HistoryError> {
        let (mut cursors, mut heads) = (Vec::new(), BinaryHeap::new());
        let mut buffer = vec![[0; BLOCK_BYTES]; READ_BLOCKS];
        for (age, run) in runs.iter().rev().enumerate() {
            let unread = run.blocks_of(digests);
            let mut cursor = Cursor { run, unread, entries: Vec::new(), at: 0 };
            heads.extend(cursor.advance(&mut buffer)?.map(|key| Reverse((key, age))));
            cursors.push(cursor);
        }
        while let Some(mut head) = heads.peek_mut() {
            let Reverse((key, age)) = *head;
            let cursor = &mut cursors[age];
            if self.last != Some(key) && digests.contains(&key) {
                self.push(&cursor.entries[cursor.at])?;
            }
            match cursor.advance(&mut buffer)? {
                Some(key) => *head = Reverse((key, age)),
                None => _ = PeekMut::pop(head),
            }
        }
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        let Some(first) = self.block.first() else { return Ok(()) };
        let (mut body, entries) = ([0; BODY_BYTES], self.block.as_flattened());
        body[0] = self.block.len() as u8;
        body[1..=entries.len()].copy_from_slice(entries);
        self.output.write(&body)?;
        self.output.write(&checksum(&body, self.blocks, self.part))?;
        if self.blocks.is_multiple_of(stride(self.part)) {
            self.fences.push(*digest(first));
        }
        if let Some(filter) = &self.filter {
            self.block.iter().for_each(|entry| filter.insert(digest(entry)));
        }
        storage::pace::pause_point();
        self.blocks += 1;
        self.block.clear();
        Ok(())
    }

    /// Makes the run durable under its name. It takes effect once the manifest lists it.
    pub(crate) fn finish(mut self, kind: Kind, epochs: Range<u32>) -> Result<Run, HistoryError> {
        let written = (self.blocks * BLOCK_ENTRIES + self.block.len()) as u64;
        self.end_block()?;
        let RunWriter { mut output, keys, part, filter, fences, blocks, .. } = self;
        // A filter's size is derived from the key count in the manifest, so keep the estimate.
        let keys = if filter.is_some() { keys } else { written };
        let mut tail_checksum = Xxh3Default::new();
        let mut write = |bytes: &[u8]| {
            tail_checksum.update(bytes);
            output.write(bytes)
        };
        write(fences.as_flattened())?;
        filter.iter().flat_map(Bloom::chunks).try_for_each(|chunk| write(&chunk.save()))?;
        let (tail_checksum, checksum) = (tail_checksum.digest128(), output.sync()?);
        let meta =
            RunMeta { kind, epochs, keys, blocks: blocks as u64, tail_checksum, checksum, part };
        let path = output.rename(&meta.name())?;
        Ok(Run { meta, filter, fences, file: File::open(&path)?, path })
    }
}
