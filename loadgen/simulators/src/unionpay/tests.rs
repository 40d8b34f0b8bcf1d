//! Tests the simulator without sockets, and against third-party requests in `vectors.json`.

use super::call::{APP, BACKEND, COMMON, Call, FILE, FRONTEND, QUERY};
use super::code::BAD_SIGNATURE;
use super::config::{Account, ProviderFile};
use super::create::create;
use super::provider::UnionPay;
use super::signature::{authenticate, covered};
use crate::FaultArgs;
use crate::web::base::SimBase;
use crate::web::config;
use crate::web::form::{Form, MEDIA_TYPE};
use crate::web::keys::{Certificate, Signer};
use crate::web::message::{Now, Reaction, Reply, Request};
use crate::web::provider::{Provider, take_callbacks};
use data_encoding::BASE64;
use hyper::HeaderMap;
use std::io::{Cursor, Read};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Instant;
use tempfile::TempDir;

/// 08:00 on 1 January 2026 in Beijing.
const NOW_MS: u64 = 1_767_225_600_000;
const HOUR_MS: u64 = 3_600_000;
/// A fault plan under which payers act only when the test makes them.
const MANUAL: &str = "--payers=1s --payers-never=100%";
const DEFAULTS: &str = "bizType=000000&orderId=ORDER001&txnTime=20260101080000";
const MONEY: &str = "channelType=08&txnAmt=100&currencyCode=156&backUrl=http://127.0.0.1/n";
const BARCODE: &str = "txnType=01&txnSubType=06&termId=00000001&qrNo=6220001234567890123";
const QR: &str = "txnType=01&txnSubType=07&payTimeout=20260101080500";
const PAGE: &str = "txnSubType=01&bizType=000201";
const REFUND: &str = "txnType=04&txnSubType=00&orderId=REFUND01&txnAmt=40&\
    origQryId=202601010100000000000";

/// Returns a file of the key set that all tests share, because generating keys is slow.
fn file(name: &str) -> PathBuf {
    static FILES: OnceLock<TempDir> = OnceLock::new();
    let made = || {
        let dir = tempfile::tempdir().unwrap();
        create(&dir.path().join("unionpay.toml"), "127.0.0.1:1".parse().unwrap()).unwrap();
        dir
    };
    FILES.get_or_init(made).path().join(name)
}

fn open(ledger_dir: &Path, plan: &str) -> UnionPay {
    let (_, own) = config::load::<ProviderFile>(&file("unionpay.toml")).unwrap();
    let frame = SimBase::open(ledger_dir, UnionPay::NAME, &FaultArgs::parse(plan).unwrap(), 1);
    UnionPay::new(own, &file("unionpay.toml"), frame.unwrap()).unwrap()
}

/// Adds the fields of `text`, which has the unencoded format of a response.
fn add(form: &mut Form, text: &str) {
    let mut depth = 0;
    let parts = |letter: char| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        letter == '&' && depth == 0
    };
    text.split(parts).filter_map(|it| it.split_once('=')).for_each(|it| form.set(it.0, it.1));
}

fn verifies(form: &Form) -> bool {
    let own = Certificate::load(&file("unionpay/platform-1.pem")).unwrap();
    form.get("signPubKeyCert") == Some(&own.pem.trim().replace('\n', "\r\n"))
        && own.verifier.verifies(covered(form).as_bytes(), form.get("signature").unwrap_or(""))
}

/// A simulated UnionPay, a merchant and a manual clock.
struct Fixture {
    provider: UnionPay,
    now: Now,
    ledger_dir: TempDir,
}

impl Fixture {
    fn new(plan: &str) -> Self {
        let ledger_dir = tempfile::tempdir().unwrap();
        let now = Now { at: Instant::now(), unix_ms: NOW_MS };
        Self { provider: open(ledger_dir.path(), plan), now, ledger_dir }
    }

    /// Signs and posts these fields. Later ones replace earlier ones.
    fn post(&mut self, url: &str, fields: &[&str]) -> Reply {
        let (mut form, account) = (Form::default(), &self.provider.keys.accounts[0]);
        COMMON.into_iter().for_each(|(name, value)| form.set(name, value));
        add(&mut form, &format!("{DEFAULTS}&merId={}&certId={}", account.mer_id, account.cert_id));
        add(&mut form, &fields.join("&"));
        let signer = Signer::load(&file("channels/unionpay-1.key")).unwrap();
        form.set("signature", signer.sign(covered(&form).as_bytes()));
        let (mut headers, body) = (HeaderMap::new(), form.encode());
        headers.insert("content-type", MEDIA_TYPE.parse().unwrap());
        let request = Request { method: "POST", url, headers: &headers, body: body.as_bytes() };
        let Reaction::Reply(reply, _) = self.provider.respond(&request, self.now) else { panic!() };
        reply
    }

    fn call(&mut self, url: &str, fields: &[&str]) -> Form {
        let mut response = Form::default();
        add(&mut response, &self.post(url, fields).text());
        assert!(verifies(&response), "{response:?}");
        response
    }

