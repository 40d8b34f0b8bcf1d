//! Tests of external refunds: money returned in the provider's own app, or by chargeback
//! (docs/internals/state-machine.md, C9).

use super::*;
use crate::input::{AdminCommand, AdminInput, Input};
use crate::leader::refund::external::ExternalRefund::{Chargeback, Lost, Provider};
use crate::settings::{Change, Edit, Kind, Owner};
use crate::{EXTERNAL_REFUND_EVENTS, ExternalRefund, ExternalRefundInput};
use protocol::channel::ChannelStatus;
use protocol::code::RefundState;
use protocol::id::{OutRefundNo, ShortText};
use protocol::money::Amount;

fn paid() -> (World, Send) {
    let mut world = World::new();
    let charge = world.paid("a", 100);
    (world, charge)
}

fn minor(amount: i64) -> Amount {
    Amount::new(amount).unwrap()
}

/// Lets the provider report its refunded total, and commits nothing.
fn report(world: &mut World, of: &Send, total: i64) {
    let evidence = Evidence::RefundedTotal { charge_no: of.request.charge_no, total };
    world.feed(Input::Evidence { operation: of.operation, evidence });
}

fn command(world: &mut World, command: AdminCommand) -> Result<String, String> {
    let operator = ShortText::new(b"ann").unwrap();
    world.out.admin.clear();
    world.feed(Input::Admin(AdminInput { ticket: 7, operator, command }));
    world.run_until_idle();
    world.out.admin.pop().unwrap().1.map_err(|why| why.to_string())
}

fn record(world: &mut World, refund: ExternalRefund) -> Result<String, String> {
    let confirmation = Some((ShortText::new(b"lee").unwrap(), [note("T-1"); 2]));
    let request =
        ExternalRefundInput { mch_id: mch(), out_trade_no: no("a"), refund, confirmation };
    command(world, AdminCommand::ExternalRefund(Box::new(request)))
}

fn opt_in(world: &mut World) -> Result<String, String> {
    let change = Change::set(Kind::Policy, EXTERNAL_REFUND_EVENTS, "on", b"");
    let edit = Edit::new(Owner::Merchant(mch()), Default::default(), vec![change]);
    command(world, AdminCommand::EditSettings(Box::new(edit)))
}

/// Commits everything, and returns the amounts of the external refunds.
fn recorded(world: &mut World) -> Vec<i64> {
    world.run_until_idle();
    world.assert_follower_agrees();
    let refunds = world.view("a").follow_ups.into_iter();
    refunds.filter(|it| it.kind.origin().is_some()).map(|it| it.amount).collect()
}

#[test]
fn totals_count_once_in_any_order_and_limit_later_refunds() {
    let (mut world, charge) = paid();
    for total in [30, 30, 50, 10] {
        report(&mut world, &charge, total);
    }
    assert_eq!(recorded(&mut world), [30, 20]);
    assert!(record(&mut world, Provider(minor(50))).unwrap_err().contains("already recorded"));
    assert_eq!(refund_code(&mut world, "a", "r", 51), Code::RefundExceedsPaid);
    let reverse = world.reverse("a");
    assert_eq!(world.order_reply(reverse).unwrap().code, Code::HasRefund);
    let id = world.view("a").follow_ups[0].out_refund_no;
    let found = world.query_refund("a", id.as_str());
    assert_eq!((found.state, found.amount, found.refunded), (RefundState::Success, 30, 50));
    world.crash_at(world.log.len());
    world.advance(60 * SECOND);
    world.assert_nothing_sent();
    assert!(world.out.alarms.is_empty());
}

#[test]
fn a_total_waits_for_the_open_refund_that_it_may_include() {
    for (total, result, external) in [
        (20, ChannelStatus::Success, &[][..]),
        (50, ChannelStatus::Success, &[30]),
        (20, ChannelStatus::Declined, &[20]),
    ] {
        let (mut world, _) = paid();
        world.refund("a", "r", 20);
        world.run_until_idle();
        let refund = world.sent(Operation::FollowUp);
        report(&mut world, &refund, total);
        assert!(record(&mut world, Provider(minor(5))).unwrap_err().contains("open refund"));
        assert!(recorded(&mut world).is_empty());
        world.respond(&refund, result);
        assert_eq!(recorded(&mut world), external);
    }
}

#[test]
fn a_refund_that_races_the_record_of_an_evicted_payment_keeps_both() {
    let mut world = World::new();
    let mut pay = world.pay_input("a", 100);
    pay.notify = false;
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, ChannelStatus::Success);
    for total in [10, 30] {
        world.run_until_idle();
        world.evict();
        world.advance(SECOND);
        world.evict();
        assert_eq!(world.engine.evicted_count(), 1);
        report(&mut world, &charge, total);
    }
    let [too_much, _] = [("r1", 71), ("r2", 70)].map(|(id, amount)| world.refund("a", id, amount));
    world.run_until_idle();
    assert_eq!(world.refund_reply(too_much).unwrap().code, Code::RefundExceedsPaid);
    let replayed = world.replay(world.log.len()).order_view(&mch(), &no("a")).unwrap();
    assert_eq!((replayed.refunded, replayed.reserved), (30, 70));
}

