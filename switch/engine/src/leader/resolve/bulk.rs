//! Decides which requests are bulk work, and may wait (docs/internals/state-machine.md, C26).
//!
//! A case is the leader's work on one open charge attempt or follow-up (such as a refund), and its
//! deadlines count on its own clock. Bulk work waits in the channel's backlog, which has one queue
//! (lane) for each merchant and kind of work. That wait says nothing about the provider, so it
//! pauses the case's clock.

use super::backlog::{Backlog, LaneId, Work};
use super::{Case, Subject};
use crate::Engine;
use crate::config::ChannelConfig;
use crate::input::{Evidence, Now, Operation, OperationId};
use crate::leader::{Rejected, is_response};
use crate::order::{AttemptState, CancelCause, FollowUpKind, PayFlags};
use crate::output::{Outputs, Priority};
use protocol::code::{Code, RefundState};

const BACKLOG_FULL: Rejected = Rejected(Code::ChannelUnavailable, 1_000);
/// After this many throttled requests in a row, a case's clock runs again. A lane slows to the
/// provider's quota within seconds, so the provider must be throttling this one payment.
const THROTTLED_MAX: u8 = 12;

/// A case's state in its channel's backlog.
#[derive(Default)]
pub(super) struct Bulk {
    /// The time at which the case's request became due, unless the request is in flight.
    due_us: Option<u64>,
    /// The lane in which the case waits.
    pub(super) lane: Option<LaneId>,
    /// The time at which the case's clock was paused.
    paused_at_us: Option<u64>,
    /// The start of the case's clock, advanced by its earlier waits.
    clock_start_us: u64,
    slot: Option<Slot>,
    /// The number of requests that the provider has throttled since its last real response.
    throttled: u8,
}

/// A request's lane, whether it is sent as bulk work, and the time at which it became due.
pub(super) type Turn = (Option<LaneId>, bool, u64);

/// A lane's request in flight.
#[derive(Clone, Copy)]
struct Slot {
    lane: LaneId,
    is_bulk: bool,
    due_us: u64,
}

/// Whether follow-ups may wait in the backlog. A new leader must assume that every open follow-up
/// was sent. One that was only queued could then need an operator, unless queries prove it absent.
fn follow_ups_may_wait(channel: &ChannelConfig) -> bool {
    channel.queryable && !channel.rules.may_miss_refunds
}

impl Engine {
    /// Returns the lane of a case's next request, or `None` if it is not routine work.
    pub(super) fn lane_of(&self, case: u32, now: Now) -> Option<LaneId> {
        let open = self.leader.resolver.cases.get(case)?;
        let channel = self.channel(open.channel)?;
        let order = match open.subject {
            Subject::Attempt(_) if !self.is_polled(open.channel) || open.is_extra_query => {
                return None;
            }
            Subject::Attempt(sequence) => &self.state.orders[sequence],
            Subject::FollowUp(slot) => {
                let it = self.state.orders.follow_ups.get(slot)?;
                let executes =
                    open.retries.is_next() && it.state != RefundState::Manual || !channel.queryable;
                let work = if executes { Work::FollowUps } else { Work::FollowUpQueries };
                let is_routine = it.kind == FollowUpKind::Merchant || it.kind.is_sharing();
                return is_routine.then(|| (self.state.orders[it.sequence].merchant, work));
            }
        };
        let is_repeat = matches!(open.subject, Subject::Attempt(it) if self.will_repeat(it, now));
        let is_routine = match order.attempt.state {
            // A repeat has only a short time, so it does not wait behind polls.
            _ if self.has_delayed_charges(open.channel) => !is_repeat,
            AttemptState::Awaiting => !self.is_closing(order, open),
            // A close before the expiry time is not routine: a payer requested it, and is waiting.
            AttemptState::Reversing => {
                order.cancel == CancelCause::Expired && order.expired(now.wall_us)
            }
            _ => false,
        };
        let work = match order.flags {
            flags if flags.has(PayFlags::CODE) => Work::Codes,
            flags if flags.has(PayFlags::CHECKOUT) => Work::Links,
            _ => Work::Offers,
        };
        is_routine.then_some((order.merchant, work))
    }

