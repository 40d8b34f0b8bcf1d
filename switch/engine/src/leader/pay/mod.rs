//! Pay and query: duplicates, merchant, limits, route; then the BEGIN record.
//!
//! A refusal writes no record and leaves the number free. The checks run in a fixed order: the
//! duplicate check first (a known payment's outcome must not depend on limits), the rate limit last
//! (a refused request uses no rate).

use super::Engine;
use super::capacity::FULL_RETRY_MS;
use super::input::{Now, OrderInput, Origin, PayInput, Waiter};
use super::markers::Requester;
use super::merchant::MerchantStatus;
use super::merchants::daily::until_tomorrow_ms;
use super::mutation::Mutation;
use super::order::{Attempt, AttemptState, CancelCause, Class, Live, Order, PayFlags};
use super::output::{Outputs, Reply};
use super::payer::PayerDetails;
use super::record::{Begin, ForService};
use super::routing::Wish;
use super::shut::{Asker, CancelBefore};
use super::store::slab::NIL;
use super::waiter::Owner;
use protocol::code::{Code, OrderState, Reason};
use protocol::id::ShortText;
use protocol::message::OrderRef;
use protocol::money::Currency;

/// A refusal code and the retry delay in milliseconds (0: a retry does not help, or the delay is
/// unknown).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Refused(pub(super) Code, pub(super) u32);

impl From<Code> for Refused {
    fn from(code: Code) -> Self {
        Self(code, 0)
    }
}

impl Refused {
    /// The refusal as an answer.
    pub(super) fn reply(self, waiter: Waiter) -> Reply {
        Reply::refusal(waiter, self.0, self.1)
    }
}

