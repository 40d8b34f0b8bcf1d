//! The load generator under bad input and failures: stopped in any phase, killed, on a full disk,
//! and against a stalled server.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tests::{Deployment, Process, wait_until};

/// Longer than any pause of a busy machine.
pub const WITHIN: Duration = Duration::from_secs(120);
/// The exit code of an invalid run.
const INVALID: i32 = 5;
const ENVIRONMENT: i32 = 3;

fn gateway(deployment: &Deployment) -> String {
    deployment.path("gateway.toml")
}

/// Starts a run that writes `run.json`.
pub fn start_run(deployment: &Deployment, more: &[&str]) -> Process {
    let (config, json) = (gateway(deployment), deployment.file("run.json"));
    let mut args = vec!["run", "--config", &config, "--json", json.to_str().unwrap()];
    args.extend(more);
    deployment.start_loadgen("run.out", &args)
}

pub fn result(deployment: &Deployment) -> Value {
    serde_json::from_slice(&std::fs::read(deployment.file("run.json")).unwrap()).unwrap()
}

/// Returns the one line in which the generator says why it ended.
fn exit_reason(process: &Process) -> String {
    let printed = process.printed();
    let lines: Vec<&str> = printed.lines().filter(|line| line.starts_with("loadgen: ")).collect();
    assert_eq!(lines.len(), 1, "{printed}");
    assert!(!printed.contains("panicked"), "{printed}");
    lines[0].to_owned()
}

/// A run that is stopped long before its end, and writes everything that it can.
fn long_run(deployment: &Deployment) -> String {
    for name in ["run.json", "run.html"] {
        drop(std::fs::remove_file(deployment.file(name)));
    }
    drop(std::fs::remove_dir_all(deployment.file("acks")));
    let file = |name: &str| deployment.path(name);
    format!(
        "exec {} run --config {} --rate 1000 --duration 600 --warmup 0 --json {} --report {} --acks {}",
        tests::binaries().join("loadgen").display(),
        gateway(deployment),
        file("run.json"),
        file("run.html"),
        file("acks"),
    )
}

/// Reads until `what` appears, then closes the pipe.
fn read_until(mut output: impl Read, what: &str) {
    let (mut text, mut part) = (String::new(), [0; 1024]);
    while !text.contains(what) {
        let read = output.read(&mut part).unwrap();
        assert!(read > 0, "{text}");
        text.push_str(&String::from_utf8_lossy(&part[..read]));
    }
}

fn wrote_everything(deployment: &Deployment) {
    assert_eq!(result(deployment)["interrupted"], true);
    let page = deployment.read("run.html");
    assert!(page.trim_end().ends_with("</html>"));
    let acks = std::fs::read_dir(deployment.file("acks")).unwrap();
    assert!(acks.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>() > 10_000);
}

#[test]
fn figures_of_a_development_build_come_with_a_warning() {
    let deployment = Deployment::init(5);
    let _null = deployment.null(1_000);
    let load = ["--rate", "10", "--duration", "1", "--warmup", "0"];
    let output =
        deployment.loadgen(&[&["run", "--config", &gateway(&deployment)], &load[..]].concat());
    let text = tests::text(&output);
    assert_eq!(text.contains("this is a development build"), cfg!(debug_assertions), "{text}");
}

