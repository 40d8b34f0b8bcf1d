//! Test sites for forwarding: real peer connections and gateway servers, and mock workers.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread;

use protocol::code::{Method, Scene};
use protocol::frame::{Header, Splitter};
use protocol::id::{MchId, OutRefundNo, OutTradeNo};
use protocol::message::{Auth, Leader, Leaders, Moved, OrderRef, OrderRequest, Pay, Refund, Tags};
use protocol::money::{Amount, Currency};
use protocol::sign::HmacKey;

use super::super::*;
use crate::cluster::peer::PeerShared;
use crate::engine::Input;
use crate::engine::input::OperationId;
use crate::engine::merchant::{KeyKind, Limits, Merchant, MerchantStatus};
use crate::gateway::GatewayServer;
use crate::queues::exchange::{Exchange, Item, WakeOn};
use crate::secret::{Kek, Secret};
use crate::serve::testing::{self, Cluster, Node, eventually_async};
use crate::tls::{self, Credentials, EndpointKeys};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Responds with OK, and with its site ID as the amount.
    Respond,
    /// Responds that it does not lead.
    Reject,
    /// Holds requests without responding.
    Hold,
    /// Responds with OK while its site leads, and otherwise that it does not lead.
    Honest,
    /// Responds with a retryable rejection.
    Shed,
    /// Rejects requests because the merchant is suspended.
    Suspended,
}

pub struct State {
    pub mode: Mode,
    pub seen: Vec<(Waiter, u16, u64)>,
    /// The term that the last request carried.
    pub term: u64,
    pub kept: Vec<Waiter>,
    pub closed: Vec<u64>,
    /// The providers' callbacks, by charge.
    pub callbacks: Vec<(OperationId, String)>,
}

/// A mock worker: a thread at the other end of an exchange.
pub struct Worker {
    pub state: Arc<Mutex<State>>,
    pub stop: Arc<AtomicBool>,
    pub thread: Option<thread::JoinHandle<()>>,
}

impl Worker {
    pub fn start(cluster_view: Arc<ClusterView>, exchange: Arc<Exchange>) -> Self {
        let state = State {
            mode: Mode::Respond,
            seen: vec![],
            term: 0,
            kept: vec![],
            closed: vec![],
            callbacks: vec![],
        };
        let (state, stop) = (Arc::new(Mutex::new(state)), Arc::new(AtomicBool::new(false)));
        let (state_2, stop_2) = (Arc::clone(&state), Arc::clone(&stop));
        let thread = thread::spawn(move || {
            while !stop_2.load(Ordering::Acquire) {
                Self::turn(&cluster_view, &exchange, &mut state_2.lock().unwrap());
                exchange.park(1_000, WakeOn::All);
            }
        });
        Self { state, stop, thread: Some(thread) }
    }

