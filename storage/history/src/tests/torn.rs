//! Tests torn copies of a store: every file is intact, but the files are of different ages.
//!
//! A store has *keys*, which lead from an order ID's digest to its payment, and the payments'
//! states. States are in *pages* of consecutive payments, or in *late rows* if they were written
//! after later payments. All three are written in size-limited *epochs*. Merging *seals* the keys
//! of finished epochs into sorted files in `generations`, and packs old states into `volumes-*`.
//! In a *folded* store, the oldest key files are merged into one *cold* run.
//!
//! The file `covered` claims up to which log block the store is complete. That file also records
//! the *progress*: how far pages, late rows and keys had been written.

use std::fs;
use std::ops::Range;
use std::path::Path;

use super::cold::{expected, grow};
use super::conversion::{content, payment};
use super::damage::copy;
use super::{CLUSTER, SMALL, dir, merge_all, open};
use crate::progress::Progress;
use crate::{Damage, DiskHistory, History, HistoryError, covered};

const KEYS: &str = "keyspaces/3";
/// The parts whose ages can differ. Keyspaces 1 to 4 hold pages, late rows, keys and legacy data.
const PARTS: [&str; 6] =
    ["keyspaces/1", "keyspaces/2", KEYS, "keyspaces/4", "generations", "covered"];

/// Stores these payments of shard 0 as of log block `block`, and records that block as covered.
fn checkpoint(dir: &Path, block: u8, sequences: Range<u64>, merges: bool) {
    let history = open(dir);
    history.put(0, block.into(), &mut sequences.map(|n| payment(0, n, block))).unwrap();
    history.cover(0, block.into()).unwrap();
    if merges {
        merge_all(&history);
    }
}

/// Opens a store, and checks that its newest states have their keys.
fn open_checked(dir: &Path) -> Result<DiskHistory, HistoryError> {
    let history = DiskHistory::open_with(dir, CLUSTER, SMALL)?;
    history.with_checked_keys(|state| state[2..].first_chunk().copied())
}

/// A copy of `new` with these parts of `old`.
fn torn(old: &Path, new: &Path, parts: &[&str]) -> tempfile::TempDir {
    let (torn, spare) = (dir(), dir());
    copy(new, torn.path());
    copy(old, spare.path());
    for part in parts {
        let [from, to] = [&spare, &torn].map(|dir| dir.path().join("store").join(part));
        if to.is_dir() {
            fs::remove_dir_all(&to).unwrap();
        }
        if from.exists() {
            fs::rename(from, to).unwrap();
        }
    }
    torn
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn every_mix_of_two_ages_is_damaged_or_has_what_it_claims() {
    // The second checkpoint adds payments, adds and changes enough for several epochs, or only
    // changes some.
    for (second, merges) in [(40..80, false), (20..400, true), (10..20, true)] {
        let (old, new) = (dir(), dir());
        checkpoint(new.path(), 1, 0..40, merges);
        copy(new.path(), old.path());
        checkpoint(new.path(), 2, second, merges);
        let [_, whole] = [&old, &new].map(|dir| content(&open_checked(dir.path()).unwrap()));
        for mix in 0..1 << PARTS.len() {
            let parts = (0..PARTS.len()).filter(|at| mix >> at & 1 == 1).map(|at| PARTS[at]);
            let parts: Vec<_> = parts.collect();
            let torn = torn(old.path(), new.path(), &parts);
            match open_checked(torn.path()) {
                Err(error) => assert!(error.is_damage(), "{parts:?}: {error}"),
                Ok(history) if history.extent(0).covered == 2 => {
                    assert!(content(&history) == whole, "{parts:?}");
                }
                // The store claims only block 1, so the site sees that it is behind the log and
                // repairs it. The repair skips payments whose state is stored, so each of those
                // must already have its key.
                Ok(history) => {
                    let stored = (0..400).filter(|n| matches!(history.state(0, *n), Ok(Some(_))));
                    for n in stored {
                        let found = history.find(&payment(0, n, 0).digest).unwrap();
                        assert_eq!(found, Some((0, n)), "{parts:?}");
                    }
                }
            }
        }
    }
}

#[test]
fn outdated_keys_are_reported_as_damage_even_without_recorded_progress() {
    // The second checkpoint writes only pages, only late rows, or enough to seal some keys.
    for second in [80..120, 0..40, 80..400] {
        let (old, new) = (dir(), dir());
        checkpoint(new.path(), 1, 40..80, true);
        copy(new.path(), old.path());
        checkpoint(new.path(), 2, second, true);
        let store = new.path().join("store");
        covered::write(&store, CLUSTER, [(0, 2)].into_iter(), Progress::default()).unwrap();
        assert!(open_checked(new.path()).is_ok());
        let torn = torn(old.path(), new.path(), &[KEYS]);
        let opened = open_checked(torn.path());
        assert!(matches!(opened, Err(HistoryError::Damaged(Damage::Torn("keys")))));
    }
}

#[test]
fn every_mix_of_two_ages_of_a_folded_store_is_damaged_or_complete() {
    let (old, new) = (dir(), dir());
    drop(grow(new.path(), 0..4));
    copy(new.path(), old.path());
    drop(grow(new.path(), 4..10));
    let all = [&PARTS[..], &["volumes-pages", "volumes-late"]].concat();
    for mix in 0..1 << all.len() {
        let parts =
            Vec::from_iter((0..all.len()).filter(|at| mix >> at & 1 == 1).map(|at| all[at]));
        let torn = torn(old.path(), new.path(), &parts);
        match open_checked(torn.path()) {
            Err(error) => assert!(error.is_damage() && mix != 0, "{parts:?}: {error}"),
            Ok(history) => {
                println!("opens with older {parts:?}");
                let (found, covered) = (content(&history), history.extent(1).covered);
                for (place, state) in expected(covered as u8) {
                    assert!(found[&place][0] >= state[0], "{parts:?}");
                }
            }
        }
    }
}
