//! Channels that operators have drained: they get no new charges, and everything else goes on.
//!
//! A *hold* is a drain in the name of `payswitch recover`. It stops refunds too, at a channel that
//! cannot recognise what a lost part of the log has sent (docs/internals/state-machine.md, C18).
//!
//! `payswitch restore` also drains every other channel. No channel is used while one of those drains
//! remains: a retried payment would be routed to another provider, and be charged twice.
//!
//! The records stand in shard 0, and its state holds for all shards of a site. From format level 6
//! on. Tested in `tests/rules/requests/routes.rs` and `tests/rules/restore/holds.rs`.

use crate::record::{Body, ChannelDrain, put_text, put_u16, put_u64};
use protocol::id::ShortText;
use std::collections::BTreeMap;

/// The operator that a hold names.
pub const RECOVERY: &str = "payswitch recover";
/// The operator that the other drains of a restore name.
pub const RESTORE: &str = "payswitch restore";

impl ChannelDrain {
    /// The record that drains a channel until all are released. An operator's drain stays in force.
    pub fn until_release(channel: u16) -> Self {
        let operator = ShortText::new(RESTORE.as_bytes()).unwrap_or_default();
        Self { operator, channel, drained: true }
    }

    /// The records that hold a channel. The first ends an operator's drain, which would stay.
    pub fn hold(channel: u16) -> [Self; 2] {
        let operator = ShortText::new(RECOVERY.as_bytes()).unwrap_or_default();
        [false, true].map(|drained| Self { operator, channel, drained })
    }
}

/// Who drained a channel, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drain {
    /// The operator.
    pub operator: ShortText,
    /// Unix milliseconds.
    pub since_ms: u64,
}

/// The drained channels, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drains(pub(super) BTreeMap<u16, Drain>);

impl Drains {
    /// The drain of a channel, if it is drained.
    pub fn of(&self, channel: u16) -> Option<&Drain> {
        self.0.get(&channel)
    }

    /// The channels that this operator has drained.
    pub(crate) fn by(&self, operator: &'static str) -> impl Iterator<Item = u16> {
        let named =
            self.0.iter().filter(move |(_, it)| it.operator.as_bytes() == operator.as_bytes());
        named.map(|(channel, _)| *channel)
    }

    /// Appends them to a checkpoint's head.
    pub(crate) fn encode(&self, b: &mut Vec<u8>) {
        put_u16(b, self.0.len() as u16);
        for (channel, drain) in &self.0 {
            put_u16(b, *channel);
            put_text(b, drain.operator.as_bytes());
            put_u64(b, drain.since_ms);
        }
    }

    /// Reads what [`Self::encode`] wrote.
    pub(crate) fn read(b: &mut Body<'_>) -> Option<Self> {
        let mut all = BTreeMap::new();
        for _ in 0..b.u16()? {
            let last = all.last_key_value().map_or(0, |(last, _)| *last);
            let channel = b.u16().filter(|channel| *channel > last)?;
            all.insert(channel, Drain { operator: b.short()?, since_ms: b.u64()? });
        }
        Some(Self(all))
    }
}
