//! QFPay's request handler: authenticates, meters, executes and applies faults.

use super::MildReading;
use super::code::{self, Code, one_of};
use super::transaction::{Party, Payment};
use super::view;
use crate::web::base::{Exchange, SimBase};
use crate::web::book::{BookEvent, BookIndex, Order};
use crate::web::config::unusable;
use crate::web::entry::{Op, State};
use crate::web::form::{Form, MEDIA_TYPE};
use crate::web::hash64;
use crate::web::keys::hex;
use crate::web::message::{Callback, Headers, Now, Reaction, Reply, Request};
use crate::web::payer::offers::OPEN;
use crate::web::provider::Provider;
use crate::web::quota::Class;
use aws_lc_rs::digest::{SHA256, digest};
use hyper::Uri;
use loadgen_common::Failure;
use loadgen_common::config::resolve_path;
use md5::{Digest, Md5};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Each merchant's quotas: the number of requests, and their period in milliseconds.
const QUOTAS: [(usize, u64); 2] = [(100, 1_000), (400, 60_000)];
const JSON: &str = "application/json";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProviderFile {
    accounts: Vec<AccountEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccountEntry {
    app_code: String,
    key: PathBuf,
    /// An agent's merchants. Each of its requests must name one.
    #[serde(default)]
    mchids: Vec<String>,
    /// The registered URL for callbacks.
    notify_url: Option<String>,
}

/// The state of the simulated QFPay.
pub(super) struct QfPay {
    pub(super) base: SimBase<Payment>,
    /// The accounts and their keys, by app code.
    accounts: HashMap<String, (AccountEntry, String)>,
    /// When each merchant's latest requests were admitted, newest first.
    admitted_ms: HashMap<Party, VecDeque<u64>>,
    pub(super) used_barcodes: HashSet<String>,
    /// The IDs that were cancelled before their payment arrived.
    pub(super) fenced: HashSet<(Party, String)>,
}

/// Signs a text. Returns `None` for an unknown `X-QF-SIGNTYPE`.
pub(super) fn signature(sign_type: &str, text: &str, key: &str) -> Option<String> {
    let text = format!("{text}{key}");
    match sign_type {
        "" | "MD5" => Some(hex(&Md5::digest(text)).to_uppercase()),
        "SHA256" => Some(hex(digest(&SHA256, text.as_bytes()).as_ref()).to_uppercase()),
        _ => None,
    }
}

impl Provider for QfPay {
    const NAME: &'static str = "qfpay";
    const CALLBACK_RETRY_S: &'static [u64] = &[120, 600, 600, 3_600, 7_200, 21_600, 54_000];
    type File = ProviderFile;
    type Terms = Payment;

    fn new(file: ProviderFile, path: &Path, base: SimBase<Payment>) -> Result<Self, Failure> {
        let mut accounts = HashMap::new();
        for entry in file.accounts {
            let path = resolve_path(path, &entry.key);
            let key = std::fs::read_to_string(&path).ok().filter(|it| !it.trim().is_empty());
            let key = key.ok_or_else(|| unusable("a key", &path))?;
            accounts.insert(entry.app_code.clone(), (entry, key.trim().to_owned()));
        }
        let (admitted_ms, used_barcodes, fenced) = Default::default();
        Ok(Self { base, accounts, admitted_ms, used_barcodes, fenced })
    }

    fn base(&mut self) -> &mut SimBase<Payment> {
        &mut self.base
    }

    fn respond(&mut self, request: &Request<'_>, now: Now) -> Reaction {
        let (path, query) = request.url.split_once('?').unwrap_or((request.url, ""));
        if let Some(call) = path.strip_prefix("/trade/v1/") {
            let is_form = request.header("content-type").starts_with(MEDIA_TYPE);
            let form = match (request.method, call) {
                ("GET", "close") => Form::parse(query.as_bytes()),
                ("POST", _) if is_form => Form::parse(request.body),
                _ => None,
            };
            // An unreadable form fails the check of its signature.
            return self.call(call, &form.unwrap_or_default(), request, now);
        }
        self.base.book.advance(now.unix_ms);
        let reply = self.payer(request, now.unix_ms);
        // Faults apply only between merchant and provider, never to a payer's requests.
        match self.base.flush() {
            true => Reaction::Reply(reply, Duration::ZERO),
            false => Reaction::Lost { closes: true },
        }
    }

    fn transaction_id(order: &Order<Payment>, at: u32) -> String {
        view::syssn(BookIndex::Order(at), order.created_ms)
    }

    fn callback(&self, (index, state): BookEvent, now_ms: u64) -> Option<Callback> {
        (state == State::Success).then(|| self.callback_about(index, None, now_ms))?
    }

    fn sign(&self, callback: &Callback, _: Now) -> (Headers, String) {
        let app_code = &self.base.book.order_of(callback.index).terms.party.app_code;
        let key = self.accounts.get(app_code).map_or("", |(_, key)| key.as_str());
        let key = if callback.forged.is_some_and(|bits| bits & 1 == 0) { "forged" } else { key };
        let sign = signature("MD5", &callback.content, key).unwrap_or_default();
        (vec![("Content-Type", JSON.to_owned()), ("X-QF-SIGN", sign)], callback.content.clone())
    }

    fn is_ack(_: &Callback, status: u16, body: &[u8]) -> bool {
        status == 200 && body == b"SUCCESS"
    }
}

impl QfPay {
    pub(super) fn reads(&self, reading: MildReading) -> bool {
        self.base.args.qfpay.qfpay.contains(&reading)
    }

    /// Responds to a merchant's request. Responses have no signature.
    fn call(&mut self, call: &str, form: &Form, request: &Request<'_>, now: Now) -> Reaction {
        let id = form.get("out_trade_no").or(form.get("syssn")).unwrap_or_default();
        let party = Party {
            app_code: request.header("x-qf-appcode").to_owned(),
            mchid: form.get("mchid").map(str::to_owned),
        };
        let class = match call {
            "payment" => Class::Charges,
            "query" => Class::Queries,
            "refund" => Class::Refunds,
            "reversal" | "close" => Class::Other,
            _ => return Reaction::Reply(Reply::new(404, "text/plain", ""), Duration::ZERO),
        };
        if class == Class::Other {
            self.base.book.log_forbidden(id, party.account(), now.unix_ms);
        }
        let mut exchange = match self.base.begin(call, id, now) {
            Ok(exchange) => exchange,
            Err(lost) => return lost,
        };
        let known = self.authenticate(&party, form, request);
        if known.is_ok() {
            exchange.limited |= !self.admit(&party, now.unix_ms);
            let merchant = party.mchid.as_ref().unwrap_or(&party.app_code);
            self.base.meter(&mut exchange, class, merchant, id);
        }
        if exchange.limited {
            return self.base.finish(&exchange, Reply::new(429, "text/plain", "Too Many Requests"));
        }
        let result = known.and_then(|()| self.execute(class, party, form, &mut exchange));
        self.base.counters.rejected += u64::from(result.is_err());
        let body = result.unwrap_or_else(|code| json!({ "respcd": code, "resperr": "请求失败" }));
        self.base.finish(&exchange, Reply::new(200, JSON, body.to_string()))
    }

    fn authenticate(
        &mut self,
        party: &Party,
        form: &Form,
        request: &Request<'_>,
    ) -> Result<(), Code> {
        let signed = self.accounts.get(&party.app_code).filter(|(_, key)| {
            let expected = signature(request.header("x-qf-signtype"), &form.signed_text(&[]), key);
            expected.as_deref() == Some(request.header("x-qf-sign"))
        });
        let Some((account, _)) = signed else {
            self.base.counters.unsigned += 1;
            return Err(code::KEY_REJECTED);
        };
        let mchids = &account.mchids;
        let is_own = party.mchid.as_ref().map_or(mchids.is_empty(), |it| mchids.contains(it));
        if is_own { Ok(()) } else { Err(code::WRONG_MERCHANT) }
    }

    /// Counts a request, unless it exceeds a quota. The periods slide, which allows the least.
    fn admit(&mut self, party: &Party, now_ms: u64) -> bool {
        let admitted_ms = self.admitted_ms.entry(party.clone()).or_default();
        let fits = QUOTAS.iter().all(|(count, period_ms)| {
            admitted_ms.get(count - 1).is_none_or(|at_ms| at_ms + period_ms <= now_ms)
        });
        if fits {
            admitted_ms.push_front(now_ms);
            admitted_ms.truncate(QUOTAS[1].0);
        }
        fits
    }

    /// Executes a call, and returns the result to report, which a fault may falsify.
    fn execute(
        &mut self,
        class: Class,
        party: Party,
        form: &Form,
        exchange: &mut Exchange,
    ) -> Result<Value, Code> {
        let response = match class {
            _ if exchange.unavailable => return Err(code::MAINTENANCE),
            Class::Queries => return self.query(&party, form, exchange.now_ms),
            Class::Other => return self.cancel(party, form, exchange.now_ms),
            Class::Charges => self.pay(party, form, exchange)?,
            Class::Refunds => self.refund(&party, form, exchange)?,
        };
        match (exchange.system_error, exchange.duplicated) {
            (true, _) => Err(one_of(code::IN_DOUBT, exchange.bits)),
            (false, true) => Err(one_of(code::DUPLICATE, exchange.bits)),
            (false, false) => Ok(response),
        }
    }

    /// The callback about a success, if it has a URL that QFPay would post to.
    pub(super) fn callback_about(
        &self,
        index: BookIndex,
        forged: Option<u64>,
        now_ms: u64,
    ) -> Option<Callback> {
        let terms = &self.base.book.order_of(index).terms;
        let own = terms.notify_url.as_ref().filter(|_| self.reads(MildReading::NotifyUrl));
        let url = own.or(self.accounts.get(&terms.party.app_code)?.0.notify_url.as_ref())?;
        let uri: Uri = url.parse().ok()?;
        let is_local = matches!(uri.host()?, "localhost" | "127.0.0.1" | "[::1]");
        (is_local || matches!(uri.port_u16(), None | Some(80 | 443))).then_some(())?;
        let mut body = self.fields(index, now_ms);
        body["respcd"] = code::SUCCESS.into();
        // Half of the forgeries are the response to a new order, with a valid signature.
        if forged.is_none_or(|bits| bits & 1 == 0) {
            body["notify_type"] = view::order_type(index).into();
        }
        let hash = hash64(self.id_of(index).as_bytes());
        Some(Callback {
            url: url.clone(),
            index,
            content: body.to_string(),
            forged,
            hash,
            tries: 0,
        })
    }

    /// Responds to the payer's app. These paths are not part of QFPay's protocol.
    fn payer(&mut self, request: &Request<'_>, now_ms: u64) -> Reply {
        let book = &self.base.book;
        let found = match (request.method, request.url.strip_prefix("/payer/pay/")) {
            ("POST", Some(id)) => self.accounts.keys().find_map(|it| book.find_order(it, id)),
            ("POST", None) if request.url == OPEN => self.base.offers.find(request.body, now_ms),
            _ => return Reply::new(404, "text/plain", ""),
        };
        let Some(at) = found.filter(|at| book.order(*at).state.is_open()) else {
            return Reply::new(409, "text/plain", "no such order is open");
        };
        if request.url == OPEN {
            return self.base.cashier(at, None, None);
        }
        self.base.book.update(at, Op::Charge, State::Success, Vec::new(), now_ms);
        Reply::new(204, "text/plain", "")
    }
}
