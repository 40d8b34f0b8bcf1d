//! The rules of purchases, refunds and queries.
//!
//! `orderId` and `txnTime` together identify a transaction, so reusing an `orderId` with another
//! time moves money again. The book stores such a duplicate as `ORDERID@TXNTIME`, which the audit
//! then finds in no site's log.

use super::call::{Product, Purchase, Refund, TxnKey};
use super::code::{
    Code, DECLINES, DUPLICATE, MISMATCH, NO_FUNDS, NO_ORIGINAL, NOT_FOUND, TOO_LATE, TOO_MUCH,
};
use super::provider::UnionPay;
use super::view::{self, DAY_MS};
use crate::web::base::Exchange;
use crate::web::book::{BookIndex, RefundTerms};
use crate::web::entry::{Op, State};
use crate::web::form::Form;
use crate::web::hash64;
use crate::web::keys::create::digits;
use crate::web::plan::{hit, stream};

/// Returns the `orderId` part of an ID in the book.
pub(super) fn order_id(id: &str) -> &str {
    id.split_once('@').map_or(id, |(order_id, _)| order_id)
}

fn duplicate_id(key: &TxnKey) -> String {
    format!("{}@{}", key.order_id, key.txn_time)
}

impl UnionPay {
    pub(super) fn find(&self, key: &TxnKey) -> Option<BookIndex> {
        let first = self.booked(&key.mer_id, &key.order_id)?;
        match view::txn_time(&self.base.book, first) == key.txn_time {
            true => Some(first),
            false => self.booked(&key.mer_id, &duplicate_id(key)),
        }
    }

    fn booked(&self, mer_id: &str, id: &str) -> Option<BookIndex> {
        let book = &self.base.book;
        let refund = || book.find_refunds(mer_id, id).first().copied().map(BookIndex::Refund);
        book.find_order(mer_id, id).map(BookIndex::Order).or_else(refund)
    }

    /// Returns the ID under which the book will store a new transaction.
    fn new_id(&self, key: &TxnKey) -> Result<String, Code> {
        match (self.find(key), self.booked(&key.mer_id, &key.order_id)) {
            (Some(_), _) => Err(DUPLICATE),
            (None, Some(_)) => Ok(duplicate_id(key)),
            (None, None) => Ok(key.order_id.clone()),
        }
    }

    /// Books a purchase. A payer sees an order at `shown_ms`, or never.
    pub(super) fn add_purchase(
        &mut self,
        mut purchase: Purchase,
        shown_ms: Option<u64>,
        now_ms: u64,
    ) -> Result<u32, Code> {
        purchase.name.order_id = self.new_id(&purchase.name)?;
        if purchase.pay_timeout_ms.is_some_and(|timeout_ms| timeout_ms <= now_ms) {
            return Err(TOO_LATE);
        }
        let (state, next) = self.schedule(&purchase, shown_ms, now_ms);
        let at = self.base.book.add(&purchase, state, next, now_ms);
        if let Some(flaw) = self.base.draw_forgery(hash64(purchase.name.order_id.as_bytes())) {
            self.base.callbacks.extend(view::callback(
                &self.base.book,
                BookIndex::Order(at),
                Some(flaw),
            ));
        }
        Ok(at)
    }

    /// Transaction type 01. Success means only that the purchase is accepted.
    pub(super) fn purchase(
        &mut self,
        purchase: Purchase,
        exchange: &Exchange,
    ) -> Result<Form, Code> {
        let at = self.add_purchase(purchase, exchange.delivered_ms(), exchange.now_ms)?;
        let (book, mut fields) = (&self.base.book, Form::default());
        let order = book.order(at);
        match order.terms.product {
            // A test needs the same reason each time.
            Product::Code if order.state == State::Payerror && self.base.args.test_values => {
                return Err(NO_FUNDS);
            }
            // The other half of the declines shows only in a query.
            Product::Code if order.state == State::Payerror && exchange.bits & 4 == 0 => {
                return Err(DECLINES[(exchange.bits >> 8) as usize % DECLINES.len()]);
            }
            Product::Code => {
                fields.set("queryId", view::query_id(book, BookIndex::Order(at)));
                let total = order.terms.total + i64::from(exchange.wrong_amount);
                fields.set("txnAmt", total.to_string());
            }
            Product::Qr => {
                let code = format!("https://qr.unionpay.example/62{}?v=1", digits(30));
                self.base.offers.add(&code, at, u64::MAX);
                fields.set("qrCode", code);
            }
            Product::App | Product::Page => fields.set("tn", digits(21)),
        }
        Ok(fields)
    }

