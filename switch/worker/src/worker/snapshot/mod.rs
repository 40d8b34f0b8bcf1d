//! Snapshot transfer, for a follower whose log ends before the leader's begins because it was away
//! for long or has just been added.
//!
//! The leader sends its newest checkpoint in bounded chunks on a separate stream at the lowest
//! priority, so that it delays neither blocks nor other sites. A thread at the receiver writes the
//! chunks to a checkpoint file and builds the engine from them. When the file is durable, the
//! worker tells the consensus library, the log restarts at the snapshot, and the new engine
//! replaces the old one.
//!
//! | file | what |
//! |---|---|
//! | `packet` | the wire format |
//! | `sender`, `receiver` | both ends |
//! | `repair` | settled payments alone, for a site that has lost them |
//! | `retry` | when a chunk counts as lost |
//! | `handling` | the thread's jobs: files and engines |

mod handling;
mod packet;
mod receiver;
mod repair;
mod retry;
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
use super::jobs::{JobQueue, NotTaken};
use super::shard::Shard;
use crate::engine::{EngineConfig, Now};
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::Exchange;
use handling::{Done, Handling, Job, Which};
use packet::{Body, SnapshotPacket, Unreadable};
pub(super) use packet::{Capabilities, is_snapshot};
use receiver::{Arrived, Receiver};
use repair::{Repair, can_fill};
use sender::Sender;
#[cfg(test)]
pub(super) use tests::chunk_position;

/// Jobs that may wait for the thread: 256 KiB each at most.
const ORDERS_MAX: usize = 32;
/// Shards that may wait for their turn to be sent to a site.
const QUEUED_PER_SITE: usize = 4096;

/// The job queue, the routes to the other sites, and the metrics.
pub(super) struct SnapshotIo<F: Files> {
    jobs: JobQueue<Handling<F>>,
    /// Jobs that must not be dropped and wait for room in the queue. They are few and small.
    owed: VecDeque<Job>,
    cluster_view: Arc<ClusterView>,
    metrics: Arc<Metrics>,
    /// The first transfer number. Earlier runs of the process used lower ones.
    first_id: u64,
}

impl<F: Files> SnapshotIo<F> {
    /// Submits a job; `false` if the queue is full.
    fn order(&mut self, order: Job) -> bool {
        self.owed.is_empty() && self.jobs.offer(order).is_ok()
    }

    /// Submits a job, or keeps it until the queue has room.
    fn must(&mut self, order: Job) {
        self.owed.push_back(order);
        self.pay();
    }

    fn pay(&mut self) {
        while let Some(order) = self.owed.pop_front() {
            if let Err(NotTaken::Full(order)) = self.jobs.offer(order) {
                return self.owed.push_front(order);
            }
        }
    }

    /// Sends a packet. The transfer resends lost packets.
    fn post(&self, site: u8, packet: &SnapshotPacket) {
        if let Some(route) = self.cluster_view.route(site) {
            route.offer_snapshot(packet.encode());
        }
    }
}

/// Snapshots of one worker, both ways.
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
        let handling = Handling::new(log.checkpoints(), engines.to_vec(), history);
        let jobs = JobQueue::thread("states", handling, ORDERS_MAX, exchange)?;
        Ok(Self::over(jobs, cluster_view, metrics, history))
    }
}

impl<F: Files> Snapshots<F> {
    fn over(
        jobs: JobQueue<Handling<F>>,
        cluster_view: &Arc<ClusterView>,
        metrics: &Arc<Metrics>,
        history: &Arc<dyn History>,
    ) -> Self {
        let sites = cluster_view.sites();
        let (cluster_view, metrics, owed) =
            (Arc::clone(cluster_view), Arc::clone(metrics), VecDeque::new());
        Self {
            io: SnapshotIo { jobs, owed, cluster_view, metrics, first_id: 0 },
            sender: Sender::new(sites),
            receiver: Receiver::new(sites),
            repair: Repair::new(history),
            packets: VecDeque::new(),
        }
    }

    /// Snapshots without a thread: the test harness runs the jobs. With `hasty`, a snapshot is
    /// reported as durable before it is.
    #[cfg(test)]
    pub(super) fn here<D: Disk<Files = F>>(
        log: &Log<D>,
        cluster_view: &Arc<ClusterView>,
        metrics: &Arc<Metrics>,
        engines: &[EngineConfig],
        history: &Arc<dyn History>,
        hasty: bool,
    ) -> Self {
        let mut handling = Handling::new(log.checkpoints(), engines.to_vec(), history);
        handling.hasty = hasty;
        Self::over(JobQueue::here(handling, ORDERS_MAX), cluster_view, metrics, history)
    }

    /// The job queue, for the test harness.
    #[cfg(test)]
    pub(super) fn jobs(&mut self) -> &mut JobQueue<Handling<F>> {
        &mut self.io.jobs
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.sender.grow(sites);
        self.receiver.grow(sites);
    }

    /// Queues snapshots for the shard's followers that need one.
    pub(super) fn wanted(&mut self, at: usize, shard: &mut Shard) {
        for sending in std::mem::take(&mut shard.wants.sendings) {
            self.sender.wanted(at, sending, shard);
        }
    }

