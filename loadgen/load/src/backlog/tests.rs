//! Verdicts on made-up metrics of three sites over ten minutes.

use super::*;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const SCOPE: Scope = Scope { keep_mib: Some(1_024), events: true };
const LOAD: Load =
    Load { duration_s: 600.0, ok: 1_800_000, failed: 0, is_valid: true, scope: SCOPE };

type Metrics = BTreeMap<&'static str, u64>;

/// Every backlog is a sawtooth that is near its peak when the run ends.
fn healthy(second: u64) -> Metrics {
    BTreeMap::from([
        ("requests_total", 1_000 * second),
        ("resident_memory_bytes", 1_000 + second),
        ("books_lag_seconds", second % 10),
        ("checkpoint_busy_seconds", second % 50),
        ("history_unsealed_epochs", second % 5),
        ("history_merge_backlog_keys", second % 100),
        ("log_bytes", (1_152 + 10 * (second % 100)) << 20),
        ("outbox_age_seconds", second % 10),
        ("shard_commit_index", 100 * second + 20),
        ("shard_applied_index", 100 * second),
    ])
}

/// Evaluates a healthy run, after `change` has edited each site's metrics at each second.
fn run(load: Load, change: impl Fn(u8, u64, &mut Metrics)) -> Sustained {
    let start = Instant::now();
    let sample = |site, second| {
        let mut metrics = healthy(second);
        change(site, second, &mut metrics);
        let lines = metrics.iter().map(|(name, value)| format!("payswitch_{name} {value}"));
        Sample::parse(&lines.collect::<Vec<_>>().join("\n"))
    };
    let round = |second| Round {
        at: start + Duration::from_secs(second),
        sites: (1..=3).map(|site| (site, sample(site, second))).collect(),
    };
    Sustained::evaluate((0..load.duration_s as u64).map(round).collect(), load)
}

/// A run in which site 2 reports other values for these metrics.
pub(crate) fn with(names: &[&'static str], value: impl Fn(u64) -> u64) -> Sustained {
    run(LOAD, |site, second, metrics| {
        if site == 2 {
            metrics.extend(names.iter().map(|name| (*name, value(second))));
        }
    })
}

#[test]
fn backlogs_that_rise_and_fall_are_sustained() {
    let result = run(LOAD, |_, _, _| {});
    assert_eq!(result.to_string(), "yes: nothing fell behind in 600 s");
    assert_eq!((result.require(), result.memory_peak_bytes), (Ok(()), Some(1_599)));
}

#[test]
fn each_growing_backlog_is_named_with_its_site() {
    for (name, result) in [
        ("books", with(&["books_lag_seconds"], |second| second / 100)),
        ("followers", with(&["shard_commit_index", "shard_applied_index"], |second| 99 * second)),
        ("checkpoints", with(&["checkpoint_busy_seconds"], |second| second.saturating_sub(400))),
        ("archive", with(&["log_bytes"], |second| (1_152 + second) << 20)),
        ("events", with(&[r#"outbox_age_seconds{shard="7"}"#], |second| second / 100)),
        ("history epochs", with(&["history_unsealed_epochs"], |second| second / 100)),
        ("history merges", with(&["history_merge_backlog_keys"], |second| second / 400)),
    ] {
        assert_eq!(result.limited_by, [name]);
        assert_eq!(result.backlogs.iter().find(|it| it.name == name).unwrap().site, 2);
        assert_eq!(result.require().unwrap_err().exit, Exit::Missed);
    }
}

#[test]
fn books_that_raised_their_alarm_are_behind_even_if_they_recover() {
    let result = with(&["books_lag_seconds"], |second| if second < 40 { second } else { 0 });
    assert_eq!(result.to_string(), "NO: books fell behind");
}

#[test]
fn failed_requests_limit_the_rate() {
    assert_eq!(run(Load { failed: 1_000, ..LOAD }, |_, _, _| {}).verdict, Some(true));
    assert_eq!(run(Load { failed: 2_000, ..LOAD }, |_, _, _| {}).limited_by, ["requests"]);
}

#[test]
fn missing_evidence_is_never_sustained() {
    let without = |name: &'static str| {
        run(LOAD, |site, _, metrics| metrics.retain(|it, _| site != 3 || *it != name))
    };
    let silent_at_the_end = run(LOAD, |site, at, it| it.retain(|_, _| site != 3 || at < 510));
    for (reason, result) in [
        ("missing for books", without("books_lag_seconds")),
        ("missing for followers", without("shard_applied_index")),
        ("missing for checkpoints", without("checkpoint_busy_seconds")),
        ("missing for history epochs", without("history_unsealed_epochs")),
        ("missing for history merges", without("history_merge_backlog_keys")),
        ("missing for archive", without("log_bytes")),
        ("missing for events", without("outbox_age_seconds")),
        ("missing for books, followers", silent_at_the_end),
        ("no metrics", run(LOAD, |_, _, metrics| metrics.clear())),
        ("no metrics", Sustained::evaluate(Vec::new(), LOAD)),
        ("did not receive", run(LOAD, |_, _, metrics| metrics.extend([("requests_total", 7)]))),
        ("site 2 restarted", with(&["requests_total"], |second| second % 300)),
        ("invalid", run(Load { is_valid: false, ..LOAD }, |_, _, _| {})),
        ("shorter", run(Load { duration_s: 21.0, ok: 1_000, ..LOAD }, |_, _, _| {})),
    ] {
        assert!(result.reason.contains(reason), "{reason}: {result}");
        assert_eq!(result.require().unwrap_err().exit, Exit::Invalid, "{reason}");
    }
}

#[test]
fn work_outside_the_scope_is_not_a_backlog() {
    let result = run(Load { scope: Scope::default(), ..LOAD }, |_, second, metrics| {
        metrics.extend([("log_bytes", second << 30), ("outbox_age_seconds", second)]);
    });
    assert_eq!(result.verdict, Some(true));
}

#[test]
fn a_spare_site_is_no_follower() {
    let result = run(LOAD, |site, _, metrics| {
        let name =
            if site == 3 { "shard_applied_index" } else { r#"peer_member{site="1",peer="3"}"# };
        metrics.insert(name, 0);
    });
    assert_eq!(result.verdict, Some(true));
}
