//! Metrics of the books, set by the bookkeeper thread that writes them.

use super::histogram::Scale;
use super::page::exported;
use super::{Counter, Gauge, Histogram};
use crate::clock;
use std::sync::{Mutex, PoisonError};

/// The lag above which the books are behind. The alarm's condition uses the same value.
const BEHIND_MS: u64 = 30_000;

exported! {
    /// The metrics of the books. All are zero at a site that keeps none.
    pub struct BooksMetrics {
        /// 1 at a site that keeps books.
        pub enabled: Gauge,
        /// 1 if the books are paused because disk space is low.
        pub short_of_disk: Gauge => "books_short_of_disk",
        /// 1 if the books have payments that the log has lost.
        pub lost: Gauge => "books_lost",
        /// Shards whose books are being backfilled.
        pub filling: Gauge => "books_filling_shards",
        /// Everything that was final by this time is booked, Unix milliseconds, or 0 if unknown.
        pub as_of_ms: Gauge,
        /// When `as_of_ms` last advanced, or else when the site started, in monotonic microseconds.
        pub lags_since_us: Gauge,
        /// The age of `as_of_ms` at that time. It may exceed the monotonic clock's value.
        pub initial_lag_ms: Gauge,
        /// Records written to the books.
        pub records: Counter => "books_lines",
        /// Batches that the books had to reread from the log after falling behind.
        pub dropped: Counter => "books_dropped",
        /// Time from logging a record until reports include it.
        pub delay: Histogram => "books_delay_seconds" with(Scale::Time),
        /// Why the books have stopped.
        stopped: Mutex<Option<String>>,
    }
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
