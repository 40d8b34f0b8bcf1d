//! Models a provider's fixed number of workers, with an unbounded queue in front of them.
//!
//! A request stays queued when its caller disconnects. The queue keeps the requests' order, so a
//! simulator can decide each response on arrival, and delay it.

use crate::faults::Injected;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

/// The time at which each busy worker becomes free.
#[derive(Default)]
pub(crate) struct Workers(BinaryHeap<Reverse<Instant>>);

impl Workers {
    /// How long a new request would wait for one of `count` workers.
    pub(crate) fn wait(&self, count: Option<u32>, now: Instant) -> Duration {
        let next = self.0.peek().filter(|_| count.is_some_and(|it| self.0.len() >= it as usize));
        next.map_or(Duration::ZERO, |free| free.0.saturating_duration_since(now))
    }

    /// Occupies a worker for a request's delay, and adds the wait for that worker to the delay.
    pub(crate) fn serve(
        &mut self,
        count: Option<u32>,
        injected: Injected,
        now: Instant,
    ) -> Injected {
        let Some(count) = count.filter(|_| !injected.request_lost) else { return injected };
        let mut start = now;
        while self.0.len() >= count as usize
            && let Some(Reverse(free)) = self.0.pop()
        {
            start = start.max(free);
        }
        let done = start + Duration::from_nanos(injected.delay_ns);
        self.0.push(Reverse(done));
        Injected { delay_ns: (done - now).as_nanos() as u64, ..injected }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_wait_behind_all_that_have_arrived() {
        let (mut workers, start) = (Workers::default(), Instant::now());
        let usual = Injected { delay_ns: 400, ..Injected::NONE };
        let abandoned = Injected { reply_lost: true, ..usual };
        let lost = Injected { request_lost: true, ..usual };
        let arrivals =
            [(0, usual), (0, abandoned), (0, lost), (0, usual), (100, usual), (900, usual)];
        let delays = arrivals.map(|(at, injected)| {
            workers.serve(Some(2), injected, start + Duration::from_nanos(at)).delay_ns
        });
        assert_eq!(delays, [400, 400, 400, 800, 700, 400]);
        assert_eq!([Some(2), None].map(|it| workers.wait(it, start).as_nanos()), [800, 0]);
    }
}
