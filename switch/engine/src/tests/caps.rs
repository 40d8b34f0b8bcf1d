//! Daily caps: which payments count against them, and on which day.

use super::driver::*;
use crate::input::{Input, Operation};
use crate::level::Level;
use crate::merchant::{Limits, LimitsChange, Merchant};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState};
use protocol::money::Currency;

const HOUR: u64 = 3600 * SECOND;
const DAY: u64 = 24 * HOUR;

/// A merchant who may take 100 a day.
fn cap(world: &mut World, utc_offset_min: i16) {
    let limits = Limits { daily_cap: 100, utc_offset_min, ..limits() };
    world.put_merchant(Merchant { limits, ..merchant() });
    world.settle();
}

fn world() -> World {
    let mut world = World::new();
    cap(&mut world, 0);
    world
}

fn code(world: &mut World, number: &str, minor: i64) -> Code {
    let asked = world.pay(number, minor);
    world.order_reply(asked).map_or(Code::Ok, |reply| reply.code)
}

/// A declined payment.
fn declined(world: &mut World, number: &str, minor: i64) {
    let charge = world.charged(number, minor);
    world.answer_as(charge.operation, &charge, ChannelStatus::Declined, 1);
    assert_eq!(world.view(number).state, OrderState::Failed);
}

/// Moves the clocks to the next midnight in UTC, and on.
fn to_midnight(world: &mut World, and_us: u64) {
    let left = DAY - world.now.wall_us % DAY;
    world.jump(world.now.mono_us + left + and_us);
}

#[test]
fn the_daily_cap_counts_accepted_pays_and_survives_a_restart() {
    let mut world = world();
    assert_eq!(code(&mut world, "a", 70), Code::Ok);
    assert_eq!(code(&mut world, "b", 31), Code::DailyCapExceeded);
    world.settle();
    world.crash_at(world.log.len());
    assert_eq!(code(&mut world, "b", 31), Code::DailyCapExceeded);
    assert_eq!(code(&mut world, "c", 30), Code::Ok);
    world.settle();
    world.out.sends.clear();
    world.jump(world.now.mono_us + 86_400 * SECOND);
    assert_eq!(code(&mut world, "d", 100), Code::Ok);
}

#[test]
fn amounts_of_different_currencies_are_not_added_up() {
    let mut world = world();
    let mut pay = world.pay_input("a", 100);
    pay.currency = Currency::new(*b"KWD").expect("letters");
    world.give(Input::Pay(pay));
    assert!(world.order_reply(pay.origin.waiter.correlation).is_none(), "accepted");
    assert_eq!(code(&mut world, "b", 100), Code::Ok);
    assert_eq!(code(&mut world, "c", 1), Code::DailyCapExceeded);
    world.settle();
    world.crash_at(world.log.len());
    assert_eq!(code(&mut world, "c", 1), Code::DailyCapExceeded);
}

#[test]
fn payments_without_money_do_not_use_the_daily_cap() {
    let mut world = world();
    declined(&mut world, "a", 70);
    assert_eq!(code(&mut world, "b", 70), Code::Ok, "nothing was paid today");
    world.settle();
    let charge = world.sent(Operation::Charge);
    assert_eq!(code(&mut world, "c", 70), Code::DailyCapExceeded);
    world.close("b");
    world.settle();
    let reverse = world.sent(Operation::Reverse);
    world.answer(&reverse, ChannelStatus::Reversed);
    assert_eq!(world.view("b").state, OrderState::Closed);
    world.answer(&charge, ChannelStatus::Declined);
    assert_eq!(code(&mut world, "c", 100), Code::Ok, "given back once");
    assert_eq!(code(&mut world, "d", 1), Code::DailyCapExceeded);
    world.settle();
    world.assert_follower_agrees();
}

#[test]
fn a_refunded_payment_stays_counted() {
    let mut world = world();
    world.paid("a", 70);
    world.refund("a", "r1", 70);
    world.settle();
    let refund = world.sent(Operation::Refund);
    world.answer(&refund, ChannelStatus::Success);
    assert_eq!(code(&mut world, "b", 31), Code::DailyCapExceeded);
}

#[test]
fn a_new_leader_gives_back_what_the_old_one_counted() {
    let mut world = world();
    world.charged("a", 70);
    world.crash_at(world.log.len());
    assert_eq!(code(&mut world, "b", 31), Code::DailyCapExceeded);
    let query = world.sent(Operation::Query);
    world.answer_as(query.operation, &query, ChannelStatus::Declined, 1);
    assert_eq!(code(&mut world, "b", 100), Code::Ok);
    world.settle();
    world.assert_follower_agrees();
}

#[test]
fn what_a_step_down_drops_is_given_back() {
    let mut world = world();
    assert_eq!(code(&mut world, "a", 100), Code::Ok);
    world.out.block.clear();
    world.give(Input::StepDown);
    world.lead();
    assert_eq!(code(&mut world, "b", 100), Code::Ok);
    world.settle();
    world.assert_follower_agrees();
}

#[test]
fn after_midnight_a_payment_gives_back_to_the_day_before() {
    let mut world = world();
    to_midnight(&mut world, 0);
    world.jump(world.now.mono_us + DAY - SECOND);
    let charge = world.charged("a", 100);
    world.jump(world.now.mono_us + 2 * SECOND);
    assert_eq!(code(&mut world, "b", 60), Code::Ok);
    world.settle();
    world.answer_as(charge.operation, &charge, ChannelStatus::Declined, 1);
    assert_eq!(world.view("a").state, OrderState::Failed);
    assert_eq!(code(&mut world, "c", 41), Code::DailyCapExceeded);
    assert_eq!(code(&mut world, "c", 40), Code::Ok);
    world.settle();
    world.assert_follower_agrees();
}

