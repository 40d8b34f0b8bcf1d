//! `loadgen channel` with `kind = "alipay"`: simulates Alipay for merchants and payers.
//!
//! It was written from the protocol's reference alone. It shares no code with the switch's adapter,
//! and third-party clients test it, so a mistake on one side cannot mask one on the other.
//! `gateway` authenticates and `call` parses. `trade`, `refund` and `payer` decide, and `view` and
//! `callback` build responses and callbacks. `bill` writes the bills. The shared code in `web` does
//! the rest.

mod agreement;
mod bill;
mod call;
mod callback;
mod config;
mod create;
mod drill_config;
mod error;
mod gateway;
mod payer;
mod provider;
mod refund;
mod seller;
mod serial;
mod sharing;
mod sign_up;
mod standalone;
#[cfg(test)]
mod tests;
mod trade;
mod value;
mod view;

use super::web::provider::Provider;
use super::web::{self, Kind};
use crate::providers::WalletKind;
pub(crate) use create::create_sm2;
use provider::Alipay;
pub use sharing::RECEIVER;
pub(crate) use sharing::Reading;

/// Alipay's entry in the list of simulated providers.
pub const KIND: Kind = Kind {
    name: Alipay::NAME,
    create: create::create,
    serve: web::serve::<Alipay>,
    ca: create::CA,
    channels: drill_config::CHANNELS,
    cut_off_ms: 0,
    accounts: drill_config::accounts,
};

pub(crate) const WALLET: WalletKind = WalletKind {
    kind: &KIND,
    title: "Alipay",
    short_name: "alipay",
    offer_prefixes: &["https://qr.alipay.example/", "alipays://", "{\"signStr\""],
    mix_name: "alipay_code",
    barcode_prefixes: &["25", "26", "27", "28", "29", "30"],
    barcode_digits: 18,
    drill_share: 0.02,
    drill_texts: [
        "30% of requests are Alipay QR orders, paid early, late or never, and 10% are barcode \
         payments; some merchants use certificates; all provider faults are on, its first address \
         fails, and five leaders are killed with payments in every state",
        "that every order becomes final, but not while it can be paid, and every charge ends as a \
         payment or is refunded",
    ],
};
