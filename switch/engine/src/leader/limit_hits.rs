//! Finds the merchants that keep hitting a limit. This is volatile state of the leader, and it
//! allocates nothing, because a merchant can cause any number of rejections.

use super::Rejected;
use crate::{Engine, Now};
use protocol::code::Code;
use protocol::id::MchId;

const PERIOD_MS: u64 = 5_000;
/// How long a rejection is remembered.
const WINDOW_MS: u64 = u64::BITS as u64 * PERIOD_MS;
/// How many periods must have rejections before a merchant is reported. One burst can span two.
const PERIODS_MIN: u32 = 3;

/// The periods in which a limit has rejected a merchant's requests.
#[derive(Default)]
pub(crate) struct Hits {
    /// The period of the latest rejection.
    newest: u64,
    /// Bit `n` is period `newest - n`.
    periods: u64,
}

impl Hits {
    /// Records a rejection, and returns whether the merchant keeps hitting the limit.
    fn add(&mut self, at_ms: u64) -> bool {
        let period = at_ms / PERIOD_MS;
        let elapsed = period.abs_diff(std::mem::replace(&mut self.newest, period));
        self.periods =
            if elapsed < u64::from(u64::BITS) { (self.periods << elapsed) | 1 } else { 1 };
        self.periods.count_ones() >= PERIODS_MIN
    }
}

/// The latest rejection of a merchant that keeps hitting a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitHit {
    /// The merchant.
    pub mch_id: MchId,
    /// The limit's name.
    pub limit: &'static str,
    /// The time of the rejection, in Unix milliseconds.
    pub at_ms: u64,
}

impl LimitHit {
    /// Whether the rejection is recent enough to report.
    pub fn is_recent(&self, now_ms: u64) -> bool {
        now_ms < self.at_ms + WINDOW_MS
    }
}

/// A shard's most recently rejected merchants.
pub type LimitHits = [Option<LimitHit>; 4];

impl Engine {
    /// Rejects a request that exceeds a rate.
    pub(super) fn rate_limited(
        &mut self,
        merchant: u32,
        limit: &'static str,
        retry_ms: u32,
        now: Now,
    ) -> Rejected {
        self.note_hit(merchant, limit, now);
        let merchant = &self.state.merchants.at(merchant).merchant;
        Rejected(Code::RateLimited, merchant.retry_ms(retry_ms, now.wall_us / 1000))
    }

    /// Notes a rejected payment if a limit on amounts is the cause.
    pub(super) fn note_amount_limit(&mut self, merchant: u32, code: Code, now: Now) {
        match code {
            Code::DailyCapExceeded => self.note_hit(merchant, "daily_cap", now),
            Code::SingleLimitExceeded => self.note_hit(merchant, "single_max", now),
            _ => {}
        }
    }

    #[cold]
    fn note_hit(&mut self, merchant: u32, limit: &'static str, now: Now) {
        let (entry, at_ms) = (self.state.admission(merchant), now.wall_us / 1000);
        if !entry.hits.add(at_ms) {
            return;
        }
        let mch_id = entry.merchant.mch_id;
        // Use the merchant's own slot, or else an empty one, or else the oldest.
        let slot = self.leader.limit_hits.iter_mut().min_by_key(|slot| match slot {
            Some(hit) => (hit.mch_id != mch_id, hit.at_ms),
            None => (true, 0),
        });
        if let Some(slot) = slot {
            *slot = Some(LimitHit { mch_id, limit, at_ms });
        }
    }
}
