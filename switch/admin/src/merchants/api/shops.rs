//! What an HTTP API server relays for a merchant. `openapi.json` describes the fields.

use crate::api::CreateCodeRequest;
use serde::Deserialize;

/// `POST /v1/shops/{mch_id}`: an operation of the merchants' API for codes, stores or agreements.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum ShopCommand {
    /// Lists the codes.
    ListCodes {},
    /// Creates a code.
    CreateCode {
        /// The idempotency key.
        request_id: String,
        /// The terms. Their `mch` is ignored.
        terms: CreateCodeRequest,
    },
    /// Draws a code's poster.
    CodePoster {
        /// The code.
        id: String,
    },
    /// Creates a code's successor.
    ResetCode {
        /// The old code.
        id: String,
        /// How long it keeps working.
        grace_ms: u64,
    },
    /// Revokes a code.
    RevokeCode {
        /// The code.
        id: String,
    },
    /// Lists the stores.
    ListStores {},
    /// Creates a store.
    CreateStore {
        /// The store.
        name: String,
    },
    /// Replaces a store's URL.
    ResetStore {
        /// The store.
        name: String,
        /// When the old URL was issued.
        issued_ms: u64,
    },
    /// Removes a store.
    RevokeStore {
        /// The store.
        name: String,
        /// When its URL was issued.
        issued_ms: u64,
    },
    /// Queries or cancels a payer's agreement.
    Agreement(AgreementCommand),
}

/// Names a payer's agreement.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AgreementCommand {
    /// The payment that was to sign it.
    pub out_trade_no: String,
    /// The scene of its terms.
    pub sign_scene: String,
    /// Whether to end it.
    pub cancel: bool,
}
