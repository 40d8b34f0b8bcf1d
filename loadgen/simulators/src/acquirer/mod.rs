//! `loadgen channel` with `kind = "iso8583"`: an acquirer's host, and the vault of its cards.
//!
//! Written from the protocol's reference alone, and shares no code with the switch. `server` has the
//! sockets and `wire` the bytes. `request` judges a message, `book` decides, and `host` adds the
//! faults of `plan`. `ledger` is what the audit and `bill` read.

pub mod bill;
mod book;
mod create;
pub mod drilled;
mod host;
pub mod ledger;
mod plan;
mod request;
mod server;
#[cfg(test)]
mod tests;
mod vault;
mod wire;

use super::web::Kind;
pub use create::PROFILES;
pub(super) use plan::CardFaults;

/// The host in the list of services.
pub const KIND: Kind = Kind {
    name: "iso8583",
    create: create::create,
    serve: server::serve,
    ca: create::CA,
    channels: drilled::CHANNEL,
    cut_off_ms: 0,
    accounts: drilled::accounts,
};
