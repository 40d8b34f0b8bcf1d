//! Asks the books for the few lines of a number: this site's, or else another site's.

use crate::api::SiteState;
use crate::client::ClientError;
use crate::shared::Context;
use crate::shared::lists::silent;
use books::{Day, Line, Page};
use std::time::{Duration, Instant};

/// The lines of one page.
const LINES: usize = 200;
/// How long another site may take for a page. It ends its search after 200 ms.
const PAGE_MAX: Duration = Duration::from_secs(2);

/// What a search in the books has found.
#[derive(Default)]
pub(super) struct Booked {
    /// Newest first.
    pub(super) lines: Vec<Line>,
    /// The first and the last day that were searched; `None`: the books have no day.
    pub(super) days: Option<(Day, Day)>,
    /// Older days were not searched, for want of time or because enough was found.
    pub(super) is_cut: bool,
    /// Up to when the books are complete, Unix milliseconds; `None`: they have not caught up yet.
    pub(super) as_of: Option<u64>,
}

/// Searches with a filter, given as a query string, newest day first.
///
/// # Errors
/// Why no site's books answered, for people.
pub(super) async fn search(site: &Context, filter: &str, until: Instant) -> Result<Booked, String> {
    let status = site.control.status();
    let is_there = |state| !matches!(state, SiteState::Away | SiteState::NoMember);
    let others = status.sites.iter().filter(|it| it.site != status.site && is_there(it.state));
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
) -> Result<Booked, Option<String>> {
    let (mut booked, mut after) = (Booked::default(), String::new());
    loop {
        let page = page(site, other, &format!("{filter}&limit={LINES}{after}")).await?;
        booked.lines.extend(page.lines);
        // What ends while the later pages are read is in none of them.
        booked.as_of = if after.is_empty() { page.as_of } else { booked.as_of };
        if let Some(days) = page.days {
            booked.days = Some((days.first, booked.days.map_or(days.last, |(_, last)| last)));
        }
        let Some(next) = page.next else { return Ok(booked) };
        if booked.lines.len() >= LINES || Instant::now() >= until {
            return Ok(Booked { is_cut: true, ..booked });
        }
        after = format!("&after={next}");
    }
}

async fn page(site: &Context, other: Option<u16>, query: &str) -> Result<Page, Option<String>> {
    let Some(other) = other else {
        let page = crate::finance::books::page(site, query).await;
        return page.map_err(|it| (it.code != "no_books").then_some(it.message));
    };
    let page = site.neighbours.get(other, &format!("/v1/books/lines?{query}"), PAGE_MAX).await;
    page.map_err(|error| match &error {
        ClientError::Refused { code, .. } if code == "no_books" || code == "no_such_path" => None,
        error => Some(format!("site {other}: {}", silent(other, error).why)),
    })
}
