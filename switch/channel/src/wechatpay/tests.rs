//! Tests the adapter against third-party vectors and the protocol's error codes.
//!
//! Cases that the vectors lack are signed here with the platform's test key.

mod accounts;
mod agreements;
mod global;
mod recurring;
mod requests;
mod responses;
mod shares;
mod signing;
mod sm2;
mod v2;

use super::request::{Unsigned, signed};
use super::*;
use crate::keys::Certificate;
use data_encoding::HEXUPPER;
use protocol::channel::{ChannelRequest, kind};
use protocol::code::Scene;
use protocol::id::{ChannelNo, MchId, OutTradeNo, ShortText};
use protocol::money::{Amount, Currency};
use serde_json::Value;
use std::net::Ipv4Addr;
use switch_contract::payer::PayerDetails;
use switch_contract::testing::content;
use switch_contract::{Operation, OperationId};

const MERCHANT_KEY: &[u8] = include_bytes!("vectors/wx_merchant_key.pem");
const MERCHANT_CERTIFICATE: &[u8] = include_bytes!("vectors/wx_merchant_cert.pem");
const PLATFORM_KEY: &[u8] = include_bytes!("vectors/wx_platform_key.pem");
const PLATFORM_PUBLIC: &[u8] = include_bytes!("vectors/wx_platform_pub.pem");
const PLATFORM_CERTIFICATE: &[u8] = include_bytes!("vectors/wx_platform_cert.pem");
const CODES: &str = include_str!("vectors/codes.txt");

fn vectors() -> Value {
    serde_json::from_str(include_str!("vectors/wechatpay_v3.json")).unwrap()
}

fn text<'a>(of: &'a Value, name: &str) -> &'a str {
    of[name].as_str().unwrap_or_else(|| panic!("no text {name}"))
}

fn seconds(of: &Value, name: &str) -> HostTime {
    let value = &of[name];
    HostTime(1000 * value.as_u64().unwrap_or_else(|| value.as_str().unwrap().parse().unwrap()))
}

fn nonce(of: &Value) -> [u8; 16] {
    HEXUPPER.decode(text(of, "nonce_str").as_bytes()).unwrap().try_into().unwrap()
}

/// The account of the vectors.
fn account(platform: Vec<PlatformKey>) -> Account {
    let vectors = vectors();
    let certificate = Certificate::from_pem(MERCHANT_CERTIFICATE).unwrap();
    assert_eq!(certificate.serial, text(&vectors, "merchant_serial_no"));
    let key = SigningKey::from_pem(MERCHANT_KEY).unwrap();
    assert!(key.matches(&certificate));
    assert!(!SigningKey::from_pem(PLATFORM_KEY).unwrap().matches(&certificate));
    let api_key = text(&vectors, "apiv3_key").as_bytes();
    Account::new("1900000109".into(), certificate.serial, key, api_key, platform).unwrap()
}

/// WeChat's public key and its certificate: both are valid while a merchant migrates.
fn platform() -> Vec<PlatformKey> {
    let vectors = vectors();
    let id = text(&vectors, "platform_public_key_id").to_owned();
    let certificate = PlatformKey::certificate(PLATFORM_CERTIFICATE).unwrap();
    assert_eq!(certificate.id, text(&vectors, "platform_serial_no"));
    vec![PlatformKey::public(id, PLATFORM_PUBLIC).unwrap(), certificate]
}

fn adapter(product: &'static Product) -> WechatPay {
    let shop = Shop {
        appid: "wxd678efh567hg6787".into(),
        store: "0001".into(),
        subject: "Order {out_trade_no}".into(),
        callbacks: "https://pay.example.com/notice/wechat".into(),
        access: "https://wechat.example.com".into(),
    };
    WechatPay::new(product, shop, vec![account(platform())])
}

/// A request of this kind for the charge and refund in the vectors.
fn call_of(kind: u8) -> ProviderCall<'static> {
    let refund = matches!(kind, kind::REFUND | kind::QUERY_REFUND);
    let parse_id = |text: &[u8]| ChannelNo::parse(text).unwrap();
    ProviderCall {
        id: OperationId {
            shard: 3,
            sequence: 7,
            operation: Operation::Charge,
            ordinal: 1,
            phase: switch_contract::Phase::Open,
        },
        request: ChannelRequest {
            kind,
            charge_no: parse_id(b"SW20260101000000000001"),
            refund_no: refund.then(|| parse_id(b"RF20260101000000000001")),
            amount: Amount::new(if refund { 30 } else { 100 }).unwrap(),
            currency: Currency::new(*b"CNY").unwrap(),
            time_expire_ms: 1_767_229_200_999,
        },
        account: "1900000109",
        grant: "",
        total: Amount::new(100).unwrap(),
        begun_ms: 1_767_225_600_000,
        charge_begun_ms: 1_767_225_600_000,
        freezes: false,
        store: None,
        receiver: None,
        method: Method::Micropay,
        scene: Scene::Pos,
        channel_ref: ShortText::EMPTY,
        reason: "",
        mch_id: MchId::parse(b"M1").unwrap(),
        out_trade_no: OutTradeNo::parse(b"till-7*42").unwrap(),
        payer: None,
        is_repeat: false,
    }
}

/// Payer details with a barcode, an openid or no token.
fn payer(method: Method, scene: Scene, kept: &[u8]) -> PayerDetails<'_> {
    let ip = Ipv4Addr::new(203, 0, 113, 9).to_ipv6_mapped().octets();
    PayerDetails::read(method, scene, ip, kept).unwrap()
}

fn request_of(
    adapter: &dyn Adapter,
    call: &ProviderCall<'_>,
    now: HostTime,
    nonce: &[u8; 16],
) -> HttpRequest {
    match adapter.request(call, now, nonce).unwrap() {
        Call::Send(request) => request,
        _ => panic!("WeChat Pay is always asked"),
    }
}
