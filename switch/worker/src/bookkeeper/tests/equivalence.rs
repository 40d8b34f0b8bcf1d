//! Compares the bookkeeper's reduced engine, which is part of its `Ledger`, with a full one, as
//! used to serve payments.

use super::*;
use crate::engine::{Engine, Now, Outputs};

#[test]
fn a_ledger_has_the_state_and_records_of_a_full_engine_after_every_block() {
    let (cluster, mut evicted) = (Cluster::new(1), 0);
    let config = cluster.config(1).engine(0);
    let old = crate::engine::testing::frozen::runs().map(|run| scene::tagged_log(&run.log));
    for (seed, log) in (0..).zip((0..40).map(|seed| seeded_log(seed).0).chain(old)) {
        let mut full = Engine::new(config.clone());
        let (mut ledger, mut applied) = (Ledger::empty(config.clone(), &[1]), Applied::default());
        let mut seen = BTreeSet::new();
        for (index, bytes) in (1..).zip(&log) {
            full.apply(index, 1, bytes, Now::default(), &mut Outputs::default()).unwrap();
            let block = Block { index, term: 1, previous: None, chain: [0; 32], bytes };
            ledger.apply(&block, &mut applied).unwrap();
            let all = (1..full.next_sequence()).flat_map(|sequence| full.book_records(sequence));
            let new = all.filter(|record| record.state.is_final() && seen.insert(record.key()));
            assert_eq!(sorted(stripped(&applied.records)), sorted(new.collect()), "seed {seed}");
            if index % (1 + seed % 5) == 0 {
                ledger.evict();
            }
            assert_eq!(ledger.engine.state_hash(), full.state_hash(), "seed {seed}, block {index}");
        }
        evicted += ledger.engine.evicted_count();
    }
    assert!(evicted > 0);
}

#[test]
fn a_block_of_another_log_is_not_booked_with_or_without_its_predecessor() {
    let cluster = Cluster::new(1);
    let scene = Scene::new(&cluster);
    let site = &scene.open(u64::MAX).unwrap().site;
    for is_known in [true, false] {
        let mut shard = crate::bookkeeper::shard::Shard::open(site, 0, &[], 1).unwrap();
        for (previous, booked) in [([9; 32], 0), (storage::CHAIN_START, 1)] {
            let (chain, previous) = (chain_next(&previous, &[]), is_known.then_some(previous));
            let block = Block { index: 1, term: 1, previous, chain, bytes: &[] };
            assert_eq!(shard.apply(site, &block).unwrap().is_ok(), booked == 1);
            assert_eq!(shard.booked, booked);
        }
    }
}
