//! Tests the driver against several scripted sites over loopback.

use super::tests::{SHARDS, certificates, drive_to, gateway_of, phase, server};
use super::*;
use crate::acks::{AckLog, AckWriter, logs_of};
use crate::null;
use crate::testing::params;
use protocol::code::{Code, OrderState, Reason};
use protocol::frame::{Header, Splitter};
use protocol::id::ShortText;
use protocol::message::{GoAway, Hello, Leader, Leaders, OrderReply, Pay, kind};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A deadline that is reached only if the machine stalls.
const DEADLINE: Duration = Duration::from_secs(120);

/// A scripted site's reaction to a payment request: a reply, or silence.
type Script = Arc<dyn Fn(&Pay<'_>) -> Option<OrderReply> + Send + Sync>;

fn reply(code: Code, leader_hint: u8) -> OrderReply {
    OrderReply {
        code,
        retry_after_ms: 0,
        replayed: false,
        state: if code == Code::Ok { OrderState::Paid } else { OrderState::None },
        reason: Reason::None,
        transaction_id: None,
        amount: 0,
        currency: None,
        refunded: 0,
        refunding: 0,
        channel: 1,
        finished_at_ms: 1,
        leader_hint,
        out_trade_no: ShortText::EMPTY,
        channel_ref: ShortText::EMPTY,
    }
}

fn shard(pay: &Pay<'_>) -> u16 {
    pay.mch_id.shard(SHARDS)
}

/// A site that follows a script.
fn site(dir: &Path, script: Script) -> SocketAddr {
    server(dir, move |quic, _| {
        let script = Arc::clone(&script);
        async move {
            null::greet(&quic, SHARDS, 10_000).await;
            while let Ok((send, recv)) = quic.accept_bi().await {
                tokio::task::spawn_local(run_script(send, recv, Arc::clone(&script)));
            }
        }
    })
}

async fn run_script(mut send: quinn::SendStream, mut recv: quinn::RecvStream, script: Script) {
    let (mut splitter, mut frames) = (Splitter::new(), Vec::new());
    while let Ok(Some(chunk)) = recv.read_chunk(1 << 16, true).await {
        let respond = |header: Header, body: &[u8]| {
            let pay = Pay::decode(body).unwrap();
            if let Some(reply) = script(&pay) {
                reply.encode_frame(kind::PAY | kind::REPLY, header.correlation, &mut frames);
            }
        };
        splitter.push(&chunk.bytes, respond).unwrap();
        if send.write_all(&frames).await.is_err() {
            return;
        }
        frames.clear();
    }
}

/// Drives one phase against these sites, whose IDs start at 1.
fn drive(dir: &Path, sites: &[SocketAddr], millis: u64) -> Outcome {
    let phase = Phase { traced: true, ..phase(1_000.0, Duration::from_millis(millis)) };
    drive_to(gateway_of(dir, sites), &phase, DEADLINE, None)
}

fn cert_dir() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    dir
}

#[test]
fn requests_go_straight_to_the_site_that_leads() {
    let dir = cert_dir();
    // Site 1 leads the even shards and site 2 the odd ones. Either site serves any request.
    let count = |own: u8, direct: &Arc<AtomicU64>| {
        let direct = Arc::clone(direct);
        let script: Script = Arc::new(move |pay| {
            let leader = (shard(pay) % 2) as u8 + 1;
            if leader == own {
                direct.fetch_add(1, Ordering::Relaxed);
            }
            Some(reply(Code::Ok, if leader == own { 0 } else { leader }))
        });
        script
    };
    let direct = Arc::new(AtomicU64::new(0));
    let sites = [1, 2].map(|own| site(dir.path(), count(own, &direct)));
    let measure = drive(dir.path(), &sites, 600).measure;
    assert_eq!((measure.ok, measure.timed_out), (600, 0));
    // Only requests sent before a shard's first response can miss the leader, unless the machine
    // stalled and made a site look silent.
    let direct = direct.load(Ordering::Relaxed);
    let astray = measure.silences > 0 || measure.resent > 0;
    assert!(direct >= 400 || astray, "{direct} of 600 went straight to the leader");
}

#[test]
fn a_processing_payment_is_followed_through_rejections_and_counted_once() {
    let (dir, tries) = (cert_dir(), Mutex::new(std::collections::HashMap::new()));
    let script: Script = Arc::new(move |pay| {
        let mut tries = tries.lock().unwrap();
        Some(
            match *tries.entry(pay.out_trade_no.to_string()).and_modify(|it| *it += 1).or_insert(1)
            {
                // Copies of the first request may reach both sites.
                1..=4 => OrderReply { state: OrderState::Processing, ..reply(Code::Ok, 0) },
                5 => reply(Code::NotLeader, 0),
                6 => reply(Code::Overloaded, 0),
                _ => OrderReply { replayed: true, ..reply(Code::Ok, 0) },
            },
        )
    });
    let sites = [(); 2].map(|()| site(dir.path(), Arc::clone(&script)));
    let Outcome { measure, trace, .. } = drive(dir.path(), &sites, 50);
    assert_eq!((measure.sales().offered, measure.sales().completed), (50, 50));
    assert_eq!((measure.responded, measure.by_state()["PROCESSING"], trace.len()), (50, 50, 50));
}

