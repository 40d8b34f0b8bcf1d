//! Handlers that return a payment's *story*: its timeline, attempts, refunds and events.

use super::books_search;
use crate::api::{
    Explain, ExplainText, ProviderResponse, SilentLeader, StoryAttempt, percent_encode,
};
use crate::client::ClientError;
use crate::control::ControlError;
use crate::engine::settings::Owner;
use crate::shared::lists::silent_leader;
use crate::shared::request::{ApiError, ApiResult, Query, json, mch_id, out_trade_no, wait};
use crate::shared::{Context, Site};
use axum::extract::State;
use axum::http::StatusCode;
use protocol::id::{MchId, OutTradeNo};
use std::time::{Duration, Instant};

/// How long the leader may take: it may have to unpack archives.
const LEADER_TIMEOUT: Duration = Duration::from_secs(6);
/// How long the books may take for a payment's tags.
const TAGS_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the story if this site leads the payment's shard.
pub(crate) async fn explain(State(site): Site, query: Query) -> ApiResult {
    let (mch_id, out_trade_no) = parse_order(&query)?;
    site.control.check_leads(Owner::Merchant(mch_id))?;
    Ok(json(&local_story(&site, mch_id, out_trade_no).await?))
}

/// Returns the leader's story, or else this site's own with a warning that it may lag.
pub(crate) async fn story(State(site): Site, query: Query) -> ApiResult {
    let (mch_id, out_trade_no) = parse_order(&query)?;
    let silent = match site.control.check_leads(Owner::Merchant(mch_id)) {
        Ok(()) => None,
        Err(ControlError::NotLeader { leader }) => {
            let order_id = percent_encode(out_trade_no.as_str());
            let path = format!("/v1/explain?mch={mch_id}&out_trade_no={order_id}");
            match site.neighbours.get::<Explain>(leader, &path, LEADER_TIMEOUT).await {
                Ok(explain) => return Ok(json(&explain)),
                Err(ClientError::Rejected { code, .. }) if code == "not_found" => {
                    return Err(ControlError::NotFound.into());
                }
                Err(error) => Some(silent_leader(leader, &error)),
            }
        }
        Err(_) => Some(SilentLeader::no_leader()),
    };
    match (local_story(&site, mch_id, out_trade_no).await, silent) {
        // A replica that may be cut off must not report that a payment does not exist.
        (Err(rejection), Some(SilentLeader { why, .. }))
            if rejection.status == StatusCode::NOT_FOUND =>
        {
            let message = format!(
                "cannot tell whether the payment exists: the leader is unreachable ({why}); \
                 retry when a majority of the sites is up"
            );
            Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "no_leader", message))
        }
        (result, silent) => {
            let mut explain = result?;
            explain.story.silent.extend(silent);
            Ok(json(&explain))
        }
    }
}

fn parse_order(query: &Query) -> Result<(MchId, OutTradeNo), ApiError> {
    Ok((mch_id(&query.required("mch")?)?, out_trade_no(&query.required("out_trade_no")?)?))
}

/// Each site responds for itself, because a callback may arrive at any of them.
pub(crate) async fn responses(State(site): Site, query: Query) -> ApiResult {
    let (mch_id, out_trade_no) = parse_order(&query)?;
    Ok(json(&recent_responses(&site, mch_id, out_trade_no)))
}

fn recent_responses(site: &Context, mch_id: MchId, order_id: OutTradeNo) -> Vec<ProviderResponse> {
    let mut responses: Vec<ProviderResponse> = Vec::new();
    for channel in site.control.metrics().channels() {
        let remarks = channel.provider.remarks(&mch_id, &order_id).into_iter();
        responses.extend(remarks.map(|it| ProviderResponse {
            at_ms: it.at_ms,
            channel: channel.name.clone(),
            text: it.text,
        }));
    }
    responses.sort_by_key(|response| response.at_ms);
    responses
}

/// Each site responds for itself, with the skipped channels that it remembers.
pub(crate) async fn attempts(State(site): Site, query: Query) -> ApiResult {
    let (mch_id, out_trade_no) = parse_order(&query)?;
    Ok(json(&wait(site.control.attempts(mch_id, out_trade_no)).await?))
}

/// Adds the skipped channels of attempts that an earlier leader has routed.
async fn add_skips(site: &Context, explain: &mut Explain) {
    let attempts = &mut explain.story.attempts;
    if attempts.iter().all(|it| it.skipped.is_some()) {
        return;
    }
    let order_id = percent_encode(&explain.out_trade_no);
    let path = format!("/v1/attempts?mch={}&out_trade_no={order_id}", explain.mch_id);
    for response in site.neighbours.get_all(&path).await.into_iter().filter_map(|it| it.sample) {
        let theirs: Vec<StoryAttempt> = serde_json::from_value(response).unwrap_or_default();
        for (own, other) in attempts.iter_mut().zip(theirs) {
            own.skipped = own.skipped.take().or(other.skipped);
        }
    }
}

/// Builds the story from this site's engine, history, log and channels, and from the books.
async fn local_story(
    site: &Context,
    mch_id: MchId,
    order_id: OutTradeNo,
) -> Result<Explain, ApiError> {
    let mut explain = wait(site.control.explain(mch_id, order_id)).await?;
    explain.responses = recent_responses(site, mch_id, order_id);
    add_skips(site, &mut explain).await;
    if !explain.story.tags_known
        && let Some(tags) = booked_tags(site, &explain).await
    {
        explain.texts.splice(..0, tags);
        explain.story.tags_known = true;
    }
    Ok(explain)
}

/// Returns the tags in the payment's record, or `None` if the books lack them or are unavailable.
async fn booked_tags(site: &Context, explain: &Explain) -> Option<Vec<ExplainText>> {
    let when = match explain.story.finished_at_ms {
        0 => "state=open".to_owned(),
        at_ms => format!("from={at_ms}&to={}", at_ms + 1),
    };
    let Explain { mch_id, transaction_id, .. } = explain;
    let filter = format!("mch={mch_id}&transaction_id={transaction_id}&{when}");
    let records =
        books_search::search(site, &filter, Instant::now() + TAGS_TIMEOUT).await.ok()?.records;
    let tags = records.into_iter().find_map(|record| record.tags)?;
    let tag =
        |of: &str, text: &str| ExplainText { kind: "tag".into(), of: of.into(), text: text.into() };
    Some(tags.pairs().map(|(name, value)| tag(&name, &value)).collect())
}
