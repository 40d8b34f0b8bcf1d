//! Tests of the gateway server on loopback. No worker runs; they inspect the batches for it.

mod file_webhooks;
mod prehash;
mod service_accounts;
mod unknown_key;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::code::{Code, Method, OrderState, Scene};
use protocol::frame::{HEADER_LEN, Header};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{
    Ack, Auth, FieldAtFault, LongPoll, Moved, OrderRef, OrderReply, OrderRequest, Pay, Ping,
    Subscribe, Tags,
};
use protocol::money::{Amount, Currency};

use super::*;
use crate::config::GatewayEntry;
use crate::engine::Input;
use crate::engine::Now;
use crate::engine::merchant::{Limits, Merchant, MerchantStatus};
use crate::queues::exchange::Exchange;
use crate::serve::testing::{self, Cluster, Node, eventually_async};
use crate::tls::{Credentials, EndpointKeys};

const OUTSTANDING_MAX: usize = 8;
/// The capacity of the worker's queue, in batches.
const BATCHES: usize = 2;

struct Site {
    server: Rc<GatewayServer>,
    exchange: Arc<Exchange>,
    endpoint: quinn::Endpoint,
    client: quinn::Endpoint,
}

fn mch_id() -> MchId {
    MchId::parse(b"M000001").unwrap()
}

