//! Lists and resends the events whose delivery was abandoned.

use crate::api::ResendRequest;
use crate::engine::GivenUpEvents;
use crate::engine::input::AdminCommand;
use crate::shared::Site;
use crate::shared::command::Command;
use crate::shared::lists::collect;
use crate::shared::request::{ApiError, ApiResult, Query, json, mch_id, wait};
use axum::extract::State;

pub(crate) async fn list(State(site): Site, query: Query) -> ApiResult {
    let merchant = query.optional("mch")?.as_deref().map(mch_id).transpose()?;
    let path =
        merchant.map_or("/v1/events".to_owned(), |mch_id| format!("/v1/events?mch={mch_id}"));
    let own = |shards, limit| wait(site.control.given_up_events(merchant, Some(shards), limit));
    Ok(json(&collect(&site, &path, merchant, query.limit()?, own).await?))
}

pub(crate) async fn part(State(site): Site, query: Query) -> ApiResult {
    let merchant = query.optional("mch")?.as_deref().map(mch_id).transpose()?;
    Ok(json(&wait(site.control.given_up_events(merchant, query.shards()?, query.limit()?)).await?))
}

impl Command for ResendRequest {
    fn command(self) -> Result<AdminCommand, ApiError> {
        let which = match self {
            ResendRequest { event_id: Some(id), mch: None, shard: None } => {
                let id = id
                    .parse()
                    .map_err(|_| ApiError::bad_request("event_id: not a valid event ID"))?;
                GivenUpEvents::One(id)
            }
            ResendRequest { event_id: None, mch: Some(mch), shard: None } => {
                GivenUpEvents::Of(mch_id(&mch)?)
            }
            ResendRequest { event_id: None, mch: None, shard: Some(shard) } => {
                GivenUpEvents::All(shard)
            }
            _ => {
                return Err(ApiError::bad_request(
                    "specify exactly one of event_id, mch and shard",
                ));
            }
        };
        Ok(AdminCommand::ResendEvents(which))
    }
}
