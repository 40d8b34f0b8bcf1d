//! Tests a drill's figures and verdicts on hand-made traces of requests.

use super::super::all::tests::args;
use super::super::catalogue;
use super::super::losses::Tally;
use super::super::maximum::{Maximum, WanComparison};
use super::super::preparation::Prepared;
use super::super::scenarios::wallet_down::Rerouting;
use super::super::script::{Failback, Fault, ScenarioData, ScriptRecord};
use super::super::sweep::{Step, Sweep};
use super::*;
use loadgen_common::Exit;
use loadgen_load::drive::Outcome;
use loadgen_load::measure::Measurements;
use loadgen_load::measure::trace::{End, TraceEntry};
use loadgen_load::plan::Op;
use loadgen_load::testing::outcome_of;
use protocol::code::{Code, Method};
use std::time::Instant;

const MS: u64 = 1_000_000;

/// Returns requests every 2 ms for 4 s. Site 1 leads shard 0, and site 2 shard 1. At 2 s, shard 0
/// stops responding for `back_ms`.
fn trace(back_ms: u64) -> Vec<TraceEntry> {
    let mut trace = Vec::new();
    for planned_ms in (0..4_000).step_by(2) {
        for shard in 0..2 {
            let hit = shard == 0 && (2_000..2_000 + back_ms).contains(&planned_ms);
            let done_ms = if hit { 2_000 + back_ms } else { planned_ms } + 1;
            let (planned_ns, done_ns) = (planned_ms * MS, done_ms * MS);
            let end = End::Responded(Code::Ok);
            let (payment, method, op) = (0, Method::Wallet, Op::Pay);
            trace.push(TraceEntry {
                planned_ns,
                done_ns,
                shard,
                payment,
                method,
                op,
                end,
                is_payable: true,
            });
        }
    }
    trace
}

/// Kills of these sites at these milliseconds; all are back at 3 s and caught up 20 ms later.
fn of_kills(victims: &[(u8, u64)], trace: Vec<TraceEntry>, not_final: usize) -> Repetition {
    let faults: Vec<_> = victims.iter().map(|(site, ms)| (*site, *ms, 3_000)).collect();
    of_faults(&faults, trace, not_final)
}

/// Returns a repetition with these faults, each a site with a start and end in milliseconds.
fn of_faults(faults: &[(u8, u64, u64)], trace: Vec<TraceEntry>, not_final: usize) -> Repetition {
    let start = Instant::now();
    let at = |ms| start + Duration::from_millis(ms);
    let outcome = Outcome { trace, start, ..outcome_of(Measurements::new(0, u64::MAX)) };
    let faults = faults.iter().map(|one| fault(one, start)).collect();
    let card = Tally { in_flight: 100, ..Tally::default() };
    let found = ScenarioData {
        losses: Some(Losses { card, ..Losses::default() }),
        ..ScenarioData::default()
    };
    let record = ScriptRecord { faults, leaders: vec![1, 2], found };
    Repetition::new(&outcome, &record, at(4_000), 2, not_final)
}

fn fault(&(site, from_ms, until_ms): &(u8, u64, u64), start: Instant) -> Fault {
    let at = |ms| start + Duration::from_millis(ms);
    Fault {
        what: format!("kill -9 of site {site}"),
        site,
        leaders: vec![1, 2],
        at: at(from_ms),
        healed: at(until_ms),
        catch_up: (site != 0).then_some(Duration::from_millis(20)),
        failback: Failback::NotExpected,
    }
}

fn repetition(trace: Vec<TraceEntry>, not_final: usize) -> Repetition {
    of_kills(&[(1, 2_000)], trace, not_final)
}

fn audit(violations: u64) -> Audit {
    let mut audit = Audit::default();
    audit.checked.payments = 1;
    audit.checked.acks = 1;
    audit.violation_count = violations;
    audit
}

fn report(drill: &str, repetitions: Vec<Repetition>, violations: u64) -> Report {
    let args = args(&[drill, "--rate=1000", "--duration=4"]);
    let case = catalogue::named(drill, catalogue::all(args.rate, 3)).unwrap();
    let mut report = Report::new(&case, &args, 3, args.rate);
    for repetition in repetitions {
        report.add(1, repetition, Some(audit(violations)));
    }
    report.evaluate();
    report
}

fn exit(report: &Report) -> Option<Exit> {
    report.verdict().err().map(|failure| failure.exit)
}

