//! Receives a CSV bill. It is the only request body that is a file, so it has its own limits.

use super::{FILE_BYTES_MAX, bill_id, require_here, with_store};
use crate::control::ControlError;
use crate::finance::books::no_books;
use crate::shared::Site;
use crate::shared::request::{Query, Refusal, Routed, json, read_body_within};
use axum::body::{Body, Bytes};
use axum::extract::{Extension, State};
use protocol::id::ShortText;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

pub(crate) const PATH: &str = "/v1/bills/upload";
/// The port may close a connection 60 seconds after its last request began.
const TIMEOUT: Duration = Duration::from_secs(50);
const TURN_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes uploads wait for their turn, because each is held in memory.
pub(crate) async fn turn(path: &str) -> Result<Option<SemaphorePermit<'static>>, ControlError> {
    static TURNS: Semaphore = Semaphore::const_new(2);
    if path != PATH {
        return Ok(None);
    }
    let turn = tokio::time::timeout(TURN_TIMEOUT, TURNS.acquire()).await;
    turn.map(Result::ok).map_err(|_| ControlError::Busy)
}

pub(crate) async fn read(body: Body) -> Result<Bytes, Refusal> {
    read_body_within(body, FILE_BYTES_MAX, TIMEOUT).await
}

pub(crate) async fn upload(
    State(site): Site,
    Extension(operator): Extension<ShortText>,
    query: Query,
    body: Body,
) -> Routed {
    // A client that is still sending would see a reset instead of an error or a redirect.
    let (file, id) = (read(body).await?, bill_id(&query)?);
    require_here(&site, id.site)?;
    site.control.books().ok_or_else(no_books)?;
    let name = format!("{} of {}", id.account, id.day);
    let run = with_store(&site, move |store| store.upload(id, &file)).await?;
    tracing::info!("{operator} uploaded the bill {name}");
    Ok(json(&run))
}
