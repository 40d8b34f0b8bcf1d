//! The service: authenticates a request, carries it out, words the planned faults, signs the answer.
//!
//! Never touches a socket: requests come in, answers and notices go out. Tested without one.

use super::call::{Call, Pay, Product};
use super::code::{
    BUYER_BALANCE, CALL_LIMITED, INVALID_METHOD, INVALID_SIGNATURE, Refusal, UNAVAILABLE, UNKNOWN,
    business, parameter,
};
use super::config::{Account, Keys, ServiceFile};
use super::sharing::{self, Reading, Step};
use super::view::{self, Member};
use super::{bill, gateway, notice};
use crate::web::book::{News, Order, Place};
use crate::web::entry::State;
use crate::web::form::{self, Form};
use crate::web::frame::{Exchange, Frame};
use crate::web::message::{Answer, Headers, Notice, Now, Reply, Request};
use crate::web::plan::{hit, stream};
use crate::web::service::Service;
use data_encoding::BASE64;
use encoding_rs::{GBK, UTF_8};
use loadgen_common::Failure;
use serde_json::json;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// Of pages, and of JSON too.
pub(super) const HTML: &str = "text/html;charset=utf-8";

/// The state of the simulated Alipay.
pub(super) struct Alipay {
    pub(super) frame: Frame<Pay>,
    pub(super) keys: Keys,
    pub(super) sharing: sharing::Memory,
    /// Its address, as the sender of the current request knows it.
    pub(super) origin: String,
}

/// The result of a call, before faults are applied.
pub(super) struct Done {
    pub(super) member: Member,
    /// This request changed the book.
    pub(super) new: bool,
}

impl Done {
    pub(super) const fn changed(member: Member) -> Self {
        Self { member, new: true }
    }

    pub(super) const fn shows(member: Member) -> Self {
        Self { member, new: false }
    }
}

impl Service for Alipay {
    const NAME: &'static str = "alipay";
    /// 24 hours and 24 minutes in all.
    const REPEATED_S: &'static [u64] = &[240, 600, 600, 3_600, 7_200, 21_600, 54_000];
    type File = ServiceFile;
    type Terms = Pay;

    fn new(file: ServiceFile, path: &Path, frame: Frame<Pay>) -> Result<Self, Failure> {
        Ok(Self {
            frame,
            keys: file.keys(path)?,
            sharing: sharing::Memory::default(),
            origin: String::new(),
        })
    }

    fn frame(&mut self) -> &mut Frame<Pay> {
        &mut self.frame
    }

    fn answer(&mut self, request: &Request<'_>, now: Now) -> Answer {
        let path = request.url.split('?').next().unwrap_or_default();
        let reply = match (request.method, path) {
            ("GET" | "POST", "/gateway.do") => {
                self.origin = self.frame.origin(request);
                let form = gateway::parameters(request);
                match &form {
                    Ok(form) if is_link(form) => self.open_link(form, now.unix_ms),
                    _ => return self.call(form, now),
                }
            }
            ("GET", bill::DOWNLOAD) => self.download(request, now.unix_ms),
            _ => self.payer(request, now.unix_ms),
        };
        // The planned faults are those between merchant and service: none hits a payer.
        match self.frame.flush() {
            true => Answer::Reply(reply, Duration::ZERO),
            false => Answer::Lost { ends: true },
        }
    }

    fn number(order: &Order<Pay>, at: u32) -> String {
        view::trade_no(order, at)
    }

    fn notice(&self, news: News, now_ms: u64) -> Option<Notice> {
        notice::about(&self.frame.book, news, now_ms)
    }

    fn signing_notice(&self, news: News, now_ms: u64) -> Option<Notice> {
        let (Place::Order(at), State::Success) = news else { return None };
        let fields = self.describe(at, self.signed(at, u64::MAX)?);
        notice::signing(&self.frame.book, at, &fields, now_ms)
    }

    fn sign(&self, notice: &Notice, now: Now) -> (Headers, String) {
        let app_id = &self.frame.book.order_of(notice.place).terms.app_id;
        let newest = self.frame.newest_certificate();
        let key = self.keys.account(app_id).map(|account| self.keys.signs(account, newest));
        let charset = if self.has_older_form(notice.number) { GBK } else { UTF_8 };
        let name = charset.name().to_lowercase();
        let headers = vec![("Content-Type", format!("{}; charset={name}", form::MEDIA_TYPE))];
        (headers, notice::attempt(notice, key, charset, now.unix_ms))
    }

    fn is_taken(status: u16, body: &[u8]) -> bool {
        status == 200 && body == b"success"
    }
}

impl Alipay {
    pub(super) fn has_older_form(&self, number: u64) -> bool {
        hit(self.frame.faults.seed, stream::OLDER_FORMS, number, self.frame.plan.older_forms)
    }

    /// `alipay.open.app.alipaycert.download`
    fn certificate(&self, serial: &str) -> Result<Done, Refusal> {
        let pem = self.keys.certificate(serial, self.frame.newest_certificate());
        let content = BASE64.encode(pem.ok_or(parameter("alipay_cert_sn"))?.as_bytes());
        Ok(Done::shows(Member::success(json!({ "alipay_cert_content": content }))))
    }

