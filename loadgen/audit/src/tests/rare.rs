//! Unusual but valid evidence that the audit must pass, each next to a similar invalid case.

use super::*;
use crate::log;

impl Scenario {
    /// Adds a record in the dump's JSON form, filling in its position in the log.
    fn line(&mut self, rest: &str) {
        self.records += 1;
        let (index, at_us) = (self.records, AT_US + self.records);
        let text = format!(
            r#"{{"shard":2,"index":{index},"term":1,"record":0,"at_us":{at_us},"sequence":1,{rest}}}"#
        );
        self.auditor.check_record(&log::parse(&text).unwrap());
    }

    /// Begins the attempts up to `last`. Log and ledger show all earlier ones as declined.
    fn tried(last: u8) -> Self {
        let mut test = Self::new();
        test.begin();
        for attempt in 1..last {
            test.end(attempt, Ending::Declined, true);
            test.record(Fact::Attempt(attempt + 1));
            test.charge(attempt, ChannelStatus::Declined, test.amount());
        }
        test
    }

    /// As [`Self::tried`], with the last attempt paid.
    fn paid_by(last: u8) -> Self {
        let mut test = Self::tried(last);
        test.end(last, Ending::Succeeded, false);
        test.charge(last, ChannelStatus::Success, test.amount());
        test.ack_state(OrderState::Paid);
        test
    }
}

#[test]
fn as_many_attempts_as_the_rules_allow_are_clean() {
    for last in [4, 5, 6, 16] {
        assert_eq!(Scenario::paid_by(last).broken(), CLEAN, "{last}");
    }
}

#[test]
fn late_attempts_are_held_to_the_rules_of_early_ones() {
    let broken = |falsify: fn(&mut Scenario)| {
        let mut test = Scenario::paid_by(6);
        falsify(&mut test);
        test.broken()
    };
    // Declined attempt 5 was charged after all, in addition to attempt 6.
    let found = broken(|test| test.charge(5, ChannelStatus::Success, test.amount()));
    assert!(found.contains(&1) && found.contains(&19), "{found:?}");
    assert_eq!(broken(|test| test.charge(7, ChannelStatus::Declined, 1)), [2]);
    assert_eq!(broken(|test| test.end(5, Ending::Succeeded, false)), [11]);
    assert_eq!(broken(|test| test.end(7, Ending::Declined, false)), [2]);
    let mut test = Scenario::tried(6);
    test.end(6, Ending::Succeeded, false);
    test.ack_state(OrderState::Paid);
    assert_eq!(test.broken(), [3, 20], "nothing was charged");
    let mut test = Scenario::tried(5);
    test.record(Fact::Attempt(6));
    let found = test.broken();
    assert!(found.contains(&7), "{found:?}");
    let mut test = Scenario::tried(16);
    test.end(16, Ending::Declined, true);
    test.record(Fact::Attempt(17));
    let found = test.broken();
    assert!(found.contains(&7), "{found:?}");
}

/// The provider took `charged`. Operators decided that `moved` was taken, and may refund it.
fn other_amount(charged: i64, moved: i64, refunds: bool) -> Scenario {
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Manual, false);
    test.record(Fact::Decided { attempt: 1, moved: true, amount: moved, refunds });
    test.charge(1, ChannelStatus::Success, charged);
    test
}

#[test]
fn rules_3_and_8_follow_the_amount_that_operators_decided() {
    let requested = Scenario::new().amount();
    for moved in [requested - 1, requested + 1] {
        let acknowledge = |mut test: Scenario, state: OrderState, amount: i64| {
            let ack = Ack { amount, ..test.ack(test.k, Code::Ok, state.wire()) };
            test.auditor.ack(&test.run, &ack);
            test.broken()
        };
        let paid = || other_amount(moved, moved, false);
        assert_eq!(acknowledge(paid(), OrderState::Paid, moved), CLEAN);
        assert_eq!(acknowledge(paid(), OrderState::Paid, requested), [3], "told what did not move");
        assert_eq!(
            acknowledge(other_amount(requested, moved, false), OrderState::Paid, moved),
            [3]
        );
        let mut refunded = paid();
        refunded.refunded(1, "R1", moved);
        assert_eq!(acknowledge(refunded, OrderState::Paid, moved), CLEAN);
        let mut too_much = paid();
        too_much.refunded(1, "R1", moved + 1);
        assert!(acknowledge(too_much, OrderState::Paid, moved).contains(&8));
        let mut closed = other_amount(moved, moved, true);
        closed.refunded(100, "", moved);
        assert_eq!(acknowledge(closed, OrderState::Closed, moved), CLEAN);
        assert_eq!(other_amount(moved, moved, true).broken(), [16], "it never went back");
    }
}

