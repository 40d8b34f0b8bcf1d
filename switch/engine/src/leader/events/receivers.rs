//! The gateways that may receive an event. A checkout event is about a payment that a payer started
//! on the hosted payment page, so no gateway of the merchant has created it.

use super::webhooks::Audience;
use crate::EngineConfig;
use crate::merchant::Merchant;

/// The receivers of one merchant's ordinary events, or of its checkout events.
#[derive(Clone, Copy)]
pub(super) struct Receivers<'a> {
    merchant: &'a Merchant,
    config: &'a EngineConfig,
    /// Whether only gateways with `checkout_events` receive the events. The other gateways expect
    /// events only about orders that they created.
    pub(super) is_opt_in: bool,
}

impl<'a> Receivers<'a> {
    pub(super) fn of(merchant: &'a Merchant, config: &'a EngineConfig, is_checkout: bool) -> Self {
        let all = Self { merchant, config, is_opt_in: false };
        let is_opt_in = is_checkout
            && Audience::of(merchant) == Audience::Gateways
            && config.checkout_gateways.iter().any(|gateway| all.include(*gateway));
        Self { is_opt_in, ..all }
    }

    /// Whether a gateway may receive the events: it must be allowed to act for the merchant. Any
    /// HTTP API server may deliver to a stored webhook.
    pub(super) fn include(self, gateway: u16) -> bool {
        let name = self.config.gateways.get(usize::from(gateway).wrapping_sub(1));
        let serves = self.merchant.gateways.is_empty()
            || name.is_some_and(|name| self.merchant.gateways.contains(name))
            || Audience::of(self.merchant) == Audience::Webhooks;
        serves && (!self.is_opt_in || self.config.checkout_gateways.contains(&gateway))
    }
}
