//! Tests the global API: where its accounts, requests and responses differ from the mainland's.

use super::responses::{NOW, Recorded};
use super::*;
use crate::stored::{Bundle, PATH, SharedSettings};
use crate::{FileError, KeysFile, Loaded};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use protocol::channel::ChannelStatus::{self, *};
use serde_json::json;
use std::path::Path;
use switch_contract::{Evidence, StoreProfile};

const CHARGE: &str = "SW20260101000000000001";
const REFUND: &str = "RF20260101000000000001";
const SUB: &str = "1900000109/20/wxsub";
const CODES: &str = "order_not_found = 'NO_ORDER'\nrefund_not_found = 'NO_REFUND'";
const TOKEN: &str = "134567890123456789";

fn entry(mchid: &str, more: &str) -> String {
    let id = text(&vectors(), "platform_public_key_id").to_owned();
    format!(
        "\n[[accounts]]\nmchid = '{mchid}'\ncertificate = 'cert'\nkey = 'key'\napi_key = 'v3'\n\
         platform = [{{ id = '{id}', key = 'pub' }}]\n{more}"
    )
}

fn load_from(product: &'static Product, files: &dyn crate::Files) -> Result<Loaded, FileError> {
    let now_s = Certificate::from_pem(MERCHANT_CERTIFICATE).unwrap().not_before_s;
    let (path, callbacks) = (Path::new(PATH), "https://pay.example.com");
    (PROVIDER.load)(product, &KeysFile { path, callbacks, access: "", now_s, files })
}

/// Loads a file with the global account of the vectors and a mainland account.
fn load(product: &'static Product, shared: &str, own: &str) -> Result<Loaded, FileError> {
    let global = entry("1900000109", &format!("global = true\n{own}"));
    let file = format!("appid = 'wx1'\nstore = '7'\n{shared}{global}{}", entry("5", ""));
    let api_key = text(&vectors(), "apiv3_key").to_owned();
    let files = [
        (PATH, file.as_bytes()),
        ("cert", MERCHANT_CERTIFICATE),
        ("key", MERCHANT_KEY),
        ("v3", api_key.as_bytes()),
        ("pub", PLATFORM_PUBLIC),
    ];
    load_from(product, &Vec::from_iter(files.map(|(name, it)| (name, it.to_vec()))))
}

/// The adapter as a link holds it: copied account by account.
fn global(product: &'static Product, shared: &str) -> Box<dyn Adapter> {
    let loaded = load(product, shared, "appids = { app = 'wxapp' }").unwrap().adapter;
    loaded.with_accounts(&[]).with_accounts(&[("1900000109", &*loaded)])
}

fn currency(code: &[u8; 3]) -> Currency {
    Currency::new(*code).unwrap()
}

fn hkd(kind: u8) -> ProviderCall<'static> {
    let mut call = call_of(kind);
    call.request.currency = currency(b"HKD");
    call
}

fn store(name: &str, address: &str) -> StoreProfile {
    StoreProfile { mcc: "5812".into(), name: name.into(), address: address.into() }
}

fn sent(product: &'static Product, call: &ProviderCall<'_>) -> (String, Value) {
    let request = request_of(&*global(product, ""), call, NOW, &[0; 16]);
    let path = request.path.strip_prefix("/v3/global").unwrap();
    (format!("{} {path}", request.method), serde_json::from_str(&request.body).unwrap_or_default())
}

fn reply(
    adapter: &dyn Adapter,
    call: &ProviderCall<'_>,
    status: u16,
    body: &Value,
) -> ProviderReply {
    Recorded::signed(status, &body.to_string()).view(|it| adapter.response(call, it, NOW, &[0; 16]))
}

