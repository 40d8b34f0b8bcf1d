//! Raises one shard's format level (`level` decides when).
//!
//! A record decided under one level must not be applied under another. So the shard first commits
//! and applies all its proposals, and then proposes the level record on its own. Meanwhile the
//! worker feeds no engine: requests, channel answers and commands wait in its bounded inbox, in
//! order.

use tracing::info;

use super::shard::Shard;
use crate::engine::input::AdminInput;
use crate::engine::{Input, Level, Namespace, Now};

/// How long a new log waits for the announcements of all its sites, microseconds.
const BEGIN_MAX_US: u64 = 10_000_000;
/// Time limit for applying the open proposals while requests wait, microseconds. Distant sites get
/// half an election time-out, which is four round trips.
const DRAIN_MAX_US: u64 = 100_000;
/// Delay before the next attempt, microseconds.
const AGAIN_US: u64 = 1_000_000;

/// The progress of a level change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rise {
    /// No change is in progress, and none starts before `until_us`.
    Rests { until_us: u64 },
    /// The log is empty. Commands wait until its first level is known.
    Begins { until_us: u64 },
    /// The shard waits until its proposals are applied.
    Drains { until_us: u64 },
    /// The level record is proposed.
    Proposed { to: Level },
}

impl Rise {
    pub(super) const NONE: Self = Self::Rests { until_us: 0 };

    fn again(now: Now) -> Self {
        Self::Rests { until_us: now.mono_us + AGAIN_US }
    }
}

/// The level record with which a shard of a log with a namespace begins.
#[derive(Clone, Copy)]
pub(super) enum Due {
    Known(Level, Namespace),
    /// Shard 0 has yet to commit it.
    Undrawn,
}

impl Shard {
    /// Called when the shard becomes leader. An empty log starts at level `first`, if possible.
    pub(super) fn begin(&mut self, first: Level, now: Now) {
        if self.engine.is_blank() && self.engine.level() < first {
            self.rise = Rise::Begins { until_us: now.mono_us + BEGIN_MAX_US };
        }
    }

    /// Whether the log's first level is still undecided.
    pub(super) fn begins(&self) -> bool {
        matches!(self.rise, Rise::Begins { .. })
    }

    /// Whether the engine must get no input that could make it propose.
    pub(super) fn is_rising(&self) -> bool {
        matches!(self.rise, Rise::Drains { .. } | Rise::Proposed { .. })
    }

    /// Whether a level record is proposed and not yet applied. Until it is applied, the engine must
    /// decide nothing that would follow it in the log.
    pub(super) fn awaits_level(&self) -> bool {
        matches!(self.rise, Rise::Proposed { to } if self.engine.level() < to)
    }

    /// Keeps a command for the log that is about to begin.
    pub(super) fn keep_early(&mut self, admin: AdminInput) {
        self.early.push(admin);
    }

    /// Takes the next step towards the level `wanted`. Says whether it is rising.
    pub(super) fn raise(&mut self, wanted: Level, now: Now) -> bool {
        self.rise = match self.replica.leads() {
            true => self.next_rise(wanted, now),
            false => Rise::NONE,
        };
        if let Rise::Drains { .. } = self.rise
            && self.is_drained()
        {
            self.engine.raise_level(wanted, Namespace::NONE, now, &mut self.out);
            self.rise = Rise::Proposed { to: wanted };
        }
        if let Rise::Rests { .. } = self.rise {
            for admin in std::mem::take(&mut self.early) {
                let handled = self.engine.handle(Input::Admin(admin), now, &mut self.out);
                debug_assert!(handled.is_ok(), "only a committed block can fail to apply");
            }
        }
        self.is_rising()
    }

    /// As [`Self::raise`], for a leader that lacks its log's namespace. Commands wait for it however
    /// long that takes: the first merchant would exclude it for ever. After the time limit, the
    /// shard only stops waiting until the rest `is_ready`.
    pub(super) fn begin_namespace(&mut self, due: Due, is_ready: bool, now: Now) -> bool {
        if let Rise::Proposed { to } = self.rise {
            self.rise = self.next_rise(to, now);
        }
        let until_us = match self.rise {
            Rise::Proposed { .. } => return true,
            Rise::Begins { until_us } => until_us,
            Rise::Rests { .. } | Rise::Drains { .. } => now.mono_us + BEGIN_MAX_US,
        };
        self.rise = Rise::Begins { until_us };
        if let Due::Known(level, namespace) = due
            && (is_ready || now.mono_us >= until_us)
            && self.replica.may_propose()
            && !self.is_paused()
            && self.is_drained()
        {
            self.engine.raise_level(level, namespace, now, &mut self.out);
            self.rise = Rise::Proposed { to: level };
        }
        self.is_rising()
    }

    fn next_rise(&mut self, wanted: Level, now: Now) -> Rise {
        let (level, may_propose) = (self.engine.level(), self.replica.may_propose());
        let drain_us = DRAIN_MAX_US.max(self.replica.timing().election_us() / 2);
        let drains = Rise::Drains { until_us: now.mono_us + drain_us };
        let is_wanted = wanted > level && may_propose && !self.is_paused();
        match self.rise {
            Rise::Rests { until_us } if is_wanted && now.mono_us >= until_us => drains,
            Rise::Begins { .. } if is_wanted => drains,
            Rise::Begins { until_us } if now.mono_us >= until_us => Rise::NONE,
            Rise::Drains { until_us } if !is_wanted || now.mono_us >= until_us => Rise::again(now),
            Rise::Proposed { to } if level >= to => {
                let (shard, level) = (self.replica.shard(), level.number());
                info!(shard, level, "shard {shard}: format level {level} is now active");
                Rise::NONE
            }
            Rise::Proposed { .. } if !may_propose && !self.out.block.is_empty() => {
                // Leadership is being transferred, and the record never reached consensus.
                self.out.block.clear();
                self.out.block_records = 0;
                Rise::again(now)
            }
            rise => rise,
        }
    }

    /// Whether all proposals are applied, including those that they triggered.
    pub(super) fn is_drained(&self) -> bool {
        self.out.block.is_empty() && self.replica.applied() == self.replica.last()
    }
}
