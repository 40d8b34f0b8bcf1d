//! The payments (*orders*) in memory, with their attempts and *follow-ups*: refunds, captures and
//! profit shares. Names with "refund" cover all follow-ups.
//!
//! A payment's *sequence* is its position in the shard, and also its slot here, so a transaction ID
//! or an operation ID leads to it without a look-up.

pub(crate) mod context;
mod follow_up;
pub(crate) mod index;
pub mod order;
mod pay_flags;

use crate::Namespace;
use crate::collections::{Bitmap, Chunked, FoldHasher, NIL, Slab};
use crate::prefetch::prefetch;
use context::{Contexts, ENTRY_BYTES, PAYMENT_BYTES};
use index::Index;
use order::{Attempt, EarlierAttempt, FollowUp, FollowUpKind, Order, Purchase};
use protocol::channel::{finish_number, hashed_refund_number, share_number};
use protocol::id::{ChannelNo, OutRefundNo, OutTradeNo};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::BuildHasherDefault;

/// The payments of the shard that are in memory.
pub(crate) struct Orders {
    /// Payments from `floor` on.
    slots: Chunked<Order>,
    floor: u64,
    /// Payments before `floor`: open ones, and final ones that a request has reloaded.
    older: HashMap<u64, Box<Order>, BuildHasherDefault<FoldHasher>>,
    pub(crate) index: Index,
    pub(crate) namespace: Namespace,
    /// The sequence of the next BEGIN record to apply. Slots from here on are proposals.
    pub(crate) committed: u64,
    /// Orders that are not final, or have an open refund or an ended but still payable attempt.
    pub(crate) busy: Bitmap,
    /// The encoded tags of every *marker* in memory, including proposed ones: an entry that records
    /// or closes a payment link. A hash map would stall the shard whenever it grows.
    pub(crate) markers: BTreeMap<u64, Box<[u8]>>,
    marker_bytes: usize,
    /// The attempts that a later one has replaced.
    pub(crate) earlier: Slab<EarlierAttempt>,
    pub(crate) follow_ups: Slab<FollowUp>,
    /// The uncommitted follow-ups, as payment sequence and slab index, in log order.
    pub(crate) proposed_follow_ups: VecDeque<(u64, u32)>,
    /// The payments' tags and discounts.
    pub(crate) contexts: Contexts,
    /// The trace number and token of each payment whose last attempt is at a card channel.
    pub(crate) purchases: HashMap<u64, Purchase, BuildHasherDefault<FoldHasher>>,
}

impl Orders {
    pub(crate) fn new() -> Self {
        let mut slots = Chunked::new();
        // Sequences begin at 1: 0 means "none" in dumps and reports.
        slots.push(Order::placeholder());
        Self {
            slots,
            floor: 0,
            older: HashMap::default(),
            index: Index::new(),
            namespace: Namespace::NONE,
            committed: 1,
            busy: Bitmap::default(),
            markers: BTreeMap::new(),
            marker_bytes: 0,
            earlier: Slab::default(),
            follow_ups: Slab::default(),
            proposed_follow_ups: VecDeque::new(),
            contexts: Contexts::default(),
            purchases: HashMap::default(),
        }
    }

    /// Starts at sequence `next`, with all earlier payments evicted.
    pub(crate) fn begin_at(&mut self, next: u64) {
        self.slots = Chunked::begin_at(next);
        (self.floor, self.committed) = (next, next);
    }

    /// The next free sequence, after all proposals.
    pub(crate) fn len(&self) -> u64 {
        self.slots.len()
    }

    pub(crate) fn resident_count(&self) -> u64 {
        // Slot 0 holds no payment.
        self.slots.len() - self.floor.max(1) + self.older.len() as u64
    }

    /// The memory in use, in units of one payment, including that of tags.
    #[inline]
    pub(crate) fn load(&self) -> u64 {
        let marker_bytes = self.marker_bytes + self.markers.len() * ENTRY_BYTES;
        self.resident_count() + self.contexts.load() + (marker_bytes / PAYMENT_BYTES) as u64
    }

    /// The first sequence in the slots. Earlier payments are in memory only if they are open or
    /// were reloaded.
    pub(crate) fn floor(&self) -> u64 {
        self.floor
    }

    #[inline]
    pub(crate) fn is_evicted(&self, sequence: u64) -> bool {
        (1..self.floor).contains(&sequence) && !self.older.contains_key(&sequence)
    }

    /// Raises the floor by one payment, which leaves memory unless it `stays`.
    pub(crate) fn raise_floor(&mut self, stays: bool) {
        let sequence = self.floor;
        // These payments have left the CPU cache. Prefetch many at once, so that their cache misses
        // overlap.
        const AHEAD: u64 = 16;
        if sequence.is_multiple_of(AHEAD) {
            let soon = (sequence..sequence + AHEAD).filter_map(|soon| self.slots.get(soon));
            soon.for_each(|order| self.index.prefetch(&order.digest));
            (sequence + AHEAD..sequence + 2 * AHEAD).for_each(|later| self.prefetch(later));
        }
        if let Some(slot) = self.slots.get_mut(sequence).filter(|_| sequence > 0) {
            if stays {
                self.older
                    .insert(sequence, Box::new(std::mem::replace(slot, Order::placeholder())));
            } else {
                self.free_parts(sequence);
            }
        }
        self.floor += 1;
        self.slots.free_before(self.floor);
    }

