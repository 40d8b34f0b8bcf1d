//! Admits new payments: checks for duplicates, checks the merchant and its limits, chooses a
//! channel, and proposes the BEGIN record. The submodules run the payment's attempts (each is one
//! charge on one channel). An order is a payment, and its sequence is its number in the shard.
//!
//! A rejection writes no record and leaves the order ID free. The checks run in a fixed order: the
//! duplicate check first (a known payment's outcome must not depend on limits), the rate limit last
//! (a rejected request must not count towards it).

mod accounts;
pub(crate) mod agreements;
mod attempts;
mod authorise;
mod cards;
mod conflict;
mod expiry;
pub(crate) mod offers;
pub(crate) mod retries;

use super::{BUSY_RETRY_MS, CANNOT_WAIT, Owner, Rejected};
use crate::capacity::FULL_RETRY_MS;
use crate::input::{Now, PayInput};
use crate::leader::cancel::tombstones::Caller;
use crate::leader::checkout::links::Requester;
use crate::merchant::MerchantStatus;
use crate::order::PayFlags;
use crate::output::{Outputs, Reply};
use crate::record::{Begin, ProviderData};
use crate::routing::{Choice, RoutingInput, SkipReason};
use crate::state::until_tomorrow_ms;
use crate::{Engine, Mutation};
use protocol::code::{Code, OrderState};
use protocol::message::RouteWallets;
use protocol::money::Currency;
use std::collections::BTreeSet;

/// The rejection of a pay request, with the field at fault and an explanation.
pub(crate) struct PayError(
    pub(crate) Rejected,
    pub(crate) Option<&'static str>,
    pub(crate) Option<String>,
);

impl PayError {
    pub(crate) fn invalid(field: &'static str) -> Self {
        Self(Code::InvalidField.into(), Some(field), None)
    }

    pub(crate) fn because(self, detail: impl Into<String>) -> Self {
        Self(self.0, self.1, Some(detail.into()))
    }
}

impl<T: Into<Rejected>> From<T> for PayError {
    fn from(rejected: T) -> Self {
        Self(rejected.into(), None, None)
    }
}

impl Engine {
    pub(crate) fn pay(&mut self, pay: &PayInput<'_>, now: Now, out: &mut Outputs) {
        if let Err(PayError(rejected, field, detail)) = self.try_pay(pay, now, out) {
            let mut reply = rejected.reply(pay.origin.waiter);
            reply.body.set_cause(field, detail);
            out.replies.push(reply);
        }
    }

    fn try_pay(&mut self, pay: &PayInput<'_>, now: Now, out: &mut Outputs) -> Result<(), PayError> {
        // A marker is a payment link's record, which occupies an order ID but is not a payment.
        if pay.flags.has(PayFlags::MARKER) {
            return self.create_link(pay, now, out);
        }
        let merchant = self.merchant_of(&pay.origin)?;
        if let Some(sequence) = self.state.orders.find(&pay.digest, merchant, &pay.out_trade_no) {
            if self.state.orders[sequence].is_marker() {
                self.report_marker(sequence, Requester::Other(Caller::of_pay(pay)), out);
                return Ok(());
            }
            return Ok(self.replay_pay(sequence, pay, now, out)?);
        }
        // A cancellation may have overtaken this request, which then gets the response CLOSED.
        if self.has_tombstone(&pay.digest, now) {
            let (origin, caller) = (&pay.origin, Caller::of_pay(pay));
            return Ok(self.close_unused_id(
                merchant,
                origin,
                pay.out_trade_no,
                caller,
                now,
                out,
            )?);
        }
        // The configuration may forbid card numbers in tokens and tags. These checks follow the
        // duplicate check, so that an accepted payment stays accepted on a retry.
        if pay.forbidden_token {
            return Err(PayError::invalid("payer_token"));
        }
        if pay.forbidden_tags {
            return Err(PayError::invalid("tags").because("a tag contains a card number"));
        }
        self.check_expiry(pay, now)?;
        // This too follows the duplicate check, so an accepted payment is still reported.
        if pay.currency.exponent().is_none() {
            return Err(PayError::invalid("currency"));
        }
        // If unpaid payments of the merchant's printed QR codes ("scans") fill its daily cap,
        // `retry_after_scans` may close some of them, and asks the caller to retry soon.
        self.check_merchant(merchant, pay.amount.minor(), pay.currency, pay.second_signature, now)
            .inspect_err(|rejected| self.note_amount_limit(merchant, rejected.0, now))
            .map_err(|rejected| self.retry_after_scans(merchant, rejected, pay, now, out))?;
        if let Some(checkout) = &pay.origin.checkout {
            // A checkout payment (a "try") needs a valid payment link or printed QR code.
            self.check_terms(merchant, pay, checkout)?;
            self.admit_try(merchant, pay, checkout, now)
                .inspect_err(|code| self.note_amount_limit(merchant, *code, now))?;
        }
        if self.is_full() || pay.flags.has(PayFlags::AUTHORISE) && self.is_full_of_authorisations()
        {
            return Err(Code::CapacityReached.into());
        }
        self.require_lease()?;
        self.require_counts(pay)?;
        let mut choice = self.first_choice(merchant, &RoutingInput::of(pay));
        // An occasional payment tests whether an unhealthy channel has recovered.
        let trial = self.offer_trial(&mut choice, merchant, &pay.digest);
        self.skip_full_channels(&mut choice, merchant, pay);
        let Some(channel) = self.pick_channel(&choice, merchant, &pay.digest) else {
            out.replies.push(self.no_channel(merchant, &choice, pay));
            return Ok(());
        };
        if self.has_delayed_charges(channel) {
            self.admit_delayed(merchant, channel)?;
        }
        self.take_pay_rate(merchant, pay, now)?;
        self.count_admitted(&choice, trial, merchant, &pay.digest);
        self.site.skips.record(&pay.digest, 1, &choice, channel, now);
        self.begin(merchant, channel, pay, now, out);
        Ok(())
    }

