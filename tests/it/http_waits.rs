//! Long polls: GETs that the HTTP API server holds until their payment or refund is final.

use std::thread;
use std::time::Duration;

use protocol::code::{Code, OrderState};
use protocol::message::{Auth, OrderRequest};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tests::cluster::Cluster;
use tests::gateway::{by_id, merchant, pay};
use tests::http::{Response, get};
use tests::{Deployment, done, wait_for, wait_until};

use crate::cluster::{connect, connect_to};
use crate::http::{Caller, order};
use crate::http_load::{begin, read_response};
use crate::run;

fn wait(caller: &Caller, path: &str, seconds: u32) -> Response {
    caller.send_with("GET", path, &[("Prefer", &format!("wait={seconds}"))], "")
}

fn wait_held(caller: &Caller, count: usize) {
    let line = format!("\npayswitch_http_held {count}\n");
    wait_until(&line, || get(&caller.address, "/metrics").unwrap().body.contains(&line));
}

/// The queries that these sites have received from gateways.
fn queries(deployment: &Deployment, sites: impl IntoIterator<Item = u8>) -> u64 {
    let pages: String = sites.into_iter().map(|site| deployment.metrics(site)).collect();
    let lines = pages.lines().filter(|line| line.starts_with("payswitch_requests_total"));
    let lines = lines.filter_map(|line| line.split_once("op=\"query\"} "));
    lines.map(|(_, count)| count.parse::<u64>().unwrap()).sum()
}

fn open_order(caller: &Caller, id: &str) {
    assert!(caller.send("PUT", id, &order(5)).body.contains("WAIT_PAYER"));
}

fn outcome(response: &Response) -> (u16, String) {
    (response.status, response.json()["state"].as_str().unwrap_or(&response.body).to_owned())
}

#[test]
fn tills_get_the_outcome_without_polling_and_keep_their_rate() {
    const TILLS: usize = 4;
    let mut cluster = Cluster::init(3, 1);
    let _channel = cluster.deployment.channel(&["--payers", "600s"]);
    cluster.start();
    let server = cluster.deployment.api_server();
    let (caller, m) = (&Caller::new(&cluster.deployment), merchant(&cluster.deployment, 0));
    for id in (0..=TILLS).map(|at| at.to_string()) {
        assert_eq!(caller.send("PUT", &id, &order(5)).status, 202);
    }
    assert_eq!(outcome(&wait(caller, "0", 1)), (202, "WAIT_PAYER".into()), "the time is over");
    assert_eq!(wait(caller, "unknown", 30).status, 404);

    // The burst allows one query for each till, and two more.
    let burst = (TILLS + 2).to_string();
    let limit = ["limit", "set", "M000001", "--query-per-minute", "1", "--burst", &burst];
    let output = done(&cluster.deployment.admin(&[&limit[..], &["--for", "2h"]].concat()));
    assert!(output.contains(&format!("warning: burst is {burst}")), "{output}");
    let queries = || queries(&cluster.deployment, 1..=3);
    let before = queries();
    thread::scope(|scope| {
        let till = |at: usize| scope.spawn(move || wait(caller, &at.to_string(), 3_600));
        let mut tills: Vec<_> = (0..TILLS).map(till).collect();
        wait_held(caller, TILLS);
        wait_until("more were asked than the rate has", || queries() >= before + 2 * TILLS as u64);
        run(async {
            let (mch_id, order, auth) = (m.id, by_id("4"), Auth::NONE);
            let query = OrderRequest { mch_id, order, refresh: false, wait_ms: 30_000, auth };
            let (client, signer) = (connect(&cluster).await, m.signer());
            let response = client.query(&query, &signer, Duration::from_secs(60)).await;
            let response = response.unwrap();
            assert_eq!((response.code, response.state), (Code::Ok, OrderState::WaitPayer));
        });
        let last = tills.pop().unwrap();
        for (at, till) in tills.into_iter().enumerate() {
            caller.send("POST", &format!("{at}/close"), "");
            assert_eq!(outcome(&till.join().unwrap()), (200, "CLOSED".into()));
        }
        wait_held(caller, 1);
        assert!(server.stop().success());
        assert_eq!(
            outcome(&last.join().unwrap()),
            (202, "WAIT_PAYER".into()),
            "an API server that stops"
        );
    });
}

#[test]
fn a_refund_is_waited_for_too() {
    let deployment = Deployment::init(1);
    deployment.set("engine.sync_wait_ms", 500);
    let _running = (deployment.channel(&["--slow-refunds", "100:3s"]), deployment.serve());
    let caller = Caller::new(&deployment);
    caller.send("PUT", "a", &order(5));
    assert_eq!(outcome(&wait(&caller, "a", 30)), (200, "PAID".into()));
    let refund = json!({ "amount": 5, "currency": "CNY" }).to_string();
    assert_eq!(outcome(&caller.send("PUT", "a/refunds/r", &refund)), (202, "PROCESSING".into()));
    assert_eq!(outcome(&wait(&caller, "a/refunds/r", 30)), (200, "SUCCESS".into()));
}

