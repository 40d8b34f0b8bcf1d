//! The list of the simulated services.

use super::web::Kind;

/// All of them. A deployment has ports for four.
pub const SERVICES: &[&Kind] = &[
    &super::wechatpay::KIND,
    &super::alipay::KIND,
    &super::unionpay::KIND,
    &super::acquirer::KIND,
];

impl Kind {
    /// Whether it takes QR orders and code payments. Otherwise it is the acquirer's host.
    pub fn is_wallet(&self) -> bool {
        *self != super::acquirer::KIND
    }
}

/// Those that speak HTTPS.
pub(super) fn wallets() -> impl Iterator<Item = &'static Kind> {
    SERVICES.iter().copied().filter(|kind| kind.is_wallet())
}

/// The service of this kind.
pub(crate) fn named(name: &str) -> Option<&'static Kind> {
    SERVICES.iter().copied().find(|kind| kind.name == name)
}

/// The names of all kinds.
pub(super) fn names() -> Vec<&'static str> {
    SERVICES.iter().map(|kind| kind.name).collect()
}
