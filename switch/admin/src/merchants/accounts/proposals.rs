//! Accounts that wait for a second operator.
//!
//! A proposal is a setting of its owner, so it survives a failover and appears in the change
//! history. It stays until it is approved, replaced or rejected, also after it has expired.

use super::{AccountChange, effect, owner_of, requested_token, token_change};
use crate::api::{AccountProposal, AccountRequest, Done, LINES_MAX, RejectAccountRequest};
use crate::auth::session::now_ms;
use crate::engine::RejectKind;
use crate::engine::settings::{Change, Edit, Kind, Owner, Setting, Settings};
use crate::shared::approvals::{Moment, PROPOSAL_LIFE, pending_text};
use crate::shared::lists::collect;
use crate::shared::request::{Json, Query, Refusal, Routed, json, mch_id, text, wait};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use protocol::id::ShortText;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

pub(crate) const PART: &str = "/v1/proposed-accounts";
/// How many proposals are listed with their effects. Each takes a look at every shard.
const EFFECTS_MAX: usize = 50;

/// Below format level 9, only the leader's process has the settings that hold proposals.
pub(super) type Unlogged = HashMap<Owner, Settings>;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Proposal {
    old: Box<str>,
    account: Box<str>,
    operator: String,
    until_ms: u64,
    /// The newest restore at the time. A later one may have lost the proposal's rejection.
    restore: u64,
    /// The leader's term, if it is unlogged. It cannot be rejected at another leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    term: Option<u64>,
    /// The seller's wrapped token, which is the setting's secret; may be empty.
    #[serde(skip)]
    token: Vec<u8>,
}

/// What decides whether a proposal can still be approved.
struct Present {
    moment: Moment,
    restore: u64,
    /// By shard.
    terms: Vec<u64>,
}

impl Present {
    async fn at(site: &Context) -> Result<Self, Refusal> {
        let restore = wait(site.control.newest_restore()).await?;
        let terms = site.control.status().shards.iter().map(|shard| shard.term).collect();
        Ok(Self { moment: Moment::at(site), restore, terms })
    }

    fn shard(&self, owner: Owner) -> u16 {
        owner.shard(self.terms.len().max(1) as u16)
    }

    fn term(&self, owner: Owner) -> u64 {
        self.terms.get(usize::from(self.shard(owner))).copied().unwrap_or(0)
    }
}

impl Proposal {
    fn read(setting: Setting<'_>) -> Option<Self> {
        Some(Self { token: setting.secret.into(), ..serde_json::from_str(setting.value).ok()? })
    }

    fn find(settings: &Settings, service: ShortText) -> Option<Self> {
        Self::read(settings.get(Kind::AccountProposal, service.as_str())?)
    }

    /// Its author, if it can still be approved.
    fn valid_author(&self, owner: Owner, now: &Present) -> Option<ShortText> {
        if self.restore != now.restore || self.term.is_some_and(|term| term != now.term(owner)) {
            return None;
        }
        let left = Duration::from_millis(self.until_ms.checked_sub(now_ms())?);
        ShortText::new(self.operator.as_bytes())
            .filter(|it| now.moment.counts(*it, Instant::now() + left))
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

    fn setting(&self, proposal: &Proposal) -> Result<Change, Refusal> {
        let value = serde_json::to_string(proposal).map_err(|_| RejectKind::Internal)?;
        Ok(Change::set(Kind::AccountProposal, self.service.as_str(), &value, &proposal.token))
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
            return Err(RejectKind::Conflict.into());
        }
        if all.len() >= LINES_MAX && !change.removes() {
            return Err(RejectKind::SettingsFull.because("too many proposals: reject some").into());
        }
        match known.with(&[change]) {
            changed if changed.is_empty() => all.remove(&self.owner),
            changed => all.insert(self.owner, changed),
        };
        Ok(())
    }

