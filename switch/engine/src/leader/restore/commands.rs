//! What changes the window: operators' commands, and callbacks about unknown charges.

use super::probe::{NO_PAYMENT, ORDINAL};
use super::{ChannelWindow, Digest, LostEntry, RestoreRecord, RestoreStep, Window};
use crate::channel_answer::raise;
use crate::in_doubt::Recovery;
use crate::input::{Evidence, Now, Operation, OperationId, Phase};
use crate::namespace::parse_digest;
use crate::output::{AlarmKind, Outputs};
use crate::record::{ChannelDrain, Record};
use crate::rejection::{Ground, Rejection};
use crate::routing::ATTEMPTS_MAX;
use crate::{Engine, is_account};
use protocol::channel::charge_number;
use protocol::id::{ChannelNo, ShortText};
use protocol::money::Amount;
use std::sync::Arc;

/// The most entries in one import command.
pub const IMPORT_BATCH_MAX: usize = 100;
/// The most entries in the list. Callbacks may fill half of it.
const LOST_MAX: usize = 65_536;
/// The highest `expire_max_h`. Applying a record must not depend on a site's configuration.
const EXPIRE_MAX_MS: u64 = 168 * 3_600_000;

/// The operation under which a verified callback about an unknown charge reaches the list.
pub fn lost_callback(channel: u16) -> OperationId {
    stray_callback(0, NO_PAYMENT | u64::from(channel))
}

/// The operation that reports a charge which is none of its payment's attempts.
pub fn stray_callback(shard: u16, sequence: u64) -> OperationId {
    let (operation, phase) = (Operation::Charge, Phase::Open);
    OperationId { shard, sequence, operation, ordinal: ORDINAL, phase }
}

