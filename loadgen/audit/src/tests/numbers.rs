//! Hashed refund numbers, ids after a restore, and money that goes back twice.

use super::*;

impl History {
    /// The payment's refund number with this end.
    fn refund_no(&self, tail: &str) -> String {
        format!("{}{tail}", &charge_number(&self.digest(), 1).as_str()[..26])
    }

    /// The log has a refund of 1 under a hashed number.
    fn logs_hashed(&mut self, ordinal: u8, refund_no: &str) {
        self.record(Fact::Refund { ordinal, attempt: 1, amount: 1, out_refund_no: "", refund_no });
        self.record(Fact::RefundEnd { ordinal, ending: Ending::Succeeded });
    }

    /// The service has paid out 1 under this number.
    fn books_refund(&mut self, refund_no: &str) {
        let refund = Number::parse_text(refund_no.as_bytes());
        self.books_refund_as(refund);
        self.auditor.asked(refund.unwrap(), "19");
    }

    fn books_refund_as(&mut self, refund: Option<Number>) {
        self.auditor.entry(&Entry {
            operation: kind::REFUND,
            charge: Number::new(self.digest(), b'P', 1),
            refund,
            status: ChannelStatus::Success,
            detail: 0,
            steps: 0,
            amount: 1,
            currency: *b"CNY",
            at_ms: AT_US / 1_000 + 1,
        });
    }
}

#[test]
fn the_service_must_know_a_refund_by_the_number_that_its_record_names() {
    let broken = |logged: &[&str], booked: &[&str]| {
        let mut history = History::paid();
        history.auditor.names_account(0, 1, "19");
        for (ordinal, tail) in (1..).zip(logged) {
            history.logs_hashed(ordinal, &history.refund_no(tail));
        }
        booked.iter().for_each(|tail| history.books_refund(&history.refund_no(tail)));
        history.broken()
    };
    assert_eq!(broken(&["R7QK2M", "R00001"], &["R00001", "R7QK2M"]), CLEAN);
    for booked in [&["R7QK2N"][..], &["R01"], &["R7QK2M", "R7QK2M"], &["R7QK2M", "R01"]] {
        assert!(broken(&["R7QK2M"], booked).contains(&9), "{booked:?}");
    }
    assert!(broken(&["R7QK2M", "R7QK2M"], &["R7QK2M"]).contains(&9), "one number, two refunds");
    assert!(broken(&["R01"], &["R01"]).contains(&9), "that is no hashed number");
}

#[test]
fn ids_move_only_ahead_and_only_for_later_payments() {
    let broken = |before: &[u64], behind: &[u64], told: u64| {
        let mut history = History::new();
        before.iter().for_each(|id| history.record(Fact::FirstId(*id)));
        history.begin();
        behind.iter().for_each(|id| history.record(Fact::FirstId(*id)));
        history.end(1, Ending::Succeeded, false);
        history.charge(1, ChannelStatus::Success, history.amount());
        let ack = history.ack(history.k, Code::Ok, OrderState::Paid.wire());
        let transaction = TransactionId::new(2, told).as_u64();
        history.auditor.ack(&history.run, &Ack { transaction, ..ack });
        history.broken()
    };
    assert_eq!(broken(&[100, 300], &[700], 300), CLEAN);
    assert_eq!(broken(&[300, 100], &[], 300), CLEAN);
    assert_eq!(broken(&[], &[700], 1), CLEAN);
    assert_eq!(broken(&[100], &[], 1), [4]);
    assert_eq!(broken(&[], &[700], 700), [4]);
}

#[test]
fn a_refund_of_a_reversed_charge_gives_money_back_twice() {
    for (ordinal, ending) in [(111, Ending::Reversed), (100, Ending::Succeeded)] {
        let mut history = History::new();
        let amount = history.amount();
        history.begin();
        history.record(Fact::Cancel(Cancel::Merchant));
        let said = if ordinal == 100 { State::Processing } else { State::Closed };
        history.record(Fact::End { attempt: 1, ending, goes_on: false, said });
        history.charge(1, ChannelStatus::Success, amount);
        history.book(kind::REVERSE, 1, 0, ChannelStatus::Reversed, amount);
        history.refunded(ordinal, "", amount);
        assert!(history.broken().contains(&8), "refund {ordinal}");
    }
}

#[test]
fn external_refunds_must_add_up_to_the_ledgers_and_are_never_sent() {
    let broken = |origin, amount, booked: &[u8]| {
        let mut history = History::paid();
        history.record(Fact::External {
            origin,
            ordinal: 1,
            attempt: 1,
            amount,
            out_refund_no: "e",
            refund_no: "",
        });
        for kind in booked {
            history.books_refund_as(Some(Number::new(history.digest(), *kind, 1)));
        }
        history.broken()
    };
    assert_eq!(broken("PROVIDER", 2, b"EE"), CLEAN);
    assert_eq!(broken("PROVIDER", 1, b"EE"), [20]);
    assert_eq!(broken("CHARGEBACK", 1, b""), CLEAN);
    assert_eq!(broken("LOST", 1, b"R"), CLEAN);
    for (origin, booked) in [("PROVIDER", ""), ("CHARGEBACK", "R"), ("LOST", "")] {
        assert!(broken(origin, 1, booked.as_bytes()).contains(&9), "{origin}");
    }
}

#[test]
fn only_an_unpaid_trial_order_may_be_missing_from_the_log() {
    let broken = |digest, operation, status, amount| {
        let mut history = History::paid();
        history.auditor.provider_entry(&Entry {
            operation,
            charge: Number::new(digest, b'P', 1),
            refund: None,
            status,
            detail: 0,
            steps: 0,
            amount,
            currency: *b"CNY",
            at_ms: AT_US / 1_000 + 1,
        });
        history.broken()
    };
    let trial = *b"12345678try-only";
    for (operation, status) in [
        (kind::CHARGE, ChannelStatus::Pending),
        (kind::CHARGE, ChannelStatus::Declined),
        (kind::REVERSE, ChannelStatus::Reversed),
    ] {
        assert_eq!(broken(trial, operation, status, 1), CLEAN);
        assert_eq!(broken(trial, operation, status, 2), [2]);
        assert_eq!(broken([7; 16], operation, status, 1), [2]);
    }
    assert_eq!(broken(trial, kind::CHARGE, ChannelStatus::Success, 1), [2]);
    assert_eq!(broken(trial, kind::REFUND, ChannelStatus::Pending, 1), [2]);
}