    /// Type 99: reverses a barcode payment. A payment that arrives later can still be charged.
    pub(super) fn reverse(&mut self, key: &TxnKey, now_ms: u64) -> Result<Form, Code> {
        let Some(BookIndex::Order(at)) = self.find(key) else { return Err(NO_ORIGINAL) };
        let order = self.base.book.order(at);
        if order.terms.product != Product::Code || order.refunded > 0 {
            return Err(NO_ORIGINAL);
        }
        let lag_ms = u64::from(self.base.plan.reversal_lag) * 1_000;
        match order.state {
            State::Revoked => return Err(DUPLICATE),
            State::Payerror => return Err(NO_ORIGINAL),
            _ if now_ms.saturating_sub(order.created_ms) < lag_ms => {}
            _ => self.base.book.update(at, Op::Cancel, State::Revoked, Vec::new(), now_ms),
        }
        Ok(Form::default())
    }

    /// Whether queries fail to find a barcode payment that is, or may still be, charged.
    fn is_missed(&self, index: BookIndex) -> bool {
        let BookIndex::Order(at) = index else { return false };
        let (frame, order) = (&self.base, self.base.book.order(at));
        let hash = hash64(order.terms.name.order_id.as_bytes());
        order.terms.product == Product::Code
            && matches!(order.state, State::Userpaying | State::Success)
            && hit(frame.faults.seed, stream::QUERY_MISSES, hash, frame.plan.query_misses)
    }

    /// Transaction type 04. Success means only that the refund is accepted.
    pub(super) fn refund(&mut self, refund: Refund, now_ms: u64) -> Result<Form, Code> {
        let out_refund_no = self.new_id(&refund.name)?;
        let order = self.original(&refund).ok_or(NO_ORIGINAL)?;
        self.validate_refund(&refund, order, now_ms)?;
        let next = self.base.schedule_refund(order, hash64(out_refund_no.as_bytes()), now_ms);
        let terms = RefundTerms {
            out_refund_no,
            amount: refund.amount,
            notify_url: Some(refund.back_url),
            // Only `txnTime` distinguishes a retry from a new refund.
            digest: refund.name.txn_time,
        };
        let at = self.base.book.add_refund(order, &terms, (State::Processing, next), now_ms);
        let mut fields = Form::default();
        fields.set("queryId", view::query_id(&self.base.book, BookIndex::Refund(at)));
        Ok(fields)
    }

    fn original(&self, refund: &Refund) -> Option<u32> {
        let book = &self.base.book;
        let at = view::purchase_of(book, &refund.original)?;
        (book.order(at).terms.name.mer_id == refund.name.mer_id).then_some(at)
    }

    fn validate_refund(&self, refund: &Refund, at: u32, now_ms: u64) -> Result<(), Code> {
        let order = self.base.book.order(at);
        let Purchase { name: key, product, total, .. } = &order.terms;
        let days = if matches!(product, Product::Code | Product::Qr) { 30 } else { 330 };
        match order.state {
            _ if refund.biz_type != product.biz_type() => Err(MISMATCH),
            _ if self.base.faults.is_unchecked(hash64(key.order_id.as_bytes())) => Ok(()),
            State::Success if now_ms > order.paid_ms + days * DAY_MS => Err(TOO_LATE),
            State::Success if order.refunded + refund.amount > *total => Err(TOO_MUCH),
            State::Success => Ok(()),
            _ => Err(NO_ORIGINAL),
        }
    }

    /// Transaction type 00. The queried transaction's result is in `origRespCode`.
    pub(super) fn query(&mut self, key: &TxnKey, exchange: &Exchange) -> Result<Form, Code> {
        let Some(index) = self.find(key) else {
            self.base.book.log_miss(&key.order_id, (&key.mer_id, None), exchange.now_ms);
            return Err(NOT_FOUND);
        };
        let book = &self.base.book;
        let result = view::result(book, index, exchange.now_ms);
        let result = result.filter(|_| !self.is_missed(index)).ok_or(NOT_FOUND)?;
        // Report a false decline, so that the audit catches a client that trusts a bad signature.
        let result = if exchange.bad_signature.is_some() { NO_FUNDS } else { result };
        let is_done = result == view::success(book, index);
        let mut fields = if is_done { view::success_fields(book, index) } else { Form::default() };
        fields.set("origRespCode", result.code);
        fields.set("origRespMsg", result.message());
        Ok(fields)
    }
}
