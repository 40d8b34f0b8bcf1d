//! Tests the simulator without sockets.

use super::provider::{ProviderFile, QfPay, signature};
use super::{cancellations, code, create};
use crate::FaultArgs;
use crate::web::base::SimBase;
use crate::web::form::{Form, MEDIA_TYPE};
use crate::web::message::{Now, Reaction, Reply, Request};
use crate::web::provider::{Provider, take_callbacks};
use crate::web::{config, time};
use hyper::HeaderMap;
use serde_json::Value;
use std::time::Instant;
use tempfile::TempDir;

/// 08:00 on 31 January 2026 in Beijing.
const NOW_MS: u64 = 1_769_817_600_000;
const HOUR_MS: u64 = 3_600_000;
const BARCODE: &str = "out_trade_no=A&txamt=100&txcurrcd=HKD&pay_type=800008&auth_code=1";
const ORDER: &str = "out_trade_no=Q&txamt=100&txcurrcd=HKD&pay_type=801501&expired_time=5";
/// The first payment's `syssn`, and 40 cents.
const REFUND: &str = "out_trade_no=R&txamt=40&syssn=20260131100000000000000000";
const JANUARY: &str = "start_time=2026-01-01 00:00:00&end_time=2026-01-31 23:59:59";
const REGISTERED: &str = "http://127.0.0.1:7480/qfpay";

/// A simulated QFPay, its first merchant and a manual clock.
struct Sim {
    provider: QfPay,
    app_code: String,
    key: String,
    now_ms: u64,
    dir: TempDir,
}

impl Sim {
    fn new(plan: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("qfpay.toml");
        create::create(&path, "127.0.0.1:1".parse().unwrap()).unwrap();
        let text = std::fs::read_to_string(&path).unwrap().replace("# notify_url", "notify_url");
        std::fs::write(&path, &text).unwrap();
        let (_, own) = config::load::<ProviderFile>(&path).unwrap();
        let base = SimBase::open(dir.path(), QfPay::NAME, &FaultArgs::parse(plan).unwrap(), 1);
        let provider = QfPay::new(own, &path, base.unwrap()).unwrap();
        let app_code = create::drill_accounts(&text.parse().unwrap()).unwrap().remove(0).1;
        let key = std::fs::read_to_string(dir.path().join("channels/qfpay-1.key")).unwrap();
        Self { provider, app_code, key, now_ms: NOW_MS, dir }
    }

    fn now(&self) -> Now {
        Now { at: Instant::now(), unix_ms: self.now_ms }
    }

    /// Sends unencoded fields. Later ones replace earlier ones, and `txdtm` defaults to now.
    fn send(&mut self, call: &str, fields: &str) -> Reply {
        let (mut form, mut headers) = (Form::default(), HeaderMap::new());
        form.set("txdtm", time::plain(self.now_ms));
        fields.split('&').filter_map(|it| it.split_once('=')).for_each(|it| form.set(it.0, it.1));
        let sign = signature("", &form.signed_text(&[]), &self.key).unwrap();
        headers.insert("content-type", MEDIA_TYPE.parse().unwrap());
        headers.insert("x-qf-appcode", self.app_code.parse().unwrap());
        headers.insert("x-qf-sign", sign.parse().unwrap());
        let (url, body, now) = (format!("/trade/v1/{call}"), form.encode(), self.now());
        let request =
            Request { method: "POST", url: &url, headers: &headers, body: body.as_bytes() };
        let Reaction::Reply(reply, _) = self.provider.respond(&request, now) else {
            panic!("lost")
        };
        reply
    }

    fn json(&mut self, call: &str, fields: &str) -> Value {
        self.send(call, fields).text().parse().unwrap()
    }

    fn code(&mut self, call: &str, fields: &str) -> String {
        self.json(call, fields)["respcd"].as_str().unwrap().to_owned()
    }

    /// The first row of a query, or null.
    fn row(&mut self, fields: &str) -> Value {
        self.json("query", fields)["data"][0].clone()
    }
}

