//! Simulates workers that are short of CPU, while their sites' TCP pings, which bypass the worker,
//! stay on time. A *turn* is one iteration of a worker's loop.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::super::setup::{MS, SECOND};
use super::super::trace::Random;
use super::Cluster;

#[derive(Default)]
pub(super) struct Busy {
    /// The timing of each worker's loop, by site ID.
    workers: BTreeMap<u8, Turns>,
    /// By sender and receiver: when the last ping was sent, and whether it is outstanding.
    pings: BTreeMap<(u8, u8), (u64, bool)>,
    /// Whether network faults affect only UDP, so that the TCP pings stay fast.
    exempts_pings: bool,
}

#[derive(Default)]
struct Turns {
    mean_us: u64,
    next_us: u64,
}

impl Cluster {
    /// Sets how long the turns of each site's worker take on average, and starts the pings.
    pub(in crate::worker::sim) fn set_turn_times(&mut self, means_ms: [u64; 3]) {
        for (site, mean_ms) in (1..).zip(means_ms) {
            self.busy.workers.entry(site).or_default().mean_us = mean_ms * MS;
            let process = self.sites[usize::from(site) - 1].process.as_ref().expect("it runs");
            process.shared.metrics.grow_peers(self.setup.sites);
        }
    }

    /// Stops a site's worker, but not its process.
    pub(in crate::worker::sim) fn block_worker(&mut self, site: u8, for_us: u64) {
        self.busy.workers.entry(site).or_default().next_us = self.now() + for_us;
    }

    pub(in crate::worker::sim) fn exempt_pings(&mut self) {
        self.busy.exempts_pings = true;
        // Some seeds treat even an idle log as loaded.
        for process in self.sites.iter_mut().filter_map(|site| site.process.as_mut()) {
            process.worker.rounds.busy_bytes = 1 << 20;
        }
    }

    /// Returns how many payments may wait at a site.
    pub(in crate::worker::sim) fn queue_limit(&self, site: u8) -> u64 {
        let process = self.sites[usize::from(site) - 1].process.as_ref().expect("it runs");
        process.shared.exchange.load_max.load(Ordering::Relaxed)
    }

    /// Sends and completes a site's pings. Call this before and after each of its turns.
    pub(super) fn run_pings(&mut self, from: u8) {
        let now_us = self.now();
        let running = |site: u8| {
            let process = self.sites[usize::from(site) - 1].process.as_ref();
            process.filter(|it| it.paused_until_us <= now_us)
        };
        let Some(shared) = running(from).map(|it| &it.shared) else { return };
        let wanted = shared.cluster_view.pings.wanted.swap(0, Ordering::Relaxed);
        for to in (1..=self.setup.sites).filter(|to| *to != from) {
            let Some(metrics) = shared.metrics.peer(to) else { continue };
            // A relay means that the direct link blocks UDP.
            let is_exempt = self.busy.exempts_pings || self.is_relayed(from, to);
            let (sent_us, is_outstanding) = self.busy.pings.entry((from, to)).or_default();
            let is_old = now_us >= *sent_us + SECOND;
            if !*is_outstanding {
                if is_old || wanted >> to & 1 == 1 {
                    (*sent_us, *is_outstanding) = (now_us, true);
                }
                continue;
            }
            let added_us = self.degraded.round_trip_us([from, to], now_us);
            let round_trip_us =
                MS + 2 * self.setup.one_way_us + if is_exempt { 0 } else { added_us };
            let is_cut = [(from, to), (to, from)].iter().any(|it| self.cuts.contains_key(it))
                || self.degraded.is_cut([from, to], now_us);
            if (is_exempt || !is_cut) && running(to).is_some() && now_us >= *sent_us + round_trip_us
            {
                *is_outstanding = false;
                metrics.probe_us.set(round_trip_us);
                shared.cluster_view.pings.returned.fetch_or(1 << to, Ordering::Relaxed);
            } else if is_old {
                metrics.probe_us.set(0);
            }
        }
    }
}

impl Busy {
    /// Starts a worker's turn, or returns how long its previous one still takes.
    pub(super) fn start_turn(&mut self, site: u8, random: &mut Random, now_us: u64) -> Option<u64> {
        let Turns { mean_us, next_us } = self.workers.get_mut(&site)?;
        if now_us < *next_us {
            return Some(*next_us - now_us);
        }
        *next_us = now_us + *mean_us / 2 + random.below(*mean_us + 1);
        None
    }
}
