//! Simulates overloaded providers, and scores the link's adaptive limit by completed sales.
//! `--nocapture` prints the scores, and `SIM_SEEDS` sets the number of seeds.

mod drawn;
mod model;

use crate::engine::testing::{Random, search::env_number};
use model::{SALES_END_S, Sale, run, unit};
use std::ops::Range;
use std::time::Duration;

const INCIDENT: Range<f64> = 30.0..150.0;
const SCORED: Range<f64> = INCIDENT.start + 45.0..INCIDENT.end;
const AFTERWARDS: Range<f64> = INCIDENT.end + 20.0..SALES_END_S;
const NO_LIMIT: Option<Duration> = Some(Duration::ZERO);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Wallet,
    Http,
    Native,
    Cards,
}

impl Kind {
    /// The `queue_budget_ms` that the manual recommends.
    fn budget(self) -> Option<Duration> {
        Some(Duration::from_secs_f64(2_f64.min(self.timeout_s() * 0.3)))
    }

    fn timeout_s(self) -> f64 {
        match self {
            Self::Wallet => 15.0,
            Self::Http | Self::Native => 5.0,
            Self::Cards => 30.0,
        }
    }
}

/// Draws the provider's processing time, in seconds, for a request that starts at a given time.
type WorkTime = fn(f64, &mut Random) -> f64;

#[derive(Clone, Debug)]
struct Scenario {
    kind: Kind,
    sites: usize,
    /// The channel's `queue_budget_ms`.
    budget: Option<Duration>,
    /// The provider's number of workers, or 0 if it never queues.
    workers: usize,
    work_time: WorkTime,
    /// Times, each with a factor of `work_time`. The factor changes linearly between them.
    slowness: Vec<(f64, f64)>,
    /// Sales per second during the incident, and outside it.
    rates: (f64, f64),
    /// Requests per second of the provider's other customers.
    others: f64,
    outage: Range<f64>,
    lost_percent: u64,
    /// The charges that are declined at once, without queueing.
    declined_percent: u64,
    has_fast_queries: bool,
    has_standby: bool,
    /// Whether the first channel has a second address, which is healthy.
    has_second_address: bool,
    /// Tills cancel the sales that are still open after this time.
    cancel_after_s: Option<f64>,
}

impl Scenario {
    /// A provider that completes `capacity` requests a second, and is offered `times` as many.
    fn queueing(kind: Kind, sites: usize, capacity: f64, times: f64) -> Self {
        Self {
            kind,
            sites,
            budget: None,
            workers: (capacity * 0.4) as usize,
            work_time: |_, random| log_normal(0.4, 0.5, random),
            slowness: vec![(0.0, 1.0)],
            rates: (capacity * times, capacity / 4.0),
            others: 0.0,
            outage: 0.0..0.0,
            lost_percent: 0,
            declined_percent: 0,
            has_second_address: false,
            has_fast_queries: false,
            has_standby: false,
            cancel_after_s: None,
        }
    }

    /// The same at a channel whose operator knows that the provider queues.
    fn known_queue(kind: Kind, sites: usize, capacity: f64, times: f64) -> Self {
        Self { budget: kind.budget(), ..Self::queueing(kind, sites, capacity, times) }
    }

    fn slowness(&self, at_s: f64) -> f64 {
        let next = self.slowness.partition_point(|it| it.0 <= at_s);
        let (from, to) = (self.slowness[next.saturating_sub(1)], self.slowness.get(next));
        let slope = to.filter(|_| next > 0).map_or(0.0, |to| (to.1 - from.1) / (to.0 - from.0));
        from.1 + slope * (at_s - from.0)
    }

    fn load(&self, at_s: f64) -> f64 {
        if INCIDENT.contains(&at_s) { self.rates.0 } else { self.rates.1 }
    }
}

fn log_normal(mean_s: f64, sigma: f64, random: &mut Random) -> f64 {
    let normal = (-2.0 * unit(random).ln()).sqrt() * (std::f64::consts::TAU * unit(random)).cos();
    mean_s * (sigma * normal - sigma * sigma / 2.0).exp()
}

