use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use quinn::{ConnectionError, Endpoint};

use super::*;
use crate::queues::cluster_view::Urgency;
use crate::serve::testing::{Cluster, Node, eventually};

fn received(node: &Node) -> Packet {
    let mut packet = None;
    eventually("a packet arrives", || {
        packet = node.shared.exchange.pop_packet();
        packet.is_some()
    });
    packet.unwrap()
}

fn arrived(node: &Node) -> Arrival {
    let mut arrival = None;
    eventually("something arrives", || {
        arrival = node.shared.peer_inbox.pop();
        arrival.is_some()
    });
    arrival.unwrap()
}

fn until_arrived(node: &Node, send: impl Fn(), is_it: impl Fn(Arrival) -> bool) {
    eventually("it arrives", || match node.shared.peer_inbox.pop() {
        Some(arrival) => is_it(arrival),
        None => {
            send();
            false
        }
    });
}

fn send(node: &Node, to: u8, urgency: Urgency, packet: Vec<u8>) {
    assert!(node.shared.cluster_view.route(to).unwrap().offer(urgency, packet));
}

#[test]
fn links_carry_packets_in_both_directions() {
    let cluster = Cluster::new(3);
    let nodes: Vec<Node> = (1..=3).map(|site| Node::start(cluster.config(site))).collect();
    nodes.iter().for_each(Node::wait_connected);
    let large: Vec<u8> = (0..5 << 20).map(|at: u32| at as u8).collect();
    for (from, to) in [(1, 2), (2, 1), (3, 1), (1, 3)] {
        let (sender, receiver) = (&nodes[from - 1], &nodes[to - 1]);
        for (urgency, packet) in
            [(Urgency::Urgent, vec![from as u8; 7]), (Urgency::Bulk, large.clone())]
        {
            send(sender, to as u8, urgency, packet.clone());
            let got = received(receiver);
            assert_eq!(got.from as usize, from);
            assert!(got.bytes == packet);
        }
    }
    let metrics = nodes[0].shared.metrics.peer(2).unwrap();
    assert_eq!((metrics.up.value(), metrics.packets_sent.value()), (1, 2));
    assert_eq!(metrics.bytes_received.value(), large.len() as u64 + 7);
}

#[test]
fn forwards_and_responses_reach_the_network_thread() {
    let cluster = Cluster::new(2);
    let nodes = [Node::start(cluster.config(1)), Node::start(cluster.config(2))];
    nodes.iter().for_each(Node::wait_connected);
    // Resend until it arrives, because a long stall of the machine drops the link.
    let requests =
        || drop(nodes[0].shared.cluster_view.route(2).unwrap().offer_forwards(vec![1, 2, 3]));
    until_arrived(&nodes[1], requests, |arrival| match arrival {
        Arrival::Forwards { from: 1, packet, .. } => packet == [1, 2, 3][..],
        _ => false,
    });
    let responses =
        || drop(nodes[1].shared.cluster_view.route(1).unwrap().offer_responses(vec![4; 5000]));
    until_arrived(&nodes[0], responses, |arrival| match arrival {
        Arrival::Responses { from: 2, packet } => packet == [4; 5000][..],
        _ => false,
    });
}

#[test]
fn a_killed_site_is_reported_and_its_return_carries_packets() {
    let cluster = Cluster::new(2);
    let (one, two) = (Node::start(cluster.config(1)), Node::start(cluster.config(2)));
    one.wait_connected();
    two.wait_connected();
    let watched = || one.shared.metrics.peer(2).unwrap().liveness_up.value() == 1;
    eventually("its process is watched", watched);
    two.peers.kill();
    let shared = two.shared;
    eventually("its death is seen", || one.shared.cluster_view.take_gone() == 1 << 2);
    // A route goes down before it counts the loss.
    let route = one.shared.cluster_view.route(2).unwrap();
    eventually("the link is lost", || !route.is_up() && route.losses() > 0);
    let two = Node::peers(cluster.config(2), &shared);
    one.wait_connected();
    eventually("both ways", || shared.cluster_view.route(1).unwrap().is_up());
    send(&one, 2, Urgency::Urgent, vec![9]);
    eventually("a packet arrives", || shared.exchange.pop_packet().is_some());
    eventually("it is watched again", watched);
    two.kill();
    eventually("its second death is seen too", || one.shared.cluster_view.take_gone() == 1 << 2);
}

