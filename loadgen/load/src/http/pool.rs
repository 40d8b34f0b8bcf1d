//! The generator's HTTP connections. Each request in flight holds one slot of the pool.
//!
//! An on-demand pool grows at once to the size that the request rate needs at the fastest response
//! time seen. Beyond that, it grows at a limited rate. Otherwise, every request that is due during
//! a stall would open a connection, and accepting those would prolong the stall. A request that
//! waits for a slot still counts its latency from its planned time.

use super::connection::Connection;
use crate::drive::{Options, Phase};
use loadgen_common::Failure;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::collections::VecDeque;
use std::time::Duration;

/// The maximum size of an on-demand pool. It is below the server's default `connections_max`, and
/// below half of Linux's ephemeral ports, beyond which connecting gets slow.
const ON_DEMAND_MAX: u64 = 12_000;
/// An on-demand pool gains a slot at this interval, so up to 1,000 requests a second never wait.
const GROW_EVERY: Duration = Duration::from_millis(1);
/// The number of slots that a pool may gain at once, after a pause in its growth.
const GROWTH_BURST: u32 = 256;
/// The pool's size as a multiple of rate times fastest response time, for slow providers.
const HEADROOM: f64 = 2.0;
/// While the server accepts no connections, all slots together try to connect at this interval.
pub(super) const RECONNECT_EVERY: Duration = Duration::from_millis(10);
/// Open files that the generator needs beside its connections.
const OTHER_FILES: u64 = 64;
/// Files that an on-demand pool leaves to a webhook receiver in this process.
const RECEIVER_FILES: u64 = 256;

/// A pooled connection, or `None` until a request opens it.
pub(super) type Slot = Option<Connection>;

pub(super) struct Pool {
    /// The idle slots, with the most recently used at the back.
    free: VecDeque<Slot>,
    size: usize,
    size_max: usize,
    is_fixed: bool,
    /// The time in the phase by which the growth so far would have happened without bursts.
    grown_until: Duration,
    /// The shortest time that a payment has taken.
    fastest: Option<Duration>,
    /// Requests per second.
    rate: f64,
    /// When a slot may next try to connect, if the last attempt has failed.
    reconnect_at: Option<Duration>,
}

/// Returns the number of connections for a phase, or `None` if they are opened on demand.
pub(crate) fn connections(phase: &Phase, options: &Options) -> Option<usize> {
    phase.closed_loop.or(options.grow_to.is_none().then_some(options.connections * options.streams))
}

impl Pool {
    pub(super) fn new(phase: &Phase, options: &Options) -> Result<Self, Failure> {
        let fixed = connections(phase, options);
        let size = fixed.unwrap_or_else(|| on_demand_max().min(options.in_flight_max));
        raise_file_limit(size as u64)?;
        Ok(Self::with_size(size, fixed.is_some(), phase.rate))
    }

    fn with_size(size_max: usize, is_fixed: bool, rate: f64) -> Self {
        let size = if is_fixed { size_max } else { 0 };
        let free = (0..size).map(|_| None).collect();
        let grown_until = Duration::ZERO;
        Self {
            free,
            size,
            size_max,
            is_fixed,
            grown_until,
            fastest: None,
            rate,
            reconnect_at: None,
        }
    }

    /// Takes a slot. A fixed pool rotates through them; an on-demand pool grows if none is idle.
    pub(super) fn take(&mut self, elapsed: impl FnOnce() -> Duration) -> Option<Slot> {
        let idle = if self.is_fixed { self.free.pop_front() } else { self.free.pop_back() };
        idle.or_else(|| self.grow(elapsed()).then_some(None))
    }

    fn grow(&mut self, now: Duration) -> bool {
        let needed = HEADROOM * self.rate * self.fastest.unwrap_or_default().as_secs_f64();
        let is_needed = (self.size as f64) < needed;
        let until = self.grown_until.max(now) + GROW_EVERY;
        if self.size == self.size_max || !is_needed && until > now + GROWTH_BURST * GROW_EVERY {
            return false;
        }
        if !is_needed {
            self.grown_until = until;
        }
        self.size += 1;
        true
    }

