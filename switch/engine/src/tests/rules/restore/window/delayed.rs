//! Tests of delayed charges that a restore has lost. Their provider denies them for many hours,
//! and then executes them.

use super::super::adapters::assign;
use super::*;
use crate::routing::{AgreementRole, ChannelFilter, RouteRule, Routes};
use crate::{ListPeriod, exact_account};
use protocol::code::Scene;
use protocol::id::MchId;
use std::sync::Arc;

const HOUR: u64 = 3_600 * SECOND;
const DAY: u64 = 24 * HOUR;
const DELAY: u64 = 36 * HOUR;
const NOT_FOUND: (Code, OrderState) = (Code::OrderNotFound, OrderState::None);
const BARCODES: u16 = 1;
const ORDERS: u16 = 2;
const DELAYED: u16 = 3;
/// A channel without an adapter, which takes any payment.
const NATIVE: u16 = 4;

fn world() -> World {
    let mut delayed = wallet(DELAYED, &alipay::AGREEMENT.contract);
    (delayed.reversible, delayed.idempotent_pay, delayed.fence_on_cancel) = (false, false, false);
    delayed.rules = crate::config::Rules {
        executes_within_us: DELAY,
        may_fail_over: false,
        needs_own_account: true,
        hashed_refund_ids: true,
        ..crate::config::Rules::NATIVE
    };
    let orders = wallet(ORDERS, &wechatpay::ORDER.contract);
    let mut world = world_with(vec![provider(BARCODES), orders, delayed, channel(NATIVE)]);
    world.jump(RESTORABLE);
    world
}

fn route(world: &mut World, channels: &[u16]) {
    let filter = |methods| ChannelFilter {
        methods,
        wallet: Some(short("wechatpay")),
        ..ChannelFilter::default()
    };
    let filters = vec![
        filter(&[Method::Micropay]),
        filter(&[Method::QrCode]),
        filter(&[Method::Wallet]),
        ChannelFilter::default(),
    ];
    let routes = Routes { filters, ..Routes::new(Vec::new(), channels.to_vec()) };
    world.feed(Input::Routes(Arc::new(routes)));
}

fn restore(world: World) -> Restored {
    let mut it = Restored::resumed(world);
    route(&mut it.world, &[BARCODES, ORDERS, DELAYED]);
    it
}

fn deadline_us(it: &Restored) -> u64 {
    it.world.engine.restore_window().since_ms().unwrap() * 1000 + DELAY
}

/// Moves the clock to so long before the deadline, and serves the requests that are due.
fn skip_to(it: &mut Restored, before_us: u64) {
    let left_us = deadline_us(it) - before_us - it.world.now.wall_us;
    it.world.jump(it.world.now.mono_us + left_us);
    it.wait(1);
}

fn pay(world: &mut World, id: &str, method: Method, life_s: u64) -> u64 {
    let scene = if method == Method::Wallet { Scene::Recurring } else { Scene::Pos };
    let time_expire_ms = (world.now.wall_us + life_s * SECOND) / 1000;
    let content = content("130000000000000000", "", &[]);
    let pay =
        PayInput { method, scene, time_expire_ms, content: &content, ..world.pay_input(id, 100) };
    world.feed(Input::Pay(pay));
    pay.origin.waiter.correlation
}

fn renew(world: &mut World) -> u64 {
    pay(world, "a", Method::Wallet, 600)
}

fn import_until(it: &mut Restored, account: &str, to_ms: u64) -> String {
    let period =
        ListPeriod { provider: "wechatpay".into(), account: account.into(), from_ms: 0, to_ms };
    let import = AdminCommand::ImportLost {
        channel: DELAYED,
        entries: vec![],
        order_ids: vec![],
        periods: vec![period],
        accounts: vec!["1900000109".into()],
        is_complete: true,
    };
    it.world.command(import).unwrap()
}

