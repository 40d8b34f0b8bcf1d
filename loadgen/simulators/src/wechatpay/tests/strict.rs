//! Requests that the real WeChat Pay rejects, and that a lenient simulator would accept.

use super::{Fixture, SECOND, code, json_of, ledger, take_callbacks};
use crate::web::message::{Headers, Reaction};
use crate::web::provider::Provider;
use serde_json::{Value, json};

const REFUNDS: &str = "/v3/refund/domestic/refunds";

impl Fixture {
    /// The official account, the app and the mini program.
    fn appids(&self) -> [String; 3] {
        [0, 1, 2].map(|at| self.provider.keys.accounts[0].appids[at].id().to_owned())
    }

    /// An order of any kind, with these fields added or replaced.
    fn order_with(&mut self, kind: &str, no: &str, fields: &Value) -> (u16, Value) {
        let mut body = json!({
            "appid": self.appid, "mchid": self.merchant.mchid, "description": "tea",
            "out_trade_no": no, "amount": {"total": 100}, "notify_url": "http://127.0.0.1:1/n",
        });
        body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        self.post(&format!("/v3/pay/transactions/{kind}"), body)
    }
}

fn header<'a>(headers: &'a Headers, name: &str) -> Option<&'a str> {
    headers.iter().find(|header| header.0 == name).map(|header| header.1.as_str())
}

#[test]
fn partners_and_merchants_are_rejected_at_each_others_paths() {
    let mut sim = Fixture::new("");
    let (merchant, partner) = (sim.merchant.mchid.clone(), sim.partner.mchid.clone());
    let direct = format!("/v3/pay/transactions/out-trade-no/no-1?mchid={partner}");
    for url in [direct, format!("{REFUNDS}/r-1")] {
        let response = json_of(sim.send(true, "GET", &url, ""));
        assert_eq!(code(&response), (400, "PARAM_ERROR"));
        assert_eq!(response.1["message"], "受理机构必须传入sub_mch_id");
    }
    assert_eq!(json_of(sim.send(true, "GET", "/v3/certificates", "")).0, 200);
    let query = format!("sp_mchid={merchant}&sub_mchid={}", sim.sub);
    let url = format!("/v3/pay/partner/transactions/out-trade-no/no-1?{query}");
    assert_eq!(code(&json_of(sim.send(false, "GET", &url, ""))), (403, "NO_AUTH"));
}

#[test]
fn a_revoked_certificate_is_rejected_without_a_signature() {
    let mut sim = Fixture::new("");
    let plan = format!("--revoked={}", sim.merchant.mchid);
    sim.plan(&plan);
    let Reaction::Reply(reply, _) = sim.send(false, "GET", "/v3/certificates", "") else {
        panic!()
    };
    assert_eq!((reply.status, header(&reply.headers, "Wechatpay-Signature")), (401, None));
    assert!(header(&reply.headers, "Request-ID").is_some());
    assert_eq!(json_of(sim.send(true, "GET", "/v3/certificates", "")).0, 200);
    sim.plan("");
    assert_eq!(sim.scan("no-1", 100).0, 200);
    sim.now.unix_ms = sim.provider.keys.accounts[0].certificate.expires_ms + 1_000;
    assert_eq!(sim.scan("no-1", 100).1["message"], "商户证书已过期");
}

#[test]
fn an_appid_is_limited_to_its_trade_types_and_payers() {
    let mut sim = Fixture::new("");
    let [official, app, mini] = &sim.appids();
    let of_mini = format!("o1{mini}");
    let cases = [
        ("app", app, None, ""),
        ("app", official, None, "APPID_MCHID_NOT_MATCH"),
        ("app", mini, None, "APPID_MCHID_NOT_MATCH"),
        ("native", app, None, ""),
        ("jsapi", official, Some("o1"), ""),
        ("jsapi", app, Some("o1"), "APPID_MCHID_NOT_MATCH"),
        ("jsapi", mini, Some(&*of_mini), ""),
        ("jsapi", official, Some(&*of_mini), "PARAM_ERROR"),
    ];
    for (at, (kind, appid, openid, rejection)) in cases.into_iter().enumerate() {
        let mut fields = json!({"appid": appid});
        if let Some(openid) = openid {
            fields["payer"] = json!({"openid": openid});
        }
        assert_eq!(
            code(&sim.order_with(kind, &format!("order-{at}"), &fields)).1,
            rejection,
            "{at}"
        );
    }
}

