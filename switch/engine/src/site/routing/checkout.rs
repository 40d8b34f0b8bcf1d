//! The wallets that the hosted checkout can offer.

use super::table::{AgreementRole, RouteRule, allows};
use crate::{Engine, signer};
use protocol::code::{Method, Scene};
use protocol::id::{MchId, ShortText};
use protocol::message::{PageApp, PageApps, WalletRoute, WithoutH5};
use protocol::money::Currency;

impl Engine {
    /// The channel's wallet, if the checkout may use the channel. A channel without offers might
    /// charge at once, or undo a payment that its payer abandons.
    pub(super) fn checkout_wallet(&self, channel: u16) -> Option<ShortText> {
        let is_ordinary = self.site.routes.agreement_role(channel) == AgreementRole::None;
        self.wallet(channel).filter(|_| self.has_offers(channel) && is_ordinary)
    }

    /// The wallets through which the merchant can be paid some amount.
    pub(crate) fn wallet_routes(&self, merchant: u32, currency: Currency) -> Vec<WalletRoute> {
        let mut routes: Vec<WalletRoute> = Vec::new();
        for method in [Method::QrCode, Method::Wallet] {
            for (_, _, route) in self.checkout_channels(merchant, method, currency) {
                let WalletRoute { wallet, is_up, .. } = route;
                match routes.iter_mut().find(|it| (it.wallet, it.method) == (wallet, method)) {
                    Some(known) => known.is_up |= is_up,
                    None => routes.push(route),
                }
            }
        }
        routes
    }

    /// Whether the merchant's links and codes can be paid in a currency, if its wallets are up.
    pub fn has_checkout_route(&self, mch_id: &MchId, currency: Currency) -> bool {
        let merchant = self.state.merchants.find(mch_id);
        merchant.is_some_and(|it| !self.wallet_routes(it, currency).is_empty())
    }

    /// The WeChat apps (appids) in which the merchant can be paid. Returns `None` if a channel of
    /// that wallet may accept any, because it has no built-in adapter or this site lacks its keys.
    pub(crate) fn page_apps(&self, merchant: u32, currency: Currency) -> Option<PageApps> {
        let (mut all, mut listed, mut unlisted) = (PageApps::default(), None, Vec::new());
        for (channel, account, route) in self.checkout_channels(merchant, Method::Wallet, currency)
        {
            let signers = &self.site.channels[usize::from(channel) - 1].signers;
            let Some(apps) = signers.page_apps(account) else {
                unlisted.push(route.wallet);
                continue;
            };
            listed = Some(route.wallet);
            all.0.extend(apps.into_iter().map(|(appid, has_secret)| {
                let account = if has_secret { account } else { "" };
                PageApp { appid, account: signer(account), is_up: route.is_up }
            }));
        }
        (!unlisted.contains(&listed?)).then_some(all)
    }

    /// The wallets that the merchant's page does not offer in a phone's browser: those that staff
    /// have turned off, and those whose global accounts lack a store's name and address.
    pub(crate) fn without_h5(&self, merchant: u32, currency: Currency) -> WithoutH5 {
        let off = self.state.merchants.at(merchant).merchant.settings.without_h5();
        let channels = Vec::from_iter(self.checkout_channels(merchant, Method::Wallet, currency));
        let lacks_store = |(channel, account, _): &(u16, &str, WalletRoute)| {
            self.profile_at(merchant, *channel, account).is_some_and(|it| it.name.is_empty())
        };
        WithoutH5::matching(|wallet| {
            let mut own = channels.iter().filter(|it| it.2.wallet.as_str() == wallet).peekable();
            off.wallets().any(|it| it == wallet) || own.peek().is_some() && own.all(lacks_store)
        })
    }

    /// Whether a QR code of the merchant's page may be an order that cannot be closed at once.
    pub(crate) fn closes_late(&self, merchant: u32, currency: Currency) -> bool {
        let mut channels = self.checkout_channels(merchant, Method::QrCode, currency);
        channels.any(|(channel, ..)| self.contract(channel).close_delay_us() > 0)
    }

    /// The channels that can take the checkout's payments, each with the merchant's account there.
    fn checkout_channels(
        &self,
        merchant: u32,
        method: Method,
        currency: Currency,
    ) -> impl Iterator<Item = (u16, &str, WalletRoute)> {
        self.reachable_channels(merchant, method, currency).into_iter().filter_map(move |channel| {
            self.site.routes.filter(channel).filter(|it| it.accepts(method, currency))?;
            let wallet = self.checkout_wallet(channel)?;
            let account: &str = self.account(merchant, channel)?;
            self.can_sell(merchant, channel, account, currency, None).ok()?;
            // A wallet that is slow or fails some charges may be the only one that a payer has.
            let is_up = matches!(
                self.check_available(channel, merchant, account),
                Ok(()) | Err(super::SkipReason::Unhealthy(..crate::ALL_FAIL, _))
            );
            Some((channel, account, WalletRoute { wallet, method, is_up }))
        })
    }

    fn reachable_channels(&self, merchant: u32, method: Method, currency: Currency) -> Vec<u16> {
        let matches = |rule: &&RouteRule| {
            allows(&rule.methods, &method)
                && allows(&rule.scenes, &Scene::Web)
                && allows(&rule.currencies, &currency)
                && allows(&rule.merchants, &self.state.merchants.at(merchant).merchant.mch_id)
        };
        let mut channels = Vec::new();
        let routes = &self.site.routes;
        for rule in routes.rules.iter().chain([&routes.default_route]).filter(matches) {
            channels.extend_from_slice(&rule.channels);
            if rule.amount_min <= 1 && rule.amount_max == 0 {
                break;
            }
        }
        channels
    }
}
