//! Three sites as real processes. One dies, hangs or leaves: no payer is charged twice, no payment
//! is lost, and limits hold.

mod stalls;

use std::sync::OnceLock;
use std::time::Duration;

use loadgen_cluster::Setup;
use protocol::client::{Client, ClientConfig, Site};
use protocol::code::{Code, OrderState};
use protocol::message::{Auth, OrderReply, OrderRequest, Pay};
use tests::cluster::Cluster;
use tests::gateway::{Gateway, Merchant, by_id, merchant, now_ms, pay, signed_pay};
use tests::{Process, wait_until};

use crate::run;

/// Longer than any pause of a busy machine.
const WITHIN: Duration = Duration::from_secs(120);
const SHARDS: u16 = 12;
pub(crate) const MERCHANTS: u32 = 40;

/// A client of all sites.
pub(crate) async fn connect(cluster: &Cluster) -> Client {
    connect_to(cluster, |site| !cluster.deployment.is_witness(site)).await
}

pub(crate) async fn connect_to(cluster: &Cluster, is_wanted: impl Fn(u8) -> bool) -> Client {
    let deployment = &cluster.deployment;
    let pem = |name: &str| std::fs::read(deployment.file(name)).unwrap();
    let sites = cluster.sites().filter(|site| is_wanted(*site)).map(|site| Site {
        address: deployment.site(site).text("gateway.listen").parse().unwrap(),
        server_name: format!("site-{site}.site.payswitch"),
    });
    let (ca, cert) = (pem("certs/ca.pem"), pem("certs/gw-1.pem"));
    let mut config = ClientConfig::new(sites.collect(), ca, cert, pem("certs/gw-1.key"));
    config.connect_timeout = Duration::from_secs(60);
    config.transport.idle_max = Duration::from_secs(60);
    Client::connect(config).await.unwrap()
}

/// Returns a request that is identical on every call with the same order ID.
pub(crate) fn same_pay(merchant: &Merchant, order_id: &str) -> Pay<'static> {
    static EXPIRES_MS: OnceLock<u64> = OnceLock::new();
    let time_expire_ms = *EXPIRES_MS.get_or_init(|| now_ms() + 3_600_000);
    Pay { time_expire_ms, ..pay(merchant, order_id, 100) }
}

pub(crate) async fn paid(client: &Client, merchant: &Merchant, order_id: &str) -> OrderReply {
    let reply =
        client.pay(&same_pay(merchant, order_id), &merchant.signer(), WITHIN).await.unwrap().reply;
    assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Paid), "{order_id}");
    reply
}

pub(crate) async fn queried(client: &Client, merchant: &Merchant, order_id: &str) -> OrderReply {
    let order = by_id(order_id);
    let request =
        OrderRequest { mch_id: merchant.id, order, refresh: false, wait_ms: 0, auth: Auth::NONE };
    client.query(&request, &merchant.signer(), WITHIN).await.unwrap().reply
}

/// The first merchant of each shard.
pub(crate) fn one_of_each_shard(cluster: &Cluster) -> Vec<Merchant> {
    let all = (0..MERCHANTS as usize).map(|at| merchant(&cluster.deployment, at));
    let mut found: Vec<Option<Merchant>> = vec![None; usize::from(SHARDS)];
    for merchant in all {
        let slot = &mut found[usize::from(merchant.id.shard(SHARDS))];
        slot.get_or_insert(merchant);
    }
    found.into_iter().map(|merchant| merchant.expect("a merchant in every shard")).collect()
}

/// Three sites that lead their shares, and their channel.
pub(crate) fn three_sites() -> (Cluster, Process) {
    spread(Cluster::init(3, MERCHANTS))
}

/// Like `three_sites`, for tests in which shards leave a site and return.
fn three_quick_sites() -> (Cluster, Process) {
    spread(Cluster::init(3, MERCHANTS).with_fast_failback())
}

fn spread(cluster: Cluster) -> (Cluster, Process) {
    let (cluster, channel) = cluster.serve();
    wait_for_balanced_leaders(&cluster, 1);
    (cluster, channel)
}

/// Waits until each of three sites leads four shards, as the site `observer` sees it.
pub(crate) fn wait_for_balanced_leaders(cluster: &Cluster, observer: u8) {
    wait_until("every site leads its share", || cluster.leads(observer) == [0, 4, 4, 4]);
}

