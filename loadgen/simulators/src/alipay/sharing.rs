//! Alipay's profit sharing: receivers, synchronous shares and their query, and the finish, which
//! unfreezes the rest of a payment.

use super::call::{Pay, Product, TradeId, is_user_id};
use super::config::Account;
use super::error::{
    DISCORDANT, NOT_EXIST, Rejection, SELLER_BALANCE, STATUS_ERROR, SYSTEM_ERROR, business,
    parameter,
};
use super::provider::{Alipay, CallResult};
use super::value::{DAY_MS, parse_yuan, time_text, yuan};
use super::view::{Member, Status};
use crate::web::book::{Order, Share};
use crate::web::entry::State;
use crate::web::hash64;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};

/// The receiver that every account starts with, in the ledger's `TYPE:ACCOUNT` form.
pub const RECEIVER: &str = "ALIPAY_USER_ID:2088000000000110";
const PREFIX: &str = "ALIPAY_USER_ID:";
/// The legal name of all users.
const NAME: &str = "示例门店";
const SHARE_DELAY_MS: u64 = 30_000;
const SPACING_MS: u64 = 3_000;
const FROZEN_MS: u64 = 30 * DAY_MS;
const SLOW_QUERY_MS: u64 = 5_000;
const REQUESTS_MAX: usize = 50;
const PERCENT_MAX: i64 = 30;
const DUPLICATE: Rejection = business("ACQ.DUP_OUT_REQUEST_NO", "请求号重复");
const MISMATCH: Rejection = business("ACQ.MERCHANT_TRADE_NOT_MATCH", "交易不匹配");
/// Possible responses to the query of an unknown share. The last code is in no document.
const QUERY_ERRORS: [Rejection; 5] = [
    parameter("参数无效"),
    SYSTEM_ERROR,
    MISMATCH,
    NOT_EXIST,
    business("ACQ.SETTLE_NOT_EXIST", "分账不存在"),
];
pub(super) const UNSUPPORTED: Rejection = business("ACQ.NOT_SUPPORT_ROYALTY", "不支持分账");

/// The other reading of a point on which Alipay's documents conflict or are silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Reading {
    /// A repeat gets DUP_OUT_REQUEST_NO instead of the first result.
    RejectsRepeats,
    /// A rejected ID can never succeed.
    BurnsIds,
    /// A query of an unknown ID gets an error instead of an empty list. Its code depends on the ID.
    QueryError,
    /// Queries miss a share for five seconds, whatever the time lapse.
    SlowQuery,
    /// Queries show numbers as amounts, open IDs as receivers, and finishes.
    OtherDetails,
    /// Shares and finishes still succeed after a finish.
    NeverFinished,
    /// They get ILLEGAL_SETTLE_STATE instead of ALREADY_FINISH_ALLOC.
    VagueFinish,
    /// A finish without a share is rejected.
    NoLoneFinish,
    /// A partial refund prevents later shares.
    RefundBlocks,
    /// Refunds and cancels cannot use frozen money.
    LocksFunds,
    /// Refunds of QR and mini-program payments also debit the receivers.
    WideReturns,
    /// Refunds that would debit a receiver are rejected.
    NoReturns,
    /// The seller has no contract, and its charges stay unfrozen.
    NoContract,
    /// Charges that ask for a freeze are rejected.
    NoFreeze,
}

/// The sharing state that is not in the ledger, and so is lost on restart.
#[derive(Default)]
pub(super) struct Volatile {
    /// Whether a receiver is bound, by account.
    receivers: HashMap<(String, String), bool>,
    rejected: HashSet<(u32, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Bind,
    Unbind,
    Settle,
    Query,
}

/// The `biz_content` of any step.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    pub(super) out_request_no: String,
    trade_no: String,
    royalty_mode: Option<String>,
    royalty_parameters: Vec<Value>,
    extend_params: Value,
    receiver_list: Vec<Value>,
}

impl Request {
    pub(super) fn parse(content: Option<&str>) -> Result<Self, Rejection> {
        let it: Self = serde_json::from_str(content.unwrap_or_default())
            .map_err(|_| parameter("biz_content: a JSON object"))?;
        let id = it.out_request_no.as_bytes();
        let is_valid = (1..=32).contains(&id.len())
            && id.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        is_valid.then_some(it).ok_or(parameter("out_request_no: at most 32 letters, digits and _"))
    }

    /// Returns the receiver and the amount. A finish has neither.
    fn transfer(&self) -> Option<(Option<String>, i64)> {
        self.royalty_mode.as_deref().is_none_or(|it| it == "sync").then_some(())?;
        match (&self.royalty_parameters[..], self.extend_params["royalty_finish"] == "true") {
            ([], true) => Some((None, 0)),
            ([to], false) if to["royalty_type"] == "transfer" => Some((
                Some(user(&to["trans_in_type"], &to["trans_in"])?),
                parse_yuan(to["amount"].as_str()?)?,
            )),
            _ => None,
        }
    }
}

