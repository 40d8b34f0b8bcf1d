//! Checks that nothing still needs an account's stored keys. In case of doubt, they are kept.

use super::Account;
use crate::api::{AccountKeys, KeysVersion, SiteState};
use crate::auth::session::now_ms;
use crate::engine::keys::Slot;
use crate::finance::books;
use crate::shared::request::{ApiError, wait};
use axum::http::StatusCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long another site, or the books, may take to be up to date.
const WAIT_MAX: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(50);
const REVOKED_HINT: &str = "; the keys are rejected, so see `keys remove --abandon-refunds`";
const NEEDED: &str = "a merchant, an open payment or refund, or a restore window needs the account: \
    unassign it with `admin account`, and see `admin in-doubt`";

pub(super) fn in_use(why: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "keys_in_use", why)
}

fn unknown(why: &str) -> ApiError {
    in_use(format!("cannot rule out refundable payments: {why}"))
}

impl Account<'_> {
    /// With `abandons_refunds`, revoked keys may be removed although payments are still refundable.
    pub(super) async fn check_removal(&self, abandons_refunds: bool) -> Result<(), ApiError> {
        if self.is_in_all_files().await {
            return Ok(());
        }
        if abandons_refunds {
            self.check_revoked().await?;
        }
        // The first wait brings this site's shards up to date. The second lets a payment that has
        // just ended reach the books.
        for _ in 0..2 {
            if self.is_in_use().await? {
                return Err(in_use(NEEDED));
            }
            self.await_books().await?;
        }
        if abandons_refunds { Ok(()) } else { self.check_refundable().await }
    }

    /// Deleting the API v2 key removes the account from the channels that need it.
    pub(super) async fn check_replacement(&self, new: &KeysVersion) -> Result<(), ApiError> {
        let has_key = |it: &KeysVersion| it.fingerprints.contains_key("api_v2_key");
        let deletes = self.details(Slot::Current).is_some_and(|it| has_key(&it)) && !has_key(new);
        if deletes && !self.site.key_rules.v2_channels.is_empty() {
            self.check_removal(false).await?;
        }
        Ok(())
    }

    /// Whether every site works with keys from a file instead.
    async fn is_in_all_files(&self) -> bool {
        self.statuses().any(|it| it.in_file && it.works)
            && self.statuses().all(|it| it.version.is_none())
            && self.disagreeing_site(|it| it.in_file && it.state == "active").await.is_none()
    }

    /// One site's rejection may be the fault of its clock or its proxy.
    async fn check_revoked(&self) -> Result<(), ApiError> {
        let disagreeing = match self.is_revoked() {
            true => self.disagreeing_site(|it| it.revoked).await,
            false => Some(self.site.control.status().site),
        };
        disagreeing.map_or(Ok(()), |site| {
            Err(in_use(format!(
                "site {site} does not report that the provider rejects these keys at every \
                 channel; an idle channel checks them every 12 hours, and when its site restarts"
            )))
        })
    }

    /// Returns the first other site with channels that does not respond, or that fails `agrees`.
    async fn disagreeing_site(&self, agrees: fn(AccountKeys) -> bool) -> Option<u16> {
        let (site, status) = (self.site, self.site.control.status());
        let path = format!("/v1/account/keys?service={}&account={}", self.kind, self.id);
        for other in &status.sites {
            let has_links =
                other.state != SiteState::NoMember && !site.witnesses.contains(&other.site.into());
            if has_links
                && other.site != status.site
                && !site.neighbours.get(other.site, &path, WAIT_MAX).await.is_ok_and(agrees)
            {
                return Some(other.site);
            }
        }
        None
    }

    async fn await_books(&self) -> Result<(), ApiError> {
        let books = self.site.control.books().ok_or_else(|| unknown("this site keeps no books"))?;
        let (needed_ms, until) = (now_ms(), Instant::now() + WAIT_MAX);
        while books.is_backfilling() || books.as_of() < Some(needed_ms) {
            if Instant::now() > until {
                return Err(unknown("the books are behind; retry later"));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn check_refundable(&self) -> Result<(), ApiError> {
        let from = now_ms().saturating_sub(self.site.key_rules.refund_window_ms);
        let first = format!("account={}&kind=payment&state=PAID&from={from}", self.id);
        let mut query = first.clone();
        loop {
            let page = books::page(self.site, &query).await?;
            let ids = page.records.iter().map(|it| it.transaction_id).collect();
            let refunded = wait(self.site.control.refunded(ids)).await?;
            let mut records = page.records.iter();
            if let Some(it) = records.find(|it| !refunded.contains(&(it.transaction_id, it.moved)))
            {
                let hint = if self.is_revoked() { REVOKED_HINT } else { "" };
                let id = it.transaction_id;
                return Err(in_use(format!("payment {id} can still be refunded{hint}")));
            }
            match (page.next, page.deleted_before) {
                (Some(next), _) => query = format!("{first}&after={next}"),
                (None, None) => return Ok(()),
                (None, Some(_)) => {
                    return Err(unknown("the books are shorter than the refund window"));
                }
            }
        }
    }
}
