//! Reports to operators which peers, channels and gateways each site can reach.

use crate::admin::api::{LinkStatus, ReachStatus};
use crate::metrics::Metrics;
use crate::queues::reach::{Path, PeerReach, Row, Table};
use crate::worker::Report;

/// Returns an entry for each member that has reported recently. `witnesses` has a bit per site.
pub fn status(
    table: &Table,
    report: &Report,
    metrics: &Metrics,
    witnesses: u64,
) -> Vec<ReachStatus> {
    let is_member = |site: u8| {
        usize::from(site) <= table.0.len()
            && report.shards.iter().any(|shard| shard.members.contains(site.into()))
    };
    let name = |id: &u16| metrics.channel(*id).map_or_else(|| id.to_string(), |it| it.name.clone());
    let entry = |(site, row): (u8, &Row)| {
        let links = (1..=u8::MAX).zip(&row.links).filter(|(to, _)| *to != site && is_member(*to));
        ReachStatus {
            site: site.into(),
            links: links.map(|(to, it)| peer_status(to, *it)).collect(),
            unreachable_channels: row.unreachable.iter().map(name).collect(),
            gateways: row.gateways.into(),
            gateways_missing: witnesses >> site & 1 == 0 && table.lacks_gateways(site),
        }
    };
    table.rows().filter(|(site, _)| is_member(*site)).map(entry).collect()
}

fn peer_status(to: u8, PeerReach { path, fault }: PeerReach) -> LinkStatus {
    let (via, mut text) = match path {
        Path::Down => (None, "down".to_owned()),
        Path::Direct => (None, "direct".to_owned()),
        Path::Via(site) => (Some(site.into()), format!("via site {site}")),
    };
    text.extend(fault.map(|fault| format!(" ({})", fault.text())));
    let cause = fault.map(|fault| fault.name().to_owned());
    LinkStatus { to: to.into(), up: path != Path::Down, via, cause, text }
}
