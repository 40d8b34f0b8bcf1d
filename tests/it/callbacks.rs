//! Providers' callbacks as the switch's only means of learning that payers have paid.

use std::time::Duration;

use protocol::code::{Method, OrderState};
use protocol::message::{Auth, OrderRequest, Pay};
use tests::cluster::Cluster;
use tests::gateway::{by_id, merchant, pay};
use tests::wait_until;

use crate::cluster::connect;
use crate::run;

const WITHIN: Duration = Duration::from_secs(60);
const MERCHANTS: usize = 12;
/// Some callbacks come late, some twice, and half of the orders get a forged one.
const PLAN: &str =
    "--payer-after=1s\n--notice-late=30%:500\n--duplicate=50%\n--notice-forged=50%\n";

#[test]
fn a_site_forwards_callbacks_to_the_shards_leader() {
    let mut cluster = Cluster::init(3, MERCHANTS as u32);
    let wallet = cluster.deployment.wallet(tests::Provider::WeChat, PLAN);
    // All callbacks go to site 1, and the sites do not query waiting payments for an hour.
    cluster.deployment.connect(&wallet, "order").set("payer_plan_ms", [3_600_000]);
    cluster.deployment.route(["QR_CODE"], [2]);
    cluster.deployment.receive_callbacks();
    cluster.deployment.set("notices.threads", 3);
    cluster.start();
    cluster.deployment.wait_providers();
    wait_until("every site leads", || cluster.leads(1)[1..].iter().all(|shards| *shards > 0));
    // The first merchant is a partner's, whose callbacks WeChat Pay signs with a certificate.
    cluster.deployment.assign("*", &wallet);
    cluster.admin(1, &["account", "M000001", "wechatpay", &wallet.partner().join("/")]);

    let payers: Vec<_> = (0..MERCHANTS).map(|at| merchant(&cluster.deployment, at)).collect();
    run(async {
        let client = connect(&cluster).await;
        let signer = |at: usize| payers[at].signer();
        for (at, payer) in payers.iter().enumerate() {
            let order = Pay { method: Method::QrCode, ..pay(payer, "qr", 100) };
            let shown = client.pay(&order, &signer(at), WITHIN).await.unwrap();
            assert_eq!(shown.state, OrderState::WaitPayer);
        }
        for (at, payer) in payers.iter().enumerate() {
            let (mch_id, order, auth) = (payer.id, by_id("qr"), Auth::NONE);
            let query = OrderRequest { mch_id, order, refresh: false, wait_ms: 0, auth };
            let started = std::time::Instant::now();
            loop {
                let result = client.query(&query, &signer(at), WITHIN).await.unwrap();
                if result.state == OrderState::Paid {
                    break;
                }
                assert_eq!(result.state, OrderState::WaitPayer);
                assert!(started.elapsed() < WITHIN, "no notice tells that payment {at} is paid");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    });
    assert!(wallet.process.stop().success());
    let result = cluster.deployment.read("wechatpay.out");
    let callbacks = result.lines().find(|line| line.starts_with("callbacks: ")).unwrap();
    assert!(callbacks.ends_with("ACCEPTED 0") && !callbacks.contains("forged 0"), "{callbacks}");
}
