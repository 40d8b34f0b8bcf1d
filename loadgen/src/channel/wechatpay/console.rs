//! The merchant console, as far as the runbook needs it: an operator repays a closed refund.
//!
//! The real one is a page behind a login; this one is no part of the protocol, and asks for no
//! signature. Tested with the service, and by the drill.

use super::post::Post;
use super::request::Heard;
use super::service::{Answer, Reply, Service};
use super::signature::Headers;
use crate::exit::Failure;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// The refund's number follows.
const REPAY: &str = "/console/repay/";

impl Service {
    /// `None`: the request is not for the console.
    pub(super) fn console(&mut self, heard: &Heard<'_>, now_ms: u64) -> Option<Answer> {
        let refund = heard.url.strip_prefix(REPAY).filter(|_| heard.method == "POST")?;
        let (status, body) = match self.book.repay(refund, now_ms) {
            Ok(()) => (204, String::new()),
            Err(refused) => (refused.refusal.status, refused.body()),
        };
        Some(match self.flush(now_ms) {
            true => Answer::Reply(Reply { status, body, headers: Headers::new() }, Duration::ZERO),
            false => Answer::Lost { ends: true },
        })
    }
}

/// Repays a refund at a service of this machine; `false`: the service has not closed it.
pub(crate) async fn repay(service: SocketAddr, ca: &Path, refund: &str) -> Result<bool, Failure> {
    let url = format!("https://{service}{REPAY}{refund}");
    Ok(Post::new(Vec::new(), Some(ca))?.post(&url, Headers::new(), "").await)
}
