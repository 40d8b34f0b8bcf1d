//! The calls of recurring charges (委托代扣): signing while paying, charging, and ending contracts.

use super::contracts::{Contract, Mode, Papay, key};
use super::message::Message;
use super::{Outcome, Variant, error};
use crate::web::base::Exchange;
use crate::web::entry::{Op, State};
use crate::web::{hash64, time};
use crate::wechatpay::call::{Call, OrderKey, Party, Pay};
use crate::wechatpay::global::CLOSED_AFTER_MS;
use crate::wechatpay::provider::{CallResult, SignedCall, WechatPay};
use crate::wechatpay::rejection::{
    CONTRACT_NOT_EXIST, FREQUENCY_LIMITED, INVALID_REQUEST, NO_REMINDER, ORDER_ACCEPTED,
    ORDER_CLOSED, ORDER_PAID, OUTSIDE_HOURS, REMINDER_EXISTS, Rejected, Rejection, TRADE_ERROR,
};
use crate::wechatpay::rules;
use serde_json::Value;
use std::time::Duration;

const CHARGES_PER_SECOND: u64 = 150;
const DAY_MS: u64 = 86_400_000;
/// For how many days after its own a notice is valid.
const REMINDER_DAYS: u64 = 8;
/// The `err_code` for an unknown contract, whose response has no signature.
pub(super) const NO_CONTRACT: (&str, &str) = ("-25", "RESULT NULL");

impl WechatPay {
    /// `/pay/pappayapply`. By default, even a charge that fails at once is reported as accepted.
    pub(crate) fn charge_contract(
        &mut self,
        pay: &Pay,
        exchange: &Exchange,
    ) -> Result<CallResult, Rejected> {
        let (now_ms, id) = (exchange.now_ms, pay.charged_contract().unwrap_or_default());
        let rate = self.contracts.rates.entry(pay.party.mchid.clone()).or_default();
        if rate.is_over(Some(CHARGES_PER_SECOND), Duration::from_millis(now_ms)) {
            return Err(FREQUENCY_LIMITED.into());
        }
        if let Some(at) = self.base.book.find_order(&pay.party.mchid, &pay.out_trade_no) {
            return self.repeat_charge(at, now_ms);
        }
        let contract = self.contract(&pay.party, id, now_ms).ok_or(CONTRACT_NOT_EXIST)?;
        if self.waiting_charge(&pay.party, id).is_some() {
            return Err(ORDER_ACCEPTED.into());
        }
        let (hash, reminder) = (hash64(pay.out_trade_no.as_bytes()), key(&pay.party, &[id]));
        let reminded = self.contracts.reminders.get(&reminder).copied();
        if reminded.is_some_and(|(_, amount)| pay.total > amount) {
            return Err(Rejected::because(INVALID_REQUEST, "the amount exceeds the notice's"));
        }
        let reminder_ms = reminded.map(|(sent_ms, _)| sent_ms);
        self.check_hours(contract.mode, now_ms)?;
        let delay_ms = self.delay_ms(contract, reminder_ms, hash, now_ms)?;
        let end = self.charge_outcome(pay, contract)?;
        let at = match (delay_ms, end) {
            (0, State::Success | State::Payerror) => {
                self.base.book.add(pay, end, Vec::new(), now_ms)
            }
            _ => self.base.book.add(pay, State::Accept, vec![(now_ms + delay_ms, end)], now_ms),
        };
        self.contracts.index(&self.base.book, at);
        if end != State::Payerror {
            self.contracts.reminders.remove(&reminder);
        }
        self.forge_v2(at, now_ms);
        if exchange.system_error {
            let callback = self.order_callback(at, State::Notpay);
            self.base.callbacks.extend(callback);
        }
        Ok(CallResult { new: true, ..CallResult::empty() })
    }

