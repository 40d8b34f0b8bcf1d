//! The global API, under both readings.

use super::*;

const PAY: &str = "/v3/global/micropay/transactions/pay";
const NATIVE: &str = "/v3/global/transactions/native";
const WAITING: &str = "--payer-after=1s --payer-never=100%";

/// A fixture whose merchant is the global one, and whose partner is the mainland's merchant.
fn abroad(plan: &str) -> Fixture {
    let mut sim = Fixture::new(plan);
    let Account { mchid, certificate, .. } = &*sim.provider.keys.accounts[2];
    let signer = Signer::load(&files().join("channels/global_key.pem")).unwrap();
    let global = Merchant { mchid: mchid.clone(), serial: certificate.serial.clone(), signer };
    sim.partner = std::mem::replace(&mut sim.merchant, global);
    sim
}

impl Fixture {
    fn global_body(&self, id: &str, trade: &str) -> Value {
        let mut body = json!({
            "appid": self.appid, "mchid": self.merchant.mchid, "description": "tea",
            "out_trade_no": id, "amount": {"total": 1_000, "currency": "HKD"},
            "trade_type": trade, "merchant_category_code": "5812",
        });
        match trade {
            "MICROPAY" => body["payer"] = json!({"auth_code": "130061098828009406"}),
            _ => body["notify_url"] = json!("http://127.0.0.1:1/n"),
        }
        body
    }

    fn global_get(&mut self, path: &str) -> (u16, Value) {
        self.get(&format!("/v3/global/{path}?mchid={}", self.merchant.mchid))
    }

    fn global_cancel(&mut self, id: &str, how: &str) -> (u16, Value) {
        let product = if how == "reverse" { "/micropay" } else { "" };
        let url = format!("/v3/global{product}/transactions/out-trade-no/{id}/{how}");
        self.post(&url, json!({"mchid": self.merchant.mchid}))
    }

    fn global_refund(&mut self, id: &str, appid: &str, currency: &str) -> (u16, Value) {
        let body = json!({
            "mchid": self.merchant.mchid, "appid": appid, "out_trade_no": "till-1",
            "out_refund_no": id, "amount": {"refund": 100, "total": 1_000, "currency": currency},
        });
        self.post("/v3/global/refunds", body)
    }
}

#[test]
fn each_kind_of_account_is_rejected_on_the_others_paths() {
    let mut sim = abroad("--global-reading=alike");
    assert_eq!(code(&sim.scan("till-1", 100)), (403, "NO_AUTH"));
    assert_eq!(code(&sim.get("/v3/certificates")), (403, "NO_AUTH"));
    assert_eq!(code(&sim.get("/v3/bill/tradebill?bill_date=2025-12-30")), (403, "NO_AUTH"));
    assert_eq!(sim.get("/v3/global/certificates").0, 200);
    assert_eq!(
        code(&json_of(sim.send(true, "GET", "/v3/global/certificates", ""))),
        (403, "NO_AUTH")
    );
}

#[test]
fn undefined_missing_and_wrong_fields_are_rejected() {
    let mut sim = abroad("");
    let wrong = [
        ("settle_info", json!({"profit_sharing": false})),
        ("scene_info", json!({"h5_info": {"type": "Wap"}})),
        ("scene_info", json!({"store_info": {"out_id": "1", "name": "a", "address": "b"}})),
        ("scene_info", json!({"store_info": {"id": "1"}})),
        ("limit_pay", json!(["no_credit"])),
        ("trade_type", json!("APP")),
        ("merchant_category_code", json!(5812)),
        ("merchant_category_code", json!("581")),
        ("amount", json!({"total": 1})),
        ("amount", json!({"total": 1, "currency": "USD"})),
    ];
    let valid = sim.global_body("order-1", "NATIVE");
    for (name, value) in wrong {
        let mut body = valid.clone();
        body[name] = value;
        assert_eq!(code(&sim.post(NATIVE, body.clone())), (400, "PARAM_ERROR"), "{body}");
    }
    for name in valid.as_object().unwrap().keys() {
        let mut body = valid.clone();
        body.as_object_mut().unwrap().remove(name);
        assert_eq!(code(&sim.post(NATIVE, body)), (400, "PARAM_ERROR"), "{name}");
    }
    let mut page = sim.global_body("order-2", "MWEB");
    page["scene_info"] = json!({"payer_client_ip": "203.0.113.9"});
    assert_eq!(sim.post("/v3/global/transactions/mweb", page.clone()).0, 400);
    page["scene_info"]["store_info"] = json!({"name": "a", "address": "b"});
    assert_eq!(sim.post("/v3/global/transactions/h5", page.clone()).0, 404);
    assert!(sim.post("/v3/global/transactions/mweb", page).1["mweb_url"].is_string());
    assert_eq!(sim.post(NATIVE, valid).0, 200);
    let with_appid = json!({"mchid": sim.merchant.mchid, "appid": sim.appid});
    let reversed = sim.post("/v3/global/micropay/transactions/out-trade-no/a/reverse", with_appid);
    assert_eq!(code(&reversed), (400, "PARAM_ERROR"));
}

