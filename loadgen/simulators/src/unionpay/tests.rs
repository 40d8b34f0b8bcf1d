//! The service without sockets, and against `vectors.json`: requests that another program signed.

use super::call::{APP, BACK, COMMON, Call, FILE, FRONT, QUERY};
use super::code::BAD_SIGNATURE;
use super::config::{Account, ServiceFile};
use super::create::create;
use super::service::UnionPay;
use super::signature::{authenticate, covered};
use crate::FaultArgs;
use crate::web::config;
use crate::web::form::{Form, MEDIA_TYPE};
use crate::web::frame::Frame;
use crate::web::keys::{Certificate, Signer};
use crate::web::message::{Answer, Now, Reply, Request};
use crate::web::service::{Service, leaving};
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
/// Payers do nothing unless the test makes them.
const BY_HAND: &str = "--payers=1s --payers-never=100%";
const USUAL: &str = "bizType=000000&orderId=ORDER001&txnTime=20260101080000";
const MONEY: &str = "channelType=08&txnAmt=100&currencyCode=156&backUrl=http://127.0.0.1/n";
const CODE: &str = "txnType=01&txnSubType=06&termId=00000001&qrNo=6220001234567890123";
const QR: &str = "txnType=01&txnSubType=07&payTimeout=20260101080500";
const PAGE: &str = "txnSubType=01&bizType=000201";
const REFUND: &str = "txnType=04&txnSubType=00&orderId=REFUND01&txnAmt=40&\
    origQryId=202601010100000000000";

/// A file of the one test set: keys take their time.
fn file(name: &str) -> PathBuf {
    static FILES: OnceLock<TempDir> = OnceLock::new();
    let made = || {
        let dir = tempfile::tempdir().unwrap();
        create(&dir.path().join("unionpay.toml"), "127.0.0.1:1".parse().unwrap()).unwrap();
        dir
    };
    FILES.get_or_init(made).path().join(name)
}

fn opened(ledger_dir: &Path, plan: &str) -> UnionPay {
    let (_, own) = config::load::<ServiceFile>(&file("unionpay.toml")).unwrap();
    let frame = Frame::open(ledger_dir, UnionPay::NAME, &FaultArgs::parse(plan).unwrap(), 1);
    UnionPay::new(own, &file("unionpay.toml"), frame.unwrap()).unwrap()
}

/// Sets the fields of a text that is written as answers are.
fn add(form: &mut Form, text: &str) {
    let mut depth = 0;
    let parts = |letter: char| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        letter == '&' && depth == 0
    };
    text.split(parts).filter_map(|it| it.split_once('=')).for_each(|it| form.set(it.0, it.1));
}

fn is_believed(form: &Form) -> bool {
    let own = Certificate::load(&file("unionpay/platform-1.pem")).unwrap();
    form.get("signPubKeyCert") == Some(&own.pem.trim().replace('\n', "\r\n"))
        && own.verifier.verifies(covered(form).as_bytes(), form.get("signature").unwrap_or(""))
}

/// A service, a merchant, and clocks that stand still.
struct Bench {
    service: UnionPay,
    now: Now,
    ledger_dir: TempDir,
}

impl Bench {
    fn new(plan: &str) -> Self {
        let ledger_dir = tempfile::tempdir().unwrap();
        let now = Now { at: Instant::now(), unix_ms: NOW_MS };
        Self { service: opened(ledger_dir.path(), plan), now, ledger_dir }
    }

    /// Signs and posts these fields. Later ones replace earlier ones.
    fn post(&mut self, url: &str, fields: &[&str]) -> Reply {
        let (mut form, account) = (Form::default(), &self.service.keys.accounts[0]);
        COMMON.into_iter().for_each(|(name, value)| form.set(name, value));
        add(&mut form, &format!("{USUAL}&merId={}&certId={}", account.mer_id, account.cert_id));
        add(&mut form, &fields.join("&"));
        let signer = Signer::load(&file("channels/unionpay-1.key")).unwrap();
        form.set("signature", signer.sign(covered(&form).as_bytes()));
        let (mut headers, body) = (HeaderMap::new(), form.encode());
        headers.insert("content-type", MEDIA_TYPE.parse().unwrap());
        let request = Request { method: "POST", url, headers: &headers, body: body.as_bytes() };
        let Answer::Reply(reply, _) = self.service.answer(&request, self.now) else { panic!() };
        reply
    }

