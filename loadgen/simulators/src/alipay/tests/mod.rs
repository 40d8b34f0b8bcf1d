//! The service without sockets. Foreign clients pay at the whole one in
//! `tests/it/alipay_clients.rs`.

mod bills;
mod faults;
mod published;
mod refusals;
mod shares;
mod trades;

use super::config::ServiceFile;
use super::create::create;
use super::service::Alipay;
use super::value::time_text;
use super::{notice, view};
use crate::FaultArgs;
use crate::web::form::{Form, MEDIA_TYPE};
use crate::web::frame::Frame;
use crate::web::keys::{Certificate, Signer, Verifier};
use crate::web::message::{Answer, Now, Reply, Request};
use crate::web::service::{Service, leaving};
use crate::web::{config, ledger};
use hyper::HeaderMap;
use protocol::channel::ChannelStatus;
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Payers do nothing unless the test makes them.
const BY_HAND: &str = "--payers=1s --payers-never=100%";
const NOT_EXIST: &str = "ACQ.TRADE_NOT_EXIST";

/// A file of the one test set: keys take their time.
fn file(name: &str) -> PathBuf {
    static FILES: OnceLock<TempDir> = OnceLock::new();
    let made = || {
        let dir = tempfile::tempdir().unwrap();
        create(&dir.path().join("alipay.toml"), "127.0.0.1:1".parse().unwrap()).unwrap();
        dir
    };
    FILES.get_or_init(made).path().join(name)
}

fn opened(ledger_dir: &Path, plan: &str) -> Alipay {
    let (_, own) = config::load::<ServiceFile>(&file("alipay.toml")).unwrap();
    let frame = Frame::open(ledger_dir, Alipay::NAME, &FaultArgs::parse(plan).unwrap(), 1);
    Alipay::new(own, &file("alipay.toml"), frame.unwrap()).unwrap()
}

/// An answer's `sub_code`, or else its `trade_status`, or else its `code`.
fn word(member: &Value) -> String {
    let word = ["sub_code", "trade_status", "code"].iter().find_map(|name| member[name].as_str());
    word.unwrap().to_owned()
}

/// `fields` with some more, or with other values.
fn with(mut fields: Value, more: Value) -> Value {
    fields.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    fields
}

fn order(no: &str, product_code: &str) -> Value {
    json!({"out_trade_no": no, "total_amount": "10", "subject": "茶 100%+", "product_code": product_code})
}

fn code(no: &str) -> Value {
    let scanned = json!({"scene": "bar_code", "auth_code": "28763443825664394"});
    with(order(no, "FACE_TO_FACE_PAYMENT"), scanned)
}

/// A service, a merchant, and clocks that stand still.
struct Bench {
    service: Alipay,
    /// 0: public-key mode; 1: certificate mode.
    account: usize,
    now: Now,
    ledger_dir: TempDir,
}

impl Bench {
    fn new(plan: &str) -> Self {
        let ledger_dir = tempfile::tempdir().unwrap();
        let now = Now { at: Instant::now(), unix_ms: 1_767_225_600_000 };
        Self { service: opened(ledger_dir.path(), plan), account: 0, now, ledger_dir }
    }

    fn plan(&mut self, plan: &str) {
        self.service.frame.replan(&FaultArgs::parse(plan).unwrap(), 1);
    }

    fn passes(&mut self, ms: u64) {
        self.now.at += Duration::from_millis(ms);
        self.now.unix_ms += ms;
        self.service.frame.book.pass(self.now.unix_ms);
        assert!(self.service.frame.flush());
    }

    /// `time_expire` so many seconds from now.
    fn expiry(&self, seconds: u64) -> Value {
        json!({"time_expire": time_text(self.now.unix_ms + seconds * 1_000)})
    }

    /// The parameters of `alipay.trade.METHOD`, without a signature.
    fn form(&self, method: &str, content: &Value) -> Form {
        let mut form = Form::parse(b"charset=utf-8&sign_type=RSA2&version=1.0").unwrap();
        let account = &self.service.keys.accounts[self.account];
        form.set("app_id", &account.app_id);
        form.set("method", format!("alipay.trade.{method}"));
        form.set("timestamp", time_text(self.now.unix_ms));
        form.set("notify_url", "http://127.0.0.1:1/notice");
        form.set("biz_content", content.to_string());
        if let Some(certified) = &account.certified {
            form.set("app_cert_sn", &certified.app_cert_sn);
            form.set("alipay_root_cert_sn", &certified.root_cert_sn);
        }
        form
    }

