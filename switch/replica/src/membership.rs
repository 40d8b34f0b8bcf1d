//! Membership changes: the leader proposes and completes them, and every replica applies them.
//!
//! There is one change at a time. A new site first gets the log as a learner, and votes once it has
//! caught up. A change of voters goes through joint consensus. The library ends that by itself, or
//! the next leader does. The others ignore messages of a removed site, so that an old disk starts
//! no election. They respond to its pre-vote with the part of the log that removed it.

use raft::eraftpb::{ConfChangeV2, Entry, Message, MessageType};
use raft::{GetEntriesContext, INVALID_ID};

use super::core::Replica;
use super::members::{self, ChangeOrigin, Members, bit, has, mask, sites};

const REMOVAL_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("this site does not lead the shard")]
    NotLeader,
    #[error("another membership change is in progress; retry later")]
    Busy,
    #[error("site {0} was removed, and site IDs cannot be reused; give the new site a new ID")]
    IdRetired(u64),
    #[error("site {0} has not caught up: add it as a learner first, and wait until it has")]
    NotCaughtUp(u64),
    #[error(
        "without that site, fewer than a majority of the voters would be reachable and caught up, \
         with a working disk"
    )]
    NoMajority,
    #[error("no remaining site could become leader")]
    NoLeader,
    #[error("site {0} is not a member: add it with `payswitch admin member add`")]
    NotMember(u64),
    #[error("there is no site {0}")]
    NoSuchSite(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The change is complete, and the site has the requested role.
    Done,
    Changing,
    /// The site has not confirmed that it can read the log's format level, and would stop there.
    CannotRead,
    /// The site lacks this many blocks.
    Behind(u64),
    /// The disk of the site with this ID hangs.
    DiskHung(u64),
    /// The site leads, and transfers leadership first.
    TransfersLeadership,
    /// None of the requested voters is ready to lead.
    NoSuccessor,
}

impl Replica {
    /// The members as of the last applied block.
    pub fn members(&self) -> Members {
        self.members
    }

    /// Sets the sites that can read the log's format level. Only these can become members.
    pub fn set_readers(&mut self, readers: u64) {
        self.readers = readers;
    }

    /// Sets the sites whose disks hang. They still respond to heartbeats, and may lack no block of
    /// a quiet shard, but could not help to commit the next one.
    pub fn set_hung_disks(&mut self, sites: u64) {
        self.hung_disks = sites;
    }

    /// Proposes new members. The change is done when [`Self::members`] shows it and is not joint.
    /// If the leader changes meanwhile, retry at the next one.
    pub fn change_members(
        &mut self,
        voters: &[u64],
        learners: &[u64],
        by: ChangeOrigin,
    ) -> Result<(), ChangeError> {
        if !self.leads() {
            return Err(ChangeError::NotLeader);
        }
        if self.is_changing() || !self.may_propose() {
            return Err(ChangeError::Busy);
        }
        self.check_change(voters, learners)?;
        let (voters, learners) = (mask(voters), mask(learners) & !mask(voters));
        let Some(change) = self.members.change_to(voters, learners, by) else { return Ok(()) };
        let proposed = self.node.propose_conf_change(Vec::new(), change);
        proposed.map_err(|_| ChangeError::Busy)
    }

    fn check_change(&self, voters: &[u64], learners: &[u64]) -> Result<(), ChangeError> {
        for &site in voters.iter().chain(learners) {
            if bit(site) == 0 {
                return Err(ChangeError::NoSuchSite(site));
            }
            if has(self.members.removed, site) {
                return Err(ChangeError::IdRetired(site));
            }
        }
        if voters.iter().all(|site| self.config.witnesses.contains(site)) {
            return Err(ChangeError::NoLeader);
        }
        let mut new = voters.iter().filter(|site| !self.members.is_voter(**site));
        if let Some(site) = new.find(|site| !self.has_caught_up(**site)) {
            return Err(ChangeError::NotCaughtUp(*site));
        }
        let caught_up = voters.iter().filter(|site| self.has_caught_up(**site)).count();
        // A change that only adds a learner needs no majority that has caught up.
        if mask(voters) != self.members.voters && caught_up * 2 <= voters.len() {
            return Err(ChangeError::NoMajority);
        }
        Ok(())
    }

