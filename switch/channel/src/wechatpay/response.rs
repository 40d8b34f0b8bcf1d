//! Interprets WeChat Pay's responses. The caller has already verified them.
//!
//! Only a reported state makes an operation final. The acceptance of a close or reversal does not
//! say whether money moved.

use super::Merchant;
use super::codes::{self, Meaning};
use super::global::{GLOBAL_BARCODE, NotFoundCodes};
use super::request::{CURRENCY, Flow, choose_flow};
use super::{sharing, v2};
use crate::keys::SigningKey;
use crate::message::short_text;
use crate::{HostTime, HttpMessage, Product, ProviderCall, ProviderReply, Remark, Unverified};
use data_encoding::HEXUPPER;
use protocol::channel::{ChannelStatus, kind};
use protocol::code::Reason;
use protocol::id::ShortText;
use protocol::message::{Offer, OfferKind};
use protocol::money::Currency;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;
use switch_contract::advice::{AWAIT_SALES, TOP_UP};
use switch_contract::{Discount, Evidence};

/// The HTTP status with which WeChat Pay throttles requests.
pub(super) const TOO_MANY: u16 = 429;
/// An order's wallet parameters and QR code are valid for two hours, its URL for five minutes.
const PREPAY_MS: u64 = 7_200_000;
const H5_URL_MS: u64 = 300_000;
/// "The order is being processed."
const STILL_PROCESSING: &str = "订单处理中";

/// A request, with the context needed to interpret its response.
pub(super) struct SentRequest<'a> {
    pub(super) product: &'static Product,
    pub(super) key: &'a SigningKey,
    /// The key that signs the wallet parameters instead, if the order uses API v2.
    pub(super) v2_key: Option<&'a v2::Key>,
    pub(super) not_found: &'a NotFoundCodes,
    pub(super) merchant: Merchant<'a>,
    pub(super) call: &'a ProviderCall<'a>,
    pub(super) now: HostTime,
    /// The nonce for the payer's wallet parameters.
    pub(super) nonce: &'a [u8; 16],
}

/// The response to creating an order, which has one of the three fields.
#[derive(Deserialize)]
pub(super) struct Prepay<'a> {
    #[serde(borrow, default)]
    pub(super) code_url: Cow<'a, str>,
    #[serde(borrow, default)]
    pub(super) prepay_id: Cow<'a, str>,
    #[serde(borrow, default, alias = "mweb_url")]
    pub(super) h5_url: Cow<'a, str>,
}

/// A charge as WeChat Pay reports it.
#[derive(Deserialize)]
pub(super) struct Transaction<'a> {
    #[serde(borrow)]
    pub(super) out_trade_no: Cow<'a, str>,
    #[serde(borrow)]
    trade_state: Cow<'a, str>,
    #[serde(borrow, default)]
    transaction_id: Cow<'a, str>,
    /// The global API's name for `transaction_id`. A message may have both.
    #[serde(borrow, default)]
    id: Cow<'a, str>,
    #[serde(flatten)]
    pub(super) of: MerchantIds,
    amount: Option<ChargeAmount>,
    /// Our order ID. It takes any type, because it must never make a success unreadable.
    pub(super) attach: Option<Value>,
}

/// The merchant of a charge or refund. Partner mode uses the last two fields.
#[derive(Deserialize)]
pub(super) struct MerchantIds {
    mchid: Option<String>,
    sp_mchid: Option<String>,
    sub_mchid: Option<String>,
}

/// `total` is the order's amount. The payer's fields take any type, because they must never make a
/// success unreadable.
#[derive(Deserialize)]
struct ChargeAmount {
    total: i64,
    currency: Option<String>,
    payer_total: Option<Value>,
    payer_currency: Option<Value>,
}

impl ChargeAmount {
    /// What the payer paid in another currency than the order's says nothing about a discount.
    fn discount(&self, product: &Product, currency: Currency) -> Option<Discount> {
        let usual = (!product.is_global()).then_some(CURRENCY);
        let paid_in = self.payer_currency.as_ref().map_or(usual, Value::as_str)?;
        let paid = self.payer_total.as_ref()?.as_i64().filter(|_| paid_in == currency.as_str())?;
        Discount::between(self.total, paid)
    }
}

