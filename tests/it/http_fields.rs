//! What the payment API does for developers: `subject`, explained conflicts and warnings.

use serde_json::{Value, json};
use tests::caller::{barcode, payment, with};
use tests::{Deployment, Provider};

use crate::http::{Caller, order};
use crate::orders::World;

#[test]
fn subject_is_the_tag_and_probable_mistakes_are_explained() {
    let (deployment, _channel, _switch) = Deployment::serving(1);
    let caller = Caller::new(&deployment);
    let base: Value = serde_json::from_str(&order(100)).unwrap();
    let put = |id: &str, fields: Value| caller.put(id, &with(base.clone(), fields));
    for (id, subject) in [("short", "茶 & 100%25".to_owned()), ("long", "茶".repeat(42))] {
        assert_eq!(put(id, json!({"subject": subject, "tags": {"z": "=%"}}))["state"], "PAID");
        assert_eq!(put(id, json!({"tags": {"z": "=%", "subject": subject}}))["replayed"], true);
    }
    assert_eq!(
        put("long", json!({"subject": "茶".repeat(256), "tags": {"z": "=%"}}))["replayed"],
        true
    );
    assert_eq!(put("both", json!({"subject": "a", "tags": {"subject": "b"}}))["field"], "subject");

    assert!(put("plain", json!({}))["warning"].is_null());
    let later = base["time_expire"].as_u64().unwrap() + 1;
    for (fields, field) in [
        (json!({"time_expire": later, "amount": 5}), Some("amount")),
        (json!({"time_expire": later, "subject": "other"}), None),
    ] {
        let problem = put("plain", fields);
        assert_eq!(problem["code"], "IDEMPOTENCY_CONFLICT");
        assert_eq!(problem["field"].as_str(), field);
    }
    for (id, notify, warns) in
        [("a", "False", true), ("b", "https://shop.example", true), ("c", "yes", false)]
    {
        let paid = put(id, json!({"notify": notify}));
        assert_eq!((paid["state"].as_str(), paid["warning"].is_string()), (Some("PAID"), warns));
    }
}

#[test]
fn a_caller_can_wait_for_the_offer_beyond_the_sites_bound() {
    let world = World::start("--latency=500ms\n--payer-after=20s\n");
    world.deployment.set("engine.sync_wait_ms", 50);
    let _switch = world.serve();
    let (caller, prefer) = (&world.caller, [("Prefer", "wait-for-offer=30")]);
    let body = payment(json!({ "method": "QR_CODE", "scene": "WEB" })).to_string();
    caller.send("PUT", "GET", &body);
    for (method, body) in [("GET", ""), ("PUT", &*body)] {
        let shown = caller.send_with(method, method, &prefer, body).json();
        assert!(shown["offer"]["kind_name"] == "QR_CODE" && shown["replayed"] == false, "{shown}");
    }
}

#[test]
fn a_rejection_names_its_own_cause() {
    let deployment = Deployment::init(1);
    let wallet = deployment.wallet(Provider::Alipay, "");
    deployment.receive_callbacks();
    for (product, method) in [("code", "MICROPAY"), ("order", "QR_CODE")] {
        deployment.route([method], [deployment.connect(&wallet, product).get("number")]);
    }
    let (_switch, caller) = (deployment.serve_providers(), Caller::new(&deployment));
    let check = |fields: Value, code: &str, start: &str| {
        let problem = caller.pay("a", with(json!({"method": "QR_CODE", "scene": "WEB"}), fields));
        let detail = problem["detail"].as_str().unwrap_or_default();
        assert!(problem["code"] == code && detail.starts_with(start), "{problem}");
        assert_eq!(problem["field"] == "tags", code == "INVALID_FIELD");
    };
    check(json!({}), "NO_ROUTE", "alipay: the merchant has no account");
    deployment.assign("*", &wallet);
    check(barcode("6901234567892"), "NO_ROUTE", "alipay: `payer_token` is not a payment code");
    check(json!({"capture": "manual"}), "NO_ROUTE", "alipay: the channel does not offer manual");
    for (tag, why) in [("to.alipay.return_url", "must be an http"), ("to.alipay.url", "is unknown")]
    {
        let tags = json!({"a": "b", tag: "https://shop.example/?a=1&b=2"});
        check(json!({"tags": tags}), "INVALID_FIELD", &format!("tags: `{tag}` {why}"));
    }
}
