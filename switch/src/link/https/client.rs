//! A blocking HTTP client for commands. Each request has its own connection, made as a site does.

use super::connection::{Connection, Exchange, HttpResponse};
use crate::channel::HttpRequest;
use crate::channel::keys::ClientCertificate;
use crate::channel::redact::Redactor;
use crate::config::{AccessUrl, ChannelSection, Proxy};
use crate::egress::{self, Egress};
use crate::link::blocking::block_on;
use crate::link::send_by::SendBy;
use crate::link::stream;
use crate::tls;
use rustls::ClientConfig;
use std::io::Write;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The client. Its errors give the address and cause, and quote neither request nor response.
pub struct Client {
    tls: Arc<ClientConfig>,
    proxy: Option<Proxy>,
    /// How long to wait for a connection, a response or the next piece of a file.
    timeout: Duration,
    deadline: Option<Instant>,
    redactor: Mutex<Redactor>,
}

impl Client {
    pub(crate) fn new(tls: Arc<ClientConfig>, timeout: Duration) -> Self {
        Self { tls, proxy: None, timeout, deadline: None, redactor: Mutex::default() }
    }

    /// Creates a client with a channel's CAs and proxy.
    pub(crate) fn of(channel: &ChannelSection, timeout: Duration) -> Result<Self, String> {
        let ca = Some(&*channel.ca).filter(|path| !path.as_os_str().is_empty());
        Self::with(ca, channel.proxy.clone(), timeout)
    }

    /// Creates a client that trusts the CAs in `ca`, or else the public ones.
    pub(crate) fn with(
        ca: Option<&Path>,
        proxy: Option<Proxy>,
        timeout: Duration,
    ) -> Result<Self, String> {
        let tls = tls::provider_client(ca).map_err(|error| error.to_string())?;
        Ok(Self { proxy, ..Self::new(tls, timeout) })
    }

    /// Shortens the timeouts as `deadline` approaches.
    pub(crate) fn until(self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Returns the redactor, which knows the values of all requests so far.
    pub(crate) fn redactor(&self) -> MutexGuard<'_, Redactor> {
        self.redactor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request once, and returns a response of any status.
    pub(crate) fn exchange(
        &self,
        access: &AccessUrl,
        request: &HttpRequest,
    ) -> Result<HttpResponse, String> {
        self.exchange_as(None, access, request)
    }

    /// As [`Self::exchange`], with an optional client certificate.
    pub(crate) fn exchange_as(
        &self,
        certificate: Option<&ClientCertificate>,
        access: &AccessUrl,
        request: &HttpRequest,
    ) -> Result<HttpResponse, String> {
        let tls = certificate.map_or(Arc::clone(&self.tls), |it| it.added_to(&self.tls));
        self.redactor().add_request(request);
        block_on(async {
            let (mut connection, wait) = (self.connect(access, &tls).await?, self.next_timeout());
            match timeout(wait, connection.exchange(request, SendBy::after(wait))).await {
                Ok(Exchange::Response(response)) => Ok(response),
                Ok(_) => Err(format!("{access}: the connection ended without a response")),
                Err(_) => Err(format!("{access}: no response in time")),
            }
        })
    }

    /// Returns the body of the response to a GET, sent as a payer's sign-in is.
    pub(crate) fn get(&self, server: (&str, u16), path: String) -> Result<Vec<u8>, String> {
        block_on(async {
            let response = egress::get(server, self.proxy.as_ref(), &self.tls, path);
            Ok(timeout(self.next_timeout(), response).await.or(Err("no response in time"))??.into())
        })
    }

    /// Writes the body of the response into `sink`.
    pub(super) fn download(
        &self,
        access: &AccessUrl,
        request: &HttpRequest,
        bytes_max: u64,
        sink: &mut dyn Write,
    ) -> Result<(), String> {
        self.redactor().add_request(request);
        block_on(async {
            let mut connection = self.connect(access, &self.tls).await?;
            let streamed = connection.stream(request, bytes_max, self.next_timeout(), sink).await;
            streamed.map_err(|why| format!("the download from {access} failed: {why}"))
        })
    }

    async fn connect(
        &self,
        access: &AccessUrl,
        tls: &Arc<ClientConfig>,
    ) -> Result<Connection, String> {
        let handshake = |tcp| async move {
            let stream = stream::open(tcp, access, Arc::clone(tls), self.timeout).await;
            Connection::over(stream.map_err(|why| format!("TLS: {why}"))?, access).await
        };
        let mut egress = Egress::new(&access.host, access.port, self.proxy.as_ref());
        egress.connect(tokio::time::Instant::now() + self.next_timeout(), handshake).await
    }

    fn next_timeout(&self) -> Duration {
        let left = self.deadline.map(|it| it.saturating_duration_since(Instant::now()));
        left.map_or(self.timeout, |left| left.min(self.timeout))
    }
}
