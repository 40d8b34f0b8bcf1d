//! Reconciliation results. They are files at whichever site runs `payswitch reconcile`.

pub mod acceptances;
pub(crate) mod upload;
pub(crate) mod upload_trail;

use super::statement::{StatementQuery, SumsQuery};
use crate::api::{
    BillDetails, BillId, BillList, BillUpload, Bundle, BundleVersions, HolderPart, HolderSums,
    ReconcileRequest, ReconcileRun, SiteState, percent_encode,
};
use crate::client::ClientError;
use crate::control::ControlError;
use crate::engine::Rejection;
use crate::shared::lists::silent_leader;
use crate::shared::request::{ApiError, ApiResult, Json, Query, json};
use crate::shared::{Context, Site};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use books::Day;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};

/// The timeout for a request to another site, which may have to read thousands of files.
pub(super) const SITE_TIMEOUT: Duration = Duration::from_secs(6);
/// An uploaded or downloaded bill is held in memory, and must fit a message that a site relays.
pub const FILE_BYTES_MAX: usize = 48 << 20;
/// The most bills in one request to reconcile.
const RUN_BILLS_MAX: usize = 500;

/// A filter for the list of reconciled days.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BillSearch {
    /// A substring of the account; may be empty.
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
    Rejected(#[from] Rejection),
    /// An earlier request to reconcile has not finished.
    #[error("this site is already reconciling: retry when it has finished")]
    Running,
    /// The files are locked or unreadable.
    #[error("{0}")]
    Unavailable(String),
}

/// A site's own reconciliation results. The methods block on the disk.
pub trait BillStore: Send + Sync {
    /// Lists the matching days. Unreadable files are reported in `silent`.
    fn list(&self, search: &BillSearch) -> BillList;

    /// One day with its report.
    ///
    /// # Errors
    /// The day is unknown or unreadable.
    fn details(&self, id: &BillId) -> Result<BillDetails, BillError>;

    /// This site's part of a merchant's statement.
    ///
    /// # Errors
    /// A file is unreadable.
    fn statement(&self, query: &StatementQuery) -> Result<Vec<HolderPart>, BillError>;

    /// This site's part of the statement of all merchants.
    ///
    /// # Errors
    /// A file is unreadable.
    fn sums(&self, query: &SumsQuery) -> Result<Vec<HolderSums>, BillError>;

    /// Brings the bundles up to date, and unpacks those of a restored backup.
    ///
    /// # Errors
    /// A file cannot be read or written.
    fn pack(&self) -> Result<(), BillError>;

    /// The bundles of the last [`Self::pack`].
    ///
    /// # Errors
    /// The list is unreadable.
    fn bundle_versions(&self) -> Result<BundleVersions, BillError>;

    /// The current content of a bundle.
    ///
    /// # Errors
    /// The name is invalid, or a file is unreadable.
    fn bundle(&self, name: &str) -> Result<Bundle, BillError>;

    /// Those of another site's bundles that have changed since they were merged.
    ///
    /// # Errors
    /// The list is unreadable.
    fn unmerged(&self, site: u16, theirs: BundleVersions) -> Result<BundleVersions, BillError>;

    /// Takes what is newer from another site's bundle of this name and version.
    ///
    /// # Errors
    /// The bundle is invalid, an account is being reconciled, or a file cannot be written.
    fn merge(&self, site: u16, id: (String, String), files: &Bundle) -> Result<(), BillError>;

    /// The provider's file of a day.
    ///
    /// # Errors
    /// The file is unknown, unreadable or too large.
    fn file(&self, id: &BillId) -> Result<Vec<u8>, BillError>;

    /// Starts reconciling bills in the background.
    ///
    /// # Errors
    /// A bill is invalid, or another run is in progress.
    fn reconcile(&self, bills: Vec<BillId>) -> Result<ReconcileRun, BillError>;

    /// Starts reconciling a CSV bill from this content, which replaces the stored one if it is valid.
    ///
    /// # Errors
    /// The site expects no such bill, or another run is in progress.
    fn upload(&self, id: BillId, content: &[u8], by: &str) -> Result<ReconcileRun, BillError>;

    /// This site's uploads, oldest first.
    ///
    /// # Errors
    /// Their list is unreadable.
    fn uploads(&self) -> Result<Vec<BillUpload>, BillError>;

    /// Starts listing, in the background, what a restore has lost according to a wallet's bills.
    ///
    /// # Errors
    /// The provider has no bills, or another run is in progress.
    fn find_lost(&self, provider: &str) -> Result<ReconcileRun, BillError>;

    /// The CSV file of the latest [`Self::find_lost`].
    ///
    /// # Errors
    /// There is none, or it is unreadable.
    fn lost(&self, provider: &str) -> Result<Vec<u8>, BillError>;

    /// The progress of the latest [`Self::reconcile`] or [`Self::find_lost`].
    fn progress(&self) -> ReconcileRun;
}

