//! Tests of how a payment's channel is chosen (docs/providers/routing.md).

mod default_accounts;
mod wechat_agreements;

use super::adapters::{assign, in_set, next, provider, world_with};
use super::offers::{orders, qr_code};
use super::*;
use crate::input::{AdminCommand, AdminInput, Input, PayInput};
use crate::output::Fields;
use crate::payer::PayerDetails;
use crate::routing::{ChannelFilter, RouteRule, Routes, RoutingInput, Skip, SkipReason};
use crate::{Engine, KeyVerdicts, Level};
use protocol::channel::{ChannelStatus, order_digest};
use protocol::code::{Method, OrderState, Reason, Scene};
use protocol::id::OutTradeNo;
use protocol::message::{OfferWallet, OrderReply};
use protocol::money::Currency;
use std::sync::Arc;
use switch_channel::wechatpay;
use switch_contract::testing::content;

/// The fields of a pay request that affect routing.
#[derive(Clone, Copy)]
struct Sale {
    method: Method,
    scene: Scene,
    currency: &'static [u8; 3],
    token: &'static str,
    wallets: &'static str,
    has_address: bool,
    terms: &'static [(&'static str, &'static str)],
}

const QR: Sale = Sale {
    method: Method::QrCode,
    scene: Scene::Web,
    currency: b"CNY",
    token: "",
    wallets: "",
    has_address: false,
    terms: &[],
};
const PAGE: Sale = Sale { method: Method::Wallet, ..QR };
const APP: Sale = Sale { scene: Scene::App, ..PAGE };
const BARCODE: Sale = Sale { method: Method::Micropay, scene: Scene::Pos, ..QR };

