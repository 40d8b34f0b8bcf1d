//! Committed records change the state, in the same way on every replica.
//!
//! A record that no longer fits (its attempt became definitive meanwhile) is
//! ignored and counted, by rules that every replica shares. A record that
//! no rule allows is an error: the replica must stop. The leader sends, answers
//! and proposes the next record after the change, and only for blocks of its own term.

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
    /// The block's index does not follow.
    #[error("log block out of sequence: block {found} follows block {last}")]
    BlockGap {
        /// Last index applied.
        last: u64,
        /// Index found.
        found: u64,
    },
    /// A BEGIN record is not the next payment.
    #[error("log record out of sequence: expected payment {expected}, found {found}")]
    SequenceGap {
        /// Next payment by the state.
        expected: u64,
        /// Payment of the record.
        found: u64,
    },
    /// A BEGIN record differs from the proposal in its place, or repeats a key.
    #[error(
        "the log record of payment {sequence} differs from the proposed one, or reuses an order ID"
    )]
    KeyMismatch {
        /// Payment.
        sequence: u64,
    },
    /// A record names a payment, attempt or refund that does not exist.
    #[error(
        "a log record refers to an unknown payment, attempt or refund (payment {sequence}, \
         ordinal {ordinal})"
    )]
    UnknownPayment {
        /// Payment.
        sequence: u64,
        /// Attempt or refund ordinal; 0: the payment itself.
        ordinal: u8,
    },
    /// A record names a merchant that does not exist.
    #[error("a log record refers to an unknown merchant")]
    UnknownMerchant,
    /// The log goes on by rules that this program does not know.
    #[error(
        "the log is at format level {0}, and this version of payswitch reads levels up to {newest}: \
         start a later one", newest = Level::NEWEST.number()
    )]
    UnknownLevel(u16),
    /// A record demands a transition that no rule allows.
    #[error("a log record would put payment {sequence} into an invalid state")]
    Impossible {
        /// Payment.
        sequence: u64,
    },
}

/// An order is prefetched so many records ahead.
const WARM_FAR: usize = 12;
/// As [`WARM_FAR`], for the order's waiters.
const WARM_NEAR: usize = 6;

type Applied = Result<(), ApplyError>;

