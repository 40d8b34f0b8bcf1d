//! The routes that `payswitch backup` reads, with the site's own certificate.

use crate::shared::Site;
use crate::shared::request::{ApiResult, Query, json, wait};
use axum::extract::State;
use axum::response::IntoResponse;
use serde::{Deserialize, Serialize};
use switch_worker::backup::{Position, RowQuery};

/// The path that returns [`Positions`].
pub const POSITIONS: &str = "/v1/backup/positions";
pub(crate) const ROWS: &str = "/v1/backup/rows";

/// The log positions of a site's shards.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Positions {
    /// The cluster's ID.
    #[cfg_attr(test, schemars(schema_with = "crate::openapi::shapes::unsigned"))]
    pub cluster: u64,
    /// The first ID after the newest restore or forced quorum, or 0 if there was none.
    pub newest_restore: u64,
    /// Identifies the key-encryption key; `None` if it does not decrypt the merchants' keys.
    pub kek_check: Option<String>,
    /// The format level of shard 0.
    pub level: u16,
    /// By shard.
    pub shards: Vec<ShardPosition>,
}

/// The log position of one shard.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ShardPosition {
    /// The last block applied here.
    #[cfg_attr(test, schemars(with = "crate::openapi::shapes::LogPosition"))]
    pub applied: Position,
    /// The leading site, or 0 if unknown.
    pub leader: u16,
    /// The last committed block. Only a leader with a lease knows it for certain, and reports it.
    pub committed: Option<u64>,
}

/// The path that returns these rows.
pub fn rows_path(RowQuery { shard, since, through, payments, from }: RowQuery) -> String {
    format!("{ROWS}?shard={shard}&since={since}&through={through}&payments={payments}&from={from}")
}

pub(crate) async fn positions(State(site): Site) -> ApiResult {
    Ok(json(&wait(site.control.backup_positions()).await?))
}

pub(crate) async fn rows(State(site): Site, query: Query) -> ApiResult {
    let query = RowQuery {
        shard: query.number("shard")?,
        since: query.number("since")?,
        through: query.number("through")?,
        payments: query.number("payments")?,
        from: query.number("from")?,
    };
    Ok(wait(site.control.backup_rows(query)).await?.into_response())
}
