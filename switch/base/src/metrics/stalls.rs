//! The stalled webhooks that HTTP API servers have recently reported.
//!
//! Reports expire instead of being withdrawn, because several servers may make the same one.

use protocol::message::Stalled;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// The reports that have not expired.
#[derive(Default)]
pub struct Stalls(Mutex<Expiries>);

#[derive(Default)]
struct Expiries {
    webhooks: BTreeMap<String, Instant>,
    uncovered: Option<Instant>,
}

impl Stalls {
    /// Records a report. Names beyond [`Stalled::WEBHOOKS_MAX`] wait until others have expired.
    pub fn record(&self, report: &Stalled, now: Instant) {
        let (mut known, until) = (self.unexpired(now), now + Stalled::LIFE);
        for name in report.webhooks().iter().map(|name| name.as_str()) {
            if known.webhooks.len() < Stalled::WEBHOOKS_MAX || known.webhooks.contains_key(name) {
                known.webhooks.insert(name.to_owned(), until);
            }
        }
        if report.uncovered() {
            known.uncovered = Some(until);
        }
    }

    /// The names of the webhooks that accept no delivery while events wait.
    pub fn webhooks(&self, now: Instant) -> Vec<String> {
        self.unexpired(now).webhooks.keys().cloned().collect()
    }

    /// Whether events wait that no webhook is configured for.
    pub fn uncovered(&self, now: Instant) -> bool {
        self.unexpired(now).uncovered.is_some()
    }

    fn unexpired(&self, now: Instant) -> MutexGuard<'_, Expiries> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.webhooks.retain(|_, until| now < *until);
        known.uncovered.take_if(|until| now >= *until);
        known
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::id::ShortText;

    fn report(names: std::ops::Range<usize>, uncovered: bool) -> Stalled {
        Stalled::new(names.filter_map(|at| ShortText::new(at.to_string().as_bytes())), uncovered)
    }

    #[test]
    fn reports_of_several_servers_add_up_to_a_limit_and_expire() {
        let (stalls, now) = (Stalls::default(), Instant::now());
        let state = |at| (stalls.webhooks(at).len(), stalls.uncovered(at));
        stalls.record(&report(0..200, true), now);
        stalls.record(&report(190..400, false), now + Stalled::REPEAT);
        assert_eq!(state(now + Stalled::REPEAT), (255, true));
        assert_eq!(state(now + Stalled::LIFE), (65, false));
        assert_eq!(state(now + Stalled::REPEAT + Stalled::LIFE), (0, false));
    }
}
