//! Requests that wait for an outcome: bounded per payment, each with a deadline.
//!
//! A waiter's *owner* is the payment or refund that it waits for. A *watch* is a long-polling
//! query.

use crate::Engine;
use crate::collections::{Fifo, Heap, NIL, Slab};
use crate::input::{Now, Waiter};
use crate::output::{Outputs, Reply, ReplyBody};
use crate::state::State;
use protocol::code::Code;
use protocol::message::kind;

/// The payment or refund whose outcome a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// A payment, by its sequence.
    Order(u64),
    /// A follow-up, by its slab index.
    FollowUp(u32),
}

#[derive(Clone, Copy)]
pub(crate) struct Wait {
    pub(crate) waiter: Waiter,
    /// Whether the request is a retry of an earlier one.
    pub(crate) replayed: bool,
    /// Whether to respond as soon as the awaited record is durable.
    pub(crate) overdue: bool,
    owner: Owner,
    /// The index of the owner's next waiter.
    next: u32,
}

impl Wait {
    pub(crate) fn is_cancel(&self) -> bool {
        matches!(self.waiter.kind, kind::CLOSE | kind::REVERSE)
    }
}

#[derive(Default)]
pub(crate) struct Waiters {
    waits: Slab<Wait>,
    /// Deadlines of the waits that last the full `sync_wait_us`.
    deadlines: Fifo<(u32, u32)>,
    /// Deadlines of shorter waits, and of long polls.
    other_deadlines: Heap<(u32, u32)>,
}

impl Waiters {
    pub(crate) fn count(&self) -> u32 {
        self.waits.used()
    }

    pub(crate) fn next_due(&self) -> Option<u64> {
        let ends = self.deadlines.first().map(|(due, _)| due);
        ends.into_iter().chain(self.other_deadlines.first().map(|(due, _)| due)).min()
    }

    /// Removes every waiter, and passes it to `each`.
    pub(crate) fn drain_all(&mut self, mut each: impl FnMut(Waiter)) {
        let all: Vec<u32> = self.waits.indexes().collect();
        for index in all {
            if let Some(wait) = self.waits.remove(index) {
                each(wait.waiter);
            }
        }
        self.deadlines.clear();
        self.other_deadlines.clear();
    }

    /// Removes ended waits from the head of the queue, so that it starts at the oldest live one.
    pub(crate) fn trim(&mut self) {
        while let Some((_, (index, generation))) = self.deadlines.first()
            && self.waits.live(index, generation).is_none()
        {
            self.deadlines.pop();
        }
    }

    /// Removes `index` from its owner's list without responding.
    fn unlink(&mut self, index: u32, state: &mut State) {
        let Some(gone) = self.waits.remove(index) else { return };
        let Some((head, count)) = head_of(state, gone.owner) else { return };
        *count = count.saturating_sub(1);
        if *head == index {
            *head = gone.next;
            return;
        }
        let mut at = *head;
        while let Some(wait) = self.waits.get_mut(at) {
            if wait.next == index {
                wait.next = gone.next;
                return;
            }
            at = wait.next;
        }
    }
}

fn head_of(state: &mut State, owner: Owner) -> Option<(&mut u32, &mut u8)> {
    match owner {
        Owner::Order(sequence) => {
            state.find_live_mut(sequence).map(|(it, _)| (&mut it.waiters, &mut it.waiter_count))
        }
        Owner::FollowUp(slot) => {
            state.follow_up_live_mut(slot).map(|it| (&mut it.waiters, &mut it.waiter_count))
        }
    }
}

impl Engine {
    /// Whether the owner can take one more waiter.
    pub(super) fn may_wait(&mut self, owner: Owner) -> bool {
        let max = self.config.waiters_per_order_max;
        head_of(&mut self.state, owner).is_some_and(|(_, count)| *count < max)
    }

    /// Whether the owner can take one more long poll. Half the slots are kept for other requests.
    pub(super) fn may_watch(&mut self, owner: Owner) -> bool {
        let max = self.config.waiters_per_order_max / 2;
        head_of(&mut self.state, owner).is_some_and(|(_, count)| *count < max)
    }

    /// Makes a request wait. Returns `false` if the owner has its maximum of waiters.
    pub(super) fn attach(
        &mut self,
        owner: Owner,
        waiter: Waiter,
        wait_us: u64,
        replayed: bool,
        now: Now,
    ) -> bool {
        let Some(entry) = self.link_waiter(owner, waiter, replayed) else { return false };
        let bound = self.config.sync_wait_us;
        if wait_us == 0 || wait_us >= bound {
            self.leader.waiters.deadlines.push(now.mono_us + bound, entry);
        } else {
            self.leader.waiters.other_deadlines.push(now.mono_us + wait_us, entry);
        }
        true
    }

