//! The HTTP front: takes JSON and speaks `payswitch/1` to the sites, as any gateway does.
//!
//! It keeps nothing: every answer is a site's. It knows nothing of the running site, and
//! the sites cannot tell it from another gateway. It runs inside `payswitch serve` or
//! as a process of its own. Tested by the system tests.
// A running site's logging must never block on a reader: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod agreements;
mod api;
mod batching;
mod books;
mod caller;
mod capture;
mod checkout;
mod counts;
mod fields;
mod front;
mod hangup;
mod hold;
mod json;
mod message;
mod openapi;
mod problem;
mod proxies;
mod quota;
mod reply;
mod routes;
pub mod server;
mod shops;
mod signature;
pub mod stream;
#[cfg(test)]
mod tests;
pub mod threads;
mod throttle;
mod trace;
mod way;
mod webhooks;

#[cfg(test)]
use switch_base::init;
use switch_base::{config, egress, hex, lookup, merchants, metrics, open_files, signals, tls};
use switch_engine as engine;

use self::books::Books;
pub use self::books::{AS_OF, CALLER};
pub use self::checkout::link::LinkKey;
pub use self::openapi::portable;
use crate::config::ConfigError;
use crate::config::http::{HttpConfig, TokenSection};
use crate::signals::Signals;
use crate::tls::{FrontTls, Shown, TlsError};
use front::Front;
use protocol::client::{ClientConfig, ConnectError};
use server::{Bounds, Port, ServerTls};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Weak, mpsc};
use std::time::{Duration, Instant};
use threads::Thread;
use tokio::runtime;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};
use way::Way;
use webhooks::{Budget, Sender, Targets};

/// How long a connection may be idle. Load balancers keep one for 60 s. They must be the first to
/// close it, or a request can cross the close.
const IDLE_MAX: Duration = Duration::from_secs(75);
/// Longest time for which first callers wait for sites that have just started.
const HELD_MAX: Duration = Duration::from_secs(10);
/// The pause between two checks of the sites' readiness.
const READY_PAUSE: Duration = Duration::from_millis(5);
/// How long a stopping front waits for answers of the sites, and then for its callers to
/// read them.
const DRAIN_MAX: Duration = Duration::from_secs(5);
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// Streams to each site. With fewer, more requests share a write at both ends.
const STREAMS: u32 = 4;

/// Why the front does not start, or refuses a reload.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The port is taken, or the address is not ours.
    #[error("cannot listen on {address} for {key}: {source}")]
    Listen {
        /// The configuration key.
        key: &'static str,
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: std::io::Error,
    },
    /// The file that was read again cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate or key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A secret of the checkout cannot be used.
    #[error(transparent)]
    Secret(#[from] switch_base::secret::SecretError),
    /// A domain verification file cannot be served.
    #[error("checkout.verification_files: {}: {source}", path.display())]
    Verification {
        /// The file.
        path: std::path::PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The settings towards the sites cannot be used.
    #[error("cannot set up connections to the sites: {0}")]
    Client(#[from] ConnectError),
    /// The system gives no thread or runtime.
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
                | Self::Verification { .. }
                | Self::Client(_)
        )
    }
}

/// The part of a front's configuration that a reload replaces: tokens, webhooks and the checkout's
/// keys.
pub struct Parties {
    tokens: Vec<TokenSection>,
    webhooks: Targets,
    checkout: Option<checkout::Keys>,
}

impl Parties {
    /// Reads the files that they name.
    ///
    /// # Errors
    /// [`HttpError`]: the authorities of a webhook cannot be read.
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
pub struct HttpMetrics(Weak<Front>);

impl HttpMetrics {
    /// Appends them as Prometheus text, with the label that all of a site's metrics have.
    pub fn render(&self, site: u16, out: &mut String) {
        if let Some(front) = self.0.upgrade() {
            out.extend(front.render_metrics().lines().map(|line| counts::with_site(line, site)));
        }
    }
}

/// A front on its own threads. When dropped, it stops once the requests in flight are answered.
pub struct HttpServer {
    config: HttpConfig,
    address: SocketAddr,
    front: Arc<Front>,
    tls: Option<ServerTls>,
    stop: watch::Sender<bool>,
    answered: watch::Receiver<bool>,
    /// Disconnects when the port has closed.
    closed: mpsc::Receiver<()>,
    _threads: Vec<Thread>,
}

impl HttpServer {
    /// Opens the port, and serves once `is_ready` reports that the sites are ready. Callers that
    /// connect earlier wait, for [`HELD_MAX`] at most. Without a certificate that callers would
    /// accept, the port closes every connection.
    ///
    /// # Errors
    /// [`HttpError`]; no port stays open then.
    pub fn start(
        config: HttpConfig,
        tls: FrontTls,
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
        let client = client(&config, tls.sites);
        let books_tls = tls.books;
        let payers = tls.payers.map(|payers| ServerTls::new(payers.fit()));
        let public = checkout::Listener::open(&config, payers)?;
        let tls = tls.callers.map(|callers| ServerTls::new(callers.fit()));
        let mut threads =
            (0..config.http.threads).map(Thread::start).collect::<Result<Vec<_>, _>>()?;
        let runtimes: Vec<_> = threads.iter().map(|thread| thread.runtime.clone()).collect();
        // The first thread also accepts connections and sends webhooks.
        let (first, others) = (runtimes[0].clone(), runtimes[1..].to_vec());
        let _entered = first.enter();
        let port = Port::new(listener, tls.clone(), bounds(&config))?
            .only_from(config.http.plain_from.peers())
            .shared_with(&others);
        let way = Way::open(client, &config.sites, runtimes, config.http.clients_max())?;
        let books = Books::new(&config, books_tls, way.forced_out().clone());
        let checkout = public.as_ref().map(|public| Arc::clone(&public.checkout));
        let front = Arc::new(Front::new(&config, way, books, webhooks, port.slots(), checkout));
        front.shows(certificates);
        let (stop, stopped) = watch::channel(false);
        let (tell, answered) = watch::channel(false);
        let served = Arc::clone(&front);
        let (open, closed) = mpsc::channel();
        threads
            .extend(public.map(|it| it.serve(Arc::clone(&front), stopped.clone(), open.clone())));
        first.spawn(async move {
            let since = Instant::now();
            while !is_ready() && !*stopped.borrow() && since.elapsed() < HELD_MAX {
                sleep(READY_PAUSE).await;
            }
            threads::offload_to(others);
            webhooks::start(&served, sender);
            serve(port, &served, stopped, &tell).await;
            drop(open);
        });
        info!("HTTP is served on {address}");
        Ok(Self { config, address, front, tls, stop, answered, closed, _threads: threads })
    }

