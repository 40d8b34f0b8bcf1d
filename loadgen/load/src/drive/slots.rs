//! The requests in flight: a fixed-size table with a free list. A correlation ID encodes a slot.

use crate::measure::Sample;
use crate::plan::Op;

const INDEX_BITS: u32 = 17;
/// The maximum size of the table.
pub(crate) const IN_FLIGHT_LIMIT: usize = 1 << INDEX_BITS;
const FREE: u64 = u64::MAX;

/// The link index of a request that is waiting to be resent.
pub(super) const NO_LINK: u16 = u16::MAX;

/// A request in flight. It fits into half a cache line, because each response touches one of
/// thousands. Fields that the plan can recompute are omitted.
#[derive(Clone, Copy, Debug)]
#[repr(align(32))]
pub(super) struct Slot {
    /// The request's index in the plan.
    pub(super) n: u64,
    /// The scheduled send time, in nanoseconds since the driver started.
    pub(super) planned_ns: u64,
    /// The time of the first send. It is part of the signature, so retries reuse it.
    pub(super) sent_ns: u64,
    pub(super) op: Op,
    /// Whether the request is about payment `n` itself, rather than an earlier payment.
    pub(super) own: bool,
    /// The index of the link that carries the request.
    pub(super) link: u16,
    pub(super) attempt: Attempt,
}

/// Why a request was last sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    /// The request has had no response, or only redirects.
    Retry,
    /// The response was `PROCESSING` and has been counted. The retry waits for the outcome.
    Follow,
}

const _: () = assert!(size_of::<Slot>() == 32);

impl Slot {
    /// Returns the fields needed to measure latency.
    pub(super) fn sample(&self) -> Sample {
        Sample { op: self.op, planned_ns: self.planned_ns, sent_ns: self.sent_ns }
    }
}

/// The table of requests in flight.
pub(super) struct Slots {
    slots: Vec<Slot>,
    /// A stack of free indexes, so that the slots in use stay near the start.
    free: Vec<u32>,
    /// A bit for each slot in use. A stall scatters the free list for good, and every sweep would
    /// then read megabytes of free slots.
    taken: Vec<u64>,
}

impl Slots {
    /// A table for at most `capacity` (up to [`IN_FLIGHT_LIMIT`]) requests.
    pub(super) fn new(capacity: usize) -> Self {
        let capacity = capacity.min(IN_FLIGHT_LIMIT);
        let (op, own, link) = (Op::Pay, false, NO_LINK);
        let empty =
            Slot { n: FREE, planned_ns: 0, sent_ns: 0, op, own, link, attempt: Attempt::First };
        Self {
            slots: vec![empty; capacity],
            free: (0..capacity as u32).rev().collect(),
            taken: vec![0; capacity.div_ceil(64)],
        }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.free.is_empty()
    }

    /// Inserts a request and returns its index, or `None` if the table is full.
    pub(super) fn insert(&mut self, slot: Slot) -> Option<u32> {
        let index = self.free.pop()?;
        self.taken[index as usize / 64] |= 1 << (index % 64);
        self.slots[index as usize] = slot;
        Some(index)
    }

    /// Returns slot `index` if it still holds request `n`.
    pub(super) fn get_mut(&mut self, index: u32, n: u64) -> Option<&mut Slot> {
        self.slots.get_mut(index as usize).filter(|slot| slot.n == n)
    }

    pub(super) fn remove(&mut self, index: u32) {
        self.slots[index as usize].n = FREE;
        self.free.push(index);
        self.taken[index as usize / 64] &= !(1 << (index % 64));
    }

    /// All requests in the table, with their index.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &Slot)> {
        let words = (0_u32..).zip(&self.taken).filter(|(_, word)| **word != 0);
        let indexes = words.flat_map(|(at, word)| set_bits(*word).map(move |bit| at * 64 + bit));
        indexes.map(|index| (index, &self.slots[index as usize]))
    }
}

fn set_bits(mut word: u64) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let bit = word.trailing_zeros();
        word &= word.checked_sub(1)?;
        Some(bit)
    })
}

/// The correlation id of request `n` at `index`.
pub(super) fn correlation(index: u32, n: u64) -> u64 {
    n << INDEX_BITS | u64::from(index)
}

/// Splits a correlation ID into the slot's index and the request's index in the plan.
pub(super) fn split_correlation(correlation: u64) -> (u32, u64) {
    ((correlation & (IN_FLIGHT_LIMIT as u64 - 1)) as u32, correlation >> INDEX_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(n: u64) -> Slot {
        Slot {
            n,
            planned_ns: 0,
            sent_ns: 0,
            op: Op::Pay,
            own: true,
            link: 0,
            attempt: Attempt::First,
        }
    }

    #[test]
    fn a_correlation_id_finds_its_slot_unless_it_is_stale() {
        let mut slots = Slots::new(2);
        let index = slots.insert(slot(70_000)).unwrap();
        let (found, n) = split_correlation(correlation(index, 70_000));
        assert_eq!(slots.get_mut(found, n).unwrap().n, 70_000);
        slots.remove(index);
        assert!(slots.get_mut(found, n).is_none());
        assert_eq!(slots.insert(slot(70_001)), Some(index));
        assert!(slots.get_mut(found, n).is_none());
    }

    #[test]
    fn scattered_requests_are_listed_in_order() {
        let (mut slots, kept) = (Slots::new(300), [0, 63, 64, 299]);
        assert!((0..300).all(|n| slots.insert(slot(n)).is_some()));
        (0..300).filter(|index| !kept.contains(index)).for_each(|index| slots.remove(index));
        assert!(slots.iter().map(|(index, _)| index).eq(kept));
    }

    #[test]
    fn a_full_table_takes_no_more() {
        let mut slots = Slots::new(2);
        assert!(slots.insert(slot(1)).is_some() && slots.insert(slot(2)).is_some());
        assert!(slots.is_full() && slots.insert(slot(3)).is_none());
        assert_eq!((slots.len(), slots.iter().count()), (2, 2));
        [0, 1].into_iter().for_each(|index| slots.remove(index));
        assert_eq!((slots.len(), slots.iter().count()), (0, 0));
        assert_eq!(slots.insert(slot(4)), Some(1));
        assert_eq!(slots.iter().count(), 1);
    }
}
