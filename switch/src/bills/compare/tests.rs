//! Tests of the comparison, with books in memory and a mock provider that has its own clock.

mod bounds;
mod cells;
mod csv_bills;
mod external_refunds;
mod fee_rates;
mod namespaces;

use super::*;
use crate::channel::wechatpay::bill::LAYOUT;
use books::{Kind as Of, State};
use proptest::prelude::*;
use protocol::channel::{NumberKind, channel_number, hashed_refund_number, order_digest};
use protocol::code::{Method, Reason, Scene};
use protocol::id::{ChannelNo, MchId, OutRefundNo, OutTradeNo, TransactionId};
use protocol::money::Currency;

/// 2026-12-17.
pub(in crate::bills) const DAY: Day = Day(20_804);
pub(in crate::bills) const ACCOUNT: &str = "1900000109";
const SECOND: u64 = 1_000;
const HOUR: u64 = 3_600 * SECOND;

/// The Unix time `ms` milliseconds after the start of [`DAY`].
pub(in crate::bills) fn at(ms: u64) -> u64 {
    LAYOUT.start_ms(DAY) + ms
}

fn digest(payment: u64) -> [u8; 16] {
    let no = OutTradeNo::parse(format!("order-{payment}").as_bytes()).unwrap();
    order_digest(&MchId::parse(b"M000001").unwrap(), &no)
}

pub(in crate::bills) fn charge(payment: u64, attempt: u8) -> ChannelNo {
    channel_number(&digest(payment), NumberKind::Charge, attempt)
}

/// A payment of 12.50 yuan that is paid at its first attempt.
pub(in crate::bills) fn paid(payment: u64, created_at: u64, at: u64) -> BookRecord {
    BookRecord {
        kind: Of::Payment,
        at,
        created_at,
        transaction_id: TransactionId::new(0, payment),
        ordinal: 0,
        mch_id: MchId::parse(b"M000001").unwrap(),
        out_trade_no: OutTradeNo::parse(format!("order-{payment}").as_bytes()).unwrap(),
        out_refund_no: None,
        state: State::Paid,
        reason: Reason::None,
        method: Method::Micropay,
        scene: Scene::Pos,
        currency: Currency::new(*b"CNY").unwrap(),
        amount: 1_250,
        moved: 1_250,
        net: 1_250,
        channel: Some(2),
        account: Some(ACCOUNT.into()),
        charge_no: Some(charge(payment, 1)),
        refund_no: None,
        channel_ref: None,
        capture_ref: None,
        refund_reason: None,
        receiver: None,
        origin: None,
        provider: None,
        tags: None,
        block: None,
    }
}

fn unpaid(state: State, record: &BookRecord) -> BookRecord {
    BookRecord { state, moved: 0, net: 0, ..record.clone() }
}

/// The successful refund of a payment; one that the merchant requested is for 2.50 yuan.
fn refund(kind: Of, of: &BookRecord, created_at: u64, at: u64) -> BookRecord {
    let digest = digest(of.transaction_id.sequence());
    let (number, moved) = match kind {
        Of::Reversal => (channel_number(&digest, NumberKind::Reversal, 1), of.amount),
        Of::Orphan => (channel_number(&digest, NumberKind::Orphan, 1), of.amount),
        _ => (hashed_refund_number(&digest, &OutRefundNo::parse(b"r-1").unwrap()), 250),
    };
    let (state, refund_no) = (State::Success, Some(number));
    BookRecord {
        kind,
        at,
        created_at,
        ordinal: 1,
        state,
        amount: moved,
        moved,
        refund_no,
        ..of.clone()
    }
}

/// A row of a bill.
#[derive(Clone, Debug)]
struct BillRow {
    at: u64,
    kind: Kind,
    sub_merchant: String,
    charge_no: String,
    refund_no: String,
    fen: i64,
    fee: crate::channel::bill::Fee,
}

