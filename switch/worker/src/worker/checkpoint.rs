//! Writes the shards' checkpoints in the background, one at a time. A checkpoint is a shard's state
//! at one block (Raft entry), and *covers* the log up to it. Writing one also moves final payments
//! to the history.
//!
//! The engine serializes a slice of payments at intervals ([`PAYMENTS_PER_SLICE`],
//! [`SLICE_EVERY_US`]). The chunks go through a short queue to a writer thread, and only that
//! thread waits for the disk. When the queue is full, the next slice waits for a later turn. A
//! failure is logged and counted and does not stop the worker: the checkpoint is abandoned and
//! retried later, and the log keeps the blocks that it would have covered.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use history::{History, HistoryError};
use storage::disk::Disk;
use storage::pace::{self, Backlog, HurryGuard};
use storage::{
    Checkpoint, CheckpointError, CheckpointWriter, Checkpoints, FileDisk, Log, LogRelease, Space,
};
use tracing::{error, info, warn};

use super::jobs::{JobQueue, Runner, SubmitError};
use super::rows::RowWriter;
use super::shard::Shard;
use crate::clock;
use crate::engine::{CheckpointProgress, Level, Now};
use crate::metrics::Metrics;
use crate::queues::exchange::Exchange;
use crate::replica::Base;

/// Payments written at once: about 0.1 ms of the worker's time.
const PAYMENTS_PER_SLICE: u64 = 256;
/// The payments that a slice writes for each payment begun since the last slice. Final payments
/// leave memory only through checkpoints, and a busy worker has few turns, so slices of a fixed
/// size would not keep up.
const CATCH_UP_FACTOR: u64 = 3;
const PAYMENTS_PER_SLICE_MAX: u64 = 4096;
/// Time between two slices, microseconds: the writer thread then needs about a fifth of a core, and
/// 17 MB/s of disk bandwidth. At full speed it would take both from live payments. There is no pause
/// when a checkpoint is urgent: another site waits for it, or the log has grown by more than the
/// checkpoint interval since it began.
const SLICE_EVERY_US: u64 = 3_000;
/// The most jobs queued for the writer thread. A chunk has at most 256 KiB.
const JOBS_MAX: usize = 16;
/// The delay after a checkpoint that failed or left its shard short of memory, microseconds.
const RETRY_US: u64 = 10_000_000;
/// A checkpoint is due only when the log has grown by the last checkpoint's size divided by this,
/// so that large states do not cost more writing than the log.
const SIZE_DIVISOR: u64 = 2;

pub(super) enum Job<D: Disk> {
    Begin(u16, Base, Level),
    Chunk(Vec<u8>),
    /// Final payments, for the history.
    Rows(Vec<u8>),
    Commit,
    /// Deletes log segments. Never relies on a checkpoint that is still being written.
    Release(Box<LogRelease<D>>),
}

pub(super) enum Done<D: Disk> {
    Checkpoint(CheckpointResult),
    /// The result of deleting segments. Holds the release if it failed and must be retried.
    Release(Option<Box<LogRelease<D>>>),
}

/// The result of a checkpoint. Each one that was begun and not abandoned has one.
pub(super) struct CheckpointResult {
    shard: u16,
    index: u64,
    result: Result<Written, WriteError>,
}

/// A checkpoint that is durable.
struct Written {
    /// Bytes of the file.
    bytes: u64,
    /// Indexes of the shard's remaining checkpoints. A damaged one has been set aside.
    kept: Vec<u64>,
}

#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error(transparent)]
    File(#[from] CheckpointError),
    #[error(transparent)]
    History(#[from] HistoryError),
}

/// Facts about a shard's last checkpoint.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastCheckpoint {
    /// The last block that it covers, or 0 if there is no checkpoint.
    pub index: u64,
    /// When its state was taken, in monotonic microseconds, or 0 if before this process started.
    pub at_us: u64,
    /// How long it took until it was durable, microseconds.
    pub duration_us: u64,
    /// Bytes of its file.
    pub(super) bytes: u64,
    /// The Raft position and members at that block.
    pub(super) base: Option<Base>,
    /// Whether the checkpoint is a snapshot from another site, and older data does not lead up to
    /// it. If it were damaged, the shard's state could not be recovered from this disk.
    pub(super) is_sole_copy: bool,
}