    /// Takes the next step to make `site` a voter, or to remove it. Call it until it returns
    /// [`Stage::Done`].
    pub fn seek_member(
        &mut self,
        site: u64,
        member: bool,
        by: ChangeOrigin,
    ) -> Result<Stage, ChangeError> {
        if !self.leads() {
            return Err(ChangeError::NotLeader);
        }
        if self.is_changing() || !self.may_propose() {
            return Ok(Stage::Changing);
        }
        let Members { voters, learners, .. } = self.members;
        let (voters, learners) = match member {
            true if has(voters, site) => return Ok(Stage::Done),
            true if has(self.members.removed, site) => return Err(ChangeError::IdRetired(site)),
            true if !has(learners, site) && !has(self.readers, site) => {
                return Ok(Stage::CannotRead);
            }
            true if !has(learners, site) => (voters, learners | bit(site)),
            true if !self.has_caught_up(site) => return Ok(self.waiting_for(site)),
            true => (voters | bit(site), learners & !bit(site)),
            false if !self.members.contains(site) => return Ok(Stage::Done),
            false if self.candidates() == bit(site) => return Err(ChangeError::NoLeader),
            false if site == self.config.site => {
                self.transfer_to_best();
                return Ok(Stage::TransfersLeadership);
            }
            false => (voters & !bit(site), learners & !bit(site)),
        };
        let list = |set| sites(set).collect::<Vec<_>>();
        if bit(site) == 0 {
            return Err(ChangeError::NoSuchSite(site));
        }
        self.change_members(&list(voters), &list(learners), by)?;
        Ok(Stage::Changing)
    }

    /// Takes the next step to make `wanted` the voters. The other members become learners. Call it
    /// at the current leader until it returns [`Stage::Done`].
    ///
    /// A leader never gives up its own vote: it could then commit nothing, so its handover would
    /// lose the requests in flight. It hands the shard to one of `wanted`, which completes the change.
    pub fn seek_voters(&mut self, wanted: u64, by: ChangeOrigin) -> Result<Stage, ChangeError> {
        if !self.leads() {
            return Err(ChangeError::NotLeader);
        }
        if self.is_changing() || !self.may_propose() || self.is_handing_over() {
            return Ok(Stage::Changing);
        }
        let (voters, all) = (self.members.voters, self.members.all());
        if voters == wanted {
            return Ok(Stage::Done);
        }
        if let Some(site) = sites(wanted & !all).next() {
            return Err(ChangeError::NotMember(site));
        }
        if wanted & !self.witnesses() == 0 {
            return Err(ChangeError::NoLeader);
        }
        if let Some(site) = sites(wanted).find(|site| !self.has_caught_up(*site)) {
            return Ok(self.waiting_for(site));
        }
        let next = if has(wanted, self.config.site) { wanted } else { voters | wanted };
        if next == voters {
            return Ok(self.transfer_to_one_of(wanted));
        }
        let list = |set| sites(set).collect::<Vec<_>>();
        self.change_members(&list(next), &list(all & !next), by)?;
        Ok(Stage::Changing)
    }

    /// Returns the bit set of members to which `admin switch` would not hand this shard. A site
    /// that reaches fewer channels counts only if the shard has recent payments. A learner's
    /// unwillingness is ignored, because it ends when the learner becomes a voter.
    pub fn unfit_successors(&self) -> u64 {
        let worse = if self.has_demand { self.reach_worse } else { 0 };
        let unwilling = sites(self.members.voters).filter(|site| self.health.is_unwilling(*site));
        unwilling.fold(worse | self.wrong_clocks, |all, site| all | bit(site))
            & !bit(self.config.site)
    }

    fn transfer_to_one_of(&mut self, wanted: u64) -> Stage {
        match sites(wanted & self.candidates() & !self.unfit_successors()).next() {
            Some(site) if self.transfer(site) => Stage::TransfersLeadership,
            _ => Stage::NoSuccessor,
        }
    }

    /// Whether a change is proposed, joint, or its commit not durable yet.
    pub fn is_changing(&self) -> bool {
        self.members.is_joint() || self.node.raft.has_pending_conf() || self.undurable_changes > 0
    }

    /// The number of blocks that a site is not known to have.
    fn lag(&self, site: u64) -> u64 {
        let matched = self.node.raft.prs().get(site).map_or(0, |progress| progress.matched);
        self.last().saturating_sub(matched)
    }

    /// Why a site has not caught up.
    fn waiting_for(&self, site: u64) -> Stage {
        match has(self.hung_disks, site) {
            true => Stage::DiskHung(site),
            false => Stage::Behind(self.lag(site)),
        }
    }

    fn has_caught_up(&self, site: u64) -> bool {
        if has(self.hung_disks, site) {
            return false;
        }
        site == self.config.site
            || self.health.is_live(site, self.tick)
                && self.node.raft.prs().get(site).is_some()
                && self.lag(site) <= self.distances.lag_max(site)
    }

