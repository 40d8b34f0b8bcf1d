//! A native channel's link: its connections to a provider that speaks payswitch's own QUIC
//! protocol. Each connection has a few long-lived streams.
//!
//! Reports each request as handed over, provably not sent, or lost with its connection. The link
//! never retries; the engine decides what to send next. If a request waits longer than
//! `link_idle_ms`, the link closes the connection.

mod frames;
#[cfg(test)]
mod tests;
pub(crate) mod trial;

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::code::CloseCode;
use protocol::frame::Splitter;
use tokio::sync::Notify;
use tracing::{info, warn};

use crate::clock;
use crate::config::{ChannelSection, LEASE_WAIT_US};
use crate::engine::Input;
use crate::engine::input::OperationId;
use crate::engine::output::Send;
use crate::link::health::REPORT_EVERY;
use crate::link::open_requests::OpenRequests;
use crate::link::send_by::SendBy;
use crate::lookup::Target;
use crate::metrics::{ChannelMetrics, Metrics};
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;
use crate::tls::{self, Role};
use crate::udp::dialling_endpoint;

/// The streams per connection: enough that one lost packet does not hold up everything, and few
/// enough that batches stay together.
const STREAMS: usize = 4;
/// The most bytes that a stream buffers. Further requests count as not sent.
const UNSENT_MAX: usize = 4 << 20;
const RECONNECT_MIN: Duration = Duration::from_millis(50);
const RECONNECT_MAX: Duration = Duration::from_secs(2);
/// Time limit for the handshake, and for opening a stream.
const CONNECT_MAX: Duration = Duration::from_secs(2);

type BiStream = (quinn::SendStream, quinn::RecvStream);
/// One operation in this many is timed.
const SAMPLE_EVERY: u64 = 64;

/// Returns the first 8 bytes of the TLS channel binding (RFC 9266), which both ends can compute.
fn tls_binding(quic: &quinn::Connection) -> Option<u64> {
    let mut binding = [0; 32];
    quic.export_keying_material(&mut binding, b"EXPORTER-Channel-Binding", b"").ok()?;
    binding.first_chunk().copied().map(u64::from_be_bytes)
}

/// The bytes queued for a stream's writer.
struct Outgoing {
    buffer: RefCell<Vec<u8>>,
    /// The earliest deadline of its requests.
    until: Cell<SendBy>,
    dirty: Cell<bool>,
    wake: Notify,
}

/// The state of one of a channel's connections, which outlives reconnections.
struct Slot {
    up: Cell<bool>,
    /// The last connection error that was logged.
    last_error: RefCell<String>,
    streams: Vec<Outgoing>,
}

/// The link of one native channel.
pub struct NativeLink {
    id: u16,
    settings: ChannelSection,
    /// Settings for the next connection; `None` if the channel would reject our certificate.
    client: RefCell<Option<quinn::ClientConfig>>,
    slots: Vec<Slot>,
    open: RefCell<OpenRequests>,
    /// Signals that a connection attempt succeeded or failed.
    attempted: Notify,
    inbox: Rc<Inbox>,
    metrics: Arc<Metrics>,
    shards: u16,
}

impl NativeLink {
    /// Creates a link that is down until `run` connects it. Responses go to `inbox`.
    pub fn new(
        settings: ChannelSection,
        client: Option<quinn::ClientConfig>,
        inbox: Rc<Inbox>,
        metrics: Arc<Metrics>,
        shards: u16,
    ) -> Rc<Self> {
        let slot = |_| Slot {
            up: Cell::new(false),
            last_error: RefCell::default(),
            streams: (0..STREAMS)
                .map(|_| Outgoing {
                    buffer: RefCell::new(Vec::new()),
                    until: Cell::new(SendBy::after(Duration::ZERO)),
                    dirty: Cell::new(false),
                    wake: Notify::new(),
                })
                .collect(),
        };
        Rc::new(Self {
            id: settings.id,
            slots: (0..settings.connections.max(1)).map(slot).collect(),
            open: OpenRequests::new(
                Duration::from_millis(settings.reply_timeout_ms),
                settings.queue_budget_ms.map(Duration::from_millis),
            )
            .into(),
            settings,
            client: RefCell::new(client),
            attempted: Notify::new(),
            inbox,
            metrics,
            shards,
        })
    }

    /// Whether any connection is up.
    pub fn is_up(&self) -> bool {
        self.slots.iter().any(|slot| slot.up.get())
    }

    /// Waits until a connection attempt has succeeded or failed. Supports one waiter.
    pub async fn wait_for_attempt(&self) {
        self.attempted.notified().await;
    }