#[test]
fn absence_proves_nothing_until_the_deadline() {
    type Request = fn(&mut World) -> u64;
    let requests: [(Request, _); 4] = [
        (|it| it.send_query("a"), NOT_FOUND),
        (|it| it.close("a"), CLOSED),
        (|it| it.reverse("a"), CLOSED),
        (|it| pay(it, "a", Method::Wallet, 0), (Code::Expired, OrderState::None)),
    ];
    for (request, afterwards) in requests {
        let mut it = restore(world());
        assert_eq!(it.reply_to(request), UNAVAILABLE);
        skip_to(&mut it, 2 * SECOND);
        assert_eq!(it.reply_to(request), UNAVAILABLE);
        assert_eq!((it.reply_to(request), it.moved), (afterwards, vec![]));
    }
}

#[test]
fn a_retry_is_sent_under_the_lost_id_and_new_sales_continue() {
    let mut it = restore(world());
    assert_eq!(it.reply_to(renew), PAID);
    assert_eq!(it.reply_to(|world| pay(world, "b", Method::Micropay, 600)), PAID);
    assert_eq!(it.moved, [charge_no("a", 1), charge_no("b", 1)]);
    assert_eq!(it.reply_to(|world| pay(world, "c", Method::Micropay, 0)).0, Code::Expired);
}

#[test]
fn a_charge_that_names_no_wallet_is_rejected_only_once_no_lost_one_can_wait() {
    let mut it = restore(world());
    let mut routes = Routes::clone(&it.world.engine.site.routes);
    routes.filters[usize::from(DELAYED) - 1].agreement_role = AgreementRole::Charges;
    routes.default_route.channels = vec![DELAYED, NATIVE];
    it.world.feed(Input::Routes(Arc::new(routes)));
    assert_eq!(it.reply_to(renew), UNAVAILABLE);
    skip_to(&mut it, 0);
    assert_eq!((it.reply_to(renew).0, it.moved), (Code::InvalidField, vec![]));
}

#[test]
fn other_merchants_and_payment_links_do_not_wait() {
    let (mut world, mch_id) = (world(), MchId::parse(b"other").unwrap());
    world.put_merchant(crate::merchant::Merchant { mch_id, ..merchant() });
    world.put_account(None, "1900000110").unwrap();
    let mut it = restore(world);
    let of_other = it.reply_to(|world| {
        let mut query = world.order_input("a", kind::QUERY);
        (query.origin.mch_id, query.digest) = (mch_id, order_digest(&mch_id, &no("a")));
        world.feed(Input::Query(query));
        query.origin.waiter.correlation
    });
    let of_link = it.reply_to(|world| {
        let mut query = world.order_input("a*1", kind::QUERY);
        let (role, time_ms) = (CheckoutRole::Link, world.now.wall_us / 1000);
        query.origin.checkout = Some(Checkout { role, time_ms, code: [0; 16], profile: None });
        world.feed(Input::Query(query));
        query.origin.waiter.correlation
    });
    assert_eq!([of_other, of_link], [NOT_FOUND; 2]);
}

#[test]
fn an_order_that_a_wallet_has_closed_hides_no_delayed_charge() {
    for (channel, expected) in [(ORDERS, CLOSED), (DELAYED, CLOSED), (NATIVE, UNAVAILABLE)] {
        let mut it = restore(world());
        it.has(channel, charge_no("a", 1), Reversed, 0);
        assert_eq!(it.reply_to(|world| world.close("a")), expected, "{channel}");
    }
}

#[test]
fn a_lost_charge_is_adopted_when_it_executes() {
    for has_callback in [true, false] {
        let mut it = restore(world());
        assert_eq!(it.reply_to(|world| world.close("a")), UNAVAILABLE);
        skip_to(&mut it, 12 * HOUR);
        it.has(DELAYED, charge_no("a", 1), Success, 100);
        if has_callback {
            it.world.evidence(lost_callback(DELAYED), evidence_of(charge_no("a", 1), Success, 100));
        } else {
            skip_to(&mut it, 0);
            it.finish(DELAYED, vec![lost(charge_no("a", 1), false, 100)]);
        }
        it.world.command(AdminCommand::Claim { mch_id: mch(), out_trade_no: no("a") }).unwrap();
        it.wait(1);
        assert_eq!(it.world.view("a").state, OrderState::Paid);
        assert_eq!((it.reply_to(renew), it.moved), (PAID, vec![]));
    }
}

