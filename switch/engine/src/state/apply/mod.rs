//! Committed records change the state: the same on every replica, and the
//! only place where replicated state changes.
//!
//! A record that no longer fits (its attempt became definitive meanwhile) is
//! ignored and counted, by rules that every replica shares. A record that
//! no rule allows is an error: the replica must stop. The leader sends, answers
//! and proposes the next record after the change, and only for blocks of its own term.

mod capture;
mod payment;
mod refund;

use super::Engine;
use super::input::Now;
use super::level::Level;
use super::namespace::Namespace;
use super::order::Class;
use super::output::Outputs;
use super::record::{DecodeError, Record, Records, Sequences, SiteMember};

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

type Observer<'a> = &'a mut dyn FnMut(&Engine, &Record<'_>, u64);

/// Where a record is applied.
#[derive(Clone, Copy)]
pub(super) struct At {
    /// Stamp, Unix microseconds.
    us: u64,
    /// This replica leads in the block's term.
    pub(super) leads: bool,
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
        if index != self.applied + 1 {
            return Err(ApplyError::BlockGap { last: self.applied, found: index });
        }
        let leads = self.term == Some(term);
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
            self.apply_record(record, At { us: raw.at_us, leads }, now, out)?;
        }
        self.applied = index;
        if leads {
            self.hear_deferred(now, out);
            self.hear_postponed(now, out);
            self.trim_replies();
            self.leading.waiters.trim();
        } else {
            self.follow_overheard(out);
        }
        Ok(())
    }

    /// A leader has entered a new payment when it proposed it. A follower is about to look it up.
    #[inline]
    fn warm_record(&mut self, (sequence, digest): (u64, Option<&[u8; 16]>), leads: bool) {
        match digest {
            Some(digest) if !leads => self.orders.warm_new(sequence, digest),
            _ => self.orders.warm(sequence),
        }
    }

    fn apply_record(
        &mut self,
        record: &Record<'_>,
        at: At,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        self.preserve(record);
        self.shut.forget(at.us);
        // Also of a record that is ignored: its leader has gone on to the next number.
        if let Some((channel, _)) = record.trace() {
            self.traces.take(channel, self.level, at.us);
        }
        if self.comes_too_late(record) {
            self.counters.ignored_records += 1;
            return Ok(());
        }
        match record {
            Record::Begin(begin) => self.apply_begin(begin, at, now, out),
            // A note for operators only: the payment may have left memory at any site.
            Record::Outcome(outcome) if self.level.forgets() && outcome.class == Class::Noted => {
                Ok(())
            }
            Record::Outcome(outcome) => self.apply_outcome(outcome, at, now, out),
            Record::NextAttempt(next) => self.apply_next_attempt(next, at, now, out),
            Record::CancelStart(cancel) => self.apply_cancel(cancel, at, now, out),
            Record::RefundStart(start) => self.apply_refund(start, at, now, out),
            Record::RefundOutcome(outcome) => self.apply_refund_outcome(outcome, at, now, out),
            Record::Doubt { sequence, attempt } => self.apply_doubt(*sequence, *attempt),
            Record::Delivered { event_id, taken } => {
                self.apply_delivered(*event_id, *taken, at.us / 1000);
                Ok(())
            }
            Record::SentAgain { event_id, operator } => {
                let at = (at.us / 1000, at.leads);
                self.apply_sent_again(*event_id, operator, at, out);
                Ok(())
            }
            Record::Staff(record) => {
                let Some(event) = record.event else { return Ok(()) };
                self.apply_resend(record, event, at.us / 1000)?;
                self.answer_ticket(at.leads, out, || "the event is queued for delivery".into());
                Ok(())
            }
            Record::Decision(decision) => self.apply_decision(decision, at, now, out),
            Record::MerchantPut(put) => {
                self.apply_merchant_put(put, at.leads, out);
                Ok(())
            }
            Record::LimitsPut(put) => {
                let place = self.merchants.find(&put.mch_id).ok_or(ApplyError::UnknownMerchant)?;
                let merchant = &mut self.merchants.at_mut(place).merchant;
                let before = merchant.clone();
                merchant.put_limits(put.limits.clone(), put.until_ms);
                let after = merchant.clone();
                self.answer_ticket(at.leads, out, || {
                    after.limits_changed(&before, put.until_ms, at.us / 1000)
                });
                out.merchants.push(after);
                Ok(())
            }
            Record::LimitsEdit(edit) => self.apply_limits(edit, at.us, at.leads, out),
            Record::Suspend(wish) => self.apply_suspend(wish, at.us / 1000, at.leads, out),
            Record::AccountPut(put) => self.apply_account(put, at.leads, out),
            Record::SettingsPut(put) => self.apply_settings(put, at.leads, out),
            Record::SiteDrain(drain) => {
                self.apply_drain(drain, at.leads, out);
                Ok(())
            }
            Record::SiteMember(SiteMember { site, member, .. }) => {
                // It only records the operator's request; the changes are entries of their own.
                let what = if *member { "a member" } else { "a non-member" };
                self.answer_ticket(at.leads, out, || format!("noted: site {site} becomes {what}"));
                Ok(())
            }
            // Consensus has carried it out.
            Record::Members(_) => Ok(()),
            Record::ChannelNamed(named) => {
                self.apply_channel_named(named, at.leads, now, out);
                Ok(())
            }
            Record::ChannelDrain(drain) => {
                self.apply_channel_drain(drain, (at.us / 1000, at.leads), out);
                Ok(())
            }
            Record::TraceRange { channel, range } => {
                self.traces.set_range(*channel, *range);
                Ok(())
            }
            Record::Level(number, namespace) => self.apply_level(*number, *namespace, now, out),
            Record::Restore(step) => {
                self.apply_restore(step, (at.us / 1000, at.leads), out);
                Ok(())
            }
            Record::FirstId(first) => {
                self.ids.begin_at(*first, self.orders.committed);
                Ok(())
            }
            Record::Shut(shut) => self.apply_shut(shut, (at.us, at.leads), out),
        }
    }

    fn apply_level(
        &mut self,
        number: u16,
        namespace: Namespace,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), ApplyError> {
        let level = Level::known(number).ok_or(ApplyError::UnknownLevel(number))?;
        if level <= self.level {
            self.counters.ignored_records += 1;
            return Ok(());
        }
        // A checkpoint under way has the format of the lower level: it starts again.
        (self.freeze, self.merchants.frozen) = (None, None);
        if level.tells_currencies_apart() && !self.level.tells_currencies_apart() {
            self.merchants.split_sums();
        }
        if level.has_namespace() && self.accepts_namespace() {
            self.orders.namespace = namespace;
        }
        self.level = level;
        // Replicas that began at a checkpoint have not counted the earlier events.
        self.outbox.given_up_total = 0;
        self.compare_channels(now, out);
        Ok(())
    }

    pub(super) fn committed_mut(
        &mut self,
        sequence: u64,
        ordinal: u8,
    ) -> Result<&mut super::order::Order, ApplyError> {
        if self.orders.committed(sequence).is_none() {
            return Err(ApplyError::UnknownPayment { sequence, ordinal });
        }
        self.orders.get_mut(sequence).ok_or(ApplyError::UnknownPayment { sequence, ordinal })
    }
}
