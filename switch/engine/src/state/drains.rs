//! Channels that operators have drained: they get no new charges, but still get other requests.
//!
//! A *hold* is a drain in the name of `payswitch recover`. It stops refunds too, at a channel that
//! cannot recognise what a lost part of the log has sent (docs/internals/state-machine.md, C18).
//!
//! `payswitch restore` also drains every other channel. No channel is used while one of those
//! drains remains: the retry of a payment that the restore has lost would be routed around the
//! drained channel, and its payer be charged twice.
//!
//! The records are in shard 0, whose state applies to all shards of a site. Needs format level 6.

use crate::record::{Body, ChannelDrain, put_text, put_u16, put_u64};
use crate::{Level, Maintenance};
use protocol::id::ShortText;
use std::collections::BTreeMap;

/// The operator name that marks a drain as a hold.
pub const RECOVERY: &str = "payswitch recover";
/// The operator name that marks the other drains of a restore.
pub const RESTORE: &str = "payswitch restore";

impl ChannelDrain {
    /// The record that drains a channel until all are released. An operator's drain stays in force.
    pub fn until_release(channel: u16) -> Self {
        let operator = ShortText::new(RESTORE.as_bytes()).unwrap_or_default();
        Self { operator, channel, drained: true }
    }

    /// The records that hold a channel: an undrain that displaces any operator's drain, then the
    /// hold.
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
    /// The start of the drain, in Unix milliseconds.
    pub since_ms: u64,
}

/// The drained channels, by channel ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drains {
    in_force: BTreeMap<u16, Drain>,
    /// Operators' drains of held channels. Each takes the place of its hold when that ends.
    after_hold: BTreeMap<u16, Drain>,
    /// The maintenance windows.
    pub maintenance: Maintenance,
}

impl Drains {
    /// The drain of a channel, if it is drained.
    pub fn of(&self, channel: u16) -> Option<&Drain> {
        self.in_force.get(&channel)
    }

    /// The channels that this operator has drained.
    pub(crate) fn by(&self, operator: &'static str) -> impl Iterator<Item = u16> {
        let named = self
            .in_force
            .iter()
            .filter(move |(_, it)| it.operator.as_bytes() == operator.as_bytes());
        named.map(|(channel, _)| *channel)
    }

    /// Whether any operator's drain waits for the end of a hold.
    pub(crate) fn has_drain_under_hold(&self) -> bool {
        !self.after_hold.is_empty()
    }

    pub(super) fn apply(&mut self, record: &ChannelDrain, level: Level, since_ms: u64) {
        let ChannelDrain { operator, channel, drained } = *record;
        let outlasts_hold = |it: &Drain| {
            level.separates_drains() && ![RECOVERY, RESTORE].contains(&it.operator.as_str())
        };
        if drained {
            let drain = Drain { operator, since_ms };
            let waits = outlasts_hold(&drain) && self.by(RECOVERY).any(|held| held == channel);
            let all = if waits { &mut self.after_hold } else { &mut self.in_force };
            all.entry(channel).or_insert(drain);
            return;
        }
        let ended = self.in_force.remove_entry(&channel);
        match operator.as_str() {
            RECOVERY => self.after_hold.extend(ended.filter(|(_, it)| outlasts_hold(it))),
            _ => self.in_force.extend(self.after_hold.remove_entry(&channel)),
        }
    }

    /// Appends the drains to a checkpoint's head.
    pub(crate) fn encode(&self, level: Level, b: &mut Vec<u8>) {
        encode(&self.in_force, b);
        if level.separates_drains() {
            encode(&self.after_hold, b);
            self.maintenance.encode(b);
        }
    }

    pub(crate) fn read(level: Level, b: &mut Body<'_>) -> Option<Self> {
        let mut all = Self { in_force: read(b)?, ..Self::default() };
        if level.separates_drains() {
            (all.after_hold, all.maintenance) = (read(b)?, Maintenance::read(b)?);
        }
        Some(all)
    }
}

fn encode(all: &BTreeMap<u16, Drain>, b: &mut Vec<u8>) {
    put_u16(b, all.len() as u16);
    for (channel, drain) in all {
        put_u16(b, *channel);
        put_text(b, drain.operator.as_bytes());
        put_u64(b, drain.since_ms);
    }
}

fn read(b: &mut Body<'_>) -> Option<BTreeMap<u16, Drain>> {
    let mut all = BTreeMap::new();
    for _ in 0..b.u16()? {
        let last = all.last_key_value().map_or(0, |(last, _)| *last);
        let channel = b.u16().filter(|channel| *channel > last)?;
        all.insert(channel, Drain { operator: b.short()?, since_ms: b.u64()? });
    }
    Some(all)
}
