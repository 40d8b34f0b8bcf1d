//! Waiting for a condition, or for a site's next sample of its status.

use std::cell::Cell;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::http;

/// A worker that takes no sample for this long is assumed to be stopped by its test.
const SAMPLE_WAIT_MAX: Duration = Duration::from_secs(5);

thread_local! {
    /// When the current wait began. Any status sample taken after that is fresh enough.
    static POLLING_SINCE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Waits for at most a minute, because the machine may be busy with other tests.
#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    wait_for(what, || holds().then_some(()));
}

/// As [`wait_until`], for a value.
#[track_caller]
pub fn wait_for<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let (started, mut pause) = (Instant::now(), Duration::from_millis(5));
    loop {
        let outer = POLLING_SINCE.replace(Some(started));
        let found = find();
        POLLING_SINCE.set(outer);
        if let Some(found) = found {
            return found;
        }
        assert!(started.elapsed() < Duration::from_secs(60), "not within a minute: {what}");
        std::thread::sleep(pause);
        // Polling takes CPU time from the other tests.
        pause = (pause * 5 / 4).min(Duration::from_millis(100));
    }
}

/// A status that the worker sampled after this call began.
pub(crate) fn fresh_status(address: &str) -> std::io::Result<Value> {
    let since = POLLING_SINCE.get().unwrap_or_else(Instant::now);
    loop {
        let waited = since.elapsed();
        let status: Value = serde_json::from_str(&http::get(address, "/status")?.body)?;
        let age = Duration::from_millis(status["sample_age_ms"].as_u64().unwrap_or(0));
        if age <= waited || waited >= SAMPLE_WAIT_MAX {
            return Ok(status);
        }
        std::thread::sleep(Duration::from_millis(40));
    }
}
