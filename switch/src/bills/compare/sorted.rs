//! Sorts and searches lists of millions of items by digest.

use super::ids::Digest;
use std::ops::Range;

/// Divides a list that is sorted by digest into buckets of about one item. Digests are hashes, so
/// a search takes two memory accesses, where a binary search would miss the cache at most steps.
#[derive(Default)]
pub(super) struct Buckets {
    /// The index at which each bucket begins, and then the list's length.
    starts: Vec<u32>,
}

impl Buckets {
    pub(super) fn new(ascending: impl ExactSizeIterator<Item = Digest>) -> Self {
        let count = ascending.len();
        let mut starts = Vec::with_capacity(count + 1);
        for (at, digest) in ascending.enumerate() {
            starts.resize(digest.bucket(count) + 1, at as u32);
        }
        starts.resize(count + 1, count as u32);
        Self { starts }
    }

    /// The indexes of all items with this digest, and perhaps of others.
    pub(super) fn range(&self, digest: Digest) -> Range<usize> {
        let bucket = digest.bucket(self.starts.len().saturating_sub(1));
        match self.starts.get(bucket..bucket + 2) {
            Some(&[start, end]) => start as usize..end as usize,
            _ => 0..0,
        }
    }
}

/// Sorts a list that may have grown since it was last sorted. The stable sort only merges the new
/// items in, but is slower for a list in random order.
pub(super) fn sort_grown<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    match items[..items.len() / 2].is_sorted_by_key(&key) {
        true => items.sort_by_key(key),
        false => items.sort_unstable_by_key(key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn digest(seed: u8) -> Digest {
        Digest::of_reference(&[seed])
    }

    proptest! {
        #[test]
        fn a_bucket_has_every_item_with_its_digest(seeds: Vec<u8>, added: Vec<u8>) {
            let mut items = Vec::new();
            for seeds in [seeds, added] {
                items.extend(seeds.into_iter().map(digest));
                sort_grown(&mut items, |it| *it);
                prop_assert!(items.is_sorted());
            }
            let buckets = Buckets::new(items.iter().copied());
            for wanted in (0..=u8::MAX).map(digest) {
                let count = |items: &[Digest]| items.iter().filter(|it| **it == wanted).count();
                prop_assert_eq!(count(&items[buckets.range(wanted)]), count(&items));
            }
        }
    }

    #[test]
    fn a_search_reads_few_items_of_a_long_list() {
        let mut items =
            Vec::from_iter((0..20_000_u32).map(|it| Digest::of_reference(&it.to_le_bytes())));
        items.sort_unstable();
        let buckets = Buckets::new(items.iter().copied());
        let read: usize = items.iter().map(|it| buckets.range(*it).len()).sum();
        assert!(read < 3 * items.len(), "{read}");
        assert!(Buckets::default().range(digest(0)).is_empty());
    }
}
