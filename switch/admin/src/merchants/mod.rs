//! Merchants: their limits, credentials, receiving accounts, codes, stores and links.
//!
//! It changes merchants' entries and settings, and the policy for accounts. It moves no money.

pub(crate) mod accounts;
pub mod agreements;
pub(crate) mod api;
pub(crate) mod codes;
pub(crate) mod keys;
pub(crate) mod links;
pub(crate) mod names;
pub(crate) mod onboarding;
#[cfg(test)]
pub(crate) mod openapi;
pub mod providers;
pub(crate) mod registry;
pub(crate) mod risk;
pub(crate) mod shops;
pub(crate) mod stores;
pub(crate) mod tokens;
pub(crate) mod webhooks;

use crate::api::{FoundStore, MerchantInUse, MerchantPage};
use crate::channel::AccountCall;
use crate::config::merchants::StatusSpec;
use crate::control::Answer;
use crate::engine::SetAccount;
use crate::engine::merchant::Merchant;
use crate::engine::settings::{Owner, Settings};
use agreements::{AgreementRequest, AgreementResult};
use protocol::id::{MchId, ShortText};

/// What the merchants' routes need from the running node.
pub trait MerchantControl {
    /// A merchant as this site knows it.
    fn merchant(&self, mch_id: MchId) -> Answer<Merchant>;

    /// A merchant with its accounts and today's use, as this site knows it.
    fn merchant_in_use(&self, mch_id: MchId) -> Answer<MerchantInUse>;

    /// A page of merchants, as this site knows them.
    fn merchants(&self, search: MerchantSearch) -> Answer<MerchantPage>;

    /// Up to `limit` stores whose name contains the text, shortest name first.
    fn find_stores(&self, text: String, limit: usize) -> Answer<Vec<FoundStore>>;

    /// The names of those merchants that this site knows; empty if one has none.
    fn merchant_names(&self, ids: Vec<MchId>) -> Answer<Vec<(MchId, String)>>;

    /// An owner's own account at a provider, as this site knows it; empty: none.
    fn own_account(&self, owner: Owner, service: ShortText) -> Answer<String>;

    /// An owner's accounts at a provider, if `new` became its own in this set, which comes first.
    fn accounts_after(&self, owner: Owner, set: ShortText, new: &str) -> Answer<Vec<SetAccount>>;

    /// The current accounts of all merchants, and the defaults.
    fn assigned_accounts(&self) -> Answer<Vec<std::sync::Arc<str>>>;

    /// The merchants that have this account as their own, up to `limit` from each shard.
    fn account_holders(
        &self,
        service: ShortText,
        account: &str,
        limit: usize,
    ) -> Answer<Vec<MchId>>;

    /// Whether an assigned account, an open payment or a restore window needs these keys.
    fn uses_keys(&self, kind: &str, id: ShortText) -> Answer<bool>;

    /// Identifies the newest restore or forced quorum; 0: there was none.
    fn newest_restore(&self) -> Answer<u64>;

    /// The settings of every owner that may have a proposed account, as this site knows them.
    fn settings_with_proposals(&self) -> Answer<Vec<(Owner, Settings)>>;

    /// Sends a request about an account to its provider.
    fn call_account(&self, account: &str, call: AccountCall) -> Answer<String>;

    /// Queries or ends, at the provider, the agreement that a payment has signed.
    fn agreement(&self, request: AgreementRequest) -> Answer<AgreementResult>;

    /// The links to wallets, once they have started.
    fn providers(&self) -> Option<std::sync::Arc<dyn providers::Providers>> {
        None
    }

    /// The delivery of a merchant's events. Only the leader knows attempts and retries.
    fn webhook_state(&self, mch_id: MchId) -> Answer<crate::engine::WebhookState>;
}

/// Which merchants are listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MerchantSearch {
    /// Part of the id, the name or an own account, in any case; may be empty.
    pub text: String,
    /// The text must match in full.
    pub exact: bool,
    /// Only those with this status.
    pub status: Option<StatusSpec>,
    /// Only those whose id follows this one.
    pub after: Option<MchId>,
    /// At most so many; from 1.
    pub limit: usize,
}
