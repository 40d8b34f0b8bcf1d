//! Tests hashed refund IDs, transaction IDs after a restore, and money that is refunded twice.

use super::*;

impl Scenario {
    /// Returns a provider-facing refund ID of the payment, with this suffix.
    fn refund_no(&self, tail: &str) -> String {
        format!("{}{tail}", &charge_number(&self.digest(), 1).as_str()[..26])
    }

    /// Logs a refund of 1 minor unit under a hashed ID.
    fn log_hashed(&mut self, ordinal: u8, refund_no: &str) {
        self.record(Fact::Refund { ordinal, attempt: 1, amount: 1, out_refund_no: "", refund_no });
        self.record(Fact::RefundEnd { ordinal, ending: Ending::Succeeded });
    }

    /// Books a refund of 1 minor unit under this ID at the provider.
    fn book_refund(&mut self, refund_no: &str) {
        let refund = OutboundId::parse_text(refund_no.as_bytes());
        self.book_refund_as(refund);
        self.auditor.check_account(refund.unwrap(), "19");
    }

    fn book_refund_as(&mut self, refund: Option<OutboundId>) {
        self.auditor.check_entry(&Entry {
            operation: kind::REFUND,
            charge: OutboundId::new(self.digest(), b'P', 1),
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
fn the_provider_must_know_a_refund_by_its_logged_id() {
    let broken = |logged: &[&str], booked: &[&str]| {
        let mut test = Scenario::paid();
        test.auditor.note_account(0, 1, "19");
        for (ordinal, tail) in (1..).zip(logged) {
            test.log_hashed(ordinal, &test.refund_no(tail));
        }
        booked.iter().for_each(|tail| test.book_refund(&test.refund_no(tail)));
        test.broken()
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
    let broken = |before: &[u64], after: &[u64], acked: u64| {
        let mut test = Scenario::new();
        before.iter().for_each(|id| test.record(Fact::FirstId(*id)));
        test.begin();
        after.iter().for_each(|id| test.record(Fact::FirstId(*id)));
        test.end(1, Ending::Succeeded, false);
        test.charge(1, ChannelStatus::Success, test.amount());
        let ack = test.ack(test.k, Code::Ok, OrderState::Paid.wire());
        let transaction = TransactionId::new(2, acked).as_u64();
        test.auditor.ack(&test.run, &Ack { transaction, ..ack });
        test.broken()
    };
    assert_eq!(broken(&[100, 300], &[700], 300), CLEAN);
    assert_eq!(broken(&[300, 100], &[], 300), CLEAN);
    assert_eq!(broken(&[], &[700], 1), CLEAN);
    assert_eq!(broken(&[100], &[], 1), [4]);
    assert_eq!(broken(&[], &[700], 700), [4]);
}

#[test]
fn refunding_a_reversed_charge_returns_the_money_twice() {
    for (ordinal, ending) in [(111, Ending::Reversed), (100, Ending::Succeeded)] {
        let mut test = Scenario::new();
        let amount = test.amount();
        test.begin();
        test.record(Fact::Cancel(Cancel::Merchant));
        let logged = if ordinal == 100 { State::Processing } else { State::Closed };
        test.record(Fact::End { attempt: 1, ending, retries: false, logged });
        test.charge(1, ChannelStatus::Success, amount);
        test.book(kind::REVERSE, 1, 0, ChannelStatus::Reversed, amount);
        test.refunded(ordinal, "", amount);
        assert!(test.broken().contains(&8), "refund {ordinal}");
    }
}

#[test]
fn external_refunds_must_add_up_to_the_ledgers_and_are_never_sent() {
    let broken = |origin, amount, booked: &[u8]| {
        let mut test = Scenario::paid();
        test.record(Fact::External {
            origin,
            ordinal: 1,
            attempt: 1,
            amount,
            out_refund_no: "e",
            refund_no: "",
        });
        for kind in booked {
            test.book_refund_as(Some(OutboundId::new(test.digest(), *kind, 1)));
        }
        test.broken()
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
        let mut test = Scenario::paid();
        test.auditor.check_provider_entry(&Entry {
            operation,
            charge: OutboundId::new(digest, b'P', 1),
            refund: None,
            status,
            detail: 0,
            steps: 0,
            amount,
            currency: *b"CNY",
            at_ms: AT_US / 1_000 + 1,
        });
        test.broken()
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
