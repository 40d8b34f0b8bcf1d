//! Tests how stored keys are approved and become current, without a real provider.

use crate::channel::stored::{Bundle, PATH, SharedSettings};
use crate::channel::{KeysFile, alipay};
use crate::config::ChannelSection;
use crate::control::Control;
use crate::engine::keys::{Slot, Version};
use crate::metrics::Metrics;
use crate::metrics::provider::{KeyStatus, LinkKeys};
use crate::secret::Kek;
use crate::testing::{self, Site, StubNode};
use serde_json::{Value, json};
use std::sync::Arc;

const APP: &str = "2021013962408547";
const KEY: &str = include_str!("../../../../channel/src/alipay/vectors/ali_app_key.pem");
const OTHER_KEY: &str =
    include_str!("../../../../channel/src/wechatpay/vectors/wx_merchant_key.pem");
const ALIPAY_KEY: &str =
    include_str!("../../../../channel/src/alipay/vectors/ali_platform_pub.pem");

/// A site under account approval, with two Alipay channels, and the version of its first keys.
/// The second channel has no keys until a test reports some.
fn site() -> (Site, Value) {
    let mut site = testing::site();
    site.config.channels[0].kind = "alipay".into();
    let second = ChannelSection { id: 2, name: "second".into(), ..site.config.channels[0].clone() };
    site.config.channels.push(second);
    site.control = Arc::new(StubNode::default());
    site.control
        .metrics
        .get_or_init(|| Metrics::sized(1, 12, ["wallet", "second"].map(String::from)));
    site.config.admin.tls_listen = Some(site.config.admin.listen);
    let kek = Arc::new(Kek::new(&[1; 32]));
    site.server = testing::start(&site.config, site.control.clone(), kek).unwrap().0;
    let policy = json!({ "account_approval": true });
    site.with_certificate("admin").post::<Value>("/v1/policy", &policy).unwrap();
    let first = put(&site, "admin", json!({ "key": KEY, "alipay_key": ALIPAY_KEY }));
    assert_eq!(first["pending"], false);
    (site, first["version"].clone())
}

fn put(site: &Site, who: &str, fields: Value) -> Value {
    let request = json!({ "service": "alipay", "account": APP, "fields": fields });
    site.with_certificate(who).post("/v1/account/keys", &request).unwrap()
}

fn act(site: &Site, who: &str, action: &str, version: &Value) -> bool {
    let request = json!({ "service": "alipay", "account": APP, "version": version });
    site.with_certificate(who)
        .post::<Value>(&format!("/v1/account/keys/{action}"), &request)
        .is_ok()
}

/// The current, pending and proposed versions.
fn versions(site: &Site) -> Value {
    let path = format!("/v1/account/keys?service=alipay&account={APP}");
    let view: Value = site.with_certificate("viewer").get(&path).unwrap();
    json!(["current", "pending", "proposed"].map(|slot| &view[slot]["version"]))
}

/// Reports, as the link would, that the provider has accepted a version.
fn prove(site: &Site, version: &Value) {
    let version = u64::from_str_radix(version.as_str().unwrap(), 16).ok();
    report(site, KeyStatus { works: true, version, ..KeyStatus::default() });
}

fn report(site: &Site, status: KeyStatus) {
    report_at(site, 0, status);
}

fn report_at(site: &Site, channel: usize, status: KeyStatus) {
    let bundle: Bundle =
        serde_json::from_value(json!({ "key": KEY, "alipay_key": ALIPAY_KEY })).unwrap();
    let files = &bundle.files("alipay", APP, &SharedSettings::default());
    let file = KeysFile { path: PATH.as_ref(), callbacks: "", access: "", now_s: 0, files };
    let adapter =
        (alipay::PROVIDER.load)(alipay::PROVIDER.products[0], &file).unwrap().adapter.into();
    let accounts = [(crate::engine::signer(APP), status)].into();
    site.control.metrics().channels()[channel].provider.set_keys(LinkKeys {
        adapter,
        accounts,
        notes: Vec::new(),
        awaits_store: false,
    });
}

