//! Eviction of settled payments from memory. They stay in the site's store, and are loaded again
//! for a request or a refund (docs/internals/state-machine.md, C17).
//!
//! A payment is settled when its order is final, none of its refunds is open, and it has no event
//! that waits or can be sent again. From format level 4 on a checkpoint holds only the other
//! payments; the settled ones go to the store with it, as [`rows`]. Each replica decides by itself
//! when to evict a payment. So a record about a payment that another replica may have evicted
//! either carries a copy of the payment, or changes nothing on any replica.
//!
//! The worker owns the store. Tested in `tests/settled.rs` and, with random eviction, in
//! `tests/model.rs`.

use super::Replicated;
use super::checkpoint::Aside;
use crate::collections::NIL;
use crate::order::{Class, Order};
use crate::record::{Body, Record, put_u16, put_u64};
use crate::state::orders::index::Index;
use crate::{Engine, Level, Mutation, Now};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::OrderRef;
use std::collections::{BTreeSet, VecDeque};

/// New payments after which a checkpoint is due however small they are in the log.
const UNSTORED_MAX: u64 = 1 << 18;

/// A walk over payments in order prefetches so many ahead.
pub(crate) const WARM_AHEAD: u64 = 8;

/// Tracks which payments this replica's store holds. Not replicated.
pub(crate) struct Stored {
    /// The store has the current state of all payments before this one, except the `missing`.
    before: u64,
    missing: BTreeSet<u64>,
    /// The same, once the checkpoint under way is durable.
    next: Option<Next>,
    /// Payments before the floor that may be evicted, as time queued and sequence.
    leaving: VecDeque<(u64, u64)>,
    /// Counts the changes of the store's content.
    edition: u64,
}

/// The values that [`Stored`] takes once the checkpoint under way is durable.
struct Next {
    before: u64,
    missing: BTreeSet<u64>,
    /// Settled payments that were not handed over yet.
    rows: Vec<u8>,
}

impl Stored {
    pub(crate) fn nothing() -> Self {
        let (missing, leaving) = (BTreeSet::new(), VecDeque::new());
        Self { before: 1, missing, next: None, leaving, edition: 0 }
    }

    /// The state after a restore: the store has all payments before `before`, except `missing`.
    pub(crate) fn all_but(missing: BTreeSet<u64>, before: u64) -> Self {
        Self { before, missing, ..Self::nothing() }
    }

    /// Whether the store has the payment's current state.
    fn has(&self, sequence: u64) -> bool {
        sequence < self.before && !self.missing.contains(&sequence)
    }

    /// The payments that the store lacks: these, and all from the second value on.
    pub(crate) fn lacks(&self) -> (Vec<u64>, u64) {
        (self.missing.iter().copied().collect(), self.before)
    }

    /// Tracks a checkpoint of all payments before `before`; `None`: no checkpoint runs.
    pub(crate) fn expect(&mut self, before: Option<u64>) {
        let next = |before| Next { before, missing: BTreeSet::new(), rows: Vec::new() };
        self.next = before.map(next);
    }

    /// Collects the results of a checkpoint slice.
    pub(crate) fn put_aside(&mut self, aside: Aside) {
        if let Some(next) = &mut self.next {
            match next.rows.is_empty() {
                true => next.rows = aside.rows,
                false => next.rows.extend_from_slice(&aside.rows),
            }
            next.missing.extend(aside.outside);
        }
    }

    /// Invalidates the store reads that were made for the replaced engine.
    pub(crate) fn follow(&mut self, before: &Self) {
        self.edition = before.edition + 1;
    }

    /// Marks the payment's row as stale, in the store and in the checkpoint under way.
    fn changes(&mut self, sequence: u64) {
        if sequence < self.before {
            self.missing.insert(sequence);
        }
        if let Some(next) = self.next.as_mut().filter(|next| sequence < next.before) {
            next.missing.insert(sequence);
        }
    }
}

