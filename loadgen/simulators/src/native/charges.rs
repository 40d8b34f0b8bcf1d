//! Storage for charges: rows in arrival order, with a hash index.
//!
//! Built for millions of charges. Looking up and inserting a new ID touches one cache line, which
//! is prefetched. Rows never move. The index tables grow one at a time, so growth pauses the
//! channel for microseconds only.

use loadgen_common::outbound_id::OutboundId;
use protocol::channel::ChannelStatus;

/// The state of a charge.
#[derive(Clone, Copy)]
pub(crate) struct Charge {
    /// The amount, in minor units.
    pub(crate) amount: i64,
    /// The sum of its successful and pending refunds, in minor units.
    pub(crate) refunded: i64,
    pub(crate) currency: [u8; 3],
    /// Success, declined, reversed, or pending.
    pub(crate) status: ChannelStatus,
    /// The wire value of the decline's reason, or 0 if there is none.
    pub(crate) detail: u16,
    /// The number of requests about this charge.
    pub(crate) requests: u16,
}

/// An index entry: half of an ID's hash (the tag), and the charge's row.
#[derive(Clone, Copy, Default)]
struct Slot {
    tag: u32,
    /// The row, counted from 1, or 0 if the slot is empty.
    row: u32,
}

/// A hash table by tag, with linear probing: the next slot is usually on the same cache line.
struct IndexTable {
    /// The length is a power of two.
    slots: Vec<Slot>,
    used: usize,
    /// The load factor at which it grows.
    load_max: f64,
}

impl IndexTable {
    /// Creates table `index`. All tables fill at the same rate, so each grows at its own load
    /// factor, from a third to two thirds. That keeps them from all growing at once.
    fn new(index: usize) -> Self {
        let load_max = 2_f64.powf(index as f64 / TABLES as f64) / 3.0;
        Self { slots: vec![Slot::default(); SLOTS_MIN], used: 0, load_max }
    }

    /// Finds the zero-based row that has this tag and satisfies `is_match`.
    fn find(&self, tag: u32, is_match: impl Fn(usize) -> bool) -> Option<usize> {
        let mask = self.slots.len() - 1;
        let mut at = home(tag) & mask;
        loop {
            let slot = self.slots[at];
            let row = (slot.row as usize).checked_sub(1)?;
            if slot.tag == tag && is_match(row) {
                return Some(row);
            }
            at = (at + 1) & mask;
        }
    }

    fn insert(&mut self, tag: u32, row: u32) {
        if self.used as f64 >= self.load_max * self.slots.len() as f64 {
            let wider = vec![Slot::default(); self.slots.len() * 2];
            let slots = std::mem::replace(&mut self.slots, wider);
            slots.into_iter().filter(|slot| slot.row > 0).for_each(|slot| self.put(slot));
        }
        self.used += 1;
        self.put(Slot { tag, row: row + 1 });
    }

    /// Stores an entry. The table must have a free slot.
    fn put(&mut self, slot: Slot) {
        let mask = self.slots.len() - 1;
        let mut at = home(slot.tag) & mask;
        while self.slots[at].row > 0 {
            at = (at + 1) & mask;
        }
        self.slots[at] = slot;
    }
}

/// With 30 million charges, growing one table moves 7,000 entries to at most 64 new pages. The
/// tables' heads still fit in the cache.
const TABLES: usize = 4_096;
const CHUNK: usize = 1 << 14;
const SLOTS_MIN: usize = 16;

/// All charges by ID. Rows are stored in chunks of `CHUNK`.
pub(crate) struct Charges {
    tables: Vec<IndexTable>,
    rows: Vec<Vec<(OutboundId, Charge)>>,
}

