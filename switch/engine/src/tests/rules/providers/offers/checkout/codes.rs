//! Tests of scans, the payments to a merchant's printed collection code: how much of the merchant's
//! limits they may use, and their tags.

use super::*;
use crate::merchant::MerchantStatus;
use crate::routing::RouteRule;
use std::net::Ipv6Addr;

fn capped(daily_cap: i64) -> World {
    let mut world = shop_with(orders(2), Limits { daily_cap, ..limits() });
    set_code(&mut world, "min=1 max=9000 created_ms=1 ends_ms=0");
    world
}

/// Sends a scan with this address and content, and returns any rejection.
fn rejection(
    world: &mut World,
    order_id: &str,
    client_ip: [u8; 16],
    content: &[u8],
) -> Option<Code> {
    let mut pay =
        PayInput { flags: PayFlags::CODE, client_ip, content, ..world.pay_input(order_id, 10) };
    pay.origin.checkout = Some(CODE);
    world.out.sends.clear();
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    if let Some(reply) = world.order_reply(pay.origin.waiter.correlation) {
        return Some(reply.code);
    }
    let charge = world.sent(Operation::Charge);
    offer(world, &charge, order_id);
    None
}

/// Starts scans of falling amounts until none is accepted, and returns their sum.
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
    for amount in [4_500, 450, 45, 5] {
        assert_eq!(show(&mut world, "over", amount + 1, CODE), Err(Code::DailyCapExceeded));
        let order_id = amount.to_string();
        show(&mut world, &order_id, amount, CODE).unwrap();
        assert_eq!(finish(&mut world, &order_id, ChannelStatus::Success), OrderState::Paid);
    }
    assert_eq!(show(&mut world, "more", 1, CODE), Err(Code::DailyCapExceeded));
}

#[test]
fn a_chosen_amount_may_take_nine_tenths_of_the_free_cap_rounded_up() {
    for (cap, most) in [(1, 1), (9, 9), (10, 9), (11, 10), (4_999, 4_500), (5_001, 4_501)] {
        let mut world = capped(cap);
        assert_eq!(show(&mut world, "over", most + 1, CODE), Err(Code::DailyCapExceeded));
        show(&mut world, "most", most, CODE).unwrap();
    }
}

#[test]
fn no_single_scan_stops_a_shop() {
    for amount in (250..=5_000).step_by(250) {
        let mut world = capped(5_000);
        assert_eq!(show(&mut world, "unpaid", amount, CODE).is_ok(), amount <= 4_500);
        show(&mut world, "next", 450, CODE).unwrap();
        show(&mut world, "link", 50, LINK).unwrap();
    }
}

#[test]
fn a_fixed_amount_may_take_all_that_is_free() {
    let mut world = capped(500);
    set_code(&mut world, "min=500 max=500 created_ms=1 ends_ms=0");
    show(&mut world, "a", 500, CODE).unwrap();
    assert_eq!(show(&mut world, "b", 500, CODE), Err(Code::RateLimited));
    assert_eq!(finish(&mut world, "a", ChannelStatus::Success), OrderState::Paid);
    assert_eq!(show(&mut world, "b", 500, CODE), Err(Code::DailyCapExceeded));
}

fn is_closing(world: &mut World, id: &str) -> bool {
    world.query(id).state == OrderState::Processing
}

/// Sends an API payment that the cap must reject.
fn block_till(world: &mut World, amount: i64) {
    assert_eq!(start(world, "till", amount, None).err(), Some(Code::DailyCapExceeded));
}

#[test]
fn a_blocked_till_closes_a_scan_that_counts_until_its_wallet_responds() {
    for (is_paid, fails_over) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut world = capped(5_000);
        show(&mut world, "large", 3_800, CODE).unwrap();
        if fails_over {
            world.crash_at(world.log.len());
            name_wallets(&mut world);
        }
        block_till(&mut world, 1_500);
        assert!(is_closing(&mut world, "large"));
        show(&mut world, "small", 12, CODE).unwrap();
        block_till(&mut world, 1_500);
        assert!(!is_closing(&mut world, "small"));
        let status = if is_paid { ChannelStatus::Success } else { ChannelStatus::Reversed };
        assert_eq!(finish(&mut world, "large", status) == OrderState::Paid, is_paid);
        assert_eq!(start(&mut world, "till", 1_500, None).is_err(), is_paid);
        world.assert_follower_agrees();
    }
}

