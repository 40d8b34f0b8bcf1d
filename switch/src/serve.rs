//! Runs a site (`payswitch serve`): sets up its sockets, files, threads and clocks.
//!
//! The main thread starts the others in order, waits for a signal or a failure, and stops them in
//! the reverse order. docs/internals/architecture.md lists the threads and their ports.

mod awake;
pub(crate) mod backup;
mod bootstrap;
mod callbacks;
mod certificates;
mod control;
mod damaged_checkpoints;
mod dispatch;
pub(crate) mod empty_volume;
pub(crate) mod forced_out;
mod log_rollback;
mod net;
mod reload;
mod risk;
mod store;
mod supervisor;
#[cfg(test)]
pub(crate) mod testing;

use std::net::UdpSocket;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use history::History;
use storage::{Notify, Recovery};
use tracing::{info, warn};

use crate::admin::server::{AdminKeys, AdminServer};
use crate::bills;
use crate::bookkeeper::{Bookkeeper, View};
use crate::cluster::peer::{OwnLog, PeerShared, Peers};
use crate::config::Config;
use crate::engine::Input;
pub use crate::failure::ServeError;
use crate::failure::environment;
use crate::gateway::{DRAIN_GRACE_MAX, GatewayServer};
use crate::http::HttpServer;
use crate::link::iso8583::{CardLink, check_traces};
use crate::link::links::{AnyLink, Links};
use crate::link::native::NativeLink;
use crate::link::provider::ProviderLink;
use crate::merchants::directory::Directory;
use crate::metrics::Metrics;
use crate::queues::cluster_view::ClusterView;
use crate::queues::exchange::{Exchange, Item};
use crate::queues::inbox::Inbox;
use crate::queues::peer_inbox::PeerInbox;
use crate::secret::Kek;
use crate::signals::Signals;
use crate::tls::{self, ApiServerTls, CheckedTls, EndpointKeys, PeerTls, SiteTls};
use crate::udp::{bind_udp, warn_if_clamped};
pub use crate::worker::LogMismatch;
use crate::worker::{Recovering, Report, Shared, Worker, WorkerError, WorkerSettings};
pub use certificates::check_keys;
use control::{NodeControl, NotReadyReason};
use net::Net;
use reload::Reload;

/// How long a starting site delays its readiness for a channel that does not respond.
const CHANNEL_WAIT_MAX: Duration = Duration::from_millis(500);

/// How long a stopping site tries to hand its shards to other sites.
const TRANSFER_MAX: Duration = Duration::from_secs(3);
/// How long a stopping site waits for providers' responses.
const FORWARDING_MAX: Duration = Duration::from_secs(35);

/// How long a stopping site waits for its log to be sealed. A hung disk must not block the exit.
const SEAL_MAX: Duration = Duration::from_secs(6);

enum Event {
    WorkerEnded(Result<(), WorkerError>),
    NetEnded(ServeError),
    /// The given site has seen this one with a different log, so our disk was wiped or replaced.
    LogReplaced(u8),
    /// Another site says that a forced quorum has removed this one.
    ForcedOut(u8),
    Drained,
}