/// The ID of the first channel, or the rejection's code with the field at fault.
type Routed = Result<u16, (Code, Option<&'static str>)>;

const NO_ROUTE: Routed = Err((Code::NoRoute, None));
const UNAVAILABLE: Routed = Err((Code::ChannelUnavailable, None));

fn invalid(field: &'static str) -> Routed {
    Err((Code::InvalidField, Some(field)))
}

fn wallet(name: &str) -> ChannelFilter {
    ChannelFilter { wallet: Some(short(name)), ..ChannelFilter::default() }
}

fn barcodes(name: &str, prefix: &str) -> ChannelFilter {
    ChannelFilter { payer_prefixes: vec![prefix.to_owned()], ..wallet(name) }
}

/// Returns the restrictions of WeChat Pay's orders.
fn strict() -> ChannelFilter {
    let (methods, fits) = (wechatpay::ORDER.methods, Some(wechatpay::ORDER.check_payer));
    ChannelFilter {
        methods,
        payer_check: fits,
        currencies: vec![cny()],
        ..ChannelFilter::default()
    }
}

fn rule(channels: &[u16]) -> RouteRule {
    RouteRule { channels: channels.to_vec(), ..RouteRule::default() }
}

fn weighted(channels: &[u16], weights: &[u16]) -> RouteRule {
    RouteRule { weights: weights.to_vec(), ..rule(channels) }
}

/// Returns a world with order channels at two wallets, of which the first has two channels.
fn two_wallets(rule: RouteRule) -> World {
    let mut world = world_with(vec![orders(1), orders(2), orders(3)]);
    world.route(vec![rule], vec![wallet("wechatpay"), wallet("alipay"), wallet("wechatpay")]);
    world
}

impl World {
    fn route(&mut self, rules: Vec<RouteRule>, takes: Vec<ChannelFilter>) {
        let routes =
            Routes { filters: takes, ..Routes::new(rules, self.config.default_route.clone()) };
        self.feed(Input::Routes(Arc::new(routes)));
    }

    fn set_link(&mut self, channel: u16, up: bool) {
        self.feed(Input::ChannelUp { channel, up });
    }

    fn set_reached(&mut self, channel: u16, reached: bool) {
        self.feed(Input::ChannelReached { channel, reached });
    }

    /// Starts a payment, and returns its first charge or its rejection.
    fn start(&mut self, order_id: &str, sale: Sale) -> Result<Send, (Code, Option<&'static str>)> {
        let content = content(sale.token, "", &[sale.terms, &[("wallets", sale.wallets)]].concat());
        let pay = PayInput {
            method: sale.method,
            scene: sale.scene,
            currency: Currency::new(*sale.currency).unwrap(),
            client_ip: [u8::from(sale.has_address); 16],
            content: &content,
            ..self.pay_input(order_id, 100)
        };
        self.feed(Input::Pay(pay));
        let Some(reply) = self.take_reply(pay.origin.waiter.correlation) else {
            self.run_until_idle();
            return Ok(self.sent(Operation::Charge));
        };
        assert!(self.out.block.is_empty(), "a rejection writes no record");
        let Fields::Order(fields) = reply.fields else { panic!("a refund reply") };
        Err((fields.code, reply.field_at_fault))
    }

    fn routed(&mut self, sale: Sale) -> Routed {
        self.start(&format!("n{}", self.log.len()), sale).map(|charge| charge.channel)
    }

    /// Reports this charge as not sent, and returns the next attempt's charge.
    fn next_charge(&mut self, charge: &Send) -> Option<Send> {
        self.evidence(charge.operation, Evidence::NotSent);
        self.out.sends.pop()
    }

    /// Returns the channels of all attempts, if none can be sent.
    fn tries(&mut self, sale: Sale) -> Vec<u16> {
        let first = self.start(&format!("n{}", self.log.len()), sale).ok();
        std::iter::successors(first, |charge| self.next_charge(charge))
            .map(|it| it.channel)
            .collect()
    }

    /// Returns how many of 500 payments each of three channels gets.
    fn spread(&mut self) -> [usize; 3] {
        let mut counts = [0; 3];
        for _ in 0..500 {
            let charge = self.start(&format!("n{}", self.log.len()), QR).unwrap();
            counts[usize::from(charge.channel) - 1] += 1;
            self.respond(&charge, ChannelStatus::Success);
        }
        counts
    }

    fn drain(&mut self, channel: u16, drained: bool) -> Result<String, String> {
        let command = AdminCommand::DrainChannel { channel, drained };
        self.feed(Input::Admin(AdminInput { ticket: 7, operator: short("anna"), command }));
        self.run_until_idle();
        self.out.admin.pop().expect("a response").1.map_err(|why| why.to_string())
    }

    fn skips(&mut self) -> Vec<(u16, &'static str, u64)> {
        let named = |(channel, counts): (u16, [u64; SkipReason::NAMES.len()])| {
            SkipReason::NAMES.into_iter().zip(counts).map(move |(why, n)| (channel, why, n))
        };
        self.engine.take_skip_counts().flat_map(named).filter(|(_, _, n)| *n > 0).collect()
    }
}

#[test]
fn an_unroutable_payment_is_rejected_with_its_field_and_leaves_the_order_id_free() {
    let mut world = world_with(vec![orders(1)]);
    world.route(Vec::new(), vec![strict()]);
    for (sale, field) in [
        (PAGE, "client_ip"),
        (Sale { currency: b"USD", ..QR }, "currency"),
        (Sale { method: Method::Card, ..QR }, "method"),
        (Sale { scene: Scene::Pos, ..PAGE }, "scene"),
    ] {
        assert_eq!(world.start("a", sale).map(|it| it.channel), invalid(field));
    }
    assert!(world.out.alarms.is_empty());
    assert!(world.start("a", Sale { has_address: true, ..PAGE }).is_ok());
}

#[test]
fn what_the_merchants_account_cannot_take_is_rejected_too() {
    let mut world = world_with(vec![orders(1)]);
    world.route(Vec::new(), vec![strict()]);
    let fits = |account: &str, payer: &PayerDetails<'_>| match (account, payer.scene) {
        ("1900000109/19", Scene::App) => Err("tags"),
        _ => Ok(()),
    };
    let (confirmed, fits) = ([short("1900000109")].into(), Arc::new(fits));
    let verdicts =
        Arc::new(KeyVerdicts { confirmed, payer_check: Some(fits), ..KeyVerdicts::default() });
    world.feed(Input::ChannelKeys { channel: 1, verdicts });
    assert_eq!((world.routed(APP), world.routed(QR)), (invalid("tags"), Ok(1)));
}

#[test]
fn an_accepted_payment_is_not_validated_again() {
    let mut world = world_with(vec![orders(1)]);
    let charge = world.start("a", PAGE).unwrap();
    world.respond(&charge, ChannelStatus::Success);
    world.route(Vec::new(), vec![strict()]);
    assert_eq!(world.start("a", PAGE).unwrap_err(), (Code::Ok, None));
}

#[test]
fn a_request_is_at_fault_only_if_no_channel_could_take_it_later() {
    let mut world = world_with(vec![orders(1), channel(2)]);
    world.route(Vec::new(), vec![strict()]);
    assert_eq!(world.routed(PAGE), Ok(2));
    world.set_link(2, false);
    assert_eq!(world.routed(PAGE), UNAVAILABLE);
    // An outage does not hide the request's fault.
    world.route(vec![rule(&[1])], vec![strict()]);
    world.set_link(1, false);
    assert_eq!((world.routed(PAGE), world.routed(QR)), (invalid("client_ip"), UNAVAILABLE));
    world.put_account(Some(mch()), "").unwrap();
    assert_eq!(world.routed(PAGE), NO_ROUTE);
}

