//! Replication lag: the age of the oldest committed block (Raft entry) that a site lacks. No I/O.
//!
//! Sites report their applied index, which is never beyond their disk. Each site measures the
//! others against its own log, and shares the results. The highest one counts, because an observer
//! may be behind itself, or have restarted since the site's last report.

use super::ROW_EXPIRES_US;
use crate::engine::Now;
use crate::engine::record::Records;

/// A shard's newest applied block with records. A site that lacks only the empty blocks of
/// elections has lost nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::worker) struct NewestBlock {
    index: u64,
    /// The block's timestamp, or 0 if it is unknown.
    stamp_us: u64,
    /// How far this site's clock was ahead of that timestamp.
    ahead_us: i64,
}

impl NewestBlock {
    /// Assumes that block `index` had records, which is unknown after a start or a snapshot.
    pub(in crate::worker) fn at(index: u64) -> Self {
        Self { index, ..Self::default() }
    }

    pub(in crate::worker) fn apply(&mut self, index: u64, block: &[u8], now: Now) {
        if let stamp_us @ 1.. = Records::new(block).map_or(0, |records| records.stamp()) {
            *self = Self { index, stamp_us, ahead_us: now.wall_us.wrapping_sub(stamp_us) as i64 };
        }
    }

    pub(super) fn position(&self, applied: u64) -> Position {
        Position { applied, stamp_us: self.stamp_us }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) applied: u64,
    /// The timestamp of [`NewestBlock`].
    pub(super) stamp_us: u64,
}

/// The replication progress that a site appends to its periodic report of what it can reach.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) disk_hung: bool,
    /// Indexed by shard.
    pub(super) positions: Vec<Position>,
    /// The lags that the site has measured itself, indexed by site ID - 1.
    pub(super) lags_s: Vec<Option<u32>>,
}

#[derive(Default)]
pub(super) struct LagMeter {
    /// The site's last report, or `None` if it has sent none.
    progress: Option<Progress>,
    received_at_us: u64,
    /// For each shard, the local wall-clock time up to which the site has all committed blocks.
    caught_up_us: Vec<Option<u64>>,
    pub(super) lag_s: Option<u32>,
}

impl LagMeter {
    pub(super) fn receive(
        &mut self,
        progress: Progress,
        own: impl Iterator<Item = NewestBlock>,
        now: Now,
    ) {
        let positions = &progress.positions;
        self.caught_up_us.resize(positions.len(), None);
        for (at, (position, own)) in positions.iter().zip(own).enumerate() {
            let before = self.progress.as_ref().and_then(|it| it.positions.get(at));
            // Under load, the other site always trails this one, so `measure` never sees it caught
            // up. Use the timestamp of its newest block instead, converted to the local clock.
            if position.stamp_us != 0 && before.is_none_or(|it| it.stamp_us != position.stamp_us) {
                let time_us = position.stamp_us.saturating_add_signed(own.ahead_us);
                self.caught_up_us[at] = self.caught_up_us[at].max(Some(time_us.min(now.wall_us)));
            }
        }
        (self.progress, self.received_at_us) = (Some(progress), now.mono_us);
    }

    pub(super) fn measure(&mut self, own: impl Iterator<Item = NewestBlock>, now: Now) {
        let Some(Progress { positions, .. }) = &self.progress else { return };
        for ((caught_up_us, position), own) in self.caught_up_us.iter_mut().zip(positions).zip(own)
        {
            if position.applied >= own.index {
                *caught_up_us = Some(now.wall_us);
            }
        }
        // The wait for a site's next report does not count as lag until that report is overdue.
        let age_us =
            self.recent(now).map_or(0, |_| now.mono_us.saturating_sub(self.received_at_us));
        let oldest_us = self.caught_up_us.iter().copied().min().flatten();
        self.lag_s = oldest_us.map(|it| seconds(now.wall_us.saturating_sub(it + age_us)));
    }