    /// The lane in which a case may wait.
    pub(super) fn waiting_lane(&self, case: u32, now: Now) -> Option<LaneId> {
        let channel = self.leader.resolver.cases.get(case)?.channel;
        let channel = self.contract(channel);
        self.lane_of(case, now).filter(|(_, work)| match work {
            Work::FollowUps => follow_ups_may_wait(channel),
            _ => channel.queryable,
        })
    }

    fn backlog(&self, channel: u16) -> Option<&Backlog> {
        self.site.channels.get(usize::from(channel).checked_sub(1)?).map(|it| &it.backlog)
    }

    fn with_backlog(&mut self, case: u32) -> Option<(&mut Case, &mut Backlog)> {
        let open = self.leader.resolver.cases.get_mut(case)?;
        let channel = self.site.channels.get_mut(usize::from(open.channel).checked_sub(1)?)?;
        Some((open, &mut channel.backlog))
    }

    /// Rejects a merchant's refund or profit share that could be neither sent nor queued.
    pub(crate) fn admit_follow_up(&self, sequence: u64) -> Result<(), Rejected> {
        let key = |it: u64| (self.state.orders[it].attempt.channel, self.state.orders[it].merchant);
        let (channel_id, merchant) = key(sequence);
        let (channel, lane) = (self.contract(channel_id), (merchant, Work::FollowUps));
        let Some(backlog) = self.backlog(channel_id) else { return Ok(()) };
        let proposed = &self.state.orders.proposed_follow_ups;
        let fits = if follow_ups_may_wait(channel) {
            backlog.waiting_in(lane) < channel.in_flight_max as usize
        } else {
            let keys = || proposed.iter().map(|(it, _)| key(*it)).filter(|it| it.0 == channel_id);
            backlog.takes_direct(proposed.len() as u32)
                || backlog.takes_direct(keys().count() as u32)
                || backlog.is_among_first(lane, keys().filter(|it| it.1 == merchant).count() as u32)
        };
        if fits { Ok(()) } else { Err(BACKLOG_FULL) }
    }

    /// Returns whether a case's request would be sent as bulk work, or `None` if it must queue.
    pub(super) fn starts_as_bulk(&self, case: u32, channel: u16, now: Now) -> Option<bool> {
        let backlog = self.backlog(channel).filter(|_| self.has_capacity(channel))?;
        match self.waiting_lane(case, now) {
            None => Some(false),
            Some(lane @ (_, Work::FollowUps)) if backlog.is_among_first(lane, 0) => Some(false),
            // Queued follow-ups are limited by the query budget, but a channel without an adapter
            // can take more.
            Some((_, Work::FollowUps)) if self.contract(channel).provider.is_none() => {
                backlog.has_space().then_some(true)
            }
            Some(lane) => backlog.can_send_now(lane).then_some(true),
        }
    }

    pub(super) fn begin_wait(&mut self, case: u32, lane: LaneId, now: Now) {
        let Some((Case { bulk, .. }, backlog)) = self.with_backlog(case) else { return };
        bulk.lane = Some(lane);
        bulk.paused_at_us.get_or_insert(now.mono_us);
        backlog.push(lane, (*bulk.due_us.get_or_insert(now.mono_us), case), now.mono_us);
    }

    /// Takes a case out of the backlog, and restarts its clock. Returns when it became due.
    pub(super) fn end_wait(&mut self, case: u32, now: Now) -> Option<u64> {
        let open = self.leader.resolver.cases.get(case)?;
        let (due_us, clock_us) = (open.bulk.due_us?, self.clock_start_us(open, now));
        self.leave_backlog(case);
        if let Some(open) = self.leader.resolver.cases.get_mut(case)
            && clock_us <= now.mono_us
        {
            open.bulk.clock_start_us = clock_us;
        }
        Some(due_us)
    }

