//! Checks that at most one try (payment) of a payment link is payable or paid, on the link's terms.
//!
//! Invariants 3 and 24 check against the wallets' ledgers that a FAILED or CLOSED payment is
//! neither payable nor paid. So it suffices that each try begins after its predecessor has ended in
//! one of those states. A *marker* is a log record that holds a link's terms or closes an ID.

use super::Auditor;
use crate::log::{DumpLine, Fact};
use crate::rule::Rule;
use crate::table::State;
use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo};
use std::collections::HashMap;

/// The terms of payment links, by the digest of the order ID. `None` marks a closed order ID.
pub(super) type Markers = HashMap<[u8; 16], Option<Terms>>;

pub(crate) struct Terms {
    amount: i64,
    currency: String,
    expire_ms: u64,
}

fn digest_of(mch_id: &str, id: &str) -> Option<[u8; 16]> {
    Some(order_digest(
        &MchId::parse(mch_id.as_bytes()).ok()?,
        &OutTradeNo::parse(id.as_bytes()).ok()?,
    ))
}

impl Auditor {
    pub(super) fn check_marker(&mut self, line: &DumpLine<'_>) {
        let Fact::Marker { mch_id, id, amount, currency, expire_ms } = line.fact else { return };
        let DumpLine { shard, sequence, .. } = *line;
        if let Err(last) = self.table.skip(shard, sequence) {
            let detail = format!(
                "shard {shard}: link marker {sequence} follows {last}: records are missing"
            );
            self.violation(Rule::Durable, None, detail);
        }
        let Some(digest) = digest_of(mch_id, id) else {
            let detail = format!("shard {shard}: link marker {sequence} is unreadable");
            return self.violation(Rule::LoggedFirst, None, detail);
        };
        let terms = (expire_ms > 0).then(|| Terms { amount, currency: currency.into(), expire_ms });
        let first_try = digest_of(mch_id, &format!("{id}*1")).filter(|_| terms.is_some());
        if let Some(used) =
            first_try.into_iter().chain([digest]).find(|it| self.table.find(it).is_some())
        {
            let detail =
                format!("link marker {mch_id} {id} has the order ID of an earlier payment");
            self.violation(Rule::LinkTerms, Some(used), detail);
        }
        self.check_unmarked(digest);
        self.markers.insert(digest, terms);
    }

    pub(super) fn check_unmarked(&mut self, digest: [u8; 16]) {
        if self.markers.contains_key(&digest) {
            let detail = "a closed order ID, or that of a link, was reused";
            self.violation(Rule::LinkTerms, Some(digest), detail.to_owned());
        }
    }

    /// Checks a try against its link, if that is recorded.
    pub(super) fn check_terms(
        &mut self,
        mch_id: &MchId,
        id: &OutTradeNo,
        money: (i64, &str),
        expire_ms: u64,
    ) {
        let link =
            id.as_str().rsplit_once('*').and_then(|(link, _)| digest_of(mch_id.as_str(), link));
        let Some(Some(terms)) = link.and_then(|link| self.markers.get(&link)) else { return };
        if money != (terms.amount, terms.currency.as_str()) || expire_ms > terms.expire_ms {
            let detail = format!("{mch_id} {id} differs from its link's terms");
            self.violation(Rule::LinkTerms, Some(order_digest(mch_id, id)), detail);
        }
    }

    /// Checks that a new try follows one that ended unpaid.
    pub(super) fn check_try(&mut self, mch_id: &MchId, id: &OutTradeNo) {
        let fault = match id.as_str().as_bytes() {
            [.., b'*', b'1'] => return,
            [link @ .., b'*', digit @ b'2'..=b'9'] => {
                let previous = OutTradeNo::parse(&[link, &[b'*', digit - 1]].concat()).ok();
                let row = previous.and_then(|id| self.table.find(&order_digest(mch_id, &id)));
                match row.map(|row| self.table.get(row).state) {
                    Some(State::Failed | State::Closed) => return,
                    Some(state) => {
                        format!("a link's payment began while its previous one was {state:?}")
                    }
                    None => "a link skipped an order ID that can still be paid".to_owned(),
                }
            }
            _ => "the order ID is not valid for a link's payment".to_owned(),
        };
        self.violation(
            Rule::OneTry,
            Some(order_digest(mch_id, id)),
            format!("{mch_id} {id} {fault}"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::channel::charge_number;
    use serde_json::{Value, json};

    fn begin(sequence: u64, id: &str, flag: &str) -> Value {
        let digest =
            order_digest(&MchId::parse(b"M").unwrap(), &OutTradeNo::parse(id.as_bytes()).unwrap());
        json!({
            "kind": "begin", "sequence": sequence, "mch_id": "M", "out_trade_no": id, flag: true,
            "charge_no": charge_number(&digest, 1).as_str(), "amount": 1, "currency": "CNY",
        })
    }

    fn violations(records: impl IntoIterator<Item = Value>) -> Vec<Rule> {
        let mut auditor = Auditor::default();
        for (index, mut record) in (1_u64..).zip(records) {
            for (name, value) in [("shard", 0), ("index", index), ("record", 0), ("at_us", 1)] {
                record[name] = value.into();
            }
            auditor.check_record(&crate::log::parse(&record.to_string()).unwrap());
        }
        auditor.violations().1.iter().map(|it| it.invariant).collect()
    }

    #[test]
    fn a_recorded_link_keeps_its_terms_and_stays_closed() {
        let link = |sequence: u64, amount: i64| {
            json!({
                "kind": "link", "sequence": sequence, "mch_id": "M", "out_trade_no": "a",
                "amount": amount, "currency": "CNY", "time_expire_ms": 5,
            })
        };
        let closed =
            json!({"kind": "link_closed", "sequence": 1, "mch_id": "M", "out_trade_no": "a*1"});
        let mut late = begin(2, "a*1", "link");
        late["time_expire_ms"] = 6.into();
        assert!(violations([link(1, 1), begin(2, "a*1", "link")]).is_empty());
        assert_eq!(violations([link(2, 1)]), [Rule::Durable]);
        for records in [
            [link(1, 9), begin(2, "a*1", "link")],
            [link(1, 1), late],
            [link(1, 1), link(2, 1)],
            [link(1, 1), begin(2, "a", "notify")],
            [begin(1, "a", "notify"), link(2, 1)],
            [begin(1, "a*1", "link"), link(2, 1)],
            [closed, begin(2, "a*1", "link")],
        ] {
            assert_eq!(violations(records.clone()), [Rule::LinkTerms], "{records:?}");
        }
    }

    #[test]
    fn a_try_begins_only_after_the_previous_one_ended_unpaid() {
        for (ending, second, flag, is_violation) in [
            (Some("declined"), "a*2", "link", false),
            (Some("succeeded"), "a*2", "link", true),
            (None, "a*2", "code", true),
            (Some("declined"), "a*3", "link", true),
            (Some("declined"), "a", "link", true),
            (None, "b*1", "link", false),
            (None, "a*2", "notify", false),
        ] {
            let end =
                ending.map(|it| json!({"kind": "end", "sequence": 1, "attempt": 1, "ending": it}));
            let records = [Some(begin(1, "a*1", flag)), end, Some(begin(2, second, flag))];
            let broken = violations(records.into_iter().flatten());
            assert_eq!(
                broken,
                is_violation.then_some(Rule::OneTry).as_slice(),
                "{second} {ending:?}"
            );
        }
    }
}
