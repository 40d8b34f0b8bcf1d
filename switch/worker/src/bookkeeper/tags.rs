//! The tags of payments (merchants' labels, such as the store), which the engine does not keep.

use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasherDefault;

use books::Tags;

use crate::engine::FoldHasher;

/// How many finished payments keep their tags in memory, since most refunds come soon.
const RECENT: usize = if cfg!(test) { 2 } else { 1 << 16 };

/// Tags by payment sequence number. Recent ones are contiguous, to avoid CPU cache misses.
#[derive(Default)]
pub(super) struct TagCache {
    /// The sequence of `recent[0]`.
    first: u64,
    recent: VecDeque<Option<Tags>>,
    older: HashMap<u64, Tags, BuildHasherDefault<FoldHasher>>,
}

impl TagCache {
    /// Adds the next payment. Sequences have no gaps: the engine rejects a block that has one.
    pub(super) fn begin(&mut self, sequence: u64, tags: Option<Tags>) {
        if self.recent.is_empty() {
            self.first = sequence;
        }
        self.recent.push_back(tags);
    }

    /// Sets the tags of a payment that has begun earlier.
    pub(super) fn insert(&mut self, sequence: u64, tags: Tags) {
        match self.index(sequence) {
            Some(index) => self.recent[index] = Some(tags),
            None => drop(self.older.insert(sequence, tags)),
        }
    }

    pub(super) fn get(&self, sequence: u64) -> Option<&Tags> {
        match self.index(sequence) {
            Some(index) => self.recent[index].as_ref(),
            None => self.older.get(&sequence),
        }
    }

    /// Forgets the tags of payments that are neither recent nor unfinished.
    pub(super) fn evict(&mut self, is_unfinished: impl Fn(u64) -> bool) {
        self.older.retain(|sequence, _| is_unfinished(*sequence));
        for tags in self.recent.drain(..self.recent.len().saturating_sub(RECENT)) {
            if let Some(tags) = tags.filter(|_| is_unfinished(self.first)) {
                self.older.insert(self.first, tags);
            }
            self.first += 1;
        }
    }

    fn index(&self, sequence: u64) -> Option<usize> {
        let index = usize::try_from(sequence.checked_sub(self.first)?).ok()?;
        (index < self.recent.len()).then_some(index)
    }
}

impl FromIterator<(u64, Tags)> for TagCache {
    fn from_iter<I: IntoIterator<Item = (u64, Tags)>>(all: I) -> Self {
        Self { older: all.into_iter().collect(), ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_and_unfinished_payments_keep_their_tags() {
        let of = |sequence: u64| Tags::new([("n", sequence.to_string())]);
        let mut tags = TagCache::from_iter([(3, of(3)), (4, of(4))]);
        (7..13).for_each(|sequence| tags.begin(sequence, (sequence != 11).then(|| of(sequence))));
        let kept = |tags: &TagCache| -> Vec<_> {
            let known = (0..20).filter(|it| tags.get(*it).is_some());
            known.inspect(|it| assert_eq!(tags.get(*it), Some(&of(*it)))).collect()
        };
        tags.evict(|sequence| [3, 8].contains(&sequence));
        assert_eq!(kept(&tags), [3, 8, 12]);
        [9, 11].into_iter().for_each(|sequence| tags.insert(sequence, of(sequence)));
        tags.evict(|sequence| sequence == 9);
        assert_eq!(kept(&tags), [9, 11, 12]);
    }
}
