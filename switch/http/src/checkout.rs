//! The hosted checkout: payment links and collection codes (docs/integrate/checkout.md).
//!
//! The server stores nothing. A link is sealed (encrypted) into its URL, and the sites hold its
//! terms and its *tries*: the payments that payers have started for it.
//!
//! | file | what |
//! |---|---|
//! | `api` | the merchants' routes, on the API's listener |
//! | `public`, `visit`, `pay` | the payers' routes; a request about a link; starting and abandoning tries |
//! | `purchase` | the links that scans of a code create |
//! | `tries`, `terms` | the rules that let a link be paid only once, and as recorded |
//! | `link`, `seal`, `cookies` | state that browsers hold |
//! | `status`, `device`, `amount`, `page`, `rejection` | what the payer sees and enters |
//! | `oauth` | the payer's openid inside WeChat |
//! | `store` | the shopkeeper's page |
//! | `verification` | the files that prove ownership of the domain |
//! | `limits`, `cache` | bounds on the work that strangers cause |

pub(crate) mod amount;
pub(crate) mod api;
pub(crate) mod cache;
mod cookies;
mod device;
pub(crate) mod limits;
pub(crate) mod link;
mod oauth;
mod page;
mod pay;
mod public;
mod purchase;
mod rejection;
pub(crate) mod seal;
mod status;
mod store;
pub(crate) mod terms;
mod tries;
mod verification;
mod visit;

use crate::api_server::ApiServer;
use crate::config::checkout::CheckoutSection;
use crate::config::http::{HttpConfig, Merchants};
use crate::engine::merchant::AddressRange;
use crate::server::{Bounds, Port, ServerTls, Slots};
use crate::threads::Thread;
use crate::{DRAIN_MAX, HttpError, IDLE_MAX, open_files, portal};
use cache::Cache;
use limits::Limits;
use protocol::id::MchId;
use std::net::TcpListener;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{info, warn};

const STORE_CONNECTIONS_MAX: usize = 16_384;

/// The state that the checkout's requests share.
pub(crate) struct Checkout {
    config: CheckoutSection,
    keys: RwLock<Arc<Keys>>,
    limits: Limits,
    /// The merchants' checkout profiles, or `None` for a merchant that does not exist.
    profiles: Cache<visit::ProfileKey, Option<Arc<visit::Shop>>>,
    progress: Cache<(MchId, String), visit::Progress>,
    pub(crate) tls: Option<ServerTls>,
    pub(crate) slots: Arc<Slots>,
    /// The number of requests that were rejected at a limit.
    pub(crate) limited: AtomicU64,
    /// The digest of the AppSecret that WeChat rejects. A reload of the same secret keeps it.
    rejected_secret: Mutex<Option<[u8; 32]>>,
}

/// The keys, files and settings that a reload replaces.
pub(crate) struct Keys {
    sealer: seal::Sealer,
    portal: Option<Arc<seal::Sealer>>,
    oauth: Option<oauth::OAuth>,
    verification: verification::Files,
    /// The merchants that have a webhook in `[[webhooks]]`. Webhooks stored at the sites are not
    /// listed.
    webhook_merchants: Vec<Merchants>,
}

impl Keys {
    /// Reads the files. Returns `None` if no checkout is configured.
    pub(crate) fn read(config: &HttpConfig) -> Result<Option<Self>, HttpError> {
        let Some(section) = &config.checkout else { return Ok(None) };
        let sealer = seal::Sealer::load(&section.link_key)?;
        Ok(Some(Self {
            portal: portal::read_key(section, &sealer)?,
            sealer,
            oauth: oauth::OAuth::load(section)?,
            verification: verification::Files::load(&section.verification_files)?,
            webhook_merchants: config.webhooks.iter().map(|it| it.merchants.clone()).collect(),
        }))
    }
}

impl Checkout {
    fn keys(&self) -> Arc<Keys> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn replace(&self, keys: Keys) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
    }

    pub(crate) fn url(&self) -> &str {
        &self.config.url.0
    }

    pub(crate) fn proxies(&self) -> &[AddressRange] {
        &self.config.proxies
    }

    /// Returns the key of the portal's sessions, if the portal is enabled.
    pub(crate) fn portal_key(&self) -> Option<Arc<seal::Sealer>> {
        self.keys().portal.clone()
    }
}

