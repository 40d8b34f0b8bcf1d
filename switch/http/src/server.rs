//! An HTTP/1.1 listener: its connections, TLS, and limits on every resource that a peer can hold.
//! It serves the caller's [`App`].

mod long_lived;

pub use super::proxies::{caller, is_proxied};
pub use super::quota::{Permit, Quota};
pub use super::throttle::network;
pub(super) use long_lived::{LongLived, Slot};

use super::batching;
use super::hangup::{self, Hangup, Probing};
use crate::engine::merchant::AddressRange;
use crate::merchants::directory::{contains, mapped};
use crate::tls::{Identity, IdentityError, identity};
use axum::Router;
use axum::body::Body;
use axum::response::Response;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use long_lived::Pool;
use rustls::ServerConfig;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt;
use tracing::warn;

/// The resource limits of a port.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Connections at once: one more is closed.
    pub connections_max: usize,
    /// A TLS handshake.
    pub handshake: Duration,
    /// Waiting for a request and reading its head.
    pub head: Duration,
    /// Bytes of a head.
    pub head_max: usize,
    /// A connection takes no request after this age. The peer then has the same time again to read
    /// the last answer, or as long as a streamed one moves.
    pub age: Duration,
}

/// Pause after a failed accept (out of file descriptors), so as not to spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The least time between two warnings of one kind.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// Keeps a flood of rejections from flooding the log.
#[derive(Default)]
pub struct WarningPause(Option<Instant>);

impl WarningPause {
    /// Whether to warn now. If so, the next pause begins.
    pub fn is_over(&mut self) -> bool {
        let is_over = self.0.is_none_or(|at| at.elapsed() >= WARNING_PAUSE);
        if is_over {
            self.0 = Some(Instant::now());
        }
        is_over
    }
}

/// The client of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its address.
    pub address: SocketAddr,
    /// The identity in its certificate; `None`: it presented none.
    pub identity: Option<Result<Identity, IdentityError>>,
    /// When that certificate expires, Unix seconds.
    pub certificate_ends: Option<i64>,
    pub(super) hangup: Hangup,
}

/// What a port serves. It is cloned for each request.
pub trait App: Clone + Send + Sync + 'static {
    /// Handles one request.
    fn respond(
        self,
        request: Request<Incoming>,
        peer: Arc<Peer>,
    ) -> impl Future<Output = Response> + Send;
}

/// Its handlers find the [`Peer`] in the request's extensions.
impl App for Router {
    async fn respond(self, mut request: Request<Incoming>, peer: Arc<Peer>) -> Response {
        request.extensions_mut().insert(Peer::clone(&peer));
        let Ok(response) = self.oneshot(request.map(Body::new)).await;
        response
    }
}

/// A port's certificate, key and authorities, which can be replaced while it is served.
/// Without them the port closes every connection.
#[derive(Clone)]
pub struct ServerTls(Arc<Mutex<Option<Arc<ServerConfig>>>>);

impl ServerTls {
    /// Begins with these settings.
    pub fn new(settings: impl Into<Option<Arc<ServerConfig>>>) -> Self {
        Self(Arc::new(Mutex::new(settings.into())))
    }

    /// Connections from now on see these settings.
    pub fn replace(&self, settings: impl Into<Option<Arc<ServerConfig>>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = settings.into();
    }

    fn acceptor(&self) -> Option<TlsAcceptor> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone().map(TlsAcceptor::from)
    }
}

/// An open port.
pub struct Port {
    listener: TcpListener,
    tls: Option<ServerTls>,
    bounds: Bounds,
    slots: Arc<Slots>,
    /// The runtimes that take turns with the port's own.
    others: Vec<Handle>,
    /// The only peers that may connect; `None`: all.
    peers: Option<Vec<AddressRange>>,
    unlisted: WarningPause,
    full: WarningPause,
    /// The connections of one address or IPv6 /64; `None`: any number.
    per_address: Option<Quota>,
    long_lived: Option<Arc<Pool>>,
}

/// A port's room for connections.
pub(super) struct Slots {
    pub(super) all: usize,
    free: Arc<Semaphore>,
    refused: AtomicU64,
}

impl Slots {
    pub(super) fn taken(&self) -> usize {
        self.all - self.free.available_permits()
    }

    /// Connections that were closed because no slot was free.
    pub(super) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }
}

