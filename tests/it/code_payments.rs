//! Barcode payments at WeChat Pay: the switch and the simulated provider, which share no code.

mod accounts;
mod outages;
mod retries;
mod shares;
pub(crate) mod stored_keys;

use std::path::{Path, PathBuf};
use std::time::Duration;

use loadgen_cluster::Setup;
use protocol::client::Signer;
use protocol::code::{Code, Method, OrderState, RefundState, Scene};
use protocol::message::Pay;
use tests::cluster::Cluster;
use tests::gateway::{Gateway, Merchant, by_id, merchant, pay, signed_pay, signed_refund};
use tests::{Deployment, Process, Provider, Settings, Wallet, done, text, wait_until};

use crate::cluster::{connect, wait_for_balanced_leaders};
use crate::run;

/// A simulated provider, and a deployment that has it as its second channel.
struct World {
    wallet: Wallet,
    deployment: Deployment,
}

impl World {
    /// `plan` holds the simulator's options.
    fn start(plan: &str) -> Self {
        Self::over(Deployment::init(2), plan)
    }

    fn over(deployment: Deployment, plan: &str) -> Self {
        Self { wallet: add_barcode_channel(&deployment, plan).0, deployment }
    }

    /// Starts the switch, and waits until the provider has confirmed the keys.
    fn serve(&self) -> Process {
        done(&self.deployment.check(1));
        self.deployment.serve_providers()
    }
}

/// Routes barcode payments to a simulated WeChat Pay. Returns it, and its channel.
pub fn add_barcode_channel(deployment: &Deployment, plan: &str) -> (Wallet, Settings) {
    let wallet = deployment.wallet(Provider::WeChat, plan);
    let channel = deployment.connect(&wallet, "code");
    channel.set("reverse_after_ms", 15_000).set("refund_plan_ms", [500]);
    deployment.route(["MICROPAY"], [channel.get("number")]);
    (wallet, channel)
}

/// Takes the first account out of a keys file, and returns its ID.
fn lose_account(path: &Path) -> String {
    let mut keys: toml::Table = std::fs::read_to_string(path).unwrap().parse().unwrap();
    let lost = keys["accounts"].as_array_mut().unwrap().remove(0);
    std::fs::write(path, keys.to_string()).unwrap();
    lost["mchid"].as_str().unwrap().to_owned()
}

fn barcode_pay(merchant: &Merchant, id: &str, code: &'static [u8]) -> Pay<'static> {
    let (method, scene) = (Method::Micropay, Scene::Pos);
    Pay { method, scene, payer_token: code, device_id: b"POS-1", ..pay(merchant, id, 1_234) }
}

#[test]
fn an_account_without_keys_is_rejected_and_one_that_loses_them_raises_an_alarm() {
    let world = World::start("");
    let deployment = &world.deployment;
    let switch = world.serve();
    let rejected = deployment.admin(&["account", "*", "wechatpay", "1900000000"]);
    let why = text(&rejected);
    assert!(!rejected.status.success() && why.contains("wechat.toml has no account"), "{why}");
    let named = text(&deployment.admin(&["account", "*", "wechatpay", &world.wallet.account(0)]));
    assert_eq!(named.lines().count(), 1, "one line for all shards: {named}");
    assert!(switch.stop().success());

    let lost = lose_account(&deployment.file("channels/wechat.toml"));
    let switch = world.serve();
    let m = merchant(deployment, 0);
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        for (id, at) in [("a", 1), ("b", 2)] {
            let order = barcode_pay(&m, id, b"134567890123456789");
            assert_eq!(
                gateway.order(&signed_pay(&m, &order, at)).await.code,
                Code::ChannelUnavailable
            );
        }
    });
    let line = format!("wechat.toml has no account {lost}");
    wait_until("the alarm is raised", || {
        text(&deployment.admin(&["status"])).contains("has no working keys for a provider account")
    });
    switch.wait_log(&line);
    assert_eq!(switch.printed().matches(&line).count(), 1, "{}", switch.printed());
}

