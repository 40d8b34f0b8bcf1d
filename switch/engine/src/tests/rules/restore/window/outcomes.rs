//! Tests that the outcomes of payments that a restore has lost survive a failover, a second
//! restore, a late import or a misleading query. An adoption recreates such a payment in the log.

use super::*;
use protocol::code::Reason;

const MONTH: u64 = 30 * 86_400 * SECOND;

fn report_total(world: &mut World, charge: &Send, total: i64) {
    let charge_no = charge.request.charge_no;
    world.evidence(charge.operation, Evidence::RefundedTotal { charge_no, total });
}

fn purchase(world: &mut World, order: &str) -> u64 {
    let content = &content("tok_1", "", &[]);
    let pay = PayInput { method: Method::Card, content, ..world.pay_input(order, 100) };
    world.feed(Input::Pay(pay));
    pay.origin.waiter.correlation
}

/// Restores a card channel with the purchase "a" in its backup.
fn restored_acquirer() -> Restored {
    let mut world = cards::world_with(vec![cards::host(1, CardRefunds::Advice)]);
    world.jump(RESTORABLE);
    let mut it = Restored { world, ledger: BTreeMap::new(), moved: Vec::new() };
    assert_eq!(it.reply_to(|world| purchase(world, "a")), PAID);
    Restored::resumed(it.world)
}

#[test]
fn a_failover_during_an_adoption_hides_no_refund_and_no_second_charge() {
    for other in [(1, own_id(FollowUpKind::Reversal)), (2, charge_no("a", 2))] {
        let mut it = Restored::wallets();
        it.has(1, charge_no("a", 1), Success, 100);
        it.has(other.0, other.1, Success, 100);
        it.world.pay("a", 100);
        while let Some(Send { channel, operation, request, .. }) = it.world.out.sends.pop() {
            let key = (channel, request.refund_no.unwrap_or(request.charge_no));
            let (status, amount) = it.ledger.get(&key).copied().unwrap_or((NotFound, 0));
            let evidence = evidence_of(request.charge_no, status, amount);
            it.world.feed(Input::Evidence { operation, evidence });
        }
        it.world.hand_over(true);
        it.wait(120);
        assert_eq!(it.reply_to(late_pay), MANUAL);
        it.world.decide(None, true, "ben");
        it.world.run_until_idle();
        assert_eq!((it.reply_to(late_pay), it.moved), (PAID, vec![]));
    }
}

#[test]
fn an_open_payment_whose_charge_was_refunded_as_an_orphan_is_not_paid() {
    let mut world = world_of(|it| it.reversible = false);
    world.jump(RESTORABLE);
    world.pay_until_sent("a", 100);
    let mut it = Restored::held(world);
    it.has(1, charge_no("a", 1), Success, 100);
    it.has(1, own_id(FollowUpKind::Orphan), Success, 100);
    for seconds in [20, 600] {
        it.wait(seconds);
        assert_eq!(it.reply_to(|world| world.send_query("a")), MANUAL);
    }
}

#[test]
fn a_fully_refunded_charge_is_not_reported_as_unpaid() {
    for (is_refunded, expected) in [(true, PAID), (false, CLOSED)] {
        // The charge may be a barcode payment that the lost log has reversed.
        let channels =
            vec![wallet(1, &alipay::BARCODE.contract), wallet(2, &alipay::ORDER.contract)];
        let mut it = Restored::resumed(world_with(channels));
        it.has(2, charge_no("a", 1), Reversed, 100);
        assert_eq!(
            [it.reply_to(late_pay), it.reply_to(|world| world.close("a"))],
            [UNAVAILABLE; 2]
        );
        let mut list = vec![lost(charge_no("a", 1), false, 100)];
        if is_refunded {
            it.has(2, refund_id("r"), Success, 100);
            list.push(lost(refund_id("r"), true, 100));
        }
        it.finish(2, list);
        assert_eq!(it.reply_to(late_pay), expected);
        let (_, state) = it.refund(|world| world.refund("a", "r", 100));
        assert_eq!((state == RefundState::Success, it.moved), (is_refunded, vec![]));
    }
}

#[test]
fn a_listed_card_charge_counts_however_late_the_finish_is() {
    let mut it = restored_acquirer();
    it.world.advance(MONTH);
    it.finish(1, vec![lost(short("rrn"), false, 100)]);
    assert_eq!(it.reply_to(|world| purchase(world, "b")), MANUAL);
    it.world.jump(it.world.now.mono_us + MONTH);
    assert_eq!(it.reply_to(|world| purchase(world, "c")), PAID);
    let mut it = Restored::resumed(it.world);
    it.finish(1, vec![]);
    assert_eq!(it.reply_to(|world| world.close("d")), CLOSED);
}

