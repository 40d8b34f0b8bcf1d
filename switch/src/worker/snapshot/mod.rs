//! States on their way between sites: for a site whose log ends before its
//! leader's begins, which has been away for long or has just been added.
//!
//! The leader's newest checkpoint travels in bounded chunks on a stream of its own
//! at the lowest priority, so that neither blocks nor other sites wait for it. The
//! other side writes it to a checkpoint file of its own and builds the engine
//! meanwhile, both on a thread; when the file is durable the consensus library
//! is told, the log begins anew, and the engine takes the place of the old one.
//!
//! | file | what |
//! |---|---|
//! | `packet` | what travels, as bytes |
//! | `sender`, `receiver` | both ends |
//! | `repair` | settled payments alone, for a site that has lost them |
//! | `handling` | what the thread does: files and engines |

mod handling;
mod packet;
mod receiver;
mod repair;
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
pub(super) use packet::{Able, is_snapshot};
use packet::{Body, SnapshotPacket, Unreadable};
use receiver::{Arrived, Receiver};
use repair::{Repair, can_fill};
use sender::Sender;

/// Orders that may wait for the thread: 256 KiB each at most.
const ORDERS_MAX: usize = 32;
/// Shards that may wait for their turn to be sent to a site.
const QUEUED_PER_SITE: usize = 4096;

/// The thread, the way to the other sites, and the figures.
pub(super) struct Clerk<F: Files> {
    jobs: JobQueue<Handling<F>>,
    /// Orders that must not be forgotten, few and small.
    owed: VecDeque<Job>,
    cluster_view: Arc<ClusterView>,
    metrics: Arc<Metrics>,
    /// Numbers of snapshots begin here: those of another life are below.
    first_id: u64,
}

impl<F: Files> Clerk<F> {
    /// Hands an order in; `false` when there is no room.
    fn order(&mut self, order: Job) -> bool {
        self.owed.is_empty() && self.jobs.offer(order).is_ok()
    }

    /// Hands an order in, later if there is no room now.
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

    /// Sends a packet. What is lost is sent again.
    fn post(&self, site: u8, packet: &SnapshotPacket) {
        if let Some(route) = self.cluster_view.route(site) {
            route.offer_state(packet.encode());
        }
    }
}

/// Snapshots of one worker, both ways.
pub(super) struct Snapshots<F: Files = DirFiles> {
    clerk: Clerk<F>,
    sender: Sender,
    receiver: Receiver,
    repair: Repair,
    /// What has come and was not looked at yet.
    packets: VecDeque<(u8, SnapshotPacket)>,
}

