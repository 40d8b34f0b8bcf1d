//! Numbers and ids keep their meaning when the end of the log is lost (C18).

use super::driver::*;
use crate::config::{ChannelConfig, Rules};
use crate::input::{AdminCommand, AdminInput, Input, Operation, OrderInput, Waiter};
use crate::record::Record;
use crate::{Engine, GivenUpEvents, Level, first_id};
use protocol::channel::{ChannelStatus, hashed_refund_number, order_digest};
use protocol::code::Code;
use protocol::id::{ChannelNo, OutRefundNo, ShortText, TransactionId};
use protocol::message::{Event, OrderRef, kind};
use std::collections::{BTreeSet, HashMap};

const SUBSCRIBER: Waiter =
    Waiter { connection: 1, stream: 1, kind: kind::SUBSCRIBE, correlation: 1 };

fn hashing(number: u16) -> ChannelConfig {
    ChannelConfig {
        rules: Rules { hashed_refund_numbers: true, ..Rules::NATIVE },
        ..channel(number)
    }
}

/// Refunds a part of payment "a", and returns the number that the channel saw.
fn refund(world: &mut World, out_refund_no: &str) -> ChannelNo {
    world.refund("a", out_refund_no, 10);
    world.settle();
    let send = world.sent(Operation::Refund);
    world.answer(&send, ChannelStatus::Success);
    send.request.refund_no.expect("numbered")
}

/// Goes on from a backup of so many blocks, with ids from `first` on.
fn restore(world: &mut World, blocks: usize, first: u64) {
    world.crash_at(blocks);
    Record::FirstId(first).append(world.now.wall_us, &mut world.out.block);
    world.settle();
    world.give(Input::Subscribe { waiter: SUBSCRIBER, gateway: 1 });
}

fn events(world: &mut World) -> Vec<Event> {
    world.pass(SECOND);
    world.out.events.drain(..).map(|(_, event, _)| event).collect()
}

/// The number of the payment that has this id.
fn find(world: &mut World, id: TransactionId) -> Result<String, Code> {
    let order = OrderRef::TransactionId(id);
    let query = OrderInput { order, digest: [0; 16], ..world.order_input("-", kind::QUERY) };
    world.give(Input::Query(query));
    let reply = world.order_reply(query.origin.waiter.correlation).expect("answered");
    if reply.code == Code::Ok { Ok(reply.out_trade_no.to_string()) } else { Err(reply.code) }
}

#[test]
fn a_lost_refund_is_recognised_and_no_other_is_taken_for_it() {
    let mut world = World::with(config(vec![hashing(1)]));
    world.paid("a", 100);
    let backup = world.log.len();
    let lost = refund(&mut world, "r1");
    assert_eq!(lost.as_str()[..27], format!("{}R", &charge_no("a", 1).as_str()[..26]));
    assert_eq!(lost.as_str().len(), 32);
    world.crash_at(backup);
    assert_ne!(refund(&mut world, "r2"), lost);
    assert_eq!(refund(&mut world, "r1"), lost);
    world.assert_follower_agrees();
}

#[test]
fn a_payment_keeps_the_form_of_its_refund_numbers() {
    let level_4 = Level::known(4).expect("released");
    for (level, before, after, length) in [
        (level_4, hashing(1), hashing(1), 29),
        (Level::NEWEST, channel(1), hashing(1), 29),
        (Level::NEWEST, hashing(1), channel(1), 32),
    ] {
        let mut world = World::at_level(level, config(vec![before]), None);
        let pay = crate::input::PayInput { notify: false, ..world.pay_input("a", 100) };
        world.give(Input::Pay(pay));
        world.settle();
        let charge = world.sent(Operation::Charge);
        world.answer(&charge, ChannelStatus::Success);
        world.raise(Level::NEWEST);
        world.config = config(vec![after]);
        world.crash_at(world.log.len());
        world.forget();
        assert_eq!(world.engine.held(), 0);
        assert_eq!(refund(&mut world, "r1").as_str().len(), length);
    }
}

#[test]
fn the_form_is_that_of_the_channel_that_charged() {
    for (channels, length) in [([channel(1), hashing(2)], 32), ([hashing(1), channel(2)], 29)] {
        let mut world = World::with(config(channels.to_vec()));
        let first = world.charged("a", 100);
        world.answer(&first, ChannelStatus::Declined);
        let second = world.sent(Operation::Charge);
        world.answer(&second, ChannelStatus::Success);
        assert_eq!(refund(&mut world, "r1").as_str().len(), length);
        world.assert_follower_agrees();
    }
}

#[test]
fn a_refund_whose_number_collides_is_refused() {
    let (digest, mut seen) = (order_digest(&mch(), &no("a")), HashMap::new());
    let collides = |second: String| {
        let number = hashed_refund_number(&digest, &OutRefundNo::parse(second.as_bytes()).ok()?);
        seen.insert(number, second.clone()).map(|first| (first, second))
    };
    let (first, second) = (0..).map(|n| format!("r{n}")).find_map(collides).expect("25 bits");
    let mut world = World::with(config(vec![hashing(1)]));
    world.paid("a", 100);
    refund(&mut world, &first);
    let asked = world.refund("a", &second, 10);
    assert_eq!(world.refund_reply(asked).expect("answered").code, Code::IdempotencyConflict);
    assert_eq!(world.view("a").refunds.len(), 1);
}