    /// Puts a payment into memory: one that has left it, one whose slot was vacated, or the next in
    /// sequence.
    pub(crate) fn put(&mut self, sequence: u64, order: Order) {
        self.index.insert(&order.digest, sequence);
        if self.is_evicted(sequence) {
            self.older.insert(sequence, Box::new(order));
        } else if sequence < self.slots.len() {
            self[sequence] = order;
        } else {
            let pushed = self.slots.push(order);
            debug_assert_eq!(pushed, sequence);
        }
    }

    /// Clears a payment's slot for [`Self::put`].
    pub(crate) fn vacate(&mut self, sequence: u64) {
        self.free_parts(sequence);
        self.older.remove(&sequence);
    }

    /// Evicts a payment below the floor.
    pub(crate) fn drop_older(&mut self, sequence: u64) {
        if self.older.contains_key(&sequence) {
            self.vacate(sequence);
        }
    }

    /// Frees a payment's index entry, purchase, earlier attempts and follow-ups.
    fn free_parts(&mut self, sequence: u64) {
        let Order { digest, earlier, follow_ups, context, .. } = self[sequence];
        self.contexts.forget(sequence, context);
        if self[sequence].is_marker() {
            self.forget_marker(sequence);
        }
        self.index.remove(&digest, sequence);
        if !self.purchases.is_empty() {
            self.purchases.remove(&sequence);
        }
        let mut at = earlier;
        while let Some(earlier) = self.earlier.remove(at) {
            at = earlier.next;
        }
        let mut at = follow_ups;
        while let Some(refund) = self.follow_ups.remove(at) {
            at = refund.next;
        }
    }

    pub(crate) fn put_marker(&mut self, sequence: u64, tags: Box<[u8]>) {
        self.marker_bytes += tags.len();
        self.marker_bytes -= self.markers.insert(sequence, tags).map_or(0, |old| old.len());
    }

    fn forget_marker(&mut self, sequence: u64) {
        self.marker_bytes -= self.markers.remove(&sequence).map_or(0, |old| old.len());
    }

    pub(crate) fn push(&mut self, order: Order) -> u64 {
        let digest = order.digest;
        let sequence = self.slots.push(order);
        self.index.insert(&digest, sequence);
        sequence
    }

    pub(crate) fn pop_proposed(&mut self) -> Option<Order> {
        if self.slots.len() == self.committed {
            return None;
        }
        let order = self.slots.pop()?;
        self.forget_marker(self.slots.len());
        self.index.remove(&order.digest, self.slots.len());
        Some(order)
    }

    #[inline]
    pub(crate) fn find(&self, digest: &[u8; 16], merchant: u32, no: &OutTradeNo) -> Option<u64> {
        self.index.find(digest, |sequence| {
            let order = &self[sequence];
            order.merchant == merchant && order.out_trade_no == *no
        })
    }

    /// Prefetches an order: it spans four cache lines that were last touched a channel's round trip
    /// ago.
    #[inline]
    pub(crate) fn prefetch(&self, sequence: u64) {
        if let Some(order) = self.slots.get(sequence) {
            prefetch(order);
        }
    }

    /// Prefetches the index entry and the slot of a payment that is about to begin.
    #[inline]
    pub(crate) fn prefetch_new(&mut self, sequence: u64, digest: &[u8; 16]) {
        self.index.prefetch(digest);
        self.slots.prefetch_spare(sequence);
    }

