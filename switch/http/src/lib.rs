//! The HTTP API server: a gateway that accepts JSON and speaks `payswitch/1` to the sites.
//!
//! The server is stateless: every response comes from a site, which sees it as just another
//! gateway. It runs as its own process, or inside `payswitch serve` without access to that site's
//! state.
// A running site's logging must never block on a reader: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod agreements;
mod api;
mod api_server;
pub mod assets;
mod batching;
mod books;
mod caller;
mod capture;
mod checkout;
mod fields;
mod hangup;
mod hold;
mod json;
mod message;
mod openapi;
mod portal;
mod problem;
mod proxies;
mod quota;
mod reply;
mod request_metrics;
mod routes;
pub mod server;
mod shedding;
mod shops;
mod signature;
mod site_client;
pub mod stream;
#[cfg(test)]
mod tests;
pub mod threads;
mod throttle;
mod trace;
mod webhooks;

#[cfg(test)]
use switch_base::init;
use switch_base::{config, egress, hex, lookup, merchants, metrics, open_files, signals, tls};
use switch_engine as engine;

use self::books::Books;
pub use self::books::{AS_OF, CALLER};
pub use self::checkout::link::LinkKey;
pub use self::openapi::portable;
pub use self::portal::session_routes;
use crate::config::ConfigError;
use crate::config::http::{HttpConfig, TokenSection};
use crate::signals::Signals;
use crate::tls::{ApiServerTls, CheckedTls, TlsError};
use api_server::ApiServer;
use protocol::client::{ClientConfig, ConnectError};
use server::{Bounds, Port, ServerTls};
use site_client::SiteClient;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Weak, mpsc};
use std::time::{Duration, Instant};
use threads::Thread;
use tokio::runtime;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};
use webhooks::{Budget, Sender, Targets};

/// How long a connection may be idle. This exceeds load balancers' 60 s, so that they close first
/// and never send a request on a connection that this server is closing.
const IDLE_MAX: Duration = Duration::from_secs(75);
/// How long the first callers may wait for sites that have just started.
const STARTUP_MAX: Duration = Duration::from_secs(10);
/// How often the sites' readiness is checked.
const READY_POLL: Duration = Duration::from_millis(5);
/// How long a stopping server waits for the sites' responses, then for callers to read them.
const DRAIN_MAX: Duration = Duration::from_secs(5);
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// The QUIC streams to each site. With fewer, more requests share a write at both ends.
const STREAMS: u32 = 4;

