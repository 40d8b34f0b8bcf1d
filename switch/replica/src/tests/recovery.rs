//! Log replay, from the start or from a checkpoint.

use super::super::members::{block, mask};
use super::*;
use proptest::prelude::*;
use raft::eraftpb::ConfChangeV2;
use storage::chain_next;

/// A log of one shard, with suffixes replaced by later terms, and the blocks
/// that count in the end.
pub(super) struct History {
    pub(super) frames: Vec<Append>,
    pub(super) chain: Vec<Base>,
    committed: u64,
}

impl History {
    /// Each step commits or appends a block. Some first replace an uncommitted suffix in a new
    /// term.
    fn new(steps: &[(u8, u8)]) -> Self {
        let mut history = Self { frames: Vec::new(), chain: Vec::new(), committed: 0 };
        let mut term = 1;
        for (at, (kind, amount)) in steps.iter().enumerate() {
            let last = history.chain.len() as u64;
            if kind % 4 == 0 && last > history.committed {
                history.committed += 1 + u64::from(*amount) % (last - history.committed);
                let commit = history.committed;
                history.frames.push(Append::HardState(HardState { term, vote: 1, commit }));
                continue;
            }
            if kind % 4 == 1 && last > history.committed {
                term += 1;
                let keep = history.committed + u64::from(*amount) % (last - history.committed);
                history.chain.truncate(keep as usize);
            }
            history.append(term, vec![at as u8; usize::from(*amount % 5)]);
        }
        history
    }

    /// A log of `count` blocks in one term.
    pub(super) fn of(count: u8) -> Self {
        let mut history = Self::new(&[]);
        (0..count).for_each(|number| history.append(1, vec![number]));
        history
    }

    pub(super) fn append(&mut self, term: u64, payload: Vec<u8>) {
        let before = self.chain.last().map_or(CHAIN_START, |base| base.chain);
        let (index, chain) = (self.chain.len() as u64 + 1, chain_next(&before, &payload));
        self.frames.push(Append::Block(entry(index, term, payload.into()), chain));
        self.chain.push(base(index, term, chain));
    }

    pub(super) fn base(&self, index: u64) -> Base {
        match index {
            0 => base(0, 0, CHAIN_START),
            _ => self.chain[index as usize - 1],
        }
    }

    /// How many leading frames a compaction up to `index` may remove: none with a later block, and
    /// not the newest hard state.
    fn releasable(&self, index: u64) -> usize {
        let later = |found: &Append| matches!(found, Append::Block(at, _) if at.index > index);
        let is_state = |found: &Append| matches!(found, Append::HardState(_));
        let state = self.frames.iter().rposition(is_state).unwrap_or(self.frames.len());
        self.frames.iter().position(later).unwrap_or(self.frames.len()).min(state)
    }
}

pub(super) fn recovered(
    config: ReplicaConfig,
    base: Base,
    log: &[Append],
    end: u64,
) -> Result<(Vec<Applied>, Replica), ReplayError> {
    replay(config, base, log, Some(end)).map(|(applied, replica)| (applied, replica.start()))
}

#[test]
fn a_gap_and_a_decreasing_term_are_rejected() {
    let mut recovering = Recovering::new(config(1, 3));
    recovering.replay_block(1, 4, [0; 32], b"").unwrap();
    assert_eq!(
        recovering.replay_block(3, 4, [0; 32], b""),
        Err(ReplayError::Gap { shard: 0, last: 1, found: 3 })
    );
    assert_eq!(
        recovering.replay_block(2, 3, [0; 32], b""),
        Err(ReplayError::TermBackwards { shard: 0, index: 2, last: 4, found: 3 })
    );
    assert_eq!(recovering.replay_hard_state(b"x"), Err(ReplayError::HardState { shard: 0 }));
    let committed = HardState { term: 4, vote: 2, commit: 1 };
    recovering.replay_hard_state(&committed.encode()).unwrap();
    assert_eq!(recovering.next_committed().map(|found| found.index), Some(1));
    assert_eq!(
        recovering.replay_block(1, 5, [0; 32], b"other"),
        Err(ReplayError::Gap { shard: 0, last: 1, found: 1 }),
        "a committed block is never replaced"
    );
}

#[test]
fn hard_state_survives_encoding() {
    let state = HardState { term: 7, vote: 2, commit: u64::MAX };
    assert_eq!(HardState::decode(&state.encode()), Some(state));
}

proptest! {
    /// For any checkpoint of any log, compacted or not: replay from the checkpoint applies the same
    /// later blocks as a full replay, and leaves the replica in the same state.
    #[test]
    fn replay_from_a_checkpoint_equals_a_full_replay(
        steps in prop::collection::vec(any::<(u8, u8)>(), 1..60),
        base in any::<prop::sample::Index>(),
        released in any::<prop::sample::Index>(),
    ) {
        let history = History::new(&steps);
        let end = history.chain.len() as u64;
        let base = history.base(base.index(history.committed as usize + 1) as u64);
        let first = released.index(history.releasable(base.index) + 1);
        let (all, whole) = recovered(config(1, 3), history.base(0), &history.frames, end).unwrap();
        let (rest, replica) =
            recovered(config(1, 3), base, &history.frames[first..], end).unwrap();
        prop_assert_eq!(&rest[..], &all[all.len().min(base.index as usize)..]);
        prop_assert_eq!(replica.last(), whole.last());
        let applied = whole.applied().max(base.index);
        prop_assert_eq!(replica.applied(), applied);
        prop_assert_eq!(replica.base(), Some(history.base(applied)));
        prop_assert!(replica.committed() >= base.index);
        for index in replica.first_index()..=replica.last() {
            prop_assert_eq!(replica.term_at(index), whole.term_at(index));
        }
        // The log can serve all blocks that it holds from its beginning, or from behind its first
        // one.
        let begins = history.frames[first..].iter().find_map(|found| match found {
            Append::Block(entry, _) => Some(entry.index),
            _ => None,
        });
        let begins = begins.unwrap_or(end + 1);
        let most = if begins == 1 { 1 } else { begins + 1 };
        prop_assert!(replica.first_index() <= most);
    }

    #[test]
    fn a_checkpoint_of_another_log_is_rejected(
        steps in prop::collection::vec(any::<(u8, u8)>(), 1..40),
        index in any::<prop::sample::Index>(),
        is_term in any::<bool>(),
    ) {
        let history = History::new(&steps);
        let end = history.chain.len();
        prop_assume!(end > 0);
        let mut base = history.base(1 + index.index(end) as u64);
        if is_term {
            base.term += 1;
        } else {
            base.chain[7] ^= 1;
        }
        let result = recovered(config(1, 3), base, &history.frames, end as u64);
        prop_assert!(result.is_err());
    }
}

