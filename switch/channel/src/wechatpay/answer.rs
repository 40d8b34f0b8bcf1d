//! Interprets WeChat Pay's answers. The caller has already verified them.
//!
//! Only a reported state settles an operation. The acceptance of a close or reversal does not say
//! whether money moved.

use super::Merchant;
use super::codes::{self, Meaning};
use super::request::{Way, way};
use super::sharing;
use crate::keys::SigningKey;
use crate::message::short;
use crate::{HostTime, HttpMessage, Product, Remark, ServiceCall, ServiceReply, Unverified};
use data_encoding::HEXUPPER;
use protocol::channel::{ChannelStatus, kind};
use protocol::code::Reason;
use protocol::message::{Offer, OfferKind};
use protocol::money::Currency;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;
use switch_contract::{Discount, Evidence};

/// HTTP status of a service that asks for a pause.
pub(super) const TOO_MANY: u16 = 429;
/// An order's wallet parameters and QR code are valid for two hours, its URL for five minutes.
const PREPAID_MS: u64 = 7_200_000;
const LINK_MS: u64 = 300_000;
/// "The order is being processed."
const UNSETTLED: &str = "订单处理中";

/// A request, with the context needed to interpret its answer.
pub(super) struct Question<'a> {
    pub(super) product: &'static Product,
    pub(super) key: &'a SigningKey,
    pub(super) merchant: Merchant<'a>,
    pub(super) asked: &'a ServiceCall<'a>,
    pub(super) now: HostTime,
    /// The nonce for the payer's wallet parameters.
    pub(super) nonce: &'a [u8; 16],
}

/// The answer to an order; it has one of the three fields.
#[derive(Deserialize)]
struct Prepaid<'a> {
    #[serde(borrow, default)]
    code_url: Cow<'a, str>,
    #[serde(borrow, default)]
    prepay_id: Cow<'a, str>,
    #[serde(borrow, default)]
    h5_url: Cow<'a, str>,
}

/// A charge as WeChat Pay has it.
#[derive(Deserialize)]
pub(super) struct Transaction<'a> {
    #[serde(borrow)]
    pub(super) out_trade_no: Cow<'a, str>,
    #[serde(borrow)]
    trade_state: Cow<'a, str>,
    #[serde(borrow, default)]
    transaction_id: Cow<'a, str>,
    #[serde(flatten)]
    pub(super) of: Of,
    amount: Option<Paid>,
    /// Our order ID. It takes any type, because it must never make a success unreadable.
    pub(super) attach: Option<Value>,
}

/// The merchant of a charge or refund. Partner mode uses the last two fields.
#[derive(Deserialize)]
pub(super) struct Of {
    mchid: Option<String>,
    sp_mchid: Option<String>,
    sub_mchid: Option<String>,
}

/// `total` is the order's amount. The payer's fields take any type, because they must never make a
/// success unreadable.
#[derive(Deserialize)]
struct Paid {
    total: i64,
    currency: Option<String>,
    payer_total: Option<Value>,
    payer_currency: Option<Value>,
}

impl Paid {
    fn discount(&self, currency: Currency) -> Option<Discount> {
        let paid_in = self.payer_currency.as_ref().map_or(Some("CNY"), Value::as_str)?;
        let paid = self.payer_total.as_ref()?.as_i64().filter(|_| paid_in == currency.as_str())?;
        Discount::between(self.total, paid)
    }
}

/// A refund as WeChat Pay has it.
#[derive(Deserialize)]
pub(super) struct Refund<'a> {
    #[serde(borrow)]
    pub(super) out_trade_no: Cow<'a, str>,
    #[serde(borrow)]
    pub(super) out_refund_no: Cow<'a, str>,
    /// Notices use another name for this field.
    #[serde(borrow, alias = "refund_status")]
    status: Cow<'a, str>,
    #[serde(borrow, default)]
    refund_id: Cow<'a, str>,
    #[serde(flatten)]
    pub(super) of: Of,
    amount: Refunded,
}

#[derive(Deserialize)]
struct Refunded {
    refund: i64,
    currency: Option<String>,
}

