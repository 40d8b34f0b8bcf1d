//! Rebuilds a replica by replaying its log.
//!
//! Blocks known to be committed are returned at once, so that memory never holds a long history.
//! The others wait for a leader.
//!
//! Replay can start from a checkpoint ([`Recovering::from_base`]). Its position is the *base*,
//! which the log must reach. Of older blocks only the terms are kept. The log is append-only, so it
//! also holds *stale* blocks: uncommitted ones that a later frame with the same index replaces.

use bytes::Bytes;
use storage::{CHAIN_START, chain_next};

use super::core::{Replica, ReplicaConfig};
use super::members::{self, Members};
use super::store::{self, Store};
use super::{Base, HardState, ReplayError};

/// The limit on uncommitted bytes in memory, far more than any leader allows.
const UNCOMMITTED_MAX: usize = 1 << 30;

pub struct Recovering {
    pub(super) config: ReplicaConfig,
    pub(super) store: Store,
    pub(super) state: HardState,
    applied: u64,
    /// As of the last applied block.
    pub(super) members: Members,
    base: Base,
    /// The last block found in the log.
    last_index: Option<u64>,
    /// The log holds a block at or below the base.
    has_block_to_base: bool,
    /// Whether the log and the checkpoint agree about the block at the base. A stale block may
    /// disagree until it is replaced.
    matches_base: bool,
    /// Whether the block after the base continues its hash chain. A stale one need not.
    continues_base: bool,
    /// The log does not lead up to the base, and restarts after it.
    restarts: bool,
    /// Sites that this one has voted for, a bit each.
    voted_for: u64,
    /// Whether this site has followed a term in which it did not vote for itself.
    has_followed: bool,
}

#[derive(Debug, PartialEq)]
pub struct Recovered {
    pub index: u64,
    pub term: u64,
    pub block: Bytes,
}

impl Recovering {
    pub fn new(config: ReplicaConfig) -> Self {
        let members = Members::new(&config.voters);
        let base = Base { index: 0, term: 0, chain: CHAIN_START, members, received: false };
        Self::from_base(config, base)
    }

    pub fn from_base(config: ReplicaConfig, base: Base) -> Self {
        let store = match base.index {
            0 => Store::new(&config.voters),
            _ => Store::from_base(&base),
        };
        Self {
            store,
            state: HardState { term: 0, vote: 0, commit: base.index },
            applied: base.index,
            members: base.members,
            config,
            base,
            last_index: None,
            has_block_to_base: false,
            matches_base: true,
            continues_base: true,
            restarts: false,
            voted_for: 0,
            has_followed: false,
        }
    }

    pub fn members(&self) -> Members {
        self.members
    }

    /// Detects that this site, now the sole voter, took part in elections with sites that were
    /// never members. Returns their bit set, or `Some(0)` if the log does not name them. A sole
    /// voter votes for itself in every term, so a term without that vote was begun by another site.
    pub fn foreign_voters(&self) -> Option<u64> {
        let known = self.members.past_and_present();
        let named = self.voted_for & !known;
        let had_nobody = known == members::bit(self.config.site);
        (self.alone() && (named != 0 || had_nobody && self.has_followed)).then_some(named)
    }

    /// Sites that the log mentions, a bit each, regardless of the configuration.
    pub fn mentioned_sites(&self) -> u64 {
        let noted = if self.base.index > 0 { self.base.members.past_and_present() } else { 0 };
        self.voted_for | noted
    }

    pub fn last(&self) -> (u64, u64) {
        let last = self.store.last();
        (last, self.store.term_of(last))
    }

    pub fn committed(&self) -> u64 {
        self.state.commit.max(self.applied)
    }

    /// The chain value after the last block that was returned.
    pub fn chain(&self) -> Option<[u8; 32]> {
        self.store.chain_at(self.applied)
    }

    /// The chain value after the last block that was returned, or after a later one.
    pub fn chain_at(&self, index: u64) -> Option<[u8; 32]> {
        self.store.chain_at(index)
    }

    fn alone(&self) -> bool {
        self.members.is_sole_voter(self.config.site)
    }

    /// Whether every durable block is committed. This does not hold after the checkpoint of a site
    /// that once had peers: blocks before the base may be a stale suffix from that time.
    fn commits_alone(&self) -> bool {
        let was_alone = self.base.members == Members::new(&self.config.voters);
        // Sites that have just lost their votes may still replace the end of this log.
        self.members.is_only_member(self.config.site) && (self.base.index == 0 || was_alone)
    }