#[test]
fn a_cancelled_payment_that_operators_find_charged_is_refunded() {
    const MOVED: &str = r#""kind":"decided","ordinal":1,"refund":false,"success":true,"operator":"a","second":"b","note":"""#;
    let decided = |cancelled: bool| {
        let mut test = Scenario::new();
        test.begin();
        test.end(1, Ending::Manual, false);
        if cancelled {
            test.record(Fact::Cancel(Cancel::Merchant));
        }
        test.line(MOVED);
        test.charge(1, ChannelStatus::Success, test.amount());
        test
    };
    let mut closed = decided(true);
    let amount = closed.amount();
    closed.refunded(100, "", amount);
    closed.ack_state(OrderState::Closed);
    assert_eq!(closed.broken(), CLEAN);
    let mut rejected = decided(true);
    rejected.begin_refund(100, amount, "");
    rejected.record(Fact::RefundEnd { ordinal: 100, ending: Ending::Declined });
    rejected.book(kind::REFUND, 1, 100, ChannelStatus::Declined, amount);
    rejected.ack_state(OrderState::Paid);
    assert_eq!(rejected.broken(), CLEAN);
    let mut paid = decided(false);
    paid.ack_state(OrderState::Paid);
    assert_eq!(paid.broken(), CLEAN);
    // The charge was refunded, but the response to the gateway said PAID.
    let mut lied = decided(true);
    lied.refunded(100, "", amount);
    lied.ack_state(OrderState::Paid);
    assert_eq!(lied.broken(), [6]);
    // The charge was never undone.
    assert_eq!(decided(true).broken(), [16]);
}

#[test]
fn rule_10_a_refund_after_a_rejected_reversal_is_clean() {
    let reversed = |cancelled: bool, ending: Option<Ending>| {
        let mut test = Scenario::new();
        let amount = test.amount();
        test.begin();
        if cancelled {
            test.record(Fact::Cancel(Cancel::Merchant));
        }
        let (attempt, succeeded) = (1, Ending::Succeeded);
        let logged = if cancelled { State::Processing } else { State::Paid };
        test.record(Fact::End { attempt, ending: succeeded, retries: false, logged });
        test.charge(1, ChannelStatus::Success, amount);
        test.begin_refund(100, amount, "");
        if let Some(ending) = ending {
            test.record(Fact::RefundEnd { ordinal: 100, ending });
            let succeeded = ending == Ending::Succeeded;
            let status = if succeeded { ChannelStatus::Success } else { ChannelStatus::Declined };
            test.book(kind::REFUND, 1, 100, status, amount);
        }
        let (id, amount) = (test.refund_id(), test.refund_amount());
        test.refunded(1, &id, amount);
        test.ack_refund(RefundState::Success, amount);
        test.broken()
    };
    for cancelled in [false, true] {
        assert_eq!(reversed(cancelled, Some(Ending::Declined)), CLEAN, "{cancelled}");
        // The reversal may still succeed, or already has.
        for ending in [None, Some(Ending::Manual), Some(Ending::Succeeded)] {
            let found = reversed(cancelled, ending);
            assert!(found.contains(&10), "{cancelled} {ending:?}: {found:?}");
        }
    }
}

/// A payment that expires 60 s after it began, by the timestamps of its records.
struct Expiring(Scenario);

impl Expiring {
    const EXPIRE_MS: u64 = AT_US / 1_000 + 60_000;

    fn new() -> Self {
        let mut test = Scenario::new();
        let (mch_id, amount) = (*test.run.merchant(test.k), test.amount());
        let id = test.run.plan.out_trade_no(test.k);
        let charge = charge_number(&test.run.digest(test.k), 1);
        let expire_ms = Self::EXPIRE_MS;
        test.line(&format!(
            r#""kind":"begin","mch_id":"{mch_id}","out_trade_no":"{id}","charge_no":"{}","amount":{amount},"currency":"CNY","time_expire_ms":{expire_ms}"#,
            charge.as_str()
        ));
        Self(test)
    }

