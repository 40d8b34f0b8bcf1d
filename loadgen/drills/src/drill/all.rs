//! `loadgen drill all`: the whole catalogue, unattended.
//!
//! A failed drill does not stop the others. Ctrl-C does, and the summary still covers the drills
//! that ran.

use super::catalogue::{Drill, for_args};
use super::figures::{Report, Row};
use super::{DrillArgs, DrillRun, check_rate, estimate, run_drill, worst_failure};
use crate::space;
use loadgen_common::{Exit, Failure, Stop, Watch};
use loadgen_load::report;
use serde::Serialize;
use std::time::Instant;

/// A drill that this machine cannot run.
#[derive(Serialize)]
struct Skipped {
    drill: String,
    reason: String,
}

/// The summary of all drills, as written to the JSON.
#[derive(Serialize)]
struct Summary {
    version: &'static str,
    sites: u8,
    rate: f64,
    seconds: f64,
    passed: usize,
    /// Whether a signal stopped the run before the end of the catalogue.
    interrupted: bool,
    skipped: Vec<Skipped>,
    drills: Vec<Report>,
}

pub(super) async fn run(args: &DrillArgs, stop: &Stop) -> Result<(), Failure> {
    args.check()?;
    if args.hlog.is_some() {
        return Err(Failure::usage("--hlog needs a single drill, not `all`"));
    }
    check_rate(args)?;
    if args.scenario.dir.is_some() {
        // With `--dir` all files are kept. Otherwise space is checked before each drill.
        space::check(args.scenario.dir.as_deref(), bytes(args)?)?;
    }
    let started = Instant::now();
    // The running drill consumes a signal, but this loop must see it too.
    let watch = Watch::new();
    let mut summary = Summary {
        version: env!("CARGO_PKG_VERSION"),
        sites: args.sites,
        rate: args.full_rate(),
        seconds: 0.0,
        passed: 0,
        interrupted: false,
        skipped: Vec::new(),
        drills: Vec::new(),
    };
    let mut verdicts = Vec::new();
    run_each(args, (stop, watch), &mut summary, &mut verdicts).await;
    summary.interrupted = !watch.is_quiet();
    summary.seconds = started.elapsed().as_secs_f64();
    let written = finish(args, &summary);
    let result = worst_failure(verdict(&summary, verdicts), written);
    let failed = summary.drills.iter().filter(|it| it.verdict().is_err()).map(Report::row);
    let lines = failed.map(|row| format!("{}: {}", row.drill, row.verdict));
    report::Conclusion::new(&result, &Report::sales(&summary.drills), lines).print();
    result
}

/// Estimated bytes that all runnable drills will write.
fn bytes(args: &DrillArgs) -> Result<f64, Failure> {
    let mut sum = 0.0;
    for entry in for_args(args) {
        if entry.needs.check().is_ok() {
            let own_args = args_for(args, &entry);
            let (sites, rate) = (args.sites, args.full_rate());
            sum += estimate(&DrillRun { drill: &entry, sites, rate, args: &own_args })?.bytes();
        }
    }
    Ok(sum)
}

fn args_for(args: &DrillArgs, entry: &Drill) -> DrillArgs {
    let mut own_args = args.clone();
    own_args.scenario.dir = args.scenario.dir.as_ref().map(|dir| dir.join(&entry.name));
    if entry.sequence.runs_once() {
        own_args.repeat = 1;
    }
    own_args
}

/// Fails unless this machine can run a drill now.
fn check_runnable(setting: &DrillRun<'_>) -> Result<(), Failure> {
    setting.drill.needs.check()?;
    match setting.args.scenario.dir {
        // `run` has checked the space for all drills together.
        Some(_) => Ok(()),
        None => space::check(None, estimate(setting)?.bytes()),
    }
}

async fn run_each(
    args: &DrillArgs,
    (stop, watch): (&Stop, Watch),
    summary: &mut Summary,
    verdicts: &mut Vec<Failure>,
) {
    let drills = for_args(args);
    for (index, entry) in drills.iter().enumerate() {
        if !watch.is_quiet() {
            return;
        }
        println!("\n[{}/{}]", index + 1, drills.len());
        let own_args = args_for(args, entry);
        let setting =
            DrillRun { drill: entry, sites: args.sites, rate: summary.rate, args: &own_args };
        if let Err(failure) = check_runnable(&setting) {
            println!("{}: SKIPPED: {}", entry.name, failure.message);
            summary.skipped.push(Skipped { drill: entry.name.clone(), reason: failure.message });
            continue;
        }
        let (report, ended) = run_drill(&setting, stop).await;
        if let Err(failure) = worst_failure(report.verdict(), ended) {
            let first = failure.message.lines().next().unwrap_or_default();
            println!("{}: FAILED: {first}", entry.name);
            verdicts.push(failure);
        } else {
            summary.passed += 1;
        }
        summary.drills.push(report);
    }
}

fn finish(args: &DrillArgs, summary: &Summary) -> Result<(), Failure> {
    let rows: Vec<Row> = summary.drills.iter().map(Report::row).collect();
    println!("\n{}", table(&rows));
    for skipped in &summary.skipped {
        println!("{:<22}skipped: {}", skipped.drill, skipped.reason);
    }
    println!(
        "\n{} of {} drills passed, {} skipped, in {:.0} s{}",
        summary.passed,
        for_args(args).len(),
        summary.skipped.len(),
        summary.seconds,
        if summary.interrupted { "; stopped before the end" } else { "" }
    );
    if let Some(path) = &args.json {
        report::write_json(summary, path)?;
    }
    match &args.report {
        Some(path) if !summary.drills.is_empty() => report::write_summary(&summary.drills, path),
        _ => Ok(()),
    }
}

