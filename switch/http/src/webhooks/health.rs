//! What became of a webhook's events: its counters, its messages for operators, and whether it is
//! stalled. Reads no clock.

use super::outcome::Outcome;
use crate::metrics::Counter;
use protocol::message::{DeliveryCause, DeliveryResult};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// A webhook is not stalled for this long after it took an event. So each such event ends the
/// condition of the alarm for longer than Prometheus needs to see that.
const AFTER_TAKEN: Duration = Duration::from_secs(20);
/// The sites offer an event again after at most its age and 15 s, and at most after 30 minutes
/// (docs/reference/quic-protocol.md, 8).
const REPEAT_MIN: Duration = Duration::from_secs(15);
const REPEAT_MAX: Duration = Duration::from_secs(30 * 60);
/// Time for that offer to arrive and fail, and for clocks that differ.
const SLACK: Duration = Duration::from_secs(20);
/// A failing webhook's changes of cause are logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A failure's result, HTTP status and cause.
type Symptom = (DeliveryResult, u16, Option<DeliveryCause>);

#[derive(Default)]
pub(super) struct Health {
    pub(super) taken: Counter,
    pub(super) not_taken: Counter,
    /// Events that found no room to wait.
    pub(super) deferred: Counter,
    pub(super) pauses: Counter,
    /// The last failure that was logged since a success.
    logged: Mutex<Option<(Symptom, Instant)>>,
    stall: Mutex<Stall>,
}

/// Whether events wait while none is taken.
///
/// An event that was not taken waits at the sites, and nobody tells the front when another front
/// delivers it or the sites give it up. So it counts as waiting until its next offer is overdue.
#[derive(Default)]
pub(super) struct Stall {
    /// Events wait at least until then, unless they are taken.
    waits_until: Option<Instant>,
    taken_at: Option<Instant>,
}

impl Stall {
    /// An event of this age is left to the sites.
    pub(super) fn left(&mut self, age: Duration, now: Instant) {
        self.waits(now + (age + REPEAT_MIN).min(REPEAT_MAX));
    }

    /// An event waits for its next turn at this time.
    pub(super) fn waits(&mut self, until: Instant) {
        self.waits_until = self.waits_until.max(Some(until + SLACK));
    }

    /// A new subscription begins, so the sites offer at once whatever still waits.
    pub(super) fn renew(&mut self, now: Instant) {
        self.waits_until = self.waits_until.min(Some(now + SLACK));
    }

    pub(super) fn taken(&mut self, now: Instant) {
        *self = Self { waits_until: None, taken_at: Some(now) };
    }

    pub(super) fn holds(&self, now: Instant) -> bool {
        self.waits_until.is_some_and(|until| now < until)
            && self.taken_at.is_none_or(|taken| now >= taken + AFTER_TAKEN)
    }
}

impl Health {
    pub(super) fn stall(&self) -> MutexGuard<'_, Stall> {
        self.stall.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The counters, by their labels.
    pub(super) fn results(&self) -> [(&'static str, u64); 3] {
        [("taken", &self.taken), ("not_taken", &self.not_taken), ("deferred", &self.deferred)]
            .map(|(result, count)| (result, count.value()))
    }

    pub(super) fn taken(&self, name: &str, now: Instant) {
        self.taken.add(1);
        self.stall().taken(now);
        if self.logged().take().is_some() {
            info!("webhook {name} is accepting events again");
        }
    }

    pub(super) fn not_taken(&self, name: &str, outcome: &Outcome, now: Instant) {
        self.not_taken.add(1);
        if self.should_log((outcome.attempt.result, outcome.attempt.status, outcome.cause), now) {
            warn!("webhook {name} delivery failed: {outcome}; will retry");
        }
    }

    fn should_log(&self, symptom: Symptom, now: Instant) -> bool {
        let mut logged = self.logged();
        let is_new = logged.is_none_or(|(last, at)| last != symptom && now >= at + LOG_INTERVAL);
        if is_new {
            *logged = Some((symptom, now));
        }
        is_new
    }

    fn logged(&self) -> MutexGuard<'_, Option<(Symptom, Instant)>> {
        self.logged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_stall_lasts_from_offer_to_offer_and_ends_when_no_more_come() {
        let (mut stall, start) = (Stall::default(), Instant::now());
        assert!(!stall.holds(start));
        let offers = [0, 15, 45, 105, 225, 465, 945, 1_905, 3_715];
        for second in 0..3_715 + 1_800 {
            if offers.contains(&second) {
                stall.left(second * SECOND, start + second * SECOND);
            }
            assert!(stall.holds(start + second * SECOND), "{second}");
        }
        assert!(!stall.holds(start + (3_715 + 1_800) * SECOND + SLACK));
        stall.renew(start);
        assert!(stall.holds(start) && !stall.holds(start + SLACK));
    }

    #[test]
    fn a_new_cause_is_logged_without_flooding() {
        let (health, start) = (Health::default(), Instant::now());
        let failures = [(0_u32, 500), (1, 401), (20, 500), (21, 401)];
        let logged = failures.map(|(second, status)| {
            health.should_log((DeliveryResult::Rejected, status, None), start + SECOND * second)
        });
        assert_eq!(logged, [true, false, false, true]);
    }

    #[test]
    fn a_webhook_that_takes_some_events_is_not_stalled() {
        let (mut stall, start) = (Stall::default(), Instant::now());
        stall.left(600 * SECOND, start);
        stall.taken(start);
        assert!(!stall.holds(start + AFTER_TAKEN), "nothing has failed since");
        stall.left(600 * SECOND, start + SECOND);
        assert!(!stall.holds(start + AFTER_TAKEN - SECOND));
        assert!(stall.holds(start + AFTER_TAKEN));
    }
}
