//! Checkpoints of a real site: restarts from them, one that is damaged, and a log
//! that no longer begins at the beginning.

use std::collections::BTreeMap;
use std::path::PathBuf;

use protocol::code::OrderState;
use protocol::id::TransactionId;
use protocol::message::{OrderReply, kind};
use tests::gateway::{
    Gateway, Merchant, by_no, merchant, pay, signed_order, signed_pay, signed_refund,
};
use tests::{Deployment, done, wait_until};

use crate::run;

/// Payments sent before their answers are read.
const AT_ONCE: u64 = 50;
/// Time for checkpoints between two parts of a load.
const CHECKPOINT_TIME: std::time::Duration = std::time::Duration::from_millis(5);

/// Answers that a site must repeat after a restart: the transaction of each request.
type Answers = BTreeMap<u64, (TransactionId, Vec<u8>)>;

/// A deployment that checkpoints every few dozen payments, and then evicts them from memory.
fn deployment() -> Deployment {
    let deployment = Deployment::init(20);
    deployment.set("log.checkpoint_mib", 1);
    deployment.set("history.recent_mib", 0);
    deployment
}

fn no(number: u64) -> String {
    format!("c-{number}")
}

/// Pays `numbers`, some at once; every answer is final.
async fn pay_all(
    gateway: &mut Gateway,
    m: &Merchant,
    numbers: std::ops::Range<u64>,
    answers: &mut Answers,
) {
    let numbers: Vec<u64> = numbers.collect();
    let mut requests = BTreeMap::new();
    for some in numbers.chunks(AT_ONCE as usize) {
        for number in some {
            let request = signed_pay(m, &pay(m, &no(*number), 100), *number);
            gateway.write(&request).await;
            requests.insert(*number, request);
        }
        for _ in some {
            let (header, body) = gateway.read().await.expect("an answer");
            let reply = OrderReply::decode(&body).expect("an order reply");
            assert_eq!(reply.state, OrderState::Paid, "{reply:?}");
            let id = reply.transaction_id.expect("a paid order has a number");
            let request = requests.remove(&header.correlation).expect("one answer each");
            answers.insert(header.correlation, (id, request));
        }
    }
}

