//! Tests of payment links and scans of collection codes while the leader looks for payments that a
//! restore has lost (the restore window). A try is one of their payments, such as "a*1".

mod closed;

use super::*;
use crate::order::PayFlags;
use crate::routing::{ChannelFilter, Routes};
use crate::{Level, StaffLink, restore_stamp};
use protocol::money::Amount;
use std::sync::Arc;

const CONFLICT: Code = Code::IdempotencyConflict;
const NOT_FOUND: Code = Code::OrderNotFound;

/// Returns a world with a channel with offers at each provider.
pub(super) fn with_wallets(providers: &[&str]) -> World {
    with_wallets_at(Level::NEWEST, providers)
}

pub(super) fn with_wallets_at(level: Level, providers: &[&str]) -> World {
    let contract = |name: &str| match name {
        "wechatpay" => &wechatpay::ORDER.contract,
        "alipay" => &alipay::ORDER.contract,
        _ => &unionpay::ORDER.contract,
    };
    let channels = (1..).zip(providers).map(|(at, name)| wallet(at, contract(name)));
    let mut world = World::at_level(level, config(channels.collect()), None);
    world.put_account(Some(mch()), "1900000109").unwrap();
    world
}

/// Restores and resumes, then sets the routes again because they are not in the log.
pub(super) fn restored_with(providers: &[&str]) -> Restored {
    let mut it = Restored::held(with_wallets(providers));
    it.world.command(RESUME).unwrap();
    name_wallets(&mut it.world, providers);
    it
}

fn name_wallets(world: &mut World, providers: &[&str]) {
    let takes = providers
        .iter()
        .map(|it| ChannelFilter { wallet: Some(short(it)), ..ChannelFilter::default() });
    let route = Routes::new(Vec::new(), (1..=providers.len() as u16).collect());
    world.feed(Input::Routes(Arc::new(Routes { filters: takes.collect(), ..route })));
}

const WITH_UNIONPAY: &[&str] = &["wechatpay", "unionpay"];

/// Queries a payment link's first try, with a timestamp that claims that the link is new.
fn first_try(it: &mut Restored, link: &str, role: CheckoutRole) -> Code {
    let reply = it.reply_to(|world| {
        let mut query = world.order_input(&format!("{link}*1"), kind::QUERY);
        let time_ms = world.now.wall_us / 1000;
        query.origin.checkout = Some(Checkout { role, time_ms, code: [0; 16], profile: None });
        world.feed(Input::Query(query));
        query.origin.waiter.correlation
    });
    reply.0
}

/// Returns the ID of a scan whose suffix proves that it began after the restore.
fn scan(it: &Restored) -> String {
    format!("QAAAAAAAAAAAAAAAA{}", restore_stamp(it.world.engine.restored_ms()))
}

fn create_staff_link(world: &mut World, id: &str) {
    let link = StaffLink {
        mch_id: mch(),
        id: no(id),
        amount: Amount::new(100).unwrap(),
        currency: cny(),
        expire_ms: world.now.wall_us / 1000 + 3_600_000,
        subject: "Tea".into(),
        store: String::new(),
    };
    world.command(AdminCommand::CreateLink(Box::new(link))).unwrap();
}

#[test]
fn only_a_scan_with_this_restores_stamp_skips_the_list() {
    let mut it = restored_with(WITH_UNIONPAY);
    let (id, waits) = (scan(&it), Code::ChannelUnavailable);
    assert_eq!(first_try(&mut it, &id, CheckoutRole::Code), NOT_FOUND);
    for role in [CheckoutRole::Link, CheckoutRole::Merchant] {
        assert_eq!(first_try(&mut it, &id, role), waits, "a merchant has chosen the ID");
    }
    assert_eq!(it.reply_to(|world| world.send_query(&format!("{id}*1"))).0, waits);
    assert_eq!(first_try(&mut it, &"Q".repeat(25), CheckoutRole::Code), waits);
    let mut it = Restored::resumed(it.world);
    name_wallets(&mut it.world, WITH_UNIONPAY);
    assert_eq!(first_try(&mut it, &id, CheckoutRole::Code), waits, "a second restore");
}

#[test]
fn a_restore_whose_clock_is_behind_does_not_renew_a_stamp() {
    let mut it = restored_with(WITH_UNIONPAY);
    let id = scan(&it);
    it.world.now.wall_us -= 3_600 * SECOND;
    it.world.restore_with_hold(it.world.log.len());
    it.world.command(RESUME).unwrap();
    name_wallets(&mut it.world, WITH_UNIONPAY);
    assert_eq!(scan(&it), id);
    assert_eq!(first_try(&mut it, &id, CheckoutRole::Code), Code::ChannelUnavailable);
}