fn step(to_s: f64, at_s: f64) -> f64 {
    if INCIDENT.contains(&at_s) { to_s } else { 0.4 }
}

fn ramp(to_s: f64, at_s: f64) -> f64 {
    0.4 + (to_s - 0.4) * ((at_s - INCIDENT.start) / 60.0).clamp(0.0, 1.0)
}

fn count(sales: &[Sale], period: &Range<f64>, which: impl Fn(&Sale) -> bool) -> f64 {
    sales.iter().filter(|it| period.contains(&it.at_s) && which(it)).count() as f64
}

fn paid_within(deadline_s: f64) -> impl Fn(&Sale) -> bool {
    move |sale| sale.paid_after_s.is_some_and(|it| it <= deadline_s)
}

/// The scenarios whose worst seed is below one of its floors.
#[derive(Default)]
struct Misses(Vec<String>);

impl Misses {
    fn score<const N: usize>(
        &mut self,
        name: &str,
        floors: [u32; N],
        of: impl Fn(u64) -> [f64; N],
    ) {
        let seeds = Vec::from_iter((0..env_number("SIM_SEEDS").unwrap_or(1)).map(of));
        let worst: [u32; N] =
            std::array::from_fn(|at| seeds.iter().map(|it| (it[at] * 100.0) as u32).min().unwrap());
        self.record(name, floors, worst);
    }

    fn record<const N: usize>(&mut self, name: &str, floors: [u32; N], worst: [u32; N]) {
        let line = format!("{name:48} {worst:3?}, floors {floors:?}");
        println!("{line}");
        self.0.extend(worst.iter().zip(&floors).any(|(it, floor)| it < floor).then_some(line));
    }

    fn assert_none(self) {
        assert!(self.0.is_empty(), "\n{}", self.0.join("\n"));
    }
}

/// Returns three fractions: of the capacity that completes sales in time, of the admitted sales
/// that are paid, and of the sales after the incident that complete.
fn overload_scores(scenario: &Scenario, capacity: f64, deadline_s: f64, seed: u64) -> [f64; 3] {
    let sales = &run(scenario, seed);
    let scored = &(SCORED.start.max(scenario.outage.end + 20.0)..SCORED.end);
    let possible = count(sales, scored, |_| true).min(capacity * (scored.end - scored.start));
    [
        count(sales, scored, paid_within(deadline_s)) / possible,
        count(sales, scored, paid_within(f64::MAX)) / count(sales, scored, |it| it.channel > 0),
        count(sales, &AFTERWARDS, paid_within(10.0)) / count(sales, &AFTERWARDS, |_| true),
    ]
}

fn check_overloads(kind: Kind, sizes: &[(f64, usize)]) {
    let mut misses = Misses::default();
    for &(capacity, sites) in sizes {
        let at = |times| Scenario::known_queue(kind, sites, capacity, times);
        let work_time: WorkTime = |at_s, random| log_normal(step(2.0, at_s), 0.5, random);
        for (name, scenario, share, deadline_s) in [
            ("0.9 times", at(0.9), 1.0, 10.0),
            ("1.05 times", at(1.05), 1.0, 15.0),
            ("1.2 times", at(1.2), 1.0, 15.0),
            ("2 times", at(2.0), 1.0, 10.0),
            ("5 times", at(5.0), 1.0, 10.0),
            ("five times slower", Scenario { work_time, ..at(0.5) }, 0.2, 10.0),
            ("others take half", Scenario { others: capacity / 2.0, ..at(1.0) }, 0.5, 10.0),
            ("after an outage", Scenario { outage: 30.0..90.0, ..at(0.5) }, 1.0, 10.0),
            ("only charges queue", Scenario { has_fast_queries: true, ..at(2.0) }, 1.0, 10.0),
        ] {
            let name = format!("{kind:?}, {capacity}/s, {sites} sites, {name}");
            // A site with few responses misses the target.
            let floors = [if capacity * share < 2.0 * sites as f64 { 40 } else { 85 }, 98, 98];
            misses.score(&name, floors, |seed| {
                overload_scores(&scenario, capacity * share, deadline_s, seed)
            });
        }
    }
    misses.assert_none();
}

