//! Sends a plan's requests one by one, for callers whose next request depends on the response.

use super::connection::Connection;
use super::json::{self, Call};
use super::pool::{on_demand_max, raise_file_limit};
use super::server::Url;
use super::{ApiServer, HttpArgs, RawResponse};
use crate::drive::SiteResponse;
use crate::plan::{Op, Plan};
use loadgen_common::Failure;
use loadgen_common::config::Merchant;
use serde::Deserialize;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use tokio::sync::Semaphore;

/// The fewest connections that a drill needs. Callers wait for seconds, so this is about their peak
/// rate.
const CONNECTIONS_MIN: usize = 3_500;

/// How long the server holds its response to a payment.
#[derive(Clone, Copy, PartialEq)]
pub enum Wait {
    /// Until the payment has an offer, for up to five seconds.
    ForOffer,
    /// No longer than it does by default.
    No,
}

/// A client that reuses its connections to a deployment's HTTP API server.
pub struct Client {
    api: ApiServer,
    idle: RefCell<Vec<Connection>>,
    /// One permit per connection, so that a slow server cannot use up this process's files.
    slots: Semaphore,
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
        Self { api, idle: RefCell::default(), slots: Semaphore::new(on_demand_max()) }
    }
}

impl Client {
    /// Creates a client, with the API token from the folder of `gateway_file`.
    pub fn new(address: SocketAddr, gateway_file: &Path) -> Result<Self, Failure> {
        let connections = on_demand_max().max(CONNECTIONS_MIN);
        raise_file_limit(connections as u64)?;
        let url = Url::parse(&address.to_string()).map_err(Failure::usage)?;
        let args = HttpArgs { http: Some(url), ca: None, token: None, notify: true };
        let api = args.api_server(gateway_file)?.expect("it has an address");
        Ok(Self { slots: Semaphore::new(connections), ..api.into() })
    }

    /// Sends request `n`, which applies `op` to payment `k`, once. `None` means no response.
    pub async fn send(
        &self,
        (plan, merchant): (&Plan, &Merchant),
        n: u64,
        op: Op,
        k: u64,
        expire_ms: u64,
        wait: Wait,
    ) -> Option<Result<SiteResponse, Problem>> {
        let mut call = json::call(plan, merchant, n, op, k, (0, expire_ms), true);
        if wait == Wait::ForOffer {
            call.headers += "prefer: wait-for-offer=5\r\n";
        }
        let (status, body) = self.exchange(&call).await?;
        match status.is_success() {
            true => json::parse_response(op, &body).map(Ok),
            false => serde_json::from_slice(&body).ok().map(Err),
        }
    }

    async fn exchange(&self, call: &Call) -> Option<RawResponse> {
        let _slot = self.slots.acquire().await.expect("it is never closed");
        // The server closes idle connections.
        let mut idle = std::iter::from_fn(|| self.idle.borrow_mut().pop());
        let mut connection = match idle.find_map(|mut it| it.is_open().then_some(it)) {
            Some(open) => open,
            None => Connection::open(&self.api.server).await.ok()?,
        };
        let response = self.api.send(&mut connection, call).await.ok()?;
        self.idle.borrow_mut().push(connection);
        Some(response)
    }
}

#[cfg(test)]
mod tests {
    use super::super::server::Server;
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::{TcpListener, TcpStream};

    fn respond_to_all(tcp: TcpStream) {
        for _ in BufReader::new(&tcp).lines().map_while(Result::ok).filter(String::is_empty) {
            (&tcp).write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
        }
    }

    #[tokio::test]
    async fn requests_beyond_the_limit_wait_for_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = Url::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        std::thread::spawn(move || {
            for tcp in listener.incoming().flatten().take(3) {
                std::thread::spawn(move || respond_to_all(tcp));
            }
        });
        let server = Server::new(url, None).unwrap();
        let api = ApiServer { server, headers: String::new(), notify: false };
        let client = Client { slots: Semaphore::new(2), ..api.into() };
        let (path, headers, body) = ("/".into(), String::new(), String::new());
        let call = Call { method: "GET", path, headers, body };
        let send = async || assert!(client.exchange(&call).await.is_some());
        tokio::join!(send(), send(), send());
        assert_eq!(client.idle.borrow().len(), 2);
    }
}
