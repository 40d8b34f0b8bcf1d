//! The rules of purchases, refunds and queries.
//!
//! `orderId` and `txnTime` name a transaction together, so an `orderId` with another second moves
//! money again. The book keeps such a twin as `ORDERID@TXNTIME`, which the audit finds in no log.
//! Tested with the service.

use super::call::{Name, Product, Purchase, Refund};
use super::code::{
    Code, DECLINES, DUPLICATE, MISMATCH, NO_FUNDS, NO_ORIGINAL, NOT_FOUND, TOO_LATE, TOO_MUCH,
};
use super::service::UnionPay;
use super::view::{self, DAY_MS};
use crate::web::book::{Place, RefundTerms};
use crate::web::entry::{Did, State};
use crate::web::fold;
use crate::web::form::Form;
use crate::web::frame::Exchange;
use crate::web::keys::create::digits;
use crate::web::plan::{hit, stream};

/// The `orderId` of a number in the book.
pub(super) fn order_id(number: &str) -> &str {
    number.split_once('@').map_or(number, |(order_id, _)| order_id)
}

fn twin(name: &Name) -> String {
    format!("{}@{}", name.order_id, name.txn_time)
}

impl UnionPay {
    pub(super) fn find(&self, name: &Name) -> Option<Place> {
        let first = self.booked(&name.mer_id, &name.order_id)?;
        match view::txn_time(&self.frame.book, first) == name.txn_time {
            true => Some(first),
            false => self.booked(&name.mer_id, &twin(name)),
        }
    }

    fn booked(&self, mer_id: &str, number: &str) -> Option<Place> {
        let book = &self.frame.book;
        let refund = || book.refunds_named(mer_id, number).first().copied().map(Place::Refund);
        book.order_named(mer_id, number).map(Place::Order).or_else(refund)
    }

    /// The number under which the book will keep a new transaction.
    fn new_number(&self, name: &Name) -> Result<String, Code> {
        match (self.find(name), self.booked(&name.mer_id, &name.order_id)) {
            (Some(_), _) => Err(DUPLICATE),
            (None, Some(_)) => Ok(twin(name)),
            (None, None) => Ok(name.order_id.clone()),
        }
    }

    /// Books a purchase. A payer sees an order at `shown_ms`, or never.
    pub(super) fn take(
        &mut self,
        mut purchase: Purchase,
        shown_ms: Option<u64>,
        now_ms: u64,
    ) -> Result<u32, Code> {
        purchase.name.order_id = self.new_number(&purchase.name)?;
        if purchase.pay_timeout_ms.is_some_and(|timeout_ms| timeout_ms <= now_ms) {
            return Err(TOO_LATE);
        }
        let (state, next) = self.course(&purchase, shown_ms, now_ms);
        let at = self.frame.book.take(&purchase, state, next, now_ms);
        if let Some(flaw) = self.frame.forges(fold(purchase.name.order_id.as_bytes())) {
            self.frame.notices.extend(view::notice(&self.frame.book, Place::Order(at), Some(flaw)));
        }
        Ok(at)
    }

    /// 01: success says only that the purchase is accepted.
    pub(super) fn purchase(
        &mut self,
        purchase: Purchase,
        exchange: &Exchange,
    ) -> Result<Form, Code> {
        let at = self.take(purchase, exchange.told_ms(), exchange.now_ms)?;
        let (book, mut told) = (&self.frame.book, Form::default());
        let order = book.order(at);
        match order.terms.product {
            // A test needs the same reason each time.
            Product::Code if order.state == State::Payerror && self.frame.args.test_values => {
                return Err(NO_FUNDS);
            }
            // The other half of the declines shows only in a query.
            Product::Code if order.state == State::Payerror && exchange.bits & 4 == 0 => {
                return Err(DECLINES[(exchange.bits >> 8) as usize % DECLINES.len()]);
            }
            Product::Code => {
                told.set("queryId", view::query_id(book, Place::Order(at)));
                let total = order.terms.total + i64::from(exchange.wrong_amount);
                told.set("txnAmt", total.to_string());
            }
            Product::Qr => {
                let code = format!("https://qr.unionpay.example/62{}?v=1", digits(30));
                self.frame.offers.add(&code, at, u64::MAX);
                told.set("qrCode", code);
            }
            Product::App | Product::Page => told.set("tn", digits(21)),
        }
        Ok(told)
    }

