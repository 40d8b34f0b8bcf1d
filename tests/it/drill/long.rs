//! Drills that fill two cores for a minute or more. These tests also check what a drill's own
//! targets do not. `.ci/long.sh` finds their drills by the text `["NAME", "--`, and runs the others.

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tests::Deployment;

use super::{DRILL_LOCK, NATIVE_ONLY, assert_clean, cards, run_drill, run_passing, targets};

#[test]
#[ignore = "a long drill: .ci/run long"]
fn the_example_plan_is_run_and_audited() {
    let plan = concat!(env!("CARGO_MANIFEST_DIR"), "/../loadgen/plans/evening-peak.toml");
    let (code, printed, result) = run_drill(&["--plan", plan, "--waive-timing"]);
    assert_eq!(code, Some(0), "{printed}");
    assert_eq!(result["drill"], "evening-peak");
    assert_eq!(result["audit"]["violation_count"], 0, "{printed}");
    assert!(result["audit"]["checked"]["payments"].as_u64().unwrap() > 1_000);
    let marks = result["repetitions"][0]["marks"].as_array().unwrap();
    let texts: Vec<&str> = marks.iter().map(|mark| mark["text"].as_str().unwrap()).collect();
    assert_eq!(texts[0], "kill -9 of site 2");
    assert!(texts[1].starts_with("channel: latency=uniform:5ms..50ms"), "{texts:?}");
    let targets = result["targets"].as_array().unwrap();
    assert!(targets.iter().any(|goal| goal["target"] == "unavailable p99 <= 250 ms"));
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn a_second_site_is_killed_once_the_first_has_caught_up_over_a_history() {
    let args = ["second-kill", "--quick", "--history", "6000"];
    let (printed, result) = run_passing(&args);
    assert!(result["history"]["payments"].as_u64().unwrap() >= 6_000, "{printed}");
    let audited = result["audit"]["checked"]["payments"].as_u64().unwrap();
    assert!(audited > result["history"]["payments"].as_u64().unwrap());
    let repetition = &result["repetitions"][0];
    let [first, second] = &repetition["victims"].as_array().unwrap()[..] else {
        panic!("{printed}")
    };
    assert_ne!(first, second);
    let levels = repetition["level_ms"].as_array().unwrap();
    assert!(levels.len() == 2 && levels.iter().all(Value::is_u64), "{printed}");
    let by_fault = result["unavailability_by_fault"].as_array().unwrap();
    assert!(by_fault.len() == 2 && by_fault.iter().all(|gaps| gaps["count"].is_u64()));
    for fault in ["fault 1: ", "fault 2: "] {
        let targets = result["targets"].as_array().unwrap();
        let of = targets.iter().filter(|one| one["target"].as_str().unwrap().starts_with(fault));
        assert_eq!(of.count(), 2, "{targets:?}");
    }
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn a_steady_run_reports_its_counters() {
    let (printed, result) =
        run_passing(&["steady", "--quick", "--minutes", "0.1", "--round-trip=40"]);
    let repetition = &result["repetitions"][0];
    for count in ["campaigns", "elections", "transfers", "terms", "noticed"] {
        assert!(repetition["changes"][count].is_u64(), "{count}: {printed}");
    }
    assert!(repetition["sizes"]["site_mib"].as_u64().unwrap() > 0, "{printed}");
    // Without a trace, the latency comes from the statistics of the whole period.
    assert!(result["latency_us"]["during"]["count"].as_u64().unwrap() > 2_000, "{printed}");
    let checked = &result["audit"]["checked"];
    let (payments, acks) =
        (checked["payments"].as_u64().unwrap(), checked["acks"].as_u64().unwrap());
    assert!(payments * 5 < acks, "most requests are queries: {payments} of {acks}");
}

/// Runs a drill that first searches for the maximum, and must pass. If a busy machine makes the
/// generator late, the drill has no result and is repeated.
fn measured(args: &[&str]) -> (String, Value) {
    for _ in 0..10 {
        let (code, printed, result) = run_drill(args);
        // Three times a maximum that the host kept low is no overload.
        let rejected = result["repetitions"][0]["hints"][0].as_u64();
        let mild = args[0] == "overload" && rejected.is_some_and(|n| n <= 100);
        let late = printed.contains("the generator was the bottleneck at");
        // A repeat must not hide a missed target.
        if !(matches!(code, Some(0 | 5)) && mild || code == Some(5) && late) {
            return assert_clean(args, (code, printed, result));
        }
    }
    panic!("the machine was busy ten times");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn an_overload_is_relative_to_the_measured_maximum() {
    let (printed, result) = measured(&["overload", "--quick"]);
    let maximum = result["maximum"]["answered"].as_f64().unwrap();
    assert!(maximum > 0.0 && result["maximum"]["steps"].as_array().unwrap().len() > 3);
    assert_eq!(result["load_rate"].as_f64(), Some(maximum), "{printed}");
    let hints = &result["repetitions"][0]["hints"];
    assert!(hints[0].as_u64().unwrap() > 100, "it was none: {printed}");
    assert_eq!(hints[1], 0, "every rejection says when to try again: {printed}");
    for begins in [
        "share of maximum throughput >= 90 %",
        "p99 increase of admitted requests",
        "rejections without",
    ] {
        assert_eq!(targets(&result, begins).len(), 1, "{begins}: {printed}");
    }
    assert_eq!(targets(&result, "only OVERLOADED or RATE_LIMITED")[0]["met"], true, "{printed}");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn the_maximum_is_found_without_and_with_distance() {
    let (printed, result) = measured(&["wan-delay", "--quick", "--waive-timing"]);
    let distance = &result["distance"];
    let most = |case: &str| distance[case]["answered"].as_f64().unwrap();
    assert!(most("near") > 0.0 && most("far") > 0.0, "{printed}");
    // The round trip of twice 5 ms is a lower bound, even on a busy machine.
    let p50 = |case: &str| distance[case]["steps"][0]["p50_ms"].as_f64();
    assert!(p50("far").is_none_or(|ms| ms > 10.0), "{printed}");
    assert!(distance["relay_dropped"].is_u64() && distance["udp_buffer_errors"].is_u64());
    assert!(distance["far"]["steps"][0]["relay_cores"].is_f64(), "{printed}");
    assert_eq!(
        targets(&result, "share of maximum throughput with WAN delay >= 80 %").len(),
        1,
        "{printed}"
    );
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn every_purchase_in_doubt_is_reversed_and_no_site_keeps_card_data() {
    let kinds = ["wal", "zst unpacked", "history", "parquet unpacked", "dump", "export"];
    let (printed, result) = cards::run_and_search(&["cards", "--quick"], &kinds);
    for goal in ["partial approvals", "overtaken", "reversed by another", "payments not final"] {
        assert_eq!(targets(&result, goal)[0]["met"], true, "{printed}");
    }
}

/// The long round trip keeps a busy machine from causing elections.
#[test]
#[ignore = "a long drill: .ci/run long"]
fn a_crash_loses_only_cards_and_barcodes_in_flight() {
    let (printed, result) = run_passing(&["kill-site", "--quick", "--round-trip=40"]);
    let sales = |name| result["repetitions"][0]["sales"][name].as_u64().unwrap();
    assert!(
        Some(sales("failed") + sales("rejected")) >= result["losses"]["card"]["lost"].as_u64(),
        "{printed}"
    );
    let [lost, reversed] =
        [&result["losses"]["card"]["lost"], &result["reversed_approvals"]].map(Value::as_u64);
    assert!(lost > Some(0) && reversed > Some(0), "{printed}");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn every_outcome_after_a_restore_agrees_with_the_providers() {
    let (code, printed, _) = run_drill(&["restore", "--rate", "10000", "--duration", "20"]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("the S3 remote is pruned"), "{printed}");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn racing_tabs_pay_each_link_once_through_a_failover() {
    let (code, printed, _) = run_drill(&["checkout", "--quick"]);
    assert_eq!(code, Some(0), "{printed}");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn captures_voids_and_shares_survive_a_kill_in_each_state() {
    let (printed, result) = run_passing(&["lifecycle", "--quick"]);
    for count in ["captures", "voids", "shares"] {
        assert!(result["audit"]["checked"][count].as_u64().unwrap() > 5, "{count}: {printed}");
    }
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn a_peak_day_meets_the_goals_of_every_phase() {
    let args = ["peak-day", "--repeat=1"];
    let (printed, result) = assert_clean(&args, run_drill(&args));
    let phases = result["repetitions"][0]["peak_day"]["phases"].as_array().unwrap();
    let phase = |name: &str| phases.iter().find(|it| it["name"] == name).unwrap();
    for name in ["flash sale", "configured rate", "slow provider", "quota"] {
        let rejected = phase(name)["busy_merchant"]["rejected"].as_u64().unwrap();
        assert!(rejected > 0, "{name} was no overload: {printed}");
    }
    assert!(phase("quota")["throttled_requests"].as_u64().unwrap() > 0, "{printed}");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn closes_overtake_old_responses_and_nothing_is_refunded_twice() {
    let (printed, result) = run_passing(&["channel-stragglers", "--quick"]);
    assert!(result["audit"]["checked"]["cancels"].as_u64().unwrap() > 50, "{printed}");
}

/// What DuckDB makes of a site's books with the manual's query: `net` by store.
fn net_by_store(data: &Path) -> Vec<(Option<String>, i64)> {
    const PROGRAM: &str = "import duckdb, json, sys
rows = duckdb.sql(sys.argv[1]).aggregate('store, sum(net)').order('store').fetchall()
print(json.dumps(rows))";
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/books-format.md");
    let manual = std::fs::read_to_string(manual).unwrap();
    let query = manual.split("```sql").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let mut python = Command::new(tests::python());
    let output = python.args(["-c", PROGRAM, query]).current_dir(data).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", tests::text(&output)))
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn a_site_with_a_damaged_log_is_replaced_under_load_and_all_books_add_up() {
    let dir = tempfile::tempdir().unwrap();
    let kept = dir.path().to_str().unwrap();
    let (printed, result) = run_passing(&["damaged-middle", "--quick", "--dir", kept]);
    let repetition = &result["repetitions"][0];
    let mark = repetition["marks"][0]["text"].as_str().unwrap();
    assert!(mark.ends_with("damaged log; site 4 takes its place"), "{mark}: {printed}");
    assert!(repetition["level_ms"][0].is_u64(), "{printed}");
    // A site that has only just joined may not know the merchants, but must not say that
    // there are none.
    assert!(result["errors_by_code"]["UNKNOWN_MERCHANT"].is_null(), "{printed}");
    let (lost, leaders) = (&repetition["victims"][0], &repetition["leaders_after"]);
    assert!(!leaders.as_array().unwrap().contains(lost), "{printed}");
    assert_eq!(result["audit"]["checked"]["sites"], 3, "the new one's log is evidence: {printed}");
    let books = &result["audit"]["books"];
    let (sites, sums) = (books["sites"].as_array().unwrap(), &books["sums"]["CNY"]);
    assert!(sites.len() == 3 && sums["refunded"].as_i64() > Some(0), "{printed}");
    let data = |site: &Value| dir.path().join("data").join(site["site"].as_str().unwrap());
    for site in sites {
        let stores = net_by_store(&data(site));
        assert_eq!(stores.iter().map(|(_, net)| net).sum::<i64>(), sums["net"], "{site}");
        // Only the site that has joined may have filled its books, without tags.
        let has_tags = site["tags_unknown"] == 0 && stores.len() == 5;
        assert!(has_tags || site["site"] == "site-4", "{site}: {stores:?}");
    }
    // The audit detects the missing records of a deleted file.
    let within = |dir: PathBuf| std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let day = within(data(&sites[0]).join("books/lines")).next().unwrap();
    let file = within(day).find(|file| file.extension().is_some_and(|it| it == "parquet"));
    std::fs::remove_file(file.unwrap()).unwrap();
    let mut audit = Command::new(tests::binaries().join("loadgen"));
    audit.args(["audit", kept]).args(sites.iter().flat_map(|site| ["--data".into(), data(site)]));
    let output = audit.output().unwrap();
    let printed = tests::text(&output);
    assert!(output.status.code() == Some(4) && printed.contains("rule 25: books of"), "{printed}");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn a_rolling_restart_under_purchases_is_clean_and_leaves_no_card_data() {
    cards::run_and_search(
        &["cards-restart", "--quick", "--round-trip=40"],
        &["wal", "dump", "export"],
    );
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn what_was_done_before_a_drill_is_stopped_is_audited() {
    let _guard = DRILL_LOCK.lock();
    let deployment = Deployment::init(5);
    let json = deployment.file("drill.json");
    let args = ["drill", "kill-site", "--rate=600", "--duration", "3", "--repeat", "20"];
    let mut args = [&args[..], &[NATIVE_ONLY, "--json", json.to_str().unwrap()]].concat();
    let ports = format!("--port-base={}", deployment.port_base());
    args.extend([&ports, "--waive-timing"]);
    let mut drill = deployment.start_loadgen("drill.out", &args);
    drill.wait_log("; payments ");
    drill.wait_log("audited later");
    drill.signal("INT");
    let ended = drill.wait(Duration::from_secs(120)).code();
    let printed = drill.printed();
    assert_eq!(ended, Some(5), "{printed}");
    let result: Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    assert!(result["ended"].as_str().unwrap().contains("stopped"), "{printed}");
    let repetitions = result["repetitions"].as_array().unwrap().len();
    assert!(repetitions >= 2, "{printed}");
    assert_eq!(result["audited"], repetitions, "{printed}");
    assert_eq!(result["audit"]["violation_count"], 0, "{printed}");
    let expected = format!("audited     {repetitions} of {repetitions} repetitions");
    assert!(printed.contains(&expected), "{printed}");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn a_plans_faults_wait_for_their_turn_and_do_not_interfere() {
    let dir = tempfile::tempdir().unwrap();
    let plan = dir.path().join("plan.toml");
    let fault = |at: f64, what: &str| format!("[[faults]]\nat = {at}\nhold = 1\nwhat = {what}\n");
    let faults = [
        fault(2.0, "\"kill\"\nsite = 1"),
        fault(3.0, "\"pause\"\nsite = 1"),
        fault(2.0, "\"isolate\"\nsite = 2"),
        fault(3.0, "\"one-way\"\nsite = 3"),
    ];
    let text = format!("rate = 300\n[[phases]]\nseconds = 8\n{}", faults.concat());
    std::fs::write(&plan, text).unwrap();
    let (code, printed, result) = run_drill(&["--plan", plan.to_str().unwrap(), "--waive-timing"]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(result["ended"].is_null(), "{printed}");
    assert_eq!(result["audit"]["violation_count"], 0, "{printed}");
    let repetition = &result["repetitions"][0];
    let marks = repetition["marks"].as_array().unwrap();
    let number = |mark: &Value, key: &str| mark[key].as_u64().unwrap();
    let of = |begins: &str| {
        let mut found =
            marks.iter().filter(|mark| mark["text"].as_str().unwrap().starts_with(begins));
        found.next().unwrap_or_else(|| panic!("{begins}: {printed}"))
    };
    let (kill, pause) = (of("kill -9 of site 1"), of("site 1 is paused"));
    let (isolate, one_way) = (of("cut 2-*"), of("cut "));
    assert!(number(pause, "at_ms") > number(kill, "until_ms"), "{printed}");
    assert_eq!(isolate, one_way, "the first cut is the first one: {printed}");
    let second = marks.iter().rfind(|mark| mark["text"].as_str().unwrap().starts_with("cut "));
    assert!(number(second.unwrap(), "at_ms") > number(isolate, "until_ms"), "{printed}");
    assert_eq!(marks.len(), 4, "{printed}");
    assert!(repetition["not_home"].is_u64(), "{printed}");
}
