//! A receiver may hang on only some events. Those then fill its window (its limit on concurrent
//! requests), and hold up the events that it would accept. This file lets an event bypass a full
//! window.
//!
//! There is one extra request for `payment.paid`, and one for all other types. Each takes the newest
//! event, which is the least likely to be a retry. Its success widens the window like any other.
//! If merchants share the webhook, the one that failed last has two such requests, and the others
//! have two more.

use protocol::code::{OrderState, RefundState};
use protocol::id::MchId;
use protocol::message::Event;

/// How many events at the end of a queue are considered.
const CANDIDATES: usize = 64;
/// Events of one class that are this close in time probably fail together.
const BATCH_MS: u64 = 1_000;

/// An event's time and class. The class is 1 for `payment.paid` and 0 for all other types, plus 2 if
/// the last failure was another merchant's.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    class: usize,
    at_ms: u64,
}

#[derive(Default)]
pub(super) struct Bypass {
    /// Whether each class's extra request is in flight.
    is_busy: [bool; 4],
    /// Each class's last failed event time. Only newer events pass, to spare a dead receiver.
    failed_ms: [u64; 4],
    /// The merchant of the last event that failed.
    pub(super) failed_merchant: Option<MchId>,
    /// Whether a request has hung since the queue was last empty. If so, [`BATCH_MS`] is ignored:
    /// the newest event may bypass the window even if it is close in time to those in flight.
    pub(super) is_stuck: bool,
}

impl Bypass {
    pub(super) fn stamp(&self, event: &Event) -> Stamp {
        let is_other = self.failed_merchant.is_some_and(|failed| failed != event.mch_id);
        Stamp { class: usize::from(is_sale(event)) + 2 * usize::from(is_other), at_ms: event.at_ms }
    }

    /// Returns the queue position of the event that may bypass the window.
    pub(super) fn choose<'a>(
        &self,
        waiting: impl DoubleEndedIterator<Item = &'a Event> + ExactSizeIterator,
        in_flight: &[(u64, Stamp)],
    ) -> Option<usize> {
        let gap_ms = if self.is_stuck { 0 } else { BATCH_MS };
        let passes = |Stamp { class, at_ms }| {
            let mut alike = in_flight.iter().rev().filter(|(_, it)| it.class == class);
            !self.is_busy[class]
                && at_ms > self.failed_ms[class]
                && alike.all(|(_, it)| at_ms.saturating_sub(it.at_ms) > gap_ms)
        };
        let last = waiting.map(|event| self.stamp(event)).enumerate().rev().take(CANDIDATES);
        last.filter(|(_, it)| passes(*it)).max_by_key(|(_, it)| it.at_ms).map(|(at, _)| at)
    }

    pub(super) fn start(&mut self, stamp: Stamp) {
        self.is_busy[stamp.class] = true;
    }

    pub(super) fn finish(&mut self, stamp: Stamp, is_delivered: bool) {
        self.is_busy[stamp.class] = false;
        if !is_delivered {
            self.failed_ms[stamp.class] = stamp.at_ms;
        }
    }
}

fn is_sale(event: &Event) -> bool {
    event.state == OrderState::Paid && event.refund_state == RefundState::None
}