#[test]
fn an_expired_payment_gives_its_part_back() {
    let mut world = world();
    let charge = world.charged("a", 100);
    world.answer(&charge, ChannelStatus::Pending);
    assert_eq!(code(&mut world, "b", 1), Code::DailyCapExceeded);
    for _ in 0..1200 {
        world.pass(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            let undone = send.operation.operation == Operation::Reverse;
            let status = if undone { ChannelStatus::Reversed } else { ChannelStatus::Pending };
            world.answer(&send, status);
        }
    }
    assert_eq!(world.view("a").state, OrderState::Closed);
    assert_eq!(code(&mut world, "b", 100), Code::Ok);
    world.settle();
    world.assert_follower_agrees();
}

#[test]
fn the_cap_is_new_at_the_merchants_midnight() {
    let mut world = World::new();
    cap(&mut world, 480);
    to_midnight(&mut world, 16 * HOUR - SECOND);
    assert_eq!(code(&mut world, "a", 100), Code::Ok);
    let asked = world.pay("b", 1);
    let reply = world.order_reply(asked).expect("refused");
    assert_eq!((reply.code, reply.retry_after_ms), (Code::DailyCapExceeded, 1000));
    world.settle();
    world.jump(world.now.mono_us + SECOND);
    assert_eq!(code(&mut world, "b", 100), Code::Ok);
    // The next leader's clock is some milliseconds behind.
    world.settle();
    world.crash_at(world.log.len());
    world.now.wall_us -= SECOND + 5_000;
    assert_eq!(code(&mut world, "c", 1), Code::DailyCapExceeded);
    world.now.wall_us += 10_000;
    assert_eq!(code(&mut world, "c", 1), Code::DailyCapExceeded);
    world.assert_follower_agrees();
}

#[test]
fn a_clock_that_was_wrong_for_a_moment_does_not_spend_the_caps_of_days() {
    let mut world = world();
    let right = world.now.wall_us;
    world.now.wall_us += 30 * DAY;
    world.paid("a", 60);
    world.now.wall_us = right;
    world.crash_at(world.log.len());
    assert_eq!(code(&mut world, "today", 60), Code::DailyCapExceeded);
    for day in 1..35 {
        world.jump(world.now.mono_us + DAY);
        assert_eq!(code(&mut world, &format!("d{day}"), 60), Code::Ok, "{day}");
        world.settle();
        world.out.sends.clear();
    }
    world.assert_follower_agrees();
}

/// Level 1 frees no amount. A payment begun at level 1 frees its amount if it ends at a later one.
#[test]
fn a_payment_of_before_the_level_gives_its_part_back() {
    let mut world = World::released(config(vec![channel(1)]));
    cap(&mut world, 0);
    declined(&mut world, "a", 30);
    let charge = world.charged("b", 70);
    assert_eq!(code(&mut world, "c", 1), Code::DailyCapExceeded);
    world.raise(Level::NEWEST);
    assert_eq!(code(&mut world, "c", 1), Code::DailyCapExceeded);
    world.answer_as(charge.operation, &charge, ChannelStatus::Declined, 1);
    assert_eq!(code(&mut world, "c", 71), Code::DailyCapExceeded);
    assert_eq!(code(&mut world, "c", 70), Code::Ok);
    world.settle();
    world.assert_follower_agrees();
}

/// Moves the merchant's midnight to 16:00 UTC.
fn move_day(world: &mut World) {
    let offset = LimitsChange { utc_offset_min: Some(480), ..LimitsChange::default() };
    world.change_limits(offset, 0).expect("done");
}

#[test]
fn a_decline_frees_its_cap_after_the_merchants_day_has_moved() {
    let before = Level::known(4).expect("released");
    for (level, expected) in [(Level::NEWEST, Code::Ok), (before, Code::DailyCapExceeded)] {
        let mut world = World::at_level(level, config(vec![channel(1)]), None);
        cap(&mut world, 0);
        to_midnight(&mut world, 10 * HOUR);
        world.paid("a", 90);
        move_day(&mut world);
        world.paid("b", 10);
        // 01:00 of the merchant's next day.
        world.jump(world.now.mono_us + 7 * HOUR);
        declined(&mut world, "c", 80);
        assert_eq!(code(&mut world, "d", 80), expected, "{level:?}");
        world.settle();
        world.assert_follower_agrees();
    }
}

/// The payments of both offsets count for one day, so it does not matter which of them ends first.
#[test]
fn payments_from_before_and_after_a_move_of_the_day_free_all_that_they_took() {
    let mut world = world();
    to_midnight(&mut world, 16 * HOUR - SECOND);
    let before = world.charged("a", 30);
    world.jump(world.now.mono_us + 2 * SECOND);
    move_day(&mut world);
    declined(&mut world, "b", 70);
    world.answer(&before, ChannelStatus::Declined);
    assert_eq!(code(&mut world, "c", 100), Code::Ok);
    assert_eq!(code(&mut world, "d", 1), Code::DailyCapExceeded);
}

#[test]
fn operators_see_the_sum_that_todays_cap_counts() {
    let mut world = world();
    world.paid("yesterday", 70);
    to_midnight(&mut world, HOUR);
    world.paid("paid", 30);
    declined(&mut world, "declined", 40);
    world.charged("open", 20);
    let today = world.engine.merchant_use(&mch(), world.now.wall_us).unwrap().today;
    let today = Vec::from_iter(today.iter().map(|it| (it.currency, it.used, it.cap)));
    assert_eq!(today, [(Some(cny()), 50, 100)]);
}
