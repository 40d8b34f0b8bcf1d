//! Recorded links (docs/internals/state-machine.md, C22).

use super::*;
use crate::{Action, Ground, StaffLink};
use protocol::message::{LinkTerms, LinkValidity, Marker, OrderRef};
use protocol::money::Amount;
use switch_contract::testing::content;

const FOR_GOOD: Checkout = Checkout { time_ms: Checkout::FOREVER, ..SHOP };
const TEA: &[(&str, &str)] = &[("subject", "Tea")];
const CONFLICT: Code = Code::IdempotencyConflict;

/// The link lasts for ten minutes.
fn send_link(world: &mut World, id: &str, minor: i64, tags: &[(&str, &str)]) -> u64 {
    let content = &content("", "", tags);
    let mut link = PayInput { flags: PayFlags::MARKER, content, ..world.pay_input(id, minor) };
    (link.origin.waiter.kind, link.origin.checkout) = (kind::LINK, Some(SHOP));
    world.give(Input::Pay(link));
    link.origin.waiter.correlation
}

fn create(world: &mut World, id: &str, minor: i64, tags: &[(&str, &str)]) -> ReplyBody {
    let asked = send_link(world, id, minor, tags);
    world.settle();
    world.take_reply(asked).expect("a response")
}

fn terms(body: ReplyBody) -> Option<LinkTerms> {
    if let Marker::Link(terms) = body.rare?.marker? { Some(terms) } else { None }
}

fn read(world: &mut World, id: &str) -> Option<LinkTerms> {
    terms(ask(world, kind::QUERY, id, Checkout { profile: Some(cny()), ..LINK }))
}

#[test]
fn terms_hold_in_memory_after_a_failover_and_in_the_history() {
    let mut world = shop();
    let first = terms(create(&mut world, "a", 2_000, TEA)).unwrap();
    assert_eq!((first.amount, first.created_ms, first.tags().count), (2_000, NOW_MS, 1));
    let steps: [fn(&mut World); 3] = [
        |world| world.pass(SECOND),
        |world| world.crash_at(world.log.len()),
        |world| {
            world.forget();
            let orders = &world.engine.state.orders;
            assert_eq!((orders.load(), orders.markers.len()), (0, 0));
        },
    ];
    for step in steps {
        step(&mut world);
        name_wallets(&mut world);
        assert_eq!(create(&mut world, "a", 9_000, TEA).code(), CONFLICT);
        assert_eq!(create(&mut world, "a", 2_000, &[]).code(), CONFLICT);
        let again = create(&mut world, "a", 2_000, TEA);
        assert_eq!((again.code(), terms(again)), (Code::Ok, Some(first.clone())));
        world.assert_follower_agrees();
    }
    world.pass(600 * SECOND);
    assert_eq!(read(&mut world, "a").unwrap().validity, LinkValidity::Expired);
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    assert_eq!(Engine::restore(world.config.clone(), chunks).unwrap().stats().markers, 1);
}

#[test]
fn a_link_is_no_payment() {
    let one = Limits { pay_per_minute: 1, burst: 1, daily_cap: 100, ..limits() };
    let mut world = shop_with(orders(2), one);
    assert_eq!(create(&mut world, "a", 100, TEA).code(), Code::Ok);
    assert_eq!(create(&mut world, "b", 100, TEA).code(), Code::RateLimited);
    let asked = [
        world.pay("a", 100),
        world.ask_order("a"),
        world.close("a"),
        world.reverse("a"),
        world.refund("a", "r", 1),
        world.ask_refund("a", "r"),
    ];
    for body in asked.map(|it| world.take_reply(it).unwrap()) {
        assert_eq!((body.code(), terms(body).is_some()), (CONFLICT, true));
    }
    let mut by_id = world.order_input("a", kind::QUERY);
    by_id.order = OrderRef::TransactionId(world.engine.transaction_id(1));
    world.give(Input::Query(by_id));
    assert_eq!(world.out.replies.pop().unwrap().code(), Code::OrderNotFound);
    let (engine, stats) = (&world.engine, world.engine.stats());
    assert!(engine.view(1).is_none() && engine.charge_view(1, 1).is_none());
    assert_eq!((engine.lines(1).count(), stats.open, stats.outbox), (0, 0, 0));
    assert!(world.out.block.is_empty() && world.out.sends.is_empty());
    start(&mut world, "api", 100, None).unwrap();
}

