//! The HTTP API server's QUIC clients, each of which connects to all sites.
//!
//! Each thread has its own client. A site limits the requests per connection, so a thread whose
//! client is full borrows another. Spare clients are opened only when all are full, because all
//! servers with one certificate share the sites' limit on connections.
//!
//! The clients are replaced when certificates are reloaded or a site's name resolves to a new
//! address. Requests in flight finish on the old ones.

pub(super) mod log;

use super::problem::{NO_SITE, Problem};
use super::threads;
use crate::config::Address;
use crate::config::http::{GatewaySite, REQUESTS_PER_CLIENT};
use crate::lookup::look_up;
use protocol::client::{Client, ClientConfig, ConnectError, ForcedOut, Site};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

/// How long a request waits for a site while none is connected. Nothing is sent meanwhile.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long a request waits while no connected site reaches a leader. A site reports that only
/// after two seconds, so this wait is for a connection to another site that may still be opening.
const CUT_OFF_MAX: Duration = Duration::from_secs(1);
const CUT_OFF_POLL: Duration = Duration::from_millis(50);
const DNS_LOOKUP_EVERY: Duration = Duration::from_secs(10);
/// The placeholder for a name that is not resolved yet. Nothing is sent to it.
const UNRESOLVED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Converts the configured sites for the client. [`SiteClient::watch_dns`] resolves their names
/// later, so that a certificate reload does not wait for DNS.
pub(super) fn sites(sites: &[GatewaySite]) -> Vec<Site> {
    let site = |site: &GatewaySite| Site {
        address: match site.address {
            Address::Ip(address) => address,
            Address::Name { .. } => UNRESOLVED,
        },
        server_name: site.server_name.clone(),
    };
    sites.iter().map(site).collect()
}

pub(super) struct SiteClient {
    /// The runtimes of the server's threads. New clients are assigned to them in turn.
    runtimes: Vec<Handle>,
    clients_max: usize,
    clients: RwLock<Clients>,
    /// The configured sites. Every change of settings holds this lock, so none undoes another.
    configured: Mutex<Vec<GatewaySite>>,
    reloaded: Notify,
    /// The sites removed by a forced quorum. It outlives the clients, so no reload restores one.
    forced_out: ForcedOut,
}

/// The state of the connections to one site.
struct SiteStatus {
    site: GatewaySite,
    /// The configured address, followed by the IP address if it is a host name.
    address: String,
    is_up: bool,
    failure: Option<String>,
}

struct Clients {
    config: ClientConfig,
    forced_out: ForcedOut,
    /// One client per thread, then spares. Each request holds an `Arc`, so its count is the load.
    open: Vec<Arc<Client>>,
}

impl Clients {
    fn open(
        config: ClientConfig,
        forced_out: &ForcedOut,
        runtimes: &[Handle],
    ) -> Result<Self, ConnectError> {
        let mut clients = Self { config, forced_out: forced_out.clone(), open: Vec::new() };
        runtimes.iter().try_for_each(|runtime| clients.add(runtime))?;
        Ok(clients)
    }

    fn add(&mut self, runtime: &Handle) -> Result<(), ConnectError> {
        // The client's socket and tasks belong to the current runtime.
        let _entered = runtime.enter();
        let client = Client::open_sharing(self.config.clone(), self.forced_out.clone())?;
        self.open.push(Arc::new(client));
        Ok(())
    }

    /// Returns the clients that can take another request, the calling thread's own first.
    fn available(&self) -> impl Iterator<Item = &Arc<Client>> {
        let (before, from_own) = self.open.split_at(threads::current());
        from_own.iter().chain(before).filter(|it| Arc::strong_count(it) <= REQUESTS_PER_CLIENT)
    }
}

fn sites_up(client: &Client) -> usize {
    client.sites().iter().flatten().count()
}

impl SiteClient {
    pub(super) fn open(
        config: ClientConfig,
        sites: &[GatewaySite],
        runtimes: Vec<Handle>,
        clients_max: usize,
    ) -> Result<Self, ConnectError> {
        let forced_out = ForcedOut::default();
        let clients = RwLock::new(Clients::open(config, &forced_out, &runtimes)?);
        let configured = Mutex::new(sites.to_vec());
        Ok(Self { runtimes, clients_max, clients, configured, reloaded: Notify::new(), forced_out })
    }

    pub(super) fn forced_out(&self) -> &ForcedOut {
        &self.forced_out
    }

