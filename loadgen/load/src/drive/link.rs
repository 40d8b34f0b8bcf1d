//! A link: one QUIC connection from the load generator to a site, which reconnects when lost.
//!
//! A link only moves bytes; `state` decides which requests to resend after a loss.

use super::events;
use super::state::State;
use bytes::{Bytes, BytesMut};
use loadgen_common::config::SiteEntry;
use loadgen_common::{socket, tls};
use protocol::frame::{HEADER_LEN, Header, Splitter};
use protocol::message::{GoAway, Hello, Leaders, Throttle, kind};
use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::{Rc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// A slower handshake is restarted, because a new one retransmits sooner than one in backoff.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(400);
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
const RECONNECT_MIN: Duration = Duration::from_millis(10);
const RECONNECT_MAX: Duration = Duration::from_millis(200);
/// The initial capacity of a stream's write buffer, in bytes.
const WRITE_BUFFER: usize = 64 << 10;

/// The write buffer of one stream.
pub(super) struct Outgoing {
    /// Encoded frames that wait to be written.
    pub(super) buffer: RefCell<Vec<u8>>,
    wake: Notify,
}

/// A connection to one site, with the state that survives reconnects.
pub(super) struct SiteLink {
    /// The index among the session's links.
    pub(super) index: usize,
    /// The site's ID.
    pub(super) site: u8,
    address: SocketAddr,
    server_name: String,
    up: Cell<bool>,
    /// Whether this link subscribes to outcome events.
    pub(super) subscribes: Cell<bool>,
    /// Whether the site has sent no packet since the driver wrote to it.
    pub(super) quiet: Cell<bool>,
    /// The site's concurrency limit, from its HELLO.
    window: Cell<u32>,
    /// The site's throttle: the maximum requests in flight, and its end in session nanoseconds.
    pub(super) throttle: Cell<Option<(u32, u64)>>,
    /// Requests in flight.
    pub(super) in_flight: Cell<u32>,
    pub(super) streams: Vec<Outgoing>,
    quic: RefCell<Option<quinn::Connection>>,
    /// The endpoint of the last connection attempt.
    endpoint: RefCell<Option<quinn::Endpoint>>,
    error: RefCell<Option<LinkError>>,
    /// Set when the link is closed permanently: it does not reconnect.
    ended: Cell<bool>,
}

/// Why a link is down.
#[derive(Clone, Debug)]
pub(super) struct LinkError {
    pub(super) text: String,
    /// Whether the TLS handshake failed, or the certificate is not a site's.
    pub(super) is_tls: bool,
}

impl LinkError {
    fn new(text: String, cause: Option<&quinn::ConnectionError>) -> Self {
        let code = match cause {
            Some(quinn::ConnectionError::TransportError(error)) => u64::from(error.code),
            Some(quinn::ConnectionError::ConnectionClosed(close)) => u64::from(close.error_code),
            _ => 0,
        };
        // QUIC reserves these codes for TLS alerts.
        Self { text, is_tls: (0x100..0x200).contains(&code) }
    }
}

impl SiteLink {
    /// A link that is down until [`SiteLink::keep_connected`] connects it.
    pub(super) fn new(index: usize, site: &SiteEntry, streams: usize) -> Rc<Self> {
        let outgoing = |_| Outgoing {
            buffer: RefCell::new(Vec::with_capacity(WRITE_BUFFER)),
            wake: Notify::new(),
        };
        Rc::new(Self {
            index,
            site: site.id,
            address: site.address,
            server_name: site.server_name.clone(),
            up: Cell::new(false),
            subscribes: Cell::new(false),
            quiet: Cell::new(false),
            window: Cell::new(0),
            throttle: Cell::new(None),
            in_flight: Cell::new(0),
            streams: (0..streams.max(1)).map(outgoing).collect(),
            quic: RefCell::new(None),
            endpoint: RefCell::new(None),
            error: RefCell::new(None),
            ended: Cell::new(false),
        })
    }

    /// Whether requests may be sent.
    pub(super) fn is_up(&self) -> bool {
        self.up.get()
    }

    /// Whether one more request may be sent.
    pub(super) fn has_capacity(&self) -> bool {
        let window = self.throttle.get().map_or(u32::MAX, |(window, _)| window);
        self.up.get() && self.in_flight.get() < window.min(self.window.get())
    }

    /// The requests that may be in flight; `None` while the site is down, silent or overloaded.
    pub(super) fn capacity(&self) -> Option<u32> {
        let is_healthy = self.up.get() && !self.quiet.get() && self.throttle.get().is_none();
        is_healthy.then(|| self.window.get())
    }

    /// Why the last attempt to connect failed.
    pub(super) fn last_error(&self) -> Option<LinkError> {
        self.error.borrow().clone()
    }

    /// Wakes a stream's writer.
    pub(super) fn wake(&self, stream: usize) {
        self.streams[stream].wake.notify_one();
    }

    /// Returns the number of packets received on the current connection.
    pub(super) fn packets(&self) -> u64 {
        self.quic.borrow().as_ref().map_or(0, |quic| quic.stats().udp_rx.datagrams)
    }

    /// Closes the current connection; the link then reconnects.
    pub(super) fn reset(&self) {
        if let Some(quic) = self.quic.borrow().as_ref() {
            quic.close(0_u32.into(), b"silent");
        }
    }

    /// Ends the link for good. Returns the endpoint that sends the close.
    pub(super) fn close(&self) -> Option<quinn::Endpoint> {
        self.ended.set(true);
        self.endpoint.take().inspect(|endpoint| endpoint.close(0_u32.into(), b"done"))
    }

    /// Spawns a task that connects now, and again after every loss.
    pub(super) fn keep_connected(
        self: &Rc<Self>,
        state: &Rc<RefCell<State>>,
        client: &quinn::ClientConfig,
    ) {
        let (link, state) = (Rc::clone(self), Rc::downgrade(state));
        let client = client.clone();
        tokio::task::spawn_local(async move {
            let mut pause = RECONNECT_MIN;
            while !link.ended.get() {
                match link.connect(&client).await {
                    Ok(quic) => {
                        pause = RECONNECT_MIN;
                        link.serve(&state, quic).await;
                    }
                    Err(error) => *link.error.borrow_mut() = Some(error),
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(RECONNECT_MAX);
            }
        });
    }

    /// Uses a new source port, because a NAT keeps a dead entry for as long as it gets packets.
    async fn connect(&self, client: &quinn::ClientConfig) -> Result<quinn::Connection, LinkError> {
        let any: IpAddr = match self.address.is_ipv4() {
            true => Ipv4Addr::UNSPECIFIED.into(),
            false => Ipv6Addr::UNSPECIFIED.into(),
        };
        let endpoint = socket::endpoint((any, 0).into(), None)
            .map_err(|failure| LinkError::new(failure.message, None))?;
        self.endpoint.replace(Some(endpoint.clone()));
        let connecting = endpoint
            .connect_with(client.clone(), self.address, &self.server_name)
            .map_err(|error| LinkError::new(error.to_string(), None))?;
        let quic = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting)
            .await
            .map_err(|_| LinkError::new(format!("no response from {}", self.address), None))?
            .map_err(|error| LinkError::new(format!("{}: {error}", self.address), Some(&error)))?;
        if tls::peer_has_role(&quic, "site") {
            Ok(quic)
        } else {
            let text = format!("the certificate of {} is not a site's", self.address);
            Err(LinkError { text, is_tls: true })
        }
    }

    async fn serve(self: &Rc<Self>, state: &Weak<RefCell<State>>, quic: quinn::Connection) {
        let mut control = match hello(&quic).await {
            Ok((hello, control)) => {
                self.window.set(hello.in_flight_max.max(1));
                control
            }
            Err(error) => {
                let text = format!("{}: {error}", self.address);
                *self.error.borrow_mut() = Some(LinkError::new(text, quic.close_reason().as_ref()));
                quic.close(0_u32.into(), b"no hello");
                return;
            }
        };
        for stream in 0..self.streams.len() {
            let Ok((send, recv)) = quic.open_bi().await else { return };
            let (link, connection) = (Rc::clone(self), quic.clone());
            tokio::task::spawn_local(async move { link.write(stream, send, &connection).await });
            let (link, state, quic) = (Rc::clone(self), state.clone(), quic.clone());
            tokio::task::spawn_local(async move { link.read(&state, recv, &quic).await });
        }
        if self.subscribes.get() {
            tokio::task::spawn_local(events::listen(state.clone(), quic.clone()));
        }
        *self.quic.borrow_mut() = Some(quic.clone());
        self.up.set(true);
        if let Some(state) = state.upgrade() {
            state.borrow_mut().link_up();
        }
        if let Some(goaway) = read_control(self, &mut control, state).await {
            self.up.set(false);
            self.drain(Duration::from_millis(goaway.deadline_ms.into())).await;
            quic.close(0_u32.into(), b"gone");
        }
        let reason = quic.closed().await;
        let text = format!("{}: {reason}", self.address);
        *self.error.borrow_mut() = Some(LinkError::new(text, Some(&reason)));
        self.up.set(false);
        *self.quic.borrow_mut() = None;
        for (at, outgoing) in self.streams.iter().enumerate() {
            outgoing.buffer.borrow_mut().clear();
            self.wake(at);
        }
        self.in_flight.set(0);
        self.throttle.take();
        if let Some(state) = state.upgrade() {
            state.borrow_mut().link_lost(self.index);
        }
    }

    /// Waits at most `bound` until every request in flight has a response.
    async fn drain(&self, bound: Duration) {
        let step = Duration::from_millis(5);
        let mut waited = Duration::ZERO;
        while self.in_flight.get() > 0 && waited < bound {
            tokio::time::sleep(step).await;
            waited += step;
        }
    }

    async fn write(
        self: Rc<Self>,
        stream: usize,
        mut send: quinn::SendStream,
        quic: &quinn::Connection,
    ) {
        let outgoing = &self.streams[stream];
        let mut chunk = BytesMut::with_capacity(WRITE_BUFFER);
        loop {
            {
                let mut buffer = outgoing.buffer.borrow_mut();
                chunk.reserve(buffer.len());
                chunk.extend_from_slice(&buffer);
                buffer.clear();
            }
            if chunk.is_empty() {
                outgoing.wake.notified().await;
                // The loss of the connection also wakes this task.
                if quic.close_reason().is_some() {
                    return;
                }
                continue;
            }
            if send.write_chunk(chunk.split().freeze()).await.is_err() {
                return;
            }
        }
    }

    async fn read(
        &self,
        state: &Weak<RefCell<State>>,
        mut recv: quinn::RecvStream,
        quic: &quinn::Connection,
    ) {
        let mut chunks: [Bytes; 64] = std::array::from_fn(|_| Bytes::new());
        let mut splitter = Splitter::new();
        while let Ok(Some(count)) = recv.read_chunks(&mut chunks).await {
            let Some(state) = state.upgrade() else { return };
            let mut state = state.borrow_mut();
            let now_ns = state.now_ns();
            for chunk in &mut chunks[..count] {
                let bytes = std::mem::take(chunk);
                if splitter.push(&bytes, |header, body| state.receive(header, body)).is_err() {
                    state.process_responses(self, now_ns);
                    quic.close(2_u32.into(), b"not a frame of this protocol");
                    return;
                }
            }
            state.process_responses(self, now_ns);
            state.after_responses();
        }
    }
}

async fn hello(quic: &quinn::Connection) -> Result<(Hello, quinn::RecvStream), String> {
    let read = async {
        let mut control = quic.accept_uni().await.map_err(|error| error.to_string())?;
        let (header, body) = read_frame(&mut control).await.ok_or("the control stream ended")?;
        if header.kind != kind::HELLO {
            return Err("the first frame is not a HELLO".to_owned());
        }
        let hello = Hello::decode(&body).map_err(|error| error.to_string())?;
        Ok((hello, control))
    };
    let bounded = tokio::time::timeout(HELLO_TIMEOUT, read).await;
    bounded.unwrap_or_else(|_| Err("no HELLO".to_owned()))
}

/// Handles control frames until a GOAWAY; `None` if the connection ended without one.
async fn read_control(
    link: &SiteLink,
    control: &mut quinn::RecvStream,
    state: &Weak<RefCell<State>>,
) -> Option<GoAway> {
    loop {
        let (header, body) = read_frame(control).await?;
        match header.kind {
            kind::GOAWAY => return GoAway::decode(&body).ok(),
            kind::LEADER => {
                if let (Some(state), Ok(leaders)) = (state.upgrade(), Leaders::decode(&body)) {
                    state.borrow_mut().on_leaders(&leaders);
                }
            }
            kind::THROTTLE => {
                if let (Some(state), Ok(throttle)) = (state.upgrade(), Throttle::decode(&body)) {
                    state.borrow_mut().on_throttle(link, throttle);
                }
            }
            _ => {}
        }
    }
}

async fn read_frame(control: &mut quinn::RecvStream) -> Option<(Header, Vec<u8>)> {
    let mut head = [0; HEADER_LEN];
    control.read_exact(&mut head).await.ok()?;
    let header = Header::decode(&head).ok()?;
    let mut body = vec![0; header.length as usize];
    control.read_exact(&mut body).await.ok()?;
    Some((header, body))
}
