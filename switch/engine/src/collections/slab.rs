//! Containers of fixed-size records that grow without moving their contents, and a sparse bitmap.
//!
//! Growth allocates one chunk at a time, so that no insert stalls on copying existing records.

use super::prefetch::prefetch;
use crate::FoldHasher;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;

const CHUNK_BITS: u32 = 14;
const CHUNK: usize = 1 << CHUNK_BITS;

/// A sequence in chunks of 16 Ki records, which grows at its end and is freed from its start.
pub(crate) struct Chunked<T> {
    /// The index of the first record ever pushed.
    first: u64,
    /// The chunks, in which a freed one stays as an empty `Vec`.
    chunks: Vec<Vec<T>>,
    /// The index of the next record to be pushed.
    len: u64,
    /// The allocation of a freed chunk, kept for reuse.
    spare: Vec<T>,
}

impl<T> Chunked<T> {
    pub(crate) fn new() -> Self {
        Self::begin_at(0)
    }

    /// An empty sequence whose first record will have index `first`.
    pub(crate) fn begin_at(first: u64) -> Self {
        Self { first, chunks: Vec::new(), len: first, spare: Vec::new() }
    }

    /// Returns the index of a record's chunk, and its offset in that chunk.
    #[inline]
    fn locate(&self, index: u64) -> (usize, usize) {
        let at = index.wrapping_sub(self.first);
        ((at >> CHUNK_BITS) as usize, at as usize & (CHUNK - 1))
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn push(&mut self, value: T) -> u64 {
        let index = self.len;
        let (chunk, offset) = self.locate(index);
        if offset == 0 {
            let mut chunk = std::mem::take(&mut self.spare);
            chunk.reserve_exact(CHUNK);
            self.chunks.push(chunk);
        }
        self.chunks[chunk].push(value);
        self.chunks[chunk].spare_capacity_mut().first().into_iter().for_each(prefetch);
        self.len += 1;
        index
    }

    /// Prefetches the memory of a record that is still to be pushed, if it is allocated.
    #[inline]
    pub(crate) fn prefetch_spare(&mut self, index: u64) {
        let ahead = index.wrapping_sub(self.len) as usize;
        let slot = self.chunks.last_mut().and_then(|last| last.spare_capacity_mut().get(ahead));
        slot.into_iter().for_each(prefetch);
    }

    /// Frees the chunk that ends at `end`, if any. Records before `end` must no longer be needed.
    pub(crate) fn free_before(&mut self, end: u64) {
        let (next, offset) = self.locate(end);
        let last = next.checked_sub(1).filter(|_| offset == 0);
        if let Some(chunk) = last.and_then(|at| self.chunks.get_mut(at)) {
            self.spare = std::mem::take(chunk);
            self.spare.clear();
        }
    }

    /// Removes the newest record.
    pub(crate) fn pop(&mut self) -> Option<T> {
        let chunk = self.chunks.last_mut()?;
        let value = chunk.pop();
        if chunk.is_empty() {
            self.chunks.pop();
        }
        self.len -= u64::from(value.is_some());
        value
    }

    #[inline]
    pub(crate) fn get(&self, index: u64) -> Option<&T> {
        let (chunk, offset) = self.locate(index);
        self.chunks.get(chunk)?.get(offset)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, index: u64) -> Option<&mut T> {
        let (chunk, offset) = self.locate(index);
        self.chunks.get_mut(chunk)?.get_mut(offset)
    }
}

impl<T> std::ops::Index<u64> for Chunked<T> {
    type Output = T;
    #[inline]
    fn index(&self, index: u64) -> &T {
        let (chunk, offset) = self.locate(index);
        &self.chunks[chunk][offset]
    }
}

impl<T> std::ops::IndexMut<u64> for Chunked<T> {
    #[inline]
    fn index_mut(&mut self, index: u64) -> &mut T {
        let (chunk, offset) = self.locate(index);
        &mut self.chunks[chunk][offset]
    }
}

/// The null index of a [`Slab`].
pub(crate) const NIL: u32 = u32::MAX;

struct Slot<T> {
    value: Option<T>,
    /// Counts re-uses, so that a stale timer entry is recognised.
    generation: u32,
    next_free: u32,
}

/// Records with re-used slots; freed slots are handed out last in, first out.
pub(crate) struct Slab<T> {
    slots: Chunked<Slot<T>>,
    free: u32,
    used: u32,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { slots: Chunked::new(), free: NIL, used: 0 }
    }
}

