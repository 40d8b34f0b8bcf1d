//! What merchants are shown: the fields of a trade, and the signed answer around them.
//!
//! Pure. Tested against the published vectors, and with the service.

use super::call::Pay;
use super::code::Refusal;
use super::config::PlatformKey;
use super::value::{DAY_MS, yuan};
use crate::web::book::Order;
use crate::web::entry::State;
use crate::web::{fold, time};
use serde_json::{Value, json};

/// How long after payment a trade can be refunded.
const REFUNDABLE_MS: u64 = 365 * DAY_MS;
/// The one payer.
pub(super) const BUYER_ID: &str = "2088101117955611";
pub(super) const BUYER_LOGON_ID: &str = "159****5620";

/// `trade_status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    WaitBuyerPay,
    Success,
    /// Paid, and no longer refundable.
    Finished,
    /// Unpaid and ended, cancelled, or refunded in full.
    Closed,
}

impl Status {
    /// `None`: there is no trade, because no payer has taken up the offer or the code was declined.
    pub(super) fn of(order: &Order<Pay>, now_ms: u64) -> Option<Self> {
        match order.state {
            State::Userpaying => Some(Self::WaitBuyerPay),
            State::Success if order.refunded >= order.terms.total => Some(Self::Closed),
            State::Success if now_ms > order.paid_ms + REFUNDABLE_MS => Some(Self::Finished),
            State::Success => Some(Self::Success),
            State::Closed | State::Revoked => Some(Self::Closed),
            State::Notpay | State::Payerror | State::Processing | State::Abnormal => None,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::WaitBuyerPay => "WAIT_BUYER_PAY",
            Self::Success => "TRADE_SUCCESS",
            Self::Finished => "TRADE_FINISHED",
            Self::Closed => "TRADE_CLOSED",
        }
    }
}

/// The value of an answer's member.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Member {
    code: &'static str,
    msg: &'static str,
    /// A JSON object.
    fields: Value,
}

impl Member {
    pub(super) fn success(fields: Value) -> Self {
        Self { code: "10000", msg: "Success", fields }
    }

    /// The payer must confirm.
    pub(super) fn waiting(fields: Value) -> Self {
        Self { code: "10003", msg: " order success pay inprocess", fields }
    }

    pub(super) fn refused(Refusal { code, msg, sub_code, sub_msg }: Refusal) -> Self {
        Self { code, msg, fields: json!({"sub_code": sub_code, "sub_msg": sub_msg}) }
    }

    pub(super) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.fields[name] = value.into();
        self
    }

    /// The bytes under the signature. Like the real ones, they do not survive being parsed and
    /// printed again: `code` comes first, and slashes are escaped.
    pub(super) fn text(&self) -> String {
        let mut text = format!(r#"{{"code":"{}","msg":"{}""#, self.code, self.msg);
        for (name, value) in self.fields.as_object().into_iter().flatten() {
            text += &format!(r#","{name}":{value}"#);
        }
        text.replace('/', r"\/") + "}"
    }
}

/// The name of the member that answers a method.
pub(super) fn member_name(method: &str) -> String {
    format!("{}_response", method.replace('.', "_"))
}

/// An answer without a signature.
pub(super) fn unsigned(name: &str, member: &Member) -> String {
    format!("{{{}:{}}}", Value::from(name), member.text())
}

/// A signed answer. `flaw` chooses a way in which it must not be believed.
pub(super) fn signed(name: &str, member: &Member, key: &PlatformKey, flaw: Option<u64>) -> String {
    let text = member.text();
    let sign = match flaw.map(|bits| (bits >> 8) % 3) {
        None => key.signer.sign(text.as_bytes()),
        Some(0) => return unsigned(name, member),
        Some(1) => key.signer.sign(member.clone().with("other", "answer").text().as_bytes()),
        Some(_) => String::new(),
    };
    let serial = key.serial.as_ref().map(|serial| format!(r#","alipay_cert_sn":"{serial}""#));
    format!(r#"{{{}:{text}{},"sign":"{sign}"}}"#, Value::from(name), serial.unwrap_or_default())
}

/// Alipay's number of the trade at this place of the book: 28 digits that begin with its day.
pub(super) fn trade_no(order: &Order<Pay>, at: u32) -> String {
    format!("{}22001{at:015}", &time::digits(order.taken_ms)[..8])
}

/// The place that a `trade_no` names, if it is one.
pub(super) fn place_in(trade_no: &str) -> Option<u32> {
    trade_no.get(13..)?.parse().ok()
}

/// Both numbers of a trade.
pub(super) fn numbers(order: &Order<Pay>, at: u32) -> Value {
    json!({"out_trade_no": order.terms.out_trade_no, "trade_no": trade_no(order, at)})
}

/// What the payer has paid. Every other trade has a voucher of Alipay's for a tenth.
pub(super) fn buyer_pays(pay: &Pay) -> String {
    let has_voucher = fold(pay.out_trade_no.as_bytes()) & 1 == 0;
    yuan(pay.total - if has_voucher { pay.total / 10 } else { 0 })
}

/// The fields that the answers to a payment and to a query share.
pub(super) fn trade(order: &Order<Pay>, at: u32) -> Value {
    let (mut fields, total) = (numbers(order, at), yuan(order.terms.total));
    let is_paid = order.paid_ms > 0;
    let if_paid = |amount| Value::from(if is_paid { amount } else { yuan(0) });
    fields["buyer_logon_id"] = BUYER_LOGON_ID.into();
    fields["buyer_user_id"] = BUYER_ID.into();
    fields["buyer_pay_amount"] = if_paid(buyer_pays(&order.terms));
    fields["receipt_amount"] = if_paid(total.clone());
    if is_paid {
        fields["fund_bill_list"] = json!([{"amount": total, "fund_channel": "ALIPAYACCOUNT"}]);
    }
    fields["total_amount"] = total.into();
    fields
}
