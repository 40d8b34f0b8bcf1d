//! Verifies each shard's hash chain during recovery. A block's chain value hashes the previous
//! value and its payload. An *anchor* is the index and value of the last released (deletable)
//! block.
//!
//! Keeps a bounded history per shard, because consensus may replace an unconfirmed suffix: the
//! chain then continues from the predecessor of the replaced index.

use std::collections::VecDeque;

use crate::format::Anchor;
use crate::frame::{CHAIN_START, Frame, FrameKind, chain_next};

/// How many of a shard's last blocks can be replaced. Consensus keeps far fewer unconfirmed.
pub const CHAIN_HISTORY: u64 = 4096;

/// Why a block does not continue its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChainFault {
    Gap,
    Mismatch,
}

/// The chain value before a block, as far as it is known.
#[derive(Debug, Clone, Copy)]
enum Previous {
    Known([u8; 32]),
    /// The value of the last released block. If the block here was replaced later, its real
    /// predecessor was another one, which is gone.
    Anchored([u8; 32]),
    /// The predecessor is gone. The block's own value is accepted, and a later block must match the
    /// anchor to prove it.
    Gone,
}

/// The last chain values of one shard. `values[i]` belongs to index `first + i`.
#[derive(Debug, Default)]
struct ShardChain {
    first: u64,
    values: VecDeque<[u8; 32]>,
    seen: bool,
    /// Whether `values[0]` is a placeholder for a value that is gone.
    first_unknown: bool,
    /// An index, and the chain value that the log must have there.
    anchor: Option<(u64, [u8; 32])>,
    /// Whether a chain without an anchor may begin at any index, after unknown blocks.
    detached: bool,
}

impl ShardChain {
    /// Returns the chain value before `index`, or `None` if no block may have that index.
    fn before(&self, index: u64) -> Option<Previous> {
        let previous = index.checked_sub(1)?;
        let begins = if self.seen { self.first_unknown && previous <= self.first } else { true };
        match self.anchor {
            None if self.detached && begins => Some(Previous::Gone),
            None if !self.seen => Some(Previous::Known(CHAIN_START)),
            Some((at, chain)) if begins && previous == at => Some(Previous::Anchored(chain)),
            Some((at, _)) if begins => (previous < at).then_some(Previous::Gone),
            // A stale suffix follows the anchor too, if the blocks that replaced it have its payloads.
            Some((at, _)) if self.first == at && previous < at => Some(Previous::Gone),
            _ => {
                let at = usize::try_from(previous.checked_sub(self.first)?).ok()?;
                self.values.get(at).copied().map(Previous::Known)
            }
        }
    }

    /// Verifies and appends a block. Returns `false` if its value is wrong, or if a value that can
    /// no longer be replaced differs from the anchor.
    fn append(&mut self, frame: &Frame<'_>, before: Previous) -> bool {
        let (index, follows) =
            (frame.index, |chain: &[u8; 32]| chain_next(chain, frame.payload) == frame.chain);
        match before {
            Previous::Known(chain) if !follows(&chain) => return false,
            Previous::Known(chain) if !self.seen => self.start(index - 1, chain),
            Previous::Known(_) => {}
            Previous::Anchored(chain) if follows(&chain) => self.start(index - 1, chain),
            Previous::Anchored(_) | Previous::Gone => {
                self.start(index - 1, CHAIN_START);
                self.first_unknown = true;
            }
        }
        self.values.truncate((index - self.first) as usize);
        self.values.push_back(frame.chain);
        if self.values.len() as u64 <= CHAIN_HISTORY {
            return true;
        }
        let sound = self.matches_anchor(self.first);
        self.values.pop_front();
        self.first += 1;
        self.first_unknown = false;
        sound
    }

    /// Whether the anchor is at another index, or matches the value at `index`.
    fn matches_anchor(&self, index: u64) -> bool {
        let Some((at, chain)) = self.anchor else { return true };
        let value = index.checked_sub(self.first).and_then(|nth| self.values.get(nth as usize));
        at != index || value == Some(&chain)
    }