    pub fn turn(cluster_view: &ClusterView, exchange: &Exchange, state: &mut State) {
        let mut out = exchange.out_batch();
        let mode = state.mode;
        let mut waiters = if mode == Mode::Hold { vec![] } else { std::mem::take(&mut state.kept) };
        while let Some(batch) = exchange.pop() {
            for (_, item) in &batch.items {
                let origin = match item {
                    Item::Input(
                        Input::Query(order) | Input::Close(order) | Input::Reverse(order),
                    ) => &order.origin,
                    Item::Input(Input::Refund(refund)) => &refund.origin,
                    Item::Pay(pay, _) => &pay.origin,
                    Item::Input(Input::ConnectionClosed { connection }) => {
                        state.closed.push(*connection);
                        continue;
                    }
                    Item::Input(Input::Evidence { operation: charge, evidence }) => {
                        state.callbacks.push((*charge, format!("{evidence:?}")));
                        continue;
                    }
                    _ => continue,
                };
                state.seen.push((origin.waiter, origin.gateway, origin.wait_us));
                state.term = origin.term;
                let keep = if mode == Mode::Hold { &mut state.kept } else { &mut waiters };
                keep.push(origin.waiter);
            }
            exchange.recycle(batch);
        }
        for waiter in waiters {
            let leads = match mode {
                Mode::Reject => false,
                Mode::Honest => cluster_view.leader(shard()) == cluster_view.site(),
                Mode::Respond | Mode::Hold | Mode::Shed | Mode::Suspended => true,
            };
            let code = match mode {
                Mode::Shed => Code::Overloaded,
                Mode::Suspended => Code::MerchantNotActive,
                _ if leads => Code::Ok,
                _ => Code::NotLeader,
            };
            let mut reply = Reply::rejection(waiter, code, 0);
            // Parts after the fields must pass unchanged.
            reply.body.moved = Some(Moved(cluster_view.site().into()));
            match &mut reply.body.fields {
                Fields::Order(body) => body.amount = cluster_view.site().into(),
                Fields::Refund(body) => body.amount = cluster_view.site().into(),
            }
            out.replies.push(reply);
        }
        if !out.is_empty() {
            assert!(exchange.push_out(out).is_ok(), "the network thread keeps up");
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        self.thread.take().unwrap().join().unwrap();
    }
}

/// A site whose network part runs on the test's own thread.
pub struct Site {
    pub node: Option<Node>,
    pub remains: Option<(PeerShared, Arc<Notify>)>,
    pub cluster_view: Arc<ClusterView>,
    pub exchange: Arc<Exchange>,
    pub peer_inbox: Arc<PeerInbox>,
    pub kek: Arc<Kek>,
    pub net: Rc<GatewayServer>,
    pub worker: Worker,
    pub address: SocketAddr,
    pub _endpoint: quinn::Endpoint,
}

pub fn mch_id() -> MchId {
    MchId::parse(b"M000001").unwrap()
}

/// The shard of all requests here.
pub fn shard() -> u16 {
    mch_id().shard(12)
}

pub fn merchant() -> Merchant {
    let limits = Limits {
        pay_per_minute: 1,
        query_per_minute: 1,
        refund_per_minute: 1,
        burst: 1,
        ..Limits::default()
    };
    Merchant {
        mch_id: mch_id(),
        status: MerchantStatus::Active,
        keys: vec![],
        gateways: vec![],
        addresses: vec![],
        limits,
        temporary: Vec::new(),
        suspended: None,
        settings: Default::default(),
    }
}

/// The secret of the merchant's key with this ID.
fn secret_of(key_id: u32) -> [u8; 32] {
    [key_id as u8; 32]
}

impl Site {
    pub fn start(cluster: &Cluster, site_id: u8, outstanding_max: usize) -> Self {
        let mut config = cluster.config(site_id).clone();
        config.gateways[0].trust_certificate = true;
        let node = Node::start(&config);
        let shared = &node.shared;
        let worker = Worker::start(Arc::clone(&shared.cluster_view), Arc::clone(&shared.exchange));
        let peer_inbox = Some(Arc::clone(&shared.peer_inbox));
        let net = testing::net(&config, shared, outstanding_max, peer_inbox);
        net.server.merchants.directory.borrow_mut().put(&merchant());
        let kek = Arc::new(Kek::load(&config.keys.kek).unwrap());
        net.start(Arc::clone(&node.net_wake));
        let keys = EndpointKeys::load_or_create(&config.data_dir).unwrap();
        let endpoint = quinn::Endpoint::new(
            tls::gateway_endpoint(&config.gateway, &keys),
            Some(tls::gateway_server(&config.gateway, &keys).unwrap().settings),
            std::net::UdpSocket::bind("127.0.0.1:0").unwrap(),
            Arc::new(quinn::TokioRuntime),
        )
        .unwrap();
        tokio::task::spawn_local(Rc::clone(&net.server).run(endpoint.clone()));
        let address = endpoint.local_addr().unwrap();
        let cluster_view = Arc::clone(&shared.cluster_view);
        let (exchange, peer_inbox) = (Arc::clone(&shared.exchange), Arc::clone(&shared.peer_inbox));
        Self {
            node: Some(node),
            remains: None,
            cluster_view,
            exchange,
            peer_inbox,
            kek,
            net: net.server,
            worker,
            address,
            _endpoint: endpoint,
        }
    }