impl LastCheckpoint {
    pub(super) fn loaded(base: Base, bytes: u64) -> Self {
        let (at_us, duration_us, is_sole_copy) = (0, 0, base.received);
        Self { index: base.index, at_us, duration_us, bytes, base: Some(base), is_sole_copy }
    }

    /// A snapshot received from another site.
    fn installed(base: Base, bytes: u64) -> Self {
        Self { is_sole_copy: true, ..Self::loaded(base, bytes) }
    }
}

/// The checkpoint that is being written.
struct Active<D: Disk> {
    shard_index: usize,
    shard: u16,
    base: Base,
    /// Format level of the state.
    level: Level,
    begun_us: u64,
    /// Jobs that did not fit into the queue yet.
    waiting: VecDeque<Job<D>>,
    /// Whether the engine has serialised the whole state.
    is_serialized: bool,
    /// Whether an incoming snapshot waits for this checkpoint to end.
    delays_snapshot: bool,
}

pub(super) struct Checkpointer<D: Disk = FileDisk> {
    jobs: JobQueue<WriteRunner<D>>,
    metrics: Arc<Metrics>,
    /// The growth of a shard's log after which its checkpoint is due, or `None` for never.
    every_shard_bytes: Option<u64>,
    /// Growth of the whole log after which a shard that has grown at all is due.
    every_log_bytes: u64,
    /// Bytes appended to the log when each shard's last state was taken.
    appended: Vec<u64>,
    active: Option<Active<D>>,
    last: Vec<LastCheckpoint>,
    /// Each shard's second newest checkpoint. Log compaction relies on this one, because the newest
    /// may turn out to be damaged.
    previous: Vec<Option<Checkpoint>>,
    release: Option<Box<LogRelease<D>>>,
    /// Whether the writer thread is deleting segments.
    is_releasing: bool,
    release_failed: bool,
    /// Earliest time at which a failed release is retried.
    release_not_before_us: u64,
    /// Shards whose checkpoint is being sent to another site. It stays the newest, and the log
    /// after it is kept, until it has arrived.
    held: Vec<usize>,
    /// Whether the last checkpoint has failed.
    is_failing: bool,
    /// The time since which checkpoints have been running or failing without a break.
    busy_since_us: Option<u64>,
    not_before_us: u64,
    next_slice_us: u64,
    /// Payments of all shards at the last slice.
    payments: u64,
    /// Bytes appended to the log when the active checkpoint began.
    appended_at_begin: u64,
    hurry: Option<HurryGuard>,
}

impl Checkpointer {
    /// Starts the writing thread. It ends with the worker.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub(super) fn start(
        log: &Log,
        history: &Arc<dyn History>,
        exchange: &Arc<Exchange>,
        metrics: &Arc<Metrics>,
        last: Vec<LastCheckpoint>,
        every_bytes: u64,
    ) -> std::io::Result<Self> {
        let runner = WriteRunner::new(log, history);
        let jobs = JobQueue::thread("checkpoint", runner, JOBS_MAX, exchange)?;
        Ok(Self::with_jobs(jobs, metrics, last, every_bytes))
    }
}

impl<D: Disk> Checkpointer<D> {
    /// A checkpointer without a thread: the test harness runs its jobs.
    #[cfg(test)]
    pub(super) fn inline(
        log: &Log<D>,
        history: &Arc<dyn History>,
        metrics: &Arc<Metrics>,
        last: Vec<LastCheckpoint>,
        every_bytes: u64,
    ) -> Self {
        let jobs = JobQueue::inline(WriteRunner::new(log, history), JOBS_MAX);
        Self::with_jobs(jobs, metrics, last, every_bytes)
    }

    fn with_jobs(
        jobs: JobQueue<WriteRunner<D>>,
        metrics: &Arc<Metrics>,
        last: Vec<LastCheckpoint>,
        every_bytes: u64,
    ) -> Self {
        Self {
            jobs,
            metrics: Arc::clone(metrics),
            every_shard_bytes: (every_bytes > 0)
                .then_some((every_bytes / last.len().max(1) as u64).max(1)),
            every_log_bytes: every_bytes,
            appended: vec![0; last.len()],
            active: None,
            previous: vec![None; last.len()],
            last,
            release: None,
            is_releasing: false,
            release_failed: false,
            release_not_before_us: 0,
            held: Vec::new(),
            is_failing: false,
            busy_since_us: None,
            not_before_us: 0,
            next_slice_us: 0,
            payments: 0,
            appended_at_begin: 0,
            hurry: None,
        }
    }