#[derive(Deserialize)]
struct Refusal<'a> {
    #[serde(borrow)]
    code: Cow<'a, str>,
}

/// The parts of any answer that are meant for people.
#[derive(Default, Deserialize)]
struct Words {
    code: Option<String>,
    #[serde(alias = "trade_state_desc")]
    message: Option<String>,
}

pub(super) fn remark(heard: &HttpMessage<'_>) -> Remark {
    let Words { code, message } = serde_json::from_slice(heard.body).unwrap_or_default();
    let request_id = heard.header("Request-Id").unwrap_or_default().to_owned();
    Remark { code: code.unwrap_or_default(), message: message.unwrap_or_default(), request_id }
}

impl Question<'_> {
    /// Interprets a verified answer.
    pub(super) fn answer(&self, heard: &HttpMessage<'_>) -> Result<ServiceReply, Unverified> {
        let taken = (200..300).contains(&heard.status);
        if let Some(said) = taken.then(|| self.taken(heard.body)).flatten() {
            return Ok(said);
        }
        // A 2xx status can carry an error code too: 202 may say that the payer is still paying.
        let refusal: Refusal<'_> =
            serde_json::from_slice(heard.body).map_err(|_| Unverified::Unreadable)?;
        let request = &self.asked.request;
        let orders = request.kind == kind::CHARGE && self.product.contract.rules.offers;
        if orders && refusal.code.replace('_', "") == "ORDERPAID" {
            // A lost log has shown this order. The amount is unknown, so a query decides.
            return Ok(ServiceReply {
                status: ChannelStatus::Success,
                ..ServiceReply::nothing(request.currency)
            });
        }
        if request.kind == kind::FINISH && refusal.code.replace('_', "") == "NOTENOUGH" {
            // Nothing is frozen any more.
            let (status, amount) = (ChannelStatus::Success, request.amount.minor());
            return Ok(ServiceReply { status, amount, ..ServiceReply::nothing(request.currency) });
        }
        let reply = refused(self.asked, heard.status, &refusal.code);
        // The code for an unsettled payment is unconfirmed, and may also stand for final declines.
        if matches!(request.kind, kind::SHARE | kind::FINISH)
            && reply.detail != 0
            && remark(heard).message.contains(UNSETTLED)
        {
            return Ok(ServiceReply {
                turned_away: true,
                ..ServiceReply::nothing(request.currency)
            });
        }
        Ok(reply)
    }

    /// Interprets a 2xx body; `None` if it does not answer this request.
    fn taken(&self, body: &[u8]) -> Option<ServiceReply> {
        let request = &self.asked.request;
        match request.kind {
            kind::REVERSE => Some(ServiceReply::nothing(request.currency)),
            kind::CHARGE if self.product.contract.rules.offers => self.prepaid(body),
            kind::CHARGE | kind::QUERY => {
                let paid: Transaction<'_> = serde_json::from_slice(body).ok()?;
                let ours = paid.out_trade_no == request.charge_no.as_str();
                let said =
                    paid.said(self.product).filter(|_| ours && paid.of.is(&self.merchant))?;
                let total = paid.amount.filter(|_| self.asked.is_probe());
                Some(ServiceReply { amount: total.map_or(said.amount, |it| it.total), ..said })
            }
            _ if self.asked.is_sharing() => sharing::response(&self.merchant, self.asked, body),
            _ => {
                let refund: Refund<'_> = serde_json::from_slice(body).ok()?;
                let ours = refund.out_trade_no == request.charge_no.as_str()
                    && refund.out_refund_no == request.refund_no?.as_str();
                if ours && refund.of.is(&self.merchant) { refund.said() } else { None }
            }
        }
    }

    /// Turns the answer to an order into an offer for the payer.
    fn prepaid(&self, body: &[u8]) -> Option<ServiceReply> {
        let prepaid: Prepaid<'_> = serde_json::from_slice(body).ok()?;
        let (kind, text, life_ms) = match way(self.product, self.asked.payer.as_ref()?).ok()? {
            Way::Native => (OfferKind::QrCode, prepaid.code_url.into_owned(), PREPAID_MS),
            Way::H5 => (OfferKind::Link, prepaid.h5_url.into_owned(), LINK_MS),
            Way::Jsapi => (OfferKind::Wallet, self.jsapi(&prepaid.prepay_id), PREPAID_MS),
            Way::App => (OfferKind::Wallet, self.app(&prepaid.prepay_id), PREPAID_MS),
            Way::Codepay => return None,
        };
        let request = &self.asked.request;
        let until_ms = (self.now.0 + life_ms).min(request.time_expire_ms);
        let offer = Some(Offer { kind, until_ms, text }).filter(|offer| !offer.text.is_empty())?;
        let nothing = ServiceReply::nothing(request.currency);
        Some(ServiceReply { status: ChannelStatus::Pending, offer: Some(offer), ..nothing })
    }

    /// Wallet parameters for pages and mini programs inside WeChat. Empty without `prepay_id`.
    pub(super) fn jsapi(&self, prepay_id: &str) -> String {
        let package = format!("prepay_id={prepay_id}");
        let (time_stamp, nonce_str, pay_sign) = self.signed(&package);
        let (app_id, sign_type) = (self.appid(), "RSA");
        text(prepay_id, &Jsapi { app_id, time_stamp, nonce_str, package, sign_type, pay_sign })
    }

    /// Wallet parameters for a merchant's own app. Empty without `prepay_id`.
    pub(super) fn app(&self, prepay_id: &str) -> String {
        let (timestamp, noncestr, sign) = self.signed(prepay_id);
        let Merchant { mchid, sub_mchid, sub_appid, .. } = self.merchant;
        let app = App {
            appid: self.appid(),
            // The owner of that application.
            partnerid: sub_appid.and(sub_mchid).unwrap_or(mchid),
            prepayid: prepay_id,
            package: "Sign=WXPay",
            noncestr,
            timestamp,
            sign,
        };
        text(prepay_id, &app)
    }

    fn appid(&self) -> &str {
        self.merchant.sub_appid.unwrap_or(self.merchant.appid)
    }

    /// Time, nonce and the signature that a wallet demands of the merchant.
    fn signed(&self, what: &str) -> (String, String, String) {
        let (timestamp, nonce) = (self.now.seconds().to_string(), HEXUPPER.encode(self.nonce));
        let message = format!("{}\n{timestamp}\n{nonce}\n{what}\n", self.appid());
        (timestamp, nonce, self.key.sign(message.as_bytes()))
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

fn text(prepay_id: &str, parameters: &impl Serialize) -> String {
    if prepay_id.is_empty() {
        return String::new();
    }
    serde_json::to_string(parameters).unwrap_or_default()
}

impl Transaction<'_> {
    /// Interprets the trade state; `None` if it is unknown.
    pub(super) fn said(&self, product: &Product) -> Option<ServiceReply> {
        let currency = currency(self.amount.as_ref().and_then(|paid| paid.currency.as_deref()))?;
        let nothing = ServiceReply::nothing(currency);
        let said = match &*self.trade_state {
            "SUCCESS" => {
                let paid = self.amount.as_ref()?;
                let (amount, discount) = (paid.total, paid.discount(currency));
                ServiceReply { status: ChannelStatus::Success, amount, discount, ..nothing }
            }
            // Paid, then refunded in full or in part outside the switch. The amount that remains
            // charged is unknown.
            "REFUND" => ServiceReply { status: ChannelStatus::Success, amount: 0, ..nothing },
            "NOTPAY" | "USERPAYING" | "ACCEPT" if product.contract.rules.offers => {
                ServiceReply { status: ChannelStatus::Pending, ..nothing }
            }
            "NOTPAY" | "USERPAYING" | "ACCEPT" => {
                ServiceReply { detail: Evidence::FOUND, ..nothing }
            }
            "CLOSED" | "REVOKED" => ServiceReply { status: ChannelStatus::Reversed, ..nothing },
            // Its description says: "The payment has failed, please reverse the order."
            "PAYERROR" => ServiceReply {
                needs_reversal: true,
                ..ServiceReply::declined(currency, Reason::ChannelDeclined)
            },
            _ => return None,
        };
        Some(ServiceReply { channel_ref: short(&self.transaction_id), ..said })
    }
}

