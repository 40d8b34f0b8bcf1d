//! Queries or ends an agreement: a consent to recurring charges.
//!
//! Both begin with a query, because ending an agreement needs Alipay's `agreement_no`. If Alipay
//! demands the payer's ID, as its older documents do, a payment's trade supplies it. An
//! `agreement_no` is enough to charge the payer, so nothing here can be printed, and errors quote
//! only codes.

use super::envelope::Envelope;
use super::sellers::TOKEN;
use super::{Alipay, codes, request, terms};
use crate::agreement::{Agreement, Failure, State};
use crate::message::short_text;
use crate::{Adapter, HostTime, HttpMessage, HttpRequest, Unsent};
use books::Day;
use protocol::id::ChannelNo;
use serde_json::{Value, json};

#[derive(Clone)]
enum Step {
    Query,
    FindPayer,
    /// Queries again, with the field name and value of the payer's ID.
    QueryByPayer(&'static str, String),
    /// Ends the agreement with this `agreement_no`.
    Cancel(String),
}

/// The requests about one attempt's agreement. Each step occurs at most once.
#[derive(Clone)]
pub struct Inquiry {
    charge_no: ChannelNo,
    scene: String,
    /// A seller's `app_auth_token`, or empty.
    pub token: String,
    /// Whether this attempt has paid its payment. Only then is the `agreement_no` reported.
    pub is_paid: bool,
    /// Whether the agreement is signed without a payment, so that its number is always reported.
    pub is_standalone: bool,
    cancels: bool,
    step: Step,
}

impl Inquiry {
    /// Begins a query, or a cancellation.
    pub fn new(charge_no: ChannelNo, scene: &str, cancels: bool) -> Self {
        let (scene, token) = (scene.to_owned(), String::new());
        Self {
            charge_no,
            scene,
            token,
            is_paid: false,
            is_standalone: false,
            cancels,
            step: Step::Query,
        }
    }

    pub(crate) fn is_served_by(&self, adapter: &dyn Adapter, account: &str) -> bool {
        adapter
            .downcast::<Alipay>()
            .is_some_and(|it| it.acting_account(account, &self.token).is_ok())
    }

    fn method(&self) -> &'static str {
        match self.step {
            Step::Query | Step::QueryByPayer(..) => "alipay.user.agreement.query",
            Step::FindPayer => request::QUERY,
            Step::Cancel(_) => "alipay.user.agreement.unsign",
        }
    }

    pub(crate) fn request(
        &self,
        adapter: &dyn Adapter,
        account: &str,
        now: HostTime,
    ) -> Result<HttpRequest, Unsent> {
        let mut content = terms::key(&self.charge_no, &self.scene);
        match &self.step {
            Step::Query => {}
            Step::FindPayer => content = json!({ "out_trade_no": self.charge_no.as_str() }),
            Step::QueryByPayer(name, id) => content[*name] = id.as_str().into(),
            Step::Cancel(number) => content = json!({ "agreement_no": number }),
        }
        let alipay = adapter.downcast::<Alipay>().ok_or(Unsent::NoKeys)?;
        let (keys, token) = (alipay.acting_account(account, &self.token)?, (TOKEN, &*self.token));
        request::signed(keys, self.method(), &content, &[token], now).map(request::post)
    }

    /// Verifies a response. Returns its content for [`Self::advance`], or "" if it has none.
    pub(crate) fn verify(
        &self,
        adapter: &dyn Adapter,
        account: &str,
        response: &HttpMessage<'_>,
    ) -> Result<String, String> {
        let keys = adapter.downcast::<Alipay>().and_then(|it| it.account(account).ok());
        let envelope = Envelope::parse(response.body).filter(|it| it.is_for(self.method()));
        // The body may be a proxy's error page. Returning `Err` would wrongly blame the keys.
        let Some((keys, Envelope { content, sign, serial, .. })) = keys.zip(envelope) else {
            return Ok(String::new());
        };
        keys.verify(content, sign.as_deref(), serial.as_deref())
            .map_err(|why| format!("cannot verify Alipay's response: {why}"))?;
        Ok(crate::bill::decode(content).into_owned())
    }