impl Charges {
    pub(crate) fn new() -> Self {
        Self { tables: (0..TABLES).map(IndexTable::new).collect(), rows: Vec::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.last().map_or(0, |last| (self.rows.len() - 1) * CHUNK + last.len())
    }

    pub(crate) fn get(&self, id: &OutboundId) -> Option<&Charge> {
        self.row(id).map(|row| &self.rows[row / CHUNK][row % CHUNK].1)
    }

    /// Loads the ID's index slot. Nothing branches on it, so consecutive loads overlap.
    pub(super) fn prefetch(&self, id: &OutboundId) {
        let slots = &self.tables[id.spread() as usize % TABLES].slots;
        std::hint::black_box(slots[home(id.tag()) & (slots.len() - 1)].row);
    }

    pub(crate) fn get_mut(&mut self, id: &OutboundId) -> Option<&mut Charge> {
        self.row(id).map(|row| &mut self.rows[row / CHUNK][row % CHUNK].1)
    }

    /// Adds a charge whose ID is new.
    pub(crate) fn insert(&mut self, id: OutboundId, charge: Charge) {
        let row = self.len() as u32;
        if self.rows.last().is_none_or(|last| last.len() == CHUNK) {
            self.rows.push(Vec::with_capacity(CHUNK));
        }
        if let Some(last) = self.rows.last_mut() {
            last.push((id, charge));
        }
        self.tables[id.spread() as usize % TABLES].insert(id.tag(), row);
    }

    fn row(&self, id: &OutboundId) -> Option<usize> {
        let table = &self.tables[id.spread() as usize % TABLES];
        table.find(id.tag(), |row| self.rows[row / CHUNK][row % CHUNK].0 == *id)
    }
}

/// Returns a tag's first slot to probe, before it is masked to the table's size.
fn home(tag: u32) -> usize {
    (u64::from(tag).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn charge(amount: i64) -> Charge {
        let status = ChannelStatus::Success;
        Charge { amount, refunded: 0, currency: *b"CNY", status, detail: 0, requests: 0 }
    }

    #[test]
    fn ids_with_the_same_tag_and_table_are_distinguished() {
        let id = |last: u8, ordinal: u8| {
            let mut digest = [7; 16];
            // This byte affects neither the tag nor the choice of table.
            digest[7] = last;
            OutboundId::new(digest, b'P', ordinal)
        };
        let mut charges = Charges::new();
        let ids: Vec<OutboundId> =
            (0..200).flat_map(|last| (1..3).map(move |ordinal| id(last, ordinal))).collect();
        for (at, id) in ids.iter().enumerate() {
            assert!(charges.get(id).is_none());
            charges.insert(*id, charge(at as i64));
        }
        assert_eq!(charges.len(), 400);
        for (at, id) in ids.iter().enumerate() {
            assert_eq!(charges.get(id).map(|charge| charge.amount), Some(at as i64));
        }
    }

    /// If all tables grew at once, millions of charges would stall the channel for 0.1 s.
    #[test]
    fn tables_grow_one_after_the_other() {
        let id = |n: u64| {
            let mixed = (n ^ n >> 31).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let mixed = (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let digest = (u128::from(mixed ^ mixed >> 32) | u128::from(mixed) << 64).to_le_bytes();
            OutboundId::new(digest, b'P', 1)
        };
        let mut charges = Charges::new();
        let slots = |it: &Charges| it.tables.iter().map(|it| it.slots.len()).sum::<usize>();
        let (mut n, last, mut most) = (100_000, 400_000, 0);
        (0..n).for_each(|n| charges.insert(id(n), charge(n as i64)));
        let (mut before, start) = (slots(&charges), slots(&charges));
        // Two doublings, in steps of a sixteenth of what is there already.
        while n < last {
            let step = n / 16;
            (n..n + step).for_each(|n| charges.insert(id(n), charge(n as i64)));
            n += step;
            let now = slots(&charges);
            most = most.max((now - before) * 16 / before);
            before = now;
        }
        assert!(before >= start * 3, "they do grow: {start} to {before}");
        assert!(most <= 2, "no step adds more than an eighth, a sixteenth being even: {most}");
        assert!((0..n).all(|n| charges.get(&id(n)).unwrap().amount == n as i64));
    }

    #[test]
    fn rows_stay_when_the_store_grows() {
        let mut charges = Charges::new();
        let id = |n: u64| {
            let hash = n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes();
            let mut digest = [0; 16];
            digest[..8].copy_from_slice(&hash);
            digest[8..].copy_from_slice(&hash);
            OutboundId::new(digest, b'P', 1)
        };
        let count = CHUNK as u64 * 2 + 1;
        (0..count).for_each(|n| charges.insert(id(n), charge(n as i64)));
        charges.get_mut(&id(5)).unwrap().refunded = 3;
        assert!((0..count).all(|n| charges.get(&id(n)).unwrap().amount == n as i64));
        assert_eq!(charges.get(&id(5)).unwrap().refunded, 3);
        assert_eq!(charges.len(), count as usize);
    }
}
