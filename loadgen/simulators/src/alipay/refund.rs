//! Refunds at the simulated Alipay. A refund ID is unique only within its trade.

use super::call::{Refund, TradeId};
use super::config::Account;
use super::error::{
    BUYER_ERROR, DISCORDANT, HAS_FINISHED, NOT_EQUAL_TOTAL, REFUND_FEE_ERROR, Rejection,
    SELLER_BALANCE, STATUS_ERROR, SYSTEM_ERROR,
};
use super::provider::{Alipay, CallResult};
use super::value::yuan;
use super::view::{self, BUYER_LOGON_ID, Member, Status};
use crate::pending::STEP_MS;
use crate::web::book::RefundTerms;
use crate::web::entry::State;
use crate::web::{hash64, time};
use serde_json::json;

/// The minimum time between two refunds of one trade.
const PAUSE_MS: u64 = 3_000;
/// The time after which a refund becomes visible to queries.
const VISIBLE_AFTER_MS: u64 = 10_000;

impl Alipay {
    /// `alipay.trade.refund`
    pub(super) fn refund(
        &mut self,
        account: &Account,
        request: &Refund,
        now_ms: u64,
    ) -> Result<CallResult, Rejection> {
        let (at, status) = self.find(account, &request.trade, now_ms)?;
        let (book, amount) = (&self.base.book, request.amount);
        let pay = &book.order(at).terms;
        let out_refund_no = match &request.out_request_no {
            Some(id) => id.clone(),
            None if amount == pay.total => pay.out_trade_no.clone(),
            None => return Err(NOT_EQUAL_TOTAL),
        };
        if let Some(known) = book.refund_of(at, &out_refund_no) {
            if book.refund(known).state == State::Closed {
                return Err(BUYER_ERROR);
            }
            let is_same = book.refund(known).terms.amount == amount;
            return is_same
                .then(|| CallResult::unchanged(self.refund_response(at, "N")))
                .ok_or(DISCORDANT);
        }
        if !self.base.faults.is_unchecked(hash64(pay.out_trade_no.as_bytes())) {
            self.validate_refund(at, status, amount, now_ms)?;
        }
        let id = hash64(out_refund_no.as_bytes());
        if self.base.is_unfunded(id, now_ms) {
            return Err(SELLER_BALANCE);
        }
        let terms = RefundTerms { out_refund_no, amount, notify_url: None, digest: 0 };
        if self.base.closes_refund(at, id) {
            // The failed refund is booked so that operators can repay it in the console.
            let course = (State::Processing, vec![(now_ms, State::Closed)]);
            self.base.book.add_refund(at, &terms, course, now_ms);
            self.base.book.advance(now_ms);
            return Err(BUYER_ERROR);
        }
        let Some(wait) = self.base.faults.refund(id) else {
            self.base.book.add_refund(at, &terms, (State::Success, Vec::new()), now_ms);
            return Ok(CallResult::changed(self.refund_response(at, "Y")));
        };
        // Alipay has no status for a refund in progress, so it reports a system error.
        let next = vec![(now_ms + u64::from(wait.steps) * STEP_MS, State::Success)];
        self.base.book.add_refund(at, &terms, (State::Processing, next), now_ms);
        Err(SYSTEM_ERROR)
    }

    fn validate_refund(
        &self,
        at: u32,
        status: Status,
        amount: i64,
        now_ms: u64,
    ) -> Result<(), Rejection> {
        let order = self.base.book.order(at);
        let is_too_soon = now_ms < order.refund_ms + self.base.scaled_ms(PAUSE_MS);
        match status {
            Status::WaitBuyerPay | Status::Closed => Err(STATUS_ERROR),
            Status::Finished => Err(HAS_FINISHED),
            Status::Success if order.refunded + amount > order.terms.total => Err(REFUND_FEE_ERROR),
            Status::Success if is_too_soon => Err(SYSTEM_ERROR),
            Status::Success => self.check_refundable(order, now_ms),
        }
    }

    /// Builds the response to a refund. `refund_fee` is the sum of all the trade's refunds.
    fn refund_response(&self, at: u32, fund_change: &str) -> Member {
        let order = self.base.book.order(at);
        Member::success(view::ids(order, at))
            .with("buyer_logon_id", BUYER_LOGON_ID)
            .with("fund_change", fund_change)
            .with("refund_fee", yuan(order.refunded))
    }

    /// `alipay.trade.fastpay.refund.query`: only a status or a time says that the refund is done.
    pub(super) fn query_refund(
        &mut self,
        account: &Account,
        trade: &TradeId,
        refund_id: &str,
        wants_time: bool,
        now_ms: u64,
    ) -> Result<CallResult, Rejection> {
        let (at, _) = self.find(account, trade, now_ms)?;
        let (book, hidden_ms) = (&self.base.book, self.base.scaled_ms(VISIBLE_AFTER_MS));
        let refund = book.refund_of(at, refund_id).map(|refund| book.refund(refund));
        let is_older = self.has_older_form(hash64(refund_id.as_bytes()));
        let visible = refund.filter(|it| now_ms >= it.created_ms + hidden_ms);
        let shown = visible
            .filter(|it| it.state == State::Success || is_older && it.state == State::Processing);
        let Some(refund) = shown else {
            return Ok(CallResult::unchanged(Member::success(json!({}))));
        };
        let mut member = Member::success(view::ids(book.order(at), at))
            .with("out_request_no", refund_id)
            .with("refund_amount", yuan(refund.terms.amount))
            .with("total_amount", yuan(book.order(at).terms.total));
        if wants_time && refund.state == State::Success {
            member = member.with("gmt_refund_pay", time::plain(refund.since_ms));
        }
        Ok(CallResult::unchanged(match is_older {
            true => member,
            false => member.with("refund_status", "REFUND_SUCCESS"),
        }))
    }
}
