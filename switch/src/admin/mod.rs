//! The admin HTTP API: a small server, its client for the command line, and the types they
//! exchange.
//!
//! Plain HTTP on loopback serves `/ready`, `/status`, `/metrics` and a page that shows the same
//! data. Everything else needs a client certificate or a session (`access`). The server runs on
//! its own thread and reaches the running node only through [`control::Control`], so a busy or
//! stuck operator never holds up a payment. The tests run it over loopback against a fake node.

mod access;
mod alarms;
pub mod api;
mod booked;
mod books;
pub mod client;
mod cluster;
pub mod control;
mod decide;
mod decisions;
pub mod drain;
mod live;
mod login;
mod lookup;
mod merchants;
mod neighbours;
mod number;
mod page;
mod relay;
pub(crate) mod request;
mod risk;
mod routes;
mod routing;
pub mod server;
pub mod session;
mod story;
#[cfg(test)]
pub(crate) mod tests;

pub use number::Sought;
pub use routing::RouteQuestion;