    /// As [`Self::attach`], without the engine's bound on the wait.
    pub(super) fn attach_until(&mut self, owner: Owner, waiter: Waiter, due_us: u64) -> bool {
        let Some(entry) = self.link_waiter(owner, waiter, false) else { return false };
        let Waiters { waits, other_deadlines: other_ends, .. } = &mut self.leader.waiters;
        // Waits that end early leave their deadlines behind.
        if other_ends.len() > 2 * waits.used() as usize {
            other_ends.retain(|_, (index, generation)| waits.live(index, generation).is_some());
        }
        other_ends.push(due_us, entry);
        true
    }

    /// Adds a waiter to its owner's list, and returns its index and generation.
    #[inline]
    fn link_waiter(&mut self, owner: Owner, waiter: Waiter, replayed: bool) -> Option<(u32, u32)> {
        let (head, count) = head_of(&mut self.state, owner)?;
        if *count >= self.config.waiters_per_order_max {
            return None;
        }
        *count += 1;
        let waits = &mut self.leader.waiters.waits;
        *head = waits.insert(Wait { waiter, replayed, overdue: false, owner, next: *head });
        Some((*head, waits.generation(*head)))
    }

    pub(super) fn end_oldest_watch(&mut self, owner: Owner, out: &mut Outputs) {
        let mut at = head_of(&mut self.state, owner).map_or(NIL, |(head, _)| *head);
        let mut oldest = NIL;
        while let Some(wait) = self.leader.waiters.waits.get(at) {
            if kind::is_query(wait.waiter.kind) {
                oldest = at;
            }
            at = wait.next;
        }
        self.end_watch(oldest, out);
    }

    pub(crate) fn end_watches(&mut self, out: &mut Outputs) {
        let all: Vec<u32> = self.leader.waiters.waits.indexes().collect();
        for index in all {
            self.end_watch(index, out);
        }
    }

    /// If this waiter is a query, it gets the current state as soon as that is durable.
    fn end_watch(&mut self, index: u32, out: &mut Outputs) {
        let wait = self.leader.waiters.waits.get(index).copied();
        let Some(wait) = wait.filter(|it| kind::is_query(it.waiter.kind)) else { return };
        if !self.is_durable(wait.owner) {
            return self.set_overdue(index, wait.owner);
        }
        self.leader.waiters.unlink(index, &mut self.state);
        out.replies.push(Reply { waiter: wait.waiter, body: self.current_reply(&wait) });
    }

    /// Prefetches a payment's first waiter.
    #[inline]
    pub(crate) fn prefetch_waiter(&self, sequence: u64) {
        if let Some(order) = self.state.orders.get(sequence) {
            self.leader.waiters.waits.prefetch(order.live.waiters);
        }
    }

    /// Lets a request wait only until its owner is durable. An earlier response could report a
    /// payment that a crash then loses, and its transaction ID would go to another payment. Returns
    /// `false` if the owner has its maximum of waiters.
    pub(super) fn wait_for_commit(
        &mut self,
        owner: Owner,
        waiter: Waiter,
        replayed: bool,
        now: Now,
    ) -> bool {
        if !self.attach(owner, waiter, 0, replayed, now) {
            return false;
        }
        if let Some((head, _)) = head_of(&mut self.state, owner) {
            let newest = *head;
            self.set_overdue(newest, owner);
        }
        true
    }

    fn set_overdue(&mut self, index: u32, owner: Owner) {
        if let Some(wait) = self.leader.waiters.waits.get_mut(index) {
            wait.overdue = true;
        }
        if let Owner::Order(sequence) = owner
            && let Some((live, _)) = self.state.find_live_mut(sequence)
        {
            live.reply_overdue = true;
        }
    }

    /// Whether the record that made an owner is committed.
    pub(crate) fn is_durable(&self, owner: Owner) -> bool {
        let orders = &self.state.orders;
        match owner {
            Owner::Order(sequence) => orders.committed(sequence).is_some(),
            Owner::FollowUp(slot) => orders.follow_ups.get(slot).is_none_or(|r| !r.proposed),
        }
    }

