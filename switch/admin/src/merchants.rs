//! Merchants: their limits, credentials, receiving accounts, collection codes, stores and payment
//! links.
//!
//! These routes change merchants' entries and settings, and the account policy. They move no money.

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
pub(crate) mod portal_link;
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
use crate::control::PendingReply;
use crate::engine::AccountInSet;
use crate::engine::merchant::Merchant;
use crate::engine::settings::{Owner, Settings};
use agreements::{AgreementRequest, AgreementResult};
use protocol::id::{MchId, ShortText};

/// What the merchants' routes need from the running node.
pub trait MerchantControl {
    /// A merchant as this site knows it.
    fn merchant(&self, mch_id: MchId) -> PendingReply<Merchant>;

    /// A merchant with its accounts and today's use, as this site knows it.
    fn merchant_in_use(&self, mch_id: MchId) -> PendingReply<MerchantInUse>;

    /// A page of merchants, as this site knows them.
    fn merchants(&self, search: MerchantSearch) -> PendingReply<MerchantPage>;

    /// Up to `limit` stores whose name contains the text, shortest name first.
    fn find_stores(&self, text: String, limit: usize) -> PendingReply<Vec<FoundStore>>;

    /// The names of those merchants that this site knows; empty if one has none.
    fn merchant_names(&self, ids: Vec<MchId>) -> PendingReply<Vec<(MchId, String)>>;

    /// The account that a merchant or shard itself has at a provider, or empty if there is none.
    fn own_account(&self, owner: Owner, provider: ShortText) -> PendingReply<String>;

    /// Previews an owner's accounts at a provider if `new` were assigned in `set`, which comes
    /// first.
    fn accounts_after(
        &self,
        owner: Owner,
        set: ShortText,
        new: &str,
    ) -> PendingReply<Vec<AccountInSet>>;

    /// The current accounts of all merchants, and the defaults.
    fn assigned_accounts(&self) -> PendingReply<Vec<std::sync::Arc<str>>>;

    /// The merchants that have this account as their own, up to `limit` from each shard.
    fn account_holders(
        &self,
        provider: ShortText,
        account: &str,
        limit: usize,
    ) -> PendingReply<Vec<MchId>>;

    /// Whether an assigned account, an open payment or a restore window needs these keys.
    fn uses_keys(&self, kind: &str, id: ShortText) -> PendingReply<bool>;

    /// Identifies the newest restore or forced quorum, or 0 if there was none.
    fn newest_restore(&self) -> PendingReply<u64>;

    /// The settings of every owner that may have a proposed account, as this site knows them.
    fn settings_with_proposals(&self) -> PendingReply<Vec<(Owner, Settings)>>;

    /// Sends a request about an account to its provider.
    fn call_account(&self, account: &str, call: AccountCall) -> PendingReply<String>;

    /// Executes a request about a payer's agreement at its wallet.
    fn agreement(&self, request: AgreementRequest) -> PendingReply<AgreementResult>;

    /// The channels' links to the wallets, once they have started.
    fn providers(&self) -> Option<std::sync::Arc<dyn providers::Providers>> {
        None
    }

    /// The delivery of a merchant's events. Only the leader knows attempts and retries.
    fn webhook_state(&self, mch_id: MchId) -> PendingReply<crate::engine::WebhookState>;
}

/// A filter for the list of merchants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MerchantSearch {
    /// A case-insensitive substring of the ID, the name or an own account; may be empty.
    pub text: String,
    /// The text must match in full.
    pub exact: bool,
    /// Only those with this status.
    pub status: Option<StatusSpec>,
    /// Only those whose id follows this one.
    pub after: Option<MchId>,
    /// The maximum number of results, at least 1.
    pub limit: usize,
}
