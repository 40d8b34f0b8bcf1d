//! The admin HTTP API: a small server, its client for the command line, and the types they
//! exchange.
//!
//! Plain HTTP on loopback serves `/ready`, `/status`, `/metrics` and a page that shows the same
//! data. Everything else needs a client certificate or a session (`auth`). The server runs on
//! its own thread and reaches the running node only through [`control::Control`], so a busy or
//! stuck operator never holds up a payment. The tests run it over loopback against a fake node.
//!
//! `routes` lists every route and whom it admits. Each feature's folder has its handlers, its
//! bodies (`api`), its OpenAPI text (`openapi`) and its part of `Control`.
// A running site's logging must never block on a reader: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod api;
pub mod auth;
pub mod client;
pub mod cluster;
mod console;
pub mod control;
pub mod finance;
pub mod merchants;
#[cfg(test)]
mod openapi;
pub mod payments;
mod routes;
pub mod server;
mod shared;
pub mod testing;
#[cfg(test)]
mod tests;

use switch_base::{clock, config, init, metrics, secret, tls};
use switch_channel as channel;
use switch_engine as engine;
use switch_http as http;
use switch_replica as replica;
use switch_worker::bookkeeper;
