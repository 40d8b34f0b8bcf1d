//! How the global API, for merchants outside mainland China, differs from the mainland's: its
//! rules, error codes and JSON. `call::global` parses its requests.

use super::account::Account;
use super::call::{Call, Party, Pay};
use super::provider::{CallResult, WechatPay};
use super::rejection::{
    APPID_MCHID_NOT_MATCH, INVALID_REQUEST, ORDER_CLOSED, PARAM_ERROR, REENTRY, Rejected,
    Rejection, TRADE_OVERDUE, USER_PAYING,
};
use super::rules::{self, Order, REFUNDABLE_MS, REVERSED_AFTER_MS, REVERSIBLE_MS};
use crate::web::base::Exchange;
use crate::web::entry::State;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The minimum time between an order and its close.
pub(super) const CLOSED_AFTER_MS: u64 = 5 * 60_000;
/// An earlier `time_expire` is raised to this time after the order.
pub(super) const SHORTEST_LIFE_MS: u64 = 60_000;
const RATE_SCALE: i128 = 100_000_000;
/// The yuan that one unit of each currency costs, scaled by [`RATE_SCALE`].
const RATES: [(&str, i64); 8] = [
    ("CNY", 100_000_000),
    ("HKD", 91_730_000),
    ("USD", 713_400_000),
    ("EUR", 781_200_000),
    ("GBP", 912_600_000),
    ("SGD", 534_900_000),
    ("JPY", 4_780_000),
    ("KRW", 521_000),
];
/// The mainland's error codes, and what [`Reading::Unlike`] sends in their place. Only the first
/// five have a source. The others stand for codes that no client knows.
const UNLIKE_CODES: [(&str, &str); 12] = [
    ("ORDER_NOT_EXIST", "NOT_FOUND"),
    ("RESOURCE_NOT_EXISTS", "NOT_FOUND"),
    ("SYSTEM_ERROR", "SYSTEMERROR"),
    ("BANK_ERROR", "SYSTEMERROR"),
    ("AUTH_CODE_INVALID", "AUTHCODE_INVALID"),
    ("FREQUENCY_LIMITED", "TOO_FREQUENT"),
    ("RATELIMIT_EXCEEDED", "TOO_FREQUENT"),
    ("NO_AUTH", "NOT_PERMITTED"),
    ("ORDER_CLOSED", "ORDER_ENDED"),
    ("ORDER_NOT_READY", "ORDER_BUSY"),
    ("OUT_TRADE_NO_USED", "ORDER_EXISTS"),
    ("TRADE_ERROR", "TRADE_FAILED"),
];

/// One answer to every question that the global API's documents leave open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Reading {
    /// Differs from the mainland's API wherever it may.
    Unlike,
    /// Behaves as the mainland's API wherever it may.
    Alike,
}

/// What a global order has beyond a mainland one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct GlobalTerms {
    pub(super) currency: String,
    /// The reading when the order was made, which its JSON keeps.
    pub(super) reading: Reading,
}

/// Returns a currency's exchange rate, or `None` if accounts cannot settle in it.
pub(super) fn rate(currency: &str) -> Option<i64> {
    RATES.iter().find(|it| it.0 == currency).map(|it| it.1)
}

impl Reading {
    /// Gives the rejection of a call this reading's code.
    pub(super) fn reword(self, call: Option<&Call>, mut rejected: Rejected) -> Rejected {
        let rejection = &mut rejected.rejection;
        let unlike = UNLIKE_CODES.iter().find(|it| self == Self::Unlike && it.0 == rejection.code);
        let documented = call.and_then(|call| documented_code(call, *rejection));
        rejection.code = documented.or(unlike.map(|it| it.1)).unwrap_or(rejection.code);
        rejection.number = 0;
        rejected
    }
}

/// Returns the code that WeChat Pay's guide gives for a rejection. Both readings use it.
fn documented_code(call: &Call, rejection: Rejection) -> Option<&'static str> {
    Some(match (call, rejection.code) {
        (Call::Pay(_), "NOT_ENOUGH") => "NOTENOUGH",
        (Call::Query(_), "ORDER_NOT_EXIST") => "ORDERNOTEXIST",
        (Call::Query(_), "FREQUENCY_LIMITED" | "RATELIMIT_EXCEEDED") => "RATE_LIMITED",
        (Call::Refund(_), "BANK_ERROR") => "BIZERR_NEED_RETRY",
        (Call::Refund(_), _) if rejection == REENTRY => "OUT_REFUND_NO_USED",
        _ => return None,
    })
}

impl WechatPay {
    /// Executes a global account's call: the rules that only it has, and then the common ones.
    pub(super) fn execute_global(
        &mut self,
        call: &Call,
        party: &Party,
        account: &Account,
        exchange: &Exchange,
    ) -> Result<CallResult, Rejected> {
        let is_unlike = self.base.args.wechat.global_reading == Reading::Unlike;
        let order = match call {
            Call::Close(key) | Call::Reverse(key) => rules::find(&self.base.book, key, party).ok(),
            Call::Refund(refund) => rules::find(&self.base.book, &refund.order, party).ok(),
            _ => None,
        };
        let id = (party.mchid.clone(), call.id().to_owned());
        match (call, order) {
            (Call::Pay(_), _) if self.fenced.contains(&id) => return Err(ORDER_CLOSED.into()),
            (Call::Pay(pay), _) => check_currency(pay, account)?,
            (Call::Reverse(_), None) if is_unlike => {
                // A success does not tell the merchant whether the charge is blocked.
                self.fenced.extend((exchange.bits & 4 == 0).then_some(id));
                self.base.book.log_miss(call.id(), party.account(), exchange.now_ms);
                return Ok(CallResult::empty());
            }
            (_, Some(at)) => self.check_follow_up(call, party, at, exchange.now_ms)?,
            _ => {}
        }
        let mut result = self.execute(call, party, account, exchange)?;
        match call {
            Call::Reverse(_) => result = CallResult::empty(),
            Call::Pay(_) if is_unlike && result.status == 202 => return Err(USER_PAYING.into()),
            Call::Pay(_) | Call::QueryRefund(_) if is_unlike => result.edit(|body| {
                body.get_mut("amount").into_iter().for_each(|it| _ = take(it, "currency"));
            }),
            Call::Refund(_) => result.edit(|body| {
                let kept = ["id", "out_refund_no", "create_time", "amount"];
                *body = kept.into_iter().map(|name| (name, take(body, name))).collect();
            }),
            _ => {}
        }
        Ok(result)
    }

