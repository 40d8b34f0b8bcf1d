//! For each rule, the auditor must catch falsified evidence, and pass correct evidence.

mod accounts;
mod adopted;
mod books;
mod cards;
mod events;
mod ids;
mod late;
mod lifecycle;
mod rare;
mod several_sites;
mod tombstones;

use super::EventsDue;
use super::auditor::Auditor;
use super::auditor::responses::Run;
use super::limits::Limits;
use super::log::{DumpLine, Ending, Fact, Mode, Status};
use super::table::{Cancel, State};
use loadgen_common::outbound_id::OutboundId;
use loadgen_load::acks::{Ack, flag};
use loadgen_load::plan::{Op, Params, Plan};
use loadgen_load::testing::{all_kinds, params};
use loadgen_simulators::native::book::Entry;
use protocol::channel::{ChannelStatus, charge_number, kind};
use protocol::code::{Code, OrderState, RefundState};
use protocol::id::TransactionId;

const AT_US: u64 = 1_000_000_000;

/// Builds the evidence about one payment and its refund: log, ledger and acknowledgements.
struct Scenario {
    run: Run,
    auditor: Auditor,
    records: u64,
    mode: Mode,
    adopted: Option<u8>,
    /// The plan's indexes of the refund request and of its payment.
    refund: u64,
    k: u64,
}

impl Scenario {
    fn new() -> Self {
        Self::of(params())
    }

    fn of(params: Params) -> Self {
        let run = Run::new(Plan::new(params).unwrap()).unwrap();
        let refund = (0..10_000).find(|n| run.plan.op(*n) == Op::Refund).unwrap();
        let k = run.plan.target(refund);
        Self {
            run,
            auditor: Auditor::default(),
            records: 0,
            mode: Mode::Charge,
            adopted: None,
            refund,
            k,
        }
    }

    /// A payment that log and ledger show as paid by its first attempt, not yet acknowledged.
    fn paid() -> Self {
        let mut test = Self::new();
        test.begin();
        test.end(1, Ending::Succeeded, false);
        test.charge(1, ChannelStatus::Success, test.amount());
        test
    }

    fn amount(&self) -> i64 {
        self.run.plan.amount(self.k).minor()
    }

    fn refund_amount(&self) -> i64 {
        self.run.plan.refund_amount(self.refund, self.k).minor()
    }

    fn record(&mut self, fact: Fact<'_>) {
        self.records += 1;
        let (index, at_us) = (self.records, AT_US + self.records);
        let line = DumpLine {
            shard: 2,
            index,
            term: 1,
            record: 0,
            at_us,
            sequence: 1,
            fact,
            has_card_number: false,
            account: "",
            trace: 0,
        };
        self.auditor.check_record(&line);
    }

    fn begin(&mut self) {
        self.begin_as(1, None);
    }

    /// Begins the payment as `sequence`, with its correct charge ID unless one is given.
    fn begin_as(&mut self, sequence: u64, charge_no: Option<&str>) {
        let mch_id = *self.run.merchant(self.k);
        let out_trade_no = self.run.plan.out_trade_no(self.k);
        let own = charge_number(&self.run.digest(self.k), self.adopted.unwrap_or(1));
        let fact = Fact::Begin {
            mode: self.mode,
            mch_id: mch_id.as_str(),
            out_trade_no: out_trade_no.as_str(),
            charge_no: charge_no.unwrap_or(own.as_str()),
            amount: self.amount(),
            currency: "CNY",
            expire_ms: 0,
            after_cancel: false,
            is_try: false,
            is_direct: false,
            adopted: self.adopted,
        };
        self.records += 1;
        let index = self.records;
        let at_us = AT_US;
        let line = DumpLine {
            shard: 2,
            index,
            term: 1,
            record: 0,
            at_us,
            sequence,
            fact,
            has_card_number: false,
            account: "",
            trace: 0,
        };
        self.auditor.check_record(&line);
    }

    fn digest(&self) -> [u8; 16] {
        self.run.digest(self.k)
    }

