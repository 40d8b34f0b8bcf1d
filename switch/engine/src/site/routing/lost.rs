//! Finds the channels and accounts to which the lost log may have sent an order. The *lost log* is
//! the newest records, which a restore, or a restart without the majority, has discarded.
//!
//! An *account* is a merchant's identity at a provider. Each channel takes its accounts from one
//! named *account set*, in which a merchant has at most one. A second acquirer, for example, needs
//! a second set of the same *kind* (type of provider). A set's *default* account serves the
//! merchants that have no account of that kind, nor at another wallet. A *former* account was
//! replaced or removed after the restore.

use super::wallets::Wallets;
use super::{RoutingContext, RoutingInput, SkipReason};
use crate::Engine;
use crate::input::PayInput;
use crate::order::PayFlags;
use protocol::code::{Method, Scene};
use protocol::id::ShortText;
use protocol::money::Currency;
use std::sync::Arc;

impl Engine {
    /// The merchant's accounts that payments in the lost log may have used at a channel, the
    /// current one first.
    pub(crate) fn possible_accounts(
        &self,
        merchant: u32,
        channel: u16,
    ) -> impl Iterator<Item = &Arc<str>> {
        let all = self.known_accounts(merchant, channel);
        all.filter(move |it| !self.kind_excludes(merchant, channel, it))
    }

    /// All accounts that the merchant had in the channel's set, in the backup or since.
    ///
    /// Changes of accounts and sets are log records, so they may be lost too. A card channel can
    /// move into another set, so accounts of every set count if they are at its terminals. The
    /// set's default account counts even if the merchant has its own in another set or at another
    /// wallet, because the merchant may have got that one only after the payment.
    fn known_accounts(&self, merchant: u32, channel: u16) -> impl Iterator<Item = &Arc<str>> {
        let mut accounts = Vec::from_iter(self.account(merchant, channel));
        let Some(provider) = self.provider(channel) else { return accounts.into_iter() };
        let (entry, since_ms) =
            (self.state.merchants.at(merchant), self.restore_window().earliest_ms);
        let former = |owner| self.state.former_accounts.since(owner, since_ms);
        let own = || entry.accounts.iter().chain(former(Some(entry.merchant.mch_id)));
        let is_possible_set = |set: &ShortText| match provider.cards {
            Some(_) => crate::kind_of_set(set.as_str()) == provider.kind.as_str(),
            None => *set == provider.set,
        };
        // An empty former account records that the merchant used the default account.
        let used_default = own().any(|(set, account)| account.is_empty() && is_possible_set(set));
        let defaults = self.state.default_accounts.iter().chain(former(None)).filter(|(set, _)| {
            let lacks_own_account = match *set == provider.set {
                true => entry.accounts.of(set).is_none(),
                false => !entry.accounts.has_kind_of(set),
            };
            (lacks_own_account || used_default) && !self.contract(channel).rules.needs_own_account
        });
        for (set, account) in own().chain(defaults) {
            let is_served = provider.cards.as_ref().is_none_or(|it| it.serves_account(account));
            if is_possible_set(set)
                && is_served
                && !account.is_empty()
                && !accounts.contains(&account)
            {
                accounts.push(account);
            }
        }
        accounts.into_iter()
    }

    /// Whether the merchant has more than one [possible account](Self::possible_accounts).
    pub(crate) fn had_several_accounts(&self, merchant: u32, channel: u16) -> bool {
        self.possible_accounts(merchant, channel).nth(1).is_some()
    }

    /// The channels of a payment's route at which only the lost log can have given the merchant an
    /// account. Such an assignment leaves no trace, so it is suspected wherever the merchant has no
    /// possible account, but has one at another channel of the route, in a set of the same kind.
    pub(crate) fn unassigned_channels(
        &self,
        merchant: u32,
        pay: &PayInput<'_>,
    ) -> impl Iterator<Item = u16> {
        let (_, rule) = self.site.routes.rule(&RoutingInput::of(pay), &pay.origin.mch_id);
        let providers = rule.channels.iter().filter_map(|it| Some((*it, self.provider(*it)?)));
        let unassigned = providers.clone().filter(move |(channel, own)| {
            let mut others =
                providers.clone().filter(|(_, it)| it.kind == own.kind && it.set != own.set);
            self.known_accounts(merchant, *channel).next().is_none()
                && others.any(|(other, _)| self.possible_accounts(merchant, other).next().is_some())
        });
        unassigned.map(|(channel, _)| channel)
    }

