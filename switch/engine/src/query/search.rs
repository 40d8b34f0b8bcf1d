//! Read-only searches for operators: payments by any of their IDs, and merchants with the usage of
//! their limits. They run on the worker's thread, so none scans all payments or all merchants. A
//! *digest* is the hash of merchant ID and order ID.

use crate::merchant::Merchant;
use crate::order::Order;
use crate::settings::{Owner, Settings};
use crate::state::until_tomorrow_ms;
use crate::{Engine, OrderView};
use protocol::channel::is_part_of_card_ref;
use protocol::code::Method;
use protocol::id::{MchId, ShortText, TransactionId};
use protocol::message::{LinkTerms, LinkValidity};
use protocol::money::Currency;
use std::ops::Range;
use std::sync::Arc;

/// A merchant with its accounts and today's usage of its daily caps.
#[derive(Clone, Debug)]
pub struct MerchantUse {
    /// The merchant's keys, limits and settings.
    pub merchant: Merchant,
    /// The accounts that receive its payments.
    pub accounts: Vec<AccountUse>,
    /// The wallets' sets whose default account it is denied, as it has its own at another wallet.
    pub lost_wallets: Vec<ShortText>,
    /// Today's sums, by currency.
    pub today: Vec<DailyUse>,
    /// When the merchant's next day begins, Unix milliseconds.
    pub day_ends_ms: u64,
}

/// An account at a kind of provider.
#[derive(Clone, Debug)]
pub struct AccountUse {
    /// The set of accounts: the kind of provider, optionally followed by `:SET`.
    pub kind: ShortText,
    /// The account.
    pub account: Arc<str>,
    /// Whether it is the merchant's own account, rather than the default.
    pub own: bool,
}

/// Today's sum in one currency, as the daily cap counts it; minor units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DailyUse {
    /// The currency, or `None` for a sum from format level 1, which counts for every currency.
    pub currency: Option<Currency>,
    /// The sum of accepted payments, except those that ended unpaid.
    pub used: i64,
    /// The daily cap, or 0 if there is none.
    pub cap: i64,
}

impl Engine {
    /// The merchants in order of creation, which is the same at all sites, from index `first`.
    pub fn merchants_from(&self, first: usize) -> impl Iterator<Item = &Merchant> {
        self.state.merchants.entries().iter().skip(first).map(|entry| &entry.merchant)
    }

    /// The sequence of the committed payment with this id, which may have left memory.
    pub fn sequence_by_id(&self, id: TransactionId) -> Option<u64> {
        self.sequence_of(id).filter(|sequence| (1..self.state.orders.committed).contains(sequence))
    }

    /// The committed payment in memory that has this digest.
    pub fn view_by_digest(&self, digest: &[u8; 16]) -> Option<OrderView> {
        self.view(self.committed_by_digest(digest)?.0)
    }

    /// As [`Self::view_by_digest`], but only if an attempt's charge ID contains the digest `sent`.
    /// This excludes another deployment's charge for the same order ID.
    pub fn view_sent_as(&self, digest: &[u8; 16], sent: &[u8; 16]) -> Option<OrderView> {
        self.view_by_digest(digest).filter(|view| {
            let mut attempts = view.attempts.iter();
            attempts.any(|it| self.state.orders.provider_digest(view.sequence, it.ordinal) == *sent)
        })
    }

    /// Finds payments by order ID, refund ID or provider's transaction ID, among the open and the
    /// `recent` newest ones, optionally of one merchant. Returns at most `limit`, newest first.
    pub fn views_with_id(
        &self,
        of: Option<&MchId>,
        id: &ShortText,
        recent: u64,
        limit: usize,
    ) -> Vec<OrderView> {
        let merchant = of.map(|mch_id| self.state.merchants.find(mch_id));
        let newest =
            self.state.orders.committed.saturating_sub(recent)..self.state.orders.committed;
        let older = self.state.orders.busy.ones().filter(|sequence| *sequence < newest.start);
        let is_match = |sequence: &u64| {
            self.state.orders.payment(*sequence).is_some_and(|order| {
                merchant.is_none_or(|merchant| merchant == Some(order.merchant))
                    && self.has_id(*sequence, id)
            })
        };
        let found: Vec<u64> = older.chain(newest.clone()).filter(is_match).collect();
        found.into_iter().rev().take(limit).filter_map(|sequence| self.view(sequence)).collect()
    }

    /// The merchants that have this ID among the `recent` newest payment links in memory.
    pub fn link_owners(&self, id: &ShortText, recent: usize) -> Vec<MchId> {
        let orders = &self.state.orders;
        let newest =
            orders.markers.keys().rev().take(recent).filter_map(|it| orders.committed(*it));
        let found = newest.filter(|it| it.is_link() && it.out_trade_no.as_bytes() == id.as_bytes());
        found.map(|it| self.state.merchants.at(it.merchant).merchant.mch_id).collect()
    }

