//! The admin server: opens its ports and serves them on a dedicated thread.

use crate::auth::access::Listener;
use crate::auth::access::clients::{Clients, identify};
use crate::auth::login::Logins;
use crate::auth::staff::expiry;
use crate::cluster::live::Monitor;
use crate::config::{AdminConfig, Config};
use crate::control::Control;
use crate::finance::books::Books;
use crate::http::server::{Bounds, Port, ServerTls};
use crate::routes;
use crate::secret::Kek;
use crate::shared::Context;
use crate::shared::neighbours::Neighbours;
use crate::tls::{AdminTls, CheckedTls, Signers};
use axum::middleware::from_fn_with_state;
use axum::{Extension, Router};
use rustls::ServerConfig;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use switch_base::open_files::{CONSOLE_MAX, for_console};
use tokio::sync::watch;

/// Each port has its own limits, so a flood on the plain port cannot lock operators out.
fn open_port(listener: Listener, socket: TcpListener, tls: Option<ServerTls>) -> io::Result<Port> {
    let connections_max = match listener {
        Listener::Loopback | Listener::Console => for_console(),
        Listener::Certificates => (for_console() / 4).max(64),
    };
    let bounds = Bounds {
        connections_max,
        handshake: Duration::from_secs(5),
        head: Duration::from_secs(5),
        head_max: 16 << 10,
        age: Duration::from_secs(60),
    };
    // The per-address limit is high because all staff may come through one proxy or NAT.
    Ok(Port::new(socket, tls, bounds)?.at_most_per_address(connections_max / 4 * 3))
}

/// Adds one listener's middleware to the router.
fn app_for(listener: Listener, app: &Router, admin: &AdminConfig) -> Router {
    let app = app.clone().layer(Extension(listener));
    if listener == Listener::Certificates {
        return app;
    }
    // The per-client limit is below the proxy's, but enough for an office behind it.
    let clients = Clients::new(admin, for_console() / 8 * 5);
    app.layer(from_fn_with_state(clients, identify))
}

fn warn_of_low_limit(admin: &AdminConfig) {
    let (is_remote, max) =
        (admin.console_listen.is_some() || !admin.console_urls.is_empty(), for_console());
    if is_remote && max < CONSOLE_MAX {
        tracing::warn!("note: `ulimit -Hn` lowers the console's connection limit to {max}");
    }
}

/// The ports' certificates and the operators' CAs. A reload replaces them.
#[derive(Clone)]
pub struct AdminKeys {
    operators: ServerTls,
    console: ServerTls,
    signers: Arc<Mutex<Signers>>,
}

impl AdminKeys {
    /// Creates the keys from the initial TLS settings.
    pub fn new(tls: &AdminTls) -> Self {
        Self {
            operators: ServerTls::new(usable_tls(tls.operators.as_ref())),
            console: ServerTls::new(usable_tls(tls.console.as_ref())),
            signers: Arc::new(Mutex::new(tls.signers.clone())),
        }
    }

    /// Replaces the TLS settings that new connections and all sessions are checked against.
    pub fn replace(&self, tls: &AdminTls) {
        self.operators.replace(usable_tls(tls.operators.as_ref()));
        self.console.replace(usable_tls(tls.console.as_ref()));
        *self.signers.lock().unwrap_or_else(PoisonError::into_inner) = tls.signers.clone();
    }

