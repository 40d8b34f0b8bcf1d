//! Tests tombstones, which a cancel leaves when it overtakes its payment request.

use super::*;

const UNTIL_MS: u64 = AT_US / 1_000 + 600_000;

impl Scenario {
    /// Logs a tombstone for the payment's order ID.
    fn tombstone(&mut self, signed_ms: u64) {
        let (mch_id, id) = (*self.run.merchant(self.k), self.run.plan.out_trade_no(self.k));
        let (mch_id, out_trade_no) = (mch_id.as_str(), id.as_str());
        self.log_close(0, Fact::Tombstone { mch_id, out_trade_no, signed_ms, until_ms: UNTIL_MS });
    }

    /// Logs the marker that closes the payment's order ID.
    fn marker(&mut self) {
        let (mch_id, id) = (*self.run.merchant(self.k), self.run.plan.out_trade_no(self.k));
        let (mch_id, id) = (mch_id.as_str(), id.as_str());
        self.log_close(1, Fact::Marker { mch_id, id, amount: 0, currency: "", expire_ms: 0 });
    }

    fn log_close(&mut self, sequence: u64, fact: Fact<'_>) {
        self.records += 1;
        let (index, at_us) = (self.records, AT_US);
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

    /// Acknowledges the order as closed, although no payment exists.
    fn ack_closed(&mut self) {
        let ack = Ack { transaction: 0, ..self.ack(self.k, Code::Ok, OrderState::Closed.wire()) };
        self.auditor.ack(&self.run, &ack);
    }

    /// Begins and declines the payment at this time.
    fn begin_at(&mut self, at_us: u64, after_cancel: bool) {
        let (mch_id, id) = (*self.run.merchant(self.k), self.run.plan.out_trade_no(self.k));
        let charge_no = charge_number(&self.run.digest(self.k), 1);
        self.records += 1;
        let fact = Fact::Begin {
            mode: Default::default(),
            mch_id: mch_id.as_str(),
            out_trade_no: id.as_str(),
            charge_no: charge_no.as_str(),
            amount: self.amount(),
            currency: "CNY",
            expire_ms: 0,
            after_cancel,
            is_try: false,
            is_direct: false,
            adopted: None,
        };
        let index = self.records;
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
        self.end(1, Ending::Declined, false);
    }
}

#[test]
fn closed_without_a_payment_is_correct_if_the_log_has_a_marker_or_tombstone() {
    let mut test = Scenario::new();
    test.marker();
    test.ack_closed();
    assert_eq!(test.broken(), CLEAN);
    let mut test = Scenario::new();
    test.tombstone(7);
    test.ack_closed();
    assert_eq!(test.broken(), CLEAN);
    let mut test = Scenario::new();
    test.ack_closed();
    assert_eq!(test.broken(), [6]);
}

#[test]
fn rule_3_no_payment_is_accepted_after_the_cancel_that_overtook_it() {
    for (signed_ms, at_ms, after_cancel, expected) in [
        (7, UNTIL_MS - 1, false, vec![3]),
        (7, UNTIL_MS - 1, true, CLEAN),
        // Without a signature, nothing proves that the payment is newer than the cancel.
        (0, UNTIL_MS - 1, true, vec![3]),
        (0, UNTIL_MS, false, CLEAN),
    ] {
        let mut test = Scenario::new();
        test.tombstone(signed_ms);
        test.ack_closed();
        test.begin_at(at_ms * 1_000, after_cancel);
        test.ack_state(OrderState::Failed);
        assert_eq!(test.broken(), expected, "{signed_ms} {at_ms} {after_cancel}");
    }
    let mut test = Scenario::paid();
    test.tombstone(7);
    assert_eq!(test.broken(), [3], "what has begun is cancelled, not shut");
}
