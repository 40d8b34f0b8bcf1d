//! Request and response bodies for draining a site.

use serde::{Deserialize, Serialize};

/// `GET /v1/drain`: what `POST /v1/drain` would do now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrainPlan {
    /// Site.
    pub site: u16,
    /// `true` for a drain, `false` for an undrain.
    pub drained: bool,
    /// The shards whose leader would change. Sites that have not caught up are skipped.
    pub moves: Vec<ShardMove>,
    /// A summary, as text.
    pub text: String,
    /// Why the request would be rejected.
    #[serde(rename = "refused", default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<String>,
    /// The rejection's `error.reason`, if `force` overrides it: `disks_full` or `last_reach`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs_force: Option<String>,
    /// Present if the other sites cannot commit without this one, so that stopping it would stop
    /// all payments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A shard that changes its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ShardMove {
    /// Shard.
    pub shard: u16,
    /// The site that led it.
    pub from: u16,
    /// The site that leads it afterwards.
    pub to: u16,
}

/// The response to `POST /v1/drain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrainDone {
    /// What the log has recorded, as text.
    pub done: String,
    /// The result of waiting. Present only with `wait=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<DrainOutcome>,
    /// Present if the other sites cannot commit without this one, so that stopping it would stop
    /// all payments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The leadership changes caused by a drain or undrain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrainOutcome {
    /// The shards that have moved.
    pub moves: Vec<ShardMove>,
    /// How many have not moved yet, or have no known leader.
    pub left: usize,
    /// A summary, as text.
    pub text: String,
}

/// `POST /v1/drain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// Site.
    pub site: u16,
    /// `true` drains the site, so that it leads no shards; `false` undrains it.
    pub drained: bool,
    /// Drains the site even if the others have full disks or cannot reach a channel in use.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}
