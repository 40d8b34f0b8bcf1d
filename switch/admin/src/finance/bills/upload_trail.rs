//! Copies the sites' uploads of bills into the change history.
//!
//! Only the leader of shard 0 can write there, and other sites cannot command it, so it polls them.
//! Each site's latest upload stays in a setting, from which the next leader continues.

use super::{BillError, fetch, with_store};
use crate::api::{BillUpload, SiteState};
use crate::engine::settings::{Change, Kind, Owner, Settings};
use crate::shared::request::{ApiError, ApiResult, Query, json};
use crate::shared::{Context, Site, settings};
use axum::extract::State;
use protocol::id::ShortText;
use std::sync::Arc;
use std::time::Duration;

const POLL: Duration = Duration::from_secs(5);

pub(crate) async fn list(State(site): Site, query: Query) -> ApiResult {
    let after_ms = query.required("after")?.parse();
    let after_ms =
        after_ms.map_err(|_| ApiError::bad_request("after: expected Unix milliseconds"))?;
    Ok(json(&local_uploads(&site, after_ms).await?))
}

async fn local_uploads(site: &Context, after_ms: u64) -> Result<Vec<BillUpload>, BillError> {
    let all = with_store(site, |store| store.uploads()).await?;
    Ok(all.into_iter().filter(|it| it.at_ms > after_ms).collect())
}

pub(crate) async fn sync_loop(site: Arc<Context>) {
    while !site.csv_bills.is_empty() {
        tokio::time::sleep(POLL).await;
        let status = site.control.status();
        for source in status.sites.iter().filter(|it| it.state != SiteState::NoMember) {
            // The next round retries.
            let _ = copy(&site, source.site, source.site == status.site).await;
        }
    }
}

async fn copy(site: &Context, source: u16, is_here: bool) -> Result<(), ApiError> {
    let name = source.to_string();
    let latest_ms = |all: &Settings| {
        let latest = all.get(Kind::BillUpload, &name).map(|it| it.value).unwrap_or_default();
        serde_json::from_str(latest).map_or(0, |it: BillUpload| it.at_ms)
    };
    let after_ms = latest_ms(&settings::read_at_leader(site, Owner::CLUSTER).await?);
    let uploads = match is_here {
        true => local_uploads(site, after_ms).await?,
        false => fetch(site, source, &format!("/v1/bills/uploads?after={after_ms}")).await?,
    };
    for upload in uploads {
        let value = serde_json::to_string(&upload).expect("texts and numbers serialise");
        let by = ShortText::new(upload.by.as_bytes()).unwrap_or_default();
        let change = |all: &Settings| {
            let change = Change::set(Kind::BillUpload, &name, &value, b"");
            Ok(((), Vec::from_iter((upload.at_ms > latest_ms(all)).then_some(change))))
        };
        settings::transact(site, by, Owner::CLUSTER, change).await?;
    }
    Ok(())
}