    /// The index of the anchor, if the log has a different value there.
    fn anchor_mismatch(&self) -> Option<u64> {
        let (at, _) = self.anchor.filter(|(at, _)| self.seen && *at >= self.first)?;
        (!self.matches_anchor(at)).then_some(at)
    }

    fn start(&mut self, index: u64, value: [u8; 32]) {
        self.seen = true;
        self.first_unknown = false;
        self.first = index;
        self.values.clear();
        self.values.push_back(value);
    }

    /// Returns the index and chain value of the last block, or the anchor if there is none.
    fn end(&self) -> Option<(u64, [u8; 32])> {
        match self.values.back() {
            Some(value) => Some((self.first + self.values.len() as u64 - 1, *value)),
            None => self.anchor,
        }
    }
}

/// The chains of all shards in a log.
#[derive(Debug, Default)]
pub(crate) struct Chains {
    shards: Vec<ShardChain>,
    detached: bool,
}

impl Chains {
    /// The chains of a part of a log whose earlier blocks are unknown.
    pub(crate) fn detached() -> Chains {
        Chains { shards: Vec::new(), detached: true }
    }

    /// The chains of a log that begins after these anchors.
    pub(crate) fn anchored(anchors: &[Anchor]) -> Chains {
        let mut chains = Chains::default();
        for anchor in anchors {
            chains.shard(anchor.shard).anchor = Some((anchor.index, anchor.chain));
        }
        chains
    }

    /// Returns the shard and index of an anchor that the log does not match.
    pub(crate) fn anchor_mismatch(&self) -> Option<(u16, u64)> {
        let mut shards = self.shards.iter().enumerate();
        shards.find_map(|(shard, chain)| Some((shard as u16, chain.anchor_mismatch()?)))
    }

    /// Verifies that `frame` continues its shard, and remembers it.
    pub(crate) fn check(&mut self, frame: &Frame<'_>) -> Result<(), ChainFault> {
        match frame.kind {
            FrameKind::HardState | FrameKind::Note => Ok(()),
            // Ranges of blocks end at the next index, which must exist.
            _ if frame.index == u64::MAX => Err(ChainFault::Gap),
            FrameKind::Base => {
                let shard = self.shard(frame.shard);
                shard.anchor = None;
                shard.start(frame.index, frame.chain);
                Ok(())
            }
            FrameKind::Block => {
                let shard = self.shard(frame.shard);
                let before = shard.before(frame.index).ok_or(ChainFault::Gap)?;
                match shard.append(frame, before) {
                    true => Ok(()),
                    false => Err(ChainFault::Mismatch),
                }
            }
        }
    }

    fn shard(&mut self, shard: u16) -> &mut ShardChain {
        let at = usize::from(shard);
        if at >= self.shards.len() {
            let detached = self.detached;
            self.shards.resize_with(at + 1, || ShardChain { detached, ..ShardChain::default() });
        }
        &mut self.shards[at]
    }

    /// Index and chain value of each shard's last block.
    pub(crate) fn ends(&self) -> impl Iterator<Item = (u16, u64, [u8; 32])> + '_ {
        self.shards.iter().enumerate().filter_map(|(shard, chain)| {
            let (index, value) = chain.end()?;
            Some((shard as u16, index, value))
        })
    }

    /// Returns the index bounds that appends must respect.
    pub(crate) fn spans(&self) -> Spans {
        let span = |chain: &ShardChain| {
            let (last, _) = chain.end()?;
            Some(Span { first: if chain.seen { chain.first } else { last }, last })
        };
        Spans { shards: self.shards.iter().map(span).collect() }
    }
}

#[derive(Debug, Clone, Copy)]
struct Span {
    first: u64,
    last: u64,
}

/// The same rule as [`Chains`] without the hashes. Appending rejects every frame whose index
/// recovery would reject.
#[derive(Debug)]
pub(crate) struct Spans {
    shards: Vec<Option<Span>>,
}

