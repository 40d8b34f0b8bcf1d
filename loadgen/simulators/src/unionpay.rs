//! `loadgen channel` with `kind = "unionpay"`: UnionPay's gateway 5.1.0, as merchants and payers see it.
//!
//! Written from the protocol's reference alone, and shares no code with the switch's adapter.
//! `signature` authenticates and `call` parses. `transaction` and `payer` decide, and `view` builds
//! responses. `bill` writes the settlement files. The common code in `web` does the rest.

mod bill;
mod call;
mod code;
mod config;
mod create;
mod drill_config;
mod payer;
mod provider;
mod signature;
#[cfg(test)]
mod tests;
mod transaction;
mod view;

use super::web::provider::Provider;
use super::web::{self, Kind};
use crate::providers::WalletKind;
use provider::UnionPay;

/// UnionPay's entry in the table of providers.
pub const KIND: Kind = Kind {
    name: UnionPay::NAME,
    create: create::create,
    serve: web::serve::<UnionPay>,
    ca: create::CA,
    channels: drill_config::CHANNELS,
    cut_off_ms: view::CUT_OFF_MS,
    accounts: drill_config::accounts,
};

pub(crate) const WALLET: WalletKind = WalletKind {
    kind: &KIND,
    title: "UnionPay",
    short_name: "unionpay",
    offer_prefixes: &["https://qr.unionpay.example/"],
    mix_name: "unionpay_code",
    barcode_prefixes: &["62"],
    barcode_digits: 19,
    drill_share: 0.01,
    drill_texts: [
        "30% of requests are UnionPay QR orders, paid early, late, at the second try or never, \
         and 10% are barcode payments; all provider faults are on, its first address fails, and \
         five leaders are killed with payments in every state",
        "that every order becomes final, but not while it can be paid, and no ID is charged or \
         refunded again with another txnTime",
    ],
};
