//! The state of each site as operators see it, such as serving, drained or unreachable.

use crate::admin::api::{SiteState, SiteStatus};
use crate::queues::cluster_view::ClusterView;
use crate::worker::Report;

/// Returns an entry for each configured site. `witnesses` has a bit per site ID.
pub fn status(cluster_view: &ClusterView, report: &Report, witnesses: u64) -> Vec<SiteStatus> {
    let entry = |site: u8| {
        let is_local = site == cluster_view.site();
        let route = cluster_view.route(site).filter(|_| !is_local);
        let is_reachable =
            is_local || route.is_some_and(crate::queues::cluster_view::PeerRoute::is_up);
        let is_member = report.shards.iter().any(|shard| shard.members.contains(u64::from(site)));
        let is_in = |set: u64| set >> site & 1 == 1;
        let health = report.site(site.into());
        SiteStatus {
            site: site.into(),
            state: match is_reachable {
                _ if !is_member => SiteState::NoMember,
                false => SiteState::Unreachable,
                true if is_in(witnesses) => SiteState::Witness,
                true if is_in(report.drained) => SiteState::Drained,
                true => SiteState::Serves,
            },
            unreachable_since_ms: route.and_then(|route| route.down_since_ms()),
            leads: report.shards.iter().filter(|s| s.leader == u16::from(site)).count() as u64,
            leader_priority: report.priorities.of(site.into()),
            disk_hung: health.is_some_and(|it| it.disk_hung),
            lag_s: health.and_then(|it| it.lag_s),
        }
    };
    (1..=cluster_view.sites()).map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Members;

    #[test]
    fn each_site_shows_its_most_important_state() {
        let members = Members::new(&[1, 2, 3, 4]);
        let mut report = Report { drained: 1 << 3, ..Report::default() };
        report.shards.resize_with(1, Default::default);
        report.shards[0].members = members;
        let cluster_view = ClusterView::new(1, 5, 1);
        let route = |site| cluster_view.route(site).expect("a site");
        [2, 3, 4].into_iter().for_each(|site| route(site).set_up(true));
        let states = || status(&cluster_view, &report, 1 << 4).into_iter().map(|site| site.state);
        use SiteState::*;
        assert!(states().eq([Serves, Serves, Drained, Witness, NoMember]));
        route(3).set_up(false);
        let unreachable = status(&cluster_view, &report, 1 << 4).swap_remove(2);
        assert_eq!(unreachable.state, Unreachable);
        assert!(unreachable.unreachable_since_ms.is_some());
        route(3).set_up(true);
        assert_eq!(status(&cluster_view, &report, 0)[2].unreachable_since_ms, None);
    }
}