    /// Makes a site the leader in this site's view. If it is this site itself, its directory is
    /// complete.
    pub fn set_leader(&self, leader: u8) {
        self.set_leader_in(leader, 1);
    }

    /// As [`Self::set_leader`], in this term.
    pub fn set_leader_in(&self, leader: u8, term: u64) {
        self.cluster_view.publish_leader(shard(), term, leader);
        if leader == self.cluster_view.site() {
            self.sync_merchants(term);
        }
    }

    /// Signals that the worker has passed on all merchants from before `term`.
    pub fn sync_merchants(&self, term: u64) {
        let mut out = self.exchange.out_batch();
        out.newly_led.push((shard(), term));
        assert!(self.exchange.push_out(out).is_ok(), "the network thread keeps up");
    }

    /// Keeps waiting requests from timing out if the machine stalls.
    pub fn extend_timeout(&self) {
        self.forward().leader_wait_us.set(60_000_000);
    }

    /// Waits until a number of requests wait for a leader here.
    pub async fn await_parked(&self, requests: usize) {
        let waits = || self.forward().waiting.borrow().len() == requests;
        eventually_async("they wait", waits).await;
    }

    /// The merchant with one key.
    pub fn with_key(&self, key_id: u32) -> Merchant {
        let secret = Secret::new(secret_of(key_id).to_vec());
        let key = self.kek.wrap(&mch_id(), key_id, KeyKind::HmacSha256, &secret).unwrap();
        Merchant { keys: vec![key], ..merchant() }
    }

    /// Adds a merchant to this site's directory.
    pub fn put_merchant(&self, merchant: &Merchant) {
        assert_eq!(self.net.merchants.directory.borrow_mut().put(merchant), 0);
    }

    pub fn worker(&self) -> MutexGuard<'_, State> {
        self.worker.state.lock().unwrap()
    }

    pub fn forward(&self) -> &Forwarder {
        self.net.forward.as_ref().unwrap()
    }

    pub async fn await_requests(&self, requests: usize) {
        let seen = || self.worker().seen.len() >= requests;
        eventually_async("the worker sees the requests", seen).await;
    }

    /// Whether no request has left any state behind.
    pub fn is_idle(&self) -> bool {
        let forward = self.forward();
        self.net.load.outstanding.get() == 0
            && forward.pending.borrow().tickets(|_| true).is_empty()
            && forward.waiting.borrow().is_empty()
            && forward
                .sites
                .iter()
                .all(|site| site.in_flight.get() == 0 && site.executing.get() == 0)
    }

    /// The process dies, as far as other sites can see.
    pub async fn die(&mut self) {
        let Node { peers, shared, net_wake } = self.node.take().unwrap();
        tokio::task::spawn_blocking(move || peers.kill()).await.unwrap();
        self.remains = Some((shared, net_wake));
    }

    /// Restarts the site's peer connections.
    pub fn revive(&mut self, cluster: &Cluster) {
        let (shared, net_wake) = self.remains.take().unwrap();
        let peers = Node::peers(cluster.config(self.cluster_view.site()), &shared);
        self.node = Some(Node { peers, shared, net_wake });
    }
}

/// A gateway with one stream.
pub struct Gateway {
    pub _endpoint: quinn::Endpoint,
    pub _quic: quinn::Connection,
    pub send: quinn::SendStream,
    pub recv: quinn::RecvStream,
    pub splitter: Splitter,
    pub responses: VecDeque<(u64, Code, u8, i64, u32)>,
}

