//! Builds and signs requests to Alipay, and the offers that need no request.
//!
//! A reversal, a refund or a query has the same content on every retry, because it is derived from
//! the payment's record.

use super::account::Account;
use super::sellers::{self, TOKEN};
use super::terms::Terms;
use super::{AGREEMENT, Shop, bill, form, parameters, sharing, yuan};
use crate::keys::Suite;
use crate::message::beijing_time;
use crate::{
    Call, HostTime, HttpRequest, Product, ProviderCall, ProviderReply, Unsent, encode_operation,
};
use protocol::channel::{ChannelStatus, kind};
use protocol::code::{Method, Scene};
use protocol::message::{Offer, OfferKind};
use serde_json::{Value, json};
use switch_contract::payer::PayerDetails;

/// The only currency. A request names none, so an amount in another one would be charged as yuan.
pub(super) const CURRENCY: &str = "CNY";
/// The start of the token that a device issues for a payer's face. Alipay advises against checking
/// the rest.
pub(super) const FACE_PREFIX: &str = "fp";
/// The method that queries a charge.
pub(super) const QUERY: &str = "alipay.trade.query";
/// A QR code lives for two hours at most.
pub(super) const QR_LIFE_MS: u64 = 2 * 60 * MINUTE_MS;

const GATEWAY: &str = "/gateway.do";
const TIME_FORMAT: &str = "%F %T";
const MINUTE_MS: u64 = 60_000;
/// Alipay accepts a `time_expire` from one minute to fifteen days ahead. The minimum adds five
/// seconds for the request to arrive.
const EXPIRY_MIN_MS: u64 = 65_000;
const EXPIRY_MAX_MS: u64 = 15 * 24 * 60 * MINUTE_MS;
/// The longest subject, counted in bytes because Alipay's documents give no unit.
const SUBJECT_MAX: usize = 256;
/// The longest store ID or terminal ID, in bytes.
const NAME_MAX: usize = 32;
const AGREEMENT_NO_MAX: usize = 64;

/// The Alipay payment flow that a charge uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    /// The merchant scans the payer's barcode or face.
    Barcode,
    /// The payer scans a QR code.
    Qr,
    /// In a merchant's application.
    App,
    /// On a page for phones.
    MobilePage,
    /// On a page for desktops.
    DesktopPage,
    /// In a mini program, which knows its buyer.
    MiniProgram,
    /// Without the payer, under a signed agreement.
    Agreement,
}

