//! The HTTP client of all webhooks. It follows no redirects and keeps no response bodies.
//!
//! A [`Sender`] pools only the connections that its own CAs, proxy and address filter have allowed,
//! so a merchant's URL never reuses an operator's connection to a private host. hyper's pool is not
//! used, because it has no bound across hosts.

use super::Budget;
use super::outcome::Failure;
use super::trust::Trust;
use crate::config::http::HttpConfig;
use crate::config::webhooks::WebhookSection;
use crate::config::{Address, Proxy};
use crate::egress::{Egress, is_public};
use crate::engine::merchant::AddressRange;
use crate::lookup::DnsCache;
use crate::merchants::directory::{contains, mapped};
use crate::{HttpError, threads};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper::http::response::Parts;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use protocol::message::DeliveryResult;
use rustls::pki_types::ServerName;
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a webhook may take. The sites retry an event later than that.
const RESPONSE_MAX: Duration = Duration::from_secs(10);
/// The part of that time that opening a TCP connection may take.
const CONNECT_MAX: Duration = Duration::from_secs(6);
/// Limits for a response's body, which is read only so that the connection can be reused.
const BODY_MAX: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Lookup = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

pub(crate) struct Sender {
    pub(super) hosts: AllowedHosts,
    pub(super) limits: Limits,
    proxy: Option<Proxy>,
    trust: Trust,
    /// The idle connections with the time of their last use, oldest first.
    idle: Mutex<VecDeque<(Instant, Connection)>>,
}

/// The hosts that a sender may connect to.
pub(super) enum AllowedHosts {
    /// One host that the operator chose.
    Configured,
    /// Hosts that merchants chose, if the filter allows their addresses.
    Filtered(Filter),
}

/// Blocks non-public addresses. Only checked addresses are dialled, which prevents DNS rebinding.
pub(super) struct Filter {
    pub(super) resolve: Box<dyn Fn(Address) -> Lookup + Send + Sync>,
    /// The non-public ranges that are allowed.
    networks: Vec<AddressRange>,
}

pub(super) struct Limits {
    /// The most concurrent requests. The queues enforce this limit.
    pub(super) requests: usize,
    /// The most concurrent requests to one webhook.
    pub(super) per_webhook: usize,
    pub(super) response_time: Duration,
    head_bytes: usize,
    idle_connections: usize,
    idle_time: Duration,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) port: u16,
    pub(super) is_https: bool,
    /// Without the brackets of an IPv6 address.
    pub(super) host: Box<str>,
}

/// A connection that closes when dropped, whatever the peer does.
struct Connection {
    origin: Origin,
    requests: http1::SendRequest<Full<Bytes>>,
    task: AbortHandle,
}

impl Sender {
    /// Creates the sender that all stored webhooks share.
    ///
    /// # Errors
    /// `http.webhook_ca` cannot be read.
    pub(crate) fn stored(config: &HttpConfig) -> Result<Self, HttpError> {
        let budget = Budget::of(config);
        let connections = budget.stored();
        let networks = config.http.webhook_networks.clone();
        Ok(Self {
            hosts: AllowedHosts::Filtered(Filter { resolve: Box::new(cached_lookup()), networks }),
            limits: Limits {
                requests: connections - connections / 5,
                per_webhook: budget.per_stored(),
                response_time: RESPONSE_MAX,
                head_bytes: 32 << 10,
                idle_connections: connections / 5,
                idle_time: Duration::from_secs(30),
            },
            proxy: config.http.webhook_proxy.clone(),
            trust: Trust::read(config.http.webhook_ca.as_deref())?,
            idle: Mutex::default(),
        })
    }

    /// Creates the sender of one file webhook.
    pub(super) fn for_file(section: &WebhookSection) -> Result<Self, HttpError> {
        Ok(Self {
            hosts: AllowedHosts::Configured,
            limits: Limits {
                requests: section.requests_max,
                per_webhook: section.requests_max,
                response_time: RESPONSE_MAX,
                head_bytes: 408 << 10,
                idle_connections: section.requests_max,
                idle_time: Duration::from_secs(90),
            },
            proxy: section.proxy.clone(),
            trust: Trust::read(section.ca.as_deref())?,
            idle: Mutex::default(),
        })
    }

    pub(super) fn close_idle(&self, now: Instant) {
        lock(&self.idle).retain(|(since, _)| now < *since + self.limits.idle_time);
    }

    /// Returns the response's head. `request` is called again only for a retry.
    pub(super) async fn post(
        &self,
        origin: &Origin,
        request: impl Fn() -> Request<Full<Bytes>>,
    ) -> Result<Parts, Failure> {
        let limit = self.limits.response_time;
        let late = |_| Failure::new(DeliveryResult::Timeout, format!("no response in {limit:?}"));
        let exchanged = timeout(limit, self.exchange(origin, request)).await;
        let (connection, response) = exchanged.map_err(late)??;
        let (head, body) = response.into_parts();
        if body.is_end_stream() || discard(body).await {
            self.keep_idle(connection);
        }
        Ok(head)
    }

