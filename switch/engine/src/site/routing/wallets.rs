//! Which wallets a payment may use. A payer who was promised one wallet must not get another.

use super::agreement::Terms;
use super::table::{AgreementRole, RouteRule, Routes};
use crate::payer::PayerDetails;
use protocol::code::Method;
use protocol::id::ShortText;

/// The tag with which a caller names wallets: `alipay,unionpay` allows only these, `-wechatpay`
/// excludes one.
pub const WALLETS_TAG: &str = "wallets";

/// The wallets that one payment may use.
#[derive(Clone, Copy, Default)]
pub(super) struct Wallets<'a> {
    /// The value of the tag `wallets`.
    tag: Option<&'a str>,
    /// The only wallet that the payment may use, if it is bound to one.
    bound: Option<&'a ShortText>,
    /// Whether the payment is a recurring charge that belongs to WeChat Pay.
    pub(super) charges_contract: bool,
    /// Whether the payment is a recurring charge that may belong to WeChat Pay or to another.
    pub(super) is_ambiguous: bool,
}

impl<'a> Wallets<'a> {
    /// `used` is the wallet of an earlier attempt. It overrides the route's order, which a reload
    /// may have changed since.
    pub(super) fn of(
        payer: &PayerDetails<'a>,
        terms: Terms,
        routes: &'a Routes,
        rule: &RouteRule,
        used: Option<&'a ShortText>,
    ) -> Self {
        let (tag, token) = (payer.encoded_tag(WALLETS_TAG), payer.payer_token);
        // Tags are UTF-8. If one were not, it would name no wallet.
        let tag = tag.map(|tag| str::from_utf8(tag).unwrap_or("?"));
        let is_bound = match payer.method {
            // The terms of an agreement determine the wallets, but a token is valid at only one.
            _ if terms.any() => terms.alipay && terms.wechat && !token.is_empty(),
            Method::Micropay => true,
            // A token identifies the payer at one wallet, and the caller needs each wallet's SDK.
            Method::Wallet => tag.is_none() || !token.is_empty(),
            Method::QrCode => tag.is_none() && !rule.any_wallet,
            Method::Card | Method::Bank => false,
        };
        let first = || {
            // Accounts and health are ignored, because the caller cannot know them.
            let filters = rule.channels.iter().filter_map(|channel| routes.filter(*channel));
            let filters = filters.filter(|it| match it.agreement_role {
                AgreementRole::None => true,
                AgreementRole::Signs => terms.wechat,
                AgreementRole::Charges => false,
            });
            let mut wallets =
                filters.filter(|it| !it.is_foreign(token)).filter_map(|it| it.wallet.as_ref());
            // A barcode belongs to one wallet, whatever the tag says.
            wallets.find(|wallet| payer.method == Method::Micropay || tag_allows(tag, wallet))
        };
        let bound = if is_bound { used.or_else(first) } else { None };
        Self { tag, bound, ..Self::default() }
    }

    /// Whether the caller's tag lists the wallet, as opposed to not excluding it.
    pub(super) fn is_named(&self, wallet: &ShortText) -> bool {
        let mut names = self.tag.unwrap_or_default().split(',');
        names.any(|name| name.trim().eq_ignore_ascii_case(wallet.as_str()))
    }

    /// Whether the caller's tag allows the wallet.
    pub(super) fn is_allowed(&self, wallet: &ShortText) -> bool {
        tag_allows(self.tag, wallet)
    }

    pub(super) fn is_bound_to_other(&self, wallet: &ShortText) -> bool {
        self.bound.is_some_and(|kept| kept != wallet)
    }
}

fn tag_allows(tag: Option<&str>, wallet: &ShortText) -> bool {
    let names = tag.unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty());
    let matches = |name: &str| name.eq_ignore_ascii_case(wallet.as_str());
    let is_excluded = names.clone().filter_map(|name| name.strip_prefix('-')).any(matches);
    let mut allowed = names.filter(|name| !name.starts_with('-')).peekable();
    !is_excluded && (allowed.peek().is_none() || allowed.any(matches))
}
