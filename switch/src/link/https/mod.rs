//! From the switch to payment services over HTTPS and back.
//!
//! The adapters beside it know no socket, clock, file or random source: all of that is
//! here. Nothing but the engine repeats a request.

pub mod accounts;
mod connection;
mod gate;
mod http;
mod keys;
#[cfg(test)]
pub(crate) mod tests;

pub use http::{HttpLink, News, Settings, start};