/// A refund as WeChat Pay reports it.
#[derive(Deserialize)]
pub(super) struct Refund<'a> {
    #[serde(borrow)]
    pub(super) out_trade_no: Cow<'a, str>,
    #[serde(borrow)]
    pub(super) out_refund_no: Cow<'a, str>,
    /// Callbacks use another name for this field.
    #[serde(borrow, alias = "refund_status")]
    status: Cow<'a, str>,
    #[serde(borrow, default)]
    refund_id: Cow<'a, str>,
    /// The global API's name for `refund_id`.
    #[serde(borrow, default)]
    id: Cow<'a, str>,
    #[serde(flatten)]
    pub(super) of: MerchantIds,
    amount: RefundAmount,
}

/// The global API's response to a refund, which has no status.
#[derive(Deserialize)]
struct AcceptedRefund {
    id: String,
    out_refund_no: String,
}

#[derive(Deserialize)]
struct RefundAmount {
    refund: i64,
    currency: Option<String>,
}

#[derive(Deserialize)]
struct Rejection<'a> {
    #[serde(borrow)]
    code: Cow<'a, str>,
}

/// The human-readable parts of any response.
#[derive(Default, Deserialize)]
struct Explanation {
    code: Option<String>,
    #[serde(alias = "trade_state_desc")]
    message: Option<String>,
}

pub(super) fn remark(response: &HttpMessage<'_>) -> Remark {
    let Explanation { code, message } = serde_json::from_slice(response.body).unwrap_or_default();
    let request_id = response.header("Request-Id").unwrap_or_default().to_owned();
    Remark { code: code.unwrap_or_default(), message: message.unwrap_or_default(), request_id }
}

