//! Recovers lost charges that no merchant asks about. After a restore, imports and callbacks build
//! a *list* of the charges that the log lacks. A *claim* queries the provider for a listed charge
//! whose order ID is known, so that its payment can be recreated ("adopted").

use super::probe::Probe;
use crate::order::{AttemptState, Class, FollowUpKind};
use crate::query::view::AttemptView;
use crate::state::restore::{ChargeSource, Digest, are_twins};
use crate::{Engine, LostEntry, Now, Outputs, RejectKind, Rejection, RestoreStep};
use protocol::channel::order_digest;
use protocol::code::{OrderState, Reason};
use protocol::id::{ChannelNo, MchId, OutTradeNo, ShortText};

/// The most claims in progress in a shard. Merchants' requests need the rest of the query capacity.
const CLAIMS_MAX: usize = 4;
/// The most order IDs that callbacks can suggest for one order. The list knows an order only by a
/// digest of its merchant and ID.
const CANDIDATES_MAX: usize = 4;

/// A charge ID, and a candidate for its order ID.
type Candidate = (ShortText, OutTradeNo);

impl Engine {
    /// Returns the first channel to the same wallet. All such channels report the same charges.
    pub fn first_wallet_channel(&self, channel: u16) -> u16 {
        let wallet = self.wallet(channel);
        (1..channel).find(|it| wallet.is_some() && self.wallet(*it) == wallet).unwrap_or(channel)
    }

    /// Whether the merchant can know of a listed charge, or `None` if no payment in memory has it.
    pub fn is_reported(&self, channel: u16, entry: &LostEntry) -> Option<bool> {
        let view = self.view_by_digest(&entry.order?)?;
        // An acquirer's list does not have our IDs.
        let has_charge = self.cards(channel).is_some()
            && self.explains_charge(view.sequence, entry.amount)
            && !self.has_several_charges(channel, entry.order?)
            || view
                .attempts
                .iter()
                .any(|it| self.matches_listed(view.sequence, it, channel, entry));
        // The merchant never learns of a payment that was adopted without a request or an event.
        // One that awaits the operators' decision counts as reported, because they see it.
        let order = &self.state.orders[view.sequence];
        let is_silent = self.is_adopted(view.sequence)
            && (order.gateway, order.notify) == (0, false)
            && !order.cancel.is_cancel()
            && matches!(order.state, OrderState::Processing | OrderState::Paid);
        has_charge.then_some(!is_silent)
    }

    /// Whether a listed charge is this attempt's, and the payment has not ignored its money.
    fn matches_listed(
        &self,
        sequence: u64,
        attempt: &AttemptView,
        channel: u16,
        entry: &LostEntry,
    ) -> bool {
        let set = |channel| self.provider(channel).map(|provider| provider.set);
        let is_confirmed = attempt.class == Class::Success && attempt.reason != Reason::Operator;
        // Compare references only in these cases. In others, the attempt's reference may be an
        // error code, or come from a list.
        let has_reference = is_confirmed && !self.is_unqueryable(channel)
            || !entry.is_imported && set(attempt.channel) != set(channel)
            || self.restore_window().twins(entry).next().is_some();
        let reference = if has_reference { attempt.channel_ref.as_str() } else { "" };
        let is_same = !entry.reference.is_empty() && entry.reference == attempt.channel_ref;
        let is_returned = attempt.class == Class::Reversed
            && (is_same || self.is_adopted(sequence))
            || self
                .follow_ups(sequence, FollowUpKind::Orphan)
                .any(|it| it.attempt == attempt.ordinal);
        entry.id == attempt.charge_no.into()
            && self.first_wallet_channel(attempt.channel) == self.first_wallet_channel(channel)
            && (is_same
                || !are_twins(
                    entry.id.as_str(),
                    entry.source(),
                    ChargeSource { account: &attempt.account, reference },
                ))
            && (is_returned
                || !matches!(attempt.state, AttemptState::Declined | AttemptState::Void))
    }

    /// Whether a callback's charge is listed, and this candidate order ID would be recorded.
    pub fn wants_order_id(&self, channel: u16, charge: ChannelNo, order_id: OutTradeNo) -> bool {
        let has_space =
            |order| self.state.restore.order_id_candidates(order).count() < CANDIDATES_MAX;
        self.lists_charge(channel, charge)
            && self
                .order_without_candidate(channel, (charge.into(), order_id))
                .is_some_and(has_space)
    }

    /// The step that records a candidate for a charge's order ID. Only its digest can confirm it.
    pub(crate) fn order_id_step(
        &self,
        channel: u16,
        (charge, order_id): Candidate,
    ) -> Option<RestoreStep> {
        Some(RestoreStep::Named(
            self.order_without_candidate(channel, (charge, order_id))?,
            order_id,
        ))
    }

    fn order_without_candidate(
        &self,
        channel: u16,
        (charge, order_id): Candidate,
    ) -> Option<Digest> {
        // Nothing confirms the order of a card entry, so it is never claimed.
        self.cards(channel).is_none().then_some(())?;
        let order = self.order_of_id(channel, charge.as_bytes())?;
        self.state
            .restore
            .order_id_candidates(order)
            .all(|known| known != order_id)
            .then_some(order)
    }

    /// Starts a probe for an order with a listed charge, unless the log has it or the last probe
    /// found nothing to adopt.
    pub(crate) fn claim(
        &mut self,
        mch_id: MchId,
        id: OutTradeNo,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        self.state.restore.since_ms().ok_or(RejectKind::NotRestored)?;
        // Operators may still be repeating lost changes of accounts.
        if self.awaits_resume() {
            return Err(RejectKind::OnHold.into());
        }
        let merchant = self.state.merchants.find(&mch_id).ok_or(RejectKind::NoMerchant)?;
        let (digest, probes) = (order_digest(&mch_id, &id), &self.leader.probes);
        let version = self.list_version(digest);
        if version == 0
            || probes.swept.contains(&(digest, version))
            || probes.has_order(&digest)
            || self.state.orders.find(&digest, merchant, &id).is_some()
        {
            return Ok(());
        }
        if probes.open.values().filter(|it| it.is_claim).count() >= CLAIMS_MAX {
            return Err(RejectKind::Busy.into());
        }
        let mut probe = Probe::new(merchant, digest, id, None, now);
        probe.is_claim = true;
        self.advance_probe(probe, now, out);
        Ok(())
    }
}