    fn transfer_to_best(&mut self) {
        let other = |site: u64| self.may_lead(site) && self.has_caught_up(site);
        let mut best = sites(self.members.voters).filter(|s| *s != self.config.site && other(*s));
        if let Some(site) = best.next() {
            self.transfer(site);
        }
    }

    pub(super) fn is_witness(&self) -> bool {
        has(self.witnesses(), self.config.site)
    }

    /// The configured witnesses, and this site while it is incomplete.
    pub(super) fn witnesses(&self) -> u64 {
        mask(&self.config.witnesses) | if self.incomplete { mask(&[self.config.site]) } else { 0 }
    }

    pub(super) fn may_lead(&self, site: u64) -> bool {
        has(self.candidates(), site)
    }

    pub fn candidates(&self) -> u64 {
        let able = self.members.voters & !self.witnesses();
        if able & !self.wrong_clocks == 0 { able } else { able & !self.wrong_clocks }
    }

    pub(super) fn apply_change(&mut self, entry: &Entry) {
        let Some(change) = members::parse(&entry.data) else {
            debug_assert!(false, "the sender would have rejected it");
            return;
        };
        let before = self.members;
        let progress: Vec<_> = sites(before.voters | before.outgoing | before.learners)
            .filter_map(|site| Some((site, self.node.raft.prs().get(site)?.matched)))
            .collect();
        // An invalid change has no effect, at every site alike.
        if let Ok(state) = self.node.apply_conf_change(&change) {
            self.members = before.with_conf_state(&state);
            self.node.mut_store().set_members(state);
        }
        debug_assert_eq!(self.members, before.after(&change), "recovery comes to the same");
        self.placement.set_members(&self.config, &self.members);
        let log = &self.node.raft.raft_log;
        let has_undurable = log.persisted < log.last_index();
        if has_undurable && self.is_leader() && !self.members.contains(self.config.site) {
            // This site was elected during the change that removes it, and the others committed its
            // first entry before its own disk wrote it. It steps down, because the library panics
            // when an entry becomes durable at a leader that is not a member.
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, INVALID_ID);
        }
        if self.is_leader() {
            for (site, matched) in progress {
                if !self.members.contains(site) && site != self.config.site {
                    self.notify_removed(site, matched, entry.index);
                }
            }
        }
    }

    /// Leaves a joint consensus that the previous leader left open.
    pub(super) fn leave_joint(&mut self) {
        let ends = self.leads() && self.members.is_joint() && !self.node.raft.has_pending_conf();
        if ends && self.node.raft.lead_transferee.is_none() {
            // The library rejects this only when too much is uncommitted. The next tick tries
            // again.
            drop(self.node.propose_conf_change(Vec::new(), ConfChangeV2::default()));
        }
    }

    /// A former member does not learn of the next term, so it steps down after its leadership
    /// transfer.
    pub(super) fn retire(&mut self) {
        let has_transferred = self.node.raft.lead_transferee.is_some();
        if self.is_leader() && has_transferred && !self.members.contains(self.config.site) {
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, INVALID_ID);
        }
    }

    /// Returns whether to process a message. Removed sites are ignored, except a leader that is
    /// still handing over. A removed site's pre-vote makes the leader inform it of its removal.
    pub(super) fn screen_message(&mut self, message: &Message) -> bool {
        let raft = &self.node.raft;
        let leads = message.from == raft.leader_id && message.term == raft.term;
        if !has(self.members.removed, message.from) || leads {
            return true;
        }
        if self.is_leader() && message.get_msg_type() == MessageType::MsgRequestPreVote {
            // The site does not know that it was removed. If its log is a prefix of this one, the
            // rest informs it.
            let known = self.node.raft.raft_log.match_term(message.index, message.log_term);
            if known {
                self.notify_removed(message.from, message.index, self.committed());
            }
        }
        false
    }

    /// Sends a former member the committed log from `index` up to the change that removed it, as
    /// far as memory holds it.
    fn notify_removed(&mut self, site: u64, index: u64, until: u64) {
        let log = &self.node.raft.raft_log;
        let index = index.min(until);
        let entries = match index < until {
            true => {
                let context = GetEntriesContext::empty(false);
                log.slice(index + 1, until + 1, REMOVAL_BYTES_MAX, context)
            }
            false => Ok(Vec::new()),
        };
        let (Ok(entries), Ok(log_term)) = (entries, log.term(index)) else { return };
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        (message.from, message.to) = (self.config.site, site);
        (message.term, message.log_term, message.index) = (self.node.raft.term, log_term, index);
        message.commit = index + entries.len() as u64;
        message.set_entries(entries.into());
        self.released.push(message);
    }
}