/// Files and sockets behind the descriptors of a thread of this process.
fn descriptors(task: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(task.join("fd")).into_iter().flatten().flatten();
    entries.filter_map(|entry| std::fs::read_link(entry.path()).ok()).collect()
}

#[test]
fn liveness_connections_are_in_a_table_that_no_other_thread_shares() {
    let cluster = Cluster::new(2);
    let held = std::fs::canonicalize(cluster.dir.path().join("site-1.toml")).unwrap();
    let before = std::fs::File::open(&held).unwrap();
    let _nodes = [Node::start(cluster.config(1)), Node::start(cluster.config(2))];
    let own = Path::new("/proc/thread-self");
    assert!(descriptors(own).contains(&held));
    drop(before);
    let _after = std::fs::File::open(&held).unwrap();
    assert!(descriptors(own).contains(&held));
    let tasks = std::fs::read_dir("/proc/self/task").unwrap().map(|task| task.unwrap().path());
    let watches = |task: &PathBuf| {
        std::fs::read(task.join("comm")).is_ok_and(|name| name.trim_ascii() == b"liveness")
    };
    let tasks: Vec<PathBuf> = tasks.filter(watches).collect();
    assert!(tasks.len() >= 2, "{tasks:?}");
    for task in tasks {
        // The thread may belong to another test, and may just be starting.
        eventually("nothing but the standard descriptors is in both tables", || {
            let ours = descriptors(own);
            let theirs = descriptors(&task);
            let sockets = |file: &&PathBuf| file.to_string_lossy().starts_with("socket:");
            !theirs.contains(&held) && !theirs.iter().filter(sockets).any(|one| ours.contains(one))
        });
    }
}

/// A mock process at site 2's liveness port, with one connection from site 1.
struct Process {
    stream: TcpStream,
}

impl Process {
    fn accept(listener: &TcpListener) -> Self {
        let (mut stream, _) = listener.accept().unwrap();
        let mut theirs = [0; 16];
        stream.read_exact(&mut theirs).unwrap();
        assert_eq!((&theirs[..4], theirs[4]), (&b"PSLV"[..], 1));
        Self { stream }
    }

    /// Sends a greeting and more, and ends.
    fn greet_and_exit(mut self, site: u8, cluster: u64, more: &[u8]) {
        let mut greeting = [0; 16];
        greeting[..4].copy_from_slice(b"PSLV");
        greeting[4] = site;
        greeting[8..].copy_from_slice(&cluster.to_le_bytes());
        self.stream.write_all(&greeting).unwrap();
        self.stream.write_all(more).unwrap();
    }
}

#[test]
fn only_a_greeted_process_that_ends_without_goodbye_is_reported() {
    let cluster = Cluster::new(2);
    let listener = TcpListener::bind(cluster.peer(2)).unwrap();
    let one = Node::start(cluster.config(1));
    let id = cluster.config(1).cluster;
    for (site, cluster, more, gone) in [
        (2, id, &b""[..], 1 << 2),
        (2, id, b"G", 0),
        (2, id ^ 1, b"", 0),
        (1, id, b"", 0),
        (2, id, b"", 1 << 2),
    ] {
        Process::accept(&listener).greet_and_exit(site, cluster, more);
        // Site 1 redials once it has classified the close.
        let next = Process::accept(&listener);
        assert_eq!(one.shared.cluster_view.take_gone(), gone, "{site} {cluster} {more:?}");
        drop(next);
    }
    assert_eq!(one.shared.metrics.peer(2).unwrap().gone.value(), 2);
}

