//! States the effect of a change: which accounts are then charged, and who shares them.

use super::{Account, AccountChange, other_holders, owner_of, parse};
use crate::api::AccountEffect;
use crate::channel::brands;
use crate::channel::wechatpay::lacks_page_appid;
use crate::cluster::restore::period_advice;
use crate::engine::kind_of_set;
use crate::engine::settings::Owner;
use crate::merchants::keys::health::{is_global, lacks_v2_key};
use crate::shared::request::{ApiError, ApiResult, Query, json, wait};
use crate::shared::{Context, Site};
use axum::extract::State;

/// Who uses a set's default account.
fn without_own(set: &str) -> &'static str {
    match brands().any(|(kind, _)| kind == kind_of_set(set)) {
        true => "all merchants without their own account at any wallet",
        false => "all merchants without their own account",
    }
}

/// Returns a change's effect on each account set, starting with the changed one.
pub(crate) async fn compute(
    site: &Context,
    owner: Owner,
    (set, account): &Account,
) -> Result<Vec<AccountEffect>, ApiError> {
    let mut effects = Vec::new();
    for it in wait(site.control.accounts_after(owner, *set, account)).await? {
        let account = it.account.as_deref().unwrap_or_default();
        effects.push(AccountEffect {
            provider: it.set.to_string(),
            account: account.to_owned(),
            has_channel: it.is_used,
            is_default: it.is_default,
            is_lost: it.is_lost,
            needs_receivers: it.needs_receivers,
            still_queried: Vec::from_iter(it.still_queried),
            missing_appid: missing_appid(site, account),
            lacks_v2_key: lacks_v2_key(site, it.set.as_str(), account),
            is_global: is_global(site, it.set.as_str(), account),
            profile: it.profile.map(Into::into),
            shared_with: other_holders(site, owner.mch_id(), &(it.set, account.into())).await?,
        });
    }
    Ok(effects)
}

fn missing_appid(site: &Context, account: &str) -> Option<String> {
    let appid = site.checkout_appid.as_ref()?;
    let channels = (1..).map_while(|id| site.control.metrics().channel(id));
    let mut adapters = channels.filter_map(|it| it.provider.adapter());
    adapters.any(|it| lacks_page_appid(&*it, account, appid)).then(|| appid.clone())
}

pub(crate) async fn preview(State(site): Site, query: Query) -> ApiResult {
    let shard = query.optional("shard")?.map(|_| query.number("shard")).transpose()?;
    let owner = owner_of(query.optional("mch")?.as_deref(), shard)?;
    let new = parse(&query.required("service")?, &query.optional("account")?.unwrap_or_default())?;
    let change = AccountChange::read(&site, owner, new).await?;
    change.check_removal(&site).await?;
    Ok(json(&change.effects))
}

impl AccountEffect {
    /// Describes the effects, without the last full stop. `mch` is `None` for a default account.
    pub fn describe_all(all: &[Self], mch: Option<&str>) -> String {
        Vec::from_iter(all.iter().map(|it| it.describe(mch))).join(". ")
    }

    pub(crate) fn describe(&self, mch: Option<&str>) -> String {
        let Self { provider, account, .. } = self;
        let whose = mch.unwrap_or(without_own(provider));
        let mut text = match (self.has_channel, account.is_empty()) {
            (false, _) => format!("Warning: no channel uses the account set {provider}"),
            (true, true) if self.is_lost => format!(
                "Warning: {whose} takes no {provider} payments until it has its own account there"
            ),
            (true, true) => format!("No {provider} account takes new payments of {whose}"),
            (true, false) => format!("New {provider} payments of {whose} go to {account}"),
        };
        text.extend(self.profile.iter().map(|it| format!(" ({})", it.describe())));
        let mut warnings = Vec::new();
        match &self.profile {
            None if self.is_global => warnings.push("takes no payments without --mcc".to_owned()),
            Some(it) if it.store_name.is_empty() => warnings
                .push("takes no H5 payments without --store-name and --store-address".to_owned()),
            _ => {}
        }
        if self.is_default {
            warnings
                .push(format!("is the default account (*), shared by {}", without_own(provider)));
        }
        if !self.shared_with.is_empty() {
            warnings.push(format!("also receives the payments of {}", self.shared_with.join(", ")));
        }
        warnings.extend(self.missing_appid.iter().map(|appid| {
            format!(
                "cannot be paid inside WeChat until appids.page lists the checkout's {appid}, or \
                 it has an app_secret"
            )
        }));
        if self.lacks_v2_key {
            let advice = "cannot use code-v2, agreement or sign channels until its keys include \
                          the API v2 key (api_v2_key)";
            warnings.push(advice.to_owned());
        }
        if self.needs_receivers {
            let advice = "inherits no receivers, so shares fail until you add them again with \
                          `payswitch admin receiver add`";
            warnings.push(advice.to_owned());
        }
        if !warnings.is_empty() {
            text += &format!(". Warning: {account} {}", warnings.join(", and "));
        }
        for former in &self.still_queried {
            text += &format!(
                ". Warning: until the restore is finished, payments of {whose} are rejected if \
                 queries fail at the former account {former}. If it is mistyped or closed, {}",
                period_advice(former)
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_profile_without_a_store_warns_about_h5_payments() {
        let warns = |store: &str| {
            let effect = json!({
                "service": "wechatpay", "account": "1900000109", "has_channel": true,
                "is_default": false, "shared_with": [], "is_global": true,
                "profile": { "mcc": "5812", "store_name": store, "store_address": store },
            });
            let effect: AccountEffect = serde_json::from_value(effect).unwrap();
            effect.describe(Some("M1")).contains("takes no H5 payments")
        };
        assert_eq!(["", "Harbour"].map(warns), [true, false]);
    }
}
