//! Tests of the events that report outcomes to merchants: delivery, retries, giving up, resending.

mod context;
mod lag;
mod resend;
mod webhooks;

use super::driver::*;
use crate::input::{AdminCommand, AdminInput, Input, Operation, Waiter};
use crate::merchant::Merchant;
use crate::output::AlarmKind;
use crate::record::Record;
use crate::{Engine, GivenUpEvents};
use proptest::prelude::*;
use protocol::channel::{ChannelStatus, order_digest};
use protocol::code::OrderState;
use protocol::id::{MchId, ShortText};
use protocol::message::kind;

const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;

fn subscriber(connection: u64) -> Waiter {
    Waiter { connection, stream: 1, kind: kind::SUBSCRIBE, correlation: 5 }
}

/// Returns a world with the default retry intervals and lifetime of events.
fn default_world() -> World {
    World::with(default_config())
}

fn default_config() -> crate::EngineConfig {
    let mut config = config(vec![channel(1)]);
    (config.event_retry_us, config.event_tries_max) = (0, 0);
    config.gateways = ["gw-1", "gw-2", "gw-3"].map(short).into();
    config
}

/// Makes a successful payment to the given merchant.
fn paid_to(world: &mut World, mch_id: &str, order_id: &str) {
    let mch_id = MchId::parse(mch_id.as_bytes()).expect("valid");
    let mut pay = world.pay_input(order_id, 100);
    (pay.origin.mch_id, pay.digest) = (mch_id, order_digest(&mch_id, &no(order_id)));
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let send = world.sent(Operation::Charge);
    world.respond(&send, ChannelStatus::Success);
    let reply = world.order_reply(pay.origin.waiter.correlation).expect("a response");
    assert_eq!(reply.state, OrderState::Paid);
}

fn add_merchant(world: &mut World, mch_id: &str) {
    let mch_id = MchId::parse(mch_id.as_bytes()).expect("valid");
    world.put_merchant(Merchant { mch_id, ..merchant() });
    world.run_until_idle();
}

/// Returns the order IDs of the events whose delivery was given up, newest first.
fn given_up(engine: &Engine) -> Vec<String> {
    let events = engine.given_up_events(None, usize::MAX).into_iter();
    events.map(|(event, _)| event.out_trade_no.to_string()).collect()
}

fn send_again(world: &mut World, which: GivenUpEvents) -> Result<String, String> {
    let (operator, command) = (short("anna"), AdminCommand::ResendEvents(which));
    world.feed(Input::Admin(AdminInput { ticket: 77, operator, command }));
    world.run_until_idle();
    let at = world.out.admin.iter().position(|(ticket, _)| *ticket == 77);
    world.out.admin.remove(at.expect("a response")).1.map_err(|why| why.to_string())
}

/// Takes the new events, and returns the connection and order ID of each.
fn take_events(world: &mut World) -> Vec<(u64, String)> {
    let events = world.out.events.drain(..);
    events.map(|(to, event, _)| (to.connection, event.out_trade_no.to_string())).collect()
}

fn acknowledge(world: &mut World) {
    for (waiter, event, _) in std::mem::take(&mut world.out.events) {
        world.feed(Input::EventAck { event_id: event.event_id, waiter });
    }
    world.run_until_idle();
}

/// Acknowledges the new events, and returns their order IDs.
fn delivered(world: &mut World) -> Vec<String> {
    let ids = world.out.events.iter().map(|(_, event, _)| event.out_trade_no.to_string()).collect();
    acknowledge(world);
    ids
}

#[test]
fn events_are_delivered_until_acknowledged_or_given_up() {
    let mut world = World::new();
    world.paid("a", 500);
    assert_eq!(world.engine.stats().outbox, 1);
    let waiter = Waiter { connection: 9, stream: 1, kind: 0x20, correlation: 5 };
    world.feed(Input::Subscribe { waiter, gateway: 1 });
    let (to, event, _) = world.out.events.remove(0);
    assert_eq!((to, event.sequence, event.state), (waiter, 1, OrderState::Paid));
    world.advance(3 * SECOND);
    let (_, again, _) = world.out.events.remove(0);
    assert_eq!(again, event);
    world.feed(Input::EventAck { event_id: event.event_id, waiter });
    world.run_until_idle();
    assert_eq!(world.engine.stats().outbox, 0);
    world.paid("b", 500);
    world.advance(20 * SECOND);
    assert_eq!(world.out.events.len(), 3, "tried three times, then dead-lettered");
    assert_eq!(world.engine.stats().outbox, 0);
    world.assert_follower_agrees();
}