    /// Sends a purchase or refund, and returns its `respCode`.
    fn send(&mut self, kind: &str, more: &str) -> String {
        self.call(BACKEND, &[MONEY, kind, more]).get("respCode").unwrap().to_owned()
    }

    /// Sends a query and summarises its result, merging codes that mean the same.
    fn query(&mut self, more: &str) -> String {
        let response = self.call(QUERY, &["txnType=00&txnSubType=00", more]);
        match response.get("origRespCode") {
            Some("00" | "A6") => format!("moved {}", response.get("txnAmt").unwrap()),
            Some("03" | "04" | "05") => "unknown".to_owned(),
            Some(code) => format!("failed {code}"),
            None => response.get("respCode").unwrap().to_owned(),
        }
    }

    fn callbacks(&mut self) -> Vec<Form> {
        let callbacks = take_callbacks(&mut self.provider, self.now);
        let bodies = callbacks.iter().map(|(_, callback)| self.provider.sign(callback, self.now).1);
        bodies.map(|body| Form::parse(body.as_bytes()).unwrap()).collect()
    }
}

#[test]
fn published_requests_are_verified_and_parsed() {
    let vectors: serde_json::Value = serde_json::from_str(include_str!("vectors.json")).unwrap();
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    let certificate = Certificate::parse(text(&vectors["certificate"])).unwrap();
    let accounts = [Account::new(&text(&vectors["mer_id"]), certificate).unwrap()];
    assert_eq!(accounts[0].cert_id, text(&vectors["cert_id"]));
    for request in vectors["requests"].as_array().unwrap() {
        let name = text(&request["name"]);
        let mut form = Form::parse(text(&request["form_body"]).as_bytes()).unwrap();
        assert_eq!(authenticate(&accounts, &form, NOW_MS), Ok(()), "{name}");
        assert_eq!(Call::parse(&text(&request["path"]), &form).is_ok(), name != "undo", "{name}");
        assert_eq!(authenticate(&accounts, &form, u64::MAX), Err(BAD_SIGNATURE), "{name}");
        form.set("txnAmt", "89");
        assert_eq!(authenticate(&accounts, &form, NOW_MS), Err(BAD_SIGNATURE), "{name}");
    }
}

#[test]
fn invalid_requests_are_rejected_and_not_booked() {
    let mut sim = Fixture::new("");
    for (field, code) in [
        ("orderId=ORDER-001", "10"),
        ("orderId=SHORT", "10"),
        ("txnAmt=1.00", "10"),
        ("txnAmt=0", "10"),
        ("txnTime=20260230080000", "10"),
        ("currencyCode=840", "10"),
        ("bizType=000201", "10"),
        ("version=5.0.0", "10"),
        ("certId=1", "11"),
        ("merId=777000000000000", "31"),
        ("txnSubType=01", "32"),
        ("payTimeout=20260101080000", "39"),
        ("qrNo=2820001234567890123", "61"),
    ] {
        assert_eq!(sim.send(BARCODE, field), code, "{field}");
    }
    assert_eq!(sim.send(QR, "txnSubType=06"), "13");
    assert_eq!(sim.send(REFUND, ""), "35");
    assert_eq!(sim.provider.base.book.len(), (0, 0));
}

#[test]
fn an_accepted_barcode_payment_can_still_fail() {
    let mut sim = Fixture::new("--payers=1s --decline=100%");
    assert_eq!([sim.send(BARCODE, ""), sim.query("")], ["00", "unknown"]);
    sim.now.unix_ms += 1_000;
    assert_eq!([sim.send(BARCODE, ""), sim.query("")], ["12", "failed 64"]);
    assert_eq!(sim.callbacks(), []);
}

#[test]
fn only_a_reversal_after_the_purchase_undoes_it() {
    const REVERSAL: &str = "txnType=99&txnSubType=01";
    let mut sim = Fixture::new("--query-misses=100%");
    assert_eq!([sim.send(REVERSAL, ""), sim.send(BARCODE, ""), sim.query("")], ["35", "00", "34"]);
    assert_eq!(sim.send(REVERSAL, "txnTime=20260101080001"), "35");
    assert_eq!([sim.send(REVERSAL, ""), sim.query("")], ["00", "failed 46"]);
    assert_eq!([sim.send(BARCODE, ""), sim.send(REFUND, "")], ["12", "35"]);
}

#[test]
fn an_accepted_reversal_may_do_nothing() {
    const REVERSAL: &str = "txnType=99&txnSubType=01";
    let mut sim = Fixture::new("--reversal-lag=20");
    assert_eq!(
        [sim.send(BARCODE, ""), sim.send(REVERSAL, ""), sim.query("")],
        ["00", "00", "moved 100"]
    );
    sim.now.unix_ms += 20_000;
    assert_eq!([sim.send(REVERSAL, ""), sim.query("")], ["00", "failed 46"]);
}

