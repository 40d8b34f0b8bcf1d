//! Tests of charges in doubt: what counts as proof (docs/internals/state-machine.md, C3), queries,
//! and escalation to MANUAL (C11).

use super::*;
use crate::Input;
use crate::order::AttemptState;
use crate::record::split_off;
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState, Reason};

#[test]
fn c3_not_sent_goes_to_the_next_channel_and_ends_failed_without_one() {
    let mut world = world_of(|_| ());
    let request = world.pay("a", 100);
    world.run_until_idle();
    let first = world.sent(Operation::Charge);
    world.evidence(first.operation, Evidence::NotSent);
    let second = world.sent(Operation::Charge);
    assert_eq!(second.channel, 2);
    world.evidence(second.operation, Evidence::NotSent);
    let reply = world.order_reply(request).expect("a response");
    assert_eq!((reply.state, reply.reason), (OrderState::Failed, Reason::NotSent));
    world.assert_follower_agrees();
}

#[test]
fn c3_not_sent_after_doubt_proves_nothing() {
    let mut world = World::new();
    let (_, send) = in_doubt(&mut world, "a");
    world.evidence(send.operation, Evidence::NotSent);
    assert_eq!(world.view("a").attempts[0].state, AttemptState::Unknown);
}

#[test]
fn c3_a_decline_for_funds_does_not_fail_over() {
    let mut world = world_of(|_| ());
    let request = world.pay("a", 100);
    world.run_until_idle();
    let send = world.sent(Operation::Charge);
    world.respond_as(
        send.operation,
        &send,
        ChannelStatus::Declined,
        Reason::InsufficientFunds.wire(),
    );
    world.assert_nothing_sent();
    assert_eq!(world.order_reply(request).expect("a response").reason, Reason::InsufficientFunds);
}

#[test]
fn c3_a_channel_that_is_down_is_skipped_and_a_lost_link_causes_doubt() {
    let mut world = world_of(|_| ());
    world.feed(Input::ChannelUp { channel: 1, up: false });
    let send = world.pay_until_sent("a", 100);
    assert_eq!(send.channel, 2);
    world.feed(Input::LinkLost { channel: 2 });
    world.feed(Input::ChannelUp { channel: 2, up: false });
    world.run_until_idle();
    assert_eq!(world.view("a").attempts[0].state, AttemptState::Unknown);
    let request = world.pay("b", 100);
    assert_eq!(world.order_reply(request).expect("a rejection").code, Code::ChannelUnavailable);
    world.advance(3 * SECOND);
    world.assert_nothing_sent();
    world.feed(Input::ChannelUp { channel: 2, up: true });
    let query = world.sent(Operation::Query);
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c3_a_mismatched_amount_or_id_goes_to_operators() {
    let mut world = World::new();
    let request = world.pay("a", 100);
    world.run_until_idle();
    let send = world.sent(Operation::Charge);
    world.evidence(send.operation, success(&send, 99));
    let reply = world.order_reply(request).expect("a response");
    assert_eq!((reply.state, reply.reason), (OrderState::Manual, Reason::Integrity));
    assert!(has_alarm(&world, AlarmKind::Integrity));
    assert_eq!(world.engine.stats().manual, 1);
    let mut decide = |second: &str| {
        world.decide(None, true, second);
        world.run_until_idle();
        world.out.admin.pop().expect("a response").1
    };
    assert!(decide("anna").is_err(), "needs another person");
    assert!(decide("ben").is_ok());
    assert!(decide("ben").is_err(), "decided already");
    assert_eq!(world.view("a").state, OrderState::Paid);
    assert_eq!(world.engine.stats().manual, 0);
    world.assert_follower_agrees();
}

#[test]
fn c3_a_payer_who_must_act_is_waited_for_until_expiry() {
    let mut world = World::new();
    let request = world.pay("a", 100);
    world.run_until_idle();
    let send = world.sent(Operation::Charge);
    world.respond(&send, ChannelStatus::Pending);
    assert_eq!(world.order_reply(request).expect("told").state, OrderState::WaitPayer);
    for _ in 0..700 {
        world.advance(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            let reverse = send.operation.operation == Operation::Reverse;
            let status = if reverse { ChannelStatus::Reversed } else { ChannelStatus::Pending };
            world.respond(&send, status);
        }
    }
    let view = world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Closed, Reason::Expired));
}

#[test]
fn c11_lasting_doubt_raises_an_alarm_and_then_becomes_manual() {
    let mut world = World::new();
    in_doubt(&mut world, "a");
    // The deadline is checked when the next query falls due.
    world.advance(70 * SECOND);
    assert!(has_alarm(&world, AlarmKind::InDoubtTooLong));
    let mut config = world.config.clone();
    config.channels[0].reversible = false;
    let mut world = World::with(config);
    in_doubt(&mut world, "a");
    world.advance(7300 * SECOND);
    let view = world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Manual, Reason::BudgetSpent));
    assert!(has_alarm(&world, AlarmKind::Manual));
    assert_eq!(world.engine.stats().channels[0].in_flight, 0);
}

