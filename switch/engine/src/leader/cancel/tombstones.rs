//! Order IDs that are cancelled before their payment arrives (docs/internals/state-machine.md, C10).
//!
//! A shop may cancel an order whose pay request is lost or in transit, and a stuck job may repeat
//! that request at any time. So the ID gets a marker (`checkout/links.rs`), which closes it for ever.
//!
//! A *tombstone* closes an ID for a limited time, without occupying it. It stands in for the marker
//! while an offer that a restore has lost may be paid, because that payment needs the ID for its
//! refund. Old logs have tombstones that never get a marker.

use crate::input::{Now, OrderInput, Origin, PayInput, Waiter};
use crate::leader::checkout::links::Requester;
use crate::leader::{CANNOT_WAIT, Rejected};
use crate::output::{Fields, Outputs, Reply};
use crate::record::{Record, TombstonePut};
use crate::state::tombstones::{Digest, Tombstones};
use crate::{Engine, Mutation};
use protocol::channel::order_digest;
use protocol::code::{Code, OrderState, Reason};
use protocol::id::{OutTradeNo, ShortText};
use protocol::message::{OrderRef, OrderReply, kind};
use protocol::money::{Amount, Currency};

/// The maximum number of tombstones per shard, at about 100 bytes each.
const PER_SHARD_MAX: usize = 65_536;
/// The maximum number of tombstones per merchant, so that others always have space.
const PER_MERCHANT_MAX: u32 = 16_384;
/// The lowest rate limit on closing unused IDs. A merchant whose limits are 0 may still have a pay request
/// in transit, and must be able to cancel it.
const PER_MINUTE_MIN: u32 = 60;
/// The longest retry delay when no tombstone fits.
const RETRY_MAX_MS: u64 = 3_600_000;
/// The life of a tombstone that awaits its marker. It is renewed when half is left, so it outlasts
/// two weeks without a leader.
const STAND_IN_MS: u64 = 30 * 24 * 3_600_000;

/// The proposed, uncommitted tombstones of one order ID.
pub(crate) struct ProposedTombstone {
    out_trade_no: OutTradeNo,
    /// The number of records that are not applied yet.
    records: u32,
    callers: Vec<Caller>,
}

/// A request that awaits the response that its order ID is closed.
#[derive(Clone, Copy)]
pub(crate) struct Caller {
    pub(crate) waiter: Waiter,
    replayed: bool,
    /// A pay's amount and currency, which its response repeats.
    money: Option<(Amount, Currency)>,
}

impl Caller {
    pub(crate) fn of_pay(pay: &PayInput<'_>) -> Self {
        let money = Some((pay.amount, pay.currency));
        Self { waiter: pay.origin.waiter, replayed: true, money }
    }

    /// A request that repeats no earlier one.
    pub(crate) fn first(waiter: Waiter) -> Self {
        Self { waiter, replayed: false, money: None }
    }

    /// A request for an ID that is closed already.
    pub(crate) fn later(waiter: Waiter) -> Self {
        Self { replayed: waiter.kind != kind::QUERY, ..Self::first(waiter) }
    }

    /// Builds the same response as for a cancelled payment, but without a transaction ID.
    pub(crate) fn reply(self, out_trade_no: &OutTradeNo, closed_ms: u64) -> Reply {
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
            finished_at_ms: closed_ms,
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
            left_ms => Err(Rejected(Code::RateLimited, left_ms.min(RETRY_MAX_MS) as u32)),
        }
    }

    /// Whether a tombstone awaits its marker, and needs no renewal yet.
    fn is_fresh(&self, digest: &Digest, now: Now) -> bool {
        self.since_restore.contains_key(digest)
            && self.by_digest.get(digest).is_some_and(|it| it.until_ms > renewal_ms(now))
    }
}

