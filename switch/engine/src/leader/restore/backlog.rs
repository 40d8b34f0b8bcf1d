//! Limits the outstanding queries of probes at one channel. A probe searches the providers for a
//! payment that a restore may have lost. Every retry of a request starts a new probe, so without a
//! limit, a slow provider would only respond to queries whose probes have timed out.

use std::collections::BTreeMap;

const LIMIT_MIN: usize = 8;
const LIMIT_INITIAL: usize = 32;

/// Whether a merchant that holds `own` of the `used` slots may take another. Alone it can reach
/// `limit`, and half as much again is reserved for the others.
pub(super) fn is_within_share(used: usize, own: usize, limit: usize) -> bool {
    2 * used + own.min(used) < 3 * limit
}

/// A channel's outstanding probe queries. Their limit rises with each prompt response, and falls
/// with each late or missing one.
pub(super) struct QueryLimiter {
    limit: usize,
    /// A probe's timeout.
    timeout_us: u64,
    /// When each query was queued, and its merchant, by query ID. An entry outlasts its probe.
    queries: BTreeMap<u64, (u64, u32)>,
    /// The number of these queries, by merchant.
    counts: BTreeMap<u32, usize>,
}

impl QueryLimiter {
    pub(super) fn new(timeout_us: u64) -> Self {
        Self { limit: LIMIT_INITIAL, timeout_us, queries: BTreeMap::new(), counts: BTreeMap::new() }
    }

    pub(super) fn count_of(&self, merchant: u32) -> usize {
        self.counts.get(&merchant).copied().unwrap_or_default()
    }

    pub(super) fn has_capacity(&self, merchant: u32) -> bool {
        is_within_share(self.queries.len(), self.count_of(merchant), self.limit)
    }

    pub(super) fn add(&mut self, id: u64, merchant: u32, now_us: u64) {
        self.queries.insert(id, (now_us, merchant));
        *self.counts.entry(merchant).or_default() += 1;
    }

    pub(super) fn remove(&mut self, id: u64, now_us: u64) {
        let Some((queued_us, merchant)) = self.queries.remove(&id) else { return };
        self.counts.entry(merchant).and_modify(|count| *count -= 1);
        // A probe needs up to four rounds of queries.
        if now_us > queued_us + self.timeout_us / 4 {
            self.limit = LIMIT_MIN.max(self.limit - 1);
        } else if 2 * self.queries.len() >= self.limit || self.limit < LIMIT_INITIAL {
            self.limit += 1;
        }
    }

    /// Drops the queries that will get no response.
    pub(super) fn expire(&mut self, now_us: u64) {
        while let Some((&id, &(queued_us, _))) = self.queries.first_key_value()
            && now_us >= queued_us + 2 * self.timeout_us
        {
            self.remove(id, now_us);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the backlog at time 0. Returns how many queries fit.
    fn fill(backlog: &mut QueryLimiter) -> u64 {
        let mut count = 0;
        while backlog.has_capacity(0) {
            backlog.add(count, 0, 0);
            count += 1;
        }
        count
    }

    #[test]
    fn the_limit_follows_the_providers_latency() {
        let mut backlog = QueryLimiter::new(2_000);
        for (latency_us, expected) in [(500, 32), (501, 43), (500, 8), (501, 16)] {
            assert_eq!(fill(&mut backlog), expected);
            (0..expected).for_each(|id| backlog.remove(id, latency_us));
        }
        fill(&mut backlog);
        backlog.expire(2_000);
        assert!(!backlog.has_capacity(0), "the provider still has them");
        backlog.expire(4_000);
        assert_eq!(fill(&mut backlog), 8);
    }
}
