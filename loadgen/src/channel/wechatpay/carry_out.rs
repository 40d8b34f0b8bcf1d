//! Executes each call: the book decides, and the fault plan draws the payers' behaviour.
//!
//! Tested with the service.

use super::book::Order;
use super::call::{Call, Party, Pay, Refund, Trade, Wanted};
use super::config::Account;
use super::entry::{Next, State};
use super::keys::random_hex;
use super::notice;
use super::plan::{hit, stream};
use super::refusal::{NOT_ENOUGH, ORDER_EXPIRED, Refused};
use super::service::{Done, Service};
use super::signature::Flaw;
use super::{fold, time, view};
use crate::channel::waiting::STEP_MS;
use crate::rng::Stream;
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

/// The context in which a request is carried out.
#[derive(Clone, Copy)]
pub(super) struct Around {
    /// Unix milliseconds.
    pub(super) now_ms: u64,
    /// When the merchant gets a valid answer; `None` if it gets none.
    pub(super) told_ms: Option<u64>,
    /// The answer to a code payment names another amount.
    pub(super) wrong_amount: bool,
}

impl Done {
    fn shows(body: &Value) -> Self {
        Self { status: 200, body: body.to_string(), new: false }
    }
}

impl Service {
    /// Carries out a request. The answer may be sent only after the ledger is flushed.
    pub(super) fn carry_out(
        &mut self,
        call: &Call,
        party: &Party,
        account: &Account,
        around: Around,
    ) -> Result<Done, Refused> {
        account.may_ask_for(party)?;
        let now_ms = around.now_ms;
        match call {
            Call::Pay(pay) => self.pay(pay, account, around),
            Call::Query(order) => {
                let at = self.book.find(order, party)?;
                Ok(Done::shows(&view::transaction(&self.book, at, 0)))
            }
            Call::Close(order) => {
                let at = self.book.find(order, party)?;
                self.book.close(at, now_ms)?;
                Ok(Done { status: 204, body: String::new(), new: false })
            }
            Call::Reverse(order) => self.reverse(order, party, now_ms),
            Call::Refund(refund) => self.refund(refund, party, now_ms),
            Call::QueryRefund(out_refund_no) => {
                let at = self.book.find_refund(out_refund_no, party)?;
                Ok(Done::shows(&view::refund(&self.book, at)))
            }
            Call::Certificates => Ok(Done::shows(&self.certificates(account))),
        }
    }

    fn reverse(&mut self, order: &Wanted, party: &Party, now_ms: u64) -> Result<Done, Refused> {
        let at = self.book.find(order, party)?;
        let early = self.book.order(at).age_ms(now_ms) < REVERSED_AFTER_MS;
        self.counters.reversed_early += u64::from(early);
        self.book.reverse(at, now_ms)?;
        Ok(Done::shows(&json!({})))
    }

    fn pay(&mut self, pay: &Pay, account: &Account, around: Around) -> Result<Done, Refused> {
        if let Some(at) = self.book.known(pay)? {
            return Ok(self.taken(at, around));
        }
        let until_ms = pay.expires_ms.unwrap_or(around.now_ms + usual_ms(pay.trade));
        if until_ms <= around.now_ms {
            return Err(ORDER_EXPIRED.into());
        }
        let number = fold(pay.out_trade_no.as_bytes());
        let (state, next) = self.course(pay.trade, number, until_ms, around);
        let at = self.book.take(pay, state, next, around.now_ms);
        self.forge(at, number, account, around.now_ms);
        if state == State::Payerror {
            return Err(NOT_ENOUGH.into());
        }
        Ok(Done { new: true, ..self.taken(at, around) })
    }

    /// A new payment's first state, and its final one unless it is cancelled.
    fn course(
        &self,
        trade: Trade,
        number: u64,
        until_ms: u64,
        around: Around,
    ) -> (State, Option<Next>) {
        let now_ms = around.now_ms;
        let declines = self.faults.declines(number);
        let wait = self.faults.payer(number, declines, until_ms - now_ms);
        let pays = wait.map_or(!declines, |wait| wait.detail == 0);
        let wait_ms = wait.map(|wait| u64::from(wait.steps) * STEP_MS);
        if trade == Trade::Micropay {
            let end = if pays { State::Success } else { State::Payerror };
            return match wait_ms {
                None => (end, None),
                Some(wait_ms) => (State::Userpaying, Some((now_ms + wait_ms, end))),
            };
        }
        // The payer can pay only an offer that reached the merchant.
        let shown_ms = around.told_ms.filter(|_| pays);
        let paid_ms = shown_ms.map(|shown_ms| shown_ms + wait_ms.unwrap_or(STEP_MS));
        let next = match paid_ms.filter(|paid_ms| *paid_ms < until_ms) {
            Some(paid_ms) => (paid_ms, State::Success),
            None => (now_ms + KEPT_MS, State::Closed),
        };
        (State::Notpay, Some(next))
    }

