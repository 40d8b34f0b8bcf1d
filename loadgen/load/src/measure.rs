//! A run's measurements. *Planned* latency, the main figure, counts from a request's scheduled
//! time, and *raw* latency from its actual send. *Lateness* is the delay between those times.
//!
//! A rejected, timed-out or unsent request counts as infinitely slow, because its client never got
//! the result. A request is *admitted* if it was sent and not rejected.

pub mod goal;
pub mod hlog;
pub mod host;
pub mod live;
pub(super) mod machine;
pub mod sales;
pub mod series;
pub mod trace;

use crate::plan::Op;
use live::Frame;
pub use loadgen_common::latency::Latency;
use protocol::code::{Code, OrderState, RefundState};
use sales::{Outcomes, Sale};
use series::Timeline;
use std::collections::BTreeMap;
use std::time::Duration;

/// The measurements of one operation.
#[derive(Default)]
pub(crate) struct OpStats {
    /// Latency from the planned time. It is infinite for rejected, timed-out and unsent requests.
    pub(crate) planned: Latency,
    /// Latency from the actual send, for admitted requests.
    pub(crate) raw: Latency,
    pub(crate) sent: u64,
    /// Requests that got the expected response.
    pub(crate) ok: u64,
    /// Rejections and other unexpected responses.
    pub(crate) rejected: u64,
    /// Requests not sent because the concurrency limit was reached or no link was up.
    pub(crate) not_sent: u64,
}

impl OpStats {
    /// Returns the planned latency of admitted requests, for evaluating an overload. It favours a
    /// switch that sheds load, so it is never the main figure.
    pub(crate) fn admitted(&self) -> Latency {
        self.planned.without_infinite(self.rejected + self.not_sent)
    }

    fn add(&mut self, other: &Self) {
        self.planned.add(&other.planned);
        self.raw.add(&other.raw);
        self.sent += other.sent;
        self.ok += other.ok;
        self.rejected += other.rejected;
        self.not_sent += other.not_sent;
    }
}

/// One second of a run.
#[derive(Clone, Copy, Debug, serde::Serialize)]
pub(crate) struct Second {
    /// Seconds from the start of the run.
    pub(crate) at_s: u64,
    pub(crate) sent: u64,
    /// Requests that got the expected response.
    pub(crate) ok: u64,
    #[serde(rename = "refused")]
    pub(crate) rejected: u64,
    /// This and the next three fields are percentiles of the planned latency.
    pub(crate) p50_us: Option<u64>,
    pub(crate) p90_us: Option<u64>,
    pub(crate) p99_us: Option<u64>,
    pub(crate) max_us: Option<u64>,
    /// Rejected, timed-out and unsent requests, which count as infinite in the percentiles.
    pub(crate) never: u64,
}

/// A request's operation and send times, in nanoseconds on the run's clock.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// The request's operation.
    pub op: Op,
    /// The scheduled send time.
    pub planned_ns: u64,
    /// The actual send time.
    pub sent_ns: u64,
}

/// The payment or refund state in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BusinessState {
    /// The state of a payment.
    Order(OrderState),
    /// The state of a refund.
    Refund(RefundState),
}

impl BusinessState {
    /// Name in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Order(state) => state.name(),
            Self::Refund(state) => state.name(),
        }
    }
}

/// Counts by name.
type Counts = BTreeMap<&'static str, u64>;