    /// Returns the site's report, unless it has expired.
    pub(super) fn recent(&self, now: Now) -> Option<&Progress> {
        self.progress.as_ref().filter(|_| now.mono_us <= self.received_at_us + ROW_EXPIRES_US)
    }
}

/// The lags of all sites, as this one reports them to operators.
#[derive(Default)]
pub(super) struct Lags {
    /// The lags as of `updated_at_us`, indexed by site ID - 1.
    known_s: Vec<Option<u32>>,
    /// The time at which this site was last in contact with the leaders of all shards.
    updated_at_us: u64,
}

impl Lags {
    /// Stores the lags. Call this only while in contact with the leaders of all shards.
    pub(super) fn update(&mut self, lags_s: impl Iterator<Item = Option<u32>>, now: Now) {
        self.known_s.clear();
        self.known_s.extend(lags_s);
        self.updated_at_us = now.mono_us;
    }

    /// Returns a site's lag in seconds. Without leaders, this site cannot know what has been
    /// committed since, so it assumes the worst for itself and returns `None` for the others.
    pub(super) fn of(&self, site: u8, is_own: bool, now: Now) -> Option<u32> {
        let known_s = (*self.known_s.get(usize::from(site) - 1)?)?;
        match now.mono_us.saturating_sub(self.updated_at_us) {
            ..=ROW_EXPIRES_US => Some(known_s),
            silent_us => is_own.then(|| known_s.saturating_add(seconds(silent_us))),
        }
    }
}

fn seconds(us: u64) -> u32 {
    (us / 1_000_000).try_into().unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::iter::once;

    fn at(s: u64) -> Now {
        Now { mono_us: s * 1_000_000, wall_us: (1_000_000 + s) * 1_000_000 }
    }

    /// Returns a block written at second `s` by a leader whose clock is 100 s behind.
    fn block(index: u64, s: u64) -> NewestBlock {
        let mut newest = NewestBlock::default();
        newest.apply(index, &(at(s).wall_us - 100_000_000).to_le_bytes(), at(s));
        newest
    }

    fn lag(
        meter: &mut LagMeter,
        own: NewestBlock,
        theirs: Option<NewestBlock>,
        s: u64,
    ) -> Option<u32> {
        if let Some(theirs) = theirs {
            let positions = vec![theirs.position(theirs.index)];
            meter.receive(Progress { positions, ..Progress::default() }, once(own), at(s));
        }
        meter.measure(once(own), at(s));
        meter.lag_s
    }

    #[test]
    fn the_lag_shrinks_while_a_site_catches_up_whatever_the_clocks() {
        let meter = &mut LagMeter::default();
        assert_eq!(lag(meter, block(10, 10), Some(block(9, 10)), 10), Some(0));
        assert_eq!(lag(meter, block(11, 11), None, 11), Some(0), "its report is not overdue");
        assert_eq!(lag(meter, block(70, 70), None, 70), Some(60));
        assert_eq!(
            lag(meter, block(71, 71), Some(NewestBlock::at(9)), 71),
            Some(61),
            "it restarted"
        );
        assert_eq!(lag(meter, block(72, 72), Some(block(50, 50)), 72), Some(22));
        assert_eq!(lag(meter, block(72, 72), Some(block(72, 72)), 73), Some(0));
    }

    #[test]
    fn idle_time_and_elections_are_no_lag() {
        let (meter, mut own) = (&mut LagMeter::default(), block(5, 5));
        assert_eq!(lag(meter, own, Some(own), 5), Some(0));
        own.apply(6, &[], at(6));
        assert_eq!(lag(meter, own, None, 3_600), Some(0));
        assert_eq!(lag(meter, block(7, 3_600), None, 3_604), Some(4));
    }

    #[test]
    fn a_lag_that_cannot_be_measured_is_unknown_and_not_zero() {
        let (meter, own) = (&mut LagMeter::default(), block(9, 9));
        assert_eq!(lag(meter, own, None, 9), None);
        assert_eq!(lag(meter, own, Some(NewestBlock::at(3)), 9), None);
        assert_eq!(lag(meter, own, Some(own), 9), Some(0));
    }
}
