//! A handle to the relay between the sites: sends control commands and reads packet counts.

use super::process::Process;
use crate::wan::STATS;
use loadgen_common::Failure;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Counts of packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Packets {
    /// Delivered.
    pub passed: u64,
    /// Dropped by a rule.
    pub lost: u64,
}

/// The relay's counts since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Counts by sending and receiving site.
    paths: BTreeMap<(u8, u8), Packets>,
    /// Packets that the relay dropped because its buffers were full.
    pub dropped: u64,
}

/// The paths that a network cut affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutScope {
    /// Packets to and from the site are dropped.
    Both(u8),
    /// Packets to the site are dropped.
    To(u8),
    /// Packets from the site are dropped.
    From(u8),
    /// Packets between two sites are dropped.
    Between(u8, u8),
}

impl CutScope {
    fn affects(self, (from, to): (u8, u8)) -> bool {
        match self {
            Self::Both(site) => from == site || to == site,
            Self::To(site) => to == site,
            Self::From(site) => from == site,
            Self::Between(one, other) => [(one, other), (other, one)].contains(&(from, to)),
        }
    }
}

impl fmt::Display for CutScope {
    /// Formats the scope as in a control command.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Both(site) => write!(f, "{site}-*"),
            Self::To(site) => write!(f, "*>{site}"),
            Self::From(site) => write!(f, "{site}>*"),
            Self::Between(one, other) => write!(f, "{one}-{other}"),
        }
    }
}

impl Stats {
    /// Reads `1>2 passed=5 lost=0; ..; dropped=0`.
    pub fn parse(text: &str) -> Option<Self> {
        let (paths, dropped) = text.trim().rsplit_once("; dropped=")?;
        let path = |text: &str| {
            let mut fields = text.split_whitespace();
            let (from, to) = fields.next()?.split_once('>')?;
            let passed = fields.next()?.strip_prefix("passed=")?.parse().ok()?;
            let lost = fields.next()?.strip_prefix("lost=")?.parse().ok()?;
            Some(((from.parse().ok()?, to.parse().ok()?), Packets { passed, lost }))
        };
        let paths = paths.split("; ").map(path).collect::<Option<_>>()?;
        Some(Self { paths, dropped: dropped.parse().ok()? })
    }

    /// The sum over all paths.
    pub fn all(&self) -> Packets {
        self.sum(|_| true)
    }

    /// The sum over the paths that such a cut affects.
    pub fn of(&self, scope: CutScope) -> Packets {
        self.sum(|pair| scope.affects(pair))
    }

    fn sum(&self, wanted: impl Fn((u8, u8)) -> bool) -> Packets {
        let mut sum = Packets::default();
        for (_, packets) in self.paths.iter().filter(|(pair, _)| wanted(**pair)) {
            sum.passed += packets.passed;
            sum.lost += packets.lost;
        }
        sum
    }
}

/// A running `loadgen wan`.
pub struct Relay {
    process: Process,
    control: SocketAddr,
}

impl Relay {
    pub(super) fn new(process: Process, control: SocketAddr) -> Self {
        Self { process, control }
    }

    /// Sends a control line, which must succeed.
    pub async fn command(&self, line: &str) -> Result<(), Failure> {
        match self.request(line).await?.trim() {
            "ok" => Ok(()),
            response => Err(failed(response)),
        }
    }

    /// Cuts paths for a while. Returns the counts before the cut, at its start and at its end.
    pub async fn cut(&self, scope: CutScope, hold: Duration) -> Result<[Stats; 3], Failure> {
        let before = self.stats().await?;
        self.command(&format!("set {scope} cut=on")).await?;
        let cut = self.stats().await?;
        tokio::time::sleep(hold).await;
        let held = self.stats().await?;
        self.command(&format!("set {scope} cut=off")).await?;
        Ok([before, cut, held])
    }

    /// Its process ID.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Reads its counts.
    pub async fn stats(&self) -> Result<Stats, Failure> {
        let response = self.request(STATS).await?;
        Stats::parse(&response).ok_or_else(|| failed(response.trim()))
    }

    async fn request(&self, line: &str) -> Result<String, Failure> {
        let result = tokio::time::timeout(RESPONSE_TIMEOUT, self.exchange(line)).await;
        let response = result.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
        response.map_err(failed)
    }

    async fn exchange(&self, line: &str) -> std::io::Result<String> {
        let mut stream = BufReader::new(TcpStream::connect(self.control).await?);
        stream.write_all(format!("{line}\n").as_bytes()).await?;
        let mut response = String::new();
        stream.read_line(&mut response).await?;
        Ok(response)
    }
}

fn failed(what: impl fmt::Display) -> Failure {
    Failure::environment(format_args!("the relay: {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_summed_over_the_paths_of_a_cut() {
        let text = "1>2 passed=1 lost=10; 1>3 passed=2 lost=20; 2>1 passed=4 lost=40; \
                    2>3 passed=8 lost=80; dropped=7\n";
        let stats = Stats::parse(text).unwrap();
        let sums =
            [CutScope::Both(1), CutScope::To(1), CutScope::From(1)].map(|scope| stats.of(scope));
        assert_eq!(sums.map(|sum| sum.passed), [7, 4, 3]);
        assert_eq!(sums.map(|sum| sum.lost), [70, 40, 30]);
        assert_eq!(stats.of(CutScope::Between(2, 1)).passed, 5);
        assert_eq!((stats.all().passed, stats.dropped), (15, 7));
        for bad in
            ["", "ok", "1>2 passed=1 lost=1", "1>2 passed=x lost=1; dropped=0", "1; dropped=0"]
        {
            assert_eq!(Stats::parse(bad), None, "{bad}");
        }
    }
}
