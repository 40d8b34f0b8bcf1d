//! Log compaction: deletes the oldest segments once checkpoints include all their blocks (Raft
//! entries). One such deletion is a *release*.
//!
//! Compaction stops at the older of a shard's two checkpoints, because the newest may turn out to
//! be damaged. It deletes only log beyond the configured size. The worker plans it from memory. The
//! checkpoint thread runs it, after `archive` has compressed the segments.

use storage::disk::Disk;
use storage::pace::stagger;
use storage::{Log, LogRelease};

use super::WorkerError;
use super::checkpoint::{Checkpointer, LastCheckpoint};
use super::shard::Shard;
use super::writer::Writer;
use crate::engine::Now;

/// The most segments that one compaction deletes, so that a large backlog frees space early.
pub(super) const SEGMENTS_PER_RUN: u64 = 16;
const CHECK_INTERVAL_US: u64 = 1_000_000;

pub(super) struct Compactor {
    /// How many segments are kept even if checkpoints cover them, or `None` to keep all.
    keep: Option<u64>,
    next_check_us: u64,
    /// For each shard, the segment in which it last rewrote its Raft hard state and added a block.
    rewritten_in: Vec<u64>,
    segment_bytes: u64,
    /// Each shard's last checkpoint index, and the log's written bytes when that was first seen.
    checkpoints: Vec<(u64, i64)>,
    site: u64,
}

impl Compactor {
    /// Keeps `keep_bytes` of log, in segments of `segment_bytes`; 0 keeps all.
    pub(super) fn new(keep_bytes: u64, segment_bytes: u64, site: u64) -> Self {
        let segment_bytes = segment_bytes.max(1);
        let keep = (keep_bytes > 0).then(|| keep_bytes.div_ceil(segment_bytes));
        Self {
            keep,
            next_check_us: 0,
            rewritten_in: Vec::new(),
            segment_bytes,
            checkpoints: Vec::new(),
            site,
        }
    }

    /// Requests checkpoints when the log has grown by half of the kept size, or of the checkpoints'
    /// size. The usual trigger counts only the shards' blocks, and would be too late at low rates,
    /// when nearly all of the log is the padding of small disk writes.
    fn request_checkpoints(
        &mut self,
        shards: &mut [Shard],
        last: impl Fn(usize) -> LastCheckpoint,
        written: i64,
    ) {
        let Some(keep) = self.keep else { return };
        let state_bytes: u64 = (0..shards.len()).map(|at| last(at).bytes).sum();
        let segments = (keep / 2).max(state_bytes / 2 / self.segment_bytes).max(1);
        // The last half of a segment is for writing the checkpoint.
        let period = segments * self.segment_bytes - self.segment_bytes / 2;
        // Each shard's first period is shortened differently, which staggers the later ones too.
        for at in self.checkpoints.len()..shards.len() {
            let early = stagger(self.site, at as u16, period - self.segment_bytes / 2);
            self.checkpoints.push((last(at).index, written - early as i64));
        }
        for (at, (shard, known)) in shards.iter_mut().zip(&mut self.checkpoints).enumerate() {
            let index = last(at).index;
            if known.0 != index {
                *known = (index, written);
            } else if written >= known.1 + period as i64 && shard.log_bytes > 0 {
                shard.request_checkpoint();
                known.1 = written;
            }
        }
    }