/// Runs the site until a signal stops it, or until the log fails.
///
/// # Errors
/// [`ServeError`], with one line that says what to do.
pub fn serve(config: Config, signals: Signals) -> Result<(), ServeError> {
    let started = Instant::now();
    crate::open_files::raise(config.site_connections());
    let config_error = |error: &dyn std::fmt::Display| ServeError::Config(error.to_string());
    if !config.this_site().witness {
        check_traces(&config).map_err(|error| config_error(&error))?;
    }
    empty_volume::check(&config)?;
    storage::disk::make_dir(&config.data_dir)
        .map_err(|error| environment(&config.data_dir, &error))?;
    log_rollback::check(&config.data_dir, config.site)?;
    forced_out::check(&config.data_dir)?;
    let known_sites = crate::cluster::peer::known_peers(&config)?;
    let keys = EndpointKeys::load_or_create(&config.data_dir)
        .map_err(|error| ServeError::Environment(error.to_string()))?;
    let mut tls = SiteTls::read(&config, &keys).map_err(|error| config_error(&error))?;
    let certificates = tls.certificates();
    let kek = Kek::load(&config.keys.kek).map_err(|error| config_error(&error)).map(Arc::new)?;
    let admin_tls = AdminKeys::new(&tls.admin);
    let bootstrap = bootstrap::load(&config, &kek).map_err(ServeError::Config)?;
    let socket = bind_udp("gateway.listen", config.gateway.listen, config.gateway.udp_buffer_kib)?;
    warn_if_clamped(&socket, config.gateway.udp_buffer_kib)
        .map_err(|error| ServeError::Environment(error.to_string()))?;

    let (events, inbox) = mpsc::channel();
    let notify = Notify::new().map_err(|error| ServeError::Environment(error.to_string()))?;
    let net_wake = Arc::new(tokio::sync::Notify::new());
    let batches = config.worker.inbox_batches as usize;
    let exchange = Arc::new(Exchange::new(batches, notify.clone(), Arc::clone(&net_wake)));
    let metrics = Arc::new(Metrics::new(&config));
    let books = View::of(&config, &metrics).map_err(|error| config_error(&error))?;
    let shared = Arc::new(Shared {
        exchange: Arc::clone(&exchange),
        cluster_view: Arc::new(ClusterView::new(
            config.site as u8,
            config.sites.len() as u8,
            config.shards,
        )),
        metrics: Arc::clone(&metrics),
        leave: AtomicBool::new(false),
        stop: AtomicBool::new(false),
        storage_full: AtomicBool::new(false),
        log_is_empty: Arc::default(),
        report: Mutex::new(Report::default()),
    });
    let weak = Arc::downgrade(&shared);
    let settings = move || weak.upgrade()?.report.lock().ok()?.settings.clone();
    bills::watch::start(bills::folder(&config.data_dir), &metrics, settings)
        .map_err(|error| ServeError::Environment(error.to_string()))?;

    info!("site {} is starting and reading its log in {}", config.site, config.data_dir.display());
    let (mut worker, recovery, history) = recover(&config, known_sites, notify, &shared)?;
    if let Some(view) = &books {
        worker.feed_books(Arc::clone(view.queue()));
    }
    report_recovery(&recovery, started);
    let backup = backup::RowReader::start(&config, &history, &metrics)
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?;
    let bookkeeper = Bookkeeper::start(&config, books.as_ref(), history)
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?;
    crate::retention::start(&config, &metrics)
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?;

    let sites = tls.sites.take().and_then(CheckedTls::usable);
    let peering =
        Peering::start(&config, &keys, sites, &shared, &net_wake, &recovery, events.clone())?;
    match forced_out::wait_for_members(worker.members(), &shared.cluster_view, &inbox) {
        Some(Event::ForcedOut(by)) => return Err(forced_out::record(&config.data_dir, by)),
        Some(Event::LogReplaced(by)) => return Err(log_replaced(config.site, by)),
        // No other thread reports anything yet.
        _ => {}
    }
    let peers = peering.as_ref().filter(|_| !config.worker.peer_thread).map(|it| &*it.peers);
    spawn_worker(worker, peers, events.clone())?;
    let mut control = NodeControl::new(&config, &kek, Arc::clone(&shared), started);
    (control.books, control.backup) = (books, Some(backup));
    let control = Arc::new(control);
    control.certificates.replace(certificates);
    reload::log_rejected(&control.certificates);
    let role = match (config.this_site().witness, control.certificates.gateway_problem()) {
        (true, _) => "is a witness".to_owned(),
        (false, None) => format!("serves gateways on {}", config.gateway.listen),
        (false, Some(_)) => "serves no gateways".to_owned(),
    };
    spawn_net(
        &config,
        tls,
        keys,
        socket,
        Arc::clone(&kek),
        bootstrap,
        net_wake,
        &control,
        admin_tls.clone(),
        peering.clone(),
        signals,
        events,
    )?;
    let admin = AdminServer::start(
        &config,
        admin_tls,
        Arc::clone(&control) as Arc<dyn crate::admin::control::Control>,
        Arc::clone(&kek),
    )
    .map_err(|error| ServeError::Environment(error.to_string()))?;
    let (site, version) = (config.site, env!("CARGO_PKG_VERSION"));
    info!(site, version, "payswitch site {site} {role}, admin on {}", config.admin.listen);
    if let Err(error) = supervisor::notify_started() {
        warn!("cannot notify systemd that the site has started: {error}");
    }
    let outcome = wait_for_end(&config, &inbox, &shared);
    drop(admin);
    // If the worker failed, we skip the graceful close, so that the other sites fail over.
    if let (Ok(()), Some(peering)) = (&outcome, &peering) {
        peering.peers.stop();
    }
    if let (Ok(()), Some(bookkeeper)) = (&outcome, bookkeeper) {
        supervisor::extend_watchdog();
        bookkeeper.stop();
    }
    outcome
}