    fn end(&mut self, attempt: u8, ending: Ending, retries: bool) {
        self.record(Fact::End { attempt, ending, retries, logged: State::None });
    }

    fn begin_refund(&mut self, ordinal: u8, amount: i64, id: &str) {
        self.record(Fact::Refund { ordinal, attempt: 1, amount, out_refund_no: id, refund_no: "" });
    }

    fn refund_id(&self) -> String {
        self.run.plan.out_refund_no(self.refund).to_string()
    }

    /// Adds a successful refund to both the log and the ledger.
    fn refunded(&mut self, ordinal: u8, id: &str, amount: i64) {
        self.begin_refund(ordinal, amount, id);
        self.record(Fact::RefundEnd { ordinal, ending: Ending::Succeeded });
        self.book(kind::REFUND, 1, ordinal, ChannelStatus::Success, amount);
    }

    fn book(
        &mut self,
        operation: u8,
        attempt: u8,
        ordinal: u8,
        status: ChannelStatus,
        amount: i64,
    ) {
        self.book_at(operation, attempt, ordinal, status, amount, AT_US / 1_000 + 1);
    }

    fn book_at(
        &mut self,
        operation: u8,
        attempt: u8,
        ordinal: u8,
        status: ChannelStatus,
        amount: i64,
        at_ms: u64,
    ) {
        let digest = self.run.digest(self.k);
        self.auditor.check_entry(&Entry {
            operation,
            charge: OutboundId::new(digest, b'P', attempt),
            refund: (ordinal > 0).then_some(OutboundId::new(digest, b'R', ordinal)),
            status,
            detail: 0,
            steps: 0,
            amount,
            currency: *b"CNY",
            at_ms,
        });
    }

    fn charge(&mut self, attempt: u8, status: ChannelStatus, amount: i64) {
        self.book(kind::CHARGE, attempt, 0, status, amount);
    }

    fn ack(&self, n: u64, code: Code, state: u8) -> Ack {
        Ack {
            n,
            transaction: TransactionId::new(2, 1).as_u64(),
            amount: self.amount(),
            refunded: 0,
            at_us: 5,
            code: code.wire(),
            state,
            flags: 0,
        }
    }

    fn ack_state(&mut self, state: OrderState) {
        let ack = self.ack(self.k, Code::Ok, state.wire());
        self.auditor.ack(&self.run, &ack);
    }

    fn ack_refund(&mut self, state: RefundState, amount: i64) {
        let ack = Ack { amount, ..self.ack(self.refund, Code::Ok, state.wire()) };
        self.auditor.ack(&self.run, &ack);
    }

    /// Returns the rules that are broken, assuming that all operations had time to end.
    fn broken(mut self) -> Vec<u8> {
        self.auditor.finish(true, EventsDue::All);
        let (count, violations) = self.auditor.violations();
        assert_eq!(count, violations.len() as u64);
        let mut rules: Vec<u8> =
            violations.iter().map(|violation| violation.invariant as u8).collect();
        rules.sort_unstable();
        rules.dedup();
        rules
    }
}

const CLEAN: Vec<u8> = Vec::new();

#[test]
fn a_clean_history_passes() {
    let mut test = Scenario::paid();
    let (id, amount) = (test.refund_id(), test.refund_amount());
    test.refunded(1, &id, amount);
    test.ack_state(OrderState::Processing);
    test.ack_state(OrderState::Paid);
    test.ack_state(OrderState::Paid);
    test.ack_refund(RefundState::Processing, amount);
    test.ack_refund(RefundState::Success, amount);
    let unknown = Ack { flags: flag::UNKNOWN, ..test.ack(test.k, Code::Ok, 0) };
    test.auditor.ack(&test.run, &unknown);
    let checked = test.auditor.checked();
    assert_eq!((checked.payments, checked.refunds, checked.acks, checked.unknown), (1, 1, 6, 1));
    assert_eq!(test.broken(), CLEAN);
}

