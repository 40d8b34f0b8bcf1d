use protocol::channel::{NumberKind, channel_number, charge_number};
use protocol::code::{Method, Scene};
use protocol::id::{MchId, OutRefundNo, OutTradeNo, ShortText, TransactionId};
use protocol::money::Currency;

use super::*;

/// Returns payment 7 of shard 3, for 12.50 CNY, paid on channel 1.
pub(in crate::inspect) fn order() -> OrderView {
    OrderView {
        transaction_id: TransactionId::new(3, 7),
        mch_id: MchId::parse(b"merchant").unwrap(),
        out_trade_no: OutTradeNo::parse(b"one").unwrap(),
        sequence: 7,
        state: OrderState::Paid,
        reason: Reason::None,
        method: Method::QrCode,
        flags: Default::default(),
        scene: Scene::Web,
        amount: 1250,
        payer_amount: None,
        currency: Currency::new(*b"CNY").unwrap(),
        refunded: 0,
        reserved: 0,
        created_at_ms: 1,
        finished_at_ms: 2,
        time_expire_ms: 0,
        executes_by_ms: None,
        lacks_acceptance: false,
        is_cancelled: false,
        attempts: vec![attempt((AttemptState::Succeeded, Class::Success, Reason::None), 1250)],
        follow_ups: Vec::new(),
    }
}

fn attempt((state, class, reason): Status<AttemptState>, charged: i64) -> AttemptView {
    let (charge_no, channel_ref) = (charge_number(&[0; 16], 1), ShortText::EMPTY);
    let account = "".into();
    AttemptView {
        ordinal: 1,
        channel: 1,
        account,
        charge_no,
        trace: None,
        began_ms: 1,
        state,
        reason,
        class,
        charged,
        channel_ref,
    }
}

fn orphan(state: RefundState, class: Class) -> FollowUpView {
    FollowUpView {
        ordinal: 111,
        kind: FollowUpKind::Orphan,
        out_refund_no: OutRefundNo::parse(b"x").unwrap(),
        reason_text: None,
        receiver: None,
        refund_no: channel_number(&[0; 16], NumberKind::Orphan, 1),
        trace: None,
        state,
        reason: Reason::None,
        class,
        channel_ref: ShortText::EMPTY,
        amount: 1250,
        attempt: 1,
        created_at_ms: 3,
        finished_at_ms: 0,
    }
}

fn narrator(order: OrderView) -> Narrator {
    Narrator::with_names(order, |_| "wallet".to_owned())
}

#[test]
fn a_paid_payment_shows_what_was_charged_and_refunded() {
    let describe = |order| narrator(order).payment();
    assert_eq!(
        describe(OrderView { refunded: 250, reserved: 100, ..order() }),
        "The payer paid 12.50 CNY through wallet. Refunded 2.50 CNY. Refunds of 1.00 CNY are \
         pending."
    );
    let decided = attempt((AttemptState::Succeeded, Class::Success, Reason::Operator), 1200);
    assert_eq!(
        describe(OrderView { reason: Reason::Operator, attempts: vec![decided], ..order() }),
        "The payer paid 12.00 CNY through wallet, although 12.50 CNY was requested. Operators \
         confirmed this manually."
    );
    assert_eq!(
        describe(OrderView { payer_amount: Some(1000), ..order() }),
        "The payer paid 10.00 CNY through wallet, and discounts covered the rest of 12.50 CNY."
    );
    assert_eq!(describe(OrderView { payer_amount: Some(1250), ..order() }), describe(order()));
    let of_an_old_log = attempt((AttemptState::Succeeded, Class::Success, Reason::None), 0);
    assert_eq!(describe(OrderView { attempts: vec![of_an_old_log], ..order() }), describe(order()));
}

#[test]
fn a_waiting_charge_says_whether_it_is_accepted_and_its_payment_is_cancelled() {
    for (is_cancelled, lacks_acceptance, part) in [
        (false, false, "is waiting for wallet"),
        (false, true, "No acceptance of the payment"),
        (true, true, "would then refund it"),
    ] {
        let waiting =
            OrderView { state: OrderState::Processing, executes_by_ms: Some(9), ..order() };
        let text = narrator(OrderView { is_cancelled, lacks_acceptance, ..waiting }).payment();
        assert!(text.contains(part), "{text}");
    }
}

/// Support staff repeat "No charge remains" to the payer.
#[test]
fn no_charge_remains_only_once_an_orphan_charge_is_refunded() {
    let is_clear = |state, follow_ups| {
        let order = OrderView { state, reason: Reason::Expired, follow_ups, ..order() };
        narrator(order).payment().contains("No charge remains")
    };
    assert!(is_clear(OrderState::Closed, vec![]));
    assert!(is_clear(OrderState::Failed, vec![orphan(RefundState::Success, Class::Success)]));
    for state in [RefundState::Processing, RefundState::Manual, RefundState::Failed] {
        assert!(!is_clear(OrderState::Closed, vec![orphan(state, Class::Declined)]), "{state:?}");
    }
    for state in
        [OrderState::Processing, OrderState::WaitPayer, OrderState::Manual, OrderState::Paid]
    {
        assert!(!is_clear(state, vec![]), "{state:?}");
    }
}

#[test]
fn an_attempt_shows_its_result_and_who_reported_it() {
    use AttemptState as S;
    let cases = [
        (
            (S::Void, Class::NotSent, Reason::NotSent),
            "Nothing was sent to wallet: the channel was down",
        ),
        (
            (S::Void, Class::NotSent, Reason::Expired),
            "Nothing was sent to wallet before the payment expired.",
        ),
        ((S::Void, Class::NotFound, Reason::NotSent), "wallet has no record of the charge"),
        (
            (S::Void, Class::Reversed, Reason::Cancelled),
            "The charge was closed or reversed at wallet.",
        ),
        (
            (S::Void, Class::Declined, Reason::Operator),
            "Operators decided that wallet charged nothing.",
        ),
        (
            (S::Declined, Class::Declined, Reason::InsufficientFunds),
            "wallet declined: the payer has insufficient funds",
        ),
        (
            (S::Manual, Class::BudgetSpent, Reason::BudgetSpent),
            "wallet did not confirm the result in time.",
        ),
        ((S::Manual, Class::Integrity, Reason::Integrity), "wallet reported a different amount"),
    ];
    for (status, prefix) in cases {
        let text = narrator(order()).attempt(&attempt(status, 0));
        assert!(text.starts_with(prefix), "{status:?}: {text}");
    }
}

#[test]
fn an_adopted_charge_is_not_described_as_a_timeout() {
    let narrator = narrator(OrderView { flags: PayFlags::ADOPTED, ..order() });
    for (class, reason, expected) in [
        (Class::Silent, Reason::BudgetSpent, "lost in a restore"),
        (Class::BudgetSpent, Reason::BudgetSpent, "lost in a restore"),
        (Class::Silent, Reason::Integrity, "charged more than once"),
        (Class::Integrity, Reason::Integrity, "a different amount"),
    ] {
        let text = narrator.attempt(&attempt((AttemptState::Manual, class, reason), 0));
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_reversed_card_purchase_differs_from_an_unsent_one() {
    for (class, was_sent) in [(Class::Reversed, true), (Class::NotSent, false)] {
        let (state, reason, method) = (OrderState::Failed, Reason::NotSent, Method::Card);
        let attempts = vec![attempt((AttemptState::Void, class, reason), 0)];
        let text = narrator(OrderView { state, reason, method, attempts, ..order() }).payment();
        assert_eq!(text.contains("it was sent to wallet, and reversed"), was_sent, "{text}");
    }
}
