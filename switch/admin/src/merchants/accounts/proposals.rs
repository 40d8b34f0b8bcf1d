//! Proposed account changes, which wait for a second operator's approval.
//!
//! A proposal is a setting of its owner, so it survives a failover and appears in the change
//! history. It stays until it is approved, replaced or rejected, also after it has expired.

use super::{AccountChange, effect, owner_of, requested_profile, requested_token, token_change};
use crate::api::{AccountProposal, AccountRequest, Done, RejectAccountRequest, StoreProfileView};
use crate::auth::session::now_ms;
use crate::engine::RejectKind;
use crate::engine::settings::{Change, Edit, Kind, Owner, Setting, Settings};
use crate::shared::approvals::{PROPOSAL_TTL, Validity, pending_text};
use crate::shared::lists::collect;
use crate::shared::request::{ApiError, ApiResult, Json, Query, json, mch_id, text, wait};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use protocol::id::ShortText;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

pub(crate) const PART_PATH: &str = "/v1/proposed-accounts";
/// How many proposals are listed with their effects. Each queries every shard.
const EFFECTS_MAX: usize = 50;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Proposal {
    old: Box<str>,
    account: Box<str>,
    operator: String,
    until_ms: u64,
    /// The newest restore at the time. A later one may have lost the proposal's rejection.
    restore: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    profile: Option<StoreProfileView>,
    /// The seller's wrapped token, which is the setting's secret; may be empty.
    #[serde(skip)]
    token: Vec<u8>,
}

/// The current state that decides whether a proposal can still be approved.
struct ProposalContext {
    approval: Validity,
    restore: u64,
}

impl ProposalContext {
    async fn at(site: &Context) -> Result<Self, ApiError> {
        let restore = wait(site.control.newest_restore()).await?;
        Ok(Self { approval: Validity::current(site), restore })
    }
}

impl Proposal {
    fn read(setting: Setting<'_>) -> Option<Self> {
        Some(Self { token: setting.secret.into(), ..serde_json::from_str(setting.value).ok()? })
    }

    fn find(settings: &Settings, provider: ShortText) -> Option<Self> {
        Self::read(settings.get(Kind::AccountProposal, provider.as_str())?)
    }

    /// Returns the author, if the proposal can still be approved.
    fn valid_author(&self, now: &ProposalContext) -> Option<ShortText> {
        if self.restore != now.restore {
            return None;
        }
        let left = Duration::from_millis(self.until_ms.checked_sub(now_ms())?);
        ShortText::new(self.operator.as_bytes())
            .filter(|it| now.approval.is_valid(*it, Instant::now() + left))
    }

    /// Returns the token under the current key-encryption key. A rotation skips proposals.
    fn fresh_token(&self, site: &Context, owner: Owner) -> Result<Option<Change>, ApiError> {
        let Some(id) = owner.mch_id().filter(|_| !self.token.is_empty()) else { return Ok(None) };
        let token = Change::set(Kind::AlipayToken, &self.account, "", &self.token);
        site.kek.rewrap_setting(&id, &token.setting()).map(Some).map_err(|_| {
            ApiError::bad_request("app_auth_token: send it again, because keys.kek has changed")
        })
    }
}

/// One owner's proposal for one provider, as it was read. A change fails if the proposal has
/// changed since, so a rejection and an approval never both succeed.
struct Slot<'a> {
    site: &'a Context,
    owner: Owner,
    provider: ShortText,
    proposal: Option<Proposal>,
}

impl<'a> Slot<'a> {
    async fn read(site: &'a Context, owner: Owner, provider: ShortText) -> Result<Self, ApiError> {
        let proposal = Proposal::find(&settings::read_at_leader(site, owner).await?, provider);
        Ok(Self { site, owner, provider, proposal })
    }

    fn edit(&self, changes: Vec<Change>) -> Edit {
        Edit::new(self.owner, Settings::default(), changes)
    }

