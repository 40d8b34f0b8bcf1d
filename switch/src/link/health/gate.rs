//! A health gate that makes a service the last choice of a route for an account's new charges.
//!
//! The gate closes for a while if the service keeps failing. It refuses nothing, because only this
//! service can charge its payers' codes. Queries, reversals and refunds bypass the gate. Pure.

use std::time::Duration;
use tokio::time::Instant;

/// Consecutive failures that close the gate.
const FAILURES_MAX: u32 = 5;
/// Shortest and longest pause; each that follows another is twice as long.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// An observation of the service's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::link) enum Sign {
    /// A verified answer.
    Answered,
    /// No answer, or one that says nothing.
    Failed,
}

/// The gate of one account. While it is closed, the service is the last choice.
#[derive(Default, PartialEq)]
pub(in crate::link) struct Gate {
    failures: u32,
    pause: Duration,
    closed_until: Option<Instant>,
}

impl Gate {
    /// Until when it is closed; `None`: it is open.
    pub(in crate::link) fn closed_until(&self, now: Instant) -> Option<Instant> {
        self.closed_until.filter(|until| now < *until)
    }

    pub(in crate::link) fn sees(&mut self, sign: Sign, now: Instant) {
        if sign == Sign::Answered {
            *self = Self::default();
            return;
        }
        self.failures += 1;
        if self.failures >= FAILURES_MAX && self.closed_until(now).is_none() {
            self.pause = (self.pause * 2).clamp(PAUSE.0, PAUSE.1);
            self.closed_until = Some(now + self.pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_closes_for_failures_and_opens_for_an_answer() {
        let (now, mut gate) = (Instant::now(), Gate::default());
        let closed = |gate: &Gate, ms| gate.closed_until(now + Duration::from_millis(ms)).is_some();
        (1..FAILURES_MAX).for_each(|_| gate.sees(Sign::Failed, now));
        assert!(!closed(&gate, 0));
        gate.sees(Sign::Failed, now);
        assert!(closed(&gate, 999) && !closed(&gate, 1_000));
        let mut at = now;
        for seconds in [2, 4, 8, 16, 32, 60, 60] {
            at = gate.closed_until(at).map_or(at, |until| until);
            gate.sees(Sign::Failed, at);
            assert_eq!(gate.closed_until(at), Some(at + Duration::from_secs(seconds)));
        }
        gate.sees(Sign::Answered, at);
        assert_eq!(gate.closed_until(at), None);
        (0..FAILURES_MAX).for_each(|_| gate.sees(Sign::Failed, at));
        assert_eq!(gate.closed_until(at), Some(at + PAUSE.0), "all was well in between");
    }
}
