//! Listed charges that no merchant asks about. A *claim* probes one whose order ID is known.

use super::probe::Probe;
use crate::order::AttemptState;
use crate::state::restore::Digest;
use crate::{Engine, Ground, LostEntry, Now, Outputs, Rejection, RestoreStep};
use protocol::channel::order_digest;
use protocol::code::OrderState;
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
            || view.attempts.iter().any(|it| {
                // Two accounts can each have a charge of one ID. A bill is imported into all sets,
                // so only a reference that the provider has reported tells its rows apart.
                let set = |channel| self.service(channel).map(|service| service.set);
                let is_paid = it.state == AttemptState::Succeeded && !it.channel_ref.is_empty();
                let is_another = set(it.channel).zip(set(channel)).is_some_and(|(a, b)| a != b)
                    && ![ShortText::EMPTY, it.channel_ref].contains(&entry.reference)
                    && (!entry.is_imported || is_paid && !self.is_unqueryable(channel));
                entry.id == it.charge_no.into()
                    && !is_another
                    && self.provider_of(it.channel) == self.provider_of(channel)
            });
        // Without a request and without an event. Operators hear of a MANUAL one anyway.
        let order = &self.state.orders[view.sequence];
        let is_silent = self.is_adopted(view.sequence)
            && (order.gateway, order.notify) == (0, false)
            && !order.cancel.is_cancel()
            && matches!(order.state, OrderState::Processing | OrderState::Paid);
        has_charge.then_some(!is_silent)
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
