//! Tests the simulated WeChat Pay without sockets: rules, rejections and faults.
//! `tests/it/wechatpay.rs` runs third-party clients against the whole server.

mod bills;
mod global;
mod payers;
mod published;
mod recurring;
mod shares;
mod sm2;
mod strict;

use super::account::Account;
use super::config::ProviderFile;
use super::create::create;
use super::keys::lines;
use super::provider::WechatPay;
use crate::FaultArgs;
use crate::native::book::Entry;
use crate::web::base::SimBase;
use crate::web::keys::{Signer, random_hex};
use crate::web::message::{Now, Reaction, Reply, Request};
use crate::web::provider::{Provider, take_callbacks};
use crate::web::{config, ledger};
use hyper::HeaderMap;
use loadgen_common::Failure;
use protocol::channel::{ChannelStatus, charge_number, kind};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Returns the folder of the key set that all tests share, because generating keys is slow.
fn files() -> &'static Path {
    static FILES: OnceLock<TempDir> = OnceLock::new();
    let made = || {
        let dir = tempfile::tempdir().unwrap();
        create(&dir.path().join("wechatpay.toml"), "127.0.0.1:1".parse().unwrap()).unwrap();
        dir
    };
    FILES.get_or_init(made).path()
}

fn open(ledger_dir: &Path, plan: &str) -> Result<WechatPay, Failure> {
    let path = files().join("wechatpay.toml");
    let (_, file) = config::load::<ProviderFile>(&path)?;
    let base = SimBase::open(ledger_dir, WechatPay::NAME, &FaultArgs::parse(plan).unwrap(), 1)?;
    WechatPay::new(file, &path, base)
}

struct Merchant {
    mchid: String,
    serial: String,
    signer: Signer,
}

struct Fixture {
    provider: WechatPay,
    merchant: Merchant,
    partner: Merchant,
    appid: String,
    sub: String,
    /// The `Wechatpay-Serial` that requests send.
    serial: &'static str,
    /// The scheme of their `Authorization`.
    scheme: &'static str,
    now: Now,
    ledger_dir: TempDir,
}

impl Fixture {
    /// Creates a simulator with this fault plan and a manual clock.
    fn new(plan: &str) -> Self {
        let ledger_dir = tempfile::tempdir().unwrap();
        let provider = open(ledger_dir.path(), plan).unwrap();
        let keys = &provider.keys;
        let merchant = |at: usize, prefix: &str| {
            let path = files().join(format!("channels/{prefix}_key.pem"));
            let Account { mchid, certificate, .. } = &*keys.accounts[at];
            let signer = Signer::load(&path).unwrap();
            Merchant { mchid: mchid.clone(), serial: certificate.serial.clone(), signer }
        };
        let (merchant, partner) = (merchant(0, "apiclient"), merchant(1, "partner"));
        let appid = keys.accounts[0].appids[0].id().to_owned();
        let sub = keys.accounts[1].subs[0].mchid.clone();
        let now = Now { at: Instant::now(), unix_ms: 1_767_225_600_000 };
        let scheme = "WECHATPAY2-SHA256-RSA2048";
        Self { provider, merchant, partner, appid, sub, serial: "", scheme, now, ledger_dir }
    }

    /// Replaces the fault plan.
    fn plan(&mut self, plan: &str) {
        self.provider.base.replan(&FaultArgs::parse(plan).unwrap(), 1);
    }

    fn advance(&mut self, time: Duration) {
        self.now.at += time;
        self.now.unix_ms += time.as_millis() as u64;
        self.provider.base.book.advance(self.now.unix_ms);
        assert!(self.provider.base.flush());
    }

