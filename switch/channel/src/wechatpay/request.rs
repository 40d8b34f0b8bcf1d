//! Builds and signs requests to WeChat Pay.
//!
//! A reversal, a refund or a query has the same bytes on every retry, because it is derived from
//! the payment's record.

use super::{AGREEMENT, Account, Merchant, Shop, global, recurring, sharing};
use crate::encode_operation;
use crate::forwarded::Forwarded;
use crate::keys::Suite;
use crate::message::beijing_time;
use crate::{HostTime, HttpRequest, Product, ProviderCall, Unsent};
use data_encoding::HEXUPPER;
use protocol::channel::kind;
use protocol::code::{Method, Scene};
use serde::Serialize;
use std::borrow::Cow;
use std::net::IpAddr;
use switch_contract::StoreProfile;
use switch_contract::payer::PayerDetails;

/// The only currency of the mainland's products. Without a check an amount in another one would be
/// charged as fen.
pub(super) const CURRENCY: &str = "CNY";
const PAY: &str = "/v3/pay/transactions";
const PAY_AS_PARTNER: &str = "/v3/pay/partner/transactions";
const REFUNDS: &str = "/v3/refund/domestic/refunds";
const GLOBAL_PAY: &str = "/v3/global/transactions";
const GLOBAL_MICROPAY: &str = "/v3/global/micropay/transactions";
const GLOBAL_REFUNDS: &str = "/v3/global/refunds";
/// The limit on an order's description, in bytes because WeChat Pay's documents give no unit.
const SUBJECT_MAX: usize = 127;
/// The maximum length of a device ID or of a promotion's `goods_tag`, in bytes.
const NAME_MAX: usize = 32;
/// The maximum lengths of a store ID and of a refund's reason, in bytes.
const STORE_MAX: usize = 64;
const REASON_MAX: usize = 80;

pub(super) const LIMIT_PAY: &str = "to.wechatpay.limit_pay";
const FORWARDED: Forwarded = Forwarded {
    prefix: "to.wechatpay.",
    tags: &[
        (
            LIMIT_PAY,
            |limit| limit == b"no_credit",
            "tags: `to.wechatpay.limit_pay` must be `no_credit`",
        ),
        (recurring::SIGN_PLAN, recurring::is_plan, recurring::PLAN_FAULT),
        (recurring::SIGN_ACCOUNT, recurring::is_display_name, recurring::ACCOUNT_FAULT),
    ],
};

/// How an order is paid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    /// The merchant scans the payer's barcode, or charges the payer's contract.
    Codepay,
    /// The payer scans a QR code.
    Native,
    /// The payer pays in a merchant's app.
    App,
    /// The payer pays on a page or in a mini program inside WeChat.
    Jsapi,
    /// The payer pays on a page in another browser.
    H5,
}

impl Flow {
    pub(super) const ALL: [Self; 5] =
        [Self::Codepay, Self::Native, Self::App, Self::Jsapi, Self::H5];

    /// Returns the flow of an earlier charge. Its record does not tell H5 from JSAPI.
    pub(super) fn of_record(call: &ProviderCall<'_>) -> Self {
        match (call.method, call.scene) {
            (Method::Micropay, _) => Self::Codepay,
            (Method::QrCode, _) => Self::Native,
            (_, Scene::App) => Self::App,
            _ => Self::Jsapi,
        }
    }

    /// Returns the flow's name in API v2 and in the global API.
    pub(super) fn trade_type(self) -> &'static str {
        match self {
            Self::Codepay => "MICROPAY",
            Self::Native => "NATIVE",
            Self::App => "APP",
            Self::Jsapi => "JSAPI",
            Self::H5 => "MWEB",
        }
    }

    fn global_path(self) -> String {
        match self {
            Self::Codepay => format!("{GLOBAL_MICROPAY}/pay"),
            _ => format!("{GLOBAL_PAY}/{}", self.trade_type().to_ascii_lowercase()),
        }
    }

    fn path(self) -> &'static str {
        match self {
            Self::Codepay => "codepay",
            Self::Native => "native",
            Self::App => "app",
            Self::Jsapi => "jsapi",
            Self::H5 => "h5",
        }
    }
}

