//! When unpaid offers are polled (docs/internals/state-machine.md, C27).
//!
//! An offer keeps its polling schedule ("plan"), but skips polls while the account's callbacks
//! work. So the plan applies again as soon as callbacks fail, or a caller queries the payment. A
//! case is the leader's state for one open payment.

use super::{Case, Subject};
use crate::collections::NIL;
use crate::input::{Evidence, Now, Operation};
use crate::order::{AttemptState, Order};
use crate::{Engine, Target, signer};
use protocol::channel::ChannelStatus;

/// How long one callback counts as proof that the account's callbacks work.
const CALLBACK_TRUST_US: u64 = 1_800_000_000;
/// How long no poll is skipped after a caller queries the payment. Some shops query once a minute.
const WANTED_US: u64 = 120_000_000;
const SCORE_MAX: i8 = 6;
/// The score penalty if one of the plan's first polls finds the payment before its callback. The
/// penalty is small, because such a poll may merely have overtaken the callback.
const EARLY_MISS_PENALTY: i8 = 3;
/// The most payments that may be polled at once without being spread out.
const BURST_MAX: u32 = 8;

/// How reliable one account's callbacks have been.
#[derive(Default)]
pub(super) struct CallbackScore {
    /// Positive while callbacks work.
    score: i8,
    last_callback_us: u64,
}

/// Returns the time from `now_us` to a payment's next poll at this period. Every leader computes
/// the same times, so that repeated handovers cannot postpone them.
pub(super) fn until_next_poll(order: &Order, period_us: u64, now_us: u64) -> u64 {
    let [a, b, c, d, e, f, ..] = order.digest;
    let (phase, period_us) = (u64::from_le_bytes([a, b, c, d, e, f, 0, 0]), period_us.max(1));
    (phase % period_us + period_us - now_us % period_us) % period_us
}

impl Engine {
    /// Whether a channel's charges normally stay open, so that queries about them are routine.
    pub(super) fn is_polled(&self, channel: u16) -> bool {
        self.has_offers(channel) || self.has_delayed_charges(channel)
    }

    /// Whether a payment only waits for its payer, or for its delayed charge to execute.
    fn only_waits(&self, order: &Order, now: Now) -> bool {
        self.is_unpaid_offer(order) && !order.cancel.is_cancel() && !order.expired(now.wall_us)
            || self.awaits_execution(order, now)
    }

    pub(super) fn unpaid_offer(&self, open: &Case) -> Option<&Order> {
        let Subject::Attempt(sequence) = open.subject else { return None };
        Some(&self.state.orders[sequence]).filter(|order| self.is_unpaid_offer(order))
    }

    #[inline]
    fn is_unpaid_offer(&self, order: &Order) -> bool {
        order.attempt.state == AttemptState::Awaiting && self.has_offers(order.attempt.channel)
    }

