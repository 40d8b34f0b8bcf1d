//! The ages of all sites' backups. One site's backup protects the cluster, so the newest counts.

use std::collections::BTreeMap;

/// The largest tolerated lag of a continuous backup, seconds.
pub const LAG_MAX_S: u64 = 60;
/// The lag above which an alarm pages, in seconds.
pub const STALLED_S: u64 = 300;

/// Seconds since a site's last backups. `None`: it has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ages {
    /// The full backup.
    pub full_s: Option<u64>,
    /// The continuous backup, which copies the log's tail.
    pub tail_s: Option<u64>,
}

/// Backup ages, shared by the thread that measures them and the worker that exchanges them.
#[derive(Debug, Default)]
pub struct Backups {
    /// This site's ages, or `None` until the first measurement.
    pub own: Option<Ages>,
    /// Each other site's last report, and the monotonic time of its arrival.
    pub reports: BTreeMap<u8, (Ages, u64)>,
}

impl Backups {
    /// The cluster's ages. The report of a silent site keeps ageing.
    pub fn newest(&self, mono_us: u64) -> Ages {
        let others = self.reports.values().map(|(ages, at_us)| {
            let aged = |age: u64| age.saturating_add(mono_us.saturating_sub(*at_us) / 1_000_000);
            Ages { full_s: ages.full_s.map(aged), tail_s: ages.tail_s.map(aged) }
        });
        let all = others.chain(self.own);
        let tail_s = all.clone().filter_map(|ages| ages.tail_s).min();
        let Some(newest) = tail_s else {
            return Ages { full_s: all.filter_map(|ages| ages.full_s).min(), tail_s };
        };
        // Only a site's own full backup deletes its tails, so no other may hide its failure.
        let following = all.filter(|ages| ages.tail_s.is_some_and(|age| age - newest <= LAG_MAX_S));
        Ages { full_s: following.filter_map(|ages| ages.full_s).max(), tail_s }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_backup_counts_unless_tails_depend_on_an_older_one() {
        let ages = |full_s, tail_s| Ages { full_s: Some(full_s), tail_s };
        let mut backups = Backups { own: Some(ages(100, None)), ..Backups::default() };
        backups.reports.extend([(2, (ages(10, None), 0)), (3, (Ages::default(), 0))]);
        assert_eq!(backups.newest(5_000_000), ages(15, None));
        backups.reports.insert(3, (ages(4000, Some(1)), 0));
        assert_eq!(backups.newest(5_000_000), ages(4005, Some(6)));
        backups.own = Some(ages(100, Some(0)));
        assert_eq!(backups.newest(5_000_000), ages(4005, Some(0)), "site 3's tails pile up");
        assert_eq!(backups.newest(90_000_000), ages(100, Some(0)), "site 3 is gone");
        backups.own = Some(ages(100, Some(900)));
        assert_eq!(backups.newest(5_000_000), ages(4005, Some(6)), "only site 3 still follows");
    }
}
