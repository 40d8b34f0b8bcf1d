//! Tests of the payment details in events, and of who receives the events of payment links and
//! collection codes (docs/internals/state-machine.md, C24).

use super::*;
use crate::input::{Discount, Evidence, PayInput};
use crate::level::Level;
use crate::order::{Order, PayFlags};
use crate::output::{Reply, Send};
use crate::routing::{ChannelFilter, Routes};
use crate::testing::replicas::chunks;
use protocol::code::{Code, Scene};
use protocol::message::{EventContext, OrderReply, Parts, PayerAmount};
use std::sync::Arc;
use switch_contract::testing::content;

const CART: &[(&str, &str)] = &[("cart", "7"), ("store", "东门")];
const PAYER: &str = "oExample01";

fn at_level(level: u16) -> World {
    World::at_level(Level::known(level).unwrap(), default_config(), None)
}

fn subscribe(world: &mut World, gateway: u16) {
    world.feed(Input::Subscribe { waiter: subscriber(gateway.into()), gateway });
    world.advance(SECOND);
}

fn start(world: &mut World, pay: PayInput<'_>, tags: &[(&str, &str)]) -> Send {
    world.feed(Input::Pay(PayInput { content: &content(PAYER, PAYER, tags), ..pay }));
    world.run_until_idle();
    world.sent(Operation::Charge)
}

fn succeed(world: &mut World, charge: &Send, payer_amount: i64) {
    let mut evidence = success(charge, 100);
    if let Evidence::Response { discount, .. } = &mut evidence {
        *discount = Discount::between(100, payer_amount);
    }
    world.evidence(charge.operation, evidence);
}

fn pay(world: &mut World, id: &str, tags: &[(&str, &str)], payer_amount: i64) {
    let pay = world.pay_input(id, 100);
    let charge = start(world, pay, tags);
    succeed(world, &charge, payer_amount);
}

fn refund(world: &mut World, id: &str, amount: i64, status: ChannelStatus) {
    world.refund("a", id, amount);
    world.run_until_idle();
    let send = world.sent(Operation::FollowUp);
    world.respond(&send, status);
}

fn describe(context: EventContext<'_>) -> String {
    let tags = context.tags.map(|tags| tags.texts().map(|(name, value)| format!("{name}={value}")));
    let fields = [
        tags.map(|tags| format!("[{}]", Vec::from_iter(tags).join(" "))),
        context.link_id.map(|id| format!("link {id}")),
        context.code_id.map(|id| format!("code {id}")),
        context.payer_amount.map(|paid| format!("paid {}", paid.0)),
        context.refunded.map(|total| format!("refunded {total}")),
    ];
    Vec::from_iter(fields.into_iter().flatten()).join(", ")
}

/// Acknowledges the new events, and returns what a subscriber reads in them.
fn received(world: &mut World) -> Vec<String> {
    world.out.events.sort_by_key(|(_, event, _)| (event.transaction_id.as_u64(), event.sequence));
    let read = Vec::from_iter(world.out.events.iter().map(|(.., parts)| {
        let mut bytes = Vec::new();
        parts.encode(&mut bytes);
        assert!(!String::from_utf8_lossy(&bytes).contains(PAYER));
        describe(EventContext::of(Parts::new(&bytes)))
    }));
    acknowledge(world);
    read
}

/// Fails over to a site that has only a checkpoint and the history.
fn restart(world: &mut World) {
    world.assert_follower_agrees();
    world.evict();
    world.engine = Engine::restore(world.config.clone(), chunks(&world.engine)).unwrap();
    world.out.events.clear();
    world.term += 1;
    world.lead();
    world.run_until_idle();
}

#[test]
fn every_redelivery_has_the_original_context() {
    let interruptions: [fn(&mut World); 4] = [
        |world| world.hand_over(false),
        |world| world.crash_at(world.log.len()),
        restart,
        |world| {
            subscribe(world, 1);
            world.advance(25 * HOUR);
            restart(world);
            assert_eq!(given_up(&world.engine).len(), 4);
            send_again(world, GivenUpEvents::All(3)).unwrap();
        },
    ];
    for interrupt in interruptions {
        let world = &mut default_world();
        pay(world, "a", CART, 80);
        refund(world, "r1", 30, ChannelStatus::Success);
        refund(world, "r2", 5, ChannelStatus::Declined);
        refund(world, "r3", 70, ChannelStatus::Success);
        interrupt(world);
        subscribe(world, 1);
        let event = |total| format!("[cart=7 store=东门], paid 80, refunded {total}");
        assert_eq!(received(world), [0, 30, 30, 100].map(event));
    }
}

