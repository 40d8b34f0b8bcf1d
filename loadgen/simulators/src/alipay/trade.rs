//! Alipay's rules for trades: barcode payments, QR orders, query, close and cancel.
//!
//! An offer (a QR code or link) becomes a trade only when a payer opens it. Until then, no call can
//! find or withdraw it.

use super::call::{Pay, Product, TradeId};
use super::config::Account;
use super::error::{
    BUYER_BALANCE, CANCEL_TIME_OUT, CONTEXT_INCONSISTENT, HAS_CLOSE, HAS_SUCCESS, NOT_EXIST,
    PRECREATED, REFUND_FEE_ERROR, Rejection, STATUS_ERROR,
};
use super::provider::{Alipay, CallResult};
use super::value::{DAY_MS, time_text, yuan};
use super::view::{self, Member, Status};
use crate::web::base::Exchange;
use crate::web::entry::{Op, State};
use crate::web::keys::random_hex;
use serde_json::json;

/// How long a trade can be cancelled.
const CANCELLABLE_MS: u64 = DAY_MS;

impl Alipay {
    /// Returns the book index and status of the account's trade.
    pub(super) fn find(
        &mut self,
        account: &Account,
        wanted: &TradeId,
        now_ms: u64,
    ) -> Result<(u32, Status), Rejection> {
        let book = &mut self.base.book;
        let at = match wanted {
            TradeId::OutTradeNo(id) => {
                let at = book.find_order(&account.app_id, id);
                if at.is_none() {
                    book.log_miss(id, (&account.app_id, None), now_ms);
                }
                at
            }
            TradeId::TradeNo(id) => view::index_in(id)
                .filter(|at| (*at as usize) < book.len().0)
                .filter(|at| view::trade_no(book.order(*at), *at) == *id)
                .filter(|at| book.order(*at).terms.app_id == account.app_id),
        };
        at.and_then(|at| Some((at, Status::of(book.order(at), now_ms)?))).ok_or(NOT_EXIST)
    }

    /// Returns the book index of a retried payment, or `None` if the payment is new.
    pub(super) fn repeated(&self, pay: &Pay) -> Result<Option<u32>, Rejection> {
        let book = &self.base.book;
        match book.find_order(&pay.app_id, &pay.out_trade_no) {
            Some(at) if book.order(at).terms.digest != pay.digest => Err(CONTEXT_INCONSISTENT),
            at => Ok(at),
        }
    }

    /// `alipay.trade.pay`
    pub(super) fn pay(&mut self, pay: &Pay, exchange: &Exchange) -> Result<CallResult, Rejection> {
        let known = self.repeated(pay)?;
        let at = known.unwrap_or_else(|| self.book_barcode(pay, exchange.now_ms));
        let order = self.base.book.order(at);
        let fields = view::trade(order, at);
        let member = match Status::of(order, exchange.now_ms).ok_or(BUYER_BALANCE)? {
            // Code 10000, although no money has moved yet.
            Status::WaitBuyerPay if pay.product == Product::Agreement => {
                Member::success(fields).with("async_payment_mode", "ASYNC_REALTIME_PAY")
            }
            Status::WaitBuyerPay => Member::waiting(fields),
            Status::Closed => return Err(HAS_CLOSE),
            // The documents allow both responses to a retry.
            _ if known.is_some() && exchange.bits & 4 == 0 => return Err(HAS_SUCCESS),
            _ => Member::success(fields).with("gmt_payment", time_text(order.paid_ms)),
        };
        let total = yuan(pay.total + i64::from(exchange.wrong_amount));
        Ok(CallResult { member: member.with("total_amount", total), is_changed: known.is_none() })
    }

