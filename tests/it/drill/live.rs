//! `loadgen live-drill` against running sites, which also serve a real merchant.

use serde_json::{Value, json};

use tests::cluster::Cluster;
use tests::{Caller, Deployment, Process, done, wait_until};

/// The test merchants. `M000005` is a real one.
const MERCHANTS: [&str; 4] = ["M000001", "M000002", "M000003", "M000004"];

/// Sites whose channel 1 is the real provider, and whose channel 2 is the drill's simulator.
fn cluster(sites: u8) -> Cluster {
    let cluster = Cluster::init(sites, 5);
    let deployment = &cluster.deployment;
    let address = deployment.local(95);
    done(&deployment.run("certificate drill.channel.payswitch --ca certs --out drill"));
    done(&deployment.run("certificate watch.viewer.payswitch --ca certs --profile site-1.toml"));
    let simulator = format!(
        "name = 'drill'\nlisten = '{address}'\ncert = 'drill.pem'\nkey = 'drill.key'\n\
         ca = 'certs/ca.pem'\nledger_dir = 'ledger'\n"
    );
    deployment.write("simulator.toml", &simulator);
    // The manual's entries, with this test's addresses and files.
    let page = crate::documents::page("docs/loadgen/live-drill.md");
    let blocks = crate::documents::blocks(&page);
    let (_, channel) = blocks.iter().find(|(_, it)| it.starts_with("[[channels]]")).unwrap();
    for site in cluster.sites() {
        let channel = channel.replace("drill.example.com:7490", &address);
        deployment.site(site).add(&channel.replace("/site.", &format!("/site-{site}.")));
    }
    deployment.all_sites().push("routes").set("merchants", MERCHANTS).set("channels", [2]);
    cluster
}

fn start(deployment: &Deployment, options: &str) -> Process {
    let line = format!(
        "live-drill --profile watch/admin.toml --simulator simulator.toml --merchants {} \
         --rate 40 --json drill.json --report drill.html {options}",
        MERCHANTS.join(",")
    );
    drop(std::fs::remove_file(deployment.file("drill.out")));
    Process::start("loadgen", deployment.command("loadgen", &line), &deployment.file("drill.out"))
}

const QUIC: &str = "--config gateway.toml";

fn http(deployment: &Deployment) -> String {
    format!("--http {} --token http.token", deployment.http_address())
}

/// Starts an HTTP API server with TLS, and returns the drill's options for it.
fn https(deployment: &Deployment) -> (Process, String) {
    done(&deployment.run("certificate lb.channel.payswitch --ca certs --out lb --host localhost"));
    deployment.settings("http.toml").set("http.cert", "lb.pem").set("http.key", "lb.key");
    let (server, port) = (deployment.start_api_server(), deployment.port_base() + 6);
    wait_until("it listens", || std::net::TcpStream::connect(deployment.http_address()).is_ok());
    (server, format!("--http https://localhost:{port} --ca certs/ca.pem --token http.token"))
}

/// Waits until the simulator has booked this many further charges.
fn wait_for_charges(deployment: &Deployment, drill: &mut Process, more: u64) {
    let booked =
        || std::fs::metadata(deployment.file("ledger/ledger.bin")).map_or(0, |it| it.len());
    let mut until = None;
    wait_until("the drill pays", || {
        assert!(drill.is_running(), "{}", drill.printed());
        drill.printed().contains("load  ")
            && booked() >= *until.get_or_insert_with(|| booked() + more * 48)
    });
}

/// Ends the load, and returns the findings of a drill that must exit with `code`.
fn finish(deployment: &Deployment, mut drill: Process, code: i32) -> Value {
    drill.signal("INT");
    println!("{}", drill.exits(code));
    findings(deployment)
}

fn findings(deployment: &Deployment) -> Value {
    serde_json::from_str::<Value>(&deployment.read("drill.json")).unwrap()["live"].take()
}

#[track_caller]
fn assert_exits(mut drill: Process, code: i32, cause: &str) {
    let printed = drill.exits(code);
    assert!(printed.contains(cause), "{printed}");
}

fn reload(cluster: &mut Cluster, site: u8) {
    let before = cluster.status(site)["routes"]["digest"].take();
    cluster.process(site).signal("HUP");
    wait_until("the routes are reloaded", || cluster.status(site)["routes"]["digest"] != before);
}

#[test]
fn the_manual_creates_a_merchant_for_every_shard() {
    let (cluster, _provider) = Cluster::serving(3, 1);
    let steps = crate::documents::steps("docs/loadgen/live-drill.md", "Set up once");
    let script = steps.iter().find(|it| it.starts_with("MERCHANTS=")).unwrap();
    let payswitch = tests::binaries().join("payswitch");
    let mut bash = std::process::Command::new("bash");
    bash.args(["-ec", &script.replace("payswitch", payswitch.to_str().unwrap())]);
    done(&bash.env("PAYSWITCH_CONFIG", cluster.deployment.site_file(1)).output().unwrap());
    let ids = script.lines().next().unwrap().split(['=', ',']).skip(1);
    let mut shards = Vec::from_iter(ids.map(shard_of));
    shards.sort_unstable();
    assert_eq!(shards, Vec::from_iter(0..12));
}

