//! One HTTP/1.1 connection to a provider, used for one request at a time.

use super::deadline::{Deadline, DeadlineStream};
use super::http::Settings;
use crate::channel::{HttpMessage, HttpRequest};
use crate::config::AccessUrl;
use crate::link::send_by::SendBy;
use crate::link::stream::{self, Stream};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// The idle timeout. Providers close idle connections a little later, and a request that is sent on
/// a closed connection has to be sent again.
pub(super) const IDLE: Duration = Duration::from_secs(6);
/// How long before the provider's keep-alive timeout the link closes a connection.
const IDLE_MARGIN: Duration = Duration::from_secs(2);
/// The maximum length of a response's body, in bytes.
const BODY_MAX: usize = 256 << 10;

/// The outcome of a request.
pub(in crate::link) enum Exchange {
    /// A response with any status.
    Response(HttpResponse),
    /// No byte was written: the connection had already ended.
    NotWritten,
    /// No byte was written: the deadline had passed.
    Late,
    /// The request was written in full or in part, and no complete response came.
    Lost,
}

#[derive(Clone)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(super) headers: Vec<(String, String)>,
    pub(crate) body: Bytes,
}

impl HttpResponse {
    pub(crate) fn view<T>(&self, read: impl FnOnce(&HttpMessage<'_>) -> T) -> T {
        let headers: Vec<_> =
            self.headers.iter().map(|(name, value)| (&**name, &**value)).collect();
        read(&HttpMessage { status: self.status, headers: &headers, body: &self.body })
    }

    /// Whether the status shows that the provider has processed the request.
    pub(crate) fn is_served(&self) -> bool {
        self.status < 500 && self.status != 429
    }
}

/// A connection; the provider may have just closed it.
pub(in crate::link) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: JoinHandle<()>,
    deadline: Rc<Cell<Deadline>>,
    host: String,
    /// When the idle timeout closes the connection.
    idle_until: Instant,
}

impl Drop for Connection {
    /// Makes the kernel discard unsent data: no part of a request that counts as lost may reach the
    /// provider later.
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Connection {
    /// Performs the TLS and HTTP handshakes with one of the provider's addresses.
    pub(super) async fn open(
        settings: &Settings,
        access: &AccessUrl,
        tcp: TcpStream,
    ) -> Result<Self, String> {
        let stream = stream::open(tcp, access, settings.tls.clone(), settings.write_timeout);
        let mut open = Self::over(stream.await?, access).await?;
        open.sender.ready().await.map_err(|error| error.to_string())?;
        Ok(open)
    }

    pub(in crate::link) async fn over(
        stream: Box<dyn Stream>,
        access: &AccessUrl,
    ) -> Result<Self, String> {
        let deadline = Rc::new(Cell::new(Deadline::None));
        let stream = DeadlineStream::new(stream, Rc::clone(&deadline));
        let (sender, connection) =
            handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        let driver = tokio::task::spawn_local(async move { drop(connection.await) });
        Ok(Self {
            sender,
            driver,
            deadline,
            host: access.to_string(),
            idle_until: Instant::now() + IDLE,
        })
    }

    /// Writes a request before `until` or never, and waits for its response.
    pub(in crate::link) async fn exchange(
        &mut self,
        request: &HttpRequest,
        until: SendBy,
    ) -> Exchange {
        let Some(request) = self.request(request) else { return Exchange::NotWritten };
        self.deadline.set(Deadline::At(until));
        match self.sender.try_send_request(request).await {
            Ok(response) => self.read(response).await.map_or(Exchange::Lost, Exchange::Response),
            Err(_) if self.deadline.get() == Deadline::Missed => Exchange::Late,
            Err(mut error) => match error.take_message() {
                Some(_) => Exchange::NotWritten,
                None => Exchange::Lost,
            },
        }
    }

    /// Sends a request, and writes the file in its response into `sink`: at most `bytes_max` bytes,
    /// with pauses of at most `pause_max`.
    pub(super) async fn stream(
        &mut self,
        request: &HttpRequest,
        bytes_max: u64,
        pause_max: Duration,
        sink: &mut dyn std::io::Write,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let request = self.request(request).ok_or("its address is not a valid URL")?;
        self.deadline.set(Deadline::None);
        let response = timeout(pause_max, self.sender.send_request(request)).await??;
        if response.status() != StatusCode::OK {
            return Err(format!("HTTP {}", response.status()).into());
        }
        let mut body =
            Limited::new(response.into_body(), bytes_max.try_into().unwrap_or(usize::MAX));
        while let Some(frame) = timeout(pause_max, body.frame()).await? {
            frame?.data_ref().map_or(Ok(()), |piece| sink.write_all(piece))?;
        }
        Ok(())
    }

    /// Converts a request for hyper. Returns `None` if it is not valid HTTP.
    fn request(&self, request: &HttpRequest) -> Option<Request<Full<Bytes>>> {
        let mut builder =
            Request::builder().method(request.method).uri(&request.path).header("host", &self.host);
        for (name, value) in &request.headers {
            builder = builder.header(*name, value);
        }
        builder.body(Full::new(Bytes::from(request.body.clone()))).ok()
    }

    async fn read(&mut self, response: Response<Incoming>) -> Option<HttpResponse> {
        let (head, body) = response.into_parts();
        let headers = head.headers.iter().filter_map(|(name, value)| {
            Some((name.as_str().to_owned(), value.to_str().ok()?.to_owned()))
        });
        let headers = headers.collect();
        let body = Limited::new(body, BODY_MAX).collect().await.ok()?.to_bytes();
        let limit = head.headers.get(header::HeaderName::from_static("keep-alive"));
        let limit = limit.and_then(|value| keep_alive(value.to_str().ok()?));
        let idle = limit.map_or(IDLE, |limit| limit.saturating_sub(IDLE_MARGIN).min(IDLE));
        self.idle_until = Instant::now() + idle;
        Some(HttpResponse { status: head.status.as_u16(), headers, body })
    }

    /// Whether the connection can take another request now.
    pub(in crate::link) fn is_open(&self) -> bool {
        self.sender.is_ready() && Instant::now() < self.idle_until
    }
}

/// Parses the provider's idle timeout from a `Keep-Alive` header: `timeout=5, max=100`.
fn keep_alive(value: &str) -> Option<Duration> {
    let seconds = value.split(',').find_map(|part| part.trim().strip_prefix("timeout="));
    seconds?.parse().ok().map(Duration::from_secs)
}
