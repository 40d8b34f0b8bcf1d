//! Operations that complete later: charges whose payer must act, and slow refunds. The outcome of
//! each is drawn when it arrives and stored in the ledger.

use super::faults::{Distribution, Faults};
use loadgen_common::outbound_id::OutboundId;
use loadgen_common::rng::Stream;
use loadgen_common::units::parse_percent;
use protocol::code::Reason;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The length of a step, the unit in which waits are stored.
pub(super) const STEP_MS: u64 = 100;
/// A last-moment payer acts within this many steps before `time_expire`.
const LAST_STEPS: u64 = 5;
/// The provider expires an unpaid charge within this many steps after `time_expire`. Until then it
/// reports that the payer must act, and charges nothing.
const EXPIRY_LAG_STEPS: u64 = 20;

/// IDs of independent random streams.
const PAYERS: u64 = 7;
const KINDS: u64 = 8;
const TIMES: u64 = 9;
const REFUNDS: u64 = 10;

/// The fraction of operations that are slow, and the distribution of their delay.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Slow {
    share: f64,
    time: Distribution,
}

impl Slow {
    pub(super) const fn all(time: Distribution) -> Self {
        Self { share: 1.0, time }
    }

    /// Parses `30%:uniform:1s..5s`. A time without a percentage applies to all operations.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let share = |(share, time)| Some((parse_percent(share).ok()?, time));
        let (share, time) = text.split_once(':').and_then(share).unwrap_or((1.0, text));
        let time = Distribution::parse(time).map_err(|_| {
            format!("{text:?}: expected PERCENT:TIME, such as 30%:uniform:1s..5s, or a time")
        })?;
        Ok(Self { share, time })
    }

    /// Draws the delay of operation `n`: at least one step, or `None` if it is not slow.
    pub(super) fn steps(&self, seed: u64, streams: (u64, u64), n: u64) -> Option<u64> {
        let ms = self.nanos(seed, streams, n)? / 1_000_000;
        Some(ms.div_ceil(STEP_MS).max(1))
    }

    /// As [`Self::steps`], in nanoseconds.
    pub(super) fn nanos(&self, seed: u64, (which, times): (u64, u64), n: u64) -> Option<u64> {
        let hit = Stream::new(seed, which).unit(n) < self.share;
        hit.then(|| self.time.sample(Stream::new(seed, times).draw(n)))
    }
}

/// When and how a pending operation ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    /// The steps until it ends, or `u16::MAX` if it never ends by itself.
    pub(super) steps: u16,
    /// The wire value of the decline's [`Reason`], or 0 for success.
    pub(super) detail: u16,
}

impl Wait {
    fn new(steps: u64, detail: u16) -> Self {
        Self { steps: steps.try_into().unwrap_or(u16::MAX), detail }
    }
}

impl Faults {
    /// Draws the payer's behaviour for a charge that arrives `left_ms` before its `time_expire`;
    /// `None` if the payer need not act. If `declines`, the decline comes when the payer acts.
    pub(super) fn payer(&self, hash: u64, declines: bool, left_ms: u64) -> Option<Wait> {
        let usual = self.payers?.steps(self.seed, (PAYERS, TIMES), hash)?;
        let times = Stream::new(self.seed, TIMES);
        let kind = Stream::new(self.seed, KINDS).unit(hash);
        let acts = if kind < self.payers_never {
            None
        } else if kind < self.payers_never + self.payers_last {
            (left_ms / STEP_MS).checked_sub(1 + times.below(hash, LAST_STEPS))
        } else {
            Some(usual)
        };
        let wait = match acts.filter(|steps| steps * STEP_MS < left_ms) {
            Some(steps) if declines => Wait::new(steps, Reason::InsufficientFunds.wire()),
            Some(steps) => Wait::new(steps, 0),
            None => {
                let lag = 1 + times.below(hash, EXPIRY_LAG_STEPS);
                Wait::new(left_ms.div_ceil(STEP_MS) + lag, Reason::Expired.wire())
            }
        };
        Some(wait)
    }

