//! An acquirer's host, which knows payments by their trace numbers.

use super::*;
use loadgen_simulators::acquirer::ledger::Did::{self, *};
use loadgen_simulators::acquirer::ledger::{Entry, Name, Terms};

impl History {
    /// A purchase under trace number 7 that the log ends so, after the host did these things.
    fn by_card(ending: Ending, all: &[Did]) -> Self {
        let mut history = Self::new();
        history.begin();
        history.auditor.names_account(0, 1, "SHOP/T1/5411");
        history.auditor.cards.note((7, AT_US), 0, 1, None);
        if ending == Ending::Reversed {
            history.record(Fact::Cancel(Cancel::GaveUp));
        }
        history.end(1, ending, false);
        all.iter().for_each(|did| history.at_host(*did, |_| {}));
        history
    }

    fn at_host(&mut self, did: Did, change: impl FnOnce(&mut Terms)) {
        let mut terms = Terms {
            sender: "site-1".to_owned(),
            terminal: "SHOP/T1".to_owned(),
            purchase: Name { trace: 7, time: 0 },
            refund: None,
            is_authorisation: false,
            is_capture: false,
            amount: self.amount(),
            currency: "156".to_owned(),
            card: 0,
            reference: String::new(),
        };
        change(&mut terms);
        self.auditor.host_entry(&Entry::Booking { at_ms: AT_US / 1_000, did, terms });
    }
}

#[test]
fn no_purchase_is_sent_twice_and_each_one_in_doubt_is_reversed() {
    let cases: [(Ending, &[Did], &[u8]); 11] = [
        (Ending::Succeeded, &[Heard, Approved], &[]),
        (Ending::Declined, &[Heard, Declined], &[]),
        (Ending::Void, &[], &[]),
        (Ending::Reversed, &[Unmatched], &[]),
        (Ending::Reversed, &[Heard, Unmatched, PartlyApproved, Reversed, Reversed], &[]),
        (Ending::Succeeded, &[Heard, Heard, Approved], &[26]),
        (Ending::Succeeded, &[Heard, PartlyApproved], &[26]),
        (Ending::Reversed, &[], &[26]),
        (Ending::Void, &[Heard], &[26]),
        (Ending::Void, &[Heard, Approved], &[3, 19, 20, 26]),
        (Ending::Reversed, &[Heard, Unmatched, Approved], &[3, 19, 20]),
    ];
    for (ending, all, broken) in cases {
        assert_eq!(History::by_card(ending, all).broken(), broken, "{ending:?} {all:?}");
    }
}

#[test]
fn a_booking_needs_its_trace_number_and_its_terminal_in_the_log() {
    let broken = |change: fn(&mut Terms)| {
        let mut history = History::by_card(Ending::Succeeded, &[Heard, Approved]);
        history.begin_refund(1, history.amount(), "back");
        history.auditor.cards.note((19, AT_US), 0, 1, Some(1));
        history.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Succeeded });
        history.at_host(Approved, |terms| {
            terms.refund = Some(Name { trace: 19, time: 0 });
            change(terms);
        });
        history.broken()
    };
    assert_eq!(broken(|_| {}), CLEAN);
    assert_eq!(broken(|terms| terms.currency = "978".to_owned()), [9]);
    assert_eq!(broken(|terms| terms.purchase.trace = 8), [2, 9, 20]);
    assert_eq!(broken(|terms| terms.terminal = "SHOP/T2".to_owned()), [2, 9, 20]);
}

#[test]
fn a_breach_of_the_protocol_is_a_violation() {
    let (mut history, sender, breach) = (History::paid(), String::new(), String::new());
    history.auditor.host_entry(&Entry::Breach { at_ms: 0, sender, breach });
    assert_eq!(history.broken(), [26]);
}

#[test]
fn an_adopted_card_payment_explains_one_lost_purchase_and_refund() {
    let broken = |purchases: &[(u32, Did)], refunds: &[u32]| {
        let mut history = History { adopted: Some(1), ..History::new() };
        history.record(Fact::Restored);
        history.begin();
        history.auditor.names_account(0, 1, "SHOP/T1/5411");
        history.end(1, Ending::Succeeded, false);
        history.begin_refund(1, history.amount(), "back");
        history.record(Fact::RefundEnd { ordinal: 1, ending: Ending::Succeeded });
        for &(trace, did) in purchases {
            history.at_host(did, |terms| terms.purchase.trace = trace);
        }
        for &trace in refunds {
            history.at_host(Approved, |terms| terms.refund = Some(Name { trace, time: 0 }));
        }
        history.broken()
    };
    let others = [(5, Declined), (6, Approved), (7, Heard), (7, Approved), (6, Reversed)];
    assert_eq!(broken(&others, &[19]), CLEAN);
    assert_eq!(broken(&[(7, Approved), (8, Approved)], &[19]), [2]);
    assert_eq!(broken(&[(7, Approved)], &[19, 20]), [2]);
    assert!(broken(&[(7, Approved)], &[]).contains(&9));
    assert!(broken(&[(7, Approved), (7, Reversed)], &[]).contains(&3));
}
