//! The health of a provider's addresses: which one is in use, and whether any responds. No I/O.

use std::time::Duration;
use tokio::time::Instant;

/// Consecutive failures after which the next address is used.
const FAILURES_MAX: u32 = 5;
/// The number of failed rounds of probes that confirm an outage. Rounds use the accounts in turn,
/// so one broken account does not look like an outage.
const PROBE_ROUNDS: u32 = 2;
/// The minimum and maximum time on a stand-by address. It doubles whenever the first address soon
/// fails again, because an address that responds to probes may still fail payments.
const STANDBY_TIME: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));
/// The time without a failover after which the first address counts as fully recovered.
const RECOVERED: Duration = Duration::from_secs(900);

/// The state of a provider's addresses, which are identified by their index in `access`.
pub(in crate::link) struct Addresses {
    count: usize,
    current: usize,
    /// Whether the current address has responded since it was chosen.
    has_responded: bool,
    /// Consecutive failures of the current address.
    failures: u32,
    /// Consecutive overdue responses from the current address.
    overdue: u32,
    /// The number of addresses that were given up since the last response.
    given_up: usize,
    /// Rounds of probes that have failed since the provider became unreachable.
    failed_rounds: u32,
    /// When the link last left the first address, and the minimum time before it returns.
    left_primary: Option<(Instant, Duration)>,
}

impl Addresses {
    pub(in crate::link) fn new(count: usize) -> Self {
        Self {
            count,
            current: 0,
            has_responded: false,
            failures: 0,
            overdue: 0,
            given_up: 0,
            failed_rounds: 0,
            left_primary: None,
        }
    }

    pub(in crate::link) fn current(&self) -> usize {
        self.current
    }

    /// Whether every address has failed in turn. Probes may not have confirmed it yet.
    pub(in crate::link) fn is_unreachable(&self) -> bool {
        self.given_up >= self.count
    }

    /// Whether probes have confirmed that no address works.
    pub(in crate::link) fn is_down(&self) -> bool {
        self.failed_rounds >= PROBE_ROUNDS
    }

    pub(in crate::link) fn end_probe_round(&mut self) {
        self.failed_rounds = self.failed_rounds.saturating_add(self.is_unreachable().into());
    }

    pub(in crate::link) fn is_on_standby(&self) -> bool {
        self.current > 0 && self.has_responded
    }

    /// Whether the first address may be probed, in order to return to it.
    pub(in crate::link) fn may_return(&self, now: Instant) -> bool {
        self.current > 0 && self.left_primary.is_none_or(|(since, stay)| now >= since + stay)
    }

    /// Records a response from the address with this index.
    pub(in crate::link) fn on_success(&mut self, index: usize) {
        if self.is_unreachable() || index == self.current {
            self.choose(index);
        }
        self.given_up = 0;
    }

    /// Switches to an address that has responded.
    pub(in crate::link) fn choose(&mut self, index: usize) {
        (self.current, self.failures, self.given_up) = (index, 0, 0);
        (self.has_responded, self.failed_rounds) = (true, 0);
    }

    /// Records a failed request, unless it was sent to an address other than the current one.
    pub(in crate::link) fn on_failure(&mut self, index: usize, now: Instant) {
        self.failures += u32::from(index == self.current);
        if self.failures >= FAILURES_MAX {
            self.give_up(now);
        }
    }

    /// Counts a response as timely or overdue. An overdue response is not a failure.
    pub(in crate::link) fn record_timing(&mut self, index: usize, is_overdue: bool) {
        if index == self.current {
            self.overdue = if is_overdue { self.overdue.saturating_add(1) } else { 0 };
        }
    }

    /// Returns the address to test, if the current one is slow.
    pub(in crate::link) fn alternative(&self) -> Option<usize> {
        Some(self.current + 1).filter(|next| *next < self.count && self.overdue >= FAILURES_MAX)
    }

    /// Switches to the alternative address, which has responded in time.
    pub(in crate::link) fn prefer(&mut self, index: usize, now: Instant) {
        if self.alternative() == Some(index) {
            self.give_up(now);
            self.choose(index);
        }
    }

    /// Leaves the current address for the next.
    pub(in crate::link) fn give_up(&mut self, now: Instant) {
        if self.current == 0 && !self.is_unreachable() {
            let recent = self.left_primary.filter(|(since, _)| now < *since + RECOVERED);
            self.left_primary = Some((
                now,
                recent.map_or(STANDBY_TIME.0, |(_, stay)| (stay * 2).min(STANDBY_TIME.1)),
            ));
        }
        (self.current, self.failures) = ((self.current + 1) % self.count, 0);
        (self.has_responded, self.overdue) = (false, 0);
        self.given_up = (self.given_up + 1).min(self.count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn give_up(addresses: &mut Addresses, now: Instant) {
        let index = addresses.current();
        (0..FAILURES_MAX).for_each(|_| addresses.on_failure(index, now));
    }

    #[test]
    fn standby_responses_do_not_reset_the_failures_of_the_first_address() {
        let (now, mut addresses) = (Instant::now(), Addresses::new(2));
        for _ in 0..FAILURES_MAX {
            assert_eq!(addresses.current(), 0);
            addresses.on_failure(0, now);
            addresses.on_success(1);
        }
        assert!(addresses.is_on_standby());
        (0..100).for_each(|_| addresses.on_failure(0, now));
        addresses.on_success(0);
        assert!(addresses.is_on_standby(), "late outcomes of the first address");
    }

    #[test]
    fn a_provider_is_unreachable_when_every_address_has_failed() {
        let (now, mut addresses) = (Instant::now(), Addresses::new(2));
        give_up(&mut addresses, now);
        assert!(!addresses.is_unreachable());
        assert!(!addresses.is_on_standby(), "the stand-by has not responded");
        give_up(&mut addresses, now);
        assert!(addresses.is_unreachable() && !addresses.is_on_standby());
        for is_down in [false, true] {
            addresses.end_probe_round();
            assert_eq!(addresses.is_down(), is_down);
        }
        addresses.on_success(1);
        assert!(!addresses.is_down() && !addresses.is_unreachable() && addresses.current() == 1);
    }

    #[test]
    fn a_slow_address_yields_only_to_a_tested_one_and_never_takes_the_provider_down() {
        let mut addresses = Addresses::new(2);
        (0..100).for_each(|index| addresses.record_timing(0, index % FAILURES_MAX > 0));
        assert_eq!(addresses.alternative(), None);
        (0..100).for_each(|_| addresses.record_timing(0, true));
        assert_eq!((addresses.current(), addresses.alternative()), (0, Some(1)));
        addresses.prefer(1, Instant::now());
        (0..100).for_each(|_| addresses.record_timing(1, true));
        assert!(addresses.is_on_standby() && !addresses.is_unreachable());
    }

    #[test]
    fn a_first_address_that_fails_again_is_left_for_longer() {
        let (mut now, mut addresses) = (Instant::now(), Addresses::new(2));
        for seconds in [2, 4, 8, 16, 32, 64, 128, 256, 300, 300] {
            give_up(&mut addresses, now);
            now += Duration::from_secs(seconds);
            assert!(!addresses.may_return(now - Duration::from_millis(1)));
            assert!(addresses.may_return(now));
            addresses.choose(0);
        }
        now += RECOVERED;
        give_up(&mut addresses, now);
        assert!(addresses.may_return(now + STANDBY_TIME.0));
    }
}
