//! Certificates with a wrong validity period, usage or CA. A site rejects one while it has a good
//! certificate, and reports one at a start without an alternative.

use std::time::Duration;

use loadgen_common::ca::{Ca, CertificateSpec, Usage};
use tests::cluster::Cluster;
use tests::gateway::{Credentials, connect, now_ms};
use tests::{Deployment, Process, http, text, wait_until};

use crate::reload::{admin_works, certificate, paid, reload, served};
use crate::run;

const SITE: &str = "site-1.site.payswitch";
const HOUR_S: i64 = 3_600;
/// The end of the message that a site or HTTP API server logs for a rejected reload.
const REJECTED: &str = " tokens and webhooks\n";
const DONE: &str = "reload: new connections use";

fn own_ca(deployment: &Deployment) -> Ca {
    Ca::load(&deployment.file("certs")).unwrap()
}

/// Replaces a certificate of the deployment and its key.
fn issue(ca: &Ca, deployment: &Deployment, file: &str, spec: &CertificateSpec<'_>) {
    ca.issue(&deployment.file("certs"), file, spec).unwrap();
}

/// Asserts that `payswitch check` fails at a site with this message.
fn check_rejects(deployment: &Deployment, site: u8, message: &str) {
    tests::assert_fails(&deployment.check(site), 2, message);
}

/// Certificates that no peer would accept, and why.
fn invalid() -> [(CertificateSpec<'static>, &'static str); 3] {
    let good = CertificateSpec::valid(SITE);
    [
        (CertificateSpec { validity: (-2 * HOUR_S, -HOUR_S), ..good.clone() }, "it expired on "),
        (
            CertificateSpec { validity: (HOUR_S, 2 * HOUR_S), ..good.clone() },
            "it is not valid before ",
        ),
        (
            CertificateSpec { usages: vec![Usage::ClientAuth], ..good },
            "it is not valid for servers",
        ),
    ]
}

/// Issues separate certificates for gateways, operators, the channel and HTTP callers.
fn separate_certificates(deployment: &Deployment) {
    for (name, table) in [("front", "gateway"), ("desk", "admin"), ("bank", "channels[0]")] {
        issue(&own_ca(deployment), deployment, name, &CertificateSpec::valid(SITE));
        deployment.set(&format!("{table}.cert"), format!("certs/{name}.pem"));
        deployment.set(&format!("{table}.key"), format!("certs/{name}.key"));
    }
    issue(&own_ca(deployment), deployment, "public", &CertificateSpec::valid(SITE));
    deployment.set("http.cert", "certs/public.pem").set("http.key", "certs/public.key");
    deployment.set("http.ca", "certs/ca.pem");
}

