//! Bodies of the admin API, shared by server and command line. Each feature defines its own.

mod lists;

pub use crate::auth::api::*;
pub use crate::cluster::api::*;
pub use crate::finance::api::*;
pub use crate::merchants::api::*;
pub use crate::payments::api::*;
pub use lists::*;
pub use switch_channel::percent::encode as percent_encode;

use serde::{Deserialize, Serialize};

/// The maximum number of entries in a list that a site returns.
pub const LIST_ITEMS_MAX: usize = 10_000;

/// The response to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Done {
    /// The result, as text.
    pub done: String,
}

/// The result of a request that may need a second operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Approval {
    /// The result, as text.
    pub done: String,
    /// Nothing has changed yet: a second operator must send the same request.
    pub pending: bool,
}

/// The body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorBody {
    /// The error.
    pub error: ErrorDetail,
}

/// An error's machine-readable code and human-readable message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorDetail {
    /// Code in snake_case.
    pub code: String,
    /// With the code `not_leader`: the site to send the request to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<u16>,
    /// Why a command was rejected, such as `already_paid`. Later versions may add reasons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Why, and what to do.
    pub message: String,
}
