//! Tests that merchants' limits are exact at admission, also after a restart
//! (docs/internals/state-machine.md, C15).

use super::driver::*;
use crate::input::{Input, PayInput};
use crate::merchant::{Amounts, Limits, LimitsChange, Merchant, MerchantStatus, TEMPORARY_MAX};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, Method, OrderState, Scene};
use protocol::money::Currency;

fn world(limits: Limits) -> World {
    let mut world = World::new();
    world.put_merchant(Merchant { limits, ..merchant() });
    world.run_until_idle();
    world
}

fn try_pay(world: &mut World, order_id: &str, minor: i64) -> (Code, u32) {
    let request = world.pay(order_id, minor);
    world.order_reply(request).map_or((Code::Ok, 0), |reply| {
        assert_eq!(reply.state, OrderState::None, "a rejection leaves no order");
        (reply.code, reply.retry_after_ms)
    })
}

#[test]
fn the_pay_rate_survives_a_restart_exactly() {
    let mut world = world(Limits { pay_per_minute: 60, burst: 3, ..limits() });
    for order_id in ["a", "b", "c"] {
        assert_eq!(try_pay(&mut world, order_id, 1).0, Code::Ok);
    }
    assert_eq!(try_pay(&mut world, "d", 1), (Code::RateLimited, 1000));
    world.run_until_idle();
    let before = world.now;
    world.crash_at(world.log.len());
    let passed = (world.now.wall_us - before.wall_us) / 1000;
    assert_eq!(passed, 1000);
    assert_eq!(try_pay(&mut world, "d", 1).0, Code::Ok);
    assert_eq!(try_pay(&mut world, "e", 1), (Code::RateLimited, 1000));
}

fn try_renew(world: &mut World, order_id: &str, method: Method) -> (Code, u32) {
    let content = &switch_contract::testing::content("token", "", &[]);
    let pay = PayInput { method, scene: Scene::Recurring, content, ..world.pay_input(order_id, 1) };
    world.feed(Input::Pay(pay));
    let reply = world.order_reply(pay.origin.waiter.correlation);
    reply.map_or((Code::Ok, 0), |reply| (reply.code, reply.retry_after_ms))
}

#[test]
fn renewals_leave_half_of_the_burst_to_other_payments() {
    for (burst, left, method) in
        [(20, 10, Method::Wallet), (3, 1, Method::Card), (1, 0, Method::Wallet)]
    {
        let world = &mut world(Limits { pay_per_minute: 60, burst, ..limits() });
        for at in left..burst {
            assert_eq!(try_renew(world, &format!("r{at}"), method).0, Code::Ok);
        }
        assert_eq!(try_renew(world, "next", method), (Code::RateLimited, 1000));
        for at in 0..left {
            assert_eq!(try_pay(world, &format!("p{at}"), 1).0, Code::Ok);
        }
        assert_eq!(try_pay(world, "over", 1), (Code::RateLimited, 1000), "it is one limit");

        // A restart takes a second, and the log rebuilds the limit.
        world.run_until_idle();
        world.crash_at(world.log.len());
        if left > 0 {
            assert_eq!(try_renew(world, "next", method), (Code::RateLimited, left * 1000));
            world.jump(world.now.mono_us + u64::from(left) * SECOND);
        }
        assert_eq!(try_renew(world, "next", method).0, Code::Ok);
    }
}

#[test]
fn lost_proposals_do_not_count_against_the_rate() {
    let mut world = world(Limits { pay_per_minute: 60, burst: 2, ..limits() });
    assert_eq!(try_pay(&mut world, "a", 1).0, Code::Ok);
    assert_eq!(try_pay(&mut world, "b", 1).0, Code::Ok);
    world.out.block.clear();
    world.feed(Input::StepDown);
    let rejections = std::mem::take(&mut world.out.replies);
    assert_eq!(rejections.len(), 2, "both askers are told to go elsewhere");
    world.lead();
    assert_eq!(try_pay(&mut world, "c", 1).0, Code::Ok);
    assert_eq!(try_pay(&mut world, "a", 1).0, Code::Ok);
    assert_eq!(try_pay(&mut world, "b", 1).0, Code::RateLimited);
    world.run_until_idle();
    world.assert_follower_agrees();
}

