//! Queues all shards' *frames* for the site's one log, in order, and limits the rate of writes. A
//! frame holds a block (a Raft entry), a hard state (term, vote and commit index) or a snapshot's
//! position. The frames of one disk write are a *batch*.

use std::collections::VecDeque;

use storage::disk::Disk;
use storage::{FRAME_HEADER_BYTES, Log};

use super::WorkerError;
use super::shard::Shard;
use crate::engine::Now;
use crate::replica::{self, Append};

/// A batch of this size is written without waiting for more.
const WRITE_AT_ONCE_BYTES: usize = 64 * 1024;
/// The number of writes that may follow each other without a pause after a quiet period.
const BURST: u64 = 4;
/// A single site's minimum interval between writes, in halves of the measured write time (1.5
/// times). A slow disk, such as a shared one, thus gets fewer writes.
const WRITE_HALVES: u64 = 3;
/// Replaces `WRITE_HALVES` in a cluster, where every payment waits for several disks twice.
const CLUSTER_WRITE_HALVES: u64 = 8;
/// A write above this size, which is a handful of records, indicates load.
const BUSY_BYTES: usize = 4096;
/// A block up to this size probably holds a single record.
const LONE_BYTES: usize = 512;
/// A cluster's writes are no longer paced after this many writes of a single small block.
const LONE_WRITES: u8 = 8;
/// The longest interval between two writes.
const INTERVAL_MAX_US: u64 = 2_500;

/// A rate limiter that allows one action per interval on average, and a short burst after a pause,
/// so that a lone payment is never delayed.
pub(super) struct Pacer {
    pub(super) interval_us: u64,
    interval_min_us: u64,
    /// The moving average of the write time.
    write_us: u64,
    /// The interval between two writes, in halves of `write_us`.
    halves: u64,
    /// When the next small write is due.
    pub(super) due_us: u64,
    last_us: u64,
    /// A count of recent writes with a single small block, which gained nothing by waiting.
    lone_writes: u8,
    /// Whether more than a handful of records arrive per interval.
    pub(super) busy: bool,
    /// The threshold for `busy`. The simulation may set it to 0.
    pub(super) busy_bytes: usize,
}

impl Pacer {
    pub(super) fn new(interval_us: u64, alone: bool) -> Self {
        Self {
            interval_us,
            interval_min_us: interval_us,
            write_us: 0,
            halves: if alone { WRITE_HALVES } else { CLUSTER_WRITE_HALVES },
            due_us: 0,
            last_us: 0,
            lone_writes: 0,
            busy: false,
            busy_bytes: BUSY_BYTES,
        }
    }

    /// Adapts the interval to a measured write time, unless pacing is off.
    pub(super) fn record_write_time(&mut self, write_us: u64) {
        if self.interval_min_us == 0 {
            return;
        }
        self.write_us = (self.write_us * 15 + write_us.min(INTERVAL_MAX_US)) / 16;
        let wanted = (self.write_us * self.halves / 2).min(INTERVAL_MAX_US);
        self.interval_us = wanted.max(self.interval_min_us);
    }

    /// Lets the next write start at once if this one held a single record. That suggests a single
    /// caller, so waiting would collect no more records.
    pub(super) fn on_write(&mut self, records: u64, now: Now) {
        if records == 1 {
            self.due_us = self.due_us.min(now.mono_us);
        }
    }

    /// Like `on_write`, in a cluster. A write costs every site there, so pacing ends only after a
    /// series of small ones, which indicates a sequential caller and not a gap in a steady load.
    fn on_cluster_write(&mut self, blocks: usize, bytes: usize, now: Now) {
        self.lone_writes = match blocks <= 1 && bytes <= LONE_BYTES {
            true => (self.lone_writes + 1).min(4 * LONE_WRITES),
            false => self.lone_writes / 2,
        };
        if self.lone_writes >= LONE_WRITES {
            self.due_us = self.due_us.min(now.mono_us);
        }
    }

    /// Whether it is too early to write `bytes`. Large writes never wait.
    fn is_early(&self, now: Now, bytes: usize) -> bool {
        self.due_us > now.mono_us && bytes < WRITE_AT_ONCE_BYTES
    }

    /// Whether a write of `bytes` must wait. If not, this starts the next interval.
    pub(super) fn must_wait(&mut self, now: Now, bytes: usize) -> bool {
        if self.is_early(now, bytes) {
            return true;
        }
        let interval = self.interval_us;
        let since = now.mono_us.saturating_sub(self.last_us);
        self.busy = bytes > self.busy_bytes && since < 8 * interval;
        self.last_us = now.mono_us;
        let earliest = now.mono_us.saturating_sub(BURST * interval);
        self.due_us = (self.due_us.max(earliest) + interval).min(now.mono_us + interval);
        false
    }
}

pub(super) struct Writer {
    /// The items to append, in order, each with the index of its shard.
    queue: VecDeque<(usize, Append)>,
    /// Payload bytes in `queue`.
    queued_bytes: usize,
    /// Payload bytes appended so far.
    appended_bytes: u64,
    /// Whether an election waits for the queued frames.
    urgent: bool,
    /// When the last write was started.
    pub(super) submitted_us: u64,
    /// Limits the write rate, because a write costs the same regardless of its size.
    pub(super) pace: Pacer,
}

