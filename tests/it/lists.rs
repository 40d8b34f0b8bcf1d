//! Operators' lists are complete, or say that they are not.

use serde_json::Value;
use tests::cluster::Cluster;
use tests::gateway::{Gateway, merchant, pay, signed_pay};
use tests::{Deployment, done, text, wait_until};

use crate::gateways::until;
use crate::run;

const PAYMENTS: usize = 100;

/// Pays once for each merchant at a channel that never responds, and waits until all are in doubt.
fn leave_in_doubt(deployment: &Deployment, sites: u8) {
    let in_doubt = |site| deployment.of_shards(site, "in_doubt");
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        for at in 0..PAYMENTS {
            let m = merchant(deployment, at);
            gateway.write(&signed_pay(&m, &pay(&m, "in-doubt", 100), at as u64)).await;
        }
        let all = || (1..=sites).flat_map(in_doubt).sum::<u64>() >= PAYMENTS as u64;
        until("all are in doubt", all).await;
    });
}

/// The lines of `admin in-doubt`, and whether it says that there are more.
fn listed(deployment: &Deployment, limit: usize) -> (usize, bool) {
    let output = done(&deployment.admin(&["in-doubt", "--limit", &limit.to_string()]));
    (output.lines().filter(|line| line.contains(" in-doubt ")).count(), output.contains("--limit"))
}

#[test]
fn a_site_with_the_most_shards_lists_them_all() {
    let deployment = Deployment::init(PAYMENTS as u32);
    deployment.set("shards", 900);
    let _channel = deployment.channel(&["--drop-reply", "100%"]);
    let _switch = deployment.serve();
    leave_in_doubt(&deployment, 1);
    assert_eq!(listed(&deployment, 1_000), (PAYMENTS, false));
    assert!(done(&deployment.admin(&["ask", "--channel", "1"])).contains("querying channel 1"));
}

#[test]
fn shards_that_a_site_follows_push_nothing_off_the_list() {
    let mut cluster = Cluster::init(3, PAYMENTS as u32);
    // A follower measures the age from the payment's beginning, the leader from the time-out.
    let _channel = cluster.deployment.channel(&["--drop-reply", "100%"]);
    cluster.start();
    leave_in_doubt(&cluster.deployment, 3);
    assert_eq!(listed(&cluster.deployment, 10), (10, true));
    assert_eq!(listed(&cluster.deployment, PAYMENTS), (PAYMENTS, false));
}

/// Site 1 has a wrong admin address for site 3, which keeps leading.
#[test]
fn a_list_names_an_unreachable_leader_and_has_its_payments() {
    let mut cluster = Cluster::init(3, PAYMENTS as u32);
    let deployment = &cluster.deployment;
    deployment.site(1).set("sites[2].admin", deployment.site(2).get("admin.tls_listen"));
    let _channel = deployment.channel(&["--drop-reply", "100%"]);
    cluster.start();
    wait_until("each site leads its shards", || cluster.leads(1) == [0, 4, 4, 4]);
    leave_in_doubt(&cluster.deployment, 3);
    let list = |cluster: &Cluster, site| cluster.admin(site, &["in-doubt", "--limit", "1000"]);
    let is_whole = |output: &str| output.matches(" in-doubt ").count() == PAYMENTS;
    wait_until("site 2 has every leader's part", || is_whole(&list(&cluster, 2)));
    assert!(!list(&cluster, 2).contains("cannot query"));
    let output = list(&cluster, 1);
    assert!(is_whole(&output) && output.contains("cannot query site 3 ("), "{output}");
    assert!(cluster.admin(1, &["events"]).contains("cannot query site 3 ("));

    // An open payment of site 3 is explained by the charge ID that the list shows.
    let listed = cluster.admin(2, &["in-doubt", "--limit", "1000", "--json"]);
    let listed: Vec<Value> = serde_json::from_str(&listed).unwrap();
    let of_site_3 = |it: &&Value| cluster.leader(1, it["shard"].as_u64().unwrap() as u16) == 3;
    let item = listed.iter().find(of_site_3).unwrap();
    let charge_id = item["number"].as_str().unwrap();
    assert!(item["asked"].as_str().unwrap().ends_with("was asked to charge 1.00 CNY."), "{item}");
    for site in [1, 2] {
        let story = cluster.admin(site, &["explain", charge_id]);
        assert!(story.contains(&format!("look up the charge {charge_id}")), "{story}");
        assert_eq!(story.contains("cannot query site 3"), site == 1, "{story}");
    }
    let unknown = ["explain", item["mch_id"].as_str().unwrap(), "never"];
    let output = text(&cluster.deployment.admin(&unknown));
    assert!(
        output.contains("the leader is unreachable") && !output.contains("not found"),
        "{output}"
    );

    cluster.kill(3);
    wait_until("the others have its shards", || {
        let output = list(&cluster, 1);
        is_whole(&output) && !output.contains("cannot query") && !output.contains("no leader")
    });
}

#[test]
fn status_names_a_site_whose_alarms_are_unknown() {
    let mut cluster = Cluster::init(3, 1);
    let deployment = &cluster.deployment;
    // Site 2 responds there, with a certificate that is not site 3's.
    deployment.site(1).set("sites[2].admin", deployment.site(2).get("admin.tls_listen"));
    let _channel = deployment.channel(&[]);
    cluster.start();
    wait_until("site 3 is named", || {
        text(&cluster.deployment.admin(&["status"])).contains("cannot fetch the alarms of site 3")
    });
}
