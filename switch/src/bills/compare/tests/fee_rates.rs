//! Fees against rates, and the sums by merchant.

use super::*;
use crate::channel::bill::{Fee, PARTS, Rate};

fn rate(account: &str, from: Day, percent: &str, more: &str) -> FeeSection {
    let head = format!("service = 'wechatpay'\naccount = '{account}'\nfrom = '{from}'");
    toml::from_str(&format!("{head}\npercent = '{percent}'\n{more}")).unwrap()
}

fn with_fee(kind: Kind, record: &BookRecord, fen: i64) -> BillRow {
    let fee = Fee { parts: fen * PARTS, base: record.amount * PARTS, rate: None };
    BillRow { fee, ..bill_row(kind, record, record.at) }
}

/// Whether a sub-merchant's charge of 12.50 yuan with this fee is a difference.
fn differs(rates: &[FeeSection], fen: i64, stated: Option<&str>) -> bool {
    let record =
        BookRecord { account: Some(format!("{ACCOUNT}/7").into()), ..paid(1, at(HOUR), at(HOUR)) };
    let mut charge = with_fee(Kind::Charge, &record, fen);
    charge.fee.rate = stated.map(|it| Rate::try_from(it.to_owned()).unwrap());
    let mut comparison = World::of(&[&record], &[charge]).compare(DAY, true);
    assert_eq!(comparison.check_fees(rates), 0);
    assert!(comparison.findings().all(|it| it.class == Class::Fee));
    comparison.differences() > 0
}

fn accepted_fees(rates: &[FeeSection]) -> Vec<i64> {
    (0..60).filter(|fen| !differs(rates, *fen, None)).collect()
}

#[test]
fn a_fee_differs_if_it_is_off_by_a_whole_fen() {
    let accepted = |percent, more| accepted_fees(&[rate(ACCOUNT, DAY, percent, more)]);
    assert_eq!(accepted("0.6", ""), [7, 8]);
    assert_eq!(accepted("0.8", ""), [10]);
    assert_eq!(accepted("0.6", "min = 20"), [20]);
    assert_eq!(accepted("0.6", "max = 5"), [5]);
}

#[test]
fn a_stated_rate_differs_although_the_fee_hides_it() {
    let rates = [rate(ACCOUNT, DAY, "0.595", "")];
    assert_eq!(["0.60", "0.61"].map(|stated| differs(&rates, 8, Some(stated))), [false, true]);
}

#[test]
fn the_most_specific_rate_applies_and_then_the_newest() {
    let (own, mut rates) = (format!("{ACCOUNT}/7"), Vec::new());
    for (next, fen) in [
        (rate(ACCOUNT, DAY.plus(-9), "0.8", ""), 10),
        (rate(ACCOUNT, DAY, "1.6", ""), 20),
        (rate(ACCOUNT, DAY.plus(1), "4", ""), 20),
        (rate(ACCOUNT, DAY, "4", "channels = [3]"), 20),
        (rate(&format!("{own}1"), DAY, "4", ""), 20),
        (rate(ACCOUNT, DAY.plus(-20), "2.4", "channels = [2]"), 30),
        (rate(&own, DAY.plus(-30), "3.2", ""), 40),
    ] {
        rates.insert(0, next);
        assert_eq!(accepted_fees(&rates), [fen], "{:?}", rates[0]);
    }
}

#[test]
fn every_line_of_the_days_own_bill_is_in_exactly_one_row() {
    let [first, unknown, second] = [1, 2, 3].map(|index| paid(index, at(HOUR), at(HOUR)));
    let second = BookRecord { mch_id: MchId::parse(b"M2").unwrap(), ..second };
    let old = paid(4, at(0) - HOUR, at(0) - HOUR);
    let returned = refund(Of::Refund, &old, at(0) - HOUR, at(HOUR));
    let failed = unpaid(State::Failed, &refund(Of::Refund, &second, at(HOUR), at(HOUR)));
    let mut events =
        [&first, &unknown, &second, &old].map(|it| with_fee(Kind::Charge, it, 8)).to_vec();
    events.push(BillRow { charge_no: "TILL-7".into(), ..events[0].clone() });
    events
        .extend([with_fee(Kind::Refund, &returned, -2), with_fee(Kind::RefundFailed, &failed, 0)]);
    let records = [&first, &second, &old, &returned, &failed];
    let mut comparison = World::of(&records, &events).compare(DAY, true);
    comparison.check_fees(&[rate(ACCOUNT, DAY, "0.6", "")]);
    let rows =
        comparison.sums().iter().map(|(mch, it)| (&**mch, it.paid, it.refunded, it.fee_parts));
    let expected =
        [("", 2_500, 250, 16_000), ("M000001", 1_250, 250, 6_000), ("M2", 1_250, 0, 8_000)];
    assert_eq!(Vec::from_iter(rows), expected);
    assert_eq!(comparison.sums()["M000001"].expected_parts, 5_500);
    let counts = comparison.sums().values().map(|it| (it.payments, it.refunds));
    assert_eq!(Vec::from_iter(counts), [(2, 1), (1, 1), (1, 0)]);
}

