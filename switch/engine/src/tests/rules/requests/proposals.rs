//! Tests that no response depends on an uncommitted proposal, and that no cancel is lost
//! (docs/internals/state-machine.md, C4).

use super::*;
use crate::Input;
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState};

/// Runs `send`, which proposes refunds or a reversal of a payment of 100 (limit: two refunds) and
/// makes one more request. That gets `code` if the proposals commit, and is redirected if not.
fn check(send: impl Fn(&mut World) -> u64, code: Code) {
    for commits in [true, false] {
        let mut config = config(vec![channel(1)]);
        config.refunds_per_order_max = 2;
        let mut world = World::with(config);
        world.paid("a", 100);
        let request = send(&mut world);
        assert!(world.take_reply(request).is_none(), "{code:?} is told before the commit");
        if commits {
            world.run_until_idle();
        } else {
            world.hand_over(false);
        }
        let reply = world.out.replies.iter().find(|reply| reply.waiter.correlation == request);
        assert_eq!(reply.expect("a response").code(), if commits { code } else { Code::NotLeader });
    }
}

#[test]
fn a_reversal_is_rejected_with_has_refund_only_after_the_refund_commits() {
    let send = |world: &mut World| {
        world.refund("a", "r1", 10);
        world.reverse("a")
    };
    check(send, Code::HasRefund);
}

#[test]
fn order_cancelling_does_not_rest_on_a_proposal() {
    let send = |world: &mut World| {
        world.reverse("a");
        world.refund("a", "r1", 10)
    };
    check(send, Code::OrderCancelling);
}

#[test]
fn refund_too_many_does_not_rest_on_a_proposal() {
    let send = |world: &mut World| ["r1", "r2", "r3"].map(|no| world.refund("a", no, 10))[2];
    check(send, Code::RefundTooMany);
}

#[test]
fn refund_exceeds_paid_does_not_rest_on_a_proposal() {
    let send = |world: &mut World| ["r1", "r2"].map(|no| world.refund("a", no, 60))[1];
    check(send, Code::RefundExceedsPaid);
}

/// Invariant 22: a cancel that got `OK` takes effect. The switch's own decision to reverse must not
/// hide a merchant's cancel that is being written.
#[test]
fn giving_up_does_not_hide_a_proposed_cancel() {
    let promises_nothing = ChannelConfig { max_msg_life_us: 0, ..channel(1) };
    let mut world = World::with(config(vec![promises_nothing]));
    let charge = world.pay_until_sent("a", 100);
    world.advance(3 * 3_600 * SECOND);
    assert_eq!(world.view("a").state, OrderState::Manual);
    let queries = std::mem::take(&mut world.out.sends);
    world.respond_uncommitted(&queries[0], ChannelStatus::NotFound);
    let reopened = world.propose();
    world.wait_us = 1_000;
    let closing = world.close("a");
    world.jump(world.now.mono_us + 2_000);
    world.feed(Input::Tick);
    world.apply(&reopened);
    world.respond_uncommitted(&queries[1], ChannelStatus::NotFound);
    world.respond_uncommitted(&charge, ChannelStatus::Success);
    world.run_until_idle();
    let reply = world.order_reply(closing).expect("a response");
    assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Processing));
    assert_ne!(world.view("a").state, OrderState::Paid, "and nothing goes back");
}
