//! Detects a fault on our side, such as blocked egress. Failed deliveries count as a stall only if
//! they affect several merchants with no success in between.

use super::backoff::MerchantSet;
use super::health::Stall;
use protocol::id::MchId;
use std::time::Duration;
use tokio::time::Instant;

/// The merchants whose webhook deliveries have failed since the last success.
#[derive(Default)]
pub(super) struct Outage(MerchantSet);

impl Outage {
    pub(super) fn on_delivered(&mut self, stall: &mut Stall, now: Instant) {
        self.0 = MerchantSet::Empty;
        stall.on_delivered(now);
    }

    /// Records the failed delivery of an event of this `age`.
    pub(super) fn on_failed(
        &mut self,
        mch_id: MchId,
        age: Duration,
        stall: &mut Stall,
        now: Instant,
    ) {
        self.0.insert(mch_id);
        if self.0 == MerchantSet::Several {
            stall.expect_retry(age, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_several_failing_merchants_without_a_success_are_a_stall() {
        let (mut outage, mut stall) = (Outage::default(), Stall::default());
        let (mut now, minute) = (Instant::now(), Duration::from_secs(60));
        for _ in 0..2 {
            for (merchant, stalls) in [(b"a", false), (b"a", false), (b"b", true), (b"a", true)] {
                now += minute;
                outage.on_failed(MchId::parse(merchant).unwrap(), Duration::ZERO, &mut stall, now);
                assert_eq!(stall.is_active(now), stalls);
            }
            outage.on_delivered(&mut stall, now);
            assert!(!stall.is_active(now));
        }
    }
}