fn merchant() -> Merchant {
    let limits = Limits {
        pay_per_minute: 1,
        query_per_minute: 1,
        refund_per_minute: 1,
        burst: 1,
        daily_cap: 0,
        single_max: 0,
        second_signature_from: 0,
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

impl Site {
    fn new(cluster: &Cluster, outstanding_max: usize, gateways: u16) -> Self {
        let mut config = cluster.config(1).clone();
        config.gateways[0].trust_certificate = true;
        // A busy machine can stall a test for longer than the default.
        config.gateway.idle_timeout_ms = 60_000;
        config.gateways.extend((2..=gateways).map(|number| GatewayEntry {
            id: number,
            name: format!("gw-{number}"),
            trust_certificate: true,
            trust_caller_address: false,
            api_server: false,
            checkout_events: false,
        }));
        let mut shared = Node::shared(&config);
        let net_wake = Arc::new(tokio::sync::Notify::new());
        let exchange = Arc::new(Exchange::new(BATCHES, storage::Notify::new().unwrap(), net_wake));
        shared.exchange = Arc::clone(&exchange);
        let server = testing::net(&config, &shared, outstanding_max, None).server;
        server.merchants.directory.borrow_mut().put(&merchant());
        tokio::task::spawn_local(Rc::clone(&server.inbox).run());
        let keys = EndpointKeys::load_or_create(&config.data_dir).unwrap();
        let endpoint = quinn::Endpoint::new(
            tls::gateway_endpoint(&config.gateway, &keys),
            Some(tls::gateway_server(&config.gateway, &keys).unwrap().settings),
            std::net::UdpSocket::bind("127.0.0.1:0").unwrap(),
            Arc::new(quinn::TokioRuntime),
        )
        .unwrap();
        let file = |name: &str| cluster.dir.path().join("certs").join(name);
        let (cert, key) = (file("gw-1.pem"), file("gw-1.key"));
        let credentials = Credentials::load(&cert, &key, &file("ca.pem")).unwrap();
        let tls = credentials.client(tls::ALPN_GATEWAY).unwrap();
        let crypto = quinn::crypto::rustls::QuicClientConfig::try_from(tls).unwrap();
        let mut client = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        client.set_default_client_config(quinn::ClientConfig::new(Arc::new(crypto)));
        Self { server, exchange, endpoint, client }
    }

    fn serve(&self) {
        tokio::task::spawn_local(Rc::clone(&self.server).run(self.endpoint.clone()));
    }

    async fn connect(&self) -> quinn::Connection {
        let address = self.endpoint.local_addr().unwrap();
        let name = &self.server.config.this_site().server_name;
        self.client.connect(address, name).unwrap().await.unwrap()
    }

    /// Connections of gateways by their IDs, as `serve` registers them.
    async fn registered(&self, gateways: &[u16]) -> Vec<Rc<Connection>> {
        let accept = async { self.endpoint.accept().await.unwrap().await.unwrap() };
        let (quic, _client) = tokio::join!(accept, self.connect());
        let register = |&gateway: &u16| {
            let peer = Peer {
                trusted: true,
                ..self.server.authenticate(&quic, quic.remote_address().ip()).unwrap().0
            };
            self.server.connections.register(|id| self.server.connection(id, peer, gateway, &quic))
        };
        gateways.iter().map(register).collect()
    }

    /// Removes the queued batches and returns the items that the worker would get.
    fn worker_items(&self) -> Vec<Item> {
        let mut items = Vec::new();
        while let Some(mut batch) = self.exchange.pop() {
            items.extend(batch.items.drain(..).map(|(_, item)| item));
            self.exchange.recycle(batch);
        }
        items
    }

    /// Handles a frame as `read` does.
    fn handle(&self, connection: &Rc<Connection>, stream: &Rc<Stream>, frame: &[u8]) -> bool {
        self.handle_at(connection, stream, frame, clock::now())
    }

    fn handle_at(
        &self,
        connection: &Rc<Connection>,
        stream: &Rc<Stream>,
        frame: &[u8],
        now: Now,
    ) -> bool {
        let (head, body) = frame.split_first_chunk::<HEADER_LEN>().unwrap();
        let header = Header::decode(head).unwrap();
        request::handle_frame(&self.server, connection, stream, header, body, None, now)
    }
}

fn query(correlation: u64) -> Vec<u8> {
    let request = OrderRequest {
        mch_id: mch_id(),
        order: OrderRef::OutTradeNo(OutTradeNo::parse(b"T1").unwrap()),
        refresh: false,
        wait_ms: 0,
        auth: Auth::NONE,
    };
    let mut frame = Vec::new();
    request.encode_frame(kind::QUERY, correlation, &mut frame);
    frame
}

/// A pay request that the test may make invalid.
fn pay(payer_token: &str, method: Method) -> Pay<'_> {
    Pay {
        mch_id: mch_id(),
        out_trade_no: OutTradeNo::parse(b"T1").unwrap(),
        amount: Amount::new(100).unwrap(),
        currency: Currency::new(*b"CNY").unwrap(),
        method,
        scene: Scene::App,
        payer_token: payer_token.as_bytes(),
        device_id: b"",
        client_ip: [0; 16],
        time_expire_ms: 1,
        notify: b"",
        wait_ms: 0,
        tags: Tags::default(),
        auth: Auth::NONE,
        second: Auth::NONE,
    }
}

fn subscribe(correlation: u64) -> Vec<u8> {
    let mut frame = Vec::new();
    Subscribe.encode_frame(correlation, &mut frame);
    frame
}

fn ack(event_id: u64) -> Vec<u8> {
    let mut frame = Vec::new();
    Ack { event_id }.encode_frame(1, &mut frame);
    frame
}

fn event(event_id: u64) -> Event {
    Event {
        event_id,
        sequence: 1,
        mch_id: mch_id(),
        out_trade_no: OutTradeNo::parse(b"T1").unwrap(),
        transaction_id: protocol::id::TransactionId::new(0, 1),
        state: OrderState::Paid,
        reason: protocol::code::Reason::None,
        out_refund_no: ShortText::EMPTY,
        refund_state: protocol::code::RefundState::None,
        amount: 1,
        currency: protocol::money::Currency::new(*b"CNY").unwrap(),
        at_ms: 1,
    }
}

/// The one order reply in a stream's buffer, which it leaves empty.
fn take_reply(stream: &Stream) -> OrderReply {
    take_reply_and_field(stream).0
}

/// As [`take_reply`], and also returns the invalid field.
fn take_reply_and_field(stream: &Stream) -> (OrderReply, Option<String>) {
    let bytes = stream.buffer.take();
    let (head, body) = bytes.split_first_chunk::<HEADER_LEN>().expect("a response");
    assert_eq!(Header::decode(head).unwrap().length as usize, body.len());
    let (reply, parts) = OrderReply::decode_with_parts(body).unwrap();
    (reply, FieldAtFault::of(parts).map(|field| field.0.to_string()))
}

/// Runs with a site of its own that knows two gateways, on one thread.
fn with_site(test: impl AsyncFnOnce(Site)) {
    with_gateways(2, test);
}

fn with_gateways(gateways: u16, test: impl AsyncFnOnce(Site)) {
    with_capacity(OUTSTANDING_MAX, gateways, test);
}

fn with_capacity(outstanding_max: usize, gateways: u16, test: impl AsyncFnOnce(Site)) {
    with_cluster(&Cluster::new(1), outstanding_max, gateways, test);
}

fn with_cluster(
    cluster: &Cluster,
    outstanding_max: usize,
    gateways: u16,
    test: impl AsyncFnOnce(Site),
) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let local = tokio::task::LocalSet::new();
    local.block_on(&runtime, async { test(Site::new(cluster, outstanding_max, gateways)).await });
}

