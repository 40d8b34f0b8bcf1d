//! All payments that the audit knows, some 60 bytes each, found by digest or
//! by shard and sequence.
//!
//! Built for tens of millions: rows never move, so growing needs no second copy of them. Rare data
//! lives in a side table. A look-up compares the whole digest, the same 128 bits that charge IDs
//! carry, so index collisions are harmless.

use std::collections::HashMap;

/// The state of an attempt, according to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[repr(u8)]
pub(super) enum Attempt {
    /// Not started.
    #[default]
    None,
    /// No definitive end yet.
    Open,
    /// Charged.
    Succeeded,
    /// Declined.
    Declined,
    /// Nothing was or can be charged.
    Void,
    /// Undone.
    Reversed,
    /// Waits for an operator's decision.
    Manual,
}

impl Attempt {
    /// Whether the attempt has definitely left no charge.
    pub(super) fn is_unpaid(self) -> bool {
        matches!(self, Self::Declined | Self::Void | Self::Reversed)
    }
}

/// The state of a charge in the provider's ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[repr(u8)]
pub(super) enum Charge {
    /// The provider has no such charge.
    #[default]
    None,
    /// Charged, and not undone.
    Active,
    /// Declined.
    Declined,
    /// Charged and undone.
    Undone,
    /// Reversed before it was charged.
    Fenced,
    /// Waiting for the payer, or for a capture.
    Pending,
}

/// State of a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[repr(u8)]
pub(crate) enum State {
    /// Unknown.
    #[default]
    None,
    /// The outcome is not known yet.
    Processing,
    /// Paid.
    Paid,
    /// Failed.
    Failed,
    /// Closed.
    Closed,
    /// Waits for an operator's decision.
    Manual,
}

/// The cause of a payment's cancellation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[repr(u8)]
pub(crate) enum Cancel {
    /// The payment was not cancelled.
    #[default]
    None,
    /// The switch abandoned and reversed an attempt, but the payment continues.
    GaveUp,
    /// The payment expired.
    Expired,
    /// The merchant closed or reversed the payment.
    Merchant,
    /// Operators decided to refund the charge.
    Operators,
}

impl Payment {
    /// Whether the merchant, expiry or operators cancelled the payment.
    pub(super) fn cancelled(&self) -> bool {
        matches!(self.cancel, Cancel::Expired | Cancel::Merchant | Cancel::Operators)
    }

    /// Whether the payment has expired at this log timestamp.
    pub(super) fn expired(&self, at_us: u64) -> bool {
        let at_ms = at_us / 1_000;
        self.expires_in_ms != u32::MAX && at_ms >= self.begun_ms + u64::from(self.expires_in_ms)
    }
}

impl State {
    pub(super) fn is_final(self) -> bool {
        matches!(self, Self::Paid | Self::Failed | Self::Closed)
    }
}

/// The maximum number of attempts per payment (docs/internals/state-machine.md, C3).
pub(super) const ATTEMPTS_MAX: u8 = 16;
/// The number of attempts that are stored in the payment's row. More are rare.
const INLINE: usize = 4;

/// One payment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Payment {
    /// The digest of merchant and order ID.
    pub(super) digest: [u8; 16],
    /// The amount in minor units.
    pub(super) amount: i64,
    /// The payment's sequence within its shard.
    pub(super) sequence: u64,
    /// The time at which the payment began, in Unix milliseconds.
    pub(super) begun_ms: u64,
    /// The milliseconds from `begun_ms` to expiry (days at most), or `u32::MAX` for never.
    pub(super) expires_in_ms: u32,
    pub(super) shard: u16,
    pub(super) currency: [u8; 3],
    /// The first attempts in the log; [`Table::attempts`] returns all of them.
    pub(super) attempts: [Attempt; INLINE],
    /// The charges of those attempts in the provider's ledger.
    pub(super) charges: [Charge; INLINE],
    /// The ordinal of the newest attempt.
    pub(super) newest: u8,
    /// The state according to the log.
    pub(super) state: State,
    /// Final state that was acknowledged.
    pub(super) acked: State,
    pub(super) cancel: Cancel,
    /// Whether the last attempt has ended and the log announced another.
    pub(super) retries: bool,
    /// Whether the payment requested an outcome event, and the gateway subscribed.
    pub(super) event_wanted: bool,
    /// Whether the gateway received the final state during the load run.
    pub(super) acked_in_run: bool,
}

/// The number of payments per chunk.
const CHUNK: usize = 1 << 16;
/// The row of a sequence that belongs to a payment link's marker instead of a payment.
const NO_PAYMENT: u32 = u32::MAX;

/// The payments. Each is identified by its row, an index that never changes.
#[derive(Default)]
pub(super) struct Table {
    chunks: Vec<Vec<Payment>>,
    count: usize,
    /// A hash index with open addressing. An entry is a tag, which saves most reads of a wrong row,
    /// and the row's index + 1; 0 is empty. At most half full.
    index: Vec<u64>,
    sequences: Vec<Vec<u32>>,
    /// Attempts that are not in their payment's row.
    overflow: HashMap<(u32, u8), (Attempt, Charge)>,
}

