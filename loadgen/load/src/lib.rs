//! The load generator, which acts as a gateway: `loadgen run`, `search`, `report` and `null`.
//!
//! `plan` makes each request, `drive` and `http` send it, `acks` logs the response, and `measure`
//! and `report` evaluate the run. It starts no site, and knows wallets only by their barcodes.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[macro_use]
extern crate loadgen_common;

pub mod acks;
pub mod backlog;
pub mod drive;
pub mod http;
pub mod measure;
pub mod null;
pub mod pace;
pub mod plan;
pub mod report;
pub mod run;
pub mod search;
pub mod testing;
mod workers;
