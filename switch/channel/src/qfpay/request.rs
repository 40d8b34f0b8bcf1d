//! Builds and signs requests to QFPay.

use super::keys_file::Key;
use super::{Account, QfPay, time};
use crate::message::short_text;
use crate::{
    Call, HostTime, HttpRequest, ProviderCall, ProviderReply, Unsent, encode_operation, form,
};
use data_encoding::HEXUPPER;
use protocol::channel::kind;
use protocol::code::Reason;
use sha2::{Digest, Sha256};
use switch_contract::payer::PayerDetails;

/// The maximum length of `goods_name`, in characters.
const SUBJECT_MAX: usize = 20;
/// The length of QFPay's shorter IDs.
const SYSSN_MIN: usize = 24;
/// The `channel_ref` of a payment that expires before QFPay's shortest order would.
const TOO_SHORT: &str = "EXPIRES_WITHIN_5_MINUTES";

/// Returns the `out_trade_no` that a call is about. A refund has its own.
pub(super) fn transaction_id<'a>(call: &'a ProviderCall<'_>) -> &'a str {
    call.request.refund_no.as_ref().unwrap_or(&call.request.charge_no).as_str()
}

/// Returns QFPay's ID of the charge. `channel_ref` is not always that: an orphan charge, or one
/// that two operators decided was paid, has its last result code there, or nothing.
pub(super) fn syssn<'a>(call: &'a ProviderCall<'_>) -> Option<&'a str> {
    let text = call.channel_ref.as_str();
    (text.len() >= SYSSN_MIN && text.bytes().all(|it| it.is_ascii_digit())).then_some(text)
}

/// A request from the engine, with everything needed to build it.
pub(super) struct RequestBuilder<'a> {
    pub(super) adapter: &'a QfPay,
    pub(super) account: Account<'a>,
    pub(super) call: &'a ProviderCall<'a>,
    pub(super) now: HostTime,
    pub(super) nonce: &'a [u8; 16],
}

impl RequestBuilder<'_> {
    /// Returns the signed request, or the reply if nothing may be sent.
    pub(super) fn build(&self) -> Result<Call, Unsent> {
        let request = &self.call.request;
        match (request.kind, request.refund_no) {
            (kind::CHARGE, None) => self.charge(),
            // The engine tries to close an order that is cancelled, or whose QR code it never got.
            (kind::REVERSE, None) => Ok(Call::Reply(ProviderReply::inconclusive(request.currency))),
            (kind::QUERY, None) | (kind::QUERY_REFUND, Some(_)) => self.query().map(Call::Send),
            (kind::REFUND, Some(_)) => self.refund(),
            _ => Err(Unsent::Unsupported("unsupported operation")),
        }
    }

    fn charge(&self) -> Result<Call, Unsent> {
        let (QfPay { product, callbacks, pay_type, .. }, call) = (self.adapter, self.call);
        let missing = Unsent::Unsupported("the payer's details are not available at this site");
        let payer = call.payer.as_ref().ok_or(missing)?;
        (product.check_payer)(payer).map_err(Unsent::Unsupported)?;
        let (name, value) = match time::lifetime_minutes(call, self.now) {
            _ if !product.contract.rules.offers => ("auth_code", payer.payer_token.to_owned()),
            Some(minutes) => ("expired_time", minutes.to_string()),
            None => {
                let reply = ProviderReply::declined(call.request.currency, Reason::ChannelDeclined);
                let channel_ref = short_text(TOO_SHORT);
                return Ok(Call::Reply(ProviderReply { channel_ref, ..reply }));
            }
        };
        let notify_url = match callbacks.is_empty() {
            true => String::new(),
            false => format!("{callbacks}/{}", encode_operation(call.id)),
        };
        let (pay_type, subject) = (pay_type.to_string(), subject(payer));
        let fields = [
            (name, value.as_str()),
            ("pay_type", pay_type.as_str()),
            ("txcurrcd", call.request.currency.as_str()),
            ("goods_name", subject.trim()),
            ("notify_url", notify_url.as_str()),
        ];
        self.transaction("payment", &fields)
    }

    fn refund(&self) -> Result<Call, Unsent> {
        let call = self.call;
        // In another month QFPay may not recognise the ID, and pay the refund again.
        if call.is_repeat && !time::is_current_month(call.begun_ms, self.now) {
            return Ok(Call::Reply(ProviderReply::inconclusive(call.request.currency)));
        }
        match syssn(call) {
            Some(syssn) => self.transaction("refund", &[("syssn", syssn)]),
            // Nothing else names a charge, so the fallback can only look for the refund.
            None => self.query().map(Call::QueryFirst),
        }
    }

    /// Signs a request that moves money.
    fn transaction(&self, action: &str, more: &[(&str, &str)]) -> Result<Call, Unsent> {
        let (cents, now) = (self.call.request.amount.minor().to_string(), time::text(self.now)?);
        let common = [
            ("out_trade_no", transaction_id(self.call)),
            ("txamt", cents.as_str()),
            ("txdtm", now.as_str()),
        ];
        Ok(Call::Send(post(&self.account, action, &[&common[..], more].concat())))
    }

    fn query(&self) -> Result<HttpRequest, Unsent> {
        let [start, end] = time::search_range(self.call, self.now, self.nonce)?;
        let fields = [
            ("out_trade_no", transaction_id(self.call)),
            ("start_time", start.as_str()),
            ("end_time", end.as_str()),
        ];
        Ok(post(&self.account, "query", &fields))
    }
}

/// Returns the start of the tag `subject`. QFPay allows no special characters in it.
fn subject(payer: &PayerDetails<'_>) -> String {
    let plain = |it: char| if it.is_alphanumeric() { it } else { ' ' };
    payer.subject().unwrap_or_default().chars().map(plain).take(SUBJECT_MAX).collect()
}

pub(super) fn probe(account: &Account<'_>) -> HttpRequest {
    // No payment has this ID, because charge IDs are longer.
    post(account, "query", &[("out_trade_no", "PAYSWITCHPROBE")])
}

/// Returns the hash of the sorted fields and the key.
pub(super) fn signature<D: Digest>(fields: &[(&str, &str)], key: &Key) -> String {
    let text = form::signed_text(fields.iter().copied());
    HEXUPPER.encode(&D::new().chain_update(text).chain_update(key.0.as_slice()).finalize())
}

fn post(account: &Account<'_>, action: &str, fields: &[(&str, &str)]) -> HttpRequest {
    let all = fields.iter().copied().chain([("mchid", account.mchid)]);
    let fields = Vec::from_iter(all.filter(|(_, value)| !value.is_empty()));
    let headers = vec![
        ("content-type", "application/x-www-form-urlencoded".to_owned()),
        ("user-agent", concat!("payswitch/", env!("CARGO_PKG_VERSION")).to_owned()),
        ("X-QF-APPCODE", account.app_code.to_owned()),
        ("X-QF-SIGNTYPE", "SHA256".to_owned()),
        ("X-QF-SIGN", signature::<Sha256>(&fields, account.key)),
    ];
    let path = format!("/trade/v1/{action}");
    HttpRequest { method: "POST", path, headers, body: form::encode(fields) }
}
