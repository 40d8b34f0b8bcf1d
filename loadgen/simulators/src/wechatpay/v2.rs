//! API v2's barcode payments and recurring charges. They share the book, payers, quotas and faults
//! of API v3.

pub(super) mod callback;
pub(super) mod contracts;
mod message;
mod recurring;
pub(super) mod signing;

use super::account::Account;
use super::call::{Call, OrderKey, Party, Pay, Trade};
use super::provider::{SignedCall, WechatPay};
use super::rejection::{ORDER_NOT_EXIST, Rejected};
use super::rules::{self, Order, REVERSIBLE_MS};
use super::view;
use crate::web::base::Exchange;
use crate::web::entry::State;
use crate::web::keys::random_hex;
use crate::web::message::{Now, Reaction, Reply, Request};
use crate::web::time;
pub(super) use message::Message;
use message::{
    APPLY, CHARGE, CLOSE, CONTRACT, END_CONTRACT, PARTNER_APPLY, PARTNER_CONTRACT, QUERY, REVERSE,
    SIGN_ORDER,
};
use recurring::NO_CONTRACT;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::HashSet;
use std::rc::Rc;
use std::time::Duration;

pub(super) const PATHS: [&str; 10] = [
    CHARGE,
    QUERY,
    REVERSE,
    CLOSE,
    APPLY,
    PARTNER_APPLY,
    SIGN_ORDER,
    CONTRACT,
    PARTNER_CONTRACT,
    END_CONTRACT,
];
const BAD_CERTIFICATE: &str = "证书错误";

/// A behaviour that WeChat Pay's documents neither promise nor exclude.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Variant {
    /// Reversing an unknown order succeeds, and blocks nothing.
    ReversesUnknown,
    /// Reversing an unknown order succeeds, and blocks its charge.
    Fences,
    /// time_expire has no effect.
    IgnoresExpiry,
    /// time_expire must be five minutes ahead, instead of one.
    LongExpiry,
    /// Orders of API v3 and of other appids are found too.
    FindsAll,
    /// Errors and unpaid states name their order.
    NamesOrders,
    /// A missing or wrong certificate gets HTTP 400, instead of an unsigned FAIL.
    CertificateHttp,
    /// A missing or wrong certificate ends the connection.
    CertificateHangup,
    /// Throttling is an unsigned FAIL, instead of FREQUENCY_LIMITED.
    UnsignedThrottle,
    /// Throttling is an unsigned FAIL with the text 请求频率超过限制.
    RewordedThrottle,
    /// Reversals have no effect, and get recall=Y.
    Recalls,
    /// New charges get RULELIMIT.
    RuleLimit,
    /// New charges get USER_ACCOUNT_ABNORMAL.
    AbnormalPayer,
    /// Throttling is SYSTEMERROR, so with --reject that error also hits unexecuted requests.
    ErrorThrottle,
    /// The repeat of a waiting recurring charge succeeds, and restarts its delay.
    AcceptsRepeats,
    /// The repeat of a waiting recurring charge gets RULELIMIT, and the charge still executes.
    RejectsRepeats,
    /// A recurring charge that is going to fail is declined in its response.
    DeclinesAtOnce,
    /// Instead of executing, a recurring charge gets a callback with SYSTEMERROR, and stays open.
    Stalls,
    /// The callback about a recurring charge's failure has no code and no state.
    BareFailures,
}

/// The state that is not in the ledger, and so is lost on restart.
#[derive(Default)]
pub(super) struct Volatile {
    used_barcodes: HashSet<String>,
}

/// The fields of a success, or `err_code` and its description.
type Outcome = Result<Message, (&'static str, &'static str)>;