/// The row that the provider bills when a record's money moves.
fn bill_row(kind: Kind, record: &BookRecord, at: u64) -> BillRow {
    let text = |number: Option<ChannelNo>| number.map(|it| it.to_string()).unwrap_or_default();
    let sub_merchant =
        record.account.as_deref().unwrap_or("").split('/').nth(1).unwrap_or("").into();
    let (charge_no, refund_no) = (text(record.charge_no), text(record.refund_no));
    BillRow {
        at,
        kind,
        sub_merchant,
        charge_no,
        refund_no,
        fen: record.amount,
        fee: Default::default(),
    }
}

/// Books in memory.
#[derive(Clone, Debug, Default)]
pub(in crate::bills) struct MemoryBooks {
    pub(in crate::bills) records: Vec<BookRecord>,
    pub(in crate::bills) as_of: u64,
    queries: usize,
    /// The queries for one ID.
    lookups: usize,
    accounts: Option<BTreeSet<String>>,
}

impl Ledger for MemoryBooks {
    fn accounts(&mut self) -> Result<Option<BTreeSet<String>>, String> {
        Ok(self.accounts.clone())
    }

    fn as_of(&mut self) -> Result<u64, String> {
        Ok(self.as_of)
    }

    fn namespace(&mut self) -> Result<Namespace, String> {
        Ok(self.records.iter().find_map(namespace_of).unwrap_or_default())
    }

    fn records(
        &mut self,
        filter: &Filter,
        each: &mut dyn FnMut(&BookRecord),
    ) -> Result<(), String> {
        self.queries += 1;
        self.lookups += usize::from(filter.reference.is_some());
        self.records.iter().filter(|record| filter.matches(record)).for_each(each);
        Ok(())
    }
}

#[derive(Clone, Debug, Default)]
struct Provider {
    rows: Vec<BillRow>,
    missing: Vec<Day>,
}

impl OtherBills for Provider {
    fn read(&mut self, day: Day, _: bool, each: &mut dyn FnMut(&Entry<'_>)) -> bool {
        let of_day = self.rows.iter().filter(|row| LAYOUT.day_of(row.at) == day);
        for (row, line) in of_day.zip(2..) {
            each(&Entry {
                line,
                second: ((row.at - LAYOUT.start_ms(day)) / SECOND) as u32,
                kind: row.kind,
                step: None,
                sub_merchant: row.sub_merchant.as_bytes(),
                charge_no: row.charge_no.as_bytes(),
                refund_no: row.refund_no.as_bytes(),
                order: &[],
                reference: &[],
                fen: row.fen,
                fee: row.fee,
            });
        }
        !self.missing.contains(&day)
    }
}

#[derive(Clone, Debug, Default)]
struct World {
    books: MemoryBooks,
    provider: Provider,
    channels: Vec<u16>,
}

impl World {
    fn of(records: &[&BookRecord], rows: &[BillRow]) -> Self {
        let mut world = Self::default();
        world.add(records, rows);
        world
    }

    fn add(&mut self, records: &[&BookRecord], rows: &[BillRow]) {
        self.books.records.extend(records.iter().copied().cloned());
        self.provider.rows.extend_from_slice(rows);
    }

    fn compare(&mut self, day: Day, is_over: bool) -> Comparison {
        let (name, signers) = (ACCOUNT.to_owned(), vec![ACCOUNT.to_owned()]);
        let scope =
            Scope { layout: &LAYOUT, name, signers, channels: self.channels.clone(), csv: None };
        let mut comparison = Comparison::new(scope, day);
        self.provider.read(day, true, &mut |entry| comparison.add(entry));
        comparison.run(&mut self.books, at(10 * 24 * HOUR), is_over, &mut self.provider).unwrap();
        self.assert_bridged(day, &comparison);
        comparison
    }