impl Refund<'_> {
    /// As [`Transaction::said`].
    pub(super) fn said(&self) -> Option<ServiceReply> {
        let currency = currency(self.amount.currency.as_deref())?;
        let pending =
            ServiceReply { status: ChannelStatus::Pending, ..ServiceReply::nothing(currency) };
        let said = match &*self.status {
            "SUCCESS" => {
                let (status, amount) = (ChannelStatus::Success, self.amount.refund);
                ServiceReply { status, amount, ..pending }
            }
            "PROCESSING" => pending,
            "ABNORMAL" => ServiceReply { advice: Some(ABNORMAL), ..pending },
            "CLOSED" => ServiceReply::declined(currency, Reason::ChannelDeclined),
            _ => return None,
        };
        Some(ServiceReply { channel_ref: short(&self.refund_id), ..said })
    }
}

const ABNORMAL: &str = "the payer's account cannot receive the refund: in the WeChat Pay merchant \
    console, send it to another account";
const TOP_UP: &str = "the merchant's balance at WeChat Pay is too low for the refund: top it up; \
    the refund is retried automatically";

impl Of {
    /// The account, under this merchant number, that the charge or refund belongs to.
    pub(super) fn account(&self, mchid: &str) -> String {
        self.sub_mchid.as_ref().map_or(mchid.to_owned(), |sub| format!("{mchid}/{sub}"))
    }

