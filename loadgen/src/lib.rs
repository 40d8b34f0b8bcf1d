//! The program `loadgen`: gateways, simulated channels, drills and the audit. The system tests
//! start their deployments with [`cluster`] too.
//!
//! It knows the switch's wire, files and command line, and not a line of its code.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

// First: the others print with its macro.
#[macro_use]
mod output;

mod acks;
mod audit;
pub mod authority;
mod backlog;
mod channel;
mod cli;
pub mod cluster;
mod config;
mod drill;
mod drive;
mod encode;
mod examine;
mod exit;
mod goal;
mod growing;
mod hlog;
mod host;
mod http;
mod interrupt;
mod key;
mod latency;
mod live;
mod machine;
mod measure;
mod null;
mod pace;
mod peak;
mod phone;
mod plan;
mod report;
mod rng;
mod run;
mod runtime;
mod sandbox;
mod schedule;
mod search;
mod series;
mod shape;
mod soak;
mod socket;
mod space;
mod stage;
mod sustain;
mod testing;
mod tls;
mod trace;
mod under;
mod units;
mod wan;
mod workers;
mod zipf;

pub use cli::main;
pub use exit::Failure;
