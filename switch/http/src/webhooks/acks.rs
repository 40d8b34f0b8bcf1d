//! Batches acknowledgements and delivery reports, because each packet of them costs the sites a
//! wake-up and a commit. Reads no clock.

use super::outcome::Outcome;
use protocol::client::{Receipt, Subscription};
use protocol::message::{DeliveryAttempt, DeliveryCause};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The least time between batches. After a quiet period, nothing waits.
const INTERVAL: Duration = Duration::from_millis(50);
/// A batch of this many frames is sent at once. It fits the smallest QUIC stream window, so that
/// the write does not block: the delivery loop reads no events while it writes.
const FRAMES_MAX: usize = 512;
/// How long a delivered event is remembered if its acknowledgement could not be sent.
const RETENTION: Duration = Duration::from_secs(30);

/// The unsent acknowledgements and reports. `R` is the receipt that acknowledges an event.
pub(super) struct Acks<R> {
    reports: Vec<(R, DeliveryAttempt, Option<DeliveryCause>)>,
    /// The event ID and receipt of each acknowledgement.
    acks: Vec<(u64, R)>,
    /// When each unacknowledged event was delivered. After a reload the sites send these events
    /// again, and this map keeps them from being delivered twice.
    delivered: HashMap<u64, Instant>,
    flushed_at: Instant,
}

impl<R> Acks<R> {
    pub(super) fn new(now: Instant) -> Self {
        Self { reports: Vec::new(), acks: Vec::new(), delivered: HashMap::new(), flushed_at: now }
    }

    pub(super) fn report(&mut self, receipt: R, outcome: &Outcome) {
        self.reports.push((receipt, outcome.attempt, outcome.cause));
    }

    pub(super) fn acknowledge(&mut self, event_id: u64, receipt: R, now: Instant) {
        self.delivered.insert(event_id, now);
        self.acks.push((event_id, receipt));
    }

    /// Whether an event that a site has sent again lacks only its acknowledgement.
    pub(super) fn is_delivered(&self, event_id: u64) -> bool {
        self.delivered.contains_key(&event_id)
    }

    pub(super) fn is_full(&self) -> bool {
        self.reports.len() + self.acks.len() >= FRAMES_MAX
    }

    /// Returns when to flush, or `None` if the batch is empty.
    pub(super) fn due(&self) -> Option<Instant> {
        let is_empty = self.reports.is_empty() && self.acks.is_empty();
        let wait = if self.is_full() { Duration::ZERO } else { INTERVAL };
        (!is_empty).then(|| self.flushed_at + wait)
    }

    /// Drops the batch, because a new subscription would ignore the old one's receipts.
    pub(super) fn drop_receipts(&mut self) {
        self.reports.clear();
        self.acks.clear();
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.delivered.retain(|_, at| now < *at + RETENTION);
    }
}

impl Acks<Receipt> {
    /// Makes one write for each site. If that fails, the site offers its events again.
    pub(super) async fn flush(&mut self, events: &mut Subscription, now: Instant) {
        self.flushed_at = now;
        for (receipt, attempt, cause) in &self.reports {
            events.buffer_report(*receipt, attempt, *cause);
        }
        for (_, receipt) in &self.acks {
            events.buffer_acknowledgement(*receipt);
        }
        for (receipt, ..) in self.reports.drain(..) {
            let _ = events.flush(receipt).await;
        }
        for (event_id, receipt) in self.acks.drain(..) {
            if events.flush(receipt).await.is_ok() {
                self.delivered.remove(&event_id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_waits_for_its_interval_unless_it_is_full() {
        let now = Instant::now();
        let mut acks = Acks::new(now);
        for event_id in 1..FRAMES_MAX as u64 {
            acks.acknowledge(event_id, (), now);
            assert_eq!(acks.due(), Some(now + INTERVAL));
        }
        acks.acknowledge(0, (), now);
        assert_eq!(acks.due(), Some(now));
    }

    #[test]
    fn a_delivery_outlives_its_subscription_for_a_while() {
        let now = Instant::now();
        let mut acks = Acks::new(now);
        acks.acknowledge(7, (), now);
        acks.drop_receipts();
        acks.expire(now + RETENTION / 2);
        assert!(acks.due().is_none() && acks.is_delivered(7) && !acks.is_delivered(8));
        acks.expire(now + RETENTION);
        assert!(!acks.is_delivered(7));
    }
}
