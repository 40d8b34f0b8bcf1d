//! The life cycle of a collection code in the settings. The system tests pay through codes.

use super::{CODES_MAX, Code, CodeTerms, Kind, Settings, add, poster};
use crate::client::ClientError;
use crate::testing::{Site, site};
use serde_json::{Value, json};

fn post(site: &Site, action: &str, mut body: Value) -> Result<Value, u16> {
    body["mch"] = "M1".into();
    let path = format!("/v1/merchant/code/{action}");
    site.operator().post(&path, &body).map_err(|error| match error {
        ClientError::Rejected { status, .. } => status,
        other => panic!("{other}"),
    })
}

fn terms() -> CodeTerms {
    CodeTerms::parse("currency=CNY min=5 max=5 created_ms=9 ends_ms=0 store=A&B").unwrap()
}

#[test]
fn invalid_terms_are_rejected() {
    let site = site();
    for body in [
        json!({ "amount": 0 }),
        json!({ "amount": 1, "max_amount": 2 }),
        json!({ "currency": "RMB" }),
        json!({ "store": "店".repeat(43) }),
        json!({ "tags": { "store": "a" } }),
        json!({ "tags": { "code": "a" } }),
        json!({ "tags": { "a": "" } }),
        json!({ "tags": { "a": "1\n2" } }),
        json!({ "tags": { "a": "%".repeat(43) } }),
        json!({ "tags": Value::from_iter((0..7).map(|it| (it.to_string(), "a"))) }),
        json!({ "ends_ms": 1_800_000_000 }),
    ] {
        assert_eq!(post(&site, "create", body.clone()), Err(400), "{body}");
    }
}

#[test]
fn a_reset_sets_the_old_codes_expiry_and_never_extends_it() {
    let site = site();
    let _: Value = site.operator().post("/v1/merchant/create", &json!({ "id": "M1" })).unwrap();
    let old = post(&site, "create", json!({ "store": "一号店", "amount": 5 })).unwrap();
    let id = &old["code"]["id"];
    let reset = |grace_ms: u64| post(&site, "reset", json!({ "id": id, "grace_ms": grace_ms }));
    let end = || {
        let codes: Vec<Value> = site.operator().get("/v1/merchant/codes?mch=M1").unwrap();
        codes.iter().find(|code| code["id"] == *id)?["ends_ms"].as_u64()
    };
    let new = reset(3_600_000).unwrap()["code"].take();
    assert!(new["store"] == "一号店" && new["amount"] == 5 && new["ends_ms"].is_null(), "{new}");
    assert_eq!(reset(7_200_000), Err(409), "it has a successor");
    post(&site, "revoke", json!({ "id": new["id"] })).unwrap();
    reset(7_200_000).unwrap();
    assert_eq!(end(), Some(new["created_ms"].as_u64().unwrap() + 3_600_000));
    reset(0).unwrap();
    assert_eq!(reset(1_000), Err(409));
    post(&site, "revoke", json!({ "id": id })).unwrap();
    assert_eq!((end(), reset(0)), (None, Err(404)));
}

#[test]
fn at_the_limit_only_an_expired_code_is_evicted() {
    let code = |byte, ends_ms| Code {
        bits: [byte; 16],
        terms: CodeTerms { ends_ms, ..terms() },
        tags: Default::default(),
        request: String::new(),
    };
    let full = Settings::default().with(&Vec::from_iter((0..=255).map(|it| code(it, 0).save())));
    let new = Code { bits: *b"0123456789abcdef", ..code(0, 0) };
    assert!(add(&new, &full).is_err());
    let full = full.with(&[code(3, 0).revoke(9), code(7, 8).save()]);
    let after = full.with(&add(&new, &full).unwrap());
    assert_eq!(
        (after.of(Kind::Code).count(), after.get(Kind::Code, "07070707")),
        (CODES_MAX, None)
    );
}

#[test]
fn names_stay_text_on_the_poster() {
    let svg = poster::svg("https://pay.example/q", "<script>", "id", &terms()).unwrap();
    assert!([">&lt;script&gt;<", ">A&amp;B<", ">0.05 CNY<"].iter().all(|it| svg.contains(it)));
}
