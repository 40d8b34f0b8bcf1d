//! Measures how many charges a provider accepted before it throttled one. Each channel's connection
//! reports this to admission control, which learns the accounts' quotas from it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

const SECOND_US: u64 = 1_000_000;
/// Thresholds for heavy throttling: (period, minimum throttled charges, at least one in N).
const HEAVY: [(u64, usize, usize); 3] = [(SECOND_US, 5, 6), (RECENT_US, 7, 6), (RECENT_US, 16, 50)];
const RECENT_US: u64 = 5 * SECOND_US;
/// How long send times are kept. This covers [`RECENT_US`] before a charge with a late response.
const KEPT_US: u64 = 2 * RECENT_US;

/// A charge that the provider has throttled.
#[derive(Clone, Debug)]
pub struct Throttled {
    /// The charge's account, including any sub-merchant.
    pub account: Arc<str>,
    /// The account's charges that the provider has accepted in the second before it.
    pub accepted: u32,
    /// The account's charges that were sent since the previous report.
    pub newly_sent: u32,
    /// Whether enough charges were throttled that the account may have reached a quota.
    pub is_heavy: bool,
    /// Neither the charge before it nor the one after it is known to be throttled.
    pub is_isolated: bool,
    /// How long its response took, microseconds.
    pub latency_us: u64,
}

/// The send times of recent charges, by account.
#[derive(Default)]
pub struct Throttling(BTreeMap<Arc<str>, Charges>);

/// Times are in ascending order.
#[derive(Default)]
struct Charges {
    sent_us: VecDeque<u64>,
    throttled_us: VecDeque<u64>,
    newly_sent: u32,
}

impl Throttling {
    /// Counts a charge that is being sent.
    pub fn record_sent(&mut self, account: &Arc<str>, now_us: u64) {
        let charges = self.0.entry(Arc::clone(account)).or_default();
        charges.sent_us.push_back(now_us);
        charges.newly_sent = charges.newly_sent.saturating_add(1);
    }

    /// Counts a throttled charge by its send time, as rejections come faster than other responses.
    pub fn record_throttled(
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
        let is_heavy = HEAVY.into_iter().any(|(span_us, least, one_in)| {
            let [sent, throttled] = within(span_us);
            throttled >= least.max(sent / one_in)
        });
        let position = |at_us: u64| charges.sent_us.partition_point(|it| *it < at_us);
        let is_isolated = [at.wrapping_sub(1), at + 1]
            .into_iter()
            .filter_map(|neighbour| charges.throttled_us.get(neighbour))
            .all(|at_us| position(*at_us).abs_diff(position(sent_us)) > 1);
        let [sent, throttled] = within(SECOND_US);
        Some(Throttled {
            account: Arc::clone(account),
            accepted: sent.saturating_sub(throttled) as u32,
            newly_sent: std::mem::take(&mut charges.newly_sent),
            is_heavy,
            is_isolated,
            latency_us: now_us.saturating_sub(sent_us),
        })
    }

    /// Drops old send times. Call it a few times a second.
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
            throttling.record_sent(&account, at_us);
            throttling.record_sent(&other, at_us);
        }
        let reports = [1_500_000, 1_510_000, 1_490_000, 1_530_000]
            .map(|sent_us| throttling.record_throttled(&account, sent_us, sent_us).unwrap())
            .map(|it| (it.accepted, it.newly_sent, it.is_isolated));
        assert_eq!(reports, [(99, 200, true), (98, 0, false), (99, 0, false), (96, 0, true)]);
        throttling.forget_old(2 * KEPT_US);
        assert!(
            throttling.0.is_empty()
                && throttling.record_throttled(&account, 1_530_000, 1_530_000).is_none()
        );
    }
}
