//! Staff at real sites: refunds by command, and a disabled operator.

use std::process::Output;

use tests::cluster::Cluster;
use tests::{done, text, wait_until};

use crate::cluster::{connect, one_of_each_shard, paid, three_sites};
use crate::run;

fn admin(cluster: &Cluster, (name, site): (&str, u8), line: &str) -> Output {
    cluster.deployment.run_as(site, name, &format!("admin {line}"))
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn two_clerks_refund_once_and_a_disabled_one_is_rejected_at_every_site() {
    let (mut cluster, _channel) = three_sites();
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        for merchant in &merchants[..3] {
            paid(&client, merchant, "o").await;
        }
    });
    done(&admin(&cluster, ("admin", 2), "staff set admin-2 --role support --refund-limit CNY=5"));
    // Their shards have three different leaders.
    for merchant in &merchants[..3] {
        let refund = |who, id: &str| {
            admin(
                &cluster,
                who,
                &format!("refund {} o {id} --amount 5 --currency CNY", merchant.id),
            )
        };
        done(&refund(("admin-2", 1), "first"));
        assert!(done(&refund(("admin-2", 2), "first")).contains("accepted earlier"));
        let second = refund(("admin", 3), "second");
        assert!(!second.status.success() && text(&second).contains("--seen-refunded"));
        let story =
            done(&admin(&cluster, ("admin", 1), &format!("--json explain {} o", merchant.id)));
        assert!(story.contains("admin-2 requested refund first"), "{story}");
        assert!(!story.contains("refund second"), "{story}");
    }

    done(&admin(&cluster, ("admin", 3), "staff disable admin-2"));
    cluster.stop(2);
    cluster.bring_up(2);
    for site in cluster.sites() {
        wait_until("the site rejects the certificate", || {
            text(&admin(&cluster, ("admin-2", site), "merchant list")).contains("is disabled")
        });
    }
}
