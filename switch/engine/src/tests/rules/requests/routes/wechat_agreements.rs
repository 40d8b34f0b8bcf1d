//! Tests of routing where both wallets sign and charge agreements.

use super::*;
use crate::routing::AgreementRole;
use switch_channel::{Product, alipay};

const WECHAT_TERMS: [(&str, &str); 2] =
    [("to.wechatpay.sign_account", "Ann"), ("to.wechatpay.sign_plan", "1001")];
const ALL_TERMS: [(&str, &str); 6] =
    [TERMS[0], TERMS[1], TERMS[2], TERMS[3], WECHAT_TERMS[0], WECHAT_TERMS[1]];
const SIGNING: Sale = Sale { terms: &WECHAT_TERMS, ..APP };
const BOTH: Sale = Sale { terms: &ALL_TERMS, ..APP };
const RECURRING: Sale = Sale { token: "20270101", scene: Scene::Recurring, ..PAGE };

const ALIPAY_ORDER: u16 = 1;
const ALIPAY_CHARGE: u16 = 2;
const SIGN: u16 = 3;
const SIGN_AGAIN: u16 = 4;
const CHARGE: u16 = 5;
/// WeChat Pay's channels in the set `b`.
const ORDER_B: u16 = 6;
const SIGN_B: u16 = 7;
const NATIVE: u16 = 8;

/// Returns a world whose merchant has an account in every set.
fn routing(route: &[u16]) -> World {
    let mut channels = Vec::from_iter((1..).zip(products()).map(|(id, product)| {
        let channel = provider(id).under_contract(product.kind, &product.contract, String::new());
        if id < ORDER_B { channel } else { in_set(channel, "wechatpay:b") }
    }));
    channels.push(channel(NATIVE));
    let mut world = World::with(config(channels));
    for (set, account) in [("wechatpay", "1"), ("wechatpay:b", "2"), ("alipay", "3")] {
        assign(&mut world, true, set, account).unwrap();
    }
    reroute(&mut world, route);
    world
}

fn products() -> [&'static Product; 7] {
    use wechatpay::{AGREEMENT, ORDER, SIGN_ORDER};
    [&alipay::ORDER, &alipay::AGREEMENT, &SIGN_ORDER, &SIGN_ORDER, &AGREEMENT, &ORDER, &SIGN_ORDER]
}

fn filters() -> [ChannelFilter; 7] {
    products().map(|product| ChannelFilter {
        methods: product.methods,
        payer_check: Some(product.check_payer),
        agreement_role: match (product.kind, product.name) {
            ("wechatpay", "sign") => AgreementRole::Signs,
            ("wechatpay", "agreement") => AgreementRole::Charges,
            _ => AgreementRole::None,
        },
        ..wallet(product.kind)
    })
}

fn reroute(world: &mut World, route: &[u16]) {
    world.route(vec![rule(route)], filters().into());
}

#[test]
fn a_charge_that_either_wallet_could_take_is_rejected_whatever_their_health_or_order() {
    for route in [[CHARGE, ALIPAY_CHARGE], [ALIPAY_CHARGE, CHARGE]] {
        let mut world = routing(&route);
        for wallets in ["", "wechatpay,alipay", "-unionpay"] {
            assert_eq!(world.routed(Sale { wallets, ..RECURRING }), invalid("tags"), "{wallets}");
        }
        for wallets in ["alipay", "-wechatpay"] {
            assert_eq!(world.tries(Sale { wallets, ..RECURRING }), [ALIPAY_CHARGE], "{wallets}");
        }
        for wallets in ["wechatpay", "-alipay"] {
            assert_eq!(world.tries(Sale { wallets, ..RECURRING }), [CHARGE], "{wallets}");
        }
        set_down(&mut world, ALIPAY_CHARGE, true);
        assert_eq!(world.routed(RECURRING), invalid("tags"));
        world.drain(CHARGE, true).unwrap();
        assert_eq!(world.routed(RECURRING), invalid("tags"));
    }
    for route in [CHARGE, ALIPAY_CHARGE] {
        assert_eq!(routing(&[route]).routed(RECURRING), invalid("tags"), "an omitted account");
    }
}