#[test]
fn an_invalid_certificate_does_not_replace_a_valid_one() {
    let (deployment, _channel, switch) = Deployment::serving(20);
    let ca = own_ca(&deployment);
    let old = certificate(&deployment.file("certs/site-1.pem"));
    let good = CertificateSpec::valid(SITE);
    for (spec, message) in invalid() {
        issue(&ca, &deployment, "site-1", &spec);
        check_rejects(&deployment, 1, message);
        let output = reload(&switch, REJECTED);
        assert!(output.contains(message) && output.contains("site-1.pem"), "{output}");
        assert_eq!(served(&deployment), Ok(old.clone()), "{message}");
    }
    // The certificate only has to be valid now. A stalled machine may outlast it, so retry.
    wait_until("one with two seconds left is taken", || {
        issue(&ca, &deployment, "site-1", &CertificateSpec { validity: (-60, 2), ..good.clone() });
        // A reload logs several lines. The next reload must not mistake the last of them for its
        // own.
        let before = switch.printed().len();
        let has_logged = |end: &str| switch.printed()[before..].contains(end);
        switch.signal("HUP");
        wait_until("the reload has ended", || has_logged(DONE) || has_logged(REJECTED));
        has_logged(DONE)
    });
    // The site's `ca` verifies gateways. Which CA they trust for the site is up to them.
    let other = Ca::new().unwrap();
    issue(&other, &deployment, "site-1", &good);
    reload(&switch, DONE);
    std::fs::write(deployment.file("certs/ca.pem"), other.pem()).unwrap();
    assert_eq!(served(&deployment), Ok(certificate(&deployment.file("certs/site-1.pem"))));
    assert!(switch.stop().success());
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn the_https_certificate_is_validated_like_the_others() {
    let deployment = Deployment::init(20);
    separate_certificates(&deployment);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let ca = own_ca(&deployment);
    for (spec, message) in invalid() {
        issue(&ca, &deployment, "public", &spec);
        let message = format!("public.pem cannot be shown to HTTP clients: {message}");
        check_rejects(&deployment, 1, &message);
        assert!(reload(&switch, REJECTED).contains(&message));
    }
    issue(&ca, &deployment, "public", &CertificateSpec::valid(SITE));
    for name in ["public", "http"] {
        let key = deployment.file(&format!("certs/{name}.key"));
        let good = std::fs::read(&key).unwrap();
        std::fs::copy(deployment.file("certs/gw-1.key"), &key).unwrap();
        check_rejects(
            &deployment,
            1,
            &format!(
                "the private key configured for {}",
                deployment.file(&format!("certs/{name}.pem")).display()
            ),
        );
        reload(&switch, REJECTED);
        std::fs::write(key, good).unwrap();
    }
    reload(&switch, DONE);
    assert!(serves_https(&deployment));
}

#[test]
fn a_standalone_api_server_validates_its_certificates_too() {
    let (cluster, _channel) = Cluster::serving(2, 20);
    let deployment = &cluster.deployment;
    let expiry = |name: &str| {
        let metrics = http::get(&deployment.http_address(), "/metrics").unwrap().body;
        let line = format!("certificate_end_timestamp_seconds{{shown_to=\"{name}\"}} ");
        metrics.split(&line).nth(1).and_then(|rest| rest.lines().next()?.parse::<i64>().ok())
    };
    let name = "http.gateway.payswitch";
    let spec = |life| CertificateSpec {
        validity: life,
        usages: vec![Usage::ClientAuth],
        ..CertificateSpec::valid(name)
    };
    let server = deployment.api_server();
    let before = expiry("the sites of the HTTP front").unwrap();
    issue(&own_ca(deployment), deployment, "http", &spec((-2 * HOUR_S, -HOUR_S)));
    assert!(reload(&server, REJECTED).contains("http.pem cannot be shown to the sites"));
    assert_eq!(expiry("the sites of the HTTP front"), Some(before));
    issue(&own_ca(deployment), deployment, "http", &spec((-HOUR_S, HOUR_S)));
    reload(&server, DONE);
    assert!(expiry("the sites of the HTTP front").unwrap() < before);
}

/// Whether the HTTP API server completes TLS with a client that skips verification.
fn serves_https(deployment: &Deployment) -> bool {
    let url = format!("https://{}/ready", deployment.http_address());
    std::process::Command::new("curl").args(["-sk", &url]).output().unwrap().status.success()
}

#[test]
fn a_ca_file_without_a_ca_locks_nobody_out() {
    let (deployment, _channel, switch) = Deployment::serving(20);
    let ca = deployment.file("certs/ca.pem");
    let good = std::fs::read(&ca).unwrap();
    std::fs::copy(deployment.file("certs/gw-1.pem"), &ca).unwrap();
    check_rejects(&deployment, 1, "ca.pem contains no CA certificate");
    reload(&switch, REJECTED);
    std::fs::write(&ca, good).unwrap();
    paid(&deployment, "still");
}

#[test]
fn sites_must_trust_each_others_ca() {
    let (mut cluster, _channel) = Cluster::serving(2, 20);
    let name = "site-2.site.payswitch";
    issue(&Ca::new().unwrap(), &cluster.deployment, "site-2", &CertificateSpec::valid(name));
    check_rejects(&cluster.deployment, 2, "site-2.pem cannot be shown to other sites: no CA");
    reload(cluster.process(2), REJECTED);
    let only_server =
        CertificateSpec { usages: vec![Usage::ServerAuth], ..CertificateSpec::valid(name) };
    issue(&own_ca(&cluster.deployment), &cluster.deployment, "site-2", &only_server);
    check_rejects(&cluster.deployment, 2, "other sites: it is not valid for clients");
    reload(cluster.process(2), REJECTED);
    // A new connection is accepted.
    cluster.kill(1);
    cluster.bring_up(1);
    let certificates = cluster.status(2)["certificates"].as_array().unwrap().clone();
    let shown_to: Vec<_> = certificates.iter().map(|of| of["shown_to"].as_str().unwrap()).collect();
    let admin = "access by admin.admin.payswitch";
    assert_eq!(shown_to, ["gateways", "other sites", "operators", "channel native-1", admin]);
}

/// Whether the site takes payments, and why not.
fn readiness(deployment: &Deployment) -> String {
    readiness_at(deployment, "/ready")
}

fn readiness_at(deployment: &Deployment, path: &str) -> String {
    let ready = http::get(&deployment.address("admin", "listen"), path);
    ready.map(|ready| format!("{} {}", ready.status, ready.body)).unwrap_or_default()
}

/// Starts a site with an expired certificate, which it must report. A reload with a good
/// certificate then restores the site.
fn with_expired(
    deployment: &Deployment,
    file: &str,
    audience: &str,
    check: impl Fn(&Process, &str),
) {
    let ca = own_ca(deployment);
    let good = CertificateSpec::valid(SITE);
    let expired = CertificateSpec { validity: (-2 * HOUR_S, -HOUR_S), ..good.clone() };
    issue(&ca, deployment, file, &expired);
    let switch = deployment.start_switch();
    let message = format!("{file}.pem cannot be shown to {audience}: it expired on ");
    switch.wait_log(&message);
    check(&switch, &message);
    issue(&ca, deployment, file, &good);
    reload(&switch, DONE);
    wait_until("the site is ready", || readiness(deployment).starts_with("200 "));
    assert!(admin_works(deployment));
    wait_until("the channel is there", || deployment.channel_is_up());
    paid(deployment, file);
    assert!(switch.stop().success());
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn an_invalid_certificate_at_startup_disables_only_its_own_port_or_link() {
    let deployment = Deployment::init(20);
    separate_certificates(&deployment);
    let _channel = deployment.channel(&[]);
    with_expired(&deployment, "front", "gateways", |_, message| {
        wait_until("the site is not ready and says why", || {
            let readiness = readiness(&deployment);
            readiness.starts_with("503 ") && readiness.contains(message)
        });
        assert!(admin_works(&deployment));
        wait_until("the channel is there", || deployment.channel_is_up());
        let (cert, key) = (deployment.file("certs/gw-1.pem"), deployment.file("certs/gw-1.key"));
        let credentials = Credentials { alpn: b"payswitch/1", identity: Some((&cert, &key)) };
        run(async {
            let connecting = connect(&deployment, &credentials);
            let connected = tokio::time::timeout(Duration::from_secs(1), connecting).await;
            assert!(!matches!(connected, Ok(Ok(_))), "gateways are let in");
        });
    });
    with_expired(&deployment, "desk", "operators", |_, _| {
        wait_until("the site is ready", || readiness(&deployment).starts_with("200 "));
        wait_until("the channel is there", || deployment.channel_is_up());
        assert!(!admin_works(&deployment));
        paid(&deployment, "without-desk");
    });
    issue(
        &own_ca(&deployment),
        &deployment,
        "admin",
        &CertificateSpec {
            validity: (-2 * HOUR_S, -HOUR_S),
            ..CertificateSpec::valid("admin.admin.payswitch")
        },
    );
    let rejected = text(&deployment.admin(&["status"]));
    assert!(rejected.contains("admin.pem cannot be shown to the admin server: it expired on "));
    issue(
        &own_ca(&deployment),
        &deployment,
        "admin",
        &CertificateSpec::valid("admin.admin.payswitch"),
    );
    with_expired(&deployment, "public", "HTTP clients", |_, _| {
        wait_until("the site is ready", || readiness(&deployment).starts_with("200 "));
        assert!(!serves_https(&deployment));
        paid(&deployment, "without-callers");
    });
    with_expired(&deployment, "bank", "channel native-1", |switch, _| {
        let for_queries = || readiness_at(&deployment, "/ready?for=queries");
        wait_until("the site responds to queries", || for_queries().starts_with("200 "));
        assert!(admin_works(&deployment));
        assert!(served(&deployment).is_ok());
        wait_until("the link says why", || {
            switch.printed().contains("has no valid certificate for")
        });
        assert!(!deployment.channel_is_up());
    });
}

#[test]
fn operators_see_when_each_certificate_expires() {
    let deployment = Deployment::init(20);
    separate_certificates(&deployment);
    let _channel = deployment.channel(&[]);
    let issuer = own_ca(&deployment);
    let days = [
        ("front", "gateways", 3),
        ("desk", "operators", 40),
        ("bank", "channel native-1", 9),
        ("public", "callers over HTTP", 20),
    ];
    for (file, _, days) in days {
        let life = (-60, days * 24 * HOUR_S + 60);
        issue(
            &issuer,
            &deployment,
            file,
            &CertificateSpec { validity: life, ..CertificateSpec::valid(SITE) },
        );
    }
    let _switch = deployment.serve();
    let table = text(&deployment.admin(&["status"]));
    let now_s = now_ms() as i64 / 1_000;
    for (at, (file, shown_to, days)) in days.into_iter().enumerate() {
        let label = format!("shown_to=\"{shown_to}\"");
        let ends = deployment.labelled_metric("certificate_end_timestamp_seconds", &label) as i64;
        assert_eq!((ends - now_s) / (24 * HOUR_S), days, "{shown_to}");
        let ca = deployment.labelled_metric("authority_end_timestamp_seconds", &label) as i64;
        assert!((ca - now_s) / (24 * HOUR_S) > 3_000, "{shown_to}");
        let entry = &deployment.status().unwrap()["certificates"][at];
        assert_eq!(entry["shown_to"], shown_to);
        assert_eq!(entry["ends_at_ms"], ends * 1_000);
        let row = table.lines().find(|line| line.ends_with(&format!("{file}.pem")));
        let row = row.unwrap_or_else(|| panic!("{table}"));
        let name = if shown_to == "callers over HTTP" { "HTTP clients" } else { shown_to };
        assert!(row.starts_with(name) && row.contains(&format!(" {days}  ")), "{table}");
    }

    // A terminal shows only those that expire soon, unless it asks for all.
    let on_terminal = |line| text(&deployment.run_on_terminal(line, ""));
    wait_until("the alarm names it", || on_terminal("admin status").contains("front.pem"));
    let short = on_terminal("admin status");
    assert!(short.contains("Add --all") && !short.contains("desk.pem"), "{short}");
    for line in ["admin status --all", "admin status --json"] {
        assert!(on_terminal(line).contains("desk.pem"), "{line}");
    }
}

#[test]
fn the_alarm_covers_operators_and_tools_until_they_are_renewed() {
    let deployment = Deployment::init(2);
    let renew = |file: &str, role: &str, days: i64| {
        let (name, life) = (format!("{file}.{role}.payswitch"), (-60, days * 24 * HOUR_S));
        issue(
            &own_ca(&deployment),
            &deployment,
            file,
            &CertificateSpec { validity: life, ..CertificateSpec::valid(&name) },
        );
    };
    let alarm_names = |whom: &str| {
        wait_until(&format!("the alarm names {whom}"), || {
            deployment.alarm("CertificateEnds").is_some_and(|it| it.to_string().contains(whom))
        });
    };
    let warning = |who: &str| {
        let output = deployment.admin_as(who, "--json status");
        assert!(output.status.success(), "{}", text(&output));
        String::from_utf8(output.stderr).unwrap()
    };
    // The timer has never run, and nobody has used the other certificate yet.
    renew("bills", "viewer", 13);
    renew("admin-2", "admin", 13);
    let _channel = deployment.channel(&[]);
    let site = deployment.serve();
    alarm_names("bills.pem");
    // The command's warning must not make the console show the run as failed.
    let bill = "--service alipay --account 20880000000000010156 --day 2026-12-17";
    let sample =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../switch/channel/src/bill/samples/made-alipay.zip");
    let reconcile = |more: &str| deployment.run_as(1, "admin", &format!("reconcile {bill} {more}"));
    wait_until("it is reconciled", || {
        reconcile(&format!("--bill {sample}")).status.code() == Some(1)
    });
    tests::assert_fails(&reconcile("--site 1"), 1, "Not accepted.");
    renew("bills", "viewer", 700);
    deployment.wait_alarm("CertificateEnds", false);

    assert!(warning("admin-2").contains("admin-2.pem expires on "));
    alarm_names("admin-2.admin.payswitch");
    let label = "shown_to=\"access by admin-2.admin.payswitch\"";
    let ends = deployment.labelled_metric("certificate_end_timestamp_seconds", label) as i64;
    assert_eq!((ends + HOUR_S - now_ms() as i64 / 1_000) / (24 * HOUR_S), 13);
    let saved = deployment.file("data/site-1/certificates.json");
    wait_until("it is saved", || {
        std::fs::read_to_string(&saved).is_ok_and(|it| it.contains("admin-2"))
    });
    site.kill();
    let _site = deployment.serve();
    alarm_names("admin-2.admin.payswitch");
    renew("admin-2", "admin", 31);
    assert_eq!(warning("admin-2"), "");
    deployment.wait_alarm("CertificateEnds", false);

    renew("viewer", "viewer", 1);
    warning("viewer");
    alarm_names("viewer.viewer.payswitch");
    tests::done(&deployment.admin_line("staff disable viewer"));
    deployment.wait_alarm("CertificateEnds", false);
}
