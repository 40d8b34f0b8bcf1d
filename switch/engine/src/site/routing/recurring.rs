//! Chooses the wallet of a recurring charge.
//!
//! Both wallets take the same request, and its token does not show who issued it. The token is a
//! secret, and the wrong wallet would report that the payer has no agreement. So a charge that may
//! belong to either is rejected. Health and the order of the route are ignored, because an outage
//! must not send one wallet's token to another.

use super::table::{AgreementRole, RouteRule};
use super::{Choice, RoutingContext, SkipReason};
use crate::Engine;
use protocol::id::ShortText;

pub(super) const AMBIGUOUS: SkipReason = SkipReason::Unfit(
    "tags: the merchant has several accounts for recurring charges, so name one wallet in `wallets`",
);

impl Choice {
    /// Whether the payment is a recurring charge that has to name its wallet.
    pub(crate) fn is_ambiguous(&self) -> bool {
        self.candidates().iter().any(|it| it.skip_reason == Some(AMBIGUOUS))
    }
}

impl Engine {
    /// Checks that WeChat Pay's recurring channels get its charges, and no others. This depends on
    /// today's routes and accounts, so it does not limit where a restore looks for a lost charge.
    #[inline]
    pub(super) fn check_contract(
        &self,
        channel: u16,
        context: &RoutingContext<'_>,
    ) -> Result<(), SkipReason> {
        match (self.charges_contracts(channel), context.wallets.charges_contract) {
            (true, false) => {
                Err(SkipReason::Unsupported("another channel has the merchant's recurring charges"))
            }
            (false, true) => Err(SkipReason::OtherWallet),
            _ => Ok(()),
        }
    }

    /// Decides whether a recurring charge belongs to WeChat Pay. `used` is the wallet of an earlier
    /// attempt.
    pub(super) fn read_contract(
        &self,
        context: &mut RoutingContext<'_>,
        rule: &RouteRule,
        used: Option<&ShortText>,
    ) {
        let (routes, input) = (&self.site.routes, context.input);
        let serves = |at: &u16| {
            self.charges_contracts(*at)
                && self.account(context.merchant, *at).is_some()
                && routes.filter(*at).is_some_and(|it| it.accepts(input.method, input.currency))
        };
        // An account counts even if today's route omits its channel.
        let own = self.config.channels.iter().find(|it| serves(&it.id));
        let Some(wallet) = own.map(|it| routes.wallet(it.id)) else { return };
        let is_named = wallet.is_some_and(|it| context.wallets.is_named(it));
        let rivals = || self.rival_channels(rule, context, is_named);
        let is_alone = rule.channels.iter().any(serves) && rivals().next().is_none();
        let is_ambiguous = wallet.is_some_and(|it| context.wallets.is_allowed(it))
            && rivals().any(|it| routes.wallet(it) != wallet);
        context.wallets.charges_contract = is_alone && (used.is_none() || used == wallet);
        context.wallets.is_ambiguous = is_ambiguous && used.is_none();
    }

    fn charges_contracts(&self, channel: u16) -> bool {
        self.site.routes.agreement_role(channel) == AgreementRole::Charges
    }

    /// The other channels to which the charge may belong. One without a wallet counts unless the
    /// tag `wallets` names WeChat Pay.
    fn rival_channels(
        &self,
        rule: &RouteRule,
        context: &RoutingContext<'_>,
        is_named: bool,
    ) -> impl Iterator<Item = u16> {
        let (routes, merchant) = (&self.site.routes, context.merchant);
        let accounts = &self.state.merchants.at(merchant).accounts;
        let recurring = self.config.channels.iter().filter(move |it| {
            it.rules.needs_own_account
                && it.provider.as_ref().is_some_and(|it| accounts.of(&it.set).is_some())
        });
        let routed = rule.channels.iter().copied().filter(move |it| {
            let (filter, payer) = (routes.filter(*it), context.payer.as_ref());
            self.account(merchant, *it).is_some()
                && filter.is_none_or(|it| it.check(context.input, payer).is_ok())
        });
        recurring.map(|it| it.id).chain(routed).filter(move |it| {
            !self.charges_contracts(*it)
                && routes.wallet(*it).map_or(!is_named, |it| context.wallets.is_allowed(it))
        })
    }
}