    fn call(&mut self, url: &str, fields: &[&str]) -> Form {
        let mut answer = Form::default();
        add(&mut answer, &self.post(url, fields).text());
        assert!(is_believed(&answer), "{answer:?}");
        answer
    }

    /// The `respCode` of a purchase or refund.
    fn back(&mut self, kind: &str, more: &str) -> String {
        self.call(BACK, &[MONEY, kind, more]).get("respCode").unwrap().to_owned()
    }

    /// What a query says, with one word for the codes that mean the same.
    fn query(&mut self, more: &str) -> String {
        let answer = self.call(QUERY, &["txnType=00&txnSubType=00", more]);
        match answer.get("origRespCode") {
            Some("00" | "A6") => format!("moved {}", answer.get("txnAmt").unwrap()),
            Some("03" | "04" | "05") => "unknown".to_owned(),
            Some(code) => format!("failed {code}"),
            None => answer.get("respCode").unwrap().to_owned(),
        }
    }

    fn notices(&mut self) -> Vec<Form> {
        let notices = leaving(&mut self.service, self.now);
        let bodies = notices.iter().map(|(_, notice)| self.service.sign(notice, self.now).1);
        bodies.map(|body| Form::parse(body.as_bytes()).unwrap()).collect()
    }
}

#[test]
fn published_requests_are_believed_and_understood() {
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
fn what_the_documents_refuse_is_refused_and_not_booked() {
    let mut bench = Bench::new("");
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
        assert_eq!(bench.back(CODE, field), code, "{field}");
    }
    assert_eq!(bench.back(QR, "txnSubType=06"), "13");
    assert_eq!(bench.back(REFUND, ""), "35");
    assert_eq!(bench.service.frame.book.len(), (0, 0));
}

#[test]
fn an_accepted_code_payment_can_still_fail() {
    let mut bench = Bench::new("--payers=1s --decline=100%");
    assert_eq!([bench.back(CODE, ""), bench.query("")], ["00", "unknown"]);
    bench.now.unix_ms += 1_000;
    assert_eq!([bench.back(CODE, ""), bench.query("")], ["12", "failed 64"]);
    assert_eq!(bench.notices(), []);
}

#[test]
fn only_a_reversal_after_the_purchase_undoes_it() {
    const REVERSAL: &str = "txnType=99&txnSubType=01";
    let mut bench = Bench::new("--query-misses=100%");
    assert_eq!(
        [bench.back(REVERSAL, ""), bench.back(CODE, ""), bench.query("")],
        ["35", "00", "34"]
    );
    assert_eq!(bench.back(REVERSAL, "txnTime=20260101080001"), "35");
    assert_eq!([bench.back(REVERSAL, ""), bench.query("")], ["00", "failed 46"]);
    assert_eq!([bench.back(CODE, ""), bench.back(REFUND, "")], ["12", "35"]);
}

#[test]
fn an_accepted_reversal_may_do_nothing() {
    const REVERSAL: &str = "txnType=99&txnSubType=01";
    let mut bench = Bench::new("--reversal-lag=20");
    assert_eq!(
        [bench.back(CODE, ""), bench.back(REVERSAL, ""), bench.query("")],
        ["00", "00", "moved 100"]
    );
    bench.now.unix_ms += 20_000;
    assert_eq!([bench.back(REVERSAL, ""), bench.query("")], ["00", "failed 46"]);
}

