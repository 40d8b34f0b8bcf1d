//! A limit on charges per second, which can change at any time.
//!
//! Providers count either with a bucket or with a window, so this enforces both. A merchant's own
//! limit (`state/merchants/limit.rs`) is exact and replicated instead, and has a fixed rate.

const SLOTS: usize = 10;
const SLOT_US: u64 = 100_000;
/// The burst that any merchant may use: (seconds of the rate, minimum number of charges).
const BURST: (f32, f32) = (0.25, 2.0);
/// What merchants below their fair share may borrow beyond the limit, in seconds of the rate.
const RESERVE_S: f32 = 0.5;

#[derive(Default)]
pub(super) struct Rate {
    per_second: f32,
    /// Whether only the window applies, and not the bucket.
    pub(super) allows_bursts: bool,
    /// The content of the leaky bucket, in charges.
    debt: f32,
    /// The charges of the last second.
    window: [u32; SLOTS],
    updated_at_us: u64,
}

impl Rate {
    /// A rate whose burst is spent.
    pub(super) fn spent(per_second: f32, now_us: u64) -> Self {
        Self { per_second, debt: per_second * BURST.0, updated_at_us: now_us, ..Self::default() }
    }

    pub(super) fn per_second(&self) -> f32 {
        self.per_second
    }

    pub(super) fn set(&mut self, per_second: f32, now_us: u64) {
        self.advance(now_us);
        self.per_second = per_second;
    }

    /// Shrinks the past charges with the rate, or they would block the channel for minutes.
    pub(super) fn lower(&mut self, factor: f32) {
        (self.per_second, self.debt) = (self.per_second * factor, self.debt * factor);
        self.window = self.window.map(|charges| (charges as f32 * factor) as u32);
    }

    /// Whether a charge fits. At the limit, `reserve` gets the rate, and returns the part of the
    /// reserve that the charge may use.
    pub(super) fn allows(&mut self, now_us: u64, reserve: impl FnOnce(f32) -> f32) -> bool {
        self.advance(now_us);
        let over_burst = self.debt + 1.0 - (self.per_second * BURST.0).max(BURST.1);
        let excess = over_burst.max(self.last_second() + 1.0 - self.per_second.max(1.0));
        excess <= 0.0 || excess <= self.per_second * RESERVE_S * reserve(self.per_second)
    }

    pub(super) fn take(&mut self, charges: u32, now_us: u64) {
        self.advance(now_us);
        // A payment's second and later attempts bypass this limit. The debt is capped so that they
        // cannot block new payments for long.
        let debt_max = if self.allows_bursts { 0.0 } else { self.per_second + BURST.1 };
        self.debt = (self.debt + charges as f32).min(debt_max);
        self.window[slot(self.updated_at_us / SLOT_US)] += charges;
    }

    /// The part of the rate that the last second has used.
    pub(super) fn usage(&mut self, now_us: u64) -> f32 {
        self.advance(now_us);
        self.last_second() / self.per_second.max(1.0)
    }

    fn last_second(&self) -> f32 {
        self.window.iter().sum::<u32>() as f32
    }

    fn advance(&mut self, now_us: u64) {
        let Some(elapsed_us) = now_us.checked_sub(self.updated_at_us) else { return };
        self.debt = (self.debt - self.per_second * elapsed_us as f32 / 1e6).max(0.0);
        for expired in (self.updated_at_us / SLOT_US + 1..=now_us / SLOT_US).take(SLOTS) {
            self.window[slot(expired)] = 0;
        }
        self.updated_at_us = now_us;
    }
}

fn slot(tick: u64) -> usize {
    (tick % SLOTS as u64) as usize
}