#[test]
fn texts_have_limits_and_unknown_fields_are_rejected() {
    let mut sim = Fixture::new("");
    let wrong = [
        json!({"description": "茶".repeat(128)}),
        json!({"description": "tea 🍵"}),
        json!({"attach": "a".repeat(129)}),
        json!({"goods_tag": ""}),
        json!({"sp_appid": "wx0"}),
        json!({"payer": {"openid": "o1"}}),
        json!({"scene_info": {"device_id": "till"}}),
        json!({"scene_info": {"payer_client_ip": "::1", "device_id": "d".repeat(33)}}),
    ];
    for fields in wrong {
        let response = sim.order_with("native", "order-1", &fields);
        assert_eq!(code(&response), (400, "PARAM_ERROR"), "{fields}");
    }
    let longest = json!({"description": "茶".repeat(127)});
    assert_eq!(sim.order_with("native", "order-1", &longest).0, 200);
}

#[test]
fn a_refund_waits_for_its_order_and_is_repeated_with_the_same_body() {
    let mut sim = Fixture::new("--refund-not-ready=10s");
    sim.scan("no-1", 100);
    let refund = |sim: &mut Fixture, reason: &str| {
        let amount = json!({"refund": 30, "total": 100, "currency": "CNY"});
        let body = json!({
            "out_trade_no": "no-1", "out_refund_no": "r-1", "amount": amount, "reason": reason,
        });
        code(&sim.post(REFUNDS, body)).1.to_owned()
    };
    assert_eq!(refund(&mut sim, "cold"), "ORDER_NOT_READY");
    sim.advance(SECOND * 10);
    assert_eq!(refund(&mut sim, &"茶".repeat(27)), "PARAM_ERROR", "81 bytes");
    let repeated = ["cold", "cold", "bitter"].map(|reason| refund(&mut sim, reason));
    assert_eq!(repeated, ["", "", "INVALID_REQUEST"]);
}

#[test]
fn a_rate_limit_has_two_codes() {
    let mut sim = Fixture::new("--rate-limit=0");
    let responses: Vec<_> = (0..20).map(|n| sim.scan(&format!("no-{n}"), 100)).collect();
    let codes: std::collections::BTreeSet<_> = responses.iter().map(code).collect();
    assert_eq!(codes, [(429, "FREQUENCY_LIMITED"), (429, "RATELIMIT_EXCEEDED")].into());
}

