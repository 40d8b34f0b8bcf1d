//! The peer connections (*links*) between sites. One thread has a QUIC endpoint, server and client
//! at once. Another has a TCP listener on the same port, which only tells whether this process is
//! alive.
//!
//! Each site dials every other one and sends its own traffic on that connection. So a pair has two
//! connections and need not agree on who dials. Every link has its own tasks and bounded queues, so
//! that a slow link holds no other up.

mod accept;
mod dial;
mod forced_out;
mod hello;
mod latency;
mod liveness;
mod logs;
mod loss;
mod pacing;
mod packets;
mod relay;
mod sites;
#[cfg(test)]
mod tests;
mod tunnel;

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::code::CloseCode;
use quinn::RecvStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tracing::warn;

use crate::config::{Address, Config, SITES_MAX, SiteConfig};
use crate::failure::ServeError;
use crate::metrics::reach::LatencyCause;
use crate::metrics::{Metrics, PeerMetrics};
use crate::queues::cluster_view::{ClusterView, Traffic};
use crate::queues::exchange::{Exchange, Packet};
use crate::queues::peer_inbox::{Arrival, PeerInbox};
use crate::tls::{EndpointKeys, PeerTls, peer_endpoint};
use crate::udp::{any_address, bind_udp};
use hello::Hello;
use liveness::Liveness;
use logs::{KnownLogs, LogError};
pub use logs::{OwnLog, known_peers};
use packets::{Packets, TooLong};
use tunnel::Tunnel;

/// How long a stopping site waits until the others have received its goodbye.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a stopping site waits for blocking calls.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
const INBOX_FULL_PAUSE: Duration = Duration::from_millis(1);

/// The close code for a site whose log ID has changed. Only peer links use it.
const OTHER_LOG: u32 = 64;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

#[derive(Clone)]
pub struct PeerShared {
    pub cluster_view: Arc<ClusterView>,
    pub exchange: Arc<Exchange>,
    pub peer_inbox: Arc<PeerInbox>,
    pub metrics: Arc<Metrics>,
}

pub struct Peers {
    /// The endpoints for direct and for relayed connections.
    endpoints: [quinn::Endpoint; 2],
    client: Arc<Mutex<Option<quinn::ClientConfig>>>,
    sites: watch::Sender<Vec<SiteConfig>>,
    shared: PeerShared,
    stop: watch::Sender<bool>,
    tasks: UnboundedSender<Task>,
    /// The peer thread and the liveness thread.
    threads: Mutex<Vec<thread::JoinHandle<()>>>,
}

impl Peers {
    /// Binds both ports and starts the threads. Without `tls` no link is accepted or dialled.
    pub fn start(
        config: &Config,
        keys: &EndpointKeys,
        tls: Option<PeerTls>,
        shared: PeerShared,
        log: OwnLog,
    ) -> Result<Self, ServeError> {
        let known = KnownLogs::load(&config.data_dir, config.cluster)?;
        let address = match &config.this_site().peer {
            Address::Ip(address) => *address,
            // The name's address may change, and may not be known yet.
            Address::Name { port, .. } => any_address(*port),
        };
        let named = |error: std::io::Error| {
            ServeError::Environment(format!("peer address {address}: {error}"))
        };
        let socket = bind_udp("peer address", address, config.gateway.udp_buffer_kib)?;
        let addresses = Arc::new(Addresses::new(&config.sites));
        let liveness = Liveness {
            listen: address,
            sites: Arc::clone(&addresses),
            site: config.site as u8,
            cluster: config.cluster,
            cluster_view: Arc::clone(&shared.cluster_view),
            metrics: Arc::clone(&shared.metrics),
        };
        let (liveness, watching) = liveness.start().map_err(named)?;
        let (stop, stopped) = watch::channel(false);
        let (server, client) = tls.map(|tls| (tls.server, tls.client)).unzip();
        let client = Arc::new(Mutex::new(client));
        let (sites, configured) = watch::channel(config.sites.clone());
        let (tasks, spawned) = unbounded_channel();
        let start = PeerThread {
            spawned,
            settings: Settings::new(config, log.id),
            sites: configured,
            log,
            known_logs: known,
            socket,
            liveness,
            endpoint: peer_endpoint(keys),
            server,
            addresses,
            client: Arc::clone(&client),
            shared: shared.clone(),
            stopped,
        };
        let (started, outcome) = mpsc::channel();
        let thread = thread::Builder::new()
            .name(if config.worker.peer_thread { "peer" } else { "worker-0" }.into())
            .spawn(move || start.run(&started))
            .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?;
        match outcome.recv() {
            Ok(Ok(endpoints)) => {
                let threads = Mutex::new(vec![thread, watching]);
                Ok(Self { endpoints, client, sites, shared, stop, tasks, threads })
            }
            Ok(Err(error)) => Err(named(error)),
            Err(_) => Err(ServeError::Environment("the peer thread panicked".into())),
        }
    }

