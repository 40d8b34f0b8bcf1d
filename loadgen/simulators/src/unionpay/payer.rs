//! The payers: what the fault plan makes them do, and the page on which they pay.
//!
//! An order is `Notpay` until a payer tries, and `Userpaying` after a try has failed. It lapses as
//! `Closed` or `Payerror` then. The paths below `/payer/` are no part of the protocol. Tested with
//! the service.

use super::call::{Call, FRONT, Product, Purchase};
use super::code::{Code, DUPLICATE, MISMATCH, NOT_ALLOWED, NOT_FOUND, TOO_LATE};
use super::service::{HTML, UnionPay};
use crate::waiting::STEP_MS;
use crate::web::book::Place;
use crate::web::entry::{Did, Next, State};
use crate::web::fold;
use crate::web::form::Form;
use crate::web::message::Reply;
use crate::web::payer::{AT_THE_TILL_MS, Act};

/// How long an order without `payTimeout` can be paid. The documents name no limit.
const UNLIMITED_MS: u64 = super::view::DAY_MS;
/// One payer of an order in so many fails once before paying.
const RETRYING: u64 = 3;

fn lapses_ms(purchase: &Purchase, taken_ms: u64) -> u64 {
    purchase.pay_timeout_ms.unwrap_or(taken_ms + UNLIMITED_MS)
}

impl UnionPay {
    /// The first state and the schedule of a new purchase, which has not lapsed.
    pub(super) fn course(
        &self,
        purchase: &Purchase,
        shown_ms: Option<u64>,
        now_ms: u64,
    ) -> (State, Vec<Next>) {
        let lapses_ms = lapses_ms(purchase, now_ms);
        if purchase.product != Product::Code {
            let tries = shown_ms.and_then(|shown_ms| self.tries(purchase, shown_ms, lapses_ms));
            return (State::Notpay, tries.unwrap_or_else(|| vec![(lapses_ms, State::Closed)]));
        }
        let left_ms = AT_THE_TILL_MS.min(lapses_ms - now_ms);
        let (after_ms, end) = match self.frame.act(purchase, left_ms) {
            Act::PaysAtOnce => return (State::Success, Vec::new()),
            Act::FailsAtOnce => return (State::Payerror, Vec::new()),
            Act::Pays(after_ms) => (after_ms, State::Success),
            Act::Fails(after_ms) => (after_ms, State::Payerror),
            Act::StaysAway => (left_ms, State::Payerror),
        };
        (State::Userpaying, vec![(now_ms + after_ms, end)])
    }

    /// The schedule of an order; `None`: nobody tries to pay it.
    fn tries(&self, order: &Purchase, shown_ms: u64, lapses_ms: u64) -> Option<Vec<Next>> {
        self.frame.has_automatic_payer(order, order.req_reserved.as_deref()).then_some(())?;
        let (after_ms, pays) = match self.frame.act(order, lapses_ms.checked_sub(shown_ms)?) {
            Act::PaysAtOnce => (self.frame.reaction_ms(), true),
            Act::FailsAtOnce => (STEP_MS, false),
            Act::Pays(after_ms) => (after_ms, true),
            Act::Fails(after_ms) => (after_ms, false),
            Act::StaysAway => return None,
        };
        let failed = (shown_ms + after_ms / 4, State::Userpaying);
        let paid = (shown_ms + after_ms, State::Success);
        let retries = (fold(order.name.order_id.as_bytes()) >> 16).is_multiple_of(RETRYING);
        (paid.0 < lapses_ms).then(|| match (pays, retries) {
            (true, false) => vec![paid],
            (true, true) => vec![failed, paid],
            (false, _) => vec![failed, (lapses_ms, State::Payerror)],
        })
    }

    /// The page that a browser gets for a merchant's form. Errors come under HTTP 200 too.
    pub(super) fn page(&mut self, form: &Form, now_ms: u64) -> Reply {
        let text = match self.bring(form, now_ms) {
            Ok(()) => "<title>Cashier</title><p>Pay with UnionPay".to_owned(),
            Err(code) => format!("<title>Error</title><p>{}", code.message()),
        };
        Reply::new(200, HTML, format!("<!doctype html>{text}"))
    }

    fn bring(&mut self, form: &Form, now_ms: u64) -> Result<(), Code> {
        let Call::Purchase(order) = self.read(FRONT, form, now_ms)? else {
            return Err(NOT_ALLOWED);
        };
        match self.find(&order.name) {
            None => self.take(order, Some(now_ms), now_ms).map(drop),
            Some(Place::Order(at)) if self.frame.book.order(at).terms.total == order.total => {
                self.is_payable(at)
            }
            Some(_) => Err(MISMATCH),
        }
    }

    /// The payer's app reads a QR code.
    pub(super) fn scan(&self, text: &[u8], now_ms: u64) -> Reply {
        let found = self.frame.offers.find(text, now_ms).ok_or(NOT_FOUND);
        match found.and_then(|at| self.is_payable(at).map(|()| at)) {
            Ok(at) => self.frame.cashier(at, None, None),
            Err(code) => Reply::new(409, HTML, code.message()),
        }
    }

    /// Answers the payer's app: 204, or 409 with the reason.
    pub(super) fn payer(&mut self, path: &str, now_ms: u64) -> Reply {
        let done = match path.strip_prefix("/payer/").and_then(|path| path.split_once('/')) {
            Some(("pay", number)) => self.by_hand(number, true, now_ms),
            Some(("fail", number)) => self.by_hand(number, false, now_ms),
            _ => return Reply::new(404, HTML, ""),
        };
        match done {
            Ok(()) => Reply::new(204, HTML, ""),
            Err(code) => Reply::new(409, HTML, code.message()),
        }
    }

    /// A payer tries now, whatever the plan had in store.
    fn by_hand(&mut self, number: &str, pays: bool, now_ms: u64) -> Result<(), Code> {
        let mut accounts = self.keys.accounts.iter();
        let at = accounts.find_map(|it| self.frame.book.order_named(&it.mer_id, number));
        let at = at.ok_or(NOT_FOUND)?;
        self.is_payable(at)?;
        let order = self.frame.book.order(at);
        let lapses = (lapses_ms(&order.terms, order.taken_ms), State::Payerror);
        let (state, next) = match order.terms.product {
            _ if pays => (State::Success, Vec::new()),
            Product::Code => (State::Payerror, Vec::new()),
            _ => (State::Userpaying, vec![lapses]),
        };
        self.frame.book.turn(at, Did::Charge, state, next, now_ms);
        Ok(())
    }

    fn is_payable(&self, at: u32) -> Result<(), Code> {
        match self.frame.book.order(at).state {
            state if state.is_open() => Ok(()),
            State::Success => Err(DUPLICATE),
            _ => Err(TOO_LATE),
        }
    }
}
