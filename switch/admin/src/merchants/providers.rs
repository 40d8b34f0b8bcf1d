//! Calls providers for `payswitch try` and `reconcile`, because stored keys never leave a site.
//! These commands have only a viewer's certificate. To prove that it runs on the site's host, a
//! command creates a file in the site's `data_dir` and names that file in its request.

use crate::api::{BillSigner, ChannelTrial, Done, FetchRequest, StaffRole, TrialRequest};
use crate::auth::access::Caller;
use crate::control::ControlError;
use crate::shared::request::{ApiError, ApiResult, Json, json};
use crate::shared::{Context, Site};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};

/// A site's links to wallets. The methods block.
pub trait Providers: Send + Sync {
    /// Runs the checks that move no money.
    ///
    /// # Errors
    /// The request names no channel, no valid account, or a file that is not there.
    fn try_account(&self, request: &TrialRequest) -> Result<Vec<ChannelTrial>, String>;

    /// The accounts with stored keys, working ones first. `None` while the keys are being loaded.
    fn bill_signers(&self) -> Option<Vec<BillSigner>>;

    /// Starts downloading a bill. The bill goes to `bill_file` and the outcome to `outcome_file`,
    /// both of which the calling command has created in the site's `data_dir`.
    ///
    /// # Errors
    /// The request is invalid, or its files cannot be opened.
    fn fetch_bill(&self, request: FetchRequest) -> Result<(), String>;
}

/// Unlike a blocking task, a thread that waits for a provider does not delay the site's shutdown.
async fn on_thread<T: Send + 'static>(
    site: &Context,
    work: impl FnOnce(Arc<dyn Providers>) -> Result<T, String> + Send + 'static,
) -> Result<T, ApiError> {
    let providers = site.control.providers().ok_or(ControlError::Busy)?;
    let (sender, receiver) = oneshot::channel();
    // If the thread cannot be spawned, the receiver returns an error.
    drop(std::thread::Builder::new().name("provider-call".to_owned()).spawn(move || {
        drop(sender.send(work(providers)));
    }));
    receiver.await.map_err(|_| ControlError::Busy)?.map_err(ApiError::bad_request)
}

pub(crate) async fn try_account(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    Json(request): Json<TrialRequest>,
) -> ApiResult {
    static TRIALS: Semaphore = Semaphore::const_new(8);
    if request.host_file.is_none() && caller.rights.role != Some(StaffRole::Operator) {
        let message = "only operators and commands on the site's host can test an account";
        return Err(ApiError::new(StatusCode::FORBIDDEN, "wrong_role", message));
    }
    let permit = TRIALS.try_acquire().map_err(|_| ControlError::Busy)?;
    let channels = on_thread(&site, move |providers| {
        let (_permit, channels) = (permit, providers.try_account(&request)?);
        tracing::info!("{} tested the account {}", caller.identity.name, request.account);
        Ok(channels)
    });
    Ok(json(&channels.await?))
}

pub(crate) async fn bill_signers(State(site): Site) -> ApiResult {
    Ok(json(&on_thread(&site, |it| Ok(it.bill_signers())).await?.ok_or(ControlError::Busy)?))
}

pub(crate) async fn fetch_bill(State(site): Site, Json(request): Json<FetchRequest>) -> ApiResult {
    on_thread(&site, move |it| it.fetch_bill(request)).await?;
    Ok(json(&Done { done: "the download has started".to_owned() }))
}
