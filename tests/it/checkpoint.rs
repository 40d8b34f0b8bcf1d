//! Checkpoints of a real site: restarts from them, a damaged one, and a compacted log.

use std::collections::BTreeMap;
use std::path::PathBuf;

use protocol::code::OrderState;
use protocol::id::TransactionId;
use protocol::message::{OrderReply, kind};
use tests::gateway::{
    Gateway, Merchant, by_id, merchant, pay, signed_order, signed_pay, signed_refund,
};
use tests::{Deployment, done, wait_until};

use crate::run;

/// The number of payments sent before their responses are read.
const BATCH: u64 = 50;
/// Time for checkpoints between two parts of a load.
const CHECKPOINT_TIME: std::time::Duration = std::time::Duration::from_millis(5);

/// The transaction ID and frame of each request. A site must return the same ID after a restart.
type Responses = BTreeMap<u64, (TransactionId, Vec<u8>)>;

/// A deployment that checkpoints every few dozen payments, and then evicts them from memory.
fn deployment() -> Deployment {
    let deployment = Deployment::init(20);
    deployment.set("log.checkpoint_mib", 1);
    deployment.set("history.recent_mib", 0);
    deployment
}

fn order_id(index: u64) -> String {
    format!("c-{index}")
}

/// Pays these orders in batches, and expects a final response for each.
async fn pay_all(
    gateway: &mut Gateway,
    m: &Merchant,
    indices: std::ops::Range<u64>,
    responses: &mut Responses,
) {
    let indices: Vec<u64> = indices.collect();
    let mut requests = BTreeMap::new();
    for some in indices.chunks(BATCH as usize) {
        for index in some {
            let request = signed_pay(m, &pay(m, &order_id(*index), 100), *index);
            gateway.write(&request).await;
            requests.insert(*index, request);
        }
        for _ in some {
            let (header, body) = gateway.read().await.expect("a response");
            let reply = OrderReply::decode(&body).expect("an order reply");
            assert_eq!(reply.state, OrderState::Paid, "{reply:?}");
            let id = reply.transaction_id.expect("a paid order has a number");
            let request = requests.remove(&header.correlation).expect("one response each");
            responses.insert(header.correlation, (id, request));
        }
    }
}

async fn check_all(gateway: &mut Gateway, m: &Merchant, responses: &Responses) {
    for (index, (id, _)) in responses {
        let reference = by_id(&order_id(*index));
        let found = gateway.order(&signed_order(m, kind::QUERY, reference, *index)).await;
        assert_eq!((found.transaction_id, found.state), (Some(*id), OrderState::Paid), "{index}");
    }
    // Repeated requests are recognised, and not charged again.
    for (id, request) in responses.values().step_by(17) {
        let again = gateway.order(request).await;
        let actual = (again.transaction_id, again.state, again.replayed);
        assert_eq!(actual, (Some(*id), OrderState::Paid, true));
    }
}

/// Checkpoint files, newest first.
fn checkpoints(deployment: &Deployment) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(deployment.log_dir()).expect("the log's folder");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let mut files: Vec<PathBuf> =
        paths.filter(|path| path.extension().is_some_and(|it| it == "checkpoint")).collect();
    files.sort();
    files.reverse();
    files
}

#[test]
fn restarts_begin_from_checkpoints_and_respond_as_before() {
    let deployment = deployment();
    let _channel = deployment.channel(&[]);
    let m = merchant(&deployment, 0);
    let mut responses = Responses::new();
    for round in 0..4 {
        let switch = deployment.serve();
        if round > 0 {
            switch.wait_log("checkpoints: ");
        }
        run(async {
            let mut gateway = Gateway::open(&deployment).await;
            check_all(&mut gateway, &m, &responses).await;
            let first = 100_000 * round;
            for part in 0.. {
                let from = first + part * 200;
                pay_all(&mut gateway, &m, from..from + 200, &mut responses).await;
                if deployment.metric("checkpoints_total") > 0 {
                    break;
                }
                assert!(part < 100, "no checkpoint");
            }
            // The site is killed while it may be writing the next checkpoint.
            let from = first + 50_000;
            pay_all(&mut gateway, &m, from..from + 100 + 37 * round, &mut responses).await;
            let reference = by_id(&order_id(first));
            let refund = signed_refund(&m, reference, &format!("r-{round}"), 40, 1);
            assert_eq!(gateway.refund(&refund).await.refunded, 40);
        });
        assert_eq!(deployment.metric("checkpoint_failures_total"), 0);
        switch.kill();
    }
    let switch = deployment.serve();
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        check_all(&mut gateway, &m, &responses).await;
        let reference = by_id(&order_id(0));
        let found = gateway.order(&signed_order(&m, kind::QUERY, reference, 1)).await;
        assert_eq!(found.refunded, 40);
    });
    let of_shard =
        |path: &PathBuf| path.file_name().map(|name| name.to_string_lossy()[..4].to_owned());
    wait_until("the last two of a shard are kept", || {
        let files = checkpoints(&deployment);
        let count = |file| files.iter().filter(|it| of_shard(it) == of_shard(file)).count();
        files.iter().map(count).max() == Some(2)
    });
    assert!(switch.stop().success());
    done(&deployment.verify_log(1));
}