#[test]
fn tiers_bounds_and_status_reject_before_anything_is_written() {
    let mut world = world(Limits { single_max: 1000, second_signature_from: 500, ..limits() });
    let blocks = world.log.len();
    assert_eq!(try_pay(&mut world, "a", 1001).0, Code::SingleLimitExceeded);
    assert_eq!(try_pay(&mut world, "a", 500).0, Code::SecondSignatureRequired);
    let mut pay = world.pay_input("a", 500);
    pay.second_signature = true;
    pay.time_expire_ms = world.now.wall_us / 1000;
    world.feed(Input::Pay(pay));
    assert_eq!(
        world.order_reply(pay.origin.waiter.correlation).expect("a rejection").code,
        Code::Expired
    );
    assert!(world.out.block.is_empty() && world.log.len() == blocks);
    for (status, expected) in [
        (MerchantStatus::Suspended, Code::MerchantNotActive),
        (MerchantStatus::Dormant, Code::MerchantNotActive),
        (MerchantStatus::Limited, Code::SingleLimitExceeded),
    ] {
        let limits = Limits { single_max: 800, ..limits() };
        world.put_merchant(Merchant { status, limits, ..merchant() });
        world.run_until_idle();
        assert_eq!(try_pay(&mut world, "a", 401).0, expected);
    }
    assert_eq!(try_pay(&mut world, "a", 400).0, Code::Ok);
}

fn single_max(amount: i64) -> LimitsChange {
    let amounts = Amounts { single_max: Some(amount), ..Amounts::default() };
    LimitsChange { amounts, ..LimitsChange::default() }
}

/// Returns the largest amount that is currently accepted.
fn single_max_now(world: &World) -> i64 {
    let merchant = world.engine.merchants().next().expect("one");
    merchant.limits_at(world.now.wall_us / 1000).single_max
}

/// Returns worlds at the newest and the first format level, whose merchant's `single_max` is 10.
fn small_payments() -> World {
    world(Limits { single_max: 10, ..limits() })
}

#[test]
fn temporary_limits_expire() {
    let mut world = small_payments();
    let until_ms = world.now.wall_us / 1000 + 60_000;
    let changed = "limits of shop: single_max 100 minor units (was 10 minor units)";
    assert_eq!(world.change_limits(single_max(100), until_ms), Ok(changed.into()));
    assert_eq!(try_pay(&mut world, "a", 100).0, Code::Ok);
    world.run_until_idle();
    world.crash_at(world.log.len());
    assert_eq!(try_pay(&mut world, "b", 100).0, Code::Ok);
    world.jump(world.now.mono_us + 61 * SECOND);
    assert_eq!(try_pay(&mut world, "c", 11).0, Code::SingleLimitExceeded);
    assert_eq!(try_pay(&mut world, "c", 10).0, Code::Ok);
    world.run_until_idle();
    world.assert_follower_agrees();
}

#[test]
fn a_change_of_the_burst_makes_no_temporary_limit_permanent() {
    for seconds_later in [30, 61] {
        let mut world = small_payments();
        let until_ms = world.now.wall_us / 1000 + 60_000;
        world.change_limits(single_max(100), until_ms).expect("done");
        world.jump(world.now.mono_us + seconds_later * SECOND);
        let burst = LimitsChange { burst: Some(7), ..LimitsChange::default() };
        assert!(world.change_limits(burst, 0).is_ok());
        assert_eq!(single_max_now(&world), if seconds_later < 60 { 100 } else { 10 });
        world.jump(world.now.mono_us + 3600 * SECOND);
        assert_eq!(try_pay(&mut world, "a", 11).0, Code::SingleLimitExceeded);
        let merchant = world.engine.merchants().next().expect("one");
        assert_eq!(merchant.limits_at(world.now.wall_us / 1000).burst, 7);
        world.run_until_idle();
        world.assert_follower_agrees();
    }
}

