//! Whether `loadgen` sees the backlogs of real sites.

use crate::generator::{WITHIN, result, start_run};
use serde_json::Value;
use tests::{Deployment, wait_until};

#[test]
fn a_short_run_reads_every_backlog_and_is_not_called_sustained() {
    // Only its ports and directory are used.
    let unused = Deployment::init(1);
    let ports = format!("--port-base={}", unused.port_base());
    let json = format!("--json={}", unused.file("run.json").display());
    let load = ["sustain", "--sites=3", "--rate=50", "--duration=6", "--full-audit", &ports, &json];
    let output = unused.loadgen(&load);
    let text = tests::text(&output);
    // On a busy machine the books may fall behind.
    assert!(matches!(output.status.code(), Some(1 | 5)), "{text}");
    let result = result(&unused);
    let backlogs = result["sustained"]["backlogs"].as_array().unwrap();
    assert_eq!(backlogs.iter().filter(|it| it["peak"].is_number()).count(), 6, "{text}");
    assert!(result["sustained"]["memory_peak_bytes"].as_u64() > Some(1 << 20), "{text}");
    assert_eq!(result["audit"]["violation_count"], 0, "{text}");
    if result["by_state"]["PAID"] == result["sent"] {
        assert_eq!(result["tally"]["amount"], result["audit"]["sums"]["log_paid"], "{text}");
    }
}

#[test]
fn every_http_payment_is_audited_and_has_its_webhook() {
    pay_with_webhooks(1);
}

mod long {
    #[test]
    #[ignore = "slow: starts three sites and an HTTP API server"]
    fn three_sites_deliver_a_webhook_for_every_payment() {
        super::pay_with_webhooks(3);
    }

    #[test]
    #[ignore = "slow: payers take up to 20 s"]
    fn wallet_sales_are_paid_or_abandoned_and_audited() {
        let unused = super::Deployment::init(1);
        let ports = format!("--port-base={}", unused.port_base());
        let json = format!("--json={}", unused.file("run.json").display());
        let load = ["sustain", "--wallets", "--rate=20", "--duration=8", &ports, &json];
        let output = unused.loadgen(&load);
        let (text, result) = (tests::text(&output), super::result(&unused));
        assert!(matches!(output.status.code(), Some(1 | 5)), "too short to count: {text}");
        let ordinary = &result["wallets"]["phases"][1];
        let count = |name: &str| ordinary["bystanders"][name].as_u64().unwrap();
        assert!(count("completed") > 80 && count("abandoned") > 0, "{text}");
        assert_eq!(count("completed") + count("abandoned"), count("offered"), "{text}");
        assert!(ordinary["requests_per_qr_order"].as_f64() > Some(1.0), "{text}");
        assert_eq!(result["wallets"]["missing_events"], 0, "{text}");
        assert_eq!(result["audit"]["violation_count"], 0, "{text}");

        let text = tests::text(&unused.loadgen(&[&load[..], &["--cores=255"]].concat()));
        assert!(text.contains("--cores 255 leaves no core for the simulators"), "{text}");
    }
}

fn pay_with_webhooks(sites: u8) {
    let unused = Deployment::init(1);
    let [json, svg] = ["run.json", "p99.svg"].map(|it| unused.file(it).display().to_string());
    let load = format!(
        "sustain --sites={sites} --http --webhooks --latency=300ms --goal=p99.9=299ms \
         --rate=20 --duration=2 --warmup=0 --full-audit --port-base={} --json",
        unused.port_base()
    );
    let output = unused.loadgen(&load.split(' ').chain([json.as_str()]).collect::<Vec<_>>());
    let text = tests::text(&output);
    assert!(text.contains("MISSED p99.9=299ms"), "{text}");
    let result = result(&unused);
    let code = if result["generator"]["valid"] == true { 1 } else { 5 };
    assert_eq!(output.status.code(), Some(code), "{text}");
    let (events, paid) = (&result["events"], result["by_state"]["PAID"].as_u64());
    assert!(paid > Some(0) && events["received"].as_u64() >= paid, "{text}");
    assert!(events["missing"] == 0 && events["malformed"] == 0, "{text}");
    assert!(paid < Some(40) || result["tally"]["payments"] == 40, "{text}");
    assert_eq!(result["audit"]["violation_count"], 0, "{text}");
    let seconds = result["seconds"].as_array().unwrap();
    assert_eq!(seconds.iter().filter_map(|it| it["sent"].as_u64()).sum::<u64>(), 40);
    assert!(unused.loadgen(&["report", &json, "--out", &svg]).status.success());
    assert!(std::fs::read_to_string(svg).unwrap().contains("HTTP, webhooks, provider 300ms"));
}