    pub(super) fn leave_backlog(&mut self, case: u32) {
        if let Some((open, backlog)) = self.with_backlog(case)
            && let Some(due_us) = open.bulk.due_us.take()
        {
            open.queued &= open.bulk.lane.is_none();
            open.bulk.paused_at_us = None;
            backlog.remove(open.bulk.lane.take(), (due_us, case));
        }
    }

    /// Whether a case's clock is paused. It runs while the channel is down.
    pub(super) fn is_paused(&self, open: &Case) -> bool {
        open.bulk.paused_at_us.is_some() && self.is_up(open.channel)
    }

    /// Pauses the queued cases' clocks again after a channel's outage, during which they ran.
    pub(super) fn resume_waits(&mut self, channel_id: u16, now: Now) {
        let Some(down_us) = self.live_channel(channel_id).map(|it| it.outage.start) else { return };
        for case in self.cases_of(channel_id, |open| open.bulk.paused_at_us.is_some()) {
            if let Some(Case { bulk, .. }) = self.leader.resolver.cases.get_mut(case) {
                let waited_us = bulk.paused_at_us.map_or(0, |it| down_us.saturating_sub(it));
                bulk.paused_at_us = Some(now.mono_us.saturating_sub(waited_us));
            }
        }
    }

    /// The start of a case's clock, advanced by its time in the backlog.
    pub(super) fn after_waits(&self, open: &Case, start_us: u64, now: Now) -> u64 {
        let start_us = start_us.max(open.bulk.clock_start_us);
        let Some(paused_us) = open.bulk.paused_at_us else { return start_us };
        let until_us = match self.is_up(open.channel) {
            true => now.mono_us,
            false => self.site.channels[usize::from(open.channel) - 1].outage.start,
        };
        start_us.saturating_add(until_us.saturating_sub(paused_us)).min(until_us).max(start_us)
    }

    /// Counts a request in its lane, if it has one, and returns its priority.
    pub(super) fn take_slot(&mut self, case: u32, (lane, is_bulk, due_us): Turn) -> Priority {
        let open = self.leader.resolver.cases.get(case);
        let is_normal = open.is_some_and(|open| {
            open.requests.pending() == Some(Operation::Charge)
                || open.is_extra_query && (open.is_unpaid || self.unpaid_offer(open).is_some())
        });
        let is_recovery = open.is_some_and(|open| self.stays_in_doubt(open));
        let (Some(lane), Some((open, backlog))) = (lane, self.with_backlog(case)) else {
            let urgent = if is_recovery { Priority::Recovery } else { Priority::Urgent };
            return if is_normal { Priority::Normal } else { urgent };
        };
        // A charge that is resent to an idempotent channel is never bulk work.
        let is_bulk = is_bulk && !is_normal;
        open.bulk.slot = Some(Slot { lane, is_bulk, due_us });
        backlog.start(lane, is_bulk);
        if is_bulk { Priority::Bulk } else { Priority::Normal }
    }

    /// Whether a first request has left a charge in doubt, and nobody is known to wait for this one.
    fn stays_in_doubt(&self, open: &Case) -> bool {
        let Subject::Attempt(sequence) = open.subject else { return false };
        let order = &self.state.orders[sequence];
        let has_payer = open.unconfirmed_us > 0 || order.attempt.state == AttemptState::Awaiting;
        // A payer who wants to pay in another way waits until the offer is closed.
        let closes_offer = order.cancel.is_cancel() && self.has_offers(open.channel);
        open.step > 0 && !(has_payer || closes_offer || open.is_extra_query)
    }

    /// Frees the capacity of a case's request that is no longer in flight.
    pub(super) fn release_request(&mut self, case: u32, channel: u16) {
        self.release_in_flight(channel);
        self.release_slot(case);
    }

