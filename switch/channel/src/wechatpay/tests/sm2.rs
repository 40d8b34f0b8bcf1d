//! Tests accounts whose key is SM2.

use super::receivers::{ReceiverChange, ReceiverDetails};
use super::responses::{NOW, Recorded};
use super::*;
use crate::keys::tests as sm;
use crate::stored::Bundle;
use protocol::channel::ChannelStatus;
use serde_json::json;

const MCHID: &str = "1900000109";
const PAID: &str = r#"{"mchid":"1900000109","out_trade_no":"SW20260101000000000001",
    "trade_state":"SUCCESS","amount":{"total":100,"currency":"CNY"}}"#;

/// Returns an adapter with this private key, which has not downloaded its certificates.
fn with_key(key: &[u8], platform: Vec<PlatformKey>) -> WechatPay {
    let (key, api_key) = (SigningKey::from_pem(key).unwrap(), sm::API_KEY.as_bytes());
    let account = Account::new(MCHID.into(), "02".into(), key, api_key, platform).unwrap();
    WechatPay::new(&ORDER, adapter(&ORDER).shop, vec![account])
}

fn certified() -> Box<dyn Adapter> {
    let certificate = sealed("AEAD_SM4_GCM", sm::PROVIDER_CERTIFICATE);
    let list = json!({ "data": [{ "serial_no": "03", "encrypt_certificate": certificate }] });
    let fresh = with_key(sm::MERCHANT_KEY.as_bytes(), Vec::new());
    signed_with_sm2(&list.to_string()).view(|it| fresh.with_keys(MCHID, it, NOW)).unwrap()
}

fn sealed(algorithm: &str, text: &str) -> Value {
    json!({
        "original_type": "transaction", "algorithm": algorithm, "nonce": sm::NONCE,
        "associated_data": "a", "ciphertext": sm::seal("a", text),
    })
}

fn event(algorithm: &str) -> String {
    json!({ "resource": sealed(algorithm, PAID) }).to_string()
}

fn with_header(mut message: Recorded, name: &str, value: &str) -> Recorded {
    message.headers.insert(0, (name.into(), value.into()));
    message
}

fn signed_with_sm2(body: &str) -> Recorded {
    let signature = sm::sign(sm::PROVIDER_KEY, &format!("{}\nabc\n{body}\n", NOW.seconds()));
    let message = with_header(Recorded::signed(200, body), "wechatpay-signature", &signature);
    with_header(message, "wechatpay-serial", "03")
}

fn reports_payment(adapter: &dyn Adapter, callback: &Recorded) -> Result<bool, Unverified> {
    callback.view(|it| adapter.callback(it, NOW)).map(|it| it.reports_payment())
}

#[test]
fn a_request_names_the_scheme_and_has_an_sm2_signature() {
    let request = certified().keys_request(MCHID, NOW, &[0; 16]).unwrap();
    let path = "/v3/certificates?algorithm_type=SM2";
    assert_eq!(request.path, path);
    let header = &request.headers[0].1;
    assert!(header.starts_with("WECHATPAY2-SM2-WITH-SM3 mchid="), "{header}");
    let signature = header.split('"').nth(5).unwrap();
    let message = format!("GET\n{path}\n{}\n{}\n\n", NOW.seconds(), "0".repeat(32));
    assert!(sm::verifies(sm::MERCHANT_CERTIFICATE, &message, signature));
}

#[test]
fn the_named_key_selects_the_suite_and_a_query_replaces_a_callback_of_the_other() {
    let (adapter, body) = (certified(), event("AEAD_SM4_GCM"));
    let named = |it, scheme: &str| with_header(it, "wechatpay-signature-type", scheme);
    let genuine = named(signed_with_sm2(&body), "WECHATPAY2-SHA256-RSA2048");
    assert_eq!(reports_payment(&*adapter, &genuine), Ok(true));
    let rsa = named(Recorded::signed(200, &body), "WECHATPAY2-SHA256-RSA2048");
    assert_eq!(reports_payment(&*adapter, &rsa), Err(Unverified::UnknownKey));
    let rsa = with_header(rsa, "wechatpay-serial", "03");
    assert_eq!(reports_payment(&*adapter, &rsa), Err(Unverified::Forged));
    let query = call_of(kind::QUERY);
    let polled = signed_with_sm2(PAID).view(|it| adapter.response(&query, it, NOW, &[0; 16]));
    assert_eq!((polled.status, polled.amount), (ChannelStatus::Success, 100));

    // The keys still list WeChat Pay's RSA key. Its callback must not blame the API key.
    let mixed = with_key(sm::MERCHANT_KEY.as_bytes(), platform());
    let aes = Recorded::signed(200, &event("AEAD_AES_256_GCM"));
    assert_eq!(reports_payment(&mixed, &aes), Err(Unverified::Unreadable));
    let sm2 = with_header(genuine, "wechatpay-serial", &platform()[0].id);
    assert_eq!(reports_payment(&mixed, &sm2), Err(Unverified::Forged));
}

