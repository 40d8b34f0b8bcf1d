//! The phase of this process's long task, and how much of it is done. The code that does the work
//! reports here, and a command may show it. A running site never reads it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

static PHASE: Mutex<(&str, Unit)> = Mutex::new(("", Unit::None));
static COUNT: AtomicU64 = AtomicU64::new(0);

/// What a phase counts.
#[derive(Clone, Copy, Debug)]
pub enum Unit {
    /// Nothing.
    None,
    /// Bytes.
    Bytes,
    /// Things with this plural name.
    Items(&'static str),
}

/// Begins a phase, with a count of zero.
pub fn begin(phase: &'static str, unit: Unit) {
    *PHASE.lock().unwrap_or_else(PoisonError::into_inner) = (phase, unit);
    COUNT.store(0, Ordering::Relaxed);
}

/// Adds to the phase's count. This is cheap enough to call for each record.
#[inline]
pub fn add(count: usize) {
    COUNT.fetch_add(count as u64, Ordering::Relaxed);
}

/// Returns the phase, its unit and its count.
pub fn current() -> (&'static str, Unit, u64) {
    let (phase, unit) = *PHASE.lock().unwrap_or_else(PoisonError::into_inner);
    (phase, unit, COUNT.load(Ordering::Relaxed))
}