/// Chooses how this product makes the payment.
///
/// # Errors
/// The request's field that rules the payment out.
pub(super) fn choose_flow(
    product: &Product,
    payer: &PayerDetails<'_>,
) -> Result<Flow, &'static str> {
    if !product.methods.contains(&payer.method) {
        return Err("method");
    }
    FORWARDED.check(payer)?;
    recurring::check_tags(product, payer)?;
    match (payer.method, payer.scene) {
        _ if *product == AGREEMENT => recurring::charge_flow(payer),
        // Only orders have this parameter.
        (Method::Micropay, _) if payer.encoded_tag(LIMIT_PAY).is_some() => {
            Err("tags: `to.wechatpay.limit_pay` does not apply to barcodes")
        }
        (Method::Micropay, _) if payer.payer_token.is_empty() => Err("payer_token"),
        (Method::Micropay, _) => Ok(Flow::Codepay),
        (Method::QrCode, _) => Ok(Flow::Native),
        (_, Scene::App) => Ok(Flow::App),
        (_, Scene::Web) if !payer.payer_token.is_empty() => Ok(Flow::Jsapi),
        (_, Scene::Web) => payer.client_ip.map(|_| Flow::H5).ok_or("client_ip"),
        _ => Err("scene"),
    }
}

/// A malformed barcode may get an unsigned or unlisted error, and leave its payment in doubt.
pub(super) fn check_barcode(
    product: &Product,
    payer: &PayerDetails<'_>,
) -> Result<(), &'static str> {
    choose_flow(product, payer)?;
    let barcode = payer.payer_token.as_bytes();
    let is_valid = barcode.len() == 18 && barcode.iter().all(u8::is_ascii_digit);
    if is_valid { Ok(()) } else { Err("payer_token") }
}

/// A request before it is signed.
pub(super) struct Unsigned {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) body: String,
}

impl Unsigned {
    pub(super) fn get(path: String) -> Self {
        Self { method: "GET", path, body: String::new() }
    }

    pub(super) fn post(path: String, body: &impl Serialize) -> Self {
        match serde_json::to_string(body) {
            Ok(body) => Self { method: "POST", path, body },
            Err(_) => unreachable!("texts and numbers are JSON"),
        }
    }
}

/// The caller's ids: a direct merchant, or a partner acting for a sub-merchant.
#[derive(Serialize, Default)]
struct CallerIds<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    appid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mchid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sp_appid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sp_mchid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sub_appid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sub_mchid: Option<&'a str>,
}

impl<'a> CallerIds<'a> {
    fn of(merchant: &Merchant<'a>, appid: Option<&'a str>) -> Self {
        let mchid = Some(merchant.mchid);
        if merchant.sub_mchid.is_none() {
            return Self { appid, mchid, ..Self::default() };
        }
        let sub_appid = appid.and(merchant.sub_appid);
        let (sp_appid, sp_mchid, sub_mchid) = (appid, mchid, merchant.sub_mchid);
        Self { sp_appid, sp_mchid, sub_appid, sub_mchid, ..Self::default() }
    }
}

#[derive(Serialize)]
struct Order<'a> {
    #[serde(flatten)]
    who: CallerIds<'a>,
    description: String,
    out_trade_no: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    time_expire: Option<String>,
    attach: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    notify_url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    goods_tag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit_pay: Option<LimitPay<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payer: Option<Payer<'a>>,
    amount: ChargeAmount<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scene_info: Option<SceneInfo<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    settle_info: Option<SettleInfo>,
    #[serde(flatten)]
    global: Option<GlobalFields<'a>>,
}

#[derive(Serialize)]
struct GlobalFields<'a> {
    trade_type: &'a str,
    merchant_category_code: &'a str,
}

