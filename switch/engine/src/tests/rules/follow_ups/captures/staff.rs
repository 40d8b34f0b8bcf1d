//! Tests of captures and voids by staff (docs/internals/state-machine.md, C25).

use super::*;
use crate::{Action, AdminError, RejectKind};

fn capture_of(minor: i64) -> Action {
    Action::Capture(Amount::new(minor).unwrap(), cny())
}

#[test]
fn staff_capture_once_under_their_name() {
    let mut world = authorised(native());
    assert_eq!(world.act("b", capture_of(60)), Err(RejectKind::NoPayment));
    assert_eq!(world.act("a", capture_of(101)), Err(RejectKind::ExceedsAuthorised));
    world.request_action("a", capture_of(60));
    assert!(world.out.admin.is_empty() && world.proposed_json().contains(r#""operator":"mei""#));
    assert_eq!(world.act("a", capture_of(60)), Ok(()));
    assert_eq!(world.act("a", capture_of(70)), Err(RejectKind::CaptureDiffers));
    let send = next(&mut world, CAPTURE);
    assert_eq!(send.request.amount.minor(), 60);
    world.respond(&send, Success);
    assert_eq!(world.act("a", Action::Close), Err(RejectKind::AlreadyPaid));
    world.assert_nothing_sent();
    world.assert_follower_agrees();
}

#[test]
fn staff_lose_against_the_merchants_uncommitted_request() {
    let mut world = authorised(native());
    capture(&mut world, 60);
    assert_eq!(world.act("a", Action::Close), Err(RejectKind::NotFinal));
    next(&mut world, CAPTURE);

    let mut world = authorised(native());
    world.close("a");
    assert_eq!(world.act("a", capture_of(60)), Err(RejectKind::Cancelling));
    next(&mut world, REVERSE);
}

#[test]
fn staff_void_once_across_a_failover() {
    for kept in [false, true] {
        let mut world = authorised(native());
        world.request_action("a", Action::Close);
        assert!(world.proposed_json().contains(r#""operator":"mei""#));
        world.hand_over(kept);
        assert_eq!(world.out.admin.pop().unwrap().1, Err(AdminError::NotLeader));
        assert_eq!(world.act("a", Action::Close), Ok(()));
        let void = next(&mut world, REVERSE);
        world.respond(&void, Reversed);
        assert_eq!(world.view("a").state, Closed);
        world.assert_follower_agrees();
    }
}

#[test]
fn staff_change_nothing_during_a_restores_hold() {
    let mut world = native();
    world.jump(RESTORABLE);
    let mut world = authorised(world);
    world.restore_with_hold(world.log.len());
    for action in [capture_of(60), Action::Close] {
        assert_eq!(world.act("a", action), Err(RejectKind::OnHold));
    }
}
