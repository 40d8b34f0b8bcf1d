//! Simulated Alipay payers: how they receive an order, and what the fault plan makes them do.
//!
//! A payer opens a payment URL at the gateway. The paths below `/payer/` simulate Alipay's app, and
//! are not part of Alipay's API.

use super::call::{Call, Pay, Product};
use super::error::{HAS_CLOSE, HAS_SUCCESS, INVALID_METHOD, Rejection, parameter};
use super::provider::{Alipay, HTML};
use super::{callback, standalone};
use crate::pending::STEP_MS;
use crate::web::entry::{Op, State, Transition};
use crate::web::form::Form;
use crate::web::hash64;
use crate::web::message::{Reply, Request};
use crate::web::payer::{CONFIRM_MS, PayerAction};

impl Alipay {
    /// Books a barcode payment, and schedules what its payer will do.
    pub(super) fn book_barcode(&mut self, pay: &Pay, now_ms: u64) -> u32 {
        let closes_ms = pay.closes_ms(now_ms);
        let (state, next) = match self.base.draw_payer(pay, CONFIRM_MS.min(closes_ms - now_ms)) {
            PayerAction::PaysAtOnce => (State::Success, None),
            PayerAction::FailsAtOnce => (State::Payerror, None),
            PayerAction::Pays(after_ms) => {
                (State::Userpaying, Some((now_ms + after_ms, State::Success)))
            }
            // The trade stays open, and its payer could try again.
            PayerAction::Fails(_) | PayerAction::NeverActs => {
                (State::Userpaying, Some((closes_ms, State::Closed)))
            }
        };
        self.book_order(pay, state, next.into_iter().collect(), now_ms)
    }

    /// Books an offer that the payer sees at `shown_ms`, or never if that is `None`.
    pub(super) fn book_offer(&mut self, pay: &Pay, shown_ms: Option<u64>, now_ms: u64) -> u32 {
        let expiry_ms = pay.offer_expiry_ms(now_ms);
        let steps = shown_ms.and_then(|shown_ms| self.payer_steps(pay, shown_ms, expiry_ms));
        let next = steps.map_or_else(|| vec![(expiry_ms, State::Payerror)], Vec::from);
        self.book_order(pay, State::Notpay, next, now_ms)
    }

    /// Like [`Self::book_offer`], for a trade that exists before its payer acts.
    pub(super) fn book_trade(&mut self, pay: &Pay, shown_ms: Option<u64>, now_ms: u64) -> u32 {
        let closes_ms = pay.closes_ms(now_ms);
        let steps = shown_ms.and_then(|shown_ms| self.payer_steps(pay, shown_ms, closes_ms));
        let end = steps.map_or((closes_ms, State::Closed), |[_, end]| end);
        self.book_order(pay, State::Userpaying, vec![end], now_ms)
    }

    /// Schedules the scan, halfway to the payment, and the final state. `None` means no scan.
    fn payer_steps(&self, pay: &Pay, shown_ms: u64, expiry_ms: u64) -> Option<[Transition; 2]> {
        self.base.has_automatic_payer(pay, pay.body.as_deref()).then_some(())?;
        let (after_ms, pays) = match self.base.draw_payer(pay, expiry_ms.checked_sub(shown_ms)?) {
            PayerAction::PaysAtOnce => (self.base.reaction_ms(), true),
            PayerAction::FailsAtOnce => (STEP_MS, false),
            PayerAction::Pays(after_ms) => (after_ms, true),
            PayerAction::Fails(after_ms) => (after_ms, false),
            PayerAction::NeverActs => return None,
        };
        let (scan_ms, paid_ms) = (shown_ms + after_ms / 2, shown_ms + after_ms);
        let end = match pay.closes_ms(scan_ms) {
            closes_ms if pays && paid_ms < closes_ms => (paid_ms, State::Success),
            closes_ms => (closes_ms, State::Closed),
        };
        (scan_ms < expiry_ms).then_some([(scan_ms, State::Userpaying), end])
    }

    fn book_order(&mut self, pay: &Pay, state: State, next: Vec<Transition>, now_ms: u64) -> u32 {
        let at = self.base.book.add(pay, state, next, now_ms);
        if let Some(flaw) = self.base.draw_forgery(hash64(pay.out_trade_no.as_bytes())) {
            self.base.callbacks.extend(callback::forged(&self.base.book, at, flaw, now_ms));
        }
        at
    }