const SIZES: [(f64, usize); 2] = [(20.0, 1), (20.0, 3)];

#[test]
fn a_queueing_wallet_keeps_selling() {
    check_overloads(Kind::Wallet, &SIZES);
}

#[test]
#[ignore = "takes seconds: .ci/run"]
fn a_queueing_http_channel_keeps_selling() {
    check_overloads(Kind::Http, &SIZES);
}

#[test]
#[ignore = "takes seconds: .ci/run"]
fn a_queueing_native_channel_keeps_selling() {
    check_overloads(Kind::Native, &SIZES);
}

#[test]
#[ignore = "takes seconds: .ci/run"]
fn a_queueing_acquirer_keeps_selling() {
    check_overloads(Kind::Cards, &SIZES);
}

#[test]
#[ignore = "takes seconds: .ci/run"]
fn without_the_limit_every_kind_collapses_and_stays_down() {
    for kind in [Kind::Wallet, Kind::Http, Kind::Native, Kind::Cards] {
        let scenario = Scenario { budget: NO_LIMIT, ..Scenario::queueing(kind, 1, 20.0, 2.0) };
        let [during, _, afterwards] = overload_scores(&scenario, 20.0, 15.0, 0);
        assert_eq!([during, afterwards], [0.0; 2], "{kind:?}");
    }
}

fn check_slow_providers(kind: Kind, sizes: &[(f64, usize)]) {
    let mut misses = Misses::default();
    for &(rate, sites) in sizes {
        let with = |work_time| Scenario {
            workers: 0,
            work_time,
            slowness: vec![(0.0, kind.timeout_s() / 15.0)],
            rates: (rate, rate),
            ..Scenario::queueing(kind, sites, 0.0, 0.0)
        };
        let rush = (rate, rate / 10.0);
        for (name, scenario) in [
            ("3 s", with(|at_s, _| step(3.0, at_s))),
            ("6 s", with(|at_s, _| step(6.0, at_s))),
            ("12 s", with(|at_s, random| step(12.0, at_s) + 0.05 * unit(random))),
            ("about 6 s", with(|at_s, random| log_normal(step(6.0, at_s), 0.3, random))),
            ("exponential", with(|at_s, random| -step(2.0, at_s) * unit(random).ln())),
            ("rise to 4 s", with(|at_s, random| log_normal(ramp(4.0, at_s), 0.2, random))),
            ("rise to 8 s", with(|at_s, random| log_normal(ramp(8.0, at_s), 0.2, random))),
            ("3 s, then 7 s", with(|at_s, _| step(if at_s < 70.0 { 3.0 } else { 7.0 }, at_s))),
            ("20 % lost", Scenario { lost_percent: 20, ..with(|_, _| 0.4) }),
            ("tenfold rush", Scenario { rates: rush, ..with(|_, it| log_normal(2.0, 0.3, it)) }),
            ("after an outage", Scenario { outage: 30.0..90.0, ..with(|_, _| 0.4) }),
        ] {
            let scored = &(INCIDENT.start.max(scenario.outage.end)..INCIDENT.end);
            let completed = |budget, seed| {
                let sales = &run(&Scenario { budget, ..scenario.clone() }, seed);
                count(sales, scored, paid_within(kind.timeout_s() + 3.5))
                    / count(sales, scored, |_| true)
            };
            // The end of an outage shows only when a request times out and frees its slot. At 12 s,
            // random bursts reach the loose limit.
            let floor = if scenario.outage.is_empty() && name != "12 s" { 95 } else { 90 };
            let name = format!("{kind:?}, {rate}/s, {sites} sites, {name}");
            misses.score(
                &name,
                [floor],
                |seed| [completed(None, seed) / completed(NO_LIMIT, seed)],
            );
        }
    }
    misses.assert_none();
}

#[test]
#[ignore = "takes seconds: .ci/run"]
fn a_slow_wallet_that_keeps_up_keeps_its_sales() {
    check_slow_providers(Kind::Wallet, &[(1.0, 1), (5.0, 3), (20.0, 1)]);
}