#[test]
fn a_later_attempt_skips_channels_that_do_not_fit() {
    let mut world = world_with(vec![channel(1), orders(2), channel(3)]);
    world.route(Vec::new(), vec![ChannelFilter::default(), strict()]);
    assert_eq!(world.tries(QR), [1, 2, 3]);
    assert_eq!(world.tries(PAGE), [1, 3]);
    assert_eq!(world.tries(Sale { currency: b"USD", ..QR }), [1, 3]);
}

#[test]
fn a_barcode_goes_to_its_own_wallet_and_only_once() {
    let mut world = world_with(vec![provider(1), provider(2), provider(3), provider(4)]);
    let takes = [("wechatpay", "13"), ("alipay", "28"), ("other", "13"), ("wechatpay", "1")];
    world.route(Vec::new(), takes.map(|(name, prefix)| barcodes(name, prefix)).to_vec());
    let [wechat, alipay, other] = ["1345", "2845", "6245"].map(|token| Sale { token, ..BARCODE });
    assert_eq!((world.tries(wechat), world.tries(alipay)), (vec![1], vec![2]));
    assert_eq!((world.routed(other), world.routed(BARCODE)), (NO_ROUTE, invalid("payer_token")));
    assert_eq!(world.routed(Sale { wallets: "-wechatpay", ..wechat }), NO_ROUTE);
    world.set_link(1, false);
    assert_eq!(world.routed(wechat), Ok(4));
    world.set_link(4, false);
    assert_eq!((world.routed(wechat), world.routed(alipay)), (UNAVAILABLE, Ok(2)));
}

#[test]
fn a_rule_can_name_scenes() {
    let mut world = World::with(config(vec![channel(1), channel(2)]));
    world.route(vec![RouteRule { scenes: vec![Scene::App], ..rule(&[2]) }], Vec::new());
    assert_eq!((world.routed(APP), world.routed(PAGE)), (Ok(2), Ok(1)));
}

#[test]
fn weights_share_the_payments_and_a_stand_by_waits_for_the_others_to_fail() {
    let world = || {
        let mut world = World::with(config(vec![channel(1), channel(2), channel(3)]));
        world.route(vec![weighted(&[3, 1, 2], &[0, 80, 20])], Vec::new());
        world
    };
    let (mut one, mut other) = (world(), world());
    let counts = one.spread();
    assert!((370..=430).contains(&counts[0]) && counts[2] == 0, "{counts:?}");
    assert_eq!(other.spread(), counts, "nothing is random");
    assert_eq!(one.tries(QR)[2..], [3]);
    one.set_reached(1, false);
    assert_eq!(one.spread(), [0, 500, 0]);
    one.set_link(2, false);
    assert_eq!(one.spread(), [0, 0, 500]);
}

#[test]
fn an_unresponsive_provider_is_the_last_choice_until_it_responds() {
    let mut world = world_with(vec![orders(1), orders(2)]);
    world.set_reached(1, false);
    assert_eq!(world.tries(QR), [2, 1]);
    world.set_reached(2, false);
    assert_eq!(world.tries(QR), [1, 2], "nothing is rejected for that");
    world.set_reached(2, true);
    world.hand_over(true);
    assert_eq!(world.routed(QR), Ok(2));
    world.set_reached(1, true);
    assert_eq!(world.routed(QR), Ok(1));
}

#[test]
fn a_qr_order_changes_its_wallet_only_if_its_rule_or_tag_allows_it() {
    let mut world = two_wallets(rule(&[1, 2, 3]));
    assert_eq!(world.tries(QR), [1, 3]);
    assert_eq!(world.tries(Sale { wallets: "alipay, wechatpay", ..QR }), [1, 2, 3]);
    assert_eq!(world.tries(Sale { wallets: "-unionpay", ..QR }), [1, 2, 3]);
    world.set_link(1, false);
    world.set_link(3, false);
    assert_eq!(world.routed(QR), UNAVAILABLE);

    let mut world = two_wallets(RouteRule { any_wallet: true, ..rule(&[1, 2, 3]) });
    assert_eq!(world.tries(QR), [1, 2, 3]);
    assert_eq!(world.tries(Sale { wallets: "-wechatpay", ..QR }), [2]);
    assert_eq!(world.tries(Sale { wallets: "wechatpay", ..QR }), [1, 3]);
    for wallets in ["unionpay", "alipay,-alipay", "-alipay,-wechatpay"] {
        assert_eq!(world.routed(Sale { wallets, ..QR }), invalid("tags"), "{wallets}");
    }
}

#[test]
fn a_payment_in_an_app_uses_only_the_wallets_that_its_tag_allows() {
    let mut world = two_wallets(RouteRule { any_wallet: true, ..rule(&[1, 2, 3]) });
    let both = Sale { wallets: "alipay,wechatpay", ..APP };
    assert_eq!((world.tries(APP), world.tries(both)), (vec![1, 3], vec![1, 2, 3]));
    assert_eq!(world.tries(Sale { token: "openid", ..both }), [1, 3]);
    assert_eq!(world.tries(Sale { token: "2088", wallets: "alipay", ..APP }), [2]);
}

