//! Settled payments leave memory. They stay in the site's store, and come back when somebody
//! asks for one or gives its money back (docs/STATES.md, C17).
//!
//! A payment is settled when its order is final, none of its refunds is open, and it has no
//! event that waits or can be sent again. From format level 4 on a checkpoint holds the other
//! payments only; the settled ones go to the store with it, as [`rows`]. When each leaves
//! memory is this replica's own affair: a record about a payment that may have left elsewhere
//! brings the payment along, or changes nothing anywhere.
//!
//! The store itself is the worker's. Tested in `tests/settled.rs` and, with payments that
//! leave at random, in `tests/model.rs`.

use super::Engine;
use super::checkpoint::Aside;
use super::input::Now;
use super::level::Level;
use super::mutation::Mutation;
use super::order::{Class, Order};
use super::record::{Body, Record, RefundStart, put_u16, put_u64};
use super::slab::NIL;
use protocol::id::{MchId, OutTradeNo};
use protocol::message::OrderRef;
use std::collections::{BTreeSet, VecDeque};

/// How long a payment that was asked for stays, microseconds: who asks once often asks again.
/// Tests forget sooner, because their runs are short.
const STAYS_US: u64 = if cfg!(test) { 200_000 } else { 10_000_000 };

/// New payments after which a checkpoint is due however small they are in the log.
const UNSTORED_MAX: u64 = 1 << 18;

/// What this replica's store has. Nothing of it is replicated.
pub(super) struct Stored {
    /// Payments before this one are in the store as they stand, but for those that are `missing`.
    before: u64,
    missing: BTreeSet<u64>,
    /// The same, once the checkpoint under way is durable.
    next: Option<Next>,
    /// Payments before the floor that may leave memory, and since when.
    leaving: VecDeque<(u64, u64)>,
    /// Counts the moments at which what the store has changed.
    edition: u64,
}

/// What the checkpoint under way makes of [`Stored`].
struct Next {
    before: u64,
    missing: BTreeSet<u64>,
    /// Settled payments that were not handed over yet.
    rows: Vec<u8>,
}

impl Stored {
    pub(super) fn nothing() -> Self {
        let (missing, leaving) = (BTreeSet::new(), VecDeque::new());
        Self { before: 1, missing, next: None, leaving, edition: 0 }
    }

    /// That of a replica whose checkpoint has these payments out of all before `before`.
    pub(super) fn all_but(missing: BTreeSet<u64>, before: u64) -> Self {
        Self { before, missing, ..Self::nothing() }
    }

    /// Whether the store has the payment as it stands.
    fn has(&self, sequence: u64) -> bool {
        sequence < self.before && !self.missing.contains(&sequence)
    }

    /// The payments that the store lacks: these, and all from the second value on.
    pub(super) fn lacks(&self) -> (Vec<u64>, u64) {
        (self.missing.iter().copied().collect(), self.before)
    }

    /// A checkpoint begins that will have looked at all payments before this one; or none does.
    pub(super) fn expect(&mut self, before: Option<u64>) {
        let next = |before| Next { before, missing: BTreeSet::new(), rows: Vec::new() };
        self.next = before.map(next);
    }

    /// Takes what a slice of the checkpoint found.
    pub(super) fn put_aside(&mut self, aside: Aside) {
        if let Some(next) = &mut self.next {
            next.rows.extend_from_slice(&aside.rows);
            next.missing.extend(aside.outside);
        }
    }

    /// Nothing that was read for the engine before this one counts any more.
    pub(super) fn follow(&mut self, before: &Self) {
        self.edition = before.edition + 1;
    }

    /// The payment is not any more as the store has it, or will have it.
    fn changes(&mut self, sequence: u64) {
        if sequence < self.before {
            self.missing.insert(sequence);
        }
        if let Some(next) = self.next.as_mut().filter(|next| sequence < next.before) {
            next.missing.insert(sequence);
        }
    }
}

/// What has to be read from the store before a request can be judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Wanted {
    /// A payment that has left memory.
    Payment(u64),
    /// Whichever payment has this digest, if there is one.
    Number([u8; 16]),
}

impl Engine {
    /// What a request about a payment needs from the store, which only has to be looked at for
    /// a digest that `perhaps` is there.
    #[inline]
    pub fn wants(
        &self,
        mch_id: &MchId,
        (order, digest): (&OrderRef, &[u8; 16]),
        perhaps: impl FnOnce(&[u8; 16]) -> bool,
    ) -> Option<Wanted> {
        match order {
            OrderRef::TransactionId(id) => self.wants_payment(id.sequence()),
            OrderRef::OutTradeNo(no) => self.wants_number(mch_id, (no, digest), perhaps),
        }
    }

    /// As [`Self::wants`], for a merchant's number.
    #[inline]
    pub fn wants_number(
        &self,
        mch_id: &MchId,
        (out_trade_no, digest): (&OutTradeNo, &[u8; 16]),
        perhaps: impl FnOnce(&[u8; 16]) -> bool,
    ) -> Option<Wanted> {
        if !self.level.forgets() || !perhaps(digest) {
            return None;
        }
        let merchant = self.merchants.find(mch_id)?;
        let known = self.orders.find(digest, merchant, out_trade_no).is_some();
        (!known).then_some(Wanted::Number(*digest))
    }

