//! The common code of all simulated providers that use HTTPS.
//!
//! This module has the sockets (`server`, `client`), the state (`base`, `book`, `ledger`, `bill`)
//! and the fault options (`plan`). A [`Provider`] adds its parsing, signatures, responses and
//! rules. The common code knows no provider's wire format, and shares nothing with the switch.

pub(crate) mod base;
pub mod bill;
pub mod book;
pub mod client;
pub(crate) mod config;
pub mod console;
pub mod entry;
pub(crate) mod form;
pub mod keys;
pub mod ledger;
pub mod message;
pub mod payer;
pub(crate) mod plan;
pub(crate) mod provider;
pub mod quota;
mod reject;
pub mod server;
pub mod time;

use super::ChannelArgs;
use base::SimBase;
use loadgen_common::rng::mix64;
use loadgen_common::{Failure, Stop};
use provider::Provider;
use server::Server;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;

/// The future of a simulator that runs until it is stopped.
pub(crate) type Serving<'a> = Pin<Box<dyn Future<Output = Result<(), Failure>> + 'a>>;

/// A simulated provider's description, for the rest of the program.
#[derive(Debug)]
pub struct Kind {
    /// The value of `kind` in its own and the sites' configuration, and the name of its ledger.
    pub name: &'static str,
    /// Writes a configuration and keys, and returns instructions for the user.
    pub create: fn(&Path, SocketAddr) -> Result<String, Failure>,
    /// [`serve`] for its [`Provider`].
    pub(crate) serve: for<'a> fn(&'a ChannelArgs, &'a Stop) -> Serving<'a>,
    /// The CA of its HTTPS certificate, as a path relative to its configuration.
    pub ca: &'static str,
    /// The `[[channels]]` of a drill's sites. A wallet's `ACCESS` stands for its addresses, and
    /// `ORDER_NUMBER` and `CODE_NUMBER` for the channels of QR orders and barcode payments.
    pub channels: &'static str,
    /// How long before midnight its settlement day begins.
    pub cut_off_ms: u64,
    /// The accounts of a drill's merchants, given the simulator's configuration.
    pub accounts: fn(&toml::Table) -> Option<Accounts>,
}

/// Merchants and their accounts, as `admin account` takes them.
pub type Accounts = Vec<(String, String)>;

impl PartialEq for Kind {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// Serves until `stop`.
pub(crate) fn serve<'a, S: Provider>(args: &'a ChannelArgs, stop: &'a Stop) -> Serving<'a> {
    Box::pin(async move {
        let (common, own) = config::load(&args.config)?;
        let mut base = SimBase::open(&common.ledger_dir, S::NAME, &args.fault_plan()?, args.seed)?;
        let scheme = if common.cert.is_some() { "https" } else { "http" };
        base.scheme = scheme;
        let (orders, refunds) = base.book.len();
        let server = Rc::new(Server::new(S::new(own, &args.config, base)?, &common)?);
        let mut ports = Vec::new();
        for address in common.addresses() {
            ports.push(server::listen(address).await?);
        }
        let replanned = Rc::clone(&server);
        super::on_sighup(args, move |plan, seed| {
            replanned.provider.borrow_mut().base().replan(plan, seed);
        });
        let urls: Vec<_> =
            ports.iter().map(|(address, _)| format!("{scheme}://{address}")).collect();
        let (name, urls) = (common.name, urls.join(" and "));
        println!(
            "ready: channel {name} on {urls}, {orders} orders and {refunds} refunds in its ledger"
        );
        let served = tokio::select! {
            served = server.serve(ports) => served,
            () = stop.notified() => Ok(()),
        };
        server.provider.borrow_mut().base().print();
        server.provider.borrow().print();
        served
    })
}

/// A 64-bit hash of a text, the same in every process.
pub fn hash64(text: &[u8]) -> u64 {
    text.chunks(8).fold(mix64(text.len() as u64), |hash, chunk| {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        mix64(hash ^ u64::from_le_bytes(word))
    })
}