    /// Adds a record at an offset of `ms` from the expiry.
    fn at(&mut self, ms: i64, rest: &str) {
        let Scenario { records, auditor, .. } = &mut self.0;
        *records += 1;
        let at_us = (Self::EXPIRE_MS.checked_add_signed(ms).unwrap()) * 1_000;
        let text = format!(
            r#"{{"shard":2,"index":{records},"term":1,"record":0,"at_us":{at_us},"sequence":1,{rest}}}"#
        );
        auditor.check_record(&log::parse(&text).unwrap());
    }

    /// Acknowledges this state, and returns the rules that are broken.
    fn broken_by(mut self, state: OrderState) -> Vec<u8> {
        self.0.ack_state(state);
        self.0.broken()
    }
}

#[test]
fn an_uncharged_payment_is_closed_once_it_has_expired() {
    const VOID: &str =
        r#""kind":"end","attempt":1,"ending":"void","goes_on":false,"order_state":"CLOSED""#;
    const DECLINED: &str =
        r#""kind":"end","attempt":1,"ending":"declined","goes_on":false,"order_state":"FAILED""#;
    let ended = |ms: i64, rest: &str, acked: OrderState| {
        let mut payment = Expiring::new();
        payment.at(ms, rest);
        payment.broken_by(acked)
    };
    for ms in [0, 5_000] {
        assert_eq!(ended(ms, VOID, OrderState::Closed), CLEAN);
        assert_eq!(ended(ms, VOID, OrderState::Failed), [6]);
        assert_eq!(ended(ms, DECLINED, OrderState::Failed), CLEAN);
    }
    assert_eq!(ended(-1, DECLINED, OrderState::Failed), CLEAN);
    assert_eq!(ended(-1, &VOID.replace("CLOSED", "FAILED"), OrderState::Failed), CLEAN);
    assert_eq!(ended(-1, VOID, OrderState::Closed), [3, 6], "it had not expired");
    // An operator's decision fails the payment, whether or not it has expired.
    let decision = r#""kind":"decided","ordinal":1,"refund":false,"success":false,"operator":"a","second":"b","note":"""#;
    assert_eq!(ended(5_000, decision, OrderState::Failed), CLEAN);
}

