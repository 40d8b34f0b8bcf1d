//! Routing for a merchant that has several accounts at one kind of provider. Each account belongs
//! to a named *set*, and each channel uses the accounts of one set.

use super::table::{AgreementRole, RouteRule};
use super::{RoutingContext, SkipReason};
use crate::Engine;
use crate::order::PayFlags;
use protocol::code::Method;
use protocol::id::ShortText;
use protocol::money::Currency;

/// A set, a channel that uses it, and the merchant's account there.
type ChannelAccount<'a> = (&'a ShortText, u16, &'a str);

impl Engine {
    /// Checks that the payer's token is valid at this account. The token is an openid (the payer's
    /// ID within one WeChat app, or *appid*) or an agreement to recurring charges.
    ///
    /// Unless the tag `appid` says otherwise, the token was issued for the merchant's first
    /// account: that of the unnamed set, or else of the lowest channel ID. Routes and health must
    /// not affect this, because they change just when the second account is needed.
    #[inline]
    pub(super) fn check_payer_account(
        &self,
        channel: u16,
        account: &str,
        context: &RoutingContext<'_>,
    ) -> Result<(), SkipReason> {
        let payer = context.payer.as_ref();
        let Some(payer) =
            payer.filter(|it| it.method == Method::Wallet && !it.payer_token.is_empty())
        else {
            return Ok(());
        };
        // Only one account can sign, whichever application has issued the openid.
        let may_choose = self.site.routes.agreement_role(channel) != AgreementRole::Signs;
        let Some(own) = self.provider(channel).filter(|_| may_choose) else { return Ok(()) };
        let is_agreement = self.contract(channel).rules.needs_own_account;
        let accounts =
            self.wallet_accounts(own.kind, is_agreement, context.merchant, context.input.currency);
        let first = first_of(own.kind, accounts.clone());
        let first = first.filter(|(set, ..)| **set != own.set);
        let appid = |channel: u16, account| {
            self.site.channels[usize::from(channel) - 1].signers.appid(account, payer)
        };
        let is_valid = match (appid(channel, account), payer.encoded_tag("appid"), first) {
            (_, _, Some((_, _, first))) if is_agreement => first == account,
            (None, ..) | (_, None, None) => true,
            (Some(id), None, Some((_, at, first))) => {
                appid(at, first).ok_or(SkipReason::Down)? == id
            }
            // `Unfit` would make the checkout tell the payer that a valid payment link is void.
            (Some(id), Some(tag), _) if context.input.flags.has(PayFlags::CHECKOUT) => {
                return if id.as_bytes() == tag { Ok(()) } else { Err(SkipReason::NoAccount) };
            }
            (Some(id), Some(tag), _) => {
                let is_tagged = |id: ShortText| id.as_bytes() == tag;
                let others = accounts.filter(|(set, ..)| **set != own.set);
                let mut others = others.filter_map(|(_, at, account)| appid(at, account));
                // In the unnamed set, a tag that no account knows may be the merchant's own data.
                is_tagged(id) || own.set == own.kind && !others.any(is_tagged)
            }
        };
        if is_valid { Ok(()) } else { Err(SkipReason::Unfit("payer_token")) }
    }

    /// The account that takes the merchant's recurring charges at a kind of provider.
    pub(crate) fn agreement_account(
        &self,
        kind: ShortText,
        merchant: u32,
        currency: Currency,
    ) -> Option<&str> {
        let accounts = self.wallet_accounts(kind, true, merchant, currency);
        first_of(kind, accounts).map(|(.., account)| account)
    }

    /// The merchant's accounts for recurring charges, or for other wallet payments.
    fn wallet_accounts<'a>(
        &'a self,
        kind: ShortText,
        is_agreement: bool,
        merchant: u32,
        currency: Currency,
    ) -> impl Iterator<Item = ChannelAccount<'a>> + Clone + use<'a> {
        self.config.channels.iter().filter_map(move |it| {
            let provider = it.provider.as_ref().filter(|provider| provider.kind == kind)?;
            let is_alike = it.rules.needs_own_account == is_agreement
                && self.site.routes.agreement_role(it.id) != AgreementRole::Signs
                && self.site.routes.filter(it.id)?.accepts(Method::Wallet, currency);
            let account = self.account(merchant, it.id).filter(|_| is_alike)?;
            Some((&provider.set, it.id, &**account))
        })
    }

    /// Returns (rule index, channel ID) for each channel that can take some payment of its rule in
    /// this shard. The default route comes last. It may walk over all merchants.
    pub fn usable_routes(&self) -> Vec<(usize, u16)> {
        let rules = self.site.routes.rules.iter().chain([&self.site.routes.default_route]);
        let usable = rules.enumerate().flat_map(|(at, rule)| {
            let channels = rule.channels.iter().filter(move |it| self.is_usable(rule, **it));
            channels.map(move |it| (at, *it))
        });
        usable.collect()
    }

    fn is_usable(&self, rule: &RouteRule, channel: u16) -> bool {
        let merchants = &self.state.merchants;
        let has_account = |merchant| self.account(merchant, channel).is_some();
        self.site.routes.filter(channel).is_none_or(|it| {
            overlap(it.methods, &rule.methods) && overlap(&it.currencies, &rule.currencies)
        }) && match &rule.merchants[..] {
            _ if self.provider(channel).is_none() => true,
            [] => (0..merchants.entries().len() as u32).any(has_account),
            listed => listed.iter().filter_map(|it| merchants.find(it)).any(has_account),
        }
    }
}

fn first_of<'a>(
    kind: ShortText,
    accounts: impl Iterator<Item = ChannelAccount<'a>>,
) -> Option<ChannelAccount<'a>> {
    accounts.min_by_key(|(set, ..)| **set != kind)
}

/// Whether two lists have a value in common. An empty list allows everything.
fn overlap<T: PartialEq>(a: &[T], b: &[T]) -> bool {
    a.is_empty() || b.is_empty() || a.iter().any(|it| b.contains(it))
}