    /// Runs a task on the links' thread, until [`Self::stop`].
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // Fails only after a stop.
        drop(self.tasks.send(Box::pin(task)));
    }

    /// Replaces the TLS settings for new connections.
    pub fn set_tls(&self, tls: Option<PeerTls>) {
        let (server, client) = tls.map(|tls| (tls.server, tls.client)).unzip();
        self.endpoints.iter().for_each(|endpoint| endpoint.set_server_config(server.clone()));
        *self.client.lock().unwrap_or_else(PoisonError::into_inner) = client;
    }

    /// Says goodbye to the other sites and ends the threads. Without a goodbye an exit looks like a
    /// crash, as it should.
    pub fn stop(&self) {
        self.stop.send_replace(true);
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        for thread in threads.drain(..) {
            // Joining cannot fail, because a panic ends the whole process.
            drop(thread.join());
        }
    }

    /// Ends the threads as a crash would.
    #[cfg(test)]
    pub fn kill(self) {
        drop(self.stop);
        for thread in self.threads.into_inner().unwrap() {
            thread.join().unwrap();
        }
    }
}

/// Each site's last dialled address by site ID - 1, or `None` if its name never resolved. The
/// liveness thread uses this, because it must not wait for a name server.
struct Addresses(Mutex<Vec<Option<SocketAddr>>>);

impl Addresses {
    fn new(sites: &[SiteConfig]) -> Self {
        let fixed = |site: &SiteConfig| match &site.peer {
            Address::Ip(address) => Some(*address),
            Address::Name { .. } => None,
        };
        Self(Mutex::new(sites.iter().map(fixed).collect()))
    }

    fn grow(&self, sites: u8) {
        self.lock().resize(sites.into(), None);
    }

    fn count(&self) -> usize {
        self.lock().len()
    }

    fn of(&self, index: usize) -> Option<SocketAddr> {
        self.lock().get(index).copied().flatten()
    }

    fn is_known(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.lock().iter().flatten().any(|found| found.ip().to_canonical() == address)
    }