type Observer<'a> = &'a mut dyn FnMut(&Engine, &Record<'_>, u64);

/// Where a record is applied.
#[derive(Clone, Copy)]
struct At {
    /// Stamp, Unix microseconds.
    us: u64,
    /// This replica leads in the block's term.
    leads: bool,
    /// This replica proposed the block, and has stepped down since.
    has_led: bool,
}

impl Engine {
    /// Applies a committed block.
    ///
    /// # Errors
    /// [`ApplyError`]: see there.
    pub fn apply(
        &mut self,
        index: u64,
        term: u64,
        block: &[u8],
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        self.apply_observed((index, term, block), now, out, None)
    }

    /// As [`Self::apply`]. The observer sees each record and its stamp before it is applied, and so
    /// need not parse the block again.
    ///
    /// # Errors
    /// [`ApplyError`]: see there.
    pub fn apply_observed(
        &mut self,
        (index, term, block): (u64, u64, &[u8]),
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
        far.by_ref().take(WARM_FAR).for_each(|next| self.warm_record(next, leads));
        near.by_ref().take(WARM_NEAR).for_each(drop);
        let mut records = Records::new(block)?;
        while let Some(raw) = records.next_raw()? {
            // By reference: a record is too large to be moved for nothing.
            let Some(record) = &raw.record() else { return Err(raw.error().into()) };
            // The cache misses of the records to come overlap with the work on
            // this one: first their order, then its waiters.
            far.next().into_iter().for_each(|next| self.warm_record(next, leads));
            if leads && let Some((sequence, _)) = near.next() {
                self.warm_waiter(sequence);
            }
            if let Some(observer) = &mut observer {
                observer(self, record, raw.at_us);
            }
            self.apply_one(record, At { us: raw.at_us, leads, has_led }, now, out)?;
        }
        self.state.inner.applied = index;
        if leads {
            self.hear_deferred(now, out);
            self.hear_postponed(now, out);
            self.trim_replies();
            self.leader.waiters.trim();
        } else {
            self.follow_overheard(out);
        }
        Ok(())
    }

    /// A leader has entered a new payment when it proposed it. A follower is about to look it up.
    #[inline]
    fn warm_record(&mut self, (sequence, digest): (u64, Option<&[u8; 16]>), leads: bool) {
        match digest {
            Some(digest) if !leads => self.state.inner.orders.warm_new(sequence, digest),
            _ => self.state.inner.orders.warm(sequence),
        }
    }

    fn apply_one(&mut self, record: &Record<'_>, at: At, now: Now, out: &mut Outputs) -> Applied {
        self.preserve(record);
        self.state.inner.tombstones.forget(at.us);
        // Also of a record that is ignored: its leader has gone on to the next number.
        if let Some((channel, _)) = record.trace() {
            self.state.inner.traces.take(channel, self.state.level, at.us);
        }
        if self.state.comes_too_late(record) {
            self.state.inner.counters.ignored_records += 1;
            return Ok(());
        }
        match record {
            Record::Begin(begin) => self.apply_begin(begin, at, now, out)?,
            // A note for operators only: the payment may have left memory at any site.
            Record::Outcome(it) if self.state.level.forgets() && it.class == Class::Noted => {}
            Record::Outcome(outcome) => self.apply_outcome(outcome, at, now, out)?,
            Record::NextAttempt(next) => self.apply_next_attempt(next, at, now, out)?,
            Record::CancelStart(cancel) => self.apply_cancel(cancel, at, now, out)?,
            Record::RefundStart(start) => self.apply_refund(start, at, now, out)?,
            Record::RefundOutcome(outcome) => self.apply_refund_outcome(outcome, at, now, out)?,
            &Record::Doubt { sequence, attempt } => {
                self.state.inner.apply_doubt(sequence, attempt)?
            }
            &Record::TradeEnd { sequence, attempt } => {
                self.state.inner.apply_trade_end(sequence, attempt)?;
                self.leader.abandoned.remove((sequence, attempt));
            }
            &Record::Delivered { event_id, taken } => {
                self.state.inner.apply_delivered(event_id, taken, at)
            }
            Record::SentAgain { event_id, operator } => {
                self.apply_sent_again(*event_id, operator, at, out)
            }
            Record::Staff(record) => self.apply_resend(record, at, out)?,
            Record::Decision(decision) => self.apply_decision(decision, at, now, out)?,
            Record::MerchantPut(put) => self.apply_merchant_put(put, at.leads, out),
            Record::LimitsPut(put) => self.replace_limits(put, at, out)?,
            Record::LimitsEdit(edit) => self.apply_limits(edit, at, out)?,
            Record::Suspend(wish) => self.apply_suspend(wish, at, out)?,
            Record::AccountPut(put) => self.apply_account(put, at, out)?,
            Record::SettingsPut(put) => self.apply_settings(put, at, out)?,
            Record::SiteDrain(drain) => self.apply_drain(drain, at.leads, out),
            Record::SiteMember(SiteMember { site, member, .. }) => {
                // It only records the operator's request; the changes are entries of their own.
                let what = if *member { "a member" } else { "a non-member" };
                self.answer_ticket(at.leads, out, || format!("noted: site {site} becomes {what}"));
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
            Record::Shut(shut) => self.apply_shut(shut, at, out)?,
        }
        Ok(())
    }

    fn apply_level(&mut self, level: Level, namespace: Namespace, now: Now, out: &mut Outputs) {
        if level <= self.state.level {
            self.state.inner.counters.ignored_records += 1;
            return;
        }
        // A checkpoint under way has the format of the lower level: it starts again.
        (self.state.freeze, self.state.inner.merchants.frozen) = (None, None);
        if level.tells_currencies_apart() && !self.state.level.tells_currencies_apart() {
            self.state.inner.merchants.split_sums();
        }
        if level.has_namespace() && self.accepts_namespace() {
            self.state.inner.orders.namespace = namespace;
        }
        if level.marks_restored_follow_ups() && self.state.ids.have_moved() {
            self.mark_restored(Replicated::was_open_at_restore);
        }
        self.state.inner.level = level;
        // Replicas that began at a checkpoint have not counted the earlier events.
        self.state.inner.outbox.given_up_total = 0;
        self.compare_channels(now, out);
    }
}

impl Replicated {
    fn merchant_place(&self, mch_id: &MchId) -> Result<u32, ApplyError> {
        self.merchants.find(mch_id).ok_or(ApplyError::UnknownMerchant)
    }

    fn committed_mut(&mut self, sequence: u64, ordinal: u8) -> Result<&mut Order, ApplyError> {
        if self.orders.committed(sequence).is_none() {
            return Err(ApplyError::UnknownPayment { sequence, ordinal });
        }
        self.orders.get_mut(sequence).ok_or(ApplyError::UnknownPayment { sequence, ordinal })
    }
}