    /// Replays a block. Returns `true` if it must be applied at once, because this site commits
    /// alone. Otherwise, call [`Self::next_committed`].
    pub fn replay_block(
        &mut self,
        index: u64,
        term: u64,
        chain: [u8; 32],
        payload: &[u8],
    ) -> Result<bool, ReplayError> {
        let (shard, base) = (self.config.shard, self.base);
        let last = self.last_index.unwrap_or(base.index);
        if index > last + 1 && self.last_index.is_none() {
            return Err(ReplayError::Missing { shard, base: base.index, found: index });
        }
        let is_below = index <= base.index && self.applied == base.index;
        if index == 0 || index > last + 1 || !is_below && index <= self.applied {
            return Err(ReplayError::Gap { shard, last, found: index });
        }
        let first = self.last_index.is_none();
        let follows = index != base.index + 1
            || term >= base.term && chain_next(&base.chain, payload) == chain;
        let before = self.store.term_of(index - 1);
        // If the log begins right after the base, this block may be a stale one that a later frame
        // replaces. Its term may then be lower than the base's.
        let is_unproven = index == base.index + 1 && !self.has_block_to_base;
        if term < before && !is_unproven {
            return Err(ReplayError::TermBackwards { shard, index, last: before, found: term });
        }
        self.last_index = Some(index);
        if is_below {
            self.has_block_to_base = true;
            self.store.note_below_base(index, term, first);
            self.matches_base = index < base.index || (term, chain) == (base.term, base.chain);
            self.continues_base = true;
            return Ok(false);
        }
        if index == base.index + 1 {
            self.continues_base = follows;
        }
        if self.commits_alone()
            && self.store.is_tail_empty()
            && members::of_block(payload).is_none()
        {
            self.store.skip(index, term, chain);
            self.applied = index;
            return Ok(true);
        }
        let entry = store::entry(index, term, Bytes::copy_from_slice(payload));
        self.store.recover(entry, chain);
        if self.store.bytes() > UNCOMMITTED_MAX {
            return Err(ReplayError::Uncommitted { shard, applied: self.applied });
        }
        Ok(false)
    }

    /// Replays a hard state, which may commit blocks for [`Self::next_committed`].
    pub fn replay_hard_state(&mut self, bytes: &[u8]) -> Result<(), ReplayError> {
        let state =
            HardState::decode(bytes).ok_or(ReplayError::HardState { shard: self.config.shard })?;
        self.voted_for |= members::bit(state.vote);
        self.has_followed |= state.term > 0 && state.vote != self.config.site;
        if state.term >= self.state.term {
            self.state.vote = state.vote;
            self.state.term = state.term;
        }
        self.state.commit = self.state.commit.max(state.commit);
        Ok(())
    }

    pub fn next_committed(&mut self) -> Option<Recovered> {
        if self.applied >= self.state.commit && !self.commits_alone() {
            return None;
        }
        let entry = self.store.entry(self.applied + 1)?;
        let block = store::payload(entry);
        let found = Recovered { index: entry.index, term: entry.term, block };
        if let Some(change) = members::of_block(&found.block) {
            self.members = self.members.after(&change);
        }
        self.applied += 1;
        self.store.trim(self.applied, self.config.tail_bytes_max, &mut Vec::new());
        Some(found)
    }

    /// Replays the log's restart after an installed snapshot. The checkpoint must not be older.
    pub fn replay_base(
        &mut self,
        index: u64,
        term: u64,
        chain: [u8; 32],
    ) -> Result<(), ReplayError> {
        let (shard, base) = (self.config.shard, self.base);
        if index > base.index || self.applied > base.index {
            return Err(ReplayError::Missing { shard, base: base.index, found: index + 1 });
        }
        self.store.note_below_base(index, term, true);
        (self.last_index, self.has_block_to_base) = (Some(index), true);
        self.matches_base = index < base.index || (term, chain) == (base.term, base.chain);
        self.continues_base = true;
        Ok(())
    }

    /// Checks that the log leads up to the base and continues from it. If the base is a received
    /// snapshot that the log does not reach, the log restarts: the process ended after storing the
    /// snapshot, but before logging its base. `end` is the last index that the log reports.
    pub fn check(&mut self, end: Option<u64>) -> Result<(), ReplayError> {
        let (shard, base) = (self.config.shard, self.base.index);
        let last = self.last_index.or(end).unwrap_or(0);
        let reaches_base = last >= base && self.matches_base;
        if self.base.received && !reaches_base && self.applied == base {
            // The blocks after the base were never committed, or are older.
            self.store.rebase(&self.base);
            self.restarts = true;
            return Ok(());
        }
        if last < base {
            return Err(ReplayError::EndsBefore { shard, base, last });
        }
        if self.last_index.is_none() && last > base {
            return Err(ReplayError::Missing { shard, base, found: last + 1 });
        }
        if !(self.matches_base && self.continues_base) {
            return Err(ReplayError::OtherHistory { shard, base });
        }
        Ok(())
    }

    /// The base that must be appended to the log before any other frame, if any.
    pub(super) fn pending_base(&self) -> Option<Base> {
        self.restarts.then_some(self.base)
    }

    /// Ends the replay and starts as a follower. A lone replica stands for election at once.
    pub fn start(mut self) -> Replica {
        let last = self.store.last();
        let last_term = self.store.term_of(last);
        if last_term > self.state.term {
            // The log has a block of this term, but no hard state. A vote is sent only once it is
            // durable, so this site has given none in the term.
            (self.state.term, self.state.vote) = (last_term, 0);
        }
        if self.alone() {
            self.state.commit = last;
        }
        let mut state = raft::eraftpb::HardState::default();
        (state.term, state.vote) = (self.state.term, self.state.vote);
        // A lone site has committed all that it applied, regardless of the logged commit index.
        state.commit = self.state.commit.max(self.applied).min(last);
        self.store.set_hard_state(state);
        self.store.set_members(self.members.conf_state());
        if self.base.index > 0 {
            self.store.offer_snapshot(self.base);
        }
        let base = self.pending_base();
        Replica::new(self.config, self.store, self.members, self.applied, base)
    }
}