#[test]
fn a_slow_provider_gets_the_connections_that_it_needs() {
    let deployment = Deployment::init(2);
    deployment.set("gateway.in_flight_max", 64);
    let _running = (deployment.channel(&["--latency", "700ms"]), deployment.serve());
    let most_in_flight = |more: &[&str]| {
        let mut run = start_run(&deployment, &[&["--duration=0.3", "--warmup=0"], more].concat());
        run.wait(WITHIN);
        let result = result(&deployment);
        let in_flight = result["timeline"]["in_flight"].as_array().unwrap();
        in_flight.iter().filter_map(Value::as_u64).max().unwrap_or(0)
    };
    let http = format!("--http={}", deployment.http_address());
    // On a slow machine a run may end before the handshakes.
    wait_until("QUIC exceeds two connections", || most_in_flight(&["--closed=150"]) > 128);
    wait_until("HTTP exceeds 32 connections", || most_in_flight(&["--rate=200", &http]) > 32);
    assert!(most_in_flight(&["--closed=150", "--connections=2"]) <= 128);
    assert!(most_in_flight(&["--rate=100", "--connections=1", &http]) <= 16);
}

#[test]
fn a_processing_payment_is_followed_to_its_outcome_and_a_rerun_meets_no_goal() {
    let deployment = Deployment::init(2);
    deployment.set("engine.sync_wait_ms", 50);
    let _running = (deployment.channel(&["--latency", "700ms"]), deployment.serve());
    let http = format!("--http={}", deployment.http_address());
    for (id, transport) in [("--run-id=7", "--workers=2"), ("--run-id=8", &http)] {
        let run = |more: &[&str]| {
            let load = ["--rate=50", "--duration=0.2", "--warmup=0", "--goal=p50=600ms", transport];
            let mut run = start_run(&deployment, &[&load, more].concat());
            (run.wait(WITHIN).code(), result(&deployment))
        };
        let (_, slow) = run(&[id, "--follow=100"]);
        assert_eq!([&slow["sales"]["completed"], &slow["ok"], &slow["errors"]], [10, 10, 0]);
        assert_eq!(slow["goals"][0]["met"], false, "{slow}");

        let (code, rerun) = run(&[id]);
        assert_eq!((code, &rerun["sales"]["replayed"]), (Some(1), &10.into()), "{rerun}");
        assert!(rerun["conclusion"].to_string().contains("replays an earlier run"));

        let (_, overdue) = run(&["--follow=0.2"]);
        assert!(overdue["errors"].as_u64() > Some(0), "{overdue}");
        assert_eq!(overdue["sales"]["causes"]["PROCESSING"], overdue["errors"]);
    }
}

#[test]
fn stopped_books_limit_the_rate_and_leave_the_exit_code_of_run_alone() {
    let deployment = Deployment::init(2);
    deployment.set("books.dir", "books");
    std::fs::write(deployment.file("books"), "a file in the directory's place").unwrap();
    let _running = (deployment.channel(&[]), deployment.serve());
    let mut run = start_run(&deployment, &["--closed=1", "--duration=6"]);
    assert!(run.wait(WITHIN).success(), "{}", run.printed());
    assert!(run.printed().contains("sustained NO: books fell behind"), "{}", run.printed());
    assert_eq!(result(&deployment)["sustained"]["verdict"], Value::Bool(false));
}