#[test]
fn a_channel_without_a_wallet_ignores_the_tag() {
    let mut world = world_with(vec![channel(1), orders(2), channel(3)]);
    world.route(Vec::new(), vec![ChannelFilter::default(), wallet("wechatpay")]);
    assert_eq!(world.tries(QR), [1, 2, 3]);
    assert_eq!(world.tries(Sale { wallets: "alipay", ..QR }), [1, 3]);
}

#[test]
fn new_routes_do_not_change_the_wallet_of_an_open_payment() {
    let mut world = two_wallets(rule(&[1, 2, 3]));
    let first = world.start("a", APP).unwrap();
    let takes = world.engine.site.routes.filters.clone();
    world.route(vec![rule(&[2, 3])], takes);
    assert_eq!(world.next_charge(&first).unwrap().channel, 3);
    assert_eq!(world.routed(APP), Ok(2));
}

#[test]
fn another_wallet_takes_over_only_what_nobody_can_pay() {
    let mut world = two_wallets(RouteRule { any_wallet: true, ..rule(&[1, 2]) });
    let first = world.start("a", QR).unwrap();
    world.advance(6 * SECOND);
    assert_eq!(world.sent(Operation::Reverse).channel, first.channel);
    let second = world.sent(Operation::Charge);
    assert_eq!(second.channel, 2);
    world.respond(&second, ChannelStatus::Success);

    let shown = world.start("b", QR).unwrap();
    let (charge_no, offer) = (shown.request.charge_no, qr_code("b"));
    world.evidence(shown.operation, Evidence::Offered { charge_no, offer });
    world.set_reached(1, false);
    world.drain(1, true).unwrap();
    for _ in 0..5 {
        let query = next(&mut world, Operation::Query);
        world.evidence(query.operation, Evidence::NotSent);
    }
    let reply = world.query("b");
    assert_eq!((reply.state, reply.channel), (OrderState::WaitPayer, 1));
}

#[test]
fn a_reply_names_the_wallet_of_its_offer() {
    let mut world = two_wallets(rule(&[2]));
    let charge = world.start("a", QR).unwrap();
    let reply_wallet = |world: &mut World| {
        let (request, mut body) = (world.send_query("a"), Vec::new());
        world.take_reply(request).unwrap().encode(&mut body);
        OfferWallet::of(OrderReply::decode_with_parts(&body).unwrap().1)
    };
    assert_eq!(reply_wallet(&mut world), None);
    let (charge_no, offer) = (charge.request.charge_no, qr_code("a"));
    world.evidence(charge.operation, Evidence::Offered { charge_no, offer });
    assert_eq!(reply_wallet(&mut world), Some(OfferWallet(short("alipay"))));
    world.respond(&charge, ChannelStatus::Success);
    assert_eq!(reply_wallet(&mut world), None);
}

#[test]
fn a_drained_channel_gets_everything_but_new_charges() {
    let mut world = World::with(config(vec![channel(1), channel(2)]));
    world.paid("paid", 100);
    let (_, open) = in_doubt(&mut world, "open");
    assert!(world.drain(1, true).unwrap().starts_with("channel 1 is drained: "));
    assert_eq!(world.drain(1, true).unwrap(), "channel 1 is drained already");
    let query = next(&mut world, Operation::Query);
    assert_eq!(query.channel, open.channel);
    world.respond(&query, ChannelStatus::Success);
    world.refund("paid", "r", 40);
    world.run_until_idle();
    assert_eq!(world.sent(Operation::FollowUp).channel, 1);

    let only = world.start("a", QR).unwrap();
    assert_eq!((only.channel, world.next_charge(&only).is_none()), (2, true));
    assert_eq!(world.query("a").reason, Reason::NotSent);
    world.drain(2, true).unwrap();
    assert_eq!(world.routed(QR), UNAVAILABLE);
    assert_eq!(world.drain(1, false).unwrap(), "channel 1 takes new charges again");
    assert_eq!(world.routed(QR), Ok(1));
    assert_eq!(world.drain(3, true).unwrap_err(), "there is no channel 3");
}

#[test]
fn a_drain_is_logged_and_checkpointed() {
    let channels = || config(vec![channel(1), channel(2)]);
    let mut world = World::with(channels());
    world.drain(1, true).unwrap();
    world.assert_follower_agrees();
    world.crash_at(world.log.len());
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    world.engine = Engine::restore(world.config.clone(), chunks).expect("sound");
    world.lead();
    assert_eq!(world.engine.drains().of(1).unwrap().operator, short("anna"));
    assert_eq!(world.routed(QR), Ok(2));

    let mut other = World::with(channels());
    other.engine.sync_drains(&world.engine);
    assert_eq!(other.routed(QR), Ok(2), "it holds for every shard");
    other.assert_follower_agrees();
}

