//! payswitch, the payment switch core: see docs/ARCHITECTURE.md for the map.
#![deny(unsafe_code)]
// A running site's logging must never block on a reader: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]
pub mod admin;
pub mod bills;
pub mod bookkeeper;
pub mod channel;
pub mod cli;
pub mod clock;
mod cluster;
pub mod config;
pub mod egress;
pub mod engine;
pub mod failure;
pub mod gateway;
pub mod hex;
pub mod http;
pub mod init;
mod inspect;
pub mod link;
pub mod lookup;
mod merchants;
pub mod messages;
pub mod metrics;
pub mod notices;
mod open_files;
mod queues;
mod replica;
pub mod risk;
pub mod secret;
pub mod serve;
pub mod signals;
pub mod text_file;
pub mod tls;
pub mod udp;
pub mod worker;
