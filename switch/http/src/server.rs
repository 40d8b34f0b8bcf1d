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
use long_lived::LongLivedPool;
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
    /// The most concurrent connections. Further ones are closed.
    pub connections_max: usize,
    /// The time limit for a TLS handshake.
    pub handshake: Duration,
    /// The time limit for waiting for a request and reading its head.
    pub head: Duration,
    /// The size limit of a request's head, in bytes.
    pub head_max: usize,
    /// The age after which a connection accepts no more requests. The peer then has the same time
    /// again to read the last response, or longer while a streamed one makes progress.
    pub age: Duration,
}

/// The pause after a failed accept (out of file descriptors), so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The least time between two warnings of one kind.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// Keeps a flood of rejections from flooding the log.
#[derive(Default)]
pub struct WarningLimiter(Option<Instant>);

impl WarningLimiter {
    /// Whether to warn now. If so, the next pause begins.
    pub fn try_acquire(&mut self) -> bool {
        let is_due = self.0.is_none_or(|at| at.elapsed() >= WARNING_PAUSE);
        if is_due {
            self.0 = Some(Instant::now());
        }
        is_due
    }
}

/// The client of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The client's socket address.
    pub address: SocketAddr,
    /// The identity in the client's certificate, or `None` if it presented none.
    pub identity: Option<Result<Identity, IdentityError>>,
    /// When that certificate expires, in Unix seconds.
    pub cert_expiry: Option<i64>,
    pub(super) hangup: Hangup,
}

/// The request handler of a port. It is cloned for each request.
pub trait App: Clone + Send + Sync + 'static {
    /// Handles one request.
    fn respond(
        self,
        request: Request<Incoming>,
        peer: Arc<Peer>,
    ) -> impl Future<Output = Response> + Send;
}

/// A router's handlers find the [`Peer`] in the request's extensions.
impl App for Router {
    async fn respond(self, mut request: Request<Incoming>, peer: Arc<Peer>) -> Response {
        request.extensions_mut().insert(Peer::clone(&peer));
        let Ok(response) = self.oneshot(request.map(Body::new)).await;
        response
    }
}

/// A port's certificate, key and CAs, which can be replaced while it is served. Without them the
/// port closes every connection.
#[derive(Clone)]
pub struct ServerTls(Arc<Mutex<Option<Arc<ServerConfig>>>>);

impl ServerTls {
    /// Wraps the initial TLS settings.
    pub fn new(settings: impl Into<Option<Arc<ServerConfig>>>) -> Self {
        Self(Arc::new(Mutex::new(settings.into())))
    }

    /// Uses these settings for new connections.
    pub fn replace(&self, settings: impl Into<Option<Arc<ServerConfig>>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = settings.into();
    }

    fn acceptor(&self) -> Option<TlsAcceptor> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone().map(TlsAcceptor::from)
    }
}

/// A listening TCP port.
pub struct Port {
    listener: TcpListener,
    tls: Option<ServerTls>,
    bounds: Bounds,
    slots: Arc<Slots>,
    /// The other runtimes that take turns to serve new connections.
    others: Vec<Handle>,
    /// The only peers that may connect, or `None` if all may.
    peers: Option<Vec<AddressRange>>,
    unlisted_warning: WarningLimiter,
    full_warning: WarningLimiter,
    /// The connection limit for each address or IPv6 /64, if any.
    per_address: Option<Quota>,
    long_lived: Option<Arc<LongLivedPool>>,
}

/// A port's capacity for connections.
pub(super) struct Slots {
    pub(super) total: usize,
    free: Arc<Semaphore>,
    rejected: AtomicU64,
}

impl Slots {
    pub(super) fn in_use(&self) -> usize {
        self.total - self.free.available_permits()
    }

    /// Returns how many connections were closed because no slot was free.
    pub(super) fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }
}

