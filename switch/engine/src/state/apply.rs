//! Applies committed records to the state, identically on every replica.
//!
//! A stale record (its attempt has ended meanwhile) is ignored and counted, by rules that every
//! replica shares. A record that no rule allows is an error: the replica must stop. After applying
//! a record, the leader sends requests, responds and proposes the next record, but only for blocks
//! (Raft entries) of its own term.

mod capture;
mod cluster;
mod decision;
mod events;
mod merchants;
mod payment;
mod refund;

use super::Replicated;
use crate::order::{Class, Order};
use crate::record::{DecodeError, Record, Records, Sequences, SiteMember};
use crate::{Engine, Level, Namespace, Now, Outputs};
use protocol::id::MchId;

/// A committed block that cannot be applied. The replica's state no longer
/// follows the log: it must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The block cannot be read.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The block's index is not the next one.
    #[error("log block out of sequence: block {found} follows block {last}")]
    BlockGap {
        /// Last index applied.
        last: u64,
        /// Index found.
        found: u64,
    },
    /// A record that begins a payment does not have the next sequence number.
    #[error("log record out of sequence: expected payment {expected}, found {found}")]
    SequenceGap {
        /// The payment sequence that the state expects next.
        expected: u64,
        /// The payment sequence in the record.
        found: u64,
    },
    /// A BEGIN record differs from the proposal with its sequence, or reuses an order ID.
    #[error(
        "the log record of payment {sequence} differs from the proposed one, or reuses an order ID"
    )]
    KeyMismatch {
        /// The payment's sequence.
        sequence: u64,
    },
    /// A record names a payment, attempt or refund that does not exist.
    #[error(
        "a log record refers to an unknown payment, attempt or refund (payment {sequence}, \
         ordinal {ordinal})"
    )]
    UnknownPayment {
        /// The payment's sequence.
        sequence: u64,
        /// The attempt's or refund's number within the payment, or 0 for the payment itself.
        ordinal: u8,
    },
    /// A record names a merchant that does not exist.
    #[error("a log record refers to an unknown merchant")]
    UnknownMerchant,
    /// The log has moved to a format level that this version does not know.
    #[error(
        "the log is at format level {0}, and this version of payswitch reads levels up to {newest}: \
         start a later one", newest = Level::NEWEST.number()
    )]
    UnknownLevel(u16),
    /// A record demands a transition that no rule allows.
    #[error("a log record would put payment {sequence} into an invalid state")]
    Impossible {
        /// The payment's sequence.
        sequence: u64,
    },
}

/// How many records ahead an order is prefetched into the CPU cache.
const PREFETCH_FAR: usize = 12;
/// How many records ahead an order's waiting requests are prefetched.
const PREFETCH_NEAR: usize = 6;

type Applied = Result<(), ApplyError>;

