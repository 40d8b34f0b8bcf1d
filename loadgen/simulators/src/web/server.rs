//! A simulator's HTTP server: receives requests, and sends responses and callbacks when due.

pub(super) mod down;
pub(super) mod https;

use super::client::HttpSender;
use super::config::CommonConfig;
use super::message::{Callback, Now, Reaction, Reply, Request};
use super::payer::wallet;
use super::provider::{Provider, retry_delay, take_callbacks};
use bytes::Bytes;
use down::DownMode;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Response;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use loadgen_common::Failure;
use std::cell::RefCell;
use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;

/// The idle timeout of a connection. Real providers close idle connections too.
const IDLE: Duration = Duration::from_secs(8);
/// The maximum size of a request's body, in bytes.
const BODY_MAX: usize = 64 << 10;
/// How long the connection stays open after a request that gets no response.
const HANG_TIME: Duration = Duration::from_secs(60);
/// How often due payer actions and refunds are booked, even without requests.
const TICK: Duration = Duration::from_millis(50);

/// The HTTP server around the provider.
pub(super) struct Server<S> {
    pub(super) provider: RefCell<S>,
    http: HttpSender,
    tls: Option<TlsAcceptor>,
    failed: Notify,
}

/// An open port and its address.
type Port = (SocketAddr, TcpListener);

/// One of the provider's addresses.
struct Address {
    /// The position in the configuration, counted from 1.
    ordinal: usize,
    /// The signal that closes this address's connections.
    closing: Notify,
}

/// Opens a port.
pub async fn listen(listen: SocketAddr) -> Result<Port, Failure> {
    let opened = TcpListener::bind(listen).await;
    opened.and_then(|listener| Ok((listener.local_addr()?, listener))).map_err(|error| {
        Failure::environment(format_args!("cannot open TCP {listen}: {error}; is it in use?"))
    })
}

/// Reads both clocks.
pub fn now() -> Now {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { at: Instant::now(), unix_ms: unix.as_millis() as u64 }
}

impl<S: Provider> Server<S> {
    pub(super) fn new(provider: S, common: &CommonConfig) -> Result<Self, Failure> {
        let tls = match (&common.cert, &common.key) {
            (Some(cert), Some(key)) => Some(TlsAcceptor::from(Arc::new(https::server(
                cert,
                key,
                common.client_ca.as_deref(),
            )?))),
            _ => None,
        };
        let http = HttpSender::new(common.notify_hosts.clone(), common.notify_ca.as_deref())?;
        Ok(Self { provider: RefCell::new(provider), http, tls, failed: Notify::new() })
    }

    /// Serves until the ledger fails.
    pub(super) async fn serve(self: &Rc<Self>, ports: Vec<Port>) -> Result<(), Failure> {
        tokio::task::spawn_local(Rc::clone(self).run_timers());
        for (ordinal, port) in (1..).zip(ports) {
            let address = Rc::new(Address { ordinal, closing: Notify::new() });
            tokio::task::spawn_local(Rc::clone(self).accept(address, port));
        }
        self.failed.notified().await;
        self.provider.borrow_mut().base().failure.take().map_or(Ok(()), Err)
    }

    fn down(&self, address: &Address) -> Option<DownMode> {
        self.provider.borrow_mut().base().down(address.ordinal)
    }

    /// Accepts connections at an address. The port is closed while the mode is `Refuses`.
    async fn accept(self: Rc<Self>, address: Rc<Address>, (local, listener): Port) {
        let mut listener = Some(listener);
        loop {
            if self.down(&address) == Some(DownMode::Refuses) {
                listener = None;
                address.closing.notify_waiters();
            } else if listener.is_none() {
                listener = TcpListener::bind(local).await.ok();
            }
            let Some(open) = &listener else {
                tokio::time::sleep(TICK).await;
                continue;
            };
            match tokio::time::timeout(TICK, open.accept()).await {
                Ok(Ok((stream, _))) => {
                    let (server, address) = (Rc::clone(&self), Rc::clone(&address));
                    tokio::task::spawn_local(async move {
                        tokio::select! {
                            () = server.connection(&address, stream) => {}
                            () = address.closing.notified() => {}
                        }
                    });
                }
                // There are too many open files, so wait for other connections to close.
                Ok(Err(_)) => tokio::time::sleep(TICK).await,
                Err(_) => {}
            }
        }
    }

