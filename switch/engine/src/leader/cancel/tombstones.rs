//! Tombstones: order IDs cancelled before their payment arrived (docs/internals/state-machine.md,
//! C10).
//!
//! A till that gives up waiting may cancel while its pay request is still in transit: another site
//! holds it for a leader, or a gateway resends it. So the order ID is blocked until no copy of that
//! request can be accepted any more, and a copy gets the response CLOSED. A tombstone is not a
//! payment: it has no transaction ID and no event, and it has its own kind of record.

use crate::input::{Now, OrderInput, PayInput, Waiter};
use crate::leader::{CANNOT_WAIT, Rejected};
use crate::output::{Fields, Outputs, Reply};
use crate::record::{Record, TombstonePut};
use crate::state::tombstones::{Digest, Tombstone, Tombstones, merge_signed_ms};
use crate::{Engine, LINK_LIFE_MAX_MS, Mutation};
use protocol::code::{Code, OrderState, Reason};
use protocol::id::{OutTradeNo, ShortText};
use protocol::message::{OrderRef, OrderReply};
use protocol::money::{Amount, Currency};

/// The maximum number of tombstones per shard, at about 100 bytes each.
const PER_SHARD_MAX: usize = 65_536;
/// The maximum number of tombstones per merchant, so that others always have space.
const PER_MERCHANT_MAX: u32 = 16_384;
/// The lowest rate limit on tombstones. A merchant whose limits are 0 may still have a pay request
/// in transit, and must be able to cancel it.
const PER_MINUTE_MIN: u32 = 60;

/// Which pay request an earlier cancel of the same order ID was meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CancelBefore {
    /// There was no cancel.
    None,
    /// The cancel was for this pay request, or one that cannot be distinguished from it.
    OfThis,
    /// The cancel was for an earlier pay request, which never arrived.
    OfEarlier,
}

/// Whether a cancel applies to a pay, by their signing times (0: unsigned). The pay counts as the
/// later one only if both are signed.
fn cancel_applies(cancel_ms: u64, pay_ms: u64) -> bool {
    cancel_ms == 0 || pay_ms == 0 || pay_ms <= cancel_ms
}

/// The proposed, uncommitted cancels of one order ID.
pub(crate) struct ProposedTombstone {
    pub(crate) out_trade_no: OutTradeNo,
    /// The newest cancel's signing time, or 0 if the tombstone blocks every pay request.
    pub(crate) signed_ms: u64,
    until_ms: u64,
    /// The number of records that are not applied yet.
    records: u32,
    callers: Vec<Caller>,
}

/// A request that awaits the response that its order ID is closed.
#[derive(Clone, Copy)]
pub(crate) struct Caller {
    waiter: Waiter,
    replayed: bool,
    /// A pay's amount and currency, which its response repeats.
    money: Option<(Amount, Currency)>,
}

impl Caller {
    pub(crate) fn of_pay(pay: &PayInput<'_>) -> Self {
        let money = Some((pay.amount, pay.currency));
        Self { waiter: pay.origin.waiter, replayed: true, money }
    }

    pub(crate) fn of_query(query: &OrderInput) -> Self {
        Self { waiter: query.origin.waiter, replayed: false, money: None }
    }

    fn of_cancel(cancel: &OrderInput, replayed: bool) -> Self {
        Self { waiter: cancel.origin.waiter, replayed, money: None }
    }

    /// Builds the same response as for a cancelled payment, but without a transaction ID.
    fn reply(self, out_trade_no: &OutTradeNo, tombstone: &Tombstone) -> Reply {
        let fields = Fields::Order(OrderReply {
            code: Code::Ok,
            retry_after_ms: 0,
            replayed: self.replayed,
            state: OrderState::Closed,
            reason: Reason::Cancelled,
            transaction_id: None,
            amount: self.money.map_or(0, |(amount, _)| amount.minor()),
            currency: self.money.map(|(_, currency)| currency),
            refunded: 0,
            refunding: 0,
            channel: 0,
            finished_at_ms: tombstone.since_ms,
            leader_hint: 0,
            out_trade_no: (*out_trade_no).into(),
            channel_ref: ShortText::EMPTY,
        });
        Reply { waiter: self.waiter, body: fields.into() }
    }
}

impl Tombstones {
    /// Checks that one more tombstone fits. Proposals are not counted: the excess is bounded by
    /// what the merchants' rates admit while a log block is written.
    fn check_space(&self, merchant: u32, now: Now) -> Result<(), Rejected> {
        let own = self.counts.get(&merchant).copied().unwrap_or(0);
        let full = self.by_digest.len() >= PER_SHARD_MAX || own >= PER_MERCHANT_MAX;
        let Some((first_ms, _)) = self.by_expiry.first().filter(|_| full) else { return Ok(()) };
        // With 0 milliseconds left, applying the new record itself drops the oldest entry.
        match first_ms.saturating_sub(now.wall_us / 1000) {
            0 => Ok(()),
            left_ms => Err(Rejected(Code::RateLimited, left_ms.try_into().unwrap_or(u32::MAX))),
        }
    }

