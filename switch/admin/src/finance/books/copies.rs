//! Copies tags and the audit trail between sites, because a backfill recovers neither.

use super::with_timeout;
use crate::api::percent_encode;
use crate::bookkeeper::copies::{Copied, Progress, trail_gap_ms};
use crate::bookkeeper::queries::{Querier, ReportError};
use crate::bookkeeper::{View, changes};
use crate::client::ClientError;
use crate::finance::statement::{parse_day, sites};
use crate::shared::request::{ApiError, ApiResult, Query, json};
use crate::shared::{Context, Site};
use axum::extract::State;
use books::{FileName, Filter, Tags};
use protocol::id::TransactionId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::info;

/// The number of transaction IDs that one response covers. All versions must agree on it.
const IDS_PER_PAGE: u64 = 16_384;
const PAUSE: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
const TRAIL: &str = "changes";

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A part of the audit trail.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct TrailPart {
    /// JSON lines, exactly as stored.
    lines: String,
    /// The `after` of the next part; empty at the end.
    next: String,
    /// The trail may lack lines before this time, Unix milliseconds.
    gap_ms: u64,
}

pub(crate) async fn trail(State(site): Site, query: Query) -> ApiResult {
    let after = query.optional("after")?.unwrap_or_default();
    let part = read(&site, query.number("as_of")?, move |view| {
        let gap_ms = trail_gap_ms(view).map_err(ReportError::Changes)?;
        let part = changes::read_part(view.dir(), &after).map_err(ReportError::Changes)?;
        let (lines, next) = part.unwrap_or_default();
        Ok(TrailPart { lines, next, gap_ms })
    });
    Ok(json(&part.await?))
}

pub(crate) async fn tags(State(site): Site, query: Query) -> ApiResult {
    let day = parse_day("day", &query.required("day")?)?;
    let first = TransactionId::from_u64(query.number("first")?)
        .ok_or_else(|| ApiError::bad_request("first: expected a transaction ID"))?;
    let work = move |view: &View| {
        Ok(json(&view.read(&Filter::default())?.tags_from(day, first, IDS_PER_PAGE)?))
    };
    read(&site, query.number("as_of")?, work).await
}

/// Reads books that are complete up to `as_of`, so that what they lack will not come later.
async fn read<T: Send + 'static>(
    site: &Context,
    as_of: u64,
    work: impl FnOnce(&View) -> Result<T, ReportError> + Send + 'static,
) -> Result<T, ApiError> {
    let checked = move |view: &View| match view.as_of() < Some(as_of) || view.is_backfilling() {
        true => Err(ReportError::Incomplete),
        false => work(view),
    };
    with_timeout(site.books.runner()?.run(Querier::Operator, checked)).await
}

/// Pulls from each member at startup, and whenever the books have a new gap.
pub(crate) async fn sync_loop(site: Arc<Context>) {
    let Some(view) = site.control.books() else { return };
    let (mut outcomes, mut backoff) = (HashMap::new(), Duration::ZERO);
    loop {
        // The pause lets the other sites' books reach `as_of`.
        let (gaps, as_of) =
            (view.copies().gap_count(), view.as_of().filter(|_| !view.is_backfilling()));
        sleep(PAUSE).await;
        let mut others = sites(&site).1;
        others.retain(|other| outcomes.get(other) != Some(&Ok(gaps)));
        let Some(as_of) = as_of.filter(|_| !others.is_empty()) else { continue };
        for other in others {
            let outcome = Pull { site: &site, view: &view, other }.all(as_of).await;
            let outcome = outcome.map(|()| gaps).map_err(|error| error.to_string());
            if outcomes.insert(other, outcome.clone()).as_ref() != Some(&outcome)
                && let Err(why) = outcome
            {
                info!(
                    "books: will retry copying tags and the audit trail from site {other}: {why}"
                );
            }
        }
        // Payments that were open in a backfill finish over days, and each round seals their files.
        sleep(backoff).await;
        backoff = BACKOFF_MAX.min(backoff + PAUSE / 2);
    }
}

