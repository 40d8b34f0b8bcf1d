//! One shard at this site: its engine, its replica, and the queues between them.

use std::collections::VecDeque;
use std::sync::Arc;

use history::History;
use protocol::code::Code;
use storage::FRAME_HEADER_BYTES;
use tracing::warn;

use super::WorkerError;
use super::handover::Handover;
use super::lapse::Lapse;
use super::parking::Parking;
use super::reach::Newest;
use super::rise::Rise;
use super::rows::Gap;
use crate::engine::capacity::Capacity;
use crate::engine::input::{AdminInput, Waiter};
use crate::engine::mutation::Mutation;
use crate::engine::output::{Outputs, Reply};
use crate::engine::{Engine, Input, Now};
use crate::queues::books::{Block, Blocks};
use crate::queues::exchange::Item;
use crate::replica::{self, Base, Fitness, Replica, Step};

/// `Shard::grown` of a shard whose checkpoint compaction waits for.
const CALLED: u64 = u64::MAX / 2;

/// Maximum number of read barriers in flight. One per round trip is enough; more only shorten the
/// wait of queries that just missed one.
const BARRIERS_MAX: usize = 4;

/// A shard.
pub(super) struct Shard {
    pub(super) engine: Engine,
    pub(super) replica: Replica,
    /// The engine's pending outputs.
    pub(super) out: Outputs,
    /// The replica's pending outputs.
    pub(super) wants: replica::Outputs,
    pub(super) due_us: Option<u64>,
    /// Consensus did not take the last block: too much is uncommitted.
    pub(super) refused: bool,
    /// Bytes of log applied since the state of the last checkpoint.
    pub(super) grown: u64,
    /// Sites that need blocks which the log no longer holds, as last logged.
    beyond_log: u64,
    reads: Reads,
    /// Items that wait for payments to be loaded from the history.
    pub(super) parking: Parking,
    /// The gap in the site's history. While it exists the site does not lead: it could mistake a
    /// used order number for a new one.
    pub(super) gap: Option<Gap>,
    /// The progress of a format level change.
    pub(super) rise: Rise,
    pub(super) handover: Handover,
    /// The site's clock is before another site's watermark: its records would arrive too late.
    pub(super) is_clock_behind: bool,
    /// Commands that wait for the log to begin.
    pub(super) early: Vec<AdminInput>,
    /// Applied blocks that wait for their delivery to the bookkeeper, if there is one.
    pub(super) for_books: Option<Blocks>,
    pub(super) lapse: Lapse,
    pub(super) newest: Newest,
    /// Blocks applied, for the checker: index, term, bytes.
    #[cfg(test)]
    pub(super) tap: Vec<(u64, u64, bytes::Bytes)>,
    /// How the simulation changes what happens to proposals.
    #[cfg(test)]
    pub(super) rig: super::sim::Rig,
}

/// Queries that wait for proof that this replica still leads.
#[derive(Default)]
struct Reads {
    fresh: Vec<Item>,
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
            newest: Newest::at(engine.applied()),
            engine,
            replica,
            out,
            wants: replica::Outputs::default(),
            due_us: None,
            refused: false,
            grown: 0,
            beyond_log: 0,
            reads: Reads::default(),
            parking: Parking::new(history),
            gap: None,
            rise: Rise::NONE,
            handover: Handover::default(),
            is_clock_behind: false,
            early: Vec::new(),
            for_books: None,
            lapse: Lapse::default(),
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
    pub(super) fn call_for_checkpoint(&mut self) {
        self.grown = CALLED;
    }

    /// Higher goes first. Shards that compaction waits for are equal, however busy they are.
    pub(super) fn checkpoint_urgency(&self) -> (bool, u64) {
        (self.replica.wants_checkpoint(), self.grown.min(CALLED))
    }

    /// Tells the replica whether this site can lead, and follow. `stores_nothing`: checkpoints
    /// fail, so settled payments stay in memory.
    pub(super) fn look_at_fitness(
        &mut self,
        bad_disk: bool,
        stores_nothing: bool,
        is_health_known: bool,
        now: Now,
    ) {
        let (held, max) = (self.engine.resident_count(), self.engine.resident_max());
        let fills = self.engine.level().evicts() && (stores_nothing || self.gap.is_some());
        // Unlike health, fitness cannot express that all sites lack the same thing.
        let serves = is_health_known || self.engine.has_all_keys() && !self.engine.lacks_host(now);
        self.replica.set_fitness(match self.engine.channels_match() && serves {
            _ if bad_disk || self.lapse.is_unfit() || fills && held >= max => Fitness::Unfit,
            _ if self.replica.has_wrong_clock() => Fitness::Unfit,
            false => Fitness::Partial,
            true if self.is_clock_behind => Fitness::Partial,
            true => Fitness::Full,
        });
        // Only leaders refuse payments. The follower's bound is above theirs, so that open payments
        // can still finish when all sites have this problem.
        self.replica.set_full(fills && held > max + max / 4);
    }

    /// Whether consensus accepts no block: leadership is being transferred, or too much is
    /// uncommitted.
    pub(super) fn is_held(&self) -> bool {
        self.refused || !self.replica.may_propose()
    }

    /// Whether the open block has reached `bytes_max` and cannot be proposed. Requests are then
    /// refused, so that the block stays bounded and does not hold up other shards.
    pub(super) fn is_blocked(&self, bytes_max: usize) -> bool {
        self.out.block.len() >= bytes_max && self.is_held()
    }

