//! Sellers' authorisations at Alipay. Each is a setting named after its account, and outlasts a
//! change of account, because refunds and bills still need it.

use crate::api::WrappedGrant;
use crate::channel::AccountCall;
use crate::channel::alipay::sellers::seller_of;
use crate::engine::settings::{Change, Kind, Owner};
use crate::secret::Secret;
use crate::shared::request::{ApiError, ApiResult, Query, json, mch_id, wait};
use crate::shared::{Context, Site, settings};
use axum::extract::State;
use axum::http::StatusCode;
use protocol::id::MchId;

/// Alipay documents 40 characters.
const TOKEN_MAX: usize = 128;

/// Verifies the token that an Alipay account needs, if any, and returns its setting.
pub(super) async fn token_setting(
    site: &Context,
    mch_id: &MchId,
    account: &str,
    token: Option<&str>,
) -> Result<Option<Change>, ApiError> {
    let invalid = |why| ApiError::bad_request(format!("app_auth_token: {why}"));
    let token = match (seller_of(account), token) {
        (None, None) => return Ok(None),
        (None, Some(_)) => {
            return Err(invalid("allowed only for an account of the form APP_ID/SELLER_ID"));
        }
        (Some(_), None) => {
            return Err(invalid("required for a seller's account, unless app_auth_code is given"));
        }
        (Some(_), Some(token)) => token,
    };
    // An offer would escape any other character, and the token could not be found in it.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    if !(1..=TOKEN_MAX).contains(&token.len()) || !token.bytes().all(is_plain) {
        return Err(invalid("expected 1 to 128 letters, digits, '-', '.' or '_'"));
    }
    wait(site.control.call_account(account, AccountCall::VerifyToken(token.into()))).await?;
    let wrapped =
        site.kek.wrap_setting(mch_id, Kind::AlipayToken, account, &Secret::new(token.into()));
    let wrapped = wrapped.map_err(|error| {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "busy", error.to_string())
    })?;
    Ok(Some(Change::set(Kind::AlipayToken, account, "", &wrapped)))
}

/// Returns encrypted tokens to the bills timer, a viewer. They are useless without `keys.kek`.
pub(crate) async fn wrapped_grants(State(site): Site, query: Query) -> ApiResult {
    let mch_id = mch_id(&query.required("mch")?)?;
    let settings = settings::read(&site, Owner::Merchant(mch_id)).await?;
    let current = wait(site.control.merchant_in_use(mch_id)).await?.accounts;
    let grants = settings.of(Kind::AlipayToken).map(|setting| WrappedGrant {
        account: setting.name.to_owned(),
        current: current.iter().any(|it| it.account == setting.name),
        wrapped: switch_base::hex::encode(setting.secret),
    });
    Ok(json(&Vec::from_iter(grants)))
}
