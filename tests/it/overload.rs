//! Sends far more than a deliberately small switch can take. These tests do not measure time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use protocol::code::{Code, OrderState};
use protocol::id::OutTradeNo;
use protocol::message::{OrderRef, OrderReply, kind};
use tests::gateway::{Gateway, Merchant, merchant, pay, signed_order, signed_pay};
use tests::{Deployment, done, wait_until};

use crate::generator::{WITHIN, result, start_run};
use crate::run;

const CONNECTIONS: u64 = 4;
const PAYS: u64 = 200;
const OUTSTANDING_MAX: u64 = 100;
const CONNECTION_MAX: u64 = 64;
const INBOX_MAX: u64 = 16;

fn order_id(connection: u64, at: u64) -> String {
    format!("ov-{connection}-{at}")
}

/// Sends these orders all at once, and returns their responses. Each must come exactly once.
async fn send_burst(
    gateway: &mut Gateway,
    m: &Merchant,
    connection: u64,
    indices: &BTreeSet<u64>,
) -> BTreeMap<u64, OrderReply> {
    let mut frames = Vec::new();
    for at in indices {
        frames.extend(signed_pay(m, &pay(m, &order_id(connection, *at), 100), *at));
    }
    gateway.write(&frames).await;
    let mut responses = BTreeMap::new();
    for _ in indices {
        let (header, body) = gateway.read().await.unwrap();
        let reply = OrderReply::decode(&body).unwrap();
        assert!(
            responses.insert(header.correlation, reply).is_none(),
            "two responses to one request"
        );
    }
    responses
}

/// Watches the gauges until `stop` is set, and returns the peak of each.
fn watch(deployment: &Deployment, stop: &AtomicBool) -> [u64; 2] {
    let mut highest = [0; 2];
    while !stop.load(Ordering::Relaxed) {
        for (at, name) in ["in_flight", "inbox_batches"].into_iter().enumerate() {
            highest[at] = highest[at].max(deployment.metric(name));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    highest
}

#[test]
fn excess_requests_are_rejected_with_a_code_and_nothing_admitted_is_lost() {
    let deployment = Deployment::init(20);
    // One of two gateways may have half of them.
    let all = 2 * OUTSTANDING_MAX;
    deployment.set("worker.outstanding_max", all);
    deployment.set("worker.inbox_batches", INBOX_MAX);
    deployment.set("gateway.in_flight_max", CONNECTION_MAX);
    deployment.set("channels[0].in_flight_max", 16);
    deployment.set("worker.queue_delay_max_ms", 100);
    let _channel = deployment.channel(&["--latency", "50ms"]);
    let switch = deployment.serve();
    let merchants: Vec<_> = (0..CONNECTIONS as usize).map(|at| merchant(&deployment, at)).collect();
    let (stop, mut rejections) = (AtomicBool::new(false), BTreeMap::<Code, u64>::new());
    std::thread::scope(|scope| {
        let watching = scope.spawn(|| watch(&deployment, &stop));
        let ends = SetOnDrop(&stop);
        run(async {
            let mut left: Vec<BTreeSet<u64>> =
                (0..CONNECTIONS).map(|_| (0..PAYS).collect()).collect();
            let mut gateways = Vec::new();
            for _ in 0..CONNECTIONS {
                gateways.push(Gateway::open(&deployment).await);
            }
            // In rounds, until all requests were served.
            for round in 0..1_000 {
                let offered = gateways.iter_mut().zip(&merchants).zip(&left).enumerate();
                let offered = offered.map(|(connection, ((gateway, m), left))| {
                    send_burst(gateway, m, connection as u64, left)
                });
                // One connection goes first, since together they may hit the gateway's limit before
                // their own.
                let responses = join(offered.take(if round == 0 { 1 } else { usize::MAX })).await;
                let mut wait_ms = 0;
                for (connection, responses) in responses.into_iter().enumerate() {
                    for (at, reply) in responses {
                        if reply.code == Code::Ok {
                            left[connection].remove(&at);
                            continue;
                        }
                        *rejections.entry(reply.code).or_default() += 1;
                        assert!(reply.retry_after_ms > 0, "{reply:?}");
                        assert_eq!((reply.state, reply.transaction_id), (OrderState::None, None));
                        wait_ms = wait_ms.max(reply.retry_after_ms);
                    }
                }
                if left.iter().all(BTreeSet::is_empty) {
                    return;
                }
                assert!(round < 999, "never served: {left:?}");
                tokio::time::sleep(Duration::from_millis(wait_ms.into())).await;
            }
        });
        drop(ends);
        let [in_flight, inbox] = watching.join().unwrap();
        assert!(in_flight <= OUTSTANDING_MAX && inbox <= INBOX_MAX, "{in_flight}, {inbox}");
    });
    let expected = [Code::Overloaded, Code::TooManyInFlight, Code::ChannelUnavailable];
    assert!(rejections.keys().all(|code| expected.contains(code)), "{rejections:?}");
    for code in [Code::TooManyInFlight, Code::ChannelUnavailable] {
        assert!(rejections.contains_key(&code), "not overloaded: {rejections:?}");
    }
    for (code, count) in &rejections {
        let shown =
            deployment.labelled_metric("refusals_total", &format!("code=\"{}\"", code.name()));
        assert_eq!(shown, *count, "{code:?}");
    }
    for stage in ["queue_delay", "begin_durable", "channel_round_trip", "end_durable", "total"] {
        let timed = deployment.metric(&format!("{stage}_seconds_count"));
        assert!(timed > 0, "{stage} is shown and never timed");
    }

    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        for connection in 0..CONNECTIONS {
            let m = &merchants[connection as usize];
            for at in 0..PAYS {
                let no = OutTradeNo::parse(order_id(connection, at).as_bytes()).unwrap();
                let query = signed_order(m, kind::QUERY, OrderRef::OutTradeNo(no), 1);
                let found = gateway.order(&query).await;
                assert_eq!((found.code, found.state), (Code::Ok, OrderState::Paid), "{no:?}");
            }
        }
        let m = &merchants[0];
        let calm = gateway.order(&signed_pay(m, &pay(m, "calm", 100), 1)).await;
        assert_eq!((calm.code, calm.state), (Code::Ok, OrderState::Paid));
    });
    assert!(switch.stop().success());
}