    /// How many sites need blocks that the log no longer holds, and so get a snapshot. Logs the
    /// number when it changes.
    pub(super) fn look_beyond(&mut self) -> u64 {
        let sites = self.replica.beyond_log();
        if sites != self.beyond_log {
            let (shard, first) = (self.replica.shard(), self.replica.first_served());
            warn!(
                shard,
                "shard {shard}: {sites} sites need blocks before {first}, which this log no \
                 longer has"
            );
            self.beyond_log = sites;
        }
        sites
    }

    /// Until when requests may leave for channels; the network thread keeps them
    /// back later than that (`queues/lease_gate.rs`).
    pub(super) fn may_send_until(&self) -> u64 {
        match self.engine.mutated(Mutation::SendWithoutLease) {
            true => u64::MAX,
            false => self.replica.may_act_until(),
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
    pub(super) fn read_later(&mut self, item: Item) {
        self.reads.fresh.push(item);
    }

    /// Starts a barrier for the queries that came since the last one.
    pub(super) fn start_reads(&mut self) {
        let reads = &mut self.reads;
        if reads.fresh.is_empty() || reads.waiting.len() >= BARRIERS_MAX {
            return;
        }
        reads.token += 1;
        if self.replica.read_barrier(reads.token) {
            reads.waiting.push_back((reads.token, std::mem::take(&mut reads.fresh)));
        } else {
            let fresh = std::mem::take(&mut reads.fresh);
            self.refuse_all(fresh);
        }
    }

    /// Runs the replica's steps on the engine: applies committed blocks, starts and ends
    /// leadership, and answers queries whose barrier was reached. Frames and messages stay in
    /// `wants`.
    pub(super) fn advance(&mut self, now: Now) -> Result<(), WorkerError> {
        self.replica.advance(&mut self.wants);
        self.carry_out(None, now).map(drop)
    }

    /// Whether the shard has outputs to process or pass on.
    pub(super) fn has_outputs(&self) -> bool {
        let wants = &self.wants;
        let waits = !wants.appends.is_empty() || !wants.messages.is_empty();
        waits || !wants.sendings.is_empty() || self.replica.has_outputs()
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
        self.replica.install(from, term, base, &mut self.wants);
        self.carry_out(Some(engine), now)
    }

    /// Runs the replica's steps. Returns the old engine if `arrived` replaced it.
    fn carry_out(
        &mut self,
        arrived: Option<Engine>,
        now: Now,
    ) -> Result<Option<Engine>, WorkerError> {
        self.replica.mark(&mut self.wants.messages, now.mono_us);
        let (mut arrived, mut old) = (arrived, None);
        let mut steps = std::mem::take(&mut self.wants.steps);
        for step in steps.drain(..) {
            match step {
                Step::Apply { index, term, block } => {
                    #[cfg(test)]
                    self.tap.push((index, term, block.clone()));
                    self.grown += (FRAME_HEADER_BYTES + block.len()) as u64;
                    let input = Input::Committed { index, term, block: &block };
                    let forgot = self.engine.level().evicts();
                    self.handle(input, now)?;
                    self.note_applied(term);
                    self.newest.apply(index, &block, now);
                    if let Some(blocks) = &mut self.for_books
                        && let Some(chain) = self.replica.chain_at(index)
                    {
                        let previous = self.replica.chain_at(index - 1);
                        blocks.push(&Block { index, term, previous, chain, bytes: &block });
                    }
                    if !forgot && self.engine.level().evicts() && self.engine.resident_count() > 0 {
                        // The checkpoint moves the payments of earlier levels to the history.
                        self.call_for_checkpoint();
                    }
                }
                Step::Restore { index } => {
                    let engine = arrived.take().filter(|engine| engine.applied() == index);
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
                    (self.grown, self.newest) = (0, Newest::at(index));
                }
                Step::Lead { term } => {
                    self.inherit_requests(term, now);
                    self.handle(Input::Lead { term }, now)?;
                }
                Step::Follow => self.step_down(now)?,
            }
        }
        self.wants.steps = steps;
        self.replica.trim();
        let reached = self.wants.reads.drain(..).max();
        self.reads.reached = self.reads.reached.max(reached.unwrap_or(0));
        // A query may make the engine query a channel or abandon an attempt.
        if !self.awaits_level() {
            self.answer_reads(now);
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
        let mut reads = std::mem::take(&mut self.reads.fresh);
        reads.extend(self.reads.waiting.drain(..).flat_map(|(_, items)| items));
        self.refuse_all(reads);
        self.refuse_parked();
        self.end_wind_down();
        self.end_pause(now);
        Ok(())
    }

    fn answer_reads(&mut self, now: Now) {
        let reached = self.reads.reached;
        while self.reads.waiting.front().is_some_and(|(first, _)| *first <= reached) {
            let Some((_, items)) = self.reads.waiting.pop_front() else { break };
            for item in items {
                self.ask(&item, &[], now);
            }
        }
    }

    fn refuse_all(&mut self, items: Vec<Item>) {
        let leader = self.leader_hint();
        self.out
            .replies
            .extend(items.iter().filter_map(Item::waiter).map(|waiter| not_leader(waiter, leader)));
    }

    /// Answers a request with `NOT_LEADER`.
    pub(super) fn refuse(&mut self, waiter: Waiter) {
        let leader = self.leader_hint();
        self.out.replies.push(not_leader(waiter, leader));
    }

    /// The leader hint for the wire; 0: unknown, or this site.
    fn leader_hint(&self) -> u8 {
        if self.replica.leads() { 0 } else { self.replica.leader() as u8 }
    }
}

fn not_leader(waiter: Waiter, leader: u8) -> Reply {
    let mut reply = Reply::rejection(waiter, Code::NotLeader, 0);
    reply.body.set_leader_hint(leader);
    reply
}
