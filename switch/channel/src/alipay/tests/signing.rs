//! Tests of agreements that are signed without a payment.

use super::requests::Signed;
use super::*;
use crate::agreement::Failure;
use crate::signing::{Form, Signing, Terms};

const SCENE: &str = "INDUSTRY|MOBILE";

/// Returns the `data` of a seller's offer.
fn offer(form: Form, first_date: &str) -> Result<String, Failure> {
    let tags = [
        (terms::FIRST_DATE, first_date),
        (terms::MAX_AMOUNT, "3005"),
        (terms::PERIOD, "1M"),
        (terms::SCENE, SCENE),
    ];
    let tags = tags.map(|it| (it.0.to_owned(), it.1.to_owned())).into();
    let terms = Terms { form, tags, appid: None, outerid: None };
    terms.check().map_err(Failure::Invalid)?;
    let signing = Signing { kind: "alipay", terms, code: id_of("A1"), token: "t".into() };
    let adapter = adapter(&AGREEMENT, &format!("{WITH_PUBLIC_KEY}service_provider = true"));
    let signed = signing.sign(&*adapter, &format!("{APP_ID}/2088000000000007"), NOW);
    Signing::read(&signed).map(|it| text(&it, "data").to_owned())
}

#[test]
fn an_offers_signature_matches_an_independent_vector() {
    let signed = form::signed_text([
        ("method", "alipay.user.agreement.page.sign"),
        ("app_id", "1"),
        ("app_auth_token", "t"),
        ("biz_content", r#"{"external_agreement_no":"A1"}"#),
        ("charset", "utf-8"),
        ("sign_type", "RSA2"),
        ("timestamp", "2026-01-01 08:00:00"),
        ("version", "1.0"),
    ]);
    let signature = SigningKey::from_pem(APP_KEY.as_bytes()).unwrap().sign(signed.as_bytes());
    assert!(signature.starts_with("gaoD7rtc8CE1Hdh+3E59B6Wu"), "{signature}");
}

#[test]
fn both_forms_carry_the_signed_query_encoded_once_more() {
    let [page, program] =
        [Form::Page, Form::MiniProgram].map(|it| offer(it, "2026-01-01").unwrap());
    let (start, encoded) = page.split_once("&sign_params=").unwrap();
    assert!(start.starts_with("alipays://platformapi/startapp?appId=60000157&"), "{start}");
    assert_eq!(program.parse::<Value>().unwrap(), json!({ "signStr": encoded }));
    let query = form::decode(format!("a={encoded}").as_bytes()).unwrap().remove(0).1;
    let signed = Signed::read(&query);
    assert_eq!(signed.get("method"), Some("alipay.user.agreement.page.sign"));
    assert_eq!(signed.get("app_auth_token"), Some("t"));
    assert!(signed.get("notify_url").unwrap().starts_with("https://pay.example.com/notice/ali/"));
    let expected = json!({
        "product_code": "GENERAL_WITHHOLDING", "personal_product_code": "CYCLE_PAY_AUTH_P",
        "sign_scene": SCENE, "external_agreement_no": "A1", "effect_time": 300,
        "access_params": { "channel": "ALIPAYAPP" },
        "period_rule_params": {
            "period_type": "MONTH", "period": 1, "execute_time": "2026-01-01",
            "single_amount": "30.05",
        },
    });
    assert_eq!(signed.content(), expected);
}

#[test]
fn a_past_or_invalid_first_date_is_named() {
    for date in ["2025-12-28", "2026-01-29"] {
        let result = offer(Form::Page, date);
        assert!(matches!(result, Err(Failure::Invalid(why)) if why.contains(terms::FIRST_DATE)));
    }
}

#[test]
fn a_query_shows_the_number_and_never_looks_for_a_trade() {
    let mut inquiry = agreement::Inquiry::new(id_of("A1"), SCENE, false);
    inquiry.is_standalone = true;
    let needs_payer = inquiry.advance(&rejection("40004", "INVALID_PARAMETER").to_string());
    assert!(matches!(needs_payer, Err(Failure::Rejected(_))));
    let found = json!({ "code": "10000", "status": "NORMAL", "agreement_no": "7" });
    let agreement = inquiry.advance(&found.to_string()).unwrap();
    assert_eq!(json!(agreement), json!({ "state": "ACTIVE", "agreement_no": "7" }));
}
