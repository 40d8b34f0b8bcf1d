//! The core of the simulated Alipay: it authenticates and executes a request, injects the planned
//! faults, and signs the response. It uses no sockets.

use super::call::{Call, Pay, Product};
use super::config::{Account, Keys, ProviderFile};
use super::error::{
    BUYER_BALANCE, CALL_LIMITED, INVALID_METHOD, INVALID_SIGNATURE, Rejection, UNAVAILABLE,
    UNKNOWN, business, parameter,
};
use super::sharing::{self, Reading, Step};
use super::view::{self, Member};
use super::{bill, callback, gateway};
use crate::web::base::{Exchange, SimBase};
use crate::web::book::{BookEvent, BookIndex, Order};
use crate::web::entry::State;
use crate::web::form::{self, Form};
use crate::web::message::{Callback, Headers, Now, Reaction, Reply, Request};
use crate::web::plan::{hit, stream};
use crate::web::provider::Provider;
use data_encoding::BASE64;
use encoding_rs::{GBK, UTF_8};
use loadgen_common::Failure;
use serde_json::json;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// The content type of HTML pages, which Alipay also uses for JSON.
pub(super) const HTML: &str = "text/html;charset=utf-8";

/// The state of the simulated Alipay.
pub(super) struct Alipay {
    pub(super) base: SimBase<Pay>,
    pub(super) keys: Keys,
    pub(super) sharing: sharing::Volatile,
    /// The simulator's base URL, as the sender of the current request knows it.
    pub(super) origin: String,
}

/// The result of a call, before faults are applied.
pub(super) struct CallResult {
    pub(super) member: Member,
    /// Whether this request changed the book.
    pub(super) is_changed: bool,
}

impl CallResult {
    pub(super) const fn changed(member: Member) -> Self {
        Self { member, is_changed: true }
    }

    pub(super) const fn unchanged(member: Member) -> Self {
        Self { member, is_changed: false }
    }
}

impl Provider for Alipay {
    const NAME: &'static str = "alipay";
    /// The callback retries take 24 hours and 24 minutes in all.
    const CALLBACK_RETRY_S: &'static [u64] = &[240, 600, 600, 3_600, 7_200, 21_600, 54_000];
    type File = ProviderFile;
    type Terms = Pay;

    fn new(file: ProviderFile, path: &Path, base: SimBase<Pay>) -> Result<Self, Failure> {
        Ok(Self {
            base,
            keys: file.keys(path)?,
            sharing: sharing::Volatile::default(),
            origin: String::new(),
        })
    }

    fn base(&mut self) -> &mut SimBase<Pay> {
        &mut self.base
    }

    fn respond(&mut self, request: &Request<'_>, now: Now) -> Reaction {
        let path = request.url.split('?').next().unwrap_or_default();
        let reply = match (request.method, path) {
            ("GET" | "POST", "/gateway.do") => {
                self.origin = self.base.origin(request);
                let form = gateway::parameters(request);
                match &form {
                    Ok(form) if is_page_payment(form) => self.open_link(form, now.unix_ms),
                    _ => return self.call(form, now),
                }
            }
            ("GET", bill::DOWNLOAD) => self.download(request, now.unix_ms),
            _ => self.serve_payer(request, now.unix_ms),
        };
        // Injected faults affect only a merchant's API calls, never a payer.
        match self.base.flush() {
            true => Reaction::Reply(reply, Duration::ZERO),
            false => Reaction::Lost { closes: true },
        }
    }

    fn transaction_id(order: &Order<Pay>, at: u32) -> String {
        view::trade_no(order, at)
    }

    fn callback(&self, event: BookEvent, now_ms: u64) -> Option<Callback> {
        callback::for_change(&self.base.book, event, now_ms)
    }

    fn agreement_callback(&self, event: BookEvent, now_ms: u64) -> Option<Callback> {
        let (BookIndex::Order(at), State::Success) = event else { return None };
        let fields = self.describe(at, self.signed(at, u64::MAX)?);
        callback::for_agreement(&self.base.book, at, &fields, now_ms)
    }

