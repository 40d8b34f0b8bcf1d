//! Misbehaving gateways do not harm others: streams that end early, connections that end while the
//! switch hangs, and handshakes that never finish.

use std::net::SocketAddr;
use std::time::Duration;

use protocol::code::OrderState;
use protocol::message::{Ack, Event, Pay, Subscribe, kind};
use tests::Deployment;
use tests::gateway::{Credentials, Gateway, Merchant, client, frame, merchant, pay, signed_pay};

use crate::run;

/// Subscribes on a new stream and waits for the reply.
async fn subscribe(quic: &quinn::Connection) -> (quinn::SendStream, quinn::RecvStream) {
    let (mut send, mut recv) = quic.open_bi().await.unwrap();
    let mut bytes = Vec::new();
    Subscribe.encode_frame(9, &mut bytes);
    send.write_all(&bytes).await.unwrap();
    assert_eq!(frame(&mut recv).await.unwrap().0.kind, kind::SUBSCRIBE | kind::REPLY);
    (send, recv)
}

/// Pays, and acknowledges the event of each payment.
async fn pay_and_ack(
    gateway: &mut Gateway,
    m: &Merchant,
    (send, recv): &mut (quinn::SendStream, quinn::RecvStream),
    order_ids: &[&str],
) {
    for order_id in order_ids {
        let order = Pay { notify: b"shop", ..pay(m, order_id, 100) };
        let paid = gateway.order(&signed_pay(m, &order, 1)).await;
        assert_eq!(paid.state, OrderState::Paid, "{order_id}: {paid:?}");
        let (header, body) = frame(recv).await.unwrap();
        assert_eq!((header.kind, header.correlation), (kind::EVENT, 9), "{order_id}");
        let event = Event::decode(&body).unwrap();
        assert_eq!(event.out_trade_no.as_str(), *order_id);
        let mut bytes = Vec::new();
        Ack { event_id: event.event_id }.encode_frame(10, &mut bytes);
        send.write_all(&bytes).await.unwrap();
    }
}

/// The site repeats no event during the test.
fn serve_without_repetition(deployment: &Deployment) -> tests::Process {
    deployment.set("engine.event_retry_ms", 3_600_000);
    deployment.serve()
}

/// Waits without blocking the runtime, so that its connections keep sending.
pub(super) async fn until(what: &str, mut is_true: impl FnMut() -> bool) {
    let started = std::time::Instant::now();
    while !is_true() {
        assert!(started.elapsed() < Duration::from_secs(60), "{what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn a_subscription_whose_stream_ended_consumes_no_events() {
    let deployment = Deployment::init(20);
    let _channel = deployment.channel(&[]);
    let _switch = serve_without_repetition(&deployment);
    let m = merchant(&deployment, 0);
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        // The client resets one stream, finishes another, and stops reading a third.
        let (mut reset, _unread) = subscribe(&gateway.quic).await;
        let (mut finished, mut to_its_end) = subscribe(&gateway.quic).await;
        reset.reset(0_u32.into()).unwrap();
        finished.finish().unwrap();
        assert!(frame(&mut to_its_end).await.is_err(), "the switch finishes its side too");
        let mut events = subscribe(&gateway.quic).await;
        let order_ids = ["s-1", "s-2", "s-3", "s-4", "s-5", "s-6"];
        pay_and_ack(&mut gateway, &m, &mut events, &order_ids).await;
        assert_eq!(deployment.metric("events_total"), order_ids.len() as u64);
        until("all were taken over", || {
            let of = |shard| format!("shard=\"{shard}\"");
            (0..12).all(|shard| deployment.labelled_metric("outbox_events", &of(shard)) == 0)
        })
        .await;
    });
}

