//! Tests the adapter against third-party vectors and the protocol's error codes.
//!
//! Cases that the vectors lack are signed here with Alipay's test key.

mod accounts;
mod agreements;
mod callbacks;
mod certificates;
mod requests;
mod responses;
mod service_provider;
mod shares;
mod signing;
mod sm2;

use super::*;
use crate::keys::{SigningKey, VerifyingKey};
use crate::{FileError, KeysFile, Loaded};
use protocol::channel::{ChannelRequest, ChannelStatus, kind};
use protocol::id::{ChannelNo, MchId, OutTradeNo, ShortText};
use protocol::money::{Amount, Currency};
use serde_json::{Value, json};
use std::path::Path;
use switch_contract::{Operation, OperationId, Phase};

const APP_ID: &str = "2021000000000001";
const CHARGE_NO: &str = "SW20260101000000000011";
const REFUND_NO: &str = "RF20260101000000000011";
const TRADE_NO: &str = "2026010122001004010000000001";
const PAYER_BARCODE: &str = "28763443825664394";
/// The time of the vectors: 2026-01-01 08:00:00 in Beijing.
const NOW: HostTime = HostTime(1_767_225_600_000);
/// A time at which the certificates are valid.
const CERTIFIED_S: i64 = 1_800_000_000;

const APP_KEY: &str = include_str!("vectors/ali_app_key.pem");
const APP_PUBLIC: &str = include_str!("vectors/ali_app_pub.pem");
const ALIPAY_KEY: &str = include_str!("vectors/ali_platform_key.pem");
const ALIPAY_PUBLIC: &str = include_str!("vectors/ali_platform_pub.pem");
const ROOT: &str = include_str!("vectors/ali_root_cert.pem");
const FILES: [(&str, &str); 7] = [
    ("app_key.pem", APP_KEY),
    ("app_key_pkcs1.pem", include_str!("vectors/ali_app_key_pkcs1.pem")),
    ("app_pub.pem", APP_PUBLIC),
    ("app.crt", include_str!("vectors/ali_app_cert.pem")),
    ("alipay_pub.pem", ALIPAY_PUBLIC),
    ("alipay.crt", include_str!("vectors/ali_platform_cert.pem")),
    ("root.crt", ROOT),
];

const WITH_PUBLIC_KEY: &str = r#"
[[accounts]]
app_id = "2021000000000001"
key = "app_key.pem"
alipay_key = "alipay_pub.pem"
"#;

const WITH_CERTIFICATES: &str = r#"
[[accounts]]
app_id = "2021000000000001"
key = "app_key.pem"
certificate = "app.crt"
root = "root.crt"
alipay_certificates = ["alipay.crt"]
"#;

fn vectors(group: &str) -> Value {
    let mut all: Value = serde_json::from_str(include_str!("vectors/alipay.json")).unwrap();
    all[group].take()
}

fn vector(group: &str, name: &str) -> Value {
    vectors(group).as_array().unwrap().iter().find(|it| it["name"] == name).unwrap().clone()
}

fn text<'a>(of: &'a Value, name: &str) -> &'a str {
    of[name].as_str().unwrap_or_else(|| panic!("no text {name}"))
}

/// Loads a keys file beside the files of the vectors and `more`.
fn load(
    product: &'static Product,
    keys: &str,
    more: &[(&str, &str)],
    now_s: i64,
) -> Result<Loaded, FileError> {
    let files = more.iter().copied().chain(FILES).chain([("alipay.toml", keys)]);
    let files: Vec<(&str, Vec<u8>)> = files.map(|(name, text)| (name, text.into())).collect();
    let (callbacks, access) = ("https://pay.example.com/notice/ali", "https://alipay.example.com");
    let file = KeysFile { path: Path::new("alipay.toml"), callbacks, access, now_s, files: &files };
    (PROVIDER.load)(product, &file)
}

fn adapter(product: &'static Product, keys: &str) -> Box<dyn Adapter> {
    let loaded = load(product, keys, &[], CERTIFIED_S).unwrap();
    assert_eq!(loaded.broken, []);
    loaded.adapter
}

/// Returns a request of this kind for the charge and refund in the vectors.
fn call(kind: u8) -> ProviderCall<'static> {
    let refund = matches!(kind, kind::REFUND | kind::QUERY_REFUND);
    let (operation, phase) = (Operation::Charge, Phase::Open);
    ProviderCall {
        id: OperationId { shard: 3, sequence: 7, operation, ordinal: 1, phase },
        request: ChannelRequest {
            kind,
            charge_no: id_of(CHARGE_NO),
            refund_no: refund.then(|| id_of(REFUND_NO)),
            amount: Amount::new(if refund { 30 } else { 88 }).unwrap(),
            currency: Currency::new(*b"CNY").unwrap(),
            time_expire_ms: NOW.0 + 1_800_999,
        },
        account: APP_ID,
        grant: "",
        total: Amount::new(88).unwrap(),
        begun_ms: NOW.0,
        charge_begun_ms: NOW.0,
        freezes: false,
        store: None,
        receiver: None,
        method: Method::Micropay,
        scene: protocol::code::Scene::Pos,
        channel_ref: ShortText::EMPTY,
        reason: "",
        mch_id: MchId::parse(b"M1").unwrap(),
        out_trade_no: OutTradeNo::parse(b"till-7*42").unwrap(),
        payer: None,
        is_repeat: false,
    }
}

fn id_of(text: &str) -> ChannelNo {
    ChannelNo::parse(text.as_bytes()).unwrap()
}

fn message(body: &[u8]) -> HttpMessage<'_> {
    HttpMessage { status: 200, headers: &[], body }
}

fn signed_by_alipay(text: &str) -> String {
    SigningKey::from_pem(ALIPAY_KEY.as_bytes()).unwrap().sign(text.as_bytes())
}

/// Builds Alipay's signed response to a method.
fn envelope(method: &str, content: &Value) -> String {
    let (name, sign) = (method.replace('.', "_"), signed_by_alipay(&content.to_string()));
    format!(r#"{{"{name}_response":{content},"sign":"{sign}"}}"#)
}

fn rejection(code: &str, sub_code: &str) -> Value {
    json!({ "code": code, "msg": "Failed", "sub_code": sub_code, "sub_msg": "失败" })
}
