//! Handles merchants' queries. A watch is a query that waits for a payment or refund to change.
//!
//! A watch does not count towards the merchant's rate limit. It reads no disk and queries no
//! channel, and the limit on waiters bounds the number of watches. A watch that cannot wait is an
//! ordinary query.

use super::{CANNOT_WAIT, Owner, Rejected};
use crate::Engine;
use crate::input::{Now, OrderInput, Origin, QueryRefundInput};
use crate::leader::cancel::tombstones::Caller;
use crate::output::{Outputs, Reply};
use protocol::code::{Code, RefundState};
use protocol::message::{LongPoll, OrderRef};

impl Engine {
    /// Makes the query wait for an open payment. Returns whether it waits.
    fn watch_order(&mut self, query: &OrderInput, now: Now, out: &mut Outputs) -> bool {
        let found = self.watchable(&query.origin, &query.order, &query.digest, now);
        let open = found.filter(|sequence| {
            !self.state.orders[*sequence].state.is_final()
                && !self.awaits_capture(*sequence, now.wall_us)
        });
        open.is_some_and(|sequence| {
            self.keep_polling(sequence, now);
            self.attach_watch(Owner::Order(sequence), &query.origin, query.known_state, now, out)
        })
    }

    /// Makes the query wait for an open refund. Returns whether it waits.
    pub(super) fn watch_follow_up(
        &mut self,
        query: &QueryRefundInput,
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        let found = self.watchable(&query.origin, &query.order, &query.digest, now);
        let slot = found.and_then(|sequence| self.find_queried(sequence, query));
        let open = slot.filter(|slot| {
            let state = self.state.orders.follow_ups.get(*slot).map(|refund| refund.state);
            matches!(state, Some(RefundState::Processing | RefundState::Manual))
        });
        open.is_some_and(|slot| {
            self.attach_watch(Owner::FollowUp(slot), &query.origin, query.known_state, now, out)
        })
    }

    /// Returns the payment's sequence, unless its merchant is forbidden to query.
    fn watchable(
        &self,
        origin: &Origin,
        order: &OrderRef,
        digest: &[u8; 16],
        now: Now,
    ) -> Option<u64> {
        let merchant = self.merchant_of(origin).ok()?;
        self.find_order(merchant, order, digest).ok().filter(|_| self.may_query(merchant, now))
    }

    pub(super) fn may_query(&self, merchant: u32, now: Now) -> bool {
        self.state.merchants.at(merchant).merchant.limits_at(now.wall_us / 1000).query_per_minute
            > 0
    }

    fn attach_watch(
        &mut self,
        owner: Owner,
        origin: &Origin,
        known_state: Option<u8>,
        now: Now,
        out: &mut Outputs,
    ) -> bool {
        if known_state.is_none() {
            return self.may_watch(owner)
                && self.attach(owner, origin.waiter, origin.wait_us, false, now);
        }
        if !self.may_watch(owner) {
            // Make space. The engine does not learn when a caller stops waiting, and the oldest
            // watch's caller most likely has.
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
            Owner::FollowUp(slot) => {
                self.state.orders.follow_ups.get(slot).map(|it| it.state.wire())
            }
        }
    }

    pub(crate) fn query(&mut self, query: &OrderInput, now: Now, out: &mut Outputs) {
        if query.watch && query.origin.checkout.is_none() && self.watch_order(query, now, out) {
            return;
        }
        let waiter = query.origin.waiter;
        if let Some(checkout) = &query.origin.checkout
            && let Some(currency) = checkout.profile
        {
            let reply = self.profile(query, checkout, currency, now);
            let reply = reply.map(|reply| self.with_link(reply, query));
            return out.replies.push(reply.unwrap_or_else(|rejected| rejected.reply(waiter)));
        }
        let found = self
            .take_query_rate(&query.origin, query.rate_counted, now)
            .and_then(|merchant| self.find_order(merchant, &query.order, &query.digest))
            .and_then(|sequence| self.require_try(&query.origin, sequence));
        if let (Err(Rejected(Code::OrderNotFound, _)), OrderRef::OutTradeNo(no)) =
            (found, &query.order)
        {
            let result =
                self.reply_already_closed(&query.digest, no, Caller::first(waiter), now, out);
            return result.unwrap_or_else(|rejected| out.replies.push(rejected.reply(waiter)));
        }
        match found {
            Ok(sequence) => {
                self.keep_polling(sequence, now);
                if query.refresh {
                    self.query_soon(sequence, now, out);
                }
                let owner = Owner::Order(sequence);
                let reply = if self.is_durable(owner) {
                    Reply { waiter, body: self.order_body(sequence, Code::Ok, false) }
                } else if self.wait_for_commit(owner, waiter, false, now) {
                    return;
                } else {
                    CANNOT_WAIT.reply(waiter)
                };
                out.replies.push(reply);
            }
            Err(rejected) => out.replies.push(rejected.reply(waiter)),
        }
    }

    /// Applies the rate limit to a query before it waits for the history, so that the limit also
    /// bounds disk reads. Returns `false` if the query was rejected.
    pub fn admit_query(&mut self, origin: &Origin, now: Now, out: &mut Outputs) -> bool {
        let taken = self.take_query_rate(origin, false, now);
        taken.map_err(|rejected| out.replies.push(rejected.reply(origin.waiter))).is_ok()
    }

    pub(super) fn take_query_rate(
        &mut self,
        origin: &Origin,
        rate_counted: bool,
        now: Now,
    ) -> Result<u32, Rejected> {
        let merchant = self.merchant_of(origin)?;
        // The HTTP API servers limit payers' queries.
        if rate_counted || origin.is_payer() {
            return Ok(merchant);
        }
        let entry = self.state.admission(merchant);
        let limits = entry.merchant.limits_at(now.wall_us / 1000);
        if let Err(retry) = entry.query.check(now.wall_us, limits.query_per_minute, limits.burst) {
            return Err(self.rate_limited(merchant, "query_per_minute", retry, now));
        }
        entry.query.take(now.wall_us, limits.query_per_minute, limits.burst);
        Ok(merchant)
    }
}
