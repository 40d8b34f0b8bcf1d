//! Forces new members when a majority is lost for good.
//!
//! A survivor's log gets ordinary membership changes, marked as committed without a vote. Every
//! reader of this log derives the same members. Blocks not known to be committed are committed with
//! them.

use bytes::Bytes;
use raft::eraftpb::ConfChangeV2;

use super::HardState;
use super::core::Append;
use super::members::{self, ChangeOrigin, bit};
use super::recover::Recovering;
use super::store;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForceError {
    #[error("this site is not a member of shard {0}: run the command at a site that is")]
    NotMember(u16),
    #[error("this site is a witness: remove witness = true from its [[sites]] entry first")]
    Witness,
}

impl Recovering {
    /// Returns the frames that make this replica the only member. They must be durable before it
    /// starts again. `blocks` precede the change, so that a crash cannot leave the change without
    /// them.
    pub fn force_alone(
        mut self,
        at_us: u64,
        blocks: impl IntoIterator<Item = Bytes>,
    ) -> Result<Vec<Append>, ForceError> {
        let (shard, site) = (self.config.shard, self.config.site);
        if self.config.witnesses.contains(&site) {
            return Err(ForceError::Witness);
        }
        let (last, last_term) = self.last();
        // The uncommitted blocks may be from an interrupted attempt, and a restart ignores them. So
        // the site qualifies if it is a member either before or after them.
        let committed = self.members;
        self.state.commit = last;
        while self.next_committed().is_some() {}
        // A learner qualifies too: it has at least the log up to the change that added it.
        if !committed.contains(site) && !self.members.contains(site) {
            return Err(ForceError::NotMember(shard));
        }
        let by = ChangeOrigin { at_us, forced: true, ..ChangeOrigin::default() };
        let term = self.state.term.max(last_term) + 1;
        let mut out = Vec::from_iter(self.pending_base().map(Append::Base));
        self.append_offline(blocks, term, &mut out);
        if self.members.is_joint() {
            self.force(&ConfChangeV2::default(), term, &mut out);
        }
        if let Some(change) = self.members.change_to(bit(site), 0, by) {
            self.force(&change, term, &mut out);
        }
        if self.members.is_joint() {
            self.force(&ConfChangeV2::default(), term, &mut out);
        }
        debug_assert!(self.members.is_only_member(site));
        // As if this site had been elected in this term and had committed all of it.
        let commit = self.store.last();
        out.push(Append::HardState(HardState { term, vote: site, commit }));
        Ok(out)
    }

    fn force(&mut self, change: &ConfChangeV2, term: u64, out: &mut Vec<Append>) {
        let entry = store::entry(self.store.last() + 1, term, members::block(change));
        let chain = self.store.append(entry.clone());
        let data = store::payload(&entry);
        self.members = self.members.after(change);
        out.push(Append::Block(raft::eraftpb::Entry { data, ..entry }, chain));
    }
}