#[test]
fn a_damaged_checkpoint_is_reported_and_the_previous_one_is_used() {
    let deployment = deployment();
    deployment.set("shards", 1);
    let _channel = deployment.channel(&[]);
    let m = merchant(&deployment, 0);
    let mut responses = Responses::new();
    let switch = deployment.serve();
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        for round in 0.. {
            pay_all(&mut gateway, &m, round * 200..round * 200 + 200, &mut responses).await;
            if deployment.metric("checkpoints_total") >= 2 {
                break;
            }
        }
    });
    switch.kill();
    deployment.set("log.checkpoint_mib", 0).set("log.keep_mib", 0).unset("log.archive_mib");
    let mut files = checkpoints(&deployment);
    // The kill may have come before the third newest was deleted.
    files.drain(2..).for_each(|file| std::fs::remove_file(file).unwrap());
    for (file, is_last) in files.iter().zip([false, true]) {
        let mut bytes = std::fs::read(file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 4;
        std::fs::write(file, bytes).unwrap();
        let switch = deployment.serve();
        wait_until("it says so", || {
            let printed = switch.printed();
            let warning = printed.rsplit_once("is NOT USED: ");
            warning.is_some_and(|(_, since)| since.contains(&*file.to_string_lossy()))
        });
        let printed = switch.printed();
        let (_, since) = printed.rsplit_once("is NOT USED: ").expect("it says so");
        assert_eq!(since.contains("checkpoints: "), !is_last, "{printed}");
        switch.kill();
        let set_aside = file.with_extension("checkpoint.damaged");
        assert!(set_aside.exists() && !file.exists(), "its bytes are kept");
    }
    let _switch = deployment.serve();
    // The alarm survives the restart.
    deployment.wait_alarm("CheckpointDamaged", true);
    for file in files {
        std::fs::remove_file(file.with_extension("checkpoint.damaged")).unwrap();
    }
    deployment.wait_alarm("CheckpointDamaged", false);
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        check_all(&mut gateway, &m, &responses).await;
    });
}

/// Pays until `is_done` returns true.
async fn pay_until(
    deployment: &Deployment,
    m: &Merchant,
    responses: &mut Responses,
    is_done: impl Fn() -> bool,
) {
    let mut gateway = Gateway::open(deployment).await;
    let first = responses.keys().last().map_or(0, |last| last + 1);
    for part in 0.. {
        let from = first + part * 200;
        pay_all(&mut gateway, m, from..from + 200, responses).await;
        if is_done() && part >= 3 {
            break;
        }
        assert!(part < 400, "nothing is released");
        // Checkpoints are paced by time: a quick machine would outrun them.
        tokio::time::sleep(CHECKPOINT_TIME).await;
    }
}

fn explain(deployment: &Deployment, id: &str) -> String {
    done(&deployment.admin(&["explain", "M000001", id]))
}

/// The site is also killed while it compresses.
#[test]
fn a_compressed_log_is_read_like_any_other() {
    let deployment = deployment();
    deployment.set("log.keep_mib", 1);
    let _channel = deployment.channel(&[]);
    let m = merchant(&deployment, 0);
    let mut responses = Responses::new();
    let log_dir = deployment.log_dir();
    let archives = || {
        let names = std::fs::read_dir(&log_dir).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().ends_with(".wal.zst")).count()
    };
    for round in 0..2 {
        let switch = deployment.serve();
        run(pay_until(&deployment, &m, &mut responses, || archives() > 2 * round));
        switch.kill();
    }
    assert_eq!(deployment.dump().matches(r#""kind":"begin""#).count(), responses.len());
    let verified = done(&deployment.verify_log(1));
    assert!(verified.contains("archived segments ") && !verified.contains("gone"), "{verified}");
    let _switch = deployment.serve();
    let first = explain(&deployment, &order_id(0));
    assert!(first.contains("begin") && !first.contains("older records were deleted"), "{first}");
}

/// Pays until the log has grown enough.
pub(crate) fn fill_until(deployment: &Deployment, is_enough: impl Fn() -> bool) {
    run(pay_until(deployment, &merchant(deployment, 0), &mut Responses::new(), is_enough));
}

#[test]
fn a_compacted_log_restarts_and_reports_that_its_beginning_is_gone() {
    let deployment = deployment();
    deployment.set("log.keep_mib", 1);
    deployment.unset("log.archive_mib");
    let _channel = deployment.channel(&[]);
    let m = merchant(&deployment, 0);
    let mut responses = Responses::new();
    let is_released = || !deployment.log_dir().join(format!("{:016x}.wal", 1)).exists();
    for _ in 0..3 {
        let switch = deployment.serve();
        run(async {
            check_all(&mut Gateway::open(&deployment).await, &m, &responses).await;
            pay_until(&deployment, &m, &mut responses, is_released).await;
        });
        switch.kill();
        done(&deployment.verify_log(1));
    }
    let switch = deployment.serve();
    let first = explain(&deployment, &order_id(0));
    let last = explain(&deployment, &order_id(*responses.keys().last().unwrap()));
    assert!(first.contains("SUCCESS") || first.contains("PAID"), "{first}");
    assert!(first.contains("older records were deleted"), "{first}");
    assert!(!last.contains("older records were deleted"), "{last}");
    switch.kill();

    // Without its checkpoints, the state before the start of such a log is lost.
    for file in checkpoints(&deployment) {
        std::fs::remove_file(file).unwrap();
    }
    let mut switch = deployment.start_switch();
    switch.exits(2);
    assert!(switch.printed().contains("valid checkpoints only reach"), "{}", switch.printed());
}
