//! The scrub, which verifies every byte of a store that a lookup or startup could read.
//!
//! The table lists and the manifest have a checksum of each whole file. So one pass over a file
//! covers rows, indexes, filters and metadata, regardless of what is cached.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Advice, fadvise};
use xxhash_rust::xxh3::Xxh3Default;

use crate::error::{Damage, HistoryError};
use crate::files::{self, Table};
use crate::packing::StateKind;
use crate::{covered, manifest};

/// Bytes that a scrub reads at once.
const STEP_BYTES: usize = 256 << 10;

/// The progress of a scrub, which covers the tables that existed at its first step.
#[derive(Default)]
pub struct Scrub {
    /// The tables that are still to be read, the last one first. `None` before the first step.
    tables: Option<Vec<Table>>,
    current: Option<FileScan>,
    /// Whether to evict each table from the page cache first, which would slow down lookups.
    from_disk: bool,
}

struct FileScan {
    file: File,
    offset: u64,
    hasher: Xxh3Default,
}

impl Scrub {
    pub(crate) fn from_disk() -> Scrub {
        Scrub { from_disk: true, ..Scrub::default() }
    }

    /// Returns the bytes read; `None` at the end. A step that failed can be repeated.
    pub(crate) fn step(
        &mut self,
        store: &Path,
        cluster: u64,
    ) -> Result<Option<usize>, HistoryError> {
        let Some(tables) = &mut self.tables else {
            covered::read(store, cluster)?;
            let mut tables = files::tables(store)?;
            for states in StateKind::ALL {
                tables.extend(files::volumes(&states.dir(store))?);
            }
            tables.extend(files::runs(&store.join(manifest::DIR))?);
            self.tables = Some(tables);
            return Ok(Some(0));
        };
        let Some(table) = tables.last() else { return Ok(None) };
        if self.current.is_none() {
            self.current = table.open(|path| FileScan::open(path, self.from_disk))?;
        }
        let read = self.current.as_mut().map_or(Ok(0), |reading| reading.step(table));
        // Ignore a read error if the table is no longer listed: a reopened store may have given its
        // ID to a new table.
        let bytes = table.open(|_| read)?.unwrap_or(0);
        if bytes == 0 {
            self.current = None;
            tables.pop();
        }
        Ok(Some(bytes))
    }
}

impl FileScan {
    fn open(path: &Path, from_disk: bool) -> Result<FileScan, HistoryError> {
        let file = File::open(path).map_err(|error| files::read_error(path, error))?;
        if from_disk {
            // Best effort: some file systems have no cache to evict.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
        Ok(FileScan { file, offset: 0, hasher: Xxh3Default::new() })
    }

    /// Returns the number of bytes read, or 0 at the end of an intact table.
    fn step(&mut self, table: &Table) -> Result<usize, HistoryError> {
        let mut buffer = vec![0; STEP_BYTES];
        let read = self.file.read_at(&mut buffer, self.offset);
        let bytes = read.map_err(|error| files::read_error(&table.path(), error))?;
        self.hasher.update(&buffer[..bytes]);
        self.offset += bytes as u64;
        if bytes == 0 && self.hasher.digest128() != table.checksum {
            return Err(Damage::Checksum(table.path()).into());
        }
        Ok(bytes)
    }
}