/// A tombstone that ends by this time is due for renewal.
fn renewal_ms(now: Now) -> u64 {
    now.wall_us / 1000 + STAND_IN_MS / 2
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

    /// Whether an order ID has a tombstone, committed or proposed.
    #[inline]
    pub(crate) fn has_tombstone(&self, digest: &Digest, now: Now) -> bool {
        (self.state.tombstones.find(digest, now).is_some()
            || self.leader.tombstones.contains_key(digest))
            && !self.mutated(Mutation::CopyIsNew)
    }

    /// Handles a cancel that finds no payment.
    pub(super) fn block_order_id(
        &mut self,
        merchant: u32,
        cancel: &OrderInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let OrderRef::OutTradeNo(id) = cancel.order else {
            return Err(Code::OrderNotFound.into());
        };
        let replayed = self.has_tombstone(&cancel.digest, now);
        let caller = Caller { replayed, ..Caller::first(cancel.origin.waiter) };
        self.close_unused_id(merchant, &cancel.origin, id, caller, now, out)
    }

    /// Closes an order ID that has no payment, and responds CLOSED once that is durable.
    #[cold]
    pub(crate) fn close_unused_id(
        &mut self,
        merchant: u32,
        origin: &Origin,
        id: OutTradeNo,
        caller: Caller,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let (digest, now_ms) = (order_digest(&origin.mch_id, &id), now.wall_us / 1000);
        let space = match self.has_tombstone(&digest, now) {
            true => Ok(()),
            false => self.state.tombstones.check_space(merchant, now),
        };
        let until_ms = if self.mutated(Mutation::CloseExpires) {
            now_ms + 610_000
        } else if self.state.tombstones.is_fresh(&digest, now)
            || self.leader.tombstones.contains_key(&digest)
        {
            return self.reply_already_closed(&digest, &id, caller, now, out);
        } else if self.has_payable_lost_offers(now) && space.is_ok() {
            now_ms + STAND_IN_MS
        } else {
            self.check_marker_space()?;
            self.take_tombstone_rate(merchant, now)?;
            let sequence = self.propose_closed(merchant, origin, id, ShortText::EMPTY, now, out);
            self.report_marker(sequence, Requester::Other(caller), out);
            return Ok(());
        };
        space?;
        self.take_tombstone_rate(merchant, now)?;
        self.propose_tombstone(origin, id, until_ms, now, out);
        self.reply_already_closed(&digest, &id, caller, now, out)
    }

    fn propose_tombstone(
        &mut self,
        &Origin { mch_id, .. }: &Origin,
        out_trade_no: OutTradeNo,
        until_ms: u64,
        now: Now,
        out: &mut Outputs,
    ) {
        // With a signing time, a leader of version 0.9.0 would accept a pay signed later.
        let record = TombstonePut { mch_id, out_trade_no, signed_ms: 0, until_ms };
        self.propose(now, &Record::Tombstone(record), out);
        let new = ProposedTombstone { out_trade_no, records: 0, callers: Vec::new() };
        let digest = order_digest(&mch_id, &out_trade_no);
        self.leader.tombstones.entry(digest).or_insert(new).records += 1;
    }

    /// Gives the tombstones since a restore their markers once no lost charge can turn up, and
    /// renews them until then. They are replicated, so any leader continues this.
    pub(crate) fn sweep_tombstones(&mut self, now: Now, out: &mut Outputs) {
        let (tombstones, is_over) = (&self.state.tombstones, self.is_past_lost_orders(now));
        if !is_over && tombstones.by_expiry.first().is_none_or(|it| it.0 > renewal_ms(now)) {
            return;
        }
        let due = tombstones.since_restore.iter().filter_map(|(digest, id)| {
            let merchant = tombstones.by_digest.get(digest)?.merchant;
            let is_busy = self.leader.tombstones.contains_key(digest)
                || self.state.orders.find(digest, merchant, id).is_some();
            let is_unpaid = is_over
                && !self.is_full()
                && !self.may_adopt(digest)
                && !self.may_adopt_try(merchant, id);
            let is_due = is_unpaid || !tombstones.is_fresh(digest, now);
            (is_due && !is_busy).then_some((merchant, *id, is_unpaid))
        });
        for (merchant, id, is_unpaid) in Vec::from_iter(due.take(self.config.leader_change_batch)) {
            let origin = Origin::of_staff(self.state.merchants.at(merchant).merchant.mch_id);
            if is_unpaid {
                self.propose_closed(merchant, &origin, id, ShortText::EMPTY, now, out);
            } else {
                self.propose_tombstone(&origin, id, now.wall_us / 1000 + STAND_IN_MS, now, out);
            }
        }
    }

    /// Applies the rate limit on closing unused IDs, which refunds cannot use up. It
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
        out.replies.push(caller.reply(out_trade_no, tombstone.since_ms));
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
        let reply = |caller: &Caller| caller.reply(&proposed.out_trade_no, tombstone.since_ms);
        out.replies.extend(proposed.callers.iter().map(reply));
    }

    /// Drops the proposals on step-down, and rejects their requests with `NotLeader`.
    pub(crate) fn drop_proposed_tombstones(&mut self, out: &mut Outputs) {
        for (_, proposed) in std::mem::take(&mut self.leader.tombstones) {
            let reject = |caller: &Caller| Reply::rejection(caller.waiter, Code::NotLeader, 0);
            out.replies.extend(proposed.callers.iter().map(reject));
        }
    }
}
