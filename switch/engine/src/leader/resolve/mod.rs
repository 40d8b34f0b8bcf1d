//! Queries channels about open attempts and refunds (docs/internals/state-machine.md, C11).
//!
//! A case is the volatile work on one open attempt or refund. Its moments live in
//! a heap; when a case wants to ask it queues at its channel, oldest doubt first,
//! and asks when the channel is up, has room, and the budget allows. Routine work queues in the
//! channel's backlog instead. Deadlines are in `deadline.rs`. This folder owns the cases, which
//! end with their leader.

mod abandoned;
mod ask;
mod backlog;
mod bulk;
mod codes;
mod deadline;
mod held_up;
mod inherited;
mod isolation;
mod last_query;
mod maintenance;
mod manual;
mod missing;
mod parking;
mod polls;
mod quiet;
mod repeats;
mod silence;
mod spacing;
mod throttled;
mod unfenced;

pub(crate) use abandoned::Abandoned;
pub(crate) use backlog::Backlog;
pub use inherited::FirstSend;
pub(crate) use manual::Recovery;

use super::decline_reason;
use super::refund::REFUSAL_HOLDS_US;
use crate::collections::{Heap, NIL, Slab};
use crate::config::ChannelConfig;
use crate::input::{Evidence, Now, Operation, OperationId, Phase};
use crate::order::AttemptState;
use crate::record::Record;
use crate::{Engine, Outputs};
use inherited::FirstCopy;
use maintenance::Copies;
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, Reason, RefundState};
use protocol::id::ShortText;
use quiet::Quiet;
use std::collections::{BTreeMap, BTreeSet};

/// The attempt or refund of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The newest attempt of a payment.
    Attempt(u64),
    /// A refund, by its place.
    Refund(u32),
}

pub(crate) struct Case {
    pub(crate) subject: Subject,
    pub(crate) channel: u16,
    /// Since when in doubt.
    pub(crate) since_us: u64,
    /// The subject's age at `since_us`, if that counts towards its reversal and alarm. It is kept
    /// apart, because the subject may be older than this process's monotonic clock.
    prior_age_us: u64,
    /// When it is looked at next.
    pub(crate) due_us: u64,
    /// When the plan asks next.
    pub(crate) plan_us: u64,
    /// The operation without answer.
    pub(crate) asked: Option<Operation>,
    /// When the newest question was sent; 0: none.
    pub(crate) asked_us: u64,
    /// When the oldest question without answer was sent; 0: all have theirs.
    pub(crate) unheard_us: u64,
    /// The newest moment of a question that is known to be answered.
    pub(crate) heard_us: u64,
    /// The newest moment of a question that timed out.
    pub(crate) silent_us: u64,
    /// Queries in a row that got no response, although other requests did.
    ignored: u8,
    /// When a wallet last reported that the charge has no outcome yet; 0: never.
    unconfirmed_us: u64,
    quiet: Quiet,
    queries: last_query::Queries,
    /// The latest time at which the charge or refund can have left, unless it is in flight.
    left_us: u64,
    /// The provider's code that the caller is shown; may be empty.
    code: ShortText,
    /// Names its newest timer.
    timer: u64,
    /// Place in the plan.
    step: u16,
    /// The channel has said that it has the charge, or works on the refund.
    pub(crate) known: bool,
    /// The amount that the channel last reported as charged during the reversal; 0: none.
    pub(crate) took: i64,
    /// The provider had the charge before any leader sent a reversal.
    has_arrived: bool,
    /// Reversals refused.
    refused: u8,
    /// Reversals without answer: they may be carried out yet.
    reversals: u8,
    /// Why the charge has failed, if the channel has asked for its reversal.
    failure: Option<Reason>,
    /// How often the channel has asked for that again after a reversal.
    failed_again: u8,
    /// Reversals since the provider last said that one needs no retry, if it says so.
    recalls: u8,
    /// This leader has sent a reversal or a close.
    pub(crate) has_reversed: bool,
    /// When it sent the last of them; 0: never.
    reversed_us: u64,
    /// The last of them may have reached the channel, and no failure was heard since.
    reversal_left: bool,
    /// The next operation is the charge or refund itself, or a MANUAL attempt's reversal.
    resend: bool,
    /// The refund or reversal may have been sent already.
    sent: bool,
    /// It may have been sent more than once, or by another leader.
    repeated: bool,
    /// Its latest request is a former leader's.
    is_inherited: bool,
    /// A card channel has said that the purchase is reversed.
    undone: bool,
    /// A card channel has found nothing to reverse, and has not responded to the charge since.
    is_unmatched: bool,
    /// When a refund that may have been sent before was refused, and why.
    refusal: Option<(u64, Reason)>,
    /// How many times in a row the service has turned the refund away.
    turned_away: u8,
    /// How many queries in a row did not find the refund.
    missed: u8,
    /// How often this leader has reopened the follow-up.
    reopened: u32,
    /// The follow-up was reopened although it stayed missing.
    is_on_trial: bool,
    /// The best sign of a recovery since the follow-up or reversal was last sent.
    recovery: Option<Recovery>,
    /// The provider responds, but the reversal has had no effect.
    is_stalled: bool,
    /// Until when a reversal that was sent in MANUAL can take effect. A later query clears it.
    lands_by_us: Option<u64>,
    /// How many such reversals were sent since a query last showed that the charge stands.
    unverified: u32,
    /// When the refund that was last turned away or went missing is repeated, or a MANUAL
    /// attempt's reversal; 0: none was.
    pub(crate) repeat_us: u64,
    /// The next operation is a query although a reversal is under way.
    ask_charge: bool,
    /// The next question is an extra one: it takes no step of the plan.
    extra: bool,
    pub(crate) alarmed: bool,
    /// It waits in its channel's `ready` queue, or in a lane of its backlog.
    queued: bool,
    bulk: bulk::Bulk,
    window: maintenance::Window,
    /// The proposed G record parks or unparks the follow-up.
    is_parking: bool,
    backoff: throttled::Backoff,
    first_copy: FirstCopy,
    /// Until when polls are skipped while callbacks work.
    rests_until_us: u64,
    /// Until when none is skipped, because a caller has asked for the order.
    wanted_until_us: u64,
    /// Its payer has an offer, and still has time. Nothing is in doubt.
    is_unpaid: bool,
}