#[test]
fn a_refund_query_has_the_message_of_the_official_sdk() {
    let key = SigningKey::from_pem(MERCHANT_KEY).unwrap();
    let sign = |path: &str, nonce: &str| {
        key.sign(format!("GET\n{path}\n1767225600\n{nonce}\n\n").as_bytes())
    };
    let request = request_of(
        &*global(&GLOBAL_ORDER, ""),
        &hkd(kind::QUERY_REFUND),
        HostTime(1_767_225_600_000),
        &[0; 16],
    );
    // The vector's refund ID and nonce are shorter than ours can be.
    let vector = sign(&request.path.replace(REFUND, "R1"), "n1");
    assert!(vector.starts_with("ByTQoFYuyE/inKNg/7eIDi2sTj3kX9NL"), "{}", request.path);
    assert!(request.headers[0].1.contains(&sign(&request.path, &"0".repeat(32))));
}

#[test]
fn a_product_serves_only_accounts_of_its_kind() {
    for (product, own, other, prefix) in
        [(&GLOBAL_BARCODE, "1900000109", "5", "/v3/global"), (&ORDER, "5", "1900000109", "/v3")]
    {
        let Loaded { adapter, other_kind, broken, .. } = load(product, CODES, "").unwrap();
        assert_eq!((adapter.accounts(), other_kind), (vec![own.into()], vec![other.into()]));
        assert!(broken.is_empty());
        let call = ProviderCall { account: other, ..call_of(kind::QUERY) };
        assert_eq!(adapter.request(&call, NOW, &[0; 16]).err(), Some(Unsent::NoKeys));
        let keys = adapter.keys_request(own, NOW, &[0; 16]).unwrap();
        assert_eq!(keys.path, format!("{prefix}/certificates"));
        let probe = adapter.probe(own, NOW, &[0; 16]).unwrap();
        assert_eq!(probe.path.starts_with("/v3/global/transactions/"), product.is_global());
        assert_eq!(adapter.bills().is_none(), product.is_global());
    }
}

#[test]
fn stored_keys_keep_their_kind() {
    let pem = |bytes| std::str::from_utf8(bytes).unwrap();
    let fields = [
        ("certificate", pem(MERCHANT_CERTIFICATE)),
        ("key", pem(MERCHANT_KEY)),
        ("api_key", "0123456789abcdef0123456789abcdef"),
        ("appid", "wx1"),
        ("global", "true"),
    ];
    let keys = Bundle::from_iter(fields.map(|(name, text)| (name.into(), text.into())));
    let files = &vec![(PATH, b"store = '1'".to_vec())];
    let file = KeysFile { path: Path::new(PATH), callbacks: "", access: "", now_s: 0, files };
    let files = keys.files("wechatpay", "19", &SharedSettings::read(&file).unwrap());
    assert_eq!(load_from(&GLOBAL_ORDER, &files).unwrap().adapter.accounts(), ["19"]);
    assert_eq!(load_from(&ORDER, &files).unwrap().other_kind, ["19"]);
    let check = |name: &str, text: &str| {
        let changed = keys.with(&Bundle::from_iter([(name.into(), text.into())]));
        changed.check("wechatpay", "19", 1_900_000_000).is_ok()
    };
    assert!(check("appid", "wx2") && !check("api_key", "short") && !check("global", "yes"));
}

#[test]
fn settings_that_would_need_a_guess_are_rejected() {
    for (shared, own, expected) in [
        ("order_not_found = 'SYSTEM_ERROR'", "", "order_not_found"),
        ("refund_not_found = 'PARAM_ERROR'", "", "refund_not_found"),
        ("order_not_found = 'OPENID_NOT_EXIST'", "", "order_not_found"),
        ("refund_not_found = 'TRADE_OVERDUE'", "", "refund_not_found"),
        ("order_not_found = ''", "", "order_not_found"),
        ("", "appids = { app = ['a', 'b'] }", "one appid"),
        ("", "appids = { page = 'a' }", "the same appid"),
    ] {
        let error = load(&GLOBAL_ORDER, shared, own).err().unwrap().message;
        assert!(error.contains(expected), "{error}");
    }
    let lacks =
        |product, shared| lacks_refund_not_found(&*load(product, shared, "").unwrap().adapter);
    assert!(lacks(&GLOBAL_ORDER, "") && !lacks(&GLOBAL_ORDER, CODES) && !lacks(&ORDER, ""));
}