#[test]
fn a_listed_card_refund_is_never_repeated() {
    let mut it = restored_acquirer();
    it.finish(1, vec![lost(short("rrn"), true, 30)]);
    it.world.advance(8 * 86_400 * SECOND);
    let (_, state) = it.refund(|world| world.refund("a", "r", 30));
    assert_eq!((state, it.moved), (RefundState::Manual, vec![]));
}

#[test]
fn an_earlier_refund_at_the_provider_is_not_mistaken_for_a_lost_one() {
    let mut world = world_with(vec![provider(1)]);
    world.jump(RESTORABLE);
    let charge = world.paid("a", 100);
    report_total(&mut world, &charge, 30);
    let mut it = Restored::resumed(world);
    it.finish(1, vec![lost(refund_id("staff"), true, 30)]);
    assert!(staff_refunds::rejection(&mut it.world, "again", 30, 30).contains("admin returned"));
}

#[test]
fn a_second_restore_does_not_mistake_a_lost_refund_for_an_unsent_one() {
    let mut it = Restored::resumed(with_payment(channel(1)));
    it.finish(1, vec![lost(own_id(FollowUpKind::Merchant), true, 30)]);
    assert_eq!(it.refund(|world| world.refund("a", "new", 30)).1, RefundState::Manual);
    let mut it = Restored::resumed(it.world);
    it.has(1, own_id(FollowUpKind::Merchant), Success, 30);
    it.wait(600);
    assert_eq!(it.refund(|world| world.send_refund_query("a", "new")).1, RefundState::Manual);
}

#[test]
fn an_import_finds_the_late_charge_that_a_callback_has_not_confirmed() {
    let mut it = Restored::wallets();
    assert_eq!(it.reply_to(|world| world.close("a")), CLOSED);
    it.world.evidence(lost_callback(2), evidence_of(charge_no("a", 1), Success, 100));
    it.wait(20);
    it.has(2, charge_no("a", 1), Success, 100);
    it.finish(2, vec![lost(charge_no("a", 1), false, 100)]);
    it.wait(20);
    assert_eq!(it.moved, [own_id(FollowUpKind::Reversal)]);
}

#[test]
fn a_total_is_not_recorded_for_what_may_be_a_late_retry_of_a_lost_payment() {
    // The flags mean: a restore without a hold, one with a hold, and an import after the retry.
    let cases =
        [[true, false, false], [true, true, false], [false, true, true], [false, true, false]];
    let recorded = cases.map(|[is_unheld, is_held, is_listed]| {
        let mut world = world_with(vec![provider(1)]);
        if is_unheld {
            world.restore_at(world.log.len());
        }
        if is_held {
            let mut it = Restored::resumed(world);
            it.finish(1, vec![]);
            it.assert_replicas_agree();
            world = it.world;
        }
        world.jump(RESTORABLE + MONTH);
        let charge = world.paid("a", 100);
        if is_listed {
            let entries = vec![lost(refund_id("r"), true, 30)];
            let import = full_import(1, entries);
            world.command(import).unwrap();
        }
        report_total(&mut world, &charge, 30);
        world.query("a").refunded
    });
    assert_eq!(recorded, [0, 0, 0, 30]);
}

#[test]
fn a_late_import_protects_a_payment_that_was_retried_before_it() {
    let mut it = Restored::resumed(world_with(vec![provider(1)]));
    it.finish(1, vec![]);
    assert_eq!(it.reply_to(|world| world.pay("a", 100)), PAID);
    it.has(1, refund_id("r"), Success, 30);
    it.import(1, vec![lost(refund_id("r"), true, 30)]).unwrap();
    assert!(staff_refunds::rejection(&mut it.world, "s", 30, 0).contains("admin returned"));
    assert_eq!(it.refund(|world| world.send_refund_query("a", "r")).1, RefundState::Success);
}

#[test]
fn an_adopted_double_charge_keeps_its_evidence_and_cannot_be_decided_as_unpaid() {
    let mut it = Restored::wallets();
    it.has(1, charge_no("a", 1), Success, 100);
    it.has(2, charge_no("a", 2), Success, 100);
    assert_eq!(it.reply_to(late_pay), MANUAL);
    it.world.decide(None, false, "ben");
    it.world.run_until_idle();
    assert!(it.world.out.admin.pop().unwrap().1.is_err());
    let attempt = it.world.view("a").attempts.pop().unwrap();
    assert_eq!((attempt.charged, attempt.channel_ref), (100, short("ref")));
}

