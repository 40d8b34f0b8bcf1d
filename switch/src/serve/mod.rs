//! The node: everything that touches sockets, files, threads and clocks.
//!
//! The main thread starts the others in order, waits for a signal or a failure, and stops them in
//! the reverse order. docs/internals/architecture.md lists the threads and their ports.

mod awake;
pub(crate) mod backup;
mod bootstrap;
mod certificates;
mod control;
mod damaged_checkpoints;
mod dispatch;
pub(crate) mod empty_volume;
pub(crate) mod forced_out;
mod log_rollback;
mod net;
mod notices;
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
use crate::gateway::{Front, GO_AWAY_MAX};
use crate::http::HttpServer;
use crate::link::iso8583::CardLink;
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
use crate::tls::{self, EndpointKeys, FrontTls, PeerTls, Shown, SiteTls};
use crate::udp::{bind_udp, say_granted};
pub use crate::worker::LogMismatch;
use crate::worker::{Recovering, Report, Shared, Worker, WorkerError, WorkerSettings};
pub use certificates::check_keys;
use control::{NodeControl, NotReadyReason};
use net::Net;
use reload::Reload;

/// How long a starting node is not ready because a channel does not answer.
const CHANNELS_TRIED_MAX: Duration = Duration::from_millis(500);

/// How long a stopping node tries to hand its shards to other sites.
const TRANSFER_MAX: Duration = Duration::from_secs(3);
/// How long a stopping site waits for providers' responses.
const FORWARDING_MAX: Duration = Duration::from_secs(35);

/// How long the log of a stopping node may take to be sealed: a disk that takes nothing more
/// must not keep the process.
const SEAL_MAX: Duration = Duration::from_secs(6);

enum Event {
    WorkerEnded(Result<(), WorkerError>),
    NetEnded(ServeError),
    /// Another site knows another log of this one.
    Disowned(u8),
    /// Another site says that a forced quorum has removed this one.
    ForcedOut(u8),
    Drained,
}

/// Serves until the signals say that it shall end, or until the log fails.
///
/// # Errors
/// [`ServeError`], with one line that says what to do.
pub fn serve(config: Config, signals: Signals) -> Result<(), ServeError> {
    let started = Instant::now();
    crate::open_files::raise(config.site_connections());
    let config_error = |error: &dyn std::fmt::Display| ServeError::Config(error.to_string());
    empty_volume::check(&config)?;
    storage::disk::make_dir(&config.data_dir)
        .map_err(|error| environment(&config.data_dir, &error))?;
    log_rollback::refuse(&config.data_dir, config.site)?;
    forced_out::check(&config.data_dir)?;
    let met = crate::cluster::peer::met(&config)?;
    let keys = EndpointKeys::load_or_create(&config.data_dir)
        .map_err(|error| ServeError::Environment(error.to_string()))?;
    let mut tls = SiteTls::read(&config, &keys).map_err(|error| config_error(&error))?;
    let certificates = tls.certificates();
    let kek = Kek::load(&config.keys.kek).map_err(|error| config_error(&error)).map(Arc::new)?;
    let admin_tls = AdminKeys::new(&tls.admin);
    let bootstrap = bootstrap::load(&config, &kek).map_err(ServeError::Config)?;
    let socket = bind_udp("gateway.listen", config.gateway.listen, config.gateway.udp_buffer_kib)?;
    say_granted(&socket, config.gateway.udp_buffer_kib)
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
    let watched = Arc::downgrade(&shared);
    let settings = move || watched.upgrade()?.report.lock().ok()?.settings.clone();
    bills::watch::start(bills::folder(&config.data_dir), &metrics, settings)
        .map_err(|error| ServeError::Environment(error.to_string()))?;

    info!("site {} is starting and reading its log in {}", config.site, config.data_dir.display());
    let (mut worker, recovery, history) = recover(&config, met, notify, &shared)?;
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

    let sites = tls.sites.take().and_then(Shown::fit);
    let peering =
        Peering::start(&config, &keys, sites, &shared, &net_wake, &recovery, events.clone())?;
    match forced_out::wait_for_members(worker.members(), &shared.cluster_view, &inbox) {
        Some(Event::ForcedOut(by)) => return Err(forced_out::found(&config.data_dir, by)),
        Some(Event::Disowned(by)) => return Err(disowned(config.site, by)),
        // No other thread reports anything yet.
        _ => {}
    }
    let peers = peering.as_ref().filter(|_| !config.worker.peer_thread).map(|it| &*it.peers);
    spawn_worker(worker, peers, events.clone())?;
    let mut control = NodeControl::new(&config, &kek, Arc::clone(&shared), started);
    (control.books, control.backup) = (books, Some(backup));
    let control = Arc::new(control);
    control.certificates.replace(certificates);
    reload::say_refused(&control.certificates);
    let front = match (config.this_site().witness, control.certificates.without_gateways()) {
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
    info!(site, version, "payswitch site {site} {front}, admin on {}", config.admin.listen);
    if let Err(error) = supervisor::started() {
        warn!("cannot notify systemd that the site has started: {error}");
    }
    let outcome = wait_for_end(&config, &inbox, &shared);
    drop(admin);
    // A site whose worker failed says no goodbye: the others shall take over.
    if let (Ok(()), Some(peering)) = (&outcome, &peering) {
        peering.peers.stop();
    }
    if let (Ok(()), Some(bookkeeper)) = (&outcome, bookkeeper) {
        supervisor::extend_watchdog();
        bookkeeper.stop();
    }
    outcome
}

/// The way to other sites; none in a deployment of one.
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
            // Where nobody listens any more the node ends anyway.
            disowned: Box::new(move |by| drop(events.send(Event::Disowned(by)))),
            forced_out: Box::new(move |by| drop(stop.send(Event::ForcedOut(by)))),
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
    let mut patience = Duration::MAX;
    loop {
        match inbox.recv_timeout(patience) {
            Err(mpsc::RecvTimeoutError::Timeout) => {
                let seconds = patience.as_secs();
                return Err(ServeError::Log(format!(
                    "stopped without closing the log cleanly, because the disk stalled for \
                     {seconds} s; every acknowledged change was already written"
                )));
            }
            Ok(Event::Drained) => {
                patience = SEAL_MAX;
                shared.stop.store(true, Ordering::Release);
                shared.exchange.wake();
            }
            Ok(Event::WorkerEnded(Ok(()))) => return Ok(()),
            Ok(Event::WorkerEnded(Err(error @ WorkerError::LostBlocks { .. }))) => {
                return Err(log_rollback::found(&config.data_dir, &error));
            }
            Ok(Event::WorkerEnded(Err(error))) => {
                return Err(ServeError::Worker(error.to_string()));
            }
            Ok(Event::NetEnded(error)) => return Err(error),
            Ok(Event::Disowned(by)) => return Err(disowned(config.site, by)),
            Ok(Event::ForcedOut(by)) => return Err(forced_out::found(&config.data_dir, by)),
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                return Err(ServeError::Log("a thread of the site panicked".into()));
            }
        }
    }
}