#[test]
fn a_site_dies_under_load_and_nothing_acknowledged_is_lost_or_paid_twice() {
    let (mut cluster, _channel) = three_quick_sites();
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        let mut before = Vec::new();
        for merchant in &merchants {
            before.push(paid(&client, merchant, "before").await);
        }
        cluster.kill(2);
        for (merchant, first) in merchants.iter().zip(&before) {
            let found = queried(&client, merchant, "before").await;
            assert_eq!(
                (found.state, found.transaction_id),
                (OrderState::Paid, first.transaction_id)
            );
            let again = paid(&client, merchant, "before").await;
            assert!(again.replayed && again.transaction_id == first.transaction_id);
            paid(&client, merchant, "after").await;
        }
        assert_eq!(cluster.leads(1)[2], 0);
        cluster.bring_up(2);
        wait_for_balanced_leaders(&cluster, 2);
        for merchant in &merchants {
            assert_eq!(queried(&client, merchant, "after").await.state, OrderState::Paid);
        }
    });
}

/// The client's connection stays healthy, and the peers see no crash.
#[test]
fn a_site_whose_worker_hangs_fails_no_request() {
    pay_while_a_worker_hangs(false);
}

/// Here the peers' connections stay healthy too.
#[test]
fn a_site_whose_worker_hangs_beside_its_peer_thread_fails_no_request() {
    pay_while_a_worker_hangs(true);
}

fn pay_while_a_worker_hangs(peer_thread: bool) {
    let mut cluster = Cluster::init(3, MERCHANTS).with_fast_failback();
    cluster.deployment.site(1).set("worker.peer_thread", peer_thread);
    let faults = cluster.deployment.with_faults();
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    wait_for_balanced_leaders(&cluster, 2);
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        crate::gateways::until("all connect", || client.sites().iter().all(Result::is_ok)).await;
        faults.hold_worker(true).unwrap();
        for merchant in &merchants {
            paid(&client, merchant, "hung").await;
        }
        wait_until("the others lead", || cluster.leads(2)[..2] == [0, 0]);
        faults.hold_worker(false).unwrap();
        wait_for_balanced_leaders(&cluster, 1);
        for merchant in &merchants {
            assert!(paid(&client, merchant, "hung").await.replayed);
        }
    });
}

#[test]
fn the_round_trip_and_priorities_change_by_rolling_restart() {
    // As in production, the timeouts follow from the round trip.
    let cluster = Cluster::init(3, MERCHANTS);
    cluster.deployment.unset("replication.election_ms").set("replication.round_trip_ms", 40);
    let (mut cluster, _channel) = spread(cluster);
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        for site in cluster.sites() {
            cluster.stop(site);
            let settings = cluster.deployment.site(site);
            settings.set("replication.round_trip_ms", 80).set("sites[0].leader_priority", 1);
            cluster.bring_up(site);
            wait_until("site 1 leads all shards", || cluster.leads(site) == [0, 12, 0, 0]);
            for merchant in &merchants {
                paid(&client, merchant, &format!("after-{site}")).await;
            }
        }
    });
    assert_eq!(cluster.status(3)["sites"][0]["leader_priority"], 1);
}

#[test]
fn a_site_that_keeps_crashing_raises_an_alarm() {
    let (mut cluster, _channel) = three_quick_sites();
    wait_until("site 3 is reported", || {
        cluster.kill(3);
        std::thread::sleep(Duration::from_millis(500));
        cluster.bring_up(3);
        cluster.status(1)["alarms"].to_string().contains("site 3 keeps failing")
    });
}

#[test]
fn two_sites_and_a_witness_survive_either_of_the_two() {
    let setup = Setup { founders: 3, witness: true, merchants: MERCHANTS, ..Setup::default() };
    let (mut cluster, _channel) = Cluster::of(setup).with_fast_failback().serve();
    let is_spread = |cluster: &Cluster, observer| cluster.leads(observer) == [0, 6, 6, 0];
    wait_until("both lead their share", || is_spread(&cluster, 3));
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        for merchant in &merchants {
            paid(&client, merchant, "both").await;
        }
        for (lost, left) in [(2, 1), (1, 2)] {
            cluster.kill(lost);
            for merchant in &merchants {
                assert_eq!(queried(&client, merchant, "both").await.state, OrderState::Paid);
                paid(&client, merchant, &format!("without-{lost}")).await;
            }
            assert_eq!(cluster.leads(left)[usize::from(left)], usize::from(SHARDS));
            cluster.bring_up(lost);
            wait_until("both lead their share again", || is_spread(&cluster, left));
        }
    });
}