    /// Checks a close, reversal or refund of the order at book index `at`.
    fn check_follow_up(
        &self,
        call: &Call,
        party: &Party,
        at: u32,
        now_ms: u64,
    ) -> Result<(), Rejected> {
        let Order { terms, state, created_ms, paid_ms, .. } = self.base.book.order(at);
        let is_unlike = self.base.args.wechat.global_reading == Reading::Unlike;
        let is_before = |wait_ms| now_ms < created_ms + self.base.scaled_ms(wait_ms);
        let untimely = |issue| Err(Rejected::because(INVALID_REQUEST, issue));
        match call {
            Call::Close(_) if is_unlike && state.is_open() && is_before(CLOSED_AFTER_MS) => {
                untimely("an order cannot be closed in its first five minutes")
            }
            Call::Reverse(_)
                if is_before(REVERSED_AFTER_MS) || now_ms > created_ms + REVERSIBLE_MS =>
            {
                untimely("a payment can be reversed from 15 s to seven days after its charge")
            }
            Call::Reverse(_) if is_unlike && *state == State::Userpaying => Err(USER_PAYING.into()),
            Call::Refund(_) if *paid_ms > 0 && now_ms > paid_ms + REFUNDABLE_MS => {
                Err(TRADE_OVERDUE.into())
            }
            Call::Refund(_) if is_unlike && party.appid != terms.party.appid => {
                Err(Rejected::because(APPID_MCHID_NOT_MATCH, "the appid is not the charge's"))
            }
            _ => Ok(()),
        }
    }
}

fn check_currency(pay: &Pay, account: &Account) -> Result<(), Rejected> {
    let currency = pay.global.as_ref().map(|terms| terms.currency.as_str());
    if currency == Some("CNY") || currency == account.settlement_currency.as_deref() {
        return Ok(());
    }
    Err(Rejected::because(PARAM_ERROR, "amount.currency: the settlement currency, or CNY"))
}

impl GlobalTerms {
    /// Converts an amount of the order's currency to fen.
    pub(super) fn to_fen(&self, amount: i64) -> i64 {
        let is_whole =
            self.currency == "JPY" || self.currency == "KRW" && self.reading == Reading::Unlike;
        let hundredths = i128::from(amount) * if is_whole { 100 } else { 1 };
        let fen = hundredths * i128::from(rate(&self.currency).unwrap_or_default()) / RATE_SCALE;
        i64::try_from(fen).unwrap_or(i64::MAX).max(1)
    }

    /// Turns the mainland's JSON of an order into the global API's.
    pub(super) fn order(&self, body: &mut Value, was_paid: bool) {
        self.convert(&mut body["amount"]);
        rename(body, "transaction_id", "id");
        match (self.reading, body["trade_state"].as_str()) {
            (Reading::Unlike, Some("PAYERROR")) => body["trade_state"] = json!("PAY_FAILED"),
            (Reading::Unlike, Some("REFUND")) => body["trade_state"] = json!("SUCCESS"),
            (Reading::Unlike, Some("REVOKED")) if !was_paid => {
                body["trade_state"] = json!("CLOSED")
            }
            _ => {}
        }
    }

    /// Turns the global API's JSON of an order into that of its callback.
    pub(super) fn order_callback(&self, body: &mut Value) {
        if self.reading == Reading::Alike {
            rename(body, "id", "transaction_id");
        }
    }

    /// Turns the mainland's JSON of a refund into that of the global API's query.
    pub(super) fn refund(&self, body: &mut Value) {
        for name in ["total", "payer_total", "settlement_total", "settlement_refund"] {
            take(&mut body["amount"], name);
        }
        self.convert(&mut body["amount"]);
        rename(body, "refund_id", "id");
        if body["status"] == "CLOSED" {
            body["status"] = json!("REFUNDCLOSE");
        }
    }

    /// Turns the mainland's JSON of a refund's callback into the global API's.
    pub(super) fn refund_callback(&self, body: &mut Value) {
        self.convert(&mut body["amount"]);
        if self.reading == Reading::Unlike && body["refund_status"] == "CLOSED" {
            body["refund_status"] = json!("REFUNDCLOSE");
        }
    }

    /// Names the order's currency, and converts the payer's amounts to yuan.
    fn convert(&self, amount: &mut Value) {
        amount["currency"] = json!(self.currency);
        for name in ["payer_total", "payer_refund"] {
            let Some(priced) = amount[name].as_i64() else { continue };
            amount[name] = json!(self.to_fen(priced));
            amount["payer_currency"] = json!("CNY");
            amount["exchange_rate"] =
                json!({"type": "SETTLEMENT_RATE", "rate": rate(&self.currency)});
        }
    }
}

/// Removes a field, and returns its value or null.
fn take(object: &mut Value, name: &str) -> Value {
    object.as_object_mut().and_then(|it| it.remove(name)).unwrap_or_default()
}

fn rename(object: &mut Value, from: &str, to: &str) {
    if object.get(from).is_some() {
        object[to] = take(object, from);
    }
}