#[test]
fn a_draining_connection_stays_open_only_for_pending_requests() {
    let second = 1_000_000;
    for (elapsed_us, in_flight, ended) in [
        (0, 0, false),
        (2 * second, 0, false),
        (2 * second + 1, 0, true),
        (2 * second + 1, 1, false),
        (10 * second, 1, false),
        (10 * second + 1, 1, true),
    ] {
        assert_eq!(is_grace_over(elapsed_us, in_flight), ended, "{elapsed_us} {in_flight}");
    }
}

/// The streams that arrive with the end of a connection are read after it was forgotten.
#[test]
fn frames_of_a_closed_connection_are_ignored() {
    with_site(async |site| {
        let connections = site.registered(&[1, 1]).await;
        for (connection, forgotten) in connections.iter().zip([true, false]) {
            let stream = connection.streams.open().unwrap();
            assert!(!site.handle(connection, &stream, &query(1)));
            assert_eq!((site.server.load.outstanding.get(), connection.gateway_load.get()), (1, 1));
            if forgotten {
                site.server.forget(connection);
            } else {
                // Closed by us, and not forgotten yet.
                connection.close(CloseCode::SlowPeer, "test");
            }
            assert!(!site.handle(connection, &stream, &query(2)));
            assert!(!site.handle(connection, &stream, &subscribe(3)));
            assert!(!stream.subscribed.get());
            if !forgotten {
                site.server.forget(connection);
            }
            assert_eq!((site.server.load.outstanding.get(), connection.gateway_load.get()), (0, 0));
        }
        let mut items = Vec::new();
        eventually_async("the batch is handed over", || {
            items.extend(site.worker_items());
            items.len() >= 4
        })
        .await;
        assert!(!items.iter().any(|item| matches!(item, Item::Input(Input::Subscribe { .. }))));
    });
}

#[test]
fn one_gateway_gets_at_most_half_of_the_capacity() {
    with_site(async |site| {
        let connections = site.registered(&[1, 1, 2]).await;
        let streams: Vec<_> = connections.iter().map(|it| it.streams.open().unwrap()).collect();
        let send = |at: usize, correlation: u64| {
            let rejected = site.handle(&connections[at], &streams[at], &query(correlation));
            rejected.then(|| take_reply(&streams[at]))
        };
        for correlation in 0..OUTSTANDING_MAX as u64 / 2 {
            assert!(send(correlation as usize % 2, correlation).is_none());
        }
        for at in [0, 1] {
            let rejected = send(at, 100).expect("its half is used up, whatever the connection");
            assert_eq!((rejected.code, rejected.state), (Code::Overloaded, OrderState::None));
            assert!(rejected.retry_after_ms > 0);
        }
        for correlation in 0..OUTSTANDING_MAX as u64 / 2 {
            assert!(send(2, correlation).is_none(), "the other gateway is served");
        }
        assert_eq!(site.server.load.outstanding.get(), OUTSTANDING_MAX);
        // A response frees capacity for its gateway, and so does the end of a connection.
        let waiter = Waiter {
            connection: connections[0].id,
            stream: streams[0].slot,
            kind: kind::QUERY,
            correlation: 0,
        };
        let response = Reply::rejection(waiter, Code::OrderNotFound, 0);
        site.server.connections.respond(&response, &[], 0);
        assert_eq!(take_reply(&streams[0]).code, Code::OrderNotFound);
        assert!(send(1, 101).is_none());
        assert!(send(1, 102).is_some());
        site.server.forget(&connections[0]);
        assert!(send(1, 102).is_none());
        assert_eq!(connections[1].gateway_load.get(), OUTSTANDING_MAX / 2);
    });
}

