//! Records external refunds: money that was returned without a request to payswitch, such as a
//! chargeback. A record cannot be undone, so it takes two operators.

use crate::api::{Done, MerchantEventsRequest, ReturnedRequest};
use crate::engine::input::AdminCommand;
use crate::engine::settings::{Change, Kind, Owner};
use crate::engine::text::Note;
use crate::engine::{EXTERNAL_REFUND_EVENTS, ExternalRefund, ExternalRefundInput};
use crate::shared::approvals::{Approvals, Validity, in_effect, pending};
use crate::shared::request::{
    ApiError, ApiResult, Json, json, mch_id, note, out_refund_no, out_trade_no, wait,
};
use crate::shared::{Operator, Site, settings};
use axum::extract::{Extension, State};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::money::Amount;

pub(crate) type ExternalRefundApprovals = Approvals<(MchId, OutTradeNo), Claim>;

/// One operator's request, and the effect that it had at the time.
#[derive(Clone)]
pub(crate) struct Claim {
    refund: ExternalRefund,
    effect: String,
    note: Note,
}

impl PartialEq for Claim {
    /// Ignores the note, because each operator has their own evidence.
    fn eq(&self, other: &Self) -> bool {
        self.refund == other.refund && self.effect == other.effect
    }
}

pub(crate) async fn record(
    State(site): Site,
    Extension(operator): Operator,
    Json(body): Json<ReturnedRequest>,
) -> ApiResult {
    let (request, note) = (parse(&body)?, note(&body.note)?);
    // Proposals are local to a site, so both operators must reach the leader.
    site.control.check_leads(Owner::Merchant(request.mch_id))?;
    let effect =
        wait(site.control.command(operator, AdminCommand::ExternalRefund(Box::new(request))))
            .await?;
    let (open, now) = (&site.returned_approvals, Validity::current(&site));
    let payment = (request.mch_id, request.out_trade_no);
    let claim = Claim { refund: request.refund, effect: effect.clone(), note };
    let Some(first) = open.confirm((payment, claim), operator, &now)? else {
        return Ok(pending(&effect));
    };
    let confirmation = Some((operator, [first.change.note, note]));
    let command =
        AdminCommand::ExternalRefund(Box::new(ExternalRefundInput { confirmation, ..request }));
    Ok(in_effect(wait(site.control.command(first.operator, command)).await?))
}

fn parse(body: &ReturnedRequest) -> Result<ExternalRefundInput, ApiError> {
    let total = Amount::new(body.total)
        .ok_or_else(|| ApiError::bad_request(format!("total: 1 to {} minor units", Amount::MAX)))?;
    let refund = match (&*body.origin, &body.out_refund_no) {
        ("PROVIDER", None) => ExternalRefund::Provider(total),
        ("CHARGEBACK", None) => ExternalRefund::Chargeback(total),
        ("LOST", Some(id)) => ExternalRefund::Lost(out_refund_no(id)?, total),
        _ => {
            let expected =
                "origin: expected PROVIDER or CHARGEBACK without a refund ID, or LOST with one";
            return Err(ApiError::bad_request(expected));
        }
    };
    let (mch_id, out_trade_no) = (mch_id(&body.mch)?, out_trade_no(&body.out_trade_no)?);
    Ok(ExternalRefundInput { mch_id, out_trade_no, refund, confirmation: None })
}

pub(crate) async fn events(
    State(site): Site,
    Extension(operator): Operator,
    Json(MerchantEventsRequest { mch, external_refunds }): Json<MerchantEventsRequest>,
) -> ApiResult {
    let (owner, operators) = (Owner::Merchant(mch_id(&mch)?), [operator, ShortText::EMPTY]);
    settings::update(&site, operators, owner, |_| Ok(vec![events_change(external_refunds)]))
        .await?;
    let state = if external_refunds { "on" } else { "off" };
    Ok(json(&Done { done: format!("events for external refunds of {mch} are {state}") }))
}

fn events_change(is_on: bool) -> Change {
    match is_on {
        true => Change::set(Kind::Policy, EXTERNAL_REFUND_EVENTS, "on", b""),
        false => Change::remove(Kind::Policy, EXTERNAL_REFUND_EVENTS),
    }
}
