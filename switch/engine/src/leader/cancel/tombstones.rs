//! Numbers that were cancelled before their payment came (docs/internals/state-machine.md, C10).
//!
//! A till that gives up waiting may cancel while its pay is still in transit: another site holds it
//! for a leader, or a gateway resends it. So the number is shut (blocked) until no copy of that pay
//! can be accepted any more, and a copy is answered CLOSED. A shut number is not a payment: it has
//! no transaction id and no event, and it has its own kind of record.
//!
//! Tested in `tests/rules/requests/tombstones.rs`.

use crate::input::{Now, OrderInput, PayInput, Waiter};
use crate::leader::{Refused, TOO_MANY_ASK};
use crate::output::{Fields, Outputs, Reply};
use crate::record::{Record, Shut};
use crate::state::tombstones::{Digest, Tombstone, Tombstones, later};
use crate::{Engine, LINK_LIFE_MAX_MS, Mutation};
use protocol::code::{Code, OrderState, Reason};
use protocol::id::{OutTradeNo, ShortText};
use protocol::message::{OrderRef, OrderReply};
use protocol::money::{Amount, Currency};

/// Most numbers of a shard: some 100 bytes each.
const NUMBERS_MAX: usize = 65_536;
/// Most numbers of one merchant, so that the others always have room.
const OF_MERCHANT_MAX: u32 = 16_384;
/// A payment may be in transit even while its merchant's rates are 0.
const PER_MINUTE_MIN: u32 = 60;

/// The target of a cancel that arrived under a pay's number before the pay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CancelBefore {
    /// There was no cancel.
    None,
    /// This pay, or one that cannot be distinguished from it.
    OfThis,
    /// An earlier pay, which never came.
    OfEarlier,
}

/// Whether a cancel applies to a pay, by their signing times (0: unsigned). The pay counts as the
/// later one only if both are signed.
fn covers(cancel_ms: u64, pay_ms: u64) -> bool {
    cancel_ms == 0 || pay_ms == 0 || pay_ms <= cancel_ms
}

/// Cancels of a number whose records are proposed.
pub(crate) struct ProposedTombstone {
    pub(crate) out_trade_no: OutTradeNo,
    pub(crate) signed_ms: u64,
    until_ms: u64,
    /// Records that are not applied yet.
    records: u32,
    askers: Vec<Asker>,
}

/// A request that is to be told that its number is shut.
#[derive(Clone, Copy)]
pub(crate) struct Asker {
    waiter: Waiter,
    replayed: bool,
    /// A pay's amount and currency, which its answer repeats.
    wanted: Option<(Amount, Currency)>,
}

impl Asker {
    /// A pay that was cancelled before it came.
    pub(crate) fn of_pay(pay: &PayInput<'_>) -> Self {
        let wanted = Some((pay.amount, pay.currency));
        Self { waiter: pay.origin.waiter, replayed: true, wanted }
    }

    /// A query.
    pub(crate) fn of_query(query: &OrderInput) -> Self {
        Self { waiter: query.origin.waiter, replayed: false, wanted: None }
    }

    fn of_cancel(cancel: &OrderInput, replayed: bool) -> Self {
        Self { waiter: cancel.origin.waiter, replayed, wanted: None }
    }

    /// The same answer as for a cancelled payment, but without a transaction id.
    fn reply(self, out_trade_no: &OutTradeNo, number: &Tombstone) -> Reply {
        let fields = Fields::Order(OrderReply {
            code: Code::Ok,
            retry_after_ms: 0,
            replayed: self.replayed,
            state: OrderState::Closed,
            reason: Reason::Cancelled,
            transaction_id: None,
            amount: self.wanted.map_or(0, |(amount, _)| amount.minor()),
            currency: self.wanted.map(|(_, currency)| currency),
            refunded: 0,
            refunding: 0,
            channel: 0,
            finished_at_ms: number.since_ms,
            leader_hint: 0,
            out_trade_no: (*out_trade_no).into(),
            channel_ref: ShortText::EMPTY,
        });
        Reply { waiter: self.waiter, body: fields.into() }
    }
}