    #[cfg(test)]
    pub(super) fn jobs(&mut self) -> &mut JobQueue<WriteRunner<D>> {
        &mut self.jobs
    }

    /// Whether the shard's checkpoint is being written.
    pub(super) fn is_writing(&self, at: usize) -> bool {
        self.active.as_ref().is_some_and(|active| active.shard_index == at)
    }

    /// Whether the last checkpoint has failed.
    pub(super) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Suspends checkpoints of these shards while they send or receive a snapshot.
    pub(super) fn suspend_shards(&mut self, shards: impl Iterator<Item = usize>) {
        self.held.clear();
        self.held.extend(shards);
    }

    /// Stops throttling the active checkpoint. An incoming snapshot waits for it to end, and the
    /// snapshot's sender could time out meanwhile.
    pub(super) fn hurry_for_snapshot(&mut self) {
        if let Some(active) = &mut self.active {
            active.delays_snapshot = true;
        }
    }

    /// Records that a snapshot from another site has replaced the shard's state.
    pub(super) fn installed(&mut self, at: usize, base: Base, bytes: u64) {
        if self.active.as_ref().is_some_and(|active| active.shard_index == at) {
            self.active = None;
        }
        if let (Some(last), Some(before)) = (self.last.get_mut(at), self.previous.get_mut(at)) {
            (*last, *before) = (LastCheckpoint::installed(base, bytes), None);
        }
    }

    /// The last checkpoint of the shard at position `at`.
    pub(super) fn last(&self, at: usize) -> LastCheckpoint {
        self.last.get(at).copied().unwrap_or_default()
    }

    /// The checkpoints that log compaction may rely on, at most one per shard.
    pub(super) fn covered(&self) -> Vec<Checkpoint> {
        self.previous.iter().flatten().copied().collect()
    }

    /// Queues a deletion of segments for the writer thread, one at a time. It replaces a failed
    /// release: the later one deletes the same segments, and may avoid the cause of the failure.
    pub(super) fn release(&mut self, release: LogRelease<D>) {
        debug_assert!(self.may_release(), "asked for only when it may");
        self.release = Some(Box::new(release));
        self.release_failed = false;
    }

    /// Whether the last release is done, or has failed.
    pub(super) fn may_release(&self) -> bool {
        !self.is_releasing && (self.release.is_none() || self.release_failed)
    }

    /// When the next slice is due, microseconds; `None` while there is none.
    pub(super) fn due_us(&self) -> Option<u64> {
        let active = self.active.as_ref()?;
        (active.waiting.is_empty() && !active.is_serialized).then_some(self.next_slice_us)
    }

    pub(super) fn run(&mut self, shards: &mut [Shard], appended: u64, space: Space, now: Now) {
        while let Some(done) = self.jobs.take() {
            match done {
                Done::Checkpoint(ended) => self.handle_result(ended, shards, now),
                Done::Release(failed) => {
                    self.is_releasing = false;
                    self.release_failed = failed.is_some();
                    if self.release_failed {
                        self.release_not_before_us = now.mono_us + RETRY_US;
                    }
                    self.release = failed;
                }
            }
        }
        self.send_release(now);
        if self.active.is_none() && space == Space::Ok && now.mono_us >= self.not_before_us {
            self.begin(shards, appended, now);
        }
        self.report_busy(now);
        self.hurry = self.is_awaited(shards, appended).then(|| pace::Job::Checkpoint.hurry());
        let is_due = self.due_us().is_some_and(|due| due <= now.mono_us);
        let Some(active) = &mut self.active else { return };
        if is_due {
            let payments: u64 = shards
                .iter()
                .map(|it| it.engine.resident_count() + it.engine.evicted_count())
                .sum();
            let new = payments.saturating_sub(std::mem::replace(&mut self.payments, payments));
            let Some(shard) = shards.get_mut(active.shard_index) else { return };
            if shard.engine.level() != active.level {
                // The engine abandoned the checkpoint. It restarts in the format of the new level,
                // and the writer thread then drops the old file.
                shard.request_checkpoint();
                self.active = None;
                return;
            }
            let started_us = clock::mono_us();
            active.slice(
                shard,
                (new * CATCH_UP_FACTOR).clamp(PAYMENTS_PER_SLICE, PAYMENTS_PER_SLICE_MAX),
            );
            let duration_us = clock::mono_us().saturating_sub(started_us);
            self.metrics.checkpoint_slice.record(duration_us);
            let pause = if self.is_urgent(shards, appended) { 0 } else { SLICE_EVERY_US };
            self.next_slice_us = now.mono_us + pause;
        }
        self.send(shards, now);
    }