#[test]
fn a_decline_a_second_attempt_and_a_reversal_are_clean() {
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Declined, true);
    test.record(Fact::Attempt(2));
    test.record(Fact::Cancel(Cancel::Merchant));
    test.end(2, Ending::Reversed, false);
    test.charge(1, ChannelStatus::Declined, test.amount());
    test.charge(2, ChannelStatus::Success, test.amount());
    test.book(kind::REVERSE, 2, 0, ChannelStatus::Reversed, test.amount());
    test.ack_state(OrderState::Closed);
    assert_eq!(test.broken(), CLEAN);
}

#[test]
fn a_route_that_ends_and_a_late_charge_that_is_undone_are_clean() {
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Declined, true);
    test.record(Fact::RouteEnd { logged: State::None });
    test.charge(1, ChannelStatus::Declined, test.amount());
    test.ack_state(OrderState::Failed);
    assert_eq!(test.broken(), CLEAN);
    let mut test = Scenario::new();
    let amount = test.amount();
    test.begin();
    test.record(Fact::Cancel(Cancel::Merchant));
    let (attempt, ending) = (1, Ending::Succeeded);
    test.record(Fact::End { attempt, ending, retries: false, logged: State::Processing });
    test.charge(1, ChannelStatus::Success, amount);
    test.refunded(100, "", amount);
    test.ack_state(OrderState::Closed);
    assert_eq!(test.broken(), CLEAN);
}

#[test]
fn a_cancel_between_attempts_closes_and_a_late_cancel_changes_nothing() {
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Declined, true);
    test.record(Fact::Cancel(Cancel::Merchant));
    test.charge(1, ChannelStatus::Declined, test.amount());
    test.ack_state(OrderState::Closed);
    assert_eq!(test.broken(), CLEAN);
    let mut test = Scenario::paid();
    test.record(Fact::Cancel(Cancel::Merchant));
    test.ack_state(OrderState::Paid);
    assert_eq!(test.broken(), CLEAN);
}

#[test]
fn records_of_another_replica_are_not_counted_twice() {
    let mut test = Scenario::paid();
    test.records = 0;
    test.begin();
    test.end(1, Ending::Succeeded, false);
    assert_eq!(test.auditor.checked().records, 2);
    assert_eq!(test.broken(), CLEAN);
}

#[test]
fn rule_1_two_active_charges() {
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Void, true);
    test.record(Fact::Attempt(2));
    test.end(2, Ending::Succeeded, false);
    test.charge(1, ChannelStatus::Success, test.amount());
    test.charge(2, ChannelStatus::Success, test.amount());
    assert!(test.broken().contains(&1));
}

#[test]
fn rule_1_a_refunded_orphan_is_not_a_second_charge() {
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Void, true);
    test.record(Fact::Attempt(2));
    test.end(2, Ending::Succeeded, false);
    let amount = test.amount();
    test.begin_refund(111, amount, "");
    test.record(Fact::RefundEnd { ordinal: 111, ending: Ending::Succeeded });
    test.charge(1, ChannelStatus::Success, amount);
    test.charge(2, ChannelStatus::Success, amount);
    test.book(kind::REFUND, 1, 111, ChannelStatus::Success, amount);
    assert_eq!(test.broken(), CLEAN);
}

#[test]
fn rule_1_one_order_id_begun_twice() {
    let mut test = Scenario::paid();
    test.begin_as(2, None);
    assert!(test.broken().contains(&1));
}

#[test]
fn rule_2_a_charge_without_a_record() {
    let mut test = Scenario::new();
    test.charge(1, ChannelStatus::Success, 100);
    assert_eq!(test.broken(), [2]);
    let mut test = Scenario::paid();
    test.charge(2, ChannelStatus::Declined, test.amount());
    assert_eq!(test.broken(), [2]);
}