/// The attempt that a charge ID names.
pub(super) fn ordinal_of(id: &[u8]) -> Option<u8> {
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
        self.window().lost.contains_key(&(order, channel, false, id.into()))
    }

    /// Handles evidence under [`lost_callback`] or [`stray_callback`].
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
        let order = self.order_of_id(channel, charge_no.as_bytes());
        let is_new = order.is_some() && !self.lists_charge(channel, charge_no);
        if is_new && Amount::new(amount).is_some() && self.window.lost.len() < LOST_MAX / 2 {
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
        let releases = !keep_held && self.window.channels.values().any(|it| !it.is_released);
        let step = if releases { RestoreStep::Release } else { RestoreStep::Resume };
        (releases || self.window.is_held).then_some(RestoreRecord { operator, channel: 0, step })
    }

    /// Proposes all entries of a batch, or none.
    pub(crate) fn import_lost(
        &mut self,
        (operator, channel): (ShortText, u16),
        mut entries: Vec<LostEntry>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        self.window.since_ms().ok_or_else(|| {
            Ground::NotRestored.because("this cluster was not restored with a hold")
        })?;
        if !self.is_configured(channel) && !self.window.is_open(channel) {
            return Err(Ground::NoChannel.because(format!("there is no channel {channel}")));
        }
        for entry in &mut entries {
            entry.order = self
                .check_entry(channel, entry)
                .map_err(|why| Ground::Invalid.because(format!("{}: {why}", entry.id)))?;
        }
        let is_new = |it: &&LostEntry| {
            it.amount > 0
                && !self.window.lost.contains_key(&(it.order, channel, it.is_refund, it.id))
        };
        if entries.iter().filter(is_new).count() > LOST_MAX.saturating_sub(self.window.lost.len()) {
            return Err(Ground::Invalid.because(format!(
                "the list is limited to {LOST_MAX} entries: remove those that payswitch already \
                 has"
            )));
        }
        for entry in entries {
            let step = RestoreStep::Lost(Box::new(entry));
            self.propose(now, &Record::Restore(RestoreRecord { operator, channel, step }), out);
        }
        Ok(())
    }

    /// Returns the entry's order. An ID that could never match must not pass for an import.
    fn check_entry(&self, channel: u16, entry: &LostEntry) -> Result<Option<Digest>, &'static str> {
        let id = entry.id.as_bytes();
        if !(0..=Amount::MAX).contains(&entry.amount) || !is_account(entry.account.as_bytes()) {
            return Err("invalid amount or account");
        }
        if self.cards(channel).is_some() {
            return if id.is_empty() { Err("the ID is empty") } else { Ok(entry.order) };
        }
        let is_ours = match entry.is_refund {
            true => {
                matches!(id.get(26..), Some([b'R' | b'V' | b'X', _, _] | [b'R', _, _, _, _, _]))
                    && !id.iter().any(u8::is_ascii_lowercase)
            }
            false => ordinal_of(id).is_some(),
        };
        match self.order_of_id(channel, id).filter(|_| is_ours) {
            None => Err("the ID is not in payswitch's format for this kind of entry"),
            order if entry.order.is_some() && entry.order != order => {
                Err("the ID belongs to another order")
            }
            order => Ok(order),
        }
    }

    /// Validates the end of a window, and proposes the end of the channel's own hold.
    pub(crate) fn finish_window(
        &mut self,
        (operator, channel): (ShortText, u16),
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejection> {
        let Some(open) = self.window.channels.get(&channel) else {
            return Err(Ground::RestoreStep
                .because(format!("channel {channel} has no open restore window")));
        };
        if self.window.is_held {
            return Err(Ground::RestoreStep.because("first run `payswitch admin restore resume`"));
        }
        if !open.is_imported {
            return Err(Ground::RestoreStep
                .because(format!("first run `payswitch admin restore import {channel} FILE`")));
        }
        if let Some(gap) = self.window.gap(channel) {
            return Err(Ground::RestoreStep.because(gap));
        }
        if self.is_held(channel) {
            self.propose_drain(ChannelDrain { operator, channel, drained: false }, now, out);
        }
        Ok(())
    }

    pub(crate) fn apply_restore(
        &mut self,
        record: &RestoreRecord,
        (at_ms, leads): (u64, bool),
        out: &mut Outputs,
    ) {
        let follows_unlisted = self.has_unlisted_losses();
        let (window, channel) = (Arc::make_mut(&mut self.window), record.channel);
        let done = match &record.step {
            &RestoreStep::Open { lost_from_ms, has_sequential_refunds } => {
                // An earlier restore's expired card charges must not match new payments again.
                if window.channels.is_empty() && at_ms > window.listed_ms + EXPIRE_MAX_MS {
                    window.lost.retain(|_, it| it.order.is_some() || it.is_refund);
                }
                window.follows_unlisted = follows_unlisted;
                window.has_sequential_refunds |= has_sequential_refunds;
                (1..=channel).for_each(|channel| window.open(channel, lost_from_ms));
                (window.since_ms, window.is_held) = (at_ms, true);
                // The lost log may have accepted a newer payment under such an ID.
                return self.shut.since_restore.clear();
            }
            RestoreStep::Lost(entry) => return window.put(channel, LostEntry::clone(entry)),
            RestoreStep::Resume => {
                window.is_held = false;
                "payments are resumed. Next, import and finish each channel".to_owned()
            }
            RestoreStep::Release => {
                window.is_held = false;
                window.channels.values_mut().for_each(|it| it.is_released = true);
                "the channels are released. Until their lists are imported, a lost charge or \
                 refund can be duplicated through UnionPay, card channels, sequential refund IDs \
                 or staff actions"
                    .to_owned()
            }
            RestoreStep::Importing => window.note_import(channel, None, at_ms),
            RestoreStep::Imported { covered_ms } => {
                window.note_import(channel, Some(*covered_ms), at_ms)
            }
            RestoreStep::Finish => {
                window.listed_ms = at_ms;
                window.channels.remove(&channel);
                format!("channel {channel} is finished; open windows: {}", window.channels.len())
            }
        };
        if record.step == RestoreStep::Finish {
            self.query_after_finish(channel);
        }
        self.answer_ticket(leads, out, || done);
    }

    /// Adopts a changed window of shard 0.
    pub(crate) fn follow_window(&mut self, window: &Arc<Window>) {
        let before = std::mem::replace(&mut self.window_of_first, Arc::clone(window));
        for &channel in before.channels.keys().filter(|it| !window.is_open(**it)) {
            self.query_after_finish(channel);
        }
    }

    /// Payments that have waited for the list may be far into their query plan.
    fn query_after_finish(&mut self, channel: u16) {
        if self.term.is_some() {
            self.ask_all(channel, Recovery::Declared, self.now);
        }
    }
}

impl Window {
    fn open(&mut self, channel: u16, lost_from_ms: u64) {
        // An unfinished earlier restore still needs its list.
        let covered_ms =
            self.channels.get(&channel).map_or(lost_from_ms, |it| it.covered_ms.min(lost_from_ms));
        self.channels
            .insert(channel, ChannelWindow { is_imported: false, is_released: false, covered_ms });
    }

    /// Only an import's last batch has `covered_ms`. Returns the response.
    fn note_import(&mut self, channel: u16, covered_ms: Option<u64>, at_ms: u64) -> String {
        self.listed_ms = at_ms;
        if let Some(open) = self.channels.get_mut(&channel) {
            open.is_imported = covered_ms.is_some();
            open.covered_ms = open.covered_ms.max(covered_ms.unwrap_or_default());
        }
        let gap = self.gap(channel).map(|gap| format!("; {gap}")).unwrap_or_default();
        format!("imported; total entries for all channels: {}{gap}", self.lost.len())
    }
}
