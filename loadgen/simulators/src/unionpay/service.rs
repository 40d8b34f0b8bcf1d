//! The service: authenticates a request, carries it out, words the planned faults, signs the answer.
//!
//! Never touches a socket: requests come in, answers and notices go out. Tested without one.

use super::call::{APP, BACK, Call, FILE, FRONT, Purchase, QUERY};
use super::code::{BUSY, Code, DECLINES, DUPLICATE, NO_MERCHANT, NOT_OPEN, TOO_OFTEN, UNKNOWN};
use super::config::{Keys, ServiceFile};
use super::{signature, view};
use crate::web::book::{News, Order};
use crate::web::entry::State;
use crate::web::form::{Form, MEDIA_TYPE};
use crate::web::frame::{Exchange, Frame};
use crate::web::message::{Answer, Headers, Notice, Now, Reply, Request};
use crate::web::payer::offers::OPEN;
use crate::web::service::Service;
use loadgen_common::Failure;
use std::path::Path;
use std::time::Duration;

/// Of pages, and of answers too.
pub(super) const HTML: &str = "text/html;charset=UTF-8";

/// The state of the simulated UnionPay.
pub(super) struct UnionPay {
    pub(super) frame: Frame<Purchase>,
    pub(super) keys: Keys,
}

impl Service for UnionPay {
    const NAME: &'static str = "unionpay";
    const REPEATED_S: &'static [u64] = &[60, 120, 240, 300];
    type File = ServiceFile;
    type Terms = Purchase;

    fn new(file: ServiceFile, path: &Path, frame: Frame<Purchase>) -> Result<Self, Failure> {
        Ok(Self { frame, keys: file.keys(path)? })
    }

    fn frame(&mut self) -> &mut Frame<Purchase> {
        &mut self.frame
    }

    fn answer(&mut self, request: &Request<'_>, now: Now) -> Answer {
        let is_form = request.header("content-type").starts_with(MEDIA_TYPE);
        let form = Form::parse(request.body).filter(|_| is_form);
        self.frame.book.pass(now.unix_ms);
        let reply = match (request.url, form) {
            _ if request.method != "POST" => Reply::new(405, HTML, ""),
            (BACK | APP | QUERY | FILE, Some(form)) => return self.call(request.url, &form, now),
            (FRONT, Some(form)) => self.page(&form, now.unix_ms),
            (BACK | APP | QUERY | FILE | FRONT, None) => Reply::new(400, HTML, "Invalid request."),
            (OPEN, _) => self.scan(request.body, now.unix_ms),
            (path, _) => self.payer(path, now.unix_ms),
        };
        // The planned faults are those between merchant and service: none hits a payer.
        match self.frame.flush() {
            true => Answer::Reply(reply, Duration::ZERO),
            false => Answer::Lost { ends: true },
        }
    }

    fn number(order: &Order<Purchase>, at: u32) -> String {
        view::numbered("01", order.taken_ms, at)
    }

    fn notice(&self, (place, state): News, _: u64) -> Option<Notice> {
        (state == State::Success).then(|| view::notice(&self.frame.book, place, None))?
    }

    fn sign(&self, notice: &Notice, _: Now) -> (Headers, String) {
        // The content is a form of our own.
        let mut form = Form::parse(notice.content.as_bytes()).unwrap_or_default();
        self.keys.sign(&mut form, self.frame.newest_certificate(), notice.forged);
        (vec![("Content-Type", format!("{MEDIA_TYPE};charset=UTF-8"))], form.encode())
    }

    fn is_taken(status: u16, _: &[u8]) -> bool {
        status == 200
    }
}

impl UnionPay {
    /// Answers a merchant's request. Refusals are signed too.
    fn call(&mut self, path: &str, form: &Form, now: Now) -> Answer {
        let mut exchange =
            match self.frame.begin(path, form.get("orderId").unwrap_or_default(), now) {
                Ok(exchange) => exchange,
                Err(lost) => return lost,
            };
        let result = match path {
            _ if exchange.unavailable => Err([NOT_OPEN, BUSY][exchange.bits as usize % 2]),
            QUERY if exchange.limited => Err(TOO_OFTEN),
            _ if exchange.limited => Err(BUSY),
            _ => self.read(path, form, now.unix_ms).and_then(|call| {
                if let Call::Purchase(purchase) = &call {
                    self.frame.apply_test_value(&mut exchange, purchase);
                }
                self.told(call, &exchange)
            }),
        };
        self.frame.counters.refused += u64::from(result.is_err());
        let is_declined = result.as_ref().is_err_and(|code| DECLINES.contains(code));
        let mut answer = view::answer(form, result);
        if let Some(code) = self.frame.plan.decline_code.as_ref().filter(|_| is_declined) {
            answer.set("respCode", code);
        }
        self.keys.sign(&mut answer, self.frame.newest_certificate(), exchange.bad_signature);
        self.frame.finish(&exchange, Reply::new(200, HTML, view::body(&answer)))
    }

    pub(super) fn read(&mut self, path: &str, form: &Form, now_ms: u64) -> Result<Call, Code> {
        signature::authenticate(&self.keys.accounts, form, now_ms)
            .inspect_err(|_| self.frame.counters.unsigned += 1)?;
        Call::parse(path, form)
    }

    /// Carries out a call, and returns what the merchant is told of it.
    fn told(&mut self, call: Call, exchange: &Exchange) -> Result<Form, Code> {
        let now_ms = exchange.now_ms;
        if let (Call::Refund(_), Some(code)) = (&call, self.frame.plan.follow_up_code) {
            return Err(Code::new(code, "交易失败"));
        }
        let told = match call {
            Call::Query(name) => return self.query(&name, exchange),
            Call::File { mer_id, settle_date } => return self.file(&mer_id, &settle_date, now_ms),
            Call::Purchase(it) if self.frame.plan.blocked.contains(&it.name.mer_id) => {
                return Err(NO_MERCHANT);
            }
            Call::Purchase(purchase) => self.purchase(purchase, exchange)?,
            Call::Reversal(name) => self.reverse(&name, now_ms)?,
            Call::Refund(refund) => self.refund(refund, now_ms)?,
        };
        match (exchange.system_error, exchange.heard_twice) {
            (true, _) => Err(UNKNOWN[exchange.bits as usize % UNKNOWN.len()]),
            (false, true) => Err(DUPLICATE),
            (false, false) => Ok(told),
        }
    }
}