#[test]
fn limits_hold_across_a_failover() {
    let (mut cluster, _channel) = three_sites();
    let limited = one_of_each_shard(&cluster)
        .into_iter()
        .find(|merchant| cluster.leader(1, merchant.id.shard(SHARDS)) == 2)
        .expect("site 2 leads something");
    let id = limited.id.to_string();
    // This site does not lead the merchant's shard, so the command goes on to the leader.
    cluster.admin(1, &["limit", "set", &id, "--pay-per-minute", "1", "--burst", "3"]);
    run(async {
        let client = connect(&cluster).await;
        for order_id in ["l-1", "l-2", "l-3"] {
            paid(&client, &limited, order_id).await;
        }
        // Through site 1, which forwards to the leader.
        let mut gateway = Gateway::open(&cluster.deployment).await;
        let fourth = signed_pay(&limited, &same_pay(&limited, "l-4"), 4);
        assert_eq!(gateway.order(&fourth).await.code, Code::RateLimited);
        cluster.kill(2);
        let fifth = signed_pay(&limited, &same_pay(&limited, "l-5"), 5);
        let rejected = loop {
            let reply = gateway.order(&fifth).await;
            if !matches!(reply.code, Code::NoLeader | Code::NotLeader) {
                break reply;
            }
        };
        assert_eq!(
            rejected.code,
            Code::RateLimited,
            "the new leader goes on where the old one was"
        );
        assert!(paid(&client, &limited, "l-1").await.replayed);
    });
}

#[test]
fn any_site_responds_through_the_leader_and_names_it() {
    let (cluster, _channel) = three_sites();
    let merchants = one_of_each_shard(&cluster);
    // These connections are to site 1 only.
    let hello = run(async { Gateway::open(&cluster.deployment).await.hello });
    assert_eq!((hello.site, hello.sites), (1, 3));
    for merchant in &merchants {
        let order = signed_pay(merchant, &pay(merchant, "f-1", 5), 7);
        // The leader may change between the two requests.
        wait_until("the response names the leader", || {
            let reply = crate::send_one(&cluster.deployment, &order);
            assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Paid));
            let leader = cluster.leader(1, merchant.id.shard(SHARDS));
            reply.leader_hint == if leader == 1 { 0 } else { leader }
        });
    }
}

#[test]
fn a_drained_site_leads_nothing_until_it_is_let_back() {
    let (mut cluster, _channel) = three_quick_sites();
    cluster.admin(2, &["drain", "3"]);
    // Site 1 leads shard 0, so it has responded. The others learn of the last move a little later.
    assert_eq!(cluster.leads(1)[3], 0);
    // It stays drained over the restart of a whole site.
    cluster.stop(1);
    cluster.bring_up(1);
    wait_until("site 1 leads again", || cluster.leads(1)[1] >= 4);
    assert_eq!(cluster.leads(1)[3], 0);
    assert_eq!(cluster.status(1)["drained"], serde_json::json!([3]));
    cluster.admin(3, &["undrain", "3"]);
    wait_for_balanced_leaders(&cluster, 3);
    let moved = cluster.admin(1, &["transfer", "0", "2"]);
    assert!(moved.contains("transferring leadership of shard 0 to site 2"), "{moved}");
    wait_until("shard 0 has moved", || cluster.leader(3, 0) == 2);
    wait_for_balanced_leaders(&cluster, 1);
}

#[test]
fn a_rolling_restart_and_a_stopped_process_fail_no_request() {
    let (mut cluster, _channel) = three_quick_sites();
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        for site in cluster.sites() {
            cluster.stop(site);
            for merchant in &merchants {
                paid(&client, merchant, &format!("stopped-{site}")).await;
            }
            cluster.bring_up(site);
            wait_for_balanced_leaders(&cluster, site);
        }
        cluster.process(3).signal("STOP");
        for merchant in &merchants {
            paid(&client, merchant, "frozen-3").await;
        }
        cluster.process(3).signal("CONT");
        wait_for_balanced_leaders(&cluster, 3);
        for merchant in &merchants {
            assert_eq!(queried(&client, merchant, "frozen-3").await.state, OrderState::Paid);
        }
    });
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: .ci/run long"]
    fn a_site_that_was_down_for_long_catches_up_from_the_log() {
        let (mut cluster, _channel) = three_quick_sites();
        cluster.kill(3);
        // One merchant, so that its shard's log grows beyond what memory keeps.
        let load = "run --config gateway.toml --rate 4000 --duration 10 --merchants 1";
        let ran = cluster.deployment.command("loadgen", load).output().unwrap();
        assert!(matches!(ran.status.code(), Some(0 | 5)), "{}", tests::text(&ran));
        cluster.start_site(3);
        wait_until("site 3 has caught up", || {
            let [own, other] = [3, 1].map(|site| cluster.deployment.of_shards(site, "applied"));
            own.len() == usize::from(SHARDS) && own == other
        });
        wait_for_balanced_leaders(&cluster, 3);
    }
}