    /// Processes a verified response. Returns `None` if another request is needed.
    ///
    /// # Errors
    /// The response does not show the state. A cancellation may still have taken effect.
    pub fn advance(&mut self, content: &str) -> Result<Option<Agreement>, Failure> {
        let content: Value = serde_json::from_str(content).unwrap_or_default();
        let text = |name: &str| content[name].as_str().filter(|it| !it.is_empty());
        let unreadable = || Failure::Unavailable("Alipay's response is unreadable".to_owned());
        let is_other = |name| text(name).is_some_and(|it| it != self.charge_no.as_str());
        if is_other("external_agreement_no") || is_other("out_trade_no") {
            return Err(unreadable());
        }
        let code = text("code").ok_or_else(unreadable)?;
        if code != codes::DONE {
            return self
                .handle_rejection(code, codes::unprefixed(text("sub_code").unwrap_or_default()));
        }
        let state = match (&self.step, text("status")) {
            (Step::FindPayer, _) => {
                let by = |ours, theirs| Some(Step::QueryByPayer(ours, text(theirs)?.to_owned()));
                let by_user = by("alipay_user_id", "buyer_user_id");
                let step = by_user.or(by("alipay_open_id", "buyer_open_id"));
                if step.is_none() && !self.is_paid {
                    return Ok(Some(Agreement::in_state(State::Absent)));
                }
                self.step = step.ok_or_else(unreadable)?;
                return Ok(None);
            }
            (Step::Cancel(_), _) | (_, Some("UNSIGN")) => {
                return Ok(Some(Agreement::in_state(State::Ended)));
            }
            (_, Some("NORMAL")) => State::Active,
            (_, Some(_)) => State::Inactive,
            (_, None) => return Err(unreadable()),
        };
        let number = text("agreement_no").ok_or_else(unreadable)?.to_owned();
        if self.cancels {
            self.step = Step::Cancel(number);
            return Ok(None);
        }
        let next = text("next_deduct_time").and_then(|it| it.get(..10)?.parse::<Day>().ok());
        let next_date = next.map(|it| it.to_string());
        let agreement_no = (self.is_paid || self.is_standalone).then_some(number);
        Ok(Some(Agreement { agreement_no, next_date, ..Agreement::in_state(state) }))
    }

    fn handle_rejection(
        &mut self,
        code: &str,
        sub_code: &str,
    ) -> Result<Option<Agreement>, Failure> {
        let state = match (&self.step, sub_code) {
            // Without a payment, the missing trade would be mistaken for a missing agreement.
            (Step::Query, "INVALID_PARAMETER") if !self.is_standalone => {
                self.step = Step::FindPayer;
                return Ok(None);
            }
            (Step::FindPayer, "TRADE_NOT_EXIST") if !self.is_paid => State::Absent,
            (Step::Query | Step::QueryByPayer(..), "USER_AGREEMENT_NOT_EXIST") => State::Absent,
            // Alipay cannot end an inactive agreement, which may still become active later.
            (
                Step::Cancel(_),
                "USER_AGREEMENT_STATUS_NOT_NORMAL" | "USER_AGREEMENT_STATUS_IS_NOT_NORMAL",
            ) => State::Inactive,
            // The misspelling is Alipay's.
            (Step::Cancel(_), "AGREEMENT_NOT_EXIST" | "AGREEMENT_NOT_EXSIT")
            | (_, "AGREEMENT_HAS_UNSIGNED") => State::Ended,
            _ => return Err(failure(code, sub_code)),
        };
        Ok(Some(Agreement::in_state(state)))
    }
}

fn failure(code: &str, sub_code: &str) -> Failure {
    const FINAL: &str = "AUTHOREE_IS_NOT_MATCH ILLEGAL_PARAMS INVALID_PARAMETER TRADE_NOT_EXIST \
        MERCHANT_AGREEMENT_IS_NOT_EXIST MERCHANT_STATUS_IS_NOT_NORMAL \
        PRODUCT_CODE_NOT_SUPPORTED_ERROR";
    let why = format!("Alipay responded with {} {}", short_text(code), short_text(sub_code));
    let by_gateway = matches!(code, "20001" | "40001" | "40002" | "40003" | "40006");
    match by_gateway || FINAL.split(' ').any(|it| it == sub_code) {
        true => Failure::Rejected(why),
        false => Failure::Unavailable(why),
    }
}
