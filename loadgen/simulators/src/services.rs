//! The table of simulated providers. The load, the cluster, the phone, the sandbox and the drills
//! read it, so a new wallet needs only its folder and a line in [`WALLETS`].

use crate::web::Kind;
use crate::{acquirer, alipay, unionpay, wechatpay};

/// The sandbox's routes prefer them in this order. Append new ones: ports and the requests of stored
/// runs depend on it.
pub const WALLETS: &[&WalletKind] = &[&wechatpay::WALLET, &alipay::WALLET, &unionpay::WALLET];

/// A provider that speaks HTTPS, and takes QR orders and barcode payments.
#[derive(Debug)]
pub struct WalletKind {
    /// Its simulator.
    pub kind: &'static Kind,
    /// Its name in messages.
    pub title: &'static str,
    /// Its name in the sandbox's commands.
    pub short_name: &'static str,
    /// How its offers and pages begin, besides the simulator's own addresses.
    pub(crate) offer_prefixes: &'static [&'static str],
    /// The name of its barcode payments in `--mix`, and in acknowledgement logs.
    pub mix_name: &'static str,
    /// How the barcodes of a load begin.
    pub barcode_prefixes: &'static [&'static str],
    /// Their length, at most 19.
    pub barcode_digits: usize,
    /// The share of the full load in its drill, which has the simulator's name.
    pub drill_share: f64,
    /// What that drill does, and what it measures.
    pub drill_texts: [&'static str; 2],
}

impl Kind {
    /// Whether it is in [`WALLETS`]. Otherwise it is the acquirer's host.
    pub fn is_wallet(&self) -> bool {
        *self != acquirer::KIND
    }
}

pub(crate) fn wallets() -> impl Iterator<Item = &'static Kind> {
    WALLETS.iter().map(|wallet| wallet.kind)
}

/// The wallets, and then the acquirer's host.
pub fn all() -> impl Iterator<Item = &'static Kind> {
    wallets().chain([&acquirer::KIND])
}

/// The service of this kind.
pub(crate) fn named(name: &str) -> Option<&'static Kind> {
    all().find(|kind| kind.name == name)
}

/// The names of all kinds.
pub(crate) fn names() -> Vec<&'static str> {
    all().map(|kind| kind.name).collect()
}
