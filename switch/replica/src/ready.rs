//! Turns Raft's `Ready` into a replica's outputs, and holds messages until their frames are
//! durable.

use raft::eraftpb::{Entry, EntryType, HardState as RaftHardState, Message, MessageType};

use super::HardState;
use super::core::{Append, Outputs, Replica, Step};
use super::placement::Fitness;
use super::store;

/// Frames that are being written to disk, and the messages that wait for them.
pub(super) struct Ticket {
    pub(super) number: u64,
    /// Position of its last frame, once the log has it.
    pub(super) lsn: Option<u64>,
    pub(super) messages: Vec<Message>,
    pub(super) bytes: usize,
    pub(super) since_tick: u64,
    /// Whether it holds a new term or vote. No message may mention those before they are durable.
    pub(super) has_term_or_vote: bool,
    /// Whether it makes the commit of a membership change durable.
    pub(super) commits_change: bool,
}

impl Replica {
    /// Records that the log has accepted a ticket's frames, the last one at `lsn`.
    pub fn appended(&mut self, ticket: u64, lsn: u64) {
        if let Some(found) = self.tickets.iter_mut().find(|t| t.number == ticket && t.lsn.is_none())
        {
            found.lsn = Some(lsn);
        }
        if lsn <= self.durable_lsn {
            // A ticket without frames may be durable already, so no later write would release it.
            self.release();
        }
    }

    pub fn on_durable(&mut self, lsn: u64) {
        self.durable_lsn = self.durable_lsn.max(lsn);
        self.release();
    }

    fn release(&mut self) {
        let mut reached = None;
        while let Some(ticket) = self.tickets.front() {
            if ticket.lsn.is_none_or(|last| last > self.durable_lsn) {
                break;
            }
            if let Some(mut ticket) = self.tickets.pop_front() {
                reached = Some(ticket.number);
                self.undurable_changes -= u32::from(ticket.commits_change);
                self.undurable_bytes -= ticket.bytes;
                self.released.append(&mut ticket.messages);
            }
        }
        if let Some(number) = reached {
            self.node.on_persist_ready(number);
        }
    }

    /// A commit index worth writing beside other frames, so that a restart finds more of the log
    /// committed. Safety does not need it.
    pub fn commit_to_save(&mut self) -> Option<HardState> {
        let state = self.node.raft.hard_state();
        // Pending frames may hold a term or vote that must come first.
        if state.commit <= self.saved_commit || self.node.has_ready() {
            return None;
        }
        self.saved_commit = state.commit;
        Some(HardState { term: state.term, vote: state.vote, commit: state.commit })
    }

    /// The hard state, to be written again. `None` while a newer one is pending.
    pub fn state_to_rewrite(&mut self) -> Option<HardState> {
        if self.node.has_ready() {
            return None;
        }
        let state = self.node.raft.hard_state();
        self.saved_commit = self.saved_commit.max(state.commit);
        Some(HardState { term: state.term, vote: state.vote, commit: state.commit })
    }

    pub fn has_outputs(&self) -> bool {
        let waits = !self.released.is_empty() || self.pending_base.is_some();
        waits || self.stepped_down() || self.could_lead() && !self.is_held || self.node.has_ready()
    }

    /// The chain value and the block that [`Self::advance`] will hash first.
    pub fn next_to_hash(&self) -> Option<([u8; 32], &[u8])> {
        let log = &self.node.raft.raft_log;
        let entry = log.unstable_entries().first()?;
        if is_change(entry) || log.unstable_snapshot().is_some() {
            return None;
        }
        Some((self.chain_at(entry.index - 1)?, &entry.data))
    }

    /// Supplies the hash of [`Self::next_to_hash`]. Call it before any other input.
    pub fn set_next_chain(&mut self, chain: [u8; 32]) {
        let entry = self.node.raft.raft_log.unstable_entries().first();
        self.node.mut_store().next_chain = entry.map(|it| (it.index, it.term, chain));
    }

    /// Collects the outputs. Frames must reach the log in order.
    pub fn advance(&mut self, out: &mut Outputs) {
        if self.stepped_down() {
            self.leading_term = None;
            out.steps.push(Step::Follow);
        }
        self.take_outputs(out);
        // A site that is about to stop is unwilling too, or the others would give it its shards
        // back.
        let declines =
            self.stall.is_unwilling(self.tick) || self.placement.must_hand_over(self.config.site);
        let fitness = if declines { Fitness::Unfit } else { self.fitness };
        for message in out.messages.iter_mut().filter(|_| fitness != Fitness::Full) {
            if message.get_msg_type() == MessageType::MsgHeartbeatResponse {
                message.reject = true;
                message.reject_hint = u64::from(fitness == Fitness::Partial);
            }
        }
    }

    fn take_outputs(&mut self, out: &mut Outputs) {
        out.appends.extend(self.pending_base.take().map(Append::Base));
        out.messages.append(&mut self.released);
        while self.node.has_ready() {
            self.take_ready(out);
        }
        if self.could_lead() && !self.is_held {
            self.leading_term = Some(self.node.raft.term);
            self.counters.elections += 1;
            self.health.forget_willing();
            out.steps.push(Step::Lead { term: self.node.raft.term });
        }
    }

    /// Whether this replica is elected, and ready to start its engine. A witness only hands over.
    pub(super) fn could_lead(&self) -> bool {
        self.leading_term.is_none()
            && self.is_leader()
            && (self.applied_term == self.node.raft.term || self.leads_early())
            && !self.is_witness()
            && self.trusts_clock()
    }

