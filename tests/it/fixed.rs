//! Changes, over a restart, settings that a site's data has fixed permanently. The site does not
//! start and writes nothing, or is not ready. `payswitch check` reports the same.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use loadgen_cluster::Setup;
use protocol::code::{Code, OrderState};
use protocol::message::Pay;
use tests::cluster::Cluster;
use tests::gateway::{merchant, pay, signed_pay};
use tests::{Deployment, done, http, text, wait_until};

use crate::released::released;

/// Size and last change of everything in a folder.
fn files(dir: &Path) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a folder") {
        let entry = entry.expect("an entry");
        let facts = entry.metadata().expect("facts");
        match facts.is_dir() {
            true => found.extend(files(&entry.path())),
            false => drop(found.insert(entry.path(), (facts.len(), facts.modified().unwrap()))),
        }
    }
    found
}

/// Asserts that a start and `payswitch check` both fail with these messages, and change nothing.
fn assert_rejected(deployment: &Deployment, site: u8, messages: &[&str]) {
    let data = deployment.file("data");
    let before = files(&data);
    let printed = deployment.start_site(site).exits(2);
    assert_eq!(files(&data), before, "something was written");
    let check = deployment.check(site);
    let checked = text(&check);
    assert_eq!(check.status.code(), Some(2), "{checked}");
    for message in messages {
        assert!(
            printed.contains(message) && checked.contains(message),
            "{message}: {printed}{checked}"
        );
    }
}

/// Sends a payment of the first merchant. Returns whether it was known already.
fn is_known(deployment: &Deployment, order: &Pay<'_>) -> bool {
    let m = merchant(deployment, 0);
    let reply = crate::send_one(deployment, &signed_pay(&m, order, 1));
    assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Paid), "{reply:?}");
    reply.replayed
}

#[test]
fn another_number_of_shards_is_rejected_and_the_right_one_finds_the_payments() {
    let (deployment, _channel, switch) = Deployment::serving(20);
    let order = pay(&merchant(&deployment, 0), "once", 100);
    assert!(!is_known(&deployment, &order));
    let check = || deployment.check(1);
    // `check` queries the running site.
    deployment.set("shards", 24);
    assert!(text(&check()).contains("created with shards = 12"), "{}", text(&check()));
    assert!(switch.stop().success());
    assert_rejected(
        &deployment,
        1,
        &["shards = 24 in this configuration", "created with shards = 12"],
    );
    deployment.set("shards", 5);
    assert_rejected(
        &deployment,
        1,
        &["shards = 5 in this configuration", "created with shards = 12"],
    );
    deployment.set("shards", 12);
    assert!(check().status.success(), "{}", text(&check()));
    let _switch = deployment.serve();
    assert!(is_known(&deployment, &order));
}

#[test]
fn data_of_the_first_release_records_its_number_of_shards() {
    let deployment = released("level-1.tar.gz");
    deployment.set("shards", 128);
    assert_rejected(&deployment, 1, &["created with shards = 64"]);
    deployment.set("shards", 12);
    assert_rejected(&deployment, 1, &["created with shards = 64"]);
}

#[test]
fn another_clusters_log_is_rejected_with_both_ids() {
    let deployment = Deployment::init(1);
    assert!(deployment.serve().stop().success());
    let own = deployment.config()["cluster"].as_str().unwrap().to_owned();
    deployment.set("cluster", "c1c2c3c4");
    assert_rejected(&deployment, 1, &[&own, "00000000c1c2c3c4"]);
}

#[test]
fn a_site_does_not_go_on_with_the_data_of_another_one_or_without_its_founders() {
    let (mut cluster, _channel) = Cluster::serving(3, 40);
    // A site remembers the sites it has voted for. After this wait it has voted.
    wait_until("every site leads its share", || cluster.leads(1) == [0, 4, 4, 4]);
    for site in cluster.sites() {
        cluster.stop(site);
    }
    let deployment = &cluster.deployment;
    deployment.site(2).set("data_dir", "data/site-1");
    assert_rejected(deployment, 2, &["site = 2 in this configuration", "holds the data of site 1"]);
    // As if it had been alone from the beginning.
    deployment.site(1).set("sites[1].voter", false).set("sites[2].voter", false);
    assert_rejected(deployment, 1, &["site 1 as the only initial voter", "voted for sites"]);
}

