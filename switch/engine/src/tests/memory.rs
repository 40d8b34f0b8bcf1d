//! Tests that memory use depends only on the open payments, whatever the channel does
//! (docs/internals/state-machine.md, C17).

use super::driver::*;
use crate::input::{Input, Operation, PayInput};
use protocol::channel::ChannelStatus;

/// Runs a load in which a log write is always in progress and each response arrives `times` times.
/// Returns the peak number of payments in memory, and the number of rejected payments.
fn steady_load(times: usize) -> (u64, usize) {
    let mut config = config(vec![channel(1)]);
    config.orders_max = 100;
    let mut world = World::with(config);
    let (mut peak, mut rejected) = (0, 0);
    for index in 0..300 {
        let written = world.propose();
        let pay = PayInput { notify: false, ..world.pay_input(&format!("n{index}"), 100) };
        world.feed(Input::Pay(pay));
        rejected += usize::from(world.order_reply(pay.origin.waiter.correlation).is_some());
        for charge in std::mem::take(&mut world.out.sends) {
            (0..times).for_each(|_| world.respond_uncommitted(&charge, ChannelStatus::Success));
        }
        world.jump(world.now.mono_us + SECOND / 10);
        world.apply(&written);
        world.evict();
        peak = peak.max(world.engine.resident_count());
    }
    (peak, rejected)
}

/// Final payments leave memory, whatever is in progress for other payments. A channel may send any
/// reply twice (docs/reference/quic-protocol.md, section 12), and that must not fill the shard.
#[test]
fn final_payments_leave_memory_despite_duplicate_responses() {
    for times in [1, 2] {
        let (peak, rejected) = steady_load(times);
        assert!(peak < 50 && rejected == 0, "{times} times: {peak} in memory, {rejected} rejected");
    }
}

/// A final payment leaves nothing behind in the leader. In particular, its queries leave no timer
/// for its `time_expire`, which may be a week later.
#[test]
fn payments_that_have_ended_leave_no_timers_behind() {
    let mut world = World::new();
    for index in 0..2_000 {
        let time_expire_ms = (world.now.wall_us + 7 * 86_400 * SECOND) / 1000;
        let pay = world.pay_input(&format!("n{index}"), 100);
        world.feed(Input::Pay(PayInput { time_expire_ms, notify: false, ..pay }));
        world.run_until_idle();
        let charge = world.sent(Operation::Charge);
        world.respond(&charge, ChannelStatus::Pending);
        world.advance(10 * SECOND);
        let query = world.sent(Operation::Query);
        world.respond(&query, ChannelStatus::Success);
    }
    world.advance(3_600 * SECOND);
    let timers = stale_timers(&mut world);
    assert!(timers < 1_000, "{timers} timers, an hour after the last of 2,000 payments ended");
}

#[test]
fn a_backlog_that_ends_at_once_leaves_few_timers() {
    for count in 200..204 {
        let mut slow = channel(1);
        slow.payer_plan_us = vec![300 * SECOND];
        let mut world = World::with(config(vec![slow]));
        let charges = Vec::from_iter((0..count).map(|index| {
            let pay = world.pay_input(&format!("n{index}"), 100);
            world.feed(Input::Pay(PayInput { notify: false, ..pay }));
            world.run_until_idle();
            let charge = world.sent(Operation::Charge);
            world.respond(&charge, ChannelStatus::Pending);
            world.advance(1_000);
            charge
        }));
        charges.iter().for_each(|charge| world.respond(charge, ChannelStatus::Success));
        world.advance(20 * SECOND);
        let timers = stale_timers(&mut world);
        assert!(timers < 70, "{timers} timers after {count} payments");
    }
}

fn stale_timers(world: &mut World) -> usize {
    assert_eq!(world.engine.stats().open, 0);
    let mut timers = 0;
    while let Some(due) = world.engine.next_due() {
        world.jump(due);
        world.feed(Input::Tick);
        timers += 1;
    }
    timers
}