/// Fills the server with four long polls for each order, of two merchants.
fn half_of_the_connections_wait(connections: usize) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let deployment = Deployment::init(3);
    deployment.set("http.connections_max", connections);
    deployment.set("engine.sync_wait_ms", 500);
    let _running = (deployment.channel(&["--payers", "600s"]), deployment.serve());
    let caller = &Caller::new(&deployment);
    let paths: Vec<_> = (0..connections / 8).map(|n| format!("M00000{}/{n}", 2 + n % 2)).collect();
    let call_all = |method: &str, suffix: &str, body: &str, state: &str| {
        for paths in paths.chunks(50) {
            wait_until(state, || {
                let start = |path| begin(caller, method, &format!("{path}{suffix}"), body);
                let started: Vec<_> = paths.iter().map(start).collect();
                started.into_iter().all(|tcp| read_response(tcp).contains(state))
            });
        }
    };
    call_all("PUT", "", &order(5), "WAIT_PAYER");
    let mut polls = Vec::new();
    for paths in paths.chunks(50) {
        polls
            .extend(paths.iter().flat_map(|path| [(); 4].map(|()| begin(caller, "GET", path, ""))));
        wait_held(caller, polls.len());
    }
    // Payments are still accepted, but one more long poll is not held.
    open_order(caller, "extra");
    assert_eq!(wait(caller, "extra", 30).status, 202);
    let expected = 2 * polls.len() as u64 + 1;
    wait_until("every poll is held at the site", || queries(&deployment, [1]) >= expected);
    // By then the site would have ended a short poll twice.
    deployment.wait_booked(1, tests::gateway::now_ms() + 1_200);
    call_all("POST", "/close", "", "CLOSED");
    assert!(polls.into_iter().all(|tcp| read_response(tcp).contains("CLOSED")));
    assert_eq!(queries(&deployment, [1]), expected);
}

#[test]
fn six_hundred_long_polls_cost_two_queries_each() {
    half_of_the_connections_wait(1_200);
}

mod long {
    #[test]
    #[ignore = "slow: .ci/run long"]
    fn eight_thousand_long_polls_cost_two_queries_each() {
        // A limit of 20,000 open files leaves the HTTP API little more than this.
        super::half_of_the_connections_wait(16_000);
    }
}

#[test]
fn callers_that_leave_do_not_pile_up_at_the_site() {
    let deployment = Deployment::init(1);
    deployment.set("http.connections_max", 16);
    let _running = (deployment.channel(&["--payers", "600s"]), deployment.serve());
    let caller = &Caller::new(&deployment);
    for n in 1..=8 {
        open_order(caller, &n.to_string());
        let tcp = begin(caller, "GET", &format!("M000001/{n}"), "");
        wait_until("it reaches the site", || queries(&deployment, [1]) >= 2 * n);
        drop(tcp);
        wait_held(caller, 0);
    }
    let responses = || deployment.labelled_metric("replies_total", "op=\"query\"");
    wait_until("the short polls end", || responses() >= 12);
    assert_eq!(queries(&deployment, [1]) - responses(), 4, "the merchant's share");
}

#[test]
fn long_polls_follow_the_leader_and_conflicts_are_forwarded() {
    let mut cluster = Cluster::init(3, 1);
    let _channel = cluster.deployment.channel(&["--payers", "600s"]);
    cluster.start();
    let _api_server = cluster.deployment.api_server();
    let (caller, m) = (&Caller::new(&cluster.deployment), merchant(&cluster.deployment, 0));
    for (id, fail) in [("stop", Cluster::stop as fn(&mut Cluster, u8)), ("kill", Cluster::kill)] {
        open_order(caller, id);
        let before = queries(&cluster.deployment, 1..=3);
        let poll = begin(caller, "GET", &format!("M000001/{id}"), "");
        wait_until("a site holds it", || queries(&cluster.deployment, 1..=3) >= before + 2);
        let leader =
            wait_for("a leader", || Some(cluster.leader(1, m.id.shard(12))).filter(|it| *it != 0));
        fail(&mut cluster, leader);
        wait_until("closed", || caller.send("POST", &format!("{id}/close"), "").status == 200);
        assert!(read_response(poll).contains("CLOSED"), "{id}");
        cluster.bring_up(leader);
    }
    let signer = m.signer();
    for site in cluster.sites() {
        let conflict = async || {
            let client = connect_to(&cluster, |it| it == site).await;
            client.pay(&pay(&m, "kill", 6), &signer, Duration::from_secs(30)).await
        };
        // The outcome is unknown if the shard moves meanwhile.
        wait_until("a conflict", || {
            let response = run(conflict()).ok().filter(|it| !it.reply.code.retryable());
            let Some(response) = response else { return false };
            let existing = response.existing().unwrap();
            assert_eq!((existing.state, existing.amount), (OrderState::Closed, 5));
            true
        });
    }
}
