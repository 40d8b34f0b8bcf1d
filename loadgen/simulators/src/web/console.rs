//! The merchant console: the merchant refunds an order, or repays a closed refund.
//!
//! The real one is a page behind a login; this one is no part of any protocol, and asks for no
//! signature. Tested through the services, and by the drills.

use super::book::Terms;
use super::frame::Frame;
use super::message::{Answer, Headers, Reply, Request};
use super::post::Post;
use loadgen_common::Failure;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// The refund's number follows.
const REPAY: &str = "/console/repay/";
/// `CHARGE_ID/FEN` follows.
const REFUND: &str = "/console/refund/";

impl<T: Terms> Frame<T> {
    /// `None`: the request is not for the console.
    pub(crate) fn console(&mut self, request: &Request<'_>, now_ms: u64) -> Option<Answer> {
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
            true => Answer::Reply(reply, Duration::ZERO),
            false => Answer::Lost { ends: true },
        })
    }
}

/// Repays a refund at a service of this machine; `false`: the service has not closed it.
pub async fn repay(service: SocketAddr, ca: &Path, refund: &str) -> Result<bool, Failure> {
    let url = format!("https://{service}{REPAY}{refund}");
    let answer = Post::new(Vec::new(), Some(ca))?.post(&url, Headers::new(), "").await;
    Ok(answer.is_some_and(|(status, _)| status == 204))
}
