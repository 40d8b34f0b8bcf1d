//! A scrub finds damage in every byte that a lookup or startup reads, and names the file.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::damage::files;
use super::{CLUSTER, dir, row};
use crate::{DiskHistory, History, HistoryError, Scrub, sections};

/// Returns a store with pages, late rows and keys, and nothing to merge.
fn filled(dir: &Path) -> DiskHistory {
    let history = DiskHistory::open(dir, CLUSTER).unwrap();
    for version in 0..2 {
        history.put(0, 1, &mut (0..3_000).map(|sequence| row(0, sequence, version))).unwrap();
    }
    history
}

pub(super) fn scrubbed(history: &DiskHistory) -> Result<usize, HistoryError> {
    let mut scrub = Scrub::default();
    std::iter::from_fn(|| history.scrub(&mut scrub).transpose()).sum()
}

/// Flips the highest bit of a byte. A second call restores it.
pub(super) fn flip(file: &Path, at: u64) {
    let file = fs::File::options().read(true).write(true).open(file).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0x80], at).unwrap();
}

pub(super) fn tables(dir: &Path, keyspace: u32) -> Vec<PathBuf> {
    files(&dir.join(format!("store/keyspaces/{keyspace}/tables")))
}

pub(super) fn blames<T>(result: &Result<T, HistoryError>, file: &Path) -> bool {
    let named = format!("{} ", file.display());
    result.as_ref().is_err_and(|error| error.is_damage() && error.to_string().contains(&named))
}

#[test]
fn a_flipped_bit_is_found_in_every_region_of_a_table() {
    let dir = dir();
    let history = filled(dir.path());
    let (mut regions, mut missed) = (BTreeSet::new(), BTreeSet::new());
    for table in (1..=3).flat_map(|keyspace| tables(dir.path(), keyspace)) {
        let mut sections = sections::read(&table).unwrap();
        let end = sections.last().unwrap().1.end;
        sections.push((b"directory".to_vec(), end..fs::metadata(&table).unwrap().len()));
        for (name, bytes) in sections {
            let name = String::from_utf8(name).unwrap();
            for at in [bytes.start, bytes.start.midpoint(bytes.end), bytes.end - 1] {
                flip(&table, at);
                if !blames(&scrubbed(&history), &table) {
                    missed.insert((name.clone(), scrubbed(&history).is_err()));
                }
                flip(&table, at);
            }
            regions.insert(name);
        }
    }
    let all =
        ["data", "directory", "filter", "filter_tli", "index", "meta", "table_version", "tli"];
    assert_eq!(Vec::from_iter(regions), all);
    assert!(missed.is_empty(), "(region, found without its file's name): {missed:?}");
    scrubbed(&history).unwrap();
}

#[test]
fn damage_is_found_in_what_only_the_next_start_reads() {
    let dir = dir();
    let history = filled(dir.path());
    let store = dir.path().join("store");
    let current = fs::read(store.join("keyspaces/1/current")).unwrap();
    let list = format!("keyspaces/1/v{}", u64::from_le_bytes(*current.first_chunk().unwrap()));
    for file in ["covered", "version", &list].map(|name| store.join(name)) {
        flip(&file, 2);
        assert!(blames(&scrubbed(&history), &file), "{}", file.display());
        flip(&file, 2);
    }
    // Keyspace 0 is fjall's own list of keyspaces.
    let options = tables(dir.path(), 0);
    options.iter().for_each(|table| flip(table, 50));
    let found = scrubbed(&history);
    assert!(options.iter().any(|table| blames(&found, table)), "{found:?}");
}

#[test]
fn a_damaged_count_of_sections_is_named_at_the_start() {
    let dir = dir();
    drop(filled(dir.path()));
    let table = tables(dir.path(), 1).remove(0);
    // The highest byte of the count, which follows the directory's magic.
    flip(&table, sections::read(&table).unwrap().last().unwrap().1.end + 7);
    assert!(blames(&DiskHistory::open(dir.path(), CLUSTER), &table));
}

#[test]
fn a_missing_table_is_named() {
    let dir = dir();
    let history = filled(dir.path());
    let table = tables(dir.path(), 2).remove(0);
    fs::remove_file(&table).unwrap();
    assert!(blames(&scrubbed(&history), &table));
    drop(history);
    assert!(blames(&DiskHistory::open(dir.path(), CLUSTER), &table));
}

#[test]
fn tables_merged_during_a_scrub_are_not_damage() {
    let dir = dir();
    let history = DiskHistory::open(dir.path(), CLUSTER).unwrap();
    let put = |sequence| history.put(0, 1, &mut [row(0, sequence, 0)].into_iter()).unwrap();
    (0..10).for_each(put);
    let (mut slow, old) = (Scrub::default(), tables(dir.path(), 3).remove(0));
    history.scrub(&mut slow).unwrap();
    std::thread::scope(|scope| {
        let puts = scope.spawn(|| (10..).take_while(|_| old.exists()).for_each(put));
        while !puts.is_finished() {
            scrubbed(&history).unwrap();
        }
    });
    while history.scrub(&mut slow).unwrap().is_some() {}
    scrubbed(&history).unwrap();
}