    /// The committed payment link in memory with this digest, and whether it is valid at `now_ms`.
    pub fn link_by_digest(&self, digest: &[u8; 16], now_ms: u64) -> Option<LinkTerms> {
        let (sequence, link) = self.committed_by_digest(digest).filter(|(_, it)| it.is_link())?;
        let validity = match link.time_expire_ms {
            end_ms if (link.created_ms + 1..end_ms).contains(&self.restored_ms()) => {
                LinkValidity::Restored
            }
            end_ms if end_ms <= now_ms => LinkValidity::Expired,
            _ => LinkValidity::Valid,
        };
        Some(LinkTerms { validity, ..self.link_terms(sequence) })
    }

    /// When a payment link was closed, given the digest of the order ID that records the close.
    pub fn link_closed_ms(&self, digest: &[u8; 16]) -> Option<u64> {
        let (_, order) = self.committed_by_digest(digest)?;
        (order.is_marker() && !order.is_link()).then_some(order.created_ms)
    }

    fn committed_by_digest(&self, digest: &[u8; 16]) -> Option<(u64, &Order)> {
        let is_it = |sequence| self.state.orders[sequence].digest == *digest;
        let sequence = self.state.orders.index.find(digest, is_it)?;
        Some((sequence, self.state.orders.committed(sequence)?))
    }

    fn has_id(&self, sequence: u64, id: &ShortText) -> bool {
        let order = &self.state.orders[sequence];
        let attempts = 1..=order.attempt.ordinal;
        let mut attempts =
            attempts.filter_map(|ordinal| self.state.orders.attempt(sequence, ordinal));
        let mut refunds = self.follow_ups_of(sequence).filter(|(_, refund)| !refund.proposed);
        let matches = |reference: ShortText| {
            reference == *id
                || order.method == Method::Card
                    && is_part_of_card_ref(id.as_str(), reference.as_str())
        };
        order.out_trade_no.as_bytes() == id.as_bytes()
            || attempts.any(|attempt| matches(attempt.reference().0))
            || refunds.any(|(_, refund)| {
                refund.out_refund_no.as_bytes() == id.as_bytes() || matches(refund.channel_ref)
            })
    }

    /// How many merchants the shard has. A merchant's index never changes.
    pub fn merchant_count(&self) -> usize {
        self.state.merchants.entries().len()
    }

    /// Returns the wanted merchants in a range of indexes whose ID, name or own account `fits`.
    pub fn merchant_ids(
        &self,
        range: Range<usize>,
        is_wanted: impl Fn(&Merchant) -> bool,
        fits: impl Fn(&str) -> bool,
    ) -> Vec<MchId> {
        let entries = self.state.merchants.entries().iter().skip(range.start).take(range.len());
        let found = entries.filter(|entry| {
            is_wanted(&entry.merchant)
                && (fits(entry.merchant.mch_id.as_str())
                    || entry.merchant.name().is_some_and(&fits)
                    || entry.accounts.iter().any(|(_, account)| fits(account)))
        });
        found.map(|entry| entry.merchant.mch_id).collect()
    }

    /// Returns the default accounts and those of all merchants.
    pub fn assigned_accounts(&self) -> Vec<Arc<str>> {
        let own = self.state.merchants.entries().iter().flat_map(|it| it.accounts.iter());
        own.chain(self.state.default_accounts.iter()).map(|(_, it)| Arc::clone(it)).collect()
    }

    /// The settings in which an account may await approval: the shard's, and some merchants'.
    pub fn settings_with_proposals(&self) -> Vec<(Owner, Settings)> {
        let merchants = self.state.merchants.with_proposals.iter().map(|index| {
            let merchant = &self.state.merchants.at(*index).merchant;
            (Owner::Merchant(merchant.mch_id), merchant.settings.clone())
        });
        merchants.chain([(Owner::Shard(self.shard()), self.state.settings.clone())]).collect()
    }

    /// A merchant as committed, with its use of its limits at this time, Unix microseconds.
    pub fn merchant_use(&self, mch_id: &MchId, wall_us: u64) -> Option<MerchantUse> {
        let entry = self.state.merchants.at(self.state.merchants.find(mch_id)?);
        let limits = entry.merchant.limits_at(wall_us / 1000);
        let defaults = || self.state.default_accounts.iter();
        let shared = defaults().filter(|(set, _)| entry.accounts.allows_default(set));
        let lost = defaults().map(|(set, _)| *set).filter(|set| entry.accounts.loses_wallet(set));
        let accounts =
            entry.accounts.iter().map(|it| (it, true)).chain(shared.map(|it| (it, false)));
        let daily = |(currency, used): (Option<Currency>, i64)| DailyUse {
            currency,
            used,
            cap: currency.map_or(limits.daily_cap, |currency| limits.bounds(currency).daily_cap),
        };
        Some(MerchantUse {
            merchant: entry.merchant.clone(),
            accounts: accounts
                .map(|((kind, it), own)| AccountUse { kind: *kind, account: Arc::clone(it), own })
                .collect(),
            lost_wallets: lost.collect(),
            today: entry.applied.daily.today(wall_us, limits).into_iter().map(daily).collect(),
            day_ends_ms: wall_us / 1000 + u64::from(until_tomorrow_ms(wall_us, limits)),
        })
    }
}