/// The log is empty, and another site knows one that was not.
fn disowned(site: u16, by: u8) -> ServeError {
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
    met: u64,
    notify: Notify,
    shared: &Arc<Shared>,
) -> Result<(Worker, Recovery, Arc<dyn History>), ServeError> {
    let (log_config, settings) = (config.worker_log(), WorkerSettings::of(config));
    let closed = match storage::Closed::lock(&log_config, notify) {
        Ok(closed) => closed,
        Err(error) => return Err(log_error(&error)),
    };
    let started = Instant::now();
    let opening = store::start_opening(config);
    let recovering = Recovering::new(&settings, closed.checkpoints().as_ref());
    let recovering = recovering.map_err(|error| ServeError::Damaged(error.to_string()));
    let mut recovering = recovering?.with_known_sites(met);
    if let (shards @ 1.., payments) = recovering.restored() {
        info!(
            shards,
            payments,
            "checkpoints: {shards} shards with {payments} payments restored in {} ms",
            started.elapsed().as_millis()
        );
    }
    let opened = closed.open_judged(&mut recovering);
    let (log, recovery) = opened.map_err(|error| log_error(&error))?;
    // Only now: a start that the log refuses writes nothing.
    let history = store::open(opening, config, &recovering, &shared.metrics)?;
    empty_volume::revoke_permit(config);
    damaged_checkpoints::start(log.checkpoints(), &shared.metrics)
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?;
    shared.log_is_empty.store(recovery.frames == 0, Ordering::Release);
    await_spares(&log);
    Worker::new(recovering, log, &history, Arc::clone(shared), settings)
        .map(|worker| (worker, recovery, history))
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))
}

/// Missing segments are filled at full speed, which would stall the first payments. A full or slow
/// disk must not keep the site down.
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
        | storage::LogError::Refused(_) => ServeError::Damaged(error.to_string()),
        _ => ServeError::Log(error.to_string()),
    }
}

