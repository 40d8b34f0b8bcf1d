//! The payers: what the fault plan makes them do, and the ways in which an order reaches them.
//!
//! A payer opens a link at the gateway. The paths below `/payer/` stand for Alipay's app, and are no
//! part of the protocol. Tested with the service.

use super::call::{Call, Pay, Product};
use super::code::{HAS_CLOSE, HAS_SUCCESS, INVALID_METHOD, Refusal, parameter};
use super::notice;
use super::service::{Alipay, HTML};
use crate::waiting::STEP_MS;
use crate::web::entry::{Did, Next, State};
use crate::web::fold;
use crate::web::form::Form;
use crate::web::message::{Reply, Request};
use crate::web::payer::{AT_THE_TILL_MS, Act};

impl Alipay {
    /// Books a code payment with its payer's course.
    pub(super) fn take_code(&mut self, pay: &Pay, now_ms: u64) -> u32 {
        let closes_ms = pay.closes_ms(now_ms);
        let (state, next) = match self.frame.act(pay, AT_THE_TILL_MS.min(closes_ms - now_ms)) {
            Act::PaysAtOnce => (State::Success, None),
            Act::FailsAtOnce => (State::Payerror, None),
            Act::Pays(after_ms) => (State::Userpaying, Some((now_ms + after_ms, State::Success))),
            // The trade stays open, and its payer could try again.
            Act::Fails(_) | Act::StaysAway => (State::Userpaying, Some((closes_ms, State::Closed))),
        };
        self.take(pay, state, next.into_iter().collect(), now_ms)
    }

    /// Books an offer that a payer sees at `shown_ms`, or never.
    pub(super) fn take_offer(&mut self, pay: &Pay, shown_ms: Option<u64>, now_ms: u64) -> u32 {
        let lapses_ms = pay.lapses_ms(now_ms);
        let course = shown_ms.and_then(|shown_ms| self.course(pay, shown_ms, lapses_ms));
        let next = course.map_or_else(|| vec![(lapses_ms, State::Payerror)], Vec::from);
        self.take(pay, State::Notpay, next, now_ms)
    }

    /// As [`Self::take_offer`], for a trade that exists before its payer acts.
    pub(super) fn take_trade(&mut self, pay: &Pay, shown_ms: Option<u64>, now_ms: u64) -> u32 {
        let closes_ms = pay.closes_ms(now_ms);
        let course = shown_ms.and_then(|shown_ms| self.course(pay, shown_ms, closes_ms));
        let end = course.map_or((closes_ms, State::Closed), |[_, end]| end);
        self.take(pay, State::Userpaying, vec![end], now_ms)
    }

    /// The scan, which comes halfway to the payment, and the trade's end. `None`: there is no scan.
    fn course(&self, pay: &Pay, shown_ms: u64, lapses_ms: u64) -> Option<[Next; 2]> {
        self.frame.has_automatic_payer(pay, pay.body.as_deref()).then_some(())?;
        let (after_ms, pays) = match self.frame.act(pay, lapses_ms.checked_sub(shown_ms)?) {
            Act::PaysAtOnce => (self.frame.reaction_ms(), true),
            Act::FailsAtOnce => (STEP_MS, false),
            Act::Pays(after_ms) => (after_ms, true),
            Act::Fails(after_ms) => (after_ms, false),
            Act::StaysAway => return None,
        };
        let (scan_ms, paid_ms) = (shown_ms + after_ms / 2, shown_ms + after_ms);
        let end = match pay.closes_ms(scan_ms) {
            closes_ms if pays && paid_ms < closes_ms => (paid_ms, State::Success),
            closes_ms => (closes_ms, State::Closed),
        };
        (scan_ms < lapses_ms).then_some([(scan_ms, State::Userpaying), end])
    }

    fn take(&mut self, pay: &Pay, state: State, next: Vec<Next>, now_ms: u64) -> u32 {
        let at = self.frame.book.take(pay, state, next, now_ms);
        if let Some(flaw) = self.frame.forges(fold(pay.out_trade_no.as_bytes())) {
            self.frame.notices.extend(notice::forged(&self.frame.book, at, flaw, now_ms));
        }
        at
    }