    fn set(&self, index: usize, address: SocketAddr) {
        if let Some(found) = self.lock().get_mut(index) {
            *found = Some(address);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Option<SocketAddr>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Settings {
    hello: Hello,
    /// Longest round trip with which the time-outs work.
    round_trip_max_us: u64,
    udp_buffer_kib: u32,
}

impl Settings {
    fn new(config: &Config, log: u64) -> Self {
        let hello = Hello {
            cluster: config.cluster,
            shards: config.shards,
            site: config.site as u8,
            voters: config.first_voters().iter().fold(0, |set, site| set | 1 << site),
            // Configuration checks keep this far below `u32::MAX`.
            election_us: config.timing().election_us() as u32,
            log,
        };
        let round_trip_max_us = config.timing().round_trip_max_us();
        Self { hello, round_trip_max_us, udp_buffer_kib: config.gateway.udp_buffer_kib }
    }
}

struct PeerThread {
    spawned: UnboundedReceiver<Task>,
    settings: Settings,
    sites: watch::Receiver<Vec<SiteConfig>>,
    log: OwnLog,
    known_logs: KnownLogs,
    socket: UdpSocket,
    liveness: UnixStream,
    endpoint: quinn::EndpointConfig,
    server: Option<quinn::ServerConfig>,
    client: Arc<Mutex<Option<quinn::ClientConfig>>>,
    addresses: Arc<Addresses>,
    shared: PeerShared,
    stopped: watch::Receiver<bool>,
}

impl PeerThread {
    fn run(self, started: &mpsc::Sender<std::io::Result<[quinn::Endpoint; 2]>>) {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                drop(started.send(Err(error)));
                return;
            }
        };
        let local = tokio::task::LocalSet::new();
        local.block_on(&runtime, async move {
            let quic = Arc::new(quinn::TokioRuntime);
            let tunnel = Tunnel::new(Arc::clone(&self.shared.cluster_view));
            let relayed = quinn::Endpoint::new_with_abstract_socket(
                self.endpoint.clone(),
                self.server.clone(),
                Arc::<Tunnel>::clone(&tunnel),
                Arc::new(quinn::TokioRuntime),
            );
            let endpoint = quinn::Endpoint::new(self.endpoint, self.server, self.socket, quic);
            let liveness = tokio::net::UnixStream::from_std(self.liveness);
            let (endpoint, relayed, liveness) = match (endpoint, relayed, liveness) {
                (Ok(endpoint), Ok(relayed), Ok(liveness)) => (endpoint, relayed, liveness),
                (Err(error), ..) | (_, Err(error), _) | (.., Err(error)) => {
                    drop(started.send(Err(error)));
                    return;
                }
            };
            drop(started.send(Ok([endpoint.clone(), relayed.clone()])));
            let core = Rc::new(PeerCore {
                peers: (0..SITES_MAX).map(|_| Peer::default()).collect(),
                sites: self.sites,
                settings: self.settings,
                endpoint,
                relayed,
                tunnel,
                liveness,
                client: self.client,
                addresses: self.addresses,
                shared: self.shared,
                log: self.log,
                known_logs: Arc::new(Mutex::new(self.known_logs)),
                has_lost_data: Cell::new(false),
                last_unknown: RefCell::default(),
                handshakes: Cell::new(0),
                stopped: self.stopped,
            });
            tokio::task::spawn_local(run_tasks(self.spawned));
            core.run().await;
        });
        // Pending writes may finish. A name server that does not respond is not waited for.
        runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    }
}

async fn run_tasks(mut spawned: UnboundedReceiver<Task>) {
    while let Some(task) = spawned.recv().await {
        tokio::task::spawn_local(task);
    }
}

/// One other site, on the peer thread.
#[derive(Default)]
struct Peer {
    /// Notified when the site was just seen alive, to dial it at once.
    redial: tokio::sync::Notify,
    /// The endpoint of our last direct connection, unless that is the listening one.
    dialled_from: RefCell<Option<quinn::Endpoint>>,
    /// Its connection to us.
    inbound: RefCell<Option<quinn::Connection>>,
    /// The last log message about each direction's connection, to suppress repeats.
    last_logged: [RefCell<String>; 2],
    /// The causes of too long a round trip that were logged.
    logged_causes: [Cell<bool>; LatencyCause::ALL.len()],
    /// When the site was last seen running in a second cluster, split off by a forced quorum.
    second_cluster_seen: Cell<Option<Instant>>,
}

#[derive(Clone, Copy)]
#[repr(usize)]
enum Direction {
    Outbound,
    Inbound,
}

struct PeerCore {
    settings: Settings,
    /// The configured sites, by site ID - 1. Never borrowed across an await.
    sites: watch::Receiver<Vec<SiteConfig>>,
    endpoint: quinn::Endpoint,
    /// The endpoint of relayed connections, and its socket.
    relayed: quinn::Endpoint,
    tunnel: Arc<Tunnel>,
    /// The socket pair with the liveness thread.
    liveness: tokio::net::UnixStream,
    client: Arc<Mutex<Option<quinn::ClientConfig>>>,
    addresses: Arc<Addresses>,
    shared: PeerShared,
    /// Indexed by site ID - 1. This site's own entry is unused.
    peers: Vec<Peer>,
    log: OwnLog,
    known_logs: Arc<Mutex<KnownLogs>>,
    /// Whether another site has reported that this site's log was replaced.
    has_lost_data: Cell<bool>,
    /// The last log message about a caller that is not a peer.
    last_unknown: RefCell<String>,
    /// The number of inbound handshakes in progress.
    handshakes: Cell<usize>,
    stopped: watch::Receiver<bool>,
}

impl PeerCore {
    async fn run(self: Rc<Self>) {
        tokio::task::spawn_local(Rc::clone(&self).accept(true));
        tokio::task::spawn_local(Rc::clone(&self).accept(false));
        tokio::task::spawn_local(Rc::clone(&self).forward_crashes());
        tokio::task::spawn_local(Rc::clone(&self).forward_pings());
        tokio::task::spawn_local(Rc::clone(&self).dial_sites());
        if !self.stopped().await {
            return;
        }
        self.send_goodbye();
        if self.relayed.open_connections() > 0 {
            // Close relayed connections first, as their packets travel over the direct ones.
            self.relayed.close(CloseCode::Draining.wire().into(), b"the site is stopping");
            drop(tokio::time::timeout(GOODBYE_TIMEOUT, self.relayed.wait_idle()).await);
        }
        let others = self.peers.iter().filter_map(|peer| peer.dialled_from.take());
        let endpoints: Vec<_> = others.chain([self.endpoint.clone()]).collect();
        for endpoint in &endpoints {
            endpoint.close(CloseCode::Draining.wire().into(), b"the site is stopping");
        }
        let closed = async {
            for endpoint in &endpoints {
                endpoint.wait_idle().await;
            }
        };
        drop(tokio::time::timeout(GOODBYE_TIMEOUT, closed).await);
    }

    /// Waits for a stop. Returns `true` if it is graceful, or `false` if the handle was dropped.
    async fn stopped(&self) -> bool {
        let mut stopped = self.stopped.clone();
        stopped.wait_for(|stopped| *stopped).await.is_ok()
    }

