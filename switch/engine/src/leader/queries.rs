//! Merchants' queries. Those that watch wait for an open payment or refund, as a retry does.
//!
//! Such a query takes nothing from the merchant's rate. It reads no disk and asks no channel, and
//! the room for waiters bounds how many there are. One that cannot wait is an ordinary query.
//! Tested in `tests/rules/requests/watches.rs`.

use super::{Owner, Refused, TOO_MANY_ASK};
use crate::Engine;
use crate::input::{Now, OrderInput, Origin, QueryRefundInput};
use crate::leader::cancel::tombstones::Asker;
use crate::output::{Outputs, Reply};
use protocol::code::{Code, RefundState};
use protocol::message::{LongPoll, OrderRef};

impl Engine {
    /// Whether the query waits now.
    fn watch_order(&mut self, query: &OrderInput, now: Now, out: &mut Outputs) -> bool {
        let found = self.watchable(&query.origin, (&query.order, &query.digest), now);
        let open = found.filter(|sequence| {
            !self.state.orders[*sequence].state.is_final()
                && !self.awaits_capture(*sequence, now.wall_us)
        });
        open.is_some_and(|sequence| {
            self.keep_polling(sequence, now);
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
            let state = self.state.orders.refunds.get(*place).map(|refund| refund.state);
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
        self.state.merchants.at(merchant).merchant.limits_at(now.wall_us / 1000).query_per_minute
            > 0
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
            Owner::Refund(place) => self.state.orders.refunds.get(place).map(|it| it.state.wire()),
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
            let reply = self.profile(query, (checkout, currency), now);
            let reply = reply.map(|reply| self.with_link(reply, query));
            return out.replies.push(reply.unwrap_or_else(|refused| refused.reply(waiter)));
        }
        let found = self
            .take_query_rate(&query.origin, query.prepaid, now)
            .and_then(|merchant| self.find_order(merchant, &query.order, &query.digest))
            .and_then(|sequence| self.require_try(&query.origin, sequence));
        if let (Err(Refused(Code::OrderNotFound, _)), OrderRef::OutTradeNo(no)) =
            (found, &query.order)
        {
            let told = self.tell_shut((&query.digest, no), Asker::of_query(query), now, out);
            return told.unwrap_or_else(|refused| out.replies.push(refused.reply(waiter)));
        }
        match found {
            Ok(sequence) => {
                self.keep_polling(sequence, now);
                if query.refresh {
                    self.ask_soon(sequence, now, out);
                }
                let owner = Owner::Order(sequence);
                let reply = if self.is_durable(owner) {
                    Reply { waiter, body: self.order_body(sequence, Code::Ok, false) }
                } else if self.hold(owner, waiter, false, now) {
                    return;
                } else {
                    TOO_MANY_ASK.reply(waiter)
                };
                out.replies.push(reply);
            }
            Err(refused) => out.replies.push(refused.reply(waiter)),
        }
    }

    /// Takes the rate of a query before it waits for the store, so that the merchant's rate limit
    /// also bounds disk reads. Returns `false` if the query was refused.
    pub fn prepay_query(&mut self, origin: &Origin, now: Now, out: &mut Outputs) -> bool {
        let taken = self.take_query_rate(origin, false, now);
        taken.map_err(|refused| out.replies.push(refused.reply(origin.waiter))).is_ok()
    }

    pub(super) fn take_query_rate(
        &mut self,
        origin: &Origin,
        prepaid: bool,
        now: Now,
    ) -> Result<u32, Refused> {
        let merchant = self.merchant_of(origin)?;
        // The HTTP servers limit payers' queries.
        if prepaid || origin.is_payer() {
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