fn shard_of(merchant: &str) -> u16 {
    protocol::id::MchId::parse(merchant.as_bytes()).unwrap().shard(12)
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn it_passes_through_a_killed_leader_and_ignores_other_merchants() {
    let (mut cluster, _provider) = cluster(3).serve();
    let _api_server = cluster.deployment.api_server();
    let real = Caller::new(&cluster.deployment);
    let mut drill = start(&cluster.deployment, &http(&cluster.deployment));
    wait_for_charges(&cluster.deployment, &mut drill, 20);
    let pay = |order: &str| {
        let path = format!("/v1/payments/M000005/{order}");
        real.pay(&path, json!({"method": "WALLET", "scene": "APP", "payer_token": "tok_1"}));
        real.ends(&path, "PAID");
    };
    pay("before");
    let shard = shard_of("M000001");
    let leader = cluster.leader(1, shard);
    cluster.kill(leader);
    let other = leader % 3 + 1;
    cluster.wait_failover(other, shard, leader);
    wait_for_charges(&cluster.deployment, &mut drill, 80);
    pay("after");

    let live = finish(&cluster.deployment, drill, 0);
    assert!(live["acknowledged"].as_u64() >= Some(80), "{live}");
    assert_eq!([&live["lost"], &live["violation_count"], &live["foreign_charges"]], [0, 0, 0]);
    let terms = live["leaders"].as_array().unwrap().iter();
    let terms = terms.filter(|it| it["shards"].as_array().unwrap().contains(&json!(shard)));
    let sites = Vec::from_iter(terms.map(|it| it["site"].clone()));
    assert!(sites.contains(&json!(leader)) && sites.last() != Some(&json!(leader)), "{live}");
    assert!(live["coverage"][usize::from(shard)].to_string().contains("M000001"), "{live}");
}

/// Site 3 falls behind, the others are lost, and a quorum is forced at site 3.
fn lose_payments(over_https: bool, has_window: bool) -> (Cluster, Value) {
    let cluster = cluster(3);
    // Only a channel with a restore window has its payments adopted.
    if has_window {
        cluster.deployment.all_sites().unset("channels[1].simulated");
    }
    let (mut cluster, _provider) = cluster.serve();
    let server = over_https.then(|| https(&cluster.deployment));
    let target = server.as_ref().map_or(QUIC, |(_, options)| options.as_str());
    let mut drill = start(&cluster.deployment, &format!("{target} --audit-timeout 10"));
    wait_for_charges(&cluster.deployment, &mut drill, 10);
    cluster.kill(3);
    wait_for_charges(&cluster.deployment, &mut drill, 30);
    cluster.kill(1);
    cluster.kill(2);
    done(&cluster.deployment.run_confirmed("recover --force-quorum --hold --config site-3.toml"));
    cluster.bring_up(3);
    cluster.admin(3, &["restore", "resume"]);
    wait_for_charges(&cluster.deployment, &mut drill, 40);
    let live = finish(&cluster.deployment, drill, 4);
    assert!(live["lost"].as_u64() >= Some(10), "{live}");
    assert!(live["lost"].as_u64() < live["acknowledged"].as_u64(), "{live}");
    assert_ne!(live["interruptions"], json!([]), "{live}");
    (cluster, live)
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn it_fails_when_a_forced_quorum_loses_acknowledged_payments() {
    let (_cluster, live) = lose_payments(true, false);
    assert_eq!(live["adopted"], 0, "{live}");
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn it_fails_and_shows_the_loss_even_if_the_payments_are_adopted() {
    let (cluster, live) = lose_payments(false, true);
    assert!(live["adopted"].as_u64() >= Some(10), "{live}");
    let (dir, page) = (cluster.deployment.file(""), cluster.deployment.file("drill.html"));
    let (document, console) = crate::report::load(tests::browser(), &dir, &page);
    assert_eq!(console, Vec::<String>::new());
    let failure = live["failure"].as_str().unwrap();
    for part in ["<h1>Live drill</h1>", failure, "(RTO)", "Shards led by each site", "M000004"] {
        assert!(document.contains(part), "{part}: {document}");
    }
}

#[test]
fn after_a_forced_quorum_the_idle_simulator_blocks_payments_only_without_its_key() {
    let cluster = cluster(1);
    // Between drills, no route names the simulator.
    cluster.deployment.site(1).set("routes[0].channels", [1]);
    let (mut cluster, _provider) = cluster.serve();
    for is_simulated in [true, false] {
        cluster.stop(1);
        if !is_simulated {
            cluster.deployment.site(1).unset("channels[1].simulated");
        }
        done(&cluster.deployment.run_confirmed("recover --force-quorum --hold"));
        cluster.bring_up(1);
        let resumed = cluster.admin(1, &["restore", "resume"]);
        assert_eq!(resumed.contains("channel 2 (drill) is down"), !is_simulated, "{resumed}");
        let (deployment, order) = (&cluster.deployment, format!("order-{is_simulated}"));
        let (_api_server, caller) = (deployment.api_server(), Caller::new(deployment));
        let body = json!({
            "amount": 100, "currency": "CNY", "method": "WALLET", "scene": "APP",
            "payer_token": "tok_1", "time_expire": deployment.now_ms() + 600_000,
        });
        let expected = if is_simulated { "PAID" } else { "CHANNEL_UNAVAILABLE" };
        wait_until(expected, || caller.put(&order, &body).to_string().contains(expected));
        wait_until("the alarm agrees", || {
            cluster.admin(1, &["status"]).contains("ChannelBlocking: channel drill") != is_simulated
        });
    }
}

#[test]
fn it_does_not_start_and_stops_while_routes_are_unsafe_at_any_site() {
    let cluster = cluster(3);
    // With the key, the site itself would reject the default route below.
    cluster.deployment.all_sites().unset("channels[1].simulated");
    let (mut cluster, _provider) = cluster.serve();
    let routes = cluster.deployment.site(3);
    let standby = "at site 3, routes[0] can send test merchant M000001 to channel 1";
    routes.set("routes[0].channels", [2, 1]).set("routes[0].weights", [1, 0]);
    reload(&mut cluster, 3);
    assert_exits(start(&cluster.deployment, QUIC), 2, &format!("not started: {standby}"));

    routes.set("routes[0].channels", [2]).unset("routes[0].weights").set("default_route", [1, 2]);
    reload(&mut cluster, 3);
    let shared = "not started: at site 3, default_route can send any merchant to the simulator";
    assert_exits(start(&cluster.deployment, QUIC), 2, shared);
    assert_eq!(cluster.deployment.total(1, "orders"), 0);

    routes.set("default_route", [1]);
    reload(&mut cluster, 3);
    let mut drill = start(&cluster.deployment, QUIC);
    wait_for_charges(&cluster.deployment, &mut drill, 5);
    routes.set("routes[0].channels", [2, 1]);
    reload(&mut cluster, 3);
    assert_exits(drill, 2, &format!("stopped: {standby}"));
    assert!(findings(&cluster.deployment)["failure"].to_string().contains(standby));
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn it_does_not_start_unless_every_member_can_be_checked() {
    let (mut cluster, _provider) = cluster(3).serve();
    cluster.kill(2);
    assert_exits(start(&cluster.deployment, QUIC), 3, "not started: site 2 cannot be checked");
    assert_eq!(cluster.deployment.total(1, "orders"), 0);
}

#[test]
fn it_does_not_trust_a_channels_name_or_certificate() {
    let cluster = cluster(1);
    let deployment = &cluster.deployment;
    let config = deployment.path("simulator.toml");
    let _other = deployment.loadgen_ready("other.out", &["channel", "--config", &config]);
    let simulator = deployment.settings("simulator.toml");
    simulator.set("listen", deployment.local(96)).set("ledger_dir", "own-ledger");
    let (cluster, _provider) = cluster.serve();
    let cause = "not started: at site 1, channel drill is connected to something else";
    assert_exits(start(&cluster.deployment, QUIC), 2, cause);
    assert_eq!(cluster.deployment.total(1, "orders"), 0);
}

#[test]
fn it_does_not_load_another_cluster_than_it_has_checked() {
    let (cluster, _provider) = cluster(1).serve();
    let (other, _its_provider, _its_site) = Deployment::serving(5);
    let drill = start(&cluster.deployment, &format!("--config {}", other.path("gateway.toml")));
    assert_exits(drill, 2, "the first payment of M000001 did not reach the simulator");
    assert!(other.total(1, "orders") <= 1);
}

#[test]
fn an_audit_that_cannot_query_is_an_error() {
    let (mut cluster, _provider) = cluster(1).serve();
    let mut drill = start(&cluster.deployment, &format!("{QUIC} --audit-timeout 1"));
    wait_for_charges(&cluster.deployment, &mut drill, 5);
    cluster.kill(1);
    let live = finish(&cluster.deployment, drill, 5);
    assert!(live["failure"].to_string().contains("the audit is incomplete"), "{live}");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "a long drill: .ci/run long"]
    fn it_stops_when_a_site_leads_but_cannot_be_checked() {
        let (mut cluster, _provider) = cluster(3).with_fast_failback().serve();
        let mut drill = start(&cluster.deployment, QUIC);
        wait_for_charges(&cluster.deployment, &mut drill, 5);
        cluster.kill(2);
        cluster.deployment.site(2).set("admin.tls_listen", cluster.deployment.local(96));
        cluster.start_site(2);
        assert_exits(drill, 2, "stopped: site 2 cannot be checked");
    }
}