#[test]
fn rule_2_a_charge_before_its_record_or_under_another_id() {
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Succeeded, false);
    let amount = test.amount();
    test.book_at(kind::CHARGE, 1, 0, ChannelStatus::Success, amount, AT_US / 1_000 - 5_000);
    assert_eq!(test.broken(), [2]);
    let mut test = Scenario::new();
    test.begin_as(1, Some("00000000000000000000000000P01"));
    test.end(1, Ending::Declined, false);
    assert_eq!(test.broken(), [2]);
}

#[test]
fn rule_3_the_outcome_is_what_the_channel_did() {
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Succeeded, false);
    test.charge(1, ChannelStatus::Success, test.amount() + 1);
    assert_eq!(test.broken(), [3]);
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Declined, false);
    test.charge(1, ChannelStatus::Success, test.amount());
    test.ack_state(OrderState::Failed);
    assert!(test.broken().contains(&3));
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Succeeded, false);
    test.ack_state(OrderState::Paid);
    assert!(test.broken().contains(&3));
}

#[test]
fn rule_3_the_amount_matches_the_request() {
    let mut test = Scenario::paid();
    let mut ack = test.ack(test.k, Code::Ok, OrderState::Paid.wire());
    ack.amount += 1;
    test.auditor.ack(&test.run, &ack);
    assert_eq!(test.broken(), [3]);
}

#[test]
fn rule_4_responses_never_change() {
    let mut test = Scenario::paid();
    test.ack_state(OrderState::Paid);
    test.ack_state(OrderState::Closed);
    assert!(test.broken().contains(&4));
    let mut test = Scenario::paid();
    test.ack_state(OrderState::Paid);
    let requery = Ack { flags: flag::REQUERY, ..test.ack(test.k, Code::OrderNotFound, 0) };
    test.auditor.ack(&test.run, &requery);
    assert_eq!(test.broken(), [4]);
    let mut test = Scenario::paid();
    let other = TransactionId::new(2, 9).as_u64();
    let ack = Ack { transaction: other, ..test.ack(test.k, Code::Ok, 3) };
    test.auditor.ack(&test.run, &ack);
    assert_eq!(test.broken(), [4]);
}

#[test]
fn rule_5_a_reused_order_id_with_other_content_is_rejected() {
    let mut test = Scenario::paid();
    let conflict = (0..100_000).find(|n| test.run.plan.op(*n) == Op::Conflict).unwrap();
    let rejected = test.ack(conflict, Code::IdempotencyConflict, 0);
    test.auditor.ack(&test.run, &rejected);
    assert_eq!(test.auditor.violations().0, 0);
    let accepted = test.ack(conflict, Code::Ok, OrderState::Paid.wire());
    test.auditor.ack(&test.run, &accepted);
    assert_eq!(test.broken(), [5]);
}

#[test]
fn rule_6_nothing_acknowledged_is_lost() {
    let mut test = Scenario::new();
    test.ack_state(OrderState::Paid);
    assert_eq!(test.broken(), [6]);
    let mut test = Scenario::paid();
    test.ack_refund(RefundState::Success, 5);
    assert_eq!(test.broken(), [6]);
    let mut test = Scenario::new();
    test.begin();
    test.charge(1, ChannelStatus::Success, test.amount());
    test.ack_state(OrderState::Paid);
    assert!(test.broken().contains(&6));
    let mut test = Scenario::new();
    test.begin_as(2, None);
    assert!(test.broken().contains(&6));
}

#[test]
fn rule_7_a_next_attempt_waits_for_the_last_ones_end() {
    let mut test = Scenario::new();
    test.begin();
    test.record(Fact::Attempt(2));
    test.end(1, Ending::Declined, false);
    test.end(2, Ending::Succeeded, false);
    test.charge(2, ChannelStatus::Success, test.amount());
    assert!(test.broken().contains(&7));
}

