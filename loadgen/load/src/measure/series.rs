//! A phase's figures per tenth of a second, in bounded memory.
//!
//! Latencies and failures are recorded at the request's planned time, everything else when it
//! happened. When a phase needs too many points, the interval doubles. Histograms merge, so the
//! percentiles stay correct.

use loadgen_common::latency::Latency;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The initial length of an interval.
const INTERVAL_NS: u64 = 100_000_000;
/// The maximum number of intervals.
const POINTS_MAX: usize = 3_000;
/// Longer phases get no preset interval: they often stop early, and should keep their detail.
const RESERVED_MAX: Duration = Duration::from_secs(3_600);
/// The requests that an interval needs on average, so that a chart does not show mere noise.
const REQUESTS_MIN: usize = 50;
/// Smoothing leaves at least this many intervals.
const POINTS_MIN: usize = 10;

/// One interval.
#[derive(Clone)]
struct Point {
    planned: u32,
    sent: u32,
    ok: u32,
    by_site: BTreeMap<u8, u32>,
    failed: BTreeMap<&'static str, u32>,
    timed_out: u32,
    in_flight: u32,
    waiting: u32,
    late: Latency,
    latency: Latency,
}

/// The figures of a phase over time.
#[derive(Clone, Default)]
pub struct Timeline {
    from_ns: u64,
    /// The length of an interval, or 0 in a default timeline that was never started.
    interval_ns: u64,
    points: Vec<Point>,
}

/// A timeline as written to the JSON: one array per figure, one value per interval.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Columns {
    interval_ms: u64,
    planned: Vec<u32>,
    sent: Vec<u32>,
    ok: Vec<u32>,
    /// Expected responses, by the responding site.
    by_site: BTreeMap<String, Vec<u32>>,
    /// Failed requests by cause, at their planned time.
    failed: BTreeMap<String, Vec<u32>>,
    /// Latency by planned time, or `null` if there is no data or failures make it infinite.
    p50_us: Vec<Option<u64>>,
    p90_us: Vec<Option<u64>>,
    p99_us: Vec<Option<u64>>,
    max_us: Vec<Option<u64>>,
    /// Requests that never got a response, by planned time.
    never: Vec<u32>,
    in_flight: Vec<u32>,
    waiting: Vec<u32>,
    late_p99_us: Vec<u64>,
    late_max_us: Vec<u64>,
}

impl Point {
    fn new() -> Self {
        Self {
            planned: 0,
            sent: 0,
            ok: 0,
            by_site: BTreeMap::new(),
            failed: BTreeMap::new(),
            timed_out: 0,
            in_flight: 0,
            waiting: 0,
            late: Latency::growing(),
            latency: Latency::growing(),
        }
    }

    fn add(&mut self, other: &Self) {
        self.planned += other.planned;
        self.sent += other.sent;
        self.ok += other.ok;
        self.timed_out += other.timed_out;
        other.by_site.iter().for_each(|(site, n)| *self.by_site.entry(*site).or_default() += n);
        other.failed.iter().for_each(|(cause, n)| *self.failed.entry(*cause).or_default() += n);
        // These are gauges, so keep the peak, not the sum.
        self.in_flight = self.in_flight.max(other.in_flight);
        self.waiting = self.waiting.max(other.waiting);
        self.late.add(&other.late);
        self.latency.add(&other.latency);
    }
}

impl Timeline {
    /// A timeline for a phase that starts at `from_ns`.
    pub(crate) fn new(from_ns: u64) -> Self {
        Self { from_ns, interval_ns: INTERVAL_NS, points: Vec::new() }
    }

    /// Chooses the interval for a phase of this length in advance. Merging thousands of histograms
    /// under load would stall the generator.
    pub(crate) fn reserve(&mut self, length: Duration) {
        if length < RESERVED_MAX {
            self.coarsen_to_fit(length.as_nanos() as u64);
        }
        self.points.reserve(POINTS_MAX);
    }

    fn coarsen_to_fit(&mut self, since_ns: u64) {
        while since_ns / self.interval_ns >= POINTS_MAX as u64 {
            self.coarsen();
        }
    }

