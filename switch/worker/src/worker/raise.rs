//! Raises the format level of a shard that has a leader (`level` decides when).
//!
//! A record decided under one level must not be applied under another. So the shard first commits
//! and applies all its proposals, and then proposes the level record on its own. Meanwhile the
//! worker feeds no engine: requests, providers' responses and commands wait in its bounded inbox,
//! in order.

use tracing::info;

use super::shard::Shard;
use crate::engine::{Level, Now};

/// The time limit for applying the open proposals while requests wait. Distant sites get half an
/// election timeout, which is four round trips.
const DRAIN_MAX_US: u64 = 100_000;
const RETRY_DELAY_US: u64 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LevelChange {
    /// No change is in progress, and none starts before `until_us`.
    Idle { until_us: u64 },
    /// The shard waits until its proposals are applied.
    Draining { until_us: u64 },
    /// The level record is proposed.
    Proposed { to: Level },
}

impl LevelChange {
    pub(super) const NONE: Self = Self::Idle { until_us: 0 };

    fn retry_later(now: Now) -> Self {
        Self::Idle { until_us: now.mono_us + RETRY_DELAY_US }
    }
}

impl Shard {
    /// Whether the engine must get no input that could make it propose.
    pub(super) fn is_changing_level(&self) -> bool {
        matches!(self.level_change, LevelChange::Draining { .. } | LevelChange::Proposed { .. })
    }

    /// Whether a level record is proposed and not yet applied. Until it is applied, the engine must
    /// decide nothing that would follow it in the log.
    pub(super) fn awaits_level(&self) -> bool {
        matches!(self.level_change, LevelChange::Proposed { to } if self.engine.level() < to)
    }

    /// Takes the next step towards the level `wanted`. Returns whether a change is in progress.
    pub(super) fn raise_level(&mut self, wanted: Level, now: Now) -> bool {
        self.level_change = match self.replica.leads() {
            true => self.next_level_state(wanted, now),
            false => LevelChange::NONE,
        };
        if let LevelChange::Draining { .. } = self.level_change
            && self.is_drained()
        {
            self.engine.raise_level(wanted, now, &mut self.out);
            self.level_change = LevelChange::Proposed { to: wanted };
        }
        self.is_changing_level()
    }

    fn next_level_state(&mut self, wanted: Level, now: Now) -> LevelChange {
        let (level, may_propose) = (self.engine.level(), self.replica.may_propose());
        let drain_us = DRAIN_MAX_US.max(self.replica.timing().election_us() / 2);
        let draining = LevelChange::Draining { until_us: now.mono_us + drain_us };
        let is_wanted = wanted > level && may_propose && !self.is_paused();
        match self.level_change {
            LevelChange::Idle { until_us } if is_wanted && now.mono_us >= until_us => draining,
            LevelChange::Draining { until_us } if !is_wanted || now.mono_us >= until_us => {
                LevelChange::retry_later(now)
            }
            LevelChange::Proposed { to } if level >= to => {
                let (shard, level) = (self.replica.shard(), level.number());
                info!(shard, level, "shard {shard}: format level {level} is now active");
                LevelChange::NONE
            }
            LevelChange::Proposed { .. } if !may_propose && !self.out.block.is_empty() => {
                // Leadership is being transferred, and the record never reached consensus.
                self.out.block.clear();
                self.out.block_records = 0;
                LevelChange::retry_later(now)
            }
            state => state,
        }
    }

    /// Whether all proposals are applied, including those that they triggered.
    pub(super) fn is_drained(&self) -> bool {
        self.out.block.is_empty() && self.replica.applied() == self.replica.last()
    }
}