    /// Asserts that the adjustments lead from the bill's totals to those of the books.
    fn assert_bridged(&self, day: Day, comparison: &Comparison) {
        let [mut billed, mut booked] = [[0; 2]; 2];
        let rows = self.provider.rows.iter().filter(|it| LAYOUT.day_of(it.at) == day);
        for row in rows.filter(|it| it.kind != Kind::Other) {
            billed[usize::from(row.kind != Kind::Charge)] += i128::from(row.fen);
        }
        let records = self.books.records.iter().filter(|it| LAYOUT.day_of(it.at) == day);
        let records = records.filter(|it| !matches!(it.kind, Of::Share | Of::Finish));
        for record in records.filter(|it| it.state.is_final() && comparison.scope.covers(it)) {
            booked[usize::from(record.kind != Of::Payment)] += i128::from(record.moved);
        }
        let bridged = comparison.bridge().fold(billed, |[a, b], it| [a + it.paid, b + it.refunded]);
        let BookTotals { paid, refunded, .. } = comparison.book_totals();
        assert_eq!([bridged, [paid, refunded]], [booked; 2]);
        let blames = comparison.bridge().any(|it| it.cause == Cause::Differences);
        assert!(!blames || comparison.differences() > 0);
    }

    /// The findings of all days, each with its day's distance from [`DAY`].
    fn findings(&mut self) -> Vec<(i32, Finding)> {
        let days = (-2..9).filter(|day| !self.provider.missing.contains(&DAY.plus(*day)));
        let mut all = Vec::new();
        for day in days.collect::<Vec<_>>() {
            all.extend(self.compare(DAY.plus(day), true).findings().map(|it| (day, it)));
        }
        all
    }

    fn classes(&mut self) -> Vec<(i32, Class)> {
        self.findings().into_iter().map(|(day, finding)| (day, finding.class)).collect()
    }

