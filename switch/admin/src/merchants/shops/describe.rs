//! Describes a merchant to itself, and verifies the issuers of its portal's sessions.

use crate::auth::session::now_ms;
use crate::engine::settings::{Kind, Owner};
use crate::merchants::portal_link;
use crate::shared::Context;
use crate::shared::request::{ApiError, ApiResult, json, wait};
use axum::http::StatusCode;
use protocol::id::MchId;
use serde_json::json;
use switch_base::hex;

pub(super) async fn execute(
    site: &Context,
    mch_id: MchId,
    token_hash: Option<&str>,
    link_hash: Option<&str>,
) -> ApiResult {
    // A leader that was replaced would not know of a revocation.
    wait(site.control.check_lease(Owner::Merchant(mch_id))).await?;
    let merchant = wait(site.control.merchant(mch_id)).await?;
    let settings = &merchant.settings;
    let is_token = |hash: [u8; 32]| settings.secrets(Kind::Token).any(|known| known == hash);
    let is_link = |hash: [u8; 32]| portal_link::is_valid(settings, &hash, now_ms());
    let parse = |text: &str| hex::decode(text)?.try_into().ok();
    if !token_hash.is_none_or(|it| parse(it).is_some_and(is_token))
        || !link_hash.is_none_or(|it| parse(it).is_some_and(is_link))
    {
        let message = "the token or link is not valid for this merchant";
        return Err(ApiError::new(StatusCode::FORBIDDEN, "issuer_revoked", message));
    }
    let currencies = wait(site.control.merchant_in_use(mch_id)).await?.currencies;
    let channels = site.channel_wallets.iter();
    let channels = channels.map(|(id, provider)| json!({ "channel": id, "provider": provider }));
    Ok(json(&json!({
        "mch_id": mch_id.as_str(),
        "name": merchant.name().unwrap_or_default(),
        "suspended": !merchant.status_now().allows_payments(),
        "utc_offset": books::offset_text(merchant.limits.utc_offset_min),
        "currencies": currencies,
        "channels": Vec::from_iter(channels),
    })))
}