    fn send(&mut self, partner: bool, method: &str, url: &str, body: &str) -> Reaction {
        let merchant = if partner { &self.partner } else { &self.merchant };
        let (at, nonce) = ((self.now.unix_ms / 1_000).to_string(), random_hex::<16>());
        let message = lines(&[method, url, &at, &nonce, body].map(str::as_bytes));
        let Merchant { mchid, serial, signer } = merchant;
        let authorization = format!(
            "{} mchid=\"{mchid}\",nonce_str=\"{nonce}\",timestamp=\"{at}\",\
             serial_no=\"{serial}\",signature=\"{}\"",
            self.scheme,
            signer.sign(&message)
        );
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("authorization", &*authorization),
            ("accept", "*/*"),
            ("wechatpay-serial", self.serial),
            ("user-agent", "test"),
            ("content-type", "application/json"),
        ] {
            headers.insert(name, value.parse().unwrap());
        }
        let request = Request { method, url, headers: &headers, body: body.as_bytes() };
        let console = self.provider.base.console(&request, self.now.unix_ms);
        console.unwrap_or_else(|| self.provider.respond(&request, self.now))
    }

    fn call(&mut self, method: &str, url: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let partner = url.contains("partner") || url.contains("sub_mchid");
        json_of(self.send(partner, method, url, &body))
    }

    fn post(&mut self, url: &str, body: Value) -> (u16, Value) {
        self.call("POST", url, &body)
    }

    fn get(&mut self, url: &str) -> (u16, Value) {
        self.call("GET", url, &Value::Null)
    }

    fn barcode_body(&self, no: &str, total: i64) -> Value {
        json!({
            "appid": self.appid, "mchid": self.merchant.mchid, "description": "tea",
            "out_trade_no": no, "amount": {"total": total},
            "payer": {"auth_code": "130061098828009406"},
            "scene_info": {"store_info": {"id": "1"}},
        })
    }

    fn scan(&mut self, no: &str, total: i64) -> (u16, Value) {
        let body = self.barcode_body(no, total);
        self.post("/v3/pay/transactions/codepay", body)
    }

    fn order(&mut self, no: &str) -> (u16, Value) {
        let body = json!({
            "appid": self.appid, "mchid": self.merchant.mchid, "description": "tea",
            "out_trade_no": no, "amount": {"total": 100}, "notify_url": "http://127.0.0.1:1/n",
        });
        self.post("/v3/pay/transactions/native", body)
    }

    fn state(&mut self, no: &str) -> String {
        let mchid = self.merchant.mchid.clone();
        let url = format!("/v3/pay/transactions/out-trade-no/{no}?mchid={mchid}");
        let (_, order) = self.get(&url);
        order["trade_state"].as_str().or(order["code"].as_str()).unwrap().to_owned()
    }

    fn cancel(&mut self, no: &str, how: &str) -> (u16, Value) {
        let body = json!({"appid": self.appid, "mchid": self.merchant.mchid});
        self.post(&format!("/v3/pay/transactions/out-trade-no/{no}/{how}"), body)
    }

    fn refund(&mut self, no: &str, refund_no: &str, amount: i64) -> (u16, Value) {
        let amount = json!({"refund": amount, "total": 100, "currency": "CNY"});
        let body = json!({"out_trade_no": no, "out_refund_no": refund_no, "amount": amount});
        self.post("/v3/refund/domestic/refunds", body)
    }

    fn booked(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        assert!(
            ledger::read(self.ledger_dir.path(), "wechatpay", |entry| entries.push(*entry))
                .unwrap()
        );
        entries
    }
}

fn json_of(response: Reaction) -> (u16, Value) {
    match response {
        Reaction::Reply(Reply { status, body, .. }, _) => {
            (status, serde_json::from_slice(&body).unwrap_or_default())
        }
        Reaction::Lost { .. } => (0, Value::Null),
    }
}

