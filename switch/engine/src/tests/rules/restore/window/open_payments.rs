//! Tests of payments that are open in a restored backup, and may have been paid since it was taken.

use super::checkout::{with_wallets, with_wallets_at};
use super::*;
use crate::record::Record;
use crate::{Action, Level, RejectKind};

const NOT_FINAL: Code = Code::OrderNotFinal;
const DAY_AND_A_HALF: u64 = 36 * 3_600;

/// Returns a world in which payment "a" has a ten-minute offer at the first provider.
fn with_offer(providers: &[&str]) -> World {
    add_offer(with_wallets(providers))
}

fn add_offer(mut world: World) -> World {
    world.jump(RESTORABLE.max(world.now.mono_us + SECOND));
    let charge = world.pay_until_sent("a", 100);
    let offered = Evidence::Offered { charge_no: charge_no("a", 1), offer: offers::qr_code("a") };
    world.evidence(charge.operation, offered);
    world
}

fn state(it: &mut Restored) -> OrderState {
    it.reply_to(|world| world.send_query("a")).1
}

#[test]
fn a_close_waits_until_the_provider_has_ruled_out_a_payment() {
    for (status, expected) in [(Success, (Code::OrderPaid, OrderState::Paid)), (Pending, CLOSED)] {
        let mut it = Restored::held(with_offer(&["wechatpay"]));
        it.world.command(RESUME).unwrap();
        it.has(1, charge_no("a", 1), Unavailable, 0);
        assert_eq!(it.reply_to(|world| world.close("a")), (NOT_FINAL, OrderState::Processing));
        assert_eq!(it.world.act("a", Action::Close), Err(RejectKind::NotFinal));
        it.has(1, charge_no("a", 1), status, 100);
        it.wait(60);
        assert_eq!(state(&mut it) == OrderState::WaitPayer, status == Pending);
        assert_eq!((it.reply_to(|world| world.close("a")), it.moved), (expected, vec![]));
    }
}

#[test]
fn a_barcode_can_be_closed_once_its_wallet_shows_it_as_unconfirmed() {
    let rejected = (NOT_FINAL, OrderState::Processing);
    for (detail, id, expected) in [
        (Evidence::FOUND, "a", CLOSED),
        (Evidence::FOUND, "another", rejected),
        (Evidence::PROVIDER_ERROR, "a", rejected),
        (0, "a", rejected),
    ] {
        let mut world = world_with(vec![wallet(1, &alipay::BARCODE.contract)]);
        world.jump(RESTORABLE);
        world.pay_until_sent("a", 100);
        let mut it = Restored::held(world);
        it.world.command(RESUME).unwrap();
        while it.world.out.sends.is_empty() {
            it.world.advance(SECOND);
            it.world.run_until_idle();
        }
        let mut query = it.world.out.sends.remove(0);
        assert_eq!(query.operation.operation, Operation::Query);
        query.request.charge_no = charge_no(id, 1);
        it.world.respond_as(query.operation, &query, Unavailable, detail);
        it.has(1, charge_no("a", 1), Pending, 0);
        assert_eq!(
            (it.reply_to(|world| world.close("a")), it.moved),
            (expected, vec![]),
            "{detail}"
        );
    }
}

#[test]
fn a_paid_unionpay_offer_is_neither_shown_nor_closed_before_the_finish() {
    let mut it = Restored::held(with_offer(&["unionpay"]));
    it.world.command(RESUME).unwrap();
    it.has(1, charge_no("a", 1), Success, 100);
    for seconds in [20, DAY_AND_A_HALF] {
        it.wait(seconds);
        assert_eq!(state(&mut it), OrderState::Processing);
        assert_eq!(it.reply_to(|world| world.close("a")).0, NOT_FINAL);
    }
    it.finish(1, vec![lost(charge_no("a", 1), false, 100)]);
    it.wait(5);
    assert_eq!(it.reply_to(|world| world.close("a")), (Code::OrderPaid, OrderState::Paid));
    assert_eq!((it.moved, it.world.out.alarms.len()), (vec![], 0));
}

#[test]
fn a_close_does_not_turn_the_operators_moved_into_a_refund() {
    let mut it = Restored::resumed(with_wallets(&["unionpay"]));
    it.finish(1, vec![lost(charge_no("a", 1), false, 100)]);
    assert_eq!(it.reply_to(|world| world.close("a")), (NOT_FINAL, OrderState::Manual));
    it.world.decide(None, true, "ben");
    it.wait(5);
    assert_eq!((state(&mut it), it.moved), (OrderState::Paid, vec![]));
}

