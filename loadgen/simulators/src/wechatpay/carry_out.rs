//! Executes each call: the rules decide, and the fault plan draws the payers' behaviour.
//!
//! Tested with the service.

use super::account::Account;
use super::call::{Call, Party, Pay, Refund, Trade, Wanted};
use super::plan::NOT_READY;
use super::refusal::{
    LOW_BALANCE, NO_CERTIFICATES, NOT_ENOUGH, ORDER_EXPIRED, ORDER_NOT_READY, Refused,
};
use super::rules::{self, Order};
use super::service::{Body, Done, WechatPay};
use super::{notice, sharing, view};
use crate::waiting::STEP_MS;
use crate::web::entry::{Did, Next, State};
use crate::web::frame::Exchange;
use crate::web::keys::random_hex;
use crate::web::{fold, time};
use serde_json::{Value, json};

/// How long a payer has to confirm after the code was scanned.
const CODE_MS: u64 = 60_000;
/// How long an order's offer is valid.
const OFFER_MS: u64 = 2 * 3_600_000;
/// How long the offer is valid if it is a page in a browser.
const PAGE_MS: u64 = 5 * 60_000;
/// An unpaid order closes itself after this time.
const KEPT_MS: u64 = 7 * 86_400_000;
/// A code payment should not be reversed sooner than this.
const REVERSED_AFTER_MS: u64 = 15_000;
/// Between partial refunds of one order.
const REFUNDS_PAUSE_MS: u64 = 60_000;

impl Done {
    pub(super) fn shows(body: &Value) -> Self {
        Self { status: 200, body: Body::Json(body.to_string()), new: false }
    }
}

impl WechatPay {
    /// Carries out a request. The answer may be sent only after the ledger is flushed.
    pub(super) fn carry_out(
        &mut self,
        call: &Call,
        party: &Party,
        account: &Account,
        exchange: &Exchange,
    ) -> Result<Done, Refused> {
        account.may_ask(call, party)?;
        let now_ms = exchange.now_ms;
        match call {
            Call::Pay(pay) => self.pay(pay, account, exchange),
            Call::Query(order) => {
                let at = rules::find(&self.frame.book, order, party)?;
                if self.frame.book.order(at).state == State::Payerror {
                    self.unreversed.insert(at);
                }
                Ok(Done::shows(&view::transaction(&self.frame.book, at, 0)))
            }
            Call::Close(order) => {
                let at = rules::find(&self.frame.book, order, party)?;
                rules::close(&mut self.frame.book, at, now_ms)?;
                Ok(Done { status: 204, body: Body::Json(String::new()), new: false })
            }
            Call::Reverse(order) => self.reverse(order, party, now_ms),
            Call::Refund(refund) => self.refund(refund, party, now_ms),
            Call::QueryRefund(out_refund_no) => {
                let at = rules::find_refund(&self.frame.book, out_refund_no, party)?;
                Ok(Done::shows(&view::refund(&self.frame.book, at)))
            }
            Call::Sharing(asked) => self.sharing(asked, party, now_ms),
            Call::Receiver(change) => self.change_receiver(change, party),
            Call::TradeBill(asked) => Ok(Done::shows(&self.trade_bill(asked, party, now_ms)?)),
            Call::Download(token) => {
                let file = self.download(token, &party.mchid, now_ms)?;
                Ok(Done { status: 200, body: Body::File(file), new: false })
            }
            Call::Certificates if account.public_key_only => Err(NO_CERTIFICATES.into()),
            Call::Certificates => Ok(Done::shows(&self.certificates(account))),
        }
    }

    fn reverse(&mut self, order: &Wanted, party: &Party, now_ms: u64) -> Result<Done, Refused> {
        let at = rules::find(&self.frame.book, order, party)?;
        let early = now_ms < self.frame.book.order(at).taken_ms + REVERSED_AFTER_MS;
        self.frame.counters.reversed_early += u64::from(early);
        rules::reverse(&mut self.frame.book, at, now_ms)?;
        self.unreversed.remove(&at);
        Ok(Done::shows(&json!({})))
    }

