//! Tests of payment links and collection codes (merchants' printed QR codes). A try is one of the
//! payments behind them (docs/internals/state-machine.md, C22).

mod codes;
mod conflicts;
pub(crate) mod global;
mod links;
mod terms;

use super::*;
use crate::input::{AdminCommand, AdminInput, PayInput};
use crate::merchant::{Limits, Merchant};
use crate::order::PayFlags;
use crate::routing::{ChannelFilter, Routes};
use crate::settings::{Change, Edit, Kind, Owner};
use protocol::message::{Checkout, CheckoutRole, CodeTerms, Profile, kind};

const NOW_MS: u64 = START_WALL / 1000;
const LINK: Checkout =
    Checkout { role: CheckoutRole::Link, time_ms: NOW_MS, code: [0; 16], profile: None };
const CODE: Checkout = Checkout { role: CheckoutRole::Code, code: [7; 16], ..LINK };
/// The merchant as the caller, closing a link that expires in an hour.
const SHOP: Checkout =
    Checkout { role: CheckoutRole::Merchant, time_ms: NOW_MS + 3_600_000, ..LINK };

/// Channel 1 charges at once, and channel 2 has offers.
fn shop_with(wallet: ChannelConfig, limits: Limits) -> World {
    let mut world = world_with(vec![channel(1), wallet]);
    world.put_merchant(Merchant { limits, ..merchant() });
    name_wallets(&mut world);
    set_code(&mut world, "min=10 max=500 created_ms=1 ends_ms=0");
    world
}

fn shop() -> World {
    shop_with(orders(2), limits())
}

fn name_wallets(world: &mut World) {
    let takes = |name| ChannelFilter { wallet: Some(short(name)), ..ChannelFilter::default() };
    let takes = vec![takes("direct"), takes("wechatpay")];
    world.feed(Input::Routes(Arc::new(Routes {
        filters: takes,
        ..Routes::new(Vec::new(), vec![1, 2])
    })));
}

fn set_code(world: &mut World, terms: &str) {
    store_code(world, &format!("currency=CNY {terms} store=a"));
}

fn store_code(world: &mut World, value: &str) {
    let owner = Owner::Merchant(mch());
    let change = Change::set(Kind::Code, &CodeTerms::id(&CODE.code), value, &CODE.code);
    let edit = Edit::new(owner, world.engine.settings(owner).unwrap().clone(), vec![change]);
    let command = AdminCommand::EditSettings(Box::new(edit));
    world.feed(Input::Admin(AdminInput { ticket: 3, operator: short("anna"), command }));
    world.run_until_idle();
}

fn start(
    world: &mut World,
    order_id: &str,
    minor: i64,
    by: Option<Checkout>,
) -> Result<Send, Code> {
    let mut pay = PayInput { flags: PayFlags::of_checkout(by), ..world.pay_input(order_id, minor) };
    pay.origin.checkout = by;
    world.out.sends.clear();
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    match world.order_reply(pay.origin.waiter.correlation) {
        Some(reply) => Err(reply.code),
        None => Ok(world.sent(Operation::Charge)),
    }
}

/// Starts a try, and gives it an offer.
fn show(world: &mut World, order_id: &str, minor: i64, by: Checkout) -> Result<(), Code> {
    start(world, order_id, minor, Some(by)).map(|charge| offer(world, &charge, order_id))
}

fn send_as(world: &mut World, kind: u8, order_id: &str, by: Checkout) -> ReplyBody {
    let mut input = world.order_input(order_id, kind);
    input.origin.checkout = Some(by);
    world.feed(if kind == kind::CLOSE { Input::Close(input) } else { Input::Query(input) });
    world.run_until_idle();
    world.take_reply(input.origin.waiter.correlation).expect("a response")
}

fn profile(world: &mut World, by: Checkout) -> Option<Profile> {
    send_as(world, kind::QUERY, "-", Checkout { profile: Some(cny()), ..by }).rare?.profile
}

