//! A webhook's health: its counters, its log messages, and whether it is stalled. Reads no clock.

use super::outcome::Outcome;
use crate::metrics::Counter;
use protocol::message::{DeliveryCause, DeliveryResult};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// How long after a delivery a webhook does not count as stalled. This is long enough for
/// Prometheus to see that the alarm's condition has ended.
const AFTER_DELIVERY: Duration = Duration::from_secs(20);
/// The sites offer an event again within its age plus 15 s, and always within 30 minutes
/// (docs/reference/quic-protocol.md, 8).
const REPEAT_MIN: Duration = Duration::from_secs(15);
const REPEAT_MAX: Duration = Duration::from_secs(30 * 60);
/// The extra time for that retry to arrive and fail, and for clock skew.
const SLACK: Duration = Duration::from_secs(20);
/// A failing webhook's changes of cause are logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A failure's result, HTTP status and cause.
type Symptom = (DeliveryResult, u16, Option<DeliveryCause>);

#[derive(Default)]
pub(super) struct Health {
    pub(super) delivered: Counter,
    pub(super) failed: Counter,
    /// The events that found their queue full.
    pub(super) deferred: Counter,
    pub(super) pauses: Counter,
    /// The last failure that was logged since a success.
    logged: Mutex<Option<(Symptom, Instant)>>,
    stall: Mutex<Stall>,
}

/// Detects a stall: events are waiting, and none is delivered.
///
/// An undelivered event waits at the sites, and this server is not told if another server delivers
/// it or the sites give up. So it counts as waiting until its next retry is overdue.
#[derive(Default)]
pub(super) struct Stall {
    /// The time until which events count as waiting, unless one is delivered.
    waits_until: Option<Instant>,
    delivered_at: Option<Instant>,
}

impl Stall {
    /// Records that an event of this age is left for the sites to retry.
    pub(super) fn expect_retry(&mut self, age: Duration, now: Instant) {
        self.extend_to(now + (age + REPEAT_MIN).min(REPEAT_MAX));
    }

    /// Records that an event waits until this time.
    pub(super) fn extend_to(&mut self, until: Instant) {
        self.waits_until = self.waits_until.max(Some(until + SLACK));
    }

    /// Records a new subscription, after which the sites offer all waiting events at once.
    pub(super) fn renew(&mut self, now: Instant) {
        self.waits_until = self.waits_until.min(Some(now + SLACK));
    }

    pub(super) fn on_delivered(&mut self, now: Instant) {
        *self = Self { waits_until: None, delivered_at: Some(now) };
    }

    pub(super) fn is_active(&self, now: Instant) -> bool {
        self.waits_until.is_some_and(|until| now < until)
            && self.delivered_at.is_none_or(|at| now >= at + AFTER_DELIVERY)
    }
}

impl Health {
    pub(super) fn stall(&self) -> MutexGuard<'_, Stall> {
        self.stall.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The counters, by their labels.
    pub(super) fn results(&self) -> [(&'static str, u64); 3] {
        [("taken", &self.delivered), ("not_taken", &self.failed), ("deferred", &self.deferred)]
            .map(|(result, count)| (result, count.value()))
    }

    pub(super) fn on_delivered(&self, name: &str, now: Instant) {
        self.delivered.add(1);
        self.stall().on_delivered(now);
        if self.logged().take().is_some() {
            info!("webhook {name} is accepting events again");
        }
    }

    pub(super) fn on_failed(&self, name: &str, outcome: &Outcome, now: Instant) {
        self.failed.add(1);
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
    fn a_stall_lasts_between_retries_and_ends_when_they_stop() {
        let (mut stall, start) = (Stall::default(), Instant::now());
        assert!(!stall.is_active(start));
        let offers = [0, 15, 45, 105, 225, 465, 945, 1_905, 3_715];
        for second in 0..3_715 + 1_800 {
            if offers.contains(&second) {
                stall.expect_retry(second * SECOND, start + second * SECOND);
            }
            assert!(stall.is_active(start + second * SECOND), "{second}");
        }
        assert!(!stall.is_active(start + (3_715 + 1_800) * SECOND + SLACK));
        stall.renew(start);
        assert!(stall.is_active(start) && !stall.is_active(start + SLACK));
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
    fn a_webhook_that_accepts_some_events_is_not_stalled() {
        let (mut stall, start) = (Stall::default(), Instant::now());
        stall.expect_retry(600 * SECOND, start);
        stall.on_delivered(start);
        assert!(!stall.is_active(start + AFTER_DELIVERY), "nothing has failed since");
        stall.expect_retry(600 * SECOND, start + SECOND);
        assert!(!stall.is_active(start + AFTER_DELIVERY - SECOND));
        assert!(stall.is_active(start + AFTER_DELIVERY));
    }
}
