//! Routes the engines' output: blocks to Raft, frames to the log, messages to the other sites, and
//! committed results to the network thread.
//!
//! A *block* is a Raft entry, *open* until it is proposed, and a *frame* is an item of the log
//! file. To share disk writes, leaders propose together: in *rounds* when the cluster is busy, and
//! otherwise at a *common tick*. `alone` means that there is no other site.

use std::sync::atomic::Ordering;

use storage::Space;
use storage::disk::Disk;

use super::alarm;
use super::common_tick::{GATHER_US, INTERVAL_MAX_US};
use super::{Shared, Worker, WorkerError};
use crate::clock;
use crate::engine::output::{Delay, Stage};
use crate::engine::{Input, Now};

/// A block is split only if this much space is left in the write. Any record fits into it.
const PART_BYTES_MIN: usize = 16 << 10;

impl<D: Disk> Worker<D> {
    /// Proposes the open blocks, and passes frames to the log and messages to the peers. A single
    /// site proposes a block when the log can write it. In a cluster the block travels to the other
    /// sites while the local disk still writes the previous one.
    pub(super) fn write(&mut self, now: Now) -> Result<bool, WorkerError> {
        for shard in &mut self.shards {
            shard.start_reads();
        }
        let ready = !self.log.in_flight() && !self.log.unsubmitted();
        let due_bytes = self.due_bytes(now);
        self.schedule_proposal(now);
        self.schedule_write();
        let may_join = !self.rounds.is_busy() || self.rounds.awaits(self.settings.site);
        if ready && may_join && self.writer.is_due(now) {
            // A block that misses this write would wait a whole interval for the local disk.
            self.proposals.due_us = self.proposals.due_us.min(now.mono_us);
        }
        let propose = due_bytes > 0
            && match self.alone {
                true => ready && !self.writer.pace.must_wait(now, due_bytes),
                false => self.can_queue_blocks() && !self.proposals.must_wait(now, due_bytes),
            };
        if propose {
            let records = self.propose()?;
            if self.alone {
                self.writer.pace.on_write(records, now);
            }
            self.rounds.note_proposal(records, now.mono_us);
            self.await_other_leaders(now);
        }
        // Read barriers and proposals leave for the other sites before the disk works.
        self.advance(now)?;
        self.peer_outbox.send(&mut self.shards);
        self.schedule_write();
        if self.log.in_flight() {
            return Ok(propose);
        }
        if self.log.unsubmitted() {
            // This batch was submitted when no segment was ready. It must be written first.
            return self.submit(now);
        }
        if self.writer.is_empty() {
            if due_bytes == 0 {
                self.log.idle(now.mono_us)?;
            }
            return Ok(propose);
        }
        if !self.alone && self.writer.must_wait(now) {
            return Ok(propose);
        }
        if propose || due_bytes == 0 {
            // The next blocks go with the next write: one wake-up serves both.
            self.proposals.due_us = self.writer.pace.due_us;
        }
        // From here on, the log may hold votes or acknowledged blocks.
        self.shared.log_is_empty.store(false, Ordering::Release);
        let taken = self.writer.append(&mut self.shards, &mut self.log)?;
        if !self.alone {
            self.rounds.note_write(taken);
            self.writer.append_commits(&mut self.shards, &mut self.log)?;
        }
        self.shared.metrics.batch_bytes.record(taken as u64);
        self.shared.metrics.log_written_bytes.add(taken as u64);
        let full = self.log.space() == Space::Reserve;
        self.shared.storage_full.store(full, Ordering::Relaxed);
        let written = self.submit(now)?;
        if !written && !self.log.unsubmitted() {
            // No frames were written, so outputs that waited only for earlier writes can leave.
            self.advance(now)?;
            self.peer_outbox.send(&mut self.shards);
        }
        Ok(written)
    }

    /// After a proposal at the common tick, the write waits a moment for the other leaders' blocks.
    /// Any other proposal ends that wait, and frames that are already queued prevent it.
    fn await_other_leaders(&mut self, now: Now) {
        let was_in_use = self.common_tick.is_in_use();
        self.common_tick.proposed(self.open_blocks().0);
        let follows = || self.shards.iter().any(|shard| !shard.replica.leads());
        if self.common_tick.is_in_use() && self.writer.is_empty() && follows() {
            self.rounds.end();
            self.writer.pace.due_us = now.mono_us + GATHER_US;
        } else if was_in_use {
            self.writer.pace.due_us = self.writer.pace.due_us.min(now.mono_us);
        }
    }

    /// In a busy cluster, the round decides when the open blocks are proposed.
    fn schedule_proposal(&mut self, now: Now) {
        if !self.rounds.is_busy() {
            return;
        }
        let mut led = self.shards.iter().filter(|shard| shard.replica.leads());
        let open = led.clone().map(|shard| u64::from(shard.out.block_records)).sum();
        if led.all(|shard| shard.replica.committed() == shard.replica.last()) {
            self.rounds.note_commit(open, now.mono_us);
        }
        self.proposals.due_us = self.rounds.proposal_due_us(open, self.proposals.interval_us);
    }

    /// In a busy cluster, the round also decides when the log writes next.
    fn schedule_write(&mut self) {
        if self.rounds.is_busy() {
            let pace = &mut self.writer.pace;
            pace.due_us = self.rounds.write_due_us(pace.interval_us);
        }
    }