#[test]
fn a_retry_after_a_failover_counts_once_whether_or_not_the_record_survived() {
    for kept in [false, true] {
        let (mut world, charge) = paid();
        report(&mut world, &charge, 30);
        assert_eq!(world.engine.charge_view(1, 1).unwrap().refunded, Some(0), "not acknowledged");
        world.hand_over(kept);
        report(&mut world, &charge, 30);
        assert_eq!(recorded(&mut world), [30]);
    }
}

#[test]
fn a_chargeback_has_its_own_total_and_is_capped() {
    let (mut world, charge) = paid();
    assert!(record(&mut world, Chargeback(minor(101))).unwrap_err().contains("exceeds"));
    record(&mut world, Chargeback(minor(10))).unwrap();
    record(&mut world, Provider(minor(30))).unwrap();
    report(&mut world, &charge, 30);
    assert_eq!(recorded(&mut world), [10, 30]);
    assert!(world.out.alarms.is_empty());
    record(&mut world, Chargeback(minor(100))).unwrap();
    assert_eq!(recorded(&mut world), [10, 30, 60]);
    assert!(has_alarm(&world, AlarmKind::Unverified));
}

#[test]
fn a_total_that_may_include_a_chargeback_is_left_to_operators() {
    for total in [10, 30] {
        let (mut world, charge) = paid();
        record(&mut world, Chargeback(minor(10))).unwrap();
        report(&mut world, &charge, total);
        assert_eq!(recorded(&mut world), [10]);
        assert!(has_alarm(&world, AlarmKind::Unverified));
    }
}

#[test]
fn operators_are_shown_what_the_other_origin_has_recorded() {
    let (provider, chargeback) = (Provider(minor(10)), Chargeback(minor(10)));
    for (first, refund) in [(provider, chargeback), (chargeback, provider)] {
        let (mut world, _) = paid();
        record(&mut world, first).unwrap();
        let request = ExternalRefundInput {
            mch_id: mch(),
            out_trade_no: no("a"),
            refund,
            confirmation: None,
        };
        let shown = command(&mut world, AdminCommand::ExternalRefund(Box::new(request))).unwrap();
        assert!(shown.contains("not the 0.10 CNY already recorded"), "{shown}");
    }
}

#[test]
fn a_lost_refund_keeps_its_sequential_id_whenever_an_external_one_is_recorded() {
    for external in [Provider(minor(10)), Chargeback(minor(10))] {
        for records in [[true, false], [false, true]] {
            let (mut world, _) = paid();
            let backup = world.log.len();
            let [lost, retried] = records.map(|records| {
                if records {
                    record(&mut world, external).unwrap();
                }
                world.refund("a", "r", 20);
                world.run_until_idle();
                let id = world.sent(Operation::FollowUp).request.refund_no;
                world.restore_at(backup);
                id
            });
            assert_eq!(lost, retried);
        }
    }
}

#[test]
fn external_refunds_and_ours_share_the_ordinals_without_a_collision() {
    let (mut world, _) = paid();
    for total in 1..=98 {
        record(&mut world, Provider(minor(total))).unwrap();
    }
    world.refund("a", "r", 1);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Success);
    assert_eq!(refund_code(&mut world, "a", "s", 1), Code::RefundTooMany);
    assert!(record(&mut world, Provider(minor(99))).unwrap_err().contains("too many"));
}

#[test]
fn a_total_of_another_charge_or_beyond_the_payment_records_nothing() {
    let (mut world, mut charge) = paid();
    for total in [i64::MIN, 101, i64::MAX] {
        report(&mut world, &charge, total);
    }
    charge.request.charge_no = charge_no("b", 1);
    report(&mut world, &charge, 30);
    assert!(recorded(&mut world).is_empty());
    assert_eq!(world.out.alarms.len(), 2);
}

#[test]
fn after_a_restore_a_total_only_alarms_and_a_lost_refund_is_replayed() {
    let (mut world, charge) = paid();
    let lost = Lost(OutRefundNo::parse(b"r").unwrap(), minor(30));
    assert!(record(&mut world, lost).unwrap_err().contains("never restored"));
    world.restore_at(world.log.len());
    report(&mut world, &charge, 30);
    assert!(recorded(&mut world).is_empty() && has_alarm(&world, AlarmKind::Unverified));
    record(&mut world, lost).unwrap();
    assert!(record(&mut world, lost).unwrap_err().contains("this ID"));
    let retry = world.refund("a", "r", 30);
    let response = world.refund_reply(retry).unwrap();
    assert_eq!((response.state, response.replayed), (RefundState::Success, true));
    assert_eq!(world.engine.charge_view(1, 1).unwrap().refunded, Some(30));
    assert!(
        world.engine.book_record(1, 1).unwrap().refund_no.is_some(),
        "the bill has it under our ID"
    );
    world.assert_nothing_sent();
}