impl Tombstones {
    /// Checks that one more number may be shut. Proposals are not counted: the excess is bounded by
    /// what the merchants' rates admit while a block is written.
    fn judge_room(&self, merchant: u32, now: Now) -> Result<(), Refused> {
        let own = self.of_merchant.get(&merchant).copied().unwrap_or(0);
        let full = self.numbers.len() >= NUMBERS_MAX || own >= OF_MERCHANT_MAX;
        let Some((first_ms, _)) = self.ends.first().filter(|_| full) else { return Ok(()) };
        // With 0 milliseconds left, applying the new record itself drops the oldest number.
        match first_ms.saturating_sub(now.wall_us / 1000) {
            0 => Ok(()),
            left_ms => Err(Refused(Code::RateLimited, left_ms.try_into().unwrap_or(u32::MAX))),
        }
    }

    /// Checks that a link's number may be shut until then. These last for hours, so they must leave
    /// half of the room to others.
    fn check_room_for_link(
        &self,
        (merchant, digest): (u32, &Digest),
        until_ms: u64,
        now: Now,
    ) -> Result<(), Code> {
        let expired = self.ends.iter().take_while(|(end_ms, _)| *end_ms <= now.wall_us / 1000);
        let own_expired = expired.clone().filter(|(_, it)| self.numbers[it].merchant == merchant);
        let own = self.of_merchant.get(&merchant).copied().unwrap_or(0);
        let has_room = self.numbers.len() - expired.count() < NUMBERS_MAX / 2
            && own - (own_expired.count() as u32) < OF_MERCHANT_MAX / 2;
        let is_retry = self.numbers.get(digest).is_some_and(|known| known.until_ms >= until_ms);
        if has_room || is_retry { Ok(()) } else { Err(Code::RateLimited) }
    }
}

impl Engine {
    /// The payment that was `found`. A number without one that is shut is refused with `closed`, as
    /// a closed payment would be: "not found" would tell the caller to send the pay again.
    pub(crate) fn or_shut(
        &self,
        found: Result<u64, Refused>,
        digest: &Digest,
        closed: Code,
        now: Now,
    ) -> Result<u64, Refused> {
        found.map_err(|it| self.state.tombstones.find(digest, now).map_or(it, |_| closed.into()))
    }

    /// The signing time of the newest cancel of a number, committed or proposed.
    fn cancel_signed_ms(&self, digest: &Digest, now: Now) -> Option<u64> {
        let known = self.state.tombstones.find(digest, now).map(|number| number.signed_ms);
        let proposed = self.leader.tombstones.get(digest).map(|proposed| proposed.signed_ms);
        match (known, proposed) {
            (Some(known), Some(proposed)) => Some(later(known, proposed)),
            (known, proposed) => known.or(proposed),
        }
    }

    /// Whether a cancel came before this pay, whose number has no payment.
    #[inline]
    pub(crate) fn cancel_before(&self, pay: &PayInput<'_>, now: Now) -> CancelBefore {
        match self.cancel_signed_ms(&pay.digest, now) {
            None => CancelBefore::None,
            Some(cancel_ms)
                if covers(cancel_ms, pay.signed_ms) && !self.mutated(Mutation::CopyIsNew) =>
            {
                CancelBefore::OfThis
            }
            Some(_) => CancelBefore::OfEarlier,
        }
    }

