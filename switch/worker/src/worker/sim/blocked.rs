//! Tests of backpressure in a worker, the thread that runs a site's shards: a shard that cannot
//! propose, the rate limit on proposals, the load limit, and a full disk.
//!
//! `Sites` is a simulated cluster that the test steps by hand. `turn` runs one iteration of one
//! worker's loop and delivers no messages; `run_until` runs all sites and delivers all. `push`
//! queues (shard, input) pairs in a worker's `exchange`, which holds its input and output queues.
//! `records` makes inputs that each log one record. Sites are indexed from 0, but their Raft IDs
//! start at 1.
//!
//! A *block* is one Raft entry, a batch of records. A shard collects records in its *open block*
//! (`out.block`) until it proposes them. `is_blocked` is unrelated to that noun: it means that the
//! shard cannot propose and has collected too much, so it rejects requests.

use protocol::code::Code;
use storage::{Log, LogConfig, Notify, Space};

use super::manual::Sites;
use crate::config::LevelSettings;
use crate::engine::Input;
use crate::engine::output::Fields;
use crate::init::testing::eventually;
use crate::queues::exchange::Item;
use crate::worker::Worker;

#[test]
fn a_shard_that_cannot_propose_holds_up_no_other() {
    let mut sites = Sites::new(3, LevelSettings::default());
    let leads =
        |sites: &mut Sites, shard: usize| sites.process(0).worker.shards[shard].replica.leads();
    sites.run_until(|sites| leads(sites, 0));
    // The transfer is retried, because it may be rejected during a change of leader.
    sites.run_until(|sites| {
        for other in 1..3 {
            sites.process(other).worker.shards[1].replica.transfer(1);
        }
        leads(sites, 0) && leads(sites, 1)
    });
    let ready = vec![
        (0, Item::Input(Input::ChannelUp { channel: 1, up: true })),
        (0, Item::Input(Input::ChannelUp { channel: 2, up: true })),
    ];
    sites.push(0, ready);
    for shard in 0..2 {
        let merchant = sites.records(shard, 1);
        sites.push(0, merchant);
        let shard = usize::from(shard);
        let last = sites.process(0).worker.shards[shard].replica.last();
        sites.run_until(|sites| sites.process(0).worker.shards[shard].engine.applied() > last);
    }

    // Shard 0 cannot propose while it transfers leadership. The transfer never ends, because only
    // site 0 runs from here on. Meanwhile 600 records take its open block past the size limit.
    assert!(sites.process(0).worker.shards[0].replica.transfer(2));
    sites.process(0).worker.shards[0].replica.start_planned_transfer();
    let many = sites.records(0, 600);
    sites.push(0, many);
    sites.turn(0);
    let worker = &mut sites.process(0).worker;
    assert!(worker.shards[0].is_blocked(worker.settings.blocks_bytes_max / 2));
    while sites.process(0).shared.exchange.pop_out().is_some() {}
    let last = sites.process(0).worker.shards[1].replica.last();
    let pays = vec![sites.pay(0, 7), sites.pay(1, 8)];
    sites.push(0, pays);
    sites.turn(0);
    let process = sites.process(0);
    assert_eq!(process.shared.exchange.waiting(), 0, "the batch waits for the blocked shard");
    let out = process.shared.exchange.pop_out().unwrap();
    let rejected: Vec<(u64, Code)> = out
        .replies
        .iter()
        .filter_map(|reply| match &reply.body.fields {
            Fields::Order(body) => Some((reply.waiter.correlation, body.code)),
            Fields::Refund(_) => None,
        })
        .collect();
    // Shard 0 rejects its payment (request 7), so that its open block stops growing.
    assert_eq!(rejected, [(7, Code::Overloaded)], "what it gathers is bounded");
    sites.turn(0);
    let shard = &sites.process(0).worker.shards[1];
    assert!(
        shard.replica.last() > last || shard.out.block_records > 0,
        "the other pay is on its way"
    );
}

/// Returns the last block index of shard `at`, which the site with that index leads.
fn last(sites: &mut Sites, at: usize) -> u64 {
    sites.process(at).worker.shards[at].replica.last()
}

