//! One shard at this site: its engine, its replica, and what waits between them.

use std::collections::VecDeque;
use std::sync::Arc;

use history::History;
use protocol::code::Code;
use storage::FRAME_HEADER_BYTES;
use tracing::{error, warn};

use super::WorkerError;
use super::parking::Parking;
use super::rise::Rise;
use super::rows::Gap;
use crate::engine::input::{AdminInput, Waiter};
use crate::engine::mutation::Mutation;
use crate::engine::output::{Outputs, Reply};
use crate::engine::{Engine, Input, Now};
use crate::queues::exchange::Item;
use crate::replica::{self, Base, Fitness, Replica, Step};

/// Read barriers under way at once: one per round trip is enough, more only
/// shorten the wait of those that just missed one.
const BARRIERS_MAX: usize = 4;

/// Without a lease for this long an operator should know, microseconds.
const NO_LEASE_US: u64 = 1_000_000;

/// A shard.
pub(super) struct Shard {
    pub(super) engine: Engine,
    pub(super) replica: Replica,
    /// What the engine wants.
    pub(super) out: Outputs,
    /// What the replica wants.
    pub(super) wants: replica::Outputs,
    pub(super) due_us: Option<u64>,
    /// Consensus did not take the last block: too much is uncommitted.
    pub(super) refused: bool,
    /// Bytes of log applied since the state of the last checkpoint.
    pub(super) grown: u64,
    /// Sites that need blocks which the log no longer holds, as last said.
    beyond_log: u64,
    reads: Reads,
    /// What waits for payments that have left memory.
    pub(super) parking: Parking,
    /// What the site's history lacks. Meanwhile it does not lead: it could take a used number
    /// for a new one.
    pub(super) gap: Option<Gap>,
    /// How far it is on its way to a higher format level.
    pub(super) rise: Rise,
    /// Commands that wait for the log to begin.
    pub(super) early: Vec<AdminInput>,
    /// Since when it leads without a lease, and whether that was said.
    no_lease: Option<(u64, bool)>,
    /// Blocks applied, for the checker: index, term, bytes.
    #[cfg(test)]
    pub(super) tap: Vec<(u64, u64, bytes::Bytes)>,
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
        replica: Replica,
        out: Outputs,
        history: &Arc<dyn History>,
    ) -> Self {
        Self {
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
            early: Vec::new(),
            no_lease: None,
            #[cfg(test)]
            tap: Vec::new(),
        }
    }

    pub(super) fn set_gap(&mut self, gap: Option<Gap>) {
        self.gap = gap;
        self.replica.set_incomplete(gap.is_some());
    }

    /// Its state is to be written down next.
    pub(super) fn call_for_checkpoint(&mut self) {
        self.grown = u64::MAX / 2;
    }

    /// Tells the replica whether this site can lead, and follow. `stores_nothing`: checkpoints
    /// fail, so settled payments stay in memory.
    pub(super) fn look_at_fitness(&mut self, bad_disk: bool, stores_nothing: bool) {
        let (held, max) = (self.engine.held(), self.engine.held_max());
        let fills = self.engine.level().forgets() && (stores_nothing || self.gap.is_some());
        self.replica.set_fitness(match self.engine.fits() {
            _ if bad_disk || fills && held >= max => Fitness::Unfit,
            false => Fitness::Partial,
            true => Fitness::Full,
        });
        // Only leaders refuse payments. Beyond their bound, so that what is open can still end
        // where all sites have this trouble.
        self.replica.set_full(fills && held > max + max / 4);
    }

    /// Whether consensus takes no block now: handing over, or too much of it is
    /// uncommitted.
    pub(super) fn is_held(&self) -> bool {
        self.refused || !self.replica.may_propose()
    }

    /// Whether its block has grown to `bytes_max` and cannot leave: requests are
    /// refused, so that it stays bounded and nobody else waits for it.
    pub(super) fn is_blocked(&self, bytes_max: usize) -> bool {
        self.out.block.len() >= bytes_max && self.is_held()
    }

    /// How many sites need blocks which the log no longer holds; said when it
    /// changes: the state is on its way to them.
    pub(super) fn look_beyond(&mut self) -> u64 {
        let sites = self.replica.beyond_log();
        if sites != self.beyond_log {
            let (shard, first) = (self.replica.shard(), self.replica.first_served());
            warn!(
                shard,
                "shard {shard}: {sites} sites need blocks before {first}, the first in the log"
            );
            self.beyond_log = sites;
        }
        sites
    }

    /// Until when requests may leave for channels; the network thread keeps them
    /// back later than that (`link/lease_gate.rs`).
    pub(super) fn may_send_until(&self) -> u64 {
        match self.engine.mutated(Mutation::SendWithoutLease) {
            true => u64::MAX,
            false => self.replica.may_act_until(),
        }
    }

    /// Says when the shard leads and may not send for long: round trips to a
    /// majority that take longer than a lease, or a machine without time.
    pub(super) fn look_at_lease(&mut self, now_us: u64) {
        if !self.replica.leads() || now_us < self.may_send_until() {
            self.no_lease = None;
            return;
        }
        let (since, said) = self.no_lease.get_or_insert((now_us, false));
        if !*said && now_us.saturating_sub(*since) > NO_LEASE_US {
            *said = true;
            let shard = self.replica.shard();
            error!(
                shard,
                "shard {shard}: leads, but no majority answers in time: nothing goes to channels"
            );
        }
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

    /// Does what the replica wants of the engine: applies committed blocks,
    /// begins and ends leading, answers queries whose barrier was reached.
    /// Frames and messages stay in `wants`.
    pub(super) fn advance(&mut self, now: Now) -> Result<(), WorkerError> {
        self.replica.advance(&mut self.wants);
        self.carry_out(None, now).map(drop)
    }

    /// Whether there is something to be carried out or handed on.
    pub(super) fn has_outputs(&self) -> bool {
        let wants = &self.wants;
        let waits = !wants.appends.is_empty() || !wants.messages.is_empty();
        waits || !wants.sendings.is_empty() || self.replica.has_outputs()
    }

    /// Takes over the state of another site, whose checkpoint is durable here.
    /// Gives the old one back; none when the replica has moved on meanwhile.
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

    /// Carries out the replica's steps. Gives back the engine whose place
    /// `arrived` took, if it did.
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
                    let forgot = self.engine.level().forgets();
                    self.handle(input, now)?;
                    if !forgot && self.engine.level().forgets() && self.engine.held() > 0 {
                        // It takes the payments of earlier levels to the history.
                        self.call_for_checkpoint();
                    }
                }
                Step::Restore { index } => {
                    let engine = arrived.take().filter(|engine| engine.applied() == index);
                    let Some(mut engine) = engine else {
                        return Err(WorkerError::Apply(format!("no state of block {index}")));
                    };
                    engine.inherit(&mut self.engine);
                    // As applying their records would have done.
                    self.out.merchants.extend(engine.merchants().cloned());
                    old = Some(std::mem::replace(&mut self.engine, engine));
                    self.grown = 0;
                }
                Step::Lead { term } => self.handle(Input::Lead { term }, now)?,
                Step::Follow => self.step_down(now)?,
            }
        }
        self.wants.steps = steps;
        self.replica.trim();
        let reached = self.wants.reads.drain(..).max();
        self.reads.reached = self.reads.reached.max(reached.unwrap_or(0));
        // A query may have the engine ask a channel, or give an attempt up.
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
        self.handle(Input::StepDown, now)?;
        // Proposed and never handed to consensus: nobody was promised anything.
        if !self.engine.mutated(Mutation::StepDownKeepsProposals) {
            self.out.block.clear();
            self.out.block_records = 0;
        }
        let mut reads = std::mem::take(&mut self.reads.fresh);
        reads.extend(self.reads.waiting.drain(..).flat_map(|(_, items)| items));
        self.refuse_all(reads);
        self.refuse_parked();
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

    /// The answer to a request that came to a site which does not lead.
    pub(super) fn refuse(&mut self, waiter: Waiter) {
        let leader = self.leader_hint();
        self.out.replies.push(not_leader(waiter, leader));
    }

    /// The leading site as the wire says it; 0: not known, or this one.
    fn leader_hint(&self) -> u8 {
        if self.replica.leads() { 0 } else { self.replica.leader() as u8 }
    }
}

fn not_leader(waiter: Waiter, leader: u8) -> Reply {
    let mut reply = Reply::refusal(waiter, Code::NotLeader, 0);
    reply.body.hint(leader);
    reply
}