    /// Answers a merchant's request.
    fn call(&mut self, form: Result<Form, Refusal>, now: Now) -> Answer {
        let method = form.as_ref().ok().and_then(|form| form.get("method"));
        let method = method.unwrap_or("error").to_owned();
        let asked = form.and_then(|form| {
            let app = self.authenticate(&form, now.unix_ms)?;
            if self.frame.args.wechat.revoked.contains(&app.app_id) {
                return Ok((app, Err(INVALID_SIGNATURE)));
            }
            let account = match self.acting(&app, &form) {
                Err(refusal) if self.is_provider(&app) => return Ok((app, Err(refusal))),
                account => account?,
            };
            match Call::parse(&form, &account, now.unix_ms) {
                // Only Alipay's app can hand in an order string.
                Ok(Call::Pay(Pay { product: Product::App, .. })) | Err(INVALID_METHOD) => {
                    Err(INVALID_METHOD)
                }
                call => Ok((account, call)),
            }
        });
        let call = asked.as_ref().ok().and_then(|(_, call)| call.as_ref().ok());
        let mut exchange = match self.frame.begin(&method, call.map_or("", Call::number), now) {
            Ok(exchange) => exchange,
            Err(lost) => return lost,
        };
        if let Some(Call::Pay(pay)) = call {
            self.frame.apply_test_value(&mut exchange, pay);
        }
        if let Ok((account, Ok(call))) = &asked {
            self.frame.meter(&mut exchange, call.class(), &account.app_id, call.number());
        }
        let name = view::member_name(&method);
        let body = match asked {
            Ok((account, call)) => {
                let member = self.member(&account, call, &exchange);
                let key = self.keys.signs(&account, self.frame.newest_certificate());
                view::signed(&name, &member, key, exchange.bad_signature)
            }
            // The gateway does not sign for a caller whom it has not recognized.
            Err(refusal) => {
                self.frame.counters.refused += 1;
                let is_nameless = [INVALID_SIGNATURE, INVALID_METHOD].contains(&refusal);
                let name = if is_nameless { "error_response" } else { &name };
                view::unsigned(name, &Member::refused(refusal))
            }
        };
        self.frame.finish(&exchange, Reply::new(200, HTML, body))
    }

    pub(super) fn authenticate(
        &mut self,
        form: &Form,
        now_ms: u64,
    ) -> Result<Rc<Account>, Refusal> {
        let account = gateway::account(&self.keys.accounts, form, now_ms).cloned();
        self.frame.counters.unsigned += u64::from(account.is_err());
        account
    }

    /// Carries out a call, and returns what the merchant is told of it.
    fn member(
        &mut self,
        account: &Account,
        call: Result<Call, Refusal>,
        exchange: &Exchange,
    ) -> Member {
        let is_cancel = matches!(call, Ok(Call::Cancel(_)));
        let told = match call {
            _ if exchange.unavailable => Err(UNAVAILABLE),
            _ if exchange.limited => Err(CALL_LIMITED),
            call => call.and_then(|call| self.told(account, &call, exchange)),
        };
        told.unwrap_or_else(|refusal| {
            self.frame.counters.refused += 1;
            let member = Member::refused(refusal);
            match &self.frame.plan.decline_code {
                _ if is_cancel && UNKNOWN.contains(&refusal) => member.with("retry_flag", "Y"),
                Some(code) if refusal == BUYER_BALANCE => member.with("sub_code", &**code),
                _ => member,
            }
        })
    }

    fn told(
        &mut self,
        account: &Account,
        call: &Call,
        exchange: &Exchange,
    ) -> Result<Member, Refusal> {
        match (call, self.frame.plan.follow_up_code) {
            (Call::Pay(_), _) if self.frame.plan.blocked.contains(&account.app_id) => {
                return Err(business("ACQ.SELLER_BEEN_BLOCKED", "商家账号被冻结"));
            }
            (Call::Pay(pay), _) if pay.is_frozen && self.reads(Reading::NoFreeze) => {
                return Err(sharing::UNSUPPORTED);
            }
            (Call::Refund(_) | Call::Sharing(Step::Settle, _), Some(code)) => {
                return Err(business(code, "业务处理失败"));
            }
            _ => {}
        }
        let Done { member, new } = self.carry_out(account, call, exchange)?;
        match call {
            _ if !new => Ok(member),
            _ if exchange.system_error => Err(UNKNOWN[exchange.bits as usize % UNKNOWN.len()]),
            _ if exchange.heard_twice => Ok(self.carry_out(account, call, exchange)?.member),
            _ => Ok(member),
        }
    }

    fn carry_out(
        &mut self,
        account: &Account,
        call: &Call,
        exchange: &Exchange,
    ) -> Result<Done, Refusal> {
        let now_ms = exchange.now_ms;
        match call {
            Call::Pay(pay) if pay.product == Product::Code => self.pay(pay, exchange),
            Call::Pay(pay) if pay.product == Product::Jsapi => self.create(pay, exchange),
            Call::Pay(pay) if pay.product == Product::Agreement => self.withhold(pay, exchange),
            Call::Pay(pay) => self.precreate(pay, exchange),
            Call::QueryAgreement(key) => self.query_agreement(&account.app_id, key, now_ms),
            Call::Unsign(key) => self.unsign(&account.app_id, key, now_ms),
            Call::Query(wanted) => self.query(account, wanted, now_ms),
            Call::Close(wanted) => self.close(account, wanted, now_ms),
            Call::Cancel(wanted) => self.cancel(account, wanted, now_ms),
            Call::Refund(refund) => self.refund(account, refund, now_ms),
            Call::Sharing(step, asked) => self.sharing(account, (*step, asked), now_ms),
            Call::QueryRefund(wanted, number, wants_time) => {
                self.query_refund(account, wanted, number, *wants_time, now_ms)
            }
            Call::Certificate(serial) => self.certificate(serial),
            Call::Exchange(code) => self.exchange_code(account, code),
            Call::Token(token) => self.query_token(account, token),
            Call::Bill(day) => self.bill_address(account, *day, now_ms),
        }
    }
}

fn is_link(form: &Form) -> bool {
    matches!(form.get("method"), Some("alipay.trade.wap.pay" | "alipay.trade.page.pay"))
}
