//! Queries or ends a payer's contract, or announces its next charge.
//!
//! No source says how WeChat Pay responds if the contract has already ended, so only a query
//! confirms a cancellation. A `contract_id` is enough to charge the payer, so nothing here can be
//! printed, and errors quote only codes.

use super::WechatPay;
use super::recurring::{has_contracts, without_ids};
use super::reminder::{self, Reminder};
use super::v2::Caller;
use super::v2::response::Response;
use crate::agreement::{Agreement, Failure, State};
use crate::message::short_text;
use crate::{Adapter, HostTime, HttpMessage, HttpRequest, Unsent, Unverified};
use protocol::id::ChannelNo;
use protocol::money::Amount;
use serde_json::{Value, json};

/// The `err_code` for an unknown contract. Its response has no signature.
const UNKNOWN_CONTRACT: &str = "-25";
/// The codes after which a retry fails too.
const FINAL: [&str; 5] =
    ["APPID_MCHID_NOT_MATCH", "INVALID_REQUEST", "NO_AUTH", "PARAM_ERROR", "SIGN_ERROR"];
/// The reason that WeChat Pay records for a cancellation: "ended by the merchant".
const REMARK: &str = "商户解约";

#[derive(Clone)]
enum Step {
    Query,
    Cancel,
    /// Queries after a cancellation, whose `err_code` this is if it had one.
    Confirm(Option<String>),
    Remind(Reminder),
}

/// The requests about one attempt's contract. Each step occurs at most once.
#[derive(Clone)]
pub struct Inquiry {
    charge_no: ChannelNo,
    plan: String,
    /// Whether this attempt has paid its payment. Only then is the `contract_id` reported.
    pub is_paid: bool,
    /// Whether the contract is signed without a payment, so that its ID is always reported.
    pub is_standalone: bool,
    /// The amount of an advance notice, which follows the query.
    pub reminder: Option<Amount>,
    step: Step,
}

impl Inquiry {
    /// Begins a query, or a cancellation.
    pub fn new(charge_no: ChannelNo, plan: &str, cancels: bool) -> Self {
        let step = if cancels { Step::Cancel } else { Step::Query };
        let plan = plan.to_owned();
        Self { charge_no, plan, is_paid: false, is_standalone: false, reminder: None, step }
    }

    /// Whether the adapter has the account's API v2 key, and signs with MD5.
    pub(crate) fn is_served_by(adapter: &dyn Adapter, account: &str) -> bool {
        Self::caller(adapter, account).is_some()
    }

    fn caller<'a>(adapter: &'a dyn Adapter, account: &'a str) -> Option<Caller<'a>> {
        adapter.downcast::<WechatPay>().filter(|it| has_contracts(it.product))?.v2_sender(account)
    }