    fn sign(&self, callback: &Callback, now: Now) -> (Headers, String) {
        let app_id = &self.base.book.order_of(callback.index).terms.app_id;
        let newest = self.base.newest_certificate();
        let key = match self.base.has_other_suite(callback) {
            true => Some(&self.keys.other_suite),
            false => self.keys.account(app_id).map(|account| self.keys.key_for(account, newest)),
        };
        let charset = if self.has_older_form(callback.hash) { GBK } else { UTF_8 };
        let name = charset.name().to_lowercase();
        let headers = vec![("Content-Type", format!("{}; charset={name}", form::MEDIA_TYPE))];
        (headers, callback::attempt(callback, key, charset, now.unix_ms))
    }

    fn is_ack(_: &Callback, status: u16, body: &[u8]) -> bool {
        status == 200 && body == b"success"
    }
}

impl Alipay {
    pub(super) fn has_older_form(&self, hash: u64) -> bool {
        hit(self.base.faults.seed, stream::OLDER_FORMS, hash, self.base.plan.older_forms)
    }

    /// `alipay.open.app.alipaycert.download`
    fn certificate(&self, serial: &str) -> Result<CallResult, Rejection> {
        let pem = self.keys.certificate(serial, self.base.newest_certificate());
        let content = BASE64.encode(pem.ok_or(parameter("alipay_cert_sn"))?.as_bytes());
        Ok(CallResult::unchanged(Member::success(json!({ "alipay_cert_content": content }))))
    }

    /// Responds to a merchant's API call.
    fn call(&mut self, form: Result<Form, Rejection>, now: Now) -> Reaction {
        let method = form.as_ref().ok().and_then(|form| form.get("method"));
        let method = method.unwrap_or("error").to_owned();
        let parsed = form.and_then(|form| {
            let app = self.authenticate(&form, now.unix_ms)?;
            if self.base.args.wechat.revoked.contains(&app.app_id) {
                return Ok((app, Err(INVALID_SIGNATURE)));
            }
            let account = match self.acting_account(&app, &form) {
                Err(rejection) if self.is_service_provider(&app) => {
                    return Ok((app, Err(rejection)));
                }
                account => account?,
            };
            match Call::parse(&form, &account, now.unix_ms) {
                // Only Alipay's app can submit an order string.
                Ok(Call::Pay(Pay { product: Product::App, .. })) | Err(INVALID_METHOD) => {
                    Err(INVALID_METHOD)
                }
                call => Ok((account, call)),
            }
        });
        let call = parsed.as_ref().ok().and_then(|(_, call)| call.as_ref().ok());
        let mut exchange = match self.base.begin(&method, call.map_or("", Call::id), now) {
            Ok(exchange) => exchange,
            Err(lost) => return lost,
        };
        if let Some(Call::Pay(pay)) = call {
            self.base.apply_test_value(&mut exchange, pay);
        }
        if let Ok((account, Ok(call))) = &parsed {
            self.base.meter(&mut exchange, call.class(), &account.app_id, call.id());
        }
        let name = view::member_name(&method);
        let body = match parsed {
            Ok((account, call)) => {
                let member = self.member(&account, call, &exchange);
                let key = self.keys.key_for(&account, self.base.newest_certificate());
                view::signed(&name, &member, key, exchange.bad_signature)
            }
            // The gateway does not sign its response to an unauthenticated caller.
            Err(rejection) => {
                self.base.counters.rejected += 1;
                let is_nameless = [INVALID_SIGNATURE, INVALID_METHOD].contains(&rejection);
                let name = if is_nameless { "error_response" } else { &name };
                view::unsigned(name, &Member::rejected(rejection))
            }
        };
        self.base.finish(&exchange, Reply::new(200, HTML, body))
    }

