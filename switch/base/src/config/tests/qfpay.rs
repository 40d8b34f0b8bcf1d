//! QFPay's channels with their defaults, in an engine. The provider's responses are the ones that
//! the adapter's tests expect.

use super::*;
use crate::engine::Input;
use crate::engine::input::{AccountOf, AdminCommand, Evidence, Operation, PayInput, Phase};
use crate::engine::order::PayFlags;
use crate::engine::output::Send;
use crate::engine::payer::encode_fields;
use crate::engine::routing::RoutingInput;
use crate::engine::testing::driver::{self, SECOND, World, cny, mch, short};
use protocol::channel::ChannelStatus::{self, NotFound, Pending, Success, Unavailable};
use protocol::code::{Method, OrderState, Reason, RefundState, Scene};
use protocol::message::{Checkout, CheckoutRole, Offer, OfferKind, Tags, kind};
use std::sync::Arc;

const BARCODES: u16 = 2;
const ORDERS: u16 = 3;
const ALIPAY: u16 = 4;
const WECHAT: u16 = 5;
const AT_TILLS: &str = "scenes = ['POS']";

/// `route` takes the QR payments of tills. Other QR payments get it without QFPay. `extra` is added
/// to QFPay's `order` channel, or after it.
fn file(route: &[u16], extra: &str) -> String {
    let rule = |method: &str, scenes: &str, ids: &[u16]| match ids {
        [] => String::new(),
        _ => format!("[[routes]]\nmethods = ['{method}']\n{scenes}\nchannels = {ids:?}\n"),
    };
    let direct = Vec::from_iter(route.iter().copied().filter(|it| *it != ORDERS));
    let entry = |id: u16, kind: &str, product: &str, extra: &str| {
        format!(
            "\n[[channels]]\nnumber = {id}\nname = '{kind}-{product}'\nkind = '{kind}'\n\
             product = '{product}'\nkeys = '{kind}.toml'\naccess = ['https://127.0.0.1']\n{extra}\n"
        )
    };
    let parts = [
        valid_file(),
        entry(BARCODES, "qfpay", "code", ""),
        entry(ORDERS, "qfpay", "order", extra),
        entry(ALIPAY, "alipay", "order", ""),
        entry(WECHAT, "wechatpay", "order", ""),
        "[notices]\nlisten = '127.0.0.1:7480'\npublic = 'https://pay.example'\n".to_owned(),
        rule("MICROPAY", "", &[BARCODES]),
        rule("QR_CODE", AT_TILLS, route),
        rule("QR_CODE", "", &direct),
    ];
    parts.concat()
}

fn site(route: &[u16], extra: &str) -> Config {
    parse(&file(route, extra)).unwrap()
}

fn shop(route: &[u16], extra: &str) -> World {
    let config = site(route, extra);
    let mut world = World::with(driver::config(config.engine(0).channels));
    world.feed(Input::Routes(Arc::new(config.routing())));
    for kind in ["qfpay", "alipay", "wechatpay"].map(short) {
        let (owner, account) = (AccountOf::Merchant(mch()), "1900000109".into());
        world.command(AdminCommand::PutAccount { owner, kind, account }).unwrap();
    }
    world
}

fn content(token: &str, tags: &[(&str, &str)]) -> Vec<u8> {
    let (mut buffer, mut content) = (Vec::new(), Vec::new());
    let tags = Tags::from_texts(tags, &mut buffer).unwrap();
    encode_fields(["", token, ""].map(str::as_bytes), tags, &mut content);
    content
}

/// Starts a payment of ten minutes, and returns its charge.
fn charge(world: &mut World, method: Method, token: &str) -> Send {
    let (content, pay) = (content(token, &[]), world.pay_input("a", 100));
    world.feed(Input::Pay(PayInput { method, scene: Scene::Pos, content: &content, ..pay }));
    world.run_until_idle();
    world.sent(Operation::Charge)
}

/// Responds to every request for this many seconds, with a status and its detail.
fn serve(world: &mut World, seconds: u64, respond: impl Fn(&Send) -> (ChannelStatus, u16)) {
    for _ in 0..seconds {
        for send in std::mem::take(&mut world.out.sends) {
            let (status, detail) = respond(&send);
            world.respond_as(send.operation, &send, status, detail);
        }
        world.advance(SECOND);
    }
}