/// Event IDs are predictable, so only a subscriber that may receive the event can acknowledge it,
/// and only after it was sent.
#[test]
fn only_an_eligible_subscriber_can_acknowledge_an_event() {
    let mut config = config(vec![channel(1)]);
    config.gateways = ["gw-1", "gw-2"].map(|name| ShortText::new(name.as_bytes()).unwrap()).into();
    let mut world = World::with(config);
    world.put_merchant(Merchant { gateways: vec![ShortText::new(b"gw-2").unwrap()], ..merchant() });
    world.run_until_idle();
    world.paid("a", 500);
    let sequence = world.query("a").transaction_id.expect("assigned").sequence();
    let on = |connection, stream| Waiter { connection, stream, kind: 0x20, correlation: 5 };
    let (foreign, own) = (on(1, 1), on(2, 1));
    world.feed(Input::Subscribe { waiter: foreign, gateway: 1 });
    assert!(world.out.events.is_empty(), "another gateway's event");
    // This is the ID of the first payment's first event in shard 3.
    let event_id = 3 << 54 | 1 << 44 | sequence;
    let ignored = |world: &mut World, waiter: Waiter, why: &str| {
        world.feed(Input::EventAck { event_id, waiter });
        assert_eq!(world.out.block_records, 0, "{why}");
        assert_eq!(world.engine.stats().outbox, 1, "{why}");
    };
    ignored(&mut world, foreign, "a gateway that may not have it");
    ignored(&mut world, own, "nobody subscribed there");
    world.feed(Input::Subscribe { waiter: own, gateway: 2 });
    let (to, event, _) = world.out.events.remove(0);
    assert_eq!((to, event.event_id), (own, event_id));
    ignored(&mut world, foreign, "delivered, and still not its");
    ignored(&mut world, on(2, 2), "another stream of the subscriber's connection");
    ignored(&mut world, on(3, 1), "the same stream of another connection");
    // A new leader has delivered nothing yet: it ignores the acknowledgement and resends.
    world.feed(Input::StepDown);
    world.lead();
    ignored(&mut world, own, "not delivered by this leader");
    world.advance(SECOND);
    assert_eq!(world.out.events.remove(0).1, event);
    world.feed(Input::EventAck { event_id, waiter: own });
    assert_eq!(world.out.block_records, 1);
    world.feed(Input::EventAck { event_id, waiter: own });
    assert_eq!(world.out.block_records, 1, "once");
    world.run_until_idle();
    assert_eq!(world.engine.stats().outbox, 0);
    world.assert_follower_agrees();
}

#[test]
fn a_subscription_that_ended_gets_nothing_more() {
    let mut world = World::new();
    let on = |stream| Waiter { connection: 9, stream, kind: 0x20, correlation: 5 };
    world.feed(Input::Subscribe { waiter: on(1), gateway: 1 });
    world.paid("a", 500);
    let (to, event, parts) = world.out.events.remove(0);
    assert_eq!(to, on(1));
    world.feed(Input::Subscribe { waiter: on(2), gateway: 1 });
    world.feed(Input::Unsubscribe { connection: 9, stream: 1 });
    for order_id in ["b", "c", "d"] {
        world.paid(order_id, 500);
        assert_eq!(world.out.events.remove(0).0, on(2), "its connection's other stream lives on");
    }
    world.advance(3 * SECOND);
    let again = world.out.events.iter().find(|(_, again, _)| again.event_id == event.event_id);
    assert_eq!(again, Some(&(on(2), event, parts)), "what it left behind");
}

#[test]
fn a_backlog_is_sent_in_batches_unless_its_subscription_is_paused() {
    let mut config = default_config();
    (config.outbox_max, config.orders_max, config.event_batch_max) = (3_000, 3_000, 500);
    let mut world = World::with(config);
    for index in 0..2_500 {
        world.paid(&index.to_string(), 500);
    }
    world.feed(Input::Subscribe { waiter: subscriber(9), gateway: 1 });
    world.advance(1_000);
    assert_eq!(world.out.events.len(), 500, "the site has time to pause it");
    let pause = |paused| Input::PauseEvents { connection: 9, stream: 1, paused };
    world.feed(pause(true));
    acknowledge(&mut world);
    world.paid("new", 500);
    world.advance(HOUR);
    assert_eq!((world.out.events.len(), world.engine.stats().outbox), (0, 2_001));
    world.feed(pause(false));
    world.advance(SECOND);
    assert_eq!(world.out.events.len(), 2_001, "each once");
}

