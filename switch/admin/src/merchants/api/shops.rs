//! What an HTTP API server relays for a merchant. `openapi.json` describes the fields.

use crate::api::{AgreementCommand, CreateCodeRequest, RefundLimits};
use serde::{Deserialize, Serialize};

/// `POST /v1/shops/{mch_id}`: an operation of the merchants' API for codes, stores or agreements.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum ShopCommand {
    /// Describes the merchant, unless the credential of a portal session no longer works.
    Describe {
        /// The SHA-256 of an API token, in hex.
        token_hash: Option<String>,
        /// The SHA-256 of the secret of the merchant's portal link, in hex.
        link_hash: Option<String>,
    },
    /// Lists the codes.
    ListCodes {},
    /// Creates a code.
    CreateCode {
        /// The idempotency key.
        request_id: String,
        /// The terms. Their `mch` is ignored.
        terms: CreateCodeRequest,
        /// The portal's user who sends it.
        user: Option<String>,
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
        /// The portal's user who sends it.
        user: Option<String>,
    },
    /// Revokes a code.
    RevokeCode {
        /// The code.
        id: String,
        /// The portal's user who sends it.
        user: Option<String>,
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
    /// Offers, queries or cancels a payer's agreement, or announces its next charge.
    Agreement(AgreementCommand),
    /// Reads what the portal's refund dialog shows.
    Refundable {
        /// The payment.
        out_trade_no: String,
    },
    /// Refunds a payment for a user of the portal.
    Refund(RefundCommand),
}

/// A refund from the portal. Repeating it returns the refund's current state.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RefundCommand {
    /// The portal's user, at most 25 printable ASCII characters.
    pub user: String,
    /// The most that all refunds of the payment may add up to, minor units by currency.
    pub limits: RefundLimits,
    /// The payment.
    pub out_trade_no: String,
    /// Refund ID.
    pub out_refund_no: String,
    /// Minor units of the payment's currency.
    pub amount: i64,
    /// From the response to `refundable`. The refund is rejected if that has changed.
    pub seen_refunded: i64,
    /// At most 80 bytes. The provider may show it to the payer.
    #[serde(default)]
    pub reason: String,
}

/// The response to `refundable`. Amounts are in minor units.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RefundableAmounts {
    /// ISO 4217.
    pub currency: String,
    /// The amount charged, or 0 unless the payment is paid.
    pub paid: i64,
    /// The sum of its successful and open refunds.
    pub seen_refunded: i64,
    /// What can still be refunded.
    pub refundable: i64,
    /// Whether a refund would produce an event, for which there is a receiver.
    pub sends_events: bool,
}

/// The response to `refund`.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RefundOutcome {
    /// Refund ID.
    pub out_refund_no: String,
    /// `PROCESSING`, `SUCCESS`, `FAILED` or `MANUAL`.
    pub state: String,
    /// Minor units.
    pub amount: i64,
    /// ISO 4217.
    pub currency: String,
}
