//! An open breaker's technical failure rate, for the alarm and for leader placement.
//!
//! Unlike its breaker, a report expires: a site that has given up its shards gets no more charges,
//! so no success could ever clear it. Neither routing nor the operators' list of breakers reads it.

use super::window::Window;
use super::{Owner, Verdict};

/// The failures that start a report, if they come from several merchants.
const FAILURES_MIN: u32 = 5;
/// The failures in a row that start a merchant's report: one more than the five that open its
/// breaker, because a single payer's retries can cause five.
const MERCHANT_FAILURES_IN_A_ROW: u32 = 6;
/// The failures that start a merchant's report, if other charges succeed between them.
const MERCHANT_FAILURES_MIN: u32 = 8;
/// A lower failure rate is not worth a change of leader.
const SERIOUS_PERCENT: u8 = 20;
/// How long a report outlasts its last failure or diverted payment. Each recurrence moves to the
/// next lifetime. When the breaker closes, the shortest lifetime still applies, because a busy
/// channel's breaker can close by chance.
const LIFETIMES_S: [u64; 4] = [2, 30, 120, 600];

#[derive(Default)]
pub(super) struct Report {
    failed: Window,
    /// The failure rate, or 0 if there is no report.
    percent: u8,
    /// Whether payments had no better channel, so that the fault makes them fail.
    costs_sales: bool,
    renewed_at_us: u64,
    /// An index into [`LIFETIMES_S`].
    step: usize,
    /// No charge has been counted since the report expired.
    has_expired: bool,
}

impl Report {
    pub(super) fn count(&mut self, verdict: Verdict) {
        // The fault may be over, so a stray error must not revive its report.
        if std::mem::take(&mut self.has_expired) && verdict != Verdict::Failed {
            self.failed = Window::default();
        }
        self.failed.push(verdict == Verdict::Failed);
    }

    /// Starts or renews the report after a failure at an open breaker.
    pub(super) fn raise(&mut self, owner: Owner, now_us: u64) {
        let needed = if owner == Owner::Merchant { MERCHANT_FAILURES_MIN } else { FAILURES_MIN };
        if self.failed.hits() >= needed || self.failed.hits_in_a_row() >= MERCHANT_FAILURES_IN_A_ROW
        {
            self.step =
                (self.step + usize::from(self.percent == 0)).clamp(1, LIFETIMES_S.len() - 1);
            // The healthy time before the first failure must not dilute the rate.
            self.percent = self.failed.since_oldest_hit().percent();
            self.renew(now_us);
        }
    }

    pub(super) fn renew(&mut self, now_us: u64) {
        self.renewed_at_us = now_us;
    }

    /// Notes a payment that had no better channel. Only lost charges are worth another leader: if
    /// they are merely slow, the provider may queue, and a new leader would flood that queue.
    pub(super) fn count_last_resort(&mut self, may_be_sites_fault: bool, lost_percent: u8) {
        let is_serious = self.percent.min(lost_percent) >= SERIOUS_PERCENT;
        // Slow charges renew the report, so it can long outlast the losses of a queue's first flood.
        let still_loses = self.costs_sales && lost_percent > 0;
        self.costs_sales = may_be_sites_fault && (is_serious || still_loses);
    }

    pub(super) fn recover(&mut self) {
        (self.failed, self.step) = (Window::default(), 0);
    }

    pub(super) fn age(&mut self, now_us: u64) {
        if self.percent > 0 && now_us >= self.renewed_at_us + LIFETIMES_S[self.step] * 1_000_000 {
            (self.percent, self.costs_sales, self.has_expired) = (0, false, true);
        }
    }

    /// The percentage, in steps of ten so that it seldom changes, and whether it costs sales.
    pub(super) fn get(&self) -> Option<(u8, bool)> {
        (self.percent > 0).then(|| (((self.percent + 5) / 10).clamp(1, 9) * 10, self.costs_sales))
    }
}
