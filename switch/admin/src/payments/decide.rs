//! Handlers that list the payments in doubt, and commit two operators' manual decision on one.

use super::decisions::{DecisionTarget, ProposalError, Proposals, Submission};
use crate::api::{
    DecideRequest, DecisionEffect, Done, InDoubt, Proposed, QueryChannelRequest, StaffRole,
};
use crate::auth::access::Caller;
use crate::clock;
use crate::engine::input::{AdminCommand, Ruling};
use crate::engine::settings::Owner;
use crate::engine::text::Note;
use crate::shared::approvals::{PROPOSAL_TTL, Validity};
use crate::shared::command::{command, done};
use crate::shared::lists::collect;
use crate::shared::request::{
    ApiError, ApiResult, Json, Query, json, mch_id, note, out_refund_no, out_trade_no, wait,
};
use crate::shared::{Context, Operator, Site};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use protocol::id::ShortText;
use protocol::money::Amount;
use std::collections::BTreeSet;
use std::sync::{MutexGuard, PoisonError};
use std::time::Instant;

/// Handles one operator's decision. The first decision is validated too, so that no second operator
/// is asked to confirm a decision that would be rejected.
pub(crate) async fn decide(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<DecideRequest>,
) -> ApiResult {
    let Preview { target, decision, note, effect } = preview(&site, operator, &request).await?;
    let effect = effect.done;
    let verdict =
        proposals(&site).submit((target, decision), &effect, operator, note, Instant::now());
    match verdict? {
        Submission::Agreed { first, note: first_note } => {
            let agreed = decide_command(target, decision, operator, [first_note, note]);
            command(&site, first, agreed).await
        }
        Submission::Proposed => {
            let minutes = PROPOSAL_TTL.as_secs() / 60;
            let done = format!(
                "proposed by {operator}: {effect}. Another operator must send the same decision within {minutes} minutes"
            );
            Ok((StatusCode::ACCEPTED, json(&Done { done })).into_response())
        }
    }
}

/// Validates a decision as [`decide`] would, and returns its effect without proposing it. A session
/// does not learn here whether another operator has chosen differently.
pub(crate) async fn check(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    Extension(operator): Operator,
    Json(request): Json<DecideRequest>,
) -> ApiResult {
    let Preview { target, decision, effect, .. } = preview(&site, operator, &request).await?;
    if caller.session.is_none() {
        proposals(&site).check(target, decision, operator, Instant::now())?;
    }
    Ok(json(&effect))
}

/// A decision that the shard's leader would accept.
struct Preview {
    target: DecisionTarget,
    decision: Ruling,
    note: Note,
    effect: DecisionEffect,
}

async fn preview(
    site: &Context,
    operator: ShortText,
    request: &DecideRequest,
) -> Result<Preview, ApiError> {
    let target = DecisionTarget {
        mch_id: mch_id(&request.mch)?,
        out_trade_no: out_trade_no(&request.out_trade_no)?,
        out_refund_no: request.out_refund_no.as_deref().map(out_refund_no).transpose()?,
    };
    let (decision, note) = (parse_decision(request)?, note(&request.note)?);
    // Proposals are local to a site, so both operators must send theirs to the shard's leader.
    site.control.check_leads(Owner::Merchant(target.mch_id))?;
    let effect = wait(site.control.command(operator, preview_command(target, decision))).await?;
    let approval = Validity::current(site);
    proposals(site).drop_invalid(&target, |first| approval.is_valid(first.operator, first.expires));
    Ok(Preview { target, decision, note, effect: parse_effect(&effect) })
}

/// Reads the leader's preview: a line with the amount and the codes, and then the text.
fn parse_effect(preview: &str) -> DecisionEffect {
    let (head, done) = preview.split_once('\n').unwrap_or(("", preview));
    let mut words = head.split(' ');
    let moved = words.next().and_then(|it| it.parse().ok()).unwrap_or(0);
    DecisionEffect { done: done.to_owned(), codes: words.map(str::to_owned).collect(), moved }
}

impl From<ProposalError> for ApiError {
    fn from(objection: ProposalError) -> Self {
        match objection {
            ProposalError::Contradicted { first, decision } => Self::new(
                StatusCode::CONFLICT,
                "contradicted",
                format!("{first} proposed {decision}; {first} can replace that by deciding again"),
            ),
            ProposalError::Full => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "busy",
                "too many open proposals: confirm some, or wait until they expire",
            ),
        }
    }
}

/// Ignores poisoning: a panic under the lock cannot leave a partial proposal.
fn proposals(context: &Context) -> MutexGuard<'_, Proposals> {
    context.proposals.lock().unwrap_or_else(PoisonError::into_inner)
}