    /// Checks that a payment link's order ID may be blocked until `until_ms`. Such tombstones last
    /// for hours, so they must leave half of the capacity to others.
    fn check_link_space(
        &self,
        merchant: u32,
        digest: &Digest,
        until_ms: u64,
        now: Now,
    ) -> Result<(), Code> {
        let expired = self.by_expiry.iter().take_while(|(end_ms, _)| *end_ms <= now.wall_us / 1000);
        let own_expired = expired.clone().filter(|(_, it)| self.by_digest[it].merchant == merchant);
        let own = self.counts.get(&merchant).copied().unwrap_or(0);
        let has_space = self.by_digest.len() - expired.count() < PER_SHARD_MAX / 2
            && own - (own_expired.count() as u32) < PER_MERCHANT_MAX / 2;
        let is_retry = self.by_digest.get(digest).is_some_and(|known| known.until_ms >= until_ms);
        if has_space || is_retry { Ok(()) } else { Err(Code::RateLimited) }
    }
}

impl Engine {
    /// Returns `found`, but rejects an order ID with a tombstone with `closed`, like a closed
    /// payment. "Not found" would invite the caller to send the pay request again.
    pub(crate) fn or_closed(
        &self,
        found: Result<u64, Rejected>,
        digest: &Digest,
        closed: Code,
        now: Now,
    ) -> Result<u64, Rejected> {
        found.map_err(|it| self.state.tombstones.find(digest, now).map_or(it, |_| closed.into()))
    }

    /// The signing time of the newest cancel of an order ID, committed or proposed.
    fn cancel_signed_ms(&self, digest: &Digest, now: Now) -> Option<u64> {
        let known = self.state.tombstones.find(digest, now).map(|it| it.signed_ms);
        let proposed = self.leader.tombstones.get(digest).map(|proposed| proposed.signed_ms);
        match (known, proposed) {
            (Some(known), Some(proposed)) => Some(merge_signed_ms(known, proposed)),
            (known, proposed) => known.or(proposed),
        }
    }

    /// Whether a cancel came before this pay, whose order ID has no payment.
    #[inline]
    pub(crate) fn cancel_before(&self, pay: &PayInput<'_>, now: Now) -> CancelBefore {
        match self.cancel_signed_ms(&pay.digest, now) {
            None => CancelBefore::None,
            Some(cancel_ms)
                if cancel_applies(cancel_ms, pay.signed_ms)
                    && !self.mutated(Mutation::CopyIsNew) =>
            {
                CancelBefore::OfThis
            }
            Some(_) => CancelBefore::OfEarlier,
        }
    }

    /// Whether earlier cancels already have this one's full effect. It then needs no record, so an
    /// attacker who replays a signed cancel cannot use up the merchant's rate limit, even by
    /// changing the unsigned flag `blocks_order`.
    fn is_redundant(&self, cancel: &OrderInput, now: Now) -> bool {
        // An unsigned cancel may be a newer one, meant for a newer pay.
        match self.cancel_signed_ms(&cancel.digest, now).filter(|_| cancel.signed_ms != 0) {
            None => false,
            Some(0) => {
                let known = self.state.tombstones.find(&cancel.digest, now).map(|it| it.until_ms);
                let proposed = self.leader.tombstones.get(&cancel.digest).map(|it| it.until_ms);
                let link_ms = cancel.origin.checkout.map_or(0, |link| link.time_ms);
                known.max(proposed) >= Some(self.signed_block_end_ms(cancel).max(link_ms))
            }
            Some(known_ms) => !cancel.blocks_order && cancel.signed_ms <= known_ms,
        }
    }

    /// Returns when the tombstone ends by its signer's clock, which a replay cannot change.
    fn signed_block_end_ms(&self, cancel: &OrderInput) -> u64 {
        cancel.signed_ms.saturating_add(self.config.tombstone_us / 1000)
    }

