//! Raises one shard's format level, the version of its log's records (`level` decides when).
//!
//! A record decided under one level must not be applied under another. So the shard first commits
//! and applies all its proposals, and then proposes the level record on its own. Meanwhile the
//! worker feeds no engine: requests, providers' responses and commands wait in its bounded inbox,
//! in order.

use tracing::info;

use super::shard::Shard;
use crate::engine::input::AdminInput;
use crate::engine::{Input, Level, Namespace, Now};

/// How long a new log waits for all its sites to announce their format levels.
const FIRST_LEVEL_WAIT_US: u64 = 10_000_000;
/// The time limit for applying the open proposals while requests wait. Distant sites get half an
/// election timeout, which is four round trips.
const DRAIN_MAX_US: u64 = 100_000;
const RETRY_DELAY_US: u64 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LevelChange {
    /// No change is in progress, and none starts before `until_us`.
    Idle { until_us: u64 },
    /// The log is empty. Commands wait until its first level is known.
    NewLog { until_us: u64 },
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

/// The first level record of a shard, in a log that has a *namespace*: the deployment's mask for
/// the IDs that it sends to providers.
#[derive(Clone, Copy)]
pub(super) enum FirstLevel {
    Known(Level, Namespace),
    /// Shard 0 has not committed the namespace yet.
    Pending,
}

impl Shard {
    /// Called when the shard becomes leader. An empty log starts at level `first`, if possible.
    pub(super) fn await_first_level(&mut self, first: Level, now: Now) {
        if self.engine.is_blank() && self.engine.level() < first {
            self.level_change = LevelChange::NewLog { until_us: now.mono_us + FIRST_LEVEL_WAIT_US };
        }
    }

    /// Whether the log's first level is still undecided.
    pub(super) fn awaits_first_level(&self) -> bool {
        matches!(self.level_change, LevelChange::NewLog { .. })
    }

    /// Whether the engine must get no input that could make it propose.
    pub(super) fn is_changing_level(&self) -> bool {
        matches!(self.level_change, LevelChange::Draining { .. } | LevelChange::Proposed { .. })
    }

    /// Whether a level record is proposed and not yet applied. Until it is applied, the engine must
    /// decide nothing that would follow it in the log.
    pub(super) fn awaits_level(&self) -> bool {
        matches!(self.level_change, LevelChange::Proposed { to } if self.engine.level() < to)
    }

    /// Defers an admin command until the log's first level is known.
    pub(super) fn defer_command(&mut self, admin: AdminInput) {
        self.deferred.push(admin);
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
            self.engine.raise_level(wanted, Namespace::NONE, now, &mut self.out);
            self.level_change = LevelChange::Proposed { to: wanted };
        }
        if let LevelChange::Idle { .. } = self.level_change {
            for admin in std::mem::take(&mut self.deferred) {
                let handled = self.engine.handle(Input::Admin(admin), now, &mut self.out);
                debug_assert!(handled.is_ok(), "only a committed block can fail to apply");
            }
        }
        self.is_changing_level()
    }

    /// Like [`Self::raise_level`], for a leader that lacks its log's namespace. Commands wait
    /// without a time limit, because no namespace can be set once a merchant exists. The time limit
    /// only ends the wait for `is_ready`.
    pub(super) fn begin_namespace(&mut self, first: FirstLevel, is_ready: bool, now: Now) -> bool {
        if let LevelChange::Proposed { to } = self.level_change {
            self.level_change = self.next_level_state(to, now);
        }
        let until_us = match self.level_change {
            LevelChange::Proposed { .. } => return true,
            LevelChange::NewLog { until_us } => until_us,
            LevelChange::Idle { .. } | LevelChange::Draining { .. } => {
                now.mono_us + FIRST_LEVEL_WAIT_US
            }
        };
        self.level_change = LevelChange::NewLog { until_us };
        if let FirstLevel::Known(level, namespace) = first
            && (is_ready || now.mono_us >= until_us)
            && self.replica.may_propose()
            && !self.is_paused()
            && self.is_drained()
        {
            self.engine.raise_level(level, namespace, now, &mut self.out);
            self.level_change = LevelChange::Proposed { to: level };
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
            LevelChange::NewLog { .. } if is_wanted => draining,
            LevelChange::NewLog { until_us } if now.mono_us >= until_us => LevelChange::NONE,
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
