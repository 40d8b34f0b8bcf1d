//! `payswitch backup`, `backup verify` and `restore`, as docs/operate/backup.md describes them.
//!
//! A payment that the backup lacks is *adopted*: the restored site finds it at its provider, and
//! records it again under a new transaction ID.

mod events;
mod offsite;

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, SystemTime};

use protocol::code::{Code, OrderState};
use protocol::id::TransactionId;
use protocol::message::{OrderReply, kind};
use tests::cluster::Cluster;
use tests::gateway::{by_id, merchant, pay, signed_order, signed_pay};
use tests::{Deployment, Process, assert_fails, done, text, wait_for, wait_until};

use crate::send_one;

const RESTORE: &str = "restore backups --like site-1.toml --dir new";
const VERIFY: &str = "backup verify backups --scratch .";

fn start_restore(deployment: &Deployment, options: &str) -> std::process::Child {
    let mut command = deployment.command("payswitch", format!("{RESTORE} {options}").trim());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let (mut child, config) = (command.spawn().unwrap(), deployment.config());
    let cluster = config["cluster"].as_str().unwrap();
    // The command may exit before it reads this.
    drop(writeln!(child.stdin.take().unwrap(), "lose acknowledged payments of {cluster}"));
    child
}

fn restore(deployment: &Deployment, options: &str) -> Output {
    deployment.run_confirmed(&format!("{RESTORE} {options}"))
}

fn serve(deployment: &Deployment, config: &str) -> Process {
    let command = deployment.command("payswitch", &format!("serve --config {config}"));
    Process::start("payswitch serve", command, &deployment.file(&format!("{config}.out")))
}

/// Repeats a request after a retryable error, as a gateway does, unless that error is `expected`.
fn retry(deployment: &Deployment, request: &[u8], expected: Option<Code>) -> OrderReply {
    wait_for("the request needs no retry", || {
        Some(send_one(deployment, request))
            .filter(|it| !it.code.retryable() || Some(it.code) == expected)
    })
}

fn try_pay(deployment: &Deployment, order_id: &str) -> OrderReply {
    let m = merchant(deployment, 0);
    retry(deployment, &signed_pay(&m, &pay(&m, order_id, 100), 1), Some(Code::ChannelUnavailable))
}

fn paid(deployment: &Deployment, order_id: &str) -> Option<TransactionId> {
    let reply = try_pay(deployment, order_id);
    assert_eq!(reply.state, OrderState::Paid, "{reply:?}");
    reply.transaction_id
}

fn found(deployment: &Deployment, order_id: &str) -> Option<TransactionId> {
    let query = signed_order(&merchant(deployment, 0), kind::QUERY, by_id(order_id), 1);
    let reply = retry(deployment, &query, None);
    assert!(matches!(reply.code, Code::Ok | Code::OrderNotFound), "{reply:?}");
    reply.transaction_id
}

/// The files that backup `number` has for the history (`rows`) or for the log (`blocks`).
fn objects(deployment: &Deployment, number: u64, kind: &str) -> Vec<PathBuf> {
    let bytes = fs::read(deployment.file(&format!("backups/manifests/{number:010}.json"))).unwrap();
    let manifest: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
    let shards = manifest["backup"]["shards"].as_array().unwrap().iter();
    let path = |entry: &serde_json::Value| {
        let name = entry.get("object").unwrap_or(entry)["sha256"].as_str().unwrap();
        PathBuf::from(format!("backups/objects/{}/{name}", &name[..2]))
    };
    shards.flat_map(|shard| shard[kind].as_array().unwrap()).map(path).collect()
}

/// Pays until site 1 has moved the earlier payments to its history.
fn fill_history(deployment: &Deployment) {
    let m = merchant(deployment, 0);
    let of_shard = |key: &str| {
        let shard = usize::from(m.id.shard(12));
        deployment.status().unwrap()["shards"][shard][key].as_u64().unwrap()
    };
    let (mut numbers, mut goal) = (1.., None);
    wait_until("a checkpoint is written", || {
        let request = |number: u64| signed_pay(&m, &pay(&m, &format!("f-{number}"), 10), number);
        crate::send_all(deployment, numbers.by_ref().take(100).map(request));
        of_shard("checkpoint") > *goal.get_or_insert_with(|| of_shard("applied"))
    });
}

