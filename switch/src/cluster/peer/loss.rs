//! Measures the packet loss of a connection.

use std::time::Duration;

use super::PeerCore;

/// A measurement covers at least this time and this many packets.
const WINDOW: (Duration, u64) = (Duration::from_secs(5), 100);

impl PeerCore {
    /// Publishes the share of lost packets. Never ends.
    pub(super) async fn measure_loss(&self, site: u8, quic: &quinn::Connection) {
        let mut before = quic.stats().path;
        loop {
            tokio::time::sleep(WINDOW.0).await;
            let now = quic.stats().path;
            let sent = now.sent_packets - before.sent_packets;
            if let Some(metrics) = self.metrics(site).filter(|_| sent >= WINDOW.1) {
                metrics.loss_percent.set((now.lost_packets - before.lost_packets) * 100 / sent);
                before = now;
            }
        }
    }
}