fn code((status, body): &(u16, Value)) -> (u16, &str) {
    (*status, body["code"].as_str().unwrap_or_default())
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn an_existing_key_set_is_not_replaced() {
    let path = files().join("wechatpay.toml");
    let before = std::fs::read(&path).unwrap();
    assert!(create(&path, "127.0.0.1:2".parse().unwrap()).is_err());
    assert_eq!(std::fs::read(&path).unwrap(), before);
}

#[test]
fn a_barcode_is_charged_once_despite_retries() {
    let mut sim = Fixture::new("");
    for _ in 0..3 {
        let (status, order) = sim.scan("no-1", 100);
        assert_eq!((status, order["trade_state"].as_str()), (200, Some("SUCCESS")));
        assert_eq!(order["amount"]["total"], 100);
    }
    assert_eq!(code(&sim.scan("no-1", 200)), (403, "OUT_TRADE_NO_USED"));
    assert_eq!(sim.booked().len(), 1);
    let id = sim.scan("no-1", 100).1["transaction_id"].as_str().unwrap().to_owned();
    let mchid = sim.merchant.mchid.clone();
    let found = sim.get(&format!("/v3/pay/transactions/id/{id}?mchid={mchid}"));
    assert_eq!((found.0, found.1["out_trade_no"].as_str()), (200, Some("no-1")));
}

#[test]
fn a_payer_who_must_confirm_pays_later_and_a_reversal_refunds_it() {
    let mut sim = Fixture::new("--payer-after=5s");
    let (status, order) = sim.scan("no-1", 100);
    assert_eq!((status, order["trade_state"].as_str()), (202, Some("USERPAYING")));
    assert_eq!(code(&sim.cancel("no-1", "close")), (400, "INVALID_REQUEST"));
    sim.advance(SECOND * 6);
    assert_eq!(sim.state("no-1"), "SUCCESS");
    for _ in 0..2 {
        assert_eq!(sim.cancel("no-1", "reverse").0, 200);
    }
    assert_eq!(sim.state("no-1"), "REVOKED");
    assert_eq!(code(&sim.scan("no-1", 100)), (400, "ORDER_CLOSED"));
    // Reversed before the payer confirms, so the payer is never charged.
    sim.scan("no-2", 100);
    assert_eq!(sim.cancel("no-2", "reverse").0, 200);
    sim.advance(SECOND * 120);
    assert_eq!(sim.state("no-2"), "REVOKED");
    assert_eq!(code(&sim.cancel("no-3", "reverse")), (404, "ORDER_NOT_EXIST"));
    let charged = sim.booked().iter().filter(|it| it.status == ChannelStatus::Success).count();
    assert_eq!(charged, 1);
}

#[test]
fn a_decline_for_insufficient_funds_is_final() {
    let mut sim = Fixture::new("--decline=100%");
    assert_eq!(code(&sim.scan("no-1", 100)), (403, "NOT_ENOUGH"));
    assert_eq!(sim.state("no-1"), "PAYERROR");
    let mut sim = Fixture::new("--payer-after=1s\n--payer-never=100%");
    sim.scan("no-1", 100);
    sim.advance(SECOND * 59);
    assert_eq!(sim.state("no-1"), "USERPAYING");
    sim.advance(SECOND * 5);
    assert_eq!(sim.state("no-1"), "PAYERROR");
}

#[test]
fn an_order_reports_whether_it_is_paid_or_closed() {
    let mut sim = Fixture::new("--payers=100%:2s");
    let first = sim.order("order-1").1["code_url"].as_str().unwrap().to_owned();
    assert!(first.starts_with("weixin://wxpay/bizpayurl"));
    assert_ne!(sim.order("order-1").1["code_url"], first.as_str());
    assert_eq!(sim.state("order-1"), "NOTPAY");
    sim.order("order-2");
    for _ in 0..2 {
        assert_eq!(sim.cancel("order-2", "close"), (204, Value::Null));
    }
    sim.advance(SECOND * 3);
    assert_eq!((sim.state("order-1"), sim.state("order-2")), ("SUCCESS".into(), "CLOSED".into()));
    assert_eq!(code(&sim.order("order-1")), (400, "ORDERPAID"));
    assert_eq!(code(&sim.cancel("order-1", "close")), (400, "ORDERPAID"));
    assert_eq!(code(&sim.order("order-2")), (400, "ORDER_CLOSED"));
    assert_eq!(code(&sim.cancel("order-1", "reverse")), (400, "INVALID_REQUEST"));
    assert_eq!(take_callbacks(&mut sim.provider, sim.now).len(), 1);
}

#[test]
fn a_refund_id_is_paid_out_once() {
    let mut sim = Fixture::new("--slow-refunds=100%:5s");
    sim.scan("no-1", 100);
    for _ in 0..2 {
        let (status, refund) = sim.refund("no-1", "r-1", 30);
        assert_eq!((status, refund["status"].as_str()), (200, Some("PROCESSING")));
    }
    assert_eq!(sim.state("no-1"), "REFUND");
    assert_eq!(code(&sim.refund("no-1", "r-1", 31)), (400, "INVALID_REQUEST"));
    assert_eq!(code(&sim.refund("no-1", "r-2", 30)), (429, "FREQUENCY_LIMITED"));
    sim.advance(SECOND * 60);
    assert_eq!(sim.get("/v3/refund/domestic/refunds/r-1").1["status"], "SUCCESS");
    assert_eq!(sim.refund("no-1", "r-2", 70).0, 200);
    assert_eq!(code(&sim.refund("no-1", "r-3", 1)), (400, "INVALID_REQUEST"));
    assert_eq!(code(&sim.cancel("no-1", "reverse")), (403, "TRADE_ERROR"));
    assert_eq!(code(&sim.refund("no-9", "r-4", 1)), (404, "ORDER_NOT_EXIST"));
    assert_eq!(code(&sim.get("/v3/refund/domestic/refunds/r-3")), (404, "RESOURCE_NOT_EXISTS"));
}

#[test]
fn an_unchecked_refund_after_a_reversal_is_paid_and_booked_by_its_hashed_id() {
    let mut sim = Fixture::new("");
    let no = charge_number(&[7; 16], 1);
    let (no, refund_no) = (no.as_str(), format!("{}R0000Z", &no.as_str()[..26]));
    sim.scan(no, 100);
    sim.cancel(no, "reverse");
    assert_eq!(code(&sim.refund(no, &refund_no, 100)), (400, "INVALID_REQUEST"));
    sim.plan("--unchecked-refunds=100%");
    assert_eq!(sim.refund(no, &refund_no, 100).0, 200);
    sim.advance(SECOND);
    let last = sim.booked().pop().unwrap();
    let hashed = loadgen_common::outbound_id::OutboundId::hashed([7; 16], 31);
    assert_eq!((last.refund, last.status), (Some(hashed), ChannelStatus::Success));
}

#[test]
fn refunds_wait_for_money_or_for_another_account_or_fail() {
    let mut sim = Fixture::new("--refund-unfunded=10s\n--refund-abnormal=60s");
    sim.scan("no-1", 100);
    assert_eq!(code(&sim.refund("no-1", "r-1", 100)), (403, "NOT_ENOUGH"));
    sim.advance(SECOND * 10);
    assert_eq!(sim.refund("no-1", "r-1", 100).1["status"], "PROCESSING");
    for (later, status) in [(1, "ABNORMAL"), (60, "SUCCESS")] {
        sim.advance(SECOND * later);
        assert_eq!(sim.get("/v3/refund/domestic/refunds/r-1").1["status"], status);
    }
    let mut sim = Fixture::new("--refund-closed=100%");
    sim.scan("no-1", 100);
    sim.refund("no-1", "r-1", 100);
    sim.advance(SECOND);
    assert_eq!(sim.get("/v3/refund/domestic/refunds/r-1").1["status"], "CLOSED");
    assert_eq!(sim.state("no-1"), "SUCCESS");
}

#[test]
fn only_a_closed_refund_is_repaid_in_the_console_and_only_once() {
    let mut sim = Fixture::new("--refund-closed=100%");
    let repay = |sim: &mut Fixture| sim.post("/console/repay/r-1", Value::Null).0;
    sim.scan("no-1", 100);
    assert_eq!(repay(&mut sim), 404);
    sim.refund("no-1", "r-1", 100);
    assert_eq!(repay(&mut sim), 400, "it is under way");
    sim.advance(SECOND);
    assert_eq!([repay(&mut sim), repay(&mut sim)], [204; 2]);
    assert_eq!(sim.get("/v3/refund/domestic/refunds/r-1").1["status"], "CLOSED");
    let mut back = 0;
    let count = |entry: &Entry| {
        if entry.refund.is_some() && entry.status == ChannelStatus::Success {
            back += entry.amount;
        }
    };
    ledger::read(sim.ledger_dir.path(), "wechatpay", count).unwrap();
    assert_eq!((back, sim.state("no-1").as_str()), (100, "REFUND"));
}

#[test]
fn nobody_pays_an_order_that_the_merchant_could_not_show() {
    for plan in ["--drop-reply=100%", "--system-error=100%", "--bad-signature=100%"] {
        let mut sim = Fixture::new(plan);
        sim.order("order-1");
        sim.plan("");
        sim.advance(SECOND * 60);
        assert_eq!(sim.state("order-1"), "NOTPAY", "{plan}");
    }
    let mut sim = Fixture::new("--late=100%:5000");
    sim.order("order-1");
    sim.advance(SECOND * 5);
    assert_eq!(sim.state("order-1"), "NOTPAY");
    sim.advance(SECOND);
    assert_eq!(sim.state("order-1"), "SUCCESS");
}

#[test]
fn masking_errors_do_not_change_the_outcome() {
    let mut sim = Fixture::new("--system-error=100%");
    assert_eq!(sim.scan("no-1", 100).0, 500);
    assert_eq!(sim.scan("no-1", 100).0, 200);
    let mut sim = Fixture::new("--heard-twice=100%");
    let all: Vec<(u16, Value)> = (0..20).map(|n| sim.scan(&format!("no-{n}"), 100)).collect();
    let count = |wanted| all.iter().filter(|response| code(response).1 == wanted).count();
    assert_eq!(count("ORDERPAID") + count("OUT_TRADE_NO_USED"), 20);
    assert!(count("ORDERPAID") > 0 && count("OUT_TRADE_NO_USED") > 0);
    let mut sim = Fixture::new("--drop-reply=100%");
    assert_eq!(sim.scan("no-1", 100).0, 0);
    sim.plan("");
    assert_eq!(sim.state("no-1"), "SUCCESS");
    assert_eq!(sim.booked().len(), 1);
    let mut sim = Fixture::new("--drop-request=100%");
    assert_eq!(sim.scan("no-1", 100).0, 0);
    assert!(sim.booked().is_empty());
    let mut sim = Fixture::new("--unavailable=0:5");
    assert_eq!(sim.scan("no-1", 100).0, 502);
    sim.advance(SECOND * 5);
    assert_eq!(sim.scan("no-1", 100).0, 200);
}

#[test]
fn a_partner_acts_only_for_its_sub_merchants() {
    let mut sim = Fixture::new("");
    let (partner, sub) = (sim.partner.mchid.clone(), sim.sub.clone());
    let mut body = sim.barcode_body("no-1", 100);
    let fields = body.as_object_mut().unwrap();
    let (_, appid) = (fields.remove("mchid"), fields.remove("appid").unwrap());
    fields.extend([
        ("sp_appid".to_owned(), appid),
        ("sp_mchid".to_owned(), partner.as_str().into()),
        ("sub_mchid".to_owned(), sub.as_str().into()),
    ]);
    let url = "/v3/pay/partner/transactions/codepay";
    let (status, order) = sim.post(url, body.clone());
    assert_eq!((status, order["sub_mchid"].as_str()), (200, Some(sub.as_str())));
    let own = "/v3/pay/partner/transactions/out-trade-no/no-1";
    let mut find = |sub: &str| sim.get(&format!("{own}?sp_mchid={partner}&sub_mchid={sub}"));
    assert_eq!(find(&sub).0, 200);
    assert_eq!(code(&find("1900000000")), (403, "NO_AUTH"));
    body["sub_mchid"] = "1900000000".into();
    assert_eq!(code(&sim.post(url, body)), (403, "NO_AUTH"));
    // Another merchant cannot see this order.
    assert_eq!(sim.state("no-1"), "ORDER_NOT_EXIST");
}

#[test]
fn bad_requests_are_rejected_with_the_field_at_fault() {
    let mut sim = Fixture::new("");
    let good = sim.barcode_body("no-1", 100);
    let wrong: [(&str, Value, &str); 9] = [
        ("out_trade_no", "no 1".into(), "out_trade_no"),
        ("description", "".into(), "description"),
        ("amount", json!({"total": 0}), "amount"),
        ("amount", json!({"total": 1, "currency": "USD"}), "amount"),
        ("payer", json!({"auth_code": "170061098828009406"}), "auth_code"),
        ("scene_info", json!({}), "store_info"),
        ("scene_info", json!({"store_info": {"out_id": "望京店"}}), "out_id"),
        ("notify_url", "https://pay.example.com/".into(), "notify_url"),
        ("mchid", "1900000000".into(), "mchid"),
    ];
    for (field, value, named) in wrong {
        let mut body = good.clone();
        body[field] = value;
        let response = sim.post("/v3/pay/transactions/codepay", body);
        assert_eq!(code(&response), (400, "PARAM_ERROR"), "{field}");
        let issue = response.1["detail"]["issue"].as_str().unwrap();
        assert!(issue.contains(named), "{field}: {issue}");
    }
    let mut body = good.clone();
    body["appid"] = "wx0".into();
    let response = sim.post("/v3/pay/transactions/codepay", body);
    assert_eq!(code(&response), (400, "APPID_MCHID_NOT_MATCH"));
    assert_eq!(code(&sim.get("/v3/nothing")), (404, "RESOURCE_NOT_EXISTS"));
    assert!(!sim.ledger_dir.path().join("wechatpay.jsonl").metadata().is_ok_and(|it| it.len() > 0));
}

#[test]
fn the_book_survives_a_restart_and_drops_a_torn_entry() {
    let mut sim = Fixture::new("--payers=50%:5s\n--slow-refunds=50%:5s");
    for n in 0..20 {
        sim.scan(&format!("no-{n}"), 100);
        sim.refund(&format!("no-{n}"), &format!("r-{n}"), 10);
    }
    sim.cancel("no-3", "reverse");
    let states = |sim: &mut Fixture| -> Vec<String> {
        (0..20).map(|n| sim.state(&format!("no-{n}"))).collect()
    };
    let before = states(&mut sim);
    let path = sim.ledger_dir.path().join("wechatpay.jsonl");
    let whole = std::fs::read(&path).unwrap();
    std::fs::write(&path, [&whole[..], b"{\"at_ms\":1,\"did\":\"ch"].concat()).unwrap();
    let reopened =
        |sim: &mut Fixture| open(sim.ledger_dir.path(), "").map(|provider| sim.provider = provider);
    reopened(&mut sim).unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), whole);
    assert_eq!(states(&mut sim), before);
    sim.advance(SECOND * 6);
    assert!(states(&mut sim).iter().all(|state| state != "USERPAYING"));
    let mut damaged = whole.clone();
    damaged[5] = b'!';
    std::fs::write(&path, damaged).unwrap();
    assert!(reopened(&mut sim).unwrap_err().message.contains("line 1 is damaged"));
}

#[test]
fn the_audit_parses_the_switchs_ids_and_keeps_foreign_ones_distinct() {
    let mut sim = Fixture::new("");
    let no = charge_number(&[7; 16], 2);
    sim.scan(no.as_str(), 100);
    sim.scan("stranger", 50);
    sim.cancel(no.as_str(), "reverse");
    let booked = sim.booked();
    assert_eq!((booked[0].charge.digest, booked[0].charge.ordinal), ([7; 16], 2));
    assert_eq!((booked[0].amount, booked[0].currency), (100, *b"CNY"));
    assert_ne!(booked[1].charge.digest, [7; 16]);
    let undone = (booked[2].operation, booked[2].status, booked[2].charge);
    assert_eq!(undone, (kind::REVERSE, ChannelStatus::Reversed, booked[0].charge));
}

#[test]
fn the_next_certificate_signs_from_the_rotation_time() {
    let newest = |plan| Fixture::new(plan).provider.base.newest_certificate();
    assert_eq!(["", "--rotate-at=3600", "--rotate-at=0"].map(newest), [1, 1, 2]);
}