#[test]
fn a_listed_refund_succeeds_by_the_list_only_if_no_query_finds_it() {
    let declined = (Pending, ChannelStatus::Declined, RefundState::Failed);
    for (first, last, expected) in [declined, (NotFound, NotFound, RefundState::Success)] {
        let mut world = with_payment(wallet(1, &unionpay::BARCODE.contract));
        world.refund("a", "r", 30);
        world.run_until_idle();
        let mut it = Restored::resumed(world);
        it.finish(1, vec![lost(refund_id("r"), true, 30)]);
        for status in [first, last] {
            it.has(1, refund_id("r"), status, 0);
            it.wait(2_000);
        }
        assert_eq!((it.world.view("a").follow_ups[0].state, it.moved), (expected, vec![]));
    }
}

#[test]
fn a_lost_refund_that_is_retried_after_a_release_succeeds_by_the_list() {
    let mut it = Restored::resumed(with_payment(wallet(1, &unionpay::BARCODE.contract)));
    it.release();
    it.has(1, refund_id("r"), Pending, 0);
    it.world.refund("a", "r", 30);
    it.wait(1);
    it.finish(1, vec![lost(refund_id("r"), true, 30)]);
    it.has(1, refund_id("r"), ChannelStatus::Declined, 0);
    it.wait(2_000);
    assert_eq!(it.world.view("a").follow_ups[0].state, RefundState::Success);
}

#[test]
fn a_lost_barcode_is_sought_although_the_restore_has_lost_its_v2_key() {
    let mut it = Restored::resumed(world_with(vec![wallet(1, &wechatpay::BARCODE.contract)]));
    let unsupported = [short("1900000109")].into();
    let verdicts = crate::KeyVerdicts { unsupported, ..Default::default() }.into();
    it.world.feed(Input::ChannelKeys { channel: 1, verdicts });
    it.has(1, charge_no("a", 1), Unavailable, 0);
    assert_eq!(it.reply_to(|world| world.pay("a", 100)), UNAVAILABLE);
}

/// Returns a native channel that executes every charge that arrives, even with a known ID.
fn naive(id: u16) -> ChannelConfig {
    ChannelConfig { idempotent_pay: false, fence_on_cancel: false, ..channel(id) }
}

/// Retries a lost payment. The retry stays in transit for 30 s, while queries show `status`.
fn with_retry_in_transit(channel: ChannelConfig, status: ChannelStatus) -> Restored {
    let mut it = Restored::resumed(World::with(config(vec![channel])));
    it.finish(1, vec![]);
    it.has(1, charge_no("a", 1), status, 0);
    it.world.pay_until_sent("a", 100);
    it.wait(30);
    it
}

#[test]
fn a_lost_charges_failure_does_not_end_a_retry_that_is_still_in_transit() {
    for stale in [Reversed, ChannelStatus::Declined] {
        for (last, amount, expected) in
            [(Success, 100, OrderState::Paid), (stale, 0, OrderState::Failed)]
        {
            let mut it = with_retry_in_transit(naive(1), stale);
            assert_eq!(it.world.view("a").state, OrderState::Processing, "{stale:?}");
            it.has(1, charge_no("a", 1), last, amount);
            it.wait(200);
            assert_eq!((it.world.view("a").state, it.moved), (expected, vec![]), "{stale:?}");
        }
    }
}

#[test]
fn a_decline_that_waits_for_a_reversal_keeps_its_reason() {
    let reverses =
        ChannelConfig { reverse_after_us: 20 * SECOND, fence_on_cancel: true, ..naive(1) };
    let mut it = with_retry_in_transit(reverses, ChannelStatus::Declined);
    assert_eq!(it.world.view("a").state, OrderState::Processing);
    it.has(1, charge_no("a", 1), Reversed, 0);
    it.wait(20);
    let view = it.world.view("a");
    assert_eq!((view.state, view.reason), (OrderState::Failed, Reason::ChannelDeclined));
}

#[test]
fn a_decline_counts_at_once_if_no_wait_could_make_it_conclusive() {
    let unbounded = ChannelConfig { max_msg_life_us: 0, ..naive(1) };
    let it = with_retry_in_transit(unbounded, ChannelStatus::Declined);
    assert_eq!(it.world.view("a").state, OrderState::Failed);
}