async fn check_all(gateway: &mut Gateway, m: &Merchant, answers: &Answers) {
    for (number, (id, _)) in answers {
        let reference = by_no(&no(*number));
        let found = gateway.order(&signed_order(m, kind::QUERY, reference, *number)).await;
        assert_eq!((found.transaction_id, found.state), (Some(*id), OrderState::Paid), "{number}");
    }
    // And again as they were sent: known, not charged once more.
    for (id, request) in answers.values().step_by(17) {
        let again = gateway.order(request).await;
        let said = (again.transaction_id, again.state, again.replayed);
        assert_eq!(said, (Some(*id), OrderState::Paid, true));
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
fn restarts_begin_from_checkpoints_and_answer_as_before() {
    let deployment = deployment();
    let _channel = deployment.channel(&[]);
    let m = merchant(&deployment, 0);
    let mut answers = Answers::new();
    for round in 0..4 {
        let switch = deployment.serve();
        if round > 0 {
            switch.says("checkpoints: ");
        }
        run(async {
            let mut gateway = Gateway::open(&deployment).await;
            check_all(&mut gateway, &m, &answers).await;
            let first = 100_000 * round;
            for part in 0.. {
                let from = first + part * 200;
                pay_all(&mut gateway, &m, from..from + 200, &mut answers).await;
                if deployment.metric("checkpoints_total") > 0 {
                    break;
                }
                assert!(part < 100, "no checkpoint");
            }
            // Killed while the next one may be under way.
            let from = first + 50_000;
            pay_all(&mut gateway, &m, from..from + 100 + 37 * round, &mut answers).await;
            let reference = by_no(&no(first));
            let refund = signed_refund(&m, reference, &format!("r-{round}"), 40, 1);
            assert_eq!(gateway.refund(&refund).await.refunded, 40);
        });
        assert_eq!(deployment.metric("checkpoint_failures_total"), 0);
        switch.kill();
    }
    let switch = deployment.serve();
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        check_all(&mut gateway, &m, &answers).await;
        let reference = by_no(&no(0));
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
fn a_damaged_checkpoint_is_told_and_the_one_before_is_used() {
    let deployment = deployment();
    deployment.set("shards", 1);
    let _channel = deployment.channel(&[]);
    let m = merchant(&deployment, 0);
    let mut answers = Answers::new();
    let switch = deployment.serve();
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        for round in 0.. {
            pay_all(&mut gateway, &m, round * 200..round * 200 + 200, &mut answers).await;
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
            let said = printed.rsplit_once("is NOT USED: ");
            said.is_some_and(|(_, since)| since.contains(&*file.to_string_lossy()))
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
        check_all(&mut gateway, &m, &answers).await;
    });
}

/// Pays until `is_so` returns true.
async fn pay_until(
    deployment: &Deployment,
    m: &Merchant,
    answers: &mut Answers,
    is_so: impl Fn() -> bool,
) {
    let mut gateway = Gateway::open(deployment).await;
    let first = answers.keys().last().map_or(0, |last| last + 1);
    for part in 0.. {
        let from = first + part * 200;
        pay_all(&mut gateway, m, from..from + 200, answers).await;
        if is_so() && part >= 3 {
            break;
        }
        assert!(part < 400, "nothing is released");
        // Checkpoints are paced by time: a quick machine would outrun them.
        tokio::time::sleep(CHECKPOINT_TIME).await;
    }
}

fn explain(deployment: &Deployment, no: &str) -> String {
    done(&deployment.admin(&["explain", "M000001", no]))
}

/// Killed while it compresses, too.
#[test]
fn a_compressed_log_is_read_like_any_other() {
    let deployment = deployment();
    deployment.set("log.keep_mib", 1);
    let _channel = deployment.channel(&[]);
    let m = merchant(&deployment, 0);
    let mut answers = Answers::new();
    let log_dir = deployment.log_dir();
    let archives = || {
        let names = std::fs::read_dir(&log_dir).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().ends_with(".wal.zst")).count()
    };
    for round in 0..2 {
        let switch = deployment.serve();
        run(pay_until(&deployment, &m, &mut answers, || archives() > 2 * round));
        switch.kill();
    }
    assert_eq!(deployment.dump().matches(r#""kind":"begin""#).count(), answers.len());
    let verified = done(&deployment.verify_log(1));
    assert!(verified.contains("archived segments ") && !verified.contains("gone"), "{verified}");
    let _switch = deployment.serve();
    let first = explain(&deployment, &no(0));
    assert!(first.contains("begin") && !first.contains("older records were deleted"), "{first}");
}

/// Pays until the log has grown enough.
pub(crate) fn fill_until(deployment: &Deployment, is_enough: impl Fn() -> bool) {
    run(pay_until(deployment, &merchant(deployment, 0), &mut Answers::new(), is_enough));
}

#[test]
fn a_released_log_restarts_and_says_that_its_beginning_is_gone() {
    let deployment = deployment();
    deployment.set("log.keep_mib", 1);
    deployment.unset("log.archive_mib");
    let _channel = deployment.channel(&[]);
    let m = merchant(&deployment, 0);
    let mut answers = Answers::new();
    let is_released = || !deployment.log_dir().join(format!("{:016x}.wal", 1)).exists();
    for _ in 0..3 {
        let switch = deployment.serve();
        run(async {
            check_all(&mut Gateway::open(&deployment).await, &m, &answers).await;
            pay_until(&deployment, &m, &mut answers, is_released).await;
        });
        switch.kill();
        done(&deployment.verify_log(1));
    }
    let switch = deployment.serve();
    let first = explain(&deployment, &no(0));
    let last = explain(&deployment, &no(*answers.keys().last().unwrap()));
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
