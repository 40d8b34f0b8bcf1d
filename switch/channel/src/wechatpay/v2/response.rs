//! Verifies and interprets API v2 responses.
//!
//! `return_code=FAIL` is unsigned, so it says nothing about money. Neither does any response to a
//! reversal: the next query does.

use super::{Caller, Credentials};
use crate::message::short_text;
use crate::wechatpay::codes::Meaning::{Declined, NotFound, Throttled};
use crate::wechatpay::recurring::without_ids;
use crate::wechatpay::request::CURRENCY;
use crate::wechatpay::response::{Prepay, SentRequest};
use crate::wechatpay::{AGREEMENT, BARCODE_V2, SIGN_ORDER, codes};
use crate::xml::{self, Fields};
use crate::{HttpMessage, ProbeError, Product, ProviderCall, ProviderReply, Remark, Unverified};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use protocol::channel::{ChannelStatus, kind};
use protocol::code::Reason::ChannelDeclined;
use protocol::money::Currency;
use switch_contract::{Discount, Evidence};

/// Throttling has many wordings, such as 频率限制 and 请求频率超过限制. A false match only slows an
/// account down.
const THROTTLING: [&str; 5] = ["频率", "频繁", "限频", "限流", "frequen"];

/// The fields of a response or callback, which are empty if the body is not valid XML. They may
/// include a contract's ID, so they cannot be printed.
pub(in crate::wechatpay) struct Response(Fields);

impl Credentials {
    pub(super) fn verify(&self, response: &Response) -> Result<(), Unverified> {
        let is_signed = response.get("return_code") == Some("SUCCESS");
        let signature = response.get("sign").filter(|_| is_signed).ok_or(Unverified::Unsigned)?;
        verify_slices_are_equal(signature.as_bytes(), self.sign(&response.0).as_bytes())
            .map_err(|_| Unverified::Forged)
    }
}

impl Caller<'_> {
    pub(in crate::wechatpay) fn response(
        &self,
        sent: &SentRequest<'_>,
        message: &HttpMessage<'_>,
    ) -> ProviderReply {
        let (call, response) = (sent.call, Response::of(message));
        let read = || self.interpret(sent, &response).ok_or(Unverified::Unreadable);
        let reply = self.verify(&response).and_then(|()| read()).unwrap_or_else(|why| {
            // One misconfigured sub-merchant must not count as a failure of the provider's address.
            let (failed, throttled) =
                (!response.is_unsigned_failure(), message.status == 429 || response.is_throttled());
            let is_rejected = call.request.kind == kind::CHARGE && !(failed || throttled);
            let channel_ref = short_text(if is_rejected { codes::UNSIGNED_FAIL } else { "" });
            ProviderReply {
                failed,
                throttled,
                channel_ref,
                ..ProviderReply::unverified(call.request.currency, why)
            }
        });
        ProviderReply { keys_rejected: response.blames_credentials(), ..reply }
    }

    /// Checks the response to [`Self::probe`].
    pub(in crate::wechatpay) fn check_probe(
        &self,
        message: &HttpMessage<'_>,
    ) -> Result<(), ProbeError> {
        let response = Response::of(message);
        // A partner's probe names no sub-merchant, because the probe would fail, and disable all
        // the others, if that one left. So an error about the missing sub-merchant counts as a
        // success.
        let is_partner =
            self.merchant.sub_mchid.is_none() && response.mentions(["sub_mch", "子商户"]);
        let problem = match self.verify(&response) {
            _ if response.is_throttled() => return Err(ProbeError::Unavailable),
            _ if response.blames_credentials() => "WeChat Pay rejected api_v2_key",
            Ok(()) => return Ok(()),
            Err(Unverified::Forged) => "api_v2_key does not verify WeChat Pay's response",
            Err(_) if !response.is_unsigned_failure() => return Err(ProbeError::Unavailable),
            Err(_) if is_partner => return Ok(()),
            Err(_) => "WeChat Pay rejected an API v2 query; check the account and its appid",
        };
        Err(ProbeError::Rejected(format!(
            "{problem} (HTTP {}{})",
            message.status,
            response.remark()
        )))
    }

    /// Checks a response's signature. Until then, its fields prove nothing.
    pub(in crate::wechatpay) fn verify(&self, response: &Response) -> Result<(), Unverified> {
        self.credentials.verify(response)
    }

    /// Returns `None` if a verified response is incomplete, or is about another order.
    fn interpret(&self, sent: &SentRequest<'_>, response: &Response) -> Option<ProviderReply> {
        let SentRequest { product, call, .. } = *sent;
        let ids = [
            ("mch_id", Some(self.merchant.mchid)),
            ("sub_mch_id", self.merchant.sub_mchid),
            ("out_trade_no", Some(call.request.charge_no.as_str())),
        ];
        if ids.iter().any(|(name, ours)| response.get(name).is_some_and(|it| Some(it) != *ours)) {
            return None;
        }
        let reply = match (response.get("result_code")?, call.request.kind) {
            ("FAIL", _) => Some(error(sent, response.get("err_code")?, response.is_throttled())),
            ("SUCCESS", kind::REVERSE) => Some(ProviderReply::inconclusive(call.request.currency)),
            ("SUCCESS", kind::CHARGE) if *product == AGREEMENT => Some(pending(call)),
            ("SUCCESS", kind::CHARGE) if *product == SIGN_ORDER => response.offer(sent),
            ("SUCCESS", kind::CHARGE) if response.get("trade_state").is_none() => response.paid(),
            ("SUCCESS", _) => response.state(product, call),
            _ => None,
        }?;
        let needs_retry = response.get("recall") == Some("Y") || reply.throttled || reply.failed;
        let is_last = call.request.kind == kind::REVERSE && *product == BARCODE_V2 && !needs_retry;
        Some(if is_last { ProviderReply { detail: Evidence::NO_RECALL, ..reply } } else { reply })
    }
}

