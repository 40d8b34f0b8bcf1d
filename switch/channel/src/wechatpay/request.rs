//! Builds and signs requests to WeChat Pay.
//!
//! A reversal, a refund or a query has the same bytes on every retry, because it is derived from
//! the payment's record.

use super::{Account, Merchant, Shop, sharing};
use crate::encode_operation;
use crate::forwarded::Forwarded;
use crate::{HostTime, HttpRequest, Product, ProviderCall, Unsent};
use data_encoding::HEXUPPER;
use protocol::channel::kind;
use protocol::code::{Method, Scene};
use serde::Serialize;
use std::borrow::Cow;
use std::net::IpAddr;
use switch_contract::payer::PayerDetails;
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

/// The only currency of these products. Without a check an amount in another one would be
/// charged as fen.
pub(super) const CURRENCY: &str = "CNY";
const PAY: &str = "/v3/pay/transactions";
const PAY_AS_PARTNER: &str = "/v3/pay/partner/transactions";
const REFUNDS: &str = "/v3/refund/domestic/refunds";
/// The limit on an order's description, in bytes because WeChat Pay's documents give no unit.
const SUBJECT_MAX: usize = 127;
/// The maximum length of a device ID or of a promotion's `goods_tag`, in bytes.
const NAME_MAX: usize = 32;
/// The maximum lengths of a store ID and of a refund's reason, in bytes.
const STORE_MAX: usize = 64;
const REASON_MAX: usize = 80;

const LIMIT_PAY: &str = "to.wechatpay.limit_pay";
const FORWARDED: Forwarded = Forwarded {
    prefix: "to.wechatpay.",
    tags: &[(
        LIMIT_PAY,
        |limit| limit == b"no_credit",
        "tags: `to.wechatpay.limit_pay` must be `no_credit`",
    )],
};

/// How an order is paid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    /// The merchant scans the payer's barcode.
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
    match (payer.method, payer.scene) {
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
    limit_pay: Option<[Cow<'a, str>; 1]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payer: Option<Payer<'a>>,
    amount: ChargeAmount<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scene_info: Option<SceneInfo<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    settle_info: Option<SettleInfo>,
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
        store_info: Store,
    },
    Page {
        payer_client_ip: IpAddr,
        h5_info: H5Info<'a>,
    },
}

#[derive(Serialize)]
struct Store {
    /// The merchant's own ID for the store.
    out_id: String,
}

#[derive(Serialize)]
struct H5Info<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
}

#[derive(Serialize)]
struct Refund<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    sub_mchid: Option<&'a str>,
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
    if call.request.currency.as_str() != CURRENCY {
        return Err(Unsent::Unsupported("the currency is not CNY"));
    }
    let pay = if merchant.sub_mchid.is_some() { PAY_AS_PARTNER } else { PAY };
    let charge_id = call.request.charge_no.as_str();
    let order = format!("{pay}/out-trade-no/{charge_id}");
    Ok(match call.request.kind {
        kind::CHARGE => return charge(product, shop, merchant, call, pay),
        kind::QUERY => Unsigned::get(match merchant.sub_mchid {
            Some(sub) => format!("{order}?sp_mchid={}&sub_mchid={sub}", merchant.mchid),
            None => format!("{order}?mchid={}", merchant.mchid),
        }),
        kind::REVERSE if product.contract.rules.offers => {
            Unsigned::post(format!("{order}/close"), &CallerIds::of(merchant, None))
        }
        kind::REVERSE => Unsigned::post(
            format!("{order}/reverse"),
            &CallerIds::of(merchant, Some(merchant.appid)),
        ),
        kind::REFUND | kind::QUERY_REFUND => return refund(merchant, call),
        _ if call.is_sharing() => return sharing::request(merchant, call),
        _ => return Err(Unsent::Unsupported("unsupported operation")),
    })
}

