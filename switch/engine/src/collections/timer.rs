//! Timer queues and a token bucket. Timers with a constant delay need no heap, because they fall
//! due in insertion order. Nothing cancels a timer: the queue's owner skips stale entries. This
//! module reads no clock.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

/// A queue of timers that all have the same delay.
#[derive(Default)]
pub(crate) struct Fifo<T> {
    entries: VecDeque<(u64, T)>,
}

impl<T: Copy> Fifo<T> {
    pub(crate) fn push(&mut self, due_us: u64, entry: T) {
        debug_assert!(self.entries.back().is_none_or(|(last, _)| *last <= due_us));
        self.entries.push_back((due_us, entry));
    }

    pub(crate) fn first(&self) -> Option<(u64, T)> {
        self.entries.front().copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, T)> {
        self.entries.iter().copied()
    }

    pub(crate) fn pop(&mut self) -> Option<(u64, T)> {
        self.entries.pop_front()
    }

    pub(crate) fn pop_due(&mut self, now_us: u64) -> Option<T> {
        let (due, _) = self.entries.front()?;
        if *due > now_us { None } else { self.entries.pop_front().map(|(_, entry)| entry) }
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }
}

/// A queue of timers with any delay: earliest first, and in insertion order for equal times.
pub(crate) struct Heap<T> {
    entries: BinaryHeap<Reverse<(u64, u64, T)>>,
    serial: u64,
}

impl<T: Ord> Default for Heap<T> {
    fn default() -> Self {
        Self { entries: BinaryHeap::new(), serial: 0 }
    }
}

impl<T: Copy + Ord> Heap<T> {
    /// Adds an entry, and returns its unique serial number.
    pub(crate) fn push(&mut self, key: u64, entry: T) -> u64 {
        self.serial += 1;
        self.entries.push(Reverse((key, self.serial, entry)));
        self.serial
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Keeps the entries that `keep` accepts, given their serial number from [`Self::push`].
    pub(crate) fn retain(&mut self, keep: impl Fn(u64, T) -> bool) {
        self.entries.retain(|Reverse((_, serial, entry))| keep(*serial, *entry));
    }

    pub(crate) fn first(&self) -> Option<(u64, T)> {
        self.entries.peek().map(|Reverse((key, _, entry))| (*key, *entry))
    }

    pub(crate) fn pop(&mut self) -> Option<(u64, T)> {
        self.entries.pop().map(|Reverse((key, _, entry))| (key, entry))
    }

    pub(crate) fn pop_due(&mut self, now_us: u64) -> Option<T> {
        let (due, _) = self.first()?;
        if due > now_us { None } else { self.pop().map(|(_, entry)| entry) }
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }
}

/// A token bucket that refills at a constant rate and holds at most one second's worth.
#[derive(Default)]
pub(crate) struct Budget {
    per_second: u32,
    /// Credit in millionths of a token.
    credit: u64,
    refilled_at_us: u64,
}

impl Budget {
    pub(crate) fn new(per_second: u32) -> Self {
        Self { per_second, credit: u64::from(per_second.max(1)) * 1_000_000, refilled_at_us: 0 }
    }

    pub(crate) fn take(&mut self, now_us: u64) -> bool {
        let full = u64::from(self.per_second.max(1)) * 1_000_000;
        let gained =
            now_us.saturating_sub(self.refilled_at_us).saturating_mul(u64::from(self.per_second));
        self.credit = self.credit.saturating_add(gained).min(full);
        self.refilled_at_us = self.refilled_at_us.max(now_us);
        let enough = self.credit >= 1_000_000;
        if enough {
            self.credit -= 1_000_000;
        }
        enough
    }

    /// Puts back the token that was just taken.
    pub(crate) fn put_back(&mut self) {
        self.credit += 1_000_000;
    }

    /// Returns the time at which the next token is available, in microseconds.
    pub(crate) fn ready_at(&self) -> u64 {
        let missing = 1_000_000_u64.saturating_sub(self.credit);
        self.refilled_at_us + missing.div_ceil(u64::from(self.per_second.max(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fifo_gives_what_is_due_in_order() {
        let mut fifo = Fifo::default();
        fifo.push(10, 'a');
        fifo.push(20, 'b');
        assert_eq!(fifo.pop_due(9), None);
        assert_eq!(fifo.pop_due(15), Some('a'));
        assert_eq!(fifo.first(), Some((20, 'b')));
    }

    #[test]
    fn heap_keeps_entry_order_among_equals() {
        let mut heap = Heap::default();
        heap.push(5, 9);
        heap.push(5, 1);
        heap.push(3, 7);
        assert_eq!(heap.pop_due(2), None);
        assert_eq!(
            [heap.pop_due(5), heap.pop_due(5), heap.pop_due(5)],
            [Some(7), Some(9), Some(1)]
        );
    }

    #[test]
    fn budget_limits_the_rate_and_reports_the_next_token() {
        let mut budget = Budget::new(2);
        assert!(budget.take(0) && budget.take(0));
        assert!(!budget.take(0));
        assert_eq!(budget.ready_at(), 500_000);
        assert!(!budget.take(499_999));
        assert!(budget.take(500_000));
    }
}
