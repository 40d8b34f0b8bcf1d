//! Dials this site's connection to each other site, keeps it up, and redials it.
//!
//! QUIC doubles the time between its probes while a path is dead. A connection that outlives a
//! blackout may need as long again to detect the recovery. So a silent link is dropped after
//! [`SILENT_TICKS`], and attempts to connect are short.

use std::future::pending;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::code::CloseCode;
use quinn::{RecvStream, SendStream};
use tracing::info;

use super::hello::HELLO_LEN;
use super::latency::Episode;
use super::packets::LENGTH_LEN;
use super::{Direction, PeerCore};
use crate::lookup::Target;
use crate::queues::cluster_view::{Queue, Traffic};
use crate::tls::channel_endpoint;
use crate::udp::dialling_endpoint;

const REDIAL_MIN: Duration = Duration::from_millis(20);
const REDIAL_MAX: Duration = Duration::from_millis(500);
/// The timeouts of successive attempts to connect. Short ones soon find a site that has just come
/// back; long ones reach a distant one.
const TIMEOUTS: [Duration; 3] =
    [Duration::from_millis(300), Duration::from_millis(600), Duration::from_millis(1_500)];
/// An attempt to reach a site that is known to be up restarts after this time plus four round
/// trips, because its first packets must have been lost.
const STUCK: Duration = Duration::from_millis(50);
/// How long to dial only from the listening port, before also dialling from a new source port.
const HEAD_START: Duration = Duration::from_millis(100);

/// The interval between heartbeats, and between checks for received packets.
const TICK: Duration = Duration::from_millis(100);
/// Ticks without a packet before a link is dropped. A pause of this process drops no link, because
/// the packets that arrived meanwhile are read before the second tick.
const SILENT_TICKS: u32 = 6;

/// Packets up to this size share a chunk.
const SMALL_PACKET_MAX: usize = 16 << 10;
const WRITE_MAX: usize = 1 << 20;

/// Why an attempt to connect failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("it does not respond")]
    Silent,
    /// There is no usable address.
    #[error("{0}")]
    Unresolved(String),
    #[error("{0}")]
    Rejected(String),
}

pub(super) struct Dialled {
    quic: quinn::Connection,
    urgent: SendStream,
    bulk: SendStream,
    snapshots: SendStream,
    forwards: SendStream,
    responses: RecvStream,
}

impl PeerCore {
    /// Keeps our connection to `site` up until the thread ends.
    pub(super) async fn keep_connected(self: Rc<Self>, site: u8) {
        let mut pause = REDIAL_MIN;
        let mut target = Target::new(self.site_config(site).peer);
        // Failures since the link was last up.
        let mut attempt = 0;
        loop {
            let outcome = self.attempt(site, &mut target, TIMEOUTS[attempt % TIMEOUTS.len()]).await;
            if let Some(metrics) = self.metrics(site) {
                metrics.second_cluster.set(self.runs_second_cluster(site).into());
                metrics.rejected.set(matches!(outcome, Err(Failure::Rejected(_))).into());
            }
            match outcome {
                Ok(dialled) => {
                    (pause, attempt) = (REDIAL_MIN, 0);
                    target.mark_connected();
                    self.serve(site, dialled, None, pending()).await;
                }
                Err(error) => {
                    let address = self.site_config(site).peer;
                    self.log_once(Direction::Outbound, site, format!("{error} (at {address})"));
                    attempt += 1;
                    if self.relay(site, &mut target, attempt).await {
                        // A short attempt would miss a distant site, and return to the relay.
                        (pause, attempt) = (REDIAL_MIN, TIMEOUTS.len() - 1);
                        continue;
                    }
                }
            }
            tokio::select! {
                () = self.peer(site).redial.notified() => pause = REDIAL_MIN,
                () = tokio::time::sleep(pause) => pause = (pause * 2).min(REDIAL_MAX),
            }
        }
    }

    /// Tries to connect once. Ends early if it is stuck while the other site's own connection
    /// arrives.
    async fn attempt(
        &self,
        site: u8,
        target: &mut Target,
        bound: Duration,
    ) -> Result<Dialled, Failure> {
        let started = Instant::now();
        let mut connect = std::pin::pin!(tokio::time::timeout(bound, self.connect(site, target)));
        loop {
            tokio::select! {
                outcome = &mut connect => {
                    return outcome.unwrap_or_else(|_| Err(Failure::Silent));
                }
                () = self.peer(site).redial.notified() => {
                    let inbound = self.peer(site).inbound.borrow();
                    let round_trip = inbound.as_ref().map_or(Duration::ZERO, |quic| quic.rtt());
                    if started.elapsed() > STUCK + round_trip * 4 {
                        // The site is there: try again at once.
                        self.peer(site).redial.notify_one();
                        return Err(Failure::Silent);
                    }
                }
            }
        }
    }

    async fn connect(&self, site: u8, target: &mut Target) -> Result<Dialled, Failure> {
        let quic = self.handshake_directly(site, target).await?;
        self.open(site, quic).await
    }

