//! ISO 8583 trace numbers (STANs) of card channels (docs/internals/state-machine.md, C19).
//!
//! Each shard cycles through its own *share* (part) of the numbers. The replicated state counts the
//! numbers that records have taken, and notes the count at the start of an hour and of a day. A
//! number repeats within such a period only if more than a share was taken since.
//!
//! The log holds each channel's range. It changes only before a shard's first number of a period.

use crate::Level;
use crate::config::{CardConfig, TracePeriod, TraceRange};
use crate::record::{Body, put_u16, put_u64};
use std::collections::BTreeMap;

/// The highest trace number of a purchase or refund. Network messages use those above it.
pub const TRACE_MAX: u32 = 990_000;

/// A shard's trace number counters, by channel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traces(BTreeMap<u16, Counter>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counter {
    taken: u64,
    /// The starts of two periods for each [`TracePeriod`]. Both lengths are tracked, as applying a
    /// record must not depend on the configuration. The previous period is kept because the next
    /// leader's clock may still be in it.
    starts: [[Start; 2]; 2],
    range: TraceRange,
    /// How many numbers were taken from earlier ranges.
    before_range: u64,
}

/// How many numbers had been taken when a period began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Start {
    period: u64,
    taken: u64,
}

impl TracePeriod {
    /// The index of the period that contains this Unix time.
    pub(crate) fn at(self, wall_us: u64) -> u64 {
        match self {
            Self::Hour => wall_us / 3_600_000_000,
            Self::Day => wall_us / 86_400_000_000,
        }
    }
}

impl Default for TraceRange {
    fn default() -> Self {
        Self::ALL
    }
}

impl TraceRange {
    /// The default range.
    pub const ALL: Self = Self { first: 1, last: TRACE_MAX };
    /// The smallest size. It leaves numbers for every shard, and network numbers for every site.
    pub const SIZE_MIN: u32 = 10_000;

    /// The range, if it is within [`Self::ALL`] and large enough.
    pub fn new(first: u32, last: u32) -> Option<Self> {
        let is_large = last.checked_sub(first)? >= Self::SIZE_MIN - 1;
        (first >= 1 && last <= TRACE_MAX && is_large).then_some(Self { first, last })
    }

    /// Whether a number is in both ranges.
    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// This range's part of the numbers for network messages. Disjoint ranges get disjoint parts.
    pub fn network(self) -> std::ops::Range<u32> {
        let (all, above) = (u64::from(TRACE_MAX), u64::from(999_999 - TRACE_MAX));
        let scale = |count: u32| TRACE_MAX + 1 + (u64::from(count) * above / all) as u32;
        scale(self.first - 1)..scale(self.last)
    }

    fn share(self, shards: u16) -> u64 {
        u64::from(self.last - self.first + 1) / u64::from(shards)
    }

    pub(crate) fn encode(self, b: &mut Vec<u8>) {
        b.extend([self.first, self.last].map(u32::to_le_bytes).as_flattened());
    }

    pub(crate) fn read(b: &mut Body<'_>) -> Option<Self> {
        Self::new(b.u32()?, b.u32()?)
    }
}

/// A shard's trace numbers at one channel in the current period.
#[derive(Clone, Copy, Debug)]
pub struct TraceUsage {
    /// How many numbers are used.
    pub used: u64,
    pub(crate) share: u64,
    /// The range to record before the next number is taken.
    pub(crate) new_range: Option<TraceRange>,
    /// Whether each attempt may need a second number for its capture.
    pub(crate) has_captures: bool,
}

impl TraceUsage {
    /// The usage in a period at which a shard stops starting purchases: 90% of its share, or half
    /// of that if each may need a capture.
    pub fn purchases_max(self) -> u64 {
        self.share * if self.has_captures { 45 } else { 90 } / 100
    }

    /// The limit for merchants' refunds. The rest is for automatic ones, which cannot be rejected.
    pub(crate) fn refunds_max(self) -> u64 {
        self.share * 99 / 100
    }
}

impl Traces {
    /// The shard's next number at a channel. A number belongs to the same shard in every range, so
    /// shards can change ranges at different times.
    pub(crate) fn next(&self, channel: u16, shard: u16, shards: u16) -> u32 {
        let Counter { taken, range, .. } = self.0.get(&channel).copied().unwrap_or_default();
        let (round, shards) = ((taken % range.share(shards)) as u32, u32::from(shards));
        let offset = (u32::from(shard) + shards - (range.first - 1) % shards) % shards;
        range.first + round * shards + offset
    }

    /// Takes all later numbers from this range.
    pub(crate) fn set_range(&mut self, channel: u16, range: TraceRange) {
        let count = self.0.entry(channel).or_default();
        (count.range, count.before_range) = (range, count.taken);
    }

    /// Counts a number that a record of this time takes.
    pub(crate) fn take(&mut self, channel: u16, level: Level, wall_us: u64) {
        let count = self.0.entry(channel).or_default();
        for length in [TracePeriod::Hour, TracePeriod::Day] {
            let (period, starts) = (length.at(wall_us), &mut count.starts[length as usize]);
            if starts.iter().all(|start| start.period != period) {
                // Keep the period nearest to the new one. After a slow clock, that is not the last
                // one used.
                let [last, other] = starts.map(|start| start.period.abs_diff(period));
                let kept = usize::from(level.keeps_nearest_trace_period() && other < last);
                *starts = [Start { period, taken: count.taken }, starts[kept]];
            }
        }
        count.taken += 1;
    }

