//! A wallet's responses between 5 and 15 seconds (C11).

use super::offers::{orders, qr_code};
use super::services::{next, service, world_with};
use super::*;
use crate::input::Obstacle;
use protocol::channel::ChannelStatus;
use protocol::code::OrderState;

fn with_grace(channel: ChannelConfig) -> ChannelConfig {
    ChannelConfig { reply_timeout_us: 15 * SECOND, reply_grace_us: 10 * SECOND, ..channel }
}

fn charged_at(channel: ChannelConfig) -> (World, Send) {
    let mut world = world_with(vec![with_grace(channel)]);
    let charge = world.charged("a", 100);
    (world, charge)
}

#[test]
fn an_offer_is_used_until_the_timeout_and_a_successor_would_wait_as_long() {
    for (seconds, state) in
        [(4, OrderState::WaitPayer), (14, OrderState::WaitPayer), (15, OrderState::Processing)]
    {
        let (mut world, charge) = charged_at(orders(1));
        world.pass(seconds * SECOND);
        let listed = world.engine.first_sends(world.now)[0];
        assert_eq!(listed.due_us == charge.since_us + 15 * SECOND, state == OrderState::WaitPayer);
        let (charge_no, offer) = (charge.request.charge_no, qr_code("code"));
        world.evidence(charge.operation, Evidence::Offered { charge_no, offer });
        assert_eq!(world.view("a").state, state);
    }
}

#[test]
fn a_slow_barcode_is_queried_as_early_as_ever_but_never_resent() {
    let (mut world, charge) = charged_at(ChannelConfig { idempotent_pay: true, ..service(1) });
    let query = next(&mut world, Operation::Query);
    assert_eq!(query.since_us - charge.since_us, (5 + 3) * SECOND);
    world.answer(&query, ChannelStatus::NotFound);
    next(&mut world, Operation::Query);
    world.answer(&charge, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
    assert_eq!(world.engine.stats().channels[0].in_flight, 0);
}

#[test]
fn the_pause_before_a_reversal_counts_from_the_timeout() {
    let (mut world, charge) = charged_at(service(1));
    world.close("a");
    world.settle();
    let reversal = loop {
        world.pass(SECOND);
        match world.out.sends.pop() {
            Some(send) if send.operation.operation == Operation::Reverse => break send,
            Some(query) => world.answer(&query, ChannelStatus::NotFound),
            None => {}
        }
    };
    assert!(reversal.since_us - charge.since_us >= (15 + 15) * SECOND);
}

#[test]
fn a_lost_query_delays_a_paid_barcode_no_longer_than_without_grace() {
    let [before, after] = [service(1), with_grace(service(1))].map(|channel| {
        let mut world = world_with(vec![channel]);
        let charge = world.charged("a", 100);
        next(&mut world, Operation::Query);
        next(&mut world, Operation::Query).since_us - charge.since_us
    });
    assert_eq!(after, before);
}

#[test]
fn a_slow_signed_rejection_of_an_order_is_retried() {
    let mut world = world_with(vec![with_grace(orders(1))]);
    let charge = world.charged("a", 100);
    world.pass(6 * SECOND);
    world.evidence(charge.operation, Evidence::NotSentYet(Obstacle::Busy));
    next(&mut world, Operation::Charge);
}

#[test]
fn a_slow_signed_rejection_of_a_barcode_is_retried_once() {
    let mut world = world_with(vec![with_grace(service(1))]);
    let charge = world.charged("a", 100);
    world.pass(6 * SECOND);
    world.evidence(charge.operation, Evidence::NotSentYet(Obstacle::Busy));
    world.sent(Operation::Charge);
    world.evidence(charge.operation, Evidence::NotSentYet(Obstacle::Busy));
    next(&mut world, Operation::Query);
}

#[test]
fn a_payer_who_enters_a_password_does_not_count_as_absent() {
    let wallet = ChannelConfig { payer_plan_us: vec![5 * SECOND], ..with_grace(service(1)) };
    let mut world = world_with(vec![wallet]);
    let charges = Vec::from_iter((0..10).map(|at| world.charged(&format!("p{at}"), 1)));
    (0..9).for_each(|_| world.pass(SECOND));
    for query in std::mem::take(&mut world.out.sends) {
        let mut evidence = success(&query, 0);
        if let Evidence::Answered { status, detail, .. } = &mut evidence {
            (*status, *detail) = match query.operation.sequence == charges[9].operation.sequence {
                true => (ChannelStatus::Unavailable, Evidence::THROTTLED),
                false => (ChannelStatus::NotFound, 0),
            };
        }
        world.evidence(query.operation, evidence);
    }
    world.answer(&charges[0], ChannelStatus::Pending);
    (0..7).for_each(|_| world.pass(SECOND));
    let sequence = charges[0].operation.sequence;
    assert!(world.out.sends.iter().any(|it| it.operation.sequence == sequence));
}

#[test]
fn an_absent_slow_charge_is_queried_by_its_plan() {
    let wallet = ChannelConfig { idempotent_pay: true, ..with_grace(service(1)) };
    let mut world = world_with(vec![wallet]);
    world.charged("a", 100);
    let query = next(&mut world, Operation::Query);
    world.answer(&query, ChannelStatus::NotFound);
    world.nothing_sent();
}
