//! Authorisations: payments that only reserve their amount (docs/internals/state-machine.md, C20).
//!
//! An authorised attempt has the state AWAITING, like a charge that waits for its payer. So close,
//! reverse and expiry void it in the same way. `leader/refund/capture.rs` takes the money.

use crate::config::ChannelConfig;
use crate::input::Evidence;
use crate::leader::Statement;
use crate::order::{AttemptState, Class, Order, PayFlags};
use crate::routing::{RoutingInput, SkipReason};
use crate::{Engine, Mutation};
use protocol::code::{OrderState, Reason};

impl Order {
    #[inline]
    pub(crate) fn is_authorisation(&self) -> bool {
        self.flags.has(PayFlags::AUTHORISE)
    }

    /// Whether the amount is reserved, and neither a capture nor a cancel is committed.
    #[inline]
    pub(crate) fn is_authorised(&self) -> bool {
        self.is_authorisation() && self.state == OrderState::WaitPayer && !self.cancel.is_cancel()
    }
}

impl Engine {
    /// Whether authorisations fill their quota. They stay for days, and must not crowd out others.
    pub(super) fn is_full_of_authorisations(&self) -> bool {
        self.leader.authorisations.len() as u64 >= self.resident_max() / 4
    }

    /// Checks that a channel keeps an amount reserved until the payment expires.
    pub(crate) fn can_authorise(
        &self,
        channel: &ChannelConfig,
        input: &RoutingInput<'_>,
    ) -> Result<(), SkipReason> {
        let needed_us = input.time_expire_ms.saturating_mul(1000).saturating_sub(self.now.wall_us);
        match channel.authorise_max_us {
            0 => Err(SkipReason::Unsupported("the channel does not offer manual capture")),
            max_us if needed_us > max_us => Err(SkipReason::Unfit("time_expire")),
            _ => Ok(()),
        }
    }

    /// Reinterprets a response that was classified as if it were about a charge. A reserved amount
    /// must never count as charged, or it would be refunded.
    #[cold]
    pub(crate) fn classify_authorisation(
        &self,
        order: &Order,
        evidence: &Evidence,
        statement: Statement,
    ) -> Statement {
        let is_as_requested =
            matches!(evidence, Evidence::Authorised { .. }) && statement.amount == order.amount;
        let class = match statement.class {
            Class::Success if order.attempt.state == AttemptState::Succeeded => return statement,
            Class::Success | Class::Integrity => {
                return Statement {
                    class: Class::Integrity,
                    reason: Reason::Integrity,
                    ..statement
                };
            }
            Class::Pending if !is_as_requested => Class::Silent,
            Class::Pending if self.mutated(Mutation::AuthorisationIsCharge) => Class::Success,
            class => class,
        };
        Statement { class, amount: 0, offer: None, ..statement }
    }

    /// Whether a restore may have lost a capture, and the provider has not yet ruled that out.
    fn may_have_lost_capture(&self, sequence: u64) -> bool {
        self.may_have_been_paid(sequence)
            && !self.case_is_known(self.state.orders[sequence].live.case)
    }

    /// Whether a card authorisation that was open at a restore has yet to go to operators (MANUAL).
    /// A void must wait: the acquirer may respond "not found" because a lost capture has taken the
    /// money.
    pub(crate) fn void_may_hide_capture(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        order.is_authorisation()
            && order.attempt.state != AttemptState::Manual
            && self.is_unknowable(sequence)
    }

    /// Whether an authorisation only waits for its merchant. It is not in doubt and is not queried.
    #[inline]
    pub(crate) fn awaits_capture(&self, sequence: u64, wall_us: u64) -> bool {
        let order = &self.state.orders[sequence];
        order.is_authorised() && !order.expired(wall_us) && !self.may_have_lost_capture(sequence)
    }
}