/// quinn yields streams that arrived with a connection's close before it reports the close.
#[test]
fn what_arrives_with_the_end_of_its_connection_leaves_nothing_behind() {
    let deployment = Deployment::init(20);
    deployment.set("engine.sync_wait_ms", 60_000);
    let channel = deployment.channel(&[]);
    let switch = serve_without_repetition(&deployment);
    let m = merchant(&deployment, 0);
    run(async {
        let mut leaving = Vec::new();
        for _ in 0..4 {
            leaving.push(Gateway::open(&deployment).await);
        }
        switch.signal("STOP");
        let mut streams = Vec::new();
        for (at, gateway) in leaving.iter().enumerate() {
            let mut bytes = Vec::new();
            Subscribe.encode_frame(9, &mut bytes);
            let order = pay(&m, &format!("gone-{at}"), 100);
            for bytes in [signed_pay(&m, &order, 1), bytes] {
                let (mut send, recv) = gateway.quic.open_bi().await.unwrap();
                send.write_all(&bytes).await.unwrap();
                send.finish().unwrap();
                streams.push((send, recv));
            }
        }
        // Time for the packets to leave: a close discards unsent data.
        tokio::time::sleep(Duration::from_millis(200)).await;
        for gateway in &leaving {
            gateway.quic.close(0_u32.into(), b"done");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        switch.signal("CONT");
        // The HTTP API server keeps its own connection.
        until("their end is noticed", || deployment.metric("connections") == 1).await;

        let mut gateway = Gateway::open(&deployment).await;
        let mut events = subscribe(&gateway.quic).await;
        let order_ids = ["n-1", "n-2", "n-3", "n-4", "n-5", "n-6"];
        pay_and_ack(&mut gateway, &m, &mut events, &order_ids).await;
        assert_eq!(deployment.metric("events_total"), order_ids.len() as u64);
        // The metric is published once a second, so only a 0 after another value is surely fresh.
        channel.signal("STOP");
        gateway.write(&signed_pay(&m, &pay(&m, "last", 100), 1)).await;
        until("it is counted", || deployment.metric("in_flight") > 0).await;
        channel.signal("CONT");
        gateway.read().await.unwrap();
        until("nothing is unanswered", || deployment.metric("in_flight") == 0).await;
    });
}

/// Relays packets to the switch from another address, 127.0.0.2, and passes back only QUIC Retry
/// packets. So the handshakes never finish.
async fn one_way(switch: SocketAddr) -> SocketAddr {
    const RETRY: u8 = 0xf0;
    let inside = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let outside = tokio::net::UdpSocket::bind("127.0.0.2:0").await.unwrap();
    outside.connect(switch).await.unwrap();
    let address = inside.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut up, mut down) = ([0; 2_048], [0; 2_048]);
        let mut client = None;
        loop {
            tokio::select! {
                Ok((len, from)) = inside.recv_from(&mut up) => {
                    client = Some(from);
                    outside.send(&up[..len]).await.unwrap();
                }
                Ok(len) = outside.recv(&mut down) => {
                    if let Some(client) = client.filter(|_| down[0] & RETRY == RETRY) {
                        inside.send_to(&down[..len], client).await.unwrap();
                    }
                }
            }
        }
    });
    address
}

#[test]
fn one_hosts_unfinished_handshakes_lock_no_other_out() {
    let deployment = Deployment::init(20);
    deployment.set("gateway.handshake_timeout_ms", 60_000);
    let _channel = deployment.channel(&[]);
    let _switch = deployment.serve();
    let m = merchant(&deployment, 0);
    run(async {
        let relay = one_way(deployment.address("gateway", "listen").parse().unwrap()).await;
        // A client without a certificate.
        let stranger = client(&deployment, &Credentials { alpn: b"payswitch/1", identity: None });
        let _pending: Vec<_> =
            (0..100).map(|_| stranger.connect(relay, "site-1.site.payswitch").unwrap()).collect();
        let rejected = || deployment.metric("connections_refused_total") >= 20;
        until("has too many tags", rejected).await;
        assert_eq!(deployment.metric("handshakes"), 16, "a quarter");
        let mut gateway = Gateway::open(&deployment).await;
        let paid = gateway.order(&signed_pay(&m, &pay(&m, "h-1", 100), 1)).await;
        assert_eq!(paid.state, OrderState::Paid);
        assert_eq!(deployment.metric("handshakes"), 16, "they are still under way");
    });
}