#[test]
fn a_run_whose_output_is_closed_ends_cleanly() {
    let deployment = Deployment::init(5);
    let _null = deployment.null(1_000);
    let mut run = Command::new("sh");
    run.args(["-c", &long_run(&deployment)]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut run = run.spawn().unwrap();
    read_until(run.stdout.take().unwrap(), "1 s  sent");
    let output = run.wait_with_output().unwrap();
    let text = tests::text(&output);
    assert_eq!(output.status.code(), Some(ENVIRONMENT), "{text}");
    assert!(text.starts_with("loadgen: cannot print to stdout: Broken pipe"), "{text}");
    assert_eq!(text.lines().count(), 1, "{text}");
    wrote_everything(&deployment);
}

/// Restores the default action for SIGHUP, which a program under `nohup` would inherit as ignored.
fn with_default_sighup(program: &str) -> Command {
    let mut command = Command::new("env");
    command.args(["--default-signal=HUP", program]);
    command
}

#[test]
fn a_run_whose_terminal_closes_ends_cleanly_unless_it_ignores_sighup() {
    let deployment = Deployment::init(5);
    let _null = deployment.null(1_000);
    let pid = deployment.file("pid");
    let run = format!("echo $$ >{}; {}", pid.display(), long_run(&deployment));
    let mut terminal = with_default_sighup("script");
    terminal.args(["--quiet", "--return", "--command", &run, "/dev/null"]).env("TERM", "xterm");
    let mut terminal = terminal.stdout(Stdio::piped()).spawn().unwrap();
    read_until(terminal.stdout.as_mut().unwrap(), "of 600 s");
    terminal.kill().unwrap();
    terminal.wait().unwrap();
    let pid = std::fs::read_to_string(pid).unwrap();
    // An exited process may remain a zombie until its parent reaps it.
    let status = Path::new("/proc").join(pid.trim()).join("status");
    let runs = || std::fs::read_to_string(&status).is_ok_and(|text| !text.contains("State:\tZ"));
    wait_until("it ends", || !runs());
    wrote_everything(&deployment);

    // Three hang-ups count as one.
    let mut shell = with_default_sighup("sh");
    shell.args(["-c", &long_run(&deployment)]);
    let mut run = Process::start("loadgen", shell, &deployment.file("run.out"));
    run.wait_log("1 s  sent");
    (0..3).for_each(|_| run.signal("HUP"));
    run.exits(INVALID);
    assert_eq!(result(&deployment)["interrupted"], true);

    drop(std::fs::remove_file(deployment.file("run.out")));
    let mut ignoring = Command::new("sh");
    let run = long_run(&deployment).replace("--duration 600", "--duration 3");
    ignoring.args(["-c", &format!("trap '' HUP; {run}")]);
    let output = File::create(deployment.file("run.out")).unwrap();
    let mut run = Process::spawn_to("loadgen", ignoring, output.into(), Stdio::null());
    let printed = || deployment.read("run.out");
    wait_until("it has sent", || printed().contains("1 s  sent"));
    run.signal("HUP");
    // On a busy machine the generator may be the bottleneck.
    assert!(matches!(run.wait(WITHIN).code(), Some(0 | INVALID)), "{}", printed());
    assert_eq!(result(&deployment)["interrupted"], false);
}

#[test]
fn a_stopped_run_reports_what_was_done_so_far() {
    let deployment = Deployment::init(5);
    let mut run = start_run(&deployment, &["--rate", "10"]);
    run.wait_log("requests/s");
    // The run handles signals before it prints this line. No site responds.
    run.signal("INT");
    assert_eq!(run.wait(WITHIN).code(), Some(INVALID));
    assert!(exit_reason(&run).contains("stopped during start-up"), "{}", exit_reason(&run));

    let _null = deployment.null(1_000);
    for (phase, warmup) in [("load", "0"), ("warm-up", "500")] {
        drop(std::fs::remove_file(deployment.file("run.out")));
        let args = ["--rate", "1000", "--duration", "600", "--warmup", warmup];
        let mut run = start_run(&deployment, &args);
        run.wait_log("1 s  sent");
        run.signal("INT");
        assert_eq!(run.wait(WITHIN).code(), Some(INVALID), "{phase}");
        assert!(exit_reason(&run).contains("stopped after"), "{phase}: {}", exit_reason(&run));
        let result = result(&deployment);
        assert_eq!(result["interrupted"], true, "{phase}");
        if phase == "load" {
            // Rates are computed over the actual duration, not the planned one.
            let seconds = result["duration_s"].as_f64().unwrap();
            let sent = result["sent"].as_f64().unwrap();
            let offered = result["offered_rate"].as_f64().unwrap();
            assert!(seconds < 600.0 && sent > 0.0, "{seconds} {sent}");
            assert!((offered - sent / seconds).abs() < 1.0, "{offered} {sent} {seconds}");
        } else {
            assert_eq!((&result["sent"], &result["ok"]), (&0.into(), &0.into()), "{phase}");
        }
    }
}

#[test]
fn a_signal_before_the_first_connection_is_not_forgotten() {
    let deployment = Deployment::init(5);
    // The configuration is a FIFO. When the run opens it, it already handles signals and has not
    // begun to connect.
    let config = deployment.file("gateway.toml");
    let text = std::fs::read(&config).unwrap();
    std::fs::remove_file(&config).unwrap();
    assert!(Command::new("mkfifo").arg(&config).status().unwrap().success());
    let mut run = start_run(&deployment, &["--rate", "10"]);
    let mut file = None;
    wait_until("it reads", || {
        let open = File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&config);
        file = open.ok();
        file.is_some()
    });
    run.signal("INT");
    let status = format!("/proc/{}/status", run.id());
    wait_until("the signal is delivered", || {
        std::fs::read_to_string(&status).unwrap().contains("ShdPnd:\t0000000000000000")
    });
    file.unwrap().write_all(&text).unwrap();
    run.exits(INVALID);
    assert!(exit_reason(&run).contains("stopped during start-up"), "{}", exit_reason(&run));
}