/// The generator's two windows are too small to cause rejections: any excess waits in the
/// generator.
#[test]
#[ignore = "needs the CPU, because a starved site never throttles: .ci/run tests"]
fn a_site_that_stays_behind_throttles_its_gateways() {
    let deployment = Deployment::init(20).with_production_log();
    deployment.set("worker.queue_delay_max_ms", 100);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let throttles = || deployment.metric("throttles_total");
    let flood = |more: &[&str]| {
        let before = throttles();
        // At ten times this rate, the generator stalls itself, and each pause ends the overload.
        let load = ["--rate=100000", "--connections=2", "--duration=200", "--warmup=0"];
        let args = [&load, more].concat();
        let mut generator = start_run(&deployment, &args);
        wait_until("it is throttled", || throttles() >= before + 10);
        generator.signal("INT");
        generator.wait(WITHIN);
        let result = result(&deployment);
        assert!(result["ok"].as_u64() > Some(0), "{result}");
        result["throttled"].as_u64().unwrap()
    };
    assert_eq!(throttles(), 0);
    assert!(flood(&[]) > 0);
    assert_eq!(flood(&["--ignore-throttle"]), 0);
    assert!(switch.stop().success());
}

/// Runs the futures concurrently on this thread.
async fn join<T>(futures: impl Iterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let mut waiting: Vec<_> = futures.map(Box::pin).collect();
    let mut done: Vec<Option<T>> = waiting.iter().map(|_| None).collect();
    std::future::poll_fn(|context| {
        for (future, slot) in waiting.iter_mut().zip(&mut done) {
            if slot.is_none()
                && let std::task::Poll::Ready(value) = future.as_mut().poll(context)
            {
                *slot = Some(value);
            }
        }
        if done.iter().all(Option::is_some) {
            return std::task::Poll::Ready(());
        }
        std::task::Poll::Pending
    })
    .await;
    done.into_iter().flatten().collect()
}

/// One merchant's burst is one shard's block; it may be larger than a block.
#[test]
fn a_burst_larger_than_a_block_is_written_in_parts() {
    let deployment = Deployment::init(20).with_production_log();
    deployment.set("worker.block_max_bytes", 32_768);
    // Nothing is shed for its age: this is about bytes.
    deployment.set("worker.queue_delay_max_ms", 60_000);
    // A slow host needs several seconds for the burst.
    deployment.set("channels[0].reply_timeout_ms", 20_000);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        let responses = send_burst(&mut gateway, &m, 9, &(0..3_000).collect()).await;
        for (at, reply) in responses {
            assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Paid), "{at}: {reply:?}");
        }
    });
    assert!(switch.stop().success());
    done(&deployment.verify_log(1));
}

/// Ends a thread that its scope waits for, also after a panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
