//! Payments over HTTP, by clients that know nothing of this project.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use protocol::id::OutRefundNo;
use protocol::message::{Auth, OrderRequest, Pay, Refund, kind};
use protocol::money::{Amount, Currency};
use serde_json::{Value, json};
pub(crate) use tests::Caller;
use tests::cluster::Cluster;
use tests::gateway::{Gateway, Merchant, by_id, merchant, pay, signed_pay};
use tests::http::{exchange, send};
use tests::{Deployment, text, wait_until};

/// Returns a payment's request body, which is identical for the same amount.
pub(crate) fn order(amount: u64) -> String {
    // Rounded to whole days, so that repeated requests are identical.
    let day_ms = 86_400_000;
    let expire = (tests::gateway::now_ms() / day_ms + 2) * day_ms;
    let order = json!({
        "amount": amount, "currency": "CNY", "method": "WALLET", "scene": "APP",
        "payer_token": "tok_5f3c", "time_expire": expire, "tags": { "店": "<b>\r\nA&B=1%" },
    });
    order.to_string()
}

#[test]
fn payments_are_made_queried_refunded_and_reversed() {
    let (deployment, _channel, switch) = Deployment::serving(20);
    let caller = Caller::new(&deployment);
    let paid = caller.send("PUT", "order|1", &order(1_250));
    let payment = paid.json();
    assert_eq!(
        (paid.status, &payment["state"], &payment["final"]),
        (200, &json!("PAID"), &json!(true))
    );
    assert_eq!(payment["transaction_id"].as_str().unwrap().len(), 18, "a text");
    assert_eq!((&payment["amount"], &payment["replayed"]), (&json!(1_250), &json!(false)));
    let again = caller.send("PUT", "order|1/", &order(1_250)).json();
    assert_eq!(
        (&again["transaction_id"], &again["replayed"]),
        (&payment["transaction_id"], &json!(true))
    );
    assert_eq!(caller.send("GET", "order%7C1?refresh=true", "").json(), payment);

    let other = caller.send("PUT", "order|1", &order(1_251));
    let problem = other.json();
    assert_eq!((other.status, &problem["code"]), (409, &json!("IDEMPOTENCY_CONFLICT")));
    assert_eq!((&problem["money"], &problem["again"]), (&json!("possibly"), &json!("never")));
    assert_eq!((&problem["existing"], problem.get("payment")), (&payment, None));
    let closed = caller.send("POST", "order|1/close", "");
    let problem = closed.json();
    assert_eq!((closed.status, &problem["code"]), (409, &json!("ORDER_PAID")));
    assert_eq!(problem["payment"]["state"], "PAID", "{problem}");

    let body = json!({ "amount": 250, "currency": "CNY", "reason": "太小 & zu klein" }).to_string();
    let refund = caller.send("PUT", "order|1/refunds/r-1", &body);
    let payment = refund.json();
    assert_eq!((refund.status, &payment["state"]), (200, &json!("SUCCESS")), "{payment}");
    assert_eq!((&payment["amount"], &payment["refunded"]), (&json!(250), &json!(250)));
    assert_eq!(caller.send("GET", "order|1/refunds/r-1", "").json(), payment);
    let unknown = caller.send("GET", "order|1/refunds/r-2", "");
    assert_eq!((unknown.status, unknown.json()["code"].as_str()), (404, Some("REFUND_NOT_FOUND")));
    assert_eq!(caller.send("GET", "order-2", "").status, 404);

    assert_eq!(caller.send("PUT", "order-3", &order(99)).status, 200);
    let reversed = caller.send("POST", "order-3/reverse", "{}").json();
    assert_eq!((&reversed["state"], &reversed["refunded"]), (&json!("PAID"), &json!(99)));
    let never = caller.send("POST", "order-4/close", "").json();
    assert_eq!((&never["state"], &never["transaction_id"]), (&json!("CLOSED"), &Value::Null));
    for (method, path, body) in [("PUT", "", &*order(7)), ("GET", "", ""), ("POST", "/reverse", "")]
    {
        assert_eq!(caller.send(method, &format!("order-4{path}"), body).json(), never, "{method}");
    }
    for (method, body, code) in [("PUT", &*body, "NOT_PAID"), ("GET", "", "REFUND_NOT_FOUND")] {
        assert_eq!(caller.send(method, "order-4/refunds/r-1", body).json()["code"], code);
    }

    // Only the switch knows the bound of this field.
    let late = order(1).replace("\"time_expire\":1", "\"time_expire\":2");
    let late = caller.send("PUT", "late", &late);
    let problem = late.json();
    assert_eq!((late.status, &problem["field"]), (400, &json!("time_expire")), "{problem}");
    assert!(problem["detail"].as_str().unwrap().contains("7 days"), "{problem}");

    let load = "run --config gateway.toml --rate 50 --duration 2 --warmup 0 --http";
    let load = text(&deployment.command("loadgen", load).arg(&caller.address).output().unwrap());
    assert!(load.contains("PAID 100"), "{load}");

    assert!(switch.stop().success());
    let check = deployment.check(1);
    assert!(text(&check).contains(&format!("{} (HTTP), 1 configured client\n", caller.address)));
}