    /// Queues a forged "paid" notice for the order, if the plan says so.
    fn forge(&mut self, at: u32, number: u64, account: &Account, now_ms: u64) {
        let seed = self.faults.seed;
        if hit(seed, stream::FORGED, number, self.plan.notice_forged) {
            let flaw = Flaw::of(Stream::new(seed, stream::FORGED_KINDS).draw(number));
            let notice = notice::forged(&self.book, at, &account.api_key, (now_ms, flaw));
            self.notices.extend(notice);
        }
    }

    /// The answer to a payment that is in the book: its state, or what the payer needs.
    fn taken(&self, at: u32, around: Around) -> Done {
        let Order { pay, state, .. } = self.book.order(at);
        // A new one each time.
        let id = || format!("wx{}{}", time::digits(around.now_ms), random_hex::<10>());
        let offer = match pay.trade {
            Trade::Micropay => {
                let more = i64::from(around.wrong_amount);
                let status = if *state == State::Userpaying { 202 } else { 200 };
                return Done { status, ..Done::shows(&view::transaction(&self.book, at, more)) };
            }
            Trade::Native => json!({"code_url": format!("weixin://wxpay/bizpayurl?pr={}", id())}),
            Trade::Mweb => json!({"h5_url": format!("https://h5.example/pay?prepay_id={}", id())}),
            Trade::Jsapi | Trade::App => json!({"prepay_id": id()}),
        };
        Done::shows(&offer)
    }

    fn refund(&mut self, asked: &Refund, party: &Party, now_ms: u64) -> Result<Done, Refused> {
        let order = self.book.find(&asked.order, party)?;
        if let Some(at) = self.book.known_refund(order, asked)? {
            return Ok(Done::shows(&view::refund(&self.book, at)));
        }
        if !self.faults.is_unchecked(fold(self.book.order(order).pay.out_trade_no.as_bytes())) {
            let pause_ms = REFUNDS_PAUSE_MS / u64::from(self.plan.time_lapse);
            self.book.judge_refund(order, asked, (now_ms, pause_ms))?;
        }
        let number = fold(asked.out_refund_no.as_bytes());
        if self.is_unfunded(number, now_ms) {
            return Err(NOT_ENOUGH.into());
        }
        let next = self.refund_course(number, now_ms);
        let at = self.book.take_refund(order, asked, next, now_ms);
        Ok(Done { new: true, ..Done::shows(&view::refund(&self.book, at)) })
    }

    /// The scheduled state changes of a new refund.
    fn refund_course(&self, number: u64, now_ms: u64) -> Vec<Next> {
        let (seed, plan) = (self.faults.seed, &self.plan);
        let steps = self.faults.refund(number).map_or(1, |wait| u64::from(wait.steps));
        let end_ms = now_ms + steps * STEP_MS;
        let streams = (stream::ABNORMAL, stream::ABNORMAL_TIMES);
        let abnormal = plan.refund_abnormal.and_then(|slow| slow.steps(seed, streams, number));
        if let Some(steps) = abnormal {
            return vec![(end_ms, State::Abnormal), (end_ms + steps * STEP_MS, State::Success)];
        }
        let closed = hit(seed, stream::CLOSED, number, plan.refund_closed);
        vec![(end_ms, if closed { State::Closed } else { State::Success })]
    }

    /// Whether the merchant has no money for a refund yet.
    fn is_unfunded(&mut self, number: u64, now_ms: u64) -> bool {
        let streams = (stream::UNFUNDED, stream::UNFUNDED_TIMES);
        let Some(slow) = self.plan.refund_unfunded else { return false };
        let Some(steps) = slow.steps(self.faults.seed, streams, number) else { return false };
        let since_ms = *self.unfunded.entry(number).or_insert(now_ms);
        now_ms < since_ms + steps * STEP_MS
    }

    fn certificates(&self, account: &Account) -> Value {
        let newest = self.newest_certificate();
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

/// The time to pay if the merchant sets no expiry.
const fn usual_ms(trade: Trade) -> u64 {
    match trade {
        Trade::Micropay => CODE_MS,
        Trade::Mweb => PAGE_MS,
        _ => OFFER_MS,
    }
}
