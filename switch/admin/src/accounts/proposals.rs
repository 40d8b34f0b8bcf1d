//! Accounts that wait for a second operator.
//!
//! A proposal is a setting of its owner, so it survives a failover and appears in the change
//! history. It stays until it is approved, replaced or rejected, also after it has expired.

use super::{AccountChange, owner_of, requested_token, respond, token_change};
use crate::access::{Access, Table};
use crate::api::{AccountProposal, AccountRequest, Done, LINES_MAX, RejectAccountRequest};
use crate::approvals::{Moment, pending_text};
use crate::cluster::collect;
use crate::decisions::PROPOSAL_LIFE;
use crate::engine::Ground;
use crate::engine::settings::{Change, Edit, Kind, Owner, Setting, Settings};
use crate::request::{Json, Query, Refusal, Routed, json, mch_id, text, wait};
use crate::routes::{Context, Operator, Site};
use crate::session::now_ms;
use crate::settings;
use axum::extract::{Extension, State};
use protocol::id::ShortText;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const PART: &str = "/v1/account-proposals";

/// Below format level 9, only the leader's process has the settings that hold proposals.
pub(super) type Unlogged = HashMap<Owner, Settings>;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Proposal {
    old: Box<str>,
    account: Box<str>,
    operator: String,
    until_ms: u64,
    /// The seller's wrapped token, which is the setting's secret; may be empty.
    #[serde(skip)]
    token: Vec<u8>,
}

pub(super) fn routes(table: Table) -> Table {
    table
        .post("/v1/account/propose", Access::Decide, propose)
        .post("/v1/account/reject", Access::Decide, reject)
        .get("/v1/account/proposals", Access::Read, of_merchant)
        .get("/v1/cluster/account-proposals", Access::Read, of_cluster)
        .get(PART, Access::Lists, of_site)
}

impl Proposal {
    fn read(setting: Setting<'_>) -> Option<Self> {
        Some(Self { token: setting.secret.into(), ..serde_json::from_str(setting.value).ok()? })
    }

    fn find(settings: &Settings, service: ShortText) -> Option<Self> {
        Self::read(settings.get(Kind::AccountProposal, service.as_str())?)
    }

    /// Its author, if it can still be approved.
    fn valid_author(&self, at: &Moment) -> Option<ShortText> {
        let left = Duration::from_millis(self.until_ms.checked_sub(now_ms())?);
        ShortText::new(self.operator.as_bytes()).filter(|it| at.counts(*it, Instant::now() + left))
    }

    /// Its token under today's key-encryption key: a rotation does not rewrap proposals.
    fn fresh_token(&self, site: &Context, owner: Owner) -> Result<Option<Change>, Refusal> {
        let Some(id) = owner.mch_id().filter(|_| !self.token.is_empty()) else { return Ok(None) };
        let token = Change::set(Kind::AlipayToken, &self.account, "", &self.token);
        site.kek.rewrap_setting(&id, &token.setting()).map(Some).map_err(|_| {
            Refusal::bad_request("app_auth_token: send it again, because keys.kek has changed")
        })
    }
}

fn unlogged(site: &Context) -> MutexGuard<'_, Unlogged> {
    site.account_approvals.unlogged.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The place of one owner's proposal for one provider, and what it held when it was read. Changing
/// it fails if that is outdated, so a rejection and an approval never both succeed.
struct Slot<'a> {
    site: &'a Context,
    owner: Owner,
    service: ShortText,
    logged: Option<Proposal>,
    unlogged: Option<Proposal>,
}

impl<'a> Slot<'a> {
    async fn read(site: &'a Context, owner: Owner, service: ShortText) -> Result<Self, Refusal> {
        let logged = Proposal::find(&settings::read_at_leader(site, owner).await?, service);
        let unlogged = unlogged(site).get(&owner).and_then(|it| Proposal::find(it, service));
        Ok(Self { site, owner, service, logged, unlogged })
    }

    fn proposal(&self) -> Option<&Proposal> {
        self.logged.as_ref().or(self.unlogged.as_ref())
    }

    fn edit(&self, changes: Vec<Change>) -> Edit {
        Edit::new(self.owner, Settings::default(), changes)
    }

    fn removal(&self) -> Change {
        Change::remove(Kind::AccountProposal, self.service.as_str())
    }

    async fn commit(&self, operator: ShortText, edit: Edit) -> Result<(), Refusal> {
        let is_unchanged = |now: &Settings| Proposal::find(now, self.service) == self.logged;
        settings::commit_if(self.site, operator, edit, is_unchanged).await
    }

    fn change_unlogged(&self, change: Change) -> Result<(), Refusal> {
        let mut all = unlogged(self.site);
        let known = all.get(&self.owner).cloned().unwrap_or_default();
        if Proposal::find(&known, self.service) != self.unlogged {
            return Err(Ground::Conflict.into());
        }
        if all.len() >= LINES_MAX && !change.removes() {
            return Err(Ground::SettingsFull.because("too many proposals: reject some").into());
        }
        match known.with(&[change]) {
            changed if changed.is_empty() => all.remove(&self.owner),
            changed => all.insert(self.owner, changed),
        };
        Ok(())
    }

