//! Stored webhooks.

use crate::engine::WebhookAttempt;
use serde::{Deserialize, Serialize};

/// Sets a merchant's webhook.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WebhookSetRequest {
    /// Merchant.
    pub mch: String,
    /// Where events are posted.
    pub url: String,
}

/// Names the merchant whose webhook is rotated or removed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WebhookOfRequest {
    /// Merchant.
    pub mch: String,
}

/// The response to a change of a webhook.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WebhookChanged {
    /// What was done.
    pub done: String,
    /// The new signing secret, if there is one. It is shown only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_secret: Option<String>,
}

/// A merchant's webhook and its recent deliveries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WebhookView {
    /// Its URL, with a path only for operators; absent: the merchant has no stored webhook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Until when the previous secret signs too, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_secret_until_ms: Option<u64>,
    /// Undelivered events that are still retried.
    pub waiting: u32,
    /// The next retry, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_retry_ms: Option<u64>,
    /// The last 20 attempts since the shard's leader changed, newest first.
    pub attempts: Vec<WebhookAttemptView>,
}

/// One request to a stored webhook.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WebhookAttemptView {
    /// The event.
    pub event_id: String,
    /// Its payment.
    pub out_trade_no: String,
    /// When the request began, Unix milliseconds.
    pub at_ms: u64,
    /// How long it took.
    pub duration_ms: u32,
    /// `DELIVERED`, `REJECTED`, `TIMEOUT`, `DNS`, `CONNECT`, `TLS`, `BROKEN` or `ADDRESS_BLOCKED`.
    pub result: String,
    /// The HTTP status, if there was a response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// Why `CONNECT` or `TLS` failed, such as `REFUSED` or `CERTIFICATE_EXPIRED`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

impl WebhookAttemptView {
    /// The result with its status or cause, for people.
    pub fn outcome(&self) -> String {
        match (self.status, &self.cause) {
            (Some(status), _) => format!("{} ({status})", self.result),
            (None, Some(cause)) => format!("{} ({cause})", self.result),
            (None, None) => self.result.clone(),
        }
    }
}

impl From<&WebhookAttempt> for WebhookAttemptView {
    fn from(WebhookAttempt { out_trade_no, report, cause }: &WebhookAttempt) -> Self {
        Self {
            event_id: report.event_id.to_string(),
            out_trade_no: out_trade_no.to_string(),
            at_ms: report.at_ms,
            duration_ms: report.duration_ms,
            result: report.result.name().to_owned(),
            status: (report.status != 0).then_some(report.status),
            cause: cause.map(|cause| cause.name().to_owned()),
        }
    }
}
