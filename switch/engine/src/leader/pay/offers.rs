//! Payments with an offer: the provider responds to a charge with a QR code text, a URL or wallet
//! parameters, and the payer acts on that (docs/internals/state-machine.md, C16).
//!
//! A payer can pay the provider's order only through its offer, and the switch shows only offers
//! that are in the log. So an attempt (one charge) without a logged offer is never in doubt: it
//! ends unpaid (VOID) once its response is overdue. The provider can close an unpaid order, but not
//! undo a paid one.
//!
//! A provider that cannot reverse cannot withdraw an offer either, and knows no order until the
//! payer acts. Such an offer is *irrevocable*: "no such order" proves nothing before it expires.

use crate::input::{Now, Operation, Phase};
use crate::leader::{Facts, Statement, Step};
use crate::order::{AttemptState, CancelCause, Class, Order};
use crate::output::{Fields, Outputs, Reply};
use crate::{Engine, Mutation};
use protocol::code::{OrderState, Reason};
use protocol::message::Offer;
use std::sync::Arc;

impl Engine {
    /// Whether this channel responds to a charge with an offer.
    pub fn has_offers(&self, channel: u16) -> bool {
        self.contract(channel).rules.offers
    }

    /// Whether this channel charges payers under their agreements with a wallet.
    pub fn charges_agreements(&self, channel: u16) -> bool {
        self.contract(channel).rules.needs_own_account
    }

    /// Whether this channel's offers stay payable until they expire, whatever the switch sends.
    pub(crate) fn is_irrevocable(&self, channel: u16) -> bool {
        self.contract(channel).is_irrevocable()
    }

    /// Returns the payer's deadline, or that of a delayed charge, in Unix microseconds.
    pub(crate) fn payable_until_us(&self, order: &Order) -> u64 {
        if let Some(until_us) = self.executes_until_us(order) {
            return until_us;
        }
        let expiry_us = order.time_expire_ms.saturating_mul(1000);
        expiry_us.saturating_add(self.contract(order.attempt.channel).payable_margin_us())
    }

    /// Whether the newest attempt waits for a payer who still has time.
    pub(crate) fn payer_may_act(&self, order: &Order, now: Now) -> bool {
        order.attempt.state == AttemptState::Awaiting && now.wall_us < self.payable_until_us(order)
    }

    /// Returns the phase of a request about an irrevocable offer or a delayed charge: `Open` until
    /// its deadline, and `Quiet` afterwards. Returns `None` at other channels. The deadline follows
    /// from the log, so a new leader need not restart the wait.
    pub(crate) fn phase_by_deadline(&self, order: &Order, now: Now) -> Option<Phase> {
        let has_ended = now.wall_us >= self.payable_until_us(order);
        let phase = if has_ended { Phase::Quiet } else { Phase::Open };
        let channel = order.attempt.channel;
        (self.is_irrevocable(channel) || self.has_delayed_charges(channel)).then_some(phase)
    }

    /// Adjusts `facts` for an irrevocable offer. A provider may forget an order that was opened and
    /// never paid, so its "not found" counts even if it once knew the order.
    pub(crate) fn facts_of_offer(&self, facts: Facts, phase: Phase) -> Facts {
        let has_ended = phase == Phase::Quiet || self.mutated(Mutation::UnknownOrderIsUnpayable);
        Facts { lifetime_over: has_ended, known: false, ..facts }
    }

    /// Whether the payment is cancelled while its irrevocable offer is open. A close ends the
    /// provider's order if the payer has opened the offer.
    pub(crate) fn wants_close(&self, order: &Order) -> bool {
        let awaits = order.attempt.state == AttemptState::Awaiting;
        awaits && order.cancel.is_cancel() && self.is_irrevocable(order.attempt.channel)
    }