    fn peer(&self, site: u8) -> &Peer {
        &self.peers[usize::from(site) - 1]
    }

    fn metrics(&self, site: u8) -> Option<&PeerMetrics> {
        self.shared.metrics.peer(site)
    }

    /// Checks a site's log ID. The error holds the code that closes its connection. A new ID is
    /// written to disk on another thread, or heartbeats would wait for the disk.
    async fn check_log(&self, site: u8, log: u64) -> Result<(), (u32, String)> {
        let known = Arc::clone(&self.known_logs);
        let check = move || known.lock().unwrap_or_else(PoisonError::into_inner).check(site, log);
        let result = tokio::task::spawn_blocking(check).await;
        let result = result.map_err(|error| (CloseCode::Internal.wire(), error.to_string()))?;
        result.map_err(|error| {
            let code = match error {
                LogError::Mismatch { .. } => OTHER_LOG,
                LogError::Write { .. } => CloseCode::Internal.wire(),
            };
            (code, error.to_string())
        })?;
        self.reject_forced_out(site)
    }

    /// Handles a close by another site, which may have recorded a different log ID for this one. If
    /// this log is empty, the site has lost its data and must stop. Otherwise it stays, and the
    /// operator finds out which of the two is wrong.
    fn on_closed(&self, site: u8, quic: &quinn::Connection) {
        let Some(quinn::ConnectionError::ApplicationClosed(close)) = quic.close_reason() else {
            return;
        };
        self.stop_if_forced_out(site, &close);
        let is_other_log = close.error_code == quinn::VarInt::from_u32(OTHER_LOG);
        let is_empty = self.log.is_empty.load(Ordering::Acquire);
        if is_other_log && is_empty && !self.has_lost_data.replace(true) {
            (self.log.on_data_lost)(site);
        }
    }

    /// The greeting that a site has to send.
    fn hello_of(&self, site: u8) -> Hello {
        Hello { site, ..self.settings.hello }
    }

    /// Logs a message about a site's link, unless it repeats the last one.
    fn log_once(&self, direction: Direction, site: u8, what: String) {
        let mut last = self.peer(site).last_logged[direction as usize].borrow_mut();
        // Links always end when this site stops, so that is not logged.
        if *last != what && !*self.stopped.borrow() {
            match direction {
                Direction::Outbound => warn!(peer = site, "peer site {site}: {what}"),
                Direction::Inbound => {
                    warn!(peer = site, "peer site {site}: incoming connection: {what}")
                }
            }
            *last = what;
        }
    }

    /// Reads the packets of one stream until it ends.
    async fn read(
        &self,
        from: u8,
        link: u32,
        traffic: Traffic,
        mut recv: RecvStream,
    ) -> Result<(), TooLong> {
        let mut chunks: [Bytes; 32] = std::array::from_fn(|_| Bytes::new());
        let mut packets = Packets::new(traffic.packet_max());
        while let Ok(Some(count)) = recv.read_chunks(&mut chunks).await {
            for chunk in &mut chunks[..count] {
                packets.push(std::mem::take(chunk));
                while let Some(bytes) = packets.next()? {
                    self.deliver(from, link, traffic, bytes).await;
                }
            }
            // Only a packet that spans reads counts as snapshot progress, because small packets
            // on this stream do not show that a chunk is in transit.
            if traffic == Traffic::Snapshots && packets.is_partial() {
                self.shared.cluster_view.route(from).inspect(|it| it.note_snapshot_progress());
            }
        }
        Ok(())
    }

    async fn deliver(&self, from: u8, link: u32, traffic: Traffic, bytes: Bytes) {
        if let Some(metrics) = self.metrics(from) {
            metrics.packets_received.add(1);
            metrics.bytes_received.add(bytes.len() as u64);
        }
        let arrival = match traffic {
            Traffic::Urgent | Traffic::Bulk | Traffic::Snapshots => {
                // Drop the packet if the worker's queue is full. Raft resends it, whereas waiting
                // would stop the reading and make the peer look dead.
                if self.shared.exchange.push_packet(Packet { from, bytes }).is_err()
                    && let Some(metrics) = self.metrics(from)
                {
                    metrics.dropped_received.add(1);
                }
                return;
            }
            Traffic::Relay => return self.tunnel.receive(from, bytes),
            Traffic::Forwards => Arrival::Forwards { from, link, packet: bytes },
            Traffic::Responses => Arrival::Responses { from, packet: bytes },
        };
        self.push_arrival(arrival).await;
    }

    /// Waits for queue capacity, so that the sender slows down and no request is dropped.
    async fn push_arrival(&self, mut arrival: Arrival) {
        while let Err(back) = self.shared.peer_inbox.push(arrival) {
            arrival = back;
            tokio::time::sleep(INBOX_FULL_PAUSE).await;
        }
    }
}
