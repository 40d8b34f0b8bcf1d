//! A run: an immutable file with the keys of consecutive epochs, sorted by digest.
//!
//! | part | content |
//! |---|---|
//! | blocks | 4 KiB each: a count, up to 157 entries, and a checksum seeded with the block's number |
//! | fences | the first digest of each block |
//! | filter | a Bloom filter of exactly these keys |
//!
//! Fences and filter stay in memory, so a lookup is one read. The library's tables cannot promise
//! that: it pins neither the index nor the filter of an ingested table. Tested by `tests/parts.rs`
//! and `tests/generations.rs`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64_with_seed};

use crate::bloom::Bloom;
use crate::error::{Damage, HistoryError};
use crate::manifest::{Kind, Listed, UNFINISHED};
use crate::{crash_point, files};

const BLOCK_BYTES: usize = 4096;
/// A block without its checksum.
const BODY_BYTES: usize = BLOCK_BYTES - 8;
const BLOCK_ENTRIES: usize = (BODY_BYTES - 1) / size_of::<Entry>();
const _: () = assert!(BLOCK_ENTRIES <= u8::MAX as usize);
/// Blocks that a merge reads from a run at once.
const READ_BLOCKS: usize = if cfg!(test) { 2 } else { 64 };
/// Bytes between two syncs. The log shares the disk, and would wait behind one large sync.
const SYNC_BYTES: usize = 4 << 20;
/// Free space that a new run needs for each key: twice its size, so that the log keeps some.
const SPACE_PER_KEY: u64 = 60;

/// Digest, shard, and a number whose meaning depends on the [`Kind`].
pub(crate) type Entry = [u8; 26];

pub(crate) fn entry(digest: &[u8; 16], shard: u16, number: u64) -> Entry {
    let mut entry = [0; _];
    entry[..16].copy_from_slice(digest);
    entry[16..18].copy_from_slice(&shard.to_le_bytes());
    entry[18..].copy_from_slice(&number.to_le_bytes());
    entry
}

pub(crate) fn digest(entry: &Entry) -> &[u8; 16] {
    entry.first_chunk().expect("an entry is longer")
}

pub(crate) fn sort_key(entry: &Entry) -> u128 {
    u128::from_be_bytes(*digest(entry))
}

fn value(entry: &Entry) -> (u16, u64) {
    let number = entry.last_chunk().expect("an entry is longer");
    (u16::from_le_bytes([entry[16], entry[17]]), u64::from_le_bytes(*number))
}

pub(crate) struct Run {
    pub(crate) listed: Listed,
    pub(crate) filter: Bloom,
    fences: Vec<[u8; 16]>,
    path: PathBuf,
    file: File,
}

impl Run {
    /// Loads fences and filter.
    pub(crate) fn open(dir: &Path, listed: &Listed) -> Result<Run, HistoryError> {
        let path = dir.join(listed.name());
        let file = File::open(&path).map_err(|error| files::failed(&path, error))?;
        let (mut offset, mut sum) = (listed.blocks * BLOCK_BYTES as u64, Xxh3Default::new());
        let mut read = |bytes: &mut [u8]| {
            file.read_exact_at(bytes, offset).map_err(|error| files::failed(&path, error))?;
            offset += bytes.len() as u64;
            sum.update(bytes);
            Ok::<_, HistoryError>(())
        };
        let mut fences = vec![[0; 16]; listed.blocks as usize];
        read(fences.as_flattened_mut())?;
        let (filter, mut saved) = (Bloom::for_digests(listed.keys), Vec::new());
        for chunk in filter.chunks() {
            saved.resize(chunk.bytes(), 0);
            read(&mut saved)?;
            chunk.restore(&saved);
        }
        if sum.digest128() != listed.tail_sum {
            return Err(Damage::Checksum(path).into());
        }
        Ok(Run { listed: listed.clone(), filter, fences, path, file })
    }

    pub(crate) fn find(&self, wanted: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError> {
        if !self.filter.contains(wanted) {
            return Ok(None);
        }
        let behind = self.fences.partition_point(|first| first <= wanted);
        let entries = self.read(behind.saturating_sub(1)..behind)?;
        Ok(entries.binary_search_by_key(&wanted, digest).ok().map(|at| value(&entries[at])))
    }

    /// The entries of these blocks.
    fn read(&self, numbers: Range<usize>) -> Result<Vec<Entry>, HistoryError> {
        let mut bytes = vec![0; numbers.len() * BLOCK_BYTES];
        let read = self.file.read_exact_at(&mut bytes, (numbers.start * BLOCK_BYTES) as u64);
        read.map_err(|error| files::failed(&self.path, error))?;
        let mut entries = Vec::with_capacity(numbers.len() * BLOCK_ENTRIES);
        for (number, block) in numbers.zip(bytes.chunks(BLOCK_BYTES)) {
            let (body, sum) = block.split_at(BODY_BYTES);
            let found = body[1..].as_chunks().0.get(..usize::from(body[0]));
            // The fence reveals a sound block of another run.
            let is_sound = |found: &&[Entry]| {
                sum == checksum(body, number)
                    && found.first().map(digest) == self.fences.get(number)
            };
            let found =
                found.filter(is_sound).ok_or_else(|| Damage::Checksum(self.path.clone()))?;
            entries.extend_from_slice(found);
        }
        Ok(entries)
    }

    /// Merges consecutive runs, given oldest first. Of a digest's entries the newest one stays.
    pub(crate) fn merge(dir: &Path, runs: &[Arc<Run>]) -> Result<Run, HistoryError> {
        let (first, last) = (&runs[0].listed, &runs[runs.len() - 1].listed);
        let mut writer = RunWriter::new(dir, runs.iter().map(|run| run.listed.keys).sum())?;
        let (mut cursors, mut heads) = (Vec::new(), BinaryHeap::new());
        for (age, run) in runs.iter().rev().enumerate() {
            let mut cursor = Cursor { run, next_block: 0, entries: Vec::new(), at: 0 };
            heads.extend(cursor.advance()?.map(|key| Reverse((key, age))));
            cursors.push(cursor);
        }
        while let Some(mut head) = heads.peek_mut() {
            let Reverse((key, age)) = *head;
            let cursor = &mut cursors[age];
            if writer.last != Some(key) {
                writer.push(&cursor.entries[cursor.at])?;
            }
            match cursor.advance()? {
                Some(key) => *head = Reverse((key, age)),
                None => _ = PeekMut::pop(head),
            }
        }
        writer.finish(first.kind, first.epochs.start..last.epochs.end)
    }
}

fn checksum(body: &[u8], number: usize) -> [u8; 8] {
    xxh3_64_with_seed(body, number as u64).to_le_bytes()
}

/// A position in a run that is being merged.
struct Cursor<'a> {
    run: &'a Run,
    next_block: usize,
    entries: Vec<Entry>,
    at: usize,
}