    pub(super) fn signers(&self) -> Signers {
        self.signers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn usable_tls(port: Option<&CheckedTls<Arc<ServerConfig>>>) -> Option<Arc<ServerConfig>> {
    port.filter(|port| port.certificate.problem.is_none()).map(|port| Arc::clone(&port.settings))
}

/// A running admin server; stops when dropped.
pub struct AdminServer {
    plain: SocketAddr,
    tls: Option<SocketAddr>,
    console: Option<SocketAddr>,
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

impl AdminServer {
    /// Opens the ports and serves on a thread of its own.
    ///
    /// # Errors
    /// The system's error, with the name of the port's setting. No port stays open then.
    pub fn start(
        config: &Config,
        keys: AdminKeys,
        control: Arc<dyn Control>,
        kek: Arc<Kek>,
    ) -> io::Result<Self> {
        warn_of_low_limit(&config.admin);
        let plain = listen("admin.listen", config.admin.listen)?;
        let secure =
            config.admin.tls_listen.map(|at| listen("admin.tls_listen", at)).transpose()?;
        let console = config.admin.console_listen.map(|at| listen("admin.console_listen", at));
        let console = console.transpose()?;
        let console_addr = console.as_ref().map(TcpListener::local_addr).transpose()?;
        let plain_addr = plain.local_addr()?;
        let tls_addr = secure.as_ref().map(TcpListener::local_addr).transpose()?;
        let (stop, mut stopped) = watch::channel(false);
        let live = Monitor::new(Arc::clone(&control), plain_addr);
        let books = Books::start(config, &*control)?;
        let neighbours = Neighbours::new(config, Arc::clone(&control));
        let watching = Arc::clone(&live).watch();
        let proposals = Mutex::default();
        let witnesses = config.witnesses();
        let logins = Logins::new(config, keys.clone(), (plain_addr, console_addr));
        let context = Arc::new(Context {
            draining: Default::default(),
            control,
            books,
            live,
            neighbours,
            logins,
            returned_approvals: Default::default(),
            staff: crate::auth::staff::Staff::new(&config.admin),
            witnesses,
            billed_channels: config.billed_channels(),
            csv_bills: config.bills.clone(),
            channel_kinds: config.channels.iter().map(|it| (it.id, it.kind.clone())).collect(),
            channel_wallets: config.channels.iter().map(|it| (it.id, it.report_name())).collect(),
            checkout_url: config.checkout_url().cloned(),
            checkout_appid: config.checkout.as_ref().and_then(|it| it.wechat_appid.clone()),
            utc_offset_min: config.books.as_ref().map_or(0, |it| it.utc_offset_min),
            link_key: config.link_key().cloned(),
            kek,
            key_rules: crate::merchants::keys::KeyConfig::new(config),
            proposals,
            policy_approvals: Default::default(),
            receiver_approvals: Default::default(),
            shop_rates: Default::default(),
            agreement_rates: Default::default(),
            staff_agreement_rates: Default::default(),
            exchanges: Default::default(),
        });
        let app = routes::app(Arc::clone(&context));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let sockets = [
            (Listener::Loopback, Some(plain), None),
            (Listener::Certificates, secure, Some(keys.operators)),
            (Listener::Console, console, Some(keys.console)),
        ];
        let ports = sockets.into_iter().filter_map(|(listener, socket, tls)| {
            // The sockets must be registered with this runtime.
            let _entered = runtime.enter();
            let port = open_port(listener, socket?, tls);
            Some(port.map(|port| (port, app_for(listener, &app, &config.admin))))
        });
        let ports = ports.collect::<io::Result<Vec<_>>>()?;
        let certificate_files = expiry::ExpiryFiles::new(config);
        let serve = move || {
            runtime.block_on(async {
                tokio::spawn(watching);
                tokio::spawn(crate::merchants::keys::upkeep::run(Arc::clone(&context)));
                tokio::spawn(crate::auth::staff::record_first(Arc::clone(&context)));
                tokio::spawn(crate::finance::statement::copies::sync_loop(Arc::clone(&context)));
                tokio::spawn(crate::finance::books::copies::sync_loop(Arc::clone(&context)));
                tokio::spawn(crate::finance::bills::upload_trail::sync_loop(Arc::clone(&context)));
                tokio::spawn(expiry::watch(Arc::clone(&context), certificate_files));
                tokio::spawn(crate::cluster::drift::watch(context));
                for (port, app) in ports {
                    tokio::spawn(port.serve(app, stopped.clone()));
                }
                // An error means that the server object is gone: stop as well.
                drop(stopped.wait_for(|stop| *stop).await);
            });
        };
        let thread = Some(std::thread::Builder::new().name("admin".to_owned()).spawn(serve)?);
        Ok(Self { plain: plain_addr, tls: tls_addr, console: console_addr, stop, thread })
    }

    /// Where plain HTTP listens.
    pub fn plain_address(&self) -> SocketAddr {
        self.plain
    }

    /// Where HTTPS listens.
    pub fn tls_address(&self) -> Option<SocketAddr> {
        self.tls
    }

    /// Where HTTPS listens for browsers.
    pub fn console_address(&self) -> Option<SocketAddr> {
        self.console
    }
}

impl Drop for AdminServer {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

fn listen(key: &str, address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(address).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot listen on {address} for {key}: {error}"))
    })
}
