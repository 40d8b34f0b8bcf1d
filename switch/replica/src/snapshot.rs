//! Snapshots for followers whose log ends before the leader's log begins.
//!
//! The library decides when a follower needs a snapshot. The data travels separately, in chunks
//! (`worker/snapshot`). A snapshot is installed when its checkpoint file is durable: the next start
//! continues from that file, regardless of the log ([`super::Recovering::check`]). So the library
//! learns at once that the snapshot is persisted. The response to the leader still waits for the
//! log.

use raft::eraftpb::{Message, MessageType, Snapshot};
use raft::{ProgressState, SnapshotStatus};

use super::Base;
use super::core::{Append, Outputs, Replica, Step};

/// A snapshot that a follower needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotSend {
    pub site: u64,
    /// The term in which this replica leads.
    pub term: u64,
    pub base: Base,
}

impl Replica {
    /// Registers the newest durable checkpoint as the snapshot for followers.
    pub fn offer_snapshot(&mut self, base: Base) {
        self.node.mut_store().offer_snapshot(base);
    }

    /// Withdraws a checkpoint that cannot be read, so that another one is sent.
    pub fn withdraw(&mut self, send: &SnapshotSend) {
        self.node.mut_store().withdraw_snapshot(send.base.index);
    }

    /// Whether a follower needs a newer checkpoint, for example one that knows it as a member.
    pub fn wants_checkpoint(&self) -> bool {
        self.is_leader() && self.node.store().wants_snapshot()
    }

    pub fn awaits_snapshot(&self, send: &SnapshotSend) -> bool {
        let waits = |progress: &raft::Progress| {
            progress.state == ProgressState::Snapshot
                && progress.pending_snapshot == send.base.index
        };
        self.is_leader()
            && self.term() == send.term
            && self.node.raft.prs().get(send.site).is_some_and(waits)
    }

    /// Restarts the wait before the shard moves to a preferred site. Urgent moves are unaffected.
    pub fn postpone_rebalancing(&mut self) {
        self.placement.restart_wait();
    }

    pub fn has_installed(&self, send: &SnapshotSend) -> bool {
        self.matched(send.site).is_some_and(|matched| matched >= send.base.index)
    }

    /// Reports that the snapshot was not delivered. The follower is probed again, and gets the
    /// newest one if it still needs one.
    pub fn snapshot_failed(&mut self, send: &SnapshotSend) {
        if self.awaits_snapshot(send) {
            self.node.report_snapshot(send.site, SnapshotStatus::Failure);
        }
    }

    /// Whether an offered snapshot would bring this site forward.
    pub fn would_install(&self, from: u64, term: u64, base: &Base) -> bool {
        let site = self.config.site;
        base.index > self.committed() && self.accepts_leader(from, term) && base.is_for(site)
    }

    /// Whether `from` may lead in this term, which is not over.
    fn accepts_leader(&self, from: u64, term: u64) -> bool {
        term > 0 && term >= self.term() && !self.is_leader() && from != self.config.site
    }

    /// Acknowledges an offered snapshot if this site already has it, so that the leader stops
    /// offering it. Returns whether it does.
    pub fn ack_if_installed(&mut self, from: u64, term: u64, base: &Base) -> bool {
        let has = base.index <= self.committed() && self.accepts_leader(from, term);
        if has {
            self.receive(self.snapshot_message(from, term, base));
        }
        has
    }

    fn snapshot_message(&self, from: u64, term: u64, base: &Base) -> Message {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgSnapshot);
        (message.from, message.to, message.term) = (from, self.config.site, term);
        message.set_snapshot(base.snapshot());
        message
    }

    /// Installs a snapshot of `from`, the leader of `term`, whose checkpoint file is durable here.
    /// Replace the engine when [`Step::Restore`] comes out. None comes if the replica has moved on.
    pub fn install(&mut self, from: u64, term: u64, base: &Base, out: &mut Outputs) {
        // Earlier outputs come first, so that the snapshot comes alone.
        self.advance(out);
        if self.accepts_leader(from, term) {
            self.receive(self.snapshot_message(from, term, base));
        }
        self.advance(out);
    }

    /// Takes the library's requests for snapshots out of its messages.
    pub(super) fn take_snapshots(&self, messages: &mut Vec<Message>, out: &mut Vec<SnapshotSend>) {
        let is_snapshot = |message: &Message| message.get_msg_type() == MessageType::MsgSnapshot;
        if !messages.iter().any(is_snapshot) {
            return;
        }
        for message in messages.extract_if(.., |message| is_snapshot(message)) {
            if let Some(base) = Base::of_snapshot(message.get_snapshot()) {
                out.push(SnapshotSend { site: message.to, term: message.term, base });
            }
        }
    }

    /// Restarts the log after a snapshot that the library has accepted.
    pub(super) fn restart_log(&mut self, snapshot: &Snapshot, out: &mut Outputs) -> Option<Base> {
        let base = Base { received: true, ..Base::of_snapshot(snapshot)? };
        self.node.mut_store().rebase(&base);
        self.node.mut_store().offer_snapshot(base);
        (self.applied, self.applied_term) = (base.index, base.term);
        self.members = base.members;
        self.placement.set_members(&self.config, &self.members);
        out.appends.push_back(Append::Base(base));
        out.steps.push(Step::Restore { index: base.index });
        Some(base)
    }
}