    /// Encodes a request into a stream's buffer. Returns `false` if it is provably not sent.
    pub fn send(&self, send: &Send) -> bool {
        let spread = send.operation.sequence as usize;
        let count = self.slots.len();
        let Some(slot) = (0..count)
            .map(|offset| &self.slots[(spread / STREAMS + offset) % count])
            .find(|slot| slot.up.get())
        else {
            return false;
        };
        let stream = &slot.streams[spread % STREAMS];
        let mut buffer = stream.buffer.borrow_mut();
        if buffer.len() > UNSENT_MAX {
            return false;
        }
        let idle = Duration::from_millis(self.settings.link_idle_ms());
        let until = if buffer.is_empty() { SendBy::after(idle) } else { stream.until.get() };
        // The process may have been paused since the lease was checked.
        stream.until.set(until.min(SendBy::of(send, Duration::from_micros(LEASE_WAIT_US) + idle)));
        frames::encode(send, &mut buffer);
        stream.dirty.set(true);
        self.open.borrow_mut().begin(send.operation, clock::mono_us());
        true
    }

    /// Wakes the writers of streams that have new data.
    pub fn wake_streams(&self) {
        for stream in self.slots.iter().flat_map(|slot| &slot.streams) {
            if stream.dirty.replace(false) {
                stream.wake.notify_one();
            }
        }
    }

    /// Opens connections with these settings from now on.
    pub fn replace_client(&self, client: Option<quinn::ClientConfig>) {
        self.client.replace(client);
    }

    /// Keeps every connection of the link up, until the process ends.
    pub fn run(self: &Rc<Self>, udp_buffer_kib: u32) {
        for index in 0..self.slots.len() {
            tokio::task::spawn_local(Rc::clone(self).keep_connected(index, udp_buffer_kib));
        }
        tokio::task::spawn_local(Rc::clone(self).report_capacity());
    }

    async fn report_capacity(self: Rc<Self>) {
        loop {
            tokio::time::sleep(REPORT_EVERY).await;
            if let Some(report) = self.open.borrow_mut().report(clock::mono_us()) {
                self.inbox.push(0, Item::LinkReport(self.id, report));
            }
        }
    }

