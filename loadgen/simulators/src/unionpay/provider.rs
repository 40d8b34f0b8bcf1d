//! UnionPay's request handler: authenticates, executes, applies faults and signs the response.

use super::call::{APP, BACKEND, Call, FILE, FRONTEND, Purchase, QUERY};
use super::code::{BUSY, Code, DECLINES, DUPLICATE, NO_MERCHANT, NOT_OPEN, TOO_OFTEN, UNKNOWN};
use super::config::{Keys, ProviderFile};
use super::{signature, view};
use crate::web::base::{Exchange, SimBase};
use crate::web::book::{BookEvent, Order};
use crate::web::entry::State;
use crate::web::form::{Form, MEDIA_TYPE};
use crate::web::message::{Callback, Headers, Now, Reaction, Reply, Request};
use crate::web::payer::offers::OPEN;
use crate::web::provider::Provider;
use loadgen_common::Failure;
use std::path::Path;
use std::time::Duration;

/// The content type of both pages and API responses.
pub(super) const HTML: &str = "text/html;charset=UTF-8";

/// The state of the simulated UnionPay.
pub(super) struct UnionPay {
    pub(super) base: SimBase<Purchase>,
    pub(super) keys: Keys,
}

impl Provider for UnionPay {
    const NAME: &'static str = "unionpay";
    const CALLBACK_RETRY_S: &'static [u64] = &[60, 120, 240, 300];
    type File = ProviderFile;
    type Terms = Purchase;

    fn new(file: ProviderFile, path: &Path, base: SimBase<Purchase>) -> Result<Self, Failure> {
        Ok(Self { base, keys: file.keys(path)? })
    }

    fn base(&mut self) -> &mut SimBase<Purchase> {
        &mut self.base
    }

    fn respond(&mut self, request: &Request<'_>, now: Now) -> Reaction {
        let is_form = request.header("content-type").starts_with(MEDIA_TYPE);
        let form = Form::parse(request.body).filter(|_| is_form);
        self.base.book.advance(now.unix_ms);
        let reply = match (request.url, form) {
            _ if request.method != "POST" => Reply::new(405, HTML, ""),
            (BACKEND | APP | QUERY | FILE, Some(form)) => {
                return self.call(request.url, &form, now);
            }
            (FRONTEND, Some(form)) => self.page(&form, now.unix_ms),
            (BACKEND | APP | QUERY | FILE | FRONTEND, None) => {
                Reply::new(400, HTML, "Invalid request.")
            }
            (OPEN, _) => self.scan(request.body, now.unix_ms),
            (path, _) => self.payer(path, now.unix_ms),
        };
        // Faults apply only between merchant and provider, never to a payer's requests.
        match self.base.flush() {
            true => Reaction::Reply(reply, Duration::ZERO),
            false => Reaction::Lost { closes: true },
        }
    }

    fn transaction_id(order: &Order<Purchase>, at: u32) -> String {
        view::format_id("01", order.created_ms, at)
    }

    fn callback(&self, (index, state): BookEvent, _: u64) -> Option<Callback> {
        (state == State::Success).then(|| view::callback(&self.base.book, index, None))?
    }

    fn sign(&self, callback: &Callback, _: Now) -> (Headers, String) {
        // Parsing cannot fail, because the simulator encoded this form.
        let mut form = Form::parse(callback.content.as_bytes()).unwrap_or_default();
        self.keys.sign(&mut form, self.base.newest_certificate(), callback.forged);
        (vec![("Content-Type", format!("{MEDIA_TYPE};charset=UTF-8"))], form.encode())
    }

    fn is_ack(_: &Callback, status: u16, _: &[u8]) -> bool {
        status == 200
    }
}

impl UnionPay {
    /// Responds to a merchant's request. Rejections are signed too.
    fn call(&mut self, path: &str, form: &Form, now: Now) -> Reaction {
        let mut exchange = match self.base.begin(path, form.get("orderId").unwrap_or_default(), now)
        {
            Ok(exchange) => exchange,
            Err(lost) => return lost,
        };
        let result = match path {
            _ if exchange.unavailable => Err([NOT_OPEN, BUSY][exchange.bits as usize % 2]),
            QUERY if exchange.limited => Err(TOO_OFTEN),
            _ if exchange.limited => Err(BUSY),
            _ => self.parse_signed(path, form, now.unix_ms).and_then(|call| {
                if let Call::Purchase(purchase) = &call {
                    self.base.apply_test_value(&mut exchange, purchase);
                }
                self.execute(call, &exchange)
            }),
        };
        self.base.counters.rejected += u64::from(result.is_err());
        let is_declined = result.as_ref().is_err_and(|code| DECLINES.contains(code));
        let mut response = view::response(form, result);
        if let Some(code) = self.base.plan.decline_code.filter(|_| is_declined) {
            response.set("respCode", code);
        }
        self.keys.sign(&mut response, self.base.newest_certificate(), exchange.bad_signature);
        self.base.finish(&exchange, Reply::new(200, HTML, view::body(&response)))
    }

    pub(super) fn parse_signed(
        &mut self,
        path: &str,
        form: &Form,
        now_ms: u64,
    ) -> Result<Call, Code> {
        signature::authenticate(&self.keys.accounts, form, now_ms)
            .inspect_err(|_| self.base.counters.unsigned += 1)?;
        Call::parse(path, form)
    }

    /// Executes a call, and returns the result to report, which a fault may falsify.
    fn execute(&mut self, call: Call, exchange: &Exchange) -> Result<Form, Code> {
        let now_ms = exchange.now_ms;
        if let (Call::Refund(_), Some(code)) = (&call, self.base.plan.follow_up_code) {
            return Err(Code::new(code, "交易失败"));
        }
        let fields = match call {
            Call::Query(name) => return self.query(&name, exchange),
            Call::File { mer_id, settle_date } => return self.file(&mer_id, &settle_date, now_ms),
            Call::Purchase(it) if self.base.plan.blocked.contains(&it.name.mer_id) => {
                return Err(NO_MERCHANT);
            }
            Call::Purchase(purchase) => self.purchase(purchase, exchange)?,
            Call::Reversal(name) => self.reverse(&name, now_ms)?,
            Call::Refund(refund) => self.refund(refund, now_ms)?,
        };
        match (exchange.system_error, exchange.duplicated) {
            (true, _) => Err(UNKNOWN[exchange.bits as usize % UNKNOWN.len()]),
            (false, true) => Err(DUPLICATE),
            (false, false) => Ok(fields),
        }
    }
}