    fn without_bill(mut self, day: i32) -> Self {
        self.provider.missing.push(DAY.plus(day));
        self
    }
}

const NOON: u64 = 12 * HOUR;
const MIDNIGHT: u64 = 24 * HOUR;

#[test]
fn findings_show_the_difference_and_the_next_step() {
    let [one, two, three] = [1, 2, 3].map(|payment| paid(payment, at(NOON), at(NOON)));
    let dearer = BillRow { fen: 1_251, ..bill_row(Kind::Charge, &two, at(NOON)) };
    let mut world = World::of(&[&one, &two], &[dearer, bill_row(Kind::Charge, &three, at(NOON))]);
    let describe = |(_, it): (_, Finding)| {
        format!("{} {} {:?}: {} {}", it.class.name(), it.id, it.line, it.text, it.next.unwrap())
    };
    assert_eq!(
        world.findings().into_iter().map(describe).collect::<Vec<_>>(),
        [
            "only_there 05EX54SF3339VS2NEK0E3JH1C1P01 Some(3): The bill has a charge of 12.50 CNY. \
             The books have no such payment. Another deployment may use this account, or a restore \
             has lost the payment. payswitch admin explain 05EX54SF3339VS2NEK0E3JH1C1P01",
            "only_here 217P2QPTH4BPNA96135QS2T78NP01 None: The books have a payment of 12.50 CNY \
             that is PAID. No bill has it. payswitch admin explain 100000000000000001",
            "amount 6ATHRZPRMW8Q15FYHAFSHQ3DTHP01 Some(2): The bill has a charge of 12.51 CNY. The \
             books have a payment of 12.50 CNY that is PAID. payswitch admin explain 100000000000000002",
        ]
    );
    let moved = world.compare(DAY, true).book_totals();
    assert_eq!(moved, BookTotals { payments: 2, paid: 2_500, refunds: 0, refunded: 0 });
}

#[test]
fn a_record_at_midnight_waits_for_both_bills() {
    let record = paid(1, at(MIDNIGHT - 2 * SECOND), at(MIDNIGHT - SECOND));
    assert_eq!(World::of(&[&record], &[]).classes(), [(1, Class::OnlyHere)]);
    let findings = World::of(&[&record], &[]).without_bill(0).findings();
    let [(1, Finding { class: Class::Undecided, next, .. })] = &findings[..] else {
        panic!("{findings:?}")
    };
    assert!(next.as_ref().unwrap().ends_with("--account 1900000109 --day 2026-12-17"));
    let [early, late] = [0, 2].map(|it| bill_row(Kind::Charge, &record, record.at + it * SECOND));
    assert_eq!(World::of(&[&record], std::slice::from_ref(&late)).without_bill(0).classes(), []);
    assert_eq!(World::of(&[&record], &[early, late]).classes(), [(1, Class::Twice)]);
}

#[test]
fn a_charge_at_midnight_waits_for_its_reversal() {
    let record = unpaid(State::Closed, &paid(1, at(MIDNIGHT - 9 * SECOND), at(MIDNIGHT + HOUR)));
    let rows = [
        bill_row(Kind::Charge, &record, record.created_at),
        bill_row(Kind::Reversal, &record, record.at),
    ];
    assert_eq!(World::of(&[&record], &rows).classes(), []);
    assert_eq!(World::of(&[&record], &rows).without_bill(0).classes(), []);
    assert_eq!(World::of(&[&record], &rows).without_bill(1).classes(), [(0, Class::Undecided)]);
    assert_eq!(World::of(&[&record], &rows[..1]).classes(), [(0, Class::State)]);
}

#[test]
fn a_delayed_charge_is_expected_in_a_bill_between_its_request_and_its_outcome() {
    let requested = at(MIDNIGHT - HOUR);
    for (executed, learnt) in [(24, 24), (24, 36), (36, 36)] {
        let record = paid(1, requested, requested + learnt * HOUR);
        let refunded = refund(Of::Refund, &record, record.at, record.at);
        let rows = [
            bill_row(Kind::Charge, &record, requested + executed * HOUR),
            bill_row(Kind::Refund, &refunded, record.at),
        ];
        assert_eq!(World::of(&[&record, &refunded], &rows).classes(), []);
        let last = if learnt == 24 { 1 } else { 2 };
        assert_eq!(World::of(&[&record], &[]).classes(), [(last, Class::OnlyHere)]);
        let waiting = BookRecord { at: requested, ..unpaid(State::Processing, &record) };
        assert_eq!(World::of(&[&waiting], &[]).classes(), []);
        let billed = if executed == 24 { 1 } else { 2 };
        assert_eq!(World::of(&[&waiting], &rows[..1]).classes(), [(billed, Class::Open)]);
    }
}

#[test]
fn many_delayed_charges_that_are_booked_after_their_bills_day_are_all_found() {
    let mut world = World::default();
    for payment in 0..3 * LOOKUPS_MAX as u64 {
        let record = paid(payment, at(MIDNIGHT - HOUR), at(MIDNIGHT + 35 * HOUR));
        world.add(&[&record], &[bill_row(Kind::Charge, &record, at(MIDNIGHT + 23 * HOUR))]);
    }
    assert_eq!(world.classes(), []);
    let sums = [0, 1, 2].map(|day| {
        let mut comparison = world.compare(DAY.plus(day), true);
        comparison.check_fees(&[]);
        let billed = comparison.sums().get("M000001").map_or(0, |it| it.payments);
        (billed, comparison.book_totals().payments)
    });
    assert_eq!(sums, [(0, 0), (300, 0), (0, 300)]);
}

#[test]
fn a_refund_is_checked_once_it_is_final() {
    let record = paid(1, at(NOON), at(NOON));
    let done = refund(Of::Refund, &record, at(NOON + HOUR), at(3 * MIDNIGHT + NOON));
    let classes = |refund: &BookRecord, kind| {
        let rows =
            [bill_row(Kind::Charge, &record, record.at), bill_row(kind, refund, refund.created_at)];
        World::of(&[&record, refund], &rows).classes()
    };
    let open = BookRecord { at: done.created_at, ..unpaid(State::Processing, &done) };
    let failed = unpaid(State::Failed, &done);
    assert_eq!(classes(&open, Kind::RefundAccepted), [(0, Class::Open)]);
    assert_eq!(classes(&done, Kind::RefundAccepted), []);
    assert_eq!(classes(&failed, Kind::RefundAccepted), []);
    assert_eq!(classes(&failed, Kind::RefundFailed), []);
    assert_eq!(classes(&failed, Kind::Refund), [(0, Class::State)]);
    assert_eq!(classes(&done, Kind::RefundFailed), [(3, Class::State)]);
}

#[test]
fn shares_are_not_expected_on_the_bill() {
    let record = paid(1, at(NOON), at(NOON));
    for (kind, findings) in [(Of::Share, 0), (Of::Finish, 0), (Of::Refund, 1)] {
        let follow_up = refund(kind, &record, at(NOON + HOUR), at(NOON + HOUR));
        let rows = [bill_row(Kind::Charge, &record, record.at)];
        assert_eq!(World::of(&[&record, &follow_up], &rows).classes().len(), findings);
    }
}

#[test]
fn money_returned_without_our_refund_is_found_at_any_age() {
    let record = paid(1, at(NOON), at(NOON));
    let back = |kind, fen, times| {
        let back = BillRow {
            refund_no: "by-hand".into(),
            fen,
            ..bill_row(kind, &record, at(5 * MIDNIGHT + NOON))
        };
        [vec![bill_row(Kind::Charge, &record, record.at)], vec![back; times]].concat()
    };
    assert_eq!(
        World::of(&[&record], &back(Kind::Refund, 100, 1)).classes(),
        [(5, Class::OnlyThere)]
    );
    assert_eq!(World::of(&[&record], &back(Kind::Refund, 1_250, 1)).classes(), [(5, Class::State)]);
    assert_eq!(World::of(&[&record], &back(Kind::Reversal, 0, 1)).classes(), [(5, Class::State)]);
    // Somebody refunds a charge that the books do not count, once or too often.
    let (failed, found) = (unpaid(State::Failed, &record), (0, Class::State));
    let classes = |rows: Vec<_>| World::of(&[&failed], &rows).classes();
    assert_eq!(classes(back(Kind::Refund, 1_250, 1)), [found]);
    assert_eq!(classes(back(Kind::Refund, 1_250, 2)), [found, (5, Class::Twice)]);
}

#[test]
fn records_count_only_for_the_account_that_got_the_money() {
    let record = paid(1, at(NOON), at(NOON));
    let classes = |account: Option<&str>, sub_merchant: &str, channels: &[u16]| {
        let billed = BillRow {
            sub_merchant: sub_merchant.into(),
            ..bill_row(Kind::Charge, &record, record.at)
        };
        let record = BookRecord { account: account.map(Into::into), ..record.clone() };
        World { channels: channels.to_vec(), ..World::of(&[&record], &[billed]) }.classes()
    };
    assert_eq!(classes(Some("1900000109/77/wxa"), "77", &[]), []);
    assert_eq!(classes(None, "", &[2]), []);
    for (account, sub_merchant, channels) in [
        (Some("1900000109/77"), "78", &[][..]),
        (Some("1900000109"), "77", &[]),
        (Some("19000001090"), "", &[]),
        (None, "", &[]),
        (None, "", &[3]),
    ] {
        assert_eq!(classes(account, sub_merchant, channels), [(0, Class::Account)], "{account:?}");
    }
}

#[test]
fn a_missing_row_is_undecided_until_the_day_is_over() {
    let mut world = World::of(&[&paid(1, at(NOON), at(NOON))], &[]);
    assert_eq!(world.compare(DAY, false).counts(), &[(Class::Undecided, 1)].into());
}

#[test]
fn many_late_refunds_are_found_without_a_lookup_for_each() {
    let mut world = World::default();
    for payment in 0..3 * LOOKUPS_MAX as u64 {
        let ended = at((1 + payment % 2) * MIDNIGHT + NOON);
        let late = refund(Of::Refund, &paid(payment, 0, 0), at(NOON), ended);
        world.add(&[&late], &[bill_row(Kind::RefundAccepted, &late, at(NOON))]);
    }
    assert_eq!(world.compare(DAY, true).counts(), &BTreeMap::new());
    assert_eq!(world.books.lookups, 0);
}

#[test]
fn many_payments_of_another_account_are_not_taken_for_unknown_ones() {
    let (mut world, count) = (World::default(), 2 * LOOKUPS_MAX as u64);
    for payment in 0..count {
        let record =
            BookRecord { account: Some("2021".into()), ..paid(payment, at(NOON), at(NOON)) };
        world.add(&[&record], &[bill_row(Kind::Charge, &record, record.at)]);
    }
    assert_eq!(world.compare(DAY, true).counts(), &[(Class::Account, count)].into());
}

#[test]
fn many_payments_that_move_to_another_account_at_midnight_are_no_difference() {
    let mut world = World::default();
    let times = [0, 1, 20, 30].map(|it| at(MIDNIGHT - 9 * SECOND + it * SECOND));
    for payment in 0..2 * LOOKUPS_MAX as u64 {
        Scenario { variant: 7, times, account: ACCOUNT, channel: 2 }
            .add_matching(payment, &mut world);
    }
    assert_eq!(world.classes(), []);
}

#[test]
fn many_manual_refunds_of_old_charges_are_no_difference() {
    let mut world = World::default();
    for payment in 0..2 * LOOKUPS_MAX as u64 {
        let then = at(NOON) - payment % 90 * MIDNIGHT;
        let record = unpaid(State::Failed, &paid(payment, then, then));
        let back = bill_row(Kind::Refund, &record, at(5 * MIDNIGHT + NOON));
        world.add(&[&record], &[bill_row(Kind::Charge, &record, record.at), back]);
    }
    assert_eq!(world.compare(DAY.plus(5), true).counts(), &BTreeMap::new());
}

#[test]
fn an_incomplete_search_is_reported() {
    let unknown = |payment| bill_row(Kind::Charge, &paid(payment, 0, 0), at(NOON));
    let rows = Vec::from_iter((0..LOOKUPS_MAX as u64 + 7).map(unknown));
    let remark = |rows| World::of(&[], rows).compare(DAY, true).remark();
    assert_eq!(remark(&rows[7..]), None);
    assert!(remark(&rows).unwrap().contains(": 7 of them"));
}

#[test]
fn every_duplicate_row_is_reported() {
    let record = paid(1, at(NOON), at(NOON));
    let mut world = World::of(&[&record], &vec![bill_row(Kind::Charge, &record, record.at); 3_000]);
    assert_eq!(world.compare(DAY, true).counts(), &[(Class::Twice, 2_999)].into());
}

#[test]
fn the_fingerprint_follows_the_differences_and_not_their_order() {
    let rows = [1, 2, 3].map(|it| bill_row(Kind::Charge, &paid(it, 0, 0), at(NOON)));
    let print = |order: &[usize]| {
        let rows: Vec<_> = order.iter().map(|at| rows[*at].clone()).collect();
        World::of(&[], &rows).compare(DAY, true).fingerprint(false)
    };
    assert_eq!(print(&[0, 1]), print(&[1, 0]));
    assert_ne!(print(&[0, 1]), print(&[0, 2]));
}

/// What happens to one payment, and when.
#[derive(Clone, Debug)]
struct Scenario {
    variant: u8,
    /// Four times, in ascending order.
    times: [u64; 4],
    account: &'static str,
    channel: u16,
}

const VARIANTS: u8 = 11;

fn scenario() -> impl Strategy<Value = Scenario> {
    let begin = prop_oneof![0..MIDNIGHT, MIDNIGHT - 400 * SECOND..MIDNIGHT + 400 * SECOND];
    let pause = || prop_oneof![3 => 0..60 * SECOND, 1 => 0..900 * SECOND, 1 => 0..2 * MIDNIGHT];
    let account = prop::sample::select(&[ACCOUNT, "1900000109/77", "1900000109/78/wxa"][..]);
    (0..VARIANTS, begin, [pause(), pause(), pause()], account, 2..4_u16).prop_map(
        |(plot, begin, [a, b, c], account, channel)| {
            let times = [0, a, a + b, a + b + c].map(|since| at(begin + since));
            Scenario { variant: plot, times, account, channel }
        },
    )
}

impl Scenario {
    fn record(&self, payment: u64) -> BookRecord {
        let record = paid(payment, self.times[0], self.times[1]);
        BookRecord { account: Some(self.account.into()), channel: Some(self.channel), ..record }
    }

