//! Reversals and refunds at a card channel, which are repeated because nothing can be queried
//! (docs/internals/state-machine.md, C19).
//!
//! None of this is in the log: a new leader assumes that each was sent. Tested in
//! `tests/rules/providers/cards.rs`.

use super::Subject;
use crate::Engine;
use crate::config::CardRefunds;
use crate::leader::{Asked, Statement};
use crate::order::{Class, FollowUpKind};

impl Engine {
    /// Whether the case's newest reversal or refund is known to be its first.
    pub(crate) fn is_only_copy(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| !open.repeated)
    }

    pub(crate) fn awaits_first_answer(&self, case: u32) -> bool {
        let open = self.leader.resolver.cases.get(case);
        open.is_some_and(|open| open.asked.is_some() && !open.repeated)
    }

    /// A reversal or refund has not left this site. If it was the only one, the next is no repeat.
    pub(crate) fn copy_was_not_sent(&mut self, case: u32) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        if !open.repeated && self.cards(open.channel).is_some() {
            self.was_never_sent(case);
        }
    }

    /// Whether the contract forbids sending this refund, or sending it again.
    pub(super) fn refund_is_spent(&self, case: u32) -> bool {
        let Some(open) = self.leader.resolver.cases.get(case) else { return false };
        let Subject::Refund(place) = open.subject else { return false };
        let Some(follow_up) = self.state.orders.refunds.get(place) else { return false };
        self.cards(open.channel).is_some_and(|cards| match cards.refunds {
            _ if follow_up.trace.is_none() => true,
            // A capture is always an advice.
            _ if follow_up.kind == FollowUpKind::Capture => false,
            CardRefunds::Advice => false,
            CardRefunds::Request => open.sent,
            CardRefunds::Off => true,
        })
    }

    /// Whether a statement is a host's partial approval, which settles nothing but has moved money.
    pub(crate) fn approves_part(
        &self,
        (sequence, ordinal): (u64, u8),
        asked: Asked,
        statement: &Statement,
    ) -> bool {
        (asked, statement.class) == (Asked::Charge, Class::Silent)
            && statement.amount > 0
            && self.state.orders.purchase(sequence, ordinal).is_some()
    }

    /// Whether the host has confirmed a reversal, so that "duplicate" repeats that confirmation.
    /// An approval in between may be of a purchase that the reversal had overtaken.
    pub(crate) fn stays_reversed(&self, case: u32) -> bool {
        self.leader.resolver.cases.get(case).is_some_and(|open| open.undone && open.took == 0)
    }

    /// Whether nothing can reach the host after a void: the only copy of the authorisation has its
    /// approval code, and no capture is unaccounted for.
    pub(crate) fn void_is_last(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        order.is_authorisation()
            && self.state.orders.purchases.contains_key(&sequence)
            && !order.attempt.channel_ref.is_empty()
            && self.unconfirmed_capture(sequence).is_none()
    }

    /// The class under which the table takes a statement about a purchase.
    ///
    /// "No such purchase" confirms a reversal, unless the host has approved it and never said that
    /// it is undone, or may have booked a capture. Then the reversal does not find money that has
    /// moved.
    pub(crate) fn class_at_host(
        &mut self,
        sequence: u64,
        asked: Asked,
        statement: &Statement,
    ) -> Class {
        let (order, class) = (&self.state.orders[sequence], statement.class);
        let may_be_captured = self.unconfirmed_capture(sequence).is_some();
        let Some(open) = self.leader.resolver.cases.get_mut(order.live.case) else { return class };
        open.undone |= class == Class::Reversed;
        // A void may have overtaken the authorisation that is approved now.
        open.undone &= class != Class::Pending;
        let stands =
            may_be_captured || !open.undone && (open.took > 0 || order.attempt.charged > 0);
        // Where unmatched reversals are confirmed too, every confirmed void is "not found".
        open.is_unmatched =
            asked == Asked::Reverse && (open.is_unmatched || class == Class::NotFound);
        let is_voided = (open.undone || open.is_unmatched) && order.is_authorisation() && !stands;
        match (asked, class) {
            // Hosts reject the repeat of a void with all kinds of codes.
            (Asked::Reverse, Class::Silent) if is_voided && statement.has_code => Class::Reversed,
            (Asked::Reverse, Class::NotFound) if stands => Class::Silent,
            (Asked::Reverse, Class::NotFound) => Class::Reversed,
            _ => class,
        }
    }
}
