//! How much of each listed payment has been refunded. Its record in the books never changes, so
//! this reads the payment's current state.

use super::api::{RefundedAmounts, RefundedRequest};
use super::request::{Json, Refusal, Routed, json, wait};
use super::routes::Site;
use axum::extract::State;
use protocol::id::TransactionId;

/// Each payment may need a read from the history.
const BATCH_MAX: usize = 100;

pub(super) async fn list(State(site): Site, Json(request): Json<RefundedRequest>) -> Routed {
    let ids: Option<Vec<_>> =
        request.ids.iter().map(|id| TransactionId::from_u64(id.parse().ok()?)).collect();
    let Some(ids) = ids.filter(|ids| ids.len() <= BATCH_MAX) else {
        return Err(Refusal::bad_request(format!(
            "ids: expected up to {BATCH_MAX} transaction IDs"
        )));
    };
    let found = wait(site.control.refunded(ids)).await?;
    let refunded = found.into_iter().map(|(id, amount)| (id.to_string(), amount)).collect();
    Ok(json(&RefundedAmounts { refunded }))
}
