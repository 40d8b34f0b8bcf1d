//! Tests the driver against in-process servers over loopback.

use super::*;
use crate::acks;
use crate::null;
use crate::pace::TICK;
use crate::plan::Op;
use crate::plan::Params;
use crate::testing::params;
use loadgen_common::config::Merchant;
use loadgen_common::{Stop, socket};
use protocol::code::{OrderState, Reason, RefundState};
use protocol::frame::{Header, Splitter};
use protocol::id::{MchId, ShortText, TransactionId};
use protocol::message::{self, Event, Pay, kind};
use rcgen::{CertificateParams, CertifiedIssuer, KeyPair};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::mpsc;

pub(super) const SHARDS: u16 = 12;

/// Writes the certificates of a CA, a site and a gateway to `dir`.
pub(super) fn certificates(dir: &Path) {
    let mut ca = CertificateParams::default();
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap();
    std::fs::write(dir.join("ca.pem"), ca.pem()).unwrap();
    for (name, dns) in [("site", "site-1.site.payswitch"), ("gw", "gw-1.gateway.payswitch")] {
        let key = KeyPair::generate().unwrap();
        let party = CertificateParams::new(vec![dns.to_owned()]).unwrap();
        let certificate = party.signed_by(&key, &ca).unwrap();
        std::fs::write(dir.join(format!("{name}.pem")), certificate.pem()).unwrap();
        std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}

fn credentials(dir: &Path, name: &str) -> Credentials {
    let file = |suffix: &str| dir.join(format!("{name}.{suffix}"));
    Credentials::load(&file("pem"), &file("key"), &dir.join("ca.pem")).ok().unwrap()
}

/// Starts a server on its own thread, so that its stalls do not block the driver. `serve` gets each
/// connection and its index.
pub(super) fn server<F, S>(dir: &Path, serve: S) -> SocketAddr
where
    F: Future<Output = ()> + 'static,
    S: Fn(quinn::Connection, usize) -> F + Send + 'static,
{
    let config = credentials(dir, "site")
        .server(ALPN_GATEWAY, tls::transport(64, 0, Duration::from_secs(5), None))
        .unwrap();
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        loadgen_common::on_runtime(async {
            let any = SocketAddr::from(([127, 0, 0, 1], 0));
            let endpoint = socket::endpoint(any, Some(config))?;
            sender.send(endpoint.local_addr().unwrap()).unwrap();
            let mut index = 0;
            while let Some(incoming) = endpoint.accept().await {
                if let Ok(quic) = incoming.await {
                    tokio::task::spawn_local(serve(quic, index));
                    index += 1;
                }
            }
            Ok(())
        })
        .unwrap();
    });
    receiver.recv().unwrap()
}

/// Returns a gateway configuration for these sites, whose IDs start at 1.
pub(super) fn gateway_of(dir: &Path, sites: &[SocketAddr]) -> GatewayFile {
    let site = |(at, address): (usize, &SocketAddr)| SiteEntry {
        id: at as u8 + 1,
        address: *address,
        server_name: "site-1.site.payswitch".to_owned(),
        admin: *address,
    };
    GatewayFile {
        name: "gw-1".to_owned(),
        cert: dir.join("gw.pem"),
        key: dir.join("gw.key"),
        ca: dir.join("ca.pem"),
        shards: SHARDS,
        merchants: dir.join("none"),
        channel_ledger_dir: dir.join("none"),
        sites: sites.iter().enumerate().map(site).collect(),
    }
}

/// Drives a phase against a server.
fn drive(dir: &Path, address: SocketAddr, phase: &Phase, deadline: Duration) -> Outcome {
    drive_to(gateway_of(dir, &[address]), phase, deadline, None)
}

/// Drives a phase of payments.
pub(super) fn drive_to(
    gateway: GatewayFile,
    phase: &Phase,
    deadline: Duration,
    acks: Option<AckWriter>,
) -> Outcome {
    let (plan, encoder, options) = pays(deadline, false);
    loadgen_common::on_runtime(async {
        let session = Session::connect(&gateway, plan, encoder, acks, options).await?;
        let outcome = session.run(phase, &Stop::new()).await?;
        session.close().await;
        Ok(outcome)
    })
    .unwrap()
}