    fn at(&mut self, ns: u64) -> &mut Point {
        let since_ns = ns.saturating_sub(self.from_ns);
        self.coarsen_to_fit(since_ns);
        let at = (since_ns / self.interval_ns) as usize;
        if self.points.len() <= at {
            self.points.resize_with(at + 1, Point::new);
        }
        &mut self.points[at]
    }

    /// Lengthens the intervals of a low rate until each has enough requests.
    pub fn smoothed(mut self) -> Self {
        let planned: usize = self.points.iter().map(|point| point.planned as usize).sum();
        while self.points.len() >= 2 * POINTS_MIN && planned < self.points.len() * REQUESTS_MIN {
            self.coarsen();
        }
        self
    }

    /// Records that the generator picked up a due request at `now_ns`.
    pub(crate) fn record_due(&mut self, planned_ns: u64, now_ns: u64) {
        self.at(planned_ns).planned += 1;
        self.at(now_ns).late.record(now_ns.saturating_sub(planned_ns));
    }

    pub(crate) fn sent(&mut self, sent_ns: u64) {
        self.at(sent_ns).sent += 1;
    }

    /// Records an expected response from `site`.
    pub(crate) fn ok(&mut self, planned_ns: u64, now_ns: u64, site: u8) {
        let point = self.at(now_ns);
        point.ok += 1;
        *point.by_site.entry(site).or_default() += 1;
        self.at(planned_ns).latency.record(now_ns.saturating_sub(planned_ns));
    }

    pub(crate) fn failed(&mut self, planned_ns: u64, cause: &'static str) {
        let point = self.at(planned_ns);
        *point.failed.entry(cause).or_default() += 1;
        point.latency.record_infinite();
    }

    pub(crate) fn timed_out(&mut self, planned_ns: u64) {
        self.at(planned_ns).timed_out += 1;
    }

    /// Records how many requests are currently in flight and waiting to be sent.
    pub(crate) fn record_gauges(&mut self, now_ns: u64, in_flight: usize, waiting: usize) {
        let point = self.at(now_ns);
        point.in_flight = point.in_flight.max(in_flight as u32);
        point.waiting = point.waiting.max(waiting as u32);
    }

    /// Returns the responses by site in the last second's complete intervals.
    pub(crate) fn last_second(&self) -> Vec<(u8, u64)> {
        let count = (1_000_000_000 / self.interval_ns).max(1) as usize;
        let full = self.points.len().saturating_sub(1);
        let mut sites: BTreeMap<u8, u64> = BTreeMap::new();
        for (site, count) in
            self.points[full.saturating_sub(count)..full].iter().flat_map(|one| &one.by_site)
        {
            *sites.entry(*site).or_default() += u64::from(*count);
        }
        sites.into_iter().collect()
    }

    /// Merges the figures of another worker of the same phase.
    pub(crate) fn add(&mut self, mut other: Self) {
        if self.interval_ns == 0 {
            *self = other;
            return;
        }
        while self.interval_ns < other.interval_ns {
            self.coarsen();
        }
        while other.interval_ns > 0 && other.interval_ns < self.interval_ns {
            other.coarsen();
        }
        if self.points.len() < other.points.len() {
            self.points.resize_with(other.points.len(), Point::new);
        }
        for (all, one) in self.points.iter_mut().zip(&other.points) {
            // The workers run concurrently, so their gauges add up.
            let (in_flight, waiting) = (all.in_flight + one.in_flight, all.waiting + one.waiting);
            all.add(one);
            (all.in_flight, all.waiting) = (in_flight, waiting);
        }
    }

    /// Doubles the length of the intervals by merging them in pairs.
    fn coarsen(&mut self) {
        let pairs = self.points.chunks(2).map(|pair| {
            let mut first = pair[0].clone();
            pair.iter().skip(1).for_each(|second| first.add(second));
            first
        });
        self.points = pairs.collect();
        self.interval_ns *= 2;
    }

    /// Drops the intervals after `end_ns`, counted from the start.
    pub fn truncate(&mut self, end_ns: u64) {
        if self.interval_ns > 0 {
            self.points.truncate(end_ns.div_ceil(self.interval_ns) as usize);
        }
    }

