//! The gateways that may receive an event. A checkout event is about a payment that a payer started
//! on the hosted payment page, so no gateway of the merchant has created it.

use super::webhooks::Audience;
use crate::EngineConfig;
use crate::input::FileWebhooks;
use crate::merchant::Merchant;

/// The receivers of one merchant's ordinary events, or of its checkout events.
#[derive(Clone, Copy)]
pub(super) struct Receivers<'a> {
    merchant: &'a Merchant,
    config: &'a EngineConfig,
    files: &'a FileWebhooks,
    /// Whether only gateways with `checkout_events` receive the events. The other gateways expect
    /// events only about orders that they created.
    pub(super) is_opt_in: bool,
}

impl<'a> Receivers<'a> {
    pub(super) fn of(
        merchant: &'a Merchant,
        config: &'a EngineConfig,
        files: &'a FileWebhooks,
        is_checkout: bool,
    ) -> Self {
        let all = Self { merchant, config, files, is_opt_in: false };
        let is_opt_in = is_checkout
            && Audience::of(merchant) == Audience::Gateways
            && config.checkout_gateways.iter().any(|gateway| all.is_allowed(*gateway));
        Self { is_opt_in, ..all }
    }

    /// Whether a gateway may receive the events. Any HTTP API server may deliver to a stored
    /// webhook. Otherwise the gateways with a webhook for the merchant exclude the others.
    pub(super) fn include(self, gateway: u16) -> bool {
        if Audience::of(self.merchant) == Audience::Webhooks {
            return true;
        }
        if self.is_opt_in {
            return self.is_allowed(gateway) && self.config.checkout_gateways.contains(&gateway);
        }
        let covering = self.files.iter().filter(|(_, it)| it.covers(&self.merchant.mch_id));
        let mut servers = covering.map(|(id, _)| *id).filter(|id| self.is_allowed(*id)).peekable();
        match servers.peek() {
            Some(_) => servers.any(|id| id == gateway),
            None => self.is_allowed(gateway),
        }
    }

    /// Whether a gateway may act for the merchant.
    fn is_allowed(self, gateway: u16) -> bool {
        let name = self.config.gateways.get(usize::from(gateway).wrapping_sub(1));
        self.merchant.gateways.is_empty()
            || name.is_some_and(|name| self.merchant.gateways.contains(name))
    }
}
