//! Rule 14: outcome events against the log.

use super::*;

impl Scenario {
    /// An acknowledged payment of a run that listened for events.
    fn notified() -> Self {
        let mut test = Self::of(Params { notify: true, ..params() });
        test.begin();
        test.end(1, Ending::Succeeded, false);
        test.charge(1, ChannelStatus::Success, test.amount());
        test.ack_state(OrderState::Paid);
        test
    }

    /// Event `sequence` of the payment, under an id of its own.
    fn event(&self, sequence: u16) -> Ack {
        let ack = self.ack(self.k, Code::Ok, OrderState::Paid.wire());
        Ack { code: sequence, refunded: 70 + i64::from(sequence), flags: flag::EVENT, ..ack }
    }

    /// Event `sequence`, about the refund that the plan requests.
    fn refund_event(&self, sequence: u16) -> Ack {
        let (amount, state) = (self.refund_amount(), RefundState::Success.wire());
        let flags = flag::EVENT | flag::REFUND;
        Ack { n: self.refund, amount, state, flags, ..self.event(sequence) }
    }

    fn with(mut self, events: &[Ack]) -> Vec<u8> {
        events.iter().for_each(|event| self.auditor.ack(&self.run, event));
        self.broken()
    }
}

#[test]
fn rule_14_events_that_come_twice_or_in_another_order_are_clean() {
    let mut test = Scenario::notified();
    let (refund_id, amount) = (test.refund_id(), test.refund_amount());
    test.refunded(1, &refund_id, amount);
    let events = [test.refund_event(2), test.event(1), test.event(1)];
    assert_eq!(test.with(&events), CLEAN);
    let mut reversed = Scenario::notified();
    let amount = reversed.amount();
    reversed.refunded(100, "", amount);
    let own = Ack { n: reversed.k, amount, ..reversed.refund_event(2) };
    let events = [reversed.event(1), own];
    assert_eq!(reversed.with(&events), CLEAN);
}

#[test]
fn rule_14_every_final_payment_needs_its_event_once_it_is_due() {
    assert_eq!(Scenario::notified().broken(), [14]);
    let mut early = Scenario::notified();
    early.auditor.finish(true, EventsDue::None);
    assert_eq!(early.auditor.violations().0, 0);
    // The run did not subscribe to events.
    let mut silent = Scenario::paid();
    silent.ack_state(OrderState::Paid);
    assert_eq!(silent.broken(), CLEAN);
}

#[test]
fn rule_14_a_final_refund_needs_its_event_when_all_are_due() {
    let with = |refund: bool, due| {
        let mut test = Scenario::notified();
        let (refund_id, amount) = (test.refund_id(), test.refund_amount());
        test.refunded(1, &refund_id, amount);
        let (first, second) = (test.event(1), test.refund_event(2));
        test.auditor.ack(&test.run, &first);
        if refund {
            test.auditor.ack(&test.run, &second);
        }
        test.auditor.finish(true, due);
        test.auditor.violations().0
    };
    assert_eq!((with(true, EventsDue::All), with(false, EventsDue::All)), (0, 1));
    assert_eq!(with(false, EventsDue::Payments), 0, "it may have ended after the run");
}

#[test]
fn rule_14_a_gap_between_events_is_found() {
    let mut test = Scenario::notified();
    let (refund_id, amount) = (test.refund_id(), test.refund_amount());
    test.refunded(1, &refund_id, amount);
    let events = [test.refund_event(2)];
    assert_eq!(test.with(&events), [14]);
    let test = Scenario::notified();
    let events = [Ack { code: 0, ..test.event(1) }];
    assert_eq!(test.with(&events), [14]);
}

#[test]
fn rule_14_only_abandoned_events_may_be_missing() {
    let with = |given_up: u16, received: &[u16]| {
        let mut test = Scenario::notified();
        let (refund_id, amount) = (test.refund_id(), test.refund_amount());
        test.refunded(1, &refund_id, amount);
        test.record(Fact::EventGivenUp(given_up));
        let events = [test.event(1), test.refund_event(2)];
        let received = received
            .iter()
            .map(|refund_id| events[usize::from(*refund_id) - 1])
            .collect::<Vec<_>>();
        test.with(&received)
    };
    assert_eq!([with(1, &[2]), with(2, &[1]), with(2, &[1, 2])], [CLEAN; 3]);
    assert_eq!([with(2, &[2]), with(1, &[1])], [[14]; 2]);
}