#[test]
fn a_lost_payment_fails_a_drill_and_too_few_in_flight_make_it_invalid() {
    let exit_of = |drill, in_flight, unexpected| {
        let mut one = repetition(trace(10), 0);
        let qr = Tally { in_flight, lost: unexpected, unexpected, ..Tally::default() };
        let native = Tally { in_flight: 500, ..Tally::default() };
        one.found.losses = Some(Losses { qr, native, ..Losses::default() });
        exit(&report(drill, vec![repetition(trace(10), 0), one], 0))
    };
    for (drill, enough) in [("drain-site", 100), ("rolling-restart", 100), ("kill-site", 1)] {
        assert_eq!(exit_of(drill, enough, 0), None);
        assert_eq!(exit_of(drill, enough, 1), Some(Exit::Missed));
        assert_eq!(exit_of(drill, enough - 1, 0), Some(Exit::Invalid));
    }
}

#[test]
fn the_text_prints_failed_sales_and_the_json_keeps_its_names() {
    let mut one = repetition(trace(10), 0);
    let qr = Tally { in_flight: 100, lost: 2, unexpected: 2, ..Tally::default() };
    one.found.losses = Some(Losses { qr, ..Losses::default() });
    let report = report("drain-site", vec![one], 0);
    let message = report.verdict().unwrap_err().message;
    assert!(message.ends_with("failed sales <= 0, measured 2.0"), "{message}");
    assert!(report.losses.unwrap().to_string().contains("failed sales  QR orders 2 of"));
    let json = serde_json::to_value(&report).unwrap();
    assert_eq!(json["targets"][0]["target"], "payments lost <= 0");
    assert_eq!(json["losses"]["qr"]["lost"], 2);
}

#[test]
fn a_slow_provider_adds_no_latency_but_its_failures_count() {
    let mut all = trace(0);
    let slow = |done: &TraceEntry| TraceEntry {
        method: Method::Card,
        done_ns: done.done_ns + 1_000 * MS,
        ..*done
    };
    all.extend(trace(0).iter().map(slow));
    all.push(TraceEntry { end: End::TimedOut, ..slow(&all[0]) });
    let one = repetition(all, 0);
    assert_eq!((one.admitted_p99_ms, one.failed()), (repetition(trace(0), 0).admitted_p99_ms, 1));
}

#[test]
fn a_failover_is_measured_for_the_shards_of_the_victim() {
    let one = repetition(trace(80), 0);
    let [affected] = one.unavailability_ms[..] else { panic!("one shard is led by site 1") };
    assert_eq!(affected.shard, 0);
    assert!((80.0..85.0).contains(&affected.ms.unwrap()), "{affected:?}");
    assert!(one.calm_gap_ms.unwrap() < 3.0 && one.failed() == 0);
    assert!((one.goodput_before - 1_000.0).abs() < 5.0, "{}", one.goodput_before);
    let report = report("kill-site", vec![one], 0);
    assert_eq!((exit(&report), report.passed), (None, true));
    assert_eq!(report.unavailability_ms.keys().copied().collect::<Vec<_>>(), [0]);
    let one = &report.repetitions[0];
    let mark = &one.marks[0];
    assert_eq!((mark.at_ms, mark.until_ms, mark.site), (2_000, Some(3_000), 1));
    let [window] = one.windows[..] else { panic!("{:?}", one.windows) };
    assert_eq!(window.shard, 0);
    assert!((2_000.0..2_010.0).contains(&window.from_ms), "{window:?}");
}

#[test]
fn waiting_for_the_channel_at_the_end_is_not_unavailability() {
    // The last request that counts loses its response. The shard responds to later ones at once.
    let mut lost = trace(80);
    let last = lost.iter_mut().find(|done| done.shard == 0 && done.planned_ns == 3_898 * MS);
    last.unwrap().done_ns = (3_898 + 1_105) * MS;
    let one = repetition(lost, 0);
    assert_eq!(one.worst_ms(), repetition(trace(80), 0).worst_ms());
    assert_eq!(one.windows.len(), 1, "{:?}", one.windows);
}

#[test]
fn a_shard_that_stalls_at_the_end_is_unavailable_until_it_responds() {
    let mut stalled = trace(80);
    for done in stalled.iter_mut().filter(|done| done.shard == 0 && done.planned_ns >= 3_898 * MS) {
        done.done_ns = (3_898 + 1_105) * MS;
    }
    assert_eq!(repetition(stalled, 0).worst_ms(), 1_105.0);
}

#[test]
fn a_later_fault_elsewhere_does_not_end_the_impact_of_a_kill() {
    // The site returns at 3,000 ms, and its shard then does not respond for 300 ms.
    let mut silent = trace(0);
    let hit = 3_000 * MS..3_300 * MS;
    for done in silent.iter_mut().filter(|done| done.shard == 0 && hit.contains(&done.planned_ns)) {
        done.done_ns = 3_300 * MS;
    }
    for other in [(0, 2_200, 2_400), (2, 2_200, 2_400)] {
        let one = of_faults(&[(1, 2_000, 3_000), other], silent.clone(), 0);
        let first = one.unavailability_ms[0];
        assert_eq!((first.shard, first.fault), (0, 1));
        assert!((299.0..301.0).contains(&first.ms.unwrap()), "{first:?}");
    }
}

