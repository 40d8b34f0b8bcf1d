//! Executes each call: the rules decide, and the fault plan draws the payers' behaviour.

use super::account::Account;
use super::call::{self, Call, OrderKey, Party, Pay, Refund, Trade};
use super::plan::NOT_READY;
use super::provider::{Body, CallResult, WechatPay};
use super::rejection::{
    LOW_BALANCE, NO_CERTIFICATES, NOT_ENOUGH, ORDER_EXPIRED, ORDER_NOT_READY, PARAM_ERROR, Rejected,
};
use super::rules::{self, Order, REVERSED_AFTER_MS};
use super::{callback, global, sharing, view};
use crate::pending::STEP_MS;
use crate::web::base::Exchange;
use crate::web::book::Terms;
use crate::web::entry::{Op, State, Transition};
use crate::web::keys::random_hex;
use crate::web::{hash64, time};
use serde_json::{Value, json};

/// How long a payer has to confirm after the barcode was scanned.
const BARCODE_MS: u64 = 60_000;
/// How long an order's offer is valid.
const OFFER_MS: u64 = 2 * 3_600_000;
/// How long the offer is valid if it is a page in a browser.
const PAGE_MS: u64 = 5 * 60_000;
/// An unpaid order closes itself after this time.
const AUTO_CLOSE_MS: u64 = 7 * 86_400_000;
/// The minimum time between partial refunds of one order.
const REFUNDS_PAUSE_MS: u64 = 60_000;

impl CallResult {
    pub(super) fn ok(body: &Value) -> Self {
        Self { status: 200, body: Body::Json(body.to_string()), new: false }
    }

    pub(super) fn empty() -> Self {
        Self { status: 204, body: Body::Json(String::new()), new: false }
    }

    /// Changes a JSON body.
    pub(super) fn edit(&mut self, change: impl FnOnce(&mut Value)) {
        if let Body::Json(text) = &mut self.body
            && let Ok(mut body) = text.parse()
        {
            change(&mut body);
            *text = body.to_string();
        }
    }
}

impl WechatPay {
    /// Executes a request. The response may be sent only after the ledger is flushed.
    pub(super) fn execute(
        &mut self,
        call: &Call,
        party: &Party,
        account: &Account,
        exchange: &Exchange,
    ) -> Result<CallResult, Rejected> {
        let now_ms = exchange.now_ms;
        match call {
            Call::Pay(pay) if pay.global.is_some() => {
                let expires_ms = pay.expires_ms.map(|ms| ms.max(now_ms + global::SHORTEST_LIFE_MS));
                self.pay(&Pay { expires_ms, ..Pay::clone(pay) }, account, exchange)
            }
            Call::Pay(pay) if pay.trade == Trade::Pap => self.charge_contract(pay, exchange),
            Call::Pay(pay) => self.pay(pay, account, exchange),
            Call::Query(order) => {
                let at = rules::find(&self.base.book, order, party)?;
                if self.base.book.order(at).state == State::Payerror {
                    self.unreversed.insert(at);
                }
                Ok(CallResult::ok(&view::transaction(&self.base.book, at, 0)))
            }
            Call::Close(order) => {
                let at = rules::find(&self.base.book, order, party)?;
                rules::close(&mut self.base.book, at, now_ms)?;
                Ok(CallResult::empty())
            }
            Call::Reverse(order) => self.reverse(order, party, now_ms),
            Call::Refund(refund) => self.refund(refund, party, now_ms),
            Call::QueryRefund(out_refund_no) => {
                let at = rules::find_refund(&self.base.book, out_refund_no, party)?;
                Ok(CallResult::ok(&view::refund(&self.base.book, at)))
            }
            Call::Sharing(request) => self.sharing(request, party, now_ms),
            Call::Receiver(change) => self.change_receiver(change, party),
            Call::TradeBill(request) => {
                Ok(CallResult::ok(&self.trade_bill(request, party, now_ms)?))
            }
            Call::Download(token) => {
                let file = self.download(token, &party.mchid, now_ms)?;
                Ok(CallResult { status: 200, body: Body::File(file), new: false })
            }
            Call::Reminder(id, amount) => self.notify_payer(id, *amount, party, now_ms),
            Call::Contract => Err(call::no_such_call()),
            Call::Certificates if account.public_key_only => Err(NO_CERTIFICATES.into()),
            Call::Certificates => Ok(CallResult::ok(&self.certificates(account))),
        }
    }