#[derive(Default)]
pub(crate) struct Resolver {
    pub(crate) cases: Slab<Case>,
    /// The number of cases, by channel. Entries stay, so only a channel's first case allocates.
    per_channel: BTreeMap<u16, u32>,
    due: Heap<(u32, u32)>,
    /// What a person must do so that a refund can go on, by case.
    advice: BTreeMap<u32, &'static str>,
    /// The acquirers' responses to follow-ups whose outcome is only proposed, by case.
    pub(crate) uncommitted: BTreeMap<u32, Evidence>,
    /// The cases of authorisations that only wait for their expiry.
    resting: BTreeSet<u32>,
    /// When a follow-up last succeeded.
    succeeded_us: BTreeMap<missing::Endpoint, u64>,
    /// By channel.
    outages: BTreeMap<u16, maintenance::Outage>,
    callbacks: BTreeMap<crate::Target, polls::Callbacks>,
    /// When the provider last throttled a query about a charge in doubt.
    throttled_us: BTreeMap<crate::Target, u64>,
    /// The cases that are merely unpaid.
    pub(crate) unpaid: u64,
}

/// Refused reversals after which the success or failure that the channel still reports is taken as
/// standing.
const REFUSALS_MAX: u8 = 3;
/// How often the pause between recalled reversals doubles.
const RECALL_DOUBLINGS: u8 = 3;
/// Timers of no use that a sweep is not worth.
const STALE_TIMERS: usize = 64;
/// Where pauses grow they double up to this.
const PAUSE_MAX_US: u64 = 3_600_000_000;

impl Case {
    /// Whether its next request is neither in flight nor queued as urgent.
    fn can_hurry(&self) -> bool {
        self.asked.is_none() && (!self.queued || self.bulk.lane.is_some())
    }
}

