//! `loadgen drill` as people start it: the list, plans good and bad.

mod cards;
mod live;
mod long;

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;
use tests::{Deployment, Ports};

/// Leaves out the slow providers. After a kill, their payments can take two minutes to end.
const NATIVE_ONLY: &str = "--mix=pay=80,query=15,refund=5";

/// One drill's load fills a small machine.
static TURN: std::sync::Mutex<()> = std::sync::Mutex::new(());

fn drill(args: &[&str]) -> Output {
    let _turn = TURN.lock();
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

/// Plays a drill with these arguments; its exit code, what it printed, and its JSON.
fn told(args: &[&str]) -> (Option<i32>, String, Value) {
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("drill.json");
    let mut all = args.to_vec();
    all.extend(["--json", json.to_str().unwrap()]);
    let output = drill(&all);
    let result = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    (output.status.code(), tests::text(&output), result)
}

/// Runs a drill to a clean audit, and returns its output and JSON. Times are waived: a test's load
/// can be too light to measure them, which would make the run invalid.
fn played(args: &[&str]) -> (String, Value) {
    clean(args, told(&[args, &["--waive-timing"]].concat()))
}

fn clean(args: &[&str], (code, printed, result): (Option<i32>, String, Value)) -> (String, Value) {
    assert!(matches!(code, Some(0 | 1)), "{printed}");
    assert_eq!(result["drill"], args[0]);
    assert_eq!(result["audit"]["violation_count"], 0, "{printed}");
    assert!(result["ended"].is_null(), "{printed}");
    let books = &result["audit"]["books"];
    let sites = books["sites"].as_array().unwrap();
    let is_whole = |site: &Value| site["lines"] == books["sums"]["CNY"]["lines"];
    assert!(!sites.is_empty() && sites.iter().all(is_whole), "{printed}");
    (printed, result)
}

#[test]
fn closes_overtake_old_answers_and_no_money_goes_back_twice() {
    let (printed, result) = played(&["channel-stragglers", "--rate", "800"]);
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
#[ignore = "needs Python: .ci/run tests"]
fn a_site_with_a_damaged_log_is_replaced_under_load_and_all_books_add_up() {
    let dir = tempfile::tempdir().unwrap();
    let kept = dir.path().to_str().unwrap();
    let (printed, result) =
        played(&["damaged-middle", "--rate=600", NATIVE_ONLY, "--duration", "3", "--dir", kept]);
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
    // The audit misses the lines of a file that is gone.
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
#[ignore = "slow: .ci/run tests"]
fn what_was_done_before_a_drill_is_stopped_is_audited() {
    let _turn = TURN.lock();
    let deployment = Deployment::init(5);
    let json = deployment.file("drill.json");
    let args = ["drill", "kill-site", "--rate=600", "--duration", "3", "--repeat", "20"];
    let mut args = [&args[..], &[NATIVE_ONLY, "--json", json.to_str().unwrap()]].concat();
    let ports = format!("--port-base={}", deployment.port_base());
    args.extend([&ports, "--waive-timing"]);
    let mut drill = deployment.start_loadgen("drill.out", &args);
    drill.says("; payments ");
    drill.says("audited later");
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
    let told = format!("audited     {repetitions} of {repetitions} repetitions");
    assert!(printed.contains(&told), "{printed}");
}

/// The targets whose text begins like this.
fn targets<'a>(result: &'a Value, begins: &'a str) -> Vec<&'a Value> {
    let targets = result["targets"].as_array().unwrap().iter();
    targets.filter(|one| one["target"].as_str().unwrap().starts_with(begins)).collect()
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn faults_of_a_plan_wait_for_their_place_and_leave_each_other_alone() {
    let dir = tempfile::tempdir().unwrap();
    let (plan, json) = (dir.path().join("plan.toml"), dir.path().join("plan.json"));
    let fault = |at: f64, what: &str| format!("[[faults]]\nat = {at}\nhold = 1\nwhat = {what}\n");
    let faults = [
        fault(2.0, "\"kill\"\nsite = 1"),
        fault(3.0, "\"pause\"\nsite = 1"),
        fault(2.0, "\"isolate\"\nsite = 2"),
        fault(3.0, "\"one-way\"\nsite = 3"),
    ];
    let text = format!("rate = 300\n[[phases]]\nseconds = 8\n{}", faults.concat());
    std::fs::write(&plan, text).unwrap();
    let output = drill(&["--plan", plan.to_str().unwrap(), "--json", json.to_str().unwrap()]);
    let printed = tests::text(&output);
    assert!(matches!(output.status.code(), Some(0 | 1)), "{printed}");
    let result: Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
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

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_load_too_thin_for_its_targets_proves_nothing() {
    let (code, printed, result) =
        told(&["kill-site", "--rate", "100", NATIVE_ONLY, "--duration", "3"]);
    let [p50, ..] = &targets(&result, "unavailable")[..] else { panic!("{printed}") };
    let measured = p50["measured"].as_str().unwrap_or_default();
    assert!(measured.starts_with("no data: only one request every"), "{printed}");
    assert_eq!(p50["met"], false, "{printed}");
    assert!(matches!(code, Some(1 | 5)), "{printed}");
    assert!(
        printed.contains("ms): raise --rate") && !printed.contains("MISSED unavailable p50"),
        "{printed}"
    );
    let spacing = &result["repetitions"][0]["unavailability_ms"][0]["spacing_ms"];
    assert!(spacing.as_f64().unwrap() > 50.0, "{printed}");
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
    let (code, printed, result) = told(&["--plan", plan.to_str().unwrap(), "--waive-timing"]);
    assert_eq!(code, Some(1), "{printed}");
    let verdict = printed.rsplit_once("\naudit ").unwrap().1;
    for part in ["offered", "MISSED could not pay"] {
        assert!(verdict.contains(part), "{part}: {printed}");
    }
    let sales = |name| result["repetitions"][0]["sales"][name].as_u64().unwrap();
    assert!(sales("completed") > 0 && sales("declined") > 0, "{printed}");
}

#[test]
fn mistakes_are_told_before_anything_starts() {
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
fn the_list_explains_every_drill() {
    let output = without_load(&["list"]);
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