#[test]
fn c11_the_backlog_drains_oldest_first_within_its_budget() {
    let mut config = config(vec![channel(1)]);
    config.channels[0].resolver_per_second = 2;
    let mut world = World::with(config);
    for order_id in ["a", "b", "c", "d", "e", "f"] {
        world.pay(order_id, 100);
        world.run_until_idle();
        world.sent(Operation::Charge);
        world.jump(world.now.mono_us + 1000);
    }
    world.feed(Input::LinkLost { channel: 1 });
    world.run_until_idle();
    world.feed(Input::Tick);
    let queried: Vec<_> = world.out.sends.drain(..).map(|s| s.operation.sequence).collect();
    assert_eq!(queried, [1, 2], "the burst of one second");
    world.advance(SECOND);
    let queried: Vec<_> = world.out.sends.drain(..).map(|s| s.operation.sequence).collect();
    assert_eq!(queried, [3, 4]);
}

/// Returns an order that waits for its payer at the only channel, and expires in four hours.
fn hours_to_pay(change: impl Fn(&mut ChannelConfig)) -> (World, Send) {
    let mut channels = vec![channel(1)];
    channels.iter_mut().for_each(change);
    channels[0].query_plan_us = vec![SECOND, 60 * SECOND];
    let mut world = World::with(config(channels));
    let mut pay = world.pay_input("a", 100);
    pay.time_expire_ms = (world.now.wall_us + 4 * HOUR) / 1000;
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let send = world.sent(Operation::Charge);
    world.respond(&send, ChannelStatus::Pending);
    (world, send)
}

const HOUR: u64 = 3600 * SECOND;

/// Lets time pass while the channel responds to every request at once.
fn respond_for(world: &mut World, micros: u64, status: impl Fn(Operation) -> ChannelStatus) {
    let end = world.now.mono_us + micros;
    while world.now.mono_us < end {
        world.advance(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            world.respond(&send, status(send.operation.operation));
        }
    }
}

fn payer_hesitates(operation: Operation) -> ChannelStatus {
    if operation == Operation::Reverse { ChannelStatus::Reversed } else { ChannelStatus::Pending }
}

#[test]
fn c10_a_payer_who_does_not_act_for_hours_is_reversed_at_expiry_and_closed() {
    let (mut world, _) = hours_to_pay(|_| ());
    respond_for(&mut world, 4 * HOUR + 70 * SECOND, payer_hesitates);
    let view = world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Closed, Reason::Expired));
    assert!(world.out.alarms.is_empty(), "{:?}", world.out.alarms);
    world.assert_follower_agrees();
}

#[test]
fn c10_a_channel_that_is_down_at_expiry_is_queried_before_the_reversal() {
    let (mut world, _) = hours_to_pay(|_| ());
    world.feed(Input::ChannelUp { channel: 1, up: false });
    world.advance(5 * HOUR);
    world.out.sends.clear();
    assert_eq!(world.view("a").attempts[0].state, AttemptState::Awaiting);
    world.feed(Input::ChannelUp { channel: 1, up: true });
    let query = world.sent(Operation::Query);
    world.respond(&query, ChannelStatus::Pending);
    let reverse = world.sent(Operation::Reverse);
    world.respond(&reverse, ChannelStatus::Reversed);
    assert_eq!(world.view("a").state, OrderState::Closed);
}