#[test]
fn long_polls_leave_half_of_the_capacity_and_do_not_delay_a_stop() {
    with_capacity(16, 2, async |site| {
        let connections = site.registered(&[1, 2]).await;
        let mut poll = query(1);
        LongPoll { hold_ms: 9, known_state: 2 }.encode(&mut poll);
        frame::end(&mut poll, 0);
        let send = |at: usize, count: usize| {
            let stream = connections[at].streams.open().unwrap();
            assert!((0..count).all(|_| !site.handle(&connections[at], &stream, &poll)));
        };
        site.server.load.draining.set(true);
        send(0, 1);
        site.server.load.draining.set(false);
        send(0, 4);
        send(1, 4);
        let mut waits = Vec::new();
        eventually_async("the batch is handed over", || {
            let items = site.worker_items();
            waits.extend(items.iter().filter_map(Item::origin).map(|it| it.wait_us / 1000));
            waits.len() == 9
        })
        .await;
        assert_eq!(waits, [1, 9, 9, 9, 1, 9, 9, 9, 1]);
    });
}

#[test]
fn long_polls_leave_capacity_on_their_connection() {
    with_capacity(16, 1, async |site| {
        let connections = site.registered(&[1]).await;
        let stream = connections[0].streams.open().unwrap();
        let mut poll = query(1);
        LongPoll { hold_ms: 9, known_state: 2 }.encode(&mut poll);
        frame::end(&mut poll, 0);
        // By default, all polls that an HTTP server sends on one connection are held.
        connections[0].in_flight.set(crate::config::http::REQUESTS_PER_CLIENT as u32 - 1);
        assert!((0..2).all(|_| !site.handle(&connections[0], &stream, &poll)));
        let mut waits = Vec::new();
        eventually_async("the batch is handed over", || {
            let items = site.worker_items();
            waits.extend(items.iter().filter_map(Item::origin).map(|it| it.wait_us / 1000));
            waits.len() == 2
        })
        .await;
        assert_eq!(waits, [9, 1]);
    });
}

#[test]
fn a_single_gateway_gets_the_whole_capacity() {
    with_gateways(1, async |site| {
        let connection = site.registered(&[1]).await.remove(0);
        let stream = connection.streams.open().unwrap();
        for correlation in 0..OUTSTANDING_MAX as u64 {
            assert!(!site.handle(&connection, &stream, &query(correlation)));
        }
        assert!(site.handle(&connection, &stream, &query(100)));
        assert_eq!(take_reply(&stream).code, Code::Overloaded);
    });
}

#[test]
fn a_loaded_site_admits_only_gateways_with_few_requests() {
    with_capacity(1_000, 2, async |site| {
        let connections = site.registered(&[1, 2]).await;
        let streams: Vec<_> = connections.iter().map(|it| it.streams.open().unwrap()).collect();
        let exchange = &site.exchange;
        exchange.load_max.store(100, Ordering::Relaxed);
        site.server.load.outstanding.set(200);
        connections[0].gateway_load.set(150);
        for (waiting, taken) in [(100, [true, true]), (101, [false, true]), (126, [false; 2])] {
            exchange.begun.store(waiting, Ordering::Relaxed);
            for (at, taken) in taken.into_iter().enumerate() {
                let rejected = site.handle(&connections[at], &streams[at], &query(7));
                assert_eq!(rejected, !taken, "gateway {at} while {waiting} wait");
                if rejected {
                    assert_eq!(take_reply(&streams[at]).code, Code::Overloaded);
                }
            }
        }
    });
}

/// All HTTP callers are one gateway.
#[test]
fn a_loaded_site_sheds_a_gateways_busy_merchant_before_its_small_one() {
    with_capacity(800, 1, async |site| {
        let connection = site.registered(&[1]).await.remove(0);
        let stream = connection.streams.open().unwrap();
        let (other, mut small) = (MchId::parse(b"small").unwrap(), Vec::new());
        Pay { mch_id: other, ..pay("token", Method::Wallet) }.encode_frame(0, &mut small);
        site.server.merchants.directory.borrow_mut().put(&Merchant { mch_id: other, ..merchant() });
        let now = clock::now();
        let takes = |frame: &[u8]| !site.handle_at(&connection, &stream, frame, now);
        let flood = |count| (0..count).filter(|_| takes(&query(1))).count();
        assert!(flood(600) == 600 && takes(&small));

        site.exchange.load_max.store(1_000, Ordering::Relaxed);
        site.exchange.begun.store(1_100, Ordering::Relaxed);
        assert!(flood(1) == 0 && takes(&small), "the worker's queue is full");
        site.exchange.begun.store(0, Ordering::Relaxed);
        assert!(flood(300) == 98 && takes(&small), "too many requests are open");
    });
}

