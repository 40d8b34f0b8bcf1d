//! Cancels that overtook their pay.

use super::*;

const UNTIL_MS: u64 = AT_US / 1_000 + 600_000;

impl History {
    /// The log shuts the payment's number.
    fn shut(&mut self, signed_ms: u64) {
        let (mch_id, number) = (*self.run.merchant(self.k), self.run.plan.out_trade_no(self.k));
        let (mch_id, out_trade_no) = (mch_id.as_str(), number.as_str());
        self.records += 1;
        let fact = Fact::Shut { mch_id, out_trade_no, signed_ms, until_ms: UNTIL_MS };
        let (index, at_us) = (self.records, AT_US);
        let line = Line {
            shard: 2,
            index,
            term: 1,
            record: 0,
            at_us,
            sequence: 0,
            fact,
            card: false,
            account: "",
            trace: 0,
        };
        self.auditor.record(&line);
    }

    /// The payment is told to be closed though none exists.
    fn told_shut(&mut self) {
        let ack = Ack { transaction: 0, ..self.ack(self.k, Code::Ok, OrderState::Closed.wire()) };
        self.auditor.ack(&self.run, &ack);
    }

    /// It begins and is declined, at this moment.
    fn begins(&mut self, at_us: u64, behind_cancel: bool) {
        let (mch_id, number) = (*self.run.merchant(self.k), self.run.plan.out_trade_no(self.k));
        let charge_no = charge_number(&self.run.digest(self.k), 1);
        self.records += 1;
        let fact = Fact::Begin {
            mode: Default::default(),
            mch_id: mch_id.as_str(),
            out_trade_no: number.as_str(),
            charge_no: charge_no.as_str(),
            amount: self.amount(),
            currency: "CNY",
            expire_ms: 0,
            behind_cancel,
            is_try: false,
            is_direct: false,
            adopted: None,
        };
        let index = self.records;
        let line = Line {
            shard: 2,
            index,
            term: 1,
            record: 0,
            at_us,
            sequence: 1,
            fact,
            card: false,
            account: "",
            trace: 0,
        };
        self.auditor.record(&line);
        self.end(1, Ending::Declined, false);
    }
}

#[test]
fn closed_without_a_payment_is_right_when_the_log_has_the_number() {
    let mut history = History::new();
    history.shut(7);
    history.told_shut();
    assert_eq!(history.broken(), CLEAN);
    let mut history = History::new();
    history.told_shut();
    assert_eq!(history.broken(), [6]);
}

#[test]
fn rule_3_no_pay_is_taken_behind_the_cancel_that_overtook_it() {
    for (signed_ms, at_ms, behind_cancel, expected) in [
        (7, UNTIL_MS - 1, false, vec![3]),
        (7, UNTIL_MS - 1, true, CLEAN),
        // Without a signature, nothing proves that the pay is newer than the cancel.
        (0, UNTIL_MS - 1, true, vec![3]),
        (0, UNTIL_MS, false, CLEAN),
    ] {
        let mut history = History::new();
        history.shut(signed_ms);
        history.told_shut();
        history.begins(at_ms * 1_000, behind_cancel);
        history.told(OrderState::Failed);
        assert_eq!(history.broken(), expected, "{signed_ms} {at_ms} {behind_cancel}");
    }
    let mut history = History::paid();
    history.shut(7);
    assert_eq!(history.broken(), [3], "what has begun is cancelled, not shut");
}