    /// Adds records and bill rows that agree.
    fn add_matching(&self, payment: u64, world: &mut World) {
        let ([_, t1, t2, t3], record) = (self.times, self.record(payment));
        let (charged, last) =
            (bill_row(Kind::Charge, &record, t1), BookRecord { at: t3, ..record.clone() });
        let back = |kind| refund(kind, &record, t2, t3);
        let undone = [charged.clone(), bill_row(Kind::Reversal, &record, t2)];
        let second = BookRecord { charge_no: Some(charge(payment, 2)), ..last.clone() };
        let elsewhere =
            |record: &BookRecord| BookRecord { account: Some("2021".into()), ..record.clone() };
        match self.variant {
            0 => world.add(&[&record], &[charged]),
            1 => world.add(
                &[&unpaid(State::Failed, &record), &elsewhere(&paid(payment + 500, t1, t1))],
                &[],
            ),
            // WeChat Pay bills a refund when it accepts it, and Alipay when it has made it.
            2 => world.add(
                &[&record, &back(Of::Refund)],
                &[charged, bill_row(Kind::RefundAccepted, &back(Of::Refund), t2)],
            ),
            3 => world.add(
                &[&record, &back(Of::Refund)],
                &[charged, bill_row(Kind::Refund, &back(Of::Refund), t3)],
            ),
            4 => world.add(&[&unpaid(State::Closed, &last)], &undone),
            5 => world.add(
                &[&unpaid(State::Closed, &last)],
                &[charged, bill_row(Kind::Refund, &record, t2)],
            ),
            6 => world
                .add(&[&second], &[&undone[..], &[bill_row(Kind::Charge, &second, t3)]].concat()),
            7 => world.add(&[&elsewhere(&second)], &undone),
            8 => {
                let rows = [
                    bill_row(Kind::Charge, &record, t2),
                    bill_row(Kind::Refund, &back(Of::Orphan), t3),
                ];
                world.add(&[&unpaid(State::Failed, &record), &back(Of::Orphan)], &rows);
            }
            9 => {
                let (closed, reversal) =
                    (BookRecord { state: State::Closed, ..last }, back(Of::Reversal));
                world.add(&[&closed, &reversal], &[charged, bill_row(Kind::Refund, &reversal, t2)]);
            }
            _ => {
                let foreign = BillRow { charge_no: format!("TILL-{payment}"), ..charged.clone() };
                let open = BookRecord { at: record.created_at, ..unpaid(State::Manual, &record) };
                world.add(&[&open], &[charged, foreign]);
            }
        }
    }

