//! What a provider has accepted before it throttled a charge. Admission learns quotas from it. Pure.

use crate::engine::capacity::Throttled;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const SECOND_US: u64 = 1_000_000;
/// Throttling is sustained if it hits this many charges, and one in so many, within [`RECENT_US`].
const SUSTAINED: (usize, usize) = (3, 50);
const RECENT_US: u64 = 5 * SECOND_US;
/// It covers [`RECENT_US`] before a charge whose response is late.
const KEPT_US: u64 = 2 * RECENT_US;

/// When recent charges left, by account.
#[derive(Default)]
pub(super) struct Throttling(BTreeMap<Arc<str>, Charges>);

/// Both in ascending order.
#[derive(Default)]
struct Charges {
    sent_us: VecDeque<u64>,
    throttled_us: VecDeque<u64>,
}

impl Throttling {
    pub(super) fn sent(&mut self, account: &Arc<str>, now_us: u64) {
        self.0.entry(Arc::clone(account)).or_default().sent_us.push_back(now_us);
    }

    /// Counts by the time of sending, because rejections come faster than other responses.
    pub(super) fn throttled(&mut self, account: &Arc<str>, sent_us: u64) -> Option<Throttled> {
        let charges = self.0.get_mut(account)?;
        charges.sent_us.front().filter(|oldest_us| **oldest_us <= sent_us)?;
        let at = charges.throttled_us.partition_point(|it| *it <= sent_us);
        charges.throttled_us.insert(at, sent_us);
        let within = |span_us: u64| {
            [&charges.sent_us, &charges.throttled_us].map(|times| {
                times.partition_point(|it| *it <= sent_us)
                    - times.partition_point(|it| it + span_us <= sent_us)
            })
        };
        let ([sent, throttled], [recent, recently_throttled]) =
            (within(SECOND_US), within(RECENT_US));
        Some(Throttled {
            account: Arc::clone(account),
            accepted: sent.saturating_sub(throttled) as u32,
            is_sustained: recently_throttled >= SUSTAINED.0.max(recent / SUSTAINED.1),
        })
    }

    pub(super) fn forget_old(&mut self, now_us: u64) {
        self.0.retain(|_, charges| {
            for times in [&mut charges.sent_us, &mut charges.throttled_us] {
                times.drain(..times.partition_point(|it| it + KEPT_US <= now_us));
            }
            !charges.sent_us.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_counts_the_accepted_charges_of_one_account_in_the_second_before() {
        let (mut throttling, account, other) = (Throttling::default(), "p/1".into(), "p/2".into());
        for at_us in (0..200).map(|step| step * 10_000) {
            throttling.sent(&account, at_us);
            throttling.sent(&other, at_us);
        }
        let reports = [1_500_000, 1_510_000, 1_490_000, 1_520_000]
            .map(|sent_us| throttling.throttled(&account, sent_us).unwrap())
            .map(|it| (it.accepted, it.is_sustained));
        assert_eq!(reports, [(99, false), (98, false), (99, false), (96, true)]);
        throttling.forget_old(2 * KEPT_US);
        assert!(throttling.0.is_empty() && throttling.throttled(&account, 1_530_000).is_none());
    }
}
