//! Metrics of the books, set by the bookkeeper thread that writes them.

use super::{Counter, Gauge, Histogram};
use crate::clock;
use std::sync::{Mutex, PoisonError};

/// The lag above which the books are behind. The alarm's condition uses the same value.
const BEHIND_MS: u64 = 30_000;

/// The metrics of the books. All are zero at a site that keeps none.
#[derive(Default)]
pub struct BooksMetrics {
    /// 1 at a site that keeps books.
    pub enabled: Gauge,
    /// 1 while there is too little disk space to write the books.
    pub short_of_disk: Gauge,
    /// 1 while `lost/` holds records.
    pub lost: Gauge,
    /// Shards whose books need a backfill of records that the log no longer holds.
    pub filling: Gauge,
    /// Everything that was final by this time is booked, Unix milliseconds, or 0 if unknown.
    pub as_of_ms: Gauge,
    /// When `as_of_ms` last advanced, or else when the site started, in monotonic microseconds.
    pub lags_since_us: Gauge,
    /// The age of `as_of_ms` at that time. It may exceed the monotonic clock's value.
    pub initial_lag_ms: Gauge,
    /// Records booked.
    pub records: Counter,
    /// Deliveries of blocks that the queue dropped, so that the bookkeeper reread the log.
    pub dropped: Counter,
    /// The time from a block's timestamp until queries return its records.
    pub delay: Histogram,
    stopped: Mutex<Option<String>>,
}

impl BooksMetrics {
    /// Why the books have stopped, if they have.
    pub fn stopped(&self) -> Option<String> {
        self.stopped.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets [`Self::stopped`].
    pub fn set_stopped(&self, why: Option<String>) {
        *self.stopped.lock().unwrap_or_else(PoisonError::into_inner) = why;
    }

    /// The age of [`Self::as_of_ms`]. It grows by itself while the bookkeeper is stalled.
    pub fn lag_ms(&self) -> u64 {
        let since_ms = clock::mono_us().saturating_sub(self.lags_since_us.value()) / 1000;
        self.enabled.value() * (self.initial_lag_ms.value() + since_ms)
    }

    /// Whether the lag is more than a busy site explains.
    pub fn is_behind(&self) -> bool {
        self.lag_ms() > BEHIND_MS
    }
}