fn pending(call: &ProviderCall<'_>) -> ProviderReply {
    let inconclusive = ProviderReply::inconclusive(call.request.currency);
    ProviderReply { status: ChannelStatus::Pending, ..inconclusive }
}

/// Interprets an error code. A decline counts only for a charge, and "not found" for a query.
fn error(sent: &SentRequest<'_>, code: &str, is_throttled: bool) -> ProviderReply {
    let SentRequest { product, call, .. } = *sent;
    let currency = call.request.currency;
    let inconclusive = ProviderReply::inconclusive(currency);
    let table = if *product == AGREEMENT { codes::RECURRING } else { codes::v2_table(code) };
    let reply = match (call.request.kind, codes::meaning(table, code)) {
        (kind::CHARGE, Declined(reason)) if !call.is_repeat => {
            ProviderReply::declined(currency, reason)
        }
        // The waiting charge may be another one of the contract. Only a query can tell.
        (kind::CHARGE, _) if *product == AGREEMENT && code == "ORDER_ACCEPTED" => {
            return pending(call);
        }
        // As in API v3, the log has lost a paid order. A query must find its amount.
        (kind::CHARGE, _) if *product == SIGN_ORDER && code == "ORDERPAID" => {
            return ProviderReply { status: ChannelStatus::Success, ..inconclusive };
        }
        (kind::CHARGE, _) if code == "USERPAYING" && *product != AGREEMENT => {
            ProviderReply { detail: Evidence::FOUND, ..inconclusive }
        }
        (kind::QUERY, NotFound) => {
            ProviderReply { status: ChannelStatus::NotFound, ..inconclusive }
        }
        // A decline that mentions a rate limit means the payer's own limit, so it is not
        // throttling.
        (_, Declined(_)) => inconclusive,
        // API v2 does not promise that a throttled charge was not executed.
        (_, meaning) if meaning == Throttled || is_throttled => {
            ProviderReply { throttled: true, ..inconclusive }
        }
        _ => ProviderReply { failed: code == "SYSTEMERROR", ..inconclusive },
    };
    // A throttled renewal is repeated, whatever its code.
    let is_repeated = reply.throttled && *product == AGREEMENT;
    let unknown_code = !is_repeated && codes::is_unknown(table, true, code);
    ProviderReply { channel_ref: short_text(&without_ids(code)), unknown_code, ..reply }
}

/// Returns `None` if the response is not from API v2.
pub(in crate::wechatpay) fn remark(message: &HttpMessage<'_>) -> Option<Remark> {
    let is_xml = message.body.trim_ascii_start().starts_with(b"<");
    is_xml.then(|| xml::decode(message.body))?.map(|fields| Response(fields).remark())
}

impl Response {
    pub(in crate::wechatpay) fn of(message: &HttpMessage<'_>) -> Self {
        Self(xml::decode(message.body).unwrap_or_default())
    }

    /// Empty fields are not signed, so they count as absent.
    pub(in crate::wechatpay) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn fen(&self, name: &str) -> Option<i64> {
        self.get(name)?.parse().ok()
    }

    pub(super) fn error_code(&self) -> Option<&str> {
        self.get("err_code").filter(|code| *code != "SUCCESS")
    }

    /// Whether an order was created without its contract.
    fn lacks_contract(&self) -> bool {
        self.get("contract_result_code").is_some_and(|result| result != "SUCCESS")
    }

    /// Withholds an offer that lacks the contract. Nobody can pay the order without its offer,
    /// unless an earlier copy of the request has obtained one.
    fn offer(&self, sent: &SentRequest<'_>) -> Option<ProviderReply> {
        let text = |name| self.get(name).unwrap_or_default().into();
        if !self.lacks_contract() {
            let (prepay_id, h5_url) = (text("prepay_id"), text("mweb_url"));
            return sent.offer(Prepay { code_url: text("code_url"), prepay_id, h5_url });
        }
        let reply = match sent.call.is_repeat {
            true => ProviderReply::inconclusive(sent.call.request.currency),
            false => ProviderReply::declined(sent.call.request.currency, ChannelDeclined),
        };
        Some(ProviderReply { channel_ref: short_text(codes::CONTRACT_FAIL), ..reply })
    }

