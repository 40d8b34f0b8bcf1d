//! Asks the sites that keep books, one after the other, until one answers.

mod leader;

use super::super::problem::{BOOKS_UNAVAILABLE, NO_ANSWER, NO_BOOKS, NOT_IN_BOOKS, Problem};
use super::{ANSWER_BYTES_MAX, CALLER};
use crate::config::http::{BooksSite, HttpConfig};
use crate::lookup::Names;
use axum::http::header::HOST;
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

/// How long a site may take to accept a connection. Then the next one is asked.
const REACH_MAX: Duration = Duration::from_secs(3);
const REFUSAL_BYTES_MAX: usize = 16 << 10;
/// Callers decide how often a site's trouble is met, so it is told only this often.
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

/// Why no site gave the answer.
pub(super) enum Unanswered {
    /// The books have not come so far yet.
    NotBooked,
    Problem(Problem),
}

impl From<Unanswered> for Problem {
    fn from(unanswered: Unanswered) -> Self {
        match unanswered {
            Unanswered::NotBooked => BOOKS_UNAVAILABLE.into(),
            Unanswered::Problem(problem) => problem,
        }
    }
}

/// Why the next site is asked. If none answers, the caller hears the greatest of their reasons.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Passed {
    NoBooks,
    /// The site may keep books for fewer days than the others.
    NotFound(String),
    Unavailable,
    NotBooked,
}

#[derive(Deserialize)]
struct Refusal {
    error: Cause,
}

#[derive(Deserialize)]
struct Cause {
    code: String,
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

    /// Connections from now on show this certificate.
    pub(super) fn replace(&self, tls: Arc<ClientConfig>) {
        *self.tls.lock().unwrap_or_else(PoisonError::into_inner) = tls;
    }

    /// The first good answer to `GET path` that begins `within` this time. Its body is unread.
    pub(super) async fn get(
        &self,
        path: &str,
        caller: Option<IpAddr>,
        within: Duration,
    ) -> Result<Response<Incoming>, Unanswered> {
        let late = || Problem::from(NO_ANSWER).because("if this persists, request fewer days");
        let asked = timeout(within, self.first(path, caller)).await;
        asked.unwrap_or_else(|_| Err(Unanswered::Problem(late())))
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
        let tls = Arc::clone(&self.tls.lock().unwrap_or_else(PoisonError::into_inner));
        let sites = self.usable();
        let (site, body) = (sites.get(index)?, serde_json::to_vec(body).ok()?);
        let result = timeout(within, site.post::<T>(tls, path, body)).await;
        let result = result.unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.inspect_err(|error| site.warn(path, &error.to_string())).ok()
    }

    async fn first(
        &self,
        path: &str,
        caller: Option<IpAddr>,
    ) -> Result<Response<Incoming>, Unanswered> {
        let tls = Arc::clone(&self.tls.lock().unwrap_or_else(PoisonError::into_inner));
        let mut passed = Passed::NoBooks;
        for site in self.usable() {
            let cause = match site.ask(Arc::clone(&tls), path, caller).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(cause)) => cause,
                Err(error) => Cause { code: "no response".to_owned(), message: error.to_string() },
            };
            passed = passed.max(site.judge(cause).map_err(Unanswered::Problem)?);
        }
        Err(match passed {
            Passed::NoBooks => Unanswered::Problem(NO_BOOKS.into()),
            Passed::NotFound(why) => Unanswered::Problem(Problem::from(NOT_IN_BOOKS).because(why)),
            Passed::Unavailable => Unanswered::Problem(BOOKS_UNAVAILABLE.into()),
            Passed::NotBooked => Unanswered::NotBooked,
        })
    }
}

type Trouble = Box<dyn Error + Send + Sync>;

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

    /// One request over a connection of its own: an idle one would take an operator's place.
    async fn ask(
        &self,
        tls: Arc<ClientConfig>,
        path: &str,
        caller: Option<IpAddr>,
    ) -> Result<Result<Response<Incoming>, Cause>, Trouble> {
        let mut request = Request::get(path).header(HOST, "admin");
        if let Some(caller) = caller {
            request = request.header(CALLER, caller.to_string());
        }
        let request = request.body(Full::default())?;
        self.send(tls, request).await
    }

    async fn post<T: DeserializeOwned>(
        &self,
        tls: Arc<ClientConfig>,
        path: &str,
        body: Vec<u8>,
    ) -> Result<T, Trouble> {
        let request = Request::post(path).header(HOST, "admin").body(Full::from(body))?;
        let response = self.send(tls, request).await?.map_err(|cause| cause.message)?;
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await?;
        Ok(serde_json::from_slice(&body.to_bytes())?)
    }

    async fn send(
        &self,
        tls: Arc<ClientConfig>,
        request: Request<Full<Bytes>>,
    ) -> Result<Result<Response<Incoming>, Cause>, Trouble> {
        let answer = timeout(REACH_MAX, self.connect(tls)).await??.send_request(request).await?;
        if answer.status() == StatusCode::OK {
            return Ok(Ok(answer));
        }
        let body = Limited::new(answer.into_body(), REFUSAL_BYTES_MAX).collect().await?;
        Ok(Err(serde_json::from_slice::<Refusal>(&body.to_bytes())?.error))
    }

    async fn connect(
        &self,
        tls: Arc<ClientConfig>,
    ) -> Result<http1::SendRequest<Full<Bytes>>, Trouble> {
        let name = ServerName::try_from(self.entry.server_name.clone())?;
        let addresses = Names::configured().addresses(&self.entry.address).await?;
        let stream = TcpStream::connect(&addresses[..]).await?;
        stream.set_nodelay(true)?;
        let stream = TlsConnector::from(tls).connect(name, stream).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // The connection's own error also ends the request or its body.
        tokio::spawn(connection);
        Ok(sender)
    }

    /// Whether the next site is asked, or the caller is refused at once.
    fn judge(&self, Cause { code, message }: Cause) -> Result<Passed, Problem> {
        match code.as_str() {
            "bad_request" => Err(match message.split_once(": ") {
                Some((field, why)) => Problem::of(Code::InvalidField).field(field, why),
                None => Problem::of(Code::InvalidField).because(message),
            }),
            "unknown_merchant" => Err(Problem::of(Code::UnknownMerchant)),
            "gateway_not_allowed" => Err(Problem::of(Code::GatewayNotAllowed).because(message)),
            "address_not_allowed" => Err(Problem::of(Code::AddressNotAllowed)),
            // Not the next site: a merchant's share would grow with their number.
            "overloaded" => Err(Problem::of(Code::Overloaded).because(message)),
            "too_long" => Err(Problem::from(NO_ANSWER).because("request fewer days")),
            // Earlier versions do not know the path.
            "no_books" | "no_such_path" => Ok(Passed::NoBooks),
            "not_found" | "not_kept" | "tags_missing" => Ok(Passed::NotFound(message)),
            "not_booked" => Ok(Passed::NotBooked),
            // The message may name files, which are nothing for callers.
            _ => {
                self.warn(&code, &message);
                Ok(Passed::Unavailable)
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
