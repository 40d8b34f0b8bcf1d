//! The parts that say why no channel takes a payment.

use super::{Parts, part, put_part};
use crate::code::wire_enum;
use crate::id::ShortText;
use crate::wire::{Reader, put_short, short_text};

wire_enum! {
    /// Why a new payment got `CHANNEL_UNAVAILABLE` ([`part::UNAVAILABLE`]).
    Unavailable: u8 {
        /// The channel is down.
        Down = 1,
        /// The channel is drained, held or under maintenance.
        Drained = 2,
        /// The channel's connections are busy.
        Connections = 3,
        /// The site cannot sign more requests.
        Signing = 4,
        /// The provider's quota is reached.
        Quota = 5,
        /// The configured rate is reached.
        Rate = 6,
        /// Too many requests await a response.
        InFlight = 7,
        /// No card trace number is free.
        TraceNumbers = 8,
        /// The shard is changing its leader.
        Handover = 9,
    }
}

impl Unavailable {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        Self::from_wire(*parts.find(part::UNAVAILABLE)?.first()?)
    }

    /// Appends the part to a body.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_part(out, part::UNAVAILABLE, |out| out.push(self.wire()));
    }
}

/// Why a request was rejected, or what the merchant must do about a refund, in English
/// ([`part::DETAIL`]). The wording may change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detail(pub String);

impl Detail {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        Some(Self(str::from_utf8(parts.find(part::DETAIL)?).ok()?.to_owned()))
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        Self::encode_text(&self.0, out);
    }

    /// Appends the part for a borrowed text.
    pub fn encode_text(text: &str, out: &mut Vec<u8>) {
        put_part(out, part::DETAIL, |out| out.extend_from_slice(text.as_bytes()));
    }
}

/// The wallets of a route, if the tag `wallets` excludes them all ([`part::ROUTE_WALLETS`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteWallets(pub Vec<ShortText>);

impl RouteWallets {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        let mut reader = Reader::new(parts.find(part::ROUTE_WALLETS)?);
        Some(Self(std::iter::from_fn(|| short_text(&mut reader, "wallet").ok()).collect()))
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_part(out, part::ROUTE_WALLETS, |out| self.0.iter().for_each(|it| put_short(out, it)));
    }
}