fn user(kind: &Value, id: &Value) -> Option<String> {
    id.as_str().filter(|id| kind == "userId" && is_user_id(id)).map(|id| format!("{PREFIX}{id}"))
}

fn is_finished(order: &Order<Pay>) -> bool {
    order.shares.iter().any(|it| it.receiver.is_none())
}

fn shared(order: &Order<Pay>) -> i64 {
    order.shares.iter().map(|it| it.amount).sum()
}

impl Alipay {
    pub(super) fn follows(&self, reading: Reading) -> bool {
        self.base.plan.sharing.contains(&reading)
    }

    pub(super) fn sharing(
        &mut self,
        account: &Account,
        step: Step,
        request: &Request,
        now_ms: u64,
    ) -> Result<CallResult, Rejection> {
        if matches!(step, Step::Bind | Step::Unbind) {
            return self.bind(account, request, step == Step::Bind);
        }
        let trade = self.find(account, &TradeId::TradeNo(request.trade_no.clone()), now_ms);
        if step == Step::Settle {
            return self.settle(trade?, request, now_ms);
        }
        let (at, _) = trade.map_err(|_| MISMATCH)?;
        self.query_share(self.base.book.order(at), &request.out_request_no, now_ms)
            .map(CallResult::unchanged)
    }

    fn bind(
        &mut self,
        account: &Account,
        request: &Request,
        binds: bool,
    ) -> Result<CallResult, Rejection> {
        let [to] = &request.receiver_list[..] else { return Err(parameter("one receiver")) };
        let id =
            user(&to["type"], &to["account"]).ok_or(business("USER_NOT_EXIST", "用户不存在"))?;
        if self.follows(Reading::NoContract) {
            return Err(business("PRODUCT_UNSIGN", "未签约分账产品"));
        }
        if to.get("name").is_some_and(|name| name != NAME) {
            return Err(business("USERNAME_NOT_MATCH", "姓名不匹配"));
        }
        self.sharing.receivers.insert((account.app_id.clone(), id), binds);
        Ok(CallResult::changed(Member::success(json!({ "result_code": "SUCCESS" }))))
    }

    /// `alipay.trade.order.settle`
    fn settle(
        &mut self,
        (at, status): (u32, Status),
        request: &Request,
        now_ms: u64,
    ) -> Result<CallResult, Rejection> {
        let (receiver, amount) = request
            .transfer()
            .ok_or(parameter("one synchronous transfer to a userId, or a finish"))?;
        let (order, id) = (self.base.book.order(at), request.out_request_no.clone());
        let settle_no = format!("20{:026}", hash64(id.as_bytes()));
        let member =
            Member::success(json!({ "trade_no": request.trade_no, "settle_no": settle_no }));
        match order.shares.iter().find(|it| it.id == id) {
            Some(it) if (&it.receiver, it.amount) != (&receiver, amount) => return Err(DISCORDANT),
            Some(_) if self.follows(Reading::RejectsRepeats) => return Err(DUPLICATE),
            Some(_) => return Ok(CallResult::unchanged(member)),
            None if self.sharing.rejected.contains(&(at, id.clone())) => return Err(DUPLICATE),
            None => {}
        }
        let end = (now_ms, State::Success);
        let share = Share { id, receiver, amount, created_ms: now_ms, end };
        if let Some(rejection) = self.check_share(at, status, &share) {
            if self.follows(Reading::BurnsIds) {
                self.sharing.rejected.insert((at, share.id));
            }
            return Err(rejection);
        }
        if share.receiver.is_some() || self.is_frozen(order, now_ms) {
            self.base.book.add_share(at, share);
        }
        Ok(CallResult::changed(member))
    }

