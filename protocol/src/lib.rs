//! The payswitch wire protocol: IDs, money, frames, messages, codes and signatures.
//!
//! The crate does no I/O, except in the gateway client behind the feature `client`.
//! `docs/reference/quic-protocol.md` is the specification, and the golden vectors under
//! `protocol/vectors/` check both sides against it.
#![forbid(unsafe_code)]

pub mod channel;
#[cfg(feature = "client")]
pub mod client;
pub mod code;
pub mod frame;
pub mod id;
pub mod message;
pub mod money;
pub mod sign;
pub mod text;
mod wire;

pub use wire::DecodeError;
