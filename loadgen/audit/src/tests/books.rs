//! Tests that a missing, duplicated or changed record in a site's books is a violation.

use super::*;
use crate::auditor::books::{SiteReport, Total};
use serde_json::{Value, json};

/// The last booked block of each shard. The test payment is in shard 2, which is fully booked.
const STOPPED: [u64; 3] = [0, 0, u64::MAX];

impl Scenario {
    /// A payment and its refund, and their records.
    fn with_records() -> (Self, Vec<Value>) {
        let mut test = Self::paid();
        let (refund_id, amount) = (test.refund_id(), test.refund_amount());
        test.refunded(1, &refund_id, amount);
        test.ack_state(OrderState::Paid);
        let mut refund = test.record_of("refund", 1, "SUCCESS", [amount, amount, -amount]);
        refund["out_refund_no"] = refund_id.into();
        let records = vec![test.record_of("payment", 0, "PAID", [test.amount(); 3]), refund];
        (test, records)
    }

    fn record_of(
        &self,
        kind: &str,
        ordinal: u8,
        state: &str,
        [amount, moved, net]: [i64; 3],
    ) -> Value {
        let tags =
            self.run.plan.tag(self.k).map_or(json!({}), |(name, value)| json!({name: value}));
        json!({
            "kind": kind, "transaction_id": TransactionId::new(2, 1).as_u64().to_string(),
            "ordinal": ordinal, "mch_id": self.run.merchant(self.k).as_str(),
            "out_trade_no": self.run.plan.out_trade_no(self.k).as_str(), "state": state,
            "currency": "CNY", "amount": amount, "moved": moved, "net": net, "tags": tags, "block": 2,
        })
    }

    /// What is found in books with these records, and the violations that they add.
    fn read(&mut self, records: &[Value], booked: Option<&[u64]>) -> (SiteReport, Vec<String>) {
        let before = self.auditor.violations().1.len();
        let mut reading = self.auditor.begin_books("site-1", booked.map(<[u64]>::to_vec));
        for record in records {
            self.auditor
                .check_booked(&mut reading, &serde_json::from_str(&record.to_string()).unwrap());
        }
        let found = self.auditor.finish_books(reading);
        let new = &self.auditor.violations().1[before..];
        assert!(new.iter().all(|violation| serde_json::json!(violation)["invariant"] == 25));
        (found, new.iter().map(|violation| violation.detail.clone()).collect())
    }

    /// The one violation of a stopped site with these records.
    fn violation(&mut self, records: &[Value]) -> String {
        let (_, details) = self.read(records, Some(&STOPPED));
        assert_eq!(details.len(), 1, "{details:?} of {records:?}");
        details[0].clone()
    }
}

#[test]
fn correct_records_pass_in_any_order_and_are_added_up() {
    let (mut test, mut records) = Scenario::with_records();
    records.reverse();
    records[0]["tags"] = Value::Null;
    let (found, wrong) = test.read(&records, Some(&STOPPED));
    assert_eq!((found.lines, found.tags_unknown, found.unwritten, wrong.len()), (2, 1, 0, 0));
    let (paid, refunded) = (test.amount(), test.refund_amount());
    let total = Total { lines: 2, paid, refunded, net: paid - refunded };
    assert_eq!(test.auditor.expected_totals(), [("CNY".to_owned(), total)].into());
}

#[test]
fn a_missing_or_duplicated_record_is_a_violation() {
    let (mut test, records) = Scenario::with_records();
    for (at, record) in records.iter().enumerate() {
        let lost = test.violation(&[records[1 - at].clone()]);
        assert!(lost.ends_with(&format!("/{at} is missing")), "{lost}");
        let doubled = test.violation(&[&records[..], std::slice::from_ref(record)].concat());
        assert!(doubled.ends_with(&format!("/{at} appears twice")), "{doubled}");
    }
}

#[test]
fn a_changed_record_is_a_violation() {
    let (mut test, records) = Scenario::with_records();
    let other_id = TransactionId::new(2, 2).as_u64().to_string();
    let changes = json!({
        "kind": "orphan", "state": "FAILED", "currency": "USD", "amount": 1_000_000, "moved": 0,
        "net": 0, "transaction_id": other_id, "tags": {"store": "nowhere"},
    });
    for (name, value) in changes.as_object().unwrap() {
        for at in 0..2 {
            let mut changed = records.clone();
            changed[at][name] = value.clone();
            test.violation(&changed);
        }
    }
    let mut changed = records.clone();
    changed[1]["out_refund_no"] = "another".into();
    assert!(test.violation(&changed).contains("does not match refund"));
    for (name, value) in [("out_trade_no", json!("made-up")), ("ordinal", json!(2))] {
        let mut more = records[1].clone();
        more[name] = value;
        assert!(test.violation(&[records.clone(), vec![more]].concat()).contains("the log"));
    }
}

#[test]
fn open_payments_have_no_record_and_undone_charges_net_zero() {
    let mut test = Scenario::new();
    let amount = test.amount();
    test.begin();
    test.record(Fact::Cancel(Cancel::Merchant));
    let logged = State::Processing;
    test.record(Fact::End { attempt: 1, ending: Ending::Succeeded, retries: false, logged });
    let closed = test.record_of("payment", 0, "CLOSED", [amount, amount, 0]);
    assert!(test.violation(std::slice::from_ref(&closed)).ends_with("no such outcome"));
    test.refunded(100, "", amount);
    let records = [closed, test.record_of("reversal", 100, "SUCCESS", [amount, amount, 0])];
    assert_eq!(test.read(&records, Some(&STOPPED)).1, [""; 0]);
}

#[test]
fn a_running_site_may_lag_or_be_ahead_but_must_be_correct() {
    let (mut test, mut records) = Scenario::with_records();
    for booked in [None, Some(&[0, 0, 3][..])] {
        let (found, wrong) = test.read(&records[..1], booked);
        assert_eq!((found.lines, found.unwritten, wrong.len()), (1, 1, 0));
    }
    assert_eq!(test.read(&records[..1], Some(&[0, 0, 4])).1.len(), 1);
    records[1]["ordinal"] = 2.into();
    assert_eq!(test.read(&records, None).1.len(), 1);
    records[1]["block"] = 5.into();
    assert_eq!(test.read(&records, None).1.len(), 0);
}

#[test]
fn tags_from_no_known_request_must_agree_between_sites() {
    let mut test = Scenario::paid();
    let mut record = test.record_of("payment", 0, "PAID", [test.amount(); 3]);
    record["tags"] = json!({"店": "a", "b": "c"});
    assert_eq!(test.read(std::slice::from_ref(&record), Some(&STOPPED)).1.len(), 0);
    record["tags"] = json!({"店": "c", "b": "a"});
    assert!(test.violation(&[record]).ends_with("differ from its payment's"));
}
