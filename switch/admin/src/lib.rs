//! The admin HTTP API: a small server, its client for the command line, and the types they
//! exchange.
//!
//! Plain HTTP on loopback serves `/ready`, `/status`, `/metrics` and a page that shows the same
//! data. Everything else needs a client certificate or a session (`access`). The server runs on
//! its own thread and reaches the running node only through [`control::Control`], so a busy or
//! stuck operator never holds up a payment. The tests run it over loopback against a fake node.
// A running site's logging must never block on a reader: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod access;
mod accounts;
mod actions;
mod alarms;
mod alipay;
pub mod api;
mod approvals;
mod auth_codes;
pub mod backup;
pub mod bills;
mod booked;
mod books;
pub mod client;
mod cluster;
mod codes;
pub mod control;
mod decide;
mod decisions;
pub mod drain;
mod drift;
mod kek;
mod links;
mod live;
mod login;
mod lookup;
mod merchants;
mod names;
mod neighbours;
mod number;
mod onboarding;
#[cfg(test)]
mod openapi;
mod page;
mod passkey;
mod receivers;
mod refund;
mod refunded;
mod relay;
pub mod request;
mod restore;
mod returned;
mod risk;
mod routes;
mod routing;
pub mod server;
pub mod session;
mod settings;
mod shops;
mod staff;
pub mod statement;
mod stores;
mod story;
pub mod testing;
#[cfg(test)]
mod tests;
mod tokens;
mod webhooks;

use switch_base::{clock, config, init, metrics, secret, tls};
use switch_channel as channel;
use switch_engine as engine;
use switch_http as http;
use switch_replica as replica;
use switch_worker::bookkeeper;

pub use number::Sought;
pub use routing::RouteQuestion;
