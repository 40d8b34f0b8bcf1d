//! The requests in flight: a table of fixed size with a free list, and the
//! correlation ids that lead back into it.
//!
//! Pure. Tested for stale ids and exhaustion.

use crate::measure::Sample;
use crate::plan::Op;

const INDEX_BITS: u32 = 17;
/// Largest table.
pub(crate) const IN_FLIGHT_LIMIT: usize = 1 << INDEX_BITS;
const FREE: u64 = u64::MAX;

/// Not on a link: waits to be sent again.
pub(super) const NO_LINK: u16 = u16::MAX;

/// A request in flight, in half a cache line: an answer touches one, and thousands are in flight.
/// It omits fields that the plan can recompute.
#[derive(Clone, Copy, Debug)]
#[repr(align(32))]
pub(super) struct Slot {
    /// Its number in the plan.
    pub(super) n: u64,
    /// When it should have left, nanoseconds since the driver began.
    pub(super) planned_ns: u64,
    /// When it left first. Also the moment it was signed at, which is needed to
    /// make the same bytes again.
    pub(super) sent_ns: u64,
    /// Its operation.
    pub(super) op: Op,
    /// Whether it is about the payment of its own number.
    pub(super) own: bool,
    /// Which link carries it.
    pub(super) link: u16,
    pub(super) attempt: Attempt,
}

/// Why a request was last sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    /// It has had no response, or only redirects.
    Retry,
    /// Its response was `PROCESSING`, and has been counted.
    Follow,
}

const _: () = assert!(size_of::<Slot>() == 32);

impl Slot {
    /// Its figures.
    pub(super) fn sample(&self) -> Sample {
        Sample { op: self.op, planned_ns: self.planned_ns, sent_ns: self.sent_ns }
    }
}

/// The table.
pub(super) struct Slots {
    slots: Vec<Slot>,
    /// Last freed, first used: the table stays dense at its beginning.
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

    /// Number of requests in the table.
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Whether no more fit.
    pub(super) fn is_full(&self) -> bool {
        self.free.is_empty()
    }

    /// Takes a request in; `None` when full.
    pub(super) fn insert(&mut self, slot: Slot) -> Option<u32> {
        let index = self.free.pop()?;
        self.taken[index as usize / 64] |= 1 << (index % 64);
        self.slots[index as usize] = slot;
        Some(index)
    }

    /// The request with this number at this index.
    pub(super) fn get_mut(&mut self, index: u32, n: u64) -> Option<&mut Slot> {
        self.slots.get_mut(index as usize).filter(|slot| slot.n == n)
    }

    /// Takes a request out.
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

/// Index and number of a correlation id.
pub(super) fn uncorrelate(correlation: u64) -> (u32, u64) {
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
    fn ids_lead_back_and_stale_ones_do_not() {
        let mut slots = Slots::new(2);
        let index = slots.insert(slot(70_000)).unwrap();
        let (found, n) = uncorrelate(correlation(index, 70_000));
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