    async fn exchange(
        &self,
        origin: &Origin,
        request: impl Fn() -> Request<Full<Bytes>>,
    ) -> Result<(Connection, Response<Incoming>), Failure> {
        // The peer may just have closed an idle connection. Receivers tolerate a duplicate.
        if let Some(mut connection) = self.take_idle(origin)
            && let Ok(response) = connection.send(request()).await
        {
            return Ok((connection, response));
        }
        // The future is boxed, or every request's task would carry the state of a TLS handshake.
        let mut connection = Box::pin(self.connect(origin)).await?;
        let response = connection.send(request()).await?;
        Ok((connection, response))
    }

    async fn connect(&self, origin: &Origin) -> Result<Connection, Failure> {
        let tcp = self.open(origin).await?;
        if !origin.is_https {
            return self.handshake(origin, tcp).await;
        }
        let name = ServerName::try_from(origin.host.to_string())
            .map_err(|error| Failure::new(DeliveryResult::Tls, error))?;
        let connector = self.trust.connector().await.map_err(Failure::tls)?;
        // A handshake costs many times as much as a request.
        let tls = threads::offload(connector.connect(name, tcp)).await.map_err(Failure::tls)?;
        self.handshake(origin, tls).await
    }

    async fn open(&self, origin: &Origin) -> Result<TcpStream, Failure> {
        let until = Instant::now() + CONNECT_MAX;
        let proxy = self.proxy.as_ref().filter(|_| origin.is_https);
        let egress = |host: &str| Egress::new(host, origin.port, proxy);
        let failed = |error| Failure::connect(error, proxy.is_some());
        match &self.hosts {
            AllowedHosts::Configured => egress(&origin.host).dial(until).await.map_err(failed),
            // The proxy resolves names, so it has to filter them.
            AllowedHosts::Filtered(_)
                if proxy.is_some() && origin.host.parse::<IpAddr>().is_err() =>
            {
                egress(&origin.host).dial(until).await.map_err(failed)
            }
            AllowedHosts::Filtered(filter) => {
                let mut addresses = filter.addresses(origin, until).await?;
                let last = addresses.pop().ok_or_else(Failure::blocked)?;
                for address in addresses {
                    // Each address leaves half of the time to the rest.
                    let half = until - until.saturating_duration_since(Instant::now()) / 2;
                    if let Ok(tcp) = egress(&address.to_string()).dial(half).await {
                        return Ok(tcp);
                    }
                }
                egress(&last.to_string()).dial(until).await.map_err(failed)
            }
        }
    }

    async fn handshake(
        &self,
        origin: &Origin,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<Connection, Failure> {
        let mut builder = http1::Builder::new();
        // Requests are small, so copying one is cheaper than a vectored write.
        builder.max_buf_size(self.limits.head_bytes).writev(false);
        let (requests, driver) = builder.handshake(TokioIo::new(stream)).await?;
        let task = tokio::spawn(driver).abort_handle();
        Ok(Connection { origin: origin.clone(), requests, task })
    }

    fn take_idle(&self, origin: &Origin) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        let at = idle.iter().rposition(|(_, it)| it.origin == *origin)?;
        idle.remove(at).map(|(_, connection)| connection)
    }

    fn keep_idle(&self, connection: Connection) {
        let mut idle = lock(&self.idle);
        idle.push_back((Instant::now(), connection));
        if idle.len() > self.limits.idle_connections {
            idle.pop_front();
        }
    }
}

impl Filter {
    /// The origin's allowed addresses.
    async fn addresses(&self, origin: &Origin, until: Instant) -> Result<Vec<IpAddr>, Failure> {
        let mut addresses = match origin.host.parse::<IpAddr>() {
            Ok(ip) => vec![ip],
            Err(_) => {
                let name = Address::Name { name: origin.host.to_string(), port: origin.port };
                let found = timeout_at(until, (self.resolve)(name)).await;
                let found = found.unwrap_or_else(|elapsed| Err(elapsed.into()));
                let found = found.map_err(|error| Failure::new(DeliveryResult::Dns, error))?;
                found.iter().map(SocketAddr::ip).collect()
            }
        };
        addresses.retain(|ip| self.allows(*ip));
        Ok(addresses)
    }

    fn allows(&self, ip: IpAddr) -> bool {
        is_public(ip) || self.networks.iter().any(|range| contains(range, &mapped(ip)))
    }
}

impl Connection {
    async fn send(&mut self, request: Request<Full<Bytes>>) -> hyper::Result<Response<Incoming>> {
        self.requests.ready().await?;
        self.requests.send_request(request).await
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Reads a response's body. Returns whether its connection can be reused.
async fn discard(body: Incoming) -> bool {
    matches!(timeout(BODY_TIMEOUT, Limited::new(body, BODY_MAX).collect()).await, Ok(Ok(_)))
}

fn cached_lookup() -> impl Fn(Address) -> Lookup {
    let names = Arc::new(DnsCache::of_merchants());
    move |name: Address| -> Lookup {
        let names = Arc::clone(&names);
        Box::pin(async move { names.addresses(&name).await })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