impl Port {
    /// Takes a bound socket over; with `tls` it speaks HTTPS. Needs a runtime.
    ///
    /// # Errors
    /// The system's error.
    pub fn new(
        listener: std::net::TcpListener,
        tls: Option<ServerTls>,
        bounds: Bounds,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let all = bounds.connections_max;
        // Peers that overflow the usual backlog of 128 try again only after a second.
        rustix::net::listen(&listener, all.max(128).try_into().unwrap_or(i32::MAX))?;
        let slots = Arc::new(Slots { all, free: Arc::new(Semaphore::new(all)), refused: 0.into() });
        let listener = TcpListener::from_std(listener)?;
        Ok(Self {
            listener,
            tls,
            bounds,
            slots,
            others: Vec::new(),
            peers: None,
            unlisted: WarningPause::default(),
            full: WarningPause::default(),
            per_address: None,
            long_lived: None,
        })
    }

    /// Closes connections from outside `peers` before they take a slot.
    #[must_use]
    pub fn only_from(self, peers: Option<Vec<AddressRange>>) -> Self {
        Self { peers, ..self }
    }

    /// Limits the connections of one address or IPv6 /64.
    #[must_use]
    pub fn at_most_per_address(self, connections: usize) -> Self {
        Self { per_address: Some(Quota::new(connections)), ..self }
    }

    /// Adds this many slots for [`LongLived`] connections.
    pub(super) fn with_long_lived(self, connections: usize) -> Self {
        Self { long_lived: Some(Arc::new(Pool::new(connections))), ..self }
    }

    fn admits(&mut self, peer: SocketAddr) -> bool {
        let Some(peers) = &self.peers else { return true };
        let is_listed = peers.iter().any(|range| contains(range, &mapped(peer.ip())));
        if !is_listed && self.unlisted.is_over() {
            warn!("closed a connection from {}, which is not in plain_from", peer.ip());
        }
        is_listed
    }

    /// Deals connections out in turn, to these runtimes and to its own.
    #[must_use]
    pub fn shared_with(self, others: &[Handle]) -> Self {
        Self { others: others.to_vec(), ..self }
    }

    pub(super) fn slots(&self) -> Arc<Slots> {
        Arc::clone(&self.slots)
    }

    /// Serves until `stop` says so, then lets open requests end.
    pub async fn serve(mut self, app: impl App, mut stop: watch::Receiver<bool>) {
        for turn in (0..=self.others.len()).cycle() {
            let accepted = tokio::select! {
                accepted = self.accept() => accepted,
                // An error means that the sender is gone: stop as well.
                _ = stop.wait_for(|stop| *stop) => break,
            };
            let (stream, address, permits) = accepted;
            let slot = Arc::new(Slot::new(permits, self.long_lived.clone()));
            let (app, stop, tls) = (app.clone(), stop.clone(), self.tls.clone());
            let serve = move |stream| async move {
                greet(stream, address, tls, self.bounds, app, stop, &slot).await;
            };
            let Some(other) = self.others.get(turn) else {
                tokio::spawn(serve(stream));
                continue;
            };
            // A socket wakes the runtime that it is registered with.
            let _entered = other.enter();
            if let Ok(stream) = stream.into_std().and_then(TcpStream::from_std) {
                other.spawn(serve(stream));
            }
        }
        // All slots are free when all connections have ended.
        drop(self.slots.free.acquire_many(self.slots.all as u32).await);
        if let Some(pool) = &self.long_lived {
            pool.drained().await;
        }
    }

    /// The next connection, with its slot. Without a free slot a connection is closed at
    /// once: the kernel's queue is no place to wait.
    async fn accept(&mut self) -> (TcpStream, SocketAddr, (OwnedSemaphorePermit, Option<Permit>)) {
        loop {
            let Ok((stream, address)) = self.listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            if !self.admits(address) {
                continue;
            }
            let own = self.per_address.as_ref().map(|quota| quota.take(network(address.ip())));
            if own.as_ref().is_none_or(Option::is_some)
                && let Ok(slot) = Arc::clone(&self.slots.free).try_acquire_owned()
            {
                return (stream, address, (slot, own.flatten()));
            }
            self.reject(address, matches!(own, Some(None)));
        }
    }

