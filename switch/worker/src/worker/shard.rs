//! One shard at this site: its engine (the payments' state machine), its replica (the Raft node),
//! and the queues between them. A *block* is one Raft entry, a batch of records. A *read barrier*
//! has a majority confirm that this site still leads, before a query is served.

use std::collections::VecDeque;
use std::sync::Arc;

use history::History;
use protocol::code::Code;
use storage::FRAME_HEADER_BYTES;
use tracing::warn;

use super::WorkerError;
use super::handover::Handover;
use super::lease::LeaseLapse;
use super::parking::Parking;
use super::raise::LevelChange;
use super::reach::NewestBlock;
use super::rows::Gap;
use crate::engine::capacity::Capacity;
use crate::engine::input::Waiter;
use crate::engine::mutation::Mutation;
use crate::engine::output::{Outputs, Reply};
use crate::engine::{Engine, Input, Now};
use crate::queues::books::{Block, Blocks};
use crate::queues::exchange::Item;
use crate::replica::{self, Base, Fitness, Replica, Step};

/// The value of `Shard::log_bytes` that marks a checkpoint as requested, for example by compaction.
const CHECKPOINT_REQUESTED: u64 = u64::MAX / 2;

/// Maximum number of read barriers in flight. One per round trip is enough; more only shorten the
/// wait of queries that just missed one.
const BARRIERS_MAX: usize = 4;

pub(super) struct Shard {
    pub(super) engine: Engine,
    pub(super) replica: Replica,
    pub(super) out: Outputs,
    pub(super) raft_out: replica::Outputs,
    /// When the engine's next timer is due.
    pub(super) due_us: Option<u64>,
    /// Whether Raft rejected the last block because too much is uncommitted.
    pub(super) rejected: bool,
    /// The bytes of log applied since the last checkpoint.
    pub(super) log_bytes: u64,
    /// How many sites need blocks that the log no longer holds, as last logged.
    beyond_log: u64,
    reads: Reads,
    /// Items that wait for payments to be loaded from the history.
    pub(super) parking: Parking,
    /// The payments that the site's history lacks. While there are any, the site does not lead: it
    /// could mistake a used order ID for a new one.
    pub(super) gap: Option<Gap>,
    /// The progress of a format level change.
    pub(super) level_change: LevelChange,
    pub(super) handover: Handover,
    /// Whether this site's clock is behind another site's watermark, the time before which no more
    /// records may appear. As leader, it would stamp records before that time.
    pub(super) is_clock_behind: bool,
    /// Whether the shard is below the lowest level at which this site leads, and cannot be raised.
    pub(super) cannot_raise: bool,
    /// Applied blocks that wait for their delivery to the bookkeeper, if there is one.
    pub(super) for_books: Option<Blocks>,
    pub(super) lapse: LeaseLapse,
    pub(super) newest: NewestBlock,
    /// The applied blocks (index, term, bytes), for the simulation's checker.
    #[cfg(test)]
    pub(super) tap: Vec<(u64, u64, bytes::Bytes)>,
    /// How the simulation changes what happens to proposals.
    #[cfg(test)]
    pub(super) rig: super::sim::Rig,
}

/// Queries that wait for proof that this replica still leads.
#[derive(Default)]
struct Reads {
    queued: Vec<Item>,
    waiting: VecDeque<(u64, Vec<Item>)>,
    token: u64,
    /// The last barrier that was reached.
    reached: u64,
}

impl Shard {
    pub(super) fn new(
        engine: Engine,
        mut replica: Replica,
        out: Outputs,
        history: &Arc<dyn History>,
    ) -> Self {
        replica.plan_transfers();
        Self {
            newest: NewestBlock::at(engine.applied()),
            engine,
            replica,
            out,
            raft_out: replica::Outputs::default(),
            due_us: None,
            rejected: false,
            log_bytes: 0,
            beyond_log: 0,
            reads: Reads::default(),
            parking: Parking::new(history),
            gap: None,
            level_change: LevelChange::NONE,
            handover: Handover::default(),
            is_clock_behind: false,
            cannot_raise: false,
            for_books: None,
            lapse: LeaseLapse::default(),
            #[cfg(test)]
            tap: Vec::new(),
            #[cfg(test)]
            rig: Default::default(),
        }
    }

    pub(super) fn set_gap(&mut self, gap: Option<Gap>) {
        self.gap = gap;
        self.replica.set_incomplete(gap.is_some());
    }

    /// Makes the shard's checkpoint due at once.
    pub(super) fn request_checkpoint(&mut self) {
        self.log_bytes = CHECKPOINT_REQUESTED;
    }

    /// Returns a sort key, highest first. Requested checkpoints rank equally, whatever the load.
    pub(super) fn checkpoint_urgency(&self) -> (bool, u64) {
        (self.replica.wants_checkpoint(), self.log_bytes.min(CHECKPOINT_REQUESTED))
    }

