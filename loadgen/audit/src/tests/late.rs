//! Payers who must act, refunds that take the service long, and cancels that were confirmed
//! before they were carried out.

use super::*;
use std::collections::BTreeSet;

/// `time_expire` of the payments here.
const EXPIRE_MS: u64 = AT_US / 1_000 + 60_000;

/// Requests that this plan is looked through for.
const LOOKED_AT: u64 = 100_000;

impl History {
    /// A payment whose payer must act. Some close and some reverse are about it.
    fn waiting() -> Self {
        let mut history = Self::of(all_kinds());
        let targets = |op: Op| -> BTreeSet<u64> {
            let plan = &history.run.plan;
            (0..LOOKED_AT).filter(|n| plan.op(*n) == op).map(|n| plan.target(n)).collect()
        };
        history.k = *targets(Op::Close).intersection(&targets(Op::Reverse)).next().unwrap();
        let (mch_id, number) =
            (*history.run.merchant(history.k), history.run.plan.out_trade_no(history.k));
        let charge_no = charge_number(&history.run.digest(history.k), 1);
        history.record(Fact::Begin {
            mode: Default::default(),
            mch_id: mch_id.as_str(),
            out_trade_no: number.as_str(),
            charge_no: charge_no.as_str(),
            amount: history.amount(),
            currency: "CNY",
            expire_ms: EXPIRE_MS,
            behind_cancel: false,
            is_try: false,
            is_direct: false,
            adopted: None,
        });
        history.record(Fact::Awaiting);
        history
    }

    /// The service's side: the payer was asked, paid then, and what became of it.
    fn pays_at(&mut self, at_ms: u64, reversed: bool) {
        let amount = self.amount();
        self.charge(1, ChannelStatus::Pending, amount);
        self.book_at(kind::CHARGE, (1, 0), ChannelStatus::Success, amount, at_ms);
        if reversed {
            let status = ChannelStatus::Reversed;
            self.book_at(kind::REVERSE, (1, 0), status, amount, EXPIRE_MS + 5);
        }
    }

    /// A close or reverse of the payment is answered with OK.
    fn confirmed(&mut self, op: Op, state: OrderState) {
        let plan = &self.run.plan;
        let n = (0..LOOKED_AT).find(|n| plan.op(*n) == op && plan.target(*n) == self.k).unwrap();
        let ack = self.ack(n, Code::Ok, state.wire());
        self.auditor.ack(&self.run, &ack);
    }
}

#[test]
fn rule_21_who_paid_in_time_is_not_reversed_but_for_the_merchant() {
    let ended = |cause: Cancel, at_ms: u64| {
        let mut history = History::waiting();
        history.record(Fact::Cancel(cause));
        history.end(1, Ending::Reversed, false);
        history.pays_at(at_ms, true);
        history.broken()
    };
    for at_ms in [AT_US / 1_000 + 5, EXPIRE_MS - 1] {
        assert_eq!(ended(Cancel::Expired, at_ms), [21]);
        assert_eq!(ended(Cancel::GaveUp, at_ms), [21], "nothing was in doubt");
        assert_eq!(ended(Cancel::Merchant, at_ms), CLEAN);
    }
    assert_eq!(ended(Cancel::Expired, EXPIRE_MS), CLEAN);
    // The cancel was confirmed to the gateway after the payment had expired.
    let mut history = History::waiting();
    history.record(Fact::Cancel(Cancel::Expired));
    history.end(1, Ending::Reversed, false);
    history.pays_at(EXPIRE_MS - 1, true);
    history.confirmed(Op::Close, OrderState::Processing);
    assert_eq!(history.broken(), CLEAN);
}

#[test]
fn an_attempt_in_doubt_may_be_given_up_and_a_payer_who_never_acts_reversed() {
    let mut history = History::new();
    let amount = history.amount();
    history.begin();
    history.record(Fact::Cancel(Cancel::GaveUp));
    history.end(1, Ending::Reversed, false);
    history.charge(1, ChannelStatus::Success, amount);
    history.book(kind::REVERSE, 1, 0, ChannelStatus::Reversed, amount);
    history.told(OrderState::Failed);
    assert_eq!(history.broken(), CLEAN);
    let mut history = History::waiting();
    history.record(Fact::Cancel(Cancel::Expired));
    history.end(1, Ending::Reversed, false);
    history.charge(1, ChannelStatus::Pending, amount);
    history.book(kind::REVERSE, 1, 0, ChannelStatus::Reversed, amount);
    history.told(OrderState::Closed);
    assert_eq!(history.broken(), CLEAN);
}

