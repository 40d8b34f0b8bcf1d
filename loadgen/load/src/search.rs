//! `loadgen search`: finds the highest request rate that meets the goals.
//!
//! This module runs the loads that `bisect` chooses. Repeated runs confirm the best rate. The
//! result is their lowest achieved rate, because the planned rate also counts skipped requests.

mod bisect;

pub use bisect::{Search, SearchState, Verdict};

use crate::backlog::{self, Monitor, Sustained};
use crate::drive::{Phase, Session};
use crate::measure::goal::Goal;
use crate::measure::sales::Sales;
use crate::plan::schedule::Arrival;
use crate::report::{self, Conclusion, Origin, Report};
use crate::run::{LoadArgs, lag_at};
use bisect::{CONFIRMATIONS, RATE_MIN, TRIES_MAX};
use clap::Args;
use loadgen_common::config::GatewayFile;
use loadgen_common::units;
use loadgen_common::{Exit, Failure, Stop, Watch, exit};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// A step fails unless this share of the offered rate is served without errors.
const RATE_SHARE_MIN: f64 = 0.99;

/// Arguments of `loadgen search`.
#[derive(Args, Clone, Debug)]
pub struct SearchArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// A goal every step must meet, such as p99=10ms.
    #[arg(long = "goal", value_parser = Goal::parse, required = true)]
    goals: Vec<Goal>,
    /// First rate, requests per second.
    #[arg(long, default_value_t = 5_000.0)]
    start: f64,
    /// Highest rate that is tried.
    #[arg(long, default_value_t = 2_000_000.0)]
    max: f64,
    /// Duration of each step, in seconds.
    #[arg(long, default_value_t = 5.0, value_parser = units::seconds)]
    step_seconds: f64,
    /// Write the result to this JSON file.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Write a report here: the curve of latency over load.
    #[arg(long)]
    report: Option<PathBuf>,
}

impl SearchArgs {
    /// Returns the plan's lag: half a second of requests at the first rate. Higher rates leave less
    /// time, so requests about payments that are still open are skipped.
    fn lag(&self) -> u64 {
        lag_at(self.start)
    }
}

/// The reason shown for a run in which the generator was the bottleneck.
const GENERATOR: &str = "generator";

/// One run at one rate, which is a row of the printed table.
#[derive(serde::Serialize)]
struct Step {
    rate: f64,
    kept: bool,
    confirmation: bool,
    /// Whether the generator or full sites limited the run, so it proves nothing about its rate.
    inconclusive: bool,
    reason: String,
    report: Report,
}

/// How a search ended, as written to the JSON.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum EndReason {
    Found,
    NotFound,
    TriesSpent,
    GeneratorLimited,
    SitesFull,
    Stopped,
    Failed,
}

impl EndReason {
    fn of(state: SearchState) -> Self {
        match state {
            SearchState::Found(_) => Self::Found,
            SearchState::NotFound => Self::NotFound,
            SearchState::Exhausted { .. } => Self::TriesSpent,
            SearchState::Limited { .. } => Self::GeneratorLimited,
            SearchState::Full { .. } => Self::SitesFull,
            SearchState::Stopped { .. } | SearchState::Try(_) => Self::Stopped,
        }
    }
}

/// The search's result, as written to the JSON.
#[derive(serde::Serialize)]
struct SearchResult {
    #[serde(flatten)]
    origin: Origin,
    version: &'static str,
    seed: u64,
    goals: Vec<String>,
    /// The highest confirmed planned rate, or `null` if there is none.
    rate: Option<f64>,
    /// The lowest achieved rate among the runs that confirmed it.
    achieved_rate: Option<f64>,
    ended: EndReason,
    /// Whether no rate was found because the generator was the bottleneck.
    generator_limited: bool,
    /// Whether no rate was found because the sites were full.
    sites_full: bool,
    conclusion: Conclusion,
    steps: Vec<Step>,
}

impl SearchResult {
    /// Prints whether the rate that was found is sustained, and why the next higher one failed.
    fn print_limit(&self, rate: f64) {
        let verdicts = confirmations(rate, &self.steps).filter_map(|it| it.sustained.as_ref());
        if let Some(worst) = verdicts.min_by_key(|it| it.verdict.map_or(1, |is| 2 * u8::from(is))) {
            println!("sustained {worst}");
        }
        let missed = self.steps.iter().filter(|step| !step.kept && step.rate > rate);
        if let Some(next) = missed.min_by(|a, b| a.rate.total_cmp(&b.rate)) {
            println!("limit     at {:.0}/s: {}", next.rate, next.reason);
        }
    }