    pub(super) fn authenticate(
        &mut self,
        form: &Form,
        now_ms: u64,
    ) -> Result<Rc<Account>, Rejection> {
        let account = gateway::account(&self.keys.accounts, form, now_ms).cloned();
        self.base.counters.unsigned += u64::from(account.is_err());
        account
    }

    /// Executes a call, and returns the `*_response` member of the JSON body.
    fn member(
        &mut self,
        account: &Account,
        call: Result<Call, Rejection>,
        exchange: &Exchange,
    ) -> Member {
        let is_cancel = matches!(call, Ok(Call::Cancel(_)));
        let result = match call {
            _ if exchange.unavailable => Err(UNAVAILABLE),
            _ if exchange.limited => Err(CALL_LIMITED),
            call => call.and_then(|call| self.execute_with_faults(account, &call, exchange)),
        };
        result.unwrap_or_else(|rejection| {
            self.base.counters.rejected += 1;
            let member = Member::rejected(rejection);
            match self.base.plan.decline_code {
                _ if is_cancel && UNKNOWN.contains(&rejection) => member.with("retry_flag", "Y"),
                Some(code) if rejection == BUYER_BALANCE => member.with("sub_code", code),
                _ => member,
            }
        })
    }

    fn execute_with_faults(
        &mut self,
        account: &Account,
        call: &Call,
        exchange: &Exchange,
    ) -> Result<Member, Rejection> {
        match (call, self.base.plan.follow_up_code) {
            (Call::Pay(_), _) if self.base.plan.blocked.contains(&account.app_id) => {
                return Err(business("ACQ.SELLER_BEEN_BLOCKED", "商家账号被冻结"));
            }
            (Call::Pay(pay), _) if pay.is_frozen && self.follows(Reading::NoFreeze) => {
                return Err(sharing::UNSUPPORTED);
            }
            (Call::Refund(_) | Call::Sharing(Step::Settle, _), Some(code)) => {
                return Err(business(code, "业务处理失败"));
            }
            _ => {}
        }
        let CallResult { member, is_changed } = self.execute(account, call, exchange)?;
        match call {
            _ if !is_changed => Ok(member),
            _ if exchange.system_error => Err(UNKNOWN[exchange.bits as usize % UNKNOWN.len()]),
            _ if exchange.duplicated => Ok(self.execute(account, call, exchange)?.member),
            _ => Ok(member),
        }
    }

    fn execute(
        &mut self,
        account: &Account,
        call: &Call,
        exchange: &Exchange,
    ) -> Result<CallResult, Rejection> {
        let now_ms = exchange.now_ms;
        match call {
            Call::Pay(pay) if pay.product == Product::Code => self.pay(pay, exchange),
            Call::Pay(pay) if pay.product == Product::Jsapi => self.create(pay, exchange),
            Call::Pay(pay) if pay.product == Product::Agreement => {
                self.charge_agreement(pay, exchange)
            }
            Call::Pay(pay) => self.precreate(pay, exchange),
            Call::QueryAgreement(key) => self.query_agreement(&account.app_id, key, now_ms),
            Call::Unsign(key) => self.unsign(&account.app_id, key, now_ms),
            Call::Query(trade) => self.query(account, trade, now_ms),
            Call::Close(trade) => self.close(account, trade, now_ms),
            Call::Cancel(trade) => self.cancel(account, trade, now_ms),
            Call::Refund(refund) => self.refund(account, refund, now_ms),
            Call::Sharing(step, request) => self.sharing(account, *step, request, now_ms),
            Call::QueryRefund(trade, refund_id, wants_time) => {
                self.query_refund(account, trade, refund_id, *wants_time, now_ms)
            }
            Call::Certificate(serial) => self.certificate(serial),
            Call::Exchange(code) => self.exchange_code(account, code),
            Call::Token(token) => self.query_token(account, token),
            Call::Bill(day) => self.bill_url(account, *day, now_ms),
        }
    }
}

fn is_page_payment(form: &Form) -> bool {
    matches!(form.get("method"), Some("alipay.trade.wap.pay" | "alipay.trade.page.pay"))
}
