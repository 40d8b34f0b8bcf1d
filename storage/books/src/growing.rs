//! Holds a file's records in memory until the file is sealed, that is, finished and signed.

use crate::chunk::{self, CHUNK_RECORDS, Chunk, Row};
use crate::format::{self, FileData, Index};
use crate::{BookRecord, Error, FileName};
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;

/// A file is sealed once it has this many records, at the latest.
pub const FILE_RECORDS: usize = 131_072;

/// The records of one file. A clone is a snapshot that shares them.
#[derive(Clone, Debug)]
pub struct GrowingFile {
    name: FileName,
    pub(crate) chunks: Vec<Arc<Chunk>>,
}

impl GrowingFile {
    /// A file without records.
    pub fn new(name: FileName) -> Self {
        Self { name, chunks: Vec::new() }
    }

    /// Adds a record.
    ///
    /// # Panics
    /// If the record is not final, or belongs to another day or shard: no search would find it.
    pub fn push(&mut self, record: BookRecord) {
        self.extend(&[record]);
    }

    /// Adds several records, which is faster than adding each.
    ///
    /// # Panics
    /// As [`Self::push`].
    pub fn extend(&mut self, records: &[BookRecord]) {
        for record in records {
            assert!(record.state.is_final(), "a record for {} is not final", self.name);
            assert_eq!(record.day(), self.name.day);
            assert_eq!(record.transaction_id.shard(), self.name.shard);
        }
        chunk::append(&mut self.chunks, records);
    }

    /// The file's name.
    pub fn name(&self) -> FileName {
        self.name
    }

    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.chunks.last().map_or(0, |last| (self.chunks.len() - 1) * CHUNK_RECORDS + last.len())
    }

    /// Whether the file has no records.
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Returns the records in insertion order. Those from [`Self::decode`] are sorted by time.
    pub fn records(&self) -> impl Iterator<Item = BookRecord> {
        chunk::rows(&self.chunks).map(Row::record)
    }

    /// Encodes the records as a Parquet file.
    pub fn encode(&self) -> Vec<u8> {
        format::encode(self.name, &self.chunks)
    }

    /// Decodes the output of [`Self::encode`].
    pub fn decode(name: FileName, bytes: Bytes) -> Result<Self, Error> {
        Self::read(name, &FileData::in_memory(Path::new(&name.to_string()), bytes))
    }

    pub(crate) fn read(name: FileName, data: &FileData) -> Result<Self, Error> {
        let index = Index::read(data, name)?;
        index.check(data)?;
        let mut records = Vec::new();
        for (i, group) in index.groups.iter().enumerate() {
            records.extend(index.group(i, data).records(&Vec::from_iter(0..group.rows))?);
        }
        // A search skips each chunk (batch of records) whose time range it does not need. Sorting
        // by time keeps those ranges narrow.
        records.sort_by_cached_key(BookRecord::position);
        Ok(Self { name, chunks: chunk::pack(&records) })
    }
}
