//! Offers that cannot be withdrawn (docs/internals/state-machine.md, C16). Payments expire after
//! 600 s, and their offers end 120 s later.

use super::*;
use protocol::channel::ChannelStatus::{NotFound, Pending, Reversed, Success, Unavailable};

fn standing(number: u16) -> ChannelConfig {
    ChannelConfig { reversible: false, fence_on_cancel: false, ..orders(number) }
}

/// A payment whose offer is shown. Another channel could take it.
fn shown() -> World {
    let mut world = world_with(vec![standing(1), standing(2)]);
    awaiting(&mut world, "a");
    world
}

fn age_s(world: &World) -> u64 {
    (world.now.wall_us - START_WALL) / SECOND
}

/// Answers every request with `status` until the payment has this age. Returns the requests with
/// their times, seconds.
fn answer_until(world: &mut World, until_s: u64, status: ChannelStatus) -> Vec<(Operation, u64)> {
    let mut requests = Vec::new();
    loop {
        while let Some(operation) = world.out.sends.first().map(|send| send.operation.operation) {
            let send = world.sent(operation);
            requests.push((operation, age_s(world)));
            world.answer(&send, status);
        }
        if age_s(world) >= until_s {
            return requests;
        }
        world.pass(SECOND - world.now.wall_us % SECOND);
    }
}

fn closes(requests: &[(Operation, u64)]) -> usize {
    requests.iter().filter(|(operation, _)| *operation == Operation::Reverse).count()
}

fn outcome(world: &mut World) -> (OrderState, Reason) {
    let reply = world.query("a");
    (reply.state, reply.reason)
}

/// Cancels the payment, and returns the close that the service gets.
fn cancel(world: &mut World) -> Send {
    world.close("a");
    world.settle();
    world.pass(0);
    world.sent(Operation::Reverse)
}

#[test]
fn an_abandoned_order_is_closed_by_a_query_after_the_end_of_its_offer() {
    // A payer who opens the order and leaves makes it known for a while.
    for at_first in [NotFound, Pending] {
        let mut world = shown();
        let mut requests = answer_until(&mut world, 100, at_first);
        requests.extend(answer_until(&mut world, 719, NotFound));
        assert_eq!(asked_now(&mut world, "a"), (OrderState::WaitPayer, None));
        requests.extend(answer_until(&mut world, 800, NotFound));
        assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Expired));
        let times = (10..600).step_by(30).chain([600, 610, 640, 670, 700, 720]);
        assert_eq!(requests, times.map(|at| (Operation::Query, at)).collect::<Vec<_>>());
        assert_eq!(world.out.alarms, []);
        world.assert_follower_agrees();
    }
}

#[test]
fn an_answer_to_a_query_from_before_the_end_proves_nothing() {
    let mut world = shown();
    answer_until(&mut world, 690, NotFound);
    let early = next(&mut world, Operation::Query);
    world.pass(30 * SECOND);
    world.answer(&early, NotFound);
    assert_eq!(world.view("a").state, OrderState::WaitPayer);
}

#[test]
fn time_alone_closes_nothing() {
    let mut world = shown();
    answer_until(&mut world, 779, Unavailable);
    assert_eq!(world.out.alarms, [], "doubt begins at the end of the offer");
    answer_until(&mut world, 780, Unavailable);
    assert!(has_alarm(&world, AlarmKind::InDoubtTooLong));
    world.pass(7_150 * SECOND);
    world.out.sends.clear();
    assert_eq!(world.view("a").state, OrderState::Manual);
    answer_until(&mut world, 720 + 7_300, NotFound);
    assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Expired));
}

#[test]
fn a_payer_whom_the_service_lets_pay_after_the_expiry_has_paid() {
    let mut world = shown();
    answer_until(&mut world, 660, NotFound);
    answer_until(&mut world, 700, Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn a_cancel_sends_one_close_and_waits_for_the_end_of_the_offer() {
    let mut world = shown();
    let closing = world.close("a");
    world.settle();
    let requests = answer_until(&mut world, 719, NotFound);
    assert_eq!((requests[0], closes(&requests)), ((Operation::Reverse, 1), 1));
    assert_eq!(told(&mut world, closing), (OrderState::Processing, None));
    let again = world.pay("a", 100);
    assert_eq!(told(&mut world, again), (OrderState::Processing, None));
    assert_eq!(outcome(&mut world), (OrderState::Processing, Reason::None));
    answer_until(&mut world, 720, NotFound);
    assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Cancelled));
    assert_eq!(world.out.alarms, []);
    world.assert_follower_agrees();
}

#[test]
fn a_cancel_ends_as_soon_as_the_service_has_closed_the_order() {
    for answer_to_close in [Reversed, Unavailable] {
        let mut world = shown();
        let close = cancel(&mut world);
        world.answer(&close, answer_to_close);
        answer_until(&mut world, 1, Reversed);
        assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Cancelled));
    }
}

#[test]
fn a_close_that_never_left_is_sent_at_the_next_step_of_the_plan() {
    let mut world = shown();
    let close = cancel(&mut world);
    world.evidence(close.operation, Evidence::NotSent);
    assert_eq!(closes(&answer_until(&mut world, 9, NotFound)), 0);
    assert_eq!(closes(&answer_until(&mut world, 720, NotFound)), 1);
    assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Cancelled));
}

