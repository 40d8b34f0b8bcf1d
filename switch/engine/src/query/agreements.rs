//! Finds the attempts in which a payer may have signed an agreement to recurring charges. Only the
//! provider knows whether the payer did.

use super::view::AttemptView;
use crate::Engine;
use protocol::code::OrderState;
use protocol::id::{ChannelNo, MchId, OutTradeNo};
use std::sync::Arc;

/// An attempt that may have signed an agreement.
pub struct AgreementAttempt {
    /// The account that the attempt used, which the merchant may have replaced since.
    pub account: Arc<str>,
    /// The Alipay token with which the merchant authorises requests for that account, encrypted.
    pub grant: Option<Arc<[u8]>>,
    /// The charge ID that was sent to the provider.
    pub charge_no: ChannelNo,
    /// Whether this attempt made the payment PAID.
    pub is_paid: bool,
    /// Alipay's `sign_scene` of the agreement, or `None` if it has none or a restore has lost it.
    pub scene: Option<String>,
}

impl Engine {
    /// Returns a payment's attempts at a kind of provider, and at channels that are no longer
    /// configured, or `None` if there is no such payment.
    pub fn agreement_attempts(
        &self,
        kind: &str,
        mch_id: &MchId,
        id: &OutTradeNo,
    ) -> Option<Vec<AgreementAttempt>> {
        let (merchant, order) = (self.state.merchants.find(mch_id)?, self.order_view(mch_id, id)?);
        let newest = order.attempts.last()?.ordinal;
        let labels = self.state.orders.labels(order.sequence).unwrap_or_default();
        let scene = labels.split().1.texts().find(|(name, _)| *name == "to.alipay.sign_scene");
        let scene = scene.map(|(_, value)| value.into_owned());
        let may_sign = |it: &&AttemptView| match self.provider(it.channel) {
            Some(provider) => provider.kind.as_str() == kind && self.has_offers(it.channel),
            None => !it.account.is_empty(),
        };
        let attempts = order.attempts.iter().filter(may_sign).map(|it| AgreementAttempt {
            account: Arc::clone(&it.account),
            grant: self.grant(merchant, &it.account),
            charge_no: it.charge_no,
            is_paid: order.state == OrderState::Paid && it.ordinal == newest,
            scene: scene.clone(),
        });
        Some(attempts.collect())
    }
}
