//! Validation of new merchants and their tokens. The system tests cover their effects.

use crate::client::ClientError;
use crate::testing::{Site, site};
use serde_json::{Value, json};

fn post(site: &Site, path: &str, body: &Value) -> Result<Value, u16> {
    site.operator().post(&format!("/v1/merchant/{path}"), body).map_err(|error| match error {
        ClientError::Rejected { status, .. } => status,
        other => panic!("{other}"),
    })
}

#[test]
fn one_invalid_field_creates_nothing() {
    let site = site();
    for (field, value) in [
        ("id", json!("a b")),
        ("name", json!("\u{202e}tea")),
        ("name", json!("茶".repeat(65))),
        ("account", json!({})),
        ("accounts", json!({ "wechat": { "account": "1900000109" } })),
        ("accounts", json!({ "wechatpay": { "account": "" } })),
        ("accounts", json!({ "wechatpay": { "account": "1900000109", "app_auth_token": "t" } })),
        ("limits", json!({ "utc_offset": "China" })),
    ] {
        let mut body = json!({ "id": "M1" });
        body[field] = value;
        assert_eq!(post(&site, "create", &body), Err(400), "{body}");
    }
    assert_eq!(site.commands(), 0);
}

#[test]
fn a_merchant_has_up_to_eight_tokens_which_are_revoked_by_id_or_value() {
    let site = site();
    let create = || post(&site, "token/create", &json!({ "mch": "M1", "label": "收银" }));
    let revoke = |id: &Value| post(&site, "token/revoke", &json!({ "mch": "M1", "id": id }));
    assert_eq!(create(), Err(404));
    let first = post(&site, "create", &json!({ "id": "M1" })).unwrap();
    let others = [(); 7].map(|()| create().unwrap());
    assert_eq!(create(), Err(409));
    revoke(&first["token"]).unwrap();
    revoke(&others[0]["token_id"]).unwrap();
    assert_eq!(revoke(&first["token_id"]), Err(404));
    let listed: Vec<Value> = site.operator().get("/v1/merchant/tokens?mch=M1").unwrap();
    assert_eq!(listed.len(), 6);
    for token in &others[1..] {
        assert!(listed.iter().any(|it| it["id"] == token["token_id"] && it["label"] == "收银"));
    }
}
