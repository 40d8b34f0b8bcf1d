//! Staff query an agreement, and operators end it. One operator suffices, because the merchant
//! could request the same and no money moves.

use super::AgreementRequest;
use crate::api::{AgreementCommand, AgreementView, StaffAgreementRequest};
use crate::engine::RejectKind;
use crate::engine::settings::{Change, Kind, Owner};
use crate::shared::request::{ApiError, ApiResult, Json, Query, json, mch_id};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use protocol::id::ShortText;
use std::time::Instant;

/// The name of the [`Kind::Policy`] setting that holds the latest request, for the audit trail.
const CANCELLATION: &str = "agreement-cancellation";

pub(crate) async fn show(State(site): Site, query: Query) -> ApiResult {
    let named = StaffAgreementRequest {
        mch: query.required("mch")?,
        sign_scene: query.required("sign_scene")?,
        out_trade_no: query.optional("out_trade_no")?,
        signing_id: query.optional("signing_id")?,
        account: query.optional("account")?,
    };
    let request = validate(named, false)?;
    site.staff_agreement_rates.take(request.mch_id, &request.action, Instant::now())?;
    settings::read_at_leader(&site, Owner::Merchant(request.mch_id)).await?;
    view(&site, request).await
}

pub(crate) async fn cancel(
    State(site): Site,
    Extension(operator): Operator,
    Json(named): Json<StaffAgreementRequest>,
) -> ApiResult {
    let record =
        Change::set(Kind::Policy, CANCELLATION, &serde_json::json!(named).to_string(), b"");
    let request = validate(named, true)?;
    // The record comes first, so that a crash cannot end an agreement without a trace.
    let (operators, owner) = ([operator, ShortText::EMPTY], Owner::Merchant(request.mch_id));
    settings::update(&site, operators, owner, |_| Ok(vec![record.clone()])).await?;
    view(&site, request).await
}

fn validate(named: StaffAgreementRequest, cancel: bool) -> Result<AgreementRequest, ApiError> {
    let StaffAgreementRequest { mch, sign_scene, out_trade_no, signing_id, account } = named;
    let (reminder, offer) = (None, None);
    let command =
        AgreementCommand { out_trade_no, signing_id, account, sign_scene, cancel, reminder, offer };
    AgreementRequest::new(mch_id(&mch)?, command)
}

/// Executes the request. The view has no field for the agreement's number.
async fn view(site: &Context, request: AgreementRequest) -> ApiResult {
    let agreement = serde_json::json!(request.send(site).await?);
    let view: AgreementView =
        serde_json::from_value(agreement).map_err(|_| RejectKind::Internal)?;
    Ok(json(&view))
}
