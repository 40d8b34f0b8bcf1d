//! Tests of proposing blocks (Raft entries) that are split for a write, rejected by Raft, or
//! unreadable. A shard's *open block* holds the records that it has not proposed yet. `round` runs
//! one loop iteration at the given sites, and returns those that stopped with an error.

use super::client::{CallAction, item};
use super::level::{NEW, add_merchants, make_first_lead};
use super::manual::{ALL, Sites, round};
use super::setup::SECOND;
use crate::engine::record::Record;
use crate::init::testing::history;
use crate::queues::cluster_view::Traffic;
use crate::queues::exchange::Item;

/// Returns three sites. The first leads both shards, and has applied their whole logs.
fn led_by_first() -> Sites {
    let mut sites = Sites::new(3, NEW);
    make_first_lead(&mut sites);
    add_merchants(&mut sites);
    sites.run_until(|sites| {
        let mut shards = sites.process(0).worker.shards.iter();
        shards.all(|it| it.out.block.is_empty() && it.engine.applied() == it.replica.last())
    });
    sites
}

/// Every block that a leader proposes can be applied by every replica. That includes one that was
/// split for a write, rejected by Raft, and joined again.
#[test]
fn a_split_block_that_consensus_rejects_can_be_applied_later() {
    let mut sites = Sites::with(3, history, |setup| {
        (setup.levels, setup.checkpoint_bytes, setup.keep_bytes) = (NEW, 0, 0);
        setup.segment_bytes = 4 << 20;
        setup.channels.iter_mut().for_each(|channel| channel.in_flight_max = 65_536);
    });
    make_first_lead(&mut sites);
    add_merchants(&mut sites);
    // The followers acknowledge heartbeats but take no blocks, as when their disks are behind.
    let (all, heartbeats) = ([0, 1, 2], [Traffic::Urgent, Traffic::Snapshots]);
    while !sites.process(0).worker.shards[0].rejected {
        assert!(sites.process(0).worker.shards[0].replica.leads());
        if sites.process(0).shared.exchange.waiting() == 0 {
            // Pays with twelve long tags each.
            let mut batch = sites.process(0).shared.exchange.batch();
            batch.arena.resize(2_200, b'x');
            for _ in 0..8 {
                let setup = &mut sites.setup;
                let key = setup.keys.len();
                setup.keys.push(setup.key(&setup.merchants[0], 1_000 + key as u64, 60_000));
                let Item::Pay(pay, _) = item(key, CallAction::Pay { minor: 100 }, 1, setup) else {
                    panic!("a pay")
                };
                batch.items.push((0, Item::Pay(pay, 0..2_200)));
            }
            assert!(sites.process(0).shared.exchange.push(batch).is_ok());
        }
        assert_eq!(round(&mut sites, &all, &heartbeats), []);
    }
    // Records that are never rejected make the open block longer than one write.
    let many = sites.records(0, 600);
    sites.push(0, many);
    for _ in 0..20 {
        assert_eq!(round(&mut sites, &all, &heartbeats), []);
    }

    let (mut running, mut stopped) = (all.to_vec(), Vec::new());
    let until_us = sites.clock.get() + 20 * SECOND;
    while sites.clock.get() < until_us && !running.is_empty() {
        stopped.extend(round(&mut sites, &running, &ALL));
        running.retain(|site| stopped.iter().all(|(gone, _)| gone != site));
        for site in all {
            while sites.process(site).shared.exchange.pop_out().is_some() {}
        }
    }
    assert_eq!(stopped, []);
    assert!(sites.process(2).worker.shards[0].engine.stats().orders > 20_000, "caught up");
}

#[test]
fn a_rejected_block_leaves_its_space_in_the_write_to_other_shards() {
    let mut sites = led_by_first();
    let shards = &mut sites.process(0).worker.shards;
    shards[0].rig.uncommitted_max = Some(0);
    let last = shards[1].replica.last();
    let mut records = sites.records(0, 2_000);
    records.extend(sites.records(1, 10));
    sites.push(0, records);
    for _ in 0..20 {
        assert_eq!(round(&mut sites, &[0, 1, 2], &ALL), []);
    }
    let shards = &sites.process(0).worker.shards;
    assert!(shards[0].rig.rejected_parts > 0, "its open block fills a write");
    assert!(shards[1].replica.last() > last);
}

/// The site stops, and the others elect a leader and go on.
#[test]
fn a_leader_does_not_propose_a_block_that_it_cannot_parse() {
    let mut sites = led_by_first();
    let shard = &mut sites.process(0).worker.shards[0];
    let last = shard.replica.last();
    // The record's kind follows the block's timestamp. No record has the kind `?`.
    Record::Doubt { sequence: 1, attempt: 1 }.append(SECOND, &mut shard.out.block);
    shard.out.block[size_of::<u64>()] = b'?';
    shard.out.block_records = 1;
    let stops = |_| round(&mut sites, &[0, 1, 2], &ALL).pop();
    let (site, why) = (0..100).find_map(stops).expect("a site stops");
    assert!(site == 0 && why.contains("shard 0 produced a block that it cannot parse"), "{why}");
    assert_eq!(sites.process(0).worker.shards[0].replica.last(), last);

    while (1..3).any(|site| sites.process(site).worker.shards[0].engine.applied() <= last) {
        assert!(sites.clock.get() < 40 * SECOND, "no other site leads");
        assert_eq!(round(&mut sites, &[1, 2], &ALL), []);
    }
}
