//! loadgen's HTML report in a real browser, and its live view on a pseudo terminal.

use crate::browser::Browser;
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Output};
use tests::caller::with;
use tests::{Deployment, browser};

/// Markup that must be shown as plain text everywhere.
const HOSTILE: &str = "</title></svg><script>document.title='taken'</script><img src=x>";

/// Loads a page. Returns its content without the scripts, and its console messages.
pub(crate) fn load(browser: &str, dir: &Path, page: &Path) -> (String, Vec<String>) {
    let output = Command::new(browser)
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"])
        .args(["--no-first-run", "--disable-background-networking", "--disable-component-update"])
        // The browser's own requests stay on this machine too.
        .arg("--host-resolver-rules=MAP * ~NOTFOUND")
        .arg(format!("--user-data-dir={}", dir.join("profile").display()))
        .args(["--enable-logging=stderr", "--dump-dom"])
        .arg(format!("file://{}", page.display()))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", tests::text(&output));
    let errors = String::from_utf8_lossy(&output.stderr);
    // The browser's own pages write there, too.
    let is_ours = |line: &&str| line.contains(":CONSOLE") && !line.contains("chrome://");
    let console = errors.lines().filter(is_ours).map(str::to_owned);
    let document = String::from_utf8_lossy(&output.stdout);
    let shown = document.split("<body>").nth(1).and_then(|body| body.split("<script").next());
    (shown.unwrap_or_default().to_owned(), console.collect())
}

fn report(args: &[&str]) -> Output {
    Command::new(tests::binaries().join("loadgen")).arg("report").args(args).output().unwrap()
}

/// Eighty intervals; in the thirtieth a site is killed.
fn timeline() -> Value {
    let hit = |at: usize| (30..34).contains(&at);
    let column = |value: &dyn Fn(usize) -> f64| (0..80).map(value).collect::<Vec<f64>>();
    let site = |site: usize| {
        column(&|at| match (30..60).contains(&at) {
            true if site == 2 => 0.0,
            true => 50.0,
            false => 33.0,
        })
    };
    json!({
        "interval_ms": 100,
        "planned": column(&|_| 100.0), "sent": column(&|_| 100.0),
        "ok": column(&|at| if hit(at) { 66.0 } else { 100.0 }),
        "by_site": {"1": site(1), "2": site(2), "3": site(3)},
        "failed": {"NO_LEADER": column(&|at| if hit(at) { 2.0 } else { 0.0 }), HOSTILE: column(&|_| 1.0)},
        "p50_us": column(&|_| 1_600.0), "p90_us": column(&|at| if hit(at) { 90_000.0 } else { 3_000.0 }),
        "p99_us": column(&|at| if hit(at) { 140_000.0 } else { 9_000.0 }),
        "max_us": column(&|at| if hit(at) { 150_000.0 } else { 12_000.0 }),
        "never": column(&|_| 0.0), "in_flight": column(&|_| 5.0), "waiting": column(&|_| 0.0),
        "late_p99_us": column(&|_| 130.0), "late_max_us": column(&|_| 260.0),
    })
}

