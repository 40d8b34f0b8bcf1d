//! Sends a plan's requests one by one, for callers whose next request depends on the response.

use super::connection::Connection;
use super::json;
use super::pool::raise_file_limit;
use super::server::Url;
use super::{ApiServer, HttpArgs};
use crate::drive::SiteResponse;
use crate::plan::{Op, Plan};
use loadgen_common::Failure;
use loadgen_common::config::Merchant;
use serde::Deserialize;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;

/// The connections to allow for. Callers wait for seconds, so this is about their peak rate.
const CONNECTIONS: u64 = 3_500;

/// A client that reuses its connections to a deployment's HTTP API server.
pub struct Client {
    api: ApiServer,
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

    /// Whether the request had no effect, and may be retried.
    pub fn is_rejection(&self) -> bool {
        self.is_retryable() && self.money == "no"
    }
}

impl From<ApiServer> for Client {
    fn from(api: ApiServer) -> Self {
        Self { api, idle: RefCell::default() }
    }
}

impl Client {
    /// Creates a client, with the API token from the folder of `gateway_file`.
    pub fn new(address: SocketAddr, gateway_file: &Path) -> Result<Self, Failure> {
        raise_file_limit(CONNECTIONS)?;
        let url = Url::parse(&address.to_string()).map_err(Failure::usage)?;
        let args = HttpArgs { http: Some(url), ca: None, token: None, notify: true };
        let api = args.api_server(gateway_file)?.expect("it has an address");
        Ok(ApiServer { waits_for_offer: true, ..api }.into())
    }

    /// Sends plain requests, which do not ask the server to wait for an offer.
    pub fn plain(self) -> Self {
        ApiServer { waits_for_offer: false, ..self.api }.into()
    }

    /// Sends request `n`, which applies `op` to payment `k`, once. `None` means no response.
    pub async fn send(
        &self,
        (plan, merchant): (&Plan, &Merchant),
        n: u64,
        op: Op,
        k: u64,
        expire_ms: u64,
    ) -> Option<Result<SiteResponse, Problem>> {
        let call = json::call(plan, merchant, n, op, k, (0, expire_ms), true);
        // The server closes idle connections.
        let mut idle = std::iter::from_fn(|| self.idle.borrow_mut().pop());
        let mut connection = match idle.find_map(|mut it| it.is_open().then_some(it)) {
            Some(open) => open,
            None => Connection::open(&self.api.server).await.ok()?,
        };
        let (status, body) = self.api.send(&mut connection, &call).await.ok()?;
        self.idle.borrow_mut().push(connection);
        match status.is_success() {
            true => json::parse_response(op, &body).map(Ok),
            false => serde_json::from_slice(&body).ok().map(Err),
        }
    }
}
