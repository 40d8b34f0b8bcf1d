//! Decides whether a failure is the receiver's, so that its webhook backs off to one request at a
//! time, and to one try a second if it stays unreachable. A failure of only one event or one merchant
//! must not slow the others. Reads no clock.

use protocol::id::MchId;
use std::time::Duration;
use tokio::time::Instant;

/// Requests that start within this time of each other count as simultaneous.
const MARGIN: Duration = Duration::from_secs(2);
/// Requests are spaced after this many in a row have not reached the receiver. That is more than a
/// normal window of requests that fail together.
const UNSENT_MAX: u32 = 100;
/// The time between the starts of spaced requests, and so the time to notice a recovery.
const SPACING: Duration = Duration::from_secs(1);

/// A set of merchants that is exact only up to one member.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum MerchantSet {
    #[default]
    Empty,
    One(MchId),
    Several,
}

impl MerchantSet {
    pub(super) fn insert(&mut self, mch_id: MchId) {
        *self = if self.has_other_than(mch_id) { Self::Several } else { Self::One(mch_id) };
    }

    fn has_other_than(self, mch_id: MchId) -> bool {
        self != Self::Empty && self != Self::One(mch_id)
    }
}

#[derive(Default)]
pub(super) struct Backoff {
    /// The latest start of a request that succeeded.
    last_success: Option<Instant>,
    /// The merchants whose events the receiver has ever accepted.
    accepted: MerchantSet,
    /// The merchants whose events have failed since the last success.
    failed: MerchantSet,
    /// The requests in a row that have not reached the receiver, and so cannot be an event's fault.
    unsent: u32,
    /// The end of the rest between two spaced requests.
    rests_until: Option<Instant>,
}

impl Backoff {
    pub(super) fn on_delivered(&mut self, mch_id: MchId, started: Instant) {
        self.last_success = self.last_success.max(Some(started));
        self.accepted.insert(mch_id);
        (self.failed, self.unsent, self.rests_until) = (MerchantSet::Empty, 0, None);
    }

    /// Records a failed request. Returns whether the receiver seems to be down.
    pub(super) fn on_failed(&mut self, mch_id: MchId, started: Instant, now: Instant) -> bool {
        self.failed.insert(mch_id);
        self.is_down(mch_id, started, now)
    }

    pub(super) fn is_resting(&self) -> bool {
        self.rests_until.is_some()
    }

    /// Begins a rest after a failed request, if one is due. Returns its end.
    pub(super) fn rest(
        &mut self,
        is_sent: bool,
        started: Instant,
        now: Instant,
    ) -> Option<Instant> {
        self.unsent = if is_sent { 0 } else { self.unsent.saturating_add(1) };
        let until = started + SPACING;
        self.rests_until = (self.unsent >= UNSENT_MAX && until > now).then_some(until);
        self.rests_until
    }

    /// Ends a rest that is over.
    pub(super) fn resume(&mut self, now: Instant) {
        self.rests_until.take_if(|until| *until <= now);
    }

    fn is_down(&self, mch_id: MchId, started: Instant, now: Instant) -> bool {
        let Some(success) = self.last_success else { return true };
        // After a recent or a much later success, the receiver fails only on this event.
        let accepts_other_events = success + MARGIN > now || success >= started + MARGIN;
        let accepts_other_merchants = self.accepted.has_other_than(mch_id)
            && (self.failed != MerchantSet::Several || success + MARGIN > started);
        !accepts_other_events && !accepts_other_merchants
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_of_several_merchants_count_only_if_they_began_well_after_the_last_success() {
        let [a, b, c] = [b"A", b"B", b"C"].map(|id| MchId::parse(id).unwrap());
        let (success, mut backoff) = (Instant::now(), Backoff::default());
        let (late, now) = (success + MARGIN, success + 5 * MARGIN);
        backoff.on_delivered(a, success);
        assert!(!backoff.on_failed(b, late, now));
        assert!(!backoff.on_failed(c, late - Duration::from_millis(1), now));
        assert!(backoff.on_failed(c, late, now));
    }
}
