//! Requests about a payer's agreement. Only an HTTP API server can relay a merchant's, because
//! staff must not see an agreement number that can be charged.

pub(crate) mod staff;

use super::shops::RateLimiter;
use crate::api::{AgreementCommand, OfferTerms};
use crate::channel::agreement::{Agreement, Failure, SCENE_RULE, provider_of};
use crate::channel::signing::{Form, Terms};
use crate::channel::{is_account, wechatpay};
use crate::control::ControlError;
use crate::engine::RejectKind;
use crate::shared::Context;
use crate::shared::request::{self, ApiError, ApiResult, json, wait};
use axum::http::StatusCode;
use protocol::id::{MchId, OutTradeNo};
use protocol::money::Amount;
use std::time::Instant;

/// A validated request.
pub struct AgreementRequest {
    /// The merchant.
    pub mch_id: MchId,
    /// The order ID of the payment that was to sign the agreement, or else its signing ID.
    pub id: OutTradeNo,
    /// How the agreement is signed.
    pub source: Source,
    /// The agreement's `sign_scene` at Alipay, or its plan at WeChat Pay.
    pub scene: String,
    /// The kind of provider that has such scenes.
    pub kind: &'static str,
    /// What to do.
    pub action: Action,
}

/// How an agreement is signed.
pub enum Source {
    /// With a payment.
    Payment,
    /// Without a payment.
    Standalone {
        /// The account at which it was offered, or `None` for the merchant's current one.
        account: Option<String>,
    },
}

/// What a request does with an agreement.
pub enum Action {
    /// Queries it.
    Query,
    /// Ends it.
    Cancel,
    /// Has WeChat Pay notify the payer of a charge of at most this amount.
    Remind(Amount),
    /// Queries it, and adds an offer if the payer can still sign.
    Offer(Terms),
}

/// The provider's response.
pub type AgreementResult = Result<Agreement, Failure>;

/// Each action has its own limit, so that polling cannot use up the allowance for cancellations.
#[derive(Default)]
pub(crate) struct Rates([RateLimiter; 4]);

impl Rates {
    fn take(&self, mch_id: MchId, action: &Action, now: Instant) -> Result<(), ApiError> {
        let at = match action {
            Action::Query => 0,
            Action::Cancel => 1,
            Action::Remind(_) => 2,
            Action::Offer(_) => 3,
        };
        self.0[at].take_agreement(mch_id, now)
    }
}

impl AgreementRequest {
    fn new(mch_id: MchId, mut command: AgreementCommand) -> Result<Self, ApiError> {
        let action = action(&mut command)?;
        let AgreementCommand { out_trade_no, signing_id, account, sign_scene, .. } = command;
        let scene = match &action {
            Action::Offer(terms) => terms.check().map_err(ApiError::bad_request)?.to_owned(),
            _ => sign_scene,
        };
        let kind = provider_of(&scene)
            .ok_or_else(|| ApiError::bad_request(format!("sign_scene: {SCENE_RULE}")))?;
        if matches!(action, Action::Remind(_)) && kind != wechatpay::PROVIDER.kind {
            return Err(ApiError::bad_request("sign_scene: only WeChat Pay's plans have notices"));
        }
        if account.as_ref().is_some_and(|it| !is_account(kind, it)) {
            return Err(ApiError::bad_request(format!("account: expected an account at {kind}")));
        }
        let (id, source) = match (out_trade_no, signing_id, account) {
            (Some(id), None, None) => (request::out_trade_no(&id)?, Source::Payment),
            (None, Some(id), account) => (parse_signing_id(&id)?, Source::Standalone { account }),
            _ => {
                let why = "expected either out_trade_no, or signing_id with an optional account";
                return Err(ApiError::bad_request(why));
            }
        };
        Ok(Self { mch_id, id, source, scene, kind, action })
    }

    async fn send(self, site: &Context) -> Result<Agreement, ApiError> {
        wait(site.control.agreement(self)).await?.map_err(|it| match it {
            Failure::Rejected(why) => ControlError::Failed(why).into(),
            Failure::Invalid(why) => ApiError::bad_request(why),
            Failure::Unavailable(why) => {
                ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "channel_unavailable", why)
            }
        })
    }
}

fn action(command: &mut AgreementCommand) -> Result<Action, ApiError> {
    match (command.cancel, command.reminder, command.offer.take()) {
        (false, None, None) => Ok(Action::Query),
        (true, None, None) => Ok(Action::Cancel),
        (false, Some(minor), None) => Amount::new(minor)
            .map(Action::Remind)
            .ok_or_else(|| ApiError::bad_request("amount: is out of range")),
        // An offer is always for the current account.
        (false, None, Some(OfferTerms { miniprogram, tags, appid, outerid }))
            if command.signing_id.is_some() && command.account.is_none() =>
        {
            let form = if miniprogram { Form::MiniProgram } else { Form::Page };
            Ok(Action::Offer(Terms { form, tags, appid, outerid }))
        }
        _ => Err(ApiError::bad_request("the command's fields exclude each other")),
    }
}

fn parse_signing_id(text: &str) -> Result<OutTradeNo, ApiError> {
    OutTradeNo::parse(text.as_bytes()).map_err(|_| {
        ApiError::bad_request("signing_id: expected 1 to 32 characters of 0-9 A-Z a-z _ - | *")
    })
}

/// Executes a merchant's command.
pub(super) async fn execute(site: &Context, mch_id: MchId, command: AgreementCommand) -> ApiResult {
    let request = AgreementRequest::new(mch_id, command)?;
    site.agreement_rates.take(mch_id, &request.action, Instant::now())?;
    if matches!(request.action, Action::Offer(_))
        && !wait(site.control.merchant(mch_id)).await?.status_now().allows_payments()
    {
        let why = "only an active merchant can offer agreements";
        return Err(ApiError::new(StatusCode::FORBIDDEN, "merchant_inactive", why));
    }
    let id = request.id.as_str();
    let names = match request.source {
        Source::Payment => vec![("out_trade_no", id.to_owned())],
        Source::Standalone { .. } => {
            vec![("signing_id", id.to_owned()), ("sign_scene", request.scene.clone())]
        }
    };
    let agreement = match request.send(site).await {
        // The HTTP API server has just found the payment, so only a new leader can lack it.
        Err(error) if error.has_reason(RejectKind::NoPayment) => Err(ControlError::NoLeader.into()),
        result => result,
    };
    let mut response = serde_json::json!(agreement?);
    response["mch_id"] = mch_id.as_str().into();
    names.into_iter().for_each(|(name, value)| response[name] = value.into());
    Ok(json(&response))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn polling_an_agreement_leaves_the_allowances_for_other_actions() {
        let (rates, start, mch_id) =
            (Rates::default(), Instant::now(), MchId::parse(b"M1").unwrap());
        let flood = |action: Action, seconds| {
            let now = start + Duration::from_secs(seconds);
            (0..100).filter(|_| rates.take(mch_id, &action, now).is_ok()).count()
        };
        let terms =
            Terms { form: Form::Page, tags: Default::default(), appid: None, outerid: None };
        let remind = Action::Remind(Amount::new(1).unwrap());
        for action in [Action::Query, Action::Cancel, remind, Action::Offer(terms)] {
            assert_eq!(flood(action, 0), 60);
        }
        assert_eq!(flood(Action::Query, 1), 5);
    }
}