impl WechatPay {
    pub(super) fn respond_v2(
        &mut self,
        request: &Request<'_>,
        certificate: Option<&[u8]>,
        now: Now,
    ) -> Reaction {
        let message = Message::parse(request.body).unwrap_or_default();
        let mut exchange = match self.base.begin(request.url, message.get("out_trade_no"), now) {
            Ok(exchange) => exchange,
            Err(lost) => return lost,
        };
        if exchange.unavailable {
            return self.base.finish(&exchange, Reply::bad_gateway());
        }
        let mut parsed = match self.admit(request, &message, certificate) {
            Ok(parsed) => parsed,
            Err(problem) => return self.reject(&problem, &exchange),
        };
        let (call, party, _) = &mut parsed;
        if let Call::Pay(pay) = call {
            pay.expires_ms.take_if(|_| self.has(Variant::IgnoresExpiry));
            self.base.apply_test_value(&mut exchange, pay);
        }
        let merchant = party.sub_mchid.as_ref().unwrap_or(&party.mchid);
        self.base.meter(&mut exchange, call.class(), merchant, call.id());
        if exchange.limited && self.has(Variant::UnsignedThrottle) {
            return self.reject("频率限制", &exchange);
        }
        if exchange.limited && self.has(Variant::RewordedThrottle) {
            return self.reject("请求频率超过限制", &exchange);
        }
        let outcome = match &parsed.0 {
            _ if exchange.limited && self.has(Variant::ErrorThrottle) => {
                Err(("SYSTEMERROR", "系统错误"))
            }
            _ if exchange.limited => Err(("FREQUENCY_LIMITED", "频率限制")),
            Call::Pay(pay) if pay.trade == Trade::Pap => {
                self.process(&parsed, &exchange).map(|_| Message::default()).map_err(error)
            }
            Call::Pay(pay) if pay.papay.is_some() => self.sign_order(pay, &parsed, &exchange),
            Call::Pay(pay) => self.charge_v2(pay, message.get("auth_code"), &parsed, &exchange),
            Call::Query(order) => self.query_v2(order, &parsed, &exchange),
            Call::Reverse(_) if self.has(Variant::Recalls) => Err(("SYSTEMERROR", "系统错误")),
            Call::Reverse(order) => self.reverse_v2(order, &parsed, &exchange),
            Call::Close(order) => self.close_v2(order, &parsed, &exchange),
            _ if request.url == END_CONTRACT => {
                self.end_contract(&message, &parsed.1, exchange.now_ms)
            }
            _ => self.query_contract(&message, &parsed.1, exchange.now_ms),
        };
        if matches!(outcome, Err(NO_CONTRACT)) {
            let response = self.response(outcome, &Message::default(), request.url);
            return self.base.finish(&exchange, Reply::new(200, "text/plain", response.xml()));
        }
        let response = self.response(outcome, &message, request.url);
        self.base.finish(&exchange, signed(response, &message, &parsed.2, &exchange))
    }

    fn has(&self, variant: Variant) -> bool {
        self.base.args.wechat.v2.contains(&variant)
    }

    /// Authenticates and parses a request. The error becomes an unsigned `return_msg`.
    fn admit(
        &mut self,
        request: &Request<'_>,
        message: &Message,
        certificate: Option<&[u8]>,
    ) -> Result<SignedCall, String> {
        if request.method != "POST" {
            return Err("请使用post方法".into());
        }
        let (call, party) = message.call(request.url).map_err(|it| format!("{it}参数格式错误"))?;
        let account = Rc::clone(self.keys.account(&party.mchid).ok_or("商户号mch_id不存在")?);
        let sign = |key: &str| message.signature(message.get("sign_type"), key);
        if account.api_v2_key.as_deref().map(sign).is_none_or(|it| it != message.get("sign")) {
            self.base.counters.unsigned += 1;
            return Err("签名错误".into());
        }
        let is_own = |shown: &[u8]| {
            let own = CertificateDer::from_pem_slice(account.certificate.pem.as_bytes());
            own.is_ok_and(|own| *own == *shown)
                && !self.base.args.wechat.revoked.contains(&account.mchid)
        };
        if !certificate.map_or(request.url != REVERSE, is_own) {
            return Err(BAD_CERTIFICATE.into());
        }
        account.check_access(&call, &party).map_err(|rejected| rejected.rejection.message)?;
        Ok((call, party, account))
    }