#[test]
fn only_a_merchant_that_has_opted_in_gets_the_event() {
    let mut world = World::new();
    let mut pay = world.pay_input("a", 100);
    pay.notify = true;
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, ChannelStatus::Success);
    record(&mut world, Provider(minor(10))).unwrap();
    assert_eq!(world.engine.stats().outbox, 1);
    opt_in(&mut world).unwrap();
    record(&mut world, Provider(minor(20))).unwrap();
    assert_eq!(world.engine.stats().outbox, 2);
    world.assert_follower_agrees();
}

#[test]
fn a_waiting_total_is_recorded_before_a_waiting_refund_is_admitted() {
    let (mut world, _) = paid();
    world.refund("a", "r", 20);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    report(&mut world, &refund, 50);
    world.feed(Input::Evidence { operation: refund.operation, evidence: success(&refund, 20) });
    let rest = world.refund("a", "rest", 80);
    assert_eq!(recorded(&mut world), [30]);
    assert_eq!(world.refund_reply(rest).unwrap().code, Code::RefundExceedsPaid);
}

#[test]
fn a_preview_states_the_increase_and_the_excess_and_records_nothing() {
    let (mut world, _) = paid();
    record(&mut world, Provider(minor(10))).unwrap();
    world.refund("a", "r", 20);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Success);
    for (total, amounts) in [(50, "0.40 0.70 1.00"), (95, "0.70 1.00 1.00 0.15")] {
        let refund = Provider(minor(total));
        let request = ExternalRefundInput {
            mch_id: mch(),
            out_trade_no: no("a"),
            refund,
            confirmation: None,
        };
        let preview = command(&mut world, AdminCommand::ExternalRefund(Box::new(request))).unwrap();
        let shown = preview.split([' ', ',']).filter(|word| word.contains('.'));
        assert_eq!(Vec::from_iter(shown).join(" "), amounts, "{preview}");
    }
    assert_eq!(recorded(&mut world), [10]);
}

#[test]
fn a_lost_refund_respects_the_reservation_of_a_proposed_one() {
    let (mut world, _) = paid();
    world.jump(RESTORABLE);
    world.restore_with_hold(world.log.len());
    world.command(AdminCommand::ResumeRestore).unwrap();
    world.advance(300 * SECOND);
    world.command(full_import(1, Vec::new())).unwrap();
    world.command(AdminCommand::FinishRestore { channel: 1 }).unwrap();
    world.refund("a", "new", 70);
    let lost = |amount| Lost(OutRefundNo::parse(b"lost").unwrap(), minor(amount));
    assert!(record(&mut world, lost(31)).unwrap_err().contains("exceed the amount paid"));
    assert_eq!(world.view("a").reserved, 70);
    record(&mut world, lost(30)).unwrap();
    assert_eq!(recorded(&mut world), [30]);
}

#[test]
fn totals_are_recorded_again_once_a_window_covers_all_recoveries_without_a_hold() {
    use crate::record::Record;
    use crate::{Engine, RestoreRecord, RestoreStep, first_id};
    // `earlier` has the start of each recovery's lost period, or `None` if it ran below level 11.
    for (earlier, is_covered) in [
        (&[Some(50)][..], true),
        (&[Some(50), Some(50)], true),
        (&[Some(49)], false),
        (&[Some(49), Some(50)], false),
        (&[None, Some(50)], false),
    ] {
        let mut world = World::new();
        let open = RestoreStep::Open { lost_from_ms: 50, has_sequential_refunds: false };
        let unlisted = earlier.iter().map(|it| Vec::from_iter(it.map(RestoreStep::Unlisted)));
        for steps in unlisted.chain([vec![open, RestoreStep::Resume, RestoreStep::Finish]]) {
            world.jump(world.now.mono_us + crate::testing::driver::RESTORABLE);
            let step = |step| {
                Record::Restore(RestoreRecord { operator: ShortText::EMPTY, channel: 1, step })
            };
            let ids = Record::FirstId(first_id(world.now.wall_us / 1000).unwrap());
            for record in steps.into_iter().map(step).chain([ids]) {
                record.append(world.now.wall_us, &mut world.out.block);
            }
            world.run_until_idle();
            let mut chunks = Vec::new();
            world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
            world.engine = Engine::restore(world.config.clone(), chunks).unwrap();
            world.lead();
        }
        let charge = world.paid("a", 100);
        report(&mut world, &charge, 30);
        assert_eq!(recorded(&mut world) == [30], is_covered, "{earlier:?}");
    }
}
