//! The socket of relayed connections. Its datagrams travel on the links to other sites.
//!
//! A packet is the sending site, the receiving site and one QUIC datagram. The relay sees only
//! ciphertext, and cannot speak for either end.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::sync::mpsc;

use crate::queues::cluster_view::ClusterView;

/// Received datagrams that may wait for the endpoint.
const WAITING_MAX: usize = 4_096;

pub(super) struct Tunnel {
    view: Arc<ClusterView>,
    arrivals: mpsc::Sender<(SocketAddr, Bytes)>,
    /// Only the endpoint takes this lock.
    waiting: Mutex<mpsc::Receiver<(SocketAddr, Bytes)>>,
}

/// The name by which QUIC knows `site` behind the relay `via`. It never reaches the network.
pub(super) fn address(site: u8, via: u8) -> SocketAddr {
    ([127, 0, via, site], 1).into()
}

impl Tunnel {
    pub(super) fn new(view: Arc<ClusterView>) -> Arc<Self> {
        let (arrivals, waiting) = mpsc::channel(WAITING_MAX);
        Arc::new(Self { view, arrivals, waiting: Mutex::new(waiting) })
    }

    /// Receives a packet, or relays it if `neighbour` is its origin. One hop means no loops.
    pub(super) fn receive(&self, neighbour: u8, packet: Bytes) {
        let [from, to, _, ..] = packet[..] else { return };
        if to == self.view.site() {
            // QUIC treats a full queue as congestion.
            drop(self.arrivals.try_send((address(from, neighbour), packet.slice(2..))));
        } else if let Some(route) = self.view.route(to).filter(|_| from == neighbour) {
            route.offer_relayed(packet.into());
        }
    }
}

impl AsyncUdpSocket for Tunnel {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if let IpAddr::V4(ip) = transmit.destination.ip()
            && let [_, _, via, to] = ip.octets()
            && let Some(route) = self.view.route(via)
        {
            route.offer_relayed([&[self.view.site(), to][..], transmit.contents].concat());
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let next = ready!(waiting.poll_recv(context));
        let (addr, datagram) = next.ok_or(io::ErrorKind::BrokenPipe)?;
        let len = datagram.len().min(buffers[0].len());
        buffers[0][..len].copy_from_slice(&datagram[..len]);
        meta[0] = RecvMeta { addr, len, stride: len, ..RecvMeta::default() };
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(address(self.view.site(), 0))
    }
}

impl std::fmt::Debug for Tunnel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tunnel")
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