fn is_among(code: &Value, codes: &[&str]) -> bool {
    code.as_str().is_some_and(|it| codes.contains(&it))
}

#[test]
fn the_references_signatures_hold() {
    let shop = "address=XX区XX路XX号&bankaccount=1234567890&bankaddr=银行详细地址&bankcity=成都&\
        bankcode=123&bankcountry=中国&bankname=中国建设银行&bankswiftcode=001&bankuser=王&\
        channel_type=1&city=成都&country=中国&email=email@example.com&idnumber=110000201608220123&\
        licenseactive_date=2016-07-10&licensenumber=12345678&mcc_id=6125485337528623306&\
        mobile=14401234567&name=测试企业&shopname=XX商店&username=some_user";
    let tea = "txdtm=2027-01-01+08%3A00%3A00&mchid=&txamt=250&goods_name=%E8%8C%B6+%26+1";
    let sign = |sign_type, form: &str, key| {
        signature(sign_type, &Form::parse(form.as_bytes()).unwrap().signed_text(&[]), key).unwrap()
    };
    assert_eq!(sign("", shop, "789012"), "E019253E135863C335333C983DF05359");
    let expected = "062F31DB6CD9CDC11D9207898807D67CBA3C7C9B4721D8E79859C9AADADD62CC";
    assert_eq!(sign("SHA256", tea, "abcd1234"), expected);
}

#[test]
fn bad_requests_book_nothing() {
    let mut sim = Sim::new("");
    let bad = "expired_time=4 expired_time=121 txamt=0 txcurrcd=GBP txdtm=2026 goods_name=50% \
        pay_type=800008 auth_code=1";
    for field in bad.split(' ') {
        assert_eq!(sim.code("payment", &format!("{ORDER}&{field}")), "1104", "{field}");
    }
    assert_eq!(sim.code("payment", &format!("{ORDER}&mchid=1")), "1106");
    sim.key.push('0');
    assert_eq!(sim.code("payment", ORDER), "1108");
    assert_eq!(sim.provider.base.book.len(), (0, 0));
}

#[test]
fn a_merchant_gets_100_requests_a_second_and_400_a_minute() {
    let mut sim = Sim::new("");
    let admitted = [0, 999, 1_000, 2_000, 3_000, 59_999, 60_000].map(|after_ms| {
        sim.now_ms = NOW_MS + after_ms;
        (0..101).filter(|_| sim.send("query", "out_trade_no=A").status != 429).count()
    });
    assert_eq!(admitted, [100, 0, 100, 100, 100, 0, 100]);
}

#[test]
fn a_payment_in_doubt_is_paid_and_amounts_have_both_types() {
    let mut sim = Sim::new("--system-error=100% --qfpay=finds-all");
    let (mut codes, mut amounts) = (Vec::new(), Vec::new());
    for n in 0..100 {
        sim.now_ms += 1_000;
        codes.push(sim.code("payment", &format!("{BARCODE}&out_trade_no={n}&auth_code={n}")));
        let row = sim.row(&format!("out_trade_no={n}"));
        assert_eq!(row["respcd"], "0000");
        amounts.push(row["txamt"].clone());
    }
    assert!(codes.iter().all(|it| it != "0000") && codes.iter().any(|it| it == "1298"));
    assert!(amounts.contains(&100.into()) && amounts.contains(&"100".into()));
}

#[test]
fn an_abandoned_payment_is_closed_or_stays_pending() {
    for (reading, codes) in [("", code::PENDING), ("--qfpay=closes", code::CLOSED)] {
        let mut sim = Sim::new(&format!("--payers=1s --payers-never=100% {reading}"));
        assert_eq!(sim.code("payment", ORDER), "0000");
        assert!(is_among(&sim.json("payment", BARCODE)["respcd"], code::PENDING));
        sim.now_ms += HOUR_MS;
        for id in ["out_trade_no=A", "out_trade_no=Q"] {
            assert!(is_among(&sim.row(id)["respcd"], codes), "{reading} {id}");
        }
    }
}

