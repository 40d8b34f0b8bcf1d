//! Rebuilds the shards' state by replaying the worker's log.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use history::History;
use storage::disk::Files;
use storage::{Checkpoints, FRAME_HEADER_BYTES, Frame, FrameKind, Replay, ReplayError, ShardEnd};

use super::apply;
use super::checkpoint::Last;
use super::fixed::{self, Surplus};
use super::restore::{Restored, Whose, restore_all};
use super::rows::Gap;
use super::shard::Shard;
use super::{WorkerError, WorkerSettings};
use crate::engine::output::Outputs;
use crate::engine::{Engine, EngineConfig, Now};
use crate::replica;

/// Recovers the state of the shards while the log is read.
pub struct Recovering {
    shards: Vec<RecoveringShard>,
    surplus: Surplus,
    /// This site, the configured founders of the cluster, and the sites whose logs this one
    /// remembers. The two sets have a bit per site.
    sites: (u64, u64, u64),
}

struct RecoveringShard {
    engine: Engine,
    replica: replica::Recovering,
    out: Outputs,
    checkpoint: Last,
    /// The checkpoint leaves payments to the history.
    has_settled: bool,
    /// Bytes of log applied after the checkpoint.
    grown: u64,
}

impl Recovering {
    /// Loads engines and replicas from their newest intact checkpoints. A shard without one starts
    /// empty.
    ///
    /// # Errors
    /// [`WorkerError::Unfit`]: a newer version wrote the checkpoints.
    pub fn new<F: Files + Sync>(
        settings: &WorkerSettings,
        checkpoints: Option<&Checkpoints<F>>,
    ) -> Result<Self, WorkerError> {
        let (engines, voters) = (&settings.engines, &settings.voters);
        let restored = checkpoints.map(|found| restore_all(found, engines, voters, Whose::Own));
        let mut restored = restored.transpose().map_err(apply)?.unwrap_or_default();
        restored.resize_with(engines.len(), || None);
        let shards = engines.iter().zip(restored);
        let shards = shards.map(|(config, restored)| match restored {
            Some(restored) => RecoveringShard::restored(settings, restored),
            None => RecoveringShard::empty(settings, config),
        });
        let founders = voters.iter().fold(0, |set, site| set | 1 << site);
        let sites = (settings.site, founders, u64::MAX);
        Ok(Self { shards: shards.collect(), surplus: Surplus::default(), sites })
    }

    /// Sets the sites whose logs this site remembers, a bit per site. Without this call, recovery
    /// assumes that it has met every site.
    #[must_use]
    pub fn having_met(mut self, sites: u64) -> Self {
        self.sites.2 = sites;
        self
    }

    /// Shards that begin from a checkpoint, and the payments in those.
    pub fn restored(&self) -> (usize, u64) {
        let restored = self.shards.iter().filter(|shard| shard.checkpoint.index > 0);
        restored.fold((0, 0), |(shards, payments), shard| {
            (shards + 1, payments + shard.engine.stats().orders)
        })
    }

    /// Breaks a rule of every engine.
    #[cfg(test)]
    pub(super) fn break_rule(&mut self, mutation: Option<crate::engine::mutation::Mutation>) {
        for shard in &mut self.shards {
            shard.engine.break_rule(mutation);
        }
    }

    /// Takes one recovered frame.
    ///
    /// # Errors
    /// [`WorkerError`] when the frame does not follow or cannot be applied.
    pub fn frame(&mut self, frame: &Frame<'_>) -> Result<(), WorkerError> {
        let Some(shard) = self.shards.get_mut(usize::from(frame.shard)) else {
            // Checked once the whole log has been read.
            self.surplus.note(frame);
            return Ok(());
        };
        match frame.kind {
            FrameKind::Block => {
                let Frame { index, term, chain, payload, .. } = *frame;
                if shard.replica.block(index, term, chain, payload)? {
                    shard.apply(index, term, payload)?;
                } else {
                    shard.apply_committed()?;
                }
            }
            FrameKind::HardState => {
                shard.replica.hard_state(frame.payload)?;
                shard.apply_committed()?;
            }
            FrameKind::Base => {
                let Frame { index, term, chain, .. } = *frame;
                shard.replica.rebased(index, term, chain)?;
            }
            other => return Err(WorkerError::Apply(format!("unexpected frame of kind {other:?}"))),
        }
        Ok(())
    }

