//! The HTTP API's metrics, request IDs and log of errors.

use std::collections::BTreeSet;

use tests::Deployment;
use tests::http::{get, send};

use crate::http::{Caller, order};

#[test]
fn a_site_reports_its_servers_requests_however_they_are_routed() {
    let (deployment, _channel, _site) = Deployment::serving(1);
    let (caller, body) = (Caller::new(&deployment), order(5));
    let escaped = body.replace("amount", "\\u0061mount");
    for (path, body, is_replay) in
        [("a", &body, false), ("%61", &body, true), ("a/", &escaped, true)]
    {
        assert_eq!(caller.send("PUT", path, body).json()["replayed"], is_replay, "{path}");
    }
    caller.send_with("GET", "a", &[("Prefer", "wait=1")], "");
    for (class, count) in [("write", 3), ("read", 0), ("long_poll", 1)] {
        let labels = format!("class=\"{class}\",le=\"+Inf\"");
        assert_eq!(deployment.labelled_metric("http_latency_seconds_bucket", &labels), count);
    }
    assert_eq!(deployment.labelled_metric("http_requests_total", "status=\"500\""), 0);
    assert_eq!(deployment.metric("http_sites_up"), 1);
    assert!(deployment.metric("http_request_seconds_count") >= 4);
    assert!(deployment.seconds("http_request_seconds_sum") > 0.0);
}

#[test]
fn a_proxied_request_gets_all_metrics_but_those_of_webhooks() {
    let (deployment, _channel, _site) = Deployment::serving(1);
    assert_eq!(deployment.labelled_metric("http_webhook_pauses_total", "webhook=\"_stored\""), 0);
    let proxied = [("X-Forwarded-For", "192.0.2.1")];
    let page = send(&deployment.admin_address(1), "GET", "/metrics", &proxied, "").unwrap().body;
    assert!(page.contains("\npayswitch_http_shed_total{site=\"1\"} 0\n"), "{page}");
    assert!(!page.contains("webhook=\""), "{page}");
}

#[test]
fn errors_are_logged_with_their_ids_and_without_secrets() {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const CARD: &str = "4111111111111111";
    let deployment = Deployment::init(1);
    let (site, address) = (deployment.serve(), deployment.http_address());
    let parent = format!("00-{TRACE}-00f067aa0ba902b7-01");
    let id_for = |id: &str| {
        let headers =
            [("X-Request-Id", id), ("traceparent", &*parent), ("Authorization", "Bearer s3cret")];
        let response = send(&address, "GET", "/v1/payments/M000001/a%7Cb?s3cret", &headers, "");
        response.unwrap().header("x-request-id").expect("a request ID").to_owned()
    };
    let created = BTreeSet::from(["", "a b", "é", &*"x".repeat(129)].map(id_for));
    assert!(created.len() == 4 && created.iter().all(|id| id.len() == 32), "{created:?}");
    for id in [&*"x".repeat(128), CARD, "req-7"] {
        assert_eq!(id_for(id), id);
    }
    assert!(get(&address, "/ready").unwrap().header("x-request-id").is_some());
    site.wait_log(&format!(
        r#"request_id="req-7" trace_id="{TRACE}" merchant="M000001" order="a|b" status=401 code="UNAUTHORISED""#
    ));
    let log = site.printed();
    assert!(created.iter().all(|id| log.contains(id)), "{log}");
    assert!(!log.contains("s3cret") && !log.contains(CARD), "{log}");
}
