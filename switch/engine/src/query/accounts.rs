//! Previews a change of accounts: which ones would receive the money, and who else uses them.

use crate::keys::KeyStore;
use crate::settings::Owner;
use crate::state::Accounts;
use crate::state::merchants::accounts::{is_wallet, payee};
use crate::{Engine, kind_of_set, signer};
use protocol::id::{MchId, ShortText};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The account of an owner (a merchant, or the default) in one set of a provider's accounts.
#[derive(Clone, Debug, Default)]
pub struct AccountInSet {
    /// The set's name: `KIND` or `KIND:SET`, where `KIND` is the kind of provider.
    pub set: ShortText,
    /// The owner's own account, or else the default that serves it.
    pub account: Option<Arc<str>>,
    /// Whether a merchant's money would go to the default account, which other merchants share.
    pub is_default: bool,
    /// Whether the merchant's account at another wallet denies it this wallet's default account.
    pub is_lost: bool,
    /// Whether a channel uses the set.
    pub is_used: bool,
    /// Whether the owner's profit-sharing receivers must be added again at this account.
    pub needs_receivers: bool,
    /// The owner's replaced accounts that are still queried after a restore, because a new payment
    /// may repeat a lost one there. While such a query fails, new payments are rejected.
    pub still_queried: BTreeSet<String>,
    /// The owner's store profile at this account.
    pub profile: Option<switch_contract::StoreProfile>,
}

impl Engine {
    /// Returns the owner's accounts as they would be after assigning `account` (empty removes it):
    /// first in `set`, then in the provider's other sets in use, and at the wallets whose default
    /// account the merchant is denied or gets back. An unknown merchant counts as new.
    pub fn accounts_after(&self, owner: Owner, set: ShortText, account: &str) -> Vec<AccountInSet> {
        let none = Accounts::default();
        let before = self.owned_by(owner).map_or(&none, |(_, own)| own);
        let mut own = before.clone();
        own.put(set, account);
        let defaults = if owner.mch_id().is_some() { &self.state.default_accounts } else { &none };
        let channels =
            self.config.channels.iter().filter_map(|it| Some((it.provider.as_ref()?.set, it.id)));
        let mut used: BTreeSet<_> = channels.clone().map(|(set, _)| set).collect();
        used.retain(|it| {
            let is_lost = own.loses_wallet(it) || before.loses_wallet(it);
            kind_of_set(it.as_str()) == kind_of_set(set.as_str())
                || is_lost && is_wallet(&set) && defaults.of(it).is_some()
        });
        let in_set = |set: &ShortText| {
            let is_used = used.contains(set);
            let mut channels = channels.clone().filter(|(it, _)| it == set);
            let account = match is_used {
                true => {
                    channels.find_map(|(_, channel)| self.account_among(&own, defaults, channel))
                }
                false => own.of(set),
            };
            let is_default = account.is_some_and(|it| defaults.has_payee(payee(set, it)));
            let needs_receivers = account.is_some_and(|it| self.needs_receivers(owner, set, it));
            AccountInSet {
                set: *set,
                account: account.cloned(),
                is_default,
                is_lost: own.loses_wallet(set) && defaults.of(set).is_some(),
                is_used,
                needs_receivers,
                profile: account.and_then(|it| Some(self.store_profile(owner, it)?.owned())),
                still_queried: self.queried_after_change(owner, set, account),
            }
        };
        [&set].into_iter().chain(used.iter().filter(|it| **it != set)).map(in_set).collect()
    }

    /// Whether profit-sharing receivers must be added again. A wallet stores them by account.
    fn needs_receivers(&self, owner: Owner, set: &ShortText, new: &Arc<str>) -> bool {
        let Some((settings, own)) = self.owned_by(owner) else { return false };
        let mut channels = self
            .config
            .channels
            .iter()
            .filter(|it| it.sharing && it.provider.as_ref().is_some_and(|it| it.set == *set));
        let defaults = &self.state.default_accounts;
        let has_receivers = match owner {
            Owner::Merchant(_) => settings.has_receivers_at(kind_of_set(set.as_str())),
            // The merchants of other shards use a default account too.
            Owner::Shard(_) => own.has_kind_of(set),
        };
        has_receivers && channels.any(|it| self.account_among(own, defaults, it.id) != Some(new))
    }

    /// The stored keys of provider accounts. Only shard 0 has any.
    pub fn stored_keys(&self) -> &KeyStore {
        &self.state.keys
    }

    /// Whether the keys with this ID are needed by an assigned account, by an open payment, or to
    /// query for payments that a restore has lost.
    pub fn uses_keys(&self, kind: &str, id: ShortText) -> bool {
        let is_of_kind =
            |channel| self.provider(channel).is_some_and(|it| it.kind.as_str() == kind);
        let own = self.state.merchants.entries().iter().flat_map(|it| it.accounts.iter());
        let mut assigned = own.chain(self.state.default_accounts.iter());
        let mut open = self.open_attempts().filter(|it| is_of_kind(it.channel));
        // The records that a restore lost may have used any account.
        self.restore_window().channels.keys().any(|it| is_of_kind(*it))
            || assigned.any(|(set, it)| kind_of_set(set.as_str()) == kind && signer(it) == id)
            || open.any(|it| signer(self.state.accounts.text(it.account)) == id)
    }

    /// Returns up to `limit` merchants whose own account is the same card terminal or wallet
    /// seller.
    pub fn account_holders(&self, set: &ShortText, account: &str, limit: usize) -> Vec<MchId> {
        let payee = payee(set, account);
        let found = self.state.merchants.by_payee(payee).filter(|it| it.accounts.has_payee(payee));
        found.take(limit).map(|entry| entry.merchant.mch_id).collect()
    }
}
