//! Changes to receiving accounts, and the policy that requires two operators for them.

pub(crate) mod alipay;
pub(crate) mod auth_codes;
pub(crate) mod effect;
pub(crate) mod proposals;
pub(crate) mod receivers;
mod store_profiles;
#[cfg(test)]
mod tests;

use crate::api::{
    AccountChanged, AccountEffect, AccountRequest, HOLDERS_MAX, Policy, StoreProfileView,
};
use crate::channel::{is_account, kinds};
use crate::config::merchants::StatusSpec;
use crate::engine::input::{AccountOf, AdminCommand};
use crate::engine::kind_of_set;
use crate::engine::settings::{Change, Edit, Kind, Owner, Settings};
use crate::shared::approvals::{Approvals, Validity, in_effect, pending};
use crate::shared::command::execute;
use crate::shared::request::{ApiError, ApiResult, Json, Query, json, mch_id, text, wait};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use protocol::id::{MchId, ShortText};

/// The name of the policy's setting, which exists while it is on.
pub(crate) const APPROVAL: &str = "account_approval";

/// An account set (`KIND` or `KIND:SET`) and an account in it, which is empty for none.
type Account = (ShortText, Box<str>);

/// The policy change that waits for a second operator.
pub(crate) type PolicyApprovals = Approvals<(), Policy>;

struct AccountChange {
    owner: Owner,
    old: Box<str>,
    new: Account,
    token: Option<Change>,
    profile: Option<StoreProfileView>,
    effects: Vec<AccountEffect>,
}

pub(super) fn parse(set: &str, account: &str) -> Result<Account, ApiError> {
    if set.split_once(':').is_some_and(|(_, name)| !crate::config::is_set_name(name)) {
        return Err(ApiError::bad_request(
            "service: expected KIND, or KIND:SET with an account_set",
        ));
    }
    let provider = kind_of_set(set);
    if !account.is_empty() && !is_account(provider, account) {
        return Err(ApiError::bad_request(match kinds().any(|kind| kind == provider) {
            true => format!("account: not a valid {provider} account"),
            false => {
                format!("service: {provider:?}; allowed: {}", Vec::from_iter(kinds()).join(", "))
            }
        }));
    }
    Ok((text("service", set)?, account.into()))
}

/// Verifies the authorisation that an account needs, if any, and returns its setting.
pub(super) async fn token_change(
    site: &Context,
    owner: Owner,
    (set, account): &Account,
    token: Option<&str>,
) -> Result<Option<Change>, ApiError> {
    let is_alipay = kind_of_set(set.as_str()) == "alipay";
    match owner.mch_id() {
        Some(mch_id) if is_alipay && !account.is_empty() => {
            alipay::token_setting(site, &mch_id, account, token).await
        }
        None if is_alipay && account.contains('/') => {
            Err(ApiError::bad_request("account: a seller's account cannot be the default"))
        }
        _ if token.is_some() => {
            Err(ApiError::bad_request("app_auth_token: only for a merchant's Alipay account"))
        }
        _ => Ok(None),
    }
}

impl AccountChange {
    /// The change that a request makes at the leader, still without its token and profile.
    async fn from_request(site: &Context, request: &AccountRequest) -> Result<Self, ApiError> {
        let owner = owner_of(request.mch.as_deref(), request.shard)?;
        let new = parse(&request.provider, &request.account)?;
        site.control.check_leads(owner)?;
        let change = Self::read(site, owner, new).await?;
        let old = &*change.old;
        if request.old.as_deref().is_some_and(|seen| seen != old) {
            let message = format!("somebody else has changed the account to {old:?}");
            return Err(ApiError::new(StatusCode::CONFLICT, "account_changed", message));
        }
        Ok(change)
    }

    async fn read(site: &Context, owner: Owner, new: Account) -> Result<Self, ApiError> {
        let old = wait(site.control.own_account(owner, new.0)).await?.into();
        let effects = effect::compute(site, owner, &new).await?;
        Ok(Self { owner, old, new, token: None, profile: None, effects })
    }

    fn set_profile(&mut self, new: Option<StoreProfileView>) -> Result<(), ApiError> {
        // A removal's effect describes the default account, which is not being assigned.
        if self.new.1.is_empty() {
            return new.map_or(Ok(()), |_| Err(ApiError::bad_request("mcc: needs an account")));
        }
        self.effects[0].set_profile(new.as_ref())?;
        self.profile = new;
        Ok(())
    }