    /// For the site's own `/metrics`.
    pub fn metrics(&self) -> HttpMetrics {
        HttpMetrics(Arc::downgrade(&self.front))
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Reads the tokens and webhooks of its file again, and changes nothing.
    ///
    /// # Errors
    /// [`HttpError`]: anything in the file is wrong, or in a file that a webhook names.
    pub fn read_parties(&self) -> Result<Parties, HttpError> {
        Parties::read(&self.config.load_again()?)
    }

    /// New connections, to callers and sites, use these certificates and keys from now on. New
    /// requests and events meet these tokens and webhooks. Those in flight end as they began.
    pub fn replace(&self, tls: FrontTls, parties: Parties) {
        self.front.shows(tls.certificates().cloned().collect());
        if let (Some(port), Some(callers)) = (&self.tls, tls.callers) {
            port.replace(callers.fit());
        }
        if let (Some(checkout), Some(keys)) = (&self.front.checkout, parties.checkout) {
            checkout.replace(keys);
            if let (Some(port), Some(payers)) = (&checkout.tls, tls.payers) {
                port.replace(payers.fit());
            }
        }
        self.front.way.replace(client(&self.config, tls.sites));
        self.front.books.replace(tls.books);
        self.front.callers.replace(parties.tokens);
        // After the client, so that the new subscription is made on the new one.
        self.front.webhooks.replace(parties.webhooks);
        info!("reload: tokens and webhooks updated");
    }

    /// Payments and reports go to the sites of this configuration from now on.
    pub fn set_sites(&self, config: &HttpConfig) {
        self.front.way.set_sites(&config.sites);
        self.front.books.set_sites(config);
    }

    /// Stops taking new requests, and returns when those in flight are answered.
    pub async fn drain(&self) {
        self.stop.send_replace(true);
        // An error means that the port has closed.
        drop(self.answered.clone().wait_for(|answered| *answered).await);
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
        // Up to this size, a head above 16 KiB gets the front's own error response.
        head_max: 64 << 10,
        age: Duration::MAX,
    }
}

/// The gateway client's settings. An unfit certificate is used anyway, for the site to refuse.
fn client(config: &HttpConfig, pem: Shown<[Vec<u8>; 3]>) -> ClientConfig {
    let [ca, cert, key] = pem.settings;
    ClientConfig { streams: STREAMS, ..ClientConfig::new(way::sites(&config.sites), ca, cert, key) }
}

/// Serves until `stop` is set, then answers the requests in flight.
async fn serve(
    port: Port,
    front: &Arc<Front>,
    mut stop: watch::Receiver<bool>,
    answered: &watch::Sender<bool>,
) {
    let (close, closing) = watch::channel(false);
    let serving = tokio::spawn(port.serve(api::Api::new(Arc::clone(front)), closing));
    let following = Arc::clone(front);
    tokio::spawn(async move { following.way.follow().await });
    tokio::spawn(way::log::run(Arc::clone(front)));
    // An error means that the server object is gone: stop as well.
    drop(stop.wait_for(|stop| *stop).await);
    front.stop();
    drop(timeout(DRAIN_MAX, front.counts.settled()).await);
    answered.send_replace(true);
    close.send_replace(true);
    drop(timeout(CLOSE_MAX, serving).await);
}

/// `payswitch http`: a front as a process of its own, until SIGTERM or SIGINT. SIGHUP reads
/// its sites, certificates, tokens and webhooks again.
///
/// # Errors
/// [`HttpError`].
pub fn run(config: HttpConfig, mut signals: Signals) -> Result<(), HttpError> {
    open_files::raise(config.site_connections);
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let tls = FrontTls::read(&config)?;
        for refused in tls.certificates().filter(|certificate| certificate.unfit.is_some()) {
            error!("unusable certificate: {refused}; replace it and send SIGHUP");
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
    // As at a site, a broken certificate does not delay these. A broken file is reported below.
    if let Ok(file) = server.config.load_again() {
        server.set_sites(&file);
    }
    match read_again(server) {
        Ok((tls, parties)) => {
            server.replace(tls, parties);
            info!("reload: new connections use the reloaded certificates and keys");
        }
        Err(error) => warn!(
            "reload rejected: {error}; keeping the current certificates and keys, tokens and \
             webhooks"
        ),
    }
}

/// As at a site, one fault fails the whole reload, also an unfit certificate.
fn read_again(server: &HttpServer) -> Result<(FrontTls, Parties), String> {
    let tls = FrontTls::read(&server.config).map_err(|error| error.to_string())?;
    let refused = tls.certificates().find(|certificate| certificate.unfit.is_some());
    refused.map(ToString::to_string).map_or(Ok(()), Err)?;
    Ok((tls, server.read_parties().map_err(|error| error.to_string())?))
}
