//! WeChat Pay's request handler: authenticates, executes, applies faults and signs the response.

use super::account::Account;
use super::call::request::{self, RawRequest};
use super::call::sharing::Step;
use super::call::{self, Call, Party, Pay, Trade};
use super::callback;
use super::config::{Keys, ProviderFile};
use super::global::Reading;
use super::payer::oauth::Oauth;
use super::plan::BY_CERTIFICATE;
use super::rejection::{
    BANK_ERROR, FREQUENCY_LIMITED, NO_AUTH, ORDER_ACCEPTED, ORDER_NOT_EXIST, ORDER_PAID, OTHER_API,
    OUT_TRADE_NO_USED, PARAM_ERROR, RATELIMIT_EXCEEDED, REVOKED, Rejected, Rejection, SYSTEM_ERROR,
    TRADE_ERROR,
};
use super::rules::{self, Order};
use super::sharing::receivers::Receivers;
use super::signature::{self, Flaw};
use super::v2::contracts::Contracts;
use super::{v2, view};
use crate::web::base::{Exchange, SimBase};
use crate::web::book::{BookEvent, BookIndex};
use crate::web::keys::{Suite, random_hex};
use crate::web::message::{Callback, Headers, Now, Reaction, Reply, Request};
use crate::web::plan::hit;
use crate::web::provider::Provider;
use loadgen_common::Failure;
use std::collections::HashSet;
use std::path::Path;
use std::rc::Rc;

/// The state of the simulated WeChat Pay.
pub(super) struct WechatPay {
    pub(super) base: SimBase<Pay>,
    pub(super) keys: Keys,
    any_code: bool,
    pub(super) receivers: Receivers,
    pub(super) oauth: Option<Oauth>,
    /// Barcode payments that a query reported as PAYERROR, and that still need a reversal.
    pub(super) unreversed: HashSet<u32>,
    /// The merchant and order IDs that were reversed before their charge, which is now blocked.
    pub(super) fenced: HashSet<(String, String)>,
    pub(super) v2: v2::Volatile,
    pub(super) contracts: Contracts,
}

/// The result of a request, before faults are applied.
pub(super) struct CallResult {
    pub(super) status: u16,
    pub(super) body: Body,
    /// Whether this request created a payment or refund.
    pub(super) new: bool,
}

/// The body of a response.
pub(super) enum Body {
    /// JSON, which is signed even if it is empty.
    Json(String),
    /// A bill, which is unsigned because its hash came with its URL.
    File(Vec<u8>),
}