impl Cursor<'_> {
    /// Moves to the next entry, and returns its sort key.
    fn advance(&mut self) -> Result<Option<u128>, HistoryError> {
        self.at += 1;
        if self.at >= self.entries.len() {
            let end = self.run.fences.len().min(self.next_block + READ_BLOCKS);
            self.entries = self.run.read(self.next_block..end)?;
            (self.next_block, self.at) = (end, 0);
        }
        Ok(self.entries.get(self.at).map(sort_key))
    }
}

/// Writes a run. One writer at a time.
pub(crate) struct RunWriter {
    output: Output,
    keys: u64,
    filter: Bloom,
    fences: Vec<[u8; 16]>,
    block: Vec<Entry>,
    last: Option<u128>,
}

impl RunWriter {
    /// Begins a run of at most so many keys.
    pub(crate) fn new(dir: &Path, keys: u64) -> Result<RunWriter, HistoryError> {
        let disk = rustix::fs::statvfs(dir).map_err(io::Error::from)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < keys * SPACE_PER_KEY {
            return Err(HistoryError::Full);
        }
        let path = dir.join(UNFINISHED);
        let file = File::create(&path)?;
        Ok(RunWriter {
            output: Output { path, file, buffer: Vec::new(), sum: Xxh3Default::new() },
            keys,
            filter: Bloom::for_digests(keys),
            fences: Vec::with_capacity((keys as usize).div_ceil(BLOCK_ENTRIES)),
            block: Vec::with_capacity(BLOCK_ENTRIES),
            last: None,
        })
    }

    /// Takes entries in ascending order.
    pub(crate) fn push(&mut self, entry: &Entry) -> io::Result<()> {
        let key = sort_key(entry);
        assert!(self.last.replace(key) < Some(key), "a run is sorted");
        self.filter.insert(digest(entry));
        self.block.push(*entry);
        if self.block.len() < BLOCK_ENTRIES { Ok(()) } else { self.end_block() }
    }

    fn end_block(&mut self) -> io::Result<()> {
        let Some(first) = self.block.first() else { return Ok(()) };
        let (mut body, entries) = ([0; BODY_BYTES], self.block.as_flattened());
        body[0] = self.block.len() as u8;
        body[1..=entries.len()].copy_from_slice(entries);
        self.output.write(&body)?;
        self.output.write(&checksum(&body, self.fences.len()))?;
        self.fences.push(*digest(first));
        self.block.clear();
        Ok(())
    }

    /// Makes the run durable under its name. It counts once the manifest lists it.
    pub(crate) fn finish(mut self, kind: Kind, epochs: Range<u32>) -> Result<Run, HistoryError> {
        self.end_block()?;
        let RunWriter { mut output, keys, filter, fences, .. } = self;
        let mut tail_sum = Xxh3Default::new();
        let mut write = |bytes: &[u8]| {
            tail_sum.update(bytes);
            output.write(bytes)
        };
        write(fences.as_flattened())?;
        filter.chunks().try_for_each(|chunk| write(&chunk.save()))?;
        output.sync()?;
        let (tail_sum, sum) = (tail_sum.digest128(), output.sum.digest128());
        let listed = Listed { kind, epochs, keys, blocks: fences.len() as u64, tail_sum, sum };
        let path = output.path.with_file_name(listed.name());
        files::rename(&output.path, &path)?;
        Ok(Run { listed, filter, fences, file: File::open(&path)?, path })
    }
}

/// The file of an unfinished run.
struct Output {
    path: PathBuf,
    file: File,
    buffer: Vec<u8>,
    sum: Xxh3Default,
}

impl Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() < SYNC_BYTES { Ok(()) } else { self.sync() }
    }

    fn sync(&mut self) -> io::Result<()> {
        crash_point();
        self.sum.update(&self.buffer);
        self.file.write_all(&self.buffer)?;
        self.buffer.clear();
        self.file.sync_data()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // A failed run gives its space back at once. A finished one has another name by now.
        let _ = fs::remove_file(&self.path);
    }
}
