//! Moves files that other programs left in a store out of the library's way.
//!
//! The library takes every entry of its directories for its own. A name that it cannot parse makes
//! it fail, panic, or delete the entry. Tested by `tests/foreign.rs`.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::files::{JOURNAL, KEYSPACES};
use crate::{HistoryError, Notice};

/// Moves the entries that are in the way to the directory `aside`.
pub(crate) fn clear(store: &Path, aside: &Path, tell: impl Fn(Notice)) -> Result<(), HistoryError> {
    for from in in_the_way(store)? {
        match move_into(&from, aside) {
            Ok(to) => tell(Notice::Moved { from, to }),
            Err(error) => return Err(HistoryError::InTheWay(from, error)),
        }
    }
    Ok(())
}

fn in_the_way(store: &Path) -> io::Result<Vec<PathBuf>> {
    let is_journal = |name: &str| name.to_ascii_lowercase().ends_with(".jnl");
    let mut found = entries(store, |name, _| is_journal(name) && name != JOURNAL)?;
    let keyspaces = store.join("keyspaces");
    let is_keyspace = |name: &str| number(name).is_some_and(|number| KEYSPACES.contains(&number));
    found.extend(entries(&keyspaces, |name, _| !is_keyspace(name))?);
    for keyspace in KEYSPACES.map(|number| keyspaces.join(number.to_string())) {
        let is_like_list = |name: &str| name.strip_prefix('v').is_some_and(|n| number(n).is_none());
        found.extend(entries(&keyspace, |name, _| is_like_list(name) || name == "blobs")?);
        let tables = keyspace.join("tables");
        found.extend(entries(&tables, |name, path| number(name).is_none() || path.is_dir())?);
    }
    Ok(found)
}

/// The entries of a directory that are `chosen`, and those whose names are not UTF-8.
fn entries(dir: &Path, chosen: impl Fn(&str, &Path) -> bool) -> io::Result<Vec<PathBuf>> {
    // Some backup programs leave out empty directories.
    if !dir.try_exists()? {
        return Ok(Vec::new());
    }
    let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.file_name().and_then(OsStr::to_str).is_none_or(|n| chosen(n, path)));
    Ok(paths)
}

/// A number as the library writes it.
fn number(name: &str) -> Option<u64> {
    name.parse().ok().filter(|number: &u64| number.to_string() == name)
}

/// Replaces nothing: entries of the same name go to different numbered directories.
fn move_into(from: &Path, aside: &Path) -> io::Result<PathBuf> {
    let name = from.file_name().unwrap_or_default();
    let mut number = 1;
    while aside.join(number.to_string()).join(name).symlink_metadata().is_ok() {
        number += 1;
    }
    let dir = aside.join(number.to_string());
    fs::create_dir_all(&dir)?;
    fs::rename(from, dir.join(name))?;
    Ok(dir.join(name))
}
