//! Simulates connections between sites with little bandwidth to spare for snapshots.
//!
//! Simulated chunks are tiny, so each takes the time of a full one. Other streams have priority.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use storage::disk::Tear;

use super::super::setup::{MS, SECOND};
use super::{Cluster, Event};
use crate::engine::CHUNK_BYTES_MAX;
use crate::worker::snapshot::chunk_position;

pub(super) struct Bandwidth {
    chunk_us: u64,
    /// The time at which each snapshot stream (from, to) will have delivered its queued chunks.
    free_at_us: BTreeMap<(u8, u8), u64>,
    /// The shard and position of every chunk that was sent.
    chunks: Vec<(u16, u64)>,
}

impl Cluster {
    pub(in crate::worker::sim) fn limit_snapshots(&mut self, kbit: u64) {
        let chunk_us = CHUNK_BYTES_MAX as u64 * 8 * MS / kbit;
        self.bandwidth =
            Some(Bandwidth { chunk_us, free_at_us: BTreeMap::new(), chunks: Vec::new() });
    }

    pub(super) fn post_snapshot(&mut self, from: u8, to: u8, bytes: Bytes) {
        let now_us = self.now();
        let Some(limit) = &mut self.bandwidth else { return self.send_packet(from, to, bytes) };
        let (chunk, free_us) =
            (chunk_position(&bytes), limit.free_at_us.entry((from, to)).or_default());
        *free_us = now_us.max(*free_us) + chunk.map_or(0, |_| limit.chunk_us);
        let after_us = *free_us - now_us + MS;
        limit.chunks.extend(chunk);
        self.schedule(after_us, Event::Packet { from, to, bytes });
    }

    /// Reports chunks in transit, as a site's peer thread does.
    pub(super) fn note_snapshot_progress(&self, site: u8) {
        let Some(process) = &self.sites[usize::from(site) - 1].process else { return };
        for (&(from, to), free_us) in self.bandwidth.iter().flat_map(|it| &it.free_at_us) {
            if self.now() < *free_us && [from, to].contains(&site) {
                let other = if from == site { to } else { from };
                process.shared.cluster_view.route(other).expect("a site").note_snapshot_progress();
            }
        }
    }

    pub(in crate::worker::sim) fn lose_history(&mut self, site: u8) {
        self.crash(site, Tear::Nothing, SECOND, true);
        self.sites[usize::from(site) - 1].history = crate::init::testing::history();
    }

    /// Returns how many chunks were sent, and how many different ones.
    pub(in crate::worker::sim) fn chunks(&self) -> (usize, usize) {
        let chunks = &self.bandwidth.as_ref().expect("the lines are limited").chunks;
        (chunks.len(), BTreeSet::from_iter(chunks).len())
    }

    /// Returns the largest error in any site's estimate of another site's clock.
    pub(in crate::worker::sim) fn clock_error_ms(&self) -> u64 {
        let running = || self.sites.iter().filter_map(|site| site.process.as_ref());
        let pairs = running().flat_map(|one| running().map(move |other| (one, other)));
        let errors = pairs.filter_map(|(one, other)| {
            let route = one.shared.cluster_view.route(other.shared.cluster_view.site())?;
            let [own_ms, other_ms] = [one, other].map(|it| it.clocks(self.now()).wall_us / MS);
            Some(own_ms.wrapping_add_signed(route.clock_ahead_ms()?).abs_diff(other_ms))
        });
        errors.max().expect("clocks were reported")
    }
}
