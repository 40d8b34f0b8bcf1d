//! Queries that watch: they wait for an open payment or refund, as a repeated request does.
//!
//! Such a query takes nothing from the merchant's rate. It reads no disk and asks no channel, and
//! the room for waiters bounds how many there are. One that cannot wait is an ordinary query.
//! Tested in `tests/rules/watches.rs`.

use super::Engine;
use super::input::{Now, OrderInput, Origin, QueryRefundInput};
use super::waiter::Owner;
use protocol::code::RefundState;
use protocol::message::OrderRef;

impl Engine {
    /// Whether the query waits now.
    pub(super) fn watch_order(&mut self, query: &OrderInput, now: Now) -> bool {
        let found = self.watchable(&query.origin, (&query.order, &query.digest), now);
        let open = found.filter(|sequence| {
            !self.orders[*sequence].state.is_final() && !self.awaits_capture(*sequence, now.wall_us)
        });
        open.is_some_and(|sequence| self.attach_watch(Owner::Order(sequence), &query.origin, now))
    }

    /// Whether the query waits now.
    pub(super) fn watch_refund(&mut self, query: &QueryRefundInput, now: Now) -> bool {
        let found = self.watchable(&query.origin, (&query.order, &query.digest), now);
        let place = found.and_then(|sequence| self.find_queried(sequence, query));
        let open = place.filter(|place| {
            let state = self.orders.refunds.get(*place).map(|refund| refund.state);
            matches!(state, Some(RefundState::Processing | RefundState::Manual))
        });
        open.is_some_and(|place| self.attach_watch(Owner::Refund(place), &query.origin, now))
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

    fn attach_watch(&mut self, owner: Owner, origin: &Origin, now: Now) -> bool {
        self.may_watch(owner) && self.attach(owner, origin.waiter, origin.wait_us, false, now)
    }
}