#[test]
fn site_rejections_are_retried_elsewhere_and_counted_once() {
    let dir = cert_dir();
    let reject = |code: Code, hint: u8| -> Script { Arc::new(move |_| Some(reply(code, hint))) };
    let sites = [
        site(dir.path(), reject(Code::Draining, 0)),
        site(dir.path(), reject(Code::NotLeader, 3)),
        site(dir.path(), reject(Code::Ok, 0)),
    ];
    let measure = drive(dir.path(), &sites, 300).measure;
    assert_eq!((measure.ok, measure.rejected, measure.responded), (300, 0, 300));
    assert_eq!(measure.by_code().len(), 1);
    let retried: u64 = measure.retried_by_code().values().sum();
    assert!(retried > 0 && measure.resent >= retried);
}

#[test]
fn a_request_to_a_silent_site_is_resent_unchanged_to_another() {
    let dir = cert_dir();
    let received: Arc<Mutex<Vec<Vec<u8>>>> = Arc::default();
    let (silent, served) = (Arc::clone(&received), Arc::new(AtomicU64::new(0)));
    let doubled = Arc::clone(&served);
    let request_key = |pay: &Pay<'_>| [pay.out_trade_no.as_bytes(), pay.auth.signature].concat();
    // Site 2 names site 1 as the leader until site 1 falls silent at its 100th request.
    let sites = [
        site(
            dir.path(),
            Arc::new(move |pay| {
                let mut received = silent.lock().unwrap();
                received.push(request_key(pay));
                (received.len() < 100).then(|| reply(Code::Ok, 0))
            }),
        ),
        site(
            dir.path(),
            Arc::new(move |pay| {
                let received = received.lock().unwrap();
                let again = received.iter().skip(99).any(|other| *other == request_key(pay));
                doubled.fetch_add(again.into(), Ordering::Relaxed);
                Some(reply(Code::Ok, if received.len() < 100 { 1 } else { 0 }))
            }),
        ),
    ];
    let outcome = drive(dir.path(), &sites, 800);
    let measure = outcome.measure;
    assert_eq!((measure.ok, measure.timed_out), (800, 0));
    assert!(served.load(Ordering::Relaxed) > 0, "nothing came a second time");
    assert_eq!(outcome.trace.len(), 800);
}

#[test]
fn a_differing_second_response_is_counted_and_logged() {
    let dir = cert_dir();
    let late = Arc::new(AtomicBool::new(false));
    let (switch, responses) = (Arc::clone(&late), AtomicU64::new(0));
    // Site 1 delays its responses until site 2 has responded, and then contradicts it.
    let address = server(dir.path(), move |quic, _| {
        let late = Arc::clone(&late);
        async move {
            null::greet(&quic, SHARDS, 10_000).await;
            while let Ok((send, recv)) = quic.accept_bi().await {
                tokio::task::spawn_local(contradict(send, recv, Arc::clone(&late)));
            }
        }
    });
    let agree: Script = Arc::new(move |_| {
        if responses.fetch_add(1, Ordering::Relaxed) > 350 {
            switch.store(true, Ordering::Relaxed);
        }
        Some(reply(Code::Ok, 2))
    });
    let sites = [address, site(dir.path(), agree)];
    let params = params();
    let writer = AckWriter::create(dir.path(), &params).ok().unwrap();
    let phase = phase(1_000.0, Duration::from_millis(2_000));
    let gateway = gateway_of(dir.path(), &sites);
    let measure = drive_to(gateway, &phase, DEADLINE, Some(writer)).measure;
    assert_eq!((measure.ok, measure.timed_out), (2_000, 0));
    assert!(measure.differing_responses > 0, "{}", measure.second_responses);
    let log = AckLog::open(&logs_of(dir.path()).unwrap()[0]).ok().unwrap();
    let (mut all, mut closed) = (0, 0);
    let counted = log.each(|ack| {
        all += 1;
        closed += u64::from(ack.state == OrderState::Closed.wire());
    });
    counted.unwrap();
    // On a slow machine a third copy is sent, whose late response is logged too.
    let (differing, late) = (measure.differing_responses, measure.late_replies);
    assert!(closed > 0, "{differing}, {late}");
    assert_eq!(all, 2_000 + differing + late);
}

/// Responds CLOSED to every request, all at once when `late` is set.
async fn contradict(
    mut send: quinn::SendStream,
    mut recv: quinn::RecvStream,
    late: Arc<AtomicBool>,
) {
    let (mut splitter, mut waiting) = (Splitter::new(), Vec::new());
    let mut tick = tokio::time::interval(Duration::from_millis(5));
    loop {
        tokio::select! {
            chunk = recv.read_chunk(1 << 16, true) => {
                let Ok(Some(chunk)) = chunk else { return };
                let keep = |header: Header, _: &[u8]| waiting.push(header.correlation);
                splitter.push(&chunk.bytes, keep).unwrap();
            }
            _ = tick.tick() => {}
        }
        if !late.load(Ordering::Relaxed) {
            continue;
        }
        let mut frames = Vec::new();
        for correlation in waiting.drain(..) {
            let closed = OrderReply { state: OrderState::Closed, ..reply(Code::Ok, 2) };
            closed.encode_frame(kind::PAY | kind::REPLY, correlation, &mut frames);
        }
        if send.write_all(&frames).await.is_err() {
            return;
        }
    }
}