/// The connections to other sites. A single-site deployment has none.
#[derive(Clone)]
struct Peering {
    peers: Arc<Peers>,
    peer_inbox: Arc<PeerInbox>,
}

impl Peering {
    fn start(
        config: &Config,
        keys: &EndpointKeys,
        tls: Option<PeerTls>,
        shared: &Shared,
        net_wake: &Arc<tokio::sync::Notify>,
        recovery: &Recovery,
        events: mpsc::Sender<Event>,
    ) -> Result<Option<Self>, ServeError> {
        if config.sites.len() < 2 {
            return Ok(None);
        }
        let peer_inbox = Arc::new(PeerInbox::new(Arc::clone(net_wake)));
        let is_empty = Arc::clone(&shared.log_is_empty);
        let shared = PeerShared {
            cluster_view: Arc::clone(&shared.cluster_view),
            exchange: Arc::clone(&shared.exchange),
            peer_inbox: Arc::clone(&peer_inbox),
            metrics: Arc::clone(&shared.metrics),
        };
        let stop = events.clone();
        let log = OwnLog {
            id: recovery.log,
            is_empty,
            // If the receiver is gone, the site is stopping anyway.
            on_data_lost: Box::new(move |by| drop(events.send(Event::LogReplaced(by)))),
            on_forced_out: Box::new(move |by| drop(stop.send(Event::ForcedOut(by)))),
        };
        let peers = Peers::start(config, keys, tls, shared, log)?;
        Ok(Some(Self { peers: Arc::new(peers), peer_inbox }))
    }
}

/// Waits for the drain to finish or for a failure.
fn wait_for_end(
    config: &Config,
    inbox: &mpsc::Receiver<Event>,
    shared: &Shared,
) -> Result<(), ServeError> {
    let mut timeout = Duration::MAX;
    loop {
        match inbox.recv_timeout(timeout) {
            Err(mpsc::RecvTimeoutError::Timeout) => {
                let seconds = timeout.as_secs();
                return Err(ServeError::Log(format!(
                    "stopped without closing the log cleanly, because the disk stalled for \
                     {seconds} s; every acknowledged change was already written"
                )));
            }
            Ok(Event::Drained) => {
                timeout = SEAL_MAX;
                shared.stop.store(true, Ordering::Release);
                shared.exchange.wake();
            }
            Ok(Event::WorkerEnded(Ok(()))) => return Ok(()),
            Ok(Event::WorkerEnded(Err(error @ WorkerError::LostBlocks { .. }))) => {
                return Err(log_rollback::record(&config.data_dir, &error));
            }
            Ok(Event::WorkerEnded(Err(error))) => {
                return Err(ServeError::Worker(error.to_string()));
            }
            Ok(Event::NetEnded(error)) => return Err(error),
            Ok(Event::LogReplaced(by)) => return Err(log_replaced(config.site, by)),
            Ok(Event::ForcedOut(by)) => return Err(forced_out::record(&config.data_dir, by)),
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                return Err(ServeError::Log("a thread of the site panicked".into()));
            }
        }
    }
}

/// Returns the error for an empty log, when site `by` has seen this site with a different one.
fn log_replaced(site: u16, by: u8) -> ServeError {
    ServeError::Damaged(format!(
        "site {by} has seen site {site} with a different log, and the current log is empty: the \
         disk was wiped or replaced, so its votes and blocks are lost. The site must not rejoin \
         under this ID. If it is still a member, run `payswitch admin member remove {site}` at a \
         running site; then add this one under a new ID with `member add` \
         (docs/operate/sites.md#replace-a-site)"
    ))
}

/// Starts the worker on the thread of `peers`, or on its own.
fn spawn_worker(
    worker: Worker,
    peers: Option<&Peers>,
    events: mpsc::Sender<Event>,
) -> Result<(), ServeError> {
    let report = move |ended| drop(events.send(Event::WorkerEnded(ended)));
    if let Some(peers) = peers {
        peers.spawn(async move { report(worker.run_as_task().await) });
        return Ok(());
    }
    thread::Builder::new()
        .name("worker-0".into())
        .spawn(move || report(worker.run()))
        .map(drop)
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))
}

