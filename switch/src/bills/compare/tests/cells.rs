//! A partner's bill that has the sales of another cell.

use super::*;

fn sale(payment: u64, sub_merchant: u8, at: u64) -> BookRecord {
    BookRecord {
        account: Some(format!("{ACCOUNT}/{sub_merchant}").into()),
        ..paid(payment, at, at)
    }
}

fn charged(record: &BookRecord) -> BillRow {
    bill_row(Kind::Charge, record, record.at)
}

/// A cell that has had this partner's sub-merchants 1 and 2.
fn cell(lines: &[&BookRecord], events: &[BillRow]) -> World {
    let mut world = World::of(lines, events);
    let accounts = [format!("{ACCOUNT}/1"), format!("{ACCOUNT}/2/wx01"), "1900000110/9".into()];
    world.books.accounts = Some(accounts.into());
    world
}

#[test]
fn another_cells_rows_count_for_no_merchant_and_stay_in_the_list_of_a_restore() {
    let (ours, theirs) = (sale(1, 1, at(NOON)), sale(2, 9, at(MIDNIGHT - SECOND)));
    let earlier = refund(Of::Refund, &sale(3, 9, at(0) - NOON), at(NOON), at(NOON));
    let undone = sale(4, 9, at(NOON));
    let mut events = [&ours, &theirs, &undone].map(charged).to_vec();
    events.push(bill_row(Kind::Refund, &earlier, at(NOON)));
    events.push(bill_row(Kind::Reversal, &undone, at(NOON)));
    events[1].fee.parts = 8 * crate::channel::bill::PARTS;
    let mut day = cell(&[&ours], &events).without_bill(1).compare(DAY, true);
    assert_eq!(day.check_fees(&[]), 1);
    assert_eq!(day.counts(), &BTreeMap::from([(Class::Foreign, 2)]));
    assert!(day.findings().all(|it| it.next.is_none() && it.text.ends_with("1900000109/9.")));
    let foreign = Adjustment { cause: Cause::Foreign, paid: -1_250, refunded: -250 };
    assert!(day.bridge().any(|it| it == foreign));
    let mut alone = cell(&[&ours], &events[..1]).compare(DAY, true);
    alone.check_fees(&[]);
    assert_eq!(day.sums()["M000001"], alone.sums()["M000001"]);

    let file = tempfile::NamedTempFile::new().unwrap();
    day.append_lost(&day.scope, &mut LostFile::open(file.path()).unwrap()).unwrap();
    let list = std::fs::read_to_string(file.path()).unwrap();
    let rows = [
        format!("charge,{},1250,CNY,,,,{ACCOUNT}/9,", charge(2, 1)),
        format!("refund,{},250,CNY,,,,{ACCOUNT}/9,", earlier.refund_no.unwrap()),
    ];
    assert_eq!(Vec::from_iter(list.lines().skip(1)), rows);
}

#[test]
fn an_unknown_charge_is_a_difference_if_its_account_may_be_ours() {
    let [booked, beside, known, with_app] =
        [(1, 3), (2, 3), (3, 1), (4, 2)].map(|(payment, sub)| sale(payment, sub, at(NOON)));
    let events = [&booked, &beside, &known, &with_app, &paid(5, at(NOON), at(NOON))].map(charged);
    assert_eq!(cell(&[&booked], &events).classes(), [(0, Class::OnlyThere); 4]);
    let mut without_accounts = World::of(&[], &[charged(&sale(1, 9, at(NOON)))]);
    assert_eq!(without_accounts.classes(), [(0, Class::OnlyThere)]);
}

#[test]
fn our_payments_are_found_among_many_foreign_ones() {
    let count = FOREIGN_MAX as u64 + 1;
    let mut events = Vec::from_iter((10..10 + count).map(|it| charged(&sale(it, 9, at(NOON)))));
    let (misdirected, late) = (sale(1, 1, at(NOON)), sale(2, 1, at(NOON)));
    // The audit trail lacks this sale's account.
    let old = sale(3, 4, at(NOON) - 5 * MIDNIGHT);
    events.extend([&sale(1, 9, at(NOON)), &late].map(charged));
    events.push(bill_row(Kind::Refund, &old, at(NOON)));
    let late = BookRecord { at: at(5 * MIDNIGHT), ..late };
    let day = cell(&[&misdirected, &late, &old], &events).compare(DAY, true);
    let counts = [(Class::State, 1), (Class::Account, 1), (Class::Foreign, count)];
    assert_eq!((day.counts(), day.remark()), (&BTreeMap::from(counts), None));
    assert_eq!(day.findings().count(), 2 + FOREIGN_MAX);
}
