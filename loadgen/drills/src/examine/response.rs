//! Parses a provider's response as strictly as docs/own_service/openapi.yaml describes it.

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
pub(super) struct Response {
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

impl Response {
    /// Parses the response to a request for `path`. An error says what is wrong with it.
    pub(super) fn read(path: &str, body: &[u8]) -> Result<Self, String> {
        let mut response: Self = serde_json::from_slice(body).map_err(|error| error.to_string())?;
        response.channel_ref.take_if(|text| text.is_empty());
        let mut ids = path.split('/').skip(2).step_by(2);
        let (charge_no, refund_no) = (ids.next(), ids.next());
        let is_unprintable = |text: &String| !text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        let is_unfit = |offer: &Offer| {
            !(1..=3).contains(&offer.kind) || !(1..=OFFER_MAX).contains(&offer.data.len())
        };
        let lacks_money = response.amount.is_none_or(|n| n == 0) || response.currency.is_none();
        let faults = [
            (charge_no != Some(&response.charge_no), "charge_no does not match the request"),
            (refund_no != response.refund_no.as_deref(), "refund_no does not match the request"),
            (response.status == Status::Success && lacks_money, "SUCCESS lacks amount or currency"),
            (
                response.status == Status::Reversed && refund_no.is_some(),
                "REVERSED is not a valid refund status",
            ),
            (response.channel_ref.iter().any(is_unprintable), "channel_ref is not printable ASCII"),
            (
                response.offer.iter().any(is_unfit),
                "an offer needs kind 1 to 3, and 1 to 8192 bytes",
            ),
        ];
        match faults.into_iter().find(|(found, _)| *found) {
            Some((_, fault)) => Err(fault.into()),
            None => Ok(response),
        }
    }

    /// Whether money has moved, or still may.
    pub(super) fn is_live(&self) -> bool {
        matches!(self.status, Status::Success | Status::Pending | Status::Authorised)
    }

    /// Whether the operation is final and leaves no money moved.
    pub(super) fn is_dead(&self) -> bool {
        matches!(self.status, Status::Declined | Status::Reversed)
    }
}

impl fmt::Display for Response {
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
    fn responses_that_the_switch_would_reject_are_detected() {
        let read = |path: &str, field: &str, value: Value| {
            let mut response =
                json!({"status": "SUCCESS", "charge_no": "P1", "amount": 2, "currency": "CNY"});
            response[field] = value;
            Response::read(path, response.to_string().as_bytes())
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