    /// Reports the busy time. Due checkpoints run back to back, so a break means that none is due.
    fn report_busy(&mut self, now: Now) {
        let is_busy = self.active.is_some() || self.is_failing;
        self.busy_since_us = self.busy_since_us.or(Some(now.mono_us)).filter(|_| is_busy);
        let busy_us = self.busy_since_us.map_or(0, |since| now.mono_us.saturating_sub(since));
        self.metrics.checkpoint_busy_s.set(busy_us / 1_000_000);
    }

    fn send_release(&mut self, now: Now) {
        if now.mono_us < self.release_not_before_us {
            return;
        }
        let Some(release) = self.release.take() else { return };
        match self.jobs.submit(Job::Release(release)) {
            Ok(()) => self.is_releasing = true,
            Err(SubmitError::Full(Job::Release(release))) => self.release = Some(release),
            Err(_) => {}
        }
    }

    /// Whether a snapshot, the log or a shard that is short of memory waits for the thread.
    fn is_awaited(&self, shards: &[Shard], appended: u64) -> bool {
        // Payments already in the history may take half the capacity, so the threshold is higher.
        let is_filling =
            |shard: &Shard| shard.engine.resident_count() > shard.engine.resident_max() / 8 * 5;
        self.active.as_ref().is_some_and(|active| {
            self.is_urgent(shards, appended)
                || active.delays_snapshot
                || self.held.contains(&active.shard_index)
                || shards.iter().any(is_filling)
        })
    }

    /// Whether another site or a fast-growing log is waiting for checkpoints.
    fn is_urgent(&self, shards: &[Shard], appended: u64) -> bool {
        let grown = appended.saturating_sub(self.appended_at_begin);
        grown > self.every_log_bytes || shards.iter().any(|shard| shard.replica.wants_checkpoint())
    }

    /// Begins a checkpoint of the shard whose log has grown most, if one is due. A quiet shard
    /// becomes due as the others grow, so that its old blocks do not block log compaction. A shard
    /// that another site waits for goes first. A shard that has only a received snapshot gets a
    /// second checkpoint with its next block.
    fn begin(&mut self, shards: &mut [Shard], appended: u64, now: Now) {
        let (last, begun, held) = (&self.last, &self.appended, &self.held);
        let (every, whole) = (self.every_shard_bytes, self.every_log_bytes);
        let due = |(at, shard): &(usize, &mut Shard)| {
            let bytes = last.get(*at).map_or(0, |last| last.bytes);
            let since = begun.get(*at).map_or(0, |begun| appended.saturating_sub(*begun));
            let has_grown =
                every.is_some_and(|every| shard.log_bytes > every.max(bytes / SIZE_DIVISOR));
            let is_old = every.is_some() && since > whole.max(bytes / SIZE_DIVISOR);
            let retry_us = last.get(*at).map_or(0, |last| last.at_us + last.duration_us + RETRY_US);
            let is_crowded = shard.engine.is_crowded() && now.mono_us > retry_us;
            let frees_memory = every.is_some() && (is_crowded || shard.engine.has_many_unstored());
            let is_due = has_grown || shard.log_bytes > 0 && (is_old || frees_memory);
            let is_wanted = shard.log_bytes > 0 && shard.replica.wants_checkpoint();
            let is_sole_copy =
                shard.log_bytes > 0 && last.get(*at).is_some_and(|last| last.is_sole_copy);
            // While the history lacks rows (a gap), a checkpoint would wrongly mark it complete.
            (is_due || is_wanted || is_sole_copy) && !held.contains(at) && shard.gap.is_none()
        };
        let due = shards.iter_mut().enumerate().filter(due);
        let due = due.max_by_key(|(at, shard)| {
            (shard.checkpoint_urgency(), std::cmp::Reverse(begun.get(*at)))
        });
        let Some((at, shard)) = due else { return };
        let Some(base) = shard.replica.base() else { return };
        let shard_id = shard.replica.shard();
        let mut waiting = VecDeque::from([Job::Begin(shard_id, base, shard.engine.level())]);
        let index = shard.engine.begin_checkpoint(&mut |chunk| {
            waiting.push_back(Job::Chunk(chunk.to_vec()));
        });
        debug_assert_eq!(index, base.index, "the engine has applied what the replica handed out");
        // The first slice is a small one.
        self.payments = u64::MAX;
        (shard.log_bytes, self.appended_at_begin) = (0, appended);
        if let Some(begun) = self.appended.get_mut(at) {
            *begun = appended;
        }
        let (shard, level, begun_us) = (shard_id, shard.engine.level(), now.mono_us);
        self.active = Some(Active {
            shard_index: at,
            shard,
            base,
            level,
            begun_us,
            waiting,
            is_serialized: false,
            delays_snapshot: false,
        });
    }

