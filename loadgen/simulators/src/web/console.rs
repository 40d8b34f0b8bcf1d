//! The merchant console: the merchant refunds an order, or repays a closed refund.
//!
//! A real console is a page behind a login. This one is outside the protocols and needs no
//! signature.

use super::base::SimBase;
use super::book::Terms;
use super::client::HttpSender;
use super::message::{Headers, Reaction, Reply, Request};
use loadgen_common::Failure;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// A path prefix, which the refund ID follows.
const REPAY: &str = "/console/repay/";
/// A path prefix, which `CHARGE_ID/FEN` follows.
const REFUND: &str = "/console/refund/";

impl<T: Terms> SimBase<T> {
    /// Handles a console request. Returns `None` for any other request.
    pub(crate) fn console(&mut self, request: &Request<'_>, now_ms: u64) -> Option<Reaction> {
        let url = (request.method == "POST").then_some(request.url)?;
        let result = match url.strip_prefix(REFUND).and_then(|it| it.split_once('/')) {
            Some((order, fen)) => {
                self.book.refund_in_console(order, fen.parse().unwrap_or(0), now_ms)
            }
            None => self.book.repay(url.strip_prefix(REPAY)?, now_ms),
        };
        let (status, text) = match result {
            Some(true) => (204, ""),
            Some(false) => (400, "the payer is not owed this refund"),
            None => (404, "no such order or refund"),
        };
        let reply = Reply::new(status, "text/plain", text.to_owned());
        Some(match self.flush() {
            true => Reaction::Reply(reply, Duration::ZERO),
            false => Reaction::Lost { closes: true },
        })
    }
}

/// Repays a refund at a local simulator. Returns `false` if the provider has not closed it.
pub async fn repay(provider: SocketAddr, ca: &Path, refund: &str) -> Result<bool, Failure> {
    let url = format!("https://{provider}{REPAY}{refund}");
    let response = HttpSender::new(Vec::new(), Some(ca))?.post(&url, Headers::new(), "").await;
    Ok(response.is_some_and(|(status, _)| status == 204))
}