struct Pull<'a> {
    site: &'a Context,
    view: &'a View,
    other: u16,
}

impl Pull<'_> {
    async fn all(&self, as_of: u64) -> Outcome {
        let other = self.other;
        let (progress, files) = self.local(move |view| remaining(view, other)).await?;
        let progress = Arc::new(progress);
        let finish = |name: String| {
            let progress = Arc::clone(&progress);
            self.local(move |_| {
                progress.add(&name);
                Ok(())
            })
        };
        if !progress.has(TRAIL) {
            let (gap_ms, progress) = (self.trail(as_of).await?, Arc::clone(&progress));
            let note = move |_: &View| {
                progress.add_trail_gap(gap_ms);
                Ok(())
            };
            self.local(note).await?;
            finish(TRAIL.into()).await?;
        }
        let mut outcome = Ok(());
        for (name, is_sealed) in files.into_iter().rev() {
            match self.tags(name).await {
                Ok(()) if is_sealed => finish(name.to_string()).await?,
                Err(error) if error.downcast_ref().is_some_and(ClientError::is_no_response) => {
                    return Err(error);
                }
                // One damaged file does not hold up the others.
                result => outcome = outcome.and(result),
            }
        }
        outcome
    }

    /// Returns the time before which the copy may lack lines.
    async fn trail(&self, as_of: u64) -> Outcome<u64> {
        let (mut after, mut widest_gap_ms) = (String::new(), 0);
        loop {
            let path = format!("/v1/books/trail?as_of={as_of}&after={}", percent_encode(&after));
            let TrailPart { lines, next, gap_ms } =
                self.site.neighbours.get(self.other, &path, super::QUERY_TIMEOUT).await?;
            widest_gap_ms = widest_gap_ms.max(gap_ms);
            if next.is_empty() {
                return Ok(widest_gap_ms);
            }
            self.view.copies().store(Copied::Trail(lines)).await??;
            after = next;
        }
    }

    async fn tags(&self, name: FileName) -> Outcome {
        let Self { site, view, other } = *self;
        let wanted =
            self.local(move |view| Ok(view.read(&Filter::default())?.untagged(name)?)).await?;
        let (day, as_of) = (name.day, wanted.iter().map(|(_, at)| at + 1).max().unwrap_or(0));
        let (mut found, mut known, mut end) = (BTreeMap::new(), BTreeMap::<u64, Tags>::new(), 0);
        for (id, _) in wanted {
            if id >= end {
                let path = format!("/v1/books/tags?day={day}&first={id}&as_of={as_of}");
                known = site.neighbours.get(other, &path, super::QUERY_TIMEOUT).await?;
                end = id + IDS_PER_PAGE;
            }
            found.extend(known.remove_entry(&id));
        }
        if !found.is_empty() {
            view.copies().store(Copied::Tags(name, found)).await??;
            info!("books: copied tags for {name} from site {other}");
        }
        Ok(())
    }

    /// Keeps the disk off the admin server's thread.
    async fn local<T: Send + 'static>(
        &self,
        work: impl FnOnce(&View) -> Result<T, ReportError> + Send + 'static,
    ) -> Result<T, String> {
        read(self.site, 0, work).await.map_err(|rejection| rejection.message)
    }
}

/// The files for which that site may have tags, and whether each is sealed.
fn remaining(view: &View, other: u16) -> Result<(Progress, BTreeMap<FileName, bool>), ReportError> {
    let progress = Progress::open(view, other).map_err(ReportError::Changes)?;
    let (books, live) = view.live(None)?;
    let mut files = BTreeMap::from_iter(live.growing.iter().map(|file| (file.name(), false)));
    for day in books.days()? {
        files.extend(books.files(day)?.iter().map(|file| (file.name, file.sealed)));
    }
    files.retain(|name, _| !progress.has(&name.to_string()));
    Ok((progress, files))
}
