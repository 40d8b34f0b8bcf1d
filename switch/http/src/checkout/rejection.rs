//! Errors for payers. They reveal nothing about the deployment, and the page has their texts.

use crate::engine::capacity::FULL_RETRY_MS;
use crate::problem::Problem;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use protocol::client::ClientError;
use protocol::code::Code;
use serde::Serialize;
use serde_json::json;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Rejection {
    BadRequest,
    NotFound,
    /// The collection code has ended, or never existed.
    Revoked,
    Expired,
    /// The payer returned from a wallet in another browser.
    Returned,
    /// The payer's openid is unknown.
    SignIn,
    AmountInvalid,
    /// A comma may be a decimal point or separate thousands.
    AmountComma,
    /// The currency has fewer decimals.
    AmountDecimals,
    /// A symbol means another currency.
    AmountCurrency,
    AmountTooLarge,
    /// The amount exceeds a limit of the merchant.
    OverLimit,
    Suspended,
    WalletDown,
    /// The wallet does not take this merchant's payments here, so a retry would fail too.
    Withdrawn,
    Busy,
    Unavailable,
}

impl Rejection {
    pub(super) fn status(self) -> StatusCode {
        match self {
            Self::Returned => StatusCode::OK,
            Self::BadRequest
            | Self::AmountInvalid
            | Self::AmountComma
            | Self::AmountDecimals
            | Self::AmountCurrency
            | Self::AmountTooLarge => StatusCode::BAD_REQUEST,
            Self::SignIn | Self::OverLimit | Self::Suspended | Self::Withdrawn => {
                StatusCode::FORBIDDEN
            }
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Revoked | Self::Expired => StatusCode::GONE,
            Self::Busy => StatusCode::TOO_MANY_REQUESTS,
            Self::WalletDown | Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// Converts a site's rejection of a new payment.
    pub(super) fn of_pay(code: Code, retry_after_ms: u32) -> Self {
        match code {
            Code::ChannelUnavailable if retry_after_ms == FULL_RETRY_MS => Self::Busy,
            Code::ChannelUnavailable | Code::NoRoute => Self::WalletDown,
            Code::InvalidField => Self::Withdrawn,
            Code::SingleLimitExceeded | Code::DailyCapExceeded | Code::SecondSignatureRequired => {
                Self::OverLimit
            }
            Code::MerchantNotActive => Self::Suspended,
            Code::Expired => Self::Expired,
            Code::RateLimited | Code::Overloaded => Self::Busy,
            _ => Self::Unavailable,
        }
    }
}

impl From<Problem> for Rejection {
    fn from(_: Problem) -> Self {
        Self::Unavailable
    }
}

impl From<ClientError> for Rejection {
    fn from(_: ClientError) -> Self {
        Self::Unavailable
    }
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        (self.status(), crate::reply::json(true, 0, &json!({ "error": self }))).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_channel_is_busy_and_not_down() {
        let rejections =
            [FULL_RETRY_MS, 200].map(|ms| Rejection::of_pay(Code::ChannelUnavailable, ms));
        assert_eq!(rejections, [Rejection::Busy, Rejection::WalletDown]);
    }
}