impl Writer {
    pub(super) fn new(interval_us: u64, alone: bool) -> Self {
        Self {
            queue: VecDeque::new(),
            queued_bytes: 0,
            appended_bytes: 0,
            urgent: false,
            submitted_us: 0,
            pace: Pacer::new(interval_us, alone),
        }
    }

    pub(super) fn enqueue(&mut self, shard_index: usize, out: &mut replica::Outputs) {
        self.urgent |= std::mem::take(&mut out.urgent);
        for append in out.appends.drain(..) {
            self.queued_bytes += payload_bytes(&append);
            self.queue.push_back((shard_index, append));
        }
    }

    /// Queues the hard state of the shard at index `at` again. Returns `false` if the replica has a
    /// newer one to write first.
    pub(super) fn rewrite_hard_state(&mut self, at: usize, shard: &mut Shard) -> bool {
        let Some(state) = shard.replica.state_to_rewrite() else { return false };
        self.queued_bytes += crate::replica::HardState::LEN;
        self.queue.push_back((at, Append::HardState(state)));
        true
    }

    /// Whether it is too early to write the queue. Elections never wait: each of their steps would
    /// be delayed in turn, while the shard has no leader.
    pub(super) fn must_wait(&mut self, now: Now) -> bool {
        if self.urgent {
            return false;
        }
        let waits = self.pace.must_wait(now, self.queued_bytes);
        if !waits {
            let blocks = self.queue.iter().filter(|(_, it)| matches!(it, Append::Block(..)));
            self.pace.on_cluster_write(blocks.count(), self.queued_bytes, now);
        }
        waits
    }

    /// Whether the queue has frames that [`Self::must_wait`] would let through.
    pub(super) fn is_due(&self, now: Now) -> bool {
        !self.is_empty() && (self.urgent || !self.pace.is_early(now, self.queued_bytes))
    }

