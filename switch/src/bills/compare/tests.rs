//! Comparisons in a small world: books, and a service that bills the same events by its own clock.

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

/// So many milliseconds after [`DAY`] began.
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
pub(in crate::bills) fn paid(payment: u64, created_at: u64, at: u64) -> Line {
    Line {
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
        tags: None,
        block: None,
    }
}

fn unpaid(state: State, line: &Line) -> Line {
    Line { state, moved: 0, net: 0, ..line.clone() }
}

/// The successful refund of a payment; a merchant's is over 2.50 yuan.
fn refund(kind: Of, of: &Line, created_at: u64, at: u64) -> Line {
    let digest = digest(of.transaction_id.sequence());
    let (number, moved) = match kind {
        Of::Reversal => (channel_number(&digest, NumberKind::Reversal, 1), of.amount),
        Of::Orphan => (channel_number(&digest, NumberKind::Orphan, 1), of.amount),
        _ => (hashed_refund_number(&digest, &OutRefundNo::parse(b"r-1").unwrap()), 250),
    };
    let (state, refund_no) = (State::Success, Some(number));
    Line { kind, at, created_at, ordinal: 1, state, amount: moved, moved, refund_no, ..of.clone() }
}

/// A line of a bill.
#[derive(Clone, Debug)]
struct Event {
    at: u64,
    kind: Kind,
    sub_merchant: String,
    charge_no: String,
    refund_no: String,
    fen: i64,
    fee: crate::channel::bill::Fee,
}

/// What the service writes when the money of a line moves.
fn event(kind: Kind, line: &Line, at: u64) -> Event {
    let text = |number: Option<ChannelNo>| number.map(|it| it.to_string()).unwrap_or_default();
    let sub_merchant = line.account.as_deref().unwrap_or("").split('/').nth(1).unwrap_or("").into();
    let (charge_no, refund_no) = (text(line.charge_no), text(line.refund_no));
    Event {
        at,
        kind,
        sub_merchant,
        charge_no,
        refund_no,
        fen: line.amount,
        fee: Default::default(),
    }
}

/// Books in memory.
#[derive(Clone, Debug, Default)]
pub(in crate::bills) struct Lines {
    pub(in crate::bills) lines: Vec<Line>,
    pub(in crate::bills) as_of: u64,
    lookups: usize,
    accounts: Option<BTreeSet<String>>,
}

impl Ledger for Lines {
    fn accounts(&mut self) -> Result<Option<BTreeSet<String>>, String> {
        Ok(self.accounts.clone())
    }

    fn as_of(&mut self) -> Result<u64, String> {
        Ok(self.as_of)
    }

    fn namespace(&mut self) -> Result<Namespace, String> {
        Ok(self.lines.iter().find_map(namespace_of).unwrap_or_default())
    }

    fn lines(&mut self, filter: &Filter, each: &mut dyn FnMut(&Line)) -> Result<(), String> {
        self.lookups += usize::from(filter.reference.is_some());
        self.lines.iter().filter(|line| filter.matches(line)).for_each(each);
        Ok(())
    }
}

#[derive(Clone, Debug, Default)]
struct Service {
    events: Vec<Event>,
    missing: Vec<Day>,
}

impl OtherBills for Service {
    fn read(&mut self, day: Day, _: bool, each: &mut dyn FnMut(&Entry<'_>)) -> bool {
        let of_day = self.events.iter().filter(|event| LAYOUT.day_of(event.at) == day);
        for (event, line) in of_day.zip(2..) {
            each(&Entry {
                line,
                second: ((event.at - LAYOUT.start_ms(day)) / SECOND) as u32,
                kind: event.kind,
                step: None,
                sub_merchant: event.sub_merchant.as_bytes(),
                charge_no: event.charge_no.as_bytes(),
                refund_no: event.refund_no.as_bytes(),
                order: &[],
                reference: &[],
                fen: event.fen,
                fee: event.fee,
            });
        }
        !self.missing.contains(&day)
    }
}

#[derive(Clone, Debug, Default)]
struct World {
    books: Lines,
    service: Service,
    channels: Vec<u16>,
}

impl World {
    fn of(lines: &[&Line], events: &[Event]) -> Self {
        let mut world = Self::default();
        world.add(lines, events);
        world
    }

