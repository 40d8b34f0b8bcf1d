//! Handles requests of the hosted checkout (docs/internals/state-machine.md, C22). A collection
//! code ("code") is a merchant's printed QR code, and a scan is one of its payments. A try is one
//! of the payments behind a payment link or code: each choice of a wallet starts one.
//!
//! Anybody can cause these requests, so they do not count towards the merchant's API rate limits
//! and never lead to a refund.

pub(crate) mod create_link;
pub(crate) mod links;
mod scans;

use super::{CANNOT_WAIT, Owner, Rejected};
use crate::Engine;
use crate::input::{Now, OrderInput, Origin, PayInput};
use crate::order::{CancelCause, Order, PayFlags};
use crate::output::{Outputs, Reply};
use crate::payer::PayerDetails;
use crate::settings::{Kind, codes};
use crate::state::Gcra;
use protocol::code::{Code, OrderState, Reason, Scene};
use protocol::message::{Checkout, CheckoutRole, CodeTerms, Profile, Tags, WalletRoute};
use protocol::money::Currency;
use std::collections::BTreeMap;

/// The maximum lifetime of a payment link. It bounds no other time: a link's close and its
/// cancellation by a restore are permanent, and each try has its own short life.
pub const LINK_LIFE_MAX_MS: u64 = 90 * 86_400_000;
/// How far a try moves back in its channel's query queue, for each other open try of the same
/// merchant and kind (link or code).
const PENALTY_US: u64 = 10_000_000;

/// What payers have used of each merchant's limits. Only the leader holds it.
#[derive(Default)]
pub(crate) struct PayerUsage {
    /// The rate limiters, by merchant and by kind (`true` for codes, `false` for links).
    rates: BTreeMap<(u32, bool), Gcra>,
    /// The number of open tries, by the same key.
    open: BTreeMap<(u32, bool), u32>,
    /// The open payments of collection codes, by merchant.
    scans: BTreeMap<u32, scans::Scans>,
}

impl PayerUsage {
    /// Counts a payment whose payer's address is unknown.
    #[inline]
    pub(crate) fn opened(&mut self, order: &Order) {
        self.opened_from(order, [0; 16]);
    }

    #[inline]
    pub(crate) fn opened_from(&mut self, order: &Order, address: [u8; 16]) {
        if let Some(scans) = self.adjust_open_tries(order, 1) {
            scans.insert(order, address);
        }
    }

    #[inline]
    pub(crate) fn ended(&mut self, order: &Order) {
        if let Some(scans) = self.adjust_open_tries(order, -1) {
            scans.remove(order);
        }
    }

    /// Adds `sign` to the open tries. For a collection code, returns the merchant's scans.
    #[inline]
    fn adjust_open_tries(&mut self, order: &Order, sign: i32) -> Option<&mut scans::Scans> {
        if !order.flags.has(PayFlags::CHECKOUT) {
            return None;
        }
        let is_code = order.flags.has(PayFlags::CODE);
        let open = self.open.entry((order.merchant, is_code)).or_default();
        *open = open.saturating_add_signed(sign);
        is_code.then(|| self.scans.entry(order.merchant).or_default())
    }

    fn open_tries(&self, merchant: u32, is_code: bool) -> u32 {
        self.open.get(&(merchant, is_code)).copied().unwrap_or(0)
    }

    /// Returns how far a payment moves back in its channel's query queue. The oldest is queried
    /// first, so a flood of unpaid tries would otherwise use up the query budget of every newer
    /// payment.
    pub(crate) fn penalty_us(&self, order: &Order) -> u64 {
        if !order.flags.has(PayFlags::CHECKOUT) {
            return 0;
        }
        let open = self.open_tries(order.merchant, order.flags.has(PayFlags::CODE));
        u64::from(open.saturating_sub(1)) * PENALTY_US
    }
}

impl Origin {
    /// Whether an unauthenticated payer caused the request.
    #[inline]
    pub(crate) fn is_payer(&self) -> bool {
        self.checkout.as_ref().is_some_and(Checkout::is_payer)
    }
}

impl Order {
    /// Returns the reason to report. A try is PROCESSING both while it starts and while it closes,
    /// so the checkout page needs the cancel's reason to tell which.
    #[inline]
    pub(crate) fn reported_reason(&self) -> Reason {
        let is_open = matches!(self.state, OrderState::Processing | OrderState::WaitPayer);
        match self.flags.has(PayFlags::CHECKOUT) && is_open && self.cancel.is_cancel() {
            true => self.cancel.reason(),
            false => self.reason,
        }
    }
}