/// Gives every request this response until the payment is final. None may be a refund.
fn finish(world: &mut World, order_id: &str, status: ChannelStatus) -> OrderState {
    for _ in 0..900 {
        for send in std::mem::take(&mut world.out.sends) {
            assert_ne!(send.operation.operation, Operation::FollowUp);
            world.respond(&send, status);
        }
        if world.view(order_id).state.is_final() {
            break;
        }
        world.advance(SECOND);
    }
    world.view(order_id).state
}

#[test]
fn an_abandoned_try_stays_paid_or_closes_without_an_event() {
    let irrevocable = ChannelConfig { reversible: false, fence_on_cancel: false, ..orders(2) };
    for wallet in [orders(2), irrevocable] {
        for (pays, fails_over) in [(true, false), (true, true), (false, false), (false, true)] {
            let mut world = shop_with(wallet.clone(), limits());
            show(&mut world, "a", 100, LINK).unwrap();
            send_as(&mut world, kind::CLOSE, "a", LINK);
            send_as(&mut world, kind::CLOSE, "a", LINK);
            assert_eq!(query_offer(&mut world, "a"), (OrderState::Processing, None));
            assert_eq!(world.query("a").reason, Reason::Expired);
            if fails_over {
                world.crash_at(world.log.len());
            }
            let (status, state) = match pays {
                true => (ChannelStatus::Success, OrderState::Paid),
                false => (ChannelStatus::Reversed, OrderState::Closed),
            };
            assert_eq!(finish(&mut world, "a", status), state);
            assert_eq!(world.engine.state.orders[1].events > 0, pays);
            world.assert_follower_agrees();
        }
    }
}

