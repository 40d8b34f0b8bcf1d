//! An enforced staff list, and the recovery of access.

use super::*;
use crate::secret::Kek;
use crate::testing::start;
use crate::tls::Role;

/// A new cluster with two operators, whose first commands find no leader.
fn new_cluster(leaderless: u32) -> Site {
    let mut site = site();
    let staff = json!({ "admin": "operator", "admin-2": "operator" });
    site.config.admin.first_staff = Some(serde_json::from_value(staff).unwrap());
    site.config.admin.tls_listen = Some(site.config.admin.listen);
    *site.control.leaderless.lock().unwrap() = leaderless;
    let kek = Arc::new(Kek::load(&site.config.keys.kek).unwrap());
    (site.server, site.keys) = start(&site.config, site.control.clone(), kek).unwrap();
    site
}

fn user_with_certificate<'a>(site: &'a Site, name: &'static str, role: Role) -> User<'a> {
    let certs = site.dir.path().join("certs");
    let path = certs.join(name);
    crate::init::certificate(&role.of(name), &certs, path.to_str().unwrap(), &[], true).unwrap();
    User::at(site, Port::Certificate(name))
}

#[test]
fn unlisted_names_pass_no_route_even_before_the_list_is_recorded() {
    let site = new_cluster(u32::MAX);
    let users = [
        user_with_certificate(&site, "signup", Role::Admin),
        User::at(&site, Port::Certificate("viewer")),
        User::at(&site, Port::Console).session("signup", Operator),
    ];
    for (method, path) in rows(|_, _, access| !matches!(access, Access::Login | Access::Public)) {
        for user in &users {
            assert_eq!(
                user.send(&method, &path, "").rejection(),
                rejected(401, "staff_unlisted"),
                "{path}"
            );
        }
    }
    assert_eq!(User::at(&site, Port::Certificate("admin")).get("/v1/merchants").status, 200);
    assert_eq!(site.commands(), 0);
}

#[test]
fn an_operator_who_disables_the_others_gains_nothing() {
    let site = new_cluster(0);
    let bob = User::at(&site, Port::Certificate("admin-2"));
    let disable = |name: &str| bob.post("/v1/staff/disable", &json!({ "name": name }));
    assert_eq!([disable("admni").status, disable("admin").status], [404, 200]);
    assert_eq!(disable("admin-2").rejection(), rejected(409, "last_operator"));
    let before = site.commands();
    for (path, request, status) in [
        ("/v1/staff", json!({ "name": "twin", "role": "operator" }), 202),
        ("/v1/staff", json!({ "name": "twin", "role": "viewer" }), 202),
        ("/v1/staff", json!({ "name": "twin", "enable": true }), 400),
        ("/v1/staff", json!({ "name": "admin", "enable": true }), 202),
        ("/v1/staff/recover", json!({ "operators": ["twin"] }), 403),
        ("/v1/policy", json!({ "account_approval": false }), 202),
        ("/v1/decide", decision(true, "n"), 202),
    ] {
        assert_eq!([(); 2].map(|()| bob.post(path, &request).status), [status; 2], "{request}");
    }
    assert_eq!(site.commands(), before);
}

#[test]
fn a_recovery_certificate_only_appoints_and_only_for_an_hour() {
    let site = new_cluster(0);
    // Having an operator's name gives the certificate no further rights.
    let rescue = user_with_certificate(&site, "admin", Role::Recovery);
    let is_open =
        |it| matches!(it, Access::Public | Access::Login | Access::Local | Access::Recovery);
    for (method, path) in rows(|_, _, access| !is_open(access)) {
        assert_eq!(rescue.send(&method, &path, "").status, 403, "{path}");
    }
    let session = User::at(&site, Port::Console).session("admin", Operator);
    assert_eq!(session.get("/v1/staff").status, 401);
    let recover = |name: &str| {
        rescue
            .post("/v1/staff/recover", &json!({ "operators": ["carol"], "disable": [name] }))
            .status
    };
    assert_eq!(["carol", "typo", "admin-2"].map(recover), [400, 404, 200]);
    assert_eq!(site.control.commands.lock().unwrap().last().unwrap().0.as_str(), "ca.recovery");
    let shown = credentials(&site, "admin").checked((), crate::tls::Audience::AdminServer);
    assert!(!shown.certificate.is_usable((now_ms() / 1_000 + 3_601) as i64));
}

#[test]
fn enforcing_takes_two_operators_who_know_the_list_and_whose_keys_no_site_holds() {
    let site = site();
    let [ann, lee] = ["ann", "lee"].map(|name| user_with_certificate(&site, name, Role::Admin));
    let list = |name: &str, role: &str| {
        lee.post("/v1/staff", &json!({ "name": name, "role": role })).status
    };
    let disable = |name: &str| lee.post("/v1/staff/disable", &json!({ "name": name })).status;
    let request = json!({ "operators": ["lee", "ann"] });
    let enforce = |user: &User<'_>| user.post("/v1/staff/enforce", &request);
    assert_eq!(["admin", "lee", "twin"].map(|name| list(name, "operator")), [200; 3]);
    assert!(enforce(&ann).text.contains("the key of admin was stored on site 1"));
    assert_eq!(disable("admin"), 200);
    assert!(enforce(&ann).text.contains("in use: ann"));
    assert_eq!(list("ann", "operator"), 200);
    assert!(enforce(&ann).text.contains("who are ann, lee, twin"));
    assert_eq!([disable("twin"), enforce(&ann).status, enforce(&ann).status], [200, 202, 202]);
    assert_eq!([list("x", "support"), enforce(&lee).status, enforce(&ann).status], [200, 202, 200]);
    assert_eq!(list("y", "viewer"), 202);
}

#[test]
fn a_recovery_does_not_revive_passkeys() {
    let site = new_cluster(0);
    let [ann, lee] = ["admin", "admin-2"].map(|name| User::at(&site, Port::Certificate(name)));
    let key = crate::auth::passkey::tests::Device::new().public_key();
    let add = json!({ "name": "admin", "role": "operator", "add_key": key });
    assert_eq!([&ann, &lee].map(|it| it.post("/v1/staff", &add).status), [202, 200]);
    lee.post("/v1/staff/disable", &json!({ "name": "admin" }));
    let rescue = user_with_certificate(&site, "rescue", Role::Recovery);
    rescue.post("/v1/staff/recover", &json!({ "operators": ["admin"] }));
    assert_eq!(ann.get("/v1/staff").json()["people"][0]["keys"], json!([]));
}