impl Engine {
    pub(super) fn admit_try(
        &mut self,
        merchant: u32,
        pay: &PayInput<'_>,
        checkout: &Checkout,
        now: Now,
    ) -> Result<(), Code> {
        self.check_validity(merchant, pay, checkout, now)?;
        match checkout.role {
            CheckoutRole::Code => self.admit_scan(merchant, pay, now),
            _ => Ok(()),
        }
    }

    /// Checks that the link and collection code of a new payment are still valid.
    fn check_validity(
        &self,
        merchant: u32,
        pay: &PayInput<'_>,
        checkout: &Checkout,
        now: Now,
    ) -> Result<(), Code> {
        // A link from before a restore may have been paid in the lost log, and could be paid twice.
        if checkout.time_ms < self.restored_ms() {
            return Err(Code::Expired);
        }
        if checkout.role != CheckoutRole::Code {
            return Ok(());
        }
        let codes::Code { terms, tags, .. } =
            self.valid_code(merchant, checkout, self.without_lag(now)).ok_or(Code::Expired)?;
        let amount = pay.amount.minor();
        if pay.currency != terms.currency || !(terms.min..=terms.max).contains(&amount) {
            return Err(Code::InvalidAmount);
        }
        // Reject a request without the code's tags, as an older API server sends. They may request
        // profit sharing, and without them the provider would not freeze the money.
        let sent = PayerDetails::read(pay.method, pay.scene, pay.client_ip, pay.content);
        let is_sent = |(name, value): (&str, &str)| {
            sent.is_some_and(|sent| sent.tags.texts().any(|tag| tag.0 == name && tag.1 == value))
        };
        if tags.pairs().all(is_sent) { Ok(()) } else { Err(Code::InvalidField) }
    }

    /// Counts a new payment towards the daily cap, and the rate limit of the API, links or codes.
    #[inline]
    pub(super) fn take_pay_rate(
        &mut self,
        merchant: u32,
        pay: &PayInput<'_>,
        now: Now,
    ) -> Result<(), Rejected> {
        match self.pay_rate(merchant, pay, now) {
            Ok((rate, per_minute, burst)) => rate.take(now.wall_us, per_minute, burst),
            Err(retry) => return Err(self.rate_limited(merchant, "pay_per_minute", retry, now)),
        }
        let entry = self.state.admission(merchant);
        let limits = entry.merchant.limits_at(now.wall_us / 1000);
        entry.admitted.daily.add(now.wall_us, pay.amount.minor(), pay.currency, limits);
        Ok(())
    }

    /// Returns the rate limiter for a new payment, with its rate and burst. If the limit is
    /// reached, fails with the retry delay in milliseconds.
    #[inline]
    pub(crate) fn pay_rate(
        &mut self,
        merchant: u32,
        pay: &PayInput<'_>,
        now: Now,
    ) -> Result<(&mut Gcra, u32, u32), u32> {
        let entry = self.state.admission(merchant);
        let limits = entry.merchant.limits_at(now.wall_us / 1000);
        let (rate, spare, burst) = if pay.flags.has(PayFlags::CHECKOUT) {
            let (usage, is_code) = (&mut self.leader.payer_usage, pay.flags.has(PayFlags::CODE));
            let scans = usage.scans.get(&merchant).filter(|_| is_code);
            let spare = scans.map_or(0, |scans| scans.burst_to_leave(pay.client_ip, limits.burst));
            // Allow a whole minute's burst: unlike an API client, payers cannot pace their
            // requests.
            let burst = limits.burst.max(limits.pay_per_minute);
            (usage.rates.entry((merchant, is_code)).or_default(), spare, burst)
        } else {
            // A billing run can wait, and must not use up the limit of the merchant's tills.
            let spare = if pay.scene == Scene::Recurring { limits.burst / 2 } else { 0 };
            (&mut entry.admitted.pay, spare, limits.burst)
        };
        rate.check_leaving(spare, now.wall_us, limits.pay_per_minute, burst)?;
        Ok((rate, limits.pay_per_minute, burst))
    }

    /// Keeps the checkout from reading or closing other payments.
    pub(super) fn require_try(&self, origin: &Origin, sequence: u64) -> Result<u64, Rejected> {
        // A lost try that was adopted (recreated after a restore) lacks the checkout flag if
        // another caller's request led to its adoption.
        let tries = PayFlags::CHECKOUT | PayFlags::ADOPTED;
        if origin.checkout.is_none() || self.state.orders[sequence].flags.has(tries) {
            return Ok(sequence);
        }
        let is_durable = self.is_durable(Owner::Order(sequence));
        Err(if is_durable { Code::IdempotencyConflict.into() } else { CANNOT_WAIT })
    }