impl<T> Slab<T> {
    pub(crate) fn used(&self) -> u32 {
        self.used
    }

    pub(crate) fn insert(&mut self, value: T) -> u32 {
        self.used += 1;
        if self.free == NIL {
            let slot = Slot { value: Some(value), generation: 0, next_free: NIL };
            return self.slots.push(slot) as u32;
        }
        let index = self.free;
        let slot = &mut self.slots[u64::from(index)];
        self.free = slot.next_free;
        slot.value = Some(value);
        self.prefetch(self.free);
        index
    }

    #[inline]
    pub(crate) fn prefetch(&self, index: u32) {
        if let Some(slot) = self.slots.get(u64::from(index)) {
            prefetch(slot);
        }
    }

    pub(crate) fn remove(&mut self, index: u32) -> Option<T> {
        let slot = self.slots.get_mut(u64::from(index))?;
        let value = slot.value.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        slot.next_free = self.free;
        self.free = index;
        self.used -= 1;
        Some(value)
    }

    pub(crate) fn generation(&self, index: u32) -> u32 {
        self.slots.get(u64::from(index)).map_or(0, |slot| slot.generation)
    }

    #[inline]
    pub(crate) fn get(&self, index: u32) -> Option<&T> {
        self.slots.get(u64::from(index))?.value.as_ref()
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, index: u32) -> Option<&mut T> {
        self.slots.get_mut(u64::from(index))?.value.as_mut()
    }

    /// The record, unless the slot was re-used since `generation`.
    pub(crate) fn live(&self, index: u32, generation: u32) -> Option<&T> {
        let slot = self.slots.get(u64::from(index))?;
        if slot.generation == generation { slot.value.as_ref() } else { None }
    }

    /// The number of slots, used or free: every index is below it.
    pub(crate) fn slot_count(&self) -> u32 {
        self.slots.len() as u32
    }

    /// Indexes in use, ascending.
    pub(crate) fn indexes(&self) -> impl Iterator<Item = u32> + '_ {
        (0..self.slots.len() as u32).filter(|&i| self.get(i).is_some())
    }
}

/// One bit per record. Only words with a set bit take memory, however many records there were.
#[derive(Default)]
pub(crate) struct Bitmap {
    words: HashMap<u64, u64, BuildHasherDefault<FoldHasher>>,
    /// The position and value of the word changed last. It is kept out of `words`, so that
    /// consecutive changes to neighbouring bits need no look-up.
    last: (u64, u64),
    count: u64,
}

impl Bitmap {
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn has(&self, index: u64) -> bool {
        let at = index >> 6;
        let word = if at == self.last.0 { Some(&self.last.1) } else { self.words.get(&at) };
        word.is_some_and(|word| word >> (index & 63) & 1 == 1)
    }

    #[inline]
    pub(crate) fn put(&mut self, index: u64, value: bool) {
        let (at, bit) = (index >> 6, 1_u64 << (index & 63));
        if at != self.last.0 {
            self.switch_to(at);
        }
        let word = &mut self.last.1;
        self.count = self.count + u64::from(value) - u64::from(*word & bit != 0);
        *word = if value { *word | bit } else { *word & !bit };
    }

    fn switch_to(&mut self, at: u64) {
        let next = (at, self.words.remove(&at).unwrap_or(0));
        let (at, word) = std::mem::replace(&mut self.last, next);
        if word != 0 {
            self.words.insert(at, word);
        }
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        let words = self.words.iter().map(|(at, word)| (*at, *word));
        let mut words = Vec::from_iter(words.chain(Some(self.last).filter(|last| last.1 != 0)));
        words.sort_unstable_by_key(|(at, _)| std::cmp::Reverse(*at));
        Snapshot { words }
    }

    /// Set bits, ascending.
    pub(crate) fn ones(&self) -> impl Iterator<Item = u64> + use<> {
        let mut rest = self.snapshot();
        std::iter::from_fn(move || rest.pop_first())
    }
}

/// A copy of a [`Bitmap`], whose bits can only be cleared.
#[derive(Default)]
pub(crate) struct Snapshot {
    /// Positions and words, descending. The last word is never zero.
    words: Vec<(u64, u64)>,
}

impl Snapshot {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    pub(crate) fn has(&self, index: u64) -> bool {
        self.find(index).is_some_and(|at| self.words[at].1 >> (index & 63) & 1 == 1)
    }

    fn find(&self, index: u64) -> Option<usize> {
        self.words.binary_search_by(|(at, _)| (index >> 6).cmp(at)).ok()
    }

