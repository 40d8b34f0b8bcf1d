//! Sites that need a snapshot because the others have compacted their logs: sites that were down
//! for too long, and new ones.

use loadgen_cluster::Setup;
use protocol::client::Client;
use protocol::code::OrderState;
use protocol::id::TransactionId;
use tests::cluster::Cluster;
use tests::gateway::Merchant;
use tests::{Provider, done, text, wait_until};

use crate::books::durability::wait_booked;
use crate::cluster::{connect, one_of_each_shard, paid, queried, wait_for_balanced_leaders};
use crate::code_payments::stored_keys::StoredAccount;
use crate::history::{damage_page, tables};
use crate::reload::reload;
use crate::replacement::forget_newcomer;
use crate::run;

const SHARDS: usize = 12;
const MERCHANTS: u32 = 40;

/// Sites that checkpoint often, keep short logs and evict final payments from memory at once. Sites
/// after the first `voters` are not members yet.
fn sites(sites: u8, voters: u8) -> Cluster {
    let spares = sites - voters;
    let cluster =
        Cluster::of(Setup { founders: voters, spares, merchants: MERCHANTS, ..Setup::default() });
    cluster.deployment.set("log.checkpoint_mib", 1).set("log.keep_mib", 1);
    cluster.deployment.set("history.recent_mib", 0).set("history.generation_keys", 16_000);
    cluster.with_fast_failback()
}

fn first_segment_is_gone(cluster: &Cluster, site: u8) -> bool {
    let dir = cluster.deployment.file(&format!("data/site-{site}/worker-0"));
    !dir.join(format!("{:016x}.wal", 1)).exists()
}

/// Drives load until these sites have compacted their logs.
fn load_until_compacted(cluster: &Cluster, on: &[u8]) {
    let load = "run --config gateway.toml --rate 1500 --duration 5 --acks acks";
    for _ in 0..20 {
        let ran = cluster.deployment.command("loadgen", load).output().unwrap();
        assert!(matches!(ran.status.code(), Some(0 | 5)), "{}", text(&ran));
        if on.iter().all(|site| first_segment_is_gone(cluster, *site)) {
            return;
        }
    }
    panic!("nothing is released");
}

/// Each shard's last block and number of payments, as a site says.
fn states(cluster: &Cluster, site: u8) -> Vec<(u64, u64)> {
    let status = cluster.status(site);
    let shards = status["shards"].as_array().cloned().unwrap_or_default();
    let number = |value: &serde_json::Value| value.as_u64().unwrap_or(u64::MAX);
    shards.iter().map(|shard| (number(&shard["applied"]), number(&shard["orders"]))).collect()
}

fn wait_caught_up(cluster: &Cluster, one: u8, other: u8) {
    wait_until("the site has caught up", || {
        let (one, other) = (states(cluster, one), states(cluster, other));
        one.len() == SHARDS && one == other
    });
}

/// Pays once in each shard, and returns the transaction IDs.
async fn pay_each(client: &Client, merchants: &[Merchant], no: &str) -> Vec<TransactionId> {
    let mut ids = Vec::new();
    for merchant in merchants {
        ids.push(paid(client, merchant, no).await.transaction_id.expect("a number"));
    }
    ids
}