#[test]
fn only_the_largest_closable_scans_are_closed_and_only_if_that_helps() {
    for (amount, closed) in [(1_500, [0, 1, 0]), (1_501, [0, 1, 1]), (2_501, [0; 3])] {
        let mut world = capped(5_000);
        start(&mut world, "no-offer", 2_500, Some(CODE)).unwrap();
        for (id, amount) in [("a", 300), ("b", 1_000), ("c", 700)] {
            show(&mut world, id, amount, CODE).unwrap();
        }
        (0..3).for_each(|_| block_till(&mut world, amount));
        assert_eq!(["a", "b", "c"].map(|id| u8::from(is_closing(&mut world, id))), closed);
    }
}

#[test]
fn a_scan_that_its_wallet_cannot_withdraw_is_the_last_choice() {
    for (amount, closed) in [(2_000, [false, true]), (2_001, [true, false])] {
        let irrevocable = ChannelConfig { reversible: false, fence_on_cancel: false, ..orders(1) };
        let mut world = world_with(vec![irrevocable, orders(2)]);
        let limits = Limits { daily_cap: 5_000, ..limits() };
        world.put_merchant(Merchant { limits, ..merchant() });
        name_wallets(&mut world);
        set_code(&mut world, "min=1 max=9000 created_ms=1 ends_ms=0");
        show(&mut world, "stands", 3_000, CODE).unwrap();
        world.feed(Input::ChannelUp { channel: 1, up: false });
        show(&mut world, "closes", 1_000, CODE).unwrap();
        world.feed(Input::ChannelUp { channel: 1, up: true });
        (0..3).for_each(|_| block_till(&mut world, amount));
        assert_eq!(["stands", "closes"].map(|id| is_closing(&mut world, id)), closed);
    }
}

#[test]
fn yesterdays_scans_neither_count_nor_are_closed() {
    let (mut world, day_us) = (capped(5_000), 86_400 * SECOND);
    world.jump(world.now.mono_us + day_us - world.now.wall_us % day_us - SECOND);
    show(&mut world, "old", 4_500, CODE).unwrap();
    world.advance(2 * SECOND);
    show(&mut world, "new", 3_800, CODE).unwrap();
    block_till(&mut world, 1_500);
    assert_eq!(["old", "new"].map(|id| is_closing(&mut world, id)), [false, true]);
}

#[test]
fn neither_a_scan_nor_a_payment_without_a_channel_closes_a_scan() {
    let mut world = capped(5_000);
    show(&mut world, "large", 3_800, CODE).unwrap();
    assert_eq!(show(&mut world, "next", 1_500, CODE), Err(Code::RateLimited));
    (1..=2).for_each(|channel| world.feed(Input::ChannelUp { channel, up: false }));
    block_till(&mut world, 1_500);
    assert!(!is_closing(&mut world, "large"));
}

#[test]
fn new_scans_leave_capacity_for_the_retry_for_a_minute() {
    for (pause_s, held) in [(0, 2_000), (60, 5_000)] {
        let mut world = capped(5_000);
        show(&mut world, "large", 4_000, CODE).unwrap();
        assert_eq!(show(&mut world, "link", 3_000, LINK), Err(Code::RateLimited));
        assert_eq!(finish(&mut world, "large", ChannelStatus::Reversed), OrderState::Closed);
        world.advance(pause_s * SECOND);
        assert_eq!(flood(&mut world, 5_000), held);
        assert_eq!(show(&mut world, "link", 3_000, LINK).is_ok(), pause_s == 0);
    }
}