#[test]
fn the_fault_period_excludes_the_time_between_faults() {
    let slow = |from_ms: u64, until_ms: u64| {
        let mut slow = trace(0);
        let hit = from_ms * MS..until_ms * MS;
        for done in slow.iter_mut().filter(|done| hit.contains(&done.planned_ns)) {
            done.done_ns += 50 * MS;
        }
        slow
    };
    let p50_ms = |one: &Repetition, phase: usize| {
        one.latency[phase].quantile(0.5).map(|ns| ns as f64 / 1e6).unwrap()
    };
    // The fault that began first lasts longest.
    let faults = [(0, 1_500, 3_500), (0, 1_600, 1_800)];
    let long = of_faults(&faults, slow(1_500, 3_500), 0);
    assert!((50.0..52.0).contains(&p50_ms(&long, 1)), "{}", p50_ms(&long, 1));
    assert!(p50_ms(&long, 2) < 2.0, "{}", p50_ms(&long, 2));
    // Two short faults, with a long pause between them.
    let faults = [(0, 1_000, 1_100), (0, 3_400, 3_500)];
    let calm = of_faults(&faults, slow(1_200, 3_300), 0);
    assert!(p50_ms(&calm, 1) < 2.0 && p50_ms(&calm, 2) < 2.0);
    assert_eq!(calm.latency[1].count(), 200);
    let mut rejected = trace(0);
    for done in rejected.iter_mut().filter(|done| done.planned_ns == 2_000 * MS) {
        done.end = End::Responded(Code::Overloaded);
    }
    let calm = of_faults(&faults, rejected, 0);
    assert_eq!((calm.hints, calm.failed()), ([0, 0], 2));
    assert!((calm.goodput_during - 1_000.0).abs() < 20.0, "{}", calm.goodput_during);
}

#[test]
fn only_the_worst_repetitions_keep_their_timelines() {
    let many = (0..TIMELINES_MAX as u64 + 3).map(|n| repetition(trace(20 + n), 0)).collect();
    let report = report("kill-site", many, 0);
    let kept: Vec<bool> = report.repetitions.iter().map(|one| one.timeline.is_some()).collect();
    assert_eq!(kept.iter().filter(|kept| **kept).count(), TIMELINES_MAX);
    assert!(!kept[0] && !kept[1] && !kept[2] && kept[3]);
}

#[test]
fn a_slow_failover_misses_and_failures_elsewhere_do_too() {
    let slow = report("kill-site", vec![repetition(trace(150), 0)], 0);
    assert_eq!((exit(&slow), slow.passed), (Some(Exit::Missed), false));
    let mut failed = trace(80);
    let other = failed.iter_mut().rfind(|done| done.shard == 1 && done.planned_ns < 3_000 * MS);
    other.unwrap().end = End::TimedOut;
    let failed = report("kill-site", vec![repetition(failed, 0)], 0);
    assert_eq!((failed.errors_elsewhere, exit(&failed)), (1, Some(Exit::Missed)));
    let not_final = report("kill-site", vec![repetition(trace(80), 3)], 0);
    assert_eq!(exit(&not_final), Some(Exit::Missed));
}

#[test]
fn failures_of_the_victims_own_shards_count_where_none_may_fail() {
    let mut failed = trace(10);
    let own = failed.iter_mut().find(|done| done.shard == 0 && done.planned_ns > 2_002 * MS);
    own.unwrap().end = End::Responded(Code::NoLeader);
    let kill = report("kill-site", vec![repetition(failed.clone(), 0)], 0);
    assert_eq!((exit(&kill), kill.errors_by_code["NO_LEADER"]), (None, 1));
    let drain = report("drain-site", vec![repetition(failed, 0)], 0);
    assert_eq!(exit(&drain), Some(Exit::Missed));
}

#[test]
fn violations_come_first_and_no_data_never_passes() {
    assert_eq!(exit(&report("kill-site", vec![repetition(trace(150), 0)], 1)), Some(Exit::Audit));
    assert_eq!(exit(&report("kill-site", Vec::new(), 0)), Some(Exit::Invalid));
    let mut silent = trace(80);
    silent.retain(|done| done.shard == 1);
    let silent = report("kill-site", vec![repetition(silent, 0)], 0);
    assert_eq!(exit(&silent), Some(Exit::Invalid));
}