    /// Responds to the requests that waited only for the owner to become durable.
    pub(crate) fn reply_overdue(&mut self, owner: Owner, out: &mut Outputs) {
        let cancel_uncommitted = match owner {
            Owner::Order(sequence) => !self.cancel_is_durable(sequence),
            Owner::FollowUp(_) => false,
        };
        let mut list = self.take_waiters(owner);
        while let Some(wait) = self
            .next_waiter(&mut list, |wait| !wait.overdue || cancel_uncommitted && wait.is_cancel())
        {
            let body = self.current_reply(&wait);
            out.replies.push(Reply { waiter: wait.waiter, body });
        }
    }

    pub(super) fn current_reply(&self, wait: &Wait) -> ReplyBody {
        match wait.owner {
            Owner::Order(sequence) => self.order_body(sequence, Code::Ok, wait.replayed),
            Owner::FollowUp(slot) => self.follow_up_body(slot, wait.waiter.kind, wait.replayed),
        }
    }

    /// The reply about a refund or profit share. A reverse or capture gets the payment's state.
    pub(super) fn follow_up_body(&self, slot: u32, request: u8, replayed: bool) -> ReplyBody {
        match self.state.orders.follow_ups.get(slot) {
            Some(it) if request == kind::REVERSE => {
                self.order_body(it.sequence, self.reverse_code(it.sequence), replayed)
            }
            Some(it) if request == kind::CAPTURE => {
                self.order_body(it.sequence, Code::Ok, replayed)
            }
            _ => self.refund_body(slot, Code::Ok, replayed),
        }
    }

    pub(super) fn take_waiter(&mut self, owner: Owner) -> Option<Wait> {
        let (head, count) = head_of(&mut self.state, owner)?;
        let wait = self.leader.waiters.waits.remove(*head)?;
        *head = wait.next;
        *count -= 1;
        Some(wait)
    }

    /// Detaches an owner's list of waiters, and returns its head.
    pub(super) fn take_waiters(&mut self, owner: Owner) -> u32 {
        head_of(&mut self.state, owner).map_or(NIL, |(head, count)| {
            *count = 0;
            std::mem::replace(head, NIL)
        })
    }

    /// Pops the next waiter of a list from [`Engine::take_waiters`]. Those that match `keep` are
    /// skipped and attached to their owner again.
    pub(super) fn next_waiter(
        &mut self,
        list: &mut u32,
        keep: impl Fn(&Wait) -> bool,
    ) -> Option<Wait> {
        loop {
            let index = *list;
            let wait = *self.leader.waiters.waits.get(index)?;
            *list = wait.next;
            if !keep(&wait) {
                self.leader.waiters.waits.remove(index);
                return Some(wait);
            }
            let (head, count) = head_of(&mut self.state, wait.owner)?;
            *count += 1;
            let rest = std::mem::replace(head, index);
            if let Some(wait) = self.leader.waiters.waits.get_mut(index) {
                wait.next = rest;
            }
        }
    }

    /// Whether an owner has a waiter of one of these request kinds.
    pub(super) fn has_waiter(&self, mut head: u32, kinds: &[u8]) -> bool {
        while let Some(wait) = self.leader.waiters.waits.get(head) {
            if kinds.contains(&wait.waiter.kind) {
                return true;
            }
            head = wait.next;
        }
        false
    }

    /// Handles expired waits: responds with the current state, once that is durable.
    pub(super) fn expire_waits(&mut self, now: Now, out: &mut Outputs) {
        loop {
            let waiters = &mut self.leader.waiters;
            let Some((index, generation)) = waiters
                .deadlines
                .pop_due(now.mono_us)
                .or_else(|| waiters.other_deadlines.pop_due(now.mono_us))
            else {
                return;
            };
            let Some(wait) = waiters.waits.live(index, generation).copied() else { continue };
            let cancel_uncommitted = match wait.owner {
                Owner::Order(sequence) => wait.is_cancel() && !self.cancel_is_durable(sequence),
                Owner::FollowUp(_) => false,
            };
            if cancel_uncommitted || !self.is_durable(wait.owner) {
                self.set_overdue(index, wait.owner);
                continue;
            }
            self.leader.waiters.unlink(index, &mut self.state);
            let body = self.current_reply(&wait);
            out.replies.push(Reply { waiter: wait.waiter, body });
        }
    }

    /// Drops the subscriptions and waiters of a gateway connection that has ended.
    pub(crate) fn connection_closed(&mut self, connection: u64) {
        self.unsubscribe_all(connection);
        let waits = &self.leader.waiters.waits;
        let gone: Vec<u32> = waits
            .indexes()
            .filter(|&i| waits.get(i).is_some_and(|w| w.waiter.connection == connection))
            .collect();
        for index in gone {
            self.leader.waiters.unlink(index, &mut self.state);
        }
    }
}