#[test]
fn nobody_hears_of_a_marker_that_can_be_lost() {
    for is_kept in [false, true] {
        let mut world = shop();
        let asked = [
            send_link(&mut world, "a", 100, TEA),
            send_link(&mut world, "a", 900, TEA),
            world.close("a"),
        ];
        world.hand_over(is_kept);
        assert_eq!(asked.map(|it| world.take_reply(it).unwrap().code()), [Code::NotLeader; 3]);
        assert_eq!(read(&mut world, "a").is_some(), is_kept);
        assert_eq!(world.engine.state.orders.markers.len(), usize::from(is_kept));
        world.assert_follower_agrees();
    }
}

#[test]
fn a_closed_link_stays_closed() {
    let mut world = shop();
    create(&mut world, "a", 100, TEA);
    assert_eq!(
        ask(&mut world, kind::CLOSE, "a*1", FOR_GOOD).rare.unwrap().marker.as_ref(),
        Some(&Marker::Closed)
    );
    world.pass(30 * 86_400 * SECOND);
    world.forget();
    for asked in [world.pay("a*1", 100), world.ask_order("a*1")] {
        let told = world.order_reply(asked).unwrap();
        assert_eq!((told.state, told.transaction_id), (OrderState::Closed, None));
    }
    assert_eq!(create(&mut world, "a*1", 1, &[]).code(), CONFLICT);
    world.assert_follower_agrees();
}

#[test]
fn a_link_and_a_try_with_other_terms_exclude_each_other() {
    let mut world = shop();
    create(&mut world, "a", 100, TEA);
    assert_eq!(show(&mut world, "a*1", 20, LINK), Err(Code::Expired));
    let other_url = Checkout { time_ms: NOW_MS - 1, ..LINK };
    assert_eq!(show(&mut world, "a*1", 100, other_url), Err(Code::Expired));
    show(&mut world, "a*1", 100, LINK).unwrap();

    show(&mut world, "tried*1", 20, LINK).unwrap();
    world.close("blocked");
    start(&mut world, "paid", 100, None).unwrap();
    for id in ["tried", "blocked", "paid"] {
        assert_eq!(create(&mut world, id, 100, TEA).code(), CONFLICT, "{id}");
    }
}

#[test]
fn a_link_that_nobody_could_pay_is_rejected() {
    let frozen = &[("profit_sharing", "true")];
    let mut world = shop_with(orders(2), Limits { single_max: 100, ..limits() });
    assert_eq!(create(&mut world, "a", 101, TEA).code(), Code::SingleLimitExceeded);
    assert_eq!(create(&mut world, "a", 100, frozen).code(), Code::NoRoute);
    let mut world = shop_with(ChannelConfig { sharing: true, ..orders(2) }, limits());
    world.give(Input::ChannelUp { channel: 2, up: false });
    assert_eq!(create(&mut world, "a", 100, frozen).code(), Code::Ok);
}

#[test]
fn markers_need_level_9() {
    let channels = config(vec![channel(1), orders(2)]);
    let mut world = World::at_level(Level::known(8).unwrap(), channels, None);
    world.put_account(Some(mch()), "1900000109/19").unwrap();
    name_wallets(&mut world);
    for expected in [Code::NoRoute, Code::Ok] {
        assert_eq!(create(&mut world, "a", 100, TEA).code(), expected);
        assert_eq!(ask(&mut world, kind::CLOSE, "a*1", FOR_GOOD).code(), expected);
        world.raise(Level::NEWEST);
    }
}

/// Restores a log with the link "a", and resumes it two minutes later.
fn restored() -> World {
    let mut world = shop();
    world.jump(RESTORABLE);
    create(&mut world, "a", 100, TEA);
    world.pass(SECOND);
    world.restore_with_hold(world.log.len());
    name_wallets(&mut world);
    assert_eq!(create(&mut world, "b", 100, TEA).code(), Code::ChannelUnavailable);
    assert!(world.command(by_staff(&world)).unwrap_err().contains("on hold"));
    world.command(AdminCommand::ReleaseChannels { keep_held: true }).unwrap();
    world.pass(120 * SECOND);
    world
}

