//! Checks a store's files before the library opens them.
//!
//! The library treats a directory without a table list as new, deletes the tables that the list
//! does not name, and does not verify the list's checksum. So a lost or damaged list would silently
//! lose payments. Tested by `tests/damage.rs`.

use std::fs;
use std::io;
use std::path::Path;

use crate::error::{Damage, HistoryError};

/// Numbers of the library's own list of keyspaces, and of those that `store` opens.
const KEYSPACES: std::ops::RangeInclusive<u32> = 0..=4;

/// Checks that every table list exists and matches its checksum.
pub(crate) fn check(store: &Path) -> Result<(), HistoryError> {
    // The journal is empty. Without it the library forgets which of two rows is the newer one.
    for name in ["version", "0.jnl"] {
        let file = store.join(name);
        if !file.try_exists()? {
            return Err(Damage::Missing(file).into());
        }
    }
    let keyspaces = store.join("keyspaces");
    KEYSPACES.into_iter().try_for_each(|number| check_list(&keyspaces.join(number.to_string())))
}

pub(crate) fn read(file: &Path) -> Result<Vec<u8>, HistoryError> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(Damage::Missing(file.to_owned()).into())
        }
        read => Ok(read?),
    }
}

/// `current` holds the number of the list in force, its checksum, and the checksum's kind.
fn check_list(keyspace: &Path) -> Result<(), HistoryError> {
    let current = keyspace.join("current");
    let bytes = read(&current)?;
    let Some((number, rest)) = bytes.split_first_chunk() else {
        return Err(Damage::Checksum(current).into());
    };
    let list = keyspace.join(format!("v{}", u64::from_le_bytes(*number)));
    let sum = xxhash_rust::xxh3::xxh3_128(&read(&list)?);
    if rest == [&sum.to_le_bytes()[..], &[0]].concat() {
        return Ok(());
    }
    Err(Damage::Checksum(list).into())
}
