//! Unit tests of pages, runs and the Bloom filter.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;

use super::{digest, dir, mix};
use crate::filter::Filter;
use crate::manifest::Kind;
use crate::page;
use crate::run::{Run, RunWriter, entry};

#[test]
fn pages_keep_states_of_any_length() {
    let mut bytes = Vec::new();
    let states: Vec<_> =
        [1, 254, 255, 256, 65535].iter().map(|length| vec![*length as u8; *length]).collect();
    for (state, sequence) in states.iter().zip([128, 130, 131, 190, 191]) {
        page::push(&mut bytes, sequence, state);
    }
    let found: Vec<_> = page::states(&bytes).map(Result::unwrap).collect();
    let expected: Vec<_> =
        [0, 2, 3, 62, 63].into_iter().zip(states.iter().map(Vec::as_slice)).collect();
    assert_eq!(found, expected);
    assert_eq!(page::state(&bytes, 129).unwrap(), None);
    bytes.pop();
    assert!(page::state(&bytes, 191).is_err());
}

/// A small site needs 5 MB. A grown filter still rejects nearly all new digests, even if its own
/// were inserted in sorted order, as they are at startup.
#[test]
#[ignore = "slow: .ci/run tests"]
fn a_growing_filter_keeps_few_false_positives() {
    let filter = Filter::new();
    filter.reserve(1);
    filter.insert(&digest(0, 0));
    assert_eq!(filter.newest_bytes(), (1 << 21) * 18 / 8);
    let mut digests: Vec<_> = (0..6_000_000).map(|sequence| digest(0, sequence)).collect();
    for some in digests.chunks_mut(1_500_000) {
        some.sort_unstable();
        filter.reserve(some.len() as u64);
        some.iter().for_each(|digest| filter.insert(digest));
    }
    assert_eq!(filter.part_count(), 2);
    assert!(digests.iter().all(|digest| filter.contains(digest)));
    let wrong = (0..1_000_000).filter(|n| filter.contains(&digest(1, mix(*n)))).count();
    assert!(wrong < 600, "{wrong} of a million new digests were perhaps stored");
}

#[test]
fn a_run_that_would_fill_the_disk_is_not_begun() {
    assert!(matches!(RunWriter::new(dir().path(), 1 << 50), Err(crate::HistoryError::Full)));
}

/// Generates epochs whose digests collide in a filter, so lookups of absent ones read blocks.
fn epochs() -> impl Strategy<Value = Vec<BTreeMap<u128, (u16, u64)>>> {
    let size = prop_oneof![0..3_usize, 156..159_usize, 313..316_usize, 0..700_usize];
    let epoch =
        (size, 0..50_u64, 1..4_usize, any::<u64>()).prop_map(|(size, first, step, seed)| {
            let keys = (first..).step_by(step).take(size);
            keys.map(|key| (key.into(), (seed as u16, mix(seed ^ key)))).collect()
        });
    prop::collection::vec(epoch, 1..5)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn merged_runs_are_a_map(epochs in epochs()) {
        let (dir, mut runs, mut model) = (dir(), Vec::new(), BTreeMap::new());
        for (epoch, keys) in (0..).zip(epochs) {
            let mut writer = RunWriter::new(dir.path(), keys.len() as u64).unwrap();
            for (key, (shard, number)) in &keys {
                writer.push(&entry(&key.to_be_bytes(), *shard, *number)).unwrap();
            }
            runs.push(Arc::new(writer.finish(Kind::Keys, epoch..epoch + 1).unwrap()));
            model.extend(keys);
        }
        let run = Run::open(dir.path(), &Run::merge(dir.path(), &runs).unwrap().meta).unwrap();
        for key in 0..2_200_u128 {
            prop_assert_eq!(run.find(&key.to_be_bytes()).unwrap(), model.get(&key).copied());
        }
    }
}

/// Released versions have saved filters with these bits.
#[test]
fn a_digest_keeps_its_saved_bits() {
    let filter = Filter::new();
    filter.insert(&[0x80, 0, 0, 0, 0, 0, 0, 0, 0, 1, 8, 63, 64, 65, 130, 255]);
    let saved = filter.chunks(0).collect::<Vec<_>>().concat();
    let words = [0, 1, 8, 63, 0, 1, 2, 63].map(|bit| (1_u64 << bit).to_le_bytes());
    assert_eq!((saved.len(), &saved[2_359_296..][..64]), (4_718_592, words.as_flattened()));
}
