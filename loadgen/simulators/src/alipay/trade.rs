//! The rules of trades: code payments, QR orders, query, close and cancel.
//!
//! An offer is no trade until a payer takes it up. Till then no call finds it, and no call can
//! withdraw it. Tested with the service.

use super::call::{Pay, Product, Wanted};
use super::code::{
    BUYER_BALANCE, CANCEL_TIME_OUT, CONTEXT_INCONSISTENT, HAS_CLOSE, HAS_SUCCESS, NOT_EXIST,
    PRECREATED, REFUND_FEE_ERROR, Refusal, STATUS_ERROR,
};
use super::config::Account;
use super::service::{Alipay, Done};
use super::value::{DAY_MS, time_text, yuan};
use super::view::{self, Member, Status};
use crate::web::entry::{Did, State};
use crate::web::frame::Exchange;
use crate::web::keys::random_hex;
use serde_json::json;

/// How long a trade can be cancelled.
const CANCELLABLE_MS: u64 = DAY_MS;

impl Alipay {
    /// The place and status of the account's trade.
    pub(super) fn find(
        &mut self,
        account: &Account,
        wanted: &Wanted,
        now_ms: u64,
    ) -> Result<(u32, Status), Refusal> {
        let book = &mut self.frame.book;
        let at = match wanted {
            Wanted::OutTradeNo(number) => {
                let at = book.order_named(&account.app_id, number);
                if at.is_none() {
                    book.missed(number, (&account.app_id, None), now_ms);
                }
                at
            }
            Wanted::TradeNo(number) => view::place_in(number)
                .filter(|at| (*at as usize) < book.len().0)
                .filter(|at| view::trade_no(book.order(*at), *at) == *number)
                .filter(|at| book.order(*at).terms.app_id == account.app_id),
        };
        at.and_then(|at| Some((at, Status::of(book.order(at), now_ms)?))).ok_or(NOT_EXIST)
    }

    /// The place of a payment that is asked for again; `None` if it is new.
    pub(super) fn repeated(&self, pay: &Pay) -> Result<Option<u32>, Refusal> {
        let book = &self.frame.book;
        match book.order_named(&pay.app_id, &pay.out_trade_no) {
            Some(at) if book.order(at).terms.digest != pay.digest => Err(CONTEXT_INCONSISTENT),
            at => Ok(at),
        }
    }

    /// `alipay.trade.pay`
    pub(super) fn pay(&mut self, pay: &Pay, exchange: &Exchange) -> Result<Done, Refusal> {
        let known = self.repeated(pay)?;
        let at = known.unwrap_or_else(|| self.take_code(pay, exchange.now_ms));
        let order = self.frame.book.order(at);
        let fields = view::trade(order, at);
        let member = match Status::of(order, exchange.now_ms).ok_or(BUYER_BALANCE)? {
            // Code 10000, although no money has moved yet.
            Status::WaitBuyerPay if pay.product == Product::Agreement => {
                Member::success(fields).with("async_payment_mode", "ASYNC_REALTIME_PAY")
            }
            Status::WaitBuyerPay => Member::waiting(fields),
            Status::Closed => return Err(HAS_CLOSE),
            // The documents allow both answers to a repeat.
            _ if known.is_some() && exchange.bits & 4 == 0 => return Err(HAS_SUCCESS),
            _ => Member::success(fields).with("gmt_payment", time_text(order.paid_ms)),
        };
        let total = yuan(pay.total + i64::from(exchange.wrong_amount));
        Ok(Done { member: member.with("total_amount", total), new: known.is_none() })
    }

    /// `alipay.trade.precreate`
    pub(super) fn precreate(&mut self, pay: &Pay, exchange: &Exchange) -> Result<Done, Refusal> {
        if self.repeated(pay)?.is_some() {
            return Err(PRECREATED);
        }
        let at = self.take_offer(pay, exchange.told_ms(), exchange.now_ms);
        let qr_code = format!("https://qr.alipay.example/bax{}", random_hex::<10>());
        self.frame.offers.add(&qr_code, at, u64::MAX);
        let fields = json!({"out_trade_no": pay.out_trade_no, "qr_code": qr_code});
        Ok(Done::changed(Member::success(fields)))
    }

    /// `alipay.trade.create`
    pub(super) fn create(&mut self, pay: &Pay, exchange: &Exchange) -> Result<Done, Refusal> {
        self.check_period(pay)?;
        let known = self.repeated(pay)?;
        let at = known.unwrap_or_else(|| self.take_trade(pay, exchange.told_ms(), exchange.now_ms));
        self.is_payable(at)?;
        let member = Member::success(view::numbers(self.frame.book.order(at), at));
        Ok(Done { member, new: known.is_none() })
    }

    /// `alipay.trade.query`
    pub(super) fn query(
        &mut self,
        account: &Account,
        wanted: &Wanted,
        now_ms: u64,
    ) -> Result<Done, Refusal> {
        let (at, status) = self.find(account, wanted, now_ms)?;
        let order = self.frame.book.order(at);
        let mut member =
            Member::success(view::trade(order, at)).with("trade_status", status.name());
        if matches!(order.terms.product, Product::App | Product::Wap | Product::Page) {
            // Alipay's queries can show placeholders for a paid trade.
            member = member.with("buyer_pay_amount", yuan(0)).with("receipt_amount", yuan(0));
        }
        Ok(Done::shows(match order.paid_ms {
            0 => member,
            paid_ms => member.with("send_pay_date", time_text(paid_ms)),
        }))
    }

    /// `alipay.trade.close`: only a trade that waits for its payer, and only once.
    pub(super) fn close(
        &mut self,
        account: &Account,
        wanted: &Wanted,
        now_ms: u64,
    ) -> Result<Done, Refusal> {
        let (at, Status::WaitBuyerPay) = self.find(account, wanted, now_ms)? else {
            return Err(STATUS_ERROR);
        };
        self.frame.book.turn(at, Did::Cancel, State::Closed, Vec::new(), now_ms);
        Ok(Done::changed(Member::success(view::numbers(self.frame.book.order(at), at))))
    }

    /// `alipay.trade.cancel`: closes an unpaid trade and gives a paid one back, of any product.
    pub(super) fn cancel(
        &mut self,
        account: &Account,
        wanted: &Wanted,
        now_ms: u64,
    ) -> Result<Done, Refusal> {
        let at = match (self.find(account, wanted, now_ms), wanted) {
            // A success that did nothing: the number can still be paid.
            (Err(_), Wanted::OutTradeNo(number)) => {
                let fields = json!({"out_trade_no": number, "retry_flag": "N"});
                return Ok(Done::shows(Member::success(fields)));
            }
            (found, _) => found?.0,
        };
        let order = self.frame.book.order(at);
        let (action, end) = match order.paid_ms {
            0 => ("close", State::Closed),
            _ => ("refund", State::Revoked),
        };
        let member = Member::success(view::numbers(order, at));
        let member = member.with("action", action).with("retry_flag", "N");
        if order.state == end {
            return Ok(Done::shows(member));
        }
        if now_ms > order.taken_ms + CANCELLABLE_MS {
            return Err(CANCEL_TIME_OUT);
        }
        if order.refunded > 0 {
            return Err(REFUND_FEE_ERROR);
        }
        self.check_return(order, now_ms)?;
        self.frame.book.turn(at, Did::Cancel, end, Vec::new(), now_ms);
        Ok(Done::changed(member))
    }
}