    /// Converts the timeline into one array per figure.
    pub fn columns(&self) -> Columns {
        let points = &self.points;
        let of = |value: &dyn Fn(&Point) -> u32| points.iter().map(value).collect::<Vec<u32>>();
        let us = |ns: Option<u64>| ns.map(|ns| ns / 1_000);
        let quantile =
            |share: f64| points.iter().map(|point| us(point.latency.quantile(share))).collect();
        let late = |share: f64| {
            points.iter().map(|point| us(point.late.quantile(share)).unwrap_or(0)).collect()
        };
        let sites: BTreeSet<u8> =
            points.iter().flat_map(|point| point.by_site.keys()).copied().collect();
        let causes: BTreeSet<&str> =
            points.iter().flat_map(|point| point.failed.keys()).copied().collect();
        let site = |site: u8| of(&|point| point.by_site.get(&site).copied().unwrap_or(0));
        let cause = |cause: &str| of(&|point| point.failed.get(cause).copied().unwrap_or(0));
        Columns {
            interval_ms: self.interval_ns / 1_000_000,
            planned: of(&|point| point.planned),
            sent: of(&|point| point.sent),
            ok: of(&|point| point.ok),
            by_site: sites.into_iter().map(|id| (id.to_string(), site(id))).collect(),
            failed: causes.into_iter().map(|name| (name.to_owned(), cause(name))).collect(),
            p50_us: quantile(0.5),
            p90_us: quantile(0.9),
            p99_us: quantile(0.99),
            max_us: quantile(1.0),
            never: of(&|point| point.timed_out),
            in_flight: of(&|point| point.in_flight),
            waiting: of(&|point| point.waiting),
            late_p99_us: late(0.99),
            late_max_us: late(1.0),
        }
    }

    pub(crate) fn interval_ns(&self) -> u64 {
        self.interval_ns
    }

