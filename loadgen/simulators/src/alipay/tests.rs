//! Tests the simulated Alipay without sockets. `tests/it/alipay_clients.rs` runs third-party
//! clients against the whole server.

mod bills;
mod faults;
mod published;
mod rejections;
mod shares;
mod signing;
mod sm2;
mod trades;

use super::config::ProviderFile;
use super::create::create;
use super::provider::Alipay;
use super::value::time_text;
use super::{callback, view};
use crate::FaultArgs;
use crate::web::base::SimBase;
use crate::web::form::{Form, MEDIA_TYPE};
use crate::web::keys::{Certificate, Signer, Verifier};
use crate::web::message::{Now, Reaction, Reply, Request};
use crate::web::provider::{Provider, take_callbacks};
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

/// A fault plan under which payers act only when the test makes them.
const MANUAL: &str = "--payers=1s --payers-never=100%";
const NOT_EXIST: &str = "ACQ.TRADE_NOT_EXIST";

/// Returns a file of the key set that all tests share, because generating keys is slow.
fn file(name: &str) -> PathBuf {
    static FILES: OnceLock<TempDir> = OnceLock::new();
    let made = || {
        let dir = tempfile::tempdir().unwrap();
        create(&dir.path().join("alipay.toml"), "127.0.0.1:1".parse().unwrap()).unwrap();
        dir
    };
    FILES.get_or_init(made).path().join(name)
}

fn open(ledger_dir: &Path, plan: &str) -> Alipay {
    let (_, own) = config::load::<ProviderFile>(&file("alipay.toml")).unwrap();
    let frame = SimBase::open(ledger_dir, Alipay::NAME, &FaultArgs::parse(plan).unwrap(), 1);
    Alipay::new(own, &file("alipay.toml"), frame.unwrap()).unwrap()
}

/// Returns a response's `sub_code`, or else its `trade_status`, or else its `barcode`.
fn result(member: &Value) -> String {
    let code = ["sub_code", "trade_status", "code"].iter().find_map(|name| member[name].as_str());
    code.unwrap().to_owned()
}

/// Returns `fields` with the members of `more` added or replaced.
fn with(mut fields: Value, more: Value) -> Value {
    fields.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    fields
}

fn order(no: &str, product_code: &str) -> Value {
    json!({"out_trade_no": no, "total_amount": "10", "subject": "茶 100%+", "product_code": product_code})
}

fn barcode(no: &str) -> Value {
    let scanned = json!({"scene": "bar_code", "auth_code": "28763443825664394"});
    with(order(no, "FACE_TO_FACE_PAYMENT"), scanned)
}

/// A simulated Alipay, a merchant and a manual clock.
struct Fixture {
    provider: Alipay,
    /// The account's index: 0 for public-key mode, 1 for certificate mode.
    account: usize,
    now: Now,
    ledger_dir: TempDir,
}

impl Fixture {
    fn new(plan: &str) -> Self {
        let ledger_dir = tempfile::tempdir().unwrap();
        let now = Now { at: Instant::now(), unix_ms: 1_767_225_600_000 };
        Self { provider: open(ledger_dir.path(), plan), account: 0, now, ledger_dir }
    }

    fn plan(&mut self, plan: &str) {
        self.provider.base.replan(&FaultArgs::parse(plan).unwrap(), 1);
    }

    fn advance(&mut self, ms: u64) {
        self.now.at += Duration::from_millis(ms);
        self.now.unix_ms += ms;
        self.provider.base.book.advance(self.now.unix_ms);
        assert!(self.provider.base.flush());
    }

    /// Returns a `time_expire` that is `seconds` from now.
    fn expiry(&self, seconds: u64) -> Value {
        json!({"time_expire": time_text(self.now.unix_ms + seconds * 1_000)})
    }

    /// The parameters of `alipay.trade.METHOD`, without a signature.
    fn form(&self, method: &str, content: &Value) -> Form {
        let mut form = Form::parse(b"charset=utf-8&sign_type=RSA2&version=1.0").unwrap();
        let account = &self.provider.keys.accounts[self.account];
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
        match self.provider.respond(&request, self.now) {
            Reaction::Reply(reply, _) => Some(reply),
            Reaction::Lost { .. } => None,
        }
    }

    /// Signs and posts a form, and returns the response's body.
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
        let newest = self.provider.base.newest_certificate();
        Certificate::load(&file(&format!("channels/alipay_cert_{newest}.pem"))).unwrap().verifier
    }

    /// Returns the response's result object if its signature is valid.
    fn verified(&self, method: &str, body: &str) -> Option<Value> {
        let name = view::member_name(&format!("alipay.trade.{method}"));
        let rest = body.strip_prefix(&format!("{{\"{name}\":"))?;
        let text = &rest[..=rest.rfind("},\"")?];
        let whole: Value = serde_json::from_str(body).unwrap();
        let is_signed = self.verifier().verifies(text.as_bytes(), whole["sign"].as_str()?);
        is_signed.then(|| whole[name].clone())
    }

    fn call(&mut self, method: &str, content: &Value) -> Value {
        let body = self.post(self.form(method, content));
        self.verified(method, &body).unwrap_or_else(|| panic!("not signed: {body}"))
    }

    fn call_for(&mut self, method: &str, no: &str) -> Value {
        self.call(method, &json!({"out_trade_no": no}))
    }

    fn status(&mut self, no: &str) -> String {
        result(&self.call_for("query", no))
    }

    fn precreate(&mut self, no: &str, more: Value) -> String {
        result(&self.call("precreate", &with(order(no, "QR_CODE_OFFLINE"), more)))
    }

    fn refund(&mut self, no: &str, refund: &str, amount: &str) -> Value {
        let content =
            json!({"out_trade_no": no, "out_request_no": refund, "refund_amount": amount});
        self.call("refund", &content)
    }

    fn is_refunded(&mut self, no: &str, refund: &str) -> bool {
        let content = json!({"out_trade_no": no, "out_request_no": refund});
        let member = self.call("fastpay.refund.query", &content);
        assert_eq!(result(&member), "10000");
        member["refund_status"] == "REFUND_SUCCESS"
    }

    /// Makes the payer `scan` or `pay`, and returns whether that succeeded.
    fn payer(&mut self, act: &str, no: &str) -> bool {
        self.send("POST", &format!("/payer/{act}/{no}"), "").unwrap().status == 204
    }

    /// Returns the queued callbacks, and whether each passes the merchant's verification.
    fn callbacks(&mut self) -> Vec<(Form, bool)> {
        let leaving = take_callbacks(&mut self.provider, self.now);
        let app_id = &*self.provider.keys.accounts[self.account].app_id;
        let read = |(_, callback): &(Instant, _)| {
            let form = Form::parse(self.provider.sign(callback, self.now).1.as_bytes()).unwrap();
            let (text, sign) = (form.signed_text(&callback::UNSIGNED), form.get("sign"));
            let is_signed = sign.is_some_and(|it| self.verifier().verifies(text.as_bytes(), it));
            let is_ours = form.get("app_id") == Some(app_id);
            (form, is_signed && is_ours)
        };
        leaving.iter().map(read).collect()
    }

    /// Returns the statuses that the audit reads from the ledger.
    fn ledger(&self) -> Vec<ChannelStatus> {
        let mut all = Vec::new();
        ledger::read(self.ledger_dir.path(), Alipay::NAME, |entry| all.push(entry.status)).unwrap();
        all
    }
}