    fn admit_delayed(&self, merchant: u32, channel: u16) -> Result<(), PayError> {
        if let Some(wait_ms) = self.account_wait_ms(channel, merchant) {
            let why = "the provider rejects the merchant's account for recurring charges";
            return Err(PayError::from(Rejected(Code::ChannelUnavailable, wait_ms)).because(why));
        }
        if self.is_full_of_delayed(merchant) { Err(Code::CapacityReached.into()) } else { Ok(()) }
    }

    /// The rejection of a payment that no channel takes.
    fn no_channel(&self, merchant: u32, choice: &Choice, pay: &PayInput<'_>) -> Reply {
        let (code, field) = choice.rejection();
        let rejected = match code {
            _ if choice.lacks_capacity() => Rejected(code, FULL_RETRY_MS),
            Code::ChannelUnavailable => Rejected(code, self.route_retry_ms(choice)),
            _ => code.into(),
        };
        let mut reply = rejected.reply(pay.origin.waiter);
        reply.body.unavailable = choice.unavailable();
        let detail = self.rejection_detail(merchant, choice, &RoutingInput::of(pay));
        reply.body.set_cause(field, detail);
        if choice.is_unwanted() {
            let wallets = choice.candidates().iter().filter_map(|it| self.wallet(it.channel));
            let wallets = Some(RouteWallets(Vec::from_iter(BTreeSet::from_iter(wallets))));
            reply.body.rare.get_or_insert_default().wallets = wallets;
        }
        reply
    }

    /// Returns the delay until a channel of the route may be available. Drains have no known end.
    fn route_retry_ms(&self, choice: &Choice) -> u32 {
        let ends = |why: SkipReason| why != SkipReason::Drained && why.unavailable().is_some();
        let channels = choice.candidates().iter().filter(|it| it.skip_reason.is_some_and(ends));
        channels.map(|it| self.retry_ms(it.channel)).min().unwrap_or(BUSY_RETRY_MS)
    }

    /// Handles a pay request whose order ID already has a payment.
    fn replay_pay(
        &mut self,
        sequence: u64,
        pay: &PayInput<'_>,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let order = &self.state.orders[sequence];
        let running = order.state == OrderState::Processing && !self.is_accepted_delayed(order);
        let owner = Owner::Order(sequence);
        if !self.is_retry(sequence, pay, now) {
            // Never reveal a payment that a crash could still lose.
            if !self.is_durable(owner) {
                return Err(CANNOT_WAIT);
            }
            out.replies.push(self.conflict(sequence, pay, now));
            return Ok(());
        }
        self.keep_polling(sequence, now);
        if running && self.attach(owner, pay.origin.waiter, pay.origin.wait_us, true, now) {
            return Ok(());
        }
        if !self.is_durable(owner) {
            return Err(CANNOT_WAIT);
        }
        let body = self.order_body(sequence, Code::Ok, true);
        out.replies.push(Reply { waiter: pay.origin.waiter, body });
        Ok(())
    }

    /// Checks the merchant's status and amount limits. Large amounts may need a second signature.
    #[inline]
    pub(super) fn check_merchant(
        &mut self,
        merchant: u32,
        amount: i64,
        currency: Currency,
        has_second_signature: bool,
        now: Now,
    ) -> Result<(), Rejected> {
        let entry = self.state.admission(merchant);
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
        if !entry.admitted.daily.fits(now.wall_us, amount, currency, bounds.daily_cap, limits) {
            let wait_ms = until_tomorrow_ms(now.wall_us, limits);
            let retry_ms = entry.merchant.retry_ms(wait_ms, now.wall_us / 1000);
            return Err(Rejected(Code::DailyCapExceeded, retry_ms));
        }
        Ok(())
    }

    /// Takes the order's slot and proposes its BEGIN record.
    fn begin(
        &mut self,
        merchant: u32,
        channel: u16,
        pay: &PayInput<'_>,
        now: Now,
        out: &mut Outputs,
    ) {
        let provider = self.provider_data(merchant, channel, pay);
        let trace = self.take_trace(channel, now, out);
        let begin = Begin {
            sequence: self.state.orders.len(),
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
            after_cancel: false,
            provider: provider.as_ref().map(|(account, client_ip)| ProviderData {
                account,
                client_ip: *client_ip,
                trace,
            }),
            content: pay.content,
        };
        let sequence = self.state.propose_order(&begin, merchant);
        self.set_charge_in_flight(sequence, true);
        self.take_capacity(channel, merchant);
        self.leader.payer_usage.opened_from(&self.state.orders[sequence], pay.client_ip);
        if pay.flags.has(PayFlags::AUTHORISE) {
            self.leader.authorisations.insert(sequence);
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
}