    fn stepped_down(&self) -> bool {
        self.leading_term.is_some_and(|term| term != self.node.raft.term || !self.is_leader())
    }

    fn take_ready(&mut self, out: &mut Outputs) {
        let mut ready = self.node.ready();
        let mut messages = ready.take_messages();
        self.take_snapshots(&mut messages, &mut out.snapshots);
        out.messages.append(&mut messages);
        let installed = match ready.snapshot().is_empty() {
            true => None,
            false => self.restart_log(ready.snapshot(), out),
        };
        let entries = ready.take_entries();
        debug_assert!(installed.is_none() || entries.is_empty(), "a state comes alone");
        let mut state = ready.must_sync().then(|| ready.hs().cloned()).flatten();
        if state.is_none() && entries.iter().any(is_change) {
            // The commit of one step of a change must be durable before this site confirms the
            // next. If it forgot that commit, it would seek votes only from the old members, whom
            // the new majority does not need.
            state = Some(self.node.raft.hard_state());
        }
        let writes = !entries.is_empty() || state.is_some() || installed.is_some();
        let elects = |state: &RaftHardState| (state.term, state.vote) != self.promised;
        let has_term_or_vote = state.as_ref().is_some_and(elects) || installed.is_some();
        out.urgent |= state.as_ref().is_some_and(elects) || entries.iter().any(is_first);
        // Entries are written before the hard state. In the other order, a crash in between could
        // leave a commit index that covers the stale entries which these were to replace.
        let mut bytes = 0;
        for entry in entries {
            bytes += entry.data.len();
            let chain = self.node.mut_store().append(entry.clone());
            let data = store::payload(&entry);
            out.appends.push_back(Append::Block(Entry { data, ..entry }, chain));
        }
        if let Some(state) = state {
            out.appends.push_back(Append::HardState(self.save(state)));
        }
        let number = ready.number();
        let mut messages = ready.take_persisted_messages();
        for read in ready.take_read_states() {
            if let Ok(token) = read.request_ctx.as_slice().try_into() {
                out.reads.push(u64::from_le_bytes(token));
            }
        }
        let committed = ready.take_committed_entries();
        self.node.advance_append_async(ready);
        if let Some(base) = installed {
            // The next start reads the snapshot's checkpoint file, which is durable.
            self.node.on_persist_ready(number);
            self.node.advance_apply_to(base.index);
        }
        if writes || !self.tickets.is_empty() {
            if !has_term_or_vote && !self.tickets.iter().any(|ticket| ticket.has_term_or_vote) {
                out.messages.extend(messages.extract_if(.., |one| promises_nothing(one)));
            }
            out.appends.push_back(Append::Ticket(number));
            let since_tick = self.tick;
            let (lsn, commits_change) = (None, false);
            let ticket = Ticket {
                number,
                lsn,
                messages,
                bytes,
                since_tick,
                has_term_or_vote,
                commits_change,
            };
            self.tickets.push_back(ticket);
            self.undurable_bytes += bytes;
        } else {
            self.node.on_persist_ready(number);
            out.messages.append(&mut messages);
        }
        let changes = committed.iter().any(is_change);
        self.apply(committed, out);
        if changes {
            self.persist_change(number, out);
        }
    }

    /// Makes the commit of a change durable. Without that, a site that is left alone would seek
    /// votes from the former members after a restart.
    fn persist_change(&mut self, number: u64, out: &mut Outputs) {
        let state = self.node.raft.hard_state();
        let commit = self.applied;
        let state = HardState { term: state.term, vote: state.vote, commit };
        self.saved_commit = self.saved_commit.max(commit);
        out.appends.push_back(Append::HardState(state));
        out.appends.push_back(Append::Ticket(number));
        let (lsn, messages, bytes, since_tick) = (None, Vec::new(), 0, self.tick);
        let (has_term_or_vote, commits_change) = (false, true);
        let ticket =
            Ticket { number, lsn, messages, bytes, since_tick, has_term_or_vote, commits_change };
        self.tickets.push_back(ticket);
        self.undurable_changes += 1;
    }

    fn save(&mut self, state: RaftHardState) -> HardState {
        let saved = HardState { term: state.term, vote: state.vote, commit: state.commit };
        self.saved_commit = self.saved_commit.max(state.commit);
        self.promised = (saved.term, saved.vote);
        self.node.mut_store().set_hard_state(state);
        saved
    }

    fn apply(&mut self, committed: Vec<Entry>, out: &mut Outputs) {
        let Some(last) = committed.last() else { return };
        (self.applied, self.applied_term) = (last.index, last.term);
        for entry in committed {
            let block = store::payload(&entry);
            let (index, term) = (entry.index, entry.term);
            if entry.get_entry_type() != EntryType::EntryNormal {
                self.apply_change(&entry);
            }
            out.steps.push(Step::Apply { index, term, block });
        }
        self.node.advance_apply_to(self.applied);
    }
}

/// Whether a message confirms no entries and gives no vote, so that it need not wait for the disk.
/// The library would hold it until earlier entries are durable, which makes a slow disk look like a
/// dead site.
fn promises_nothing(message: &Message) -> bool {
    matches!(
        message.get_msg_type(),
        MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestPreVote
            | MessageType::MsgRequestPreVoteResponse
    )
}

fn is_change(entry: &Entry) -> bool {
    entry.get_entry_type() != EntryType::EntryNormal
}

/// Whether a leader begins its term with this entry.
fn is_first(entry: &Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryNormal && entry.data.is_empty()
}
