//! Keeps fjall's table files from stalling the log, which shares the disk. fjall syncs a table only
//! when it is complete and deletes it in one step. Either delays log writes by 20 ms.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use fjall::Keyspace;
use storage::disk::LargeFile;

const SYNC_BYTES: usize = 512 << 10;
/// The maximum number of table files that are held open for gradual deletion.
const HELD_MAX: usize = 64;

/// Lists the tables' IDs and paths. Errors are ignored, since the callers only smooth the load.
fn list(keyspace: &Keyspace) -> impl Iterator<Item = (u64, PathBuf)> {
    let entries = fs::read_dir(keyspace.path().join("tables")).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path())))
}

/// Opens tables so that their space can be freed gradually after fjall has deleted them.
pub(crate) fn hold_open(keyspace: &Keyspace) -> Vec<LargeFile> {
    list(keyspace).filter_map(|(_, path)| LargeFile::hold(&path)).take(HELD_MAX).collect()
}

/// Syncs the table that is being written, in small steps.
#[derive(Default)]
pub(crate) struct EarlySync {
    unsynced: usize,
}

impl EarlySync {
    pub(crate) fn on_write(&mut self, keyspace: &Keyspace, bytes: usize) -> io::Result<()> {
        self.unsynced += bytes;
        if self.unsynced < SYNC_BYTES {
            return Ok(());
        }
        storage::pace::transferred(std::mem::take(&mut self.unsynced));
        // fjall does not expose the file's name. It is the newest, unless a merge has just begun.
        let newest = list(keyspace).max().and_then(|(_, path)| File::open(path).ok());
        newest.map_or(Ok(()), |file| file.sync_data())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{epochs::sink, manifest::Kind, sizes::Sizes, store::Store};

    #[test]
    fn the_newest_file_is_the_table_being_written() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Sizes::new(1000)).unwrap();
        let keyspace = &store.epochs(Kind::Keys).keyspace;
        let mut rows = sink(keyspace);
        rows(Some((b"a", b"first table"))).unwrap();
        rows(None).unwrap();
        rows(Some((b"b", b"second table"))).unwrap();
        let newest = File::open(list(keyspace).max().unwrap().1).unwrap();
        let before = newest.metadata().unwrap().len();
        rows(None).unwrap();
        assert!(newest.metadata().unwrap().len() > before);
    }
}
