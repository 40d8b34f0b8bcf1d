//! Which changes of accounts are accepted. `tests/it/proposals.rs` has the rest.

use crate::auth::session::now_ms;
use crate::engine::settings::{Change, Kind};
use crate::testing::site;
use serde_json::{Value, json};

#[test]
fn an_outdated_proposal_stays_listed_and_is_not_revived_by_an_approval() {
    let site = site();
    let operator = site.operator();
    let same = json!({ "shard": 0, "service": "wechatpay", "account": "1900000109" });
    for (field, value, is_open) in [
        ("until_ms", json!(1), false),
        ("restore", json!(7), false),
        ("old", json!("1900000110"), false),
        ("old", json!(""), true),
    ] {
        let mut stored = json!({
            "old": "", "account": "1900000109", "operator": "admin-2", "restore": 0,
            "until_ms": now_ms() + 600_000,
        });
        stored[field] = value;
        let change = Change::set(Kind::AccountProposal, "wechatpay", &stored.to_string(), b"");
        let settings = site.control.settings.lock().unwrap().with(&[change]);
        *site.control.settings.lock().unwrap() = settings;
        assert_eq!(operator.get::<Value>("/v1/proposed-accounts").unwrap()[0]["expired"], !is_open);
        let approved = operator.post::<Value>("/v1/account/propose?approve=true", &same);
        assert_eq!((approved.is_ok(), site.commands()), (is_open, usize::from(is_open)), "{field}");
    }
}

#[test]
fn the_retry_of_an_approval_finds_the_account_in_effect() {
    let site = site();
    let retry = json!({ "shard": 0, "service": "wechatpay", "old": "1900000109", "account": "" });
    let response: Value = site.operator().post("/v1/account/propose?approve=true", &retry).unwrap();
    assert_eq!((&response["pending"], site.commands()), (&json!(false), 0));
}

#[test]
fn a_store_profile_needs_a_global_account() {
    let site = site();
    let body =
        json!({ "shard": 0, "service": "wechatpay", "account": "1900000109", "mcc": "5812" });
    let error = site.operator().post::<Value>("/v1/account", &body).unwrap_err();
    assert!(error.to_string().contains("global = true"), "{error}");
    assert_eq!(site.commands(), 0);
}