    fn reject(&mut self, problem: &str, exchange: &Exchange) -> Reaction {
        self.base.counters.rejected += 1;
        match problem {
            BAD_CERTIFICATE if self.has(Variant::CertificateHangup) => {
                Reaction::Lost { closes: true }
            }
            BAD_CERTIFICATE if self.has(Variant::CertificateHttp) => {
                let page = "<html><title>400 The SSL certificate error</title></html>";
                Reaction::Reply(Reply::new(400, "text/html", page), Duration::ZERO)
            }
            _ => self.base.finish(exchange, unsigned_failure(problem)),
        }
    }

    fn check_expiry(&self, pay: &Pay, now_ms: u64) -> Result<(), (&'static str, &'static str)> {
        let least_ms = if self.has(Variant::LongExpiry) { 300_000 } else { 60_000 };
        let is_near = pay.expires_ms.is_some_and(|ms| ms <= now_ms + least_ms);
        if is_near { Err(("PARAM_ERROR", "time_expire时间过短")) } else { Ok(()) }
    }

    fn charge_v2(
        &mut self,
        pay: &Pay,
        barcode: &str,
        parsed: &SignedCall,
        exchange: &Exchange,
    ) -> Outcome {
        let (mchid, id) = (&pay.party.mchid, &pay.out_trade_no);
        self.check_expiry(pay, exchange.now_ms)?;
        let known = self.base.book.find_order(mchid, id).map(|at| self.base.book.order(at));
        let is_fenced = self.fenced.contains(&(mchid.clone(), id.clone()));
        match known.map(|order| order.state).or(is_fenced.then_some(State::Revoked)) {
            Some(State::Success) => return Err(("ORDERPAID", "订单已支付")),
            Some(State::Revoked) => return Err(("ORDERREVERSED", "订单已撤销")),
            None if self.has(Variant::RuleLimit) => return Err(("RULELIMIT", "业务规则限制")),
            None if self.has(Variant::AbnormalPayer) => {
                return Err(("USER_ACCOUNT_ABNORMAL", "用户账户异常"));
            }
            None if !self.v2.used_barcodes.insert(barcode.into()) => {
                return Err(("AUTH_CODE_INVALID", "每个二维码仅限使用一次，请刷新再试"));
            }
            _ => self.process(parsed, exchange).map_err(error)?,
        };
        let at =
            self.find_v2(&OrderKey::OutTradeNo(id.clone()), &pay.party, exchange).map_err(error)?;
        match self.base.book.order(at).state {
            State::Success => Ok(self.paid(at, exchange.wrong_amount.into())),
            State::Userpaying => Err(("USERPAYING", "需要用户输入支付密码")),
            _ => Err(("TRADE_ERROR", "交易错误")),
        }
    }

    fn query_v2(&mut self, order: &OrderKey, parsed: &SignedCall, exchange: &Exchange) -> Outcome {
        let at = self.find_v2(order, &parsed.1, exchange).map_err(error)?;
        self.process(parsed, exchange).map_err(error)?;
        let order = self.base.book.order(at);
        let (state, description) = match (order.terms.trade, order.state) {
            (Trade::Pap, State::Payerror) => ("PAY_FAIL", "支付失败"),
            _ => view::state_texts(order, order.state),
        };
        let is_paid = order.state == State::Success;
        let mut fields = if is_paid { self.paid(at, 0) } else { Message::default() };
        fields.set("trade_state", state).set("trade_state_desc", description);
        Ok(fields)
    }

    fn reverse_v2(
        &mut self,
        order: &OrderKey,
        parsed: &SignedCall,
        exchange: &Exchange,
    ) -> Outcome {
        match self.find_v2(order, &parsed.1, exchange) {
            Ok(at) if exchange.now_ms > self.base.book.order(at).created_ms + REVERSIBLE_MS => {
                return Err(("REVERSE_EXPIRE", "订单无法撤销"));
            }
            Ok(_) => drop(self.process(parsed, exchange).map_err(error)?),
            Err(_) if self.has(Variant::Fences) => {
                self.fenced.insert((parsed.1.mchid.clone(), parsed.0.id().into()));
            }
            Err(_) if self.has(Variant::ReversesUnknown) => {}
            Err(unknown) => return Err(error(unknown)),
        }
        if exchange.system_error {
            Err(("SYSTEMERROR", "系统错误"))
        } else {
            Ok(Message::default())
        }
    }

