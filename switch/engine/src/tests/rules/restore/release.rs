//! Tests of the release of all channels, which `payswitch restore` drains (takes out of use). These
//! logs have no restore window, as below format level 9.

use super::*;
use crate::input::{AdminCommand, AdminInput, Input};
use crate::record::{ChannelDrain, Record};

const RESUME: AdminCommand = AdminCommand::ResumeRestore;

fn commit(world: &mut World, drains: impl IntoIterator<Item = ChannelDrain>) {
    for drain in drains {
        Record::ChannelDrain(drain).append(world.now.wall_us, &mut world.out.block);
    }
    world.run_until_idle();
}

fn restored() -> World {
    let mut world = world_of(|_| {});
    commit(&mut world, [1, 2].map(ChannelDrain::until_release));
    world
}

fn command(world: &mut World, command: AdminCommand) -> Result<String, String> {
    world.feed(Input::Admin(AdminInput { ticket: 7, operator: short("anna"), command }));
    world.run_until_idle();
    let (ticket, result) = world.out.admin.pop().unwrap();
    assert_eq!(ticket, 7);
    result.map_err(|why| why.to_string())
}

fn assert_closed(world: &mut World) {
    let request = world.pay("a", 100);
    world.run_until_idle();
    assert_eq!(world.take_reply(request).map(|it| it.code()), Some(Code::ChannelUnavailable));
    world.assert_nothing_sent();
}

fn drained(world: &World) -> [bool; 2] {
    [1, 2].map(|channel| world.engine.is_drained(channel))
}

#[test]
fn no_channel_is_used_until_all_are_released() {
    let mut world = restored();
    assert_closed(&mut world);
    let single = command(&mut world, AdminCommand::DrainChannel { channel: 2, drained: false });
    assert!(single.unwrap_err().contains("restore resume"));
    // A failover has cut off the rest of a release.
    commit(&mut world, [ChannelDrain { operator: short("anna"), channel: 1, drained: false }]);
    assert_closed(&mut world);
    assert_eq!(command(&mut world, RESUME).unwrap(), "the channels are released");
    world.paid("a", 100);
    assert!(command(&mut world, RESUME).unwrap().contains("nothing to resume"));
    world.assert_follower_agrees();
}

#[test]
fn an_operators_drain_from_before_or_after_the_restore_outlasts_the_release() {
    let drain = AdminCommand::DrainChannel { channel: 1, drained: true };
    let (mut before, mut after) = (world_of(|_| {}), restored());
    command(&mut before, drain.clone()).unwrap();
    commit(&mut before, [1, 2].map(ChannelDrain::until_release));
    command(&mut after, drain).unwrap();
    for mut world in [before, after] {
        assert_closed(&mut world);
        command(&mut world, RESUME).unwrap();
        assert_eq!(drained(&world), [true, false]);
    }
}

#[test]
fn a_hold_without_a_window_outlasts_the_resume_and_ends_with_an_undrain() {
    let mut world = restored();
    commit(&mut world, ChannelDrain::hold(2));
    for _ in 0..2 {
        command(&mut world, RESUME).unwrap();
        assert_eq!(drained(&world), [false, true]);
    }
    command(&mut world, AdminCommand::DrainChannel { channel: 2, drained: false }).unwrap();
    assert_eq!(drained(&world), [false, false]);
}