#[test]
fn each_temporary_limit_has_its_own_expiry() {
    let mut world = small_payments();
    let start = world.now;
    let at = |minute: u64| start.wall_us / 1000 + minute * 60_000;
    world.change_limits(single_max(100), at(10)).expect("done");
    world.change_limits(single_max(50), at(5)).expect("done");
    let burst = LimitsChange { burst: Some(3), ..LimitsChange::default() };
    world.change_limits(burst, at(20)).expect("done");
    for (minute, expected) in [(1, 50), (6, 100), (11, 10), (21, 10)] {
        world.jump(start.mono_us + minute * 60 * SECOND);
        let merchant = world.engine.merchants().next().expect("one");
        let limits = merchant.limits_at(at(minute));
        assert_eq!((limits.single_max, limits.burst == 3), (expected, minute < 20), "{minute}");
    }
    // A permanent change applies at once, and overrides a temporary raise.
    world.change_limits(single_max(100), at(40)).expect("done");
    world.change_limits(single_max(20), 0).expect("done");
    assert_eq!(single_max_now(&world), 20);
    world.assert_follower_agrees();
}

#[test]
fn the_expiry_of_a_temporary_limit_is_bounded_and_not_in_the_past() {
    let mut world = small_payments();
    let now_ms = world.now.wall_us / 1000;
    assert!(world.rejected_limits(single_max(1), now_ms).contains("has passed"));
    let offset = LimitsChange { utc_offset_min: Some(60), ..LimitsChange::default() };
    assert!(world.rejected_limits(offset, now_ms + 1000).contains("temporarily"));
    for minute in 1..=TEMPORARY_MAX as u64 {
        world.change_limits(single_max(1), now_ms + minute * 60_000).expect("room");
    }
    assert!(world.rejected_limits(single_max(1), now_ms + 1).contains("8 end times"));
    world.change_limits(single_max(2), now_ms + 60_000).expect("an end that is known");
    world.jump(world.now.mono_us + 60 * SECOND);
    world.change_limits(single_max(1), now_ms + 3_600_000).expect("one has ended");
}

fn kwd(amounts: Amounts) -> LimitsChange {
    let currency = Currency::new(*b"KWD");
    LimitsChange { amounts, currency, ..LimitsChange::default() }
}

fn pay_in(world: &mut World, order_id: &str, minor: i64, currency: &[u8; 3]) -> Code {
    let mut pay = world.pay_input(order_id, minor);
    pay.currency = Currency::new(*currency).expect("letters");
    world.feed(Input::Pay(pay));
    let reply = world.order_reply(pay.origin.waiter.correlation);
    reply.map_or(Code::Ok, |reply| reply.code)
}

#[test]
fn a_currencys_limit_overrides_the_general_one() {
    let mut world = small_payments();
    let own = Amounts { single_max: Some(4), ..Amounts::default() };
    world.change_limits(kwd(own), 0).expect("done");
    assert_eq!(pay_in(&mut world, "a", 5, b"KWD"), Code::SingleLimitExceeded);
    assert_eq!(pay_in(&mut world, "a", 4, b"KWD"), Code::Ok);
    assert_eq!(pay_in(&mut world, "b", 10, b"CNY"), Code::Ok);
    // The currency's other amounts still follow the general limits.
    let amounts = Amounts { second_signature_from: Some(2), ..Amounts::default() };
    world.change_limits(LimitsChange { amounts, ..LimitsChange::default() }, 0).expect("done");
    assert_eq!(pay_in(&mut world, "c", 3, b"KWD"), Code::SecondSignatureRequired);
    world.change_limits(kwd(Amounts { second_signature_from: Some(0), ..own }), 0).expect("done");
    assert_eq!(pay_in(&mut world, "c", 3, b"KWD"), Code::Ok);
    world
        .change_limits(LimitsChange { clear_overrides: true, ..kwd(Amounts::default()) }, 0)
        .expect("done");
    assert_eq!(pay_in(&mut world, "d", 3, b"KWD"), Code::SecondSignatureRequired);
    world.run_until_idle();
    world.assert_follower_agrees();
}

