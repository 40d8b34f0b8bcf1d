//! Staff close, capture and finish payments, close links, and resend events. One person suffices,
//! because the merchant could request the same and no money goes to a new account.

use crate::api::{
    Done, PaymentActionRequest, ResendEventRequest, StaffCaptureRequest, StaffCloseLinkRequest,
};
use crate::engine::input::AdminCommand;
use crate::engine::{Action, RejectKind, StaffAction};
use crate::shared::command::{Command, command, execute};
use crate::shared::request::{
    ApiError, ApiResult, Json, currency, json, mch_id, out_refund_no, out_trade_no,
};
use crate::shared::{Operator, Site};
use axum::extract::{Extension, State};
use protocol::id::OutTradeNo;
use protocol::money::Amount;

fn act(mch: &str, id: &str, action: Action) -> Result<AdminCommand, ApiError> {
    let request = StaffAction { mch_id: mch_id(mch)?, out_trade_no: out_trade_no(id)?, action };
    Ok(AdminCommand::Act(Box::new(request)))
}

pub(crate) async fn close(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<PaymentActionRequest>,
) -> ApiResult {
    command(&site, operator, act(&request.mch, &request.out_trade_no, Action::Close)?).await
}

pub(crate) async fn finish(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<PaymentActionRequest>,
) -> ApiResult {
    command(&site, operator, act(&request.mch, &request.out_trade_no, Action::Finish)?).await
}

impl Command for StaffCaptureRequest {
    fn command(self) -> Result<AdminCommand, ApiError> {
        let amount = Amount::new(self.amount).ok_or_else(|| {
            ApiError::bad_request(format!("amount: expected 1 to {} minor units", Amount::MAX))
        })?;
        act(&self.mch, &self.out_trade_no, Action::Capture(amount, currency(&self.currency)?))
    }
}

impl Command for ResendEventRequest {
    fn command(self) -> Result<AdminCommand, ApiError> {
        let refund = self.out_refund_no.as_deref().map(out_refund_no).transpose()?;
        act(
            &self.mch,
            &self.out_trade_no,
            Action::Resend { refund, allows_new_id: self.allow_new_id },
        )
    }
}

/// Closes a payment link as the merchant's request does: its tries (payments) in order, then the
/// link at the first unused try. Each step is its own command, because it may need the history.
pub(crate) async fn close_link(
    State(site): Site,
    Extension(operator): Operator,
    Json(StaffCloseLinkRequest { mch, id }): Json<StaffCloseLinkRequest>,
) -> ApiResult {
    OutTradeNo::parse(id.as_bytes()).map_err(|_| RejectKind::NoLink)?;
    execute(&site, operator, act(&mch, &id, Action::CheckLink)?).await?;
    let mut open = "any open payment is being closed".to_owned();
    for ordinal in 1..=9 {
        let order = format!("{id}*{ordinal}");
        match execute(&site, operator, act(&mch, &order, Action::CloseLink)?).await {
            Ok(_) => break,
            Err(rejection) if rejection.has_reason(RejectKind::TryExists) => {}
            Err(rejection) => return Err(rejection),
        }
        match execute(&site, operator, act(&mch, &order, Action::Close)?).await {
            Ok(_) => {}
            Err(rejection) if rejection.has_reason(RejectKind::NeedsDecision) => {
                open = format!("two operators must decide order {order} manually")
            }
            Err(mut rejection) => {
                rejection.message = format!("order {order}: {}", rejection.message);
                return Err(rejection);
            }
        }
    }
    let done = format!("link {id} accepts no new payment, and {open}");
    Ok(json(&Done { done }))
}
