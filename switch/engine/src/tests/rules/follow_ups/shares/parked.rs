//! Tests of parked profit shares (docs/internals/state-machine.md, C21). A share is logged as
//! parked while it waits, and a record unparks it just before it is sent. A new leader therefore
//! knows that a parked share is unsent.

use super::alipay::{USER, paid, state};
use super::*;

fn waiting(mut world: World) -> World {
    request(&mut world, "s", 30, USER);
    world.run_until_idle();
    world
}

/// Advances the clock to the end of the share's wait, and commits nothing.
fn propose_unparking(world: &mut World) {
    world.jump(world.now.mono_us + 60 * SECOND);
    world.feed(Input::Tick);
    world.assert_nothing_sent();
}

/// Declines the share. That is final, because no earlier request (copy) can have been paid.
#[track_caller]
fn first_copy_fails(world: &mut World) {
    assert!(!responds(world, SHARE, Declined).provider.unwrap().may_be_retry);
    assert_eq!(state(world), RefundState::Failed);
    world.assert_follower_agrees();
}

#[test]
fn the_first_rejection_is_final_after_any_change_of_leader() {
    let changes: [fn(&mut World); 3] =
        [|it| it.hand_over(false), |it| it.crash_at(it.log.len()), restart_from_checkpoint];
    for change in changes {
        let world = &mut paid();
        request(world, "s", 30, USER);
        world.commit();
        change(world);
        first_copy_fails(world);
        assert_eq!(share(world, "f", 0), Code::Ok);
    }
}

#[test]
fn an_unparked_share_counts_as_sent_although_the_next_leaders_clock_is_behind() {
    let world = &mut waiting(paid());
    propose_unparking(world);
    world.now.wall_us -= 50 * SECOND;
    world.hand_over(true);
    responds(world, QUERY_SHARE, NotFound);
    assert!(responds(world, SHARE, Declined).provider.unwrap().may_be_retry);
    assert_eq!(state(world), RefundState::Processing);
}

#[test]
fn a_share_whose_copy_had_no_effect_is_parked_again() {
    for evidence in [Evidence::NotSent, Evidence::Throttled { by_provider: true }] {
        let world = &mut waiting(paid());
        let copy = next(world, Operation::FollowUp);
        world.evidence(copy.operation, evidence);
        world.hand_over(false);
        first_copy_fails(world);
    }
    let world = &mut waiting(paid());
    propose_unparking(world);
    world.feed(Input::ChannelUp { channel: 1, up: false });
    world.run_until_idle();
    world.hand_over(false);
    first_copy_fails(world);
}

#[test]
fn only_the_share_whose_turn_it_is_gets_unparked() {
    for (share_spacing_us, bulk_in_flight_max) in [(3 * SECOND, 1_000), (0, 1)] {
        let world = &mut waiting(paid());
        request(world, "t", 30, USER);
        world.run_until_idle();
        let channel = &mut world.config.channels[0];
        channel.rules.share_spacing_us = share_spacing_us;
        channel.bulk_in_flight_max = bulk_in_flight_max;
        world.crash_at(world.log.len());
        propose_unparking(world);
        assert_eq!(world.out.block_records, 1);
        responds(world, SHARE, Success);
        responds(world, SHARE, Success);
    }
}