/// The plan, encoder and options for a load of payments, with or without events.
fn pays(deadline: Duration, events: bool) -> (Rc<Plan>, Encoder, Options) {
    let params = Params { mix: crate::plan::Mix::of(1, 0, 0), notify: events, ..params() };
    let params = Params { duplicates_ppm: 0, conflicts_ppm: 0, expire_after_ms: 60_000, ..params };
    let merchant = |id: &String| Merchant {
        id: MchId::parse(id.as_bytes()).unwrap(),
        key_id: 1,
        key: loadgen_common::key::Key::hmac(b"secret"),
    };
    let encoder = Encoder::new(params.merchants.iter().map(merchant).collect());
    let plan = Rc::new(Plan::new(params).unwrap());
    let pace = Pace::Tick;
    let options = Options {
        connections: 1,
        grow_to: None,
        streams: 4,
        in_flight_max: 50_000,
        ignores_throttle: false,
        rejects_excess: false,
        deadline,
        follow: deadline,
        pace,
        tick: TICK,
        part: Part::ALL,
        stops_early: false,
        events,
    };
    (plan, encoder, options)
}

pub(super) fn phase(rate: f64, duration: Duration) -> Phase {
    let warmup = Duration::ZERO;
    let arrival = Arrival::Constant;
    Phase {
        arrival,
        rate,
        duration,
        warmup,
        closed_loop: None,
        live: crate::measure::live::Progress::Silent,
        traced: false,
    }
}

#[test]
fn a_stall_shows_in_planned_latency_and_hides_in_raw() {
    const WINDOW: u32 = 10;
    const STALL: Duration = Duration::from_millis(500);
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let address = server(dir.path(), |quic, _| async move {
        null::greet(&quic, SHARDS, WINDOW).await;
        // The stall begins with the first request, so it covers the whole plan on any machine.
        let (send, recv) = quic.accept_bi().await.unwrap();
        tokio::time::sleep(STALL).await;
        tokio::join!(null::stream(send, recv), null::streams(quic));
    });
    let started = Instant::now();
    let outcome = drive(dir.path(), address, &phase(1_000.0, STALL), Duration::from_secs(60));
    let (measure, elapsed_ns) = (outcome.measure, started.elapsed().as_nanos() as f64);
    assert_eq!((measure.ok, measure.not_sent, measure.timed_out), (500, 0, 0));
    let (planned, raw) = measure.overall();
    let planned = Duration::from_nanos(planned.quantile(0.99).unwrap());
    assert!(planned > STALL * 9 / 10, "planned p99 {planned:?} hides the stall");
    // Little's law holds at any speed. Latencies from planned times would give about 250.
    let in_flight = raw.parts().0.mean() * raw.count() as f64 / elapsed_ns;
    assert!(in_flight.round() <= WINDOW.into(), "raw latencies imply {in_flight} in flight");
}

#[test]
fn a_gateway_without_a_queue_rejects_what_exceeds_the_window() {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let address = server(dir.path(), |quic, _| async move {
        null::greet(&quic, SHARDS, 10).await;
        null::streams(quic).await;
    });
    for rejects_excess in [false, true] {
        let (plan, encoder, options) = pays(Duration::from_secs(60), false);
        let (gateway, options) =
            (gateway_of(dir.path(), &[address]), Options { rejects_excess, ..options });
        let burst = phase(1e7, Duration::from_micros(50));
        let outcome = loadgen_common::on_runtime(async {
            let session = Session::connect(&gateway, plan, encoder, None, options).await?;
            session.run(&burst, &Stop::new()).await
        });
        let measure = outcome.unwrap().measure;
        assert_eq!((measure.ok + measure.not_sent, measure.not_sent > 0), (500, rejects_excess));
    }
}

#[test]
fn after_a_lost_connection_the_same_bytes_are_sent_again() {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let seen: Arc<Mutex<HashMap<u64, Vec<u8>>>> = Arc::default();
    let (lost, again) = (Arc::clone(&seen), Arc::new(Mutex::new(0)));
    let repeated = Arc::clone(&again);
    // The first connection reads 100 requests and closes. The second compares and responds.
    let address = server(dir.path(), move |quic, index| {
        let (seen, repeated) = (Arc::clone(&lost), Arc::clone(&repeated));
        async move {
            null::greet(&quic, SHARDS, 10_000).await;
            while let Ok((send, recv)) = quic.accept_bi().await {
                let (seen, repeated) = (Arc::clone(&seen), Arc::clone(&repeated));
                let quic = quic.clone();
                tokio::task::spawn_local(async move {
                    compare(index, send, recv, &quic, &seen, &repeated).await;
                });
            }
        }
    });
    let phase = phase(1_000.0, Duration::from_millis(600));
    let measure = drive(dir.path(), address, &phase, Duration::from_secs(10)).measure;
    assert_eq!((measure.ok, measure.timed_out), (600, 0));
    let repeated = *again.lock().unwrap();
    assert!(repeated >= 100, "{repeated} requests came again");
    assert!(measure.resent >= 100, "{}", measure.resent);
}