    /// Adds records and bill rows that disagree. Returns the expected difference.
    fn plant_difference(&self, payment: u64, world: &mut World) -> (Class, String) {
        let ([_, t1, t2, t3], record) = (self.times, self.record(payment));
        let (charged, back) =
            (bill_row(Kind::Charge, &record, t1), refund(Of::Refund, &record, t2, t3));
        let (refunded, second) =
            (bill_row(Kind::Refund, &back, t2), charge(payment, 2).to_string());
        let (class, records, rows) = match self.variant {
            0 => (Class::OnlyHere, vec![record], vec![]),
            1 => (Class::OnlyHere, vec![record, back], vec![charged.clone()]),
            2 => (Class::OnlyThere, vec![], vec![charged.clone()]),
            3 => (Class::OnlyThere, vec![record], vec![charged.clone(), refunded.clone()]),
            4 => (
                Class::OnlyThere,
                vec![record],
                vec![charged.clone(), BillRow { charge_no: second.clone(), ..charged.clone() }],
            ),
            5 => (Class::Amount, vec![record], vec![BillRow { fen: 1_249, ..charged.clone() }]),
            6 => (
                Class::Amount,
                vec![record, back],
                vec![charged.clone(), BillRow { fen: 251, ..refunded.clone() }],
            ),
            7 => (Class::State, vec![unpaid(State::Closed, &record)], vec![charged.clone()]),
            8 => (
                Class::State,
                vec![record.clone()],
                vec![charged.clone(), bill_row(Kind::Reversal, &record, t3)],
            ),
            9 if t3 % 2 == 0 => (
                Class::Twice,
                vec![record],
                vec![charged.clone(), BillRow { at: t3, ..charged.clone() }],
            ),
            9 => (
                Class::State,
                vec![BookRecord { at: t3, ..record.clone() }],
                vec![charged.clone(), bill_row(Kind::Reversal, &record, t2)],
            ),
            _ => (
                Class::Twice,
                vec![record, back],
                vec![charged.clone(), refunded.clone(), BillRow { at: t3, ..refunded.clone() }],
            ),
        };
        world.add(&records.iter().collect::<Vec<_>>(), &rows);
        match self.variant {
            1 | 3 | 6 | 10 => (class, refunded.refund_no),
            4 => (class, second),
            _ => (class, charged.charge_no),
        }
    }
}

proptest! {
    /// With no fault planted, this is a clean day.
    #[test]
    fn each_planted_difference_is_found_once_and_no_other(
        clean in prop::collection::vec(scenario(), 0..20),
        planted in prop::collection::vec(scenario(), 0..4),
        skew_ms in -(MAX_SKEW_MS as i64)..=MAX_SKEW_MS as i64,
    ) {
        let mut world = World::default();
        clean.iter().zip(0..).for_each(|(story, payment)| story.add_matching(payment, &mut world));
        let planted = planted.iter().zip(100..).map(|(story, payment)| story.plant_difference(payment, &mut world));
        let mut expected: Vec<_> = planted.collect();
        for row in &mut world.provider.rows {
            row.at = row.at.saturating_add_signed(skew_ms);
        }
        let (mut found, listed): (Vec<_>, Vec<_>) = world
            .findings()
            .into_iter()
            .map(|(_, finding)| (finding.class, finding.id))
            .partition(|(class, _)| class.is_difference());
        found.sort();
        expected.sort();
        prop_assert_eq!(found, expected);
        let open = clean.iter().filter(|story| story.variant == VARIANTS - 1).count();
        let count = |class| listed.iter().filter(|it| it.0 == class).count();
        prop_assert_eq!([Class::Open, Class::Foreign, Class::Undecided].map(count), [open, open, 0]);
    }
}

#[test]
fn the_bridge_names_why_the_totals_of_a_correct_day_differ() {
    let late = paid(1, at(MIDNIGHT - SECOND), at(MIDNIGHT + SECOND));
    let closed = unpaid(State::Closed, &paid(2, at(NOON), at(NOON)));
    let mut world = World::of(&[&late], &[bill_row(Kind::Charge, &late, late.created_at)]);
    world
        .add(&[&closed], &[Kind::Charge, Kind::Reversal].map(|it| bill_row(it, &closed, at(NOON))));
    assert_eq!(world.classes(), []);
    let mut bridge = |day| {
        Vec::from_iter(world.compare(day, true).bridge().map(|it| (it.cause, it.paid, it.refunded)))
    };
    assert_eq!(
        bridge(DAY),
        [(Cause::BookedOnAnotherDay, -1_250, 0), (Cause::Reversed, -1_250, -1_250)]
    );
    assert_eq!(bridge(DAY.plus(1)), [(Cause::BilledOnAnotherDay, 1_250, 0)]);
}

#[test]
fn the_list_of_a_restore_gives_a_reference_only_to_its_own_charge() {
    let first = paid(1, at(NOON), at(NOON));
    let second = BookRecord { charge_no: Some(charge(1, 2)), ..first.clone() };
    let mut world = World::of(&[], &[&first, &second].map(|it| bill_row(Kind::Charge, it, it.at)));
    let mut day = Comparison::new(world.compare(DAY, true).scope.clone(), DAY);
    world.provider.read(DAY, true, &mut |entry| {
        let reference = format!("line{}", entry.line);
        day.add(&Entry { reference: reference.as_bytes(), ..*entry });
    });
    day.run(&mut world.books, at(9 * MIDNIGHT), true, &mut world.provider).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    day.append_lost(&day.scope, &mut LostFile::open(file.path()).unwrap()).unwrap();
    let list = std::fs::read_to_string(file.path()).unwrap();
    for (attempt, reference) in [(1, "line2"), (2, "")] {
        let row = format!("charge,{},1250,CNY,{reference},", charge(1, attempt));
        assert!(list.contains(&row), "{list}");
    }
}
