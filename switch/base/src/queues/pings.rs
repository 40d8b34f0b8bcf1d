//! The worker's requests for pings on peers' liveness connections, as bit sets of site IDs.
//!
//! The threads at both ends do no other work, so a ping returns promptly from a busy site, but not
//! from one that is frozen or cut off. Its round trip is the peer's `probe_us`.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default)]
pub struct Pings {
    pub wanted: AtomicU64,
    pub returned: AtomicU64,
    pub wake: tokio::sync::Notify,
}

impl Pings {
    pub fn request(&self, site: u64) {
        self.wanted.fetch_or(1 << site, Ordering::Relaxed);
        self.wake.notify_one();
    }
}
