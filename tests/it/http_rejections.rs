//! The HTTP API's responses to invalid requests and to payments that do not simply succeed.

use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::http::{get, send};
use tests::{Deployment, Process, done, wait_until};

use crate::http::Caller;

const SIGNATURE: &str = "payswitch-signature";
const SIGNATURE_2: &str = "payswitch-signature-2";

/// Starts an HTTP API server without running sites, so it must reject requests by itself.
fn lone_server() -> (Deployment, Process, Caller) {
    let deployment = Cluster::init(3, 1).deployment;
    let (process, caller) = (deployment.start_api_server(), Caller::new(&deployment));
    wait_until("the API server listens", || get(&caller.address, "/ready").is_ok());
    (deployment, process, caller)
}

fn order() -> Value {
    json!({
        "amount": 1250, "currency": "CNY", "method": "WALLET", "scene": "APP",
        "payer_token": "tok_5f3c", "time_expire": 1_797_628_148_736_u64,
    })
}

#[test]
fn ambiguous_input_is_rejected_with_the_name_of_its_field() {
    let (_deployment, _process, api) = lone_server();
    let cases = [
        ("amount", json!("1250"), "INVALID_AMOUNT", "is a string; expected a whole number"),
        ("amount", json!(12.5), "INVALID_AMOUNT", "fraction"),
        ("amount", json!(-5), "INVALID_AMOUNT", "negative"),
        ("amount", json!(0), "INVALID_AMOUNT", "out of range"),
        ("amount", json!(1_u64 << 53), "INVALID_AMOUNT", "2^53"),
        ("amount", json!(1e300), "INVALID_AMOUNT", "2^53"),
        ("amount", json!(true), "INVALID_AMOUNT", "true or false"),
        ("amount", Value::Null, "INVALID_AMOUNT", "is missing"),
        ("currency", json!("cny"), "INVALID_FIELD", "in capitals"),
        ("method", json!("wallet"), "INVALID_FIELD", "expected one of WALLET, CARD"),
        ("time_expire", json!(1_797_628_148), "INVALID_FIELD", "milliseconds since 1970, not"),
        ("payer_token", json!("a&b=c"), "INVALID_FIELD", "without & and ="),
        ("payer_token", json!("x".repeat(129)), "INVALID_FIELD", "up to 128"),
        ("client_ip", json!("example"), "INVALID_FIELD", "an IP address"),
        ("notfy", json!("yes"), "INVALID_FIELD", "unknown field; allowed: amount,"),
        ("tags", json!({ "a": 1 }), "INVALID_FIELD", "expected a string"),
        ("tags", json!({ "": "x" }), "INVALID_FIELD", "too long"),
        ("notify", json!(1), "INVALID_FIELD", "expected true, false or a string"),
        ("tags", json!(["a"]), "INVALID_FIELD", "is a list; expected an object"),
    ];
    for (field, value, code, message) in cases {
        let mut body = order();
        body[field] = value;
        let text = body.to_string();
        let response = api.send("PUT", "/v1/payments/M000001/order-1", &text);
        let problem = response.json();
        assert_eq!((response.status, &problem["code"]), (400, &json!(code)), "{text}");
        assert_eq!(problem["field"], field, "{problem}");
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.starts_with(&format!("{field}: ")) && detail.contains(message), "{problem}");
        assert_eq!(response.header("content-type"), Some("application/problem+json"));
    }
    let twice = order().to_string().replacen('{', "{\"amount\":1,", 1);
    let bodies = [
        (twice.as_str(), "amount: appears in the body more than once"),
        ("[1]", "the body is a list"),
        ("amount=1250&currency=CNY", "not JSON in UTF-8"),
        ("{\"amount\":1250", "not JSON in UTF-8"),
    ];
    for (body, message) in bodies {
        let response = api.send("PUT", "/v1/payments/M000001/order-1", body);
        assert!(response.json()["detail"].as_str().unwrap().contains(message), "{}", response.body);
    }
}

#[test]
fn http_has_its_own_rejections() {
    let (_deployment, _process, api) = lone_server();
    let payment = "/v1/payments/M000001/order-1";
    let (long, large) = (format!("/{}", "x".repeat(16 << 10)), "x".repeat((16 << 10) + 1));
    let cases = [
        ("GET", "/v1/payment", "", 404, "NO_SUCH_PATH"),
        ("DELETE", payment, "", 405, "METHOD_NOT_ALLOWED"),
        ("PUT", payment, &*large, 413, "BODY_TOO_LARGE"),
        ("GET", &*long, "", 431, "HEAD_TOO_LARGE"),
        ("GET", "/v1/payments/M000001/a%20b", "", 400, "INVALID_FIELD"),
        ("GET", "/v1/payments/M000001/a%2Fb", "", 400, "INVALID_FIELD"),
        ("GET", "/v1/payments/M000001/order-1?refresh=1", "", 400, "INVALID_FIELD"),
        ("POST", "/v1/payments/M000001/order-1/close", "{\"amount\":1}", 400, "INVALID_FIELD"),
    ];
    for (method, path, body, status, code) in cases {
        let response = api.send(method, path, body);
        assert_eq!((response.status, &response.json()["code"]), (status, &json!(code)));
        assert_eq!(
            (&response.json()["status"], &response.json()["money"]),
            (&json!(status), &json!("no"))
        );
        assert_eq!(response.header("x-content-type-options"), Some("nosniff"));
    }
    for guess in ["/v1/payments", "/v1/payments/M000001", payment] {
        let body = api.send("POST", guess, "").body;
        assert!(body.contains("use PUT /v1/payments/{mch_id}/{out_trade_no};"), "{body}");
    }
    let allowed = api.send("DELETE", payment, "");
    assert_eq!(allowed.header("allow").unwrap().split(',').count(), 3, "{allowed:?}");
    let ready = api.send("GET", "/ready/", "");
    assert_eq!(ready.status, 503);
}

