//! Checks that the engine meets its deadlines, and leaves no payment to operators (MANUAL) without
//! need. C11, C16 and C26 are sections of docs/internals/state-machine.md.
//!
//! A *sale* is the model's record of one order ID. The engine's record of it is a payment, whose
//! type is `Order`. A payment makes attempts (charges), and has follow-ups such as refunds.
//!
//! An injected fault *disturbs* the sales that it hits, which excuses their delays for a while.
//! Other sales have no excuse, so the checks apply throughout a run and across changes of leader.

use super::Model;
use super::restore::Stage;
use super::reversals::LastQuery;
use crate::order::{AttemptState, CancelCause, FollowUpKind};
use crate::testing::driver::SECOND;
use crate::{AttemptView, OrderView};
use protocol::channel::ChannelStatus;
use protocol::code::RefundState;

/// The time between two checks.
const PERIOD_US: u64 = 10 * SECOND;
/// The margin on each deadline. It allows for a few commits, and for a channel's limit on queries.
const SLACK_US: u64 = 8 * SECOND;

/// The times of a sale's latest events, in monotonic microseconds.
#[derive(Default)]
pub(super) struct Clocks {
    /// When the engine last sent a request to a provider, or committed a record, for the sale.
    pub(super) active_at_us: u64,
    /// When the sale's latest fault ends or ended, or 0 if it had none.
    disturbed_until_us: u64,
    /// When a query about the sale last failed to leave its site.
    pub(super) unsent_at_us: u64,
    /// When the sale's latest record was committed.
    pub(super) recorded_at_us: u64,
    /// The time by which the engine's polls should find that the payer has opened the offer.
    pub(super) opened_us: u64,
    /// When the provider was first seen to keep a cancelled or abandoned attempt payable.
    unwanted_since_us: Option<u64>,
    /// The numbers of the attempts and follow-ups that have raised an in-doubt or MANUAL alarm.
    pub(super) alarms: Vec<u8>,
}

impl Model {
    /// Notes that a fault affects a sale for the next `length_us`.
    pub(super) fn disturb(&mut self, sale: usize, length_us: u64) {
        let (until_us, clocks) = (self.now() + length_us, &mut self.sales[sale].clocks);
        clocks.disturbed_until_us = clocks.disturbed_until_us.max(until_us);
    }

    /// A leader change or lost connection disturbs the sales that may have work in flight.
    pub(super) fn interrupt_requests(&mut self) {
        for sale in 0..self.sales.len() {
            if self.now() < self.sales[sale].clocks.active_at_us + 2 * SECOND
                || self.awaits_response(sale)
            {
                self.disturb(sale, 0);
            }
        }
    }

    /// After a lost query, the leader waits a whole timeout even if the next one gets a response.
    fn awaits_response(&self, sale: usize) -> bool {
        let (engine, view) = (&self.world.engine, self.sales[sale].view.as_ref());
        let order = view.and_then(|it| engine.state.orders.get(it.sequence));
        let case = order.and_then(|it| engine.leader.resolver.cases.get(it.live.case));
        case.is_some_and(|it| it.requests.pending().is_some())
    }

    /// Checks that an undisturbed sale is not MANUAL, because all its requests got responses. Runs
    /// with a restore are exempt.
    pub(super) fn check_doubt(&self, sale: usize, view: &OrderView) {
        let is_certain = self.sales[sale].clocks.disturbed_until_us == 0 && !self.is_restored();
        // `escalates_early` makes attempts MANUAL after a minute, and a payer can take longer. The
        // refund of an orphan (a charge that succeeded after its attempt ended) is MANUAL if the
        // provider declines it.
        let is_manual = !self.shape.escalates_early
            && view.attempts.iter().any(|it| it.state == AttemptState::Manual)
            || view
                .follow_ups
                .iter()
                .any(|it| it.state == RefundState::Manual && it.kind != FollowUpKind::Orphan);
        assert!(
            !(is_certain && is_manual),
            "C11: #{sale} is MANUAL although its outcome is certain"
        );
    }