impl Resolver {
    pub(crate) fn count(&self) -> u32 {
        self.cases.used() - self.resting.len() as u32
    }

    pub(crate) fn has_case_at(&self, channel: u16) -> bool {
        self.per_channel.get(&channel).is_some_and(|count| *count > 0)
    }

    pub(crate) fn next_due(&self) -> Option<u64> {
        self.due.first().map(|(due, _)| due)
    }

    /// Since when a case is open, monotonic microseconds.
    pub(crate) fn since_us(&self, case: u32) -> Option<u64> {
        self.cases.get(case).map(|open| open.since_us)
    }

    pub(crate) fn schedule(&mut self, case: u32, due_us: u64) {
        let generation = self.cases.generation(case);
        if let Some(open) = self.cases.get_mut(case) {
            open.due_us = due_us;
            open.timer = self.due.push(due_us, (case, generation));
        }
        self.sweep();
    }

    /// Drops timers that were replaced or whose case is closed, once they are the most. Such a
    /// timer may be set for `time_expire`, a week ahead.
    fn sweep(&mut self) {
        if self.due.len() > 2 * self.cases.used() as usize + STALE_TIMERS {
            let cases = &self.cases;
            self.due.retain(|timer, (case, generation)| {
                cases.live(case, generation).is_some_and(|open| open.timer == timer)
            });
        }
    }
}

impl Engine {
    /// Opens a case, or finds the open one.
    fn open_case(&mut self, subject: Subject, due_us: u64, now: Now) -> u32 {
        let (known, channel) = match subject {
            Subject::Attempt(sequence) => {
                let order = &self.state.orders[sequence];
                (order.live.case, order.attempt.channel)
            }
            Subject::Refund(place) => {
                let Some(refund) = self.state.orders.refunds.get(place) else { return NIL };
                let attempt = self.state.orders.attempt(refund.sequence, refund.attempt);
                (refund.live.case, attempt.map_or(0, |attempt| attempt.channel))
            }
        };
        if known != NIL {
            return known;
        }
        *self.leader.resolver.per_channel.entry(channel).or_default() += 1;
        let prior_age_us = self.logged_age_us(subject, now).unwrap_or(0);
        let case = self.leader.resolver.cases.insert(Case {
            subject,
            channel,
            since_us: now.mono_us,
            prior_age_us,
            due_us,
            plan_us: due_us,
            asked: None,
            asked_us: 0,
            unheard_us: 0,
            heard_us: 0,
            silent_us: 0,
            ignored: 0,
            unconfirmed_us: 0,
            quiet: Quiet::since(now),
            queries: last_query::Queries::default(),
            left_us: now.mono_us,
            code: ShortText::EMPTY,
            timer: 0,
            step: 0,
            known: false,
            took: 0,
            has_arrived: false,
            refused: 0,
            reversals: 0,
            failure: None,
            failed_again: 0,
            recalls: 0,
            has_reversed: false,
            reversed_us: 0,
            reversal_left: false,
            resend: false,
            sent: true,
            repeated: true,
            is_inherited: false,
            undone: false,
            is_unmatched: false,
            refusal: None,
            turned_away: 0,
            missed: 0,
            reopened: 0,
            is_on_trial: false,
            recovery: Some(Recovery::Connected),
            is_stalled: false,
            lands_by_us: None,
            unverified: 0,
            repeat_us: 0,
            ask_charge: false,
            extra: false,
            alarmed: false,
            queued: false,
            bulk: bulk::Bulk::default(),
            window: maintenance::Window::default(),
            is_parking: false,
            backoff: throttled::Backoff::default(),
            first_copy: FirstCopy::MaybeSent,
            rests_until_us: 0,
            wanted_until_us: 0,
            is_unpaid: false,
        });
        self.link_case(subject, case);
        self.leader.resolver.schedule(case, due_us);
        case
    }

    fn link_case(&mut self, subject: Subject, case: u32) {
        match subject {
            Subject::Attempt(sequence) => self.state.live_mut(sequence).case = case,
            Subject::Refund(place) => {
                if let Some(live) = self.state.follow_up_live_mut(place) {
                    live.case = case;
                }
            }
        }
    }

