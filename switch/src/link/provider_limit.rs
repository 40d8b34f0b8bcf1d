//! Limits the requests that are open at a provider, which may queue them until all time out. No I/O.
//!
//! > open requests ≤ 3 + the provider's responses per second × a *budget*
//!
//! By Little's law, a queue then holds about one budget of work, and a provider without a queue is
//! not limited while it responds within the budget. Response times cannot tell the two apart, so
//! the budget is tight only when timeouts are near, or when `queue_budget_ms` fixes it.
//!
//! | state | budget | ends |
//! |---|---|---|
//! | Loose | 0.9 | when the typical charge is slow, and within the last timeout the limit was reached and a *response* was very slow. An outage has no such response |
//! | Tight | 0.2 | five timeouts after it began or last *worked*: the limit was reached within the last timeout, the typical charge took under twice the budget, and the rate reached its floor |
//!
//! A queue keeps its rate under a lower limit. A provider that is only slow responds less often,
//! which would lower the limit again and again. So Tight has a *floor*: three quarters of the rate
//! that the open requests imply as it begins. The limit assumes that rate after two timeouts, when
//! a queue has drained, unless most requests still time out. No floor outlasts its Tight: one that
//! is too high for a queue would flood that queue again and again.
//!
//! The *typical* charge is the median of the recent ones, which ignores quick declines. Unless the
//! state is Tight, there is no limit while that charge is fast or the samples are incomplete. A
//! fixed budget replaces both, and is Tight whenever its limit is reached.
//!
//! *Recoveries* are the further queries and reversals of charges that stay in doubt. They get the
//! tight budget in every state, unless the typical charge is known to be fast. After an outage, they
//! would otherwise fill the queue before any response has been slow.
//!
//! Times in `f32` are fractions of the channel's timeout.

mod samples;
#[cfg(test)]
mod tests;

use crate::engine::capacity::{LinkCapacity, ProviderRate};
use crate::engine::input::Evidence;
use protocol::channel::ChannelStatus;
use samples::Samples;
use std::time::Duration;

/// The lowest limit, from which a rate of zero can grow again.
const HEADROOM: f32 = 3.0;
const LOOSE: f32 = 0.9;
const TIGHT: f32 = 0.2;
/// With a short timeout, a tighter budget would be close to a healthy provider's response time.
const TIGHT_MIN: Duration = Duration::from_millis(1_500);
/// How long Tight lasts. With less, one site floods the queue again before the others have left it.
const TIGHT_TIMEOUTS: u64 = 5;
/// The part of the earlier rate that Tight keeps assuming. With more, queues would leave Tight.
const FLOOR: f32 = 0.75;
/// How long after Tight began the earlier queue may still be draining, which a floor would delay.
const DRAIN_TIMEOUTS: u64 = 2;
const FAST: f32 = 0.1;
const SLOW: f32 = 0.8;
/// A queue fills up to [`LOOSE`], and so passes this time. A steady provider may be slow without it.
const VERY_SLOW: f32 = 0.85;
/// The part of the limit at which it counts as reached, less one request.
const REACHED: f32 = 0.9;
/// A new limit does not fall for two updates: with a short timeout, each would take much of it. A
/// longer time would let a queue that has slowed down grow beyond the timeout.
const KEPT_US: u64 = 500_000;
/// The fraction of freed slots that charges are assumed to get. They get between half and all.
const CHARGES_SHARE: f32 = 0.75;

/// How a request has ended.
#[derive(Clone, Copy)]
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
    /// The count of responses when it began.
    responses: u32,
}

/// How many requests may be open. `None` is no limit.
#[derive(Clone, Copy, Default)]
pub(super) struct OpenMax {
    pub(super) all: Option<u32>,
    /// The limit by the tight budget.
    pub(super) tight: Option<u32>,
}

impl OpenMax {
    /// Whether a recovery may start, if `recoveries` of the `open` requests are such. Some always
    /// may, because a slow provider's charges alone exceed the tight limit. Their number grows with
    /// that limit, as the charges in doubt grow with the traffic.
    pub(super) fn allows_recovery(self, open: usize, recoveries: usize) -> bool {
        let Some(max) = self.tight.map(|it| it as usize) else { return true };
        open < max || recoveries < (max / 10).max(2 * HEADROOM as usize)
    }
}

