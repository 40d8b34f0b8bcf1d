//! Advice about a refund that its merchant gets too. All other advice is only for operators.

/// The provider has rejected a refund temporarily, for the merchant's balance.
pub const TOP_UP: &str = "the merchant's balance at the provider is too low for the refund: top it \
    up; the request is retried automatically";
/// As [`TOP_UP`], for a payment whose money is frozen for sharing.
pub const UNFREEZE: &str = "the merchant's free balance at the provider is too low for the refund: \
    finish the payment's sharing, or top it up; the request is retried automatically";
/// As [`TOP_UP`], at a provider that pays refunds only from new sales.
pub const AWAIT_SALES: &str = "the merchant's sales today are too small for the refund, and a \
    top-up does not help: the request is retried automatically until new sales cover it";
/// The provider has declined a refund for the merchant's balance.
pub const TOP_UP_AND_REPEAT: &str = "the merchant's balance at the provider was too low for the \
    refund: top it up, then request the refund again with a new out_refund_no";

/// Returns the code by which pages translate one of these texts.
pub fn code(advice: &str) -> Option<&'static str> {
    match advice {
        TOP_UP => Some("TOP_UP"),
        UNFREEZE => Some("UNFREEZE"),
        AWAIT_SALES => Some("AWAIT_SALES"),
        TOP_UP_AND_REPEAT => Some("TOP_UP_AND_REPEAT"),
        _ => None,
    }
}