async fn compare(
    index: usize,
    mut send: quinn::SendStream,
    mut recv: quinn::RecvStream,
    quic: &quinn::Connection,
    seen: &Mutex<HashMap<u64, Vec<u8>>>,
    repeated: &Mutex<u32>,
) {
    let (mut splitter, mut frames) = (Splitter::new(), Vec::new());
    while let Ok(Some(chunk)) = recv.read_chunk(1 << 16, true).await {
        let split = splitter.push(&chunk.bytes, |header, body| {
            let (pay, mut canonical) = (message::Pay::decode(body).unwrap(), Vec::new());
            pay.canonical(&mut canonical);
            let key = protocol::sign::MerchantKey::hmac(b"secret");
            assert!(key.verify(&canonical, pay.auth.signature), "left unsigned");
            let mut seen = seen.lock().unwrap();
            if index == 0 {
                seen.insert(header.correlation, body.to_vec());
                return;
            }
            if let Some(first) = seen.get(&header.correlation) {
                assert_eq!(first, body, "other bytes");
                *repeated.lock().unwrap() += 1;
            }
            null::reply(header, body, &mut frames);
        });
        split.unwrap();
        if index == 0 && seen.lock().unwrap().len() >= 100 {
            quic.close(0_u32.into(), b"lost");
            return;
        }
        if send.write_all(&frames).await.is_err() {
            return;
        }
        frames.clear();
    }
}

/// A site that responds WAIT_PAYER to a payment, PAID to a query and CLOSED to a reversal.
async fn with_payers(mut send: quinn::SendStream, mut recv: quinn::RecvStream) -> Option<()> {
    let (mut splitter, mut replies, mut out) = (Splitter::new(), Vec::new(), Vec::new());
    while let Some(chunk) = recv.read_chunk(1 << 16, true).await.ok()? {
        splitter.push(&chunk.bytes, |header, body| null::reply(header, body, &mut replies)).ok()?;
        let mut split = Splitter::new();
        let split = split.push(&replies, |header, body| {
            let state = match header.kind & !kind::REPLY {
                kind::PAY => OrderState::WaitPayer,
                kind::REVERSE => OrderState::Closed,
                _ => OrderState::Paid,
            };
            let reply = message::OrderReply { state, ..message::OrderReply::decode(body).unwrap() };
            reply.encode_frame(header.kind, header.correlation, &mut out);
        });
        split.ok()?;
        send.write_all(&out).await.ok()?;
        replies.clear();
        out.clear();
    }
    None
}

