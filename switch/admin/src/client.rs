//! The command line's client of the admin API. It sends one HTTPS request at a time, with the
//! operator's certificate.

mod cause;
mod download;

use super::api::{ErrorBody, ErrorDetail};
use crate::config::{Address, AdminView, Config};
use crate::tls::{self, Audience, CertProblem, Certificate, Credentials, TlsError};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::{ServerName, UnixTime};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant};
use switch_base::lookup::look_up;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// How long before a certificate's expiry the client warns. This precedes the sites' alarm.
const WARN_BEFORE_S: i64 = 30 * 86_400;
/// The prefix of warnings on standard error.
pub const WARNING: &str = "payswitch: warning:";

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The configuration lacks a setting that the client needs.
    #[error("{0} is not set in the configuration: the admin commands need it")]
    NotConfigured(&'static str),
    /// A certificate or key is unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The operator's certificate is not valid. The site would reject it without giving a reason.
    #[error("{0}")]
    InvalidCertificate(Box<Certificate>),
    /// The site cannot be reached.
    #[error(
        "cannot reach {address}: {source}; is the site running? If there are other sites, run the \
         same command at one of them"
    )]
    Unreachable {
        /// Its admin address.
        address: Address,
        /// The cause.
        source: std::io::Error,
    },
    /// The connection broke, or the response was not HTTP.
    #[error("the connection to {address} failed: {message}")]
    Broken {
        /// Its admin address.
        address: Address,
        /// The cause.
        message: String,
    },
    /// No response arrived in time.
    #[error("no response from {address} within {waited:?}")]
    Timeout {
        /// Its admin address.
        address: Address,
        /// The time-out.
        waited: Duration,
    },
    /// The server rejected the request.
    #[error("{message} ({code})")]
    Rejected {
        /// HTTP status.
        status: u16,
        /// The machine-readable error code.
        code: String,
        /// The human-readable reason.
        message: String,
        /// The ID of the site to send the request to instead.
        leader: Option<u16>,
    },
    /// The response does not have the format that this version expects.
    #[error("cannot parse the response: {0}")]
    BadResponse(#[from] serde_json::Error),
}

impl ClientError {
    /// Whether the site did not respond. It may still have executed the request.
    pub fn is_no_response(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Broken { .. } | Self::Timeout { .. })
    }

    fn is_leaderless(&self) -> bool {
        matches!(self, Self::Rejected { code, .. } if code == "no_leader")
    }
}

/// A response's status and body.
pub(super) type WholeResponse = Result<(StatusCode, Bytes), ClientError>;

/// The most redirects to a leader that one request follows.
const REDIRECTS_MAX: u32 = 3;
/// How long a request waits for an election. Distant sites take 1.6 s to detect a failure.
pub(super) const ELECTION_MAX: Duration = Duration::from_secs(3);
pub(super) const ELECTION_POLL: Duration = Duration::from_millis(100);

/// A client of one site. It follows redirects to the sites that lead.
pub struct Client {
    site: Endpoint,
    /// All sites, with their IDs.
    sites: Vec<(u16, Endpoint)>,
    tls: Arc<rustls::ClientConfig>,
    timeout: Duration,
    /// The connection of the last download, which the next one reuses.
    idle: Mutex<Option<Box<download::IdleConnection>>>,
}

/// The address and TLS name of a site's admin server.
#[derive(Clone, Debug)]
pub(super) struct Endpoint {
    pub(super) address: Address,
    server_name: ServerName<'static>,
}

impl Endpoint {
    pub(super) fn new(address: Address, server_name: &str) -> Result<Self, ClientError> {
        let server_name = ServerName::try_from(server_name.to_owned())
            .map_err(|_| ClientError::NotConfigured("sites.server_name"))?;
        Ok(Self { address, server_name })
    }

    /// Fails with [`ClientError::Timeout`] if `work` takes longer than `waited`.
    pub(super) async fn within<T>(
        &self,
        waited: Duration,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let late = |_| ClientError::Timeout { address: self.address.clone(), waited };
        tokio::time::timeout(waited, work).await.map_err(late)?
    }

    fn broken(&self, cause: impl ToString) -> ClientError {
        ClientError::Broken { address: self.address.clone(), message: cause.to_string() }
    }
}

/// A request to an admin server.
#[derive(Default)]
pub(super) struct AdminRequest<'a> {
    pub(super) method: Method,
    pub(super) path: &'a str,
    /// A browser's `Authorization` header.
    pub(super) token: Option<&'a HeaderValue>,
    pub(super) body: Bytes,
}

impl<'a> AdminRequest<'a> {
    pub(super) fn get(path: &'a str) -> Self {
        Self { path, ..Self::default() }
    }
}

