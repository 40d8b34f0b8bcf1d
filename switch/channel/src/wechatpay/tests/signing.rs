//! Offers to sign a contract without paying, and advance notices.

use super::agreements::{CONTRACT_ID, found, signed};
use super::responses::{NOW, Recorded};
use super::v2::{FILE, KEY, PARTNER, fields, load, message};
use super::*;
use crate::agreement::{Failure, Inquiry};
use crate::signing::{Form, Signing, Terms};
use crate::wechatpay::recurring::{SIGN_ACCOUNT, SIGN_PLAN};
use crate::wechatpay::v2::Key;
use crate::xml::Fields;
use serde_json::json;

const DIRECT: &str = "1900000109";

fn terms(form: Form, name: &str) -> Terms {
    let tags =
        [(SIGN_PLAN, "2"), (SIGN_ACCOUNT, name)].map(|it| (it.0.to_owned(), it.1.to_owned()));
    Terms { form, tags: tags.into(), appid: None, outerid: None }
}

/// Returns the adapter of an `agreement` channel whose pages have two appids.
fn wechat() -> WechatPay {
    let loaded = load(&AGREEMENT, &format!("{FILE}\nappids = {{ page = ['wxpage', 'wxmini'] }}"));
    let mut wechat = loaded.unwrap().adapter.downcast::<WechatPay>().unwrap().clone();
    wechat.shop.callbacks = "https://a.example/n".into();
    wechat.shop.access = "https://wechat.example".into();
    Arc::make_mut(wechat.accounts.get_mut(DIRECT).unwrap()).platform = platform();
    wechat
}

fn offer(account: &str, terms: Terms) -> Result<Value, Failure> {
    let code = ChannelNo::parse(b"A1").unwrap();
    let signing = Signing { kind: "wechatpay", terms, code, token: String::new() };
    Signing::read(&signing.sign(&wechat(), account, NOW))
}

/// Checks and removes the fields that every offer has.
fn rest_of(mut all: Fields) -> Fields {
    assert_eq!(all.remove("sign"), Some(Key::new(KEY).unwrap().sign_md5(&all)));
    assert_eq!(all.remove("request_serial").unwrap().len(), 18);
    let url = all.remove("notify_url").unwrap();
    assert!(crate::decode_operation(url.strip_prefix("https://a.example/n/").unwrap()).is_some());
    for (name, value) in fields("mch_id=1900000109 plan_id=2 contract_code=A1 timestamp=1767225700")
    {
        assert_eq!(all.remove(&name), Some(value));
    }
    all
}

#[test]
fn an_offers_signature_matches_independent_vectors() {
    let key = Key::new(b"0123456789abcdef0123456789abcdef").unwrap();
    let program = "appid=wx1 contract_code=A1 contract_display_account=茶 mch_id=1 \
        notify_url=https://a.example/n plan_id=2 request_serial=100000001 sub_mch_id=3 \
        timestamp=1767225600";
    assert_eq!(key.sign_md5(&fields(program)), "0D86A24F8B9762B906CD7FBC47C06166");
    let page = fields(&format!("{program} version=1.0"));
    assert_eq!(key.sign_md5(&page), "D5D566DF6ECF56EA7C780EC768024F2B");
}

#[test]
fn a_page_is_signed_before_it_is_encoded() {
    let partner = "sub_mch_id=1900000110 sub_appid=wxsub";
    for (account, path, more) in [(DIRECT, "papay", ""), (PARTNER, "papay/partner", partner)] {
        let offer = offer(account, terms(Form::Page, "茶 +")).unwrap();
        assert_eq!((&offer["kind"], &offer["until"]), (&json!(2), &json!(NOW.0 + 300_000)));
        let (page, query) = text(&offer, "data").split_once('?').unwrap();
        assert_eq!(page, format!("https://wechat.example/{path}/entrustweb"));
        assert!(query.contains("&contract_display_account=%E8%8C%B6%20%2B&"), "{query}");
        let mut rest = rest_of(Fields::from_iter(crate::form::decode(query.as_bytes()).unwrap()));
        assert_eq!(rest.remove("contract_display_account").unwrap(), "茶 +");
        assert_eq!(rest, fields(&format!("appid=wxpage version=1.0 return_web=1 {more}")));
    }
}