    /// Periodically books the state changes that are due.
    async fn run_timers(self: Rc<Self>) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.provider.borrow_mut().base().book.advance(now().unix_ms);
            self.send_callbacks();
        }
    }

    /// Starts sending the queued callbacks. A failed ledger write stops the simulator.
    fn send_callbacks(self: &Rc<Self>) {
        let mut provider = self.provider.borrow_mut();
        for (due, callback) in take_callbacks(&mut *provider, now()) {
            tokio::task::spawn_local(Rc::clone(self).deliver(due, callback));
        }
        if provider.base().failure.is_some() {
            self.failed.notify_one();
        }
    }

    /// Sends a callback until it is accepted or its retries run out.
    async fn deliver(self: Rc<Self>, mut due: Instant, mut callback: Callback) {
        loop {
            tokio::time::sleep_until(due.into()).await;
            let latency = self.attempt(&callback).await;
            callback.tries += 1;
            let mut provider = self.provider.borrow_mut();
            provider.base().record_delivery(&callback, latency);
            let wait = retry_delay(&mut *provider, &callback).filter(|_| latency.is_none());
            let Some(wait) = wait else { return };
            due = Instant::now() + wait;
        }
    }

    /// Sends a callback once. Returns how long the merchant took to accept it.
    async fn attempt(&self, callback: &Callback) -> Option<Duration> {
        if self.provider.borrow_mut().base().loses(callback, Instant::now()) {
            return None;
        }
        let (headers, body) = self.provider.borrow().sign(callback, now());
        let sent = Instant::now();
        let (status, body) = self.http.post(&callback.url, headers, &body).await?;
        S::is_ack(callback, status, &body).then(|| sent.elapsed())
    }

    async fn connection(self: &Rc<Self>, address: &Address, stream: TcpStream) {
        if self.down(address) == Some(DownMode::Hangs) {
            return tokio::time::sleep(HANG_TIME).await;
        }
        // Only an optimization, so a failure is ignored.
        let _ = stream.set_nodelay(true);
        let handler = |request: &Request<'_>, client: Option<&[u8]>| match self.down(address) {
            None => self.respond(request, client),
            Some(DownMode::BadGateway) => Reaction::Reply(Reply::bad_gateway(), Duration::ZERO),
            Some(mode) => Reaction::Lost { closes: mode == DownMode::Refuses },
        };
        match &self.tls {
            None => serve_http(stream, |request| handler(request, None)).await,
            Some(tls) => {
                if let Ok(Ok(stream)) = tokio::time::timeout(IDLE, tls.accept(stream)).await {
                    let chain = stream.get_ref().1.peer_certificates();
                    let client = chain.and_then(|chain| chain.first().cloned());
                    serve_http(stream, |request| handler(request, client.as_deref())).await;
                }
            }
        }
    }

    fn respond(self: &Rc<Self>, request: &Request<'_>, client: Option<&[u8]>) -> Reaction {
        if (request.method, request.url) == ("GET", wallet::PATH) {
            let latest = wallet::latest(&self.provider.borrow_mut().base().book, S::transaction_id);
            return Reaction::Reply(latest, Duration::ZERO);
        }
        let now = now();
        let console = self.provider.borrow_mut().base().console(request, now.unix_ms);
        let reaction = console
            .unwrap_or_else(|| self.provider.borrow_mut().respond_mtls(request, client, now));
        self.send_callbacks();
        reaction
    }
}

/// Serves the requests of one connection.
pub async fn serve_http(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    handler: impl Fn(&Request<'_>) -> Reaction,
) {
    let service = service_fn(|request| handle(request, &handler));
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE);
    // Ignore the error: the peer sees that the connection ended.
    drop(http.serve_connection(TokioIo::new(stream), service).await);
}

async fn handle(
    request: hyper::Request<Incoming>,
    handler: impl Fn(&Request<'_>) -> Reaction,
) -> Result<Response<Full<Bytes>>, Error> {
    let (head, body) = request.into_parts();
    let body = Limited::new(body, BODY_MAX).collect().await.map_err(|_| aborted())?;
    let body = body.to_bytes();
    let request = Request {
        method: head.method.as_str(),
        url: head.uri.path_and_query().map_or("/", |url| url.as_str()),
        headers: &head.headers,
        body: &body,
    };
    match handler(&request) {
        Reaction::Reply(reply, after) => {
            // Even a zero sleep would cost a timer tick.
            if !after.is_zero() {
                tokio::time::sleep(after).await;
            }
            response(reply)
        }
        Reaction::Lost { closes } => {
            tokio::time::sleep(if closes { Duration::ZERO } else { HANG_TIME }).await;
            Err(aborted())
        }
    }
}

/// Returns the error that closes the connection without a response.
fn aborted() -> Error {
    ErrorKind::ConnectionAborted.into()
}

fn response(reply: Reply) -> Result<Response<Full<Bytes>>, Error> {
    let idle = format!("timeout={}", IDLE.as_secs());
    let mut response = Response::builder().status(reply.status).header("keep-alive", idle);
    for (name, value) in reply.headers {
        response = response.header(name, value);
    }
    response.body(Full::new(Bytes::from(reply.body))).map_err(|_| aborted())
}
