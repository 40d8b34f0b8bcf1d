//! The HTTPS link between the switch and providers.
//!
//! The adapters in `channel` use no socket, clock, file or random source; this module supplies
//! those. Only the engine repeats a request that was written.

mod account_call;
pub mod accounts;
pub mod bill;
mod channel_ref;
mod client;
pub(super) mod connection;
mod connections;
mod deadline;
pub(crate) mod grants;
mod http;
mod idle;
mod keyring;
mod keys;
mod meter;
pub(crate) mod offer_token;
mod priority_queues;
mod probe;
mod queue;
mod signer_threads;
pub(super) mod sources;
mod speed;
#[cfg(test)]
pub(crate) mod tests;
mod transport;

use super::health::addresses;
pub use client::Client;
pub(crate) use connection::HttpResponse;
pub use http::{HttpLink, LinkEvent, Settings, start};
pub(crate) use http::{host_time, nonce};
pub use sources::ChannelKeys;