    /// Informs the replica whether this site can lead, and follow. `checkpoints_fail` means that
    /// final payments stay in memory.
    pub(super) fn update_fitness(
        &mut self,
        bad_disk: bool,
        checkpoints_fail: bool,
        is_health_known: bool,
        now: Now,
    ) {
        let (held, max) = (self.engine.resident_count(), self.engine.resident_max());
        let cannot_evict = self.engine.level().evicts() && (checkpoints_fail || self.gap.is_some());
        // Missing keys and card hosts affect fitness only until the sites compare their health
        // (`reach`). That comparison is better: it can tell when all sites lack the same thing.
        let serves = is_health_known || self.engine.has_all_keys() && !self.engine.lacks_host(now);
        self.replica.set_fitness(match self.engine.channels_match() && serves {
            _ if bad_disk || self.lapse.is_unfit() || cannot_evict && held >= max => Fitness::Unfit,
            _ if self.replica.has_wrong_clock() || self.cannot_raise => Fitness::Unfit,
            false => Fitness::Partial,
            true if self.is_clock_behind => Fitness::Partial,
            true => Fitness::Full,
        });
        // A leader rejects new payments at `max`. A follower stops accepting blocks only a quarter
        // above that, so open payments can still finish when no site can evict.
        self.replica.set_full(cannot_evict && held > max + max / 4);
    }

    /// Whether consensus accepts no block: leadership is being transferred, or too much is
    /// uncommitted.
    pub(super) fn cannot_propose(&self) -> bool {
        self.rejected || !self.replica.may_propose()
    }

    /// Whether the open block has reached `bytes_max` and cannot be proposed. Requests are then
    /// rejected, so that the block stays bounded and does not hold up other shards.
    pub(super) fn is_blocked(&self, bytes_max: usize) -> bool {
        self.out.block.len() >= bytes_max && self.cannot_propose()
    }

    /// Returns how many sites need blocks that the log no longer holds, and so get a snapshot. Logs
    /// the count when it changes.
    pub(super) fn count_beyond_log(&mut self) -> u64 {
        let sites = self.replica.beyond_log();
        if sites != self.beyond_log {
            let (shard, first) = (self.replica.shard(), self.replica.first_index());
            warn!(
                shard,
                "shard {shard}: {sites} sites need blocks before {first}, which this log no \
                 longer has"
            );
            self.beyond_log = sites;
        }
        sites
    }

    /// Returns the time until which requests may be sent to channels. After that, the network
    /// thread holds them back (`queues/lease_gate.rs`).
    pub(super) fn may_send_until(&self) -> u64 {
        match self.engine.mutated(Mutation::SendWithoutLease) {
            true => u64::MAX,
            false => self.replica.lease_until(),
        }
    }

    /// Runs `work`, which may feed pay requests, while the engine has the site's capacity.
    #[inline]
    pub(super) fn with_capacity<T>(
        &mut self,
        capacity: &mut Capacity,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.engine.swap_capacity(capacity);
        let result = work(self);
        self.engine.swap_capacity(capacity);
        result
    }

    /// Lets a query wait for the next read barrier.
    pub(super) fn queue_read(&mut self, item: Item) {
        self.reads.queued.push(item);
    }

    /// Starts a barrier for the queries that came since the last one.
    pub(super) fn start_reads(&mut self) {
        let reads = &mut self.reads;
        if reads.queued.is_empty() || reads.waiting.len() >= BARRIERS_MAX {
            return;
        }
        reads.token += 1;
        if self.replica.read_barrier(reads.token) {
            reads.waiting.push_back((reads.token, std::mem::take(&mut reads.queued)));
        } else {
            let queued = std::mem::take(&mut reads.queued);
            self.reject_all(queued);
        }
    }

    /// Runs the replica's steps on the engine: applies committed blocks, starts and ends
    /// leadership, and serves queries whose barrier was reached. Frames and messages stay in
    /// `raft_out`.
    pub(super) fn advance(&mut self, now: Now) -> Result<(), WorkerError> {
        self.replica.advance(&mut self.raft_out);
        self.run_steps(None, now).map(drop)
    }

    /// Whether the shard has outputs to process or pass on.
    pub(super) fn has_outputs(&self) -> bool {
        let out = &self.raft_out;
        let waits = !out.appends.is_empty() || !out.messages.is_empty();
        waits || !out.snapshots.is_empty() || self.replica.has_outputs()
    }

    /// Installs another site's snapshot, which is already durable here. Returns the old engine, or
    /// `None` if the replica has moved on meanwhile.
    pub(super) fn install(
        &mut self,
        from: u64,
        term: u64,
        base: &Base,
        engine: Engine,
        now: Now,
    ) -> Result<Option<Engine>, WorkerError> {
        self.replica.install(from, term, base, &mut self.raft_out);
        self.run_steps(Some(engine), now)
    }

