//! `loadgen channel` with `kind = "unionpay"`: UnionPay's gateway 5.1.0, as merchants and payers see it.
//!
//! Written from the protocol's reference alone, and shares no code with the switch's adapter.
//! `signature` authenticates and `call` parses. `transaction` and `payer` decide, and `view` tells.
//! `bill` writes the settlement files. The frame in `web` does the rest.

mod bill;
mod call;
mod code;
mod config;
mod create;
mod drilled;
mod payer;
mod service;
mod signature;
#[cfg(test)]
mod tests;
mod transaction;
mod view;

use super::web::service::Service;
use super::web::{self, Kind};
use service::UnionPay;
pub use view::CUT_OFF_MS;

/// UnionPay in the list of services.
pub const KIND: Kind = Kind {
    name: UnionPay::NAME,
    create: create::create,
    serve: web::serve::<UnionPay>,
    ca: create::CA,
    channels: drilled::CHANNELS,
    accounts: drilled::accounts,
};