#[test]
fn proven_keys_are_replaced_only_by_two_operators_and_a_proof() {
    let (site, typo) = site();
    let first = &put(&site, "admin", json!({ "key": OTHER_KEY }))["version"];
    assert_eq!(versions(&site), json!([null, first, null]), "unproven keys take one operator");
    prove(&site, first);
    let second = &put(&site, "admin", json!({ "key": KEY }))["version"];
    assert_eq!(versions(&site), json!([first, null, second]));
    assert!(!act(&site, "admin", "approve", second) && !act(&site, "admin-2", "approve", &typo));
    assert!(act(&site, "admin-2", "approve", second) && act(&site, "admin-2", "approve", second));
    assert_eq!(versions(&site), json!([first, second, null]));
    prove(&site, second);
    assert!(!act(&site, "admin", "discard", second));
    assert_eq!(versions(&site), json!([second, null, null]));
    assert!(!act(&site, "admin", "remove", second), "without books, refunds are unknown");
}

#[test]
fn a_proof_waits_only_for_other_channels_whose_stored_keys_may_still_work() {
    for (can_sign, in_file, waits) in
        [(true, false, true), (false, false, false), (true, true, false)]
    {
        let (site, first) = site();
        report_at(&site, 1, KeyStatus { can_sign, in_file, ..KeyStatus::default() });
        prove(&site, &first);
        // A handler first makes proven keys current.
        act(&site, "admin", "approve", &first);
        assert_eq!(versions(&site)[usize::from(waits)], first, "{can_sign} {in_file}");
    }
}

#[test]
fn keys_that_a_file_overrides_are_not_promised_to_take_over() {
    let (site, _) = site();
    report(&site, KeyStatus { in_file: true, works: true, ..KeyStatus::default() });
    for operator in ["admin", "admin-2"] {
        let done = put(&site, operator, json!({ "key": OTHER_KEY }))["done"].to_string();
        assert!(done.contains("are ignored while a keys file"), "{done}");
    }
}

#[test]
fn the_same_request_approves_and_a_discarded_proposal_is_gone() {
    let (site, first) = site();
    prove(&site, &first);
    let rotate = |who| put(&site, who, json!({ "key": OTHER_KEY }));
    let withdrawn = &rotate("admin")["version"];
    assert!(act(&site, "admin", "discard", withdrawn));
    assert!(!act(&site, "admin-2", "approve", withdrawn));
    let pending =
        ["admin", "admin", "admin-2", "admin-2"].map(|who| rotate(who)["pending"] == true);
    assert_eq!(pending, [true, true, false, false]);
}

#[test]
fn a_removal_approves_only_a_proposal_that_treats_refunds_alike() {
    let (site, first) = site();
    prove(&site, &first);
    // This makes the proven keys current.
    assert!(act(&site, "admin", "approve", &first));
    // With working keys in a file, the removal needs no books.
    report(&site, KeyStatus { in_file: true, works: true, ..KeyStatus::default() });
    let is_pending = |who, abandons: bool| {
        let request = json!({ "service": "alipay", "account": APP, "abandon_refunds": abandons });
        let response =
            site.with_certificate(who).post::<Value>("/v1/account/keys/remove", &request);
        response.unwrap()["pending"] == true
    };
    assert!(is_pending("admin", true));
    assert!(is_pending("admin-2", false), "it replaces the proposal");
    assert!(!is_pending("admin", false));
    assert_eq!(versions(&site), json!([null, null, null]));
}

#[test]
fn one_operator_corrects_the_settings_of_an_unused_account() {
    let (site, first) = site();
    prove(&site, &first);
    // The same key, as Notepad saves it.
    let key = format!("\u{feff}{}", KEY.replace('\n', "\r\n"));
    let fields = json!({ "key": key, "alipay_key": ALIPAY_KEY, "seller_id": "2088000000000001" });
    let corrected = put(&site, "admin", fields.clone());
    assert_eq!(corrected["pending"], false);
    prove(&site, &corrected["version"]);
    assert!(!act(&site, "admin", "discard", &corrected["version"]));
    let other = json!({ "service": "alipay", "account": "2021013962408548", "fields": fields });
    let response: Value = site.with_certificate("admin").post("/v1/account/keys", &other).unwrap();
    assert_eq!(response["pending"], true, "it claims another account's seller");
    let product = put(&site, "admin", json!({ "qr_product_code": "QR_CODE_OFFLINE" }));
    assert!(product["done"].as_str().unwrap().contains("can prove qr_product_code, seller_id"));
}