#[test]
fn an_engine_from_a_snapshot_routes_like_the_one_that_it_replaces() {
    let channels = || config((1..=4).map(channel).collect());
    let (mut first, mut world) = (World::with(channels()), World::with(channels()));
    first.drain(2, true).unwrap();
    world.engine.sync_drains(&first.engine);
    world.route(vec![rule(&[2, 3, 4])], Vec::new());
    world.set_reached(3, false);
    world.feed(Input::StepDown);
    let mut replaced = world.replay(world.log.len());
    std::mem::swap(&mut world.engine, &mut replaced);
    world.engine.inherit(&mut replaced);
    world.lead();
    assert_eq!(world.tries(QR), [4, 3]);
}

#[test]
fn only_the_site_that_routed_an_attempt_knows_what_it_skipped() {
    let skipped = |engine: &Engine, order_id: &str| {
        let (mch_id, id) = (merchant().mch_id, OutTradeNo::parse(order_id.as_bytes()).unwrap());
        let text =
            |it: &Skip| format!("{} {};", it.channel, SkipReason::NAMES[usize::from(it.reason)]);
        let attempts = engine.order_view(&mch_id, &id).unwrap().attempts;
        let skips = attempts.iter().map(|it| engine.skips(&order_digest(&mch_id, &id), it));
        Vec::from_iter(
            skips.map(|it| it.map_or("?".to_owned(), |it| it.iter().map(text).collect())),
        )
    };
    let mut world = World::with(config((1..=4).map(channel).collect()));
    world.start("direct", QR).unwrap();
    world.drain(1, true).unwrap();
    let first = world.start("a", QR).unwrap();
    world.set_link(3, false);
    assert_eq!(world.next_charge(&first).unwrap().channel, 4);
    world.drain(1, false).unwrap();
    world.feed(Input::StepDown);

    let mut other = world.replay(world.log.len());
    assert_eq!(skipped(&other, "direct"), ["?"]);
    other.inherit(&mut world.engine);
    assert_eq!(skipped(&other, "direct"), [""]);
    assert_eq!(skipped(&other, "a"), ["1 drained;", "1 drained;3 down;"]);
}

#[test]
fn operators_see_each_channels_share_and_skip_reason() {
    let mut world = World::with(config((1..=5).map(channel).collect()));
    let unmatched = RouteRule { amount_min: 101, ..rule(&[1]) };
    world.route(vec![unmatched, weighted(&[1, 2, 3, 4, 5], &[5, 5, 3, 1, 0])], Vec::new());
    world.drain(1, true).unwrap();
    world.set_reached(2, false);
    let input = RoutingInput {
        method: QR.method,
        scene: QR.scene,
        currency: cny(),
        amount: 100,
        payer: None,
        flags: Default::default(),
        time_expire_ms: 0,
    };
    let choice = world.engine.route(&mch(), &input).unwrap();
    let shown: Vec<_> =
        choice.candidates().iter().map(|it| (it.skip_reason, choice.share(it))).collect();
    let (drained, unhealthy) = (Some(SkipReason::Drained), Some(SkipReason::Unhealthy(100, None)));
    assert_eq!(shown, [(drained, 0.0), (unhealthy, 0.0), (None, 0.75), (None, 0.25), (None, 0.0)]);
    assert_eq!((choice.rule, world.skips()), (Some(1), Vec::new()), "asking counts nothing");

    let first = world.start("a", QR).unwrap();
    assert_eq!(world.skips(), [(1, "drained", 1), (2, "unhealthy", 1)]);
    world.next_charge(&first).unwrap();
    let tried = (first.channel, "tried", 1);
    assert_eq!(world.skips(), [(1, "drained", 1), (2, "unhealthy", 1), tried]);
}

#[test]
fn without_a_default_route_an_unmatched_payment_has_no_route() {
    let mut world = world_with(vec![orders(1)]);
    world.config.default_route.clear();
    world.route(vec![RouteRule { methods: vec![Method::QrCode], ..rule(&[1]) }], Vec::new());
    assert_eq!([QR, BARCODE].map(|sale| world.routed(sale)), [Ok(1), NO_ROUTE]);
}

#[test]
fn a_channel_has_work_until_its_last_payment_is_final() {
    let mut world = World::with(config(vec![channel(1), channel(2)]));
    let has_work = |world: &World| [0, 1].map(|at| world.engine.stats().channels[at].has_work);
    assert_eq!(has_work(&world), [false, false]);
    let charge = world.start("a", APP).unwrap();
    assert_eq!(has_work(&world), [true, false]);
    world.evidence(charge.operation, Evidence::Lost);
    world.set_link(1, false);
    assert_eq!((world.engine.stats().channels[0].in_flight, has_work(&world)), (0, [true, false]));
    world.respond(&charge, ChannelStatus::Success);
    world.run_until_idle();
    assert_eq!(has_work(&world), [false, false]);
}

