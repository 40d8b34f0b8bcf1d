//! Finds the attempts in which a payer may have signed an agreement to recurring charges. Only the
//! provider knows whether the payer did.

use super::view::AttemptView;
use crate::routing::agreement::{ALIPAY, NEEDS_ACCOUNT, WECHAT_PAY};
use crate::{Engine, RejectKind, Rejection};
use protocol::channel::{charge_number, order_digest};
use protocol::code::OrderState;
use protocol::id::{ChannelNo, MchId, OutTradeNo, ShortText};
use protocol::money::Currency;
use std::sync::Arc;

/// The position of the letter that tells the kinds of IDs at providers apart.
const LETTER_AT: usize = 26;

/// An attempt that may have signed an agreement, with a payment or without one.
pub struct AgreementAttempt {
    /// The kind of provider.
    pub kind: &'static str,
    /// The account that the attempt used, which the merchant may have replaced since.
    pub account: Arc<str>,
    /// Whether the merchant's recurring charges still go to that account.
    pub is_current: bool,
    /// The Alipay token with which the merchant authorises requests for that account, encrypted.
    pub grant: Option<Arc<[u8]>>,
    /// The charge ID that was sent to the provider, or the code of an agreement without a payment.
    pub charge_no: ChannelNo,
    /// Whether this attempt made the payment PAID.
    pub is_paid: bool,
    /// The agreement's `sign_scene` at Alipay, or its plan at WeChat Pay.
    pub scene: String,
}

/// The tag by which each kind of provider finds an agreement.
const SCENE_TAGS: [(&str, &str); 2] =
    [(ALIPAY, "to.alipay.sign_scene"), (WECHAT_PAY, "to.wechatpay.sign_plan")];

impl Engine {
    /// Returns the attempts that may have signed, or `None` if there is no such payment.
    ///
    /// `scene` is the caller's scene or plan, which has the form of the provider `kind`. It must be
    /// one of the payment's tags, or else the error lists them. If the payment has none, or a
    /// restore has lost them, only attempts at that kind of provider count.
    pub fn agreement_attempts(
        &self,
        (kind, scene): (&'static str, &str),
        mch_id: &MchId,
        id: &OutTradeNo,
    ) -> Option<Result<Vec<AgreementAttempt>, Vec<String>>> {
        let (merchant, order) = (self.state.merchants.find(mch_id)?, self.order_view(mch_id, id)?);
        let newest = order.attempts.last()?.ordinal;
        let labels = self.state.orders.labels(order.sequence).unwrap_or_default();
        let tag = |name| Some(labels.split().1.texts().find(|it| it.0 == name)?.1.into_owned());
        let mut scenes =
            Vec::from_iter(SCENE_TAGS.iter().filter_map(|it| Some((it.0, tag(it.1)?))));
        if scenes.is_empty() {
            scenes.push((kind, scene.to_owned()));
        } else if scenes.iter().all(|it| it.1 != scene) {
            return Some(Err(scenes.into_iter().map(|it| it.1).collect()));
        }
        let attempt = |it: &AttemptView| {
            let own = match self.provider(it.channel) {
                Some(provider) => self.has_offers(it.channel).then(|| provider.kind.as_str())?,
                // The channel is no longer configured, so only the caller knows its provider.
                None => (!it.account.is_empty()).then_some(kind)?,
            };
            let (kind, scene) = scenes.iter().find(|it| it.0 == own)?.clone();
            Some(AgreementAttempt {
                kind,
                account: Arc::clone(&it.account),
                is_current: self.is_recurring_account(merchant, kind, &it.account),
                grant: self.grant(merchant, &it.account),
                charge_no: it.charge_no,
                is_paid: order.state == OrderState::Paid && it.ordinal == newest,
                scene,
            })
        };
        Some(Ok(order.attempts.iter().filter_map(attempt).collect()))
    }

    /// Derives the attempt of an agreement that is signed without a payment, at `account` or else
    /// at the current one. Its code includes the merchant ID, so a merchant finds only its own
    /// agreements at any account.
    ///
    /// # Errors
    /// The merchant is unknown, or has no account for recurring charges.
    pub fn standalone_agreement(
        &self,
        (kind, scene): (&'static str, &str),
        mch_id: &MchId,
        id: &OutTradeNo,
        account: Option<&str>,
    ) -> Result<AgreementAttempt, Rejection> {
        let merchant = self.state.merchants.find(mch_id).ok_or(RejectKind::NoMerchant)?;
        let account = account.or_else(|| self.recurring_account(merchant, kind));
        let account = account.ok_or_else(|| RejectKind::NoRoute.because(NEEDS_ACCOUNT))?;
        // The letter keeps it apart from the agreement of a payment with the same ID.
        let digest = self.namespace().mask(&order_digest(mch_id, id));
        let mut code = charge_number(&digest, 1).as_bytes().to_vec();
        code[LETTER_AT] = b'A';
        Ok(AgreementAttempt {
            kind,
            account: account.into(),
            is_current: self.is_recurring_account(merchant, kind, account),
            grant: self.grant(merchant, account),
            charge_no: ChannelNo::parse(&code).map_err(|_| RejectKind::Internal)?,
            is_paid: false,
            scene: scene.to_owned(),
        })
    }

    fn recurring_account(&self, merchant: u32, kind: &str) -> Option<&str> {
        self.agreement_account(ShortText::new(kind.as_bytes())?, merchant, Currency::new(*b"CNY")?)
    }

    /// The third part of an account is an appid, on which its agreements do not depend.
    fn is_recurring_account(&self, merchant: u32, kind: &str, account: &str) -> bool {
        let current = self.recurring_account(merchant, kind);
        current.is_some_and(|it| it.split('/').take(2).eq(account.split('/').take(2)))
    }
}
