//! Chooses the channel for each attempt of a payment (docs/providers/routing.md).
//!
//! The first matching rule lists the channels. Each is checked independently, and a hash of the
//! order ID (the *digest*) picks among the eligible ones. Nothing here is random or allocates.

mod account_sets;
pub(crate) mod agreement;
mod cause;
mod checkout;
mod choice;
mod global;
mod lost;
mod recurring;
mod retry;
mod skips;
mod table;
mod wallets;

pub use super::breaker::{Owner as BreakerOwner, Trip};
pub use agreement::is_sign_tag;
pub use choice::{Candidate, Choice, SkipReason};
pub(crate) use skips::RecentSkips;
pub use skips::Skip;
pub use table::{AgreementRole, ChannelFilter, PayerCheck, ROUTE_MAX, RouteRule, Routes};
pub use wallets::WALLETS_TAG;

use crate::Engine;
use crate::input::{Now, PayInput};
use crate::order::PayFlags;
use crate::payer::{PayerDetails, split_fault};
use agreement::Terms;
use protocol::code::{Method, Scene};
use protocol::id::{MchId, ShortText};
use protocol::money::Currency;
use wallets::Wallets;

/// The maximum number of attempts per payment. Reconciliation searches no further.
pub(crate) const ATTEMPTS_MAX: u8 = 8;

/// The fields of a payment that routing depends on.
#[derive(Clone, Copy)]
pub struct RoutingInput<'a> {
    /// How the payer pays.
    pub method: Method,
    /// Where the payer pays.
    pub scene: Scene,
    /// Currency.
    pub currency: Currency,
    /// The amount, in minor units.
    pub amount: i64,
    /// The payer's IP address and the payment's encoded content, if this leader knows them.
    pub payer: Option<([u8; 16], &'a [u8])>,
    /// The flags of special payments, such as authorisations.
    pub flags: PayFlags,
    /// The payment's expiry in Unix milliseconds, or 0 if it is unknown.
    pub time_expire_ms: u64,
}

impl<'a> RoutingInput<'a> {
    #[inline]
    pub(crate) fn of(pay: &PayInput<'a>) -> Self {
        Self {
            method: pay.method,
            scene: pay.scene,
            currency: pay.currency,
            amount: pay.amount.minor(),
            payer: Some((pay.client_ip, pay.content)),
            flags: pay.flags,
            time_expire_ms: pay.time_expire_ms,
        }
    }
}

/// The data against which each channel of a payment's route is checked.
struct RoutingContext<'a> {
    input: &'a RoutingInput<'a>,
    merchant: u32,
    /// The payer's details, parsed only if a channel of the route needs them.
    payer: Option<PayerDetails<'a>>,
    terms: Terms,
    wallets: Wallets<'a>,
}

impl Engine {
    /// Returns the route that a new payment would get now, or `None` for an unknown merchant.
    pub fn route(&self, mch_id: &MchId, input: &RoutingInput<'_>) -> Option<Choice> {
        let payer = input
            .payer
            .and_then(|(ip, content)| PayerDetails::read(input.method, input.scene, ip, content));
        let tagged = payer.map(|it| PayFlags::of_tags(it.tags));
        let input = &RoutingInput { flags: input.flags | tagged.unwrap_or_default(), ..*input };
        Some(self.first_choice(self.state.merchants.find(mch_id)?, input))
    }

    /// The wallet app that the payer needs at a channel.
    pub fn wallet(&self, channel: u16) -> Option<ShortText> {
        // If the log binds this channel ID to another provider, the name would be wrong.
        self.channel(channel).and(self.site.routes.wallet(channel)).copied()
    }

    /// The route of a new payment.
    #[inline]
    pub(crate) fn first_choice(&self, merchant: u32, input: &RoutingInput<'_>) -> Choice {
        self.choose(merchant, input, std::iter::empty())
    }

    /// The route of a payment's next attempt, or `None` if it may not fail over.
    fn next_choice(&self, sequence: u64) -> Option<Choice> {
        let order = &self.state.orders[sequence];
        // A card purchase is the last attempt, even if this site lacks its channel's contract.
        let may_fail_over = self.contract(order.attempt.channel).rules.may_fail_over
            && !order.is_authorisation()
            && !self.is_adopted(sequence)
            && self.state.orders.purchase(sequence, order.attempt.ordinal).is_none();
        (may_fail_over && order.attempt.ordinal < ATTEMPTS_MAX).then_some(())?;
        let input = self.routing_input(sequence);
        let attempts =
            (1..=order.attempt.ordinal).filter_map(|at| self.state.orders.attempt(sequence, at));
        Some(self.choose(order.merchant, &input, attempts.map(|attempt| attempt.channel)))
    }