#[test]
fn variations_in_http_requests_are_accepted() {
    let (deployment, _channel, _switch) = Deployment::serving(1);
    let Caller { address, authorization, .. } = Caller::new(&deployment);
    let body = order(5);
    let (half, rest) = body.split_at(20);
    let chunked =
        format!("{:x}\r\n{half}\r\n{:X};x=y\r\n{rest}\r\n0\r\n\r\n", half.len(), rest.len());
    let length = body.len();
    let forms = [
        ("chunked", "Transfer-Encoding: chunked\r\n".to_owned(), chunked),
        ("continue", format!("Expect: 100-continue\r\nContent-Length: {length}\r\n"), body.clone()),
        (
            "bom",
            format!(
                "CONTENT-TYPE: application/json; charset=utf-8\r\ncontent-length: {}\r\n",
                length + 3
            ),
            format!("\u{feff}{body}"),
        ),
        (
            "form",
            format!(
                "Content-Type: application/x-www-form-urlencoded\r\nPrefer: respond-async, \
                 wait=2\r\nContent-Length: {length}\r\n"
            ),
            body.clone(),
        ),
    ];
    for (id, headers, body) in forms {
        let request = format!(
            "PUT /v1/payments/M000001/{id} HTTP/1.1\r\nhOST: x\r\nconnection: close\r\n\
             AUTHORIZATION: bearer  {}\r\n{headers}\r\n{body}",
            &authorization["Bearer ".len()..]
        );
        let paid = exchange(&address, &request).unwrap();
        assert_eq!((paid.status, &paid.json()["state"]), (200, &json!("PAID")), "{id}: {paid:?}");
    }
    let headers = [("authorization", &*authorization)];
    let head = send(&address, "HEAD", "/v1/payments/M000001/bom", &headers, "").unwrap();
    assert_eq!((head.status, &*head.body), (200, ""));
    assert!(head.header("content-length").unwrap().parse::<u32>().unwrap() > 100, "{head:?}");
    assert!(head.header("date").is_some() && head.header("cache-control") == Some("no-store"));
    let metrics = tests::http::get(&address, "/metrics").unwrap().body;
    assert!(metrics.contains("payswitch_http_requests_total{status=\"200\"} 5\n"), "{metrics}");
}