#[test]
fn rule_8_refunds_and_reservations_stay_within_the_payment() {
    let mut test = Scenario::paid();
    let amount = test.amount();
    test.refunded(1, "R1", amount - 5);
    test.begin_refund(2, 6, "R2");
    test.record(Fact::RefundEnd { ordinal: 2, ending: Ending::Declined });
    test.book(kind::REFUND, 1, 2, ChannelStatus::Declined, 6);
    assert_eq!(test.broken(), [8]);
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Declined, false);
    test.begin_refund(1, 5, "R1");
    test.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Declined });
    assert_eq!(test.broken(), [8]);
}

#[test]
fn rule_9_a_refund_moves_money_once_and_as_logged() {
    let mut test = Scenario::paid();
    test.refunded(1, "R1", 5);
    test.book(kind::REFUND, 1, 1, ChannelStatus::Success, 5);
    assert!(test.broken().contains(&9));
    let mut test = Scenario::paid();
    test.book(kind::REFUND, 1, 1, ChannelStatus::Success, 5);
    assert!(test.broken().contains(&9));
    let mut test = Scenario::paid();
    test.refunded(1, "R1", 5);
    test.begin_refund(2, 5, "R1");
    assert!(test.broken().contains(&9));
    let mut test = Scenario::paid();
    test.begin_refund(1, 5, "R1");
    test.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Declined });
    test.book(kind::REFUND, 1, 1, ChannelStatus::Success, 5);
    assert!(test.broken().contains(&9));
}

#[test]
fn rule_10_no_refund_after_a_reversal() {
    let mut test = Scenario::paid();
    let amount = test.amount();
    test.begin_refund(100, amount - 10, "");
    test.begin_refund(1, 5, "R1");
    assert!(test.broken().contains(&10));
}

#[test]
fn rule_11_definitive_states_never_change() {
    let mut test = Scenario::paid();
    test.end(1, Ending::Declined, false);
    assert_eq!(test.broken(), [11]);
    let mut test = Scenario::paid();
    test.refunded(1, "R1", 5);
    test.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Declined });
    assert_eq!(test.broken(), [11]);
}

#[test]
fn rules_16_and_17_everything_ends() {
    let mut test = Scenario::new();
    test.begin();
    assert_eq!(test.broken(), [16]);
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Manual, false);
    assert_eq!(test.broken(), [16]);
    let mut test = Scenario::paid();
    test.begin_refund(1, 5, "R1");
    assert_eq!(test.broken(), [17]);
    let mut test = Scenario::new();
    test.begin();
    test.auditor.finish(false, EventsDue::None);
    assert_eq!(test.auditor.violations().0, 0, "unfinished is fine when not settled");
}

#[test]
fn rule_20_log_and_ledger_agree() {
    let mut test = Scenario::paid();
    test.begin_refund(1, 5, "R1");
    test.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Succeeded });
    assert_eq!(test.broken(), [9, 20]);
    let mut test = Scenario::paid();
    test.refunded(1, "R1", 7);
    let sums = test.auditor.finish(true, EventsDue::All);
    assert_eq!((sums.log_refunded, sums.channel_refunded), (7, 7));
    assert_eq!(sums.log_paid, sums.channel_charged);
}

/// A cancel comes too late for a charge, and the channel declines to undo the charge. The end
/// records are as the switch prints them.
#[test]
fn a_late_charge_that_cannot_be_undone_is_paid_and_clean() {
    let mut test = Scenario::new();
    let amount = test.amount();
    test.begin();
    test.record(Fact::Cancel(Cancel::Merchant));
    let (attempt, ending) = (1, Ending::Succeeded);
    test.record(Fact::End { attempt, ending, retries: false, logged: State::Processing });
    test.begin_refund(100, amount, "");
    test.record(Fact::RefundEnd { ordinal: 100, ending: Ending::Declined });
    test.charge(1, ChannelStatus::Success, amount);
    test.book(kind::REFUND, 1, 100, ChannelStatus::Declined, amount);
    test.ack_state(OrderState::Paid);
    assert_eq!(test.broken(), CLEAN);
}