/// Everything one run measured.
#[derive(Default)]
pub struct Measurements {
    /// The start of the measured span. Requests planned earlier are warm-up.
    from_ns: u64,
    /// The end of the measured span. Later responses do not count towards rates.
    until_ns: u64,
    /// Per operation, indexed by [`Op`].
    pub(crate) ops: Vec<OpStats>,
    /// The final outcomes of sales. All other fields describe first responses.
    pub(crate) outcomes: Outcomes,
    /// The delay from the planned to the actual send time.
    pub(crate) lateness: Latency,
    /// Time at which the generator was ready to send, minus the planned time. Unlike `lateness`, it
    /// excludes waiting for the switch's concurrency limit.
    pub own_lateness: Latency,
    /// Latency of rejections, which are infinite in the other histograms.
    pub(crate) rejections: Latency,
    codes: Counts,
    /// Failed requests by cause, which is not always the response's code.
    failed: Counts,
    states: Counts,
    pub(crate) sent: u64,
    /// Requests that got a response, with any result code.
    pub responded: u64,
    /// Requests that got the expected response.
    pub ok: u64,
    /// Rejections and other unexpected responses.
    pub rejected: u64,
    /// Expected responses within the measured span.
    pub ok_in_span: u64,
    /// Requests that were sent, but had no response by the deadline.
    pub timed_out: u64,
    /// Requests not sent because the concurrency limit was reached or no link was up.
    pub(crate) not_sent: u64,
    /// The part of `not_sent` that a site's throttle held back.
    pub(crate) throttled: u64,
    /// Requests skipped because the payment that they refer to was not acknowledged.
    pub(crate) skipped: u64,
    /// Responses that came after the deadline or twice.
    pub(crate) late_replies: u64,
    /// Responses that could not be decoded.
    pub(crate) malformed: u64,
    /// Requests resent after a lost connection, or to another site.
    pub resent: u64,
    /// Second responses to requests that were sent to two sites.
    pub second_responses: u64,
    /// Second responses that differed from the first.
    pub differing_responses: u64,
    /// Times that a link was found silent.
    pub silences: u64,
    /// Changes of leader that the sites announced.
    pub(crate) leader_changes: u64,
    /// The counts of overload rejections with a retry hint, and without one.
    pub hints: [u64; 2],
    retried: Counts,
    /// The figures of each completed second.
    pub(crate) seconds: Vec<Second>,
    /// The figures of each tenth of a second, if they are enabled.
    pub(crate) series: Option<Timeline>,
    second: Latency,
    last_totals: (u64, u64, u64),
    all_sent: u64,
    all_ok: u64,
    all_rejected: u64,
}

impl Measurements {
    /// A measurement of requests planned in this span of the run's clock.
    pub fn new(from_ns: u64, until_ns: u64) -> Self {
        let ops = Op::ALL.iter().map(|_| OpStats::default()).collect();
        Self { from_ns, until_ns, ops, second: Latency::small(), ..Self::default() }
    }

    /// Merges a concurrent measurement. It skips `seconds`, whose percentiles cannot be merged,
    /// unlike the histograms of `series`.
    pub(crate) fn add(&mut self, other: &Self) {
        self.ops.iter_mut().zip(&other.ops).for_each(|(all, one)| all.add(one));
        self.outcomes.add(&other.outcomes);
        self.lateness.add(&other.lateness);
        self.own_lateness.add(&other.own_lateness);
        self.rejections.add(&other.rejections);
        for (all, one) in [
            (&mut self.codes, &other.codes),
            (&mut self.failed, &other.failed),
            (&mut self.states, &other.states),
            (&mut self.retried, &other.retried),
        ] {
            one.iter().for_each(|(name, more)| *all.entry(*name).or_default() += more);
        }
        self.seconds.clear();
        for (all, one) in self.hints.iter_mut().zip(other.hints) {
            *all += one;
        }
        for (all, one) in [
            (&mut self.sent, other.sent),
            (&mut self.responded, other.responded),
            (&mut self.ok, other.ok),
            (&mut self.rejected, other.rejected),
            (&mut self.ok_in_span, other.ok_in_span),
            (&mut self.timed_out, other.timed_out),
            (&mut self.not_sent, other.not_sent),
            (&mut self.throttled, other.throttled),
            (&mut self.skipped, other.skipped),
            (&mut self.late_replies, other.late_replies),
            (&mut self.malformed, other.malformed),
            (&mut self.resent, other.resent),
            (&mut self.second_responses, other.second_responses),
            (&mut self.differing_responses, other.differing_responses),
            (&mut self.silences, other.silences),
            (&mut self.leader_changes, other.leader_changes),
            (&mut self.all_sent, other.all_sent),
            (&mut self.all_ok, other.all_ok),
            (&mut self.all_rejected, other.all_rejected),
        ] {
            *all += one;
        }
    }