#[test]
fn a_cluster_is_rebuilt_from_a_followers_backup_and_other_sites_join() {
    let mut cluster = Cluster::init(3, 2);
    cluster.deployment.set("log.checkpoint_mib", 1);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    cluster.admin(1, &["drain", "1"]);
    let deployment = &cluster.deployment;
    let old = paid(deployment, "old");
    done(&deployment.run("backup backups"));
    fill_history(deployment);
    let recent = paid(deployment, "recent");
    done(&deployment.run("backup backups"));
    assert!(!objects(deployment, 2, "rows").is_empty());
    let lost = paid(deployment, "lost");
    assert_fails(&deployment.run("backup backups --config site-2.toml"), 2, "02.json");
    cluster.kill(1);
    cluster.kill(2);
    assert_fails(&restore(&cluster.deployment, ""), 1, "site 3 still accepts");
    cluster.kill(3);

    let deployment = &cluster.deployment;
    fs::remove_dir_all(deployment.file("data/site-1")).unwrap();
    done(&restore(deployment, ""));
    let first = deployment.ready(serve(deployment, "new/site.toml"));
    let status = deployment.status().unwrap();
    assert_ne!(status["cluster"].as_str(), deployment.config()["cluster"].as_str());
    assert_eq!(status["drained"], serde_json::json!([]));
    assert_eq!(["old", "recent"].map(|no| found(deployment, no)), [old, recent]);
    assert!(found(deployment, "lost") > lost, "it is adopted under a new ID");
    assert_eq!(try_pay(deployment, "new").code, Code::ChannelUnavailable);

    let run = |line: &str| done(&deployment.run(&format!("{line} --config new/site.toml")));
    let _others = [2, 3].map(|site| {
        let process = serve(deployment, &format!("new/site-{site}.toml"));
        process.wait_log("serves gateways");
        run(&format!("admin member add {site}"));
        process
    });
    // From here on, the sites that joined respond.
    run("admin drain 1");
    assert_eq!(try_pay(deployment, "new").code, Code::ChannelUnavailable);
    run("admin restore resume");
    wait_until("the resume arrives", || try_pay(deployment, "new").state == OrderState::Paid);
    assert_ne!(found(deployment, "new"), lost);
    assert_eq!(["old", "recent"].map(|no| found(deployment, no)), [old, recent]);
    let is_current = || deployment.status().unwrap()["books"]["state"] == "current";
    wait_until("the books are backfilled", is_current);
    assert!(deployment.alarm("BooksLost").is_none());
    // No site has the audit trail of the time before the restore.
    let _server = deployment.api_server();
    let month = &books::Day::of(tests::gateway::now_ms()).to_string()[..7];
    let path = format!("/v1/operations/M000001?month={month}");
    let log = tests::Caller::new(deployment).until(&path, |it| it["operations"].is_array());
    assert_eq!(log["complete"], false, "{log}");

    first.kill();
    let _first = deployment.ready(serve(deployment, "new/site.toml"));
    assert_fails(&deployment.run("backup backups --config new/site.toml"), 2, "02.json");
    run("backup later");
    run("backup verify later --scratch .");
}