fn set_down(world: &mut World, channel: u16, is_down: bool) {
    let health = crate::LinkHealth { is_down, is_silent: false };
    world.feed(Input::ChannelHealth { channel, health });
}

fn demand(world: &World) -> Vec<(u16, f64)> {
    world.engine.demand().map(|((channel, _), weight)| (channel, weight.round())).collect()
}

#[test]
fn a_provider_that_is_down_uses_up_no_order_id_and_is_still_queried() {
    let mut world = World::with(config(vec![channel(1)]));
    let open = world.start("open", QR).unwrap();
    set_down(&mut world, 1, true);
    assert_eq!(world.start("a", QR).map(|it| it.channel), UNAVAILABLE);
    world.evidence(open.operation, Evidence::Lost);
    next(&mut world, Operation::Query);
    set_down(&mut world, 1, false);
    assert_eq!(world.start("a", QR).map(|it| it.channel), Ok(1));
}

#[test]
fn demand_counts_standbys_in_use_and_each_rejected_payment_once() {
    let mut world = World::with(config(vec![channel(1), channel(2), channel(3)]));
    set_down(&mut world, 3, true);
    world.paid("a", 100);
    world.refund("a", "r", 40);
    assert_eq!(demand(&world), [(1, 2.0)]);
    set_down(&mut world, 1, true);
    world.pay("b", 100);
    assert_eq!(demand(&world), [(1, 3.0), (2, 1.0)]);
    world.run_until_idle();
    set_down(&mut world, 2, true);
    (0..9).for_each(|_| assert!(world.start("c", QR).is_err()));
    assert_eq!(demand(&world), [(1, 4.0), (2, 2.0), (3, 1.0)]);
    (0..60).for_each(|_| world.engine.age_demand());
    assert_eq!(demand(&world)[..2], [(1, 2.0), (2, 1.0)]);
    (0..3_700).for_each(|_| world.engine.age_demand());
    assert_eq!(demand(&world), []);
}

const SECOND_SET: &str = "wechatpay:b";

#[test]
fn a_merchant_with_its_own_account_gets_no_default_of_that_kind() {
    let config = config(vec![orders(1), in_set(orders(2), SECOND_SET)]);
    let mut world = World::with(config);
    for (is_own, set, account, expected) in [
        (false, "wechatpay", "8", &[1][..]),
        (false, SECOND_SET, "9", &[1, 2]),
        (true, "wechatpay", "1", &[1]),
        (true, SECOND_SET, "2", &[1, 2]),
        (true, "wechatpay", "", &[2]),
    ] {
        assign(&mut world, is_own, set, account).unwrap();
        assert_eq!(world.tries(QR), expected, "{set} {account}");
        assert_eq!(Vec::from_iter(world.engine.usable_routes().iter().map(|it| it.1)), expected);
        assert_eq!(world.engine.merchant_use(&mch(), 0).unwrap().accounts.len(), expected.len());
    }
    assert_eq!(world.engine.account_holders(&short("wechatpay"), "2", 9), [mch()]);
}

#[test]
fn the_stated_effect_of_a_change_is_what_routing_does() {
    let mut agreements = in_set(orders(2), SECOND_SET);
    agreements.rules.needs_own_account = true;
    let mut world = World::with(config(vec![orders(1), agreements]));
    assign(&mut world, false, "wechatpay", "8").unwrap();
    assign(&mut world, false, SECOND_SET, "9").unwrap();
    for (set, account, is_default) in [
        (SECOND_SET, "2", false),
        ("wechatpay", "1", false),
        ("wechatpay", "", false),
        (SECOND_SET, "7/8", true),
        (SECOND_SET, "", true),
        ("wechatpay:typo", "3", false),
        ("wechatpay:typo", "", true),
    ] {
        let owner = crate::settings::Owner::Merchant(mch());
        let stated = world.engine.accounts_after(owner, short(set), account);
        assert_eq!(stated[0].is_used, set != "wechatpay:typo");
        assert_eq!(stated.iter().any(|it| it.is_default), is_default, "{set} {account}");
        assign(&mut world, true, set, account).unwrap();
        for (channel, set) in [(1, "wechatpay"), (2, SECOND_SET)] {
            let stated = stated.iter().find(|it| it.set == short(set)).unwrap();
            assert_eq!(stated.account.as_ref(), world.engine.account(0, channel));
        }
    }
}

