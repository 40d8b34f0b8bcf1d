//! A site loses its disk, and one that nobody had configured replaces it while the others serve.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use loadgen_cluster::Setup;
use serde_json::Value;
use tests::cluster::Cluster;
use tests::http::{get, send};
use tests::{Process, wait_until};

use crate::http::{Caller, order};
use crate::reach::local;
use crate::reload::reload;

/// Enough to cover every shard.
const MERCHANTS: usize = 40;
const CALLERS: usize = 4;

/// Takes site 4 out of a file, and returns the file as it was.
pub(crate) fn forget_newcomer(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap();
    let mut config: toml::Table = text.parse().unwrap();
    let sites = config["sites"].as_array_mut().unwrap();
    assert_eq!(sites.pop().unwrap()["id"].as_integer(), Some(4));
    fs::write(path, config.to_string()).unwrap();
    text
}

/// Site 4 gets the addresses of site 3, as on a machine with a new disk.
fn cluster() -> Cluster {
    let merchants = MERCHANTS as u32;
    let cluster = Cluster::of(Setup { founders: 3, spares: 1, merchants, ..Setup::default() });
    let deployment = &cluster.deployment;
    let files = cluster.sites().map(|site| deployment.site_file(site));
    for path in files.chain([deployment.file("http.toml")]) {
        let moved = |text: String, port| {
            text.replace(&local(deployment, port), &local(deployment, port - 10))
        };
        let text = (30_u16..40).fold(fs::read_to_string(&path).unwrap(), moved);
        fs::write(path, text).unwrap();
    }
    cluster.with_fast_failback()
}

/// One request without retries, which must report the payment as paid.
fn paid(caller: &Caller, method: &str, index: usize, body: &str) -> Value {
    let path = format!("/v1/payments/M{:06}/order-{index}", index % MERCHANTS + 1);
    let headers = [("Authorization", &*caller.authorization), ("Prefer", "wait=25")];
    let response = send(&caller.address, method, &path, &headers, body).unwrap();
    assert_eq!(response.json()["state"], "PAID", "{path}: {response:?}");
    response.json()["transaction_id"].clone()
}

/// Follows the manual. `files` are those of site 1, site 2 and the HTTP server, with the newcomer.
fn replace(cluster: &mut Cluster, server: &Process, files: &[String; 3]) {
    cluster.kill(3);
    fs::remove_dir_all(cluster.deployment.file("data/site-3")).unwrap();
    cluster.admin(1, &["member", "remove", "3"]);

    let [key, aside] = ["certs/site-2.key", "aside"].map(|name| cluster.deployment.file(name));
    fs::rename(&key, &aside).unwrap();
    for (site, outcome) in [(1, "reloaded certificates and keys"), (2, "reload failed")] {
        fs::write(cluster.deployment.site_file(site), &files[usize::from(site) - 1]).unwrap();
        let log = reload(cluster.process(site), outcome);
        assert!(log.contains("4 [[sites]] are in use") && !log.contains("restart"), "{log}");
    }
    fs::rename(aside, key).unwrap();
    fs::write(cluster.deployment.file("http.toml"), &files[2]).unwrap();
    reload(server, "reload: new connections use");

    cluster.start_site(4);
    wait_until("it awaits `member add` without an alarm", || {
        // Site 4 has the ports of site 3.
        let status = get(&local(&cluster.deployment, 22), "/status").map(|it| it.json());
        status.is_ok_and(|it| it["shards"][0]["role"] == "none" && it["alarms"][0].is_null())
    });
    cluster.admin(1, &["member", "add", "4"]);
    cluster.wait_ready(4);
}

fn assert_newcomer_is_known(cluster: &Cluster, caller: &Caller) {
    wait_until("it leads its share", || cluster.leads(2) == [0, 4, 4, 0, 4]);
    wait_until("it reports whom it reaches", || cluster.status(2)["reach"][2]["site"] == 4);
    wait_until("the HTTP server reaches it", || {
        get(&caller.address, "/metrics").unwrap().body.contains("payswitch_http_sites_up 3")
    });
    wait_until("the admin server reaches it", || {
        let cluster = get(&local(&cluster.deployment, 12), "/v1/live").unwrap().json();
        cluster["others"][2]["sample"].is_object()
    });
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_wiped_site_is_replaced_under_load_without_a_restart_or_a_failed_request() {
    let mut cluster = cluster();
    let files = ["site-1.toml", "site-2.toml", "http.toml"]
        .map(|name| forget_newcomer(&cluster.deployment.file(name)));
    forget_newcomer(&cluster.deployment.site_file(3));
    let _channel = cluster.deployment.channel(&[]);
    (1..=3).for_each(|site| cluster.start_site(site));
    (1..=3).for_each(|site| cluster.wait_ready(site));
    let (server, caller) = (cluster.deployment.api_server(), Caller::new(&cluster.deployment));

    let (next, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let load = || {
        let mut payments = Vec::new();
        while !is_over.load(Ordering::Relaxed) {
            let index = next.fetch_add(1, Ordering::Relaxed);
            payments.push((index, paid(&caller, "PUT", index, &order(5))));
            std::thread::sleep(Duration::from_millis(50));
        }
        payments
    };
    let every_merchant_pays = || {
        let goal = next.load(Ordering::Relaxed) + MERCHANTS + CALLERS;
        wait_until("every merchant pays", || next.load(Ordering::Relaxed) >= goal);
    };
    let story = || {
        every_merchant_pays();
        replace(&mut cluster, &server, &files);
        assert_newcomer_is_known(&cluster, &caller);
        // From now on every majority needs the newcomer.
        cluster.stop(1);
        every_merchant_pays();
    };
    let payments = std::thread::scope(|scope| {
        let callers = [(); CALLERS].map(|()| scope.spawn(load));
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(story));
        is_over.store(true, Ordering::Relaxed);
        outcome.unwrap();
        callers.map(|caller| caller.join().unwrap()).concat()
    });
    for (index, transaction) in payments {
        assert_eq!(paid(&caller, "GET", index, ""), transaction);
    }
}