    fn find_v2(
        &mut self,
        order: &OrderKey,
        by: &Party,
        exchange: &Exchange,
    ) -> Result<u32, Rejected> {
        let found = rules::find(&self.base.book, order, by).ok().filter(|at| {
            let Order { terms: pay, state, .. } = self.base.book.order(*at);
            match (&pay.papay, pay.trade) {
                (Some(_), _) if !self.is_harsh() => true,
                (_, Trade::Pap) if !matches!(state, State::Success | State::Notpay) => false,
                _ => pay.is_v2 && pay.party.appid == by.appid || self.has(Variant::FindsAll),
            }
        });
        if let (None, OrderKey::OutTradeNo(id)) = (found, order) {
            self.base.book.log_miss(id, by.account(), exchange.now_ms);
        }
        found.ok_or(ORDER_NOT_EXIST.into())
    }

    /// A paid order, with its total overstated by `excess` fen.
    fn paid(&self, at: u32, excess: i64) -> Message {
        let (order, mut fields) = (self.base.book.order(at), Message::default());
        fields
            .set("out_trade_no", &order.terms.out_trade_no)
            .set("transaction_id", view::transaction_id(order, at))
            .set("openid", view::openid(order))
            .set("trade_type", order.terms.trade.name())
            .set("bank_type", "OTHERS")
            .set("total_fee", order.terms.total + excess)
            .set("cash_fee", view::payer_total(order))
            .set("attach", order.terms.attach.as_deref().unwrap_or_default())
            .set("time_end", time::digits(order.paid_ms));
        order.terms.charged_contract().inspect(|id| _ = fields.set("contract_id", id));
        fields
    }

    fn response(&mut self, outcome: Outcome, request: &Message, path: &str) -> Message {
        let error = outcome.as_ref().err().copied();
        let mut response = outcome.unwrap_or_default();
        response.set("return_code", "SUCCESS").set("return_msg", "OK");
        response.set("result_code", "SUCCESS").set("nonce_str", random_hex::<8>());
        if let Some((code, text)) = error {
            self.base.counters.rejected += 1;
            response.set("result_code", "FAIL").set("err_code", code).set("err_code_des", text);
        }
        if path == REVERSE {
            response
                .set("recall", if matches!(error, Some(("SYSTEMERROR", _))) { "Y" } else { "N" });
        }
        let order = self.has(Variant::NamesOrders).then_some("out_trade_no");
        let echoed = ["appid", "mch_id", "sub_appid", "sub_mch_id"].into_iter().chain(order);
        for name in echoed.filter(|name| !request.get(name).is_empty()) {
            response.set(name, request.get(name));
        }
        response
    }
}

/// API v2's spelling of an error.
fn error(Rejected { rejection, .. }: Rejected) -> (&'static str, &'static str) {
    let respelled =
        ["BANKERROR", "NOAUTH", "NOTENOUGH", "ORDERCLOSED", "ORDERNOTEXIST", "SYSTEMERROR"];
    let code = respelled.into_iter().find(|code| *code == rejection.code.replace('_', ""));
    (code.unwrap_or(rejection.code), rejection.message)
}

fn signed(mut response: Message, to: &Message, account: &Account, exchange: &Exchange) -> Reply {
    let sign = |key| response.signature(to.get("sign_type"), key);
    let signature = match exchange.bad_signature.map(|bits| bits % 3) {
        None => sign(account.api_v2_key.as_deref().unwrap_or_default()),
        Some(0) => sign("another key"),
        Some(1) => String::new(),
        // The request was executed nevertheless.
        Some(_) => return unsigned_failure("系统繁忙"),
    };
    Reply::new(200, "text/plain", response.set("sign", signature).xml())
}

fn unsigned_failure(problem: &str) -> Reply {
    let body = Message::default().set("return_code", "FAIL").set("return_msg", problem).xml();
    Reply::new(200, "text/plain", body)
}
