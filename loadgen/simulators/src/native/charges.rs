//! Storage for charges: rows in arrival order, with a hash index.
//!
//! Built for millions of charges. Looking up and inserting a new number touches one cache line,
//! which is prefetched. Rows never move. The index tables grow one at a time, so growth pauses the
//! channel for microseconds only. Never knows what a charge means. Tested beside the code.

use loadgen_common::number::Number;
use protocol::channel::ChannelStatus;

/// The state of a charge.
#[derive(Clone, Copy)]
pub(crate) struct Charge {
    /// Minor units.
    pub(crate) amount: i64,
    /// Given back, minor units.
    pub(crate) refunded: i64,
    /// Currency.
    pub(crate) currency: [u8; 3],
    /// Success, declined, reversed, or pending.
    pub(crate) status: ChannelStatus,
    /// Decline class; 0 when none.
    pub(crate) detail: u16,
    /// How often it was asked about.
    pub(crate) asked: u16,
}

/// Half of a number's hash and the row.
#[derive(Clone, Copy, Default)]
struct Place {
    tag: u32,
    /// From 1; 0: nothing is here.
    row: u32,
}

/// A hash table by tag, with linear probing: the next slot is usually on the same cache line.
struct Places {
    /// A power of two.
    places: Vec<Place>,
    taken: usize,
    /// The load factor at which it grows.
    load_max: f64,
}

impl Places {
    /// Creates table `number`. All tables fill at the same rate, so each grows at its own load
    /// factor, from a third to two thirds. That keeps them from all growing at once.
    fn new(number: usize) -> Self {
        let load_max = 2_f64.powf(number as f64 / TABLES as f64) / 3.0;
        Self { places: vec![Place::default(); PLACES_MIN], taken: 0, load_max }
    }

    /// The zero-based row that has this tag and satisfies `is_it`.
    fn find(&self, tag: u32, is_it: impl Fn(usize) -> bool) -> Option<usize> {
        let mask = self.places.len() - 1;
        let mut at = home(tag) & mask;
        loop {
            let place = self.places[at];
            let row = (place.row as usize).checked_sub(1)?;
            if place.tag == tag && is_it(row) {
                return Some(row);
            }
            at = (at + 1) & mask;
        }
    }

    fn insert(&mut self, tag: u32, row: u32) {
        if self.taken as f64 >= self.load_max * self.places.len() as f64 {
            let wider = vec![Place::default(); self.places.len() * 2];
            let places = std::mem::replace(&mut self.places, wider);
            places.into_iter().filter(|place| place.row > 0).for_each(|place| self.put(place));
        }
        self.taken += 1;
        self.put(Place { tag, row: row + 1 });
    }

    /// Stores an entry. The table must have a free slot.
    fn put(&mut self, place: Place) {
        let mask = self.places.len() - 1;
        let mut at = home(place.tag) & mask;
        while self.places[at].row > 0 {
            at = (at + 1) & mask;
        }
        self.places[at] = place;
    }
}

/// With 30 million charges, growing one table moves 7,000 entries to at most 64 new pages. The
/// tables' heads still fit in the cache.
const TABLES: usize = 4_096;
const ROWS: usize = 1 << 14;
/// Smallest table.
const PLACES_MIN: usize = 16;

/// All charges by number.
pub(crate) struct Charges {
    tables: Vec<Places>,
    rows: Vec<Vec<(Number, Charge)>>,
}

impl Charges {
    /// An empty store.
    pub(crate) fn new() -> Self {
        Self { tables: (0..TABLES).map(Places::new).collect(), rows: Vec::new() }
    }

    /// The number of charges.
    pub(crate) fn len(&self) -> usize {
        self.rows.last().map_or(0, |last| (self.rows.len() - 1) * ROWS + last.len())
    }

    /// The charge of a number.
    pub(crate) fn get(&self, number: &Number) -> Option<&Charge> {
        self.row(number).map(|row| &self.rows[row / ROWS][row % ROWS].1)
    }

    /// Loads the number's index slot. Nothing branches on it, so consecutive loads overlap.
    pub(super) fn warm(&self, number: &Number) {
        let places = &self.tables[number.spread() as usize % TABLES].places;
        std::hint::black_box(places[home(number.tag()) & (places.len() - 1)].row);
    }