    /// Ends the measured span early.
    pub(crate) fn end_at(&mut self, now_ns: u64) {
        self.until_ns = self.until_ns.min(now_ns).max(self.from_ns);
    }

    /// Length of the measured span, nanoseconds.
    pub fn span_ns(&self) -> u64 {
        self.until_ns - self.from_ns
    }

    /// The requests that were due in that span.
    pub fn planned(&self) -> u64 {
        self.sent + self.not_sent
    }

    /// Enables the timeline, which starts at `from_ns`.
    pub(crate) fn with_series(self, from_ns: u64, expected: Duration) -> Self {
        let mut series = Timeline::new(from_ns);
        series.reserve(expected);
        Self { series: Some(series), ..self }
    }

    fn is_measured(&self, planned_ns: u64) -> bool {
        planned_ns >= self.from_ns
    }

    fn is_in_span(&self, now_ns: u64) -> bool {
        (self.from_ns..self.until_ns).contains(&now_ns)
    }

    /// Records when the generator picked up a request that was due.
    pub(crate) fn record_due(&mut self, planned_ns: u64, now_ns: u64) {
        if let Some(series) = &mut self.series {
            series.record_due(planned_ns, now_ns);
        }
        if self.is_measured(planned_ns) {
            self.own_lateness.record(now_ns.saturating_sub(planned_ns));
        }
    }

    /// Records the first send of a request.
    pub(crate) fn sent(&mut self, sample: Sample) {
        self.all_sent += 1;
        if let Some(series) = &mut self.series {
            series.sent(sample.sent_ns);
        }
        if self.is_measured(sample.planned_ns) {
            self.sent += 1;
            self.ops[sample.op as usize].sent += 1;
            self.lateness.record(sample.sent_ns.saturating_sub(sample.planned_ns));
        }
    }

    /// Records a planned request that was not sent.
    pub fn not_sent(&mut self, op: Op, planned_ns: u64) {
        self.lose_sale(op, planned_ns, Sale::Failed("DROPPED"));
        self.second.record_infinite();
        if let Some(series) = &mut self.series {
            series.failed(planned_ns, "NOT_SENT");
        }
        if self.is_measured(planned_ns) {
            self.not_sent += 1;
            let stats = &mut self.ops[op as usize];
            stats.not_sent += 1;
            stats.planned.record_infinite();
        }
    }

    /// Records that an unsent request was held back by a site's throttle.
    pub(crate) fn throttled(&mut self, planned_ns: u64) {
        self.throttled += u64::from(self.is_measured(planned_ns));
    }

    pub(crate) fn skipped(&mut self, planned_ns: u64) {
        self.skipped += u64::from(self.is_measured(planned_ns));
    }

    /// Records a site's response.
    pub fn record_response(
        &mut self,
        sample: Sample,
        (code, state): (Code, BusinessState),
        site: u8,
        now_ns: u64,
    ) {
        if let Some(cause) = failure(sample.op, code) {
            self.rejected(sample, code.name(), cause, now_ns);
        } else {
            self.succeeded(sample, code, site, now_ns);
        }
        if code == Code::Ok && self.is_measured(sample.planned_ns) {
            *self.states.entry(state.name()).or_default() += 1;
        }
    }

    /// Records a response that did not come from payswitch, such as a load balancer's.
    pub(crate) fn foreign(&mut self, sample: Sample, name: &'static str, now_ns: u64) {
        self.rejected(sample, name, name, now_ns);
    }

    fn succeeded(&mut self, sample: Sample, code: Code, site: u8, now_ns: u64) {
        if let Some(series) = &mut self.series {
            series.ok(sample.planned_ns, now_ns, site);
        }
        let latency = now_ns.saturating_sub(sample.planned_ns);
        self.all_ok += 1;
        self.second.record(latency);
        self.ok_in_span += u64::from(self.is_in_span(now_ns));
        self.outcomes.served_in_span += u64::from(sample.op != Op::Pay && self.is_in_span(now_ns));
        if self.is_measured(sample.planned_ns) {
            self.responded += 1;
            *self.codes.entry(code.name()).or_default() += 1;
            self.ok += 1;
            let stats = &mut self.ops[sample.op as usize];
            stats.ok += 1;
            stats.planned.record(latency);
            stats.raw.record(now_ns.saturating_sub(sample.sent_ns));
        }
    }