    /// Prints latency against load, sorted by rate.
    fn print_curve(&self) {
        let mut steps: Vec<&Step> = self.steps.iter().collect();
        steps.sort_by(|a, b| a.rate.total_cmp(&b.rate));
        println!(
            "\nlatency by load, from the planned send time; ten characters of a bar are a factor \
             of 10 in p99"
        );
        println!("{:>10}  {:>9}  {:>9}  {:>9}", "offered/s", "p50 ms", "p99 ms", "max ms");
        for step in steps {
            let (p50, p99) = step.report.p50_p99_us();
            println!(
                "{:>10.0}  {:>9}  {:>9}  {:>9}  {}{}",
                step.report.offered_rate,
                ms(p50),
                ms(p99),
                ms(step.report.outcome_latency_us.max()),
                bar(p99),
                if step.kept { "" } else { " missed" },
            );
        }
    }
}

/// Draws a logarithmic bar: ten characters per factor of 10, starting at 10 microseconds.
fn bar(us: Option<u64>) -> String {
    const LONGEST: usize = 60;
    let length = us.map_or(LONGEST, |us| ((us.max(10) as f64 / 10.0).log10() * 10.0) as usize);
    "#".repeat(length.clamp(1, LONGEST))
}

fn ms(us: Option<u64>) -> String {
    us.map_or_else(|| "infinite".to_owned(), |us| format!("{:.3}", us as f64 / 1_000.0))
}

/// Runs the command.
pub async fn run(args: &SearchArgs, stop: &Stop) -> Result<(), Failure> {
    let gateway = GatewayFile::load(&args.load.config)?;
    let duration = Duration::try_from_secs_f64(args.step_seconds)
        .ok()
        .filter(|step| (1.0..=600.0).contains(&step.as_secs_f64()))
        .ok_or_else(|| Failure::usage("--step-seconds: expected 1 to 600"))?;
    if !(RATE_MIN..=10_000_000.0).contains(&args.max)
        || !(RATE_MIN..=args.max).contains(&args.start)
    {
        return Err(Failure::usage("--start must be 1 to --max, and --max at most 10000000"));
    }
    for path in [&args.json, &args.report].into_iter().flatten() {
        exit::check_writable(path)?;
    }
    let (plan, encoder) = args.load.plan(&gateway, args.lag())?;
    let acks = args.load.ack_writer(plan.params())?;
    let session =
        Session::connect(&gateway, Rc::clone(&plan), encoder, acks, args.load.options()?).await?;
    let mut search = Search::new(args.start, args.max);
    let mut steps: Vec<Step> = Vec::new();
    let (origin, mut ended) = (Origin::now(), Ok(()));
    println!(
        "{:>10}  {:>10}  {:>9}  {:>9}  {:>8}  {:>8}  verdict",
        "offered/s", "sales/s", "p50 ms", "p99 ms", "rejected", "unsent"
    );
    while let SearchState::Try(rate) = search.state() {
        let phase = Phase {
            arrival: Arrival::Constant,
            rate,
            duration,
            warmup: duration.mul_f64(0.2),
            closed_loop: None,
            live: crate::measure::live::Progress::Silent,
            traced: false,
        };
        if steps.last().is_some_and(|step| !step.kept) {
            // The load below consumes the signal.
            tokio::select! {
                () = backlog::wait_until_drained(&gateway.sites) => {}
                () = Watch::new().interrupted() => {}
            }
        }
        let monitor = Monitor::start(&gateway.sites, duration)?;
        let (outcome, driven) = session.drive(&phase, stop).await?;
        if driven.is_err() || outcome.interrupted {
            // Still report the rates that were tried so far.
            ended = driven;
            search.stop();
            break;
        }
        let report = Report::new(plan.params(), &phase, &outcome, &args.goals);
        let report = report.with_backlogs(monitor, &outcome, backlog::Scope::default());
        let (verdict, reason) = evaluate(&report);
        let (kept, confirmation) = (verdict == Verdict::Met, search.confirming());
        print_step(&report, verdict, confirmation, &reason);
        let inconclusive = matches!(verdict, Verdict::Generator | Verdict::Full);
        // A rerun says nothing about any rate.
        let rerun = report.sales.warning().filter(|_| report.sales.replayed > 0);
        steps.push(Step { rate, kept, confirmation, inconclusive, reason, report });
        search.record(verdict);
        if let Some(warning) = rerun {
            ended = Err(Failure::new(Exit::Missed, warning));
            search.stop();
        }
    }
    session.close().await;
    let found = search.state();
    let rate = if let SearchState::Found(rate) = found { Some(rate) } else { None };
    let names: Vec<String> = args.goals.iter().map(ToString::to_string).collect();
    let goals = names.join(", ");
    let verdict = ended.clone().and(conclusion(found, &goals));
    // The conclusion uses the found rate's worst confirmation, or else the last run.
    let decisive =
        rate.and_then(|rate| worst_run(rate, &steps)).or(steps.last().map(|it| &it.report));
    let result = SearchResult {
        origin,
        version: env!("CARGO_PKG_VERSION"),
        seed: args.load.seed,
        goals: names,
        rate,
        achieved_rate: rate.and_then(|rate| {
            confirmations(rate, &steps).map(|it| it.achieved_rate).reduce(f64::min)
        }),
        ended: if ended.is_err() { EndReason::Failed } else { EndReason::of(found) },
        generator_limited: matches!(found, SearchState::Limited { .. }),
        sites_full: matches!(found, SearchState::Full { .. }),
        conclusion: decisive.map_or_else(
            || Conclusion::new(&verdict, &Sales::default(), []),
            |report| report.conclude(&verdict),
        ),
        steps,
    };
    result.print_curve();
    let json = args.json.as_ref().map_or(Ok(()), |path| report::write_json(&result, path));
    let page = args.report.as_ref().map_or(Ok(()), |path| report::write_page(&result, path));
    if let Some(rate) = rate
        && let Some(Report { served_rate, completed_rate, .. }) = worst_run(rate, &result.steps)
    {
        println!(
            "\n{served_rate:.0} requests/s meet {goals}, with {completed_rate:.0} sales/s completed: \
             the lowest of {CONFIRMATIONS} confirmations at {rate:.0}/s"
        );
        result.print_limit(rate);
    }
    result.conclusion.print();
    ended.and(json).and(page).and(verdict)
}