    pub(crate) fn request(
        &self,
        adapter: &dyn Adapter,
        account: &str,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<HttpRequest, Unsent> {
        let Step::Remind(reminder) = &self.step else { return self.v2_request(adapter, account) };
        reminder.request(
            adapter.downcast::<WechatPay>().ok_or(Unsent::NoKeys)?,
            account,
            now,
            nonce,
        )
    }

    fn v2_request(&self, adapter: &dyn Adapter, account: &str) -> Result<HttpRequest, Unsent> {
        let caller = Self::caller(adapter, account).ok_or(Unsent::NoKeys)?;
        let (path, remark) = match (&self.step, caller.merchant.sub_mchid) {
            (Step::Cancel, _) => ("/papay/deletecontract", REMARK),
            (_, None) => ("/papay/querycontract", ""),
            (_, Some(_)) => ("/papay/partner/querycontract", ""),
        };
        let fields = [
            ("plan_id", &*self.plan),
            ("contract_code", self.charge_no.as_str()),
            ("contract_termination_remark", remark),
            ("version", "1.0"),
        ];
        Ok(caller.signed(path, fields))
    }

    /// Verifies a response. Returns its content for [`Self::advance`], or "" if it has none.
    pub(crate) fn verify(
        &self,
        adapter: &dyn Adapter,
        account: &str,
        message: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<String, String> {
        if matches!(self.step, Step::Remind(_)) {
            return reminder::verify(adapter, account, message, now);
        }
        let Some(caller) = Self::caller(adapter, account) else { return Ok(String::new()) };
        let response = Response::of(message);
        let code =
            response.get("err_code").filter(|_| response.get("result_code") != Some("SUCCESS"));
        let is_ours = response.get("mch_id") == Some(caller.merchant.mchid)
            && response.get("contract_code") == Some(self.charge_no.as_str());
        let content = match (caller.verify(&response), code) {
            (Err(why @ Unverified::Forged), _) => {
                return Err(format!("cannot verify WeChat Pay's response: {why}"));
            }
            // "Absent" is never final, so this is all that may be believed without a signature.
            (_, Some(UNKNOWN_CONTRACT)) | (Ok(()), Some(_)) => json!({ "code": code }),
            (Ok(()), None) if is_ours && response.get("result_code") == Some("SUCCESS") => {
                let [state, id, ended] =
                    ["contract_state", "contract_id", "contract_terminated_time"]
                        .map(|name| response.get(name));
                json!({ "state": state, "id": id, "ended": ended })
            }
            // The body may be a proxy's error page. Returning `Err` would wrongly blame the keys.
            _ => return Ok(String::new()),
        };
        Ok(content.to_string())
    }

    pub(crate) fn advance(&mut self, content: &str) -> Result<Option<Agreement>, Failure> {
        let content: Value = serde_json::from_str(content).unwrap_or_default();
        let [code, state, id] = ["code", "state", "id"].map(|name| content[name].as_str());
        let state = match (&self.step, code, state) {
            (Step::Cancel, ..) => {
                self.step = Step::Confirm(code.map(str::to_owned));
                return Ok(None);
            }
            (Step::Remind(_), ..) => {
                return reminder::confirm(&content)
                    .map(|()| Some(Agreement::in_state(State::Active)));
            }
            (_, Some(UNKNOWN_CONTRACT), _) => State::Absent,
            (_, Some(code), _) => return Err(failure(code)),
            (Step::Confirm(code), _, Some("0")) => {
                let why = "WeChat Pay has not ended the agreement yet";
                return Err(code.as_deref().map_or(Failure::Unavailable(why.into()), failure));
            }
            (_, _, Some("0")) if id.is_some() => State::Active,
            (_, _, Some("9")) => State::Inactive,
            (_, _, Some("1")) if self.is_paid || content["ended"].is_string() => State::Ended,
            // A signing that the payer has abandoned may have this state too, and is not final.
            // A paid payment's signing cannot be resumed.
            (_, _, Some("1")) => State::Absent,
            _ => {
                let why = "WeChat Pay's response is unsigned or unreadable";
                return Err(Failure::Unavailable(why.into()));
            }
        };
        let is_shown = (self.is_paid || self.is_standalone)
            && state > State::Ended
            && matches!(self.step, Step::Query);
        let agreement_no = id.filter(|_| is_shown).map(str::to_owned);
        self.finish(Agreement { agreement_no, ..Agreement::in_state(state) })
    }

    /// Returns the result of a query, unless a notice is still to be sent.
    fn finish(&mut self, found: Agreement) -> Result<Option<Agreement>, Failure> {
        let Some(amount) = self.reminder else { return Ok(Some(found)) };
        // The ID becomes a part of a path.
        let is_plain = |id: &String| id.bytes().all(|it| it.is_ascii_alphanumeric());
        let id = found.agreement_no.filter(|id| found.state == State::Active && is_plain(id));
        let why = "a notice needs an ACTIVE agreement that can be charged";
        let contract_id = id.ok_or_else(|| Failure::Rejected(why.to_owned()))?;
        self.step = Step::Remind(Reminder { contract_id, amount });
        Ok(None)
    }
}

/// Builds the query of a contract that does not exist, if the adapter's product has contracts.
pub fn probe(adapter: &dyn Adapter, account: &str) -> Option<HttpRequest> {
    Inquiry::new(ChannelNo::parse(b"PAYSWITCHPROBE").ok()?, "1", false)
        .v2_request(adapter, account)
        .ok()
}

/// Whether a response says that a contract does not exist.
pub fn is_unknown(response: &HttpMessage<'_>) -> bool {
    Response::of(response).get("err_code") == Some(UNKNOWN_CONTRACT)
}

fn failure(code: &str) -> Failure {
    let why = format!("WeChat Pay responded with {}", short_text(&without_ids(code)));
    if FINAL.contains(&code) { Failure::Rejected(why) } else { Failure::Unavailable(why) }
}
