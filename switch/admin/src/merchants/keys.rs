//! Provider keys that the cluster stores. No route returns them.
//!
//! A version moves through an account's slots: proposed, if it needs a second operator; pending,
//! while the channels' links test it with the provider; current, once the provider has accepted it.
//! Each move is one record, on condition that the account is unchanged since it was read.

pub(crate) mod health;
mod removal;
#[cfg(test)]
mod tests;
pub(crate) mod upkeep;
pub(crate) mod view;

use super::accounts;
use crate::api::{KeysChanged, KeysRequest, KeysVersion, PutKeysRequest};
use crate::auth::session::now_ms;
use crate::channel::FileError;
use crate::channel::stored::{self, Bundle};
use crate::config::Config;
use crate::engine::keys::{KeyStore, Slot, Version};
use crate::engine::settings::{Edit, Owner};
use crate::engine::{RejectKind, kind_of_set, signer};
use crate::shared::approvals::{PROPOSAL_TTL, Validity, pending_text};
use crate::shared::request::{ApiError, ApiResult, Json, json, wait};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use protocol::id::ShortText;
use std::time::{Duration, Instant};

/// What these routes need from the configuration.
pub(crate) struct KeyConfig {
    refund_window_ms: u64,
    /// The names of the channels that use WeChat Pay's API v2.
    v2_channels: Vec<String>,
    /// Each channel's ID and set of accounts.
    account_sets: Vec<(u16, String)>,
}

impl KeyConfig {
    pub(crate) fn new(config: &Config) -> Self {
        let v2 =
            config.channels.iter().filter(|it| it.product().is_some_and(|it| it.needs_v2_key()));
        Self {
            refund_window_ms: config.engine.refund_window_h * 3_600_000,
            v2_channels: v2.map(|it| it.name.clone()).collect(),
            account_sets: config.channels.iter().map(|it| (it.id, it.accounts_key())).collect(),
        }
    }
}

/// The new content of some slots.
type Moves<'a> = [(Slot, Option<Version<'a>>)];

const REMOVAL: &Moves<'static> =
    &[(Slot::Proposed, None), (Slot::Pending, None), (Slot::Current, None)];

/// One account in a snapshot of this site's store.
struct Account<'a> {
    site: &'a Context,
    store: KeyStore,
    kind: &'a str,
    id: ShortText,
}

fn snapshot(site: &Context) -> KeyStore {
    site.control.metrics().stored_keys.borrow().clone()
}

impl<'a> Account<'a> {
    fn read(site: &'a Context, provider: &'a str, account: &str) -> Self {
        Self { site, store: snapshot(site), kind: kind_of_set(provider), id: signer(account) }
    }

    fn at_leader(site: &'a Context, provider: &'a str, account: &str) -> Result<Self, ApiError> {
        if stored::fields(kind_of_set(provider)).is_empty() {
            let kinds = stored::kinds().join(", ");
            return Err(ApiError::bad_request(format!("service: expected one of {kinds}")));
        }
        accounts::parse(provider, account)?;
        site.control.check_leads(Owner::CLUSTER)?;
        Ok(Self::read(site, provider, account))
    }