    /// As [`Self::wants`], for what concerns a payment by its sequence.
    #[inline]
    pub fn wants_payment(&self, sequence: u64) -> Option<Wanted> {
        self.orders.has_left(sequence).then_some(Wanted::Payment(sequence))
    }

    /// What the store had when this number was the same is what it has.
    pub fn stored_edition(&self) -> u64 {
        self.stored.edition
    }

    /// Payments that only the store has.
    pub fn left(&self) -> u64 {
        self.orders.len() - 1 - self.orders.held()
    }

    /// Lets somebody look at the engine while a payment is in memory as its row has it, also
    /// where it does not lead; `false` when the row cannot be read.
    pub fn show(&mut self, sequence: u64, state: &[u8], look: impl FnOnce(&Self)) -> bool {
        let has_left = self.orders.has_left(sequence);
        if has_left && !self.take_back(sequence, state) {
            return false;
        }
        look(self);
        if has_left {
            self.orders.drop_older(sequence);
        }
        true
    }

    /// Takes a payment back into memory as its row has it; `false` when that cannot be read.
    /// Only where all is applied that was committed: the row may be ahead of the log here.
    pub fn recall(&mut self, sequence: u64, state: &[u8], now: Now) -> bool {
        if !self.orders.has_left(sequence) {
            return true;
        }
        self.stored.leaving.push_back((now.mono_us, sequence));
        self.take_back(sequence, state)
    }

    /// Settled payments for the store since the last call, as [`rows`] reads them. They have to
    /// be durable there before the checkpoint may count.
    pub fn checkpoint_rows(&mut self) -> Vec<u8> {
        self.stored.next.as_mut().map(|next| std::mem::take(&mut next.rows)).unwrap_or_default()
    }

    /// The checkpoint whose end was written last is durable, and so are its rows.
    pub fn checkpoint_is_durable(&mut self, now: Now) {
        let Some(next) = self.stored.next.take() else { return };
        self.stored.edition += 1;
        self.stored.before = next.before;
        let before = std::mem::replace(&mut self.stored.missing, next.missing);
        let floor = self.orders.floor();
        let stored = before.difference(&self.stored.missing);
        let older = stored.filter(|sequence| **sequence < floor);
        self.stored.leaving.extend(older.map(|sequence| (now.mono_us, *sequence)));
    }

    /// Payments in memory.
    pub fn held(&self) -> u64 {
        self.orders.held()
    }

    /// How many a leader lets them become.
    pub fn held_max(&self) -> u64 {
        self.config.orders_max
    }

    /// Whether so many payments wait for a checkpoint that memory calls for one.
    pub fn has_many_unstored(&self) -> bool {
        let many = UNSTORED_MAX.min(self.config.orders_max / 4);
        self.level.forgets() && self.orders.committed - self.stored.before > many
    }

    /// Whether the shard is half full of payments that were open at the last checkpoint and may
    /// have settled since.
    pub fn is_crowded(&self) -> bool {
        self.stored.missing.len() as u64 > self.config.orders_max / 2
    }

    /// Lets payments leave memory, `count` at most, while there are more than `keep`; whether
    /// there were so many to look at.
    pub fn release(&mut self, keep: u64, count: u32, now: Now) -> bool {
        if !self.deferred.is_empty() || !self.postponed.is_empty() {
            return false;
        }
        // Settled payments must not fill the shard.
        let keep = keep.min(self.config.orders_max / 2);
        for _ in 0..count {
            let over = |since_us: u64| since_us.saturating_add(STAYS_US) <= now.mono_us;
            if let Some((_, sequence)) = self.stored.leaving.pop_front_if(|(at, _)| over(*at)) {
                self.release_older(sequence, now);
            } else if self.orders.held() > keep && self.orders.floor() < self.stored.before {
                let sequence = self.orders.floor();
                let (has, used) = (self.stored.has(sequence), self.is_used(sequence));
                if has && used {
                    self.stored.leaving.push_back((now.mono_us, sequence));
                }
                self.orders.raise_floor(!has || used);
            } else {
                return false;
            }
        }
        true
    }

    fn release_older(&mut self, sequence: u64, now: Now) {
        // Changed meanwhile: the checkpoint that stores it brings it here again.
        if !self.stored.has(sequence) || self.orders.get(sequence).is_none() {
            return;
        }
        if self.is_used(sequence) {
            self.stored.leaving.push_back((now.mono_us, sequence));
        } else {
            self.orders.drop_older(sequence);
        }
    }

    /// Whether this leader has something to do with a settled payment.
    fn is_used(&self, sequence: u64) -> bool {
        let Some(Order { live, .. }) = self.orders.get(sequence) else { return false };
        let refunds = &mut self.orders.refunds_of(sequence);
        live.waiters != NIL
            || live.case != NIL
            || live.in_flight
            || refunds.any(|(_, r)| r.proposed || r.ending || r.waiters != NIL || r.case != NIL)
            || self.contradictions.is_about(sequence)
    }

