//! Reports the risk rules' findings, and whether all sites have the same rules.

use super::registry::get_merchant;
use crate::api::{RiskFinding, RiskReport, RiskStatus};
use crate::bookkeeper::View;
use crate::clock;
use crate::control::ControlError;
use crate::engine::merchant::Merchant;
use crate::shared::Site;
use crate::shared::request::{ApiError, ApiResult, Query, json};
use axum::extract::State;
use axum::http::StatusCode;
use std::cmp::Reverse;
use switch_base::risk::{Mch, Rule};

pub(crate) async fn findings(State(site): Site, query: Query) -> ApiResult {
    let (books, limit) = (site.control.books().ok_or_else(no_books)?, query.limit()?);
    let merchant = match query.optional("mch")? {
        Some(id) => Some(get_merchant(&*site.control, &id).await?),
        None => None,
    };
    let with_cards = query.flag("cards")?.unwrap_or(false);
    // The server has one thread, which must not wait for the bookkeeper.
    let respond = move || json(&report(&books, merchant.as_ref(), limit, with_cards));
    tokio::task::spawn_blocking(respond).await.map_err(|_| ControlError::Busy.into())
}

fn report(books: &View, merchant: Option<&Merchant>, limit: usize, with_cards: bool) -> RiskReport {
    let (only, now_ms) = (merchant.map(|it| it.mch_id), clock::now().wall_us / 1000);
    let is_wanted = |Mch(id)| only.is_none_or(|only| only == id);
    let (as_of, watcher) = (books.as_of(), books.watch().lock());
    let mut frozen: Vec<_> = watcher.frozen().filter(|it| is_wanted(it.mch_id)).cloned().collect();
    frozen.sort_by_key(|it| Reverse(it.since_ms));
    let readable = watcher.findings().filter(|it| with_cards || it.figures.rule() != Rule::Cards);
    let mut all = readable.filter(|it| is_wanted(it.mch_id)).copied();
    let findings = all.by_ref().take(limit).map(RiskFinding::from).collect();
    let modes = Rule::ALL.map(|rule| (rule.name().to_owned(), watcher.rules().mode(rule, only)));
    let means = merchant.map(|it| watcher.means(it.mch_id, it.limits.utc_offset_min, now_ms));
    let (more, means) = (all.next().is_some(), means.unwrap_or_default());
    RiskReport { as_of, modes: modes.into(), frozen, findings, more, means }
}

pub(crate) async fn rules(State(site): Site) -> ApiResult {
    let digest = site.control.status().risk.ok_or_else(no_books)?.digest;
    let mut others = site.neighbours.get_all("/status").await;
    others.retain(|other| {
        !site.witnesses.contains(&other.site.into())
            && other.sample.as_ref().is_some_and(|status| status["risk"]["digest"] != digest)
    });
    Ok(json(&RiskStatus { digest, differs_at: others.iter().map(|other| other.site).collect() }))
}

fn no_books() -> ApiError {
    let message = "this site applies no risk rules: its configuration has no [books]";
    ApiError::new(StatusCode::NOT_FOUND, "no_books", message)
}
