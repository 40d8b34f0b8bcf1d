//! Read-only access: response bodies, views, searches and the books' records. Every method takes
//! `&self`.

pub(crate) mod accounts;
pub(crate) mod agreements;
pub(crate) mod books;
pub(crate) mod events;
pub(crate) mod search;
pub(crate) mod view;

use crate::input::{Now, PayInput};
use crate::merchant::Merchant;
use crate::record::TombstonePut;
use crate::settings::{Owner, Settings};
use crate::state::Accounts;
use crate::{Drains, Engine, Level};
use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo, ShortText};
use std::sync::Arc;

impl Engine {
    /// The end of the year 9999, in Unix milliseconds. It stands for "for ever" where a date is due.
    pub const FOR_EVER_MS: u64 = 253_402_300_799_000;

    /// The committed merchants, in no particular order. Loading a checkpoint does not report them
    /// through [`crate::Outputs::merchants`].
    pub fn merchants(&self) -> impl Iterator<Item = &Merchant> {
        self.state.merchants.entries().iter().map(|entry| &entry.merchant)
    }

    /// The drained channels, as this shard's log has them.
    pub fn drains(&self) -> &Arc<Drains> {
        &self.state.drains
    }

    /// Whether a payment with this merchant and order ID exists.
    pub fn has_payment(&self, pay: &PayInput<'_>) -> bool {
        let merchant = self.state.merchants.find(&pay.origin.mch_id);
        merchant.and_then(|it| self.state.orders.find(&pay.digest, it, &pay.out_trade_no)).is_some()
    }

    /// Returns the shard ID.
    pub fn shard(&self) -> u16 {
        self.config.shard
    }

    /// The sites that must not lead any shard, as one bit per site ID. Only shard 0 has them.
    pub fn drained(&self) -> u64 {
        self.state.drained_sites
    }

    /// The sites that `recover --force-quorum` removed and nobody has changed since, one bit each.
    pub fn forced_out(&self) -> u64 {
        self.state.forced_out
    }

    /// The index of the last log entry applied.
    pub fn applied(&self) -> u64 {
        self.state.applied
    }

    /// Returns the state's format level.
    pub fn level(&self) -> Level {
        self.state.level
    }

    /// Whether the state has no merchants, settings or drains yet, and therefore no payments.
    pub fn is_blank(&self) -> bool {
        self.state.merchants.entries().is_empty()
            && self.state.drained_sites == 0
            && self.state.settings.is_empty()
            && *self.state.drains == Drains::default()
    }

    /// Until when an order ID that was cancelled before its payment is closed, in Unix milliseconds.
    pub fn blocked_until_ms(&self, mch_id: &MchId, no: &OutTradeNo, now: Now) -> Option<u64> {
        let (digest, tombstones) = (order_digest(mch_id, no), &self.state.tombstones);
        if self.link_closed_ms(&digest).is_some() || tombstones.since_restore.contains_key(&digest)
        {
            return Some(Self::FOR_EVER_MS);
        }
        tombstones.find(&digest, now).map(|tombstone| tombstone.until_ms)
    }

    /// The tombstones that await their markers. A restore must repeat them after it opens its
    /// windows, which forgets that. The log that it loses cannot have accepted a pay for these IDs.
    pub fn awaiting_markers(&self, now_ms: u64) -> impl Iterator<Item = TombstonePut> {
        let tombstones = &self.state.tombstones;
        tombstones.since_restore.iter().filter_map(move |(digest, &out_trade_no)| {
            let it = tombstones.by_digest.get(digest)?;
            let mch_id = self.state.merchants.at(it.merchant).merchant.mch_id;
            let put = TombstonePut { mch_id, out_trade_no, signed_ms: 0, until_ms: it.until_ms };
            (it.signed_ms == 0 && now_ms < it.until_ms).then_some(put)
        })
    }

    /// A merchant's or the shard's committed settings, or `None` if there is no such merchant.
    pub fn settings(&self, owner: Owner) -> Option<&Settings> {
        self.owned_by(owner).map(|(settings, _)| settings)
    }

    /// An owner's own account at a provider.
    pub fn own_account(&self, owner: Owner, kind: &ShortText) -> Option<&str> {
        self.owned_by(owner)?.1.of(kind).map(|account| &**account)
    }

    fn owned_by(&self, owner: Owner) -> Option<(&Settings, &Accounts)> {
        let Some(mch_id) = owner.mch_id() else {
            return Some((&self.state.settings, &self.state.default_accounts));
        };
        let entry = self.state.merchants.at(self.state.merchants.find(&mch_id)?);
        Some((&entry.merchant.settings, &entry.accounts))
    }

    /// A merchant as committed.
    pub fn merchant(&self, mch_id: &MchId) -> Option<&Merchant> {
        self.state.merchants.find(mch_id).map(|index| &self.state.merchants.at(index).merchant)
    }
}