/// Checks that each payment is unchanged, and is not charged again.
async fn check_each(client: &Client, merchants: &[Merchant], no: &str, ids: &[TransactionId]) {
    for (merchant, id) in merchants.iter().zip(ids) {
        let found = queried(client, merchant, no).await;
        assert_eq!((found.state, found.transaction_id), (OrderState::Paid, Some(*id)), "{no}");
        let again = paid(client, merchant, no).await;
        assert!(again.replayed && again.transaction_id == Some(*id), "{no}");
    }
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_site_that_is_behind_the_compacted_logs_catches_up_and_leads_again() {
    let (mut cluster, _channel) = sites(3, 3).serve();
    wait_for_balanced_leaders(&cluster, 1);
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        let before = pay_each(&client, &merchants, "before").await;
        cluster.kill(3);
        load_until_compacted(&cluster, &[1, 2]);
        let missed = pay_each(&client, &merchants, "away").await;
        cluster.bring_up(3);
        wait_caught_up(&cluster, 3, 1);
        let installed = cluster.deployment.site_metric(3, "snapshots_installed_total");
        assert!(installed > 0, "{}", cluster.process(3).printed());
        wait_for_balanced_leaders(&cluster, 3);
        // As the only leader, site 3 gives the same responses.
        cluster.admin(3, &["drain", "1"]);
        cluster.admin(3, &["drain", "2"]);
        wait_until("site 3 leads all", || cluster.leads(3) == [0, 0, 0, SHARDS]);
        check_each(&client, &merchants, "before", &before).await;
        check_each(&client, &merchants, "away", &missed).await;
        let after = pay_each(&client, &merchants, "after").await;
        cluster.admin(3, &["undrain", "1"]);
        cluster.admin(3, &["undrain", "2"]);
        // The same holds after a restart from its own disk.
        cluster.kill(3);
        cluster.bring_up(3);
        wait_for_balanced_leaders(&cluster, 3);
        wait_caught_up(&cluster, 3, 2);
        check_each(&client, &merchants, "after", &after).await;
    });
    for site in cluster.sites() {
        cluster.stop(site);
        done(&cluster.deployment.verify_log(site));
    }
}

#[test]
fn a_site_killed_during_a_snapshot_transfer_restarts_or_resumes_it() {
    let (mut cluster, _channel) = sites(3, 3).serve();
    wait_for_balanced_leaders(&cluster, 1);
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        let before = pay_each(&client, &merchants, "before").await;
        cluster.kill(3);
        load_until_compacted(&cluster, &[1, 2]);
        for after_ms in [150, 300, 450, 600] {
            cluster.start_site(3);
            std::thread::sleep(std::time::Duration::from_millis(after_ms));
            let printed = cluster.process(3).printed();
            assert!(cluster.process(3).is_running(), "it rejects what it has:\n{printed}");
            cluster.kill(3);
        }
        cluster.bring_up(3);
        wait_caught_up(&cluster, 3, 1);
        wait_for_balanced_leaders(&cluster, 3);
        check_each(&client, &merchants, "before", &before).await;
    });
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_new_site_joins_when_the_logs_have_lost_their_beginning() {
    let mut cluster = sites(4, 3);
    let wallet = cluster.deployment.wallet(Provider::WeChat, "");
    cluster.deployment.connect(&wallet, "code");
    let keys = StoredAccount::take_from(&cluster.deployment, &wallet);
    let files = [1, 2, 3].map(|site| forget_newcomer(&cluster.deployment.site_file(site)));
    let _channel = cluster.deployment.channel(&[]);
    for site in 1..=3 {
        cluster.start_site(site);
    }
    for site in 1..=3 {
        cluster.wait_ready(site);
    }
    wait_until("the first three lead", || cluster.leads(1) == [0, 4, 4, 4, 0]);
    keys.put(&cluster.deployment);
    load_until_compacted(&cluster, &[1, 2, 3]);
    for (site, text) in (1..).zip(files) {
        std::fs::write(cluster.deployment.site_file(site), text).expect("writable");
        reload(cluster.process(site), "4 [[sites]] are in use");
    }
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        let before = pay_each(&client, &merchants, "before").await;
        cluster.start_site(4);
        let added = cluster.admin(1, &["member", "add", "4"]);
        assert!(added.contains("all 12 shards"), "{added}");
        cluster.wait_ready(4);
        wait_caught_up(&cluster, 4, 1);
        let installed = cluster.deployment.site_metric(4, "snapshots_installed_total");
        assert!(installed >= SHARDS as u64, "{}", cluster.process(4).printed());
        wait_until("the provider accepts the stored keys from the new site", || {
            cluster.status(4)["channels"][1]["up"] == true
        });
        // The snapshots hold the members, which survive a restart from them.
        cluster.kill(4);
        cluster.bring_up(4);
        let status = cluster.status(4);
        for shard in status["shards"].as_array().expect("shards") {
            assert_eq!(shard["voters"], serde_json::json!([1, 2, 3, 4]), "{shard}");
        }
        check_each(&client, &merchants, "before", &before).await;
        pay_each(&client, &merchants, "after").await;
    });
    all_books_pass_the_audit(&mut cluster);
}