    /// Returns whether the proposal will survive a failover.
    async fn put(&self, operator: ShortText, change: &AccountChange) -> Result<bool, Refusal> {
        let proposal = Proposal {
            old: change.old.clone(),
            account: change.new.1.clone(),
            operator: operator.to_string(),
            until_ms: now_ms() + PROPOSAL_LIFE.as_millis() as u64,
            token: change.token.as_ref().map(|it| it.setting().secret.to_vec()).unwrap_or_default(),
        };
        let value = serde_json::to_string(&proposal).map_err(|_| Ground::Internal)?;
        let set =
            Change::set(Kind::AccountProposal, self.service.as_str(), &value, &proposal.token);
        match self.commit(operator, self.edit(vec![set.clone()])).await {
            Ok(()) => self.change_unlogged(self.removal()).map(|()| true),
            Err(refusal) if refusal.is(Ground::Level) => self.change_unlogged(set).map(|()| false),
            Err(refusal) => Err(refusal),
        }
    }

    /// Removes the proposal, in one record with `edit`.
    async fn end(&self, operator: ShortText, mut edit: Edit) -> Result<(), Refusal> {
        self.change_unlogged(self.removal())?;
        edit.changes.extend(self.logged.is_some().then(|| self.removal()));
        if edit.changes.is_empty() && edit.accounts.is_empty() {
            return Ok(());
        }
        self.commit(operator, edit).await
    }
}

async fn propose(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<AccountRequest>,
) -> Routed {
    let mut change = AccountChange::of(&site, &request).await?;
    let slot = Slot::read(&site, change.owner, change.new.0).await?;
    let token = requested_token(&site, change.owner, request).await?;
    let author = slot.proposal().and_then(|it| it.valid_author(&Moment::at(&site)));
    let open = slot.proposal().filter(|_| author.is_some());
    // Operators need not agree on the token: the provider has confirmed that it is the account's.
    let same = open.filter(|it| it.old == change.old && it.account == change.new.1);
    change.token = match (same, token.as_deref()) {
        (Some(earlier), None) => earlier.fresh_token(&site, change.owner)?,
        (_, token) => token_change(&site, change.owner, &change.new, token).await?,
    };
    if change.keeps_account() {
        settings::commit(&site, operator, change.edit(ShortText::EMPTY)).await?;
    } else if let Some(first) = same.and(author).filter(|first| *first != operator) {
        slot.end(first, change.edit(operator)).await?;
    } else {
        let mut done = pending_text(&change.describe(), slot.put(operator, &change).await?);
        if let Some(it) = open.filter(|_| same.is_none()) {
            done += &format!(". This replaces {}'s proposal of {:?}", it.operator, it.account);
        }
        return Ok(respond(done, true, change.shared_with));
    }
    Ok(change.report(&site))
}

/// Any operator may reject a proposal, including its author.
async fn reject(
    State(site): Site,
    Extension(operator): Operator,
    Json(RejectAccountRequest { mch, shard, service, account }): Json<RejectAccountRequest>,
) -> Routed {
    let (owner, service) = (owner_of(mch.as_deref(), shard)?, text("service", &service)?);
    let slot = Slot::read(&site, owner, service).await?;
    let current = wait(site.control.own_account(owner, service)).await?;
    let done = match slot.proposal() {
        Some(it) if *it.account != *account => return Err(Ground::ProposalDiffers.into()),
        Some(it) => format!("rejected {}'s proposal of {account:?}", it.operator),
        None if current == account => return Err(Ground::AlreadyApproved.into()),
        None => format!("no {service} account is proposed"),
    };
    slot.end(operator, slot.edit(Vec::new())).await?;
    Ok(json(&Done { done: format!("{done}; the account is {current:?}") }))
}

/// Expired ones are listed only on request, because released callers take every item for open.
async fn of_merchant(State(site): Site, query: Query) -> Routed {
    let owner = Owner::Merchant(mch_id(&query.required("mch")?)?);
    let with_expired = query.flag("expired")?.unwrap_or(false);
    site.control.check_leads(owner)?;
    let shard = owner.shard(shard_count(&site));
    let mut all = list(&site, Some([shard].into()), usize::MAX).await?;
    let mch = owner.mch_id().map(|it| it.to_string());
    all.retain(|it| it.mch == mch && (with_expired || !it.expired));
    all.sort_by(|a, b| a.service.cmp(&b.service));
    Ok(json(&all))
}

async fn of_site(State(site): Site, query: Query) -> Routed {
    Ok(json(&list(&site, query.shards()?, query.limit()?).await?))
}

async fn of_cluster(State(site): Site, query: Query) -> Routed {
    let own = |shards, limit| list(&site, Some(shards), limit);
    Ok(json(&collect(&site, (PART, None), query.limit()?, own).await?))
}

fn shard_count(site: &Context) -> u16 {
    site.control.status().shards.len().max(1) as u16
}

/// The proposals of `only` these shards or of all, newest first.
async fn list(
    site: &Context,
    only: Option<BTreeSet<u16>>,
    limit: usize,
) -> Result<Vec<AccountProposal>, Refusal> {
    let mut owners = wait(site.control.settings_with_proposals()).await?;
    owners.extend(unlogged(site).clone());
    let (shards, at, mut all) = (shard_count(site), Moment::at(site), Vec::new());
    owners.retain(|(owner, _)| only.as_ref().is_none_or(|it| it.contains(&owner.shard(shards))));
    for (owner, settings) in owners {
        all.extend(settings.of(Kind::AccountProposal).filter_map(|setting| {
            let proposal = Proposal::read(setting)?;
            Some(AccountProposal {
                mch: owner.mch_id().map(|it| it.to_string()),
                shard: owner.shard(shards),
                service: setting.name.to_owned(),
                expired: proposal.valid_author(&at).is_none(),
                old: proposal.old.into(),
                account: proposal.account.into(),
                operator: proposal.operator,
                until_ms: proposal.until_ms,
            })
        }));
    }
    all.sort_by_key(|it| Reverse(it.until_ms));
    all.truncate(limit);
    Ok(all)
}