#[test]
fn queries_lag_and_search_one_month_unless_they_find_all() {
    for (reading, finds) in [("", false), ("--qfpay=finds-all", true)] {
        let mut sim = Sim::new(reading);
        sim.code("payment", BARCODE);
        let found = [9_999, 10_000, 24 * HOUR_MS].map(|after_ms| {
            sim.now_ms = NOW_MS + after_ms;
            sim.row("out_trade_no=A").is_object()
        });
        assert_eq!(found, [finds, true, finds]);
        assert_eq!(sim.row(&format!("out_trade_no=A&{JANUARY}"))["respcd"], "0000");
        let two_months = format!("out_trade_no=A&{JANUARY}&end_time=2026-02-01 00:00:00");
        assert_eq!(sim.code("query", &two_months), "1104");
    }
}

#[test]
fn a_refund_needs_todays_takings_and_its_id_may_work_again_next_month() {
    for (reading, refunds) in [("finds-all", 2), ("finds-all,unique-ids", 1)] {
        let mut sim = Sim::new(&format!("--qfpay={reading}"));
        sim.code("payment", BARCODE);
        assert_eq!(sim.code("refund", &format!("{REFUND}&txamt=101")), "1266");
        assert_eq!(sim.code("refund", REFUND), "0000");
        assert!(is_among(&sim.json("refund", REFUND)["respcd"], code::DUPLICATE));
        let (charge, refund) = (sim.row("out_trade_no=A"), sim.row("out_trade_no=R"));
        assert_eq!([&charge["respcd"], &charge["cancel"]], ["0000", "5"]);
        assert_eq!(refund["origssn"], charge["syssn"]);
        for (hours, expected) in [(16, "1265"), (24, "1269")] {
            sim.now_ms = NOW_MS + hours * HOUR_MS;
            assert_eq!(sim.code("refund", &format!("{REFUND}&out_trade_no=S")), expected);
        }
        sim.code("payment", &format!("{BARCODE}&out_trade_no=B&auth_code=2"));
        sim.code("refund", REFUND);
        assert_eq!(sim.provider.base.book.len().1, refunds, "{reading}");
    }
}

#[test]
fn a_cancellation_is_recorded_and_only_the_mild_reading_stops_late_requests() {
    for (reading, booked) in [("finds-all", 3), ("finds-all,fences", 1)] {
        let mut sim = Sim::new(&format!("--qfpay={reading}"));
        sim.code("payment", BARCODE);
        sim.code("reversal", "out_trade_no=A");
        let row = sim.row("out_trade_no=A");
        assert!(row["respcd"] == "0000" && is_among(&row["cancel"], &["1", "2"]), "{row}");
        sim.code("close", "out_trade_no=Q");
        sim.code("payment", ORDER);
        sim.code("payment", &format!("{ORDER}&out_trade_no=L&txdtm=2026-01-31 07:57:59"));
        assert_eq!(sim.provider.base.book.len().0, booked, "{reading}");
        let mut ids = Vec::new();
        cancellations(sim.dir.path(), |id| ids.push(id.to_owned())).unwrap();
        assert_eq!(ids, ["A", "Q"]);
    }
}

#[test]
fn a_signed_callback_goes_to_the_registered_url_or_to_its_own() {
    let own = "https://shop.example/paid";
    for (reading, url, expected) in [
        ("", own, Some(REGISTERED)),
        ("--qfpay=notify-url", own, Some(own)),
        ("--qfpay=notify-url", "https://shop.example:8443/paid", None),
    ] {
        let mut sim = Sim::new(reading);
        sim.code("payment", &format!("{BARCODE}&notify_url={url}"));
        let now = sim.now();
        let callback = take_callbacks(&mut sim.provider, now).pop().map(|it| it.1);
        assert_eq!(callback.as_ref().map(|it| it.url.as_str()), expected);
        if let Some(callback) = callback {
            let (headers, body) = sim.provider.sign(&callback, now);
            assert!(headers.contains(&("X-QF-SIGN", signature("", &body, &sim.key).unwrap())));
            assert!(body.contains(r#""notify_type":"payment""#), "{body}");
        }
    }
}