/// Lets the wallet respond to probes. It has charged only this order.
fn probed(world: &mut World, asked: u64, paid: &str) -> ReplyBody {
    for _ in 0..8 {
        world.pass(SECOND / 10);
        for send in std::mem::take(&mut world.out.sends) {
            let is_paid =
                send.request.charge_no == charge_no(paid, 1) && send.request.refund_no.is_none();
            world.answer(
                &send,
                if is_paid { ChannelStatus::Success } else { ChannelStatus::NotFound },
            );
        }
    }
    world.take_reply(asked).expect("a response")
}

#[test]
fn a_restore_voids_a_link_but_reports_that_only_when_lost_tries_have_ended() {
    let mut world = restored();
    let time_ms = terms(create(&mut world, "a", 100, TEA)).unwrap().created_ms;
    assert!(time_ms < world.engine.restored_ms());
    for (validity, closed) in
        [(LinkValidity::Valid, Code::ChannelUnavailable), (LinkValidity::Restored, Code::Ok)]
    {
        assert_eq!(read(&mut world, "a").unwrap().validity, validity);
        let mut close = world.order_input("a*1", kind::CLOSE);
        close.origin.checkout = Some(FOR_GOOD);
        world.give(Input::Close(close));
        assert_eq!(probed(&mut world, close.origin.waiter.correlation, "-").code(), closed);
        world.pass(180 * SECOND);
    }
}

#[test]
fn a_new_link_hides_no_lost_payment() {
    let mut world = restored();
    for (id, expected) in [("lost", CONFLICT), ("new", Code::Ok)] {
        let asked = send_link(&mut world, id, 100, TEA);
        assert_eq!(probed(&mut world, asked, "lost").code(), expected);
    }
    let lost = world.view("lost");
    assert_eq!((lost.state, lost.flags), (OrderState::Paid, PayFlags::ADOPTED));
    world.assert_follower_agrees();
}

fn by_staff(world: &World) -> AdminCommand {
    AdminCommand::CreateLink(Box::new(StaffLink {
        mch_id: mch(),
        id: no("L1"),
        amount: Amount::new(100).unwrap(),
        currency: cny(),
        expire_ms: world.now.wall_us / 1000 + 60_000,
        subject: "Tea".into(),
        store: "north".into(),
    }))
}

#[test]
fn the_dump_names_the_member_of_staff_but_no_tag() {
    let mut world = shop();
    assert_eq!(world.command(by_staff(&world)), Ok(NOW_MS.to_string()));
    assert_eq!(read(&mut world, "L1").unwrap().tags().count, 2);
    let mut dump = String::new();
    Records::new(world.log.last().unwrap()).unwrap().next().unwrap().unwrap().to_json(&mut dump);
    assert!(dump.contains(r#""kind":"link""#) && dump.ends_with(r#""operator":"anna"}"#), "{dump}");
    assert!(!dump.contains("Tea") && !dump.contains("charge_no"), "{dump}");
}

#[test]
fn staff_close_a_link_only_at_a_free_try() {
    let mut world = shop();
    create(&mut world, "a", 100, TEA);
    show(&mut world, "a*1", 100, LINK).unwrap();
    world.forget();
    assert_eq!(world.act("a", Action::CheckLink), Ok(()));
    assert_eq!(world.act("a", Action::Close), Err(Ground::NoPayment));
    assert_eq!(world.act("a*1", Action::CheckLink), Err(Ground::NoLink));
    assert_eq!(world.act("a*1", Action::CloseLink), Err(Ground::TryExists));
    world.request_action("a*2", Action::CloseLink);
    assert!(world.proposed_json().contains(r#""operator":"mei""#));
    assert_eq!(world.act("a*2", Action::CloseLink), Ok(()));
    assert!(start(&mut world, "a*2", 100, Some(LINK)).is_err());

    start(&mut world, "b*1", 100, None).unwrap();
    assert_eq!(world.act("b*1", Action::CloseLink), Err(Ground::IdInUse));
    world.pass(SECOND);
    world.restore_at(world.log.len());
    assert_eq!(world.act("a", Action::CheckLink), Err(Ground::LinkRestored));
}