    fn reject(&mut self, peer: SocketAddr, is_over_quota: bool) {
        let rejected = self.slots.refused.fetch_add(1, Ordering::Relaxed) + 1;
        if self.full.is_over()
            && let Ok(local) = self.listener.local_addr()
        {
            let (from, open) = (peer.ip(), self.slots.taken());
            let who = if is_over_quota { "this address" } else { "the listener" };
            warn!(
                open,
                rejected,
                "rejected a connection from {from} to {local}: {who} is at its connection limit"
            );
        }
    }
}

async fn greet(
    stream: TcpStream,
    address: SocketAddr,
    tls: Option<ServerTls>,
    bounds: Bounds,
    app: impl App,
    stop: watch::Receiver<bool>,
    slot: &Arc<Slot>,
) {
    // Answers are small and awaited.
    drop(stream.set_nodelay(true));
    let (stream, hangup) = hangup::watch(stream);
    let Some(tls) = tls else {
        let peer = Peer { address, identity: None, certificate_ends: None, hangup };
        return connection(stream, peer, bounds, app, stop, slot).await;
    };
    let Some(acceptor) = tls.acceptor() else { return };
    let handshake = tokio::time::timeout(bounds.handshake, acceptor.accept(stream));
    if let Ok(Ok(stream)) = handshake.await {
        let own = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let (identity, certificate_ends) = (own.map(identity), own.and_then(crate::tls::end));
        connection(
            stream,
            Peer { address, identity, certificate_ends, hangup },
            bounds,
            app,
            stop,
            slot,
        )
        .await;
    }
}

async fn connection<S>(
    stream: S,
    peer: Peer,
    bounds: Bounds,
    app: impl App,
    mut stop: watch::Receiver<bool>,
    slot: &Arc<Slot>,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let stream = Probing::new(stream, peer.hangup.clone());
    let (peer, moved) = (Arc::new(peer), &Arc::new(AtomicBool::new(false)));
    let counted = batching::Connection::new();
    let service = service_fn(|mut request: Request<Incoming>| {
        counted.count_request();
        if slot.has_pool() {
            request.extensions_mut().insert(Arc::clone(slot));
        }
        let (app, peer) = (app.clone(), Arc::clone(&peer));
        async move {
            let response = app.respond(request, peer).await;
            Ok::<_, Infallible>(slot.review(response).map(|body| watched(body, moved)))
        }
    });
    let mut connection = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            // Some clients shut their sending side after the request, and still read the answer.
            .half_close(true)
            .header_read_timeout(bounds.head)
            .max_buf_size(bounds.head_max)
            .serve_connection(TokioIo::new(stream), service)
    );
    // How a connection ends says nothing about the server: nothing to report.
    tokio::select! {
        _ = connection.as_mut() => return,
        _ = stop.wait_for(|stop| *stop) => {}
        () = tokio::time::sleep(bounds.age) => {}
    }
    connection.as_mut().graceful_shutdown();
    while tokio::time::timeout(bounds.age, connection.as_mut()).await.is_err()
        && moved.swap(false, Ordering::Relaxed)
    {}
}

/// Makes a body of unknown length set `moved` whenever the connection takes a part of it.
fn watched(body: Body, moved: &Arc<AtomicBool>) -> Body {
    if body.size_hint().exact().is_some() {
        return body;
    }
    let moved = Arc::clone(moved);
    Body::new(body.map_frame(move |frame| {
        moved.store(true, Ordering::Relaxed);
        frame
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::merchants::parse_range;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;

    #[tokio::test]
    async fn an_unlisted_peer_gets_no_response() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, age) = (listener.local_addr().unwrap(), Duration::from_secs(60));
        let bounds = Bounds { connections_max: 1, handshake: age, head: age, head_max: 8_192, age };
        let peers = vec![parse_range("127.0.0.2").unwrap()];
        let port = Port::new(listener, None, bounds).unwrap().only_from(Some(peers));
        let (_stop, stopped) = watch::channel(false);
        tokio::spawn(port.serve(Router::new(), stopped));
        for (from, is_served) in [("127.0.0.3:0", false), ("127.0.0.2:0", true)] {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(from.parse().unwrap()).unwrap();
            let mut stream = socket.connect(address).await.unwrap();
            drop(stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await);
            assert_eq!(stream.read_u8().await.is_ok(), is_served, "{from}");
        }
    }
}
