//! What the threads of a site share: configuration, certificates, metrics and queues.
// A running site's logging must never block on a reader: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod clock;
pub mod config;
pub mod egress;
pub mod failure;
pub mod hex;
pub mod init;
pub mod lookup;
#[allow(missing_docs)] // Reason: public only for the crates of this workspace.
pub mod merchants;
pub mod messages;
pub mod metrics;
pub mod open_files;
pub mod progress;
pub mod qr;
#[allow(missing_docs)] // Reason: public only for the crates of this workspace.
pub mod queues;
pub mod risk;
pub mod secret;
pub mod signals;
pub mod text_file;
pub mod tls;
pub mod udp;

use switch_channel as channel;
use switch_engine as engine;
use switch_replica as replica;