    /// Checks that an alarm is not about a delayed charge that only waits, whatever the faults.
    pub(super) fn check_not_waiting(&self, sale: usize, ordinal: u8) {
        // A broken rule must show in the ledgers, so its earlier alarm must not end the run.
        let is_exempt = self.is_restored() || self.world.engine.mutation.is_some();
        let Some(view) = self.sales[sale].view.as_ref().filter(|_| !is_exempt) else { return };
        let mut open = view.attempts.iter().filter(|it| !it.state.is_definitive());
        let waits = open.any(|it| {
            let within_us = self.channel(it.channel).rules.executes_within_us;
            it.ordinal == ordinal && self.world.now.wall_us < it.began_ms * 1000 + within_us
        });
        assert!(!waits, "C28: #{sale} raises an alarm while its charge waits");
    }

    /// Checks the open payments before the clock jumps to `at_us`, at most once per period. The
    /// checks pause during commits and changes of leader, and between a disaster and its restore.
    pub(super) fn check_progress(&mut self, at_us: u64) {
        let is_busy = !self.proposed.is_empty() || self.world.engine.is_changing_role();
        if at_us / PERIOD_US == self.now() / PERIOD_US || is_busy || self.stage == Stage::Destroyed
        {
            return;
        }
        for sequence in Vec::from_iter(self.follower.unfinished()) {
            let sale = self.sale_of(sequence);
            self.check_timers(sale, sequence);
            if !self.is_restored() {
                let view = self.sales[sale].view.as_ref().expect("it is committed");
                self.check_deadlines(sale, view.attempts.last().expect("an attempt"), at_us);
                self.check_expiry_alarm(sale, sequence, at_us);
            }
        }
        // Even a final payment may have an attempt that is still payable at its provider.
        if !self.is_restored() {
            (0..self.sales.len()).for_each(|sale| self.check_closes(sale, at_us));
        }
    }

    /// Checks that each open attempt and follow-up has a timer, unless it is MANUAL. The timer is
    /// in its *case*, the leader's in-memory task of finding the outcome.
    fn check_timers(&self, sale: usize, sequence: u64) {
        use AttemptState::{Awaiting, Reversing, Unknown};
        let engine = &self.world.engine;
        let order = &engine.state.orders[sequence];
        let is_open = matches!(order.attempt.state, Unknown | Awaiting | Reversing);
        let attempt = (is_open && !engine.is_capturing(sequence)).then_some(order.live.case);
        let follow_ups =
            engine.follow_ups_of(sequence).filter(|(_, it)| it.state == RefundState::Processing);
        for case in follow_ups.map(|(_, it)| it.live.case).chain(attempt) {
            let due_us = engine.leader.resolver.cases.get(case).map(|it| it.due_us);
            let has_timer = due_us.zip(engine.next_due()).is_some_and(|(own, next)| own >= next);
            assert!(has_timer, "C11: an open case of #{sale} has no timer");
        }
    }

    /// Checks that an attempt with an unknown outcome raises its alarm and is reversed in time.
    /// Both deadlines count from the attempt's logged start, so a new leader cannot postpone them.
    fn check_deadlines(&self, sale: usize, attempt: &AttemptView, at_us: u64) {
        let (channel, clocks) = (self.channel(attempt.channel), &self.sales[sale].clocks);
        // The oldest log format stores no start time for attempts, so `began_ms` is 0.
        if attempt.began_ms == 0
            || attempt.state != AttemptState::Unknown
            || channel.rules.executes_within_us > 0
            || at_us < self.leads_since_us + SLACK_US
        {
            return;
        }
        let began_us = self.now() - (self.world.now.wall_us - attempt.began_ms * 1000);
        // A request that is in flight at a deadline may take its whole timeout.
        let is_past = |due_us: u64| at_us > due_us + 2 * channel.reply_timeout_us + SLACK_US;
        let lacks_alarm = !clocks.alarms.contains(&attempt.ordinal)
            && is_past(began_us + channel.in_doubt_alarm_us);
        assert!(!lacks_alarm, "C11: the alarm of #{sale} is overdue");
        // Failed queries permit a reversal only `reverse_after_us` after the last unsent one.
        let is_unpaid = self.sales[sale].last_query == LastQuery::ShowedUnpaid;
        let from_us = if is_unpaid { began_us } else { began_us.max(clocks.unsent_at_us) };
        let due_us = clocks.disturbed_until_us.max(from_us + channel.reverse_after_us);
        // With `escalates_early`, an attempt can become MANUAL and then resume. Its wait for the
        // reversal then restarts, so the logged start gives no deadline.
        let reverses =
            channel.reversible && channel.reverse_after_us > 0 && !self.shape.escalates_early;
        assert!(!(reverses && is_past(due_us)), "C11: the reversal of #{sale} is overdue");
    }