    fn get(&self, slot: Slot) -> Option<Version<'_>> {
        self.store.get(self.kind, self.id.as_str(), slot)
    }

    fn details(&self, slot: Slot) -> Option<KeysVersion> {
        serde_json::from_str(self.get(slot)?.details).ok()
    }

    fn slot_of(&self, version: &str) -> Option<Slot> {
        Slot::ALL
            .into_iter()
            .find(|slot| self.details(*slot).is_some_and(|it| it.version == version))
    }

    fn decrypt(&self, version: Version<'_>) -> Option<Bundle> {
        self.site.kek.unwrap_keys(self.kind, self.id.as_str(), version.wrapped).ok()
    }

    fn keys(&self, slot: Slot) -> Option<Bundle> {
        self.decrypt(self.get(slot)?)
    }

    fn encrypt(&self, keys: &Bundle) -> Result<Vec<u8>, RejectKind> {
        self.site.kek.wrap_keys(self.kind, self.id.as_str(), keys).map_err(|_| RejectKind::Internal)
    }

    fn edit(&self, moves: &Moves<'_>) -> Edit {
        let real = moves.iter().filter(|(slot, new)| self.get(*slot) != *new);
        let changes = real.map(|(slot, new)| slot.change(self.kind, self.id.as_str(), *new));
        let seen = self.store.slots(&format!("{}/{}", self.kind, self.id));
        Edit::new(Owner::CLUSTER, seen, changes.collect())
    }

    /// Retries only while the conflict is with other accounts or settings.
    async fn commit(&self, operator: ShortText, edit: Edit) -> Result<(), ApiError> {
        let until = tokio::time::Instant::now() + settings::CONFLICT_TIMEOUT;
        while !edit.changes.is_empty()
            && !settings::try_commit(self.site, operator, edit.clone(), until).await?
        {
            if snapshot(self.site).slots(&format!("{}/{}", self.kind, self.id)) != edit.seen {
                return Err(RejectKind::Conflict.into());
            }
        }
        Ok(())
    }

    /// Stores a new version in place of any proposal, and returns its ID.
    async fn add(
        &self,
        operator: ShortText,
        slot: Slot,
        details: KeysVersion,
        wrapped: &[u8],
    ) -> Result<String, ApiError> {
        let mut random = [0; 8];
        aws_lc_rs::rand::fill(&mut random).map_err(|_| RejectKind::Internal)?;
        let id = u64::from_le_bytes(random);
        let details = KeysVersion {
            version: format!("{id:016x}"),
            operator: operator.to_string(),
            at_ms: now_ms(),
            restore: wait(self.site.control.newest_restore()).await?.to_string(),
            ..details
        };
        let text = serde_json::to_string(&details).map_err(|_| RejectKind::Internal)?;
        let version = Version { id, details: &text, wrapped };
        self.commit(operator, self.edit(&[(Slot::Proposed, None), (slot, Some(version))])).await?;
        Ok(details.version)
    }

    /// The proposal and its author, if it can still be approved.
    async fn open_proposal(&self) -> Result<Option<(KeysVersion, ShortText)>, ApiError> {
        let Some(proposal) = self.details(Slot::Proposed) else { return Ok(None) };
        let restore = wait(self.site.control.newest_restore()).await?.to_string();
        let author = ShortText::new(proposal.operator.as_bytes()).unwrap_or_default();
        let counts = |left| Validity::current(self.site).is_valid(author, Instant::now() + left);
        let is_open = proposal.restore == restore && time_left(&proposal).is_some_and(counts);
        Ok(is_open.then_some((proposal, author)))
    }

    /// The keys and details that result from changing some fields of the version in `base`.
    fn merge(&self, base: Slot, fields: &Bundle) -> Result<(Bundle, KeysVersion), ApiError> {
        let old = self.keys(base).unwrap_or_default();
        let known = self.details(base).unwrap_or_default();
        let is_lost = |name: &&String| old.get(name).or(fields.get(name)).is_none();
        if let Some(name) = known.fingerprints.keys().chain(known.settings.keys()).find(is_lost) {
            let why = "send it again, because keys.kek cannot decrypt the stored keys";
            let error = FileError::new(name.as_ref(), why);
            return Err(FileError { code: Some("key_undecryptable"), ..error }.into());
        }
        let keys = old.edit(fields)?;
        let mut details = self.describe(&keys)?;
        // Another key-encryption key must not make a key look changed.
        let is_kept = |name: &str| old.get(name).is_some_and(|it| keys.get(name) == Some(it));
        details.fingerprints.extend(known.fingerprints.into_iter().filter(|it| is_kept(&it.0)));
        Ok((keys, details))
    }

    /// Puts another operator's open proposal into effect, if it is the one that `second` approves.
    async fn accept(
        &self,
        second: ShortText,
        is_wanted: impl Fn(&KeysVersion) -> bool,
    ) -> Result<Option<Response>, ApiError> {
        let open =
            self.open_proposal().await?.filter(|(it, author)| is_wanted(it) && *author != second);
        let Some((proposal, author)) = open else { return Ok(None) };
        let (edit, effect, version) = if proposal.removes {
            self.check_removal(proposal.abandons_refunds).await?;
            (self.edit(REMOVAL), REMOVED.to_owned(), String::new())
        } else {
            self.check_replacement(&proposal).await?;
            let moves = [(Slot::Proposed, None), (Slot::Pending, self.get(Slot::Proposed))];
            (self.edit(&moves), self.effect_of(&proposal), proposal.version)
        };
        self.commit(author, Edit { second, ..edit }).await?;
        Ok(Some(self.respond(&effect, version, false)))
    }

    /// As with a new merchant, one operator can set up an unused account: its first keys, its
    /// settings, and the keys that the provider has not confirmed.
    async fn needs_approval(&self, new: &KeysVersion) -> Result<bool, ApiError> {
        let policy = accounts::policy(&settings::read(self.site, Owner::CLUSTER).await?);
        let replaces_keys = match self.details(Slot::Current) {
            Some(current) => replaces_proven_key(&current, new),
            None => self.statuses().any(|it| it.in_file),
        };
        Ok(policy.account_approval
            && (replaces_keys || self.shares_seller(new) || self.is_in_use().await?))
    }

    /// No probe proves a `seller_id`, which decides whose bill an application downloads.
    fn shares_seller(&self, new: &KeysVersion) -> bool {
        let others = self.store.accounts(self.kind).filter(|id| *id != self.id.as_str());
        let mut versions = others.filter_map(|id| self.store.get(self.kind, id, Slot::Current));
        new.settings
            .get("seller_id")
            .is_some_and(|seller| versions.any(|it| it.details.contains(seller)))
    }

    async fn is_in_use(&self) -> Result<bool, ApiError> {
        wait(self.site.control.uses_keys(self.kind, self.id)).await
    }

    /// Whether the pending version may be in use: any site's link uses it as soon as it has proved
    /// it.
    async fn may_use_pending(&self) -> Result<bool, ApiError> {
        let id = self.get(Slot::Pending).map(|it| it.id);
        let is_used_here = self.statuses().any(|it| it.version == id);
        let is_rejected = self.statuses().any(|it| it.rejected.map(|it| it.0) == id);
        let has_fallback = self.get(Slot::Current).is_some();
        Ok(is_used_here || !(is_rejected && has_fallback) && self.is_in_use().await?)
    }

    /// What storing a version does, including what it stops.
    fn effect_of(&self, new: &KeysVersion) -> String {
        let has_secret = |it: &KeysVersion| it.fingerprints.contains_key("app_secret");
        if self.statuses().any(|it| it.in_file) {
            "the new keys are ignored while a keys file has the account".to_owned()
        } else if self.details(Slot::Current).is_some_and(|it| has_secret(&it)) && !has_secret(new)
        {
            format!(
                "{STORED}; without app_secret, payments inside WeChat stop unless appids.page \
                 lists the checkout's appid"
            )
        } else {
            STORED.to_owned()
        }
    }

    fn respond(&self, effect: &str, version: String, pending: bool) -> Response {
        let done = format!("{} account {}: {effect}", self.kind, self.id);
        let (status, done) = match pending {
            true => (StatusCode::ACCEPTED, pending_text(&done, true)),
            false => (StatusCode::OK, done),
        };
        (status, json(&KeysChanged { done, pending, version })).into_response()
    }
}

