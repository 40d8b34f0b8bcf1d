//! The rules of refunds. A refund's number counts within its trade.
//!
//! Tested with the service.

use super::call::{Refund, Wanted};
use super::code::{
    BUYER_ERROR, DISCORDANT, HAS_FINISHED, NOT_EQUAL_TOTAL, REFUND_FEE_ERROR, Refusal,
    SELLER_BALANCE, STATUS_ERROR, SYSTEM_ERROR,
};
use super::config::Account;
use super::service::{Alipay, Done};
use super::value::yuan;
use super::view::{self, BUYER_LOGON_ID, Member, Status};
use crate::waiting::STEP_MS;
use crate::web::book::RefundTerms;
use crate::web::entry::State;
use crate::web::{fold, time};
use serde_json::json;

/// Between two refunds of one trade.
const PAUSE_MS: u64 = 3_000;
/// A query finds a refund only so long after it was asked for.
const VISIBLE_AFTER_MS: u64 = 10_000;

impl Alipay {
    /// `alipay.trade.refund`
    pub(super) fn refund(
        &mut self,
        account: &Account,
        asked: &Refund,
        now_ms: u64,
    ) -> Result<Done, Refusal> {
        let (at, status) = self.find(account, &asked.trade, now_ms)?;
        let (book, amount) = (&self.frame.book, asked.amount);
        let pay = &book.order(at).terms;
        let out_refund_no = match &asked.out_request_no {
            Some(number) => number.clone(),
            None if amount == pay.total => pay.out_trade_no.clone(),
            None => return Err(NOT_EQUAL_TOTAL),
        };
        if let Some(known) = book.refund_of(at, &out_refund_no) {
            if book.refund(known).state == State::Closed {
                return Err(BUYER_ERROR);
            }
            let is_same = book.refund(known).terms.amount == amount;
            return is_same.then(|| Done::shows(self.refunded(at, "N"))).ok_or(DISCORDANT);
        }
        if !self.frame.faults.is_unchecked(fold(pay.out_trade_no.as_bytes())) {
            self.validate_refund((at, status), amount, now_ms)?;
        }
        let number = fold(out_refund_no.as_bytes());
        if self.frame.is_unfunded(number, now_ms) {
            return Err(SELLER_BALANCE);
        }
        let terms = RefundTerms { out_refund_no, amount, notify_url: None, digest: 0 };
        if self.frame.closes_refund(at, number) {
            // It is booked so that operators can repay it in the console.
            let course = (State::Processing, vec![(now_ms, State::Closed)]);
            self.frame.book.take_refund(at, &terms, course, now_ms);
            self.frame.book.pass(now_ms);
            return Err(BUYER_ERROR);
        }
        let Some(wait) = self.frame.faults.refund(number) else {
            self.frame.book.take_refund(at, &terms, (State::Success, Vec::new()), now_ms);
            return Ok(Done::changed(self.refunded(at, "Y")));
        };
        // Alipay has no word for a refund that is under way.
        let next = vec![(now_ms + u64::from(wait.steps) * STEP_MS, State::Success)];
        self.frame.book.take_refund(at, &terms, (State::Processing, next), now_ms);
        Err(SYSTEM_ERROR)
    }

    fn validate_refund(
        &self,
        (at, status): (u32, Status),
        amount: i64,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        let order = self.frame.book.order(at);
        let is_hasty = now_ms < order.refund_ms + self.frame.lapsed_ms(PAUSE_MS);
        match status {
            Status::WaitBuyerPay | Status::Closed => Err(STATUS_ERROR),
            Status::Finished => Err(HAS_FINISHED),
            Status::Success if order.refunded + amount > order.terms.total => Err(REFUND_FEE_ERROR),
            Status::Success if is_hasty => Err(SYSTEM_ERROR),
            Status::Success => self.check_return(order, now_ms),
        }
    }

    /// The answer to a refund. `refund_fee` is the sum of all the trade's refunds.
    fn refunded(&self, at: u32, fund_change: &str) -> Member {
        let order = self.frame.book.order(at);
        Member::success(view::numbers(order, at))
            .with("buyer_logon_id", BUYER_LOGON_ID)
            .with("fund_change", fund_change)
            .with("refund_fee", yuan(order.refunded))
    }

    /// `alipay.trade.fastpay.refund.query`: only a status or a time says that the refund is done.
    pub(super) fn query_refund(
        &mut self,
        account: &Account,
        wanted: &Wanted,
        number: &str,
        wants_time: bool,
        now_ms: u64,
    ) -> Result<Done, Refusal> {
        let (at, _) = self.find(account, wanted, now_ms)?;
        let (book, hidden_ms) = (&self.frame.book, self.frame.lapsed_ms(VISIBLE_AFTER_MS));
        let refund = book.refund_of(at, number).map(|refund| book.refund(refund));
        let is_older = self.has_older_form(fold(number.as_bytes()));
        let visible = refund.filter(|it| now_ms >= it.taken_ms + hidden_ms);
        let shown = visible
            .filter(|it| it.state == State::Success || is_older && it.state == State::Processing);
        let Some(refund) = shown else { return Ok(Done::shows(Member::success(json!({})))) };
        let mut member = Member::success(view::numbers(book.order(at), at))
            .with("out_request_no", number)
            .with("refund_amount", yuan(refund.terms.amount))
            .with("total_amount", yuan(book.order(at).terms.total));
        if wants_time && refund.state == State::Success {
            member = member.with("gmt_refund_pay", time::plain(refund.since_ms));
        }
        Ok(Done::shows(match is_older {
            true => member,
            false => member.with("refund_status", "REFUND_SUCCESS"),
        }))
    }
}
