//! Explains to a merchant why no channel can ever take a payment.

use super::agreement::NEEDS_ACCOUNT;
use super::table::allows;
use super::{AgreementRole, Candidate, Choice, RoutingInput, SkipReason};
use crate::Engine;
use crate::payer::{PayerDetails, UNKNOWN_TAG, split_fault};
use crate::record::put_text;
use protocol::code::{Code, Scene};
use protocol::message::Tags;
use std::collections::BTreeSet;

impl Engine {
    /// Returns a rejection's explanation, or `None` if its code and field are enough.
    pub(crate) fn rejection_detail(
        &self,
        merchant: u32,
        choice: &Choice,
        input: &RoutingInput<'_>,
    ) -> Option<String> {
        match choice.rejection() {
            (Code::NoRoute, None) if self.renews_abroad(merchant, choice, input) => {
                Some("wechatpay: a global account takes no recurring charges".to_owned())
            }
            (Code::NoRoute, None) => self.no_route_detail(choice, input),
            (Code::InvalidField, _) => {
                let (channel, fault) =
                    choice.candidates().iter().find_map(|it| match it.skip_reason {
                        Some(SkipReason::Unfit(fault)) => Some((it.channel, fault)),
                        _ => None,
                    })?;
                if fault == "currency" {
                    let wallet =
                        self.wallet(channel).map(|it| format!("{it} ")).unwrap_or_default();
                    return Some(format!("the {wallet}channel does not take {}", input.currency));
                }
                let unknown = (fault == UNKNOWN_TAG).then(|| self.unknown_tag(channel, input));
                unknown.flatten().or_else(|| split_fault(fault).1.map(str::to_owned))
            }
            _ => None,
        }
    }

    /// Whether a recurring charge could go to WeChat Pay, if the merchant's account were not global.
    fn renews_abroad(&self, merchant: u32, choice: &Choice, input: &RoutingInput<'_>) -> bool {
        let has_account = |channel: u16| self.account(merchant, channel).is_some();
        let lacks_account = |it: &Candidate| {
            self.site.routes.agreement_role(it.channel) == AgreementRole::Charges
                && it.skip_reason != Some(SkipReason::Unwanted)
                && !has_account(it.channel)
        };
        input.scene == Scene::Recurring
            && choice.candidates().iter().any(lacks_account)
            && self.config.channels.iter().any(|it| self.is_global(it.id) && has_account(it.id))
    }

    /// Describes the channels that came closest to taking the payment.
    fn no_route_detail(&self, choice: &Choice, input: &RoutingInput<'_>) -> Option<String> {
        if choice.candidates().is_empty() {
            return Some("no routing rule matches this payment".to_owned());
        }
        let cause = |it: &Candidate| {
            let filter = self.site.routes.filter(it.channel);
            let lacks_currency = filter.is_some_and(|it| !allows(&it.currencies, &input.currency));
            let (distance, why) = match it.skip_reason? {
                // An account would not help.
                SkipReason::NoAccount | SkipReason::NoDefault if lacks_currency => {
                    (2, "the channel does not take this currency")
                }
                SkipReason::NoAccount => (0, "the merchant has no account for this payment"),
                SkipReason::NoDefault => {
                    (0, "the merchant needs its own account here, as it has one at another wallet")
                }
                SkipReason::NoV2Key => {
                    (0, "the account has no API v2 key (`api_v2_key`), which this payment needs")
                }
                SkipReason::Unsupported(NEEDS_ACCOUNT) => (0, NEEDS_ACCOUNT),
                SkipReason::Unsupported(why) => (1, why),
                SkipReason::OtherPayer => {
                    (3, "`payer_token` is not a payment code of this provider")
                }
                _ => return None,
            };
            let wallet = self.wallet(it.channel).map(|it| format!("{it}: ")).unwrap_or_default();
            Some((distance, wallet + why))
        };
        let causes = BTreeSet::from_iter(choice.candidates().iter().filter_map(cause));
        let least = causes.first()?.0;
        Some(Vec::from_iter(causes.iter().filter(|it| it.0 == least).map(|it| &*it.1)).join("; "))
    }

    /// Finds the unknown tag by checking each alone. A channel's check cannot allocate to name it.
    fn unknown_tag(&self, channel: u16, input: &RoutingInput<'_>) -> Option<String> {
        let (fits, (ip, content)) = (self.site.routes.filter(channel)?.payer_check?, input.payer?);
        let payer = PayerDetails::read(input.method, input.scene, ip, content)?;
        let (name, _) = payer.tags.pairs().find(|(name, value)| {
            let mut encoded = Vec::new();
            put_text(&mut encoded, name);
            put_text(&mut encoded, value);
            let tags = Tags { count: 1, encoded: &encoded };
            fits(&PayerDetails { tags, ..payer }) == Err(UNKNOWN_TAG)
        })?;
        Some(format!("`{}` is unknown to its provider", protocol::text::decode(name)))
    }
}
