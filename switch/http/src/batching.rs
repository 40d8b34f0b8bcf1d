//! Batches a busy thread's requests, so that they share wake-ups, packets and log writes.
//!
//! A wake-up for three payments costs the site's threads nearly as much as one for thirty. So a
//! *busy* thread wakes at most every 2 ms, which delays a request and its response by 1 ms each on
//! average. A thread is busy if, in the last 10 ms, it got
//! - at least 40 requests, which is 4,000 a second; and
//! - no more requests than it has connections. Otherwise its callers send each request as soon as
//!   they have the last response, and a delay would lower their rate.

use std::cell::RefCell;
use std::time::{Duration, Instant};

const WAKE_EVERY: Duration = Duration::from_millis(2);
const WINDOW: Duration = Duration::from_millis(10);
const REQUESTS_MIN: f32 = 40.0;

thread_local! {
    static THREAD: RefCell<Batching> = RefCell::new(Batching::new(Instant::now()));
}

/// Counts a connection of the current thread, until it is dropped.
pub(super) struct Connection(());

impl Connection {
    pub(super) fn new() -> Self {
        THREAD.with_borrow_mut(|it| it.connections += 1);
        Self(())
    }

    pub(super) fn count_request(&self) {
        THREAD.with_borrow_mut(|it| it.requests = it.requests.saturating_add(1));
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // A runtime that ends may drop its tasks on another thread.
        THREAD.with_borrow_mut(|it| it.connections = it.connections.saturating_sub(1));
    }
}

/// Sleeps if the thread is busy. Call it whenever the thread is about to wait for its sockets.
pub(super) fn pause() {
    let pause = THREAD.with_borrow_mut(|it| it.pause(Instant::now()));
    if !pause.is_zero() {
        std::thread::sleep(pause);
    }
}

struct Batching {
    connections: u32,
    /// The requests received since `window_start`.
    requests: u32,
    window_start: Instant,
    is_busy: bool,
    /// The end of the last pause.
    woken: Instant,
}

impl Batching {
    fn new(now: Instant) -> Self {
        Self { connections: 0, requests: 0, window_start: now, is_busy: false, woken: now }
    }

    fn pause(&mut self, now: Instant) -> Duration {
        let windows = (now - self.window_start).div_duration_f32(WINDOW);
        if windows >= 1.0 {
            let requests = std::mem::take(&mut self.requests) as f32 / windows;
            self.is_busy = (REQUESTS_MIN..=self.connections as f32).contains(&requests);
            self.window_start = now;
        }
        self.woken = if self.is_busy { now.max(self.woken + WAKE_EVERY) } else { now };
        self.woken - now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST_COST: Duration = Duration::from_micros(40);

    struct Thread {
        batching: Batching,
        now: Instant,
    }

    impl Thread {
        fn new(connections: u32) -> Self {
            let now = Instant::now();
            Self { batching: Batching { connections, ..Batching::new(now) }, now }
        }

        /// Serves evenly spaced requests for a second. Returns its wake-ups, and the longest pause.
        fn run(&mut self, rate: u32) -> (u32, Duration) {
            let (start, mut wake_ups, mut longest) = (self.now, 0, Duration::ZERO);
            for arrival in (1..=rate).map(|index| start + Duration::from_secs(index.into()) / rate)
            {
                if arrival > self.now {
                    let pause = self.batching.pause(self.now);
                    (wake_ups, longest) = (wake_ups + 1, longest.max(pause));
                    self.now = arrival.max(self.now + pause);
                }
                self.batching.requests += 1;
                self.now += REQUEST_COST;
            }
            (wake_ups, longest)
        }
    }

    #[test]
    fn a_busy_thread_wakes_every_two_milliseconds_until_its_load_falls() {
        let mut thread = Thread::new(200);
        let (wake_ups, longest) = thread.run(8_000);
        assert!((500..600).contains(&wake_ups) && longest <= WAKE_EVERY, "{wake_ups} {longest:?}");
        thread.run(3_000);
        assert_eq!(thread.run(3_000), (3_000, Duration::ZERO));
    }

    #[test]
    fn callers_that_use_all_their_connections_are_not_delayed() {
        assert_eq!(Thread::new(64).run(8_000), (8_000, Duration::ZERO));
    }
}