type Observer<'a> = &'a mut dyn FnMut(&Engine, &Record<'_>, u64);

/// The timestamp of the record being applied, and this replica's role for its block.
#[derive(Clone, Copy)]
struct Stamp {
    /// The record's timestamp, in Unix microseconds.
    us: u64,
    /// Whether this replica leads in the block's term.
    leads: bool,
    /// Whether this replica proposed the block, and has stepped down since.
    has_led: bool,
}

impl Engine {
    /// Applies a committed block.
    ///
    /// # Errors
    /// Any [`ApplyError`], after which the replica must stop.
    pub fn apply(
        &mut self,
        index: u64,
        term: u64,
        block: &[u8],
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        self.apply_observed(index, term, block, now, out, None)
    }

    /// As [`Self::apply`]. The observer sees each record and its timestamp before it is applied,
    /// and so need not parse the block again.
    ///
    /// # Errors
    /// Any [`ApplyError`], after which the replica must stop.
    pub fn apply_observed(
        &mut self,
        index: u64,
        term: u64,
        block: &[u8],
        now: Now,
        out: &mut Outputs,
        mut observer: Option<Observer<'_>>,
    ) -> Result<(), ApplyError> {
        if index != self.state.inner.applied + 1 {
            return Err(ApplyError::BlockGap { last: self.state.inner.applied, found: index });
        }
        let leads = self.term == Some(term);
        let has_led = self.term.is_none() && self.site.last_term == Some(term);
        let (mut far, mut near) = (Sequences::new(block), Sequences::new(block));
        for (sequence, digest) in far.by_ref().take(PREFETCH_FAR) {
            self.prefetch_record(sequence, digest, leads);
        }
        near.by_ref().take(PREFETCH_NEAR).for_each(drop);
        let mut records = Records::new(block)?;
        while let Some(raw) = records.next_raw()? {
            // Borrow the record, because it is too large to move cheaply.
            let Some(record) = &raw.record() else { return Err(raw.error().into()) };
            // Overlap later records' cache misses with this work: first orders, then waiters.
            if let Some((sequence, digest)) = far.next() {
                self.prefetch_record(sequence, digest, leads);
            }
            if leads && let Some((sequence, _)) = near.next() {
                self.prefetch_waiter(sequence);
            }
            if let Some(observer) = &mut observer {
                observer(self, record, raw.at_us);
            }
            self.apply_record(record, Stamp { us: raw.at_us, leads, has_led }, now, out)?;
        }
        self.state.inner.applied = index;
        if leads {
            self.replay_deferred(now, out);
            self.retry_postponed(now, out);
            self.trim_replies();
            self.leader.waiters.trim();
        } else {
            self.recheck_late_successes(out);
        }
        Ok(())
    }

    /// Prefetches a record's order. For a new payment, a follower also prefetches the index entry,
    /// which the leader already wrote when it proposed the payment.
    #[inline]
    fn prefetch_record(&mut self, sequence: u64, digest: Option<&[u8; 16]>, leads: bool) {
        match digest {
            Some(digest) if !leads => self.state.inner.orders.prefetch_new(sequence, digest),
            _ => self.state.inner.orders.prefetch(sequence),
        }
    }

    fn apply_record(
        &mut self,
        record: &Record<'_>,
        at: Stamp,
        now: Now,
        out: &mut Outputs,
    ) -> Applied {
        self.preserve(record);
        self.state.inner.tombstones.expire(at.us);
        // Even an ignored record uses up its trace number, as the leader counted it when proposing.
        if let Some((channel, _)) = record.trace() {
            self.state.inner.traces.take(channel, self.state.level, at.us);
        }
        if self.state.is_about_evicted(record) {
            self.state.inner.counters.ignored_records += 1;
            return Ok(());
        }
        match record {
            Record::Begin(begin) => self.apply_begin(begin, at, now, out)?,
            // A note for operators only: the payment may have left memory at any site.
            Record::Outcome(it) if self.state.level.evicts() && it.class == Class::Noted => {}
            Record::Outcome(outcome) => self.apply_outcome(outcome, at, now, out)?,
            Record::NextAttempt(next) => self.apply_next_attempt(next, at, now, out)?,
            Record::CancelStart(cancel) => self.apply_cancel(cancel, at, now, out)?,
            Record::FollowUpStart(start) => self.apply_follow_up(start, at, now, out)?,
            Record::FollowUpOutcome(outcome) => {
                self.apply_follow_up_outcome(outcome, at, now, out)?
            }
            &Record::Doubt { sequence, attempt } => {
                self.state.inner.apply_doubt(sequence, attempt)?
            }
            &Record::TradeEnd { sequence, attempt } => {
                self.state.inner.apply_trade_end(sequence, attempt)?;
                self.leader.abandoned.remove((sequence, attempt));
            }
            &Record::Delivered { event_id, acked: taken } => {
                self.state.inner.apply_delivered(event_id, taken, at)
            }
            Record::Resent { event_id, operator } => {
                self.apply_sent_again(*event_id, operator, at, out)
            }
            Record::Staff(record) => self.apply_resend(record, at, out)?,
            Record::Decision(decision) => self.apply_decision(decision, at, now, out)?,
            Record::MerchantPut(put) => self.apply_merchant_put(put, at.leads, out),
            Record::LimitsPut(put) => self.replace_limits(put, at, out)?,
            Record::LimitsEdit(edit) => self.apply_limits(edit, at, out)?,
            Record::Suspend(suspend) => self.apply_suspend(suspend, at, out)?,
            Record::AccountPut(put) => self.apply_account(put, at, out)?,
            Record::SettingsPut(put) => self.apply_settings(put, at, out)?,
            Record::SiteDrain(drain) => self.apply_drain(drain, at.leads, out),
            Record::SiteMember(SiteMember { site, member, .. }) => {
                // This only records the operator's request. The changes are separate entries.
                let what = if *member { "a member" } else { "a non-member" };
                self.complete_ticket(at.leads, out, || {
                    format!("noted: site {site} becomes {what}")
                });
            }
            Record::Members(change) => self.apply_members(change),
            Record::ChannelNamed(named) => self.apply_channel_named(named, at.leads, now, out),
            Record::ChannelDrain(drain) => self.apply_channel_drain(drain, at, out),
            Record::ChannelMaintenance(change) => self.apply_maintenance(change, at, out),
            &Record::TraceRange { channel, range } => {
                self.state.inner.traces.set_range(channel, range)
            }
            &Record::Level(number, namespace) => {
                let level = Level::known(number).ok_or(ApplyError::UnknownLevel(number))?;
                self.apply_level(level, namespace, now, out);
            }
            Record::Restore(step) => self.apply_restore(step, at, out),
            Record::FirstId(first) => {
                self.state.inner.ids.begin_at(*first, self.state.orders.committed);
                if self.state.level.marks_restored_follow_ups() {
                    self.mark_restored(|_, _| true);
                }
            }
            Record::Tombstone(closed) => self.apply_tombstone(closed, at, out)?,
        }
        Ok(())
    }

    fn apply_level(&mut self, level: Level, namespace: Namespace, now: Now, out: &mut Outputs) {
        if level <= self.state.level {
            self.state.inner.counters.ignored_records += 1;
            return;
        }
        // A checkpoint in progress has the lower level's format, so it must start again.
        (self.state.freeze, self.state.inner.merchants.frozen) = (None, None);
        if level.has_currency_limits() && !self.state.level.has_currency_limits() {
            self.state.inner.merchants.split_sums();
        }
        if level.has_namespace() && self.accepts_namespace() {
            self.state.inner.orders.namespace = namespace;
        }
        if level.marks_restored_follow_ups() && self.state.ids.has_lost_log() {
            self.mark_restored(Replicated::was_open_at_restore);
        }
        self.state.inner.level = level;
        // Replicas that began at a checkpoint have not counted the earlier events.
        self.state.inner.outbox.given_up_total = 0;
        self.propose_channel_names(now, out);
    }
}

impl Replicated {
    fn merchant_index(&self, mch_id: &MchId) -> Result<u32, ApplyError> {
        self.merchants.find(mch_id).ok_or(ApplyError::UnknownMerchant)
    }

    fn committed_mut(&mut self, sequence: u64, ordinal: u8) -> Result<&mut Order, ApplyError> {
        if self.orders.committed(sequence).is_none() {
            return Err(ApplyError::UnknownPayment { sequence, ordinal });
        }
        self.orders.get_mut(sequence).ok_or(ApplyError::UnknownPayment { sequence, ordinal })
    }
}