fn confirmations(rate: f64, steps: &[Step]) -> impl Iterator<Item = &Report> {
    let confirmed = move |step: &&Step| step.confirmation && step.kept && step.rate == rate;
    steps.iter().filter(confirmed).map(|step| &step.report)
}

/// The confirmation of a rate that served the fewest requests.
fn worst_run(rate: f64, steps: &[Step]) -> Option<&Report> {
    confirmations(rate, steps).min_by(|a, b| a.served_rate.total_cmp(&b.served_rate))
}

/// Converts the search's final state into the command's result.
fn conclusion(found: SearchState, goals: &str) -> Result<(), Failure> {
    match found {
        SearchState::Found(_) => Ok(()),
        SearchState::NotFound | SearchState::Try(_) => {
            Err(Failure::new(Exit::Missed, format_args!("no rate meets {goals}")))
        }
        SearchState::Exhausted { good } => {
            let text = format_args!(
                "no rate was confirmed: {TRIES_MAX} runs gave inconsistent results; {}. Search \
                 on a quiet machine, or with longer steps (--step-seconds)",
                partial_result(good, goals)
            );
            Err(Failure::new(Exit::Missed, text))
        }
        SearchState::Stopped { good } => {
            let text = format_args!("stopped before the end: {}", partial_result(good, goals));
            Err(Failure::new(Exit::Invalid, text))
        }
        SearchState::Limited { rate, good } => {
            let text = format_args!(
                "the generator is the limit: at {rate:.0}/s it was the bottleneck twice, not the switch; \
                 {}. Give it CPUs of its own, or search below with --max",
                partial_result(good, goals)
            );
            Err(Failure::new(Exit::Invalid, text))
        }
        SearchState::Full { good } => {
            let text = format_args!(
                "the sites are full: they reached their payment limit or ran out of disk space; \
                 {}. Use fresh sites, and a --start closer to the expected rate",
                partial_result(good, goals)
            );
            Err(Failure::new(Exit::Invalid, text))
        }
    }
}

/// The partial result of an unfinished search.
fn partial_result(good: Option<f64>, goals: &str) -> String {
    good.map_or_else(
        || "no tested rate met the goals".to_owned(),
        |good| format!("{good:.0}/s met {goals}, unconfirmed"),
    )
}