#[test]
fn an_untagged_charge_replays_after_the_merchant_gets_its_second_wallet() {
    for (second, channel) in [("alipay", CHARGE), ("wechatpay", ALIPAY_CHARGE)] {
        let mut world = routing(&[ALIPAY_CHARGE, CHARGE]);
        assign(&mut world, true, second, "").unwrap();
        let charge = world.start("a", RECURRING).unwrap();
        assert_eq!(charge.channel, channel);
        world.respond(&charge, ChannelStatus::Success);
        assign(&mut world, true, second, "9").unwrap();
        assert_eq!(world.start("a", RECURRING).err(), Some((Code::Ok, None)));
        assert_eq!(world.routed(RECURRING), invalid("tags"));
    }
}

#[test]
fn a_recurring_card_payment_names_no_wallet() {
    let card = Sale { method: Method::Card, ..RECURRING };
    assert_eq!(routing(&[ALIPAY_CHARGE, CHARGE, NATIVE]).routed(card), Ok(NATIVE));
}

#[test]
fn queries_get_the_appid_under_which_a_charge_began_to_wait() {
    let appid = switch_contract::code::of_appid("wx1");
    for is_accepted in [true, false] {
        let mut world = routing(&[CHARGE]);
        let mut request = world.start("a", Sale { wallets: "wechatpay", ..RECURRING }).unwrap();
        if !is_accepted {
            world.evidence(request.operation, Evidence::Lost);
            world.hand_over(true);
            request = next(&mut world, Operation::Query);
        }
        let evidence = Evidence::Response {
            status: if is_accepted { ChannelStatus::Pending } else { ChannelStatus::NotFound },
            detail: 0,
            charge_no: request.request.charge_no,
            amount: 0,
            currency: cny(),
            channel_ref: appid,
            discount: None,
        };
        world.evidence(request.operation, evidence);
        world.assert_follower_agrees();
        world.crash_at(world.log.len());
        let query = next(&mut world, Operation::Query);
        assert_eq!(query.provider.as_ref().unwrap().channel_ref, appid);
        let shown = [world.query("a").channel_ref, world.view("a").attempts[0].channel_ref];
        assert_eq!(shown, [short(""); 2], "it is no transaction ID");
        world.respond(&query, ChannelStatus::Success);
        assert_eq!(world.query("a").channel_ref, short("ref-1"));
    }
}

#[test]
fn an_untagged_charge_goes_to_wechat_pay_only_if_the_merchant_has_nothing_else() {
    let mut world = routing(&[CHARGE]);
    assign(&mut world, true, "alipay", "").unwrap();
    assign(&mut world, false, "alipay", "4").unwrap();
    reroute(&mut world, &[ALIPAY_ORDER, ALIPAY_CHARGE, CHARGE]);
    assert_eq!(world.routed(RECURRING), Ok(CHARGE));
    assert!(world.routed(Sale { wallets: "alipay", ..RECURRING }).is_err());
    reroute(&mut world, &[CHARGE, NATIVE]);
    assert_eq!(world.routed(RECURRING), invalid("tags"));
    assert_eq!(world.tries(Sale { wallets: "-wechatpay", ..RECURRING }), [NATIVE]);
    assert_eq!(world.tries(Sale { wallets: "wechatpay", ..RECURRING }), [CHARGE]);
}

#[test]
fn a_contracts_id_reaches_no_other_channel_while_its_own_is_unavailable() {
    let sale = Sale { wallets: "wechatpay", ..RECURRING };
    let mut world = routing(&[NATIVE, ALIPAY_CHARGE, CHARGE]);
    assert_eq!(world.tries(sale), [CHARGE]);
    world.drain(CHARGE, true).unwrap();
    assert_eq!(world.routed(sale), UNAVAILABLE);
}

