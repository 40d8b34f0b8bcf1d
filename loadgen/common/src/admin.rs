//! The few fields of a site's admin API that drills need. The audit never trusts them.

use serde::Deserialize;
use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const RESPONSE_MAX: u64 = 1 << 20;
/// A site that takes longer to respond counts as down.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The response of `/status`.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    /// The site's replicas.
    pub shards: Vec<ShardStatus>,
    /// The state of the log, if the site reports it.
    pub log: Option<LogStatus>,
    /// The site's links to providers.
    #[serde(default)]
    pub channels: Vec<ChannelStatus>,
    /// The raised alarms.
    #[serde(default)]
    pub alarms: Vec<Alarm>,
    /// The state of the books, if the site keeps any.
    pub books: Option<BooksStatus>,
}

/// The progress of a site's books.
#[derive(Clone, Debug, Deserialize)]
pub struct BooksStatus {
    /// What the bookkeeper is doing.
    pub state: String,
    /// The site's time up to which everything is booked, Unix milliseconds.
    pub as_of: Option<u64>,
    /// The age of `as_of`.
    pub lag_ms: Option<u64>,
}

/// A raised alarm.
#[derive(Clone, Debug, Deserialize)]
pub struct Alarm {
    /// The alarm's name, as in the manual.
    pub name: String,
}

/// A site's link to one channel.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct ChannelStatus {
    /// Whether the site reaches the provider.
    pub up: bool,
}

/// A site's log.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct LogStatus {
    /// Whether the disk has no space for new payments.
    #[serde(default)]
    pub disk_full: bool,
}

/// A site's replica of one shard.
#[derive(Clone, Debug, Deserialize)]
pub struct ShardStatus {
    /// The format level.
    pub level: u16,
    /// The shard ID.
    pub shard: u16,
    /// `leader`, `follower`, `candidate`.
    pub(crate) role: String,
    /// The index of the last applied block.
    pub applied: u64,
    /// Payments without a final state.
    pub open: u64,
    /// The IDs of the sites that vote.
    #[serde(default)]
    pub voters: Vec<u8>,
}

impl ShardStatus {
    /// Whether this replica is the leader.
    pub fn leads(&self) -> bool {
        self.role == "leader"
    }
}

/// Whether `/ready` responds with 200.
pub async fn ready(admin: SocketAddr) -> bool {
    let result = tokio::time::timeout(RESPONSE_TIMEOUT, get(admin, "/ready")).await;
    matches!(result, Ok(Ok((200, _))))
}

/// Fetches `/status`. Returns `None` if the site is down.
pub async fn status(admin: SocketAddr) -> Option<Status> {
    let result = tokio::time::timeout(RESPONSE_TIMEOUT, get(admin, "/status")).await;
    let (_, body) = result.ok()?.ok()?;
    serde_json::from_str(&body).ok()
}

/// Sum of a metric over its labels.
pub fn total(page: &str, name: &str) -> Option<u64> {
    values::<u64>(page, name).fold(None, |sum, value| Some(sum.unwrap_or(0) + value))
}

/// A metric's value for each of its labels.
pub fn values<T: FromStr>(page: &str, name: &str) -> impl Iterator<Item = T> {
    page.lines().filter_map(move |line| {
        let rest = line.strip_prefix(name)?;
        let rest = if rest.starts_with('{') { rest.split_once('}')?.1 } else { rest };
        rest.strip_prefix(' ')?.trim().parse().ok()
    })
}

/// The page `/metrics`; `None`: the site is down.
pub async fn metrics(admin: SocketAddr) -> Option<String> {
    let result = tokio::time::timeout(RESPONSE_TIMEOUT, get(admin, "/metrics")).await;
    let (status, body) = result.ok()?.ok()?;
    (status == 200).then_some(body)
}

async fn get(address: SocketAddr, path: &str) -> std::io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut bytes = Vec::new();
    stream.take(RESPONSE_MAX).read_to_end(&mut bytes).await?;
    let text = String::from_utf8_lossy(&bytes);
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    let status = status.ok_or_else(|| Error::from(ErrorKind::InvalidData))?;
    Ok((status, body.to_owned()))
}