    /// Closes a case; its queue entries go stale.
    pub(super) fn close_case(&mut self, case: u32) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        if open.asked.is_some() {
            self.release_request(case, open.channel);
        }
        self.leave_backlog(case);
        let Some(closed) = self.leader.resolver.cases.remove(case) else { return };
        self.leader.resolver.per_channel.entry(closed.channel).and_modify(|count| *count -= 1);
        self.leader.resolver.unpaid -= u64::from(closed.is_unpaid);
        self.link_case(closed.subject, NIL);
        self.leader.resolver.resting.remove(&case);
        self.leader.resolver.advice.remove(&case);
        self.leader.resolver.uncommitted.remove(&case);
        self.leader.resolver.sweep();
    }

    /// Ends the case's operation; `answered`: the channel said something about it.
    pub(super) fn case_answered(&mut self, case: u32, id: OperationId, answered: bool) {
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        let operation = id.operation;
        if answered {
            open.quiet.answered(id.phase);
        }
        if operation == Operation::Reverse {
            open.reversals = open.reversals.saturating_sub(u8::from(answered));
        } else if open.awaits_last_query(operation) {
            open.unheard_us = open.asked_us;
            return;
        } else if answered && !open.queries.is_excused {
            // It may be the answer to the oldest question that is still without one.
            open.heard_us = open.heard_us.max(std::mem::take(&mut open.unheard_us));
        }
        if open.asked == Some(operation) {
            if !answered && !open.backoff.excuses_silence() && !open.queries.is_excused {
                open.silent_us = open.asked_us;
            }
            open.end_request();
            let channel = open.channel;
            self.release_request(case, channel);
        }
    }

    /// Whether an answer to a request of this phase was given when the charge could no longer
    /// arrive, and whether the reversal was refused for good. A reversal without answer may be
    /// carried out yet, and makes a success that was said before it worthless.
    pub(super) fn case_facts(
        &self,
        case: u32,
        phase: Phase,
        channel: &ChannelConfig,
        now: Now,
    ) -> (bool, bool) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return (false, false) };
        let over = open.quiet.is_proof(phase, channel.max_msg_life_us, now);
        (over, open.refused >= REFUSALS_MAX && open.asked != Some(Operation::Reverse))
    }

    /// Whether an answer to a reversal may have been given before a later one was
    /// sent.
    pub(super) fn reversal_is_open(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| open.reversals > 0)
    }

    /// The channel has said that it has the charge, or works on the refund.
    pub(super) fn case_known(&mut self, case: u32) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.known = true;
        }
    }

    /// The channel has said that the charge stands, or (0) that it does not.
    pub(super) fn case_took(&mut self, case: u32, amount: i64) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.took = amount;
        }
    }

    /// The channel has said that the charge has failed, and asks for its reversal.
    pub(super) fn case_failed(&mut self, case: u32, reason: Reason) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.failure = Some(reason);
            let is_after_reversal = std::mem::take(&mut open.reversal_left);
            open.failed_again = open.failed_again.saturating_add(is_after_reversal.into());
        }
    }

    /// The last reversal or close has not left this site, so it does not count.
    pub(super) fn reversal_was_not_sent(&mut self, case: u32) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.reversal_left = false;
            // In MANUAL, each sign of a recovery allows only one retry.
            if open.lands_by_us.is_some() {
                open.recovery.get_or_insert(Recovery::Connected);
            }
        }
    }

    /// A query has found a cancelled trade still open, so the plan's next step is another close.
    pub(super) fn allow_another_close(&mut self, sequence: u64) {
        let order = &self.state.orders[sequence];
        if self.wants_close(order)
            && let Some(open) = self.leader.resolver.cases.get_mut(order.live.case)
        {
            open.reversal_left = false;
        }
    }

    /// The reason that [`Self::case_failed`] has noted.
    pub(super) fn case_failure(&self, case: u32) -> Option<Reason> {
        self.leader.resolver.cases.get(case)?.failure
    }

    /// Whether a failed charge has stayed as it is after so many reversals that its decline counts.
    pub(super) fn reversals_were_in_vain(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| open.failed_again >= REFUSALS_MAX)
    }

    pub(super) fn case_is_known(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| open.known)
    }

    /// The attempt is in doubt from now on; first question after `first_us`.
    pub(super) fn doubt(&mut self, sequence: u64, first_us: u64, now: Now, out: &mut Outputs) {
        let attempt = &self.state.orders[sequence].attempt;
        let (state, ordinal) = (attempt.state, attempt.ordinal);
        self.open_case(Subject::Attempt(sequence), first_us, now);
        if state == AttemptState::Started {
            self.propose(now, &Record::Doubt { sequence, attempt: ordinal }, out);
        }
    }

    /// The answer settled nothing: applies the deadlines, then plans the next question.
    pub(super) fn go_on(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let case = self.state.orders[sequence].live.case;
        self.judge(case, now, out);
        self.next_step(case, now);
    }

    /// Plans the next question. An extra question leaves the plan alone.
    pub(super) fn next_step(&mut self, case: u32, now: Now) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        if open.asked.is_some() || open.queued {
            return;
        }
        let owed = self.owes_question(case, now);
        let delay =
            if owed { 0 } else { self.pause(open, now).max(self.parked_pause_us(open, now)) };
        self.end_wait(case, now);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        if !std::mem::take(&mut open.extra) || owed || open.plan_us <= now.mono_us {
            open.step = open.step.saturating_add(1);
            open.plan_us = now.mono_us.saturating_add(delay);
        }
        // The alarm has no timer while a request is in flight, so it may have fallen due unnoticed.
        if self.leader.resolver.cases.get(case).is_some_and(|it| self.is_alarm_due(it, now)) {
            return self.leader.resolver.schedule(case, now.mono_us);
        }
        self.schedule_next(case, now);
    }

    /// How long the plan waits before its next question.
    fn pause(&self, open: &Case, now: Now) -> u64 {
        let channel = self.channel(open.channel);
        let (payer, grows) = match open.subject {
            Subject::Attempt(sequence) => {
                let order = &self.state.orders[sequence];
                let is_manual = order.attempt.state == AttemptState::Manual;
                (self.payer_may_act(order, now), is_manual || self.outcome_awaits_list(sequence))
            }
            // A channel may work on a refund for days. A service's own plan allows for that.
            Subject::Refund(place) => {
                let refund = self.state.orders.refunds.get(place);
                let manual = refund.is_some_and(|refund| refund.state == RefundState::Manual);
                let has_own_plan = !self.contract(open.channel).refund_plan_us.is_empty();
                (false, manual || open.known && !has_own_plan)
            }
        };
        let refund = matches!(open.subject, Subject::Refund(_));
        let refused_until = open.refusal.map(|(since_us, _)| since_us + REFUSAL_HOLDS_US);
        let held_until = open.resend.then_some(open.repeat_us).or(refused_until);
        if let Some(until_us) = held_until.filter(|until_us| *until_us > now.mono_us) {
            return until_us - now.mono_us;
        }
        if let Some(by_us) = open.lands_by_us {
            return by_us.saturating_sub(now.mono_us).max(1000);
        }
        let plan = match channel {
            // An accepted reversal proves nothing; only the state of the charge does.
            Some(it) if open.ask_charge && it.takes_turns() && !open.repeats_query() => {
                return 1000;
            }
            Some(channel) if refund && !channel.refund_plan_us.is_empty() => {
                &channel.refund_plan_us
            }
            Some(channel) if payer => &channel.payer_plan_us,
            Some(channel) => &channel.query_plan_us,
            None => return PAUSE_MAX_US,
        };
        let last = plan.len().saturating_sub(1);
        let step = usize::from(open.step);
        // One millisecond at least, so that an empty or zero plan cannot spin.
        let delay = plan.get(step.min(last)).copied().unwrap_or(1_000_000).max(1000);
        if !grows {
            return delay.saturating_mul(1 << open.recalls.saturating_sub(1).min(RECALL_DOUBLINGS));
        }
        let doubled = delay.saturating_mul(1 << (step - step.min(last)).min(20));
        doubled.min(PAUSE_MAX_US.max(delay))
    }

    /// The channel never had the charge: charge again under the same number.
    pub(super) fn resend(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let case = self.state.orders[sequence].live.case;
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.resend = true;
        }
        self.start_now(case, now, out);
    }

    /// The reversal was refused: the next operation queries the charge.
    pub(super) fn ask_charge(&mut self, sequence: u64, now: Now) {
        let case = self.state.orders[sequence].live.case;
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.refused = open.refused.saturating_add(1);
            open.ask_charge = true;
        }
        self.next_step(case, now);
    }

    /// A case that fell due while its cancel was only proposed had nothing to ask,
    /// and would not be looked at before the next moment of its deadlines.
    pub(super) fn look_again(&mut self, sequence: u64, now: Now) {
        let case = self.state.orders[sequence].live.case;
        if self.leader.resolver.cases.get(case).is_some_and(Case::can_hurry) {
            self.leader.resolver.schedule(case, now.mono_us);
        }
    }

    /// Asks one extra question at once, within the budget.
    pub(super) fn ask_soon(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let case = self.state.orders[sequence].live.case;
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        if open.can_hurry() {
            open.extra = true;
            let channel = open.channel;
            self.queue(case, now);
            self.run_ready(channel, now, out);
        }
    }

    /// The newest attempt waits for the payer, is being reversed or is in front of
    /// an operator: a case with a fresh clock.
    pub(super) fn restart_case(&mut self, sequence: u64, due_us: u64, now: Now) -> u32 {
        let case = self.open_case(Subject::Attempt(sequence), due_us, now);
        self.update_resting(case, now);
        self.count_unpaid(case, now);
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            (open.since_us, open.step, open.plan_us) = (now.mono_us, 0, due_us);
            (open.alarmed, open.resend, open.ask_charge) = (false, false, false);
            open.prior_age_us = 0;
        }
        self.schedule_next(case, now);
        case
    }

    /// Notes whether the case is of an authorisation that awaits its capture, and returns that.
    fn update_resting(&mut self, case: u32, now: Now) -> bool {
        let subject = self.leader.resolver.cases.get(case).map(|open| open.subject);
        let rests =
            matches!(subject, Some(Subject::Attempt(it)) if self.awaits_capture(it, now.wall_us));
        let resting = &mut self.leader.resolver.resting;
        if rests {
            resting.insert(case);
        } else {
            resting.remove(&case);
        }
        rests
    }

    /// The newest attempt waits for its payer, by a plan of its own.
    pub(super) fn await_payer(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let case = self.restart_case(sequence, now.mono_us, now);
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        let pause_us = self.pause(open, now);
        // Most payers are done by then, and their callbacks make the first poll unnecessary.
        let rest_us = (pause_us + pause_us / 2).min(self.contract(open.channel).slow_poll_us);
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            (open.step, open.plan_us) = (1, now.mono_us.saturating_add(pause_us));
            open.rests_until_us = now.mono_us + rest_us;
        }
        self.judge(case, now, out);
        self.schedule_next(case, now);
    }

    /// Works a case at once, or queues it when its channel is down or full.
    /// First sends do not count in the resolver's budget.
    pub(crate) fn start_now(&mut self, case: u32, now: Now, out: &mut Outputs) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        match self.starts_as_bulk(case, open.channel, now) {
            Some(is_bulk) => self.ask(case, is_bulk, now, out),
            None => self.queue(case, now),
        }
    }

    /// A refund's case; `resend` when its first send is still to be made.
    pub(crate) fn open_refund_case(
        &mut self,
        place: u32,
        resend: bool,
        due_us: u64,
        now: Now,
    ) -> u32 {
        let case = self.open_case(Subject::Refund(place), due_us, now);
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.resend = resend;
        }
        case
    }

    /// The refund or reversal that this case is about was not sent yet.
    pub(crate) fn was_never_sent(&mut self, case: u32) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            (open.sent, open.window.copies) = (false, Copies::Unprocessed);
        }
    }

    /// Notes that a payment service refused a refund that may have been sent before. That says
    /// nothing about the earlier request.
    pub(super) fn hear_refusal(&mut self, case: u32, evidence: &Evidence, now: Now) {
        let channel = self.leader.resolver.cases.get(case).map_or(0, |open| open.channel);
        if !self.contract(channel).rules.refused_repeat_counts {
            return;
        }
        if let Evidence::Answered {
            status: ChannelStatus::Unavailable, detail, channel_ref, ..
        } = evidence
            && *detail != 0
            && let Some(open) = self.leader.resolver.cases.get_mut(case)
        {
            open.refusal.get_or_insert((now.mono_us, decline_reason(*detail)));
            open.code = *channel_ref;
            open.resend = false;
            self.leader.resolver.advice.remove(&case);
        }
    }

    /// The refusal that [`Self::hear_refusal`] has noted.
    pub(super) fn heard_refusal(&self, case: u32) -> Option<(u64, Reason)> {
        self.leader.resolver.cases.get(case).and_then(|open| open.refusal)
    }

    /// The case waits for an operator: questions continue, with growing pauses.
    pub(super) fn ask_on_slowly(&mut self, case: u32, now: Now) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        let steps = self.channel(open.channel).map_or(1, |channel| channel.query_plan_us.len());
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            (open.since_us, open.step, open.extra) = (now.mono_us, steps as u16, false);
        }
        self.leader.resolver.advice.remove(&case);
        self.next_step(case, now);
    }

    /// A refund is open again after it was in front of an operator.
    pub(super) fn restart_refund(&mut self, place: u32, now: Now, out: &mut Outputs) {
        let case = self.open_refund_case(place, false, now.mono_us, now);
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            (open.since_us, open.step, open.alarmed) = (now.mono_us, 0, false);
            open.reopened = open.reopened.saturating_add(1);
        }
        self.start_now(case, now, out);
    }

    /// After a change of leadership every open thing is in doubt (docs/internals/state-machine.md,
    /// C7), unless its response will be forwarded: ask first, never send blindly.
    pub(super) fn take_over(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let order = &self.state.orders[sequence];
        if !order.state.is_final() {
            self.leader.payer_usage.opened(order);
        }
        if order.is_authorisation() && !order.state.is_final() {
            self.leader.authorisations.insert(sequence);
        }
        for attempt in self.state.orders.abandoned(sequence) {
            self.leader.abandoned.add((sequence, attempt.ordinal), now);
        }
        let state = order.attempt.state;
        match state {
            AttemptState::Awaiting if self.is_capturing(sequence) => {}
            AttemptState::Awaiting if self.resume_polls(sequence, now) => {}
            AttemptState::Started => self.take_over_started(sequence, now, out),
            AttemptState::Unknown
            | AttemptState::Awaiting
            | AttemptState::Reversing
            | AttemptState::Manual => {
                self.open_case(Subject::Attempt(sequence), now.mono_us, now);
            }
            AttemptState::Succeeded | AttemptState::Declined | AttemptState::Void => {
                if self.state.orders[sequence].state == OrderState::Processing {
                    self.advance(sequence, now, out);
                }
            }
        }
        let open: Vec<u32> = self
            .refunds_of(sequence)
            .filter(|(_, refund)| refund.is_open() && !refund.proposed)
            .map(|(place, _)| place)
            .collect();
        for place in open {
            let case = self.open_refund_case(place, false, now.mono_us, now);
            self.inherit_parked(case);
            self.inherit_follow_up(place, now);
        }
    }

    fn take_over_started(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let lacks_offer = self.lacks_offer(sequence);
        if lacks_offer {
            self.leader.interrupted.insert(sequence);
        }
        match self.inherit_charge(sequence) {
            true => {}
            false if lacks_offer => self.hear_nothing(sequence, now, out),
            false => {
                self.doubt(sequence, now.mono_us, now, out);
                let case = self.state.orders[sequence].live.case;
                if let Some(open) = self.leader.resolver.cases.get_mut(case) {
                    open.first_copy = FirstCopy::WithPredecessor;
                }
            }
        }
    }
}