fn recover(
    config: &Config,
    known_sites: u64,
    notify: Notify,
    shared: &Arc<Shared>,
) -> Result<(Worker, Recovery, Arc<dyn History>), ServeError> {
    let (log_config, settings) = (config.worker_log(), WorkerSettings::of(config));
    let locked = match storage::LockedLog::lock(&log_config, notify) {
        Ok(locked) => locked,
        Err(error) => return Err(log_error(&error)),
    };
    let started = Instant::now();
    let opening = store::start_opening(config);
    let recovering = Recovering::new(&settings, locked.checkpoints().as_ref());
    let recovering = recovering.map_err(|error| ServeError::Damaged(error.to_string()));
    let mut recovering = recovering?.with_known_sites(known_sites);
    if let (shards @ 1.., payments) = recovering.restored() {
        info!(
            shards,
            payments,
            "checkpoints: {shards} shards with {payments} payments restored in {} ms",
            started.elapsed().as_millis()
        );
    }
    let opened = locked.open_checked(&mut recovering);
    let (log, recovery) = opened.map_err(|error| log_error(&error))?;
    // The history is opened only now, so that a start that the log rejects writes nothing.
    let history = store::open(opening, config, &recovering, &shared.metrics)?;
    empty_volume::revoke_permit(config)?;
    damaged_checkpoints::start(log.checkpoints(), &shared.metrics)
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?;
    shared.log_is_empty.store(recovery.frames == 0, Ordering::Release);
    await_spares(&log);
    Worker::new(recovering, log, &history, Arc::clone(shared), settings)
        .map(|worker| (worker, recovery, history))
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))
}

/// Waits for spare log segments, because filling them at full speed would stall the first payments.
/// The wait is bounded: a full or slow disk must not keep the site down.
fn await_spares(log: &storage::Log) {
    let until = Instant::now() + Duration::from_secs(5);
    let is_filling = || log.stats().disk.spares < 2 && log.space() == storage::Space::Ok;
    while is_filling() && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn log_error(error: &storage::LogError) -> ServeError {
    match error {
        storage::LogError::Damage(_)
        | storage::LogError::Replay { .. }
        | storage::LogError::Rejected(_) => ServeError::Damaged(error.to_string()),
        _ => ServeError::Log(error.to_string()),
    }
}

fn report_recovery(recovery: &Recovery, started: Instant) {
    let Recovery { frames, batches, disk, .. } = recovery;
    match &recovery.torn_tail {
        Some(cut) => info!(
            "log: a torn tail of {} bytes in {} at offset {} was truncated (an interrupted write, \
             never acknowledged)",
            cut.bytes,
            cut.file.display(),
            cut.offset
        ),
        None => info!("log: no interrupted write found"),
    }
    let ms = started.elapsed().as_millis();
    info!(frames, batches, "log: {frames} frames read, ready {ms} ms after the start");
    if let Some(fallback) = disk.fallback {
        info!("log: {fallback}");
    }
}

#[expect(clippy::too_many_arguments, reason = "the parts of one node, handed over once")]
fn spawn_net(
    config: &Config,
    mut tls: SiteTls,
    keys: EndpointKeys,
    socket: UdpSocket,
    kek: Arc<Kek>,
    bootstrap: bootstrap::Bootstrap,
    net_wake: Arc<tokio::sync::Notify>,
    control: &Arc<NodeControl>,
    admin_tls: AdminKeys,
    peering: Option<Peering>,
    signals: Signals,
    events: mpsc::Sender<Event>,
) -> Result<(), ServeError> {
    let config = config.clone();
    let control = Arc::clone(control);
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = match runtime {
            Ok(runtime) => runtime,
            Err(error) => {
                drop(events.send(Event::NetEnded(ServeError::Environment(error.to_string()))));
                return;
            }
        };
        let local = tokio::task::LocalSet::new();
        let served = local.block_on(&runtime, async {
            let endpoint = quinn::Endpoint::new(
                tls::gateway_endpoint(&config.gateway, &keys),
                tls.gateways.take().and_then(CheckedTls::usable),
                socket,
                Arc::new(quinn::TokioRuntime),
            )
            .map_err(|error| ServeError::Environment(error.to_string()))?;
            let tls = (keys, admin_tls, tls);
            net_main(
                config, endpoint, tls, kek, bootstrap, net_wake, control, peering, signals, &events,
            )
            .await
        });
        if let Err(error) = served {
            drop(events.send(Event::NetEnded(error)));
        }
    };
    thread::Builder::new()
        .name("net".into())
        .spawn(run)
        .map(drop)
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))
}