/// A payment that must be read from the store before a request can be handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Wanted {
    /// A payment that has left memory.
    Payment(u64),
    /// Whichever payment has this digest, if there is one.
    Number([u8; 16]),
}

impl Engine {
    /// The store read that a request needs, if any. A digest needs one only if the filter `perhaps`
    /// says that the store may have it.
    #[inline]
    pub fn wants(
        &self,
        mch_id: &MchId,
        (order, digest): (&OrderRef, &[u8; 16]),
        perhaps: impl FnOnce(&[u8; 16]) -> bool,
    ) -> Option<Wanted> {
        match order {
            OrderRef::TransactionId(id) => self.wants_payment(self.sequence_of(*id)?),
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
        if !self.state.level.forgets() || !perhaps(digest) {
            return None;
        }
        let merchant = self.state.merchants.find(mch_id)?;
        let known = self.state.orders.find(digest, merchant, out_trade_no).is_some();
        (!known).then_some(Wanted::Number(*digest))
    }

    /// As [`Self::wants`], for a payment's sequence.
    #[inline]
    pub fn wants_payment(&self, sequence: u64) -> Option<Wanted> {
        self.state.orders.has_left(sequence).then_some(Wanted::Payment(sequence))
    }

    /// The store's version: a read stays valid while this number is unchanged.
    pub fn stored_edition(&self) -> u64 {
        self.state.stored.edition
    }

    /// Payments that only the store has.
    pub fn left(&self) -> u64 {
        self.state.orders.len() - 1 - self.state.orders.held()
    }

    /// Calls `look` with the payment temporarily loaded from its row. Also works on a follower.
    /// Returns `false` if the row cannot be read.
    pub fn show(&mut self, sequence: u64, state: &[u8], look: impl FnOnce(&Self)) -> bool {
        let has_left = self.state.inner.orders.has_left(sequence);
        if has_left && !self.state.inner.take_back(sequence, state) {
            return false;
        }
        look(self);
        if has_left {
            self.state.inner.orders.drop_older(sequence);
        }
        true
    }

    /// Loads a payment from its row back into memory; `false` if the row cannot be read. Call it
    /// only when all committed blocks are applied: the row may be ahead of this replica's log.
    pub fn recall(&mut self, sequence: u64, state: &[u8], now: Now) -> bool {
        if !self.state.inner.orders.has_left(sequence) {
            return true;
        }
        self.state.stored.leaving.push_back((now.mono_us, sequence));
        self.state.inner.take_back(sequence, state)
    }

    /// Settled payments for the store since the last call, as [`rows`] reads them. They have to
    /// be durable there before the checkpoint may count.
    pub fn checkpoint_rows(&mut self) -> Vec<u8> {
        let next = self.state.stored.next.as_mut();
        next.map(|next| std::mem::take(&mut next.rows)).unwrap_or_default()
    }

    /// Notes that the last completed checkpoint and its rows are durable.
    pub fn checkpoint_is_durable(&mut self, now: Now) {
        let Some(next) = self.state.stored.next.take() else { return };
        self.state.stored.edition += 1;
        self.state.stored.before = next.before;
        let before = std::mem::replace(&mut self.state.stored.missing, next.missing);
        let floor = self.state.inner.orders.floor();
        let stored = before.difference(&self.state.stored.missing);
        let older = stored.filter(|sequence| **sequence < floor);
        self.state.stored.leaving.extend(older.map(|sequence| (now.mono_us, *sequence)));
    }

    /// The payments that no store is known to have, ascending. All of them are in memory.
    pub fn unstored(&self) -> impl Iterator<Item = u64> + use<> {
        let (early, next) = self.state.stored.lacks();
        early.into_iter().chain(next..self.state.orders.committed)
    }

    /// Evicts every settled payment, for an engine that only follows the log and has no store.
    pub fn forget_settled(&mut self) {
        if !self.state.level.forgets() {
            return;
        }
        let warmed =
            self.unstored().inspect(|sequence| self.state.inner.orders.warm(sequence + WARM_AHEAD));
        let missing = warmed.filter(|sequence| !self.state.is_evictable(*sequence)).collect();
        self.state.stored.next =
            Some(Next { before: self.state.inner.orders.committed, missing, rows: Vec::new() });
        self.checkpoint_is_durable(Now::default());
        while self.release(0, u32::MAX, Now { mono_us: u64::MAX, ..Now::default() }) {}
    }

    /// Payments in memory.
    pub fn held(&self) -> u64 {
        self.state.orders.held()
    }

    /// Most payments that a leader allows in memory, at the average size of the current ones.
    pub fn held_max(&self) -> u64 {
        let (held, load) = (self.state.orders.held(), self.state.orders.load());
        if held == load {
            return self.config.orders_max;
        }
        (u128::from(self.config.orders_max) * u128::from(held)).div_ceil(load.into()) as u64
    }

    /// Whether there is no memory for another payment.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.state.orders.load() >= self.config.orders_max
    }