#[test]
fn another_txn_time_finds_nothing_and_refunds_again_even_after_a_restart() {
    const LATER: &str = "txnTime=20260101080001";
    let mut sim = Fixture::new("");
    let paid = sim.call(BACKEND, &[MONEY, BARCODE]);
    assert_eq!([sim.query(""), sim.query(LATER)], ["moved 100", "34"]);
    assert_eq!(sim.send(REFUND, "bizType=000201"), "36");
    assert_eq!(sim.send(REFUND, &format!("origQryId={}", paid.get("queryId").unwrap())), "00");
    assert_eq!(sim.query("orderId=REFUND01"), "unknown");
    sim.provider = open(sim.ledger_dir.path(), "");
    let responses = ["", LATER, LATER, "orderId=REFUND02"].map(|more| sim.send(REFUND, more));
    assert_eq!(responses, ["12", "00", "12", "33"]);
    sim.now.unix_ms += 1_000;
    assert_eq!(sim.query("orderId=REFUND01"), "moved 40");
    assert_eq!(sim.provider.base.book.order(0).refunded, 80);
}

#[test]
fn an_order_is_unknown_until_a_payer_tries_and_payable_until_its_timeout() {
    let mut sim = Fixture::new(MANUAL);
    assert!(sim.call(BACKEND, &[MONEY, QR]).get("qrCode").is_some());
    assert!(sim.call(APP, &[MONEY, QR, PAGE, "orderId=ORDER002"]).get("tn").is_some());
    let page = [MONEY, QR, PAGE, "orderId=ORDER003"];
    assert!(sim.post(FRONTEND, &page).text().contains("Cashier"));
    assert_eq!(sim.query(""), "34");
    sim.post("/payer/fail/ORDER001", &[]);
    assert_eq!(sim.query(""), "failed 64");
    sim.post("/payer/pay/ORDER001", &[]);
    assert_eq!(sim.query(""), "moved 100");
    sim.now.unix_ms += 300_000;
    assert_eq!(sim.post("/payer/pay/ORDER002", &[]).status, 409);
    assert!(sim.post(FRONTEND, &page).text().contains("[3900000]"));
    assert_eq!(sim.query("orderId=ORDER002"), "unknown", "this ID is drawn as opened");
    assert_eq!(sim.query("orderId=ORDER003"), "unknown", "opened and abandoned");
    let [callback] = &sim.callbacks()[..] else { panic!("one order was paid") };
    assert!(verifies(callback) && callback.get("orderId") == Some("ORDER001"));
}

#[test]
fn money_moves_despite_an_error_and_no_forgery_verifies() {
    for plan in ["--system-error=100%", "--heard-twice=100%"] {
        let mut sim = Fixture::new(plan);
        assert_ne!(sim.send(BARCODE, ""), "00");
        assert_eq!(sim.query(""), "moved 100");
    }
    let mut sim = Fixture::new(&format!("{MANUAL} --notice-forged=100%"));
    (10..40).for_each(|n| assert_eq!(sim.send(QR, &format!("orderId=ORDER0{n}")), "00"));
    assert_eq!(sim.callbacks().iter().filter(|callback| !verifies(callback)).count(), 30);
}

#[test]
fn a_settlement_day_ends_at_eleven_and_its_file_has_fixed_widths() {
    let mut sim = Fixture::new("");
    assert_eq!([sim.send(BARCODE, ""), sim.send(REFUND, "")], ["00", "00"]);
    sim.now.unix_ms += 15 * HOUR_MS;
    assert_eq!(sim.send(BARCODE, "orderId=ORDER002"), "00");
    let wanted = ["txnType=76&txnSubType=01&fileType=00&settleDate=0101"];
    assert_eq!(sim.call(FILE, &wanted).get("respCode"), Some("98"));
    sim.now.unix_ms += 10 * HOUR_MS;
    let response = sim.call(FILE, &wanted);
    let packed = BASE64.decode(response.get("fileContent").unwrap().as_bytes()).unwrap();
    let (mut file, mut rows) = (Vec::new(), Vec::new());
    flate2::read::ZlibDecoder::new(&packed[..]).read_to_end(&mut file).unwrap();
    let name = format!("INN26010188ZM_{}", response.get("merId").unwrap());
    let mut zip = zip::ZipArchive::new(Cursor::new(file)).unwrap();
    zip.by_name(&name).unwrap().read_to_end(&mut rows).unwrap();
    let cells = |row: &[u8]| {
        let cell = |(at, size): (usize, usize)| str::from_utf8(&row[at..at + size]).unwrap().trim();
        [(0, 3), (35, 10), (66, 12), (112, 32), (215, 2), (476, 32)].map(cell).join(",")
    };
    assert_eq!(
        rows.split_inclusive(|byte| *byte == b'\n').map(cells).collect::<Vec<_>>(),
        [
            "S30,0101080000,000000000040,REFUND01,04,ORDER001",
            "S22,0101080000,000000000100,ORDER001,01,"
        ]
    );
}
