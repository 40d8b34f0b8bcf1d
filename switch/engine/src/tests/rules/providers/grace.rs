//! A wallet's responses between 5 and 15 seconds (C11).

use super::offers::{orders, qr_code};
use super::services::{next, service, world_with};
use super::*;
use protocol::channel::ChannelStatus;
use protocol::code::OrderState;

fn charged_at(channel: ChannelConfig) -> (World, Send) {
    let (reply_timeout_us, reply_grace_us) = (15 * SECOND, 10 * SECOND);
    let mut world = world_with(vec![ChannelConfig { reply_timeout_us, reply_grace_us, ..channel }]);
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
