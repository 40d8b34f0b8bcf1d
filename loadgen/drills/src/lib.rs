//! The commands that test a whole system: `drill`, `live-drill`, `demo`, `soak`, `sustain`,
//! `sandbox` and `examine`.
//!
//! `stage` combines a cluster, a load and the audit. Only the command line depends on this crate.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
extern crate loadgen_common;

pub mod drill;
pub mod examine;
#[cfg(test)]
mod flag_tests;
pub mod live;
mod page;
mod peak;
pub mod sandbox;
pub mod soak;
mod space;
mod stage;
pub mod sustain;