#[derive(Default)]
pub(super) struct ProviderLimit {
    timeout_us: u64,
    /// The configured budget. Zero removes the limit.
    fixed: Option<f32>,
    tight: f32,
    limit: Option<f32>,
    /// What the limit would have been when it last did not apply. Responses thin out when their
    /// time jumps, so a limit that began at their rate would reject a slower provider's sales.
    allowed: f32,
    /// Until when the limit does not fall below `allowed`.
    kept_until_us: u64,
    updated_us: u64,
    open: u32,
    open_charges: u32,
    /// Counts the charges that were not fast, that took twice the tight budget, and that were slow.
    charges: Samples<8, 3>,
    /// Counts the requests of any kind that got a response.
    requests: Samples<16, 1>,
    responded_us: u64,
    responses: u32,
    /// The responses per second while the last request that exceeded the budget was open, and until
    /// when that caps the rate. Sites that share a queue get their responses in convoys, so a few
    /// consecutive ones show the provider's whole rate instead of this site's part.
    round_trip_rate: (f32, u64),
    /// A request that began earlier and times out was lost, since a later one met no queue.
    overtaken_us: u64,
    tight_until_us: u64,
    /// The floor of the rate in Tight, in responses per second.
    floor_rate: f32,
    /// The time from which the floor applies.
    drained_us: u64,
    /// One timeout after the limit was last reached, and after the last very slow response.
    reached_until_us: u64,
    slow_until_us: u64,
}

impl ProviderLimit {
    pub(super) fn new(timeout: Duration, budget: Option<Duration>) -> Self {
        Self {
            timeout_us: timeout.as_micros() as u64,
            fixed: budget.map(|it| it.div_duration_f32(timeout)),
            tight: TIGHT_MIN.div_duration_f32(timeout).clamp(TIGHT, SLOW / 2.0),
            ..Self::default()
        }
    }

    fn fraction(&self, us: u64) -> f32 {
        us as f32 / self.timeout_us as f32
    }

    pub(super) fn begin(&mut self, is_charge: bool, now_us: u64) -> Request {
        self.open += 1;
        self.open_charges += u32::from(is_charge);
        Request { begun_us: now_us, is_charge, responses: self.responses }
    }

    pub(super) fn end(
        &mut self,
        request: Request,
        outcome: Outcome,
        evidence: Option<&Evidence>,
        now_us: u64,
    ) {
        self.open -= 1;
        self.open_charges -= u32::from(request.is_charge);
        let (time, is_response) = match outcome {
            Outcome::Response(time) => (self.fraction(time.as_micros() as u64), true),
            Outcome::Timeout if request.begun_us >= self.overtaken_us => (1.0, false),
            Outcome::Timeout | Outcome::Unknown => return,
        };
        let fast = self.fixed.map_or(FAST, |budget| FAST.min(budget / 2.0));
        if is_response {
            let silence_us = now_us - std::mem::replace(&mut self.responded_us, now_us);
            // Samples from before a silence say nothing about a provider that is timely again.
            let ends_outage =
                silence_us >= self.timeout_us && time < 0.5 && now_us >= self.tight_until_us;
            if ends_outage {
                self.charges.clear();
                self.requests.clear();
            }
            if ends_outage || request.is_charge && time <= fast && evidence.is_some_and(is_accepted)
            {
                self.overtaken_us = self.overtaken_us.max(request.begun_us);
            }
            self.responses = self.responses.wrapping_add(1);
            if time > self.fixed.unwrap_or(self.tight) {
                let open_us = (now_us - request.begun_us).max(1);
                // Rounded up, so that a small count does not starve the provider.
                let count = self.responses.wrapping_sub(request.responses) + 1;
                self.round_trip_rate = (count as f32 * 1e6 / open_us as f32, now_us + open_us);
            }
            if time > VERY_SLOW {
                self.slow_until_us = now_us + self.timeout_us;
            }
        }
        self.requests.add([is_response], now_us, self.timeout_us);
        if request.is_charge {
            let marks = [fast, 2.0 * self.tight, SLOW].map(|it| time > it);
            self.charges.add(marks, now_us, self.timeout_us);
        }
    }

    pub(super) fn open_max(&self) -> OpenMax {
        let [is_delayed, ..] = self.charges.majorities();
        let budget = self.fixed.unwrap_or(self.tight);
        let tight = (budget > 0.0 && (is_delayed || !self.charges.is_complete())).then(|| {
            let per_second = self.requests.mean_per_second(self.timeout_us);
            (HEADROOM + per_second * self.timeout_us as f32 / 1e6 * budget) as u32
        });
        OpenMax { all: self.limit.map(|it| it as u32), tight }
    }

