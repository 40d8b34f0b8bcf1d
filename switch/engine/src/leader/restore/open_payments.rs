//! Payments that are open after a restore, or after a restart from a minority of the sites
//! (docs/internals/state-machine.md, C18). Both lose the end of the log.
//!
//! The lost log may have reported such a payment as PAID, by its last known attempt (charge) or by
//! a later one. So the leader only queries it, and leaves what it cannot prove to operators.

use crate::leader::{Facts, Statement};
use crate::order::{AttemptState, CancelCause, Class};
use crate::output::{AlarmKind, Outputs, raise};
use crate::{Engine, Mutation, Now};
use protocol::code::Reason;

impl Engine {
    /// Whether an open payment was already open at a restore, or was recreated after one.
    #[inline]
    pub(crate) fn may_have_been_paid(&self, sequence: u64) -> bool {
        self.has_lost_records(sequence) && !self.mutated(Mutation::RestoreIsFailover)
    }

    /// Whether the provider may have rejected a new order because the lost log's copy is paid. A
    /// query must come before any failover: the payer would pay twice, and a full refund of the
    /// first charge fails if the lost log has refunded a part.
    pub(crate) fn may_repeat_lost_order(&self, sequence: u64, statement: &Statement) -> bool {
        let is_rejection = statement.class == Class::Silent && !statement.channel_ref.is_empty();
        self.state.ids.has_lost_log() && is_rejection && self.lacks_offer(sequence)
    }

    /// Whether the query after such a rejection found no payment, so that the attempt can end.
    pub(crate) fn is_unpaid_repeat(
        &self,
        sequence: u64,
        state: AttemptState,
        class: Class,
    ) -> bool {
        state == AttemptState::Unknown
            && matches!(class, Class::Pending | Class::NotFound)
            && self.state.ids.has_lost_log()
            && !self.has_lost_records(sequence)
            && self.has_offers(self.state.orders[sequence].attempt.channel)
            && !self.state.offers.contains_key(&sequence)
    }

    /// Whether neither a query nor a recorded reversal will resolve a restored attempt.
    pub(crate) fn is_unknowable(&self, sequence: u64) -> bool {
        let attempt = &self.state.orders[sequence].attempt;
        self.may_have_been_paid(sequence)
            && !attempt.reversal_started
            && self.channel(attempt.channel).is_some_and(|channel| !channel.queryable)
    }

    /// Whether the lost log may have charged on another channel after this attempt ended as `to`. A
    /// decline's reason proves nothing: the charge and the query may have got different ones.
    pub(crate) fn may_have_failed_over(
        &self,
        sequence: u64,
        to: AttemptState,
        class: Class,
        now: Now,
    ) -> bool {
        self.may_have_been_paid(sequence)
            && matches!(to, AttemptState::Declined | AttemptState::Void)
            && self
                .suspects_failover(sequence)
                .unwrap_or_else(|| !self.ends_route(sequence, to, class, now))
            && !self.untried_channels(sequence).is_empty()
    }

    /// Whether operators cancelled the payment, or it was closed or expired waiting for its payer.
    fn ends_route(&self, sequence: u64, to: AttemptState, class: Class, now: Now) -> bool {
        let order = &self.state.orders[sequence];
        // An attempt without an offer may have been abandoned while its order stayed open.
        let is_unseen =
            self.has_offers(order.attempt.channel) && !self.state.offers.contains_key(&sequence);
        // A provider's "closed" does not say since when. If it closed the order before its expiry,
        // the lost log may have failed over.
        let stayed_open = class == Class::NotFound || self.case_is_known(order.live.case);
        match order.effective_cancel() {
            CancelCause::Operators => true,
            // The cancellation may be newer than the restore, and then prevented no failover.
            CancelCause::Merchant => {
                stayed_open
                    && self.state.offers.contains_key(&sequence)
                    && order.attempt.state != AttemptState::Manual
            }
            _ if is_unseen => false,
            CancelCause::Expired => true,
            CancelCause::None | CancelCause::GaveUp => {
                (order.attempt.state, to) == (AttemptState::Awaiting, AttemptState::Void)
                    && order.expired(now.wall_us)
                    && stayed_open
            }
        }
    }

    /// Whether a query can replace the operators, because a lost failover had only one possible
    /// channel. Otherwise every abandoned offer on a route with two wallets would need a decision.
    pub(crate) fn can_query_lost_attempt(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        !order.effective_cancel().is_cancel()
            && order.attempt.state != AttemptState::Manual
            && matches!(self.untried_channels(sequence)[..], [only]
                if self.finds_lost_order(sequence, only))
    }

    /// Whether one query finds the order by its ID alone. UnionPay also needs its time.
    fn finds_lost_order(&self, sequence: u64, channel: u16) -> bool {
        self.channel(channel)
            .is_some_and(|it| it.queryable && it.rules.offers && !it.rules.held_after_restore)
            && !self.had_several_accounts(self.state.orders[sequence].merchant, channel)
    }

    /// Whether the lost log may have made the second attempt at the first one's channel instead,
    /// because the first may have ended without an offer.
    fn may_hide_retry(&self, sequence: u64) -> bool {
        let second = &self.state.orders[sequence].attempt;
        second.ordinal == 2
            && self.state.orders.attempt(sequence, 1).is_some_and(|first| {
                first.channel != second.channel
                    && self.has_offers(first.channel)
                    && !matches!(first.class, Class::Reversed | Class::NotFound)
            })
    }

    /// Resumes a new attempt without sending it. It represents one that the lost log may have made.
    pub(crate) fn resume_lost_attempt(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let channel = self.state.orders[sequence].attempt.channel;
        if self.finds_lost_order(sequence, channel)
            && self.untried_channels(sequence).is_empty()
            && !self.may_hide_retry(sequence)
        {
            return self.mark_in_doubt(sequence, 0, now, out);
        }
        raise(out, AlarmKind::Manual, sequence, self.state.orders[sequence].attempt.ordinal);
        // Its channel and time are guesses. Logged as `Silent`, it is not ended by "not found".
        let unknown = Statement::plain(Class::Silent, Reason::BudgetSpent);
        self.conclude(sequence, AttemptState::Manual, &unknown, now, out);
    }
}

impl Facts {
    /// After a restore, "not found" leads to neither a resend nor a reversal. The charge is the
    /// lost log's own, so its result is not that of an earlier one.
    pub(crate) fn after_restore(self, class: Class) -> Self {
        let reversible = self.reversible && class != Class::NotFound;
        Self { idempotent_pay: false, reversible, may_repeat_lost: false, ..self }
    }
}
