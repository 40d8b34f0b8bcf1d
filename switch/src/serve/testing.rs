//! In-process sites for testing peer connections and forwarding. They have real loopback sockets
//! and certificates from `init`, but no worker.

use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use storage::Notify;

use super::control::NodeControl;
use super::net::Net;
use crate::cluster::peer::{OwnLog, PeerShared, Peers};
use crate::config::Config;
use crate::merchants::directory::Directory;
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::Exchange;
use crate::queues::inbox::Inbox;
use crate::queues::peer_inbox::PeerInbox;
use crate::secret::Kek;
use crate::tls::{EndpointKeys, PeerTls};
use crate::worker::Shared;

pub use crate::init::testing::{Cluster, eventually, eventually_async};

/// A site without a worker.
pub struct Node {
    /// Its peer thread.
    pub peers: Peers,
    /// The state that its threads share.
    pub shared: PeerShared,
    /// The signal that would wake its network thread.
    pub net_wake: Arc<tokio::sync::Notify>,
}

impl Node {
    /// Starts a site's shared state and peer thread.
    pub fn start(config: &Config) -> Self {
        let net_wake = Arc::new(tokio::sync::Notify::new());
        let shared = Self::shared_with_wake(config, &net_wake);
        Self { peers: Self::peers(config, &shared), shared, net_wake }
    }

    /// Creates a site's shared state, without a peer thread.
    pub fn shared(config: &Config) -> PeerShared {
        Self::shared_with_wake(config, &Arc::new(tokio::sync::Notify::new()))
    }

    fn shared_with_wake(config: &Config, net_wake: &Arc<tokio::sync::Notify>) -> PeerShared {
        let exchange = Exchange::new(64, Notify::new().unwrap(), Arc::clone(net_wake));
        let sites = config.sites.len() as u8;
        PeerShared {
            cluster_view: Arc::new(ClusterView::new(config.site as u8, sites, config.shards)),
            exchange: Arc::new(exchange),
            peer_inbox: Arc::new(PeerInbox::new(Arc::clone(net_wake))),
            metrics: Arc::new(Metrics::new(config)),
        }
    }

    /// Starts a peer thread over `shared`.
    pub fn peers(config: &Config, shared: &PeerShared) -> Peers {
        let keys = EndpointKeys::load_or_create(&config.data_dir).unwrap();
        let tls = PeerTls::load(&config.gateway, &keys).unwrap().usable();
        let log = Self::log(config, Box::new(|_| panic!("a site is disowned")));
        Peers::start(config, &keys, tls, shared.clone(), log).unwrap()
    }

    /// The identity of a site's log, which is the same at every start.
    pub fn log(config: &Config, disowned: Box<dyn Fn(u8) + Send>) -> OwnLog {
        let forced_out = Box::new(|_| panic!("a site is forced out"));
        OwnLog {
            id: u64::from(config.site),
            is_empty: Arc::default(),
            on_data_lost: disowned,
            on_forced_out: forced_out,
        }
    }

    /// Whether this site's connection to `site` is up.
    pub fn is_up(&self, site: u8) -> bool {
        self.shared.cluster_view.route(site).unwrap().is_up()
    }

    /// Waits until this site is connected to all others.
    pub fn wait_connected(&self) {
        for site in self.shared.cluster_view.others() {
            eventually("the link comes up", || self.is_up(site));
        }
    }
}

/// Builds the network thread's components over `shared`, without merchants or channels.
pub fn net(
    config: &Config,
    shared: &PeerShared,
    outstanding_max: usize,
    peer_inbox: Option<Arc<PeerInbox>>,
) -> Net {
    let mut config = config.clone();
    config.worker.outstanding_max = outstanding_max as u32;
    // One connection may carry all outstanding requests.
    config.gateway.in_flight_max = config.gateway.in_flight_max.max(outstanding_max as u32);
    // Long timeouts keep a stalled test machine from failing the test.
    config.worker.queue_delay_max_ms = 60_000;
    config.engine.sync_wait_ms = 60_000;
    let control = Arc::new(control(&config, shared));
    let kek = Arc::new(Kek::load(&config.keys.kek).unwrap());
    let directory = Directory::new(kek, 300_000);
    let links = |_: &Rc<Inbox>| Ok::<_, ()>(Vec::new());
    Net::new(Rc::new(config), &control, directory, peer_inbox, links).unwrap()
}

/// The operators' interface of a site that has no worker.
pub fn control(config: &Config, shared: &PeerShared) -> NodeControl {
    let of_worker = Arc::new(Shared {
        exchange: Arc::clone(&shared.exchange),
        metrics: Arc::clone(&shared.metrics),
        cluster_view: Arc::clone(&shared.cluster_view),
        leave: AtomicBool::new(false),
        stop: AtomicBool::new(false),
        storage_full: AtomicBool::new(false),
        log_is_empty: Arc::default(),
        report: Mutex::default(),
    });
    let kek = Arc::new(Kek::load(&config.keys.kek).unwrap());
    NodeControl::new(config, &kek, of_worker, Instant::now())
}