    pub(super) fn wait_us(&self, now: Now) -> u64 {
        if self.urgent { 0 } else { self.pace.due_us.saturating_sub(now.mono_us) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn appended_bytes(&self) -> u64 {
        self.appended_bytes
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Appends as many frames as fit into the log's open batch, and reports their positions to the
    /// replicas. Returns the payload bytes appended.
    pub(super) fn append<D: Disk>(
        &mut self,
        shards: &mut [Shard],
        log: &mut Log<D>,
    ) -> Result<usize, WorkerError> {
        let before = self.queued_bytes;
        while let Some((at, append)) = self.queue.front() {
            let bytes = payload_bytes(append);
            let is_ticket = matches!(append, Append::Ticket(_));
            // The last bytes are reserved for piggybacked commit indexes. A frame too large for an
            // empty batch will never fit: the log returns an error, which ends the worker.
            let waits = log.unsubmitted() && bytes + 2 * FRAME_HEADER_BYTES > log.remaining();
            if !is_ticket && waits {
                break;
            }
            let Some(shard) = shards.get_mut(*at) else { break };
            put(shard, append, log)?;
            self.queued_bytes -= bytes;
            self.queue.pop_front();
        }
        self.urgent &= !self.queue.is_empty();
        let taken = before - self.queued_bytes;
        self.appended_bytes += taken as u64;
        Ok(taken)
    }

    /// Adds the shards' commit indexes to a batch of other frames.
    pub(super) fn append_commits<D: Disk>(
        &mut self,
        shards: &mut [Shard],
        log: &mut Log<D>,
    ) -> Result<(), WorkerError> {
        // While frames are queued, a commit index could refer to a block not yet in the log.
        if !self.queue.is_empty() {
            return Ok(());
        }
        for shard in shards {
            let needed = FRAME_HEADER_BYTES + crate::replica::HardState::LEN;
            if log.remaining() < needed {
                break;
            }
            if let Some(state) = shard.replica.commit_to_save() {
                put(shard, &Append::HardState(state), log)?;
            }
        }
        Ok(())
    }
}

fn payload_bytes(append: &Append) -> usize {
    match append {
        Append::Block(entry, _) => entry.data.len(),
        Append::HardState(_) => crate::replica::HardState::LEN,
        Append::Base(_) | Append::Ticket(_) => 0,
    }
}

fn put<D: Disk>(shard: &mut Shard, append: &Append, log: &mut Log<D>) -> Result<(), WorkerError> {
    append.with_frame(shard.replica.shard(), |frame| log.append(frame)).transpose()?;
    if let Append::Ticket(ticket) = append {
        shard.replica.appended(*ticket, log.appended().0);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use storage::disk::SimDisk;
    use storage::{CHAIN_START, LogError, Settings, chain_next};

    use super::*;
    use crate::engine::Engine;
    use crate::init::testing::{Cluster, history};
    use crate::replica::{ReplicaConfig, Timing};

    fn shard() -> Shard {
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
        let engine = Engine::new(Cluster::new(1).configs[0].engine(0));
        Shard::new(engine, replica.start(), Default::default(), &history())
    }

    fn log() -> Log<SimDisk> {
        let settings = Settings {
            cluster: 7,
            worker: 0,
            segment_bytes: 68 << 10,
            batch_max_bytes: 64 << 10,
            idle_seal_us: 1_000,
        };
        let disk = SimDisk::new(3, settings.segment_bytes);
        Log::with_disk(disk, settings, &mut |_| Ok(())).unwrap().0
    }

    /// Queues blocks of these sizes, from index 1 on.
    fn queued(sizes: &[usize]) -> Writer {
        let mut out = replica::Outputs::default();
        let mut chain = CHAIN_START;
        for (index, bytes) in (1..).zip(sizes) {
            let block = Bytes::from(vec![7; *bytes]);
            chain = chain_next(&chain, &block);
            out.appends.push_back(Append::Block(replica::entry(index, 1, block), chain));
        }
        let mut writer = Writer::new(0, true);
        writer.enqueue(0, &mut out);
        writer
    }

    /// Appends and writes one batch. Returns its payload bytes.
    fn step(writer: &mut Writer, log: &mut Log<SimDisk>) -> Result<usize, WorkerError> {
        let taken = writer.append(&mut [shard()], log)?;
        assert!(log.submit()?);
        while log.in_flight() {
            log.poll()?;
        }
        Ok(taken)
    }

    #[test]
    fn a_cluster_stops_pacing_only_after_a_series_of_lone_blocks() {
        let held = |pattern: &[(usize, usize)]| {
            let (mut pace, mut now, mut held) = (Pacer::new(1_000, false), Now::default(), 0);
            for &(blocks, bytes) in pattern.iter().cycle().take(100) {
                now.mono_us += 300;
                while pace.must_wait(now, bytes) {
                    (now.mono_us, held) = (pace.due_us, held + 1);
                }
                pace.on_cluster_write(blocks, bytes, now);
            }
            held
        };
        assert!(held(&[(1, 200)]) <= LONE_WRITES);
        assert_eq!(held(&[(1, 200), (1, 200), (2, 400)]), 99);
        assert_eq!(held(&[(1, 2_000)]), 99);
    }

    #[test]
    fn a_block_waits_for_a_batch_with_space_and_the_largest_fills_one() {
        let mut log = log();
        let max = log.payload_max();
        // The largest blocks also use the space that is otherwise reserved for commit indexes.
        let sizes = [100, max - 1, max, 300, 200];
        let mut writer = queued(&sizes);
        for taken in [100, max - 1, max, 500] {
            assert_eq!(step(&mut writer, &mut log).unwrap(), taken);
        }
        assert!(writer.is_empty());
    }

    /// Another site's batches may be larger than this site's. Such a block would wait for ever, and
    /// block every shard behind it.
    #[test]
    fn a_block_that_no_batch_can_hold_ends_the_worker() {
        let mut log = log();
        let mut writer = queued(&[100, log.payload_max() + 1, 100]);
        assert_eq!(step(&mut writer, &mut log).unwrap(), 100);
        let error = step(&mut writer, &mut log).unwrap_err();
        let max = log.payload_max();
        assert!(
            matches!(error, WorkerError::Log(LogError::PayloadTooLarge { max: got }) if got == max),
            "{error}"
        );
    }

    fn at(mono_us: u64) -> Now {
        Now { mono_us, ..Now::default() }
    }

    #[test]
    fn without_an_interval_nothing_is_held_back() {
        let mut pace = Pacer::new(0, true);
        (0..200).for_each(|_| pace.record_write_time(50_000));
        assert!((0..100).all(|_| !pace.must_wait(at(1_000_000), 1)));
    }

    #[test]
    fn lone_writes_are_never_held_and_shared_ones_are() {
        let mut pace = Pacer::new(450, true);
        let mut is_held = |step: u64, records| {
            let now = at(1_000_000 + 100 * step);
            let held = pace.must_wait(now, 200);
            pace.on_write(records, now);
            held
        };
        assert!((0..100).all(|step| !is_held(step, 1)));
        assert_eq!([100, 101].map(|step| is_held(step, 2)), [false, true]);
    }

    #[test]
    fn slow_writes_are_paced_more_especially_in_a_cluster() {
        for (alone, write_us, every_us) in [
            (true, 100, 600),
            (true, 800, 1_200),
            (true, 50_000, INTERVAL_MAX_US),
            (false, 100, 600),
            (false, 300, 1_200),
        ] {
            let mut pace = Pacer::new(600, alone);
            // The moving average converges slowly, and rounding keeps it a little too low.
            (0..200).for_each(|_| pace.record_write_time(write_us));
            // A burst is spent first.
            let start = 1_000_000;
            assert!((0..=BURST).all(|_| !pace.must_wait(at(start), 1)));
            let due = pace.due_us - start;
            assert!(due <= every_us && due + 120 >= every_us, "{alone} {write_us}: {due}");
            assert!(pace.must_wait(at(start + due - 1), 1) && !pace.must_wait(at(start + due), 1));
            assert!(!pace.must_wait(at(start + due), WRITE_AT_ONCE_BYTES), "much never waits");
        }
    }
}
