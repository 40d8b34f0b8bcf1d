//! What the crates of `loadgen` share: failures and exit codes, signals, output, the files that
//! `payswitch init` writes, TLS, seeded random numbers and a site's admin port.
//!
//! This crate runs no command, and depends on no other crate of the program.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod admin;
pub mod ca;
pub mod config;
pub mod exit;
pub mod growing;
pub mod interrupt;
pub mod key;
pub mod latency;
pub mod outbound_id;
pub mod output;
pub mod rng;
mod runtime;
pub mod socket;
pub mod tls;
pub mod units;

pub use exit::{Exit, Failure};
pub use interrupt::{Stop, Watch};
pub use runtime::on_runtime;