#[test]
fn what_real_libraries_send_is_understood() {
    let (deployment, _channel, _switch) = Deployment::serving(1);
    let caller = Caller::new(&deployment);
    let with = |field: &str, value: Option<Value>| {
        let mut body: Value = serde_json::from_str(&order(5)).unwrap();
        body[field] = value.into();
        body.to_string()
    };
    // Each pair is the same content, so the second is a repeat and no conflict.
    let pairs = [
        ("true", "notify", json!(true), Some(json!("yes"))),
        ("false", "notify", json!(false), None),
        ("php", "tags", json!([]), None),
    ];
    for (id, field, value, same) in pairs {
        let paid = caller.send("PUT", id, &with(field, Some(value)));
        assert_eq!(paid.status, 200, "{paid:?}");
        assert_eq!(caller.send("PUT", id, &with(field, same)).json()["replayed"], true);
    }
    assert_eq!(caller.send("POST", "php/reverse", "[]").json()["refunded"], 5);

    let (Caller { address, authorization, .. }, body) = (&caller, order(5));
    let path = "/v1/payments/M000001/raw";
    let headers = [("Authorization", &**authorization), ("Content-Encoding", "GZip")];
    let rejected = send(address, "PUT", path, &headers, &body).unwrap();
    assert_eq!((rejected.status, rejected.header("accept-encoding")), (415, Some("identity")));

    let (mut tcp, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    let head = format!("Authorization: {authorization}\r\nContent-Length: {}", body.len());
    let request = format!("PUT {path} HTTP/1.1\r\nHost: x\r\n{head}\r\n\r\n{body}");
    tcp.write_all(request.as_bytes()).unwrap();
    tcp.shutdown(Shutdown::Write).unwrap();
    tcp.read_to_string(&mut response).unwrap();
    assert!(response.contains("\"state\":\"PAID\""), "a half-closed connection: {response}");
}

#[test]
fn merchants_sign_their_own_requests_and_no_secret_reaches_a_log() {
    let deployment = Deployment::init(20);
    deployment.set("tokens[0].merchants", ["M000002"]);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let caller = Caller::new(&deployment);
    let rejected = caller.send("PUT", "token", &order(7));
    assert_eq!(
        (rejected.status, rejected.json()["code"].as_str()),
        (403, Some("GATEWAY_NOT_ALLOWED"))
    );

    // An HMAC key and one of Ed25519.
    for at in [0, 19] {
        let m = merchant(&deployment, at);
        let path = format!("/v1/payments/{}/signed", m.id);
        let order = Pay { notify: b"yes", ..pay(&m, "signed", 700) };
        let body = json!({
            "amount": 700, "currency": "CNY", "method": order.method.name(), "notify": "yes",
            "scene": order.scene.name(), "payer_token": std::str::from_utf8(order.payer_token).unwrap(),
            "time_expire": order.time_expire_ms,
        });
        let call = |method, path: &str, body: &str, signature: &str| {
            let headers = [("Payswitch-Signature", signature)];
            send(&caller.address, method, path, &headers, body).unwrap()
        };
        let good = sign(&m, m.now_ms(), |auth, out| Pay { auth, ..order }.canonical(out));
        let paid = call("PUT", &path, &body.to_string(), &good);
        assert_eq!((paid.status, &paid.json()["state"]), (200, &json!("PAID")), "{paid:?}");
        let other = call("PUT", &path, &body.to_string().replace("700", "701"), &good);
        assert_eq!((other.status, other.json()["code"].as_str()), (401, Some("BAD_SIGNATURE")));
        let old = sign(&m, m.now_ms() - 600_000, |auth, out| Pay { auth, ..order }.canonical(out));
        let old = call("PUT", &path, &body.to_string(), &old);
        let problem = old.json();
        assert_eq!((old.status, &problem["again"]), (401, &json!("signed anew")), "{problem}");
        assert!(
            problem["detail"].as_str().unwrap().contains("behind the server's clock"),
            "{problem}"
        );

        let refund = Refund {
            mch_id: m.id,
            order: by_id("signed"),
            out_refund_no: OutRefundNo::parse(b"r-1").unwrap(),
            amount: Amount::new(700).unwrap(),
            currency: Currency::new(*b"CNY").unwrap(),
            reason: b"",
            wait_ms: 0,
            auth: Auth::NONE,
        };
        let signature = sign(&m, m.now_ms(), |auth, out| Refund { auth, ..refund }.canonical(out));
        let body = json!({ "amount": 700, "currency": "CNY" }).to_string();
        let refund = call("PUT", &format!("{path}/refunds/r-1"), &body, &signature);
        assert_eq!(
            (refund.status, &refund.json()["state"]),
            (200, &json!("SUCCESS")),
            "{refund:?}"
        );
        let signature = good.rsplit_once('=').unwrap().1;
        assert!(!switch.printed().contains(signature));
    }
    let token = caller.authorization.rsplit_once(' ').unwrap().1;
    assert!(!switch.printed().contains(token));
}

#[test]
fn a_signed_cancel_blocks_a_payment_that_is_signed_later() {
    let deployment = Deployment::init(1);
    let (_channel, _switch) = (deployment.channel(&[]), deployment.serve());
    let (caller, m) = (Caller::new(&deployment), merchant(&deployment, 0));
    for (id, kind) in [("close", kind::CLOSE), ("reverse", kind::REVERSE)] {
        let signature = sign(&m, m.now_ms() - 5_000, |auth, out| {
            OrderRequest { mch_id: m.id, order: by_id(id), refresh: false, wait_ms: 0, auth }
                .canonical(kind, out);
        });
        let headers = [("Payswitch-Signature", signature.as_str())];
        let path = format!("/v1/payments/{}/{id}/{id}", m.id);
        assert_eq!(send(&caller.address, "POST", &path, &headers, "").unwrap().status, 200);
        crate::run(async {
            let mut gateway = Gateway::open(&deployment).await;
            let reply = gateway.order(&signed_pay(&m, &pay(&m, id, 700), 1)).await;
            assert_eq!((reply.state.name(), reply.transaction_id), ("CLOSED", None), "{id}");
        });
    }
}

/// The header of a request whose canonical form is written by `canonical`.
fn sign(
    m: &Merchant,
    timestamp_ms: u64,
    canonical: impl FnOnce(Auth<'static>, &mut Vec<u8>),
) -> String {
    let auth = Auth { key_id: m.key_id, timestamp_ms, nonce: u64::MAX - 9, signature: b"" };
    let (mut form, mut signature) = (Vec::new(), [0; 64]);
    canonical(auth, &mut form);
    let length = m.key.sign(&form, &mut signature);
    let hex = switch::hex::encode(&signature[..length]);
    let (key, nonce) = (auth.key_id, auth.nonce);
    format!("key_id={key}, timestamp={timestamp_ms}, nonce={nonce}, signature={hex}")
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn callers_may_present_certificates() {
    let deployment = Deployment::init(1);
    deployment.set("http.cert", "certs/site-1.pem").set("http.key", "certs/site-1.key");
    deployment.set("http.ca", "certs/ca.pem").set("tokens[0].name", "gw-1");
    let _channel = deployment.channel(&[]);
    let _switch = deployment.serve();
    let url = format!("https://{}/v1/payments/M000001/order-1", deployment.http_address());
    let certs = deployment.file("certs");
    let call = |certificate: Option<&str>| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-X", "PUT", &url, "-d", &order(8), "-w", " %{http_code}", "--cacert"]);
        curl.arg(certs.join("ca.pem"));
        if let Some(name) = certificate {
            curl.arg("--cert").arg(certs.join(format!("{name}.pem")));
            curl.arg("--key").arg(certs.join(format!("{name}.key")));
        }
        let printed = text(&curl.output().unwrap());
        assert_eq!(tests::openapi::validate_printed(&printed), 1, "{printed}");
        printed
    };
    let paid = call(Some("gw-1"));
    assert!(paid.contains("\"state\":\"PAID\"") && paid.ends_with(" 200"), "{paid}");
    for (name, message) in [
        (None, "Bearer TOKEN is missing"),
        (Some("admin"), "does not belong to a configured client"),
    ] {
        let rejected = call(name);
        assert!(rejected.contains(message) && rejected.ends_with(" 401"), "{rejected}");
    }
}

#[test]
fn a_hundred_equal_puts_are_one_payment_and_a_killed_site_changes_no_reported_result() {
    const ORDERS: usize = 8;
    let mut cluster = Cluster::init(3, 20);
    let config = cluster.deployment.read("http.toml");
    let named = config.replace("address = \"127.0.0.1:", "address = \"localhost:");
    cluster.deployment.write("http.toml", &named);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let server = cluster.deployment.api_server();
    let caller = Caller::new(&cluster.deployment);
    let killed = AtomicBool::new(false);
    let leader = (1..=3).max_by_key(|site| cluster.leads(1)[usize::from(*site)]).unwrap();
    let results: Vec<Vec<Value>> = thread::scope(|scope| {
        let (killed, caller) = (&killed, &caller);
        let threads: Vec<_> = (0..ORDERS)
            .map(|index| {
                let call = move |nth: usize| {
                    // Half of them wait until the site is killed.
                    while nth % 2 == 1 && index > 0 && !killed.load(Ordering::Acquire) {
                        thread::sleep(Duration::from_millis(1));
                    }
                    let response = caller.send("PUT", &format!("at-once-{index}"), &order(100));
                    (response.status, response.json())
                };
                let count = if index == 0 { 100 } else { 12 };
                (0..count).map(|nth| scope.spawn(move || call(nth))).collect::<Vec<_>>()
            })
            .collect();
        cluster.kill(leader);
        killed.store(true, Ordering::Release);
        let responses = |handle: Vec<thread::ScopedJoinHandle<'_, (u16, Value)>>| {
            let responses = handle.into_iter().map(|handle| handle.join().unwrap());
            responses.filter(|(status, _)| *status == 200).map(|(_, results)| results).collect()
        };
        threads.into_iter().map(responses).collect()
    });
    for (index, results) in results.iter().enumerate() {
        let index = format!("at-once-{index}");
        wait_until("the payment has its outcome", || {
            caller
                .try_send("PUT", &index, &[], &order(100))
                .is_ok_and(|response| response.status == 200)
        });
        let now = caller.send("GET", &index, "").json();
        assert_eq!(now["state"], "PAID", "{now}");
        for results in results {
            let same = ["state", "transaction_id", "amount", "channel_ref", "finished_at"];
            assert!(same.iter().all(|field| results[field] == now[field]), "{results}\n{now}");
        }
        let other = caller.send("PUT", &index, &order(101));
        assert_eq!((other.status, other.json()["money"].as_str()), (409, Some("possibly")));
    }
    let payments = || cluster.deployment.total(leader % 3 + 1, "orders");
    wait_until("they are counted", || payments() >= ORDERS as u64);
    assert_eq!(payments(), ORDERS as u64);
    assert!(server.stop().success());
}
