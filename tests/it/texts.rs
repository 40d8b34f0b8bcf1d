//! Tags, refunds' reasons and operators' notes in any script.

use protocol::code::{OrderState, RefundState};
use protocol::id::OutRefundNo;
use protocol::message::{Pay, Refund, Tags};
use protocol::text::{self, REASON_MAX};
use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::gateway::{by_id, merchant, now_ms, pay};
use tests::{Deployment, done, wait_until};

use crate::cluster::connect;
use crate::http::Caller;
use crate::run;

const SUBJECT: &str = "星巴克中杯拿铁咖啡两杯加蛋糕一份";
const REFUND: &str = r#"{"amount":1,"currency":"CNY","reason":"商品质量问题，退款"}"#;
const DECISIONS: &str = "merchant,out_trade_no,decision,note\nM000001,x-1,moved,已核对\n";

fn order(tags: &Value, time_expire: u64) -> String {
    let order = json!({
        "amount": 1250, "currency": "CNY", "method": "QR_CODE", "scene": "WEB",
        "time_expire": time_expire, "tags": tags,
    });
    order.to_string()
}

/// Returns the detail of a request's rejection, which must name this field.
#[track_caller]
fn rejected(caller: &Caller, path: &str, body: &str, field: &str) -> String {
    let response = caller.send("PUT", path, body);
    let problem = response.json();
    assert_eq!((response.status, problem["field"].as_str()), (400, Some(field)), "{problem}");
    problem["detail"].as_str().unwrap().to_owned()
}

#[track_caller]
fn becomes(caller: &Caller, path: &str, body: &str, state: &str) {
    wait_until(state, || {
        let response = caller.send("PUT", path, body);
        assert!(response.status < 300 || response.status == 503, "{response:?}");
        response.json()["state"] == state
    });
}

#[test]
fn a_subject_a_note_and_a_reason_in_chinese_are_accepted_and_explained() {
    let deployment = Deployment::init(1);
    let _channel = deployment.channel(&["--wrong-amount", "100%"]);
    let _switch = deployment.serve();
    let caller = Caller::new(&deployment);
    let (longest, expire) = ("星".repeat(42) + "ab", now_ms() + 600_000);
    let tags = json!({ "subject": SUBJECT, "longest": longest, "店": "A&B=1%\u{1b}[2J\u{9b}" });
    becomes(&caller, "x-1", &order(&tags, expire), "MANUAL");
    let longer = order(&json!({ "subject": longest.clone() + "c" }), expire);
    assert!(rejected(&caller, "x-2", &longer, "tags").contains("128 bytes of UTF-8"));

    let file = |name: &str| deployment.path(name);
    let [table, cert, key] = ["decisions.csv", "certs/admin-2.pem", "certs/admin-2.key"].map(file);
    std::fs::write(&table, DECISIONS).unwrap();
    done(&deployment.admin(&["decide", "--file", &table]));
    done(&deployment.admin(&["--cert", &cert, "--key", &key, "decide", "--file", &table]));
    becomes(&caller, "x-1/refunds/r-1", REFUND, "SUCCESS");
    let refund = |reason| json!({ "amount": 1, "currency": "CNY", "reason": reason }).to_string();
    becomes(&caller, "x-1/refunds/r-2", &refund("退".repeat(30)), "SUCCESS");
    becomes(&caller, "x-1/refunds/r-3", &refund("退".repeat(22) + "4111111111111111"), "SUCCESS");
    let dated = "退".repeat(18) + "2027-01-03 4111111111111111";
    becomes(&caller, "x-1/refunds/r-5", &refund(dated), "SUCCESS");
    assert!(
        rejected(&caller, "x-1/refunds/r-4", &refund("退".repeat(257)), "reason").contains("256")
    );
    let signature = format!("key_id=1, timestamp=1, nonce=1, signature={}", "07".repeat(32));
    let (path, headers) =
        ("/v1/payments/M000001/x-1/refunds/r-4", [("payswitch-signature", &*signature)]);
    let signed =
        tests::http::send(&caller.address, "PUT", path, &headers, &refund("退".repeat(27)));
    assert!(signed.unwrap().json().to_string().contains("allowed: at most 80 bytes of UTF-8"));

    let explained = done(&deployment.admin(&["explain", "M000001", "x-1"]));
    for line in [
        &format!("tag subject: {SUBJECT}"),
        &format!("tag longest: {longest}"),
        r"tag 店: A&B=1%\u001b[2J\u009b",
        "note of admin: 已核对",
        "note of admin-2: 已核对",
        "reason of r-1: 商品质量问题，退款",
        &format!("reason of r-2: {}", "退".repeat(26)),
        &format!("reason of r-3: {}", "退".repeat(22)),
        &format!("reason of r-5: {}", "退".repeat(18)),
    ] {
        assert!(explained.lines().any(|shown| shown == line), "{line}: {explained}");
    }
    let as_json = done(&deployment.admin(&["--json", "explain", "M000001", "x-1"]));
    assert!(!as_json.contains(['\u{1b}', '\u{9b}']), "{as_json:?}");
    let as_json: Value = serde_json::from_str(&as_json).unwrap();
    let tag = json!({ "kind": "tag", "of": "店", "text": tags["店"] });
    assert!(as_json["texts"].as_array().unwrap().contains(&tag), "{as_json}");

    let dump = done(&deployment.payswitch(&["log", "dump", &file("data/site-1")]));
    let records: Vec<Value> = dump.lines().flat_map(serde_json::from_str).collect();
    assert!(records.iter().any(|it| it["reason_text"] == "商品质量问题，退款"), "{dump}");
    assert!(records.iter().any(|it| it["note"] == "已核对"), "{dump}");
    assert!(!dump.contains(SUBJECT), "tags may name the payer");
}

#[test]
fn long_texts_are_accepted_over_quic() {
    let (cluster, _channel) = Cluster::init(3, 1).serve();
    let (m, mut buffer) = (merchant(&cluster.deployment, 0), Vec::new());
    let tags = Tags::from_texts(&[("subject", SUBJECT)], &mut buffer).unwrap();
    let long = Pay { tags, ..pay(&m, "quic", 100) };
    let reason = text::encode(&"退".repeat(26), REASON_MAX).unwrap();
    let refund = Refund {
        mch_id: m.id,
        order: by_id("quic"),
        out_refund_no: OutRefundNo::parse(b"r").unwrap(),
        amount: long.amount,
        currency: long.currency,
        reason: reason.as_bytes(),
        wait_ms: 0,
        auth: long.auth,
    };
    run(async {
        let client = connect(&cluster).await;
        let signer = m.signer();
        let within = std::time::Duration::from_secs(60);
        assert_eq!(client.pay(&long, &signer, within).await.unwrap().state, OrderState::Paid);
        let refunded = client.refund(&refund, &signer, within).await.unwrap();
        assert_eq!(refunded.state, RefundState::Success);
    });
    let explained = cluster.admin(1, &["explain", "M000001", "quic"]);
    assert!(explained.contains(&format!("reason of r: {reason}\n")), "{explained}");
}