    /// Runs the replica's steps. Returns the old engine if `snapshot` replaced it.
    fn run_steps(
        &mut self,
        snapshot: Option<Engine>,
        now: Now,
    ) -> Result<Option<Engine>, WorkerError> {
        self.replica.stamp(&mut self.raft_out.messages, now.mono_us);
        let (mut snapshot, mut old) = (snapshot, None);
        let mut steps = std::mem::take(&mut self.raft_out.steps);
        for step in steps.drain(..) {
            match step {
                Step::Apply { index, term, block } => {
                    #[cfg(test)]
                    self.tap.push((index, term, block.clone()));
                    self.log_bytes += (FRAME_HEADER_BYTES + block.len()) as u64;
                    let input = Input::Committed { index, term, block: &block };
                    let could_evict = self.engine.level().evicts();
                    self.handle(input, now)?;
                    self.note_applied(term);
                    self.newest.apply(index, &block, now);
                    if let Some(blocks) = &mut self.for_books
                        && let Some(chain) = self.replica.chain_at(index)
                    {
                        let previous = self.replica.chain_at(index - 1);
                        blocks.push(&Block { index, term, previous, chain, bytes: &block });
                    }
                    if !could_evict
                        && self.engine.level().evicts()
                        && self.engine.resident_count() > 0
                    {
                        // The checkpoint moves the payments of earlier levels to the history.
                        self.request_checkpoint();
                    }
                }
                Step::Restore { index } => {
                    let engine = snapshot.take().filter(|engine| engine.applied() == index);
                    let Some(mut engine) = engine else {
                        return Err(WorkerError::Apply(format!(
                            "the snapshot at block {index} is missing"
                        )));
                    };
                    engine.inherit(&mut self.engine);
                    self.handover.expected.skipped_blocks();
                    // Publishes the merchants, as applying their records would have done.
                    self.out.merchants.extend(engine.merchants().cloned());
                    old = Some(std::mem::replace(&mut self.engine, engine));
                    (self.log_bytes, self.newest) = (0, NewestBlock::at(index));
                }
                Step::Lead { term } => {
                    self.inherit_requests(term, now);
                    self.handle(Input::Lead { term }, now)?;
                }
                Step::Follow => self.step_down(now)?,
            }
        }
        self.raft_out.steps = steps;
        self.replica.trim();
        let reached = self.raft_out.reads.drain(..).max();
        self.reads.reached = self.reads.reached.max(reached.unwrap_or(0));
        // A query can make the engine propose records, so it must wait for a pending level record.
        if !self.awaits_level() {
            self.serve_reads(now);
        }
        Ok(old)
    }

    fn handle(&mut self, input: Input<'_>, now: Now) -> Result<(), WorkerError> {
        let handled = self.engine.handle(input, now, &mut self.out);
        handled.map_err(|error| WorkerError::Apply(error.to_string()))
    }

    fn step_down(&mut self, now: Now) -> Result<(), WorkerError> {
        self.list_requests(true, now);
        self.handle(Input::StepDown, now)?;
        // These records never reached consensus, so no caller was promised anything.
        if !self.engine.mutated(Mutation::StepDownKeepsProposals) {
            self.out.block.clear();
            self.out.block_records = 0;
        }
        let mut reads = std::mem::take(&mut self.reads.queued);
        reads.extend(self.reads.waiting.drain(..).flat_map(|(_, items)| items));
        self.reject_all(reads);
        self.reject_parked();
        self.end_pause(now);
        Ok(())
    }

    fn serve_reads(&mut self, now: Now) {
        let reached = self.reads.reached;
        while self.reads.waiting.front().is_some_and(|(first, _)| *first <= reached) {
            let Some((_, items)) = self.reads.waiting.pop_front() else { break };
            for item in items {
                self.dispatch(&item, &[], now);
            }
        }
    }

    fn reject_all(&mut self, items: Vec<Item>) {
        let leader = self.leader_hint();
        self.out
            .replies
            .extend(items.iter().filter_map(Item::waiter).map(|waiter| not_leader(waiter, leader)));
    }

    /// Rejects a request with `NOT_LEADER`.
    pub(super) fn reject(&mut self, waiter: Waiter) {
        let leader = self.leader_hint();
        self.out.replies.push(not_leader(waiter, leader));
    }

    /// Returns the leader's site ID for a response, or 0 if it is unknown or this site.
    fn leader_hint(&self) -> u8 {
        if self.replica.leads() { 0 } else { self.replica.leader() as u8 }
    }
}

fn not_leader(waiter: Waiter, leader: u8) -> Reply {
    let mut reply = Reply::rejection(waiter, Code::NotLeader, 0);
    reply.body.set_leader_hint(leader);
    reply
}
