//! Tells when this site's city may have lost all its lines (docs/operate/cities.md).
//!
//! Operators may then force a quorum in the other city, which reports open barcodes as paid. A
//! reversal that this city logged meanwhile would undo them as soon as the provider is reachable.

use crate::{Engine, Now};

/// A longer pause ends a run of responses.
const PAUSE_MAX_US: u64 = 10_000_000;
/// A channel is known to be reachable for this long after a response.
const RECENT_US: u64 = 1_000_000;
/// After a member's return, a new query has this long to replace the unanswered ones.
const GRACE_US: u64 = 60_000_000;

/// A channel's latest run of responses, monotonic microseconds.
#[derive(Clone, Copy, Default)]
pub(crate) struct Responses {
    first_us: u64,
    last_us: u64,
}

impl Responses {
    #[inline]
    pub(crate) fn add(&mut self, now: Now) {
        *self = self.join(Self { first_us: now.mono_us, last_us: now.mono_us });
    }

    #[inline]
    fn join(self, other: Self) -> Self {
        let (old, new) = if self.last_us <= other.last_us { (self, other) } else { (other, self) };
        match old.last_us > 0 && new.first_us <= old.last_us + PAUSE_MAX_US {
            true => Self { first_us: old.first_us.min(new.first_us), ..new },
            false => new,
        }
    }

    fn last_since(&self, since_us: u64, now: Now) -> bool {
        (self.first_us..=self.last_us).contains(&since_us)
            && now.mono_us <= self.last_us + RECENT_US
    }
}

impl Engine {
    /// Sets whether a member of the cluster is unreachable from this site.
    pub fn set_lacks_member(&mut self, lacks: bool, now: Now) {
        let until_us = &mut self.site.lacked_member_us;
        *until_us = if lacks { u64::MAX } else { now.mono_us.min(*until_us) };
    }

    /// Exchanges with another shard when each channel has responded.
    pub fn share_responses(&mut self, other: &mut Self) {
        for (own, other) in self.site.channels.iter_mut().zip(&mut other.site.channels) {
            own.responses = own.responses.join(other.responses);
            other.responses = own.responses;
        }
    }

    /// Whether a query that was sent at `sent_us` may have been lost with the city's lines.
    pub(crate) fn may_be_isolated(&self, channel: u16, sent_us: u64, now: Now) -> bool {
        let responses = self.site.channels[usize::from(channel) - 1].responses;
        self.site.lacked_member_us >= sent_us.max(now.mono_us.saturating_sub(GRACE_US))
            && !responses.last_since(sent_us, now)
    }
}