    /// Whether the site's history holds every payment that the checkpoints omit.
    pub fn has_whole(&self, history: &dyn History) -> bool {
        self.shards.iter().all(|shard| shard.gap(history).is_none())
    }

    /// Whether the log knows no other member than this site.
    pub fn is_alone(&self) -> bool {
        self.shards.iter().all(|shard| shard.replica.members().is_only_member(self.sites.0))
    }

    #[cfg(test)]
    pub(super) fn into_replicas(self) -> impl Iterator<Item = replica::Recovering> {
        self.shards.into_iter().map(|shard| shard.replica)
    }

    /// The engines as far as the log was read.
    pub fn engines(&self) -> impl ExactSizeIterator<Item = &Engine> + Clone {
        self.shards.iter().map(|shard| &shard.engine)
    }

    /// Checks that log, configuration and checkpoints match. `ends` comes from the log.
    ///
    /// # Errors
    /// [`WorkerError::Unfit`], [`WorkerError::Replay`].
    pub fn check(&mut self, ends: &[ShardEnd]) -> Result<(), WorkerError> {
        fixed::judge_shards(self.engines(), ends, &self.surplus)?;
        let replicas = self.shards.iter().map(|shard| &shard.replica);
        fixed::judge_founders(self.sites, replicas, !ends.is_empty())?;
        for (shard, recovering) in (0..).zip(&mut self.shards) {
            let end = ends.iter().find(|end| end.shard == shard);
            recovering.replica.check(end.map(|end| end.index))?;
        }
        Ok(())
    }

    /// Ends the replay and returns the shards with their last checkpoints.
    pub(super) fn finish(self, history: &Arc<dyn History>) -> (Vec<Shard>, Vec<Last>) {
        let finished = self.shards.into_iter().map(|recovering| {
            let gap = recovering.gap(&**history);
            let RecoveringShard { engine, replica, out, checkpoint, grown, .. } = recovering;
            let mut shard = Shard::new(engine, replica.start(), out, history);
            shard.grown = grown;
            shard.set_gap(gap);
            (shard, checkpoint)
        });
        finished.unzip()
    }
}

/// The log is checked against the checkpoints before anything in it is changed: an apparent torn
/// tail may be a batch that a checkpoint proves durable.
impl Replay for Recovering {
    fn frame(&mut self, frame: Frame<'_>) -> Result<(), ReplayError> {
        Self::frame(self, &frame).map_err(|error| ReplayError::new(error.to_string()))
    }

    fn end(&mut self, ends: &[ShardEnd]) -> Result<(), ReplayError> {
        self.check(ends).map_err(|error| ReplayError::new(error.to_string()))
    }
}

impl RecoveringShard {
    fn empty(settings: &WorkerSettings, config: &EngineConfig) -> Self {
        Self {
            replica: replica::Recovering::new(settings.replica(config.shard)),
            engine: Engine::new(config.clone()),
            out: Outputs::default(),
            checkpoint: Last::default(),
            has_settled: false,
            grown: 0,
        }
    }

    fn restored(settings: &WorkerSettings, restored: Restored) -> Self {
        let Restored { engine, base, bytes } = restored;
        let mut out = Outputs::default();
        // Publishes the merchants, as applying their records would have done.
        out.merchants.extend(engine.merchants().cloned());
        Self {
            replica: replica::Recovering::from_base(settings.replica(engine.shard()), base),
            out,
            checkpoint: Last::found(base, bytes),
            has_settled: engine.evicted_count() > 0,
            engine,
            grown: 0,
        }
    }

    fn gap(&self, history: &dyn History) -> Option<Gap> {
        let extent = history.extent(self.engine.shard());
        Gap::of(extent, self.checkpoint.index, self.engine.evicted_count())
            .filter(|_| self.has_settled)
    }

    fn apply_committed(&mut self) -> Result<(), WorkerError> {
        while let Some(found) = self.replica.next_committed() {
            let block: Bytes = found.block;
            self.apply(found.index, found.term, &block)?;
        }
        Ok(())
    }

    fn apply(&mut self, index: u64, term: u64, block: &[u8]) -> Result<(), WorkerError> {
        self.grown += (FRAME_HEADER_BYTES + block.len()) as u64;
        self.engine.apply(index, term, block, Now::default(), &mut self.out).map_err(apply)
    }
}