#[test]
fn a_charge_fails_over_to_wechat_pay_only_from_the_same_wallet() {
    for (first_wallet, next) in [("wechatpay", Some(CHARGE)), ("ecny", None)] {
        let filters = Vec::from_iter(filters().into_iter().chain([wallet(first_wallet)]));
        let mut world = routing(&[NATIVE]);
        assign(&mut world, true, "alipay", "").unwrap();
        assign(&mut world, true, "wechatpay", "").unwrap();
        world.route(vec![rule(&[NATIVE])], filters.clone());
        let first = world.start("a", RECURRING).unwrap();
        assign(&mut world, true, "wechatpay", "1").unwrap();
        world.route(vec![rule(&[CHARGE])], filters);
        assert_eq!(world.next_charge(&first).map(|it| it.channel), next, "{first_wallet}");
    }
}

#[test]
fn one_wallets_terms_decide_whose_token_it_is_whatever_the_routes_order() {
    let mut world = routing(&[ALIPAY_ORDER, SIGN]);
    assert_eq!(world.tries(Sale { token: "openid", ..SIGNING }), [SIGN]);
}

#[test]
fn a_restore_looks_for_a_charge_at_its_wallet_even_if_the_route_has_changed() {
    let mut world = routing(&[ALIPAY_CHARGE, CHARGE]);
    let possible = |world: &mut World, wallets| {
        let content = content(RECURRING.token, "", &[("wallets", wallets)]);
        let (method, scene) = (Method::Wallet, Scene::Recurring);
        let pay = PayInput { method, scene, content: &content, ..world.pay_input("lost", 100) };
        world.engine.possible_channels(0, Some(&pay), false)
    };
    assert_eq!(possible(&mut world, ""), [ALIPAY_CHARGE, CHARGE, NATIVE]);
    reroute(&mut world, &[ALIPAY_CHARGE]);
    assert_eq!(possible(&mut world, "wechatpay"), [CHARGE, NATIVE]);
}

#[test]
fn a_signing_payment_goes_only_to_sign_channels_at_the_account_of_later_charges() {
    let mut world = routing(&[ALIPAY_ORDER, NATIVE, ORDER_B, SIGN_B, SIGN, SIGN_AGAIN]);
    assert_eq!(world.tries(SIGNING), [SIGN, SIGN_AGAIN]);
    assert_eq!(world.routed(Sale { wallets: "alipay", ..SIGNING }), NO_ROUTE);
    assert_eq!(world.routed(Sale { terms: &WECHAT_TERMS[..1], ..APP }), invalid("tags"));
    let first = world.start("a", SIGNING).unwrap();
    assign(&mut world, true, "wechatpay", "").unwrap();
    assert_eq!(world.next_charge(&first).map(|it| it.channel), None);
    assert_eq!(world.routed(SIGNING), NO_ROUTE);
}

#[test]
fn a_missing_account_is_the_only_cause_that_a_signing_payment_is_told() {
    let mut world = routing(&[ALIPAY_ORDER, NATIVE, SIGN]);
    assign(&mut world, true, "wechatpay", "").unwrap();
    let cause = cause(&mut world, SIGNING);
    assert!(cause.contains("own account") && !cause.contains("; "), "{cause}");
}

/// Returns the explanation with which a payment is rejected.
fn cause(world: &mut World, sale: Sale) -> String {
    let content = content(sale.token, "", &[sale.terms, &[("wallets", sale.wallets)]].concat());
    let (Sale { method, scene, .. }, currency) = (sale, Currency::new(*sale.currency).unwrap());
    let pay = PayInput { method, scene, currency, content: &content, ..world.pay_input("a", 100) };
    world.feed(Input::Pay(pay));
    let reply = world.take_reply(pay.origin.waiter.correlation).unwrap();
    reply.rare.and_then(|it| it.detail).map(|it| it.0).unwrap_or_default()
}

