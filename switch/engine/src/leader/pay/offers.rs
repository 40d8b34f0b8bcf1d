//! Orders with an offer: the service answers a charge with a QR code text, a URL or wallet
//! parameters, and the payer acts on that (docs/internals/state-machine.md, C16).
//!
//! A payer can pay such an order only through its offer, and the switch shows only offers that are
//! in the log. So an attempt without a logged offer is never in doubt: it becomes VOID once its
//! answer is overdue. The service can close an unpaid order, but not undo a paid one.
//!
//! A service that cannot reverse cannot withdraw an offer either, and knows no order until the
//! payer acts. Such an offer *stands*: "no such order" proves nothing before its end. Tested in
//! `tests/rules/providers/offers/standing.rs`.
//!
//! Few payments have an offer, so offers are kept apart from the orders. Tested in
//! `tests/rules/providers/offers.rs`.

use crate::input::{Now, Operation, Phase};
use crate::leader::{Facts, Statement, Step};
use crate::order::{AttemptState, CancelCause, Class, Order};
use crate::output::{Fields, Outputs, Reply};
use crate::{Engine, Mutation};
use protocol::code::{OrderState, Reason};
use protocol::message::Offer;
use std::sync::Arc;

impl Engine {
    /// Whether this channel answers a charge with an offer.
    pub(crate) fn brings_offers(&self, channel: u16) -> bool {
        self.contract(channel).rules.offers
    }

    /// Whether this channel's offers stay payable until their end, whatever the switch sends.
    pub(crate) fn offers_stand(&self, channel: u16) -> bool {
        let contract = self.contract(channel);
        contract.rules.offers && !contract.reversible
    }

    /// When the payer's time is over, Unix microseconds. Nothing but time ends a standing offer, so
    /// it gets a margin for the service's rounding and clock, and for a payment in transit.
    pub(crate) fn payable_until_us(&self, order: &Order) -> u64 {
        let (channel, expiry_us) =
            (order.attempt.channel, order.time_expire_ms.saturating_mul(1000));
        match self.offers_stand(channel) {
            true => expiry_us.saturating_add(2 * self.contract(channel).max_msg_life_us),
            false => expiry_us,
        }
    }

    /// Whether the newest attempt waits for a payer who still has time.
    pub(crate) fn payer_may_act(&self, order: &Order, now: Now) -> bool {
        order.attempt.state == AttemptState::Awaiting && now.wall_us < self.payable_until_us(order)
    }

    /// The phase of a request about a standing offer; `None` at other channels. The offer's end is
    /// in the log, so a new leader need not count from its takeover.
    pub(crate) fn phase_of_offer(&self, order: &Order, now: Now) -> Option<Phase> {
        let has_ended = now.wall_us >= self.payable_until_us(order);
        let phase = if has_ended { Phase::Quiet } else { Phase::Open };
        self.offers_stand(order.attempt.channel).then_some(phase)
    }

    /// `facts` as they hold for a standing offer. A service may forget an order that was opened and
    /// never paid, so it does not matter that it once knew the order.
    pub(crate) fn facts_of_offer(&self, facts: Facts, phase: Phase) -> Facts {
        let has_ended = phase == Phase::Quiet || self.mutated(Mutation::UnknownOrderIsUnpayable);
        Facts { lifetime_over: has_ended, known: false, ..facts }
    }

    /// Whether the order is cancelled while its offer stands. A close ends it if the payer has
    /// opened it.
    pub(crate) fn wants_close(&self, order: &Order) -> bool {
        let awaits = order.attempt.state == AttemptState::Awaiting;
        awaits && order.cancel.is_cancel() && self.offers_stand(order.attempt.channel)
    }

    /// The state and the offer that callers are told. Nobody is asked to pay a cancelled payment,
    /// even if its offer cannot be withdrawn.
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

    /// Whether the newest attempt still has no offer, so that the payer cannot pay it.
    /// After a restore that is unknown, because the lost log may have shown one.
    pub(crate) fn lacks_offer(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        let waits = order.attempt.state == AttemptState::Started && !order.live.ending;
        waits && self.brings_offers(order.attempt.channel) && !self.may_have_been_paid(sequence)
    }

    /// Whether the newest attempt ends with no offer shown: its answer brought none, or came too
    /// late. `step` is the step that an attempt at any other channel would take.
    pub(crate) fn stays_unseen(
        &self,
        sequence: u64,
        step: Step,
        statement: &Statement,
        wanted: bool,
    ) -> bool {
        if self.mutated(Mutation::ShownOfferEndsUnseen) && step == Step::Wait {
            return self.brings_offers(self.state.orders[sequence].attempt.channel);
        }
        let is_open = matches!(step, Step::Doubt | Step::To(AttemptState::Awaiting));
        is_open && self.lacks_offer(sequence) && !(wanted && statement.offer.is_some())
    }

    /// Closes an attempt with no offer shown: the service may have created the order.
    pub(crate) fn close_unseen(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        let attempt = &self.state.orders[sequence].attempt;
        let unseen = attempt.state == AttemptState::Void && attempt.class == Class::Silent;
        if attempt.is_abandoned() || unseen && self.is_payable_unseen(sequence) {
            self.leader.abandoned.add((sequence, attempt.ordinal), now);
        }
        if (unseen || attempt.is_abandoned()) && self.brings_offers(attempt.channel) {
            self.send(attempt.channel, sequence, Operation::Reverse, attempt.ordinal, out);
            if self.state.ids.have_moved() {
                // A lost part of the log may have shown the order, and the payer may have paid it.
                self.ask_what_stands((sequence, attempt.ordinal), out);
            }
        }
    }

    /// Whether a successful charge is refunded under this cancel. An offer that was paid in time
    /// stays paid, even if the switch learns of it after the expiry.
    pub(crate) fn goes_back(&self, order: &Order, wish: CancelCause) -> bool {
        // Also while the channel waits for its new name: a merchant's cancel needs its own record.
        let brings_offers = || {
            let at = usize::from(order.attempt.channel).wrapping_sub(1);
            self.config.channels.get(at).is_some_and(|channel| channel.rules.offers)
        };
        wish.is_cancel() && !(wish == CancelCause::Expired && brings_offers())
    }

    /// The offers that a response can still contain, in any order.
    pub fn open_offers(&self, now_ms: u64) -> impl Iterator<Item = &Arc<Offer>> {
        self.state.offers.values().filter(move |offer| !(1..=now_ms).contains(&offer.until_ms))
    }
}

/// Takes offers that have ended out of replies, and says so by the reason `EXPIRED`. The payment
/// stays open: a payer who opened a link in time may still pay.
#[inline]
pub(crate) fn withhold_ended(replies: &mut [Reply], now: Now) {
    for Reply { body, .. } in replies {
        // A native channel may name no end.
        let ended = body.offer.take_if(|offer| (1..=now.wall_us / 1000).contains(&offer.until_ms));
        if let (Some(_), Fields::Order(fields)) = (ended, &mut body.fields) {
            (fields.reason, body.wallet) = (Reason::Expired, None);
        }
    }
}