impl Table {
    /// Number of payments.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn get(&self, row: u32) -> &Payment {
        // The row is in bounds, because only this table hands out rows.
        &self.chunks[row as usize / CHUNK][row as usize % CHUNK]
    }

    pub(super) fn get_mut(&mut self, row: u32) -> &mut Payment {
        &mut self.chunks[row as usize / CHUNK][row as usize % CHUNK]
    }

    fn states(&self, row: u32, ordinal: u8) -> (Attempt, Charge) {
        let payment = self.get(row);
        match inline_index(ordinal) {
            Some(index) => (payment.attempts[index], payment.charges[index]),
            None => self.overflow.get(&(row, ordinal)).copied().unwrap_or_default(),
        }
    }

    /// Returns the state of an attempt. Ordinals count from 1.
    pub(super) fn attempt(&self, row: u32, ordinal: u8) -> Attempt {
        self.states(row, ordinal).0
    }

    /// State of an attempt's charge.
    pub(super) fn charge(&self, row: u32, ordinal: u8) -> Charge {
        self.states(row, ordinal).1
    }

    /// Sets an attempt's state, also when the attempt begins.
    pub(super) fn set_attempt(&mut self, row: u32, ordinal: u8, state: Attempt) {
        let payment = self.get_mut(row);
        payment.newest = payment.newest.max(ordinal);
        match inline_index(ordinal) {
            Some(index) => payment.attempts[index] = state,
            None => self.overflow.entry((row, ordinal)).or_default().0 = state,
        }
    }

    /// Sets the state of an attempt's charge.
    pub(super) fn set_charge(&mut self, row: u32, ordinal: u8, state: Charge) {
        match inline_index(ordinal) {
            Some(index) => self.get_mut(row).charges[index] = state,
            None => self.overflow.entry((row, ordinal)).or_default().1 = state,
        }
    }

    /// Returns the ordinal of the newest attempt.
    pub(super) fn newest(&self, row: u32) -> u8 {
        self.get(row).newest
    }

    /// Returns the ordinal, state and charge of every attempt that began.
    pub(super) fn attempts(&self, row: u32) -> impl Iterator<Item = (u8, Attempt, Charge)> {
        (1..=self.newest(row)).map(move |ordinal| {
            let (attempt, charge) = self.states(row, ordinal);
            (ordinal, attempt, charge)
        })
    }

    /// Prefetches the index slot of a digest. Doing this for a whole batch before its look-ups lets
    /// the cache misses overlap.
    pub(super) fn prefetch(&self, digest: &[u8; 16]) {
        if let Some(mask) = self.index.len().checked_sub(1) {
            std::hint::black_box(self.index[slot_hash(digest) as usize & mask]);
        }
    }

    /// Returns the row of the payment with this digest.
    pub(super) fn find(&self, digest: &[u8; 16]) -> Option<u32> {
        if self.index.is_empty() {
            return None;
        }
        let mask = self.index.len() - 1;
        let mut slot = slot_hash(digest) as usize & mask;
        loop {
            let entry = self.index[slot];
            let row = (entry as u32).checked_sub(1)?;
            if entry >> 32 == tag(digest) && self.get(row).digest == *digest {
                return Some(row);
            }
            slot = (slot + 1) & mask;
        }
    }

    /// Returns the row of a shard's payment.
    pub(super) fn by_sequence(&self, shard: u16, sequence: u64) -> Option<u32> {
        let rows = self.sequences.get(usize::from(shard))?;
        rows.get(sequence.checked_sub(1)? as usize).copied().filter(|row| *row != NO_PAYMENT)
    }

    /// The sequence of a shard's next payment.
    pub(super) fn next_sequence(&self, shard: u16) -> u64 {
        self.sequences.get(usize::from(shard)).map_or(0, Vec::len) as u64 + 1
    }

    /// Skips the sequence of a payment link's marker. Fails as [`Self::add`] does.
    pub(super) fn skip(&mut self, shard: u16, sequence: u64) -> Result<(), u64> {
        self.take_sequence(shard, sequence, NO_PAYMENT)
    }

    fn take_sequence(&mut self, shard: u16, sequence: u64, row: u32) -> Result<(), u64> {
        let shard = usize::from(shard);
        if self.sequences.len() <= shard {
            self.sequences.resize_with(shard + 1, Vec::new);
        }
        let rows = &mut self.sequences[shard];
        if rows.len() as u64 + 1 != sequence {
            return Err(rows.len() as u64);
        }
        rows.push(row);
        Ok(())
    }

    /// Adds a payment of the log. `Err` when its sequence does not follow its
    /// shard's last one.
    pub(super) fn add(&mut self, payment: Payment) -> Result<u32, u64> {
        let row = self.count as u32;
        self.take_sequence(payment.shard, payment.sequence, row)?;
        if self.count.is_multiple_of(CHUNK) {
            self.chunks.push(Vec::with_capacity(CHUNK));
        }
        if let Some(last) = self.chunks.last_mut() {
            last.push(payment);
        }
        self.count += 1;
        if self.count * 2 > self.index.len() {
            self.grow();
        } else {
            self.index_row(row);
        }
        Ok(row)
    }

    fn grow(&mut self) {
        let size = (self.count * 4).next_power_of_two().max(1024);
        // Free the old index before allocating the new one.
        self.index = Vec::new();
        self.index = vec![0; size];
        (0..self.count as u32).for_each(|row| self.index_row(row));
    }

    fn index_row(&mut self, row: u32) {
        let mask = self.index.len() - 1;
        let digest = self.get(row).digest;
        let mut slot = slot_hash(&digest) as usize & mask;
        while self.index[slot] != 0 {
            slot = (slot + 1) & mask;
        }
        self.index[slot] = tag(&digest) << 32 | u64::from(row + 1);
    }
}