impl From<BillError> for ApiError {
    fn from(error: BillError) -> Self {
        let (status, code) = match error {
            BillError::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            BillError::Changed => (StatusCode::CONFLICT, "bill_changed"),
            BillError::Running => (StatusCode::CONFLICT, "reconciling"),
            BillError::Rejected(rejection) => return rejection.into(),
            BillError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "bills_unavailable"),
        };
        Self::new(status, code, error.to_string())
    }
}

/// Runs `work` on a blocking thread, to keep disk I/O off the server's only thread.
pub(crate) async fn with_store<T: Send + 'static>(
    site: &Context,
    work: impl FnOnce(&dyn BillStore) -> Result<T, BillError> + Send + 'static,
) -> Result<T, BillError> {
    let store = site.control.bill_store().ok_or(BillError::NotFound)?;
    let result = spawn_blocking(move || work(&*store)).await;
    result.map_err(|error| BillError::Unavailable(error.to_string()))?
}

fn search(query: &Query) -> Result<BillSearch, ApiError> {
    let day = query.optional("day")?.map(|day| day.parse::<Day>()).transpose();
    let day = day.map_err(|why| ApiError::bad_request(format!("day: {why}")))?;
    let account = query.optional("account")?.unwrap_or_default();
    Ok(BillSearch { account, day, limit: query.limit()? })
}

pub(crate) async fn part(State(site): Site, query: Query) -> ApiResult {
    let search = search(&query)?;
    Ok(json(&with_store(&site, move |store| Ok(store.list(&search))).await?))
}

pub(crate) async fn list(State(site): Site, query: Query) -> ApiResult {
    Ok(json(&list_all_sites(&site, search(&query)?).await?))
}

async fn list_all_sites(site: &Arc<Context>, search: BillSearch) -> Result<BillList, BillError> {
    let status = site.control.status();
    let (account, limit) = (percent_encode(&search.account), search.limit);
    let day = search.day.map(|day| format!("&day={day}")).unwrap_or_default();
    let path = format!("/v1/bills/part?account={account}&limit={limit}{day}");
    let mut parts = JoinSet::new();
    for other in &status.sites {
        if other.site != status.site && other.state != SiteState::NoMember {
            parts.spawn(fetch_part(Arc::clone(site), other.site, path.clone()));
        }
    }
    let mut all = with_store(site, move |store| Ok(store.list(&search))).await?;
    for part in parts.join_all().await {
        all.days.extend(part.days);
        all.silent.extend(part.silent);
        all.more |= part.more;
    }
    all.silent.sort_by_key(|silent| silent.site);
    all.truncate(limit);
    all.csv_accounts = site.csv_bills.iter().flat_map(|it| it.holders()).collect();
    Ok(all)
}

/// Fetches another site's days. A failure is reported, or it would read as "no differences".
async fn fetch_part(site: Arc<Context>, other: u16, path: String) -> BillList {
    match site.neighbours.get(other, &path, SITE_TIMEOUT).await {
        Ok(part) => part,
        Err(error) => {
            BillList { silent: vec![silent_leader(other, &error)], ..BillList::default() }
        }
    }
}

fn site_id(query: &Query) -> Result<u16, ApiError> {
    query.required("site")?.parse().map_err(|_| ApiError::bad_request("site: expected a site ID"))
}

fn bill_id(query: &Query) -> Result<BillId, ApiError> {
    let (provider, account) = (query.required("service")?, query.required("account")?);
    Ok(BillId { site: site_id(query)?, provider, account, day: query.required("day")? })
}

pub(crate) async fn report(State(site): Site, query: Query) -> ApiResult {
    Ok(json(&details(&site, bill_id(&query)?).await?))
}

async fn details(site: &Context, id: BillId) -> Result<BillDetails, ApiError> {
    match is_here(site, id.site)? {
        true => Ok(with_store(site, move |store| store.details(&id)).await?),
        false => Ok(fetch(site, id.site, &id.report_path()).await?),
    }
}

/// Bills name payers, so viewers cannot read them. Only a POST can be restricted and relayed.
pub(crate) async fn file(State(site): Site, Json(id): Json<BillId>) -> ApiResult {
    require_here(&site, id.site)?;
    Ok(with_store(&site, move |store| store.file(&id)).await?.into_response())
}

pub(crate) async fn reconcile(
    State(site): Site,
    Json(ReconcileRequest { bills }): Json<ReconcileRequest, { 256 * RUN_BILLS_MAX }>,
) -> ApiResult {
    if !(1..=RUN_BILLS_MAX).contains(&bills.len())
        || bills.iter().any(|it| it.site != bills[0].site)
    {
        let message = format!("bills: expected 1 to {RUN_BILLS_MAX} bills of the same site");
        return Err(ApiError::bad_request(message));
    }
    require_here(&site, bills[0].site)?;
    site.control.books().ok_or_else(super::books::no_books)?;
    Ok(json(&with_store(&site, move |store| store.reconcile(bills)).await?))
}

pub(crate) async fn progress(State(site): Site, query: Query) -> ApiResult {
    let target = site_id(&query)?;
    let run = match is_here(&site, target)? {
        true => with_store(&site, |store| Ok(store.progress())).await?,
        false => fetch(&site, target, &format!("/v1/bills/progress?site={target}")).await?,
    };
    Ok(json(&run))
}