#[test]
fn rule_3_the_log_matches_the_request_even_without_a_response() {
    let mut test = Scenario::new();
    let amount = test.amount() + 1;
    let id = test.run.plan.out_trade_no(test.k);
    let mch_id = *test.run.merchant(test.k);
    let own = charge_number(&test.run.digest(test.k), 1);
    let begin = |amount, currency| Fact::Begin {
        mode: Default::default(),
        mch_id: mch_id.as_str(),
        out_trade_no: id.as_str(),
        charge_no: own.as_str(),
        amount,
        currency,
        expire_ms: 0,
        after_cancel: false,
        is_try: false,
        is_direct: false,
        adopted: None,
    };
    test.record(begin(amount, "CNY"));
    test.end(1, Ending::Succeeded, false);
    test.charge(1, ChannelStatus::Success, amount);
    let unknown = Ack { flags: flag::UNKNOWN, ..test.ack(test.k, Code::Ok, 0) };
    test.auditor.ack(&test.run, &unknown);
    assert_eq!(test.broken(), [3]);
    let mut test = Scenario::new();
    let amount = test.amount();
    test.record(begin(amount, "USD"));
    test.end(1, Ending::Declined, false);
    test.ack_state(OrderState::Failed);
    assert_eq!(test.broken(), [3]);
}

#[test]
fn rule_6_an_acknowledged_refunded_amount_is_in_the_log() {
    let mut test = Scenario::paid();
    test.refunded(1, "R1", 7);
    let paid = test.ack(test.k, Code::Ok, OrderState::Paid.wire());
    let (fits, more) = (Ack { refunded: 7, ..paid }, Ack { refunded: 8, ..paid });
    test.auditor.ack(&test.run, &fits);
    assert_eq!(test.auditor.violations().0, 0);
    test.auditor.ack(&test.run, &more);
    assert_eq!(test.broken(), [6]);
}

#[test]
fn rule_10_no_refund_after_a_cancel_and_no_reversal_after_a_refund() {
    let mut test = Scenario::new();
    let amount = test.amount();
    test.begin();
    test.record(Fact::Cancel(Cancel::Merchant));
    test.end(1, Ending::Succeeded, false);
    test.charge(1, ChannelStatus::Success, amount);
    test.refunded(1, "R1", 5);
    assert_eq!(test.broken(), [10]);
    let mut test = Scenario::paid();
    test.begin_refund(1, 5, "R1");
    test.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Declined });
    let amount = test.amount();
    test.refunded(100, "", amount);
    assert_eq!(test.broken(), [10]);
}

#[test]
fn a_refund_after_another_and_a_reversal_of_a_paid_payment_are_clean() {
    let mut test = Scenario::paid();
    test.refunded(1, "R1", 5);
    test.refunded(2, "R2", 6);
    assert_eq!(test.broken(), CLEAN);
    let mut test = Scenario::paid();
    let amount = test.amount();
    test.refunded(100, "", amount);
    assert_eq!(test.broken(), CLEAN);
}

#[test]
fn rule_12_a_term_never_falls() {
    let line = |index, term| {
        let fact = Fact::Other;
        DumpLine {
            shard: 2,
            index,
            term,
            record: 0,
            at_us: AT_US,
            sequence: 0,
            fact,
            has_card_number: false,
            account: "",
            trace: 0,
        }
    };
    let mut test = Scenario::new();
    test.records = 3;
    for (index, term) in [(1, 1), (2, 3), (3, 3)] {
        test.auditor.check_record(&line(index, term));
    }
    assert_eq!(test.auditor.violations().0, 0);
    test.auditor.check_record(&line(4, 2));
    test.auditor.check_record(&line(5, 3));
    assert_eq!(test.auditor.violations().0, 1);
    assert_eq!(test.broken(), [12]);
}

