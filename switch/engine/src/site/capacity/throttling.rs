//! What a provider has accepted before it throttled a charge. Each link keeps one, and reports
//! to admission, which learns quotas from it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const SECOND_US: u64 = 1_000_000;
/// Throttling is mild if it hits this many charges, and one in so many, within [`RECENT_US`].
const MILD: (usize, usize) = (3, 50);
/// The same for heavy throttling, for which a second is enough too.
const HEAVY: (usize, usize) = (6, 8);
const RECENT_US: u64 = 5 * SECOND_US;
/// It covers [`RECENT_US`] before a charge whose response is late.
const KEPT_US: u64 = 2 * RECENT_US;

/// A charge that the provider has throttled.
#[derive(Clone, Debug)]
pub struct Throttled {
    /// Its account, including any sub-merchant.
    pub account: Arc<str>,
    /// The account's charges that the provider has accepted in the second before it.
    pub accepted: u32,
    /// How many others it has throttled.
    pub extent: Extent,
    /// How long its response took, microseconds.
    pub latency_us: u64,
}

/// How many of an account's recent charges were throttled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    /// So few that it may be chance.
    Sporadic,
    /// A few in a hundred.
    Mild,
    /// More.
    Heavy,
}

/// When recent charges left, by account.
#[derive(Default)]
pub struct Throttling(BTreeMap<Arc<str>, Charges>);

/// Both in ascending order.
#[derive(Default)]
struct Charges {
    sent_us: VecDeque<u64>,
    throttled_us: VecDeque<u64>,
}

impl Throttling {
    /// Counts a charge that leaves.
    pub fn sent(&mut self, account: &Arc<str>, now_us: u64) {
        self.0.entry(Arc::clone(account)).or_default().sent_us.push_back(now_us);
    }

    /// Counts by the time of sending, because rejections come faster than other responses.
    pub fn throttled(
        &mut self,
        account: &Arc<str>,
        sent_us: u64,
        now_us: u64,
    ) -> Option<Throttled> {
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
        let (second, recent) = (within(SECOND_US), within(RECENT_US));
        let reaches = |[sent, throttled]: [usize; 2], (least, one_in): (usize, usize)| {
            throttled >= least.max(sent / one_in)
        };
        let extent = if reaches(second, HEAVY) || reaches(recent, HEAVY) {
            Extent::Heavy
        } else if reaches(recent, MILD) {
            Extent::Mild
        } else {
            Extent::Sporadic
        };
        let accepted = second[0].saturating_sub(second[1]) as u32;
        Some(Throttled {
            account: Arc::clone(account),
            accepted,
            extent,
            latency_us: now_us.saturating_sub(sent_us),
        })
    }

    /// Call it a few times a second.
    pub fn forget_old(&mut self, now_us: u64) {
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
            .map(|sent_us| throttling.throttled(&account, sent_us, sent_us).unwrap())
            .map(|it| (it.accepted, it.extent == Extent::Mild));
        assert_eq!(reports, [(99, false), (98, false), (99, false), (96, true)]);
        throttling.forget_old(2 * KEPT_US);
        assert!(
            throttling.0.is_empty()
                && throttling.throttled(&account, 1_530_000, 1_530_000).is_none()
        );
    }
}
