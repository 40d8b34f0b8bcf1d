//! Links between the sites. One thread has a QUIC endpoint, server and client at once. Another has
//! a TCP listener on the same port, which only tells whether this process lives.
//!
//! Each site dials every other one and sends its own traffic on that connection. So a pair has two
//! connections and no tie to break. Every link has its own tasks and bounded queues, so that a slow
//! link holds no other up.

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
pub use logs::{OwnLog, met};
use packets::{Packets, TooLong};
use tunnel::Tunnel;

/// How long a stopping site waits until the others have heard its goodbye.
const GOODBYE_MAX: Duration = Duration::from_millis(200);
/// How long it waits for blocking calls.
const BLOCKED_MAX: Duration = Duration::from_secs(1);
const FULL_PAUSE: Duration = Duration::from_millis(1);

/// Closes the connection of a site with another log. Only peer links use this code.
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
    /// For direct and for relayed connections.
    endpoints: [quinn::Endpoint; 2],
    client: Arc<Mutex<Option<quinn::ClientConfig>>>,
    sites: watch::Sender<Vec<SiteConfig>>,
    shared: PeerShared,
    stop: watch::Sender<bool>,
    tasks: UnboundedSender<Task>,
    /// Of the links and of the liveness connections.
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
        let found = Arc::new(Found::new(&config.sites));
        let liveness = Liveness {
            listen: address,
            sites: Arc::clone(&found),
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
        let start = Start {
            spawned,
            settings: Settings::new(config, log.id),
            sites: configured,
            log,
            known,
            socket,
            liveness,
            endpoint: peer_endpoint(keys),
            server,
            found,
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

    /// New connections use these settings.
    pub fn replace(&self, tls: Option<PeerTls>) {
        let (server, client) = tls.map(|tls| (tls.server, tls.client)).unzip();
        self.endpoints.iter().for_each(|endpoint| endpoint.set_server_config(server.clone()));
        *self.client.lock().unwrap_or_else(PoisonError::into_inner) = client;
    }

    /// Says goodbye to the other sites and ends the threads. Without a goodbye the end looks like a
    /// death, as it should.
    pub fn stop(&self) {
        self.stop.send_replace(true);
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        for thread in threads.drain(..) {
            // The thread has ended: a panic ends the process.
            drop(thread.join());
        }
    }

    /// Ends the threads as the death of the process would.
    #[cfg(test)]
    pub fn kill(self) {
        drop(self.stop);
        for thread in self.threads.into_inner().unwrap() {
            thread.join().unwrap();
        }
    }
}

/// Where each site was dialled last, by number - 1; `None`: its name was never found. The liveness
/// thread uses this, because it must not wait for a name server.
struct Found(Mutex<Vec<Option<SocketAddr>>>);

impl Found {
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

    fn of(&self, at: usize) -> Option<SocketAddr> {
        self.lock().get(at).copied().flatten()
    }

    fn is_known(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.lock().iter().flatten().any(|found| found.ip().to_canonical() == address)
    }

    fn set(&self, at: usize, address: SocketAddr) {
        if let Some(found) = self.lock().get_mut(at) {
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
            // `check` bounds it far below.
            election_us: config.timing().election_us() as u32,
            log,
        };
        let round_trip_max_us = config.timing().round_trip_max_us();
        Self { hello, round_trip_max_us, udp_buffer_kib: config.gateway.udp_buffer_kib }
    }
}

struct Start {
    spawned: UnboundedReceiver<Task>,
    settings: Settings,
    sites: watch::Receiver<Vec<SiteConfig>>,
    log: OwnLog,
    known: KnownLogs,
    socket: UdpSocket,
    liveness: UnixStream,
    endpoint: quinn::EndpointConfig,
    server: Option<quinn::ServerConfig>,
    client: Arc<Mutex<Option<quinn::ClientConfig>>>,
    found: Arc<Found>,
    shared: PeerShared,
    stopped: watch::Receiver<bool>,
}

impl Start {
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
            let core = Rc::new(Core {
                peers: (0..SITES_MAX).map(|_| Peer::default()).collect(),
                sites: self.sites,
                settings: self.settings,
                endpoint,
                relayed,
                tunnel,
                liveness,
                client: self.client,
                found: self.found,
                shared: self.shared,
                log: self.log,
                known: Arc::new(Mutex::new(self.known)),
                is_disowned: Cell::new(false),
                stranger: RefCell::default(),
                handshakes: Cell::new(0),
                stopped: self.stopped,
            });
            tokio::task::spawn_local(run_tasks(self.spawned));
            core.run().await;
        });
        // Pending writes may finish. A name server that does not answer is not waited for.
        runtime.shutdown_timeout(BLOCKED_MAX);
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
    /// The last message about our connection and about its own, so that each is told once.
    said: [RefCell<String>; 2],
    /// The causes of too long a round trip that were logged.
    said_far: [Cell<bool>; LatencyCause::ALL.len()],
    /// When it last showed that it runs on the other side of a forced quorum.
    rival_seen: Cell<Option<Instant>>,
}

#[derive(Clone, Copy)]
#[repr(usize)]
enum Whose {
    Ours,
    Theirs,
}

