//! Exchanges with the other sites how old each site's last full and continuous (`tail`) backup is.
//!
//! A packet is little endian: the length of the rest (u32), the kind (u8), both [`Ages`] (u64 each,
//! or `u64::MAX` for none), and the CRC-32C of all earlier bytes. A report is sent every second, so
//! the worker skips one rather than wait for the metrics' lock.

use super::Shared;
use crate::engine::Now;
use crate::metrics::backups::Ages;
use crate::queues::cluster_view::Urgency;

const KIND: u8 = 151;
const HEADER: [u8; 5] = [21, 0, 0, 0, KIND];
const SEND_EVERY_US: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Reporter {
    due_us: u64,
}

impl Reporter {
    pub(super) fn run(&mut self, shared: &Shared, now: Now) {
        if now.mono_us < self.due_us {
            return;
        }
        self.due_us = now.mono_us + SEND_EVERY_US;
        let Some(own) = shared.metrics.backups.try_lock().ok().and_then(|it| it.own) else {
            return;
        };
        let cluster = &shared.cluster_view;
        let routes = cluster.others().filter_map(|site| cluster.route(site));
        for route in routes.filter(|route| route.is_up()) {
            route.offer(Urgency::Urgent, encode(own));
        }
    }
}

/// Returns whether the packet was an intact report.
pub(super) fn receive(from: u8, packet: &[u8], shared: &Shared, now: Now) -> bool {
    let Some(ages) = decode(packet) else { return false };
    if let Ok(mut backups) = shared.metrics.backups.try_lock() {
        backups.reports.insert(from, (ages, now.mono_us));
    }
    true
}

fn encode(Ages { full_s, tail_s }: Ages) -> Vec<u8> {
    let mut packet = HEADER.to_vec();
    packet.extend([full_s, tail_s].iter().flat_map(|age| age.unwrap_or(u64::MAX).to_le_bytes()));
    packet.extend(crc32c::crc32c(&packet).to_le_bytes());
    packet
}

fn decode(packet: &[u8]) -> Option<Ages> {
    let (summed, sum) = packet.split_last_chunk()?;
    let (&[full, tail], []) = summed.strip_prefix(&HEADER)?.as_chunks::<8>() else { return None };
    let age = |bytes| Some(u64::from_le_bytes(bytes)).filter(|age| *age != u64::MAX);
    let is_intact = crc32c::crc32c(summed) == u32::from_le_bytes(*sum);
    is_intact.then(|| Ages { full_s: age(full), tail_s: age(tail) })
}