    async fn keep_connected(self: Rc<Self>, index: usize, udp_buffer_kib: u32) {
        let mut pause = RECONNECT_MIN;
        let mut target = Target::new(self.settings.address.clone());
        loop {
            match self.connect(udp_buffer_kib, &mut target).await {
                Ok((quic, streams)) => {
                    pause = RECONNECT_MIN;
                    target.mark_connected();
                    self.serve(index, quic, streams).await;
                }
                Err(error) => {
                    self.attempted.notify_one();
                    if pause >= RECONNECT_MAX && *self.slots[index].last_error.borrow() != error {
                        let (id, name) = (self.id, &self.settings.name);
                        warn!(channel = id, "channel {name}: {error}");
                        self.slots[index].last_error.replace(error);
                    }
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RECONNECT_MAX);
        }
    }

    async fn connect(
        &self,
        udp_buffer_kib: u32,
        target: &mut Target,
    ) -> Result<(quinn::Connection, Vec<BiStream>), String> {
        let client = self.client.borrow().clone();
        let client =
            client.ok_or("disabled: this site has no valid certificate for the channel")?;
        dial(udp_buffer_kib, client, target, &self.settings.server_name).await
    }

    async fn serve(self: &Rc<Self>, index: usize, quic: quinn::Connection, streams: Vec<BiStream>) {
        let slot = &self.slots[index];
        for (stream, (send, recv)) in streams.into_iter().enumerate() {
            slot.streams[stream].buffer.borrow_mut().clear();
            let (link, connection) = (Rc::clone(self), quic.clone());
            tokio::task::spawn_local(async move {
                link.write(index, stream, send, &connection).await;
            });
            let (link, connection) = (Rc::clone(self), quic.clone());
            tokio::task::spawn_local(async move { link.read(recv, &connection).await });
        }
        self.count(|channel| channel.tls_binding.set(tls_binding(&quic).unwrap_or(0)));
        let was_up = self.is_up();
        slot.up.set(true);
        if !was_up {
            self.count(|channel| channel.up.set(1));
            self.inbox.push_for_all(Item::Input(Input::ChannelUp { channel: self.id, up: true }));
        }
        self.attempted.notify_one();
        slot.last_error.take();
        let (id, name) = (self.id, &self.settings.name);
        info!(channel = id, "channel {name}: connected");
        let reason = quic.closed().await;
        warn!(channel = id, "channel {name}: connection ended: {reason}");
        slot.up.set(false);
        for stream in &slot.streams {
            stream.wake.notify_one();
        }
        self.open.borrow_mut().lose_all(clock::mono_us());
        // Order matters: sent requests become in doubt before new ones are rejected.
        self.inbox.push_for_all(Item::Input(Input::LinkLost { channel: self.id }));
        self.count(|channel| channel.lost.add(1));
        if !self.is_up() {
            self.count(|channel| channel.up.set(0));
            self.inbox.push_for_all(Item::Input(Input::ChannelUp { channel: self.id, up: false }));
        }
    }

    /// Writes a stream's buffer, and closes the connection if a request waits longer than
    /// `link_idle_ms`. The leader's lease is checked only when a request is buffered. If the
    /// provider stops reading, the request could otherwise be sent long after a new leader has
    /// concluded that it never will be.
    async fn write(
        self: Rc<Self>,
        index: usize,
        stream: usize,
        mut send: quinn::SendStream,
        quic: &quinn::Connection,
    ) {
        let slot = &self.slots[index];
        let outgoing = &slot.streams[stream];
        loop {
            let bytes = std::mem::take(&mut *outgoing.buffer.borrow_mut());
            if bytes.is_empty() {
                outgoing.wake.notified().await;
                if !slot.up.get() && outgoing.buffer.borrow().is_empty() {
                    return;
                }
                continue;
            }
            match outgoing.until.get().guard(send.write_chunk(Bytes::from(bytes))).await {
                Some(Ok(())) => {}
                Some(Err(_)) => return self.stream_ended(quic),
                None => break,
            }
        }
        let (id, name) = (self.id, &self.settings.name);
        warn!(channel = id, "channel {name}: the provider is not reading requests");
        quic.close(CloseCode::SlowPeer.wire().into(), b"the provider is not reading requests");
        outgoing.buffer.borrow_mut().clear();
    }

    async fn read(&self, mut recv: quinn::RecvStream, quic: &quinn::Connection) {
        let mut chunks: [Bytes; 64] = std::array::from_fn(|_| Bytes::new());
        let mut splitter = Splitter::new();
        while let Ok(Some(count)) = recv.read_chunks(&mut chunks).await {
            let now_us = clock::mono_us();
            for chunk in &chunks[..count] {
                let split = splitter.push(chunk, |header, body| {
                    self.on_response(header.kind, header.correlation, body, now_us);
                });
                if let Err(error) = split {
                    quic.close(error.close_code().wire().into(), b"invalid frame");
                    return;
                }
            }
            for chunk in &mut chunks[..count] {
                *chunk = Bytes::new();
            }
        }
        self.stream_ended(quic);
    }

    /// Closes the connection when a stream ends, because its payments cannot move to another
    /// stream.
    fn stream_ended(&self, quic: &quinn::Connection) {
        if quic.close_reason().is_none() {
            let (id, name) = (self.id, &self.settings.name);
            warn!(channel = id, "channel {name}: the provider closed a stream");
            quic.close(CloseCode::ProtocolError.wire().into(), b"a stream has ended");
        }
    }

    fn count(&self, add: impl FnOnce(&ChannelMetrics)) {
        if let Some(channel) = self.metrics.channel(self.id) {
            add(channel);
        }
    }

    fn on_response(&self, kind: u8, correlation: u64, body: &[u8], now_us: u64) {
        let operation = OperationId::unpack(correlation);
        if operation.shard >= self.shards {
            self.count(|channel| channel.unmatched.add(1));
            return;
        }
        self.count(|channel| channel.responses.add(1));
        let evidence = frames::evidence(kind, body, self.settings.details);
        let elapsed_us = self.open.borrow_mut().end(operation, &evidence, now_us);
        if let Some(elapsed_us) =
            elapsed_us.filter(|_| operation.sequence.is_multiple_of(SAMPLE_EVERY))
        {
            self.metrics.channel_round_trip.record(elapsed_us);
        }
        self.inbox.push(operation.shard, Item::Input(Input::Evidence { operation, evidence }));
    }
}

/// Connects to a channel from a new socket, which closes with the connection, and opens its streams.
async fn dial(
    udp_buffer_kib: u32,
    client: quinn::ClientConfig,
    target: &mut Target,
    server_name: &str,
) -> Result<(quinn::Connection, Vec<BiStream>), String> {
    let address = target.next().await?;
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let endpoint = dialling_endpoint(tls::channel_endpoint(), any, udp_buffer_kib)
        .map_err(|error| format!("{target}: {error}"))?;
    let connecting = endpoint
        .connect_with(client, address, server_name)
        .map_err(|error| format!("{target}: {error}"))?;
    let quic = tokio::time::timeout(CONNECT_MAX, connecting)
        .await
        .map_err(|_| format!("{target}: no response to the handshake"))?
        .map_err(|error| format!("{target}: {error}"))?;
    if !tls::peer_identity(&quic).is_ok_and(|identity| identity.role == Role::Channel) {
        return Err("the peer's certificate is not a channel certificate".to_string());
    }
    let mut streams = Vec::new();
    while streams.len() < STREAMS {
        let opened = tokio::time::timeout(CONNECT_MAX, quic.open_bi())
            .await
            .map_err(|_| format!("{target}: it allows fewer than {STREAMS} streams"))?;
        streams.push(opened.map_err(|error| format!("{target}: {error}"))?);
    }
    Ok((quic, streams))
}