#[test]
#[ignore = "takes seconds: .ci/run"]
fn other_slow_channels_keep_their_sales() {
    for kind in [Kind::Http, Kind::Native, Kind::Cards] {
        check_slow_providers(kind, &[(10.0, 1)]);
    }
}

#[test]
#[ignore = "takes seconds: .ci/run"]
fn the_excess_takes_the_standby_and_the_other_sales_return_for_good() {
    let mut misses = Misses::default();
    for (kind, sites) in [(Kind::Wallet, 1), (Kind::Wallet, 3), (Kind::Http, 1), (Kind::Http, 3)] {
        for times in [1.2, 2.0, 5.0] {
            let it =
                Scenario { has_standby: true, ..Scenario::known_queue(kind, sites, 20.0, times) };
            let name = format!("{kind:?}, {sites} sites, {times} times, with a standby");
            misses.score(&name, [95, 70, 98], |seed| {
                let sales = &run(&it, seed);
                let at_first = |period: &_| count(sales, period, |it| it.channel == 1);
                let tens = (3..15).map(|ten| f64::from(ten * 10)..f64::from(ten * 10 + 10));
                let is_half_used = Vec::from_iter(tens.map(|it| at_first(&it) >= 100.0));
                let departures = is_half_used.windows(2).filter(|it| it[0] && !it[1]).count();
                assert!(departures <= 1, "{name}, seed {seed}: {is_half_used:?}");
                [
                    count(sales, &SCORED, paid_within(10.0)) / count(sales, &SCORED, |_| true),
                    at_first(&SCORED) / (20.0 * (SCORED.end - SCORED.start)),
                    at_first(&AFTERWARDS) / count(sales, &AFTERWARDS, |_| true),
                ]
            });
        }
    }
    misses.assert_none();
}

#[test]
fn quick_declines_do_not_hide_a_queue() {
    let mut misses = Misses::default();
    for kind in [Kind::Wallet, Kind::Http, Kind::Native, Kind::Cards] {
        for declined_percent in [1, 10] {
            let it = Scenario { declined_percent, ..Scenario::queueing(kind, 1, 20.0, 2.0) };
            misses.score(&format!("{kind:?}, {declined_percent} % declined"), [75, 95], |seed| {
                let (sales, late) = (&run(&it, seed), &(110.0..INCIDENT.end));
                let payable = count(sales, &AFTERWARDS, |it| !it.is_declined);
                [
                    count(sales, late, paid_within(10.0)) / (20.0 * (late.end - late.start)),
                    count(sales, &AFTERWARDS, paid_within(10.0)) / payable,
                ]
            });
        }
    }
    misses.assert_none();
}

#[test]
fn a_healthy_second_address_takes_the_excess_of_the_first() {
    let mut misses = Misses::default();
    for times in [1.2, 2.0] {
        let it = Scenario {
            has_second_address: true,
            ..Scenario::queueing(Kind::Wallet, 1, 20.0, times)
        };
        misses.score(&format!("{times} times, with a second address"), [95], |seed| {
            let sales = &run(&it, seed);
            [count(sales, &INCIDENT, paid_within(18.5)) / count(sales, &INCIDENT, |_| true)]
        });
    }
    misses.assert_none();
}

#[test]
fn a_wallet_that_returns_slow_from_an_outage_regains_its_sales() {
    let mut misses = Misses::default();
    let work_times: [(_, WorkTime); 3] =
        [("3 s", |_, _| 3.0), ("6 s", |_, _| 6.0), ("12 s", |_, _| 12.0)];
    for (name, work_time) in work_times {
        let calm = Scenario::queueing(Kind::Wallet, 1, 0.0, 0.0);
        let scenario = Scenario { work_time, rates: (10.0, 10.0), outage: 30.0..60.0, ..calm };
        misses.score(&format!("{name} after an outage"), [95], |seed| {
            let (sales, scored) = (&run(&scenario, seed), &(150.0..SALES_END_S));
            [count(sales, scored, paid_within(18.5)) / count(sales, scored, |_| true)]
        });
    }
    misses.assert_none();
}