#[test]
fn a_shard_with_too_few_requests_proves_nothing() {
    // Each shard gets a request every 100 ms, so a failover of 80 ms fits between two.
    let mut seldom = trace(0);
    seldom.retain(|done| done.planned_ns % (100 * MS) == 0);
    let one = repetition(seldom, 0);
    assert!((99.0..106.0).contains(&one.unavailability_ms[0].spacing_ms.unwrap()));
    let seldom = report("kill-site", vec![one], 0);
    assert_eq!((exit(&seldom), seldom.passed), (Some(Exit::Invalid), false));
    let unseen: Vec<_> = seldom.targets.iter().filter(|target| !target.has_data).collect();
    // Twice in 250 ms is enough for that target.
    assert_eq!(unseen.len(), 1, "{unseen:?}");
    assert_eq!(unseen[0].target, "unavailable p50 <= 100 ms");
    let reason = &unseen[0].measured;
    assert!(reason.starts_with("no data: only one request every 10"), "{reason}");
    assert!(seldom.verdict().err().unwrap().message.contains(reason.as_str()));
    // The shard got no requests while its site was down.
    let mut never = trace(0);
    never.retain(|done| done.shard == 1 || done.planned_ns < 1_900 * MS);
    let never = report("kill-site", vec![repetition(never, 0)], 0);
    assert_eq!(exit(&never), Some(Exit::Invalid));
    assert_eq!(never.repetitions[0].unavailability_ms[0].ms, None);
    let reasons = |report: &Report| {
        let unseen = report.targets.iter().filter(|target| !target.has_data);
        unseen.map(|target| target.measured.clone()).collect::<Vec<_>>()
    };
    assert_eq!(reasons(&never), ["no data: a shard received no requests"; 2]);
    // An unknown gap does not count as the worst.
    assert!(never.repetitions[0].worst_ms().abs() < 1e-9);
    let mut silent = trace(0);
    let of_shard = silent.iter_mut().filter(|done| done.shard == 0);
    of_shard.for_each(|done| done.end = End::TimedOut);
    let silent = report("kill-site", vec![repetition(silent, 0)], 0);
    assert_eq!(reasons(&silent), ["no data: a shard never responded"; 2]);
    assert!(silent.repetitions[0].worst_ms().is_infinite());
}

#[test]
fn a_recovered_site_that_leads_nothing_misses_a_target() {
    let home = |not_home| {
        let one = Repetition { not_home, ..repetition(trace(80), 0) };
        report("kill-site", vec![one, repetition(trace(80), 0)], 0)
    };
    assert!(home(None).passed && home(Some(0)).passed);
    let idle = home(Some(1));
    assert_eq!((exit(&idle), idle.passed), (Some(Exit::Missed), false));
    assert_eq!(repetition(trace(80), 0).not_home, None);
    let faults = [Failback::After(Duration::from_secs(1)), Failback::Never, Failback::NotExpected];
    let faults =
        faults.map(|home| Fault { failback: home, ..fault(&(1, 2_000, 3_000), Instant::now()) });
    assert_eq!(super::repetition::not_leading_again(&faults), Some(1));
}

#[test]
fn throughput_and_added_latency_are_compared_with_before() {
    let mut slow = trace(0);
    for done in slow.iter_mut().filter(|done| (2_000 * MS..3_000 * MS).contains(&done.planned_ns)) {
        done.done_ns += 50 * MS;
    }
    let mut report = report("wan-delay", vec![repetition(slow, 0)], 0);
    report.set_prepared(Prepared { distance: Some(distance(80.0)), ..Prepared::default() });
    report.evaluate();
    let missed: Vec<_> = report.targets.iter().filter(|target| !target.met).collect();
    assert_eq!(missed.len(), 1, "{missed:?}");
    assert!(missed[0].target.starts_with("p50 latency increase"));
}

fn maximum(goodput: f64) -> Maximum {
    Maximum { goodput, steps: Vec::new() }
}

fn distance(far: f64) -> WanComparison {
    let (near, far) = (maximum(100.0), maximum(far));
    let (line, relay_dropped, near_dropped, udp_buffer_errors) = (String::new(), 0, 0, 0);
    let round_trip_ms = None;
    WanComparison { line, near, far, round_trip_ms, relay_dropped, near_dropped, udp_buffer_errors }
}

#[test]
fn the_maximum_with_wan_delay_is_checked() {
    let mut report = report("wan-delay", vec![repetition(trace(0), 0)], 0);
    assert_eq!(exit(&report), Some(Exit::Invalid), "without a maximum it says nothing");
    let missed = Some(Exit::Missed);
    for (far, exits) in [(0.0, missed), (79.9, missed), (80.0, None), (120.0, None)] {
        report.set_prepared(Prepared { distance: Some(distance(far)), ..Prepared::default() });
        report.evaluate();
        assert_eq!((exit(&report), report.passed), (exits, exits.is_none()), "{far}");
    }
    let of_the_relay = WanComparison { near_dropped: 1, ..distance(120.0) };
    report.set_prepared(Prepared { distance: Some(of_the_relay), ..Prepared::default() });
    report.evaluate();
    assert_eq!(exit(&report), Some(Exit::Invalid));
}

