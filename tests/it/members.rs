//! Sites of real processes that join, leave, and are lost for good.

use loadgen_cluster::Setup;
use protocol::code::OrderState;
use protocol::message::Pay;
use tests::gateway::{Merchant, merchant, pay, signed_pay};
use tests::{Deployment, done, text, wait_until};

use crate::send_all;

/// Whether a site is ready and every shard has exactly these voters.
fn has_voters(deployment: &Deployment, site: u8, voters: &[u8]) -> bool {
    deployment.site_status(site).is_ok_and(|status| {
        let shards = status["shards"].as_array().map(Vec::as_slice).unwrap_or_default();
        let same = |shard: &serde_json::Value| {
            shard["voters"] == serde_json::json!(voters) && shard["joint"] == false
        };
        status["ready"] == true && shards.len() == 12 && shards.iter().all(same)
    })
}

fn channel_is_up(deployment: &Deployment, site: u8) -> bool {
    deployment.site_status(site).is_ok_and(|status| status["channels"][0]["up"] == true)
}

fn member(deployment: &Deployment, verb: &str, site: u8) {
    let output = done(&deployment.admin(&["member", verb, &site.to_string()]));
    assert!(output.contains("all 12 shards"), "{output}");
    assert_eq!(output.lines().filter(|it| it.starts_with("shard ")).count(), 12, "{output}");
}

/// Sends these payments through site 1. Returns whether each response was a replay.
fn paid(deployment: &Deployment, orders: &[(Merchant, Pay<'static>)]) -> Vec<bool> {
    let all = (1..).zip(orders).map(|(number, (m, order))| signed_pay(m, order, number));
    let replies = send_all(deployment, all);
    assert!(replies.iter().all(|reply| reply.state == OrderState::Paid), "{replies:?}");
    replies.iter().map(|reply| reply.replayed).collect()
}

#[test]
fn a_site_is_replaced_and_then_a_majority_is_lost_for_good() {
    let deployment =
        Deployment::of(Setup { founders: 3, spares: 2, merchants: 20, ..Setup::default() });
    let _channel = deployment.channel(&[]);
    let first = deployment.start_site(1);
    let second = deployment.start_site(2);
    let third = deployment.start_site(3);
    for site in 1..=3 {
        wait_until("the sites are ready", || has_voters(&deployment, site, &[1, 2, 3]));
        wait_until("their channel is up", || channel_is_up(&deployment, site));
    }
    let orders: Vec<_> = (0..40)
        .map(|number| {
            let merchant = merchant(&deployment, number % 20);
            let order = pay(&merchant, &format!("m-{number}"), 900);
            (merchant, order)
        })
        .collect();
    let (old, new) = orders.split_at(20);
    // A request that meets a handover of its shard is sent again, and then counts as repeated.
    assert!(paid(&deployment, old).contains(&false));

    // Site 4 joins, site 3 leaves; both commands may be repeated.
    let fourth = deployment.start_site(4);
    member(&deployment, "add", 4);
    member(&deployment, "remove", 3);
    member(&deployment, "remove", 3);
    for site in [1, 2, 4] {
        wait_until("the members are known", || has_voters(&deployment, site, &[1, 2, 4]));
        wait_until("their channel is up", || channel_is_up(&deployment, site));
    }
    wait_until("the removed site says so", || {
        deployment.site_status(3).is_ok_and(|status| {
            let shards = status["shards"].as_array().map(Vec::as_slice).unwrap_or_default();
            status["ready"] == false && shards.iter().all(|shard| shard["role"] == "none")
        })
    });
    third.kill();
    assert_eq!(paid(&deployment, old), [true; 20]);

    // Sites 2 and 4 are destroyed.
    second.kill();
    fourth.kill();
    for site in [2, 4] {
        let data = deployment.file(&format!("data/site-{site}"));
        std::fs::remove_dir_all(data).expect("their disks are gone");
    }
    let recover =
        ["recover", "--force-quorum", "--hold", "--config", &deployment.path("site-1.toml")];
    let running = deployment.payswitch_typed(&recover, "");
    assert_eq!(running.status.code(), Some(3), "the log is in use: {}", text(&running));
    first.kill();
    let rejected = deployment.payswitch_typed(&recover, "yes\n");
    assert_eq!(rejected.status.code(), Some(2), "{}", text(&rejected));
    done(&deployment.run_confirmed("recover --force-quorum --hold"));

    let _first = deployment.start_site(1);
    wait_until("it resumes", || deployment.admin_line("restore resume").status.success());
    wait_until("the survivor leads alone", || has_voters(&deployment, 1, &[1]));
    wait_until("the channel is up", || deployment.channel_is_up());
    assert_eq!(paid(&deployment, old), [true; 20], "what this site held is still found");
    assert_eq!(paid(&deployment, new), [false; 20], "new payments work");
    assert_eq!(deployment.dump().matches("\"kind\":\"ids\"").count(), 12, "lost ids do not return");
    let _fifth = deployment.start_site(5);
    member(&deployment, "add", 5);
    for site in [1, 5] {
        wait_until("a new site is there", || has_voters(&deployment, site, &[1, 5]));
    }
}