#[test]
fn a_stopping_site_sends_a_goodbye_and_unknown_callers_are_closed() {
    let cluster = Cluster::new(2);
    let two = Node::start(cluster.config(2));
    let connect = || TcpStream::connect(cluster.peer(2)).unwrap();
    let mut end = Vec::new();
    for bad in [&b"GET / HTTP/1.1\r\n"[..], &[0; 16], b"PSLV\x02"] {
        let mut stranger = connect();
        stranger.write_all(bad).unwrap();
        // The connection closes, perhaps with a reset, and nothing is sent.
        drop(stranger.read_to_end(&mut end));
        assert!(end.is_empty());
    }
    let mut known = connect();
    let mut greeting = [0; 16];
    greeting[..5].copy_from_slice(b"PSLV\x01");
    greeting[8..].copy_from_slice(&cluster.config(1).cluster.to_le_bytes());
    known.write_all(&greeting).unwrap();
    known.read_exact(&mut greeting).unwrap();
    assert_eq!(greeting[4], 2);
    let crowd: Vec<TcpStream> = (0..8).map(|_| connect()).collect();
    for mut one_too_many in crowd.into_iter().skip(7) {
        drop(one_too_many.read_to_end(&mut end));
        assert!(end.is_empty());
    }
    two.peers.stop();
    known.read_to_end(&mut end).unwrap();
    assert_eq!(end, b"G");
}

/// Handles that must stay alive while a test inspects a client's connection.
type Dialler = (Endpoint, Option<RecvStream>);

