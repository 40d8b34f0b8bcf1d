//! A sliding window of yes-or-no events. A *hit* is a yes, and a *miss* a no.

/// Whether each of the last 64 events was a hit. The newest is in the lowest bit.
#[derive(Clone, Copy, Default)]
pub(super) struct Window {
    bits: u64,
    len: u32,
}

impl Window {
    pub(super) const LEN: u32 = u64::BITS;

    pub(super) fn of_misses(len: u32) -> Self {
        Self { bits: 0, len }
    }

    pub(super) fn push(&mut self, is_hit: bool) {
        self.bits = self.bits << 1 | u64::from(is_hit);
        self.len = (self.len + 1).min(Self::LEN);
    }

    pub(super) fn undo_newest_hit(&mut self) {
        self.bits &= self.bits.wrapping_sub(1);
    }

    pub(super) fn newest(self, len: u32) -> Self {
        Self { bits: self.bits & !u64::MAX.unbounded_shl(len), len: self.len.min(len) }
    }

    pub(super) fn since_oldest_hit(self) -> Self {
        self.newest(Self::LEN - self.bits.leading_zeros())
    }

    pub(super) fn hits(self) -> u32 {
        self.bits.count_ones()
    }

    pub(super) fn hits_in_a_row(self) -> u32 {
        self.bits.trailing_ones()
    }

    pub(super) fn percent(self) -> u8 {
        (100 * self.hits() / self.len.max(1)) as u8
    }
}