    /// Whether the ids that are present match this merchant.
    pub(super) fn is(&self, merchant: &Merchant<'_>) -> bool {
        let same = |said: &Option<String>, known: Option<&str>| match (said, known) {
            (Some(said), Some(known)) => said == known,
            _ => true,
        };
        let direct = merchant.sub_mchid.is_none();
        same(&self.mchid, direct.then_some(merchant.mchid))
            && same(&self.sp_mchid, Some(merchant.mchid))
            && same(&self.sub_mchid, merchant.sub_mchid)
    }
}

/// Interprets a signed refusal.
fn refused(asked: &ServiceCall<'_>, status: u16, code: &str) -> ServiceReply {
    let currency = asked.request.currency;
    let nothing = ServiceReply { failed: status >= 500, ..ServiceReply::nothing(currency) };
    // A charge that is turned away counts as not sent, which an earlier copy would make untrue.
    let (table, turned_away) = match asked.request.kind {
        kind::CHARGE => (codes::CHARGE, !asked.again),
        kind::QUERY => (codes::QUERY, false),
        kind::REVERSE => (codes::REVERSE, false),
        kind::REFUND => (codes::REFUND, true),
        kind::SHARE | kind::FINISH => (codes::SHARE, true),
        kind::QUERY_SHARE | kind::QUERY_FINISH => (codes::QUERY_SHARE, false),
        _ => (codes::QUERY_REFUND, false),
    };
    let said = match codes::meaning(table, code) {
        // Refusing a resent request says nothing about the earlier copy.
        Meaning::Declined(reason) if asked.again => {
            ServiceReply { detail: reason.wire(), ..nothing }
        }
        Meaning::Declined(reason) => ServiceReply::declined(currency, reason),
        Meaning::Absent => ServiceReply { status: ChannelStatus::NotFound, ..nothing },
        Meaning::NotYet => ServiceReply { turned_away, ..nothing },
        Meaning::TopUp => ServiceReply { turned_away, advice: Some(TOP_UP), ..nothing },
        Meaning::Slow => ServiceReply { turned_away, slow: true, ..nothing },
        Meaning::Doubt => ServiceReply { slow: status == TOO_MANY, ..nothing },
    };
    let moves_money =
        matches!(asked.request.kind, kind::CHARGE | kind::REFUND | kind::SHARE | kind::FINISH);
    let unknown_code = codes::is_unknown(table, moves_money, code);
    ServiceReply { channel_ref: short(code), unknown_code, ..said }
}

/// Parses a currency; WeChat Pay's default is CNY.
fn currency(named: Option<&str>) -> Option<Currency> {
    Currency::new(named.unwrap_or("CNY").as_bytes().try_into().ok()?)
}