    /// Describes a recurring charge that has failed. It holds no money, so it needs no reversal.
    pub(super) fn failure(&self, currency: Currency) -> ProviderReply {
        let listed = self.error_code().and_then(|it| Some((it, codes::failure_reason(it)?)));
        let state = self.get("trade_state").unwrap_or_default();
        let (code, reason) = listed.unwrap_or((state, ChannelDeclined));
        ProviderReply { channel_ref: short_text(code), ..ProviderReply::declined(currency, reason) }
    }

    fn state(&self, product: &Product, call: &ProviderCall<'_>) -> Option<ProviderReply> {
        let currency = call.request.currency;
        let inconclusive = ProviderReply::inconclusive(currency);
        let reply = match self.get("trade_state")? {
            "SUCCESS" => self.paid()?,
            // The amount that remains charged is unknown.
            "REFUND" => {
                ProviderReply { status: ChannelStatus::Success, ..self.with_id(inconclusive)? }
            }
            "NOTPAY" | "USERPAYING" | "ACCEPT" if *product != BARCODE_V2 => pending(call),
            state if *product == AGREEMENT && codes::is_failed_state(state) => {
                self.failure(currency)
            }
            "NOTPAY" | "USERPAYING" | "ACCEPT" => {
                ProviderReply { detail: Evidence::FOUND, ..inconclusive }
            }
            "REVOKED" if call.request.kind == kind::QUERY => ProviderReply {
                status: ChannelStatus::Reversed,
                detail: Evidence::REVOKED,
                ..inconclusive
            },
            "CLOSED" | "REVOKED" => {
                ProviderReply { status: ChannelStatus::Reversed, ..inconclusive }
            }
            "PAYERROR" => ProviderReply {
                needs_reversal: true,
                ..ProviderReply::declined(currency, ChannelDeclined)
            },
            _ => return None,
        };
        let total = self.fen("total_fee").filter(|_| call.is_restore_query());
        Some(ProviderReply { amount: total.unwrap_or(reply.amount), ..reply })
    }

    pub(super) fn paid(&self) -> Option<ProviderReply> {
        let [currency, paid_in] =
            ["fee_type", "cash_fee_type"].map(|name| self.get(name).unwrap_or(CURRENCY));
        let amount = self.fen("total_fee").filter(|fen| *fen > 0)?;
        let cash = self.fen("cash_fee").filter(|_| paid_in == currency);
        self.with_id(ProviderReply {
            status: ChannelStatus::Success,
            amount,
            discount: cash.and_then(|cash| Discount::between(amount, cash)),
            ..ProviderReply::inconclusive(Currency::new(currency.as_bytes().try_into().ok()?)?)
        })
    }

    /// Adds the transaction ID. Unlike an error, a success must name its merchant and order.
    fn with_id(&self, reply: ProviderReply) -> Option<ProviderReply> {
        self.get("mch_id").and(self.get("out_trade_no"))?;
        let channel_ref = short_text(self.get("transaction_id").unwrap_or_default());
        Some(ProviderReply { channel_ref, ..reply })
    }

    fn is_unsigned_failure(&self) -> bool {
        self.get("return_code") == Some("FAIL")
    }

    /// Whether this is an unsigned failure whose text has a keyword. Such failures have no code.
    /// The text is untrusted, so it decides only whether and how fast an account is used.
    fn mentions(&self, keywords: [&str; 2]) -> bool {
        self.is_unsigned_failure() && self.contains("return_msg", &keywords)
    }

    fn contains(&self, name: &str, keywords: &[&str]) -> bool {
        let text = self.get(name).unwrap_or_default().to_ascii_lowercase();
        keywords.iter().any(|it| text.contains(it))
    }

    fn is_throttled(&self) -> bool {
        let name = if self.is_unsigned_failure() { "return_msg" } else { "err_code_des" };
        self.contains(name, &THROTTLING)
            || self
                .get("err_code")
                .is_some_and(|code| codes::meaning(codes::ANY, code) == Throttled)
    }

    fn blames_credentials(&self) -> bool {
        matches!(self.get("err_code"), Some("SIGNERROR" | "SIGN_ERROR" | "CERT_ERROR"))
            || self.mentions(["签名", "sign"])
    }

    fn remark(&self) -> Remark {
        let names = match self.error_code() {
            _ if self.is_unsigned_failure() => ["return_code", "return_msg"],
            None if self.lacks_contract() => ["contract_err_code", "contract_err_code_des"],
            None => ["", "trade_state_desc"],
            Some(_) => ["err_code", "err_code_des"],
        };
        let [code, message] = names.map(|name| self.get(name).unwrap_or_default().to_owned());
        Remark { code, message, ..Remark::default() }
    }
}