    fn rejected(&mut self, sample: Sample, code: &'static str, cause: &'static str, now_ns: u64) {
        if let Some(series) = &mut self.series {
            series.failed(sample.planned_ns, cause);
        }
        self.lose_sale(sample.op, sample.planned_ns, Sale::Rejected(cause));
        self.all_rejected += 1;
        self.second.record_infinite();
        if self.is_measured(sample.planned_ns) {
            self.responded += 1;
            *self.codes.entry(code).or_default() += 1;
            self.rejected += 1;
            let stats = &mut self.ops[sample.op as usize];
            stats.rejected += 1;
            stats.planned.record_infinite();
            *self.failed.entry(cause).or_default() += 1;
            self.rejections.record(now_ns.saturating_sub(sample.planned_ns));
        }
    }

    /// Counts whether a final overload rejection carries the required retry hint.
    pub(crate) fn hint(&mut self, code: Code, retry_after_ms: u32) {
        if matches!(code, Code::Overloaded | Code::RateLimited) {
            self.hints[usize::from(retry_after_ms == 0)] += 1;
        }
    }

    /// Counts a response after which the request is retried, elsewhere or later.
    pub(crate) fn retried(&mut self, code: Code) {
        *self.retried.entry(code.name()).or_default() += 1;
    }

    /// Returns the responses that caused a retry, by result code.
    pub fn retried_by_code(&self) -> Counts {
        self.retried.clone()
    }

    /// Records a request whose deadline passed without a response.
    pub(crate) fn timed_out(&mut self, sample: Sample) {
        self.lose_sale(sample.op, sample.planned_ns, Sale::Failed("UNANSWERED"));
        self.second.record_infinite();
        if let Some(series) = &mut self.series {
            series.failed(sample.planned_ns, "UNANSWERED");
            series.timed_out(sample.planned_ns);
        }
        if self.is_measured(sample.planned_ns) {
            self.timed_out += 1;
            let stats = &mut self.ops[sample.op as usize];
            stats.planned.record_infinite();
            stats.raw.record_infinite();
        }
    }

    /// Closes a second of the live view.
    pub(crate) fn close_second(&mut self, at_s: u64) -> Second {
        let (sent, ok, rejected) = self.last_totals;
        let us = |ns: Option<u64>| ns.map(|ns| ns / 1_000);
        let second = Second {
            at_s,
            sent: self.all_sent - sent,
            ok: self.all_ok - ok,
            rejected: self.all_rejected - rejected,
            p50_us: us(self.second.quantile(0.5)),
            p90_us: us(self.second.quantile(0.9)),
            p99_us: us(self.second.quantile(0.99)),
            max_us: us(self.second.max()),
            never: self.second.infinite(),
        };
        self.last_totals = (self.all_sent, self.all_ok, self.all_rejected);
        self.second.clear();
        self.seconds.push(second);
        second
    }

    /// Closes a second, and returns what the live view shows of the measurements.
    pub(crate) fn frame(&mut self, at_s: u64, duration: Option<Duration>) -> Frame {
        Frame {
            second: self.close_second(at_s),
            duration_s: duration.map(|duration| duration.as_secs_f64().ceil() as u64),
            in_flight: 0,
            waiting: 0,
            late_us: self.own_lateness.quantile(0.99).map_or(0, |ns| ns / 1_000),
            connected: true,
            codes: self.by_code(),
            sites: self.series.as_ref().map_or_else(Vec::new, Timeline::last_second),
            timed_out: self.timed_out,
            not_sent: self.not_sent,
            note: None,
        }
    }

    /// Returns the requests sent including the warm-up, which the CPU time covers too.
    pub(crate) fn all_sent(&self) -> u64 {
        self.all_sent
    }

    /// Returns the response counts by result code.
    pub(crate) fn by_code(&self) -> Counts {
        self.codes.clone()
    }