    /// Latencies of each interval; failed requests count as infinite.
    pub(crate) fn latencies(&self) -> impl Iterator<Item = &Latency> {
        self.points.iter().map(|point| &point.latency)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const START: u64 = 5_000 * MS;

    fn at(ms: u64) -> u64 {
        START + ms * MS
    }

    #[test]
    fn a_reserved_timeline_merges_nothing_during_the_phase() {
        let mut series = Timeline::new(0);
        series.reserve(Duration::from_secs(610));
        let before = (series.interval_ns, series.points.capacity());
        (0..=610).for_each(|second| series.sent(second * 1_000_000_000));
        assert_eq!((series.interval_ns, series.points.capacity()), before);
    }

    #[test]
    fn a_low_rate_gets_longer_intervals_and_a_high_one_keeps_them() {
        let interval_ms = |every_ms: usize, seconds: u64| {
            let mut series = Timeline::new(START);
            (0..seconds * 1_000).step_by(every_ms).for_each(|ms| series.record_due(at(ms), at(ms)));
            let columns = series.smoothed().columns();
            let planned = u64::from(columns.planned.iter().sum::<u32>());
            assert_eq!(planned, seconds * 1_000 / every_ms as u64);
            columns.interval_ms
        };
        assert_eq!(interval_ms(1, 60), 100);
        assert_eq!(interval_ms(50, 60), 3_200);
        assert_eq!(interval_ms(50, 5), 400, "a short run keeps enough points for a line");
    }

    #[test]
    fn latency_and_failures_count_at_the_planned_time_and_responses_on_arrival() {
        let mut series = Timeline::new(START);
        series.record_due(at(50), at(51));
        series.sent(at(52));
        series.ok(at(50), at(250), 2);
        series.failed(at(60), "NO_LEADER");
        series.timed_out(at(60));
        series.record_gauges(at(220), 7, 3);
        series.record_gauges(at(230), 4, 9);
        let columns = series.columns();
        assert_eq!((&columns.planned, &columns.sent), (&vec![1, 0, 0], &vec![1, 0, 0]));
        assert_eq!(columns.ok, [0, 0, 1]);
        assert_eq!(columns.by_site["2"], [0, 0, 1]);
        assert_eq!((columns.by_site.len(), columns.failed.len()), (1, 1));
        assert_eq!(
            (&columns.failed["NO_LEADER"], &columns.never),
            (&vec![1, 0, 0], &vec![1, 0, 0])
        );
        let p50 = columns.p50_us[0].unwrap();
        assert!((200_000..=202_000).contains(&p50), "{p50}");
        // The one that failed is the slowest.
        assert_eq!((columns.p99_us[0], columns.max_us[0], columns.p50_us[2]), (None, None, None));
        assert_eq!((columns.in_flight[2], columns.waiting[2]), (7, 9));
        assert!((1_000..=1_010).contains(&columns.late_max_us[0]));
    }

    #[test]
    fn a_failed_request_is_the_slowest_of_its_interval() {
        for cause in ["OVERLOADED", "NOT_SENT", "UNANSWERED"] {
            let mut series = Timeline::new(START);
            (0..9).for_each(|n| series.ok(at(n), at(n + 5), 1));
            series.failed(at(9), cause);
            // The next interval is not affected.
            series.ok(at(110), at(115), 1);
            let columns = series.columns();
            assert!(columns.p90_us[0].is_some() && columns.max_us[1].is_some(), "{cause}");
            assert_eq!((columns.p99_us[0], columns.max_us[0]), (None, None), "{cause}");
        }
    }

    #[test]
    fn a_long_phase_is_coarsened_and_loses_nothing() {
        let (mut series, seconds) = (Timeline::new(START), 1_000);
        for second in 0..seconds {
            for n in 0..10 {
                let planned = at(second * 1_000 + n * 100);
                series.record_due(planned, planned);
                series.sent(planned);
                series.ok(planned, planned + (n + 1) * MS, (second % 3) as u8 + 1);
            }
        }
        assert!(series.points.len() <= POINTS_MAX);
        let columns = series.columns();
        assert_eq!(columns.interval_ms, 400);
        assert_eq!(columns.ok.len(), 2_500);
        assert_eq!(columns.ok.iter().sum::<u32>(), 10_000);
        assert_eq!(columns.planned.iter().sum::<u32>(), 10_000);
        let by_site: u32 = columns.by_site.values().flatten().sum();
        assert_eq!((columns.by_site.len(), by_site), (3, 10_000));
        // The merged interval holds requests 0 to 3, and has their exact percentiles.
        assert!((4_000..=4_050).contains(&columns.max_us[0].unwrap()));
        assert!((2_000..=2_050).contains(&columns.p50_us[0].unwrap()));
    }

    #[test]
    fn a_distant_time_does_not_exceed_the_size_limit() {
        let mut series = Timeline::new(0);
        series.ok(0, MS, 1);
        series.failed(u64::MAX / 4, "UNANSWERED");
        assert!(series.points.len() <= POINTS_MAX);
        let columns = series.columns();
        assert_eq!((columns.ok[0], columns.failed["UNANSWERED"].iter().sum::<u32>()), (1, 1));
    }

    #[test]
    fn the_end_can_be_cut_off() {
        let mut series = Timeline::new(0);
        (0..10).for_each(|n| series.sent(n * 100 * MS));
        let mut timeline = series;
        timeline.truncate(250 * MS);
        assert_eq!(timeline.columns().sent.len(), 3);
    }

    /// Builds a worker's timeline from pairs of planned and response times, in milliseconds.
    fn timeline(responses: &[(u64, u64)]) -> Timeline {
        let mut series = Timeline::new(START);
        for (planned, done) in responses {
            series.record_due(at(*planned), at(*planned));
            series.sent(at(*planned));
            series.ok(at(*planned), at(*done), 1);
        }
        series
    }

    #[test]
    fn workers_add_up_interval_by_interval_at_its_boundaries() {
        // One worker has the last millisecond of an interval, and the other has the first.
        let mut all = timeline(&[(99, 100), (200, 299)]);
        all.add(timeline(&[(100, 199), (299, 300), (450, 460)]));
        let columns = all.columns();
        assert_eq!(columns.interval_ms, 100);
        assert_eq!(columns.planned, [1, 1, 2, 0, 1]);
        assert_eq!(columns.ok, [0, 2, 1, 1, 1]);
        // Percentiles cover both workers.
        let (p50, max) = (columns.p50_us[2].unwrap(), columns.max_us[2].unwrap());
        assert!((1_000..=1_010).contains(&p50), "{p50}");
        assert!((99_000..=99_999).contains(&max), "{max}");
        assert_eq!((columns.p50_us[3], columns.planned.iter().sum::<u32>()), (None, 5));
    }

    #[test]
    fn the_sum_is_independent_of_the_order_of_workers_and_responses() {
        let (one, other) = ([(10, 250), (20, 30), (240, 260)], [(5, 6), (110, 390), (330, 340)]);
        let (mut forth, mut back) = (timeline(&one), timeline(&other));
        forth.add(timeline(&other));
        back.add(timeline(&one));
        let mut responses = [one, other].concat();
        // Responses arrive in a different order than planned.
        responses.sort_unstable_by_key(|(planned, done)| (planned % 7, *done));
        let together = timeline(&responses);
        for sum in [forth, back] {
            let (sum, whole) = (sum.columns(), together.columns());
            assert_eq!(
                (&sum.planned, &sum.sent, &sum.ok),
                (&whole.planned, &whole.sent, &whole.ok)
            );
            assert_eq!((&sum.p50_us, &sum.max_us), (&whole.p50_us, &whole.max_us));
            assert_eq!(sum.by_site, whole.by_site);
        }
    }

    #[test]
    fn a_worker_without_responses_adds_only_its_failures() {
        let responses = [(10, 20), (310, 320)];
        let mut all = timeline(&responses);
        let before = all.columns();
        // Empty timelines change nothing.
        all.add(Timeline::default());
        all.add(Timeline::new(START));
        assert_eq!((all.columns().ok, all.columns().max_us), (before.ok, before.max_us));
        let mut empty = Timeline::default();
        empty.add(timeline(&responses));
        assert_eq!(empty.columns().ok, all.columns().ok);
        // This worker's requests all failed, over a longer time.
        let mut gap = Timeline::new(START);
        for ms in (0..500).step_by(50) {
            gap.record_due(at(ms), at(ms));
            gap.failed(at(ms), "UNANSWERED");
            gap.timed_out(at(ms));
        }
        gap.record_gauges(at(10), 4, 2);
        all.add(gap);
        let columns = all.columns();
        assert_eq!(columns.planned, [3, 2, 2, 3, 2]);
        assert_eq!((columns.ok, columns.never), (vec![1, 0, 0, 1, 0], vec![2; 5]));
        assert_eq!(columns.failed["UNANSWERED"], [2; 5]);
        // At most one of three requests succeeded, so the median is infinite.
        assert_eq!((columns.p50_us, columns.max_us), (vec![None; 5], vec![None; 5]));
        assert_eq!((columns.in_flight[0], columns.waiting[0]), (4, 2));
    }

    #[test]
    fn merged_timelines_take_the_longer_interval() {
        let long = || {
            let mut series = Timeline::new(START);
            // This exceeds `POINTS_MAX`, so the interval doubles once.
            series.ok(at(50), at(60), 2);
            series.ok(at(POINTS_MAX as u64 * 100 + 50), at(POINTS_MAX as u64 * 100 + 60), 2);
            series
        };
        let short = || timeline(&[(10, 20), (110, 120), (210, 220)]);
        let (mut forth, mut back) = (long(), short());
        forth.add(short());
        back.add(long());
        for sum in [forth, back] {
            assert_eq!(sum.interval_ns(), 2 * INTERVAL_NS);
            let columns = sum.columns();
            assert_eq!((columns.ok[0], columns.ok[1]), (3, 1));
            assert_eq!(columns.ok.iter().sum::<u32>(), 5);
            assert_eq!((columns.by_site["1"][0], columns.by_site["2"][0]), (2, 1));
        }
    }

    #[test]
    fn sites_and_causes_are_merged_across_workers() {
        let of = |sites: std::ops::Range<u8>, cause| {
            let mut series = Timeline::new(START);
            sites.for_each(|site| series.ok(at(1), at(2), site));
            series.failed(at(1), cause);
            series
        };
        let mut all = of(1..4, "NO_LEADER");
        all.add(of(3..5, "OVERLOADED"));
        let columns = all.columns();
        assert_eq!((columns.by_site["3"][0], columns.by_site["4"][0]), (2, 1));
        assert_eq!((columns.failed["NO_LEADER"][0], columns.failed["OVERLOADED"][0]), (1, 1));
    }
}