/// Site 4 has had to backfill its books, which recovers neither tags nor the change history.
fn wait_for_tags_and_trail(cluster: &Cluster) {
    let deployment = &cluster.deployment;
    wait_until("the new site can export by a tag", || {
        deployment.run_as(4, "viewer", "books export --tag store=7").status.success()
    });
    let trail = |site: u8| {
        let months = std::fs::read_dir(deployment.file(&format!("data/site-{site}/books/changes")));
        let files = months.into_iter().flatten().map(|it| it.unwrap().path());
        let text: String = files.map(|it| std::fs::read_to_string(it).unwrap()).collect();
        let mut lines = Vec::from_iter(text.lines().map(String::from));
        lines.sort();
        lines
    };
    wait_until("it has each change once", || trail(4) == trail(1));
}

fn all_books_pass_the_audit(cluster: &mut Cluster) {
    wait_until("nothing is open", || cluster.deployment.total(1, "open") == 0);
    cluster.sites().for_each(|site| wait_booked(&cluster.deployment, site));
    wait_for_tags_and_trail(cluster);
    cluster.sites().for_each(|site| cluster.stop(site));
    let [dir, json] = ["", "audit.json"].map(|name| cluster.deployment.file(name));
    let args = ["audit", dir.to_str().unwrap(), "--json", json.to_str().unwrap()];
    let printed = done(&cluster.deployment.loadgen(&args));
    let audit: serde_json::Value = serde_json::from_slice(&std::fs::read(json).unwrap()).unwrap();
    let due = audit["books"]["sums"]["CNY"]["lines"].as_u64().unwrap();
    let of_sites = |key: &str| [0, 1, 2, 3].map(|at| audit["books"]["sites"][at][key].as_u64());
    assert_eq!(of_sites("lines"), [Some(due); 4], "{printed}");
    assert_eq!(of_sites("tags_unknown"), [Some(0); 4], "{printed}");
}

#[test]
fn a_site_with_a_damaged_history_leads_only_once_it_has_copied_that_of_the_others() {
    let (mut cluster, _channel) = sites(3, 3).serve();
    let merchants = one_of_each_shard(&cluster);
    let old = run(async { pay_each(&connect(&cluster).await, &merchants, "old").await });
    load_until_compacted(&cluster, &[1, 2, 3]);
    let store = cluster.deployment.file("data/site-3/history");
    let metric = |cluster: &Cluster, name| cluster.deployment.site_metric(3, name);

    cluster.kill(3);
    damage_page(&store);
    cluster.bring_up(3);
    wait_until("the damage is found", || metric(&cluster, "history_damaged") == 1);
    wait_until("the others lead", || matches!(cluster.leads(3)[..], [0, _, _, 0]));

    // Now the history does not open at all. The copy is interrupted, and has one source left.
    cluster.kill(3);
    tables(&store).iter().for_each(|table| std::fs::write(table, "no table").unwrap());
    cluster.start_site(3);
    wait_until("one shard is copied", || cluster.process(3).printed().contains("complete again"));
    assert!(cluster.process(3).printed().contains("history.damaged-"));
    cluster.kill(3);
    cluster.kill(2);
    cluster.bring_up(3);
    wait_until("all are copied", || metric(&cluster, "history_incomplete_shards") == 0);
    cluster.bring_up(2);
    cluster.admin(3, &["drain", "1"]);
    cluster.admin(3, &["drain", "2"]);
    wait_until("site 3 leads all", || cluster.leads(3) == [0, 0, 0, SHARDS]);
    run(async { check_each(&connect(&cluster).await, &merchants, "old", &old).await });
    assert!(metric(&cluster, "history_reads_total") > 0);
    assert_eq!(metric(&cluster, "history_damaged"), 0);
}