#[test]
fn a_missed_target_outranks_missing_data() {
    let mut slow = trace(0);
    for done in slow.iter_mut().filter(|done| (2_000 * MS..3_000 * MS).contains(&done.planned_ns)) {
        done.done_ns += 50 * MS;
    }
    let report = report("wan-delay", vec![repetition(slow, 0)], 0);
    let failure = report.verdict().err().unwrap();
    assert_eq!(failure.exit, Exit::Missed);
    assert!(
        failure.message.starts_with("1 targets missed: p50 latency increase"),
        "{}",
        failure.message
    );
}

#[test]
fn an_aborted_drill_is_reported_with_its_audit() {
    let mut report = report("kill-site", vec![repetition(trace(80), 0)], 0);
    report.record_abort(&Failure::new(Exit::Invalid, "stopped"));
    report.add(2, repetition(trace(80), 0), None);
    assert_eq!((report.audited, report.has_violations()), (1, false));
    report.record_final_audit(Err(Failure::environment("cannot read")));
    assert_eq!((report.audited, report.has_violations()), (1, false));
    report.record_final_audit(Ok(audit(1)));
    assert_eq!((report.audited, exit(&report)), (2, Some(Exit::Audit)));
    // A later audit with fewer violations never overrides an earlier one.
    report.add(3, repetition(trace(80), 0), None);
    report.record_final_audit(Ok(audit(0)));
    report.record_final_audit(Ok(audit(0)));
    assert_eq!((report.audited, exit(&report)), (2, Some(Exit::Audit)));
    report.record_final_audit(Ok(audit(2)));
    assert_eq!((report.audited, exit(&report)), (3, Some(Exit::Audit)));
}

#[test]
fn an_overload_is_compared_with_the_maximum_and_needs_rejections() {
    let overload = |hints, most| {
        let one = Repetition { hints, ..repetition(trace(0), 0) };
        let mut report = report("overload", vec![one], 0);
        report.set_prepared(Prepared { maximum: Some(maximum(most)), ..Prepared::default() });
        report.evaluate();
        report
    };
    assert!(overload([5, 0], 1_000.0).passed);
    assert_eq!(exit(&overload([0, 0], 1_000.0)), Some(Exit::Invalid));
    assert_eq!(exit(&overload([5, 1], 1_000.0)), Some(Exit::Missed));
    // As much as before the fault, and less than the maximum.
    let less = overload([5, 0], 1_200.0);
    let missed: Vec<_> = less.targets.iter().filter(|target| !target.met).collect();
    assert_eq!(missed.len(), 1, "{missed:?}");
    assert_eq!(missed[0].target, "share of maximum throughput >= 90 %");
    assert!((less.load_rate() - 1_200.0).abs() < 1e-9);
}

#[test]
fn late_payers_is_invalid_without_payers_who_must_act() {
    let mut report = report("late-payers", vec![repetition(trace(50), 0)], 0);
    assert_eq!(exit(&report), Some(Exit::Invalid));
    report.audit.iter_mut().for_each(|audit| audit.checked.waited = 1);
    report.evaluate();
    assert_eq!(exit(&report), None);
}

#[test]
fn two_kills_are_checked_separately() {
    let kills = [(1, 2_000), (2, 2_500)];
    let both = report("second-kill", vec![of_kills(&kills, trace(80), 0)], 0);
    let unavailable = |report: &Report| {
        let all = report.targets.iter().filter(|target| target.target.contains("unavailable"));
        all.map(|target| (target.target.clone(), target.met)).collect::<Vec<_>>()
    };
    assert_eq!((exit(&both), unavailable(&both).len()), (None, 4), "{:?}", both.targets);
    // Ten good failovers do not hide a bad one of the other kind.
    let mut many: Vec<_> = (0..10).map(|_| of_kills(&kills, trace(10), 0)).collect();
    let (mut slow, hit) = (trace(0), 2_600 * MS..2_900 * MS);
    for done in slow.iter_mut().filter(|done| done.shard == 1 && hit.contains(&done.planned_ns)) {
        done.done_ns = 2_900 * MS;
    }
    many.push(of_kills(&kills, slow, 0));
    let slow = report("second-kill", many, 0);
    let missed: Vec<_> = unavailable(&slow).into_iter().filter(|(_, met)| !met).collect();
    assert_eq!(missed, [("fault 2: unavailable p99 <= 250 ms".to_owned(), false)]);
}

