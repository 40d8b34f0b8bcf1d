//! Profit sharing: receivers, synchronous shares, the finish and the query.
//!
//! Tested with the service.

use super::call::{Pay, Product, Wanted, is_user};
use super::code::{
    DISCORDANT, NOT_EXIST, Refusal, SELLER_BALANCE, STATUS_ERROR, SYSTEM_ERROR, business, parameter,
};
use super::config::Account;
use super::service::{Alipay, Done};
use super::value::{DAY_MS, parse_yuan, time_text, yuan};
use super::view::{Member, Status};
use crate::web::book::{Order, Share};
use crate::web::entry::State;
use crate::web::fold;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};

/// Every account starts with this receiver. Its form is that of the ledger.
pub const RECEIVER: &str = "ALIPAY_USER_ID:2088000000000110";
const PREFIX: &str = "ALIPAY_USER_ID:";
/// The legal name of all users.
const NAME: &str = "示例门店";
const READY_MS: u64 = 30_000;
const SPACING_MS: u64 = 3_000;
const FROZEN_MS: u64 = 30 * DAY_MS;
const SLOW_QUERY_MS: u64 = 5_000;
const REQUESTS_MAX: usize = 50;
const PERCENT_MAX: i64 = 30;
const DUPLICATE: Refusal = business("ACQ.DUP_OUT_REQUEST_NO", "请求号重复");
const MISMATCH: Refusal = business("ACQ.MERCHANT_TRADE_NOT_MATCH", "交易不匹配");
/// Possible responses to the query of an unknown share. The last code is in no document.
const QUERY_ERRORS: [Refusal; 5] = [
    parameter("参数无效"),
    SYSTEM_ERROR,
    MISMATCH,
    NOT_EXIST,
    business("ACQ.SETTLE_NOT_EXIST", "分账不存在"),
];
pub(super) const UNSUPPORTED: Refusal = business("ACQ.NOT_SUPPORT_ROYALTY", "不支持分账");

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

/// What the ledger lacks, and a restart therefore forgets.
#[derive(Default)]
pub(super) struct Memory {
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
    pub(super) fn parse(content: Option<&str>) -> Result<Self, Refusal> {
        let it: Self = serde_json::from_str(content.unwrap_or_default())
            .map_err(|_| parameter("biz_content: a JSON object"))?;
        let id = it.out_request_no.as_bytes();
        let is_valid = (1..=32).contains(&id.len())
            && id.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        is_valid.then_some(it).ok_or(parameter("out_request_no: at most 32 letters, digits and _"))
    }

    /// The receiver and the amount. A finish has neither.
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
    id.as_str().filter(|id| kind == "userId" && is_user(id)).map(|id| format!("{PREFIX}{id}"))
}

fn is_finished(order: &Order<Pay>) -> bool {
    order.shares.iter().any(|it| it.receiver.is_none())
}

fn shared(order: &Order<Pay>) -> i64 {
    order.shares.iter().map(|it| it.amount).sum()
}

impl Alipay {
    pub(super) fn reads(&self, reading: Reading) -> bool {
        self.frame.plan.sharing.contains(&reading)
    }

    pub(super) fn sharing(
        &mut self,
        account: &Account,
        (step, asked): (Step, &Request),
        now_ms: u64,
    ) -> Result<Done, Refusal> {
        if matches!(step, Step::Bind | Step::Unbind) {
            return self.bind(account, asked, step == Step::Bind);
        }
        let trade = self.find(account, &Wanted::TradeNo(asked.trade_no.clone()), now_ms);
        if step == Step::Settle {
            return self.settle(trade?, asked, now_ms);
        }
        let (at, _) = trade.map_err(|_| MISMATCH)?;
        self.query_share(self.frame.book.order(at), &asked.out_request_no, now_ms).map(Done::shows)
    }

    fn bind(&mut self, account: &Account, asked: &Request, binds: bool) -> Result<Done, Refusal> {
        let [to] = &asked.receiver_list[..] else { return Err(parameter("one receiver")) };
        let id =
            user(&to["type"], &to["account"]).ok_or(business("USER_NOT_EXIST", "用户不存在"))?;
        if self.reads(Reading::NoContract) {
            return Err(business("PRODUCT_UNSIGN", "未签约分账产品"));
        }
        if to.get("name").is_some_and(|name| name != NAME) {
            return Err(business("USERNAME_NOT_MATCH", "姓名不匹配"));
        }
        self.sharing.receivers.insert((account.app_id.clone(), id), binds);
        Ok(Done::changed(Member::success(json!({ "result_code": "SUCCESS" }))))
    }

    /// `alipay.trade.order.settle`
    fn settle(
        &mut self,
        (at, status): (u32, Status),
        asked: &Request,
        now_ms: u64,
    ) -> Result<Done, Refusal> {
        let (receiver, amount) = asked
            .transfer()
            .ok_or(parameter("one synchronous transfer to a userId, or a finish"))?;
        let (order, number) = (self.frame.book.order(at), asked.out_request_no.clone());
        let settle_no = format!("20{:026}", fold(number.as_bytes()));
        let member = Member::success(json!({ "trade_no": asked.trade_no, "settle_no": settle_no }));
        match order.shares.iter().find(|it| it.number == number) {
            Some(it) if (&it.receiver, it.amount) != (&receiver, amount) => return Err(DISCORDANT),
            Some(_) if self.reads(Reading::RejectsRepeats) => return Err(DUPLICATE),
            Some(_) => return Ok(Done::shows(member)),
            None if self.sharing.rejected.contains(&(at, number.clone())) => return Err(DUPLICATE),
            None => {}
        }
        let end = (now_ms, State::Success);
        let share = Share { number, receiver, amount, taken_ms: now_ms, end };
        if let Some(refusal) = self.obstacle((at, status), &share) {
            if self.reads(Reading::BurnsIds) {
                self.sharing.rejected.insert((at, share.number));
            }
            return Err(refusal);
        }
        if share.receiver.is_some() || self.is_frozen(order, now_ms) {
            self.frame.book.take_share(at, share);
        }
        Ok(Done::changed(member))
    }

