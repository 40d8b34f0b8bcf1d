//! Queries that watch: they wait for an open payment or refund, as a repeated request does.
//!
//! Such a query takes nothing from the merchant's rate. It reads no disk and asks no channel, and
//! the room for waiters bounds how many there are. One that cannot wait is an ordinary query.
//! Tested in `tests/rules/watches.rs`.

use super::Engine;
use super::input::{Now, OrderInput, Origin, QueryRefundInput};
use super::output::Outputs;
use super::waiter::Owner;
use protocol::code::RefundState;
use protocol::message::{LongPoll, OrderRef};

impl Engine {
    /// Whether the query waits now.
    pub(super) fn watch_order(&mut self, query: &OrderInput, now: Now, out: &mut Outputs) -> bool {
        let found = self.watchable(&query.origin, (&query.order, &query.digest), now);
        let open = found.filter(|sequence| {
            !self.orders[*sequence].state.is_final() && !self.awaits_capture(*sequence, now.wall_us)
        });
        open.is_some_and(|sequence| {
            self.attach_watch(Owner::Order(sequence), (&query.origin, query.known_state), now, out)
        })
    }

    /// Whether the query waits now.
    pub(super) fn watch_refund(
        &mut self,
        query: &QueryRefundInput,
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        let found = self.watchable(&query.origin, (&query.order, &query.digest), now);
        let place = found.and_then(|sequence| self.find_queried(sequence, query));
        let open = place.filter(|place| {
            let state = self.orders.refunds.get(*place).map(|refund| refund.state);
            matches!(state, Some(RefundState::Processing | RefundState::Manual))
        });
        open.is_some_and(|place| {
            self.attach_watch(Owner::Refund(place), (&query.origin, query.known_state), now, out)
        })
    }

    /// The payment, unless its merchant is forbidden to query.
    fn watchable(
        &self,
        origin: &Origin,
        (order, digest): (&OrderRef, &[u8; 16]),
        now: Now,
    ) -> Option<u64> {
        let merchant = self.merchant_of(origin).ok()?;
        self.find_order(merchant, order, digest).ok().filter(|_| self.may_query(merchant, now))
    }

    pub(super) fn may_query(&self, merchant: u32, now: Now) -> bool {
        self.merchants.at(merchant).merchant.limits_at(now.wall_us / 1000).query_per_minute > 0
    }

    fn attach_watch(
        &mut self,
        owner: Owner,
        (origin, known_state): (&Origin, Option<u8>),
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        if known_state.is_none() {
            return self.may_watch(owner)
                && self.attach(owner, origin.waiter, origin.wait_us, false, now);
        }
        if !self.may_watch(owner) {
            // Nobody tells the engine that a caller has left, and the oldest most likely has.
            self.end_oldest_watch(owner, out);
        }
        let hold_us = match self.reported_state(owner) == known_state {
            true => origin.wait_us.min(u64::from(LongPoll::HOLD_MAX_MS) * 1000),
            false => 0,
        };
        self.may_watch(owner) && self.attach_until(owner, origin.waiter, now.mono_us + hold_us)
    }

    fn reported_state(&self, owner: Owner) -> Option<u8> {
        match owner {
            Owner::Order(sequence) => Some(self.state_and_offer(sequence).0.wire()),
            Owner::Refund(place) => self.orders.refunds.get(place).map(|it| it.state.wire()),
        }
    }
}