/// A client of the peer port, with a certificate and greetings of its own.
async fn dial(
    tls: PeerTls,
    address: SocketAddr,
    greetings: [(Hello, Traffic); 4],
) -> (Dialler, quinn::Connection, Vec<quinn::SendStream>) {
    let endpoint = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let connecting = endpoint.connect_with(tls.client, address, "site-1.site.payswitch").unwrap();
    let quic = connecting.await.unwrap();
    // The site may have rejected the certificate already.
    let (first, responses) = quic.open_bi().await.ok().unzip();
    let mut streams = Vec::from_iter(first);
    for _ in 1..greetings.len() {
        streams.extend(quic.open_uni().await);
    }
    for (stream, (hello, traffic)) in streams.iter_mut().zip(greetings) {
        // Fails only when the connection has been closed meanwhile.
        drop(stream.write_all(&hello.encode(traffic)).await);
    }
    ((endpoint, responses), quic, streams)
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// The peer settings of a certificate of the deployment.
fn tls_of(cluster: &Cluster, name: &str) -> PeerTls {
    let mut config = cluster.config(2).clone();
    let file = |end: &str| cluster.dir.path().join("certs").join(format!("{name}.{end}"));
    (config.gateway.cert, config.gateway.key) = (file("pem"), file("key"));
    let keys = EndpointKeys::load_or_create(&config.data_dir).unwrap();
    PeerTls::load(&config.gateway, &keys).unwrap().settings
}

fn closed_with(error: &ConnectionError) -> Option<(u64, String)> {
    let ConnectionError::ApplicationClosed(close) = error else { return None };
    let reason = String::from_utf8_lossy(&close.reason).into_owned();
    Some((close.error_code.into_inner(), reason))
}

#[test]
fn an_impostor_is_rejected_with_a_close_code() {
    use Traffic::{Bulk, Forwards, Responses, Snapshots, Urgent};
    let cluster = Cluster::new(3);
    let one = Node::start(cluster.config(1));
    let address = cluster.peer(1);
    let right = Hello { site: 2, ..Settings::new(cluster.config(2), 2).hello };
    let all = |hello| [(hello, Forwards), (hello, Urgent), (hello, Bulk), (hello, Snapshots)];
    let wrong_site = CloseCode::WrongSite;
    let table = [
        ("gw-1", all(right), CloseCode::NotAuthorised, "role gateway"),
        ("site-1", all(Hello { site: 1, ..right }), wrong_site, "this site itself"),
        ("site-3", all(right), wrong_site, "claims to be site 2"),
        ("site-2", all(Hello { site: 3, ..right }), wrong_site, "claims to be site 3"),
        ("site-2", all(Hello { cluster: 1, ..right }), wrong_site, "cluster 1"),
        ("site-2", all(Hello { shards: 5, ..right }), wrong_site, "5 shards"),
        ("site-2", all(Hello { voters: 0b1010, ..right }), wrong_site, "`voter`"),
        ("site-2", all(Hello { election_us: 30_000, ..right }), wrong_site, "is 30 ms"),
        ("site-2", all(Hello { election_us: 990_000, ..right }), wrong_site, "is 990 ms"),
        (
            "site-2",
            [Urgent, Urgent, Bulk, Snapshots].map(|kind| (right, kind)),
            wrong_site,
            "kind 1",
        ),
        (
            "site-2",
            [Forwards, Bulk, Bulk, Snapshots].map(|kind| (right, kind)),
            wrong_site,
            "kind 2",
        ),
        (
            "site-2",
            [Forwards, Responses, Bulk, Snapshots].map(|it| (right, it)),
            wrong_site,
            "kind 4",
        ),
        (
            "site-2",
            [Forwards, Snapshots, Bulk, Snapshots].map(|it| (right, it)),
            wrong_site,
            "kind 5",
        ),
    ];
    runtime().block_on(async {
        for (name, greetings, code, expected) in table {
            let (_dialler, quic, _streams) = dial(tls_of(&cluster, name), address, greetings).await;
            let (got, reason) = closed_with(&quic.closed().await).unwrap();
            assert_eq!(got, u64::from(code.wire()), "{name}: {reason}");
            assert!(reason.contains(expected), "{name}: {reason}");
        }
        // With another CA's certificate, even the handshake fails.
        let theirs = Cluster::new(2);
        let mut config = theirs.config(2).clone();
        config.gateway.ca = cluster.config(2).gateway.ca.clone();
        let keys = EndpointKeys::load_or_create(&config.data_dir).unwrap();
        let tls = PeerTls::load(&config.gateway, &keys).unwrap().settings;
        let (_dialler, quic, _streams) = dial(tls, address, all(right)).await;
        let error = quic.closed().await;
        assert!(matches!(error, ConnectionError::ConnectionClosed(_)), "{error}");
    });
    assert_eq!(one.shared.metrics.peer(2).unwrap().inbound.value(), 0);
}

/// A site that lost its disk comes back under its old ID with another log.
#[test]
fn a_new_log_under_a_known_site_id_is_rejected_permanently() {
    let cluster = Cluster::new(3);
    let mut nodes: Vec<Node> = (1..=3).map(|site| Node::start(cluster.config(site))).collect();
    nodes.iter().for_each(Node::wait_connected);
    let wiped = |id, is_empty: &Arc<AtomicBool>| {
        let (config, reported) = (cluster.config(3), Arc::new(Mutex::new(Vec::new())));
        // Its record of the other sites' logs was wiped too.
        std::fs::remove_file(config.data_dir.join("peers")).unwrap();
        let keys = EndpointKeys::load_or_create(&config.data_dir).unwrap();
        let tls = PeerTls::load(&config.gateway, &keys).unwrap().usable();
        let by = Arc::clone(&reported);
        let disowned = Box::new(move |site| by.lock().unwrap().push(site));
        let is_empty = Arc::clone(is_empty);
        let log = OwnLog { id, is_empty, ..Node::log(config, disowned) };
        let shared = Node::shared(config);
        (Peers::start(config, &keys, tls, shared.clone(), log).unwrap(), shared, reported)
    };
    nodes.pop().unwrap().peers.kill();
    let inbound = |node: &Node| node.shared.metrics.peer(3).unwrap().inbound.value();
    eventually("its links are lost", || {
        nodes.iter().all(|node| !node.is_up(3) && inbound(node) == 0)
    });
    let is_empty = Arc::new(AtomicBool::new(true));
    let (peers, shared, reported) = wiped(77, &is_empty);
    eventually("it is told", || !reported.lock().unwrap().is_empty());
    // The sites that knew the old log still know it after a restart.
    nodes.pop().unwrap().peers.kill();
    nodes.push(Node::start(cluster.config(2)));
    eventually("the others are linked", || nodes[0].is_up(2) && nodes[1].is_up(1));
    // No packet passes in either direction, so no votes are exchanged.
    for node in &nodes {
        assert!(!node.is_up(3));
        assert_eq!(inbound(node), 0);
        assert!(node.shared.exchange.pop_packet().is_none());
    }
    assert!(!shared.cluster_view.route(1).unwrap().is_up());
    assert!(shared.exchange.pop_packet().is_none());
    assert_eq!(reported.lock().unwrap().len(), 1, "told once");
    peers.kill();
    // A site with a non-empty log is rejected as well, but is not told to stop.
    is_empty.store(false, Ordering::Release);
    let (peers, shared, reported) = wiped(78, &is_empty);
    eventually("its process was reached", || {
        nodes[0].shared.metrics.peer(3).unwrap().liveness_up.value() == 1
    });
    assert!((1..3).all(|site| !shared.cluster_view.route(site).unwrap().is_up()));
    assert!(reported.lock().unwrap().is_empty());
    peers.kill();
    // With its original log, the site is accepted again.
    let shared = Node::shared(cluster.config(3));
    let _peers = Node::peers(cluster.config(3), &shared);
    eventually("the links come up", || nodes.iter().all(|node| node.is_up(3)));
}

/// Starts a site that knows of these forced and normal removals. The flag says whether it was told to stop.
fn after_forcing(
    config: &Config,
    forced_out: u64,
    removed: u64,
) -> (Peers, PeerShared, Arc<AtomicBool>) {
    let keys = EndpointKeys::load_or_create(&config.data_dir).unwrap();
    let tls = PeerTls::load(&config.gateway, &keys).unwrap().usable();
    let (shared, is_stopped) = (Node::shared(config), Arc::new(AtomicBool::new(false)));
    shared.cluster_view.publish_forced_out(forced_out);
    shared.cluster_view.publish_removed(forced_out | removed);
    let flag = Arc::clone(&is_stopped);
    let forced_out = Box::new(move |_| flag.store(true, Ordering::Release));
    let log =
        OwnLog { on_forced_out: forced_out, ..Node::log(config, Box::new(|_| panic!("disowned"))) };
    (Peers::start(config, &keys, tls, shared.clone(), log).unwrap(), shared, is_stopped)
}

#[test]
fn an_earlier_survivor_is_stopped_but_a_rival_is_not() {
    let cases = [(0, 0, true), (0b0100, 0, true), (0b1100, 0, false), (0, 0b1000, false)];
    for (forced_out, removed, must_stop) in cases {
        let cluster = Cluster::new(3);
        let (_third, survivor, survivor_stopped) = after_forcing(cluster.config(3), 0b0110, 0);
        let (_first, first, is_stopped) = after_forcing(cluster.config(1), forced_out, removed);
        let pages = |at: &PeerShared, peer| at.metrics.peer(peer).unwrap().second_cluster.value();
        eventually("the survivor pages", || pages(&survivor, 1) == 1);
        eventually("the other learns", || {
            is_stopped.load(Ordering::Acquire) || pages(&first, 3) == 1
        });
        assert_eq!(is_stopped.load(Ordering::Acquire), must_stop, "{forced_out:b} {removed:b}");
        assert!(!survivor_stopped.load(Ordering::Acquire));
        for (at, peer) in [(&survivor, 1), (&first, 3)] {
            let route = at.cluster_view.route(peer).unwrap();
            assert!(!route.is_up() && route.losses() == 0, "a link was up");
        }
    }
}

#[test]
fn a_packet_over_the_bound_closes_the_connection() {
    let cluster = Cluster::new(3);
    let one = Node::start(cluster.config(1));
    let address = cluster.peer(1);
    let hello = Settings::new(cluster.config(2), 2).hello;
    let kinds = [Traffic::Forwards, Traffic::Urgent, Traffic::Bulk, Traffic::Snapshots];
    for (at, traffic) in kinds.into_iter().enumerate() {
        runtime().block_on(async {
            let greetings = kinds.map(|kind| (hello, kind));
            let tls = tls_of(&cluster, "site-2");
            let (_dialler, quic, mut streams) = dial(tls, address, greetings).await;
            let over = traffic.packet_max() as u32 + 1;
            streams[at].write_all(&over.to_le_bytes()).await.unwrap();
            let (code, reason) = closed_with(&quic.closed().await).unwrap();
            assert_eq!(code, u64::from(CloseCode::FrameTooLarge.wire()), "{reason}");
            assert!(reason.contains(&over.to_string()), "{reason}");
        });
        assert!(matches!(arrived(&one), Arrival::Closed { from: 2, .. }));
    }
}

/// Carries datagrams to one address and back until it is told to drop them.
struct Relay {
    address: SocketAddr,
    open: Arc<AtomicBool>,
}

impl Relay {
    fn start(to: SocketAddr) -> Self {
        Self::slow(to, Duration::ZERO)
    }

    /// Delays each datagram by `hold`.
    fn slow(to: SocketAddr, hold: Duration) -> Self {
        let outer = UdpSocket::bind("127.0.0.1:0").unwrap();
        let inner = UdpSocket::bind("127.0.0.1:0").unwrap();
        inner.connect(to).unwrap();
        let (address, open) = (outer.local_addr().unwrap(), Arc::new(AtomicBool::new(true)));
        let client = Arc::new(Mutex::new(None));
        let (outer_2, inner_2) = (outer.try_clone().unwrap(), inner.try_clone().unwrap());
        let (client_2, open_2, open_3) =
            (Arc::clone(&client), Arc::clone(&open), Arc::clone(&open));
        // Both threads end with the test's process.
        thread::spawn(move || {
            let mut buffer = [0; 65_536];
            while let Ok((length, from)) = outer.recv_from(&mut buffer) {
                *client.lock().unwrap() = Some(from);
                thread::sleep(hold);
                if open_2.load(Ordering::Relaxed) {
                    drop(inner.send(&buffer[..length]));
                }
            }
        });
        thread::spawn(move || {
            let mut buffer = [0; 65_536];
            loop {
                // Fails while no process listens there.
                let Ok(length) = inner_2.recv(&mut buffer) else { continue };
                thread::sleep(hold);
                let client = *client_2.lock().unwrap();
                if let (Some(client), true) = (client, open_3.load(Ordering::Relaxed)) {
                    drop(outer_2.send_to(&buffer[..length], client));
                }
            }
        });
        Self { address, open }
    }
}

/// A NAT or firewall before `to`. Each source address has its own flow, and drops packets unless
/// `passes` accepts it. Its threads end with the test's process.
fn middlebox(to: SocketAddr, passes: impl Fn(SocketAddr) -> bool + Send + 'static) -> SocketAddr {
    let outer = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = outer.local_addr().unwrap();
    thread::spawn(move || {
        let (mut flows, mut buffer) = (std::collections::HashMap::new(), [0; 2_048]);
        while let Ok((length, from)) = outer.recv_from(&mut buffer) {
            let open = || {
                let flow = UdpSocket::bind("127.0.0.1:0").unwrap();
                let (back, outer) = (flow.try_clone().unwrap(), outer.try_clone().unwrap());
                thread::spawn(move || {
                    let mut buffer = [0; 2_048];
                    while let Ok(length) = back.recv(&mut buffer) {
                        drop(outer.send_to(&buffer[..length], from));
                    }
                });
                flow
            };
            if passes(from) {
                drop(flows.entry(from).or_insert_with(open).send_to(&buffer[..length], to));
            }
        }
    });
    address
}

#[test]
fn a_link_passes_a_dead_nat_entry_and_a_firewall_that_allows_only_the_peer_port() {
    let mut cluster = Cluster::new(2);
    let (own, only_own) = (cluster.peer(1), Arc::new(AtomicBool::new(true)));
    let rule = Arc::clone(&only_own);
    let passes = move |from| (from == own) == rule.load(Ordering::Relaxed);
    cluster.configs[0].sites[1].peer = middlebox(cluster.peer(2), passes).into();
    let (one, two) = (Node::start(cluster.config(1)), Node::start(cluster.config(2)));
    one.wait_connected();
    let route = one.shared.cluster_view.route(2).unwrap();
    for is_firewall in [false, true, false] {
        let losses = route.losses();
        only_own.store(is_firewall, Ordering::Relaxed);
        eventually("the link is lost and found again", || route.losses() > losses && one.is_up(2));
    }
    send(&one, 2, Urgency::Urgent, vec![2]);
    assert_eq!(received(&two).bytes, [2][..]);
}

#[test]
fn a_dead_path_is_given_up_alone_and_found_again() {
    let mut cluster = Cluster::new(3);
    let relay = Relay::start(cluster.peer(2));
    cluster.configs[0].sites[1].peer = relay.address.into();
    let nodes: Vec<Node> = (1..=3).map(|site| Node::start(cluster.config(site))).collect();
    nodes.iter().for_each(Node::wait_connected);
    relay.open.store(false, Ordering::Relaxed);
    eventually("the link is given up", || !nodes[0].is_up(2));
    // The other links are unaffected.
    for (from, to) in [(1, 3), (2, 1)] {
        let (sender, receiver) = (&nodes[from - 1], &nodes[to - 1]);
        eventually("the link stands", || sender.is_up(to as u8));
        send(sender, to as u8, Urgency::Urgent, vec![1]);
        assert_eq!(received(receiver).from as usize, from);
    }
    relay.open.store(true, Ordering::Relaxed);
    nodes[0].wait_connected();
    send(&nodes[0], 2, Urgency::Urgent, vec![2]);
    assert_eq!(received(&nodes[1]).bytes, [2][..]);
}

#[test]
fn a_cut_link_is_relayed_until_it_is_back() {
    use crate::queues::reach::{Path, PeerReach, Row, Table};
    let mut cluster = Cluster::new(3);
    let wire = Relay::start(cluster.peer(2));
    cluster.configs[0].sites[1].peer = wire.address.into();
    let nodes: Vec<Node> = (1..=3).map(|site| Node::start(cluster.config(site))).collect();
    nodes.iter().for_each(Node::wait_connected);
    let view = &nodes[0].shared.cluster_view;
    let row = |node: &Node| {
        let path = |to| node.shared.cluster_view.route(to).unwrap().path();
        let links = (1..=3).map(|to| PeerReach { path: path(to), fault: None }).collect();
        Some(Row { links, ..Row::default() })
    };
    let large: Vec<u8> = (0..3 << 20).map(|at: u32| at as u8).collect();
    for (is_open, path) in [(false, Path::Via(3)), (true, Path::Direct)] {
        wire.open.store(is_open, Ordering::Relaxed);
        eventually("the path changes", || {
            view.publish_reach(Table(nodes.iter().map(row).collect()));
            view.route(2).unwrap().path() == path
        });
        send(&nodes[0], 2, Urgency::Bulk, large.clone());
        let packet = received(&nodes[1]);
        assert!(packet.from == 1 && packet.bytes == large);
    }
    assert!(nodes[2].shared.exchange.pop_packet().is_none());
}

#[test]
fn similar_timeouts_are_accepted() {
    let mut cluster = Cluster::new(2);
    cluster.configs[1].replication.round_trip_ms = 20;
    let (one, two) = (Node::start(cluster.config(1)), Node::start(cluster.config(2)));
    one.wait_connected();
    two.wait_connected();
}

#[test]
fn the_worker_gets_a_ping_on_request() {
    let cluster = Cluster::new(2);
    let (one, _two) = (Node::start(cluster.config(1)), Node::start(cluster.config(2)));
    let (pings, mut count) = (&one.shared.cluster_view.pings, 0);
    eventually("far more pings return than the periodic ones", || {
        pings.request(2);
        count += u32::from(pings.returned.swap(0, Ordering::Relaxed) == 1 << 2);
        count == 200
    });
}

#[test]
fn a_site_too_distant_for_the_timeouts_is_reported() {
    let mut cluster = Cluster::new(2);
    let relay = Relay::slow(cluster.peer(2), Duration::from_millis(10));
    cluster.configs[0].sites[1].peer = relay.address.into();
    let (one, two) = (Node::start(cluster.config(1)), Node::start(cluster.config(2)));
    one.wait_connected();
    let far = |node: &Node, of: u8| node.shared.metrics.peer(of).unwrap().too_far.value();
    eventually("site 2 is too far away", || far(&one, 2) == 1);
    eventually("its figures are there", || {
        two.shared.metrics.peer(1).unwrap().round_trip_us.value() > 0
    });
    eventually("a probe returns", || two.shared.metrics.peer(1).unwrap().probe_us.value() > 0);
    // A busy machine can make any link too long for a while.
    eventually("its own link goes straight", || two.is_up(1) && far(&two, 1) == 0);
    relay.open.store(false, Ordering::Relaxed);
    eventually("a link that is down is not too long", || !one.is_up(2) && far(&one, 2) == 0);
}

#[test]
fn certificates_can_be_replaced_while_links_stay_up() {
    let cluster = Cluster::new(2);
    let (one, two) = (Node::start(cluster.config(1)), Node::start(cluster.config(2)));
    one.wait_connected();
    two.wait_connected();
    // A gateway's certificate is useless for a site, but only new connections see it.
    one.peers.set_tls(Some(tls_of(&cluster, "gw-1")));
    let tls = tls_of(&cluster, "site-2");
    let address = cluster.peer(1);
    runtime().block_on(async {
        let endpoint = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        let name = "site-1.site.payswitch";
        let rejected = endpoint.connect_with(tls.client, address, name).unwrap().await;
        assert!(matches!(rejected, Err(ConnectionError::TransportError(_))), "{rejected:?}");
    });
    // Established connections survive, although site 2 could not redial.
    assert!(two.is_up(1));
}

#[test]
fn a_reload_links_an_appended_site_and_one_that_has_moved() {
    let cluster = Cluster::new(3);
    let mut before = cluster.config(1).clone();
    before.sites.truncate(2);
    let old_address = UdpSocket::bind("127.0.0.1:0").unwrap();
    before.sites[1].peer = old_address.local_addr().unwrap().into();
    let one = Node::start(&before);
    let others = [2, 3].map(|site| {
        let mut config = cluster.config(site).clone();
        config.sites[2].voter = false;
        Node::start(&config)
    });
    eventually("site 2 reaches site 1", || others[0].is_up(1));
    assert!(!one.is_up(2) && !others[1].is_up(1));

    one.peers.set_sites(&cluster.config(1).sites);
    let watches =
        |node: &Node, site| node.shared.metrics.peer(site).unwrap().liveness_up.value() == 1;
    for (site, other) in (2..).zip(&others) {
        eventually("both links are up", || one.is_up(site) && other.is_up(1));
        eventually("a crash would be noticed", || watches(&one, site) && watches(other, 1));
    }
}