#[test]
fn a_site_that_was_alone_is_not_outvoted_by_new_ones() {
    let mut cluster =
        Cluster::of(Setup { founders: 1, spares: 2, merchants: 40, ..Setup::default() });
    let _channel = cluster.deployment.channel(&[]);
    cluster.bring_up(1);
    cluster.stop(1);
    let deployment = &cluster.deployment;
    // The operator has forgotten `voter = false` for the new sites.
    deployment.site(1).unset("sites[1].voter").unset("sites[2].voter");
    assert_rejected(
        deployment,
        1,
        &["sites 1, 2, 3 as initial voters", "site 1 created the cluster alone"],
    );
    deployment.site(1).set("sites[1].voter", false).set("sites[2].voter", false);
    cluster.bring_up(1);
}

#[test]
fn a_site_with_another_key_encryption_key_reports_that_it_is_not_ready() {
    let (deployment, _channel, switch) = Deployment::serving(20);
    let order = pay(&merchant(&deployment, 0), "once", 100);
    assert!(!is_known(&deployment, &order));
    assert!(!text(&deployment.check(1)).contains("kek.key"));
    // Restored from a copy, beside the key of a new `init`.
    let kek = deployment.file("kek.key");
    let right = fs::read_to_string(&kek).unwrap();
    fs::write(&kek, "ab".repeat(32)).unwrap();
    let check = text(&deployment.check(1));
    assert!(check.contains("kek.key is not the key that the running site uses"), "{check}");
    assert!(switch.stop().success());
    let check = text(&deployment.check(1));
    assert!(check.contains("20 of 20 merchants have no key that"), "{check}");

    let mut switch = deployment.start_switch();
    let admin = deployment.address("admin", "listen");
    let ready = || http::get(&admin, "/ready").map(|reply| (reply.status, reply.body));
    wait_until("it says why it is not ready", || {
        assert!(switch.is_running(), "{}", switch.printed());
        ready().is_ok_and(|(status, body)| status == 503 && body.contains("no key that"))
    });
    assert_eq!(deployment.metric("merchants_locked_out"), 20);
    wait_until("check says so", || text(&deployment.check(1)).contains("have no key that"));
    fs::write(&kek, &right).unwrap();
    let check = text(&deployment.check(1));
    assert!(check.contains("differs from the running site's key"), "{check}");
    fs::write(&kek, "ab".repeat(32)).unwrap();
    switch.wait_log("others cannot be decrypted");
    let count = switch.printed().matches("others cannot be decrypted").count();
    assert!((1..20).contains(&count), "one message for many merchants: {count}");
    // If the key is lost for good, the merchants are stored again.
    let merchants = deployment.file("merchants.toml");
    done(&deployment.admin(&["merchant", "put", merchants.to_str().unwrap()]));
    wait_until("it is ready", || ready().is_ok_and(|(status, _)| status == 200));
    assert!(is_known(&deployment, &order));
    assert!(switch.stop().success());

    fs::write(&kek, right).unwrap();
    let check = text(&deployment.check(1));
    assert!(check.contains("20 of 20 merchants have no key that"), "{check}");
}

#[test]
fn check_compares_the_cluster_with_that_of_the_running_site() {
    let (deployment, _channel, _switch) = Deployment::serving(1);
    deployment.set("cluster", "abc");
    let check = deployment.check(1);
    assert_eq!(check.status.code(), Some(2), "{}", text(&check));
    assert!(text(&check).contains("the configuration says 0000000000000abc"), "{}", text(&check));
}
