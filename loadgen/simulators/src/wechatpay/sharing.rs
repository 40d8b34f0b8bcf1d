//! WeChat Pay's profit sharing: what is frozen, which shares are allowed, and their responses.

pub(super) mod receivers;

use super::call::sharing::{Sharing, Step};
use super::call::{OrderKey, Party};
use super::provider::{CallResult, WechatPay};
use super::rejection::{
    FREQUENCY_LIMITED, INVALID_REQUEST, NOT_ENOUGH, PARAM_ERROR, RESOURCE_NOT_EXISTS, RULE_LIMIT,
    Rejected, TOO_EARLY,
};
use super::rules::{self, Order};
use crate::web::bill::fee;
use crate::web::book::Share;
use crate::web::entry::State;
use crate::web::{hash64, time};
use serde_json::{Value, json};

/// How long after payment the first share is allowed.
const SHARE_DELAY_MS: u64 = 60_000;
/// How long after payment the unshared rest is unfrozen.
const FROZEN_MS: u64 = 30 * 86_400_000;
/// The minimum time between two shares of a payment. The real limit is not published.
const SPACING_MS: u64 = 1_000;
const SHARES_MAX: usize = 20;
/// The default limit on the sum of a payment's shares.
const PERCENT_MAX: i64 = 30;

impl WechatPay {
    pub(super) fn sharing(
        &mut self,
        request: &Sharing,
        party: &Party,
        now_ms: u64,
    ) -> Result<CallResult, Rejected> {
        let key = OrderKey::Transaction(request.transaction_id.clone());
        let at = rules::find(&self.base.book, &key, party)
            .map_err(|_| Rejected::because(PARAM_ERROR, "no such transaction_id"))?;
        let order = self.base.book.order(at);
        // A used ID returns its order whatever is requested, even to a finish.
        if let Some(known) = order.shares.iter().find(|it| it.id == request.out_order_no) {
            return Ok(CallResult::ok(&view(request, party, known, now_ms)));
        }
        let (receiver, amount) = self.transfer(order, &request.step, now_ms)?;
        let schedule =
            self.base.schedule_refund(at, hash64(request.out_order_no.as_bytes()), now_ms);
        let (end_ms, state) = schedule[schedule.len() - 1];
        let end = (end_ms, if receiver.is_some() { state } else { State::Success });
        let share =
            Share { id: request.out_order_no.clone(), receiver, amount, created_ms: now_ms, end };
        let done =
            CallResult { new: true, ..CallResult::ok(&view(request, party, &share, now_ms)) };
        self.base.book.add_share(at, share);
        Ok(done)
    }

    /// The receiver and amount of a call with a new ID, if it is allowed.
    fn transfer(
        &self,
        order: &Order,
        step: &Step,
        now_ms: u64,
    ) -> Result<(Option<String>, i64), Rejected> {
        let invalid = |issue| Err(Rejected::because(INVALID_REQUEST, issue));
        let total = order.terms.total;
        let left = frozen(order, now_ms).map_or(0, |rest| rest - fee(total - order.refunded));
        let is_recent = |it: &Share| now_ms < it.created_ms + self.base.scaled_ms(SPACING_MS);
        match step {
            Step::Query => Err(RESOURCE_NOT_EXISTS.into()),
            _ if !order.terms.is_frozen || order.state != State::Success => {
                invalid("the order is not for sharing")
            }
            _ if now_ms < order.paid_ms + self.base.scaled_ms(SHARE_DELAY_MS) => {
                Err(TOO_EARLY.into())
            }
            Step::Finish if left > 0 => Ok((None, left)),
            Step::Finish => Err(NOT_ENOUGH.into()),
            Step::Share(receiver, _) if !self.receivers.contains(&order.terms.party, receiver) => {
                Err(Rejected::because(PARAM_ERROR, "the receiver is not registered"))
            }
            Step::Share(..) if order.shares.last().is_some_and(is_recent) => {
                Err(FREQUENCY_LIMITED.into())
            }
            Step::Share(_, amount) if *amount > left => Err(NOT_ENOUGH.into()),
            Step::Share(..) if order.shares.len() >= SHARES_MAX => invalid("too many shares"),
            Step::Share(_, amount)
                if shared(order, now_ms) + amount > total.saturating_mul(PERCENT_MAX) / 100 =>
            {
                Err(RULE_LIMIT.into())
            }
            Step::Share(receiver, amount) => Ok((Some(receiver.clone()), *amount)),
        }
    }
}

/// Returns the amount still frozen, including the fee, or `None` if the order is not frozen now.
pub(super) fn frozen(order: &Order, now_ms: u64) -> Option<i64> {
    let is_finished = order.shares.iter().any(|it| it.receiver.is_none());
    let is_frozen = order.terms.is_frozen && !is_finished && now_ms < order.paid_ms + FROZEN_MS;
    is_frozen.then(|| order.terms.total - order.refunded - shared(order, now_ms))
}

fn shared(order: &Order, now_ms: u64) -> i64 {
    order.shares.iter().filter(|it| result(it, now_ms) != "CLOSED").map(|it| it.amount).sum()
}

fn result(share: &Share, now_ms: u64) -> &'static str {
    match share.end {
        (end_ms, _) if now_ms < end_ms => "PENDING",
        (_, State::Success) => "SUCCESS",
        _ => "CLOSED",
    }
}

fn view(request: &Sharing, party: &Party, share: &Share, now_ms: u64) -> Value {
    let merchant = ("MERCHANT_ID", party.sub_mchid.as_deref().unwrap_or(&party.mchid));
    let (kind, account) =
        share.receiver.as_ref().and_then(|it| it.split_once(':')).unwrap_or(merchant);
    let (id, result) = (hash64(share.id.as_bytes()), result(share, now_ms));
    let mut to = json!({
        "type": kind, "account": account, "amount": share.amount, "result": result,
        "description": "分账", "detail_id": format!("36{id:026}"),
        "create_time": time::text(share.created_ms),
    });
    if result != "PENDING" {
        to["finish_time"] = time::text(share.end.0).into();
    }
    if result == "CLOSED" {
        to["fail_reason"] = "ACCOUNT_ABNORMAL".into();
    }
    let state = if result == "PENDING" { "PROCESSING" } else { "FINISHED" };
    let mut order = json!({
        "transaction_id": request.transaction_id, "out_order_no": share.id,
        "order_id": format!("30{id:026}"), "state": state, "receivers": [to],
    });
    if let Some(sub_mchid) = &party.sub_mchid {
        order["sub_mchid"] = json!(sub_mchid);
    }
    order
}