#[test]
fn a_qr_code_cannot_sign_because_of_its_method() {
    let (mut world, sale) =
        (routing(&[ORDER_B, ALIPAY_ORDER]), Sale { terms: &WECHAT_TERMS, ..QR });
    assert_eq!(world.routed(sale), invalid("method"));
    assert_eq!(cause(&mut world, sale), "only a WALLET payment can sign an agreement");
}

#[test]
fn a_renewal_is_told_that_its_account_is_global() {
    let (mut world, mut filters) = (routing(&[CHARGE]), filters());
    filters[usize::from(ORDER_B) - 1].sale_check = wechatpay::GLOBAL_ORDER.sale_check();
    world.route(vec![rule(&[CHARGE, ALIPAY_CHARGE])], filters.into());
    for set in ["wechatpay", "alipay"] {
        assign(&mut world, true, set, "").unwrap();
    }
    for (wallets, is_named) in [("", true), ("wechatpay", true), ("alipay", false)] {
        let cause = cause(&mut world, Sale { wallets, ..RECURRING });
        assert_eq!(cause.contains("a global account"), is_named, "{wallets}: {cause}");
    }
}

#[test]
fn a_currency_that_the_wallet_lacks_is_named_with_or_without_an_account() {
    let (mut world, mut filters) = (routing(&[ALIPAY_ORDER]), filters());
    filters[usize::from(ALIPAY_ORDER) - 1].currencies = vec![cny()];
    world.route(vec![rule(&[ALIPAY_ORDER])], filters.into());
    let sale = Sale { currency: b"HKD", ..QR };
    assert_eq!(cause(&mut world, sale), "the alipay channel does not take HKD");
    assign(&mut world, true, "alipay", "").unwrap();
    assert_eq!(cause(&mut world, sale), "alipay: the channel does not take this currency");
}

#[test]
fn a_leader_without_the_tags_fails_over_only_what_cannot_have_been_signing() {
    let mut world = routing(&[SIGN, ORDER_B, NATIVE]);
    for (id, sale, next) in [("a", SIGNING, None), ("b", APP, Some(NATIVE))] {
        let charge = world.start(id, sale).unwrap();
        world.engine.site.payers.clear();
        assert_eq!(world.next_charge(&charge).map(|it| it.channel), next, "{id}");
    }
}

#[test]
fn each_wallet_signs_by_its_own_tags() {
    let mut world = routing(&[SIGN, ORDER_B, ALIPAY_ORDER, NATIVE]);
    assert_eq!(world.tries(BOTH), [SIGN, ALIPAY_ORDER]);
    assert_eq!(world.tries(Sale { wallets: "alipay", ..BOTH }), [ALIPAY_ORDER]);
    assert_eq!(world.tries(Sale { token: "openid", ..BOTH }), [SIGN]);
    // An ordinary channel signs nothing, even at the account of later charges.
    assign(&mut world, true, "wechatpay:b", "1").unwrap();
    assert_eq!((world.tries(WITH_TERMS), world.tries(SIGNING)), (vec![ALIPAY_ORDER], vec![SIGN]));
}

#[test]
fn ordinary_payments_are_routed_as_without_the_new_channels() {
    let mut world = routing(&[SIGN, CHARGE, ALIPAY_ORDER, ORDER_B]);
    assert_eq!(world.tries(APP), [ALIPAY_ORDER]);
    // The account that only signs is not the merchant's first account.
    let appid = |account: &str, _: &PayerDetails<'_>| Some(short(account));
    let confirmed = ["1", "2"].map(short).into();
    let verdicts =
        Arc::new(KeyVerdicts { confirmed, appid: Some(Arc::new(appid)), ..KeyVerdicts::default() });
    for channel in [SIGN, ORDER_B] {
        world.feed(Input::ChannelKeys { channel, verdicts: Arc::clone(&verdicts) });
    }
    assert_eq!(world.tries(Sale { token: "openid", wallets: "wechatpay", ..PAGE }), [ORDER_B]);
    assert_eq!(world.tries(Sale { token: "openid", scene: Scene::Web, ..SIGNING }), [SIGN]);
    reroute(&mut world, &[SIGN]);
    assert_eq!(world.routed(APP), NO_ROUTE);
    assert_eq!(world.engine.wallet_routes(0, cny()), [], "the checkout offers nothing");
}