fn report_recovery(recovery: &Recovery, started: Instant) {
    let Recovery { frames, batches, disk, .. } = recovery;
    match &recovery.cut {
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
                tls.gateways.take().and_then(Shown::fit),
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
    let http = start_http(&config, tls.front, &control)?;
    if let Some(http) = &http {
        control.http_metrics.get_or_init(|| http.metrics());
    }
    let config = Rc::new(config);
    let peer_inbox = peering.as_ref().map(|peering| Arc::clone(&peering.peer_inbox));
    let net = Net::new(Rc::clone(&config), &control, directory, peer_inbox, |inbox| {
        // Before any channel is up.
        inbox.push_for_all(Item::Input(Input::Routes(Arc::new(config.routing()))));
        let clients = tls.channels.into_iter().map(Shown::fit).collect();
        start_links(&config, clients, inbox, control.metrics(), control.cluster_view(), &kek)
    })?;
    control
        .wallets
        .get_or_init(|| control::providers::Wallets::new(&config, &net.links, control.metrics()));
    let store = control.metrics().stored_keys.subscribe();
    tokio::task::spawn_local(crate::bills::stored_keys::mark(config.data_dir.clone(), store));
    control.use_links(&net.links);
    net.start(net_wake);
    let (clocks, hindered) = (Rc::clone(&net.front.clocks), Arc::clone(&control));
    tokio::task::spawn_local(async move {
        clocks.watch(|reason| hindered.set_not_ready(NotReadyReason::Clocks, reason)).await;
    });
    let (front, inbox) = (Rc::clone(&net.front), &net.front.inbox);
    bootstrap.start(inbox, &front.merchants, &control);
    let notices = notices::start(&front.config, tls.notices, &net)?;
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
        merchants: Rc::clone(&front.merchants),
        inbox: Rc::clone(inbox),
        links: Rc::clone(&net.links),
        metrics: Arc::clone(control.metrics()),
        peers: peering.map(|peering| peering.peers),
        http: http.clone(),
        notices: notices.clone(),
        risk: risk::start(&control)
            .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?,
    };
    reload.start(signals.clone());
    control::unclaimed::start(&control)
        .map_err(|error| ServeError::Environment(format!("cannot start a thread: {error}")))?;
    tokio::task::spawn_local(Rc::clone(&front).run_sweeper());
    tokio::task::spawn_local(Rc::clone(&front).run(endpoint.clone()));
    tokio::task::spawn_local(say_listening(Rc::clone(&net.links), Arc::clone(&control)));
    tokio::task::spawn_local(supervisor::report(Arc::clone(&control)));
    signals.stop().await;
    if let Some(notices) = &notices {
        notices.stop();
    }
    // Its requests are answered while the site still serves.
    if let Some(http) = &http {
        http.drain().await;
    }
    drain(&front, &net.links, &control).await;
    drop(events.send(Event::Drained));
    // The answers of the last commits still have to leave.
    std::future::pending::<()>().await;
    Ok(())
}

/// The HTTP front, where the site runs one: a gateway on a thread of its own.
fn start_http(
    config: &Config,
    tls: Option<FrontTls>,
    control: &Arc<NodeControl>,
) -> Result<Option<Rc<HttpServer>>, ServeError> {
    let start = |(front, tls)| {
        let control = Arc::clone(control);
        HttpServer::start(front, tls, move || control.knows_all())
    };
    let server = config.http_front().zip(tls).map(start).transpose();
    server.map(|server| server.map(Rc::new)).map_err(|error| match error.is_configuration() {
        true => ServeError::Config(error.to_string()),
        false => ServeError::Environment(error.to_string()),
    })
}

/// Links to the channels, of which a witness has none.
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
            let link = CardLink::start(config, (channel, cards), inbox, metrics, view)?;
            links.push(AnyLink::Cards(link));
            continue;
        }
        if let Some(product) = channel.service() {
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

/// Says that the site is ready once its channels were tried: the first payments
/// would be refused for want of a channel. One that does not answer is not waited
/// for; what concerns the others, and queries, can be served.
async fn say_listening(links: Rc<Links>, control: Arc<NodeControl>) {
    let tried = async {
        for link in links.all() {
            link.wait_for_attempt().await;
        }
    };
    // Not reached within the bound: that is an answer, too.
    drop(tokio::time::timeout(CHANNELS_TRIED_MAX, tried).await);
    control.listening();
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

/// Refuses new payments, tells every gateway, waits for the answers in flight.
async fn drain(front: &Front, links: &Links, control: &NodeControl) {
    let in_flight = front.load.outstanding.get();
    info!(in_flight, "stopping: {in_flight} requests in flight");
    // A purchase that is open when its leader stops would be reversed.
    let stopping = Instant::now();
    let awaits_host = || control.leads_any() && links.cards().any(|it| it.awaits_host(stopping));
    transfer_leadership(control, awaits_host).await;
    front.load.draining.set(true);
    front.inbox.push_for_all(Item::Input(Input::EndWatches));
    control.draining();
    for connection in front.connections.all() {
        connection.go_away();
    }
    let started = Instant::now();
    while front.load.outstanding.get() > 0 && started.elapsed() < GO_AWAY_MAX || awaits_host() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // One more turn for the answers to be written.
    tokio::time::sleep(Duration::from_millis(50)).await;
    for connection in front.connections.all() {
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