    /// Passes waiting jobs to the writer thread until its queue is full.
    fn send(&mut self, shards: &mut [Shard], now: Now) {
        let Some(active) = &mut self.active else { return };
        while let Some(job) = active.waiting.pop_front() {
            match self.jobs.submit(job) {
                Ok(()) => {}
                Err(SubmitError::Full(job)) => {
                    return active.waiting.push_front(job);
                }
                Err(SubmitError::Closed) => {
                    return self.fail("the checkpoint thread has exited", shards, now);
                }
            }
        }
    }

    fn handle_result(&mut self, ended: CheckpointResult, shards: &mut [Shard], now: Now) {
        let is_same =
            |active: &&Active<D>| (active.shard, active.base.index) == (ended.shard, ended.index);
        let Some(active) = self.active.as_ref().filter(is_same) else { return };
        match ended.result {
            Ok(Written { bytes, kept }) => {
                let Active { shard_index: at, shard, base, begun_us, .. } = *active;
                let duration_us = now.mono_us.saturating_sub(begun_us);
                if let (Some(last), Some(before)) =
                    (self.last.get_mut(at), self.previous.get_mut(at))
                {
                    // The last checkpoint becomes the fallback, unless it was found damaged. In
                    // that case the older fallback stays, and the log after it must be kept.
                    if kept.contains(&last.index) {
                        *before = last.base.map(|base| base.checkpoint(shard));
                    }
                    let (index, base) = (base.index, Some(base));
                    *last = LastCheckpoint {
                        index,
                        at_us: begun_us,
                        duration_us,
                        bytes,
                        base,
                        is_sole_copy: false,
                    };
                }
                if let Some(shard) = shards.get_mut(at) {
                    shard.replica.offer_snapshot(base);
                    shard.engine.on_checkpoint_durable(now);
                }
                self.metrics.checkpoints.add(1);
                (self.active, self.is_failing) = (None, false);
            }
            Err(error) => self.fail(&error.to_string(), shards, now),
        }
    }

    /// Abandons the active checkpoint.
    fn fail(&mut self, why: &str, shards: &mut [Shard], now: Now) {
        let Some(active) = self.active.take() else { return };
        if let Some(shard) = shards.get_mut(active.shard_index) {
            shard.engine.abandon_checkpoint();
            // The checkpoint is due again as soon as the retry delay ends.
            shard.request_checkpoint();
        }
        (self.is_failing, self.not_before_us) = (true, now.mono_us + RETRY_US);
        self.metrics.checkpoint_failures.add(1);
        let (shard, index) = (active.shard, active.base.index);
        error!(shard, index, "checkpoint of shard {shard} at index {index} failed: {why}");
    }
}

impl<D: Disk> Active<D> {
    fn slice(&mut self, shard: &mut Shard, payments: u64) {
        let waiting = &mut self.waiting;
        let slice = shard.engine.checkpoint_slice(payments, &mut |chunk| {
            waiting.push_back(Job::Chunk(chunk.to_vec()));
        });
        let rows = shard.engine.take_checkpoint_rows();
        if !rows.is_empty() {
            waiting.push_back(Job::Rows(rows));
        }
        if let CheckpointProgress::Done { .. } = slice {
            self.is_serialized = true;
            waiting.push_back(Job::Commit);
        }
    }
}