    /// Whether less than one full write waits for the disk.
    pub(super) fn can_queue_blocks(&self) -> bool {
        self.writer.queued_bytes() < self.settings.blocks_bytes_max
    }

    /// The bytes of the open blocks that consensus would take now, and their shortest delay.
    pub(super) fn open_blocks(&self) -> (usize, Delay) {
        let open =
            self.shards.iter().filter(|it| !it.out.block.is_empty() && it.replica.may_propose());
        open.fold((0, Delay::Long), |(bytes, delay), shard| {
            let own = if shard.is_paused() { Delay::None } else { shard.out.block_delay };
            (bytes + shard.out.block.len(), delay.min(own))
        })
    }

    /// Returns the bytes of the open blocks, or 0 while they wait for the common tick.
    fn due_bytes(&mut self, now: Now) -> usize {
        let (bytes, delay) = self.open_blocks();
        if self.alone || self.settings.commit_interval_us == 0 {
            return bytes;
        }
        let Shared { leave, stop, .. } = &*self.shared;
        let drains =
            self.is_raising_level || leave.load(Ordering::Relaxed) || stop.load(Ordering::Relaxed);
        let delay = if drains { Delay::None } else { delay };
        self.common_tick.update(bytes, delay, now.mono_us, self.ticks.next_common_us(now));
        if self.common_tick.awaited_us().is_some() { 0 } else { bytes }
    }

    fn submit(&mut self, now: Now) -> Result<bool, WorkerError> {
        self.writer.submitted_us = now.mono_us;
        Ok(self.log.submit()?)
    }

    /// Hands the open blocks to consensus, as much as one log write carries. Returns the number of
    /// records.
    fn propose(&mut self) -> Result<u64, WorkerError> {
        let mut left = self.settings.blocks_bytes_max;
        let part_min = PART_BYTES_MIN.min(left);
        let mut records = 0;
        for shard in &mut self.shards {
            let open = shard.out.block.len();
            if open == 0 || open > left && left < part_min || !shard.replica.may_propose() {
                continue;
            }
            let taken = shard.propose(left)?;
            left = left.saturating_sub(taken.bytes);
            records += u64::from(taken.records);
        }
        self.shared.metrics.records.add(records);
        self.shared.metrics.batch_records.record(records);
        Ok(records)
    }

    /// Collects the engines' released outputs and passes them to the network thread.
    pub(super) fn release_outputs(&mut self, now: Now) {
        let mut begun = 0;
        for shard in &mut self.shards {
            begun += shard.engine.proposed();
            let until = shard.may_send_until();
            self.shared.cluster_view.publish_lease(shard.replica.shard(), until);
            let out = &mut shard.out;
            for alarm in out.alarms.drain(..) {
                self.shared.metrics.alarm(alarm.kind).add(1);
                alarm::log_alarm(&alarm, &shard.engine, &self.settings.config);
                #[cfg(test)]
                shard.rig.alarms.push(alarm);
            }
            self.load.count_durable(std::mem::take(&mut out.begun));
            for (stage, took_us) in out.stages.drain(..) {
                let metrics = &self.shared.metrics;
                match stage {
                    Stage::Begin => metrics.begin_durable.record(took_us),
                    Stage::End => metrics.end_durable.record(took_us),
                }
            }
            self.out.replies.append(&mut out.replies);
            shard.handover.released += out.sends.len() as u64;
            self.out.sends.append(&mut out.sends);
            self.out.events.append(&mut out.events);
            self.out.merchants.append(&mut out.merchants);
            self.out.admin.append(&mut out.admin);
        }
        self.publish_load(begun, now);
        if self.out.is_empty() {
            return;
        }
        let next = self.shared.exchange.out_batch();
        let mut full = std::mem::replace(&mut self.out, next);
        full.ready_us = clock::mono_us();
        if let Err(back) = self.shared.exchange.push_out(full) {
            // The network thread is behind: keep collecting, offer again next turn.
            let empty = std::mem::replace(&mut self.out, back);
            self.shared.exchange.recycle_out(empty);
        }
    }

    /// Steps down in every shard before a stop. In a cluster, the next leader causes this. A single
    /// site has none, and would otherwise silently drop what its engines are still verifying.
    pub(super) fn resign(&mut self, now: Now) {
        for shard in &mut self.shards {
            let handled = shard.engine.handle(Input::StepDown, now, &mut shard.out);
            debug_assert!(handled.is_ok());
        }
        self.release_outputs(now);
    }

    /// Tells the network thread how many payments wait, and how many may.
    fn publish_load(&mut self, begun: u64, now: Now) {
        let exchange = &self.shared.exchange;
        exchange.begun.store(begun, Ordering::Relaxed);
        let allowed = self.load.allowed(exchange.load(), now.mono_us);
        exchange.load_max.store(allowed, Ordering::Relaxed);
        // Pressure throttles background work, which would not shorten the deliberate wait for the
        // common tick. So that wait is subtracted.
        let planned_us = if self.common_tick.is_in_use() { INTERVAL_MAX_US } else { 0 };
        let planned = planned_us as f32 / self.settings.queue_delay_max_us.max(1) as f32;
        self.pressure = (self.load.pressure(exchange.load(), now.mono_us) - planned).max(0.0);
    }
}