/// Acknowledges events for as long as any come.
fn acknowledge_all(world: &mut World) {
    world.advance(HOUR);
    while !world.out.events.is_empty() {
        acknowledge(world);
        world.advance(HOUR);
    }
}

#[test]
fn a_whole_backlog_is_delivered_while_new_events_arrive() {
    let mut config = default_config();
    config.outbox_max = 100_000;
    let mut world = World::with(config);
    for index in 0..2_000 {
        world.paid(&format!("n{index}"), 100);
    }
    world.feed(Input::Subscribe { waiter: subscriber(1), gateway: 1 });
    world.paid("new", 100);
    acknowledge_all(&mut world);
    let stats = world.engine.stats();
    assert_eq!((stats.outbox, stats.events_given_up), (0, 0));
}

proptest! {
    /// Whatever happens in the middle of a rescan, the subscribers that are left get every event.
    #[test]
    fn no_event_waits_while_it_has_an_eligible_subscriber(
        steps in prop::collection::vec((0..11, 1_u16..=2), 1..40),
    ) {
        let mut config = default_config();
        config.event_batch_max = 1;
        let mut world = World::with(config);
        // `paused` is indexed by gateway, and is `None` without a subscription.
        let (mut paused, mut allowed) = ([None; 3], 1..=2);
        for (index, (step, gateway)) in steps.into_iter().enumerate() {
            let (connection, own) = (u64::from(gateway), &mut paused[usize::from(gateway)]);
            match step {
                0 | 1 => {
                    *own = Some(false);
                    world.feed(Input::Subscribe { waiter: subscriber(connection), gateway });
                }
                2 => {
                    *own = None;
                    world.feed(Input::ConnectionClosed { connection });
                }
                3 => {
                    *own = own.map(|paused| !paused);
                    let paused = *own == Some(true);
                    world.feed(Input::PauseEvents { connection, stream: 1, paused });
                }
                4 => {
                    allowed = gateway..=gateway;
                    let gateways = vec![short(&format!("gw-{gateway}"))];
                    world.put_merchant(Merchant { gateways, ..merchant() });
                    world.run_until_idle();
                }
                5 => world.hand_over(false),
                6 => acknowledge(&mut world),
                7 => world.advance(SECOND / 50),
                _ => drop(world.paid(&index.to_string(), 100)),
            }
        }
        if allowed.any(|gateway| paused[usize::from(gateway)] == Some(false)) {
            acknowledge_all(&mut world);
            let stats = world.engine.stats();
            prop_assert_eq!((stats.outbox, stats.events_given_up), (0, 0));
        }
    }
}

#[test]
fn other_subscriptions_get_the_events_of_a_paused_one() {
    let mut world = default_world();
    for (connection, gateway) in [(7, 1), (8, 1), (9, 2)] {
        world.feed(Input::Subscribe { waiter: subscriber(connection), gateway });
    }
    for connection in [7, 9] {
        world.feed(Input::PauseEvents { connection, stream: 1, paused: true });
    }
    for order_id in ["a", "b", "c"] {
        world.paid(order_id, 500);
        assert_eq!(take_events(&mut world), [(8, order_id.to_owned())]);
    }
}

#[test]
fn a_subscription_survives_changes_of_leader() {
    let mut world = World::new();
    let waiter = Waiter { connection: 9, stream: 1, kind: 0x20, correlation: 5 };
    world.feed(Input::StepDown);
    world.feed(Input::Subscribe { waiter, gateway: 1 });
    assert!(world.out.events.is_empty());
    world.lead();
    world.paid("a", 500);
    assert_eq!(world.out.events.remove(0).0, waiter, "subscribed while another site led");
    world.feed(Input::StepDown);
    world.lead();
    world.advance(SECOND);
    assert_eq!(world.out.events.remove(0).0, waiter, "subscribed before leadership moved");
    world.feed(Input::ConnectionClosed { connection: 9 });
    world.paid("b", 500);
    assert!(world.out.events.is_empty());
}

