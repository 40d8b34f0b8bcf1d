//! Reads an answer as strictly as docs/own_service/openapi.yaml describes it.

use serde::Deserialize;
use std::fmt;

/// The longest offer, bytes.
const OFFER_MAX: usize = 8192;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum Status {
    Success,
    Declined,
    Reversed,
    Pending,
    Authorised,
    NotFound,
    Unavailable,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Answer {
    pub(super) status: Status,
    charge_no: String,
    refund_no: Option<String>,
    pub(super) amount: Option<u64>,
    pub(super) currency: Option<String>,
    pub(super) channel_ref: Option<String>,
    #[expect(dead_code, reason = "only its type is checked")]
    reason: Option<String>,
    pub(super) offer: Option<Offer>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Offer {
    kind: u8,
    pub(super) data: String,
    #[expect(dead_code, reason = "only its type is checked")]
    until: Option<u64>,
}

impl Answer {
    /// Reads the answer to a request for `path`; the error says what is wrong with it.
    pub(super) fn read(path: &str, body: &[u8]) -> Result<Self, String> {
        let mut answer: Self = serde_json::from_slice(body).map_err(|error| error.to_string())?;
        answer.channel_ref.take_if(|text| text.is_empty());
        let mut numbers = path.split('/').skip(2).step_by(2);
        let (charge_no, refund_no) = (numbers.next(), numbers.next());
        let is_unprintable = |text: &String| !text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        let is_unfit = |offer: &Offer| {
            !(1..=3).contains(&offer.kind) || !(1..=OFFER_MAX).contains(&offer.data.len())
        };
        let lacks_money = answer.amount.is_none_or(|n| n == 0) || answer.currency.is_none();
        let faults = [
            (charge_no != Some(&answer.charge_no), "charge_no does not match the request"),
            (refund_no != answer.refund_no.as_deref(), "refund_no does not match the request"),
            (answer.status == Status::Success && lacks_money, "SUCCESS lacks amount or currency"),
            (
                answer.status == Status::Reversed && refund_no.is_some(),
                "REVERSED is not a valid refund status",
            ),
            (answer.channel_ref.iter().any(is_unprintable), "channel_ref is not printable ASCII"),
            (answer.offer.iter().any(is_unfit), "an offer needs kind 1 to 3, and 1 to 8192 bytes"),
        ];
        match faults.into_iter().find(|(found, _)| *found) {
            Some((_, fault)) => Err(fault.into()),
            None => Ok(answer),
        }
    }

    /// Money has moved, or still may.
    pub(super) fn is_live(&self) -> bool {
        matches!(self.status, Status::Success | Status::Pending | Status::Authorised)
    }

    /// No money stands, and none ever will.
    pub(super) fn is_dead(&self) -> bool {
        matches!(self.status, Status::Declined | Status::Reversed)
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.status {
            Status::Success => "SUCCESS",
            Status::Declined => "DECLINED",
            Status::Reversed => "REVERSED",
            Status::Pending => "PENDING",
            Status::Authorised => "AUTHORISED",
            Status::NotFound => "NOT_FOUND",
            Status::Unavailable => "UNAVAILABLE",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn what_the_switch_would_not_take_is_found() {
        let read = |path: &str, field: &str, value: Value| {
            let mut answer =
                json!({"status": "SUCCESS", "charge_no": "P1", "amount": 2, "currency": "CNY"});
            answer[field] = value;
            Answer::read(path, answer.to_string().as_bytes())
        };
        assert!(read("/charges/P1/reverse", "more", json!(1)).is_ok());
        assert!(read("/charges/P1/refunds/R1", "refund_no", json!("R1")).is_ok());
        assert!(read("/charges/P1/refunds/R1", "refund_no", Value::Null).is_err());
        for (field, value) in [
            ("status", json!("success")),
            ("charge_no", json!("P2")),
            ("refund_no", json!("R1")),
            ("amount", json!("2")),
            ("amount", json!(2.5)),
            ("amount", Value::Null),
            ("currency", Value::Null),
            ("channel_ref", json!("单号")),
            ("reason", json!(4)),
            ("offer", json!({"kind": 4, "data": "x"})),
            ("offer", json!({"kind": 1, "data": ""})),
        ] {
            assert!(read("/charges/P1", field, value.clone()).is_err(), "{field}: {value}");
        }
    }
}