    /// Returns whether the proposal will survive a failover.
    async fn put(
        &self,
        operator: ShortText,
        change: &AccountChange,
        now: &Present,
    ) -> Result<bool, Refusal> {
        let proposal = Proposal {
            old: change.old.clone(),
            account: change.new.1.clone(),
            operator: operator.to_string(),
            until_ms: now_ms() + PROPOSAL_LIFE.as_millis() as u64,
            restore: now.restore,
            term: None,
            token: change.token.as_ref().map(|it| it.setting().secret.to_vec()).unwrap_or_default(),
        };
        match self.commit(operator, self.edit(vec![self.setting(&proposal)?])).await {
            Ok(()) => self.change_unlogged(self.removal()).map(|()| true),
            Err(refusal) if refusal.is(RejectKind::Level) => {
                let proposal = Proposal { term: Some(now.term(self.owner)), ..proposal };
                self.change_unlogged(self.setting(&proposal)?).map(|()| false)
            }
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

/// With `approve`, it never makes a proposal, which could revive one that was just withdrawn.
pub(crate) async fn propose(
    State(site): Site,
    Extension(operator): Operator,
    query: Query,
    Json(mut request): Json<AccountRequest>,
) -> Routed {
    let (only_approves, now) = (query.flag("approve")?.unwrap_or(false), Present::at(&site).await?);
    let seen = request.old.take_if(|_| only_approves);
    let mut change = AccountChange::of(&site, &request).await?;
    let slot = Slot::read(&site, change.owner, change.new.0).await?;
    let token = requested_token(&site, change.owner, request).await?;
    let author = slot.proposal().and_then(|it| it.valid_author(change.owner, &now));
    let open = slot.proposal().filter(|_| author.is_some());
    // Operators need not agree on the token: the provider has confirmed that it is the account's.
    let same = open.filter(|it| it.old == change.old && it.account == change.new.1);
    let first = same.and(author).filter(|first| *first != operator);
    if only_approves && (first.is_none() || seen.is_some_and(|old| old != *change.old)) {
        // The retry of an approval finds its account in effect.
        return match change.keeps_account() {
            true => Ok(change.respond(&change.describe(), false)),
            false => Err(RejectKind::ProposalGone.into()),
        };
    }
    change.check_set()?;
    change.token = match (same, token.as_deref()) {
        (Some(earlier), None) => earlier.fresh_token(&site, change.owner)?,
        (_, token) => token_change(&site, change.owner, &change.new, token).await?,
    };
    if change.keeps_account() {
        settings::commit(&site, operator, change.edit(ShortText::EMPTY)).await?;
    } else if let Some(first) = first {
        slot.end(first, change.edit(operator)).await?;
    } else {
        let mut done = pending_text(&change.describe(), slot.put(operator, &change, &now).await?);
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
    Json(RejectAccountRequest { mch, shard, service, account }): Json<RejectAccountRequest>,
) -> Routed {
    let (owner, service) = (owner_of(mch.as_deref(), shard)?, text("service", &service)?);
    let slot = Slot::read(&site, owner, service).await?;
    let current = wait(site.control.own_account(owner, service)).await?;
    let done = match slot.proposal() {
        Some(it) if *it.account != *account => return Err(RejectKind::ProposalDiffers.into()),
        Some(it) => format!("rejected {}'s proposal of {account:?}", it.operator),
        None if current == account => return Err(RejectKind::AlreadyApproved.into()),
        None => format!("no {service} account is proposed"),
    };
    slot.end(operator, slot.edit(Vec::new())).await?;
    let done = if current.is_empty() {
        format!("{done}; no account is set")
    } else {
        format!("{done}; the account is {current:?}")
    };
    Ok(json(&Done { done }))
}

/// Expired ones are listed only on request, because released callers take every item for open.
pub(crate) async fn of_merchant(State(site): Site, query: Query) -> Routed {
    let owner = Owner::Merchant(mch_id(&query.required("mch")?)?);
    let with_expired = query.flag("expired")?.unwrap_or(false);
    site.control.check_leads(owner)?;
    let mut all = list(&site, |of, _| of == owner, usize::MAX).await?;
    all.retain(|it| with_expired || !it.expired);
    all.sort_by(|a, b| a.service.cmp(&b.service));
    Ok(json(&all))
}

pub(crate) async fn of_site(State(site): Site, query: Query) -> Routed {
    let only = query.shards()?;
    let is_wanted = |_, shard| only.as_ref().is_none_or(|it| it.contains(&shard));
    Ok(json(&list(&site, is_wanted, query.limit()?).await?))
}

pub(crate) async fn of_cluster(State(site): Site, query: Query) -> Routed {
    let own =
        |shards: BTreeSet<u16>, limit| list(&site, move |_, shard| shards.contains(&shard), limit);
    Ok(json(&collect(&site, (PART, None), query.limit()?, own).await?))
}

/// The proposals of the wanted owners and shards, newest first.
async fn list(
    site: &Context,
    is_wanted: impl Fn(Owner, u16) -> bool,
    limit: usize,
) -> Result<Vec<AccountProposal>, Refusal> {
    let (now, mut found) = (Present::at(site).await?, Vec::new());
    let mut owners = wait(site.control.settings_with_proposals()).await?;
    owners.extend(unlogged(site).clone());
    owners.retain(|(owner, _)| is_wanted(*owner, now.shard(*owner)));
    for (owner, settings) in owners {
        let read = |it: Setting<'_>| {
            Some((owner, ShortText::new(it.name.as_bytes())?, Proposal::read(it)?))
        };
        found.extend(settings.of(Kind::AccountProposal).filter_map(read));
    }
    found.sort_by_key(|(.., proposal)| Reverse(proposal.until_ms));
    found.truncate(limit);
    let mut all = Vec::new();
    for (owner, service, proposal) in found {
        let is_open = proposal.valid_author(owner, &now).is_some()
            && wait(site.control.own_account(owner, service)).await? == *proposal.old;
        let effects = match is_open && all.len() < EFFECTS_MAX {
            true => effect::of(site, owner, &(service, proposal.account.clone())).await?,
            false => Vec::new(),
        };
        all.push(AccountProposal {
            mch: owner.mch_id().map(|it| it.to_string()),
            shard: now.shard(owner),
            service: service.to_string(),
            old: proposal.old.into(),
            account: proposal.account.into(),
            operator: proposal.operator,
            until_ms: proposal.until_ms,
            expired: !is_open,
            durable: proposal.term.is_none(),
            effects,
        });
    }
    Ok(all)
}