struct Core {
    settings: Settings,
    /// By site - 1, as last reloaded. Never borrowed across an await.
    sites: watch::Receiver<Vec<SiteConfig>>,
    endpoint: quinn::Endpoint,
    /// The endpoint of relayed connections, and its socket.
    relayed: quinn::Endpoint,
    tunnel: Arc<Tunnel>,
    /// The socket pair with the liveness thread.
    liveness: tokio::net::UnixStream,
    client: Arc<Mutex<Option<quinn::ClientConfig>>>,
    found: Arc<Found>,
    shared: PeerShared,
    /// By site - 1; this site's own entry stays idle.
    peers: Vec<Peer>,
    log: OwnLog,
    known: Arc<Mutex<KnownLogs>>,
    /// Another site has reported that this site's log was replaced.
    is_disowned: Cell<bool>,
    /// The last message about a caller that is no other site.
    stranger: RefCell<String>,
    /// Connections of others that are not accepted yet.
    handshakes: Cell<usize>,
    stopped: watch::Receiver<bool>,
}

impl Core {
    async fn run(self: Rc<Self>) {
        tokio::task::spawn_local(Rc::clone(&self).accept(true));
        tokio::task::spawn_local(Rc::clone(&self).accept(false));
        tokio::task::spawn_local(Rc::clone(&self).heed_ends());
        tokio::task::spawn_local(Rc::clone(&self).forward_pings());
        tokio::task::spawn_local(Rc::clone(&self).dial_sites());
        if !self.stopped().await {
            return;
        }
        self.say_goodbye();
        if self.relayed.open_connections() > 0 {
            // Their goodbye needs the direct connections.
            self.relayed.close(CloseCode::Draining.wire().into(), b"the site is stopping");
            drop(tokio::time::timeout(GOODBYE_MAX, self.relayed.wait_idle()).await);
        }
        let others = self.peers.iter().filter_map(|peer| peer.dialled_from.take());
        let endpoints: Vec<_> = others.chain([self.endpoint.clone()]).collect();
        for endpoint in &endpoints {
            endpoint.close(CloseCode::Draining.wire().into(), b"the site is stopping");
        }
        let heard = async {
            for endpoint in &endpoints {
                endpoint.wait_idle().await;
            }
        };
        drop(tokio::time::timeout(GOODBYE_MAX, heard).await);
    }

    /// `true`: the site stops in order. `false`: the handle was dropped.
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

    /// Checks a site's log. The error holds the code that closes its connection. A first meeting is
    /// written to disk on another thread, or heartbeats would wait for the disk.
    async fn meet(&self, site: u8, log: u64) -> Result<(), (u32, String)> {
        let known = Arc::clone(&self.known);
        let meet = move || known.lock().unwrap_or_else(PoisonError::into_inner).meet(site, log);
        let met = tokio::task::spawn_blocking(meet).await;
        let met = met.map_err(|error| (CloseCode::Internal.wire(), error.to_string()))?;
        met.map_err(|error| {
            let code = match error {
                LogError::Other { .. } => OTHER_LOG,
                LogError::Write { .. } => CloseCode::Internal.wire(),
            };
            (code, error.to_string())
        })?;
        self.reject_forced_out(site)
    }

    /// Another site has closed a connection, perhaps because it knows another log of this site. If
    /// this log is empty, the site has lost its past and must stop. Otherwise it stays, and the
    /// operator finds out which of the two is wrong.
    fn was_closed(&self, site: u8, quic: &quinn::Connection) {
        let Some(quinn::ConnectionError::ApplicationClosed(close)) = quic.close_reason() else {
            return;
        };
        self.heed_forced_out(site, &close);
        let disowned = close.error_code == quinn::VarInt::from_u32(OTHER_LOG);
        let is_empty = self.log.is_empty.load(Ordering::Acquire);
        if disowned && is_empty && !self.is_disowned.replace(true) {
            (self.log.disowned)(site);
        }
    }

    /// The greeting that a site has to send.
    fn hello_of(&self, site: u8) -> Hello {
        Hello { site, ..self.settings.hello }
    }

    /// Logs a message about a site's link, unless it repeats the last one.
    fn say(&self, whose: Whose, site: u8, what: String) {
        let mut said = self.peer(site).said[whose as usize].borrow_mut();
        // Links always end when this site stops, so that is not logged.
        if *said != what && !*self.stopped.borrow() {
            match whose {
                Whose::Ours => warn!(peer = site, "peer site {site}: {what}"),
                Whose::Theirs => {
                    warn!(peer = site, "peer site {site}: incoming connection: {what}")
                }
            }
            *said = what;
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
            // Small packets are no progress: earlier versions send periodic ones on this stream.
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
                // Consensus repeats lost messages, and a worker that is behind must not make its
                // peers look dead.
                if self.shared.exchange.push_packet(Packet { from, bytes }).is_err()
                    && let Some(metrics) = self.metrics(from)
                {
                    metrics.dropped_received.add(1);
                }
                return;
            }
            Traffic::Relay => return self.tunnel.receive(from, bytes),
            Traffic::Forwards => Arrival::Forwards { from, link, packet: bytes },
            Traffic::Answers => Arrival::Answers { from, packet: bytes },
        };
        self.push_arrival(arrival).await;
    }

    /// Waits for room: requests are not dropped, their sender is slowed down.
    async fn push_arrival(&self, mut arrival: Arrival) {
        while let Err(back) = self.shared.peer_inbox.push(arrival) {
            arrival = back;
            tokio::time::sleep(FULL_PAUSE).await;
        }
    }
}