    /// Returns the state and offer to report. Nobody is asked to pay a cancelled payment, even if
    /// its offer cannot be withdrawn.
    #[inline]
    pub(crate) fn state_and_offer(&self, sequence: u64) -> (OrderState, Option<Arc<Offer>>) {
        let order = &self.state.orders[sequence];
        if order.state != OrderState::WaitPayer {
            return (order.state, None);
        }
        match self.state.offers.get(&sequence) {
            _ if order.is_authorisation() && !self.awaits_capture(sequence, self.now.wall_us) => {
                (OrderState::Processing, None)
            }
            _ if self.may_hide_payment(sequence) => (OrderState::Processing, None),
            Some(_) if order.cancel.is_cancel() => (OrderState::Processing, None),
            offer => (order.state, offer.cloned()),
        }
    }

    /// Whether the newest attempt still has no offer. After a restore that is unknown, because the
    /// lost log may have shown one. Such an attempt can still be payable (`is_payable_unshown`).
    pub(crate) fn lacks_offer(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        let waits = order.attempt.state == AttemptState::Started && !order.live.ending;
        waits && self.has_offers(order.attempt.channel) && !self.may_have_been_paid(sequence)
    }

    /// Whether the newest attempt ends with no offer shown: its response had none, or came too
    /// late. `step` is the step that an attempt at any other channel would take. `wanted` means
    /// that the payment is neither cancelled nor expired.
    pub(crate) fn ends_unshown(
        &self,
        sequence: u64,
        step: Step,
        statement: &Statement,
        wanted: bool,
    ) -> bool {
        if self.mutated(Mutation::ShownOfferEndsUnseen) && step == Step::Wait {
            return self.has_offers(self.state.orders[sequence].attempt.channel);
        }
        let is_open = matches!(step, Step::Doubt | Step::To(AttemptState::Awaiting));
        is_open && self.lacks_offer(sequence) && !(wanted && statement.offer.is_some())
    }

    /// Closes an attempt whose offer was never shown: the provider may have created the order.
    pub(crate) fn close_unshown(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let attempt = &self.state.orders[sequence].attempt;
        let unshown = attempt.state == AttemptState::Void && attempt.class == Class::Silent;
        if attempt.is_abandoned() || unshown && self.is_payable_unshown(sequence) {
            self.leader.abandoned.add((sequence, attempt.ordinal), now);
        }
        if (unshown || attempt.is_abandoned()) && self.has_offers(attempt.channel) {
            self.send(attempt.channel, sequence, Operation::Reverse, attempt.ordinal, out);
            if self.state.ids.has_lost_log() {
                // A lost part of the log may have shown the order, and the payer may have paid it.
                self.query_final_attempt((sequence, attempt.ordinal), out);
            }
        }
    }

    /// Whether a successful charge is refunded under this cancel. An offer that was paid in time
    /// stays paid, even if the switch learns of it after the expiry.
    pub(crate) fn must_refund(&self, order: &Order, cause: CancelCause) -> bool {
        // Read the configuration directly, because `has_offers` does not apply while the channel is
        // being renamed. An expiry would then count as refunding, and a merchant's later cancel
        // would get no record.
        let has_offers = || {
            let at = usize::from(order.attempt.channel).wrapping_sub(1);
            self.config.channels.get(at).is_some_and(|channel| channel.rules.offers)
        };
        cause.is_cancel() && !(cause == CancelCause::Expired && has_offers())
    }

    /// The offers that a response can still contain, in any order.
    pub fn open_offers(&self, now_ms: u64) -> impl Iterator<Item = &Arc<Offer>> {
        self.state.offers.values().filter(move |offer| !(1..=now_ms).contains(&offer.until_ms))
    }
}

/// Removes expired offers from responses, and sets the reason `EXPIRED`. The payment stays open,
/// because a payer who opened the offer in time may still pay.
#[inline]
pub(crate) fn hide_expired_offers(replies: &mut [Reply], now: Now) {
    for Reply { body, .. } in replies {
        // A native channel's offer may have no expiry.
        let ended = body.offer.take_if(|offer| (1..=now.wall_us / 1000).contains(&offer.until_ms));
        if let (Some(_), Fields::Order(fields)) = (ended, &mut body.fields) {
            (fields.reason, body.wallet) = (Reason::Expired, None);
        }
    }
}