#[test]
fn a_callback_is_verified_once_however_many_accounts_share_its_key() {
    let listing = |id: &str, pem: &str, api_key: &[u8]| {
        let key = SigningKey::from_pem(sm::MERCHANT_KEY.as_bytes()).unwrap();
        let platform = vec![PlatformKey::public(id.into(), pem.as_bytes()).unwrap()];
        Account::new(MCHID.into(), "02".into(), key, api_key, platform).unwrap()
    };
    let owner = listing("03", sm::PROVIDER_PUBLIC, sm::API_KEY.as_bytes());
    let [sharer, stranger] = ["03", "04"].map(|id| listing(id, sm::PROVIDER_PUBLIC, &[b'k'; 32]));
    let read = |last: &Account, message: &Recorded| {
        let accounts = [&sharer, &stranger, &sharer, last].into_iter();
        sm::VERIFICATIONS.set(0);
        let verdict = message.view(|it| callback::read(&ORDER, accounts, it, NOW));
        (verdict.map(|it| it.reports_payment()), sm::VERIFICATIONS.get())
    };
    let body = event("AEAD_SM4_GCM");
    let forged = with_header(signed_with_sm2(&body), "wechatpay-nonce", "another");
    assert_eq!(read(&owner, &forged), (Err(Unverified::Forged), 1));
    assert_eq!(read(&owner, &signed_with_sm2(&body)), (Ok(true), 1));
    // Another key under the same ID gets its own verdict.
    let namesake = listing("03", sm::MERCHANT_CERTIFICATE, sm::API_KEY.as_bytes());
    assert_eq!(read(&namesake, &signed_with_sm2(&body)), (Err(Unverified::Forged), 2));
}

#[test]
fn payments_inside_wechat_or_an_app_are_neither_routed_nor_offered() {
    let (sm2, rsa) = (certified(), adapter(&ORDER));
    for (method, scene, openid, tag, fault) in [
        (Method::QrCode, Scene::Web, "", "store", None),
        (Method::Wallet, Scene::Web, "", "checkout", None),
        (Method::Wallet, Scene::App, "", "store", Some("scene")),
        (Method::Wallet, Scene::Web, "oUpF8", "store", Some("scene")),
        (Method::Wallet, Scene::Web, "oUpF8", "checkout", Some("tags")),
    ] {
        let kept = content(openid, "", &[(tag, "1")]);
        let payer = payer(method, scene, &kept);
        assert_eq!(rsa.fits(MCHID, &payer), Ok(()));
        let found = sm2.fits(MCHID, &payer).err();
        assert_eq!(found.map(|it| it.split_once(": an account with an SM2").unwrap().0), fault);
        let call = ProviderCall { payer: Some(payer), ..call_of(kind::CHARGE) };
        assert_eq!(sm2.request(&call, NOW, &[0; 16]).err(), found.map(Unsent::Unsupported));
    }
    assert_eq!(page_apps(&*sm2, MCHID), Some(Vec::new()));
    assert!(has_sm2_key(&*sm2, MCHID) && !has_sm2_key(&rsa, MCHID));
    assert!(!lacks_page_appid(&*sm2, MCHID, "wxother"), "no appid would help");
}

#[test]
fn a_receiver_can_be_added_only_without_a_name() {
    let add = |adapter: &dyn Adapter, name: &str| {
        let details = Some(ReceiverDetails { relation: "STAFF".into(), name: name.into() });
        let change = ReceiverChange { receiver: "PERSONAL_OPENID:o1".into(), details };
        change.request(adapter, MCHID, NOW, &[0; 16], |_, _| Some(vec![1])).err()
    };
    let sm2_key = PlatformKey::certificate(sm::PROVIDER_CERTIFICATE.as_bytes()).unwrap();
    for adapter in
        [with_key(sm::MERCHANT_KEY.as_bytes(), platform()), with_key(MERCHANT_KEY, vec![sm2_key])]
    {
        assert_eq!(add(&adapter, ""), None);
        assert!(add(&adapter, "张三").unwrap().contains("SM2"));
    }
}

#[test]
fn sm2_keys_are_rejected_for_a_global_account_and_a_client_certificate() {
    let check = |change: (&str, &str)| {
        let (certificate, key) = (sm::MERCHANT_CERTIFICATE, sm::MERCHANT_KEY);
        let fields = [("certificate", certificate), ("key", key), ("api_key", sm::API_KEY), change];
        let bundle = Bundle::from_iter(fields.map(|it| (it.0.to_owned(), it.1.to_owned())));
        bundle.check("wechatpay", MCHID, sm::NOW_S).map_err(|it| it.code.unwrap())
    };
    assert!(check(("global", "false")).unwrap() > Some(sm::NOW_S), "the expiry is reported");
    assert_eq!(check(("global", "true")), Err("key_sm2_global"));
    assert_eq!(check(("api_v2_key", sm::API_KEY)), Err("key_sm2_api_v2"));
    assert_eq!(check(("key", str::from_utf8(MERCHANT_KEY).unwrap())), Err("key_mismatch"));
}