#[test]
fn an_acknowledgement_counts_only_where_events_flow() {
    with_site(async |site| {
        let connection = site.registered(&[1]).await.remove(0);
        let (other, stream) =
            (connection.streams.open().unwrap(), connection.streams.open().unwrap());
        site.handle(&connection, &other, &ack(7));
        assert!(site.handle(&connection, &stream, &subscribe(3)), "it gets a response");
        site.handle(&connection, &stream, &ack(8));
        site.handle(&connection, &other, &ack(9));
        let mut items = Vec::new();
        eventually_async("the batch is handed over", || {
            items.extend(site.worker_items());
            items.len() >= 2
        })
        .await;
        let [
            Item::Input(Input::Subscribe { waiter: subscriber, gateway: 1 }),
            Item::Input(Input::EventAck { event_id: 8, waiter }),
        ] = items[..]
        else {
            panic!("{} items", items.len())
        };
        let named = (connection.id, stream.id);
        assert_eq!((subscriber.connection, subscriber.stream), named);
        assert_eq!((waiter.connection, waiter.stream), named);
        other.closed.set(true);
        assert!(!site.handle(&connection, &other, &subscribe(4)), "nobody would hear the events");
        assert!(!other.subscribed.get());
    });
}

#[test]
fn a_full_stream_pauses_its_subscription_also_when_that_is_renewed() {
    with_site(async |site| {
        let connection = site.registered(&[1]).await.remove(0);
        let stream = connection.streams.open().unwrap();
        site.handle(&connection, &stream, &subscribe(3));
        let waiter =
            Waiter { connection: connection.id, stream: stream.id, kind: 0, correlation: 3 };
        while connection.event(
            &waiter,
            &event(1),
            (&EventParts::default(), None),
            &site.server.inbox,
            &mut Vec::new(),
        ) {}
        assert!(!connection.gone.get(), "events close no connection");
        site.handle(&connection, &stream, &subscribe(4));
        let mut items = Vec::new();
        eventually_async("the batch is handed over", || {
            items.extend(site.worker_items());
            !items.is_empty()
        })
        .await;
        let pauses =
            |item: &Item| matches!(item, Item::Input(Input::PauseEvents { paused: true, .. }));
        assert_eq!(items.iter().map(pauses).collect::<Vec<_>>(), [false, true, false, true]);
    });
}

#[test]
fn a_paused_subscription_does_not_raise_the_limit_on_unread_responses() {
    with_site(async |site| {
        let connection = site.registered(&[1]).await.remove(0);
        let stream = connection.streams.open().unwrap();
        stream.subscribed.set(true);
        let waiter =
            Waiter { connection: connection.id, stream: stream.id, kind: 0, correlation: 3 };
        while !stream.paused.get() {
            connection.event(
                &waiter,
                &event(1),
                (&EventParts::default(), None),
                &site.server.inbox,
                &mut Vec::new(),
            );
        }
        for (responses, is_closed) in [(UNREAD_MAX, false), (1, true)] {
            stream.buffer.borrow_mut().extend(std::iter::repeat_n(0, responses));
            connection.bound_unread(&stream);
            assert_eq!(connection.gone.get(), is_closed);
        }
    });
}