#[test]
fn charges_have_only_the_fields_that_the_global_api_defines() {
    let (full, bare) = (store("茶🍵", "1 Queen's Road"), store("Tea", ""));
    let info = json!({"id": "7", "name": "茶?", "address": "1 Queen's Road"});
    let charge = |product, store, method, scene, token, tags: &[_]| {
        let kept = content(token, "", tags);
        let payer = Some(payer(method, scene, &kept));
        sent(product, &ProviderCall { payer, store: Some(store), ..hkd(kind::CHARGE) })
    };
    let barcode = |store| charge(&GLOBAL_BARCODE, store, Method::Micropay, Scene::Pos, TOKEN, &[]);
    let expected = json!({
        "appid": "wx1", "mchid": "1900000109", "description": "Order till-7*42",
        "out_trade_no": CHARGE, "attach": "till-7*42", "payer": {"auth_code": TOKEN},
        "amount": {"total": 100, "currency": "HKD"},
        "trade_type": "MICROPAY", "merchant_category_code": "5812",
    });
    assert_eq!(barcode(&bare), ("POST /micropay/transactions/pay".into(), expected));
    assert_eq!(barcode(&full).1["scene_info"], json!({"store_info": info}));
    let h5 = json!({"payer_client_ip": "203.0.113.9", "store_info": info});
    for (method, scene, token, name, scene_info) in [
        (Method::QrCode, Scene::Web, "", "native", Value::Null),
        (Method::Wallet, Scene::App, "", "app", Value::Null),
        (Method::Wallet, Scene::Web, "openid", "jsapi", Value::Null),
        (Method::Wallet, Scene::Web, "", "mweb", h5),
    ] {
        let tags = [("to.wechatpay.limit_pay", "no_credit")];
        let (path, body) = charge(&GLOBAL_ORDER, &full, method, scene, token, &tags);
        assert_eq!(path, format!("POST /transactions/{name}"));
        assert_eq!(body["trade_type"], name.to_uppercase());
        assert_eq!((&body["limit_pay"], &body["scene_info"]), (&json!("no_credit"), &scene_info));
    }
}

#[test]
fn a_sale_needs_a_known_unit_an_mcc_and_for_h5_a_location() {
    let (kept, bare) = (content("", "", &[]), store("Tea", ""));
    let adapter = global(&GLOBAL_ORDER, "");
    for (code, store, method, expected) in [
        (b"CNY", Some(&bare), Method::QrCode, None),
        (b"JPY", Some(&bare), Method::QrCode, None),
        (b"KRW", Some(&bare), Method::QrCode, Some("currency")),
        (b"KWD", Some(&bare), Method::QrCode, Some("currency")),
        (b"XXX", Some(&bare), Method::QrCode, Some("currency")),
        (b"HKD", None, Method::QrCode, Some("mch_id")),
        (b"HKD", Some(&bare), Method::Wallet, Some("scene")),
    ] {
        let payer = Some(payer(method, Scene::Web, &kept));
        let check = GLOBAL_ORDER.sale_check().unwrap();
        let fault = check(currency(code), store.map(|it| it.borrowed()), payer.as_ref()).err();
        assert_eq!(fault.map(|it| it.split_once(": ").unwrap().0), expected);
        let mut call = ProviderCall { payer, store, ..call_of(kind::CHARGE) };
        call.request.currency = currency(code);
        assert_eq!(adapter.request(&call, NOW, &[0; 16]).err(), fault.map(Unsent::Unsupported));
    }
    let payer = Some(payer(Method::QrCode, Scene::Web, &kept));
    let frozen = ProviderCall { payer, store: Some(&bare), freezes: true, ..hkd(kind::CHARGE) };
    for call in [frozen, hkd(kind::FINISH)] {
        assert!(adapter.request(&call, NOW, &[0; 16]).is_err(), "no profit sharing");
    }
}

