//! The IDs that providers see (docs/operate/production.md#shared-provider-accounts).
//!
//! They derive from the order's digest, a hash of merchant ID and order ID. Two deployments that
//! share a provider account would therefore act on each other's payments, unless each masks the
//! digest with a random value of its own. Unlike a salted hash, XOR is reversible, so the digest,
//! by which the index and the history find a payment, can be recovered from an ID.

use super::orders::Orders;
use crate::Engine;
use protocol::channel::charge_number;
use protocol::id::ChannelNo;
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

/// A deployment's mask for provider IDs. It is fixed before the first payment, and not secret.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Namespace(u128);

impl Namespace {
    /// The namespace of a log that began without one. It changes no ID.
    pub const NONE: Self = Self(0);

    /// The namespace with these bytes.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes))
    }

    pub(crate) fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// Whether it is not [`Self::NONE`].
    #[inline]
    pub fn is_set(self) -> bool {
        self != Self::NONE
    }

    /// Turns an order's digest into the one in its IDs at a provider account, and back.
    #[inline]
    pub fn mask(self, digest: &[u8; 16]) -> [u8; 16] {
        (u128::from_be_bytes(*digest) ^ self.0).to_be_bytes()
    }

    /// The digest in an attempt's IDs. Channels without accounts speak payswitch's own protocol,
    /// which specifies the unmasked digest.
    #[inline]
    pub fn provider_digest(self, order_digest: &[u8; 16], has_account: bool) -> [u8; 16] {
        if has_account { self.mask(order_digest) } else { *order_digest }
    }

    /// The inverse of [`Self::provider_digest`], for an ID whose channel is unknown.
    pub fn order_digests(self, provider_digest: [u8; 16]) -> impl Iterator<Item = [u8; 16]> {
        std::iter::once(self.mask(&provider_digest)).chain(self.is_set().then_some(provider_digest))
    }
}

/// Parses the digest at the start of an ID that we sent to a provider, ignoring case.
pub fn parse_digest(id: &[u8]) -> Option<[u8; 16]> {
    const CROCKFORD: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    let value = id.get(..26)?.iter().try_fold(0_u128, |value, character| {
        let digit = CROCKFORD.iter().position(|it| it.eq_ignore_ascii_case(character))?;
        Some(value.checked_mul(32)? | digit as u128)
    });
    value.map(u128::to_be_bytes)
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for Namespace {
    type Err = ParseIntError;

    fn from_str(hex: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(hex, 16).map(Self)
    }
}

impl Engine {
    /// The namespace of this shard's log.
    pub fn namespace(&self) -> Namespace {
        self.state.orders.namespace
    }

    /// Whether the next rise of the format level can still set a namespace. Existing merchants' IDs
    /// at providers must never change.
    pub fn accepts_namespace(&self) -> bool {
        !self.state.level.has_namespace() && self.state.merchants.entries().is_empty()
    }
}

impl Orders {
    /// The digest in the IDs of an attempt and its refunds, captures and profit shares. Every ID
    /// derives from this.
    #[inline]
    pub(crate) fn provider_digest(&self, sequence: u64, attempt: u8) -> [u8; 16] {
        let has_account = self.attempt(sequence, attempt).is_some_and(|it| it.account != 0);
        self.namespace.provider_digest(&self[sequence].digest, has_account)
    }

    /// The ID of an attempt at its provider.
    #[inline]
    pub(crate) fn charge_id(&self, sequence: u64, attempt: u8) -> ChannelNo {
        charge_number(&self.provider_digest(sequence, attempt), attempt)
    }
}
