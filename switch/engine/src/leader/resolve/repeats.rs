//! Reversals and refunds at a card channel, which are repeated because nothing can be queried
//! (docs/internals/state-machine.md, C19).
//!
//! Each transmission is a *copy*. Copies are not logged, so a new leader assumes that one was sent.
//! A *case* is the leader's state for one open purchase or refund.

use super::Subject;
use crate::Engine;
use crate::config::CardRefunds;
use crate::leader::{AttemptKey, AttemptOp, Statement};
use crate::order::{Class, FollowUpKind};

impl Engine {
    /// Whether the case's newest reversal or refund is known to be its first.
    pub(crate) fn is_only_copy(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| open.sends.is_first())
    }

    /// Notes an unsent reversal or refund. If it was the only one, the next is not a repeat.
    pub(crate) fn on_copy_unsent(&mut self, case: u32) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        if open.sends.is_first() && self.cards(open.channel).is_some() {
            self.mark_never_sent(case);
        }
    }

    /// Whether the channel's contract forbids sending this refund, or sending it again.
    pub(super) fn follow_up_is_unsendable(&self, case: u32) -> bool {
        let Some(open) = self.leader.resolver.cases.get(case) else { return false };
        let Subject::FollowUp(slot) = open.subject else { return false };
        let Some(follow_up) = self.state.orders.follow_ups.get(slot) else { return false };
        self.cards(open.channel).is_some_and(|cards| match cards.refunds {
            _ if follow_up.trace.is_none() => true,
            // A capture is always an advice, which is booked once however often it is sent.
            _ if follow_up.kind == FollowUpKind::Capture => false,
            CardRefunds::Advice => false,
            CardRefunds::Request => open.sends.any(),
            CardRefunds::Off => true,
        })
    }

    /// Whether a response is a partial approval, which is not final but has moved money.
    pub(crate) fn is_partial_approval(
        &self,
        (sequence, ordinal): AttemptKey,
        request: AttemptOp,
        statement: &Statement,
    ) -> bool {
        (request, statement.class) == (AttemptOp::Charge, Class::Silent)
            && statement.amount > 0
            && self.state.orders.purchase(sequence, ordinal).is_some()
    }

    /// Whether the acquirer has confirmed a reversal and approved nothing since, so that
    /// "duplicate" repeats the confirmation. A later approval may mean that the reversal overtook
    /// the purchase.
    pub(crate) fn stays_reversed(&self, case: u32) -> bool {
        self.leader
            .resolver
            .cases
            .get(case)
            .is_some_and(|open| open.reversal.is_confirmed() && open.charged == 0)
    }

    /// Whether nothing can reach the acquirer after a void: the only copy of the authorisation has
    /// its approval code, and no capture is unaccounted for.
    pub(crate) fn void_is_last(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        order.is_authorisation()
            && self.state.orders.purchases.contains_key(&sequence)
            && !order.attempt.channel_ref.is_empty()
            && self.unconfirmed_capture(sequence).is_none()
    }

    /// Classifies an acquirer's response about a purchase for the transition table.
    ///
    /// "No such purchase" confirms a reversal, unless the acquirer has approved it and never
    /// reported it as undone, or may have booked a capture. Then the reversal has missed money that
    /// has moved.
    pub(crate) fn classify_card_response(
        &mut self,
        sequence: u64,
        request: AttemptOp,
        statement: &Statement,
    ) -> Class {
        let (order, class) = (&self.state.orders[sequence], statement.class);
        let may_be_captured = self.unconfirmed_capture(sequence).is_some();
        let Some(open) = self.leader.resolver.cases.get_mut(order.live.case) else { return class };
        let holds_nothing = open.reversal.on_card_response(request == AttemptOp::Reverse, class);
        let is_charged = may_be_captured
            || !open.reversal.is_confirmed() && (open.charged > 0 || order.attempt.charged > 0);
        let is_voided = holds_nothing && order.is_authorisation() && !is_charged;
        match (request, class) {
            // Acquirers reject the repeat of a void with all kinds of codes.
            (AttemptOp::Reverse, Class::Silent) if is_voided && statement.has_code => {
                Class::Reversed
            }
            (AttemptOp::Reverse, Class::NotFound) if is_charged => Class::Silent,
            (AttemptOp::Reverse, Class::NotFound) => Class::Reversed,
            _ => class,
        }
    }
}