/// Chooses how this product makes the payment. The error names the field at fault.
pub(super) fn flow(product: &Product, payer: &PayerDetails<'_>) -> Result<Flow, &'static str> {
    if !product.methods.contains(&payer.method) {
        return Err("method");
    }
    parameters::check(payer)?;
    match (flow_of_scene(product, payer)?, Terms::of(payer)?) {
        (flow, None) | (flow @ (Flow::App | Flow::MiniProgram), _) => Ok(flow),
        (Flow::Barcode | Flow::Qr, _) => {
            Err("method: only an app or mini program payment can sign an agreement")
        }
        _ => Err("scene: only an app or mini program payment can sign an agreement"),
    }
}

fn flow_of_scene(product: &Product, payer: &PayerDetails<'_>) -> Result<Flow, &'static str> {
    if *product == AGREEMENT {
        return match (payer.scene, payer.payer_token.len()) {
            (Scene::Recurring, 1..=AGREEMENT_NO_MAX) => Ok(Flow::Agreement),
            (Scene::Recurring, _) => Err("payer_token"),
            _ => Err("scene"),
        };
    }
    match (payer.method, payer.scene) {
        (Method::Micropay, _) if payer.payer_token.is_empty() => Err("payer_token"),
        (Method::Micropay, _) => Ok(Flow::Barcode),
        (Method::QrCode, _) => Ok(Flow::Qr),
        (_, Scene::App | Scene::Web) if payer.encoded_tag("page") == Some(b"miniprogram") => {
            if payer.payer_token.is_empty() {
                Err("payer_token")
            } else {
                Ok(Flow::MiniProgram)
            }
        }
        (_, Scene::App) => Ok(Flow::App),
        (_, Scene::Web) if payer.tag("page").as_deref() == Some("desktop") => Ok(Flow::DesktopPage),
        (_, Scene::Web) => Ok(Flow::MobilePage),
        _ => Err("scene"),
    }
}

/// Whether a call is the charge of a mini program.
pub(super) fn creates_trade(product: &Product, call: &ProviderCall<'_>) -> bool {
    call.request.kind == kind::CHARGE
        && call.payer.is_some_and(|payer| flow(product, &payer) == Ok(Flow::MiniProgram))
}

/// Returns the API method for a call.
pub(super) fn method_of(product: &Product, call: &ProviderCall<'_>) -> &'static str {
    match creates_trade(product, call) {
        true => "alipay.trade.create",
        false => method(product, call.request.kind),
    }
}

/// Returns the usual API method for a request of this [`kind`].
pub(super) fn method(product: &Product, op: u8) -> &'static str {
    match (op, product.contract.rules.offers) {
        (kind::CHARGE, false) => "alipay.trade.pay",
        (kind::CHARGE, true) => "alipay.trade.precreate",
        (kind::QUERY, _) => QUERY,
        (kind::REVERSE, false) => "alipay.trade.cancel",
        // Close the order instead of cancelling it. A cancel refunds a paid order, so a delayed one
        // could refund a payment that the switch has since reported as PAID.
        (kind::REVERSE, true) => "alipay.trade.close",
        (kind::REFUND, _) => "alipay.trade.refund",
        (kind::SHARE | kind::FINISH, _) => "alipay.trade.order.settle",
        (kind::QUERY_SHARE | kind::QUERY_FINISH, _) => "alipay.trade.order.settle.query",
        _ => "alipay.trade.fastpay.refund.query",
    }
}

/// A request of the engine, with everything needed to build Alipay's request from it.
pub(super) struct Draft<'a> {
    pub(super) product: &'static Product,
    pub(super) shop: &'a Shop,
    pub(super) account: &'a Account,
    pub(super) call: &'a ProviderCall<'a>,
    pub(super) now: HostTime,
}

impl Draft<'_> {
    /// Returns the signed request, or an offer that needs no request.
    pub(super) fn sign(&self) -> Result<Call, Unsent> {
        let request = &self.call.request;
        if request.currency.as_str() != CURRENCY {
            return Err(Unsent::Unsupported("the currency is not CNY"));
        }
        if self.call.is_sharing() {
            return self.send(&sharing::content(self.call, self.now)?, "");
        }
        if !(kind::CHARGE..=kind::QUERY_REFUND).contains(&request.kind) {
            return Err(Unsent::Unsupported("unsupported operation"));
        }
        let mut content = json!({ "out_trade_no": request.charge_no.as_str() });
        if request.kind == kind::CHARGE {
            return self.charge(content);
        }
        if matches!(request.kind, kind::REFUND | kind::QUERY_REFUND) {
            // Without a refund ID, Alipay would refund the whole charge.
            let id = request.refund_no.ok_or(Unsent::Unsupported("the refund has no ID"))?;
            content["out_request_no"] = id.as_str().into();
        }
        if request.kind == kind::QUERY_REFUND {
            content["query_options"] = json!(["gmt_refund_pay"]);
        }
        if request.kind == kind::REFUND {
            content["refund_amount"] = yuan::format(request.amount).into();
            if !self.call.reason.is_empty() {
                content["refund_reason"] = self.call.reason.into();
            }
        }
        self.send(&content, "")
    }

    fn charge(&self, mut content: Value) -> Result<Call, Unsent> {
        let payer = self
            .call
            .payer
            .as_ref()
            .ok_or(Unsent::Unsupported("the payer's details are not available at this site"))?;
        let flow = flow(self.product, payer).map_err(Unsent::Unsupported)?;
        content["total_amount"] = yuan::format(self.call.request.amount).into();
        if self.call.freezes {
            content["extend_params"]["royalty_freeze"] = "true".into();
        }
        content["subject"] = self.subject(payer).into();
        parameters::add(&mut content, self.shop, payer);
        // The checkout chose this order ID, so send it: the merchant can then match Alipay's
        // records to the payment link.
        if self.call.is_checkout_try() {
            content["body"] = self.call.out_trade_no.as_str().into();
        }
        if let Some(terms) = Terms::of(payer).map_err(Unsent::Unsupported)? {
            let charge_no = &self.call.request.charge_no;
            content["agreement_sign_params"] = terms.parameters(self.shop, charge_no);
        }
        content["product_code"] = match flow {
            Flow::Barcode => "FACE_TO_FACE_PAYMENT",
            Flow::Qr => self.account.qr_product_code.unwrap_or(self.shop.qr_product_code),
            Flow::App => "QUICK_MSECURITY_PAY",
            Flow::MobilePage => "QUICK_WAP_WAY",
            Flow::DesktopPage => "FAST_INSTANT_TRADE_PAY",
            Flow::MiniProgram => "JSAPI_PAY",
            Flow::Agreement => self.shop.agreement_product_code,
        }
        .into();
        match flow {
            Flow::Barcode => self.barcode_payment(content, payer),
            Flow::Agreement => self.agreement_payment(content, payer),
            Flow::Qr => self.qr_order(content),
            Flow::MiniProgram => self.mini_program(content, payer),
            Flow::App => self.offer(OfferKind::Wallet, "alipay.trade.app.pay", content),
            Flow::MobilePage => self.mobile_page(content),
            Flow::DesktopPage => self.offer(OfferKind::Link, "alipay.trade.page.pay", content),
        }
    }

    fn barcode_payment(
        &self,
        mut content: Value,
        payer: &PayerDetails<'_>,
    ) -> Result<Call, Unsent> {
        let is_face = payer.payer_token.starts_with(FACE_PREFIX);
        content["scene"] = if is_face { "security_code" } else { "bar_code" }.into();
        content["auth_code"] = payer.payer_token.into();
        // The tag is often a store's name, and Alipay declines a payment with an invalid ID.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
        let store = payer.tag("store").filter(|it| it.bytes().all(is_plain)).unwrap_or_default();
        for (name, value) in [("store_id", &*store), ("terminal_id", payer.device_id)] {
            if (1..=NAME_MAX).contains(&value.len()) {
                content[name] = value.into();
            }
        }
        self.send(&content, "")
    }

    fn agreement_payment(
        &self,
        mut content: Value,
        payer: &PayerDetails<'_>,
    ) -> Result<Call, Unsent> {
        content["agreement_params"] = json!({ "agreement_no": payer.payer_token });
        // By default, an unpaid trade stays payable for 15 days.
        content["time_expire"] = self.time_expire(self.time_left_ms()?)?.into();
        self.send(&content, "")
    }

    fn qr_order(&self, mut content: Value) -> Result<Call, Unsent> {
        let left_ms = self.time_left_ms()?;
        content["time_expire"] = self.time_expire(left_ms)?.into();
        let minutes = left_ms.min(QR_LIFE_MS).div_ceil(MINUTE_MS);
        content["qr_code_timeout_express"] = format!("{minutes}m").into();
        self.send(&content, &self.notify_url())
    }

    fn mini_program(&self, mut content: Value, payer: &PayerDetails<'_>) -> Result<Call, Unsent> {
        let (buyer, own) = (payer.payer_token, &*self.account.app_id);
        let program = payer.tag("appid").unwrap_or(own.into());
        // A user ID has the same format as a seller ID. An open ID belongs to one application.
        let field = match bill::seller_id(buyer) == Some(buyer) {
            true => "buyer_id",
            false if program == own => "buyer_open_id",
            false => "op_buyer_open_id",
        };
        content[field] = buyer.into();
        content["op_app_id"] = program.into();
        content["time_expire"] = self.time_expire(self.time_left_ms()?)?.into();
        self.send(&content, &self.notify_url())
    }

    fn mobile_page(&self, mut content: Value) -> Result<Call, Unsent> {
        // Alipay uses `return_url` only after a payment. A payer who gives up goes to `quit_url`.
        if let Some(url) = self.checkout_url() {
            content["quit_url"] = url.into();
        }
        self.offer(OfferKind::Link, "alipay.trade.wap.pay", content)
    }

    /// Returns the URL that takes the payer back to the hosted checkout, if it began the payment.
    fn checkout_url(&self) -> Option<&str> {
        self.shop.checkout_return_url.as_deref().filter(|_| self.call.is_checkout_try())
    }

    /// Signs an order that the payer takes to Alipay, which knows nothing of it until then.
    fn offer(&self, kind: OfferKind, method: &str, mut content: Value) -> Result<Call, Unsent> {
        let (left_ms, is_link) = (self.time_left_ms()?, kind == OfferKind::Link);
        content["time_expire"] = self.time_expire(left_ms)?.into();
        let own = self.call.payer.and_then(|payer| payer.tag(parameters::RETURN_URL));
        let back = self.checkout_url().or(own.as_deref()).unwrap_or(&self.shop.return_url);
        let return_url = if is_link { back } else { "" };
        let common = [
            ("notify_url", &*self.notify_url()),
            ("return_url", return_url),
            (TOKEN, self.call.grant),
        ];
        let form = signed(self.account, method, &content, &common, self.now)?;
        let text = match is_link {
            true => format!("{}{GATEWAY}?{CHARSET}&{form}", self.shop.access),
            false => json!({ "order_string": format!("{CHARSET}&{form}") }).to_string(),
        };
        let offer = Some(Offer { kind, until_ms: self.now.0 + left_ms, text });
        let nothing = ProviderReply::inconclusive(self.call.request.currency);
        Ok(Call::Reply(ProviderReply { status: ChannelStatus::Pending, offer, ..nothing }))
    }

    fn send(&self, content: &Value, notify_url: &str) -> Result<Call, Unsent> {
        let method = method_of(self.product, self.call);
        let common = [("notify_url", notify_url), (TOKEN, self.call.grant)];
        let form = signed(self.account, method, content, &common, self.now)?;
        Ok(Call::Send(post(form)))
    }

    fn notify_url(&self) -> String {
        format!("{}/{}", self.shop.callbacks, encode_operation(self.call.id))
    }

    /// Returns how long the payer has left. The engine relies on an offer expiring at most two
    /// minutes after its payment expires, so an expired payment must not get one.
    fn time_left_ms(&self) -> Result<u64, Unsent> {
        match self.call.request.time_expire_ms.saturating_sub(self.now.0) {
            0 => Err(Unsent::Unsupported("the payment has expired")),
            left_ms => Ok(left_ms.min(EXPIRY_MAX_MS)),
        }
    }

    /// Formats the expiry as an absolute time, since `timeout_express` counts from the scan.
    fn time_expire(&self, left_ms: u64) -> Result<String, Unsent> {
        let earliest_s = (self.now.0 + EXPIRY_MIN_MS).div_ceil(1000);
        beijing_time(TIME_FORMAT, earliest_s.max((self.now.0 + left_ms) / 1000))
    }

    /// Returns the text that the payer sees: the tag `subject`, or the shop's default.
    fn subject(&self, payer: &PayerDetails<'_>) -> String {
        let text = payer.subject().filter(|text| !text.trim().is_empty()).unwrap_or_else(|| {
            self.shop.subject.replace("{out_trade_no}", self.call.out_trade_no.as_str())
        });
        let mut clean: String = text.chars().map(sanitize).collect();
        clean.truncate(clean.floor_char_boundary(SUBJECT_MAX));
        clean
    }
}