    /// Rejects a removal that is probably a mistake. One from a misspelt set would leave the
    /// intended account in use.
    async fn check_removal(&self, site: &Context) -> Result<(), ApiError> {
        let (set, new) = &self.new;
        match self.owner.mch_id() {
            _ if !new.is_empty() => Ok(()),
            Some(mch_id) if !self.old.is_empty() => self.check_fallback(site, mch_id).await,
            _ if self.effects[0].has_channel || !self.old.is_empty() => Ok(()),
            _ => {
                let why = format!(
                    "no channel uses the account set {set}, and it has no account to remove"
                );
                Err(ApiError::new(StatusCode::CONFLICT, "unknown_set", why))
            }
        }
    }

    /// Rejects a removal after which a default account would receive the merchant's money. An unset
    /// variable in a script is enough to request one.
    async fn check_fallback(&self, site: &Context, mch_id: MchId) -> Result<(), ApiError> {
        let now = wait(site.control.merchant_in_use(mch_id)).await?;
        let is_new = |it: &&AccountEffect| {
            !now.accounts.iter().any(|now| now.provider == it.provider && now.account == it.account)
        };
        let fallback = self.effects.iter().filter(|it| it.is_default).find(is_new);
        let is_suspended = matches!(now.merchant.status, StatusSpec::Suspended);
        let Some(AccountEffect { provider, account, .. }) = fallback.filter(|_| !is_suspended)
        else {
            return Ok(());
        };
        let message = format!(
            "the {provider} payments of {mch_id} would go to the default account {account}: assign \
             that account by name, or suspend the merchant first"
        );
        Err(ApiError::new(StatusCode::CONFLICT, "default_account", message))
    }

    fn keeps_account(&self) -> bool {
        self.old == self.new.1
    }

    fn describe(&self) -> String {
        let (set, new) = &self.new;
        let [old, new] = [&*self.old, &**new].map(|it| if it.is_empty() { "none" } else { it });
        let account = match self.owner {
            Owner::Merchant(mch_id) => format!("the {set} account of merchant {mch_id}"),
            Owner::Shard(_) => format!("the default {set} account"),
        };
        match self.keeps_account() {
            true => format!("{account} stays {new}"),
            false => format!("{account} changes from {old} to {new}"),
        }
    }

    /// The edit fails if the old account has been replaced meanwhile.
    fn edit(&self, second: ShortText) -> Edit {
        let profile = self.profile.as_ref().map(|it| it.setting(&self.new.1));
        let changes = self.token.clone().into_iter().chain(profile).collect();
        Edit {
            second,
            seen_account: Some((self.new.0, self.old.clone())),
            accounts: vec![self.new.clone()],
            ..Edit::new(self.owner, Settings::default(), changes)
        }
    }

    /// The response once its edit is committed.
    fn report(self, site: &Context) -> Response {
        site.live.add_event(&format!("changed an account at {}", self.new.0));
        self.respond(&self.describe(), false)
    }

    fn respond(&self, done: &str, pending: bool) -> Response {
        let status = if pending { StatusCode::ACCEPTED } else { StatusCode::OK };
        let (mch, effects) = (self.owner.mch_id().map(|it| it.to_string()), self.effects.clone());
        let when = if pending { "Once approved: " } else { "" };
        let done =
            format!("{done}. {when}{}", AccountEffect::describe_all(&effects, mch.as_deref()));
        let shared_with = effects[0].shared_with.clone();
        (status, json(&AccountChanged { done, pending, shared_with, effects })).into_response()
    }
}

fn owner_of(mch: Option<&str>, shard: Option<u16>) -> Result<Owner, ApiError> {
    match (mch, shard) {
        (Some(mch), None) => Ok(Owner::Merchant(mch_id(mch)?)),
        (None, Some(shard)) => Ok(Owner::Shard(shard)),
        _ => Err(ApiError::bad_request("specify exactly one of mch and shard")),
    }
}

/// Lists other merchants with this account. A chain's branches may share one, but often it is a
/// typo.
async fn other_holders(
    site: &Context,
    own: Option<MchId>,
    (set, account): &Account,
) -> Result<Vec<String>, ApiError> {
    if account.is_empty() {
        return Ok(Vec::new());
    }
    let all = wait(site.control.account_holders(*set, account, HOLDERS_MAX + 1)).await?;
    let others = all.into_iter().filter(|it| Some(*it) != own);
    Ok(others.take(HOLDERS_MAX).map(|it| it.to_string()).collect())
}