fn refund(merchant: &Merchant<'_>, call: &ProviderCall<'_>) -> Result<Unsigned, Unsent> {
    let request = &call.request;
    let refund_id =
        request.refund_no.as_ref().ok_or(Unsent::Unsupported("the refund has no ID"))?;
    if request.kind == kind::QUERY_REFUND {
        let sub = merchant.sub_mchid.map(|sub| format!("?sub_mchid={sub}")).unwrap_or_default();
        return Ok(Unsigned::get(format!("{REFUNDS}/{refund_id}{sub}")));
    }
    let (refund, total) = (request.amount.minor(), call.total.minor());
    let body = Refund {
        sub_mchid: merchant.sub_mchid,
        out_trade_no: request.charge_no.as_str(),
        out_refund_no: refund_id.as_str(),
        reason: sanitise(call.reason, REASON_MAX),
        amount: RefundAmount { refund, total, currency: CURRENCY },
    };
    Ok(Unsigned::post(REFUNDS.to_owned(), &body))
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
    let order = Order {
        who: CallerIds::of(merchant, Some(merchant.appid)),
        description: subject(shop, call, payer),
        out_trade_no: call.request.charge_no.as_str(),
        time_expire: if is_till { None } else { Some(rfc3339(call.request.time_expire_ms)?) },
        attach: call.out_trade_no.as_str(),
        notify_url: (!is_till).then(|| format!("{}/{}", shop.callbacks, encode_operation(call.id))),
        goods_tag: payer
            .tag("goods_tag")
            .filter(|tag| tag.len() <= NAME_MAX)
            .map(|tag| sanitise(&tag, NAME_MAX)),
        limit_pay: payer.tag(LIMIT_PAY).map(|limit| [limit]),
        payer: identity(flow, merchant, payer),
        amount: ChargeAmount { total: call.request.amount.minor(), currency: CURRENCY },
        scene_info: scene(flow, shop, payer)?,
        settle_info: call.freezes.then_some(SettleInfo { profit_sharing: true }),
    };
    Ok(Unsigned::post(format!("{pay}/{}", flow.path()), &order))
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

fn scene<'a>(
    flow: Flow,
    shop: &'a Shop,
    payer: &PayerDetails<'a>,
) -> Result<Option<SceneInfo<'a>>, Unsent> {
    match flow {
        Flow::Codepay => Ok(Some(SceneInfo::Till {
            device_id: Some(payer.device_id).filter(|id| (1..=NAME_MAX).contains(&id.len())),
            device_ip: payer.tag("till_ip").and_then(|ip| ip.parse().ok()),
            store_info: Store { out_id: store_id(shop, payer) },
        })),
        Flow::H5 => {
            let ip = payer
                .client_ip
                .ok_or(Unsent::Unsupported("the payer's IP address (client_ip) is missing"))?;
            let payer_client_ip = ip.to_canonical();
            Ok(Some(SceneInfo::Page { payer_client_ip, h5_info: H5Info { kind: "Wap" } }))
        }
        Flow::Native | Flow::App | Flow::Jsapi => Ok(None),
    }
}

/// The store ID is required and must be alphanumeric, but the tag is often a store's name.
fn store_id(shop: &Shop, payer: &PayerDetails<'_>) -> String {
    let is_id = |it: &&str| {
        (1..=STORE_MAX).contains(&it.len()) && it.bytes().all(|it| it.is_ascii_alphanumeric())
    };
    // The configured default is sent even if invalid: a made-up ID could be another store's.
    sanitise(payer.tag("store").as_deref().filter(is_id).unwrap_or(&shop.store), STORE_MAX)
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
pub(super) fn rfc3339(unix_ms: u64) -> Result<String, Unsent> {
    let error = Unsent::Unsupported("the payment's expiry is out of range");
    let offset = UtcOffset::from_hms(8, 0, 0).map_err(|_| error)?;
    let instant = OffsetDateTime::from_unix_timestamp((unix_ms / 1000) as i64);
    instant.ok().and_then(|at| at.to_offset(offset).format(&Rfc3339).ok()).ok_or(error)
}

/// Builds a query for an ID that no payment can have, because charge IDs are longer.
pub(super) fn probe(mchid: &str) -> Unsigned {
    Unsigned::get(format!("{PAY}/out-trade-no/PAYSWITCHPROBE?mchid={mchid}"))
}

/// Builds the request that fetches the platform certificates.
pub fn certificates_request(account: &Account, now: HostTime, nonce: &[u8; 16]) -> HttpRequest {
    signed(account, Unsigned::get("/v3/certificates".to_owned()), now, nonce)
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
    let authorization = format!(
        "WECHATPAY2-SHA256-RSA2048 mchid=\"{}\",nonce_str=\"{nonce}\",signature=\"{signature}\",\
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