#[test]
fn a_restore_does_not_look_for_an_ordinary_payment_at_the_new_channels() {
    let mut world = routing(&[ORDER_B]);
    world.start("a", APP).unwrap();
    let order = world.engine.order_view(&mch(), &OutTradeNo::parse(b"a").unwrap()).unwrap();
    let untried = world.engine.untried_channels(order.sequence);
    assert!(untried.contains(&NATIVE));
    assert!([SIGN, SIGN_B, CHARGE].iter().all(|it| !untried.contains(it)), "{untried:?}");
}

#[test]
fn below_level_14_wechat_pays_tags_are_not_stored() {
    let old = Level::known(13).unwrap();
    // Version 0.8.0 logged such a payment if another wallet took it.
    let content = content("", "", &WECHAT_TERMS);
    let stores = |level| crate::routing::agreement::requests_agreement(&content, level);
    assert_eq!([old, Level::NEWEST].map(stores), [false, true]);
}

#[test]
fn each_attempt_is_looked_up_at_its_own_wallet() {
    let mut world = routing(&[SIGN, ALIPAY_ORDER]);
    let first = world.start("both", BOTH).unwrap();
    world.next_charge(&first).unwrap();
    world.start("one", SIGNING).unwrap();
    let find = |id: &str, scene| {
        let id = OutTradeNo::parse(id.as_bytes()).unwrap();
        let found = world.engine.agreement_attempts(scene, &mch(), &id).unwrap()?;
        Ok(Vec::from_iter(found.iter().map(|it| format!("{} {}", it.kind, it.scene))).join(", "))
    };
    let (plan, scene) = (("wechatpay", "1001"), ("alipay", TERMS[3].1));
    for given in [plan, scene] {
        assert_eq!(find("both", given).unwrap(), "wechatpay 1001, alipay INDUSTRY|MOBILE");
    }
    assert_eq!(find("one", plan).unwrap(), "wechatpay 1001");
    for given in [("wechatpay", "1002"), scene] {
        assert_eq!(find("one", given), Err::<_, Vec<String>>(vec!["1001".to_owned()]));
    }
}

#[test]
fn an_agreement_without_a_payment_has_its_own_code_and_follows_the_recurring_account() {
    let (mut world, id) = (routing(&[CHARGE]), OutTradeNo::parse(b"one").unwrap());
    let derive = |world: &World, account: Option<&str>| {
        let found = world.engine.standalone_agreement(("wechatpay", "1001"), &mch(), &id, account);
        found.map(|it| {
            (it.charge_no.as_str()[26..].to_owned(), it.account.to_string(), it.is_current)
        })
    };
    let at = |account: &str, is_current| Ok(("A01".to_owned(), account.to_owned(), is_current));
    assert_eq!(derive(&world, None), at("1", true));
    assign(&mut world, true, "wechatpay", "7/8/wx1").unwrap();
    assert_eq!(derive(&world, None), at("7/8/wx1", true));
    assert_eq!(derive(&world, Some("7/8")), at("7/8", true));
    assert_eq!(derive(&world, Some("1")), at("1", false));
    assign(&mut world, true, "wechatpay", "").unwrap();
    assert_eq!(derive(&world, None).unwrap_err().kind, crate::RejectKind::NoRoute);
    assert_eq!(derive(&world, Some("1")), at("1", false));
}