#[test]
fn a_second_signal_ends_the_wait_for_responses() {
    let deployment = Deployment::init(5);
    let null = deployment.null(1_000);
    let args = ["--rate", "500", "--duration", "600", "--warmup", "0", "--deadline", "500"];
    let mut run = start_run(&deployment, &args);
    run.wait_log("1 s  sent");
    null.signal("STOP");
    let before = run.printed().lines().count();
    wait_until("responses are missing", || run.printed().lines().count() > before + 1);
    run.signal("INT");
    let before = run.printed().lines().count();
    wait_until("it reports two more seconds", || {
        assert!(run.is_running(), "it does not wait for its responses:\n{}", run.printed());
        run.printed().lines().count() > before + 1
    });
    run.signal("INT");
    assert_eq!(run.wait(WITHIN).code(), Some(INVALID));
    let result = result(&deployment);
    let number = |name: &str| result[name].as_u64().unwrap();
    assert!(number("unanswered") > 0, "{result}");
    assert_eq!(number("sent"), number("acked") + number("unanswered"));
    null.signal("CONT");
}

/// A run during which the server stalls for a second. If a watcher thread saw the machine stall
/// too, the generator was late and has no result, so the run is repeated.
fn stalled(deployment: &Deployment, window: u32, args: &[&str]) -> (Process, i32) {
    for _ in 0..10 {
        drop(std::fs::remove_file(deployment.file("run.out")));
        let null = deployment.null(window);
        let mut run = start_run(deployment, args);
        run.wait_log("1 s  sent");
        null.signal("STOP");
        std::thread::sleep(Duration::from_secs(1));
        null.signal("CONT");
        let code = run.wait(WITHIN).code().unwrap();
        if code != INVALID {
            return (run, code);
        }
        assert!(run.printed().contains("the generator was the bottleneck"), "{}", run.printed());
        let stalls = &result(deployment)["host"]["stalls"];
        assert!(stalls["over_5ms"].as_u64().unwrap() > 0, "by itself: {}", run.printed());
    }
    panic!("the generator was late ten times");
}

#[test]
fn one_second_of_stall_shows_in_planned_latency_and_hides_in_raw() {
    let deployment = Deployment::init(5);
    // Few requests in flight: all others wait behind the stall, in the generator. They are under
    // a thousandth of the run, and carry its rate even with a busy host's round trip of 10 ms.
    let args = ["--rate", "400", "--duration", "15", "--warmup", "0", "--connections", "1"];
    let (run, code) = stalled(&deployment, 5, &args);
    assert_eq!(code, 0, "{}", run.printed());
    let result = result(&deployment);
    assert_eq!((&result["ok"], &result["not_sent"]), (&6_000.into(), &0.into()));
    let p999 = |name: &str| result[name]["p999"].as_u64().unwrap();
    let (planned, raw) = (p999("latency_us"), p999("latency_raw_us"));
    assert!(planned >= 900_000, "p99.9 {planned} us from the planned time hides the stall");
    assert!(raw < planned / 2, "raw p99.9 {raw} us");
    // The generator was in time, so the result is valid.
    assert_eq!(result["generator"]["valid"], true, "{}", result["generator"]);
    assert!(result["lateness_us"]["p999"].as_u64().unwrap() >= 900_000);
    assert!(result["pace"].as_str().unwrap().starts_with("ticks of"));
}