#[test]
fn the_history_and_a_refunds_record_bring_the_context_back() {
    for payer_amount in [0, 80, 100] {
        let world = &mut default_world();
        subscribe(world, 1);
        pay(world, "a", CART, payer_amount);
        acknowledge(world);
        restart(world);
        assert_eq!(world.engine.stats().held, 0);
        let mut follower = Engine::restore(world.config.clone(), chunks(&world.engine)).unwrap();
        let known = world.log.len();

        let (request, mut body) = (world.send_query("a"), Vec::new());
        world.take_reply(request).unwrap().encode(&mut body);
        let (reply, parts) = OrderReply::decode_with_parts(&body).unwrap();
        assert_eq!((reply.amount, PayerAmount::of(parts)), (100, Some(PayerAmount(payer_amount))));

        refund(world, "r", 100, ChannelStatus::Success);
        for (index, block) in (1..).zip(&world.log).skip(known) {
            follower.apply(index, 0, block, world.now, &mut Default::default()).unwrap();
        }
        assert_eq!(follower.state_hash(), world.engine.state_hash());
        subscribe(world, 1);
        let event = format!("[cart=7 store=东门], paid {payer_amount}, refunded 100");
        assert_eq!(received(world), [event]);
    }
}

#[test]
fn level_8_keeps_nothing_and_its_payments_never_claim_to_have_no_tags() {
    let (world, plain) = (&mut at_level(8), &mut at_level(8));
    pay(world, "a", CART, 80);
    pay(plain, "a", &[], -1);
    assert_eq!(world.engine.state_hash(), plain.engine.state_hash());

    let open = world.pay_input("open", 100);
    let charge = start(world, open, CART);
    restart(world);
    world.raise(Level::NEWEST);
    succeed(world, &charge, 80);
    world.out.sends.clear();
    refund(world, "r", 30, ChannelStatus::Success);
    pay(world, "new", &[], -1);
    restart(world);
    subscribe(world, 1);
    assert_eq!(received(world), ["", "refunded 30", "paid 80, refunded 0", "[], refunded 0"]);
}

#[test]
fn a_failed_recurring_charge_has_its_tags_but_no_agreement() {
    let world = &mut default_world();
    let recurring = PayInput { scene: Scene::Recurring, ..world.pay_input("a", 100) };
    let charge = start(world, recurring, CART);
    world.respond(&charge, ChannelStatus::Declined);
    assert!(!String::from_utf8_lossy(&chunks(&world.engine).concat()).contains(PAYER));
    subscribe(world, 1);
    assert_eq!(received(world), ["[cart=7 store=东门], refunded 0"]);
}

/// Returns a world in which gateway 2 has opted in to the checkout's events.
fn with_checkout() -> World {
    let mut config = default_config();
    config.checkout_gateways = vec![2];
    config.channels[0].rules.offers = true;
    let mut world = World::with(config);
    let takes = vec![ChannelFilter { wallet: Some(short("alipay")), ..ChannelFilter::default() }];
    world.feed(Input::Routes(Arc::new(Routes {
        filters: takes,
        ..Routes::new(Vec::new(), vec![1])
    })));
    world
}

fn pay_try(world: &mut World, id: &str, flags: PayFlags, notify: bool) {
    let pay = PayInput { flags, notify, ..world.pay_input(id, 100) };
    let charge = start(world, pay, &[("checkout", "1"), ("code", "c0de"), ("store", "s")]);
    succeed(world, &charge, 100);
}

#[test]
fn only_the_checkout_can_name_a_link_or_code() {
    let world = &mut with_checkout();
    pay_try(world, "a*b*1", PayFlags::LINK, false);
    pay_try(world, "random*1", PayFlags::CODE, false);
    pay_try(world, "imitation*1", PayFlags::NONE, true);
    restart(world);
    subscribe(world, 2);
    let expected =
        ["[store=s], link a*b", "[store=s], code c0de", "[checkout=1 code=c0de store=s]"];
    assert_eq!(received(world), expected.map(|it| format!("{it}, paid 100, refunded 0")));
}