#[test]
fn a_subscription_ends_with_its_stream_and_its_events_reach_no_other() {
    with_site(async |site| {
        site.serve();
        let quic = site.connect().await;
        let mut items = Vec::new();
        let mut wait_for = async |what: &str, is_it: &dyn Fn(&Item) -> bool| {
            let mut found = None;
            eventually_async(what, || {
                items.extend(site.worker_items());
                found = items.iter().position(is_it);
                found.is_some()
            })
            .await;
            items.remove(found.unwrap())
        };
        let mut ended = Vec::new();
        for reset in [true, false] {
            let (mut send, mut recv) = quic.open_bi().await.unwrap();
            send.write_all(&subscribe(5)).await.unwrap();
            let subscribed = wait_for("subscribed", &|item| {
                matches!(item, Item::Input(Input::Subscribe { .. }))
            });
            let Item::Input(Input::Subscribe { waiter, gateway: 1 }) = subscribed.await else {
                panic!("gateway 1")
            };
            if reset {
                send.reset(0_u32.into()).unwrap()
            } else {
                send.finish().unwrap()
            }
            let unsubscribed = wait_for("unsubscribed", &|item| {
                matches!(item, Item::Input(Input::Unsubscribe { .. }))
            })
            .await;
            let Item::Input(Input::Unsubscribe { connection, stream }) = unsubscribed else {
                unreachable!()
            };
            assert_eq!((connection, stream), (waiter.connection, waiter.stream));
            // Then the server finishes its side: the response, and no more.
            let response = recv.read_to_end(1_000).await.unwrap();
            assert_eq!(response.len(), HEADER_LEN + 2);
            ended.push(waiter);
        }
        assert_eq!(stream_slot(ended[0].stream), stream_slot(ended[1].stream), "one slot");
        assert_ne!(ended[0].stream, ended[1].stream);

        // An event that was in flight finds its slot taken by another subscription.
        let connection = site.server.connections.all().remove(0);
        let stream = connection.streams.open().unwrap();
        stream.subscribed.set(true);
        assert_eq!(stream.slot, stream_slot(ended[0].stream));
        let mut dirty = Vec::new();
        for waiter in &ended {
            assert!(!connection.event(
                waiter,
                &event(1),
                (&EventParts::default(), None),
                &site.server.inbox,
                &mut dirty
            ));
        }
        assert!(stream.buffer.borrow().is_empty() && dirty.is_empty());
        let waiter = Waiter { stream: stream.id, ..ended[0] };
        for moved in [None, Some(Moved(60))] {
            assert!(connection.event(
                &waiter,
                &event(1),
                (&EventParts { moved, ..EventParts::default() }, None),
                &site.server.inbox,
                &mut dirty
            ));
            let frame = stream.buffer.take();
            let (sent, parts) = Event::decode_with_parts(&frame[HEADER_LEN..]).unwrap();
            assert_eq!((sent, Moved::of(parts)), (event(1), moved));
        }
        stream.subscribed.set(false);
        assert!(!connection.event(
            &waiter,
            &event(1),
            (&EventParts::default(), None),
            &site.server.inbox,
            &mut dirty
        ));
        assert!(stream.buffer.borrow().is_empty(), "unsubscribed meanwhile");
    });
}

#[test]
fn a_request_that_waited_too_long_is_rejected_without_decoding() {
    with_site(async |site| {
        let connections = site.registered(&[1]).await;
        let stream = connections[0].streams.open().unwrap();
        let (read, wait_us) = (clock::now(), site.server.config.worker.queue_delay_max_ms * 1_000);
        stream.read_us.set(read.mono_us);
        for (waited_us, rejected) in [(wait_us * 3 / 4, false), (wait_us * 3 / 4 + 1, true)] {
            let now = Now { mono_us: read.mono_us + waited_us, ..read };
            assert_eq!(site.handle_at(&connections[0], &stream, &query(1), now), rejected);
        }
        assert_eq!(take_reply(&stream).code, Code::Overloaded);
    });
}

/// A gateway's backlog is read over many turns of the thread, so that other streams do not wait for
/// all of it.
#[test]
fn a_stream_has_its_turn_and_then_the_others_have_theirs() {
    const QUERIES: usize = 2_000;
    with_capacity(2 * QUERIES, 1, async |site| {
        let accept = async { site.endpoint.accept().await.unwrap().await.unwrap() };
        let (quic, client) = tokio::join!(accept, site.connect());
        let (mut send, _recv) = client.open_bi().await.unwrap();
        for number in 0..QUERIES {
            send.write_all(&query(number as u64)).await.unwrap();
        }
        send.finish().unwrap();
        // All of it has arrived, and none has been read yet.
        send.stopped().await.unwrap();
        let (peer, gateway) = site.server.authenticate(&quic, quic.remote_address().ip()).unwrap();
        let register = |id| site.server.connection(id, peer, gateway, &quic);
        let connection = site.server.connections.register(register);
        let (send, recv) = quic.accept_bi().await.unwrap();
        site.server.open_stream(&connection, send, recv);
        eventually_async("a batch leaves", || site.exchange.waiting() > 0).await;
        let first = site.exchange.pop().unwrap().items.len();
        let most = turns::BYTES_PER_TURN / query(0).len() + 1;
        assert!(first <= most && most < QUERIES, "{first} in a turn, of at most {most}");
    });
}

