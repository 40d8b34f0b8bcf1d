//! Reaches a site through a third one while the direct link is down.
//!
//! A relayed connection is an ordinary one over the [`tunnel`]. Authentication, ordering and the
//! detection of a lost link therefore work from end to end, and forwarding needs no second hop.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::accept::HANDSHAKE_TIMEOUT;
use super::packets::TooLong;
use super::{PeerCore, tunnel};
use crate::lookup::Target;
use crate::queues::cluster_view::{PeerRoute, Traffic};

/// The close code for a connection that only tested the direct link.
const PROBE: u32 = 65;
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// Direct handshakes in a row that end relaying. Each path change interrupts forwarded requests.
const PROBES: u32 = 3;

impl PeerCore {
    /// Uses a relay until it fails or the direct link is back. Returns whether one was used.
    pub(super) async fn relay(&self, site: u8, target: &mut Target, attempt: usize) -> bool {
        let view = &self.shared.cluster_view;
        let Some(via) = view.reach().relay(view.site(), site, attempt) else { return false };
        let connect = async {
            let quic = self.handshake(&self.relayed, site, tunnel::address(site, via)).await?;
            self.open(site, quic).await
        };
        let redial = &self.peer(site).redial;
        let dialled = tokio::select! {
            biased;
            // The site has just connected directly, so the direct link is worth another attempt.
            () = redial.notified() => {
                redial.notify_one();
                return false;
            }
            dialled = timeout(HANDSHAKE_TIMEOUT, connect) => dialled,
        };
        let Ok(Ok(dialled)) = dialled else { return false };
        self.serve(site, dialled, Some(via), self.wait_for_direct_link(site, target)).await;
        true
    }

    /// Probes the direct link. It sends no greeting, which would end the relayed connection.
    async fn wait_for_direct_link(&self, site: u8, target: &mut Target) {
        let mut successes = 0;
        while successes < PROBES {
            sleep(PROBE_PAUSE).await;
            successes =
                match timeout(HANDSHAKE_TIMEOUT, self.handshake_directly(site, target)).await {
                    Ok(Ok(quic)) => {
                        target.mark_connected();
                        quic.close(PROBE.into(), b"probe");
                        successes + 1
                    }
                    _ => 0,
                };
        }
    }

    /// Writes the tunnel's packets to a neighbour.
    pub(super) async fn write_tunnel(&self, site: u8, route: &PeerRoute, quic: &quinn::Connection) {
        let Ok(stream) = quic.open_uni().await else { return };
        // It carries heartbeats, which must not wait for blocks. Fails only if the link is gone.
        drop(stream.set_priority(1));
        self.write(site, route.queue(Traffic::Relay), stream, false).await;
    }

    /// Reads the tunnel's packets from a neighbour. The stream appears with the first one.
    pub(super) async fn read_tunnel(
        &self,
        site: u8,
        quic: &quinn::Connection,
    ) -> Result<(), TooLong> {
        let Ok(stream) = quic.accept_uni().await else { return Ok(()) };
        self.read(site, 0, Traffic::Relay, stream).await
    }
}

pub(super) fn was_probe(quic: &quinn::Connection) -> bool {
    matches!(quic.close_reason(), Some(quinn::ConnectionError::ApplicationClosed(close))
        if close.error_code == PROBE.into())
}