#[test]
fn shed_requests_do_not_meet_a_goal() {
    let deployment = Deployment::init(5);
    // Requests that are not shed get a response at once. A second of stall sheds an eighth.
    let load = ["--rate", "200", "--duration", "6", "--warmup", "0", "--in-flight", "40"];
    let goals = ["--goal", "p50=100s", "--goal", "p99=100s", "--deadline", "60"];
    let (run, code) = stalled(&deployment, 1_000, &[&load[..], &goals].concat());
    assert_eq!(code, 1, "{}", run.printed());
    assert!(exit_reason(&run).contains("goals missed: p99=100s"), "{}", exit_reason(&run));
    let result = result(&deployment);
    let number = |name: &str| result[name].as_u64().unwrap();
    assert!(number("not_sent") > 60, "{result}");
    assert_eq!(number("sent") + number("not_sent"), 1_200);
    assert!(result["latency_us"]["p99"].is_null() && result["latency_us"]["p50"].is_u64());
    assert_eq!(result["latency_us"]["count"], 1_200);
    // Every admitted request got a response.
    assert!(result["latency_admitted_us"]["max"].is_u64());
    assert_eq!(result["latency_admitted_us"]["count"].as_u64(), Some(number("sent")));
}

#[test]
fn the_generator_reports_that_it_was_the_bottleneck() {
    let deployment = Deployment::init(5);
    let _null = deployment.null(60_000);
    let args = ["--rate", "500", "--duration", "4", "--warmup", "0"];
    let mut run = start_run(&deployment, &args);
    run.wait_log("1 s  sent");
    // The generator itself stalls.
    run.signal("STOP");
    std::thread::sleep(Duration::from_secs(1));
    run.signal("CONT");
    run.exits(INVALID);
    let reason = exit_reason(&run);
    assert!(reason.contains("the generator was the bottleneck"), "{reason}");
    for evidence in ["late without backpressure", "own p99 is", "CPU seconds", "stalls"] {
        assert!(reason.contains(evidence), "{evidence}: {reason}");
    }
    let result = result(&deployment);
    assert_eq!(result["generator"]["valid"], false);
    assert!(result["generator"]["own_lateness_us"]["p99"].as_u64().unwrap() > 500_000);
}

#[test]
fn a_seed_gives_the_same_plan_for_any_number_of_workers() {
    let deployment = Deployment::init(20);
    let _null = deployment.null(60_000);
    let results = [1, 3].map(|workers: u32| {
        drop(std::fs::remove_file(deployment.file("run.out")));
        let (workers, acks) = (workers.to_string(), deployment.file(&format!("acks-{workers}")));
        let args = ["--rate", "2000", "--duration", "2", "--warmup", "0", "--run-id", "77"];
        let load = ["--seed", "5", "--duplicates", "3%", "--mix", "pay=60,query=30,refund=10"];
        let more = ["--deadline", "60", "--workers", &workers, "--acks", acks.to_str().unwrap()];
        let mut run = start_run(&deployment, &[&args[..], &load, &more].concat());
        let status = run.wait(WITHIN).code();
        // A busy machine may be too slow for figures; the plan is the same.
        assert!(matches!(status, Some(0 | INVALID)), "{}", run.printed());
        let logs = std::fs::read_dir(acks).unwrap().count().to_string();
        assert_eq!(logs, workers, "each worker has its own log");
        result(&deployment)
    });
    let [one, three] = &results;
    let pays = |result: &Value| result["operations"]["pay"]["sent"].as_u64().unwrap();
    assert_eq!(pays(one), pays(three));
    for result in [one, three] {
        let number = |name: &str| result[name].as_u64().unwrap();
        assert_eq!(number("sent") + number("skipped"), 4_000, "{result}");
        assert_eq!(number("acked"), number("sent"));
        assert_eq!(result["latency_us"]["count"].as_u64(), Some(number("ok")));
        let planned = result["timeline"]["planned"].as_array().unwrap();
        assert_eq!(planned.iter().map(|count| count.as_u64().unwrap()).sum::<u64>(), 4_000);
    }
}

/// A deployment that `loadgen soak` starts in `dir`.
fn start_soak(deployment: &Deployment, dir: &Path) -> Process {
    let args = ["soak", "--kills", "1000", "--rate", "300", "--dir", dir.to_str().unwrap()];
    let process = deployment.start_loadgen("soak.out", &args);
    process.wait_log("violations 0");
    process
}