    /// `alipay.trade.precreate`
    pub(super) fn precreate(
        &mut self,
        pay: &Pay,
        exchange: &Exchange,
    ) -> Result<CallResult, Rejection> {
        if self.repeated(pay)?.is_some() {
            return Err(PRECREATED);
        }
        let at = self.book_offer(pay, exchange.delivered_ms(), exchange.now_ms);
        let qr_code = format!("https://qr.alipay.example/bax{}", random_hex::<10>());
        self.base.offers.add(&qr_code, at, u64::MAX);
        let fields = json!({"out_trade_no": pay.out_trade_no, "qr_code": qr_code});
        Ok(CallResult::changed(Member::success(fields)))
    }

    /// `alipay.trade.create`
    pub(super) fn create(
        &mut self,
        pay: &Pay,
        exchange: &Exchange,
    ) -> Result<CallResult, Rejection> {
        self.check_period(pay)?;
        let known = self.repeated(pay)?;
        let at =
            known.unwrap_or_else(|| self.book_trade(pay, exchange.delivered_ms(), exchange.now_ms));
        self.check_payable(at)?;
        let member = Member::success(view::ids(self.base.book.order(at), at));
        Ok(CallResult { member, is_changed: known.is_none() })
    }

    /// `alipay.trade.query`
    pub(super) fn query(
        &mut self,
        account: &Account,
        wanted: &TradeId,
        now_ms: u64,
    ) -> Result<CallResult, Rejection> {
        let (at, status) = self.find(account, wanted, now_ms)?;
        let order = self.base.book.order(at);
        let mut member =
            Member::success(view::trade(order, at)).with("trade_status", status.name());
        if matches!(order.terms.product, Product::App | Product::Wap | Product::Page) {
            // Alipay's queries can show placeholders for a paid trade.
            member = member.with("buyer_pay_amount", yuan(0)).with("receipt_amount", yuan(0));
        }
        Ok(CallResult::unchanged(match order.paid_ms {
            0 => member,
            paid_ms => member.with("send_pay_date", time_text(paid_ms)),
        }))
    }

    /// `alipay.trade.close`: closes a trade only while it waits for its payer, and only once.
    pub(super) fn close(
        &mut self,
        account: &Account,
        wanted: &TradeId,
        now_ms: u64,
    ) -> Result<CallResult, Rejection> {
        let (at, Status::WaitBuyerPay) = self.find(account, wanted, now_ms)? else {
            return Err(STATUS_ERROR);
        };
        self.base.book.update(at, Op::Cancel, State::Closed, Vec::new(), now_ms);
        Ok(CallResult::changed(Member::success(view::ids(self.base.book.order(at), at))))
    }

    /// `alipay.trade.cancel`: closes an unpaid trade and refunds a paid one, of any product.
    pub(super) fn cancel(
        &mut self,
        account: &Account,
        wanted: &TradeId,
        now_ms: u64,
    ) -> Result<CallResult, Rejection> {
        let at = match (self.find(account, wanted, now_ms), wanted) {
            // The cancel succeeds without effect: the order ID can still be paid.
            (Err(_), TradeId::OutTradeNo(id)) => {
                let fields = json!({"out_trade_no": id, "retry_flag": "N"});
                return Ok(CallResult::unchanged(Member::success(fields)));
            }
            (found, _) => found?.0,
        };
        let order = self.base.book.order(at);
        let (action, end) = match order.paid_ms {
            0 => ("close", State::Closed),
            _ => ("refund", State::Revoked),
        };
        let member = Member::success(view::ids(order, at));
        let member = member.with("action", action).with("retry_flag", "N");
        if order.state == end {
            return Ok(CallResult::unchanged(member));
        }
        if now_ms > order.created_ms + CANCELLABLE_MS {
            return Err(CANCEL_TIME_OUT);
        }
        if order.refunded > 0 {
            return Err(REFUND_FEE_ERROR);
        }
        self.check_refundable(order, now_ms)?;
        self.base.book.update(at, Op::Cancel, end, Vec::new(), now_ms);
        Ok(CallResult::changed(member))
    }
}
