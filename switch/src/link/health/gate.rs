//! A health gate that makes a service the last choice of a route for an account's new charges.
//!
//! The gate closes for a while if the service fails, delays charges or asks for a pause. It refuses
//! nothing, because only this service can charge its payers' codes. Queries, reversals and refunds
//! bypass the gate. Pure.

use std::time::Duration;
use tokio::time::Instant;

/// Consecutive failures that close the gate.
const FAILURES_MAX: u32 = 5;
/// The gate closes if a new charge waits longer than this for a connection.
pub(in crate::link) const WAITED_MAX: Duration = Duration::from_millis(100);
/// Shortest and longest pause; each that follows another is twice as long.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// An observation of the service's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::link) enum Sign {
    /// A verified answer.
    Answered,
    /// No answer, or one that says nothing.
    Failed,
    /// A new charge waited too long.
    Waited,
    /// The service asks for a pause.
    Slow,
}

/// The gate of one account. While it is closed, the service is the last choice.
#[derive(Default, PartialEq)]
pub(in crate::link) struct Gate {
    failures: u32,
    pause: Duration,
    closed_until: Option<Instant>,
    /// The service wants the pause: an answer does not end it.
    wanted: bool,
}

impl Gate {
    /// Until when it is closed; `None`: it is open.
    pub(in crate::link) fn closed_until(&self, now: Instant) -> Option<Instant> {
        self.closed_until.filter(|until| now < *until)
    }

    pub(in crate::link) fn sees(&mut self, sign: Sign, now: Instant) {
        let is_closed = self.closed_until(now).is_some();
        match sign {
            Sign::Answered => {
                self.failures = 0;
                if !(is_closed && self.wanted) {
                    *self = Self::default();
                }
                return;
            }
            Sign::Failed => {
                self.failures += 1;
                if self.failures < FAILURES_MAX {
                    return;
                }
            }
            Sign::Waited | Sign::Slow => {}
        }
        self.wanted = sign == Sign::Slow || is_closed && self.wanted;
        if !is_closed {
            self.pause = (self.pause * 2).clamp(PAUSE.0, PAUSE.1);
            self.closed_until = Some(now + self.pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_closes_for_failures_waits_and_pauses_and_opens_for_an_answer() {
        let (now, mut gate) = (Instant::now(), Gate::default());
        let closed = |gate: &Gate, ms| gate.closed_until(now + Duration::from_millis(ms)).is_some();
        (1..FAILURES_MAX).for_each(|_| gate.sees(Sign::Failed, now));
        assert!(!closed(&gate, 0));
        gate.sees(Sign::Failed, now);
        assert!(closed(&gate, 999) && !closed(&gate, 1_000));
        gate.sees(Sign::Answered, now);
        assert!(!closed(&gate, 0));
        gate.sees(Sign::Waited, now);
        assert!(closed(&gate, 0));
        gate.sees(Sign::Slow, now);
        gate.sees(Sign::Answered, now);
        assert!(closed(&gate, 999), "the service wants the pause");
        let mut at = now;
        for seconds in [2, 4, 8, 16, 32, 60, 60] {
            at = gate.closed_until(at).map_or(at, |until| until);
            gate.sees(Sign::Slow, at);
            assert_eq!(gate.closed_until(at), Some(at + Duration::from_secs(seconds)));
        }
        at += PAUSE.1;
        gate.sees(Sign::Answered, at);
        gate.sees(Sign::Slow, at);
        assert_eq!(gate.closed_until(at), Some(at + PAUSE.0), "all was well in between");
    }
}