    /// The usage in the period that holds this time.
    pub(crate) fn usage(
        &self,
        channel: u16,
        config: &CardConfig,
        level: Level,
        wall_us: u64,
    ) -> TraceUsage {
        let count = self.0.get(&channel).copied().unwrap_or_default();
        let period = config.period.at(wall_us);
        let start = count.starts[config.period as usize].iter().find(|it| it.period == period);
        let changes = start.is_none() && config.range != count.range && level.has_trace_ranges();
        let new_range = changes.then_some(config.range);
        let share = new_range.unwrap_or(count.range).share(config.shards);
        let used = match start {
            // A slow clock is still in a period of the previous range, whose numbers are unknown.
            Some(start) if start.taken < count.before_range => share,
            Some(start) => count.taken - start.taken,
            None => 0,
        };
        TraceUsage { used, share, new_range, has_captures: false }
    }

    /// Appends the counters to a checkpoint's head.
    pub(crate) fn encode(&self, level: Level, b: &mut Vec<u8>) {
        put_u16(b, self.0.len() as u16);
        for (channel, count) in &self.0 {
            put_u16(b, *channel);
            put_u64(b, count.taken);
            for start in count.starts.as_flattened() {
                put_u64(b, start.period);
                put_u64(b, start.taken);
            }
            if level.has_trace_ranges() {
                count.range.encode(b);
                put_u64(b, count.before_range);
            }
        }
    }

    pub(crate) fn read(level: Level, b: &mut Body<'_>) -> Option<Self> {
        let mut all = BTreeMap::new();
        for _ in 0..b.u16()? {
            let last = all.last_key_value().map_or(0, |(last, _)| *last);
            let channel = b.u16().filter(|channel| *channel > last)?;
            let mut count = Counter { taken: b.u64()?, ..Counter::default() };
            for start in count.starts.as_flattened_mut() {
                *start =
                    Start { period: b.u64()?, taken: b.u64().filter(|it| *it <= count.taken)? };
            }
            if level.has_trace_ranges() {
                count.range = TraceRange::read(b)?;
                count.before_range = b.u64().filter(|it| *it <= count.taken)?;
            }
            all.insert(channel, count);
        }
        Some(Self(all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::CardRefunds;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    const MINUTE_US: u64 = 60_000_000;

    fn ranges() -> impl Strategy<Value = TraceRange> {
        let any = (1..400_000_u32, 500_000..=TRACE_MAX);
        prop_oneof![Just(TraceRange::ALL), any.prop_map(|(first, last)| TraceRange { first, last })]
    }

    #[test]
    fn a_slow_clock_does_not_displace_the_count_of_the_previous_period() {
        let (period, range, refunds) = (TracePeriod::Hour, TraceRange::ALL, CardRefunds::Off);
        let config = CardConfig { shards: 1, period, range, refunds, terminals: vec![] };
        let mut traces = Traces::default();
        for hour in [167, 166, 168] {
            traces.take(1, Level::NEWEST, hour * 60 * MINUTE_US);
        }
        assert_eq!(traces.usage(1, &config, Level::NEWEST, 167 * 60 * MINUTE_US).used, 3);
    }

    proptest! {
        /// Each step is a leader with its own range, whose clock may be behind its predecessor's.
        #[test]
        fn no_number_repeats_in_its_period_or_belongs_to_another_shard(
            shards in 9_000..20_000_u16,
            shard in 0..9_000_u16,
            period in prop::sample::select(vec![TracePeriod::Hour, TracePeriod::Day]),
            steps in prop::collection::vec((0..40_u64, 0..30_u64, 0..80, ranges()), 1..40),
        ) {
            let (level, refunds) = (Level::NEWEST, CardRefunds::Off);
            let config = |range| CardConfig { shards, period, range, refunds, terminals: vec![] };
            let (mut traces, mut seen, mut minute) = (Traces::default(), BTreeSet::new(), 10_000);
            let mut by_period = BTreeMap::new();
            for (passed, behind, wanted, range) in steps {
                minute += passed;
                let wall_us = (minute - behind) * MINUTE_US;
                for _ in 0..wanted {
                    let usage = traces.usage(1, &config(range), level, wall_us);
                    if usage.used < usage.share {
                        if let Some(range) = usage.new_range {
                            traces.set_range(1, range);
                        }
                        let trace = traces.next(1, shard, shards);
                        traces.take(1, level, wall_us);
                        let range = by_period.entry(period.at(wall_us)).or_insert(range);
                        prop_assert!((range.first..=range.last).contains(&trace));
                        prop_assert!(seen.insert((period.at(wall_us), trace)));
                        prop_assert_eq!((trace - 1) % u32::from(shards), u32::from(shard));
                    }
                }
            }
            let tomorrow_us = (minute + 1_440) * MINUTE_US;
            prop_assert_eq!(traces.usage(1, &config(TraceRange::ALL), level, tomorrow_us).used, 0);
            let mut bytes = Vec::new();
            traces.encode(level, &mut bytes);
            prop_assert_eq!(Traces::read(level, &mut Body(&bytes)), Some(traces));
        }

        #[test]
        fn adjacent_ranges_divide_the_network_numbers(cut in 10_000..=980_000_u32) {
            let [low, high] = [(1, cut), (cut + 1, TRACE_MAX)]
                .map(|(first, last)| TraceRange::new(first, last).unwrap().network());
            prop_assert_eq!((low.start, low.end, high.end), (990_001, high.start, 1_000_000));
            prop_assert!(low.len().min(high.len()) >= usize::from(crate::record::SITES_END));
        }
    }
}