    /// Returns why a share is rejected, if it is. Without a freeze, the seller's balance pays.
    fn check_share(&self, at: u32, status: Status, new: &Share) -> Option<Rejection> {
        let order = self.base.book.order(at);
        let is_within =
            |since_ms, wait_ms| new.created_ms < since_ms + self.base.scaled_ms(wait_ms);
        let is_bound = |to: &String| {
            let known = self.sharing.receivers.get(&(order.terms.app_id.clone(), to.clone()));
            known.copied().unwrap_or(to == RECEIVER)
        };
        let (ends, total) = (!self.follows(Reading::NeverFinished), order.terms.total);
        let max = (total * PERCENT_MAX / 100).min(total - order.refunded);
        let code = match &new.receiver {
            _ if self.follows(Reading::NoContract) => return Some(UNSUPPORTED),
            _ if status != Status::Success => return Some(STATUS_ERROR),
            _ if is_within(order.paid_ms, SHARE_DELAY_MS) => "ACQ.ALLOC_REFUSE_BEFORE_SETTLE",
            _ if order.shares.last().is_some_and(|it| is_within(it.created_ms, SPACING_MS)) => {
                "ACQ.FREQUENCY_LIMITED"
            }
            _ if is_finished(order) && self.follows(Reading::VagueFinish) => {
                "ACQ.ILLEGAL_SETTLE_STATE"
            }
            _ if ends && is_finished(order) => "ACQ.ALREADY_FINISH_ALLOC",
            _ if order.shares.len() >= REQUESTS_MAX => "ACQ.ILLEGAL_REQUEST",
            None if self.follows(Reading::NoLoneFinish) => "ACQ.INVALID_PARAMETER",
            None if ends && !self.is_frozen(order, new.created_ms) => "ACQ.ILLEGAL_SETTLE_STATE",
            Some(to) if !is_bound(to) => "ACQ.ROYALTY_RECEIVER_INVALID",
            Some(_) if order.refunded > 0 && self.follows(Reading::RefundBlocks) => {
                "ACQ.ALLOC_REFUSE_AFTER_REFUND"
            }
            Some(_) if shared(order) + new.amount > max => "ACQ.ALLOC_AMOUNT_VALIDATE_ERROR",
            Some(_) if self.base.closes_refund(at, hash64(new.id.as_bytes())) => {
                "ACQ.USER_ACCOUNT_HAD_FREEZEN"
            }
            _ => return None,
        };
        Some(business(code, "分账失败"))
    }

    /// `alipay.trade.order.settle.query`
    fn query_share(&self, order: &Order<Pay>, id: &str, now_ms: u64) -> Result<Member, Rejection> {
        let lag_ms = if self.follows(Reading::SlowQuery) { SLOW_QUERY_MS } else { 0 };
        let is_other = self.follows(Reading::OtherDetails);
        let member = Member::success(json!({ "out_request_no": id, "royalty_detail_list": [] }));
        let found = order.shares.iter().find(|it| it.id == id && now_ms >= it.created_ms + lag_ms);
        let Some(share) = found.filter(|it| is_other || it.receiver.is_some()) else {
            return if self.follows(Reading::QueryError) {
                Err(QUERY_ERRORS[hash64(id.as_bytes()) as usize % QUERY_ERRORS.len()])
            } else {
                Ok(member)
            };
        };
        let to = share.receiver.as_deref().unwrap_or_default().trim_start_matches(PREFIX);
        let detail = |operation: &str, fen: i64| {
            let (amount, field, to) = match is_other {
                true => (
                    json!(fen as f64 / 100.0),
                    "trans_in_open_id",
                    format!("0{:x}", hash64(to.as_bytes())),
                ),
                false => (json!(yuan(fen)), "trans_in", to.to_owned()),
            };
            json!({ "operation_type": operation, "state": "SUCCESS", "amount": amount, field: to })
        };
        let mut details = vec![detail("transfer", share.amount)];
        if order.refund_ms >= share.created_ms && self.debits_receivers(order) {
            let returned = share.amount.saturating_mul(order.refunded) / order.terms.total;
            details.push(detail("transfer_refund", returned));
        }
        Ok(member
            .with("operation_dt", time_text(share.created_ms))
            .with("royalty_detail_list", details))
    }

    fn is_frozen(&self, order: &Order<Pay>, now_ms: u64) -> bool {
        order.terms.is_frozen
            && !self.follows(Reading::NoContract)
            && !is_finished(order)
            && now_ms < order.paid_ms + FROZEN_MS
    }

    fn debits_receivers(&self, order: &Order<Pay>) -> bool {
        match order.terms.product {
            Product::Code => true,
            Product::Qr | Product::Jsapi => self.follows(Reading::WideReturns),
            _ => false,
        }
    }

    /// Checks that profit sharing does not block a refund or cancel of the trade.
    pub(super) fn check_refundable(
        &self,
        order: &Order<Pay>,
        now_ms: u64,
    ) -> Result<(), Rejection> {
        if self.follows(Reading::LocksFunds) && self.is_frozen(order, now_ms) {
            return Err(SELLER_BALANCE);
        }
        match self.follows(Reading::NoReturns) && shared(order) > 0 && self.debits_receivers(order)
        {
            true => Err(business("ACQ.REFUNDALLOC_UNAUTH_LIMIT", "分账接收方未开启分账回退")),
            false => Ok(()),
        }
    }
}
