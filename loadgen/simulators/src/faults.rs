//! Fault injection for the simulated providers. A hash of the charge or refund ID and its request
//! count selects the faults, so runs are repeatable.

use super::pending::Slow;
use loadgen_common::rng::{Stream, unit};
use loadgen_common::units::{MILLIS, parse_duration_ns, parse_percent, seconds, whole};
use std::time::Duration;

/// IDs of independent random streams. They follow those in `pending`.
const STRAGGLERS: (u64, u64) = (11, 12);
const UNCHECKED: u64 = 13;

/// The distribution of a delay, such as the provider's latency.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Distribution {
    /// No delay.
    None,
    /// A fixed delay, in nanoseconds.
    Constant(u64),
    /// Uniform between two bounds, in nanoseconds.
    Uniform(u64, u64),
    /// Exponential with this mean, in nanoseconds.
    Exponential(u64),
}

impl Distribution {
    /// Reads `none`, `2ms`, `uniform:1ms..5ms` or `exp:3ms`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let usage = || format!("{text:?}: expected none, 2ms, uniform:1ms..5ms or exp:3ms");
        let duration = |text: &str| parse_duration_ns(text).ok_or_else(usage);
        if text == "none" {
            return Ok(Self::None);
        }
        if let Some(range) = text.strip_prefix("uniform:") {
            let (low, high) = range.split_once("..").ok_or_else(usage)?;
            let (low, high) = (duration(low)?, duration(high)?);
            return if low <= high { Ok(Self::Uniform(low, high)) } else { Err(usage()) };
        }
        match text.strip_prefix("exp:") {
            Some(mean) => Ok(Self::Exponential(duration(mean)?)),
            None => Ok(Self::Constant(duration(text)?)),
        }
    }

    /// Draws a latency in nanoseconds from 64 random bits.
    pub(super) fn sample(self, bits: u64) -> u64 {
        match self {
            Self::None => 0,
            Self::Constant(ns) => ns,
            Self::Uniform(low, high) => low + ((high - low) as f64 * unit(bits)) as u64,
            Self::Exponential(mean) => (-(1.0 - unit(bits)).ln() * mean as f64) as u64,
        }
    }
}

/// The fraction of replies that are delayed, and their delay.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Late {
    pub(super) share: f64,
    pub(super) delay_ns: u64,
}

impl Late {
    /// Reads `1%:500` (milliseconds) or `1%:2s`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let usage = || format!("{text:?}: expected PERCENT:MILLISECONDS, such as 1%:500");
        let (share, ms) = text.split_once(':').ok_or_else(usage)?;
        let ms = whole::<u64>(MILLIS, 0..=3_600_000)(ms.trim()).map_err(|_| usage())?;
        Ok(Self { share: parse_percent(share)?, delay_ns: ms * 1_000_000 })
    }
}

/// A time span in which the provider is silent or rejects all requests.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Outage {
    from: Duration,
    until: Duration,
}

impl Outage {
    /// Reads `5:8`: from second 5 to second 8 after the start.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let usage = || format!("{text:?}: expected FROM:UNTIL in seconds, such as 5:8");
        let (from, until) = text.split_once(':').ok_or_else(usage)?;
        let second = |text: &str| Duration::try_from_secs_f64(seconds(text.trim()).ok()?).ok();
        let (from, until) = (second(from).ok_or_else(usage)?, second(until).ok_or_else(usage)?);
        if from < until { Ok(Self { from, until }) } else { Err(usage()) }
    }

    pub(super) fn contains(self, since_start: Duration) -> bool {
        (self.from..self.until).contains(&since_start)
    }
}