fn evaluate(report: &Report) -> (Verdict, String) {
    let (ok, rejected, timed_out, not_sent) = report.counts();
    let (all, bad) = (ok + rejected + timed_out + not_sent, report.errors);
    if report.is_full() {
        (Verdict::Full, "the sites are full".to_owned())
    } else if ok == 0 {
        (Verdict::Missed, "no request succeeded".to_owned())
    } else if let Some(warning) = report.sales.warning() {
        (Verdict::Missed, warning.to_owned())
    } else if !report.is_valid() {
        (Verdict::Generator, GENERATOR.to_owned())
    } else if report.rate_share() < RATE_SHARE_MIN {
        (Verdict::Missed, format!("rate {:.1} %", report.rate_share() * 100.0))
    } else if bad as f64 > all as f64 * (1.0 - RATE_SHARE_MIN) {
        (Verdict::Missed, format!("{bad} errors"))
    } else if let Some(behind) = report.sustained.as_ref().and_then(Sustained::behind) {
        (Verdict::Missed, behind)
    } else if report.goals_met() {
        (Verdict::Met, String::new())
    } else {
        (Verdict::Missed, "goal".to_owned())
    }
}

fn print_step(report: &Report, verdict: Verdict, confirmation: bool, reason: &str) {
    let (p50, p99) = report.p50_p99_us();
    let (_, rejected, _, not_sent) = report.counts();
    println!(
        "{:>10.0}  {:>10.0}  {:>9}  {:>9}  {rejected:>8}  {not_sent:>8}  {}{}",
        report.offered_rate,
        report.completed_rate,
        ms(p50),
        ms(p99),
        match verdict {
            Verdict::Met => "met",
            Verdict::Missed => "missed: ",
            Verdict::Generator => "inconclusive, the bottleneck was the ",
            Verdict::Full => "inconclusive: ",
        },
        if verdict == Verdict::Met && confirmation { " (confirmation)" } else { reason },
    );
}

