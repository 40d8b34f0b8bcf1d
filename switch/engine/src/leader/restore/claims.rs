//! Listed charges that no merchant asks about. A *claim* probes one whose order ID is known.

use super::probe::Probe;
use crate::order::{AttemptState, Class, FollowUpKind};
use crate::query::view::AttemptView;
use crate::state::restore::{Digest, are_twins};
use crate::{Engine, Ground, LostEntry, Now, Outputs, Rejection, RestoreStep};
use protocol::channel::order_digest;
use protocol::code::{OrderState, Reason};
use protocol::id::{ChannelNo, MchId, OutTradeNo, ShortText};

/// The most claims in progress in a shard. Merchants' requests need the other probes.
const CLAIMS_MAX: usize = 4;
/// The most candidates for one order's ID that callbacks can bring.
const NAMES_MAX: usize = 4;

/// A charge's ID, and what seems to be its order's.
type Named = (ShortText, OutTradeNo);

impl Engine {
    /// The first channel of this one's wallet. They all report the same charges.
    pub fn provider_of(&self, channel: u16) -> u16 {
        let wallet = self.wallet(channel);
        (1..channel).find(|it| wallet.is_some() && self.wallet(*it) == wallet).unwrap_or(channel)
    }

    /// Whether the merchant can know of a listed charge; `None`: no payment in memory has it.
    pub fn is_reported(&self, channel: u16, entry: &LostEntry) -> Option<bool> {
        let view = self.view_by_digest(&entry.order?)?;
        // An acquirer's list does not have our IDs.
        let has_charge = self.cards(channel).is_some()
            && self.explains_charge(view.sequence, entry.amount)
            && !self.has_several_charges(channel, entry.order?)
            || view
                .attempts
                .iter()
                .any(|it| self.accounts_for(view.sequence, it, (channel, entry)));
        // Without a request and without an event. Operators hear of a MANUAL one anyway.
        let order = &self.state.orders[view.sequence];
        let is_silent = self.is_adopted(view.sequence)
            && (order.gateway, order.notify) == (0, false)
            && !order.cancel.is_cancel()
            && matches!(order.state, OrderState::Processing | OrderState::Paid);
        has_charge.then_some(!is_silent)
    }

    /// Whether a listed charge is this attempt's, and the payment has not ignored its money.
    fn accounts_for(
        &self,
        sequence: u64,
        attempt: &AttemptView,
        (channel, entry): (u16, &LostEntry),
    ) -> bool {
        let set = |channel| self.service(channel).map(|service| service.set);
        let is_confirmed = attempt.class == Class::Success && attempt.reason != Reason::Operator;
        // Otherwise the attempt's reference may be an error code, or come from a list.
        let has_reference = is_confirmed && !self.is_unqueryable(channel)
            || !entry.is_imported && set(attempt.channel) != set(channel)
            || self.window().twins(entry).next().is_some();
        let reference = if has_reference { attempt.channel_ref.as_str() } else { "" };
        let is_same = !entry.reference.is_empty() && entry.reference == attempt.channel_ref;
        let is_returned = attempt.class == Class::Reversed
            && (is_same || self.is_adopted(sequence))
            || self
                .follow_ups(sequence, FollowUpKind::Orphan)
                .any(|it| it.attempt == attempt.ordinal);
        entry.id == attempt.charge_no.into()
            && self.provider_of(attempt.channel) == self.provider_of(channel)
            && (is_same
                || !are_twins(entry.id.as_str(), entry.source(), (&attempt.account, reference)))
            && (is_returned
                || !matches!(attempt.state, AttemptState::Declined | AttemptState::Void))
    }

    /// Whether the list has a callback's charge, and would record this as its order ID.
    pub fn wants_name(&self, channel: u16, charge: ChannelNo, name: OutTradeNo) -> bool {
        let has_room = |order| self.state.restore.names(order).count() < NAMES_MAX;
        self.lists_charge(channel, charge)
            && self.order_lacking(channel, (charge.into(), name)).is_some_and(has_room)
    }

    /// The step that records a candidate for a charge's order ID. Only its digest can confirm it.
    pub(crate) fn name_step(&self, channel: u16, (charge, name): Named) -> Option<RestoreStep> {
        Some(RestoreStep::Named(self.order_lacking(channel, (charge, name))?, name))
    }

    fn order_lacking(&self, channel: u16, (charge, name): Named) -> Option<Digest> {
        // Nothing confirms the order of a card entry, so it is never claimed.
        (self.state.level.claims_lost_charges() && self.cards(channel).is_none()).then_some(())?;
        let order = self.order_of_id(channel, charge.as_bytes())?;
        self.state.restore.names(order).all(|known| known != name).then_some(order)
    }

    /// Starts a probe for an order with a listed charge, unless the log has it or the last probe
    /// found nothing to adopt.
    pub(crate) fn claim(
        &mut self,
        (mch_id, id): (MchId, OutTradeNo),
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        self.state.restore.since_ms().ok_or(Ground::NotRestored)?;
        // Operators may still be repeating lost changes of accounts.
        if self.awaits_resume() {
            return Err(Ground::OnHold.into());
        }
        let merchant = self.state.merchants.find(&mch_id).ok_or(Ground::NoMerchant)?;
        let (digest, probes) = (order_digest(&mch_id, &id), &self.leader.probes);
        let version = self.list_version(digest);
        if version == 0
            || probes.swept.contains(&(digest, version))
            || probes.is_about(&digest)
            || self.state.orders.find(&digest, merchant, &id).is_some()
        {
            return Ok(());
        }
        if probes.open.values().filter(|it| it.is_claim).count() >= CLAIMS_MAX {
            return Err(Ground::Busy.into());
        }
        let mut probe = Probe::new(merchant, (digest, id), None, now);
        probe.is_claim = true;
        self.advance_probe(probe, now, out);
        Ok(())
    }
}