    fn routing_input(&self, sequence: u64) -> RoutingInput<'_> {
        let order = &self.state.orders[sequence];
        RoutingInput {
            method: order.method,
            scene: order.scene,
            currency: order.currency,
            amount: order.amount,
            flags: order.flags,
            time_expire_ms: order.time_expire_ms,
            payer: self.site.payers.get(&sequence).map(|it| (it.client_ip, &*it.content)),
        }
    }

    /// Whether a channel would take the payment's next attempt.
    pub(crate) fn has_next_channel(&self, sequence: u64) -> bool {
        !self.may_have_been_paid(sequence)
            && (self.retry_channel(sequence).is_some()
                || self.next_choice(sequence).is_some_and(|choice| choice.has_channel()))
    }

    /// The channels to which the records that a restore lost could have failed over, with those of
    /// today's route first. Routes are not in the log and may have changed, so every real channel
    /// that fits counts.
    #[cold]
    pub(crate) fn untried_channels(&self, sequence: u64) -> Vec<u16> {
        let Some(choice) = self.next_choice(sequence) else { return Vec::new() };
        let order = &self.state.orders[sequence];
        let is_tried = |channel| {
            (1..=order.attempt.ordinal)
                .filter_map(|at| self.state.orders.attempt(sequence, at))
                .any(|attempt| attempt.channel == channel)
        };
        let first = self.state.orders.attempt(sequence, 1).map(|it| it.channel);
        let terms = self.terms(&self.routing_input(sequence), first);
        let has_role = |channel| match self.site.routes.agreement_role(channel) {
            AgreementRole::None => true,
            AgreementRole::Signs => terms.wechat,
            AgreementRole::Charges => order.scene == Scene::Recurring,
        };
        let fits =
            |channel| {
                self.possible_accounts(order.merchant, channel).next().is_some()
                    && has_role(channel)
                    && self.site.routes.filter(channel).is_none_or(|it| {
                        !it.is_simulated && it.accepts(order.method, order.currency)
                    })
            };
        let all = self.config.channels.iter().map(|channel| channel.id);
        let mut untried: Vec<u16> = all.filter(|it| !is_tried(*it) && fits(*it)).collect();
        untried.extend(self.is_retriable(sequence).then_some(order.attempt.channel));
        let route = choice.candidates();
        untried.sort_by_key(|channel| route.iter().take_while(|it| it.channel != *channel).count());
        untried
    }

    /// The channel for the payment's next attempt.
    pub(crate) fn next_channel(&mut self, sequence: u64, now: Now) -> Option<u16> {
        if self.may_have_been_paid(sequence) {
            return self.untried_channels(sequence).first().copied();
        }
        let same = self.retry_channel(sequence);
        let Some(choice) = self.next_choice(sequence) else { return same };
        let order = &self.state.orders[sequence];
        let (merchant, digest, ordinal) = (order.merchant, order.digest, order.attempt.ordinal + 1);
        let channel = same.or_else(|| self.pick_channel(&choice, merchant, &digest))?;
        self.site.skips.record(&digest, ordinal, &choice, channel, now);
        Some(channel)
    }

    /// Picks the payment's channel, and counts the skipped ones in the metrics.
    #[inline]
    pub(crate) fn pick_channel(
        &mut self,
        choice: &Choice,
        merchant: u32,
        digest: &[u8; 16],
    ) -> Option<u16> {
        let picked = choice.pick(digest);
        self.count_charge(merchant, digest, choice, picked);
        for candidate in choice.candidates() {
            if let Some(reason) =
                candidate.skip_reason.filter(|_| picked != Some(candidate.channel))
                && let Some(channel) = self.live_channel(candidate.channel)
            {
                channel.skipped[reason.index()] += 1;
            }
        }
        picked
    }

    /// How often each channel was skipped since the last call, by [`SkipReason::NAMES`].
    pub fn take_skip_counts(
        &mut self,
    ) -> impl Iterator<Item = (u16, [u64; SkipReason::NAMES.len()])> {
        (1..).zip(self.site.channels.iter_mut().map(|channel| std::mem::take(&mut channel.skipped)))
    }

    /// Evaluates each channel of a payment's route. `tried` are the channels of past attempts.
    fn choose(
        &self,
        merchant: u32,
        input: &RoutingInput<'_>,
        tried: impl Iterator<Item = u16> + Clone,
    ) -> Choice {
        let routes = &*self.site.routes;
        let (at, rule) = routes.rule(input, &self.state.merchants.at(merchant).merchant.mch_id);
        let terms = self.terms(input, tried.clone().next());
        let mut context =
            RoutingContext { input, merchant, payer: None, terms, wallets: Wallets::default() };
        if rule.channels.iter().filter_map(|it| routes.filter(*it)).any(ChannelFilter::needs_payer)
        {
            self.read_payer(&mut context, rule, tried.clone().find_map(|it| routes.wallet(it)));
        }
        let signs =
            |channel| if terms.any() { self.check_agreement(channel, &context) } else { Ok(()) };
        let candidates = rule.channels.iter().enumerate().map(|(index, &channel)| Candidate {
            channel,
            weight: rule.weights.get(index).copied().unwrap_or(0),
            skip_reason: match tried.clone().any(|tried| tried == channel) {
                true => Some(SkipReason::Tried),
                false if context.wallets.is_ambiguous => Some(recurring::AMBIGUOUS),
                false => signs(channel)
                    .and_then(|()| self.check_eligible(channel, &context))
                    .and_then(|it| self.check_contract(channel, &context).map(|()| it))
                    .and_then(|it| self.check_payer_account(channel, it, &context).map(|()| it))
                    .and_then(|it| self.check_sale(channel, it, &context).map(|()| it))
                    .and_then(|it| self.check_available(channel, merchant, it))
                    .err(),
            },
        });
        Choice::new(at, candidates)
    }

    /// Fills in the payer's details and wallets. `used` is the wallet of an earlier attempt.
    #[inline]
    fn read_payer<'a>(
        &'a self,
        context: &mut RoutingContext<'a>,
        rule: &RouteRule,
        used: Option<&'a ShortText>,
    ) {
        let (input, routes) = (context.input, &*self.site.routes);
        let read = |(ip, content)| PayerDetails::read(input.method, input.scene, ip, content);
        let Some(payer) = input.payer.and_then(read) else { return };
        context.payer = Some(payer);
        context.wallets = Wallets::of(&payer, context.terms, routes, rule, used);
        if input.scene == Scene::Recurring {
            self.read_contract(context, rule, used);
        }
    }

    /// Checks that a channel can take the payment at all, and returns the receiving account.
    fn check_eligible(
        &self,
        channel: u16,
        context: &RoutingContext<'_>,
    ) -> Result<&str, SkipReason> {
        let contract = self.channel(channel).ok_or(SkipReason::Down)?;
        if context.input.flags.has(PayFlags::AUTHORISE) {
            self.can_authorise(contract, context.input)?;
        }
        if context.input.flags.has(PayFlags::SHARING) {
            self.can_freeze(context.merchant, channel, context.input)?;
        }
        if context.input.flags.has(PayFlags::CHECKOUT) {
            self.checkout_wallet(channel)
                .ok_or(SkipReason::Unsupported("the channel does not serve the checkout"))?;
        }
        let (filter, payer) = (self.site.routes.filter(channel), context.payer.as_ref());
        if let Some(filter) = filter {
            let wallet = filter.wallet.as_ref();
            if wallet.is_some_and(|wallet| !context.wallets.is_allowed(wallet)) {
                return Err(SkipReason::Unwanted);
            }
            if payer.is_some_and(|payer| filter.is_foreign(payer.payer_token)) {
                return Err(SkipReason::OtherPayer);
            }
            if wallet.is_some_and(|wallet| context.wallets.is_bound_to_other(wallet))
                && !((context.wallets.charges_contract || context.wallets.is_ambiguous)
                    && filter.agreement_role == AgreementRole::Charges)
            {
                return Err(SkipReason::OtherWallet);
            }
            if filter.agreement_role == AgreementRole::Signs && !context.terms.wechat {
                return Err(SkipReason::Unsupported("a `sign` channel only signs agreements"));
            }
        }
        let account = self
            .account(context.merchant, channel)
            .ok_or_else(|| self.why_no_account(context.merchant, channel))?;
        if contract.needs_payer() && context.input.payer.is_none() {
            return Err(SkipReason::PayerUnknown);
        }
        filter
            .map_or(Ok(()), |filter| filter.check(context.input, payer))
            .map_err(SkipReason::Unfit)?;
        let signers = &self.site.channels[usize::from(channel) - 1].signers;
        if signers.is_unsupported(account) {
            return Err(SkipReason::NoV2Key);
        }
        match payer.map_or(Ok(()), |payer| signers.check_payer(account, payer)) {
            Ok(()) => Ok(account),
            // The account lacks the checkout's appid, which is no fault of the payment link.
            Err(fault)
                if split_fault(fault).0 == "tags"
                    && context.input.flags.has(PayFlags::CHECKOUT) =>
            {
                Err(SkipReason::NoAccount)
            }
            Err(field) => Err(SkipReason::Unfit(field)),
        }
    }

    /// Checks that an [eligible](Self::check_eligible) channel can serve this account now.
    fn check_available(
        &self,
        channel_id: u16,
        merchant: u32,
        account: &str,
    ) -> Result<(), SkipReason> {
        let channel = &self.site.channels[usize::from(channel_id) - 1];
        let is_down = !channel.up && !self.is_reconnecting(channel_id);
        if self.is_drained_indefinitely(channel_id) {
            Err(SkipReason::Drained)
        } else if self.is_in_maintenance(channel_id) {
            Err(SkipReason::Maintenance)
        } else if is_down || channel.health.is_down || channel.signers.is_unconfirmed(account) {
            Err(SkipReason::Down)
        } else if !self.has_capacity_soon(channel_id) {
            Err(SkipReason::Full)
        } else if let Some(reason) = self.card_skip_reason(channel_id) {
            Err(reason)
        } else if !channel.is_reachable || !channel.up {
            Err(SkipReason::Unhealthy(crate::ALL_FAIL, None))
        } else {
            self.trip(channel_id, merchant, account)
                .map_or(Ok(()), |(trip, percent)| Err(SkipReason::Unhealthy(percent, Some(trip))))
        }
    }
}