impl Gateway {
    pub async fn connect(cluster: &Cluster, site: &Site) -> Self {
        Self::connect_with(cluster, site, quinn::TransportConfig::default()).await
    }

    pub async fn connect_with(
        cluster: &Cluster,
        site: &Site,
        transport: quinn::TransportConfig,
    ) -> Self {
        let file = |name: &str| cluster.dir.path().join("certs").join(name);
        let ca = file("ca.pem");
        let credentials = Credentials::load(&file("gw-1.pem"), &file("gw-1.key"), &ca).unwrap();
        let tls = credentials.client(tls::ALPN_GATEWAY).unwrap();
        let crypto = quinn::crypto::rustls::QuicClientConfig::try_from(tls).unwrap();
        let mut config = quinn::ClientConfig::new(Arc::new(crypto));
        config.transport_config(Arc::new(transport));
        let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        let name = &cluster.config(site.cluster_view.site()).this_site().server_name;
        let quic = endpoint.connect_with(config, site.address, name).unwrap().await.unwrap();
        let (send, recv) = quic.open_bi().await.unwrap();
        let (splitter, responses) = (Splitter::new(), VecDeque::new());
        Self { _endpoint: endpoint, _quic: quic, send, recv, splitter, responses }
    }

    pub async fn query(&mut self, correlation: u64, wait_ms: u32) {
        self.queries(std::iter::once(correlation), wait_ms).await;
    }

    /// Sends many queries at once.
    pub async fn queries(&mut self, correlations: impl Iterator<Item = u64>, wait_ms: u32) {
        let request = OrderRequest {
            mch_id: mch_id(),
            order: OrderRef::OutTradeNo(OutTradeNo::parse(b"T1").unwrap()),
            refresh: false,
            wait_ms,
            auth: Auth::NONE,
        };
        let mut frames = Vec::new();
        correlations.for_each(|correlation| {
            request.encode_frame(kind::QUERY, correlation, &mut frames);
        });
        self.send.write_all(&frames).await.unwrap();
    }

    /// Sends a pay request, signed with the key of this ID.
    pub async fn pay(&mut self, correlation: u64, key_id: u32, wait_ms: u32) {
        let now_ms = clock::now().wall_us / 1000;
        let auth = Auth { key_id, timestamp_ms: now_ms, nonce: 1, signature: b"" };
        let pay = Pay {
            amount: Amount::new(5).unwrap(),
            time_expire_ms: now_ms + 600_000,
            wait_ms,
            currency: Currency::new(*b"CNY").unwrap(),
            method: Method::Wallet,
            scene: Scene::App,
            client_ip: [0; 16],
            mch_id: mch_id(),
            out_trade_no: OutTradeNo::parse(b"T1").unwrap(),
            payer_token: b"token",
            device_id: b"",
            notify: b"",
            tags: Tags { count: 0, encoded: b"" },
            auth,
            second: Auth::NONE,
        };
        let mut canonical = Vec::new();
        pay.canonical(&mut canonical);
        let signature = HmacKey::new(&secret_of(key_id)).sign(&canonical);
        let pay = Pay { auth: Auth { signature: &signature, ..auth }, ..pay };
        let mut frame = Vec::new();
        pay.encode_frame(correlation, &mut frame);
        self.send.write_all(&frame).await.unwrap();
    }

    pub async fn refund(&mut self, correlation: u64) {
        let refund = Refund {
            mch_id: mch_id(),
            order: OrderRef::OutTradeNo(OutTradeNo::parse(b"T1").unwrap()),
            out_refund_no: OutRefundNo::parse(b"R1").unwrap(),
            amount: Amount::new(5).unwrap(),
            currency: Currency::new(*b"CNY").unwrap(),
            reason: b"",
            wait_ms: 30_000,
            auth: Auth::NONE,
        };
        let mut frame = Vec::new();
        refund.encode_frame(correlation, &mut frame);
        self.send.write_all(&frame).await.unwrap();
    }

