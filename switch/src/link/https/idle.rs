//! Probes a provider that gets no traffic, so that the cluster knows whether this site could lead.

use super::http::Link;
use super::transport::Line;
use crate::clock;
use crate::metrics::contact::SILENT_US;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const CHECK_EVERY: Duration = Duration::from_millis(200);
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Link {
    pub(super) async fn probe_when_idle(self: Rc<Self>) {
        let (mut line, mut has_failed) = (Line::new(&self.settings), false);
        let (contact, mut round) = (&self.settings.state.contact, 0);
        let mut took = Duration::ZERO;
        loop {
            sleep(pause(has_failed, std::mem::take(&mut took))).await;
            // `watch_addresses` probes a provider that is down. If that waits for slow responses,
            // it would notice the end of a hang too late.
            let is_away = self.addresses.borrow().is_away();
            let is_due = match is_away {
                true => self.settings.overdue < self.settings.reply_timeout,
                false => contact.needs_probe(clock::mono_us()),
            };
            if !is_due {
                continue;
            }
            let (current, started) = (self.addresses.borrow().current(), Instant::now());
            let responder = self.first_to_respond(current, round, &mut line).await;
            took = started.elapsed();
            // A probe only makes up for failed probes: an address may respond to probes and still
            // fail payments.
            if let Some(at) = responder.filter(|_| has_failed || is_away) {
                self.judge(at, Ok(()));
            }
            (has_failed, round) = (responder != Some(current), round + 1);
        }
    }

    async fn first_to_respond(&self, first: usize, round: usize, line: &mut Line) -> Option<usize> {
        let count = self.settings.access.len();
        for at in (first..first + count).map(|at| at % count) {
            let probe = self.answers_probe(at, round, line);
            match timeout(Duration::from_micros(SILENT_US), probe).await {
                Ok(true) => return Some(at),
                Ok(false) => {}
                Err(_) => line.leave(at),
            }
        }
        None
    }
}

/// A probe that timed out is retried at once, because the site's shards leave a second later.
fn pause(has_failed: bool, took: Duration) -> Duration {
    if has_failed { RETRY_AFTER.saturating_sub(took) } else { CHECK_EVERY }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_probe_that_timed_out_is_retried_at_once() {
        let timed_out = Duration::from_micros(SILENT_US);
        assert_eq!(pause(true, timed_out), Duration::ZERO);
        assert_eq!(pause(true, Duration::ZERO), RETRY_AFTER);
        assert_eq!(pause(false, timed_out), CHECK_EVERY);
    }
}
