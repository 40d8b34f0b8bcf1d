//! Handlers that tell a payment's story.

use super::books_search;
use crate::api::{Explain, ExplainText, ServiceAnswer, SilentLeader, StoryAttempt, percent_encode};
use crate::client::ClientError;
use crate::control::ControlError;
use crate::engine::settings::Owner;
use crate::shared::lists::silent;
use crate::shared::request::{Query, Refusal, Routed, json, mch_id, out_trade_no, wait};
use crate::shared::{Context, Site};
use axum::extract::State;
use axum::http::StatusCode;
use protocol::id::{MchId, OutTradeNo};
use std::time::{Duration, Instant};

/// How long the leader may take: it may have to unpack archives.
const LEADER_MAX: Duration = Duration::from_secs(6);
/// How long the books may take for a payment's tags.
const TAGS_MAX: Duration = Duration::from_secs(2);

/// Only the leader answers.
pub(crate) async fn explain(State(site): Site, query: Query) -> Routed {
    let (mch_id, out_trade_no) = names(&query)?;
    site.control.check_leads(Owner::Merchant(mch_id))?;
    Ok(json(&told(&site, mch_id, out_trade_no).await?))
}

/// Any site answers: with the leader's story, or else with its own and the remark that it may lag.
pub(crate) async fn story(State(site): Site, query: Query) -> Routed {
    let (mch_id, out_trade_no) = names(&query)?;
    let silent = match site.control.check_leads(Owner::Merchant(mch_id)) {
        Ok(()) => None,
        Err(ControlError::NotLeader { leader }) => {
            let number = percent_encode(out_trade_no.as_str());
            let path = format!("/v1/explain?mch={mch_id}&out_trade_no={number}");
            match site.neighbours.get::<Explain>(leader, &path, LEADER_MAX).await {
                Ok(explain) => return Ok(json(&explain)),
                Err(ClientError::Refused { code, .. }) if code == "not_found" => {
                    return Err(ControlError::NotFound.into());
                }
                Err(error) => Some(silent(leader, &error)),
            }
        }
        Err(_) => Some(SilentLeader::none()),
    };
    match (told(&site, mch_id, out_trade_no).await, silent) {
        // A copy that may be cut off must not say that a payment never came.
        (Err(refusal), Some(SilentLeader { why, earlier_version: false, .. }))
            if refusal.status == StatusCode::NOT_FOUND =>
        {
            let message = format!(
                "cannot tell whether the payment exists: the leader is unreachable ({why}); \
                 retry when a majority of the sites is up"
            );
            Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "no_leader", message))
        }
        (told, silent) => {
            let mut explain = told?;
            explain.story.silent.extend(silent);
            Ok(json(&explain))
        }
    }
}

fn names(query: &Query) -> Result<(MchId, OutTradeNo), Refusal> {
    Ok((mch_id(&query.required("mch")?)?, out_trade_no(&query.required("out_trade_no")?)?))
}

/// Each site responds for itself, because a callback may arrive at any of them.
pub(crate) async fn answers(State(site): Site, query: Query) -> Routed {
    let (mch_id, out_trade_no) = names(&query)?;
    Ok(json(&kept_answers(&site, mch_id, out_trade_no)))
}

fn kept_answers(site: &Context, mch_id: MchId, number: OutTradeNo) -> Vec<ServiceAnswer> {
    let mut answers: Vec<ServiceAnswer> = Vec::new();
    for channel in site.control.metrics().channels() {
        let remarks = channel.service.remarks(&mch_id, &number).into_iter();
        answers.extend(remarks.map(|it| ServiceAnswer {
            at_ms: it.at_ms,
            channel: channel.name.clone(),
            text: it.text,
        }));
    }
    answers.sort_by_key(|answer| answer.at_ms);
    answers
}

/// Each site responds for itself, with the skipped channels that it remembers.
pub(crate) async fn attempts(State(site): Site, query: Query) -> Routed {
    let (mch_id, out_trade_no) = names(&query)?;
    Ok(json(&wait(site.control.attempts(mch_id, out_trade_no)).await?))
}

/// Adds the skipped channels of attempts that an earlier leader has routed.
async fn add_skips(site: &Context, explain: &mut Explain) {
    let attempts = &mut explain.story.attempts;
    if attempts.iter().all(|it| it.skipped.is_some()) {
        return;
    }
    let number = percent_encode(&explain.out_trade_no);
    let path = format!("/v1/attempts?mch={}&out_trade_no={number}", explain.mch_id);
    for response in site.neighbours.ask(&path).await.into_iter().filter_map(|it| it.sample) {
        let theirs: Vec<StoryAttempt> = serde_json::from_value(response).unwrap_or_default();
        for (own, other) in attempts.iter_mut().zip(theirs) {
            own.skipped = own.skipped.take().or(other.skipped);
        }
    }
}

/// What this site knows: from engine, history and log, from its links, and from the books.
async fn told(site: &Context, mch_id: MchId, number: OutTradeNo) -> Result<Explain, Refusal> {
    let mut explain = wait(site.control.explain(mch_id, number)).await?;
    explain.answers = kept_answers(site, mch_id, number);
    add_skips(site, &mut explain).await;
    if !explain.story.tags_known
        && let Some(tags) = booked_tags(site, &explain).await
    {
        explain.texts.splice(..0, tags);
        explain.story.tags_known = true;
    }
    Ok(explain)
}

/// The tags in the payment's line. `None`: the books do not have them either, or do not answer.
async fn booked_tags(site: &Context, explain: &Explain) -> Option<Vec<ExplainText>> {
    let when = match explain.story.finished_at_ms {
        0 => "state=open".to_owned(),
        at_ms => format!("from={at_ms}&to={}", at_ms + 1),
    };
    let Explain { mch_id, transaction_id, .. } = explain;
    let filter = format!("mch={mch_id}&transaction_id={transaction_id}&{when}");
    let lines = books_search::search(site, &filter, Instant::now() + TAGS_MAX).await.ok()?.lines;
    let tags = lines.into_iter().find_map(|line| line.tags)?;
    let tag =
        |of: &str, text: &str| ExplainText { kind: "tag".into(), of: of.into(), text: text.into() };
    Some(tags.pairs().map(|(name, value)| tag(&name, &value)).collect())
}
