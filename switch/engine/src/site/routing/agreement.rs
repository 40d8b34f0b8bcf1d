//! Routing of a payment that also signs an agreement: the payer's consent to recurring charges.
//!
//! Such a payment goes only to the account that later recurring charges will use. Any other channel
//! would take the money without creating a usable agreement.

use super::table::AgreementRole;
use super::{RoutingContext, RoutingInput, SkipReason};
use crate::config::ChannelConfig;
use crate::{Engine, Level};
use books::Day;
use protocol::code::Method;
use protocol::message::Tags;

pub(crate) const ALIPAY: &str = "alipay";
pub(crate) const WECHAT_PAY: &str = "wechatpay";
const FIRST_DATE: &str = "to.alipay.sign_first_date";
const BEIJING_OFFSET_MIN: i16 = 8 * 60;
pub(crate) const NEEDS_ACCOUNT: &str =
    "signing needs the merchant's own account at an `agreement` channel";

/// The wallets at which a payment requests an agreement. Their adapters validate the terms.
#[derive(Clone, Copy, Default)]
pub(crate) struct Terms {
    pub(super) alipay: bool,
    pub(super) wechat: bool,
}

impl Terms {
    #[inline]
    fn of_tag(name: &[u8]) -> Self {
        let alipay = name.starts_with(b"to.alipay.sign_");
        Self { alipay, wechat: name.starts_with(b"to.wechatpay.sign_") }
    }

    #[inline]
    pub(crate) fn of(tags: Tags<'_>) -> Self {
        tags.pairs().map(|(name, _)| Self::of_tag(name)).fold(Self::default(), |a, b| Self {
            alipay: a.alipay | b.alipay,
            wechat: a.wechat | b.wechat,
        })
    }

    #[inline]
    fn of_content(content: &[u8]) -> Self {
        tags_of(content).map(Self::of).unwrap_or_default()
    }

    #[inline]
    pub(crate) fn any(self) -> bool {
        self.alipay || self.wechat
    }
}

/// Whether a tag of this name requests an agreement.
pub fn is_sign_tag(name: &[u8]) -> bool {
    Terms::of_tag(name).any()
}

/// Whether a payment's tags request an agreement that the level allows. This decides which
/// payments' tags are stored, so a change needs a format level.
#[inline]
pub(crate) fn requests_agreement(content: &[u8], level: Level) -> bool {
    let Terms { alipay, wechat } = Terms::of_content(content);
    alipay && level.signs_agreements() || wechat && level.signs_wechat_agreements()
}

/// Finds the tags. For speed, it skips the notify target, payer token and device ID unparsed.
#[inline]
fn tags_of(content: &[u8]) -> Option<Tags<'_>> {
    let rest = (0..3).try_fold(content, |rest, _| rest.get(1 + usize::from(*rest.first()?)..))?;
    rest.split_first().map(|(&count, encoded)| Tags { count, encoded })
}

impl Engine {
    /// The wallets at which the payment may sign an agreement. A leader that lacks the tags assumes
    /// all of them if the first attempt's channel could have signed one.
    #[inline]
    pub(super) fn terms(&self, input: &RoutingInput<'_>, first_channel: Option<u16>) -> Terms {
        if let Some((_, content)) = input.payer {
            return Terms::of_content(content);
        }
        let may_sign =
            input.method == Method::Wallet && first_channel.is_some_and(|it| self.could_sign(it));
        Terms { alipay: may_sign, wechat: may_sign }
    }

    /// Whether an agreement may have been signed at the channel. Accounts may have changed since
    /// the first attempt, so they are ignored.
    fn could_sign(&self, channel: u16) -> bool {
        let is_alipay =
            |it: &ChannelConfig| it.provider.as_ref().is_some_and(|it| it.kind.as_str() == ALIPAY);
        self.site.routes.agreement_role(channel) == AgreementRole::Signs
            || is_alipay(self.contract(channel))
                && self.config.channels.iter().any(|it| it.rules.needs_own_account && is_alipay(it))
    }

    /// Checks that the channel would offer the agreement, and that it could then be charged.
    #[cold]
    pub(super) fn check_agreement(
        &self,
        channel: u16,
        context: &RoutingContext<'_>,
    ) -> Result<(), SkipReason> {
        let contract = self.channel(channel).ok_or(SkipReason::Down)?;
        let provider = contract.provider.as_ref().filter(|_| contract.rules.offers);
        let kind = provider.map(|it| it.kind).unwrap_or_default();
        let signs = self.site.routes.agreement_role(channel) == AgreementRole::Signs;
        let Terms { alipay, wechat } = context.terms;
        // Alipay's adapter gives a more exact cause.
        if wechat && context.input.method != Method::Wallet {
            return Err(SkipReason::Unfit("method: only a WALLET payment can sign an agreement"));
        }
        match kind.as_str() {
            ALIPAY if !alipay => Err("signing there needs the tags `to.alipay.sign_*`"),
            ALIPAY => Ok(()),
            WECHAT_PAY if !wechat => Err("signing there needs the tags `to.wechatpay.sign_*`"),
            WECHAT_PAY if signs => Ok(()),
            WECHAT_PAY => Err("only a `sign` channel can sign an agreement"),
            _ => Err("the channel cannot sign agreements"),
        }
        .map_err(SkipReason::Unsupported)?;
        let recurring_account = self
            .agreement_account(kind, context.merchant, context.input.currency)
            .ok_or(SkipReason::Unsupported(NEEDS_ACCOUNT))?;
        if self.account(context.merchant, channel).is_none_or(|it| **it != *recurring_account) {
            return Err(SkipReason::NoAccount);
        }
        // The date is checked here because the adapter's validation has no clock.
        let payer = context.payer.filter(|_| kind.as_str() == ALIPAY);
        let date = payer.and_then(|it| it.tag(FIRST_DATE)?.parse::<Day>().ok());
        match date.is_some_and(|it| it < Day::local(self.now.wall_us / 1000, BEIJING_OFFSET_MIN)) {
            true => Err(SkipReason::Unfit(FIRST_DATE)),
            false => Ok(()),
        }
    }
}
