//! How much of each listed payment has been refunded. Its record in the books never changes, so
//! this reads the payment's current state.

use crate::api::{RefundedAmounts, RefundedRequest};
use crate::shared::Site;
use crate::shared::request::{ApiError, ApiResult, Json, json, wait};
use axum::extract::State;
use axum::http::StatusCode;
use protocol::id::TransactionId;
use std::time::Duration;

/// Each payment may need a read from the history.
const BATCH_MAX: usize = 100;
/// A site that has been cut off for longer could report a refunded payment as paid.
const LAG_MAX: Duration = Duration::from_secs(30);

pub(crate) async fn list(State(site): Site, Json(request): Json<RefundedRequest>) -> ApiResult {
    let ids: Option<Vec<_>> =
        request.ids.iter().map(|id| TransactionId::from_u64(id.parse().ok()?)).collect();
    let Some(ids) = ids.filter(|ids| ids.len() <= BATCH_MAX) else {
        return Err(ApiError::bad_request(format!(
            "ids: expected up to {BATCH_MAX} transaction IDs"
        )));
    };
    if site.control.cluster_settings().is_none_or(|(_, lag)| lag > LAG_MAX) {
        let message = "this site may lack recent refunds; retry, or use another site";
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "site_behind", message));
    }
    let found = wait(site.control.refunded(ids)).await?;
    let refunded = found.into_iter().map(|(id, amount)| (id.to_string(), amount)).collect();
    Ok(json(&RefundedAmounts { refunded }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::ClientError;

    #[test]
    fn a_site_that_is_cut_off_reports_no_amounts() {
        let site = crate::testing::site();
        let query = || -> Result<RefundedAmounts, ClientError> {
            site.operator().post("/v1/payments/refunded", &RefundedRequest { ids: Vec::new() })
        };
        assert!(query().is_ok());
        *site.control.settings_age.lock().unwrap() = 2 * LAG_MAX;
        assert!(query().unwrap_err().to_string().contains("may lack recent refunds"));
    }
}