    async fn commit(&self, operator: ShortText, edit: Edit) -> Result<(), ApiError> {
        let is_unchanged = |now: &Settings| Proposal::find(now, self.provider) == self.proposal;
        settings::commit_if(self.site, operator, edit, is_unchanged).await
    }

    async fn put(
        &self,
        operator: ShortText,
        change: &AccountChange,
        now: &ProposalContext,
    ) -> Result<(), ApiError> {
        let proposal = Proposal {
            old: change.old.clone(),
            account: change.new.1.clone(),
            operator: operator.to_string(),
            until_ms: now_ms() + PROPOSAL_TTL.as_millis() as u64,
            restore: now.restore,
            profile: change.profile.clone(),
            token: change.token.as_ref().map(|it| it.setting().secret.to_vec()).unwrap_or_default(),
        };
        let value = serde_json::to_string(&proposal).map_err(|_| RejectKind::Internal)?;
        let setting =
            Change::set(Kind::AccountProposal, self.provider.as_str(), &value, &proposal.token);
        self.commit(operator, self.edit(vec![setting])).await
    }

    /// Removes the proposal, in one record with `edit`.
    async fn end(&self, operator: ShortText, mut edit: Edit) -> Result<(), ApiError> {
        let removal = || Change::remove(Kind::AccountProposal, self.provider.as_str());
        edit.changes.extend(self.proposal.is_some().then(removal));
        if edit.changes.is_empty() && edit.accounts.is_empty() {
            return Ok(());
        }
        self.commit(operator, edit).await
    }
}

/// Proposes or approves a change. `approve` never proposes, which could revive a withdrawn change.
pub(crate) async fn propose(
    State(site): Site,
    Extension(operator): Operator,
    query: Query,
    Json(mut request): Json<AccountRequest>,
) -> ApiResult {
    let (only_approves, now) =
        (query.flag("approve")?.unwrap_or(false), ProposalContext::at(&site).await?);
    let seen = request.old.take_if(|_| only_approves);
    let mut change = AccountChange::from_request(&site, &request).await?;
    let slot = Slot::read(&site, change.owner, change.new.0).await?;
    let profile = requested_profile(&request)?;
    let token = requested_token(&site, change.owner, request).await?;
    let author = slot.proposal.as_ref().and_then(|it| it.valid_author(&now));
    let open = slot.proposal.as_ref().filter(|_| author.is_some());
    // Operators need not agree on the token: the provider has confirmed that it is the account's.
    let same = open.filter(|it| it.old == change.old && it.account == change.new.1);
    let same = same.filter(|it| profile.is_none() || profile == it.profile);
    let first = same.and(author).filter(|first| *first != operator);
    if only_approves && (first.is_none() || seen.is_some_and(|old| old != *change.old)) {
        // The retry of an approval finds its account in effect.
        return match change.keeps_account() {
            true => Ok(change.respond(&change.describe(), false)),
            false => Err(RejectKind::ProposalGone.into()),
        };
    }
    change.check_removal(&site).await?;
    change.set_profile(profile.or_else(|| same?.profile.clone()))?;
    change.token = match (same, token.as_deref()) {
        (Some(earlier), None) => earlier.fresh_token(&site, change.owner)?,
        (_, token) => token_change(&site, change.owner, &change.new, token).await?,
    };
    if change.keeps_account() {
        settings::commit(&site, operator, change.edit(ShortText::EMPTY)).await?;
    } else if let Some(first) = first {
        slot.end(first, change.edit(operator)).await?;
    } else {
        slot.put(operator, &change, &now).await?;
        let mut done = pending_text(&change.describe(), true);
        if let Some(it) = open.filter(|_| same.is_none()) {
            done += &format!(". This replaces {}'s proposal of {:?}", it.operator, it.account);
        }
        return Ok(change.respond(&done, true));
    }
    Ok(change.report(&site))
}