#[expect(clippy::too_many_arguments, reason = "the parts of one node, handed over once")]
async fn net_main(
    config: Config,
    endpoint: quinn::Endpoint,
    (keys, admin, tls): (EndpointKeys, AdminKeys, SiteTls),
    kek: Arc<Kek>,
    bootstrap: bootstrap::Bootstrap,
    net_wake: Arc<tokio::sync::Notify>,
    control: Arc<NodeControl>,
    peering: Option<Peering>,
    signals: Signals,
    events: &mpsc::Sender<Event>,
) -> Result<(), ServeError> {
    signals.serve();
    let directory = Directory::new(Arc::clone(&kek), config.gateway.timestamp_window_s * 1000);
    let http = start_http(&config, tls.api_server, &control)?;
    if let Some(http) = &http {
        control.http_metrics.get_or_init(|| http.metrics());
    }
    let config = Rc::new(config);
    let peer_inbox = peering.as_ref().map(|peering| Arc::clone(&peering.peer_inbox));
    let net = Net::new(Rc::clone(&config), &control, directory, peer_inbox, |inbox| {
        // The engines need the routes before any channel is up.
        inbox.push_for_all(Item::Input(Input::Routes(Arc::new(config.routing()))));
        let clients = tls.channels.into_iter().map(CheckedTls::usable).collect();
        start_links(&config, clients, inbox, control.metrics(), control.cluster_view(), &kek)
    })?;
    control
        .wallets
        .get_or_init(|| control::providers::Wallets::new(&config, &net.links, control.metrics()));
    let store = control.metrics().stored_keys.subscribe();
    tokio::task::spawn_local(crate::bills::stored_keys::mark(config.data_dir.clone(), store));
    control.use_links(&net.links);
    net.start(net_wake);
    let (clocks, readiness) = (Rc::clone(&net.server.clocks), Arc::clone(&control));
    tokio::task::spawn_local(async move {
        clocks.watch(|reason| readiness.set_not_ready(NotReadyReason::Clocks, reason)).await;
    });
    let (server, inbox) = (Rc::clone(&net.server), &net.server.inbox);
    bootstrap.start(inbox, &server.merchants, &control);
    let callbacks = callbacks::start(&server.config, tls.callbacks, &net)?;
    let links = Rc::clone(&net.links);
    tokio::task::spawn_local(control::run_commands(Rc::clone(inbox), links, Arc::clone(&control)));
    let (rate, metrics) = (config.worker.awake_from_rate, Arc::clone(control.metrics()));
    tokio::task::spawn_local(awake::keep(awake::DEVICE.as_ref(), rate, metrics));
    let reload = Reload {
        config,
        keys,
        endpoint: endpoint.clone(),
        admin,
        control: Arc::clone(&control),
        merchants: Rc::clone(&server.merchants),
        inbox: Rc::clone(inbox),
        links: Rc::clone(&net.links),
        metrics: Arc::clone(control.metrics()),
        peers: peering.map(|peering| peering.peers),
        http: http.clone(),
        callbacks: callbacks.clone(),
        risk: risk::start(&control)
            .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?,
    };
    reload.start(signals.clone());
    control::unclaimed::start(&control)
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?;
    tokio::task::spawn_local(Rc::clone(&server).run_sweeper());
    tokio::task::spawn_local(Rc::clone(&server).run(endpoint.clone()));
    tokio::task::spawn_local(await_channels(Rc::clone(&net.links), Arc::clone(&control)));
    tokio::task::spawn_local(supervisor::report(Arc::clone(&control)));
    signals.stop().await;
    if let Some(callbacks) = &callbacks {
        callbacks.stop();
    }
    // HTTP requests must finish while the site still serves.
    if let Some(http) = &http {
        http.drain().await;
    }
    drain(&server, &net.links, &control).await;
    drop(events.send(Event::Drained));
    // The thread stays alive to send the responses of the last commits.
    std::future::pending::<()>().await;
    Ok(())
}

