//! The sites' books: a line that is lost, doubled or changed is a violation.

use super::*;
use crate::auditor::lines::{Found, Total};
use serde_json::{Value, json};

/// The history's shard has this number, and all of its blocks are booked.
const STOPPED: [u64; 3] = [0, 0, u64::MAX];

impl History {
    /// A payment and its refund, and their lines.
    fn with_lines() -> (Self, Vec<Value>) {
        let mut history = Self::paid();
        let (number, back) = (history.refund_number(), history.refund_amount());
        history.refunded(1, &number, back);
        history.told(OrderState::Paid);
        let mut refund = history.line_of("refund", 1, "SUCCESS", [back, back, -back]);
        refund["out_refund_no"] = number.into();
        let lines = vec![history.line_of("payment", 0, "PAID", [history.amount(); 3]), refund];
        (history, lines)
    }

    fn line_of(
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

    /// What is found in books with these lines, and the violations that they add.
    fn read(&mut self, lines: &[Value], booked: Option<&[u64]>) -> (Found, Vec<String>) {
        let before = self.auditor.violations().1.len();
        let mut reading = self.auditor.open_lines("site-1", booked.map(<[u64]>::to_vec));
        for line in lines {
            self.auditor.line(&mut reading, &serde_json::from_str(&line.to_string()).unwrap());
        }
        let found = self.auditor.close_lines(reading);
        let new = &self.auditor.violations().1[before..];
        assert!(new.iter().all(|violation| serde_json::json!(violation)["invariant"] == 25));
        (found, new.iter().map(|violation| violation.detail.clone()).collect())
    }

    /// The one violation of a stopped site with these lines.
    fn wrong(&mut self, lines: &[Value]) -> String {
        let (_, details) = self.read(lines, Some(&STOPPED));
        assert_eq!(details.len(), 1, "{details:?} of {lines:?}");
        details[0].clone()
    }
}

#[test]
fn true_lines_pass_in_any_order_and_are_added_up() {
    let (mut history, mut lines) = History::with_lines();
    lines.reverse();
    lines[0]["tags"] = Value::Null;
    let (found, wrong) = history.read(&lines, Some(&STOPPED));
    assert_eq!((found.lines, found.tags_unknown, found.unwritten, wrong.len()), (2, 1, 0, 0));
    let (paid, refunded) = (history.amount(), history.refund_amount());
    let total = Total { lines: 2, paid, refunded, net: paid - refunded };
    assert_eq!(history.auditor.totals_due(), [("CNY".to_owned(), total)].into());
}

#[test]
fn a_lost_or_doubled_line_is_a_violation() {
    let (mut history, lines) = History::with_lines();
    for (at, line) in lines.iter().enumerate() {
        let lost = history.wrong(&[lines[1 - at].clone()]);
        assert!(lost.ends_with(&format!("/{at} is missing")), "{lost}");
        let doubled = history.wrong(&[&lines[..], std::slice::from_ref(line)].concat());
        assert!(doubled.ends_with(&format!("/{at} appears twice")), "{doubled}");
    }
}

#[test]
fn a_changed_line_is_a_violation() {
    let (mut history, lines) = History::with_lines();
    let other_id = TransactionId::new(2, 2).as_u64().to_string();
    let changes = json!({
        "kind": "orphan", "state": "FAILED", "currency": "USD", "amount": 1_000_000, "moved": 0,
        "net": 0, "transaction_id": other_id, "tags": {"store": "nowhere"},
    });
    for (name, value) in changes.as_object().unwrap() {
        for at in 0..2 {
            let mut changed = lines.clone();
            changed[at][name] = value.clone();
            history.wrong(&changed);
        }
    }
    let mut changed = lines.clone();
    changed[1]["out_refund_no"] = "another".into();
    assert!(history.wrong(&changed).contains("does not match refund"));
    for (name, value) in [("out_trade_no", json!("made-up")), ("ordinal", json!(2))] {
        let mut more = lines[1].clone();
        more[name] = value;
        assert!(history.wrong(&[lines.clone(), vec![more]].concat()).contains("the log"));
    }
}

#[test]
fn what_is_open_has_no_line_and_what_went_back_unpaid_counts_nothing() {
    let mut history = History::new();
    let amount = history.amount();
    history.begin();
    history.record(Fact::Cancel(Cancel::Merchant));
    let said = State::Processing;
    history.record(Fact::End { attempt: 1, ending: Ending::Succeeded, goes_on: false, said });
    let closed = history.line_of("payment", 0, "CLOSED", [amount, amount, 0]);
    assert!(history.wrong(std::slice::from_ref(&closed)).ends_with("no such outcome"));
    history.refunded(100, "", amount);
    let lines = [closed, history.line_of("reversal", 100, "SUCCESS", [amount, amount, 0])];
    assert_eq!(history.read(&lines, Some(&STOPPED)).1, [""; 0]);
}

#[test]
fn a_site_that_has_not_stopped_may_lag_or_be_ahead_and_may_not_be_wrong() {
    let (mut history, mut lines) = History::with_lines();
    for booked in [None, Some(&[0, 0, 3][..])] {
        let (found, wrong) = history.read(&lines[..1], booked);
        assert_eq!((found.lines, found.unwritten, wrong.len()), (1, 1, 0));
    }
    assert_eq!(history.read(&lines[..1], Some(&[0, 0, 4])).1.len(), 1);
    lines[1]["ordinal"] = 2.into();
    assert_eq!(history.read(&lines, None).1.len(), 1);
    lines[1]["block"] = 5.into();
    assert_eq!(history.read(&lines, None).1.len(), 0);
}

#[test]
fn tags_that_no_gateway_told_must_agree_between_sites() {
    let mut history = History::paid();
    let mut line = history.line_of("payment", 0, "PAID", [history.amount(); 3]);
    line["tags"] = json!({"店": "a", "b": "c"});
    assert_eq!(history.read(std::slice::from_ref(&line), Some(&STOPPED)).1.len(), 0);
    line["tags"] = json!({"店": "c", "b": "a"});
    assert!(history.wrong(&[line]).ends_with("differ from its payment's"));
}
