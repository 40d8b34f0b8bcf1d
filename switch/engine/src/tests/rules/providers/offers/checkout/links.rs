//! Tests of logged payment links (docs/internals/state-machine.md, C22). A marker is the record of
//! a link or of its close, and a try is one of the link's payments, with an order ID such as "a*1".

use super::*;
use crate::{Action, RejectKind, StaffLink};
use protocol::message::{LinkTerms, LinkValidity, Marker, OrderRef};
use protocol::money::Amount;
use switch_contract::testing::content;

const FOREVER: Checkout = Checkout { time_ms: Checkout::FOREVER, ..SHOP };
const TEA: &[(&str, &str)] = &[("subject", "Tea")];
const CONFLICT: Code = Code::IdempotencyConflict;
const DAY_US: u64 = 86_400 * SECOND;

/// Requests a link that expires in ten minutes.
fn send_link(world: &mut World, id: &str, minor: i64, tags: &[(&str, &str)]) -> u64 {
    let content = &content("", "", tags);
    let mut link = PayInput { flags: PayFlags::MARKER, content, ..world.pay_input(id, minor) };
    (link.origin.waiter.kind, link.origin.checkout) = (kind::LINK, Some(SHOP));
    world.feed(Input::Pay(link));
    link.origin.waiter.correlation
}

fn create(world: &mut World, id: &str, minor: i64, tags: &[(&str, &str)]) -> ReplyBody {
    let request = send_link(world, id, minor, tags);
    world.run_until_idle();
    world.take_reply(request).expect("a response")
}

/// Creates a link that expires in so many days.
fn create_for_days(world: &mut World, id: &str, days: u64) -> Code {
    let content = &content("", "", TEA);
    let mut link = PayInput { flags: PayFlags::MARKER, content, ..world.pay_input(id, 100) };
    (link.origin.waiter.kind, link.origin.checkout) = (kind::LINK, Some(SHOP));
    link.time_expire_ms = (world.now.wall_us + days * DAY_US) / 1000;
    world.feed(Input::Pay(link));
    world.run_until_idle();
    world.take_reply(link.origin.waiter.correlation).expect("a response").code()
}

fn terms(body: ReplyBody) -> Option<LinkTerms> {
    if let Marker::Link(terms) = body.rare?.marker? { Some(terms) } else { None }
}

fn read(world: &mut World, id: &str) -> Option<LinkTerms> {
    terms(send_as(world, kind::QUERY, id, Checkout { profile: Some(cny()), ..LINK }))
}

