//! Reconciliation results. They are files at whichever site runs `payswitch reconcile`.

use super::access::{Access, Table};
use super::api::{
    AcceptBillRequest, BillDetails, BillId, BillList, Done, HolderPart, SiteState, percent_encode,
};
use super::client::ClientError;
use super::cluster::silent;
use super::control::ControlError;
use super::request::{Json, Query, Refusal, Routed, json};
use super::routes::{Context, Operator, Site};
use super::statement::StatementQuery;
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use books::Day;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};

/// Another site may have to read thousands of files.
pub(super) const SITE_TIMEOUT: Duration = Duration::from_secs(6);

/// Selects days.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BillSearch {
    /// Part of the account; may be empty.
    pub account: String,
    /// Only this day.
    pub day: Option<Day>,
    /// The maximum number of days.
    pub limit: usize,
}

/// Why a day was not read or accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BillError {
    /// The site has no such result.
    #[error("this site has no result for that account and day")]
    NotFound,
    /// The fingerprint is outdated.
    #[error("the day's differences have changed: review them again")]
    Changed,
    /// The request is invalid, or there is nothing to accept.
    #[error("{0}")]
    Rejected(String),
    /// The files are locked or unreadable.
    #[error("{0}")]
    Unavailable(String),
}

/// A site's own results. The methods block on the disk.
pub trait BillStore: Send + Sync {
    /// The matching days. Unreadable files are reported as silence.
    fn list(&self, search: &BillSearch) -> BillList;

    /// One day with its report.
    ///
    /// # Errors
    /// It is unknown or unreadable.
    fn details(&self, id: &BillId) -> Result<BillDetails, BillError>;

    /// This site's part of a merchant's statement.
    ///
    /// # Errors
    /// A file is unreadable.
    fn statement(&self, query: &StatementQuery) -> Result<Vec<HolderPart>, BillError>;

    /// Accepts a day, durably.
    ///
    /// # Errors
    /// See [`BillError`].
    fn accept(&self, request: &AcceptBillRequest, operator: &str) -> Result<(), BillError>;
}

impl From<BillError> for Refusal {
    fn from(error: BillError) -> Self {
        let (status, code) = match error {
            BillError::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            BillError::Changed => (StatusCode::CONFLICT, "bill_changed"),
            BillError::Rejected(_) => (StatusCode::CONFLICT, "refused"),
            BillError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "bills_unavailable"),
        };
        Self::new(status, code, error.to_string())
    }
}

pub(super) fn routes(table: Table) -> Table {
    table
        .get("/v1/bills", Access::Read, list)
        .get("/v1/bills/part", Access::Lists, part)
        .get("/v1/bills/report", Access::Lists, report)
        .post("/v1/bills/accept", Access::Reconcile, accept)
}

/// Keeps the disk off the server's only thread.
pub(super) async fn with_store<T: Send + 'static>(
    site: &Context,
    work: impl FnOnce(&dyn BillStore) -> Result<T, BillError> + Send + 'static,
) -> Result<T, BillError> {
    let store = site.control.bill_store().ok_or(BillError::NotFound)?;
    let result = spawn_blocking(move || work(&*store)).await;
    result.map_err(|error| BillError::Unavailable(error.to_string()))?
}

fn search(query: &Query) -> Result<BillSearch, Refusal> {
    let day = query.optional("day")?.map(|day| day.parse::<Day>()).transpose();
    let day = day.map_err(|why| Refusal::bad_request(format!("day: {why}")))?;
    let account = query.optional("account")?.unwrap_or_default();
    Ok(BillSearch { account, day, limit: query.limit()? })
}

async fn part(State(site): Site, query: Query) -> Routed {
    let search = search(&query)?;
    Ok(json(&with_store(&site, move |store| Ok(store.list(&search))).await?))
}

async fn list(State(site): Site, query: Query) -> Routed {
    let (search, status) = (search(&query)?, site.control.status());
    let (account, limit) = (percent_encode(&search.account), search.limit);
    let day = search.day.map(|day| format!("&day={day}")).unwrap_or_default();
    let path = format!("/v1/bills/part?account={account}&limit={limit}{day}");
    let mut parts = JoinSet::new();
    for other in &status.sites {
        if other.site != status.site && other.state != SiteState::NoMember {
            parts.spawn(part_of(Arc::clone(&site), other.site, path.clone()));
        }
    }
    let mut all = with_store(&site, move |store| Ok(store.list(&search))).await?;
    for part in parts.join_all().await {
        all.days.extend(part.days);
        all.silent.extend(part.silent);
        all.more |= part.more;
    }
    all.silent.sort_by_key(|silent| silent.site);
    all.truncate(limit);
    Ok(json(&all))
}

/// A site that fails is named, or its silence would read as "no differences".
async fn part_of(site: Arc<Context>, other: u16, path: String) -> BillList {
    match site.neighbours.get(other, &path, SITE_TIMEOUT).await {
        Ok(part) => part,
        Err(error) => BillList { silent: vec![silent(other, &error)], ..BillList::default() },
    }
}

async fn report(State(site): Site, query: Query) -> Routed {
    let holder = query.required("site")?.parse::<u16>();
    let holder = holder.map_err(|_| Refusal::bad_request("site: a site's ID"))?;
    let (service, account) = (query.required("service")?, query.required("account")?);
    let id = BillId { site: holder, service, account, day: query.required("day")? };
    if is_here(&site, &id)? {
        return Ok(json(&with_store(&site, move |store| store.details(&id)).await?));
    }
    let [service, account, day] = [id.service, id.account, id.day].map(|it| percent_encode(&it));
    let path =
        format!("/v1/bills/report?site={holder}&service={service}&account={account}&day={day}");
    match site.neighbours.get::<BillDetails>(holder, &path, SITE_TIMEOUT).await {
        Ok(details) => Ok(json(&details)),
        Err(ClientError::Refused { code, .. }) if code == "not_found" => {
            Err(BillError::NotFound.into())
        }
        Err(error) => {
            let why = silent(holder, &error).why;
            Err(BillError::Unavailable(format!("site {holder} has this report: {why}")).into())
        }
    }
}

async fn accept(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<AcceptBillRequest>,
) -> Routed {
    if !is_here(&site, &request.id)? {
        // Sessions are relayed, and certificates redirected, as they are to a leader.
        return Err(ControlError::NotLeader { leader: request.id.site }.into());
    }
    let BillId { service, account, day, .. } = &request.id;
    let done = format!("accepted {day} of {service} account {account}");
    with_store(&site, move |store| store.accept(&request, operator.as_str())).await?;
    site.live.note(&done);
    Ok(json(&Done { done }))
}

fn is_here(site: &Context, id: &BillId) -> Result<bool, Refusal> {
    let status = site.control.status();
    match status.site == id.site || status.sites.iter().any(|it| it.site == id.site) {
        true => Ok(status.site == id.site),
        false => Err(Refusal::bad_request("site: no such site")),
    }
}