    /// Records the response time of a payment that the server has accepted.
    pub(super) fn record_payment(&mut self, latency: Duration) {
        self.fastest = Some(self.fastest.map_or(latency, |fastest| fastest.min(latency)));
    }

    /// Whether a slot may try to connect now. If so, it uses up the turn.
    pub(super) fn may_connect(&mut self, now: Duration) -> bool {
        match &mut self.reconnect_at {
            Some(at) if now < *at => return false,
            Some(at) => *at = now + RECONNECT_EVERY,
            None => {}
        }
        true
    }

    pub(super) fn record_connect(&mut self, has_succeeded: bool, now: Duration) {
        self.reconnect_at = (!has_succeeded).then(|| now + RECONNECT_EVERY);
    }

    pub(super) fn put(&mut self, slot: Slot) {
        self.free.push_back(slot);
    }

    pub(super) fn in_use(&self) -> usize {
        self.size - self.free.len()
    }
}

/// Returns the most connections to open on demand, within this process's hard limit of open files.
pub(super) fn on_demand_max() -> usize {
    let files = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    files.saturating_sub(OTHER_FILES + RECEIVER_FILES).clamp(32, ON_DEMAND_MAX) as usize
}

/// Raises the open file limit, so that the generator's own failures do not count as the server's.
pub(super) fn raise_file_limit(connections: u64) -> Result<(), Failure> {
    let (limit, needed) = (getrlimit(Resource::Nofile), connections + OTHER_FILES);
    let wanted = (needed + RECEIVER_FILES).min(limit.maximum.unwrap_or(u64::MAX)).max(needed);
    let current = limit.current.map(|current| current.max(wanted));
    setrlimit(Resource::Nofile, Rlimit { current, ..limit }).map_err(|_| {
        let text = format_args!("{connections} connections need `ulimit -Hn` of {needed} or more");
        Failure::environment(text)
    })?;
    // Grows the descriptor table now. Under load, each doubling would wait for an RCU grace period.
    drop(rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), wanted as i32 - 1));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(pool: &mut Pool, at_ms: u64) -> usize {
        std::iter::from_fn(|| pool.take(|| Duration::from_millis(at_ms))).count()
    }

    #[test]
    fn a_stall_opens_connections_at_a_limited_rate() {
        let pool = &mut Pool::with_size(700, false, 0.0);
        let taken = [0, 0, 100, 5_000, 9_000].map(|at_ms| take_all(pool, at_ms));
        assert_eq!((taken, pool.in_use()), ([256, 0, 100, 256, 88], 700));
    }

    #[test]
    fn a_slow_provider_gets_its_connections_at_once_but_a_growing_queue_gets_no_more() {
        let pool = &mut Pool::with_size(12_000, false, 8_000.0);
        take_all(pool, 0);
        for latency_ms in [250, 500] {
            pool.record_payment(Duration::from_millis(latency_ms));
            take_all(pool, 0);
            assert_eq!(pool.in_use(), 4_000);
        }
    }

    #[test]
    fn a_slot_whose_connection_was_closed_is_reused_at_once() {
        let pool = &mut Pool::with_size(700, false, 0.0);
        take_all(pool, 0);
        pool.put(None);
        assert_eq!(take_all(pool, 0), 1);
    }

    #[test]
    fn slots_take_turns_to_connect_to_a_server_that_is_down() {
        let (pool, ms) = (&mut Pool::with_size(700, false, 0.0), Duration::from_millis);
        pool.record_connect(false, ms(0));
        assert_eq!([5, 10, 10, 20].map(|at| pool.may_connect(ms(at))), [false, true, false, true]);
        pool.record_connect(true, ms(21));
        assert_eq!([21, 21].map(|at| pool.may_connect(ms(at))), [true, true]);
    }

    #[test]
    fn a_fixed_pool_has_all_its_slots_from_the_start() {
        assert_eq!(take_all(&mut Pool::with_size(700, true, 0.0), 0), 700);
    }
}
