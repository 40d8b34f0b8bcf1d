//! The frame of every simulated payment service that speaks HTTPS.
//!
//! It has the sockets (`server`, `post`), the state (`book`, `ledger`, `bill`) and the faults
//! (`plan`, `frame`, `planted`).
//! A [`Service`] adds its parsing, signatures, answers and rules. The frame never knows a wire
//! format, and shares no code with the switch. Tested through the services.

pub mod bill;
pub mod book;
pub(crate) mod config;
pub mod console;
pub mod entry;
pub(crate) mod form;
pub(crate) mod frame;
pub mod keys;
pub mod ledger;
pub mod message;
pub mod payer;
pub(crate) mod plan;
pub mod post;
pub mod quota;
mod reject;
pub mod server;
pub(crate) mod service;
pub mod time;

use super::ChannelArgs;
use frame::Frame;
use loadgen_common::rng::mix64;
use loadgen_common::{Failure, Stop};
use server::Server;
use service::Service;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;

/// A service that runs until it is stopped.
pub(crate) type Serving<'a> = Pin<Box<dyn Future<Output = Result<(), Failure>> + 'a>>;

/// What the rest of the program knows of a service.
#[derive(Debug)]
pub struct Kind {
    /// As `kind` in its file and in the sites'. Its ledger is named after it.
    pub name: &'static str,
    /// Writes a test set, and returns the lines that say how to go on.
    pub create: fn(&Path, SocketAddr) -> Result<String, Failure>,
    /// [`serve`] for its [`Service`].
    pub(crate) serve: for<'a> fn(&'a ChannelArgs, &'a Stop) -> Serving<'a>,
    /// The authority of its HTTPS certificate, within the test set.
    pub ca: &'static str,
    /// The `[[channels]]` of a drill's sites. A wallet's `ACCESS` stands for its addresses,
    /// and `ORDER_NUMBER` and `CODE_NUMBER` for the channels of QR orders and code payments.
    pub channels: &'static str,
    /// How long before midnight its settlement day begins.
    pub cut_off_ms: u64,
    /// The accounts of a drill's merchants, given the service's file.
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
pub(crate) fn serve<'a, S: Service>(args: &'a ChannelArgs, stop: &'a Stop) -> Serving<'a> {
    Box::pin(async move {
        let (head, own) = config::load(&args.config)?;
        let mut frame = Frame::open(&head.ledger_dir, S::NAME, &args.planned()?, args.seed)?;
        let scheme = if head.cert.is_some() { "https" } else { "http" };
        frame.scheme = scheme;
        let (orders, refunds) = frame.book.len();
        let server = Rc::new(Server::new(S::new(own, &args.config, frame)?, &head)?);
        let mut ports = Vec::new();
        for address in head.addresses() {
            ports.push(server::listen(address).await?);
        }
        let replanned = Rc::clone(&server);
        super::at_hangup(args, move |plan, seed| {
            replanned.service.borrow_mut().frame().replan(plan, seed);
        });
        let urls: Vec<_> =
            ports.iter().map(|(address, _)| format!("{scheme}://{address}")).collect();
        let (name, urls) = (head.name, urls.join(" and "));
        println!(
            "ready: channel {name} on {urls}, {orders} orders and {refunds} refunds in its ledger"
        );
        let served = tokio::select! {
            served = server.serve(ports) => served,
            () = stop.notified() => Ok(()),
        };
        server.service.borrow_mut().frame().print();
        server.service.borrow().print();
        served
    })
}

/// A 64-bit hash of a text, the same in every process.
pub fn fold(text: &[u8]) -> u64 {
    text.chunks(8).fold(mix64(text.len() as u64), |hash, chunk| {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        mix64(hash ^ u64::from_le_bytes(word))
    })
}