impl Port {
    /// Wraps a bound socket, which speaks HTTPS if `tls` is given. Needs a tokio runtime.
    ///
    /// # Errors
    /// The system's error.
    pub fn new(
        listener: std::net::TcpListener,
        tls: Option<ServerTls>,
        bounds: Bounds,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let total = bounds.connections_max;
        // Enlarge the usual backlog of 128, because a client that finds it full waits a second to
        // retry.
        rustix::net::listen(&listener, total.max(128).try_into().unwrap_or(i32::MAX))?;
        let slots =
            Arc::new(Slots { total, free: Arc::new(Semaphore::new(total)), rejected: 0.into() });
        let listener = TcpListener::from_std(listener)?;
        Ok(Self {
            listener,
            tls,
            bounds,
            slots,
            others: Vec::new(),
            peers: None,
            unlisted_warning: WarningLimiter::default(),
            full_warning: WarningLimiter::default(),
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
        Self { long_lived: Some(Arc::new(LongLivedPool::new(connections))), ..self }
    }

    fn admits(&mut self, peer: SocketAddr) -> bool {
        let Some(peers) = &self.peers else { return true };
        let is_listed = peers.iter().any(|range| contains(range, &mapped(peer.ip())));
        if !is_listed && self.unlisted_warning.try_acquire() {
            warn!("closed a connection from {}, which is not in plain_from", peer.ip());
        }
        is_listed
    }

    /// Distributes connections round-robin among these runtimes and the port's own.
    #[must_use]
    pub fn shared_with(self, others: &[Handle]) -> Self {
        Self { others: others.to_vec(), ..self }
    }

    pub(super) fn slots(&self) -> Arc<Slots> {
        Arc::clone(&self.slots)
    }

    /// Serves until `stop` is set, then lets open requests finish.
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
                serve_socket(stream, address, tls, self.bounds, app, stop, &slot).await;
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
        drop(self.slots.free.acquire_many(self.slots.total as u32).await);
        if let Some(pool) = &self.long_lived {
            pool.drained().await;
        }
    }

    /// Accepts the next connection, with its slot. Without a free slot, a connection is closed at
    /// once instead of waiting in the kernel's queue.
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
        let rejected = self.slots.rejected.fetch_add(1, Ordering::Relaxed) + 1;
        if self.full_warning.try_acquire()
            && let Ok(local) = self.listener.local_addr()
        {
            let (from, open) = (peer.ip(), self.slots.in_use());
            let who = if is_over_quota { "this address" } else { "the listener" };
            warn!(
                open,
                rejected,
                "rejected a connection from {from} to {local}: {who} is at its connection limit"
            );
        }
    }
}

async fn serve_socket(
    stream: TcpStream,
    address: SocketAddr,
    tls: Option<ServerTls>,
    bounds: Bounds,
    app: impl App,
    stop: watch::Receiver<bool>,
    slot: &Arc<Slot>,
) {
    // Responses are small, and the client is waiting for them.
    drop(stream.set_nodelay(true));
    let (stream, hangup) = hangup::watch(stream);
    let Some(tls) = tls else {
        let peer = Peer { address, identity: None, cert_expiry: None, hangup };
        return serve_http(stream, peer, bounds, app, stop, slot).await;
    };
    let Some(acceptor) = tls.acceptor() else { return };
    let handshake = tokio::time::timeout(bounds.handshake, acceptor.accept(stream));
    if let Ok(Ok(stream)) = handshake.await {
        let leaf = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let (identity, cert_expiry) = (leaf.map(identity), leaf.and_then(crate::tls::not_after));
        serve_http(
            stream,
            Peer { address, identity, cert_expiry, hangup },
            bounds,
            app,
            stop,
            slot,
        )
        .await;
    }
}

async fn serve_http<S>(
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
    let (peer, advanced) = (Arc::new(peer), &Arc::new(AtomicBool::new(false)));
    let counted = batching::Connection::new();
    let service = service_fn(|mut request: Request<Incoming>| {
        counted.count_request();
        if slot.has_pool() {
            request.extensions_mut().insert(Arc::clone(slot));
        }
        let (app, peer) = (app.clone(), Arc::clone(&peer));
        async move {
            let response = app.respond(request, peer).await;
            Ok::<_, Infallible>(slot.on_response(response).map(|body| watched(body, advanced)))
        }
    });
    let mut connection = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            // Some clients close their sending side after the request, and still read the response.
            .half_close(true)
            .header_read_timeout(bounds.head)
            .max_buf_size(bounds.head_max)
            .serve_connection(TokioIo::new(stream), service)
    );
    // Connection errors are not reported, because they say nothing about the server.
    tokio::select! {
        _ = connection.as_mut() => return,
        _ = stop.wait_for(|stop| *stop) => {}
        () = tokio::time::sleep(bounds.age) => {}
    }
    connection.as_mut().graceful_shutdown();
    while tokio::time::timeout(bounds.age, connection.as_mut()).await.is_err()
        && advanced.swap(false, Ordering::Relaxed)
    {}
}

/// Wraps a streamed body so that it sets `advanced` whenever a chunk is sent.
fn watched(body: Body, advanced: &Arc<AtomicBool>) -> Body {
    if body.size_hint().exact().is_some() {
        return body;
    }
    let advanced = Arc::clone(advanced);
    Body::new(body.map_frame(move |frame| {
        advanced.store(true, Ordering::Relaxed);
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