#[derive(Serialize)]
#[serde(untagged)]
enum LimitPay<'a> {
    Mainland([Cow<'a, str>; 1]),
    Global(Cow<'a, str>),
}

#[derive(Serialize)]
struct SettleInfo {
    profit_sharing: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Payer<'a> {
    AuthCode(&'a str),
    Openid(&'a str),
    SpOpenid(&'a str),
    SubOpenid(&'a str),
}

#[derive(Serialize)]
struct ChargeAmount<'a> {
    total: i64,
    currency: &'a str,
}

#[derive(Serialize)]
#[serde(untagged)]
enum SceneInfo<'a> {
    Till {
        #[serde(skip_serializing_if = "Option::is_none")]
        device_id: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        device_ip: Option<IpAddr>,
        #[serde(skip_serializing_if = "Option::is_none")]
        store_info: Option<Store>,
    },
    Page {
        payer_client_ip: IpAddr,
        h5_info: H5Info<'a>,
    },
    GlobalPage {
        payer_client_ip: IpAddr,
        store_info: Store,
    },
}

#[derive(Serialize)]
#[serde(untagged)]
enum Store {
    /// `out_id` is the merchant's own ID for the store.
    Mainland {
        out_id: String,
    },
    Global {
        id: String,
        name: String,
        address: String,
    },
}

#[derive(Serialize)]
struct H5Info<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
}

#[derive(Serialize)]
struct Refund<'a> {
    #[serde(flatten)]
    who: CallerIds<'a>,
    out_trade_no: &'a str,
    out_refund_no: &'a str,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    amount: RefundAmount<'a>,
}

#[derive(Serialize)]
struct RefundAmount<'a> {
    refund: i64,
    total: i64,
    currency: &'a str,
}

/// Builds the API call for a request.
pub(super) fn build(
    product: &Product,
    shop: &Shop,
    merchant: &Merchant<'_>,
    call: &ProviderCall<'_>,
) -> Result<Unsigned, Unsent> {
    let is_global = product.is_global();
    if is_global && (call.freezes || call.is_sharing()) {
        return Err(Unsent::Unsupported("a global account has no profit sharing"));
    }
    if !is_global && call.request.currency.as_str() != CURRENCY {
        return Err(Unsent::Unsupported("the currency is not CNY"));
    }
    let pay = match merchant.sub_mchid {
        _ if is_global => GLOBAL_PAY,
        Some(_) => PAY_AS_PARTNER,
        None => PAY,
    };
    let charge_id = call.request.charge_no.as_str();
    let order = format!("{pay}/out-trade-no/{charge_id}");
    Ok(match call.request.kind {
        kind::CHARGE => return charge(product, shop, merchant, call, pay),
        kind::QUERY => query(&order, merchant),
        kind::REVERSE if product.contract.rules.offers => {
            Unsigned::post(format!("{order}/close"), &CallerIds::of(merchant, None))
        }
        kind::REVERSE if is_global => Unsigned::post(
            format!("{GLOBAL_MICROPAY}/out-trade-no/{charge_id}/reverse"),
            &CallerIds::of(merchant, None),
        ),
        kind::REVERSE => Unsigned::post(
            format!("{order}/reverse"),
            &CallerIds::of(merchant, Some(merchant.appid)),
        ),
        kind::REFUND | kind::QUERY_REFUND => return refund(is_global, merchant, call),
        _ if call.is_sharing() => return sharing::request(merchant, call),
        _ => return Err(Unsent::Unsupported("unsupported operation")),
    })
}

fn query(path: &str, merchant: &Merchant<'_>) -> Unsigned {
    Unsigned::get(match merchant.sub_mchid {
        Some(sub) => format!("{path}?sp_mchid={}&sub_mchid={sub}", merchant.mchid),
        None => format!("{path}?mchid={}", merchant.mchid),
    })
}

fn refund(
    is_global: bool,
    merchant: &Merchant<'_>,
    call: &ProviderCall<'_>,
) -> Result<Unsigned, Unsent> {
    let request = &call.request;
    let refund_id =
        request.refund_no.as_ref().ok_or(Unsent::Unsupported("the refund has no ID"))?;
    if request.kind == kind::QUERY_REFUND && is_global {
        return Ok(query(&format!("{GLOBAL_REFUNDS}/out-refund-no/{refund_id}"), merchant));
    }
    if request.kind == kind::QUERY_REFUND {
        let sub = merchant.sub_mchid.map(|sub| format!("?sub_mchid={sub}")).unwrap_or_default();
        return Ok(Unsigned::get(format!("{REFUNDS}/{refund_id}{sub}")));
    }
    let (refund, total) = (request.amount.minor(), call.total.minor());
    let (path, who) = if is_global {
        // `sub_appid` is optional, and the record does not say whether the charge had one.
        let ids = CallerIds::of(merchant, Some(merchant.appid));
        (GLOBAL_REFUNDS, CallerIds { sub_appid: None, ..ids })
    } else {
        (REFUNDS, CallerIds { sub_mchid: merchant.sub_mchid, ..CallerIds::default() })
    };
    let body = Refund {
        who,
        out_trade_no: request.charge_no.as_str(),
        out_refund_no: refund_id.as_str(),
        reason: sanitise(call.reason, REASON_MAX),
        amount: RefundAmount { refund, total, currency: request.currency.as_str() },
    };
    Ok(Unsigned::post(path.to_owned(), &body))
}

fn charge(
    product: &Product,
    shop: &Shop,
    merchant: &Merchant<'_>,
    call: &ProviderCall<'_>,
    pay: &str,
) -> Result<Unsigned, Unsent> {
    let payer = call
        .payer
        .as_ref()
        .ok_or(Unsent::Unsupported("the payer's details are not available at this site"))?;
    let flow = choose_flow(product, payer).map_err(Unsent::Unsupported)?;
    let is_till = flow == Flow::Codepay;
    let currency = &call.request.currency;
    let (path, global) = if product.is_global() {
        let store = call.store.map(|it| it.borrowed());
        global::check_sale(*currency, store, Some(payer)).map_err(Unsent::Unsupported)?;
        let (path, trade_type) = (flow.global_path(), flow.trade_type());
        let merchant_category_code = call.store.map_or("", |it| &it.mcc);
        (path, Some(GlobalFields { trade_type, merchant_category_code }))
    } else {
        (format!("{pay}/{}", flow.path()), None)
    };
    let order = Order {
        who: CallerIds::of(merchant, Some(merchant.appid)),
        description: subject(shop, call, payer),
        out_trade_no: call.request.charge_no.as_str(),
        time_expire: if is_till { None } else { Some(rfc3339(call.request.time_expire_ms)?) },
        attach: call.out_trade_no.as_str(),
        notify_url: (!is_till).then(|| shop.notify_url(call)),
        goods_tag: payer
            .tag("goods_tag")
            .filter(|tag| tag.len() <= NAME_MAX)
            .map(|tag| sanitise(&tag, NAME_MAX)),
        limit_pay: payer.tag(LIMIT_PAY).map(|limit| match global {
            Some(_) => LimitPay::Global(limit),
            None => LimitPay::Mainland([limit]),
        }),
        payer: identity(flow, merchant, payer),
        amount: ChargeAmount { total: call.request.amount.minor(), currency: currency.as_str() },
        scene_info: scene(flow, shop, payer, call.store.filter(|_| global.is_some()))?,
        settle_info: call.freezes.then_some(SettleInfo { profit_sharing: true }),
        global,
    };
    Ok(Unsigned::post(path, &order))
}

fn identity<'a>(
    flow: Flow,
    merchant: &Merchant<'_>,
    payer: &PayerDetails<'a>,
) -> Option<Payer<'a>> {
    let token = payer.payer_token;
    match flow {
        Flow::Codepay => Some(Payer::AuthCode(token)),
        Flow::Jsapi if merchant.sub_mchid.is_none() => Some(Payer::Openid(token)),
        Flow::Jsapi if merchant.sub_appid.is_none() => Some(Payer::SpOpenid(token)),
        Flow::Jsapi => Some(Payer::SubOpenid(token)),
        Flow::Native | Flow::App | Flow::H5 => None,
    }
}