#[test]
fn a_providers_outage_explains_failures_on_every_shard_but_only_while_it_lasts() {
    for (planned_ms, elsewhere) in [(2_400, 1), (2_600, 0), (3_800, 1)] {
        let (start, mut trace) = (Instant::now(), trace(10));
        let at = |ms| start + Duration::from_millis(ms);
        let is_it = |it: &&mut TraceEntry| it.shard == 1 && it.planned_ns == planned_ms * MS;
        trace.iter_mut().find(is_it).unwrap().end = End::Responded(Code::ChannelUnavailable);
        let outcome = Outcome { trace, start, ..outcome_of(Measurements::new(0, u64::MAX)) };
        let found = ScenarioData { outages: vec![at(2_500)..at(2_700)], ..ScenarioData::default() };
        let faults = vec![fault(&(1, 2_000, 3_000), start)];
        let record = ScriptRecord { faults, leaders: vec![1, 2], found };
        let repetition = Repetition::new(&outcome, &record, at(4_000), 2, 0);
        let report = report("wechatpay", vec![repetition], 0);
        let verdict = report.targets.iter().find(|it| it.target.contains("unaffected")).unwrap();
        assert_eq!((report.errors_elsewhere, verdict.met), (elsewhere, elsewhere == 0));
    }
}

#[test]
fn a_fault_explains_failures_of_its_own_shards_and_of_its_own_time() {
    // Both sites are back at 3 s and caught up 20 ms later; the second fault lasts until the end.
    let kills = [(1, 2_000), (2, 2_500)];
    let elsewhere = |shard, planned_ms: u64| {
        let mut failed = trace(10);
        let at = |done: &&mut TraceEntry| done.shard == shard && done.planned_ns == planned_ms * MS;
        failed.iter_mut().find(at).unwrap().end = End::TimedOut;
        report("second-kill", vec![of_kills(&kills, failed, 0)], 0).errors_elsewhere
    };
    assert_eq!((elsewhere(0, 2_100), elsewhere(1, 2_100)), (0, 1));
    assert_eq!((elsewhere(0, 2_600), elsewhere(1, 2_600)), (0, 0));
    assert_eq!((elsewhere(0, 3_100), elsewhere(1, 3_100)), (1, 0));
}

#[test]
fn only_rejections_during_the_fault_make_an_overload() {
    let hints = |planned_ms: u64| {
        let mut rejected = trace(0);
        let at = |done: &&mut TraceEntry| done.planned_ns == planned_ms * MS;
        rejected.iter_mut().find(at).unwrap().end = End::Responded(Code::Overloaded);
        repetition(rejected, 0).hints
    };
    assert_eq!((hints(1_000), hints(2_500), hints(3_500)), ([0, 0], [1, 0], [0, 0]));
}

#[test]
fn the_histogram_log_has_each_phase_at_its_time() {
    let mut report = report("kill-site", vec![repetition(trace(80), 0)], 0);
    let later = report.began + Duration::from_secs(60);
    report.repetitions.push(Repetition { began: later, ..repetition(trace(80), 0) });
    report.repetitions[0].began = report.began;
    let phases = report.phases();
    let actual: Vec<_> = phases
        .iter()
        .map(|part| (part.tag.as_str(), part.from.as_millis(), part.length.as_millis()))
        .collect();
    let of_each = [("before", 500, 1_400), ("during", 2_000, 1_000), ("after", 3_000, 900)];
    let mut expected = Vec::new();
    for (number, at) in [(1, 0), (2, 60_000)] {
        let tag = |phase: &str| format!("{number}.{phase}.planned");
        expected.extend(of_each.map(|(phase, from, length)| (tag(phase), at + from, length)));
    }
    let expected: Vec<_> =
        expected.iter().map(|(tag, from, length)| (tag.as_str(), *from, *length)).collect();
    assert_eq!(actual, expected);
}

#[test]
fn a_load_without_a_trace_counts_its_failures_once() {
    let mut measure = Measurements::new(0, 2_000 * MS);
    for n in 0..98 {
        let sample = loadgen_load::measure::Sample { op: Op::Pay, planned_ns: n, sent_ns: n };
        let paid = loadgen_load::measure::BusinessState::Order(protocol::code::OrderState::Paid);
        measure.record_response(sample, (Code::Ok, paid), 1, n + MS);
    }
    (0..2).for_each(|_| measure.not_sent(Op::Pay, 0));
    let mut one = repetition(trace(0), 0);
    one.fill_from(&measure);
    let during = &one.latency[1];
    assert_eq!((during.count(), during.infinite()), (100, 2));
    assert_eq!(one.spans[1], (0, 2_000 * MS));
}

#[test]
fn percentiles_use_the_nearest_rank() {
    let spread = Spread::of((1..=200).map(|ms| Some(f64::from(ms)))).unwrap();
    assert_eq!((spread.p50, spread.p99, spread.max, spread.count), (100.0, 198.0, 200.0, 200));
    assert_eq!(Spread::of([Some(1.0), None].into_iter()), None);
    assert_eq!(Spread::of(std::iter::empty()), None);
}

