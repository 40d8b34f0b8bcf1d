//! Checks a store's files directly, without fjall, the LSM-tree library that writes them.
//!
//! fjall treats a directory without a table list as new, deletes the tables that the list does not
//! name, and does not verify the list's checksum. So a lost or damaged list would silently lose
//! payments. Its errors name no file either.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::crash_point;
use crate::error::{Damage, HistoryError};
use crate::manifest::{self, Manifest};
use crate::packing::{self, VolumeMeta};
use crate::sections::{self, take};

/// The IDs of fjall's internal keyspace and of the four that the store opens.
pub(crate) const KEYSPACES: std::ops::RangeInclusive<u64> = 0..=4;
/// fjall's journal. It is empty, but without it fjall forgets which of two rows is newer.
pub(crate) const JOURNAL: &str = "0.jnl";
/// The content of the file `version`.
const VERSION: &[u8] = b"FJL\x03";

/// A data file that a list or the manifest names: a fjall table, a volume or a run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Table {
    /// The directory of its list.
    dir: PathBuf,
    name: String,
    /// The checksum of the whole file.
    pub(crate) checksum: u128,
}

impl Table {
    pub(crate) fn path(&self) -> PathBuf {
        self.dir.join(&self.name)
    }

    /// Calls `open` with the file's path. Returns `None` if a merge has replaced the file.
    pub(crate) fn open<T>(
        &self,
        open: impl FnOnce(&Path) -> Result<T, HistoryError>,
    ) -> Result<Option<T>, HistoryError> {
        let list = match self.dir.ends_with(manifest::DIR) {
            true => runs,
            false if self.name.starts_with("tables/") => keyspace_tables,
            false => volumes,
        };
        match open(&self.path()) {
            Err(_) if !list(&self.dir)?.contains(self) => Ok(None),
            opened => opened.map(Some),
        }
    }
}

/// Verifies what fjall would trust blindly when it opens the store.
pub(crate) fn check(store: &Path) -> Result<(), HistoryError> {
    // fjall sizes allocations from a table's section directory before verifying it.
    tables(store)?.iter().try_for_each(|table| table.open(sections::read).map(drop))
}

/// Checks the store's other files, and returns its tables. The store may be open.
pub(crate) fn tables(store: &Path) -> Result<Vec<Table>, HistoryError> {
    let version = store.join("version");
    if read(&version)? != VERSION {
        return Err(Damage::Checksum(version).into());
    }
    for file in [JOURNAL, "lock"].map(|name| store.join(name)) {
        fs::metadata(&file).map_err(|error| read_error(&file, error))?;
    }
    let mut tables = Vec::new();
    for id in KEYSPACES {
        tables.extend(keyspace_tables(&store.join(format!("keyspaces/{id}")))?);
    }
    Ok(tables)
}

pub(crate) fn read(file: &Path) -> Result<Vec<u8>, HistoryError> {
    fs::read(file).map_err(|error| read_error(file, error))
}

/// Reads a file that [`write_checksummed`] wrote.
pub(crate) fn read_checksummed(file: &Path) -> Result<Vec<u8>, HistoryError> {
    let bytes = read(file)?;
    let valid = bytes.split_last_chunk().filter(|(body, sum)| xxh3_64(body).to_le_bytes() == **sum);
    Ok(valid.ok_or_else(|| Damage::Checksum(file.to_owned()))?.0.to_vec())
}

/// Replaces a file by these bytes and their checksum, durably and atomically.
pub(crate) fn write_checksummed(path: &Path, mut bytes: Vec<u8>) -> io::Result<()> {
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    crash_point();
    file.write_all(&bytes)?;
    file.sync_data()?;
    rename(&new, path)
}

/// Renames durably, within a directory.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    crash_point();
    fs::rename(from, to)?;
    crash_point();
    sync_parent(to)
}

pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}

/// Converts a read error. If it indicates damage, the result names the file.
pub(crate) fn read_error(file: &Path, error: io::Error) -> HistoryError {
    match error.kind() {
        io::ErrorKind::NotFound => Damage::Missing(file.to_owned()).into(),
        io::ErrorKind::UnexpectedEof => Damage::Checksum(file.to_owned()).into(),
        _ if error.raw_os_error() == Some(libc::EIO) => {
            Damage::Unreadable(file.to_owned(), error).into()
        }
        _ => error.into(),
    }
}

/// The runs in the directory of the generations.
pub(crate) fn runs(dir: &Path) -> Result<Vec<Table>, HistoryError> {
    let runs = Manifest::read(dir)?.into_iter().flat_map(|manifest| manifest.runs);
    Ok(runs
        .map(|run| Table { dir: dir.to_owned(), name: run.name(), checksum: run.checksum })
        .collect())
}

/// The volumes in a directory.
pub(crate) fn volumes(dir: &Path) -> Result<Vec<Table>, HistoryError> {
    let table = |it: VolumeMeta| Table {
        dir: dir.to_owned(),
        name: packing::name(&it.epochs),
        checksum: it.volume.checksum,
    };
    Ok(packing::list(dir)?.into_iter().map(table).collect())
}

fn keyspace_tables(keyspace: &Path) -> Result<Vec<Table>, HistoryError> {
    let file = keyspace.join("current");
    loop {
        let current = read(&file)?;
        let tables = read_list(keyspace, &current);
        // A put or a merge may have replaced the list meanwhile.
        if tables.is_ok() || read(&file)? == current {
            return tables;
        }
    }
}

/// Reads a table list. `current` holds the list's ID, its checksum and the checksum's type.
fn read_list(keyspace: &Path, current: &[u8]) -> Result<Vec<Table>, HistoryError> {
    let Some((id, sum)) = current.split_first_chunk() else {
        return Err(Damage::Checksum(keyspace.join("current")).into());
    };
    let file = keyspace.join(format!("v{}", u64::from_le_bytes(*id)));
    let list = read(&file)?;
    let is_valid = sum == [&xxh3_128(&list).to_le_bytes()[..], &[0]].concat();
    let tables = is_valid.then(|| decode_list(keyspace, &list)).flatten();
    Ok(tables.ok_or(Damage::Checksum(file))?)
}

/// A list has levels, a level has runs, and a run has tables.
fn decode_list(keyspace: &Path, list: &[u8]) -> Option<Vec<Table>> {
    let (_, section) =
        sections::decode(list, 0)?.into_iter().find(|(name, _)| name == b"tables")?;
    let rest = &mut list.get(section.start as usize..section.end as usize)?;
    let mut tables = Vec::new();
    for _level in 0..u8::from_le_bytes(take(rest)?) {
        for _run in 0..u8::from_le_bytes(take(rest)?) {
            for _table in 0..u32::from_le_bytes(take(rest)?) {
                let id = u64::from_le_bytes(take(rest)?);
                let _sum_kind: [u8; 1] = take(rest)?;
                let sum = u128::from_le_bytes(take(rest)?);
                let _sequence: [u8; 8] = take(rest)?;
                tables.push(Table {
                    dir: keyspace.to_owned(),
                    name: format!("tables/{id}"),
                    checksum: sum,
                });
            }
        }
    }
    rest.is_empty().then_some(tables)
}