/// A fault plan: the faults to inject into a provider. Each `f64` is a fraction from 0 to 1.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Faults {
    /// Chooses which operations are hit.
    pub(crate) seed: u64,
    pub(crate) latency: Distribution,
    /// How many requests are worked on at once.
    pub(crate) workers: Option<u32>,
    /// Charges that are declined permanently.
    pub(crate) decline: f64,
    /// Requests that are lost before anything happens.
    pub(crate) drop_request: f64,
    /// Replies that are lost after the request was executed.
    pub(crate) drop_reply: f64,
    /// Replies that come late.
    pub(crate) late: Option<Late>,
    /// Replies with a random delay, so that they overtake each other.
    pub(crate) stragglers: Option<Slow>,
    /// Replies sent twice.
    pub(crate) duplicate: f64,
    /// Replies to charges that report a wrong amount.
    pub(crate) wrong_amount: f64,
    /// Charges of exactly this amount are executed, but no request about them gets a reply.
    pub(crate) mute_amount: Option<i64>,
    /// A time span without any reply.
    pub(crate) outage: Option<Outage>,
    /// A time span in which all requests are rejected as unavailable.
    pub(crate) unavailable: Option<Outage>,
    /// Charges whose payer must act, and how long the payer takes.
    pub(crate) payers: Option<Slow>,
    /// The share of those payers who act just before `time_expire`.
    pub(crate) payers_last: f64,
    /// The share of those payers who never act.
    pub(crate) payers_never: f64,
    /// Refunds that are pending at first.
    pub(crate) slow_refunds: Option<Slow>,
    /// Charges whose refunds are paid out without validation.
    pub(crate) unchecked_refunds: f64,
    /// The maximum operations per second. Further ones are rejected as unavailable.
    pub(crate) rate_limit: Option<u64>,
}

impl Faults {
    /// Returns a plan without faults or latency.
    #[cfg(test)]
    pub(crate) fn none() -> Self {
        Self {
            seed: 1,
            latency: Distribution::None,
            workers: None,
            decline: 0.0,
            drop_request: 0.0,
            drop_reply: 0.0,
            late: None,
            stragglers: None,
            duplicate: 0.0,
            wrong_amount: 0.0,
            mute_amount: None,
            outage: None,
            unavailable: None,
            payers: None,
            payers_last: 0.0,
            payers_never: 0.0,
            slow_refunds: None,
            unchecked_refunds: 0.0,
            rate_limit: None,
        }
    }

    /// Whether faults depend on how often an operation was requested.
    pub(crate) fn needs_counts(&self) -> bool {
        self.drop_request > 0.0
            || self.drop_reply > 0.0
            || self.duplicate > 0.0
            || self.wrong_amount > 0.0
            || self.late.is_some()
            || self.stragglers.is_some()
            || self.latency != Distribution::None
    }

    /// Whether the charge with this ID hash is declined. Retries get the same result.
    pub(crate) fn declines(&self, hash: u64) -> bool {
        self.decline > 0.0 && Stream::new(self.seed, 0).unit(hash) < self.decline
    }

    /// Whether the refunds of the charge with this ID hash are paid out without validation.
    pub(super) fn is_unchecked(&self, hash: u64) -> bool {
        let share = self.unchecked_refunds;
        share > 0.0 && Stream::new(self.seed, UNCHECKED).unit(hash) < share
    }

    pub(crate) fn is_unavailable(&self, since_start: Duration) -> bool {
        self.unavailable.is_some_and(|span| span.contains(since_start))
    }

    pub(super) fn is_in_outage(&self, since_start: Duration) -> bool {
        self.outage.is_some_and(|span| span.contains(since_start))
    }

    /// Draws the faults for the `count`-th request about the operation with this ID hash.
    pub(crate) fn draw(&self, hash: u64, count: u32, since_start: Duration) -> Injected {
        let request = hash ^ u64::from(count) << 48;
        let hit = |kind: u64, share: f64| {
            share > 0.0 && Stream::new(self.seed, kind).unit(request) < share
        };
        if self.is_in_outage(since_start) {
            return Injected { request_lost: true, ..Injected::NONE };
        }
        let late = self.late.filter(|late| hit(4, late.share)).map_or(0, |late| late.delay_ns);
        let latency = match self.latency {
            Distribution::None => 0,
            distribution => distribution.sample(Stream::new(self.seed, 5).draw(request)),
        };
        let straggles = self.stragglers.and_then(|slow| slow.nanos(self.seed, STRAGGLERS, request));
        Injected {
            request_lost: hit(1, self.drop_request),
            reply_lost: hit(2, self.drop_reply),
            reply_twice: hit(3, self.duplicate),
            wrong_amount: hit(6, self.wrong_amount),
            delay_ns: late.saturating_add(latency).saturating_add(straggles.unwrap_or(0)),
        }
    }
}

