//! One shard's replica: the `raft` crate ("the library"), driven as a pure state machine.
//!
//! Inputs are proposals, other replicas' messages, ticks, and what the log made durable. Outputs
//! are frames for the log, messages, and committed blocks. A message that promises durability waits
//! until the log has confirmed it. Blocks travel to the other sites while this site's disk still
//! writes them.
//!
//! Election time-outs follow from the order of preference and a seed, so that the preferred site
//! campaigns first and runs can be repeated.

use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{Config, ProgressState, RawNode, StateRole};
use storage::{Frame, FrameKind};

use super::distances::{Distances, ElectionClock};
use super::lease::{Lease, MessageHead};
use super::members::{self, Members};
use super::placement::{self, Fitness, Health, Placement, Stall};
use super::ready::Ticket;
use super::snapshot::SnapshotSend;
use super::store::{Store, WantedEntries};
use super::timing::Timing;
use super::{Base, HardState};

/// Bytes of entries in one message; a larger block travels alone.
const MESSAGE_BYTES: u64 = 128 << 10;
/// The limit on unacknowledged append messages to a follower that has caught up.
const WINDOW: usize = 256;
/// The same limit for a lagging follower, which needs all that it missed in every shard at once.
/// Without it, catching up takes so much CPU, disk and network that elections time out.
const LAGGARD_WINDOW: usize = 4;
/// Bytes of received blocks that may wait for this site's disk. Beyond that, blocks are dropped and
/// requested again later. The leader's window does not bound them, because heartbeat responses
/// widen it.
const UNDURABLE_MAX: usize = 16 << 20;

#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    pub shard: u16,
    /// The site ID, from 1, which is also the Raft node ID.
    pub site: u64,
    /// The cluster's founding voters. They are the same at all sites and never change.
    pub voters: Vec<u64>,
    /// Sites that vote and never lead.
    pub witnesses: Vec<u64>,
    /// The order in which sites should lead the shard, while its voters are the founding ones.
    pub preference: Vec<u64>,
    pub seed: u64,
    /// Applied entries kept for followers, bytes.
    pub tail_bytes_max: usize,
    pub timing: Timing,
}

/// A frame to append to the log. Frames must be written in order.
#[derive(Clone, Debug)]
pub enum Append {
    /// A block and its hash chain value. A membership change is encoded as a block too.
    Block(Entry, [u8; 32]),
    /// The shard's log restarts after a snapshot.
    Base(Base),
    HardState(HardState),
    /// Ends a ticket, a group of frames. Pass the last frame's position to [`Replica::appended`].
    Ticket(u64),
}

impl Append {
    /// Passes the frame to `write`. Returns `None` for a ticket, which has no frame.
    #[inline]
    pub fn with_frame<T>(&self, shard: u16, write: impl FnOnce(&Frame<'_>) -> T) -> Option<T> {
        let encoded;
        let (kind, term, index, chain, payload): (_, _, _, _, &[u8]) = match self {
            Self::Block(entry, chain) => {
                (FrameKind::Block, entry.term, entry.index, *chain, &entry.data)
            }
            Self::Base(base) => (FrameKind::Base, base.term, base.index, base.chain, &[]),
            Self::HardState(state) => {
                encoded = state.encode();
                (FrameKind::HardState, state.term, 0, [0; 32], &encoded)
            }
            Self::Ticket(_) => return None,
        };
        Some(write(&Frame { kind, shard, term, index, chain, payload }))
    }
}

/// A step for the engine, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// A committed block. An empty one only advances the index.
    Apply {
        index: u64,
        /// The term in which the block was proposed.
        term: u64,
        block: Bytes,
    },
    /// Replace the engine's state with another site's checkpoint, whose last block is `index`.
    Restore { index: u64 },
    /// This replica leads and has applied everything of earlier terms.
    Lead { term: u64 },
    /// This replica no longer leads.
    Follow,
}

/// Requests of a replica to its worker, collected by [`Replica::advance`].
#[derive(Default)]
pub struct Outputs {
    pub appends: VecDeque<Append>,
    /// Whether `appends` hold a new term, a vote, or a leader's first entry: the shard has no
    /// leader until they are durable.
    pub urgent: bool,
    /// Messages that may be sent at once.
    pub messages: Vec<Message>,
    /// Snapshots that followers need.
    pub snapshots: Vec<SnapshotSend>,
    pub steps: Vec<Step>,
    /// The tokens of read barriers that have been reached.
    pub reads: Vec<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Terms in which this replica stood for election.
    pub campaigns: u64,
    /// Terms in which it became leader.
    pub elections: u64,
    /// Leadership transfers that it started.
    pub transfers: u64,
    /// Proposals that the library rejected.
    pub dropped: u64,
}

