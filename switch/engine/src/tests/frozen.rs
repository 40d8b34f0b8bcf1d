//! Replays the frozen logs of every format level, and continues their open work.

use super::driver::{SECOND, START_WALL, World, full_import};
use super::replicas::{chunks, evictable_rows};
use crate::input::{AdminCommand, Input, Operation};
use crate::record::{Record, Records};
use crate::testing::Random;
use crate::testing::frozen::{Run, runs};
use crate::testing::mix::Mix;
use crate::testing::model::{Business, FailureMode, Product, Shape};
use crate::{Engine, EngineConfig, Namespace, Now, Outputs};
use protocol::channel::ChannelStatus;

fn product(name: &str) -> Option<Product> {
    let (kind, name) = name.split_once('/')?;
    let it = switch_channel::products().find(|it| (it.kind, it.name) == (kind, name)).unwrap();
    Some(Product { kind: it.kind, name: it.name, contract: it.contract })
}

fn config(run: &Run) -> EngineConfig {
    let business = match run.business {
        "Sharing" => Business::Sharing,
        "Authorisations" => Business::Authorisations,
        _ => Business::Sales,
    };
    let (products, failure) = (run.products.map(product), FailureMode::Ordinary);
    let shape = Shape { products, business, failure, escalates_early: false };
    shape.config(Mix::EVEN, &mut Random::new(0))
}

fn level_record(at_us: u64) -> Vec<u8> {
    let mut block = Vec::new();
    Record::Level(14, Namespace::NONE).append(at_us, &mut block);
    block
}

/// Starts an engine from a checkpoint of the old level, and raises it.
fn raised_copy(run: &Run, old: &Engine) -> Engine {
    let mut copy = Engine::restore(config(run), chunks(old)).unwrap();
    let (block, out) = (level_record(START_WALL), &mut Outputs::default());
    copy.apply(old.applied() + 1, 0, &block, Now::default(), out).unwrap();
    copy
}

/// Hashes the state after each block, as it is and raised, and the final payments, which a
/// checkpoint may omit.
fn hash_states(run: &Run) -> String {
    let (mut engine, mut states) = (Engine::new(config(run)), Vec::new());
    for (index, block) in (1..).zip(&run.log) {
        engine.apply(index, 0, block, Now::default(), &mut Outputs::default()).unwrap();
        states.extend(engine.state_hash());
        states.extend(raised_copy(run, &engine).state_hash());
    }
    states.extend(evictable_rows(&engine));
    hashing::Sha256::digest(&states)[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn every_levels_log_leads_to_the_states_that_it_did() {
    let mut levels = Vec::new();
    for run in runs() {
        assert_eq!(hash_states(&run), run.hash, "{:?}", run.level);
        levels.push(run.level.number());
    }
    levels.dedup();
    assert_eq!(levels, Vec::from_iter(1..=14));
}

/// Starts a site from the first `blocks` blocks, raises the level, and leads.
fn upgraded(run: &Run, blocks: usize) -> World {
    let mut world = World::following(config(run));
    world.log = run.log[..blocks].to_vec();
    let stamps = world.log.iter().flat_map(|block| Records::new(block).unwrap());
    world.now.wall_us = stamps.map(|it| it.unwrap().at_us).max().unwrap();
    let copy = raised_copy(run, &world.replay(blocks));
    world.log.push(level_record(START_WALL));
    assert_eq!(copy.state_hash(), world.replay(blocks + 1).state_hash(), "{}", run.hash);
    world.crash_at(world.log.len());
    world.engine.site.shard0.newest_restore = world.engine.newest_restore();
    // These are rejected unless the log ends in a restore's window.
    drop(world.command(AdminCommand::ResumeRestore));
    for channel in 1..=2 {
        drop(world.command(full_import(channel, Vec::new())));
        drop(world.command(AdminCommand::FinishRestore { channel }));
        drop(world.command(AdminCommand::DrainChannel { channel, drained: false }));
    }
    world
}

/// Plays providers at which everything succeeds, until only operators can end what is open.
fn finish_open_work(world: &mut World) {
    let end_us = world.now.mono_us + 3 * 86_400 * SECOND;
    loop {
        for send in std::mem::take(&mut world.out.sends) {
            let status = match send.operation.operation {
                Operation::Reverse => ChannelStatus::Reversed,
                _ => ChannelStatus::Success,
            };
            world.respond_uncommitted(&send, status);
        }
        world.run_until_idle();
        let stats = world.engine.stats();
        if stats.open == stats.manual {
            return;
        }
        if world.out.sends.is_empty() {
            let due_us = world.engine.next_due().filter(|it| *it < end_us);
            world.jump(due_us.unwrap_or_else(|| panic!("{stats:?}")).max(world.now.mono_us + 1));
            world.feed(Input::Tick);
        }
    }
}

#[test]
fn every_levels_open_work_ends_once_the_level_has_risen() {
    let mut counts = [[0; 2]; 14];
    for run in runs() {
        for blocks in (6..run.log.len()).step_by(5) {
            let world = &mut upgraded(&run, blocks);
            let before = world.engine.stats();
            finish_open_work(world);
            let after = world.engine.stats();
            assert_eq!(after.orders, before.orders, "{} at {blocks}", run.hash);
            world.assert_follower_agrees();
            let [open, ended] = &mut counts[usize::from(run.level.number()) - 1];
            *open += before.open - before.manual;
            *ended += before.open - after.open;
        }
    }
    // The rest is MANUAL: it was past its deadline, or these providers cannot prove its outcome.
    assert!(counts.iter().all(|[open, ended]| *open >= 40 && 10 * ended >= 8 * open), "{counts:?}");
}