    /// Brings the count of unpaid payments up to date for a case.
    pub(super) fn count_unpaid(&mut self, case: u32, now: Now) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        let Subject::Attempt(sequence) = open.subject else { return };
        let order = &self.state.orders[sequence];
        let is_unpaid = self.only_waits(order, now);
        let merchant =
            (is_unpaid && self.has_delayed_charges(open.channel)).then_some(order.merchant);
        let resolver = &mut self.leader.resolver;
        if let Some(open) = resolver.cases.get_mut(case) {
            let was_unpaid = std::mem::replace(&mut open.is_unpaid, is_unpaid);
            resolver.unpaid = resolver.unpaid + u64::from(is_unpaid) - u64::from(was_unpaid);
            let before = std::mem::replace(&mut open.delayed_for, merchant);
            resolver.recount_delayed(before, merchant);
        }
    }

    pub(super) fn account_of(&self, order: &Order) -> Target {
        (order.attempt.channel, signer(self.state.accounts.text(order.attempt.account)))
    }

    /// Notes whether a callback or a poll is the first to report that an offer is paid.
    #[inline]
    pub(crate) fn score_callbacks(
        &mut self,
        sequence: u64,
        operation: Operation,
        evidence: &Evidence,
        now: Now,
    ) {
        let order = &self.state.orders[sequence];
        let is_paid = matches!(evidence, Evidence::Response { status: ChannelStatus::Success, .. });
        if !self.is_unpaid_offer(order) || !is_paid || order.live.ending {
            return;
        }
        let (case, account) = (order.live.case, self.account_of(order));
        let is_refresh = self.leader.resolver.cases.get(case).is_some_and(|it| it.is_extra_query);
        if let Some(channel) = self.live_channel(account.0) {
            let [callback, poll, refresh] = &mut channel.found_by;
            match operation {
                Operation::Charge => *callback += 1,
                _ if is_refresh => *refresh += 1,
                _ => *poll += 1,
            }
        }
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        let is_early = usize::from(open.step) <= self.contract(open.channel).payer_plan_us.len();
        let change = match operation {
            // A callback arrives as a response to the charge.
            Operation::Charge => 1,
            // Callers refresh right after the payer pays, so their query can beat a good callback.
            _ if is_refresh => return,
            _ if is_early => -EARLY_MISS_PENALTY,
            _ => -2 * SCORE_MAX,
        };
        let record = self.leader.resolver.callbacks.entry(account).or_default();
        record.score = (record.score + change).clamp(-SCORE_MAX, SCORE_MAX);
        if change > 0 {
            record.last_callback_us = now.mono_us;
        }
    }

    /// Stops skipping a payment's polls for a while, as a lost callback would delay its caller.
    pub(crate) fn keep_polling(&mut self, sequence: u64, now: Now) {
        if let Some(open) =
            self.leader.resolver.cases.get_mut(self.state.orders[sequence].live.case)
        {
            open.wanted_until_us = now.mono_us + WANTED_US;
        }
    }

    /// Whether the next request about an offer is its close or the query after that, not a poll.
    pub(super) fn is_closing(&self, order: &Order, open: &Case) -> bool {
        self.wants_close(order)
            && (!open.reversal.may_have_arrived() || open.reversal.needs_query())
    }

    /// Postpones a poll that callbacks make unnecessary. Returns whether it did.
    pub(super) fn skip_poll(&mut self, case: u32, now: Now) -> bool {
        let Some(open) = self.leader.resolver.cases.get(case) else { return false };
        let may_skip = now.mono_us < open.skip_until_us
            && !open.queued
            && open.requests.unacked_since_us().is_none();
        let Some(order) = self.unpaid_offer(open).filter(|_| may_skip) else { return false };
        let record = self.leader.resolver.callbacks.get(&self.account_of(order));
        let is_reliable = record.is_some_and(|it| {
            it.score > 0 && now.mono_us < it.last_callback_us + CALLBACK_TRUST_US
        });
        let is_wanted = order.live.waiters != NIL || now.mono_us < open.wanted_until_us;
        if !is_reliable || is_wanted || self.is_closing(order, open) || order.expired(now.wall_us) {
            return false;
        }
        let next_us = now.mono_us.saturating_add(self.pause(open, now));
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.plan_us = next_us.min(open.skip_until_us);
        }
        true
    }

    /// Sets the time until which polls may be skipped, once the plan has reached its last step.
    pub(super) fn on_poll_sent(&mut self, case: u32, now: Now) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        let channel = self.contract(open.channel);
        let is_slow = usize::from(open.step) >= channel.payer_plan_us.len();
        let until_us = now.mono_us + if is_slow { channel.slow_poll_us } else { 0 };
        // A later time is kept, because it spreads out a new leader's polls.
        if let Some(open) = self.leader.resolver.cases.get_mut(case)
            && (open.skip_until_us <= now.mono_us || !is_slow)
        {
            open.skip_until_us = until_us;
        }
    }

    /// Whether a payment's poll is routine, and would be part of a burst if all were due at once.
    pub(super) fn is_poll_spread(&self, sequence: u64, now: Now) -> bool {
        let order = &self.state.orders[sequence];
        let burst = BURST_MAX.min(self.contract(order.attempt.channel).bulk_in_flight_max);
        self.only_waits(order, now)
            && !self.may_have_been_paid(sequence)
            && self.state.orders.busy.count() > u64::from(burst)
    }

    /// Opens a new leader's case for an unpaid offer, due at the payment's own offset within one
    /// interval of its plan. Returns `false` if it should be queried at once.
    pub(super) fn resume_polls(&mut self, sequence: u64, now: Now) -> bool {
        let order = &self.state.orders[sequence];
        let channel = self.contract(order.attempt.channel);
        if !self.is_poll_spread(sequence, now) {
            return false;
        }
        let (plan, mut done) = (&channel.payer_plan_us, 0);
        let mut poll_us = order.attempt.began_ms.max(order.created_ms) * 1000;
        while done < plan.len() && poll_us + plan[done] <= now.wall_us {
            (poll_us, done) = (poll_us + plan[done], done + 1);
        }
        let Some(&interval_us) = plan.get(done).or(plan.last()) else { return false };
        let wait_us = match done {
            0 => (poll_us + interval_us - now.wall_us).min(interval_us),
            _ => until_next_poll(order, interval_us, now.wall_us),
        };
        let skip_us = match done == plan.len() {
            true => until_next_poll(order, channel.slow_poll_us, now.wall_us),
            false => 0,
        };
        let left_us = order.time_expire_ms.saturating_mul(1000).saturating_sub(now.wall_us);
        let due_us = now.mono_us + wait_us.min(left_us);
        let case = self.open_case(Subject::Attempt(sequence), due_us, now);
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            (open.step, open.skip_until_us) = (done as u16 + 1, now.mono_us + skip_us);
        }
        self.count_unpaid(case, now);
        true
    }
}
