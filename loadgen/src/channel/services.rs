//! The list of the simulated services that speak HTTPS.

use super::web::Kind;

/// All of them. A deployment has ports for four.
pub(crate) const SERVICES: &[&Kind] =
    &[&super::wechatpay::KIND, &super::alipay::KIND, &super::unionpay::KIND];

/// The service of this kind.
pub(crate) fn named(name: &str) -> Option<&'static Kind> {
    SERVICES.iter().copied().find(|kind| kind.name == name)
}

/// The names of all kinds.
pub(super) fn names() -> Vec<&'static str> {
    SERVICES.iter().map(|kind| kind.name).collect()
}