impl SentRequest<'_> {
    /// Interprets a verified response.
    pub(super) fn interpret(
        &self,
        response: &HttpMessage<'_>,
    ) -> Result<ProviderReply, Unverified> {
        let is_2xx = (200..300).contains(&response.status);
        if let Some(outcome) = is_2xx.then(|| self.read_2xx(response.body)).flatten() {
            return Ok(outcome);
        }
        // A 2xx status can carry an error code too: 202 may say that the payer is still paying.
        let rejection: Rejection<'_> =
            serde_json::from_slice(response.body).map_err(|_| Unverified::Unreadable)?;
        let request = &self.call.request;
        let is_order = request.kind == kind::CHARGE && self.product.contract.rules.offers;
        if is_order && rejection.code.replace('_', "") == "ORDERPAID" {
            // The order was paid, but the log has lost that record. This response has no amount, so
            // a query must decide.
            return Ok(ProviderReply {
                status: ChannelStatus::Success,
                ..ProviderReply::inconclusive(request.currency)
            });
        }
        if request.kind == kind::FINISH && rejection.code.replace('_', "") == "NOTENOUGH" {
            // No frozen money is left, so the finish has nothing to do and counts as a success.
            let (status, amount) = (ChannelStatus::Success, request.amount.minor());
            return Ok(ProviderReply {
                status,
                amount,
                ..ProviderReply::inconclusive(request.currency)
            });
        }
        let reply = self.rejected(response.status, &rejection.code);
        // Only the message shows that the payment is still being processed. The error code for this
        // case is not known for certain, and may be that of a final decline.
        if matches!(request.kind, kind::SHARE | kind::FINISH)
            && reply.detail != 0
            && remark(response).message.contains(STILL_PROCESSING)
        {
            return Ok(ProviderReply {
                unprocessed: true,
                ..ProviderReply::inconclusive(request.currency)
            });
        }
        Ok(reply)
    }

    /// Interprets a 2xx body. Returns `None` if it does not belong to this request.
    fn read_2xx(&self, body: &[u8]) -> Option<ProviderReply> {
        let request = &self.call.request;
        match request.kind {
            kind::REVERSE => Some(ProviderReply::inconclusive(request.currency)),
            kind::CHARGE if self.product.contract.rules.offers => {
                self.offer(serde_json::from_slice(body).ok()?)
            }
            kind::CHARGE | kind::QUERY => {
                let paid: Transaction<'_> = serde_json::from_slice(body).ok()?;
                let ours = paid.out_trade_no == request.charge_no.as_str();
                // A restore's query does not know the currency of the order that it finds.
                let is_known = !self.call.is_restore_query() || paid.amount.is_none();
                let outcome = paid
                    .outcome(self.product, is_known.then_some(request.currency))
                    .filter(|_| ours && paid.of.matches(&self.merchant))?;
                // Abroad, the reversal of a failed barcode payment closes it.
                let is_reversed = paid.trade_state == "REVOKED"
                    || paid.trade_state == "CLOSED" && *self.product == GLOBAL_BARCODE;
                // Only a product without a fence needs to tell a reversal from a close.
                let is_revoked =
                    request.kind == kind::QUERY && is_reversed && !self.product.contract.fences;
                let total = paid.amount.filter(|_| self.call.is_restore_query());
                Some(ProviderReply {
                    amount: total.map_or(outcome.amount, |it| it.total),
                    detail: if is_revoked { Evidence::REVOKED } else { outcome.detail },
                    ..outcome
                })
            }
            _ if self.call.is_sharing() => sharing::response(&self.merchant, self.call, body),
            kind::REFUND if self.product.is_global() => {
                let refund: AcceptedRefund = serde_json::from_slice(body).ok()?;
                (refund.out_refund_no == request.refund_no?.as_str()).then(|| ProviderReply {
                    status: ChannelStatus::Pending,
                    channel_ref: short_text(&refund.id),
                    ..ProviderReply::inconclusive(request.currency)
                })
            }
            _ => {
                let refund: Refund<'_> = serde_json::from_slice(body).ok()?;
                let ours = refund.out_trade_no == request.charge_no.as_str()
                    && refund.out_refund_no == request.refund_no?.as_str();
                let outcome = refund.outcome(self.product, Some(request.currency));
                outcome.filter(|_| ours && refund.of.matches(&self.merchant))
            }
        }
    }

    /// Turns the response to a new order into an offer for the payer.
    pub(super) fn offer(&self, prepay: Prepay<'_>) -> Option<ProviderReply> {
        let (kind, text, life_ms) =
            match choose_flow(self.product, self.call.payer.as_ref()?).ok()? {
                Flow::Native => (OfferKind::QrCode, prepay.code_url.into_owned(), PREPAY_MS),
                Flow::H5 => (OfferKind::Link, prepay.h5_url.into_owned(), H5_URL_MS),
                Flow::Jsapi => (OfferKind::Wallet, self.jsapi(&prepay.prepay_id), PREPAY_MS),
                Flow::App => (OfferKind::Wallet, self.app(&prepay.prepay_id), PREPAY_MS),
                Flow::Codepay => return None,
            };
        let request = &self.call.request;
        let until_ms = (self.now.0 + life_ms).min(request.time_expire_ms);
        let offer = Some(Offer { kind, until_ms, text }).filter(|offer| !offer.text.is_empty())?;
        let inconclusive = ProviderReply::inconclusive(request.currency);
        Some(ProviderReply { status: ChannelStatus::Pending, offer: Some(offer), ..inconclusive })
    }

    /// Wallet parameters for pages and mini programs inside WeChat. Empty without `prepay_id`.
    pub(super) fn jsapi(&self, prepay_id: &str) -> String {
        let (time_stamp, nonce_str) = self.stamp();
        let mut jsapi = Jsapi {
            app_id: self.appid(),
            time_stamp,
            nonce_str,
            package: format!("prepay_id={prepay_id}"),
            sign_type: if self.v2_key.is_some() { "MD5" } else { "RSA" },
            pay_sign: String::new(),
        };
        jsapi.pay_sign = self.sign(&jsapi.package, &jsapi);
        parameters_json(prepay_id, &jsapi)
    }

    /// Wallet parameters for a merchant's own app. Empty without `prepay_id`.
    pub(super) fn app(&self, prepay_id: &str) -> String {
        let (timestamp, noncestr) = self.stamp();
        let Merchant { mchid, sub_mchid, sub_appid, .. } = self.merchant;
        // On the mainland, this is the merchant that owns the app.
        let owner = sub_appid.and(sub_mchid).filter(|_| !self.product.is_global());
        let mut app = App {
            appid: self.appid(),
            partnerid: owner.unwrap_or(mchid),
            prepayid: prepay_id,
            package: "Sign=WXPay",
            noncestr,
            timestamp,
            sign: String::new(),
        };
        app.sign = self.sign(prepay_id, &app);
        parameters_json(prepay_id, &app)
    }

    fn appid(&self) -> &str {
        self.merchant.sub_appid.unwrap_or(self.merchant.appid)
    }

    /// Returns the timestamp and nonce of the wallet parameters.
    fn stamp(&self) -> (String, String) {
        (self.now.seconds().to_string(), HEXUPPER.encode(self.nonce))
    }

    /// Returns the signature that the wallet requires of the merchant. API v3 signs the order's
    /// `name`, and API v2 all the parameters.
    fn sign(&self, name: &str, parameters: &impl Serialize) -> String {
        if let Some(key) = self.v2_key {
            let fields = serde_json::to_value(parameters).and_then(serde_json::from_value);
            return key.sign_md5(&fields.expect("wallet parameters are strings"));
        }
        let (timestamp, nonce) = self.stamp();
        self.key.sign(format!("{}\n{timestamp}\n{nonce}\n{name}\n", self.appid()).as_bytes())
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Jsapi<'a> {
    app_id: &'a str,
    time_stamp: String,
    nonce_str: String,
    package: String,
    sign_type: &'a str,
    pay_sign: String,
}