/// WeChat Pay has closed "a" during the outage. UnionPay is channel 3.
fn closed_offer() -> Restored {
    let mut world = with_offer(&["wechatpay", "alipay", "unionpay"]);
    world.jump(RESTORABLE + 3_600 * SECOND);
    let mut it = Restored::held(world);
    it.world.command(RESUME).unwrap();
    it.has(1, charge_no("a", 1), Reversed, 0);
    it
}

#[test]
fn a_closed_offer_waits_for_unionpays_list_without_operators() {
    for (is_listed, expected) in [(false, OrderState::Closed), (true, OrderState::Manual)] {
        let mut it = closed_offer();
        it.wait(DAY_AND_A_HALF / 2);
        it.world.hand_over(true);
        (1..=2).for_each(|channel| it.finish(channel, vec![]));
        it.wait(DAY_AND_A_HALF / 2);
        assert_eq!(it.reply_to(|world| world.close("a")), (NOT_FINAL, OrderState::Processing));
        assert_eq!(it.world.out.alarms.len(), 0);
        it.finish(3, Vec::from_iter(is_listed.then(|| lost(charge_no("a", 2), false, 100))));
        it.wait(3);
        assert_eq!((state(&mut it), it.moved), (expected, vec![]));
        assert_eq!(it.world.out.alarms.is_empty(), !is_listed);
    }
}

#[test]
fn a_closed_offer_does_not_wait_for_a_simulated_channel() {
    for (is_simulated, expected) in [(false, OrderState::Processing), (true, OrderState::Closed)] {
        let mut it = closed_offer();
        let mut routes = crate::routing::Routes::new(Vec::new(), vec![1, 3]);
        routes.filters.resize_with(3, Default::default);
        routes.filters[1].is_simulated = is_simulated;
        it.world.feed(Input::Routes(routes.into()));
        it.world.feed(Input::ChannelUp { channel: 2, up: false });
        (2..=3).for_each(|channel| it.finish(channel, vec![]));
        it.wait(900);
        assert_eq!(state(&mut it), expected);
    }
}

#[test]
fn another_wallets_charge_does_not_wait_for_that_list() {
    let mut it = closed_offer();
    it.has(2, charge_no("a", 2), Success, 100);
    it.wait(60);
    assert_eq!(state(&mut it), OrderState::Manual);
}

fn two_wallets_at_level_4() -> World {
    with_wallets_at(Level::known(4).unwrap(), &["wechatpay", "alipay"])
}

fn raise_level(mut world: World) -> World {
    world.engine.raise_level(Level::NEWEST, world.now, &mut world.out);
    world.run_until_idle();
    world
}

/// Recovers the whole log with no hold, and then raises the level as the sites would.
fn recovered_without_window(mut world: World) -> Restored {
    world.jump(world.now.mono_us + SECOND);
    let mut block = Vec::new();
    let first = crate::first_id(world.now.wall_us / 1000).unwrap();
    Record::FirstId(first).append(world.now.wall_us, &mut block);
    world.log.push(block);
    world.crash_at(world.log.len());
    let world = if world.engine.level() < Level::NEWEST { raise_level(world) } else { world };
    Restored { world, ledger: BTreeMap::new(), moved: Vec::new() }
}

/// Lets the restored shard find that "a" failed over, and was paid at the second wallet.
fn find_lost_failover(it: &mut Restored) {
    it.has(1, charge_no("a", 1), Reversed, 0);
    it.has(2, charge_no("a", 2), Success, 100);
    it.wait(600);
    assert_eq!(state(it), OrderState::Paid);
}

/// The restore raises the level, but the lost refund was sent with a sequential ID.
#[test]
fn a_lost_failover_from_before_hashed_refund_ids_is_not_refunded_twice() {
    let mut it = Restored::resumed(add_offer(two_wallets_at_level_4()));
    it.has(2, own_id(FollowUpKind::Merchant), Success, 30);
    find_lost_failover(&mut it);
    it.finish(2, vec![lost(own_id(FollowUpKind::Merchant), true, 30)]);
    let retry = it.refund(|world| world.refund("a", "lost", 30));
    assert_eq!((retry.1, it.moved), (RefundState::Manual, vec![]));
}