#[test]
fn a_limited_merchant_gets_half_of_the_currencys_limit() {
    let mut world = World::new();
    let own = vec![(
        Currency::new(*b"KWD").expect("letters"),
        Amounts { single_max: Some(8), ..Amounts::default() },
    )];
    let limits = Limits { single_max: 100, overrides: own, ..limits() };
    world.put_merchant(Merchant { status: MerchantStatus::Limited, limits, ..merchant() });
    world.run_until_idle();
    assert_eq!(pay_in(&mut world, "a", 5, b"KWD"), Code::SingleLimitExceeded);
    assert_eq!(pay_in(&mut world, "a", 4, b"KWD"), Code::Ok);
    assert_eq!(pay_in(&mut world, "b", 51, b"CNY"), Code::SingleLimitExceeded);
    assert_eq!(pay_in(&mut world, "b", 50, b"CNY"), Code::Ok);
}

#[test]
fn an_unknown_currency_is_rejected() {
    let mut world = World::new();
    let mut pay = world.pay_input("a", 5);
    pay.currency = Currency::new(*b"CNX").expect("letters");
    world.feed(Input::Pay(pay));
    let rejection = world.out.replies.pop().expect("a rejection");
    assert_eq!(rejection.code(), Code::InvalidField);
    assert_eq!(rejection.body.field_at_fault, Some("currency"));
    assert_eq!(pay_in(&mut world, "a", 5, b"XAU"), Code::InvalidField);
    assert_eq!(pay_in(&mut world, "a", 5, b"JPY"), Code::Ok);
}

#[test]
fn cancelling_open_payments_neither_needs_nor_uses_the_refund_rate() {
    for refund_per_minute in [0, 1] {
        let mut world = world(Limits { refund_per_minute, burst: 1, ..limits() });
        world.paid("paid", 100);
        for id in ["close", "reverse", "staff"] {
            world.advance(SECOND);
            let charge = world.pay_until_sent(id, 100);
            world.respond(&charge, ChannelStatus::Pending);
            match id {
                "close" => _ = world.close(id),
                "reverse" => _ = world.reverse(id),
                _ => world.act(id, crate::Action::Close).unwrap(),
            }
            world.run_until_idle();
            let reversal = world.sent(crate::input::Operation::Reverse);
            world.respond(&reversal, ChannelStatus::Reversed);
            assert_eq!(world.view(id).state, OrderState::Closed);
        }
        world.crash_at(world.log.len());
        let request = world.reverse("paid");
        let rejection = world.order_reply(request).map(|it| it.code);
        assert_eq!(rejection, (refund_per_minute == 0).then_some(Code::RateLimited));
    }
}

#[test]
fn every_rate_of_zero_advises_a_retry_in_a_minute() {
    let mut world = World::new();
    world.paid("a", 100);
    world.put_merchant(Merchant { limits: Limits { burst: 1, ..Limits::default() }, ..merchant() });
    world.run_until_idle();
    for request in [world.pay("b", 1), world.send_query("a"), world.reverse("a")] {
        let reply = world.order_reply(request).unwrap();
        assert_eq!((reply.code, reply.retry_after_ms), (Code::RateLimited, 60_000));
    }
}

#[test]
fn no_retry_delay_outlasts_a_temporary_limit() {
    let paused = LimitsChange { pay_per_minute: Some(0), ..LimitsChange::default() };
    let amounts = Amounts { daily_cap: Some(1), ..Amounts::default() };
    let capped = LimitsChange { amounts, ..LimitsChange::default() };
    for (change, first_ms) in [(paused, 60_000), (capped, 600_000)] {
        let mut world = World::new();
        world.change_limits(change, world.now.wall_us / 1000 + 600_000).unwrap();
        assert_eq!(try_pay(&mut world, "a", 2).1, first_ms);
        world.advance(595 * SECOND);
        assert_eq!(try_pay(&mut world, "a", 2).1, 5_000);
        world.advance(5 * SECOND);
        assert_eq!(try_pay(&mut world, "a", 2).0, Code::Ok);
    }
}

#[test]
fn refunds_and_queries_have_separate_rates() {
    let mut world =
        world(Limits { refund_per_minute: 60, query_per_minute: 60, burst: 1, ..limits() });
    world.paid("a", 100);
    let request = world.refund("a", "r1", 10);
    assert!(world.refund_reply(request).is_none());
    let request = world.refund("a", "r2", 10);
    let reply = world.refund_reply(request).expect("a rejection");
    assert_eq!((reply.code, reply.retry_after_ms), (Code::RateLimited, 1000));
    assert_eq!(world.query("a").code, Code::Ok);
    assert_eq!(world.query("a").code, Code::RateLimited);
    world.run_until_idle();
    world.assert_follower_agrees();
}

