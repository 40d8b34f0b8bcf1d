//! Probes a provider that gets no traffic, so that the cluster knows whether this site could lead.
//!
//! A site that cannot reach the provider hands its shards to other sites, six seconds after the
//! first probe without a response. Until a response arrives, a new probe starts every second, even
//! while others are outstanding. So shards move only if several probes in a row are lost.
//!
//! An overloaded provider still processes abandoned probes, so the probes of all sites together
//! could keep it overloaded. Probes are therefore rarer in two cases:
//! - After a slow response, the next probe gets up to 2.5 s before another one starts.
//! - While probes time out ("hang"), one address is probed every four seconds. All sites align
//!   these probes to the wall clock, because a site that noticed the recovery much sooner than the
//!   others would take over their shards.

use super::http::{LinkThread, host_time};
use super::transport::ConnectionSlot;
use crate::clock;
use crate::metrics::contact::SILENT_US;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const CHECK_EVERY: Duration = Duration::from_millis(200);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The longest pause after a slow response. A longer one would let one lost probe move shards.
const RETRY_AFTER_MAX: Duration = Duration::from_millis(2_500);
/// The seconds between probes that hang.
const HANG_PERIOD_S: u64 = 4;

/// The state that a link's probes share.
#[derive(Default)]
struct ProbeState {
    idle_slots: RefCell<Vec<ConnectionSlot>>,
    has_failed: Cell<bool>,
    /// Whether the last completed probe timed out.
    hangs: Cell<bool>,
    /// The duration of the last completed probe, or zero if it failed.
    latency: Cell<Duration>,
}

impl ProbeState {
    /// Whether a probe may follow one that began at `last_s`. Times are Unix seconds.
    fn may_follow(&self, last_s: u64, now_s: u64) -> bool {
        !self.hangs.get() || last_s / HANG_PERIOD_S != now_s / HANG_PERIOD_S
    }

    /// Returns the time from the start of a probe until the next one may start.
    fn pause(&self) -> Duration {
        (self.latency.get() * 5 / 4).clamp(RETRY_AFTER, RETRY_AFTER_MAX)
    }

    /// Returns the indexes, modulo `count`, of the addresses that a probe tries in turn.
    fn addresses(&self, current: usize, count: usize, now_s: u64) -> Range<usize> {
        let by_clock = (now_s / HANG_PERIOD_S % count as u64) as usize;
        if self.hangs.get() { by_clock..by_clock + 1 } else { current..current + count }
    }
}

impl LinkThread {
    pub(super) async fn probe_when_idle(self: Rc<Self>) {
        let (contact, probing) = (&self.settings.state.contact, Rc::<ProbeState>::default());
        let (mut round, mut last_s) = (0, 0);
        loop {
            // `watch_addresses` already probes an unreachable provider, but one probe at a time.
            // With a long reply timeout, a hanging probe there would delay noticing the recovery,
            // so probe here too.
            let is_unreachable = self.addresses.borrow().is_unreachable();
            let is_due = match is_unreachable {
                true => self.settings.overdue < self.settings.reply_timeout,
                false => contact.needs_probe(clock::mono_us()),
            };
            probing.hangs.update(|hangs| hangs && is_due);
            let now_s = host_time().seconds();
            let begins = is_due && probing.may_follow(last_s, now_s);
            if begins {
                tokio::task::spawn_local(Rc::clone(&self).probe_once(Rc::clone(&probing), round));
                (round, last_s) = (round + 1, now_s);
            }
            sleep(if begins { probing.pause() } else { CHECK_EVERY }).await;
        }
    }

    async fn probe_once(self: Rc<Self>, probing: Rc<ProbeState>, round: usize) {
        let mut slot = probing
            .idle_slots
            .borrow_mut()
            .pop()
            .unwrap_or_else(|| ConnectionSlot::new(&self.settings));
        let current = self.addresses.borrow().current();
        let responder = self.first_to_respond(&probing, current, round, &mut slot).await;
        probing.idle_slots.borrow_mut().push(slot);
        let had_failed = probing.has_failed.replace(responder != Some(current));
        // A successful probe only cancels out failed probes: an address may respond to probes and
        // still fail payments.
        if let Some(index) =
            responder.filter(|_| had_failed || self.addresses.borrow().is_unreachable())
        {
            self.record_outcome(index, Ok(()));
        }
    }

    async fn first_to_respond(
        &self,
        probing: &ProbeState,
        current: usize,
        round: usize,
        slot: &mut ConnectionSlot,
    ) -> Option<usize> {
        let count = self.settings.access.len();
        for index in
            probing.addresses(current, count, host_time().seconds()).map(|index| index % count)
        {
            let (probe, start) = (self.probe_address(index, round, slot), Instant::now());
            let result = timeout(Duration::from_micros(SILENT_US), probe).await;
            probing.hangs.set(result.is_err());
            probing.latency.set(if result == Ok(true) { start.elapsed() } else { Duration::ZERO });
            match result {
                Ok(true) => return Some(index),
                Ok(false) => {}
                Err(_) => slot.abandon(index),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_that_hang_are_rare_and_at_the_same_times_everywhere() {
        let probing = ProbeState::default();
        let times = |first_s: u64| {
            let next = |last_s: &u64| (last_s + 1..112).find(|it| probing.may_follow(*last_s, *it));
            Vec::from_iter(std::iter::successors(Some(first_s), next).skip(1))
        };
        assert_eq!(times(101).len(), 10);
        probing.hangs.set(true);
        assert_eq!([times(101), times(103)], [[104, 108]; 2]);
    }

    #[test]
    fn probes_that_hang_try_one_address_each_and_the_same_one_everywhere() {
        let probing = ProbeState::default();
        assert_eq!(probing.addresses(1, 2, 104), 1..3);
        probing.hangs.set(true);
        for current in 0..2 {
            assert_eq!([104, 108].map(|now_s| probing.addresses(current, 2, now_s)), [0..1, 1..2]);
        }
    }

    #[test]
    fn a_slow_provider_gets_one_probe_at_a_time() {
        let pause_ms = |latency_ms| {
            let latency = Duration::from_millis(latency_ms).into();
            ProbeState { latency, ..ProbeState::default() }.pause().as_millis()
        };
        assert_eq!([300, 1_600, 4_000].map(pause_ms), [1_000, 2_000, 2_500]);
    }
}