    fn add(&mut self, lines: &[&Line], events: &[Event]) {
        self.books.lines.extend(lines.iter().copied().cloned());
        self.service.events.extend_from_slice(events);
    }

    fn compare(&mut self, day: Day, is_over: bool) -> Comparison {
        let (name, signers) = (ACCOUNT.to_owned(), vec![ACCOUNT.to_owned()]);
        let scope =
            Scope { layout: &LAYOUT, name, signers, channels: self.channels.clone(), csv: None };
        let mut comparison = Comparison::new(scope, day);
        self.service.read(day, true, &mut |entry| comparison.add(entry));
        comparison.run(&mut self.books, (at(10 * 24 * HOUR), is_over), &mut self.service).unwrap();
        self.assert_bridged(day, &comparison);
        comparison
    }

    /// Holds for every comparison in these tests.
    fn assert_bridged(&self, day: Day, comparison: &Comparison) {
        let [mut billed, mut booked] = [[0; 2]; 2];
        let events = self.service.events.iter().filter(|it| LAYOUT.day_of(it.at) == day);
        for event in events.filter(|it| it.kind != Kind::Other) {
            billed[usize::from(event.kind != Kind::Charge)] += i128::from(event.fen);
        }
        let lines = self.books.lines.iter().filter(|it| LAYOUT.day_of(it.at) == day);
        let lines = lines.filter(|it| !matches!(it.kind, Of::Share | Of::Finish));
        for line in lines.filter(|it| it.state.is_final() && comparison.scope.covers(it)) {
            booked[usize::from(line.kind != Of::Payment)] += i128::from(line.moved);
        }
        let bridged = comparison.bridge().fold(billed, |[a, b], it| [a + it.paid, b + it.refunded]);
        let Moved { paid, refunded, .. } = comparison.moved();
        assert_eq!([bridged, [paid, refunded]], [booked; 2]);
        let blames = comparison.bridge().any(|it| it.cause == Cause::Differences);
        assert!(!blames || comparison.differences() > 0);
    }

    /// The findings of all days, each with its day's distance from [`DAY`].
    fn findings(&mut self) -> Vec<(i32, Finding)> {
        let days = (-2..9).filter(|day| !self.service.missing.contains(&DAY.plus(*day)));
        let mut all = Vec::new();
        for day in days.collect::<Vec<_>>() {
            all.extend(self.compare(DAY.plus(day), true).findings().map(|it| (day, it)));
        }
        all
    }

    fn classes(&mut self) -> Vec<(i32, Class)> {
        self.findings().into_iter().map(|(day, finding)| (day, finding.class)).collect()
    }