#[test]
fn a_route_that_ends_after_expiry_is_closed_when_nothing_was_sent() {
    let ended = |ms: i64, ending: &str, acked: OrderState| {
        let mut payment = Expiring::new();
        let retries = r#""goes_on":true,"order_state":"PROCESSING""#;
        payment.at(-10, &format!(r#""kind":"end","attempt":1,"ending":"{ending}",{retries}"#));
        payment.at(ms, r#""kind":"route_end","attempt":1,"ending":"manual""#);
        payment.broken_by(acked)
    };
    assert_eq!(ended(0, "void", OrderState::Closed), CLEAN);
    assert_eq!(ended(0, "reversed", OrderState::Closed), CLEAN);
    assert_eq!(ended(0, "declined", OrderState::Failed), CLEAN);
    assert_eq!(ended(-1, "void", OrderState::Failed), CLEAN);
    assert_eq!(ended(0, "void", OrderState::Failed), [6]);
    assert_eq!(ended(-1, "void", OrderState::Closed), [6]);
}

#[test]
fn rules_1_and_11_an_attempt_begins_once_and_before_the_end() {
    let mut test = Scenario::tried(3);
    test.end(3, Ending::Declined, true);
    test.charge(3, ChannelStatus::Declined, test.amount());
    test.record(Fact::Attempt(3));
    test.record(Fact::RouteEnd { logged: State::None });
    assert_eq!(test.broken(), [1]);
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Declined, false);
    test.charge(1, ChannelStatus::Declined, test.amount());
    test.ack_state(OrderState::Failed);
    test.record(Fact::Attempt(2));
    test.end(2, Ending::Declined, false);
    assert_eq!(test.broken(), [11], "even when nothing came of it");
}

#[test]
fn rule_2_a_later_attempts_charge_does_not_come_before_its_own_record() {
    // The second attempt begins 60 s after the payment.
    let charged = |before_ms: u64| {
        let mut payment = Expiring::new();
        let retries = r#""goes_on":true,"order_state":"PROCESSING""#;
        payment.at(0, &format!(r#""kind":"end","attempt":1,"ending":"declined",{retries}"#));
        payment.at(0, r#""kind":"attempt","attempt":2"#);
        payment.at(0, r#""kind":"end","attempt":2,"ending":"succeeded","order_state":"PAID""#);
        let Expiring(mut test) = payment;
        let (amount, at_ms) = (test.amount(), Expiring::EXPIRE_MS - before_ms);
        test.charge(1, ChannelStatus::Declined, amount);
        test.book_at(kind::CHARGE, 2, 0, ChannelStatus::Success, amount, at_ms);
        test.broken()
    };
    assert_eq!((charged(0), charged(900)), (CLEAN, CLEAN));
    assert_eq!(charged(1_100), [2]);
}

/// A void attempt was charged after all, and the log says that it was refunded.
fn orphan(refunded: i64) -> Scenario {
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Void, false);
    test.begin_refund(111, refunded, "");
    test.record(Fact::RefundEnd { ordinal: 111, ending: Ending::Succeeded });
    test
}

#[test]
fn rules_8_and_19_an_orphan_is_refunded_in_full_and_only_if_charged() {
    let whole = Scenario::new().amount();
    let broken = |amount: i64, charged: bool| {
        let mut test = orphan(amount);
        if charged {
            test.charge(1, ChannelStatus::Success, whole);
        } else {
            test.charge(1, ChannelStatus::Declined, whole);
        }
        test.book(kind::REFUND, 1, 111, ChannelStatus::Success, amount);
        test.broken()
    };
    assert_eq!(broken(whole, true), CLEAN);
    let part = broken(whole - 1, true);
    assert!(part.contains(&19) && part.contains(&20), "{part:?}");
    assert_eq!(broken(whole + 1, true), [8]);
    assert_eq!(broken(whole, false), [8]);
}

#[test]
fn rule_8_only_an_orphan_charge_gets_an_orphan_refund() {
    let mut test = Scenario::paid();
    let amount = test.amount();
    test.begin_refund(111, amount, "");
    assert_eq!(test.broken(), [8, 17]);
    let mut test = Scenario::paid();
    test.refunded(1, "R1", -5);
    let found = test.broken();
    assert!(found.contains(&8), "{found:?}");
}

#[test]
fn rule_1_a_charge_id_is_charged_once() {
    let mut test = Scenario::paid();
    test.charge(1, ChannelStatus::Success, test.amount());
    assert_eq!(test.broken(), [1]);
}

#[test]
fn rule_9_a_refund_is_of_its_payments_charge_and_currency() {
    let broken = |falsify: fn(&mut Entry)| {
        let mut test = Scenario::paid();
        test.begin_refund(1, 5, "R1");
        test.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Succeeded });
        let digest = test.run.digest(test.k);
        let mut entry = Entry {
            operation: kind::REFUND,
            charge: OutboundId::new(digest, b'P', 1),
            refund: Some(OutboundId::new(digest, b'R', 1)),
            status: ChannelStatus::Success,
            detail: 0,
            steps: 0,
            amount: 5,
            currency: *b"CNY",
            at_ms: AT_US / 1_000 + 1,
        };
        falsify(&mut entry);
        test.auditor.check_entry(&entry);
        test.broken()
    };
    assert_eq!(broken(|_| {}), CLEAN);
    assert_eq!(broken(|entry| entry.currency = *b"USD"), [9]);
    let foreign = |entry: &mut Entry| {
        entry.refund = Some(OutboundId::new([7; 16], b'R', 1));
    };
    assert_eq!(broken(foreign), [9]);
}

#[test]
fn rules_4_and_6_the_state_in_a_rejection_must_match_the_log() {
    let mut test = Scenario::of(all_kinds());
    let reverses = |n: &u64| test.run.plan.op(*n) == Op::Reverse;
    let reverse = (0..100_000).find(reverses).unwrap();
    test.k = test.run.plan.target(reverse);
    test.begin();
    test.end(1, Ending::Succeeded, false);
    test.charge(1, ChannelStatus::Success, test.amount());
    test.ack_state(OrderState::Paid);
    let rejected = |state: OrderState| test.ack(reverse, Code::HasRefund, state.wire());
    let (right, wrong) = (rejected(OrderState::Paid), rejected(OrderState::Closed));
    let nothing = Ack { transaction: 0, amount: 0, ..rejected(OrderState::None) };
    test.auditor.ack(&test.run, &right);
    test.auditor.ack(&test.run, &nothing);
    assert_eq!(test.auditor.violations().0, 0);
    test.auditor.ack(&test.run, &wrong);
    let found = test.broken();
    assert!(found.contains(&4) && found.contains(&6), "{found:?}");
}

#[test]
fn a_pending_orphan_refund_is_clean_until_everything_had_time_to_end() {
    let found = |refund: bool, ending: Option<Ending>, drained: bool| {
        let mut test = Scenario::new();
        let amount = test.amount();
        test.begin();
        test.end(1, Ending::Void, true);
        test.record(Fact::Attempt(2));
        test.end(2, Ending::Succeeded, false);
        if refund {
            test.begin_refund(111, amount, "");
        }
        if let Some(ending) = ending {
            test.record(Fact::RefundEnd { ordinal: 111, ending });
        }
        test.charge(1, ChannelStatus::Success, amount);
        test.charge(2, ChannelStatus::Success, amount);
        test.auditor.finish(drained, EventsDue::None);
        test.auditor.violations().0 > 0
    };
    let manual = Some(Ending::Manual);
    assert!(!found(true, None, false) && !found(true, manual, false));
    assert!(found(true, None, true) && found(true, manual, true));
    // No refund was recorded, or the channel kept the money.
    assert!(found(false, None, false) && found(true, Some(Ending::Declined), false));
}

#[test]
fn rule_3_the_logged_state_matches_the_derived_one() {
    let ended = |cancelled: bool, ending: Ending, logged: State| {
        let mut test = Scenario::new();
        test.begin();
        if cancelled {
            test.record(Fact::Cancel(Cancel::Merchant));
        }
        test.record(Fact::End { attempt: 1, ending, retries: false, logged });
        let status = match ending {
            Ending::Succeeded => ChannelStatus::Success,
            Ending::Declined => ChannelStatus::Declined,
            _ => ChannelStatus::Reversed,
        };
        test.charge(1, status, test.amount());
        test.broken()
    };
    // No gateway received a response.
    for (cancelled, ending, right) in [
        (false, Ending::Succeeded, State::Paid),
        (false, Ending::Declined, State::Failed),
        (false, Ending::Reversed, State::Failed),
        (true, Ending::Declined, State::Closed),
        (true, Ending::Reversed, State::Closed),
    ] {
        assert_eq!(ended(cancelled, ending, right), CLEAN, "{cancelled} {ending:?}");
        for wrong in [State::Paid, State::Failed, State::Closed, State::Manual] {
            if wrong != right {
                assert_eq!(ended(cancelled, ending, wrong), [3], "{cancelled} {ending:?}");
            }
        }
    }
    let mut test = Scenario::new();
    test.begin();
    test.end(1, Ending::Void, true);
    test.record(Fact::RouteEnd { logged: State::Paid });
    assert_eq!(test.broken(), [3]);
}

#[test]
fn rule_2_nothing_is_reversed_without_a_cancel_on_record() {
    let reversed = |cancel: Option<bool>| {
        let mut test = Scenario::new();
        test.begin();
        if let Some(ends_payment) = cancel {
            let cause = if ends_payment { Cancel::Merchant } else { Cancel::GaveUp };
            test.record(Fact::Cancel(cause));
        }
        test.end(1, Ending::Reversed, false);
        test.charge(1, ChannelStatus::Success, test.amount());
        test.book(kind::REVERSE, 1, 0, ChannelStatus::Reversed, test.amount());
        test.broken()
    };
    // The merchant requested the cancel, or the switch abandoned the attempt.
    assert_eq!((reversed(Some(true)), reversed(Some(false))), (CLEAN, CLEAN));
    assert_eq!(reversed(None), [2]);
}

#[test]
fn rule_2_a_refund_does_not_come_before_its_record() {
    // The refund begins 60 s after the payment.
    let refunded = |before_ms: u64| {
        let mut payment = Expiring::new();
        payment.at(0, r#""kind":"end","attempt":1,"ending":"succeeded","order_state":"PAID""#);
        payment.at(0, r#""kind":"refund","ordinal":1,"attempt":1,"amount":5,"out_refund_no":"R""#);
        payment.at(0, r#""kind":"refund_end","ordinal":1,"ending":"succeeded""#);
        let Expiring(mut test) = payment;
        let (amount, at_ms) = (test.amount(), Expiring::EXPIRE_MS - before_ms);
        test.charge(1, ChannelStatus::Success, amount);
        test.book_at(kind::REFUND, 1, 1, ChannelStatus::Success, 5, at_ms);
        test.broken()
    };
    assert_eq!((refunded(0), refunded(900)), (CLEAN, CLEAN));
    assert_eq!(refunded(1_100), [2]);
}