#[test]
fn terms_hold_in_memory_after_a_failover_and_in_the_history() {
    let mut world = shop();
    let first = terms(create(&mut world, "a", 2_000, TEA)).unwrap();
    assert_eq!((first.amount, first.created_ms, first.tags().count), (2_000, NOW_MS, 1));
    let steps: [fn(&mut World); 3] = [
        |world| world.advance(SECOND),
        |world| world.crash_at(world.log.len()),
        |world| {
            world.evict();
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
    world.advance(600 * SECOND);
    assert_eq!(read(&mut world, "a").unwrap().validity, LinkValidity::Expired);
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    assert_eq!(Engine::restore(world.config.clone(), chunks).unwrap().stats().markers, 1);
}

#[test]
fn a_link_and_its_close_last_for_90_days() {
    let mut world = shop();
    assert_eq!(create_for_days(&mut world, "a", 91), Code::InvalidField);
    assert_eq!(["a", "closed"].map(|id| create_for_days(&mut world, id, 90)), [Code::Ok; 2]);
    send_as(&mut world, kind::CLOSE, "closed*1", FOREVER);
    world.evict();
    world.jump(world.now.mono_us + 89 * DAY_US);
    assert_eq!(read(&mut world, "a").unwrap().validity, LinkValidity::Valid);
    show(&mut world, "a*1", 100, LINK).unwrap();
    assert!(start(&mut world, "closed*1", 100, Some(LINK)).is_err());
    world.jump(world.now.mono_us + DAY_US);
    assert_eq!(read(&mut world, "a").unwrap().validity, LinkValidity::Expired);
    world.assert_follower_agrees();
}

#[test]
fn a_restore_voids_a_link_for_the_rest_of_its_90_days() {
    let mut world = shop();
    world.jump(RESTORABLE);
    assert_eq!(create_for_days(&mut world, "a", 90), Code::Ok);
    world.advance(SECOND);
    world.restore_with_hold(world.log.len());
    name_wallets(&mut world);
    world.command(AdminCommand::ResumeRestore).unwrap();
    world.jump(world.now.mono_us + 89 * DAY_US);
    assert_eq!(read(&mut world, "a").unwrap().validity, LinkValidity::Restored);
}

#[test]
fn a_link_is_no_payment() {
    let one = Limits { pay_per_minute: 1, burst: 1, daily_cap: 100, ..limits() };
    let mut world = shop_with(orders(2), one);
    assert_eq!(create(&mut world, "a", 100, TEA).code(), Code::Ok);
    assert_eq!(create(&mut world, "b", 100, TEA).code(), Code::RateLimited);
    let requests = [
        world.pay("a", 100),
        world.send_query("a"),
        world.close("a"),
        world.reverse("a"),
        world.refund("a", "r", 1),
        world.send_refund_query("a", "r"),
    ];
    for body in requests.map(|it| world.take_reply(it).unwrap()) {
        assert_eq!((body.code(), terms(body).is_some()), (CONFLICT, true));
    }
    let mut by_id = world.order_input("a", kind::QUERY);
    by_id.order = OrderRef::TransactionId(world.engine.transaction_id(1));
    world.feed(Input::Query(by_id));
    assert_eq!(world.out.replies.pop().unwrap().code(), Code::OrderNotFound);
    let (engine, stats) = (&world.engine, world.engine.stats());
    assert!(engine.view(1).is_none() && engine.charge_view(1, 1).is_none());
    assert_eq!((engine.book_records(1).count(), stats.open, stats.outbox), (0, 0, 0));
    assert!(world.out.block.is_empty() && world.out.sends.is_empty());
    start(&mut world, "api", 100, None).unwrap();
}

#[test]
fn an_uncommitted_marker_is_never_reported() {
    for is_kept in [false, true] {
        let mut world = shop();
        let requests = [
            send_link(&mut world, "a", 100, TEA),
            send_link(&mut world, "a", 900, TEA),
            world.close("a"),
        ];
        world.hand_over(is_kept);
        assert_eq!(requests.map(|it| world.take_reply(it).unwrap().code()), [Code::NotLeader; 3]);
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
        send_as(&mut world, kind::CLOSE, "a*1", FOREVER).rare.unwrap().marker.as_ref(),
        Some(&Marker::Closed)
    );
    world.advance(30 * 86_400 * SECOND);
    world.evict();
    for request in [world.pay("a*1", 100), world.send_query("a*1")] {
        let reply = world.order_reply(request).unwrap();
        assert_eq!((reply.state, reply.transaction_id), (OrderState::Closed, None));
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
    world.feed(Input::ChannelUp { channel: 2, up: false });
    assert_eq!(create(&mut world, "a", 100, frozen).code(), Code::Ok);
}

/// Restores a log with the link "a", and resumes it two minutes later.
fn restored() -> World {
    restored_from(shop())
}

fn restored_from(mut world: World) -> World {
    world.jump(RESTORABLE);
    create(&mut world, "a", 100, TEA);
    world.advance(SECOND);
    world.restore_with_hold(world.log.len());
    name_wallets(&mut world);
    assert_eq!(create(&mut world, "b", 100, TEA).code(), Code::ChannelUnavailable);
    assert!(world.command(by_staff(&world)).unwrap_err().contains("on hold"));
    world.command(AdminCommand::ResumeRestore).unwrap();
    world.advance(120 * SECOND);
    world
}

/// Lets the wallet respond to probes for lost payments. It has charged only the order `paid`.
fn probed(world: &mut World, request: u64, paid: &str) -> ReplyBody {
    for _ in 0..8 {
        world.advance(SECOND / 10);
        for send in std::mem::take(&mut world.out.sends) {
            let is_paid =
                send.request.charge_no == charge_no(paid, 1) && send.request.refund_no.is_none();
            world.respond(
                &send,
                if is_paid { ChannelStatus::Success } else { ChannelStatus::NotFound },
            );
        }
    }
    world.take_reply(request).expect("a response")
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
        close.origin.checkout = Some(FOREVER);
        world.feed(Input::Close(close));
        assert_eq!(probed(&mut world, close.origin.waiter.correlation, "-").code(), closed);
        world.advance(180 * SECOND);
    }
}

#[test]
fn a_lost_try_is_awaited_for_as_long_as_a_known_one() {
    // As at UnionPay, an offer may be paid for five minutes after its three minutes have ended.
    let (reversible, fence_on_cancel, max_msg_life_us) = (false, false, 150 * SECOND);
    let wallet = ChannelConfig { reversible, fence_on_cancel, max_msg_life_us, ..orders(2) };
    let mut world = restored_from(shop_with(wallet, limits()));
    world.advance(350 * SECOND);
    assert_eq!(read(&mut world, "a").unwrap().validity, LinkValidity::Valid);
    world.advance(20 * SECOND);
    assert_eq!(read(&mut world, "a").unwrap().validity, LinkValidity::Restored);
}

#[test]
fn a_new_link_hides_no_lost_payment() {
    let mut world = restored();
    for (id, expected) in [("lost", CONFLICT), ("new", Code::Ok)] {
        let request = send_link(&mut world, id, 100, TEA);
        assert_eq!(probed(&mut world, request, "lost").code(), expected);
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
    world.evict();
    assert_eq!(world.act("a", Action::CheckLink), Ok(()));
    assert_eq!(world.act("a", Action::Close), Err(RejectKind::NoPayment));
    assert_eq!(world.act("a*1", Action::CheckLink), Err(RejectKind::NoLink));
    assert_eq!(world.act("a*1", Action::CloseLink), Err(RejectKind::TryExists));
    world.request_action("a*2", Action::CloseLink);
    assert!(world.proposed_json().contains(r#""operator":"mei""#));
    assert_eq!(world.act("a*2", Action::CloseLink), Ok(()));
    assert!(start(&mut world, "a*2", 100, Some(LINK)).is_err());

    start(&mut world, "b*1", 100, None).unwrap();
    assert_eq!(world.act("b*1", Action::CloseLink), Err(RejectKind::IdInUse));
    world.advance(SECOND);
    world.restore_at(world.log.len());
    assert_eq!(world.act("a", Action::CheckLink), Err(RejectKind::LinkRestored));
}
