//! The table of simulated providers. The load, the cluster, the phone, the sandbox and the drills
//! read it, so a new wallet needs only its folder and a line in [`WALLETS`], and an aggregator one
//! in `AGGREGATORS`.

use crate::web::Kind;
use crate::{acquirer, alipay, qfpay, unionpay, wechatpay};
use loadgen_common::Failure;

/// All wallets, in the order that the sandbox's routes prefer. Append new ones: ports and the
/// requests of stored runs depend on the order.
pub const WALLETS: &[&WalletKind] = &[&wechatpay::WALLET, &alipay::WALLET, &unionpay::WALLET];

/// The providers that take the payments of those wallets under their own protocol. They have no
/// barcodes, offers or app of their own, and are not in the sandbox.
const AGGREGATORS: &[&Kind] = &[&qfpay::KIND];

/// The number of providers in [`all`].
pub const COUNT: usize = WALLETS.len() + 1 + AGGREGATORS.len();

/// The wallets that also accept SM2. Each differs from its usual [`Kind`] only in the keys that it
/// creates.
pub const WITH_SM2: [&Kind; 2] = [
    &Kind { create: wechatpay::create_sm2, ..wechatpay::KIND },
    &Kind { create: alipay::create_sm2, ..alipay::KIND },
];

/// A provider that speaks HTTPS, and takes QR orders and barcode payments.
#[derive(Debug)]
pub struct WalletKind {
    /// Its simulator.
    pub kind: &'static Kind,
    /// Its name in messages.
    pub title: &'static str,
    /// Its name in the sandbox's commands.
    pub short_name: &'static str,
    /// The prefixes of its offers and page URLs, besides the simulator's own addresses.
    pub(crate) offer_prefixes: &'static [&'static str],
    /// The name of its barcode payments in `--mix`, and in acknowledgement logs.
    pub mix_name: &'static str,
    /// The prefixes of the barcodes that the load generator sends.
    pub barcode_prefixes: &'static [&'static str],
    /// The length of those barcodes, at most 19.
    pub barcode_digits: usize,
    /// The fraction of the full load used in this wallet's drill, which has the simulator's name.
    pub drill_share: f64,
    /// What that drill does, and what it measures.
    pub drill_texts: [&'static str; 2],
}

impl Kind {
    /// Whether it is a wallet or an aggregator of wallets. Otherwise it is the acquirer's host.
    pub fn is_wallet(&self) -> bool {
        *self != acquirer::KIND
    }
}

/// The wallets and their aggregators.
pub(crate) fn wallets() -> impl Iterator<Item = &'static Kind> {
    all().filter(|kind| kind.is_wallet())
}

/// The wallets, and then the acquirer's host.
pub fn in_sandbox() -> impl Iterator<Item = &'static Kind> {
    WALLETS.iter().map(|wallet| wallet.kind).chain([&acquirer::KIND])
}

/// All providers. The aggregators come last, so that they shift no port of a saved sandbox.
pub fn all() -> impl Iterator<Item = &'static Kind> {
    in_sandbox().chain(AGGREGATORS.iter().copied())
}

pub(crate) fn by_name(name: &str) -> Option<&'static Kind> {
    all().find(|kind| kind.name == name)
}

pub(crate) fn with_sm2(kind: &Kind) -> Result<&'static Kind, Failure> {
    let found = WITH_SM2.into_iter().find(|it| it.name == kind.name);
    found.ok_or_else(|| Failure::usage("--sm2: only wechatpay and alipay have SM2 keys"))
}

/// The names of all kinds.
pub(crate) fn names() -> Vec<&'static str> {
    all().map(|kind| kind.name).collect()
}
