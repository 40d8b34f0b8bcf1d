//! Reads and conditionally writes the settings of merchants and of the cluster.

use super::Context;
use super::request::{ApiError, wait};
use crate::engine::RejectKind;
use crate::engine::input::AdminCommand;
use crate::engine::settings::{Change, Edit, Owner, Settings};
use axum::http::StatusCode;
use protocol::id::ShortText;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long an edit is retried while others change the same owner's settings.
pub(crate) const CONFLICT_TIMEOUT: Duration = Duration::from_secs(3);
const CONFLICT_PAUSE: Duration = Duration::from_millis(5);

/// This site's copy of the settings, which may lag behind the leader's.
pub(crate) async fn read(site: &Context, owner: Owner) -> Result<Settings, ApiError> {
    wait(site.control.settings(owner)).await.map_err(|mut error| {
        if let (StatusCode::NOT_FOUND, Some(mch_id)) = (error.status, owner.mch_id()) {
            error.message = format!("no merchant {mch_id}");
        }
        error
    })
}

/// As [`read`], but redirects the caller unless this site leads the owner's shard.
pub(crate) async fn read_at_leader(site: &Context, owner: Owner) -> Result<Settings, ApiError> {
    site.control.check_leads(owner)?;
    read(site, owner).await
}

/// Commits the changes that `change` derives from the current settings. `change` is called again
/// after a concurrent edit. The second operator may be empty.
pub(crate) async fn update(
    site: &Context,
    [operator, second]: [ShortText; 2],
    owner: Owner,
    mut change: impl FnMut(&Settings) -> Result<Vec<Change>, ApiError>,
) -> Result<(), ApiError> {
    let deadline = Instant::now() + CONFLICT_TIMEOUT;
    loop {
        let seen = read_at_leader(site, owner).await?;
        let changes = change(&seen)?;
        let edit = Edit { second, ..Edit::new(owner, seen, changes) };
        if try_commit(site, operator, edit, deadline).await? {
            return Ok(());
        }
    }
}

/// As [`update`], and returns the result that belongs to the committed changes. Without changes,
/// nothing is written.
pub(crate) async fn transact<T>(
    site: &Context,
    operator: ShortText,
    owner: Owner,
    mut change: impl FnMut(&Settings) -> Result<(T, Vec<Change>), ApiError>,
) -> Result<T, ApiError> {
    let deadline = Instant::now() + CONFLICT_TIMEOUT;
    loop {
        let seen = read_at_leader(site, owner).await?;
        let (result, changes) = change(&seen)?;
        if changes.is_empty()
            || try_commit(site, operator, Edit::new(owner, seen, changes), deadline).await?
        {
            return Ok(result);
        }
    }
}

/// Commits an edit that does not depend on the current settings.
pub(crate) async fn commit(
    site: &Context,
    operator: ShortText,
    edit: Edit,
) -> Result<(), ApiError> {
    commit_if(site, operator, edit, |_| true).await
}

/// Commits an edit if the settings meet `condition` at the time of the commit.
pub(crate) async fn commit_if(
    site: &Context,
    operator: ShortText,
    mut edit: Edit,
    condition: impl Fn(&Settings) -> bool,
) -> Result<(), ApiError> {
    let deadline = Instant::now() + CONFLICT_TIMEOUT;
    loop {
        if edit.entry.is_none() {
            edit.seen = read_at_leader(site, edit.owner).await?;
        }
        if !condition(&edit.seen) {
            return Err(RejectKind::Conflict.into());
        }
        if try_commit(site, operator, edit.clone(), deadline).await? {
            return Ok(());
        }
    }
}

/// Tries to commit an edit. Returns `false` after a conflict, if the caller should retry.
pub(crate) async fn try_commit(
    site: &Context,
    operator: ShortText,
    edit: Edit,
    deadline: Instant,
) -> Result<bool, ApiError> {
    match wait(site.control.command(operator, AdminCommand::EditSettings(Box::new(edit)))).await {
        Err(error) if error.has_reason(RejectKind::Conflict) && Instant::now() < deadline => {
            sleep(CONFLICT_PAUSE).await;
            Ok(false)
        }
        result => result.map(|_| true),
    }
}