    /// As [`Self::get`], to change it.
    pub(crate) fn get_mut(&mut self, number: &Number) -> Option<&mut Charge> {
        self.row(number).map(|row| &mut self.rows[row / ROWS][row % ROWS].1)
    }

    /// Adds a number that is not there.
    pub(crate) fn insert(&mut self, number: Number, charge: Charge) {
        let row = self.len() as u32;
        if self.rows.last().is_none_or(|last| last.len() == ROWS) {
            self.rows.push(Vec::with_capacity(ROWS));
        }
        if let Some(last) = self.rows.last_mut() {
            last.push((number, charge));
        }
        self.tables[number.spread() as usize % TABLES].insert(number.tag(), row);
    }

    fn row(&self, number: &Number) -> Option<usize> {
        let table = &self.tables[number.spread() as usize % TABLES];
        table.find(number.tag(), |row| self.rows[row / ROWS][row % ROWS].0 == *number)
    }
}

/// Where the search for a tag begins, before it is cut to the table's size.
fn home(tag: u32) -> usize {
    (u64::from(tag).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn charge(amount: i64) -> Charge {
        let status = ChannelStatus::Success;
        Charge { amount, refunded: 0, currency: *b"CNY", status, detail: 0, asked: 0 }
    }

    #[test]
    fn numbers_of_one_tag_and_table_are_told_apart() {
        let number = |last: u8, ordinal: u8| {
            let mut digest = [7; 16];
            // Neither part of the tag nor of the table's choice.
            digest[7] = last;
            Number::new(digest, b'P', ordinal)
        };
        let mut charges = Charges::new();
        let numbers: Vec<Number> =
            (0..200).flat_map(|last| (1..3).map(move |ordinal| number(last, ordinal))).collect();
        for (at, number) in numbers.iter().enumerate() {
            assert!(charges.get(number).is_none());
            charges.insert(*number, charge(at as i64));
        }
        assert_eq!(charges.len(), 400);
        for (at, number) in numbers.iter().enumerate() {
            assert_eq!(charges.get(number).map(|charge| charge.amount), Some(at as i64));
        }
    }

    /// If all tables grew at once, millions of charges would stall the channel for 0.1 s.
    #[test]
    fn tables_grow_one_after_the_other() {
        let number = |n: u64| {
            let mixed = (n ^ n >> 31).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let mixed = (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let digest = (u128::from(mixed ^ mixed >> 32) | u128::from(mixed) << 64).to_le_bytes();
            Number::new(digest, b'P', 1)
        };
        let mut charges = Charges::new();
        let places = |it: &Charges| it.tables.iter().map(|it| it.places.len()).sum::<usize>();
        let (mut n, last, mut most) = (100_000, 400_000, 0);
        (0..n).for_each(|n| charges.insert(number(n), charge(n as i64)));
        let (mut before, start) = (places(&charges), places(&charges));
        // Two doublings, in steps of a sixteenth of what is there already.
        while n < last {
            let step = n / 16;
            (n..n + step).for_each(|n| charges.insert(number(n), charge(n as i64)));
            n += step;
            let now = places(&charges);
            most = most.max((now - before) * 16 / before);
            before = now;
        }
        assert!(before >= start * 3, "they do grow: {start} to {before}");
        assert!(most <= 2, "no step adds more than an eighth, a sixteenth being even: {most}");
        assert!((0..n).all(|n| charges.get(&number(n)).unwrap().amount == n as i64));
    }

    #[test]
    fn rows_stay_when_the_store_grows() {
        let mut charges = Charges::new();
        let number = |n: u64| {
            let hash = n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes();
            let mut digest = [0; 16];
            digest[..8].copy_from_slice(&hash);
            digest[8..].copy_from_slice(&hash);
            Number::new(digest, b'P', 1)
        };
        let count = ROWS as u64 * 2 + 1;
        (0..count).for_each(|n| charges.insert(number(n), charge(n as i64)));
        charges.get_mut(&number(5)).unwrap().refunded = 3;
        assert!((0..count).all(|n| charges.get(&number(n)).unwrap().amount == n as i64));
        assert_eq!(charges.get(&number(5)).unwrap().refunded, 3);
        assert_eq!(charges.len(), count as usize);
    }
}