#[derive(Serialize)]
struct App<'a> {
    appid: &'a str,
    partnerid: &'a str,
    prepayid: &'a str,
    package: &'a str,
    noncestr: String,
    timestamp: String,
    sign: String,
}

fn parameters_json(prepay_id: &str, parameters: &impl Serialize) -> String {
    if prepay_id.is_empty() {
        return String::new();
    }
    serde_json::to_string(parameters).unwrap_or_default()
}

impl Transaction<'_> {
    /// Interprets the trade state; `None` if it is unknown.
    pub(super) fn outcome(
        &self,
        product: &Product,
        requested: Option<Currency>,
    ) -> Option<ProviderReply> {
        let named = self.amount.as_ref().and_then(|paid| paid.currency.as_deref());
        let currency = currency(product, named, requested)?;
        let inconclusive = ProviderReply::inconclusive(currency);
        let outcome = match &*self.trade_state {
            "SUCCESS" => {
                let paid = self.amount.as_ref()?;
                let (amount, discount) = (paid.total, paid.discount(product, currency));
                ProviderReply { status: ChannelStatus::Success, amount, discount, ..inconclusive }
            }
            // Paid, then refunded in full or in part outside the switch. The amount that remains
            // charged is unknown.
            "REFUND" => ProviderReply { status: ChannelStatus::Success, amount: 0, ..inconclusive },
            "NOTPAY" | "USERPAYING" | "ACCEPT" if product.contract.rules.offers => {
                ProviderReply { status: ChannelStatus::Pending, ..inconclusive }
            }
            "NOTPAY" | "USERPAYING" | "ACCEPT" => {
                ProviderReply { detail: Evidence::FOUND, ..inconclusive }
            }
            "CLOSED" | "REVOKED" => {
                ProviderReply { status: ChannelStatus::Reversed, ..inconclusive }
            }
            // Its description says: "The payment has failed, please reverse the order."
            "PAYERROR" => ProviderReply {
                needs_reversal: true,
                ..ProviderReply::declined(currency, Reason::ChannelDeclined)
            },
            _ => return None,
        };
        Some(ProviderReply { channel_ref: either(&self.transaction_id, &self.id), ..outcome })
    }
}

impl Refund<'_> {
    /// Interprets the refund's status; `None` if it is unknown.
    pub(super) fn outcome(
        &self,
        product: &Product,
        requested: Option<Currency>,
    ) -> Option<ProviderReply> {
        let currency = currency(product, self.amount.currency.as_deref(), requested)?;
        let pending = ProviderReply {
            status: ChannelStatus::Pending,
            ..ProviderReply::inconclusive(currency)
        };
        let outcome = match &*self.status {
            "SUCCESS" => {
                let (status, amount) = (ChannelStatus::Success, self.amount.refund);
                ProviderReply { status, amount, ..pending }
            }
            "PROCESSING" => pending,
            "ABNORMAL" => ProviderReply { advice: Some(ABNORMAL), ..pending },
            "CLOSED" | "REFUNDCLOSE" => ProviderReply::declined(currency, Reason::ChannelDeclined),
            _ => return None,
        };
        Some(ProviderReply { channel_ref: either(&self.refund_id, &self.id), ..outcome })
    }
}

