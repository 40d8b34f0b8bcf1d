//! payswitch, the payment switch core: see docs/internals/architecture.md for the map.
#![deny(unsafe_code)]
// A running site's logging must never block on a reader: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]
pub mod bills;
pub mod callbacks;
pub mod cli;
mod cluster;
pub mod gateway;
mod inspect;
pub mod link;
mod retention;
pub mod serve;
mod trial;

pub use switch_admin as admin;
pub use switch_base::{
    clock, config, egress, failure, hex, init, lookup, messages, metrics, risk, secret, signals,
    text_file, tls, udp,
};
pub use switch_channel as channel;
pub use switch_engine as engine;
pub use switch_http as http;
pub use switch_worker::{backup, bookkeeper, worker};

use switch_base::{merchants, open_files, progress, queues};
use switch_replica as replica;
