//! Shares after a restore.

use super::alipay::{USER, paid, paid_at, queries_say, state};
use super::*;
use crate::Slice;
use crate::input::{AdminCommand, QueryRefundInput};
use crate::tests::rules::resolve::{polls::wallet, throttled::serve};

fn query(world: &mut World, payment: &str) -> Code {
    let OrderInput { origin, order, digest, .. } = world.order_input(payment, kind::QUERY_SHARE);
    world.give(Input::QueryRefund(QueryRefundInput {
        origin,
        order,
        digest,
        out_refund_no: OutRefundNo::parse(b"s").unwrap(),
        watch: true,
        known_state: None,
        prepaid: false,
    }));
    world.refund_reply(origin.waiter.correlation).unwrap().code
}

/// Restores the whole log, and ends the hold.
fn restore(world: &mut World) {
    world.settle();
    world.restore_with_hold(world.log.len());
    world.command(AdminCommand::ReleaseChannels { keep_held: true }).unwrap();
}

#[test]
fn an_unknown_share_is_not_denied_after_its_restored_payment_was_reversed() {
    let channel = ChannelConfig { sharing: true, ..wallet() };
    let world = &mut world_with(vec![channel]);
    world.jump(RESTORABLE);
    pay_tagged(world);
    world.sent(Operation::Charge);
    restore(world);
    world.reverse("a");
    world.settle();
    serve(world, 100, |world, send| match send.operation.operation {
        Operation::Reverse => world.answer(send, ChannelStatus::Unavailable),
        Operation::QueryRefund => world.answer(send, NotFound),
        _ => world.answer(send, Success),
    });
    assert_eq!(world.view("a").state, protocol::code::OrderState::Closed);
    assert_eq!(query(world, "a"), Code::ChannelUnavailable);
}

#[test]
fn an_unknown_share_of_an_older_payment_is_never_denied() {
    for (mut world, receiver) in [(paid(), USER), (frozen(), STORE)] {
        let world = &mut world;
        world.jump(RESTORABLE);
        assert_eq!(query(world, "a"), Code::RefundNotFound);
        restore(world);
        assert_eq!(query(world, "a"), Code::ChannelUnavailable);
        for channel in 1..=world.config.channels.len() as u16 {
            world.command(full_import(channel, Vec::new())).unwrap();
            world.command(AdminCommand::FinishRestore { channel }).unwrap();
        }
        assert_eq!(query(world, "a"), Code::ChannelUnavailable);
        world.nothing_sent();
        request(world, "s", 30, receiver);
        responds(world, SHARE, Success);
        assert_eq!(query(world, "a"), Code::Ok);

        let new = PayInput { flags: PayFlags::SHARING, ..world.pay_input("b", 100) };
        world.give(Input::Pay(new));
        world.settle();
        assert_eq!(query(world, "b"), Code::RefundNotFound);
    }
}

#[test]
fn without_a_window_a_later_payment_may_be_the_retry_of_a_shared_one() {
    let world = &mut world_with(vec![sharing(1)]);
    world.restore_at(world.log.len());
    pay_tagged(world);
    assert_eq!(query(world, "a"), Code::ChannelUnavailable);
}

#[test]
fn a_share_that_is_open_in_the_backup_is_only_queried_whatever_the_clocks_say() {
    // The time of this restore is before one share, and after the other.
    for (mut world, receiver) in [(paid(), USER), (frozen(), STORE)] {
        let world = &mut world;
        request(world, "s", 30, receiver);
        world.settle();
        world.restore_at(world.log.len());
        restart_from_checkpoint(world);
        let throttled = next(world, Operation::QueryRefund);
        world.evidence(throttled.operation, Evidence::TurnedAway { advice: None });
        request(world, "s", 30, receiver);
        assert_eq!(queries_say(world, NotFound), RefundState::Manual);
        world.hand_over(false);
        let blocks = world.log.len();
        assert_eq!((queries_say(world, NotFound), world.log.len()), (RefundState::Manual, blocks));
        assert_eq!(queries_say(world, Success), RefundState::Success);
    }
}

#[test]
fn a_restore_below_level_13_counts_before_and_after_the_rise() {
    let released = Level::known(12).unwrap();
    for level in [released, Level::NEWEST] {
        let world = &mut paid_at(released);
        request(world, "s", 30, USER);
        restore(world);
        request(world, "later", 30, USER);
        world.settle();
        world.raise(level);
        let sent = serve_missing(world);
        assert!(sent.contains(&2) && !sent.contains(&1), "{sent:?}");
        assert_eq!(state(world), RefundState::Manual);
        world.assert_follower_agrees();
    }
}

/// Finds nothing for an hour. Returns the ordinals of the follow-ups that were sent.
fn serve_missing(world: &mut World) -> Vec<u8> {
    let mut sent = Vec::new();
    for _ in 0..3_600 {
        for send in std::mem::take(&mut world.out.sends) {
            let executes = send.operation.operation == Operation::Refund;
            sent.extend(executes.then_some(send.operation.ordinal));
            world.answer(&send, if executes { Success } else { NotFound });
        }
        world.pass(SECOND);
    }
    sent
}

#[test]
fn a_finish_that_is_open_in_the_backup_is_sent() {
    let world = &mut paid();
    share(world, "f", 0);
    restore(world);
    assert_eq!((serve_missing(world), state(world)), (vec![1], RefundState::Success));
}

#[test]
fn a_checkpoint_from_before_the_restore_lacks_its_marks() {
    let world = &mut paid();
    request(world, "s", 30, USER);
    world.settle();
    let (hash, mut block) = (world.engine.state_hash(), Vec::new());
    world.give(Input::StepDown);
    world.engine.begin_checkpoint(&mut |_| {});
    crate::record::Record::FirstId(5_000).append(world.now.wall_us, &mut block);
    world.apply(&block);
    let mut slices = std::iter::repeat_with(|| world.engine.checkpoint_slice(9, &mut |_| {}));
    assert_eq!(slices.find(|it| *it != Slice::More), Some(Slice::Done { hash }));
}

#[test]
fn without_a_window_the_share_of_a_retried_payment_is_a_repeat() {
    let world = &mut super::alipay::seller();
    super::alipay::allow(world, true);
    world.restore_at(world.log.len());
    pay_tagged(world);
    let charge = world.sent(Operation::Charge);
    world.answer(&charge, Success);
    assert_eq!(query(world, "a"), Code::ChannelUnavailable);
    request(world, "s", 30, USER);
    assert!(responds(world, SHARE, Success).service.unwrap().again);
}
