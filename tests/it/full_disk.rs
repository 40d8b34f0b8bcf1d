//! A disk that fills under a running switch. The switch rejects new payments, serves queries,
//! finishes open payments out of the reserve, and recovers by itself.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use protocol::code::{Code, OrderState, RefundState};
use protocol::message::{OrderReply, OrderRequest, Pay, kind};
use tests::gateway::{
    Gateway, Merchant, auth, by_id, merchant, pay, signed_order, signed_pay, signed_refund,
    signed_request,
};
use tests::{Deployment, done, wait_until};

use crate::{run, send_one};

/// Small segments and a small reserve. Only the test closes payments.
fn configure(deployment: &Deployment, reserve_mib: u32) {
    deployment.set("channels[0].reverse_after_ms", 0);
    deployment.set("log.reserve_mib", reserve_mib);
}

/// After this long without a durable write, the log counts as out of segments. A shorter wait could
/// mistake a frozen machine for a full disk.
const STUCK: Duration = Duration::from_secs(10);

/// Opens payments of which no outcome is known yet.
async fn open(gateway: &mut Gateway, m: &Merchant, ids: &[String]) {
    for (at, id) in ids.iter().enumerate() {
        let order = Pay { wait_ms: 1, ..pay(m, id, 100) };
        gateway.write(&signed_pay(m, &order, at as u64)).await;
    }
    for _ in ids {
        let (_, body) = gateway.read().await.unwrap();
        let reply = OrderReply::decode(&body).unwrap();
        assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Processing));
    }
}

/// A close that is logged and does not wait for the channel.
fn close(m: &Merchant, id: &str) -> Vec<u8> {
    let request =
        OrderRequest { mch_id: m.id, order: by_id(id), refresh: false, wait_ms: 1, auth: auth(m) };
    signed_request(m, kind::CLOSE, request, 1)
}

async fn query(gateway: &mut Gateway, m: &Merchant, id: &str) -> OrderReply {
    gateway.order(&signed_order(m, kind::QUERY, by_id(id), 2)).await
}

/// A site with a full disk rejects new payments and refunds, and serves queries.
async fn rejects_only_what_is_new(gateway: &mut Gateway, m: &Merchant, early: &Pay<'_>) {
    let again = gateway.order(&signed_pay(m, early, 3)).await;
    assert_eq!((again.code, again.state, again.replayed), (Code::Ok, OrderState::Paid, true));
    let paid = "early";
    let rejected = gateway.order(&signed_pay(m, &pay(m, "too-late", 100), 3)).await;
    assert_eq!((rejected.code, rejected.state), (Code::StorageFull, OrderState::None));
    assert!(rejected.retry_after_ms > 0 && rejected.transaction_id.is_none());
    let refund = gateway.refund(&signed_refund(m, by_id(paid), "r-1", 1, 4)).await;
    assert_eq!((refund.code, refund.state), (Code::StorageFull, RefundState::None));
    assert!(refund.retry_after_ms > 0);
    let known = query(gateway, m, paid).await;
    assert_eq!((known.code, known.state), (Code::Ok, OrderState::Paid));
    let unknown = query(gateway, m, "too-late").await;
    assert_eq!(unknown.code, Code::OrderNotFound, "a rejected payment left a trace");
}

fn reserve_bytes(deployment: &Deployment) -> u64 {
    std::fs::metadata(deployment.log_dir().join("reserve")).unwrap().len()
}

/// Size of the log directory on its file system.
pub fn used_bytes(deployment: &Deployment) -> u64 {
    let entries = std::fs::read_dir(deployment.log_dir()).unwrap();
    entries.map(|entry| entry.unwrap().metadata().unwrap().blocks() * 512).sum()
}

fn segments(deployment: &Deployment) -> u64 {
    deployment.status().unwrap()["log"]["segments"].as_u64().unwrap()
}

pub fn is_full(deployment: &Deployment) -> bool {
    let status = deployment.status().unwrap();
    status["log"]["disk_full"] == true && deployment.metric("disk_full") == 1
}