pub struct Replica {
    pub(super) node: RawNode<Store>,
    pub(super) config: ReplicaConfig,
    /// The members as of the last applied block.
    pub(super) members: Members,
    /// Sites that can read this format level of the log.
    pub(super) readers: u64,
    /// Whether the engine must not start leading yet.
    pub(super) is_held: bool,
    /// Committed changes of members whose commit is not durable here yet.
    pub(super) undurable_changes: u32,
    pub(super) tickets: VecDeque<Ticket>,
    /// Followers that were probed without entries, a bit each.
    probed: u64,
    /// Followers that lacked nothing at their last heartbeat response, or have acknowledged entries
    /// since, a bit each.
    progressing: u64,
    /// The size of the blocks in `tickets`, which wait for the disk.
    pub(super) undurable_bytes: usize,
    pub(super) durable_lsn: u64,
    /// Messages that are ready to be sent.
    pub(super) released: Vec<Message>,
    pub(super) applied: u64,
    pub(super) applied_term: u64,
    /// The term in which the engine got `Step::Lead`.
    pub(super) leading_term: Option<u64>,
    pub(super) saved_commit: u64,
    /// The highest commit index that a leader has named. This log may not reach it yet.
    leader_commit: u64,
    /// Term and vote that the log has, or will have.
    pub(super) promised: (u64, u64),
    pub(super) tick: u64,
    pub(super) placement: Placement,
    pub(super) health: Health,
    pub(super) lease: Lease,
    pub(super) election_clock: ElectionClock,
    /// How many entries the longest round trip alone can leave unconfirmed under load.
    pub(super) in_transit_max: u64,
    pub(super) distances: Distances,
    pub(super) too_far_for_lease: bool,
    pub(super) counters: Counters,
    pub(super) was_candidate: bool,
    /// Until this tick the leader counts as dead, and a failed election is repeated without waiting
    /// for the time-out.
    pub(super) eager_until: u64,
    spare_buffers: Vec<Vec<u8>>,
    /// A base that must be appended to the log before any other frame.
    pub(super) pending_base: Option<Base>,
    /// See [`Self::lost_index`].
    lost_index: Option<u64>,
    pub(super) stall: Stall,
    /// Whether leadership transfers that are not urgent wait for [`Self::start_planned_transfer`].
    pub(super) plans_transfers: bool,
    /// The term and the target of the planned transfer.
    pub(super) planned_transfer: Option<(u64, u64)>,
    pub(super) fitness: Fitness,
    /// See [`Self::set_reach`].
    pub(super) reach_better: u64,
    pub(super) reach_worse: u64,
    pub(super) has_demand: bool,
    /// Until this tick, leadership does not move to a site that could serve more payments.
    pub(super) keeps_lead_until: u64,
    /// Until this tick, a drained leader transfers only to a site that has reported itself willing
    /// to lead. Such a report may still be in transit, and an unwilling site may reject payments.
    pub(super) awaits_willing_until: u64,
    /// See [`Self::set_hung_disks`].
    pub(super) hung_disks: u64,
    /// The replica accepts no further blocks.
    pub(super) is_full: bool,
    /// The site lacks part of the state.
    pub(super) incomplete: bool,
    /// See [`Self::set_clocks`].
    pub(super) wrong_clocks: u64,
    pub(super) is_clock_compared: bool,
    /// Makes the simulation lead before earlier terms are applied. No effect in a release build.
    pub lead_early: bool,
}