#[test]
fn a_lost_failover_keeps_its_sequential_refund_ids_without_a_window() {
    let mut it = recovered_without_window(add_offer(two_wallets_at_level_4()));
    find_lost_failover(&mut it);
    it.refund(|world| world.refund("a", "lost", 30));
    assert_eq!(it.moved, [own_id(FollowUpKind::Merchant)]);
}

#[test]
fn a_lost_failover_keeps_its_hashed_refund_ids_despite_an_earlier_restore_from_level_4() {
    let mut earlier = Restored::resumed(two_wallets_at_level_4());
    (1..=2).for_each(|channel| earlier.finish(channel, vec![]));
    let mut it = recovered_without_window(add_offer(raise_level(earlier.world)));
    find_lost_failover(&mut it);
    it.refund(|world| world.refund("a", "lost", 30));
    assert_eq!(it.moved, [refund_id("lost")]);
}

#[test]
fn a_failover_that_was_lost_after_an_upgrade_keeps_its_hashed_refund_ids() {
    let mut it = Restored::resumed(raise_level(add_offer(two_wallets_at_level_4())));
    find_lost_failover(&mut it);
    it.finish(2, vec![]);
    it.refund(|world| world.refund("a", "lost", 30));
    assert_eq!(it.moved, [refund_id("lost")]);
}

#[test]
fn a_closed_offer_that_a_release_has_made_manual_ends_at_the_finish() {
    let mut it = closed_offer();
    it.release();
    it.wait(7_200);
    assert_eq!(state(&mut it), OrderState::Manual);
    it.finish(3, vec![]);
    it.wait(3);
    assert_eq!(state(&mut it), OrderState::Closed);
}

#[test]
fn an_order_that_its_seller_has_refunded_neither_fails_nor_fails_over() {
    for is_restored in [false, true] {
        let world = with_offer(&["alipay", "wechatpay"]);
        let mut it = match is_restored {
            true => Restored::resumed(world),
            false => Restored { world, ledger: BTreeMap::new(), moved: Vec::new() },
        };
        it.has(1, charge_no("a", 1), Reversed, 100);
        for seconds in [60, 3_600] {
            it.wait(seconds);
            assert_eq!(state(&mut it), OrderState::Manual);
            it.world.hand_over(false);
        }
        it.world.decide_as(
            None,
            crate::input::Ruling::Moved(protocol::money::Amount::new(100)),
            "ben",
        );
        it.wait(60);
        assert_eq!((state(&mut it), it.moved), (OrderState::Paid, vec![]));
    }
}

#[test]
fn a_refunded_order_that_we_or_the_lost_log_have_cancelled_is_closed() {
    let world = with_offer(&["alipay"]);
    let mut closed = Restored { world, ledger: BTreeMap::new(), moved: Vec::new() };
    closed.world.close("a");
    let mut lost = Restored::resumed(with_offer(&["alipay"]));
    lost.has(1, own_id(FollowUpKind::Reversal), Success, 100);
    for mut it in [closed, lost] {
        it.has(1, charge_no("a", 1), Reversed, 100);
        it.wait(120);
        assert_eq!((state(&mut it), it.moved), (OrderState::Closed, vec![]));
    }
}

#[test]
fn a_refunded_barcode_payment_needs_operators_unless_we_have_reversed_it() {
    for (seconds, expected) in [(10, OrderState::Manual), (100, OrderState::Failed)] {
        let barcodes =
            ChannelConfig { reverse_after_us: 45 * SECOND, ..wallet(1, &alipay::BARCODE.contract) };
        let mut it = Restored {
            world: world_with(vec![barcodes]),
            ledger: BTreeMap::new(),
            moved: Vec::new(),
        };
        it.has(1, charge_no("a", 1), Unavailable, 0);
        it.world.pay("a", 100);
        it.wait(seconds);
        it.has(1, charge_no("a", 1), Reversed, 100);
        it.wait(120);
        assert_eq!(state(&mut it), expected);
    }
}

#[test]
fn a_lost_order_that_its_seller_has_refunded_is_adopted_as_paid() {
    let mut it = Restored::wallets();
    it.has(2, charge_no("a", 1), Reversed, 100);
    assert_eq!((it.reply_to(late_pay), it.moved), (PAID, vec![]));
}