/// One line per drill.
fn table(rows: &[Row]) -> String {
    let ms = |ms: Option<f64>| ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1}"));
    let mut lines = vec![format!(
        "{:<22}{:>9}{:>12}{:>17}{:>14}{:>17}{:>28}  verdict",
        "drill",
        "payments",
        "violations",
        "gap p50/max ms",
        "failed sales",
        "failed requests",
        "p99 before/during/after ms"
    )];
    for row in rows {
        let gap = row.gap_ms.map_or_else(
            || "-".to_owned(),
            |[p50, max]| format!("{} / {}", ms(Some(p50)), ms(Some(max))),
        );
        let p99 = row.p99_ms.map(ms).join(" / ");
        let [violations, lost] = [row.violations, row.lost]
            .map(|count| count.map_or_else(|| "-".to_owned(), |count| count.to_string()));
        lines.push(format!(
            "{:<22}{:>9}{violations:>12}{gap:>17}{lost:>14}{:>17}{p99:>28}  {}",
            row.drill, row.payments, row.failed, row.verdict
        ));
    }
    lines.join("\n")
}

/// The worst verdict: a violation first, then a missed target, then the rest.
fn verdict(summary: &Summary, verdicts: Vec<Failure>) -> Result<(), Failure> {
    let order = [Exit::Audit, Exit::Missed, Exit::Usage, Exit::Environment, Exit::Invalid];
    let count = verdicts.len();
    let rank = |failure: &Failure| order.iter().position(|exit| *exit == failure.exit);
    let worst = verdicts.into_iter().min_by_key(rank);
    match worst {
        Some(worst) => {
            let first = worst.message.lines().next().unwrap_or_default();
            Err(Failure::new(worst.exit, format_args!("{count} drills failed, the worst: {first}")))
        }
        None if summary.interrupted => Err(super::stopped()),
        None if summary.drills.is_empty() => {
            Err(Failure::new(Exit::Invalid, "no data: every drill was skipped"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::catalogue::named;
    use super::*;
    use clap::Parser;

    fn summary(interrupted: bool) -> Summary {
        Summary {
            version: "",
            sites: 3,
            rate: 1.0,
            seconds: 1.0,
            passed: 0,
            interrupted,
            skipped: Vec::new(),
            drills: Vec::new(),
        }
    }

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        args: DrillArgs,
    }

    pub(in crate::drill) fn args(argv: &[&str]) -> DrillArgs {
        Cli::parse_from(["loadgen"].iter().chain(argv)).args
    }

    #[tokio::test]
    async fn a_drill_without_disk_space_is_skipped_with_the_reason() {
        // More than any disk holds.
        let mut summary = Summary { rate: 1e15, ..summary(false) };
        let (stop, mut verdicts) = ((&Stop::new(), Watch::new()), Vec::new());
        let all = args(&["all"]);
        run_each(&all, stop, &mut summary, &mut verdicts).await;
        assert_eq!((summary.skipped.len(), summary.drills.len()), (for_args(&all).len(), 0));
        let kill = summary.skipped.iter().find(|skipped| skipped.drill == "kill-site").unwrap();
        assert!(kill.reason.starts_with("not enough space in "), "{}", kill.reason);
        // With `--dir`, space is checked once for all drills, not for each.
        let entry = named("kill-site", for_args(&all)).unwrap();
        let kept = args(&["all", "--dir", "/nowhere"]);
        let setting = DrillRun { drill: &entry, sites: 3, rate: 1e15, args: &kept };
        assert_eq!(check_runnable(&setting), Ok(()));
    }

    #[test]
    fn a_violation_outranks_a_missed_target_and_no_data_fails() {
        let of = |exits: &[Exit]| {
            let failures = exits.iter().map(|exit| Failure::new(*exit, "why\nmore")).collect();
            verdict(&summary(true), failures).err().unwrap()
        };
        let worst = of(&[Exit::Invalid, Exit::Audit, Exit::Missed]);
        assert_eq!(worst.exit, Exit::Audit);
        assert_eq!(worst.message, "3 drills failed, the worst: why");
        assert_eq!(of(&[Exit::Environment, Exit::Missed]).exit, Exit::Missed);
        assert_eq!(of(&[]).message, "stopped before the end");
        assert_eq!(verdict(&summary(false), Vec::new()).err().unwrap().exit, Exit::Invalid);
    }

    #[test]
    fn the_table_has_a_line_per_drill_and_marks_missing_values() {
        let row = Row {
            drill: "kill-site".to_owned(),
            verdict: "passed".to_owned(),
            violations: Some(0),
            payments: 12_345,
            gap_ms: Some([100.04, 200.0]),
            lost: Some(7),
            failed: 0,
            p99_ms: [Some(5.0), None, Some(6.0)],
        };
        let none = Row { violations: None, gap_ms: None, lost: None, ..row.clone() };
        let table = table(&[row, none]);
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(lines.len(), 3);
        let cells = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(cells(lines[1]), "kill-site 12345 0 100.0 / 200.0 7 0 5.0 / - / 6.0 passed");
        assert_eq!(cells(lines[2]), "kill-site 12345 - - - 0 5.0 / - / 6.0 passed");
    }
}
