//! Memory follows the open payments, whatever the channel does (C17).

use super::driver::*;
use crate::input::{Input, Operation, PayInput};
use protocol::channel::ChannelStatus;

/// One block is always being written, and every answer comes so many `times`. Returns the most
/// payments in memory, and how many pays were refused.
fn steady_load(times: usize) -> (u64, usize) {
    let mut config = config(vec![channel(1)]);
    config.orders_max = 100;
    let mut world = World::with(config);
    let (mut most, mut refused) = (0, 0);
    for number in 0..300 {
        let written = world.propose();
        let pay = PayInput { notify: false, ..world.pay_input(&format!("n{number}"), 100) };
        world.give(Input::Pay(pay));
        refused += usize::from(world.order_reply(pay.origin.waiter.correlation).is_some());
        for charge in std::mem::take(&mut world.out.sends) {
            (0..times).for_each(|_| world.says(&charge, ChannelStatus::Success));
        }
        world.jump(world.now.mono_us + SECOND / 10);
        world.apply(&written);
        world.forget();
        most = most.max(world.engine.held());
    }
    (most, refused)
}

/// C17: settled payments leave memory, whatever is under way for other payments.
/// A channel may send any reply twice (WIRE 12), and that must not fill the shard.
#[test]
fn settled_payments_leave_memory_while_replies_come_twice() {
    for times in [1, 2] {
        let (most, refused) = steady_load(times);
        assert!(most < 50 && refused == 0, "{times} times: {most} in memory, {refused} refused");
    }
}

/// Memory follows what is open: a payment that has ended leaves nothing behind in the leader.
/// No question about it leaves a timer until its `time_expire`, which may be a week away.
#[test]
fn payments_that_have_ended_leave_no_timers_behind() {
    let mut world = World::new();
    for number in 0..2_000 {
        let time_expire_ms = (world.now.wall_us + 7 * 86_400 * SECOND) / 1000;
        let pay = world.pay_input(&format!("n{number}"), 100);
        world.give(Input::Pay(PayInput { time_expire_ms, notify: false, ..pay }));
        world.settle();
        let charge = world.sent(Operation::Charge);
        world.answer(&charge, ChannelStatus::Pending);
        world.pass(10 * SECOND);
        let question = world.sent(Operation::Query);
        world.answer(&question, ChannelStatus::Success);
    }
    world.pass(3_600 * SECOND);
    let timers = stale_timers(&mut world);
    assert!(timers < 1_000, "{timers} timers, an hour after the last of 2,000 payments ended");
}

#[test]
fn a_backlog_that_ends_at_once_leaves_few_timers() {
    for count in 200..204 {
        let mut slow = channel(1);
        slow.payer_plan_us = vec![300 * SECOND];
        let mut world = World::with(config(vec![slow]));
        let charges = Vec::from_iter((0..count).map(|number| {
            let pay = world.pay_input(&format!("n{number}"), 100);
            world.give(Input::Pay(PayInput { notify: false, ..pay }));
            world.settle();
            let charge = world.sent(Operation::Charge);
            world.answer(&charge, ChannelStatus::Pending);
            world.pass(1_000);
            charge
        }));
        charges.iter().for_each(|charge| world.answer(charge, ChannelStatus::Success));
        world.pass(20 * SECOND);
        let timers = stale_timers(&mut world);
        assert!(timers < 70, "{timers} timers after {count} payments");
    }
}

fn stale_timers(world: &mut World) -> usize {
    assert_eq!(world.engine.stats().open, 0);
    let mut timers = 0;
    while let Some(due) = world.engine.next_due() {
        world.jump(due);
        world.give(Input::Tick);
        timers += 1;
    }
    timers
}