#[test]
fn a_log_that_does_not_reach_its_checkpoint_is_rejected() {
    let history = History::of(10);
    let error = |base, frames: &[Append], end| {
        recovered(config(1, 3), base, frames, end).map(|_| ()).unwrap_err()
    };
    let (frames, shard) = (&history.frames[..], 0);
    assert_eq!(
        error(history.base(3), &frames[4..], 10),
        ReplayError::Missing { shard, base: 3, found: 5 }
    );
    assert_eq!(
        error(history.base(3), &[], 10),
        ReplayError::Missing { shard, base: 3, found: 11 },
        "all blocks were released"
    );
    assert_eq!(
        error(history.base(0), &frames[1..], 10),
        ReplayError::Missing { shard, base: 0, found: 2 }
    );
    assert_eq!(
        error(history.base(8), &frames[..6], 6),
        ReplayError::EndsBefore { shard, base: 8, last: 6 }
    );
    let mut gap = frames.to_vec();
    gap.remove(1);
    assert_eq!(
        error(history.base(8), &gap, 10),
        ReplayError::Gap { shard, last: 1, found: 3 },
        "also in what is only passed over"
    );
    assert!(recovered(config(1, 3), history.base(10), &[], 10).is_ok(), "nothing came since");
}

#[test]
fn a_lone_replica_continues_from_its_checkpoint() {
    let history = History::of(10);
    let members = Members::new(&[1]);
    let at = |index| Base { members, ..history.base(index) };
    let (applied, mut replica) = recovered(config(1, 1), at(7), &history.frames[2..], 10).unwrap();
    let indexes: Vec<u64> = applied.iter().map(|(index, ..)| *index).collect();
    assert_eq!(indexes, [8, 9, 10]);
    assert_eq!(replica.base(), Some(at(10)));
    let mut out = Outputs::default();
    replica.advance(&mut out);
    assert!(replica.term() > 1 && !out.appends.is_empty(), "it stands for election");
}

#[test]
fn a_base_frame_needs_a_checkpoint_that_is_not_older() {
    let history = History::of(10);
    // A block from before the installation, of any history.
    let stale = Append::Block(entry(1, 1, Bytes::from_static(b"stale")), [7; 32]);
    let mut log = vec![stale, Append::Base(history.base(5))];
    log.extend_from_slice(&history.frames[5..]);
    let (_, replica) = recovered(config(1, 3), history.base(7), &log, 10).unwrap();
    assert_eq!(replica.base(), Some(history.base(7)));
    let older = recovered(config(1, 3), history.base(4), &log, 10).err();
    assert_eq!(older, Some(ReplayError::Missing { shard: 0, base: 4, found: 6 }));
}

/// A hard state, and voters and learners from then on, if they change.
type Step<'a> = (HardState, Option<(&'a [u64], &'a [u64])>);

/// Replays `log` at site 1, which is configured as the only site, and returns its rivals.
fn rivals(log: &[Step<'_>]) -> Option<u64> {
    let mut recovering = Recovering::new(config(1, 1));
    let (mut members, mut chain, mut index) = (Members::new(&[1]), CHAIN_START, 0);
    for (state, change) in log {
        if let Some((voters, learners)) = change {
            let change = members.change_to(mask(voters), mask(learners), ChangeOrigin::default());
            for change in change.into_iter().chain([ConfChangeV2::default()]) {
                members = members.after(&change);
                let block = block(&change);
                (index, chain) = (index + 1, chain_next(&chain, &block));
                recovering.replay_block(index, state.term, chain, &block).unwrap();
            }
        }
        recovering.replay_hard_state(&state.encode()).unwrap();
        while recovering.next_committed().is_some() {}
    }
    recovering.foreign_voters()
}

#[test]
fn a_site_that_is_alone_never_followed_others() {
    let voted = |term, vote| (HardState { term, vote, commit: 0 }, None);
    assert_eq!(rivals(&[voted(1, 1), voted(2, 1)]), None);
    assert_eq!(rivals(&[voted(1, 1), voted(2, 3)]), Some(mask(&[3])));
    // The others elected one of them without its vote.
    assert_eq!(rivals(&[voted(1, 0)]), Some(0));
    // Others were members for a while, and led.
    let state = |term, vote| HardState { term, vote, commit: 0 };
    let (joined, one): (&[u64], &[u64]) = (&[1, 2], &[1]);
    let none: &[u64] = &[];
    let change = |term, vote, voters, learners: &'static [u64]| {
        (state(term, vote), Some((voters, learners)))
    };
    assert_eq!(rivals(&[change(1, 1, joined, none), voted(2, 2), change(3, 0, one, none)]), None);
    assert_eq!(rivals(&[change(1, 1, joined, none), voted(2, 2), change(3, 0, one, &[2])]), None);
}