#[test]
fn discounts_are_summed_less_those_that_refunds_return() {
    let record = paid(1, at(HOUR), at(HOUR));
    let returned = refund(Of::Refund, &record, at(HOUR), at(HOUR));
    let mut events = [with_fee(Kind::Charge, &record, 6), with_fee(Kind::Refund, &returned, -1)];
    (events[0].fee.base, events[1].fee.base) = (1_000 * PARTS, 200 * PARTS);
    let mut comparison = World::of(&[&record, &returned], &events).compare(DAY, true);
    comparison.check_fees(&[]);
    let stored = serde_json::to_value(comparison.sums()).unwrap();
    assert_eq!(stored["M000001"]["discounts"], 250 - 50);
}

#[test]
fn a_reversal_returns_its_charge_and_discount_whatever_amounts_it_states() {
    let record = unpaid(State::Closed, &paid(1, at(HOUR), at(HOUR)));
    for (fen, base) in [(1_250, 1_000), (1_250, 0), (1_250, 1_250), (0, 1_000), (0, 0)] {
        let mut events = [Kind::Charge, Kind::Reversal].map(|kind| with_fee(kind, &record, 0));
        events[0].fee.base = 1_000 * PARTS;
        (events[1].fen, events[1].fee.base) = (fen, base * PARTS);
        let mut comparison = World::of(&[&record], &events).compare(DAY, true);
        comparison.check_fees(&[]);
        let [own, rest] = ["M000001", ""].map(|mch| comparison.sums()[mch]);
        assert_eq!((own.refunded, own.discounts), (1_250, Some(0)), "{fen} {base}");
        assert_eq!(own.refunded + rest.refunded, fen, "the rows equal the bill");
    }
}

#[test]
fn the_books_are_summed_by_merchant_and_findings_name_theirs() {
    let billed = paid(1, at(HOUR), at(HOUR));
    let returned =
        BookRecord { net: -250, ..refund(Of::Refund, &billed, at(2 * HOUR), at(2 * HOUR)) };
    let unbilled =
        BookRecord { mch_id: MchId::parse(b"M2").unwrap(), ..paid(2, at(HOUR), at(HOUR)) };
    let tomorrows = paid(3, at(24 * HOUR + 1), at(24 * HOUR + 1));
    // Only a lookup finds this record.
    let older = BookRecord { moved: 9, net: 9, ..paid(4, at(0) - 50 * HOUR, at(0) - 50 * HOUR) };
    let events = [
        with_fee(Kind::Charge, &billed, 99),
        with_fee(Kind::Refund, &returned, 0),
        with_fee(Kind::Charge, &paid(4, at(HOUR), at(HOUR)), 8),
    ];
    let records = [&billed, &returned, &unbilled, &tomorrows, &older];
    let mut comparison = World::of(&records, &events).compare(DAY, true);
    comparison.check_fees(&[rate(ACCOUNT, DAY, "0.6", "")]);
    let sums = comparison.sums().iter().map(|(mch, it)| (&**mch, it.books_net));
    assert_eq!(Vec::from_iter(sums), [("", 0), ("M000001", 1_000), ("M2", 1_250)]);
    let named = Vec::from_iter(comparison.findings().map(|it| (it.class, it.mch)));
    let expected = [(Class::OnlyHere, "M2"), (Class::Amount, "M000001"), (Class::Fee, "M000001")];
    assert_eq!(named, expected.map(|(class, mch)| (class, Some(mch.to_owned()))));
}

#[test]
fn many_merchants_get_the_sums_of_a_plain_loop_and_examples_in_the_bills_order() {
    let (mut world, mut expected) = (World::default(), BTreeMap::<String, (i64, i64)>::new());
    // Digests are hashes, so the comparison sees these payments in another order.
    for index in 0..600 {
        let (mch, fen) = (format!("M{}", index * 7 % 12), if index % 5 == 4 { 30 } else { 8 });
        let mch_id = MchId::parse(mch.as_bytes()).unwrap();
        let record = BookRecord { mch_id, ..paid(index, at(HOUR), at(HOUR)) };
        world.add(&[&record], &[with_fee(Kind::Charge, &record, fen)]);
        let sums = expected.entry(mch).or_default();
        *sums = (sums.0 + record.amount, sums.1 + fen * PARTS);
    }
    expected.insert(String::new(), (0, 0));
    let mut comparison = world.compare(DAY, true);
    assert_eq!(comparison.check_fees(&[rate(ACCOUNT, DAY, "0.6", "")]), 0);
    let sums = comparison.sums().iter().map(|(mch, it)| (mch.clone(), (it.paid, it.fee_parts)));
    assert_eq!(BTreeMap::from_iter(sums), expected);
    let findings = Vec::from_iter(comparison.findings());
    let [Finding { examples, text, .. }] = &findings[..] else { panic!("{findings:?}") };
    assert_eq!(*examples, [4, 9, 14].map(|it| charge(it, 1).to_string()));
    assert!(
        text.contains("in 120 charges") && text.contains(": line 6 has 0.30 on 12.50; line 11")
    );
    assert!(text.contains(" Merchants: M0, M1, M10, M11, M2, "), "{text}");
}