#[test]
fn capacity_and_channels_bound_admission() {
    let mut config = config(vec![channel(1)]);
    (config.orders_max, config.channels[0].in_flight_max) = (3, 2);
    let mut world = World::with(config);
    assert_eq!(try_pay(&mut world, "a", 1).0, Code::Ok);
    assert_eq!(try_pay(&mut world, "b", 1).0, Code::Ok);
    assert_eq!(try_pay(&mut world, "c", 1).0, Code::ChannelUnavailable);
    world.run_until_idle();
    let send = world.sent(crate::input::Operation::Charge);
    world.respond(&send, protocol::channel::ChannelStatus::Success);
    assert_eq!(try_pay(&mut world, "c", 1).0, Code::Ok);
    assert_eq!(try_pay(&mut world, "d", 1).0, Code::CapacityReached);
    world.feed(Input::ChannelUp { channel: 1, up: false });
    let request = world.send_query("c");
    assert!(world.order_reply(request).is_none(), "not durable yet");
    world.commit();
    assert_eq!(world.order_reply(request).expect("durable").state, OrderState::Processing);
}

/// C15: rates count requests, and so bound what one merchant makes a channel do. A refund of an
/// open payment queries the channel, so it must count against a rate.
#[test]
fn refunds_of_an_open_payment_query_the_channel_within_the_merchants_rates() {
    let mut world = World::new();
    let limits = Limits { query_per_minute: 1, refund_per_minute: 1, burst: 1, ..limits() };
    world.put_merchant(Merchant { limits, ..merchant() });
    world.run_until_idle();
    let charge = world.pay_until_sent("a", 100);
    world.respond(&charge, ChannelStatus::Pending);
    let mut queries = 0;
    for _ in 0..500 {
        world.refund("a", "r1", 10);
        for query in std::mem::take(&mut world.out.sends) {
            queries += 1;
            world.respond(&query, ChannelStatus::Pending);
        }
        world.advance(SECOND / 500);
    }
    assert!(queries <= 2, "{queries} questions in a second, at rates of one a minute");
}

#[test]
fn a_merchant_is_reported_only_if_it_keeps_hitting_a_limit() {
    for (name, limits) in [
        ("pay_per_minute", Limits { pay_per_minute: 0, ..limits() }),
        ("single_max", Limits { single_max: 1, ..limits() }),
        ("daily_cap", Limits { daily_cap: 1, ..limits() }),
    ] {
        let mut world = world(limits);
        for (pause_s, is_reported) in
            [(0, false), (5, false), (400, false), (0, false), (5, false), (60, true), (0, true)]
        {
            world.advance(pause_s * 1_000_000);
            assert_ne!(try_pay(&mut world, "a", 2).0, Code::Ok);
            let hits = world.engine.stats().limit_hits.into_iter().flatten();
            assert!(hits.map(|it| (it.mch_id, it.limit)).eq(is_reported.then_some((mch(), name))));
        }
        let hit = world.engine.stats().limit_hits[0].unwrap();
        assert!(hit.is_recent(hit.at_ms + 300_000) && !hit.is_recent(hit.at_ms + 400_000));
    }
}

#[test]
fn a_restart_counts_payments_by_the_limits_of_their_time() {
    let mut world = world(Limits { pay_per_minute: 60, burst: 3, ..limits() });
    let raised = LimitsChange { pay_per_minute: Some(60_000), ..LimitsChange::default() };
    world.change_limits(raised, world.now.wall_us / 1000 + 60_000).unwrap();
    world.jump(world.now.mono_us + 61 * SECOND);
    for order_id in ["a", "b", "c"] {
        assert_eq!(try_pay(&mut world, order_id, 1).0, Code::Ok);
    }
    world.run_until_idle();
    world.crash_at(world.log.len());
    assert_eq!(try_pay(&mut world, "d", 1).0, Code::Ok, "the restart took a second");
    assert_eq!(try_pay(&mut world, "e", 1), (Code::RateLimited, 1000));
}
