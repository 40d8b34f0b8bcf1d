//! Metrics of the reconciliation of providers' bills at this site.

use super::page::{Series, exported, gauge};
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use std::sync::{Mutex, PoisonError};

exported! {
    /// The days whose bills need an operator's attention.
    pub struct BillMetrics {
        /// Bills with differences that nobody has accepted.
        pub differing: DaysGauge => "bills_differing_days",
        /// Bills not reconciled within 24 hours.
        pub overdue: DaysGauge => "bills_overdue_days",
    }
}

/// A count of days over all accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Days {
    /// The number of days.
    pub count: u64,
    /// A description of the first day that was added.
    pub first: String,
}

impl Days {
    /// Adds days; `name` names the first of them.
    pub fn add(&mut self, count: u64, name: impl FnOnce() -> String) {
        if self.count == 0 {
            self.first = name();
        }
        self.count += count;
    }
}

impl fmt::Display for Days {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            0 | 1 => f.write_str(&self.first),
            count => write!(f, "{}, and {} more", self.first, count - 1),
        }
    }
}

/// [`Days`] that threads share.
#[derive(Default)]
pub struct DaysGauge(Mutex<Days>);

impl DaysGauge {
    /// Sets the value.
    pub fn set(&self, days: Days) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = days;
    }

    /// The value.
    pub fn value(&self) -> Days {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn series(&self) -> Series<ConstGauge<u64>> {
        gauge(self.value().count)
    }
}
