//! The relay between the sites: its process, its control lines, and its counts of packets.

use super::process::Process;
use crate::wan::STATS;
use loadgen_common::Failure;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const ANSWER_IN: Duration = Duration::from_secs(5);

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
    /// By sender and receiver.
    paths: BTreeMap<(u8, u8), Packets>,
    /// Packets that the relay dropped because its buffers were full.
    pub dropped: u64,
}

/// Direction of a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Packets to and from the site are dropped.
    Both(u8),
    /// Packets to the site are dropped.
    To(u8),
    /// Packets from the site are dropped.
    From(u8),
    /// Packets between two sites are dropped.
    Between(u8, u8),
}

impl Way {
    fn takes(self, (from, to): (u8, u8)) -> bool {
        match self {
            Self::Both(site) => from == site || to == site,
            Self::To(site) => to == site,
            Self::From(site) => from == site,
            Self::Between(one, other) => [(one, other), (other, one)].contains(&(from, to)),
        }
    }
}

impl fmt::Display for Way {
    /// As in a control line.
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
            let mut words = text.split_whitespace();
            let (from, to) = words.next()?.split_once('>')?;
            let passed = words.next()?.strip_prefix("passed=")?.parse().ok()?;
            let lost = words.next()?.strip_prefix("lost=")?.parse().ok()?;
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
    pub fn of(&self, way: Way) -> Packets {
        self.sum(|pair| way.takes(pair))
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
        match self.told(line).await?.trim() {
            "ok" => Ok(()),
            answer => Err(failed(answer)),
        }
    }

    /// Cuts paths for a while. Returns the counts before the cut, at its start and at its end.
    pub async fn cut(&self, way: Way, hold: Duration) -> Result<[Stats; 3], Failure> {
        let before = self.stats().await?;
        self.command(&format!("set {way} cut=on")).await?;
        let cut = self.stats().await?;
        tokio::time::sleep(hold).await;
        let held = self.stats().await?;
        self.command(&format!("set {way} cut=off")).await?;
        Ok([before, cut, held])
    }

    /// Its process ID.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Reads its counts.
    pub async fn stats(&self) -> Result<Stats, Failure> {
        let answer = self.told(STATS).await?;
        Stats::parse(&answer).ok_or_else(|| failed(answer.trim()))
    }

    async fn told(&self, line: &str) -> Result<String, Failure> {
        let asked = tokio::time::timeout(ANSWER_IN, self.ask(line)).await;
        let answer = asked.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
        answer.map_err(failed)
    }

    async fn ask(&self, line: &str) -> std::io::Result<String> {
        let mut stream = BufReader::new(TcpStream::connect(self.control).await?);
        stream.write_all(format!("{line}\n").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_line(&mut answer).await?;
        Ok(answer)
    }
}

fn failed(what: impl fmt::Display) -> Failure {
    Failure::environment(format_args!("the relay: {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_summed_over_what_a_cut_takes() {
        let text = "1>2 passed=1 lost=10; 1>3 passed=2 lost=20; 2>1 passed=4 lost=40; \
                    2>3 passed=8 lost=80; dropped=7\n";
        let stats = Stats::parse(text).unwrap();
        let sums = [Way::Both(1), Way::To(1), Way::From(1)].map(|way| stats.of(way));
        assert_eq!(sums.map(|sum| sum.passed), [7, 4, 3]);
        assert_eq!(sums.map(|sum| sum.lost), [70, 40, 30]);
        assert_eq!(stats.of(Way::Between(2, 1)).passed, 5);
        assert_eq!((stats.all().passed, stats.dropped), (15, 7));
        for bad in
            ["", "ok", "1>2 passed=1 lost=1", "1>2 passed=x lost=1; dropped=0", "1; dropped=0"]
        {
            assert_eq!(Stats::parse(bad), None, "{bad}");
        }
    }
}