impl Provider for WechatPay {
    const NAME: &'static str = "wechatpay";
    /// 24 hours and 4 minutes in all.
    const CALLBACK_RETRY_S: &'static [u64] = &[
        15, 15, 30, 180, 600, 1_200, 1_800, 1_800, 1_800, 3_600, 10_800, 10_800, 10_800, 21_600,
        21_600,
    ];
    type File = ProviderFile;
    type Terms = Pay;

    fn new(file: ProviderFile, path: &Path, base: SimBase<Pay>) -> Result<Self, Failure> {
        Ok(Self {
            contracts: Contracts::of(&base.book),
            base,
            keys: file.keys(path)?,
            any_code: file.any_code,
            receivers: Receivers::new(file.receivers.clone(), file.receiver_names.clone()),
            oauth: file.oauth.as_ref().map(|entry| entry.load(path)).transpose()?,
            unreversed: HashSet::new(),
            fenced: HashSet::new(),
            v2: v2::Volatile::default(),
        })
    }

    fn base(&mut self) -> &mut SimBase<Pay> {
        &mut self.base
    }

    fn respond(&mut self, request: &Request<'_>, now: Now) -> Reaction {
        if let Some(response) = self.for_payer(request, now.unix_ms) {
            return response;
        }
        let origin = self.base.origin(request);
        let raw = RawRequest::of(request, &origin);
        let parsed = self.parse_signed(&raw, now.unix_ms / 1_000);
        let id = parsed.as_ref().map_or("", |(call, ..)| call.id());
        let path = raw.url.split('?').next().unwrap_or_default();
        let mut exchange = match self.base.begin(path, id, now) {
            Ok(exchange) => exchange,
            Err(lost) => return lost,
        };
        if exchange.unavailable {
            return self.base.finish(&exchange, Reply::bad_gateway());
        }
        if let Ok((Call::Pay(pay), ..)) = &parsed {
            self.base.apply_test_value(&mut exchange, pay);
        }
        if let Ok((call, party, _)) = &parsed {
            let merchant = party.sub_mchid.as_ref().unwrap_or(&party.mchid);
            self.base.meter(&mut exchange, call.class(), merchant, call.id());
        }
        let call = parsed.as_ref().map_err(Rejected::clone);
        let call = call.and_then(|parsed| self.check_visible(parsed, &exchange).map(|()| parsed));
        let mut done = call.and_then(|parsed| self.process(parsed, &exchange));
        if let Some(reading) = self.reading(&raw) {
            done = done.map_err(|it| reading.reword(parsed.as_ref().ok().map(|it| &it.0), it));
        }
        let reply = self.reply(done, &raw, &exchange);
        self.base.finish(&exchange, reply)
    }

    fn respond_mtls(&mut self, request: &Request<'_>, client: Option<&[u8]>, now: Now) -> Reaction {
        match v2::PATHS.contains(&request.url) {
            true => self.respond_v2(request, client, now),
            false => self.respond(request, now),
        }
    }

    fn transaction_id(order: &Order, at: u32) -> String {
        view::transaction_id(order, at)
    }

    fn callback(&self, event: BookEvent, now_ms: u64) -> Option<Callback> {
        let book = &self.base.book;
        let pay = &book.order_of(event.0).terms;
        if let (BookIndex::Order(at), true) = (event.0, pay.is_v2) {
            return self.order_callback(at, event.1);
        }
        callback::for_event(book, event, &self.keys.account(&pay.party.mchid)?.api_key, now_ms)
    }

    fn agreement_callback(&self, event: BookEvent, _: u64) -> Option<Callback> {
        self.signed_callback(event)
    }

    fn retry_s(callback: &Callback) -> &'static [u64] {
        if v2::callback::is_xml(callback) { v2::callback::RETRY_S } else { Self::CALLBACK_RETRY_S }
    }

    fn sign(&self, callback: &Callback, now: Now) -> (Headers, String) {
        if v2::callback::is_xml(callback) {
            return (vec![("Content-Type", "text/xml".to_owned())], callback.content.clone());
        }
        let SimBase { book, faults, args, .. } = &self.base;
        let share = args.wechat.notice_by_certificate;
        let public_key = book.order_of(callback.index).terms.public_key
            && !hit(faults.seed, BY_CERTIFICATE, callback.hash, share);
        let key = match self.base.has_other_suite(callback) {
            true => &self.keys.other_suite,
            false => self.keys.signing_key(public_key, self.base.newest_certificate()),
        };
        let flaw = callback.forged.map(Flaw::of);
        let mut headers = signature::headers(key, &callback.content, now.unix_ms / 1_000, flaw);
        headers.push(("Content-Type", "application/json".to_owned()));
        (headers, callback.content.clone())
    }

    fn is_ack(callback: &Callback, status: u16, body: &[u8]) -> bool {
        match v2::callback::is_xml(callback) {
            true => v2::callback::is_ack(status, body),
            false => matches!(status, 200 | 204),
        }
    }

    fn print(&self) {
        println!("PAYERROR without a reversal: {}", self.unreversed.len());
    }
}

/// A call, for whom it is made, and the account that signed it.
pub(super) type SignedCall = (Call, Party, Rc<Account>);

impl WechatPay {
    /// The reading that applies to a request, if it is for the global API.
    fn reading(&self, raw: &RawRequest<'_>) -> Option<Reading> {
        raw.url.starts_with(call::global::PREFIX).then_some(self.base.args.wechat.global_reading)
    }

    /// Authenticates and parses a request.
    fn parse_signed(&mut self, raw: &RawRequest<'_>, now_s: u64) -> Result<SignedCall, Rejected> {
        let account = request::account(&self.keys.accounts, raw, now_s).cloned();
        self.base.counters.unsigned += u64::from(account.is_err());
        let account = account?;
        if self.base.args.wechat.revoked.contains(&account.mchid) {
            return Err(REVOKED.into());
        }
        let (call, party) = match (self.reading(raw), &account.settlement_currency) {
            (None, None) => call::parse(raw, &account.mchid, self.any_code)?,
            (Some(it), Some(_)) => call::global::parse(raw, &account.mchid, self.any_code, it)?,
            (None, Some(_)) => return Err(Rejected::because(OTHER_API, "a global account")),
            (Some(_), None) => return Err(Rejected::because(OTHER_API, "a mainland account")),
        };
        let asks_for_sm2 = || raw.url.split(['?', '&']).any(|it| it == "algorithm_type=SM2");
        let is_sm2 = account.certificate.verifier.suite() == Suite::Sm2;
        if matches!(call, Call::Certificates) && asks_for_sm2() != is_sm2 {
            let issue = "algorithm_type is not that of the merchant's key";
            return Err(Rejected::because(PARAM_ERROR, issue));
        }
        Ok((call, party, account))
    }