#[test]
fn a_damaged_or_killed_restore_gives_no_site_that_starts() {
    let deployment = &Deployment::init(2);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let [old, recent] = ["old", "recent"].map(|order_id| {
        let id = paid(deployment, order_id);
        done(&deployment.run("backup backups"));
        id
    });
    switch.kill();
    assert_fails(&deployment.run("backup backups"), 3, "cannot reach");
    assert!(done(&deployment.run(VERIFY)).contains("is intact: 2 payments"));
    assert_fails(&deployment.run(RESTORE), 2, "not confirmed");
    fs::copy(deployment.file("site-1.toml"), deployment.file("site.toml")).unwrap();
    assert_fails(&deployment.run("restore backups --like . --dir new"), 2, "not confirmed");
    fs::remove_file(deployment.file("site.toml")).unwrap();
    assert_fails(&restore(deployment, "--data-dir data/site-1"), 2, "needs an empty directory");
    assert!(!deployment.file("new").exists());
    fs::remove_dir_all(deployment.file("data/site-1")).unwrap();

    let earlier = objects(deployment, 1, "blocks");
    let name =
        objects(deployment, 2, "blocks").into_iter().find(|it| !earlier.contains(it)).unwrap();
    let name = name.to_str().unwrap();
    let mut bytes = fs::read(deployment.file(name)).unwrap();
    bytes[5] ^= 1;
    fs::write(deployment.file(name), bytes).unwrap();
    assert_fails(&deployment.run(VERIFY), 2, name);
    assert_fails(&restore(deployment, "--data-dir data/site-1"), 2, name);
    assert!(!deployment.file("new/site.toml").exists());
    let assert_no_start = || drop(serve(deployment, "site-1.toml").exits(2));
    assert_no_start();

    let older = "--data-dir data/site-1 --manifest 1";
    let mut killed = start_restore(deployment, older);
    wait_until("the log is created", || deployment.log_dir().exists());
    killed.kill().unwrap();
    killed.wait().unwrap();
    assert_no_start();
    // On a stalled machine the kill may come too late.
    if deployment.file("data/site-1/restore-incomplete").exists() {
        done(&restore(deployment, older));
    }
    let _switch = deployment.ready(serve(deployment, "new/site.toml"));
    assert_eq!(found(deployment, "old"), old);
    assert!(found(deployment, "recent") > recent, "the older backup lacks it, so it is adopted");
}

#[test]
fn an_alarm_is_raised_until_a_backup_succeeds() {
    let deployment = &Deployment::init(1);
    let _switch = deployment.serve();
    let fail = || assert_fails(&deployment.run("backup kek.key/backups"), 3, "kek.key");
    fail();
    let stamp = File::open(deployment.file("data/site-1/last-backup")).unwrap();
    stamp.set_modified(SystemTime::now() - Duration::from_secs(3700)).unwrap();
    fail();
    deployment.wait_alarm("BackupOld", true);
    assert!(deployment.metric("backup_age_seconds") > 3600);
    done(&deployment.run("backup backups"));
    deployment.wait_alarm("BackupOld", false);
}

#[test]
fn every_site_watches_the_newest_backup_of_any_site() {
    let mut cluster = Cluster::init(3, 1);
    cluster.deployment.site(3).set("log.expect_backups", false);
    cluster.start();
    let deployment = &cluster.deployment;
    let backdate = |name: &str| {
        let file = File::open(deployment.file(name)).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(3700)).unwrap();
    };
    backdate("data/site-1/worker-0/identity");
    backdate("data/site-3/worker-0/identity");
    deployment.wait_alarm("BackupOld", true);
    // This other alarm shows that site 3 has measured again.
    fs::write(deployment.file("data/site-3/last-tail"), "").unwrap();
    backdate("data/site-3/last-tail");
    let alarms = || cluster.status(3)["alarms"].to_string();
    wait_until("site 3 measures", || alarms().contains("BackupLagging"));
    assert!(!alarms().contains("BackupOld"));
    fs::remove_file(deployment.file("data/site-3/last-tail")).unwrap();
    done(&deployment.run("backup backups --config site-2.toml"));
    deployment.wait_alarm("BackupOld", false);

    let follow = deployment.command("payswitch", "backup backups --follow --config site-2.toml");
    Process::start("backup --follow", follow, &deployment.file("follow.out")).wait_log("following");
    backdate("data/site-2/last-tail");
    deployment.wait_alarm("BackupLagging", true);
    deployment.wait_alarm("BackupStalled", true);
    assert_eq!(deployment.alarm("BackupStalled").unwrap()["severity"], "page");
    fs::remove_file(deployment.file("data/site-2/last-tail")).unwrap();
    deployment.wait_alarm("BackupLagging", false);

    cluster.kill(2);
    let age = || cluster.deployment.metric("backup_age_seconds");
    let before = age();
    wait_until("the lost site's backup ages", || age() > before + 1);
}
