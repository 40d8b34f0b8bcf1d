//! The part of an amount that the payer did not pay.

use std::num::NonZeroU32;

/// What coupons and points covered, whoever funded them. It never affects refunds or statements.
///
/// The field holds the value plus one, so that an unknown discount needs no extra space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Discount(NonZeroU32);

impl Discount {
    /// The payer paid the whole amount.
    pub const ZERO: Self = Self(NonZeroU32::MIN);

    /// Creates a discount from minor units. Returns `None` for `u32::MAX`.
    pub fn new(minor: u32) -> Option<Self> {
        NonZeroU32::MIN.checked_add(minor).map(Self)
    }

    /// Returns the difference of the amounts, or `None` if the payer's amount is implausible.
    pub fn between(amount: i64, payer_amount: i64) -> Option<Self> {
        let minor = (0..=amount).contains(&payer_amount).then(|| amount - payer_amount)?;
        Self::new(minor.try_into().ok()?)
    }

    /// Returns the discount in minor units.
    pub fn minor(self) -> u32 {
        self.0.get() - 1
    }

    /// Returns the part of `amount` that the payer paid.
    pub fn payer_amount(self, amount: i64) -> i64 {
        amount.saturating_sub(self.minor().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plausible_amount_is_kept() {
        for (amount, paid) in [(100, 0), (100, 80), (100, 100), (i64::MAX, i64::MAX - 1)] {
            assert_eq!(Discount::between(amount, paid).unwrap().payer_amount(amount), paid);
        }
        for (amount, paid) in [(100, 101), (100, i64::MIN), (u32::MAX.into(), 0), (i64::MAX, 0)] {
            assert_eq!(Discount::between(amount, paid), None);
        }
    }
}