    pub(super) async fn handshake_directly(
        &self,
        site: u8,
        target: &mut Target,
    ) -> Result<quinn::Connection, Failure> {
        target.set_address(&self.site_config(site).peer);
        let address = target.next().await.map_err(Failure::Unresolved)?;
        self.addresses.set(usize::from(site) - 1, address);
        // Dial from two source ports, and use the first to connect. A firewall may allow only the
        // listening port, but a NAT's broken mapping for it never expires while we keep using it.
        let from_new_port = async {
            tokio::time::sleep(HEAD_START).await;
            let Some(endpoint) = self.new_endpoint() else { return pending().await };
            (self.handshake(&endpoint, site, address).await, Some(endpoint))
        };
        let (outcome, endpoint) = tokio::select! {
            biased;
            outcome = self.handshake(&self.endpoint, site, address) => (outcome, None),
            other = from_new_port => other,
        };
        self.peer(site).dialled_from.replace(endpoint);
        outcome
    }

    /// Binds a new source port. Sharing the listening port's key would reveal its reset tokens.
    fn new_endpoint(&self) -> Option<quinn::Endpoint> {
        let from = self.endpoint.local_addr().ok()?.ip();
        dialling_endpoint(channel_endpoint(), from, self.settings.udp_buffer_kib).ok()
    }

    pub(super) async fn handshake(
        &self,
        endpoint: &quinn::Endpoint,
        site: u8,
        address: SocketAddr,
    ) -> Result<quinn::Connection, Failure> {
        let client = self.client.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let reason = "disabled: this site has no valid certificate for the link";
        let client = client.ok_or_else(|| Failure::Rejected(reason.into()))?;
        let name = &self.site_config(site).server_name;
        let connecting = endpoint
            .connect_with(client, address, name)
            .map_err(|error| Failure::Unresolved(error.to_string()))?;
        connecting.await.map_err(|error| match error {
            quinn::ConnectionError::TimedOut => Failure::Silent,
            error => Failure::Rejected(error.to_string()),
        })
    }

    pub(super) async fn open(&self, site: u8, quic: quinn::Connection) -> Result<Dialled, Failure> {
        match self.greet(site, quic.clone()).await {
            Ok(dialled) => Ok(dialled),
            Err((code, reason)) => {
                self.on_closed(site, &quic);
                quic.close(code.into(), reason.as_bytes());
                Err(Failure::Rejected(reason))
            }
        }
    }

    /// Checks the peer's identity, opens the streams and waits for the greeting. Only then has the
    /// other side accepted this site.
    async fn greet(&self, site: u8, quic: quinn::Connection) -> Result<Dialled, (u32, String)> {
        match self.identify(&quic) {
            Ok(id) if id == site => {}
            Ok(id) => {
                let reason = format!("the address belongs to site {id}");
                return Err((CloseCode::WrongSite.wire(), reason));
            }
            Err(error) => return Err((CloseCode::NotAuthorised.wire(), error)),
        }
        // Check before the greeting, which a forced-out site never sends to sites added later.
        self.note_if_forced_out(site);
        let lost = |reason: String| (CloseCode::Normal.wire(), reason);
        let hello = self.settings.hello;
        let (mut forwards, mut responses) =
            quic.open_bi().await.map_err(|error| lost(error.to_string()))?;
        let mut urgent = quic.open_uni().await.map_err(|error| lost(error.to_string()))?;
        let mut bulk = quic.open_uni().await.map_err(|error| lost(error.to_string()))?;
        let mut snapshots = quic.open_uni().await.map_err(|error| lost(error.to_string()))?;
        for (stream, traffic) in [
            (&mut forwards, Traffic::Forwards),
            (&mut urgent, Traffic::Urgent),
            (&mut bulk, Traffic::Bulk),
            (&mut snapshots, Traffic::Snapshots),
        ] {
            let greeting = hello.encode(traffic);
            stream.write_all(&greeting).await.map_err(|error| lost(error.to_string()))?;
        }
        // Blocks must not hold up small urgent packets. Fails only when the connection is gone.
        drop(urgent.set_priority(2));
        drop(forwards.set_priority(1));
        drop(snapshots.set_priority(-1));
        let mut greeting = [0; HELLO_LEN];
        if let Err(error) = responses.read_exact(&mut greeting).await {
            // The connection's close reason is more informative than the stream's error.
            let reason = quic.close_reason().map_or(error.to_string(), |end| end.to_string());
            return Err(lost(reason));
        }
        let expected = self.hello_of(site).with_timeout_of(&greeting);
        let (_, log) = expected
            .check(&greeting, &[Traffic::Responses])
            .map_err(|error| (CloseCode::WrongSite.wire(), error.to_string()))?;
        self.check_log(site, log).await?;
        Ok(Dialled { quic, urgent, bulk, snapshots, forwards, responses })
    }

