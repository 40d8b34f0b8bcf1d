//! The QUIC server for gateways: accepts connections, checks certificates, reads streams and writes
//! responses. `request` decodes and authorises each frame.
//!
//! It executes nothing: valid requests go into the worker's next batch, and others are rejected.

pub mod clocks;
pub mod connections;
mod event_lag;
mod file_webhooks;
mod handshakes;
mod leader_updates;
pub mod prehash;
mod request;
pub mod service_accounts;
mod stream;
pub mod throttle;
mod turns;

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::code::CloseCode;
use protocol::frame::{self, Splitter};
use protocol::id::ShortText;
use protocol::message::{Endpoint, Event, GoAway, Hello, Throttle, WebhookMerchants, kind};
use tokio::sync::Notify;

use crate::clock;
use crate::cluster::forward::Forwarder;
use crate::config::Config;
use crate::engine::Input;
use crate::engine::input::{FileWebhooks, Waiter};
use crate::engine::output::{EventParts, Reply};
use crate::gateway::clocks::Clocks;
use crate::gateway::connections::Connections;
use crate::gateway::handshakes::{Admission, Handshakes};
use crate::gateway::leader_updates::LeaderUpdates;
use crate::gateway::stream::{Stream, Streams, stream_slot};
use crate::gateway::throttle::{Backlog, Span};
use crate::gateway::turns::Turns;
use crate::merchants::Merchants;
use crate::merchants::directory::{Peer, mapped};
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;
use crate::queues::overload::Load;
use crate::queues::requests::Requests;
use crate::tls::{self, Role};

/// The longest that a gateway may wait for responses after a `GoAway`.
pub const DRAIN_GRACE_MAX: Duration = Duration::from_secs(10);
/// The time that a gateway has to stop sending after a `GoAway`.
const DRAIN_GRACE_MIN: Duration = Duration::from_secs(2);
/// The most bytes of unread responses on a stream before its connection is closed.
const UNREAD_MAX: usize = 1 << 20;
/// The most bytes of unwritten events on a stream before its subscription is paused.
const EVENTS_PAUSE: usize = 256 << 10;
/// The hard limit on a stream's unwritten events, in bytes: engines go on sending until they see
/// the pause. An event beyond it is dropped, and sent again at its next retry.
const EVENTS_MAX: usize = 8 << 20;

/// A gateway's connection.
pub struct Connection {
    /// The connection's slot in the registry, with the slot's generation in the upper 32 bits.
    pub id: u64,
    /// The gateway's identity and address, for authorisation.
    pub peer: Peer,
    /// The gateway's ID in the configuration.
    pub gateway: u16,
    /// The number of outstanding requests.
    pub in_flight: Cell<u32>,
    /// The number of outstanding requests on all connections of the same gateway.
    pub gateway_load: Rc<Cell<usize>>,
    /// The limit for `gateway_load`.
    pub gateway_load_max: usize,
    /// Whether the connection is closed or removed. Any further frames from it are ignored.
    pub gone: Cell<bool>,
    /// The number of requests accepted since the last [`Span`].
    accepted: Cell<u64>,
    /// The throttle that waits to be sent on the control stream.
    throttle: Cell<Option<Throttle>>,
    /// The part of an announcement that has arrived so far.
    announced: RefCell<WebhookMerchants>,
    quic: quinn::Connection,
    streams: Streams,
    dirty: Cell<bool>,
    /// Wakes the control stream's task when there is something to send.
    control: Notify,
    /// When draining began, in monotonic microseconds, or 0 if it has not.
    draining_since_us: Cell<u64>,
    opened_us: u64,
}

impl Connection {
    /// Encodes a response into its stream's buffer, with the `parts` that another site appended.
    pub fn reply(self: &Rc<Self>, reply: &Reply, parts: &[u8], dirty: &mut Vec<Rc<Connection>>) {
        let waiter = &reply.waiter;
        let Some(stream) = self.streams.get(stream_slot(waiter.stream)) else { return };
        stream.pending.set(stream.pending.get().saturating_sub(1));
        if stream.closed.get() {
            self.streams.release(&stream);
            return;
        }
        encode_reply(reply, parts, &mut stream.buffer.borrow_mut());
        self.mark_dirty(&stream, dirty);
    }