#[test]
fn rule_14_an_event_must_match_the_log() {
    let wrong: [fn(&mut Ack); 6] = [
        |event| event.state = OrderState::Failed.wire(),
        |event| event.state = OrderState::Processing.wire(),
        |event| event.amount += 1,
        |event| event.transaction += 1,
        |event| event.flags |= flag::MISMATCH,
        |event| event.flags |= flag::REFUND,
    ];
    for (at, wrong) in wrong.into_iter().enumerate() {
        let test = Scenario::notified();
        let mut event = test.event(1);
        wrong(&mut event);
        assert_eq!(test.with(&[event]), [14], "{at}");
    }
    for (state, more) in [(RefundState::Failed, 0), (RefundState::Success, 1)] {
        let mut test = Scenario::notified();
        let (refund_id, amount) = (test.refund_id(), test.refund_amount());
        test.refunded(1, &refund_id, amount);
        let event = test.refund_event(2);
        let event = Ack { state: state.wire(), amount: event.amount + more, ..event };
        let events = [test.event(1), event];
        assert_eq!(test.with(&events), [14]);
    }
}

#[test]
fn rule_14_event_ids_and_outcomes_correspond_one_to_one() {
    let test = Scenario::notified();
    let events = [test.event(1), Ack { refunded: 99, ..test.event(1) }];
    assert_eq!(test.with(&events), [14]);
    let mut test = Scenario::notified();
    let (refund_id, amount) = (test.refund_id(), test.refund_amount());
    test.refunded(1, &refund_id, amount);
    let events = [test.event(1), Ack { refunded: 71, ..test.refund_event(2) }];
    assert_eq!(test.with(&events), [14]);
    // This event is about a payment that never existed.
    let mut test = Scenario::of(Params { notify: true, ..params() });
    let event = test.event(1);
    test.auditor.ack(&test.run, &event);
    assert_eq!(test.broken(), [14]);
}

/// A payment that was charged although it was cancelled, and whose refund the channel rejected.
/// Returns it with all the events that are due.
fn rejected_cancel() -> (Scenario, Vec<Ack>) {
    let mut test = Scenario::of(Params { notify: true, ..params() });
    let amount = test.amount();
    test.begin();
    test.record(Fact::Cancel(Cancel::Merchant));
    let (attempt, ending) = (1, Ending::Succeeded);
    test.record(Fact::End { attempt, ending, retries: false, logged: State::Processing });
    test.charge(1, ChannelStatus::Success, amount);
    test.begin_refund(100, amount, "");
    test.record(Fact::RefundEnd { ordinal: 100, ending: Ending::Declined });
    test.book(kind::REFUND, 1, 100, ChannelStatus::Declined, amount);
    test.ack_state(OrderState::Paid);
    let (refund_id, amount) = (test.refund_id(), test.refund_amount());
    test.refunded(1, &refund_id, amount);
    let events = vec![test.event(1), test.refund_event(2)];
    (test, events)
}

#[test]
fn rule_14_the_refund_of_a_cancelled_payment_has_no_event() {
    let (test, events) = rejected_cancel();
    assert_eq!(test.with(&events), CLEAN);
    let (test, mut events) = rejected_cancel();
    let (n, amount, state) = (test.k, test.amount(), RefundState::Failed.wire());
    events.push(Ack { n, amount, state, ..test.refund_event(3) });
    assert_eq!(test.with(&events), [14]);
    // The events that are due are still required.
    for missing in [0, 1] {
        let (test, mut events) = rejected_cancel();
        events.remove(missing);
        events[0].code = 1;
        assert_eq!(test.with(&events), [14], "{missing}");
    }
}

#[test]
fn rule_14_one_event_does_not_stand_for_another() {
    // The payment has two events, and its refund has none.
    let mut test = Scenario::notified();
    let (refund_id, amount) = (test.refund_id(), test.refund_amount());
    test.refunded(1, &refund_id, amount);
    let events = [test.event(1), test.event(2)];
    assert_eq!(test.with(&events), [14]);
    // Two events report the same outcome.
    let test = Scenario::notified();
    let events = [test.event(1), test.event(2)];
    assert_eq!(test.with(&events), [14]);
}

#[test]
fn rule_14_an_outcome_after_the_run_needs_an_event_only_when_all_are_due() {
    let found = |later: bool, due| {
        let mut test = Scenario::of(Params { notify: true, ..params() });
        test.begin();
        test.end(1, Ending::Succeeded, false);
        test.charge(1, ChannelStatus::Success, test.amount());
        let flags = if later { flag::REQUERY } else { 0 };
        let ack = Ack { flags, ..test.ack(test.k, Code::Ok, OrderState::Paid.wire()) };
        let unknown = Ack { flags: flag::UNKNOWN, ..test.ack(test.k, Code::Ok, 0) };
        test.auditor.ack(&test.run, &unknown);
        test.auditor.ack(&test.run, &ack);
        test.auditor.finish(true, due);
        test.auditor.violations().0
    };
    assert_eq!((found(true, EventsDue::Payments), found(false, EventsDue::Payments)), (0, 1));
    assert_eq!((found(true, EventsDue::All), found(false, EventsDue::All)), (1, 1));
}