    /// Takes a received packet. Returns the other site's announcement, if the packet is one.
    ///
    /// # Errors
    /// [`Unreadable`].
    pub(super) fn receive(
        &mut self,
        from: u8,
        packet: &Bytes,
    ) -> Result<Option<Capabilities>, Unreadable> {
        match SnapshotPacket::decode(packet)? {
            SnapshotPacket { body: Body::Capabilities(able), .. } => return Ok(Some(able)),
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
        self.io.pay();
        self.unpack(shards, space, checkpoints, now.mono_us);
        while let Some(done) = self.io.jobs.take() {
            if let Some(arrived) = self.take_done(done, shards, now.mono_us) {
                self.install(arrived, shards, checkpoints, now)?;
            }
        }
        self.receiver.run(shards, space, &mut self.io, now.mono_us);
        // An incoming snapshot fills the gap itself.
        let waits = |at| space != Space::Ok || self.receiver.held().any(|held| held == at);
        self.repair.run(shards, waits, &self.io, now.mono_us);
        let last = |at| checkpoints.last(at);
        self.sender.run(shards, last, &mut self.io, now.mono_us);
        // A long transfer must not pin new payments in memory. A retry sends only the rest.
        let sent = self.sender.held(now.mono_us);
        let sent = sent.filter(|at| !shards[*at].engine.has_many_unstored());
        // An incoming snapshot has newer settled payments than a local checkpoint would write.
        checkpoints.hold(sent.chain(self.receiver.held()));
        Ok(())
    }

    fn unpack<D: Disk>(
        &mut self,
        shards: &mut [Shard],
        space: Space,
        checkpoints: &mut Checkpointer<D>,
        now_us: u64,
    ) {
        let io = &mut self.io;
        for (site, SnapshotPacket { shard, id, body }) in self.packets.drain(..) {
            let (which, at) = (Which { site, id }, usize::from(shard));
            match body {
                // Ignored while the shard's own checkpoint is being written. The sender repeats it.
                Body::Begin { .. } if checkpoints.writes(at) => checkpoints.hurry_for_snapshot(),
                Body::Begin { term, base, bytes } => {
                    let index = checkpoints.last(at).index;
                    let since = shards.get(at).map_or(0, |it| self.repair.whole_until(it, index));
                    let (what, here) = ((term, base, bytes), (space == Space::Ok, since));
                    self.receiver.begin(which, shard, what, shards, here, io, now_us);
                }
                Body::Chunk { number, bytes } => {
                    self.receiver.chunk(which, shard, (number, bytes), io, now_us);
                }
                Body::Taken { chunks, since } => self.sender.taken(which, chunks, since, now_us),
                Body::Want { gap, from } => {
                    if shards.get_mut(at).is_some_and(|shard| can_fill(gap, shard, checkpoints)) {
                        io.order(Job::ReadRows { to: which, shard, since: gap.since, from });
                    }
                }
                Body::Rows { from, next, chunk } => {
                    self.repair.came(which, (from, next), chunk, io)
                }
                Body::Refused => self.sender.refused(which, shards, io, now_us),
                // Handled in `receive`.
                Body::Capabilities(_) => {}
            }
        }
    }

    fn take_done(&mut self, done: Done, shards: &mut [Shard], now_us: u64) -> Option<Arrived> {
        let io = &mut self.io;
        match done {
            Done::Chunk { to, chunk } => self.sender.chunk(to, chunk, io, now_us),
            Done::NotRead { to, why } => self.sender.not_read(to, &why, shards, io),
            Done::Taken { from } => self.receiver.taken(from, io),
            Done::NotTaken { from, why } => self.receiver.give_up(from, &why, io),
            Done::Dropped { from } => self.receiver.ended(from),
            Done::RowsRead { to, shard, from, read: Ok((chunk, next)) } => {
                let body = Body::Rows { from, next, chunk };
                io.post(to.site, &SnapshotPacket { shard, id: to.id, body });
            }
            Done::RowsRead { shard, read: Err(error), .. } => repair::failed(shard, &error),
            Done::RowsWritten { id, rows } => self.repair.written(id, rows, io, now_us),
            Done::Received { from, engine, bytes } => {
                return self.receiver.received(from, (engine, bytes), io);
            }
        }
        None
    }

    fn install<D: Disk<Files = F>>(
        &mut self,
        arrived: Arrived,
        shards: &mut [Shard],
        checkpoints: &mut Checkpointer<D>,
        now: Now,
    ) -> Result<(), WorkerError> {
        let Arrived { at, from, term, base, engine, bytes } = arrived;
        let Some(shard) = shards.get_mut(at) else { return Ok(()) };
        if let Some(old) = shard.install(from, term, &base, *engine, now)? {
            self.io.must(Job::Forget { engine: Box::new(old) });
            shard.set_gap(None);
            checkpoints.installed(at, base, bytes);
            self.io.metrics.snapshots_installed.add(1);
            let number = shard.replica.shard();
            info!(
                shard = number,
                "shard {number}: installed the snapshot at block {} from site {from}", base.index
            );
        }
        Ok(())
    }
}