    /// Checks that an attempt that stays open past its expiry raises its alarm, under any leader.
    fn check_expiry_alarm(&self, sale: usize, sequence: u64, at_us: u64) {
        let (order, clocks) = (&self.follower.state.orders[sequence], &self.sales[sale].clocks);
        let channel = self.channel(order.attempt.channel);
        // Polls and closes of unpaid offers have low priority (bulk), and queue if capacity is
        // short. That wait does not count towards this alarm, because it has its own (C26).
        let may_wait = channel.bulk_in_flight_max == 1 || self.mix.weight("throttled") > 0;
        let is_open =
            matches!(order.attempt.state, AttemptState::Awaiting | AttemptState::Reversing)
                || order.attempt.state == AttemptState::Unknown
                    && channel.rules.executes_within_us > 0;
        if may_wait || !is_open || self.follower.is_capturing(sequence) {
            return;
        }
        let end_us = self.now() + self.follower.payable_until_us(order) - self.world.now.wall_us;
        let end_us = end_us.max(self.closable_at_us(order.attempt.channel, order.attempt.began_ms));
        let due_us = end_us.max(clocks.recorded_at_us) + channel.in_doubt_alarm_us;
        let due_us = due_us.max(self.leads_since_us + channel.overdue_us());
        let is_early = at_us < due_us + channel.reply_timeout_us + SLACK_US;
        let has_alarm = clocks.alarms.contains(&order.attempt.ordinal);
        assert!(is_early || has_alarm, "C11: #{sale} has expired, and its alarm is overdue");
    }

    /// When the provider must accept the close of an order, or 0 if it always does.
    fn closable_at_us(&self, channel: u16, began_ms: u64) -> u64 {
        let channel = self.channel(channel);
        match channel.rules.reverse_not_before_us {
            delay_us @ 1.. if channel.rules.offers => {
                let wall_us = began_ms * 1000 + channel.overdue_us() + delay_us;
                (self.now() + wall_us).saturating_sub(self.world.now.wall_us)
            }
            _ => 0,
        }
    }

    /// Checks that a working provider soon closes the offer of a cancelled or abandoned attempt. A
    /// *trade* is the provider's record of that attempt.
    fn check_closes(&mut self, sale: usize, at_us: u64) {
        let Some(view) = &self.sales[sale].view else { return };
        let is_cancelled =
            self.follower.state.orders[view.sequence].cancel == CancelCause::Merchant;
        let open = view.attempts.iter().find(|attempt| {
            let channel = self.channel(attempt.channel);
            let is_unwanted = match attempt.state {
                AttemptState::Void => !channel.reversible,
                AttemptState::Manual => false,
                _ => is_cancelled,
            };
            let mut trades = self.providers.charges(attempt.charge_no.as_str());
            channel.rules.offers
                && is_unwanted
                && trades.any(|it| it.state == Some(ChannelStatus::Pending))
        });
        let Some(open) = open else { return };
        let (channel, closable_us) =
            (self.channel(open.channel), self.closable_at_us(open.channel, open.began_ms));
        let poll_us = channel.payer_plan_us.iter().max().expect("a plan");
        let limit_us = 2 * (poll_us + channel.reply_timeout_us) + SLACK_US;
        let clocks = &mut self.sales[sale].clocks;
        let since_us = *clocks.unwanted_since_us.get_or_insert(self.world.now.mono_us);
        let since_us =
            since_us.max(clocks.disturbed_until_us).max(clocks.opened_us).max(closable_us);
        assert!(at_us < since_us + limit_us, "C16: the closed trade of #{sale} stays payable");
    }
}