#[test]
fn a_wallet_that_was_taken_for_a_queue_regains_its_sales_while_it_is_still_slow() {
    let mut misses = Misses::default();
    // Just above the tight budget, the wallet can still pass for a queue at the limit's floor.
    for (later_s, floor) in [(2.5, 95), (4.0, 40), (5.5, 95), (8.0, 95)] {
        let scenario = Scenario {
            work_time: |_, random| log_normal(1.0, 0.2, random),
            slowness: vec![(30.0, 0.4), (35.0, 13.0), (55.0, 13.0), (60.0, later_s)],
            rates: (15.0, 15.0),
            ..Scenario::queueing(Kind::Wallet, 1, 0.0, 0.0)
        };
        misses.score(&format!("13 s, then {later_s} s"), [floor], |seed| {
            let (sales, scored) = (&run(&scenario, seed), &(170.0..SALES_END_S));
            [count(sales, scored, paid_within(18.5)) / count(sales, scored, |_| true)]
        });
    }
    misses.assert_none();
}

#[test]
fn payments_in_doubt_are_resolved_while_the_overload_lasts() {
    for kind in [Kind::Wallet, Kind::Http] {
        let flood = Scenario { rates: (40.0, 40.0), ..Scenario::known_queue(kind, 3, 20.0, 0.0) };
        let sales = &run(&Scenario { outage: 30.0..60.0, ..flood }, 0);
        let outage = &(30.0..60.0);
        assert!(count(sales, outage, |it| it.is_lost) > 30.0);
        assert_eq!(count(sales, outage, |it| it.is_lost && !it.is_final), 0.0, "{kind:?}");
        assert!(count(sales, &(80.0..110.0), paid_within(10.0)) > 0.45 * 20.0 * 30.0, "{kind:?}");
    }
}

#[test]
fn the_cancellations_of_a_busy_wallets_outage_end_after_it() {
    let busy = Scenario { rates: (18.0, 18.0), ..Scenario::queueing(Kind::Wallet, 1, 20.0, 0.0) };
    let sales = &run(&Scenario { outage: 30.0..100.0, cancel_after_s: Some(20.0), ..busy }, 0);
    assert!(count(sales, &INCIDENT, |it| it.is_lost) > 200.0);
    assert_eq!(count(sales, &INCIDENT, |it| it.is_lost && !it.is_final), 0.0);
}

#[test]
fn the_queries_of_an_outage_do_not_fill_the_queue_after_it() {
    let mut misses = Misses::default();
    for sites in [1, 3] {
        let calm = Scenario::queueing(Kind::Wallet, sites, 20.0, 0.0);
        let scenario = Scenario { outage: 30.0..90.0, rates: (10.0, 10.0), ..calm };
        misses.score(&format!("{sites} sites"), [95], |seed| {
            let (sales, scored) = (&run(&scenario, seed), &(100.0..INCIDENT.end));
            [count(sales, scored, paid_within(10.0)) / count(sales, scored, |_| true)]
        });
    }
    misses.assert_none();
}

#[test]
fn a_slow_wallet_that_loses_responses_has_no_paid_barcode_reversed_or_left_in_doubt() {
    for seconds in [6.0, 9.0] {
        let scenario = Scenario {
            lost_percent: 10,
            work_time: |_, random| log_normal(1.0, 0.1, random),
            slowness: vec![(30.0, 0.4), (31.0, seconds)],
            rates: (5.0, 5.0),
            ..Scenario::queueing(Kind::Wallet, 1, 0.0, 0.0)
        };
        let is_unpaid = |it: &Sale| it.is_charged && it.paid_after_s.is_none();
        assert_eq!(count(&run(&scenario, 0), &INCIDENT, is_unpaid), 0.0, "{seconds} s");
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "takes minutes: .ci/run long"]
    fn a_large_wallet_keeps_selling() {
        check_overloads(Kind::Wallet, &[(200.0, 3)]);
        check_slow_providers(Kind::Wallet, &[(200.0, 3)]);
    }
}
