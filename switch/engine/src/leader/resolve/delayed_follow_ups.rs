//! Refunds that a provider rejects temporarily, is still processing, or cannot finish without human
//! help (docs/internals/state-machine.md, C9).
//!
//! This state is only in the refund's case, which is the leader's in-memory state for resolving it.
//! A new leader queries each open refund, resends those that the provider does not know, and gets
//! the same responses.

use super::Resolver;
use super::retries::Doubt;
use crate::{Engine, Now, Outputs, Progress};

const REJECTED_TOO_OFTEN: &str =
    "the provider keeps rejecting the refund: contact its support; payswitch is still retrying";
/// The pause before a retry at a channel without a `refund_plan_us`.
const RETRY_PAUSE_US: u64 = 60_000_000;

impl Resolver {
    /// Returns the number of refunds that need human help.
    pub(crate) fn stuck(&self) -> usize {
        self.advice.len()
    }

    /// Whether a refund is rejected again and again, and no request is in flight. Operators may
    /// decide it, because the account may never work again.
    pub(crate) fn is_always_rejected(&self, case: u32) -> bool {
        let open = self.cases.get(case);
        open.is_some_and(|it| {
            it.retries.is_always_rejected() && it.retries.is_next() && it.retries.misses() == 0
        })
    }

    /// Returns a refund's progress, as the provider last reported it.
    pub(crate) fn progress(&self, case: u32) -> Progress {
        match (self.advice.get(&case), self.cases.get(case)) {
            (Some(advice), _) => Progress::Stuck(advice),
            (_, Some(open)) if open.known => Progress::Accepted,
            (_, Some(open)) if open.retries.is_next() && open.retries.was_rejected() => {
                Progress::AwaitingRetry
            }
            _ => Progress::Unknown,
        }
    }
}

impl Engine {
    /// Schedules the retry of a temporarily rejected refund, which is not in doubt until then. The
    /// retry has the same refund ID, so the money moves only once.
    pub(crate) fn retry_follow_up_later(
        &mut self,
        case: u32,
        advice: Option<&'static str>,
        now: Now,
    ) {
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        open.retries.on_rejected_for_now();
        (open.known, open.alarmed) = (false, false);
        let (is_too_often, channel) = (open.retries.is_always_rejected(), open.channel);
        // The first three pauses are for accepted, temporarily rejected and stuck refunds.
        let plan = &self.contract(channel).refund_plan_us;
        let pause_us =
            *plan.get(1 + usize::from(is_too_often)).or(plan.last()).unwrap_or(&RETRY_PAUSE_US);
        // Operators can decide a stuck follow-up only while no copy is in transit, so leave them time.
        let open = self.leader.resolver.cases.get(case).filter(|_| is_too_often);
        let decidable_us = open.map_or(0, |open| self.transit_end_us(open, 0) + RETRY_PAUSE_US);
        let resolver = &mut self.leader.resolver;
        if let Some(open) = resolver.cases.get_mut(case) {
            open.retries.wait_until(now.mono_us.saturating_add(pause_us).max(decidable_us));
        }
        // Keep earlier advice: a rate limit does not mean that a low balance was topped up.
        if let Some(advice) = advice {
            resolver.advice.insert(case, advice);
        } else if is_too_often {
            resolver.advice.entry(case).or_insert(REJECTED_TOO_OFTEN);
        }
        self.next_step(case, now);
    }

    /// Repeats a refund although an earlier copy may have been paid.
    pub(crate) fn repeat_unconfirmed(&mut self, slot: u32, case: u32, now: Now, out: &mut Outputs) {
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        let before = std::mem::replace(&mut open.retries.doubt, Doubt::Repeated);
        if before == Doubt::Postponed {
            return self.retry_follow_up_later(case, None, now);
        }
        self.open_follow_up_case(slot, true, now.mono_us, now);
        self.start_now(case, now, out);
    }

    /// Handles a temporary rejection. A copy that may have been paid can explain a low balance, so
    /// then a query comes before the pause.
    pub(crate) fn on_follow_up_postponed(
        &mut self,
        case: u32,
        advice: Option<&'static str>,
        now: Now,
    ) {
        let resolver = &mut self.leader.resolver;
        let open = resolver.cases.get_mut(case).filter(|it| it.retries.doubt != Doubt::None);
        let Some(open) = open else { return self.retry_follow_up_later(case, advice, now) };
        open.retries.doubt = Doubt::Postponed;
        resolver.advice.extend(advice.map(|it| (case, it)));
        self.next_step(case, now);
    }

    /// Notes that a query did not find the refund. An accepted refund is in doubt again after the
    /// second miss, when a retry has not helped. With `may_miss_refunds` one miss is enough,
    /// because such a provider responds "duplicate" to every retry.
    pub(crate) fn on_follow_up_missing(&mut self, case: u32, now: Now) {
        let channel = self.leader.resolver.cases.get(case).map_or(0, |open| open.channel);
        let may_miss = self.contract(channel).rules.may_miss_refunds;
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        open.retries.on_missing();
        open.retries.doubt = Doubt::None;
        if (may_miss || open.retries.misses() > 1) && std::mem::take(&mut open.known) {
            open.retries.wait_until(now.mono_us);
        }
    }

    /// Notes that the provider is processing the refund, so it is not in doubt, however long that
    /// takes. `accepts` means that this is the response to the refund itself, not to a query.
    pub(crate) fn on_follow_up_pending(
        &mut self,
        case: u32,
        accepts: bool,
        advice: Option<&'static str>,
        now: Now,
    ) {
        let channel = self.leader.resolver.cases.get(case).map_or(0, |open| open.channel);
        // Acceptance restarts only a refund plan. A channel without queries gets the refund again
        // at every step, so its delays would never grow.
        let begins = accepts && !self.contract(channel).refund_plan_us.is_empty();
        let resolver = &mut self.leader.resolver;
        let Some(open) = resolver.cases.get_mut(case) else { return };
        if begins || !open.known {
            // Restart the plan: failed requests say nothing about how long processing takes.
            open.step = 0;
        }
        (open.known, open.alarmed) = (true, false);
        open.retries.on_accepted();
        match advice {
            Some(advice) => resolver.advice.insert(case, advice),
            None => resolver.advice.remove(&case),
        };
        self.next_step(case, now);
    }
}
