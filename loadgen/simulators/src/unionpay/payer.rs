//! The payers: what the fault plan makes them do, and the page on which they pay.
//!
//! An order is `Notpay` until a payer tries, and `Userpaying` after a try has failed. These expire
//! to `Closed` and `Payerror` respectively. The paths below `/payer/` are not part of UnionPay's
//! protocol.

use super::call::{Call, FRONTEND, Product, Purchase};
use super::code::{Code, DUPLICATE, MISMATCH, NOT_ALLOWED, NOT_FOUND, TOO_LATE};
use super::provider::{HTML, UnionPay};
use crate::pending::STEP_MS;
use crate::web::book::BookIndex;
use crate::web::entry::{Op, State, Transition};
use crate::web::form::Form;
use crate::web::hash64;
use crate::web::message::Reply;
use crate::web::payer::{CONFIRM_MS, PayerAction};

/// How long an order without `payTimeout` can be paid. The documents name no limit.
const DEFAULT_TTL_MS: u64 = super::view::DAY_MS;
/// One in this many payers of orders fails once before paying.
const RETRYING: u64 = 3;

fn expiry_ms(purchase: &Purchase, created_ms: u64) -> u64 {
    purchase.pay_timeout_ms.unwrap_or(created_ms + DEFAULT_TTL_MS)
}

impl UnionPay {
    /// Draws the initial state and the scheduled transitions of a new, unexpired purchase.
    pub(super) fn schedule(
        &self,
        purchase: &Purchase,
        shown_ms: Option<u64>,
        now_ms: u64,
    ) -> (State, Vec<Transition>) {
        let expires_ms = expiry_ms(purchase, now_ms);
        if purchase.product != Product::Code {
            let tries = shown_ms.and_then(|shown_ms| self.tries(purchase, shown_ms, expires_ms));
            return (State::Notpay, tries.unwrap_or_else(|| vec![(expires_ms, State::Closed)]));
        }
        let left_ms = CONFIRM_MS.min(expires_ms - now_ms);
        let (after_ms, end) = match self.base.draw_payer(purchase, left_ms) {
            PayerAction::PaysAtOnce => return (State::Success, Vec::new()),
            PayerAction::FailsAtOnce => return (State::Payerror, Vec::new()),
            PayerAction::Pays(after_ms) => (after_ms, State::Success),
            PayerAction::Fails(after_ms) => (after_ms, State::Payerror),
            PayerAction::NeverActs => (left_ms, State::Payerror),
        };
        (State::Userpaying, vec![(now_ms + after_ms, end)])
    }

    /// Draws the transitions of an order. Returns `None` if nobody tries to pay it.
    fn tries(&self, order: &Purchase, shown_ms: u64, expires_ms: u64) -> Option<Vec<Transition>> {
        self.base.has_automatic_payer(order, order.req_reserved.as_deref()).then_some(())?;
        let (after_ms, pays) = match self.base.draw_payer(order, expires_ms.checked_sub(shown_ms)?)
        {
            PayerAction::PaysAtOnce => (self.base.reaction_ms(), true),
            PayerAction::FailsAtOnce => (STEP_MS, false),
            PayerAction::Pays(after_ms) => (after_ms, true),
            PayerAction::Fails(after_ms) => (after_ms, false),
            PayerAction::NeverActs => return None,
        };
        let failed = (shown_ms + after_ms / 4, State::Userpaying);
        let paid = (shown_ms + after_ms, State::Success);
        let retries = (hash64(order.name.order_id.as_bytes()) >> 16).is_multiple_of(RETRYING);
        (paid.0 < expires_ms).then(|| match (pays, retries) {
            (true, false) => vec![paid],
            (true, true) => vec![failed, paid],
            (false, _) => vec![failed, (expires_ms, State::Payerror)],
        })
    }

    /// The page that a browser gets for a merchant's form. Errors come under HTTP 200 too.
    pub(super) fn page(&mut self, form: &Form, now_ms: u64) -> Reply {
        let text = match self.open_order(form, now_ms) {
            Ok(()) => "<title>Cashier</title><p>Pay with UnionPay".to_owned(),
            Err(code) => format!("<title>Error</title><p>{}", code.message()),
        };
        Reply::new(200, HTML, format!("<!doctype html>{text}"))
    }

    fn open_order(&mut self, form: &Form, now_ms: u64) -> Result<(), Code> {
        let Call::Purchase(order) = self.parse_signed(FRONTEND, form, now_ms)? else {
            return Err(NOT_ALLOWED);
        };
        match self.find(&order.name) {
            None => self.add_purchase(order, Some(now_ms), now_ms).map(drop),
            Some(BookIndex::Order(at)) if self.base.book.order(at).terms.total == order.total => {
                self.check_payable(at)
            }
            Some(_) => Err(MISMATCH),
        }
    }

    /// Handles the scan of a QR code by the payer's app.
    pub(super) fn scan(&self, text: &[u8], now_ms: u64) -> Reply {
        let found = self.base.offers.find(text, now_ms).ok_or(NOT_FOUND);
        match found.and_then(|at| self.check_payable(at).map(|()| at)) {
            Ok(at) => self.base.cashier(at, None, None),
            Err(code) => Reply::new(409, HTML, code.message()),
        }
    }

    /// Responds to the payer's app: 204, or 409 with the reason.
    pub(super) fn payer(&mut self, path: &str, now_ms: u64) -> Reply {
        let done = match path.strip_prefix("/payer/").and_then(|path| path.split_once('/')) {
            Some(("pay", id)) => self.pay_manually(id, true, now_ms),
            Some(("fail", id)) => self.pay_manually(id, false, now_ms),
            _ => return Reply::new(404, HTML, ""),
        };
        match done {
            Ok(()) => Reply::new(204, HTML, ""),
            Err(code) => Reply::new(409, HTML, code.message()),
        }
    }

    /// Makes a payer try to pay now, overriding the order's schedule.
    fn pay_manually(&mut self, id: &str, pays: bool, now_ms: u64) -> Result<(), Code> {
        let mut accounts = self.keys.accounts.iter();
        let at = accounts.find_map(|it| self.base.book.find_order(&it.mer_id, id));
        let at = at.ok_or(NOT_FOUND)?;
        self.check_payable(at)?;
        let order = self.base.book.order(at);
        let expiry = (expiry_ms(&order.terms, order.created_ms), State::Payerror);
        let (state, next) = match order.terms.product {
            _ if pays => (State::Success, Vec::new()),
            Product::Code => (State::Payerror, Vec::new()),
            _ => (State::Userpaying, vec![expiry]),
        };
        self.base.book.update(at, Op::Charge, state, next, now_ms);
        Ok(())
    }

    fn check_payable(&self, at: u32) -> Result<(), Code> {
        match self.base.book.order(at).state {
            state if state.is_open() => Ok(()),
            State::Success => Err(DUPLICATE),
            _ => Err(TOO_LATE),
        }
    }
}