    /// Whether the payment is settled, as committed.
    pub(super) fn is_settled(&self, sequence: u64) -> bool {
        !self.orders.busy.has(sequence)
            && !self.outbox.has_events(sequence, self.orders[sequence].events)
    }

    /// What a refund's record brings along: nothing while the payment is sure to be open when
    /// it is applied.
    pub(crate) fn brought_along(&self, sequence: u64) -> Vec<u8> {
        let mut state = Vec::new();
        if self.level.forgets() && !self.orders.busy.has(sequence) {
            self.pack(&mut state, sequence);
        }
        state
    }

    /// A settled payment as rows and records have it.
    fn pack(&self, b: &mut Vec<u8>, sequence: u64) {
        put_u16(b, self.level.number());
        self.encode_settled(b, sequence);
    }

    /// Adds a settled payment to the rows for the store.
    pub(super) fn add_row(&self, rows: &mut Vec<u8>, sequence: u64) {
        put_u64(rows, sequence);
        let at = rows.len();
        put_u16(rows, 0);
        self.pack(rows, sequence);
        let length = (rows.len() - at - 2) as u16;
        rows[at..at + 2].copy_from_slice(&length.to_le_bytes());
    }

    fn take_back(&mut self, sequence: u64, state: &[u8]) -> bool {
        let mut body = Body(state);
        let level = body.u16().and_then(Level::known);
        let taken = level.is_some_and(|level| {
            self.read_payment(&mut body, sequence, level).is_some() && body.0.is_empty()
        });
        if !taken {
            self.orders.drop_older(sequence);
        }
        taken
    }

    /// A settled payment in memory becomes what a record brought along, as where it has left.
    /// The two differ only after a forced quorum: the leader's row may have a refund of the lost
    /// log, which a replica that has read the surviving log lacks.
    fn replace(&mut self, sequence: u64, state: &[u8]) -> bool {
        let own = self.brought_along(sequence);
        if cfg!(test) && !self.mutated(Mutation::RowAheadOfLog) {
            debug_assert_eq!(own, state, "payment {sequence}");
        }
        // The leader's proposal and waiters hang on the payment that it has.
        if own == state || self.orders.refunds_of(sequence).any(|(_, refund)| refund.proposed) {
            return true;
        }
        self.orders.vacate(sequence);
        self.take_back(sequence, state)
    }

    /// Whether a record is about a payment that has left memory here. It is no news: elsewhere,
    /// where that payment may still be in memory, it changes nothing either.
    #[inline]
    pub(super) fn comes_too_late(&self, record: &Record<'_>) -> bool {
        let is_about_one = match record {
            Record::Outcome(outcome) if outcome.class == Class::Noted => None,
            Record::NextAttempt(_)
            | Record::Outcome(_)
            | Record::CancelStart(_)
            | Record::RefundOutcome(_)
            | Record::Doubt { .. }
            | Record::Decision(_) => record.sequence(),
            _ => None,
        };
        is_about_one.is_some_and(|sequence| self.orders.has_left(sequence))
    }

    /// Before a refund begins: the payment is in memory from here on, and not in the store.
    /// `Some(false)`: the record changes nothing, at no replica. `None`: what it brought along
    /// cannot be read.
    pub(super) fn make_ready(&mut self, start: &RefundStart<'_>) -> Option<bool> {
        let sequence = start.sequence;
        let (has_left, begun) = (self.orders.has_left(sequence), sequence < self.orders.committed);
        if !self.level.forgets() || !begun {
            return Some(true);
        }
        let is_settled = has_left || self.is_settled(sequence);
        if is_settled && start.state.is_empty() {
            return Some(false);
        }
        if has_left {
            self.take_back(sequence, start.state).then_some(())?;
        } else if is_settled {
            self.replace(sequence, start.state).then_some(())?;
        }
        if !self.mutated(Mutation::LeavesUnstored) {
            self.stored.changes(sequence);
        }
        Some(true)
    }
}

/// The payments of a checkpoint's rows: their sequences, and the states that [`Engine::recall`]
/// takes.
pub fn rows(bytes: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    let mut body = Body(bytes);
    std::iter::from_fn(move || {
        let (sequence, length) = (body.u64()?, body.u16()?);
        let (state, rest) = body.0.split_at_checked(usize::from(length))?;
        body.0 = rest;
        Some((sequence, state))
    })
}

/// Adds a payment to rows as [`rows`] reads them.
pub fn put_row(rows: &mut Vec<u8>, sequence: u64, state: &[u8]) {
    put_u64(rows, sequence);
    put_u16(rows, state.len() as u16);
    rows.extend_from_slice(state);
}

/// The digest of a row's payment.
pub fn digest_of(state: &[u8]) -> Option<[u8; 16]> {
    state.get(2..)?.first_chunk().copied()
}