#[test]
fn an_event_is_retried_with_backoff_and_given_up_after_a_day() {
    let mut world = default_world();
    world.feed(Input::Subscribe { waiter: subscriber(1), gateway: 1 });
    world.paid("a", 500);
    let start = world.now.mono_us;
    let mut offered = Vec::new();
    while world.engine.stats().outbox > 0 {
        if !std::mem::take(&mut world.out.events).is_empty() {
            offered.push((world.now.mono_us - start) / SECOND);
        }
        world.advance(SECOND);
    }
    assert_eq!(offered[..10], [0, 15, 45, 105, 225, 465, 945, 1905, 3705, 5505]);
    assert!(offered.windows(2).skip(7).all(|pair| pair[1] - pair[0] == 1800), "{offered:?}");
    let day = 24 * 3600;
    assert!((day - 1800..day).contains(offered.last().expect("some")), "{offered:?}");
    assert_eq!(given_up(&world.engine), ["a"]);
    world.assert_follower_agrees();
}

/// An event's age is replicated. A new leader sends the event at once, because it does not know
/// which subscriber has it, and then continues with the retry interval for that age.
#[test]
fn a_failover_does_not_reset_the_backoff() {
    let mut world = default_world();
    world.paid("a", 500);
    world.advance(3 * HOUR);
    world.crash_at(world.log.len());
    world.feed(Input::Subscribe { waiter: subscriber(1), gateway: 1 });
    assert_eq!(take_events(&mut world).len(), 1);
    world.advance(29 * MINUTE);
    assert!(world.out.events.is_empty(), "{:?}", world.out.events);
    world.advance(2 * MINUTE);
    assert_eq!(take_events(&mut world).len(), 1);
}

/// An event without an eligible subscriber is not retried: it waits, even for more than a day.
#[test]
fn a_gateway_that_was_offline_for_two_days_gets_its_events() {
    let mut world = default_world();
    for order_id in ["a", "b", "c"] {
        world.paid(order_id, 500);
    }
    world.advance(48 * HOUR);
    assert_eq!(world.engine.stats().outbox, 3);
    world.feed(Input::Subscribe { waiter: subscriber(1), gateway: 1 });
    assert_eq!(world.out.events.len(), 3);
    acknowledge(&mut world);
    assert_eq!(world.engine.stats().outbox, 0);
}

/// The gateway was connected but did not respond for hours, so the retry intervals are long.
#[test]
fn a_restarted_gateway_gets_its_unacknowledged_events_at_once() {
    let mut world = default_world();
    world.feed(Input::Subscribe { waiter: subscriber(1), gateway: 1 });
    world.paid("a", 500);
    world.advance(5 * HOUR);
    world.out.events.clear();
    world.feed(Input::ConnectionClosed { connection: 1 });
    world.feed(Input::Subscribe { waiter: subscriber(2), gateway: 1 });
    assert_eq!(take_events(&mut world), [(2, "a".to_owned())]);
    world.feed(Input::Subscribe { waiter: subscriber(3), gateway: 2 });
    assert!(world.out.events.is_empty(), "somebody has it");
    // The end of a connection whose host died is detected late.
    world.feed(Input::ConnectionClosed { connection: 2 });
    world.advance(SECOND);
    assert_eq!(take_events(&mut world), [(3, "a".to_owned())]);
}

#[test]
fn an_event_goes_first_to_the_gateway_that_acknowledged_the_last_one() {
    let mut world = default_world();
    for gateway in [1, 2, 3] {
        world.feed(Input::Subscribe { waiter: subscriber(gateway), gateway: gateway as u16 });
    }
    world.paid("a", 500);
    // The first gateway does not respond; the next one does.
    world.out.events.clear();
    world.advance(16 * SECOND);
    let taker = world.out.events[0].0.connection;
    acknowledge(&mut world);
    for order_id in ["b", "c", "d"] {
        world.paid(order_id, 500);
        assert_eq!(world.out.events[0].0.connection, taker);
        acknowledge(&mut world);
    }
    world.paid("e", 500);
    world.advance(2 * MINUTE);
    let mut to: Vec<u64> = take_events(&mut world).into_iter().map(|(to, _)| to).collect();
    assert_eq!((to.len(), to[0], to[3]), (4, taker, taker));
    to.truncate(3);
    to.sort_unstable();
    assert_eq!(to, [1, 2, 3], "each once before any comes again");
}

