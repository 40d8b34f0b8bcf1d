//! Notices from a payment service, as the switch's only way to learn that payers have paid.

use std::time::Duration;

use protocol::client::Signer;
use protocol::code::{Method, OrderState};
use protocol::message::{Auth, OrderRequest, Pay};
use tests::cluster::Cluster;
use tests::gateway::{by_no, merchant, pay};
use tests::wait_until;

use crate::cluster::connect;
use crate::run;

const WITHIN: Duration = Duration::from_secs(60);
const MERCHANTS: usize = 12;
/// Some notices come late, some twice, and half of the orders get a forged one.
const PLAN: &str =
    "--payer-after=1s\n--notice-late=30%:500\n--duplicate=50%\n--notice-forged=50%\n";

#[test]
fn a_site_passes_on_what_it_hears_of_payments_that_others_lead() {
    let mut cluster = Cluster::init(3, MERCHANTS as u32);
    let (service, base) = cluster.deployment.wechatpay(PLAN);
    let port = cluster.deployment.port_base() + 40;
    for site in cluster.sites() {
        // All notices go to site 1, and the sites do not query payers for an hour.
        let entry = format!(
            "[[channels]]\nnumber = 2\nname = \"wechat\"\nkind = \"wechatpay\"\n\
             product = \"order\"\nkeys = \"channels/wechat.toml\"\naccess = [\"{base}\"]\n\
             ca = \"channels/wechat-ca.pem\"\npayer_plan_ms = [3600000]\n\n\
             [[routes]]\nmethods = [\"QR_CODE\"]\nchannels = [2]\n\n\
             [notices]\nlisten = \"127.0.0.1:{}\"\npublic = \"http://127.0.0.1:{}/notice\"\n\n",
            port + u16::from(site),
            port + 1
        );
        cluster.deployment.edit_site(site, "[[gateways]]", &format!("{entry}[[gateways]]"));
    }
    cluster.start();
    wait_until("the service has confirmed the keys at all sites", || {
        cluster.sites().all(|site| cluster.status(site)["channels"][1]["up"] == true)
    });
    wait_until("every site leads", || cluster.leads(1)[1..].iter().all(|shards| *shards > 0));
    // The first merchant is a partner's, whose notices WeChat Pay signs with a certificate.
    let service_file = cluster.deployment.file("wechatpay.toml");
    let known: toml::Table = std::fs::read_to_string(service_file).unwrap().parse().unwrap();
    let mchid = |entry: &toml::Value| entry["mchid"].as_str().unwrap().to_owned();
    let (own, partner) = (&known["accounts"][0], &known["accounts"][1]);
    let of_partner = format!("{}/{}", mchid(partner), mchid(&partner["subs"][0]));
    cluster.admin(1, &["account", "*", "wechatpay", &mchid(own)]);
    cluster.admin(1, &["account", "M000001", "wechatpay", &of_partner]);

    let payers: Vec<_> = (0..MERCHANTS).map(|at| merchant(&cluster.deployment, at)).collect();
    run(async {
        let client = connect(&cluster).await;
        let signer = |at: usize| Signer::new(payers[at].key_id, payers[at].key.clone());
        for (at, payer) in payers.iter().enumerate() {
            let order = Pay { method: Method::QrCode, ..pay(payer, "qr", 100) };
            let shown = client.pay(&order, &signer(at), WITHIN).await.unwrap();
            assert_eq!(shown.state, OrderState::WaitPayer);
        }
        for (at, payer) in payers.iter().enumerate() {
            let (mch_id, order, auth) = (payer.id, by_no("qr"), Auth::NONE);
            let query = OrderRequest { mch_id, order, refresh: false, wait_ms: 0, auth };
            let asked = std::time::Instant::now();
            loop {
                let told = client.query(&query, &signer(at), WITHIN).await.unwrap();
                if told.state == OrderState::Paid {
                    break;
                }
                assert_eq!(told.state, OrderState::WaitPayer);
                assert!(asked.elapsed() < WITHIN, "no notice tells that payment {at} is paid");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    });
    assert!(service.stop().success());
    let told = std::fs::read_to_string(cluster.deployment.file("wechatpay.out")).unwrap();
    let notices = told.lines().find(|line| line.starts_with("callbacks: ")).unwrap();
    assert!(notices.ends_with("ACCEPTED 0") && !notices.contains("forged 0"), "{notices}");
}
