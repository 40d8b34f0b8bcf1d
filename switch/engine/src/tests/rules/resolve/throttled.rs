//! Tests of queries about charges in doubt at a provider that throttles them
//! (docs/internals/state-machine.md, C11).

use super::adapters::{provider, world_with};
use super::*;
use protocol::channel::ChannelStatus;
use protocol::code::OrderState;

fn throttle(world: &mut World, send: &Send) {
    inconclusive(world, send, Evidence::THROTTLED);
}

pub(super) fn inconclusive(world: &mut World, send: &Send, cause: u16) {
    let mut evidence = success(send, 0);
    if let Evidence::Response { status, detail, .. } = &mut evidence {
        (*status, *detail) = (ChannelStatus::Unavailable, cause);
    }
    world.evidence(send.operation, evidence);
}

/// Lets `seconds` pass, and gives each request to `respond`. Returns the requests' operations.
pub(crate) fn serve(
    world: &mut World,
    seconds: u64,
    respond: impl Fn(&mut World, &Send),
) -> Vec<Operation> {
    let mut requests = Vec::new();
    for _ in 0..seconds {
        world.advance(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            respond(world, &send);
            requests.push(send.operation.operation);
        }
    }
    requests
}

#[test]
fn the_doubts_of_an_outage_yield_to_a_scarce_quota_and_still_end() {
    let requests = [false, true].map(|is_scarce| {
        let world = &mut world_with(vec![provider(1)]);
        let payments = Vec::from_iter((0..20).map(|at| format!("p{at}")));
        payments.iter().for_each(|it| drop(in_doubt(world, it)));
        serve(world, 4 * u64::from(is_scarce), throttle);
        let absent = |world: &mut World, send: &Send| world.respond(send, ChannelStatus::NotFound);
        let requests = serve(world, 210, absent).len();
        assert!(payments.iter().all(|it| world.view(it).state == OrderState::Failed));
        requests
    });
    assert!(requests[1] < requests[0] / 4, "{requests:?}");
}

#[test]
fn a_barcode_is_not_reversed_because_its_last_query_was_throttled() {
    let world = &mut world_with(vec![provider(1)]);
    in_doubt(world, "a");
    let requests = serve(world, 50, throttle);
    assert!(requests.len() <= 5 && !requests.contains(&Operation::Reverse), "{requests:?}");
    serve(world, 50, |world, query| world.respond(query, ChannelStatus::Success));
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn a_barcode_whose_queries_are_always_throttled_is_reversed_in_the_end() {
    let world = &mut world_with(vec![provider(1)]);
    in_doubt(world, "a");
    assert!(serve(world, 200, throttle).contains(&Operation::Reverse));
}

#[test]
fn a_burst_of_throttled_queries_does_not_return_as_a_burst() {
    let world = &mut world_with(vec![provider(1)]);
    let charges = Vec::from_iter((0..40).map(|at| world.pay_until_sent(&format!("p{at}"), 100)));
    charges.iter().for_each(|it| world.evidence(it.operation, Evidence::Lost));
    let mut first = 0;
    while first < charges.len() {
        first += serve(world, 1, throttle).len();
    }
    let busiest = (0..15).map(|_| serve(world, 1, throttle).len()).max();
    assert!(matches!(busiest, Some(1..=8)), "{busiest:?}");
}

#[test]
fn payers_who_are_confirming_do_not_wait_for_each_other() {
    let world = &mut world_with(vec![provider(1)]);
    let charges = Vec::from_iter((0..40).map(|at| world.pay_until_sent(&format!("p{at}"), 100)));
    charges.iter().for_each(|it| inconclusive(world, it, 0));
    assert!(!serve(world, 4, throttle).is_empty());
    serve(world, 12, |world, query| world.respond(query, ChannelStatus::Success));
    assert!((0..40).all(|at| world.view(&format!("p{at}")).state == OrderState::Paid));
}
