//! What open code payments may hold, and must carry.

use super::*;
use std::net::Ipv6Addr;

fn capped(daily_cap: i64) -> World {
    let mut world = shop_with(orders(2), Limits { daily_cap, ..limits() });
    set_code(&mut world, "min=1 max=9000 created_ms=1 ends_ms=0");
    world
}

/// Sends a code payment with these changes, and returns any rejection.
fn rejection(world: &mut World, number: &str, client_ip: [u8; 16], content: &[u8]) -> Option<Code> {
    let mut pay =
        PayInput { flags: PayFlags::CODE, client_ip, content, ..world.pay_input(number, 10) };
    pay.origin.checkout = Some(CODE);
    world.out.sends.clear();
    world.give(Input::Pay(pay));
    world.settle();
    if let Some(reply) = world.order_reply(pay.origin.waiter.correlation) {
        return Some(reply.code);
    }
    let charge = world.sent(Operation::Charge);
    offer(world, &charge, number);
    None
}

/// Starts code payments of falling amounts until none is accepted, and returns their sum.
fn flood(world: &mut World, largest: i64) -> i64 {
    let mut held = 0;
    for amount in std::iter::successors(Some(largest), |it| (*it > 1).then_some(it / 2)) {
        while show(world, &format!("flood-{held}"), amount, CODE).is_ok() {
            held += amount;
        }
    }
    held
}

#[test]
fn payers_can_use_the_whole_cap_and_no_more() {
    for amounts in [&[5_000][..], &[2_600, 2_400], &[2_500, 5, 2_495], &[5, 4_995]] {
        let mut world = capped(5_000);
        assert_eq!(show(&mut world, "over", 5_001, CODE), Err(Code::DailyCapExceeded));
        for amount in amounts {
            show(&mut world, &amount.to_string(), *amount, CODE).unwrap();
        }
        assert_eq!(show(&mut world, "more", 1, CODE), Err(Code::RateLimited));
        for amount in amounts {
            assert_eq!(
                finish(&mut world, &amount.to_string(), ChannelStatus::Success),
                OrderState::Paid
            );
        }
        assert_eq!(show(&mut world, "more", 1, CODE), Err(Code::DailyCapExceeded));
    }
}

#[test]
fn a_flood_holds_half_of_the_remainder_and_one_payment() {
    let mut world = capped(5_200);
    world.paid("api", 200);
    assert_eq!(flood(&mut world, 400), 2_900);
    world.crash_at(world.log.len());
    name_wallets(&mut world);
    assert_eq!(show(&mut world, "more", 1, CODE), Err(Code::RateLimited));
    show(&mut world, "link", 2_100, LINK).unwrap();
}

#[test]
fn the_merchants_own_payment_takes_half_of_the_cap_back_for_an_hour() {
    let mut world = capped(5_000);
    show(&mut world, "small", 10, CODE).unwrap();
    show(&mut world, "large", 4_990, CODE).unwrap();
    assert_eq!(start(&mut world, "api", 100, None).err(), Some(Code::DailyCapExceeded));
    assert_eq!(
        ["small", "large"].map(|it| world.query(it).reason),
        [Reason::None, Reason::Expired]
    );
    for number in ["large", "small"] {
        ask(&mut world, kind::CLOSE, number, CODE);
        assert_eq!(finish(&mut world, number, ChannelStatus::Reversed), OrderState::Closed);
    }
    assert_eq!(flood(&mut world, 5_000), 2_500);
    for number in ["flood-0", "flood-1250"] {
        ask(&mut world, kind::CLOSE, number, CODE);
        assert_eq!(finish(&mut world, number, ChannelStatus::Reversed), OrderState::Closed);
    }
    world.jump(world.now.mono_us + 3_600 * SECOND);
    show(&mut world, "later", 5_000, CODE).unwrap();
    world.assert_follower_agrees();
}

#[test]
fn a_displaced_payer_had_a_minute_and_still_counts_if_paid() {
    let mut world = capped(5_000);
    show(&mut world, "large", 5_000, CODE).unwrap();
    assert_eq!(show(&mut world, "small", 5, CODE), Err(Code::RateLimited));
    world.jump(world.now.mono_us + 61 * SECOND);
    let revoked = Checkout { code: [8; 16], ..CODE };
    assert_eq!(show(&mut world, "small", 5, revoked), Err(Code::Expired));
    assert_eq!(world.query("large").reason, Reason::None);
    assert_eq!(show(&mut world, "small", 5, CODE), Err(Code::RateLimited));
    assert_eq!(world.query("large").reason, Reason::Expired);
    assert_eq!(finish(&mut world, "large", ChannelStatus::Success), OrderState::Paid);
    assert_eq!(show(&mut world, "small", 5, CODE), Err(Code::DailyCapExceeded));
}