    #[inline]
    pub(crate) fn get(&self, sequence: u64) -> Option<&Order> {
        match sequence >= self.floor {
            true => self.slots.get(sequence),
            false => self.older(sequence),
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, sequence: u64) -> Option<&mut Order> {
        match sequence >= self.floor {
            true => self.slots.get_mut(sequence),
            false => self.older_mut(sequence),
        }
    }

    // Separate, so that the look-up of a recent payment is small enough to be inlined.
    #[cold]
    fn older(&self, sequence: u64) -> Option<&Order> {
        self.older.get(&sequence).map(|order| &**order)
    }

    #[cold]
    fn older_mut(&mut self, sequence: u64) -> Option<&mut Order> {
        self.older.get_mut(&sequence).map(|order| &mut **order)
    }

    /// The order, if its BEGIN record is applied.
    pub(crate) fn committed(&self, sequence: u64) -> Option<&Order> {
        if (1..self.committed).contains(&sequence) { self.get(sequence) } else { None }
    }

    /// As [`Self::committed`], unless it is a marker.
    #[inline]
    pub(crate) fn payment(&self, sequence: u64) -> Option<&Order> {
        self.committed(sequence).filter(|order| !order.is_marker())
    }

    /// Attempt `ordinal`, newest or earlier.
    pub(crate) fn attempt(&self, sequence: u64, ordinal: u8) -> Option<&Attempt> {
        let order = self.get(sequence)?;
        if order.attempt.ordinal == ordinal {
            return Some(&order.attempt);
        }
        let mut at = order.earlier;
        while let Some(earlier) = self.earlier.get(at) {
            if earlier.attempt.ordinal == ordinal {
                return Some(&earlier.attempt);
            }
            at = earlier.next;
        }
        None
    }

    /// The trace number and token of attempt `ordinal`, if it is at a card channel.
    #[inline]
    pub(crate) fn purchase(&self, sequence: u64, ordinal: u8) -> Option<&Purchase> {
        self.purchases.get(&sequence).filter(|_| self[sequence].attempt.ordinal == ordinal)
    }

    pub(crate) fn attempt_mut(&mut self, sequence: u64, ordinal: u8) -> Option<&mut Attempt> {
        let order = self.get(sequence)?;
        let mut at = order.earlier;
        if order.attempt.ordinal == ordinal {
            return self.get_mut(sequence).map(|order| &mut order.attempt);
        }
        loop {
            let earlier = self.earlier.get(at)?;
            if earlier.attempt.ordinal == ordinal {
                break;
            }
            at = earlier.next;
        }
        self.earlier.get_mut(at).map(|earlier| &mut earlier.attempt)
    }

    /// The order's follow-ups with their slab indexes, newest first.
    pub(crate) fn follow_ups_of(&self, sequence: u64) -> impl Iterator<Item = (u32, &FollowUp)> {
        let mut at = self.get(sequence).map_or(NIL, |order| order.follow_ups);
        std::iter::from_fn(move || {
            let (slot, refund) = (at, self.follow_ups.get(at)?);
            at = refund.next;
            Some((slot, refund))
        })
    }

    /// Puts a follow-up in front of the order's list.
    pub(crate) fn add_follow_up(&mut self, mut refund: FollowUp) -> u32 {
        let sequence = refund.sequence;
        refund.next = self[sequence].follow_ups;
        let kind = refund.kind;
        let slot = self.follow_ups.insert(refund);
        let order = &mut self[sequence];
        order.follow_ups = slot;
        order.follow_up_count += u8::from(kind.takes_next_ordinal());
        slot
    }

    /// The order's [abandoned](Attempt::is_abandoned) attempts.
    #[inline]
    pub(crate) fn abandoned(&self, sequence: u64) -> impl Iterator<Item = &Attempt> {
        let order = &self[sequence];
        let earlier =
            std::iter::successors(self.earlier.get(order.earlier), |it| self.earlier.get(it.next));
        let all = earlier.map(|it| &it.attempt).chain([&order.attempt]);
        all.filter(|it| it.is_abandoned())
    }

    /// Recomputes the payment's busy bit from the order and its refunds.
    pub(crate) fn update_busy(&mut self, sequence: u64) {
        let order = &self[sequence];
        let busy = !order.state.is_final()
            || self.abandoned(sequence).next().is_some()
            || (order.follow_ups != NIL
                && self
                    .follow_ups_of(sequence)
                    .any(|(_, refund)| refund.is_open() && !refund.proposed));
        self.busy.put(sequence, busy);
    }

    /// The ID under which a follow-up is sent to its provider.
    pub(crate) fn refund_id(&self, refund: &FollowUp) -> ChannelNo {
        let digest = &self.provider_digest(refund.sequence, refund.attempt);
        let by_ordinal = || refund.kind.provider_id(digest, refund.ordinal);
        self.hashed_id(refund.sequence, refund.kind, &refund.out_refund_no)
            .unwrap_or_else(by_ordinal)
    }

    /// A follow-up's ID at the provider, if it derives from the merchant's ID. Such follow-ups
    /// belong to the newest attempt, which has succeeded.
    pub(crate) fn hashed_id(
        &self,
        sequence: u64,
        kind: FollowUpKind,
        no: &OutRefundNo,
    ) -> Option<ChannelNo> {
        let attempt = &self[sequence].attempt;
        let digest = &self.provider_digest(sequence, attempt.ordinal);
        match kind {
            FollowUpKind::External(_) if kind.is_foreign() => None,
            FollowUpKind::Merchant | FollowUpKind::External(_) => {
                attempt.hashed_refunds.then(|| hashed_refund_number(digest, no))
            }
            FollowUpKind::Share => Some(share_number(digest, no)),
            FollowUpKind::Finish => Some(finish_number(digest, no)),
            FollowUpKind::Reversal | FollowUpKind::Orphan | FollowUpKind::Capture => None,
        }
    }
}

impl std::ops::Index<u64> for Orders {
    type Output = Order;
    #[inline]
    fn index(&self, sequence: u64) -> &Order {
        match sequence >= self.floor {
            true => &self.slots[sequence],
            false => self.older(sequence).expect("the payment is in memory"),
        }
    }
}

impl std::ops::IndexMut<u64> for Orders {
    #[inline]
    fn index_mut(&mut self, sequence: u64) -> &mut Order {
        match self.get_mut(sequence) {
            Some(order) => order,
            None => panic!("payment {sequence} is not in memory"),
        }
    }
}