    /// Encodes an event into its subscriber's buffer, and returns whether it did. If the
    /// subscription has ended meanwhile, the event is redelivered to another subscriber.
    pub fn event(
        self: &Rc<Self>,
        waiter: &Waiter,
        event: &Event,
        parts: (&EventParts, Option<Endpoint<'_>>),
        inbox: &Inbox,
        dirty: &mut Vec<Rc<Connection>>,
    ) -> bool {
        let Some(stream) = self.streams.get(stream_slot(waiter.stream)) else { return false };
        if stream.id != waiter.stream || !stream.subscribed.get() {
            return false;
        }
        let unwritten = stream.buffer.borrow().len();
        if unwritten > EVENTS_PAUSE && !stream.paused.replace(true) {
            inbox.push_for_all(Item::Input(Input::PauseEvents {
                connection: self.id,
                stream: stream.id,
                paused: true,
            }));
        }
        if unwritten > EVENTS_MAX {
            return false;
        }
        // Lag postpones all of a stream's retries. An HTTP API server has a queue per webhook, so
        // its lag is not measured: one slow webhook would delay the others' retries.
        if !self.peer.is_api_server {
            stream.lag.borrow_mut().on_sent(event.event_id, clock::now().mono_us);
        }
        encode_event(waiter.correlation, event, parts, &mut stream.buffer.borrow_mut());
        stream.event_bytes.update(|bytes| bytes + stream.buffer.borrow().len() - unwritten);
        self.mark_dirty(&stream, dirty);
        true
    }

    fn mark_dirty(self: &Rc<Self>, stream: &Rc<Stream>, dirty: &mut Vec<Rc<Connection>>) {
        stream.dirty.set(true);
        self.bound_unread(stream);
        if !self.dirty.replace(true) {
            dirty.push(Rc::clone(self));
        }
    }

    /// Closes the connection if the stream's unwritten responses exceed `UNREAD_MAX`.
    fn bound_unread(&self, stream: &Stream) {
        if stream.closed.get() {
            // The stream's write side has ended, so discard its output.
            stream.buffer.take();
        } else if stream.buffer.borrow().len() > UNREAD_MAX + stream.event_bytes.get() {
            self.close(CloseCode::SlowPeer, "the gateway is not reading responses");
        }
    }

    /// Wakes the writers of the streams that have new output.
    pub fn wake_streams(&self) {
        self.dirty.set(false);
        self.streams.each(|stream| {
            if stream.dirty.replace(false) {
                stream.wake.notify_one();
            }
        });
    }

    /// The source address of the latest packets, with IPv4 mapped to IPv6.
    pub fn newest_address(&self) -> [u8; 16] {
        mapped(self.quic.remote_address().ip())
    }

    /// Closes the connection with a code and a reason for the peer's log.
    pub fn close(&self, code: CloseCode, reason: &str) {
        self.gone.set(true);
        self.quic.close(code.wire().into(), reason.as_bytes());
    }

    /// Sends a `GoAway`, which tells the peer to reconnect elsewhere.
    pub fn start_drain(&self) {
        if self.draining_since_us.get() == 0 {
            self.draining_since_us.set(clock::mono_us().max(1));
            self.control.notify_one();
        }
    }

    fn is_drain_over(&self, now_us: u64) -> bool {
        match self.draining_since_us.get() {
            0 => false,
            since_us => is_grace_over(now_us.saturating_sub(since_us), self.in_flight.get()),
        }
    }

    /// Sends the peer the shards' leaders, as soon as it reads.
    pub fn announce_leaders(&self) {
        self.control.notify_one();
    }
}

/// Whether the grace period after a `GoAway` has ended. It is `DRAIN_GRACE_MIN` to stop sending, or
/// `DRAIN_GRACE_MAX` while requests are outstanding.
fn is_grace_over(elapsed_us: u64, in_flight: u32) -> bool {
    let grace = if in_flight == 0 { DRAIN_GRACE_MIN } else { DRAIN_GRACE_MAX };
    u128::from(elapsed_us) > grace.as_micros()
}

/// Appends a response's frame, with the `parts` that another site appended.
pub fn encode_reply(reply: &Reply, parts: &[u8], out: &mut Vec<u8>) {
    let waiter = &reply.waiter;
    let start = frame::begin(out, waiter.kind | kind::REPLY, waiter.correlation);
    reply.body.encode(out);
    out.extend_from_slice(parts);
    frame::end(out, start);
}

/// Appends an event's frame.
fn encode_event(
    correlation: u64,
    event: &Event,
    (parts, endpoint): (&EventParts, Option<Endpoint<'_>>),
    out: &mut Vec<u8>,
) {
    let start = frame::begin(out, kind::EVENT, correlation);
    event.encode(out);
    parts.encode(out);
    if let Some(endpoint) = endpoint {
        endpoint.encode(out);
    }
    frame::end(out, start);
}

/// The QUIC server to which gateways connect.
pub struct GatewayServer {
    /// Hashes requests in batches. `None` on CPUs where that is no faster.
    pub prehasher: RefCell<Option<prehash::Prehasher>>,
    /// The site's configuration.
    pub config: Rc<Config>,
    /// The open connections.
    pub connections: Rc<Connections>,
    /// The site's load, for load shedding.
    pub load: Rc<Load>,
    /// Schedules the reading of streams.
    pub turns: Turns,
    /// Measures how long requests wait for their turn.
    pub backlog: RefCell<Backlog>,
    /// The directory that authorises requests for merchants.
    pub merchants: Rc<Merchants>,
    /// The merchants of the gateways' own webhooks.
    pub file_webhooks: RefCell<FileWebhooks>,
    /// Passes requests to the worker.
    pub requests: Rc<Requests>,
    /// Serves the checkout's requests that need an account's keys.
    pub service_accounts: Rc<service_accounts::ServiceAccounts>,
    /// Passes all other input to the worker.
    pub inbox: Rc<Inbox>,
    /// Forwards requests to other sites. `None` with a single site, which leads every shard.
    pub forward: Option<Rc<Forwarder>>,
    /// Detects rejections that this site's clocks cause.
    pub clocks: Rc<Clocks>,
    /// The leader of each shard.
    pub cluster_view: Arc<ClusterView>,
    /// Metrics.
    pub metrics: Arc<Metrics>,
}

impl GatewayServer {
    /// Accepts connections until the endpoint closes.
    pub async fn run(self: Rc<Self>, endpoint: quinn::Endpoint) {
        self.load_file_webhooks();
        let server = Rc::clone(&self);
        tokio::task::spawn_local(async move { server.turns.run().await });
        let limits = &self.config.gateway;
        let handshakes = Handshakes::new(limits.handshakes_max);
        while let Some(incoming) = endpoint.accept().await {
            let address = incoming.remote_address().ip();
            let admission = if self.connections.all().len() >= limits.connections_max as usize {
                Admission::Rejected
            } else {
                handshakes.admit(address, incoming.remote_address_validated())
            };
            match admission {
                Admission::Admitted(handshake) => {
                    self.metrics.handshakes.set(handshakes.total().into());
                    let (server, handshakes) = (Rc::clone(&self), Rc::clone(&handshakes));
                    tokio::task::spawn_local(async move {
                        let accepted = server.shake_hands(incoming).await;
                        drop(handshake);
                        server.metrics.handshakes.set(handshakes.total().into());
                        match accepted {
                            Some(quic) => server.serve(quic, address).await,
                            None => server.metrics.connections_rejected.add(1),
                        }
                    });
                }
                // Retry only fails for validated addresses, which this one is not.
                Admission::NeedsRetry => drop(incoming.retry()),
                Admission::Rejected => {
                    self.metrics.connections_rejected.add(1);
                    incoming.refuse();
                }
            }
        }
    }

    async fn shake_hands(&self, incoming: quinn::Incoming) -> Option<quinn::Connection> {
        let allowed = Duration::from_millis(self.config.gateway.handshake_timeout_ms);
        tokio::time::timeout(allowed, incoming).await.ok()?.ok()
    }

    /// Serves a connection until it closes. `address` is the source of its handshake.
    async fn serve(self: Rc<Self>, quic: quinn::Connection, address: IpAddr) {
        let (peer, gateway) = match self.authenticate(&quic, address) {
            Ok(identity) => identity,
            Err((code, reason)) => {
                self.metrics.connections_rejected.add(1);
                quic.close(code.wire().into(), reason.as_bytes());
                return;
            }
        };
        let connection = self.connections.register(|id| self.connection(id, peer, gateway, &quic));
        let control = Rc::clone(&connection);
        let server = Rc::clone(&self);
        tokio::task::spawn_local(async move { server.run_control(&control).await });
        while let Ok((send, recv)) = quic.accept_bi().await {
            self.open_stream(&connection, send, recv);
        }
        // Readers of the last streams may start only after this, and then ignore their frames.
        self.forget(&connection);
        connection.streams.each(|stream| {
            stream.closed.set(true);
            stream.wake.notify_one();
        });
        connection.start_drain();
    }

    /// Removes a connection, and drops the waiters of its requests.
    fn forget(&self, connection: &Connection) {
        let has_pending = connection.in_flight.get() > 0;
        self.connections.remove(connection);
        if let Some(forward) = self.forward.as_ref().filter(|_| has_pending) {
            forward.forget(connection.id);
        }
        self.inbox.push_for_all(Item::Input(Input::ConnectionClosed { connection: connection.id }));
    }

    fn connection(
        &self,
        id: u64,
        peer: Peer,
        gateway: u16,
        quic: &quinn::Connection,
    ) -> Connection {
        Connection {
            id,
            peer,
            gateway,
            in_flight: Cell::new(0),
            gateway_load: self.connections.outstanding_of(gateway),
            gateway_load_max: self.load.per_gateway_max(),
            gone: Cell::new(false),
            accepted: Cell::new(0),
            throttle: Cell::new(None),
            announced: RefCell::default(),
            quic: quic.clone(),
            streams: Streams::default(),
            dirty: Cell::new(false),
            control: Notify::new(),
            draining_since_us: Cell::new(0),
            opened_us: clock::mono_us(),
        }
    }

    fn open_stream(
        self: &Rc<Self>,
        connection: &Rc<Connection>,
        mut send: quinn::SendStream,
        mut recv: quinn::RecvStream,
    ) {
        let Some(stream) = connection.streams.open() else {
            // These fail only when the stream has ended already.
            drop(send.reset(CloseCode::Overload.wire().into()));
            drop(recv.stop(CloseCode::Overload.wire().into()));
            return;
        };
        let (server, writer) = (Rc::clone(self), (Rc::clone(connection), Rc::clone(&stream)));
        tokio::task::spawn_local(async move { server.write(&writer.0, &writer.1, send).await });
        let (server, connection) = (Rc::clone(self), Rc::clone(connection));
        tokio::task::spawn_local(async move { server.read(&connection, &stream, recv).await });
    }

    /// Identifies the gateway by its certificate, and checks the connection limits.
    fn authenticate(
        &self,
        quic: &quinn::Connection,
        address: IpAddr,
    ) -> Result<(Peer, u16), (CloseCode, &'static str)> {
        let identity = tls::peer_identity(quic)
            .map_err(|_| (CloseCode::NotAuthorised, "the certificate names no role"))?;
        if identity.role != Role::Gateway {
            return Err((CloseCode::NotAuthorised, "not a gateway certificate"));
        }
        let gateway = self
            .config
            .gateways
            .iter()
            .find(|gateway| gateway.name == identity.name)
            .ok_or((CloseCode::NotAuthorised, "the gateway is not configured"))?;
        let same =
            self.connections.all().iter().filter(|other| other.gateway == gateway.id).count();
        // Check again: concurrent handshakes may all have passed the check at accept time.
        if self.connections.all().len() >= self.config.gateway.connections_max as usize {
            return Err((CloseCode::TooManyConnections, "too many connections"));
        }
        if same >= self.config.gateway.connections_of(gateway.is_http_server()) as usize {
            return Err((CloseCode::TooManyConnections, "too many connections from this gateway"));
        }
        if self.load.draining.get() {
            return Err((CloseCode::Draining, "the site is stopping"));
        }
        let peer = Peer {
            name: ShortText::new(identity.name.as_bytes()).unwrap_or_default(),
            address: mapped(address),
            trusted: gateway.trust_certificate,
            names_callers: gateway.trust_caller_address,
            is_api_server: gateway.api_server,
        };
        Ok((peer, gateway.id))
    }

    /// Runs the control stream: sends the hello, then leader updates and throttles, and finally the
    /// `GoAway`. A gateway that does not read blocks only this task.
    async fn run_control(&self, connection: &Connection) {
        let Ok(mut control) = connection.quic.open_uni().await else { return };
        // Fails only when the stream is gone. The priority keeps an update about a dead leader from
        // waiting behind many responses.
        drop(control.set_priority(1));
        let hello = Hello {
            in_flight_max: self.config.gateway.in_flight_max,
            shards: self.config.shards,
            site: self.cluster_view.site(),
            sites: self.cluster_view.sites(),
            time_ms: clock::host().wall_us / 1000,
            cluster: self.config.cluster,
        };
        let mut frame = Vec::new();
        let mut leaders = LeaderUpdates::default();
        leaders.greet(&hello, &self.cluster_view, &mut frame);
        loop {
            if self.cluster_view.sites() > 1 {
                leaders.encode_changes(&self.cluster_view, &mut frame);
            }
            if let Some(throttle) = connection.throttle.take() {
                throttle.encode_frame(0, &mut frame);
            }
            if !frame.is_empty() && control.write_all(&frame).await.is_err() {
                return;
            }
            frame.clear();
            if connection.draining_since_us.get() != 0 {
                break;
            }
            connection.control.notified().await;
        }
        let deadline_ms = DRAIN_GRACE_MAX.as_millis() as u32;
        GoAway { code: CloseCode::Draining, deadline_ms }.encode_frame(0, &mut frame);
        // The peer may already be gone, so ignore errors.
        drop(control.write_all(&frame).await);
        connection.quic.closed().await;
    }

    /// Reads a stream to its end.
    async fn read(
        self: &Rc<Self>,
        connection: &Rc<Connection>,
        stream: &Rc<Stream>,
        recv: quinn::RecvStream,
    ) {
        self.read_frames(connection, stream, recv).await;
        stream.partial_since_us.set(0);
        self.unsubscribe(connection, stream);
        stream.finished.set(true);
        stream.wake.notify_one();
        connection.streams.release(stream);
    }

    async fn read_frames(
        self: &Rc<Self>,
        connection: &Rc<Connection>,
        stream: &Rc<Stream>,
        mut recv: quinn::RecvStream,
    ) {
        let mut chunks: [Bytes; 64] = std::array::from_fn(|_| Bytes::new());
        let mut splitters = [Splitter::new(), Splitter::new()];
        let is_late = || self.load.is_late(stream.waited_us(clock::mono_us()));
        while let Ok(Some(count)) = recv.read_chunks(&mut chunks).await {
            stream.read_us.set(clock::mono_us());
            let (mut left, mut unshared) = (0, chunks[..count].iter().map(Bytes::len).sum());
            for chunk in &mut chunks[..count] {
                let mut chunk = std::mem::take(chunk);
                while !chunk.is_empty() {
                    if left == 0 {
                        left = self.turns.share(unshared, is_late).await;
                        unshared -= left;
                    }
                    if stream.subscribed.get() {
                        self.wait_for_capacity(connection, stream).await;
                    }
                    if connection.gone.get() {
                        return;
                    }
                    let piece = chunk.split_to(chunk.len().min(left));
                    left -= piece.len();
                    if let Err(error) =
                        self.handle_bytes(connection, stream, &mut splitters, &piece)
                    {
                        connection.close(error.close_code(), "invalid frame");
                        return;
                    }
                }
            }
        }
    }

    /// Handles the frames that a piece of a stream completes.
    fn handle_bytes(
        self: &Rc<Self>,
        connection: &Rc<Connection>,
        stream: &Rc<Stream>,
        [ahead, splitter]: &mut [Splitter; 2],
        piece: &[u8],
    ) -> Result<(), frame::FrameError> {
        let now = clock::host();
        let (mut frames, mut wrote) = (0, false);
        let waited_us = stream.waited_us(now.mono_us);
        let mut prehasher = self.prehasher.borrow_mut();
        if let Some(prehasher) = &mut *prehasher {
            let directory = self.merchants.directory.borrow();
            prehasher.run(ahead, piece, &directory, self.load.is_late(waited_us));
        }
        splitter.push(piece, |header, body| {
            let prehashed = prehasher.as_ref().and_then(|it| it.get(frames as usize));
            frames += 1;
            wrote |= request::handle_frame(
                self,
                connection,
                stream,
                header,
                body,
                prehashed.as_ref(),
                now,
            );
        })?;
        // `mark_dirty` limits the worker's unread responses. This limits those written here.
        if wrote {
            connection.bound_unread(stream);
            stream.wake.notify_one();
        }
        stream.record_read(frames > 0, !splitter.is_empty(), now.mono_us);
        if let Some(span) = self.backlog.borrow_mut().record(frames, waited_us, now.mono_us) {
            self.throttle(span);
        }
        Ok(())
    }

    /// In overload, sends every connection a limit on its outstanding requests. A connection with
    /// fewer accepted requests than the mean is limited as if it had the mean, so a busy connection
    /// cannot starve the others.
    fn throttle(&self, span: Span) {
        let connections = self.connections.all();
        let accepted = connections.iter().map(|connection| connection.accepted.get());
        let mean =
            accepted.clone().sum::<u64>() / accepted.filter(|n| *n > 0).count().max(1) as u64;
        self.metrics.throttles.add(span.is_overload.into());
        for connection in connections {
            let accepted = connection.accepted.take().max(mean);
            // A throttled HTTP API server would reject all its merchants, not just the busy ones.
            if span.is_overload && !connection.peer.is_api_server {
                let round_trip_us = connection.quic.min_rtt().as_micros() as u64;
                let throttle = span.throttle(connection.in_flight.get(), accepted, round_trip_us);
                connection.throttle.set(Some(throttle));
                connection.control.notify_one();
            }
        }
    }

    /// Applies backpressure. An acknowledgement has no response that could reject it, so a stream
    /// is not read while acknowledgements arrive faster than the worker takes them.
    async fn wait_for_capacity(&self, connection: &Connection, stream: &Stream) {
        while self.inbox.is_half_full() && !connection.gone.get() {
            // The site causes this wait, so it must not count towards the peer's frame time-out.
            stream.partial_since_us.set(0);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Ends a subscription when either side of its stream ends: the peer could then no longer
    /// receive or acknowledge events.
    fn unsubscribe(&self, connection: &Connection, stream: &Stream) {
        if stream.subscribed.replace(false) && !connection.gone.get() {
            self.inbox.push_for_all(Item::Input(Input::Unsubscribe {
                connection: connection.id,
                stream: stream.id,
            }));
        }
    }

    /// Writes a stream's buffer whenever it was woken; ends when the peer has finished and every
    /// request has its response.
    async fn write(
        &self,
        connection: &Rc<Connection>,
        stream: &Rc<Stream>,
        mut send: quinn::SendStream,
    ) {
        while !stream.closed.get() {
            let bytes = std::mem::take(&mut *stream.buffer.borrow_mut());
            stream.event_bytes.set(0);
            if !bytes.is_empty() {
                if send.write_chunk(Bytes::from(bytes)).await.is_err() {
                    break;
                }
                continue;
            }
            if stream.paused.replace(false) {
                self.inbox.push_for_all(Item::Input(Input::PauseEvents {
                    connection: connection.id,
                    stream: stream.id,
                    paused: false,
                }));
            }
            if stream.finished.get() && stream.pending.get() == 0 {
                // Fails only when the stream is already gone.
                drop(send.finish());
                break;
            }
            stream.wake.notified().await;
        }
        stream.closed.set(true);
        self.unsubscribe(connection, stream);
        connection.streams.release(stream);
    }

    /// Once a second, publishes the number of outstanding requests, and closes connections that
    /// leave a frame unfinished or are too old.
    pub async fn run_sweeper(self: Rc<Self>) {
        let frame_us = self.config.gateway.frame_timeout_ms * 1000;
        let age_us = self.config.gateway.connection_age_h * 3_600_000_000;
        let mut interval = tokio::time::interval(Duration::from_secs(1));
        loop {
            interval.tick().await;
            let now = clock::mono_us();
            self.load.publish(&self.metrics);
            for connection in self.connections.all() {
                if connection.streams.is_stalled(now, frame_us) {
                    connection
                        .close(CloseCode::SlowPeer, "timed out waiting for the rest of a frame");
                } else if connection.is_drain_over(now) {
                    connection
                        .close(CloseCode::Draining, "the connection's drain period has ended");
                } else if now.saturating_sub(connection.opened_us) > age_us {
                    connection.start_drain();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