fn replaces_proven_key(current: &KeysVersion, new: &KeysVersion) -> bool {
    // A public key decides whose callbacks are trusted. An added API v2 key replaces nothing.
    let added = new.fingerprints.keys().filter(|name| *name != "api_v2_key");
    let names = current.fingerprints.keys().chain(added);
    // No probe uses a service account, and its keys move no money.
    names.filter(|name| !stored::SERVICE_ACCOUNT_KEYS.contains(&name.as_str())).any(|name| {
        !current.unprovable.contains(name)
            && current.fingerprints.get(name) != new.fingerprints.get(name)
    })
}

fn time_left(proposal: &KeysVersion) -> Option<Duration> {
    PROPOSAL_TTL.checked_sub(Duration::from_millis(now_ms().saturating_sub(proposal.at_ms)))
}

const STORED: &str = "the new keys take over when the provider accepts them";
const REMOVED: &str = "its stored keys are removed";

/// Omitted fields come from the operator's own open proposal, or else from the newest version.
pub(crate) async fn put(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<PutKeysRequest>,
) -> ApiResult {
    let account = Account::at_leader(&site, &request.provider, &request.account)?.advance().await?;
    let newest = if account.get(Slot::Pending).is_some() { Slot::Pending } else { Slot::Current };
    let open = account.open_proposal().await?;
    let is_own = open.as_ref().is_some_and(|(it, author)| *author == operator && !it.removes);
    let (keys, details) =
        account.merge(if is_own { Slot::Proposed } else { newest }, &request.fields)?;
    if account.channels().next().is_none() {
        return Err(RejectKind::NoChannel
            .because(format!("no channel uses {}", account.kind))
            .into());
    }
    let is_in = |slot| account.keys(slot).is_some_and(|it| it == keys);
    if let Some(same) = account.get(newest).filter(|_| is_in(newest)) {
        let mut effect = "these keys are already stored".to_owned();
        if is_own {
            account.commit(operator, account.edit(&[(Slot::Proposed, None)])).await?;
            effect += ", so your proposal is withdrawn";
        }
        return Ok(account.respond(&effect, format!("{:016x}", same.id), false));
    }
    let is_proposed = is_in(Slot::Proposed);
    if let Some(response) = account.accept(operator, |_| is_proposed).await? {
        return Ok(response);
    }
    account.check_replacement(&details).await?;
    let slot = if account.needs_approval(&details).await? { Slot::Proposed } else { Slot::Pending };
    let mut effect = account.effect_of(&details);
    if !details.unprovable.is_empty() {
        effect += &format!(" (no probe can prove {})", details.unprovable.join(", "));
    }
    match open {
        Some(_) if is_own => effect += "; they include your open proposal",
        Some((_, author)) => effect += &format!("; they replace the proposal of {author}"),
        None => {}
    }
    let version = account.add(operator, slot, details, &account.encrypt(&keys)?).await?;
    Ok(account.respond(&effect, version, slot == Slot::Proposed))
}