    /// Whether so many payments await a checkpoint that one is needed to free memory.
    pub fn has_many_unstored(&self) -> bool {
        let many = UNSTORED_MAX.min(self.held_max() / 4);
        self.state.level.forgets() && self.state.orders.committed - self.state.stored.before > many
    }

    /// Whether the shard is half full of payments that were open at the last checkpoint and may
    /// have settled since.
    pub fn is_crowded(&self) -> bool {
        self.state.stored.missing.len() as u64 > self.held_max() / 2
    }

    /// Evicts at most `count` payments while more than `keep` are in memory. Returns whether it
    /// used up `count`.
    pub fn release(&mut self, keep: u64, count: u32, now: Now) -> bool {
        // Settled payments must not fill the shard.
        let keep = keep.min(self.held_max() / 2);
        for _ in 0..count {
            let stays_us = self.config.recalled_stays_us;
            let over = |since_us: u64| since_us.saturating_add(stays_us) <= now.mono_us;
            if let Some((_, sequence)) = self.state.stored.leaving.pop_front_if(|(at, _)| over(*at))
            {
                self.release_older(sequence, now);
            } else if self.held() > keep && self.state.orders.floor() < self.state.stored.before {
                let sequence = self.state.orders.floor();
                let (has, used) = (self.state.stored.has(sequence), self.is_used(sequence));
                if has && used {
                    self.state.stored.leaving.push_back((now.mono_us, sequence));
                }
                self.state.inner.orders.raise_floor(!has || used);
            } else {
                return false;
            }
        }
        true
    }

    fn release_older(&mut self, sequence: u64, now: Now) {
        // It changed meanwhile: the checkpoint that stores it will queue it again.
        if !self.state.stored.has(sequence) || self.state.inner.orders.get(sequence).is_none() {
            return;
        }
        if self.is_used(sequence) {
            self.state.stored.leaving.push_back((now.mono_us, sequence));
        } else {
            self.state.inner.orders.drop_older(sequence);
        }
    }

    /// Whether this leader still has work or waiters on a settled payment. Deferred statements and
    /// postponed work wait for a proposal about their payment.
    fn is_used(&self, sequence: u64) -> bool {
        let orders = &self.state.orders;
        let Some(Order { live, digest, .. }) = orders.get(sequence) else { return false };
        let refunds = &mut self.refunds_of(sequence);
        live.waiters != NIL
            || live.case != NIL
            || live.in_flight
            || live.ending
            || refunds.any(|(_, r)| {
                r.proposed || r.live.ending || r.live.waiters != NIL || r.live.case != NIL
            })
            || self.leader.contradictions.is_about(sequence)
            || self.leader.abandoned.is_about(sequence)
            || self.leader.probes.is_about(digest)
    }

