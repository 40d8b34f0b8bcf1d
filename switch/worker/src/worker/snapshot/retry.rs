//! Decides when a snapshot chunk counts as lost and is resent.
//!
//! The stream is reliable, so a late chunk is usually still in transit, and resending it would only
//! delay the next chunk. A timer is needed nevertheless, because a busy receiver drops chunks
//! silently.

use crate::queues::cluster_view::PeerRoute;

const WAIT_MIN_US: u64 = 2_000_000;
const WAIT_MAX_US: u64 = 16_000_000;

pub(super) struct RetryTimer {
    started_us: u64,
    /// The timeout. It never shrinks in a transfer: what delayed one chunk will delay others.
    wait_us: u64,
    /// The route's counters of lost connections and of snapshot progress, as last seen.
    losses: u64,
    progress: u64,
}

impl RetryTimer {
    pub(super) fn new() -> Self {
        Self { started_us: 0, wait_us: WAIT_MIN_US, losses: 0, progress: 0 }
    }

    /// Starts the timer. Call this before sending on a route where nothing is outstanding.
    pub(super) fn start(&mut self, route: &PeerRoute, now_us: u64) {
        self.losses = route.losses();
        self.postpone(now_us);
    }

    pub(super) fn postpone(&mut self, now_us: u64) {
        self.started_us = now_us;
    }

    /// Returns whether to retry now, because the peer reconnected or nothing has moved for too
    /// long. If so, the timer restarts.
    pub(super) fn take_due(&mut self, route: &PeerRoute, now_us: u64) -> bool {
        let progress = route.snapshot_progress();
        if std::mem::replace(&mut self.progress, progress) != progress {
            self.postpone(now_us);
        }
        if route.losses() != self.losses && route.is_up() {
            self.start(route, now_us);
            return true;
        }
        let is_due = now_us >= self.started_us + self.wait_us;
        if is_due {
            self.wait_us = (self.wait_us * 2).min(WAIT_MAX_US);
            self.postpone(now_us);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queues::cluster_view::ClusterView;

    #[test]
    fn the_timer_backs_off_waits_for_progress_and_fires_after_a_reconnect() {
        let (view, mut timer) = (ClusterView::new(1, 2, 1), RetryTimer::new());
        let route = view.route(2).unwrap();
        route.set_up(true);
        let fired = (0..110).filter(|second| {
            match second {
                50..=80 => route.note_snapshot_progress(),
                90 | 100 => route.set_up(*second == 100),
                _ => {}
            }
            timer.take_due(route, second * 1_000_000)
        });
        assert_eq!(Vec::from_iter(fired), [2, 6, 14, 30, 46, 96, 100]);
    }
}