    fn signed(&self, mut form: Form) -> String {
        let key = file(["channels/app_key.pem", "channels/app_cert_key.pem"][self.account]);
        form.set("sign", Signer::load(&key).unwrap().sign(form.signed_text(&[]).as_bytes()));
        form.encode()
    }

    fn send(&mut self, method: &str, url: &str, body: &str) -> Option<Reply> {
        let mut headers = HeaderMap::new();
        headers.insert("content-type", MEDIA_TYPE.parse().unwrap());
        let request = Request { method, url, headers: &headers, body: body.as_bytes() };
        match self.service.answer(&request, self.now) {
            Answer::Reply(reply, _) => Some(reply),
            Answer::Lost { .. } => None,
        }
    }

    /// The body of the answer to a signed form.
    fn post(&mut self, form: Form) -> String {
        let reply = self.send("POST", "/gateway.do?charset=utf-8", &self.signed(form)).unwrap();
        assert_eq!(reply.status, 200);
        reply.text()
    }

    /// The key with which the merchant verifies.
    fn verifier(&self) -> Verifier {
        if self.account == 0 {
            let der = SubjectPublicKeyInfoDer::from_pem_file(file("channels/alipay_pub.pem"));
            return Verifier::new(&der.unwrap()).unwrap();
        }
        let newest = self.service.frame.newest_certificate();
        Certificate::load(&file(&format!("channels/alipay_cert_{newest}.pem"))).unwrap().verifier
    }

    /// The member of an answer, if its bytes are signed.
    fn believed(&self, method: &str, body: &str) -> Option<Value> {
        let name = view::member_name(&format!("alipay.trade.{method}"));
        let rest = body.strip_prefix(&format!("{{\"{name}\":"))?;
        let text = &rest[..=rest.rfind("},\"")?];
        let whole: Value = serde_json::from_str(body).unwrap();
        let is_signed = self.verifier().verifies(text.as_bytes(), whole["sign"].as_str()?);
        is_signed.then(|| whole[name].clone())
    }

    fn ask(&mut self, method: &str, content: &Value) -> Value {
        let body = self.post(self.form(method, content));
        self.believed(method, &body).unwrap_or_else(|| panic!("not signed: {body}"))
    }

    fn about(&mut self, method: &str, no: &str) -> Value {
        self.ask(method, &json!({"out_trade_no": no}))
    }

    fn status(&mut self, no: &str) -> String {
        word(&self.about("query", no))
    }

    fn precreate(&mut self, no: &str, more: Value) -> String {
        word(&self.ask("precreate", &with(order(no, "QR_CODE_OFFLINE"), more)))
    }

    fn refund(&mut self, no: &str, refund: &str, amount: &str) -> Value {
        let content =
            json!({"out_trade_no": no, "out_request_no": refund, "refund_amount": amount});
        self.ask("refund", &content)
    }

    fn is_refunded(&mut self, no: &str, refund: &str) -> bool {
        let content = json!({"out_trade_no": no, "out_request_no": refund});
        let member = self.ask("fastpay.refund.query", &content);
        assert_eq!(word(&member), "10000");
        member["refund_status"] == "REFUND_SUCCESS"
    }

    /// Whether the payer can `scan` or `pay`.
    fn payer(&mut self, act: &str, no: &str) -> bool {
        self.send("POST", &format!("/payer/{act}/{no}"), "").unwrap().status == 204
    }

    /// The notices that leave now, and whether the merchant may believe each.
    fn notices(&mut self) -> Vec<(Form, bool)> {
        let leaving = leaving(&mut self.service, self.now);
        let app_id = &*self.service.keys.accounts[self.account].app_id;
        let read = |(_, notice): &(Instant, _)| {
            let form = Form::parse(self.service.sign(notice, self.now).1.as_bytes()).unwrap();
            let (text, sign) = (form.signed_text(&notice::UNSIGNED), form.get("sign"));
            let is_signed = sign.is_some_and(|it| self.verifier().verifies(text.as_bytes(), it));
            let is_ours = form.get("app_id") == Some(app_id);
            (form, is_signed && is_ours)
        };
        leaving.iter().map(read).collect()
    }

    /// What the audit reads.
    fn ledger(&self) -> Vec<ChannelStatus> {
        let mut all = Vec::new();
        ledger::read(self.ledger_dir.path(), Alipay::NAME, |entry| all.push(entry.status)).unwrap();
        all
    }
}