    /// Whether earlier cancels do all that this one asks for. It then needs no record, so replays of
    /// a captured request cannot use up the merchant's rate, with `blocks_order` or without.
    fn is_redundant(&self, cancel: &OrderInput, now: Now) -> bool {
        // An unsigned one may be a newer cancel, meant for a newer pay.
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

    /// The end of a block by its signer's clock, which a replay cannot change.
    fn signed_block_end_ms(&self, cancel: &OrderInput) -> u64 {
        cancel.signed_ms.saturating_add(self.config.shut_us / 1000)
    }

    /// Cancels a number that has no payment. Answers CLOSED once that is durable.
    pub(super) fn shut_number(
        &mut self,
        merchant: u32,
        cancel: &OrderInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Refused> {
        let OrderRef::OutTradeNo(out_trade_no) = cancel.order else {
            return Err(Code::OrderNotFound.into());
        };
        if !self.state.level.shuts_numbers() {
            return Err(Code::OrderNotFound.into());
        }
        let digest = cancel.digest;
        // Logged like an unsigned cancel, which every version enforces.
        let signed_ms = if cancel.blocks_order { 0 } else { cancel.signed_ms };
        let known_ms = self.cancel_signed_ms(&digest, now);
        if self.is_redundant(cancel, now) {
            let asker = Asker::of_cancel(cancel, true);
            return self.tell_shut((&digest, &out_trade_no), asker, now, out);
        }
        let asked = self.leader.tombstones.get(&digest).map_or(0, |proposed| proposed.askers.len());
        if asked >= usize::from(self.config.waiters_per_order_max) {
            return Err(TOO_MANY_ASK);
        }
        if known_ms.is_none() {
            self.state.tombstones.judge_room(merchant, now)?;
        }
        let mut until_ms = (now.wall_us + self.config.shut_us) / 1000;
        if cancel.blocks_order || known_ms == Some(0) {
            until_ms = until_ms.max(self.signed_block_end_ms(cancel));
        }
        if let Some(link) = cancel.origin.checkout.filter(|link| link.time_ms > until_ms) {
            until_ms = link.time_ms.min(until_ms + LINK_LIFE_MAX_MS);
            self.state.tombstones.check_room_for_link((merchant, &digest), until_ms, now)?;
        }
        if let Some(end_ms) = self.lost_offers_end_ms(merchant).filter(|end_ms| *end_ms > until_ms)
            && self.state.tombstones.check_room_for_link((merchant, &digest), end_ms, now).is_ok()
        {
            until_ms = end_ms;
        }
        self.take_tombstone_rate(merchant, now)?;
        let record = Shut { mch_id: cancel.origin.mch_id, out_trade_no, signed_ms, until_ms };
        self.propose(now, &Record::Shut(record), out);
        let new =
            ProposedTombstone { out_trade_no, signed_ms, until_ms, records: 0, askers: Vec::new() };
        let proposed = self.leader.tombstones.entry(digest).or_insert(new);
        proposed.signed_ms = later(proposed.signed_ms, signed_ms);
        proposed.until_ms = proposed.until_ms.max(until_ms);
        proposed.records += 1;
        proposed.askers.push(Asker::of_cancel(cancel, false));
        Ok(())
    }

    /// Unknown IDs have their own allowance, so that refunds cannot use it up. It is at least the
    /// payment rate, because each payment may be overtaken by its cancellation.
    fn take_tombstone_rate(&mut self, merchant: u32, now: Now) -> Result<(), Refused> {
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

    /// Answers that a number is shut, after any proposed records about it are applied.
    pub(crate) fn tell_shut(
        &mut self,
        (digest, out_trade_no): (&Digest, &OutTradeNo),
        asker: Asker,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Refused> {
        if let Some(proposed) = self.leader.tombstones.get_mut(digest) {
            if proposed.askers.len() >= usize::from(self.config.waiters_per_order_max) {
                return Err(TOO_MANY_ASK);
            }
            proposed.askers.push(asker);
            return Ok(());
        }
        let number = self.state.tombstones.find(digest, now).ok_or(Code::OrderNotFound)?;
        out.replies.push(asker.reply(out_trade_no, number));
        Ok(())
    }

    /// Answers the requests that wait on a number, once its last proposed record is applied.
    pub(crate) fn answer_shut(&mut self, digest: &Digest, out: &mut Outputs) {
        let Some(proposed) = self.leader.tombstones.get_mut(digest) else { return };
        proposed.records -= 1;
        if proposed.records > 0 {
            return;
        }
        let proposed = self.leader.tombstones.remove(digest);
        let number = self.state.tombstones.numbers.get(digest);
        let (Some(proposed), Some(number)) = (proposed, number) else { return };
        let replies =
            proposed.askers.iter().map(|asker| asker.reply(&proposed.out_trade_no, number));
        out.replies.extend(replies);
    }

    /// Drops the proposals on step-down, and answers their requests with `NotLeader`.
    pub(crate) fn forget_proposed_shut(&mut self, out: &mut Outputs) {
        for (_, proposed) in std::mem::take(&mut self.leader.tombstones) {
            let refusal = |asker: &Asker| Reply::refusal(asker.waiter, Code::NotLeader, 0);
            out.replies.extend(proposed.askers.iter().map(refusal));
        }
    }
}