#[test]
fn c11_doubt_about_an_irreversible_charge_counts_from_its_expiry() {
    let (mut world, send) = hours_to_pay(|c| c.reversible = false);
    respond_for(&mut world, 4 * HOUR + 70 * SECOND, payer_hesitates);
    assert_eq!(world.view("a").attempts[0].state, AttemptState::Awaiting);
    world.out.alarms.clear();
    // The switch keeps querying, even if the channel is unreachable.
    world.feed(Input::ChannelUp { channel: 1, up: false });
    world.advance(HOUR);
    assert_eq!(world.view("a").attempts[0].state, AttemptState::Awaiting);
    assert!(!has_alarm(&world, AlarmKind::Manual));
    world.advance(HOUR);
    let view = world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Manual, Reason::BudgetSpent));
    world.respond(&send, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c11_a_payer_who_must_act_is_waited_for_at_a_channel_without_queries() {
    let (mut world, _) = hours_to_pay(|c| (c.queryable, c.idempotent_pay) = (false, false));
    world.advance(3 * HOUR);
    world.assert_nothing_sent();
    assert_eq!(world.view("a").attempts[0].state, AttemptState::Awaiting);
    world.advance(HOUR);
    let reverse = world.sent(Operation::Reverse);
    world.respond(&reverse, ChannelStatus::Reversed);
    assert_eq!(world.view("a").reason, Reason::Expired);
    // The payer's success arrives in time.
    let (mut world, send) = hours_to_pay(|c| (c.queryable, c.idempotent_pay) = (false, false));
    world.advance(3 * HOUR);
    world.respond(&send, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

/// Resending the charge under its ID serves as the query.
#[test]
fn c11_an_idempotent_channel_without_queries_reports_that_the_payer_paid() {
    let (mut world, first) = hours_to_pay(|c| c.queryable = false);
    world.advance(HOUR);
    let again = world.sent(Operation::Charge);
    assert_eq!(again.request.charge_no, first.request.charge_no);
    world.out.sends.clear();
    world.respond(&again, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn c11_doubt_at_a_channel_without_queries_is_reversed() {
    let mut world = world_of(|c| c.queryable = false);
    in_doubt(&mut world, "a");
    world.advance(SECOND);
    let reverse = world.sent(Operation::Reverse);
    world.assert_nothing_sent();
    world.respond(&reverse, ChannelStatus::Reversed);
    assert_eq!(world.sent(Operation::Charge).channel, 2);
}

/// Returns an attempt that the switch gives up and reverses, at the only channel.
fn given_up(world: &mut World) -> (u64, Send, Send) {
    let (request, charge) = in_doubt(world, "a");
    world.advance(SECOND);
    let query = world.sent(Operation::Query);
    world.respond(&query, ChannelStatus::NotFound);
    let reverse = world.sent(Operation::Reverse);
    (request, charge, reverse)
}

#[test]
fn c4_a_payment_whose_charge_was_being_reversed_reports_why_it_failed() {
    let mut channels = vec![channel(1)];
    channels[0].idempotent_pay = false;
    let mut world = World::with(config(channels.clone()));
    let (request, _, reverse) = given_up(&mut world);
    world.respond(&reverse, ChannelStatus::Reversed);
    let reply = world.order_reply(request).expect("a response");
    assert_eq!((reply.state, reply.reason), (OrderState::Failed, Reason::NotSent));
    let mut world = World::with(config(channels));
    let (request, charge, _) = given_up(&mut world);
    let funds = Reason::InsufficientFunds.wire();
    world.respond_as(charge.operation, &charge, ChannelStatus::Declined, funds);
    let reply = world.order_reply(request).expect("a response");
    assert_eq!((reply.state, reply.reason), (OrderState::Failed, Reason::InsufficientFunds));
    world.assert_follower_agrees();
}

/// The next attempt was lost with the old leader, and no channel takes it now.
#[test]
fn c4_a_declined_payment_keeps_its_reason_when_a_new_leader_ends_its_route() {
    let mut world = world_of(|_| ());
    let send = world.pay_until_sent("a", 100);
    world.respond_as(send.operation, &send, ChannelStatus::Declined, 4);
    let (mut block, mut lost) = (world.log.pop().expect("a decline"), Vec::new());
    assert_eq!(split_off(&mut block, 0, &mut lost), 1);
    assert!(!lost.is_empty(), "the next attempt behind its proof");
    world.log.push(block);
    // A channel counts as down until its link reports that it is up.
    world.crash_at(world.log.len());
    let view = world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Failed, Reason::ChannelDeclined));
    world.assert_follower_agrees();
}

#[test]
fn c11_the_age_of_a_case_counts_from_the_start_of_the_doubt() {
    let mut world = World::new();
    in_doubt(&mut world, "a");
    let since_us = world.now.mono_us;
    world.advance(20 * SECOND);
    let case = world.engine.doubt_views(1).remove(0);
    assert_eq!((case.since_us, case.monotonic), (since_us, true));
}

#[test]
fn a_refund_request_does_not_postpone_the_reversal_at_a_channel_without_queries() {
    let mut world = world_of(|c| (c.queryable, c.idempotent_pay) = (false, false));
    in_doubt(&mut world, "a");
    world.refund("a", "r", 30);
    world.advance(2 * SECOND);
    world.sent(Operation::Reverse);
}

#[test]
fn a_decline_for_risk_does_not_fail_over_during_a_reversal() {
    let mut world = world_of(|c| c.queryable = false);
    let (_, charge) = in_doubt(&mut world, "a");
    world.advance(SECOND);
    world.sent(Operation::Reverse);
    let risk = Reason::ChannelRisk;
    world.respond_as(charge.operation, &charge, ChannelStatus::Declined, risk as u16);
    world.run_until_idle();
    assert_eq!((world.view("a").state, world.view("a").reason), (OrderState::Failed, risk));
    world.assert_nothing_sent();
}