#[test]
fn a_site_with_an_older_keys_file_lets_the_others_lead_until_it_has_the_new_one() {
    let mut cluster = Cluster::init(3, 1).with_fast_failback();
    let _wallet = add_barcode_channel(&cluster.deployment, "");
    let m = merchant(&cluster.deployment, 0);
    let shard = m.id.shard(12);
    // The site that would lead the merchant's shard, and another site.
    let [home, other] = [shard, shard + 1].map(|turn| (turn % 3) as u8 + 1);
    let [new, older] = ["channels/wechat.toml", "channels/older.toml"];
    cluster.deployment.site(home).set("channels[1].keys", older);
    let [new, older] = [new, older].map(|name| cluster.deployment.file(name));
    std::fs::copy(&new, &older).unwrap();
    cluster.start();
    cluster.deployment.wait_providers();
    wait_until("it leads", || cluster.leader(other, shard) == home);

    let mchid = lose_account(&older);
    cluster.admin(other, &["account", m.id.as_str(), "wechatpay", &mchid]);
    cluster.process(home).signal("HUP");
    cluster.process(home).wait_log(&format!("older.toml has no account {mchid}"));
    wait_until("operators hear of it at any site", || {
        cluster.admin(other, &["status"]).contains(&format!("site {home} has no working keys"))
    });
    cluster.wait_failover(other, shard, home);
    assert_eq!(charge_anywhere(&cluster, "till-1"), (Code::Ok, OrderState::Paid));

    std::fs::copy(&new, &older).unwrap();
    cluster.process(home).signal("HUP");
    wait_until("it leads again", || cluster.leader(other, shard) == home);
}

#[test]
fn a_site_that_starts_leads_only_when_the_provider_has_confirmed_its_keys() {
    let mut cluster = Cluster::init(3, 1).with_fast_failback();
    let (wallet, _) = add_barcode_channel(&cluster.deployment, "");
    cluster.start();
    cluster.deployment.wait_providers();
    let m = merchant(&cluster.deployment, 0).id;
    cluster.deployment.assign(m.as_str(), &wallet);
    let shard = m.shard(12);
    let [home, other] = [shard, shard + 1].map(|turn| (turn % 3) as u8 + 1);

    wallet.process.signal("STOP");
    cluster.kill(home);
    wait_until("others lead its shards", || cluster.leads(other)[usize::from(home)] == 0);
    cluster.start_site(home);
    let beside = (shard + 3) % 12;
    wait_until("it leads where no keys are needed", || cluster.leader(other, beside) == home);
    // A shard that leaves now returns later than this one would.
    cluster.admin(other, &["transfer", &beside.to_string(), &other.to_string()]);
    for leader in [other, home] {
        wait_until("the other shard leaves and returns", || {
            assert_ne!(
                cluster.leader(other, shard),
                home,
                "it would reject what others can charge"
            );
            cluster.leader(other, beside) == leader
        });
    }
    wallet.process.signal("CONT");
    wait_until("it leads again", || cluster.leader(other, shard) == home);
}

#[test]
fn a_barcode_is_charged_queried_and_refunded() {
    let world = World::start("");
    let switch = world.serve();
    let m = merchant(&world.deployment, 0);
    run(async {
        let mut gateway = Gateway::open(&world.deployment).await;
        let order = barcode_pay(&m, "till-1", b"134567890123456789");
        let rejected = gateway.order(&signed_pay(&m, &order, 1)).await;
        assert_eq!(rejected.code, Code::NoRoute, "nobody has said whose account it is");

        world.deployment.assign(m.id.as_str(), &world.wallet);
        let paid = gateway.order(&signed_pay(&m, &order, 2)).await;
        assert_eq!((paid.code, paid.state, paid.amount), (Code::Ok, OrderState::Paid, 1_234));
        assert!(!paid.channel_ref.is_empty(), "the service's own number");

        let refunded = gateway.refund(&signed_refund(&m, by_id("till-1"), "r", 234, 4)).await;
        assert_eq!((refunded.state, refunded.refunded), (RefundState::Success, 234));
    });

    let deployment = &world.deployment;
    let story = done(&deployment.admin(&["explain", m.id.as_str(), "till-1"]));
    let [api_key, key] = ["channels/apiclient_apiv3.key", "channels/apiclient_key.pem"]
        .map(|name| deployment.read(name));
    let secrets = ["134567890123456789", api_key.trim(), key.lines().nth(2).unwrap()];
    deployment.assert_hides(&secrets, &[story, switch.printed()]);
    assert!(world.wallet.process.stop().success());
}