pub(crate) async fn remove(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<KeysRequest>,
) -> ApiResult {
    let account = Account::at_leader(&site, &request.provider, &request.account)?;
    let abandons_refunds = request.abandon_refunds;
    let is_same = |it: &KeysVersion| it.removes && it.abandons_refunds == abandons_refunds;
    if let Some(response) = account.accept(operator, is_same).await? {
        return Ok(response);
    }
    if account.get(Slot::Current).or(account.get(Slot::Pending)).is_some() {
        account.check_removal(abandons_refunds).await?;
        let details = KeysVersion { removes: true, abandons_refunds, ..KeysVersion::default() };
        if account.needs_approval(&details).await? {
            let version = account.add(operator, Slot::Proposed, details, &[]).await?;
            return Ok(account.respond(REMOVED, version, true));
        }
    }
    account.commit(operator, account.edit(REMOVAL)).await?;
    Ok(account.respond(REMOVED, String::new(), false))
}

pub(crate) async fn approve(
    State(site): Site,
    Extension(second): Operator,
    Json(KeysRequest { provider, account, version, .. }): Json<KeysRequest>,
) -> ApiResult {
    let account = Account::at_leader(&site, &provider, &account)?.advance().await?;
    if matches!(account.slot_of(&version), Some(Slot::Pending | Slot::Current)) {
        return Ok(account.respond(STORED, version, false));
    }
    let accepted = account.accept(second, |it| it.version == version).await?;
    Ok(accepted.ok_or(RejectKind::ProposalGone)?)
}

/// Any operator may discard a version that is not in use.
pub(crate) async fn discard(
    State(site): Site,
    Extension(operator): Operator,
    Json(KeysRequest { provider, account, version, .. }): Json<KeysRequest>,
) -> ApiResult {
    let account = Account::at_leader(&site, &provider, &account)?.advance().await?;
    let slot = account.slot_of(&version).ok_or(crate::control::ControlError::NotFound)?;
    if slot == Slot::Current || slot == Slot::Pending && account.may_use_pending().await? {
        return Err(removal::in_use("these keys may be in use: replace or remove them instead"));
    }
    account.commit(operator, account.edit(&[(slot, None)])).await?;
    Ok(account.respond("the version is discarded", String::new(), false))
}