const ABNORMAL: &str = "the payer's account cannot receive the refund: in the WeChat Pay merchant \
    console, send it to another account";

impl MerchantIds {
    /// Returns the account under this merchant ID that the charge or refund belongs to.
    pub(super) fn account(&self, mchid: &str) -> String {
        self.sub_mchid.as_ref().map_or(mchid.to_owned(), |sub| format!("{mchid}/{sub}"))
    }

    /// Whether the ids that are present match this merchant.
    pub(super) fn matches(&self, merchant: &Merchant<'_>) -> bool {
        let same = |reported: &Option<String>, known: Option<&str>| match (reported, known) {
            (Some(reported), Some(known)) => reported == known,
            _ => true,
        };
        let direct = merchant.sub_mchid.is_none();
        same(&self.mchid, direct.then_some(merchant.mchid))
            && same(&self.sp_mchid, Some(merchant.mchid))
            && same(&self.sub_mchid, merchant.sub_mchid)
    }
}

impl SentRequest<'_> {
    /// Interprets a signed rejection.
    fn rejected(&self, status: u16, code: &str) -> ProviderReply {
        let call = self.call;
        let currency = call.request.currency;
        let inconclusive =
            ProviderReply { failed: status >= 500, ..ProviderReply::inconclusive(currency) };
        // An unprocessed charge counts as not sent, which is untrue if an earlier copy was sent.
        let (table, unprocessed) = match call.request.kind {
            kind::CHARGE => (codes::CHARGE, !call.is_repeat),
            kind::QUERY => (codes::QUERY, false),
            kind::REVERSE => (codes::REVERSE, false),
            kind::REFUND => (codes::REFUND, true),
            kind::SHARE | kind::FINISH => (codes::SHARE, true),
            kind::QUERY_SHARE | kind::QUERY_FINISH => (codes::QUERY_SHARE, false),
            _ => (codes::QUERY_REFUND, false),
        };
        let moves_money =
            matches!(call.request.kind, kind::CHARGE | kind::REFUND | kind::SHARE | kind::FINISH);
        let (meaning, unknown_code) = if !self.product.is_global() {
            (codes::meaning(table, code), codes::is_unknown(table, moves_money, code))
        } else if self.not_found.matches(call.request.kind, status, code) {
            (Meaning::NotFound, false)
        } else {
            let listed = codes::global_meaning(call.request.kind, code);
            (listed.unwrap_or(Meaning::InDoubt), listed.is_none())
        };
        let outcome = match meaning {
            // Rejecting a resent request says nothing about the earlier copy.
            Meaning::Declined(reason) if call.is_repeat => {
                ProviderReply { detail: reason.wire(), ..inconclusive }
            }
            Meaning::Declined(reason) => ProviderReply::declined(currency, reason),
            Meaning::NotFound => ProviderReply { status: ChannelStatus::NotFound, ..inconclusive },
            Meaning::NotYet => ProviderReply { unprocessed, ..inconclusive },
            Meaning::LowBalance => {
                let advice = if self.product.is_global() { AWAIT_SALES } else { TOP_UP };
                ProviderReply { unprocessed, advice: Some(advice), ..inconclusive }
            }
            Meaning::Throttled => ProviderReply { unprocessed, throttled: true, ..inconclusive },
            Meaning::InDoubt => ProviderReply { throttled: status == TOO_MANY, ..inconclusive },
        };
        ProviderReply { channel_ref: short_text(code), unknown_code, ..outcome }
    }
}

/// Parses a currency. The mainland's default is CNY. The global API may omit that of the request.
fn currency(
    product: &Product,
    named: Option<&str>,
    requested: Option<Currency>,
) -> Option<Currency> {
    if named.is_none() && product.is_global() {
        return requested;
    }
    Currency::new(named.unwrap_or(CURRENCY).as_bytes().try_into().ok()?)
}

fn either(id: &str, fallback: &str) -> ShortText {
    short_text(if id.is_empty() { fallback } else { id })
}
