//! Single requests of a plan, for callers that decide their next request by the response.

use super::connection::Connection;
use super::json;
use super::pool::allow_files;
use super::server::Url;
use super::{Front, HttpArgs};
use crate::drive::Answer;
use crate::plan::{Op, Plan};
use loadgen_common::Failure;
use loadgen_common::config::Merchant;
use serde::Deserialize;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;

/// Callers wait for seconds, so they need about as many as their peak rate.
const CONNECTIONS: u64 = 3_500;

/// Keeps its connections to a deployment's HTTP API server.
pub struct Client {
    front: Front,
    idle: RefCell<Vec<Connection>>,
}

/// The fields of an error response that tell a caller what to do.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Problem {
    pub code: String,
    money: String,
    again: String,
    pub retry_after_ms: u64,
}

impl Problem {
    pub fn is_retryable(&self) -> bool {
        self.again == "same"
    }

    /// The request had no effect, and may be retried.
    pub fn is_rejection(&self) -> bool {
        self.is_retryable() && self.money == "no"
    }
}

impl From<Front> for Client {
    fn from(front: Front) -> Self {
        Self { front, idle: RefCell::default() }
    }
}

impl Client {
    /// The API token is found beside the gateway's file.
    pub fn new(address: SocketAddr, gateway_file: &Path) -> Result<Self, Failure> {
        allow_files(CONNECTIONS)?;
        let url = Url::parse(&address.to_string()).map_err(Failure::usage)?;
        let args = HttpArgs { http: Some(url), ca: None, token: None, notify: true };
        let front = args.front(gateway_file)?.expect("it has an address");
        Ok(Front { waits_for_offer: true, ..front }.into())
    }

    /// Sends plain requests, which do not ask the server to wait for an offer.
    pub fn plain(self) -> Self {
        Front { waits_for_offer: false, ..self.front }.into()
    }

    /// Sends request `n`, which does `op` to payment `k`, once. `None`: there was no response.
    pub async fn send(
        &self,
        (plan, merchant): (&Plan, &Merchant),
        (n, op, k): (u64, Op, u64),
        expire_ms: u64,
    ) -> Option<Result<Answer, Problem>> {
        let call = json::call(plan, merchant, (n, op, k), (0, expire_ms), true);
        // The server closes idle connections.
        let mut idle = std::iter::from_fn(|| self.idle.borrow_mut().pop());
        let mut connection = match idle.find_map(|mut it| it.is_open().then_some(it)) {
            Some(open) => open,
            None => Connection::open(&self.front.server).await.ok()?,
        };
        let (status, body) = self.front.ask(&mut connection, &call).await.ok()?;
        self.idle.borrow_mut().push(connection);
        match status.is_success() {
            true => json::told(op, &body).map(Ok),
            false => serde_json::from_slice(&body).ok().map(Err),
        }
    }
}
