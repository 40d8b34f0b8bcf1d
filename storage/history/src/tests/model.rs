//! Both stores behave like a plain map, for any puts and any number of reopens of the one on disk.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{CLUSTER, SMALL, digest, dir, state};
use crate::{DiskHistory, History, MemoryHistory, Row, STATE_BYTES_MAX};

#[derive(Debug, Clone)]
enum Step {
    Put {
        shard: u16,
        sequences: BTreeSet<u64>,
        bytes: usize,
    },
    Open,
    /// Runs this many merge steps.
    Merge(u8),
    /// Enables folding and packing, and runs this many merge steps.
    Fold(u8),
}

type Model = BTreeMap<(u16, u64), Vec<u8>>;

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let sequence = prop_oneof![6 => 0..300_u64, 2 => 250..1000_u64, 1 => any::<u64>()];
    let some = prop::collection::btree_set(sequence, 0..40);
    let run = (0..1000_u64, 1..200_u64).prop_map(|(from, length)| (from..from + length).collect());
    let bytes = prop_oneof![8 => 1..100_usize, 2 => 250..260_usize, 1 => Just(STATE_BYTES_MAX)];
    let shard = prop_oneof![Just(0), Just(7), Just(u16::MAX)];
    let put = (shard, prop_oneof![some, run], bytes)
        .prop_map(|(shard, sequences, bytes)| Step::Put { shard, sequences, bytes });
    let merge = (1..12_u8).prop_map(Step::Merge);
    let fold = (1..250_u8).prop_map(Step::Fold);
    let step = prop_oneof![5 => put, 1 => Just(Step::Open), 2 => merge, 1 => fold];
    prop::collection::vec(step, 1..22)
}

fn rows(step: u64, shard: u16, sequences: &BTreeSet<u64>, bytes: usize) -> Vec<Row> {
    let row = |&sequence: &u64| {
        let mut state = state(shard, sequence, step);
        state.resize(bytes, 1);
        Row { sequence, digest: digest(shard, sequence), state }
    };
    sequences.iter().map(row).collect()
}

fn check(history: &dyn History, model: &Model) {
    for (&(shard, sequence), state) in model {
        let digest = digest(shard, sequence);
        assert!(history.may_contain(&digest));
        assert_eq!(history.find(&digest).unwrap(), Some((shard, sequence)));
        assert_eq!(history.state(shard, sequence).unwrap().as_ref(), Some(state));
    }
    for shard in [0, 7, 8, u16::MAX] {
        for sequence in (0..1200).filter(|sequence| !model.contains_key(&(shard, *sequence))) {
            assert_eq!(history.state(shard, sequence).unwrap(), None);
            assert_eq!(history.find(&digest(shard, sequence)).unwrap(), None);
        }
        let of_shard = model.range((shard, 0)..=(shard, u64::MAX));
        assert_eq!(history.extent(shard).payments, of_shard.count() as u64);
        for from in [0, 63, 200, u64::MAX] {
            let expected: Vec<_> =
                model.range((shard, from)..=(shard, u64::MAX)).take(300).collect();
            let mut found = Vec::new();
            let mut take = |sequence, state: &[u8]| {
                found.push(((shard, sequence), state.to_vec()));
                found.len() < 300
            };
            history.rows(shard, 0, from, &mut take).unwrap();
            let found: Vec<_> = found.iter().map(|(place, state)| (place, state)).collect();
            assert_eq!(found, expected);
        }
    }
}

fn run<H: History>(steps: &[Step], open: impl Fn() -> H, merge: fn(&H)) {
    let mut history = open();
    let mut model = Model::new();
    let (mut blocks, mut covered) = (BTreeMap::new(), BTreeMap::new());
    for (block, step) in (1..).zip(steps) {
        match step {
            Step::Put { shard, sequences, bytes } => {
                let rows = rows(block, *shard, sequences, *bytes);
                history.put(*shard, block, &mut rows.iter().cloned()).unwrap();
                history.cover(*shard, block).unwrap();
                covered.insert(*shard, block);
                blocks.extend(rows.iter().map(|row| ((*shard, row.sequence), block)));
                model.extend(rows.into_iter().map(|row| ((*shard, row.sequence), row.state)));
            }
            Step::Merge(count) | Step::Fold(count) => {
                if matches!(step, Step::Fold(_)) {
                    history.allow_folding();
                }
                history.allow_generations();
                (0..*count).for_each(|_| merge(&history));
            }
            Step::Open => {
                drop(history);
                history = open();
            }
        }
    }
    check(&history, &model);
    for (shard, last) in covered {
        assert_eq!(history.extent(shard).covered, last);
        for since in 1..=last {
            let found = changed(&history, shard, since);
            assert!(found.iter().all(|(sequence, state)| model[&(shard, *sequence)] == *state));
            for ((_, sequence), block) in blocks.range((shard, 0)..=(shard, u64::MAX)) {
                assert!(
                    *block <= since || found.contains_key(sequence),
                    "{sequence} since {since}"
                );
                assert!(*block <= history.extent(shard).newest);
            }
        }
    }
}