    /// Accepts the control stream, and reads its HELLO.
    pub async fn control(&self) -> Control {
        let recv = self._quic.accept_uni().await.unwrap();
        let mut control = Control { recv, splitter: Splitter::new(), frames: VecDeque::new() };
        assert_eq!(control.frame().await.0, kind::HELLO);
        control
    }

    /// Reads `count` OK responses, and returns their sorted correlation IDs.
    pub async fn ok_responses(&mut self, count: u64) -> Vec<u64> {
        let mut ids = Vec::new();
        for _ in 0..count {
            let (correlation, code, ..) = self.response().await;
            assert_eq!(code, Code::Ok);
            ids.push(correlation);
        }
        ids.sort_unstable();
        ids
    }

    /// Reads a response: correlation ID, code, hint, responding site's ID and `retry_after_ms`.
    pub async fn response(&mut self) -> (u64, Code, u8, i64, u32) {
        while self.responses.is_empty() {
            let chunk = self.recv.read_chunk(65_536, true).await.unwrap().unwrap();
            let responses = &mut self.responses;
            let split = self.splitter.push(&chunk.bytes, |header, body| {
                let (body, parts) = decode_response(header.kind ^ kind::REPLY, body).unwrap();
                let (code, hint, amount, retry_ms) = match body.fields {
                    Fields::Order(b) => (b.code, b.leader_hint, b.amount, b.retry_after_ms),
                    Fields::Refund(b) => (b.code, b.leader_hint, b.amount, b.retry_after_ms),
                };
                let from_worker = (amount != 0).then_some(Moved(amount));
                assert_eq!(Moved::of(parts), from_worker, "the parts come with the fields");
                responses.push_back((header.correlation, code, hint, amount, retry_ms));
            });
            split.unwrap();
        }
        self.responses.pop_front().unwrap()
    }
}

/// A gateway's end of a control stream.
pub struct Control {
    recv: quinn::RecvStream,
    splitter: Splitter,
    frames: VecDeque<(u8, Vec<u8>)>,
}

impl Control {
    async fn frame(&mut self) -> (u8, Vec<u8>) {
        while self.frames.is_empty() {
            let chunk = self.recv.read_chunk(65_536, true).await.unwrap().unwrap();
            let frames = &mut self.frames;
            let keep = |header: Header, body: &[u8]| frames.push_back((header.kind, body.to_vec()));
            self.splitter.push(&chunk.bytes, keep).unwrap();
        }
        self.frames.pop_front().unwrap()
    }

    /// The term and site of the shard's next leader announcement.
    pub async fn leader(&mut self) -> (u64, u8) {
        let (kind, body) = self.frame().await;
        assert_eq!(kind, kind::LEADER);
        let leaders: Vec<Leader> = Leaders::decode(&body).unwrap().iter().collect();
        assert!(matches!(leaders[..], [leader] if leader.shard == shard()), "{leaders:?}");
        (leaders[0].term, leaders[0].site)
    }
}

/// Runs a test with `count` sites that are linked, and a gateway at the first.
pub fn with_sites<F: Future<Output = ()>>(
    count: u16,
    outstanding_max: usize,
    test: impl FnOnce(Rc<Cluster>, Vec<Site>, Gateway) -> F,
) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let cluster = Rc::new(Cluster::new(count));
        let sites: Vec<Site> =
            (1..=count as u8).map(|site| Site::start(&cluster, site, outstanding_max)).collect();
        for site in &sites {
            let linked = || {
                site.cluster_view.others().all(|to| site.cluster_view.route(to).unwrap().is_up())
            };
            eventually_async("the links come up", linked).await;
        }
        let gateway = Gateway::connect(&cluster, &sites[0]).await;
        test(cluster, sites, gateway).await;
    });
}

pub async fn idle(sites: &[Site]) {
    for site in sites {
        eventually_async("nothing is left of the requests", || site.is_idle()).await;
    }
}
