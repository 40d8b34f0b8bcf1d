//! `loadgen channel` with `kind = "alipay"`: Alipay's `gateway.do`, as merchants and payers see it.
//!
//! Written from the protocol's reference alone. It shares no code with the switch's adapter, and
//! third-party clients test it, so a mistake on one side cannot mask one on the other. `gateway`
//! authenticates and `call` parses. `trade`, `refund` and `payer` decide, and `view` and `notice`
//! tell. `bill` writes the bills. The frame in `web` does the rest.

mod agreement;
mod bill;
mod call;
mod code;
mod config;
mod create;
mod drilled;
mod gateway;
mod notice;
mod payer;
mod refund;
mod seller;
mod serial;
mod service;
#[cfg(test)]
mod tests;
mod trade;
mod value;
mod view;

use super::web::service::Service;
use super::web::{self, Kind};
use service::Alipay;

/// Alipay in the list of services.
pub const KIND: Kind = Kind {
    name: Alipay::NAME,
    create: create::create,
    serve: web::serve::<Alipay>,
    ca: create::CA,
    channels: drilled::CHANNELS,
    accounts: drilled::accounts,
};