    /// Uses a connection until it fails or is `obsolete`. `via`: the site that relays it.
    pub(super) async fn serve(
        &self,
        site: u8,
        dialled: Dialled,
        via: Option<u8>,
        obsolete: impl Future<Output = ()>,
    ) {
        let Dialled { quic, urgent, bulk, snapshots, forwards, responses } = dialled;
        let Some(route) = self.shared.cluster_view.route(site) else { return };
        route.set_via(via);
        route.set_up(true);
        self.watch_at_once(site);
        let relayed = via.map(|via| format!(", relayed by site {via}")).unwrap_or_default();
        info!(peer = site, "peer site {site}: link up{relayed}");
        self.peer(site).last_logged[Direction::Outbound as usize].take();
        if let Some(metrics) = self.metrics(site) {
            metrics.up.set(1);
        }
        let reason = tokio::select! {
            end = quic.closed() => end.to_string(),
            () = self.write(site, route.queue(Traffic::Urgent), urgent, true) => {
                end_reason(&quic)
            }
            () = self.write(site, route.queue(Traffic::Bulk), bulk, false) => end_reason(&quic),
            _ = self.write_paced(site, route, &quic, snapshots) => end_reason(&quic),
            () = self.write(site, route.queue(Traffic::Forwards), forwards, false) => {
                end_reason(&quic)
            }
            read = self.read(site, 0, Traffic::Responses, responses) => match read {
                Ok(()) => end_reason(&quic),
                Err(_) => {
                    quic.close(CloseCode::FrameTooLarge.wire().into(), b"oversized packet");
                    "it sent an oversized packet".into()
                }
            },
            () = self.write_tunnel(site, route, &quic), if via.is_none() => end_reason(&quic),
            () = self.measure_loss(site, &quic) => end_reason(&quic),
            () = obsolete => "switching back to the direct link".into(),
            () = self.watch(site, &quic) => "timed out waiting for data".into(),
        };
        // Does nothing to a connection that has ended.
        quic.close(CloseCode::Normal.wire().into(), b"reconnecting");
        route.set_up(false);
        self.shared.peer_inbox.wake();
        if let Some(metrics) = self.metrics(site) {
            metrics.up.set(0);
            metrics.loss_percent.set(0);
            metrics.too_far.set(0);
        }
        self.log_once(Direction::Outbound, site, format!("link down: {reason}"));
    }

    /// Writes the queue's packets. If `beats` is set, sends a heartbeat after each idle tick.
    pub(super) async fn write(&self, site: u8, queue: &Queue, mut send: SendStream, beats: bool) {
        let mut chunks = Vec::new();
        loop {
            self.gather(site, queue, &mut chunks);
            if chunks.is_empty() {
                if !beats {
                    queue.wake.notified().await;
                    continue;
                }
                if tokio::time::timeout(TICK, queue.wake.notified()).await.is_ok() {
                    continue;
                }
                chunks.push(Bytes::from_static(&[0; LENGTH_LEN]));
            }
            if send.write_all_chunks(&mut chunks).await.is_err() {
                return;
            }
            chunks.clear();
        }
    }

    /// Takes packets off the queue with their lengths: small ones share a chunk, large ones are not
    /// copied.
    pub(super) fn gather(&self, site: u8, queue: &Queue, chunks: &mut Vec<Bytes>) {
        let (mut total, mut count) = (0, 0);
        let mut small = Vec::new();
        while total < WRITE_MAX
            && let Some(packet) = queue.take()
        {
            (total, count) = (total + packet.len(), count + 1);
            small.extend_from_slice(&(packet.len() as u32).to_le_bytes());
            if packet.len() <= SMALL_PACKET_MAX {
                small.extend_from_slice(&packet);
            } else {
                chunks.push(Bytes::from(std::mem::take(&mut small)));
                chunks.push(Bytes::from(packet));
            }
        }
        if !small.is_empty() {
            chunks.push(Bytes::from(small));
        }
        if let Some(metrics) = self.metrics(site) {
            metrics.packets_sent.add(count);
            metrics.bytes_sent.add(total as u64);
        }
    }

    /// Publishes the connection's metrics, and returns once it has been silent for too long.
    async fn watch(&self, site: u8, quic: &quinn::Connection) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut seen, mut silent, mut episode) = (0, 0, Episode::default());
        // A new site learns of forced removals from its log, when it may already have a link.
        while silent < SILENT_TICKS && !self.shared.cluster_view.is_forced_out(site) {
            ticks.tick().await;
            let received = quic.stats().udp_rx.datagrams;
            silent = if received == seen { silent + 1 } else { 0 };
            seen = received;
            let round_trip_us = quic.rtt().as_micros() as u64;
            self.check_latency(site, &mut episode, round_trip_us);
            let route = self.shared.cluster_view.route(site);
            if let (Some(metrics), Some(route)) = (self.metrics(site), route) {
                metrics.round_trip_us.set(round_trip_us);
                metrics.dropped.set(route.dropped());
            }
        }
    }
}

pub(super) fn end_reason(quic: &quinn::Connection) -> String {
    quic.close_reason().map_or("a stream ended".into(), |end| end.to_string())
}
