//! Tests of attempts that the switch abandons because their offer was lost
//! (docs/internals/state-machine.md, C16). The payer may still find Alipay's order (the trade) in
//! the wallet, so the switch must close or refund it.
//!
//! The leader sends a close and a query in rounds, at most 60 s apart until the trade expires. In
//! these tests, a request can be in transit for 60 s. The trade counts as expired after 720 s: the
//! payment's 600 s, and twice that transit time.

use super::*;
use crate::tests::rules::cards::restart_from_checkpoint;
use protocol::channel::ChannelStatus::{NotFound, Pending, Reversed, Success, Unavailable};
use switch_channel::alipay;

/// The first attempt's response is lost, its close fails, and the second attempt is paid.
fn paid_on_second_attempt() -> World {
    // The channel follows Alipay's contract. "wechatpay" only names its account set, because
    // `put_account` always assigns to that set. The account's number is arbitrary.
    let channel = provider(1).under_contract("wechatpay", &alipay::ORDER.contract, String::new());
    let mut world = World::with(config(vec![channel]));
    world.put_account(None, "1900000109").unwrap();
    let pay = crate::input::PayInput { notify: false, ..world.pay_input("a", 100) };
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    for operation in [Operation::Charge, Operation::Reverse] {
        let send = world.sent(operation);
        world.evidence(send.operation, Evidence::Lost);
    }
    let second = world.sent(Operation::Charge);
    offer(&mut world, &second, "second");
    world.respond(&second, Success);
    world.evict();
    world
}

/// Responds to closes and queries, and approves refunds. Returns the numbers of closes and refunds.
fn run(world: &mut World, seconds: u64, close: ChannelStatus, query: ChannelStatus) -> (u32, u32) {
    let (mut closes, mut refunds) = (0, 0);
    for _ in 0..seconds {
        world.advance(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            assert_eq!(send.request.charge_no, charge_no("a", 1));
            let status = match send.operation.operation {
                Operation::Reverse => {
                    closes += 1;
                    close
                }
                Operation::FollowUp => {
                    refunds += 1;
                    Success
                }
                _ => query,
            };
            world.respond(&send, status);
        }
    }
    (closes, refunds)
}

/// Asserts that the rounds have ended, and that the payment is paid and no longer open.
fn assert_is_over(world: &mut World) {
    assert_eq!(run(world, 100, Unavailable, Pending), (0, 0));
    assert_eq!((world.query("a").state, world.engine.stats().open), (OrderState::Paid, 0));
    world.assert_follower_agrees();
}

#[test]
fn any_leader_retries_the_close_until_the_trade_is_closed_absent_or_refunded() {
    type Change = fn(&mut World);
    let changes: [Change; 4] =
        [|_| {}, |it| it.hand_over(false), |it| it.crash_at(it.log.len()), restart_from_checkpoint];
    for change in changes {
        for (close, query) in [
            (Reversed, Pending),
            (Unavailable, Reversed),
            (NotFound, NotFound),
            (Unavailable, Success),
        ] {
            let world = &mut paid_on_second_attempt();
            change(world);
            // For 60 s the request that creates the trade may still arrive, so "not found" proves
            // nothing yet.
            run(world, 50, NotFound, NotFound);
            // The closes fail, and 200 s hold at least three rounds.
            assert!(run(world, 200, Unavailable, Pending).0 >= 3);
            // 130 s would hold two rounds, but the first ends the trade. A paid trade is refunded.
            assert_eq!(run(world, 130, close, query), (1, u32::from(query == Success)));
            assert_is_over(world);
        }
    }
}

#[test]
fn an_expired_trade_needs_a_response_or_else_an_operator() {
    // After expiry, even "pending" ends the rounds. Without a response, they end after the
    // channel's `manual_after_us` (7,200 s) and a last pause of up to a quarter of that. The alarm
    // `Unverified` then asks an operator to check whether the trade was paid.
    for (query, seconds) in [(Pending, 130), (Unavailable, 9_200)] {
        let world = &mut paid_on_second_attempt();
        // One second before it expires, the trade still counts as open at its channel.
        run(world, 719, Unavailable, query);
        assert_eq!(world.engine.channel_uses()[0].open, 1);
        assert!(run(world, seconds, Unavailable, query).0 > 0);
        assert_eq!(has_alarm(world, AlarmKind::Unverified), query == Unavailable);
        assert_is_over(world);
    }
}

#[test]
fn a_refund_waits_until_the_end_of_an_abandoned_trade_is_committed() {
    let world = &mut paid_on_second_attempt();
    let close = next(world, Operation::Reverse);
    world.sent(Operation::Query);
    // This response proposes the record that ends the trade and lets the payment leave memory.
    world.respond_uncommitted(&close, Reversed);
    world.refund("a", "r", 40);
    world.run_until_idle();
    assert_eq!(world.sent(Operation::FollowUp).request.charge_no, charge_no("a", 2));
    world.assert_follower_agrees();
}
