//! Snapshot transfer, for a follower whose log ends before the leader's begins because it was
//! unreachable for long or has just been added.
//!
//! The leader sends its newest checkpoint in bounded chunks on a separate stream at the lowest
//! priority, so that it delays neither log entries nor other sites. A thread at the receiver writes
//! the chunks to a checkpoint file and builds the engine from them. When the file is durable, the
//! worker informs Raft, the log restarts at the snapshot, and the new engine replaces the old one.
//!
//! | file | what |
//! |---|---|
//! | `packet` | the wire format |
//! | `sender`, `receiver` | both ends |
//! | `repair` | copies only final payments, for a site that has lost them |
//! | `retry` | when a chunk counts as lost |
//! | `runner` | the thread's jobs: files and engines |

mod packet;
mod receiver;
mod repair;
mod retry;
mod runner;
mod sender;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use history::History;
use storage::disk::{DirFiles, Disk, Files};
use storage::{Log, Space};
use tracing::info;

use super::WorkerError;
use super::checkpoint::Checkpointer;
use super::jobs::{JobQueue, SubmitError};
use super::shard::Shard;
use crate::engine::{EngineConfig, Now};
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::Exchange;
use packet::{Body, SnapshotPacket, Unreadable};
pub(super) use packet::{Capabilities, is_snapshot};
use receiver::{Header, Received, Receiver};
use repair::{Repair, can_fill};
use runner::{Done, Job, SnapshotJobs, TransferId};
use sender::Sender;
#[cfg(test)]
pub(super) use tests::chunk_position;

/// The maximum number of queued jobs. Each holds at most 256 KiB.
const JOBS_MAX: usize = 32;
/// The maximum number of snapshots that may be queued for one site.
const QUEUED_PER_SITE: usize = 4096;

/// The job queue, the routes to the other sites, and the metrics.
pub(super) struct SnapshotIo<F: Files> {
    jobs: JobQueue<SnapshotJobs<F>>,
    /// Jobs that must not be dropped and wait for space in the queue. They are few and small.
    backlog: VecDeque<Job>,
    cluster_view: Arc<ClusterView>,
    metrics: Arc<Metrics>,
    /// The first transfer ID. Earlier runs of the process used lower ones.
    first_id: u64,
}

impl<F: Files> SnapshotIo<F> {
    /// Submits a job. Returns `false` if the queue is full.
    fn try_submit(&mut self, job: Job) -> bool {
        self.backlog.is_empty() && self.jobs.submit(job).is_ok()
    }

    /// Submits a job, or keeps it until the queue has space.
    fn submit(&mut self, job: Job) {
        self.backlog.push_back(job);
        self.flush();
    }

    fn flush(&mut self) {
        while let Some(job) = self.backlog.pop_front() {
            if let Err(SubmitError::Full(job)) = self.jobs.submit(job) {
                return self.backlog.push_front(job);
            }
        }
    }

    /// Sends a packet. The transfer resends lost packets.
    fn send(&self, site: u8, packet: &SnapshotPacket) {
        if let Some(route) = self.cluster_view.route(site) {
            route.offer_snapshot(packet.encode());
        }
    }
}

/// A worker's outgoing and incoming snapshot transfers.
pub(super) struct Snapshots<F: Files = DirFiles> {
    io: SnapshotIo<F>,
    sender: Sender,
    receiver: Receiver,
    repair: Repair,
    /// Received packets that are not processed yet.
    packets: VecDeque<(u8, SnapshotPacket)>,
}

impl Snapshots {
    /// Starts the thread. It ends with the worker.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub(super) fn start(
        log: &Log,
        exchange: &Arc<Exchange>,
        cluster_view: &Arc<ClusterView>,
        metrics: &Arc<Metrics>,
        engines: &[EngineConfig],
        history: &Arc<dyn History>,
    ) -> std::io::Result<Self> {
        let runner = SnapshotJobs::new(log.checkpoints(), engines.to_vec(), history);
        let jobs = JobQueue::thread("states", runner, JOBS_MAX, exchange)?;
        Ok(Self::with_jobs(jobs, cluster_view, metrics, history))
    }
}