/// The processes that `parent` started and that run.
fn children(parent: u32) -> Vec<u32> {
    let fields = |pid: u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let mut fields = stat.rsplit_once(") ")?.1.split(' ').map(str::to_owned);
        Some((fields.next()?, fields.next()?))
    };
    let pids = std::fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok());
    pids.filter(|pid| {
        fields(*pid).is_some_and(|(state, of)| state != "Z" && of == parent.to_string())
    })
    .collect()
}

fn is_running(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, fields)| !fields.starts_with('Z'))
}

#[test]
fn no_child_outlives_the_generator() {
    let deployment = Deployment::init(5);
    for signal in ["INT", "KILL"] {
        let folder = tempfile::tempdir().unwrap();
        drop(std::fs::remove_file(deployment.file("soak.out")));
        let mut soak = start_soak(&deployment, folder.path());
        let mut born = Vec::new();
        wait_until("switch and channel run", || {
            born = children(soak.id());
            born.len() >= 2
        });
        soak.signal(signal);
        let ended = soak.wait(WITHIN);
        wait_until("the children end", || !born.iter().any(|pid| is_running(*pid)));
        if signal == "INT" {
            assert_eq!(ended.code(), Some(INVALID), "{}", soak.printed());
            assert!(exit_reason(&soak).contains("stopped"), "{}", exit_reason(&soak));
        }
    }
}

#[test]
fn a_demo_that_is_stopped_under_load_is_audited_and_summed_up() {
    let deployment = Deployment::init(5);
    let (json, page) = (deployment.file("run.json"), deployment.file("run.html"));
    for sites in ["1", "3"] {
        for file in ["run.out", "run.json", "run.html"] {
            drop(std::fs::remove_file(deployment.file(file)));
        }
        let args = ["demo", "--sites", sites, "--seconds", "30", "--rate", "500"];
        let files = ["--json", json.to_str().unwrap(), "--report", page.to_str().unwrap()];
        let mut demo = deployment.start_loadgen("run.out", &[&args[..], &files].concat());
        demo.wait_log("2 s  sent");
        demo.signal("INT");
        demo.exits(INVALID);
        assert!(exit_reason(&demo).contains("stopped"), "{}", exit_reason(&demo));
        let result = result(&deployment);
        assert_eq!(result["interrupted"], true, "{sites}");
        assert_eq!(result["audit"]["violation_count"], 0, "{sites}: {}", demo.printed());
        let payments = result["audit"]["checked"]["payments"].as_u64();
        assert!(payments.unwrap() > 100, "{sites}: {}", demo.printed());
        assert!(page.exists() && demo.printed().contains(": clean"), "{}", demo.printed());
    }
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_soak_whose_switch_does_not_come_back_audits_what_was_done() {
    let deployment = Deployment::init(5);
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("soak");
    let mut soak = start_soak(&deployment, &dir);
    let config = dir.join("site-1.toml");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, text + "\nno such line").unwrap();
    soak.exits(ENVIRONMENT);
    assert!(exit_reason(&soak).contains("has exited"), "{}", exit_reason(&soak));
    let printed = soak.printed();
    assert!(printed.contains("aborted: auditing the work done so far"), "{printed}");
    let audit = printed.lines().rfind(|line| line.starts_with("audit "));
    assert!(audit.is_some_and(|line| line.ends_with(": clean")), "{printed}");
}

#[test]
fn a_scenario_that_fits_no_disk_is_rejected_in_one_line() {
    let deployment = Deployment::init(5);
    let dir = deployment.file("story");
    for (story, more) in [
        (
            "drill",
            &["steady", "--rate", "400000", "--minutes", "1440", "--mix", "pay=1,query=0,refund=0"]
                [..],
        ),
        ("soak", &["--rate", "1000000", "--kills", "10000", "--sites", "5"]),
    ] {
        let args = [&[story][..], more, &["--dir", dir.to_str().unwrap()]].concat();
        let output = deployment.loadgen(&args);
        let printed = tests::text(&output);
        assert_eq!(output.status.code(), Some(ENVIRONMENT), "{printed}");
        assert!(printed.starts_with("loadgen: not enough space in "), "{printed}");
        assert_eq!((printed.trim().lines().count(), dir.exists()), (1, false), "{printed}");
    }
}