    /// 99: undoes a barcode payment. One that has not arrived yet can still be charged.
    pub(super) fn reverse(&mut self, name: &Name, now_ms: u64) -> Result<Form, Code> {
        let Some(Place::Order(at)) = self.find(name) else { return Err(NO_ORIGINAL) };
        let order = self.frame.book.order(at);
        if order.terms.product != Product::Code || order.refunded > 0 {
            return Err(NO_ORIGINAL);
        }
        let lag_ms = u64::from(self.frame.plan.reversal_lag) * 1_000;
        match order.state {
            State::Revoked => return Err(DUPLICATE),
            State::Payerror => return Err(NO_ORIGINAL),
            _ if now_ms.saturating_sub(order.taken_ms) < lag_ms => {}
            _ => self.frame.book.turn(at, Did::Cancel, State::Revoked, Vec::new(), now_ms),
        }
        Ok(Form::default())
    }

    /// Whether queries fail to find a barcode payment that is, or may still be, charged.
    fn is_missed(&self, place: Place) -> bool {
        let Place::Order(at) = place else { return false };
        let (frame, order) = (&self.frame, self.frame.book.order(at));
        let number = fold(order.terms.name.order_id.as_bytes());
        order.terms.product == Product::Code
            && matches!(order.state, State::Userpaying | State::Success)
            && hit(frame.faults.seed, stream::QUERY_MISSES, number, frame.plan.query_misses)
    }

    /// 04: success says only that the refund is accepted.
    pub(super) fn refund(&mut self, refund: Refund, now_ms: u64) -> Result<Form, Code> {
        let out_refund_no = self.new_number(&refund.name)?;
        let order = self.original(&refund).ok_or(NO_ORIGINAL)?;
        self.validate_refund(&refund, order, now_ms)?;
        let next = self.frame.refund_course(order, fold(out_refund_no.as_bytes()), now_ms);
        let terms = RefundTerms {
            out_refund_no,
            amount: refund.amount,
            notify_url: Some(refund.back_url),
            // No other parameter tells a repeat from a new refund.
            digest: refund.name.txn_time,
        };
        let at = self.frame.book.take_refund(order, &terms, (State::Processing, next), now_ms);
        let mut told = Form::default();
        told.set("queryId", view::query_id(&self.frame.book, Place::Refund(at)));
        Ok(told)
    }

    fn original(&self, refund: &Refund) -> Option<u32> {
        let book = &self.frame.book;
        let at = view::purchase_of(book, &refund.original)?;
        (book.order(at).terms.name.mer_id == refund.name.mer_id).then_some(at)
    }

    fn validate_refund(&self, refund: &Refund, at: u32, now_ms: u64) -> Result<(), Code> {
        let order = self.frame.book.order(at);
        let Purchase { name, product, total, .. } = &order.terms;
        let days = if matches!(product, Product::Code | Product::Qr) { 30 } else { 330 };
        match order.state {
            _ if refund.biz_type != product.biz_type() => Err(MISMATCH),
            _ if self.frame.faults.is_unchecked(fold(name.order_id.as_bytes())) => Ok(()),
            State::Success if now_ms > order.paid_ms + days * DAY_MS => Err(TOO_LATE),
            State::Success if order.refunded + refund.amount > *total => Err(TOO_MUCH),
            State::Success => Ok(()),
            _ => Err(NO_ORIGINAL),
        }
    }

    /// 00: the transaction's own result is `origRespCode`.
    pub(super) fn query(&mut self, name: &Name, exchange: &Exchange) -> Result<Form, Code> {
        let Some(place) = self.find(name) else {
            self.frame.book.missed(&name.order_id, (&name.mer_id, None), exchange.now_ms);
            return Err(NOT_FOUND);
        };
        let book = &self.frame.book;
        let result = view::result(book, place, exchange.now_ms);
        let result = result.filter(|_| !self.is_missed(place)).ok_or(NOT_FOUND)?;
        // Whoever believes a bad signature must come to harm that an audit sees.
        let result = if exchange.bad_signature.is_some() { NO_FUNDS } else { result };
        let is_done = result == view::success(book, place);
        let mut told = if is_done { view::settled(book, place) } else { Form::default() };
        told.set("origRespCode", result.code);
        told.set("origRespMsg", result.message());
        Ok(told)
    }
}