/// Lists all current and former accounts. The audit trail alone is incomplete in rebuilt books.
pub(crate) async fn known(State(site): Site) -> ApiResult {
    let mut all = crate::finance::books::recorded_accounts(&site).await?;
    all.extend(wait(site.control.assigned_accounts()).await?.iter().map(ToString::to_string));
    Ok(json(&all))
}

pub(crate) async fn holders(State(site): Site, query: Query) -> ApiResult {
    let account = parse(&query.required("service")?, &query.required("account")?)?;
    Ok(json(&other_holders(&site, None, &account).await?))
}

fn requested_profile(request: &AccountRequest) -> Result<Option<StoreProfileView>, ApiError> {
    StoreProfileView::parse([&request.mcc, &request.store_name, &request.store_address])
}

async fn requested_token(
    site: &Context,
    owner: Owner,
    request: AccountRequest,
) -> Result<Option<String>, ApiError> {
    let AccountRequest { account, app_auth_token, app_auth_code, .. } = request;
    if app_auth_code.is_some() {
        // A misspelt merchant must not use up the code.
        settings::read(site, owner).await?;
    }
    auth_codes::token(site, owner.mch_id(), &account, app_auth_token, app_auth_code).await
}

pub(crate) async fn put(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<AccountRequest>,
) -> ApiResult {
    let mut change = AccountChange::from_request(&site, &request).await?;
    change.check_removal(&site).await?;
    change.set_profile(requested_profile(&request)?)?;
    let needs_approval = policy(&settings::read(&site, Owner::CLUSTER).await?).account_approval;
    if needs_approval && !change.keeps_account() {
        // Not 202, which scripts take for success.
        let message = "changing an account takes two operators: each runs `payswitch admin account` \
                       with --propose";
        return Err(ApiError::new(StatusCode::CONFLICT, "approval_required", message));
    }
    let token = requested_token(&site, change.owner, request).await?;
    change.token = token_change(&site, change.owner, &change.new, token.as_deref()).await?;
    if needs_approval || change.token.is_some() || change.profile.is_some() {
        settings::commit(&site, operator, change.edit(ShortText::EMPTY)).await?;
        return Ok(change.report(&site));
    }
    let whose = match change.owner {
        Owner::Merchant(mch_id) => AccountOf::Merchant(mch_id),
        Owner::Shard(shard) => AccountOf::Others(shard),
    };
    let (kind, account) = change.new.clone();
    let done =
        execute(&site, operator, AdminCommand::PutAccount { owner: whose, kind, account }).await?;
    // The engine's "has no account" would be wrong where the default account takes over.
    Ok(change.respond(&if change.new.1.is_empty() { change.describe() } else { done }, false))
}

pub(super) fn policy(settings: &Settings) -> Policy {
    Policy { account_approval: settings.get(Kind::Policy, APPROVAL).is_some() }
}

pub(crate) async fn show_policy(State(site): Site) -> ApiResult {
    Ok(json(&policy(&settings::read_at_leader(&site, Owner::CLUSTER).await?)))
}

pub(crate) async fn set_policy(
    State(site): Site,
    Extension(operator): Operator,
    Json(new): Json<Policy>,
) -> ApiResult {
    let old = policy(&settings::read_at_leader(&site, Owner::CLUSTER).await?);
    let done = format!("account approval is {}", if new.account_approval { "on" } else { "off" });
    let (operators, change) = match (old.account_approval, new.account_approval) {
        (false, false) => return Ok(in_effect(done)),
        (_, true) => ([operator, ShortText::EMPTY], Change::set(Kind::Policy, APPROVAL, "on", b"")),
        (true, false) => {
            match site.policy_approvals.submit(((), new), operator, &Validity::current(&site))? {
                Some(first) => ([first, operator], Change::remove(Kind::Policy, APPROVAL)),
                None => return Ok(pending("account approval is turned off")),
            }
        }
    };
    settings::update(&site, operators, Owner::CLUSTER, |_| Ok(vec![change.clone()])).await?;
    site.live.add_event(&done);
    Ok(in_effect(done))
}