impl Snapshots {
    /// Starts the thread. It ends with the worker.
    ///
    /// # Errors
    /// No thread can be had.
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
            clerk: Clerk { jobs, owed, cluster_view, metrics, first_id: 0 },
            sender: Sender::new(sites),
            receiver: Receiver::new(sites),
            repair: Repair::new(history),
            packets: VecDeque::new(),
        }
    }

    /// Snapshots whose orders the harness carries out; `hasty` ones count before
    /// they are durable.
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

    /// What the harness works off.
    #[cfg(test)]
    pub(super) fn jobs(&mut self) -> &mut JobQueue<Handling<F>> {
        &mut self.clerk.jobs
    }

    /// Followers of a shard need its state.
    pub(super) fn wanted(&mut self, at: usize, shard: &mut Shard) {
        for sending in std::mem::take(&mut shard.wants.sendings) {
            self.sender.wanted(at, sending, shard);
        }
    }

    /// A packet has come. Gives back what the other site tells of itself, if
    /// that is in it.
    ///
    /// # Errors
    /// [`Unreadable`].
    pub(super) fn receive(&mut self, from: u8, packet: &Bytes) -> Result<Option<Able>, Unreadable> {
        match SnapshotPacket::decode(packet)? {
            SnapshotPacket { body: Body::Able(able), .. } => return Ok(Some(able)),
            packet => self.packets.push_back((from, packet)),
        }
        Ok(None)
    }

    /// One turn's share.
    ///
    /// # Errors
    /// [`WorkerError`] where an engine cannot go on with what consensus hands out.
    pub(super) fn run<D: Disk<Files = F>>(
        &mut self,
        shards: &mut [Shard],
        checkpoints: &mut Checkpointer<D>,
        space: Space,
        now: Now,
    ) -> Result<(), WorkerError> {
        if self.clerk.first_id == 0 {
            self.clerk.first_id = now.wall_us;
        }
        self.clerk.pay();
        self.unpack(shards, space, checkpoints, now.mono_us);
        while let Some(done) = self.clerk.jobs.take() {
            if let Some(arrived) = self.take_done(done, shards, now.mono_us) {
                self.install(arrived, shards, checkpoints, now)?;
            }
        }
        self.receiver.run(shards, space, &mut self.clerk, now.mono_us);
        // A state that comes fills the gap itself.
        let waits = |at| space != Space::Ok || self.receiver.held().any(|held| held == at);
        self.repair.run(shards, waits, &self.clerk, now.mono_us);
        let last = |at| checkpoints.last(at);
        self.sender.run(shards, last, &mut self.clerk, now.mono_us);
        // A long transfer must not keep new payments in memory: the next one brings only the rest.
        let sent = self.sender.held(now.mono_us);
        let sent = sent.filter(|at| !shards[*at].engine.has_many_unstored());
        // A state that comes brings newer settled payments than this site would write itself.
        checkpoints.hold(sent.chain(self.receiver.held()));
        Ok(())
    }

    fn unpack<D: Disk>(
        &mut self,
        shards: &mut [Shard],
        space: Space,
        checkpoints: &Checkpointer<D>,
        now_us: u64,
    ) {
        let clerk = &mut self.clerk;
        for (site, SnapshotPacket { shard, id, body }) in self.packets.drain(..) {
            let (which, at) = (Which { site, id }, usize::from(shard));
            match body {
                // Announced again, when the shard's own state is written.
                Body::Begin { .. } if checkpoints.writes(at) => {}
                Body::Begin { term, base, bytes } => {
                    let index = checkpoints.last(at).index;
                    let since = shards.get(at).map_or(0, |it| self.repair.whole_until(it, index));
                    let (what, here) = ((term, base, bytes), (space == Space::Ok, since));
                    self.receiver.begin(which, shard, what, shards, here, clerk, now_us);
                }
                Body::Chunk { number, bytes } => {
                    self.receiver.chunk(which, shard, (number, bytes), clerk, now_us);
                }
                Body::Taken { chunks, since } => self.sender.taken(which, chunks, since, now_us),
                Body::Want { gap, from } => {
                    if shards.get_mut(at).is_some_and(|shard| can_fill(gap, shard, checkpoints)) {
                        clerk.order(Job::ReadRows { to: which, shard, since: gap.since, from });
                    }
                }
                Body::Rows { from, next, chunk } => {
                    self.repair.came(which, (from, next), chunk, clerk)
                }
                Body::Refused => self.sender.refused(which, shards, clerk, now_us),
                // Taken out before.
                Body::Able(_) => {}
            }
        }
    }

    fn take_done(&mut self, done: Done, shards: &mut [Shard], now_us: u64) -> Option<Arrived> {
        let clerk = &mut self.clerk;
        match done {
            Done::Chunk { to, chunk } => self.sender.chunk(to, chunk, clerk, now_us),
            Done::NotRead { to, why } => self.sender.not_read(to, &why, shards, clerk),
            Done::Taken { from } => self.receiver.taken(from, clerk),
            Done::NotTaken { from, why } => self.receiver.give_up(from, &why, clerk),
            Done::Dropped { from } => self.receiver.ended(from),
            Done::RowsRead { to, shard, from, read: Ok((chunk, next)) } => {
                let body = Body::Rows { from, next, chunk };
                clerk.post(to.site, &SnapshotPacket { shard, id: to.id, body });
            }
            Done::RowsRead { shard, read: Err(error), .. } => repair::failed(shard, &error),
            Done::RowsWritten { id, rows } => self.repair.written(id, rows, clerk, now_us),
            Done::Received { from, engine, bytes } => {
                return self.receiver.received(from, (engine, bytes), clerk);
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
            self.clerk.must(Job::Forget { engine: Box::new(old) });
            shard.set_gap(None);
            checkpoints.installed(at, base, bytes);
            self.clerk.metrics.snapshots_installed.add(1);
            let number = shard.replica.shard();
            info!(
                shard = number,
                "shard {number}: goes on from the state at block {} of site {from}", base.index
            );
        }
        Ok(())
    }
}