#[test]
fn an_amount_in_yen_is_sent_unscaled() {
    let (kept, store) = (content("", "", &[]), store("Tea", ""));
    let payer = Some(payer(Method::QrCode, Scene::Web, &kept));
    let mut call = ProviderCall { payer, store: Some(&store), ..call_of(kind::CHARGE) };
    call.request.currency = currency(b"JPY");
    assert_eq!(sent(&GLOBAL_ORDER, &call).1["amount"], json!({"total": 100, "currency": "JPY"}));
}

#[test]
fn later_requests_name_the_sub_merchant_and_only_a_refund_an_appid() {
    let of_sub = |product, kind| {
        let (method, scene) = (Method::Wallet, Scene::App);
        sent(product, &ProviderCall { account: SUB, method, scene, ..hkd(kind) })
    };
    let (order, ids) =
        (format!("transactions/out-trade-no/{CHARGE}"), "sp_mchid=1900000109&sub_mchid=20");
    let body = json!({"sp_mchid": "1900000109", "sub_mchid": "20"});
    assert_eq!(of_sub(&GLOBAL_BARCODE, kind::QUERY).0, format!("GET /{order}?{ids}"));
    let refund_query = format!("GET /refunds/out-refund-no/{REFUND}?{ids}");
    assert_eq!(of_sub(&GLOBAL_ORDER, kind::QUERY_REFUND).0, refund_query);
    assert_eq!(
        of_sub(&GLOBAL_ORDER, kind::REVERSE),
        (format!("POST /{order}/close"), body.clone())
    );
    let reversal = (format!("POST /micropay/{order}/reverse"), body);
    assert_eq!(of_sub(&GLOBAL_BARCODE, kind::REVERSE), reversal);
    let refund = json!({
        "sp_appid": "wxapp", "sp_mchid": "1900000109", "sub_mchid": "20", "out_trade_no": CHARGE,
        "out_refund_no": REFUND, "amount": {"refund": 30, "total": 100, "currency": "HKD"},
    });
    assert_eq!(of_sub(&GLOBAL_ORDER, kind::REFUND), ("POST /refunds".into(), refund));
}

