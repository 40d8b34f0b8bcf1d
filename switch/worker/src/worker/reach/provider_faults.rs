//! Recognises faults that seem to be this site's, but are probably the provider's. Does no I/O.
//!
//! - **A queue.** It can lose charges until the leader's limit has drained it, and an idle site
//!   would then seem better, but would flood the same queue until it had learnt the limit too.
//! - **The end of an outage that affected all sites.** They detect it several seconds apart.

use crate::engine::Engine;
use crate::engine::capacity::Capacity;
use crate::queues::reach::{Row, Table};
use protocol::id::ShortText;
use std::collections::BTreeMap;
use std::ops::Range;

/// All sites detect the end of an outage within this time, even if hanging probes slow them.
const DETECTED_WITHIN_US: u64 = 10_000_000;
/// The shortest outage that counts. Shorter ones slow no probes, and occur at every start.
const OUTAGE_MIN_US: u64 = 1_000_000;

/// The recent faults of providers. Both maps are keyed by channel ID.
#[derive(Default)]
pub(in crate::worker) struct ProviderFaults {
    /// The requests per second that a provider completes, while this site limits them.
    limited: BTreeMap<u16, u32>,
    /// The period in which no site reached the channel, if that was recent.
    outages_us: BTreeMap<u16, Range<u64>>,
}

impl ProviderFaults {
    /// Records the providers that seem to queue, and lists those that still respond in `own`.
    pub(super) fn record_limits(
        &mut self,
        own: &mut Row,
        engine: &Engine,
        capacity: &Capacity,
        now_us: u64,
    ) {
        let limit = |channel| Some((channel, capacity.provider_rate(channel, now_us)?));
        self.limited = engine.routed_channels().filter_map(limit).collect();
        own.limited.clear();
        own.limited.extend(self.limited.iter().filter(|it| *it.1 > 0).map(|it| it.0));
    }

    /// Records the channels that none of `candidates`, a bitmask of possible leaders, reaches.
    pub(super) fn record_outages(&mut self, table: &Table, candidates: u64, now_us: u64) {
        self.outages_us.retain(|_, it| now_us < it.end + DETECTED_WITHIN_US);
        let rows = || table.rows().filter(|(site, _)| candidates >> site & 1 == 1).map(|it| it.1);
        for channel in rows().take(1).flat_map(|first| &first.unreachable) {
            if rows().all(|row| row.unreachable.contains(channel)) {
                self.outages_us.entry(*channel).or_insert(now_us..now_us).end = now_us;
            }
        }
    }

    /// Whether a shard uses a provider whose limit this site has learnt.
    pub(super) fn is_limited(&self, engine: &Engine) -> bool {
        !self.limited.is_empty()
            && engine.demand().any(|((channel, _), _)| self.limited.contains_key(&channel))
    }

    /// Whether these faults explain every advantage that another site has for a shard.
    pub(super) fn explain_advantage(&self, engine: &Engine, own: &Row, theirs: &Row) -> bool {
        let (own, theirs) = (&own.health, &theirs.health);
        if own == theirs {
            return false;
        }
        // An idle shard's next payment may need any channel.
        let idle = engine.routed_channels().filter(|_| engine.demand().len() == 0);
        let targets = engine.demand().map(|it| it.0).chain(idle.map(|it| (it, ShortText::EMPTY)));
        let worse = targets.filter(|it| own.failure_rate(*it) > theirs.failure_rate(*it));
        let mut are_explained = worse.map(|(channel, _)| self.has_fault(channel)).peekable();
        are_explained.peek().is_some() && are_explained.all(|it| it)
    }

    /// Whether the provider queues, or has just had an outage. A rate of 0 does not count as
    /// queueing: the provider may be unreachable from this site alone.
    fn has_fault(&self, channel: u16) -> bool {
        self.limited.get(&channel) > Some(&0)
            || self.outages_us.get(&channel).is_some_and(|it| it.end >= it.start + OUTAGE_MIN_US)
    }
}
