//! What changes the window: operators' commands, and callbacks about unknown charges.

use super::import::LOST_MAX;
use super::probe::{NO_PAYMENT, ORDINAL};
use crate::input::{Evidence, Now, Operation, OperationId, Phase};
use crate::leader::resolve::Recovery;
use crate::output::{AlarmKind, Outputs, raise};
use crate::record::{ChannelDrain, Record};
use crate::routing::ATTEMPTS_MAX;
use crate::state::restore::{Digest, LostEntry};
use crate::{Engine, Ground, Rejection, RestoreRecord, RestoreStep, parse_digest};
use protocol::channel::charge_number;
use protocol::id::{ChannelNo, OutTradeNo, ShortText};
use protocol::money::Amount;

/// Marks the sequence of [`named_callback`].
const NAMED: u64 = 1 << 16;

/// The operation under which a verified callback about an unknown charge reaches the list.
pub fn lost_callback(channel: u16) -> OperationId {
    stray_callback(0, NO_PAYMENT | u64::from(channel))
}

/// The operation under which such a callback's order ID follows, in place of the provider's ID.
pub fn named_callback(channel: u16) -> OperationId {
    stray_callback(0, NO_PAYMENT | NAMED | u64::from(channel))
}

/// The operation that reports a charge which is none of its payment's attempts.
pub fn stray_callback(shard: u16, sequence: u64) -> OperationId {
    let (operation, phase) = (Operation::Charge, Phase::Open);
    OperationId { shard, sequence, operation, ordinal: ORDINAL, phase }
}

/// The attempt that a charge ID names.
pub(crate) fn ordinal_of(id: &[u8]) -> Option<u8> {
    let digest = parse_digest(id)?;
    (1..=ATTEMPTS_MAX).find(|ordinal| charge_number(&digest, *ordinal).as_bytes() == id)
}

impl Engine {
    /// The digest of the order that one of our IDs at this channel belongs to.
    pub fn order_of_id(&self, channel: u16, id: &[u8]) -> Option<Digest> {
        let config = self.config.channels.get(usize::from(channel).checked_sub(1)?)?;
        Some(self.namespace().provider_digest(&parse_digest(id)?, config.service.is_some()))
    }

    /// Whether the list has this charge.
    pub fn lists_charge(&self, channel: u16, id: ChannelNo) -> bool {
        let order = self.order_of_id(channel, id.as_bytes());
        self.window().lost.contains_key(&(order, channel, false, id.into(), 0))
    }

    /// Handles evidence under [`lost_callback`], [`named_callback`] or [`stray_callback`].
    pub(super) fn hear_lost_callback(
        &mut self,
        sequence: u64,
        evidence: &Evidence,
        now: Now,
        out: &mut Outputs,
    ) {
        let Evidence::Answered { charge_no, amount, currency, channel_ref, .. } = *evidence else {
            return;
        };
        let Some(ordinal) = ordinal_of(charge_no.as_bytes()) else { return };
        if sequence & NO_PAYMENT == 0 {
            return raise(out, AlarmKind::Unverified, sequence, ordinal);
        }
        let channel = sequence as u16;
        if sequence & NAMED != 0 {
            if let Ok(name) = OutTradeNo::parse(channel_ref.as_bytes())
                && self.wants_name(channel, charge_no, name)
                && let Some(step) = self.name_step(channel, (charge_no.into(), name))
            {
                let record = RestoreRecord { operator: ShortText::EMPTY, channel, step };
                self.propose(now, &Record::Restore(record), out);
            }
            return;
        }
        let order = self.order_of_id(channel, charge_no.as_bytes());
        let is_new = order.is_some() && !self.lists_charge(channel, charge_no);
        let has_room = self.state.restore.count_at(channel) < LOST_MAX / 2;
        if is_new && Amount::new(amount).is_some() && has_room {
            let step = RestoreStep::Lost(Box::new(LostEntry {
                order,
                is_refund: false,
                id: charge_no.into(),
                amount,
                currency,
                account: "".into(),
                reference: channel_ref,
                is_imported: false,
            }));
            let record = RestoreRecord { operator: ShortText::EMPTY, channel, step };
            self.propose(now, &Record::Restore(record), out);
        }
    }

    /// The record that ends the hold, if a release changes the window.
    pub(crate) fn resume_record(
        &self,
        operator: ShortText,
        keep_held: bool,
    ) -> Option<RestoreRecord> {
        let releases = !keep_held && self.state.restore.channels.values().any(|it| !it.is_released);
        let step = if releases { RestoreStep::Release } else { RestoreStep::Resume };
        let is_needed = releases || self.state.restore.is_held;
        is_needed.then_some(RestoreRecord { operator, channel: 0, step })
    }

    /// Validates the end of a window, and proposes the end of the channel's own hold.
    pub(crate) fn finish_window(
        &mut self,
        (operator, channel): (ShortText, u16),
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        let Some(open) = self.state.restore.channels.get(&channel) else {
            return Err(Ground::RestoreStep
                .because(format!("channel {channel} has no open restore window")));
        };
        if self.state.restore.is_held {
            return Err(Ground::RestoreStep.because("first run `payswitch admin restore resume`"));
        }
        if !open.is_imported {
            return Err(Ground::RestoreStep
                .because(format!("first run `payswitch admin restore import {channel} FILE`")));
        }
        if let Some(gap) = self.state.restore.gap(channel) {
            return Err(Ground::RestoreStep.because(gap));
        }
        if self.is_held(channel) {
            self.propose_drain(ChannelDrain { operator, channel, drained: false }, now, out);
        }
        Ok(())
    }

    /// Payments that have waited for the list may be far into their query plan.
    pub(crate) fn query_after_finish(&mut self, channel: u16) {
        if self.term.is_some() {
            self.ask_all(channel, Recovery::Declared, self.now);
            self.query_ended_attempts(self.now);
        }
    }
}
