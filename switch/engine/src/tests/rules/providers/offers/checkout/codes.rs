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
    let mut world = capped(5_000);
    for amount in [4_000, 800, 160, 32, 7, 1] {
        assert_eq!(show(&mut world, "over", amount + 1, CODE), Err(Code::DailyCapExceeded));
        let number = amount.to_string();
        show(&mut world, &number, amount, CODE).unwrap();
        assert_eq!(finish(&mut world, &number, ChannelStatus::Success), OrderState::Paid);
    }
    assert_eq!(show(&mut world, "more", 1, CODE), Err(Code::DailyCapExceeded));
}

#[test]
fn no_single_scan_stops_a_shop() {
    for amount in (250..=5_000).step_by(250) {
        let mut world = capped(5_000);
        assert_eq!(show(&mut world, "unpaid", amount, CODE).is_ok(), amount <= 4_000);
        show(&mut world, "next", 800, CODE).unwrap();
        show(&mut world, "link", 200, LINK).unwrap();
    }
}

#[test]
fn scans_that_block_the_merchants_own_payment_get_half_for_an_hour() {
    let mut world = capped(5_000);
    show(&mut world, "large", 4_000, CODE).unwrap();
    world.crash_at(world.log.len());
    name_wallets(&mut world);
    assert_eq!(start(&mut world, "api", 2_500, None).err(), Some(Code::DailyCapExceeded));
    assert_eq!(show(&mut world, "more", 1, CODE), Err(Code::RateLimited));
    world.jump(world.now.mono_us + 3_600 * SECOND);
    show(&mut world, "later", 800, CODE).unwrap();
}

#[test]
fn renewed_scans_cannot_keep_the_merchants_own_payment_out() {
    let mut world = capped(5_000);
    show(&mut world, "large", 4_000, CODE).unwrap();
    assert_eq!(show(&mut world, "link", 2_500, LINK), Err(Code::RateLimited));
    ask(&mut world, kind::CLOSE, "large", CODE);
    assert_eq!(finish(&mut world, "large", ChannelStatus::Reversed), OrderState::Closed);
    assert_eq!(flood(&mut world, 5_000), 2_500);
    show(&mut world, "link", 2_500, LINK).unwrap();
}

#[test]
fn only_a_payment_that_fits_once_the_scans_end_is_told_to_retry_soon() {
    let mut world = capped(5_000);
    show(&mut world, "unpaid", 4_000, CODE).unwrap();
    let codes = [801, 4_000, 4_001].map(|it| show(&mut world, "next", it, CODE).unwrap_err());
    assert_eq!(codes, [Code::RateLimited, Code::RateLimited, Code::DailyCapExceeded]);
    for (amount, is_soon) in [(5_000, true), (5_001, false)] {
        let asked = world.pay("api", amount);
        let reply = world.order_reply(asked).unwrap();
        assert_eq!((reply.code, reply.retry_after_ms == 2_000), (Code::DailyCapExceeded, is_soon));
    }
    ask(&mut world, kind::CLOSE, "unpaid", CODE);
    assert_eq!(finish(&mut world, "unpaid", ChannelStatus::Reversed), OrderState::Closed);
    show(&mut world, "next", 4_000, CODE).unwrap();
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
fn only_the_address_of_the_last_scan_must_leave_some_of_the_rate() {
    let mut world = shop_with(orders(2), Limits { pay_per_minute: 8, burst: 8, ..limits() });
    set_code(&mut world, "min=1 max=9000 created_ms=1 ends_ms=0");
    let mut scan = |number: u8, network: u8| {
        rejection(&mut world, &format!("scan-{number}"), [network; 16], &[])
    };
    assert!((0..6).all(|number| scan(number, 1).is_none()));
    assert_eq!([scan(6, 1), scan(7, 2), scan(8, 3)], [Some(Code::RateLimited), None, None]);
}