#[test]
fn a_write_failure_is_reported_with_the_runs_results() {
    let deployment = Deployment::init(5);
    let _null = deployment.null(1_000);
    let (config, acks) = (gateway(&deployment), deployment.file("acks"));
    let loadgen = tests::binaries().join("loadgen");
    // No file may grow above 100 KiB: some 2,000 acknowledgements.
    let script = "trap '' XFSZ; ulimit -f 200; exec \"$@\"";
    let output = Command::new("sh")
        .args(["-c", script, "sh"])
        .arg(&loadgen)
        .args(["run", "--config", &config, "--rate", "5000", "--duration", "60", "--warmup", "0"])
        .args(["--acks", acks.to_str().unwrap()])
        .args(["--json", deployment.file("run.json").to_str().unwrap()])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(ENVIRONMENT), "{}", tests::text(&output));
    let text = tests::text(&output);
    assert!(text.contains("run-") && text.contains("File too large"), "{text}");
    let result = result(&deployment);
    assert!(result["ok"].as_u64().unwrap() > 1_000, "{result}");
    assert_eq!(result["interrupted"], true);

    let short = ["run", "--config", &config, "--rate", "100", "--duration", "0.3", "--warmup", "0"];
    for (option, place) in
        [("--json", "/dev/full"), ("--report", "/dev/full"), ("--hlog", "/dev/full")]
    {
        let output = deployment.loadgen(&[&short[..], &[option, place]].concat());
        assert_eq!(output.status.code(), Some(ENVIRONMENT), "{option}");
        let text = tests::text(&output);
        assert!(text.contains("sales/s completed") && text.contains("No space left"), "{text}");
    }
    let output = deployment.loadgen(&[&short[..], &["--json", "/nowhere/run.json"]].concat());
    assert_eq!(output.status.code(), Some(ENVIRONMENT));
    assert!(!tests::text(&output).contains("requests/s"), "rejected before any load");

    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let mut command = Command::new(&loadgen);
    let output = command.args(short).stdin(Stdio::null()).stdout(full).output().unwrap();
    assert_eq!(output.status.code(), Some(ENVIRONMENT));
    let text = tests::text(&output);
    assert!(
        text.starts_with("loadgen: cannot print to stdout") && text.lines().count() == 1,
        "{text}"
    );
}

#[test]
fn impossible_numbers_and_taken_ports_are_rejected_in_one_line() {
    let (deployment, foreign) = (Deployment::init(5), Deployment::init(5));
    let config = gateway(&deployment);
    for bad in [
        &["--rate=0"][..],
        &["--rate=-1"],
        &["--rate=nan"],
        &["--rate=1e99"],
        &["--rate=5", "--duration=0"],
        &["--rate=5", "--duration=inf"],
        &["--rate=5", "--warmup=-1"],
        &["--rate=5", "--deadline=nan"],
        &["--rate=5", "--zipf=nan"],
        &["--rate=5", "--streams=0"],
    ] {
        let output = deployment.loadgen(&[&["run", "--config", &config], bad].concat());
        assert_eq!(output.status.code(), Some(2), "{bad:?}");
        assert_eq!(tests::text(&output).lines().count(), 1, "{bad:?}: {}", tests::text(&output));
    }
    let _null = deployment.null(1_000);
    let site = deployment.site_file(1);
    let output = deployment.loadgen(&["null", "--config", site.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(ENVIRONMENT));
    assert!(tests::text(&output).contains("is it in use?"), "{}", tests::text(&output));

    // The certificates of another cluster.
    let text = std::fs::read_to_string(&config).unwrap();
    let theirs = text.replace("certs/", &format!("{}/", foreign.file("certs").display()));
    assert_ne!(text, theirs);
    std::fs::write(&config, theirs).unwrap();
    let output = deployment.loadgen(&["run", "--config", &config, "--rate", "5"]);
    assert_eq!(output.status.code(), Some(ENVIRONMENT));
    let text = tests::text(&output);
    assert!(text.contains("certificate") && text.contains("belong to this cluster?"), "{text}");
}
