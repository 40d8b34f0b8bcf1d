//! Tests of attempts that the switch abandons because their offer was lost
//! (docs/internals/state-machine.md, C16). The payer may still find Alipay's order (the trade) in
//! the wallet, so the switch must close or refund it.

use super::*;
use crate::Level;
use crate::tests::rules::cards::restart_from_checkpoint;
use protocol::channel::ChannelStatus::{NotFound, Pending, Reversed, Success, Unavailable};
use switch_channel::alipay;

/// The first attempt's response is lost, its close fails, and the second attempt is paid.
fn paid_again(level: Level) -> World {
    let channel = provider(1).under_contract("wechatpay", &alipay::ORDER.contract, String::new());
    let mut world = World::at_level(level, config(vec![channel]), None);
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
                Operation::Refund => {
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

fn assert_is_over(world: &mut World) {
    assert_eq!(run(world, 100, Unavailable, Pending), (0, 0));
    assert_eq!((world.query("a").state, world.engine.stats().open), (OrderState::Paid, 0));
    world.assert_follower_agrees();
}

#[test]
fn any_leader_retries_the_close_until_the_trade_is_closed_absent_or_refunded() {
    type Change = fn(&mut World);
    let changes: [(Level, Change); 5] = [
        (Level::known(11).unwrap(), |_| {}),
        (Level::NEWEST, |_| {}),
        (Level::NEWEST, |it| it.hand_over(false)),
        (Level::NEWEST, |it| it.crash_at(it.log.len())),
        (Level::NEWEST, restart_from_checkpoint),
    ];
    for (level, change) in changes {
        for (close, query) in [
            (Reversed, Pending),
            (Unavailable, Reversed),
            (NotFound, NotFound),
            (Unavailable, Success),
        ] {
            let world = &mut paid_again(level);
            change(world);
            // The request that creates the trade may still arrive.
            run(world, 50, NotFound, NotFound);
            assert!(run(world, 200, Unavailable, Pending).0 >= 3);
            assert_eq!(run(world, 130, close, query), (1, u32::from(query == Success)));
            assert_is_over(world);
        }
    }
}

#[test]
fn an_expired_trade_needs_a_response_or_else_an_operator() {
    for (query, seconds) in [(Pending, 130), (Unavailable, 9_200)] {
        let world = &mut paid_again(Level::NEWEST);
        run(world, 719, Unavailable, query);
        assert_eq!(world.engine.channel_uses()[0].open, 1);
        assert!(run(world, seconds, Unavailable, query).0 > 0);
        assert_eq!(has_alarm(world, AlarmKind::Unverified), query == Unavailable);
        assert_is_over(world);
    }
}

#[test]
fn a_refund_waits_for_the_record_that_lets_its_payment_leave_memory() {
    let world = &mut paid_again(Level::NEWEST);
    let close = next(world, Operation::Reverse);
    world.sent(Operation::Query);
    world.respond_uncommitted(&close, Reversed);
    world.refund("a", "r", 40);
    world.run_until_idle();
    assert_eq!(world.sent(Operation::Refund).request.charge_no, charge_no("a", 2));
    world.assert_follower_agrees();
}