#[test]
fn a_waiting_payment_is_no_error_and_can_be_queried_and_reversed() {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let address = server(dir.path(), |quic, _| async move {
        null::greet(&quic, SHARDS, 1_000).await;
        while let Ok((send, recv)) = quic.accept_bi().await {
            tokio::task::spawn_local(with_payers(send, recv));
        }
    });
    let gateway = gateway_of(dir.path(), &[address]);
    let (plan, encoder, options) = pays(Duration::from_secs(10), false);
    let mix = crate::plan::Mix { reverse: 2, ..crate::plan::Mix::of(10, 0, 0) };
    let plan = Plan::new(Params { mix, lag: 50, ..plan.params().clone() }).unwrap();
    loadgen_common::on_runtime(async {
        let session = Session::connect(&gateway, Rc::new(plan), encoder, None, options).await?;
        let phase = phase(500.0, Duration::from_secs(1));
        let measure = session.run(&phase, &Stop::new()).await?.measure;
        assert_eq!((measure.ok, measure.rejected), (measure.sent, 0));
        let states = measure.by_state();
        assert!(states["WAIT_PAYER"] > 300 && states["CLOSED"] > 30, "{states:?}");
        assert!(session.payments(KnownState::is_open).len() > 300);
        assert_eq!(session.await_final(Duration::from_secs(10), &Stop::new()).await?, 0);
        session.close().await;
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_stopped_bulk_query_fails() {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let address = server(dir.path(), |quic, _| async move {
        null::greet(&quic, SHARDS, 1_000).await;
        quic.closed().await;
    });
    let gateway = gateway_of(dir.path(), &[address]);
    let (plan, encoder, options) = pays(Duration::from_secs(3_600), false);
    let (queried, left) = loadgen_common::on_runtime(async {
        let session = Session::connect(&gateway, plan, encoder, None, options).await?;
        session.remember(0..5);
        let stop = Stop::new();
        stop.notify_one();
        let queried = session.query(&[0, 1, 2, 3, 4], &stop).await.map(|measure| measure.responded);
        // A stopped `await_final` does not fail: it returns how many are left.
        stop.notify_one();
        let left = session.await_final(Duration::from_secs(3_600), &stop).await?;
        session.close().await;
        Ok((queried, left))
    })
    .unwrap();
    assert_eq!(queried.map_err(|failure| failure.exit), Err(loadgen_common::Exit::Invalid));
    assert_eq!(left, 5);
}

#[test]
fn a_silent_switch_leaves_everything_unknown_and_infinitely_slow() {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let address = server(dir.path(), |quic, _| async move {
        null::greet(&quic, SHARDS, 1_000).await;
        let _streams = quic.accept_bi().await;
        quic.closed().await;
    });
    let phase = phase(500.0, Duration::from_millis(400));
    let measure = drive(dir.path(), address, &phase, Duration::from_millis(300)).measure;
    assert_eq!((measure.ok, measure.timed_out, measure.sent), (0, 200, 200));
    assert_eq!(measure.overall().0.quantile(0.5), None);
}

#[test]
fn what_exceeds_the_limit_is_shed_and_counted() {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let address = server(dir.path(), |quic, _| async move {
        null::greet(&quic, SHARDS, 10).await;
        let _streams = quic.accept_bi().await;
        quic.closed().await;
    });
    let phase = phase(2_000_000.0, Duration::from_millis(100));
    let measure = drive(dir.path(), address, &phase, Duration::from_millis(200)).measure;
    // Abandoned requests free capacity for a few more of the backlog.
    assert!((10..=100).contains(&measure.sent), "{}", measure.sent);
    assert_eq!(measure.sent, measure.timed_out);
    assert_eq!(measure.sent + measure.not_sent, 200_000);
    // All of them count as infinitely slow, in each operation's figures too.
    let (all, _) = measure.overall();
    assert_eq!((all.count(), all.infinite()), (200_000, 200_000));
    assert_eq!(measure.admitted().count(), measure.timed_out);
}

#[test]
fn cpu_time_is_parsed_from_proc_stat() {
    let line = "12 (a) b) c) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20";
    assert_eq!(cpu_of_stat(line), Some(2.0));
    assert!(cpu_of_stat("12 (x").is_none());
    assert!(cpu_seconds() >= 0.0);
}

/// The events that the gateway has not acknowledged yet.
type Unacked = Arc<Mutex<HashMap<u64, Event>>>;

/// Responds to payments, and repeats unacknowledged events on the subscription's stream.
async fn with_events(
    mut send: quinn::SendStream,
    mut recv: quinn::RecvStream,
    unacked: Unacked,
) -> Option<()> {
    let (mut splitter, mut listens) = (Splitter::new(), None);
    loop {
        let mut out = Vec::new();
        let mut take = |header: Header, body: &[u8]| match header.kind {
            kind::SUBSCRIBE => {
                listens = Some(header.correlation);
                message::Subscribe::reply_frame(header.correlation, &mut out);
            }
            kind::ACK => {
                unacked.lock().unwrap().remove(&message::Ack::decode(body).unwrap().event_id);
            }
            _ => {
                let pay = Pay::decode(body).unwrap();
                assert!(!pay.notify.is_empty());
                let mut unacked = unacked.lock().unwrap();
                let event = event(&pay, unacked.len() as u64);
                unacked.insert(header.correlation, Event { event_id: header.correlation, ..event });
                null::reply(header, body, &mut out);
            }
        };
        let next = tokio::time::timeout(Duration::from_millis(20), recv.read_chunk(4_096, true));
        if let Ok(chunk) = next.await {
            splitter.push(&chunk.ok()??.bytes, &mut take).unwrap();
        }
        if let Some(correlation) = listens {
            let unacked = unacked.lock().unwrap();
            unacked.values().for_each(|event| event.encode_frame(correlation, &mut out));
        }
        send.write_all(&out).await.ok()?;
    }
}

fn event(pay: &Pay<'_>, n: u64) -> Event {
    Event {
        event_id: n,
        sequence: 1,
        mch_id: pay.mch_id,
        out_trade_no: pay.out_trade_no,
        transaction_id: TransactionId::new(1, n + 1),
        state: OrderState::Paid,
        reason: Reason::None,
        out_refund_no: ShortText::EMPTY,
        refund_state: RefundState::None,
        amount: pay.amount.minor(),
        currency: pay.currency,
        at_ms: 1,
    }
}

#[test]
fn events_are_logged_acknowledged_and_awaited() {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let unacked = Unacked::default();
    let events = Arc::clone(&unacked);
    let address = server(dir.path(), move |quic, _| {
        let events = Arc::clone(&events);
        async move {
            null::greet(&quic, SHARDS, 1_000).await;
            while let Ok((send, recv)) = quic.accept_bi().await {
                tokio::task::spawn_local(with_events(send, recv, Arc::clone(&events)));
            }
        }
    });
    let (plan, encoder, options) = pays(Duration::from_secs(10), true);
    // An event of another run is not logged. It is acknowledged, or it would repeat for ever.
    let other = Plan::new(Params { run_id: 99, ..plan.params().clone() }).unwrap();
    let mut frame = Vec::new();
    pays(Duration::from_secs(1), true).1.request(&other, (1, Op::Pay, 1), 7, 1, 2, &mut frame);
    let foreign = event(&Pay::decode(&frame[16..]).unwrap(), 0);
    let foreign = Event { event_id: u64::MAX, ..foreign };
    unacked.lock().unwrap().insert(u64::MAX, foreign);
    // An event for a payment of this run that was never sent. The audit must see it.
    let unsent = 1_u64 << 30;
    let mut frame = Vec::new();
    pays(Duration::from_secs(1), true).1.request(
        &plan,
        (unsent, Op::Pay, unsent),
        7,
        1,
        2,
        &mut frame,
    );
    let invented = event(&Pay::decode(&frame[16..]).unwrap(), 0);
    let invented = Event { event_id: u64::MAX - 1, ..invented };
    unacked.lock().unwrap().insert(u64::MAX - 1, invented);
    let acks = AckWriter::create(dir.path(), plan.params()).ok().unwrap();
    let gateway = gateway_of(dir.path(), &[address]);
    let counts = loadgen_common::on_runtime(async {
        let session =
            Session::connect(&gateway, Rc::clone(&plan), encoder, Some(acks), options).await?;
        session.run(&phase(200.0, Duration::from_secs(1)), &Stop::new()).await?;
        assert_eq!(session.await_final(Duration::from_secs(20), &Stop::new()).await?, 0);
        let counts = session.events();
        let until = std::time::Instant::now() + Duration::from_secs(20);
        while !unacked.lock().unwrap().is_empty() {
            assert!(std::time::Instant::now() < until, "never acknowledged");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        session.close().await;
        Ok(counts)
    })
    .unwrap()
    .unwrap();
    assert_eq!((counts.missing, counts.malformed), (0, 0));
    assert!(counts.others >= 1 && counts.received >= 200, "{counts:?}");
    let log = acks::AckLog::open(&acks::logs_of(dir.path()).ok().unwrap()[0]).ok().unwrap();
    let (mut logged, mut plain) = (std::collections::BTreeSet::new(), 0);
    log.each(|ack| {
        if ack.flags == acks::flag::EVENT {
            assert_eq!((ack.code, ack.state), (1, OrderState::Paid.wire()));
            assert_eq!(ack.amount, plan.amount(ack.n).minor());
            logged.insert(ack.n);
        } else {
            assert_eq!(ack.flags, 0);
            plain += 1;
        }
    })
    .ok()
    .unwrap();
    assert!(logged.into_iter().eq((0..200).chain([unsent])));
    assert_eq!(plain, 200);
}
