//! The shards of a site with their log, and the bookkeeper that follows them. The seeded simulation
//! of whole clusters is in `worker/sim`.
// A running site's logging must never block on a reader: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod backup;
pub mod bookkeeper;
pub mod worker;

use switch_base::{clock, config, hex, messages, metrics, progress, queues, risk, secret};
use switch_engine as engine;
use switch_replica as replica;
#[cfg(test)]
use {switch_base::init, switch_channel as channel};
