//! Where a lost part of the log may have sent an order.

use super::wallets::Wallets;
use super::{Passed, Seeker, Wish};
use crate::Engine;
use crate::input::PayInput;
use crate::order::PayFlags;
use crate::payer::PayerDetails;
use protocol::code::{Method, Scene};
use protocol::money::Currency;
use std::sync::Arc;

impl Engine {
    /// The merchant's accounts that a lost log can have charged at a channel, the current one first.
    /// That log may have moved a card channel into another set, or have charged a default account
    /// before the merchant got its own in another set.
    pub(crate) fn lost_accounts(
        &self,
        merchant: u32,
        channel: u16,
    ) -> impl Iterator<Item = &Arc<str>> {
        let own = &self.state.merchants.at(merchant).accounts;
        let defaults = self.state.accounts_of_all.iter().filter(|(set, _)| !own.has_kind_of(set));
        let others = own.iter().chain(defaults).filter_map(move |(set, account)| {
            let service = self.service(channel).filter(|it| it.set != *set)?;
            let is_same_kind = crate::kind_of_set(set.as_str()) == service.kind.as_str();
            (is_same_kind && service.cards.as_ref()?.charges(account)).then_some(account)
        });
        let former_default = || {
            let service = self.service(channel).filter(|it| own.of(&it.set).is_none())?;
            self.state.accounts_of_all.of(&service.set).filter(|account| {
                !self.contract(channel).rules.needs_own_account
                    && service.cards.as_ref().is_none_or(|it| it.charges(account))
            })
        };
        self.account(merchant, channel).or_else(former_default).into_iter().chain(others)
    }

    /// The channels of a payment's route at which a lost log can have given the merchant a further
    /// account of a kind that it has.
    pub(crate) fn unassigned_channels(
        &self,
        merchant: u32,
        pay: &PayInput<'_>,
    ) -> impl Iterator<Item = u16> {
        let (_, rule) = self.site.routes.rule(&Wish::of(pay), &pay.origin.mch_id);
        let services = rule.channels.iter().filter_map(|it| Some((*it, self.service(*it)?)));
        let unassigned = services.clone().filter(move |(channel, own)| {
            let mut others =
                services.clone().filter(|(_, it)| it.kind == own.kind && it.set != own.set);
            self.lost_accounts(merchant, *channel).next().is_none()
                && others.any(|(other, _)| self.account(merchant, other).is_some())
        });
        unassigned.map(|(channel, _)| channel)
    }

    /// The channels that could have taken an unknown order, whatever their health.
    pub(crate) fn possible_channels(
        &self,
        merchant: u32,
        pay: Option<&PayInput<'_>>,
        is_try: bool,
    ) -> Vec<u16> {
        let could_take = |channel: &u16| {
            self.lost_accounts(merchant, *channel).next().is_some()
                && (!is_try || self.checkout_wallet(*channel).is_some())
                && pay.is_none_or(|pay| self.could_take(*channel, merchant, pay))
        };
        let all = self.config.channels.iter().map(|channel| channel.number);
        all.filter(|it| self.channel(*it).is_none() || could_take(it)).collect()
    }

    /// For a channel at which the merchant has [some account](Self::lost_accounts).
    fn could_take(&self, channel: u16, merchant: u32, pay: &PayInput<'_>) -> bool {
        // Flags only narrow the choice.
        let wish = &Wish { flags: PayFlags::NONE, ..Wish::of(pay) };
        let (_, rule) = self.site.routes.rule(wish, &pay.origin.mch_id);
        let payer = PayerDetails::read(pay.method, pay.scene, pay.client_ip, pay.content);
        let wallets = payer.map(|payer| Wallets::of(&payer, (&*self.site.routes, rule), None));
        let seeker = Seeker { wish, merchant, payer, wallets: wallets.unwrap_or_default() };
        // Routes are not in the log. They are trusted only where the alternative is an outage.
        let is_routed = !self.is_unqueryable(channel) || rule.channels.contains(&channel);
        match self.suits(channel, &seeker) {
            Ok(_) => is_routed,
            Err(Passed::NoAccount) => {
                is_routed
                    && self
                        .site
                        .routes
                        .takes(channel)
                        .is_none_or(|it| it.accepts(pay.method, pay.currency))
            }
            Err(passed) => matches!(passed, Passed::Down),
        }
    }

    /// Whether a payment at this channel can have had this currency.
    pub(crate) fn could_charge_in(&self, channel: u16, currency: Currency) -> bool {
        match self.site.routes.takes(channel).map(|it| &it.currencies[..]) {
            None | Some([]) => currency.exponent().is_some(),
            Some(listed) => listed.contains(&currency),
        }
    }

    /// Stands in for what only the request of a lost payment could tell.
    pub(crate) fn typical_payment(&self, channel: u16) -> (Method, Scene, Currency) {
        let takes = self.site.routes.takes(channel);
        let method = takes.and_then(|it| it.methods.first().copied()).unwrap_or(Method::Wallet);
        let scene = if method == Method::Micropay { Scene::Pos } else { Scene::Web };
        let currency = takes.and_then(|it| it.currencies.first().copied());
        (method, scene, currency.or(Currency::new(*b"CNY")).expect("three letters"))
    }
}