    /// Hides the orders of contracts from API v3's queries and closes, under the harsh reading.
    fn check_visible(
        &self,
        (call, party, _): &SignedCall,
        exchange: &Exchange,
    ) -> Result<(), Rejected> {
        let (Call::Query(order) | Call::Close(order)) = call else { return Ok(()) };
        let found = rules::find(&self.base.book, order, party);
        let is_papay = found.is_ok_and(|at| self.base.book.order(at).terms.papay.is_some());
        let is_hidden = is_papay && self.is_harsh() && !exchange.limited;
        if is_hidden { Err(ORDER_NOT_EXIST.into()) } else { Ok(()) }
    }

    /// Executes a call, and returns the result to report, which a fault may falsify.
    pub(super) fn process(
        &mut self,
        parsed: &SignedCall,
        exchange: &Exchange,
    ) -> Result<CallResult, Rejected> {
        let (call, party, account) = parsed;
        if exchange.limited {
            // The documents list both codes.
            let rejection =
                if exchange.bits & 2 == 0 { FREQUENCY_LIMITED } else { RATELIMIT_EXCEEDED };
            return Err(rejection.into());
        }
        if let Some(rejection) = self.planned_rejection(call, party) {
            return Err(rejection.into());
        }
        account.check_access(call, party)?;
        let done = match account.settlement_currency {
            Some(_) => self.execute_global(call, party, account, exchange),
            None => self.execute(call, party, account, exchange),
        };
        if done.as_ref().is_err_and(|rejected| rejected.rejection.status == 404) {
            self.base.book.log_miss(call.id(), party.account(), exchange.now_ms);
        }
        match (done, masking_error(call, exchange)) {
            (Ok(CallResult { new: true, .. }), Some(rejection)) => Err(rejection.into()),
            (done, _) => done,
        }
    }

    fn planned_rejection(&self, call: &Call, party: &Party) -> Option<Rejection> {
        let (plan, merchant) = (&self.base.plan, party.sub_mchid.as_ref().unwrap_or(&party.mchid));
        match call {
            Call::Pay(_) => plan.blocked.contains(merchant).then_some(NO_AUTH),
            Call::Sharing(it) if matches!(it.step, Step::Query) => None,
            Call::Refund(_) | Call::Sharing(_) => {
                plan.follow_up_code.map(|code| Rejection { code, ..TRADE_ERROR })
            }
            _ => None,
        }
    }

    fn reply(
        &mut self,
        done: Result<CallResult, Rejected>,
        raw: &RawRequest<'_>,
        exchange: &Exchange,
    ) -> Reply {
        let (status, body, error) = match done {
            Ok(CallResult { status, body: Body::Json(body), .. }) => (status, body, 0),
            Ok(CallResult { status, body: Body::File(file), .. }) => {
                return Reply::new(status, "application/octet-stream", file);
            }
            Err(rejected) => {
                self.base.counters.rejected += 1;
                (rejected.rejection.status, rejected.body(), rejected.rejection.number)
            }
        };
        let public_key = raw.wants_public_key() && self.reading(raw) != Some(Reading::Unlike);
        let key = self.keys.signing_key(public_key, self.base.newest_certificate());
        // WeChat Pay signs responses only for an authenticated merchant.
        let flaw =
            if status == 401 { Some(Flaw::Missing) } else { exchange.bad_signature.map(Flaw::of) };
        let signature = signature::headers(key, &body, exchange.now_ms / 1_000, flaw);
        let mut reply = Reply::new(status, "application/json; charset=utf-8", body);
        reply.headers.extend(signature);
        let id = format!("{}-{error}", random_hex::<22>().to_uppercase());
        reply.headers.push(("Request-ID", id));
        reply
    }
}

/// The error, if any, that replaces the response to a newly executed payment or refund.
fn masking_error(call: &Call, exchange: &Exchange) -> Option<Rejection> {
    let even = exchange.bits & 1 == 0;
    if exchange.system_error {
        return Some(if even { SYSTEM_ERROR } else { BANK_ERROR });
    }
    let Call::Pay(pay) = call else { return None };
    if pay.trade == Trade::Pap {
        return exchange.duplicated.then_some(ORDER_ACCEPTED);
    }
    // Nobody can have paid an order whose offer is new.
    let is_unpaid = even || pay.trade != Trade::Micropay;
    exchange.duplicated.then_some(if is_unpaid { OUT_TRADE_NO_USED } else { ORDER_PAID })
}
