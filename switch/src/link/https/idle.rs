//! Probes a provider that gets no traffic, so that the cluster knows whether this site could lead.
//!
//! Until the provider responds, a probe starts every second, beside those that still wait. The
//! site's shards leave six seconds after the first, so they stay unless several in a row are lost.

use super::http::Link;
use super::transport::Line;
use crate::clock;
use crate::metrics::contact::SILENT_US;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CHECK_EVERY: Duration = Duration::from_millis(200);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// What the probes of a link share.
#[derive(Default)]
struct Probing {
    unused: RefCell<Vec<Line>>,
    has_failed: Cell<bool>,
}

impl Link {
    pub(super) async fn probe_when_idle(self: Rc<Self>) {
        let (contact, probing, mut round) = (&self.settings.state.contact, Rc::default(), 0);
        loop {
            // `watch_addresses` probes a provider that is down. If that waits for slow responses,
            // it would notice the end of a hang too late.
            let is_away = self.addresses.borrow().is_away();
            let is_due = match is_away {
                true => self.settings.overdue < self.settings.reply_timeout,
                false => contact.needs_probe(clock::mono_us()),
            };
            if is_due {
                tokio::task::spawn_local(Rc::clone(&self).probe_once(Rc::clone(&probing), round));
                round += 1;
            }
            sleep(if is_due { RETRY_AFTER } else { CHECK_EVERY }).await;
        }
    }

    async fn probe_once(self: Rc<Self>, probing: Rc<Probing>, round: usize) {
        let mut line =
            probing.unused.borrow_mut().pop().unwrap_or_else(|| Line::new(&self.settings));
        let current = self.addresses.borrow().current();
        let responder = self.first_to_respond(current, round, &mut line).await;
        probing.unused.borrow_mut().push(line);
        let had_failed = probing.has_failed.replace(responder != Some(current));
        // A probe only makes up for failed probes: an address may respond to probes and still
        // fail payments.
        if let Some(at) = responder.filter(|_| had_failed || self.addresses.borrow().is_away()) {
            self.judge(at, Ok(()));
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