#[test]
fn rule_22_a_cancel_that_was_confirmed_is_carried_out() {
    let paid = |op: Op, told: OrderState, reversal: Option<Ending>| {
        let mut history = History::waiting();
        let amount = history.amount();
        history.end(1, Ending::Succeeded, false);
        history.pays_at(EXPIRE_MS - 1, false);
        if let Some(ending) = reversal {
            history.begin_refund(100, amount, "");
            history.record(Fact::RefundEnd { ordinal: 100, ending });
            let done = ending == Ending::Succeeded;
            let status = if done { ChannelStatus::Success } else { ChannelStatus::Declined };
            history.book(kind::REFUND, 1, 100, status, amount);
        }
        history.confirmed(op, told);
        history.broken()
    };
    for told in [OrderState::Processing, OrderState::WaitPayer] {
        for op in [Op::Close, Op::Reverse] {
            assert_eq!(paid(op, told, None), [22], "{op:?} {told:?}");
            assert_eq!(paid(op, told, Some(Ending::Succeeded)), CLEAN);
            assert_eq!(paid(op, told, Some(Ending::Declined)), CLEAN, "the channel refused");
        }
    }
    assert_eq!(paid(Op::Reverse, OrderState::Paid, None), [22]);
    assert_eq!(paid(Op::Reverse, OrderState::Paid, Some(Ending::Succeeded)), CLEAN);
}

#[test]
fn rule_16_a_payment_may_wait_for_its_payer_until_it_expires_or_is_cancelled() {
    let waits = |at_ms: u64, confirmed: bool| {
        let mut history = History::waiting();
        history.charge(1, ChannelStatus::Pending, history.amount());
        if confirmed {
            history.confirmed(Op::Close, OrderState::WaitPayer);
        }
        // Advances the audit's time, as another payment's refund in the ledger would.
        history.auditor.late.passes(at_ms);
        history.broken()
    };
    assert_eq!(waits(EXPIRE_MS - 1, false), CLEAN);
    assert_eq!(waits(EXPIRE_MS, false), [16]);
    assert_eq!(waits(EXPIRE_MS - 1, true), [16]);
    assert_eq!(History::waiting().broken(), [16], "the service knows of no payer");
}

#[test]
fn rule_17_a_refund_may_be_open_as_long_as_the_service_works_on_it() {
    let refund = |status: Option<ChannelStatus>| {
        let mut history = History::paid();
        history.begin_refund(1, 5, "R1");
        if let Some(status) = status {
            history.book(kind::REFUND, 1, 1, status, 5);
        }
        history.broken()
    };
    assert_eq!(refund(Some(ChannelStatus::Pending)), CLEAN);
    assert_eq!(refund(None), [17]);
    assert!(refund(Some(ChannelStatus::Success)).contains(&17));
}

#[test]
fn what_is_in_front_of_an_operator_is_open_again_when_the_channel_answers() {
    let manual = |said| Fact::End { attempt: 1, ending: Ending::Manual, goes_on: false, said };
    let reopened = |fact: Fact<'static>, ends: bool| {
        let mut history = History::new();
        history.begin();
        history.record(manual(State::Manual));
        history.record(fact);
        if ends {
            history.end(1, Ending::Succeeded, false);
            history.charge(1, ChannelStatus::Success, history.amount());
        }
        history.broken()
    };
    for fact in [manual(State::Processing), Fact::Awaiting] {
        assert_eq!(reopened(fact.clone(), true), CLEAN);
        assert_eq!(reopened(fact, false), [16]);
    }
    let mut history = History::new();
    history.begin();
    history.record(manual(State::Processing));
    assert_eq!(history.broken(), [3, 16], "it was in front of nobody");
}

#[test]
fn operators_pay_an_order_that_had_only_expired_from_level_5_on() {
    for (level, offered, state) in
        [(5, true, State::Paid), (4, true, State::Processing), (5, false, State::Processing)]
    {
        let mut history = History::waiting();
        history.auditor.merchants.level(history.auditor.table.get(0).shard, level);
        if offered {
            history.record(Fact::Offered);
        }
        history.record(Fact::Cancel(Cancel::Expired));
        history.end(1, Ending::Manual, false);
        history.record(Fact::Decided { attempt: 1, moved: true, amount: 0, gives_back: false });
        assert_eq!(history.auditor.table.get(0).state, state, "level {level}, offer: {offered}");
    }
}