#[test]
fn fields_that_cannot_be_decrypted_are_not_dropped() {
    let (mut site, _) = site();
    put(&site, "admin", json!({ "seller_id": "2088000000000001" }));
    let kek = Arc::new(Kek::new(&[2; 32]));
    site.server = testing::start(&site.config, site.control.clone(), kek).unwrap().0;
    let fields = json!({ "key": KEY, "alipay_key": ALIPAY_KEY });
    let request = json!({ "service": "alipay", "account": APP, "fields": fields });
    let error =
        site.with_certificate("admin").post::<Value>("/v1/account/keys", &request).unwrap_err();
    assert!(error.to_string().contains("seller_id: send it again"), "{error}");
    put(&site, "admin", json!({ "key": KEY, "alipay_key": ALIPAY_KEY, "seller_id": "" }));
}

#[test]
fn time_or_a_restore_ends_a_proposal() {
    let (site, first) = site();
    prove(&site, &first);
    for (field, value) in [("at_ms", json!(1)), ("restore", json!("7"))] {
        let version = &put(&site, "admin", json!({ "key": OTHER_KEY }))["version"];
        site.control.metrics().stored_keys.send_modify(|store| {
            let old = store.get("alipay", APP, Slot::Proposed).unwrap();
            let mut details: Value = serde_json::from_str(old.details).unwrap();
            details[field] = value;
            let details = &details.to_string();
            let change = Slot::Proposed.change("alipay", APP, Some(Version { details, ..old }));
            store.apply(&[change]);
        });
        assert!(!act(&site, "admin-2", "approve", version), "{field}");
    }
}

#[test]
fn wrapped_keys_open_only_for_their_account() {
    let kek = Kek::new(&[1; 32]);
    let wrapped = kek.wrap_keys("alipay", "1", &Bundle::default()).unwrap();
    let opens = |(kind, id)| kek.unwrap_keys(kind, id, &wrapped).is_ok();
    assert_eq!(
        [("alipay", "1"), ("alipay", "2"), ("wechatpay", "1")].map(opens),
        [true, false, false]
    );
}

#[test]
fn a_second_change_builds_only_on_the_operators_own_proposal() {
    let (site, first) = site();
    prove(&site, &first);
    let shown = |slot: &str| {
        let path = format!("/v1/account/keys?service=alipay&account={APP}");
        site.with_certificate("viewer").get::<Value>(&path).unwrap()[slot].take()
    };
    let product = json!({ "qr_product_code": "QR_CODE_OFFLINE" });
    put(&site, "admin", json!({ "key": OTHER_KEY }));
    let rotated = shown("proposed")["fingerprints"].take();
    put(&site, "admin", product.clone());
    assert_eq!(shown("proposed")["fingerprints"], rotated);
    assert_eq!(shown("proposed")["settings"], product);

    put(&site, "admin", json!({ "key": KEY, "qr_product_code": "" }));
    assert_eq!(versions(&site), json!([first, null, null]), "undoing it withdraws it");

    put(&site, "admin", json!({ "key": OTHER_KEY }));
    let other = put(&site, "admin-2", product);
    assert!(other["done"].as_str().unwrap().contains("replace the proposal of admin"), "{other}");
    assert_eq!(shown("pending")["fingerprints"], shown("current")["fingerprints"]);
}

#[test]
fn only_keys_that_the_provider_has_confirmed_count_as_replaced() {
    let version = |keys: &[(&str, &str)]| crate::api::KeysVersion {
        fingerprints: keys.iter().map(|&(name, hash)| (name.into(), hash.into())).collect(),
        unprovable: vec!["api_key".into()],
        ..Default::default()
    };
    let first = [("key", "1"), ("api_key", "1")];
    let with = |change| version(&[first[0], first[1], change]);
    let replaces = |change| super::replaces_proven_key(&version(&first), &with(change));
    let changes = [("api_key", "2"), ("api_v2_key", "2"), ("key", "2"), ("public_key", "2")];
    assert_eq!(changes.map(replaces), [false, false, true, true]);
    for name in ["app_secret", "verification_file"] {
        assert!(!replaces((name, "1")));
        assert!(!super::replaces_proven_key(&with((name, "1")), &with((name, "2"))));
    }
    for new in [with(("api_v2_key", "2")), version(&first), version(&[])] {
        assert!(super::replaces_proven_key(&with(("api_v2_key", "1")), &new));
    }
}
