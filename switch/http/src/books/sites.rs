//! Sends a request to each site that keeps books in turn, until one can serve it.

mod leader;

use super::super::problem::{BOOKS_UNAVAILABLE, NO_BOOKS, NO_RESPONSE, NOT_IN_BOOKS, Problem};
use super::{CALLER, RESPONSE_BYTES_MAX};
use crate::config::http::{BooksSite, HttpConfig};
use crate::lookup::DnsCache;
use axum::http::header::HOST;
use axum::http::request::Builder;
use axum::http::{Request, Response, StatusCode};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use protocol::client::ForcedOut;
use protocol::code::Code;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tracing::warn;

/// How long a site may take to accept a connection before the next site is tried.
const CONNECT_MAX: Duration = Duration::from_secs(3);
const REJECTION_BYTES_MAX: usize = 16 << 10;
/// The least time between warnings about one site, because callers could trigger any number.
const WARN_EVERY: Duration = Duration::from_secs(60);

pub(crate) struct Sites {
    sites: Mutex<Vec<Arc<Site>>>,
    forced_out: ForcedOut,
    tls: Mutex<Arc<ClientConfig>>,
}

struct Site {
    entry: BooksSite,
    id: Option<u8>,
    warned_at: Mutex<Option<Instant>>,
}

/// Why no site could serve a request.
pub(super) enum FetchError {
    /// The books have not caught up with the record yet.
    NotBooked,
    Problem(Problem),
}

impl From<FetchError> for Problem {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::NotBooked => BOOKS_UNAVAILABLE.into(),
            FetchError::Problem(problem) => problem,
        }
    }
}

/// Why a site is skipped. If all sites are, the caller gets the greatest reason, in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SkipReason {
    NoBooks,
    /// The site may keep books for fewer days than the others.
    NotFound(String),
    Unavailable,
    NotBooked,
}

#[derive(Deserialize)]
struct ErrorBody {
    error: Cause,
}

#[derive(Deserialize)]
struct Cause {
    code: String,
    reason: Option<String>,
    message: String,
}

impl Sites {
    pub(super) fn new(config: &HttpConfig, tls: Arc<ClientConfig>, forced_out: ForcedOut) -> Self {
        Self { sites: Mutex::new(Site::all(config)), tls: Mutex::new(tls), forced_out }
    }

    pub(super) fn set(&self, config: &HttpConfig) {
        *self.sites.lock().unwrap_or_else(PoisonError::into_inner) = Site::all(config);
    }

    /// The configured sites, without those that a forced quorum has removed.
    fn usable(&self) -> Vec<Arc<Site>> {
        let mut sites = self.sites.lock().unwrap_or_else(PoisonError::into_inner).clone();
        sites.retain(|site| !site.id.is_some_and(|id| self.forced_out.avoids(id)));
        sites
    }

    /// Presents this certificate on new connections.
    pub(super) fn replace_tls(&self, tls: Arc<ClientConfig>) {
        *self.tls.lock().unwrap_or_else(PoisonError::into_inner) = tls;
    }

    /// Returns the first successful response that begins `within` this time. Its body is unread.
    pub(super) async fn get(
        &self,
        path: &str,
        caller: Option<IpAddr>,
        within: Duration,
    ) -> Result<Response<Incoming>, FetchError> {
        let late = || Problem::from(NO_RESPONSE).because("if this persists, request fewer days");
        let result = timeout(within, self.try_each(path, caller)).await;
        result.unwrap_or_else(|_| Err(FetchError::Problem(late())))
    }

    pub(crate) fn count(&self) -> usize {
        self.usable().len()
    }