#[test]
fn five_open_payments_and_the_probes_of_three_sites_use_under_half_of_the_quota() {
    let config = site(&[ORDERS], "");
    let own = || config.channels.iter().filter(|it| it.kind == "qfpay");
    let per_minute = |interval_ms: u64| 60_000 / interval_ms + 1;
    // At worst, new payments keep replacing the five, so that each is at its plan's shortest step.
    let steps = own().flat_map(|it| it.payer_plan_ms.iter().chain(&it.query_plan_ms));
    let polls = 5 * per_minute(*steps.min().unwrap());
    let probes = 3 * own().map(|it| per_minute(it.idle_probe_ms)).sum::<u64>();
    assert!(polls + probes < 200, "{polls} polls and {probes} probes");
}

#[test]
fn links_and_codes_neither_use_qfpay_nor_lose_a_wallet_to_it() {
    let routes: [(&[u16], &[&str]); 4] = [
        (&[ORDERS], &[]),
        (&[ORDERS, WECHAT], &["wechatpay"]),
        (&[ORDERS, ALIPAY, WECHAT], &["alipay", "wechatpay"]),
        (&[ALIPAY, WECHAT, ORDERS], &["alipay", "wechatpay"]),
    ];
    for (route, wallets) in routes {
        for extra in ["", "wallet = 'alipay'", "wallet = 'wechatpay'", "wallet = 'alipayhk'"] {
            let mut world = shop(route, extra);
            assert_eq!(offered(&mut world), wallets, "{route:?} {extra}");
            for (wallet, channel) in [("alipay", ALIPAY), ("wechatpay", WECHAT)] {
                let expected = Vec::from_iter(route.contains(&channel).then_some(channel));
                for flags in [PayFlags::LINK, PayFlags::CODE] {
                    let found = eligible(&world, Scene::Web, Some(wallet), flags);
                    assert_eq!(found, expected, "{route:?} {extra}");
                }
            }
            for channel in [ALIPAY, WECHAT] {
                world.feed(Input::ChannelUp { channel, up: false });
            }
            // QFPay stands by for the merchant's own payments, but not for links.
            assert!(offered(&mut world).is_empty(), "{route:?} {extra}");
            assert!(eligible(&world, Scene::Web, Some("alipay"), PayFlags::LINK).is_empty());
            assert_eq!(eligible(&world, Scene::Pos, Some("-unionpay"), PayFlags::NONE), [ORDERS]);
        }
    }
}

#[test]
fn a_payment_without_the_tag_stays_with_the_first_wallet_of_its_route() {
    let cases: [(&[u16], _, _, &[u16]); 5] = [
        (&[WECHAT, ORDERS], "", None, &[WECHAT]),
        (&[ORDERS, WECHAT], "", None, &[ORDERS]),
        (&[WECHAT, ORDERS], "", Some("alipayhk"), &[ORDERS]),
        (&[ORDERS, WECHAT], "", Some("-alipayhk"), &[WECHAT]),
        (&[ALIPAY, WECHAT, ORDERS], "wallet = 'alipay'", None, &[ALIPAY, ORDERS]),
    ];
    for (route, extra, tag, expected) in cases {
        let found = eligible(&shop(route, extra), Scene::Pos, tag, PayFlags::NONE);
        assert_eq!(found, expected, "{route:?} {extra} {tag:?}");
    }
    assert_eq!(shop(&[ORDERS], "").engine.wallet(ORDERS), Some(short("alipayhk")));
}

#[test]
fn no_route_that_links_and_codes_use_may_have_its_orders() {
    let good = file(&[ORDERS, WECHAT], "");
    for scenes in ["", "scenes = ['POS', 'WEB']"] {
        let error = error_with(&good, AT_TILLS, scenes);
        assert!(error.contains("`scenes` that omit WEB"), "{error}");
    }
}

