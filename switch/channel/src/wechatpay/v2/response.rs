//! Verifies and interprets API v2 responses.
//!
//! `return_code=FAIL` is unsigned, so it says nothing about money. Neither does any response to a
//! reversal: the next query does.

use super::Caller;
use crate::message::short;
use crate::wechatpay::codes;
use crate::wechatpay::codes::Meaning::{Absent, Declined, Slow};
use crate::wechatpay::request::CURRENCY;
use crate::xml::{self, Fields};
use crate::{HttpMessage, Remark, ServiceCall, ServiceReply, Unproven, Unverified};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use protocol::channel::{ChannelStatus, kind};
use protocol::code::Reason::ChannelDeclined;
use protocol::money::Currency;
use switch_contract::{Discount, Evidence};

/// Throttling has many wordings, such as 频率限制 and 请求频率超过限制. A false match only slows an
/// account down.
const THROTTLING: [&str; 5] = ["频率", "频繁", "限频", "限流", "frequen"];

/// It has no fields if the body is not valid XML.
struct Response(Fields);

impl Caller<'_> {
    pub(in crate::wechatpay) fn response(
        &self,
        call: &ServiceCall<'_>,
        message: &HttpMessage<'_>,
    ) -> ServiceReply {
        let response = Response::of(message);
        let read = || self.interpret(call, &response).ok_or(Unverified::Unreadable);
        let reply = self.verify(&response).and_then(|()| read()).unwrap_or_else(|why| {
            // One misconfigured sub-merchant must not count against the address.
            let (failed, slow) =
                (!response.is_unsigned_failure(), message.status == 429 || response.is_throttled());
            let is_rejected = call.request.kind == kind::CHARGE && !(failed || slow);
            let channel_ref = short(if is_rejected { codes::UNSIGNED_FAIL } else { "" });
            ServiceReply {
                failed,
                slow,
                channel_ref,
                ..ServiceReply::unverified(call.request.currency, why)
            }
        });
        ServiceReply { keys_refused: response.blames_credentials(), ..reply }
    }

    /// Checks the response to [`Self::probe`].
    pub(in crate::wechatpay) fn proves(&self, message: &HttpMessage<'_>) -> Result<(), Unproven> {
        let response = Response::of(message);
        // A partner's probe names no sub-merchant, because one that leaves must not disable the
        // others. So this complaint is the best response that it can get.
        let is_partner =
            self.merchant.sub_mchid.is_none() && response.mentions(["sub_mch", "子商户"]);
        let problem = match self.verify(&response) {
            _ if response.is_throttled() => return Err(Unproven::Unasked),
            _ if response.blames_credentials() => "WeChat Pay rejected api_v2_key",
            Ok(()) => return Ok(()),
            Err(Unverified::Forged) => "api_v2_key does not verify WeChat Pay's response",
            Err(_) if !response.is_unsigned_failure() => return Err(Unproven::Unasked),
            Err(_) if is_partner => return Ok(()),
            Err(_) => "WeChat Pay rejected an API v2 query; check the account and its appid",
        };
        Err(Unproven::Refused(format!("{problem} (HTTP {}{})", message.status, response.remark())))
    }

    fn verify(&self, response: &Response) -> Result<(), Unverified> {
        let is_signed = response.get("return_code") == Some("SUCCESS");
        let signature = response.get("sign").filter(|_| is_signed).ok_or(Unverified::Unsigned)?;
        let expected = self.credentials.key.sign(&response.0);
        verify_slices_are_equal(signature.as_bytes(), expected.as_bytes())
            .map_err(|_| Unverified::Forged)
    }

    /// `None` if a verified response is incomplete, or is about another order.
    fn interpret(&self, call: &ServiceCall<'_>, response: &Response) -> Option<ServiceReply> {
        let ids = [
            ("mch_id", Some(self.merchant.mchid)),
            ("sub_mch_id", self.merchant.sub_mchid),
            ("out_trade_no", Some(call.request.charge_no.as_str())),
        ];
        if ids.iter().any(|(name, ours)| response.get(name).is_some_and(|it| Some(it) != *ours)) {
            return None;
        }
        let reply = match (response.get("result_code")?, call.request.kind) {
            ("FAIL", _) => Some(error(call, response.get("err_code")?, response.is_throttled())),
            ("SUCCESS", kind::REVERSE) => Some(ServiceReply::nothing(call.request.currency)),
            ("SUCCESS", kind::CHARGE) if response.get("trade_state").is_none() => response.paid(),
            ("SUCCESS", _) => response.state(call),
            _ => None,
        }?;
        let needs_retry = response.get("recall") == Some("Y") || reply.slow || reply.failed;
        let is_last = call.request.kind == kind::REVERSE && !needs_retry;
        Some(if is_last { ServiceReply { detail: Evidence::NO_RECALL, ..reply } } else { reply })
    }
}