    /// Handles a payer's close: the try expires early, so a late success makes it PAID.
    ///
    /// The response promises nothing and never waits, because `cancel_if_requested` would take a
    /// waiting close for the merchant's, which refunds a late success. The page repeats the request
    /// until it takes effect.
    pub(super) fn close_for_payer(
        &mut self,
        merchant: u32,
        close: &OrderInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let sequence = self.find_order(merchant, &close.order, &close.digest)?;
        self.require_try(&close.origin, sequence)?;
        self.expire_early(sequence, now, out);
        out.replies.push(Reply::rejection(close.origin.waiter, Code::Ok, 0));
        Ok(())
    }

    fn expire_early(&mut self, sequence: u64, now: Now, out: &mut Outputs) {
        if self.may_expire_early(sequence) {
            self.start_cancel(sequence, CancelCause::Expired, now, out);
        }
    }

    /// Whether a try may expire early. It needs a logged offer, or a late success would be
    /// refunded. It must not predate a restore, because its expiry would then be taken as proof
    /// that it did not fail over to another channel in the lost log.
    fn may_expire_early(&self, sequence: u64) -> bool {
        self.state.orders[sequence].state == OrderState::WaitPayer
            && self.state.offers.contains_key(&sequence)
            && !self.state.ids.predates_restore(sequence)
    }

    /// Returns the merchant's profile: what the payment page needs, such as its name and wallets.
    pub(super) fn profile(
        &mut self,
        query: &OrderInput,
        checkout: &Checkout,
        currency: Currency,
        now: Now,
    ) -> Result<Reply, Rejected> {
        let index = self.take_query_rate(&query.origin, query.rate_counted, now)?;
        let merchant = &self.state.merchants.at(index).merchant;
        let code = self.valid_code(index, checkout, now);
        let wallets = match &code {
            Some(code) => self.wallets_of_code(index, code),
            None => self.wallet_routes(index, currency),
        };
        let currency = code.as_ref().map_or(currency, |it| it.terms.currency);
        let (code, tags) = code.map(|it| (it.terms, it.tags)).unzip();
        let mut reply = Reply::rejection(query.origin.waiter, Code::Ok, 0);
        let parts = reply.body.rare.get_or_insert_default();
        parts.without_h5 = self.without_h5(index, currency);
        parts.closes_late = self.closes_late(index, currency);
        parts.page_apps = self.page_apps(index, currency);
        parts.profile = Some(Profile {
            name: merchant.name().unwrap_or_default().to_owned(),
            is_active: merchant.status_now().allows_payments(),
            restored_ms: self.restored_ms(),
            wallets,
            code,
        });
        parts.code_tags = tags.filter(|tags| !tags.0.is_empty());
        Ok(reply)
    }

    pub(crate) fn restored_ms(&self) -> u64 {
        self.state.ids.restored_us().map_or(0, |us| us / 1000)
    }

    /// Returns a collection code's wallets, without those that its tags exclude. If the tags
    /// exclude all, all are returned, so that a try logs the reason.
    fn wallets_of_code(&self, merchant: u32, code: &codes::Code) -> Vec<WalletRoute> {
        let CodeTerms { currency, min, max, .. } = code.terms;
        let (mut routes, mut buffer) = (self.wallet_routes(merchant, currency), Vec::new());
        let tags = Tags::from_texts(&Vec::from_iter(code.tags.pairs()), &mut buffer);
        let Some(tags) = tags.filter(|tags| tags.count > 0) else { return routes };
        let unfit =
            |amount, tags| self.unfit_wallets(merchant, amount, currency, tags).unwrap_or_default();
        for amount in [min, max] {
            // A wallet that only rejects this amount may take another.
            let (tagged, plain) = (unfit(amount, tags), unfit(amount, Tags::default()));
            routes.retain(|it| !tagged.contains(&it.wallet) || plain.contains(&it.wallet));
        }
        routes
    }

    fn valid_code(&self, merchant: u32, checkout: &Checkout, now: Now) -> Option<codes::Code> {
        let settings = &self.state.merchants.at(merchant).merchant.settings;
        codes::Code::read(settings.get(Kind::Code, &CodeTerms::id(&checkout.code))?)
            .filter(|code| code.bits == checkout.code && !code.terms.has_ended(now.wall_us / 1000))
    }
}
