//! Rebuilds the shards' state by replaying the worker's log. Each *frame* of the log holds a block
//! (a Raft entry), a hard state (term, vote and commit index) or a base (a snapshot's position).

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use history::History;
use storage::disk::Files;
use storage::{Checkpoints, FRAME_HEADER_BYTES, Frame, FrameKind, Replay, ReplayError, ShardEnd};

use super::apply_error;
use super::checkpoint::LastCheckpoint;
use super::fixed::{self, ExtraShards};
use super::restore::{Ownership, Restored, restore_all};
use super::rows::Gap;
use super::shard::Shard;
use super::{WorkerError, WorkerSettings};
use crate::engine::output::Outputs;
use crate::engine::{Engine, EngineConfig, Now};
use crate::replica;

/// Recovers the state of the shards while the log is read.
pub struct Recovering {
    shards: Vec<RecoveringShard>,
    extra_shards: ExtraShards,
    /// This site's ID.
    site: u64,
    /// A bitmask of the cluster's configured founding sites.
    founders: u64,
    /// A bitmask of the sites whose logs this site remembers.
    known_sites: u64,
}

struct RecoveringShard {
    engine: Engine,
    replica: replica::Recovering,
    out: Outputs,
    checkpoint: LastCheckpoint,
    /// Whether the checkpoint omits final payments that have moved to the history.
    needs_history: bool,
    /// Bytes of log applied after the checkpoint.
    log_bytes: u64,
}

impl Recovering {
    /// Loads engines and replicas from their newest intact checkpoints. A shard without one starts
    /// empty.
    ///
    /// # Errors
    /// [`WorkerError::Mismatch`]: a newer version wrote the checkpoints.
    pub fn new<F: Files + Sync>(
        settings: &WorkerSettings,
        checkpoints: Option<&Checkpoints<F>>,
    ) -> Result<Self, WorkerError> {
        let (engines, voters) = (&settings.engines, &settings.voters);
        let restored =
            checkpoints.map(|found| restore_all(found, engines, voters, Ownership::Owner));
        let mut restored = restored.transpose().map_err(apply_error)?.unwrap_or_default();
        restored.resize_with(engines.len(), || None);
        let shards = engines.iter().zip(restored);
        let shards = shards.map(|(config, restored)| match restored {
            Some(restored) => RecoveringShard::restored(settings, restored),
            None => RecoveringShard::empty(settings, config),
        });
        let founders = voters.iter().fold(0, |set, site| set | 1 << site);
        let (site, met) = (settings.site, u64::MAX);
        Ok(Self {
            shards: shards.collect(),
            extra_shards: ExtraShards::default(),
            site,
            founders,
            known_sites: met,
        })
    }

    /// Sets the sites whose logs this site remembers, as a bitmask. Without this call, recovery
    /// assumes that it has met every site.
    #[must_use]
    pub fn with_known_sites(mut self, sites: u64) -> Self {
        self.known_sites = sites;
        self
    }

    /// Returns how many shards start from a checkpoint, and how many payments they hold.
    pub fn restored(&self) -> (usize, u64) {
        let restored = self.shards.iter().filter(|shard| shard.checkpoint.index > 0);
        restored.fold((0, 0), |(shards, payments), shard| {
            (shards + 1, payments + shard.engine.stats().orders)
        })
    }

    /// Injects a deliberate bug into every engine.
    #[cfg(test)]
    pub(super) fn set_mutation(&mut self, mutation: Option<crate::engine::mutation::Mutation>) {
        for shard in &mut self.shards {
            shard.engine.break_rule(mutation);
        }
    }

