//! Which sites an HTTP API server uses: through a UDP load balancer, and after a forced quorum.

use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use tests::cluster::Cluster;
use tests::{Deployment, done, wait_for, wait_until};

use crate::http::{Caller, order};

/// Retries through failovers, as a merchant would.
fn pay(caller: &Caller, id: &str) {
    wait_until("it is paid", || caller.send("PUT", id, &order(100)).json()["state"] == "PAID");
}

/// A UDP load balancer. Each flow keeps the backend that it began with; `None` drops its packets.
fn balancer(backend: Arc<Mutex<Option<SocketAddr>>>) -> SocketAddr {
    let bind = || {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        // The timeout ends the socket's thread some time after the test.
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        socket
    };
    let listener = bind();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let (mut flows, mut buffer) = (HashMap::new(), [0; 2_048]);
        while let Ok((length, client)) = listener.recv_from(&mut buffer) {
            let open = || {
                let (to, flow) = ((*backend.lock().unwrap())?, bind());
                let (back, listener) = (flow.try_clone().unwrap(), listener.try_clone().unwrap());
                thread::spawn(move || {
                    let mut buffer = [0; 2_048];
                    while let Ok(length) = back.recv(&mut buffer) {
                        drop(listener.send_to(&buffer[..length], client));
                    }
                });
                Some((flow, to))
            };
            if let Some((flow, to)) = flows.entry(client).or_insert_with(open) {
                drop(flow.send_to(&buffer[..length], *to));
            }
        }
    });
    address
}

#[test]
fn a_reconnection_leaves_a_dead_flow_and_the_log_names_what_fails() {
    let mut cluster = Cluster::init(3, 2);
    let (file, backend) = (cluster.deployment.settings("http.toml"), Arc::default());
    let address = balancer(Arc::clone(&backend));
    let gateways = [0, 1, 2].map(|at| {
        let key = format!("sites[{at}].address");
        let gateway: SocketAddr = file.text(&key).parse().unwrap();
        file.set(&key, address.to_string());
        gateway
    });
    file.set("http.threads", 1);
    let server = cluster.deployment.start_api_server();
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    for site in 1..=3 {
        server.wait_log(&format!(
            "cannot reach site {site} at {address}: the site does not respond (timed out)"
        ));
    }

    let caller = Caller::new(&cluster.deployment);
    *backend.lock().unwrap() = Some(gateways[0]);
    pay(&caller, "through-1");
    server.wait_log(&format!("is connected to site 1 at {address}"));
    server.wait_log(&format!("cannot reach site 2 at {address}: the TLS handshake failed"));
    server.wait_log("certificate not valid for name \"site-2.site.payswitch\"");

    cluster.kill(1);
    *backend.lock().unwrap() = Some(gateways[1]);
    pay(&caller, "through-2");
}

/// Cuts the connections between site 3 and the others, from their next start on.
fn partition(deployment: &Deployment) {
    for (site, other, unused_port) in [(1, 3, 90), (2, 3, 90), (3, 1, 91), (3, 2, 92)] {
        let key = format!("sites[{}].peer", other - 1);
        deployment.site(site).set(&key, deployment.local(unused_port));
    }
}

/// Forces a quorum at a stopped site, and lets it serve.
fn force_quorum(cluster: &mut Cluster, site: u8) {
    let line = format!("recover --force-quorum --hold --config site-{site}.toml");
    done(&cluster.deployment.run_confirmed(&line));
    cluster.bring_up(site);
    cluster.admin(site, &["restore", "resume"]);
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_server_that_has_seen_a_forced_quorum_avoids_the_old_cluster() {
    const LIST: &str = "/v1/payments/M000001";
    let (mut cluster, _channel) = Cluster::serving(3, 2);
    let (server, caller) = (cluster.deployment.api_server(), Caller::new(&cluster.deployment));
    pay(&caller, "before");
    let paid_ms = cluster.deployment.now_ms();
    cluster.deployment.wait_booked(3, paid_ms);

    cluster.sites().for_each(|site| cluster.kill(site));
    partition(&cluster.deployment);
    force_quorum(&mut cluster, 3);
    pay(&caller, "after");

    // The old majority returns. Its books come first in the server's list.
    cluster.start_site(1);
    cluster.bring_up(2);
    cluster.wait_ready(1);
    let paid_ms = cluster.deployment.now_ms();
    cluster.sites().for_each(|site| cluster.deployment.wait_booked(site, paid_ms));
    let list =
        wait_for("a list", || Some(caller.send("GET", LIST, "")).filter(|it| it.status == 200));
    assert!(list.body.contains("\"after\""), "{list:?}");
    assert_eq!(caller.get("after")["state"], "PAID");
    server.wait_log("no longer uses site 1 at");
    server.wait_log("no longer uses site 2 at");

    // New connections, to the old cluster alone.
    cluster.kill(3);
    server.signal("HUP");
    server.wait_log("reload: new connections use");
    for (method, path) in [("GET", "after"), ("POST", "after/close")] {
        assert_eq!(caller.send(method, path, "").json()["code"], "NO_SITE", "{path}");
    }
    assert_eq!(caller.send("GET", LIST, "").status, 503);

    // Operators of the old city force a quorum too.
    cluster.kill(1);
    cluster.kill(2);
    force_quorum(&mut cluster, 1);
    server.wait_log("two clusters are running: site 1 at");
    cluster.bring_up(3);
    assert_eq!(caller.until("after", |it| it["code"] != "NO_SITE")["state"], "PAID");
    assert!(!server.printed().contains("uses site 3"), "{}", server.printed());
}

#[test]
fn a_site_that_was_removed_normally_stays_in_use() {
    let (cluster, _channel) = Cluster::serving(3, 2);
    let deployment = &cluster.deployment;
    done(&deployment.admin(&["member", "remove", "3"]));
    deployment.settings("http.toml").set("http.threads", 1);
    let (server, caller) = (deployment.api_server(), Caller::new(deployment));
    let metrics = || tests::http::get(&caller.address, "/metrics").unwrap().body;
    wait_until("all are connected", || metrics().contains("\npayswitch_http_sites_up 3\n"));
    pay(&caller, "order-1");
    assert!(metrics().contains("\npayswitch_http_sites_up 3\n"), "{}", server.printed());
}
