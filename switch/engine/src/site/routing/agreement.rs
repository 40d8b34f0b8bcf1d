//! Routing of a payment that also signs an agreement: the payer's consent to recurring charges.
//!
//! Such a payment goes only to the account that later recurring charges will use. Any other channel
//! would take the money without creating a usable agreement.

use super::{RoutingContext, SkipReason};
use crate::Engine;
use books::Day;
use protocol::code::Method;
use protocol::message::Tags;

/// A tag with this prefix requests an agreement. The adapter validates the terms.
pub const SIGN_TAG_PREFIX: &[u8] = b"to.alipay.sign_";
const FIRST_DATE: &str = "to.alipay.sign_first_date";
const BEIJING_OFFSET_MIN: i16 = 8 * 60;

#[inline]
pub(crate) fn has_terms(tags: Tags<'_>) -> bool {
    tags.pairs().any(|(name, _)| name.starts_with(SIGN_TAG_PREFIX))
}

/// Whether a payment's tags request an agreement. This also decides which payments' tags are
/// stored, so a change needs a format level.
#[inline]
pub(crate) fn requests_agreement(content: &[u8]) -> bool {
    tags_of(content).is_some_and(has_terms)
}

/// Finds the tags. For speed, it skips the notify target, payer token and device ID unparsed.
#[inline]
fn tags_of(content: &[u8]) -> Option<Tags<'_>> {
    let rest = (0..3).try_fold(content, |rest, _| rest.get(1 + usize::from(*rest.first()?)..))?;
    rest.split_first().map(|(&count, encoded)| Tags { count, encoded })
}

impl Engine {
    /// Whether the payment may sign an agreement. A leader that lacks the tags assumes so if the
    /// first attempt's channel could have signed one.
    #[inline]
    pub(super) fn may_sign_agreement(
        &self,
        context: &RoutingContext<'_>,
        first_channel: Option<u16>,
    ) -> bool {
        match context.input.payer {
            Some((_, content)) => requests_agreement(content),
            None => {
                context.input.method == Method::Wallet
                    && first_channel.is_some_and(|channel| self.has_agreements(channel))
            }
        }
    }

    /// Whether the channel's provider takes recurring charges. Accounts may have changed since the
    /// first attempt, so they are ignored.
    fn has_agreements(&self, channel: u16) -> bool {
        let kind = self.provider(channel).map(|it| it.kind);
        let mut all = self.config.channels.iter().filter(|it| it.rules.needs_own_account);
        all.any(|it| it.provider.as_ref().map(|it| it.kind) == kind)
    }

    /// Checks that an agreement signed at this channel could be charged.
    #[cold]
    pub(super) fn check_agreement(
        &self,
        channel: u16,
        context: &RoutingContext<'_>,
    ) -> Result<(), SkipReason> {
        let contract = self.channel(channel).ok_or(SkipReason::Down)?;
        if !self.state.level.signs_agreements() {
            return Err(SkipReason::Unsupported("signing an agreement needs format level 12"));
        }
        let provider = contract.provider.as_ref().filter(|_| contract.rules.offers);
        let kind =
            provider.ok_or(SkipReason::Unsupported("the channel cannot sign agreements"))?.kind;
        let recurring_account =
            self.agreement_account(kind, context).ok_or(SkipReason::Unsupported(
                "signing needs the merchant's own account at an `agreement` channel",
            ))?;
        if self.account(context.merchant, channel).is_none_or(|it| **it != *recurring_account) {
            return Err(SkipReason::NoAccount);
        }
        // The date is checked here because the adapter's validation has no clock.
        let date = context.payer.and_then(|it| it.tag(FIRST_DATE)?.parse::<Day>().ok());
        match date.is_some_and(|it| it < Day::local(self.now.wall_us / 1000, BEIJING_OFFSET_MIN)) {
            true => Err(SkipReason::Unfit(FIRST_DATE)),
            false => Ok(()),
        }
    }
}
