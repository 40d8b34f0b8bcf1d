//! Tests the rules for providers that charge on behalf of merchants' own accounts.

use super::*;
use loadgen_common::outbound_id::OutboundId;

#[test]
fn requests_must_use_the_logged_account() {
    let broken = |logged: &str, kind: u8, ordinal: u8, used: &str| {
        let mut test = Scenario::paid();
        test.refunded(1, &test.refund_id(), test.refund_amount());
        test.auditor.note_account(0, 1, logged);
        test.auditor.check_account(OutboundId::new(test.digest(), kind, ordinal), used);
        test.broken()
    };
    assert_eq!(broken("19", b'P', 1, "19"), CLEAN);
    assert_eq!(broken("19/20/wx1", b'P', 1, "19/20"), CLEAN);
    assert_eq!(broken("19", b'R', 1, "19"), CLEAN, "a refund's account is its charge's");
    for (logged, used) in [("19", "18"), ("19/20", "19"), ("19/20", "19/21"), ("", "19")] {
        assert_eq!(broken(logged, b'P', 1, used), [23], "{logged} {used}");
        assert_eq!(broken(logged, b'R', 1, used), [23], "{logged} {used}");
    }
    assert_eq!(broken("19", b'P', 2, "19"), [23], "nobody began this attempt");
}

/// An order that its payer paid after the switch had given it up.
#[test]
fn a_late_payer_is_credited_or_refunded() {
    let late = |shown: bool, refund: Option<(Ending, ChannelStatus)>| {
        let mut test = Scenario::new();
        test.begin();
        test.auditor.note_account(0, 1, "19");
        if shown {
            test.record(Fact::Awaiting);
        }
        test.end(1, Ending::Void, false);
        test.charge(1, ChannelStatus::Pending, test.amount());
        test.charge(1, ChannelStatus::Success, test.amount());
        if let Some((ending, status)) = refund {
            let back = Fact::Refund {
                ordinal: 111,
                attempt: 1,
                amount: test.amount(),
                out_refund_no: "",
                refund_no: "",
            };
            test.record(back);
            test.record(Fact::RefundEnd { ordinal: 111, ending });
            test.book(kind::REFUND, 1, 111, status, test.amount());
        }
        test.broken()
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
        let mut test = Scenario::new();
        let amount = test.amount();
        test.begin();
        test.record(Fact::Offered);
        test.end(1, Ending::Void, false);
        test.charge(1, ChannelStatus::Pending, amount);
        then.into_iter().for_each(|status| test.charge(1, status, amount));
        if then == Some(ChannelStatus::Success) {
            let (ordinal, attempt) = (111, 1);
            test.record(Fact::Refund {
                ordinal,
                attempt,
                amount,
                out_refund_no: "",
                refund_no: "",
            });
            test.record(Fact::RefundEnd { ordinal, ending: Ending::Succeeded });
            test.book(kind::REFUND, 1, ordinal, ChannelStatus::Success, amount);
        }
        test.broken()
    };
    assert_eq!(ended(None), [24], "it can still be paid");
    assert_eq!(ended(Some(ChannelStatus::Success)), [24], "although the money went back");
    assert_eq!(ended(Some(ChannelStatus::Declined)), CLEAN);
}

/// After a crash, the successor abandons an order without a recorded offer and places another.
#[test]
fn the_offer_of_a_retry_does_not_count_for_the_abandoned_order() {
    let retried = |shown: bool, operation, status| {
        let mut test = Scenario::new();
        test.begin();
        test.auditor.note_account(0, 1, "19");
        if shown {
            test.record(Fact::Offered);
        }
        test.end(1, Ending::Void, true);
        test.record(Fact::Attempt(2));
        test.record(Fact::Offered);
        test.end(2, Ending::Succeeded, false);
        test.charge(1, ChannelStatus::Pending, test.amount());
        test.book(operation, 1, 0, status, test.amount());
        test.charge(2, ChannelStatus::Success, test.amount());
        test.broken()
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
        let mut test = Scenario::new();
        test.auditor.note_namespace(2, 7);
        test.begin();
        test.auditor.note_account(0, 1, account);
        test.end(1, Ending::Succeeded, false);
        let sent = (u128::from_be_bytes(test.digest()) ^ mask).to_be_bytes();
        let entry = Entry {
            operation: kind::CHARGE,
            charge: OutboundId::new(sent, b'P', 1),
            refund: None,
            status: ChannelStatus::Success,
            detail: 0,
            steps: 0,
            amount: test.amount(),
            currency: *b"CNY",
            at_ms: AT_US / 1_000,
        };
        test.auditor.check_provider_entry(&entry);
        assert_eq!(test.broken().is_empty(), is_clean, "{account:?} {mask}");
    }
}

#[test]
fn a_charge_that_needs_no_offer_never_counts_as_unseen() {
    for (method, scene, is_double) in
        [("QR_CODE", "POS", false), ("MICROPAY", "POS", true), ("WALLET", "RECURRING", true)]
    {
        let mut test = Scenario::new();
        let begin = serde_json::json!({
            "shard": 2, "index": 1, "term": 1, "record": 0, "at_us": AT_US, "kind": "begin",
            "sequence": 1, "attempt": 1, "account": "19", "method": method, "scene": scene,
            "mch_id": test.run.merchant(test.k).as_str(),
            "out_trade_no": test.run.plan.out_trade_no(test.k).as_str(),
            "charge_no": charge_number(&test.digest(), 1).as_str(),
            "amount": test.amount(), "currency": "CNY",
        });
        test.records += 1;
        test.auditor.check_record(&crate::log::parse(&begin.to_string()).unwrap());
        test.end(1, Ending::Void, true);
        test.record(Fact::Attempt(2));
        test.end(2, Ending::Succeeded, false);
        test.charge(1, ChannelStatus::Success, test.amount());
        test.charge(2, ChannelStatus::Success, test.amount());
        assert_eq!(test.broken().contains(&1), is_double, "{method}");
    }
}
