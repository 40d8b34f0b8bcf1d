//! Learns how many concurrent requests a provider can handle. Does no I/O.
//!
//! A provider with a fixed pool of workers queues its excess, until every request times out. Most
//! slow providers have no queue, though, and a limit would cost them sales.
//!
//! | state | limit | ends |
//! |---|---|---|
//! | [`Detecting`] | none, or, while response times grow, what the provider completes within the timeout | when the response times show a queue |
//! | [`Regulating`] | what keeps the response time at a target | when the limit has not been reached for four timeouts, or the provider needs two thirds of the timeout without a queue |
//!
//! - The provider may serve charges and other requests with separate workers. The others are
//!   therefore ignored if they contradict the last charge: fast after a slow charge, or slow after
//!   a fast one.
//! - A timeout is ignored if a later request was fast. The first request was then lost, and did not
//!   queue.
//! - While a regulated provider is silent, one request in each target time may exceed the limit. A
//!   timely response then shows that the other open requests are lost, so they no longer count.
//!
//! Times and rates in `f32` have the channel's timeout as their unit.

mod detector;
mod regulator;
#[cfg(test)]
mod tests;

use crate::engine::capacity::LinkCapacity;
use detector::Detector;
use regulator::Regulator;
use std::time::Duration;

/// The lowest limit. With one request, a single lost response would stop the channel.
const LIMIT_MIN: f32 = 2.0;
/// A faster response shows that the provider has no harmful queue.
const FAST: f32 = 0.1;
const NEARLY_TIMED_OUT: f32 = 0.85;
/// How long evidence of a queue is kept, in timeouts. Sales may move to a standby channel for a
/// while, and the limit must still apply when they return.
const RETENTION: f32 = 4.0;
/// The usual target keeps the provider busy, and is far from the 5 s that make a charge overdue.
const TARGET: Duration = Duration::from_secs(2);
/// The fraction of freed slots that charges are assumed to get. They get between half and all.
const CHARGES_SHARE: f32 = 0.75;

/// How a request has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The provider has responded after this time.
    Response(Duration),
    Timeout,
    /// The request was not sent, or its connection was lost. Neither indicates a queue.
    Unknown,
}

/// A request that counts as open.
#[derive(Clone, Copy)]
pub(super) struct Request {
    pub(super) begun_us: u64,
    pub(super) is_charge: bool,
    /// How many requests counted as open when this one began, including itself.
    open: u32,
    epoch: u32,
}

pub(super) struct ProviderLimit {
    timeout_us: f32,
    target: f32,
    state: State,
    open: u32,
    open_charges: u32,
    /// How many of `open` are presumed lost, because they began in an earlier `epoch`.
    lost: u32,
    epoch: u32,
    last_begin_us: u64,
    last_response_us: u64,
    /// When the newest fast request began.
    fast_begun_us: u64,
    was_charge_fast: bool,
    /// When the last charge ended, if it was slow.
    slow_charge_us: Option<u64>,
    /// A moving average of the response rate, as of `rate_us`. Only responses change it.
    rate: f32,
    rate_us: u64,
    new_responses: u32,
}

enum State {
    Detecting(Detector),
    Regulating(Regulator),
}

/// The current time, with the timeout that is the unit of elapsed times.
#[derive(Clone, Copy)]
struct Now {
    us: u64,
    timeout_us: f32,
}

impl Now {
    fn since(self, earlier_us: u64) -> f32 {
        self.us.saturating_sub(earlier_us) as f32 / self.timeout_us
    }
}