    /// The page behind a link. Errors come under HTTP 200 too.
    pub(super) fn open_link(&mut self, form: &Form, now_ms: u64) -> Reply {
        let text = match self.bring(form, &[Product::Wap, Product::Page], now_ms) {
            Ok(_) => "<title>Cashier</title><p>Pay with Alipay".to_owned(),
            Err(it) => format!("<title>Error</title><p>{}<p>{}", it.sub_code, it.sub_msg),
        };
        Reply::new(200, HTML, format!("<!doctype html>{text}"))
    }

    /// Answers the payer's app: 204, or 409 with the reason.
    pub(super) fn payer(&mut self, request: &Request<'_>, now_ms: u64) -> Reply {
        let path = request.url.strip_prefix("/payer/").filter(|_| request.method == "POST");
        let done = match path.map(|path| path.split_once('/').unwrap_or((path, ""))) {
            Some(("app", "")) => Form::parse(request.body)
                .ok_or(parameter("the order string is no form"))
                .and_then(|form| self.bring(&form, &[Product::App], now_ms).map(drop)),
            Some(("open", "")) => match self.open_offer(request.body, now_ms) {
                Ok(cashier) => return cashier,
                Err(refusal) => Err(refusal),
            },
            Some(("scan", number)) => self.by_hand(number, State::Userpaying, now_ms),
            Some(("pay", number)) => self.by_hand(number, State::Success, now_ms),
            _ => return Reply::new(404, HTML, String::new()),
        };
        match done {
            Ok(()) => Reply::new(204, HTML, String::new()),
            Err(it) => Reply::new(409, HTML, format!("{}: {}", it.sub_code, it.sub_msg)),
        }
    }

    /// The app opens a QR code or a page link, which creates the trade.
    fn open_offer(&mut self, text: &[u8], now_ms: u64) -> Result<Reply, Refusal> {
        let form = text.splitn(2, |byte| *byte == b'?').nth(1).and_then(Form::parse);
        let at = match &form {
            Some(form) => self.bring(form, &[Product::Wap, Product::Page], now_ms)?,
            None => self.frame.offers.find(text, now_ms).ok_or(parameter("unknown QR code"))?,
        };
        let number = self.frame.book.order(at).terms.out_trade_no.clone();
        self.by_hand(&number, State::Userpaying, now_ms)?;
        let form = form.unwrap_or_default();
        let content: serde_json::Value =
            form.get("biz_content").and_then(|it| it.parse().ok()).unwrap_or_default();
        Ok(self.frame.cashier(at, form.get("return_url"), content["quit_url"].as_str()))
    }

    /// A payer brings an order that the merchant has signed.
    fn bring(&mut self, form: &Form, products: &[Product], now_ms: u64) -> Result<u32, Refusal> {
        let app = self.authenticate(form, now_ms)?;
        let account = self.acting(&app, form)?;
        let pay = match Call::parse(form, &account, now_ms)? {
            Call::Pay(pay) if products.contains(&pay.product) => pay,
            _ => return Err(INVALID_METHOD),
        };
        self.check_period(&pay)?;
        self.frame.book.pass(now_ms);
        match self.repeated(&pay)? {
            Some(at) => self.is_payable(at).map(|()| at),
            None if pay.lapses_ms(now_ms) <= now_ms => Err(HAS_CLOSE),
            None => Ok(self.take_offer(&pay, Some(now_ms), now_ms)),
        }
    }

    /// A payer scans or pays now, whatever the plan had in store.
    fn by_hand(&mut self, number: &str, state: State, now_ms: u64) -> Result<(), Refusal> {
        self.frame.book.pass(now_ms);
        let at =
            self.keys.with_sellers().find_map(|it| self.frame.book.order_named(&it.app_id, number));
        let at = at.ok_or(parameter("no payer has seen an order with this number"))?;
        self.is_payable(at)?;
        let order = self.frame.book.order(at);
        if order.state != state {
            let closes = (order.terms.closes_ms(now_ms), State::Closed);
            let next = state.is_open().then_some(closes).into_iter().collect();
            self.frame.book.turn(at, Did::Charge, state, next, now_ms);
        }
        Ok(())
    }

    pub(super) fn is_payable(&self, at: u32) -> Result<(), Refusal> {
        match self.frame.book.order(at).state {
            state if state.is_open() => Ok(()),
            State::Success => Err(HAS_SUCCESS),
            _ => Err(HAS_CLOSE),
        }
    }
}