/// Why the server cannot start, or rejects a reload.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The port is in use, or the address is not local.
    #[error("cannot listen on {address} for {key}: {source}")]
    Listen {
        /// The configuration key.
        key: &'static str,
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: std::io::Error,
    },
    /// The reloaded configuration file is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate or key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A secret of the checkout cannot be used.
    #[error(transparent)]
    Secret(#[from] switch_base::secret::SecretError),
    /// The portal's key is also the key of links, which sites hold too.
    #[error("checkout.portal_key equals checkout.link_key; create another: openssl rand -hex 32")]
    ReusedPortalKey,
    /// A domain verification file cannot be served.
    #[error("checkout.verification_files: {}: {source}", path.display())]
    Verification {
        /// The file.
        path: std::path::PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The settings for connecting to the sites are invalid.
    #[error("cannot set up connections to the sites: {0}")]
    Client(#[from] ConnectError),
    /// A thread or runtime cannot be created.
    #[error("cannot start the HTTP API server: {0}")]
    System(#[from] std::io::Error),
}

impl HttpError {
    /// Whether the configuration is at fault, and not the machine.
    pub fn is_configuration(&self) -> bool {
        matches!(
            self,
            Self::Config(_)
                | Self::Tls(_)
                | Self::Secret(_)
                | Self::ReusedPortalKey
                | Self::Verification { .. }
                | Self::Client(_)
        )
    }
}

/// The settings that a reload replaces: tokens, webhooks and the checkout's keys.
pub struct ReloadedSettings {
    tokens: Vec<TokenSection>,
    webhooks: Targets,
    checkout: Option<checkout::Keys>,
}

impl ReloadedSettings {
    /// Reads the files that the configuration names.
    ///
    /// # Errors
    /// A file cannot be read, such as a webhook's CAs.
    pub fn read(config: &HttpConfig) -> Result<Self, HttpError> {
        // Only a restart applies `http.webhook_ca`, but a bad file must be reported before it.
        Sender::stored(config)?;
        Ok(Self {
            tokens: config.tokens.clone(),
            webhooks: Targets::read(config)?,
            checkout: checkout::Keys::read(config)?,
        })
    }
}

/// The metrics of a server that runs inside a site.
pub struct HttpMetrics(Weak<ApiServer>);

impl HttpMetrics {
    /// Returns how many payments the server has rejected because it was overloaded.
    pub fn shed(&self) -> u64 {
        self.0.upgrade().map_or(0, |server| server.shed.value())
    }

    /// Appends the metrics as Prometheus text, with the label `site`.
    pub fn render(&self, site: u16, out: &mut String) {
        if let Some(server) = self.0.upgrade() {
            out.push_str(&server.render_metrics(Some(site)));
        }
    }
}

/// A running HTTP API server. When dropped, it finishes the requests in flight and stops.
pub struct HttpServer {
    config: HttpConfig,
    address: SocketAddr,
    server: Arc<ApiServer>,
    tls: Option<ServerTls>,
    stop: watch::Sender<bool>,
    drained: watch::Receiver<bool>,
    /// Disconnects when the port has closed.
    closed: mpsc::Receiver<()>,
    _threads: Vec<Thread>,
}

impl HttpServer {
    /// Opens the port, and serves once `is_ready` reports that the sites are ready. Callers that
    /// connect earlier wait, for [`STARTUP_MAX`] at most. Without a certificate that callers would
    /// accept, the port closes every connection.
    ///
    /// # Errors
    /// [`HttpError`]; no port stays open then.
    pub fn start(
        config: HttpConfig,
        tls: ApiServerTls,
        is_ready: impl Fn() -> bool + Send + 'static,
    ) -> Result<Self, HttpError> {
        let webhooks = Targets::read(&config)?;
        let sender = Sender::stored(&config)?;
        Budget::of(&config).warn_if_short();
        let listen = config.http.listen;
        let listener = TcpListener::bind(listen).map_err(|source| HttpError::Listen {
            key: "http.listen",
            address: listen,
            source,
        })?;
        let address = listener.local_addr()?;
        let certificates = tls.certificates().cloned().collect();
        let client = client_config(&config, tls.sites);
        let books_tls = tls.books;
        let payers = tls.payers.map(|payers| ServerTls::new(payers.usable()));
        let public = checkout::Listener::open(&config, payers)?;
        let tls = tls.callers.map(|callers| ServerTls::new(callers.usable()));
        let mut threads =
            (0..config.http.threads).map(Thread::start).collect::<Result<Vec<_>, _>>()?;
        let runtimes: Vec<_> = threads.iter().map(|thread| thread.runtime.clone()).collect();
        runtimes.iter().for_each(|it| drop(it.spawn(shedding::probe(config.queue_delay_max_ms))));
        // The first thread also accepts connections and sends webhooks.
        let (first, others) = (runtimes[0].clone(), runtimes[1..].to_vec());
        let _entered = first.enter();
        let port = Port::new(listener, tls.clone(), bounds(&config))?
            .only_from(config.http.plain_from.peers())
            .shared_with(&others);
        let site_client =
            SiteClient::open(client, &config.sites, runtimes, config.http.clients_max())?;
        let books = Books::new(&config, books_tls, site_client.forced_out().clone());
        let checkout = public.as_ref().map(|public| Arc::clone(&public.checkout));
        let server =
            Arc::new(ApiServer::new(&config, site_client, books, webhooks, port.slots(), checkout));
        server.set_certificates(certificates);
        let (stop, stopped) = watch::channel(false);
        let (drained_tx, drained) = watch::channel(false);
        let served = Arc::clone(&server);
        let (open, closed) = mpsc::channel();
        threads
            .extend(public.map(|it| it.serve(Arc::clone(&server), stopped.clone(), open.clone())));
        first.spawn(async move {
            let since = Instant::now();
            while !is_ready() && !*stopped.borrow() && since.elapsed() < STARTUP_MAX {
                sleep(READY_POLL).await;
            }
            threads::offload_to(others);
            webhooks::start(&served, sender);
            serve(port, &served, stopped, &drained_tx).await;
            drop(open);
        });
        info!("HTTP is served on {address}");
        Ok(Self { config, address, server, tls, stop, drained, closed, _threads: threads })
    }

    /// Returns the metrics, for the site's own `/metrics`.
    pub fn metrics(&self) -> HttpMetrics {
        HttpMetrics(Arc::downgrade(&self.server))
    }

    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Reads the tokens and webhooks from the configuration file again, without applying them.
    ///
    /// # Errors
    /// The configuration file, or a file that a webhook names, is invalid.
    pub fn read_settings(&self) -> Result<ReloadedSettings, HttpError> {
        ReloadedSettings::read(&self.config.reload()?)
    }

    /// Applies a reload: new connections use these certificates and keys, and new requests and
    /// events use these tokens and webhooks. Those in flight are not affected.
    pub fn replace(&self, tls: ApiServerTls, settings: ReloadedSettings) {
        self.server.set_certificates(tls.certificates().cloned().collect());
        if let (Some(port), Some(callers)) = (&self.tls, tls.callers) {
            port.replace(callers.usable());
        }
        if let (Some(checkout), Some(keys)) = (&self.server.checkout, settings.checkout) {
            checkout.replace(keys);
            if let (Some(port), Some(payers)) = (&checkout.tls, tls.payers) {
                port.replace(payers.usable());
            }
        }
        self.server.client.replace(client_config(&self.config, tls.sites));
        self.server.books.replace_tls(tls.books);
        self.server.callers.replace(settings.tokens);
        // This comes after replacing the client, so that the new subscription uses the new one.
        self.server.webhooks.replace(settings.webhooks);
        info!("reload: tokens and webhooks updated");
    }

    /// Sends further payments and report queries to this configuration's sites.
    pub fn set_sites(&self, config: &HttpConfig) {
        self.server.client.set_sites(&config.sites);
        self.server.books.set_sites(config);
    }

    /// Stops accepting requests, and returns when those in flight have their responses.
    pub async fn drain(&self) {
        self.stop.send_replace(true);
        // An error means that the port has closed.
        drop(self.drained.clone().wait_for(|drained| *drained).await);
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        let _ = self.closed.recv();
    }
}

fn bounds(config: &HttpConfig) -> Bounds {
    let wanted = config.http.connections_max;
    let files = open_files::for_callers(config.site_connections);
    let connections_max = wanted.min(files - checkout::connections_max(config));
    if connections_max < wanted {
        warn!("note: `ulimit -Hn` lowers http.connections_max from {wanted} to {connections_max}");
    }
    Bounds {
        connections_max,
        handshake: Duration::from_secs(5),
        head: IDLE_MAX,
        // Up to this size, a head above 16 KiB gets our own error response.
        head_max: 64 << 10,
        age: Duration::MAX,
    }
}

/// Builds the client's settings. An unusable certificate is sent anyway, for the site to reject.
fn client_config(config: &HttpConfig, pem: CheckedTls<[Vec<u8>; 3]>) -> ClientConfig {
    let [ca, cert, key] = pem.settings;
    ClientConfig {
        streams: STREAMS,
        ..ClientConfig::new(site_client::sites(&config.sites), ca, cert, key)
    }
}

/// Serves until `stop` is set, then finishes the requests in flight.
async fn serve(
    port: Port,
    server: &Arc<ApiServer>,
    mut stop: watch::Receiver<bool>,
    drained: &watch::Sender<bool>,
) {
    let (close, closing) = watch::channel(false);
    let serving = tokio::spawn(port.serve(api::Api::new(Arc::clone(server)), closing));
    let resolver = Arc::clone(server);
    tokio::spawn(async move { resolver.client.watch_dns().await });
    tokio::spawn(site_client::log::run(Arc::clone(server)));
    // An error means that the server object is gone: stop as well.
    drop(stop.wait_for(|stop| *stop).await);
    server.stop();
    drop(timeout(DRAIN_MAX, server.metrics.wait_until_idle()).await);
    drained.send_replace(true);
    close.send_replace(true);
    drop(timeout(CLOSE_MAX, serving).await);
}

/// `payswitch http`: runs the server as its own process, until SIGTERM or SIGINT. SIGHUP reads its
/// sites, certificates, tokens and webhooks again.
///
/// # Errors
/// [`HttpError`].
pub fn run(config: HttpConfig, mut signals: Signals) -> Result<(), HttpError> {
    open_files::raise(config.site_connections);
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let tls = ApiServerTls::read(&config)?;
        for rejected in tls.certificates().filter(|certificate| certificate.problem.is_some()) {
            error!("unusable certificate: {rejected}; replace it and send SIGHUP");
        }
        let server = HttpServer::start(config, tls, || true)?;
        signals.serve();
        let stops = signals.clone();
        loop {
            tokio::select! {
                () = stops.stop() => break,
                () = signals.hangup() => reload(&server),
            }
        }
        server.drain().await;
        Ok(())
    })
}

fn reload(server: &HttpServer) {
    // A bad certificate does not delay a change of sites. A bad file is reported below.
    if let Ok(file) = server.config.reload() {
        server.set_sites(&file);
    }
    match read_again(server) {
        Ok((tls, settings)) => {
            server.replace(tls, settings);
            info!("reload: new connections use the reloaded certificates and keys");
        }
        Err(error) => warn!(
            "reload rejected: {error}; keeping the current certificates and keys, tokens and \
             webhooks"
        ),
    }
}

/// As at a site, any fault fails the whole reload, including an unusable certificate.
fn read_again(server: &HttpServer) -> Result<(ApiServerTls, ReloadedSettings), String> {
    let tls = ApiServerTls::read(&server.config).map_err(|error| error.to_string())?;
    let rejected = tls.certificates().find(|certificate| certificate.problem.is_some());
    rejected.map(ToString::to_string).map_or(Ok(()), Err)?;
    Ok((tls, server.read_settings().map_err(|error| error.to_string())?))
}
