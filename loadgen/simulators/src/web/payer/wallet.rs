//! What payers see in their wallets: the numbers with which they come to a merchant's support.
//!
//! No part of any protocol, and it asks for no signature. Tested by the sandbox.

use crate::web::bill::yuan;
use crate::web::book::{Book, Order, Terms};
use crate::web::message::{Headers, Reply};
use crate::web::post::Post;
use crate::web::time;
use hyper::Method;
use loadgen_common::Failure;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::Path;

/// Where the list is, at every service.
pub(crate) const PATH: &str = "/payer/bill";
/// Its length.
const SHOWN: usize = 10;

/// A charge as its payer's wallet shows it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Spent {
    /// Beijing time.
    pub paid: String,
    /// Yuan.
    pub amount: String,
    /// The wallet's transaction number.
    pub number_at_wallet: String,
    /// The order's ID at the provider.
    pub merchant_number: String,
}

/// The last paid charges, newest first. `number` gives the service's own number of an order.
pub(crate) fn latest<T: Terms>(book: &Book<T>, number: fn(&Order<T>, u32) -> String) -> Reply {
    let orders = (0..book.len().0 as u32).rev().map(|at| (at, book.order(at)));
    let spent = orders.filter(|(_, order)| order.paid_ms > 0).map(|(at, order)| Spent {
        paid: time::plain(order.paid_ms),
        amount: yuan(order.terms.total()),
        number_at_wallet: number(order, at),
        merchant_number: order.terms.number().to_owned(),
    });
    // Texts always have a form in JSON.
    let list = serde_json::to_string(&spent.take(SHOWN).collect::<Vec<_>>()).unwrap_or_default();
    Reply::new(200, "application/json", list + "\n")
}

/// Gets the list from a service of this machine.
pub async fn ask(service: SocketAddr, ca: &Path) -> Result<Vec<Spent>, Failure> {
    let (post, url) = (Post::new(Vec::new(), Some(ca))?, format!("https://{service}{PATH}"));
    let answer = post.ask((Method::GET, &url), Headers::new(), "").await;
    let list = answer.and_then(|(_, body)| serde_json::from_slice(&body).ok());
    list.ok_or_else(|| Failure::environment("no response"))
}