#[test]
fn accounts_with_one_payee_are_shared() {
    let mut world = World::with(config(vec![orders(1)]));
    for (set, own, same, other) in [
        ("iso8583", "SHOP/T1/5411", "SHOP/T1/5812", "CAFE/T1/5411"),
        ("wechatpay", "1/2/wx1", "3/2", "1/4/wx1"),
        ("alipay", "5/6", "7/6", "5/2"),
    ] {
        assign(&mut world, true, set, own).unwrap();
        let holders = [same, other].map(|it| world.engine.account_holders(&short(set), it, 9));
        assert_eq!(holders, [vec![mch()], vec![]], "{set}");
    }
}

/// The route prefers the second set. Both accounts have the application `19`.
fn two_sets(channel: impl Fn(u16) -> ChannelConfig) -> World {
    let mut world = world_with(vec![channel(1), in_set(channel(2), SECOND_SET)]);
    assign(&mut world, true, SECOND_SET, "2/19").unwrap();
    world.route(vec![rule(&[2, 1])], vec![wallet("wechatpay"), wallet("wechatpay")]);
    world
}

#[test]
fn an_openid_goes_only_to_accounts_with_its_appid() {
    let mut world = two_sets(orders);
    let appid = |account: &str, _: &PayerDetails<'_>| account.rsplit('/').next().map(short);
    let confirmed = ["1900000109", "2"].map(short).into();
    let verdicts =
        Arc::new(KeyVerdicts { confirmed, appid: Some(Arc::new(appid)), ..KeyVerdicts::default() });
    for channel in [1, 2] {
        world.feed(Input::ChannelKeys { channel, verdicts: Arc::clone(&verdicts) });
    }
    let openid = Sale { token: "openid", ..PAGE };
    assert_eq!(world.tries(openid), [2, 1]);
    assign(&mut world, true, SECOND_SET, "2/20").unwrap();
    assert_eq!((world.tries(openid), world.tries(PAGE)), (vec![1], vec![2, 1]));
    for (tag, expected) in [("19", 1), ("20", 2), ("unrelated", 1)] {
        let content = &content("openid", "", &[("appid", tag)]);
        let pay = PayInput { content, ..world.pay_input("a", 100) };
        let choice = world.engine.route(&mch(), &RoutingInput::of(&pay)).unwrap();
        let open = choice.candidates().iter().filter(|it| it.skip_reason.is_none());
        assert_eq!(Vec::from_iter(open.map(|it| it.channel)), [expected], "{tag}");
        let input =
            RoutingInput { flags: crate::order::PayFlags::CHECKOUT, ..RoutingInput::of(&pay) };
        let picked = world.engine.route(&mch(), &input).unwrap().pick(&[0; 16]);
        assert_eq!(picked, (tag != "unrelated").then_some(expected), "the checkout's {tag}");
    }
    world.set_link(1, false);
    assert_eq!(world.routed(openid), UNAVAILABLE);
}

#[test]
fn an_account_that_lists_other_appids_does_not_void_the_checkouts_link() {
    let mut world = two_sets(orders);
    let fits = |_: &str, _: &PayerDetails<'_>| Err("tags");
    let confirmed = ["1900000109", "2"].map(short).into();
    let verdicts = Arc::new(KeyVerdicts {
        confirmed,
        payer_check: Some(Arc::new(fits)),
        ..KeyVerdicts::default()
    });
    for channel in [1, 2] {
        world.feed(Input::ChannelKeys { channel, verdicts: Arc::clone(&verdicts) });
    }
    let content = &content("openid", "", &[("appid", "unlisted")]);
    let pay = PayInput { content, ..world.pay_input("a", 100) };
    let skip = |input| world.engine.route(&mch(), &input).unwrap().candidates()[0].skip_reason;
    assert_eq!(skip(RoutingInput::of(&pay)), Some(SkipReason::Unfit("tags")));
    let input = RoutingInput { flags: crate::order::PayFlags::CHECKOUT, ..RoutingInput::of(&pay) };
    assert_eq!(skip(input), Some(SkipReason::NoAccount));
}

#[test]
fn an_agreement_stays_with_the_first_account() {
    let contract = &switch_channel::alipay::AGREEMENT.contract;
    let mut world =
        two_sets(|at| provider(at).under_contract("wechatpay", contract, String::new()));
    let agreement = Sale { token: "agreement", scene: Scene::Recurring, ..PAGE };
    assert_eq!(world.routed(agreement), Ok(1));
    assign(&mut world, true, "wechatpay", "").unwrap();
    assert_eq!(world.routed(agreement), Ok(2));
}