    fn read(&self) -> RwLockReadGuard<'_, Clients> {
        self.clients.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Clients> {
        self.clients.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a client for one request, whether or not it is connected.
    pub(super) fn acquire_now(&self) -> Arc<Client> {
        self.connected().unwrap_or_else(|| self.find_or_open())
    }

    /// Returns a client for one request, waiting briefly for a site that reaches a leader. A
    /// cut-off site gets no request, because its rejection would leave the outcome unknown.
    pub(super) async fn acquire(&self) -> Result<Arc<Client>, Problem> {
        if let Some(client) = self.connected() {
            return Ok(client);
        }
        let client = self.find_or_open();
        // Drop the cause: callers could do nothing about it.
        if client.greeted(CONNECT_MAX).await.is_ok() {
            let until = Instant::now() + CUT_OFF_MAX;
            while Instant::now() < until {
                if client.reaches_leader() {
                    return Ok(client);
                }
                sleep(CUT_OFF_POLL).await;
            }
        }
        self.connected().ok_or_else(|| NO_SITE.into())
    }

    fn connected(&self) -> Option<Arc<Client>> {
        self.read().available().find(|client| client.reaches_leader()).cloned()
    }

    /// Returns a client with capacity, new if necessary, or else a full one that will reject.
    fn find_or_open(&self) -> Arc<Client> {
        let mut clients = self.write();
        let count = clients.open.len();
        if clients.available().next().is_none()
            && count < self.clients_max
            && let Err(error) = clients.add(&self.runtimes[count % self.runtimes.len()])
        {
            warn!("the HTTP API server cannot open another connection to the sites: {error}");
        }
        Arc::clone(clients.available().next().unwrap_or(&clients.open[0]))
    }

    /// Reopens the clients with these settings, keeping the list of sites.
    pub(super) fn replace(&self, mut config: ClientConfig) {
        let _changing = self.configured();
        config.sites.clone_from(&self.read().config.sites);
        self.reopen(config);
    }

    /// Sends further requests to these sites.
    pub(super) fn set_sites(&self, new: &[GatewaySite]) {
        let mut configured = self.configured();
        *configured = new.to_vec();
        let mut config = self.read().config.clone();
        let known = std::mem::replace(&mut config.sites, sites(new));
        for site in config.sites.iter_mut().filter(|site| site.address == UNRESOLVED) {
            let same = known.iter().find(|known| known.server_name == site.server_name);
            site.address = same.map_or(UNRESOLVED, |same| same.address);
        }
        let key = |site: &Site| (site.address, site.server_name.clone());
        if config.sites.iter().map(key).ne(known.iter().map(key)) {
            self.reopen(config);
        }
        self.reloaded.notify_one();
    }

    fn configured(&self) -> MutexGuard<'_, Vec<GatewaySite>> {
        self.configured.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn reopen(&self, config: ClientConfig) {
        match Clients::open(config, &self.forced_out, &self.runtimes) {
            Ok(clients) => *self.write() = clients,
            Err(error) => warn!(
                "the HTTP API server cannot reconnect to the sites, and keeps its existing \
                 connections: {error}"
            ),
        }
    }

    pub(super) fn sites_up(&self) -> usize {
        self.read().open.iter().map(|client| sites_up(client)).max().unwrap_or(0)
    }

    pub(super) fn reaches_leader(&self) -> bool {
        self.read().open.iter().any(|client| client.reaches_leader())
    }

    /// Returns each site's status. A site is up if any client is connected to it.
    fn statuses(&self) -> Vec<SiteStatus> {
        let (configured, clients) = (self.configured(), self.read());
        let states: Vec<_> = clients.open.iter().map(|client| client.sites()).collect();
        let dialled = clients.config.sites.iter().zip(clients.open[0].failures());
        let status = |(at, (site, (dialled, failure))): (usize, (&GatewaySite, (&Site, _)))| {
            let (address, failure) = match site.address {
                Address::Ip(address) => (address.to_string(), failure),
                _ if dialled.address == UNRESOLVED => {
                    (site.address.to_string(), Some("its name is not resolved".to_owned()))
                }
                _ => (format!("{} ({})", site.address, dialled.address.ip()), failure),
            };
            let is_up = states.iter().any(|sites| sites[at].is_ok());
            SiteStatus { site: site.clone(), address, is_up, failure }
        };
        configured.iter().zip(dialled).enumerate().map(status).collect()
    }

    /// Resolves the sites' names periodically, and after each reload.
    pub(super) async fn watch_dns(&self) {
        loop {
            let (sites, mut resolved) = (self.configured().clone(), Vec::new());
            for site in &sites {
                // A failed lookup keeps the old address.
                resolved.push(look_up(&site.address).await.unwrap_or_default());
            }
            self.use_addresses(&sites, &resolved);
            drop(timeout(DNS_LOOKUP_EVERY, self.reloaded.notified()).await);
        }
    }

    fn use_addresses(&self, sites: &[GatewaySite], resolved: &[Vec<SocketAddr>]) {
        // A reload may have come during the lookups.
        let configured = self.configured();
        let (mut config, mut has_moved) = (self.read().config.clone(), false);
        for ((site, found), known) in sites.iter().zip(resolved).zip(&mut config.sites) {
            let is_current = configured.contains(site) && site.server_name == known.server_name;
            if let Some(first) =
                found.first().filter(|_| is_current && !found.contains(&known.address))
            {
                (known.address, has_moved) = (*first, true);
            }
        }
        if has_moved {
            self.reopen(config);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Waker};

    #[test]
    fn a_site_that_moves_during_a_reload_does_not_undo_the_reload() {
        let (dir, mut config) = crate::tests::config();
        let pem = |name: &str| std::fs::read(dir.path().join("certs").join(name)).unwrap();
        let site = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = site.local_addr().unwrap();
        config.sites[0].address = Address::Name { name: "localhost".into(), port: address.port() };
        let old = ClientConfig::new(
            sites(&config.sites),
            pem("ca.pem"),
            pem("gw-1.pem"),
            pem("gw-1.key"),
        );
        let new =
            ClientConfig { cert_pem: pem("http.pem"), key_pem: pem("http.key"), ..old.clone() };

        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().max_blocking_threads(1).build().unwrap().block_on(async {
            let client = SiteClient::open(old, &config.sites, vec![Handle::current()], 1).unwrap();
            // The lookup waits behind this task, as it would for a slow name server.
            let (release, name_server) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || name_server.recv());
            let mut watching = std::pin::pin!(client.watch_dns());
            assert!(watching.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());

            client.replace(new);
            drop(release);
            while client.read().config.sites[0].address != address {
                drop(tokio::time::timeout(Duration::from_millis(5), &mut watching).await);
            }
            assert!(client.read().config.cert_pem == pem("http.pem"));
        });
    }
}
