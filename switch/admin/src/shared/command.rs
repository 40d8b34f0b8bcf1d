//! Executes commands through the log.

use super::request::{ApiError, ApiResult, Json, json, wait};
use super::{Context, Operator, Site};
use crate::api::Done;
use crate::control::PendingReply;
use crate::engine::input::AdminCommand;
use axum::extract::{Extension, State};
use protocol::id::ShortText;
use serde::de::DeserializeOwned;

/// A request that is one command for the log.
pub(crate) trait Command {
    fn command(self) -> Result<AdminCommand, ApiError>;
}

/// Handles a request that is a single [`Command`].
pub(crate) async fn submit<T>(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<T>,
) -> ApiResult
where
    T: DeserializeOwned + Command,
{
    command(&site, operator, request.command()?).await
}

/// Runs [`execute`] and responds with its description of the effect.
pub(crate) async fn command(
    site: &Context,
    operator: ShortText,
    command: AdminCommand,
) -> ApiResult {
    Ok(json(&Done { done: execute(site, operator, command).await? }))
}

/// Executes a command through the log. Changes to merchants appear as events in the console.
pub(crate) async fn execute(
    site: &Context,
    operator: ShortText,
    command: AdminCommand,
) -> Result<String, ApiError> {
    let event = match &command {
        AdminCommand::PutMerchant { merchant, .. } => {
            Some(format!("put merchant {}", merchant.mch_id))
        }
        AdminCommand::SuspendMerchant { mch_id, suspended: true, .. } => {
            Some(format!("suspended merchant {mch_id}"))
        }
        AdminCommand::SuspendMerchant { mch_id, .. } => Some(format!("resumed merchant {mch_id}")),
        AdminCommand::ChangeLimits { mch_id, .. } => {
            Some(format!("changed the limits of merchant {mch_id}"))
        }
        AdminCommand::DrainChannel { channel, drained } => {
            let known = site.control.metrics().channel(*channel);
            let name = known.map_or_else(|| channel.to_string(), |it| it.name.clone());
            Some(format!("{} channel {name}", if *drained { "drained" } else { "undrained" }))
        }
        AdminCommand::ResumeRestore => Some("resumed payments".to_owned()),
        AdminCommand::PutAccount { kind, .. } => Some(format!("changed an account at {kind}")),
        _ => None,
    };
    let response = wait(site.control.command(operator, command)).await?;
    if let Some(event) = event {
        site.live.add_event(&event);
    }
    Ok(response)
}

pub(crate) async fn done(response: PendingReply<String>) -> ApiResult {
    Ok(json(&Done { done: wait(response).await? }))
}
