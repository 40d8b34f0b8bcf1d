//! Tests how the staff list affects callers' access.

use super::*;
use crate::auth::passkey::tests::Device;
use std::time::Duration;

fn operators(site: &Site) -> [User<'_>; 2] {
    ["admin", "admin-2"].map(|name| User::at(site, Port::Certificate(name)))
}

fn approve(site: &Site, request: &Value) {
    assert_eq!(
        operators(site).map(|it| it.post("/v1/staff", request).status),
        [202, 200],
        "{request}"
    );
}

fn log_in<'a>(site: &'a Site, device: &Device, begins_ms: u64) -> User<'a> {
    let statement =
        SessionStatement::new(("mei", Operator), site.config.cluster, begins_ms, 8).unwrap();
    User::at(site, Port::Loopback)
        .with(&format!("authorization: Bearer {}", device.token(&statement)))
}

/// Enrols mei as support, with a limit of 50.
fn enrol_support(site: &Site) -> Device {
    let device = Device::new();
    let (limits, key) = (json!({ "CNY": 50 }), device.public_key());
    approve(
        site,
        &json!({ "name": "mei", "role": "support", "refund_limits": limits, "add_key": key }),
    );
    device
}

fn refund(amount: i64, currency: &str, seen: i64) -> Value {
    json!({
        "mch": "M1", "out_trade_no": "1", "out_refund_no": "r",
        "amount": amount, "currency": currency, "seen_refunded": seen,
    })
}

#[test]
fn a_passkey_works_once_two_operators_have_entered_it() {
    let (site, device) = (site(), Device::new());
    let ([ann, lee], mei) = (operators(&site), log_in(&site, &device, now_ms()));
    let add = |name: &str, of: &Device| json!({ "name": name, "role": "viewer", "add_key": of.public_key() });
    for (operator, device) in [(&lee, &Device::new()), (&ann, &device), (&ann, &device)] {
        assert_eq!(operator.post("/v1/staff", &add("mei", device)).status, 202);
        assert_eq!(mei.get("/v1/session").rejection(), rejected(401, "unknown_passkey"));
    }
    assert!(!lee.get("/v1/staff").text.contains("pk1."));
    assert_eq!(lee.post("/v1/staff", &add("MEI", &device)).status, 200);
    assert_eq!(mei.get("/v1/session").json()["role"], "viewer");
    assert_eq!(ann.post("/v1/staff", &add("mei-2", &device)).status, 409);
    assert_eq!(ann.post("/v1/staff", &add("risk.watcher", &Device::new())).status, 400);

    let id = ann.get("/v1/staff").json()["people"][0]["keys"][0].clone();
    assert_eq!(ann.post("/v1/staff", &json!({ "name": "mei", "remove_key": id })).status, 200);
    assert_eq!(mei.get("/v1/session").rejection(), rejected(401, "unknown_passkey"));
}

#[test]
fn one_operator_can_only_reduce_rights() {
    let site = site();
    enrol_support(&site);
    let [ann, _] = operators(&site);
    for (role, limits, status) in [
        ("operator", json!({}), 202),
        ("onboarding", json!({}), 202),
        ("finance", json!({}), 202),
        ("support", json!({ "CNY": 51 }), 202),
        ("support", json!({ "USD": 1 }), 202),
        ("support", json!({ "CNY": 49 }), 200),
        ("viewer", json!({}), 200),
        ("support", json!({}), 202),
    ] {
        let request = json!({ "name": "mei", "role": role, "refund_limits": limits });
        assert_eq!(ann.post("/v1/staff", &request).status, status, "{request}");
    }
    let without_role = json!({ "name": "new", "add_key": Device::new().public_key() });
    assert_eq!(ann.post("/v1/staff", &without_role).status, 400);
}

#[test]
fn a_rejection_names_the_roles_that_would_pass() {
    let site = site();
    let viewer = User::at(&site, Port::Certificate("viewer"));
    let text = viewer.post("/v1/refund", &refund(1, "CNY", 0)).text;
    assert!(text.contains("has the role viewer, but this needs operator or support"), "{text}");
}

#[test]
fn each_role_passes_exactly_its_routes() {
    for (name, role, reads, changes) in [
        ("admin-2", "support", 200, &["/v1/events/resend", "/v1/payment/resend", "/v1/refund"][..]),
        (
            "admin-2",
            "finance",
            200,
            &["/v1/bills/accept", "/v1/bills/file", "/v1/bills/reconcile", "/v1/bills/upload"][..],
        ),
        ("admin-2", "onboarding", 403, &["/v1/merchant/create"][..]),
        ("admin-2", "viewer", 200, &[][..]),
        // The list never raises a certificate's role.
        ("viewer", "operator", 200, &[][..]),
        ("viewer", "onboarding", 403, &[][..]),
    ] {
        let site = site();
        let request = json!({ "name": name, "role": role });
        assert_eq!(operators(&site)[0].post("/v1/staff", &request).status, 200);
        let user = User::at(&site, Port::Certificate(name));
        for (method, path) in
            rows(|it, path, _| it != Method::GET && !HARMLESS_POSTS.contains(&path))
        {
            let expected = if changes.contains(&&*path) { 400 } else { 403 };
            assert_eq!(user.send(&method, &path, "no JSON").status, expected, "{role} {path}");
        }
        for path in ["/v1/merchants", "/v1/in-doubt"] {
            assert_eq!(user.get(path).status, reads, "{role} {path}");
        }
    }
}

