//! Tests that a new leader takes over open payments in slices, one per step
//! (docs/internals/state-machine.md, C7).

use super::adapters::world_with;
use super::polls::{unpaid, wallet};
use super::*;
use crate::Action;
use crate::input::{Input, PayInput};
use crate::order::PayFlags;
use protocol::channel::ChannelStatus::Success;
use protocol::code::OrderState;
use std::time::Instant;

fn with_unpaid(count: usize, slice: usize) -> (World, Send) {
    let mut world = world_with(vec![wallet()]);
    (world.engine.config.leader_change_batch, world.engine.config.orders_max) = (slice, 2_000_000);
    let last = (0..count).map(|at| unpaid(&mut world, &format!("o{at}"), 1_800)).last();
    (world, last.unwrap())
}

#[test]
fn each_step_takes_over_one_slice() {
    let (mut world, _) = with_unpaid(25, 10);
    world.hand_over(false);
    for count in [10, 20, 25] {
        assert_eq!(world.engine.stats().in_doubt, count);
        assert_eq!(world.engine.next_due() == Some(world.now.mono_us), count < 25);
        world.feed(Input::Tick);
    }
}

#[test]
fn a_step_down_clears_one_slice_a_step_and_the_rest_before_it_leads_again() {
    let (mut world, _) = with_unpaid(35, 10);
    // A payment's case is the leader's task of finding its outcome. `u32::MAX` means none.
    let with_case = |it: &World| {
        (1..=35).filter(|at| it.engine.state.orders[*at].live.case != u32::MAX).count()
    };
    world.feed(Input::StepDown);
    assert_eq!((with_case(&world), world.engine.next_due()), (25, Some(world.now.mono_us)));
    world.feed(Input::Tick);
    assert_eq!(with_case(&world), 15);
    world.term += 1;
    world.lead();
    assert_eq!((with_case(&world), world.engine.stats().in_doubt), (10, 10));
}

#[test]
fn an_input_takes_over_its_payment_first() {
    let (mut world, last) = with_unpaid(25, 1);
    world.hand_over(false);
    world.respond(&last, Success);
    assert_eq!(world.view("o24").state, OrderState::Paid);
    world.close("o23");
    world.run_until_idle();
    world.sent(Operation::Reverse);
    world.act("o22", Action::Close).unwrap();
    world.sent(Operation::Reverse);
    world.advance(SECOND);
    assert_eq!(world.engine.stats().in_doubt, 24);
    world.assert_nothing_sent();
}

#[test]
fn a_forwarded_response_is_expected_from_the_start() {
    let (mut world, _) = with_unpaid(25, 1);
    let charge = world.pay_until_sent("a", 100);
    world.feed(Input::StepDown);
    world.engine.expect_responses([charge.operation].into_iter());
    world.term += 1;
    world.lead();
    assert_eq!(world.engine.stats().channels[0].in_flight, 1);
}

#[test]
fn limits_that_count_open_payments_hold_meanwhile() {
    let mut config = config(vec![ChannelConfig { authorise_max_us: 3_600 * SECOND, ..channel(1) }]);
    (config.orders_max, config.leader_change_batch) = (12, 1);
    let mut world = World::with(config);
    let authorise = |world: &mut World, id: &str| {
        let pay = PayInput { flags: PayFlags::AUTHORISE, ..world.pay_input(id, 100) };
        world.feed(Input::Pay(pay));
        world.run_until_idle();
        world.order_reply(pay.origin.waiter.correlation).map(|reply| reply.code)
    };
    assert_eq!(["a", "b", "c"].map(|id| authorise(&mut world, id)), [None; 3]);
    world.hand_over(false);
    assert_eq!(authorise(&mut world, "d"), Some(Code::NotLeader));
    world.out.sends.clear();
    world.pay_until_sent("ordinary", 100);
    world.advance(SECOND / 10);
    assert_eq!(authorise(&mut world, "d"), Some(Code::CapacityReached));
}

mod long {
    use super::*;

    /// Prints the longest steps, with `--nocapture`.
    #[test]
    #[ignore = "needs 500 MB"]
    fn half_a_million_open_orders_change_their_leader() {
        let (mut world, _) = with_unpaid(500_000, 0);
        // Old open orders are kept apart, where a walk over them is slowest.
        world.evict();
        let timed = |world: &mut World, step: &dyn Fn(&mut World)| {
            let start = Instant::now();
            step(world);
            start.elapsed()
        };
        for slice in [512, 512, usize::MAX] {
            world.engine.config.leader_change_batch = slice;
            let list = timed(&mut world, &|it| drop(it.engine.first_sends(it.now)));
            let step_down = timed(&mut world, &|it| it.feed(Input::StepDown));
            while world.engine.next_due().is_some() {
                world.feed(Input::Tick);
            }
            world.term += 1;
            let mut steps = vec![timed(&mut world, &World::lead)];
            while world.engine.stats().in_doubt < 500_000 {
                steps.push(timed(&mut world, &|it| it.feed(Input::Tick)));
            }
            assert_eq!(steps.len(), 500_000_usize.div_ceil(slice));
            let (longest, all) = (steps.iter().max(), steps.iter().sum::<std::time::Duration>());
            println!("list {list:?}, step-down {step_down:?}, takeover {all:?}, step {longest:?}");
        }
    }
}