    /// Cancels an order ID that has no payment, and responds CLOSED once that is durable.
    pub(super) fn block_order_id(
        &mut self,
        merchant: u32,
        cancel: &OrderInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let OrderRef::OutTradeNo(out_trade_no) = cancel.order else {
            return Err(Code::OrderNotFound.into());
        };
        if !self.state.level.has_tombstones() {
            return Err(Code::OrderNotFound.into());
        }
        let digest = cancel.digest;
        // `blocks_order` is logged like an unsigned cancel, which every version enforces.
        let signed_ms = if cancel.blocks_order { 0 } else { cancel.signed_ms };
        let known_ms = self.cancel_signed_ms(&digest, now);
        if self.is_redundant(cancel, now) {
            let caller = Caller::of_cancel(cancel, true);
            return self.reply_already_closed(&digest, &out_trade_no, caller, now, out);
        }
        let waiting =
            self.leader.tombstones.get(&digest).map_or(0, |proposed| proposed.callers.len());
        if waiting >= usize::from(self.config.waiters_per_order_max) {
            return Err(CANNOT_WAIT);
        }
        if known_ms.is_none() {
            self.state.tombstones.check_space(merchant, now)?;
        }
        let mut until_ms = (now.wall_us + self.config.tombstone_us) / 1000;
        if cancel.blocks_order || known_ms == Some(0) {
            until_ms = until_ms.max(self.signed_block_end_ms(cancel));
        }
        if let Some(link) = cancel.origin.checkout.filter(|link| link.time_ms > until_ms) {
            until_ms = link.time_ms.min(until_ms + LINK_LIFE_MAX_MS);
            self.state.tombstones.check_link_space(merchant, &digest, until_ms, now)?;
        }
        if let Some(end_ms) = self.lost_offers_end_ms(merchant).filter(|end_ms| *end_ms > until_ms)
            && self.state.tombstones.check_link_space(merchant, &digest, end_ms, now).is_ok()
        {
            until_ms = end_ms;
        }
        self.take_tombstone_rate(merchant, now)?;
        let record =
            TombstonePut { mch_id: cancel.origin.mch_id, out_trade_no, signed_ms, until_ms };
        self.propose(now, &Record::Tombstone(record), out);
        let new = ProposedTombstone {
            out_trade_no,
            signed_ms,
            until_ms,
            records: 0,
            callers: Vec::new(),
        };
        let proposed = self.leader.tombstones.entry(digest).or_insert(new);
        proposed.signed_ms = merge_signed_ms(proposed.signed_ms, signed_ms);
        proposed.until_ms = proposed.until_ms.max(until_ms);
        proposed.records += 1;
        proposed.callers.push(Caller::of_cancel(cancel, false));
        Ok(())
    }

    /// Applies the rate limit on tombstones, which is separate so that refunds cannot use it up. It
    /// is at least the payment rate, because each payment may be overtaken by its cancel.
    fn take_tombstone_rate(&mut self, merchant: u32, now: Now) -> Result<(), Rejected> {
        let limits = self.state.merchants.at(merchant).merchant.limits_at(now.wall_us / 1000);
        let (per_minute, name) = (limits.pay_per_minute.max(PER_MINUTE_MIN), "pay_per_minute")
            .max((limits.refund_per_minute, "refund_per_minute"));
        let rate = self.leader.tombstone_rates.entry(merchant).or_default();
        if let Err(retry) = rate.check(now.wall_us, per_minute, limits.burst) {
            return Err(self.rate_limited(merchant, name, retry, now));
        }
        rate.take(now.wall_us, per_minute, limits.burst);
        Ok(())
    }

    /// Responds that an order ID is closed, once any proposed records about it are applied.
    pub(crate) fn reply_already_closed(
        &mut self,
        digest: &Digest,
        out_trade_no: &OutTradeNo,
        caller: Caller,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        if let Some(proposed) = self.leader.tombstones.get_mut(digest) {
            if proposed.callers.len() >= usize::from(self.config.waiters_per_order_max) {
                return Err(CANNOT_WAIT);
            }
            proposed.callers.push(caller);
            return Ok(());
        }
        let tombstone = self.state.tombstones.find(digest, now).ok_or(Code::OrderNotFound)?;
        out.replies.push(caller.reply(out_trade_no, tombstone));
        Ok(())
    }

    /// Responds to the requests that wait on a tombstone, once its last record is applied.
    pub(crate) fn after_tombstone(&mut self, digest: &Digest, out: &mut Outputs) {
        let Some(proposed) = self.leader.tombstones.get_mut(digest) else { return };
        proposed.records -= 1;
        if proposed.records > 0 {
            return;
        }
        let proposed = self.leader.tombstones.remove(digest);
        let tombstone = self.state.tombstones.by_digest.get(digest);
        let (Some(proposed), Some(tombstone)) = (proposed, tombstone) else { return };
        let replies =
            proposed.callers.iter().map(|caller| caller.reply(&proposed.out_trade_no, tombstone));
        out.replies.extend(replies);
    }

    /// Drops the proposals on step-down, and rejects their requests with `NotLeader`.
    pub(crate) fn drop_proposed_tombstones(&mut self, out: &mut Outputs) {
        for (_, proposed) in std::mem::take(&mut self.leader.tombstones) {
            let reject = |caller: &Caller| Reply::rejection(caller.waiter, Code::NotLeader, 0);
            out.replies.extend(proposed.callers.iter().map(reject));
        }
    }
}