async fn fetch<T: DeserializeOwned>(
    site: &Context,
    target: u16,
    path: &str,
) -> Result<T, BillError> {
    site.neighbours.get(target, path, SITE_TIMEOUT).await.map_err(|error| match error {
        ClientError::Rejected { code, .. } if code == "not_found" => BillError::NotFound,
        error => {
            let why = silent_leader(target, &error).why;
            BillError::Unavailable(format!("cannot read the results of site {target}: {why}"))
        }
    })
}

/// Sends the caller to `target`, as to a leader: sessions are relayed, certificates redirected.
fn require_here(site: &Context, target: u16) -> Result<(), ApiError> {
    match is_here(site, target)? {
        true => Ok(()),
        false => Err(ControlError::NotLeader { leader: target }.into()),
    }
}

fn is_here(site: &Context, target: u16) -> Result<bool, ApiError> {
    let status = site.control.status();
    match status.site == target || status.sites.iter().any(|it| it.site == target) {
        true => Ok(status.site == target),
        false => Err(ApiError::bad_request("site: no such site")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::SiteStatus;
    use crate::bookkeeper::View;
    use crate::metrics::Metrics;
    use crate::testing;

    /// A store without results, which lists uploads at the times 1, 2 and 3.
    struct StubStore;

    impl BillStore for StubStore {
        fn list(&self, _: &BillSearch) -> BillList {
            BillList::default()
        }

        fn upload(&self, _: BillId, _: &[u8], _: &str) -> Result<ReconcileRun, BillError> {
            Ok(self.progress())
        }

        fn uploads(&self) -> Result<Vec<BillUpload>, BillError> {
            let (provider, account, day) = ("csv".into(), "bank".into(), "2027-01-01".into());
            let id = BillId { site: 1, provider, account, day };
            let upload =
                |at_ms| BillUpload { id: id.clone(), at_ms, by: "a".into(), replaced: false };
            Ok((1..=3).map(upload).collect())
        }

        fn progress(&self) -> ReconcileRun {
            ReconcileRun::default()
        }

        fn details(&self, _: &BillId) -> Result<BillDetails, BillError> {
            Err(BillError::NotFound)
        }

        fn statement(&self, _: &StatementQuery) -> Result<Vec<HolderPart>, BillError> {
            Err(BillError::NotFound)
        }

        fn sums(&self, _: &SumsQuery) -> Result<Vec<HolderSums>, BillError> {
            Err(BillError::NotFound)
        }

        fn pack(&self) -> Result<(), BillError> {
            Err(BillError::NotFound)
        }

        fn bundle_versions(&self) -> Result<BundleVersions, BillError> {
            Err(BillError::NotFound)
        }

        fn bundle(&self, _: &str) -> Result<Bundle, BillError> {
            Err(BillError::NotFound)
        }

        fn unmerged(&self, _: u16, _: BundleVersions) -> Result<BundleVersions, BillError> {
            Err(BillError::NotFound)
        }

        fn merge(&self, _: u16, _: (String, String), _: &Bundle) -> Result<(), BillError> {
            Err(BillError::NotFound)
        }

        fn file(&self, _: &BillId) -> Result<Vec<u8>, BillError> {
            Err(BillError::NotFound)
        }

        fn reconcile(&self, _: Vec<BillId>) -> Result<ReconcileRun, BillError> {
            Err(BillError::NotFound)
        }

        fn find_lost(&self, _: &str) -> Result<ReconcileRun, BillError> {
            Err(BillError::NotFound)
        }

        fn lost(&self, _: &str) -> Result<Vec<u8>, BillError> {
            Err(BillError::NotFound)
        }
    }

    fn site() -> testing::Site {
        let site = testing::site();
        site.control.bills.get_or_init(|| Arc::new(StubStore));
        site
    }

    #[test]
    fn only_uploads_after_the_given_time_are_listed() {
        let site = site();
        let listed: Vec<BillUpload> = site.operator().get("/v1/bills/uploads?after=2").unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|it| it.at_ms)), [3]);
    }

    #[test]
    fn a_silent_site_blocks_the_first_upload_of_an_account_unless_it_is_a_witness() {
        let site = site();
        let metrics = Arc::new(Metrics::sized(1, site.config.shards, []));
        site.control.books.get_or_init(|| View::of(&site.config, &metrics).unwrap().unwrap());
        // The configuration has no address for these sites, so both are silent.
        let upload = |state| {
            let other = |(site, state)| SiteStatus { site, state, ..SiteStatus::default() };
            *site.control.other_sites.lock().unwrap() =
                [(2, SiteState::Witness), (3, state)].map(other).into();
            let path = "/v1/bills/upload?site=1&service=csv&account=bank&day=2027-01-01";
            site.operator().post::<ReconcileRun>(path, &"")
        };
        upload(SiteState::Witness).unwrap();
        let error = upload(SiteState::Serves).unwrap_err().to_string();
        assert!(error.contains("site 3 may have the earlier bills of bank"), "{error}");
    }
}