    /// A share needs no freeze: it then comes out of the seller's balance.
    fn obstacle(&self, (at, status): (u32, Status), new: &Share) -> Option<Refusal> {
        let order = self.frame.book.order(at);
        let is_within = |since_ms, wait_ms| new.taken_ms < since_ms + self.frame.lapsed_ms(wait_ms);
        let is_bound = |to: &String| {
            let known = self.sharing.receivers.get(&(order.terms.app_id.clone(), to.clone()));
            known.copied().unwrap_or(to == RECEIVER)
        };
        let (ends, total) = (!self.reads(Reading::NeverFinished), order.terms.total);
        let max = (total * PERCENT_MAX / 100).min(total - order.refunded);
        let code = match &new.receiver {
            _ if self.reads(Reading::NoContract) => return Some(UNSUPPORTED),
            _ if status != Status::Success => return Some(STATUS_ERROR),
            _ if is_within(order.paid_ms, READY_MS) => "ACQ.ALLOC_REFUSE_BEFORE_SETTLE",
            _ if order.shares.last().is_some_and(|it| is_within(it.taken_ms, SPACING_MS)) => {
                "ACQ.FREQUENCY_LIMITED"
            }
            _ if is_finished(order) && self.reads(Reading::VagueFinish) => {
                "ACQ.ILLEGAL_SETTLE_STATE"
            }
            _ if ends && is_finished(order) => "ACQ.ALREADY_FINISH_ALLOC",
            _ if order.shares.len() >= REQUESTS_MAX => "ACQ.ILLEGAL_REQUEST",
            None if self.reads(Reading::NoLoneFinish) => "ACQ.INVALID_PARAMETER",
            None if ends && !self.is_frozen(order, new.taken_ms) => "ACQ.ILLEGAL_SETTLE_STATE",
            Some(to) if !is_bound(to) => "ACQ.ROYALTY_RECEIVER_INVALID",
            Some(_) if order.refunded > 0 && self.reads(Reading::RefundBlocks) => {
                "ACQ.ALLOC_REFUSE_AFTER_REFUND"
            }
            Some(_) if shared(order) + new.amount > max => "ACQ.ALLOC_AMOUNT_VALIDATE_ERROR",
            Some(_) if self.frame.closes_refund(at, fold(new.number.as_bytes())) => {
                "ACQ.USER_ACCOUNT_HAD_FREEZEN"
            }
            _ => return None,
        };
        Some(business(code, "分账失败"))
    }

    /// `alipay.trade.order.settle.query`
    fn query_share(&self, order: &Order<Pay>, id: &str, now_ms: u64) -> Result<Member, Refusal> {
        let lag_ms = if self.reads(Reading::SlowQuery) { SLOW_QUERY_MS } else { 0 };
        let is_other = self.reads(Reading::OtherDetails);
        let member = Member::success(json!({ "out_request_no": id, "royalty_detail_list": [] }));
        let found =
            order.shares.iter().find(|it| it.number == id && now_ms >= it.taken_ms + lag_ms);
        let Some(share) = found.filter(|it| is_other || it.receiver.is_some()) else {
            return if self.reads(Reading::QueryError) {
                Err(QUERY_ERRORS[fold(id.as_bytes()) as usize % QUERY_ERRORS.len()])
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
                    format!("0{:x}", fold(to.as_bytes())),
                ),
                false => (json!(yuan(fen)), "trans_in", to.to_owned()),
            };
            json!({ "operation_type": operation, "state": "SUCCESS", "amount": amount, field: to })
        };
        let mut details = vec![detail("transfer", share.amount)];
        if order.refund_ms >= share.taken_ms && self.debits_receivers(order) {
            let returned = share.amount.saturating_mul(order.refunded) / order.terms.total;
            details.push(detail("transfer_refund", returned));
        }
        Ok(member
            .with("operation_dt", time_text(share.taken_ms))
            .with("royalty_detail_list", details))
    }

    fn is_frozen(&self, order: &Order<Pay>, now_ms: u64) -> bool {
        order.terms.is_frozen
            && !self.reads(Reading::NoContract)
            && !is_finished(order)
            && now_ms < order.paid_ms + FROZEN_MS
    }

    fn debits_receivers(&self, order: &Order<Pay>) -> bool {
        match order.terms.product {
            Product::Code => true,
            Product::Qr | Product::Jsapi => self.reads(Reading::WideReturns),
            _ => false,
        }
    }

    /// Checks that sharing lets a trade's money go back.
    pub(super) fn check_return(&self, order: &Order<Pay>, now_ms: u64) -> Result<(), Refusal> {
        if self.reads(Reading::LocksFunds) && self.is_frozen(order, now_ms) {
            return Err(SELLER_BALANCE);
        }
        match self.reads(Reading::NoReturns) && shared(order) > 0 && self.debits_receivers(order) {
            true => Err(business("ACQ.REFUNDALLOC_UNAUTH_LIMIT", "分账接收方未开启分账回退")),
            false => Ok(()),
        }
    }
}
