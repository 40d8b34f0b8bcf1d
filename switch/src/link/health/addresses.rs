//! The health of a service's addresses: which one is in use, and whether any answers. Pure.

use std::time::Duration;
use tokio::time::Instant;

/// Consecutive failures after which the next address is used.
const FAILURES_MAX: u32 = 5;
/// Failed rounds of probes that confirm an outage. Accounts take turns, so one cannot cause it.
const PROBE_ROUNDS: u32 = 2;
/// Shortest and longest stay at a stand-by. It doubles whenever the first address fails again soon,
/// because one that answers probes may still fail payments.
const STAY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));
/// The first address has recovered for good when it was not left for this long.
const RECOVERED: Duration = Duration::from_secs(900);

/// Addresses by their place in `access`.
pub(in crate::link) struct Addresses {
    count: usize,
    current: usize,
    /// The current address has responded since it was chosen.
    has_responded: bool,
    /// Consecutive failures of the current address.
    failures: u32,
    /// Its consecutive responses that were overdue.
    overdue: u32,
    /// Addresses that were given up since the last answer.
    given_up: usize,
    /// Rounds of probes that have failed since all addresses did.
    failed_rounds: u32,
    /// When the first address was left last, and for how long at least.
    left: Option<(Instant, Duration)>,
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
            left: None,
        }
    }

    pub(in crate::link) fn current(&self) -> usize {
        self.current
    }

    /// Every address has failed in turn.
    pub(in crate::link) fn is_away(&self) -> bool {
        self.given_up >= self.count
    }

    /// Probes have confirmed that no address works.
    pub(in crate::link) fn is_down(&self) -> bool {
        self.failed_rounds >= PROBE_ROUNDS
    }

    /// A round of probes has ended.
    pub(in crate::link) fn probed_all(&mut self) {
        self.failed_rounds = self.failed_rounds.saturating_add(self.is_away().into());
    }

    pub(in crate::link) fn is_on_standby(&self) -> bool {
        self.current > 0 && self.has_responded
    }

    /// Whether the first address may be probed, in order to return to it.
    pub(in crate::link) fn may_return(&self, now: Instant) -> bool {
        self.current > 0 && self.left.is_none_or(|(since, stay)| now >= since + stay)
    }

    /// A request was answered.
    pub(in crate::link) fn worked(&mut self, at: usize) {
        if self.is_away() || at == self.current {
            self.choose(at);
        }
        self.given_up = 0;
    }

    /// Uses an address that has answered.
    pub(in crate::link) fn choose(&mut self, at: usize) {
        (self.current, self.failures, self.given_up) = (at, 0, 0);
        (self.has_responded, self.failed_rounds) = (true, 0);
    }

    /// A request failed. Those that were under way at another address count for nothing.
    pub(in crate::link) fn failed(&mut self, at: usize, now: Instant) {
        self.failures += u32::from(at == self.current);
        if self.failures >= FAILURES_MAX {
            self.give_up(now);
        }
    }

    /// Counts a response as timely or overdue. A slow address works, so this fails none.
    pub(in crate::link) fn timed(&mut self, at: usize, is_overdue: bool) {
        if at == self.current {
            self.overdue = if is_overdue { self.overdue.saturating_add(1) } else { 0 };
        }
    }

    /// The address to test, if the current one is slow.
    pub(in crate::link) fn alternative(&self) -> Option<usize> {
        Some(self.current + 1).filter(|next| *next < self.count && self.overdue >= FAILURES_MAX)
    }

    /// The alternative has responded in time.
    pub(in crate::link) fn prefer(&mut self, at: usize, now: Instant) {
        if self.alternative() == Some(at) {
            self.give_up(now);
            self.choose(at);
        }
    }

    /// Leaves the current address for the next.
    pub(in crate::link) fn give_up(&mut self, now: Instant) {
        if self.current == 0 && !self.is_away() {
            let recent = self.left.filter(|(since, _)| now < *since + RECOVERED);
            self.left = Some((now, recent.map_or(STAY.0, |(_, stay)| (stay * 2).min(STAY.1))));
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
        let at = addresses.current();
        (0..FAILURES_MAX).for_each(|_| addresses.failed(at, now));
    }

    #[test]
    fn answers_of_the_stand_by_do_not_excuse_the_first_address() {
        let (now, mut addresses) = (Instant::now(), Addresses::new(2));
        for _ in 0..FAILURES_MAX {
            assert_eq!(addresses.current(), 0);
            addresses.failed(0, now);
            addresses.worked(1);
        }
        assert!(addresses.is_on_standby());
        (0..100).for_each(|_| addresses.failed(0, now));
        addresses.worked(0);
        assert!(addresses.is_on_standby(), "late outcomes of the first address");
    }

    #[test]
    fn a_service_is_away_when_every_address_has_failed() {
        let (now, mut addresses) = (Instant::now(), Addresses::new(2));
        give_up(&mut addresses, now);
        assert!(!addresses.is_away());
        assert!(!addresses.is_on_standby(), "the stand-by has not responded");
        give_up(&mut addresses, now);
        assert!(addresses.is_away() && !addresses.is_on_standby());
        for is_down in [false, true] {
            addresses.probed_all();
            assert_eq!(addresses.is_down(), is_down);
        }
        addresses.worked(1);
        assert!(!addresses.is_down() && !addresses.is_away() && addresses.current() == 1);
    }

    #[test]
    fn a_slow_address_yields_only_to_a_tested_one_and_never_takes_the_provider_down() {
        let mut addresses = Addresses::new(2);
        (0..100).for_each(|at| addresses.timed(0, at % FAILURES_MAX > 0));
        assert_eq!(addresses.alternative(), None);
        (0..100).for_each(|_| addresses.timed(0, true));
        assert_eq!((addresses.current(), addresses.alternative()), (0, Some(1)));
        addresses.prefer(1, Instant::now());
        (0..100).for_each(|_| addresses.timed(1, true));
        assert!(addresses.is_on_standby() && !addresses.is_away());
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
        assert!(addresses.may_return(now + STAY.0));
    }
}
