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