impl ProviderLimit {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            timeout_us: timeout.as_micros() as f32,
            target: TARGET.min(timeout / 3).div_duration_f32(timeout),
            state: State::Detecting(Detector::default()),
            open: 0,
            open_charges: 0,
            lost: 0,
            epoch: 0,
            last_begin_us: 0,
            last_response_us: 0,
            fast_begun_us: 0,
            was_charge_fast: true,
            slow_charge_us: None,
            rate: 0.0,
            rate_us: 0,
            new_responses: 0,
        }
    }

    fn at(&self, us: u64) -> Now {
        Now { us, timeout_us: self.timeout_us }
    }

    pub(super) fn begin(&mut self, is_charge: bool, now_us: u64) -> Request {
        self.open += 1;
        self.open_charges += u32::from(is_charge);
        self.last_begin_us = now_us;
        Request { begun_us: now_us, is_charge, open: self.open - self.lost, epoch: self.epoch }
    }

    pub(super) fn end(&mut self, request: Request, outcome: Outcome, now_us: u64) {
        let now = self.at(now_us);
        self.open -= 1;
        self.open_charges -= u32::from(request.is_charge);
        match outcome {
            _ if request.epoch != self.epoch => self.lost -= 1,
            Outcome::Response(latency) => {
                self.record_response(request, latency.as_secs_f32() * 1e6 / self.timeout_us, now);
            }
            Outcome::Timeout if request.begun_us < self.fast_begun_us => {}
            Outcome::Timeout => self.record(request, 1.0, now),
            // Such a request must not use up the one probe that may exceed the limit.
            Outcome::Unknown if request.begun_us == self.last_begin_us => self.last_begin_us = 0,
            Outcome::Unknown => {}
        }
    }

    fn record_response(&mut self, request: Request, latency: f32, now: Now) {
        let before_us = std::mem::replace(&mut self.last_response_us, now.us);
        self.new_responses += 1;
        if matches!(&self.state, State::Regulating(it) if latency < it.target && it.is_silent(before_us, now))
        {
            (self.lost, self.epoch) = (self.open, self.epoch.wrapping_add(1));
        }
        self.record(request, latency, now);
    }

    fn record(&mut self, request: Request, latency: f32, now: Now) {
        let is_fast = latency < FAST;
        if request.is_charge {
            self.was_charge_fast = is_fast;
            // Charges that time out while queries are fast do not indicate a queue. So until there
            // is a limit, a timeout must not cause the fast queries to be ignored.
            if latency < 1.0 || matches!(self.state, State::Regulating(_)) {
                self.slow_charge_us = (!is_fast).then_some(now.us);
            }
        } else if self.contradicts_charges(is_fast, now) {
            return;
        }
        if is_fast {
            self.fast_begun_us = self.fast_begun_us.max(request.begun_us);
        }
        match &mut self.state {
            State::Detecting(detector) => detector.record(latency, now),
            State::Regulating(regulator) => regulator.record(request, latency, now),
        }
    }

    fn contradicts_charges(&self, is_fast: bool, now: Now) -> bool {
        match is_fast {
            true => self.slow_charge_us.is_some_and(|it| now.since(it) < 1.0),
            false => self.was_charge_fast,
        }
    }

    /// Returns how many requests may be open now, or `None` if there is no limit.
    pub(super) fn open_max(&self, now_us: u64) -> Option<u32> {
        let regulator = match &self.state {
            State::Detecting(detector) => return detector.limit.map(|it| it as u32 + self.lost),
            State::Regulating(regulator) => regulator,
        };
        let now = self.at(now_us);
        let is_due = regulator.is_silent(self.last_response_us, now)
            && now.since(self.last_begin_us) > regulator.target;
        let with_probe = if is_due { self.open + 1 } else { 0 };
        Some(with_probe.max(regulator.limit as u32 + self.lost))
    }

    /// Returns the capacity for admission control, if a new charge may wait `wait_s` seconds. Call
    /// it a few times a second, because it also advances the state.
    pub(super) fn capacity(&mut self, wait_s: f32, now_us: u64) -> Option<LinkCapacity> {
        let now = self.at(now_us);
        self.update_rate(now);
        self.update_state(now);
        let is_silent = now.since(self.last_response_us) > NEARLY_TIMED_OUT;
        let per_second = if is_silent { 0.0 } else { (self.rate * 1e6 / self.timeout_us).max(1.0) };
        let waiting = (per_second.max(1.0) * wait_s * CHARGES_SHARE).ceil() as u32;
        let slots = self.open_max(now_us)?.saturating_add(waiting);
        // Other requests must not keep out the charges that could show a recovery.
        let reserved = match &self.state {
            State::Detecting(_) => 1,
            State::Regulating(regulator) => regulator.limit as u32 / 2,
        };
        let per_second = per_second.round() as u32;
        Some(LinkCapacity {
            charges_max: slots.saturating_sub(self.open - self.open_charges).max(reserved),
            // Until the excess has drained, not even a fair share could be sent in time.
            per_second: if self.open <= slots { per_second } else { 0 },
            provider_rate: Some(per_second),
        })
    }

    fn update_rate(&mut self, now: Now) {
        if self.new_responses > 0 && now.us > self.rate_us {
            let elapsed = now.since(std::mem::replace(&mut self.rate_us, now.us));
            let rate = std::mem::take(&mut self.new_responses) as f32 / elapsed;
            self.rate += (rate - self.rate) * (elapsed / (2.0 * self.target)).min(1.0);
        }
    }

    fn update_state(&mut self, now: Now) {
        match &mut self.state {
            State::Detecting(detector) => {
                if let Some(rate) = detector.find_queue(self.target, now) {
                    self.state =
                        State::Regulating(Regulator::new(self.target, rate, self.rate, now));
                }
            }
            State::Regulating(regulator) if regulator.has_ended(now) => {
                self.state = State::Detecting(Detector::default());
            }
            State::Regulating(_) => {}
        }
    }
}
