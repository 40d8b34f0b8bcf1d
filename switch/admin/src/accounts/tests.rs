//! Proposals whose time has passed. `tests/it/proposals.rs` has the rest.

use crate::engine::settings::{Change, Kind};
use crate::testing::site;
use serde_json::{Value, json};

#[test]
fn an_expired_proposal_stays_listed_and_approves_nothing() {
    let site = site();
    let stored = r#"{"old":"","account":"1900000109","operator":"admin-2","until_ms":1}"#;
    let change = Change::set(Kind::AccountProposal, "wechatpay", stored, b"");
    let settings = site.control.settings.lock().unwrap().with(&[change]);
    *site.control.settings.lock().unwrap() = settings;
    let operator = site.operator();
    let expired = || operator.get::<Value>("/v1/account-proposals").unwrap()[0]["expired"].clone();
    assert_eq!(expired(), true);
    let same = json!({ "shard": 0, "service": "wechatpay", "account": "1900000109" });
    assert_eq!(operator.post::<Value>("/v1/account/propose", &same).unwrap()["pending"], true);
    assert_eq!(expired(), false);
}
