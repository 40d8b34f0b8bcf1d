//! Refunds at the provider, before and after they are recorded.

use super::*;
use protocol::message::RefundOrigin;

/// A payment with billed and recorded refunds, each as day and amount.
fn world(billed: &[(u64, i64)], recorded: &[(u64, i64)]) -> World {
    let record = paid(1, at(NOON), at(NOON));
    let mut world = World::of(&[&record], &[bill_row(Kind::Charge, &record, record.at)]);
    for &(day, fen) in billed {
        let back = bill_row(Kind::Refund, &record, at(day * MIDNIGHT + NOON));
        world.add(&[], &[BillRow { refund_no: "by-hand".into(), fen, ..back }]);
    }
    for (&(day, moved), ordinal) in recorded.iter().zip(1..) {
        let (then, origin) = (at(day * MIDNIGHT + NOON), Some(RefundOrigin::Provider));
        let back = refund(Of::Refund, &record, then, then);
        world.add(&[&BookRecord { ordinal, moved, origin, refund_no: None, ..back }], &[]);
    }
    world
}

#[test]
fn equal_totals_are_clean_however_they_were_split_and_whenever_recorded() {
    assert_eq!(world(&[(0, 300)], &[(0, 100), (0, 200)]).classes(), []);
    assert_eq!(world(&[(0, 1_250)], &[(4, 1_250)]).classes(), []);
    assert_eq!(world(&[(1, 300), (3, 200)], &[(6, 500)]).classes(), []);
    assert_eq!(world(&[(2, 300)], &[(2, 300)]).compare(DAY.plus(2), true).bridge().count(), 0);
}

#[test]
fn a_shortfall_names_the_total_of_all_bills() {
    let findings = world(&[(1, 300), (3, 300)], &[(3, 300)]).findings();
    let [(3, Finding { next: Some(next), .. })] = &findings[..] else { panic!("{findings:?}") };
    assert_eq!(next, "payswitch admin returned M000001 order-1 --total 600 --note bill-2026-12-20");
}

#[test]
fn a_record_that_no_bill_covers_is_a_difference() {
    assert_eq!(world(&[(1, 300)], &[(2, 300), (4, 300)]).classes(), [(4, Class::OnlyHere)]);
    assert_eq!(world(&[(1, 300)], &[(2, 300)]).without_bill(1).classes(), [(2, Class::Undecided)]);
}

#[test]
fn a_refund_that_operators_repaid_by_hand_is_not_offered_for_recording() {
    let mut world = world(&[(1, 250)], &[]);
    let ours = refund(Of::Refund, &world.books.records[0], at(NOON), at(2 * MIDNIGHT + NOON));
    world.add(&[&BookRecord { reason: Reason::Operator, ..ours }], &[]);
    let next = world.compare(DAY.plus(1), true).findings().next().unwrap().next.unwrap();
    assert!(next.starts_with("payswitch admin explain"), "{next}");
}