#[test]
fn one_network_gets_half_of_the_open_payments() {
    let mut world = shop();
    let from = |network, host| Ipv6Addr::new(0x2001, 0xdb8, 0, network, 0, 0, 0, host).octets();
    for host in 0..256 {
        assert_eq!(rejection(&mut world, &host.to_string(), from(1, host), b""), None);
    }
    assert_eq!(rejection(&mut world, "more", from(1, 256), b""), Some(Code::RateLimited));
    assert_eq!(rejection(&mut world, "other", from(2, 0), b""), None);
    finish(&mut world, "0", ChannelStatus::Success);
    assert_eq!(rejection(&mut world, "more", from(1, 256), b""), None);
}

#[test]
fn a_codes_tags_need_level_9_and_cannot_be_left_out() {
    let add_tags = |world: &mut World| {
        let value = "tags=table=7 currency=CNY min=1 max=50 created_ms=1 ends_ms=0 store=a";
        store_code(world, value);
        profile(world, CODE).unwrap().code.is_some()
    };
    assert!(!add_tags(&mut World::at_level(
        Level::known(8).unwrap(),
        config(vec![orders(1)]),
        None
    )));
    let mut world = shop();
    assert!(add_tags(&mut world));
    let mut pay = |content: &[u8]| rejection(&mut world, "a", [0; 16], content);
    assert_eq!(pay(b"\0\0\0\0"), Some(Code::InvalidField));
    assert_eq!(pay(b"\0\0\0\x01\x05table\x018"), Some(Code::InvalidField));
    assert_eq!(pay(b"\0\0\0\x02\x05table\x017\x07wallets\x09wechatpay"), None);
}

#[test]
fn a_code_for_profit_sharing_offers_only_wallets_that_share() {
    let mut world = world_with(vec![orders(1), ChannelConfig { sharing: true, ..orders(2) }]);
    name_wallets(&mut world);
    for (tag, has_other) in [("table=7", true), ("profit_sharing=true", false)] {
        let terms = "currency=CNY min=1 max=50 created_ms=1 ends_ms=0 store=a";
        store_code(&mut world, &format!("tags={tag} {terms}"));
        let wallets = profile(&mut world, CODE).unwrap().wallets;
        let offers = |name: &str| wallets.iter().any(|it| it.wallet.as_str() == name);
        assert_eq!(["wechatpay", "direct"].map(offers), [true, has_other]);
    }
}

#[test]
fn a_crowd_gets_through_a_merchants_default_rate_and_a_flood_does_not() {
    let mut world = shop_with(orders(2), Limits { pay_per_minute: 100, burst: 20, ..limits() });
    for at in 0..180 {
        assert_eq!(rejection(&mut world, &at.to_string(), [1; 16], b""), None, "payer {at}");
        world.pass(SECOND / 3);
        for query in std::mem::take(&mut world.out.sends) {
            world.answer(&query, ChannelStatus::Success);
        }
    }
    let limited = (180..201).find_map(|at| rejection(&mut world, &at.to_string(), [1; 16], b""));
    assert_eq!(limited, Some(Code::RateLimited));
}

#[test]
fn a_profile_has_the_tags_of_its_code() {
    let tags = |world: &mut World| {
        let body = ask(world, kind::QUERY, "-", Checkout { profile: Some(cny()), ..CODE });
        body.rare.unwrap().code_tags
    };
    let mut world = shop();
    assert!(tags(&mut world).is_none());
    store_code(&mut world, "tags=table=7 currency=CNY min=1 max=50 created_ms=1 ends_ms=0 store=a");
    assert_eq!(Vec::from_iter(tags(&mut world).unwrap().pairs()), [("table", "7")]);
}

#[test]
fn a_payment_that_is_only_proposed_is_not_displaced() {
    let mut world = capped(5_000);
    let mut pay = PayInput { flags: PayFlags::CODE, ..world.pay_input("large", 5_000) };
    pay.origin.checkout = Some(CODE);
    world.give(Input::Pay(pay));
    assert_eq!(show(&mut world, "small", 5, CODE), Err(Code::RateLimited));
    assert_eq!(finish(&mut world, "large", ChannelStatus::Declined), OrderState::Failed);
    assert_eq!(show(&mut world, "next", 5_000, CODE), Ok(()), "no restriction has begun");
}
