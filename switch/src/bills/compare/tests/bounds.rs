//! Tests of the limits on a comparison's memory and work.

use super::*;

#[test]
fn all_foreign_entries_are_counted_but_the_list_is_capped() {
    let foreign =
        BillRow { charge_no: "till-7".into(), ..bill_row(Kind::Charge, &paid(1, 0, 0), at(NOON)) };
    let day = World::of(&[], &vec![foreign; FOREIGN_MAX + 1]).compare(DAY, true);
    assert_eq!(day.counts(), &[(Class::Foreign, FOREIGN_MAX as u64 + 1)].into());
    assert_eq!(day.findings().count(), FOREIGN_MAX);
}

#[test]
fn later_books_are_read_by_whole_days_once_lookups_would_be_too_many() {
    for (count, looks_up) in [(LOOKUPS_MAX, true), (LOOKUPS_MAX + 1, false)] {
        let mut world = World::default();
        for payment in 0..count as u64 {
            let ended = at(MIDNIGHT + NOON + payment % 12 * HOUR);
            let late = refund(Of::Refund, &paid(payment, 0, 0), at(NOON), ended);
            world.add(&[&late], &[bill_row(Kind::RefundAccepted, &late, at(NOON))]);
        }
        world.compare(DAY, true);
        assert_eq!(world.books.lookups > 0, looks_up);
    }
}

/// Adds a payment of [`DAY`] with a refund that is billed on that day and ends `days` later.
fn add_late_refund(world: &mut World, payment: u64, days: u64) {
    let record = paid(payment, at(NOON), at(NOON));
    let late = refund(Of::Refund, &record, at(NOON), at(days * MIDNIGHT + NOON));
    let rows = [
        bill_row(Kind::Charge, &record, at(NOON)),
        bill_row(Kind::RefundAccepted, &late, at(NOON)),
    ];
    world.add(&[&record, &late], &rows);
}

#[test]
fn the_late_refunds_of_a_small_account_take_one_query() {
    let mut world = World::default();
    for payment in 0..20 {
        add_late_refund(&mut world, payment, 1 + payment % 3);
    }
    assert_eq!(world.compare(DAY, true).counts(), &BTreeMap::new());
    // The other two read the open records and the day.
    assert_eq!((world.books.queries, world.books.lookups), (3, 0));
}

#[test]
fn a_large_account_looks_up_a_single_late_refund_instead_of_reading_later_days() {
    let mut world = World::default();
    add_late_refund(&mut world, 0, 1);
    for payment in 1..=late::RECORDS_PER_LOOKUP as u64 {
        let record = paid(payment, at(NOON), at(NOON));
        world.add(&[&record], &[bill_row(Kind::Charge, &record, record.at)]);
    }
    assert_eq!(world.compare(DAY, true).counts(), &BTreeMap::new());
    assert_eq!((world.books.queries, world.books.lookups), (6, 4));
}

#[test]
fn a_late_refund_is_checked_however_late_it_ends() {
    for days in [1, 9] {
        let mut world = World::default();
        add_late_refund(&mut world, 1, days);
        assert_eq!(world.compare(DAY, true).counts(), &BTreeMap::new());
        world.provider.rows[1].fen += 1;
        assert_eq!(world.compare(DAY, true).counts(), &[(Class::Amount, 1)].into());
    }
}

#[test]
fn a_late_refund_of_an_older_payment_is_compared_with_the_bill_of_its_charge() {
    let record = paid(1, at(NOON), at(NOON));
    let late = refund(Of::Refund, &record, at(2 * MIDNIGHT + NOON), at(3 * MIDNIGHT + NOON));
    let rows = [
        bill_row(Kind::Charge, &record, record.at),
        bill_row(Kind::RefundAccepted, &late, record.at),
        bill_row(Kind::RefundAccepted, &late, late.created_at),
    ];
    let day = World::of(&[&record, &late], &rows).compare(DAY.plus(2), true);
    assert_eq!(day.counts(), &[(Class::Twice, 1)].into());
}