#[test]
fn a_caller_without_valid_credentials_gets_401() {
    let (_deployment, _process, api) = lone_server();
    let good = "07".repeat(32);
    let token = &api.authorization["Bearer ".len()..];
    let signed =
        |key: u32| format!("key_id={key}, timestamp=1764028800000, nonce=1, signature={good}");
    let cases = [
        ("x-nothing", String::new(), "UNAUTHORISED"),
        ("authorization", token.to_owned(), "UNAUTHORISED"),
        ("authorization", "Bearer ".into(), "UNAUTHORISED"),
        ("authorization", format!("Bearer {}", &token[1..]), "UNAUTHORISED"),
        ("authorization", format!("Basic {token}"), "UNAUTHORISED"),
        // The sites read key 0 as unsigned, and they trust this server.
        (SIGNATURE, signed(0), "BAD_SIGNATURE"),
        (SIGNATURE, signed(1).replace(&good, ""), "BAD_SIGNATURE"),
        (SIGNATURE, signed(1).replace(&good, "00"), "BAD_SIGNATURE"),
        (SIGNATURE, format!("{}, key_id=2", signed(1)), "BAD_SIGNATURE"),
        (SIGNATURE, "key_id=1".into(), "BAD_SIGNATURE"),
        (SIGNATURE_2, format!("key_id=2, signature={good}"), "BAD_SIGNATURE"),
    ];
    for (header, value, code) in cases {
        let response =
            send(&api.address, "GET", "/v1/payments/M000001/order-1", &[(header, &value)], "")
                .unwrap();
        assert_eq!((response.status, &response.json()["code"]), (401, &json!(code)), "{value}");
        assert_eq!(response.header("www-authenticate"), Some("Bearer"));
        assert!(!response.body.contains(&good), "{}", response.body);
    }
}

#[test]
fn the_reference_needs_no_token_and_loads_nothing() {
    let (_deployment, _process, api) = lone_server();
    let page = get(&api.address, "/docs").unwrap();
    assert_eq!((page.status, page.header("content-type")), (200, Some("text/html; charset=utf-8")));
    assert!(page.header("content-security-policy").unwrap().starts_with("default-src 'none';"));
    assert!(page.body.contains("<section id='pay'>") && !page.body.contains("<script"));
}

#[test]
fn every_path_and_method_of_the_document_is_served() {
    let (_deployment, _process, api) = lone_server();
    let document = api.send("GET", "/openapi.json", "").json();
    let paths = document["paths"].as_object().unwrap();
    assert_eq!(paths.len(), 32);
    for (template, operations) in paths {
        for method in operations.as_object().unwrap().keys().filter(|key| *key != "parameters") {
            // The path's own handler rejects an invalid name, or finds no site.
            let wrong = ["out_trade_no", "signing_id", "mch_id"]
                .into_iter()
                .find(|it| template.contains(it));
            let path = wrong.map_or(template.clone(), |name| template.replace(name, "a%20b"));
            let response = api.send(&method.to_uppercase(), &path.replace(['{', '}'], ""), "");
            let code = if wrong.is_some() { "INVALID_FIELD" } else { "BOOKS_UNAVAILABLE" };
            let problem = response.json();
            let actual = (problem["code"].as_str(), problem["field"].as_str());
            assert_eq!(actual, (Some(code), wrong), "{method} {template}: {problem}");
        }
    }
}

#[test]
fn a_caller_learns_when_to_retry() {
    let deployment = Deployment::init(1);
    let channel = deployment.channel(&["--payers", "600s"]);
    let _switch = deployment.serve();
    let caller = Caller::new(&deployment);
    let pay = |id: &str, amount| caller.send("PUT", id, &crate::http::order(amount));
    let open = pay("open", 5);
    assert_eq!((open.status, &open.json()["final"]), (202, &json!(false)));
    assert!(open.header("retry-after").is_some(), "{open:?}");

    let capped = deployment.file("capped.toml");
    std::fs::write(&capped, "[[merchants]]\nid = \"M000001\"\nlimits = { daily_cap = 100 }")
        .unwrap();
    done(&deployment.admin(&["merchant", "put", "--replace", capped.to_str().unwrap()]));
    let capped = pay("capped", 101);
    assert_eq!((capped.status, &capped.json()["code"]), (429, &json!("DAILY_CAP_EXCEEDED")));

    channel.stop();
    wait_until("the channel is down", || !deployment.channel_is_up());
    let rejected = pay("refused", 5);
    assert_eq!((rejected.status, &rejected.json()["again"]), (503, &json!("same")));
}

#[test]
fn a_stalled_site_leaves_the_outcome_unknown() {
    let mut cluster = Cluster::init(3, 1);
    cluster.deployment.settings("http.toml").set("http.deadline_ms", 1_000);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let _api_server = cluster.deployment.api_server();
    let caller = Caller::new(&cluster.deployment);
    let pay = |id: &str| caller.send("PUT", id, &crate::http::order(5));
    wait_until("payments flow", || pay("first").status == 200);
    (1..=3).for_each(|site| cluster.process(site).signal("STOP"));
    let unknown = pay("second");
    // A server that has already detected the stall sends nothing.
    let actual = (unknown.status, unknown.json()["money"].to_string());
    assert!(
        matches!((actual.0, &*actual.1), (504, "\"possibly\"") | (503, "\"no\"")),
        "{unknown:?}"
    );
    (1..=3).for_each(|site| cluster.process(site).signal("CONT"));
    wait_until("the same request has an outcome", || pay("second").json()["final"] == true);
    let end = pay("second").json();
    assert_eq!(end["state"], "PAID", "{end}");
}
