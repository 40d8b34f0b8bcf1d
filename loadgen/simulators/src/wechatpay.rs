//! `loadgen channel` with `kind = "wechatpay"`: WeChat Pay, API v3, as merchants see it.
//!
//! Written from the protocol's reference alone. It shares no code with the switch's adapter, and
//! third-party clients test it, so a mistake on one side cannot mask one on the other. `request`
//! and `call` parse, `provider` and `execute` decide by the `rules`, and `view` and `signature`
//! build responses. `bill` writes the bills, `v2` adds the older API's barcodes and recurring
//! charges, and `global` the API for merchants abroad. The common code in `web` does the rest.

mod account;
mod bill;
mod call;
mod callback;
mod config;
mod create;
mod drill_config;
mod execute;
mod global;
mod keys;
mod payer;
mod plan;
mod provider;
mod rejection;
mod rules;
mod sharing;
mod signature;
#[cfg(test)]
mod tests;
mod v2;
mod view;

use super::web::provider::Provider;
use super::web::{self, Kind};
use crate::providers::WalletKind;
pub(crate) use create::create_sm2;
pub use drill_config::global_accounts;
pub(crate) use payer::oauth::AUTHORIZE;
pub(crate) use plan::WechatFaults;
use provider::WechatPay;
pub(crate) use v2::signing::is_offer as is_offer_to_sign;

/// WeChat Pay's entry in the table of providers.
pub const KIND: Kind = Kind {
    name: WechatPay::NAME,
    create: create::create,
    serve: web::serve::<WechatPay>,
    ca: create::CA,
    channels: drill_config::CHANNELS,
    cut_off_ms: 0,
    accounts: drill_config::accounts,
};

pub(crate) const WALLET: WalletKind = WalletKind {
    kind: &KIND,
    title: "WeChat Pay",
    short_name: "wechat",
    offer_prefixes: &["{", "weixin://", "https://h5.example/", "https://open.weixin.qq.com/"],
    mix_name: "code",
    barcode_prefixes: &["13"],
    barcode_digits: 18,
    drill_share: 0.025,
    drill_texts: [
        "30% of requests are WeChat Pay QR orders, paid early, late or never, and 10% are barcode \
         payments, half of them over API v2; some merchants are sub-merchants; all provider faults \
         are on, its first address fails, and five leaders are killed with payments in every state",
        "that every order becomes final, and every charge ends as a payment or is refunded; if \
         the provider closes an automatic refund, operators repay it in the console",
    ],
};
