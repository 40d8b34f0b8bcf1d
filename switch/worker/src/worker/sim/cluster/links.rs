//! Simulates the peer thread's reaction to a cut or a dead site: it drops the connection, and
//! reconnects through a relay site from its own reachability table.

use super::super::setup::MS;
use super::Cluster;

/// After this much silence a connection is dropped. Each attempt to replace it takes as long.
const SILENT_US: u64 = 600 * MS;

/// A peer connection whose direct path is silent, and the site that relays it, if any.
#[derive(Clone, Copy)]
pub(super) struct Detour {
    via: Option<u8>,
    attempt: usize,
    due_us: u64,
}

impl Cluster {
    /// Updates a site's peer connections. Call this before each of its turns.
    pub(super) fn update_links(&mut self, from: u8) {
        let all_run = self.sites.iter().all(|site| site.process.is_some());
        if all_run && self.cuts.is_empty() && self.detours.is_empty() {
            return;
        }
        for to in (1..=self.setup.sites).filter(|to| *to != from) {
            self.update_link(from, to);
        }
    }

    fn update_link(&mut self, from: u8, to: u8) {
        let Some(process) = &self.sites[usize::from(from) - 1].process else { return };
        let (view, due_us) = (&process.shared.cluster_view, self.now() + SILENT_US);
        let route = view.route(to).expect("a site");
        if self.runs(to) && !self.cuts.contains_key(&(from, to)) {
            self.detours.remove(&(from, to));
            route.set_via(None);
            return route.set_up(true);
        }
        let new = Detour { via: None, attempt: 0, due_us };
        let mut detour = self.detours.get(&(from, to)).copied().unwrap_or(new);
        if self.is_relayed(from, to) {
            detour.due_us = due_us;
        } else if self.now() >= detour.due_us {
            let offered = view.reach().relay(from, to, detour.attempt).filter(|_| !route.is_up());
            let via = offered.filter(|via| self.can_relay(from, *via, to));
            route.set_via(via);
            route.set_up(via.is_some());
            detour = Detour { via, attempt: detour.attempt + 1, due_us };
        }
        self.detours.insert((from, to), detour);
    }

    pub(super) fn is_relayed(&self, from: u8, to: u8) -> bool {
        let via = self.detours.get(&(from, to)).and_then(|detour| detour.via);
        via.is_some_and(|via| self.can_relay(from, via, to))
    }

    fn runs(&self, site: u8) -> bool {
        self.sites[usize::from(site) - 1].process.is_some()
    }

    fn can_relay(&self, from: u8, via: u8, to: u8) -> bool {
        let relay = self.sites[usize::from(via) - 1].process.as_ref();
        let legs = [(from, via), (via, to), (to, via), (via, from)];
        relay.is_some_and(|it| it.paused_until_us <= self.now())
            && self.runs(to)
            && !legs.iter().any(|leg| self.cuts.contains_key(leg))
    }
}
