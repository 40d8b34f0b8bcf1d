//! Drills that fill two cores for a minute or more. `.ci/run long` also runs every listed drill;
//! these tests check what a drill's own targets do not.

use serde_json::Value;

use super::{cards, clean, drill, played, targets, told};

/// Times are not judged here: a busy machine may miss a goal, never the audit.
#[test]
#[ignore = "a long drill: .ci/run long"]
fn the_example_of_a_plan_is_played_and_audited() {
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("plan.json");
    let plan = concat!(env!("CARGO_MANIFEST_DIR"), "/../loadgen/plans/evening-peak.toml");
    let output = drill(&["--plan", plan, "--json", json.to_str().unwrap()]);
    let printed = tests::text(&output);
    assert!(matches!(output.status.code(), Some(0 | 1)), "{printed}");
    let result: Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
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
fn a_second_site_is_killed_when_the_first_is_level_on_top_of_a_history() {
    let args = ["second-kill", "--quick", "--history", "3000", "--duration", "3"];
    let (printed, result) = played(&args);
    assert!(result["history"]["payments"].as_u64().unwrap() >= 3_000, "{printed}");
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
fn nothing_happens_for_a_while_and_that_is_counted() {
    let (printed, result) = played(&["steady", "--quick", "--minutes", "0.06"]);
    let repetition = &result["repetitions"][0];
    for count in ["campaigns", "elections", "transfers", "terms", "noticed"] {
        assert!(repetition["changes"][count].is_u64(), "{count}: {printed}");
    }
    assert!(repetition["sizes"]["site_mib"].as_u64().unwrap() > 0, "{printed}");
    // Without a trace: from the figures of the whole stretch.
    assert!(result["latency_us"]["during"]["count"].as_u64().unwrap() > 2_000, "{printed}");
    let checked = &result["audit"]["checked"];
    let (payments, acks) =
        (checked["payments"].as_u64().unwrap(), checked["acks"].as_u64().unwrap());
    assert!(payments * 5 < acks, "most requests are queries: {payments} of {acks}");
}

/// As [`played`], for a drill that first searches for the maximum. If a busy machine makes the
/// generator late, the drill has no result and is repeated.
fn measured(args: &[&str]) -> (String, Value) {
    for _ in 0..10 {
        let (code, printed, result) = told(args);
        // Three times a maximum that the host kept low is no overload.
        let refused = result["repetitions"][0]["hints"][0].as_u64();
        let mild = args[0] == "overload" && code != Some(4) && refused.is_some_and(|n| n <= 100);
        if mild || code == Some(5) && printed.contains("the generator was the bottleneck at") {
            continue;
        }
        // Everything was measured, and the relay was busy.
        let busy = code == Some(5) && printed.contains("inconclusive, because");
        return clean(args, (if busy { Some(1) } else { code }, printed, result));
    }
    panic!("the machine was busy ten times");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn an_overload_is_one_of_the_maximum_that_was_found_before() {
    let (printed, result) = measured(&["overload", "--quick", "--duration", "3"]);
    let maximum = result["maximum"]["answered"].as_f64().unwrap();
    assert!(maximum > 0.0 && result["maximum"]["steps"].as_array().unwrap().len() > 3);
    assert_eq!(result["load_rate"].as_f64(), Some(maximum), "{printed}");
    let hints = &result["repetitions"][0]["hints"];
    assert!(hints[0].as_u64().unwrap() > 100, "it was none: {printed}");
    assert_eq!(hints[1], 0, "every refusal says when to try again: {printed}");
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
    let (printed, result) = measured(&["wan-delay", "--quick", "--duration", "3"]);
    let distance = &result["distance"];
    let most = |way: &str| distance[way]["answered"].as_f64().unwrap();
    assert!(most("near") > 0.0 && most("far") > 0.0, "{printed}");
    // The round trip of twice 5 ms is a lower bound, even on a busy machine.
    let p50 = |way: &str| distance[way]["steps"][0]["p50_ms"].as_f64();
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
    let (printed, result) = cards::searched("cards", "4000", &kinds);
    for goal in ["partial approvals", "overtaken", "reversed by another", "payments not final"] {
        assert_eq!(targets(&result, goal)[0]["met"], true, "{printed}");
    }
}

/// The long round trip keeps a busy machine from causing elections.
#[test]
#[ignore = "a long drill: .ci/run long"]
fn a_crash_loses_only_cards_and_barcodes_in_flight() {
    let (printed, result) = played(&["kill-site", "--quick", "--round-trip=40"]);
    assert_eq!(result["passed"], true, "{printed}");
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
    let (code, printed, _) = told(&["restore", "--rate", "10000", "--duration", "20"]);
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("the S3 remote is pruned"), "{printed}");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn racing_tabs_pay_each_link_once_through_a_failover() {
    let (code, printed, _) = told(&["checkout", "--quick"]);
    assert_eq!(code, Some(0), "{printed}");
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn captures_voids_and_shares_survive_a_kill_in_each_state() {
    let (printed, result) = played(&["lifecycle", "--quick"]);
    for count in ["captures", "voids", "shares"] {
        assert!(result["audit"]["checked"][count].as_u64().unwrap() > 5, "{count}: {printed}");
    }
}

#[test]
#[ignore = "a long drill: .ci/run long"]
fn a_peak_day_meets_the_goals_of_every_phase() {
    let args = ["peak-day", "--quick"];
    let (printed, result) = clean(&args, told(&args));
    let phases = result["repetitions"][0]["peak_day"]["phases"].as_array().unwrap();
    let phase = |name: &str| phases.iter().find(|it| it["name"] == name).unwrap();
    for name in ["flash sale", "configured rate", "slow provider", "quota"] {
        let rejected = phase(name)["busy_merchant"]["rejected"].as_u64().unwrap();
        assert!(rejected > 0, "{name} was no overload: {printed}");
    }
    assert!(phase("quota")["throttled_requests"].as_u64().unwrap() > 0, "{printed}");
    assert_eq!(result["passed"], true, "{printed}");
}