    /// Replays one frame of the log.
    ///
    /// # Errors
    /// [`WorkerError`] when the frame is out of sequence or cannot be applied.
    pub fn frame(&mut self, frame: &Frame<'_>) -> Result<(), WorkerError> {
        let Some(shard) = self.shards.get_mut(usize::from(frame.shard)) else {
            // Frames of unconfigured shards are checked once the whole log has been read.
            self.extra_shards.note(frame);
            return Ok(());
        };
        match frame.kind {
            FrameKind::Block => {
                let Frame { index, term, chain, payload, .. } = *frame;
                if shard.replica.replay_block(index, term, chain, payload)? {
                    shard.apply(index, term, payload)?;
                } else {
                    shard.apply_committed()?;
                }
            }
            FrameKind::HardState => {
                shard.replica.replay_hard_state(frame.payload)?;
                shard.apply_committed()?;
            }
            FrameKind::Base => {
                let Frame { index, term, chain, .. } = *frame;
                shard.replica.replay_base(index, term, chain)?;
            }
            other => return Err(WorkerError::Apply(format!("unexpected frame of kind {other:?}"))),
        }
        Ok(())
    }

    /// Whether the site's history holds every payment that the checkpoints omit.
    pub fn is_history_complete(&self, history: &dyn History) -> bool {
        self.shards.iter().all(|shard| shard.gap(history).is_none())
    }

    /// Whether the log knows no other member than this site.
    pub fn is_alone(&self) -> bool {
        self.shards.iter().all(|shard| shard.replica.members().is_only_member(self.site))
    }

    #[cfg(test)]
    pub(super) fn into_replicas(self) -> impl Iterator<Item = replica::Recovering> {
        self.shards.into_iter().map(|shard| shard.replica)
    }

    /// Returns the engines, in the state that the replay has reached.
    pub fn engines(&self) -> impl ExactSizeIterator<Item = &Engine> + Clone {
        self.shards.iter().map(|shard| &shard.engine)
    }

    /// Checks that log, configuration and checkpoints match. `ends` comes from the log.
    ///
    /// # Errors
    /// [`WorkerError::Mismatch`], [`WorkerError::Replay`].
    pub fn check(&mut self, ends: &[ShardEnd]) -> Result<(), WorkerError> {
        fixed::check_shards(self.engines(), ends, &self.extra_shards)?;
        let replicas = self.shards.iter().map(|shard| &shard.replica);
        fixed::check_founders(
            self.site,
            self.founders,
            self.known_sites,
            replicas,
            !ends.is_empty(),
        )?;
        for (shard, recovering) in (0..).zip(&mut self.shards) {
            let end = ends.iter().find(|end| end.shard == shard);
            recovering.replica.check(end.map(|end| end.index))?;
        }
        Ok(())
    }

    /// Ends the replay and returns the shards with their last checkpoints.
    pub(super) fn finish(self, history: &Arc<dyn History>) -> (Vec<Shard>, Vec<LastCheckpoint>) {
        let finished = self.shards.into_iter().map(|recovering| {
            let gap = recovering.gap(&**history);
            let RecoveringShard { engine, replica, out, checkpoint, log_bytes, .. } = recovering;
            let mut shard = Shard::new(engine, replica.start(), out, history);
            shard.log_bytes = log_bytes;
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
            checkpoint: LastCheckpoint::default(),
            needs_history: false,
            log_bytes: 0,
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
            checkpoint: LastCheckpoint::loaded(base, bytes),
            needs_history: engine.evicted_count() > 0,
            engine,
            log_bytes: 0,
        }
    }

    fn gap(&self, history: &dyn History) -> Option<Gap> {
        let extent = history.extent(self.engine.shard());
        Gap::of(extent, self.checkpoint.index, self.engine.evicted_count())
            .filter(|_| self.needs_history)
    }

    fn apply_committed(&mut self) -> Result<(), WorkerError> {
        while let Some(found) = self.replica.next_committed() {
            let block: Bytes = found.block;
            self.apply(found.index, found.term, &block)?;
        }
        Ok(())
    }

    fn apply(&mut self, index: u64, term: u64, block: &[u8]) -> Result<(), WorkerError> {
        self.log_bytes += (FRAME_HEADER_BYTES + block.len()) as u64;
        self.engine.apply(index, term, block, Now::default(), &mut self.out).map_err(apply_error)
    }
}
