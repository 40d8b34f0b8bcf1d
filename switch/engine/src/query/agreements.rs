//! Where a payment may have signed an agreement. Only the provider knows whether it has.

use super::view::AttemptView;
use crate::Engine;
use protocol::code::OrderState;
use protocol::id::{ChannelNo, MchId, OutTradeNo};
use std::sync::Arc;

/// An attempt that may have signed an agreement.
pub struct SigningAttempt {
    /// The account that it used, which the merchant may have replaced since.
    pub account: Arc<str>,
    /// The seller's wrapped authorisation.
    pub grant: Option<Arc<[u8]>>,
    /// Its ID at the provider.
    pub charge_no: ChannelNo,
    /// The payment is PAID, by this attempt.
    pub is_paid: bool,
    /// The payment's scene. `None`: it has none, or a restore has lost its tags.
    pub scene: Option<String>,
}

impl Engine {
    /// A payment's orders at a kind of provider, and at channels that are no longer configured.
    /// `None`: there is no such payment.
    pub fn signing_attempts(
        &self,
        kind: &str,
        mch_id: &MchId,
        id: &OutTradeNo,
    ) -> Option<Vec<SigningAttempt>> {
        let (merchant, order) = (self.state.merchants.find(mch_id)?, self.order_view(mch_id, id)?);
        let newest = order.attempts.last()?.ordinal;
        let labels = self.state.orders.labels(order.sequence).unwrap_or_default();
        let scene = labels.split().1.texts().find(|(name, _)| *name == "to.alipay.sign_scene");
        let scene = scene.map(|(_, value)| value.into_owned());
        let may_sign = |it: &&AttemptView| match self.service(it.channel) {
            Some(service) => service.kind.as_str() == kind && self.brings_offers(it.channel),
            None => !it.account.is_empty(),
        };
        let attempts = order.attempts.iter().filter(may_sign).map(|it| SigningAttempt {
            account: Arc::clone(&it.account),
            grant: self.grant(merchant, &it.account),
            charge_no: it.charge_no,
            is_paid: order.state == OrderState::Paid && it.ordinal == newest,
            scene: scene.clone(),
        });
        Some(attempts.collect())
    }
}