#[test]
fn rule_13_a_blocked_merchant_gets_no_payments() {
    let limits = Limits { pay_per_minute: 60, burst: 5, ..Limits::default() };
    for (status, expected) in [(Status::Active, CLEAN), (Status::Blocked, vec![13])] {
        let mut test = Scenario::new();
        let mch_id = *test.run.merchant(test.k);
        let fact = Fact::Merchant { mch_id: mch_id.as_str(), status, limits: limits.clone() };
        let (shard, index, at_us) = (2, 1, AT_US - 1);
        let record = DumpLine {
            shard,
            index,
            term: 1,
            record: 0,
            at_us,
            sequence: 0,
            fact,
            has_card_number: false,
            account: "",
            trace: 0,
        };
        test.auditor.check_record(&record);
        test.records = 1;
        test.begin();
        test.end(1, Ending::Declined, false);
        assert_eq!(test.broken(), expected);
    }
}

#[test]
fn rule_15_no_card_number_in_a_text() {
    let mut test = Scenario::paid();
    test.records += 1;
    let (index, fact) = (test.records, Fact::Other);
    let line = DumpLine {
        shard: 2,
        index,
        term: 1,
        record: 0,
        at_us: AT_US,
        sequence: 1,
        fact,
        has_card_number: true,
        account: "",
        trace: 0,
    };
    test.auditor.check_record(&line);
    assert_eq!(test.broken(), [15]);
}

#[test]
fn rule_18_a_final_payment_has_no_open_attempt() {
    let mut test = Scenario::paid();
    test.record(Fact::Attempt(2));
    let broken = test.broken();
    assert!(broken.contains(&18) && broken.contains(&7), "{broken:?}");
}

#[test]
fn rule_19_a_charge_of_a_void_attempt_is_refunded() {
    let mut test = Scenario::new();
    let amount = test.amount();
    test.begin();
    test.end(1, Ending::Void, false);
    test.charge(1, ChannelStatus::Success, amount);
    let broken = test.broken();
    assert!(broken.contains(&19), "{broken:?}");
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Void, false);
    test.charge(1, ChannelStatus::Success, amount);
    test.begin_refund(111, amount, "");
    test.record(Fact::RefundEnd { ordinal: 111, ending: Ending::Succeeded });
    test.book(kind::REFUND, 1, 111, ChannelStatus::Success, amount);
    assert_eq!(test.broken(), CLEAN);
}

#[test]
fn rule_13_a_bad_signature_leaves_no_payment() {
    let mut test = Scenario::of(all_kinds());
    let bad = (0..100_000).find(|n| test.run.plan.op(*n) == Op::BadSignature).unwrap();
    let rejected = Ack { transaction: 0, ..test.ack(bad, Code::BadSignature, 0) };
    test.auditor.ack(&test.run, &rejected);
    assert_eq!(test.auditor.violations().0, 0);
    test.k = bad;
    test.begin();
    test.end(1, Ending::Declined, false);
    test.auditor.ack(&test.run, &rejected);
    assert_eq!(test.broken(), [13]);
}

#[test]
fn a_late_close_must_report_the_true_state() {
    let mut test = Scenario::of(all_kinds());
    let closes = |n: &u64| {
        test.run.plan.op(*n) == Op::Close && test.run.plan.op(test.run.plan.target(*n)) == Op::Pay
    };
    let close = (0..100_000).find(closes).unwrap();
    test.k = test.run.plan.target(close);
    test.begin();
    test.end(1, Ending::Succeeded, false);
    test.charge(1, ChannelStatus::Success, test.amount());
    let early = Ack { transaction: 0, ..test.ack(close, Code::OrderNotFound, 0) };
    test.ack_state(OrderState::Paid);
    test.auditor.ack(&test.run, &early);
    let late = test.ack(close, Code::OrderPaid, OrderState::Paid.wire());
    test.auditor.ack(&test.run, &late);
    assert_eq!(test.auditor.violations().0, 0);
    let mut lied = Scenario::of(all_kinds());
    lied.k = test.k;
    lied.begin();
    lied.end(1, Ending::Declined, false);
    lied.auditor.ack(&lied.run, &late);
    assert!(lied.broken().contains(&6));
    assert_eq!(test.broken(), CLEAN);
}
