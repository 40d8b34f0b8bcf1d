//! Payment services that charge merchants' own accounts.

use super::*;
use loadgen_common::number::Number;

#[test]
fn questions_go_to_the_account_that_the_record_names() {
    let broken = |named: &str, kind: u8, ordinal: u8, asked: &str| {
        let mut history = History::paid();
        history.refunded(1, &history.refund_number(), history.refund_amount());
        history.auditor.names_account(0, 1, named);
        history.auditor.asked(Number::new(history.digest(), kind, ordinal), asked);
        history.broken()
    };
    assert_eq!(broken("19", b'P', 1, "19"), CLEAN);
    assert_eq!(broken("19/20/wx1", b'P', 1, "19/20"), CLEAN);
    assert_eq!(broken("19", b'R', 1, "19"), CLEAN, "a refund's account is its charge's");
    for (named, asked) in [("19", "18"), ("19/20", "19"), ("19/20", "19/21"), ("", "19")] {
        assert_eq!(broken(named, b'P', 1, asked), [23], "{named} {asked}");
        assert_eq!(broken(named, b'R', 1, asked), [23], "{named} {asked}");
    }
    assert_eq!(broken("19", b'P', 2, "19"), [23], "nobody began this attempt");
}

/// An order that its payer paid after the switch had given it up.
#[test]
fn who_paid_has_paid_or_gets_his_money_back() {
    let late = |shown: bool, refund: Option<(Ending, ChannelStatus)>| {
        let mut history = History::new();
        history.begin();
        history.auditor.names_account(0, 1, "19");
        if shown {
            history.record(Fact::Awaiting);
        }
        history.end(1, Ending::Void, false);
        history.charge(1, ChannelStatus::Pending, history.amount());
        history.charge(1, ChannelStatus::Success, history.amount());
        if let Some((ending, status)) = refund {
            let back = Fact::Refund {
                ordinal: 111,
                attempt: 1,
                amount: history.amount(),
                out_refund_no: "",
                refund_no: "",
            };
            history.record(back);
            history.record(Fact::RefundEnd { ordinal: 111, ending });
            history.book(kind::REFUND, 1, 111, status, history.amount());
        }
        history.broken()
    };
    assert!(late(true, None).contains(&19), "{:?}", late(true, None));
    for shown in [true, false] {
        assert_eq!(late(shown, Some((Ending::Succeeded, ChannelStatus::Success))), CLEAN);
        let kept = late(shown, Some((Ending::Declined, ChannelStatus::Declined)));
        assert!(kept.contains(&19), "the switch knows of the charge: {kept:?}");
    }
    assert_eq!(late(false, None), CLEAN, "no real payer could have paid it");
}

#[test]
fn rule_24_an_offer_that_was_shown_does_not_outlive_its_attempt() {
    let ended = |then: Option<ChannelStatus>| {
        let mut history = History::new();
        let amount = history.amount();
        history.begin();
        history.record(Fact::Offered);
        history.end(1, Ending::Void, false);
        history.charge(1, ChannelStatus::Pending, amount);
        then.into_iter().for_each(|status| history.charge(1, status, amount));
        if then == Some(ChannelStatus::Success) {
            let (ordinal, attempt) = (111, 1);
            history.record(Fact::Refund {
                ordinal,
                attempt,
                amount,
                out_refund_no: "",
                refund_no: "",
            });
            history.record(Fact::RefundEnd { ordinal, ending: Ending::Succeeded });
            history.book(kind::REFUND, 1, ordinal, ChannelStatus::Success, amount);
        }
        history.broken()
    };
    assert_eq!(ended(None), [24], "it can still be paid");
    assert_eq!(ended(Some(ChannelStatus::Success)), [24], "although the money went back");
    assert_eq!(ended(Some(ChannelStatus::Declined)), CLEAN);
}

/// After a crash, the successor abandons an order without a recorded offer and places another.
#[test]
fn the_offer_of_a_retry_does_not_count_for_the_abandoned_order() {
    let retried = |shown: bool, operation, status| {
        let mut history = History::new();
        history.begin();
        history.auditor.names_account(0, 1, "19");
        if shown {
            history.record(Fact::Offered);
        }
        history.end(1, Ending::Void, true);
        history.record(Fact::Attempt(2));
        history.record(Fact::Offered);
        history.end(2, Ending::Succeeded, false);
        history.charge(1, ChannelStatus::Pending, history.amount());
        history.book(operation, 1, 0, status, history.amount());
        history.charge(2, ChannelStatus::Success, history.amount());
        history.broken()
    };
    assert_eq!(retried(false, kind::REVERSE, ChannelStatus::Reversed), CLEAN);
    assert_eq!(retried(false, kind::CHARGE, ChannelStatus::Success), CLEAN);
    assert_eq!(retried(true, kind::REVERSE, ChannelStatus::Reversed), [2]);
    assert!(retried(true, kind::CHARGE, ChannelStatus::Success).contains(&1));
}

#[test]
fn exactly_the_attempts_with_an_account_have_the_namespace() {
    for (account, mask, is_clean) in
        [("19", 7, true), ("", 0, true), ("19", 0, false), ("", 7, false)]
    {
        let mut history = History::new();
        history.auditor.names_namespace(2, 7);
        history.begin();
        history.auditor.names_account(0, 1, account);
        history.end(1, Ending::Succeeded, false);
        let sent = (u128::from_be_bytes(history.digest()) ^ mask).to_be_bytes();
        let entry = Entry {
            operation: kind::CHARGE,
            charge: Number::new(sent, b'P', 1),
            refund: None,
            status: ChannelStatus::Success,
            detail: 0,
            steps: 0,
            amount: history.amount(),
            currency: *b"CNY",
            at_ms: AT_US / 1_000,
        };
        history.auditor.provider_entry(&entry);
        assert_eq!(history.broken().is_empty(), is_clean, "{account:?} {mask}");
    }
}

#[test]
fn a_charge_that_needs_no_offer_never_counts_as_unseen() {
    for (method, scene, is_double) in
        [("QR_CODE", "POS", false), ("MICROPAY", "POS", true), ("WALLET", "RECURRING", true)]
    {
        let mut history = History::new();
        let begin = serde_json::json!({
            "shard": 2, "index": 1, "term": 1, "record": 0, "at_us": AT_US, "kind": "begin",
            "sequence": 1, "attempt": 1, "account": "19", "method": method, "scene": scene,
            "mch_id": history.run.merchant(history.k).as_str(),
            "out_trade_no": history.run.plan.out_trade_no(history.k).as_str(),
            "charge_no": charge_number(&history.digest(), 1).as_str(),
            "amount": history.amount(), "currency": "CNY",
        });
        history.records += 1;
        history.auditor.record(&crate::log::parse(&begin.to_string()).unwrap());
        history.end(1, Ending::Void, true);
        history.record(Fact::Attempt(2));
        history.end(2, Ending::Succeeded, false);
        history.charge(1, ChannelStatus::Success, history.amount());
        history.charge(2, ChannelStatus::Success, history.amount());
        assert_eq!(history.broken().contains(&1), is_double, "{method}");
    }
}