    /// Returns the capacity for admission control, if a new charge may wait `wait_s` seconds, and
    /// the limit is Tight or reached. Call it a few times a second: it also updates the limit.
    pub(super) fn capacity(&mut self, wait_s: f32, now_us: u64) -> Option<LinkCapacity> {
        let (mut rate, (cap, capped_until_us)) = (self.requests.per_second(), self.round_trip_rate);
        if now_us < self.tight_until_us.min(capped_until_us) {
            rate = rate.min(cap);
        }
        self.update(rate, now_us);
        let is_tight = now_us < self.tight_until_us;
        let limit = self
            .limit
            .map(|it| it as u32)
            .filter(|_| is_tight || now_us < self.reached_until_us)?;
        let slots = limit.saturating_add((rate.max(1.0) * wait_s * CHARGES_SHARE).ceil() as u32);
        let is_silent = self.fraction(now_us - self.responded_us) > SLOW;
        let per_second = if is_silent { 0 } else { rate.max(1.0).round() as u32 };
        Some(LinkCapacity {
            // Other requests must not keep out the charges that could show a recovery.
            charges_max: slots.saturating_sub(self.open - self.open_charges).max(limit.div_ceil(2)),
            // Until the excess has drained, not even a fair share could be sent in time.
            per_second: if self.open <= slots { per_second } else { 0 },
            provider_rate: Some(ProviderRate {
                per_second,
                is_tight: is_tight && self.fixed.is_none(),
            }),
        })
    }

    /// Begins or extends Tight, if it is needed.
    fn update_state(&mut self, per_second: f32, now_us: u64) {
        let [_, misses_tight, is_slow] = self.charges.majorities();
        let is_tight = now_us < self.tight_until_us;
        let needs_tight = match is_tight {
            _ if self.fixed.is_some() => true,
            true => !misses_tight && per_second >= self.floor_rate,
            false => is_slow && now_us < self.slow_until_us,
        };
        if needs_tight && now_us < self.reached_until_us {
            if !is_tight && self.fixed.is_none() {
                let used = self.limit.unwrap_or(0.0).min(self.open as f32) - HEADROOM;
                self.floor_rate = FLOOR * used * 1e6 / (LOOSE * self.timeout_us as f32);
                self.drained_us = now_us + DRAIN_TIMEOUTS * self.timeout_us;
            }
            self.tight_until_us = now_us + TIGHT_TIMEOUTS * self.timeout_us;
        }
        let [gets_responses] = self.requests.majorities();
        if !gets_responses && now_us >= self.drained_us || now_us >= self.tight_until_us {
            self.floor_rate = 0.0;
        }
    }

    fn update(&mut self, per_second: f32, now_us: u64) {
        self.update_state(per_second, now_us);
        let [is_delayed, ..] = self.charges.majorities();
        let is_complete = self.charges.is_complete() && self.requests.is_complete();
        let is_tight = now_us < self.tight_until_us;
        let budget = self.fixed.unwrap_or(if is_tight { self.tight } else { LOOSE });
        let applies = budget > 0.0 && (is_tight || is_delayed && is_complete);
        let rate = match applies {
            true if now_us >= self.drained_us => per_second.max(self.floor_rate),
            true => per_second,
            false => self.requests.mean_per_second(self.timeout_us),
        };
        let elapsed_us = now_us - std::mem::replace(&mut self.updated_us, now_us);
        let (elapsed, per_timeout) =
            (self.fraction(elapsed_us), rate * self.timeout_us as f32 / 1e6);
        // The rate is noisy, so the limit rises at once, but takes half a budget to halve.
        let earlier = self.limit.unwrap_or(self.allowed.max(self.open as f32));
        let least = earlier * (-2.0 * elapsed / budget).exp2();
        let limit = least.max(HEADROOM + per_timeout * budget);
        if !applies {
            self.allowed = limit;
            self.kept_until_us = now_us + KEPT_US;
        }
        let kept = if now_us < self.kept_until_us { self.allowed } else { 0.0 };
        self.limit = applies.then_some(limit.max(kept));
        if self.limit.is_some_and(|limit| self.open as f32 + 1.0 >= REACHED * limit) {
            self.reached_until_us = now_us + self.timeout_us;
        }
    }
}

/// Whether the provider has worked on a request. Declines and errors may bypass its queue.
fn is_accepted(evidence: &Evidence) -> bool {
    use ChannelStatus::{Pending, Success};
    matches!(
        evidence,
        Evidence::Response { status: Success | Pending, .. } | Evidence::Authorised { .. }
    )
}