#[test]
fn support_refunds_within_its_limit_and_after_a_recent_login() {
    let site = site();
    let device = enrol_support(&site);
    let (mei, before) = (log_in(&site, &device, now_ms()), site.commands());
    for request in [refund(51, "CNY", 0), refund(21, "CNY", 30), refund(1, "USD", 0)] {
        assert_eq!(mei.post("/v1/refund", &request).rejection(), rejected(403, "refund_limit"));
    }
    assert_eq!(mei.post("/v1/refund", &refund(51, "CNY", -1)).status, 400);
    let old = log_in(&site, &device, now_ms() - 30 * 60_000);
    assert_eq!(
        old.post("/v1/refund", &refund(1, "CNY", 0)).rejection(),
        rejected(403, "session_too_old")
    );
    assert_eq!(site.commands(), before);
    let relayed = User { port: Port::Certificate("site-1"), ..mei };
    assert_eq!(relayed.post("/v1/refund", &refund(20, "CNY", 30)).status, 200);
    assert_eq!(site.control.commands.lock().unwrap()[before].0.as_str(), "mei");
}

#[test]
fn disabling_ends_certificates_and_sessions_and_enabling_revives_no_session() {
    let site = site();
    let (device, [ann, _]) = (enrol_support(&site), operators(&site));
    let users = [
        log_in(&site, &device, now_ms()),
        User::at(&site, Port::Console).session("viewer", Viewer),
        User::at(&site, Port::Certificate("viewer")),
    ];
    let statuses = || users.each_ref().map(|user| user.get("/v1/merchants").status);
    assert_eq!(statuses(), [200; 3]);
    for name in ["mei", "Viewer"] {
        assert_eq!(ann.post("/v1/staff/disable", &json!({ "name": name })).status, 200);
    }
    assert_eq!(statuses(), [401; 3]);
    assert_eq!(users[2].get("/status").rejection(), rejected(401, "staff_disabled"));
    for name in ["mei", "viewer"] {
        approve(&site, &json!({ "name": name, "enable": true }));
    }
    assert_eq!(statuses(), [401, 401, 200]);
    assert_eq!(log_in(&site, &device, now_ms() + 1).get("/v1/merchants").status, 200);
}

#[test]
fn the_proposals_of_a_former_operator_do_not_count() {
    let proposals = [
        ("/v1/decide", decision(true, "n")),
        (
            "/v1/staff",
            json!({ "name": "x", "role": "viewer", "add_key": Device::new().public_key() }),
        ),
        ("/v1/policy", json!({ "account_approval": false })),
    ];
    for (path, request) in [
        ("/v1/staff/disable", json!({ "name": "admin" })),
        ("/v1/staff", json!({ "name": "admin", "role": "support" })),
    ] {
        let site = site();
        let [ann, lee] = operators(&site);
        let propose =
            |by: &User<'_>| proposals.each_ref().map(|(path, it)| by.post(path, it).status);
        assert_eq!(ann.post("/v1/policy", &json!({ "account_approval": true })).status, 200);
        assert_eq!(propose(&ann), [202; 3]);
        assert_eq!(lee.post(path, &request).status, 200);
        assert_eq!(propose(&lee), [202; 3]);
    }
}

#[test]
fn a_site_that_is_behind_still_drains_but_moves_no_money() {
    let site = site();
    *site.control.settings_age.lock().unwrap() = Duration::from_secs(11);
    let ann = &operators(&site)[0];
    let prefixes = ["/v1/merchant", "/v1/account", "/v1/limit", "/v1/decide", "/v1/refund"];
    let guarded = rows(|it, path, _| {
        it == Method::POST
            && !HARMLESS_POSTS.contains(&path)
            && prefixes.iter().any(|it| path.starts_with(it))
    });
    std::thread::scope(|scope| {
        for (_, path) in &guarded {
            scope.spawn(move || {
                assert_eq!(
                    ann.post(path, &json!({})).rejection(),
                    rejected(503, "site_behind"),
                    "{path}"
                );
            });
        }
    });
    assert_eq!(
        ann.post("/v1/channel/drain", &json!({ "channel": 1, "drained": true })).status,
        200
    );
    assert_eq!(ann.get("/v1/merchants").status, 200);
}

#[test]
fn a_gateway_certificate_reads_status_without_merchants() {
    let site = site();
    *site.control.not_ready.lock().unwrap() = Some("merchant M77 is not recorded".to_owned());
    for (name, sees) in [("gw-1", false), ("viewer", true), ("site-1", true)] {
        let user = User::at(&site, Port::Certificate(name));
        for path in ["/ready", "/status", "/alarms", "/v1/live", "/v1/sample"] {
            let response = user.get(path);
            let status = if path == "/ready" { 503 } else { 200 };
            assert_eq!(
                (response.status, response.text.contains("M77")),
                (status, sees),
                "{name} {path}"
            );
        }
    }
}