/// The wallets whose QR codes the payment page offers now.
fn offered(world: &mut World) -> Vec<String> {
    let mut query = world.order_input("-", kind::QUERY);
    let (role, time_ms) = (CheckoutRole::Link, world.now.wall_us / 1000);
    query.origin.checkout = Some(Checkout { role, time_ms, code: [0; 16], profile: Some(cny()) });
    world.feed(Input::Query(query));
    world.run_until_idle();
    let reply = world.take_reply(query.origin.waiter.correlation).unwrap();
    let routes = reply.rare.unwrap().profile.unwrap().wallets.into_iter();
    let routes = routes.filter(|it| it.method == Method::QrCode && it.is_up);
    routes.map(|it| it.wallet.to_string()).collect()
}

/// The channels that may take a QR payment with this tag `wallets`.
fn eligible(world: &World, scene: Scene, wallets: Option<&str>, flags: PayFlags) -> Vec<u16> {
    let content = content("", wallets.map(|it| ("wallets", it)).as_slice());
    let input = RoutingInput {
        method: Method::QrCode,
        scene,
        currency: cny(),
        amount: 100,
        payer: Some(([0; 16], &content[..])),
        flags,
        time_expire_ms: 0,
    };
    let choice = world.engine.route(&mch(), &input).unwrap();
    choice.candidates().iter().filter(|it| it.skip_reason.is_none()).map(|it| it.channel).collect()
}

#[test]
fn an_abandoned_order_ends_at_its_deadline_without_an_operator() {
    let mut world = shop(&[ORDERS], "");
    let Send { operation, request, .. } = charge(&mut world, Method::QrCode, "");
    let offer =
        Offer { kind: OfferKind::QrCode, until_ms: request.time_expire_ms, text: "qr".into() };
    let (charge_no, offer) = (request.charge_no, Arc::new(offer));
    world.evidence(operation, Evidence::Offered { charge_no, offer });
    let pending =
        |it: &Send| (if it.operation.phase == Phase::Open { Pending } else { NotFound }, 0);
    serve(&mut world, 600 + 240, pending);
    assert_eq!(world.view("a").state, OrderState::WaitPayer);
    serve(&mut world, 20, pending);
    assert_eq!(
        (world.view("a").state, world.query("a").reason),
        (OrderState::Closed, Reason::Expired)
    );
}

#[test]
fn a_barcode_that_stays_pending_becomes_manual() {
    let mut world = shop(&[ORDERS], "");
    let sent = charge(&mut world, Method::Micropay, "281234567890123456");
    world.respond(&sent, Pending);
    // The deadline takes two ticks, which the driver does not allow at the very end of a step.
    world.advance(SECOND / 2);
    serve(&mut world, 600 + 7_200 + 60, |send| {
        assert_eq!(send.operation.operation, Operation::Query);
        (Pending, 0)
    });
    assert_eq!(world.view("a").state, OrderState::Manual);
}

#[test]
fn a_refund_that_no_query_proves_becomes_manual() {
    // In the same month its retry is rejected. In a later one, queries are inconclusive.
    for (found, seconds) in [(NotFound, 600), (Unavailable, 7_200 + 60)] {
        let mut world = shop(&[ORDERS], "");
        let sent = charge(&mut world, Method::Micropay, "281234567890123456");
        world.respond(&sent, Success);
        world.refund("a", "r", 40);
        world.run_until_idle();
        let lost = world.sent(Operation::FollowUp);
        world.evidence(lost.operation, Evidence::Lost);
        serve(&mut world, seconds, |send| match send.operation.operation {
            Operation::FollowUp => (Unavailable, Reason::ChannelDeclined.wire()),
            _ => (found, 0),
        });
        assert_eq!(world.query_refund("a", "r").state, RefundState::Manual, "{found:?}");
    }
}

#[test]
fn its_channels_are_reconciled_from_csv_bills() {
    let bill = "[[bills]]\nname = 'qfpay'\nchannels = [2, 3]\ncurrencies = ['HKD']\n\
                from = '2027-01-01'\nclearing_days = 1";
    let config = site(&[ORDERS], bill);
    assert_eq!(config.billed_channels(), [ALIPAY, WECHAT]);
    assert_eq!(Vec::from_iter(config.bills[0].holders()), ["qfpayHKD"]);
}
