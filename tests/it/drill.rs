//! `loadgen drill` from the command line: its list of drills, and valid and invalid plans.

mod cards;
mod live;
mod long;

use serde_json::Value;
use std::process::{Command, Output};
use tests::Ports;

/// Leaves out the slow providers. After a kill, their payments can take two minutes to end.
const NATIVE_ONLY: &str = "--mix=pay=80,query=15,refund=5";

/// Serialises the drills, because one drill's load fills a small machine.
static DRILL_LOCK: std::sync::Mutex<()> = std::sync::Mutex::new(());

fn drill(args: &[&str]) -> Output {
    let _guard = DRILL_LOCK.lock();
    without_load(args)
}

fn without_load(args: &[&str]) -> Output {
    let binaries = tests::binaries();
    let payswitch = binaries.join("payswitch");
    let mut command = Command::new(binaries.join("loadgen"));
    let ports = Ports::reserve();
    command.arg("drill").args(args).arg(ports.option());
    command.arg("--payswitch").arg(payswitch).output().unwrap()
}

/// Runs a drill, and returns its exit code, its output and its JSON.
fn run_drill(args: &[&str]) -> (Option<i32>, String, Value) {
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("drill.json");
    let mut all = args.to_vec();
    all.extend(["--json", json.to_str().unwrap()]);
    let output = drill(&all);
    let result = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    (output.status.code(), tests::text(&output), result)
}

/// Runs a drill that must pass, and returns its output and JSON. Timing targets are waived: a
/// test's load can be too light to measure them, which would make the run invalid.
fn run_passing(args: &[&str]) -> (String, Value) {
    assert_clean(args, run_drill(&[args, &["--waive-timing"]].concat()))
}

fn assert_clean(
    args: &[&str],
    (code, printed, result): (Option<i32>, String, Value),
) -> (String, Value) {
    assert_eq!(code, Some(0), "{printed}");
    assert_eq!(result["drill"], args[0]);
    assert_eq!(result["audit"]["violation_count"], 0, "{printed}");
    assert!(result["ended"].is_null(), "{printed}");
    let books = &result["audit"]["books"];
    let sites = books["sites"].as_array().unwrap();
    let is_whole = |site: &Value| site["lines"] == books["sums"]["CNY"]["lines"];
    assert!(!sites.is_empty() && sites.iter().all(is_whole), "{printed}");
    (printed, result)
}

/// Returns the targets whose text starts with `prefix`.
fn targets<'a>(result: &'a Value, prefix: &'a str) -> Vec<&'a Value> {
    let targets = result["targets"].as_array().unwrap().iter();
    targets.filter(|one| one["target"].as_str().unwrap().starts_with(prefix)).collect()
}

#[test]
fn a_load_too_thin_for_its_targets_is_rejected_before_anything_starts() {
    let dir = tempfile::tempdir().unwrap();
    let (plan, kept) = (dir.path().join("plan.toml"), dir.path().join("kept"));
    let text = "rate = 100\n[[phases]]\nseconds = 7\n[[faults]]\nat = 2\nhold = 2\nwhat = 'kill'\n\
        [goals]\ncannot_pay_ms = 100\n";
    std::fs::write(&plan, text).unwrap();
    for (args, remedy) in [
        (&["kill-site", "--rate", "100", NATIVE_ONLY][..], "raise --rate to "),
        (&["all", "--rate", "100"], "raise --rate to "),
        (&["--plan", plan.to_str().unwrap()], "raise the plan's `rate` to "),
    ] {
        let output = without_load(&[args, &["--dir", kept.to_str().unwrap()]].concat());
        tests::assert_fails(&output, 2, remedy);
        assert!(!kept.exists());
    }
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_broken_drill_fails_although_its_times_are_waived() {
    let dir = tempfile::tempdir().unwrap();
    let plan = dir.path().join("plan.toml");
    let text = "rate = 200\n[[phases]]\nseconds = 7\n\
        [[faults]]\nat = 2\nhold = 4\nwhat = 'channel'\nfaults = ['--decline=100%']\n\
        [goals]\ncannot_pay_ms = 1000\n";
    std::fs::write(&plan, text).unwrap();
    let (code, printed, result) = run_drill(&["--plan", plan.to_str().unwrap(), "--waive-timing"]);
    assert_eq!(code, Some(1), "{printed}");
    let verdict = printed.rsplit_once("\naudit ").unwrap().1;
    for part in ["offered", "MISSED could not pay"] {
        assert!(verdict.contains(part), "{part}: {printed}");
    }
    let sales = |name| result["repetitions"][0]["sales"][name].as_u64().unwrap();
    assert!(sales("completed") > 0 && sales("declined") > 0, "{printed}");
}

#[test]
fn mistakes_are_reported_before_anything_starts() {
    let dir = tempfile::tempdir().unwrap();
    let plan = dir.path().join("bad.toml");
    std::fs::write(&plan, "rate = 1\ncolour = 2\n[[phases]]\nseconds = 3\n").unwrap();
    let output = without_load(&["--plan", plan.to_str().unwrap()]);
    let printed = tests::text(&output);
    assert_eq!(output.status.code(), Some(2), "{printed}");
    for line in ["bad.toml: rate: expected a number", "bad.toml: colour: unknown key"] {
        assert!(printed.contains(line), "{printed}");
    }
    for (args, about) in [
        (&["kill-site", "--history", "5"][..], "--history does not apply to kill-site"),
        (&["kill-site", "--minutes", "5"], "--minutes does not apply to kill-site"),
        (&["steady", "--minutes", "0"], "--minutes: expected 0.05 to"),
    ] {
        let output = without_load(args);
        assert_eq!(output.status.code(), Some(2), "{args:?}");
        assert!(tests::text(&output).contains(about), "{}", tests::text(&output));
    }
    let output = without_load(&["sabotage"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(tests::text(&output).contains("drill list"), "{}", tests::text(&output));
}

#[test]
fn the_list_fits_a_screen_and_all_explains_every_drill() {
    let main = tests::done(&without_load(&["list"]));
    assert!(main.lines().count() < 24 && main.lines().all(|line| line.len() <= 80), "{main}");
    let output = without_load(&["list", "--all"]);
    let printed = tests::text(&output);
    assert!(output.status.success(), "{printed}");
    for name in ["kill-site", "fsync-error", "damaged-middle", "channel-outage", "overload"] {
        assert!(printed.lines().any(|line| line.starts_with(name)), "{name}: {printed}");
    }
    // `.ci/run long` takes the names from the unindented lines after the introduction.
    let drills = str::from_utf8(&output.stdout).unwrap().split_once("\n\n").unwrap().1;
    let names = drills.lines().filter(|line| !line.starts_with(' ')).count();
    assert_eq!(["measures  ", "passes    "].map(|it| printed.matches(it).count()), [names; 2]);
}
