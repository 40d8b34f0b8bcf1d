//! A shard's replicated state, and the only code that can change it.
//!
//! [`State`] dereferences to [`Replicated`] for reading. Writing needs its private field, so it
//! compiles only below this module:
//!
//! - `apply/` applies committed records.
//! - `eviction.rs` and `checkpoint.rs` move payments between memory and disk.
//! - `proposals.rs` and `outbox/schedule.rs` give the leader its own fields, and no others.
//!
//! Any other method here that takes `&mut Engine` or `&mut State` must be private to this module.

pub(crate) mod apply;
pub(crate) mod channel_names;
pub(crate) mod checkpoint;
pub(crate) mod drains;
pub(crate) mod eviction;
pub(crate) mod ids;
pub mod keys;
pub(crate) mod maintenance;
pub(crate) mod merchants;
pub(crate) mod namespace;
pub(crate) mod orders;
pub(crate) mod outbox;
mod proposals;
pub(crate) mod restore;
pub mod settings;
pub(crate) mod tombstones;
pub(crate) mod traces;

pub(crate) use eviction::Stored;
pub(crate) use ids::{IDS_END, Ids};
pub(crate) use merchants::accounts::{AccountNames, Accounts};
pub(crate) use merchants::daily::until_tomorrow_ms;
pub(crate) use merchants::directory::Entry;
pub(crate) use merchants::limit::{Gcra, Usage};
pub(crate) use outbox::{Outbox, Stage, UndeliveredEvent, event_id, oldest_held};
pub(crate) use tombstones::{Tombstone, Tombstones};
pub(crate) use traces::Traces;

use crate::collections::Snapshot;
use crate::{EngineConfig, Level};
use channel_names::ChannelNames;
use checkpoint::Freeze;
use drains::Drains;
use merchants::directory::Directory;
use merchants::former::FormerAccounts;
use orders::Orders;
use protocol::id::{MchId, ShortText};
use protocol::message::Offer;
use restore::RestoreWindow;
use settings::Settings;
use std::collections::HashMap;
use std::sync::Arc;

/// A shard's state, read-only outside this module. It must never implement `DerefMut`.
pub(crate) struct State {
    inner: Replicated,
    /// Which payments the site's history store has.
    stored: Stored,
    /// The checkpoint being written.
    freeze: Option<Box<Freeze>>,
    /// The payments whose leader-only (`live`) fields remain from this replica's last leadership.
    uncleared: Snapshot,
}

/// The result of applying the log. For speed, the leader's fields and proposals are embedded in it.
pub(crate) struct Replicated {
    pub(crate) merchants: Directory,
    pub(crate) orders: Orders,
    /// The order IDs that are blocked because their cancel came before their payment.
    pub(crate) tombstones: Tombstones,
    pub(crate) outbox: Outbox,
    pub(crate) counters: Counters,
    pub(crate) ids: Ids,
    /// A bitmask of the site IDs that must not lead. Kept in shard 0.
    pub(crate) drained_sites: u64,
    /// A bitmask of the site IDs whose last membership change was a forced removal.
    pub(crate) forced_out: u64,
    /// The format level, which decides how records are applied.
    pub(crate) level: Level,
    /// The provider that each channel ID stands for.
    pub(crate) channel_names: Arc<ChannelNames>,
    /// Channels that get no new charges; kept in shard 0.
    pub(crate) drains: Arc<Drains>,
    /// What providers may know that a restore has lost.
    pub(crate) restore: Arc<RestoreWindow>,
    /// The interned account names that attempts refer to.
    pub(crate) accounts: AccountNames,
    /// Accounts of merchants that have none of their own.
    pub(crate) default_accounts: Accounts,
    pub(crate) former_accounts: FormerAccounts,
    /// The cluster's settings; kept in shard 0.
    pub(crate) settings: Settings,
    /// Provider accounts' keys; kept in shard 0.
    pub(crate) keys: keys::KeyStore,
    /// Offers, such as QR codes, of payments that wait for their payer.
    pub(crate) offers: HashMap<u64, Arc<Offer>>,
    /// The card trace numbers (STANs) that committed records have taken.
    pub(crate) traces: Traces,
    /// Index of the last block (Raft entry) applied.
    pub(crate) applied: u64,
    /// No block after this index has a `Suspend` record. Starts at a loaded checkpoint's index.
    pub(crate) last_suspension: u64,
}

impl State {
    pub(crate) fn new(inner: Replicated, stored: Stored) -> Self {
        Self { inner, stored, freeze: None, uncleared: Snapshot::default() }
    }

    #[cfg(test)]
    pub(crate) fn corrupt(&mut self) -> &mut Replicated {
        &mut self.inner
    }
}

impl std::ops::Deref for State {
    type Target = Replicated;

    #[inline]
    fn deref(&self) -> &Replicated {
        &self.inner
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Counters {
    pub(crate) ignored_records: u64,
    pub(crate) manual_attempts: u64,
    pub(crate) manual_follow_ups: u64,
    /// The order IDs that record a payment link, or its closing, instead of a payment.
    pub(crate) markers: u64,
}

impl Replicated {
    /// A merchant's own account in a set, or the default account if `owner` is `None`.
    pub(crate) fn assigned(&self, owner: Option<MchId>, set: &ShortText) -> Option<&Arc<str>> {
        match owner {
            Some(mch_id) => self.merchants.at(self.merchants.find(&mch_id)?).accounts.of(set),
            None => self.default_accounts.of(set),
        }
    }

    pub(crate) fn new(config: &EngineConfig) -> Self {
        Self {
            merchants: Directory::default(),
            orders: Orders::new(),
            tombstones: Tombstones::default(),
            outbox: Outbox::new(config.cell.event_prefix(config.shard), config.outbox_max),
            counters: Counters::default(),
            ids: Ids::default(),
            drained_sites: 0,
            forced_out: 0,
            level: Level::FIRST,
            channel_names: Arc::default(),
            drains: Arc::default(),
            restore: Arc::default(),
            accounts: AccountNames::new(),
            default_accounts: Accounts::default(),
            former_accounts: FormerAccounts::default(),
            settings: Settings::default(),
            keys: keys::KeyStore::default(),
            offers: HashMap::new(),
            traces: Traces::default(),
            applied: 0,
            last_suspension: 0,
        }
    }
}
