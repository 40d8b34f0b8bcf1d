//! The flags of special payments, stored in the second flag byte of a payment's first record.

use protocol::message::{Checkout, CheckoutRole, Share, Tags};

/// A set of flags, fixed when the payment begins. Empty below format level 8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PayFlags(u8);

impl PayFlags {
    /// An ordinary payment.
    pub const NONE: Self = Self(0);
    /// The amount is only reserved, until the merchant captures it.
    pub const AUTHORISE: Self = Self(1);
    /// The provider freezes the money for profit sharing.
    pub const SHARING: Self = Self(2);
    /// The payment belongs to a payment link.
    pub const LINK: Self = Self(4);
    /// The payment was started from a collection code.
    pub const CODE: Self = Self(8);
    /// Lost in a restore, and recreated from a provider's response or list. From format level 9.
    pub const ADOPTED: Self = Self(16);
    /// The payment is [`Self::ADOPTED`], and a query of its charge alone would give a wrong
    /// outcome, as when it was paid twice.
    pub const AMBIGUOUS: Self = Self(32);
    /// Not a payment: the entry records or closes a payment link. From format level 9 on.
    pub const MARKER: Self = Self(64);
    /// A payment link or a collection code, for [`Self::has`].
    pub const CHECKOUT: Self = Self(Self::LINK.0 | Self::CODE.0);

    /// The names in dumps, lowest bit first.
    const NAMES: [&str; 7] =
        ["authorise", "sharing", "link", "code", "adopted", "ambiguous", "marker"];

    /// The flags that a payment's tags request. An unclear value such as `Y` counts as a request
    /// for sharing, so that routing rejects it instead of paying without the freeze.
    #[inline]
    pub fn of_tags(tags: Tags<'_>) -> Self {
        let shares = tags.pairs().any(|(name, value)| {
            name == Share::TAG.0.as_bytes() && !matches!(value, b"" | b"false")
        });
        if shares { Self::SHARING } else { Self::NONE }
    }

    /// The flag for a pay request with this checkout part.
    #[inline]
    pub fn of_checkout(checkout: Option<Checkout>) -> Self {
        match checkout.map(|it| it.role) {
            Some(CheckoutRole::Link) => Self::LINK,
            Some(CheckoutRole::Code) => Self::CODE,
            _ => Self::NONE,
        }
    }

    /// Whether any of these flags is set.
    #[inline]
    pub fn has(self, flags: Self) -> bool {
        self.0 & flags.0 != 0
    }

    pub(crate) fn without(self, flags: Self) -> Self {
        Self(self.0 & !flags.0)
    }

    /// The names of the flags that are set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let names = Self::NAMES.into_iter().enumerate();
        names.filter(move |(bit, _)| self.has(Self(1 << bit))).map(|(_, name)| name)
    }

    /// `None` if a flag is unknown.
    pub(crate) fn from_wire(raw: u8) -> Option<Self> {
        (raw >> Self::NAMES.len() == 0).then_some(Self(raw))
    }

    pub(crate) fn wire(self) -> u8 {
        self.0
    }
}

impl std::ops::BitOr for PayFlags {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}