impl<F: Files> Snapshots<F> {
    fn with_jobs(
        jobs: JobQueue<SnapshotJobs<F>>,
        cluster_view: &Arc<ClusterView>,
        metrics: &Arc<Metrics>,
        history: &Arc<dyn History>,
    ) -> Self {
        let sites = cluster_view.sites();
        let (cluster_view, metrics, backlog) =
            (Arc::clone(cluster_view), Arc::clone(metrics), VecDeque::new());
        Self {
            io: SnapshotIo { jobs, backlog, cluster_view, metrics, first_id: 0 },
            sender: Sender::new(sites),
            receiver: Receiver::new(sites),
            repair: Repair::new(history),
            packets: VecDeque::new(),
        }
    }

    /// Starts without a thread: the test harness runs the jobs. With `early_install`, a snapshot is
    /// reported as durable before it is.
    #[cfg(test)]
    pub(super) fn inline<D: Disk<Files = F>>(
        log: &Log<D>,
        cluster_view: &Arc<ClusterView>,
        metrics: &Arc<Metrics>,
        engines: &[EngineConfig],
        history: &Arc<dyn History>,
        early_install: bool,
    ) -> Self {
        let mut runner = SnapshotJobs::new(log.checkpoints(), engines.to_vec(), history);
        runner.early_install = early_install;
        Self::with_jobs(JobQueue::inline(runner, JOBS_MAX), cluster_view, metrics, history)
    }

    #[cfg(test)]
    pub(super) fn jobs(&mut self) -> &mut JobQueue<SnapshotJobs<F>> {
        &mut self.io.jobs
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.sender.grow(sites);
        self.receiver.grow(sites);
    }

    /// Queues snapshots for the shard's followers that need one.
    pub(super) fn enqueue(&mut self, shard_index: usize, shard: &mut Shard) {
        for sending in std::mem::take(&mut shard.raft_out.snapshots) {
            self.sender.enqueue(shard_index, sending, shard);
        }
    }

    /// Queues a received packet, or returns its `Capabilities` if it announces those.
    ///
    /// # Errors
    /// [`Unreadable`].
    pub(super) fn receive(
        &mut self,
        from: u8,
        packet: &Bytes,
    ) -> Result<Option<Capabilities>, Unreadable> {
        match SnapshotPacket::decode(packet)? {
            SnapshotPacket { body: Body::Capabilities(caps), .. } => return Ok(Some(caps)),
            packet => self.packets.push_back((from, packet)),
        }
        Ok(None)
    }

    /// Does one turn's work.
    ///
    /// # Errors
    /// [`WorkerError`] if an engine cannot apply a step from consensus.
    pub(super) fn run<D: Disk<Files = F>>(
        &mut self,
        shards: &mut [Shard],
        checkpoints: &mut Checkpointer<D>,
        space: Space,
        now: Now,
    ) -> Result<(), WorkerError> {
        if self.io.first_id == 0 {
            self.io.first_id = now.wall_us;
        }
        self.io.flush();
        self.handle_packets(shards, space, checkpoints, now.mono_us);
        while let Some(done) = self.io.jobs.take() {
            if let Some(arrived) = self.take_done(done, shards, now.mono_us) {
                self.install(arrived, shards, checkpoints, now)?;
            }
        }
        self.receiver.run(shards, space, &mut self.io, now.mono_us);
        // Repair skips a shard that receives a snapshot, which also fills its history's gap.
        let is_paused = |shard_index| {
            space != Space::Ok || self.receiver.receiving_shards().any(|held| held == shard_index)
        };
        self.repair.run(shards, is_paused, &self.io, now.mono_us);
        let last = |shard_index| checkpoints.last(shard_index);
        self.sender.run(shards, last, &mut self.io, now.mono_us);
        // A shard writes no new checkpoint while one is being sent. But final payments leave memory
        // only through a checkpoint, so a shard with many of them is exempt. If its transfer must
        // then restart, the payments that have arrived are not sent again.
        let sent = self.sender.pinned_shards(now.mono_us);
        let sent = sent.filter(|shard_index| !shards[*shard_index].engine.has_many_unstored());
        // Nor does a shard write one while it receives a snapshot, whose final payments are newer
        // than those that the local checkpoint would store.
        checkpoints.suspend_shards(sent.chain(self.receiver.receiving_shards()));
        Ok(())
    }

