//! Tests of staff resending events that were already delivered (docs/internals/state-machine.md,
//! C25).

use super::*;
use crate::{Action, RejectKind};
use protocol::id::OutRefundNo;

fn resend(refund: Option<&str>) -> Action {
    let refund = refund.map(|id| OutRefundNo::parse(id.as_bytes()).unwrap());
    Action::Resend { refund, allows_new_id: false }
}

/// Acknowledges the new events, and returns all that the merchant sees of them.
fn receive(world: &mut World) -> Vec<String> {
    world.advance(SECOND / 100);
    let events = world.out.events.iter().map(|(_, event, parts)| format!("{event:?} {parts:?}"));
    let events = events.collect();
    acknowledge(world);
    events
}

fn paid() -> World {
    let mut world = default_world();
    world.feed(Input::Subscribe { waiter: subscriber(9), gateway: 1 });
    world.paid("a", 100);
    world
}

fn start_refund(world: &mut World, id: &str) -> crate::output::Send {
    world.refund("a", id, 10);
    world.run_until_idle();
    world.sent(Operation::FollowUp)
}

#[test]
fn staff_resend_the_same_event_from_memory_and_from_the_history() {
    let mut world = paid();
    let mut originals = vec![(None, receive(&mut world))];
    let sends = ["r1", "r2"].map(|id| (id, start_refund(&mut world, id)));
    for (id, send) in sends.iter().rev() {
        world.respond(send, ChannelStatus::Success);
        originals.push((Some(*id), receive(&mut world)));
    }
    for is_evicted in [false, true] {
        for (refund, original) in &originals {
            if is_evicted {
                world.evict();
            }
            // The second request is a double click.
            world.request_action("a", resend(*refund));
            assert_eq!(world.act("a", resend(*refund)), Ok(()));
            assert_eq!((original.len(), &receive(&mut world)), (1, original));
        }
    }
    assert_eq!(world.act("a", resend(Some("r3"))), Err(RejectKind::NoEvent));
}

#[test]
fn staff_resend_reaches_a_replica_that_has_evicted_the_payment() {
    let mut world = paid();
    let original = receive(&mut world);
    world.request_action("a", resend(None));
    let block = world.propose();
    world.feed(Input::StepDown);
    world.evict();
    assert_eq!(world.engine.resident_count(), 0);
    world.apply(&block);
    world.evict();
    assert_eq!(world.engine.resident_count(), 1, "the event needs its payment");
    world.assert_follower_agrees();
    world.term += 1;
    world.lead();
    world.feed(Input::Subscribe { waiter: subscriber(9), gateway: 1 });
    assert_eq!(receive(&mut world), original);
}

#[test]
fn staff_resend_never_guesses_an_id() {
    let mut world = paid();
    for send in ["r1", "r2"].map(|id| start_refund(&mut world, id)) {
        world.respond(&send, ChannelStatus::Success);
    }
    receive(&mut world);
    assert_eq!(world.act("a", resend(Some("r1"))), Err(RejectKind::EventAmbiguous));
    world.restore_at(world.log.len());
    assert_eq!(world.act("a", resend(None)), Err(RejectKind::EventIdLost));
    assert_eq!(world.act("a", Action::Resend { refund: None, allows_new_id: true }), Ok(()));
    assert_eq!(world.engine.stats().outbox, 1);
}