    /// Draws how long a refund is pending. Returns `None` if it completes at once.
    pub(super) fn refund(&self, hash: u64) -> Option<Wait> {
        let steps = self.slow_refunds?.steps(self.seed, (REFUNDS, TIMES), hash)?;
        Some(Wait::new(steps, 0))
    }
}

/// A pending operation and the time at which it completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Due {
    /// Unix milliseconds.
    pub(super) at_ms: u64,
    pub(super) charge: OutboundId,
    /// The refund ID, or `None` if the charge itself is pending.
    pub(super) refund: Option<OutboundId>,
    /// As in [`Wait`].
    pub(super) detail: u16,
}

/// Pending operations, earliest due first.
#[derive(Default)]
pub(super) struct Queue(BinaryHeap<Reverse<Due>>);

impl Queue {
    /// Queues an operation that has been pending since `since_ms`.
    pub(super) fn push(
        &mut self,
        charge: OutboundId,
        refund: Option<OutboundId>,
        since_ms: u64,
        wait: Wait,
    ) {
        if wait.steps < u16::MAX {
            let at_ms = since_ms + u64::from(wait.steps) * STEP_MS;
            self.0.push(Reverse(Due { at_ms, charge, refund, detail: wait.detail }));
        }
    }

    /// Removes the next operation that is due.
    pub(super) fn pop(&mut self, now_ms: u64) -> Option<Due> {
        self.0.peek().filter(|next| next.0.at_ms <= now_ms)?;
        self.0.pop().map(|Reverse(due)| due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen_common::rng::mix64;

    #[test]
    fn payers_follow_the_plan_and_never_pay_after_expiry() {
        let faults = Faults {
            payers: Some(Slow::parse("50%:uniform:1s..20s").unwrap()),
            payers_last: 0.2,
            payers_never: 0.1,
            ..Faults::none()
        };
        let left_ms = 10_000;
        let all: Vec<Wait> =
            (0..20_000).filter_map(|n| faults.payer(mix64(n), false, left_ms)).collect();
        assert!((9_600..10_400).contains(&all.len()), "{}", all.len());
        let (pay, gone): (Vec<&Wait>, Vec<&Wait>) = all.iter().partition(|wait| wait.detail == 0);
        assert!(pay.iter().all(|wait| (10..100).contains(&wait.steps)));
        assert!(gone.iter().all(|wait| (101..=120).contains(&wait.steps)));
        assert!(gone.iter().all(|wait| wait.detail == Reason::Expired.wire()));
        let last = pay.iter().filter(|wait| wait.steps >= 95).count();
        assert!((1_900..2_500).contains(&last), "{last}");
        let n = (0..).map(mix64).find(|n| faults.payer(*n, false, left_ms).is_some()).unwrap();
        assert_eq!(faults.payer(n, false, left_ms), faults.payer(n, false, left_ms));
        assert_ne!(faults.payer(n, true, left_ms).map(|wait| wait.detail), Some(0));
        // A wait of days is too long to count in steps.
        let never = Faults { payers_never: 1.0, ..faults };
        assert_eq!(never.payer(n, false, 86_400_000).map(|wait| wait.steps), Some(u16::MAX));
    }

    #[test]
    fn slow_refunds_have_their_share_and_bad_texts_are_rejected() {
        let slow_refunds = Slow::parse("20%:3s").ok();
        let faults = Faults { slow_refunds, ..Faults::none() };
        let slow: Vec<Wait> = (0..10_000).filter_map(|n| faults.refund(mix64(n))).collect();
        assert!((1_850..2_150).contains(&slow.len()), "{}", slow.len());
        assert!(slow.iter().all(|wait| *wait == Wait { steps: 30, detail: 0 }));
        assert_eq!(Slow::parse("uniform:1s..5s"), Slow::parse("100%:uniform:1s..5s"));
        for bad in ["", "20%", "20", "120%:1s", "20%:soon"] {
            assert!(Slow::parse(bad).is_err(), "{bad}");
        }
    }
}