#[test]
fn no_id_returns_when_one_backup_is_restored_twice() {
    let mut world = World::new();
    world.paid("a", 100);
    world.give(Input::Subscribe { waiter: SUBSCRIBER, gateway: 1 });
    let kept = events(&mut world)[0];
    let backup = world.log.len();
    let (mut payments, mut seen) = (vec![], BTreeSet::new());
    for (life, first) in [0, 5_000, 9_000].into_iter().enumerate() {
        if life > 0 {
            restore(&mut world, backup, first);
            let again = events(&mut world)[0];
            assert_eq!(
                (again.event_id, again.transaction_id),
                (kept.event_id, kept.transaction_id)
            );
        }
        let number = format!("new-{life}");
        world.paid(&number, 100);
        refund(&mut world, &number);
        for event in events(&mut world).iter().filter(|event| event.event_id != kept.event_id) {
            assert!(seen.insert(event.event_id), "{event:?}");
            world.give(Input::EventAck { event_id: event.event_id, waiter: SUBSCRIBER });
        }
        world.settle();
        assert_eq!(world.engine.stats().outbox, 1, "all but the first are acknowledged");
        world.forget();
        for lost in &payments {
            assert_eq!(find(&mut world, *lost), Err(Code::OrderNotFound));
        }
        payments.push(world.query(&number).transaction_id.expect("paid"));
        assert_eq!(find(&mut world, payments[life]), Ok(number));
        assert_eq!(find(&mut world, kept.transaction_id), Ok("a".into()));
    }
    assert_eq!(seen.len(), 6);
}

#[test]
fn moved_ids_outlive_a_checkpoint_and_being_given_up() {
    let mut world = World::new();
    let backup = world.log.len();
    restore(&mut world, backup, 5_000);
    world.paid("a", 100);
    let told = events(&mut world)[0];
    assert_eq!(told.transaction_id.sequence(), 5_000);
    world.pass(60 * SECOND);

    let mut chunks = Vec::new();
    let hash = world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    world.engine = Engine::restore(world.config.clone(), chunks).expect("whole");
    assert_eq!((world.engine.state_hash(), world.engine.next_id()), (hash, 5_001));
    world.lead();
    world.give(Input::Subscribe { waiter: SUBSCRIBER, gateway: 1 });
    world.out.events.clear();
    let command = AdminCommand::SendEventsAgain(GivenUpEvents::One(told.event_id));
    world.give(Input::Admin(AdminInput {
        ticket: 4,
        operator: ShortText::new(b"ops").unwrap(),
        command,
    }));
    world.settle();
    let again = events(&mut world)[0];
    assert_eq!((again.event_id, again.transaction_id), (told.event_id, told.transaction_id));
    world.give(Input::EventAck { event_id: told.event_id, waiter: SUBSCRIBER });
    world.settle();
    assert_eq!(world.engine.stats().outbox, 0);
}

#[test]
fn the_first_id_rises_with_the_clock_and_leaves_the_high_bits_free() {
    const YEAR_MS: u64 = 365 * 86_400_000;
    let now_ms = 57 * YEAR_MS;
    assert_eq!(first_id(now_ms + 1_000), first_id(now_ms).map(|first| first + 16_000));
    assert!(first_id(89 * YEAR_MS).is_some_and(|first| first < 1 << 44));
    assert_eq!([0, 56 * YEAR_MS, 92 * YEAR_MS].map(first_id), [None; 3]);
}

#[test]
fn the_acknowledgement_of_a_lost_event_takes_no_new_one() {
    let waiter = SUBSCRIBER;
    let told = |world: &mut World, number: &str| {
        world.give(Input::Subscribe { waiter, gateway: 1 });
        world.paid(number, 100);
        world.pass(SECOND);
        world.out.events.pop().expect("offered").1.event_id
    };
    let mut world = World::new();
    let backup = world.log.len();
    let lost = told(&mut world, "lost");
    world.crash_at(backup);
    Record::FirstId(5_000).append(world.now.wall_us, &mut world.out.block);
    world.settle();
    assert_ne!(told(&mut world, "new"), lost);
    world.give(Input::EventAck { event_id: lost, waiter });
    world.settle();
    assert_eq!(world.engine.stats().outbox, 1, "nobody has acknowledged the new event");
}

/// The response to the repeated order is lost, so no offer is shown and the payment fails.
#[test]
fn a_lost_order_that_was_paid_goes_back_when_it_is_sent_again() {
    let rules = switch_channel::wechatpay::ORDER.contract.rules;
    let orders = ChannelConfig { idempotent_pay: false, rules, ..channel(1) };
    let mut world = World::with(config(vec![orders]));
    let backup = world.log.len();
    restore(&mut world, backup, 5_000);
    let charge = world.charged("a", 100);
    world.evidence(charge.operation, crate::input::Evidence::Lost);
    world.sent(Operation::Reverse);
    let query = world.sent(Operation::Query);
    assert_eq!(world.sent(Operation::Charge).operation.ordinal, 2);
    world.answer(&query, ChannelStatus::Success);
    assert_eq!(world.sent(Operation::Refund).request.amount.minor(), 100);
}