    /// The state in which a new charge ends. `Notpay` is that of a stalled one.
    fn charge_outcome(&self, pay: &Pay, contract: Contract) -> Result<State, Rejected> {
        let hash = hash64(pay.out_trade_no.as_bytes());
        match contract.fails || self.base.payer_faults(pay).declines(hash) {
            true if self.has(Variant::DeclinesAtOnce) => {
                Err(Rejection { code: self.failure_code(), ..TRADE_ERROR }.into())
            }
            true => Ok(State::Payerror),
            false if self.has(Variant::Stalls) => Ok(State::Notpay),
            false => Ok(State::Success),
        }
    }

    pub(super) fn failure_code(&self) -> &'static str {
        self.base.plan.decline_code.unwrap_or("NOTENOUGH")
    }

    /// Responds to another copy of a booked charge, which never charges again.
    fn repeat_charge(&mut self, at: u32, now_ms: u64) -> Result<CallResult, Rejected> {
        let order = self.base.book.order(at);
        match order.state {
            State::Success => Err(ORDER_PAID.into()),
            state if !state.is_open() => Err(ORDER_CLOSED.into()),
            _ if self.has(Variant::RejectsRepeats) => Err(OUTSIDE_HOURS.into()),
            State::Accept if self.has(Variant::AcceptsRepeats) => {
                let later_ms = now_ms.saturating_sub(order.since_ms);
                let next = order.next.iter().map(|&(ms, end)| (ms + later_ms, end)).collect();
                self.base.book.update(at, Op::Charge, State::Accept, next, now_ms);
                Ok(CallResult::empty())
            }
            _ => Err(ORDER_ACCEPTED.into()),
        }
    }

    fn waiting_charge(&self, party: &Party, contract_id: &str) -> Option<u32> {
        let newest = self.contracts.charges.get(&key(party, &[contract_id]));
        newest.copied().filter(|at| self.base.book.order(*at).state.is_open())
    }

    /// How long a new charge waits. All periods shrink with the simulated day.
    fn delay_ms(
        &self,
        contract: Contract,
        reminder_ms: Option<u64>,
        hash: u64,
        now_ms: u64,
    ) -> Result<u64, Rejected> {
        let day_ms = self.base.args.wechat.recurring_delay_ms;
        match (contract.mode, reminder_ms) {
            (_, None) if now_ms < contract.signed_ms + day_ms / 2 => Ok(0),
            (Mode::PasswordFree, _) => Ok(0),
            (Mode::Renewal, _) if self.is_harsh() => Ok(day_ms + day_ms * (hash % 12) / 24),
            (Mode::Renewal, _) => Ok(day_ms),
            (_, Some(ms)) if (2..=REMINDER_DAYS).contains(&self.days_between(ms, now_ms)) => Ok(0),
            (Mode::RenewalWithReminder, _) => Err(NO_REMINDER.into()),
        }
    }

    /// Counts the simulated midnights in Beijing between two times.
    fn days_between(&self, from_ms: u64, to_ms: u64) -> u64 {
        let day_ms = self.base.args.wechat.recurring_delay_ms;
        let day = |ms: u64| (ms + day_ms / 3) / day_ms;
        day(to_ms).saturating_sub(day(from_ms))
    }

    /// Rejects requests at night, unless the simulated day is too short to have one.
    fn check_hours(&self, mode: Mode, now_ms: u64) -> Result<(), Rejected> {
        let has_hours = self.base.args.wechat.recurring_delay_ms == DAY_MS
            && (mode == Mode::RenewalWithReminder || self.is_harsh());
        let is_night = !(7..22).contains(&time::beijing(now_ms).hour());
        if has_hours && is_night { Err(OUTSIDE_HOURS.into()) } else { Ok(()) }
    }

    /// `POST /v3/papay/contracts/{contract_id}/notify`
    pub(crate) fn notify_payer(
        &mut self,
        id: &str,
        amount: i64,
        party: &Party,
        now_ms: u64,
    ) -> Result<CallResult, Rejected> {
        let contract = self.contract(party, id, now_ms).ok_or(CONTRACT_NOT_EXIST)?;
        if contract.mode != Mode::RenewalWithReminder {
            return Err(Rejected::because(INVALID_REQUEST, "the plan takes no notices"));
        }
        self.check_hours(contract.mode, now_ms)?;
        let unused = self.contracts.reminders.get(&key(party, &[id]));
        match unused.filter(|(sent_ms, _)| self.days_between(*sent_ms, now_ms) <= REMINDER_DAYS) {
            Some((_, sent)) if *sent == amount => return Err(REMINDER_EXISTS.into()),
            Some(_) => return Err(Rejected::because(INVALID_REQUEST, "another notice is unused")),
            None => {}
        }
        self.contracts.reminders.insert(key(party, &[id]), (now_ms, amount));
        Ok(CallResult::empty())
    }

    /// `/pay/contractorder`
    pub(super) fn sign_order(
        &mut self,
        pay: &Pay,
        (_, party, account): &SignedCall,
        exchange: &Exchange,
    ) -> Outcome {
        if party.sub_mchid.is_some() && self.is_harsh() {
            return Err(("NOAUTH", "商户无此接口权限"));
        }
        self.check_expiry(pay, exchange.now_ms)?;
        let is_rejected = pay.signing().is_some_and(|it| !self.can_sign(pay, it));
        let mut terms = Box::new(pay.clone());
        if let Some(Papay::Signs(signing)) = &mut terms.papay {
            signing.is_rejected = is_rejected;
            signing.is_duplicate = self.has_contract(pay, signing);
        }
        let result = self.process(&(Call::Pay(terms), party.clone(), account.clone()), exchange);
        // A fault may report an error for an order that was booked.
        let booked = self.base.book.find_order(&party.mchid, &pay.out_trade_no);
        booked.inspect(|at| self.contracts.index(&self.base.book, *at));
        let mut offer = Value::Null;
        result.map_err(error)?.edit(|body| offer = body.take());
        Ok(offer_fields(booked.map_or(pay, |at| &self.base.book.order(at).terms), &offer))
    }

    /// `/pay/closeorder`
    pub(super) fn close_v2(
        &mut self,
        order: &OrderKey,
        parsed: &SignedCall,
        exchange: &Exchange,
    ) -> Outcome {
        let booked = rules::find(&self.base.book, order, &parsed.1).ok();
        if let Some(order) =
            booked.map(|at| self.base.book.order(at)).filter(|it| it.state.is_open())
        {
            if exchange.now_ms < order.created_ms + self.base.scaled_ms(CLOSED_AFTER_MS) {
                return Err(("INVALID_REQUEST", "订单生成后不能马上调用关单接口"));
            }
            // The close succeeds, and the charge executes nevertheless.
            if order.state == State::Accept && self.is_harsh() {
                return Ok(Message::default());
            }
        }
        let at = self.find_v2(order, &parsed.1, exchange).map_err(error)?;
        if matches!(self.base.book.order(at).state, State::Closed | State::Payerror) {
            return Err(error(ORDER_CLOSED.into()));
        }
        self.process(parsed, exchange).map(|_| Message::default()).map_err(error)
    }

    fn requested_contract(&self, request: &Message, party: &Party) -> Option<u32> {
        let code = ["plan_id", "contract_code"].map(|name| request.get(name));
        let at = self.find_contract(party, request.get("contract_id"), code)?;
        let has_appid = self.base.book.order(at).terms.party.appid == party.appid;
        (has_appid || !self.is_harsh()).then_some(at)
    }

    /// Under the harsh reading, an offer that its payer has left looks like an ended contract.
    fn abandoned(&self, request: &Message, party: &Party) -> Outcome {
        let [plan, code] = ["plan_id", "contract_code"].map(|name| request.get(name));
        let is_opened = self.contracts.opened.contains(&key(party, &[plan, code]));
        let mut fields = Message::default();
        fields.set("plan_id", plan).set("contract_code", code).set("contract_state", 1);
        if is_opened && self.is_harsh() { Ok(fields) } else { Err(NO_CONTRACT) }
    }

    /// `/papay/querycontract`
    pub(super) fn query_contract(&self, request: &Message, party: &Party, now_ms: u64) -> Outcome {
        let Some(at) = self.requested_contract(request, party) else {
            return self.abandoned(request, party);
        };
        let signed_ms = self.signed_ms(at).ok_or(NO_CONTRACT)?;
        let state = match self.base.book.order(at).agreement_ended {
            true => 1,
            false if now_ms < signed_ms => 9,
            false => 0,
        };
        let mut fields = self.contract_fields(at);
        fields
            .set("contract_state", state)
            .set("contract_signed_time", time::plain(signed_ms))
            .set("contract_expired_time", time::plain(signed_ms + 3_650 * DAY_MS));
        if state == 1 {
            // The book does not keep the time at which it ended.
            fields.set("contract_terminated_time", time::plain(now_ms));
        }
        Ok(fields)
    }

    /// `/papay/deletecontract`
    pub(super) fn end_contract(
        &mut self,
        request: &Message,
        party: &Party,
        now_ms: u64,
    ) -> Outcome {
        let at = self.requested_contract(request, party).ok_or(NO_CONTRACT)?;
        match self.base.book.order(at).agreement_ended {
            true if self.is_harsh() => return Err(("CONTRACTERROR", "协议已解约")),
            true => return Ok(self.contract_fields(at)),
            false => self.base.book.unsign(at, now_ms),
        }
        let waiting = self.waiting_charge(party, &self.contract_id(at));
        if let Some(charge) = waiting.filter(|it| self.base.book.order(*it).state == State::Accept)
        {
            let next = self.base.book.order(charge).next.iter().map(|it| (it.0, State::Payerror));
            self.base.book.update(charge, Op::Charge, State::Accept, next.collect(), now_ms);
        }
        let url = self.base.args.wechat.plan_notify_url.as_deref();
        let callback = url.and_then(|url| self.contract_callback(at, "DELETE", url, now_ms));
        self.base.callbacks.extend(callback);
        Ok(self.contract_fields(at))
    }

    /// The fields that name the contract which an order has signed.
    pub(super) fn contract_fields(&self, at: u32) -> Message {
        let order = self.base.book.order(at);
        let mut fields = signing_fields(&order.terms);
        fields.set("contract_id", self.contract_id(at));
        fields.set("openid", crate::wechatpay::view::openid(order));
        fields
    }
}

fn signing_fields(pay: &Pay) -> Message {
    let mut fields = Message::default();
    if let Some(signing) = pay.signing() {
        fields
            .set("plan_id", &signing.plan)
            .set("contract_code", &signing.code)
            .set("request_serial", &signing.serial)
            .set("contract_display_account", &signing.display_account);
    }
    fields
}

/// Translates API v3's `offer` for a booked order.
fn offer_fields(pay: &Pay, offer: &Value) -> Message {
    let mut fields = signing_fields(pay);
    fields.set("out_trade_no", &pay.out_trade_no).set("trade_type", pay.trade.name());
    for (v3, v2) in [("prepay_id", "prepay_id"), ("code_url", "code_url"), ("h5_url", "mweb_url")] {
        if let Some(text) = offer[v3].as_str() {
            fields.set(v2, text).set("prepay_id", text.rsplit('=').next().unwrap_or_default());
        }
    }
    match pay.signing().is_some_and(|it| it.is_rejected) {
        true => fields.set("contract_result_code", "FAIL").set("contract_err_code", "RULELIMIT"),
        false => fields.set("contract_result_code", "SUCCESS"),
    };
    fields
}
