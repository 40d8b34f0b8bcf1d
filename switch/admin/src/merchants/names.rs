//! Merchants' names, for lists and files that have only their IDs.

use crate::api::{MerchantNames, NamesRequest};
use crate::shared::request::{ApiError, ApiResult, Json, json, mch_id, wait};
use crate::shared::{Context, Site};
use axum::extract::State;
use protocol::id::MchId;
use std::collections::BTreeMap;

/// Bounds how long a payment waits behind one lookup.
const BATCH_MAX: usize = 1000;

/// The names of any number of merchants. Those without a name are omitted.
pub(crate) async fn look_up(
    site: &Context,
    ids: Vec<MchId>,
) -> Result<BTreeMap<MchId, String>, ApiError> {
    let mut names = BTreeMap::new();
    for batch in ids.chunks(BATCH_MAX) {
        let found = wait(site.control.merchant_names(batch.to_vec())).await?;
        names.extend(found.into_iter().filter(|(_, name)| !name.is_empty()));
    }
    Ok(names)
}

pub(crate) async fn list(State(site): Site, Json(request): Json<NamesRequest>) -> ApiResult {
    if request.ids.len() > BATCH_MAX {
        return Err(ApiError::bad_request(format!("ids: at most {BATCH_MAX}")));
    }
    let ids = request.ids.iter().map(|id| mch_id(id)).collect::<Result<Vec<_>, _>>()?;
    let found = wait(site.control.merchant_names(ids)).await?;
    let names = found.into_iter().map(|(id, name)| (id.to_string(), name)).collect();
    Ok(json(&MerchantNames { names }))
}
