//! Searches this site's books, or else another site's, for the records that match an ID.

use crate::api::SiteState;
use crate::client::ClientError;
use crate::shared::Context;
use crate::shared::lists::silent_leader;
use books::{BookRecord, Day, Page};
use std::time::{Duration, Instant};

const PAGE_SIZE: usize = 200;
/// How long another site may take for a page. It ends its search within about a second.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a search in the books has found.
#[derive(Default)]
pub(super) struct BooksMatches {
    /// Newest first.
    pub(super) records: Vec<BookRecord>,
    /// The first and the last day that were searched, or `None` if the books are empty.
    pub(super) days: Option<(Day, Day)>,
    /// Whether older days were skipped, because time ran out or enough was found.
    pub(super) is_truncated: bool,
    /// Up to when the books are complete, Unix milliseconds; `None`: they have not caught up yet.
    pub(super) as_of: Option<u64>,
}

/// Searches with a filter, given as a query string, newest day first.
///
/// # Errors
/// A message that explains why no site's books could be searched.
pub(super) async fn search(
    site: &Context,
    filter: &str,
    until: Instant,
) -> Result<BooksMatches, String> {
    let status = site.control.status();
    let is_reachable = |state| !matches!(state, SiteState::Unreachable | SiteState::NoMember);
    let others = status.sites.iter().filter(|it| it.site != status.site && is_reachable(it.state));
    let mut why = None;
    for other in [None].into_iter().chain(others.map(|it| Some(it.site))) {
        match search_at(site, other, filter, until).await {
            Ok(booked) => return Ok(booked),
            Err(failed) => why = why.or(failed),
        }
        if Instant::now() >= until {
            break;
        }
    }
    Err(why.unwrap_or_else(|| "no reachable site keeps books".to_owned()))
}

/// Searches the books of another site, or of this one. The error is `None` where there are none.
async fn search_at(
    site: &Context,
    other: Option<u16>,
    filter: &str,
    until: Instant,
) -> Result<BooksMatches, Option<String>> {
    let (mut booked, mut after) = (BooksMatches::default(), String::new());
    loop {
        let page = page(site, other, &format!("{filter}&limit={PAGE_SIZE}{after}")).await?;
        booked.records.extend(page.records);
        // A payment that becomes final while later pages are read is in none of them.
        booked.as_of = if after.is_empty() { page.as_of } else { booked.as_of };
        if let Some(days) = page.days {
            booked.days = Some((days.first, booked.days.map_or(days.last, |(_, last)| last)));
        }
        let Some(next) = page.next else { return Ok(booked) };
        if booked.records.len() >= PAGE_SIZE || Instant::now() >= until {
            return Ok(BooksMatches { is_truncated: true, ..booked });
        }
        after = format!("&after={next}");
    }
}

async fn page(site: &Context, other: Option<u16>, query: &str) -> Result<Page, Option<String>> {
    let Some(other) = other else {
        let page = crate::finance::books::page(site, query).await;
        return page.map_err(|it| (it.code != "no_books").then_some(it.message));
    };
    let page = site.neighbours.get(other, &format!("/v1/books/lines?{query}"), PAGE_TIMEOUT).await;
    page.map_err(|error| match &error {
        ClientError::Rejected { code, .. } if code == "no_books" => None,
        error => Some(format!("site {other}: {}", silent_leader(other, error).why)),
    })
}