fn preview_command(target: DecisionTarget, decision: Ruling) -> AdminCommand {
    let DecisionTarget { mch_id, out_trade_no, out_refund_no } = target;
    AdminCommand::PreviewDecision { mch_id, out_trade_no, out_refund_no, ruling: decision }
}

fn decide_command(
    target: DecisionTarget,
    decision: Ruling,
    second: ShortText,
    notes: [Note; 2],
) -> AdminCommand {
    let DecisionTarget { mch_id, out_trade_no, out_refund_no } = target;
    AdminCommand::Decide {
        mch_id,
        out_trade_no,
        out_refund_no,
        ruling: decision,
        second,
        notes: Box::new(notes),
    }
}

fn parse_decision(request: &DecideRequest) -> Result<Ruling, ApiError> {
    let amount = request.amount.map(|minor| {
        Amount::new(minor).ok_or_else(|| {
            ApiError::bad_request(format!("amount: 1 to {} minor units", Amount::MAX))
        })
    });
    match (request.success, request.give_back, amount.transpose()?) {
        (true, false, amount) => Ok(Ruling::Moved(amount)),
        (true, true, amount) => Ok(Ruling::Refund(amount)),
        (false, false, None) => Ok(Ruling::NotMoved),
        (false, ..) => {
            Err(ApiError::bad_request("success: must be true if amount or give_back is set"))
        }
    }
}

pub(crate) async fn cluster_in_doubt(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> ApiResult {
    let own = |shards, limit| with_proposals(&site, Some(shards), limit);
    let mut list = collect(&site, "/v1/in-doubt", None, query.limit()?, own).await?;
    hide_proposals(&caller, &mut list.items);
    Ok(json(&list))
}

pub(crate) async fn in_doubt(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> ApiResult {
    let mut list = with_proposals(&site, query.shards()?, query.limit()?).await?;
    hide_proposals(&caller, &mut list);
    Ok(json(&list))
}

pub(crate) async fn query_channel(
    State(site): Site,
    Extension(operator): Operator,
    Json(QueryChannelRequest { channel }): Json<QueryChannelRequest>,
) -> ApiResult {
    done(site.control.query_channel(operator, channel)).await
}

/// Lists what is in doubt, with the open proposals. Apply [`hide_proposals`] before responding.
async fn with_proposals(
    site: &Context,
    only: Option<BTreeSet<u16>>,
    limit: usize,
) -> Result<Vec<InDoubt>, ApiError> {
    let mut list = wait(site.control.in_doubt(only, limit)).await?;
    let (approval, proposals, now) = (Validity::current(site), proposals(site), Instant::now());
    for item in &mut list {
        item.proposed = target_of(item).and_then(|target| {
            // A proposal without a refund ID also decides a refund that undoes the payment.
            let payment = DecisionTarget { out_refund_no: None, ..target };
            let proposal =
                proposals.find(&target, now).or_else(|| proposals.find(&payment, now))?;
            approval.is_valid(proposal.operator, proposal.expires).then_some(())?;
            let left_ms = proposal.expires.duration_since(now).as_millis() as u64;
            Some(Proposed {
                operator: proposal.operator.to_string(),
                decision: proposal.decision.to_string(),
                note: proposal.note.to_string(),
                until_ms: clock::now().wall_us / 1000 + left_ms,
                disputed_by: proposal.disputed_by.iter().map(ToString::to_string).collect(),
            })
        });
    }
    Ok(list)
}

/// Hides what others have proposed from a session, until its operator has made a choice too.
/// Whoever sees the first choice tends to repeat it, which defeats the four-eyes rule.
fn hide_proposals(caller: &Caller, items: &mut [InDoubt]) {
    let (name, is_operator) =
        (&caller.identity.name, caller.rights.role == Some(StaffRole::Operator));
    for proposed in items.iter_mut().filter_map(|item| item.proposed.as_mut()) {
        let has_chosen = proposed.operator == *name || proposed.disputed_by.contains(name);
        if caller.session.is_some() && !(is_operator && has_chosen) {
            proposed.decision.clear();
            proposed.note.clear();
        }
    }
}

fn target_of(item: &InDoubt) -> Option<DecisionTarget> {
    Some(DecisionTarget {
        mch_id: mch_id(&item.mch_id).ok()?,
        out_trade_no: out_trade_no(&item.out_trade_no).ok()?,
        out_refund_no: item.out_refund_no.as_deref().map(out_refund_no).transpose().ok()?,
    })
}