/// The open public port. It has a thread of its own, so that a flood does not delay the API.
pub(crate) struct Listener {
    pub(crate) checkout: Arc<Checkout>,
    port: Port,
    thread: Thread,
}

impl Listener {
    /// Binds the port. Returns `None` if no checkout is configured.
    pub(crate) fn open(
        config: &HttpConfig,
        tls: Option<ServerTls>,
    ) -> Result<Option<Self>, HttpError> {
        let Some((section, keys)) = config.checkout.clone().zip(Keys::read(config)?) else {
            return Ok(None);
        };
        let (key, address) = ("checkout.listen", section.listen);
        let socket = TcpListener::bind(address).map_err(|source| HttpError::Listen {
            key,
            address,
            source,
        })?;
        let (thread, bounds) = (Thread::start(config.http.threads)?, bounds(config, &section));
        let mut port = {
            let _entered = thread.runtime.enter();
            Port::new(socket, tls.clone(), bounds)?
                .only_from(section.plain_from.peers())
                .with_long_lived(store_connections_max(config))
        };
        if section.proxies.is_empty() {
            port = port.at_most_per_address(bounds.connections_max / 8);
        }
        let checkout = Arc::new(Checkout {
            keys: RwLock::new(Arc::new(keys)),
            limits: Limits::new(&section, bounds.connections_max),
            profiles: Cache::new(Duration::from_secs(10)),
            progress: Cache::new(Duration::from_secs(1)),
            config: section,
            tls,
            slots: port.slots(),
            limited: AtomicU64::new(0),
            rejected_secret: Mutex::default(),
        });
        Ok(Some(Self { checkout, port, thread }))
    }

    /// Serves until `stop` is set and the requests in flight have ended, then drops `open`.
    pub(crate) fn serve(
        self,
        server: Arc<ApiServer>,
        mut stop: watch::Receiver<bool>,
        open: impl Send + 'static,
    ) -> Thread {
        let Self { checkout, port, thread } = self;
        info!("the checkout is served on {}", checkout.config.listen);
        thread.runtime.spawn(async move {
            let app = public::app(public::PublicState { server, checkout });
            let serving = tokio::spawn(port.serve(app, stop.clone()));
            drop(stop.wait_for(|stop| *stop).await);
            drop(timeout(DRAIN_MAX, serving).await);
            drop(open);
        });
        thread
    }
}

/// Returns how many of the API callers' file descriptors payers and shopkeepers may use.
pub(crate) fn connections_max(config: &HttpConfig) -> usize {
    payer_connections_max(config) + store_connections_max(config)
}

/// Returns the connection limit for shopkeepers' pages: at most three quarters of the file
/// descriptors that API callers and payers leave. Webhooks need the rest.
fn store_connections_max(config: &HttpConfig) -> usize {
    let others = config.http.connections_max + payer_connections_max(config);
    let left = open_files::for_callers(config.site_connections).saturating_sub(others);
    if config.checkout.is_some() { STORE_CONNECTIONS_MAX.min(left / 4 * 3) } else { 0 }
}

fn payer_connections_max(config: &HttpConfig) -> usize {
    let wanted = config.checkout.as_ref().map_or(0, |it| it.connections_max as usize);
    wanted.min(open_files::for_callers(config.site_connections) / 4)
}

fn bounds(config: &HttpConfig, section: &CheckoutSection) -> Bounds {
    let (wanted, connections_max) = (section.connections_max, payer_connections_max(config));
    if connections_max < wanted as usize {
        warn!("note: `ulimit -Hn` lowers checkout.connections_max to {connections_max}");
    }
    Bounds {
        connections_max,
        handshake: Duration::from_secs(5),
        head: if section.proxies.is_empty() { Duration::from_secs(10) } else { IDLE_MAX },
        head_max: 16 << 10,
        // This also ends a connection whose peer stops reading.
        age: Duration::from_secs(300),
    }
}