    /// Serves the page of a WAP or desktop payment URL. Errors have HTTP status 200 too.
    pub(super) fn open_link(&mut self, form: &Form, now_ms: u64) -> Reply {
        let text = match self.submit_order(form, &[Product::Wap, Product::Page], now_ms) {
            Ok(_) => "<title>Cashier</title><p>Pay with Alipay".to_owned(),
            Err(it) => format!("<title>Error</title><p>{}<p>{}", it.sub_code, it.sub_msg),
        };
        Reply::new(200, HTML, format!("<!doctype html>{text}"))
    }

    /// Responds to the payer's app with 204, or with 409 and the reason.
    pub(super) fn serve_payer(&mut self, request: &Request<'_>, now_ms: u64) -> Reply {
        let path = request.url.strip_prefix("/payer/").filter(|_| request.method == "POST");
        let done = match path.map(|path| path.split_once('/').unwrap_or((path, ""))) {
            Some(("app", "")) => Form::parse(request.body)
                .ok_or(parameter("the order string is no form"))
                .and_then(|form| self.submit_order(&form, &[Product::App], now_ms).map(drop)),
            Some(("open", "")) => match self.open_offer(request.body, now_ms) {
                Ok(cashier) => return cashier,
                Err(rejection) => Err(rejection),
            },
            Some(("sign", "")) => standalone::query_in(request.body)
                .ok_or(parameter("this is no offer to sign"))
                .and_then(|form| self.sign_offer(&form, now_ms)),
            Some(("scan", order_id)) => self.force_state(order_id, State::Userpaying, now_ms),
            Some(("pay", order_id)) => self.force_state(order_id, State::Success, now_ms),
            _ => return Reply::new(404, HTML, String::new()),
        };
        match done {
            Ok(()) => Reply::new(204, HTML, String::new()),
            Err(it) => Reply::new(409, HTML, format!("{}: {}", it.sub_code, it.sub_msg)),
        }
    }

    /// The app opens a QR code or a page link, which creates the trade.
    fn open_offer(&mut self, text: &[u8], now_ms: u64) -> Result<Reply, Rejection> {
        if let Some(form) = standalone::query_in(text) {
            return self.open_signing(&form, now_ms);
        }
        let form = text.splitn(2, |byte| *byte == b'?').nth(1).and_then(Form::parse);
        let at = match &form {
            Some(form) => self.submit_order(form, &[Product::Wap, Product::Page], now_ms)?,
            None => self.base.offers.find(text, now_ms).ok_or(parameter("unknown QR code"))?,
        };
        let order_id = self.base.book.order(at).terms.out_trade_no.clone();
        self.force_state(&order_id, State::Userpaying, now_ms)?;
        let form = form.unwrap_or_default();
        let content: serde_json::Value =
            form.get("biz_content").and_then(|it| it.parse().ok()).unwrap_or_default();
        Ok(self.base.cashier(at, form.get("return_url"), content["quit_url"].as_str()))
    }

    /// Handles a merchant-signed order that the payer's device submits.
    fn submit_order(
        &mut self,
        form: &Form,
        products: &[Product],
        now_ms: u64,
    ) -> Result<u32, Rejection> {
        let app = self.authenticate(form, now_ms)?;
        let account = self.acting_account(&app, form)?;
        let pay = match Call::parse(form, &account, now_ms)? {
            Call::Pay(pay) if products.contains(&pay.product) => pay,
            _ => return Err(INVALID_METHOD),
        };
        self.check_period(&pay)?;
        self.base.book.advance(now_ms);
        match self.repeated(&pay)? {
            Some(at) => self.check_payable(at).map(|()| at),
            None if pay.offer_expiry_ms(now_ms) <= now_ms => Err(HAS_CLOSE),
            None => Ok(self.book_offer(&pay, Some(now_ms), now_ms)),
        }
    }

    /// Makes the payer scan or pay now, overriding the fault plan.
    fn force_state(&mut self, order_id: &str, state: State, now_ms: u64) -> Result<(), Rejection> {
        self.base.book.advance(now_ms);
        let at =
            self.keys.with_sellers().find_map(|it| self.base.book.find_order(&it.app_id, order_id));
        let at = at.ok_or(parameter("no payer has seen an order with this number"))?;
        self.check_payable(at)?;
        let order = self.base.book.order(at);
        if order.state != state {
            let closes = (order.terms.closes_ms(now_ms), State::Closed);
            let next = state.is_open().then_some(closes).into_iter().collect();
            self.base.book.update(at, Op::Charge, state, next, now_ms);
        }
        Ok(())
    }

    pub(super) fn check_payable(&self, at: u32) -> Result<(), Rejection> {
        match self.base.book.order(at).state {
            state if state.is_open() => Ok(()),
            State::Success => Err(HAS_SUCCESS),
            _ => Err(HAS_CLOSE),
        }
    }
}
