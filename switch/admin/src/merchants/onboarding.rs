//! Creates a merchant with everything that it needs to take payments, and sets what payers see.

#[cfg(test)]
mod tests;

use super::accounts::{self, auth_codes};
use super::{tokens, webhooks};
use crate::api::{
    CreateRequest, Done, H5Request, MerchantCreated, NameRequest, NewAccount, StoreProfileView,
};
use crate::config::merchants::MerchantSpec;
use crate::engine::RejectKind;
use crate::engine::settings::{Change, Edit, Kind, Owner, Settings};
use crate::shared::request::{ApiError, ApiResult, Json, invalid, json, label, mch_id};
use crate::shared::{Operator, Site, settings};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use protocol::id::{MchId, ShortText};
use protocol::message::WithoutH5;
use std::collections::BTreeSet;

pub(crate) async fn create(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<CreateRequest>,
) -> ApiResult {
    let CreateRequest { id, name, webhook, accounts, status, keys, gateways, addresses, limits } =
        request;
    let (keys, gateways, addresses) = (Some(keys), Some(gateways), Some(addresses));
    let spec = MerchantSpec { id, status: Some(status), keys, gateways, addresses, limits };
    let entry = spec.seal(&site.kek).map_err(|problems| invalid(&problems))?;
    let (id, owner) = (entry.mch_id, Owner::Merchant(entry.mch_id));
    site.control.check_leads(owner)?;

    let (token, stored) = tokens::generate(operator, "")?;
    let mut edit =
        Edit { entry: Some(entry), ..Edit::new(owner, Settings::default(), vec![stored]) };
    edit.changes.extend(name.as_deref().map(name_change).transpose()?.filter(|it| !it.removes()));
    let webhook = webhook.map(|webhook| webhooks::first_setting(&site, &id, &webhook.url));
    let (endpoint, webhook_secret) = webhook.transpose()?.unzip();
    edit.changes.extend(endpoint);
    let (mut done, mut shared_with) = (format!("merchant {id} created"), Vec::new());
    // An account also turns off the defaults in its provider's other sets.
    let mut stated: BTreeSet<_> = accounts.keys().cloned().collect();
    for (provider, new) in accounts {
        let profile = StoreProfileView::parse([&new.mcc, &new.store_name, &new.store_address])?;
        let NewAccount { account, app_auth_token, app_auth_code, .. } = new;
        // An unset variable in a script must not send the money to the default account.
        if account.is_empty() {
            return Err(ApiError::bad_request("accounts: an account is empty"));
        }
        let account = accounts::parse(&provider, &account)?;
        let mut effects = accounts::effect::compute(&site, owner, &account).await?;
        effects[0].set_profile(profile.as_ref())?;
        edit.changes.extend(profile.map(|it| it.setting(&account.1)));
        for effect in effects {
            if effect.provider == provider || stated.insert(effect.provider.clone()) {
                done = done + ". " + &effect.describe(Some(id.as_str()));
                shared_with.extend(effect.shared_with);
            }
        }
        // A merchant ID that is taken must not use up the code.
        if app_auth_code.is_some() && settings::read(&site, owner).await.is_ok() {
            return Err(explain(RejectKind::MerchantExists.into(), id));
        }
        let token =
            auth_codes::token(&site, Some(id), &account.1, app_auth_token, app_auth_code).await?;
        let token = accounts::token_change(&site, owner, &account, token.as_deref());
        edit.changes.extend(token.await?);
        edit.accounts.push(account);
    }

    settings::commit(&site, operator, edit).await.map_err(|rejection| explain(rejection, id))?;
    site.live.add_event(&format!("created merchant {id}"));
    Ok(json(&MerchantCreated {
        done,
        shared_with,
        id: id.to_string(),
        token: token.expose(),
        token_id: token.id(),
        webhook_secret,
    }))
}

fn explain(rejection: ApiError, id: MchId) -> ApiError {
    if !rejection.has_reason(RejectKind::MerchantExists) {
        return rejection;
    }
    let message = format!(
        "merchant {id} exists already. If the response to its creation was lost, replace its token \
         and rotate its webhook's secret"
    );
    ApiError::new(StatusCode::CONFLICT, "merchant_exists", message)
}

pub(crate) async fn rename(
    State(site): Site,
    Extension(operator): Operator,
    Json(NameRequest { mch, name }): Json<NameRequest>,
) -> ApiResult {
    let (owner, change) = (Owner::Merchant(mch_id(&mch)?), name_change(&name)?);
    settings::update(&site, [operator, ShortText::EMPTY], owner, |_| Ok(vec![change.clone()]))
        .await?;
    Ok(json(&Done { done: format!("merchant {mch} renamed") }))
}

pub(crate) async fn switch_h5(
    State(site): Site,
    Extension(operator): Operator,
    Json(H5Request { mch, wallet, enabled }): Json<H5Request>,
) -> ApiResult {
    let mut wallets = WithoutH5::WALLETS.to_vec();
    wallets.retain(|known| wallet.as_deref().is_none_or(|it| it == *known));
    if wallets.is_empty() {
        let known = WithoutH5::WALLETS.join(" or ");
        return Err(ApiError::bad_request(format!("wallet: expected {known}")));
    }
    let changes: Vec<_> = wallets.iter().map(|wallet| Change::h5(wallet, enabled)).collect();
    let owner = Owner::Merchant(mch_id(&mch)?);
    settings::update(&site, [operator, ShortText::EMPTY], owner, |_| Ok(changes.clone())).await?;
    let (state, wallets) = (if enabled { "on" } else { "off" }, wallets.join(" and "));
    Ok(json(&Done { done: format!("H5 is {state} for {wallets} in the checkout of {mch}") }))
}

fn name_change(name: &str) -> Result<Change, ApiError> {
    Ok(match label("name", name)? {
        "" => Change::remove(Kind::Name, ""),
        name => Change::set(Kind::Name, "", name, b""),
    })
}
