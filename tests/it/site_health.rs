//! Slow and hung disks, replication lag, and the checks before a drain.

use protocol::client::Client;
use serde_json::Value;
use tests::cluster::Cluster;
use tests::gateway::merchant;
use tests::{Process, assert_fails, browser, http, text, wait_until};

use crate::browser::Browser;
use crate::cluster::{connect_to, paid};
use crate::run;

fn first_site(cluster: &Cluster, viewer: u8) -> Value {
    cluster.status(viewer)["sites"][0].take()
}

fn assert_prints(cluster: &Cluster, site: u8, command: &[&str], parts: &[&str]) {
    let output = cluster.admin(site, command);
    parts.iter().for_each(|part| assert!(output.contains(part), "{part}:\n{output}"));
}

/// Pays until the condition holds.
async fn pay_until(cluster: &Cluster, client: &Client, what: &str, holds: impl Fn() -> bool) {
    let merchant = merchant(&cluster.deployment, 0);
    for number in 0..600 {
        paid(client, &merchant, &format!("{what}-{number}")).await;
        if holds() {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    panic!("never {what}:\n{}", cluster.admin(2, &["status"]));
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_slow_disk_raises_a_ticket_and_a_hung_one_pages_and_warns_a_drain() {
    let mut cluster = Cluster::init(3, 1).with_fast_failback();
    let faults = cluster.deployment.with_faults();
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let (deployment, admin) = (&cluster.deployment, cluster.deployment.admin_address(1));
    let ready = |work: &str| http::get(&admin, &format!("/ready?for={work}")).unwrap().body;
    run(async {
        let client = connect_to(&cluster, |site| site != 1).await;
        faults.delay_writes(800).unwrap();
        pay_until(&cluster, &client, "slow", || deployment.alarm("DiskSlow").is_some()).await;
        let alarm = "[ticket] DiskSlow: the disk of site 1 is slow";
        assert_prints(&cluster, 2, &["status"], &[alarm, "site-1/worker-0"]);
        assert_eq!(deployment.metric("disk_slow"), 1);
        assert_eq!(ready("queries"), "ready\n");
        wait_until("site 1 declines to lead", || cluster.leads(2)[..2] == [0, 0]);
        let mut preview = std::process::Command::new(tests::binaries().join("payswitch"));
        preview.args(["admin", "switch", "to", "1", "--dry-run", "--config"]);
        preview.arg(deployment.file("site-2.toml"));
        let preview = std::thread::spawn(move || preview.output().unwrap());
        pay_until(&cluster, &client, "previewed", || preview.is_finished()).await;
        assert_fails(&preview.join().unwrap(), 1, "none of these sites is fit to lead");

        faults.delay_writes(u32::MAX).unwrap();
        let is_known = |site: Value| site["disk_hung"] == true && site["lag_s"].as_u64() > Some(3);
        let all_know = || cluster.sites().all(|viewer| is_known(first_site(&cluster, viewer)));
        pay_until(&cluster, &client, "hung", all_know).await;
    });
    for site in cluster.sites() {
        let alarm = "[page] DiskHung: the disk of site 1 hangs";
        assert_prints(
            &cluster,
            site,
            &["status"],
            &["site 1: disk hangs\n", alarm, "replication lag: "],
        );
        let (metrics, labels) = (deployment.metrics(site), format!("site=\"{site}\",peer=\"1\""));
        assert!(metrics.contains(&format!("_disk_hung{{{labels}}} 1\n")), "{metrics}");
        assert!(metrics.contains(&format!("_replication_lag_seconds{{{labels}}} ")), "{metrics}");
    }
    assert!(ready("queries").contains("site-1/worker-0 hang"), "{}", ready("queries"));
    assert_eq!(ready("liveness"), "ready\n", "a restart would not help");
    let warning =
        "warning: the other sites cannot commit without site 3, because the disk of site 1";
    assert_prints(&cluster, 2, &["drain", "3", "--dry-run"], &[warning]);
    assert_prints(&cluster, 2, &["drain", "3"], &["site 3 is drained", warning]);
    let removal = deployment.configured(2, "admin", &["member", "remove", "3"]);
    assert_fails(&removal, 1, "with a working disk");
    cluster.admin(2, &["switch", "to", "2", "3"]);
    let back = deployment.configured(2, "admin", &["switch", "back"]);
    assert_fails(&back, 1, "the disk of site 1 hangs");

    faults.delay_writes(0).unwrap();
    deployment.wait_alarm("DiskHung", false);
    wait_until("site 1 votes again", || {
        deployment.configured(2, "admin", &["switch", "back"]).status.success()
    });
    wait_until("site 1 has recovered", || {
        let status = cluster.admin(2, &["status"]);
        status.contains("replication lag: 0 s at site 1, 0 s at site 2, 0 s at site 3\n")
            && !status.contains("DiskHung")
            && !cluster.admin(2, &["drain", "3", "--dry-run"]).contains("warning")
    });
    cluster.kill(1);
    let output = text(&cluster.deployment.run("recover --force-quorum --hold"));
    assert!(output.contains("The log ends at 20"), "{output}");
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_site_without_a_vote_has_a_lag_too() {
    let (mut cluster, _channel) = Cluster::init(3, 1).with_fast_failback().serve();
    cluster.admin(3, &["switch", "to", "3", "--single-voter"]);
    let lag_s = |cluster: &Cluster, viewer| first_site(cluster, viewer)["lag_s"].as_u64();
    let is_current = |cluster: &Cluster| cluster.sites().all(|it| lag_s(cluster, it) == Some(0));
    wait_until("site 1 is current", || is_current(&cluster));
    cluster.kill(1);
    run(async {
        let client = connect_to(&cluster, |site| site == 3).await;
        paid(&client, &merchant(&cluster.deployment, 0), "missed").await;
    });
    wait_until("site 1 lags", || [2, 3].iter().all(|it| lag_s(&cluster, *it) >= Some(2)));
    cluster.bring_up(1);
    wait_until("site 1 has caught up", || is_current(&cluster));
    cluster.kill(3);
    wait_until("site 1 assumes that it misses payments", || lag_s(&cluster, 1) >= Some(2));
}

/// Only site 1 reaches the channel. It may be drained until a payment has used that channel.
fn one_site_reaches_a_used_channel() -> (Cluster, Process) {
    let mut cluster = Cluster::init(3, 1).with_fast_failback();
    for site in [2, 3] {
        cluster.deployment.site(site).set("channels[0].address", cluster.deployment.local(89));
    }
    let channel = cluster.deployment.channel(&[]);
    cluster.sites().for_each(|site| cluster.start_site(site));
    wait_until("only site 1 reaches the channel, and leads", || {
        let status = cluster.status(2);
        let lacks = |at: usize| status["reach"][at]["unreachable_channels"][0].is_string();
        cluster.leads(2) == [0, 12, 0, 0] && [0, 1, 2].map(lacks) == [false, true, true]
    });
    assert_prints(&cluster, 2, &["drain", "1", "--dry-run"], &["cannot reach channel"]);

    cluster.wait_ready(1);
    run(async {
        let client = connect_to(&cluster, |site| site == 1).await;
        paid(&client, &merchant(&cluster.deployment, 0), "used").await;
    });
    let preview = || cluster.deployment.configured(2, "admin", &["drain", "1", "--dry-run"]);
    wait_until("the drain is rejected", || !preview().status.success());
    (cluster, channel)
}

#[test]
fn the_last_site_that_reaches_a_used_channel_is_drained_only_by_force_but_may_stop() {
    let (mut cluster, _channel) = one_site_reaches_a_used_channel();
    let drain = cluster.deployment.configured(2, "admin", &["drain", "1"]);
    assert_fails(&drain, 1, "the last available one that reaches channel native-1");
    assert_eq!(cluster.status(1)["drained"], serde_json::json!([]));
    assert_prints(&cluster, 2, &["drain", "1", "--force", "--dry-run"], &["will hand"]);
    assert_prints(&cluster, 2, &["drain", "1", "--force"], &["site 1 handed"]);

    cluster.admin(2, &["undrain", "1"]);
    wait_until("site 1 leads again", || cluster.leads(2) == [0, 12, 0, 0]);
    cluster.stop(1);
    wait_until("the others lead", || cluster.leads(2)[..2] == [0, 0]);
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn the_console_shows_lags_and_warnings_and_forces_a_drain() {
    let (mut cluster, _channel) = one_site_reaches_a_used_channel();
    cluster.kill(3);
    wait_until("site 3 is down", || cluster.status(1)["sites"][2]["state"] == "away");
    let (downloads, link) = (tempfile::tempdir().unwrap(), cluster.deployment.login_link("admin"));
    let mut page = Browser::open(browser(), downloads.path(), &link);
    page.shows(".who", "Log out");
    page.click("Sites");
    page.shows("[aria-label='Site 2']", "Replication lag 0 seconds");
    page.shows("[aria-label='Site 3']", "Replication lag");
    page.click("Drain site 1");
    page.shows("dialog", "reaches channel native-1");
    page.click("Force the drain, although payments will be rejected");
    page.click("Review");
    page.shows("dialog", "cannot commit without site 1");
    page.click("Drain site 1");
    page.shows("dialog > .told", "Site 1 handed 12 shards to site 2");
    page.shows("dialog > .told", "cannot commit without site 1");
}