#[test]
fn a_mini_program_gets_raw_values_and_no_version() {
    let with = |appid: &str| {
        let (appid, outerid) = (Some(appid.to_owned()), Some("gym7".to_owned()));
        offer(DIRECT, Terms { appid, outerid, ..terms(Form::MiniProgram, "茶") })
    };
    let arguments: Value = text(&with("wxmini").unwrap(), "data").parse().unwrap();
    assert_eq!(arguments["appId"], "wxbd687630cd02ce1d");
    let rest = rest_of(serde_json::from_value(arguments["extraData"].clone()).unwrap());
    assert_eq!(rest, fields("appid=wxmini contract_display_account=茶 outerid=gym7"));
    assert!(matches!(with("wxother"), Err(Failure::Invalid(why)) if why.starts_with("appid: ")));
}

#[test]
fn terms_that_could_forge_a_field_or_be_misread_are_rejected() {
    let valid = terms(Form::Page, "Ann");
    assert_eq!(valid.check(), Ok("2"));
    let with_outerid = |it: &str| Terms { outerid: Some(it.into()), ..valid.clone() };
    let with_tag = |name: &str, value: &str| {
        let mut terms = valid.clone();
        terms.tags.insert(name.into(), value.into());
        terms
    };
    for (terms, field) in [
        (with_tag(SIGN_ACCOUNT, "a&result_code"), "tags: "),
        (with_tag(SIGN_ACCOUNT, "a=b"), "tags: "),
        (with_tag(SIGN_ACCOUNT, " "), "tags: "),
        (with_tag(SIGN_PLAN, "x"), "tags: "),
        (with_tag("notify_url", "https://a.example"), "tags: "),
        (with_tag("to.alipay.sign_scene", "A|B"), "tags: "),
        (with_outerid("a&b"), "outerid: "),
        (with_outerid(&"x".repeat(33)), "outerid: "),
    ] {
        assert!(terms.check().unwrap_err().starts_with(field), "{:?}", terms.tags);
    }
}

/// Returns an inquiry that has found a contract in this state, and is to send its notice.
fn reminding(state: u8) -> Result<Inquiry, Failure> {
    let mut inquiry = agreement::Inquiry::new(ChannelNo::parse(b"P1").unwrap(), "2", false);
    (inquiry.is_standalone, inquiry.reminder) = (true, Amount::new(1500));
    let mut inquiry = Inquiry::WechatPay(inquiry);
    let content = inquiry.verify(&wechat(), DIRECT, &message(&signed(&found(state))), NOW);
    assert!(inquiry.advance(&content.unwrap())?.is_none());
    Ok(inquiry)
}

#[test]
fn a_reminder_names_an_active_contract_and_the_appid_of_its_charges() {
    let partner = json!({ "sp_mchid": DIRECT, "sp_appid": "wx1", "sub_mchid": "1900000110" });
    for (account, api, mut body) in [
        (DIRECT, "papay", json!({ "mchid": DIRECT, "appid": "wx1" })),
        (PARTNER, "partner-papay", partner),
    ] {
        let request = reminding(0).unwrap().request(&wechat(), account, NOW, &[0; 16]).unwrap();
        assert_eq!(request.path, format!("/v3/{api}/contracts/{CONTRACT_ID}/notify"));
        body["estimated_amount"] = json!({ "amount": 1500, "currency": "CNY" });
        assert_eq!(request.body.parse::<Value>().unwrap(), body);
    }
    assert!([1, 9].into_iter().all(|it| matches!(reminding(it), Err(Failure::Rejected(_)))));
}

#[test]
fn only_a_signed_response_confirms_a_reminder_and_no_error_quotes_the_contract() {
    let error = |status, code: &str| {
        Recorded::signed(status, &json!({ "code": code, "message": CONTRACT_ID }).to_string())
    };
    let mut unsigned = Recorded::signed(204, "");
    unsigned.headers.clear();
    for (response, expected) in [
        (Recorded::signed(204, ""), "sent"),
        (error(400, "RESOURCE_ALREADY_EXISTS"), "sent"),
        (error(400, "INVALID_REQUEST"), "rejected"),
        (error(403, CONTRACT_ID), "rejected"),
        (error(429, "FREQUENCY_LIMITED"), "unavailable"),
        (error(500, "SYSTEM_ERROR"), "unavailable"),
        (unsigned, "unavailable"),
    ] {
        let mut inquiry = reminding(0).unwrap();
        let content = response.view(|it| inquiry.verify(&wechat(), DIRECT, it, NOW)).unwrap();
        let (result, shown) = match inquiry.advance(&content) {
            Ok(agreement) => ("sent", json!(agreement.unwrap()).to_string()),
            Err(Failure::Unavailable(why)) => ("unavailable", why),
            Err(Failure::Rejected(why) | Failure::Invalid(why)) => ("rejected", why),
        };
        assert_eq!(result, expected, "{shown}");
        assert!(!shown.contains(CONTRACT_ID), "{shown}");
    }
}
