//! The channels that recent attempts have skipped, for `payswitch admin explain`.
//!
//! Only the site that routed an attempt knows them, because they are not in the log.

use super::{Choice, SkipReason, Trip};
use crate::{AttemptView, Engine, Now};
use std::collections::VecDeque;

/// The length of each of a shard's two queues. Together they take 320 KiB.
const QUEUE_LEN: usize = 8_192;

/// A channel that an attempt has skipped.
#[derive(Clone, Copy, Debug)]
pub struct Skip {
    attempt: u64,
    /// Channel ID.
    pub channel: u16,
    /// An index into [`SkipReason::NAMES`].
    pub reason: u8,
    /// The field or limit at fault, or `maintenance`.
    pub detail: Option<&'static str>,
    /// The breaker that was open.
    pub trip: Option<Trip>,
}

#[derive(Default)]
pub(crate) struct RecentSkips {
    skips: VecDeque<Skip>,
    /// Attempts that skipped nothing. They have their own queue so that they evict no skips.
    direct: VecDeque<u64>,
}

/// The time distinguishes a committed attempt from a deposed leader's proposal.
fn attempt_key(digest: &[u8; 16], ordinal: u8, began_ms: u64) -> u64 {
    u128::from_le_bytes(*digest) as u64 ^ (began_ms << 8 | u64::from(ordinal))
}

impl RecentSkips {
    /// Records an attempt that is proposed now. Only the first call allocates.
    #[inline]
    pub(crate) fn record(
        &mut self,
        digest: &[u8; 16],
        ordinal: u8,
        choice: &Choice,
        picked: u16,
        now: Now,
    ) {
        if self.direct.capacity() == 0 {
            self.direct.reserve_exact(QUEUE_LEN);
            self.skips.reserve_exact(QUEUE_LEN);
        }
        let attempt = attempt_key(digest, ordinal, now.wall_us / 1000);
        let mut is_direct = true;
        for it in choice.candidates().iter().filter(|it| it.channel != picked) {
            let (reason, detail) = match it.skip_reason {
                None | Some(SkipReason::Tried) => continue,
                Some(reason @ SkipReason::Capacity(limit)) => (reason, Some(limit.name())),
                Some(reason @ SkipReason::Maintenance) => (reason, Some("maintenance")),
                Some(reason) => (reason, reason.field()),
            };
            let (index, trip) = (reason.index() as u8, reason.trip());
            self.push(Skip { attempt, channel: it.channel, reason: index, detail, trip });
            is_direct = false;
        }
        if is_direct {
            if self.direct.len() == QUEUE_LEN {
                self.direct.pop_front();
            }
            self.direct.push_back(attempt);
        }
    }

    fn push(&mut self, skip: Skip) {
        if self.skips.len() == QUEUE_LEN {
            // Drop all of an attempt's skips, because a partial list would look complete.
            let oldest = self.skips[0].attempt;
            while self.skips.pop_front_if(|it| it.attempt == oldest).is_some() {}
        }
        self.skips.push_back(skip);
    }

    fn find(&self, attempt: u64) -> Option<Vec<Skip>> {
        let skips = Vec::from_iter(self.skips.iter().filter(|it| it.attempt == attempt).copied());
        (!skips.is_empty() || self.direct.contains(&attempt)).then_some(skips)
    }
}

impl Engine {
    /// The channels that an attempt skipped, or `None` if this site does not know.
    pub fn skips(&self, digest: &[u8; 16], attempt: &AttemptView) -> Option<Vec<Skip>> {
        self.site.skips.find(attempt_key(digest, attempt.ordinal, attempt.began_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::Candidate;

    #[test]
    fn old_attempts_are_forgotten_whole_and_memory_is_constant() {
        let (mut recent, attempts) = (RecentSkips::default(), 2 * QUEUE_LEN as u64);
        for (ordinal, reason) in [(1, Some(SkipReason::Down)), (2, None)] {
            let route =
                (1..=4).map(|channel| Candidate { channel, weight: 0, skip_reason: reason });
            let choice = Choice::new(None, route);
            for ms in 0..attempts {
                let now = Now { mono_us: 0, wall_us: ms * 1000 };
                recent.record(&[7; 16], ordinal, &choice, 4, now);
            }
        }
        let count = |ordinal, ms| Some(recent.find(attempt_key(&[7; 16], ordinal, ms))?.len());
        for (ordinal, kept, skips) in [(1, QUEUE_LEN / 3, 3), (2, QUEUE_LEN, 0)] {
            let oldest = attempts - kept as u64;
            assert_eq!((count(ordinal, oldest - 1), count(ordinal, oldest)), (None, Some(skips)));
        }
        let bytes = recent.skips.capacity() * size_of::<Skip>() + recent.direct.capacity() * 8;
        assert_eq!(bytes, 320 << 10);
    }
}