impl Replica {
    /// # Panics
    /// If the store is inconsistent, which a recovered one never is.
    pub(super) fn new(
        config: ReplicaConfig,
        store: Store,
        members: Members,
        applied: u64,
        pending_base: Option<Base>,
    ) -> Self {
        let election = config.timing.election_ticks as usize;
        let raft_config = Config {
            id: config.site,
            election_tick: election,
            heartbeat_tick: config.timing.heartbeat_ticks as usize,
            min_election_tick: election,
            max_election_tick: election * placement::TIMEOUT_SPREAD as usize,
            applied,
            max_size_per_msg: MESSAGE_BYTES,
            max_inflight_msgs: WINDOW,
            check_quorum: true,
            pre_vote: true,
            batch_append: true,
            skip_bcast_commit: true,
            max_uncommitted_size: 64 << 20,
            max_committed_size_per_ready: 4 << 20,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&raft_config, store, &logger)
            .expect("the configuration is valid and the recovered state consistent");
        let applied_term = node.raft.raft_log.term(applied).unwrap_or(0);
        let saved_commit = node.raft.raft_log.committed;
        let promised = (node.raft.term, node.raft.vote);
        let mut replica = Self {
            placement: Placement::new(&config, &members),
            health: Health::default(),
            stall: Stall::new(&config.timing),
            fitness: Fitness::Full,
            reach_better: 0,
            reach_worse: 0,
            has_demand: false,
            keeps_lead_until: 0,
            awaits_willing_until: 0,
            hung_disks: 0,
            is_full: false,
            plans_transfers: false,
            planned_transfer: None,
            lease: Lease::new(config.timing.lease_us()),
            election_clock: ElectionClock::new(config.timing.election_us()),
            in_transit_max: 0,
            distances: Distances::default(),
            too_far_for_lease: false,
            node,
            config,
            members,
            readers: u64::MAX,
            is_held: false,
            undurable_changes: 0,
            tickets: VecDeque::new(),
            probed: 0,
            progressing: 0,
            undurable_bytes: 0,
            durable_lsn: 0,
            released: Vec::new(),
            applied,
            applied_term,
            leading_term: None,
            saved_commit,
            leader_commit: 0,
            promised,
            tick: 0,
            counters: Counters::default(),
            was_candidate: false,
            eager_until: 0,
            spare_buffers: Vec::new(),
            pending_base,
            lost_index: None,
            incomplete: false,
            wrong_clocks: 0,
            is_clock_compared: true,
            lead_early: false,
        };
        replica.after_input();
        if replica.members.is_sole_voter(replica.config.site) {
            replica.campaign();
        }
        replica
    }

    /// Whether a test makes this replica lead before it has applied earlier leaders' blocks.
    pub(super) fn leads_early(&self) -> bool {
        cfg!(debug_assertions) && self.lead_early
    }

    pub fn shard(&self) -> u16 {
        self.config.shard
    }