    fn handle_packets<D: Disk>(
        &mut self,
        shards: &mut [Shard],
        space: Space,
        checkpoints: &mut Checkpointer<D>,
        now_us: u64,
    ) {
        let io = &mut self.io;
        for (site, SnapshotPacket { shard, id, body }) in self.packets.drain(..) {
            let (transfer, shard_index) = (TransferId { site, id }, usize::from(shard));
            match body {
                // Ignored while the shard's own checkpoint is being written. The sender repeats it.
                Body::Begin { .. } if checkpoints.is_writing(shard_index) => {
                    checkpoints.hurry_for_snapshot()
                }
                Body::Begin { term, base, bytes } => {
                    let index = checkpoints.last(shard_index).index;
                    let since = shards
                        .get(shard_index)
                        .map_or(0, |it| self.repair.complete_until(it, index));
                    let header = Header { from: transfer, shard, term, base, bytes };
                    self.receiver.begin(header, shards, space == Space::Ok, since, io, now_us);
                }
                Body::Chunk { seq, bytes } => {
                    self.receiver.on_chunk(transfer, shard, seq, bytes, io, now_us);
                }
                Body::Ack { chunks, since } => self.sender.on_ack(transfer, chunks, since, now_us),
                Body::Want { gap, from } => {
                    if shards
                        .get_mut(shard_index)
                        .is_some_and(|shard| can_fill(gap, shard, checkpoints))
                    {
                        io.try_submit(Job::ReadRows {
                            to: transfer,
                            shard,
                            since: gap.since,
                            from,
                        });
                    }
                }
                Body::Rows { from, next, chunk } => {
                    self.repair.on_rows(transfer, from, next, chunk, io)
                }
                Body::Rejected => self.sender.on_rejected(transfer, shards, io, now_us),
                // Handled in `receive`.
                Body::Capabilities(_) => {}
            }
        }
    }

    fn take_done(&mut self, done: Done, shards: &mut [Shard], now_us: u64) -> Option<Received> {
        let io = &mut self.io;
        match done {
            Done::Chunk { to, chunk } => self.sender.send_chunk(to, chunk, io, now_us),
            Done::ReadFailed { to, why } => self.sender.on_read_failed(to, &why, shards, io),
            Done::Stored { from } => self.receiver.on_stored(from, io),
            Done::StoreFailed { from, why } => self.receiver.give_up(from, &why, io),
            Done::Dropped { from } => self.receiver.on_writing_ended(from),
            Done::RowsRead { to, shard, from, read: Ok((chunk, next)) } => {
                let body = Body::Rows { from, next, chunk };
                io.send(to.site, &SnapshotPacket { shard, id: to.id, body });
            }
            Done::RowsRead { shard, read: Err(error), .. } => repair::log_failure(shard, &error),
            Done::RowsWritten { id, rows } => self.repair.on_written(id, rows, io, now_us),
            Done::Received { from, engine, bytes } => {
                return self.receiver.on_received(from, engine, bytes, io);
            }
        }
        None
    }

    fn install<D: Disk<Files = F>>(
        &mut self,
        arrived: Received,
        shards: &mut [Shard],
        checkpoints: &mut Checkpointer<D>,
        now: Now,
    ) -> Result<(), WorkerError> {
        let Received { shard_index, from, term, base, engine, bytes } = arrived;
        let Some(shard) = shards.get_mut(shard_index) else { return Ok(()) };
        if let Some(old) = shard.install(from, term, &base, *engine, now)? {
            self.io.submit(Job::Free { engine: Box::new(old) });
            shard.set_gap(None);
            checkpoints.installed(shard_index, base, bytes);
            self.io.metrics.snapshots_installed.add(1);
            let shard_id = shard.replica.shard();
            info!(
                shard = shard_id,
                "shard {shard_id}: installed the snapshot at block {} from site {from}", base.index
            );
        }
        Ok(())
    }
}
