//! Remembers the sites that a forced quorum has removed.
//!
//! They may still run as a second cluster with the same cluster ID. It lacks the newer payments,
//! so it would deny paid orders and charge retries again.

use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The sites that clients avoid because of a forced quorum. Clones share what they learn, and
/// never forget it. See [`Client::open_sharing`](super::Client::open_sharing).
#[derive(Clone, Default)]
pub struct ForcedOut(Arc<watch::Sender<Clusters>>);

/// The removals by cluster ID, because a restored cluster reuses the site IDs under a new one.
#[derive(Default)]
struct Clusters {
    known: BTreeMap<u64, Removals>,
    /// The cluster of the last report.
    current: u64,
}

/// Masks with bit `id - 1` for each site.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct Removals {
    removed: u32,
    /// Sites whose report contradicts `removed`.
    disputing: u32,
}

impl ForcedOut {
    /// Whether no request is sent to this site.
    pub fn avoids(&self, site: u8) -> bool {
        self.current().avoids(site)
    }

    /// Whether this site is avoided, but reports a forced quorum of its own. Two clusters then
    /// take payments, and clients that met them in another order use the other one.
    pub fn is_disputed_by(&self, site: u8) -> bool {
        self.current().disputing & bit(site) != 0
    }

    fn current(&self) -> Removals {
        let clusters = self.0.borrow();
        clusters.of(clusters.current)
    }

    /// Records a site's report, and returns whether that site may be used.
    pub(super) fn learn(&self, cluster: u64, site: u8, removed: u32) -> bool {
        let mut is_usable = false;
        self.0.send_if_modified(|clusters| {
            clusters.current = cluster;
            let known = clusters.known.entry(cluster).or_default();
            let before = *known;
            known.learn(site, removed);
            is_usable = !known.avoids(site);
            *known != before
        });
        is_usable
    }

    pub(super) async fn until_avoided(&self, cluster: u64, site: u8) {
        // The sender lives as long as `self`.
        drop(self.0.subscribe().wait_for(|clusters| clusters.of(cluster).avoids(site)).await);
    }
}

impl Clusters {
    fn of(&self, cluster: u64) -> Removals {
        self.known.get(&cluster).copied().unwrap_or_default()
    }
}

impl Removals {
    fn avoids(self, site: u8) -> bool {
        (self.removed | self.disputing) & bit(site) != 0
    }

    /// Within one cluster the mask only grows, so a report that neither lags behind it nor extends
    /// it comes from another cluster. The one that was seen first wins.
    fn learn(&mut self, site: u8, removed: u32) {
        if removed & !self.removed == 0 {
            return;
        }
        if self.avoids(site) || self.removed & !removed != 0 {
            self.disputing |= bit(site);
        } else {
            self.removed = removed;
        }
    }
}

fn bit(site: u8) -> u32 {
    1_u32.checked_shl(u32::from(site).wrapping_sub(1)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The avoided and the disputing sites after these reports.
    fn after(reports: &[(u8, u32)]) -> [Vec<u8>; 2] {
        let forced_out = ForcedOut::default();
        for (site, removed) in reports {
            assert_eq!(forced_out.learn(7, *site, *removed), !forced_out.avoids(*site));
        }
        [ForcedOut::avoids, ForcedOut::is_disputed_by]
            .map(|holds| (0..=u8::MAX).filter(|site| holds(&forced_out, *site)).collect())
    }

    #[test]
    fn removals_are_never_forgotten_and_a_later_forced_quorum_adds_to_them() {
        assert_eq!(after(&[(1, 0), (3, 0b011), (1, 0), (4, 0)]), [vec![1, 2], vec![]]);
        assert_eq!(after(&[(3, 0b011), (4, 0b111), (3, 0b011)]), [vec![1, 2, 3], vec![]]);
        assert_eq!(after(&[(1, 1 << 31)]), [vec![32], vec![]]);
    }

    #[test]
    fn of_two_forced_quorums_the_first_one_seen_stays_in_use() {
        assert_eq!(after(&[(3, 0b011), (1, 0b110), (3, 0b011)]), [vec![1, 2], vec![1]]);
        assert_eq!(after(&[(1, 0b110), (3, 0b011)]), [vec![2, 3], vec![3]]);
        // Site 4 has joined site 1, which site 3 cannot know.
        assert_eq!(after(&[(3, 0b011), (4, 0b110)]), [vec![1, 2, 4], vec![4]]);
    }

    #[test]
    fn a_restored_cluster_may_use_the_same_site_ids() {
        let forced_out = ForcedOut::default();
        assert!(forced_out.learn(7, 3, 0b011));
        assert!(forced_out.learn(8, 1, 0) && !forced_out.avoids(1));
        assert!(!forced_out.learn(7, 1, 0));
    }
}