/// Makes a barcode payment for the first merchant, and returns its result code and state.
fn charge(deployment: &Deployment, id: &str, code: &'static [u8]) -> (Code, OrderState) {
    let m = merchant(deployment, 0);
    let order = barcode_pay(&m, id, code);
    let reply = crate::send_one(deployment, &signed_pay(&m, &order, 1));
    (reply.code, reply.state)
}

#[test]
fn the_provider_works_over_the_data_of_the_first_release() {
    let world = World::over(crate::released::released("level-1.tar.gz"), "");
    let (deployment, _switch) = (&world.deployment, world.serve());
    done(&deployment.admin(&["account", "*", "wechatpay", &world.wallet.account(0)]));
    assert_eq!(charge(deployment, "till-1", b"134567890123456789"), (Code::Ok, OrderState::Paid));
}

/// Waits until the load has brought more payments.
fn wait_for_load(cluster: &Cluster) {
    let payments = || cluster.deployment.total(1, "orders");
    let before = payments();
    wait_until("payments come", || payments() > before + 50);
}

/// Runs `payswitch admin` until it succeeds: a leadership transfer may make it fail.
pub(crate) fn retry_admin(cluster: &Cluster, args: &[&str]) {
    wait_until(&args.join(" "), || cluster.deployment.admin(args).status.success());
}

/// As [`charge`], at whichever site leads.
fn charge_anywhere(cluster: &Cluster, id: &str) -> (Code, OrderState) {
    let m = merchant(&cluster.deployment, 0);
    let order = barcode_pay(&m, id, b"134567890123456789");
    run(async {
        let (client, signer) = (connect(cluster).await, m.signer());
        let reply = client.pay(&order, &signer, Duration::from_secs(60)).await.unwrap();
        (reply.code, reply.state)
    })
}

/// Three sites that run the last release.
pub(crate) fn released_cluster() -> Cluster {
    let earlier = tests::last_release();
    let cluster = Cluster::of(Setup { earlier, founders: 3, merchants: 12, ..Setup::default() });
    cluster.with_fast_failback()
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn three_upgraded_sites_get_the_provider_under_load() {
    let (mut cluster, _channel) = released_cluster().serve();
    let [dir, gateway, acks] =
        ["", "gateway.toml", "acks"].map(|name| cluster.deployment.path(name));
    let load = ["run", "--config", &gateway, "--acks", &acks, "--rate=200", "--duration=600"];
    let mut load = cluster.deployment.start_loadgen("run.out", &load);

    for site in cluster.sites() {
        wait_for_load(&cluster);
        cluster.upgrade(site);
    }
    let (wallet, _) = add_barcode_channel(&cluster.deployment, "");
    for site in cluster.sites() {
        wait_for_load(&cluster);
        cluster.stop(site);
        cluster.bring_up(site);
        wait_until("the service has confirmed the keys", || {
            cluster.status(site)["channels"][1]["up"] == true
        });
    }
    wait_for_balanced_leaders(&cluster, 1);
    retry_admin(&cluster, &["account", "*", "wechatpay", &wallet.account(0)]);
    assert_eq!(charge_anywhere(&cluster, "till-1"), (Code::Ok, OrderState::Paid));
    wait_for_load(&cluster);
    load.signal("INT");
    load.wait(Duration::from_secs(120));
    wait_until("every payment has ended", || {
        cluster.sites().all(|site| cluster.deployment.total(site, "open") == 0)
    });
    done(&cluster.deployment.loadgen(&["audit", &dir]));
}

#[test]
fn a_payment_whose_response_has_a_new_provider_key_is_paid() {
    let world = World::start("");
    let deployment = &world.deployment;
    deployment.set("channels[1].reverse_after_ms", 120_000);
    let switch = world.serve();
    done(&deployment.admin(&["account", "*", "wechatpay", &world.wallet.partner().join("/")]));
    assert_eq!(charge(deployment, "old", b"134567890123456789"), (Code::Ok, OrderState::Paid));

    world.wallet.replan("--platform-certificate=2");
    assert_eq!(charge(deployment, "new", b"134567890123456780"), (Code::Ok, OrderState::Paid));
    switch.wait_log("a response to ");
    switch.wait_log("failed verification");
}
