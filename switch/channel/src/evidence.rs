//! Converts a service's reply into evidence for the engine.

use super::{ServiceCall, ServiceReply};
use protocol::channel::{ChannelStatus, kind};
use protocol::message::Offer;
use std::sync::Arc;
use switch_contract::{Evidence, Obstacle};

const KEYS_REJECTED: &str = "the provider rejects this site's keys: install the current ones and \
    send SIGHUP; the request is retried automatically";

impl ServiceCall<'_> {
    /// Whether it queries an order that a restore may have lost. The engine then knows neither its
    /// expiry nor its amount, and needs the total even after a refund.
    pub(crate) fn is_probe(&self) -> bool {
        self.request.kind == kind::QUERY && self.request.time_expire_ms == 0
    }
}

impl ServiceReply {
    /// Converts it into evidence for the engine.
    pub fn evidence(&self, call: &ServiceCall<'_>) -> Evidence {
        let special = match call.request.kind {
            kind::CHARGE | kind::AUTHORISE | kind::QUERY | kind::REVERSE => self.about_charge(call),
            _ => self.about_refund(call),
        };
        let is_inconclusive = self.unknown_code
            && self.status == ChannelStatus::Unavailable
            && self.detail != Evidence::NO_RECALL;
        let coded = is_inconclusive.then_some(Evidence::Inconclusive { code: self.channel_ref });
        special.or(coded).unwrap_or(Evidence::Response {
            status: self.status,
            detail: self.detail,
            charge_no: call.request.charge_no,
            amount: self.amount,
            currency: self.currency,
            channel_ref: self.channel_ref,
            discount: self.discount,
        })
    }

    fn about_charge(&self, call: &ServiceCall<'_>) -> Option<Evidence> {
        if self.turned_away {
            return Some(if self.slow {
                Obstacle::Busy.evidence(call.id)
            } else {
                Evidence::NotSent
            });
        }
        if self.authorised {
            let Self { amount, currency, channel_ref, .. } = *self;
            let charge_no = call.request.charge_no;
            return Some(Evidence::Authorised { charge_no, amount, currency, channel_ref });
        }
        if self.needs_reversal {
            return Some(Evidence::NeedsReversal { detail: self.detail });
        }
        let offer = self.offer.as_ref().filter(|offer| offer.text.len() <= Offer::TEXT_MAX)?;
        let charge_no = call.request.charge_no;
        Some(Evidence::Offered { charge_no, offer: Arc::new(offer.clone()) })
    }

    fn about_refund(&self, call: &ServiceCall<'_>) -> Option<Evidence> {
        // A request for a pause needs no signature: it only decides when the number is repeated.
        let is_refused = self.turned_away || self.slow && self.status == ChannelStatus::Unavailable;
        let executes =
            matches!(call.request.kind, kind::REFUND | kind::CAPTURE | kind::SHARE | kind::FINISH);
        // During a key change the same request succeeds a moment later.
        let is_rejection = self.detail != 0 || self.unknown_code;
        if executes && self.keys_refused && is_rejection {
            return Some(Evidence::RetryLater { advice: Some(KEYS_REJECTED) });
        }
        if is_refused && executes {
            return Some(Evidence::RetryLater { advice: self.advice });
        }
        let advice = self.advice.filter(|_| self.status == ChannelStatus::Pending)?;
        Some(Evidence::Stuck { advice, channel_ref: self.channel_ref })
    }
}