#[test]
fn a_damaged_archive_is_named_and_repaired_from_another_site() {
    let (cluster, _channel) = sites(3, 3).serve();
    load_until_compacted(&cluster, &[1, 2]);
    let deployment = &cluster.deployment;
    let [own, other] = [1, 2].map(|site| deployment.file(&format!("data/site-{site}")));
    let archive = own.join(format!("worker-0/{:016x}.wal.zst", 1));
    let [own, other] = [&own, &other].map(|dir| dir.to_str().unwrap());
    let begun = || {
        let dump = done(&deployment.payswitch(&["log", "dump", own]));
        dump.matches("\"kind\":\"begin\"").count()
    };
    let before = begun();
    let mut bytes = std::fs::read(&archive).unwrap();
    bytes.truncate(bytes.len() / 2);
    std::fs::write(&archive, bytes).unwrap();
    let verified = deployment.verify_log(1);
    assert!(!verified.status.success() && text(&verified).contains("01.wal.zst"), "{verified:?}");
    std::fs::remove_file(archive).unwrap();
    let repaired = done(&deployment.payswitch(&["log", "repair", own, "--from", other]));
    assert!(repaired.contains("blocks recovered"), "{repaired}");
    assert!(begun() >= before);
}

#[test]
#[ignore = "needs root: .ci/run tests"]
fn a_repair_writes_its_archive_as_the_sites_user_when_run_as_root() {
    let (mut cluster, _channel) = sites(3, 3).serve();
    load_until_compacted(&cluster, &[1, 2]);
    for site in 1..=3 {
        cluster.kill(site);
    }
    let deployment = &cluster.deployment;
    let archive = deployment.file(&format!("data/site-1/worker-0/{:016x}.wal.zst", 1));
    std::fs::remove_file(archive).unwrap();
    crate::file_modes::assert_root_owns_no_data_after(deployment, || {
        let repaired = done(&deployment.run("log repair data/site-1 --from data/site-2"));
        assert!(repaired.contains("blocks recovered"), "{repaired}");
    });
}

mod long {
    use super::*;
    use crate::reach::{control, local, wire};

    /// Upper bounds of what one site sends to another.
    const HEARTBEAT_BYTES_PER_S: u64 = 100_000;
    const PAYMENT_BYTES: u64 = 300;

    #[test]
    #[ignore = "slow: .ci/run long"]
    fn a_site_catches_up_over_a_slow_line_while_payments_continue() {
        let mut cluster = sites(3, 3);
        // A transfer must not delay heartbeats beyond production's timeouts.
        cluster.deployment.unset("replication.election_ms");
        let [one, two, three] = [1, 11, 21].map(|offset| local(&cluster.deployment, offset));
        let links = [(1, 3, &*three), (2, 3, &*three), (3, 1, &*one), (3, 2, &*two)];
        let _wire = wire(&cluster.deployment, &links);
        let _channel = cluster.deployment.channel(&[]);
        cluster.start();
        wait_for_balanced_leaders(&cluster, 1);
        cluster.kill(3);
        (0..4).for_each(|_| load_until_compacted(&cluster, &[1, 2]));
        let payments: u64 = states(&cluster, 1).iter().map(|(_, orders)| orders).sum();
        control(&cluster, "set 3-* rate=5mbit");
        let merchants = one_of_each_shard(&cluster);
        cluster.start_site(3);
        let sent = || cluster.deployment.labelled_metric("peer_bytes_sent_total", "peer=\"3\"");
        let (before, started) = (sent(), std::time::Instant::now());
        wait_until("site 3 runs", || !cluster.status(3).is_null());
        run(async {
            let client = connect(&cluster).await;
            for round in 0..180 {
                pay_each(&client, &merchants, &format!("during-{round}")).await;
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                let heartbeats = HEARTBEAT_BYTES_PER_S * started.elapsed().as_secs();
                let bytes = (sent() - before).saturating_sub(heartbeats);
                assert!(bytes < PAYMENT_BYTES * payments, "{bytes} bytes for {payments} payments");
                assert!(!cluster.status(3)["alarms"].to_string().contains("ClockOff"));
                if cluster.deployment.site_metric(3, "snapshots_installed_total") >= SHARDS as u64 {
                    return;
                }
            }
            panic!("the snapshots never arrive");
        });
        wait_caught_up(&cluster, 3, 1);
        wait_for_balanced_leaders(&cluster, 3);
    }
}
