//! A provider that fails, for one site or for all.

use super::*;
use crate::reach::{control, wire};

const BARCODE: &[u8] = b"134567890123456789";

/// Sends barcode payments until one gets this code, and returns its order ID.
fn pay_until(deployment: &Deployment, code: Code, order_id: impl Fn(u64) -> String) -> String {
    let m = merchant(deployment, 0);
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        for attempt in 1..=300 {
            let order = Pay { wait_ms: 200, ..barcode_pay(&m, &order_id(attempt), BARCODE) };
            if gateway.order(&signed_pay(&m, &order, attempt)).await.code == code {
                return order_id(attempt);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("no payment gets {code:?}");
    })
}

#[test]
fn a_payment_for_a_provider_that_is_down_is_rejected_and_keeps_its_order_id() {
    let world = World::start("");
    let (deployment, _switch) = (&world.deployment, world.serve());
    world.assign_first_account();
    world.wallet.replan("--down=all:refuse\n");
    let rejected = pay_until(deployment, Code::ChannelUnavailable, |n| format!("till-{n}"));
    world.wallet.replan("");
    // Its expiry differs, which a used order ID would reject.
    pay_until(deployment, Code::Ok, |_| rejected.clone());
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_shard_follows_its_wallet_to_sites_that_lack_an_unused_channel() {
    let mut cluster = Cluster::init(3, 1).with_fast_failback();
    let (wallet, _) = add_barcode_channel(&cluster.deployment, "");
    let _channel = cluster.deployment.channel(&[]);
    let shard = merchant(&cluster.deployment, 0).id.shard(12);
    let [home, second, third] = [0, 1, 2].map(|turn| ((shard + turn) % 3) as u8 + 1);
    let unused = cluster.deployment.site(1).text("channels[0].address");
    let address = wallet.url.trim_start_matches("https://");
    let links = [(home, 9, address), (second, 9, &*unused), (third, 9, &*unused)];
    let _wire = wire(&cluster.deployment, &links);
    cluster.start();
    cluster.deployment.assign("*", &wallet);
    pay_until(&cluster.deployment, Code::Ok, |n| format!("before-{n}"));
    wait_for_balanced_leaders(&cluster, 1);
    cluster.sites().for_each(|site| control(&cluster, &format!("cut {site}-9")));
    wait_until("every site has its alarm", || {
        let status = cluster.admin(1, &["status"]);
        cluster
            .sites()
            .all(|site| status.contains(&format!("unreachable or failing at site {site}")))
    });
    wait_until("a site with the wallet leads", || {
        [second, third].contains(&cluster.leader(1, shard))
    });
    pay_until(&cluster.deployment, Code::Ok, |n| format!("after-{n}"));
}