#[test]
fn a_close_is_repeated_by_the_plan_while_queries_find_the_trade_open() {
    let failures: [fn(&mut World, &Send); 5] = [
        |world, close| world.evidence(close.operation, Evidence::Throttled { by_provider: true }),
        |world, close| world.evidence(close.operation, Evidence::Lost),
        |world, close| world.answer(close, Unavailable),
        // The payer scans only after the close.
        |world, close| world.answer(close, NotFound),
        |_, _| {},
    ];
    for fail in failures {
        let mut world = shown();
        let close = cancel(&mut world);
        fail(&mut world, &close);
        assert_eq!(closes(&answer_until(&mut world, 110, Pending)), 3);
        let close = next(&mut world, Operation::Reverse);
        world.answer(&close, Reversed);
        assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Cancelled));
    }
}

#[test]
fn working_callbacks_do_not_postpone_a_repeated_close() {
    let mut world = world_with(vec![ChannelConfig { slow_poll_us: 300 * SECOND, ..standing(1) }]);
    let other = polls::unpaid(&mut world, "b", 600);
    world.answer(&other, Success);
    polls::unpaid(&mut world, "a", 600);
    cancel(&mut world);
    answer_until(&mut world, 200, Pending);
    assert_eq!(closes(&answer_until(&mut world, 293, Pending)), 3);
}

#[test]
fn a_close_follows_a_query_that_is_under_way() {
    let mut world = shown();
    let mut refresh = world.order_input("a", protocol::message::kind::QUERY);
    refresh.refresh = true;
    world.give(Input::Query(refresh));
    let query = world.sent(Operation::Query);
    world.close("a");
    world.settle();
    world.answer(&query, Pending);
    world.pass(0);
    world.sent(Operation::Reverse);
}

#[test]
fn money_that_comes_after_a_cancel_goes_back() {
    let mut world = shown();
    let close = cancel(&mut world);
    world.answer(&close, NotFound);
    answer_until(&mut world, 300, NotFound);
    let query = next(&mut world, Operation::Query);
    world.answer(&query, Success);
    assert_eq!(outcome(&mut world).0, OrderState::Processing);
    let refund = world.sent(Operation::Refund);
    world.answer(&refund, Success);
    assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Cancelled));
    world.assert_follower_agrees();
}

#[test]
fn money_that_comes_after_the_end_is_an_orphan() {
    let mut world = world_with(vec![standing(1)]);
    let charge = world.charged("a", 100);
    offer(&mut world, &charge, "a");
    answer_until(&mut world, 720, NotFound);
    world.answer(&charge, Success);
    world.sent(Operation::Refund);
    assert!(has_alarm(&world, AlarmKind::OrphanSuccess));
    assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Expired));
}

#[test]
fn a_new_leader_closes_once_more_and_keeps_to_the_end_of_the_offer() {
    let mut world = shown();
    cancel(&mut world);
    world.crash_at(world.log.len());
    assert_eq!(asked_now(&mut world, "a"), (OrderState::Processing, None));
    assert_eq!(closes(&answer_until(&mut world, 700, NotFound)), 1);
    world.hand_over(false);
    answer_until(&mut world, 719, NotFound);
    assert_eq!(outcome(&mut world).0, OrderState::Processing);
    answer_until(&mut world, 720, NotFound);
    assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Cancelled));
}

#[test]
fn a_leader_that_begins_after_the_end_needs_one_query() {
    let mut world = shown();
    world.jump(world.now.mono_us + 3_600 * SECOND);
    world.crash_at(world.log.len());
    let query = next(&mut world, Operation::Query);
    world.answer(&query, NotFound);
    assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Expired));
    assert_eq!(world.out.alarms, []);
}

#[test]
fn an_offer_that_never_got_on_record_is_not_waited_for() {
    let mut world = world_with(vec![standing(1), standing(2)]);
    let charge = world.charged("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    assert_eq!(world.sent(Operation::Reverse).channel, 1);
    let charge = world.sent(Operation::Charge);
    assert_eq!(charge.channel, 2);

    // The record of this one is lost with its leader.
    let (charge_no, offer) = (charge.request.charge_no, qr_code("a"));
    let evidence = Evidence::Offered { charge_no, offer };
    world.give(Input::Evidence { operation: charge.operation, evidence });
    world.hand_over(false);
    assert!(world.out.replies.iter().all(|reply| reply.body.offer.is_none()));
    assert_eq!(outcome(&mut world), (OrderState::Failed, Reason::NotSent));
}

#[test]
fn a_charge_without_an_offer_that_cannot_be_reversed_gets_no_close() {
    let channel = ChannelConfig { reversible: false, ..service(1) };
    let mut world = world_with(vec![channel]);
    let charge = world.charged("a", 100);
    world.evidence(charge.operation, Evidence::Lost);
    world.close("a");
    world.settle();
    let mut requests = answer_until(&mut world, 119, NotFound);
    assert_eq!(outcome(&mut world).0, OrderState::Processing);
    requests.extend(answer_until(&mut world, 130, NotFound));
    assert_eq!(outcome(&mut world), (OrderState::Closed, Reason::Cancelled));
    assert_eq!(closes(&requests), 0);
}