fn drill() -> Value {
    json!({
        "drill": "kill-site", "about": "a site is killed and restarted", "version": "0.1.0",
        "command": format!("loadgen drill {HOSTILE}"), "sites": 3, "load_rate": 1_000.0, "passed": true,
        "machine": {"cpu": HOSTILE, "cores": 2, "kernel": "6.1.0", "system": "Linux"},
        "unavailability": {"p50": 91.0, "p99": 120.0, "max": 120.0, "count": 4},
        "errors_by_code": {"NO_LEADER": 8},
        "latency_us": {"before": {"p50": 1_600, "count": 9}, "during": {"p99": 140_000, "count": 9}, "after": {}},
        "distribution": {"before": [[0.0, 900], [0.5, 1_600], [0.99, 9_000]], "during": [[0.5, 1_700], [0.99, null]]},
        "audit": {"checked": {"payments": 6_400}, "violation_count": 0},
        "targets": [{"target": "unavailable p50 <= 100 ms", "met": true, "measured": "91.0 ms"}],
        "repetitions": [{
            "victims": [2], "leaders_before": [1, 2, 3, 2], "timeline": timeline(),
            "by_state": {"PAID": 6_393, "FAILED": 7},
            "unavailability_ms": [{"shard": 1, "ms": 91.0}, {"shard": 3, "ms": 120.0}],
            "marks": [{"at_ms": 3_000, "until_ms": 5_200, "text": HOSTILE}],
            "windows": [{"shard": 1, "from_ms": 3_001.0, "until_ms": 3_092.0},
                        {"shard": 3, "from_ms": 3_002.0, "until_ms": 3_122.0}],
        }],
    })
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn a_page_renders_fully_without_errors_or_requests() {
    let browser = browser();
    let dir = tempfile::tempdir().unwrap();
    let (json, page) = (dir.path().join("drill.json"), dir.path().join("drill.html"));
    std::fs::write(&json, drill().to_string()).unwrap();
    let made = report(&[json.to_str().unwrap(), "--out", page.to_str().unwrap()]);
    assert!(made.status.success(), "{}", tests::text(&made));

    let html = std::fs::read_to_string(&page).unwrap();
    assert!(html.contains("Leon Sorokin"), "uPlot's terms go with it");
    let (document, console) = load(browser, dir.path(), &page);
    assert_eq!(console, Vec::<String>::new(), "a page has nothing to say to the console");
    assert!(document.contains("<h1>Drill: kill-site</h1>"), "{document}");
    assert_eq!(document.matches("<canvas").count(), 9, "{document}");
    for part in ["Throughput", "Responses by site", "Failover in detail", "site 3", "all 1 met"] {
        assert!(document.contains(part), "{part}");
    }
    assert!(!document.contains("<img"), "a text of the result became an element");

    // As a control, an external image must show in the console, and an added script must not run.
    let tampered = dir.path().join("asking.html");
    let more = "<img src=\"http://127.0.0.1:9/x.png\"><script>console.log('taken')</script></body>";
    std::fs::write(&tampered, html.replace("</body>", more)).unwrap();
    let (_, console) = load(browser, dir.path(), &tampered);
    assert!(console.iter().any(|line| line.contains("127.0.0.1:9")), "{console:?}");
    assert!(console.iter().all(|line| !line.contains("\"taken\"")), "{console:?}");
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn a_phone_shows_every_table_in_full() {
    let dir = tempfile::tempdir().unwrap();
    let (json, page) = (dir.path().join("run.json"), dir.path().join("run.html"));
    std::fs::write(&json, run().to_string()).unwrap();
    tests::done(&report(&[json.to_str().unwrap(), "--out", page.to_str().unwrap()]));
    let mut browser = Browser::open(browser(), dir.path(), &format!("file://{}", page.display()));
    browser.resize(390);
    tests::wait_until("the page is drawn", || browser.text("main").contains("all, raw"));
    let cut = "[...document.querySelectorAll('html, .table')].filter((box) => \
               box.scrollWidth > Math.min(box.clientWidth, 390)).map((box) => box.innerText)";
    assert_eq!(browser.value(cut), json!([]));
}

/// The text of the page for each of these, with a `|` for tags. One browser shows them all, with
/// a script of this test.
fn pages(browser: &str, results: &[&Value]) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let (json, page) = (dir.path().join("drill.json"), dir.path().join("pages.html"));
    std::fs::write(&json, drill().to_string()).unwrap();
    let made = report(&[json.to_str().unwrap(), "--out", page.to_str().unwrap()]);
    assert!(made.status.success(), "{}", tests::text(&made));
    let script = format!(
        "<script>for (const told of {}) {{ show(told); const main = document.querySelector('main'); \
         const copy = document.createElement('article'); copy.append(...main.childNodes); \
         main.before(copy); }}</script></body>",
        json!(results).to_string().replace('<', "\\u003c")
    );
    // The page's own policy lets no other script run.
    let html = std::fs::read_to_string(&page).unwrap().replace("http-equiv", "data-without");
    std::fs::write(&page, html.replace("</body>", &script)).unwrap();
    let (document, console) = load(browser, dir.path(), &page);
    assert_eq!(console, Vec::<String>::new());
    let plain = |page: &str| {
        let texts = page.split('<').map(|tag| tag.split_once('>').map_or(tag, |(_, text)| text));
        texts.filter(|text| !text.is_empty()).collect::<Vec<_>>().join("|")
    };
    document.split("<article>").skip(1).map(plain).collect()
}

fn run() -> Value {
    let latency = json!({"p50": 900, "p90": 1_000, "p99": 4_000, "p999": 5_000, "max": 6_000, "count": 1_000});
    json!({
        "offered_rate": 1_000.0, "achieved_rate": 1_000.0, "sent": 1_000, "ok": 1_000,
        "latency_us": latency, "latency_raw_us": latency, "generator": {"valid": true},
        "goals": [{"goal": "p99=10ms", "met": true, "measured": "4.000 ms"}],
        "audit": {"checked": {"payments": 800}, "violation_count": 0},
    })
}

fn run_behind() -> Value {
    let sustained = json!({
        "verdict": false, "reason": "books fell behind", "memory_peak_bytes": 1_200_000_000,
        "backlogs": [{"name": "books", "state": "behind", "site": 2, "unit": "s", "peak": 40, "last": 39}],
    });
    with(run(), json!({"sustained": sustained}))
}

fn search(rate: Option<f64>, ended: &str) -> Value {
    let step = |rate: f64, kept: bool, confirmation: bool, achieved: f64| {
        json!({
            "rate": rate, "kept": kept, "confirmation": confirmation, "reason": if kept { "" } else { "goal" },
            "report": {"offered_rate": rate, "achieved_rate": achieved,
                       "latency_us": {"p50": 900, "p99": rate, "count": 10}},
        })
    };
    let (at, kept) = (rate.unwrap_or(5_000.0), rate.is_some());
    let steps = [
        step(2.0 * at, false, false, at),
        step(at, true, false, at),
        step(at, kept, true, 0.99 * at),
        step(at, kept, true, 0.9 * at),
    ];
    json!({"goals": ["p99=10ms"], "rate": rate, "ended": ended, "steps": steps})
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn pages_show_how_good_results_are() {
    let browser = browser();
    let one = |result: Value| json!({"results": [result]});
    let two = |a: Value, b: Value| json!({"results": [a, b], "files": ["a.json", HOSTILE]});
    let run_with = |fields: Value| two(run(), with(run(), fields));
    let ended =
        json!({"passed": false, "ended": "site 2 has not caught up\nafter 60 s", "audited": 0});
    let (broken, other) = (with(drill(), ended), json!({"drill": "x", "unavailability": null}));
    let rejecting = json!({
        "ok": 500, "refused": 500, "latency_us": {"p50": 900, "count": 1_000},
        "latency_admitted_us": {"p50": 800, "p90": 900, "p99": 7_700, "count": 500},
    });
    let p50 = |us: u32| json!({"latency_us": {"p50": us, "count": 1}});
    let violated = json!({"audit": {"checked": {"payments": 800}, "violation_count": 3}});
    let found = |rate: f64| search(Some(rate), "found");
    let of_two_drills = json!({"results": [drill(), &broken], "summary": true});
    let lossy = |lost: u32| {
        let qr =
            json!({"sent": 300, "in_flight": 9, "lost": lost, "unexpected": 1, "slowest_ms": 340});
        with(drill(), json!({"losses": {"qr": qr, "card": {"lost": 2}}, "reversed_approvals": 2}))
    };
    let unsold = json!({
        "errors": 7, "outcome_latency_us": {"p50": 4_000_000, "count": 9},
        "conclusion": {"passed": false, "headline": "FAILED: x", "lines": ["9 sales offered", "MISSED y"]},
    });
    // Results, and text that their page must contain.
    let cases: [(Value, &[&str]); 22] = [
        (
            one(with(run(), unsold)),
            &[
                "|✗|Verdict|FAILED: x|9 sales offered|MISSED y|✓|",
                "|7 failed|",
                "|Latency p50|4 s|",
            ],
        ),
        (
            one(lossy(5)),
            &["|Failed sales|7|", "|Reversed approvals|2|", "|QR orders|300|9|5|1|340 ms|"],
        ),
        (two(lossy(5), lossy(10)), &["|Failed sales: QR orders|5|10|✗|"]),
        (
            one(run_behind()),
            &["|not sustained|books fell behind|", "|✗| behind|2|40.0 s|", "1,200 MB"],
        ),
        (
            one(with(run(), json!({"by_state": {"PAID": 950, "FAILED": 50}}))),
            &["|all answered|", "; 50 declined|", "|FAILED|50|5 %|"],
        ),
        (one(drill()), &["; 7 declined|", "|FAILED|7|"]),
        (one(json!({"offered_rate": 10.0})), &["|not audited|", "|none set|", "|no data|"]),
        (
            one(with(run(), rejecting.clone())),
            &[
                "|Latency p99|never|7.7 ms for admitted requests|",
                "|all, admitted|",
                "|500 failed|",
            ],
        ),
        (one(broken), &["|aborted|site 2 has not caught up|", "|all 1 met|", "|not complete|"]),
        (of_two_drills, &["|Drills passed|1 of 2|", "|Audits clean|1 of 2|", "|Over time|"]),
        // Requests that were left out are no part of the rate that was found.
        (
            one(found(2e4)),
            &["|18,000 requests/s|2 more runs at 20,000/s confirmed it|", "missed: goal"],
        ),
        (one(search(None, "stopped")), &["|not known|the search was stopped; 4 runs, 5,000/s met"]),
        (one(search(None, "not_found")), &["|none found|"]),
        (
            run_with(rejecting),
            &[
                "|failed share|0 %|50 %|✗| up from zero|",
                "|latency from the planned time, p99|4 ms|never|✗| never|",
                "|admitted requests, p99|4 ms|7.7 ms|✗| × 1.93|",
            ],
        ),
        (run_with(p50(450)), &["planned time, p50|900 µs|450 µs|✓| × 0.50|", "|Comparable|yes|"]),
        (run_with(p50(930)), &["planned time, p50|900 µs|930 µs|–| × 1.03|"]),
        // Values that cannot be compared get no tick.
        (
            run_with(with(p50(450), json!({"interrupted": true}))),
            &["planned time, p50|900 µs|450 µs|–| × 0.50|", "|B was interrupted|"],
        ),
        (run_with(json!({"closed_loop": true})), &["|with care|only B is a closed loop"]),
        (run_with(violated), &["|violations|0|3|✗| up from zero|"]),
        (
            two(drill(), with(drill(), other)),
            &["|they are different drills|", "|unavailable, p50|91 ms|91 ms|–| × 1.00|"],
        ),
        (two(found(2e4), found(1e4)), &["throughput at the highest rate|18,000|9,000|✗| × 0.50|"]),
        (two(found(2e4), search(None, "stopped")), &["|B found no rate: the search was stopped|"]),
    ];
    let input: Vec<&Value> = cases.iter().map(|(input, _)| input).collect();
    let pages = pages(browser, &input);
    assert_eq!(pages.len(), cases.len());
    for (number, page) in pages.iter().enumerate() {
        for part in cases[number].1 {
            assert!(page.contains(part), "case {number} does not say {part}");
        }
        for wrong in ["NaN", "undefined", "Infinity", "[object", "cannot be shown"] {
            assert!(!page.contains(wrong), "case {number} says {wrong}");
        }
    }
}

#[test]
fn a_page_needs_results_that_it_can_read() {
    let dir = tempfile::tempdir().unwrap();
    let (json, out) = (dir.path().join("x.json"), dir.path().join("x.html"));
    let (json, out) = (json.to_str().unwrap(), out.to_str().unwrap());
    for (text, expected) in [("{", "cannot read"), ("{\"steps\": []}", "not the JSON result")] {
        std::fs::write(json, text).unwrap();
        let made = report(&[json, "--out", out]);
        assert_eq!(made.status.code(), Some(2), "{}", tests::text(&made));
        assert!(tests::text(&made).contains(expected), "{}", tests::text(&made));
    }
    std::fs::write(json, drill().to_string()).unwrap();
    let made = report(&[json, "--out", &format!("{out}.png")]);
    assert_eq!(made.status.code(), Some(2), "{}", tests::text(&made));
    assert!(tests::text(&made).contains(".html for a report or .svg"), "{}", tests::text(&made));
    let made = report(&[json, "--out", "/nowhere/x.html"]);
    assert_eq!(made.status.code(), Some(3), "{}", tests::text(&made));
}

#[test]
fn a_load_shows_itself_on_a_terminal_and_in_lines_elsewhere() {
    let (deployment, _channel, _switch) = Deployment::serving(20);
    let run = format!(
        "{} run --config {} --rate 200 --duration 3 --warmup 0",
        tests::binaries().join("loadgen").display(),
        deployment.file("gateway.toml").display()
    );
    let on_terminal = |colours: bool| {
        let mut script = Command::new("script");
        script.args(["--quiet", "--return", "--command", &run, "/dev/null"]);
        script.env("TERM", "xterm").env_remove("NO_COLOR");
        if !colours {
            script.env("NO_COLOR", "1");
        }
        let output = script.output().unwrap();
        // Exit code 5 means that the host was too busy for a measurement.
        assert!(matches!(output.status.code(), Some(0 | 5)), "{}", tests::text(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let shown = on_terminal(true);
    for part in ["\x1b[K", "\x1b[1m", "of 3 s", "from plan", "generator late p99"] {
        assert!(shown.contains(part), "{part:?} in {shown:?}");
    }
    assert!(!shown.contains("\x1b[?"), "it changes no mode of the terminal: {shown:?}");
    let plain = on_terminal(false);
    assert!(plain.contains("\x1b[K") && !plain.contains("\x1b[1m"), "{plain:?}");
    let output = Command::new("sh").args(["-c", &run]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(text.contains("   1 s  sent ") && !text.contains('\x1b'), "{text:?}");
}