#[test]
fn a_quota_throttles_only_its_class_and_its_merchant() {
    let mut sim = Fixture::new("--quota=charges:1 --log-requests");
    assert_eq!([sim.scan("no-1", 100).0, sim.scan("no-2", 100).0], [200, 429]);
    assert_eq!([sim.state("no-1"), sim.state("no-2")], ["SUCCESS", "ORDER_NOT_EXIST"]);
    assert_eq!(sim.refund("no-1", "back-1", 10).0, 200);
    let mut log = Vec::new();
    let line = |it: Value| log.push(format!("{} {} {}", it["class"], it["id"], it["throttled"]));
    ledger::lines(sim.ledger_dir.path(), "wechatpay-requests", line).unwrap();
    assert_eq!((log.len(), &*log[1]), (5, r#""charges" "no-2" true"#));
    // A sub-merchant's quota is not its partner's.
    let (partner, sub) = (sim.partner.mchid.clone(), sim.sub.clone());
    let url = format!("/v3/pay/partner/transactions/out-trade-no/no-3?sp_mchid={partner}");
    for (limited, status) in [(&partner, 404), (&sub, 429)] {
        sim.plan(&format!("--quota=queries:0:{limited}"));
        assert_eq!(sim.get(&format!("{url}&sub_mchid={sub}")).0, status);
        assert_eq!(sim.state("no-1"), "REFUND");
    }
}

#[test]
fn rejected_charges_are_not_executed_while_queries_work() {
    for (mode, status, is_json) in
        [("throttle", 429, true), ("429", 429, false), ("503", 503, false), ("hang", 0, false)]
    {
        let mut sim = Fixture::new(&format!("--reject=charges:100%:{mode}"));
        let response = sim.scan("no-1", 100);
        assert_eq!((response.0, response.1.is_object()), (status, is_json));
        assert_eq!(sim.state("no-1"), "ORDER_NOT_EXIST");
    }
    let mut sim = Fixture::new("--reject=all:50%:throttle");
    let passed = (0..40).filter(|_| sim.state("no-1") == "ORDER_NOT_EXIST").count();
    assert!((10..30).contains(&passed), "each retry has a new chance: {passed}");
    for bad in ["all:1%", "some:1%:hang", "all:101%:hang", "all:1%:200"] {
        assert!(crate::FaultArgs::parse(&format!("--reject={bad}")).is_err(), "{bad}");
    }
}

#[test]
fn every_nth_order_gets_no_callback() {
    let mut sim = Fixture::new("--notice-never=3");
    for n in 0..7 {
        sim.order(&format!("order-{n}"));
    }
    sim.advance(SECOND);
    assert_eq!(take_callbacks(&mut sim.provider, sim.now).len(), 5);
}

#[test]
fn barcodes_can_have_payers_of_their_own() {
    let mut sim = Fixture::new("--payers=1s --payers-never=100% --barcode-payers=100%:2s");
    assert_eq!([sim.scan("no-1", 100).0, sim.order("order-2").0], [202, 200]);
    sim.advance(SECOND * 2);
    assert_eq!([sim.state("no-1"), sim.state("order-2")], ["SUCCESS", "NOTPAY"]);
}

#[test]
fn a_reported_payerror_needs_a_reversal() {
    let mut sim = Fixture::new("--payer-after=1s\n--decline=100%");
    sim.scan("no-1", 100);
    sim.advance(SECOND * 15);
    assert_eq!((sim.state("no-1"), sim.provider.unreversed.len()), ("PAYERROR".into(), 1));
    sim.cancel("no-1", "reverse");
    assert_eq!((sim.state("no-1"), sim.provider.unreversed.len()), ("REVOKED".into(), 0));
}

#[test]
fn an_h5_url_expires_after_five_minutes_and_a_retry_gets_a_new_one() {
    let mut sim = Fixture::new("--payer-after=360s");
    let fields = json!({
        "scene_info": {"payer_client_ip": "203.0.113.9", "h5_info": {"type": "Wap"}},
        "time_expire": "2026-01-01T08:30:00+08:00",
    });
    sim.order_with("h5", "browser-1", &fields);
    sim.order("order-1");
    sim.advance(SECOND * 400);
    assert_eq!(["browser-1", "order-1"].map(|no| sim.state(no)), ["NOTPAY", "SUCCESS"]);
    assert_eq!(sim.order_with("h5", "browser-1", &fields).0, 200);
    sim.advance(SECOND);
    assert_eq!(sim.state("browser-1"), "SUCCESS");
}

#[test]
fn callbacks_use_both_keys_while_a_merchant_migrates() {
    let mut sim = Fixture::new("");
    sim.serial = "PUB_KEY_ID_1";
    for n in 0..20 {
        sim.order(&format!("order-{n}"));
    }
    sim.advance(SECOND);
    let callbacks = take_callbacks(&mut sim.provider, sim.now);
    let mut by_public_key = |plan| {
        sim.plan(plan);
        let signed = callbacks.iter().map(|(_, callback)| sim.provider.sign(callback, sim.now).0);
        signed.filter(|it| header(it, "Wechatpay-Serial").unwrap().starts_with("PUB_KEY")).count()
    };
    assert_eq!(by_public_key(""), 20);
    assert!((1..20).contains(&by_public_key("--notice-by-certificate=50%")));
}

#[test]
fn a_paid_order_retried_with_another_callback_url_gets_any_of_three_errors() {
    let (mut sim, mut codes) = (Fixture::new(""), std::collections::BTreeSet::new());
    for id in (0..16).map(|it| format!("order-{it}")) {
        sim.order_with("native", &id, &json!({}));
        sim.advance(SECOND);
        let retry = sim.order_with("native", &id, &json!({"notify_url": "http://127.0.0.1:1/m"}));
        codes.insert(code(&retry).1.to_owned());
    }
    assert_eq!(Vec::from_iter(codes), ["INVALID_REQUEST", "ORDERPAID", "OUT_TRADE_NO_USED"]);
}