/// Replaces `/`, `=` and `&`, which Alipay rejects in subjects, with their full-width forms.
fn sanitize(character: char) -> char {
    match character {
        '/' => '／',
        '=' => '＝',
        '&' => '＆',
        _ if character.is_control() => ' ',
        _ => character,
    }
}

/// Builds a query for an ID that no payment can have, since real charge IDs are longer.
pub(super) fn probe(account: &Account, now: HostTime) -> Result<HttpRequest, Unsent> {
    if account.is_service_provider {
        // Alipay forbids a service provider to query trades without a seller's token.
        return sellers::token_query(account, "PAYSWITCHPROBE", now);
    }
    signed(account, QUERY, &json!({ "out_trade_no": "PAYSWITCHPROBE" }), &[], now).map(post)
}

/// The gateway reads a body as GBK unless the query names its encoding.
pub(super) const CHARSET: &str = "charset=utf-8";

pub(super) fn post(form: String) -> HttpRequest {
    let headers = vec![
        ("content-type", "application/x-www-form-urlencoded; charset=utf-8".to_owned()),
        ("user-agent", concat!("payswitch/", env!("CARGO_PKG_VERSION")).to_owned()),
    ];
    HttpRequest { method: "POST", path: format!("{GATEWAY}?{CHARSET}"), headers, body: form }
}

/// Builds a call's signed form. The signature covers [`CHARSET`], which the caller must add.
pub(super) fn signed(
    account: &Account,
    method: &str,
    content: &Value,
    common: &[(&str, &str)],
    now: HostTime,
) -> Result<String, Unsent> {
    let (timestamp, content) = (beijing_time(TIME_FORMAT, now.seconds())?, content.to_string());
    let sign_type = match account.key.suite() {
        Suite::Rsa => "RSA2",
        Suite::Sm2 => "SM2",
    };
    let mut fields = vec![
        ("app_id", &*account.app_id),
        ("method", method),
        ("format", "JSON"),
        ("charset", "utf-8"),
        ("sign_type", sign_type),
        ("timestamp", &timestamp),
        ("version", "1.0"),
        ("biz_content", &content),
        ("app_cert_sn", &account.app_cert_sn),
        ("alipay_root_cert_sn", &account.root_cert_sn),
    ];
    fields.extend(common);
    fields.retain(|(_, value)| !value.is_empty());
    let sign = account.key.sign(form::signed_text(fields.iter().copied()).as_bytes());
    let fields = fields.into_iter().filter(|(name, _)| *name != "charset");
    Ok(form::encode(fields.chain([("sign", &*sign)])))
}
