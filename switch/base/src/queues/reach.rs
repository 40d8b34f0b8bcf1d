//! The reachability table: which sites and channels each site reaches. Each site measures its own
//! row and sends it to the others.
//!
//! Leader placement, the choice of a relay and the operators' diagnosis all read this table. It is
//! only advice: a wrong or stale row can cost availability, but never money.

use crate::engine::Target;
use protocol::id::ShortText;
use std::collections::{BTreeMap, BTreeSet};

pub use crate::metrics::reach::LinkFault;

/// The path of a site's connection to a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Path {
    #[default]
    Down,
    Direct,
    /// Relayed by the site with this ID.
    Via(u8),
}

/// The state of a site's connection to a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerReach {
    pub path: Path,
    pub fault: Option<LinkFault>,
}

/// What one site reaches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// The connections to peers, indexed by site ID - 1.
    pub links: Vec<PeerReach>,
    /// The routed channels that it cannot reach, ascending. Listing these, and not the others,
    /// keeps sites equal while a new channel or route is rolled out.
    pub unreachable: Vec<u16>,
    /// The channels whose providers respond, but have no capacity to spare for probes.
    pub limited: Vec<u16>,
    /// Gateway connections.
    pub gateways: u16,
    /// Whether any of them comes from another machine.
    pub has_remote_gateway: bool,
    pub health: Health,
}

/// What a site would fail to serve as a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The shards with an account for which it has no confirmed keys.
    pub shards_without_keys: BTreeSet<u16>,
    /// Failure rates in percent. Healthy targets are absent.
    pub failing: BTreeMap<Target, u8>,
}

impl Health {
    /// The share of a target's requests that would fail, in percent.
    pub fn failure_rate(&self, (channel, signer): Target) -> u8 {
        let of = |signer| self.failing.get(&(channel, signer)).copied().unwrap_or(0);
        of(signer).max(of(ShortText::EMPTY))
    }
}

impl Row {
    pub fn link(&self, site: u8) -> PeerReach {
        self.links.get(usize::from(site).wrapping_sub(1)).copied().unwrap_or_default()
    }

    /// Whether this row's site reaches every channel that `other` reaches.
    pub fn covers(&self, other: &Self) -> bool {
        self.unreachable.iter().all(|channel| other.unreachable.binary_search(channel).is_ok())
    }
}

/// The current rows, indexed by site ID - 1. A site that has not reported recently has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table(pub Vec<Option<Row>>);

impl Table {
    pub fn row(&self, site: u8) -> Option<&Row> {
        self.0.get(usize::from(site).wrapping_sub(1))?.as_ref()
    }

    pub fn rows(&self) -> impl Iterator<Item = (u8, &Row)> {
        (1..).zip(&self.0).filter_map(|(site, row)| Some((site, row.as_ref()?)))
    }

    /// A site with direct links to both. Successive attempts get the candidates in turn.
    pub fn relay(&self, from: u8, to: u8, attempt: usize) -> Option<u8> {
        let is_direct =
            |from, to| self.row(from).is_some_and(|it| it.link(to).path == Path::Direct);
        let fits = |via: &u8| is_direct(from, *via) && is_direct(*via, from) && is_direct(*via, to);
        let relays = || self.rows().map(|(site, _)| site).filter(fits);
        relays().nth(attempt.checked_rem(relays().count())?)
    }

    /// Whether any site but `except` has a connection to `site`.
    pub fn is_reached(&self, site: u8, except: u8) -> bool {
        self.rows().any(|(from, row)| from != except && row.link(site).path != Path::Down)
    }

    /// Whether gateways reach other sites but not this one. Its own HTTP API server always does, so
    /// local connections prove nothing where other sites have more, from other machines.
    pub fn lacks_gateways(&self, site: u8) -> bool {
        let Some(own) = self.row(site).filter(|own| !own.has_remote_gateway) else { return false };
        self.rows().any(|(_, other)| {
            other.gateways > own.gateways && (own.gateways == 0 || other.has_remote_gateway)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Path::{Direct, Down, Via};

    #[test]
    fn a_relay_needs_direct_links_to_both_ends() {
        let row = |paths: [Path; 5]| {
            let links = paths.map(|path| PeerReach { path, fault: None }).into();
            Some(Row { links, ..Row::default() })
        };
        let mut table = Table(vec![
            row([Down, Down, Direct, Direct, Direct]),
            None,
            row([Direct, Direct, Down, Direct, Direct]),
            row([Direct, Via(3), Direct, Down, Direct]),
            row([Direct, Direct, Direct, Direct, Down]),
        ]);
        assert_eq!([0, 1, 2].map(|attempt| table.relay(1, 2, attempt)), [3, 5, 3].map(Some));
        (table.0[2], table.0[4]) = (None, row([Down, Direct, Direct, Direct, Down]));
        assert_eq!(table.relay(1, 2, 0), None);
    }

    #[test]
    fn gateways_are_missed_only_if_another_site_has_them() {
        let lacks = |own, other| {
            let row = |(gateways, has_remote_gateway)| {
                Some(Row { gateways, has_remote_gateway, ..Row::default() })
            };
            Table(vec![row(own), row(other)]).lacks_gateways(1)
        };
        assert!(lacks((0, false), (1, false)));
        assert!(lacks((1, false), (3, true)), "only its own HTTP API server");
        assert!(!lacks((1, false), (1, true)), "the only gateway runs on its machine");
        assert!(!lacks((0, false), (0, false)) && !lacks((1, true), (9, true)));
    }
}