/// Any operator may reject a proposal, including its author.
pub(crate) async fn reject(
    State(site): Site,
    Extension(operator): Operator,
    Json(RejectAccountRequest { mch, shard, provider, account }): Json<RejectAccountRequest>,
) -> ApiResult {
    let (owner, provider) = (owner_of(mch.as_deref(), shard)?, text("service", &provider)?);
    let slot = Slot::read(&site, owner, provider).await?;
    let current = wait(site.control.own_account(owner, provider)).await?;
    let done = match slot.proposal.as_ref() {
        Some(it) if *it.account != *account => return Err(RejectKind::ProposalDiffers.into()),
        Some(it) => format!("rejected {}'s proposal of {account:?}", it.operator),
        None if current == account => return Err(RejectKind::AlreadyApproved.into()),
        None => format!("no {provider} account is proposed"),
    };
    slot.end(operator, slot.edit(Vec::new())).await?;
    let done = if current.is_empty() {
        format!("{done}; no account is set")
    } else {
        format!("{done}; the account is {current:?}")
    };
    Ok(json(&Done { done }))
}

/// Lists the open proposals, and the expired ones on request.
pub(crate) async fn of_merchant(State(site): Site, query: Query) -> ApiResult {
    let owner = Owner::Merchant(mch_id(&query.required("mch")?)?);
    let with_expired = query.flag("expired")?.unwrap_or(false);
    site.control.check_leads(owner)?;
    let mut all = list(&site, |of, _| of == owner, usize::MAX).await?;
    all.retain(|it| with_expired || !it.expired);
    all.sort_by(|a, b| a.provider.cmp(&b.provider));
    Ok(json(&all))
}

pub(crate) async fn of_site(State(site): Site, query: Query) -> ApiResult {
    let only = query.shards()?;
    let is_wanted = |_, shard| only.as_ref().is_none_or(|it| it.contains(&shard));
    Ok(json(&list(&site, is_wanted, query.limit()?).await?))
}

pub(crate) async fn of_cluster(State(site): Site, query: Query) -> ApiResult {
    let own =
        |shards: BTreeSet<u16>, limit| list(&site, move |_, shard| shards.contains(&shard), limit);
    Ok(json(&collect(&site, PART_PATH, None, query.limit()?, own).await?))
}

/// The proposals of the wanted owners and shards, newest first.
async fn list(
    site: &Context,
    is_wanted: impl Fn(Owner, u16) -> bool,
    limit: usize,
) -> Result<Vec<AccountProposal>, ApiError> {
    let (now, mut found) = (ProposalContext::at(site).await?, Vec::new());
    let mut owners = wait(site.control.settings_with_proposals()).await?;
    let shards = site.control.status().shards.len().max(1) as u16;
    owners.retain(|(owner, _)| is_wanted(*owner, owner.shard(shards)));
    for (owner, settings) in owners {
        let read = |it: Setting<'_>| {
            Some((owner, ShortText::new(it.name.as_bytes())?, Proposal::read(it)?))
        };
        found.extend(settings.of(Kind::AccountProposal).filter_map(read));
    }
    found.sort_by_key(|(.., proposal)| Reverse(proposal.until_ms));
    found.truncate(limit);
    let mut all = Vec::new();
    for (owner, provider, proposal) in found {
        let is_open = proposal.valid_author(&now).is_some()
            && wait(site.control.own_account(owner, provider)).await? == *proposal.old;
        let mut effects = match is_open && all.len() < EFFECTS_MAX {
            true => effect::compute(site, owner, &(provider, proposal.account.clone())).await?,
            false => Vec::new(),
        };
        if let Some(own) = effects.first_mut().filter(|_| proposal.profile.is_some()) {
            own.profile = proposal.profile;
        }
        all.push(AccountProposal {
            mch: owner.mch_id().map(|it| it.to_string()),
            shard: owner.shard(shards),
            provider: provider.to_string(),
            old: proposal.old.into(),
            account: proposal.account.into(),
            operator: proposal.operator,
            until_ms: proposal.until_ms,
            expired: !is_open,
            durable: true,
            effects,
        });
    }
    Ok(all)
}