#[cfg(test)]
mod tests {
    use super::bisect::PRECISION;
    use super::*;
    use crate::measure::sales::tests::ok_response;
    use crate::report::tests::{report_of, report_of_sales};
    use clap::Parser;
    use protocol::code::{Code, OrderState, Reason};

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        search: SearchArgs,
    }

    #[test]
    fn the_mix_begins_within_the_warm_up_of_the_first_rate() {
        let lag = |start: &str| {
            let all = ["search", "--config", "gateway.toml", "--goal", "p99=1s", "--start", start];
            Command::try_parse_from(all).unwrap().search.lag()
        };
        assert_eq!((lag("5000"), lag("200")), (2_500, 100));
    }

    /// Searches a fake switch, for which `meets` decides whether each run meets the goals.
    fn search(start: f64, meets: impl FnMut(f64, u32) -> bool) -> (SearchState, u32) {
        run_search(Search::new(start, 1e6), meets)
    }

    fn run_search(
        mut search: Search,
        mut meets: impl FnMut(f64, u32) -> bool,
    ) -> (SearchState, u32) {
        for tries in 0..1_000 {
            match search.state() {
                SearchState::Try(rate) => {
                    assert!((RATE_MIN..=1e6).contains(&rate), "{rate}");
                    let kept = meets(rate, tries);
                    search.record(if kept { Verdict::Met } else { Verdict::Missed });
                }
                end => return (end, tries),
            }
        }
        panic!("the search does not end");
    }

    #[test]
    fn the_knee_is_found_within_the_precision_from_any_start() {
        for start in [10.0, 5_000.0, 83_000.0, 900_000.0] {
            let (end, tries) = search(start, |rate, _| rate <= 84_321.0);
            let SearchState::Found(rate) = end else { panic!("{end:?}") };
            assert!(rate <= 84_321.0 && rate > 84_321.0 / PRECISION, "{rate}");
            assert!(tries <= 40, "{tries}");
        }
    }

    #[test]
    fn a_short_search_ends_soon_and_near() {
        for (start, limit) in [(100.0, 1_234.0), (500.0, 90_000.0), (900.0, 1_000.0)] {
            let (end, tries) = run_search(Search::short(start, 1e6), |rate, _| rate <= limit);
            let SearchState::Found(rate) = end else { panic!("{end:?}") };
            assert!((limit * 0.93..=limit).contains(&rate) && tries < 20, "{rate} {tries}");
        }
        assert_eq!(run_search(Search::short(100.0, 1e6), |_, _| false).0, SearchState::NotFound);
    }

    #[test]
    fn a_switch_without_limit_gives_the_highest_rate_and_a_dead_one_none() {
        assert_eq!(search(5_000.0, |_, _| true).0, SearchState::Found(1e6));
        assert_eq!(search(5_000.0, |_, _| false).0, SearchState::NotFound);
    }

    #[test]
    fn a_failed_confirmation_falls_back_to_a_lower_rate() {
        let (mut confirmations, mut last) = (0, 0.0);
        let (end, _) = search(5_000.0, |rate, _| {
            if rate == last {
                confirmations += 1;
            }
            last = rate;
            // The knee once looked higher than it is.
            rate <= 50_000.0 && !(confirmations == 1 && rate > 48_500.0)
        });
        let SearchState::Found(rate) = end else { panic!("{end:?}") };
        assert!(rate <= 50_000.0 && rate > 40_000.0, "{rate}");
    }

    #[test]
    fn each_kind_of_run_gets_its_verdict() {
        let ok = vec![Code::Ok; 100];
        let with = |code, count: usize| {
            let responses: Vec<Code> = [vec![code; count], ok.clone()].concat();
            evaluate(&report_of(0, &["p99=1ms"], &responses)).0
        };
        assert_eq!(evaluate(&report_of(0, &["p99=1ms"], &ok)).0, Verdict::Met);
        assert_eq!(evaluate(&report_of(0, &["p99=100us"], &ok)).0, Verdict::Missed);
        assert_eq!(evaluate(&report_of(20_000_000, &["p99=1ms"], &ok)).0, Verdict::Generator);
        assert_eq!(evaluate(&report_of(0, &[], &[])).0, Verdict::Missed);
        assert_eq!(with(Code::Overloaded, 5), Verdict::Missed);
        // With 1 % of failures, the step and p99 still pass, but p99.9 does not.
        let hundredth = [vec![Code::Overloaded], vec![Code::Ok; 99]].concat();
        let verdict = |goal| evaluate(&report_of(0, &[goal], &hundredth));
        assert_eq!(verdict("p99=1ms").0, Verdict::Met);
        assert_eq!(verdict("p999=1ms"), (Verdict::Missed, "goal".to_owned()));
        assert_eq!(with(Code::CapacityReached, 1), Verdict::Full);
        assert_eq!(with(Code::StorageFull, 1), Verdict::Full);
    }

    #[test]
    fn a_step_misses_if_work_falls_behind_but_not_if_metrics_are_unreadable() {
        let mut report = report_of(0, &["p99=1ms"], &[Code::Ok; 100]);
        report.sustained = Some(backlog::tests::with(&["books_lag_seconds"], |second| second));
        assert_eq!(evaluate(&report), (Verdict::Missed, "books fell behind".to_owned()));
        report.sustained = Some(Sustained::default());
        assert_eq!(evaluate(&report).0, Verdict::Met);
    }

    #[test]
    fn a_step_needs_sales_and_not_only_responses() {
        let verdict = |states: [OrderState; 2]| {
            let responses = states.map(|state| ok_response(state, Reason::None));
            evaluate(&report_of_sales(&["p50=1s"], &responses.each_ref())).0
        };
        assert_eq!(verdict([OrderState::Paid, OrderState::Failed]), Verdict::Met);
        assert_eq!(verdict([OrderState::Paid, OrderState::Processing]), Verdict::Missed);
        assert_eq!(verdict([OrderState::Failed; 2]), Verdict::Missed);
    }

    #[test]
    fn single_noisy_runs_do_not_decide() {
        // Every fourth run fails for an unrelated reason.
        let (end, _) = search(5_000.0, |rate, tries| rate <= 84_321.0 && tries % 4 != 1);
        let SearchState::Found(rate) = end else { panic!("{end:?}") };
        assert!(rate <= 84_321.0 && rate > 84_321.0 / PRECISION, "{rate}");
    }

    #[test]
    fn full_sites_end_the_search_and_are_no_miss() {
        let mut search = Search::new(5_000.0, 1e6);
        search.record(Verdict::Met);
        search.record(Verdict::Full);
        assert_eq!(search.state(), SearchState::Full { good: Some(5_000.0) });
        let failure = conclusion(search.state(), "p99=10ms").unwrap_err();
        assert_eq!(failure.exit, Exit::Invalid);
        assert!(failure.message.starts_with("the sites are full"), "{}", failure.message);
    }

    #[test]
    fn a_noisy_search_still_ends() {
        let (end, tries) = search(5_000.0, |_, tries| tries % 2 == 0);
        assert!(tries <= TRIES_MAX, "{end:?}");
    }

    #[test]
    fn an_exhausted_or_stopped_search_reports_its_partial_result() {
        // Rates below 50,000/s pass until the confirmations begin.
        let (end, tries) = search(5_000.0, |rate, tries| tries < 13 && rate < 50_000.0);
        let SearchState::Exhausted { good: Some(good) } = end else {
            panic!("{end:?} after {tries}")
        };
        assert_eq!(tries, TRIES_MAX);
        let failure = conclusion(end, "p99=10ms").unwrap_err();
        assert_eq!(failure.exit, Exit::Missed);
        for part in ["no rate was confirmed", "60 runs", &format!("{good:.0}/s met p99=10ms")] {
            assert!(failure.message.contains(part), "{part}: {}", failure.message);
        }
        let mut search = Search::new(5_000.0, 1e6);
        search.record(Verdict::Met);
        search.stop();
        let failure = conclusion(search.state(), "p99=10ms").unwrap_err();
        let text = "stopped before the end: 5000/s met p99=10ms, unconfirmed";
        assert_eq!((failure.exit, failure.message.as_str()), (Exit::Invalid, text));
        let named = |state| serde_json::to_value(EndReason::of(state)).unwrap();
        assert_eq!(named(search.state()), "stopped");
        assert_eq!(named(end), "tries_spent");
    }

    #[test]
    fn the_result_is_the_worst_confirmation() {
        let step = |rate: f64, ok: usize, kept, confirmation| Step {
            rate,
            kept,
            confirmation,
            inconclusive: false,
            reason: String::new(),
            report: report_of(0, &[], &vec![Code::Ok; ok]),
        };
        let steps = [
            step(100.0, 10, true, false),
            step(100.0, 97, true, true),
            step(100.0, 20, false, true),
            step(100.0, 90, true, true),
            step(90.0, 5, true, true),
        ];
        // The runs last a second.
        assert_eq!(worst_run(100.0, &steps).map(|it| it.served_rate), Some(90.0));
        assert!(worst_run(80.0, &steps).is_none());
    }

    /// Searches a switch without limit. `limited` decides when the generator is the bottleneck.
    fn generator(start: f64, mut limited: impl FnMut(f64, u32) -> bool) -> (SearchState, Vec<f64>) {
        let (mut search, mut rates) = (Search::new(start, 1e6), Vec::new());
        while let SearchState::Try(rate) = search.state() {
            rates.push(rate);
            let own = limited(rate, rates.len() as u32);
            search.record(if own { Verdict::Generator } else { Verdict::Met });
            assert!(rates.len() <= TRIES_MAX as usize);
        }
        (search.state(), rates)
    }

    #[test]
    fn a_rate_at_which_the_generator_was_the_bottleneck_is_tried_once_more() {
        let (end, rates) = generator(300_000.0, |_, run| run == 2 || run == 4);
        assert_eq!(end, SearchState::Found(1e6));
        // 600,000 and 1,000,000 twice, and the confirmations.
        assert_eq!((rates[1], rates[3]), (rates[2], rates[4]));
        assert_eq!(rates.len(), 5 + CONFIRMATIONS as usize);
    }

    #[test]
    fn a_generator_bottleneck_ends_the_search_with_an_explanation() {
        let (end, rates) = generator(500_000.0, |rate, _| rate > 600_000.0);
        assert_eq!(end, SearchState::Limited { rate: 1_000_000.0, good: Some(500_000.0) });
        assert_eq!(rates.len(), 3);
        let failure = conclusion(end, "p99=10ms").unwrap_err();
        assert_eq!(failure.exit, Exit::Invalid);
        assert!(failure.message.starts_with("the generator is the limit"), "{}", failure.message);
        let (end, _) = generator(5_000.0, |_, _| true);
        assert_eq!(end, SearchState::Limited { rate: 5_000.0, good: None });
        assert_eq!(conclusion(SearchState::NotFound, "").unwrap_err().exit, Exit::Missed);
        assert_eq!(conclusion(SearchState::Found(1.0), ""), Ok(()));
    }
}