    fn pay(&mut self, pay: &Pay, account: &Account, exchange: &Exchange) -> Result<Done, Refused> {
        let now_ms = exchange.now_ms;
        let known = rules::known(&self.frame.book, pay)?;
        if pay.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms) {
            return Err(ORDER_EXPIRED.into());
        }
        if let Some(at) = known {
            self.offer_again(at, exchange);
            return Ok(self.taken(at, exchange));
        }
        let number = fold(pay.out_trade_no.as_bytes());
        let (state, next) = self.course(pay, now_ms, exchange);
        let at = self.frame.book.take(pay, state, next.into_iter().collect(), now_ms);
        self.forge(at, number, account, exchange.now_ms);
        if state == State::Payerror {
            return Err(NOT_ENOUGH.into());
        }
        Ok(Done { new: true, ..self.taken(at, exchange) })
    }

    /// A payer who had no living offer may use the new one.
    fn offer_again(&mut self, at: u32, exchange: &Exchange) {
        let Order { terms, state, taken_ms, next, .. } = self.frame.book.order(at);
        let pays = |next: &Next| next.1 == State::Success;
        if *state == State::Notpay
            && !next.iter().any(pays)
            && let Some(next) = self.course(terms, *taken_ms, exchange).1.filter(pays)
        {
            self.frame.book.turn(at, Did::Charge, State::Notpay, vec![next], exchange.now_ms);
        }
    }

    /// The state of a payment that is answered now, and its final one unless it is cancelled.
    fn course(&self, pay: &Pay, taken_ms: u64, exchange: &Exchange) -> (State, Option<Next>) {
        let (now_ms, trade, number) =
            (exchange.now_ms, pay.trade, fold(pay.out_trade_no.as_bytes()));
        let usual_ms = if trade == Trade::Micropay { CODE_MS } else { OFFER_MS };
        let until_ms = pay.expires_ms.unwrap_or(now_ms + usual_ms);
        let faults = self.frame.payer_faults(pay);
        let declines = faults.declines(number);
        let wait = faults.payer(number, declines, until_ms.saturating_sub(taken_ms));
        let pays = wait.map_or(!declines, |wait| wait.detail == 0);
        let wait_ms = wait.map(|wait| u64::from(wait.steps) * STEP_MS);
        if trade == Trade::Micropay {
            let end = if pays { State::Success } else { State::Payerror };
            return match wait_ms {
                None => (end, None),
                Some(wait_ms) => (State::Userpaying, Some((now_ms + wait_ms, end))),
            };
        }
        // The payer can pay only an offer that reached the merchant, and only while it lives. The time
        // since the first offer counts towards the payer's wait.
        let shown_ms = exchange
            .told_ms()
            .filter(|_| pays && self.frame.has_automatic_payer(pay, pay.attach.as_deref()));
        let left_ms = wait_ms
            .unwrap_or_default()
            .saturating_sub(now_ms.saturating_sub(taken_ms))
            .max(self.frame.reaction_ms());
        let dead_ms = until_ms.min(now_ms + if trade == Trade::Mweb { PAGE_MS } else { OFFER_MS });
        let paid_ms = shown_ms.map(|shown_ms| shown_ms + left_ms);
        let next = match paid_ms.filter(|paid_ms| *paid_ms < dead_ms) {
            Some(paid_ms) => (paid_ms, State::Success),
            None => (taken_ms + KEPT_MS, State::Closed),
        };
        (State::Notpay, Some(next))
    }

    /// Queues a forged "paid" notice for the order, if the plan says so.
    fn forge(&mut self, at: u32, number: u64, account: &Account, now_ms: u64) {
        if let Some(flaw) = self.frame.forges(number) {
            let notice = notice::forged(&self.frame.book, at, &account.api_key, (now_ms, flaw));
            self.frame.notices.extend(notice);
        }
    }

    /// The answer to a payment that is in the book: its state, or what the payer needs.
    fn taken(&mut self, at: u32, exchange: &Exchange) -> Done {
        let Order { terms: pay, state, .. } = self.frame.book.order(at);
        // A new one each time.
        let id = format!("wx{}{}", time::digits(exchange.now_ms), random_hex::<10>());
        let offer = match pay.trade {
            Trade::Micropay => {
                let more = i64::from(exchange.wrong_amount);
                let status = if *state == State::Userpaying { 202 } else { 200 };
                return Done {
                    status,
                    ..Done::shows(&view::transaction(&self.frame.book, at, more))
                };
            }
            Trade::Native => json!({"code_url": format!("weixin://wxpay/bizpayurl?pr={id}")}),
            Trade::Mweb => json!({"h5_url": format!("https://h5.example/pay?prepay_id={id}")}),
            Trade::Jsapi | Trade::App => json!({"prepay_id": id}),
        };
        let life_ms = if pay.trade == Trade::Mweb { PAGE_MS } else { OFFER_MS };
        self.frame.offers.add(&id, at, exchange.now_ms + life_ms);
        Done::shows(&offer)
    }

    fn refund(&mut self, asked: &Refund, party: &Party, now_ms: u64) -> Result<Done, Refused> {
        let order = rules::find(&self.frame.book, &asked.order, party)?;
        if let Some(at) = rules::known_refund(&self.frame.book, order, asked)? {
            return Ok(Done::shows(&view::refund(&self.frame.book, at)));
        }
        if !self
            .frame
            .faults
            .is_unchecked(fold(self.frame.book.order(order).terms.out_trade_no.as_bytes()))
        {
            let pause_ms = self.frame.lapsed_ms(REFUNDS_PAUSE_MS);
            rules::judge_refund(self.frame.book.order(order), asked, (now_ms, pause_ms))?;
        }
        let number = fold(asked.terms.out_refund_no.as_bytes());
        if now_ms < self.ready_ms(self.frame.book.order(order)) {
            return Err(ORDER_NOT_READY.into());
        }
        let frozen = sharing::frozen(self.frame.book.order(order), now_ms);
        if self.frame.is_unfunded(number, now_ms)
            || frozen.is_some_and(|rest| asked.terms.amount > rest)
        {
            return Err(LOW_BALANCE.into());
        }
        let next = self.frame.refund_course(order, number, now_ms);
        let at =
            self.frame.book.take_refund(order, &asked.terms, (State::Processing, next), now_ms);
        Ok(Done { new: true, ..Done::shows(&view::refund(&self.frame.book, at)) })
    }

    /// From when on a paid order can be refunded.
    fn ready_ms(&self, order: &Order) -> u64 {
        let (seed, number) = (self.frame.faults.seed, fold(order.terms.out_trade_no.as_bytes()));
        let slow = self.frame.args.wechat.refund_not_ready;
        let steps = slow.and_then(|slow| slow.steps(seed, NOT_READY, number));
        steps.map_or(0, |steps| order.paid_ms + steps * STEP_MS)
    }

    fn certificates(&self, account: &Account) -> Value {
        let newest = self.frame.newest_certificate();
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