#[test]
fn the_list_is_complete_only_if_it_was_imported_after_the_deadline() {
    let mut it = restore(world());
    let finish =
        |it: &mut Restored| it.world.command(AdminCommand::FinishRestore { channel: DELAYED });
    let end_ms = deadline_us(&it) / 1000;
    let end = books::rfc3339(end_ms, 480);
    it.finish(ORDERS, vec![]);
    assert!(import_until(&mut it, "", u64::MAX).contains(&end));
    assert!(finish(&mut it).unwrap_err().contains(&format!("can execute until {end}")));
    skip_to(&mut it, 0);
    assert!(finish(&mut it).unwrap_err().contains(&format!("to {end}")));
    import_until(&mut it, "", end_ms - 1);
    assert!(finish(&mut it).is_err());
    import_until(&mut it, "", end_ms);
    finish(&mut it).unwrap();
    it.assert_replicas_agree();
}

#[test]
fn a_retry_waits_if_the_lost_charge_can_be_at_a_former_account() {
    let mut it = restore(world());
    assign(&mut it.world, true, "wechatpay", "1900000109/20").unwrap();
    assert_eq!(it.reply_to(renew), UNAVAILABLE);
    assert_eq!(it.reply_to(|world| pay(world, "b", Method::Micropay, 600)), PAID);
    let (former, end_ms) = (exact_account("1900000109/19"), deadline_us(&it) / 1000);
    import_until(&mut it, &former, end_ms - 1);
    assert_eq!(it.reply_to(renew), UNAVAILABLE);
    import_until(&mut it, &former, end_ms);
    assert_eq!(it.reply_to(renew), PAID);
}

#[test]
fn a_retry_waits_if_its_route_can_give_it_another_channel_or_id() {
    let mut it = restore(world());
    route(&mut it.world, &[NATIVE, DELAYED]);
    assert_eq!(it.reply_to(renew), UNAVAILABLE);
    skip_to(&mut it, 0);
    assert_eq!(it.reply_to(renew), PAID);
}

#[test]
fn an_open_payment_does_not_end_while_a_lost_failover_can_execute() {
    for (method, ends) in [(Method::Wallet, false), (Method::QrCode, true)] {
        let mut world = world();
        route(&mut world, &[NATIVE, DELAYED]);
        pay(&mut world, "a", method, 600);
        world.run_until_idle();
        let mut it = Restored::resumed(world);
        it.has(NATIVE, charge_no("a", 1), Reversed, 0);
        it.wait(1_000);
        assert_eq!(it.world.view("a").state.is_final(), ends, "{method:?}");
    }
}

#[test]
fn a_merchant_whose_routes_lack_the_channel_does_not_wait() {
    for (owner, expected) in [(mch(), UNAVAILABLE), (MchId::parse(b"other").unwrap(), NOT_FOUND)] {
        let mut it = Restored::resumed(world());
        let rule =
            RouteRule { merchants: vec![owner], channels: vec![DELAYED], ..RouteRule::default() };
        it.world.feed(Input::Routes(Arc::new(Routes::new(vec![rule], vec![BARCODES]))));
        assert_eq!(it.reply_to(|world| world.send_query("a")), expected);
    }
}

/// As `payswitch recover` without `--hold`, which opens no window.
fn recover() -> Restored {
    let mut world = world();
    let first = crate::first_id(world.now.wall_us / 1000).unwrap();
    world.restore_with_ids(world.log.len(), first);
    route(&mut world, &[BARCODES, ORDERS, DELAYED]);
    Restored { world, ledger: BTreeMap::new(), moved: Vec::new() }
}

/// Retries the lost renewal, which no query finds. Returns its charge.
fn send_retry(world: &mut World) -> Send {
    renew(world);
    loop {
        world.run_until_idle();
        let send = world.out.sends.remove(0);
        if send.operation.operation == Operation::Charge {
            return send;
        }
        world.respond(&send, NotFound);
    }
}

