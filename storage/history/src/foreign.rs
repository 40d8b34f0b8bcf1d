//! Moves files that other programs left in a store out of fjall's directories.
//!
//! fjall, the LSM-tree library, assumes that it owns every entry in its directories. A name that it
//! cannot parse makes it fail, panic, or delete the entry.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::files::{JOURNAL, KEYSPACES};
use crate::{HistoryError, HistoryWarning};

/// Moves the foreign entries to the directory `target`.
pub(crate) fn clear(
    store: &Path,
    target: &Path,
    warn: impl Fn(HistoryWarning),
) -> Result<(), HistoryError> {
    for from in foreign_entries(store)? {
        match move_into(&from, target) {
            Ok(to) => warn(HistoryWarning::Moved { from, to }),
            Err(error) => return Err(HistoryError::ForeignFile(from, error)),
        }
    }
    Ok(())
}

fn foreign_entries(store: &Path) -> io::Result<Vec<PathBuf>> {
    let is_journal = |name: &str| name.to_ascii_lowercase().ends_with(".jnl");
    let mut found = entries(store, |name, _| is_journal(name) && name != JOURNAL)?;
    let keyspaces = store.join("keyspaces");
    let is_keyspace = |name: &str| parse_id(name).is_some_and(|id| KEYSPACES.contains(&id));
    found.extend(entries(&keyspaces, |name, _| !is_keyspace(name))?);
    for keyspace in KEYSPACES.map(|id| keyspaces.join(id.to_string())) {
        let is_like_list =
            |name: &str| name.strip_prefix('v').is_some_and(|n| parse_id(n).is_none());
        found.extend(entries(&keyspace, |name, _| is_like_list(name) || name == "blobs")?);
        let tables = keyspace.join("tables");
        found.extend(entries(&tables, |name, path| parse_id(name).is_none() || path.is_dir())?);
    }
    Ok(found)
}

/// The entries of a directory that are `selected`, and those whose names are not UTF-8.
fn entries(dir: &Path, selected: impl Fn(&str, &Path) -> bool) -> io::Result<Vec<PathBuf>> {
    // Some backup programs leave out empty directories.
    if !dir.try_exists()? {
        return Ok(Vec::new());
    }
    let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.file_name().and_then(OsStr::to_str).is_none_or(|n| selected(n, path)));
    Ok(paths)
}

/// Parses a keyspace, list or table ID, accepting only the spelling that fjall writes.
fn parse_id(name: &str) -> Option<u64> {
    name.parse().ok().filter(|number: &u64| number.to_string() == name)
}

/// Moves an entry into a numbered subdirectory, so that it never replaces another.
fn move_into(from: &Path, target: &Path) -> io::Result<PathBuf> {
    let name = from.file_name().unwrap_or_default();
    let mut number = 1;
    while target.join(number.to_string()).join(name).symlink_metadata().is_ok() {
        number += 1;
    }
    let dir = target.join(number.to_string());
    fs::create_dir_all(&dir)?;
    fs::rename(from, dir.join(name))?;
    Ok(dir.join(name))
}