pub(super) struct WriteRunner<D: Disk> {
    checkpoints: Checkpoints<D::Files>,
    current: Option<(u16, u64, CheckpointWriter<D::Files>)>,
    history: Arc<dyn History>,
    /// `None` at a level that keeps all payments in checkpoints.
    rows: Option<RowWriter>,
    backlog: Backlog,
}

impl<D: Disk> WriteRunner<D> {
    fn new(log: &Log<D>, history: &Arc<dyn History>) -> Self {
        Self {
            checkpoints: log.checkpoints(),
            current: None,
            history: Arc::clone(history),
            rows: None,
            backlog: Backlog::default(),
        }
    }

    fn begin(&mut self, shard: u16, base: &Base, level: Level) -> Result<(), CheckpointError> {
        self.backlog.begin();
        self.rows = level.evicts().then(|| RowWriter::new(&self.history, shard, base.index));
        if let Some((_, _, writer)) = self.current.take() {
            writer.abandon();
        }
        let writer = self.checkpoints.create(base.checkpoint(shard), &base.note())?;
        self.current = Some((shard, base.index, writer));
        Ok(())
    }

    /// Adds to the checkpoint that is being written, if there is one. Returns an outcome only on
    /// failure.
    fn append(
        &mut self,
        add: impl FnOnce(
            &mut CheckpointWriter<D::Files>,
            &mut Option<RowWriter>,
        ) -> Result<(), WriteError>,
    ) -> Option<Outcome> {
        let (shard, index, mut writer) = self.current.take()?;
        let added = pace::Job::Checkpoint.run(&self.backlog, || add(&mut writer, &mut self.rows));
        if let Err(error) = added {
            // Frees the file's space: the disk may be full.
            writer.abandon();
            return Some((shard, index, Err(error)));
        }
        self.current = Some((shard, index, writer));
        None
    }
}

impl<D: Disk> Runner for WriteRunner<D> {
    type Job = Job<D>;
    type Done = Done<D>;
    /// Payments have priority on busy cores. A third of their CPU share still keeps up with them.
    const NICE: i32 = 5;

    /// After a failure, the checkpoint's remaining jobs are skipped until the next `Begin`.
    fn run(&mut self, job: Job<D>) -> Option<Done<D>> {
        let (shard, index, result) = match job {
            Job::Begin(shard, base, level) => {
                let error = self.begin(shard, &base, level).err()?;
                (shard, base.index, Err(error.into()))
            }
            Job::Chunk(chunk) => self.append(|writer, _| Ok(writer.chunk(&chunk)?))?,
            Job::Rows(bytes) => {
                self.append(|_, rows| Ok(rows.as_mut().map_or(Ok(()), |rows| rows.add(bytes))?))?
            }
            Job::Commit => {
                // Write the rows first: the checkpoint omits the payments that go to the history.
                if let Some(failed) =
                    self.append(|_, rows| Ok(rows.take().map_or(Ok(()), RowWriter::finish)?))
                {
                    return Some(ended(failed));
                }
                let (shard, index, writer) = self.current.take()?;
                let bytes = writer.bytes();
                let committed = writer.commit().map_err(WriteError::from);
                // A failed listing only delays log compaction.
                let kept = self.checkpoints.list(shard).unwrap_or_default();
                self.backlog.end();
                (shard, index, committed.map(|_| Written { bytes, kept }))
            }
            Job::Release(release) => {
                // A release does not count as a break between two checkpoints.
                self.backlog.begin();
                let failed = run_release::<D>(release);
                if self.current.is_none() {
                    self.backlog.end();
                }
                return Some(Done::Release(failed));
            }
        };
        Some(ended((shard, index, result)))
    }
}

/// A checkpoint's shard, block index and result.
type Outcome = (u16, u64, Result<Written, WriteError>);

fn ended<D: Disk>((shard, index, result): Outcome) -> Done<D> {
    Done::Checkpoint(CheckpointResult { shard, index, result })
}

/// Returns the release if it failed, because the log does not plan the deletion of those segments
/// again before the next start.
fn run_release<D: Disk>(mut release: Box<LogRelease<D>>) -> Option<Box<LogRelease<D>>> {
    let first = release.first();
    match release.run() {
        Ok(()) => {
            info!(segment = first, "log: released old segments; the oldest is now {first}");
            None
        }
        Err(error) => {
            warn!(
                segment = first,
                "log: cannot release segments before {first}, will retry: {error}"
            );
            Some(release)
        }
    }
}
