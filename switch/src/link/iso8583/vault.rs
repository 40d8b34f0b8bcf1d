//! The client of the token vault, which exchanges a token for card data. No card is cached.

use crate::channel::HttpRequest;
use crate::channel::iso8583::Card;
use crate::clock;
use crate::config::AccessUrl;
use crate::egress::Egress;
use crate::link::https::connection::{Connection, Exchange, HttpResponse};
use crate::link::send_by::SendBy;
use crate::link::stream;
use crate::metrics::provider::ProviderState;
use rustls::ClientConfig;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout_at;

/// The timeout of a probe. A slower vault could not serve a purchase either.
const PROBE_MAX: Duration = Duration::from_secs(3);
/// Consecutive failures after which a probe decides whether the vault is down.
const FAILURES_MAX: u32 = 3;
/// For how many probes after a failed card lookup an HTTP error status keeps the vault marked as
/// down. Some vaults fail every probe but serve cards, so purchases must eventually be tried again.
const ERROR_PROBES_MAX: u32 = 5;

pub(super) struct Vault {
    state: Arc<ProviderState>,
    access: AccessUrl,
    write_timeout: Duration,
    /// One permit for each connection that may be open.
    permits: Semaphore,
    /// The idle diallers with their connections, the most recently used last.
    idle: RefCell<Vec<(Egress, Option<Connection>)>>,
    /// Consecutive failed calls.
    failures: Cell<u32>,
    is_down: Cell<bool>,
    error_probes_left: Cell<u32>,
    /// Whether a probe has ever had a status below 500. Some vaults respond 500 or 501 to any
    /// unknown route.
    passes_probes: Cell<bool>,
}

impl Vault {
    pub(super) fn new(
        access: AccessUrl,
        connections: u16,
        write_timeout: Duration,
        state: Arc<ProviderState>,
    ) -> Self {
        // Measure silence from startup, so that a vault that never responds is noticed too.
        state.contact.responded(clock::mono_us());
        let permits = Semaphore::new(connections.into());
        Self {
            state,
            access,
            write_timeout,
            permits,
            idle: RefCell::default(),
            failures: Cell::new(0),
            is_down: Cell::new(false),
            error_probes_left: Cell::new(0),
            passes_probes: Cell::new(false),
        }
    }

    /// Fetches a card, or `None` if the token is unknown. No error quotes a response.
    pub(super) async fn card(
        &self,
        request: &HttpRequest,
        tls: &Arc<ClientConfig>,
        until: SendBy,
    ) -> Result<Option<Card>, String> {
        self.record(self.call(request, tls, until).await.and_then(|response| match response {
            HttpResponse { status: 200, body, .. } => Ok(Some(Card::parse(&body)?)),
            HttpResponse { status: 404, .. } => Ok(None),
            HttpResponse { status, .. } => Err(format!("HTTP {status}")),
        }))
        .inspect_err(|_| self.error_probes_left.set(ERROR_PROBES_MAX))
    }

    /// Whether several calls and then a probe have failed.
    pub(super) fn is_down(&self) -> bool {
        self.is_down.get()
    }

    pub(super) fn needs_probe(&self) -> bool {
        self.failures.get() >= FAILURES_MAX || self.state.contact.needs_probe(clock::mono_us())
    }

    /// Tests the path to the vault without naming a token. The vault need not know the route.
    pub(super) async fn probe(&self, tls: &Arc<ClientConfig>) -> Result<(), String> {
        let (path, headers, body) = ("/health".to_owned(), Vec::new(), String::new());
        let request = HttpRequest { method: "GET", path, headers, body };
        let response = self.call(&request, tls, SendBy::after(PROBE_MAX)).await;
        let is_conclusive = response.is_err() || self.error_probes_left.get() > 0;
        self.error_probes_left.update(|left| left.saturating_sub(1));
        let outcome = self.record(response.and_then(|HttpResponse { status, .. }| {
            self.passes_probes.set(self.passes_probes.get() || status < 500);
            let failed = matches!(status, 502..=504) || status >= 500 && self.passes_probes.get();
            if failed { Err(format!("HTTP {status}")) } else { Ok(()) }
        }));
        self.is_down.set(is_conclusive && self.failures.get() > FAILURES_MAX);
        outcome
    }

    /// Records whether the vault works, which decides which sites lead shards.
    fn record<T>(&self, outcome: Result<T, String>) -> Result<T, String> {
        if outcome.is_ok() {
            self.state.contact.responded(clock::mono_us());
            self.failures.set(0);
            self.is_down.set(false);
        } else {
            self.failures.set(self.failures.get().saturating_add(1));
        }
        outcome
    }

    async fn call(
        &self,
        request: &HttpRequest,
        tls: &Arc<ClientConfig>,
        until: SendBy,
    ) -> Result<HttpResponse, String> {
        self.state.contact.sent(clock::mono_us());
        let _permit = timeout_at(until.timer(), self.permits.acquire())
            .await
            .map_err(|_| "all connections are busy")?;
        let idle = self.idle.borrow_mut().pop();
        let (mut egress, kept) =
            idle.unwrap_or_else(|| (Egress::new(&self.access.host, self.access.port, None), None));
        let exchanged =
            timeout_at(until.timer(), self.exchange(request, &mut egress, kept, tls, until)).await;
        let (response, connection) =
            match exchanged.unwrap_or_else(|_| Err("no response in time".to_owned())) {
                Ok((response, connection)) => (Ok(response), Some(connection)),
                Err(why) => {
                    egress.skip_address();
                    (Err(why), None)
                }
            };
        self.idle.borrow_mut().push((egress, connection));
        response
    }

    /// Closes the connections that have been idle for too long.
    pub(super) fn sweep(&self) {
        for (_, connection) in self.idle.borrow_mut().iter_mut() {
            connection.take_if(|it| !it.is_open());
        }
    }

    /// Never repeats a written request, because the vault may have spent one-time data on it.
    async fn exchange(
        &self,
        request: &HttpRequest,
        egress: &mut Egress,
        mut kept: Option<Connection>,
        tls: &Arc<ClientConfig>,
        until: SendBy,
    ) -> Result<(HttpResponse, Connection), String> {
        let handshake = |tcp| async move {
            let stream = stream::open(tcp, &self.access, Arc::clone(tls), self.write_timeout);
            Connection::over(stream.await?, &self.access).await
        };
        loop {
            let (mut connection, is_reused) = match kept.take().filter(Connection::is_open) {
                Some(connection) => (connection, true),
                None => (egress.connect(until.timer(), handshake).await?, false),
            };
            match connection.exchange(request, until).await {
                Exchange::Response(response) => return Ok((response, connection)),
                Exchange::NotWritten if is_reused => {}
                _ => return Err("the connection ended without a response".to_owned()),
            }
        }
    }
}
