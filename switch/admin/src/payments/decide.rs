//! Handlers that take two operators' decision about money to the log, and that list the payments in
//! doubt.

use super::decisions::{DecisionTarget, Objection, Proposals, Verdict};
use crate::api::{AskRequest, DecideRequest, Done, InDoubt, Proposed, StaffRole};
use crate::auth::access::Caller;
use crate::clock;
use crate::engine::input::{AdminCommand, Ruling};
use crate::engine::settings::Owner;
use crate::engine::text::Note;
use crate::shared::approvals::{Moment, PROPOSAL_LIFE};
use crate::shared::command::{command, done};
use crate::shared::lists::collect;
use crate::shared::request::{
    Json, Query, Refusal, Routed, json, mch_id, note, out_refund_no, out_trade_no, wait,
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
/// is asked to confirm a decision that would be refused.
pub(crate) async fn decide(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<DecideRequest>,
) -> Routed {
    let Weighed { matter, word, note, outlook } = weigh(&site, operator, &request).await?;
    let verdict = proposals(&site).say((matter, word), &outlook, (operator, note), Instant::now());
    match verdict? {
        Verdict::Agreed { first, note: first_note } => {
            let decided = decided(matter, word, operator, [first_note, note]);
            command(&site, first, decided).await
        }
        Verdict::Proposed => {
            let minutes = PROPOSAL_LIFE.as_secs() / 60;
            // Consoles up to 0.3.0 recognise a proposal by its first two words.
            let done = format!(
                "proposed by {operator}: {outlook}. Another operator must send the same decision within {minutes} minutes"
            );
            Ok((StatusCode::ACCEPTED, json(&Done { done })).into_response())
        }
    }
}

/// Refuses what [`decide`] would refuse, and else tells the decision's effect. It proposes and
/// decides nothing. A session does not learn here whether another operator has chosen otherwise.
pub(crate) async fn check(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    Extension(operator): Operator,
    Json(request): Json<DecideRequest>,
) -> Routed {
    let Weighed { matter, word, outlook, .. } = weigh(&site, operator, &request).await?;
    if caller.session.is_none() {
        proposals(&site).check((matter, word), operator, Instant::now())?;
    }
    Ok(json(&Done { done: outlook }))
}

/// A decision that the shard's leader would accept.
struct Weighed {
    matter: DecisionTarget,
    word: Ruling,
    note: Note,
    /// The effect that it would have.
    outlook: String,
}

async fn weigh(
    site: &Context,
    operator: ShortText,
    request: &DecideRequest,
) -> Result<Weighed, Refusal> {
    let matter = DecisionTarget {
        mch_id: mch_id(&request.mch)?,
        out_trade_no: out_trade_no(&request.out_trade_no)?,
        out_refund_no: request.out_refund_no.as_deref().map(out_refund_no).transpose()?,
    };
    let (word, note) = (word(request)?, note(&request.note)?);
    // Proposals are local to a site, so both operators must send theirs to the shard's leader.
    site.control.check_leads(Owner::Merchant(matter.mch_id))?;
    let outlook = wait(site.control.command(operator, weighed(matter, word, note))).await?;
    let moment = Moment::at(site);
    proposals(site).review(&matter, |first| moment.counts(first.operator, first.expires));
    Ok(Weighed { matter, word, note, outlook })
}

impl From<Objection> for Refusal {
    fn from(objection: Objection) -> Self {
        match objection {
            Objection::Contradicted { first, word } => Self::new(
                StatusCode::CONFLICT,
                "contradicted",
                format!("{first} proposed {word}; {first} can replace that by deciding again"),
            ),
            Objection::Full => Self::new(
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

fn weighed(matter: DecisionTarget, word: Ruling, note: Note) -> AdminCommand {
    let DecisionTarget { mch_id, out_trade_no, out_refund_no } = matter;
    AdminCommand::PreviewDecision { mch_id, out_trade_no, out_refund_no, ruling: word, note }
}

fn decided(
    matter: DecisionTarget,
    word: Ruling,
    second: ShortText,
    notes: [Note; 2],
) -> AdminCommand {
    let DecisionTarget { mch_id, out_trade_no, out_refund_no } = matter;
    AdminCommand::Decide {
        mch_id,
        out_trade_no,
        out_refund_no,
        ruling: word,
        second,
        notes: Box::new(notes),
    }
}

fn word(request: &DecideRequest) -> Result<Ruling, Refusal> {
    let amount = request.amount.map(|minor| {
        Amount::new(minor).ok_or_else(|| {
            Refusal::bad_request(format!("amount: 1 to {} minor units", Amount::MAX))
        })
    });
    match (request.success, request.give_back, amount.transpose()?) {
        (true, false, amount) => Ok(Ruling::Moved(amount)),
        (true, true, amount) => Ok(Ruling::Refund(amount)),
        (false, false, None) => Ok(Ruling::NotMoved),
        (false, ..) => {
            Err(Refusal::bad_request("success: must be true if amount or give_back is set"))
        }
    }
}

pub(crate) async fn cluster_in_doubt(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Routed {
    let own = |shards, limit| with_proposals(&site, Some(shards), limit);
    let mut list = collect(&site, ("/v1/in-doubt", None), query.limit()?, own).await?;
    veil(&caller, &mut list.items);
    Ok(json(&list))
}

pub(crate) async fn in_doubt(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Routed {
    let mut list = with_proposals(&site, query.shards()?, query.limit()?).await?;
    veil(&caller, &mut list);
    Ok(json(&list))
}

pub(crate) async fn ask(
    State(site): Site,
    Extension(operator): Operator,
    Json(AskRequest { channel }): Json<AskRequest>,
) -> Routed {
    done(site.control.ask_channel(operator, channel)).await
}

/// The payments and refunds in doubt, each with its open proposal. An answer needs [`veil`].
async fn with_proposals(
    site: &Context,
    only: Option<BTreeSet<u16>>,
    limit: usize,
) -> Result<Vec<InDoubt>, Refusal> {
    let mut list = wait(site.control.in_doubt(only, limit)).await?;
    let (moment, proposals, now) = (Moment::at(site), proposals(site), Instant::now());
    for item in &mut list {
        item.proposed = target_of(item).and_then(|matter| {
            // A proposal without a refund number also decides a refund that undoes the payment.
            let payment = DecisionTarget { out_refund_no: None, ..matter };
            let proposal =
                proposals.about(&matter, now).or_else(|| proposals.about(&payment, now))?;
            moment.counts(proposal.operator, proposal.expires).then_some(())?;
            let left_ms = proposal.expires.duration_since(now).as_millis() as u64;
            Some(Proposed {
                operator: proposal.operator.to_string(),
                word: proposal.word.to_string(),
                note: proposal.note.to_string(),
                until_ms: clock::now().wall_us / 1000 + left_ms,
                disputed_by: proposal.disputed_by.iter().map(ToString::to_string).collect(),
            })
        });
    }
    Ok(list)
}

/// Hides what others have proposed from a session, until its operator has made a choice too.
/// Whoever sees the first choice tends to repeat it, and then only two eyes have looked.
fn veil(caller: &Caller, items: &mut [InDoubt]) {
    let (name, is_operator) =
        (&caller.identity.name, caller.rights.role == Some(StaffRole::Operator));
    for proposed in items.iter_mut().filter_map(|item| item.proposed.as_mut()) {
        let has_chosen = proposed.operator == *name || proposed.disputed_by.contains(name);
        if caller.session.is_some() && !(is_operator && has_chosen) {
            proposed.word.clear();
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