#[test]
fn a_draining_site_fails_no_request() {
    let dir = cert_dir();
    let leaves = server(dir.path(), |quic, index| async move {
        if index > 0 {
            quic.close(1_u32.into(), b"stopped");
            return;
        }
        let Ok(mut control) = quic.open_uni().await else { return };
        let mut frames = Vec::new();
        let hello = Hello {
            in_flight_max: 1_000,
            shards: SHARDS,
            site: 1,
            sites: 2,
            time_ms: 0,
            cluster: 0,
        };
        hello.encode_frame(0, &mut frames);
        control.write_all(&frames).await.unwrap();
        tokio::task::spawn_local(null::streams(quic.clone()));
        tokio::time::sleep(Duration::from_millis(200)).await;
        let goaway = GoAway { code: protocol::code::CloseCode::Draining, deadline_ms: 1_000 };
        frames.clear();
        goaway.encode_frame(0, &mut frames);
        control.write_all(&frames).await.unwrap();
        quic.closed().await;
    });
    let stays = site(dir.path(), Arc::new(|_| Some(reply(Code::Ok, 0))));
    let measure = drive(dir.path(), &[leaves, stays], 600).measure;
    assert_eq!((measure.ok, measure.timed_out, measure.not_sent), (600, 0, 0));
}

#[test]
fn a_leader_frame_alone_moves_the_load() {
    let dir = cert_dir();
    let (served, announced) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let after = Arc::new([AtomicU64::new(0), AtomicU64::new(0)]);
    let count = |at: usize| {
        let (after, announced) = (Arc::clone(&after), Arc::clone(&announced));
        move || after[at].fetch_add(announced.load(Ordering::Acquire).into(), Ordering::Relaxed)
    };
    // Site 1 always claims to lead. Site 2 agrees until it announces a change of leader.
    let (seen, first) = (Arc::clone(&served), count(0));
    let one: Script = Arc::new(move |_| {
        seen.fetch_add(1, Ordering::Relaxed);
        first();
        Some(reply(Code::Ok, 0))
    });
    let (known, second) = (Arc::clone(&announced), count(1));
    let two: Script = Arc::new(move |_| {
        second();
        Some(reply(Code::Ok, if known.load(Ordering::Acquire) { 0 } else { 1 }))
    });
    let announcer = server(dir.path(), move |quic, _| {
        let (two, served, announced) =
            (Arc::clone(&two), Arc::clone(&served), Arc::clone(&announced));
        async move {
            let Ok(mut control) = quic.open_uni().await else { return };
            let hello = Hello {
                in_flight_max: 1_000,
                shards: SHARDS,
                site: 2,
                sites: 2,
                time_ms: 0,
                cluster: 0,
            };
            let mut frames = Vec::new();
            hello.encode_frame(0, &mut frames);
            control.write_all(&frames).await.unwrap();
            tokio::task::spawn_local(async move {
                while let Ok((send, recv)) = quic.accept_bi().await {
                    tokio::task::spawn_local(run_script(send, recv, Arc::clone(&two)));
                }
            });
            while served.load(Ordering::Relaxed) < 300 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            announced.store(true, Ordering::Release);
            frames.clear();
            let all: Vec<_> = (0..SHARDS).map(|shard| Leader { shard, site: 2, term: 2 }).collect();
            Leaders::encode_frame(&all, 0, &mut frames);
            // The driver ignores a LEADER frame with an older term.
            let old: Vec<_> = (0..SHARDS).map(|shard| Leader { shard, site: 1, term: 1 }).collect();
            Leaders::encode_frame(&old, 0, &mut frames);
            control.write_all(&frames).await.unwrap();
            std::future::pending::<()>().await;
        }
    });
    let sites = [site(dir.path(), one), announcer];
    let measure = drive(dir.path(), &sites, 4_000).measure;
    assert_eq!((measure.ok, measure.timed_out), (4_000, 0));
    let [one, two] = [&after[0], &after[1]].map(|count| count.load(Ordering::Relaxed));
    assert!(two > one, "{one} at the old leader after the notice, {two} at the new one");
}

#[test]
fn a_majority_of_sites_is_enough_to_start() {
    let dir = cert_dir();
    let serves = || site(dir.path(), Arc::new(|_| Some(reply(Code::Ok, 0))));
    // This socket never responds. It is bound so that no other process takes the port.
    let closed = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let sites = [closed.local_addr().unwrap(), serves(), serves()];
    let measure = drive(dir.path(), &sites, 300).measure;
    assert_eq!((measure.ok, measure.timed_out), (300, 0));
}
