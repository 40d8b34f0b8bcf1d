//! Measures how far a subscriber is behind on its stream, so that unread events are not retried.
//!
//! A shard's engine cannot measure this: its events may be queued behind other shards' events.

use std::collections::VecDeque;

/// The most events tracked (4 MiB): more than a flow-control window usually holds.
const EVENTS_MAX: usize = 1 << 18;
/// The interval between measured acknowledgements. Each measurement costs a search.
const SAMPLE_US: u64 = 1_000_000;
const LAG_MIN_US: u64 = 1_000_000;

#[derive(Default)]
pub struct EventLag {
    /// The IDs and times of the events after the last measured one, in the stream's order.
    sent: VecDeque<(u64, u64)>,
    next_sample_us: u64,
}

impl EventLag {
    pub fn on_sent(&mut self, event_id: u64, now_us: u64) {
        if self.sent.len() == EVENTS_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back((event_id, now_us));
    }

    /// Returns how long the event waited, if it is sampled and the lag is worth reporting.
    pub fn on_acknowledged(&mut self, event_id: u64, now_us: u64) -> Option<u64> {
        if now_us < self.next_sample_us {
            return None;
        }
        self.next_sample_us = now_us + SAMPLE_US;
        let position = self.sent.iter().position(|(id, _)| *id == event_id)?;
        let (_, sent_us) = self.sent.drain(..=position).next_back()?;
        now_us.checked_sub(sent_us).filter(|lag_us| *lag_us >= LAG_MIN_US)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn only_late_progress_is_reported_and_at_most_once_a_second() {
        let mut lag = EventLag::default();
        for (id, at_s) in [(1, 0), (2, 0), (3, 0), (2, 15)] {
            lag.on_sent(id, at_s * SECOND);
        }
        let acks = [(1, 0), (2, 20), (3, 20), (9, 21), (2, 22), (2, 23)];
        let lags = acks.map(|(id, at_s)| lag.on_acknowledged(id, at_s * SECOND));
        assert_eq!(lags, [None, Some(20 * SECOND), None, None, Some(7 * SECOND), None]);
    }

    #[test]
    fn a_silent_subscriber_takes_bounded_memory() {
        let mut lag = EventLag::default();
        (0..=EVENTS_MAX).for_each(|id| lag.on_sent(id as u64, 0));
        assert_eq!(lag.sent.len(), EVENTS_MAX);
    }
}
