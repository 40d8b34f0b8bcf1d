//! Operators' commands after a restore, and callbacks about unknown charges. Imports and such
//! callbacks build the *list* of lost charges. A channel's *window* is the time from the restore
//! until operators finish that channel, and a *held* channel gets no charges or refunds.

use super::import::LOST_MAX;
use super::probe::{NO_PAYMENT, PROBE_ORDINAL};
use crate::input::{Evidence, Now, Operation, OperationId, Phase};
use crate::leader::resolve::Recovery;
use crate::output::{AlarmKind, Outputs, raise};
use crate::record::{ChannelDrain, Record};
use crate::routing::ATTEMPTS_MAX;
use crate::state::restore::{BILL_OFFSET_MIN, Digest, LostEntry};
use crate::{Engine, RESTORE, RejectKind, Rejection, RestoreRecord, RestoreStep, parse_digest};
use protocol::channel::charge_number;
use protocol::id::{ChannelNo, OutTradeNo, ShortText};
use protocol::money::Amount;

/// The bit that marks the sequence of [`order_id_callback`].
const HAS_ORDER_ID: u64 = 1 << 16;

/// Returns the operation ID that adds a verified callback's unknown charge to the lost charges.
pub fn lost_callback(channel: u16) -> OperationId {
    stray_callback(0, NO_PAYMENT | u64::from(channel))
}

/// As [`lost_callback`], for a second input that has the order ID in `channel_ref`.
pub fn order_id_callback(channel: u16) -> OperationId {
    stray_callback(0, NO_PAYMENT | HAS_ORDER_ID | u64::from(channel))
}

/// The operation that reports a charge which is none of its payment's attempts.
pub fn stray_callback(shard: u16, sequence: u64) -> OperationId {
    let (operation, phase) = (Operation::Charge, Phase::Open);
    OperationId { shard, sequence, operation, ordinal: PROBE_ORDINAL, phase }
}

/// Returns the ordinal (the number within its payment) of the attempt that has this charge ID.
pub(crate) fn ordinal_of(id: &[u8]) -> Option<u8> {
    let digest = parse_digest(id)?;
    (1..=ATTEMPTS_MAX).find(|ordinal| charge_number(&digest, *ordinal).as_bytes() == id)
}

impl Engine {
    /// The digest of the order that one of our IDs at this channel belongs to.
    pub fn order_of_id(&self, channel: u16, id: &[u8]) -> Option<Digest> {
        let config = self.config.channels.get(usize::from(channel).checked_sub(1)?)?;
        Some(self.namespace().provider_digest(&parse_digest(id)?, config.provider.is_some()))
    }

    /// Whether the list of lost charges has this one.
    pub fn lists_charge(&self, channel: u16, id: ChannelNo) -> bool {
        let order = self.order_of_id(channel, id.as_bytes());
        self.restore_window().lost.contains_key(&(order, channel, false, id.into(), 0))
    }

    /// Handles evidence under [`lost_callback`], [`order_id_callback`] or [`stray_callback`].
    pub(super) fn on_lost_callback(
        &mut self,
        sequence: u64,
        evidence: &Evidence,
        now: Now,
        out: &mut Outputs,
    ) {
        let Evidence::Response { charge_no, amount, currency, channel_ref, .. } = *evidence else {
            return;
        };
        let Some(ordinal) = ordinal_of(charge_no.as_bytes()) else { return };
        if sequence & NO_PAYMENT == 0 {
            return raise(out, AlarmKind::Unverified, sequence, ordinal);
        }
        let channel = sequence as u16;
        if sequence & HAS_ORDER_ID != 0 {
            if let Ok(order_id) = OutTradeNo::parse(channel_ref.as_bytes())
                && self.wants_order_id(channel, charge_no, order_id)
                && let Some(step) = self.order_id_step(channel, (charge_no.into(), order_id))
            {
                let record = RestoreRecord { operator: ShortText::EMPTY, channel, step };
                self.propose(now, &Record::Restore(record), out);
            }
            return;
        }
        let order = self.order_of_id(channel, charge_no.as_bytes());
        let is_new = order.is_some() && !self.lists_charge(channel, charge_no);
        let has_space = self.state.restore.count_at(channel) < LOST_MAX / 2;
        if is_new && Amount::new(amount).is_some() && has_space {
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

    /// Proposes the records that resume payments, except the last, which it returns. The last opens
    /// all channels, so resuming is atomic even if its log block is split.
    pub(crate) fn resume_restore(
        &mut self,
        operator: ShortText,
        now: Now,
        out: &mut Outputs,
    ) -> Option<Record<'static>> {
        let undrain = |channel| ChannelDrain { operator, channel, drained: false };
        let mut records = Vec::from_iter(self.state.drains.by(RESTORE).map(undrain));
        // Below format level 9, a restore wrote only the drains.
        let last = if self.state.restore.is_held {
            Record::Restore(RestoreRecord { operator, channel: 0, step: RestoreStep::Resume })
        } else {
            Record::ChannelDrain(records.pop()?)
        };
        records.into_iter().for_each(|record| self.propose_drain(record, now, out));
        Some(last)
    }

    /// Validates the end of a window, and proposes the end of the channel's own hold.
    pub(crate) fn finish_window(
        &mut self,
        operator: ShortText,
        channel: u16,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        // An uncommitted command may end the same hold. It would replace the hold by an operator's
        // drain, and this one would lift that drain.
        if self.state.drains.has_drain_under_hold() && !self.leader.tickets.is_empty() {
            return Err(RejectKind::Busy.because("another command is being committed; retry"));
        }
        let Some(open) = self.state.restore.channels.get(&channel) else {
            return Err(RejectKind::RestoreStep
                .because(format!("channel {channel} has no open restore window")));
        };
        if self.state.restore.is_held {
            return Err(
                RejectKind::RestoreStep.because("first run `payswitch admin restore resume`")
            );
        }
        let end_ms = self.list_end_ms(channel);
        if self.lost_charges_end_ms(channel) > Some(now.wall_us / 1000) {
            return Err(RejectKind::RestoreStep.because(format!(
                "a lost charge at channel {channel} can execute until {}: import a list after that",
                books::rfc3339(end_ms, BILL_OFFSET_MIN)
            )));
        }
        if !open.is_imported {
            return Err(RejectKind::RestoreStep
                .because(format!("first run `payswitch admin restore import {channel} FILE`")));
        }
        if let Some(gap) = self.state.restore.gap(channel, end_ms) {
            return Err(RejectKind::RestoreStep.because(gap));
        }
        if self.is_held(channel) {
            self.propose_drain(ChannelDrain { operator, channel, drained: false }, now, out);
        }
        Ok(())
    }

    /// Queries the payments that waited for the list, whose next planned query may be far off.
    pub(crate) fn query_after_finish(&mut self, channel: u16) {
        if self.term.is_some() {
            self.query_all_cases(channel, Recovery::Declared, self.now);
            self.query_ended_attempts(self.now);
        }
    }
}
