//! `loadgen channel` with `kind = "wechatpay"`: WeChat Pay, API v3, as merchants see it.
//!
//! Written from the protocol's reference alone. It shares no code with the switch's adapter, and
//! third-party clients test it, so a mistake on one side cannot mask one on the other. `request`
//! and `call` parse, `service` and `carry_out` decide by the `rules`, and `view` and `signature`
//! build answers. `bill` writes the bills. The frame in `web` does the rest.

mod account;
mod bill;
mod call;
mod carry_out;
mod config;
mod create;
mod drilled;
mod keys;
mod notice;
mod payer;
mod plan;
mod refusal;
mod rules;
mod service;
mod sharing;
mod signature;
#[cfg(test)]
mod tests;
mod view;

use super::web::service::Service;
use super::web::{self, Kind};
pub(crate) use payer::oauth::AUTHORIZE;
pub(crate) use plan::WechatFaults;
use service::WechatPay;

/// WeChat Pay in the list of services.
pub const KIND: Kind = Kind {
    name: WechatPay::NAME,
    create: create::create,
    serve: web::serve::<WechatPay>,
    ca: create::CA,
    channels: drilled::CHANNELS,
    accounts: drilled::accounts,
};