#[test]
fn waiting_events_go_out_when_the_gateways_of_their_merchant_change() {
    let mut config = config(vec![channel(1)]);
    config.gateways = ["gw-1", "gw-2"].map(short).into();
    let mut world = World::with(config);
    world.put_merchant(Merchant { gateways: vec![short("gw-2")], ..merchant() });
    world.run_until_idle();
    world.feed(Input::Subscribe { waiter: subscriber(1), gateway: 1 });
    world.paid("a", 100);
    world.advance(HOUR);
    assert!(world.out.events.is_empty());
    world.put_merchant(Merchant { gateways: vec![short("gw-1")], ..merchant() });
    world.run_until_idle();
    world.advance(SECOND);
    assert!(!world.out.events.is_empty(), "the subscriber never hears of it");
}

/// One merchant's receiver is gone, another one's is slow: payments go on, and only the
/// first one loses events, the oldest first.
#[test]
fn a_full_outbox_gives_up_the_oldest_event_of_the_merchant_that_has_the_most() {
    let mut config = default_config();
    config.outbox_max = 5;
    let mut world = World::with(config);
    add_merchant(&mut world, "gone");
    add_merchant(&mut world, "slow");
    for order_id in ["s-1", "s-2"] {
        paid_to(&mut world, "slow", order_id);
    }
    for order_id in ["g-1", "g-2", "g-3", "g-4", "g-5"] {
        paid_to(&mut world, "gone", order_id);
    }
    assert_eq!(world.engine.stats().outbox, 5);
    assert_eq!(given_up(&world.engine), ["g-2", "g-1"]);
    paid_to(&mut world, "slow", "s-3");
    assert_eq!(given_up(&world.engine), ["g-3", "g-2", "g-1"]);
    world.assert_follower_agrees();
}

#[test]
fn giving_up_many_events_raises_one_alarm() {
    let mut config = default_config();
    config.outbox_max = 1;
    let mut world = World::with(config);
    add_merchant(&mut world, "other");
    let alarms = |world: &mut World| -> Vec<String> {
        let alarms = std::mem::take(&mut world.out.alarms).into_iter();
        let alarms = alarms.filter(|alarm| alarm.kind == AlarmKind::EventsGivenUp);
        let names = alarms.map(|alarm| world.engine.order_key(alarm.sequence).expect("known"));
        names.map(|(mch_id, order_id)| format!("{mch_id} {order_id}")).collect()
    };
    for order_id in 0..20 {
        world.paid(&format!("a-{order_id}"), 500);
    }
    assert_eq!(alarms(&mut world), ["shop a-0"]);
    // A merchant that is affected later gets its own alarm, once a minute has passed.
    world.advance(2 * MINUTE);
    for order_id in 0..20 {
        paid_to(&mut world, "other", &format!("b-{order_id}"));
    }
    assert_eq!(alarms(&mut world), ["other b-0"]);
    world.advance(2 * HOUR);
    paid_to(&mut world, "other", "b-20");
    assert_eq!(alarms(&mut world).len(), 1, "it began again");
}

/// Returns a shard that has given up events of three merchants.
fn with_given_up() -> World {
    let mut config = default_config();
    config.outbox_max = 1;
    let mut world = World::with(config);
    add_merchant(&mut world, "one");
    add_merchant(&mut world, "two");
    for (mch_id, order_id) in
        [("one", "a"), ("two", "b"), ("one", "c"), ("shop", "d"), ("one", "e")]
    {
        paid_to(&mut world, mch_id, order_id);
        world.advance(SECOND);
    }
    assert_eq!(given_up(&world.engine), ["d", "c", "b", "a"]);
    world
}

#[test]
fn given_up_events_are_listed_after_a_failover_and_from_a_checkpoint() {
    let mut world = with_given_up();
    let list = world.engine.given_up_events(None, 10);
    assert!(list.iter().all(|(event, given_up_ms)| *given_up_ms >= event.at_ms));
    let one = MchId::parse(b"one").expect("valid");
    let of_one = world.engine.given_up_events(Some(&one), 10);
    assert_eq!(of_one.iter().map(|(event, _)| event.mch_id).collect::<Vec<_>>(), [one, one]);
    assert_eq!(world.engine.given_up_events(Some(&one), 1), of_one[..1]);
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    let restored = Engine::restore(world.config.clone(), &chunks).expect("sound");
    assert_eq!(restored.given_up_events(None, 10), list);
    assert_eq!(restored.stats().events_given_up, 4);
    world.crash_at(world.log.len());
    assert_eq!(world.engine.given_up_events(None, 10), list);
}