    /// Exchanges JSON with the site at this index, and logs any failure.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        index: usize,
        path: &str,
        body: &impl Serialize,
        within: Duration,
    ) -> Option<T> {
        let sites = self.usable();
        let (site, body) = (sites.get(index)?, Bytes::from(serde_json::to_vec(body).ok()?));
        let exchange = async {
            let response = self.send(site, Request::post(path), body, &mut false).await?;
            let body = response.map_err(|cause| cause.message)?.into_body();
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
            Ok::<T, BoxError>(serde_json::from_slice(&body.to_bytes())?)
        };
        let result = timeout(within, exchange).await;
        let result = result.unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.inspect_err(|error| site.warn(path, &error.to_string())).ok()
    }

    async fn try_each(
        &self,
        path: &str,
        caller: Option<IpAddr>,
    ) -> Result<Response<Incoming>, FetchError> {
        let mut reason = SkipReason::NoBooks;
        for site in self.usable() {
            let mut request = Request::get(path);
            if let Some(caller) = caller {
                request = request.header(CALLER, caller.to_string());
            }
            let response = self.send(&site, request, Bytes::new(), &mut false).await;
            let cause = match response {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(cause)) => cause,
                Err(error) => Cause {
                    code: "no response".to_owned(),
                    reason: None,
                    message: error.to_string(),
                },
            };
            reason = reason.max(site.classify(cause).map_err(FetchError::Problem)?);
        }
        Err(match reason {
            SkipReason::NoBooks => FetchError::Problem(NO_BOOKS.into()),
            SkipReason::NotFound(why) => {
                FetchError::Problem(Problem::from(NOT_IN_BOOKS).because(why))
            }
            SkipReason::Unavailable => FetchError::Problem(BOOKS_UNAVAILABLE.into()),
            SkipReason::NotBooked => FetchError::NotBooked,
        })
    }

    /// Sends a request once, and sets `is_sent` as soon as the site may have it. The connection is
    /// not kept, because an idle one would occupy a slot of the admin API, which operators need.
    async fn send(
        &self,
        site: &Site,
        request: Builder,
        body: Bytes,
        is_sent: &mut bool,
    ) -> Result<Result<Response<Incoming>, Cause>, BoxError> {
        let request = request.header(HOST, "admin").body(Full::new(body))?;
        let tls = Arc::clone(&self.tls.lock().unwrap_or_else(PoisonError::into_inner));
        let mut connection = timeout(CONNECT_MAX, site.connect(tls)).await??;
        *is_sent = true;
        let response = connection.send_request(request).await?;
        if response.status() == StatusCode::OK {
            return Ok(Ok(response));
        }
        let body = Limited::new(response.into_body(), REJECTION_BYTES_MAX).collect().await?;
        Ok(Err(serde_json::from_slice::<ErrorBody>(&body.to_bytes())?.error))
    }
}

type BoxError = Box<dyn Error + Send + Sync>;

impl Site {
    fn all(config: &HttpConfig) -> Vec<Arc<Self>> {
        let site = |entry: &BooksSite| {
            let name = &entry.server_name;
            let id = match config.sites.iter().find(|site| site.server_name == *name) {
                Some(site) => u8::try_from(site.id).ok(),
                // A witness is not among the gateway's sites.
                None => {
                    name.strip_prefix("site-").and_then(|it| it.split('.').next()?.parse().ok())
                }
            };
            Arc::new(Self { entry: entry.clone(), id, warned_at: Mutex::default() })
        };
        config.http.books.iter().map(site).collect()
    }

    async fn connect(
        &self,
        tls: Arc<ClientConfig>,
    ) -> Result<http1::SendRequest<Full<Bytes>>, BoxError> {
        let name = ServerName::try_from(self.entry.server_name.clone())?;
        let addresses = DnsCache::configured().addresses(&self.entry.address).await?;
        let stream = TcpStream::connect(&addresses[..]).await?;
        stream.set_nodelay(true)?;
        let stream = TlsConnector::from(tls).connect(name, stream).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // The connection's own error also ends the request or its body.
        tokio::spawn(connection);
        Ok(sender)
    }

    /// Returns why to try the next site, or the error that the caller gets at once.
    fn classify(&self, Cause { code, message, .. }: Cause) -> Result<SkipReason, Problem> {
        match code.as_str() {
            "bad_request" => Err(match message.split_once(": ") {
                Some((field, why)) => Problem::of(Code::InvalidField).field(field, why),
                None => Problem::of(Code::InvalidField).because(message),
            }),
            "unknown_merchant" => Err(Problem::of(Code::UnknownMerchant)),
            "gateway_not_allowed" => Err(Problem::of(Code::GatewayNotAllowed).because(message)),
            "address_not_allowed" => Err(Problem::of(Code::AddressNotAllowed)),
            // Trying the next site would multiply a merchant's limit by the number of sites.
            "overloaded" => Err(Problem::of(Code::Overloaded).because(message)),
            "too_long" => Err(Problem::from(NO_RESPONSE).because("request fewer days")),
            "no_books" => Ok(SkipReason::NoBooks),
            "not_found" | "not_kept" | "tags_missing" => Ok(SkipReason::NotFound(message)),
            "not_booked" => Ok(SkipReason::NotBooked),
            // The message may name files, which callers must not see.
            _ => {
                self.warn(&code, &message);
                Ok(SkipReason::Unavailable)
            }
        }
    }

    fn warn(&self, code: &str, message: &str) {
        let mut warned_at = self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            *warned_at = Some(Instant::now());
            warn!(
                "the HTTP API server cannot query the books at {}: {message} ({code})",
                self.entry.address
            );
        }
    }
}