#[test]
fn a_try_is_polled_by_the_plan_while_its_page_is_open() {
    let mut world = shop_with(ChannelConfig { slow_poll_us: 300 * SECOND, ..orders(2) }, limits());
    let charge = start(&mut world, "calls-back", 100, Some(LINK)).unwrap();
    offer(&mut world, &charge, "calls-back");
    world.respond(&charge, ChannelStatus::Success);
    show(&mut world, "a", 100, LINK).unwrap();
    for second in 0..80 {
        send_as(&mut world, kind::QUERY, "a", LINK);
        world.advance(SECOND);
        let status = if second < 50 { ChannelStatus::Pending } else { ChannelStatus::Success };
        for poll in std::mem::take(&mut world.out.sends) {
            world.respond(&poll, status);
        }
    }
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn a_payer_can_touch_only_a_try_with_an_offer() {
    let mut world = shop();
    start(&mut world, "api", 100, None).unwrap();
    start(&mut world, "starting", 100, Some(LINK)).unwrap();
    let blocks = world.log.len();
    assert_eq!(send_as(&mut world, kind::CLOSE, "free", LINK).code(), Code::OrderNotFound);
    assert_eq!(send_as(&mut world, kind::CLOSE, "starting", LINK).code(), Code::Ok);
    for (kind, by) in [(kind::CLOSE, LINK), (kind::QUERY, CODE), (kind::CLOSE, SHOP)] {
        assert_eq!(send_as(&mut world, kind, "api", by).code(), Code::IdempotencyConflict);
    }
    assert_eq!(world.log.len(), blocks);
}

#[test]
fn codes_links_and_the_api_have_separate_rates() {
    let one = Limits { pay_per_minute: 1, query_per_minute: 1, refund_per_minute: 1, ..limits() };
    for fails_over in [false, true] {
        let mut world = shop_with(orders(2), Limits { burst: 1, ..one.clone() });
        for (order_id, by) in [("code", CODE), ("link", LINK)] {
            show(&mut world, order_id, 100, by).unwrap();
            assert_eq!(show(&mut world, "more", 100, by), Err(Code::RateLimited));
            send_as(&mut world, kind::QUERY, order_id, by);
            send_as(&mut world, kind::CLOSE, order_id, by);
        }
        if fails_over {
            world.hand_over(false);
        }
        start(&mut world, "api", 100, None).unwrap();
        assert_eq!(world.query("api").code, Code::Ok);
        assert_eq!(send_as(&mut world, kind::CLOSE, "free", SHOP).code(), Code::Ok);
    }
}

#[test]
fn a_flood_of_open_collection_code_payments_is_bounded_and_queried_last() {
    let mut world = shop_with(ChannelConfig { resolver_per_second: 2, ..orders(2) }, limits());
    for at in 0..512 {
        show(&mut world, &format!("scan-{at}"), 10, CODE).unwrap();
    }
    assert_eq!(show(&mut world, "more", 10, CODE), Err(Code::RateLimited));
    world.advance(SECOND);
    world.feed(Input::ChannelUp { channel: 1, up: false });
    for (order_id, by) in [("api", None), ("link", Some(LINK))] {
        let charge = start(&mut world, order_id, 100, by).unwrap();
        offer(&mut world, &charge, order_id);
    }
    // No callback arrives, and the first query is due after ten seconds.
    for _ in 0..13 {
        world.advance(SECOND);
        for query in std::mem::take(&mut world.out.sends) {
            world.respond(&query, ChannelStatus::Success);
        }
    }
    assert_eq!(["api", "link"].map(|it| world.view(it).state), [OrderState::Paid; 2]);
    assert_eq!(world.view("scan-20").state, OrderState::WaitPayer);
    show(&mut world, "more", 10, CODE).unwrap();
}

#[test]
fn the_leader_enforces_a_collection_codes_amount_and_expiry() {
    let mut world = shop();
    let mut guessed = CODE;
    guessed.code[15] = 0;
    assert_eq!(show(&mut world, "a", 100, guessed), Err(Code::Expired));
    for amount in [9, 501] {
        assert_eq!(show(&mut world, "a", amount, CODE), Err(Code::InvalidAmount));
    }
    set_code(&mut world, &format!("min=10 max=500 created_ms=1 ends_ms={}", NOW_MS + 1_000));
    show(&mut world, "a", 500, CODE).unwrap();
    assert!(profile(&mut world, CODE).unwrap().code.is_some());
    world.advance(SECOND);
    assert_eq!(show(&mut world, "b", 500, CODE), Err(Code::Expired));
    assert_eq!(profile(&mut world, CODE).unwrap().code, None);
    assert_eq!(finish(&mut world, "a", ChannelStatus::Success), OrderState::Paid);
}

#[test]
fn only_wallets_with_offers_are_listed_and_used() {
    let mut world = shop();
    for up in [true, false] {
        world.feed(Input::ChannelUp { channel: 2, up });
        let wallets = profile(&mut world, LINK).unwrap().wallets;
        let listed: Vec<_> = wallets.iter().map(|it| (it.wallet.as_str(), it.is_up)).collect();
        assert_eq!(listed, [("wechatpay", up); 2]);
    }
    assert_eq!(show(&mut world, "a", 100, LINK), Err(Code::ChannelUnavailable));
}

#[test]
fn h5_is_switched_off_for_one_wallet() {
    let mut world = World::with(config(vec![orders(1)]));
    let changes = vec![Change::h5("alipay", false), Change::h5("wechatpay", true)];
    let edit = Edit::new(Owner::Merchant(mch()), Default::default(), changes);
    let command = AdminCommand::EditSettings(Box::new(edit));
    world.feed(Input::Admin(AdminInput { ticket: 3, operator: short("anna"), command }));
    world.run_until_idle();
    let body = send_as(&mut world, kind::QUERY, "-", Checkout { profile: Some(cny()), ..LINK });
    assert_eq!(body.rare.unwrap().without_h5.wallets().collect::<String>(), "alipay");
}

#[test]
fn a_profile_offers_an_accounts_own_secret() {
    let channels = vec![channel(1), orders(2)];
    let mut world = World::with(config(channels));
    name_wallets(&mut world);
    world.put_account(Some(mch()), "19/77").unwrap();
    let apps = |world: &mut World| {
        let body = send_as(world, kind::QUERY, "-", Checkout { profile: Some(cny()), ..LINK });
        body.rare.unwrap().page_apps
    };
    assert_eq!(apps(&mut world), None, "the keys are not known yet");
    let page_apps = |_: &str| Some(vec![(short("wxown"), true), (short("wxmini"), false)]);
    let verdicts =
        crate::KeyVerdicts { page_apps: Some(Arc::new(page_apps)), ..Default::default() }.into();
    world.feed(Input::ChannelKeys { channel: 2, verdicts });
    let listed =
        Vec::from_iter(apps(&mut world).unwrap().0.iter().map(|it| (it.appid, it.account)));
    assert_eq!(listed, [(short("wxown"), short("19")), (short("wxmini"), short(""))]);
}

#[test]
fn a_profile_lists_no_apps_beside_a_bridge_that_may_take_any() {
    for (wallet, is_listed) in [("wechatpay", false), ("alipay", true)] {
        let mut world = World::with(config(vec![orders(1), orders(2)]));
        let takes = |name| ChannelFilter { wallet: Some(short(name)), ..ChannelFilter::default() };
        let (takes, routes) = (vec![takes(wallet), takes("wechatpay")], vec![1, 2]);
        world.feed(Input::Routes(Arc::new(Routes {
            filters: takes,
            ..Routes::new(Vec::new(), routes)
        })));
        world.put_account(Some(mch()), "19/77").unwrap();
        let page_apps = |_: &str| Some(vec![(short("wxown"), false)]);
        let verdicts =
            crate::KeyVerdicts { page_apps: Some(Arc::new(page_apps)), ..Default::default() }
                .into();
        world.feed(Input::ChannelKeys { channel: 2, verdicts });
        let body = send_as(&mut world, kind::QUERY, "-", Checkout { profile: Some(cny()), ..LINK });
        assert_eq!(body.rare.unwrap().page_apps.is_some(), is_listed, "{wallet}");
    }
}

#[test]
fn a_restore_voids_earlier_links() {
    let mut world = shop();
    world.restore_at(world.log.len());
    name_wallets(&mut world);
    let time_ms = profile(&mut world, LINK).unwrap().restored_ms;
    let earlier = Checkout { time_ms: time_ms - 1, ..LINK };
    assert_eq!(show(&mut world, "a", 100, earlier), Err(Code::Expired));
    show(&mut world, "a", 100, Checkout { time_ms, ..LINK }).unwrap();
}

#[test]
fn an_unrecorded_link_is_closed_for_ever() {
    let mut world = World::new();
    assert_eq!(send_as(&mut world, kind::CLOSE, "a*1", SHOP).code(), Code::Ok);
    world.jump(world.now.mono_us + 7_200 * SECOND);
    assert_eq!(world.query("a*1").state, OrderState::Closed);
}

#[test]
fn operators_confirm_an_abandoned_try_without_a_refund_unless_its_merchant_closed_it() {
    for is_closed in [false, true] {
        let wallet = ChannelConfig { manual_after_us: 120 * SECOND, ..orders(2) };
        let mut world = shop_with(wallet, limits());
        show(&mut world, "a", 100, LINK).unwrap();
        send_as(&mut world, kind::CLOSE, "a", LINK);
        if is_closed {
            world.close("a");
            world.run_until_idle();
        }
        world.crash_at(world.log.len());
        world.advance(200 * SECOND);
        assert_eq!(world.view("a").state, OrderState::Manual);
        world.decide_as(None, crate::input::Ruling::Moved(None), "ben");
        world.run_until_idle();
        let view = world.view("a");
        let expected = if is_closed { (OrderState::Processing, 1) } else { (OrderState::Paid, 0) };
        assert_eq!((view.state, view.follow_ups.len()), expected);
        world.assert_follower_agrees();
    }
}
