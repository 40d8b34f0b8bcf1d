//! Raises a shard that is below the *floor*, the lowest format level at which this site leads
//! (docs/internals/log.md#format-levels). Its log is from an earlier release, or empty.
//!
//! Such a shard's replica is *held*: it votes and replicates, and once elected commits one level
//! record. Only then does its engine lead. A majority suffices, because an absent site would
//! otherwise stop all payments. A site that cannot raise a shard counts as unfit for it, so that a
//! site of the last release, which can lead it as it is, keeps it or gets it.

use storage::disk::Disk;
use tracing::info;

use super::Worker;
use crate::engine::record::Record;
use crate::engine::{Level, Namespace, Now};

impl<D: Disk> Worker<D> {
    /// Takes each shard's next step towards the floor. Returns whether any has work for next turn.
    pub(super) fn raise_to_floor(&mut self, now: Now) -> bool {
        if !std::mem::take(&mut self.is_below_floor) {
            return false;
        }
        // A new log's shards wait only a moment for shard 0, and so keep their order of preference.
        let is_new = self.shards.iter().all(|shard| shard.engine.is_blank());
        let mut has_work = false;
        for at in 0..self.shards.len() {
            let is_below = self.shards[at].engine.level() < self.settings.levels.floor;
            let due = if is_below { self.due_level(at, now) } else { None };
            self.is_below_floor |= is_below;
            let shard = &mut self.shards[at];
            shard.cannot_raise = is_below && due.is_none() && !is_new;
            shard.replica.set_held(is_below);
            debug_assert!(!(is_below && shard.engine.leads()), "a leader is below the floor");
            let id = shard.replica.shard();
            if let Some((level, namespace)) = due {
                shard.replica.propose_first(|| {
                    let (level, mut block) = (level.number(), Vec::new());
                    if !is_new {
                        info!(shard = id, level, "shard {id}: raising the format level to {level}");
                    }
                    Record::Level(level, namespace).append(now.wall_us, &mut block);
                    block
                });
            }
            has_work |= shard.replica.has_outputs();
        }
        has_work
    }

    /// The level and namespace that a shard gets, or `None` while it must wait.
    fn due_level(&self, at: usize, now: Now) -> Option<(Level, Namespace)> {
        let (settings, first) = (&self.settings.levels, &self.shards[0].engine);
        if at > 0 {
            // Shard 0 goes first, because the others copy its namespace and its channels' names.
            let has_names =
                self.channel_names.iter().len() > 0 || self.settings.engines[0].channels.is_empty();
            let is_due = first.level() >= settings.floor && has_names;
            return is_due.then(|| (first.level(), first.namespace()));
        }
        // A blank shard 0 does not prove that the log is new: it may just have no merchants.
        let mut engines = self.shards.iter().map(|shard| &shard.engine);
        let due = match engines.all(|it| it.is_blank() && it.level() == Level::FIRST) {
            true => (settings.first, settings.namespace),
            false => (settings.floor, Namespace::NONE),
        };
        (self.levels.connected_below(due.0, &self.shards, now) == 0).then_some(due)
    }
}