#[test]
fn only_a_payment_that_fits_once_the_scans_end_gets_a_short_retry_delay() {
    let mut world = capped(5_000);
    show(&mut world, "unpaid", 4_000, CODE).unwrap();
    let codes = [901, 4_500, 4_501].map(|it| show(&mut world, "next", it, CODE).unwrap_err());
    assert_eq!(codes, [Code::RateLimited, Code::RateLimited, Code::DailyCapExceeded]);
    for (amount, is_soon) in [(5_000, true), (5_001, false)] {
        let request = world.pay("api", amount);
        let reply = world.order_reply(request).unwrap();
        assert_eq!((reply.code, reply.retry_after_ms == 2_000), (Code::DailyCapExceeded, is_soon));
    }
    assert_eq!(finish(&mut world, "unpaid", ChannelStatus::Reversed), OrderState::Closed);
    start(&mut world, "api", 5_000, None).unwrap();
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
fn a_codes_tags_cannot_be_left_out() {
    let add_tags = |world: &mut World| {
        let value = "tags=table=7 currency=CNY min=1 max=50 created_ms=1 ends_ms=0 store=a";
        store_code(world, value);
        profile(world, CODE).unwrap().code.is_some()
    };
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
fn a_code_freezes_money_at_alipay_only_while_its_merchant_shares_there() {
    use crate::tests::rules::{adapters::assign, shares::alipay::allow};
    let contract = &switch_channel::alipay::ORDER.contract;
    let channels = [orders(1).under_contract("alipay", contract, String::new()), orders(2)];
    let mut world = world_with(channels.map(|it| ChannelConfig { sharing: true, ..it }).into());
    assign(&mut world, true, "alipay", "2021").unwrap();
    name_wallets(&mut world);
    let terms = "currency=CNY min=1 max=50 created_ms=1 ends_ms=0 store=a";
    store_code(&mut world, &format!("tags=profit_sharing=true {terms}"));
    for is_on in [false, true, false] {
        let wallets = profile(&mut world, CODE).unwrap().wallets;
        assert_eq!(wallets.iter().any(|it| it.wallet.as_str() != "wechatpay"), is_on);
        allow(&mut world, !is_on);
    }
}

#[test]
fn a_crowd_gets_through_a_merchants_default_rate_and_a_flood_does_not() {
    let mut world = shop_with(orders(2), Limits { pay_per_minute: 100, burst: 20, ..limits() });
    for at in 0..180 {
        assert_eq!(rejection(&mut world, &at.to_string(), [1; 16], b""), None, "payer {at}");
        world.advance(SECOND / 3);
        for query in std::mem::take(&mut world.out.sends) {
            world.respond(&query, ChannelStatus::Success);
        }
    }
    let limited = (180..201).find_map(|at| rejection(&mut world, &at.to_string(), [1; 16], b""));
    assert_eq!(limited, Some(Code::RateLimited));
}

#[test]
fn a_profile_has_the_tags_of_its_code() {
    let tags = |world: &mut World| {
        let body = send_as(world, kind::QUERY, "-", Checkout { profile: Some(cny()), ..CODE });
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
    let mut scan = |index: u8, network: u8| {
        rejection(&mut world, &format!("scan-{index}"), [network; 16], &[])
    };
    assert!((0..6).all(|index| scan(index, 1).is_none()));
    assert_eq!([scan(6, 1), scan(7, 2), scan(8, 3)], [Some(Code::RateLimited), None, None]);
}

#[test]
fn a_new_code_needs_an_amount_that_some_wallet_takes() {
    for (amount_min, is_created) in [(10, true), (500, true), (501, false)] {
        let mut world = world_with(vec![channel(1), orders(2)]);
        world.put_merchant(merchant());
        let wallet = ChannelFilter { wallet: Some(short("wechatpay")), ..ChannelFilter::default() };
        let filters = vec![ChannelFilter::default(), wallet];
        let rule = RouteRule { amount_min, channels: vec![2], ..RouteRule::default() };
        world.feed(Input::Routes(Arc::new(Routes { filters, ..Routes::new(vec![rule], vec![]) })));
        set_code(&mut world, "min=10 max=500 created_ms=1 ends_ms=0");
        let settings = world.engine.settings(Owner::Merchant(mch())).unwrap();
        let code = settings.get(Kind::Code, &CodeTerms::id(&CODE.code));
        assert_eq!(code.is_some(), is_created, "{amount_min}");
    }
}

#[test]
fn a_suspended_merchant_can_still_end_its_code() {
    let mut world = shop();
    world.put_merchant(Merchant { status: MerchantStatus::Suspended, ..merchant() });
    world.run_until_idle();
    set_code(&mut world, "min=10 max=500 created_ms=1 ends_ms=2");
    let settings = world.engine.settings(Owner::Merchant(mch())).unwrap();
    let code = settings.get(Kind::Code, &CodeTerms::id(&CODE.code)).unwrap();
    assert!(code.value.contains("ends_ms=2"));
}