#[test]
fn checkout_events_wait_for_a_gateway_that_has_opted_in() {
    let world = &mut with_checkout();
    pay_try(world, "try*1", PayFlags::LINK, false);
    restart(world);
    subscribe(world, 1);
    pay(world, "own", &[], 100);
    assert_eq!(world.engine.stats().events_unsubscribed, 1);
    assert_eq!(delivered(world), ["own"]);

    subscribe(world, 2);
    let event_id = world.out.events[0].1.event_id;
    world.feed(Input::EventAck { event_id, waiter: subscriber(1) });
    world.advance(20 * SECOND);
    assert_eq!(take_events(world), [(2, "try*1".to_owned()), (2, "try*1".to_owned())]);
    world.feed(Input::EventAck { event_id, waiter: subscriber(2) });
    pay(world, "next", &[], 100);
    assert_eq!(take_events(world), [(1, "next".to_owned())]);
}

#[test]
fn an_opt_in_changes_nothing_for_other_merchants() {
    let world = &mut with_checkout();
    world.put_merchant(Merchant { gateways: vec![short("gw-1")], ..merchant() });
    world.run_until_idle();
    subscribe(world, 1);
    subscribe(world, 2);
    pay_try(world, "silent*1", PayFlags::LINK, false);
    pay_try(world, "webhook*1", PayFlags::LINK, true);
    assert_eq!(take_events(world), [(1, "webhook*1".to_owned())]);
}

#[test]
fn large_tags_fill_the_shard_and_batches_sooner_until_a_checkpoint_frees_them() {
    let config = crate::EngineConfig { orders_max: 100, event_batch_max: 50, ..default_config() };
    let (world, value) = (&mut World::with(config), "v".repeat(128));
    let names = Vec::from_iter((0..12).map(|at| format!("{at:032}")));
    let tags = Vec::from_iter(names.iter().map(|name| (name.as_str(), value.as_str())));
    (0..13).for_each(|id| pay(world, &id.to_string(), &tags, 100));
    let request = world.pay("over", 100);
    assert_eq!(world.order_reply(request).unwrap().code, Code::CapacityReached);
    assert!(world.engine.has_many_unstored());
    world.evict();
    assert!(world.engine.is_crowded());

    world.feed(Input::Subscribe { waiter: subscriber(1), gateway: 1 });
    assert_eq!(world.out.events.len(), 4);
    world.advance(SECOND);
    assert_eq!(delivered(world).len(), 13);
    world.evict();
    world.advance(SECOND);
    world.evict();
    assert_eq!((world.engine.stats().held, world.engine.resident_max()), (0, 100));
}

/// `tests/alloc/` counts the allocations of such payments.
#[test]
fn payments_without_tags_or_events_take_as_many_bytes_as_at_level_8() {
    for (tags, notify) in [(&[][..], false), (&[][..], true), (CART, false)] {
        let [old, new] = [8, 9].map(|level| {
            let world = &mut at_level(level);
            let before = world.log.len();
            for id in 0..10 {
                let pay = PayInput { notify, ..world.pay_input(&id.to_string(), 100) };
                let charge = start(world, pay, tags);
                succeed(world, &charge, 100);
            }
            let (records, row) = (world.log[before..].concat(), world.engine.copy_for_record(1));
            (records.len(), row.len(), world.engine.stats().held)
        });
        assert_eq!(new, old);
    }
    for (size, max) in [
        (size_of::<Order>(), 240),
        (size_of::<Input<'_>>(), 304),
        (size_of::<Evidence>(), 88),
        (size_of::<Record<'_>>(), 272),
        (size_of::<Reply>(), 264),
    ] {
        assert!(size <= max, "{size} bytes instead of {max}");
    }
}

#[test]
fn a_webhook_in_a_file_excludes_other_subscribers_except_by_their_opt_in() {
    let world = &mut with_checkout();
    let announce = |world: &mut World, id: &str| {
        let listed = [MchId::parse(id.as_bytes()).unwrap()].into();
        let merchants = protocol::message::WebhookMerchants { listed, ..Default::default() };
        world.feed(Input::FileWebhooks(Arc::new([(3, merchants)].into())));
        world.advance(SECOND);
    };
    announce(world, "shop");
    subscribe(world, 1);
    subscribe(world, 2);
    pay(world, "own", &[], 100);
    assert_eq!((take_events(world), world.engine.stats().events_unsubscribed), (vec![], 1));
    subscribe(world, 3);
    world.advance(20 * SECOND);
    assert_eq!(take_events(world), [(3, "own".to_owned()), (3, "own".to_owned())]);
    pay_try(world, "try*1", PayFlags::LINK, true);
    assert_eq!(take_events(world), [(2, "try*1".to_owned())]);

    world.feed(Input::ConnectionClosed { connection: 3 });
    world.advance(SECOND);
    assert_eq!(take_events(world), []);
    announce(world, "other");
    assert_eq!(delivered(world), ["own"]);
}
