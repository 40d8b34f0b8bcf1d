//! Sends snapshots no faster than the network carries them.
//!
//! Stream priorities order only what has not left yet. QUIC's congestion control fills the queue of
//! the slowest router, where heartbeats would then wait for longer than a lease lasts. So snapshots
//! slow down as soon as the round trip grows.

use std::time::{Duration, Instant};

use quinn::SendStream;

use super::PeerCore;
use crate::queues::cluster_view::{PeerRoute, Traffic};

/// Data is sent in slices: [`SLICES`] of them in each period of one round trip plus this time.
const ROUND_EXTRA: Duration = Duration::from_millis(10);
const SLICES: u32 = 4;
const SLICE_MIN: usize = 2 << 10;
const SLICE_MAX: usize = 4 << 20;
/// After this many minimum slices, a delay that remains is not caused by snapshots.
const THROTTLED_MAX: u32 = 64;
/// After a pause this long, the path is measured again.
const IDLE: Duration = Duration::from_secs(2);

struct Pacer {
    /// The most that snapshots should add to the round trip.
    delay_max: Duration,
    /// The round trip without snapshots.
    base: Duration,
    slice: usize,
    /// Bytes left of the current slice.
    credit: usize,
    /// Consecutive slices of the smallest size that met a delay.
    throttled: u32,
}

impl Pacer {
    fn new(delay_max: Duration) -> Self {
        Self { delay_max, base: Duration::MAX, slice: SLICE_MIN, credit: SLICE_MIN, throttled: 0 }
    }

    /// Sizes the next slice, and returns the pause before it.
    fn next_slice(&mut self, round_trip: Duration) -> Duration {
        self.base = self.base.min(round_trip);
        let delay = round_trip.saturating_sub(self.base);
        if delay < self.delay_max {
            self.slice = (self.slice + self.slice / 32).min(SLICE_MAX);
            self.throttled = 0;
        } else if self.slice > SLICE_MIN {
            self.slice = (self.slice - self.slice / 16).max(SLICE_MIN);
        } else if self.throttled < THROTTLED_MAX {
            self.throttled += 1;
        } else {
            // The delay has another cause, which must not starve the transfer.
            self.base = round_trip;
        }
        self.credit = self.slice;
        (round_trip + ROUND_EXTRA) / SLICES
    }
}

impl PeerCore {
    /// Writes the snapshot stream until it fails.
    pub(super) async fn write_paced(
        &self,
        site: u8,
        route: &PeerRoute,
        quic: &quinn::Connection,
        mut send: SendStream,
    ) -> Result<(), quinn::WriteError> {
        let delay_max = Duration::from_micros(self.settings.round_trip_max_us / 2);
        let queue = route.queue(Traffic::Snapshots);
        let (mut pacer, mut chunks) = (Pacer::new(delay_max), Vec::new());
        loop {
            self.gather(site, queue, &mut chunks);
            if chunks.is_empty() {
                let since = Instant::now();
                queue.wake.notified().await;
                if since.elapsed() > IDLE {
                    pacer = Pacer::new(delay_max);
                }
            }
            for mut chunk in chunks.drain(..) {
                while chunk.len() > pacer.credit {
                    send.write_chunk(chunk.split_to(pacer.credit)).await?;
                    route.note_snapshot_progress();
                    tokio::time::sleep(pacer.next_slice(quic.rtt())).await;
                }
                pacer.credit -= chunk.len();
                send.write_chunk(chunk).await?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends for a minute into a link with an unbounded queue. Returns the share of the link that
    /// was used and the longest wait in the queue. Times are in seconds.
    fn send(mbit: f64, distance: impl Fn(f64) -> f64) -> (f64, f64) {
        let mut pacer = Pacer::new(Duration::from_micros(6_666));
        let (mut now, mut free, mut busy, mut worst) = (0.0, 0.0_f64, 0.0, 0.0_f64);
        let (mut smoothed, mut acks) = (distance(0.0), std::collections::VecDeque::new());
        while now < 60.0 {
            let takes = pacer.credit as f64 * 8e-6 / mbit;
            free = free.max(now) + takes;
            (busy, worst) = (busy + takes, worst.max(free - now));
            acks.push_back((now, free + distance(now)));
            while let Some((sent, acked)) = acks.front().copied().filter(|it| it.1 <= now) {
                smoothed += (acked - sent - smoothed) / 8.0;
                acks.pop_front();
            }
            now += pacer.next_slice(Duration::from_secs_f64(smoothed)).as_secs_f64();
        }
        (busy / now, worst)
    }

    #[test]
    fn a_link_is_used_without_filling_its_queue() {
        for mbit in [5.0, 10.0, 100.0, 1_000.0] {
            for distance in [0.000_2, 0.010] {
                let (used, worst) = send(mbit, |_| distance);
                assert!(used > 0.7 && worst < 0.040, "{mbit} {distance}: {used} {worst}");
            }
        }
    }

    #[test]
    fn a_longer_route_does_not_starve_a_transfer() {
        let (used, _) = send(100.0, |now| if now < 1.0 { 0.001 } else { 0.020 });
        assert!(used > 0.5, "{used}");
    }
}