impl Spans {
    /// Marks the blocks up to `index` as released, so that they can never be replaced. Returns
    /// `false` if the log ends before `index`.
    pub(crate) fn release(&mut self, shard: u16, index: u64) -> bool {
        match self.shards.get_mut(usize::from(shard)) {
            Some(Some(span)) if index <= span.last => {
                span.first = span.first.max(index);
                true
            }
            _ => false,
        }
    }

    /// Returns whether recovery would accept this frame next, and records it if so.
    pub(crate) fn admit(&mut self, frame: &Frame<'_>) -> bool {
        let at = usize::from(frame.shard);
        if at >= self.shards.len() {
            self.shards.resize(at + 1, None);
        }
        let span = &mut self.shards[at];
        match frame.kind {
            FrameKind::HardState | FrameKind::Note => true,
            _ if frame.index == u64::MAX => false,
            FrameKind::Base => {
                *span = Some(Span { first: frame.index, last: frame.index });
                true
            }
            FrameKind::Block => {
                let Some(before) = frame.index.checked_sub(1) else { return false };
                let known = span.unwrap_or(Span { first: before, last: before });
                if before < known.first || before > known.last {
                    return false;
                }
                let first = known.first.max((frame.index + 1).saturating_sub(CHAIN_HISTORY));
                *span = Some(Span { first, last: frame.index });
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn block(index: u64, before: &[u8; 32], payload: &'static [u8]) -> Frame<'static> {
        let chain = chain_next(before, payload);
        Frame { kind: FrameKind::Block, shard: 3, term: 1, index, chain, payload }
    }

    #[test]
    fn a_replaced_index_continues_from_its_predecessor() {
        let mut chains = Chains::default();
        let one = block(1, &CHAIN_START, b"a");
        let two = block(2, &one.chain, b"b");
        let three = block(3, &two.chain, b"c");
        for frame in [&one, &two, &three] {
            assert_eq!(chains.check(frame), Ok(()));
        }
        let again = block(2, &one.chain, b"other");
        assert_eq!(chains.check(&again), Ok(()));
        assert_eq!(chains.check(&three), Err(ChainFault::Mismatch), "follows the replaced block");
        assert_eq!(chains.check(&block(4, &three.chain, b"d")), Err(ChainFault::Gap));
        assert_eq!(chains.ends().collect::<Vec<_>>(), vec![(3, 2, again.chain)]);
    }

    #[test]
    fn the_largest_index_is_rejected() {
        for kind in [FrameKind::Base, FrameKind::Block] {
            let frame = Frame { kind, ..block(u64::MAX, &CHAIN_START, b"") };
            assert_eq!(Chains::default().check(&frame), Err(ChainFault::Gap));
            assert!(!Chains::default().spans().admit(&frame));
        }
    }

    #[test]
    fn a_base_starts_the_chain_anywhere() {
        let mut chains = Chains::default();
        let base =
            Frame { kind: FrameKind::Base, index: 500, chain: [9; 32], ..block(1, &[0; 32], b"") };
        assert_eq!(chains.check(&base), Ok(()));
        assert_eq!(chains.check(&block(501, &[9; 32], b"x")), Ok(()));
        assert_eq!(chains.check(&block(500, &[9; 32], b"x")), Err(ChainFault::Gap));
    }

    /// Everything up to index 5 is released. The log may still begin with a stale suffix that was
    /// replaced later.
    #[test]
    fn a_released_log_must_match_its_anchor() {
        let five = block(5, &[1; 32], b"five");
        let six = block(6, &five.chain, b"six");
        let stale = block(6, &[2; 32], b"stale");
        let anchored = || Chains::anchored(&[Anchor { shard: 3, index: 5, chain: five.chain }]);
        let verify = |frames: &[&Frame<'_>]| {
            let mut chains = anchored();
            for frame in frames {
                chains.check(frame).ok()?;
            }
            Some(chains.anchor_mismatch())
        };
        assert_eq!(verify(&[]), Some(None));
        assert_eq!(verify(&[&six]), Some(None));
        assert_eq!(verify(&[&five, &six]), Some(None));
        assert_eq!(verify(&[&stale, &five, &six]), Some(None), "replaced from 5 on");
        assert_eq!(verify(&[&stale, &six]), Some(None), "replaced from 6 on");
        assert_eq!(verify(&[&stale]), Some(Some((3, 5))), "the stale end stands");
        assert_eq!(verify(&[&five, &stale]), None, "follows something else");
        let other = block(5, &[1; 32], b"other");
        assert_eq!(verify(&[&other]), Some(Some((3, 5))));
        assert_eq!(verify(&[&block(7, &six.chain, b"gap")]), None);
        assert_eq!(anchored().ends().collect::<Vec<_>>(), vec![(3, 5, five.chain)]);
        let mut chains = anchored();
        chains.check(&other).unwrap();
        let mut last = other.chain;
        let rejected = (6..=CHAIN_HISTORY + 20).find(|index| {
            let frame = block(*index, &last, b"p");
            last = frame.chain;
            chains.check(&frame).is_err()
        });
        assert!(rejected.is_some(), "noticed before the history forgets it");
    }

    #[test]
    fn history_is_bounded() {
        let mut chains = Chains::default();
        let mut last = CHAIN_START;
        for index in 1..=CHAIN_HISTORY + 10 {
            let frame = block(index, &last, b"p");
            last = frame.chain;
            assert_eq!(chains.check(&frame), Ok(()));
        }
        assert_eq!(chains.check(&block(11, &CHAIN_START, b"p")), Err(ChainFault::Gap));
        assert_eq!(chains.shards[3].values.len() as u64, CHAIN_HISTORY);
    }

    proptest! {
        /// Elections append empty blocks, so a stale suffix can have the chain values of the blocks
        /// that replace it.
        #[test]
        fn every_beginning_that_a_release_leaves_is_accepted(
            steps in prop::collection::vec((-6isize..4, 0u8..5), 1..16),
        ) {
            let (mut frames, mut values) = (Vec::new(), vec![CHAIN_START]);
            for (replaced, payload) in steps {
                values.truncate(values.len().saturating_add_signed(-replaced).max(1));
                let payload: &[u8] = if payload == 0 { b"p" } else { b"" };
                frames.push(block(values.len() as u64, &values[values.len() - 1], payload));
                values.push(frames[frames.len() - 1].chain);
            }
            let end = (3, values.len() as u64 - 1, values[values.len() - 1]);
            for (index, &chain) in (0..).zip(&values).skip(1) {
                let releasable = frames.iter().take_while(|it| it.index <= index).count();
                for released in 0..=releasable {
                    let mut chains = Chains::anchored(&[Anchor { shard: 3, index, chain }]);
                    for frame in &frames[released..] {
                        prop_assert_eq!(chains.check(frame), Ok(()), "{} {}", index, released);
                    }
                    prop_assert_eq!(chains.anchor_mismatch(), None);
                    prop_assert_eq!(Vec::from_iter(chains.ends()), [end]);
                }
            }
        }

        /// Appending admits exactly what recovery accepts.
        #[test]
        fn spans_and_chains_agree(steps in prop::collection::vec((0u64..12, any::<bool>()), 1..60)) {
            let mut chains = Chains::default();
            let mut spans = chains.spans();
            for (index, base) in steps {
                let before = match chains.shards.get(3).map(|shard| shard.before(index)) {
                    None => Some(CHAIN_START),
                    Some(Some(Previous::Known(chain))) => Some(chain),
                    Some(_) => None,
                };
                let mut frame = block(index, &before.unwrap_or([1; 32]), b"z");
                if base && index % 5 == 0 {
                    frame.kind = FrameKind::Base;
                }
                prop_assert_eq!(spans.admit(&frame), chains.check(&frame).is_ok());
            }
        }
    }
}
