//! Every site copies the others' sums, so that statements survive the site that reconciles.

use super::sites;
use crate::api::{Bundle, BundleVersions, percent_encode};
use crate::finance::bills::{BillError, with_store};
use crate::shared::request::{ApiResult, Query, json};
use crate::shared::{Context, Site};
use axum::extract::State;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_secs(3);
/// The pause grows with the work, because a large platform has millions of files.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(300);
const SITE_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) async fn versions(State(site): Site) -> ApiResult {
    Ok(json(&with_store(&site, |store| store.bundle_versions()).await?))
}

pub(crate) async fn bundle(State(site): Site, query: Query) -> ApiResult {
    let name = query.required("name")?;
    Ok(json(&with_store(&site, move |store| store.bundle(&name)).await?))
}

/// Packs this site's sums and merges those of the others, forever.
pub(crate) async fn sync_loop(site: Arc<Context>) {
    let mut reported = Ok(());
    loop {
        let started = Instant::now();
        let mut result = with_store(&site, |store| store.pack()).await;
        let pause = (started.elapsed() * PAUSE_FACTOR).clamp(PAUSE, PAUSE_MAX);
        for other in sites(&site).1 {
            result = result.and(pull(&site, other).await);
        }
        if let Err(BillError::Unavailable(why)) = &result
            && result != reported
        {
            tracing::warn!("cannot copy the statements' sums, will retry: {why}");
        }
        reported = result;
        tokio::time::sleep(pause).await;
    }
}

/// One bad bundle does not hold up the others.
async fn pull(site: &Context, other: u16) -> Result<(), BillError> {
    // A site that is down has its own alarm.
    let theirs = site.neighbours.get::<BundleVersions>(other, "/v1/statements/bundles", PAUSE);
    let Ok(theirs) = theirs.await else { return Ok(()) };
    let mut result = Ok(());
    for (name, version) in with_store(site, move |store| store.unmerged(other, theirs)).await? {
        let path = format!("/v1/statements/bundle?name={}", percent_encode(&name));
        let merged = match site.neighbours.get::<Bundle>(other, &path, SITE_TIMEOUT).await {
            Ok(files) => {
                with_store(site, move |store| store.merge(other, (name, version), &files)).await
            }
            Err(error) if error.is_no_response() => break,
            Err(error) => Err(BillError::Unavailable(format!("site {other}: {error}"))),
        };
        result = result.and(merged);
    }
    result
}
