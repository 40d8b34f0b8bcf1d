//! Decides whether a failure is the receiver's, so that its webhook backs off to one request at a
//! time. A failure of only one event or one merchant must not slow the others. Reads no clock.

use protocol::id::MchId;
use std::time::Duration;
use tokio::time::Instant;

/// Requests that start within this time of each other count as simultaneous.
const MARGIN: Duration = Duration::from_secs(2);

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
}

impl Backoff {
    pub(super) fn on_delivered(&mut self, mch_id: MchId, started: Instant) {
        self.last_success = self.last_success.max(Some(started));
        self.accepted.insert(mch_id);
        self.failed = MerchantSet::Empty;
    }

    /// Records a failed request. Returns whether the receiver seems to be down.
    pub(super) fn on_failed(&mut self, mch_id: MchId, started: Instant, now: Instant) -> bool {
        self.failed.insert(mch_id);
        let Some(success) = self.last_success else { return true };
        // After a recent or a much later success, the receiver fails only on this event.
        let accepts_other_events = success + MARGIN > now || success >= started + MARGIN;
        let accepts_other_merchants = self.accepted.has_other_than(mch_id)
            && (self.failed != MerchantSet::Several || success + MARGIN > started);
        !accepts_other_events && !accepts_other_merchants
    }
}