#[test]
fn the_json_has_what_scripts_rely_on() {
    let report = report("kill-site", vec![repetition(trace(80), 0)], 0);
    let json = serde_json::to_value(&report).unwrap();
    for key in
        ["unavailability_ms", "errors_by_code", "latency_us", "audit", "targets", "repetitions"]
    {
        assert!(!json[key].is_null(), "{key}");
    }
    assert!(json["unavailability_ms"]["0"][0].as_f64().unwrap() >= 80.0);
    assert!(json["latency_us"]["during"]["p99"].is_u64());
    assert_eq!((&json["audit"]["violation_count"], &json["passed"]), (&0.into(), &true.into()));
}

#[test]
fn payments_that_fail_with_code_ok_are_an_outage_even_between_successes() {
    let evaluated = |change: fn(&mut TraceEntry)| {
        let mut trace = trace(80);
        let late = |done: &&mut TraceEntry| done.shard == 1 && done.planned_ns >= 1_000 * MS;
        trace.iter_mut().filter(late).for_each(change);
        let one = of_faults(&[(1, 1_000, 3_000)], trace, 0);
        (one.cannot_pay.map(|outage| outage.ms), exit(&report("slow-site", vec![one], 0)))
    };
    assert_eq!(evaluated(|_| {}), (Some(81.0), None), "the wait at the other shard");
    assert_eq!(evaluated(|done| done.is_payable = false), (Some(2_900.0), Some(Exit::Missed)));
    let (ms, missed) = evaluated(|done| done.is_payable = done.planned_ns.is_multiple_of(100 * MS));
    assert!(ms > Some(2_800.0) && missed == Some(Exit::Missed), "{ms:?}");
    assert_eq!(evaluated(|done| done.op = Op::Query), (None, Some(Exit::Invalid)));
}

fn waiving(drill: &str, repetition: Repetition, violations: u64) -> Report {
    let mut report = Report { waives_timing: true, ..report(drill, vec![repetition], violations) };
    report.evaluate();
    report
}

#[test]
fn a_waived_time_passes_and_is_still_reported() {
    let mut slow = waiving("kill-site", repetition(trace(150), 0), 0);
    slow.conclude(Ok(()));
    assert_eq!((exit(&slow), slow.passed), (None, true));
    let json = serde_json::to_value(&slow).unwrap();
    let p50 = &json["targets"][2];
    assert!(p50["met"] == false && p50["waived"] == true, "{p50}");
    assert!(json["conclusion"].to_string().contains("waived unavailable p50"));
}

#[test]
fn no_waiver_excuses_a_broken_cluster() {
    let exit_of = |drill, change: fn(&mut Repetition)| {
        let mut one = repetition(trace(150), 0);
        assert_eq!(exit(&waiving(drill, repetition(trace(150), 0), 0)), None);
        change(&mut one);
        exit(&waiving(drill, one, 0))
    };
    let missed = Some(Exit::Missed);
    assert_eq!(exit_of("kill-site", |it| it.not_final = 1), missed);
    assert_eq!(exit_of("kill-site", |it| it.failed_elsewhere = 1), missed);
    for (code, expected) in [("OVERLOADED", None), ("NO_LEADER", missed)] {
        let mut one = repetition(trace(150), 0);
        (one.failed_by_code, one.failed_elsewhere) = ([(code, 1)].into(), 1);
        assert_eq!(exit(&waiving("kill-site", one, 0)), expected);
    }
    assert_eq!(exit_of("kill-site", |it| it.not_home = Some(1)), missed);
    assert_eq!(
        exit_of("kill-site", |it| it.found.losses.as_mut().unwrap().qr.unexpected = 1),
        missed
    );
    assert_eq!(exit_of("kill-site", |it| it.unavailability_ms[0].ms = None), Some(Exit::Invalid));
    assert_eq!(exit_of("channel-outage", |it| it.goodput_at_end *= 0.8), None);
    assert_eq!(exit_of("channel-outage", |it| it.goodput_at_end *= 0.2), missed);
    assert_eq!(exit(&waiving("kill-site", repetition(trace(150), 0), 1)), Some(Exit::Audit));
}

/// The exit codes of a good sweep after `change`, without and with `--waive-timing`.
fn swept(change: fn(&mut Sweep)) -> [Option<Exit>; 2] {
    let mut step =
        Step { completed_rate: 85.0, p99_ms: Some(1e3), small_offered: 9, ..Step::default() };
    (step.sales.offered, step.sales.completed) = (1_000, 1_000);
    let recovery = step.clone();
    (step.times_peak, step.sales.offered, step.sales.rejected) = (3.0, 3_000, 2_000);
    let steps = vec![step.clone(), Step { times_peak: 10.0, completed_rate: 65.0, ..step }];
    let day =
        crate::peak::Day { phases: vec![], missing_events: 0, sent_late: 0.0, samples: vec![] };
    let mut sweep = Sweep {
        peak: 100.0,
        response_max_ms: 1e3,
        steps,
        recovery,
        wallets: Some(day),
        ..Sweep::default()
    };
    change(&mut sweep);
    [false, true].map(|waives_timing| {
        let mut report = Report { waives_timing, ..report("overload", Vec::new(), 0) };
        report.set_prepared(Prepared { sweep: Some(sweep.clone()), ..Prepared::default() });
        report.record_final_audit(Ok(audit(0)));
        report.evaluate();
        sweep.check(waives_timing).err().map(|it| it.exit).or(exit(&report))
    })
}