#[test]
fn a_refund_goes_to_the_account_that_a_failover_has_charged() {
    let mut world = two_sets(orders);
    world.route(vec![rule(&[1, 2])], Vec::new());
    let first = world.start("a", QR).unwrap();
    let second = world.next_charge(&first).unwrap();
    world.respond(&second, ChannelStatus::Success);
    assign(&mut world, true, SECOND_SET, "").unwrap();
    world.refund("a", "r", 10);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    assert_eq!((refund.channel, &*refund.provider.unwrap().account), (2, "2/19"));
}

/// The terms of an agreement, dated on the day on which the tests begin in Beijing.
const TERMS: [(&str, &str); 4] = [
    ("to.alipay.sign_first_date", "2025-11-25"),
    ("to.alipay.sign_max_amount", "3000"),
    ("to.alipay.sign_period", "1M"),
    ("to.alipay.sign_scene", "INDUSTRY|MOBILE"),
];
const WITH_TERMS: Sale = Sale { terms: &TERMS, ..APP };

/// The route has WeChat Pay, Alipay's second set, two channels of its first, and a native channel.
fn with_agreements() -> World {
    use switch_channel::alipay::{AGREEMENT, ORDER};
    let alipay = |at, contract| provider(at).under_contract("alipay", contract, String::new());
    let order = |at| alipay(at, &ORDER.contract);
    let mut channels = vec![orders(1), in_set(order(2), "alipay:b"), order(3), order(4)];
    channels.extend([channel(5), alipay(6, &AGREEMENT.contract)]);
    let mut world = World::with(config(channels));
    for (set, account) in [("wechatpay", "1"), ("alipay:b", "2"), ("alipay", "3")] {
        assign(&mut world, true, set, account).unwrap();
    }
    let mut takes =
        vec![ChannelFilter { payer_check: Some(ORDER.check_payer), ..wallet("alipay") }; 6];
    (takes[0], takes[4]) = (wallet("wechatpay"), ChannelFilter::default());
    world.route(vec![rule(&[1, 2, 3, 4, 5])], takes);
    world
}

#[test]
fn a_payment_with_an_agreement_goes_only_to_the_account_of_later_charges() {
    let mut world = with_agreements();
    assert_eq!(world.tries(Sale { wallets: "alipay", ..APP }), [2, 3, 4, 5]);
    assert_eq!(world.tries(WITH_TERMS), [3, 4]);
    assert_eq!(world.routed(Sale { wallets: "wechatpay", ..WITH_TERMS }), NO_ROUTE);
    [3, 4].into_iter().for_each(|channel| set_down(&mut world, channel, true));
    assert_eq!(world.routed(WITH_TERMS), UNAVAILABLE);
    for (is_own, set, account) in
        [(true, "alipay", ""), (true, "alipay:b", ""), (false, "alipay", "3")]
    {
        assign(&mut world, is_own, set, account).unwrap();
        assert_eq!(world.routed(WITH_TERMS), NO_ROUTE, "{set}");
    }
    assert_eq!(World::with(config(vec![channel(1)])).routed(WITH_TERMS), NO_ROUTE);
}

#[test]
fn a_leader_without_the_tags_does_not_fail_over_a_payment_with_an_agreement() {
    let mut world = with_agreements();
    let charge = world.start("a", WITH_TERMS).unwrap();
    world.engine.site.payers.clear();
    assign(&mut world, true, "alipay", "").unwrap();
    assert_eq!(world.next_charge(&charge).map(|it| it.channel), None);
}

#[test]
fn invalid_agreement_terms_are_rejected_by_name_instead_of_failing_over() {
    const PAST: [(&str, &str); 4] = [(TERMS[0].0, "2025-11-24"), TERMS[1], TERMS[2], TERMS[3]];
    let mut world = with_agreements();
    assert_eq!(world.routed(Sale { terms: &PAST, ..APP }), invalid(TERMS[0].0));
    assert_eq!(world.routed(Sale { terms: &WITH_TERMS.terms[..3], ..APP }), invalid(TERMS[3].0));
    assert_eq!(world.routed(Sale { terms: &TERMS, ..PAGE }), invalid("scene"));
    assert_eq!(world.routed(Sale { terms: &TERMS, ..QR }), invalid("method"));
}

#[test]
fn every_attempt_with_an_agreement_is_found_at_its_former_account() {
    let mut world = with_agreements();
    let first = world.start("a", WITH_TERMS).unwrap();
    let second = world.next_charge(&first).unwrap();
    assign(&mut world, true, "alipay", "4").unwrap();
    for is_paid in [false, true] {
        let id = OutTradeNo::parse(b"a").unwrap();
        let found = world.engine.agreement_attempts(("alipay", TERMS[3].1), &mch(), &id);
        let found = found.unwrap().unwrap();
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| (it.charge_no, &*it.account, it.is_paid))),
            [(first.request.charge_no, "3", false), (second.request.charge_no, "3", is_paid)]
        );
        world.respond(&second, ChannelStatus::Success);
        world.run_until_idle();
    }
}
