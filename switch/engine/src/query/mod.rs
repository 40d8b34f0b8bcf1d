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
use crate::settings::{Owner, Settings};
use crate::state::Accounts;
use crate::{Drains, Engine, Level};
use protocol::channel::order_digest;
use protocol::id::{MchId, OutTradeNo, ShortText};
use std::sync::Arc;

impl Engine {
    /// The committed merchants, in no particular order. A restore does not report them through
    /// [`crate::Outputs::merchants`].
    pub fn merchants(&self) -> impl Iterator<Item = &Merchant> {
        self.state.merchants.entries().iter().map(|entry| &entry.merchant)
    }

    /// The drained channels, as this shard's log has them.
    pub fn drains(&self) -> &Arc<Drains> {
        &self.state.drains
    }

    /// Whether a payment of this merchant and number exists.
    pub fn knows(&self, pay: &PayInput<'_>) -> bool {
        let merchant = self.state.merchants.find(&pay.origin.mch_id);
        merchant.and_then(|it| self.state.orders.find(&pay.digest, it, &pay.out_trade_no)).is_some()
    }

    /// The shard.
    pub fn shard(&self) -> u16 {
        self.config.shard
    }

    /// Sites that shall not lead any shard, a bit per site number. Kept by the
    /// engine of shard 0 only.
    pub fn drained(&self) -> u64 {
        self.state.drained
    }

    /// Sites whose last membership change was a forced removal, a bit per site number.
    pub fn forced_out(&self) -> u64 {
        self.state.forced_out
    }

    /// Index of the last block applied.
    pub fn applied(&self) -> u64 {
        self.state.applied
    }

    /// The level of the state.
    pub fn level(&self) -> Level {
        self.state.level
    }

    /// Whether its log has said nothing yet that the state is made of: payments need
    /// a merchant.
    pub fn is_blank(&self) -> bool {
        self.state.merchants.entries().is_empty()
            && self.state.drained == 0
            && self.state.settings.is_empty()
            && *self.state.drains == Drains::default()
    }

    /// Until when a number is shut, Unix milliseconds: it was cancelled before its pay came.
    pub fn shut_until_ms(&self, mch_id: &MchId, no: &OutTradeNo, now: Now) -> Option<u64> {
        self.state.tombstones.find(&order_digest(mch_id, no), now).map(|number| number.until_ms)
    }

    /// An owner's committed settings; `None`: there is no such merchant.
    pub fn settings(&self, owner: Owner) -> Option<&Settings> {
        self.owned_by(owner).map(|(settings, _)| settings)
    }

    /// An owner's own account at a provider.
    pub fn own_account(&self, owner: Owner, kind: &ShortText) -> Option<&str> {
        self.owned_by(owner)?.1.of(kind).map(|account| &**account)
    }

    fn owned_by(&self, owner: Owner) -> Option<(&Settings, &Accounts)> {
        let Some(mch_id) = owner.mch_id() else {
            return Some((&self.state.settings, &self.state.accounts_of_all));
        };
        let entry = self.state.merchants.at(self.state.merchants.find(&mch_id)?);
        Some((&entry.merchant.settings, &entry.accounts))
    }

    /// A merchant as committed.
    pub fn merchant(&self, mch_id: &MchId) -> Option<&Merchant> {
        self.state.merchants.find(mch_id).map(|place| &self.state.merchants.at(place).merchant)
    }
}