#[test]
fn another_second_finds_nothing_and_refunds_again_also_after_a_restart() {
    const LATER: &str = "txnTime=20260101080001";
    let mut bench = Bench::new("");
    let paid = bench.call(BACK, &[MONEY, CODE]);
    assert_eq!([bench.query(""), bench.query(LATER)], ["moved 100", "34"]);
    assert_eq!(bench.back(REFUND, "bizType=000201"), "36");
    assert_eq!(bench.back(REFUND, &format!("origQryId={}", paid.get("queryId").unwrap())), "00");
    assert_eq!(bench.query("orderId=REFUND01"), "unknown");
    bench.service = opened(bench.ledger_dir.path(), "");
    let answers = ["", LATER, LATER, "orderId=REFUND02"].map(|more| bench.back(REFUND, more));
    assert_eq!(answers, ["12", "00", "12", "33"]);
    bench.now.unix_ms += 1_000;
    assert_eq!(bench.query("orderId=REFUND01"), "moved 40");
    assert_eq!(bench.service.frame.book.order(0).refunded, 80);
}

#[test]
fn an_order_is_unknown_until_a_payer_tries_and_payable_until_its_timeout() {
    let mut bench = Bench::new(BY_HAND);
    assert!(bench.call(BACK, &[MONEY, QR]).get("qrCode").is_some());
    assert!(bench.call(APP, &[MONEY, QR, PAGE, "orderId=ORDER002"]).get("tn").is_some());
    let page = [MONEY, QR, PAGE, "orderId=ORDER003"];
    assert!(bench.post(FRONT, &page).text().contains("Cashier"));
    assert_eq!(bench.query(""), "34");
    bench.post("/payer/fail/ORDER001", &[]);
    assert_eq!(bench.query(""), "failed 64");
    bench.post("/payer/pay/ORDER001", &[]);
    assert_eq!(bench.query(""), "moved 100");
    bench.now.unix_ms += 300_000;
    assert_eq!(bench.post("/payer/pay/ORDER002", &[]).status, 409);
    assert!(bench.post(FRONT, &page).text().contains("[3900000]"));
    assert_eq!(bench.query("orderId=ORDER002"), "unknown", "this ID is drawn as opened");
    assert_eq!(bench.query("orderId=ORDER003"), "unknown", "opened and abandoned");
    let [notice] = &bench.notices()[..] else { panic!("one order was paid") };
    assert!(is_believed(notice) && notice.get("orderId") == Some("ORDER001"));
}

#[test]
fn money_moves_behind_an_error_and_no_forgery_verifies() {
    for plan in ["--system-error=100%", "--heard-twice=100%"] {
        let mut bench = Bench::new(plan);
        assert_ne!(bench.back(CODE, ""), "00");
        assert_eq!(bench.query(""), "moved 100");
    }
    let mut bench = Bench::new(&format!("{BY_HAND} --notice-forged=100%"));
    (10..40).for_each(|n| assert_eq!(bench.back(QR, &format!("orderId=ORDER0{n}")), "00"));
    assert_eq!(bench.notices().iter().filter(|notice| !is_believed(notice)).count(), 30);
}

#[test]
fn a_settlement_day_ends_at_eleven_and_its_file_has_fixed_widths() {
    let mut bench = Bench::new("");
    assert_eq!([bench.back(CODE, ""), bench.back(REFUND, "")], ["00", "00"]);
    bench.now.unix_ms += 15 * HOUR_MS;
    assert_eq!(bench.back(CODE, "orderId=ORDER002"), "00");
    let wanted = ["txnType=76&txnSubType=01&fileType=00&settleDate=0101"];
    assert_eq!(bench.call(FILE, &wanted).get("respCode"), Some("98"));
    bench.now.unix_ms += 10 * HOUR_MS;
    let answer = bench.call(FILE, &wanted);
    let packed = BASE64.decode(answer.get("fileContent").unwrap().as_bytes()).unwrap();
    let (mut file, mut rows) = (Vec::new(), Vec::new());
    flate2::read::ZlibDecoder::new(&packed[..]).read_to_end(&mut file).unwrap();
    let name = format!("INN26010188ZM_{}", answer.get("merId").unwrap());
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