/// An acknowledgement cannot be rejected, so a stream that brings too many is not read.
#[test]
fn acknowledgements_wait_while_the_worker_does_not_take_them() {
    const ACKS: u64 = 100_000;
    with_site(async |site| {
        site.serve();
        let quic = site.connect().await;
        let (mut send, _recv) = quic.open_bi().await.unwrap();
        send.write_all(&subscribe(5)).await.unwrap();
        let written = tokio::task::spawn_local(async move {
            for id in 0..ACKS {
                send.write_all(&ack(id)).await.unwrap();
            }
            send.finish().unwrap();
        });
        eventually_async("the worker is behind", || site.server.inbox.is_half_full()).await;
        // Leave time for excess items to arrive if backpressure fails.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let (mut next, mut most) = (0, 0);
        eventually_async("all of them come", || {
            let items = site.worker_items();
            most = most.max(items.len());
            for item in items {
                if let Item::Input(Input::EventAck { event_id, .. }) = item {
                    assert_eq!(event_id, next, "in order, none left out");
                    next += 1;
                }
            }
            next == ACKS
        })
        .await;
        written.await.unwrap();
        // Each queued batch holds at most half its capacity, plus one piece of a stream.
        let window = site.server.config.gateway.stream_receive_window_kib as usize * 1024;
        let batch = crate::queues::inbox::ITEMS_MAX / 2 + window / ack(0).len();
        assert!(most <= BATCHES * batch, "{most} at once");
    });
}

/// The server's own responses are bounded like the worker's.
#[test]
fn a_gateway_that_reads_no_responses_is_closed() {
    with_site(async |site| {
        site.serve();
        let (quic, bystander) = (site.connect().await, site.connect().await);
        let (mut send, _unread) = quic.open_bi().await.unwrap();
        // A ping, a kind that does not exist, and a query that cannot be read.
        let mut requests = Vec::new();
        Ping { token: 7 }.encode_frame(1, &mut requests);
        for kind in [0x77, kind::QUERY] {
            requests.extend([0, 0, 0, 0, kind, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]);
        }
        let many = requests.repeat(1_000);
        // This is far more than all flow-control windows hold.
        let (mut sent, mut highest) = (0, 0);
        while sent < 32 << 20 && send.write_all(&many).await.is_ok() {
            sent += many.len();
            for connection in site.server.connections.all() {
                connection.streams.each(|it| highest = highest.max(it.buffer.borrow().len()));
            }
        }
        eventually_async("it is closed", || quic.close_reason().is_some()).await;
        let Some(quinn::ConnectionError::ApplicationClosed(close)) = quic.close_reason() else {
            panic!("closed otherwise, {sent} bytes sent")
        };
        assert_eq!(close.error_code, CloseCode::SlowPeer.wire().into());
        // The buffer may exceed the bound by the responses to one piece of a stream.
        assert!(highest <= 2 * UNREAD_MAX, "{highest} bytes unread");
        let (mut send, mut recv) = bystander.open_bi().await.unwrap();
        send.write_all(&requests).await.unwrap();
        send.finish().unwrap();
        let responses = recv.read_to_end(1_000).await.unwrap();
        assert!(responses.len() > 3 * HEADER_LEN, "others are served");
    });
}

#[test]
fn a_rejection_names_the_invalid_field_but_not_its_value() {
    with_site(async |site| {
        let connections = site.registered(&[1]).await;
        let stream = connections[0].streams.open().unwrap();
        let mut frame = Vec::new();
        pay("tok", Method::Wallet).encode_frame(1, &mut frame);
        for (at, value, code, field) in [
            (0, 0, Code::InvalidAmount, "amount"),
            (20, b'c', Code::InvalidField, "currency"),
            (23, 9, Code::InvalidField, "method"),
            (41, 33, Code::InvalidField, "mch_id"),
        ] {
            let mut spoiled = frame.clone();
            spoiled[HEADER_LEN + at] = value;
            assert!(site.handle(&connections[0], &stream, &spoiled));
            let (reply, named) = take_reply_and_field(&stream);
            assert_eq!((reply.code, reply.state), (code, OrderState::None));
            assert_eq!(named.as_deref(), Some(field));
        }
        assert!(!site.handle(&connections[0], &stream, &frame), "whole, it is the worker's");
    });
}