    /// The copy of the payment that a refund's record carries; empty if the payment is sure to be
    /// open when the record is applied.
    pub fn brought_along(&self, sequence: u64) -> Vec<u8> {
        let mut state = Vec::new();
        if self.state.level.forgets() && !self.state.orders.busy.has(sequence) {
            self.state.pack(&mut state, sequence);
        }
        state
    }

    /// Replaces a settled payment in memory with the record's copy, to match replicas that evicted
    /// it. The two differ only after a forced quorum: the leader's row may have a refund of the
    /// lost log, which a replica that has read the surviving log lacks.
    fn replace(&mut self, sequence: u64, state: &[u8]) -> bool {
        let own = self.brought_along(sequence);
        if self.config.compares_rows && !self.mutated(Mutation::RowAheadOfLog) {
            debug_assert_eq!(own, state, "payment {sequence}");
        }
        // The leader keeps its own copy, because its proposal and waiters refer to it.
        if own == state || self.refunds_of(sequence).any(|(_, refund)| refund.proposed) {
            return true;
        }
        self.state.inner.orders.vacate(sequence);
        self.state.inner.take_back(sequence, state)
    }

    /// Prepares a refund or resent event: loads the payment and marks its stored row as stale.
    /// `Some(false)`: the record changes nothing on any replica. `None`: the record's copy of the
    /// payment cannot be read.
    pub(super) fn make_ready(&mut self, sequence: u64, state: &[u8]) -> Option<bool> {
        let orders = &self.state.orders;
        let (has_left, begun) = (orders.has_left(sequence), sequence < orders.committed);
        if !self.state.level.forgets() || !begun {
            return Some(true);
        }
        let is_settled = has_left || self.state.is_evictable(sequence);
        if is_settled && state.is_empty() {
            return Some(false);
        }
        if has_left {
            self.state.inner.take_back(sequence, state).then_some(())?;
        } else if is_settled {
            self.replace(sequence, state).then_some(())?;
        }
        if !self.mutated(Mutation::LeavesUnstored) {
            self.state.stored.changes(sequence);
        }
        Some(true)
    }

    /// Makes this the bookkeeper's engine, which notes what becomes final and must take no request.
    /// It drops the index of order IDs: its blocks have passed a serving engine's duplicate check,
    /// and records name payments by sequence. The replicated state stays the same.
    pub fn keep_books(&mut self) {
        self.site.ended.get_or_insert_default();
        self.state.inner.orders.index = Index::disabled();
    }
}

impl Replicated {
    /// Whether the payment is settled, as committed, so that it may leave memory once it is stored.
    pub(crate) fn is_evictable(&self, sequence: u64) -> bool {
        !self.orders.busy.has(sequence)
            && !self.outbox.has_events(sequence, self.orders[sequence].events)
    }

    /// Encodes a settled payment for a row or a record.
    fn pack(&self, b: &mut Vec<u8>, sequence: u64) {
        put_u16(b, self.level.number());
        self.encode_settled(b, sequence);
    }

    /// Adds a settled payment to the rows for the store.
    pub(crate) fn add_row(&self, rows: &mut Vec<u8>, sequence: u64) {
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

    /// Whether a record is about a payment that this replica has evicted. Ignoring it is safe: it
    /// changes nothing on replicas that still have the payment in memory either.
    #[inline]
    pub(super) fn comes_too_late(&self, record: &Record<'_>) -> bool {
        let is_about_one = match record {
            Record::Outcome(outcome) if outcome.class == Class::Noted => None,
            Record::NextAttempt(_)
            | Record::Outcome(_)
            | Record::CancelStart(_)
            | Record::RefundOutcome(_)
            | Record::Doubt { .. }
            | Record::TradeEnd { .. }
            | Record::Decision(_) => record.sequence(),
            _ => None,
        };
        is_about_one.is_some_and(|sequence| self.orders.has_left(sequence))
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