#[test]
fn a_full_disk_rejects_what_is_new_finishes_what_is_open_and_recovers() {
    let deployment = Deployment::init(20);
    // On a slow host, each payment's timeout, close and outcome take a page of their own.
    configure(&deployment, 12);
    let faults = deployment.with_faults();
    let channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    let ids: Vec<_> = (0..1_000).map(|at| format!("open-{at}")).collect();
    let early = pay(&m, "early", 100);
    let paid = send_one(&deployment, &signed_pay(&m, &early, 1));
    assert_eq!(paid.state, OrderState::Paid);

    // From now on the channel charges but does not respond.
    channel.kill();
    wait_until("the link is down", || !deployment.channel_is_up());
    let channel = deployment.channel(&["--drop-reply", "100"]);
    wait_until("the link is up", || deployment.channel_is_up());
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        open(&mut gateway, &m, &ids).await;

        wait_until("two segments are ready", || segments(&deployment) >= 3);
        assert!(!is_full(&deployment));
        let reserve = reserve_bytes(&deployment);
        assert_eq!(reserve, 12 << 20);
        let prepared = segments(&deployment);
        faults.disk_capacity(Some(used_bytes(&deployment))).unwrap();
        wait_until("the full disk is noticed", || is_full(&deployment));
        wait_until("no space is shown", || deployment.metric("disk_free_bytes") == 0);
        rejects_only_what_is_new(&mut gateway, &m, &early).await;

        // Each close is a separate record. Together they exceed the preallocated space.
        for id in &ids {
            let batches = deployment.metric("log_batches_total");
            let closing = gateway.order(&close(&m, id)).await;
            assert_eq!(closing.code, Code::Ok, "{id}: {closing:?}");
            wait_until("the close is durable", || deployment.metric("log_batches_total") > batches);
        }
        assert!(segments(&deployment) > prepared, "the reserve was not needed");
        assert!(reserve_bytes(&deployment) < reserve);
        rejects_only_what_is_new(&mut gateway, &m, &early).await;
    });

    channel.kill();
    wait_until("the link is down", || !deployment.channel_is_up());
    let _channel = deployment.channel(&[]);
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        for id in &ids {
            let mut reply = query(&mut gateway, &m, id).await;
            while !reply.state.is_final() {
                tokio::time::sleep(Duration::from_millis(20)).await;
                reply = query(&mut gateway, &m, id).await;
                assert_eq!(reply.code, Code::Ok);
            }
            assert_eq!(reply.state, OrderState::Closed, "{id}");
        }
        assert!(is_full(&deployment), "it was to be finished on a full disk");
        rejects_only_what_is_new(&mut gateway, &m, &early).await;

        faults.disk_capacity(None).unwrap();
        wait_until("the space is noticed", || !is_full(&deployment));
        let paid = gateway.order(&signed_pay(&m, &pay(&m, "too-late", 100), 5)).await;
        assert_eq!((paid.code, paid.state, paid.replayed), (Code::Ok, OrderState::Paid, false));
        let refund = gateway.refund(&signed_refund(&m, by_id("early"), "r-1", 1, 6)).await;
        assert_eq!(refund.state, RefundState::Success);
        wait_until("the reserve is whole again", || reserve_bytes(&deployment) == 12 << 20);
    });
    assert!(switch.stop().success());
    done(&deployment.verify_log(1));
}

#[test]
fn a_disk_full_to_the_last_block_only_waits() {
    let deployment = Deployment::init(20);
    configure(&deployment, 1);
    let faults = deployment.with_faults();
    let _channel = deployment.channel(&["--drop-reply", "100"]);
    let mut switch = deployment.serve();
    let m = merchant(&deployment, 0);
    let ids: Vec<_> = (0..2_000).map(|at| format!("open-{at}")).collect();
    let stuck = run(async {
        let mut gateway = Gateway::open(&deployment).await;
        open(&mut gateway, &m, &ids).await;
        // Behind a stuck log, the records of their timeouts would fill the worker's open blocks.
        wait_until("all charges have timed out", || {
            let status = deployment.status().unwrap();
            let shards = status["shards"].as_array().unwrap().iter();
            shards.filter_map(|it| it["in_doubt"].as_u64()).sum::<u64>() == ids.len() as u64
        });
        wait_until("two segments are ready", || segments(&deployment) >= 3);
        faults.disk_capacity(Some(used_bytes(&deployment))).unwrap();
        wait_until("the full disk is noticed", || is_full(&deployment));
        let mut closing = ids.iter();
        // Until nothing becomes durable any more.
        loop {
            let id = closing.next().expect("the disk takes everything");
            // The response waits until the close is durable.
            match tokio::time::timeout(STUCK, gateway.order(&close(&m, id))).await {
                Ok(reply) => assert_eq!(reply.code, Code::Ok),
                Err(_) => return id,
            }
        }
    });
    assert!(switch.is_running(), "{}", switch.printed());
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        assert_eq!(query(&mut gateway, &m, stuck).await.code, Code::Ok);
        let rejected = gateway.order(&signed_pay(&m, &pay(&m, "late", 1), 3)).await;
        assert_eq!(rejected.code, Code::StorageFull);
        let batches = deployment.metric("log_batches_total");
        faults.disk_capacity(None).unwrap();
        wait_until("the log goes on", || deployment.metric("log_batches_total") > batches);
        wait_until("the space is noticed", || !is_full(&deployment));
        let begun = Pay { wait_ms: 1, ..pay(&m, "after", 1) };
        let begun = gateway.order(&signed_pay(&m, &begun, 4)).await;
        assert_eq!((begun.code, begun.state), (Code::Ok, OrderState::Processing));
    });
    assert!(switch.stop().success());
}