/// Returns an attempt's index in its payment's row, if it is stored there.
fn inline_index(ordinal: u8) -> Option<usize> {
    usize::from(ordinal).checked_sub(1).filter(|index| *index < INLINE)
}

fn slot_hash(digest: &[u8; 16]) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&digest[..8]);
    u64::from_le_bytes(bytes)
}

/// Returns bits of the digest that do not influence its slot in the index.
fn tag(digest: &[u8; 16]) -> u64 {
    let [.., a, b, c, d, _, _, _, _] = *digest;
    u64::from(u32::from_le_bytes([a, b, c, d]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen_common::rng::mix64;

    fn digest(n: u64) -> [u8; 16] {
        let mut digest = [0; 16];
        digest[..8].copy_from_slice(&mix64(n).to_le_bytes());
        digest[8..].copy_from_slice(&n.to_le_bytes());
        digest
    }

    #[test]
    fn payments_are_found_by_digest_and_by_sequence() {
        let mut table = Table::default();
        for n in 0..10_000 {
            let (shard, sequence) = ((n % 3) as u16, n / 3 + 1);
            let payment = Payment { digest: digest(n), shard, sequence, ..Payment::default() };
            table.add(payment).unwrap();
        }
        for n in 0..10_000 {
            let row = table.find(&digest(n)).unwrap();
            assert_eq!(table.by_sequence((n % 3) as u16, n / 3 + 1), Some(row));
        }
        assert_eq!(table.find(&digest(10_000)), None);
        assert_eq!((table.by_sequence(0, 0), table.by_sequence(9, 1)), (None, None));
        let gap = Payment { digest: digest(20_000), sequence: 9, ..Payment::default() };
        assert_eq!(table.add(gap), Err(3_334));
        assert!(size_of::<Payment>() <= 64, "{}", size_of::<Payment>());
    }

    #[test]
    fn inline_and_overflow_attempts_are_kept_separate() {
        let mut table = Table::default();
        for sequence in 1..=2 {
            table
                .add(Payment { digest: digest(sequence), sequence, ..Payment::default() })
                .unwrap();
        }
        let state =
            |ordinal: u8| if ordinal.is_multiple_of(2) { Attempt::Void } else { Attempt::Declined };
        for ordinal in 1..=ATTEMPTS_MAX {
            assert_eq!((table.attempt(1, ordinal), table.newest(1)), (Attempt::None, ordinal - 1));
            table.set_attempt(1, ordinal, state(ordinal));
            table.set_charge(1, ordinal, Charge::Fenced);
        }
        table.set_charge(1, 9, Charge::Active);
        let expected = (1..=ATTEMPTS_MAX).map(|ordinal| {
            (ordinal, state(ordinal), if ordinal == 9 { Charge::Active } else { Charge::Fenced })
        });
        assert!(table.attempts(1).eq(expected));
        assert_eq!((table.attempts(0).count(), table.newest(0)), (0, 0));
        assert_eq!((table.attempt(1, 0), table.charge(0, 9)), (Attempt::None, Charge::None));
    }

    #[test]
    fn digests_that_collide_in_the_index_are_distinguished() {
        // The index knows the first three quarters of a digest only.
        let colliding = |last: u8| {
            let mut digest = [7; 16];
            digest[15] = last;
            digest
        };
        let mut table = Table::default();
        for last in 0..200 {
            let sequence = u64::from(last) + 1;
            assert_eq!(table.find(&colliding(last)), None);
            let digest = colliding(last);
            table.add(Payment { digest, sequence, ..Payment::default() }).unwrap();
        }
        for last in 0..200 {
            let row = table.find(&colliding(last)).unwrap();
            assert_eq!(table.get(row).sequence, u64::from(last) + 1);
        }
        assert_eq!(table.find(&colliding(200)), None);
    }

    #[test]
    fn rows_stay_valid_when_a_chunk_is_full() {
        let mut table = Table::default();
        let count = CHUNK as u64 + 10;
        for n in 0..count {
            let payment = Payment { digest: digest(n), sequence: n + 1, ..Payment::default() };
            assert_eq!(table.add(payment), Ok(n as u32));
        }
        for n in [0, 1, CHUNK as u64 - 1, CHUNK as u64, count - 1] {
            assert_eq!(table.get(n as u32).digest, digest(n));
            assert_eq!(table.find(&digest(n)), Some(n as u32));
        }
        assert_eq!(table.len() as u64, count);
    }
}
