//! `loadgen channel` with `kind = "wechatpay"`: WeChat Pay, API v3, as merchants see it.
//!
//! Written from the protocol's reference alone. It shares no code with the switch's adapter, and
//! third-party clients test it, so a mistake on one side cannot mask one on the other. `request`
//! and `call` parse, `service` and `carry_out` decide with the `book`, `view` and `signature` build
//! answers, and `server` and `post` do the I/O.

mod book;
mod call;
mod carry_out;
mod config;
mod console;
mod create;
mod entry;
mod https;
mod keys;
mod ledger;
mod notice;
mod plan;
mod post;
#[cfg(test)]
mod published;
mod refusal;
mod request;
mod server;
mod service;
mod signature;
#[cfg(test)]
mod tests;
mod time;
mod view;

use super::ChannelArgs;
use crate::exit::Failure;
use crate::interrupt::Stop;
use crate::rng::mix64;
use book::Book;
use config::ServiceFile;
pub(crate) use console::repay;
pub(crate) use create::create;
use ledger::Ledger;
pub(super) use ledger::{asked, read};
pub(crate) use plan::WechatFaults;
use post::Post;
use server::Server;
use service::Service;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;

/// Serves until `stop`.
pub(super) async fn run(args: &ChannelArgs, stop: &Stop) -> Result<(), Failure> {
    let file = ServiceFile::load(&args.config)?;
    let keys = file.keys()?;
    let plan = args.planned()?;
    let tls = match (&file.cert, &file.key) {
        (Some(cert), Some(key)) => Some(TlsAcceptor::from(Arc::new(https::server(cert, key)?))),
        _ => None,
    };
    let post = Post::new(file.notify_hosts.clone(), file.notify_ca.as_deref())?;
    let mut book = Book::default();
    let ledger = Ledger::open(&file.ledger_dir, |entry| book.apply(&entry))?;
    let (orders, refunds) = book.len();
    let opened = TcpListener::bind(file.listen).await;
    let opened = opened.and_then(|listener| Ok((listener.local_addr()?, listener)));
    let (address, listener) = opened.map_err(|error| {
        let listen = file.listen;
        Failure::environment(format_args!("cannot open TCP {listen}: {error}; is it in use?"))
    })?;
    let faults = (plan.faults(args.seed), plan.wechat);
    let service = Service::new((keys, file.any_code), (book, ledger), faults);
    let scheme = if tls.is_some() { "https" } else { "http" };
    let server = Server { service: RefCell::new(service), post, tls, failed: Notify::new() };
    let server = Rc::new(server);
    let replanned = Rc::clone(&server);
    super::at_hangup(args, move |plan, seed| {
        replanned.service.borrow_mut().replan(plan.faults(seed), plan.wechat.clone());
    });
    println!(
        "ready: channel {} on {scheme}://{address}, {orders} orders and {refunds} refunds in its \
         book",
        file.name
    );
    let served = tokio::select! {
        served = server.serve(listener) => served,
        () = stop.notified() => Ok(()),
    };
    server.service.borrow().print();
    served
}

/// A 64-bit hash of a text, the same in every process.
fn fold(text: &[u8]) -> u64 {
    text.chunks(8).fold(mix64(text.len() as u64), |hash, chunk| {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        mix64(hash ^ u64::from_le_bytes(word))
    })
}