    /// The channels that could have taken an unknown order, whatever their health. `is_checkout`
    /// means that the order is a payment of the hosted checkout.
    pub(crate) fn possible_channels(
        &self,
        merchant: u32,
        pay: Option<&PayInput<'_>>,
        is_checkout: bool,
    ) -> Vec<u16> {
        let could_take = |channel: &u16| {
            self.possible_accounts(merchant, *channel).next().is_some()
                && (!is_checkout || self.checkout_wallet(*channel).is_some())
                && pay.is_none_or(|pay| self.could_take(*channel, merchant, pay))
        };
        let all = self.config.channels.iter().map(|channel| channel.id);
        all.filter(|it| self.channel(*it).is_none() || could_take(it)).collect()
    }

    /// Whether the lost log may have routed this payment to the channel. Requires that the merchant
    /// has a [possible account](Self::possible_accounts) there.
    fn could_take(&self, channel: u16, merchant: u32, pay: &PayInput<'_>) -> bool {
        // A flag, such as profit sharing, can only exclude channels. Without flags, the check
        // therefore misses no channel that the lost log may have used.
        let input = &RoutingInput { flags: PayFlags::NONE, ..RoutingInput::of(pay) };
        let (_, rule) = self.site.routes.rule(input, &pay.origin.mch_id);
        let (terms, wallets) = (self.terms(input, None), Wallets::default());
        let mut context = RoutingContext { input, merchant, payer: None, terms, wallets };
        self.read_payer(&mut context, rule, None);
        // Routes are not in the log and may have changed, so channels outside today's route count
        // too. The exception is one that cannot be queried, as waiting for it would block payments.
        let may_have_been_routed =
            !self.is_unqueryable(channel) || rule.channels.contains(&channel);
        match self.check_eligible(channel, &context) {
            // `NoV2Key` means that the account lacks its key for WeChat Pay's API v2 now. Keys are
            // in the log, so the key may be lost too, or a former account may have had one.
            Ok(_) | Err(SkipReason::NoV2Key) => may_have_been_routed,
            // The merchant has no usable account now, but the lost log may have used another.
            Err(SkipReason::NoAccount | SkipReason::NoDefault) => {
                may_have_been_routed
                    && self
                        .site
                        .routes
                        .filter(channel)
                        .is_none_or(|it| it.accepts(pay.method, pay.currency))
            }
            // A former account may have taken a payer whom the current one cannot.
            Err(SkipReason::Unfit(_)) if self.had_several_accounts(merchant, channel) => {
                let filter = self.site.routes.filter(channel);
                may_have_been_routed
                    && filter.is_none_or(|it| it.check(input, context.payer.as_ref()).is_ok())
            }
            Err(reason) => matches!(reason, SkipReason::Down),
        }
    }

    /// Whether a payment at this channel can have had this currency.
    pub(crate) fn could_charge_in(&self, channel: u16, currency: Currency) -> bool {
        match self.site.routes.filter(channel).map(|it| &it.currencies[..]) {
            None | Some([]) => currency.exponent().is_some(),
            Some(listed) => listed.contains(&currency),
        }
    }

    /// Default values for the fields that only a lost payment's request contained.
    pub(crate) fn typical_payment(&self, channel: u16) -> (Method, Scene, Currency) {
        let filter = self.site.routes.filter(channel);
        let method = filter.and_then(|it| it.methods.first().copied()).unwrap_or(Method::Wallet);
        let scene = if method == Method::Micropay { Scene::Pos } else { Scene::Web };
        let currency = filter.and_then(|it| it.currencies.first().copied());
        (method, scene, currency.or(Currency::new(*b"CNY")).expect("three letters"))
    }
}