#[test]
fn only_a_link_that_staff_have_created_since_the_restore_skips_the_list() {
    let mut world = with_wallets(WITH_UNIONPAY);
    name_wallets(&mut world, WITH_UNIONPAY);
    world.jump(RESTORABLE);
    create_staff_link(&mut world, "old");
    let mut it = Restored::resumed(world);
    name_wallets(&mut it.world, WITH_UNIONPAY);
    create_staff_link(&mut it.world, "new");
    let own = it.reply_to(|world| {
        let content = &content("", "", &[]);
        let mut link = PayInput { flags: PayFlags::MARKER, content, ..world.pay_input("own", 100) };
        let role = CheckoutRole::Merchant;
        link.origin.checkout = Some(Checkout { role, time_ms: 0, code: [0; 16], profile: None });
        world.feed(Input::Pay(link));
        link.origin.waiter.correlation
    });
    assert_eq!(own, UNAVAILABLE);
    let codes = ["new", "old", "own"].map(|id| first_try(&mut it, id, CheckoutRole::Link));
    assert_eq!(codes, [NOT_FOUND, Code::ChannelUnavailable, Code::ChannelUnavailable]);
}

#[test]
fn a_new_staff_link_in_the_history_waits_until_its_terms_are_read() {
    let mut it = restored_with(WITH_UNIONPAY);
    create_staff_link(&mut it.world, "new");
    it.world.evict();
    assert_eq!(first_try(&mut it, "new", CheckoutRole::Link), Code::ChannelUnavailable);
    let mut terms = it.world.order_input("new", kind::QUERY);
    let (role, profile) = (CheckoutRole::Link, Some(cny()));
    terms.origin.checkout = Some(Checkout { role, time_ms: 0, code: [0; 16], profile });
    it.world.feed(Input::Query(terms));
    assert_eq!(first_try(&mut it, "new", CheckoutRole::Link), NOT_FOUND);
}

fn wallets_after(seconds: u64) -> Restored {
    let mut it = restored_with(&["wechatpay", "alipay"]);
    it.wait(seconds);
    it
}

#[test]
fn a_lost_link_is_not_cancelled_as_a_payment() {
    let mut it = wallets_after(100);
    it.has(1, charge_no("paid*1", 1), Success, 100);
    it.has(1, charge_no("open*1", 1), Pending, 0);
    it.has(2, charge_no("second*2", 1), Success, 100);
    it.has(2, charge_no("silent*1", 1), Unavailable, 0);
    it.import(2, vec![lost(charge_no("listed*9", 1), false, 100)]).unwrap();
    for link in ["paid", "open", "second", "listed"] {
        assert_eq!(it.reply_to(|world| world.close(link)).0, CONFLICT, "{link}");
        assert_eq!(it.reply_to(|world| world.reverse(link)).0, CONFLICT, "{link}");
    }
    assert_eq!(it.reply_to(|world| world.close("silent")), UNAVAILABLE);
    assert_eq!((it.reply_to(|world| world.close("other")), it.moved), (CLOSED, vec![]));
}

#[test]
fn an_adopted_try_reserves_its_links_id_after_the_finish_and_in_the_history() {
    let mut it = wallets_after(100);
    it.has(1, charge_no("a*1", 1), Success, 100);
    assert_eq!(first_try(&mut it, "a", CheckoutRole::Link), Code::Ok);
    (1..=2).for_each(|channel| it.finish(channel, vec![]));
    it.world.evict();
    assert!(it.world.engine.view_by_digest(&order_digest(&mch(), &no("a*1"))).is_none());
    assert_eq!(it.reply_to(|world| world.close("a")).0, CONFLICT);
}

#[test]
fn a_try_that_is_paid_after_its_links_id_was_closed_is_refunded() {
    let mut it = wallets_after(100);
    assert_eq!(it.reply_to(|world| world.close("a")), CLOSED);
    it.has(2, charge_no("a*1", 1), Success, 100);
    first_try(&mut it, "a", CheckoutRole::Link);
    it.wait(20);
    assert_eq!((it.world.view("a*1").state, it.moved.len()), (OrderState::Closed, 1));
    assert_eq!(it.reply_to(|world| world.close("a")), CLOSED);
}