/// `profile` is set if and only if the order is global.
fn scene<'a>(
    flow: Flow,
    shop: &'a Shop,
    payer: &PayerDetails<'a>,
    profile: Option<&StoreProfile>,
) -> Result<Option<SceneInfo<'a>>, Unsent> {
    match flow {
        Flow::Codepay => {
            let device_id = Some(payer.device_id).filter(|id| (1..=NAME_MAX).contains(&id.len()));
            let device_ip = payer.tag("till_ip").and_then(|ip| ip.parse().ok());
            let store_info = store(shop, payer, profile);
            let has_any = device_id.is_some() || device_ip.is_some() || store_info.is_some();
            Ok(has_any.then_some(SceneInfo::Till { device_id, device_ip, store_info }))
        }
        Flow::H5 => {
            let ip = payer
                .client_ip
                .ok_or(Unsent::Unsupported("the payer's IP address (client_ip) is missing"))?;
            let payer_client_ip = ip.to_canonical();
            Ok(Some(match profile.and_then(|_| store(shop, payer, profile)) {
                Some(store_info) => SceneInfo::GlobalPage { payer_client_ip, store_info },
                None => SceneInfo::Page { payer_client_ip, h5_info: H5Info { kind: "Wap" } },
            }))
        }
        Flow::Native | Flow::App | Flow::Jsapi => Ok(None),
    }
}

