//! Reports are complete up to the time that they state.

use std::collections::BTreeSet;

use tests::cluster::Cluster;
use tests::gateway::now_ms;
use tests::http::{Response, send};
use tests::{Deployment, wait_until};

use super::durability::{paid, refunded, wait_booked};
use super::merchants::{assert_error, file};
use crate::cluster::wait_for_balanced_leaders;
use crate::http::{Caller, order};
use crate::reach::{control, local, wire};

fn get(caller: &Caller, path: &str) -> Response {
    send(&caller.address, "GET", path, &[("Authorization", &*caller.authorization)], "").unwrap()
}

/// Retries through failovers, as a merchant would.
fn pay(caller: &Caller, nth: usize) {
    let (path, body) = (format!("o-{nth}"), order(100));
    wait_until("it is paid", || {
        let response = caller.send("PUT", &path, &body);
        assert!(response.status != 200 || response.json()["state"] == "PAID", "{response:?}");
        response.status == 200
    });
}

/// The first response that is not `BOOKS_UNAVAILABLE`.
fn first_report(caller: &Caller, path: &str) -> Response {
    let mut report = None;
    wait_until("a site has the report", || {
        match get(caller, path) {
            response if response.status == 200 => report = Some(response),
            response => assert_error(&response, 503, "BOOKS_UNAVAILABLE"),
        }
        report.is_some()
    });
    report.unwrap()
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_site_that_is_cut_off_returns_no_incomplete_report() {
    const PAYMENTS: usize = 10;
    /// How far a report may lag.
    const LAG_MAX_MS: u64 = 30_000;
    let mut cluster = Cluster::init(3, 2);
    let [one, two, three] = [1, 11, 21].map(|offset| local(&cluster.deployment, offset));
    let links = [(1, 2, &*two), (2, 1, &*one), (1, 3, &*three), (3, 1, &*one)];
    let _wire = wire(&cluster.deployment, &links);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let _server = cluster.deployment.api_server();
    let (caller, from) = (Caller::new(&cluster.deployment), now_ms() - 60_000);
    wait_for_balanced_leaders(&cluster, 2);
    pay(&caller, 0);
    wait_booked(&cluster.deployment, 1);

    control(&cluster, "cut 1-2");
    control(&cluster, "cut 1-3");
    wait_until("the others lead", || matches!(cluster.leads(2)[..], [0, 0, a, b] if a + b > 0));
    (1..PAYMENTS).for_each(|nth| pay(&caller, nth));
    let due = now_ms() + LAG_MAX_MS + 1_000;
    wait_until("every report must have the payments", || now_ms() > due);

    let paths = ["totals", "export"].map(|it| format!("/v1/{it}/M000001?from={from}"));
    let totals = first_report(&caller, &paths[0]).json();
    // Midnight may split the payments into two groups.
    let groups = totals["groups"].as_array().unwrap();
    let count: u64 = groups.iter().map(|it| it["paid_count"].as_u64().unwrap()).sum();
    assert_eq!(count, PAYMENTS as u64, "{totals}");
    let csv = file(&first_report(&caller, &paths[1])).unwrap();
    assert_eq!(csv.lines().count(), 1 + PAYMENTS, "{csv}");

    cluster.kill(2);
    cluster.kill(3);
    paths.iter().for_each(|path| assert_error(&get(&caller, path), 503, "BOOKS_UNAVAILABLE"));
}

#[test]
fn polling_from_the_last_as_of_misses_no_payment() {
    const PAYMENTS: usize = 60;
    let mut cluster = Cluster::init(3, 2);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let (deployment, caller) = (&cluster.deployment, Caller::new(&cluster.deployment));
    let _server = deployment.api_server();
    wait_for_balanced_leaders(&cluster, 1);
    wait_booked(deployment, 1);
    let (mut from, mut seen, mut end) = (now_ms(), BTreeSet::new(), u64::MAX);
    std::thread::scope(|scope| {
        let payer = scope.spawn(|| (0..PAYMENTS).for_each(|nth| pay(&caller, nth)));
        wait_until("the list has passed the last payment", || {
            if payer.is_finished() {
                end = end.min(now_ms());
            }
            let page =
                first_report(&caller, &format!("/v1/payments/M000001?limit=1000&from={from}"))
                    .json();
            let records = page["lines"].as_array().unwrap();
            seen.extend(records.iter().map(|record| record["out_trade_no"].to_string()));
            from = page["as_of"].as_u64().unwrap();
            from > end
        });
    });
    assert_eq!(seen.len(), PAYMENTS);
}

#[test]
fn a_receipt_states_a_refund_that_has_just_succeeded() {
    let (deployment, _channel, _switch) = Deployment::serving(1);
    let caller = Caller::new(&deployment);
    paid(&deployment, "o-1", 1_250);
    wait_booked(&deployment, 1);
    let keys = books::KeySet::from_json(&get(&caller, "/v1/receipt-keys").body).unwrap();
    refunded(&deployment, "o-1", 1_250);
    wait_until("there is a receipt", || {
        let response = caller.send("GET", "o-1/receipt", "");
        if response.status == 200 {
            let receipt = keys.verify_receipt(&response.body).unwrap();
            assert_eq!((receipt.record.net, receipt.refunded), (1_250, Some(1_250)));
            assert!(receipt.as_of > Some(receipt.record.at));
        }
        response.status == 200
    });
}
