//! Divides the channels' configured rates (charges per second) among the sites that lead shards.
//!
//! Each leader may always use an equal part of a rate. It may also borrow what the other leaders do
//! not need, judging by the demand that they have recently reported.
//!
//! A packet is little endian: the length of the rest (u32), the kind (u8), for each channel with a
//! rate its ID (u16) and the sender's demand per second (f32), and the CRC-32C of all earlier
//! bytes.

use std::collections::BTreeMap;

use crate::engine::Now;
use crate::engine::capacity::{Capacity, fair_level};
use crate::queues::cluster_view::{ClusterView, Urgency};

const KIND: u8 = 152;
const KIND_OFFSET: usize = 4;
const REPORT_EVERY_US: u64 = 100_000;
/// A leader without a newer report is assumed to use its whole part.
const REPORT_LIFE_US: u64 = 1_000_000;
/// Bursts are allowed while the cluster's demand is at most this fraction of a rate.
const BURST_LOAD_MAX: f32 = 0.75;

pub(super) struct ChannelRates {
    /// The channels that have a rate, with that rate.
    rates: Vec<(u16, u32)>,
    /// By site and channel: its demand, and when that was reported.
    demands: BTreeMap<(u8, u16), (f32, u64)>,
    due_us: u64,
}

pub(super) fn is_demand(packet: &[u8]) -> bool {
    packet.get(KIND_OFFSET) == Some(&KIND)
}

impl ChannelRates {
    pub(super) fn new(rates: Vec<(u16, u32)>) -> Self {
        Self { rates, demands: BTreeMap::new(), due_us: 0 }
    }

    /// Applies reloaded rates. Until the other sites reload too, each divides its own rates.
    pub(super) fn replace(&mut self, rates: &[(u16, u32)], capacity: &mut Capacity) {
        for (channel, old) in std::mem::replace(&mut self.rates, rates.to_vec()) {
            let new = rates.iter().find(|it| it.0 == channel).map(|it| it.1);
            capacity.change_rate(channel, old, new);
        }
        self.due_us = 0;
    }

    /// Sets this site's parts, and reports its demand to the other sites.
    pub(super) fn run(&mut self, capacity: &mut Capacity, cluster: &ClusterView, now: Now) {
        if self.rates.is_empty() || now.mono_us < self.due_us {
            return;
        }
        self.due_us = now.mono_us + REPORT_EVERY_US;
        let leads = |site: &u8| (0..cluster.shards()).any(|at| cluster.leader(at as u16) == *site);
        let leaders = Vec::from_iter(cluster.others().filter(leads));
        let mut own = Vec::new();
        for &(channel, rate) in &self.rates {
            let others = leaders.iter().map(|site| match self.demands.get(&(*site, channel)) {
                Some(&(demand, at_us)) if now.mono_us < at_us + REPORT_LIFE_US => demand,
                _ => f32::INFINITY,
            });
            let demand = capacity.demand(channel, now);
            let may_burst = demand + others.clone().sum::<f32>() <= rate as f32 * BURST_LOAD_MAX;
            capacity.set_rate(channel, part(rate as f32, demand, others), may_burst, now);
            own.push((channel, demand));
        }
        let routes = cluster.others().filter_map(|site| cluster.route(site));
        for route in routes.filter(|route| route.is_up()) {
            route.offer(Urgency::Urgent, encode(&own));
        }
    }

    /// Stores another site's demands. Returns `None` if the packet is malformed.
    pub(super) fn receive(&mut self, from: u8, packet: &[u8], now: Now) -> Option<()> {
        for (channel, demand) in decode(packet)? {
            if self.rates.iter().any(|(limited, _)| *limited == channel) {
                self.demands.insert((from, channel), (demand, now.mono_us));
            }
        }
        Some(())
    }
}

/// Returns a site's part of a rate, given the demands of the other leaders.
fn part(rate: f32, own: f32, others: impl Iterator<Item = f32> + Clone) -> f32 {
    let equal = rate / (others.clone().count() + 1) as f32;
    // Borrowing is capped at twice the site's own demand. Otherwise every idle site could claim the
    // whole rate, and a sudden flood at all sites would send a multiple of it.
    fair_level(rate, others.chain([f32::INFINITY])).min(2.0 * own).max(equal)
}

fn encode(demands: &[(u16, f32)]) -> Vec<u8> {
    let mut packet = (5 + 6 * demands.len() as u32).to_le_bytes().to_vec();
    packet.push(KIND);
    for (channel, demand) in demands {
        packet.extend(channel.to_le_bytes());
        packet.extend(demand.to_le_bytes());
    }
    packet.extend(crc32c::crc32c(&packet).to_le_bytes());
    packet
}

fn decode(packet: &[u8]) -> Option<Vec<(u16, f32)>> {
    let (summed, sum) = packet.split_last_chunk()?;
    let (entries, []) = summed.get(KIND_OFFSET + 1..)?.as_chunks::<6>() else { return None };
    (crc32c::crc32c(summed) == u32::from_le_bytes(*sum)).then_some(())?;
    let entry = |&[a, b, ref demand @ ..]: &[u8; 6]| {
        let demand = f32::from_le_bytes(*demand);
        (demand >= 0.0).then_some((u16::from_le_bytes([a, b]), demand))
    };
    entries.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::driver::World;

    #[test]
    fn busy_sites_borrow_what_quiet_ones_leave_and_together_keep_the_rate() {
        let unknown = f32::INFINITY;
        for (demands, parts) in [
            ([0.0, 0.0, 0.0], [30.0, 30.0, 30.0]),
            ([900.0, 10.0, 0.0], [80.0, 30.0, 30.0]),
            ([900.0, 100.0, 10.0], [40.0, 40.0, 30.0]),
            ([900.0, unknown, unknown], [30.0, 30.0, 30.0]),
        ] {
            let of = |at: usize| {
                part(90.0, demands[at], [demands[(at + 1) % 3], demands[(at + 2) % 3]].into_iter())
            };
            assert_eq!([0, 1, 2].map(of), parts);
            assert!((0..3).map(|at| of(at).min(demands[at])).sum::<f32>() <= 90.0);
        }
        assert_eq!(part(90.0, 0.0, [].into_iter()), 90.0, "the only leader");
    }

    #[test]
    fn only_intact_packets_are_read() {
        let demands = vec![(1, 0.5), (7, 900.0)];
        let packet = encode(&demands);
        assert!(is_demand(&packet) && decode(&packet) == Some(demands));
        for at in 0..packet.len() {
            let mut damaged = packet.clone();
            damaged[at] ^= 1;
            assert_eq!((decode(&damaged), decode(&packet[..at])), (None, None));
        }
        assert_eq!(decode(&encode(&[(1, f32::NAN)])), None);
    }

    /// Site 3 never reports, like one that is down.
    #[test]
    fn only_sites_that_lead_a_shard_have_a_part() {
        let burst = |leaders: [u8; 2]| {
            let (mut world, mut capacity) = (World::new(), Capacity::new(1));
            let cluster = ClusterView::new(1, 3, 2);
            for (shard, site) in (0..).zip(leaders) {
                cluster.publish_leader(shard, 1, site);
            }
            ChannelRates::new(vec![(1, 120)]).run(&mut capacity, &cluster, world.now);
            world.engine.swap_capacity(&mut capacity);
            for order in 0..200 {
                world.pay(&format!("order-{order}"), 100);
                world.run_until_idle();
            }
            world.out.sends.len()
        };
        let (alone, shared) = (burst([1, 1]), burst([1, 3]));
        assert!(alone == 120 && shared < 60, "{alone} {shared}");
    }
}
