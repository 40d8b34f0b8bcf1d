//! Receives a CSV bill. It is the only request body that is a file, so it has its own limits.

use super::{
    BillError, BillSearch, FILE_BYTES_MAX, bill_id, list_all_sites, require_here, with_store,
};
use crate::api::{BillDay, BillId, LIST_ITEMS_MAX, SiteState};
use crate::control::ControlError;
use crate::engine::RejectKind;
use crate::finance::books::no_books;
use crate::shared::request::{ApiError, ApiResult, Query, json, read_body_within};
use crate::shared::{Context, Site};
use axum::body::{Body, Bytes};
use axum::extract::{Extension, State};
use protocol::id::ShortText;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

pub(crate) const PATH: &str = "/v1/bills/upload";
/// The server may close a connection 60 seconds after its last request began.
const TIMEOUT: Duration = Duration::from_secs(50);
const PERMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits the number of concurrent uploads, because each is held in memory.
pub(crate) async fn permit(path: &str) -> Result<Option<SemaphorePermit<'static>>, ControlError> {
    static PERMITS: Semaphore = Semaphore::const_new(2);
    if path != PATH {
        return Ok(None);
    }
    let acquired = tokio::time::timeout(PERMIT_TIMEOUT, PERMITS.acquire()).await;
    acquired.map(Result::ok).map_err(|_| ControlError::Busy)
}

pub(crate) async fn read(body: Body) -> Result<Bytes, ApiError> {
    read_body_within(body, FILE_BYTES_MAX, TIMEOUT).await
}

pub(crate) async fn upload(
    State(site): Site,
    Extension(operator): Extension<ShortText>,
    query: Query,
    body: Body,
) -> ApiResult {
    // A client that is still sending would see a reset instead of an error or a redirect.
    let (file, id) = (read(body).await?, bill_id(&query)?);
    require_here(&site, id.site)?;
    site.control.books().ok_or_else(no_books)?;
    check_reconciles_here(&site, &id).await?;
    let name = format!("{} of {}", id.account, id.day);
    let run = with_store(&site, move |store| store.upload(id, &file, operator.as_str())).await?;
    tracing::info!("{operator} uploaded the bill {name}");
    Ok(json(&run))
}

/// A second site would begin its own results, and report the first one's days as overdue.
async fn check_reconciles_here(site: &Arc<Context>, id: &BillId) -> Result<(), BillError> {
    let account = &id.account;
    let search = BillSearch { account: account.clone(), day: None, limit: LIST_ITEMS_MAX };
    let is_same = |it: &&BillDay| it.id.provider == id.provider && it.id.account == *account;
    let own = search.clone();
    if with_store(site, move |store| Ok(store.list(&own))).await?.days.iter().any(|it| is_same(&it))
    {
        return Ok(());
    }
    let (all, sites) = (list_all_sites(site, search).await?, site.control.status().sites);
    if let Some(holder) = all.days.iter().find(is_same).map(|it| it.id.site) {
        let why = format!("site {holder} reconciles {account}: upload the bill there");
        return Err(RejectKind::BillInvalid.because(why).into());
    }
    let is_witness = |id| sites.iter().any(|it| it.site == id && it.state == SiteState::Witness);
    match all.silent.iter().find(|it| !is_witness(it.site)) {
        None => Ok(()),
        Some(silent) => Err(BillError::Unavailable(format!(
            "site {} may have the earlier bills of {account}, but does not respond: upload this \
             one when it is back",
            silent.site
        ))),
    }
}
