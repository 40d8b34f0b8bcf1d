//! The command line of the program `loadgen`. The crates beside this one implement its commands.
//!
//! They depend only on the switch's wire protocol, files and command line, not on its code.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod cli;

pub use cli::main;