    /// Checks periodically which segments can be deleted.
    pub(super) fn run<D: Disk>(
        &mut self,
        shards: &mut [Shard],
        log: &mut Log<D>,
        writer: &mut Writer,
        checkpoints: &Checkpointer<D>,
        now: Now,
    ) -> Result<Option<LogRelease<D>>, WorkerError> {
        let Some(keep) = self.keep else { return Ok(None) };
        if now.mono_us < self.next_check_us {
            return Ok(None);
        }
        self.next_check_us = now.mono_us + CHECK_INTERVAL_US;
        let stats = log.stats();
        self.request_checkpoints(shards, |at| checkpoints.last(at), stats.written_bytes as i64);
        if stats.segment < stats.first_segment + keep {
            return Ok(None);
        }
        self.rewritten_in.resize(shards.len(), 0);
        for (at, (shard, rewritten)) in shards.iter_mut().zip(&mut self.rewritten_in).enumerate() {
            // Otherwise a quiet shard's hard state would pin its segment for ever. A shard that
            // cannot rewrite it yet tries again at the next check.
            if *rewritten >= stats.segment || !writer.rewrite_hard_state(at, shard) {
                continue;
            }
            *rewritten = stats.segment;
            if shard.out.block.is_empty() {
                // Compaction stops at a shard's older checkpoint, so a quiet shard needs a new
                // block for another checkpoint. A rejected proposal is retried with the next
                // segment.
                drop(shard.replica.propose(Vec::new()));
            }
        }
        let covered = checkpoints.covered();
        let before = (stats.segment + 1 - keep).min(stats.first_segment + SEGMENTS_PER_RUN);
        let release = log.plan_release_before(&covered, before)?;
        if release.is_some() {
            for shard in shards {
                let shard_id = shard.replica.shard();
                let covered = covered.iter().find(|checkpoint| checkpoint.shard == shard_id);
                let covered = covered.map(|found| found.index);
                // A site that is receiving this checkpoint will need the very next block.
                let first = log.first_index(shard_id).filter(|it| it.checked_sub(1) != covered);
                shard.replica.compacted(first.or(covered).unwrap_or(0));
            }
        }
        Ok(release)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use storage::disk::SimDisk;
    use storage::{Frame, FrameKind, Settings, chain_next};

    use super::*;
    use crate::engine::Engine;
    use crate::init::testing::{Cluster, history};
    use crate::metrics::Metrics;
    use crate::replica::{self, ReplicaConfig, Timing};

    fn shard(config: &crate::config::Config) -> Shard {
        let replica = replica::Recovering::new(ReplicaConfig {
            shard: 0,
            site: 1,
            witnesses: Vec::new(),
            voters: vec![1],
            preference: vec![1],
            seed: 1,
            tail_bytes_max: 0,
            timing: Timing::default(),
        });
        Shard::new(Engine::new(config.engine(0)), replica.start(), Default::default(), &history())
    }

    /// Ten segments of 64 MiB are kept.
    #[test]
    fn padding_also_triggers_checkpoints() {
        let mut shards = [shard(&Cluster::new(1).configs[0])];
        let mut compactor = Compactor::new(640 << 20, 64 << 20, 0);
        let mut check = |index, bytes, segment: i64| {
            shards[0].log_bytes = 1;
            let last = LastCheckpoint { index, bytes, ..LastCheckpoint::default() };
            compactor.request_checkpoints(&mut shards, |_| last, segment << 26);
            shards[0].log_bytes > 1
        };
        assert!(!check(7, 0, 20), "it was written not long ago");
        assert!(!check(7, 0, 24));
        assert!(check(7, 0, 25));
        assert!(!check(7, 0, 26), "once");
        assert!(!check(8, 0, 30) && !check(8, 0, 34) && check(8, 0, 35));
        // A state of 2 GiB is not written for each 320 MiB of log.
        assert!(!check(9, 2 << 30, 40) && !check(9, 2 << 30, 55) && check(9, 2 << 30, 56));
    }

    #[test]
    fn checkpoints_are_staggered_across_shards_and_sites() {
        let config = &Cluster::new(1).configs[0];
        let mut shards = Vec::from_iter((0..12).map(|_| shard(config)));
        let mut sites = [1, 2, 3].map(|site| Compactor::new(1 << 30, 64 << 20, site));
        let calls = Vec::from_iter((0..=60).map(|step: i64| {
            let calls = sites.iter_mut().map(|site| {
                shards.iter_mut().for_each(|shard| shard.log_bytes = 1);
                site.request_checkpoints(&mut shards, |_| LastCheckpoint::default(), step << 23);
                shards.iter().filter(|shard| shard.log_bytes > 1).count()
            });
            calls.sum::<usize>()
        }));
        assert_eq!(calls.iter().sum::<usize>(), 36, "each once in 480 MiB");
        assert!(calls.iter().all(|at_once| *at_once <= 2), "{calls:?}");
    }

    /// A replica with a newer hard state pending is tried again at the next check, not with the
    /// next segment: a quiet site's log may never reach another segment.
    #[test]
    fn a_failed_hard_state_rewrite_is_retried() {
        let config = &Cluster::new(1).configs[0];
        let settings = Settings {
            cluster: 7,
            worker: 0,
            segment_bytes: 68 << 10,
            batch_max_bytes: 64 << 10,
            idle_seal_us: 1_000,
        };
        let disk = SimDisk::new(3, settings.segment_bytes);
        let (mut log, _) = Log::with_disk(disk, settings, &mut |_| Ok(())).unwrap();
        let (mut chain, payload) = (storage::CHAIN_START, [7; 40 << 10]);
        for index in 1..=4 {
            chain = chain_next(&chain, &payload);
            let (kind, shard, term) = (FrameKind::Block, 0, 1);
            log.append(&Frame { kind, shard, term, index, chain, payload: &payload }).unwrap();
            log.submit().unwrap();
            while log.in_flight() {
                log.poll().unwrap();
            }
        }
        let mut shards = [shard(config)];
        let metrics = Arc::new(Metrics::new(config));
        let checkpoints =
            Checkpointer::inline(&log, &history(), &metrics, vec![LastCheckpoint::default()], 0);
        let (mut compactor, mut writer) = (Compactor::new(1, 1, 1), Writer::new(0, true));
        let mut now = Now::default();
        let mut check = |shards: &mut [Shard], log: &mut Log<SimDisk>, writer: &mut Writer| {
            now.mono_us += CHECK_INTERVAL_US;
            let release = compactor.run(shards, log, writer, &checkpoints, now).unwrap();
            assert!(release.is_none(), "there is no checkpoint");
            writer.queued_bytes()
        };
        // The replica has started an election, and its vote is not written yet.
        assert!(shards[0].has_outputs());
        assert_eq!(check(&mut shards, &mut log, &mut writer), 0);
        while shards[0].has_outputs() || !writer.is_empty() {
            shards[0].advance(Now::default()).unwrap();
            writer.enqueue(0, &mut shards[0].raft_out);
            writer.append(&mut shards, &mut log).unwrap();
            log.submit().unwrap();
            while log.in_flight() {
                log.poll().unwrap();
            }
            shards[0].replica.on_durable(log.durable().0);
        }
        let segment = log.stats().segment;
        let state = crate::replica::HardState::LEN;
        assert_eq!(check(&mut shards, &mut log, &mut writer), state, "repeated now");
        assert_eq!(check(&mut shards, &mut log, &mut writer), state, "and once");
        assert_eq!(log.stats().segment, segment);
    }
}
