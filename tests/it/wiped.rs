//! A site that returns under its old site ID with an empty disk, or with an outdated one.

use std::fs;

use loadgen_cluster::Setup;
use tests::cluster::Cluster;
use tests::wait_until;

use crate::cluster::{connect, one_of_each_shard, paid};
use crate::restore::copy;
use crate::run;

#[test]
fn a_wiped_site_is_rejected_and_its_successor_takes_its_place() {
    let setup = Setup { founders: 3, spares: 1, merchants: 40, ..Setup::default() };
    let mut cluster = Cluster::of(setup).with_fast_failback();
    let _channel = cluster.deployment.channel(&[]);
    (1..=3).for_each(|site| cluster.start_site(site));
    (1..=3).for_each(|site| cluster.wait_ready(site));
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        for merchant in &merchants {
            paid(&client, merchant, "before").await;
        }
    });
    cluster.kill(3);
    fs::remove_dir_all(cluster.deployment.file("data/site-3")).expect("its disk is gone");
    cluster.start_site(3);
    let printed = cluster.process(3).exits(2);
    for part in ["has seen site 3 with a different log", "member remove 3", "member add"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    // The others ignored the site and logged that. The site exits at the first rejection, so it may
    // reach the other peer only at a later start.
    let has_logged = |cluster: &mut Cluster, site: u8| {
        cluster.process(site).printed().contains("is not the one that site 3 had")
    };
    for start in 1.. {
        if [1, 2].into_iter().all(|site| has_logged(&mut cluster, site)) {
            break;
        }
        assert!(start < 30, "one of the others is silent");
        cluster.start_site(3);
        cluster.process(3).exits(2);
    }
    assert!([1, 2].into_iter().all(|site| cluster.process(site).is_running()));
    // As the message advises: remove the old site ID and add a new one.
    cluster.admin(1, &["member", "remove", "3"]);
    cluster.start_site(4);
    cluster.admin(1, &["member", "add", "4"]);
    cluster.wait_ready(4);
    run(async {
        let client = connect(&cluster).await;
        for merchant in &merchants {
            let again = paid(&client, merchant, "before").await;
            assert!(again.replayed, "nothing was forgotten");
            paid(&client, merchant, "after").await;
        }
    });
    wait_until("it leads its share", || cluster.leads(1)[4] > 0);
}

/// Whether `site` has caught up: it has applied everything that `with` knows as committed.
fn is_caught_up(cluster: &Cluster, site: u8, with: u8) -> bool {
    let [own, others] = [site, with].map(|site| cluster.status(site)["shards"].clone());
    let (Some(own), Some(others)) = (own.as_array(), others.as_array()) else { return false };
    let mut pairs = own.iter().zip(others);
    own.len() == 12 && pairs.all(|(own, other)| own["applied"] == other["commit"])
}

#[test]
fn a_site_whose_disk_was_rolled_back_exits_and_does_not_start_again() {
    let (mut cluster, _channel) = Cluster::serving(3, 40);
    let merchants = one_of_each_shard(&cluster);
    let pay = |cluster: &Cluster, order_id| {
        run(async {
            let client = connect(cluster).await;
            for merchant in &merchants {
                paid(&client, merchant, order_id).await;
            }
        });
    };
    pay(&cluster, "before");
    cluster.kill(3);
    let [data, old] = ["data/site-3", "data/old"].map(|name| cluster.deployment.file(name));
    copy(&data, &old);
    cluster.bring_up(3);
    pay(&cluster, "after");
    wait_until("it has confirmed them", || is_caught_up(&cluster, 3, 1));
    cluster.kill(3);
    fs::remove_dir_all(&data).expect("its disk is exchanged");
    fs::rename(&old, &data).expect("for what it was once");
    for message in ["but this site had acknowledged", "this log has lost data"] {
        cluster.start_site(3);
        let printed = cluster.process(3).exits(2);
        assert!(printed.contains(message) && printed.contains("member remove 3"), "{printed}");
    }
    assert!([1, 2].into_iter().all(|site| cluster.process(site).is_running()));
}
