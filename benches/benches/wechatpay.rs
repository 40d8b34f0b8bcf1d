//! Measures the CPU cost of a WeChat Pay barcode payment, and separately that of its one signature
//! and one verification. The bench `engine` measures the engine's share.

use criterion::{Criterion, criterion_group, criterion_main};
use protocol::channel::{ChannelRequest, ChannelStatus, charge_number, kind};
use protocol::code::{Method, Scene};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::money::{Amount, Currency};
use std::hint::black_box;
use switch::channel::keys::{SigningKey, VerifyingKey};
use switch::channel::wechatpay::{Account, BARCODE, PlatformKey, Shop, WechatPay};
use switch::channel::{Adapter, HostTime, HttpMessage, ProviderCall};
use switch::engine::input::{Operation, OperationId, Phase};
use switch::engine::payer::PayerDetails;

const MERCHANT: &[u8] =
    include_bytes!("../../switch/channel/src/wechatpay/vectors/wx_merchant_key.pem");
const PLATFORM: &[u8] =
    include_bytes!("../../switch/channel/src/wechatpay/vectors/wx_platform_key.pem");
const PUBLIC: &[u8] =
    include_bytes!("../../switch/channel/src/wechatpay/vectors/wx_platform_pub.pem");
const NOW: HostTime = HostTime(1_767_225_600_000);
/// The request's content as logged: no notify target, the payer's barcode, no device, no tags.
const CONTENT: &[u8] = b"\0\x12134567890123456789\0\0";

fn adapter() -> WechatPay {
    let platform = PlatformKey::public("PUB_KEY_ID_1".into(), PUBLIC).expect("a key");
    let key = SigningKey::from_pem(MERCHANT).expect("a key");
    let account = Account::new("1900000109".into(), "5A".into(), key, &[b'k'; 32], vec![platform]);
    let shop = Shop {
        appid: "wxd678efh567hg6787".into(),
        store: "001".into(),
        subject: "Order {out_trade_no}".into(),
        callbacks: String::new(),
        access: String::new(),
    };
    WechatPay::new(&BARCODE, shop, vec![account.expect("32 bytes")])
}

fn charge_call() -> ProviderCall<'static> {
    let amount = Amount::new(1_234).expect("positive");
    ProviderCall {
        method: Method::Micropay,
        scene: Scene::Pos,
        id: OperationId {
            shard: 3,
            sequence: 7,
            operation: Operation::Charge,
            ordinal: 1,
            phase: Phase::Open,
        },
        request: ChannelRequest {
            kind: kind::CHARGE,
            charge_no: charge_number(&[7; 16], 1),
            refund_no: None,
            amount,
            currency: Currency::new(*b"CNY").expect("letters"),
            time_expire_ms: NOW.0 + 600_000,
        },
        account: "1900000109",
        grant: "",
        total: amount,
        begun_ms: NOW.0,
        charge_begun_ms: NOW.0,
        freezes: false,
        store: None,
        receiver: None,
        channel_ref: ShortText::EMPTY,
        reason: "",
        mch_id: MchId::parse(b"M1").expect("valid"),
        out_trade_no: OutTradeNo::parse(b"till-1").expect("valid"),
        payer: PayerDetails::read(Method::Micropay, Scene::Pos, [0; 16], CONTENT),
        is_repeat: false,
    }
}

fn barcode_payment(criterion: &mut Criterion) {
    let (adapter, call, nonce) = (adapter(), charge_call(), [7; 16]);
    let charge_id = call.request.charge_no;
    let body = format!(
        r#"{{"appid":"wxd678efh567hg6787","mchid":"1900000109","out_trade_no":"{charge_id}","transaction_id":"4200002026010100000000000000","trade_type":"MICROPAY","trade_state":"SUCCESS","trade_state_desc":"","bank_type":"OTHERS","success_time":"2026-01-01T08:00:00+08:00","payer":{{"openid":"o1"}},"amount":{{"total":1234,"payer_total":1234,"currency":"CNY","payer_currency":"CNY"}}}}"#
    );
    let (time, signer) =
        (NOW.seconds().to_string(), SigningKey::from_pem(PLATFORM).expect("a key"));
    let message = format!("{time}\nn1\n{body}\n").into_bytes();
    let signature = signer.sign(&message);
    let headers = [
        ("Wechatpay-Timestamp", time.as_str()),
        ("Wechatpay-Nonce", "n1"),
        ("Wechatpay-Serial", "PUB_KEY_ID_1"),
        ("Wechatpay-Signature", &signature),
    ];
    let response = HttpMessage { status: 200, headers: &headers, body: body.as_bytes() };
    let mut group = criterion.benchmark_group("code payment");
    group.bench_function("request and answer", |bencher| {
        bencher.iter(|| {
            assert!(black_box(adapter.request(&call, NOW, &nonce)).is_ok());
            let outcome = adapter.response(&call, &response, NOW, &nonce);
            assert_eq!(outcome.status, ChannelStatus::Success);
        });
    });
    group.bench_function("signature alone", |bencher| bencher.iter(|| signer.sign(&message)));
    let verifier = VerifyingKey::from_pem(PUBLIC).expect("a key");
    group.bench_function("verification alone", |bencher| {
        bencher.iter(|| assert!(verifier.verifies(&message, &signature)));
    });
    group.finish();
}

criterion_group!(benches, barcode_payment);
criterion_main!(benches);