/// Starts the HTTP API server, if the site runs one. It is a gateway on its own thread.
fn start_http(
    config: &Config,
    tls: Option<ApiServerTls>,
    control: &Arc<NodeControl>,
) -> Result<Option<Rc<HttpServer>>, ServeError> {
    let start = |(settings, tls)| {
        let control = Arc::clone(control);
        HttpServer::start(settings, tls, move || control.has_started())
    };
    let server = config.api_server().zip(tls).map(start).transpose();
    server.map(|server| server.map(Rc::new)).map_err(|error| match error.is_configuration() {
        true => ServeError::Config(error.to_string()),
        false => ServeError::Environment(error.to_string()),
    })
}

/// Starts each channel's link to its provider. A witness has none.
fn start_links(
    config: &Config,
    clients: Vec<Option<quinn::ClientConfig>>,
    inbox: &Rc<Inbox>,
    metrics: &Arc<Metrics>,
    cluster_view: &Arc<ClusterView>,
    kek: &Arc<Kek>,
) -> Result<Vec<AnyLink>, ServeError> {
    let (mut links, mut clients) = (Vec::new(), clients.into_iter());
    let served = config.channels.iter().filter(|_| !config.this_site().witness);
    for channel in served {
        if let Some(cards) = &channel.cards {
            let view = Arc::clone(cluster_view);
            let link = CardLink::start(config, channel, cards, inbox, metrics, view)?;
            links.push(AnyLink::Cards(link));
            continue;
        }
        if let Some(product) = channel.product() {
            let link = ProviderLink::start(channel, product, inbox, metrics, kek)?;
            links.push(AnyLink::Provider(link));
            continue;
        }
        let client = clients.next().flatten();
        let (inbox, metrics) = (Rc::clone(inbox), Arc::clone(metrics));
        let link = NativeLink::new(channel.clone(), client, inbox, metrics, config.shards);
        link.run(config.gateway.udp_buffer_kib);
        links.push(AnyLink::Native(link));
    }
    Ok(links)
}

/// Marks the site as listening once each channel has tried to connect, or the first payments would
/// be rejected. The wait is bounded, because queries and the other channels can be served without
/// an unresponsive one.
async fn await_channels(links: Rc<Links>, control: Arc<NodeControl>) {
    let tried = async {
        for link in links.all() {
            link.wait_for_attempt().await;
        }
    };
    drop(tokio::time::timeout(CHANNEL_WAIT_MAX, tried).await);
    control.set_listening();
}

/// Hands the shards led here to the other sites, while requests go on.
async fn transfer_leadership(control: &NodeControl, awaits_host: impl Fn() -> bool) {
    if control.cluster_view().sites() == 1 {
        return;
    }
    control.leave();
    let mut started = Instant::now();
    while control.awaits_successor() && started.elapsed() < TRANSFER_MAX {
        if awaits_host() {
            started = Instant::now();
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Rejects new payments, notifies every gateway, and waits for the requests in flight.
async fn drain(server: &GatewayServer, links: &Links, control: &NodeControl) {
    let in_flight = server.load.outstanding.get();
    info!(in_flight, "stopping: {in_flight} requests in flight");
    // A purchase that is open when its leader stops would be reversed.
    let stopping = Instant::now();
    let awaits_host = || control.leads_any() && links.cards().any(|it| it.awaits_host(stopping));
    transfer_leadership(control, awaits_host).await;
    server.load.draining.set(true);
    server.inbox.push_for_all(Item::Input(Input::EndWatches));
    control.set_draining();
    for connection in server.connections.all() {
        connection.start_drain();
    }
    let started = Instant::now();
    while server.load.outstanding.get() > 0 && started.elapsed() < DRAIN_GRACE_MAX || awaits_host()
    {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // This leaves time for the responses to be written.
    tokio::time::sleep(Duration::from_millis(50)).await;
    for connection in server.connections.all() {
        connection.close(protocol::code::CloseCode::Draining, "the site is stopping");
    }
    let closed_us = crate::clock::mono_us();
    let awaits_response =
        || control.cluster_view().is_forwarding() || control.awaits_provider(closed_us);
    while awaits_response() && stopping.elapsed() < FORWARDING_MAX {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for link in links.cards() {
        link.sign_off().await;
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
}