#[test]
fn a_sweep_checks_its_counts_even_if_its_times_are_waived() {
    let (missed, slow) = ([Some(Exit::Missed); 2], [Some(Exit::Missed), None]);
    assert_eq!(swept(|it| it.steps[0].sales.failed = 2), [None; 2]);
    assert_eq!(swept(|it| it.steps[0].sales.failed = 3), missed);
    assert_eq!(swept(|it| it.steps[1].small_lost = 1), missed);
    assert_eq!(swept(|it| it.search.push(Step { small_lost: 1, ..Step::default() })), missed);
    assert_eq!(swept(|it| it.leader_changes = 1), missed);
    assert_eq!(swept(|it| it.wallets.as_mut().unwrap().missing_events = 1), missed);
    assert_eq!(swept(|it| (it.wallets, it.steps[0].completed_rate) = (None, 84.0)), slow);
    assert_eq!(swept(|it| it.steps[0].completed_rate = 84.0), [None; 2], "a known miss");
    assert_eq!(swept(|it| it.steps[0].completed_rate = 79.0), slow);
    assert_eq!(swept(|it| (it.wallets, it.steps[1].completed_rate) = (None, 64.0)), slow);
    assert_eq!(swept(|it| it.steps[1].completed_rate = 49.0), slow);
    assert_eq!(swept(|it| it.steps[1].completed_rate = 10.0), missed);
    assert_eq!(swept(|it| (it.wallets, it.steps[1].p99_ms) = (None, Some(1_001.0))), slow);
    assert_eq!(swept(|it| it.steps[0].p99_ms = Some(1_001.0)), slow);
    assert_eq!(swept(|it| it.steps[1].p99_ms = Some(3_501.0)), slow);
    assert_eq!(swept(|it| it.recovery.p99_ms = Some(1_001.0)), slow);
    assert_eq!(swept(|it| it.recovery.sales.rejected = 1), slow);
    assert_eq!(swept(|it| it.recovery.sales.failed = 1), missed);
}

#[test]
fn a_sweep_is_invalid_unless_the_sites_were_the_bottleneck() {
    let invalid = [Some(Exit::Invalid); 2];
    assert_eq!(swept(|it| it.steps[0].simulator_busy = 0.95), [Some(Exit::Invalid), None]);
    assert_eq!(swept(|it| it.steps[0].generator_late = true), invalid);
    assert_eq!(swept(|it| it.wallets.as_mut().unwrap().sent_late = 0.02), invalid);
    assert_eq!(swept(|it| it.steps = vec![it.recovery.clone()]), invalid);
}

#[test]
fn a_late_generator_or_a_busy_simulator_excuses_no_failed_sale() {
    let changes: [fn(&mut Sweep); 4] = [
        |it| (it.steps[0].generator_late, it.steps[0].sales.failed) = (true, 3),
        |it| (it.steps[0].simulator_busy, it.steps[0].sales.failed) = (0.95, 3),
        |it| (it.wallets.as_mut().unwrap().sent_late, it.recovery.sales.failed) = (0.02, 1),
        |it| (it.steps[0].generator_late, it.wallets.as_mut().unwrap().missing_events) = (true, 1),
    ];
    assert_eq!(changes.map(swept), [[Some(Exit::Missed); 2]; 4]);
    let allowed = swept(|it| (it.steps[0].generator_late, it.steps[0].sales.failed) = (true, 2));
    assert_eq!(allowed, [Some(Exit::Invalid); 2]);
}

#[test]
fn a_slow_failover_is_waived_but_not_a_missing_one() {
    for (fault_ms, expected) in [(10_000, None), (3_000, Some(Exit::Missed))] {
        let mut one = of_faults(&[(1, 1_000, 1_000 + fault_ms)], trace(0), 0);
        one.cannot_pay.as_mut().unwrap().ms = 2_900.0;
        assert_eq!(exit(&waiving("slow-site", one, 0)), expected);
    }
    let missed = Some(Exit::Missed);
    for (failed, ms, expected) in [(0, 16_000, None), (0, 19_900, missed), (925, 1, missed)] {
        let (mut one, late, none) = (repetition(trace(0), 0), Some(ms), Some(0));
        one.found.wallets = Some(Rerouting {
            orders_failed: Some(failed),
            left_ms: late,
            returned_ms: late,
            codes_failed: none,
            codes_astray: none,
        });
        assert_eq!(exit(&waiving("wallet-down", one, 0)), expected);
    }
}