impl Client {
    /// Creates a client for the site of `config`.
    ///
    /// # Errors
    /// [`ClientError::NotConfigured`], [`ClientError::Tls`].
    pub fn new(config: &Config) -> Result<Self, ClientError> {
        Self::from_view(&config.into())
    }

    /// As [`Self::new`], without the rest of the configuration. A profile uses the first site that
    /// is ready.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn from_view(config: &AdminView) -> Result<Self, ClientError> {
        let mut sites = Vec::new();
        for site in &config.sites {
            if let Some(address) = &site.admin {
                sites.push((site.id, Endpoint::new(address.clone(), &site.server_name)?));
            }
        }
        let site = if let Some(own) = &config.this_site {
            let address =
                own.admin.clone().ok_or(ClientError::NotConfigured("admin.tls_listen"))?;
            Endpoint::new(address, &own.server_name)?
        } else {
            sites.first().ok_or(ClientError::NotConfigured("sites.admin"))?.1.clone()
        };
        let tls = Arc::new(Self::credentials(config)?.client(tls::ALPN_ADMIN)?);
        let mut client = Self { site, sites, tls, timeout: PROBE_TIMEOUT, idle: Mutex::default() };
        if config.this_site.is_none() {
            client.site = client.best_site().clone();
        }
        Ok(client.with_timeout(REQUEST_TIMEOUT))
    }

    /// The first site that is ready, or else the one that can best explain the failure.
    fn best_site(&self) -> &Endpoint {
        let (mut unready, mut broken) = (None, None);
        for (_, site) in &self.sites {
            match self.response(site, &AdminRequest::get("/ready?for=queries")) {
                Ok((status, _)) if !status.is_server_error() => return site,
                Ok(_) => unready = unready.or(Some(site)),
                Err(ClientError::Broken { .. }) => broken = broken.or(Some(site)),
                Err(_) => {}
            }
        }
        unready.or(broken).unwrap_or(&self.site)
    }

    /// The operator's certificate and key, if they are valid now.
    ///
    /// # Errors
    /// [`ClientError::NotConfigured`], [`ClientError::Tls`], [`ClientError::InvalidCertificate`].
    pub fn credentials(config: &AdminView) -> Result<Credentials, ClientError> {
        let admin = &config.admin;
        let cert =
            admin.admin_cert.as_ref().ok_or(ClientError::NotConfigured("admin.admin_cert"))?;
        let key = admin.admin_key.as_ref().ok_or(ClientError::NotConfigured("admin.admin_key"))?;
        let credentials = Credentials::load(cert, key, &admin.ca)?;
        let own = credentials.checked((), Audience::AdminServer).certificate;
        if matches!(own.problem, Some(CertProblem::Expired(_) | CertProblem::NotYetValid(_))) {
            return Err(ClientError::InvalidCertificate(Box::new(own)));
        }
        warn_of_expiry(&own);
        Ok(credentials)
    }

    /// Creates a client for an address, with explicit credentials.
    ///
    /// # Errors
    /// [`ClientError::NotConfigured`] when `server_name` is no DNS name,
    /// [`ClientError::Tls`].
    pub fn with_credentials(
        address: SocketAddr,
        server_name: &str,
        credentials: &Credentials,
    ) -> Result<Self, ClientError> {
        let tls = Arc::new(credentials.client(tls::ALPN_ADMIN)?);
        let site = Endpoint::new(address.into(), server_name)?;
        Ok(Self { site, sites: Vec::new(), tls, timeout: REQUEST_TIMEOUT, idle: Mutex::default() })
    }

    /// A copy of this client that contacts `site` first. `None` if the configuration has no admin
    /// address for that site.
    pub fn at(&self, site: u16) -> Option<Self> {
        let (_, endpoint) = self.sites.iter().find(|(id, _)| *id == site)?;
        Some(Self {
            site: endpoint.clone(),
            sites: self.sites.clone(),
            tls: Arc::clone(&self.tls),
            timeout: self.timeout,
            idle: Mutex::default(),
        })
    }

    /// Sets how long [`Self::get`] and [`Self::post`] wait for a site.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// `GET path`.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.request(&AdminRequest::get(path))
    }

    /// `POST path` with a JSON body.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let body = Bytes::from(serde_json::to_vec(body)?);
        self.request(&AdminRequest { method: Method::POST, path, token: None, body })
    }

    /// Sends the request to the leader. Retries during an election, for up to `ELECTION_MAX`.
    fn request<T: DeserializeOwned>(&self, request: &AdminRequest<'_>) -> Result<T, ClientError> {
        let until = Instant::now() + ELECTION_MAX;
        loop {
            match self.follow(request) {
                Err(error) if error.is_leaderless() && Instant::now() < until => {
                    std::thread::sleep(ELECTION_POLL);
                }
                response => return response,
            }
        }
    }

    /// Sends the request to the site and follows its redirects to the leader.
    fn follow<T: DeserializeOwned>(&self, request: &AdminRequest<'_>) -> Result<T, ClientError> {
        let mut result = self.response(&self.site, request).and_then(decode_response);
        for _ in 0..REDIRECTS_MAX {
            let Err(ClientError::Rejected { leader: Some(leader), .. }) = &result else { break };
            let Some((_, next)) = self.sites.iter().find(|(id, _)| id == leader) else { break };
            result = self.response(next, request).and_then(decode_response);
        }
        result
    }

    fn response(&self, site: &Endpoint, request: &AdminRequest<'_>) -> WholeResponse {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|source| ClientError::Unreachable { address: site.address.clone(), source })?;
        let result = runtime.block_on(site.within(self.timeout, async {
            AdminConnection::open(site, Arc::clone(&self.tls)).await?.send(request).await
        }));
        // Do not wait for a name server that is down.
        runtime.shutdown_background();
        result
    }
}