    /// Returns whether the bit was set.
    pub(crate) fn remove(&mut self, index: u64) -> bool {
        self.find(index).is_some_and(|at| self.clear(at, index))
    }

    pub(crate) fn pop_first(&mut self) -> Option<u64> {
        let (at, word) = *self.words.last()?;
        let index = at * 64 + u64::from(word.trailing_zeros());
        self.clear(self.words.len() - 1, index).then_some(index)
    }

    fn clear(&mut self, at: usize, index: u64) -> bool {
        let (word, bit) = (&mut self.words[at].1, 1 << (index & 63));
        let was_set = std::mem::replace(word, *word & !bit) & bit != 0;
        while self.words.pop_if(|(_, word)| *word == 0).is_some() {}
        was_set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunked_grows_and_shrinks_at_chunk_borders() {
        let mut list = Chunked::new();
        for i in 0..CHUNK as u64 * 2 + 1 {
            assert_eq!(list.push(i), i);
        }
        assert_eq!(list[CHUNK as u64], CHUNK as u64);
        assert_eq!(list.pop(), Some(CHUNK as u64 * 2));
        assert_eq!(list.pop(), Some(CHUNK as u64 * 2 - 1));
        assert_eq!(list.push(7), CHUNK as u64 * 2 - 1);
        assert_eq!(list.len(), CHUNK as u64 * 2);
        assert!(list.get(list.len()).is_none());
    }

    #[test]
    fn chunked_frees_old_chunks_and_starts_at_any_index() {
        let mut list = Chunked::new();
        (0..CHUNK as u64 + 3).for_each(|i| assert_eq!(list.push(i), i));
        list.free_before(CHUNK as u64 - 1);
        assert_eq!(list.get(5), Some(&5), "the chunk is needed yet");
        list.free_before(CHUNK as u64);
        assert_eq!((list.get(5), list[CHUNK as u64 + 1]), (None, CHUNK as u64 + 1));
        assert_eq!(list.len(), CHUNK as u64 + 3);

        for len in [1, CHUNK as u64 * 2, CHUNK as u64 * 2 + 5] {
            let mut list = Chunked::begin_at(len);
            assert_eq!((list.push(1), list[len], list.len()), (len, 1, len + 1));
            assert_eq!((list.pop(), list.len()), (Some(1), len));
            assert_eq!((list.push(2), list.get(len - 1)), (len, None));
        }
    }

    #[test]
    fn slab_reuses_slots_with_a_new_generation() {
        let mut slab = Slab::default();
        let a = slab.insert('a');
        let old = slab.generation(a);
        assert_eq!(slab.remove(a), Some('a'));
        assert_eq!(slab.remove(a), None);
        let b = slab.insert('b');
        assert_eq!(a, b);
        assert!(slab.live(b, old).is_none());
        assert_eq!(slab.live(b, slab.generation(b)), Some(&'b'));
        assert_eq!(slab.used(), 1);
    }

    #[test]
    fn bitmap_lists_what_is_set() {
        let mut bits = Bitmap::default();
        for i in [3, 64, 1000, 64, 70_000] {
            bits.put(i, true);
        }
        bits.put(3, false);
        bits.put(99_999, false);
        assert_eq!(bits.ones().collect::<Vec<_>>(), [64, 1000, 70_000]);
        assert_eq!(
            (bits.count(), bits.has(64), bits.has(65), bits.has(99_999)),
            (3, true, false, false)
        );
    }

    #[test]
    fn a_snapshot_gives_each_bit_once() {
        let mut bits = Bitmap::default();
        [3, 5, 64, 1000, 70_000].into_iter().for_each(|i| bits.put(i, true));
        let mut rest = bits.snapshot();
        assert_eq!([64, 64, 4, 500].map(|i| rest.remove(i)), [true, false, false, false]);
        assert_eq!([3, 64].map(|i| rest.has(i)), [true, false]);
        assert_eq!([(); 3].map(|()| rest.pop_first()), [Some(3), Some(5), Some(1000)]);
        assert!(rest.remove(70_000) && rest.is_empty());
    }

    #[test]
    fn cleared_bits_take_no_memory() {
        let mut bits = Bitmap::default();
        for i in 1 << 50..(1 << 50) + 100_000 {
            bits.put(i, true);
            bits.put(i - 1, false);
        }
        assert_eq!((bits.count(), bits.words.len()), (1, 0));
    }
}