/// Counts requests per second.
#[derive(Default)]
pub(super) struct RateCounter {
    second: u64,
    count: u64,
}

impl RateCounter {
    /// Counts a request and returns whether it exceeds `limit`.
    pub(super) fn is_over(&mut self, limit: Option<u64>, since_start: Duration) -> bool {
        let Some(limit) = limit else { return false };
        if since_start.as_secs() != self.second {
            *self = Self { second: since_start.as_secs(), count: 0 };
        }
        self.count += 1;
        self.count > limit
    }
}

/// The faults that hit one request and its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Injected {
    /// The request is lost before it has any effect.
    pub(crate) request_lost: bool,
    /// The request is executed, but its reply is lost.
    pub(crate) reply_lost: bool,
    /// The reply is sent twice.
    pub(crate) reply_twice: bool,
    /// The reply reports a wrong amount.
    pub(crate) wrong_amount: bool,
    /// The reply's delay.
    pub(crate) delay_ns: u64,
}

impl Injected {
    /// Nothing goes wrong.
    pub(crate) const NONE: Self = Self {
        request_lost: false,
        reply_lost: false,
        reply_twice: false,
        wrong_amount: false,
        delay_ns: 0,
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen_common::rng::mix64;

    #[test]
    fn faults_are_repeatable_and_hit_the_planned_fraction() {
        let late = Some(Late::parse("10%:500").unwrap());
        let faults = Faults { drop_reply: 0.05, late, ..Faults::none() };
        let draw = |n: u64| faults.draw(mix64(n), 0, Duration::ZERO);
        let lost = (0..100_000).filter(|n| draw(*n).reply_lost).count();
        let delayed = (0..100_000).filter(|n| draw(*n).delay_ns == 500_000_000).count();
        assert!((4_700..5_300).contains(&lost), "{lost}");
        assert!((9_600..10_400).contains(&delayed), "{delayed}");
        assert_eq!(draw(7), draw(7));
        let again = (0..1_000).filter(|n| {
            draw(*n).reply_lost && faults.draw(mix64(*n), 1, Duration::ZERO).reply_lost
        });
        assert!(again.count() < 15, "asking again must have a new fate");
    }

    #[test]
    fn an_outage_loses_everything_in_its_span() {
        let faults = Faults { outage: Some(Outage::parse("5:8").unwrap()), ..Faults::none() };
        let lost = |second| faults.draw(1, 0, Duration::from_secs(second)).request_lost;
        assert_eq!([lost(4), lost(5), lost(7), lost(8)], [false, true, true, false]);
    }

    #[test]
    fn distributions_are_parsed_and_sampled() {
        assert_eq!(Distribution::parse("2ms"), Ok(Distribution::Constant(2_000_000)));
        let uniform = Distribution::parse("uniform:1ms..5ms").unwrap();
        let mean = (0..10_000).map(|n| uniform.sample(mix64(n))).sum::<u64>() / 10_000;
        assert!((2_900_000..3_100_000).contains(&mean), "{mean}");
        let exponential = Distribution::parse("exp:3ms").unwrap();
        let mean = (0..10_000).map(|n| exponential.sample(mix64(n))).sum::<u64>() / 10_000;
        assert!((2_850_000..3_150_000).contains(&mean), "{mean}");
        for bad in ["", "2", "uniform:5ms..1ms", "uniform:1ms", "exp:"] {
            assert!(Distribution::parse(bad).is_err(), "{bad}");
        }
        assert!(Late::parse("1%").is_err() && Outage::parse("8:5").is_err());
    }
}