    fn without(mut self, day: i32) -> Self {
        self.service.missing.push(DAY.plus(day));
        self
    }
}

const NOON: u64 = 12 * HOUR;
const MIDNIGHT: u64 = 24 * HOUR;

#[test]
fn findings_say_what_differs_and_what_to_do_next() {
    let [one, two, three] = [1, 2, 3].map(|payment| paid(payment, at(NOON), at(NOON)));
    let dearer = Event { fen: 1_251, ..event(Kind::Charge, &two, at(NOON)) };
    let mut world = World::of(&[&one, &two], &[dearer, event(Kind::Charge, &three, at(NOON))]);
    let said = |(_, it): (_, Finding)| {
        format!("{} {} {:?}: {} {}", it.class.name(), it.number, it.line, it.text, it.next.unwrap())
    };
    assert_eq!(
        world.findings().into_iter().map(said).collect::<Vec<_>>(),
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
    let moved = world.compare(DAY, true).moved();
    assert_eq!(moved, Moved { payments: 2, paid: 2_500, refunds: 0, refunded: 0 });
}

#[test]
fn a_line_at_midnight_waits_for_the_bills_that_may_have_it() {
    let line = paid(1, at(MIDNIGHT - 2 * SECOND), at(MIDNIGHT - SECOND));
    assert_eq!(World::of(&[&line], &[]).classes(), [(1, Class::OnlyHere)]);
    let findings = World::of(&[&line], &[]).without(0).findings();
    let [(1, Finding { class: Class::Undecided, next, .. })] = &findings[..] else {
        panic!("{findings:?}")
    };
    assert!(next.as_ref().unwrap().ends_with("--account 1900000109 --day 2026-12-17"));
    let [early, late] = [0, 2].map(|it| event(Kind::Charge, &line, line.at + it * SECOND));
    assert_eq!(World::of(&[&line], std::slice::from_ref(&late)).without(0).classes(), []);
    assert_eq!(World::of(&[&line], &[early, late]).classes(), [(1, Class::Twice)]);
}

#[test]
fn a_charge_at_midnight_waits_for_its_reversal() {
    let line = unpaid(State::Closed, &paid(1, at(MIDNIGHT - 9 * SECOND), at(MIDNIGHT + HOUR)));
    let events =
        [event(Kind::Charge, &line, line.created_at), event(Kind::Reversal, &line, line.at)];
    assert_eq!(World::of(&[&line], &events).classes(), []);
    assert_eq!(World::of(&[&line], &events).without(0).classes(), []);
    assert_eq!(World::of(&[&line], &events).without(1).classes(), [(0, Class::Undecided)]);
    assert_eq!(World::of(&[&line], &events[..1]).classes(), [(0, Class::State)]);
}

#[test]
fn a_refund_is_judged_when_it_has_ended() {
    let line = paid(1, at(NOON), at(NOON));
    let done = refund(Of::Refund, &line, at(NOON + HOUR), at(3 * MIDNIGHT + NOON));
    let classes = |refund: &Line, kind| {
        let events = [event(Kind::Charge, &line, line.at), event(kind, refund, refund.created_at)];
        World::of(&[&line, refund], &events).classes()
    };
    let open = Line { at: done.created_at, ..unpaid(State::Processing, &done) };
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
    let line = paid(1, at(NOON), at(NOON));
    for (kind, findings) in [(Of::Share, 0), (Of::Finish, 0), (Of::Refund, 1)] {
        let follow_up = refund(kind, &line, at(NOON + HOUR), at(NOON + HOUR));
        let events = [event(Kind::Charge, &line, line.at)];
        assert_eq!(World::of(&[&line, &follow_up], &events).classes().len(), findings);
    }
}

#[test]
fn money_that_goes_back_without_a_refund_of_ours_is_found_at_any_age() {
    let line = paid(1, at(NOON), at(NOON));
    let back = |kind, fen, times| {
        let back = Event {
            refund_no: "by-hand".into(),
            fen,
            ..event(kind, &line, at(5 * MIDNIGHT + NOON))
        };
        [vec![event(Kind::Charge, &line, line.at)], vec![back; times]].concat()
    };
    assert_eq!(World::of(&[&line], &back(Kind::Refund, 100, 1)).classes(), [(5, Class::OnlyThere)]);
    assert_eq!(World::of(&[&line], &back(Kind::Refund, 1_250, 1)).classes(), [(5, Class::State)]);
    assert_eq!(World::of(&[&line], &back(Kind::Reversal, 0, 1)).classes(), [(5, Class::State)]);
    // Somebody mends a charge that nobody counts, once or too often.
    let (failed, found) = (unpaid(State::Failed, &line), (0, Class::State));
    let classes = |events: Vec<_>| World::of(&[&failed], &events).classes();
    assert_eq!(classes(back(Kind::Refund, 1_250, 1)), [found]);
    assert_eq!(classes(back(Kind::Refund, 1_250, 2)), [found, (5, Class::Twice)]);
}

#[test]
fn lines_count_only_for_the_account_that_got_the_money() {
    let line = paid(1, at(NOON), at(NOON));
    let classes = |account: Option<&str>, sub_merchant: &str, channels: &[u16]| {
        let billed =
            Event { sub_merchant: sub_merchant.into(), ..event(Kind::Charge, &line, line.at) };
        let line = Line { account: account.map(Into::into), ..line.clone() };
        World { channels: channels.to_vec(), ..World::of(&[&line], &[billed]) }.classes()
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
fn a_bill_of_a_day_that_is_not_over_lacks_nothing() {
    let mut world = World::of(&[&paid(1, at(NOON), at(NOON))], &[]);
    assert_eq!(world.compare(DAY, false).counts(), &[(Class::Undecided, 1)].into());
}

#[test]
fn many_late_refunds_are_found_without_a_question_for_each() {
    let mut world = World::default();
    for payment in 0..3 * LOOKUPS_MAX as u64 {
        let ended = at((1 + payment % 2) * MIDNIGHT + NOON);
        let late = refund(Of::Refund, &paid(payment, 0, 0), at(NOON), ended);
        world.add(&[&late], &[event(Kind::RefundAccepted, &late, at(NOON))]);
    }
    assert_eq!(world.compare(DAY, true).counts(), &BTreeMap::new());
    assert_eq!(world.books.lookups, 0);
}

#[test]
fn many_payments_of_another_account_are_not_taken_for_unknown_ones() {
    let (mut world, count) = (World::default(), 2 * LOOKUPS_MAX as u64);
    for payment in 0..count {
        let line = Line { account: Some("2021".into()), ..paid(payment, at(NOON), at(NOON)) };
        world.add(&[&line], &[event(Kind::Charge, &line, line.at)]);
    }
    assert_eq!(world.compare(DAY, true).counts(), &[(Class::Account, count)].into());
}

#[test]
fn many_payments_that_move_to_another_account_at_midnight_are_no_difference() {
    let mut world = World::default();
    let times = [0, 1, 20, 30].map(|it| at(MIDNIGHT - 9 * SECOND + it * SECOND));
    for payment in 0..2 * LOOKUPS_MAX as u64 {
        Story { plot: 7, times, account: ACCOUNT, channel: 2 }.tell(payment, &mut world);
    }
    assert_eq!(world.classes(), []);
}

#[test]
fn many_old_charges_that_are_given_back_by_hand_are_no_difference() {
    let mut world = World::default();
    for payment in 0..2 * LOOKUPS_MAX as u64 {
        let then = at(NOON) - payment % 90 * MIDNIGHT;
        let line = unpaid(State::Failed, &paid(payment, then, then));
        let back = event(Kind::Refund, &line, at(5 * MIDNIGHT + NOON));
        world.add(&[&line], &[event(Kind::Charge, &line, line.at), back]);
    }
    assert_eq!(world.compare(DAY.plus(5), true).counts(), &BTreeMap::new());
}

#[test]
fn a_search_that_is_cut_short_says_so() {
    let unknown = |payment| event(Kind::Charge, &paid(payment, 0, 0), at(NOON));
    let events = Vec::from_iter((0..LOOKUPS_MAX as u64 + 7).map(unknown));
    let remark = |events| World::of(&[], events).compare(DAY, true).remark();
    assert_eq!(remark(&events[7..]), None);
    assert!(remark(&events).unwrap().contains(": 7 of them"));
}

#[test]
fn a_number_on_very_many_lines_is_listed_on_each() {
    let line = paid(1, at(NOON), at(NOON));
    let mut world = World::of(&[&line], &vec![event(Kind::Charge, &line, line.at); 3_000]);
    assert_eq!(world.compare(DAY, true).counts(), &[(Class::Twice, 2_999)].into());
}

#[test]
fn the_fingerprint_follows_the_differences_and_not_their_order() {
    let events = [1, 2, 3].map(|it| event(Kind::Charge, &paid(it, 0, 0), at(NOON)));
    let print = |order: &[usize]| {
        let events: Vec<_> = order.iter().map(|at| events[*at].clone()).collect();
        World::of(&[], &events).compare(DAY, true).fingerprint(false)
    };
    assert_eq!(print(&[0, 1]), print(&[1, 0]));
    assert_ne!(print(&[0, 1]), print(&[0, 2]));
}

/// What happens to one payment, and when.
#[derive(Clone, Debug)]
struct Story {
    plot: u8,
    /// Four moments in their order.
    times: [u64; 4],
    account: &'static str,
    channel: u16,
}

const PLOTS: u8 = 11;

fn story() -> impl Strategy<Value = Story> {
    let begin = prop_oneof![0..MIDNIGHT, MIDNIGHT - 400 * SECOND..MIDNIGHT + 400 * SECOND];
    let pause = || prop_oneof![3 => 0..60 * SECOND, 1 => 0..900 * SECOND, 1 => 0..2 * MIDNIGHT];
    let account = prop::sample::select(&[ACCOUNT, "1900000109/77", "1900000109/78/wxa"][..]);
    (0..PLOTS, begin, [pause(), pause(), pause()], account, 2..4_u16).prop_map(
        |(plot, begin, [a, b, c], account, channel)| {
            let times = [0, a, a + b, a + b + c].map(|since| at(begin + since));
            Story { plot, times, account, channel }
        },
    )
}

impl Story {
    fn line(&self, payment: u64) -> Line {
        let line = paid(payment, self.times[0], self.times[1]);
        Line { account: Some(self.account.into()), channel: Some(self.channel), ..line }
    }

    /// The lines of the books and of the bills, which agree.
    fn tell(&self, payment: u64, world: &mut World) {
        let ([_, t1, t2, t3], line) = (self.times, self.line(payment));
        let (charged, last) = (event(Kind::Charge, &line, t1), Line { at: t3, ..line.clone() });
        let back = |kind| refund(kind, &line, t2, t3);
        let undone = [charged.clone(), event(Kind::Reversal, &line, t2)];
        let second = Line { charge_no: Some(charge(payment, 2)), ..last.clone() };
        let elsewhere = |line: &Line| Line { account: Some("2021".into()), ..line.clone() };
        match self.plot {
            0 => world.add(&[&line], &[charged]),
            1 => world.add(
                &[&unpaid(State::Failed, &line), &elsewhere(&paid(payment + 500, t1, t1))],
                &[],
            ),
            // WeChat Pay bills a refund when it accepts it, and Alipay when it has made it.
            2 => world.add(
                &[&line, &back(Of::Refund)],
                &[charged, event(Kind::RefundAccepted, &back(Of::Refund), t2)],
            ),
            3 => world.add(
                &[&line, &back(Of::Refund)],
                &[charged, event(Kind::Refund, &back(Of::Refund), t3)],
            ),
            4 => world.add(&[&unpaid(State::Closed, &last)], &undone),
            5 => world
                .add(&[&unpaid(State::Closed, &last)], &[charged, event(Kind::Refund, &line, t2)]),
            6 => {
                world.add(&[&second], &[&undone[..], &[event(Kind::Charge, &second, t3)]].concat())
            }
            7 => world.add(&[&elsewhere(&second)], &undone),
            8 => {
                let events =
                    [event(Kind::Charge, &line, t2), event(Kind::Refund, &back(Of::Orphan), t3)];
                world.add(&[&unpaid(State::Failed, &line), &back(Of::Orphan)], &events);
            }
            9 => {
                let (closed, reversal) =
                    (Line { state: State::Closed, ..last }, back(Of::Reversal));
                world.add(&[&closed, &reversal], &[charged, event(Kind::Refund, &reversal, t2)]);
            }
            _ => {
                let foreign = Event { charge_no: format!("TILL-{payment}"), ..charged.clone() };
                let open = Line { at: line.created_at, ..unpaid(State::Manual, &line) };
                world.add(&[&open], &[charged, foreign]);
            }
        }
    }

    /// Lines that do not agree. Returns the difference that they make.
    fn plant(&self, payment: u64, world: &mut World) -> (Class, String) {
        let ([_, t1, t2, t3], line) = (self.times, self.line(payment));
        let (charged, back) = (event(Kind::Charge, &line, t1), refund(Of::Refund, &line, t2, t3));
        let (refunded, second) = (event(Kind::Refund, &back, t2), charge(payment, 2).to_string());
        let (class, lines, events) = match self.plot {
            0 => (Class::OnlyHere, vec![line], vec![]),
            1 => (Class::OnlyHere, vec![line, back], vec![charged.clone()]),
            2 => (Class::OnlyThere, vec![], vec![charged.clone()]),
            3 => (Class::OnlyThere, vec![line], vec![charged.clone(), refunded.clone()]),
            4 => (
                Class::OnlyThere,
                vec![line],
                vec![charged.clone(), Event { charge_no: second.clone(), ..charged.clone() }],
            ),
            5 => (Class::Amount, vec![line], vec![Event { fen: 1_249, ..charged.clone() }]),
            6 => (
                Class::Amount,
                vec![line, back],
                vec![charged.clone(), Event { fen: 251, ..refunded.clone() }],
            ),
            7 => (Class::State, vec![unpaid(State::Closed, &line)], vec![charged.clone()]),
            8 => (
                Class::State,
                vec![line.clone()],
                vec![charged.clone(), event(Kind::Reversal, &line, t3)],
            ),
            9 if t3 % 2 == 0 => (
                Class::Twice,
                vec![line],
                vec![charged.clone(), Event { at: t3, ..charged.clone() }],
            ),
            9 => (
                Class::State,
                vec![Line { at: t3, ..line.clone() }],
                vec![charged.clone(), event(Kind::Reversal, &line, t2)],
            ),
            _ => (
                Class::Twice,
                vec![line, back],
                vec![charged.clone(), refunded.clone(), Event { at: t3, ..refunded.clone() }],
            ),
        };
        world.add(&lines.iter().collect::<Vec<_>>(), &events);
        match self.plot {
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
        clean in prop::collection::vec(story(), 0..20),
        planted in prop::collection::vec(story(), 0..4),
        skew_ms in -(SLACK_MS as i64)..=SLACK_MS as i64,
    ) {
        let mut world = World::default();
        clean.iter().zip(0..).for_each(|(story, payment)| story.tell(payment, &mut world));
        let planted = planted.iter().zip(100..).map(|(story, payment)| story.plant(payment, &mut world));
        let mut expected: Vec<_> = planted.collect();
        for event in &mut world.service.events {
            event.at = event.at.saturating_add_signed(skew_ms);
        }
        let (mut found, listed): (Vec<_>, Vec<_>) = world
            .findings()
            .into_iter()
            .map(|(_, finding)| (finding.class, finding.number))
            .partition(|(class, _)| class.is_difference());
        found.sort();
        expected.sort();
        prop_assert_eq!(found, expected);
        let open = clean.iter().filter(|story| story.plot == PLOTS - 1).count();
        let count = |class| listed.iter().filter(|it| it.0 == class).count();
        prop_assert_eq!([Class::Open, Class::Foreign, Class::Undecided].map(count), [open, open, 0]);
    }
}

#[test]
fn the_bridge_names_why_the_totals_of_a_correct_day_differ() {
    let late = paid(1, at(MIDNIGHT - SECOND), at(MIDNIGHT + SECOND));
    let closed = unpaid(State::Closed, &paid(2, at(NOON), at(NOON)));
    let mut world = World::of(&[&late], &[event(Kind::Charge, &late, late.created_at)]);
    world.add(&[&closed], &[Kind::Charge, Kind::Reversal].map(|it| event(it, &closed, at(NOON))));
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
    let second = Line { charge_no: Some(charge(1, 2)), ..first.clone() };
    let mut world = World::of(&[], &[&first, &second].map(|it| event(Kind::Charge, it, it.at)));
    let mut day = Comparison::new(world.compare(DAY, true).scope.clone(), DAY);
    world.service.read(DAY, true, &mut |entry| {
        let reference = format!("line{}", entry.line);
        day.add(&Entry { reference: reference.as_bytes(), ..*entry });
    });
    day.run(&mut world.books, (at(9 * MIDNIGHT), true), &mut world.service).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    day.append_lost(&day.scope, &mut LostFile::open(file.path()).unwrap()).unwrap();
    let list = std::fs::read_to_string(file.path()).unwrap();
    for (attempt, reference) in [(1, "line2"), (2, "")] {
        let row = format!("charge,{},1250,CNY,{reference},", charge(1, attempt));
        assert!(list.contains(&row), "{list}");
    }
}
