//! Tests of events for merchants whose settings have a webhook, and of manual retries. Such events
//! go to an HTTP API server, which calls the webhook, instead of a subscribed gateway.

use super::*;
use crate::settings::{Change, Edit, Kind, Owner};
use protocol::message::{DeliveryAttempt, DeliveryResult};

const GATEWAY: u64 = 1;
const API_SERVER: u64 = 2;

fn change(world: &mut World, change: Change) {
    let owner = Owner::Merchant(merchant().mch_id);
    let edit = Edit::new(owner, world.engine.settings(owner).unwrap().clone(), vec![change]);
    let (operator, command) = (short("anna"), AdminCommand::EditSettings(Box::new(edit)));
    world.feed(Input::Admin(AdminInput { ticket: 78, operator, command }));
    world.run_until_idle();
    assert!(world.out.admin.pop().unwrap().1.is_ok());
    world.advance(SECOND);
}

fn set_webhook(world: &mut World) {
    change(world, Change::set(Kind::Webhook, "", "https://shop.example", b"wrapped"));
}

fn subscribed() -> World {
    let mut world = default_world();
    world.feed(Input::Subscribe { waiter: subscriber(GATEWAY), gateway: 1 });
    world.feed(Input::SubscribeWebhooks { waiter: subscriber(API_SERVER), gateway: 1 });
    world
}

#[test]
fn waiting_events_follow_the_webhook_and_only_their_recipient_acknowledges() {
    let mut world = subscribed();
    world.paid("a", 500);
    let (to, event, parts) = world.out.events.remove(0);
    assert_eq!((to, parts.needs_endpoint), (subscriber(GATEWAY), false));
    set_webhook(&mut world);
    assert!(world.out.events[0].2.needs_endpoint);
    assert_eq!(take_events(&mut world), [(API_SERVER, "a".to_owned())]);
    world.feed(Input::EventAck { event_id: event.event_id, waiter: subscriber(GATEWAY) });
    world.advance(MINUTE);
    assert_eq!(
        take_events(&mut world),
        [(API_SERVER, "a".to_owned()), (API_SERVER, "a".to_owned())]
    );
    change(&mut world, Change::remove(Kind::Webhook, ""));
    assert_eq!(take_events(&mut world), [(GATEWAY, "a".to_owned())]);
}

#[test]
fn every_payment_has_an_event_which_waits_for_an_api_server() {
    let mut world = default_world();
    world.feed(Input::Subscribe { waiter: subscriber(GATEWAY), gateway: 1 });
    set_webhook(&mut world);
    let mut pay = world.pay_input("a", 100);
    pay.notify = false;
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, ChannelStatus::Success);
    assert_eq!((world.out.events.len(), world.engine.stats().events_unsubscribed), (0, 1));
    world.feed(Input::SubscribeWebhooks { waiter: subscriber(API_SERVER), gateway: 2 });
    assert_eq!(delivered(&mut world), ["a"]);
    assert_eq!(world.engine.stats().outbox, 0);
    world.assert_follower_agrees();
}

#[test]
fn a_failed_attempt_is_shown_and_its_event_can_be_retried_at_once() {
    let (mut world, mch_id) = (subscribed(), merchant().mch_id);
    set_webhook(&mut world);
    world.paid("a", 500);
    let (event, result) = (world.out.events.remove(0).1, DeliveryResult::Rejected);
    let event_id = event.event_id;
    let report = DeliveryAttempt { event_id, at_ms: 1, duration_ms: 2, status: 500, result };
    world.feed(Input::WebhookAttempt(report, None));
    let state = world.engine.webhook_state(&mch_id).unwrap();
    assert_eq!((state.waiting, state.attempts[0].report), (1, report));
    assert_eq!((state.next_retry_ms.unwrap() - event.at_ms) / 1_000, 15);
    for which in [GivenUpEvents::One(event_id), GivenUpEvents::Of(mch_id), GivenUpEvents::All(3)] {
        assert_eq!(
            send_again(&mut world, which),
            Ok("shard 3: retrying 1 queued events now".into())
        );
        world.advance(SECOND);
        assert_eq!(take_events(&mut world), [(API_SERVER, "a".to_owned())], "{which:?}");
    }
    world.feed(Input::StepDown);
    assert!(world.engine.webhook_state(&mch_id).unwrap().attempts.is_empty());
}

#[test]
fn only_the_first_webhook_turns_on_events_for_external_refunds() {
    let is_on = |world: &World| world.engine.merchant(&mch()).unwrap().wants_external_events();
    let mut world = default_world();
    set_webhook(&mut world);
    assert!(is_on(&world));
    change(&mut world, Change::remove(Kind::Policy, crate::EXTERNAL_REFUND_EVENTS));
    set_webhook(&mut world);
    assert!(!is_on(&world));
}