    pub fn timing(&self) -> Timing {
        self.config.timing
    }

    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// Whether this replica is the Raft leader and its engine has started leading.
    pub fn leads(&self) -> bool {
        self.leading_term == Some(self.node.raft.term) && self.is_leader()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    pub fn is_candidate(&self) -> bool {
        matches!(self.node.raft.state, StateRole::Candidate | StateRole::PreCandidate)
    }

    /// The leading site as far as this replica knows, or 0.
    pub fn leader(&self) -> u64 {
        if self.is_leader() && !self.leads() || !self.members.contains(self.config.site) {
            // Either this site is elected and has not yet applied the entries of earlier terms, or
            // it is not a member and would not learn of a new leader.
            return 0;
        }
        self.node.raft.leader_id
    }

    pub fn committed(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// The commit index according to the leader. `None` if there is no leader, or nothing of its
    /// term is applied here yet: only then does the leader know that index.
    pub fn known_commit(&self) -> Option<u64> {
        let is_led = self.leader() != 0 && self.applied_term == self.term();
        is_led.then(|| self.committed().max(self.leader_commit))
    }

    /// The chain value after a block, until [`Self::trim`] drops it.
    pub fn chain_at(&self, index: u64) -> Option<[u8; 32]> {
        self.node.store().chain_at(index)
    }

    /// Highest index handed to the engine.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The position of the engine's state once all steps have run.
    pub fn base(&self) -> Option<Base> {
        let chain = self.node.store().chain_at(self.applied)?;
        let (index, term, members) = (self.applied, self.applied_term, self.members);
        Some(Base { index, term, chain, members, received: false })
    }

    pub fn first_index(&self) -> u64 {
        self.node.raft.raft_log.first_index()
    }

    #[cfg(test)]
    pub(super) fn term_at(&self, index: u64) -> u64 {
        self.node.store().term_of(index)
    }

    pub fn last(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// While leading: up to which index another site is known to hold the log.
    pub fn matched(&self, site: u64) -> Option<u64> {
        if !self.is_leader() {
            return None;
        }
        self.node.raft.prs().get(site).map(|progress| progress.matched)
    }

    /// While leading: how many sites need entries that the log no longer holds. Those need a
    /// snapshot.
    pub fn beyond_log(&self) -> u64 {
        if !self.is_leader() {
            return 0;
        }
        let (first, site) = (self.first_index(), self.config.site);
        let others = self.node.raft.prs().iter().filter(|(id, _)| **id != site);
        // The progress of a site that has not responded in this term is unknown.
        let beyond = others.filter(|(_, progress)| {
            let known = progress.matched > 0 && progress.matched + 1 < first;
            progress.state == ProgressState::Snapshot || known
        });
        beyond.count() as u64
    }

    pub fn may_propose(&self) -> bool {
        self.leads() && self.may_append()
    }

    fn may_append(&self) -> bool {
        self.node.raft.lead_transferee.is_none()
            // A leader that is being removed only finishes the membership change. Otherwise a
            // non-member's disk would confirm further blocks.
            && members::has(self.members.voters, self.config.site)
    }

    /// Proposes a block, or returns it while this replica cannot take it.
    pub fn propose(&mut self, block: Vec<u8>) -> Result<(), Vec<u8>> {
        if self.may_propose() { self.append(block) } else { Err(block) }
    }

    /// Sets whether an elected replica keeps its engine from leading. Meanwhile it can only
    /// [propose a first block](Self::propose_first), or hand the shard over.
    pub fn set_held(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    /// Proposes a block if only the hold keeps this replica from leading, and its whole log is
    /// applied. Returns whether it did.
    pub fn propose_first(&mut self, block: impl FnOnce() -> Vec<u8>) -> bool {
        let is_due = self.is_held && self.could_lead() && self.applied() == self.last();
        is_due && self.may_append() && self.append(block()).is_ok()
    }

    fn append(&mut self, block: Vec<u8>) -> Result<(), Vec<u8>> {
        let data = Bytes::from(block);
        let mut entry = Entry::default();
        entry.set_data(data.clone());
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.config.site;
        message.set_entries(vec![entry].into());
        if self.node.step(message).is_ok() {
            return Ok(());
        }
        self.counters.dropped += 1;
        Err(Vec::from(data))
    }

    /// Sets whether memory is full. A full follower drops blocks, and catches up later.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// Handles a message. The caller has checked that it comes from the site that it names.
    pub fn receive(&mut self, message: Message) {
        if message.to != self.config.site
            || !self.screen_message(&message)
            || self.detect_lost_log(&message)
        {
            return;
        }
        self.health.note_seen(message.from, self.tick);
        if self.is_stale_rejection(&message) {
            return;
        }
        if message.get_msg_type() == MessageType::MsgAppend {
            self.leader_commit = self.leader_commit.max(message.commit);
        }
        if message.get_msg_type() == MessageType::MsgAppend
            && !message.entries.is_empty()
            && (self.undurable_bytes > UNDURABLE_MAX || self.is_full)
        {
            return;
        }
        if message.get_msg_type() == MessageType::MsgTimeoutNow
            && members::has(self.reach_better, message.from)
        {
            // The old leader serves more payments, but hands over, as `admin switch` makes it do.
            // The command's next step needs this site to lead, so the shard must not return yet.
            self.keeps_lead_until = self.tick + placement::HOLD_TICKS;
        }
        let head = MessageHead::of(&message);
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse {
            // The library ignores these fields in heartbeat responses, so they carry fitness.
            self.health.set_unwilling(message.from, message.reject, message.reject_hint == 1);
            self.receive_heartbeat_response(message);
        } else {
            let is_response = message.get_msg_type() == MessageType::MsgAppendResponse;
            let from = message.from;
            if is_response {
                self.release_empty_appends(from);
                self.progressing |= u64::from(!message.reject) << from;
            }
            // The library rejects messages of foreign or removed replicas.
            drop(self.node.step(message));
            if is_response {
                self.resend_after_probe(from);
            }
        }
        let raft = &self.node.raft;
        self.lease.on_message(&head, self.config.site, raft.leader_id, raft.term);
        self.after_input();
    }

    /// Whether a follower rejects an index that it has since acknowledged. While probing, raft
    /// 0.7.0 would rewind to before that index, and after a compaction wait for a needless
    /// snapshot. Unreleased fix: <https://github.com/tikv/raft-rs/pull/557>.
    fn is_stale_rejection(&self, message: &Message) -> bool {
        message.reject
            && message.get_msg_type() == MessageType::MsgAppendResponse
            && message.term == self.term()
            && self.matched(message.from).is_some_and(|matched| message.index <= matched)
    }

    /// After every heartbeat response, the library resends the entries that the follower lacks,
    /// even those in transit: a disk that hangs for a second would get them some sixty times. This
    /// sends the probe without entries. The follower responds once its disk is done.
    fn receive_heartbeat_response(&mut self, message: Message) {
        let from = message.from;
        let is_probing =
            self.is_leader()
                && self.node.raft.prs().get(from).is_some_and(|progress| {
                    progress.state == ProgressState::Probe && progress.paused
                });
        let before = self.node.raft.msgs.len();
        drop(self.node.step(message));
        if !is_probing {
            return self.skip_loss_check(from, before);
        }
        let repeats =
            |one: &mut Message| one.to == from && one.get_msg_type() == MessageType::MsgAppend;
        let messages = &mut self.node.raft.msgs;
        // Takes the probes out of the library's queue, where its batching would refill them.
        for mut message in messages.extract_if(before.min(messages.len()).., repeats) {
            message.clear_entries();
            self.released.push(message);
            self.probed |= 1 << from;
        }
    }

    /// Drops the empty append that the library sends after a heartbeat response to detect lost
    /// entries, as long as the follower keeps acknowledging. `before` is the number of messages
    /// that were queued before that response.
    fn skip_loss_check(&mut self, from: u64, before: usize) {
        let raft = &mut self.node.raft;
        let is_streaming = members::has(self.progressing, from)
            && raft.prs().get(from).is_some_and(|it| it.state == ProgressState::Replicate);
        let is_current =
            raft.prs().get(from).is_some_and(|it| it.matched == raft.raft_log.last_index());
        self.progressing = self.progressing & !(1 << from) | u64::from(is_current) << from;
        if is_streaming && raft.msgs.len() > before {
            raft.msgs.pop_if(|message| is_empty_append(message, from));
        }
    }

    /// Takes a follower's empty appends out of the library's queue before its response is handled.
    /// The response may move the follower's next index. The library would then batch entries from
    /// the new index into an append that names the old one, and the follower would reject the whole
    /// packet.
    fn release_empty_appends(&mut self, to: u64) {
        let is_empty = |one: &mut Message| is_empty_append(one, to);
        self.released.extend(self.node.raft.msgs.extract_if(.., is_empty));
    }

    /// Resends entries when a follower responds to an empty probe, because the earlier ones were
    /// lost.
    fn resend_after_probe(&mut self, from: u64) {
        let last = self.last();
        let was_probed = self.is_leader() && members::has(self.probed, from);
        let Some(progress) = self.node.raft.mut_prs().get_mut(from).filter(|_| was_probed) else {
            return;
        };
        self.probed &= !(1 << from);
        if progress.state == ProgressState::Probe && progress.matched < last {
            progress.resume();
            self.node.raft.send_append(from);
        }
    }

    /// Detects that this log has lost durable entries, and returns whether it ever has. A
    /// heartbeat's commit index never exceeds what the follower confirmed as durable in the same
    /// term. So if it is beyond the log's end, the disk was rolled back, and may have lost votes
    /// too.
    fn detect_lost_log(&mut self, message: &Message) -> bool {
        let raft = &self.node.raft;
        if message.get_msg_type() == MessageType::MsgHeartbeat
            && message.term >= raft.term
            && message.commit > raft.raft_log.last_index()
        {
            self.lost_index = Some(message.commit);
        }
        // From then on the replica ignores all messages and promises nothing.
        self.lost_index.is_some()
    }

    /// The index up to which a leader relies on this log, if the log has lost it. The site must
    /// then stop taking part.
    pub fn lost_index(&self) -> Option<u64> {
        self.lost_index
    }

    /// Stamps outgoing messages with this process's monotonic clock. Responses echo the stamp,
    /// which extends the lease.
    pub fn stamp(&mut self, messages: &mut [Message], now_us: u64) {
        for message in messages {
            self.lease.stamp(message, now_us);
        }
    }

    /// The lease's expiry, by the clock of [`Self::stamp`], or 0 if there is no lease. A sole
    /// voter's lease never expires.
    pub fn lease_until(&self) -> u64 {
        match self.leads() {
            true => self.lease.until(self.config.site, self.term(), &self.members),
            false => 0,
        }
    }

    pub fn tick(&mut self) {
        if self.lost_index.is_some() {
            return;
        }
        self.tick += 1;
        self.tick_node();
        self.after_input();
        self.pace_laggards();
        self.retry_campaign();
        self.place_leader();
        self.leave_joint();
        self.retire();
    }

    /// Ticks the library, but replaces its heartbeats. It times them from each leader's election,
    /// so every shard would send its own packets. Timed by the site's ticks, the heartbeats of all
    /// shards share one packet.
    fn tick_node(&mut self) {
        let (led, waiting) = (self.is_leader(), self.node.raft.msgs.len());
        if self.election_clock.tick(self.failed_terms()) {
            self.node.tick();
        }
        if led {
            // A leader's tick sends nothing but heartbeats.
            self.node.raft.msgs.truncate(waiting);
        }
        if self.tick.is_multiple_of(self.config.timing.heartbeat_ticks.into()) {
            self.node.ping();
        }
    }

    /// Bounds the unacknowledged messages to followers that are behind.
    fn pace_laggards(&mut self) {
        if !self.is_leader() {
            return;
        }
        let (last, site) = (self.last(), self.config.site);
        for (id, progress) in self.node.raft.mut_prs().iter_mut() {
            // The progress of a site that has not responded in this term is unknown.
            let behind =
                progress.matched > 0 && progress.matched + self.distances.lag_max(*id) < last;
            // The window shrinks only once its messages fit the new bound. Otherwise the library
            // would send nothing until it is empty, which takes one heartbeat per lost message.
            if *id != site && (!behind || progress.ins.count() <= LAGGARD_WINDOW) {
                progress.ins.set_cap(if behind { LAGGARD_WINDOW } else { WINDOW });
            }
        }
    }

    /// Reports that messages to a site were lost.
    pub fn report_unreachable(&mut self, site: u64) {
        if self.is_leader() {
            self.node.report_unreachable(site);
        }
    }

    /// When `token` comes back, this replica has applied all that any leader had applied before
    /// this call. Returns `false` if it does not lead.
    pub fn read_barrier(&mut self, token: u64) -> bool {
        // With a single voter the library contacts nobody, even if that voter is another site.
        let leads = self.leads() && self.members.is_voter(self.config.site);
        if leads {
            self.node.read_index(token.to_le_bytes().to_vec());
        }
        leads
    }

    /// Entries that a follower needs and only the log files hold.
    pub fn take_wanted(&mut self) -> Option<WantedEntries> {
        self.node.mut_store().take_wanted()
    }

    /// Accepts entries read from disk. If the read failed, they are empty and a heartbeat retries.
    pub fn fetched(&mut self, wanted: WantedEntries, entries: Vec<Entry>) {
        let some = !entries.is_empty();
        self.node.mut_store().put_fetched(wanted.from, entries);
        if some {
            self.node.on_entries_fetched(wanted.context);
        }
    }

    /// Notes log compaction: the log starts at or after `index`.
    pub fn compacted(&mut self, index: u64) {
        // Unapplied entries are still needed here, and a log that restarted after a snapshot begins
        // with one.
        self.node.mut_store().compact(index.min(self.applied));
    }

    pub fn is_elected(&self) -> bool {
        self.is_leader()
    }

    pub fn describe(&self) -> String {
        let raft = &self.node.raft;
        format!(
            "site {} {:?} term {} vote {} leader {} transfers to {:?} log {}..{} committed {} \
             applied {} tickets {} first {} {:?}",
            self.config.site,
            raft.state,
            raft.term,
            raft.vote,
            raft.leader_id,
            raft.lead_transferee,
            raft.raft_log.persisted,
            raft.raft_log.last_index(),
            raft.raft_log.committed,
            self.applied,
            self.tickets.len(),
            self.first_index(),
            raft.prs()
                .iter()
                .map(|(site, p)| (
                    *site,
                    p.state,
                    p.matched,
                    p.next_idx,
                    p.paused,
                    p.pending_snapshot,
                    p.ins.count(),
                    p.recent_active
                ))
                .collect::<Vec<_>>(),
        )
    }

    pub fn chain(&self, index: u64) -> Option<[u8; 32]> {
        self.node.store().chain_at(index)
    }

    /// Frees entries that memory need not hold. Call it when the steps are applied.
    pub fn trim(&mut self) {
        // Entries must be durable before only the log holds them.
        let durable = self.node.raft.raft_log.persisted.min(self.applied);
        self.node.mut_store().trim(durable, self.config.tail_bytes_max, &mut self.spare_buffers);
    }

    pub fn take_spare(&mut self) -> Vec<u8> {
        self.spare_buffers.pop().unwrap_or_default()
    }

    pub fn recycle(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        self.spare_buffers.push(buffer);
    }
}

fn is_empty_append(message: &Message, to: u64) -> bool {
    message.to == to
        && message.get_msg_type() == MessageType::MsgAppend
        && message.entries.is_empty()
}