    fn reverse(
        &mut self,
        order: &OrderKey,
        party: &Party,
        now_ms: u64,
    ) -> Result<CallResult, Rejected> {
        let at = rules::find(&self.base.book, order, party)?;
        let early = now_ms < self.base.book.order(at).created_ms + REVERSED_AFTER_MS;
        self.base.counters.reversed_early += u64::from(early);
        rules::reverse(&mut self.base.book, at, now_ms)?;
        self.unreversed.remove(&at);
        Ok(CallResult::ok(&json!({})))
    }

    fn pay(
        &mut self,
        pay: &Pay,
        account: &Account,
        exchange: &Exchange,
    ) -> Result<CallResult, Rejected> {
        let now_ms = exchange.now_ms;
        let known = rules::known(&self.base.book, pay)?;
        if pay.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms) {
            return Err(ORDER_EXPIRED.into());
        }
        if let Some(at) = known {
            self.offer_again(at, exchange);
            return Ok(self.pay_response(at, exchange));
        }
        let hash = hash64(pay.out_trade_no.as_bytes());
        let (state, next) = self.schedule(pay, now_ms, exchange);
        let at = self.base.book.add(pay, state, next.into_iter().collect(), now_ms);
        match pay.papay {
            Some(_) => self.forge_v2(at, now_ms),
            None => self.forge(at, hash, account, now_ms),
        }
        if state == State::Payerror {
            return Err(NOT_ENOUGH.into());
        }
        Ok(CallResult { new: true, ..self.pay_response(at, exchange) })
    }

    /// Lets a payer who had no valid offer pay the new offer of a retried order.
    fn offer_again(&mut self, at: u32, exchange: &Exchange) {
        let Order { terms, state, created_ms, next, .. } = self.base.book.order(at);
        let pays = |next: &Transition| next.1 == State::Success;
        if *state == State::Notpay
            && !next.iter().any(pays)
            && let Some(next) = self.schedule(terms, *created_ms, exchange).1.filter(pays)
        {
            self.base.book.update(at, Op::Charge, State::Notpay, vec![next], exchange.now_ms);
        }
    }

    /// Draws a payment's current state, and its final transition unless it is cancelled.
    fn schedule(
        &self,
        pay: &Pay,
        created_ms: u64,
        exchange: &Exchange,
    ) -> (State, Option<Transition>) {
        let (now_ms, trade, hash) =
            (exchange.now_ms, pay.trade, hash64(pay.out_trade_no.as_bytes()));
        let usual_ms = if trade == Trade::Micropay { BARCODE_MS } else { OFFER_MS };
        let until_ms = pay.expires_ms.unwrap_or(now_ms + usual_ms);
        let faults = self.base.payer_faults(pay);
        let declines = faults.declines(hash);
        let wait = faults.payer(hash, declines, until_ms.saturating_sub(created_ms));
        let pays = wait.map_or(!declines, |wait| wait.detail == 0);
        let wait_ms = wait.map(|wait| u64::from(wait.steps) * STEP_MS);
        if trade == Trade::Micropay {
            let end = if pays { State::Success } else { State::Payerror };
            return match wait_ms {
                None => (end, None),
                Some(wait_ms) => (State::Userpaying, Some((now_ms + wait_ms, end))),
            };
        }
        // The payer can pay only an offer that reached the merchant, and only until it expires. The
        // time since the first offer counts towards the payer's wait.
        let shown_ms = exchange
            .delivered_ms()
            .filter(|_| pays && self.base.has_automatic_payer(pay, pay.attach.as_deref()));
        let left_ms = wait_ms
            .unwrap_or_default()
            .saturating_sub(now_ms.saturating_sub(created_ms))
            .max(self.base.reaction_ms());
        let expiry_ms =
            until_ms.min(now_ms + if trade == Trade::Mweb { PAGE_MS } else { OFFER_MS });
        let paid_ms = shown_ms.map(|shown_ms| shown_ms + left_ms);
        let next = match paid_ms.filter(|paid_ms| *paid_ms < expiry_ms) {
            Some(paid_ms) => (paid_ms, State::Success),
            None => (created_ms + AUTO_CLOSE_MS, State::Closed),
        };
        (State::Notpay, Some(next))
    }

    /// Queues a forged "paid" callback for the order, if the plan says so.
    fn forge(&mut self, at: u32, hash: u64, account: &Account, now_ms: u64) {
        if let Some(flaw) = self.base.draw_forgery(hash) {
            let callback = callback::forged(&self.base.book, at, &account.api_key, now_ms, flaw);
            self.base.callbacks.extend(callback);
        }
    }

    /// Builds the response to a booked payment: a barcode payment's state, or an order's offer.
    fn pay_response(&mut self, at: u32, exchange: &Exchange) -> CallResult {
        let Order { terms: pay, state, .. } = self.base.book.order(at);
        // Each response has a new offer ID.
        let id = format!("wx{}{}", time::digits(exchange.now_ms), random_hex::<10>());
        let offer = match pay.trade {
            Trade::Micropay | Trade::Pap => {
                let excess = i64::from(exchange.wrong_amount);
                let status = if *state == State::Userpaying { 202 } else { 200 };
                return CallResult {
                    status,
                    ..CallResult::ok(&view::transaction(&self.base.book, at, excess))
                };
            }
            Trade::Native => json!({"code_url": format!("weixin://wxpay/bizpayurl?pr={id}")}),
            Trade::Mweb => {
                let name = if pay.global.is_some() { "mweb_url" } else { "h5_url" };
                json!({name: format!("https://h5.example/pay?prepay_id={id}")})
            }
            Trade::Jsapi | Trade::App => json!({"prepay_id": id}),
        };
        let life_ms = if pay.trade == Trade::Mweb { PAGE_MS } else { OFFER_MS };
        self.base.offers.add(&id, at, exchange.now_ms + life_ms);
        CallResult::ok(&offer)
    }

    fn refund(
        &mut self,
        request: &Refund,
        party: &Party,
        now_ms: u64,
    ) -> Result<CallResult, Rejected> {
        let order = rules::find(&self.base.book, &request.order, party)?;
        if request.currency != self.base.book.order(order).terms.currency().unwrap_or("CNY") {
            return Err(Rejected::because(PARAM_ERROR, "amount.currency is not the order's"));
        }
        if let Some(at) = rules::known_refund(&self.base.book, order, request)? {
            return Ok(CallResult::ok(&view::refund(&self.base.book, at)));
        }
        if !self
            .base
            .faults
            .is_unchecked(hash64(self.base.book.order(order).terms.out_trade_no.as_bytes()))
        {
            let pause_ms = self.base.scaled_ms(REFUNDS_PAUSE_MS);
            rules::check_refund(self.base.book.order(order), request, now_ms, pause_ms)?;
        }
        let hash = hash64(request.terms.out_refund_no.as_bytes());
        if now_ms < self.ready_ms(self.base.book.order(order)) {
            return Err(ORDER_NOT_READY.into());
        }
        let frozen = sharing::frozen(self.base.book.order(order), now_ms);
        if self.base.is_unfunded(hash, now_ms)
            || frozen.is_some_and(|rest| request.terms.amount > rest)
        {
            return Err(LOW_BALANCE.into());
        }
        let next = self.base.schedule_refund(order, hash, now_ms);
        let at =
            self.base.book.add_refund(order, &request.terms, (State::Processing, next), now_ms);
        Ok(CallResult { new: true, ..CallResult::ok(&view::refund(&self.base.book, at)) })
    }

    /// Returns the time from which a paid order can be refunded.
    fn ready_ms(&self, order: &Order) -> u64 {
        let (seed, hash) = (self.base.faults.seed, hash64(order.terms.out_trade_no.as_bytes()));
        let slow = self.base.args.wechat.refund_not_ready;
        let steps = slow.and_then(|slow| slow.steps(seed, NOT_READY, hash));
        steps.map_or(0, |steps| order.paid_ms + steps * STEP_MS)
    }

    fn certificates(&self, account: &Account) -> Value {
        let newest = self.base.newest_certificate();
        let shown = self.keys.certificates(newest).map(|(serial, certificate)| {
            json!({
                "serial_no": serial,
                "effective_time": time::text(certificate.effective_ms),
                "expire_time": time::text(certificate.expires_ms),
                "encrypt_certificate": account.api_key.seal("certificate", &certificate.pem),
            })
        });
        json!({"data": shown.collect::<Vec<_>>()})
    }
}