#[test]
fn a_declined_retry_says_nothing_of_its_lost_original() {
    for (has_window, is_sent) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut it = if has_window { restore(world()) } else { recover() };
        let charge = send_retry(&mut it.world);
        match is_sent {
            true => it.world.respond(&charge, ChannelStatus::Declined),
            false => it.world.evidence(charge.operation, Evidence::NotSent),
        }
        // A charge that was not sent is soon repeated, under the ID of the original.
        it.wait(if is_sent { 5 } else { 0 });
        assert_eq!(it.world.view("a").state, OrderState::Processing, "{has_window} {is_sent}");
        it.has(DELAYED, charge_no("a", 1), Success, 100);
        it.wait(200);
        let repeated = Vec::from_iter((!is_sent).then(|| charge_no("a", 1)));
        assert_eq!((it.world.view("a").state, it.moved), (OrderState::Paid, repeated));
    }
}

#[test]
fn the_failure_callback_of_a_lost_charge_does_not_end_its_retry() {
    let finished = || {
        let mut world = world();
        world.config.expire_max_us = HOUR;
        let mut it = restore(world);
        skip_to(&mut it, 0);
        (BARCODES..=NATIVE).for_each(|channel| it.finish(channel, vec![]));
        it
    };
    let recovered = || {
        let mut it = recover();
        it.world.jump(it.world.now.mono_us + DELAY);
        it
    };
    for mut it in [finished(), recovered()] {
        let charge = send_retry(&mut it.world);
        it.world.respond(&charge, Pending);
        // The original has failed at its deadline, and its callback repeats for three hours.
        for (after_us, state) in [(3 * HOUR, OrderState::Processing), (DAY, OrderState::Failed)] {
            it.world.jump(it.world.now.mono_us + after_us);
            if !it.world.engine.expects_lost_failures(DELAYED, it.world.now) {
                it.world.respond(&charge, ChannelStatus::Declined);
            }
            assert_eq!(it.world.view("a").state, state);
        }
    }
}

#[test]
fn a_lagging_clock_does_not_report_a_lost_charge_as_expired() {
    let mut it = restore(world());
    it.world.engine.set_clock_lag(600 * SECOND);
    assert_eq!(it.reply_to(renew), UNAVAILABLE);
}

#[test]
fn a_retry_that_is_closed_before_it_is_sent_stays_open() {
    let mut it = restore(world());
    renew(&mut it.world);
    it.world.close("a");
    it.wait(5);
    assert_eq!((it.world.view("a").state, it.moved), (OrderState::Processing, vec![]));
}

#[test]
fn a_restore_is_not_overdue_while_it_waits_for_delayed_charges() {
    let mut it = restore(world());
    assert_eq!(it.world.engine.unfinished_since_ms(), it.world.engine.restore_window().since_ms());
    for channel in [BARCODES, ORDERS, NATIVE] {
        it.finish(channel, vec![]);
    }
    assert_eq!(it.world.engine.unfinished_since_ms(), Some(deadline_us(&it) / 1000));
}

#[test]
fn a_charge_that_waits_in_the_backup_keeps_waiting_without_an_alarm() {
    for (status, expected) in [(Success, OrderState::Paid), (NotFound, OrderState::Closed)] {
        let mut world = world();
        route(&mut world, &[DELAYED]);
        renew(&mut world);
        world.run_until_idle();
        let charge = world.sent(Operation::Charge);
        world.respond(&charge, Pending);
        let mut it = restore(world);
        for hours in (1..36).rev() {
            skip_to(&mut it, hours * HOUR);
        }
        assert_eq!(it.world.view("a").state, OrderState::Processing);
        assert_eq!((it.world.engine.stats().delayed, &*it.world.out.alarms), (1, &[][..]));
        it.has(DELAYED, charge_no("a", 1), status, 100);
        skip_to(&mut it, 0);
        assert_eq!((it.world.view("a").state, it.moved), (expected, vec![]));
    }
}

#[test]
fn a_lost_charge_is_found_if_the_rise_to_its_format_level_is_lost_too() {
    let mut world = World::at_level(crate::Level::known(13).unwrap(), world().config, None);
    world.put_account(Some(mch()), "1900000109/19").unwrap();
    let mut it = restore(world);
    let expired = |world: &mut World| pay(world, "a", Method::Wallet, 0);
    assert_eq!(it.reply_to(expired), UNAVAILABLE);
    it.has(DELAYED, charge_no("a", 1), Success, 100);
    assert_eq!(it.reply_to(expired), PAID);
}