#[test]
fn offers_use_mweb_url_and_name_the_institution() {
    let (adapter, kept) = (global(&GLOBAL_ORDER, ""), content("", "", &[]));
    let offer = |scene, body| {
        let payer = Some(payer(Method::Wallet, scene, &kept));
        let call = ProviderCall { account: SUB, payer, ..hkd(kind::CHARGE) };
        reply(&*adapter, &call, 200, &body).offer.unwrap().text
    };
    assert_eq!(offer(Scene::Web, json!({"mweb_url": "https://x"})), "https://x");
    assert!(offer(Scene::App, json!({"prepay_id": "p"})).contains(r#""partnerid":"1900000109""#));
}

#[test]
fn only_the_orders_amount_and_currency_count() {
    let adapter = global(&GLOBAL_BARCODE, "");
    let paid = |call: &ProviderCall<'_>, amount| {
        let body =
            json!({"id": "42", "out_trade_no": CHARGE, "trade_state": "SUCCESS", "amount": amount});
        reply(&*adapter, call, 200, &body)
    };
    let charge = hkd(kind::CHARGE);
    let in_yuan = json!({"total": 100, "payer_total": 91, "payer_currency": "CNY"});
    let it = paid(&charge, in_yuan.clone());
    assert_eq!(
        (it.status, it.amount, it.currency, it.discount),
        (Success, 100, currency(b"HKD"), None)
    );
    assert_eq!(it.channel_ref.as_str(), "42");
    assert!(
        paid(&charge, json!({"total": 100, "payer_total": 91, "payer_currency": "HKD"}))
            .discount
            .is_some()
    );
    assert_eq!(
        paid(&call_of(kind::CHARGE), json!({"total": 100, "payer_total": 91})).discount,
        None
    );
    assert_eq!(paid(&charge, json!({"total": 100, "currency": "USD"})).currency, currency(b"USD"));
    let mut restore = call_of(kind::QUERY);
    restore.request.time_expire_ms = 0;
    assert_eq!(paid(&restore, in_yuan).status, Unavailable, "its currency is unknown");
    assert_eq!(paid(&restore, json!({"total": 100, "currency": "HKD"})).currency, currency(b"HKD"));
}

#[test]
fn a_refund_is_only_accepted_until_a_query_reports_its_status() {
    let adapter = global(&GLOBAL_ORDER, "");
    let mut body = json!({"id": "50", "out_refund_no": REFUND, "amount": {"refund": 30}});
    let read = |kind, body: &Value| reply(&*adapter, &hkd(kind), 200, body);
    assert_eq!((read(kind::REFUND, &body).status, read(kind::REFUND, &body).amount), (Pending, 0));
    assert_eq!(read(kind::QUERY_REFUND, &body).status, Unavailable);
    body["out_trade_no"] = CHARGE.into();
    for (status, expected) in
        [("SUCCESS", Success), ("REFUNDCLOSE", Declined), ("ABNORMAL", Pending)]
    {
        body["status"] = status.into();
        let it = read(kind::QUERY_REFUND, &body);
        assert_eq!(
            (it.status, it.currency, it.channel_ref.as_str()),
            (expected, currency(b"HKD"), "50")
        );
    }
    body["out_refund_no"] = "other".into();
    assert_eq!(read(kind::REFUND, &body).status, Unavailable);
}

#[test]
fn only_listed_and_configured_codes_decide() {
    let (unset, set) = (global(&GLOBAL_BARCODE, ""), global(&GLOBAL_BARCODE, CODES));
    let cases: [(_, _, _, _, ChannelStatus); 22] = [
        (&set, kind::CHARGE, 400, "AUTH_CODE_INVALID", Declined),
        (&set, kind::CHARGE, 400, "AUTHCODE_INVALID", Declined),
        (&set, kind::CHARGE, 400, "AUTHCODEEXPIRE", Declined),
        (&set, kind::CHARGE, 403, "NOTENOUGH", Declined),
        (&set, kind::QUERY, 403, "NOTENOUGH", Unavailable),
        (&set, kind::CHARGE, 429, "FREQUENCY_LIMITED", Unavailable),
        (&set, kind::CHARGE, 404, "NO_ORDER", Unavailable),
        (&set, kind::REFUND, 400, "TRADE_OVERDUE", Declined),
        (&set, kind::REFUND, 404, "RESOURCE_NOT_EXISTS", Unavailable),
        (&set, kind::REVERSE, 400, "INVALID_REQUEST", Unavailable),
        (&set, kind::QUERY, 404, "NO_ORDER", NotFound),
        (&set, kind::QUERY, 500, "NO_ORDER", Unavailable),
        (&set, kind::QUERY, 404, "NO_REFUND", Unavailable),
        (&set, kind::QUERY_REFUND, 404, "NO_REFUND", NotFound),
        (&set, kind::QUERY_REFUND, 404, "NO_ORDER", Unavailable),
        (&set, kind::QUERY, 404, "ORDERNOTEXIST", Unavailable),
        (&unset, kind::QUERY, 404, "ORDERNOTEXIST", NotFound),
        (&unset, kind::QUERY, 404, "ORDER_NOT_EXIST", NotFound),
        (&unset, kind::QUERY, 500, "ORDERNOTEXIST", Unavailable),
        (&unset, kind::REVERSE, 404, "ORDERNOTEXIST", Unavailable),
        (&unset, kind::QUERY_REFUND, 404, "ORDERNOTEXIST", Unavailable),
        (&unset, kind::QUERY_REFUND, 404, "RESOURCE_NOT_EXISTS", Unavailable),
    ];
    for (adapter, kind, status, code, expected) in cases {
        let it = reply(&**adapter, &hkd(kind), status, &json!({"code": code}));
        assert_eq!((it.status, it.unprocessed), (expected, false), "{kind} {code}");
    }
    let low = reply(&*set, &hkd(kind::REFUND), 403, &json!({"code": "NOT_ENOUGH"}));
    assert!(low.unprocessed && low.advice.unwrap().contains("a top-up does not help"));
}

/// Without this detail, every reversal would wait until no charge can be in transit.
#[test]
fn a_query_shows_that_a_known_barcode_payment_is_revoked() {
    let adapter = global(&GLOBAL_BARCODE, "");
    for (kind, state, expected) in [
        (kind::QUERY, "USERPAYING", (Unavailable, Evidence::FOUND)),
        (kind::QUERY, "REVOKED", (Reversed, Evidence::REVOKED)),
        (kind::QUERY, "CLOSED", (Reversed, Evidence::REVOKED)),
        (kind::CHARGE, "REVOKED", (Reversed, 0)),
        (kind::QUERY, "UNLISTED", (Unavailable, 0)),
    ] {
        let body = json!({"out_trade_no": CHARGE, "trade_state": state});
        let it = reply(&*adapter, &hkd(kind), 200, &body);
        assert_eq!((it.status, it.detail), expected, "{kind} {state}");
    }
}

/// Reads a callback that has no `original_type`.
fn callback(event_type: &str, content: &Value) -> Result<crate::Callback, crate::Unverified> {
    let key = UnboundKey::new(&AES_256_GCM, text(&vectors(), "apiv3_key").as_bytes()).unwrap();
    let (nonce, mut sealed) = ("0123456789ab", content.to_string().into_bytes());
    let once = Nonce::try_assume_unique_for_key(nonce.as_bytes()).unwrap();
    LessSafeKey::new(key).seal_in_place_append_tag(once, Aad::empty(), &mut sealed).unwrap();
    let body = json!({"event_type": event_type, "resource": {
        "algorithm": "AEAD_AES_256_GCM", "nonce": nonce,
        "ciphertext": data_encoding::BASE64.encode(&sealed),
    }});
    Recorded::signed(200, &body.to_string()).view(|it| global(&GLOBAL_ORDER, "").callback(it, NOW))
}

#[test]
fn a_payment_callback_needs_its_currency_and_a_listed_state() {
    let paid = json!({
        "sp_mchid": "1900000109", "sub_mchid": "20", "out_trade_no": CHARGE,
        "trade_state": "SUCCESS",
        "amount": {"total": 100, "currency": "HKD", "payer_total": 91, "payer_currency": "CNY"},
    });
    let with = |name: &str, value: Value| {
        let mut content = paid.clone();
        content[name] = value;
        callback("TRANSACTION.SUCCESS", &content)
    };
    for name in ["id", "transaction_id"] {
        let crate::Callback { account, outcome: it, .. } = with(name, "42".into()).unwrap();
        assert_eq!((&*account, it.channel_ref.as_str()), ("1900000109/20", "42"));
        assert_eq!(
            (it.status, it.amount, it.currency, it.discount),
            (Success, 100, currency(b"HKD"), None)
        );
    }
    for (name, value) in [
        ("amount", json!({"total": 100, "payer_currency": "CNY"})),
        ("trade_state", "UNLISTED".into()),
        ("sp_mchid", "5".into()),
    ] {
        assert_eq!(with(name, value).err(), Some(crate::Unverified::Unreadable), "{name}");
    }
    assert_eq!(callback("PAPAY.SIGN", &paid).err(), Some(crate::Unverified::Unreadable));
}

#[test]
fn a_refund_callback_needs_a_listed_status() {
    for (status, expected) in [
        ("SUCCESS".into(), Some((Success, 30))),
        ("CLOSED".into(), Some((Declined, 0))),
        ("REFUNDCLOSE".into(), Some((Declined, 0))),
        ("ABNORMAL".into(), Some((Pending, 0))),
        ("UNLISTED".into(), None),
        (Value::Null, None),
    ] {
        let content = json!({
            "mchid": "1900000109", "out_trade_no": CHARGE, "out_refund_no": REFUND,
            "refund_id": "50", "refund_status": status,
            "amount": {"refund": 30, "currency": "HKD", "payer_refund": 27, "payer_currency": "CNY"},
        });
        let outcome = callback("REFUND.SUCCESS", &content).ok().map(|it| it.outcome);
        assert_eq!(outcome.map(|it| (it.status, it.amount)), expected, "{status}");
    }
}
