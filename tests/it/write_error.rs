//! A failed log write: the switch stops at once, logs why, and has acknowledged nothing that is not
//! on disk.

use std::collections::HashMap;
use std::time::Duration;

use loadgen_cluster::WriteEffect;
use protocol::code::{Code, OrderState};
use protocol::frame::Header;
use protocol::message::{OrderReply, kind};
use tests::Deployment;
use tests::gateway::{Gateway, Merchant, by_id, merchant, pay, signed_order, signed_pay};

use crate::run;

/// The number of payments in flight at once.
const WINDOW: u64 = 64;

fn order_id(round: usize, at: u64) -> String {
    format!("we-{round}-{at}")
}

/// Keeps a window of payments in flight and calls `strike` after `calm` responses. Returns the
/// number sent and the final responses received before the connection ended.
async fn pay_until_the_end(
    deployment: &Deployment,
    m: &Merchant,
    round: usize,
    calm: usize,
    strike: impl Fn(),
) -> (u64, HashMap<u64, OrderReply>) {
    let mut gateway = Gateway::open(deployment).await;
    let mut responses = HashMap::new();
    let mut sent = 0;
    let order = |at| signed_pay(m, &pay(m, &order_id(round, at), 100), at);
    while sent < WINDOW {
        gateway.write(&order(sent)).await;
        sent += 1;
    }
    while let Ok((Header { correlation, .. }, body)) = gateway.read().await {
        let reply = OrderReply::decode(&body).unwrap();
        assert_eq!(reply.code, Code::Ok, "a failing log rejects nothing, it ends: {reply:?}");
        if reply.state.is_final() {
            responses.insert(correlation, reply);
        }
        if responses.len() == calm {
            strike();
        }
        // A connection that ended shows at the next read.
        if gateway.try_write(&order(sent)).await.is_ok() {
            sent += 1;
        }
    }
    (sent, responses)
}

/// Queries a payment until it is final. Returns `None` if there is no such payment.
async fn wait_final(gateway: &mut Gateway, m: &Merchant, id: &str) -> Option<OrderReply> {
    let order = by_id(id);
    for _ in 0..1_200 {
        let reply = gateway.order(&signed_order(m, kind::QUERY, order, 1)).await;
        match reply.code {
            Code::OrderNotFound => return None,
            Code::Ok if reply.state.is_final() => return Some(reply),
            Code::Ok => tokio::time::sleep(Duration::from_millis(50)).await,
            code => panic!("{id}: {code:?}"),
        }
    }
    panic!("{id} has no final state");
}

#[test]
fn a_failed_write_ends_the_switch_and_nothing_unwritten_was_acknowledged() {
    let deployment = Deployment::init(20);
    // A process that dies closes no connection: the gateway waits this long.
    deployment.set("gateway.idle_timeout_ms", 3_000);
    let faults = deployment.with_faults();
    let _channel = deployment.channel(&[]);
    let m = merchant(&deployment, 0);
    let cases = [
        (libc::EIO, WriteEffect::Nothing, "Input/output error"),
        (libc::EIO, WriteEffect::All, "Input/output error"),
        (libc::EIO, WriteEffect::Half, "Input/output error"),
        // The next segment cannot be prepared.
        (libc::EIO, WriteEffect::Unsynced, "Input/output error"),
        (libc::ENOSPC, WriteEffect::Nothing, "No space left on device"),
    ];
    for (round, (errno, done, cause)) in cases.into_iter().enumerate() {
        let mut switch = deployment.serve();
        let struck = faults.failed_calls().unwrap();
        let (sent, responses) = run(pay_until_the_end(&deployment, &m, round, 150, || {
            faults.fail_writes(errno, done).unwrap();
        }));
        assert!(faults.failed_calls().unwrap() > struck && responses.len() >= 150);

        let printed = switch.exits(3);
        let why: Vec<_> = printed.lines().filter(|line| line.contains(cause)).collect();
        assert_eq!(why.len(), round_lines(round, cause), "one line per end:\n{printed}");
        assert!(why.iter().all(|line| line.contains(" payswitch: stopped: the log failed: ")));
        faults.restore_writes().unwrap();

        let switch = deployment.serve();
        run(async {
            let mut gateway = Gateway::open(&deployment).await;
            let mut absent = 0;
            for at in 0..sent {
                let found = wait_final(&mut gateway, &m, &order_id(round, at)).await;
                match (responses.get(&at), found) {
                    (Some(acked), Some(found)) => assert_eq!(
                        (found.state, found.transaction_id, found.finished_at_ms),
                        (acked.state, acked.transaction_id, acked.finished_at_ms),
                        "an acknowledged outcome changed: {}",
                        order_id(round, at)
                    ),
                    (Some(acked), None) => panic!("{} is lost: {acked:?}", order_id(round, at)),
                    (None, Some(found)) => assert_eq!(found.state, OrderState::Paid),
                    (None, None) => absent += 1,
                }
            }
            assert!(absent <= WINDOW, "{absent} payments are absent, {WINDOW} were under way");
        });
        assert!(switch.stop().success());
        tests::done(&deployment.verify_log(1));
    }
}

/// How many lines name the error. The output file accumulates over the rounds.
fn round_lines(round: usize, cause: &str) -> usize {
    if cause.starts_with("Input") { round + 1 } else { 1 }
}

#[test]
fn a_disk_that_fails_at_startup_is_reported_and_nothing_is_served() {
    let deployment = Deployment::init(20);
    let faults = deployment.with_faults();
    deployment.serve().kill();
    faults.fail_writes(libc::EIO, WriteEffect::Nothing).unwrap();
    let printed = deployment.start_switch().exits(3);
    let last = printed.lines().last().unwrap_or_default();
    assert!(
        last.contains(" ERROR payswitch: ") && last.contains("Input/output error"),
        "{printed}"
    );
    faults.restore_writes().unwrap();
    assert!(deployment.serve().stop().success());
}