/// Returns three sites. The first two each lead a shard, and have applied its whole log.
fn idle_sites() -> Sites {
    let mut sites = Sites::new(3, LevelSettings::default());
    sites.run_until(|sites| {
        (0..2).all(|at| {
            let last = last(sites, at);
            let shard = &sites.process(at).worker.shards[at];
            shard.replica.leads() && shard.out.block.is_empty() && shard.engine.applied() == last
        })
    });
    sites
}

#[test]
fn a_block_that_waits_for_the_disk_lets_the_worker_sleep() {
    let mut sites = idle_sites();
    let quiet_us = sites.clock.get() + 20_000;
    sites.run_until(|sites| sites.clock.get() > quiet_us);
    // The rate limiter for proposals now holds every block back.
    sites.process(0).worker.proposals.due_us = u64::MAX;
    let record = sites.records(0, 1);
    sites.push(0, record);
    sites.turn(0);
    let now_us = sites.clock.get();
    let process = sites.process(0);
    let now = process.clocks(now_us);
    process.worker.proposals.due_us = 0;
    assert_eq!(process.worker.plan_sleep(now).0, 0, "it is due");
    // This makes the queue of log writes count as full, so the due block must wait for the disk.
    process.worker.settings.blocks_bytes_max = 0;
    assert!(process.worker.plan_sleep(now).0 > 0);
}

/// Site 0 would never propose by its own rate limiter. It proposes when it is about to write site
/// 1's block to its log, so that one disk write carries both.
#[test]
fn a_block_shares_the_write_of_another_sites_block() {
    let mut sites = idle_sites();
    let before = last(&mut sites, 0);
    sites.process(0).worker.proposals.due_us = u64::MAX;
    for at in 0..2 {
        let record = sites.records(at, 1);
        sites.push(usize::from(at), record);
    }
    sites.run_until(|sites| last(sites, 0) > before);
    let worker = &sites.process(0).worker;
    assert!(worker.writer.is_empty(), "it is in the same write");
    // The next proposal is due together with the next log write, which `writer.pace` schedules.
    assert_eq!(worker.proposals.due_us, worker.writer.pace.due_us);
}

/// The load limit follows the log's estimated throughput. That estimate falls during an overload,
/// and recovers only to the rate of counted payments. If some went uncounted, it would stay low.
#[test]
fn the_limit_on_load_counts_every_payment() {
    let mut sites = Sites::new(1, LevelSettings::default());
    super::level::make_first_lead(&mut sites);
    super::level::add_merchants(&mut sites);
    let pay = sites.pay(0, 1);
    sites.push(0, vec![pay]);
    sites.run_until(|sites| sites.process(0).worker.load.counted() == 1);
}

/// A `HurryGuard` exempts one kind of background job from throttling. The test builds a worker on
/// real files, because a simulated one has no `update_budget`. That worker never runs, so it sets
/// no throttle for the other tests in this process.
#[test]
fn a_full_disk_stops_throttling_background_jobs() {
    let all =
        "Some([HurryGuard(Books), HurryGuard(Checkpoint), HurryGuard(Merge), HurryGuard(Archive)])";
    // The log sets `reserve_bytes` aside for emergencies. 2^60 never fit, so the disk looks full.
    for (reserve_bytes, space, held) in [(0, Space::Ok, "None"), (1 << 60, Space::Reserve, all)] {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig::new(dir.path(), 1, 0);
        let config = LogConfig { segment_bytes: 2 << 20, reserve_bytes, ..config };
        let (log, _) = Log::open(config, Notify::new().unwrap(), &mut |_| Ok(())).unwrap();
        eventually("the disk is measured", || log.space() == space);
        let mut sites = Sites::new(3, LevelSettings::default());
        let sim = &mut sites.process(0).worker;
        let shards = std::mem::take(&mut sim.shards);
        let mut worker =
            Worker::from_parts(shards, log, None, sim.shared.clone(), sim.settings.clone());
        worker.update_budget();
        assert_eq!(format!("{:?}", worker.low_disk_hurry), held);
    }
}