#[test]
fn operators_resend_one_event_a_merchants_events_or_all() {
    let mut world = with_given_up();
    // The outbox was full, so raise its capacity.
    world.config.outbox_max = 100;
    world.crash_at(world.log.len());
    world.feed(Input::Subscribe { waiter: subscriber(1), gateway: 1 });
    assert_eq!(delivered(&mut world), ["e"]);
    let event_id = world.engine.given_up_events(None, 1)[0].0.event_id;
    let one = GivenUpEvents::One(event_id);
    assert_eq!(send_again(&mut world, one), Ok("shard 3: 1 resent".into()));
    world.advance(SECOND);
    assert_eq!(delivered(&mut world), ["d"]);
    assert!(send_again(&mut world, one).is_err(), "it has left the outbox");
    let mch_id = MchId::parse(b"one").expect("valid");
    let of_one = GivenUpEvents::Of(mch_id);
    assert_eq!(send_again(&mut world, of_one), Ok("shard 3: 2 resent".into()));
    world.advance(SECOND);
    assert_eq!(delivered(&mut world), ["a", "c"]);
    assert_eq!(send_again(&mut world, of_one), Ok("shard 3: no undelivered events".into()));
    let all = GivenUpEvents::All(world.config.shard);
    assert_eq!(send_again(&mut world, all), Ok("shard 3: 1 resent".into()));
    world.advance(SECOND);
    assert_eq!(world.out.events[0].1.out_trade_no.as_str(), "b");
    assert!(given_up(&world.engine).is_empty());
    world.assert_follower_agrees();
    // A resent event has another day to live.
    world.advance(20 * HOUR);
    assert!(given_up(&world.engine).is_empty());
    acknowledge(&mut world);
    assert_eq!(world.engine.stats().outbox, 0);
}

#[test]
fn events_that_were_sent_again_no_longer_count_as_given_up() {
    let mut world = with_given_up();
    world.feed(Input::Subscribe { waiter: subscriber(9), gateway: 1 });
    acknowledge(&mut world);
    let (event, _) = world.engine.given_up_events(None, 1)[0];
    send_again(&mut world, GivenUpEvents::One(event.event_id)).expect("listed");
    assert_eq!(world.engine.stats().events_given_up, 3);
}

#[test]
fn a_late_acknowledgement_takes_an_event_off_the_list() {
    let mut world = default_world();
    world.feed(Input::Subscribe { waiter: subscriber(1), gateway: 1 });
    world.paid("a", 500);
    world.advance(25 * HOUR);
    assert_eq!(given_up(&world.engine), ["a"]);
    world.out.events.truncate(1);
    acknowledge(&mut world);
    assert!(given_up(&world.engine).is_empty());
    world.assert_follower_agrees();
}

#[test]
fn only_the_newest_ten_thousand_given_up_events_are_listed() {
    let mut config = default_config();
    (config.outbox_max, config.orders_max) = (0, 20_000);
    let mut world = World::with(config);
    for index in 0..10_002 {
        world.paid(&index.to_string(), 500);
    }
    let list = given_up(&world.engine);
    assert_eq!((list.len(), list[0].as_str()), (10_000, "10001"));
    assert_eq!(list.last().map(String::as_str), Some("2"));
    assert_eq!(world.engine.state.outbox.given_up_total, 10_002);
    assert_eq!(world.engine.stats().events_given_up, 10_000);

    // Dropping an event makes its payment evictable, which must not affect a running checkpoint.
    let hash = world.engine.state_hash();
    world.engine.begin_checkpoint(&mut |_| {});
    world.paid("one-more", 500);
    let end = world.engine.checkpoint_slice(u64::MAX, &mut |_| {});
    assert_eq!(end, crate::CheckpointProgress::Done { hash });
}

#[test]
fn events_count_as_unsubscribed_without_an_eligible_gateway() {
    let mut world = default_world();
    world.put_merchant(Merchant { gateways: vec![short("gw-2")], ..merchant() });
    add_merchant(&mut world, "open");
    paid_to(&mut world, mch().as_str(), "a");
    paid_to(&mut world, "open", "b");
    paid_to(&mut world, "open", "c");
    assert_eq!(world.engine.stats().events_unsubscribed, 3);
    for (gateway, left) in [(1, 1), (2, 0)] {
        world.feed(Input::Subscribe { waiter: subscriber(gateway.into()), gateway });
        assert_eq!(world.engine.stats().events_unsubscribed, left);
    }
    world.feed(Input::ConnectionClosed { connection: 2 });
    assert_eq!(world.engine.stats().events_unsubscribed, 1);
    assert_eq!(world.replay(world.log.len()).stats().events_unsubscribed, 0, "a follower");
}
