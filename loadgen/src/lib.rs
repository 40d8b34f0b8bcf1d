//! The command line of the program `loadgen`. The crates beside this one implement its commands.
//!
//! They know the switch's wire, files and command line, and not a line of its code.
#![forbid(unsafe_code)]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod cli;

pub use cli::main;