/// A decline counts only for a charge, and `Absent` only for a query.
fn error(call: &ServiceCall<'_>, code: &str, is_throttled: bool) -> ServiceReply {
    let currency = call.request.currency;
    let nothing = ServiceReply::nothing(currency);
    let table = codes::v2_table(code);
    let reply = match (call.request.kind, codes::meaning(table, code)) {
        (kind::CHARGE, Declined(reason)) if !call.again => ServiceReply::declined(currency, reason),
        (kind::CHARGE, _) if code == "USERPAYING" => {
            ServiceReply { detail: Evidence::FOUND, ..nothing }
        }
        (kind::QUERY, Absent) => ServiceReply { status: ChannelStatus::NotFound, ..nothing },
        // Its text is about one payer's limit, if about any.
        (_, Declined(_)) => nothing,
        // API v2 does not promise that a throttled charge was not executed.
        (_, meaning) if meaning == Slow || is_throttled => ServiceReply { slow: true, ..nothing },
        _ => ServiceReply { failed: code == "SYSTEMERROR", ..nothing },
    };
    let unknown_code = codes::is_unknown(table, true, code);
    ServiceReply { channel_ref: short(code), unknown_code, ..reply }
}

/// `None` if the response is not from API v2.
pub(in crate::wechatpay) fn remark(message: &HttpMessage<'_>) -> Option<Remark> {
    let is_xml = message.body.trim_ascii_start().starts_with(b"<");
    is_xml.then(|| xml::decode(message.body))?.map(|fields| Response(fields).remark())
}

impl Response {
    fn of(message: &HttpMessage<'_>) -> Self {
        Self(xml::decode(message.body).unwrap_or_default())
    }

    /// Empty fields are not signed, so they count as absent.
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn fen(&self, name: &str) -> Option<i64> {
        self.get(name)?.parse().ok()
    }

    fn state(&self, call: &ServiceCall<'_>) -> Option<ServiceReply> {
        let currency = call.request.currency;
        let nothing = ServiceReply::nothing(currency);
        let reply = match self.get("trade_state")? {
            "SUCCESS" => self.paid()?,
            // The amount that remains charged is unknown.
            "REFUND" => ServiceReply { status: ChannelStatus::Success, ..self.named(nothing)? },
            "NOTPAY" | "USERPAYING" | "ACCEPT" => {
                ServiceReply { detail: Evidence::FOUND, ..nothing }
            }
            "REVOKED" if call.request.kind == kind::QUERY => ServiceReply {
                status: ChannelStatus::Reversed,
                detail: Evidence::REVOKED,
                ..nothing
            },
            "CLOSED" | "REVOKED" => ServiceReply { status: ChannelStatus::Reversed, ..nothing },
            "PAYERROR" => ServiceReply {
                needs_reversal: true,
                ..ServiceReply::declined(currency, ChannelDeclined)
            },
            _ => return None,
        };
        let total = self.fen("total_fee").filter(|_| call.is_probe());
        Some(ServiceReply { amount: total.unwrap_or(reply.amount), ..reply })
    }

    fn paid(&self) -> Option<ServiceReply> {
        let [currency, paid_in] =
            ["fee_type", "cash_fee_type"].map(|name| self.get(name).unwrap_or(CURRENCY));
        let amount = self.fen("total_fee").filter(|fen| *fen > 0)?;
        let cash = self.fen("cash_fee").filter(|_| paid_in == currency);
        self.named(ServiceReply {
            status: ChannelStatus::Success,
            amount,
            discount: cash.and_then(|cash| Discount::between(amount, cash)),
            ..ServiceReply::nothing(Currency::new(currency.as_bytes().try_into().ok()?)?)
        })
    }

    /// Adds the transaction ID. Unlike an error, a success must name its merchant and order.
    fn named(&self, reply: ServiceReply) -> Option<ServiceReply> {
        self.get("mch_id").and(self.get("out_trade_no"))?;
        let channel_ref = short(self.get("transaction_id").unwrap_or_default());
        Some(ServiceReply { channel_ref, ..reply })
    }

    fn is_unsigned_failure(&self) -> bool {
        self.get("return_code") == Some("FAIL")
    }

    /// An unsigned failure has no code. Its text decides only whether and how fast an account is
    /// used.
    fn mentions(&self, words: [&str; 2]) -> bool {
        self.is_unsigned_failure() && self.contains("return_msg", &words)
    }

    fn contains(&self, name: &str, words: &[&str]) -> bool {
        let text = self.get(name).unwrap_or_default().to_ascii_lowercase();
        words.iter().any(|word| text.contains(word))
    }

    fn is_throttled(&self) -> bool {
        let name = if self.is_unsigned_failure() { "return_msg" } else { "err_code_des" };
        self.contains(name, &THROTTLING)
            || self.get("err_code").is_some_and(|code| codes::meaning(codes::ANY, code) == Slow)
    }

    fn blames_credentials(&self) -> bool {
        matches!(self.get("err_code"), Some("SIGNERROR" | "CERT_ERROR"))
            || self.mentions(["签名", "sign"])
    }

    fn remark(&self) -> Remark {
        let names = match self.get("err_code") {
            _ if self.is_unsigned_failure() => ["return_code", "return_msg"],
            None | Some("SUCCESS") => ["", "trade_state_desc"],
            Some(_) => ["err_code", "err_code_des"],
        };
        let [code, message] = names.map(|name| self.get(name).unwrap_or_default().to_owned());
        Remark { code, message, ..Remark::default() }
    }
}