fn changed(history: &dyn History, shard: u16, since: u64) -> BTreeMap<u64, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut take = |sequence, state: &[u8]| found.insert(sequence, state.to_vec()).is_none();
    history.rows(shard, since, 0, &mut take).unwrap();
    found
}

/// A site that was briefly unreachable is not sent years of payments.
#[test]
fn old_epochs_are_left_out() {
    let dir = dir();
    let history = DiskHistory::open_with(dir.path(), CLUSTER, SMALL).unwrap();
    for block in 1..=20 {
        let sequences = [block].into_iter().chain(block * 128..(block + 1) * 128);
        history.put(1, block, &mut sequences.map(|sequence| super::row(1, sequence, 0))).unwrap();
    }
    let found = changed(&history, 1, 19);
    assert!(found.contains_key(&20) && (129..200).contains(&found.len()), "{}", found.len());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn memory_is_a_map(steps in steps()) {
        let history = MemoryHistory::default();
        run(&steps, || history.clone(), |_| {});
    }

    #[test]
    fn disk_is_a_map(steps in steps()) {
        let dir = dir();
        run(&steps, || super::open(dir.path()), |history| _ = history.merge_step().unwrap());
    }
}

/// A reader that runs while rows are replaced sees the old or the new row of each payment.
#[test]
fn readers_see_old_or_new_rows() {
    let dir = dir();
    let history = DiskHistory::open_with(dir.path(), CLUSTER, SMALL).unwrap();
    let put = |version| {
        let rows = (0..300).map(|sequence| super::row(1, sequence, version));
        history.put(1, 1, &mut rows.chain([super::row(1, 300 + version, version)])).unwrap();
        if version >= 20 {
            super::merge_all(&history);
        }
    };
    put(0);
    let done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (1..40).for_each(put);
            done.store(true, std::sync::atomic::Ordering::Release);
        });
        let mut seen = [0; 300];
        while !done.load(std::sync::atomic::Ordering::Acquire) {
            for sequence in 0..300 {
                let found = history.state(1, sequence).unwrap().unwrap();
                let version = u64::from_be_bytes(found[16..24].try_into().unwrap());
                assert_eq!(found, state(1, sequence, version));
                assert!(version >= seen[sequence as usize]);
                seen[sequence as usize] = version;
                assert_eq!(history.find(&digest(1, sequence)).unwrap(), Some((1, sequence)));
            }
        }
    });
}

/// A few payments at a time for years leave few files.
#[test]
fn small_puts_are_merged() {
    let dir = dir();
    let history = DiskHistory::open(dir.path(), CLUSTER).unwrap();
    for put in 0..2000 {
        let rows = (put * 3..put * 3 + 3).map(|sequence| super::row(put as u16 % 2, sequence, 0));
        history.put(put as u16 % 2, 1, &mut rows.into_iter()).unwrap();
    }
    let tables = || -> usize {
        let keyspaces = std::fs::read_dir(dir.path().join("store/keyspaces")).unwrap();
        let folders = keyspaces.map(|keyspace| keyspace.unwrap().path().join("tables"));
        folders.map(|folder| std::fs::read_dir(folder).unwrap().count()).sum()
    };
    // Two keyspaces got 2,000 tables each, and each blocks puts at 160 tables.
    let in_use = 350;
    // fjall deletes merged tables at the end of the next merge, or of the one after it.
    let files = tables();
    assert!(files < 3 * in_use, "{files} tables, merged ones included");
    drop(history);
    let _history = DiskHistory::open(dir.path(), CLUSTER).unwrap();
    let files = tables();
    assert!(files < in_use, "{files} tables");
}