/// Describes the store. The global API takes one only with its name and address.
fn store(shop: &Shop, payer: &PayerDetails<'_>, profile: Option<&StoreProfile>) -> Option<Store> {
    let id = store_id(shop, payer);
    let Some(profile) = profile else { return Some(Store::Mainland { out_id: id }) };
    let [name, address] = [&profile.name, &profile.address].map(|it| sanitise(it, it.len()));
    profile.borrowed().has_location().then_some(Store::Global { id, name, address })
}

/// The store ID is required and must be alphanumeric, but the tag is often a store's name.
fn store_id(shop: &Shop, payer: &PayerDetails<'_>) -> String {
    let is_id = |it: &&str| {
        (1..=STORE_MAX).contains(&it.len()) && it.bytes().all(|it| it.is_ascii_alphanumeric())
    };
    // The configured default is sent even if invalid: a made-up ID could be another store's.
    sanitise(payer.tag("store").as_deref().filter(is_id).unwrap_or(&shop.store), STORE_MAX)
}

impl Shop {
    pub(super) fn notify_url(&self, call: &ProviderCall<'_>) -> String {
        format!("{}/{}", self.callbacks, encode_operation(call.id))
    }
}

/// The description that the payer sees: the tags `subject` and `subject2`, or the shop's default.
pub(super) fn subject(shop: &Shop, call: &ProviderCall<'_>, payer: &PayerDetails<'_>) -> String {
    let usual = || shop.subject.replace("{out_trade_no}", call.out_trade_no.as_str());
    sanitise(&payer.subject().unwrap_or_else(usual), SUBJECT_MAX)
}

/// Replaces the characters that WeChat Pay rejects, and truncates the text to `max` bytes.
pub(super) fn sanitise(text: &str, max: usize) -> String {
    let mut clean: String = text.chars().map(safe_char).collect();
    clean.truncate(clean.floor_char_boundary(max));
    clean
}

/// WeChat Pay rejects four-byte characters, such as emoji.
fn safe_char(character: char) -> char {
    if character.len_utf8() > 3 || character.is_control() { '?' } else { character }
}

/// Formats a time as RFC 3339 in UTC+8, rounded down to whole seconds.
fn rfc3339(unix_ms: u64) -> Result<String, Unsent> {
    beijing_time("%FT%T+08:00", unix_ms / 1000)
}

/// Builds a query for an ID that no payment can have, because charge IDs are longer.
pub(super) fn probe(account: &Account) -> Unsigned {
    let pay = if account.is_global { GLOBAL_PAY } else { PAY };
    Unsigned::get(format!("{pay}/out-trade-no/PAYSWITCHPROBE?mchid={}", account.mchid))
}

/// Builds the request that fetches the platform certificates.
pub fn certificates_request(account: &Account, now: HostTime, nonce: &[u8; 16]) -> HttpRequest {
    let path = match account.key.suite() {
        _ if account.is_global => "/v3/global/certificates",
        Suite::Rsa => "/v3/certificates",
        Suite::Sm2 => "/v3/certificates?algorithm_type=SM2",
    };
    signed(account, Unsigned::get(path.to_owned()), now, nonce)
}

pub(super) fn signed(
    account: &Account,
    call: Unsigned,
    now: HostTime,
    nonce: &[u8; 16],
) -> HttpRequest {
    let Unsigned { method, path, body } = call;
    let (timestamp, nonce) = (now.seconds(), HEXUPPER.encode(nonce));
    let message = format!("{method}\n{path}\n{timestamp}\n{nonce}\n{body}\n");
    let signature = account.key.sign(message.as_bytes());
    let scheme = match account.key.suite() {
        Suite::Rsa => "WECHATPAY2-SHA256-RSA2048",
        Suite::Sm2 => "WECHATPAY2-SM2-WITH-SM3",
    };
    let authorization = format!(
        "{scheme} mchid=\"{}\",nonce_str=\"{nonce}\",signature=\"{signature}\",\
         timestamp=\"{timestamp}\",serial_no=\"{}\"",
        account.mchid, account.serial
    );
    let mut headers = vec![
        ("authorization", authorization),
        ("accept", "application/json".to_owned()),
        ("user-agent", concat!("payswitch/", env!("CARGO_PKG_VERSION")).to_owned()),
    ];
    if !body.is_empty() {
        headers.push(("content-type", "application/json".to_owned()));
    }
    // This header selects the key that signs the response.
    if let Some(key) = account.platform.first() {
        headers.push(("wechatpay-serial", key.id.clone()));
    }
    HttpRequest { method, path, headers, body }
}
