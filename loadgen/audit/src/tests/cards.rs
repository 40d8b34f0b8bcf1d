//! Tests the rules for a card acquirer's host, which knows payments by their trace numbers.

use super::*;
use loadgen_simulators::acquirer::ledger::BookingKind::{self, *};
use loadgen_simulators::acquirer::ledger::{Entry, Terms, TraceId};

impl Scenario {
    /// A purchase with trace number 7, with this ending in the log and these actions at the host.
    fn by_card(ending: Ending, all: &[BookingKind]) -> Self {
        let mut test = Self::new();
        test.begin();
        test.auditor.note_account(0, 1, "SHOP/T1/5411");
        test.auditor.cards.note(7, AT_US, 0, 1, None);
        if ending == Ending::Reversed {
            test.record(Fact::Cancel(Cancel::GaveUp));
        }
        test.end(1, ending, false);
        all.iter().for_each(|did| test.at_host(*did, |_| {}));
        test
    }

    fn at_host(&mut self, action: BookingKind, change: impl FnOnce(&mut Terms)) {
        let mut terms = Terms {
            sender: "site-1".to_owned(),
            terminal: "SHOP/T1".to_owned(),
            purchase: TraceId { trace: 7, time: 0 },
            refund: None,
            is_authorisation: false,
            is_capture: false,
            amount: self.amount(),
            currency: "156".to_owned(),
            card: 0,
            reference: String::new(),
        };
        change(&mut terms);
        self.auditor.check_host_entry(&Entry::Booking { at_ms: AT_US / 1_000, did: action, terms });
    }
}

#[test]
fn no_purchase_is_sent_twice_and_each_one_in_doubt_is_reversed() {
    let cases: [(Ending, &[BookingKind], &[u8]); 11] = [
        (Ending::Succeeded, &[Received, Approved], &[]),
        (Ending::Declined, &[Received, Declined], &[]),
        (Ending::Void, &[], &[]),
        (Ending::Reversed, &[Unmatched], &[]),
        (Ending::Reversed, &[Received, Unmatched, PartlyApproved, Reversed, Reversed], &[]),
        (Ending::Succeeded, &[Received, Received, Approved], &[26]),
        (Ending::Succeeded, &[Received, PartlyApproved], &[26]),
        (Ending::Reversed, &[], &[26]),
        (Ending::Void, &[Received], &[26]),
        (Ending::Void, &[Received, Approved], &[3, 19, 20, 26]),
        (Ending::Reversed, &[Received, Unmatched, Approved], &[3, 19, 20]),
    ];
    for (ending, all, broken) in cases {
        assert_eq!(Scenario::by_card(ending, all).broken(), broken, "{ending:?} {all:?}");
    }
}

#[test]
fn a_booking_needs_its_trace_number_and_its_terminal_in_the_log() {
    let broken = |change: fn(&mut Terms)| {
        let mut test = Scenario::by_card(Ending::Succeeded, &[Received, Approved]);
        test.begin_refund(1, test.amount(), "back");
        test.auditor.cards.note(19, AT_US, 0, 1, Some(1));
        test.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Succeeded });
        test.at_host(Approved, |terms| {
            terms.refund = Some(TraceId { trace: 19, time: 0 });
            change(terms);
        });
        test.broken()
    };
    assert_eq!(broken(|_| {}), CLEAN);
    assert_eq!(broken(|terms| terms.currency = "978".to_owned()), [9]);
    assert_eq!(broken(|terms| terms.purchase.trace = 8), [2, 9, 20]);
    assert_eq!(broken(|terms| terms.terminal = "SHOP/T2".to_owned()), [2, 9, 20]);
}

#[test]
fn a_breach_of_the_protocol_is_a_violation() {
    let (mut test, sender, breach) = (Scenario::paid(), String::new(), String::new());
    test.auditor.check_host_entry(&Entry::Breach { at_ms: 0, sender, breach });
    assert_eq!(test.broken(), [26]);
}

#[test]
fn an_adopted_card_payment_explains_one_lost_purchase_and_refund() {
    let broken = |purchases: &[(u32, BookingKind)], refunds: &[u32]| {
        let mut test = Scenario { adopted: Some(1), ..Scenario::new() };
        test.record(Fact::Restored);
        test.begin();
        test.auditor.note_account(0, 1, "SHOP/T1/5411");
        test.end(1, Ending::Succeeded, false);
        test.begin_refund(1, test.amount(), "back");
        test.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Succeeded });
        for &(trace, did) in purchases {
            test.at_host(did, |terms| terms.purchase.trace = trace);
        }
        for &trace in refunds {
            test.at_host(Approved, |terms| terms.refund = Some(TraceId { trace, time: 0 }));
        }
        test.broken()
    };
    let others = [(5, Declined), (6, Approved), (7, Received), (7, Approved), (6, Reversed)];
    assert_eq!(broken(&others, &[19]), CLEAN);
    assert_eq!(broken(&[(7, Approved), (8, Approved)], &[19]), [2]);
    assert_eq!(broken(&[(7, Approved)], &[19, 20]), [2]);
    assert!(broken(&[(7, Approved)], &[]).contains(&9));
    assert!(broken(&[(7, Approved), (7, Reversed)], &[]).contains(&3));
}