    /// Undoes [`Self::take_slot`]. Returns whether the slot was for bulk work.
    pub(super) fn release_slot(&mut self, case: u32) -> bool {
        let Some((open, backlog)) = self.with_backlog(case) else { return false };
        let Some(slot) = open.bulk.slot.take() else { return false };
        backlog.end(slot.lane, slot.is_bulk);
        slot.is_bulk
    }

    /// Adapts the backlog's pace to a response. Returns whether that fully handles it.
    pub(crate) fn pace(
        &mut self,
        id: OperationId,
        evidence: &Evidence,
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        let case = self.case_of(id);
        let found = self
            .with_backlog(case)
            .filter(|(open, _)| open.requests.pending() == Some(id.operation));
        let mut is_stuck = false;
        let slot = found.and_then(|(open, backlog)| {
            let slot = open.bulk.slot?;
            match evidence {
                Evidence::Throttled { by_provider: false } => backlog.shrink(),
                Evidence::Throttled { .. } if open.bulk.throttled == THROTTLED_MAX => {
                    is_stuck = true
                }
                Evidence::Throttled { .. } => {
                    open.bulk.throttled += 1;
                    backlog.slow_down(slot.lane, now.mono_us);
                }
                _ if is_response(evidence) => {
                    open.bulk.throttled = 0;
                    backlog.speed_up(slot.lane, now.mono_us);
                }
                _ => {}
            }
            Some(slot)
        });
        let Evidence::Throttled { by_provider } = *evidence else { return false };
        if by_provider && id.operation == Operation::FollowUp {
            self.follow_up_evidence(id, &Evidence::RetryLater { advice: None }, now, out);
        } else if is_stuck {
            // The case's clock must run, so that it reaches an operator.
            self.on_evidence(id, &Evidence::Lost, now, out);
        } else if let Some(slot) = slot.filter(|slot| slot.is_bulk) {
            self.requeue(case, slot.due_us, now);
            self.park_unsent_share(case, now, out);
        }
        true
    }

    fn case_of(&self, id: OperationId) -> u32 {
        let order = &self.state.orders[id.sequence];
        let case = match id.operation {
            Operation::FollowUp | Operation::QueryFollowUp => (self.follow_ups_of(id.sequence))
                .find_map(|(_, it)| (it.ordinal == id.ordinal).then_some(it.live.case)),
            _ => (order.attempt.ordinal == id.ordinal).then_some(order.live.case),
        };
        case.unwrap_or(crate::collections::NIL)
    }

    /// Requeues a request that was not executed. At first it waits outside its lane, so that a
    /// payment which is always throttled blocks no other.
    fn requeue(&mut self, case: u32, due_us: u64, now: Now) {
        let channel = self.leader.resolver.cases.get(case).map_or(0, |open| open.channel);
        let pause_us = 2 * self.contract(channel).overdue_us();
        // A late response may have queued the case while its request was in flight.
        self.leave_backlog(case);
        let Some((open, backlog)) = self.with_backlog(case) else { return };
        match open.requests.withdraw() {
            Some(Operation::FollowUp) => {
                open.retries.set_next(true);
                open.sends.withdraw();
            }
            Some(Operation::Reverse) => {
                open.reversal.on_missed();
                open.reversal.reverse_next();
            }
            Some(Operation::Query) if open.reversal.sent_us().is_some() => {
                open.reversal.query_next()
            }
            Some(Operation::Query) => open.reversal.reverse_next(),
            _ => {}
        }
        (open.bulk.due_us, open.bulk.paused_at_us) = (Some(due_us), Some(open.requests.sent_us()));
        (open.plan_us, open.skip_until_us) = (now.mono_us + pause_us, 0);
        backlog.mark_due((due_us, case));
        self.release_request(case, channel);
        self.schedule_next(case, now);
    }
}