    /// Returns the counts of unexpected responses, and of timed-out and unsent requests.
    pub fn failed_by_code(&self) -> Counts {
        let without = [("UNANSWERED", self.timed_out), ("NOT_SENT", self.not_sent)];
        let failed = self.failed.clone().into_iter().chain(without);
        failed.filter(|(_, count)| *count > 0).collect()
    }

    /// Returns the counts of OK responses by payment or refund state.
    pub fn by_state(&self) -> Counts {
        self.states.clone()
    }

    /// Planned-time and raw latency over all operations.
    pub fn overall(&self) -> (Latency, Latency) {
        let mut all = (Latency::new(), Latency::new());
        for stats in &self.ops {
            all.0.add(&stats.planned);
            all.1.add(&stats.raw);
        }
        all
    }

    /// Planned-time latency of the admitted requests, over all operations.
    pub(crate) fn admitted(&self) -> Latency {
        let mut all = Latency::new();
        self.ops.iter().for_each(|stats| all.add(&stats.admitted()));
        all
    }
}

/// Whether a response is the expected one. A conflict and a bad signature must be rejected, and a
/// close may arrive before the payment exists or after it is paid. A provider may decline the
/// refund that reverses a payment.
pub(crate) fn is_expected(op: Op, code: Code) -> bool {
    match op {
        Op::Conflict => code == Code::IdempotencyConflict,
        Op::BadSignature => code == Code::BadSignature,
        Op::Close => matches!(code, Code::Ok | Code::OrderPaid | Code::OrderNotFound),
        Op::Reverse => matches!(code, Code::Ok | Code::OrderPaid | Code::HasRefund),
        Op::Pay | Op::Duplicate | Op::Query | Op::Refund => code == Code::Ok,
    }
}