/// Warns once, although a command may create many clients.
fn warn_of_expiry(Certificate { path, expiry: ends, .. }: &Certificate) {
    static WARNED: Once = Once::new();
    let soon = UnixTime::now().as_secs().cast_signed() + WARN_BEFORE_S;
    let Some(ends) = ends.filter(|ends| *ends < soon) else { return };
    let (path, date) = (path.display(), tls::date(ends));
    let text =
        format!("{path} expires on {date}: renew it (docs/operate/production.md#certificates)");
    WARNED.call_once(|| drop(writeln!(std::io::stderr(), "{WARNING} {text}")));
}

/// Decodes a response into its value or its error.
pub(super) fn decode_response<T: DeserializeOwned>(
    (status, body): (StatusCode, Bytes),
) -> Result<T, ClientError> {
    if status.is_success() {
        return Ok(serde_json::from_slice(&body)?);
    }
    let ErrorDetail { code, message, leader, .. } =
        serde_json::from_slice::<ErrorBody>(&body)?.error;
    Err(ClientError::Rejected { status: status.as_u16(), code, message, leader })
}

/// A connection to a site's admin server. It never repeats a request.
pub(super) struct AdminConnection {
    site: Endpoint,
    sender: http1::SendRequest<Full<Bytes>>,
    connection: Option<JoinHandle<hyper::Result<()>>>,
}

impl AdminConnection {
    pub(super) async fn open(
        site: &Endpoint,
        tls: Arc<rustls::ClientConfig>,
    ) -> Result<Self, ClientError> {
        let unreachable =
            |source| ClientError::Unreachable { address: site.address.clone(), source };
        let found = look_up(&site.address).await.map_err(unreachable)?;
        let stream = tokio::net::TcpStream::connect(&found[..]).await.map_err(unreachable)?;
        // With Nagle's algorithm, each handshake step would wait for the previous step's ACK.
        stream.set_nodelay(true).map_err(unreachable)?;
        let stream = TlsConnector::from(tls).connect(site.server_name.clone(), stream).await;
        let stream = TokioIo::new(stream.map_err(|error| site.broken(cause::describe(&error)))?);
        let (sender, connection) = http1::handshake(stream).await.map_err(|it| site.broken(it))?;
        Ok(Self { site: site.clone(), sender, connection: Some(tokio::spawn(connection)) })
    }

    /// Sends a request, and returns the head of its response.
    async fn begin(
        &mut self,
        request: &AdminRequest<'_>,
    ) -> Result<Response<Incoming>, ClientError> {
        let mut head = Request::builder().method(request.method.clone()).uri(request.path);
        if let Some(token) = request.token {
            head = head.header(AUTHORIZATION, token);
        }
        let request = head
            .header(HOST, "admin")
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(request.body.clone()))
            .map_err(|error| self.site.broken(error))?;
        let sent = async {
            self.sender.ready().await?;
            self.sender.send_request(request).await
        };
        let mut error = match sent.await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        // In TLS 1.3, a certificate is rejected after the client's handshake has ended. If that
        // precedes the request, only the connection knows why.
        if (error.is_closed() || error.is_canceled())
            && let Some(connection) = self.connection.take()
            && let Ok(Ok(Err(own))) = tokio::time::timeout(CLOSE_TIMEOUT, connection).await
            && !own.is_shutdown()
        {
            error = own;
        }
        Err(self.site.broken(cause::describe(&error)))
    }

    pub(super) fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    pub(super) async fn send(&mut self, request: &AdminRequest<'_>) -> WholeResponse {
        let response = self.begin(request).await?;
        self.read(response).await
    }

    async fn read(&self, response: Response<Incoming>) -> WholeResponse {
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        Ok((status, body.map_err(|error| self.site.broken(error))?.to_bytes()))
    }
}