/// The refusal of a pay, with the field at fault.
pub(super) struct NotTaken(pub(super) Refused, pub(super) Option<&'static str>);

impl NotTaken {
    pub(super) fn invalid(field: &'static str) -> Self {
        Self(Code::InvalidField.into(), Some(field))
    }
}

impl<T: Into<Refused>> From<T> for NotTaken {
    fn from(refused: T) -> Self {
        Self(refused.into(), None)
    }
}

/// The refusal for a request about a record that is not durable yet, if the request cannot wait for
/// the commit: too many requests wait already, or the record is another request's.
pub(super) const TOO_MANY_ASK: Refused = Refused(Code::Overloaded, BUSY_RETRY_MS);

/// Retry delay when a channel or queue is full or down, milliseconds.
const BUSY_RETRY_MS: u32 = 200;

impl Engine {
    pub(super) fn pay(&mut self, pay: &PayInput<'_>, now: Now, out: &mut Outputs) {
        // API callers may use the tag for their own purposes. On a link or code it always freezes.
        if pay.flags.has(PayFlags::SHARING)
            && !pay.flags.has(PayFlags::CHECKOUT)
            && !self.has_sharing_channel()
        {
            let flags = pay.flags.without(PayFlags::SHARING);
            return self.pay(&PayInput { flags, ..*pay }, now, out);
        }
        if let Err(NotTaken(refused, field)) = self.try_pay(pay, now, out) {
            let mut reply = refused.reply(pay.origin.waiter);
            reply.body.field_at_fault = field;
            out.replies.push(reply);
        }
    }

    fn try_pay(&mut self, pay: &PayInput<'_>, now: Now, out: &mut Outputs) -> Result<(), NotTaken> {
        if pay.flags.has(PayFlags::MARKER) {
            return self.create_link(pay, now, out);
        }
        let merchant = self.merchant_of(&pay.origin)?;
        if let Some(sequence) = self.orders.find(&pay.digest, merchant, &pay.out_trade_no) {
            if self.orders[sequence].is_marker() {
                self.report_marker(sequence, Requester::Other(pay.origin.waiter), out);
                return Ok(());
            }
            return Ok(self.pay_again(sequence, pay, now, out)?);
        }
        let before = self.cancel_before(pay, now);
        if before == CancelBefore::OfThis {
            let number = (&pay.digest, &pay.out_trade_no);
            return Ok(self.tell_shut(number, Asker::of_pay(pay), now, out)?);
        }
        // After the duplicate check: a payment that was accepted stays accepted on a retry.
        if pay.forbidden_token {
            return Err(NotTaken::invalid("payer_token"));
        }
        if pay.forbidden_tags || self.lacks_level_for(pay) {
            return Err(NotTaken::invalid("tags"));
        }
        if pay.flags != PayFlags::NONE && !self.level.has_pay_flags() {
            return Err(Code::NoRoute.into());
        }
        self.judge_expiry(pay, now)?;
        // After the duplicate check too: an accepted payment in an unknown currency is reported.
        if pay.currency.exponent().is_none() {
            return Err(NotTaken::invalid("currency"));
        }
        let money = (pay.amount.minor(), pay.currency);
        self.judge_merchant(merchant, money, pay.second_signature, now)
            .inspect_err(|refused| self.note_amount_limit(merchant, refused.0, now))
            .map_err(|refused| self.displace_scans((merchant, refused), pay, now, out))?;
        if let Some(checkout) = &pay.origin.checkout {
            self.check_terms(merchant, pay, checkout)?;
            self.check_link(merchant, pay, checkout, now)
                .inspect_err(|code| self.note_amount_limit(merchant, *code, now))?;
        }
        if self.is_full() || pay.flags.has(PayFlags::AUTHORISE) && self.is_full_of_authorisations()
        {
            return Err(Code::CapacityReached.into());
        }
        self.require_lease()?;
        self.require_counts(pay)?;
        let channel = self.first_channel(merchant, pay)?;
        self.take_pay_rate(merchant, pay, now)?;
        self.begin((merchant, channel, before), pay, now, out);
        Ok(())
    }

    /// The merchant's index in the directory. Fails unless this replica leads in the request's term.
    pub(super) fn merchant_of(&self, origin: &Origin) -> Result<u32, Refused> {
        // The leader of a term in between may have rejected another copy of the request.
        let is_stale = origin.term != 0 && self.term != Some(origin.term);
        if self.term.is_none() || is_stale && !self.mutated(Mutation::StaleForwardExecutes) {
            return Err(Code::NotLeader.into());
        }
        if origin.checkout.is_some() && !self.level.has_checkout() {
            return Err(Code::NoRoute.into());
        }
        self.merchants.find(&origin.mch_id).ok_or(Code::UnknownMerchant.into())
    }

    /// The channel for a new payment.
    fn first_channel(&mut self, merchant: u32, pay: &PayInput<'_>) -> Result<u16, NotTaken> {
        let mut choice = self.first_choice(merchant, &Wish::of(pay));
        self.skip_full_channels(&mut choice, merchant, pay);
        self.take_choice(&choice, merchant, &pay.digest).ok_or_else(|| match choice.refusal() {
            (code, _) if choice.lacks_capacity() => Refused(code, FULL_RETRY_MS).into(),
            (code @ Code::ChannelUnavailable, _) => Refused(code, BUSY_RETRY_MS).into(),
            (code, field) => NotTaken(code.into(), field),
        })
    }

    /// Handles a pay whose number already has a payment.
    fn pay_again(
        &mut self,
        sequence: u64,
        pay: &PayInput<'_>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Refused> {
        let order = &self.orders[sequence];
        let running = order.state == OrderState::Processing;
        let owner = Owner::Order(sequence);
        let is_same = match self.is_adopted(sequence) {
            true => self.repeats_adopted(sequence, pay),
            false => {
                order.fingerprint == pay.fingerprint
                    && order.is_authorisation() == pay.flags.has(PayFlags::AUTHORISE)
            }
        };
        if !is_same {
            // Never reveal a payment that a crash could still lose.
            if !self.is_durable(owner) {
                return Err(TOO_MANY_ASK);
            }
            out.replies.push(self.conflict(sequence, pay, now));
            return Ok(());
        }
        if running && self.attach(owner, pay.origin.waiter, pay.origin.wait_us, true, now) {
            return Ok(());
        }
        if !self.is_durable(owner) {
            return Err(TOO_MANY_ASK);
        }
        let body = self.order_body(sequence, Code::Ok, true);
        out.replies.push(Reply { waiter: pay.origin.waiter, body });
        Ok(())
    }

    /// Whether a tag has the long form while a site may still read the log that knows no such form.
    fn lacks_level_for(&self, pay: &PayInput<'_>) -> bool {
        let details = || PayerDetails::read(pay.method, pay.scene, pay.client_ip, pay.content);
        !self.level.keeps_texts() && details().is_some_and(|details| !details.tags.is_plain())
    }

    fn judge_expiry(&self, pay: &PayInput<'_>, now: Now) -> Result<(), NotTaken> {
        let expire_us = pay.time_expire_ms.saturating_mul(1000);
        if expire_us <= now.wall_us {
            return Err(Code::Expired.into());
        }
        if expire_us - now.wall_us > self.config.expire_max_us {
            return Err(NotTaken::invalid("time_expire"));
        }
        Ok(())
    }

    #[inline]
    pub(super) fn judge_merchant(
        &mut self,
        merchant: u32,
        (amount, currency): (i64, Currency),
        has_second_signature: bool,
        now: Now,
    ) -> Result<(), Refused> {
        let entry = self.merchants.at_mut(merchant);
        let limits = entry.merchant.limits_at(now.wall_us / 1000);
        let bounds = limits.bounds(currency);
        let single_max = match entry.merchant.status_now() {
            MerchantStatus::Active => bounds.single_max,
            MerchantStatus::Limited if bounds.single_max == 0 => 0,
            MerchantStatus::Limited => (bounds.single_max / 2).max(1),
            MerchantStatus::Suspended | MerchantStatus::Dormant => {
                return Err(Code::MerchantNotActive.into());
            }
        };
        if single_max > 0 && amount > single_max {
            return Err(Code::SingleLimitExceeded.into());
        }
        let tier = bounds.second_signature_from;
        if tier > 0 && amount >= tier && !has_second_signature {
            return Err(Code::SecondSignatureRequired.into());
        }
        let money = (amount, currency);
        if !entry.admitted.daily.fits(now.wall_us, money, bounds.daily_cap, limits) {
            return Err(Refused(Code::DailyCapExceeded, until_tomorrow_ms(now.wall_us, limits)));
        }
        Ok(())
    }

    /// Takes the order's slot and proposes its BEGIN record.
    fn begin(
        &mut self,
        (merchant, channel, before): (u32, u16, CancelBefore),
        pay: &PayInput<'_>,
        now: Now,
        out: &mut Outputs,
    ) {
        let service = self.for_service(merchant, channel, pay);
        let trace = self.take_trace(channel, self.orders.len(), now, out);
        let begin = Begin {
            sequence: self.orders.len(),
            ordinal: 1,
            mch_id: pay.origin.mch_id,
            out_trade_no: pay.out_trade_no,
            digest: pay.digest,
            fingerprint: pay.fingerprint,
            amount: pay.amount,
            currency: pay.currency,
            method: pay.method,
            scene: pay.scene,
            channel,
            gateway: pay.origin.gateway,
            time_expire_ms: pay.time_expire_ms,
            payer_hash: pay.payer_hash,
            device_hash: pay.device_hash,
            notify: pay.notify || self.always_notifies(merchant, pay.flags),
            flags: pay.flags,
            second_signature: pay.second_signature,
            hashed_refunds: self.hashes_refunds(channel),
            behind_cancel: before == CancelBefore::OfEarlier,
            service: service.as_ref().map(|(account, client_ip)| ForService {
                account,
                client_ip: *client_ip,
                trace,
            }),
            content: pay.content,
        };
        let sequence = self.orders.push(order_of(&begin, merchant));
        self.set_charge_in_flight(sequence, true);
        self.take_capacity(channel, merchant);
        self.leading.payer_usage.opened_from(&self.orders[sequence], pay.client_ip);
        if pay.flags.has(PayFlags::AUTHORISE) {
            self.leading.authorisations.insert(sequence);
        }
        if let Some(live) = self.live_channel(channel) {
            live.in_flight += 1;
        }
        self.propose_begin(begin, now, out);
        self.attach(Owner::Order(sequence), pay.origin.waiter, pay.origin.wait_us, false, now);
        if self.mutated(Mutation::SendBeforeCommitted) {
            self.send_charge(sequence, out);
        }
    }

    pub(super) fn query(&mut self, query: &OrderInput, now: Now, out: &mut Outputs) {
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
        let entry = self.merchants.at_mut(merchant);
        let limits = entry.merchant.limits_at(now.wall_us / 1000);
        if let Err(retry) = entry.query.check(now.wall_us, limits.query_per_minute, limits.burst) {
            return Err(self.rate_limited(merchant, "query_per_minute", retry, now));
        }
        entry.query.take(now.wall_us, limits.query_per_minute, limits.burst);
        Ok(merchant)
    }

    /// A merchant's order by either number.
    pub(super) fn find_order(
        &self,
        merchant: u32,
        order: &OrderRef,
        digest: &[u8; 16],
    ) -> Result<u64, Refused> {
        let found = match order {
            OrderRef::OutTradeNo(no) => self.orders.find(digest, merchant, no),
            OrderRef::TransactionId(id) => self.sequence_of(*id).filter(|sequence| {
                self.orders.get(*sequence).is_some_and(|order| order.merchant == merchant)
            }),
        };
        found.ok_or(Code::OrderNotFound.into())
    }
}

/// Builds a new order from its BEGIN record.
pub(super) fn order_of(begin: &Begin<'_>, merchant: u32) -> Order {
    Order {
        digest: begin.digest,
        fingerprint: begin.fingerprint,
        amount: begin.amount.minor(),
        refunded: 0,
        reserved: 0,
        time_expire_ms: begin.time_expire_ms,
        created_ms: 0,
        finished_ms: 0,
        merchant,
        earlier: NIL,
        refunds: NIL,
        events: 0,
        gateway: begin.gateway,
        reason: Reason::None,
        out_trade_no: begin.out_trade_no,
        currency: begin.currency,
        method: begin.method,
        scene: begin.scene,
        state: OrderState::Processing,
        cancel: CancelCause::None,
        notify: begin.notify,
        flags: begin.flags,
        context: Default::default(),
        refund_count: 0,
        attempt: Attempt { hashed_refunds: begin.hashed_refunds, ..new_attempt(1, begin.channel) },
        live: Live::NONE,
    }
}

/// An attempt that just started.
pub(super) fn new_attempt(ordinal: u8, channel: u16) -> Attempt {
    Attempt {
        account: 0,
        began_ms: 0,
        charged: 0,
        channel_ref: ShortText::EMPTY,
        channel,
        reason: Reason::None,
        ordinal,
        state: AttemptState::Started,
        class: Class::Silent,
        noted: false,
        reversal_started: false,
        hashed_refunds: false,
    }
}
