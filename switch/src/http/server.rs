//! An HTTP/1.1 listener: its connections, TLS, and limits on every resource that a peer can hold.
//! It serves the caller's [`Router`], whose handlers find the [`Peer`] in the request's extensions.

use crate::tls::{Identity, IdentityError, identity};
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt;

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

/// The client of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its address.
    pub address: SocketAddr,
    /// The identity in its certificate; `None`: it presented none.
    pub identity: Option<Result<Identity, IdentityError>>,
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
        Ok(Self { listener: TcpListener::from_std(listener)?, tls, bounds })
    }

    /// Serves until `stop` says so, then lets open requests end.
    pub async fn serve(self, app: Router, mut stop: watch::Receiver<bool>) {
        let slots = Arc::new(Semaphore::new(self.bounds.connections_max));
        loop {
            let accepted = tokio::select! {
                accepted = self.accept(&slots) => accepted,
                // An error means that the sender is gone: stop as well.
                _ = stop.wait_for(|stop| *stop) => break,
            };
            let (stream, address, slot) = accepted;
            let (app, stop, tls) = (app.clone(), stop.clone(), self.tls.clone());
            tokio::spawn(async move {
                greet(stream, address, tls, self.bounds, app, stop).await;
                drop(slot);
            });
        }
        // All slots are free when all connections have ended.
        drop(slots.acquire_many(self.bounds.connections_max as u32).await);
    }

    /// The next connection, with its slot. Without a free slot a connection is closed at
    /// once: the kernel's queue is no place to wait.
    async fn accept(
        &self,
        slots: &Arc<Semaphore>,
    ) -> (TcpStream, SocketAddr, OwnedSemaphorePermit) {
        loop {
            let Ok((stream, address)) = self.listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            if let Ok(slot) = Arc::clone(slots).try_acquire_owned() {
                return (stream, address, slot);
            }
        }
    }
}

async fn greet(
    stream: TcpStream,
    address: SocketAddr,
    tls: Option<ServerTls>,
    bounds: Bounds,
    app: Router,
    stop: watch::Receiver<bool>,
) {
    // Answers are small and awaited.
    drop(stream.set_nodelay(true));
    let Some(tls) = tls else {
        return connection(stream, Peer { address, identity: None }, bounds, app, stop).await;
    };
    let Some(acceptor) = tls.acceptor() else { return };
    let handshake = tokio::time::timeout(bounds.handshake, acceptor.accept(stream));
    if let Ok(Ok(stream)) = handshake.await {
        let chain = stream.get_ref().1.peer_certificates();
        let identity = chain.and_then(|chain| chain.first()).map(identity);
        connection(stream, Peer { address, identity }, bounds, app, stop).await;
    }
}

async fn connection<S>(
    stream: S,
    peer: Peer,
    bounds: Bounds,
    app: Router,
    mut stop: watch::Receiver<bool>,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let moved = Arc::new(AtomicBool::new(false));
    let service = service_fn(|request: hyper::Request<Incoming>| {
        let mut request: Request = request.map(Body::new);
        request.extensions_mut().insert(peer.clone());
        let (answer, moved) = (app.clone().oneshot(request), Arc::clone(&moved));
        async move { answer.await.map(|answer| answer.map(|body| watched(body, moved))) }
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
fn watched(body: Body, moved: Arc<AtomicBool>) -> Body {
    if body.size_hint().exact().is_some() {
        return body;
    }
    Body::new(body.map_frame(move |frame| {
        moved.store(true, Ordering::Relaxed);
        frame
    }))
}