/// Returns the name of the failure, or `None` for an expected response.
pub(crate) fn failure(op: Op, code: Code) -> Option<&'static str> {
    match code {
        _ if is_expected(op, code) => None,
        // A conflict that was accepted.
        Code::Ok => Some("ACCEPTED"),
        code => Some(code.name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(planned_ns: u64) -> Sample {
        Sample { op: Op::Pay, planned_ns, sent_ns: planned_ns + 10_000 }
    }

    #[test]
    fn warm_up_is_left_out_and_latency_counts_from_the_plan() {
        let mut measure = Measurements::new(1_000_000, 100_000_000);
        for planned in [0, 2_000_000] {
            measure.sent(sample(planned));
            let paid = BusinessState::Order(OrderState::Paid);
            measure.record_response(sample(planned), (Code::Ok, paid), 1, planned + 3_000_000);
        }
        assert_eq!((measure.sent, measure.responded, measure.ok_in_span), (1, 1, 2));
        let pay = &measure.ops[0];
        assert!(pay.planned.quantile(1.0).unwrap() > pay.raw.quantile(1.0).unwrap());
        assert_eq!(measure.by_state()["PAID"], 1);
    }

    #[test]
    fn a_rejection_is_infinitely_slow_unless_it_is_expected() {
        let mut measure = Measurements::new(0, 1_000_000_000);
        let none = BusinessState::Order(OrderState::None);
        measure.record_response(sample(0), (Code::Overloaded, none), 1, 50_000);
        let pay = &measure.ops[0];
        assert_eq!((pay.planned.count(), pay.planned.quantile(0.01)), (1, None));
        assert_eq!((pay.admitted().count(), measure.rejections.count()), (0, 1));
        let conflict = Sample { op: Op::Conflict, ..sample(0) };
        measure.record_response(conflict, (Code::IdempotencyConflict, none), 1, 50_000);
        assert_eq!((measure.ok, measure.rejected), (1, 1));
        assert_eq!(measure.by_code()["OVERLOADED"], 1);
        assert_eq!(measure.failed_by_code(), BTreeMap::from([("OVERLOADED", 1)]));
    }

    #[test]
    fn rejected_and_unsent_requests_are_infinite_and_not_admitted() {
        let mut measure = Measurements::new(1_000_000, 1_000_000_000);
        let paid = (Code::Ok, BusinessState::Order(OrderState::Paid));
        for n in 0..98 {
            measure.record_response(sample(2_000_000 + n), paid, 1, 3_000_000 + n);
        }
        measure.record_response(sample(2_000_000), (Code::Overloaded, paid.1), 1, 2_050_000);
        measure.not_sent(Op::Query, 2_000_000);
        // The warm-up counts in neither.
        measure.not_sent(Op::Query, 0);
        measure.record_response(sample(0), (Code::Overloaded, paid.1), 1, 50_000);
        let mut both = Measurements::new(0, 1_000_000_000);
        both.add(&measure);
        both.add(&measure);
        for (measure, times) in [(&measure, 1), (&both, 2)] {
            let ((planned, raw), admitted) = (measure.overall(), measure.admitted());
            assert_eq!((planned.count(), planned.infinite()), (100 * times, 2 * times));
            assert!(planned.quantile(0.98).is_some());
            assert_eq!((planned.quantile(0.99), planned.max()), (None, None));
            assert_eq!((admitted.count(), admitted.infinite()), (98 * times, 0));
            assert!(admitted.max().is_some());
            assert_eq!((raw.count(), raw.infinite()), (98 * times, 0));
            let query = &measure.ops[Op::Query as usize];
            assert_eq!((query.not_sent, query.planned.infinite()), (times, times));
            assert_eq!(query.admitted().count(), 0);
        }
    }

    #[test]
    fn the_live_view_counts_failures_as_infinite() {
        let mut measure = Measurements::new(0, 1_000_000_000);
        let paid = (Code::Ok, BusinessState::Order(OrderState::Paid));
        (0..9).for_each(|_| measure.record_response(sample(0), paid, 1, 1_000_000));
        measure.not_sent(Op::Pay, 0);
        let second = measure.close_second(1);
        assert!(second.p90_us.is_some());
        assert_eq!((second.p99_us, second.max_us, second.never), (None, None, 1));
        measure.record_response(sample(0), (Code::Overloaded, paid.1), 1, 1_000_000);
        let second = measure.close_second(2);
        assert_eq!((second.p50_us, second.rejected, second.never), (None, 1, 1));
        assert_eq!(measure.close_second(3).never, 0);
    }

    #[test]
    fn only_unexpected_responses_are_failures() {
        let none = BusinessState::Order(OrderState::None);
        let responses = [
            (Op::Close, Code::OrderPaid),
            (Op::Reverse, Code::HasRefund),
            (Op::Conflict, Code::IdempotencyConflict),
            (Op::Conflict, Code::Ok),
            (Op::Pay, Code::OrderPaid),
        ];
        let mut measure = Measurements::new(0, 1_000_000_000);
        for (op, code) in responses {
            measure.record_response(Sample { op, ..sample(0) }, (code, none), 1, 50_000);
        }
        measure.timed_out(sample(0));
        measure.not_sent(Op::Pay, 0);
        let failed =
            [("ACCEPTED", 1), (Code::OrderPaid.name(), 1), ("UNANSWERED", 1), ("NOT_SENT", 1)];
        assert_eq!(measure.failed_by_code(), BTreeMap::from(failed));
        let mut both = Measurements::new(0, 1_000_000_000);
        both.add(&measure);
        both.add(&measure);
        assert_eq!(both.failed_by_code()["ACCEPTED"], 2);
    }

    #[test]
    fn each_operation_has_its_own_expected_responses() {
        let right = [
            (Op::Pay, vec![Code::Ok]),
            (Op::Duplicate, vec![Code::Ok]),
            (Op::Conflict, vec![Code::IdempotencyConflict]),
            (Op::Query, vec![Code::Ok]),
            (Op::Refund, vec![Code::Ok]),
            (Op::BadSignature, vec![Code::BadSignature]),
            (Op::Close, vec![Code::Ok, Code::OrderNotFound, Code::OrderPaid]),
            (Op::Reverse, vec![Code::Ok, Code::OrderPaid, Code::HasRefund]),
        ];
        for (op, codes) in right {
            let found: Vec<Code> =
                Code::ALL.iter().copied().filter(|code| is_expected(op, *code)).collect();
            assert_eq!(found, codes, "{op:?}");
        }
    }
}
