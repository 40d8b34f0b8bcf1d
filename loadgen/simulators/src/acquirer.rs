//! `loadgen channel` with `kind = "iso8583"`: simulates an acquirer's host and a card vault.
//!
//! It was written from the protocol's reference alone, and shares no code with the switch. `server`
//! owns the sockets, `wire` encodes messages, `request` validates them, `book` decides, and `host`
//! adds the faults of `plan`. The audit and `bill` read the `ledger`.

pub mod bill;
mod book;
mod create;
pub mod drill_config;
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

/// The acquirer's entry in the list of simulated providers.
pub const KIND: Kind = Kind {
    name: "iso8583",
    create: create::create,
    serve: server::serve,
    ca: create::CA,
    channels: drill_config::CHANNEL,
    cut_off_ms: 0,
    accounts: drill_config::accounts,
};