#[test]
fn the_payer_pays_yuan_and_a_refund_is_only_accepted() {
    for (reading, currency, other_appid) in
        [("unlike", Value::Null, 400), ("alike", json!("HKD"), 200)]
    {
        let mut sim = abroad(&format!("--global-reading={reading}"));
        let (_, paid) = sim.post(PAY, sim.global_body("till-1", "MICROPAY"));
        assert!(paid["id"].is_string() && paid.get("transaction_id").is_none(), "{paid}");
        let amount = &paid["amount"];
        assert_eq!([&amount["total"], &amount["payer_total"]], [1_000, 917]);
        assert_eq!([&amount["currency"], &amount["payer_currency"]], [&currency, &json!("CNY")]);

        let (appid, app) =
            (sim.appid.clone(), sim.provider.keys.accounts[2].appids[1].id().to_owned());
        assert_eq!(code(&sim.global_refund("r-1", &appid, "CNY")), (400, "PARAM_ERROR"));
        let (_, accepted) = sim.global_refund("r-1", &appid, "HKD");
        let names = Vec::from_iter(accepted.as_object().unwrap().keys().map(String::as_str));
        assert_eq!(names.len(), 4);
        assert!(
            ["amount", "create_time", "id", "out_refund_no"].iter().all(|it| names.contains(it))
        );
        assert_eq!(sim.global_refund("r-2", &appid, "HKD").0, 429);
        sim.advance(60 * SECOND);
        let (_, refund) = sim.global_get("refunds/out-refund-no/r-1");
        assert_eq!(
            [&refund["status"], &refund["amount"]["currency"]],
            [&json!("SUCCESS"), &currency]
        );
        assert_eq!(sim.global_refund("r-2", &app, "HKD").0, other_appid);
        sim.advance(366 * 86_400 * SECOND);
        assert_eq!(code(&sim.global_refund("r-3", &appid, "HKD")), (400, "TRADE_OVERDUE"));
        assert!(sim.booked().iter().all(|entry| entry.currency == *b"HKD"));
    }
}

#[test]
fn closes_and_reversals_have_to_wait() {
    for (reading, waiting, early) in [("unlike", 400, 400), ("alike", 202, 204)] {
        let mut sim = abroad(&format!("--global-reading={reading} {WAITING}"));
        assert_eq!(sim.post(NATIVE, sim.global_body("order-1", "NATIVE")).0, 200);
        assert_eq!(sim.post(PAY, sim.global_body("till-1", "MICROPAY")).0, waiting);
        sim.advance(14 * SECOND);
        assert_eq!(code(&sim.global_cancel("till-1", "reverse")), (400, "INVALID_REQUEST"));
        sim.advance(SECOND);
        assert_eq!(sim.global_cancel("till-1", "reverse").0, early, "while the payer confirms");
        sim.advance(284 * SECOND);
        assert_eq!(sim.global_cancel("till-1", "reverse").0, 204);
        assert_eq!(sim.global_cancel("order-1", "close").0, early);
        sim.advance(SECOND);
        assert_eq!(sim.global_cancel("order-1", "close").0, 204);
    }
}

#[test]
fn a_near_expiry_is_raised_to_a_minute() {
    let mut sim = abroad("--payer-after=30s");
    let mut body = sim.global_body("order-1", "NATIVE");
    body["time_expire"] = json!(crate::web::time::text(sim.now.unix_ms + 5_000));
    assert_eq!(sim.post(NATIVE, body).0, 200);
    sim.advance(40 * SECOND);
    assert_eq!(sim.global_get("transactions/out-trade-no/order-1").1["trade_state"], "SUCCESS");
}

#[test]
fn the_readings_differ_about_absence() {
    let readings = [
        ("unlike", ["ORDERNOTEXIST", "NOT_FOUND"], 204, 1..20),
        ("alike", ["ORDERNOTEXIST", "RESOURCE_NOT_EXISTS"], 404, 0..1),
    ];
    for (reading, codes, reversal, blocked) in readings {
        let mut sim = abroad(&format!("--global-reading={reading}"));
        let paths = ["transactions/out-trade-no/a", "refunds/out-refund-no/a"];
        assert_eq!(paths.map(|path| sim.global_get(path).1["code"].take()), codes);
        let rejected = (0..20).map(|index| format!("till-{index}")).filter(|id| {
            assert_eq!(sim.global_cancel(id, "reverse").0, reversal);
            sim.post(PAY, sim.global_body(id, "MICROPAY")).0 != 200
        });
        assert!(blocked.contains(&rejected.count()));
    }
}

#[test]
fn the_readings_differ_a_hundredfold_about_the_won_but_not_the_yen() {
    use crate::wechatpay::global::{GlobalTerms, Reading};
    for (currency, expected) in [("KRW", [5_210, 52]), ("JPY", [47_800; 2])] {
        let fen = |reading| GlobalTerms { currency: currency.into(), reading }.to_fen(10_000);
        assert_eq!([Reading::Unlike, Reading::Alike].map(fen), expected);
    }
}

#[test]
fn low_funds_decline_a_barcode_whose_reversal_may_only_close_it() {
    for (reading, reversed) in [("unlike", "CLOSED"), ("alike", "REVOKED")] {
        let mut sim = abroad(&format!("--global-reading={reading} --decline=100%"));
        assert_eq!(code(&sim.post(PAY, sim.global_body("till-1", "MICROPAY"))), (403, "NOTENOUGH"));
        sim.advance(15 * SECOND);
        assert_eq!(sim.global_cancel("till-1", "reverse").0, 204);
        assert_eq!(sim.global_get("transactions/out-trade-no/till-1").1["trade_state"], reversed);
    }
}
